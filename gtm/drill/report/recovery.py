# SPDX-License-Identifier: Apache-2.0
"""The part of a report that describes the runs of a RecoveryPlan."""

from collections.abc import Iterable

import msgspec

from gtm.model.ids import ClusterName
from gtm.model.recovery_run import RecoveryRun
from gtm.recovery.plans.run.messages import describe_step

RECOVERY_HEADERS = ("run", "step", "result", "time")


class RecoveryStepResult(msgspec.Struct, frozen=True, kw_only=True):
    """One step of a run."""

    description: str
    """What the step does."""
    state: str
    """`pending`, `running`, `succeeded`, `failed` or `skipped`."""
    duration_s: float | None
    """How long it took; null unless it has ended."""
    message: str
    """What it found, or why it failed."""


class RecoveryResult(msgspec.Struct, frozen=True, kw_only=True):
    """One run of a RecoveryPlan."""

    plan: str
    """The plan, as `namespace/name`."""
    source: ClusterName
    """The cluster that the application left."""
    target: ClusterName
    """The cluster to which it moved."""
    steps: tuple[RecoveryStepResult, ...]
    """The steps, in order."""
    outage_s: float | None
    """The measured outage; null unless the run succeeded."""
    outage_objective_s: float | None
    """The plan's `objectives.outage`."""

    @property
    def label(self) -> str:
        return f"{self.plan} to {self.target}"

    @property
    def outage_label(self) -> str:
        return f"outage of the run to {self.target}"

    @property
    def meets_objective(self) -> bool | None:
        if self.outage_s is None or self.outage_objective_s is None:
            return None
        return self.outage_s <= self.outage_objective_s


def recovery_result(run: RecoveryRun) -> RecoveryResult:
    steps = (
        RecoveryStepResult(
            description=describe_step(step),
            state=step.state,
            duration_s=None if step.duration_s is None else round(step.duration_s, 3),
            message=step.message,
        )
        for step in run.steps
        if step.attempts or not step.purpose
    )
    return RecoveryResult(
        plan=run.plan,
        source=run.source,
        target=run.target,
        steps=tuple(steps),
        outage_s=run.outage_s,
        outage_objective_s=run.outage_objective_s,
    )


def describe_outage(result: RecoveryResult) -> str:
    measured = "not measured" if result.outage_s is None else f"{result.outage_s:.2f} s"
    objective = "none" if result.outage_objective_s is None else f"{result.outage_objective_s:g} s"
    return f"{measured} (objective: {objective})"


def recovery_rows(results: Iterable[RecoveryResult]) -> list[tuple[str, str, str, str]]:
    """Return a row under `RECOVERY_HEADERS` for each step and each outage."""
    rows = []
    for result in results:
        for step in result.steps:
            duration = "-" if step.duration_s is None else f"{step.duration_s:.2f} s"
            rows.append((result.label, step.description, step.state, duration))
        verdict = {True: "met", False: "missed", None: "-"}[result.meets_objective]
        rows.append((result.label, "outage", verdict, describe_outage(result)))
    return rows
