# SPDX-License-Identifier: Apache-2.0
"""Drills of a RecoveryPlan, with a real etcd, manager, agents, gateways and hooks."""

import asyncio
import datetime as dt
import json

import pytest

from gtm.control.drills import history
from gtm.control.drills.local_runner import InProcessDrillControl
from gtm.control.drills.repository import DrillRepository
from gtm.control.writes.transactions import Actor
from gtm.drill.probes import NoLabFaultInjector
from gtm.drill.runner import Runner
from gtm.manager.tasks.drills import DrillSchedule
from gtm.model.document import DrillPlan, DrillPlanSpec
from gtm.model.errors import GuardRefused
from gtm.recovery.plans.readiness.evaluate import fleet_readiness
from gtm.runtime.waiting import cancel_and_wait
from tests.integration.manager import test_recovery_runs
from tests.integration.manager.test_recovery_runs import PLAN, SCRIPTS
from tests.support.gateway_world import service_document
from tests.support.recovery_simulator import recovery_plan
from tests.support.waiting import until, until_answered

pytestmark = [pytest.mark.integration, pytest.mark.faults, pytest.mark.timeout(900)]
fleet = test_recovery_runs.fleet
OPERATOR = Actor(name="operator", reason="test")
THERE = ["demote eu false", "promote us false secret-position", "smoke us false"]
BACK = ["demote us false", "promote eu false secret-position", "smoke eu false"]


def scenario(hold="1s", **fields):
    probe = {"name": "db", "tolerance": True, "provider": {"type": "gtm", "service": "shop/db"}}
    return {
        "title": "Rehearse",
        "steady-state-hypothesis": {"probes": [probe]},
        "method": [{"name": "recover", "provider": {"fault": "recovery", "plan": "shop/shop", **fields}}],
        "phases": [{"hold": hold}],
    }


async def prepare(fleet, **fields):
    plan = recovery_plan(steps=PLAN.spec.steps, **({"checkInterval": "5s"} | fields))
    routing = {"ramp": {"step": "100%", "every": "1s"}}
    await fleet.apply(
        plan, service_document("shop/other", protocol="TCP", port=fleet.other_port, spec={"routing": routing})
    )
    await until(lambda: fleet.manager.world.recovery_plans()[PLAN.plan_key].spec == plan.spec)
    await until_ready(fleet)


async def until_ready(fleet):
    async def is_ready():
        assessment = await DrillRepository(fleet.manager).assess(DrillPlanSpec.model_validate(scenario()))
        return (
            not assessment.refusals and fleet_readiness(fleet.manager.world)[PLAN.plan_key].state == "ready"
        )

    await until_answered(is_ready, pause_s=0.5)


def start(fleet, actor=OPERATOR, **fields):
    spec = DrillPlanSpec.model_validate(scenario(**fields))
    control = InProcessDrillControl(fleet.manager, spec, actor)
    return asyncio.create_task(Runner(control, NoLabFaultInjector(), None, print).run(spec))


async def until_run(fleet, target, *states):
    def has_state():
        run = fleet.manager.world.recovery_runs.get(PLAN.plan_key)
        return run and run.target == target and run.state in states

    await until(has_state)


async def latest_drill(fleet):
    return (await history.overview(fleet.manager.store, fleet.manager.world.clock))["drills"][0]


async def test_a_drill_returns_and_reports_a_missed_objective(fleet):
    await prepare(fleet, objectives={"outage": "1ms"})
    paths = [fleet.directory / f"report.{suffix}" for suffix in ("json", "md", "xml", "html")]
    flags = " ".join(f"--report {path}" for path in paths)
    await fleet.gtm(f"drill run - --yes --reason test {flags}", code=1, stdin=json.dumps(scenario()))
    assert fleet.take_hook_log() == THERE + BACK
    assert not fleet.manager.world.overrides
    report = json.loads(paths[0].read_text())
    assert report["times"]["restored"]
    assert [each["holds"] for each in report["expectations"]] == [False, False]
    for text in (path.read_text() for path in paths[1:]):
        assert "secret" not in text
        for run in report["recoveries"]:
            assert f"{run['outage_s']:.2f} s (objective: 0.001 s)" in text
            assert all(f"{step['duration_s']:.2f} s" in text for step in run["steps"])
    assert "UTC, outage" in (await fleet.command("recovery", "status")).out


async def test_a_schedule_needs_consent_and_a_shutdown_starts_no_return(fleet):
    async def run_schedule(name, hold):
        now = dt.datetime.now(dt.UTC)
        spec = scenario(hold) | {"schedule": {"dates": [now.date()], "earliest": "00:00", "latest": "23:59"}}
        plan = DrillPlan.model_validate({"metadata": {"name": name}, "spec": spec})
        await DrillSchedule(fleet.manager, None).run_due([plan], now)
        return (await latest_drill(fleet))["outcome"]

    await prepare(fleet)
    assert (await run_schedule("short", "1s"), fleet.take_hook_log()) == ("refused", [])
    await prepare(fleet, allowScheduledDrills=True)
    assert (await run_schedule("short", "1s"), fleet.take_hook_log()) == ("passed", THERE + BACK)

    schedule = asyncio.create_task(run_schedule("long", "1h"))
    await until_run(fleet, "us", "running", "succeeded")
    await cancel_and_wait(schedule)
    assert schedule.cancelled()
    await until_run(fleet, "us", "succeeded")
    assert ((await latest_drill(fleet))["outcome"], fleet.take_hook_log()) == ("rollback-failed", THERE)


async def test_an_aborted_drill_returns_unless_an_operator_has_acted(fleet):
    await prepare(fleet)
    drill = start(fleet, hold="1h")
    await until_run(fleet, "us", "running", "succeeded")
    await DrillRepository(fleet.manager).abort((await latest_drill(fleet))["id"], OPERATOR)
    assert ((await drill).outcome, fleet.take_hook_log()) == ("aborted", THERE + BACK)

    await until(lambda: not fleet.manager.world.overrides)
    await until_ready(fleet)
    drill = start(fleet, hold="1h")
    await until_run(fleet, "us", "succeeded")
    await fleet.gtm("recovery run shop --to eu --yes")
    await DrillRepository(fleet.manager).stop(OPERATOR)
    assert "not this drill's" in (await drill).why
    assert fleet.take_hook_log() == THERE + BACK
    assert fleet.manager.world.overrides


async def test_a_drill_never_moves_to_a_broken_standby(fleet):
    await prepare(fleet, checkInterval="1h")
    fleet.install(fleet.us, "check", "exit 1")
    assert (await start(fleet)).outcome == "refused"
    await until_run(fleet, "us", "aborted")
    with pytest.raises(GuardRefused, match="not ready"):
        await start(fleet, Actor(name="admin", reason="test", forced=True))

    fleet.install(fleet.us, "check", SCRIPTS["check"])
    fleet.install(fleet.eu, "check", "exit 1")
    await prepare(fleet)
    report = await start(fleet, readyWithin="2s")
    assert (report.outcome, fleet.take_hook_log()) == ("rollback-failed", THERE)
    assert "gtm recovery run shop/shop --to eu" in report.why
    await fleet.expect_clients_in("us")

    fleet.install(fleet.eu, "check", SCRIPTS["check"])
    fleet.install(fleet.eu, "promote", "exit 1")
    await until_ready(fleet)
    report = await start(fleet)
    assert (report.outcome, fleet.take_hook_log()) == ("rollback-failed", BACK[:2])
    assert "gtm recovery resume" in report.why


async def test_a_run_needs_the_approval_and_the_lock(fleet):
    await prepare(fleet)
    repository, spec = DrillRepository(fleet.manager), DrillPlanSpec.model_validate(scenario())
    control = InProcessDrillControl(fleet.manager, spec, OPERATOR)
    drill = await repository.begin(spec, OPERATOR, needs_approval=True)
    assert "approval" in (await control.recover(drill.id, "there")).problem
    assert (await control.recover(drill.id, "back")).run is None

    async def is_lost():
        return (await latest_drill(fleet))["outcome"] == "lost"

    await repository.approve(drill.id, Actor(name="approver", reason=""))
    await until_answered(is_lost, pause_s=1.0)
    assert "expired" in await repository.beat(drill.id, "1", [], {})
    assert "lock" in (await control.recover(drill.id, "there")).problem
    assert not fleet.manager.world.recovery_runs
