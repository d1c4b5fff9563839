# SPDX-License-Identifier: Apache-2.0
"""Tells writers that plan time is about to jump, which would shorten any delay that starts now."""

from typing import Protocol, runtime_checkable

from gtm.control.manager_protocol import Manager
from gtm.health.liveness import caught_up_plan_time


@runtime_checkable
class _EstimatesPlanTime(Protocol):
    """A process that runs a planner."""

    def is_plan_time_behind(self) -> bool: ...


def _is_jump_pending(manager: Manager) -> bool:
    """Return whether the planners' heartbeats or this process's own estimate call for a jump."""
    if isinstance(manager, _EstimatesPlanTime) and manager.is_plan_time_behind():
        return True
    return caught_up_plan_time(manager.world) > manager.world.clock
