# SPDX-License-Identifier: Apache-2.0
"""Checks VirtualServices for unknown hosts, subsets and ports, uneven weights and shadowed matches. Pure.

gtm.policy.translate.virtual_service translates the routes.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import product

from gtm.model.document import (
    DestinationRule,
    Gateway,
    GlobalService,
    ReferenceGrant,
    RequestAuthentication,
    VirtualService,
)
from gtm.model.document.istio.destination_rule import index_rules_by_host, merge_traffic_policies
from gtm.model.document.istio.http_route import DestinationPart, HttpRoutePart
from gtm.model.document.istio.http_route_fields import FaultPart, claim_path
from gtm.model.document.istio.tcp_route import ConnectionMatchPart, TcpRoutePart, TlsMatchPart
from gtm.model.ids import ServiceKey
from gtm.model.traffic import Match, TextMatch
from gtm.policy.analysis.shadowed_matches import MatchIndex
from gtm.policy.finding import Finding, Severity, finding_on, undefined_destination
from gtm.policy.index.hosts import (
    ANY_HOST,
    MESH,
    NO_BACKEND_MESSAGE,
    HostIndex,
    IstioOrGatewayApiRoute,
    build_host_index,
)
from gtm.policy.index.visibility import conflict_advice
from gtm.policy.translate.authorization import by_target, selects_ingress_gateway
from gtm.policy.translate.virtual_service import is_catch_all, matched_services, matches_of
from gtm.policy.translate.virtual_service_delegate import (
    MergedVirtualService,
    check_delegates,
    merge_all_delegates,
)
from gtm.policy.translate.virtual_service_owners import VirtualServiceHostOwners
from gtm.settings.validation_errors import suggest_name

_ASSUMED_PORT = 80
"""The first port of a host that has no GlobalService."""
_NO_PERCENTAGE = "has no percentage, so it affects no requests, as in Istio"


def check_virtual_services(
    documents: Sequence[VirtualService], host_index: HostIndex, owners: VirtualServiceHostOwners
) -> Iterator[Finding]:
    """Report likely mistakes in VirtualServices. `owners` says which of them owns each host."""
    yield from check_delegates(documents)
    merge_groups = owners.merge_groups
    merged_keys = {key for keys in merge_groups for key in keys}
    for document in documents:
        for index, route in enumerate(document.spec.http):
            yield from _check_route(document, route, f"spec.http[{index}]", host_index)
    by_key = {merged.document.key: merged for merged in merge_all_delegates(documents)}
    for key, merged in by_key.items():
        yield from _check_hosts(merged.document, host_index, owners)
        yield from _check_shadowed_matches(
            merged, host_index, is_only_resource_for_host=key not in merged_keys
        )
    for keys in merge_groups:
        yield from _check_merged_matches([by_key[key] for key in keys], host_index)


def check_jwt_claim_matches(
    documents: Sequence[VirtualService],
    host_index: HostIndex,
    services: Mapping[ServiceKey, GlobalService],
    request_authentications: Sequence[RequestAuthentication],
) -> Iterator[Finding]:
    """Report matches on JWT claims for services that have no RequestAuthentication."""
    if any(map(selects_ingress_gateway, request_authentications)):
        return
    jwt_index = by_target(request_authentications)
    for document in documents:
        claim_paths = [
            f"spec.http[{index}].match[{number}].headers"
            for index, route in enumerate(document.spec.http)
            for number, match in enumerate(route.match)
            if any(map(claim_path, match.headers))
        ]
        unchecked = [key for key in matched_services(document, host_index) if not jwt_index.of(services[key])]
        if unchecked:
            for path in claim_paths:
                message = f"no RequestAuthentication applies to {unchecked[0]}, so no JWT claim can match"
                yield finding_on(Severity.WARNING, document, path, message, "add a RequestAuthentication")


def build_analysis_host_index(
    services: Sequence[GlobalService],
    rules: Iterable[DestinationRule],
    gateways: Iterable[Gateway] = (),
    routes: Sequence[IstioOrGatewayApiRoute] = (),
    grants: Iterable[ReferenceGrant] = (),
) -> HostIndex:
    """Build the host index as gateways see it, with each host assigned to the oldest service."""
    rule_index = index_rules_by_host(rules)
    claimed_hosts: set[str] = set()
    hosts: dict[ServiceKey, list[str]] = {}
    for service in services:
        hosts[service.service] = [host for host in service.spec.hosts if host not in claimed_hosts]
        claimed_hosts.update(service.spec.hosts)
    subsets = {
        service.service: frozenset(
            subset.name for subset in merge_traffic_policies(service, rule_index.of(service)).subsets
        )
        for service in services
    }
    return build_host_index(services, hosts, subsets, gateways, routes, grants)


def _check_hosts(
    document: VirtualService, host_index: HostIndex, owners: VirtualServiceHostOwners
) -> Iterator[Finding]:
    if host_index.is_catch_all_without_backend(document):
        yield finding_on(
            Severity.INFO, document, "spec.hosts", NO_BACKEND_MESSAGE, "list the hosts explicitly"
        )
    for index, host in enumerate(document.spec.hosts):
        path = f"spec.hosts[{index}]"
        matched = host_index.match_hosts(document, host)
        if not matched:
            message = f"{host} names no GlobalService, so it is ignored"
            yield finding_on(Severity.WARNING, document, path, message, _unknown_host_hint(host, host_index))
        elif host in host_index.backend_by_unowned_host and host != ANY_HOST:
            message = f"{host} belongs to no GlobalService: gateways serve it, but DNS doesn't answer for it"
            hint = f"add it to the hosts of {host_index.backend_by_unowned_host[host]}"
            yield finding_on(Severity.INFO, document, path, message, hint if "*" not in host else "")
        elif "*" not in host and document.spec.http:
            owners_by_name = {
                name: owners.conflicting_owner(document, name) for names in matched.values() for name in names
            }
            lost_hosts = sorted(name for name, host_owner in owners_by_name.items() if host_owner is not None)
            if lost_hosts and (owner := owners_by_name[lost_hosts[0]]):
                message = (
                    f"the older {owner.key} already routes {', '.join(lost_hosts[:5])}, so this one is "
                    "ignored there"
                )
                severity, hint = conflict_advice(owner, document)
                yield finding_on(severity, document, path, message, hint)


def _unknown_host_hint(host: str, host_index: HostIndex) -> str:
    if "*" in host:
        return ""
    if host_index.service_by_host:
        return suggest_name(host, sorted(host_index.service_by_host))
    return "create the GlobalService"


def _check_route(
    document: VirtualService, route: HttpRoutePart, route_field_path: str, host_index: HostIndex
) -> Iterator[Finding]:
    destinations = [
        (f"{route_field_path}.route[{index}].destination", target.destination)
        for index, target in enumerate(route.route)
    ]
    mirrors = [
        (f"{route_field_path}.mirrors[{index}].destination", mirror.destination)
        for index, mirror in enumerate(route.mirrors)
    ]
    if route.mirror is not None:
        mirrors.append((f"{route_field_path}.mirror", route.mirror))
    for field_path, destination in destinations:
        yield from _check_destination(document, destination, field_path, host_index)
    for field_path, destination in mirrors:
        yield from _check_destination(document, destination, field_path, host_index, is_mirror=True)
    yield from _check_fault_percentages(document, route.fault or FaultPart(), f"{route_field_path}.fault")
    yield from check_weights(document, [target.weight for target in route.route], route_field_path)
    retries = route.retries
    if retries is not None and retries.attempts is None:
        message = "has no attempts, so nothing is retried, as in Istio"
        hint = "set attempts: 2"
        yield finding_on(Severity.WARNING, document, f"{route_field_path}.retries", message, hint)
    if retries is not None and route.timeout and (retries.per_try_timeout or 0) > route.timeout:
        message = "is longer than timeout, so slow requests are never retried"
        yield finding_on(Severity.WARNING, document, f"{route_field_path}.retries.perTryTimeout", message)


def check_weights(
    document: VirtualService, weights: Sequence[int], route_field_path: str
) -> Iterator[Finding]:
    """Report the route at `route_field_path` if its weights don't sum to 100."""
    if len(weights) > 1 and sum(weights) != 100:
        message = f"weights sum to {sum(weights)}, so they are treated as proportions"
        hint = "make them sum to 100"
        yield finding_on(Severity.WARNING, document, f"{route_field_path}.route", message, hint)


def _check_fault_percentages(
    document: VirtualService, fault: FaultPart, field_path: str
) -> Iterator[Finding]:
    """Report injected faults that affect no requests because they have no percentage."""
    if fault.delay is not None and fault.delay.percentage is None and fault.delay.percent is None:
        hint = "percentage: {value: 100}"
        yield finding_on(Severity.WARNING, document, f"{field_path}.delay", _NO_PERCENTAGE, hint)
    if fault.abort is not None and fault.abort.percentage is None:
        hint = "percentage: {value: 100}"
        yield finding_on(Severity.WARNING, document, f"{field_path}.abort", _NO_PERCENTAGE, hint)


def _check_destination(
    document: VirtualService,
    destination: DestinationPart,
    field_path: str,
    host_index: HostIndex,
    *,
    is_mirror: bool = False,
) -> Iterator[Finding]:
    effect = "no requests are mirrored" if is_mirror else "its requests get a 503"
    key = host_index.find(destination.host, document.metadata.namespace or "")
    if key is None:
        message = f"{destination.host} names no GlobalService: {effect}"
        hint = _unknown_host_hint(destination.host, host_index)
        yield undefined_destination(document, f"{field_path}.host", message, hint, is_mirror=is_mirror)
        return
    subsets = host_index.subsets.get(key, frozenset())
    if destination.subset and destination.subset not in subsets:
        message = f"no DestinationRule defines subset {destination.subset} of {key}: {effect}"
        hint = suggest_name(destination.subset, sorted(subsets))
        yield undefined_destination(document, f"{field_path}.subset", message, hint, is_mirror=is_mirror)
    if destination.port is not None and destination.port.number not in host_index.ports[key]:
        message = f"{destination.port.number} is not a port of {key}, so its first port is used"
        yield finding_on(Severity.WARNING, document, f"{field_path}.port.number", message)
    elif destination.port is not None and destination.port.number in host_index.non_http_ports.get(key, ()):
        message = f"port {destination.port.number} of {key} isn't HTTP, so requests can't be routed to it"
        hint = "use an HTTP port; for a ServiceEntry, originate TLS with portLevelSettings[].tls"
        yield finding_on(Severity.WARNING, document, f"{field_path}.port.number", message, hint)


_CATCH_ALLS = (
    Match(path=TextMatch("prefix", "/"), on_public_listener=False),
    Match(path=TextMatch("prefix", "/"), on_egress_listener=False),
)
"""The catch-all matches for internal callers and for public clients."""


def _check_shadowed_matches(
    merged_with_delegates: MergedVirtualService, host_index: HostIndex, *, is_only_resource_for_host: bool
) -> Iterator[Finding]:
    """Report shadowed matches. Also report a missing catch-all if no other resource shares the host."""
    document = merged_with_delegates.document
    seen = MatchIndex()
    expected_catch_alls: set[Match] = set()
    matched = matched_services(document, host_index)
    if not document.spec.http:
        return
    port = host_index.ports[min(matched)][0] if matched else _ASSUMED_PORT
    unowned_hosts = host_index.backend_by_unowned_host.keys()
    lacks_public_host = bool(matched) and all(
        host_index.authorities_by_service[key] == host_index.internal_hosts[key] and not names & unowned_hosts
        for key, names in matched.items()
    )
    if lacks_public_host and not _applies_internally(document, port):
        service_names = ", ".join(map(str, sorted(matched)[:5]))
        message = f"has no effect: it applies only to public clients, and {service_names} has no public host"
        hint = "add hosts to the GlobalService, or add mesh"
        yield finding_on(Severity.WARNING, document, "spec.gateways", message, hint)
        return
    for match, origin, path in _matches(merged_with_delegates, port):
        earlier = seen.covers(match)
        if earlier:
            message = f"never matches: shadowed by {earlier}"
            yield finding_on(Severity.WARNING, origin, path, message, "put the more specific match first")
            continue
        seen.add(match, path if origin is document else f"{origin.key} {path}")
        expected_catch_alls |= {
            catch_all
            for catch_all in _CATCH_ALLS
            if (catch_all.on_egress_listener and match.on_egress_listener)
            or (catch_all.on_public_listener and match.on_public_listener)
        }
    if (
        is_only_resource_for_host
        and matched
        and not all(map(seen.covers, expected_catch_alls or _CATCH_ALLS))
    ):
        message = "requests that match no route get a 404"
        hint = "if this is unintended, add a route without match"
        yield finding_on(Severity.INFO, document, "spec.http", message, hint)


def _matches(
    merged_with_delegates: MergedVirtualService, first_service_port: int
) -> Iterator[tuple[Match, VirtualService, str]]:
    """Yield each usable match with the VirtualService and field path that define it."""
    document = merged_with_delegates.document
    for route, (origin, index) in zip(document.spec.http, merged_with_delegates.route_origins, strict=True):
        path = f"spec.http[{index}]"
        for number, match in enumerate(matches_of(route, document.spec.gateways, first_service_port)):
            if match is not None:
                yield match, origin, f"{path}.match[{number}]" if route.match and origin is document else path


def _check_merged_matches(
    same_host_resources: Sequence[MergedVirtualService], host_index: HostIndex
) -> Iterator[Finding]:
    """Report matches for public clients that another VirtualService for the same host shadows."""
    port = host_index.ports[min(matched_services(same_host_resources[0].document, host_index))][0]
    public_matches = [
        (merged, *entry)
        for merged in same_host_resources
        for entry in _matches(merged, port)
        if entry[0].on_public_listener
    ]
    seen = MatchIndex()
    for merged, match, origin, path in sorted(public_matches, key=lambda entry: is_catch_all(entry[1])):
        public_match = replace(match, on_egress_listener=False)
        name, _, location = seen.covers(public_match).partition(" ")
        if not name:
            seen.add(public_match, f"{merged.document.key} {origin.key} {path}")
        elif name != str(merged.document.key):
            message = f"never matches for public clients: shadowed by {location}"
            hint = "merge the VirtualServices, with this route first"
            yield finding_on(Severity.WARNING, origin, path, message, hint)


def _applies_internally(document: VirtualService, first_service_port: int) -> bool:
    """Return whether any route applies to internal callers."""
    matches = [
        match
        for route in document.spec.http
        for match in matches_of(route, document.spec.gateways, first_service_port)
    ]
    return any(match is None or match.on_egress_listener for match in matches)


_ConnectionSelector = tuple[bool, str, int | None, str | None, str | None]
"""A class of connections: internal or not, SNI name, port, source and destination subnet. None means any."""


def check_route_matches(documents: Sequence[VirtualService], host_index: HostIndex) -> Iterator[Finding]:
    """Report shadowed or uneven `tcp` and `tls` routes, and `http` matches on unknown ports."""
    for document in documents:
        yield from _check_match_ports(document, host_index)
        for path, routes in (("spec.tcp", document.spec.tcp or ()), ("spec.tls", document.spec.tls or ())):
            yield from _check_shadowed_connections(document, routes, path)
            for index, route in enumerate(routes):
                yield from check_weights(
                    document, [target.weight for target in route.route], f"{path}[{index}]"
                )


def _check_shadowed_connections(
    document: VirtualService, routes: Sequence[TcpRoutePart], field_path: str
) -> Iterator[Finding]:
    seen: dict[_ConnectionSelector, str] = {}
    for index, route in enumerate(routes):
        for number, match in enumerate(route.match or (ConnectionMatchPart(),)):
            match_path = f"{field_path}[{index}]" + (f".match[{number}]" if route.match else "")
            classes = _connection_selectors(match, document)
            earlier = [
                next((seen[wide] for wide in _wider_selectors(narrow) if wide in seen), "")
                for narrow in classes
            ]
            if earlier and all(earlier):
                message = f"never matches: shadowed by {' and '.join(dict.fromkeys(earlier))}"
                hint = "put the more specific match first"
                yield finding_on(Severity.WARNING, document, match_path, message, hint)
            else:
                seen |= dict.fromkeys(classes, match_path)


def _connection_selectors(match: ConnectionMatchPart, document: VirtualService) -> list[_ConnectionSelector]:
    """Return the connections that a match selects, or none if it needs the caller's labels or namespace."""
    if match.source_labels or match.source_namespace:
        return []
    internal_values = sorted({name == MESH for name in match.gateways or document.spec.gateways}) or [
        False,
        True,
    ]
    names = match.sni_hosts if isinstance(match, TlsMatchPart) else ("",)
    subnets: Sequence[str | None] = match.destination_subnets or (None,)
    return list(product(internal_values, names, [match.port], [match.source_subnet], subnets))


def _wider_selectors(selector: _ConnectionSelector) -> Iterator[_ConnectionSelector]:
    # A wider SNI name shadows nothing, because more specific names are always matched first.
    is_internal, name, port, source, subnet = selector
    return product([is_internal], [name], (port, None), (source, None), (subnet, None))


def _check_match_ports(document: VirtualService, host_index: HostIndex) -> Iterator[Finding]:
    """Report internal matches on a port that no host has. Clients of a Gateway can use any port."""
    ports = sorted({port for key in matched_services(document, host_index) for port in host_index.ports[key]})
    if not ports:
        return
    for index, route in enumerate(document.spec.http):
        for number, match in enumerate(route.match):
            if match.port not in {None, *ports} and set(match.gateways or document.spec.gateways) <= {MESH}:
                message = (
                    f"no service in spec.hosts has port {match.port}, so only a Host header with it matches"
                )
                hint = f"known ports: {', '.join(map(str, ports))}"
                yield finding_on(
                    Severity.WARNING, document, f"spec.http[{index}].match[{number}].port", message, hint
                )
