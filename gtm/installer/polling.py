# SPDX-License-Identifier: Apache-2.0
"""Waits for a condition in a cluster, and reports the last observation if it never holds."""

import asyncio
import time
from collections.abc import Awaitable, Callable

from gtm.installer.cluster import CommandFailed, InstallError, Progress

_POLL_S = 3.0
_REPORT_S = 30.0


async def wait_until_clear(
    find_obstacle: Callable[[], Awaitable[str]],
    timeout_s: float,
    progress: Progress,
    fix_hint: str,
    interval_s: float = _POLL_S,
) -> None:
    """Call `find_obstacle` until it returns ''. Raises InstallError with the last obstacle and `fix_hint`."""
    started_at = reported_at = time.monotonic()
    while True:
        try:
            obstacle = await find_obstacle()
        except CommandFailed as error:
            obstacle = str(error)
        if not obstacle:
            return
        now = time.monotonic()
        if now - started_at >= timeout_s:
            raise InstallError(f"{obstacle}\nStopped after {timeout_s:g} s. {fix_hint}")
        if now - reported_at >= _REPORT_S:
            progress(f"  waiting: {obstacle}")
            reported_at = now
        await asyncio.sleep(min(interval_s, timeout_s))
