# SPDX-License-Identifier: Apache-2.0
"""Lets a drill clean up after its task was cancelled."""

import asyncio
from collections.abc import Coroutine


def clear_cancellation() -> None:
    """Clear the current task's cancellation request so that it can clean up."""
    task = asyncio.current_task()
    assert task is not None
    task.uncancel()


async def run_uncancellable[T](work: Coroutine[object, object, T]) -> tuple[T, bool]:
    """Finish `work` despite cancellation. Return its result and whether cancellation was requested."""
    task = asyncio.ensure_future(work)
    was_cancelled = False
    while not task.done():
        try:
            await asyncio.wait({task})
        except asyncio.CancelledError:
            was_cancelled = True
            clear_cancellation()
    return task.result(), was_cancelled


async def run_until_cancelled[T](work: Coroutine[object, object, T]) -> tuple[T | None, bool]:
    """Return the result of `work` (None if cancelled) and whether it was cancelled."""
    try:
        return await work, False
    except asyncio.CancelledError:
        clear_cancellation()
        return None, True
