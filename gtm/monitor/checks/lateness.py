# SPDX-License-Identifier: Apache-2.0
"""Notices that checks keep starting late, or that stalls keep extending their timeouts. It does no IO."""

import math

from gtm.model.ids import MonotonicTime
from gtm.model.vote import LateChecks

WINDOW_S = 10.0
_MIN_WAIT_S = 1.0
_MAX_BACKLOG_S = 20.0


class LatenessMeter:
    """A check is late if it waits for a whole interval. One stall, however long, is not reported."""

    def __init__(self) -> None:
        self._first_late_at = self._last_late_at = -math.inf
        self._waited_s = self._interval_s = 0.0

    def record(self, waited_s: float, interval_s: float, now: MonotonicTime) -> bool:
        """Record how long a due check waited for its start, and return whether it is late."""
        self._interval_s = interval_s
        if waited_s < interval_s or waited_s < _MIN_WAIT_S:
            return False
        if now - self._last_late_at > WINDOW_S:
            self._first_late_at = now
        self._last_late_at, self._waited_s = now, waited_s
        return True

    def report(self, now: MonotonicTime, stall_backlog_s: float) -> LateChecks | None:
        start_late = now - self._last_late_at <= WINDOW_S <= self._last_late_at - self._first_late_at
        if not start_late and stall_backlog_s <= _MAX_BACKLOG_S:
            return None
        delay_s = self._waited_s if start_late else stall_backlog_s
        return LateChecks(interval_s=self._interval_s, fitting_interval_s=math.ceil(delay_s))
