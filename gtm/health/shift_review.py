# SPDX-License-Identifier: Apache-2.0
"""Decides whether a cluster's shift may start, and whether it must be undone. Pure.

Traffic moves only to clusters that are better than the impaired one, and stays there until they are worse.
"""

from collections.abc import Mapping
from functools import cached_property

from gtm.health.gray_failure import (
    CLEAR_BELOW,
    LENIENT_Z,
    MIN_SAMPLE,
    NO_TRAFFIC,
    QUANTILE,
    GrayFailureDetector,
    added_error_rate,
    errors_followed,
    pool_signals,
    wilson_interval,
)
from gtm.health.shift_context import ShiftContext
from gtm.health.shift_harm import SLIGHTLY_MORE, local_callers_fail_too, with_all_failures
from gtm.health.shift_timing import HEALTHY_S, confirm_wait_s
from gtm.model.impairment import Impairment, ImpairmentState, ShiftBlocker, Symptom
from gtm.model.signals import Signal

START_HEADROOM = 0.9
"""A shift starts only if it fills the other clusters up to this fraction, and ends when it overfills them."""
OVERLOAD_S = 60.0
"""For this long after a step, new errors in the receiving clusters count as the shift's own harm."""
QUEUE_SLOWDOWN = 2.0
"""Receiving clusters that fail requests are overloaded if they have also become this much slower."""


class ShiftChecks:
    """The reasons against one cluster's shift. `peer_impairments` holds the other clusters' records."""

    def __init__(
        self,
        context: ShiftContext,
        cluster: str,
        impairment: Impairment,
        peer_impairments: Mapping[str, Impairment],
    ) -> None:
        self._context = context
        self._cluster = cluster
        self._impairment = impairment
        self._peer_impairments = peer_impairments
        self._detector, self._settings = context.detector, context.detector.settings
        self._signal = context.signal_by_cluster.get(cluster, NO_TRAFFIC)

    def reason_to_stop(self, max_receiver_utilisation: float = 1.0) -> ShiftBlocker | None:
        """Return a reason that both prevents a shift and ends one."""
        if self._settings.action != "shift":
            return ShiftBlocker.ALERT_ONLY
        if self._cluster in self._context.forced_up_clusters:
            return ShiftBlocker.FORCED_UP
        shifted = [name for name, record in self._competing_impairments.items() if record.percent < 100]
        is_full = (
            self._context.receiver_utilisation_without(self._cluster, shifted) > max_receiver_utilisation
        )
        return ShiftBlocker.NO_CAPACITY if is_full else None

    def reason_not_to_start(self) -> ShiftBlocker | None:
        if (blocker := self.reason_to_stop(START_HEADROOM)) is not None:
            return blocker
        if self.are_too_many_impaired():
            return ShiftBlocker.TOO_MANY
        if self._are_receivers_worse():
            return ShiftBlocker.PEERS_DEGRADED
        return self._detector.other_cause(
            self._cluster, self._context.signal_by_cluster, self._impairment.evidence.symptom
        )

    def reason_to_undo(self) -> ShiftBlocker | None:
        """Return a reason to undo the current shift, based on the receiving clusters' signals."""
        impairment, evidence = self._impairment, self._impairment.evidence
        age_s = self._context.now - impairment.stepped_at
        if impairment.state is ImpairmentState.IMPAIRED and age_s < OVERLOAD_S:
            receivers, moved_fraction = self._signal_by_receiver.values(), 1 - impairment.percent / 100
            if self._are_receivers_overloaded(moved_fraction):
                return ShiftBlocker.NO_CAPACITY
            is_prompt = age_s < confirm_wait_s(evidence.requests_per_second, ())
            may_follow = is_prompt and not local_callers_fail_too(receivers)
            if may_follow and errors_followed(receivers, evidence, moved_fraction):
                return ShiftBlocker.FOLLOWED
        return ShiftBlocker.PEERS_DEGRADED if self._are_receivers_worse() else None

    def is_draining_queue(self) -> bool:
        """Return whether this cluster's sample may still show the overload from a peer's ended shift."""
        usual_ms = self._impairment.usual_latency_ms or 0.0
        is_queueing = (self._signal.latency_ms(QUANTILE) or 0.0) > QUEUE_SLOWDOWN * usual_ms > 0
        return is_queueing and any(
            record.state in (ImpairmentState.RECOVERING, ImpairmentState.RECOVERED)
            and record.percent == 100
            and self._context.now - record.stepped_at < HEALTHY_S
            for record in self._peer_impairments.values()
        )

    def are_too_many_impaired(self) -> bool:
        states = (ImpairmentState.SUSPECT, ImpairmentState.IMPAIRED)
        impaired_count = 1 + sum(record.state in states for record in self._competing_impairments.values())
        return impaired_count > max(1, self._settings.max_impaired * len(self._context.clusters_in_rotation))

    @cached_property
    def _competing_impairments(self) -> dict[str, Impairment]:
        """The other records that limit this shift. A slow cluster never holds back a failing one."""
        loses_requests = self._loses_requests(self._cluster, self._impairment)
        return {
            name: record
            for name, record in self._peer_impairments.items()
            if name in self._context.clusters_in_rotation
            and (not loses_requests or self._loses_requests(name, record))
        }

    def _loses_requests(self, own_or_peer_cluster: str, impairment: Impairment) -> bool:
        signal = self._context.signal_by_cluster.get(own_or_peer_cluster, NO_TRAFFIC)
        hangs = signal.hung > self._settings.error_rate * signal.attempts
        # An overloaded cluster is slow first, so its evidence can be older than its errors.
        error_ratio = wilson_interval(signal.errors, signal.attempts, LENIENT_Z)[0]
        fails = error_ratio > CLEAR_BELOW * self._detector.error_limit(impairment.evidence.peer_error_ratio)
        return impairment.evidence.symptom is Symptom.ERRORS or hangs or fails

    @cached_property
    def _signal_by_receiver(self) -> dict[str, Signal]:
        signals = self._context.signal_by_cluster
        return {name: signals[name] for name in self._context.receivers_of(self._cluster) if name in signals}

    def _are_receivers_overloaded(self, moved_fraction: float) -> bool:
        """Return whether the receivers are queueing, and have more new errors than the shift avoids."""
        evidence, receivers = self._impairment.evidence, self._signal_by_receiver.values()
        pooled = pool_signals(receivers)
        source = with_all_failures(self._detector, self._signal, pooled)
        avoided = (
            moved_fraction * max(evidence.error_ratio, source.error_ratio) * evidence.requests_per_second
        )
        is_queueing = (pooled.latency_ms(QUANTILE) or 0.0) > QUEUE_SLOWDOWN * self._receivers_usual_ms > 0
        return is_queueing and added_error_rate(receivers, evidence, LENIENT_Z) > avoided

    def _are_receivers_worse(self) -> bool:
        """Return whether the receivers fail more than this cluster, or have become as slow as it is."""
        if self._signal.attempts < MIN_SAMPLE:
            return False
        evidence, receivers = self._impairment.evidence, self._signal_by_receiver.values()
        pooled = pool_signals(receivers)
        source = with_all_failures(self._detector, self._signal, pooled)
        if self._loses_requests(self._cluster, self._impairment):
            at_most = wilson_interval(source.errors, source.attempts, LENIENT_Z)[1]
            return self._moved_requests_fail_above(max(self._settings.error_rate, at_most))
        # The trickle is a small sample, so the requests from before the shift count too.
        errors = source.errors + evidence.error_ratio * evidence.attempts
        at_most = wilson_interval(errors, source.attempts + evidence.attempts, LENIENT_Z)[1]
        if self._moved_requests_fail_above(max(source.error_ratio, at_most) + SLIGHTLY_MORE):
            return True
        usual_4xx_ratio = wilson_interval(source.client_errors, source.attempts, LENIENT_Z)[1]
        if source.by_outcome and pooled.client_error_ratio > usual_4xx_ratio + self._settings.error_rate:
            return True
        detector = GrayFailureDetector(self._settings, self._receivers_usual_ms)
        is_as_slow = (pooled.latency_ms(QUANTILE) or 0.0) > CLEAR_BELOW * (source.latency_ms(QUANTILE) or 0.0)
        return is_as_slow and detector.have_degraded(receivers, evidence)

    def _moved_requests_fail_above(self, limit: float) -> bool:
        """A receiver counts by the traffic that it gains. A full one gains none, however much it serves."""
        shifted = {name for name, record in self._peer_impairments.items() if record.percent < 100}
        ratios = {}
        for name, signal in self._context.signal_by_cluster.items():
            if name != self._cluster and name not in shifted:
                failures = with_all_failures(self._detector, signal, self._signal).errors
                ratios[name] = wilson_interval(failures, max(MIN_SAMPLE, signal.attempts), LENIENT_Z)[0]
        if max(ratios.values(), default=0.0) <= limit:
            return False  # This saves planning the service again.
        kept_percent = min(self._impairment.percent, self._impairment.trickle)
        gains = self._context.moved_rps_by_receiver(self._cluster, kept_percent) or {
            name: signal.requests_per_second for name, signal in self._signal_by_receiver.items()
        }
        return sum(rps * ratios.get(name, 0.0) for name, rps in gains.items()) > limit * sum(gains.values())

    @cached_property
    def _receivers_usual_ms(self) -> float:
        records = [
            self._peer_impairments[name]
            for name in self._signal_by_receiver
            if name in self._peer_impairments
        ]
        usual_ms = [record.usual_latency_ms or 0.0 for record in records]
        return max([self._impairment.evidence.peer_latency_ms or 0.0, *usual_ms])
