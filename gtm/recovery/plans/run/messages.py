# SPDX-License-Identifier: Apache-2.0
"""The API's requests and responses for runs, and their wording. Clients import them without the planner."""

import math
from typing import Annotated, Literal

import msgspec

from gtm.model.ids import ClusterName, Sentence
from gtm.model.recovery_run import DataLoss, RecoveryRun, RecoveryStep
from gtm.recovery.switchover.messages import RunId


class RecoveryRequest(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Body of `POST recovery-runs/{namespace}/{name}`."""

    request_id: RunId
    """A random ID that the client chooses. Repeating a request with the same ID changes nothing."""
    action: Literal["start", "resume", "abort"] = "start"
    """Whether to start a run, or to resume or abort the unfinished one."""
    to: ClusterName = ""
    """The cluster to move to. Only for `start`."""
    fenced: tuple[ClusterName, ...] = ()
    """The clusters whose databases take no writes, also after a reboot."""
    accept_data_loss: bool = False
    """With a fenced source, continue although the loss is unknown or above the objective."""
    skip_step: bool = False
    """With `resume`, skip the failed hook or move. A check cannot be skipped."""
    is_rehearsal: bool = False
    """Whether a drill starts the run."""
    timeout_s: Annotated[float, msgspec.Meta(gt=0, le=86_400)] | None = None
    """The limit on each wait for a cluster. The default is 120."""
    version: str | None = None
    """The `version` of a dry run. The request is rejected if the plan changed or an operator acted since."""
    reason: Annotated[str, msgspec.Meta(max_length=1000)] = ""
    """The reason, for the audit log."""
    force: bool = False
    """Ignore the override lock, wait periods and unresponsive endpoints. Requires the admin role."""
    dry_run: bool = False
    """Only return the preview. All roles can do this."""


class RecoveryPreview(msgspec.Struct, frozen=True, kw_only=True):
    """What a request does."""

    run: RecoveryRun
    """The run after the request. It has already succeeded, and is not stored, if there is nothing to do."""
    version: str = ""
    """Identifies the state on which the preview is based."""
    steps: tuple[Sentence, ...] = ()
    """The remaining steps, in order."""
    warnings: tuple[Sentence, ...] = ()
    """What gtm cannot check or guarantee."""
    refused: tuple[Sentence, ...] = ()
    """Why the request would be rejected."""


class RecoveryProgress(msgspec.Struct, frozen=True, kw_only=True):
    """A plan's latest run."""

    run: RecoveryRun
    next_step: Sentence = ""
    """How to resume or abort it."""
    waiting: Sentence = ""
    """Why the managers cannot drive it, or why its abort has not taken effect yet."""


class HookLog(msgspec.Struct, frozen=True, kw_only=True):
    """The end of the log of the hook at which a run has stopped."""

    text: str = ""
    """Empty if there is no such hook or log."""


def describe_step(step: RecoveryStep) -> str:
    services = ", ".join(step.services)
    match step.action:
        case "run":
            return f"run the hook {step.hook} in {step.cluster}"
        case "move":
            return f"move {services} to {step.cluster}"
        case "close" | "open":
            return f"{step.action} {services} in {step.cluster}"
        case "check" if step.purpose == "primary":
            return f"check that {step.services[0]} can be demoted in {step.cluster} with the hook {step.hook}"
        case "check" if step.purpose == "verify":
            return (
                f"verify that {step.services[0]} is the primary in {step.cluster} with the hook {step.hook}"
            )
        case _:
            return f"{step.action} {step.services[0]} in {step.cluster} with the hook {step.hook}"


def describe_no_change(run: RecoveryRun) -> str:
    return f"{run.plan} is already in {run.target}. Nothing was changed."


def describe_loss(run: RecoveryRun, loss: DataLoss) -> str:
    limit_s = run.data_loss_objective_s
    objective = "no objective is set" if limit_s is None else f"objective: {limit_s:g} s"
    if loss.is_record_outdated:
        return (
            f"the data loss of {loss.service} is unknown, because gtm's record is outdated, and "
            f"{run.target} may lack every write that {run.source} took while it was active ({objective})"
        )
    if loss.until_now_s is None or loss.until_last_contact_s is None:
        return f"the data loss of {loss.service} is unknown, because its check gave no age ({objective})"
    return (
        f"{loss.service} loses up to {math.ceil(loss.until_last_contact_s)} s of writes if {run.source} "
        f"stopped at the last contact, and up to {math.ceil(loss.until_now_s)} s if it kept writing "
        f"({objective})"
    )
