# SPDX-License-Identifier: Apache-2.0
"""Released functions that compared plan time with wall time."""

from gtm.health.liveness import liveness
from gtm.model.plan import Liveness
from gtm.model.world import World


def caught_up_plan_time(world: World, clock_tolerance_s: float = 10.0) -> float:
    """Return the plan time from which an expiry counts. Plan time does not catch up with wall time."""
    del clock_tolerance_s
    return world.clock


def agreed_wall_time(world: World, clock_tolerance_s: float = 10.0) -> float | None:
    """Return the lowest wall time in the largest group of planners that agree within `clock_tolerance_s`.

    Returns None unless that group is a majority of the declared planners (the Witness resources).
    """
    declared = world.planners()
    times = sorted(
        heartbeat.wall_time_s
        for name in declared
        if (heartbeat := world.heartbeats.get(name)) is not None
        and heartbeat.wall_time_s > 0
        and liveness(world, name) is Liveness.FRESH
    )
    groups = [
        (sum(start <= wall_time <= start + clock_tolerance_s for wall_time in times), start)
        for start in times
    ]
    size, start = max(groups, key=lambda group: (group[0], -group[1]), default=(0, 0.0))
    return start if 2 * size > len(declared) else None
