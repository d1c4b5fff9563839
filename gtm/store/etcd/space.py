# SPDX-License-Identifier: Apache-2.0
"""How full etcd's database is, how fast it grows and when to compact it. Pure: the caller passes the time."""

from collections import deque
from itertools import pairwise
from typing import Literal

import msgspec

SHORT_HISTORY_S = 3 * 3600.0
"""If gtm may not compact, history older than this means that nobody else does either."""

_WINDOW_S = 86400.0
_MIN_SPAN_S = 30.0
_QUARTERS = 4
_EXTRAPOLATION = 120
"""A forecast reaches at most this many times as far ahead as the measurements reach back."""

CompactionMode = Literal["on", "off", "denied", "missing"]


class DatabaseUsage(msgspec.Struct, frozen=True, kw_only=True):
    """The database of the fullest etcd member."""

    size_bytes: int
    """The size of the database file. etcd compares this with the quota."""
    in_use_bytes: int
    """The part of the file that holds keys and history. etcd reuses the rest."""
    quota_bytes: int | None
    """etcd's `--quota-backend-bytes`; null if etcd does not report it."""
    nospace: bool
    """Whether the NOSPACE alarm is active, so that etcd rejects writes."""


class Database(DatabaseUsage, frozen=True, kw_only=True):
    """The database of the fullest etcd member, with a forecast."""

    full_in_s: float | None
    """Seconds until the quota is reached at the measured growth; null if no steady growth is measured."""
    compaction: CompactionMode
    """`on`: this process compacts. `off`: it does not. `denied`: etcd allows only root to compact. `missing`:
    denied, and nothing else has compacted for three hours."""
    auth_disabled: bool = False
    """Whether etcd's authentication is off although this process has credentials, as in a new etcd."""


class DatabaseGrowth:
    """Measures steady growth over the last day.

    Compaction makes the size a sawtooth, and a bulk change makes a step. Neither is growth. So the window is
    cut into quarters, and the rate is the smallest of the three increases between their minimums. A burst
    that is shorter than a quarter contributes to at most two of them.
    """

    def __init__(self) -> None:
        self._samples: deque[tuple[float, int]] = deque()
        self._now_s = 0.0

    @property
    def span_s(self) -> float:
        """How far the measurements reach back."""
        return self._now_s - self._samples[0][0] if self._samples else 0.0

    def add(self, now_s: float, in_use_bytes: int) -> None:
        """Record a measurement. Close ones are merged, which keeps a few hundred."""
        self._now_s = now_s
        if self._samples and now_s - self._samples[-1][0] < self.span_s / 100:
            at_s, lowest = self._samples[-1]
            self._samples[-1] = (at_s, min(lowest, in_use_bytes))
        else:
            self._samples.append((now_s, in_use_bytes))
        while self.span_s > _WINDOW_S:
            self._samples.popleft()

    def full_in_s(self, free_bytes: int) -> float | None:
        """The time until `free_bytes` are used up, or None if the measurements do not show that."""
        span_s = self.span_s
        if span_s < _MIN_SPAN_S:
            return None
        quarters: list[list[int]] = [[] for _ in range(_QUARTERS)]
        for at_s, size in self._samples:
            quarters[min(_QUARTERS - 1, int(_QUARTERS * (at_s - self._samples[0][0]) / span_s))].append(size)
        if not all(quarters):
            return None
        increase = min(later - earlier for earlier, later in pairwise(map(min, quarters)))
        bytes_per_s = increase / (span_s / _QUARTERS)
        if bytes_per_s <= 0:
            return None
        left_s = max(0, free_bytes) / bytes_per_s
        return left_s if left_s <= _EXTRAPOLATION * span_s else None


class Retention:
    """Chooses the revision to compact to, from the revisions that this process saw and when it saw them."""

    def __init__(self, retention_s: float) -> None:
        self._retention_s = retention_s
        self._seen_revisions: deque[tuple[float, int]] = deque()
        self._due_at_s = float("-inf")
        # The lowest use since the last early compaction: about the size of the live keys.
        self._floor_bytes = 0

    def next_revision(self, now_s: float, current_revision: int, usage: DatabaseUsage | None) -> int | None:
        """Record the current revision, and return the revision to compact to if a compaction is due."""
        previous = self._seen_revisions[-1][1] if self._seen_revisions else None
        self._seen_revisions.append((now_s, current_revision))
        if usage and usage.quota_bytes and previous is not None:
            self._floor_bytes = min(self._floor_bytes, usage.in_use_bytes)
            # Above half of the quota, a relist is better than NOSPACE. Live keys cannot be compacted, so
            # another early compaction waits until an eighth of the remaining space is used.
            threshold = self._floor_bytes + (usage.quota_bytes - self._floor_bytes) / 8
            if usage.in_use_bytes > max(usage.quota_bytes / 2, threshold):
                self._floor_bytes = usage.in_use_bytes
                self._seen_revisions = deque([(now_s, current_revision)])
                return previous
        if now_s < self._due_at_s:
            return None
        expired = None
        while self._seen_revisions and now_s - self._seen_revisions[0][0] >= self._retention_s:
            expired = self._seen_revisions.popleft()[1]
        if expired is not None:
            self._due_at_s = now_s + self._retention_s / 12
        return expired

    def failed(self) -> None:
        """The compaction did not happen. If the database is short of space, try again at the next call."""
        self._floor_bytes = 0
