# SPDX-License-Identifier: Apache-2.0
"""Released comparisons of traffic samples that no gray failure rule uses."""

from collections.abc import Collection, Mapping
from statistics import median_low

from msgspec.structs import replace

from gtm.health.deprecated.constants import CLEARLY_FASTER
from gtm.health.gray_failure import (
    CLEAR_BELOW,
    LENIENT_Z,
    MIN_SAMPLE,
    NO_TRAFFIC,
    QUANTILE,
    STRICT_Z,
    GrayFailureDetector,
    pool_signals,
    wilson_interval,
)
from gtm.health.shift_harm import SLIGHTLY_MORE, with_all_failures
from gtm.model.impairment import Impairment, ImpairmentEvidence, ImpairmentState, Symptom
from gtm.model.signals import HANG_WINDOW_S, CallerClass, Signal


def fails_more(detector: GrayFailureDetector, receiver_signal: Signal, shift_source_signal: Signal) -> bool:
    """Return whether a request is clearly more likely to fail in the receiver than in the source."""
    source_failures = with_all_failures(detector, shift_source_signal, receiver_signal).errors
    source_at_most = wilson_interval(source_failures, shift_source_signal.attempts, LENIENT_Z)[1]
    return _failure_ratio_lower_bound(detector, receiver_signal, shift_source_signal) > max(
        detector.settings.error_rate, source_at_most
    )


def fails_as_often(
    detector: GrayFailureDetector, receiver_signal: Signal, shift_source_signal: Signal
) -> bool:
    """Return whether a receiver fails too many requests to be clearly better than the shift's source."""
    source_ratio = with_all_failures(detector, shift_source_signal, receiver_signal).error_ratio
    limit = max(detector.settings.error_rate, CLEAR_BELOW * source_ratio)
    return _failure_ratio_lower_bound(detector, receiver_signal, shift_source_signal) > limit


def fails_more_than_slow_source(
    detector: GrayFailureDetector,
    receiver_signal: Signal,
    shift_source_signal: Signal,
    evidence: ImpairmentEvidence,
) -> bool:
    """Return whether `receiver_signal` fails even slightly more requests than a source that is only slow.

    The source's trickle is a small sample, so its requests from before the shift count too.
    """
    if receiver_signal.attempts < MIN_SAMPLE:
        return False
    errors, attempts = (
        shift_source_signal.errors + evidence.error_ratio * evidence.attempts,
        shift_source_signal.attempts + evidence.attempts,
    )
    source_at_most = max(shift_source_signal.error_ratio, wilson_interval(errors, attempts, LENIENT_Z)[1])
    failures = max(
        receiver_signal.errors, receiver_signal.hung if receiver_signal.window_s >= HANG_WINDOW_S else 0
    )
    if wilson_interval(failures, receiver_signal.attempts, STRICT_Z)[0] > source_at_most + SLIGHTLY_MORE:
        return True
    # The callers of two regions differ more in their 4xx responses than in their errors.
    usual_at_most = wilson_interval(
        shift_source_signal.client_errors, shift_source_signal.attempts, LENIENT_Z
    )[1]
    return (
        shift_source_signal.by_outcome
        and receiver_signal.client_error_ratio > usual_at_most + detector.settings.error_rate
    )


def _failure_ratio_lower_bound(
    detector: GrayFailureDetector, receiver_signal: Signal, shift_source_signal: Signal
) -> float:
    if receiver_signal.attempts < MIN_SAMPLE:
        return 0.0
    if receiver_signal.window_s < HANG_WINDOW_S:
        receiver_signal = replace(receiver_signal, answered_late=receiver_signal.unanswered)
    failures = with_all_failures(detector, receiver_signal, shift_source_signal).errors
    return wilson_interval(failures, receiver_signal.attempts, LENIENT_Z)[0]


def is_no_faster(detector: GrayFailureDetector, receiver_signal: Signal, shift_source_signal: Signal) -> bool:
    """Return whether the receiver is about as slow as the source, and does not fail less often."""
    latency_ms, source_ms = receiver_signal.latency_ms(QUANTILE), shift_source_signal.latency_ms(QUANTILE)
    if latency_ms is None or source_ms is None:
        return False
    return CLEARLY_FASTER * latency_ms > source_ms and not fails_more(
        detector, shift_source_signal, receiver_signal
    )


def fail_differently(detector: GrayFailureDetector, signals: Collection[Signal]) -> bool:
    """Return whether it matters to a request which of these clusters it reaches."""
    ratios = [
        (max(signal.errors, signal.hung) + signal.client_errors) / signal.attempts for signal in signals
    ]
    return max(ratios, default=0.0) - min(ratios, default=0.0) > detector.settings.error_rate


def pool_weighted(signal_by_cluster: Mapping[str, Signal], weight_by_cluster: Mapping[str, float]) -> Signal:
    """Pool samples in proportion to positive weights. A cluster without a sample counts as healthy.

    The result has the effective size of a stratified sample, so that its confidence bounds stay valid.
    """
    measured = [
        (signal_by_cluster[name], weight)
        for name, weight in weight_by_cluster.items()
        if name in signal_by_cluster
    ]
    if not measured:
        return NO_TRAFFIC
    measured_weight = sum(weight for _, weight in measured)
    attempts_per_weight = measured_weight / sum(weight**2 / signal.attempts for signal, weight in measured)
    pooled = pool_signals(
        _scaled(signal, min(1.0, attempts_per_weight * weight / signal.attempts))
        for signal, weight in measured
    )
    attempts = round(pooled.attempts * sum(weight_by_cluster.values()) / measured_weight)
    return replace(pooled, attempts=attempts)


def _scaled(signal: Signal, factor: float) -> Signal:
    return replace(
        signal,
        attempts=round(factor * signal.attempts),
        errors=round(factor * signal.errors),
        latency=tuple(round(factor * count) for count in signal.latency),
        statuses={status: round(factor * count) for status, count in signal.statuses.items()},
        answered_late=round(factor * signal.answered_late),
    )


def local_caller_counts(shift_receiver_signals: Collection[Signal]) -> tuple[int, int]:
    """Return the attempts and the errors of the receivers' own callers."""
    local = [signal.callers.get(CallerClass.LOCAL, (0, 0)) for signal in shift_receiver_signals]
    return sum(attempts for attempts, _ in local), sum(errors for _, errors in local)


def remote_caller_counts(shift_receiver_signals: Collection[Signal]) -> tuple[int, int]:
    """Return the attempts and the errors of east-west and public callers."""
    remote = [
        counts
        for signal in shift_receiver_signals
        for caller, counts in signal.callers.items()
        if caller != CallerClass.LOCAL
    ]
    return sum(attempts for attempts, _ in remote), sum(errors for _, errors in remote)


def for_moved_traffic(receiver_signal: Signal) -> Signal:
    """Return a sample with the error ratio that moved requests get. They never count as local callers."""
    attempts, errors = remote_caller_counts([receiver_signal])
    if attempts < MIN_SAMPLE:
        return receiver_signal
    # The ratio is applied to a larger sample, so only its certain part may exceed that sample's own ratio.
    certain_ratio = max(receiver_signal.error_ratio, wilson_interval(errors, attempts, LENIENT_Z)[0])
    ratio = min(errors / attempts, certain_ratio)
    return replace(receiver_signal, errors=round(receiver_signal.attempts * ratio))


def shared_slowdown(
    signal_by_cluster: Mapping[str, Signal], impairment_by_cluster: Mapping[str, Impairment]
) -> float:
    """Return how many times slower than usual a typical one of these clusters is, but at least 1.

    A cluster that has been shifted for its latency was slow by itself, so it does not count.
    """
    slowdowns = []
    for name, impairment in impairment_by_cluster.items():
        was_shifted = impairment.state is ImpairmentState.IMPAIRED and impairment.penalty is not None
        if was_shifted and impairment.evidence.symptom is Symptom.LATENCY:
            continue
        latency_ms = signal_by_cluster[name].latency_ms(QUANTILE) if name in signal_by_cluster else None
        if latency_ms is not None and impairment.usual_latency_ms:
            slowdowns.append(latency_ms / impairment.usual_latency_ms)
    return max(1.0, median_low(slowdowns)) if slowdowns else 1.0
