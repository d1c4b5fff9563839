# SPDX-License-Identifier: Apache-2.0
"""Gives changes a plan time that is current."""

import time

from gtm.control.manager import Manager, wait_for_state
from gtm.store.plan_time import is_mark, mark_plan_time

_TICK_WAIT_S = 3.0


async def start_of_duration(manager: Manager) -> float:
    """Return the plan time from which an override's duration counts. Raises StoreUnavailable."""
    if manager.advances_plan_time:
        # Each mark postpones the next tick, so a stream of overrides would otherwise stop plan time.
        await wait_for_state(manager, lambda world: not is_mark(world.clock), _TICK_WAIT_S)
    return await mark_plan_time(manager.store, time.time(), manager.world.clock)
