# SPDX-License-Identifier: Apache-2.0
"""Translates one value in an AuthorizationPolicy, such as a path or a principal, into a condition. Pure."""

import re

from gtm.model.security import NEVER, Check, Condition, RequestAttribute, all_of_conditions


def match_header(name: str, text: str) -> Condition:
    # Envoy exposes the Host header only as :authority.
    if name in {"host", ":authority"}:
        return match_host(text)
    return match_method(text) if name == ":method" else match_string(RequestAttribute.HEADER, text, (name,))


def match_method(text: str) -> Condition:
    # Ignore case, as Istio does: a rule that denies `delete` must also deny DELETE.
    return Check(RequestAttribute.HEADER, "regex", f"(?i:{_glob(text, '.*')})", (":method",))


def match_string(attribute: RequestAttribute, text: str, attribute_key: tuple[str, ...]) -> Check:
    """Translate an Istio string match: exact, `abc*`, `*abc`, or `*` for any value."""
    if text == "*":
        return Check(attribute, "present", "", attribute_key)
    if text.endswith("*"):
        return Check(attribute, "prefix", text[:-1], attribute_key)
    if text.startswith("*"):
        return Check(attribute, "suffix", text[1:], attribute_key)
    return Check(attribute, "exact", text, attribute_key)


def _glob(text: str, wildcard: str) -> str:
    """Convert an Istio string match to a regex, in which `wildcard` replaces the wildcard."""
    if text == "*":
        return f"{wildcard[:-1]}+"
    if text.endswith("*"):
        return re.escape(text[:-1]) + wildcard
    return wildcard + re.escape(text[1:]) if text.startswith("*") else re.escape(text)


def match_principal(text: str) -> Condition:
    if "*" not in text:
        return Check(RequestAttribute.IDENTITY, "exact", f"spiffe://{text}")
    # Identities are joined with commas, so a wildcard must not match across a comma.
    return Check(RequestAttribute.IDENTITY, "regex", "spiffe://" + _glob(text, "[^,]*"))


def match_namespace(text: str) -> Condition:
    return Check(RequestAttribute.IDENTITY, "regex", f"spiffe://[^/,]+/ns/{_glob(text, '[^/,]*')}/sa/[^/,]+")


def match_trust_domain(text: str) -> Condition:
    return Check(RequestAttribute.IDENTITY, "regex", f"spiffe://{_glob(text, '[^/,]*')}/[^,]*")


def match_service_account(default_namespace: str, text: str) -> Condition:
    namespace, slash, account = text.rpartition("/")
    pattern = re.escape(namespace if slash else default_namespace)
    return Check(RequestAttribute.IDENTITY, "regex", f"spiffe://[^/,]+/ns/{pattern}/sa/{re.escape(account)}")


def match_request_principal(text: str) -> Condition:
    issuer, slash, subject = text.rpartition("/")
    if not slash:
        # Accept `*`, `https://issuer*` and `*subject`. An issuer alone is not a principal.
        issuer, subject = ("*", text) if text.startswith("*") else (text, "*" if "*" in text else "")
    if not subject:
        return NEVER
    return all_of_conditions(
        [
            match_string(RequestAttribute.CLAIM, issuer, ("iss",)),
            match_string(RequestAttribute.CLAIM, subject, ("sub",)),
        ]
    )


def match_host(text: str) -> Condition:
    return Check(
        RequestAttribute.HEADER, "regex", f"(?i:{_glob(text, '[^:]*')})(?::[0-9]+)?", (":authority",)
    )


def match_path(text: str) -> Condition:
    if "{" not in text:
        return match_string(RequestAttribute.PATH, text, ())
    parts = re.split(r"(\{\*\*\}|\{\*\})", text)
    patterns = {"{*}": "[^/?#]+", "{**}": "[^?#]*"}
    return Check(
        RequestAttribute.PATH, "regex", "".join(patterns.get(piece) or re.escape(piece) for piece in parts)
    )
