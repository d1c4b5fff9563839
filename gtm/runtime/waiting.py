# SPDX-License-Identifier: Apache-2.0
"""The waits that background loops share: for an event, a descriptor, a common tick and cancelled tasks."""

import asyncio
from collections.abc import Collection, Iterator
from contextlib import contextmanager

import structlog

_TIMER_RESOLUTION_S = 0.001


async def wait_for_event(event: asyncio.Event, timeout_s: float | None) -> bool:
    """Return True once `event` is set, or False after `timeout_s`."""
    try:
        async with asyncio.timeout(timeout_s):
            return await event.wait()
    except TimeoutError:
        return False


@contextmanager
def set_when_readable(event: asyncio.Event, *descriptors: int) -> Iterator[None]:
    """Set `event` while any descriptor is readable. Leave the block then, or the event loop spins."""
    loop = asyncio.get_running_loop()
    try:
        for descriptor in descriptors:
            loop.add_reader(descriptor, event.set)
        yield
    finally:
        for descriptor in descriptors:
            loop.remove_reader(descriptor)


def until_tick_s(interval_s: float) -> float:
    """Return the time until the loop's clock next reaches a multiple of `interval_s`.

    Periodic tasks that wait this long share one wake-up, which often costs more CPU than their work.
    """
    remaining_s = -asyncio.get_running_loop().time() % interval_s
    return remaining_s if remaining_s > _TIMER_RESOLUTION_S else remaining_s + interval_s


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
