# SPDX-License-Identifier: Apache-2.0
"""Converts the results of a service's Prometheus queries to a signal. Pure."""

import math
from collections import defaultdict
from collections.abc import Mapping, Sequence
from itertools import pairwise

from msgspec.structs import replace

from gtm.model.signals import LATENCY_BOUNDS_MS, Signal
from gtm_agent.signal_settings import SignalQueries

InstantVector = Sequence[tuple[float, Mapping[str, str]]]
"""The values of an instant vector, each with its labels."""

MAX_SUBSETS = 50
"""With more values than this, the subset label is ignored, because it cannot be naming subsets."""
_MAX_RATE = 1e9
_MIN_BOUND_MS, _MAX_BOUND_MS = 1e-9, 1e15
"""Buckets beyond these bounds are ignored, because interpolating them could overflow."""


def signal_from_results(
    queries: SignalQueries,
    request_rates: InstantVector,
    error_rates: InstantVector,
    latency_buckets: InstantVector,
) -> Signal | None:
    """Return the signal, or None if there are no requests, or if requests or errors are unknown."""
    service_signal = _signal(queries, request_rates, error_rates, latency_buckets) if error_rates else None
    label = queries.subset_label
    names = sorted({labels.get(label, "") for _, labels in request_rates} - {""})
    # An error rate that is not split by subset says nothing about any subset, unless it is zero.
    if (
        service_signal is None
        or len(names) > MAX_SUBSETS
        or any(rate and label not in labels for rate, labels in error_rates)
    ):
        return service_signal
    subsets = {
        name: _signal(
            queries,
            *(
                _series_with_label(series, label, name)
                for series in (request_rates, error_rates, latency_buckets)
            ),
        )
        for name in names
    }
    return replace(service_signal, subsets={name: signal for name, signal in subsets.items() if signal})


def _series_with_label(series: InstantVector, label_name: str, label_value: str) -> InstantVector:
    return [sample for sample in series if sample[1].get(label_name) == label_value]


def _are_finite_and_nonnegative(series: InstantVector) -> bool:
    """Return False for NaN, an infinity or a negative value."""
    return all(0 <= value < _MAX_RATE for value, _ in series)


def _signal(
    queries: SignalQueries,
    request_rates: InstantVector,
    error_rates: InstantVector,
    latency_buckets: InstantVector,
) -> Signal | None:
    if not (_are_finite_and_nonnegative(request_rates) and _are_finite_and_nonnegative(error_rates)):
        return None
    window_s = queries.window_s
    attempts, failed = (
        round(window_s * sum(value for value, _ in series)) for series in (request_rates, error_rates)
    )
    if not attempts:
        return None
    histogram = _histogram(latency_buckets, 1000 if queries.latency_unit == "s" else 1, window_s)
    return Signal(attempts=attempts, window_s=window_s, errors=min(attempts, failed), latency=histogram)


def _histogram(series: InstantVector, ms_per_unit: float, window_s: float) -> tuple[int, ...]:
    """Convert cumulative buckets to gtm's buckets. Returns () unless the series form a histogram."""
    totals = defaultdict[float, float](float)
    try:
        for rate, labels in series:
            totals[float(labels["le"]) * ms_per_unit] += rate * window_s
    except KeyError, ValueError:
        return ()
    points = sorted(
        (bound, count) for bound, count in totals.items() if _MIN_BOUND_MS < bound < _MAX_BOUND_MS
    )
    if not (points and math.inf in totals and _are_finite_and_nonnegative(series)):
        return ()
    # The first and last buckets have an open end. Each is taken to span a factor of 2.
    points = [(points[0][0] / 2, 0.0), *points, (points[-1][0] * 2, totals[math.inf])]
    below = [0]
    for bound in (*LATENCY_BOUNDS_MS, math.inf):
        below.append(max(below[-1], round(_count_below(points, bound))))
    counts = [upper - lower for lower, upper in pairwise(below)]
    while counts and not counts[-1]:
        counts.pop()
    return tuple(counts)


def _count_below(cumulative_buckets: Sequence[tuple[float, float]], upper_bound: float) -> float:
    """Interpolate a cumulative count on a logarithmic scale."""
    for (low, low_count), (high, high_count) in pairwise(cumulative_buckets):
        if upper_bound <= high:
            return low_count + (high_count - low_count) * max(0.0, math.log(upper_bound / low, high / low))
    return cumulative_buckets[-1][1]
