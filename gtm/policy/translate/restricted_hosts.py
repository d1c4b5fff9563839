# SPDX-License-Identifier: Apache-2.0
"""Decides which public hosts a Gateway restricts, such as to clients that use TLS. Pure.

All Gateways share one public listener, so a host gets the weakest restriction of the listeners that its
routes attach to. The routes of the service's own namespace decide, if there are any.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from gtm.model.document import Gateway, GRPCRoute, HTTPRoute, VirtualService
from gtm.model.document.gateway_restrictions import (
    ClientRestriction,
    RestrictedListener,
    RouteKind,
    restricted_listeners,
)
from gtm.model.ids import DocumentKey, ServiceKey
from gtm.policy.incremental.memo import Memo
from gtm.policy.index.gateway_sides import listener_for_labels
from gtm.policy.index.hosts import (
    HostIndex,
    IstioOrGatewayApiRoute,
    gateway_names_of,
    host_breadth,
    host_covers,
    hosts_of,
    named_listeners,
)

HttpRouteResource = VirtualService | HTTPRoute | GRPCRoute
ListenersByGateway = Mapping[str, tuple[RestrictedListener, ...]]


class HostRestriction(NamedTuple):
    """A host's restriction, with the Gateway (`namespace/name`) and the field that cause it."""

    restriction: ClientRestriction
    gateway_name: str
    field_path: str


class Demand(NamedTuple):
    """What one listener of one route asks for a host. The smallest demand wins."""

    host: str
    is_from_other_namespace: bool
    restriction: HostRestriction


def listeners_if_restricted(gateways: Iterable[Gateway]) -> ListenersByGateway:
    """Return the listeners of the ingress Gateways, or nothing if none of them restricts its clients."""
    listeners = {
        f"{gateway.metadata.namespace}/{gateway.metadata.name}": tuple(restricted_listeners(gateway))
        for gateway in gateways
        if listener_for_labels(gateway.spec.selector) != "egress"
    }
    return listeners if any(each.restriction for group in listeners.values() for each in group) else {}


def restricted_hosts(
    listeners: ListenersByGateway,
    routes: Mapping[DocumentKey, HttpRouteResource],
    host_index: HostIndex,
    memo: Memo,
) -> Mapping[ServiceKey, Mapping[str, HostRestriction]]:
    """Return the restricted public hosts of each service, including the unowned hosts attached to it."""
    if not listeners:
        return {}
    return memo.map_items(weakest_by_host, memo.map_grouped(_route_demands, routes, listeners, host_index))


def _route_demands(
    route: HttpRouteResource, listeners_by_gateway: ListenersByGateway, host_index: HostIndex
) -> dict[ServiceKey, list[Demand]]:
    has_http_rules = not isinstance(route, VirtualService) or route.spec.http
    attached = host_index.attached_listeners(route) if has_http_rules else []
    demands: dict[ServiceKey, list[Demand]] = {}
    for pattern in hosts_of(route) if attached else ():
        for key, hosts in host_index.match_hosts(route, pattern).items():
            is_foreign = route.metadata.namespace != key.namespace
            for host in sorted(hosts - host_index.internal_hosts.get(key, frozenset())):
                if any(listener.admits(host) for listener in attached):
                    demands.setdefault(key, []).extend(
                        Demand(host, is_foreign, HostRestriction(each.restriction, name, each.field_path))
                        for name, each in deciding_listeners(route, [host], "HTTP", listeners_by_gateway)
                    )
    return demands


def deciding_listeners(
    route: IstioOrGatewayApiRoute,
    hosts: Collection[str],
    kind: RouteKind,
    listeners_by_gateway: ListenersByGateway,
) -> Sequence[tuple[str, RestrictedListener]]:
    """Return a route's listeners with their Gateways' names. Those for its kind hide any others."""
    found = [each for host in hosts for each in _most_specific(route, host, kind, listeners_by_gateway)]
    return [(name, listener) for name, listener in found if listener.route_kind == kind] or found


def _most_specific(
    route: IstioOrGatewayApiRoute, host: str, kind: RouteKind, listeners_by_gateway: ListenersByGateway
) -> Iterator[tuple[str, RestrictedListener]]:
    """Yield each port's most specific listener for a host."""
    references = [(name, selector.section_name, selector.port) for name, selector in named_listeners(route)]
    if isinstance(route, VirtualService) and kind != "HTTP":
        references = [(name, "", 0) for name in gateway_names_of(route)]
    for name, section_name, port in references:
        by_port: dict[int, RestrictedListener] = {}
        listeners = listeners_by_gateway.get(name, ())
        for listener in sorted(listeners, key=lambda listener: host_breadth(listener.host_pattern)):
            is_selected = section_name in {"", listener.name} and port in {0, listener.port}
            if is_selected and host_covers(listener.host_pattern, host):
                by_port.setdefault(listener.port, listener)
        yield from ((name, listener) for listener in by_port.values())


def weakest_by_host(
    demands_by_route: Mapping[DocumentKey, list[Demand]],
) -> dict[str, HostRestriction] | None:
    weakest: dict[str, HostRestriction] = {}
    for demand in sorted(demand for demands in demands_by_route.values() for demand in demands):
        weakest.setdefault(demand.host, demand.restriction)
    return {host: found for host, found in weakest.items() if found.restriction} or None
