# SPDX-License-Identifier: Apache-2.0
"""Compares the harm to a request in two clusters, which decides whether traffic may move between them. Pure.

A failed request is worse than a slow one. Callers can cause a 4xx or a long wait, so those count as failures
only where one cluster has far more of them than the other.
"""

from collections.abc import Collection, Iterator, Mapping

from msgspec.structs import replace

from gtm.health.gray_failure import (
    LENIENT_Z,
    MIN_SAMPLE,
    STRICT_Z,
    GrayFailureDetector,
    pool_signals,
    wilson_interval,
)
from gtm.model.signals import CallerClass, Signal

FAR_MORE = 0.2
"""A share of 4xx responses or hung attempts is far higher than another if it exceeds it by this much."""
SLIGHTLY_MORE = 0.01
"""A shift for latency may raise the share of failed requests by at most this much."""
SHORT_SAMPLE_S = 15.0
"""A lucky run of good responses restarts a sample. For this long, only a clear result ends an incident."""


def client_error_outliers(
    detector: GrayFailureDetector,
    signal_by_cluster: Mapping[str, Signal],
    ongoing_4xx_outliers: Collection[str] = (),
) -> Iterator[tuple[str, Signal]]:
    """Yield each cluster that answers far more 4xx than the others, with the others' pooled sample.

    A cluster in `ongoing_4xx_outliers` needs no new proof, because any change of the traffic briefly shortens
    the samples. It remains one until its sample has clearly too few 4xx, or is longer and has none.
    """
    for name, cluster_signal in signal_by_cluster.items():
        ratio = cluster_signal.client_error_ratio
        is_short = cluster_signal.window_s < SHORT_SAMPLE_S
        if name in ongoing_4xx_outliers and (ratio or is_short):
            z_score = STRICT_Z if is_short else LENIENT_Z
            ratio = wilson_interval(cluster_signal.client_errors, cluster_signal.attempts, z_score)[1]
        if ratio <= FAR_MORE:
            continue
        peer_signal = pool_signals(
            signal for cluster, signal in signal_by_cluster.items() if cluster != name and signal.by_outcome
        )
        if name in ongoing_4xx_outliers:
            is_outlier = ratio > peer_signal.client_error_ratio + FAR_MORE / 2
        else:
            has_sample = cluster_signal.attempts >= detector.settings.min_requests
            is_outlier = has_sample and _has_far_more_client_errors(detector, cluster_signal, peer_signal)
        if is_outlier:
            yield name, peer_signal


def with_all_failures(detector: GrayFailureDetector, signal: Signal, reference_signal: Signal) -> Signal:
    """Return a sample whose errors include the 4xx and hung attempts that the reference does not share."""
    failures = signal.errors
    if _is_far_more(
        detector, (signal.hung, signal.attempts), (reference_signal.hung, reference_signal.attempts)
    ):
        failures = max(failures, signal.hung)  # an attempt that times out is in both counts
    if _has_far_more_client_errors(detector, signal, reference_signal):
        failures += signal.client_errors
    return replace(signal, errors=min(signal.attempts, failures))


def local_callers_fail_too(shift_receiver_signals: Collection[Signal]) -> bool:
    """Return whether the receivers' own callers share their errors, which then did not come with a shift."""
    local = [signal.callers.get(CallerClass.LOCAL, (0, 0)) for signal in shift_receiver_signals]
    attempts, errors = sum(attempts for attempts, _ in local), sum(errors for _, errors in local)
    return (
        attempts >= MIN_SAMPLE and 2 * errors >= pool_signals(shift_receiver_signals).error_ratio * attempts
    )


def _has_far_more_client_errors(
    detector: GrayFailureDetector, tested_signal: Signal, reference_signal: Signal
) -> bool:
    """Compare shares of the responses, because a request that fails or hangs cannot get a 4xx."""
    responses, reference_responses = (
        signal.attempts - max(signal.errors, signal.hung) for signal in (tested_signal, reference_signal)
    )
    counts, reference_counts = (
        (tested_signal.client_errors, responses),
        (reference_signal.client_errors, reference_responses),
    )
    return reference_signal.by_outcome and _is_far_more(detector, counts, reference_counts)


def _is_far_more(
    detector: GrayFailureDetector,
    count_and_total: tuple[int, int],
    reference_count_and_total: tuple[int, int],
) -> bool:
    """Compare two pairs of a count and its sample size."""
    if min(count_and_total[1], reference_count_and_total[1]) < MIN_SAMPLE:
        return False
    ratio, reference_ratio = (
        count_and_total[0] / count_and_total[1],
        reference_count_and_total[0] / reference_count_and_total[1],
    )
    is_certain = (
        wilson_interval(*count_and_total, STRICT_Z)[0]
        > wilson_interval(*reference_count_and_total, STRICT_Z)[1]
    )
    return is_certain and ratio > max(reference_ratio + FAR_MORE, detector.error_limit(reference_ratio))
