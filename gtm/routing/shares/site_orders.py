# SPDX-License-Identifier: Apache-2.0
"""Narrows a source's candidates and strategy to its entry in `routing.orderByLocality`.

An unlisted site becomes an exclusion, so no later step can give it a share or make it a fallback.
"""

from collections.abc import Collection, Mapping, Sequence

from msgspec.structs import replace

from gtm.model.document import Routing
from gtm.model.document.service_routing import Strategy
from gtm.model.geography.site_orders import SiteOrder, caller_order, client_orders, public_order
from gtm.model.plan import Source
from gtm.model.reason import BY_ORDER, Because, Reason
from gtm.routing.eligibility import FallbackTier, RoutingCandidate
from gtm.routing.inputs.fleet import FleetInputs
from gtm.routing.inputs.service import ServiceInputs
from gtm.routing.shares.ranking import exclude_by_policy


def orders_by_source(service: ServiceInputs, fleet: FleetInputs) -> Mapping[Source, SiteOrder]:
    """Return the order of each source that has one."""
    routing = service.spec.routing
    of_clients = client_orders(routing, fleet.client_map)
    orders = {}
    for origin in fleet.traffic_sources:
        if origin.caller_cluster is None:
            order = of_clients[origin.source.name]
        else:
            order = caller_order(routing, origin.locality.region)
        if order is not None:
            orders[origin.source] = order
    return orders


def public_orders_by_row(service: ServiceInputs, fleet: FleetInputs) -> Mapping[int, SiteOrder | None]:
    """Return the order of each cluster's public listener, where it differs from that of its callers."""
    routing = service.spec.routing
    if not (service.spec.hosts and service.spec.ports):
        return {}
    of_clients = set(client_orders(routing, fleet.client_map).values())
    orders = {}
    for row, origin in enumerate(fleet.traffic_sources):
        if (cluster := origin.caller_cluster) is None or service.targets_of(cluster):
            continue  # Targets bypass the gateways.
        public = public_order(routing, cluster, of_clients)
        own = caller_order(routing, origin.locality.region)
        if (public and public.sites) != (own and own.sites):
            orders[row] = public
    return orders


def apply_order(
    routing: Routing, order: SiteOrder, candidates: Sequence[RoutingCandidate]
) -> tuple[Routing, tuple[RoutingCandidate, ...]]:
    """Return the settings and candidates of a source that has an order.

    As for a whole service, a site does not wait for failback while no other can serve the source.
    """
    rule = f"orderByLocality of {', '.join(order.localities)}"
    narrowed = {
        each.cluster: each if each.cluster in order.sites else _exclude(each, rule) for each in candidates
    }
    listed = [narrowed[site] for site in order.sites if site in narrowed]
    best = min(listed, key=lambda each: each.rank, default=None)
    if best is not None and best.rank is FallbackTier.WAITS:
        level = best.undrained_percent
        narrowed[best.cluster] = replace(best, rank=FallbackTier.ABLE, allowed_share_percent=level)
    settings = routing.model_copy(update={"strategy": Strategy.FAILOVER, "order": order.sites})
    return settings, tuple(narrowed.values())


def without_reserved_sites(
    candidates: Sequence[RoutingCandidate], reserved_sites: Collection[str]
) -> tuple[RoutingCandidate, ...]:
    """Return the candidates of a source that follows the strategy."""
    rule = "orderByLocality reserves it for other localities"
    return tuple(_exclude(each, rule) if each.cluster in reserved_sites else each for each in candidates)


def _exclude(candidate: RoutingCandidate, rule: str) -> RoutingCandidate:
    if candidate.because is not None and candidate.because.reason is Reason.FORBIDDEN:
        return candidate
    because = Because(Reason.FORBIDDEN, {"cluster": candidate.cluster, "policy": rule, BY_ORDER: "true"})
    return replace(exclude_by_policy(candidate, rule), because=because)
