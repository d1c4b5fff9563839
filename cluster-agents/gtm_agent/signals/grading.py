# SPDX-License-Identifier: Apache-2.0
"""Grades how far the current signal of a service has moved from the stored one. Pure.

The stored signal is the reference, which gives hysteresis: noise around it causes no write.
"""

from collections.abc import Sequence
from enum import IntEnum

from gtm.model.signals import HANG_WINDOW_S, Signal
from gtm_agent.signals.significance import latency_change_score, rate_change_score, ratio_change_score
from gtm_agent.signals.window import ENOUGH_ATTEMPTS, is_failing

_SIGNIFICANT_SCORE = 12.0
"""The score at which a difference counts. Chance reaches it in about one test of 2,000."""
_FEW_ATTEMPTS, _MANY_ATTEMPTS = 20, 1000
"""Below the first, a sample supports no decision. Above the second, a larger sample adds nothing."""
_FIRST_INTERVAL_S, _LOW_RATE = 7.5, 0.5
_RECOVERY_GROWTH = 1.1


class Grade(IntEnum):
    """How much a change matters, and so how soon it is written."""

    SAME = 0
    DRIFT = 1
    """Matters only to charts, or can wait."""
    NOTABLE = 2
    """May matter to a decision."""
    URGENT = 3
    """A failure or slowdown began or ended."""


def grade_change(stored_signal: Signal | None, current_signal: Signal | None) -> Grade:
    """Return the highest grade among a service and its subsets. None means no data."""
    before = stored_signal.subsets if stored_signal else {}
    after = current_signal.subsets if current_signal else {}
    subsets = (_grade(before.get(name), after.get(name)) for name in before.keys() | after.keys())
    return max((_grade(stored_signal, current_signal), *subsets))


def _grade(old: Signal | None, new: Signal | None) -> Grade:
    if old is None or new is None:
        signal = old or new
        if signal is None:
            return Grade.SAME
        if is_failing(signal.errors, signal.attempts):
            return Grade.URGENT
        return Grade.NOTABLE if _is_busy(signal) else Grade.DRIFT
    if _health_changed(
        old, new, min_error_fraction=0.05, min_client_error_fraction=0.2, min_latency_fraction=0.2
    ):
        return Grade.URGENT
    # The first interval after a change also has attempts from before it, so its successor is wanted sooner.
    growth = 1.5 if old.window_s < _FIRST_INTERVAL_S else 2
    grew = (
        old.attempts < _MANY_ATTEMPTS
        and new.attempts >= growth * old.attempts
        and new.window_s > old.window_s
    )
    if (
        _health_changed(
            old, new, min_error_fraction=0.005, min_client_error_fraction=0.01, min_latency_fraction=0.01
        )
        or (grew and _is_busy(new))
        or _rate_changed(old, new, 3.0)
        or _failing_callers_changed(old, new)
        or _failure_began(old, new)
        or _failure_faded(old, new)
        or _recovery_progressed(old, new)
        or _hang_became_clear(old, new)
        or old.by_outcome != new.by_outcome
        # A few attempts from gateways lack a latency whenever all of them got a 4xx.
        or (bool(old.latency) != bool(new.latency) and (_is_busy(new) or not new.by_outcome))
    ):
        return Grade.NOTABLE
    drifted = grew or _rate_changed(old, new, 1.3) or _latency_drifted(old.latency, new.latency)
    # Errors that resume wait for drift, so a service that always has a few cannot use up the write budget.
    resumed = old.errors_subsided and not new.errors_subsided
    return Grade.DRIFT if drifted or resumed else Grade.SAME


def _failure_began(old: Signal, new: Signal) -> bool:
    """Return whether failures have passed the alert level. At a low rate, significance comes much later."""
    was_failing, fails = (
        is_failing(max(signal.errors, signal.hung), signal.attempts) for signal in (old, new)
    )
    return fails and not was_failing


def _failure_faded(old: Signal, new: Signal) -> bool:
    """Return whether the stored signal shows an ongoing failure that the traffic no longer supports.

    This needs no significance, because a stale failure can move traffic and a stale recovery only delays it.
    """
    is_shown = is_failing(old.errors, old.attempts) and not old.errors_subsided
    return is_shown and (new.errors_subsided or not is_failing(new.errors, new.attempts))


def _recovery_progressed(old: Signal, new: Signal) -> bool:
    """Return whether a recovery began, or its sample grew. A shifted cluster waits for that sample."""
    if not new.after_recovery:
        return False
    if not old.after_recovery or new.attempts < old.attempts:
        return True
    return old.attempts < ENOUGH_ATTEMPTS and new.attempts >= _RECOVERY_GROWTH * old.attempts


def _hang_became_clear(old: Signal, new: Signal) -> bool:
    """Return whether a longer window now tells many hung attempts from very slow ones."""
    if not is_failing(new.unanswered, new.attempts) or new.window_s < HANG_WINDOW_S:
        return False
    return old.window_s < HANG_WINDOW_S or bool(old.hung) != bool(new.hung)


def _is_busy(signal: Signal) -> bool:
    """Return whether a decision may be waiting for this sample. A rarely used service can wait for drift."""
    return signal.attempts >= _FEW_ATTEMPTS and signal.requests_per_second >= _LOW_RATE


def _health_changed(
    old: Signal,
    new: Signal,
    *,
    min_error_fraction: float,
    min_client_error_fraction: float,
    min_latency_fraction: float,
) -> bool:
    """Return whether the given fraction of the attempts changed its outcome or its latency."""
    return (
        ratio_change_score(old.errors, old.attempts, new.errors, new.attempts, min_error_fraction)
        > _SIGNIFICANT_SCORE
        or ratio_change_score(
            old.client_errors, old.attempts, new.client_errors, new.attempts, min_client_error_fraction
        )
        > _SIGNIFICANT_SCORE
        or latency_change_score(old.latency, new.latency, min_latency_fraction) > _SIGNIFICANT_SCORE
    )


def _rate_changed(old: Signal, new: Signal, min_factor: float) -> bool:
    return (
        rate_change_score(old.attempts, old.window_s, new.attempts, new.window_s, min_factor)
        > _SIGNIFICANT_SCORE
    )


def _failing_callers_changed(old: Signal, new: Signal) -> bool:
    """Return whether the errors moved between classes of callers."""
    pairs = ((old.callers[name], new.callers[name]) for name in old.callers.keys() & new.callers.keys())
    return any(
        ratio_change_score(before[1], before[0], after[1], after[0], 0.05) > _SIGNIFICANT_SCORE
        for before, after in pairs
    )


def _latency_drifted(old_histogram: Sequence[int], new_histogram: Sequence[int]) -> bool:
    """Return whether the geometric mean moved by 30%, beyond the noise of a typical spread."""
    old_total, new_total = sum(old_histogram), sum(new_histogram)
    if not (old_total and new_total):
        return False
    moved = abs(_bucket_sum(old_histogram) / old_total - _bucket_sum(new_histogram) / new_total)
    return moved > 0.4 and moved**2 > _SIGNIFICANT_SCORE * (1 / old_total + 1 / new_total)


def _bucket_sum(bucket_counts: Sequence[int]) -> int:
    return sum(bucket * count for bucket, count in enumerate(bucket_counts))
