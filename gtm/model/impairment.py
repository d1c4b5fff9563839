# SPDX-License-Identifier: Apache-2.0
"""The ledger record of a gray failure, and the sentences that describe it.

`gtm.health.gray_failure` measures an impairment, and `gtm.health.shift_steps` moves it through its states.
"""

from collections.abc import Mapping
from enum import StrEnum

import msgspec

from gtm.model.ids import ClusterName, PlanTime, WholePercent

PlanTimeAndPenalty = tuple[float, float]
"""A plan time, and the flap damping penalty at that time."""


class ImpairmentState(StrEnum):
    """The stage that a gray failure has reached."""

    BASELINE = "baseline"
    SUSPECT = "suspect"
    COMPARING = "comparing"
    IMPAIRED = "impaired"
    RECOVERING = "recovering"
    RECOVERED = "recovered"


class Symptom(StrEnum):
    """What is wrong with an impaired cluster's responses."""

    ERRORS = "errors"
    LATENCY = "latency"


class ShiftBlocker(StrEnum):
    """Why traffic does not shift away from an impaired cluster."""

    ALERT_ONLY = "alert-only"
    FORCED_UP = "forced-up"
    NO_CAPACITY = "no-capacity"
    TOO_MANY = "too-many"
    FOLLOWED = "followed"
    PEERS_DEGRADED = "peers-degraded"
    ONE_CALLER = "one-caller"
    ONE_SUBSET = "one-subset"


BLOCKER_SENTENCES = {
    ShiftBlocker.ALERT_ONLY: "routing.grayFailure.action is alert",
    ShiftBlocker.FORCED_UP: "the cluster is forced up",
    ShiftBlocker.NO_CAPACITY: "the other clusters lack the capacity",
    ShiftBlocker.TOO_MANY: "too many clusters are impaired",
    ShiftBlocker.FOLLOWED: "a shift was undone, because the problem followed the traffic",
    ShiftBlocker.PEERS_DEGRADED: "the clusters that would take it are no better",
    ShiftBlocker.ONE_CALLER: "only one class of callers gets errors",
    ShiftBlocker.ONE_SUBSET: "only one subset is affected, and no other cluster shows that it works",
}


class ImpairmentEvidence(msgspec.Struct, frozen=True, kw_only=True):
    """A cluster's traffic beside the other clusters' traffic."""

    symptom: Symptom = Symptom.ERRORS
    """Which of the numbers led to the decision."""
    attempts: int = 0
    """Size of the cluster's sample."""
    requests_per_second: float = 0.0
    """The cluster's request rate."""
    error_ratio: float = 0.0
    """Failed fraction of the cluster's attempts."""
    latency_ms: float | None = None
    """The cluster's 90th percentile of latency, or null if it is unknown."""
    peer_attempts: int = 0
    """Size of the other clusters' sample."""
    peer_error_ratio: float = 0.0
    """Failed fraction of the other clusters' attempts."""
    peer_latency_ms: float | None = None
    """The other clusters' 90th percentile of latency, or null if it is unknown."""

    def __str__(self) -> str:
        if self.symptom is Symptom.LATENCY:
            own = f"p90 latency is {self.latency_ms or 0:.0f} ms over {self.attempts} requests"
            peers = f"{self.peer_latency_ms or 0:.0f} ms over {self.peer_attempts}"
        else:
            own = f"{100 * self.error_ratio:.1f} % of {self.attempts} requests failed"
            peers = f"{100 * self.peer_error_ratio:.1f} % of {self.peer_attempts}"
        return f"{own}, against {peers if self.peer_attempts else 'no requests'} in the other clusters"


class Impairment(msgspec.Struct, frozen=True, kw_only=True):
    """The gray failure of one service in one cluster. The API gives its plan times as Unix times."""

    state: ImpairmentState = ImpairmentState.SUSPECT
    """`baseline`: the usual numbers of a healthy cluster. `suspect`: not confirmed yet.
    `comparing`: idle clusters get some of its traffic, so that they can be compared with it. `impaired`:
    confirmed. `recovering`: healthy again, and waiting or ramping up. `recovered`: remembered for damping."""
    since: PlanTime = 0.0
    """Plan time at which the state began."""
    evidence: ImpairmentEvidence = ImpairmentEvidence()
    """The numbers at the time of the decision."""
    percent: int = 100
    """Percentage of its usual share that the cluster keeps."""
    stepped_at: PlanTime = 0.0
    """Plan time at which `percent` or `blocker` last changed."""
    trickle: WholePercent = 100
    """The percentage at which the shift ends."""
    blocker: ShiftBlocker | None = None
    """Why traffic does not shift, or null if nothing prevents it."""
    unsure_since: PlanTime | None = None
    """Plan time since which the cluster's sample has been too small for a decision, or null."""
    slower_since: PlanTime | msgspec.UnsetType = msgspec.UNSET
    """Plan time since which a healthy cluster has been slower than usual."""
    relapses: int = 0
    """How often the cluster was impaired again during or soon after its return."""
    penalty: PlanTimeAndPenalty | None = None
    """The plan time of the last shift and the flap damping penalty at that time, or null."""
    undos: int = 0
    """How often a shift or a comparison was undone because the receiving clusters were no better."""
    retry_at: PlanTime | None = None
    """Plan time from which an undone shift or comparison may be tried again, or null."""
    usual_latency_ms: float | None = None
    """The cluster's usual 90th percentile of latency, or null if it is unknown."""
    failback_approved: bool | msgspec.UnsetType = msgspec.UNSET
    """Whether an operator has ended the wait for failback. The approval ends with the state."""

    @property
    def is_confirmed(self) -> bool:
        """Whether the cluster is impaired or has not fully returned yet."""
        return self.state in (ImpairmentState.IMPAIRED, ImpairmentState.RECOVERING)

    @property
    def effect(self) -> str:
        """A phrase that says what happens to the cluster's traffic."""
        if self.percent < 100:
            return f"it keeps {self.percent} % of its share"
        if self.blocker is not None:
            return f"its traffic stays: {BLOCKER_SENTENCES[self.blocker]}"
        return "it keeps its whole share"


def describe_impairment_changes(
    recorded: Mapping[ClusterName, Impairment], proposed: Mapping[ClusterName, Impairment]
) -> list[str]:
    """Return a line for each cluster whose record ends or changes."""
    ended = [f"{name} has no gray failure" for name in recorded if name not in proposed]
    changed = [
        f"{name} gray failure is {impairment.state}: {impairment.evidence}; {impairment.effect}"
        for name, impairment in proposed.items()
        if recorded.get(name) != impairment
    ]
    return ended + changed
