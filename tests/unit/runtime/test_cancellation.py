# SPDX-License-Identifier: Apache-2.0
"""A cancelled task ends, even if its cancellation arrives together with a result."""

import asyncio
from contextlib import suppress

import pytest

from gtm.lab.faults.injector import LabFaults
from gtm.runtime.waiting import stop_tasks


@pytest.mark.parametrize("turns", range(8))
async def test_a_drill_that_is_cancelled_as_the_lab_responds_stops(tmp_path, turns):
    cancelled = asyncio.Event()

    async def respond(reader, writer):
        await reader.readline()
        writer.write(b"{}\n")
        cancel_after(turns)
        await reader.read()
        writer.close()

    def cancel_after(left):
        if left:
            asyncio.get_running_loop().call_soon(cancel_after, left - 1)
        else:
            drill.cancel()
            cancelled.set()

    async def run_drill():
        await faults.gateway_counts()
        await cancelled.wait()

    async with await asyncio.start_unix_server(respond, tmp_path / "lab"):
        faults = LabFaults(tmp_path / "lab")
        drill = asyncio.create_task(run_drill())
        await asyncio.wait([drill])
        await faults.lift()
    assert drill.cancelled()


async def test_a_task_that_loses_its_cancellation_is_cancelled_again():
    started = asyncio.Event()

    async def forgetful():
        started.set()
        with suppress(asyncio.CancelledError):
            await asyncio.Event().wait()
        await asyncio.Event().wait()

    task = asyncio.create_task(forgetful())
    await started.wait()
    await stop_tasks([task], recancel_after_s=0.01)
    assert (task.cancelled(), task.cancelling()) == (True, 2)
