# SPDX-License-Identifier: Apache-2.0
"""Timeouts that do not run while the event loop is stalled, so that a busy process fails no target."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from weakref import WeakKeyDictionary

import structlog

_log = structlog.get_logger()

STALL_S = 1.0
"""After a stall this long, a server may have given up on the connection."""
_TICK_S = 0.02


class StallMeter:
    """Adds up the time for which the event loop ran late. It ticks only while a timeout is running."""

    def __init__(self) -> None:
        self.long_stalls = 0
        self._lost_s = 0.0
        self._due_at = 0.0
        self._active_timeouts = 0
        self._timer: asyncio.TimerHandle | None = None

    @asynccontextmanager
    async def timeout(self, timeout_s: float) -> AsyncIterator[None]:
        """Raise TimeoutError after the loop has been responsive for `timeout_s`.

        Even the slowest loop makes progress, so a hanging target still fails in an overloaded process.
        """
        loop = asyncio.get_running_loop()
        if self._timer is None:
            self._schedule(loop)
        deadline = self._responsive_time(loop) + timeout_s
        timer: asyncio.TimerHandle

        def expire() -> None:
            nonlocal timer
            if (remaining_s := deadline - self._responsive_time(loop)) > 0.002:
                timer = loop.call_later(remaining_s, expire)
            else:
                limit.reschedule(loop.time())

        async with asyncio.timeout(None) as limit:
            timer = loop.call_later(timeout_s, expire)
            self._active_timeouts += 1
            try:
                yield
            finally:
                self._active_timeouts -= 1
                timer.cancel()
                self._responsive_time(loop)

    def _responsive_time(self, loop: asyncio.AbstractEventLoop) -> float:
        now = loop.time()
        if (late_s := now - self._due_at) > _TICK_S:
            self._lost_s += late_s
            self._due_at = now
            if late_s >= STALL_S:
                self.long_stalls += 1
                _log.warning("health_checks_stalled", seconds=round(late_s, 1))
        return now - self._lost_s

    def _schedule(self, loop: asyncio.AbstractEventLoop) -> None:
        self._due_at = loop.time() + _TICK_S
        self._timer = loop.call_later(_TICK_S, self._tick, loop)

    def _tick(self, loop: asyncio.AbstractEventLoop) -> None:
        self._responsive_time(loop)
        self._timer = None
        if self._active_timeouts:
            self._schedule(loop)


_meters = WeakKeyDictionary[asyncio.AbstractEventLoop, StallMeter]()


def stall_meter() -> StallMeter:
    """Return the running event loop's meter, so that any number of timeouts share one timer."""
    return _meters.setdefault(asyncio.get_running_loop(), StallMeter())
