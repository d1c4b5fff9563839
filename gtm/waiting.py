# SPDX-License-Identifier: Apache-2.0
"""The waits that background loops share: for an event with a time limit, and for cancelled tasks."""

import asyncio
from collections.abc import Collection

import structlog


async def wait_for_event(event: asyncio.Event, timeout_s: float | None) -> bool:
    """Return True once `event` is set, or False after `timeout_s`."""
    try:
        async with asyncio.timeout(timeout_s):
            return await event.wait()
    except TimeoutError:
        return False


async def cancel_and_wait(*tasks: asyncio.Task[object]) -> None:
    """Cancel the tasks and wait until they have ended. Their errors are discarded."""
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)


async def stop_tasks(tasks: Collection[asyncio.Task[None]], recancel_after_s: float = 30.0) -> None:
    """Cancel the tasks until they have ended. A library can lose a cancellation that meets a result."""
    for task in tasks:
        if not task.cancelling():
            task.cancel()
    while running := (await asyncio.wait(tasks, timeout=recancel_after_s))[1]:
        for task in running:
            structlog.get_logger().warning("task_still_running", task=task.get_name())
            task.cancel()
