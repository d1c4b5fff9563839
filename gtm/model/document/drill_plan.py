# SPDX-License-Identifier: Apache-2.0
"""The `DrillPlan` resource: a chaos experiment with its faults, probes and safety checks.

The keys title, steady-state-hypothesis, method and rollbacks come from Chaos Toolkit. gtm adds guards,
phases, expect and schedule. gtm.drill runs the plans.
"""

import datetime as dt
from collections.abc import Iterable
from typing import Annotated, Literal, Self

from pydantic import Field, model_validator

from gtm.model.document import drill_probe
from gtm.model.document.drill_recovery import RecoveryFault
from gtm.model.document_base import ClusterWideBase, Label, Part, raise_validation_errors
from gtm.model.syntax.quantity import Duration, Fraction

RANDOM = "random"
"""Cluster name that selects, when the drill starts, a random cluster that passes the safety checks."""
DAY_S = 86_400.0
_SERVICE = r"^([a-z0-9-]+/[a-z0-9-]+)?$"
_CLOCK = r"^([01][0-9]|2[0-3]):[0-5][0-9]$"
Day = Literal["mon", "tue", "wed", "thu", "fri", "sat", "sun"]
TimeOfDayText = Annotated[str, Field(pattern=_CLOCK)]
UrlPath = Annotated[str, Field(pattern=r"^/[A-Za-z0-9/._~-]*$", max_length=200)]
HttpProvider = drill_probe.HttpProvider


class DrainFault(Part):
    """Drain a cluster as an operator would. `phases` sets how much traffic is drained."""

    type: Literal["gtm"] = "gtm"
    fault: Literal["drain"]
    cluster: Label
    """The cluster, or `random`."""
    service: str = Field(default="", pattern=_SERVICE)
    """Limit the fault to this service (`namespace/name`). The default is all services."""


class WithdrawFault(Part):
    """Take a cluster out of rotation immediately. It is not even used as a fallback."""

    type: Literal["gtm"] = "gtm"
    fault: Literal["withdraw"]
    cluster: Label
    """The cluster, or `random`."""
    side: Literal["public", "ingress"] | None = None
    """`public` removes the cluster from DNS. `ingress` stops traffic from other clusters. The default is
    both."""
    service: str = Field(default="", pattern=_SERVICE)
    """Limit the fault to this service (`namespace/name`). The default is all services."""


class ProcessFault(Part):
    """Kill or pause processes. A lab supports every process type. Elsewhere, the cluster's agent can kill
    gateway and backend pods or pause itself, if its settings allow that."""

    type: Literal["gtm"] = "gtm"
    fault: Literal["kill", "pause"]
    process: Literal["gateway", "backend", "agent", "manager", "dns", "etcd"]
    """Type of process."""
    cluster: Label | None = None
    """Limit the fault to this cluster's site. The default is all sites."""
    count: Literal["one", "leader", "all"] = "all"
    """How many of the matching processes are affected. `leader` selects the etcd leader."""
    service: str = Field(default="", pattern=_SERVICE)
    """Limit the fault to this service's backends (`namespace/name`). The default is all services. Not
    supported in a lab."""

    @model_validator(mode="after")
    def _check_process_fields(self) -> Self:
        errors = []
        if self.count == "leader" and self.process != "etcd":
            errors.append("count: only etcd has a leader")
        if self.service and self.process != "backend":
            errors.append("service: can only be set with process backend")
        raise_validation_errors(errors)
        return self


class FreezeFault(Part):
    """Freeze a cluster's health reports while its agent keeps sending heartbeats. Other clusters then see new
    failures only through their own requests. The agent's settings must allow this fault."""

    type: Literal["gtm"] = "gtm"
    fault: Literal["freeze"]
    cluster: Label
    """The cluster whose reports are frozen."""


class DelayFault(Part):
    """Delay requests at a cluster's gateways. The agent's settings must allow this fault."""

    type: Literal["gtm"] = "gtm"
    fault: Literal["delay"]
    cluster: Label
    """The cluster whose gateways delay requests."""
    latency: Duration = Field(gt=0, le=60)
    """Delay added to each request."""
    share: Fraction = Field(default=1.0, gt=0, le=1)
    """Fraction of requests to delay."""


class ErrorFault(Part):
    """Fail requests at a cluster's gateways. The agent's settings must allow this fault."""

    type: Literal["gtm"] = "gtm"
    fault: Literal["error"]
    cluster: Label
    """The cluster whose gateways fail requests."""
    status: int = Field(default=503, ge=400, le=599)
    """The HTTP status."""
    share: Fraction = Field(default=1.0, gt=0, le=1)
    """Fraction of requests to fail."""


class CutFault(Part):
    """Partition a cluster from other clusters. External clients can still reach it.

    In a lab started by root, nftables cuts the links for every process, including gateways, the agent and
    etcd. Elsewhere, the gateways at both ends reject each other's traffic, if their agents' settings allow
    it.
    """

    type: Literal["gtm"] = "gtm"
    fault: Literal["cut"]
    cluster: Label
    """The cluster to partition."""
    peer: Label | None = None
    """Cut only the link to this cluster. The default is all other clusters."""

    @model_validator(mode="after")
    def _has_two_ends(self) -> Self:
        raise_validation_errors(
            [f"peer: {self.peer} is the cluster itself"] if self.peer == self.cluster else []
        )
        return self

    def clusters_cut_off(self, viewpoint_cluster: str, all_clusters: Iterable[str]) -> tuple[str, ...]:
        """Return the clusters that this fault cuts off from `viewpoint_cluster`."""
        if viewpoint_cluster == self.cluster:
            return tuple(
                name for name in all_clusters if name != viewpoint_cluster and self.peer in {None, name}
            )
        return (self.cluster,) if self.peer in {None, viewpoint_cluster} else ()


class TrustFault(Part):
    """Make a cluster's agent publish a wrong trust bundle. Needs a lab that runs on this machine."""

    type: Literal["gtm"] = "gtm"
    fault: Literal["trust"]
    cluster: Label
    """The cluster whose trust bundle is replaced."""
    anchors: Literal["expired", "older"]
    """`expired`: an expired copy of the current root CA. `older`: a root CA from before the last rotation."""


class ClockFault(Part):
    """Restart processes with their clock set ahead. Needs libfaketime and a lab that runs on this machine."""

    type: Literal["gtm"] = "gtm"
    fault: Literal["clock"]
    process: Literal["agent", "manager", "dns"]
    """Type of process."""
    cluster: Label | None = None
    """Limit the fault to this cluster's site. The default is all sites."""
    count: Literal["one", "all"] = "all"
    """How many of the matching processes are affected."""
    ahead: Duration = Field(default=3600.0, gt=0, le=DAY_S)
    """How far the clock is set ahead."""


class BackendFault(Part):
    """Make the lab's backends slow, limit their capacity, or make them fail requests. Their health checks
    keep passing. Needs a lab that runs on this machine."""

    type: Literal["gtm"] = "gtm"
    fault: Literal["backend"]
    cluster: Label | None = None
    """Only the backends of this cluster; by default those of all clusters."""
    service: str = Field(default="", pattern=_SERVICE)
    """Only requests for this service (`namespace/name`); by default those for all services."""
    subset: Literal["v1", "v2"] | None = None
    """Only the endpoints with this `version` label; by default both versions."""
    path: UrlPath | None = None
    """Only requests for this URL path, which get a queue of their own; by default all requests."""
    service_time: Duration = Field(default=0.0, le=60)
    """Time that a backend works on each request."""
    concurrency: int | None = Field(default=None, ge=1, le=10_000)
    """Requests that each backend process serves at once; by default unlimited. Other requests queue, and are
    served even after their caller has left."""
    error_rate: Fraction = Field(default=0.0, ge=0, le=1)
    """Share of requests that fail."""
    status: int = Field(default=503, ge=400, le=599)
    """HTTP status of a failed request."""

    @model_validator(mode="after")
    def _has_an_effect(self) -> Self:
        errors = []
        if self.concurrency and not self.service_time:
            errors.append("concurrency: has no effect without serviceTime; set both")
        elif not self.service_time and not self.error_rate:
            errors.append("serviceTime: the fault has no effect; set serviceTime or errorRate")
        if self.path == "/healthz":
            errors.append("path: health checks are exempt; use `fault: kill` or `fault: pause` to fail them")
        raise_validation_errors(errors)
        return self


class LoadFault(Part):
    """Send extra GET requests through the egress listeners at a fixed rate, however slow the responses are.
    The callers never retry. Needs a lab that runs on this machine."""

    type: Literal["gtm"] = "gtm"
    fault: Literal["load"]
    requests_per_second: float = Field(ge=0.1, le=200)
    """Rate from each source cluster."""
    source: Label | None = None
    """The cluster that the callers are in; by default every cluster."""
    service: str = Field(default="shop/web", pattern=r"^[a-z0-9-]+/[a-z0-9-]+$")
    """The service to call (`namespace/name`)."""
    path: UrlPath = "/"
    """The URL path to request."""
    duration: Duration | None = Field(default=None, gt=0, le=DAY_S)
    """How long to send; by default until the last phase ends."""
    timeout: Duration = Field(default=8.0, gt=0, le=20)
    """How long a caller waits for a response."""
    expected_status: int = Field(default=200, ge=200, le=599)
    """A request succeeds if a backend responds with this HTTP status."""


class SwitchoverFault(Part):
    """Switch a single-active service over, and back when the drill ends. Needs `gtm drill run --run`."""

    type: Literal["gtm"] = "gtm"
    fault: Literal["switchover"]
    service: str = Field(pattern=r"^[a-z0-9-]+/[a-z0-9-]+$")
    """The service (`namespace/name`). Its whole group moves."""
    cluster: Label
    """The active cluster."""
    to: Label
    """The cluster to open."""


LabFault = TrustFault | ClockFault | BackendFault | LoadFault
DrillFault = (
    DrainFault | WithdrawFault | ProcessFault | FreezeFault | DelayFault | ErrorFault | CutFault | LabFault
) | (SwitchoverFault | RecoveryFault)
AgentFault = Literal["pause-agent", "freeze", "kill-gateway", "kill-backend", "delay", "error", "cut"]
"""The faults that agents can inject, by their names in the agent settings."""


def agent_fault_name(fault: DrillFault, *, in_lab: bool = False) -> AgentFault | None:
    """Return the agent's name for a fault, or None if agents do not inject it.

    A lab kills, pauses and restarts its own processes, and cuts whole links itself.
    """
    if isinstance(fault, FreezeFault | DelayFault | ErrorFault) or (
        isinstance(fault, CutFault) and not in_lab
    ):
        return fault.fault
    if in_lab or not isinstance(fault, ProcessFault):
        return None
    names: dict[tuple[str, str], AgentFault] = {
        ("pause", "agent"): "pause-agent",
        ("kill", "gateway"): "kill-gateway",
        ("kill", "backend"): "kill-backend",
    }
    return names.get((fault.fault, fault.process))


class PausesPart(Part):
    """Time to wait around an activity."""

    before: Duration = Field(default=0.0, le=DAY_S)
    """Pause before the activity."""
    after: Duration = Field(default=0.0, le=DAY_S)
    """Pause after the activity."""


class ActionPart(Part):
    """One fault to inject."""

    type: Literal["action"] = "action"
    name: str = Field(min_length=1, max_length=200)
    """Description of the action."""
    provider: Annotated[DrillFault, Field(discriminator="fault")]
    """The fault. `fault` selects its kind, and with that its other fields."""
    pauses: PausesPart = PausesPart()


class ServiceProvider(Part):
    """Checks that the plan has a healthy cluster for every source of a service."""

    type: Literal["gtm"]
    service: str = Field(pattern=r"^[a-z0-9-]+/[a-z0-9-]+$")
    """The service (`namespace/name`)."""


class ProbePart(Part):
    """A check that must pass before, during and after the drill. It runs once per second."""

    type: Literal["probe"] = "probe"
    name: str = Field(min_length=1, max_length=200)
    """Description of the check."""
    tolerance: int | bool | tuple[int, ...] = 200
    """Expected result: one or more status codes for `http`, or true for `gtm`."""
    misses: int = Field(default=1, ge=1, le=100)
    """Number of consecutive failures that abort the drill."""
    provider: Annotated[HttpProvider | ServiceProvider, Field(discriminator="type")]
    """An `http` request from the drill's runner, or a `gtm` check of a service."""

    @model_validator(mode="after")
    def _check_tolerance(self) -> Self:
        if isinstance(self.provider, HttpProvider) and isinstance(self.tolerance, bool):
            raise_validation_errors(
                ["tolerance: an http probe needs a status, such as 200, or a list of them"]
            )
        return self


class HypothesisPart(Part):
    """The steady state. It also requires a heartbeat from every agent and no related incident."""

    title: str = ""
    """Description of the steady state."""
    probes: tuple[ProbePart, ...] = Field(default=(), max_length=50)


class CallPart(Part):
    """A request sent after traffic is restored, such as a notification. Restoring traffic is automatic."""

    type: Literal["action"] = "action"
    name: str = Field(min_length=1, max_length=200)
    """Description of the action."""
    provider: HttpProvider

    @model_validator(mode="after")
    def _is_plain(self) -> Self:
        raise_validation_errors([f"provider.{name}: requires a probe" for name in self.provider.check_fields])
        return self


class GuardsPart(Part):
    """Safety checks, evaluated against the forecast before the drill and before each phase."""

    minimum_clusters: int = Field(default=1, ge=1, le=1000)
    """Minimum number of clusters that must remain unaffected."""
    max_utilisation: Fraction = Field(default=1.0, gt=0, le=10)
    """Highest load of a remaining cluster, as a share of its limit."""
    max_moved: Fraction = Field(default=1.0, gt=0, le=1)
    """Largest fraction of all traffic that may move (the blast radius)."""


class PhasePart(Part):
    """One stage of the drill."""

    share: Fraction = Field(default=1.0, gt=0, le=1)
    """Total fraction drained in this phase. Faults other than drains take full effect in the first phase."""
    hold: Duration = Field(default=10.0, gt=0, le=DAY_S)
    """Time to wait before the next phase, or before traffic is restored."""


class ExpectPart(Part):
    """Pass criteria of the drill. Criteria without a value are not checked.

    If the drill moves a probed or named service, `moved`, `shifted` and the error budgets hold only if
    another site served its requests. A drill that cannot measure a criterion is rejected before its fault.
    """

    decided: Duration | None = None
    """Maximum time from the fault to a new plan."""
    moved: Duration | None = None
    """Maximum time from the fault until 99 % of the traffic that should move has moved, for each
    service. Where DNS moves the traffic, this limit and the last phase's `hold` must outlast the TTL."""
    shifted: Duration | None = None
    """Maximum time from the fault until the cluster has lost 90 % of its requests and of its DNS answers. Use
    it for a gray failure, which leaves a trickle."""
    restored: Duration | None = None
    """Maximum time from the end of the fault to the steady state."""
    pause: Duration | None = None
    """Maximum time for which a switchover keeps the service closed, including the operator's command."""
    failed_share: Fraction | None = Field(default=None, ge=0, le=1)
    """Error budget: the fraction of requests that may fail. It applies to all requests, and to each probed
    or named service that moves."""
    failed_share_after_shift: Fraction | None = Field(default=None, ge=0, le=1)
    """The fraction of requests that may fail between the shift and the end of the fault."""
    forecast_within: Fraction = Field(default=0.03, gt=0, le=1)
    """How far traffic shares may differ from the forecast, beyond sampling noise."""


class SchedulePart(Part):
    """When managers run the drill automatically: once on each matching day, within a UTC time window."""

    days: tuple[Day, ...] = ()
    """Days of the week."""
    dates: tuple[dt.date, ...] = ()
    """Individual dates."""
    earliest: TimeOfDayText
    """Earliest start time, such as `10:00`."""
    latest: TimeOfDayText
    """Latest start time on the same day."""
    blocked: tuple[dt.date, ...] = ()
    """Dates on which the drill never runs."""

    @model_validator(mode="after")
    def _check_times(self) -> Self:
        errors = []
        if not self.days and not self.dates:
            errors.append("days: set days or dates")
        if self.earliest >= self.latest:
            errors.append(f"latest: {self.latest} isn't after earliest ({self.earliest})")
        raise_validation_errors(errors)
        return self


class DrillPlanSpec(Part):
    """A drill scenario. A file may contain only this spec, without apiVersion, kind and metadata."""

    title: str = Field(min_length=1, max_length=200)
    """Title of the drill."""
    description: str = ""
    """Purpose of the drill and what to watch."""
    tags: tuple[str, ...] = ()
    """Free-form tags."""
    steady_state_hypothesis: HypothesisPart = Field(
        default=HypothesisPart(), alias="steady-state-hypothesis", validation_alias="steady-state-hypothesis"
    )
    method: tuple[ActionPart, ...] = Field(min_length=1, max_length=20)
    """Faults, in order. Each lasts until the last phase ends, except for a `load` with a `duration`."""
    rollbacks: tuple[CallPart, ...] = Field(default=(), max_length=20)
    guards: GuardsPart = GuardsPart()
    phases: tuple[PhasePart, ...] = Field(default=(PhasePart(),), min_length=1, max_length=50)
    expect: ExpectPart = ExpectPart()
    schedule: SchedulePart | None = None
    requests_per_second: float | None = Field(default=None, ge=0.5, le=50)
    """Highest request rate of all `http` probes together. The default is 8."""

    @model_validator(mode="after")
    def _check_phases_and_schedule(self) -> Self:
        shares = [phase.share for phase in self.phases]
        errors = []
        if shares != sorted(shares):
            errors.append("phases: share must not decrease from one phase to the next")
        switchovers = sum(isinstance(action.provider, SwitchoverFault) for action in self.method)
        if switchovers > (0 if self.schedule else 1):
            errors.append("method: a drill can have one switchover, and a scheduled drill none")
        if self.recovery and (len(self.method) > 1 or shares != [1.0] or RANDOM in self.clusters):
            errors.append("method: a recovery allows no other fault, no random cluster and one phase of 100%")
        if self.schedule is not None:
            if not self.steady_state_hypothesis.probes:
                errors.append(
                    "steady-state-hypothesis: a scheduled drill needs a probe that can stop it; add one"
                )
            errors += [
                f"method: {action.name}: {action.provider.fault} needs a lab; managers can't run it"
                for action in self.method
                if not isinstance(
                    action.provider, DrainFault | WithdrawFault | SwitchoverFault | RecoveryFault
                )
                and agent_fault_name(action.provider) is None
            ]
        raise_validation_errors(errors)
        return self

    @property
    def recovery(self) -> RecoveryFault | None:
        faults = (action.provider for action in self.method)
        return next((fault for fault in faults if isinstance(fault, RecoveryFault)), None)

    @property
    def clusters(self) -> tuple[str, ...]:
        """The distinct clusters named in `method`."""
        named = [getattr(action.provider, "cluster", None) for action in self.method]
        return tuple(dict.fromkeys(name for name in named if name))


class DrillPlan(ClusterWideBase):
    """A failure drill (chaos experiment)."""

    kind: Literal["DrillPlan"] = "DrillPlan"
    spec: DrillPlanSpec
