# SPDX-License-Identifier: Apache-2.0
"""Computes the load that a plan puts on each cluster, beside the cluster's limit and capacity.

Services whose demand or capacity is unknown are omitted. A LOST cluster has no load, no capacity and no
callers, and the requests that a plan still sends there are unserved.
"""

from collections.abc import Mapping
from typing import NamedTuple

import msgspec

from gtm.health.fleet import view_fleet
from gtm.health.rotation_status import AccessPath
from gtm.model.ids import RequestsPerSecond, ServiceName
from gtm.model.outlook import LoadChange
from gtm.model.plan import Liveness, Route, RoutingPlan, SourceKind
from gtm.model.reason import Reason
from gtm.model.world import World
from gtm.routing.eligibility import rotation_status
from gtm.routing.inputs.capacity import endpoint_rates
from gtm.routing.inputs.demand import DemandByCluster, demand_of, offered_load
from gtm.routing.inputs.service import ServiceInputs, all_service_inputs
from gtm.routing.optimizer.load_cost import load_limits_of


class ClusterLoad(msgspec.Struct, frozen=True, kw_only=True):
    """A service's load in one cluster, in requests/s. `limit` is the target and `capacity` the maximum."""

    service: ServiceName
    cluster: str
    load: RequestsPerSecond
    limit: RequestsPerSecond
    capacity: RequestsPerSecond


class PlannedServiceLoad(msgspec.Struct, frozen=True, kw_only=True):
    """All loads of one service. `unserved` is the requests/s that exceed capacity or have no target."""

    demand: RequestsPerSecond
    """The service's total demand, in requests per second."""
    unserved: RequestsPerSecond
    clusters: tuple[ClusterLoad, ...]


class PlanWithLoads(NamedTuple):
    """A plan with its known demand and loads."""

    plan: RoutingPlan
    demand: DemandByCluster
    loads_by_service: Mapping[str, PlannedServiceLoad]


def lost_clusters_of(plan: RoutingPlan) -> set[str]:
    return {name for name, verdict in plan.clusters.items() if verdict.liveness is Liveness.LOST}


def plan_loads(
    world: World, plan: RoutingPlan, previous: PlanWithLoads | None = None
) -> dict[str, PlannedServiceLoad]:
    """Return the loads of services with known demand and capacity. `plan` must be the plan of `world`.

    `previous` is the plan that this one was derived from. The loads of unchanged services are reused.
    """
    is_reusable = previous is not None and lost_clusters_of(previous.plan) == lost_clusters_of(plan)
    previous_plans = previous.plan.services if previous is not None and is_reusable else {}
    demand = demand_of(world, previous.demand if previous is not None else None)
    unchanged = {
        key for key, service_plan in plan.services.items() if previous_plans.get(key) is service_plan
    }
    loads_by_service = (
        {key: loads for key, loads in previous.loads_by_service.items() if key in unchanged}
        if previous is not None
        else {}
    )
    if demand:
        for service in all_service_inputs(world, view_fleet(world), unchanged):
            loads = service_loads(service, plan, demand)
            if loads is not None:
                loads_by_service[str(service.key)] = loads
    return loads_by_service


def service_loads(
    service: ServiceInputs, plan: RoutingPlan, demand: DemandByCluster
) -> PlannedServiceLoad | None:
    """Return one service's loads, or None if its demand or capacity is unknown."""
    rates = offered_load(demand, str(service.key))
    if (
        not rates
        or not endpoint_rates(service, service.spec.capacity)
        or str(service.key) not in plan.services
    ):
        return None
    return _sum_service_loads(service, plan, rates)


def load_changes(
    service: str, before: PlannedServiceLoad | None, after: PlannedServiceLoad | None
) -> tuple[LoadChange, ...]:
    """Return a service's load in every cluster before and after, including unchanged loads."""
    old_loads = (
        {cluster_load.cluster: cluster_load for cluster_load in before.clusters} if before is not None else {}
    )
    new_loads = (
        {cluster_load.cluster: cluster_load for cluster_load in after.clusters} if after is not None else {}
    )
    return tuple(
        LoadChange(
            service=service,
            cluster=cluster,
            before=old.load if (old := old_loads.get(cluster)) is not None else 0.0,
            after=new.load if (new := new_loads.get(cluster)) is not None else 0.0,
            limit=new.limit if new is not None else 0.0,
        )
        for cluster in sorted(old_loads.keys() | new_loads.keys())
    )


def _sum_service_loads(
    service: ServiceInputs, plan: RoutingPlan, rps_by_source: Mapping[str, float]
) -> PlannedServiceLoad:
    loads: dict[str, float] = dict.fromkeys(service.cluster_names, 0.0)
    unrouted, lost = 0.0, lost_clusters_of(plan)
    for route in plan.services[str(service.key)].routes:
        if route.source.kind is SourceKind.CLUSTER and route.source.name in lost:
            continue
        rate = rps_by_source.get(str(route.source), 0.0)
        if not route.targets or (route.outcome and route.outcome.reason is Reason.UNREACHABLE_LAST_RESORT):
            unrouted += rate
            continue
        for target in route.targets:
            if target.cluster in lost or _is_unreachable_for_clients(service, route, target.cluster):
                unrouted += rate * target.weight / 100
            else:
                loads[target.cluster] += rate * target.weight / 100
    rates_per_endpoint = endpoint_rates(service, service.spec.capacity)
    clusters = tuple(
        _cluster_load(service, name, load, 0.0 if name in lost else rates_per_endpoint.get(name, 0.0))
        for name, load in sorted(loads.items())
    )
    return PlannedServiceLoad(
        demand=round(sum(rps_by_source.values()), 3),
        unserved=round(
            unrouted + sum(max(0.0, cluster_load.load - cluster_load.capacity) for cluster_load in clusters),
            3,
        ),
        clusters=clusters,
    )


def _is_unreachable_for_clients(service: ServiceInputs, route: Route, cluster: str) -> bool:
    if route.outcome is None or route.source.kind is not SourceKind.CLIENTS:
        return False
    return rotation_status(service, cluster, AccessPath.PUBLIC, None).is_dns_last_resort


def _cluster_load(
    service: ServiceInputs, cluster_name: str, load_rps: float, rps_per_endpoint: float
) -> ClusterLoad:
    """Return a cluster's load, with its limit and capacity ignoring any ramp or drain."""
    capacity = service.spec.capacity
    limit = (
        load_limits_of(service, capacity, rps_per_endpoint, cluster_name, 100).soft_limit_rps
        if capacity is not None
        else 0.0
    )
    available_endpoints = (
        service.counts_by_cluster[cluster_name].healthy + service.counts_by_cluster[cluster_name].degraded
    )
    full_capacity = available_endpoints * rps_per_endpoint
    return ClusterLoad(
        service=str(service.key),
        cluster=cluster_name,
        load=round(load_rps, 3),
        limit=round(limit, 3),
        capacity=round(max(limit, full_capacity), 3),
    )
