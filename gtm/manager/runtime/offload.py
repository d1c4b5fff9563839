# SPDX-License-Identifier: Apache-2.0
"""Runs slow work on a thread so that it does not block the event loop, and short work inline.

Two thread switches take longer than a small plan, especially with few CPUs, and a change passes through
several such steps before it affects traffic.
"""

import asyncio
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

INLINE_LIMIT_S = 0.003
"""CPU time for which work may block the event loop."""
_MAX_REMEMBERED_S = 4 * INLINE_LIMIT_S


class Offloader[Result]:
    """Runs one kind of job serially on its own thread, or inline if the job is known to be short."""

    def __init__(self, thread_name: str) -> None:
        self._thread = ThreadPoolExecutor(1, thread_name)
        self._recent_duration_s = INLINE_LIMIT_S

    async def run(self, work: Callable[[], Result], *, may_run_inline: bool) -> Result:
        """Return the result of `work`.

        Set `may_run_inline` if it cannot take much longer than the previous job. If that was short, it runs
        inline.
        """
        if may_run_inline and self._recent_duration_s < INLINE_LIMIT_S:
            await asyncio.sleep(0)  # let other tasks run between two jobs
            return self._run_timed(work)
        self._recent_duration_s = max(
            self._recent_duration_s, INLINE_LIMIT_S
        )  # the duration is unknown if we are cancelled
        return await asyncio.get_running_loop().run_in_executor(self._thread, self._run_timed, work)

    def _run_timed(self, work: Callable[[], Result]) -> Result:
        began_s = time.thread_time()
        try:
            return work()
        finally:
            # Decay slowly: one short job after long ones proves little.
            self._recent_duration_s = max(
                time.thread_time() - began_s, min(self._recent_duration_s, _MAX_REMEMBERED_S) / 2
            )
