# SPDX-License-Identifier: Apache-2.0
"""The demo step in which the site of a database's primary dies, and one command recovers the application."""

import asyncio
import itertools
import time
from contextlib import suppress
from functools import partial

import msgspec

from gtm.drill.report.recovery import describe_outage, recovery_result
from gtm.lab.demo._commands import run_command
from gtm.lab.demo._conditions import DNS_CACHE_S, RECENT_REQUESTS, gateway_addresses, has_liveness
from gtm.lab.demo._database import query
from gtm.lab.demo._standby import add_database
from gtm.lab.demo.results import StepResult
from gtm.lab.demo.runner import DemoRunner
from gtm.lab.load import LoggedRequest
from gtm.model.recovery_run import RecoveryRun
from gtm.recovery.plans.run.messages import describe_loss
from gtm.runtime.waiting import cancel_and_wait

_WRITE_INTERVAL_S = 0.05
_ROWS_TO_AWAIT = 50


async def recovery(runner: DemoRunner) -> StepResult:
    """Kill eu while a client writes, and compare the reported loss with the rows that are really missing."""
    step = await runner.begin("eu is killed with a database's primary. A recovery plan promotes us.")
    address = await add_database(runner.lab)
    await runner.until("the recovery plan is ready", partial(_is_ready, runner))
    runner.on_progress("the recovery plan shop/shop is ready")
    written_at: dict[str, float] = {}
    writer = asyncio.create_task(_write_rows(address, written_at))
    try:
        await _until_more_rows(runner, written_at)
        runner.lab.pause_callers("eu", paused=True)
        runner.mark_fault(step, *gateway_addresses(runner, "eu"))
        runner.lost_processes = await runner.lab.kill_site("eu")
        await runner.until("eu is LOST", partial(has_liveness, runner, "eu", "LOST"))
        command_at = time.monotonic()
        await run_command(runner, "recovery run shop --to us --fenced eu --yes", site="us")
        await _until_more_rows(runner, written_at)
    finally:
        await cancel_and_wait(writer)
    await runner.until_recorded("requests after the recovery", lambda rows: len(rows) >= RECENT_REQUESTS)
    _, stored = await asyncio.to_thread(query, address, "read 0")
    run = msgspec.convert((await runner.api_get("recovery-runs/shop/shop"))["run"], RecoveryRun)

    result = runner.finish(
        step, may_fail=lambda request: _overlaps(request, step.fault_at, command_at + DNS_CACHE_S)
    )
    result.recovery = report = recovery_result(run)
    result.expect(bool(report.meets_objective), f"the outage took {describe_outage(report)}")
    lost = [written_at[row] for row in written_at.keys() - stored]
    loss_s = command_at - min(lost, default=command_at)
    result.expect(
        loss_s <= (run.losses[0].until_now_s or 0.0) and all(at < command_at for at in lost),
        "a row is missing that the reported data loss does not cover",
    )
    pause_s = max(later - earlier for earlier, later in itertools.pairwise(written_at.values()))
    result.notes += [
        f"gtm reported: {describe_loss(run, run.losses[0])}",
        (
            f"the client lost {len(lost)} of {len(written_at)} acknowledged rows, "
            f"and could not write for {pause_s:.1f} s"
        ),
    ]
    return result


def _overlaps(request: LoggedRequest, start: float, end: float) -> bool:
    return request.at < end and request.at + request.took_ms / 1000 >= start


async def _is_ready(runner: DemoRunner) -> bool:
    return [plan["state"] for plan in (await runner.api_get("recovery"))["plans"]] == ["ready"]


async def _write_rows(address: str, written_at: dict[str, float]) -> None:
    """Record when the database acknowledged each row."""
    for row in map(str, itertools.count()):
        with suppress(OSError):
            is_written, _ = await asyncio.to_thread(query, address, f"insert {row}")
            if is_written:
                written_at[row] = time.monotonic()
        await asyncio.sleep(_WRITE_INTERVAL_S)


async def _until_more_rows(runner: DemoRunner, written_at: dict[str, float]) -> None:
    goal = len(written_at) + _ROWS_TO_AWAIT
    await runner.until_recorded("the database takes writes", lambda _records: len(written_at) >= goal)
