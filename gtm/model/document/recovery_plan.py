# SPDX-License-Identifier: Apache-2.0
"""The `RecoveryPlan` resource: the steps that move an application between two clusters (ADR 0049)."""

from typing import Literal, Self

from pydantic import Field, model_validator

from gtm.model.document_base import (
    Label,
    NamespacedBase,
    OwnDocumentBase,
    Part,
    raise_validation_errors,
    reject_duplicates,
)
from gtm.model.ids import ServiceKey
from gtm.model.syntax.quantity import Duration

_DAY_S = 86_400.0


class RecoveryObjectivesPart(Part):
    """How much a recovery may cost."""

    data_loss: Duration | None = Field(default=None, ge=0, le=30 * _DAY_S)
    """How old the standby's newest data may be (RPO). Without it, an operator must accept every loss."""
    outage: Duration | None = Field(default=None, gt=0, le=30 * _DAY_S)
    """How long the application may be unavailable (RTO). Reports compare the measured outage with it."""


class RunStepPart(Part):
    """Runs a hook in the target cluster."""

    hook: Label
    """A hook with the role `run`."""


class SwitchoverStepPart(Part):
    """Closes a single-active service and its group, moves the database's primary, and opens the target."""

    service: Label
    """A GlobalService with `routing.singleActive: manual`, in the plan's namespace."""
    check: Label
    """The hook that checks the standby and prints the age of its newest data."""
    demote: Label | None = None
    """The hook that stops writes in the old cluster. Omit it if `promote` does that too."""
    promote: Label
    """The hook that makes the target's database take writes."""


class MoveStepPart(Part):
    """Drains services in the old cluster, until a run in the other direction."""

    services: tuple[Label, ...] = Field(min_length=1, max_length=50)
    """GlobalServices without `routing.singleActive`, in the plan's namespace."""


class RecoveryStepPart(Part):
    """One step. Set exactly one field."""

    run: RunStepPart | None = None
    switchover: SwitchoverStepPart | None = None
    move: MoveStepPart | None = None

    @model_validator(mode="after")
    def _has_one_action(self) -> Self:
        if sum(action is not None for action in (self.run, self.switchover, self.move)) != 1:
            raise ValueError("set exactly one of run, switchover and move; start each step with a dash")
        return self


class RecoveryPlanSpec(Part):
    """The two clusters, the objectives and the steps."""

    clusters: tuple[Label, ...] = Field(min_length=2, max_length=2)
    """The two clusters. The plan works in either direction."""
    objectives: RecoveryObjectivesPart = RecoveryObjectivesPart()
    steps: tuple[RecoveryStepPart, ...] = Field(min_length=1, max_length=30)
    """The steps, which run in order."""
    check_interval: Duration = Field(default=300.0, ge=1, le=_DAY_S)
    """How often each `check` hook runs at the standby."""
    allow_scheduled_drills: bool = False
    """Let scheduled drills run this plan there and back. Each direction interrupts writes."""

    @property
    def switchovers(self) -> list[SwitchoverStepPart]:
        return [step.switchover for step in self.steps if step.switchover]

    @property
    def moved_services(self) -> list[str]:
        return [name for step in self.steps if step.move for name in step.move.services]

    @property
    def hooks(self) -> list[tuple[str, str]]:
        """The name and role of each hook, without duplicates."""
        hooks = [(step.run.hook, "run") for step in self.steps if step.run]
        for step in self.switchovers:
            hooks += [(step.check, "check"), (step.demote or "", "demote"), (step.promote, "promote")]
        return [hook for hook in dict.fromkeys(hooks) if hook[0]]

    def other_cluster(self, cluster: str) -> str:
        return self.clusters[1] if cluster == self.clusters[0] else self.clusters[0]

    @model_validator(mode="after")
    def _is_consistent(self) -> Self:
        reject_duplicates("clusters", self.clusters)
        reject_duplicates("steps", [*(step.service for step in self.switchovers), *self.moved_services])
        roles = dict(self.hooks)
        raise_validation_errors(
            [
                f"steps: the hook {name} is used as {role} and as {roles[name]}, but a hook has one role"
                for name, role in self.hooks
                if roles[name] != role
            ]
        )
        return self


class RecoveryPlan(OwnDocumentBase, NamespacedBase):
    """The steps that move an application and its database to the other of two clusters."""

    kind: Literal["RecoveryPlan"] = "RecoveryPlan"
    spec: RecoveryPlanSpec

    @property
    def plan_key(self) -> ServiceKey:
        """The plan's namespace and name, which identify its latest run."""
        return self.service_key(self.metadata.name)

    def service_key(self, name: str) -> ServiceKey:
        return ServiceKey(self.metadata.namespace or "", name)
