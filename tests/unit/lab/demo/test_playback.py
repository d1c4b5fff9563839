# SPDX-License-Identifier: Apache-2.0
"""A step's verdict and counts, from recorded traffic and a lab that is never started."""

import asyncio
from functools import partial

import pytest

from gtm.lab.demo.observer import DemoObservations
from gtm.lab.demo.playback import run_step_to_result
from gtm.lab.demo.runner import DemoRunner
from gtm.lab.demo.steps import CHAPTERS, TOUR, DemoStep
from gtm.lab.lab import Lab
from gtm.lab.load import LoggedRequest
from tests.unit.lab.test_process import shell


def traffic(*, calls=5, failed_calls=0, queries=3, failed_queries=0, answers=("127.0.10.1",)):
    record = partial(LoggedRequest, at=0, source="eu", target="web.shop.global")
    return [
        *(record(kind="egress", ok=n >= failed_calls, cluster="eu") for n in range(calls)),
        *(record(kind="dns", ok=n >= failed_queries, answers=list(answers)) for n in range(queries)),
    ]


@pytest.fixture
def stage(tmp_path):
    return DemoRunner(Lab(tmp_path, lambda _text: None), DemoObservations(), lambda _text: None)


async def play(stage, act, **options):
    observing = asyncio.get_running_loop().create_future()
    return await run_step_to_result(stage, DemoStep(name="step", run=act, **options), observing)


def step_with(records, **options):
    async def act(stage):
        step = await stage.begin("A step.")
        stage.observations.requests += records
        return stage.finish(step, **options)

    return act


@pytest.mark.parametrize(
    ("records", "faults"),
    [
        (traffic(), []),
        (traffic(failed_queries=1), ["1 DNS queries failed"]),
        (traffic(answers=()), ["3 DNS queries failed"]),
        (traffic(failed_calls=2), ["2 requests failed"]),
        ([], ["no request was recorded", "no DNS query was recorded"]),
    ],
)
async def test_a_step_is_ok_only_if_its_requests_and_queries_are(stage, records, faults):
    result = await play(stage, step_with(records))
    assert [fault.partition(":")[0] for fault in result.faults] == faults
    assert result.ok == (not faults)


async def test_a_step_that_allows_failed_requests_allows_no_failed_query(stage):
    result = await play(stage, step_with(traffic(failed_calls=2, failed_queries=1), may_fail=lambda _r: True))
    assert [fault.partition(":")[0] for fault in result.faults] == ["1 DNS queries failed"]


@pytest.mark.parametrize("finished", [False, True])
async def test_a_step_that_times_out_reports_its_own_counts(stage, finished):
    async def act(stage):
        step = await stage.begin("A step.")
        stage.observations.requests += traffic(calls=7, failed_calls=2, queries=4, failed_queries=1)
        if finished:
            stage.finish(step)
        await stage.until("the return", stage.steady, timeout_s=0)

    await play(stage, step_with(traffic()))
    result = await play(stage, act)
    assert (result.name, result.ok, result.stuck) == ("step", False, True)
    assert (result.requests, result.failed, result.dns_queries, result.dns_failed) == (7, 2, 4, 1)
    assert result.faults[-1] == "timed out after 0 s waiting for: the return"


async def test_a_process_that_dies_ends_the_step(stage, tmp_path):
    async def act(stage):
        await stage.begin("A step.")
        stage.observations.requests += traffic()
        await stage.lab.processes.start(shell(tmp_path, "dns-2", "echo Traceback; kill -TERM $$"))
        await asyncio.Event().wait()

    result = await play(stage, act)
    assert (result.stuck, result.requests) == (True, 5)
    assert result.faults == ["dns-2 was killed by SIGTERM; its log, dns-2.log, ends with:\nTraceback"]


@pytest.mark.parametrize(
    ("failed_calls", "lag_s", "repeatable", "attempts"),
    [(0, 2, True, 1), (1, 0, True, 1), (1, 2, False, 1), (1, 2, True, 2)],
)
async def test_only_a_failure_during_a_stall_is_repeated(stage, failed_calls, lag_s, repeatable, attempts):
    async def act(stage):
        result = await step_with(traffic(failed_calls=failed_calls))(stage)
        stage.observations.worst_event_loop_lag_s = lag_s
        return result

    result = await play(stage, act, is_repeatable=repeatable)
    assert len(stage.observations.requests) == attempts * len(traffic())
    assert any("the first attempt failed: 1 requests" in note for note in result.notes) == (attempts == 2)


async def test_a_recovery_step_names_the_step_that_it_needs(stage):
    [chapter] = [chapter for chapter in CHAPTERS if chapter.name == "cluster-back"]
    assert (await play(stage, chapter.run)).faults == ["eu is running; run cluster-killed before this step"]


def test_the_tour_repeats_no_step():
    assert not any(chapter.is_repeatable for chapter in TOUR)
