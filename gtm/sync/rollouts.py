# SPDX-License-Identifier: Apache-2.0
"""Decides which Rollout objects start a run, and builds their `status`. Pure.

Each new value of the annotation `gtm.internal/start` starts one run. The value is remembered in the object's
status as well as in the run, because a service keeps only its latest run.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Literal

from gtm.control.writes.sync_copies import annotations_of, copies_of
from gtm.model.document.status import RolloutStatus
from gtm.model.rollout import RolloutPhase
from gtm.model.rollout_rows import NOT_STARTED
from gtm.sync.reconcile import JsonObject, ObjectSyncResult, key_of
from gtm.sync.status import accepted_condition, condition, generation_of, readiness_conditions

START = "gtm.internal/start"
PENDING = "pending"
"""The phase of an object whose annotation has not started a run yet."""
_RESULTS: Mapping[str, Literal["True", "False"]] = {
    RolloutPhase.SUCCEEDED: "True",
    RolloutPhase.ROLLED_BACK: "False",
    RolloutPhase.ABORTED: "False",
}


def rollout_name(manifest: JsonObject) -> str:
    """Return the object's `namespace/name`."""
    key = key_of(manifest)
    return f"{key.namespace}/{key.name}"


def pending_trigger(manifest: JsonObject, latest_run_json: JsonObject) -> str:
    """Return the annotation's value if it has not started a run yet, or else ''."""
    trigger = _start_annotation(manifest)
    return (
        ""
        if trigger in (latest_run_json.get("trigger"), (manifest.get("status") or {}).get("trigger"))
        else trigger
    )


def with_recorded_trigger(
    manifest: JsonObject, stored_resource: JsonObject, latest_run_json: JsonObject
) -> JsonObject:
    """Mark the annotation's value as used if any copy used it for a run that has since been replaced."""
    trigger = _start_annotation(manifest)
    was_used = trigger and any(copy.trigger == trigger for copy in copies_of(stored_resource).values())
    if not was_used or latest_run_json.get("run_id"):
        return manifest
    return {**manifest, "status": {**(manifest.get("status") or {}), "trigger": trigger}}


def conflicting_rollouts(rollouts_to_start: Sequence[JsonObject]) -> set[str]:
    """Return the pending objects that share a service. None may start, because no order is defined."""
    services = {
        rollout_name(manifest): (key_of(manifest).namespace, manifest["spec"]["service"])
        for manifest in rollouts_to_start
    }
    counts = Counter(services.values())
    return {name for name, service in services.items() if counts[service] > 1}


def render_rollout_status(
    manifest: JsonObject,
    result: ObjectSyncResult,
    latest_run_json: JsonObject,
    *,
    start_error: str,
    findings: Sequence[str],
    now_timestamp: str,
) -> JsonObject:
    """Return the object's new `status`. `start_error` says why its annotation could not start a run."""
    before = manifest.get("status") or {}
    fields = {"phase": NOT_STARTED, "trigger": before.get("trigger", "")}
    if latest_run_json.get("run_id"):
        fields |= {
            "phase": latest_run_json["phase"],
            "message": latest_run_json["message"],
            "runId": latest_run_json["run_id"],
            "wave": f"{latest_run_json['wave']}/{len(latest_run_json['waves'])}",
            "step": f"{latest_run_json['step']}/{len(latest_run_json['steps'])}",
            "weight": f"{latest_run_json['weight']}%",
        }
        if latest_run_json["trigger"] and latest_run_json["trigger"] == _start_annotation(manifest):
            fields["trigger"] = latest_run_json["trigger"]
    elif before.get("phase") in _RESULTS:  # a later rollout of the service has replaced the run
        fields |= {
            name: before.get(name, "") for name in ("phase", "message", "runId", "wave", "step", "weight")
        }
    if pending_trigger(manifest, latest_run_json):
        fields |= {"phase": PENDING, "message": start_error or result.message}
    phase, message = fields["phase"], fields.get("message", "")
    reason = phase.title().replace("-", "")
    succeeded = condition(
        manifest, "Succeeded", _RESULTS.get(phase, "Unknown"), reason, message, now_timestamp
    )
    accepted = accepted_condition(manifest, result, now_timestamp)
    conditions = (accepted, succeeded, *readiness_conditions(manifest, result, now_timestamp))
    fields["observedGeneration"] = generation_of(manifest)
    status = RolloutStatus.model_validate({**fields, "conditions": conditions, "findings": findings})
    return status.model_dump(mode="json", by_alias=True)


def _start_annotation(manifest: JsonObject) -> str:
    return annotations_of(manifest).get(START, "")
