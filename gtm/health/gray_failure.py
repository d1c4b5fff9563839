# SPDX-License-Identifier: Apache-2.0
"""Detects gray failures: compares a cluster's errors and latency with those of the other clusters.

A cluster is impaired when it is above the floor, `factor` times worse than its peers, and the samples are
large enough to show both. Latency is tested as a proportion too: a 90th percentile is above a limit if more
than a tenth of the requests are. Every test reads one sample per cluster and keeps no history.
"""

import math
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass
from enum import Enum, auto
from statistics import median_low

from msgspec.structs import replace

from gtm.model.document.gray_failure import GrayFailurePart
from gtm.model.impairment import ImpairmentEvidence, ShiftBlocker, Symptom
from gtm.model.signals import UNANSWERED_BUCKET, Signal, WaitCause, add_signals, count_slower

QUANTILE = 0.9
STRICT_Z = 3.0
"""Standard deviations needed to call a cluster impaired or recovered. One bound in 740 is wrong."""
LENIENT_Z = 2.0
"""Standard deviations needed to keep a cluster impaired, or to stop a shift."""
CLEAR_BELOW = 0.7
"""A cluster is healthy again below this fraction of its limits. The gap prevents flapping."""
MIN_SAMPLE = 10
"""The smallest sample that can show a recovery, or clear a class of callers or a subset."""
NO_TRAFFIC = Signal(attempts=0, window_s=1.0)


class TrafficHealth(Enum):
    """What a new sample says about a cluster that was impaired."""

    BAD = auto()
    UNSURE = auto()
    HEALTHY = auto()


def wilson_interval(event_count: float, sample_size: float, z_score: float) -> tuple[float, float]:
    """Return the Wilson score interval of a proportion, `z_score` standard deviations wide on each side."""
    if sample_size <= 0:
        return 0.0, 1.0
    event_count = max(0.0, min(event_count, sample_size))
    spread = z_score * math.sqrt(
        event_count * (sample_size - event_count) / sample_size + z_score * z_score / 4
    )
    center = event_count + z_score * z_score / 2
    denominator = sample_size + z_score * z_score
    return (center - spread) / denominator, (center + spread) / denominator


def pool_signals(signals: Iterable[Signal]) -> Signal:
    """Add samples. The result has their total request rate."""
    return add_signals(signals)


def evidence_of(signal: Signal, peer_signal: Signal, symptom: Symptom) -> ImpairmentEvidence:
    """Return the rounded numbers of a comparison."""
    latency, peer_latency = signal.latency_ms(QUANTILE), peer_signal.latency_ms(QUANTILE)
    return ImpairmentEvidence(
        symptom=symptom,
        attempts=signal.attempts,
        requests_per_second=round(signal.requests_per_second, 3),
        error_ratio=round(signal.error_ratio, 4),
        latency_ms=latency and round(latency, 1),
        peer_attempts=peer_signal.attempts,
        peer_error_ratio=round(peer_signal.error_ratio, 4),
        peer_latency_ms=peer_latency and round(peer_latency, 1),
    )


@dataclass(frozen=True, slots=True)
class GrayFailureDetector:
    """The tests of one service, with its thresholds and the tested cluster's usual latency."""

    settings: GrayFailurePart
    cluster_baseline_p90_ms: float | None = None

    def error_limit(self, usual_error_ratio: float) -> float:
        """Return the error ratio above which a cluster is impaired, if `usual_error_ratio` is the normal
        ratio.

        The limit is at most halfway from `usual_error_ratio` to 100 %, so that a cluster can always exceed
        it.
        """
        return max(
            self.settings.error_rate,
            min(self.settings.factor * usual_error_ratio, (1 + usual_error_ratio) / 2),
        )

    def latency_limit_ms(self, usual_latency_ms: float | None) -> float:
        """Return the 90th percentile above which a cluster is impaired.

        It is infinite without `usual_latency_ms`.
        """
        if usual_latency_ms is None:
            return math.inf
        return max(
            1000 * self.settings.latency,
            self.settings.factor * max(usual_latency_ms, self.cluster_baseline_p90_ms or 0),
        )

    def outliers(self, signal_by_cluster: Mapping[str, Signal]) -> list[str]:
        """Return the clusters that may be impaired. This cheap test spares the others a comparison."""
        latencies = {name: signal.latency_ms(QUANTILE) or 0.0 for name, signal in signal_by_cluster.items()}
        limit = self.latency_limit_ms(min(filter(None, latencies.values()), default=None))
        floor = self.settings.error_rate
        return [
            name
            for name, signal in signal_by_cluster.items()
            if signal.error_ratio > floor or latencies[name] > limit
        ]

    def peers_of(self, cluster_name: str, signal_by_cluster: Mapping[str, Signal]) -> Signal:
        """Pool the other clusters' samples, without the bad ones, unless those are the majority.

        Otherwise two impaired clusters would hide each other.
        """
        peers = [signal for cluster, signal in signal_by_cluster.items() if cluster != cluster_name]
        latencies = [latency_ms for peer in peers if (latency_ms := peer.latency_ms(QUANTILE)) is not None]
        typical_ms = median_low(latencies) if latencies else None
        healthy_peers = [peer for peer in peers if self.exceeds(peer, 0.0, typical_ms, STRICT_Z) is None]
        return pool_signals(healthy_peers if 2 * len(healthy_peers) >= len(peers) else peers)

    def exceeds(
        self, signal: Signal, usual_error_ratio: float, usual_latency_ms: float | None, z_score: float
    ) -> Symptom | None:
        """Return how a sample is, with confidence, above the limits that follow from the usual numbers."""
        if signal.attempts < min(MIN_SAMPLE, self.settings.min_requests):
            return None
        if wilson_interval(signal.errors, signal.attempts, z_score)[0] > self.error_limit(usual_error_ratio):
            return Symptom.ERRORS
        slow_interval = _slow_fraction_interval(signal, self.latency_limit_ms(usual_latency_ms), z_score)
        return Symptom.LATENCY if slow_interval[0] > 1 - QUANTILE else None

    def compare(self, signal: Signal, peer_signal: Signal) -> Symptom | None:
        """Return how a cluster is impaired, or None if it is not or if the samples cannot show it."""
        if signal.attempts < self.settings.min_requests or not peer_signal.attempts:
            return None
        lower_bound = wilson_interval(signal.errors, signal.attempts, STRICT_Z)[0]
        peers_upper_bound = wilson_interval(peer_signal.errors, peer_signal.attempts, STRICT_Z)[1]
        if lower_bound > max(self.error_limit(peer_signal.error_ratio), peers_upper_bound):
            return Symptom.ERRORS
        # Clusters differ in their share of long polls, and in how long their open polls have waited so far.
        peers_poll = peer_signal.may_be_polling and peer_signal.hung > (1 - QUANTILE) * peer_signal.attempts
        if signal.wait_cause is WaitCause.LONG_POLLS or (signal.may_be_polling and peers_poll):
            signal = replace(signal, latency=signal.latency[:UNANSWERED_BUCKET])
        limit = self.latency_limit_ms(peer_signal.latency_ms(QUANTILE))
        lower_bound = _slow_fraction_interval(signal, limit, STRICT_Z)[0]
        # The second term keeps a slow mode that all clusters have from counting when it is near a tenth.
        usual_slow_ratio = (
            self.settings.factor * count_slower(peer_signal.latency, limit) / max(1, sum(peer_signal.latency))
        )
        is_slow = lower_bound > max(
            1 - QUANTILE, usual_slow_ratio, _slow_fraction_interval(peer_signal, limit, STRICT_Z)[1]
        )
        return Symptom.LATENCY if is_slow else None

    def is_marginal(self, signal: Signal, peer_signal: Signal) -> bool:
        """Return whether a sample fails to show twice the allowed errors or slow requests with confidence."""
        error_lower_bound = wilson_interval(max(signal.errors, signal.hung), signal.attempts, STRICT_Z)[0]
        slow_lower_bound = _slow_fraction_interval(
            signal, self.latency_limit_ms(peer_signal.latency_ms(QUANTILE)), STRICT_Z
        )[0]
        return error_lower_bound <= 2 * self.error_limit(
            peer_signal.error_ratio
        ) and slow_lower_bound <= 2 * (1 - QUANTILE)

    def recheck(self, signal: Signal, peer_signal: Signal, evidence: ImpairmentEvidence) -> TrafficHealth:
        """Evaluate a cluster that was impaired. Without a sample of the peers, their old numbers apply.

        Peers that get worse can make the result unsure, but never healthy.
        """
        usual_error_ratio, usual_ms = evidence.peer_error_ratio, evidence.peer_latency_ms
        if peer_signal.attempts >= self.settings.min_requests:
            usual_error_ratio, usual_ms = (
                peer_signal.error_ratio,
                peer_signal.latency_ms(QUANTILE) or usual_ms,
            )
        if self.exceeds(signal, usual_error_ratio, usual_ms, LENIENT_Z) is not None:
            return TrafficHealth.BAD
        peer_errors = evidence.peer_error_ratio * evidence.peer_attempts
        usual_error_ratio = min(
            usual_error_ratio, wilson_interval(peer_errors, evidence.peer_attempts, LENIENT_Z)[1]
        )
        usual_ms = min(filter(None, (usual_ms, evidence.peer_latency_ms)), default=None)
        latency, error_ratio = signal.latency_ms(QUANTILE), signal.error_ratio
        if evidence.symptom is Symptom.LATENCY:
            is_better = latency is not None
            # The cluster did not fail requests, so a few errors in its small sample are chance.
            error_ratio = wilson_interval(signal.errors, signal.attempts, STRICT_Z)[0]
        else:
            # A trickle gives small samples, and one of many will have no errors by chance.
            # An agent that reports a recovery has already ruled out chance.
            z_score = LENIENT_Z if signal.after_recovery else STRICT_Z
            upper_bound = wilson_interval(signal.errors, signal.attempts, z_score)[1]
            earlier_lower_bound = wilson_interval(
                evidence.error_ratio * evidence.attempts, evidence.attempts, 1.0
            )[0]
            is_better = upper_bound < max(earlier_lower_bound, self.error_limit(usual_error_ratio))
        is_healthy = (
            is_better
            and signal.attempts >= MIN_SAMPLE
            and error_ratio <= CLEAR_BELOW * self.error_limit(usual_error_ratio)
            and (latency or 0.0) <= CLEAR_BELOW * self.latency_limit_ms(usual_ms)
        )
        return TrafficHealth.HEALTHY if is_healthy else TrafficHealth.UNSURE

    def other_cause(
        self, cluster_name: str, signal_by_cluster: Mapping[str, Signal], symptom: Symptom
    ) -> ShiftBlocker | None:
        """Return whether one class of callers or one subset explains a cluster's symptom."""
        signal = signal_by_cluster[cluster_name]
        if symptom is Symptom.ERRORS and len(signal.callers) > 1:
            attempts, errors = max(signal.callers.values(), key=lambda counts: counts[1])
            rest_attempts = sum(n for n, _ in signal.callers.values()) - attempts
            rest_errors = sum(n for _, n in signal.callers.values()) - errors
            if self._are_other_requests_unaffected(rest_errors, rest_attempts, errors / max(1, attempts)):
                return ShiftBlocker.ONE_CALLER
        peers = [peer for cluster, peer in signal_by_cluster.items() if cluster != cluster_name]
        for subset, subset_signal in signal.subsets.items():
            elsewhere = pool_signals(peer.subsets.get(subset, NO_TRAFFIC) for peer in peers)
            # A canary that has replaced the old version in one cluster has no sibling to be compared with.
            is_only_here = not elsewhere.attempts and any(peer.attempts for peer in peers)
            is_new = is_only_here and 2 * subset_signal.requests_per_second > signal.requests_per_second
            is_blamed = (is_new and len(signal.subsets) == 1) or self._is_confined(
                signal, subset_signal, symptom
            )
            if is_blamed and self.compare(subset_signal, elsewhere) is None:
                return ShiftBlocker.ONE_SUBSET
        return None

    def _is_confined(self, cluster_signal: Signal, subset_signal: Signal, symptom: Symptom) -> bool:
        """Return whether only one subset has the symptom. The two samples may cover different windows."""
        rest = pool_signals(
            sibling for sibling in cluster_signal.subsets.values() if sibling is not subset_signal
        )
        if symptom is Symptom.ERRORS and not rest.attempts:  # the other requests are routed to no subset
            has_most = (
                2 * subset_signal.error_ratio * subset_signal.requests_per_second
                > cluster_signal.errors / cluster_signal.window_s
            )
            return has_most and subset_signal.error_ratio > 2 * cluster_signal.error_ratio
        if symptom is Symptom.ERRORS:
            return self._are_other_requests_unaffected(rest.errors, rest.attempts, subset_signal.error_ratio)
        limit = self.latency_limit_ms(rest.latency_ms(QUANTILE))
        return rest.attempts >= MIN_SAMPLE and (subset_signal.latency_ms(QUANTILE) or 0.0) > limit

    def _are_other_requests_unaffected(
        self, error_count: int, attempt_count: int, suspect_traffic_error_ratio: float
    ) -> bool:
        """Return whether a part of the traffic clearly does not share the suspect traffic's error ratio."""
        return (
            attempt_count >= MIN_SAMPLE
            and self.settings.factor * error_count / attempt_count < suspect_traffic_error_ratio
            and wilson_interval(error_count, attempt_count, LENIENT_Z)[1] < suspect_traffic_error_ratio
        )

    def have_degraded(self, receiver_signals: Collection[Signal], evidence: ImpairmentEvidence) -> bool:
        """Return whether the clusters that took shifted traffic became bad, weighted by their traffic."""
        usual_error_ratio, usual_ms = evidence.peer_error_ratio, evidence.peer_latency_ms
        degraded = [
            receiver
            for receiver in receiver_signals
            if self.exceeds(receiver, usual_error_ratio, usual_ms, LENIENT_Z) is not None
        ]
        return (
            2 * pool_signals(degraded).requests_per_second
            > pool_signals(receiver_signals).requests_per_second
        )


def errors_followed(
    receiver_signals: Collection[Signal], evidence: ImpairmentEvidence, cluster_fraction_moved: float
) -> bool:
    """Return whether half of the errors that a shift should have avoided now occur in the receiving clusters.

    `cluster_fraction_moved` is the shifted fraction of the traffic. This catches errors that a large cluster
    dilutes.
    """
    avoided_errors_per_s = cluster_fraction_moved * evidence.error_ratio * evidence.requests_per_second
    return (
        evidence.symptom is Symptom.ERRORS
        and 2 * added_error_rate(receiver_signals, evidence) > avoided_errors_per_s
    )


def added_error_rate(
    receiver_signals: Collection[Signal], evidence: ImpairmentEvidence, z_score: float = STRICT_Z
) -> float:
    """Return the receiving clusters' errors per second beyond their usual ones, or 0 if it may be chance."""
    pooled = pool_signals(receiver_signals)
    lower_bound = wilson_interval(pooled.errors, pooled.attempts, z_score)[0]
    has_risen = lower_bound > max(2 * evidence.peer_error_ratio, evidence.peer_error_ratio + 0.01)
    return (pooled.error_ratio - evidence.peer_error_ratio) * pooled.requests_per_second if has_risen else 0.0


def _slow_fraction_interval(signal: Signal, limit_ms: float, z_score: float) -> tuple[float, float]:
    return wilson_interval(count_slower(signal.latency, limit_ms), sum(signal.latency), z_score)
