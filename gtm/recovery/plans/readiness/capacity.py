# SPDX-License-Identifier: Apache-2.0
"""Finds out whether other clusters could serve an ordinary service."""

from collections.abc import Iterable, Iterator
from math import ceil

from gtm.health.fleet import view_fleet
from gtm.model.ids import ServiceKey
from gtm.model.readiness import StandbyCapacity
from gtm.model.recovery_run import MOVE_PREFIX
from gtm.model.world import World
from gtm.recovery.plans.readiness.standbys import is_scaled_to_zero
from gtm.routing.inputs.capacity import endpoint_rates
from gtm.routing.inputs.demand import demand_of, offered_load
from gtm.routing.inputs.service import ServiceInputs, overrides_by_cluster, service_inputs_of


class FleetCapacity:
    """The endpoints and demand of one state, without the drains that a run would remove."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._resources = world.global_services()
        self._views = view_fleet(world)
        self._demand = demand_of(world)
        overrides = world.overrides
        for name in world.overrides:
            if name.startswith(MOVE_PREFIX):
                overrides = overrides.delete(name)
        self._overrides = overrides_by_cluster(world.evolve(overrides=overrides))

    def service(self, key: ServiceKey) -> ServiceInputs | None:
        resource = self._resources.get(key)
        return (
            service_inputs_of(self._world, self._views, self._overrides, key, resource) if resource else None
        )

    def spare_rps(self, service: ServiceInputs, clusters: Iterable[str]) -> float | None:
        """Return the clusters' capacity minus the service's whole demand, or None if either is unknown."""
        rates = endpoint_rates(service, service.spec.capacity)
        demand = offered_load(self._demand, str(service.key))
        if not (rates and demand):
            return None
        capacity = sum(rates.get(name, 0.0) * _usable_endpoints(service, name) for name in clusters)
        return round(capacity - sum(demand.values()), 1)

    def at_standby(
        self, service: ServiceInputs, active: str, standby: str, *, is_scalable: bool
    ) -> StandbyCapacity:
        is_idle = is_scalable and is_scaled_to_zero(self._world, service.key, standby)
        remaining = [name for name in service.cluster_names if name != active]
        return StandbyCapacity(
            service=str(service.key),
            healthy=_usable_endpoints(service, standby),
            healthy_at_active=_usable_endpoints(service, active),
            scaled_to_zero=is_idle,
            spare_rps=None if is_idle else self.spare_rps(service, remaining),
        )


def move_obstacles(
    service: ServiceInputs, standby: str, capacity: StandbyCapacity, *, is_scalable: bool
) -> Iterator[str]:
    """Yield the reasons why a `move` step would not leave the service working."""
    key, policy = service.key, service.spec.routing.policy
    is_reported = standby in service.report_by_cluster or service.targets_of(standby) is not None
    if service.spec.routing.single_active:
        yield f"{key} is single-active, so it needs a switchover step"
    elif standby not in service.cluster_names or not is_reported:
        yield f"{standby} does not report {key}"
    elif policy and policy.forbids(standby, service.cluster_views[standby].region):
        yield f"the routing policy of {key} forbids {standby}"
    elif service.active_overrides[standby].force_down:
        yield f"{standby} is forced down for {key}"
    elif service.active_overrides[standby].drains:
        yield f"{standby} is drained for {key}"
    elif not (capacity.healthy or capacity.scaled_to_zero):
        yield f"{standby} has no healthy endpoint for {key}"
    elif capacity.spare_rps is not None and capacity.spare_rps < 0 and not is_scalable:
        yield f"{standby} lacks capacity for {ceil(-capacity.spare_rps)} requests/s of {key}"


def _usable_endpoints(service: ServiceInputs, cluster: str) -> int:
    if cluster not in service.cluster_names:
        return 0
    counts = service.counts_by_cluster[cluster]
    return counts.healthy + counts.degraded
