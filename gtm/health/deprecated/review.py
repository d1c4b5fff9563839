# SPDX-License-Identifier: Apache-2.0
"""Retired rules for undoing and repeating a shift."""

import math
from bisect import bisect_left
from functools import cached_property

from gtm.health.deprecated.constants import (
    BACKLOG_S,
    FOLLOW_REQUESTS,
    FOLLOW_S,
    MIN_FOLLOW_S,
    RETRY_COMPARISON_RATE,
    SMALL_START_S,
)
from gtm.health.deprecated.samples import local_caller_counts
from gtm.health.gray_failure import (
    LENIENT_Z,
    MIN_SAMPLE,
    QUANTILE,
    STRICT_Z,
    added_error_rate,
    pool_signals,
    wilson_interval,
)
from gtm.health.shift_context import ShiftContext
from gtm.health.shift_harm import local_callers_fail_too
from gtm.health.shift_review import QUEUE_SLOWDOWN, ShiftChecks
from gtm.model.impairment import Impairment, ImpairmentState, ShiftBlocker, Symptom
from gtm.model.signals import HANG_WINDOW_S, Signal

_FAR_WORSE, _WORSE_FOR_S = 0.2, 15.0
"""A failure is far worse once its error ratio has risen by this much, for this long."""


def error_follow_window_s(impairment: Impairment) -> float:
    """Return the time in which errors show in the clusters that the traffic has moved to, or has left."""
    seconds = FOLLOW_REQUESTS / max(1e-3, impairment.evidence.requests_per_second)
    return max(MIN_FOLLOW_S, min(FOLLOW_S - MIN_FOLLOW_S, seconds))


def _may_have_been_undone_for_overload(impairment: Impairment) -> bool:
    """Return False if the receivers had carried the shift's traffic for minutes before they became worse."""
    was_brief = impairment.stepped_at - impairment.since < FOLLOW_S
    is_suspicious = impairment.blocker is ShiftBlocker.PEERS_DEGRADED and was_brief
    return impairment.undos > 0 and (impairment.blocker is ShiftBlocker.NO_CAPACITY or is_suspicious)


def waits_after_overload(impairment: Impairment, now: float) -> bool:
    """Return whether a cluster's last shift overloaded its receivers, and may not be repeated yet."""
    is_waiting = impairment.retry_at is not None and now < impairment.retry_at
    return is_waiting and impairment.blocker is ShiftBlocker.NO_CAPACITY


def percent_kept_in_retry(cluster_rps: float) -> int:
    """Return the percentage that a cluster keeps at the start of a repeated comparison."""
    return 100 - math.ceil(100 * RETRY_COMPARISON_RATE / max(RETRY_COMPARISON_RATE, cluster_rps))


def percent_in_retried_step(context: ShiftContext, cluster_name: str, percent: int, next_percent: int) -> int:
    """Shorten a repeated shift's step, so that it sends only a few requests to receivers without a sample."""
    sampled = {name for name, signal in context.signal_by_cluster.items() if signal.attempts >= MIN_SAMPLE}

    def tests_idle_receivers(kept_percent: int) -> bool:
        gains = context.moved_rps_by_receiver(cluster_name, kept_percent)
        return sum(rps for name, rps in gains.items() if name not in sampled) >= RETRY_COMPARISON_RATE

    if sampled.issuperset(context.clusters_in_rotation) or tests_idle_receivers(percent):
        return next_percent
    return percent - bisect_left(range(percent, next_percent, -1), True, key=tests_idle_receivers)


class ShiftReview(ShiftChecks):
    """`ShiftChecks` with the retired rules."""

    def may_be_coincidence(self) -> bool:
        """Return whether errors that seem to follow a first shift could be the receivers' own failure.

        Only their local callers can show the difference. Without those, a second shift must show it.
        """
        receivers = self._receivers_that_were_healthy
        knows_callers = any(signal.callers for signal in receivers)
        local_attempts, _ = local_caller_counts(receivers)
        return not self._impairment.undos and knows_callers and local_attempts < MIN_SAMPLE

    def is_follow_verdict_outdated(self) -> bool:
        """Return whether the errors that seemed to follow a shift have ended, or turn out to be shared."""
        impairment, signal = self._impairment, self._signal
        if impairment.blocker is not ShiftBlocker.FOLLOWED:
            return False
        if wilson_interval(signal.errors, signal.attempts, LENIENT_Z)[1] < self._settings.error_rate:
            return True
        is_recent = (
            self._context.now - impairment.stepped_at < error_follow_window_s(impairment) + MIN_FOLLOW_S
        )
        receivers = self._receivers_that_were_healthy
        return (
            is_recent
            and added_error_rate(receivers, impairment.evidence) > 0
            and local_callers_fail_too(receivers)
        )

    def is_overload_verdict_outdated(self) -> bool:
        """Return whether the failure is now far worse, or a cluster that was then missing is back."""
        impairment, context = self._impairment, self._context
        if not waits_after_overload(impairment, context.now):
            return False
        return self._has_worsened() or any(map(context.has_whole_share, impairment.missing_receivers))

    def _has_worsened(self) -> bool:
        """Errors that the receivers share do not count, so both sides need time to report a change."""
        signal, receivers = self._signal, list(self._signal_by_receiver.values())
        # During a ramp, the sample understates the requests that a shift would save.
        if signal.window_s < _WORSE_FOR_S or not self._context.has_whole_share(self._cluster):
            return False
        if any(receiver.after_recovery and receiver.window_s < MIN_FOLLOW_S for receiver in receivers):
            return False
        evidence = self._impairment.evidence
        # Evidence of latency does not say how many requests were already hanging.
        failures = max(signal.errors, signal.hung) if evidence.symptom is Symptom.ERRORS else signal.errors
        lower_bound = wilson_interval(failures, signal.attempts, STRICT_Z)[0]
        return lower_bound - pool_signals(receivers).error_ratio > evidence.error_ratio + _FAR_WORSE

    def is_queueing(self) -> bool:
        """Return whether this cluster has become far slower than usual, as an overloaded one does."""
        latency_ms = self._signal.latency_ms(QUANTILE) or 0.0
        return latency_ms > QUEUE_SLOWDOWN * (self._impairment.usual_latency_ms or 0.0) > 0

    def may_hold_backlog(self, symptom: Symptom) -> bool:
        """Return whether this cluster's symptom may be left over from another's undone shift.

        The errors of an overload end with the excess load, but its latency lasts until the queue is empty.
        """
        lasts_s = BACKLOG_S if symptom is Symptom.LATENCY else MIN_FOLLOW_S
        return self.is_queueing() and any(
            _may_have_been_undone_for_overload(record)
            and self._impairment.since <= record.stepped_at
            and self._context.now - record.stepped_at < lasts_s
            for record in self._peer_impairments.values()
        )

    def awaits_receivers(self) -> bool:
        """Return whether it is too early to know if a receiver hangs or, in a retry, if it still fails."""
        age_s = self._context.now - self._impairment.stepped_at
        receivers = self._signal_by_receiver
        sampled_count = sum(signal.attempts >= MIN_SAMPLE for signal in receivers.values())
        lacks_sample = sampled_count < len(self._context.receivers_of(self._cluster))
        if self._impairment.undos and lacks_sample and age_s < SMALL_START_S:
            return True
        lost_ratio = max(self._signal.errors, self._signal.hung) / max(1, self._signal.attempts)
        return age_s < HANG_WINDOW_S + MIN_FOLLOW_S and any(
            signal.window_s < HANG_WINDOW_S
            and signal.hung > max(lost_ratio, self._settings.error_rate) * signal.attempts
            for signal in receivers.values()
        )

    @cached_property
    def _receivers_that_were_healthy(self) -> list[Signal]:
        """A receiver that had errors before this shift says nothing about its effect."""
        failing = {
            name
            for name, record in self._peer_impairments.items()
            if record.state in (ImpairmentState.SUSPECT, ImpairmentState.IMPAIRED)
            and record.evidence.symptom is Symptom.ERRORS
            and (record.is_confirmed or record.since <= self._impairment.since)
        }
        return [signal for name, signal in self._signal_by_receiver.items() if name not in failing]
