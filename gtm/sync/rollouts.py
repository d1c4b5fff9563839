# SPDX-License-Identifier: Apache-2.0
"""Decides which Rollout objects start a run, and builds their `status`. Pure.

Each new value of the annotation `gtm.internal/start` starts one run. The value is remembered in the object's
status as well as in the run, because a service keeps only its latest run.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Literal

from gtm.api.views.rollouts import NOT_STARTED
from gtm.model.document.status import RolloutStatus
from gtm.model.rollout import RolloutPhase
from gtm.sync.reconcile import SyncResult, Tree, key_of
from gtm.sync.status import accepted_condition, condition

START = "gtm.internal/start"
PENDING = "pending"
"""The phase of an object whose annotation has not started a run yet."""
_RESULTS: Mapping[str, Literal["True", "False"]] = {
    RolloutPhase.SUCCEEDED: "True",
    RolloutPhase.ROLLED_BACK: "False",
    RolloutPhase.ABORTED: "False",
}


def rollout_name(tree: Tree) -> str:
    """Return the object's `namespace/name`."""
    key = key_of(tree)
    return f"{key.namespace}/{key.name}"


def pending_trigger(tree: Tree, row: Tree) -> str:
    """Return the annotation's value if it has not started a run yet, or else ''."""
    trigger = _annotation(tree)
    return "" if trigger in (row.get("trigger"), (tree.get("status") or {}).get("trigger")) else trigger


def competing(pending: Sequence[Tree]) -> set[str]:
    """Return the pending objects that share a service. None may start, because no order is defined."""
    services = {
        rollout_name(manifest): (key_of(manifest).namespace, manifest["spec"]["service"])
        for manifest in pending
    }
    counts = Counter(services.values())
    return {name for name, service in services.items() if counts[service] > 1}


def render_rollout_status(
    tree: Tree, verdict: SyncResult, row: Tree, *, refusal: str, findings: Sequence[str], now: str
) -> Tree:
    """Return the object's new `status`. `refusal` says why its annotation could not start a run."""
    before = tree.get("status") or {}
    fields = {"phase": NOT_STARTED, "trigger": before.get("trigger", "")}
    if row.get("run_id"):
        fields |= {
            "phase": row["phase"],
            "message": row["message"],
            "runId": row["run_id"],
            "wave": f"{row['wave']}/{len(row['waves'])}",
            "step": f"{row['step']}/{len(row['steps'])}",
            "weight": f"{row['weight']}%",
        }
        if row["trigger"] and row["trigger"] == _annotation(tree):
            fields["trigger"] = row["trigger"]
    elif before.get("phase") in _RESULTS:  # a later rollout of the service has replaced the run
        fields |= {
            name: before.get(name, "") for name in ("phase", "message", "runId", "wave", "step", "weight")
        }
    if pending_trigger(tree, row):
        fields |= {"phase": PENDING, "message": refusal or verdict.message}
    phase, message = fields["phase"], fields.get("message", "")
    reason = phase.title().replace("-", "")
    succeeded = condition(tree, "Succeeded", _RESULTS.get(phase, "Unknown"), reason, message, now)
    conditions = (accepted_condition(tree, verdict, now), succeeded)
    status = RolloutStatus.model_validate({**fields, "conditions": conditions, "findings": findings})
    return status.model_dump(mode="json", by_alias=True)


def _annotation(manifest: Tree) -> str:
    return str(((manifest.get("metadata") or {}).get("annotations") or {}).get(START, ""))
