# SPDX-License-Identifier: Apache-2.0
"""Compares the two versions' errors, 4xx responses, latency, hangs and abandoned responses.

A check fails only if the difference exceeds its limit and is too large to be chance. Each check compares two
proportions with a likelihood-ratio test (G-test).
"""

import math
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from gtm.model.rollout import RequestSample, RolloutLimits
from gtm.model.signals import (
    LATENCY_BOUNDS_MS,
    UNANSWERED_MS,
    count_slower,
    latency_quantile_ms,
    merge_latency,
)

FAILED_Z = 4.0
"""Standard deviations at which a check fails. It is high because every cluster is checked every second."""
INCONCLUSIVE_Z = 3.0
"""Standard deviations at which a step does not pass. Agents keep a signal while traffic is steady, so a lower
value would let one unlucky sample pause a rollout for long."""
MIN_BAD_REQUESTS = 5
"""Fewer failed or slow requests than this never fail a check."""
MAJOR_FIX = 0.1
"""A version that ends the failures of this fraction of all requests may be slower. The old version's latency
is then no baseline, because it omits the requests that failed."""


@dataclass(frozen=True, slots=True)
class Regression:
    """A check whose limit is exceeded. `is_certain` is false if the sample is too small to be sure."""

    message: str
    is_certain: bool


def find_regression(
    new_version_sample: RequestSample, old_version_sample: RequestSample, limits: RolloutLimits
) -> Regression | None:
    """Return the check that the new version does not pass, if any. A certain failure comes first."""
    if not new_version_sample.requests or not old_version_sample.requests:
        return None
    checks = _check_success_rate, _check_client_errors, _check_latency, _check_hung_requests, _check_abandoned
    return _most_certain(check(new_version_sample, old_version_sample, limits) for check in checks)


def add_samples(samples: Iterable[RequestSample]) -> RequestSample:
    samples = list(samples)
    client_errors = [sample.client_errors for sample in samples if sample.client_errors is not None]
    abandoned = [sample.abandoned for sample in samples if sample.abandoned is not None]
    in_bursts = sum(sample.abandoned or 0 for sample in samples if sample.abandoned_together)
    return RequestSample(
        requests=sum(sample.requests for sample in samples),
        errors=sum(sample.errors for sample in samples),
        latency=merge_latency(sample.latency for sample in samples),
        client_errors=sum(client_errors) if samples and len(client_errors) == len(samples) else None,
        abandoned=sum(abandoned) if samples and len(abandoned) == len(samples) else None,
        abandoned_together=2 * in_bursts > sum(abandoned),
    )


def add_samples_in_proportion(samples: Sequence[RequestSample], proportions: Sequence[int]) -> RequestSample:
    """Add samples as if their numbers of requests had these proportions. The total number stays."""
    requests_per_part = sum(sample.requests for sample in samples) / sum(proportions)
    return add_samples(
        _scaled(sample, proportion * requests_per_part / max(1, sample.requests))
        for sample, proportion in zip(samples, proportions, strict=True)
    )


def _scaled(sample: RequestSample, factor: float) -> RequestSample:
    return RequestSample(
        requests=round(factor * sample.requests),
        errors=round(factor * sample.errors),
        latency=tuple(round(factor * count) for count in sample.latency),
        client_errors=None if sample.client_errors is None else round(factor * sample.client_errors),
        abandoned=None if sample.abandoned is None else round(factor * sample.abandoned),
        abandoned_together=sample.abandoned_together,
    )


def _check_success_rate(
    new_version_sample: RequestSample, old_version_sample: RequestSample, limits: RolloutLimits
) -> Regression | None:
    new_rate, old_rate = (
        1 - new_version_sample.errors / new_version_sample.requests,
        1 - old_version_sample.errors / old_version_sample.requests,
    )
    if old_rate - new_rate <= limits.max_success_rate_drop + 1e-9:
        return None
    message = (
        f"success rate {new_rate * 100:.1f} % of {new_version_sample.requests} requests, "
        f"against {old_rate * 100:.1f} %"
    )
    return _regression(
        message,
        new_version_sample.errors,
        new_version_sample.requests,
        old_version_sample.errors,
        old_version_sample.requests,
    )


def _check_client_errors(
    new_version_sample: RequestSample, old_version_sample: RequestSample, limits: RolloutLimits
) -> Regression | None:
    """Compare 4xx responses and errors together, so that a fix may turn an error into a 4xx."""
    if new_version_sample.client_errors is None or old_version_sample.client_errors is None:
        return None
    new_bad = min(new_version_sample.requests, new_version_sample.errors + new_version_sample.client_errors)
    old_bad = min(old_version_sample.requests, old_version_sample.errors + old_version_sample.client_errors)
    new_ratio, old_ratio = new_bad / new_version_sample.requests, old_bad / old_version_sample.requests
    if new_ratio - old_ratio <= limits.max_success_rate_drop + 1e-9:
        return None
    message = (
        f"a 4xx or an error for {new_ratio * 100:.1f} % of {new_version_sample.requests} requests, "
        f"against {old_ratio * 100:.1f} %"
    )
    return _regression(message, new_bad, new_version_sample.requests, old_bad, old_version_sample.requests)


def _check_latency(
    new_version_sample: RequestSample, old_version_sample: RequestSample, limits: RolloutLimits
) -> Regression | None:
    quantile = limits.latency_percentile / 100
    new_ms, old_ms = (
        latency_quantile_ms(new_version_sample.latency, quantile),
        latency_quantile_ms(old_version_sample.latency, quantile),
    )
    if (
        new_ms is None
        or old_ms is None
        or _error_rate_reduction(new_version_sample, old_version_sample) >= MAJOR_FIX
    ):
        return None
    limit_ms = max(old_ms * limits.max_latency_ratio, old_ms + limits.latency_tolerance_s * 1000)
    if new_ms <= limit_ms * (1 + 1e-9):
        return None
    new_slow, old_slow = (
        count_slower(new_version_sample.latency, limit_ms),
        count_slower(old_version_sample.latency, limit_ms),
    )
    message = f"p{limits.latency_percentile} latency {new_ms:.0f} ms, against {old_ms:.0f} ms"
    # The percentile allows this many slow requests, even if the old version has none.
    allowed = max(old_slow, (1 - quantile) * sum(old_version_sample.latency))
    return _regression(
        message, new_slow, sum(new_version_sample.latency), allowed, sum(old_version_sample.latency)
    )


def _check_hung_requests(
    new_version_sample: RequestSample, old_version_sample: RequestSample, limits: RolloutLimits
) -> Regression | None:
    """Compare the requests that wait for seconds, because a percentile misses a hang of a few requests.

    The old version is slowed down as far as the latency limits allow. A fix may turn a failure into a wait.
    """
    if not old_version_sample.latency and old_version_sample.client_errors is None:
        return None  # the signal has no latency
    regressions = []
    for wait_ms in (bound for bound in LATENCY_BOUNDS_MS if bound >= UNANSWERED_MS):
        old_wait_ms = min(wait_ms / limits.max_latency_ratio, wait_ms - limits.latency_tolerance_s * 1000)
        new_bad = min(new_version_sample.requests, count_slower(new_version_sample.latency, wait_ms))
        old_bad = (
            count_slower(old_version_sample.latency, old_wait_ms)
            + _error_rate_reduction(new_version_sample, old_version_sample) * old_version_sample.requests
        )
        new_ratio, old_ratio = new_bad / new_version_sample.requests, old_bad / old_version_sample.requests
        if new_ratio - old_ratio > limits.max_success_rate_drop + 1e-9:
            message = (
                f"{new_ratio * 100:.1f} % of {new_version_sample.requests} requests unanswered "
                f"after {wait_ms / 1000:.0f} s, against {old_ratio * 100:.1f} %"
            )
            regressions.append(
                _regression(
                    message, new_bad, new_version_sample.requests, old_bad, old_version_sample.requests
                )
            )
    return _most_certain(regressions)


def _check_abandoned(
    new_version_sample: RequestSample, old_version_sample: RequestSample, limits: RolloutLimits
) -> Regression | None:
    """Compare the responses that callers gave up on. Callers also cancel healthy streams, such as watches.

    The new version may therefore lose the old version's share twice over. A fix may turn a failure into a
    stream that is cancelled later.
    """
    new, old = new_version_sample, old_version_sample
    if new.abandoned is None or old.abandoned is None:
        return None
    usual_ratio = min(1.0, old.abandoned / old.requests + _error_rate_reduction(new, old))
    new_ratio = new.abandoned / new.requests
    if new_ratio - (1 - (1 - usual_ratio) ** 2) <= limits.max_success_rate_drop + 1e-9:
        return None
    message = (
        f"{new_ratio * 100:.1f} % of {new.requests} responses abandoned before their end, "
        f"against {old.abandoned / old.requests * 100:.1f} %"
    )
    regression = _regression(message, new.abandoned, new.requests, usual_ratio * old.requests, old.requests)
    # Callers that restart cancel their streams together, and the old version's sample may not cover that.
    return Regression(message, is_certain=False) if regression and new.abandoned_together else regression


def _error_rate_reduction(new_version_sample: RequestSample, old_version_sample: RequestSample) -> float:
    """Return how much smaller the new version's share of errors and 4xx responses is."""
    has_4xx = new_version_sample.client_errors is not None and old_version_sample.client_errors is not None
    new_ratio, old_ratio = (
        min(1.0, (sample.errors + (sample.client_errors or 0) * has_4xx) / sample.requests)
        for sample in (new_version_sample, old_version_sample)
    )
    return max(0.0, old_ratio - new_ratio)


def _most_certain(regressions: Iterable[Regression | None]) -> Regression | None:
    return max(filter(None, regressions), key=lambda regression: regression.is_certain, default=None)


def _regression(
    message: str, new_bad_requests: float, new_total: int, old_bad_requests: float, old_total: int
) -> Regression | None:
    z = _z_score(new_bad_requests, new_total, old_bad_requests, old_total)
    if z < INCONCLUSIVE_Z:
        return None
    return Regression(message, is_certain=z >= FAILED_Z and new_bad_requests >= MIN_BAD_REQUESTS)


def _z_score(new_bad_requests: float, new_total: int, old_bad_requests: float, old_total: int) -> float:
    """Return the square root of the G statistic, or 0 if the new proportion is not the higher one."""
    if new_bad_requests * old_total <= old_bad_requests * new_total:
        return 0.0
    pooled = (new_bad_requests + old_bad_requests) / (new_total + old_total)
    cells = (
        (new_bad_requests, new_total * pooled),
        (new_total - new_bad_requests, new_total * (1 - pooled)),
        (old_bad_requests, old_total * pooled),
        (old_total - old_bad_requests, old_total * (1 - pooled)),
    )
    g = 2 * sum(
        observed * math.log(observed / expected)
        for observed, expected in cells
        if observed > 0 and expected > 0
    )
    return math.sqrt(max(0.0, g))
