# SPDX-License-Identifier: Apache-2.0
"""Translates one value in an AuthorizationPolicy, such as a host or a principal, into a condition. Pure."""

import re
from typing import Literal

from gtm.model.security import (
    NEVER,
    AccessCondition,
    AttributeMatch,
    RequestAttribute,
    all_of_conditions,
    any_of_conditions,
    negate_condition,
)
from gtm.model.spellings import headers
from gtm.model.traffic import HeaderOrQueryMatch


def match_header(name: str, value_pattern: str, *, admits: bool) -> AccessCondition:
    """Match a header. `admits` says whether a match counts in the caller's favour."""
    # Envoy exposes the Host header only as :authority.
    if name in {"host", ":authority"}:
        return match_host(value_pattern, admits=admits)
    if name == ":method":
        return match_method(value_pattern)
    as_sent = match_string(RequestAttribute.HEADER, value_pattern, (name,))
    if headers.has_one_reading(name) or (admits and value_pattern == "*"):
        return as_sent
    if not admits:
        regex = None if value_pattern == "*" else _glob_to_regex(value_pattern, r"\C*")
        return any_of_conditions(map(_header_condition, headers.value_in_any_reading(name, regex)))
    conditions = [
        as_sent,
        *(negate_condition(_header_condition(each)) for each in headers.other_spellings(name)),
    ]
    if as_sent.match_type != "exact" and "," not in value_pattern and headers.may_be_repeated(name):
        # A policy always sees the values joined.
        value = _glob_to_regex(value_pattern, "[^,]*")
        conditions.append(
            AttributeMatch(RequestAttribute.HEADER, "regex", rf"{value}(?:,[ \t]*{value})*", (name,))
        )
    return all_of_conditions(conditions)


def _header_condition(match: HeaderOrQueryMatch) -> AccessCondition:
    text = match.value_match
    kind: Literal["present", "regex"] = "present" if text.kind == "present" else "regex"
    return AttributeMatch(RequestAttribute.HEADER, kind, text.value, (match.name,))


def match_method(value_pattern: str) -> AccessCondition:
    # Ignore case, as Istio does: a rule that denies `delete` must also deny DELETE.
    return AttributeMatch(
        RequestAttribute.HEADER, "regex", f"(?i:{_glob_to_regex(value_pattern, '.*')})", (":method",)
    )


def match_string(
    attribute: RequestAttribute, value_pattern: str, header_name_or_claim_path: tuple[str, ...]
) -> AttributeMatch:
    """Translate an Istio string match: exact, `abc*`, `*abc`, or `*` for any value."""
    if value_pattern == "*":
        return AttributeMatch(attribute, "present", "", header_name_or_claim_path)
    if value_pattern.endswith("*"):
        return AttributeMatch(attribute, "prefix", value_pattern[:-1], header_name_or_claim_path)
    if value_pattern.startswith("*"):
        return AttributeMatch(attribute, "suffix", value_pattern[1:], header_name_or_claim_path)
    return AttributeMatch(attribute, "exact", value_pattern, header_name_or_claim_path)


def _glob_to_regex(value_pattern: str, wildcard_regex: str) -> str:
    """Convert an Istio string match to a regex, in which `wildcard_regex` replaces the wildcard."""
    if value_pattern == "*":
        return f"{wildcard_regex[:-1]}+"
    if value_pattern.endswith("*"):
        return re.escape(value_pattern[:-1]) + wildcard_regex
    return (
        wildcard_regex + re.escape(value_pattern[1:])
        if value_pattern.startswith("*")
        else re.escape(value_pattern)
    )


def match_principal(value_pattern: str) -> AccessCondition:
    if "*" not in value_pattern:
        return AttributeMatch(RequestAttribute.IDENTITY, "exact", f"spiffe://{value_pattern}")
    # Identities are joined with commas, so a wildcard must not match across a comma.
    return AttributeMatch(
        RequestAttribute.IDENTITY, "regex", "spiffe://" + _glob_to_regex(value_pattern, "[^,]*")
    )


def match_namespace(value_pattern: str) -> AccessCondition:
    return AttributeMatch(
        RequestAttribute.IDENTITY,
        "regex",
        f"spiffe://[^/,]+/ns/{_glob_to_regex(value_pattern, '[^/,]*')}/sa/[^/,]+",
    )


def match_trust_domain(value_pattern: str) -> AccessCondition:
    return AttributeMatch(
        RequestAttribute.IDENTITY, "regex", f"spiffe://{_glob_to_regex(value_pattern, '[^/,]*')}/[^,]*"
    )


def match_service_account(default_namespace: str, value_pattern: str) -> AccessCondition:
    namespace, slash, account = value_pattern.rpartition("/")
    pattern = re.escape(namespace if slash else default_namespace)
    return AttributeMatch(
        RequestAttribute.IDENTITY, "regex", f"spiffe://[^/,]+/ns/{pattern}/sa/{re.escape(account)}"
    )


def match_request_principal(value_pattern: str) -> AccessCondition:
    """Split at the last slash, like Istio. A URL issuer needs `https://issuer/*`, not `https://issuer*`."""
    issuer, slash, subject = value_pattern.rpartition("/")
    if not slash:
        # Accept `*`, `issuer*` and `*subject`. An issuer alone is not a principal.
        issuer, subject = (
            ("*", value_pattern)
            if value_pattern.startswith("*")
            else (value_pattern, "*" if "*" in value_pattern else "")
        )
    if not subject:
        return NEVER
    return all_of_conditions(
        [
            match_string(RequestAttribute.CLAIM, issuer, ("iss",)),
            match_string(RequestAttribute.CLAIM, subject, ("sub",)),
        ]
    )


def match_host(value_pattern: str, *, admits: bool) -> AccessCondition:
    host = _glob_to_regex(value_pattern, "[^:]*")
    regex = f"(?i:{host})(?::[0-9]+)?" if admits else headers.host_in_any_reading(host)
    return AttributeMatch(RequestAttribute.HEADER, "regex", regex, (":authority",))
