# SPDX-License-Identifier: Apache-2.0
"""A failing task is reported and restarted, and only a fatal error ends the process."""

import asyncio

import pytest
from prometheus_client import CollectorRegistry
from structlog.testing import capture_logs

from gtm.model.errors import ListenError, StoreUnavailable
from gtm.monitor.witness.heartbeat_lease import TakenOver
from gtm.runtime.supervision import Task, TaskSupervisor
from gtm.runtime.waiting import cancel_and_wait


async def raise_directly(error):
    raise error


async def raise_in_a_group(error):
    async with asyncio.TaskGroup() as group:
        group.create_task(raise_directly(ValueError("first")))
        group.create_task(raise_directly(error))


async def await_a_cancelled_future(_error):
    future = asyncio.Future()
    future.cancel()
    await future


@pytest.mark.parametrize(
    ("fail", "cause"),
    [
        (raise_directly, "KeyError: 'secret'"),
        (raise_in_a_group, "ValueError: first"),
        (await_a_cancelled_future, "RuntimeError: the task was cancelled unexpectedly"),
    ],
)
async def test_a_failed_task_is_reported_and_restarted(fail, cause):
    registry, events = CollectorRegistry(), []
    supervisor = TaskSupervisor(registry, clock=lambda: 0.0)

    async def run():
        events.append("run")
        if len(events) == 1:
            await fail(KeyError("secret"))

    with capture_logs() as logs:
        await supervisor.keep_running("audit log", run, lambda: events.append("catch up"))
    assert events == ["run", "catch up", "run"]
    assert supervisor.alerts == [f"audit log failed and was restarted: {cause}"]
    assert supervisor.heartbeat_alerts() == [f"audit log failed and was restarted: {cause.split(':')[0]}"]
    assert registry.get_sample_value("gtm_part_failures_total", {"part": "audit log"}) == 1
    assert registry.get_sample_value("gtm_tasks_failing") == 1
    assert [(line["event"], line["part"]) for line in logs] == [("part_failed", "audit log")]


@pytest.mark.parametrize("fail", [raise_directly, raise_in_a_group])
@pytest.mark.parametrize("error", [TakenOver, ListenError])
async def test_a_fatal_error_stops_all_tasks(fail, error):
    tasks = [Task("other", asyncio.Event().wait), Task("witness", lambda: fail(error("fatal")))]
    with pytest.raises(error):
        await TaskSupervisor(CollectorRegistry()).run(tasks)
    assert asyncio.all_tasks() == {asyncio.current_task()}


async def test_an_error_during_shutdown_restarts_nothing():
    started, supervisor = asyncio.Event(), TaskSupervisor(CollectorRegistry())

    async def run():
        started.set()
        try:
            await asyncio.Event().wait()
        finally:
            raise OSError("the disk is full")

    running = asyncio.create_task(supervisor.run([Task("saving", run)]))
    await started.wait()
    await cancel_and_wait(running)
    assert running.cancelled()
    assert supervisor.alerts == []


async def test_starting_a_task_during_shutdown_is_no_failure():
    supervisor = TaskSupervisor(CollectorRegistry())

    async def start_another():
        try:
            await asyncio.Event().wait()
        finally:
            supervisor.start(Task("late", asyncio.Event().wait))

    tasks = [Task("sidecars", lambda: raise_directly(ListenError("in use"))), Task("report", start_another)]
    with capture_logs() as logs, pytest.raises(ListenError):
        await supervisor.run(tasks)
    assert logs == []
    assert asyncio.all_tasks() == {asyncio.current_task()}


def test_a_failing_item_is_logged_once_and_its_alert_expires():
    now_s = 0.0
    supervisor = TaskSupervisor(CollectorRegistry(), clock=lambda: now_s)
    with capture_logs() as logs:
        for _ in range(3):
            with supervisor.isolated("rollouts", "shop/web"):
                raise ValueError("bad")
    assert len(logs) == 1
    assert supervisor.alerts == ["shop/web keeps failing: ValueError: bad"]
    assert supervisor.failing_essential_tasks == []
    now_s = 61.0
    assert supervisor.alerts == []
    with pytest.raises(StoreUnavailable), supervisor.isolated("rollouts", "a", reraise=StoreUnavailable):
        raise StoreUnavailable
