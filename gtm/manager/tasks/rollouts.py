# SPDX-License-Identifier: Apache-2.0
"""Drives rollouts: stores each decision of `gtm.routing.rollout.machine` by compare-and-swap.

Every manager runs this task and there is no leader, so losing a manager delays no step and no rollback.
"""

import asyncio
import random
from contextlib import nullcontext, suppress

import structlog

from gtm.control.manager import Manager, wait_for_state
from gtm.model.errors import StaleWrite, StoreUnavailable
from gtm.routing.rollout.machine import advance
from gtm.runtime.supervision import TaskSupervisor
from gtm.store import codec, keys
from gtm.store.protocol import Compare, Delete, Put

_log = structlog.get_logger()
POLL_INTERVAL_S = 0.5


async def drive_rollouts(manager: Manager, supervisor: TaskSupervisor | None = None) -> None:
    """Advance all rollouts about twice a second while any exist, until cancelled."""
    while True:
        await wait_for_state(manager, lambda world: world.rollouts)
        if manager.connected and manager.ready:
            with suppress(StoreUnavailable):  # the next pass retries
                await advance_rollouts(manager, supervisor)
        await asyncio.sleep(random.uniform(0.5, 1.0) * POLL_INTERVAL_S)  # noqa: S311 - spreads managers


async def advance_rollouts(manager: Manager, supervisor: TaskSupervisor | None = None) -> None:
    """Store the decisions that are due. Raises StoreUnavailable.

    Any other error of a rollout goes to `supervisor`, and the other rollouts continue.
    """
    locked = False
    if any(record.active for record in manager.world.rollouts.values()):
        locked = bool((await manager.store.list(keys.OVERRIDES_LOCK, keys_only=True)).entries)
    world = manager.world
    plan = manager.plan
    for service, before in world.rollouts.items():
        key = keys.rollout(service)
        # A record that the store has lost is not written back. An unreadable one may be a newer release's.
        if key not in world.revisions or key in world.rejected:
            continue
        isolation = (
            supervisor.isolated("rollouts", f"the rollout of {service}", reraise=StoreUnavailable)
            if supervisor
            else nullcontext()
        )
        with isolation, suppress(StaleWrite):  # another manager or an operator was first
            after = advance(world, service, plan.services.get(str(service)), overrides_locked=locked)
            if after is before:
                continue
            operation = Delete(key) if after is None else Put(key, codec.encode(after))
            await manager.store.commit([Compare(key, world.revisions[key])], [operation])
            if after is not None and after.events != before.events:
                _log.info(
                    "rollout_changed", service=str(service), phase=after.phase.value, what=after.message
                )
