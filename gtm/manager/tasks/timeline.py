# SPDX-License-Identifier: Apache-2.0
"""Keeps the timeline up to date. It records after a pause, so it never delays a planning cycle."""

import asyncio
from contextlib import suppress

from gtm.control.manager import Manager, wait_for_state
from gtm.control.timeline.recorder import TimelineRecorder
from gtm.model.errors import StaleWrite, StoreUnavailable
from gtm.runtime.waiting import until_tick_s

POLL_INTERVAL_S = 0.5
_AUDIT_INTERVAL_S = 2.0
"""How often to look for audit records of operations that changed no state."""
_MAX_DEFERRALS = 10


async def record_timeline(manager: Manager) -> None:
    """Record changes until cancelled. While the manager is moving traffic, wait for up to five seconds."""
    recorder = TimelineRecorder(manager.store)
    deferrals = 0
    while True:
        await wait_for_state(manager, recorder.is_behind, until_tick_s(_AUDIT_INTERVAL_S))
        if deferrals or recorder.is_behind(manager.world):
            await asyncio.sleep(until_tick_s(POLL_INTERVAL_S))
        if not (manager.connected and manager.ready):
            continue
        if not manager.settled() and deferrals < _MAX_DEFERRALS:
            deferrals += 1
            continue
        deferrals = 0
        with suppress(StaleWrite, StoreUnavailable):  # the next pass retries, here or on another manager
            while await recorder.step(manager.world, manager.plan):
                pass
