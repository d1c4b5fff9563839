# SPDX-License-Identifier: Apache-2.0
"""A run asks the databases for their roles, and succeeds only if the target takes writes."""

import re
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from gtm.api.handlers import recovery_status
from gtm.api.roles import AuthMethod, Caller, Role
from gtm.model.errors import GuardRefused
from gtm.model.hook import HookResult, HookState
from gtm.model.single_active import GateReport
from gtm.recovery.plans.readiness.evaluate import fleet_readiness
from gtm.recovery.plans.run_advice import advise
from tests.support.recovery_simulator import FAILED, PASSED, RUNNING, SECOND_SWITCHOVER, SWITCHOVER, Simulator
from tests.support.single_active_fleet import DB, QUEUE, with_reports

NOT_STARTED = HookResult(state=HookState.NOT_STARTED)


@pytest.fixture
def sim():
    return Simulator(prints_roles=True)


@pytest.fixture
def pair():
    return Simulator(prints_roles=True, steps=[SWITCHOVER, SECOND_SWITCHOVER])


def changes(sim):
    return [hook for hook in sim.started if not hook.startswith("check")]


def test_a_planned_run_checks_the_primary_first_and_the_new_role_last(sim):
    run = sim.submit(to="us")
    assert sim.started == [
        "check us",
        "check eu",
        "scale-up us",
        "demote eu",
        "promote us",
        "smoke us",
        "check us",
    ]
    checks = [(order.from_cluster, order.to_cluster) for order in sim.orders if order.role == "check"]
    assert checks == [("eu", "us"), ("eu", "us"), ("us", "eu")]
    assert (run.state, run.last_rehearsal.target) == ("succeeded", "us")


def test_a_role_from_the_runs_own_check_is_enough_to_ask_for_the_others(sim):
    sim.world = sim.world.evolve(readiness=sim.world.readiness.delete(sim.plan.plan_key))
    sim.submit(to="us")
    assert [hook for hook in sim.started if hook.startswith("check")] == ["check us", "check eu", "check us"]
    assert sim.submit(to="us").has_only_verified


def test_a_primary_that_cannot_be_demoted_stops_only_a_planned_run(sim):
    before, sim.outcomes["check eu"] = sim.world.active, FAILED
    run = sim.submit(to="us")
    assert (run.state, changes(sim), sim.world.active) == ("stopped", [], before)
    assert "`gtm recovery run shop/shop --to us --fenced eu`" in advise(sim.world, run)
    assert sim.submit(to="us", fenced=("eu",)).state == "succeeded"


def test_a_primary_check_without_a_role_blocks_nothing(sim):
    sim.outcomes["check eu"] = NOT_STARTED
    assert sim.submit(to="us").state == "succeeded"


def test_both_checks_are_repeated_after_a_slow_step(sim):
    sim.outcomes["scale-up"] = RUNNING
    sim.results[sim.submit(to="us").current_step.order_id] = PASSED
    sim.outcomes["check eu"] = FAILED
    assert (sim.settle(200).state, sim.open_clusters) == ("stopped", {"eu"})
    assert sim.started[3:] == ["check us", "check eu"]


@pytest.mark.parametrize("fenced", [(), ("eu",)])
def test_a_repeated_run_only_verifies_the_role(sim, fenced):
    first = sim.submit(to="us")
    before, sim.started = sim.world.active, []
    run = sim.submit(to="us", fenced=fenced)
    assert (run.state, run.message) == ("succeeded", "shop/shop is already in us. Nothing was changed.")
    assert (set(sim.started), sim.world.active, run.losses) == ({"check us"}, before, ())
    assert run.last_rehearsal == first.last_rehearsal


def test_a_repeated_run_warns_of_a_primary_that_fails_its_check(sim):
    sim.submit(to="us")
    sim.outcomes["check us"] = FAILED
    run = sim.submit(to="us")
    assert run.state == "succeeded"
    assert "shop/db is the primary in us, but fails its check, so it may take no writes" in run.message


@pytest.mark.parametrize("fenced", [(), ("eu",)])
@pytest.mark.parametrize("result", [FAILED, PASSED])
def test_a_run_fails_until_its_new_primary_is_writable(sim, fenced, result):
    sim.outcomes["smoke"] = RUNNING
    sim.results[sim.submit(to="us", fenced=fenced).current_step.order_id] = PASSED
    sim.outcomes["check us"] = replace(result, is_writable=False)
    run = sim.settle()
    assert (run.state, sim.open_clusters, run.last_rehearsal) == ("stopped", {"us"}, None)
    assert "the database is not writable" in run.message
    sim.outcomes["check us"], sim.started = replace(PASSED, is_writable=True), []
    assert sim.submit("resume").state == "succeeded"
    assert (changes(sim), sim.open_clusters) == ([], {"us"})


@pytest.mark.parametrize(("role", "reasons"), [(Role.OPERATOR, ("read only",)), (Role.VIEWER, ())])
async def test_the_status_shows_operators_why_the_new_primary_is_not_writable(
    sim, monkeypatch, role, reasons
):
    sim.outcomes["smoke"] = RUNNING
    sim.results[sim.submit(to="us").current_step.order_id] = PASSED
    sim.outcomes["check us"] = replace(PASSED, is_writable=False, printed_reasons=("read only",))
    run = sim.settle()
    assert "`gtm recovery status` shows" in run.message
    assert "read only" not in run.message  # Viewers and notifications get the message.

    async def result(cluster, order_id):
        return sim.results[order_id]

    monkeypatch.setattr(recovery_status, "HookOrders", lambda *_: SimpleNamespace(result=result))
    manager = SimpleNamespace(connected=True, store=None, signer=None)
    (plan,) = fleet_readiness(sim.world).values()
    caller = Caller(name="me", role=role, auth_method=next(iter(AuthMethod)))
    (check,) = (await recovery_status._detailed(manager, sim.world, plan, caller)).checks
    assert (check.cluster, check.passed, check.has_reasons, check.reasons) == ("us", False, True, reasons)


def test_a_planned_run_does_not_demote_a_primary_that_takes_no_writes(sim):
    sim.outcomes["check eu"] = replace(PASSED, is_writable=False)
    run = sim.submit(to="us")
    assert (run.state, "it takes no writes" in run.message, changes(sim)) == ("stopped", True, [])


def test_a_standby_may_report_that_it_is_not_writable(sim):
    sim.outcomes["check us"], sim.outcomes["smoke"] = replace(PASSED, is_writable=False), RUNNING
    assert sim.submit(to="us").current_step.hook == "smoke"


def test_without_a_role_a_repeated_run_says_that_it_verified_nothing():
    sim = Simulator()
    sim.submit(to="us")
    assert "could not verify that shop/db is the primary in us" in sim.request(to="us").run.message


@pytest.mark.parametrize(("fenced", "demotions"), [((), ["demote eu"]), (("eu",), [])])
def test_a_standby_that_was_opened_by_hand_is_promoted(sim, fenced, demotions):
    sim.switch_over_without_promoting("us")
    assert "If that database is a standby" in " ".join(sim.request(to="us", fenced=fenced).warnings)
    assert (sim.settle().state, sim.open_clusters) == ("succeeded", {"us"})
    assert changes(sim) == ["scale-up us", *demotions, "promote us", "smoke us"]


@pytest.mark.parametrize("is_source_lost", [False, True])
def test_a_database_that_was_demoted_after_its_recovery_needs_the_fenced_command(sim, is_source_lost):
    sim.submit(to="us", fenced=("eu",))
    sim.primaries["shop/db"].clear()
    if is_source_lost:
        sim.lose("eu")
    run = sim.submit(to="us")
    assert (run.state, "its database is a standby" in run.message) == ("stopped", True)
    assert "`gtm recovery run shop/shop --to us --fenced eu`" in advise(sim.world, run)
    assert (sim.submit(to="us", fenced=("eu",)).state, sim.writable) == ("succeeded", {"us"})


def test_a_run_that_found_nothing_to_do_still_runs_its_hooks_after_a_promotion(sim):
    sim.submit(to="us", fenced=("eu",))
    sim.primaries["shop/db"].clear()
    sim.started.clear()
    assert sim.submit(to="us", fenced=("eu",)).state == "succeeded"
    assert changes(sim) == ["scale-up us", "promote us", "smoke us"]


def test_a_skipped_promotion_fails_the_verification_and_a_resume_promotes(sim):
    sim.outcomes["promote"] = NOT_STARTED
    sim.submit(to="us")
    run = sim.submit("resume", skip_step=True)
    assert (run.state, "is a standby" in run.message) == ("stopped", True)
    sim.outcomes.clear()
    assert (sim.submit("resume", fenced=("eu",)).state, sim.writable) == ("succeeded", {"us"})


def test_a_new_primary_that_stops_reporting_its_role_fails_the_run(sim):
    sim.outcomes["smoke"] = RUNNING
    sim.results[sim.submit(to="us").current_step.order_id] = PASSED
    sim.prints_roles, sim.outcomes["check"] = False, FAILED
    assert "no longer reports a role" in sim.settle().message


def test_the_target_can_be_lost_while_its_standby_is_promoted(sim):
    sim.switch_over_without_promoting("us")
    sim.outcomes["promote us"] = FAILED
    sim.submit(to="us")
    sim.lose("us")
    assert (sim.submit(to="eu", fenced=("us",)).state, sim.open_clusters) == ("succeeded", {"eu"})


@pytest.mark.parametrize("prints_roles", [False, True])
@pytest.mark.parametrize("is_primary", [False, True])
@pytest.mark.parametrize("is_report_old", [False, True])
def test_an_outdated_record_that_names_a_closed_target_has_an_unknown_loss(
    prints_roles, is_primary, is_report_old
):
    sim = Simulator(prints_roles=prints_roles)
    sim.primaries["shop/db"] = {"eu"} if is_primary else set()
    sim.lose("us")
    sim.take_over()
    if is_report_old:
        sim.frozen_gates.add("eu")
        sim.submit(to="eu", fenced=("us",))
        sim.frozen_gates.clear()
    sim.world = with_reports(sim.world, "eu", gate=GateReport(change_id="first"))
    run = sim.settle() if is_report_old else sim.submit(to="eu", fenced=("us",))
    assert (run.state, run.losses[0].until_now_s, sim.open_clusters) == ("stopped", None, set())
    assert "record is outdated" in run.message
    assert (sim.submit("resume", accept_data_loss=True).state, sim.open_clusters) == ("succeeded", {"eu"})
    assert "promote eu" in sim.started


def test_a_takeover_alone_leaves_the_loss_of_a_standby_known(sim):
    sim.lose("eu")
    sim.take_over()
    run = sim.submit(to="us", fenced=("eu",))
    assert (run.state, run.losses[0].until_now_s) == ("succeeded", 1.0)


def test_a_group_closes_once_and_opens_once_for_two_databases(pair):
    run = pair.submit(to="us")
    moving = ["close", "demote", "demote", "promote", "promote", "open"]
    assert [step.action for step in run.steps] == [*["check"] * 4, *moving, "check", "check"]
    assert all(step.state == "succeeded" for step in run.steps)
    assert pair.primaries == {"shop/db": {"us"}, "shop/queue": {"us"}}


def test_a_fenced_run_reports_the_loss_of_each_database(pair):
    assert [loss.service for loss in pair.submit(to="us", fenced=("eu",)).losses] == ["shop/db", "shop/queue"]


def test_the_group_stays_closed_until_the_second_promotion_succeeds(pair):
    pair.outcomes["promote-queue"] = FAILED
    assert (pair.submit(to="us").state, pair.open_clusters) == ("stopped", set())
    pair.outcomes, pair.started = {}, []
    assert (pair.submit("resume").state, changes(pair)) == ("succeeded", ["promote-queue us"])


@pytest.mark.parametrize(("hook", "fenced"), [("demote-queue", ()), ("promote-queue", ("us",))])
def test_the_suggested_abort_is_accepted_and_names_both_databases(pair, hook, fenced):
    pair.outcomes[hook] = FAILED
    run = pair.submit(to="us")
    options = re.search("`gtm recovery abort shop/shop(.*)`", advise(pair.world, run))[1]
    assert tuple(options.split()[1::2]) == fenced
    if fenced:
        with pytest.raises(GuardRefused):
            pair.request("abort")
    assert pair.submit("abort", fenced=fenced).left_demoted == (("shop/db", "eu"), ("shop/queue", "eu"))
    pair.outcomes.clear()
    assert pair.submit(to="eu", fenced=("us",)).left_demoted == ()
    assert pair.primaries == {"shop/db": {"eu"}, "shop/queue": {"eu"}}


@pytest.mark.parametrize(("hook", "cluster"), [("check", "eu"), ("demote", "eu"), ("promote-queue", "us")])
def test_the_advice_for_a_stopped_run_asks_to_fence_each_database(pair, hook, cluster):
    pair.outcomes[hook] = FAILED
    run = pair.submit(to="us")
    assert f"each database of shop/shop in {cluster} takes no writes" in advise(pair.world, run)


def test_only_the_read_only_database_of_an_active_group_is_promoted(pair):
    pair.switch_over_without_promoting("us")
    pair.primaries["shop/db"] = {"us"}
    pair.outcomes["promote-queue"] = NOT_STARTED
    pair.submit(to="us")
    pair.outcomes.clear()
    assert pair.submit("resume").state == "succeeded"
    assert changes(pair) == ["demote-queue eu", "promote-queue us", "promote-queue us"]


@pytest.fixture
def two_closed_groups():
    """shop/queue waits for its promotion. shop/db has moved, has become a standby, and is closed again."""
    sim = Simulator(prints_roles=True, steps=[SWITCHOVER, SECOND_SWITCHOVER], group=None)
    sim.outcomes["promote-queue"] = FAILED
    sim.submit(to="us")
    sim.primaries["shop/db"].clear()
    sim.outcomes["promote"] = FAILED
    sim.submit("resume", fenced=("eu",))
    assert all(sim.world.active[key].switchover for key in (DB, QUEUE))
    sim.outcomes.clear()
    return sim


def test_the_suggested_abort_ends_the_switchover_of_every_closed_group(two_closed_groups):
    sim = two_closed_groups
    assert "`gtm recovery abort shop/shop --fenced us`" in advise(sim.world, sim.run)
    with pytest.raises(GuardRefused, match="may have promoted us"):
        sim.request("abort")
    run = sim.submit("abort", fenced=("us",))
    assert not any(sim.world.active[key].switchover for key in (DB, QUEUE))
    assert run.left_demoted == (("shop/db", "us"), ("shop/queue", "eu"))


@pytest.mark.parametrize(("target", "fenced"), [("us", "eu"), ("eu", "us")])
def test_a_run_in_either_direction_opens_every_closed_group(two_closed_groups, target, fenced):
    sim = two_closed_groups
    assert sim.submit(to=target, fenced=(fenced,), accept_data_loss=True).state == "succeeded"
    assert [sim.world.active[key].cluster for key in (DB, QUEUE)] == [target, target]


def test_the_plan_owns_its_drains(sim):
    sim.submit(to="us")
    assert {drain.owner for drain in sim.world.overrides.values()} == {"the recovery plan shop/shop"}
