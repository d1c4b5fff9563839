# SPDX-License-Identifier: Apache-2.0
"""One service's sites and client localities, at the coordinates that the planner uses. Pure."""

from typing import Literal

import msgspec

from gtm.health.fleet import view_fleet
from gtm.health.target_quorum import target_voters
from gtm.incidents.services import is_passive
from gtm.model.ids import EndpointCount, ServiceKey, Side, SourceName, WholePercent
from gtm.model.locality import Coordinates
from gtm.model.plan import ClusterVerdict, Liveness, Route, RoutingPlan, ServicePlan
from gtm.model.reason import HEALTHY_FALLBACK_REASONS
from gtm.model.world import World
from gtm.policy.costs.distance import traffic_sources
from gtm.routing.target_status import doubtful_targets

SiteState = Literal["down", "out of rotation", "passive", "in rotation"]


class MapSite(msgspec.Struct, frozen=True, kw_only=True):
    """One cluster of a service."""

    cluster: str
    """The cluster."""
    coordinates: Coordinates | None
    """The position that ranks the cluster, or null if it has none."""
    state: SiteState
    """`down`: no endpoint is healthy, or clients cannot reach it. It still has a share if the service fails
    open. `out of rotation`: no client may use it for another reason, such as a drain."""
    reason: str
    """The plan's reason if no client may use the cluster, or empty."""
    healthy: EndpointCount
    """The number of healthy endpoints, without targets that have no current check result or fail it."""
    total: EndpointCount
    """The number of endpoints."""


class MapClients(msgspec.Struct, frozen=True, kw_only=True):
    """One client locality."""

    source: SourceName
    """The traffic source, as `clients:<locality>`."""
    coordinates: Coordinates | None
    """The position that ranks clusters for these clients, or null if they have none."""
    targets: dict[str, WholePercent]
    """The planned percentage by cluster."""


class ServiceMap(msgspec.Struct, frozen=True, kw_only=True):
    """Where a service's clients and sites are."""

    sites: list[MapSite]
    """The clusters, by name."""
    clients: list[MapClients]
    """The client localities, by name."""


def service_map(world: World, plan: RoutingPlan, key: ServiceKey) -> ServiceMap:
    """Return the map of one of the plan's services."""
    service, views = plan.services[str(key)], view_fleet(world)
    doubtful = doubtful_targets(world, key, target_voters(world))
    positions = {origin.source: origin.coordinates for origin in traffic_sources(world, views)}
    routes = service.client_routes()
    sites = []
    for name, counts in sorted(service.clusters.items()):
        reasons = [_reason_not_to_use(route, name) for route in routes]
        reason = reasons[0] if reasons and all(reasons) else ""
        state: SiteState = "out of rotation" if reason else "in rotation"
        verdict = plan.clusters.get(name)
        if is_down(service, name, verdict) or (verdict and Side.PUBLIC in verdict.sides_out):
            state = "down"
        elif is_passive(service, name):
            state = "passive"
        sites.append(
            MapSite(
                cluster=name,
                coordinates=views[name].coordinates if name in views else None,
                state=state,
                reason=reason,
                healthy=max(0, counts.healthy - doubtful.count(name)),
                total=counts.total,
            )
        )
    clients = [
        MapClients(source=str(route.source), coordinates=positions.get(route.source), targets=route.weights)
        for route in routes
    ]
    return ServiceMap(sites=sites, clients=clients)


def is_down(service: ServicePlan, cluster: str, verdict: ClusterVerdict | None) -> bool:
    """Return whether a cluster is lost, or has endpoints of the service and none of them works."""
    counts = service.clusters.get(cluster)
    if verdict is not None and verdict.liveness is Liveness.LOST:
        return True
    if counts is None or is_passive(service, cluster):  # a replica fails a leader check
        return False
    return counts.total > 0 and not (counts.healthy or counts.degraded)


def _reason_not_to_use(route: Route, cluster: str) -> str:
    """Return why a route has the cluster out of rotation, or an empty string if it does not."""
    reasons = [entry.because for entry in route.excluded if entry.cluster == cluster]
    reasons += [
        entry.because
        for entry in route.fallbacks
        if entry.cluster == cluster and entry.because.reason not in HEALTHY_FALLBACK_REASONS
    ]
    if route.outcome and cluster in route.weights:
        reasons.append(route.outcome)
    return str(reasons[0]) if reasons else ""
