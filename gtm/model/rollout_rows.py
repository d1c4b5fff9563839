# SPDX-License-Identifier: Apache-2.0
"""The rows of rollouts that the API publishes and commands decode."""

import msgspec

from gtm.model.ids import ClusterName, FractionOfOne, OneBasedIndex, ServiceName, WholePercent
from gtm.model.rollout import PauseCause, RolloutLimits, RolloutStep

NOT_STARTED = "not-started"


class VersionRow(msgspec.Struct, frozen=True, kw_only=True):
    """One version, and the requests that the checks compare: the latest window, or the one that failed."""

    name: str = ""
    """The subset, or the clusters."""
    requests: int = 0
    """Estimated number of requests."""
    success_rate: FractionOfOne | None = None
    """The fraction of requests that succeeded. Null without requests."""
    latency_ms: float | None = None
    """Latency at `checks.latency_percentile`. Null if it is unknown."""
    client_error_ratio: FractionOfOne | None = None
    """The fraction of requests that got a 4xx response. Null if it is unknown."""
    unanswered_ratio: FractionOfOne | None = None
    """The fraction of requests that had no response after 4 s. Null if it is unknown."""
    abandoned_ratio: FractionOfOne | None = None
    """The fraction of requests whose caller left before the response ended. Null if it is unknown."""


class WaveRow(msgspec.Struct, frozen=True, kw_only=True):
    """One wave of a rollout."""

    clusters: tuple[str, ...] = ()
    """The clusters of the wave."""
    weight: int = 0
    """The percentage of the wave's traffic that the rollout assigns to the new version."""
    approval: bool = False
    """Whether the wave ends with an approval."""


class RolloutEventRow(msgspec.Struct, frozen=True, kw_only=True):
    """A change of phase or step."""

    number: OneBasedIndex = 0
    """Position among the run's events, from 1."""
    after_s: float = 0.0
    """Seconds since the run started."""
    message: str = ""
    """What happened."""


class RolloutRow(msgspec.Struct, frozen=True, kw_only=True):
    """A Rollout and its latest run. A service keeps only one run, that of its latest rollout."""

    name: str = ""
    """The Rollout, as `namespace/name`."""
    service: ServiceName = ""
    """The service, as `namespace/name`."""
    phase: str = NOT_STARTED
    """not-started, progressing, paused, awaiting-approval, succeeded, rolled-back or aborted."""
    active: bool = False
    """Whether the run has started and not ended."""
    pause_cause: PauseCause | None = None
    """Why the run is paused. Only `operator` needs a resume."""
    message: str = ""
    """The reason for the phase."""
    run_id: str = ""
    """Identifies the run."""
    trigger: str = ""
    """The token with which the run was started."""
    owner: str = ""
    """Who started the run."""
    reason: str = ""
    """Why the run was started."""
    wave: OneBasedIndex = 0
    """The current wave, from 1."""
    step: OneBasedIndex = 0
    """The current step of the wave, from 1."""
    weight: int = 0
    """The percentage of the current wave's traffic that the rollout assigns to the new version."""
    baked_s: float = 0.0
    """How long the current step has been observed."""
    step_requests: int = 0
    """Estimated number of requests that the new version has served in the current step."""
    actual_weights: dict[ClusterName, WholePercent] = {}
    """The new subset's percentage in each cluster where failed endpoints change it. Lists omit this."""
    elapsed_s: float = 0.0
    """Seconds from the start to the end of the run, or to the present."""
    planned_s: float = 0.0
    """The sum of all bake times."""
    waves: tuple[WaveRow, ...] = ()
    """All waves."""
    steps: tuple[RolloutStep, ...] = ()
    """The steps of each wave."""
    checks: RolloutLimits = RolloutLimits()
    """The limits that the new version must stay within."""
    old: VersionRow = VersionRow()
    new: VersionRow = VersionRow()
    events: tuple[RolloutEventRow, ...] = ()
    """The last 50 events, oldest first. Lists omit them."""
    stale: bool = False
    """Whether this is the last known state, because etcd is unreachable."""
