# SPDX-License-Identifier: Apache-2.0
"""Incidents of a cluster that a force-up keeps in rotation although its health checks fail."""

from collections.abc import Iterator

from gtm.health.overrides import ActiveOverrides, resolve_overrides
from gtm.incidents.advice import scope_flags
from gtm.incidents.figures import FleetTrafficSplits
from gtm.incidents.wording import abbreviate_names, describe_traffic_split
from gtm.model.incident import Incident, IncidentSeverity
from gtm.model.override import Action
from gtm.model.plan import RoutingPlan
from gtm.model.world import World
from gtm.routing.failing_checks import fails_health_checks
from gtm.routing.inputs.service import overrides_by_cluster


def forced_up_incidents(world: World, plan: RoutingPlan) -> Iterator[Incident]:
    """Yield one incident for each cluster that is forced up for services whose health checks fail."""
    for cluster, overrides in sorted(overrides_by_cluster(world).items()):
        if not any(override.action is Action.FORCE_UP for _, override in overrides):
            continue
        services = sorted(
            name
            for name in plan.services
            if not plan.services[name].active  # Its traffic would not fail over without the override either.
            and _is_forced_up(resolve_overrides(overrides, name, world.clock))
            and fails_health_checks(world, plan, name, cluster)
        )
        if not services:
            continue
        shares = describe_traffic_split(FleetTrafficSplits(world, plan), services)
        commands = " and ".join(
            f"`gtm override clear {cluster} force-up {flag} --reason unhealthy`"
            for flag in scope_flags(world, cluster, Action.FORCE_UP, services)
        )
        yield Incident(
            id=f"forced-up-failing/{cluster}",
            kind="forced-up-failing",
            severity=IncidentSeverity.CRITICAL,
            summary=f"{cluster} fails its health checks for {abbreviate_names(services)}, but is forced up",
            services=tuple(services),
            clusters=(cluster,),
            effect=f"Requests that go to {cluster} probably fail.",
            reaction=f"The override prevents a failover. {shares}",
            next_step=f"To let the traffic fail over, run {commands}.",
        )


def _is_forced_up(overrides: ActiveOverrides) -> bool:
    """A drain or a force-down takes precedence."""
    return overrides.force_up is not None and not (overrides.drains or overrides.force_down)
