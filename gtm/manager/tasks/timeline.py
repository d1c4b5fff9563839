# SPDX-License-Identifier: Apache-2.0
"""Keeps the timeline up to date. It polls, so it adds no work to a planning cycle."""

import asyncio
from contextlib import suppress

from gtm.control.manager_protocol import Manager
from gtm.control.timeline.recorder import TimelineRecorder
from gtm.model.errors import StaleWrite, StoreUnavailable

POLL_INTERVAL_S = 0.5
_MAX_DEFERRALS = 10


async def record_timeline(manager: Manager) -> None:
    """Record changes until cancelled. While the manager is moving traffic, wait for up to five seconds."""
    recorder = TimelineRecorder(manager.store)
    deferrals = 0
    while True:
        await asyncio.sleep(POLL_INTERVAL_S)
        if not (manager.connected and manager.ready):
            continue
        if not manager.settled() and deferrals < _MAX_DEFERRALS:
            deferrals += 1
            continue
        deferrals = 0
        with suppress(StaleWrite, StoreUnavailable):  # the next pass retries, here or on another manager
            while await recorder.step(manager.world, manager.plan):
                pass
