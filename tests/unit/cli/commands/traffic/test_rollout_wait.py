# SPDX-License-Identifier: Apache-2.0
"""The exit codes of `gtm rollout wait`, in virtual time."""

import asyncio

import msgspec
import pytest

from gtm.api.client import ApiUnreachable
from gtm.cli.commands.traffic.rollout_wait import RolloutWaiter
from gtm.model.rollout_rows import RolloutEventRow, RolloutRow
from tests.support.virtual_time import run_in_virtual_time


def row(phase="progressing", run_id="1", **more):
    events = (RolloutEventRow(number=1, message="step 1"),)
    return msgspec.to_builtins(RolloutRow(phase=phase, run_id=run_id, events=events, **more))


RUNNING, DONE, NO_DATA = row(), row("succeeded"), row("paused", pause_cause="missing-data")
DOWN = None


def wait(timeline, **limits):
    """Return the exit code, its time and the reported lines. `timeline` has the responses by time."""
    lines = []

    async def fetch():
        now = asyncio.get_running_loop().time()
        if (found := timeline[max(at for at in timeline if at <= now)]) is DOWN:
            raise ApiUnreachable("no manager is reachable")
        return found

    async def run():
        result = await RolloutWaiter(fetch, lines.append, **limits).wait()
        return result.exit_code, int(asyncio.get_running_loop().time()), lines

    return run_in_virtual_time(run())


@pytest.mark.parametrize(
    ("timeline", "limits", "expected"),
    [
        ({0: RUNNING, 10: DONE}, {}, (0, 10)),
        ({0: RUNNING, 10: row("rolled-back")}, {}, (4, 10)),
        ({0: row("aborted")}, {}, (4, 0)),
        ({0: row("not-started", "")}, {}, (2, 0)),
        ({0: RUNNING, 10: row("awaiting-approval")}, {}, (7, 10)),
        ({0: row("paused", pause_cause="operator")}, {}, (7, 0)),
        ({0: row("awaiting-approval"), 500: DONE}, {"max_pause_s": 600}, (0, 500)),
        ({0: RUNNING, 10: NO_DATA}, {}, (7, 130)),
        ({0: row("paused", pause_cause="of-a-newer-manager") | {"new_field": 1}}, {}, (7, 120)),
        ({0: NO_DATA, 100: RUNNING, 110: NO_DATA, 200: DONE}, {}, (0, 200)),
        ({0: RUNNING}, {"timeout_s": 60}, (8, 60)),
        ({0: DOWN, 200: RUNNING, 210: DOWN, 500: DONE}, {}, (0, 500)),
        ({0: RUNNING, 10: DOWN, 900: DONE}, {"timeout_s": 1000}, (0, 900)),
        ({0: RUNNING, 10: DOWN}, {"timeout_s": 60}, (8, 60)),
        ({0: DOWN}, {"timeout_s": 60}, (6, 60)),
        ({0: DOWN}, {}, (6, 300)),
        # The success of an earlier or a later run is not this run's.
        ({0: row("succeeded", "0", stale=True), 10: row("rolled-back")}, {}, (4, 10)),
        ({0: RUNNING, 10: row("succeeded", "2")}, {}, (1, 10)),
    ],
)
def test_exit_code_and_time(timeline, limits, expected):
    assert wait(timeline, **limits)[:2] == expected


def test_an_event_and_an_outage_are_each_reported_once():
    lines = wait({0: RUNNING, 10: DOWN, 20: DONE})[2]
    assert lines == ["    0 s  step 1", "no manager is reachable; still waiting"]
