# SPDX-License-Identifier: Apache-2.0
"""Decides which ports of a service external clients may reach. Pure.

A service with public hosts publishes its first port, the ports in its annotation, and the ports that a
Gateway's route names. A service without public hosts publishes none.
"""

from collections.abc import Iterable, Iterator, Mapping

from gtm.model.document import GlobalService, GRPCRoute, HTTPRoute, TCPRoute, TLSRoute, VirtualService
from gtm.model.document.istio.http_route import DestinationPart, HttpMatchPart
from gtm.model.document.istio.tcp_route import ConnectionMatchPart
from gtm.model.ids import DocumentKey, PortNumber, ServiceKey
from gtm.policy.incremental.memo import Memo
from gtm.policy.index.hosts import HostIndex, IstioOrGatewayApiRoute, gateway_names_of
from gtm.policy.translate.http_route import route_attachments
from gtm.policy.translate.tcp_route import public_ports
from gtm.policy.translate.virtual_service import destination_port, matched_services, names_gateway
from gtm.policy.translate.virtual_service_tcp import Services

PublicPorts = Mapping[ServiceKey, frozenset[PortNumber]]
"""The numbers of the public ports of each service that has public hosts."""
_NamedPorts = Iterator[tuple[ServiceKey | None, int | None]]
"""Services and port numbers, as far as a route names them."""


def find_public_ports(
    services: Services, routes: Iterable[IstioOrGatewayApiRoute], host_index: HostIndex, memo: Memo
) -> PublicPorts:
    """Return the public ports. Delegates must already be merged into their root in `routes`."""
    named = memo.map_grouped(_named_ports, {route.key: route for route in routes}, host_index, services)
    return memo.map_items(_public_ports_of, services, host_index, named)


def _public_ports_of(
    service: GlobalService,
    host_index: HostIndex,
    named_by_route: Mapping[ServiceKey, Mapping[DocumentKey, set[int]]],
) -> frozenset[PortNumber] | None:
    key = service.service
    if host_index.authorities_by_service[key] <= host_index.internal_hosts[key]:
        return None
    numbers = host_index.ports[key]
    published = {numbers[0], *(service.marked_public_ports or ())}
    return frozenset(published.union(*named_by_route.get(key, {}).values()).intersection(numbers))


def _named_ports(
    route: IstioOrGatewayApiRoute, host_index: HostIndex, services: Services
) -> dict[ServiceKey, set[int]]:
    """Return the ports that a resource's Gateway routes name, in a destination or as the port to match."""
    listeners = host_index.attached_listeners(route)
    if isinstance(route, VirtualService):
        named = [*_istio_http_ports(route, host_index), *_istio_connection_ports(route, host_index, services)]
        listeners = host_index.listeners_of_gateways(route, gateway_names_of(route))
    elif isinstance(route, HTTPRoute | GRPCRoute):
        is_public = any(scope.for_public_clients for _, _, scope in route_attachments(route, host_index))
        named = list(_backend_ports(route, host_index)) if is_public else []
    else:
        named = list(_gateway_api_connection_ports(route, host_index, services))
    ports: dict[ServiceKey, set[int]] = {}
    for key, number in named:
        if key is None or number is None:
            continue
        if key.namespace == route.metadata.namespace or any(each.reaches(key) for each in listeners):
            ports.setdefault(key, set()).add(number)
    return ports


def _istio_http_ports(document: VirtualService, host_index: HostIndex) -> _NamedPorts:
    listeners = host_index.attached_listeners(document)
    served = [
        key
        for key, hosts in (matched_services(document, host_index) if listeners else {}).items()
        if any(host_index.admits(listeners, host) for host in hosts - host_index.internal_hosts[key])
    ]
    for route in document.spec.http if served else ():
        if numbers := _matched_ports(document, route.match):
            destinations = [target.destination for target in route.route]
            yield from _destination_ports(document, destinations, host_index)
            # A match often names the Gateway's own port, which the route then sends to another port.
            if any(destination.port is None for destination in destinations):
                yield from ((key, number) for key in served for number in numbers)


def _istio_connection_ports(
    document: VirtualService, host_index: HostIndex, services: Services
) -> _NamedPorts:
    for protocol, routes in (("TCP", document.spec.tcp), ("TLS", document.spec.tls)):
        for route in routes or ():
            if not (numbers := _matched_ports(document, route.match)):
                continue
            yield from _destination_ports(document, (each.destination for each in route.route), host_index)
            for key in matched_services(document, host_index):
                for port in services[key].spec.ports:
                    if port.protocol == protocol and numbers & {port.port, port.dedicated_gateway_port}:
                        yield key, port.port


def _matched_ports(
    document: VirtualService, matches: Iterable[HttpMatchPart | ConnectionMatchPart]
) -> set[int | None]:
    """Return the port of each of a route's matches that applies at a Gateway. None stands for any port."""
    scopes = [(match.gateways, match.port) for match in matches] or [((), None)]
    return {port for gateways, port in scopes if names_gateway(gateways or document.spec.gateways)}


def _destination_ports(
    document: VirtualService, destinations: Iterable[DestinationPart], host_index: HostIndex
) -> _NamedPorts:
    for destination in destinations:
        key = host_index.find(destination.host, document.metadata.namespace or "")
        yield key, destination_port(destination)


def _gateway_api_connection_ports(
    document: TCPRoute | TLSRoute, host_index: HostIndex, services: Services
) -> _NamedPorts:
    listener_ports = {listener.port for listener in host_index.attached_listeners(document)}
    for key, number in public_ports(document, host_index, services):
        yield from _backend_ports(document, host_index)
        for port in services[key].spec.ports:
            if port.port == number and (port.dedicated_gateway_port or number) in listener_ports:
                yield key, number


def _backend_ports(
    document: HTTPRoute | GRPCRoute | TCPRoute | TLSRoute, host_index: HostIndex
) -> _NamedPorts:
    for rule in document.spec.rules:
        for backend in rule.backend_refs:
            yield host_index.resolve_backend(document, backend), backend.port
