# SPDX-License-Identifier: Apache-2.0
"""Tells a choice by distance from a choice by name, and finds the clients that prefer a cluster.

The plan itself does not record a choice by name, because processes of all releases must compute the same one.
"""

import math
from collections.abc import Iterable
from functools import cached_property

from msgspec.structs import replace

from gtm.health.fleet import ClusterView, view_fleet
from gtm.model.plan import Route, RoutingPlan, ServicePlan, Source
from gtm.model.reason import NOT_COMPARED_WITH, TIED_WITH, Because, Reason
from gtm.model.world import World
from gtm.policy.costs.cost_matrix import build_cost_matrix
from gtm.policy.costs.distance import (
    RegionPairLookup,
    TrafficSource,
    locality_tier,
    round_trip_ms,
    traffic_sources,
)

_NEVER_CHOSEN = frozenset({Reason.FORBIDDEN, Reason.NOT_ACTIVE, Reason.NOT_EXPORTED, Reason.NO_GATEWAY})


class Distances:
    """The planner's costs in one state. Each is computed when it is first needed."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._regions = RegionPairLookup(world.region_table())
        self._costs: dict[tuple[Source, str], int] = {}

    @cached_property
    def views(self) -> dict[str, ClusterView]:
        return dict(view_fleet(self._world))

    @cached_property
    def sources(self) -> dict[Source, TrafficSource]:
        return {origin.source: origin for origin in traffic_sources(self._world, self.views)}

    def _cost(self, source: Source, cluster: str) -> int:
        if (source, cluster) not in self._costs:
            # The only cluster of a matrix has no tie-break by name.
            matrix = build_cost_matrix([self.sources[source]], {cluster: self.views[cluster]}, self._regions)
            self._costs[source, cluster] = matrix.cost_rows[0][0]
        return self._costs[source, cluster]

    def ranking(self, route: Route) -> list[str]:
        """Return the clusters that could serve a route if all were healthy, in the order of `nearest`."""
        origin = self.sources.get(route.source)
        if origin is None or origin.is_unlocated:
            return []
        return sorted(self.allowed(route), key=lambda name: (self._cost(route.source, name), name))

    def allowed(self, route: Route) -> set[str]:
        """Return the clusters that could serve a route if all were healthy."""
        names = {*route.weights, *(entry.cluster for entry in route.fallbacks)}
        names.update(entry.cluster for entry in route.excluded if entry.because.reason not in _NEVER_CHOSEN)
        return names & self.views.keys()

    def first_tier(self, route: Route) -> list[str]:
        """Return the clusters of `ranking` that share the most of their locality with the route's source."""
        tiers = {
            name: locality_tier(self.sources[route.source], self.views[name]) for name in self.ranking(route)
        }
        best = min(tiers.values(), default=0)
        return [name for name, tier in tiers.items() if tier == best]

    def tied_with(self, source: Source, cluster: str, others: Iterable[str]) -> list[str]:
        """Return the clusters in other regions from which only its name sets a cluster apart."""
        if source not in self.sources or cluster not in self.views:
            return []
        region, cost = self.views[cluster].locality.region, self._cost(source, cluster)
        return sorted(
            name
            for name in others
            if name != cluster
            and name in self.views
            and self._cost(source, name) == cost
            and (not region or self.views[name].locality.region != region)
        )

    def not_compared_with(self, source: Source, cluster: str, others: Iterable[str]) -> list[str]:
        """Return the clusters that lose to a cluster's coordinates only because they have no location.

        A cluster in the source's own region, or one that the RegionTable ranks, is a deliberate choice.
        """
        origin, view = self.sources.get(source), self.views.get(cluster)
        if origin is None or view is None or origin.coordinates is None or view.coordinates is None:
            return []
        unlocated = [
            name
            for name in others
            if name in self.views
            and self.views[name].coordinates is None
            and round_trip_ms(origin, self.views[name], self._regions) == math.inf
            and self._cost(source, name) > self._cost(source, cluster)
        ]
        is_deliberate = (
            origin.locality.region == view.locality.region
            or self._regions.round_trip_ms(origin.locality, view.locality) is not None
        )
        return [] if is_deliberate else sorted(unlocated)

    def explained_route(self, route: Route) -> Route:
        """Return the route with a reason that says so if a name or a missing location chose its cluster."""
        for index, target in enumerate(route.targets):
            if target.because.reason is Reason.NEAREST and (doubt := self._doubt(route, target.cluster)):
                because = Because(Reason.NEAREST, {"cluster": target.cluster, **doubt})
                targets = list(route.targets)
                targets[index] = replace(target, because=because)
                route = replace(route, targets=tuple(targets))
        return route

    def _doubt(self, route: Route, cluster: str) -> dict[str, str]:
        if tied := self.tied_with(route.source, cluster, route.in_rotation):
            return {TIED_WITH: tied[0]}
        if unlocated := self.not_compared_with(route.source, cluster, route.in_rotation):
            return {NOT_COMPARED_WITH: unlocated[0]}
        return {}

    def explained_service(self, service: ServicePlan) -> ServicePlan:
        """Apply `explained_route` to each route of a service."""
        return replace(service, routes=tuple(map(self.explained_route, service.routes)))


def explained_plan(world: World, plan: RoutingPlan) -> RoutingPlan:
    """Return the plan as people should read it. Its shares are the same, but its digest may differ."""
    distances = Distances(world)
    services = {name: distances.explained_service(service) for name, service in plan.services.items()}
    return replace(plan, services=services)
