# SPDX-License-Identifier: Apache-2.0
"""Closes the public TCP and TLS ports whose Gateway has a restriction that gateways cannot enforce. Pure.

A TLS port closes by server name, and only on the public listener. All callers share a public TCP port.
"""

from collections.abc import Iterable, Iterator, Mapping

from gtm.model.document import TCPRoute, TLSRoute, VirtualService
from gtm.model.document.gateway_restrictions import ClientRestriction, RestrictedListener, RouteKind
from gtm.model.document.service_fields import ServicePortPart
from gtm.model.ids import DocumentKey, ServiceKey
from gtm.model.traffic import ConnectionRule, Destination
from gtm.policy.index.hosts import ANY_HOST, HostIndex, gateway_names_of, hosts_of
from gtm.policy.translate.public_ports import PublicPorts
from gtm.policy.translate.restricted_hosts import (
    Demand,
    HostRestriction,
    ListenersByGateway,
    deciding_listeners,
    weakest_by_host,
)
from gtm.policy.translate.tcp_route import public_ports
from gtm.policy.translate.virtual_service import matched_services
from gtm.policy.translate.virtual_service_tcp import ServicePortKey, Services

_Route = VirtualService | TCPRoute | TLSRoute
ClosedPorts = Mapping[ServicePortKey, Mapping[str, HostRestriction]]
"""The closed server names of each port, with the cause. A TCP port has the name `*`."""


def find_closed_ports(
    listeners: ListenersByGateway,
    routes: Iterable[_Route],
    host_index: HostIndex,
    services: Services,
    published: PublicPorts,
) -> ClosedPorts:
    demands: dict[ServicePortKey, dict[DocumentKey, list[Demand]]] = {}
    for route in routes if listeners else ():
        for key, port, hosts in _routed_ports(route, host_index, services):
            if port.port in published.get(key, ()):
                found = demands.setdefault((key, port.port), {}).setdefault(route.key, [])
                found += _demands(route, key, port, hosts, listeners)
    return {port: closed for port, by_route in demands.items() if (closed := weakest_by_host(by_route))}


def closing_rule(closed_names: Mapping[str, HostRestriction]) -> ConnectionRule:
    """Return the rule that goes before all other rules of a closed port."""
    return ConnectionRule(
        destinations=(Destination(service=None),),
        server_names=tuple(name for name in closed_names if name != ANY_HOST),
        on_egress_listener=False,
    )


def _routed_ports(
    route: _Route, host_index: HostIndex, services: Services
) -> Iterator[tuple[ServiceKey, ServicePortPart, Iterable[str]]]:
    """Yield the ports whose connections a route takes from a Gateway, each with the hosts that it admits."""
    if isinstance(route, VirtualService):
        attached = host_index.listeners_of_gateways(route, gateway_names_of(route))
        rules = {"TCP": route.spec.tcp, "TLS": route.spec.tls}
        matched = matched_services(route, host_index)
        ports = [
            (key, port) for key in matched for port in services[key].spec.ports if rules.get(port.protocol)
        ]
    else:
        attached, matched = host_index.attached_listeners(route), {}
        for pattern in hosts_of(route) if isinstance(route, TLSRoute) else ():
            for key, names in host_index.match_hosts(route, pattern).items():
                matched[key] = names.union(matched.get(key, ()))
        exposed = dict.fromkeys(public_ports(route, host_index, services))
        ports = [
            (key, port) for key, number in exposed for port in services[key].spec.ports if port.port == number
        ]
    for key, port in ports:
        hosts = matched.get(key, host_index.authorities_by_service[key])
        if port.protocol == "TLS":
            hosts -= host_index.internal_hosts[key]
        reaching = [listener for listener in attached if listener.reaches(key)]
        yield key, port, sorted(host for host in hosts if host_index.admits(reaching, host))


def _demands(
    route: _Route, key: ServiceKey, port: ServicePortPart, hosts: Iterable[str], listeners: ListenersByGateway
) -> Iterator[Demand]:
    kind: RouteKind = "TLS" if port.protocol == "TLS" else "TCP"
    groups = {host: [host] for host in hosts} if kind == "TLS" else {ANY_HOST: list(hosts)}
    for name, group in groups.items():
        found = deciding_listeners(route, group, kind, listeners)
        on_port = [each for each in found if each[1].port in {port.port, port.dedicated_gateway_port}]
        for gateway, listener in on_port or found:
            restriction = ClientRestriction.DENY_ALL if _closes(listener, kind) else ClientRestriction.NONE
            is_foreign = route.metadata.namespace != key.namespace
            yield Demand(name, is_foreign, HostRestriction(restriction, gateway, listener.field_path))


def _closes(listener: RestrictedListener, kind: RouteKind) -> bool:
    """Gateways terminate no TLS on a TCP port, so they cannot meet any demand of its listener."""
    if kind == listener.route_kind == "TCP":
        return bool(listener.restriction)
    return listener.restriction is ClientRestriction.DENY_ALL
