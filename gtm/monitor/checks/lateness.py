# SPDX-License-Identifier: Apache-2.0
"""Notices that checks keep starting late, and estimates the interval that would fit. It does no IO.

When checks are due faster than they can run, each one queues again as soon as it ends. Its wait is then the
interval that the process achieves.
"""

import math

from gtm.model.ids import MonotonicTime
from gtm.model.vote import LateChecks

WINDOW_S = 10.0
_MIN_WAIT_S = 1.0
_HEADROOM = 1.5
_ROUND_INTERVALS_S = (2, 3, 5, 10, 15, 20, 30, 45)


class LatenessMeter:
    """A check is late if it waits for a whole interval. One stall, however long, is not reported."""

    def __init__(self) -> None:
        self._first_late_at = self._last_late_at = self._window_started_at = -math.inf
        self._longest = self._longest_before = (0.0, 0.0)
        """The longest wait, with its check's interval, in this window and in the one before."""

    def record(self, waited_s: float, interval_s: float, now: MonotonicTime) -> bool:
        """Record how long a due check waited for its start, and return whether it is late."""
        if waited_s < interval_s or waited_s < _MIN_WAIT_S:
            return False
        if now - self._last_late_at > WINDOW_S:
            self._first_late_at, self._longest = now, (0.0, 0.0)
        if now - self._window_started_at > WINDOW_S or now == self._first_late_at:
            self._window_started_at, self._longest_before, self._longest = now, self._longest, (0.0, 0.0)
        self._last_late_at = now
        self._longest = max(self._longest, (waited_s, interval_s))
        return True

    def report(self, now: MonotonicTime) -> LateChecks | None:
        if now - self._last_late_at > WINDOW_S or self._last_late_at - self._first_late_at < WINDOW_S:
            return None
        waited_s, interval_s = max(self._longest, self._longest_before)
        needed_s = waited_s * _HEADROOM
        fitting_s = next((s for s in _ROUND_INTERVALS_S if s >= needed_s), math.ceil(needed_s / 60) * 60)
        return LateChecks(interval_s=interval_s, fitting_interval_s=fitting_s)
