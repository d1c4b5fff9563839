# SPDX-License-Identifier: Apache-2.0
"""Timeouts that do not run while the event loop is stalled, so that a busy process fails no target."""

import asyncio
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from types import TracebackType
from weakref import WeakKeyDictionary

import structlog

_log = structlog.get_logger()

STALL_S = 1.0
"""After a stall this long, a server may have given up on the connection."""
TIMER_SLACK_S = 0.002
_TICK_S = 0.02
_MAX_BACKLOG_PER_STALL_S, _MAX_BACKLOG_S = 5.0, 30.0


class StallMeter:
    """Adds up the time for which the event loop ran late. It ticks while it has a timeout or a backlog."""

    def __init__(self) -> None:
        self.long_stalls = 0
        self.backlog_s = 0.0
        """The recent stalls, minus the responsive time. It grows while timeouts take over twice as long."""
        self._stalled_s = 0.0
        self._due_at = 0.0
        self._active_timeouts = 0
        self._timer: asyncio.TimerHandle | None = None

    def timeout(
        self, timeout_s: float, is_overdue: Callable[[], bool] = bool
    ) -> AbstractAsyncContextManager[None]:
        """Raise TimeoutError after the loop has been responsive for `timeout_s`.

        Even the slowest loop makes progress, so a hanging target still fails in an overloaded process.
        `is_overdue` ends the wait sooner if the peer has had its full time, whatever the loop did meanwhile.
        It is ignored after a long stall, in which the whole machine may have been paused.
        """
        return _Timeout(self, timeout_s, is_overdue)

    def start_measuring(self, loop: asyncio.AbstractEventLoop) -> None:
        """Tick until the matching call of `stop_measuring`."""
        self._active_timeouts += 1
        if self._timer is None:
            self._schedule(loop)

    def stop_measuring(self, loop: asyncio.AbstractEventLoop) -> None:
        self._active_timeouts -= 1
        self.responsive_time(loop)
        if self._timer and not (self._active_timeouts or self.backlog_s):
            self._timer.cancel()
            self._timer = None

    def responsive_time(self, loop: asyncio.AbstractEventLoop) -> float:
        """Return the loop's time without its stalls."""
        now = loop.time()
        if (late_s := now - self._due_at) > _TICK_S:
            self._stalled_s += late_s
            self._due_at = now
            self.backlog_s = min(self.backlog_s + min(late_s, _MAX_BACKLOG_PER_STALL_S), _MAX_BACKLOG_S)
            if late_s >= STALL_S:
                self.long_stalls += 1
                _log.warning("health_checks_stalled", seconds=round(late_s, 1))
        return now - self._stalled_s

    def _schedule(self, loop: asyncio.AbstractEventLoop) -> None:
        self._due_at = loop.time() + _TICK_S
        self._timer = loop.call_later(_TICK_S, self._tick, loop)

    def _tick(self, loop: asyncio.AbstractEventLoop) -> None:
        self.responsive_time(loop)
        self.backlog_s, self._timer = max(0.0, self.backlog_s - _TICK_S), None
        if self._active_timeouts or self.backlog_s:
            self._schedule(loop)


class _Timeout:
    """One timeout. It leaves no reference cycle, because a busy process starts hundreds each second."""

    def __init__(self, meter: StallMeter, timeout_s: float, is_overdue: Callable[[], bool]) -> None:
        self._is_overdue = is_overdue
        self._long_stalls_before = meter.long_stalls
        self._meter = meter
        self._timeout_s = timeout_s
        self._loop = asyncio.get_running_loop()
        self._limit = asyncio.timeout(None)

    async def __aenter__(self) -> None:
        await self._limit.__aenter__()
        self._meter.start_measuring(self._loop)
        deadline = self._meter.responsive_time(self._loop) + self._timeout_s
        self._timer = self._loop.call_later(self._timeout_s, self._expire, deadline)

    async def __aexit__(
        self,
        error_type: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self._timer.cancel()
        self._meter.stop_measuring(self._loop)
        await self._limit.__aexit__(error_type, error, traceback)

    def _expire(self, responsive_time_deadline: float) -> None:
        remaining_s = responsive_time_deadline - self._meter.responsive_time(self._loop)
        is_overdue = self._meter.long_stalls == self._long_stalls_before and self._is_overdue()
        if remaining_s > TIMER_SLACK_S and not is_overdue:
            self._timer = self._loop.call_later(remaining_s, self._expire, responsive_time_deadline)
        else:
            self._limit.reschedule(self._loop.time())


_meters = WeakKeyDictionary[asyncio.AbstractEventLoop, StallMeter]()


def stall_meter() -> StallMeter:
    """Return the running event loop's meter, so that any number of timeouts share one timer."""
    loop = asyncio.get_running_loop()
    return _meters.get(loop) or _meters.setdefault(loop, StallMeter())
