# SPDX-License-Identifier: Apache-2.0
"""Tests whether two samples of traffic differ by more than chance. Pure.

Each function returns a G statistic (a likelihood ratio, distributed like chi-squared with one degree of
freedom), or 0 if the difference is too small to matter however certain it is.
"""

import math
from collections.abc import Sequence


def ratio_change_score(
    hit_count: int, total_count: int, other_hit_count: int, other_total_count: int, min_difference: float
) -> float:
    """Score two proportions. They must differ by `min_difference`, and by a quarter of the larger one."""
    if not (total_count and other_total_count):
        return 0.0
    ratio, other_ratio = hit_count / total_count, other_hit_count / other_total_count
    if abs(ratio - other_ratio) < max(min_difference, max(ratio, other_ratio) / 4):
        return 0.0
    share = total_count / (total_count + other_total_count)
    return _two_sample_g_statistic(hit_count, other_hit_count, share) + _two_sample_g_statistic(
        total_count - hit_count, other_total_count - other_hit_count, share
    )


def rate_change_score(
    attempt_count: int,
    window_length: float,
    other_attempt_count: int,
    other_window_length: float,
    min_factor: float,
) -> float:
    """Score two rates. One must be more than `min_factor` times the other."""
    rate, other_rate = attempt_count / window_length, other_attempt_count / other_window_length
    if max(rate, other_rate) <= min_factor * min(rate, other_rate):
        return 0.0
    return _two_sample_g_statistic(
        attempt_count, other_attempt_count, window_length / (window_length + other_window_length)
    )


def latency_change_score(
    window_histogram: Sequence[int],
    other_window_histogram: Sequence[int],
    min_fraction_changing_latency: float,
) -> float:
    """Score two histograms. The given fraction of the attempts must move by more than one bucket.

    A move by one bucket is no evidence, because a steady latency can sit on the bound between two.
    """
    return max(
        _slowdown_score(window_histogram, other_window_histogram, min_fraction_changing_latency),
        _slowdown_score(other_window_histogram, window_histogram, min_fraction_changing_latency),
    )


def _slowdown_score(
    slower_window_histogram: Sequence[int],
    faster_window_histogram: Sequence[int],
    min_fraction_changing_latency: float,
) -> float:
    slow_total, fast_total = sum(slower_window_histogram), sum(faster_window_histogram)
    slow_tail, fast_tail = slow_total, fast_total
    best = 0.0
    for bucket, count in enumerate(slower_window_histogram):
        # Here `slow_tail` counts the buckets above `bucket`, and `fast_tail` includes it.
        slow_tail -= count
        if not slow_tail:
            break
        if slow_tail * fast_total > fast_tail * slow_total:
            best = max(
                best,
                ratio_change_score(
                    slow_tail, slow_total, fast_tail, fast_total, min_fraction_changing_latency
                ),
            )
        fast_tail -= faster_window_histogram[bucket] if bucket < len(faster_window_histogram) else 0
    return best


def _two_sample_g_statistic(first_count: int, second_count: int, expected_first_fraction: float) -> float:
    """Score the split of events between two samples, if the first should get `expected_first_fraction`."""
    total = first_count + second_count
    observed_and_expected = (
        (first_count, total * expected_first_fraction),
        (second_count, total * (1 - expected_first_fraction)),
    )
    return 2 * sum(
        count * math.log(count / expected) for count, expected in observed_and_expected if count > 0
    )
