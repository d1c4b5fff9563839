# SPDX-License-Identifier: Apache-2.0
"""Readiness and incidents follow the roles that the databases report."""

import msgspec
import pytest

from gtm.incidents.compute import compute_incidents
from gtm.model.recovery_run import RecoveryState, RecoveryStep
from gtm.model.single_active import ActiveRecord, Switchover, SwitchoverStage
from gtm.recovery.plans.readiness.evaluate import fleet_readiness
from gtm.recovery.plans.readiness.roles import last_checks
from gtm.recovery.plans.readiness.schedule import awaited_checks, hook_orders, refreshed
from gtm.recovery.plans.readiness.sites import recovery_status
from gtm.routing.simulation.scenarios import settle_and_plan
from gtm.store import codec, keys
from gtm.store.fold import restore_world
from tests.support.database_roles import (
    FAILING_PRIMARY,
    FAILING_STANDBY,
    PRIMARY,
    STANDBY,
    healthy_fleet,
    one_step,
    reported,
    with_current_agents,
)
from tests.support.single_active_fleet import DB, QUEUE, silent
from tests.support.standby_fleet import FAILED, PASSED, SHOP, STEPS, after, fleet, plan, run


def readiness(world):
    return fleet_readiness(world)[SHOP]


def sites(world):
    world, result = settle_and_plan(None, world)
    return {site.site: site for site in recovery_status(world, result.plan).sites}


def role_incidents(world):
    world, result = settle_and_plan(None, world)
    kinds = ("active-is-standby", "two-primaries")
    return [incident for incident in compute_incidents(world, result.plan) if incident.kind in kinds]


def pending_clusters(world):
    return sorted(order.cluster for order in world.readiness[SHOP].pending_orders)


def active_in(cluster, **fields):
    return {keys.active(key): ActiveRecord(cluster=cluster, change_id="2", **fields) for key in (DB, QUEUE)}


def test_a_hook_runs_at_the_active_site_once_it_has_printed_a_role():
    world = one_step(with_current_agents())
    assert pending_clusters(world) == ["us"]
    world = one_step(world, us=STANDBY)
    (order,) = hook_orders(world.recovery_plans()[SHOP], world.readiness[SHOP])
    assert [order.environment()[f"GTM_{name}"] for name in ("SITE", "FROM", "TO")] == ["eu", "eu", "us"]
    assert (readiness(world).state, len(readiness(world).unverified_primaries)) == ("ready", 1)
    assert not readiness(one_step(world, eu=PRIMARY)).unverified_primaries


@pytest.mark.parametrize(
    ("build", "at_active", "at_standby", "cause"),
    [
        (with_current_agents, FAILING_STANDBY, PASSED, "runs only at the standby"),
        (fleet, FAILING_STANDBY, STANDBY, "the agent of eu is too old"),
        (with_current_agents, FAILED, STANDBY, "db-check in eu printed no role (exit code 1)"),
    ],
)
def test_an_unverified_primary_blocks_nothing(build, at_active, at_standby, cause):
    world = reported(build(), eu=at_active, us=at_standby)
    assert (readiness(world).state, readiness(world).planned_move_problems) == ("ready", ())
    assert cause in readiness(world).unverified_primaries[0]
    assert not role_incidents(world)
    assert not pending_clusters(one_step(after(world, 60)))


def test_an_older_manager_sees_only_the_results_of_the_standby():
    world = reported(with_current_agents(), eu=PRIMARY, us=FAILING_STANDBY)
    stored = msgspec.json.decode(codec.encode(one_step(after(world, 300)).readiness[SHOP]))
    assert [order["cluster"] for order in stored["pending"].values()] == ["us"]
    assert [result["passed"] for result in stored["evidence"].values()] == [False]


def test_a_primary_that_takes_no_writes_fails_its_check_whatever_its_exit_code():
    eu, us = (msgspec.structs.replace(result, is_writable=False) for result in (PRIMARY, STANDBY))
    status = readiness(reported(with_current_agents(), eu=eu, us=us))
    assert "it takes no writes" in status.planned_move_problems[0]
    assert {check.cluster: check.passed for check in status.checks} == {"eu": False, "us": True}
    assert status.state == "ready"


def test_a_primary_that_fails_its_check_prevents_only_a_planned_move():
    world = reported(with_current_agents(), eu=FAILING_PRIMARY, us=STANDBY)
    assert "shop/db in eu failed db-check" in readiness(world).planned_move_problems[0]
    assert (sites(world)["eu"].state, role_incidents(world)) == ("ready", [])
    assert not readiness(reported(after(world, 30), eu=PRIMARY)).planned_move_problems
    assert "eu is silent" in readiness(silent(healthy_fleet(), "eu")).planned_move_problems[0]


@pytest.mark.parametrize(
    ("eu", "us", "kind", "command"),
    [
        (FAILING_STANDBY, FAILING_PRIMARY, "active-is-standby", "run shop/shop --to us --fenced eu`"),
        (FAILING_STANDBY, STANDBY, "active-is-standby", "run shop/shop --to eu --fenced us`"),
        (STANDBY, FAILED, "active-is-standby", "run shop/shop --to eu --fenced us`"),
        (PRIMARY, FAILING_PRIMARY, "two-primaries", "status --refresh`"),
        (PRIMARY, msgspec.structs.replace(PRIMARY, data_age_s=0.0), "two-primaries", "status --refresh`"),
    ],
)
def test_a_wrong_role_is_critical_until_it_is_repaired(eu, us, kind, command):
    world = reported(after(healthy_fleet(), 300), eu=eu, us=us)
    (incident,) = role_incidents(world)
    assert (incident.kind, incident.severity) == (kind, "critical")
    assert f"`gtm recovery {command}" in incident.next_step
    assert {readiness(world).state, *(site.state for site in sites(world).values())} == {"not-ready"}
    assert "secret" not in repr((incident, sites(world), readiness(world), world.readiness[SHOP]))
    assert not pending_clusters(world)
    world = reported(after(world, 30), eu=PRIMARY, us=STANDBY)
    assert (role_incidents(world), readiness(world).state) == ([], "ready")


@pytest.mark.parametrize(
    ("db_in_us", "queue", "fenced", "is_named"),
    [
        (FAILING_PRIMARY, {"eu": PRIMARY, "us": STANDBY}, "eu", True),
        (FAILING_PRIMARY, {"eu": FAILING_STANDBY, "us": FAILING_PRIMARY}, "eu", False),
        (FAILING_STANDBY, {"eu": FAILING_STANDBY, "us": FAILING_PRIMARY}, "us", True),
        (FAILING_STANDBY, {"eu": PRIMARY, "us": FAILED}, "us", True),
        (FAILING_STANDBY, {"eu": PRIMARY, "us": STANDBY}, "us", False),
    ],
)
def test_the_advice_to_fence_a_site_names_other_databases_that_may_take_writes_there(
    db_in_us, queue, fenced, is_named
):
    second = {"switchover": STEPS[1]["switchover"] | {"service": "queue"}}
    world = restore_world(with_current_agents(), plan(steps=[STEPS[1], second]))
    results = {"shop/db": {"eu": FAILING_STANDBY, "us": db_in_us}, "shop/queue": queue}
    for _ in range(5):
        world = one_step(world, by_service=results)
    (advice,) = [each.next_step for each in role_incidents(world) if each.id == "active-is-standby/shop/db"]
    assert f"--fenced {fenced}`" in advice
    assert (f"shop/queue takes no writes in {fenced}" in advice) == is_named


def test_a_swap_between_two_checks_is_not_taken_for_two_primaries():
    world = reported(after(healthy_fleet(), 300), eu=PRIMARY, us=FAILING_STANDBY)
    world = reported(after(world, 30), us=FAILING_PRIMARY)
    assert (role_incidents(world), readiness(world).state) == ([], "not-ready")
    assert pending_clusters(world) == ["eu"]
    swapped = reported(world, eu=FAILING_STANDBY, us=FAILING_PRIMARY)
    assert "the primary is in us" in role_incidents(swapped)[0].summary
    assert role_incidents(one_step(world, eu=PRIMARY))[0].kind == "two-primaries"


@pytest.mark.parametrize(
    "change",
    [
        run(RecoveryState.RUNNING),
        run(RecoveryState.SUCCEEDED),
        active_in("us"),
        active_in("eu", switchover=Switchover(target="us", stage=SwitchoverStage.COMMAND_STARTED)),
    ],
)
def test_roles_from_before_or_during_a_move_raise_nothing(change):
    world = reported(after(healthy_fleet(), 300), eu=FAILING_STANDBY, us=FAILING_PRIMARY)
    world = restore_world(one_step(after(world, 30)), change)
    assert not role_incidents(world)
    assert not role_incidents(one_step(world, eu=FAILING_STANDBY, us=FAILING_PRIMARY))
    assert last_checks(world, world.recovery_plans()[SHOP], "db") == (None, None)


def test_the_target_of_a_stopped_run_cannot_be_lost():
    promotion = RecoveryStep(
        action="promote", cluster="us", services=("shop/db",), state="failed", attempts=1
    )
    assert sites(healthy_fleet())["us"].state == "ready"
    answer = sites(restore_world(healthy_fleet(), run(RecoveryState.STOPPED, steps=(promotion,))))["us"]
    assert (answer.state, answer.commands) == ("not-ready", ())
    assert "the run to us has stopped" in answer.reasons[0]


def test_an_expired_role_raises_nothing():
    world = after(reported(with_current_agents(), eu=FAILING_STANDBY, us=STANDBY), 700)
    at_active, _ = last_checks(world, world.recovery_plans()[SHOP], "db")
    assert at_active.role == "standby"
    assert not role_incidents(world)


def test_the_new_primary_is_checked_while_the_fenced_one_is_down_and_after_it_returns():
    world = restore_world(healthy_fleet(), active_in("us") | run(RecoveryState.SUCCEEDED, fenced=("eu",)))
    world = reported(world, eu=FAILED, us=PRIMARY)
    assert (readiness(world).unverified_primaries, role_incidents(world)) == ((), [])
    world = reported(after(world, 30), eu=FAILING_PRIMARY, us=PRIMARY)
    assert "the fenced old primary of shop/db in eu" in role_incidents(world)[0].summary
    assert readiness(world).state == "unprotected"
    world = reported(after(world, 30), eu=STANDBY, us=PRIMARY)
    world = reported(after(world, 300), eu=FAILING_PRIMARY, us=PRIMARY)
    assert "two primaries" in role_incidents(world)[0].summary


def test_a_refresh_repeats_running_checks_and_starts_each_at_most_every_five_seconds():
    def refresh(world):
        return restore_world(world, {keys.readiness(SHOP): refreshed(world.readiness[SHOP])})

    def awaited(world):
        return awaited_checks(world, world.recovery_plans()[SHOP], world.readiness[SHOP])

    world = one_step(refresh(healthy_fleet()))
    assert (pending_clusters(world), awaited(world)) == ([], ("db-check in us", "db-check in eu"))
    world = one_step(refresh(one_step(after(world, 5))))
    assert pending_clusters(world) == ["eu", "us"]
    world = reported(world, eu=PRIMARY, us=STANDBY)
    assert len(awaited(world)) == 2
    assert awaited(silent(world, "eu")) == ("db-check in us",)
    world = reported(after(world, 5), eu=PRIMARY, us=STANDBY)
    assert (awaited(world), world.readiness[SHOP].outdated) == ((), msgspec.UNSET)


def test_a_running_plan_shows_its_step_and_the_hooks_deadline():
    world = fleet()
    step = RecoveryStep(action="run", cluster="us", hook="scale-up", state="running", started_at=world.clock)
    world = restore_world(world, run(RecoveryState.RUNNING, owner="kim", steps=(step,)))
    assert readiness(after(world, 40)).reasons[0] == (
        "kim is moving it to us, at step 1 of 1: run the hook scale-up in us "
        "(running for 40 s; the hook's deadline is 5 min)"
    )


def test_no_command_moves_the_application_to_a_site_that_is_down():
    assert sites(healthy_fleet())["eu"].commands
    world = reported(after(healthy_fleet(), 300), eu=FAILING_STANDBY, us=FAILED)
    assert not [text for text in sites(world)["eu"].commands if "--to us" in text]
    assert not [text for text in sites(silent(healthy_fleet(), "us"))["eu"].commands if "--to us" in text]
