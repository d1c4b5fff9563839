# SPDX-License-Identifier: Apache-2.0
"""A plan is ready only on current evidence, and incidents, doctor and whatif agree with it."""

import pytest
from msgspec.structs import replace

from gtm.api.handlers.fleet import WhatIf
from gtm.control.diagnostics.doctor import DoctorInput, find_risks
from gtm.control.notify.conditions import FleetAlertConditions, track_conditions
from gtm.model.document import CapacityPart
from gtm.model.hook import HookResult, HookState
from gtm.model.ids import Position
from gtm.model.override import Action
from gtm.model.recovery_run import RecoveryState, RecoveryStep, move_override_id
from gtm.model.single_active import ActiveRecord
from gtm.recovery.plans.readiness.evaluate import fleet_readiness
from gtm.recovery.plans.readiness.evidence import ANY_OBSERVER, Observer
from gtm.recovery.plans.readiness.sites import recovery_status
from gtm.routing.simulation.scenarios import settle_and_plan, settle_ledgers, with_demand
from gtm.store import codec, keys
from gtm.store.fold import restore_world
from gtm.store.state_file import dump_world, load_world
from tests.support.fleet_records import WEB
from tests.support.single_active_fleet import DB, QUEUE, failing, silent, with_reports
from tests.support.standby_fleet import (
    FAILED,
    HOOKS,
    PASSED,
    SHOP,
    STEPS,
    after,
    checked,
    fleet,
    installed,
    plan,
    run,
    step,
    web,
    without_plan,
)
from tests.support.whatif import whatif_json
from tests.unit.incidents.test_single_active import incidents
from tests.unit.routing import worlds

RUNNING = HookResult(state=HookState.RUNNING, timeout_s=300)


def readiness(world, observer=ANY_OBSERVER):
    return fleet_readiness(world, observer)[SHOP]


def status(world, observer=ANY_OBSERVER):
    world, result = settle_and_plan(None, world)
    return recovery_status(world, result.plan, observer)


def sites(world, observer=ANY_OBSERVER):
    return {site.site: site.state for site in status(world, observer).sites}


def active_in(cluster):
    return {keys.active(key): ActiveRecord(cluster=cluster, change_id="second") for key in (DB, QUEUE)}


def drain(cluster, name="x"):
    return {keys.override(name): worlds.override(Action.DRAIN, cluster, service=str(WEB), step=1.0)["x"]}


@pytest.mark.parametrize(
    ("result", "state"),
    [
        (PASSED, "ready"),
        (replace(PASSED, data_age_s=0.0), "ready"),
        (replace(PASSED, data_age_s=31.0), "not-ready"),
        (replace(PASSED, data_age_s=None), "unknown"),
        (replace(FAILED, data_age_s=1.0), "not-ready"),
        (HookResult(state=HookState.NOT_STARTED), "unknown"),
        (HookResult(state=HookState.UNKNOWN), "unknown"),
        (RUNNING, "unknown"),
    ],
)
def test_the_check_decides_whether_the_active_site_can_be_lost(result, state):
    world = checked(fleet(), result)
    assert (readiness(world).state, sites(world)) == (state, {"eu": state, "us": "ready"})
    assert b"secret" not in codec.encode(world.readiness[SHOP])


OTHER_CHECK = plan(steps=[STEPS[0], {"switchover": STEPS[1]["switchover"] | {"check": "new"}}, STEPS[2]])


@pytest.mark.parametrize(
    "change", [active_in("us"), active_in("eu"), OTHER_CHECK, run(RecoveryState.ABORTED), None]
)
def test_evidence_from_before_a_change_does_not_count_even_if_it_arrives_later(change):
    hooks = HOOKS | {"new": "check"}
    world = step(after(checked(restore_world(fleet(), installed("eu", hooks) | installed("us", hooks))), 300))
    assert readiness(world).state == "ready"
    world = restore_world(world, change) if change else world.evolve(position=Position(2, 1))
    assert (readiness(world).state, readiness(world).data_age_s) == ("unknown", None)
    world = step(world, PASSED)
    assert readiness(world).state == "unknown"
    assert readiness(step(world, PASSED)).state == "ready"


def test_evidence_expires_and_becomes_an_incident_without_any_manager():
    world = checked(fleet())
    assert [readiness(after(world, seconds)).state for seconds in (600, 700)] == ["ready", "unknown"]
    assert "recovery-not-ready" in incidents(after(world, 1000))


def test_evidence_expires_while_plan_time_stands_still_but_clock_skew_does_not_matter():
    world = load_world(dump_world(checked(fleet(), observer=Observer("m1", 5000.0))))
    assert readiness(world, Observer("m2", 90_000.0)).state == "ready"
    restarted = Observer("m1", 90_000.0)
    assert readiness(world, restarted).state == "unknown"
    assert readiness(checked(world, observer=restarted), restarted).state == "ready"


def test_nothing_is_ready_without_etcd():
    observer, world = Observer(is_current=False), checked(fleet())
    assert {readiness(world, observer).state, *sites(world, observer).values()} == {"unknown"}


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        (installed("us", {"db-check": "check"}), "in us, hook shop/db-promote is not installed"),
        (installed("eu", HOOKS | {"db-check": "promote"}), "has the role 'promote'"),
        (web("us", 2, 0), "us has no healthy endpoint for shop/web"),
        (plan(steps=STEPS[1:]), "us has no healthy endpoint for shop/web"),
        (plan(clusters=["eu", "typo"]), "typo is not an active Cluster"),
        (plan(clusters=["us", "typo"]), "shop/db is active in eu"),
        (plan(steps=[{"move": {"services": ["typo"]}}]), "there is no service shop/typo"),
        (plan(steps=[{"switchover": STEPS[1]["switchover"] | {"service": "web"}}]), "singleActive"),
        (drain("us"), "us is drained for shop/web"),
        (run(RecoveryState.STOPPED, fenced=("eu",), message="too much loss"), "too much loss"),
    ],
)
def test_a_passing_check_does_not_hide_other_obstacles(change, reason):
    world = checked(restore_world(fleet(), change))
    assert readiness(world).state == sites(world)["eu"] == "not-ready"
    assert reason in " ".join(readiness(world).reasons)


def test_a_failure_of_the_standby_counts_before_the_next_check():
    world = checked(fleet())
    assert readiness(silent(world, "us")).state == "unknown"
    assert readiness(failing(world, "us", reason="timeout")).state == "not-ready"


@pytest.mark.parametrize(("rate", "state"), [(150, "ready"), (250, "not-ready")])
@pytest.mark.parametrize("steps", [STEPS[1:], STEPS[1:2]])
def test_the_standby_needs_capacity_for_the_demand(rate, state, steps):
    service = fleet().global_services()[WEB]
    spec = service.spec.model_copy(update={"capacity": CapacityPart(requests_per_second_per_endpoint=100)})
    records = {keys.document(service.key): service.model_copy(update={"spec": spec})}
    world = restore_world(fleet(), records | plan(steps=steps) | web("us", 2, 2))
    world = checked(with_demand(world, {str(WEB): {"cluster:eu": rate}}))
    assert sites(world)["eu"] == state
    assert [row.spare_rps for row in readiness(world).capacity] == [200 - rate] * (len(steps) - 1)


def test_checks_follow_the_interval_and_pause_during_a_run():
    def orders(world):
        return [order.cluster for order in step(world).readiness[SHOP].pending.values()]

    assert [orders(after(checked(fleet()), seconds)) for seconds in (299, 300)] == [[], ["us"]]
    assert orders(after(checked(fleet(), FAILED), 30)) == ["us"]
    assert not orders(restore_world(fleet(), run(RecoveryState.RUNNING)))
    assert "deadline" in readiness(step(after(step(fleet()), 400), RUNNING)).reasons[0]


def test_an_application_is_unprotected_after_a_run_until_the_other_side_passes():
    moved = active_in("us") | web("us", 2, 2) | drain("eu", move_override_id(str(WEB), "eu"))
    world = restore_world(checked(fleet()), moved | run(RecoveryState.SUCCEEDED))
    states = [readiness(world).state]
    for result in (FAILED, PASSED, FAILED):
        world = checked(after(world, 300), result)
        states.append(readiness(world).state)
    assert states == ["unprotected", "unprotected", "ready", "not-ready"]
    assert sites(world) == {"eu": "ready", "us": "not-ready"}


def test_a_stopped_run_is_an_incident_unless_it_was_planned_and_changed_nothing():
    def stopped(action, **fields):
        steps = (RecoveryStep(action=action, cluster="us", state="failed", attempts=1),)
        return checked(restore_world(fleet(), run(RecoveryState.STOPPED, steps=steps, **fields)))

    assert (readiness(stopped("check")).state, incidents(stopped("check"))) == ("ready", {})
    assert readiness(stopped("run")).state == "not-ready"
    assert incidents(stopped("run"))["recovery-stopped"].severity == "warning"
    assert incidents(stopped("check", fenced=("eu",)))["recovery-stopped"].severity == "critical"


def test_only_a_lasting_failure_is_an_incident():
    world = checked(fleet(), FAILED)
    assert not incidents(after(world, 200))
    world = checked(after(world, 300), FAILED)
    assert "db-check in us failed" in incidents(world)["recovery-not-ready"].summary
    assert not incidents(checked(after(world, 30)))


def test_scaling_to_zero_raises_nothing_only_at_the_standby_of_a_plan():
    def raised(world, change):
        world = settle_ledgers(restore_world(world, web("us", 2, 2)))
        world, result = settle_and_plan(None, restore_world(world, change))
        conditions = track_conditions(FleetAlertConditions(plan_time=0), world, result.plan)
        return list(incidents(world)), bool(conditions.unreported_began)

    ready = checked(fleet())
    assert raised(ready, web("us", 0, 0)) == ([], False)
    for world, change in (
        (without_plan(), web("us", 0, 0)),
        (ready, web("us", 2, 0)),
        (ready, web("eu", 0, 0)),
    ):
        assert raised(world, change) == (["cluster-out"], True)


def test_services_without_a_plan_are_listed():
    report = status(without_plan())
    assert [entry.service for entry in report.without_plan] == ["shop/db", "shop/queue"]
    assert "shop/web cannot fail over to another site" in report.sites[0].reasons
    assert not status(fleet()).without_plan


def test_doctor_asks_for_a_ready_plan_instead_of_another_cluster():
    def rules(world):
        risks = find_risks(DoctorInput(world=settle_ledgers(world), now_s=0, heartbeat_s=5))
        return {risk.kind for risk in risks} & {"capacity", "recovery", "health"}

    assert not rules(checked(fleet()))
    assert rules(checked(fleet(), FAILED)) == {"recovery"}
    assert rules(restore_world(without_plan(), web("us", 2, 2))) == {"recovery"}
    assert rules(without_plan()) == {"capacity", "recovery"}


@pytest.mark.parametrize(
    ("result", "lost", "state"),
    [(PASSED, ["eu"], "ready"), (FAILED, ["eu"], "not-ready"), (PASSED, ["eu", "us"], "not-ready")],
)
def test_whatif_replaces_an_outage_only_with_a_recovery_that_would_work(result, lost, state):
    forecast = whatif_json(settle_ledgers(checked(fleet(), result)), WhatIf(without=lost), {}, ANY_OBSERVER)
    assert [entry["state"] for entry in forecast["recoveries"]] == [state]
    assert bool(forecast["outcomes"]) == (state != "ready")


@pytest.mark.parametrize(("lost", "has_outage"), [("us", False), ("eu", True)])
def test_a_forecast_says_nothing_about_dns_for_a_database_without_hosts(lost, has_outage):
    world = without_plan()
    db = world.global_services()[DB]
    db = db.model_copy(update={"spec": db.spec.model_copy(update={"hosts": ()})})
    served = replace(world.services[DB]["eu"].served, public=())
    world = with_reports(restore_world(world, {keys.document(db.key): db}), "eu", [DB], served=served)
    forecast = whatif_json(settle_ledgers(world), WhatIf(without=[lost]), {}, ANY_OBSERVER)
    outcomes = " ".join(text for text in forecast["outcomes"] if text.startswith("shop/db "))
    assert "DNS" not in outcomes
    assert bool(outcomes) == has_outage


def test_no_site_can_be_lost_while_a_service_is_down_everywhere():
    down = restore_world(without_plan(), web("eu", 2, 0) | web("us", 2, 0))
    reason = "shop/web has no healthy endpoint"
    assert {site.site: reason in site.reasons for site in status(down).sites} == {"eu": True, "us": True}
    assert reason not in str(status(restore_world(down, web("us", 2, 2))))
