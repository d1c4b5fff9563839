# SPDX-License-Identifier: Apache-2.0
"""Translates and checks the `tcp` and `tls` routes of VirtualServices. Pure.

A service port belongs to the oldest VirtualService that names the service and has routes for its protocol.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import groupby

from gtm.model.document import GlobalService, VirtualService
from gtm.model.document.istio.http_route import DestinationPart
from gtm.model.document.istio.tcp_route import (
    ConnectionDestinationPart,
    ConnectionMatchPart,
    TcpRoutePart,
    TlsMatchPart,
)
from gtm.model.document.service_fields import ServicePortPart
from gtm.model.ids import ServiceKey
from gtm.model.traffic import ConnectionRule, Destination, DestinationPort, MeshRoute
from gtm.policy.finding import Finding, Severity, finding_on, undefined_destination
from gtm.policy.index.hosts import ANY_HOST, MESH, HostIndex, host_breadth
from gtm.policy.index.visibility import conflict_advice
from gtm.policy.translate.canaries import split_services
from gtm.policy.translate.virtual_service import (
    destination_port,
    matched_services,
    names_gateway,
    resolve_destination,
)

Services = Mapping[ServiceKey, GlobalService]
ServicePortKey = tuple[ServiceKey, int]
"""A service and one of its ports."""
_ROUTE_FIELDS = {"TCP": "tcp", "TLS": "tls"}


def connection_rules(
    documents_oldest_first: Sequence[VirtualService], host_index: HostIndex, services: Services
) -> dict[ServicePortKey, tuple[ConnectionRule, ...]]:
    """Return the ordered rules for each service port."""
    return {
        port_key: sort_by_sni_specificity(
            _translate_connection_routes(document, port_key[0], port, host_index, services)
        )
        for port_key, (document, port) in _owners(documents_oldest_first, host_index, services).items()
    }


def sort_by_sni_specificity(rules: Iterable[ConnectionRule]) -> tuple[ConnectionRule, ...]:
    """Sort rules by SNI name, most specific first. Split a rule whose names differ in specificity."""
    ranked: list[tuple[tuple[bool, int], ConnectionRule]] = []
    for rule in rules:
        if not rule.server_names:
            ranked.append((host_breadth(ANY_HOST), rule))
        for breadth, names in groupby(sorted(rule.server_names, key=host_breadth), key=host_breadth):
            ranked.append((breadth, replace(rule, server_names=tuple(names))))
    return tuple(rule for _, rule in sorted(ranked, key=lambda entry: entry[0]))


def _owners(
    documents_oldest_first: Sequence[VirtualService], host_index: HostIndex, services: Services
) -> dict[ServicePortKey, tuple[VirtualService, ServicePortPart]]:
    owners: dict[ServicePortKey, tuple[VirtualService, ServicePortPart]] = {}
    for document in documents_oldest_first:
        if not document.spec.tcp and not document.spec.tls:
            continue
        for key in matched_services(document, host_index):
            for port in services[key].spec.ports:
                if any(
                    MESH in gateways or not _is_withheld(document, gateways, key, host_index)
                    for gateways in _gateway_lists(document, port)
                ):
                    owners.setdefault((key, port.port), (document, port))
    return owners


def services_withheld_by_gateways(
    document: VirtualService, host_index: HostIndex, services: Services
) -> Iterator[ServiceKey]:
    """Yield the services whose connections a route does not get, because no Gateway admits it."""
    if not document.spec.tcp and not document.spec.tls:
        return
    for key in matched_services(document, host_index):
        if any(
            _is_withheld(document, gateways, key, host_index)
            and (MESH not in gateways or (port.protocol == "TLS" and services[key].spec.hosts))
            for port in services[key].spec.ports
            for gateways in _gateway_lists(document, port)
        ):
            yield key


def _gateway_lists(document: VirtualService, port: ServicePortPart) -> Iterator[tuple[str, ...]]:
    for route in _tcp_or_tls_routes(document, port):
        for match in route.match or (ConnectionMatchPart(),):
            yield match.gateways or document.spec.gateways


def _is_withheld(
    document: VirtualService, gateways: Sequence[str], service: ServiceKey, host_index: HostIndex
) -> bool:
    """Return whether a service is in another namespace, and none of the named Gateways admits the route."""
    is_external = "." in service.name
    if service.namespace == document.metadata.namespace or is_external or set(gateways) <= {MESH}:
        return False
    return not any(
        listener.reaches(service) for listener in host_index.listeners_of_gateways(document, gateways)
    )


def _tcp_or_tls_routes(document: VirtualService, port: ServicePortPart) -> Sequence[TcpRoutePart]:
    name = _ROUTE_FIELDS.get(port.protocol)
    return (getattr(document.spec, name) or ()) if name else ()


def _translate_connection_routes(
    document: VirtualService,
    key: ServiceKey,
    port: ServicePortPart,
    host_index: HostIndex,
    services: Services,
) -> Iterator[ConnectionRule]:
    namespace = document.metadata.namespace or ""
    for route in _tcp_or_tls_routes(document, port):
        canaries = split_services([host_index.find(each.destination.host, namespace) for each in route.route])
        destinations = tuple(
            _destination(target, document, port, host_index, services, is_only_target=len(route.route) == 1)
            for target in route.route
            if target.weight or len(route.route) == 1
        )
        for match in route.match or (ConnectionMatchPart(),):
            gateways = match.gateways or document.spec.gateways
            is_withheld = _is_withheld(document, gateways, key, host_index)
            has_gateway = names_gateway(gateways) and not is_withheld
            if _can_match(match, port) and (MESH in gateways or not is_withheld):
                yield ConnectionRule(
                    destinations=destinations,
                    server_names=match.sni_hosts if isinstance(match, TlsMatchPart) else (),
                    destination_cidrs=match.destination_subnets,
                    source_cidr=match.source_subnet or "",
                    on_egress_listener=not gateways or MESH in gateways,
                    on_public_listener=set(gateways) != {MESH} and not is_withheld,
                    mesh_route=None if has_gateway else MeshRoute(document.key, frozenset(canaries)),
                )


def _destination(
    target: ConnectionDestinationPart,
    document: VirtualService,
    caller_port: ServicePortPart,
    host_index: HostIndex,
    services: Services,
    *,
    is_only_target: bool,
) -> Destination:
    resolved = _destination_port(target.destination, document, caller_port, host_index, services)
    return Destination(
        service=resolve_destination(target.destination, document.metadata.namespace or "", host_index)
        if resolved
        else None,
        subset=target.destination.subset or "",
        port=DestinationPort(resolved[1] if resolved else 0),
        weight=1 if is_only_target else target.weight,
    )


def _destination_port(
    destination: DestinationPart,
    document: VirtualService,
    caller_port: ServicePortPart,
    host_index: HostIndex,
    services: Services,
) -> ServicePortKey | None:
    key = host_index.find(destination.host, document.metadata.namespace or "")
    return resolve_connection_port(key, destination_port(destination), caller_port, host_index, services)


def resolve_connection_port(
    destination_service: ServiceKey | None,
    requested_port: int | None,
    caller_port: ServicePortPart,
    host_index: HostIndex,
    services: Services,
) -> ServicePortKey | None:
    """Return the TCP or TLS service and port that a destination selects for callers of `caller_port`.

    `requested_port` is the destination's port number. The result has port 0 for the service's first port.
    """
    if destination_service is None:
        return None
    port_number = (
        host_index.port_of(destination_service, requested_port).for_caller_port(caller_port.port).number
    )
    ports = services[destination_service].spec.ports
    chosen = next((candidate for candidate in ports if candidate.port == port_number), ports[0])
    return (destination_service, port_number) if chosen.protocol in _ROUTE_FIELDS else None


def _can_match(match: ConnectionMatchPart, port: ServicePortPart) -> bool:
    # A listener has one address for all SNI names, so a destination subnet can't select among them.
    has_sni_and_subnet = isinstance(match, TlsMatchPart) and match.destination_subnets
    is_unmatchable = match.source_labels or match.source_namespace or has_sni_and_subnet
    return not is_unmatchable and match.port in {None, port.port, port.dedicated_gateway_port}


def check_connection_routes(
    documents_oldest_first: Sequence[VirtualService], host_index: HostIndex, services: Services
) -> Iterator[Finding]:
    """Report routes that are unused, conflict with others or have undefined destinations."""
    owners = _owners(documents_oldest_first, host_index, services)
    for document in documents_oldest_first:
        matched = matched_services(document, host_index)
        protocols = {port.protocol for key in matched for port in services[key].spec.ports}
        for protocol, field in _ROUTE_FIELDS.items():
            routes = getattr(document.spec, field) or ()
            if routes and matched and protocol not in protocols:
                message = f"no service in spec.hosts has protocol {protocol}, so these routes are ignored"
                yield finding_on(Severity.WARNING, document, f"spec.{field}", message)
            for index, route in enumerate(routes):
                yield from _check_route(document, route, f"spec.{field}[{index}]", host_index, services)
        for key in matched:
            ports = services[key].spec.ports
            if document.spec.http and not services[key].has_requests:
                protocol = ports[0].protocol
                message = f"{key} uses protocol {protocol}, not HTTP"
                yield finding_on(
                    Severity.WARNING, document, "spec.http", message, f"use {_ROUTE_FIELDS[protocol]} routes"
                )
            for port in ports:
                if (
                    _tcp_or_tls_routes(document, port)
                    and (owner := owners.get((key, port.port), (document, port))[0]) is not document
                ):
                    message = f"the older {owner.key} already routes the connections of {key}"
                    path = f"spec.{_ROUTE_FIELDS[port.protocol]}"
                    severity, hint = conflict_advice(owner, document)
                    yield finding_on(severity, document, path, message, hint)


def _check_route(
    document: VirtualService,
    route: TcpRoutePart,
    route_field_path: str,
    host_index: HostIndex,
    services: Services,
) -> Iterator[Finding]:
    matched = matched_services(document, host_index)
    ports = [
        port
        for key in matched
        for port in services[key].spec.ports
        if route in _tcp_or_tls_routes(document, port)
    ]
    for index, target in enumerate(route.route):
        destination = target.destination
        field_path = f"{route_field_path}.route[{index}].destination"
        if not ports and host_index.find(destination.host, document.metadata.namespace or ""):
            continue  # The unused route is already reported, and its destination is valid.
        if not any(_destination_port(destination, document, port, host_index, services) for port in ports):
            message = (
                f"{destination.host} names no GlobalService with protocol TCP or TLS: "
                "its connections are closed"
            )
            yield undefined_destination(document, f"{field_path}.host", message)
        elif resolve_destination(destination, document.metadata.namespace or "", host_index) is None:
            message = f"no DestinationRule defines subset {destination.subset}: its connections are closed"
            yield undefined_destination(document, f"{field_path}.subset", message)
    for index, match in enumerate(route.match):
        field_path = f"{route_field_path}.match[{index}]"
        if isinstance(match, TlsMatchPart) and match.destination_subnets:
            message = "never matches, because gateways have one address for all SNI names"
            yield finding_on(
                Severity.WARNING, document, f"{field_path}.destinationSubnets", message, "remove it"
            )
        elif match.port is not None and all(
            match.port not in {port.port, port.dedicated_gateway_port} for port in ports
        ):
            protocol = route_field_path.removeprefix("spec.")[:3].upper()
            message = f"never matches, because no service in spec.hosts has {protocol} port {match.port}"
            hint = f"set gatewayPort: {match.port} on the GlobalService's port" if protocol == "TCP" else ""
            yield finding_on(Severity.WARNING, document, f"{field_path}.port", message, hint)
        public_tcp_services = [
            key for key in matched if services[key].spec.hosts and route_field_path.startswith("spec.tcp")
        ]
        if public_tcp_services and (match.gateways or document.spec.gateways):
            message = (
                "cannot tell internal callers from external clients on a public TCP port of "
                f"{public_tcp_services[0]}"
            )
            yield finding_on(Severity.INFO, document, field_path, message)
