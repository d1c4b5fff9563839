# SPDX-License-Identifier: Apache-2.0
"""One planner's own estimate of plan time, which needs no other planner's heartbeat."""

from gtm.model.world import World

_MAX_LAG_S = 10.0


class _PlanTimeEstimate:
    """Continues plan time on the monotonic clock, so that the planner knows how long an outage lasted.

    Only a new store starts at this machine's wall time. It has no delay yet that a wrong clock could end.
    """

    def __init__(self) -> None:
        self._offset_s = float("-inf")
        self._jump_target = 0.0

    def observe(self, world: World, monotonic_s: float, wall_time_s: float) -> float:
        """Return the time to which plan time must jump, or plan time itself. `world` is the latest state."""
        if not world.clock:
            return wall_time_s
        self._offset_s = max(self._offset_s, world.clock - monotonic_s)
        estimate = monotonic_s + self._offset_s
        if estimate <= world.clock + _MAX_LAG_S:
            return world.clock
        self._jump_target = estimate
        return estimate

    def is_behind(self, world: World) -> bool:
        """Return whether `world` is from before the last jump that `observe` asked for."""
        return not world.clock or world.clock + _MAX_LAG_S < self._jump_target
