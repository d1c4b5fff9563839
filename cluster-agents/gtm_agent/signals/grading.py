# SPDX-License-Identifier: Apache-2.0
"""Grades how far the current signal of a service has moved from the stored one. Pure.

The stored signal is the reference, which gives hysteresis: noise around it causes no write.
"""

from collections.abc import Sequence
from enum import IntEnum

from gtm.model.document.gray_failure import DEFAULT_GRAY_FAILURE, GrayFailurePart
from gtm.model.signals import HANG_WINDOW_S, Signal
from gtm_agent.signals.significance import latency_change_score, rate_change_score, ratio_change_score
from gtm_agent.signals.window import ENOUGH_ATTEMPTS, is_failing

_SIGNIFICANT_SCORE = 12.0
"""The score at which a difference counts. Chance reaches it in about one test of 2,000."""
_FEW_ATTEMPTS, _MANY_ATTEMPTS = 20, 1000
"""Below the first, a sample supports no decision. Above the second, a healthy sample is large enough."""
_LOW_RATE = 0.5
_RECOVERY_GROWTH = 1.1
_ABANDONED_STEP = 0.01


class ChangeUrgency(IntEnum):
    """How much a change matters, and so how soon it is written."""

    SAME = 0
    DRIFT = 1
    """Matters only to charts, or can wait."""
    NOTABLE = 2
    """May matter to a decision."""
    URGENT = 3
    """A failure or slowdown began or ended."""


def grade_change(
    stored_signal: Signal | None,
    current_signal: Signal | None,
    settings: GrayFailurePart = DEFAULT_GRAY_FAILURE,
) -> ChangeUrgency:
    """Return the highest grade among a service and its subsets. None means no data."""
    before = stored_signal.subsets if stored_signal else {}
    after = current_signal.subsets if current_signal else {}
    subsets = (_grade_subset(before.get(name), after.get(name)) for name in before.keys() | after.keys())
    stored, current = (
        signal and signal.with_failure_statuses(settings.failing_4xx)
        for signal in (stored_signal, current_signal)
    )
    return max((_grade(stored, current, settings), *subsets))


def _grade_subset(stored: Signal | None, current: Signal | None) -> ChangeUrgency:
    """A rollout may wait while a subset reports a recovery, so the end of that report must be written."""
    has_left_recovery = stored and current and stored.after_recovery and not current.after_recovery
    return max(
        _grade(stored, current, DEFAULT_GRAY_FAILURE),
        ChangeUrgency.NOTABLE if has_left_recovery else ChangeUrgency.SAME,
    )


def _grade(stored: Signal | None, current: Signal | None, settings: GrayFailurePart) -> ChangeUrgency:
    limit = settings.error_rate
    if stored is None or current is None:
        signal = stored or current
        if signal is None:
            return ChangeUrgency.SAME
        if is_failing(signal.errors, signal.attempts, limit):
            return ChangeUrgency.URGENT
        return (
            ChangeUrgency.NOTABLE
            if _is_busy(signal) or _fails_or_hangs(signal, limit)
            else ChangeUrgency.DRIFT
        )
    if _health_changed(
        stored,
        current,
        min_error_ratio_change=min(limit, DEFAULT_GRAY_FAILURE.error_rate),
        min_client_error_ratio_change=0.2,
        min_fraction_changing_latency=0.2,
    ):
        return ChangeUrgency.URGENT
    grew = _sample_grew(stored, current, limit)
    if (
        _health_changed(
            stored,
            current,
            min_error_ratio_change=0.005,
            min_client_error_ratio_change=0.01,
            min_fraction_changing_latency=0.01,
        )
        or (grew and _is_busy(current))
        or (stored.attempts < settings.min_requests <= current.attempts and _is_busy(current))
        or _rate_changed(stored, current, 3.0)
        or _failure_faded(stored, current, limit)
        or _recovery_progressed(stored, current)
        or _hang_became_clear(stored, current, limit)
        or _wait_cause_changed(stored, current, limit)
        or _abandonment_changed(stored, current)
        or stored.by_outcome != current.by_outcome
        # A few attempts from gateways lack a latency whenever all of them got a 4xx.
        or (bool(stored.latency) != bool(current.latency) and (_is_busy(current) or not current.by_outcome))
    ):
        return ChangeUrgency.NOTABLE
    drifted = grew or _rate_changed(stored, current, 1.3) or _latency_drifted(stored.latency, current.latency)
    # Errors that resume wait for drift, so a service that always has a few cannot use up the write budget.
    resumed = stored.errors_subsided and not current.errors_subsided
    return ChangeUrgency.DRIFT if drifted or resumed else ChangeUrgency.SAME


def _sample_grew(stored: Signal, current: Signal, limit: float) -> bool:
    """Return whether a longer window has enough new attempts to replace the stored one.

    The first interval after a change also has attempts from before it, so it understates a failure, however
    large it is. Each larger sample of a failure is therefore wanted sooner.
    """
    if current.window_s <= stored.window_s:
        return False
    if _fails_or_hangs(current, limit):
        return current.attempts >= 1.5 * stored.attempts
    return stored.attempts < _MANY_ATTEMPTS and current.attempts >= 2 * stored.attempts


def _fails_or_hangs(signal: Signal, limit: float) -> bool:
    return is_failing(max(signal.errors, signal.hung), signal.attempts, limit)


def _failure_faded(stored: Signal, current: Signal, limit: float) -> bool:
    """Return whether the stored signal shows an ongoing failure that the traffic no longer supports.

    This needs no significance, because a stale failure can move traffic and a stale recovery only delays it.
    """
    is_shown = is_failing(stored.errors, stored.attempts, limit) and not stored.errors_subsided
    return is_shown and (current.errors_subsided or not is_failing(current.errors, current.attempts, limit))


def _recovery_progressed(stored: Signal, current: Signal) -> bool:
    """Return whether a recovery began, or its sample grew. A shifted cluster waits for that sample."""
    if not current.after_recovery:
        return False
    if not stored.after_recovery or current.attempts < stored.attempts:
        return True
    return stored.attempts < ENOUGH_ATTEMPTS and current.attempts >= _RECOVERY_GROWTH * stored.attempts


def _hang_became_clear(stored: Signal, current: Signal, limit: float) -> bool:
    """Return whether a longer window now tells many hung attempts from very slow ones."""
    if not is_failing(current.unanswered, current.attempts, limit) or current.window_s < HANG_WINDOW_S:
        return False
    return stored.window_s < HANG_WINDOW_S or bool(stored.hung) != bool(current.hung)


def _wait_cause_changed(stored: Signal, current: Signal, limit: float) -> bool:
    return stored.wait_cause != current.wait_cause and all(
        is_failing(signal.unanswered, signal.attempts, limit) for signal in (stored, current)
    )


def _abandonment_changed(stored: Signal, current: Signal) -> bool:
    """Only `gtm explain` and rollouts read these counts. Rollouts wait while a burst could explain them."""
    before, after = stored.abandoned or 0, current.abandoned or 0
    if stored.abandoned_together and not current.abandoned_together:
        return is_failing(before, stored.attempts, _ABANDONED_STEP)
    # The last step to none or to all is too small for the score, so the share before it would stay stored.
    if (before and not after) or (after == current.attempts and 0 < before < stored.attempts):
        return True
    score = ratio_change_score(before, stored.attempts, after, current.attempts, _ABANDONED_STEP)
    return score > _SIGNIFICANT_SCORE


def _is_busy(signal: Signal) -> bool:
    """Return whether a decision may be waiting for this sample. A rarely used service can wait for drift."""
    return signal.attempts >= _FEW_ATTEMPTS and signal.requests_per_second >= _LOW_RATE


def _health_changed(
    stored: Signal,
    current: Signal,
    *,
    min_error_ratio_change: float,
    min_client_error_ratio_change: float,
    min_fraction_changing_latency: float,
) -> bool:
    """Return whether the given fraction of the attempts changed its outcome or its latency."""
    return (
        ratio_change_score(
            stored.errors, stored.attempts, current.errors, current.attempts, min_error_ratio_change
        )
        > _SIGNIFICANT_SCORE
        or ratio_change_score(
            stored.client_errors,
            stored.attempts,
            current.client_errors,
            current.attempts,
            min_client_error_ratio_change,
        )
        > _SIGNIFICANT_SCORE
        or latency_change_score(stored.latency, current.latency, min_fraction_changing_latency)
        > _SIGNIFICANT_SCORE
    )


def _rate_changed(stored: Signal, current: Signal, min_factor: float) -> bool:
    return (
        rate_change_score(stored.attempts, stored.window_s, current.attempts, current.window_s, min_factor)
        > _SIGNIFICANT_SCORE
    )


def _latency_drifted(old_histogram: Sequence[int], new_histogram: Sequence[int]) -> bool:
    """Return whether the geometric mean moved by 30%, beyond the noise of a typical spread."""
    old_total, new_total = sum(old_histogram), sum(new_histogram)
    if not (old_total and new_total):
        return False
    moved = abs(
        _sum_of_bucket_indexes(old_histogram) / old_total - _sum_of_bucket_indexes(new_histogram) / new_total
    )
    return moved > 0.4 and moved**2 > _SIGNIFICANT_SCORE * (1 / old_total + 1 / new_total)


def _sum_of_bucket_indexes(bucket_counts: Sequence[int]) -> int:
    return sum(bucket * count for bucket, count in enumerate(bucket_counts))
