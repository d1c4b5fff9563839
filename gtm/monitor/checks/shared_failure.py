# SPDX-License-Identifier: Apache-2.0
"""Counts failures to connect to an address and port, which all of its checks share. It does no IO.

Invariant: a streak has the count n only if n attempts failed that started at least its `interval_s` apart,
all after the last connection, and none of them timed out sooner than its `timeout_s`. A check with those
settings would therefore have failed n times in a row, had it run at those moments.
"""

from collections.abc import Hashable
from dataclasses import dataclass, field
from typing import Generic, NamedTuple, TypeVar

from gtm.model.ids import MonotonicTime

Member = TypeVar("Member", bound=Hashable)


class ConnectFailure(NamedTuple):
    """An attempt that got no TCP connection. `timeout_s` is None unless its timeout ended it."""

    started_at: MonotonicTime
    reason: str
    timeout_s: float | None = None


@dataclass(slots=True, eq=False, kw_only=True)
class FailureCount:
    count: int = 0
    first_failed_at: MonotonicTime = 0.0
    last_started_at: MonotonicTime = float("-inf")


@dataclass(slots=True, eq=False)
class ConnectStreak(FailureCount, Generic[Member]):
    """The consecutive failures to connect, as the checks with one interval and timeout count them."""

    interval_s: float
    timeout_s: float
    members: dict[Member, None] = field(default_factory=dict)


class ConnectHistory(Generic[Member]):
    """The streaks of one address and port."""

    def __init__(self) -> None:
        self.streaks: dict[tuple[float, float], ConnectStreak[Member]] = {}
        self.last_failure: ConnectFailure | None = None
        self._connected_at = float("-inf")

    def join(self, member: Member, interval_s: float, timeout_s: float) -> ConnectStreak[Member]:
        streak = self.streaks.setdefault((interval_s, timeout_s), ConnectStreak(interval_s, timeout_s))
        streak.members[member] = None
        return streak

    def leave(self, member: Member, interval_s: float, timeout_s: float) -> None:
        streak = self.streaks[interval_s, timeout_s]
        del streak.members[member]
        if not streak.members:
            del self.streaks[interval_s, timeout_s]

    def record_connection(self, now: MonotonicTime) -> None:
        self._connected_at = now
        for streak in self.streaks.values():
            streak.count = 0

    def record_failure(self, failure: ConnectFailure, now: MonotonicTime) -> list[ConnectStreak[Member]]:
        """Return the streaks that the failure has made longer."""
        if failure.started_at <= self._connected_at:
            return []
        self.last_failure = failure
        longer = [streak for streak in self.streaks.values() if _extends(streak, failure)]
        for streak in longer:
            if not streak.count:
                streak.first_failed_at = now
            streak.count += 1
            streak.last_started_at = failure.started_at
        return longer


def _extends(streak: ConnectStreak[Member], failure: ConnectFailure) -> bool:
    if failure.timeout_s is not None and failure.timeout_s < streak.timeout_s:
        return False
    return not streak.count or failure.started_at - streak.last_started_at >= streak.interval_s
