# SPDX-License-Identifier: Apache-2.0
"""Who may reach what, according to Istio's documentation and gtm's manual. It imports nothing from gtm.

A truth value is True, False or None. None means that the documentation permits both answers.
"""

import re
from collections.abc import Iterable
from dataclasses import dataclass, replace
from ipaddress import ip_address, ip_network

from tests.access.model import (
    GROUPS_BY_USER,
    GROUPS_CLAIM,
    ISSUER,
    LISTED_RANGE,
    Application,
    Call,
    Condition,
    Configuration,
    Delivery,
    Destination,
    Expectation,
    Policy,
    Route,
    RouteRule,
    Service,
    gateway_principal,
    trust_domain,
)

Truth = bool | None

_PRIVATE_RANGES = ("127.0.0.0/8", "10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "100.64.0.0/10")
_IDENTITY_FIELDS = {"principals", "namespaces", "serviceAccounts"}
_HTTP_FIELDS = {"hosts", "methods", "paths", "requestPrincipals", GROUPS_CLAIM}


@dataclass(frozen=True)
class _Facts:
    """The attributes of a call that a policy sees. `paths` holds the readings of the path."""

    call: Call
    is_external: bool
    client_address: str
    port: int
    paths: frozenset[str]
    user: str = ""
    is_path_open: bool = False
    unchecked_identity: bool = False
    migrating: bool = False


def expect(configuration: Configuration, application: Application, call: Call, cluster: str) -> Expectation:
    """Return the correct results of a call while `cluster` serves every service."""
    is_tcp = call.port.protocol == "TCP"
    is_published = _is_published(application, call.service, call.port.number)
    # All callers of a public TCP port count as external. A sidecar with a certificate uses another port.
    is_external = is_published and not call.account if is_tcp else call.listener == "public"
    if is_external:
        has_entry = is_published and (is_tcp or call.host == call.service.public_host)
    else:
        has_entry = _in_ranges(call.source, (*_PRIVATE_RANGES, LISTED_RANGE))
    if not has_entry:
        return Expectation(may_deny=True)

    trusts_proxy = call.listener == "public" and configuration.public_trusted_hops and call.forwarded_for
    migrating = configuration.identity == "migration" and not is_external
    facts = _Facts(
        call,
        is_external,
        client_address=call.forwarded_for if trusts_proxy else call.source,
        port=call.port.number,
        paths=frozenset(),
        migrating=migrating,
        unchecked_identity=migrating and (is_tcp or call.cluster == cluster),
    )
    path = sent_path = _normalize(call.path)
    gateway_policies = configuration.gateway_policies if is_external else ()
    gateway_jwt = configuration.gateway_jwt if is_external else None
    rule = _route_rule(application, call, path, is_external=is_external)
    if rule is None:
        return Expectation(may_deny=True)
    if rule.rewrite:
        path = rule.rewrite + path.removeprefix(rule.prefix)

    destinations = [each for each in rule.destinations if each.weight]
    expected = Expectation(may_vary=len(destinations) > 1)
    for destination in destinations:
        service = destination.service
        if is_tcp:
            verdict = _admits_connection(configuration, application, facts, destination, cluster)
        else:
            policies = _policies(application, service)
            verdict = _admits(policies, replace(facts, port=destination.port), path, service.jwt, gateway_jwt)
        at_gateway = _admits(gateway_policies, facts, sent_path, gateway_jwt, service.jwt)
        verdict = _all([at_gateway, verdict, None if rule.rewrite and _has_dot_segment(path) else True])
        expected.may_deny |= verdict is not True
        if migrating or (is_tcp and configuration.identity == "migration"):
            expected.may_vary |= _names_identities(_policies(application, service, call.service))
        if verdict is not False:
            # If the ingress gateway and the service list the same issuer, the service's rule decides.
            forwarded = "" if (service.jwt or gateway_jwt) == "false" else call.token
            expected.deliveries.add(Delivery(service.key, destination.port, cluster, path, forwarded))
    return expected


def _is_published(application: Application, service: Service, number: int) -> bool:
    """A service with hosts publishes its first port, marked ports, and ports that a Gateway's route names."""
    named = {
        (destination.service, destination.port)
        for route in application.routes
        if "public" in route.gateways
        for rule in route.rules
        for destination in rule.destinations
    }
    marked = {port.number for port in service.ports if port.marked}
    return service.has_hosts and (number in {service.ports[0].number, *marked} or (service, number) in named)


def _route_rule(application: Application, call: Call, path: str, *, is_external: bool) -> RouteRule | None:
    """Return the first rule that matches, or None. Without any rule, a call goes to the service itself."""
    for route in application.routes:
        if (route.service, route.protocol) != (call.service, call.port.protocol):
            continue
        if not is_external:
            rules = route.rules if "mesh" in route.gateways or not route.gateways else ()
        elif "public" in route.gateways:
            rules = route.rules
        elif route.gateways and route.protocol == "HTTP":
            rules = ()
        else:
            rules = tuple(rule for rule in route.rules if _is_safe_to_follow(application, route, rule))
        if rules:
            return next((rule for rule in rules if _has_prefix(route, path, rule.prefix)), None)
    return RouteRule((Destination(call.service, call.port.number),))


def _is_safe_to_follow(application: Application, route: Route, rule: RouteRule) -> bool:
    """Whether external clients follow a rule that names no Gateway. A weight of 0 takes them nowhere."""
    namespaces = {each.service.namespace for each in rule.destinations}
    is_canary = len(rule.destinations) > 1 and namespaces == {route.service.namespace}
    return all(
        _is_published(application, each.service, each.port) if each.service.has_hosts else is_canary
        for each in rule.destinations
        if each.weight
    )


def _has_prefix(route: Route, path: str, prefix: str) -> bool:
    """Gateway API compares whole segments, and Istio compares characters."""
    path = path.partition("?")[0]
    return f"{path}/".startswith(f"{prefix}/") if route.kind == "HTTPRoute" else path.startswith(prefix)


def _policies(application: Application, *services: Service) -> list[Policy]:
    return [
        policy
        for service in services
        for policy in application.policies.get(service.namespace, ())
        if policy.app in {"", service.name}
    ]


def _admits(
    policies: Iterable[Policy], facts: _Facts, path: str, jwt: str | None, other_jwt: str | None
) -> Truth:
    """Policies trust their own RequestAuthentication. Another one's claims may deny, but never admit."""
    token = facts.call.token
    if jwt and token and token not in GROUPS_BY_USER:
        return False
    verdict = _admits_path(policies, replace(facts, user=token if jwt else ""), path)
    if other_jwt and not jwt:
        return _all([verdict, _admits_path(policies, replace(facts, user=token), path) or None])
    return verdict


def _admits_path(policies: Iterable[Policy], facts: _Facts, path: str) -> Truth:
    """A request must be denied if any reading of its path is, and admitted if its spelling is irrelevant."""
    readings = _readings(path.partition("?")[0])
    if any(_decide(policies, replace(facts, paths=frozenset([each]))) is False for each in readings):
        return False
    is_open = any(map(_has_dot_segment, readings))
    return _decide(policies, replace(facts, paths=readings, is_path_open=is_open))


def _admits_connection(
    configuration: Configuration,
    application: Application,
    facts: _Facts,
    destination: Destination,
    cluster: str,
) -> Truth:
    """The policies of the dialled port and of the destination must both admit a connection."""
    call, verdicts = facts.call, []
    # A port whose policies name workloads may accept only sidecars, or only local callers in the migration.
    may_close = configuration.identity == "enforced" or (
        configuration.identity == "migration" and call.cluster != cluster
    )
    for service, port in {(call.service, call.port.number), (destination.service, destination.port)}:
        policies, at_port = _policies(application, service), replace(facts, port=port)
        verdicts.append(_decide(policies, at_port))
        if call.account:
            verdicts.append(_lists_account(policies, at_port) or None)
        elif may_close and _names_identities(policies, workloads_only=True):
            verdicts.append(None)
    return _all(verdicts)


def _lists_account(policies: list[Policy], facts: _Facts) -> bool:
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


def _names_identities(policies: list[Policy], *, workloads_only: bool = False) -> bool:
    return any(
        condition.field in _IDENTITY_FIELDS and not (workloads_only and _is_gateway(value))
        for policy in policies
        for rule in policy.rules
        for condition in rule
        for value in condition.values
    )


def _decide(policies: Iterable[Policy], facts: _Facts) -> Truth:
    """Istio's order: a matching DENY rule denies. Then, if there are ALLOW policies, a rule must match."""

    def matches(action: str) -> Truth:
        rules = (rule for policy in policies if policy.action == action for rule in policy.rules)
        return _any(_rule_matches(rule, action, facts) for rule in rules)

    has_allow = any(policy.action == "ALLOW" for policy in policies)
    return _all([_not(matches("DENY")), matches("ALLOW") if has_allow else True])


def _rule_matches(rule: tuple[Condition, ...], action: str, facts: _Facts) -> Truth:
    results = []
    for condition in rule:
        if facts.call.port.protocol == "TCP" and condition.field in _HTTP_FIELDS:
            results.append(action == "DENY")
            continue
        match_admits = (action == "ALLOW") != condition.negated
        found = _any(_matches(condition.field, value, facts, match_admits) for value in condition.values)
        if condition.field in _IDENTITY_FIELDS and facts.unchecked_identity and found != match_admits:
            found = None
        results.append(_not(found) if condition.negated else found)
    return _all(results)


def _matches(field: str, value: str, facts: _Facts, match_admits: bool) -> Truth:
    call = facts.call
    if field == "paths":
        answers = {_path_matches(value, path) for path in facts.paths}
        return answers.pop() if len(answers) == 1 and not facts.is_path_open else None
    if field == "principals" and _is_gateway(value):
        # External clients have no identity, but a value that can only deny may match their gateway.
        is_own = value == gateway_principal(call.cluster)
        return is_own and (not facts.is_external or (False if match_admits else None))
    if field == "principals" and value == "*" and facts.migrating and not call.account:
        return None
    if field in {"ipBlocks", "remoteIpBlocks"}:
        return _in_ranges(call.source if field == "ipBlocks" else facts.client_address, [value])
    namespace, _, name = call.account.partition("/")
    domains = ("cluster.local", trust_domain(call.cluster)) if call.account else ()
    attributes = {
        "principals": [f"{domain}/ns/{namespace}/sa/{name}" for domain in domains],
        "namespaces": [namespace],
        "serviceAccounts": [call.account],
        "requestPrincipals": [f"{ISSUER}/{facts.user}"] if facts.user else [],
        GROUPS_CLAIM: GROUPS_BY_USER.get(facts.user, []),
        "hosts": [call.host],
        "methods": [call.method],
        "ports": [str(facts.port)],
    }
    return any(_string_matches(value, each) for each in attributes[field])


def _is_gateway(principal: str) -> bool:
    return "/gtm/gateway/" in principal


def _string_matches(pattern: str, text: str) -> bool:
    """Istio's exact, prefix, suffix and presence matches."""
    if pattern.startswith("*"):
        return bool(text) and text.endswith(pattern[1:])
    return text.startswith(pattern[:-1]) if pattern.endswith("*") else text == pattern


def _path_matches(pattern: str, path: str) -> bool:
    if "{" not in pattern:
        return _string_matches(pattern, path)
    return bool(re.fullmatch(pattern.replace("{**}", ".*").replace("{*}", "[^/]+"), path))


def _in_ranges(address: str, ranges: Iterable[str]) -> bool:
    return any(ip_address(address) in ip_network(each) for each in ranges)


def _normalize(target: str) -> str:
    """Istio's default normalization, BASE, which decodes letters and resolves backslashes and dots."""
    path, mark, query = target.partition("?")
    return _resolve_dots(_decode_letters(path).replace("\\", "/")) + mark + query


def _readings(path: str) -> frozenset[str]:
    """Return every path that a server can take this path for, by any steps in any order."""
    steps = (
        _resolve_dots,
        lambda text: re.sub("%2f", "/", text, flags=re.IGNORECASE),
        lambda text: re.sub("%5c", "/", text, flags=re.IGNORECASE),
        lambda text: re.sub("/+", "/", text),
    )
    found = {path}
    for _ in steps:
        found |= {step(each) for each in found for step in steps}
    return frozenset(found)


def _decode_letters(path: str) -> str:
    return re.sub("%([46][1-9a-f]|[57][0-9a])", lambda m: chr(int(m[1], 16)), path, flags=re.IGNORECASE)


def _resolve_dots(path: str) -> str:
    """RFC 3986, 5.2.4."""
    kept: list[str] = []
    segments = [re.sub("%2e", ".", each, flags=re.IGNORECASE) for each in path.split("/")[1:]]
    for segment in segments:
        if segment == "..":
            kept = kept[:-1]
        elif segment != ".":
            kept.append(segment)
    if segments and segments[-1] in {".", ".."}:
        kept.append("")
    return "".join(f"/{segment}" for segment in kept)


def _has_dot_segment(path: str) -> bool:
    return _resolve_dots(path) != path


def _not(value: Truth) -> Truth:
    return None if value is None else not value


def _any(values: Iterable[Truth]) -> Truth:
    found = set(values)
    return True if True in found else None if None in found else False


def _all(values: Iterable[Truth]) -> Truth:
    return _not(_any(map(_not, values)))
