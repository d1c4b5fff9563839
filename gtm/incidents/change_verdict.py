# SPDX-License-Identifier: Apache-2.0
"""Judges a change by the calls since it. The incident, the undo and the exit code all render this result.

    broken   The gateways themselves fail 10 calls and 1 %, in a new way that the change's effects can cause.
             A 3xx or 4xx must replace successes. Any other failure must begin within 30 s.
    broken   Within 30 s, failures replace 90 % of the successes, or a name loses its last healthy address.
    broken   Clients ask for a name that the change removed, or it leaves a locality without an address.
    passed   Every effect is measured, nothing new fails or is much slower, and the successes go on.
    unknown  Otherwise.

A verdict depends only on the stored state, so all managers agree on it.

Invariants: missing evidence gives neither `BROKEN` nor `PASSED`. No change is blamed for a failure that its
effects cannot cause (gtm.model.change_effects).

A baseline is short if the traffic or an agent has just started, and can then miss a service's rare failures.
New failures therefore break a change only if they replace successes, or if the baseline would have had more
than six of them. Calls are much slower if clearly more of them exceed a latency bound than exceeded half of
that bound before. The gateways measure calls from 256 ms on, so the lowest such bound is 512 ms.
"""

import dataclasses
import math
from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum
from http import HTTPStatus
from typing import NamedTuple

from msgspec.structs import replace

from gtm.incidents.removed_names import clients_stranded_by, missed_names, names_removed_by
from gtm.incidents.wording import abbreviate_names
from gtm.model.affected_services import AffectedServices
from gtm.model.change_effects import CONFIGURED, IN_TRANSIT, Effect, describe_effect, failures_of
from gtm.model.change_samples import (
    MIN_CALLS,
    NOISE_DEVIATIONS,
    ONSET_S,
    OUTAGE_RATIO,
    SETTLE_S,
    SHARED_HOSTS,
    ChangeSample,
    Outcome,
    OutcomeCount,
)
from gtm.model.ids import ClusterName, ServiceKey, ServiceName
from gtm.model.plan import Liveness, RoutingPlan
from gtm.model.recent_changes import RecentChange
from gtm.model.signals import ABANDONED, ResponseSample
from gtm.model.world import World
from gtm.routing.calls import (
    change_samples,
    clusters_without_websocket_counts,
    failing_callers,
    unwatched_clusters,
)

_MIN_SHARE, _CRITICAL_SHARE = 0.01, 0.2
_HIDDEN_SHARE = 0.05
"""A change does not pass if the usual failures could hide that it fails this share of the calls."""
_LIKELY, _SURE = 2, 3
"""Standard deviations."""
_STEADY_DISPERSION = 1 / 3
"""Callers below this keep a pace. Their counts differ between reports, but those errors do not add up."""
_DECISIVE_LOG_ODDS = 6
"""Chance reaches these odds in one watch of 400, however often the managers look."""
_LOST_SHARE = 0.1
"""A change does not pass if this share of the usual successes is clearly missing."""

_OUTCOMES_BY_STATUS: Mapping[int, Outcome] = {
    ABANDONED: Outcome.TIMEOUT,
    HTTPStatus.OK: Outcome.CUT,
    HTTPStatus.UNAUTHORIZED: Outcome.DENIED,
    HTTPStatus.FORBIDDEN: Outcome.DENIED,
    HTTPStatus.REQUEST_TIMEOUT: Outcome.TIMEOUT,
    HTTPStatus.TOO_MANY_REQUESTS: Outcome.LIMITED,
    HTTPStatus.GATEWAY_TIMEOUT: Outcome.TIMEOUT,
}
"""The sample of an outage has only a status. A change that can cause a backend's errors can cause any."""
_PREDICATES: Mapping[str, str] = {
    Outcome.CUT: "are cut after their headers",
    Outcome.ABANDONED: "get no response",
    Outcome.SLOW: "take more than {status} ms",
    Outcome.BACKEND: "get status {status} from the backend",
    Outcome.REDIRECTED: "are redirected",
}


class Verdict(StrEnum):
    """What the calls so far say about a change."""

    BROKEN = "broken"
    PASSED = "passed"
    UNKNOWN = "unknown"


class UnknownCause(StrEnum):
    """Why the calls give no verdict, the most telling cause first."""

    DISTURBED = "disturbed"
    """A lost cluster or a switchover can fail calls, or hide that they fail."""
    FAILURES = "failures"
    """Calls fail, but the change may not be the cause."""
    SLOWER = "slower"
    UNMEASURED = "unmeasured"
    LITTLE_TRAFFIC = "little-traffic"


@dataclass(frozen=True, slots=True, kw_only=True)
class Harm:
    """The failures of one service that count against a change."""

    service: ServiceName
    text: str
    """What fails and how, as a clause."""
    share: float = 1.0
    clusters: tuple[ClusterName, ...] = ()
    """The clusters that count the failures. It is empty if clients fail in DNS."""
    is_tcp: bool = False
    """The serving cluster counts a connection that reaches no backend. The caller's counts all others."""
    outcomes: frozenset[str] = frozenset()
    """The gateways' own failures. It is empty for an outage, whose origin is unknown."""
    is_proven: bool = True
    """False for client errors that began with the change, but may be a scanner's. They only warn."""

    @property
    def is_critical(self) -> bool:
        return self.share >= _CRITICAL_SHARE and self.is_proven

    def is_like(self, other: Harm) -> bool:
        shares_outcome = self.outcomes == other.outcomes or not self.outcomes.isdisjoint(other.outcomes)
        return self.service == other.service and shares_outcome


@dataclass(frozen=True, slots=True, kw_only=True)
class Judgement:
    """A verdict, and the services to which it applies. `BROKEN` holds for as long as the failures last."""

    verdict: Verdict
    services: tuple[ServiceName, ...] = ()
    detail: str = ""
    """The evidence, or what is missing, as clauses."""
    cause: UnknownCause | None = None
    harms: tuple[Harm, ...] = ()
    """The verdict is `BROKEN` if one of them is proven."""
    other_suspects: tuple[int, ...] = ()
    """The other changes that the same failures blame, newest first."""


class _Doubt(NamedTuple):
    cause: UnknownCause
    text: str
    service: ServiceName = ""


class _Excess(NamedTuple):
    """The calls with one outcome and status beyond the baseline's mean, in all clusters."""

    outcome: str
    status: int
    excess: float
    variance: float

    @property
    def has_fallen(self) -> bool:
        return _is_clear(-self.excess, self.variance, _LIKELY)


@dataclass(frozen=True, slots=True)
class _Calls:
    """One service's requests, or its connections, since a change. The samples are by calling cluster."""

    service: ServiceName
    is_tcp: bool
    samples: Mapping[ClusterName, ChangeSample]

    @property
    def total(self) -> int:
        counted_twice = sum(sample.counted_twice for sample in self.samples.values())
        return sum(sample.calls for sample in self.samples.values()) - min(counted_twice, self.successes)

    @property
    def window_s(self) -> float:
        return max(sample.window_s for sample in self.samples.values())

    @property
    def successes(self) -> int:
        return sum(sample.successes for sample in self.samples.values())

    @property
    def usual_successes(self) -> float:
        return sum(sample.usual_per_s * sample.window_s for sample in self.samples.values())

    @property
    def missing_successes(self) -> float:
        return self.usual_successes - self.successes

    def have_lost(self, count: float, deviations: float = _SURE) -> bool:
        """Return whether at least so many successes are missing, and chance cannot explain that."""
        missing = self.missing_successes
        return missing >= count and _is_clear(missing, self._variance, deviations)

    @property
    def have_all_failed(self) -> bool:
        """Whether the successes have ended. That shows even after a short or uneven baseline."""
        return self.usual_successes >= MIN_CALLS / 2 and self.successes <= OUTAGE_RATIO * self.usual_successes

    @property
    def _variance(self) -> float:
        usual = ((each, each.usual_per_s * each.window_s) for each in self.samples.values())
        return sum(each.dispersion * each.variance(count, count) for each, count in usual)

    def have_replaced(self, count: float) -> bool:
        """Return whether so many calls have taken the place of successes, instead of being added to them.

        The second test is sequential. It needs fewer calls if the callers keep a steady pace.
        """
        spread = sum(
            (each.dispersion - _STEADY_DISPERSION) * each.usual_per_s for each in self.samples.values()
        )
        log_odds = 1 if spread < 0 else _DECISIVE_LOG_ODDS
        evidence = count * (self.missing_successes - count / 2)
        return self.have_lost(count / 2) or evidence >= log_odds * self._variance

    def most_harm(self, failures: _Excess) -> float:
        """Return how many new failures the usual ones can hide. Steady successes lower the bound."""
        weight = failures.variance / (failures.variance + self._variance or 1)
        both = (1 - weight) * failures.excess + weight * max(0.0, self.missing_successes)
        return min(
            failures.excess + _SURE * math.sqrt(failures.variance),
            both + _SURE * math.sqrt((1 - weight) * failures.variance),
        )

    def are_added(self, count: float, deviations: float) -> bool:
        """Return whether so many calls have come on top of the usual successes, as a scanner's do."""
        missing = self.missing_successes
        return abs(missing) < count / 2 and _is_clear(count - missing, self._variance, deviations)

    def excesses(self) -> list[_Excess]:
        """The highest status, and the slowest calls, come first."""
        excess, expected, variance = (defaultdict[tuple[str, int], float](float) for _ in range(3))
        for sample in self.samples.values():
            for each in sample.outcomes:
                excess[each.outcome, each.status] += each.count - each.expected
                expected[each.outcome, each.status] += each.expected
                variance[each.outcome, each.status] += sample.variance(each.count, each.expected)
        kinds = sorted(excess, reverse=True)
        return [_Excess(*kind, excess[kind], variance[kind] if expected[kind] else 0.0) for kind in kinds]

    def describe(self, count: float, example: OutcomeCount | _Excess) -> str:
        predicate = _PREDICATES.get(example.outcome, "get status {status} from the gateways")
        noun = "connections" if self.is_tcp else "calls"
        predicate = "are closed by the gateways" if self.is_tcp else predicate.format(status=example.status)
        target = self.service or "hosts that only routes define"
        return f"{count:.0f} of {max(count, self.total):.0f} {noun} to {target} {predicate}"


def judge(
    world: World,
    plan: RoutingPlan,
    change: RecentChange,
    changes: Sequence[RecentChange] = (),
    services: Collection[ServiceName] | None = None,
) -> Judgement:
    """Judge one of the recent `changes`, for these services or for all that it affects."""

    def is_wanted(service: ServiceName) -> bool:
        return services is None or service in services

    if harms := [harm for harm in _harms(world, plan, change) if is_wanted(harm.service)]:
        proven = [harm for harm in harms if harm.is_proven]
        detail = _clauses([harm.text for harm in proven or harms])
        return Judgement(
            verdict=Verdict.BROKEN if proven else Verdict.UNKNOWN,
            services=tuple(sorted({harm.service for harm in proven or harms} - {""})),
            detail=detail if proven else f"{detail}, but the cause may be a scanner",
            cause=None if proven else UnknownCause.FAILURES,
            harms=tuple(harms),
            other_suspects=tuple(_other_suspects(world, plan, change, changes, proven or harms)),
        )
    measured = [calls for calls in _calls_since(world, change) if is_wanted(calls.service)]
    tested = sorted({calls.service for calls in measured if _is_tested(calls)})
    doubts = [
        *(doubt for calls in measured for doubt in _doubts_about_calls(change, calls)),
        *(
            each
            for each in _other_doubts(world, plan, change, measured)
            if not each.service or is_wanted(each.service)
        ),
        *(each for each in _idle(change, tested) if is_wanted(each.service)),
        *_exceeded_limit(change, measured),
        *_unmeasured(world, plan, change),
    ]
    if change.services == AffectedServices():
        doubts.append(_Doubt(UnknownCause.UNMEASURED, "the change alters no service's settings"))
    elif not tested:
        doubts.append(_Doubt(UnknownCause.LITTLE_TRAFFIC, "too few calls succeed through the gateways"))
    if not doubts:
        detail = f"calls to {abbreviate_names(tested)} succeed, with no new failure or large rise in latency"
        return Judgement(verdict=Verdict.PASSED, services=tuple(tested), detail=detail)
    doubts.sort(key=lambda doubt: list(UnknownCause).index(doubt.cause))
    return Judgement(
        verdict=Verdict.UNKNOWN,
        services=tuple(sorted({doubt.service for doubt in doubts} - {""})),
        detail=_clauses([doubt.text for doubt in doubts]),
        cause=doubts[0].cause,
    )


def blamed_changes(
    world: World, plan: RoutingPlan, changes: Sequence[RecentChange]
) -> Iterator[tuple[RecentChange, Judgement]]:
    """Yield the changes with a `Harm` now, newest first. Failures can outlast the recent `changes`."""
    is_intended = _failing_records(world)
    known = {change.record: change for change in changes}
    for record in sorted(is_intended, reverse=True):
        change = known.get(record) or RecentChange(record=record, intended=is_intended[record])
        if _harms(world, plan, change):
            yield change, judge(world, plan, change, changes)


def _failing_records(world: World) -> dict[int, bool]:
    """Return the changes after which calls fail, and whether each is a deliberate shutdown."""
    records = {each.record: each.is_intended for _, each in change_samples(world) if each.is_failing}
    for sample in (each for samples in failing_callers(world).values() for each in samples.values()):
        records = dict.fromkeys(sample.changes, sample.is_intended) | records
    return records


def may_have_caused(world: World, change: RecentChange, service: ServiceName) -> bool | None:
    """Return whether a service's current failures implicate a change, or None if that is not measured.

    These are the failures that break a change, and those that only their share or origin keeps from that.
    """
    possible = change.scope.failures_of(service)
    if not possible or service in change.scope.created:
        return False
    outages = failing_callers(world).get(service, {}).values()
    if any(change.record in each.changes and _can_cause(change, each) for each in outages):
        return True
    measured = [calls for calls in _calls_since(world, change) if calls.service == service]
    failures = [each for calls in measured for sample in calls.samples.values() for each in sample.failures]
    new = [each for each in failures if each.is_ongoing and each.new >= MIN_CALLS / 2]
    if any(each.outcome == Outcome.REDIRECTED for each in new):
        possible |= {Outcome.BACKEND}
    if any(
        each.outcome in possible and (each.began_s < ONSET_S or each.outcome in CONFIGURED) for each in new
    ):
        return True
    return False if measured and not unwatched_clusters(world, change.record) else None


def is_outage(world: World, service: ServiceName, failing: Mapping[ClusterName, ResponseSample]) -> bool:
    """Return whether these failures replace the service's successes. Other clusters' calls all succeed."""
    if sum(sample.expected for sample in failing.values() if sample.window_s >= SETTLE_S) < 2 * MIN_CALLS:
        return False
    lost_per_s = sum((sample.expected - sample.successes) / sample.window_s for sample in failing.values())
    successes_per_s = sum(sample.successes / sample.window_s for sample in failing.values())
    successes_per_s += _load_elsewhere(world, service, failing)
    return successes_per_s <= OUTAGE_RATIO * (successes_per_s + lost_per_s)


def _load_elsewhere(world: World, service: ServiceName, clusters: Collection[ClusterName]) -> float:
    """Return the requests per second that the callers in the other clusters offer."""
    return sum(
        load.requests_per_second
        for cluster, shards in world.loads.items()
        if cluster not in clusters and world.has_member_agent(cluster)
        for report in shards.values()
        for load in report.loads
        if load.service == service
    )


def _harms(world: World, plan: RoutingPlan, change: RecentChange) -> list[Harm]:
    found = [*_outages(world, plan, change)]
    for calls in _calls_since(world, change):
        if calls.service != SHARED_HOSTS and calls.service not in change.scope.created:
            found += _gateway_failures(world, plan, change, calls)
    return [*found, *_lost_names(world, plan, change)]


def _calls_since(world: World, change: RecentChange) -> list[_Calls]:
    groups = defaultdict[tuple[ServiceName, bool], dict[ClusterName, ChangeSample]](dict)
    for cluster, sample in change_samples(world):
        if sample.record == change.record:
            groups[sample.service, sample.is_tcp][cluster] = _without_later_failures(sample)
    return [_Calls(*key, groups[key]) for key in sorted(groups)]


def _without_later_failures(sample: ChangeSample) -> ChangeSample:
    """Every change watches the shared hosts, but is not to blame for failures that a later change began."""

    def would_have_shown(each: OutcomeCount) -> bool:
        since_end_s = 0.0 if each.is_ongoing else each.quiet_s
        quiet_reports = (max(0.0, each.began_s - SETTLE_S) + since_end_s) / (SETTLE_S / 2)
        return each.began_after > sample.record and quiet_reports * each.new >= each.reports * MIN_CALLS

    if sample.service != SHARED_HOSTS:
        return sample
    return replace(sample, outcomes=tuple(each for each in sample.outcomes if not would_have_shown(each)))


def _gateway_failures(world: World, plan: RoutingPlan, change: RecentChange, calls: _Calls) -> Iterator[Harm]:
    """Apply the first rule. A backend's error never counts.

    A scanner's client errors, and redirects that clients follow, add calls and replace no successes. Client
    errors that begin within `ONSET_S` without that proof are an unproven harm.
    """
    is_disturbed = _disturbance(world, plan, calls.service) is not None
    possible = change.scope.failures_of(calls.service) & (
        CONFIGURED if is_disturbed else CONFIGURED | IN_TRANSIT
    )
    # A connection without a destination looks like a denied one, but the comparison tells them apart.
    lacks_destination = calls.is_tcp and calls.service in change.scope.losing
    new = [
        (name, each)
        for name, sample in calls.samples.items()
        for each in sample.failures
        if each.outcome in possible and each.reports > (2 if each.outcome in IN_TRANSIT else 1)
        if each.began_after == change.record or each.began_s < SETTLE_S
    ]
    early = [(name, each) for name, each in new if each.began_s < ONSET_S]
    server_errors = [(name, each) for name, each in early if lacks_destination or not _may_be_added(each)]
    blamed = [(name, each) for name, each in new if _may_be_added(each) or each.began_s < ONSET_S]
    if harm := _harm(world, calls, blamed):
        # One call that loops is redirected many times.
        loops = any(each.outcome == Outcome.REDIRECTED for _, each in blamed)
        if (
            _harm(world, calls, server_errors)
            or calls.have_all_failed
            or calls.have_replaced(_rise(calls, blamed))
            or (loops and calls.have_lost(0, NOISE_DEVIATIONS))
        ):
            yield harm
        elif harm := _harm(world, calls, [pair for pair in early if pair[1].outcome != Outcome.REDIRECTED]):
            yield dataclasses.replace(harm, is_proven=False)


def _harm(world: World, calls: _Calls, failures: Sequence[tuple[ClusterName, OutcomeCount]]) -> Harm | None:
    """Return the harm of these failures if they go on, are new and frequent, and raise the total."""
    counts = [(calls.samples[name], _new_failures(calls.samples[name], each)) for name, each in failures]
    count, rise = sum(new for _, new in counts), _rise(calls, failures)
    is_new = count >= MIN_CALLS and rise >= count / 2 and _baseline_rules_out(counts)
    if not any(each.is_ongoing for _, each in failures) or not (
        is_new or (rise >= MIN_CALLS and calls.have_replaced(rise))
    ):
        return None
    # After the watch, only the clusters with failures have a sample.
    elsewhere_per_s = 0.0 if calls.is_tcp else _load_elsewhere(world, calls.service, calls.samples)
    total = calls.total + elsewhere_per_s * calls.window_s
    if count < _MIN_SHARE * total:
        return None
    return Harm(
        service=calls.service,
        text=calls.describe(count, max((each for _, each in failures), key=lambda each: each.new)),
        share=count / total,
        clusters=tuple(sorted({name for name, _ in failures})),
        is_tcp=calls.is_tcp,
        outcomes=frozenset(each.outcome for _, each in failures),
    )


def _rise(calls: _Calls, failures: Sequence[tuple[ClusterName, OutcomeCount]]) -> float:
    """Return the new failures, without the calls that failed in another way before."""
    fallen = (each.excess for each in calls.excesses() if each.outcome != Outcome.SLOW and each.has_fallen)
    return sum(_new_failures(calls.samples[name], each) for name, each in failures) + sum(fallen)


def _baseline_rules_out(counts: Sequence[tuple[ChangeSample, float]]) -> bool:
    """Return whether so many failures would have shown before the change, if they were usual.

    A short baseline often misses rare failures. A service that had no calls at all has no usual failures.
    """
    log_odds = sum(
        new * math.log1p((sample.baseline_s or math.inf) / sample.window_s) for sample, new in counts if new
    )
    return log_odds >= _DECISIVE_LOG_ODDS


def _new_failures(sample: ChangeSample, each: OutcomeCount) -> float:
    """Those beyond the baseline's peak are new, and those beyond its mean if that is clearly exceeded."""
    excess, variance = each.count - each.expected, sample.variance(each.count, each.expected)
    return max(each.new, excess if _is_clear(excess, variance, NOISE_DEVIATIONS) else 0.0)


def _may_be_added(each: OutcomeCount) -> bool:
    """Return whether a caller can provoke this response: a 3xx, a 4xx or a denied connection."""
    return each.outcome in CONFIGURED and each.status < HTTPStatus.INTERNAL_SERVER_ERROR


def _can_cause(change: RecentChange, outage: ResponseSample) -> bool:
    possible = change.scope.failures_of(outage.service)
    return Outcome.BACKEND in possible or _OUTCOMES_BY_STATUS.get(outage.status) in possible


def _outages(world: World, plan: RoutingPlan, change: RecentChange) -> Iterator[Harm]:
    """Apply the second rule to calls. An agent lists the changes that shortly precede an outage."""
    for service, samples in failing_callers(world).items():
        blamed = {
            cluster: sample
            for cluster, sample in samples.items()
            if change.record in sample.changes
            and sample.usual_per_s
            and _can_cause(change, sample)
            and not (sample.is_server_failure and _disturbance(world, plan, service))
        }
        if blamed and is_outage(world, service, blamed):
            worst = max(blamed.values(), key=lambda sample: sample.failures)
            failures, successes = (
                sum(each.failures for each in blamed.values()),
                sum(each.successes for each in blamed.values()),
            )
            text = f"{failures} of {failures + successes} calls to {service} {worst.outcome}"
            yield Harm(service=service, text=text, clusters=tuple(blamed))


def _lost_names(world: World, plan: RoutingPlan, change: RecentChange) -> Iterator[Harm]:
    """Apply the second rule to names. Only its GlobalService can take a service's healthy addresses away."""
    owners = dict(change.previous_hosts)
    for host in sorted(missed_names(world).intersection(change.scope.lost_names)):
        yield Harm(service=owners.get(host, ""), text=f"clients still ask for the removed name {host}")
    for name, localities in clients_stranded_by(world, plan, change):
        hosts = abbreviate_names(plan.services[name].hosts)
        yield Harm(service=name, text=f"clients in {abbreviate_names(localities)} get no address for {hosts}")
    for name in change.scope.reconfigured:
        service, ledger = plan.services.get(name), world.service_ledgers.get(ServiceKey.parse(name))
        moves_clients = Outcome.UNDELIVERED in change.scope.failures_of(name)
        if moves_clients and service and service.hosts and ledger and _is_down(plan, name):
            after_s = max((each.at for each in ledger.out.values()), default=-math.inf) - change.plan_time
            if 0 <= after_s <= ONSET_S and not _disturbance(world, plan, name):
                yield Harm(service=name, text=f"{abbreviate_names(service.hosts)} has no healthy address")


def _other_suspects(
    world: World,
    plan: RoutingPlan,
    change: RecentChange,
    changes: Sequence[RecentChange],
    own: Sequence[Harm],
) -> Iterator[int]:
    """The gateways' own failures are another change's too only if no baseline lies between the two."""
    if any(not harm.clusters for harm in own):
        return  # No other change has taken these names.
    sampled = _failing_records(world).keys()
    for other in sorted(changes, key=lambda each: -each.record):
        is_close = abs(other.plan_time - change.plan_time) < 2 * SETTLE_S
        was_in_effect = not 0 < other.undone_by < change.record
        if was_in_effect and other.record in sampled - {change.record} and not other.undoes:
            theirs = [each for each in _harms(world, plan, other) if is_close or not each.outcomes]
            if all(any(map(harm.is_like, theirs)) for harm in own):
                yield other.record


def _is_tested(calls: _Calls) -> bool:
    lasting = sum(each.successes for each in calls.samples.values() if each.window_s >= SETTLE_S)
    return lasting >= 2 * MIN_CALLS


def _doubts_about_calls(change: RecentChange, calls: _Calls) -> Iterator[_Doubt]:
    """Less evidence suffices for failures that the change can cause, and any share if only it can."""
    possible, has_slow_calls = change.scope.failures_of(calls.service), False
    own = CONFIGURED & possible
    for each in calls.excesses():
        outcome, excess = each.outcome, each.excess
        is_clear = _is_clear(excess, each.variance, _LIKELY if outcome in possible else _SURE)
        text, is_shared = calls.describe(excess, each), calls.service == SHARED_HOSTS
        is_large = excess >= _MIN_SHARE * calls.total and not is_shared
        if outcome == Outcome.SLOW:
            if is_clear and is_large and excess >= MIN_CALLS and not has_slow_calls:
                has_slow_calls = True
                yield _Doubt(UnknownCause.SLOWER, f"{text}, at least twice as long as before", calls.service)
        elif outcome == Outcome.REDIRECTED and outcome not in possible and calls.are_added(excess, _SURE):
            continue  # The redirects do not loop, and clients follow them.
        elif is_clear and (is_large or (outcome in own and excess >= MIN_CALLS / 2)):
            yield _Doubt(UnknownCause.FAILURES, text, calls.service)
        elif outcome in possible and not is_shared and _can_hide_harm(calls, each):
            text = f"the usual failures of {calls.service} with status {each.status} could hide new ones"
            yield _Doubt(UnknownCause.UNMEASURED, text, calls.service)
    # Callers that cannot resolve the name or connect reach no gateway, so a loss of traffic is no success.
    if calls.have_lost(_LOST_SHARE * calls.usual_successes):
        noun, usual = "connections" if calls.is_tcp else "calls", calls.usual_successes
        text = f"{calls.successes} {noun} to {calls.service} succeed, instead of about {usual:.0f}"
        yield _Doubt(UnknownCause.LITTLE_TRAFFIC, text, calls.service)


def _can_hide_harm(calls: _Calls, each: _Excess) -> bool:
    return calls.successes > 0 and calls.most_harm(each) >= max(MIN_CALLS, _HIDDEN_SHARE * calls.successes)


def _are_background_errors(calls: _Calls, clusters: Collection[ClusterName]) -> bool:
    """Return whether these clusters' failures are few, and the same as before the change."""
    samples = [calls.samples.get(cluster) for cluster in clusters]
    usual = [each for each in samples if each and not any(one.reports for one in each.failures)]
    return len(usual) == len(samples) and sum(each.calls for each in usual) < _HIDDEN_SHARE * calls.successes


def _other_doubts(
    world: World, plan: RoutingPlan, change: RecentChange, measured: Sequence[_Calls]
) -> Iterator[_Doubt]:
    if names := names_removed_by(world, change):
        yield _Doubt(
            UnknownCause.FAILURES, f"clients still ask for the removed name {abbreviate_names(names)}"
        )
    failing, tested = failing_callers(world), {calls.service for calls in measured if _is_tested(calls)}
    for calls in () if change.undoes else measured:
        if not calls.is_tcp and _are_background_errors(calls, failing.get(calls.service, ())):
            failing.pop(calls.service, None)
    for name in sorted(filter(change.affects, {*plan.services, *failing})):
        if disturbance := _disturbance(world, plan, name):
            yield _Doubt(UnknownCause.DISTURBED, disturbance, name)
        elif name in failing:
            clusters, worst = abbreviate_names(list(failing[name])), next(iter(failing[name].values()))
            yield _Doubt(UnknownCause.FAILURES, f"calls to {name} from {clusters} {worst.outcome}", name)
        elif name in change.scope.reconfigured and name not in tested and _is_down(plan, name):
            yield _Doubt(UnknownCause.FAILURES, f"{name} has no healthy endpoint", name)


def _idle(change: RecentChange, tested: Collection[ServiceName]) -> Iterator[_Doubt]:
    """Yield the changed services whose calls could fail, but are too few to show that."""
    scope = change.scope
    at_risk = {
        name for effect, names in (scope.effects or {}).items() if failures_of(effect) for name in names
    }
    # An undo restores settings that worked.
    at_risk = set() if change.undoes else set(filter(change.affects, at_risk)).difference(scope.created)
    for name in sorted(at_risk.union(scope.losing).difference(tested)) if tested else ():
        yield _Doubt(UnknownCause.UNMEASURED, f"gtm did not measure the idle service {name}", name)


def _exceeded_limit(change: RecentChange, measured: Sequence[_Calls]) -> Iterator[_Doubt]:
    """Yield a doubt if the calls are more frequent than a new rate limit, even if none was limited.

    A bucket starts full, and every update of a gateway's routes refills it, so it can outlast the watch.
    """
    limit_per_s = change.scope.lowest_limit_per_s
    if limit_per_s is None or change.undoes:
        return
    limited = [each for each in measured if Effect.RATE_LIMITS in change.scope.effects_on(each.service)]
    samples = (sample for calls in limited if not calls.is_tcp for sample in calls.samples.values())
    per_s = sum(sample.calls / sample.window_s for sample in samples if sample.window_s)
    if per_s > limit_per_s:
        text = f"{per_s:.1f} calls/s may exhaust a new rate limit of {limit_per_s:.3g}/s after the watch"
        yield _Doubt(UnknownCause.UNMEASURED, text)


def _unmeasured(world: World, plan: RoutingPlan, change: RecentChange) -> Iterator[_Doubt]:
    parts, effects = [*change.scope.unmeasured], change.scope.effects
    lost = {name for name, cluster in plan.clusters.items() if cluster.liveness is Liveness.LOST}
    if clusters := sorted(unwatched_clusters(world, change.record) - lost):
        parts.append(f"all calls at the gateways of {abbreviate_names(clusters)}")
    uncounted = sorted(clusters_without_websocket_counts(world) - lost)
    if uncounted and Effect.SHORTER_TIMEOUTS in (effects or ()) and not change.undoes:
        parts.append(f"the WebSockets that the gateways of {abbreviate_names(uncounted)} cut")
    if not change.undoes and (effects is None or not all(each in Effect for each in effects)):
        parts.append(describe_effect(Effect.OTHER))
    return (_Doubt(UnknownCause.UNMEASURED, f"gtm did not measure {part}") for part in parts)


def _disturbance(world: World, plan: RoutingPlan, service: ServiceName) -> str | None:
    key = ServiceKey.parse(service)
    for cluster in world.services.get(key, ()):
        if cluster in plan.clusters and plan.clusters[cluster].liveness is Liveness.LOST:
            return f"cluster {cluster} is lost"
    active = world.active.get(key)
    return f"a switchover of {service} is in progress" if active and active.switchover else None


def _is_down(plan: RoutingPlan, service: ServiceName) -> bool:
    return not any(each.healthy or each.degraded for each in plan.services[service].clusters.values())


def _is_clear(excess: float, variance: float, deviations: float) -> bool:
    """Return whether chance cannot explain a difference. It can explain one or two calls of any kind."""
    return excess > 2 and excess > deviations * math.sqrt(variance)


def _clauses(texts: Sequence[str]) -> str:
    first, second, third, *rest = [*dict.fromkeys(texts), "", ""]
    more = sum(map(bool, rest))
    return "; ".join(filter(None, (first, second, third, f"and {more} more" if more else "")))
