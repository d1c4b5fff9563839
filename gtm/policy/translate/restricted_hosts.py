# SPDX-License-Identifier: Apache-2.0
"""Decides which public hosts a Gateway restricts, such as to clients that use TLS. Pure.

All Gateways share one public listener, so a host gets the weakest restriction of the listeners that its
routes attach to. The routes of the service's own namespace decide, if there are any.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

from gtm.model.document import Gateway, GRPCRoute, HTTPRoute, VirtualService
from gtm.model.document.gateway_restrictions import (
    ClientRestriction,
    RestrictedListener,
    restricted_listeners,
)
from gtm.model.document.index import Rank
from gtm.model.ids import ServiceKey
from gtm.policy.incremental.memo import Memo
from gtm.policy.index.gateway_sides import listener_for_labels
from gtm.policy.index.hosts import HostIndex, host_breadth, host_covers, hosts_of, named_listeners

HttpRouteResource = VirtualService | HTTPRoute | GRPCRoute


class HostRestriction(NamedTuple):
    """A host's restriction, with the Gateway (`namespace/name`) and the field that cause it."""

    restriction: ClientRestriction
    gateway_name: str
    field_path: str


def restricted_hosts(
    gateways: Iterable[Gateway],
    routes: Mapping[Rank, HttpRouteResource],
    host_index: HostIndex,
    memo: Memo,
) -> Mapping[ServiceKey, Mapping[str, HostRestriction]]:
    """Return the restricted public hosts of each service, including the unowned hosts attached to it."""
    listeners = {
        f"{gateway.metadata.namespace}/{gateway.metadata.name}": tuple(restricted_listeners(gateway))
        for gateway in gateways
        if listener_for_labels(gateway.spec.selector) != "egress"
    }
    if not any(listener.restriction for group in listeners.values() for listener in group):
        return {}
    return memo.map_items(_weakest_by_host, memo.map_grouped(_route_demands, routes, listeners, host_index))


class _Demand(NamedTuple):
    host: str
    is_from_other_namespace: bool
    restriction: HostRestriction


def _route_demands(
    route: HttpRouteResource,
    listeners_by_gateway: Mapping[str, tuple[RestrictedListener, ...]],
    host_index: HostIndex,
) -> dict[ServiceKey, list[_Demand]]:
    attached = host_index.attached_listeners(route)
    demands: dict[ServiceKey, list[_Demand]] = {}
    for pattern in hosts_of(route) if attached else ():
        for key, hosts in host_index.match_hosts(route, pattern).items():
            is_foreign = route.metadata.namespace != key.namespace
            for host in sorted(hosts - host_index.internal_hosts.get(key, frozenset())):
                if any(listener.admits(host) for listener in attached):
                    demands.setdefault(key, []).extend(
                        _Demand(host, is_foreign, restriction)
                        for restriction in _listener_restrictions(route, host, listeners_by_gateway)
                    )
    return demands


def _listener_restrictions(
    route: HttpRouteResource, host: str, listeners_by_gateway: Mapping[str, tuple[RestrictedListener, ...]]
) -> Iterator[HostRestriction]:
    """Yield the restriction of each port's most specific listener for a host."""
    for name, selector in named_listeners(route):
        by_port: dict[int, RestrictedListener] = {}
        listeners = listeners_by_gateway.get(name, ())
        for listener in sorted(listeners, key=lambda listener: host_breadth(listener.host_pattern)):
            is_selected = selector.section_name in {"", listener.name} and selector.port in {0, listener.port}
            if is_selected and host_covers(listener.host_pattern, host):
                by_port.setdefault(listener.port, listener)
        for listener in by_port.values():
            yield HostRestriction(listener.restriction, name, listener.field_path)


def _weakest_by_host(demands_by_route: Mapping[Rank, list[_Demand]]) -> dict[str, HostRestriction] | None:
    weakest: dict[str, HostRestriction] = {}
    for demand in sorted(demand for demands in demands_by_route.values() for demand in demands):
        weakest.setdefault(demand.host, demand.restriction)
    return {host: found for host, found in weakest.items() if found.restriction} or None
