# SPDX-License-Identifier: Apache-2.0
"""Decides from the callers' responses whether a change broke a service, and whether clients have recovered.

A change broke a service if failures replace 90 % of at least 20 expected successes, and began within two
minutes of it. Each agent measures those two minutes on its own clock, and names the changes by their audit
record numbers (`ResponseSample`). A verdict depends only on the stored state, so all managers agree on it.

Invariant: missing evidence gives neither `BROKEN` nor `PASSED`.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass
from enum import StrEnum

from gtm.model.ids import ClusterName, ServiceKey, ServiceName
from gtm.model.plan import Liveness, RoutingPlan
from gtm.model.recent_changes import RecentChange
from gtm.model.signals import ResponseSample
from gtm.model.world import World
from gtm.routing.calls import response_samples, uncounted_clusters

MIN_EXPECTED = 20
_MIN_WINDOW_S = 9.0
"""Two reports of the gateways. Failures within one report are a burst."""
_TOLERANCE = 0.1
"""The fraction of the calls that can succeed in an outage, or fail after a change that passes."""
PASSED_WITHIN = f"failures replace at most {100 * _TOLERANCE:.0f} % of the usual successes"
"""The limit of the verdict `PASSED`, as a clause."""


class Verdict(StrEnum):
    """What the responses so far say about a change."""

    BROKEN = "broken"
    PASSED = "passed"
    UNKNOWN = "unknown"


class UnknownCause(StrEnum):
    """Why the responses give no verdict, the most telling cause first."""

    LOST_CLUSTER = "lost-cluster"
    SWITCHOVER = "switchover"
    SERVICE_DOWN = "service-down"
    INTENDED = "intended"
    EARLIER_OUTAGE = "earlier-outage"
    LATER_CHANGE = "later-change"
    PARTIAL_FAILURE = "partial-failure"
    LOST_TRAFFIC = "lost-traffic"
    NAME_REMOVED = "name-removed"
    NOT_COUNTED = "not-counted"
    TOO_LITTLE_TRAFFIC = "too-little-traffic"


_REASONS = {
    UnknownCause.LOST_CLUSTER: "a cluster of the service is lost",
    UnknownCause.SWITCHOVER: "a switchover is in progress",
    UnknownCause.SERVICE_DOWN: "calls succeeded after the change, until the service lost its endpoints",
    UnknownCause.INTENDED: "calls fail after a deliberate shutdown",
    UnknownCause.EARLIER_OUTAGE: "calls already failed before the change",
    UnknownCause.LATER_CHANGE: "calls began to fail only after a later change",
    UnknownCause.PARTIAL_FAILURE: "more calls fail than before, but too few to call the service broken",
    UnknownCause.LOST_TRAFFIC: "most calls have stopped reaching the gateways",
    UnknownCause.NAME_REMOVED: "clients still ask for a name that was removed from DNS",
    UnknownCause.NOT_COUNTED: "some gateways have not reported their responses",
    UnknownCause.TOO_LITTLE_TRAFFIC: "there is too little traffic",
}


@dataclass(frozen=True, slots=True)
class ChangeVerdict:
    """A verdict, and the services to which it applies. Only `UNKNOWN` has a cause."""

    verdict: Verdict
    services: tuple[ServiceName, ...]
    cause: UnknownCause | None = None

    @property
    def reason(self) -> str:
        """Why the verdict is unknown, as a clause."""
        return _REASONS[self.cause] if self.cause else ""


@dataclass(frozen=True, slots=True)
class ServiceResponses:
    """One service's samples by calling cluster, and the requests per second of the clusters without one."""

    samples: Mapping[ClusterName, ResponseSample]
    uncounted_per_s: float = 0.0

    @property
    def failing(self) -> dict[ClusterName, ResponseSample]:
        return {cluster: sample for cluster, sample in self.samples.items() if sample.is_failing}

    def is_outage(self, failing: Collection[ResponseSample]) -> bool:
        """Return whether these failures replace the successes. Calls that nobody counts may all succeed."""
        lasting = [sample for sample in failing if sample.window_s >= _MIN_WINDOW_S]
        if sum(sample.expected for sample in lasting) < MIN_EXPECTED:
            return False
        lost_per_s = sum((sample.expected - sample.successes) / sample.window_s for sample in failing)
        successes_per_s = self.uncounted_per_s + sum(
            sample.successes / sample.window_s for sample in self.samples.values()
        )
        return successes_per_s <= _TOLERANCE * (successes_per_s + lost_per_s)


def service_responses(world: World) -> dict[ServiceName, ServiceResponses]:
    """Return the responses of the services that have a sample."""
    samples = response_samples(world)
    uncounted = defaultdict[ServiceName, float](float)
    for cluster, shards in world.loads.items() if samples else ():
        for load in (load for report in shards.values() for load in report.loads):
            is_missing = load.service in samples and cluster not in samples[load.service]
            if is_missing and world.has_member_agent(cluster):
                uncounted[load.service] += load.requests_per_second
    return {name: ServiceResponses(by_cluster, uncounted[name]) for name, by_cluster in samples.items()}


def service_verdict(world: World, plan: RoutingPlan, record: int, service: ServiceName) -> ChangeVerdict:
    """Return the verdict on the change with this audit record for one service."""
    return _verdict(world, plan, record, service, service_responses(world).get(service, ServiceResponses({})))


def change_verdict(world: World, plan: RoutingPlan, change: RecentChange) -> ChangeVerdict:
    """Return the affected services' worst verdict. Quiet services do not keep the others from passing."""
    responses = service_responses(world)
    services = sorted(name for name in {*responses, *plan.services} if change.affects(name))
    verdicts = [
        _verdict(world, plan, change.record, name, responses.get(name) or _without_samples(world, name))
        for name in services
    ]
    telling = [each for each in verdicts if each.cause is not UnknownCause.TOO_LITTLE_TRAFFIC]
    worst = _worst(telling or verdicts)
    if worst.verdict is Verdict.PASSED or worst.cause is UnknownCause.TOO_LITTLE_TRAFFIC:
        cause = _unseen_callers(world, change)
        return ChangeVerdict(Verdict.UNKNOWN, worst.services, cause) if cause else worst
    return worst


def _unseen_callers(world: World, change: RecentChange) -> UnknownCause | None:
    """Return why some callers may fail although no sample shows it."""
    if change.may_remove_names and any(heartbeat.removed_names for heartbeat in world.heartbeats.values()):
        return UnknownCause.NAME_REMOVED
    return UnknownCause.NOT_COUNTED if uncounted_clusters(world) else None


def recovery_verdict(
    world: World, plan: RoutingPlan, undo_record: int, services: Iterable[ServiceName]
) -> ChangeVerdict:
    """Return `PASSED` if the calls of all these services succeed after an undo, and `BROKEN` if any fail."""
    responses = service_responses(world)
    verdicts = []
    for name in services:
        of_service = responses.get(name, ServiceResponses({}))
        if of_service.failing and not _disturbance(world, plan, name):
            verdicts.append(ChangeVerdict(Verdict.BROKEN, (name,)))
        else:
            verdicts.append(_verdict(world, plan, undo_record, name, of_service))
    return _worst(verdicts)


def _without_samples(world: World, service: ServiceName) -> ServiceResponses:
    """Return the traffic at the service's endpoints, which shows that its callers are not counted."""
    signals = world.current_signals(ServiceKey.parse(service)).values()
    return ServiceResponses({}, sum(signal.requests_per_second for signal in signals))


def _worst(verdicts: Collection[ChangeVerdict]) -> ChangeVerdict:
    ranking = [
        (Verdict.BROKEN, None),
        *((Verdict.UNKNOWN, cause) for cause in UnknownCause),
        (Verdict.PASSED, None),
    ]
    for verdict, cause in ranking:
        alike = [each for each in verdicts if (each.verdict, each.cause) == (verdict, cause)]
        if alike:
            return ChangeVerdict(verdict, tuple(name for each in alike for name in each.services), cause)
    return ChangeVerdict(Verdict.UNKNOWN, (), UnknownCause.TOO_LITTLE_TRAFFIC)


def _verdict(
    world: World, plan: RoutingPlan, record: int, service: ServiceName, responses: ServiceResponses
) -> ChangeVerdict:
    failing = responses.failing.values()
    if has_outlived(plan, record, service, failing):
        return ChangeVerdict(
            Verdict.UNKNOWN, (service,), _disturbance(world, plan, service) or UnknownCause.SERVICE_DOWN
        )
    cause = _disturbance(world, plan, service) or (
        _why_not_broken(record, responses) if failing else _why_not_passed(record, responses)
    )
    if cause:
        return ChangeVerdict(Verdict.UNKNOWN, (service,), cause)
    return ChangeVerdict(Verdict.BROKEN if failing else Verdict.PASSED, (service,))


def has_outlived(
    plan: RoutingPlan, record: int, service: ServiceName, failing: Collection[ResponseSample]
) -> bool:
    """Return whether calls succeeded after a change, and now fail for lack of a healthy endpoint."""
    planned = plan.services.get(service)
    if planned is None or any(counts.healthy or counts.degraded for counts in planned.clusters.values()):
        return False
    return bool(failing) and all(record <= sample.survived_change for sample in failing)


def _disturbance(world: World, plan: RoutingPlan, service: ServiceName) -> UnknownCause | None:
    """Return another event that can fail the service's calls, or hide that they fail."""
    key = ServiceKey.parse(service)
    for cluster in world.services.get(key, ()):
        if cluster in plan.clusters and plan.clusters[cluster].liveness is Liveness.LOST:
            return UnknownCause.LOST_CLUSTER
    active = world.active.get(key)
    return UnknownCause.SWITCHOVER if active and active.switchover else None


def _why_not_broken(record: int, responses: ServiceResponses) -> UnknownCause | None:
    failing = responses.failing.values()
    if unrelated := [sample for sample in failing if record not in sample.changes]:
        is_later = all(record < min(sample.changes, default=0) for sample in unrelated)
        return UnknownCause.LATER_CHANGE if is_later else UnknownCause.EARLIER_OUTAGE
    if any(sample.is_intended for sample in failing):
        return UnknownCause.INTENDED
    if not any(sample.usual_per_s for sample in failing):
        return UnknownCause.EARLIER_OUTAGE
    if any(record <= sample.survived_change and record < sample.changes[-1] for sample in failing):
        return UnknownCause.LATER_CHANGE
    if responses.is_outage(failing):
        return None
    return UnknownCause.PARTIAL_FAILURE


def _why_not_passed(record: int, responses: ServiceResponses) -> UnknownCause | None:
    samples = [sample for sample in responses.samples.values() if record in sample.changes]
    usual = sum(sample.usual_per_s * sample.window_s for sample in samples)
    successes = sum(sample.successes for sample in samples)
    replaced = sum(max(0.0, sample.expected - sample.successes) for sample in samples)
    if replaced > _TOLERANCE * (successes + replaced):
        return UnknownCause.PARTIAL_FAILURE
    counted_per_s = sum(sample.successes / sample.window_s for sample in samples)
    if len(samples) < len(responses.samples) or responses.uncounted_per_s > _TOLERANCE * counted_per_s:
        return UnknownCause.NOT_COUNTED
    lasting_successes = sum(sample.successes for sample in samples if sample.window_s >= _MIN_WINDOW_S)
    if lasting_successes >= MIN_EXPECTED and 2 * successes >= usual:
        return None
    # Callers that cannot resolve the name or connect reach no gateway, so a loss of traffic is no success.
    return (
        UnknownCause.LOST_TRAFFIC
        if successes < usual / 2 and usual >= 2 * MIN_EXPECTED
        else UnknownCause.TOO_LITTLE_TRAFFIC
    )
