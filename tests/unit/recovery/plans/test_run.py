# SPDX-License-Identifier: Apache-2.0
"""A run checks before it closes, starts each hook once, and stops wherever an operator must decide."""

import pytest
from msgspec.structs import replace

from gtm.control.rollouts.admission import check_settled
from gtm.drill.safety_checks import operator_overrides
from gtm.model.document import Routing
from gtm.model.errors import GuardRefused
from gtm.model.hook import HookInventory, HookResult, HookState
from gtm.model.ids import ServiceKey
from gtm.model.report import Served
from gtm.model.rollout import RolloutRecord, RolloutStep, RolloutWave
from gtm.policy.analysis.recovery_plans import invalid_recovery_plans
from gtm.policy.translate.document_set import build_document_set
from gtm.recovery.plans.run_advice import advise
from gtm.routing.compute import compute_plan
from tests.support.fleet_records import report, service
from tests.support.recovery_simulator import (
    FAILED,
    PASSED,
    RUNNING,
    SECOND_SWITCHOVER,
    SWITCHOVER,
    Simulator,
    recovery_plan,
)
from tests.support.single_active_fleet import DB, QUEUE, with_reports

HOOKS = ["check us", "scale-up us", "demote eu", "promote us", "smoke us"]


@pytest.fixture
def sim():
    return Simulator()


def scale_web(sim, cluster, count):
    localities = report(cluster, count, count).localities
    sim.world = with_reports(sim.world, cluster, [ServiceKey("shop", "web")], localities=localities)


def test_a_run_moves_the_application_until_the_opposite_run(sim):
    run = sim.submit(to="us")
    assert (run.state, sim.started, run.last_rehearsal.target) == ("succeeded", HOOKS, "us")
    assert sim.world.active[DB] == sim.world.active[QUEUE]
    sim.settle(400 * 86_400)
    assert sim.open_clusters == sim.web_clusters == {"us"}
    assert "already in us" in sim.request(to="us").run.message
    assert sim.submit(to="eu").state == "succeeded"
    sim.settle(3600)
    assert sim.open_clusters == sim.web_clusters == {"eu"}


@pytest.mark.parametrize("result", [FAILED, replace(PASSED, data_age_s=31), replace(PASSED, data_age_s=None)])
def test_a_failed_check_leaves_the_primary_untouched_and_cannot_be_skipped(sim, result):
    before, sim.outcomes["check"] = sim.world.active, result
    assert sim.submit(to="us", force=True, accept_data_loss=True).state == "stopped"
    assert (sim.started, sim.world.active) == (["check us"], before)
    with pytest.raises(GuardRefused, match="skips only"):
        sim.request("resume", skip_step=True)
    sim.outcomes.clear()
    assert sim.submit(to="us").state == "succeeded"


def test_a_move_blocks_no_drill_and_only_rollouts_towards_the_standby(sim):
    sim.submit(to="us")
    assert not operator_overrides(sim.world)
    state = (sim.world, compute_plan(sim.world)[0], ServiceKey("shop", "web"))
    rollout = RolloutRecord(
        name="v2", run_id="1", waves=(RolloutWave(clusters=("eu", "us")),), steps=(RolloutStep(weight=100),)
    )
    assert not check_settled(*state, rollout)
    assert "away from eu" in check_settled(*state, replace(rollout, new_clusters=("eu",)))[0]


def test_the_check_is_repeated_after_a_slow_step(sim):
    sim.outcomes["scale-up"] = RUNNING
    sim.results[sim.submit(to="us").current_step.order_id] = PASSED
    sim.outcomes["check"] = FAILED
    assert (sim.settle(200).state, sim.open_clusters) == ("stopped", {"eu"})
    assert sim.started == ["check us", "scale-up us", "check us"]


def test_a_missing_hook_rejects_a_planned_run_but_not_a_recovery(sim):
    hooks = tuple(hook for hook in sim.inventories["us"].hooks if hook.name != "smoke")
    sim.inventories["us"] = HookInventory(hooks=hooks)
    with pytest.raises(GuardRefused, match="smoke is not installed"):
        sim.request(to="us")
    assert "smoke is not installed" in sim.request(to="us", fenced=("eu",)).warnings[0]


@pytest.mark.parametrize("failback", ["auto", "manual"])
def test_a_move_waits_for_a_standby_that_was_scaled_to_zero(sim, failback):
    web = service(Routing(strategy="failover", order=("eu", "us"), failback=failback))
    sim.world = sim.world.evolve(documents=sim.world.documents.set(web.key, web))
    scale_web(sim, "ap", 0)
    for source, target in [("eu", "us"), ("us", "eu")]:
        scale_web(sim, target, 0)
        sim.submit(to=target)
        assert f"{target} has no healthy endpoint" in sim.settle(200).message
        assert sim.web_clusters == {source}
        scale_web(sim, target, 2)
        assert (sim.submit("resume").state, sim.web_clusters) == ("succeeded", {target})
    assert len(sim.started) == 2 * len(HOOKS)


@pytest.mark.parametrize("all_down", ["failOpen", "noData"])
@pytest.mark.parametrize("ingress_fails", [True, False])
def test_a_recovery_waits_while_the_standbys_gateways_fail_their_agents_check(sim, all_down, ingress_fails):
    web = [ServiceKey("shop", "web")]
    resource = service(Routing(strategy="failover", order=("eu", "us"), all_down=all_down))
    sim.world = sim.world.evolve(documents=sim.world.documents.set(resource.key, resource))
    healthy = report("us").served
    ingress = {"failing_ingress" if ingress_fails else "ingress": healthy.ingress}
    failing = Served(failing_public=healthy.public, **ingress)
    scale_web(sim, "ap", 0)
    scale_web(sim, "eu", 0)
    sim.lose("eu")
    sim.world = with_reports(sim.world, "us", web, served=failing)
    sim.submit(to="us", fenced=("eu",))
    assert "cannot use us for shop/web" in sim.settle(200).message
    sim.world = with_reports(sim.world, "us", web, served=healthy)
    assert sim.submit("resume").state == "succeeded"


def test_the_source_reopens_if_it_never_confirms_its_closing(sim):
    sim.frozen_gates.add("eu")
    sim.submit(to="us")
    assert sim.settle(200).state == "stopped"
    assert (sim.world.active[DB].cluster, sim.world.active[DB].switchover) == ("eu", None)
    sim.frozen_gates.clear()
    assert sim.submit("resume").state == "succeeded"


@pytest.mark.parametrize(
    ("age_s", "until_contact_s", "state"),
    [(25, 5, "succeeded"), (45, 25, "stopped"), (None, None, "stopped")],
)
def test_a_loss_above_the_objective_or_unknown_needs_acceptance(sim, age_s, until_contact_s, state):
    sim.lose("eu")
    sim.outcomes["check"], sim.silence_s = replace(FAILED, data_age_s=age_s), 20
    with pytest.raises(GuardRefused, match="--fenced eu"):
        sim.request(to="us")
    run = sim.submit(to="us", fenced=("eu",))
    assert (run.state, run.losses[0].until_now_s, run.losses[0].until_last_contact_s) == (
        state,
        age_s,
        until_contact_s,
    )
    if state == "stopped":
        assert (sim.submit("resume").state, sim.writable) == ("stopped", set())
        run = sim.submit("resume", accept_data_loss=True)
    assert (sim.open_clusters, run.outage_s, run.last_rehearsal) == ({"us"}, 20, None)
    assert "demote eu" not in sim.started


def test_a_loss_between_two_heartbeats_understates_neither_the_outage_nor_the_lost_data(sim):
    sim.lose("eu")
    sim.outcomes["check"] = replace(FAILED, data_age_s=25)
    sim.silence_s, sim.heartbeat_age_s = 20, 22
    run = sim.submit(to="us", fenced=("eu",))
    assert (run.outage_s, run.losses[0].until_last_contact_s) == (22, 5)


@pytest.mark.parametrize("takes_over", [False, True])
@pytest.mark.parametrize("request_fields", [{"action": "resume"}, {"to": "us"}])
def test_the_source_dies_during_its_demotion(sim, takes_over, request_fields):
    sim.outcomes["demote"] = RUNNING
    sim.submit(to="us")
    sim.lose("eu")
    if takes_over:
        sim.take_over()
    assert "`gtm recovery resume shop/shop --fenced eu`" in advise(sim.world, sim.settle(1000))
    for action in ("resume", "abort"):
        with pytest.raises(GuardRefused, match="may still be running"):
            sim.request(action)
    run = sim.submit(fenced=("eu",), **request_fields)
    assert (run.state, len(run.losses), sim.open_clusters) == ("succeeded", 1, {"us"})
    assert sim.started[3:] == ["check us", "promote us", "smoke us"]


def test_a_hook_that_succeeds_after_the_run_has_stopped_is_not_repeated(sim):
    sim.outcomes["promote"] = RUNNING
    sim.submit(to="us")
    assert "outcome is unknown" in sim.settle(1000).message
    sim.results[sim.run.current_step.order_id] = PASSED
    assert (sim.submit("resume").state, sim.started) == ("succeeded", HOOKS)


def test_a_run_outlives_its_plan_and_can_skip_a_broken_hook(sim):
    sim.outcomes["promote"] = FAILED
    sim.submit(to="us")
    sim.world = sim.world.evolve(documents=sim.world.documents.delete(sim.plan.key))
    with pytest.raises(GuardRefused, match="unfinished"):
        sim.request(to="eu")
    assert (sim.submit("resume", skip_step=True).state, sim.started) == ("succeeded", HOOKS)


@pytest.mark.parametrize(
    ("hook", "result", "fenced"),
    [
        ("demote", FAILED, ()),
        ("promote", HookResult(state=HookState.NOT_STARTED), ()),
        ("promote", FAILED, ("us",)),
    ],
)
def test_an_abort_needs_fencing_only_after_promote_has_started(sim, hook, result, fenced):
    sim.outcomes[hook] = result
    sim.submit(to="us")
    assert not sim.open_clusters
    if fenced:
        with pytest.raises(GuardRefused, match="--fenced us"):
            sim.request("abort")
    assert "needs promoting" in sim.submit("abort", fenced=fenced).message
    assert sim.open_clusters == {"eu"}


def test_after_a_takeover_a_serving_primary_is_confirmed_without_closing(sim):
    sim.lose("us")
    sim.take_over()
    sim.request(to="eu", fenced=("us",))
    while sim.step():
        sim.report_gates()
        assert sim.open_clusters == {"eu"}
    assert (sim.run.state, sim.started) == ("succeeded", ["scale-up eu", "smoke eu"])
    assert sim.world.active[DB].lineage_id == sim.world.lineage.id


@pytest.mark.parametrize(
    ("fields", "error"),
    [
        ({"clusters": ["eu", "eu"]}, "listed twice"),
        ({"steps": [SWITCHOVER, {"move": {"services": ["db"]}}]}, "listed twice"),
        ({"steps": [{**SWITCHOVER, "run": {"hook": "a"}}]}, "exactly one"),
        ({"steps": [SWITCHOVER, {"run": {"hook": "promote"}}]}, "one role"),
        ({"steps": [{"run": {"hook": "bank/promote"}}]}, "pattern"),
    ],
)
def test_an_inconsistent_plan_is_rejected(fields, error):
    with pytest.raises(ValueError, match=error):
        recovery_plan(**fields)


@pytest.mark.parametrize(
    ("step", "error"),
    [
        ({"move": {"services": ["queue"]}}, "a drain cannot move it"),
        ({"move": {"services": ["wbe"]}}, "no GlobalService"),
        ({"switchover": SWITCHOVER["switchover"] | {"service": "web"}}, "singleActive: manual"),
    ],
)
def test_analysis_reports_unsuitable_services(sim, step, error):
    plan = recovery_plan(steps=[SWITCHOVER, step])
    (finding,) = invalid_recovery_plans(
        build_document_set([*sim.world.documents.set(plan.key, plan).values()])
    )
    assert error in finding.message


def analyze(sim, *plans):
    resources = sim.world.documents.update({plan.key: plan for plan in plans})
    return [finding.message for finding in invalid_recovery_plans(build_document_set([*resources.values()]))]


def test_the_databases_of_a_group_need_adjacent_steps_of_one_plan(sim):
    assert not analyze(sim, recovery_plan(steps=[SWITCHOVER, SECOND_SWITCHOVER]))
    apart = recovery_plan(steps=[SWITCHOVER, {"run": {"hook": "smoke"}}, SECOND_SWITCHOVER])
    assert "other steps lie between" in analyze(sim, apart)[0]
    other = recovery_plan(steps=[SECOND_SWITCHOVER])
    other = other.model_copy(update={"metadata": other.metadata.model_copy(update={"name": "other"})})
    assert "already moves the group" in analyze(sim, other)[0]
