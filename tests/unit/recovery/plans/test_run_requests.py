# SPDX-License-Identifier: Apache-2.0
"""What a request to start, resume or abort a run from eu to us does, and what its preview says."""

import pytest

from gtm.model.errors import GuardRefused
from gtm.model.hook import HookResult, HookState
from gtm.recovery.plans.run.messages import RecoveryRequest
from gtm.recovery.plans.run.requests import decide
from tests.support.recovery_simulator import (
    FAILED,
    KEY,
    PASSED,
    RUNNING,
    SECOND_SWITCHOVER,
    SWITCHOVER,
    Simulator,
)
from tests.support.tables import assert_each_contains, rows

NOT_STARTED = HookResult(state=HookState.NOT_STARTED)
FENCED, RESUME, ACCEPT = {"fenced": ("eu",)}, {"action": "resume"}, {"accept_data_loss": True}


def dry_run(sim, **fields):
    return decide(KEY, RecoveryRequest(request_id="dry", **fields), "lee", sim.evidence(), sim.inventories)


def test_the_preview_lists_the_remaining_steps():
    sim = Simulator(prints_roles=True)
    assert sim.request(to="us").steps == (
        "check shop/db in us with the hook check",
        "check that shop/db can be demoted in eu with the hook check",
        "run the hook scale-up in us",
        "close shop/db, shop/queue in eu",
        "demote shop/db in eu with the hook demote",
        "promote shop/db in us with the hook promote",
        "open shop/db, shop/queue in us",
        "move shop/web to us",
        "run the hook smoke in us",
        "verify that shop/db is the primary in us with the hook check",
    )


@rows(
    ("started_with", "fields", "outcome"),
    {
        "the same command": ({}, {"to": "us"}, "follows"),
        "a resume": ({}, RESUME, "follows"),
        "the same fenced command": (FENCED, {"to": "us"} | FENCED, "follows"),
        "a new fencing": ({}, RESUME | FENCED, "resumes"),
        "a new acceptance of the loss": (FENCED, RESUME | ACCEPT, "resumes"),
        "no acceptance of the loss": (FENCED, RESUME, "follows"),
        "a repeated acceptance": (FENCED | ACCEPT, RESUME | ACCEPT, "follows"),
        "an acceptance without fencing": ({}, RESUME | ACCEPT, "follows"),
        "a request to skip a step that has not failed": ({}, RESUME | {"skip_step": True}, "is rejected"),
        "the opposite direction": ({}, {"to": "eu"}, "is rejected"),
        "the same direction with a fenced target": ({}, {"to": "us", "fenced": ("us",)}, "is rejected"),
        "a drill": ({}, {"to": "us", "is_rehearsal": True}, "is rejected"),
    },
)
def test_a_second_request_during_a_run(started_with, fields, outcome):
    sim = Simulator()
    sim.request(to="us", **started_with)
    preview, transition = dry_run(sim, **fields)
    assert outcome == ("is rejected" if preview.refused else "resumes" if transition else "follows")


@pytest.mark.parametrize("action", ["resume", "abort"])
def test_only_an_unfinished_run_can_be_resumed_or_aborted(action):
    sim = Simulator()
    with pytest.raises(GuardRefused, match=f"no unfinished run to {action}$"):
        sim.request(action)
    sim.request(to="us")
    sim.request("abort")
    with pytest.raises(GuardRefused, match="its last run, to us, has the state aborted"):
        sim.request(action)


def test_the_requests_of_all_runs_are_counted_so_that_a_client_recognizes_an_old_state():
    sim = Simulator()
    requests = [{"to": "us"}, RESUME | FENCED, {"action": "abort"}, {"to": "us"}]
    assert [sim.request(**fields).run.request_number for fields in requests] == [1, 2, 3, 4]


@pytest.mark.parametrize(("reason", "recorded"), [("", "first"), ("second", "second")])
def test_a_resume_keeps_the_reason_unless_it_gives_another(reason, recorded):
    sim = Simulator()
    sim.request(to="us", reason="first")
    assert sim.request("resume", reason=reason, **FENCED).run.reason == recorded


@rows(
    ("steps", "earlier_targets", "target", "has_work"),
    {
        "the first run towards the active cluster": ([SWITCHOVER], [], "eu", False),
        "the first run of a plan that has only hooks": ([{"run": {"hook": "a"}}], [], "eu", True),
        "a repetition of that run": ([{"run": {"hook": "a"}}], ["eu"], "eu", False),
        "the opposite of that run": ([{"run": {"hook": "a"}}], ["eu"], "us", True),
    },
)
def test_a_run_starts_unless_the_application_is_known_to_be_in_place(
    steps, earlier_targets, target, has_work
):
    sim = Simulator(steps=steps)
    for earlier in earlier_targets:
        sim.submit(to=earlier)
    assert (dry_run(sim, to=target)[1] is not None) is has_work


def test_a_drill_towards_the_active_cluster_does_not_blame_the_check_hook():
    preview, _ = dry_run(Simulator(prints_roles=True, steps=[SWITCHOVER]), to="eu", is_rehearsal=True)
    assert preview.run.message == "shop/shop is already in eu. Nothing was changed."


@rows(
    ("prints_roles", "fields", "warnings"),
    {
        "no role shows that it is read-only": (False, {"to": "eu"}, ["left shop/db read-only in eu"]),
        "its role can call for a promotion": (
            True,
            {"to": "eu"},
            ["shop/db. If that database is a standby, gtm closes the service, demotes it in us, and"],
        ),
        "a fenced cluster is not demoted": (
            True,
            {"to": "eu", "fenced": ("us",)},
            ["sent a heartbeat", "gtm closes the service and promotes it in eu"],
        ),
        "the run leaves that cluster": (False, {"to": "us"}, []),
    },
)
def test_a_run_after_an_aborted_demotion(prints_roles, fields, warnings):
    sim = Simulator(prints_roles=prints_roles, steps=[SWITCHOVER, {"run": {"hook": "smoke"}}])
    sim.outcomes["demote"] = FAILED
    sim.submit(to="us")
    sim.submit("abort")
    assert_each_contains(dry_run(sim, **fields)[0].warnings, warnings)


@rows(
    ("hook", "result", "warnings"),
    {
        "a failed hook runs again": ("promote", FAILED, ["the hook promote may have done some or all"]),
        "a hook that never started did nothing": ("promote", NOT_STARTED, []),
        "a check changes nothing": ("check", FAILED, []),
    },
)
def test_the_warnings_of_a_resume(hook, result, warnings):
    sim = Simulator(steps=[SWITCHOVER])
    sim.outcomes[hook] = result
    sim.submit(to="us")
    assert_each_contains(dry_run(sim, **RESUME)[0].warnings, warnings)


@rows(
    ("result", "state", "message"),
    {
        "a running step ends": (RUNNING, "failed", "aborted"),
        "a failed step keeps its reason": (FAILED, "failed", "exit code 1"),
    },
)
def test_the_current_step_after_an_abort(result, state, message):
    sim = Simulator()
    sim.outcomes["check"] = result
    sim.submit(to="us")
    step = sim.submit("abort").current_step
    assert (step.state, step.message) == (state, message)


def test_a_run_can_be_aborted_after_its_last_hook_has_succeeded_late():
    sim = Simulator(steps=[{"run": {"hook": "a"}}])
    sim.outcomes["a"] = RUNNING
    sim.results[sim.submit(to="us").current_step.order_id] = PASSED
    assert [step.state for step in sim.request("abort").run.steps] == ["succeeded"]


@rows(
    ("active", "fenced", "notes"),
    {
        "the source reopens": ("eu", (), "shop/db may have been demoted in eu"),
        "the active standby reopens": ("us", (), "shop/db may still be a standby in us"),
        "the active standby is lost": ("us", ("us",), "shop/db stays closed in all clusters"),
    },
)
def test_an_abort_says_what_is_left_to_do(active, fenced, notes):
    sim = Simulator(prints_roles=True, steps=[SWITCHOVER, SECOND_SWITCHOVER])
    sim.switch_over_without_promoting(active)
    sim.outcomes["demote"] = FAILED
    sim.submit(to="us")
    assert sim.request("abort", fenced=fenced).run.message.startswith(notes)
