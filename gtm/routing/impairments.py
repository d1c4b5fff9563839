# SPDX-License-Identifier: Apache-2.0
"""Gives the gray failure state machine (`gtm.health.shift_steps`) its view of one service.

The plan never reads signals. They only lead to ledger records, and `gtm.routing.eligibility` applies those.
"""

import dataclasses
import math
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass
from functools import cached_property

from msgspec.structs import replace

from gtm.health.failed_requests import count_failures
from gtm.health.gray_failure import QUANTILE, GrayFailureDetector
from gtm.health.shift_context import ShiftContext
from gtm.health.shift_steps import next_impairments
from gtm.health.shift_timing import HEALTHY_S, UNSURE_S, damped_wait_s
from gtm.model.document import DelayedFailback, GlobalServiceSpec
from gtm.model.document.gray_failure import DEFAULT_GRAY_FAILURE
from gtm.model.ids import ServiceKey
from gtm.model.impairment import Impairment, ImpairmentState
from gtm.model.plan import Route, ServicePlan, SourceKind
from gtm.model.signals import Signal
from gtm.model.syntax.humanize import humanize_duration
from gtm.model.world import World
from gtm.routing.eligibility import ACCESSES, CandidateClusters, FallbackTier, build_candidate
from gtm.routing.inputs.capacity import endpoint_rates
from gtm.routing.inputs.demand import load_without_double_counting
from gtm.routing.inputs.fleet import FleetInputs
from gtm.routing.inputs.service import ServiceInputs
from gtm.routing.service_planner import plan_service
from gtm.routing.timing.flap_damping import penalty_after_failure, reuse_at

MAX_LOAD_GROWTH = 3.0
"""Without a declared capacity, a shift may multiply the average load of an endpoint by this much."""
IDLE_BELOW_RPS = 0.1
"""A cluster with fewer planned requests/s is not expected to have a signal."""


def detector_of(spec: GlobalServiceSpec) -> GrayFailureDetector:
    return GrayFailureDetector(spec.routing.gray_failure or DEFAULT_GRAY_FAILURE)


def needs_review(world: World, key: ServiceKey, spec: GlobalServiceSpec) -> bool:
    """Return False if `review_impairments` is certain to find nothing. This is much cheaper."""
    if spec.routing.single_active:
        return False
    ledger = world.service_ledgers.get(key)
    detector = detector_of(spec)
    if ledger is not None and ledger.impaired:
        return True
    if key not in world.signals or detector.settings.action == "ignore":
        return False
    return detector.settings.action == "shift" or bool(
        detector.outliers(count_failures(world.current_signals(key), detector.settings, {}))
    )


def review_impairments(
    service: ServiceInputs, candidates: CandidateClusters, fleet: FleetInputs, plan: ServicePlan
) -> dict[str, Impairment]:
    """Return the impairments that the service's ledger should hold next."""
    detector = detector_of(service.spec)
    if detector.settings.action == "ignore" or not needs_review(fleet.world, service.key, service.spec):
        return {}
    percent_by_cluster: dict[str, int] = {}
    for (name, _), candidate in candidates.items():
        if candidate.rank is FallbackTier.ABLE:
            percent_by_cluster[name] = max(candidate.allowed_share_percent, percent_by_cluster.get(name, 0))
    signals = {
        name: signal
        for name, signal in fleet.world.current_signals(service.key).items()
        if name in percent_by_cluster
    }
    before = service.ledger.impaired or {}
    signals = count_failures(signals, detector.settings, before)
    view = _ServiceView(service, candidates, fleet, plan, percent_by_cluster, signals)
    context = ShiftContext(
        now=service.now,
        detector=detector,
        ramp_settings=service.spec.routing.ramp,
        clusters_in_rotation=percent_by_cluster,
        signal_by_cluster=signals,
        forced_up_clusters=[
            name for name in percent_by_cluster if service.active_overrides[name].force_up is not None
        ],
        is_idle_by_plan=view.is_idle,
        receivers_of=view.receivers,
        receiver_utilisation_without=view.utilisation_without,
        may_fail_back=view.may_fail_back,
        planned_rps_of=view.planned_rps,
        moved_rps_by_receiver=view.moved_rps_by_receiver,
        all_clusters=service.cluster_names,
    )
    impairments = next_impairments(context, before)
    return {
        name: _add_flap_penalty(before.get(name), impairment, service.now)
        for name, impairment in impairments.items()
    }


def describe_traffic(
    service: ServiceInputs, signal_by_cluster: Mapping[str, Signal]
) -> Iterator[tuple[str, str, str]]:
    """Yield (step, cluster, text) for `gtm explain`: each cluster's signal, limits and impairment."""
    detector = detector_of(service.spec)
    records = service.ledger.impaired or {}
    if not signal_by_cluster and not records:
        return
    signal_by_cluster = count_failures(signal_by_cluster, detector.settings, records)
    for name in service.cluster_names:
        signal = signal_by_cluster.get(name)
        impairment = records.get(name)
        yield "traffic", name, _describe_signal(signal) if signal is not None else "no data"
        if impairment is None or impairment.state in (ImpairmentState.BASELINE, ImpairmentState.RECOVERED):
            continue
        evidence = impairment.evidence
        age = humanize_duration(service.now - impairment.since)
        yield "impairment", name, f"{impairment.state} for {age}; {impairment.effect}"
        detector = GrayFailureDetector(detector.settings, impairment.usual_latency_ms)
        limits = f"{100 * detector.error_limit(evidence.peer_error_ratio):.1f} % errors"
        if evidence.peer_latency_ms is not None:
            limits += f", p90 {detector.latency_limit_ms(evidence.peer_latency_ms):.0f} ms"
        yield "impairment", name, f"when detected: {evidence} (limits: {limits})"
        if impairment.is_confirmed and impairment.percent < 100:
            yield "impairment", name, f"waiting for {_describe_wait(service, impairment, signal)}"


def _describe_wait(service: ServiceInputs, impairment: Impairment, signal: Signal | None) -> str:
    """Return what must happen before a shifted cluster gets more traffic."""
    if signal is None:
        return "a traffic signal from the cluster"
    blocker = _failback_blocker(service, impairment)
    if impairment.unsure_since is not None:
        text = "more requests, because the sample shows neither a failure nor a recovery"
        remaining_s = impairment.unsure_since + damped_wait_s(impairment, UNSURE_S) - service.now
        return text if blocker else f"{text}; the share doubles in {humanize_duration(max(0.0, remaining_s))}"
    if impairment.state is ImpairmentState.IMPAIRED:
        return "enough good requests to show that the failure has ended"
    remaining_s = impairment.since + damped_wait_s(impairment, HEALTHY_S) - service.now
    if remaining_s > 0:
        return f"the cluster to stay healthy for another {humanize_duration(remaining_s)}"
    return blocker or "the next step of the ramp"


def _failback_blocker(service: ServiceInputs, impairment: Impairment) -> str | None:
    """Return what a healthy cluster must wait for before it ramps up, or None if it need not wait."""
    routing = service.spec.routing
    if impairment.failback_approved and impairment.state is ImpairmentState.RECOVERING:
        return None
    if routing.failback == "manual":
        return "`gtm failback`, because routing.failback is manual"
    shifted_at = impairment.penalty[0] if impairment.penalty is not None else impairment.since
    end_times = {
        "flap damping": reuse_at(impairment.penalty) or 0.0,
        "routing.dwell": shifted_at + (routing.dwell or 0.0),
    }
    if isinstance(routing.failback, DelayedFailback):
        end_times["routing.failback.after"] = impairment.since + routing.failback.after
    reason = max(end_times, key=end_times.__getitem__)
    remaining_s = end_times[reason] - service.now
    return f"{reason}, which ends in {humanize_duration(remaining_s)}" if remaining_s > 0 else None


def _describe_signal(signal: Signal) -> str:
    text = (
        f"{signal.requests_per_second:.1f} requests/s; {100 * signal.error_ratio:.1f} % of "
        f"{signal.attempts} failed in {signal.window_s:.0f} s"
    )
    if signal.after_recovery:
        text += " since the traffic improved"
    if signal.errors_subsided:
        text += ", but the errors have subsided"
    if signal.client_errors:
        text += f"; {100 * signal.client_error_ratio:.1f} % got a 4xx"
    if signal.abandoned:
        text += f"; {100 * signal.abandoned / signal.attempts:.1f} % were abandoned before the response ended"
    latency = signal.latency_ms(QUANTILE)
    return text if latency is None else f"{text}; p90 {latency:.0f} ms"


def _add_flap_penalty(before: Impairment | None, impairment: Impairment, now: float) -> Impairment:
    """Count the start of a shift, and a relapse during the return, as a failure for flap damping.

    A shift that resumes after an undo belongs to the same failure.
    """
    was_shifting = (
        before is not None
        and before.state is ImpairmentState.IMPAIRED
        and before.penalty is not None
        and (before.percent < 100 or before.penalty[0] >= before.since)
    )
    if was_shifting or impairment.state is not ImpairmentState.IMPAIRED or impairment.percent >= 100:
        return impairment
    return replace(impairment, penalty=penalty_after_failure(impairment.penalty, now))


def clusters_of(route: Route) -> set[str]:
    return {*route.weights, *(fallback.cluster for fallback in route.fallbacks)}


@dataclass(frozen=True)
class _ServiceView:
    """Answers the state machine's questions about one service."""

    service: ServiceInputs
    candidates: CandidateClusters
    fleet: FleetInputs
    plan: ServicePlan
    in_rotation_percents: Mapping[str, int]
    """The ramp or drain level of each cluster in rotation."""
    signal_by_cluster: Mapping[str, Signal]

    @cached_property
    def _rps_by_source(self) -> Mapping[str, float]:
        return load_without_double_counting(self.fleet.demand, str(self.service.key))

    @cached_property
    def _planned_loads(self) -> Mapping[str, float]:
        return self._loads_under(self.plan)

    def _loads_under(self, plan: ServicePlan) -> Mapping[str, float]:
        """Return the requests/s at each cluster's backends. If demand is unknown, any source may have some.

        DNS sends clients to a gateway, which passes their requests on along its public route.
        """
        gateway_weights = {
            route.source.name: route.weights
            for route in (*plan.routes, *(plan.public_routes or {}).values())
            if route.source.kind is SourceKind.CLUSTER
        }
        loads: dict[str, float] = {}
        for route in plan.routes:
            rate = self._rps_by_source.get(str(route.source), 0.0) if self._rps_by_source else math.inf
            for target in route.targets:
                backend_weights: Mapping[str, int] = {target.cluster: 100}
                if route.source.kind is SourceKind.CLIENTS:
                    backend_weights = gateway_weights.get(target.cluster, backend_weights)
                for cluster, weight in backend_weights.items():
                    loads[cluster] = loads.get(cluster, 0.0) + rate * (target.weight / 100) * (weight / 100)
        return loads

    @cached_property
    def _shifted_clusters(self) -> list[str]:
        return [
            name
            for name, impairment in (self.service.ledger.impaired or {}).items()
            if impairment.percent < 100
        ]

    def _routes_to(self, cluster_name: str) -> list[Route]:
        return [
            route
            for route in self.plan.routes
            if any(target.cluster == cluster_name for target in route.targets)
        ]

    def planned_rps(self, cluster_name: str) -> float:
        return self._planned_loads.get(cluster_name, 0.0)

    def is_idle(self, cluster_name: str) -> bool:
        return cluster_name in self.fleet.world.heartbeats and self.planned_rps(cluster_name) < IDLE_BELOW_RPS

    def receivers(self, cluster_name: str) -> list[str]:
        """Return the other targets of the cluster's routes, or else the first fallback, unless shifted."""
        skipped = {cluster_name, *self._shifted_clusters}
        receivers: set[str] = set()
        for route in self._routes_to(cluster_name):
            targets = [target.cluster for target in route.targets if target.cluster not in skipped]
            fallbacks = [fallback.cluster for fallback in route.fallbacks if fallback.cluster not in skipped]
            receivers.update(targets or fallbacks[:1])
        return sorted(receivers)

    def moved_rps_by_receiver(self, cluster_name: str, kept_percent: int) -> dict[str, float]:
        """Return the load that other clusters gain by a shift. It is unknown under shared cluster limits."""
        shares_limits = self.service.spec.capacity is not None and any(
            cluster in self.in_rotation_percents for cluster, _ in self.fleet.ceilings
        )
        if shares_limits or not self._rps_by_source:
            return {}
        before, after = self._loads_at(cluster_name, 100), self._loads_at(cluster_name, kept_percent)
        gains = {name: rps - before.get(name, 0.0) for name, rps in after.items() if name != cluster_name}
        return {name: rps for name, rps in gains.items() if rps > 0}

    def _loads_at(self, cluster_name: str, kept_percent: int) -> Mapping[str, float]:
        """Plan the service with a cluster at this percentage, and return the loads."""
        impairments = self.service.ledger.impaired or {}
        if kept_percent == impairments.get(cluster_name, Impairment()).percent:
            return self._planned_loads
        shift = {cluster_name: Impairment(state=ImpairmentState.IMPAIRED, percent=kept_percent)}
        ledger = replace(self.service.ledger, impaired=impairments | shift)
        service = dataclasses.replace(self.service, ledger=ledger, has_recorded_disruption=True)
        candidates = dict(self.candidates)
        for access in ACCESSES:
            if candidates[cluster_name, access].rank is FallbackTier.ABLE:
                candidates[cluster_name, access] = build_candidate(service, cluster_name, access, None)
        return self._loads_under(plan_service(service, candidates, self.fleet).plan)

    def utilisation_without(self, cluster_name: str, excluded_receivers: Collection[str]) -> float:
        service = self.service
        routes = self._routes_to(cluster_name)
        allowed = {cluster for route in routes for cluster in clusters_of(route)}
        if cluster_name in self._shifted_clusters and allowed == {cluster_name}:
            # Only callers without an alternative are left. The shift has moved all the others.
            choices = map(clusters_of, self.plan.routes)
            allowed.update(*(clusters for clusters in choices if cluster_name in clusters))
        sharing_clusters = [
            cluster
            for cluster in self.in_rotation_percents
            if cluster == cluster_name or cluster in allowed or not routes
        ]
        receiving_clusters = [
            cluster
            for cluster in sharing_clusters
            if cluster != cluster_name and cluster not in excluded_receivers
        ]
        # A shift that is not in `excluded_receivers` gives way to this one, so its cluster counts in full.
        percent_by_cluster = {**self.in_rotation_percents, **dict.fromkeys(self._shifted_clusters, 100)}
        endpoints = {
            cluster: service.counts_by_cluster[cluster].healthy * percent_by_cluster[cluster] / 100
            for cluster in receiving_clusters
        }
        rates = endpoint_rates(service, service.spec.capacity)
        if rates:
            loads = {
                cluster: signal.requests_per_second for cluster, signal in self.signal_by_cluster.items()
            }
            load = sum(
                (self._planned_loads if self._rps_by_source else loads).get(cluster, 0.0)
                for cluster in sharing_clusters
            )
            capacity = sum(
                min(count * rates[cluster], self._max_load(cluster)) for cluster, count in endpoints.items()
            )
        else:
            load = sum(service.counts_by_cluster[cluster].healthy for cluster in sharing_clusters)
            capacity = MAX_LOAD_GROWTH * sum(endpoints.values())
        return load / capacity if capacity > 0 else math.inf

    def _max_load(self, cluster_name: str) -> float:
        limit = self.service.spec.capacity.limits.get(cluster_name) if self.service.spec.capacity else None
        return limit.at_most if limit is not None and limit.at_most is not None else math.inf

    def may_fail_back(self, impairment: Impairment) -> bool:
        return _failback_blocker(self.service, impairment) is None
