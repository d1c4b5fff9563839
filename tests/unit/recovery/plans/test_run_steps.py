# SPDX-License-Identifier: Apache-2.0
"""Which steps a run from eu to us repeats or skips, how long it waits for a hook, and what it reports."""

import pytest
from msgspec.structs import replace

from gtm.model.hook import DatabaseRole
from gtm.recovery.plans.run import machine
from gtm.recovery.plans.run.transition import Evidence
from gtm.store.fold import restore_world
from tests.support.recovery_simulator import FAILED, PASSED, RUNNING, SECOND_SWITCHOVER, SWITCHOVER, Simulator
from tests.support.tables import rows
from tests.unit.recovery.plans.test_run_checks import IN_US, NOW, ROUTING, run_of, step

FENCED = {"fenced": ("eu",)}
HOOK = {"run": {"hook": "hook"}}


def test_one_transition_ends_a_step_and_starts_the_next():
    sim = Simulator(steps=[HOOK, {"run": {"hook": "next"}}])
    sim.request(to="us")
    sim.results[sim.reach("run").current_step.order_id] = PASSED
    sim.step()
    assert [(each.state, each.attempts) for each in sim.run.steps] == [("succeeded", 1), ("running", 1)]


@rows(
    ("fenced", "check", "is_fenced"),
    {
        "a planned run": ((), step(), False),
        "a recovery": (("eu",), step(), True),
        "the final check, for which the target is the active cluster": (
            ("eu",),
            step(purpose="verify"),
            False,
        ),
    },
)
def test_a_hook_learns_whether_the_active_cluster_is_fenced(fenced, check, is_fenced):
    assert machine.hook_order(run_of(check, fenced=fenced), check, "").fenced is is_fenced


@pytest.mark.parametrize("fields", [{}, FENCED], ids=["a planned run", "a recovery"])
def test_a_hook_has_its_own_timeout_and_a_minute_to_start_and_report(fields):
    sim = Simulator(steps=[HOOK])
    sim.outcomes["hook"] = RUNNING
    sim.submit(to="us", **fields)
    assert [sim.settle(seconds).state for seconds in (RUNNING.timeout_s + 60, 1)] == ["running", "stopped"]


def test_a_wait_for_a_cluster_lasts_for_the_whole_timeout():
    sim = Simulator(steps=[SWITCHOVER])
    sim.frozen_gates.add("eu")
    sim.submit(to="us", timeout_s=10)
    assert [sim.settle(seconds).state for seconds in (10, 1)] == ["running", "stopped"]


def test_a_running_hook_says_if_its_agent_is_silent():
    sim = Simulator(steps=[HOOK])
    sim.outcomes["hook"] = RUNNING
    assert sim.submit(to="us").current_step.message == ""
    sim.lose("us")
    assert sim.settle().current_step.message == "the agent of us is silent"


@rows(
    ("fields", "seconds", "checks"),
    {
        "a minute is recent enough": ({}, 60, 1),
        "a planned run checks again after that": ({}, 61, 2),
        "a fenced primary writes nothing more": (FENCED, 61, 1),
    },
)
def test_the_age_of_the_check_at_the_closing(fields, seconds, checks):
    sim = Simulator(steps=[SWITCHOVER])
    sim.request(to="us", **fields)
    sim.reach("close")
    assert (sim.settle(seconds).state, sim.started.count("check us")) == ("succeeded", checks)


def test_an_old_check_does_not_delay_the_confirmation_of_the_active_cluster():
    sim = Simulator(prints_roles=True, steps=[SWITCHOVER])
    sim.take_over()
    sim.request(to="eu")
    sim.reach("open")
    assert [each.attempts for each in sim.settle(61).steps if each.is_standby_check] == [1]


def test_a_resume_after_the_opening_leaves_the_switchover_alone():
    sim = Simulator(steps=[SWITCHOVER, HOOK])
    sim.outcomes["hook"] = FAILED
    before = sim.submit(to="us")
    after = sim.request("resume").run
    assert (after.steps[: before.position], after.position) == (
        before.steps[: before.position],
        before.position,
    )


def test_a_resume_finishes_an_opening_that_the_target_has_confirmed_late():
    sim = Simulator(steps=[SWITCHOVER])
    sim.request(to="us")
    sim.reach("open")
    sim.frozen_gates.add("us")
    sim.settle()
    sim.settle(200)
    sim.frozen_gates.clear()
    sim.report_gates()
    assert sim.submit("resume").steps[-2].state == "succeeded"


def test_a_resume_measures_a_loss_again_that_nobody_has_accepted():
    sim = Simulator(steps=[SWITCHOVER])
    sim.outcomes["check"] = FAILED
    assert sim.submit(to="us", **FENCED).needs_acceptance
    sim.outcomes.clear()
    assert sim.submit("resume").state == "succeeded"


@rows(
    ("is_source_lost", "accepts"),
    {"a lost source has written nothing since": (True, True), "a live source may have": (False, False)},
)
def test_whether_an_accepted_loss_stays_accepted_for_a_late_resume(is_source_lost, accepts):
    sim = Simulator(steps=[HOOK, SWITCHOVER], group=None)
    if is_source_lost:
        sim.lose("eu")
    sim.outcomes = {"check": FAILED, "hook": FAILED}
    sim.submit(to="us", accept_data_loss=True, **FENCED)
    sim.settle(3600)
    assert sim.request("resume").run.accepts_data_loss is accepts


def test_a_fenced_resume_measures_the_loss_only_of_a_database_that_is_not_promoted_yet():
    sim = Simulator(steps=[SWITCHOVER, SECOND_SWITCHOVER])
    sim.outcomes["promote-queue"] = FAILED
    sim.submit(to="us")
    assert [loss.service for loss in sim.submit("resume", **FENCED).losses] == ["shop/queue"]


def role_checks(run):
    """Return the reason for skipping each check that only asks for a role, or "" if it runs."""
    return [each.message if each.state == "skipped" else "" for each in run.steps if each.purpose]


NO_ROLE = "the hook has reported no role"


@rows(
    ("prints_roles", "sets_site", "fields", "skipped"),
    {
        "the hook prints roles": (True, True, {}, ["", ""]),
        "the hook has never printed one": (False, True, {}, [NO_ROLE, NO_ROLE]),
        "the agents are too old": (True, False, {}, [NO_ROLE, NO_ROLE]),
        "the source is fenced": (True, True, FENCED, ["eu is fenced", ""]),
    },
)
def test_whether_a_run_asks_the_primaries_for_their_roles(prints_roles, sets_site, fields, skipped):
    sim = Simulator(prints_roles=prints_roles, steps=[SWITCHOVER])
    inventory = replace(sim.inventories["eu"], sets_site=sets_site)
    sim.world = restore_world(sim.world, {f"clusters/{name}/hooks": inventory for name in ("eu", "us")})
    assert role_checks(sim.request(to="us", **fields).run) == skipped


def test_the_role_of_one_hook_says_nothing_about_another_hook():
    second = {"switchover": SECOND_SWITCHOVER["switchover"] | {"check": "check-queue"}}
    sim = Simulator(prints_roles=True, steps=[SWITCHOVER, second])
    sim.request(to="us")
    sim.prints_roles, sim.outcomes["check us"] = False, replace(PASSED, database_role=DatabaseRole.STANDBY)
    assert role_checks(sim.reach("close"))[2:] == ["", NO_ROLE]


def test_a_resume_does_not_check_a_primary_that_it_has_closed():
    sim = Simulator(prints_roles=True, steps=[SWITCHOVER])
    sim.outcomes["demote"] = FAILED
    run = sim.submit(to="us")
    steps = (replace(each, state="pending") if each.purpose else each for each in run.steps)
    runs = sim.world.recovery_runs.set(sim.plan.plan_key, replace(run, steps=tuple(steps)))
    sim.world = sim.world.evolve(recovery_runs=runs)
    assert role_checks(sim.request("resume").run) == ["eu is already closed", ""]


def finish(*steps, **fields):
    evidence = Evidence(world=IN_US, routing=ROUTING, now=NOW, nonce="1")
    return machine.advance(run_of(*steps, **fields), evidence).run


@rows(
    ("fenced", "outage_s"),
    {"the source serves until the move": ((), 10), "a lost source serves nothing": (("eu",), 20)},
)
def test_the_end_of_the_outage(fenced, outage_s):
    steps = step("open", ended_at=110), step("move", ended_at=120), step("run", ended_at=130)
    assert finish(*steps, fenced=fenced, outage_started_at=100).outage_s == outage_s


@rows(
    ("state", "fenced", "is_rehearsal"),
    {
        "a complete planned run": ("succeeded", (), True),
        "a skipped step is untested": ("skipped", (), False),
        "a recovery": ("succeeded", ("eu",), False),
    },
)
def test_which_run_counts_as_a_rehearsal(state, fenced, is_rehearsal):
    assert (finish(step("run", state=state), fenced=fenced).last_rehearsal is not None) is is_rehearsal


@rows(
    ("steps", "is_unprotected"),
    {
        "a database has moved": ([step("close")], True),
        "only a hook has run": ([step("run"), step("close", state="skipped")], False),
    },
)
def test_the_summary_says_if_the_standby_needs_rebuilding(steps, is_unprotected):
    assert ("is unprotected" in finish(*steps).message) is is_unprotected


def test_the_summary_says_first_that_nothing_was_changed():
    message = finish(step(), step("promote", state="skipped", attempts=0)).message
    assert message.startswith("shop/shop is already in us. Nothing was changed. gtm could not verify")


@rows(
    ("check", "is_writable"),
    {
        "the final check finds a primary": (step(purpose="verify", role=DatabaseRole.PRIMARY), True),
        "the final check prints no role": (step(purpose="verify"), False),
    },
)
def test_whether_a_database_that_an_abort_left_demoted_is_writable_again(check, is_writable):
    assert (finish(check, left_demoted=(("shop/db", "us"),)).left_demoted == ()) is is_writable
