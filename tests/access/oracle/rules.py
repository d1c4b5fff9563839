# SPDX-License-Identifier: Apache-2.0
"""Whether the policies of one endpoint, or of the ingress gateway, admit a call."""

import re
from collections.abc import Iterable
from dataclasses import dataclass, replace
from ipaddress import ip_address, ip_network
from itertools import product

from tests.access.model import (
    GROUPS_BY_USER,
    GROUPS_CLAIM,
    ISSUER_BY_USER,
    ROLE_HEADER,
    Call,
    Condition,
    Policy,
    gateway_principal,
    trust_domain,
)
from tests.access.oracle.spellings import (
    has_dot_segment,
    header_readings,
    lenient_spellings,
    mixed_readings,
    path_readings,
    plain_host,
)
from tests.access.oracle.truth import Truth, all_of, any_of, negate, unanimous

_IDENTITY_FIELDS = {"principals", "namespaces", "serviceAccounts"}
_ADDRESS_FIELDS = {"ipBlocks", "remoteIpBlocks"}
_HTTP_FIELDS = {"hosts", "methods", "paths", "requestPrincipals", GROUPS_CLAIM, ROLE_HEADER}


@dataclass(frozen=True)
class Facts:
    """The attributes of a call that a policy sees.

    `ports` holds the service's port and the endpoint's own. `paths` and `roles` hold the readings of the path
    and of the role header.
    """

    call: Call
    is_external: bool
    client_address: str
    ports: frozenset[int]
    paths: frozenset[str] = frozenset()
    roles: frozenset[str] = frozenset()
    user: str = ""
    is_path_open: bool = False
    unchecked_identity: bool = False
    migrating: bool = False


def admits_request(
    policies: Iterable[Policy], facts: Facts, path: str, issuers: set[str], other_issuers: set[str]
) -> Truth:
    """Policies trust their own issuers. Claims that were validated elsewhere may deny, but never admit."""
    token = facts.call.token
    issuer = ISSUER_BY_USER.get(token)
    verdict = _admits_readings(policies, replace(facts, user=token if issuer in issuers else ""), path)
    if issuer not in issuers and issuer in other_issuers:
        return all_of([verdict, _admits_readings(policies, replace(facts, user=token), path) or None])
    return verdict


def accepts_token(token: str, issuers: set[str], across_listener: set[str]) -> Truth:
    """As in Istio, a RequestAuthentication rejects the token of an issuer that it does not list.

    The manual leaves this open for a token that only the ingress gateway, or only the service, validates.
    """
    issuer = ISSUER_BY_USER.get(token)
    if not token or not issuers or issuer in issuers:
        return True
    return None if issuer in across_listener else False


def _admits_readings(policies: Iterable[Policy], facts: Facts, path: str) -> Truth:
    """A request must be denied if any reading of it is, and admitted if its spelling is irrelevant."""
    paths = path_readings(path.partition("?")[0])
    roles = header_readings(facts.call.headers, "x-user-role")
    # The manual lists each part of a header as a reading, but not the list that the parts form.
    parts = [each for each in roles if "," not in each]
    for one_path, role in product(paths, parts):
        if decide(policies, replace(facts, paths=frozenset([one_path]), roles=frozenset([role]))) is False:
            return False
    is_open = any(map(has_dot_segment, paths))
    return decide(policies, replace(facts, paths=paths, roles=roles, is_path_open=is_open))


def lists_account(policies: list[Policy], facts: Facts) -> bool:
    """A sidecar is sure to connect only if ALLOW rules name accounts exactly, and one names its account."""
    naming = [
        (policy, rule, condition)
        for policy in policies
        for rule in policy.rules
        for condition in rule
        if condition.field in _IDENTITY_FIELDS
    ]
    return all(
        policy.action == "ALLOW"
        and not condition.negated
        and condition.field != "namespaces"
        and not any("*" in value or _is_gateway(value) for value in condition.values)
        for policy, _, condition in naming
    ) and any(_rule_matches(rule, "ALLOW", facts) for _, rule, _ in naming)


def names_identities(policies: list[Policy], *, workloads_only: bool = False) -> bool:
    return any(
        condition.field in _IDENTITY_FIELDS and not (workloads_only and _is_gateway(value))
        for policy in policies
        for rule in policy.rules
        for condition in rule
        for value in condition.values
    )


def names_addresses(policies: Iterable[Policy]) -> bool:
    return any(each.field in _ADDRESS_FIELDS for policy in policies for rule in policy.rules for each in rule)


def decide(policies: Iterable[Policy], facts: Facts) -> Truth:
    """Istio's order: a matching DENY rule denies. Then, if there are ALLOW policies, a rule must match."""

    def matches(action: str) -> Truth:
        rules = (rule for policy in policies if policy.action == action for rule in policy.rules)
        return any_of(_rule_matches(rule, action, facts) for rule in rules)

    has_allow = any(policy.action == "ALLOW" for policy in policies)
    return all_of([negate(matches("DENY")), matches("ALLOW") if has_allow else True])


def _rule_matches(rule: tuple[Condition, ...], action: str, facts: Facts) -> Truth:
    results = []
    for condition in rule:
        if facts.call.port.protocol == "TCP" and condition.field in _HTTP_FIELDS:
            results.append(action == "DENY")
            continue
        match_admits = (action == "ALLOW") != condition.negated
        found = any_of(_matches(condition.field, value, facts, match_admits) for value in condition.values)
        if condition.field in _IDENTITY_FIELDS and facts.unchecked_identity and found != match_admits:
            found = None
        results.append(negate(found) if condition.negated else found)
    return all_of(results)


def _matches(field: str, value: str, facts: Facts, match_admits: bool) -> Truth:
    call = facts.call
    if field == "paths":
        return None if facts.is_path_open else _path_value_matches(value, facts.paths, match_admits)
    if field == ROLE_HEADER:
        return _role_matches(value, facts, match_admits)
    if field == "hosts":
        return _host_matches(value, call.authority, match_admits)
    if field == "principals" and _is_gateway(value):
        # External clients have no identity, but a value that can only deny may match their gateway.
        is_own = value == gateway_principal(call.cluster)
        return is_own and (not facts.is_external or (False if match_admits else None))
    if field == "principals" and value == "*" and facts.migrating and not call.account:
        return None
    if field in _ADDRESS_FIELDS:
        return in_ranges(call.source if field == "ipBlocks" else facts.client_address, [value])
    namespace, _, name = call.account.partition("/")
    domains = ("cluster.local", trust_domain(call.cluster)) if call.account else ()
    attributes = {
        "principals": [f"{domain}/ns/{namespace}/sa/{name}" for domain in domains],
        "namespaces": [namespace],
        "serviceAccounts": [call.account],
        "requestPrincipals": [f"{ISSUER_BY_USER[facts.user]}/{facts.user}"] if facts.user else [],
        GROUPS_CLAIM: GROUPS_BY_USER.get(facts.user, []),
        "methods": [call.method],
        "ports": map(str, facts.ports),
    }
    return any(_string_matches(value, each) for each in attributes[field])


def _is_gateway(principal: str) -> bool:
    return "/gtm/gateway/" in principal


def _string_matches(pattern: str, text: str) -> bool:
    """Istio's exact, prefix, suffix and presence matches."""
    if pattern.startswith("*"):
        return bool(text) and text.endswith(pattern[1:])
    return text.startswith(pattern[:-1]) if pattern.endswith("*") else text == pattern


def _role_matches(pattern: str, facts: Facts, match_admits: bool) -> Truth:
    answers = [_string_matches(pattern, each) for each in facts.roles]
    if not match_admits:
        return any(answers)
    # A value that admits may reject a second spelling of the header's name, whatever it holds.
    has_other_spelling = any("_" in name and "role" in name.lower() for name, _ in facts.call.headers)
    return unanimous([*answers, False] if has_other_spelling else answers)


def _host_matches(pattern: str, authority: str, match_admits: bool) -> Truth:
    """A value that admits accepts only a numeric port, unless its wildcard covers the port."""
    matches = _string_matches(pattern, plain_host(authority))
    if matches and match_admits and not re.fullmatch("[^:]*(:[0-9]+)?", authority):
        return None if pattern.endswith("*") else False
    return matches


def _path_value_matches(pattern: str, readings: frozenset[str], match_admits: bool) -> Truth:
    if match_admits:
        return unanimous(_path_matches(pattern, path) for path in readings)

    def matches_any(paths: Iterable[str]) -> bool:
        return any(_path_matches(pattern, each) for path in paths for each in lenient_spellings(path))

    # The manual does not say whether a server treats all escapes of a path alike.
    return matches_any(readings) or (None if any(map(matches_any, map(mixed_readings, readings))) else False)


def _path_matches(pattern: str, path: str) -> bool:
    if "{" not in pattern:
        return _string_matches(pattern, path)
    return bool(re.fullmatch(pattern.replace("{**}", ".*").replace("{*}", "[^/]+"), path))


def in_ranges(address: str, ranges: Iterable[str]) -> bool:
    return any(ip_address(address) in ip_network(each) for each in ranges)
