# SPDX-License-Identifier: Apache-2.0
"""Polls for conditions that have no event, such as the state of another process."""

import asyncio
import threading
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager


async def until(condition: Callable[[], bool], deadline_s: float = 90.0) -> None:
    """Return once the condition holds; raises TimeoutError after the deadline."""
    async with asyncio.timeout(deadline_s):
        while not condition():  # noqa: ASYNC110 - see the module
            await asyncio.sleep(0.005)


async def until_answered(
    condition: Callable[[], Awaitable[bool]], deadline_s: float = 90.0, pause_s: float = 0.02
) -> None:
    """Like `until`, for an asynchronous condition."""
    async with asyncio.timeout(deadline_s):
        while not await condition():  # noqa: ASYNC110 - see the module
            await asyncio.sleep(pause_s)


@asynccontextmanager
async def all_threads_taken() -> AsyncIterator[None]:
    """Block all threads of the event loop's default executor, as slow lookups or a hung disk would."""
    release = threading.Event()
    loop = asyncio.get_running_loop()
    blocked = [loop.run_in_executor(None, release.wait) for _ in range(64)]
    try:
        yield
    finally:
        release.set()
        await asyncio.gather(*blocked)
