# SPDX-License-Identifier: Apache-2.0
"""Projects demand onto today's plan, without replanning: each cluster's load, limit and load after a loss.

A lost cluster's share moves to each route's other targets, or else to its first fallback, whatever their
limits. The calls from inside the lost cluster move too, because they follow their clients to the other
clusters.
"""

from collections.abc import Container, Iterator, Mapping
from dataclasses import dataclass

lazy import numpy as np

from gtm.forecast.series import Values
from gtm.health.fleet import view_fleet
from gtm.model.plan import Route, RoutingPlan, SourceKind
from gtm.model.world import World
from gtm.routing.inputs.capacity import endpoint_rates
from gtm.routing.inputs.demand import demand_of, offered_load
from gtm.routing.inputs.service import ServiceInputs, all_service_inputs
from gtm.routing.optimizer.load_cost import load_limits_of


@dataclass(frozen=True, slots=True)
class ServiceLoadAndLimits:
    """One service's routes and current demand by source, and the limits of its clusters in requests/s.

    `soft_limit_rps_by_cluster` omits clusters that are drained or out of rotation, and is None if the
    capacity is unknown.
    """

    service: str
    route_by_source: Mapping[str, Route]
    rps_by_source: Mapping[str, float]
    soft_limit_rps_by_cluster: Mapping[str, float] | None

    @property
    def demand(self) -> float:
        """The current demand of all sources."""
        return sum(self.rps_by_source.values())

    def demand_fractions(self) -> dict[str, float]:
        """Return each source's fraction of the demand. Without demand, all clusters count equally."""
        rates = {
            source: rate
            for source, rate in self.rps_by_source.items()
            if rate and source in self.route_by_source
        }
        callers = [
            name for name, route in self.route_by_source.items() if route.source.kind is SourceKind.CLUSTER
        ]
        rates = rates or dict.fromkeys(callers or self.route_by_source, 1.0)
        total = sum(rates.values())
        return {source: rate / total for source, rate in rates.items()}

    def loads(self, rates_by_source: Mapping[str, Values]) -> dict[str, Values]:
        """Return each cluster's load if the sources sent these rates with today's split."""
        loads: dict[str, Values] = {}
        for source, rate in rates_by_source.items():
            for target in self.route_by_source[source].targets:
                loads[target.cluster] = loads.get(target.cluster, 0.0) + rate * (target.weight / 100)
        return loads

    def after_worst_loss(self) -> dict[str, float]:
        """Return each cluster's highest load after the loss of any one other cluster.

        A lost cluster's share goes to a route's other targets in proportion, or else to its first fallback.
        Limits are ignored, because the result tells an autoscaler which limits are needed.
        """
        routes = [
            (rate, self.route_by_source[name])
            for name, rate in self.rps_by_source.items()
            if rate and name in self.route_by_source
        ]
        routes = [(rate, route) for rate, route in routes if route.targets]
        names = {target.cluster for _, route in routes for target in route.targets}
        names |= {fallback.cluster for _, route in routes for fallback in route.fallbacks}
        index = {name: number for number, name in enumerate(sorted(names))}
        shares = np.zeros((len(routes), len(index)))
        moved = np.zeros((len(index), len(index)))
        for row, (rate, route) in enumerate(routes):
            for target in route.targets:
                shares[row, index[target.cluster]] = target.weight / 100
            if len(route.targets) == 1 and route.fallbacks:
                moved[index[route.targets[0].cluster], index[route.fallbacks[0].cluster]] += rate
        loads = shares * np.array([rate for rate, _ in routes]).reshape(-1, 1)
        moved += np.einsum("sl,sc->lc", loads / np.where(shares < 1, 1 - shares, np.inf), shares)
        np.fill_diagonal(moved, 0.0)
        worst = loads.sum(axis=0) + moved.max(axis=0, initial=0.0)
        return {name: round(float(worst[number]), 3) for name, number in index.items()}


def service_loads_and_limits(
    world: World, plan: RoutingPlan, service_filter: Container[str]
) -> Iterator[ServiceLoadAndLimits]:
    """Yield the headroom of each planned service in `service_filter`."""
    demand = demand_of(world)
    skipped_services = {str(key) for key in world.global_services() if str(key) not in service_filter}
    for service in all_service_inputs(world, view_fleet(world), skipped_services):
        service_name = str(service.key)
        if service_name in plan.services:
            routes = {str(route.source): route for route in plan.services[service_name].routes}
            yield ServiceLoadAndLimits(
                service_name, routes, offered_load(demand, service_name), _max_rps_by_cluster(service, routes)
            )


def _max_rps_by_cluster(
    service: ServiceInputs, route_by_source: Mapping[str, Route]
) -> dict[str, float] | None:
    capacity = service.spec.capacity
    rates = endpoint_rates(service, capacity)
    if capacity is None or not any(service.counts_by_cluster[name].total for name in rates):
        return None
    usable = {
        target.cluster for route in route_by_source.values() if not route.outcome for target in route.targets
    }
    usable |= {fallback.cluster for route in route_by_source.values() for fallback in route.fallbacks}
    limits = {
        name: round(load_limits_of(service, capacity, rates[name], name, 100).soft_limit_rps, 3)
        for name in service.cluster_names
        if name in usable and not service.active_overrides[name].drains
    }
    return {name: limit for name, limit in limits.items() if limit > 0}
