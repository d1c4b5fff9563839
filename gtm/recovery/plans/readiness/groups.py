# SPDX-License-Identifier: Apache-2.0
"""Finds the services that a plan opens with their group, but never checks or promotes."""

from collections.abc import Iterator

from gtm.model.document import RecoveryPlan
from gtm.model.world import World
from gtm.routing.single_active.following import group_members


def unhooked_warnings(world: World, plan: RecoveryPlan) -> Iterator[str]:
    """Yield a sentence for each TCP service without a step. gtm cannot tell whether it is a database."""
    services = world.global_services()
    hooked = {plan.service_key(step.service) for step in plan.spec.switchovers}
    members = {member for key in hooked for member in group_members(world, key)}
    for key in sorted(members - hooked):
        if not all(port.is_http for port in services[key].spec.ports):
            yield (
                f"{key} has no hooks: if it is a database, a run opens it read-only. "
                f"Add a switchover step for it to {plan.plan_key}"
            )
