# SPDX-License-Identifier: Apache-2.0
"""Which Rollout objects start a run, and what their status says."""

import msgspec
import pytest

from gtm.model.rollout_rows import RolloutRow
from gtm.sync.reconcile import IN_EFFECT
from gtm.sync.rollouts import START, conflicting_rollouts, pending_trigger, render_rollout_status


def rollout(token, name="web-v2", service="web", status=None):
    metadata = {"namespace": "shop", "name": name, "annotations": {START: token} if token else None}
    return {"kind": "Rollout", "metadata": metadata, "spec": {"service": service}, "status": status}


def run(phase, trigger):
    return msgspec.to_builtins(RolloutRow(phase=phase, trigger=trigger, run_id="1"))


def status_of(tree, row, refusal="", now="then"):
    return render_rollout_status(tree, IN_EFFECT, row, start_error=refusal, findings=(), now_timestamp=now)


@pytest.mark.parametrize(
    ("phase", "succeeded"),
    [("awaiting-approval", "Unknown"), ("succeeded", "True"), ("rolled-back", "False"), ("aborted", "False")],
)
def test_the_condition_follows_the_phase_and_the_status_is_stable(phase, succeeded):
    status = status_of(rollout("a"), run(phase, "a"))
    assert (status["phase"], status["conditions"][1]["status"]) == (phase, succeeded)
    assert status_of(rollout("a", status=status), run(phase, "a"), now="later") == status


def test_a_token_starts_once_even_after_its_run_was_replaced():
    assert pending_trigger(rollout("a"), {}) == "a"
    assert not pending_trigger(rollout(""), run("succeeded", "a"))
    assert not pending_trigger(rollout("a"), run("rolled-back", "a"))
    tree = rollout("a", status=status_of(rollout("a"), run("rolled-back", "a")))
    for later in (run("aborted", "cli-1"), {}):
        assert not pending_trigger(rollout("a", status=status_of(tree, later)), later)
    assert status_of(tree, {})["phase"] == "rolled-back"


def test_a_rejected_start_does_not_show_the_previous_success():
    previous = run("succeeded", "a")
    status = status_of(rollout("b", status=status_of(rollout("a"), previous)), previous, "a drill is running")
    assert (status["phase"], status["message"], status["trigger"]) == ("pending", "a drill is running", "a")
    assert status["conditions"][1]["status"] == "Unknown"


def test_pending_rollouts_of_one_service_compete():
    pending = [rollout("a"), rollout("b", "web-v3"), rollout("c", "cart-v2", "cart")]
    assert conflicting_rollouts(pending) == {"shop/web-v2", "shop/web-v3"}
