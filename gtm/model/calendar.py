# SPDX-License-Identifier: Apache-2.0
"""Converts plan time, which stops during outages, to dates and ages. No expiry or ramp depends on it."""

import math

import msgspec

from gtm.model.ids import PlanTime, UnixTime

_TOLERANCE_S = 10.0
_MAX_OFFSETS = 64


class Calendar(msgspec.Struct, frozen=True):
    """The history of the difference between Unix time and plan time. It is 0 in a new store."""

    offsets: tuple[tuple[PlanTime, float], ...] = ()
    """Pairs of a plan time and the seconds to add to later plan times, oldest first."""

    def offset_s(self, plan_time: PlanTime) -> float:
        return next((offset_s for after, offset_s in reversed(self.offsets) if plan_time > after), 0.0)

    def unix_time(self, plan_time: PlanTime) -> UnixTime:
        """Return the date of a plan time. A future date assumes that there is no further outage."""
        return plan_time + self.offset_s(plan_time)

    def plan_time(self, date: UnixTime) -> PlanTime:
        """Return the plan time at a date. During an outage, it is the value at which plan time stopped."""
        period_end = math.inf
        for after, offset_s in reversed(self.offsets):
            if date - offset_s > after:
                return min(date - offset_s, period_end)
            period_end = after
        return min(date, period_end)

    def age_s(self, since: PlanTime, now: PlanTime, unix_now: UnixTime = 0.0) -> float:
        """Return an age that includes outages. With `unix_now`, it also includes an outage in progress."""
        return max(0.0, now - since, max(unix_now, self.unix_time(now)) - self.unix_time(since))

    def missed_s(self, since: PlanTime) -> float:
        """Return how long plan time may have stood still. Clock steps in either direction count too."""
        return sum(abs(offset_s - self.offset_s(after)) for after, offset_s in self.offsets if after >= since)

    def is_accurate(self, now: PlanTime, unix_now: UnixTime) -> bool:
        return abs(self.unix_time(now) - unix_now) <= _TOLERANCE_S

    def with_offset(self, after: PlanTime, offset_s: float) -> Calendar:
        """Add an offset. A full calendar drops its shortest period, which dates the fewest events."""
        offsets = [*(entry for entry in self.offsets if entry[0] < after), (after, round(offset_s, 3))]
        if len(offsets) > _MAX_OFFSETS:
            older_half = range(_MAX_OFFSETS // 2)
            del offsets[min(older_half, key=lambda index: offsets[index + 1][0] - offsets[index][0])]
        return Calendar(tuple(offsets))
