# SPDX-License-Identifier: Apache-2.0
"""Counts failures to connect to an address and port, which all of its checks share. It does no IO.

Invariant: a streak has the count n only if n attempts failed that started at least its interval apart,
all after the last connection, and none of them timed out sooner than its timeout. A check with those
settings would therefore have failed n times in a row, had it run at those moments.
"""

from dataclasses import dataclass, field
from typing import NamedTuple

from gtm.model.ids import MonotonicTime


class ConnectFailure(NamedTuple):
    """An attempt that got no TCP connection. `timeout_s` is None unless its timeout ended it."""

    started_at: MonotonicTime
    reason: str
    timeout_s: float | None = None


@dataclass(slots=True, eq=False, kw_only=True)
class ConnectStreak:
    """The consecutive failures to connect, as the checks with one interval and timeout count them."""

    count: int = 0
    first_failed_at: MonotonicTime = 0.0
    last_started_at: MonotonicTime = float("-inf")


@dataclass(slots=True, eq=False)
class ConnectHistory[Streak: ConnectStreak]:
    """The streaks of one address and port, by interval and timeout."""

    streaks: dict[tuple[float, float], Streak] = field(default_factory=dict)
    last_failure: ConnectFailure | None = None
    connected_at: MonotonicTime = float("-inf")

    def record_connection(self, now: MonotonicTime) -> None:
        self.connected_at = now
        for streak in self.streaks.values():
            streak.count = 0

    def record_failure(self, failure: ConnectFailure, now: MonotonicTime) -> list[Streak]:
        """Return the streaks that the failure has made longer."""
        if failure.started_at <= self.connected_at:
            return []
        self.last_failure = failure
        longer = [
            streak
            for (interval_s, timeout_s), streak in self.streaks.items()
            if failure.timeout_s is None or failure.timeout_s >= timeout_s
            if not streak.count or failure.started_at - streak.last_started_at >= interval_s
        ]
        for streak in longer:
            if not streak.count:
                streak.first_failed_at = now
            streak.count += 1
            streak.last_started_at = failure.started_at
        return longer
