# SPDX-License-Identifier: Apache-2.0
"""Tells `gtm doctor` which services have a standby, so that it does not ask for another cluster. Pure."""

from collections.abc import Iterator

from gtm.model.problem import Problem
from gtm.model.readiness import Readiness
from gtm.model.world import World
from gtm.recovery.plans.readiness.evaluate import fleet_readiness
from gtm.recovery.plans.readiness.evidence import Observer
from gtm.recovery.plans.readiness.sites import describe, unplanned_services
from gtm.recovery.switchover.observation import observe_groups


def services_with_standby(world: World) -> dict[str, set[str]]:
    """Return, by cluster, the services that a plan, a switchover or an election would move elsewhere."""
    services: dict[str, set[str]] = {}
    for plan in fleet_readiness(world).values():
        services.setdefault(plan.active, set()).update(plan.services)
    for group in observe_groups(world):
        active = group.record.cluster
        if any(name != active and not state.cannot_open for name, state in group.clusters.items()):
            services.setdefault(active, set()).update(group.services)
    return services


def recovery_problems(world: World, observer: Observer) -> Iterator[Problem]:
    """Yield the problem and its fix for unready plans, and for manual standbys that nothing checks."""
    for plan in fleet_readiness(world, observer).values():
        if plan.state is not Readiness.READY:
            yield Problem(describe(plan), "see `gtm recovery status`")
    movable = services_with_standby(world)
    for entry in unplanned_services(world):
        if entry.mode == "manual" and entry.service in movable.get(entry.active, ()):
            yield Problem(
                f"{entry.service} has no recovery plan, so nothing checks its standby's data",
                "add a RecoveryPlan; see docs/recovery/recovery-plans.md",
            )
