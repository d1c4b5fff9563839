# SPDX-License-Identifier: Apache-2.0
"""The state machine of a gray failure: confirms it, shifts traffic in steps, undoes a shift and returns.

    suspect -> impaired (20 %, trickle) -> recovering (wait, then ramp) -> recovered -> baseline
    baseline -> comparing -> impaired, or baseline again       (when the other clusters have no traffic)

Every step is a ledger record, and needs current signals: without them the record stays as it is.
"""

import dataclasses
from collections.abc import Mapping
from functools import cached_property
from statistics import median_low

from msgspec import UNSET
from msgspec.structs import replace

from gtm.health.gray_failure import (
    CLEAR_BELOW,
    MIN_SAMPLE,
    NO_TRAFFIC,
    QUANTILE,
    STRICT_Z,
    TrafficHealth,
    evidence_of,
    wilson_interval,
)
from gtm.health.latency_baseline import baseline_record, next_baseline
from gtm.health.shift_context import ShiftContext
from gtm.health.shift_harm import FAR_MORE, with_all_failures
from gtm.health.shift_review import ShiftChecks
from gtm.health.shift_timing import (
    COMPARE_PERCENT,
    CONFIRM_S,
    HEALTHY_S,
    MARGINAL_CONFIRM_S,
    MAX_DOUBLINGS,
    MIN_COMPARE_RATE,
    REMEMBER_S,
    SETTLE_S,
    STEP_S,
    STEPS,
    UNSURE_S,
    confirm_wait_s,
    damped_wait_s,
    retry_wait_s,
)
from gtm.health.trickle import (
    MAX_TRICKLE,
    corrected_trickle,
    initial_trickle,
)
from gtm.model.impairment import Impairment, ImpairmentState, ShiftBlocker, Symptom
from gtm.model.signals import HANG_WINDOW_S, UNANSWERED_BUCKET, Signal, WaitCause

_State = ImpairmentState


def next_impairments(
    context: ShiftContext, impairment_by_cluster: Mapping[str, Impairment]
) -> dict[str, Impairment]:
    """Return a service's records after at most one step for each cluster."""
    names = {*impairment_by_cluster, *context.outliers}
    keeps_baselines = context.detector.settings.action == "shift"
    if keeps_baselines:
        names.update(context.signal_by_cluster)
    next_by_cluster = {
        name: record for name, record in impairment_by_cluster.items() if name in context.clusters_in_rotation
    }
    for name, record in impairment_by_cluster.items():
        has_baseline = keeps_baselines and record.usual_latency_ms is not None
        if name not in next_by_cluster and name in context.all_clusters and has_baseline:
            next_by_cluster[name] = _out_of_rotation(record, context.now)
    for name in sorted(names.intersection(context.clusters_in_rotation)):
        # Each cluster sees the steps of those before it, so two shifts never count on the same capacity.
        advanced = _ImpairmentTransitions(context, name, next_by_cluster).advance()
        if advanced is None:
            next_by_cluster.pop(name, None)
        else:
            next_by_cluster[name] = advanced
    return dict(sorted(next_by_cluster.items()))


def _out_of_rotation(impairment: Impairment, now: float) -> Impairment:
    """Keep only the usual latency, because a restart often ends a gray failure."""
    is_plain_baseline = impairment.state is _State.BASELINE and impairment.blocker is None
    return impairment if is_plain_baseline else baseline_record(impairment.usual_latency_ms, now)


class _ImpairmentTransitions:
    """The transitions of one cluster's record."""

    def __init__(
        self, context: ShiftContext, cluster_name: str, impairment_by_cluster: Mapping[str, Impairment]
    ) -> None:
        self._context, self._cluster, self._now = context, cluster_name, context.now
        self._impairment = impairment_by_cluster.get(cluster_name)
        self._settings = context.detector.settings
        self._signal = context.signal_by_cluster.get(cluster_name, NO_TRAFFIC)
        self._keeps_baseline = self._settings.action == "shift"
        is_healthy = self._impairment is None or self._impairment.state in (_State.BASELINE, _State.RECOVERED)
        if self._keeps_baseline and is_healthy:
            self._impairment = next_baseline(context.detector, self._impairment, self._signal, self._now)
        usual_latency_ms = self._impairment.usual_latency_ms if self._impairment else None
        if usual_latency_ms is None:
            usual_latency_ms = self._signal.usual_latency_ms
        self._detector = dataclasses.replace(context.detector, cluster_baseline_p90_ms=usual_latency_ms)
        self._peer_impairments = {
            cluster: record for cluster, record in impairment_by_cluster.items() if cluster != cluster_name
        }

    @cached_property
    def _peer_signal(self) -> Signal:
        return self._context.detector.peers_of(self._cluster, self._context.signal_by_cluster)

    @cached_property
    def _symptom(self) -> Symptom | None:
        """How the cluster is worse than its peers. A slowdown that they share does not count."""
        if self._cluster not in self._context.outliers:
            return None
        detector, slowdown = self._detector, self._peer_slowdown()
        # A smaller slowdown takes no cluster to its limit, and may be an error in a peer's baseline.
        if detector.cluster_baseline_p90_ms and slowdown > CLEAR_BELOW * self._settings.factor:
            expected_ms = slowdown * detector.cluster_baseline_p90_ms
            detector = dataclasses.replace(detector, cluster_baseline_p90_ms=expected_ms)
        return detector.compare(self._signal, self._peer_signal)

    def _peer_slowdown(self) -> float:
        """Return how many times slower than usual a typical peer is. Impaired peers do not count."""
        slowdowns = []
        for name, record in self._peer_impairments.items():
            latency_ms = self._context.signal_by_cluster.get(name, NO_TRAFFIC).latency_ms(QUANTILE)
            if latency_ms and record.usual_latency_ms and record.state is not _State.IMPAIRED:
                slowdowns.append(latency_ms / record.usual_latency_ms)
        return median_low(slowdowns or [1.0])

    def advance(self) -> Impairment | None:
        impairment = self._impairment
        if impairment is None or impairment.state in (_State.BASELINE, _State.SUSPECT, _State.RECOVERED):
            return self._detect_impairment(impairment)
        if impairment.state is _State.COMPARING:
            return self._compare(impairment)
        if impairment.percent < 100 and (undone := self._undo(impairment)) is not None:
            return undone
        signal = self._signal
        if impairment.percent < 100:
            if signal is NO_TRAFFIC and not self._context.is_idle_by_plan(self._cluster):
                return replace(impairment, unsure_since=impairment.unsure_since or self._now)
            # Each step of a ramp adds long polls that have no response yet, unlike those of the peers.
            signal = with_all_failures(self._detector, signal, replace(self._peer_signal, answered_late=0))
        health = self._detector.recheck(signal, self._peer_signal, impairment.evidence)
        if health is not TrafficHealth.HEALTHY and impairment.percent == impairment.trickle < 100:
            is_bad = health is TrafficHealth.BAD
            trickle = corrected_trickle(self._context, self._cluster, impairment, is_still_impaired=is_bad)
            if trickle != impairment.trickle:
                return replace(impairment, percent=trickle, trickle=trickle)
        # An idle cluster returns without a sample: none will come, and its shift protects no request.
        if health is TrafficHealth.UNSURE and not self._context.is_idle_by_plan(self._cluster):
            return self._raise_share_if_unsure(impairment)
        if impairment.state is _State.RECOVERING and impairment.unsure_since is not None:
            was_proven = impairment.unsure_since - impairment.since >= damped_wait_s(impairment, HEALTHY_S)
            impairment = impairment if was_proven else replace(impairment, since=self._healthy_since())
        impairment = replace(impairment, unsure_since=None)
        return self._shift(impairment) if health is TrafficHealth.BAD else self._recover(impairment)

    def _checks(self, impairment: Impairment) -> ShiftChecks:
        return ShiftChecks(self._context, self._cluster, impairment, self._peer_impairments)

    def _undo(self, impairment: Impairment) -> Impairment | None:
        """Return the record with the cluster's whole share, or None if the shift stays."""
        checks = self._checks(impairment)
        if (blocker := checks.reason_to_stop()) is not None:
            return replace(self._block(impairment, blocker), retry_at=self._now)
        if (blocker := checks.reason_to_undo()) is None:
            return None
        # Errors can seem to follow one shift by coincidence, so that verdict needs a second shift.
        is_harmful = blocker is ShiftBlocker.NO_CAPACITY or (
            blocker is ShiftBlocker.FOLLOWED and impairment.undos
        )
        return self._back_off(
            self._block(impairment, blocker), MAX_DOUBLINGS if is_harmful else impairment.undos
        )

    def _block(self, impairment: Impairment, blocker: ShiftBlocker | None) -> Impairment:
        return replace(impairment, percent=100, stepped_at=self._now, blocker=blocker)

    def _back_off(self, impairment: Impairment, doublings: int) -> Impairment:
        return replace(impairment, undos=impairment.undos + 1, retry_at=self._now + retry_wait_s(doublings))

    def _awaits_retry(self, impairment: Impairment) -> bool:
        """Return whether the backoff lasts. It does not apply to a failure that has become far worse."""
        if impairment.retry_at is None or self._now >= impairment.retry_at:
            return False
        signal, peers = self._signal, self._peer_signal
        if any(sample.attempts and sample.window_s < HANG_WINDOW_S for sample in (signal, peers)):
            return True  # The other side may be about to report the same change.
        excess = wilson_interval(signal.errors, signal.attempts, STRICT_Z)[0] - peers.error_ratio
        return excess <= impairment.evidence.error_ratio + FAR_MORE

    def _enter(self, impairment: Impairment, state: ImpairmentState) -> Impairment:
        return replace(
            impairment,
            state=state,
            since=self._now,
            unsure_since=None,
            slower_since=UNSET,
            failback_approved=UNSET,
        )

    def _has_waited(self, impairment: Impairment, wait_started_at: float, base_wait_s: float) -> bool:
        return self._now - wait_started_at >= damped_wait_s(impairment, base_wait_s)

    def _detect_impairment(self, impairment: Impairment | None) -> Impairment | None:
        """Handle a cluster that has its whole share and is not confirmed to be impaired."""
        usual_ms = self._detector.cluster_baseline_p90_ms
        record = impairment or Impairment(state=_State.BASELINE, usual_latency_ms=usual_ms)
        if (symptom := self._symptom) is not None:
            if record.state is not _State.SUSPECT:
                return self._with_evidence(self._enter(record, _State.SUSPECT), symptom)
            signals = self._context.signal_by_cluster
            rates = [peer.requests_per_second for name, peer in signals.items() if name != self._cluster]
            is_due = self._now - record.since >= confirm_wait_s(self._signal.requests_per_second, rates)
            return self._confirm(record, symptom) if is_due and self._has_lasted(record.since) else record
        if self._awaits_retry(record):
            return self._enter(record, _State.BASELINE) if record.state is _State.SUSPECT else record
        if record.state is _State.SUSPECT:
            return self._finish(record)
        if (comparison := self._start_comparison(record)) is not None:
            return comparison
        if record.state is _State.RECOVERED:
            return record if self._now - record.since < REMEMBER_S else self._forget(record)
        if record.retry_at is not None and self._symptom_against_usual() is None:
            return self._finish(record)
        return impairment if self._keeps_baseline else None

    def _with_evidence(self, impairment: Impairment, symptom: Symptom) -> Impairment:
        return replace(impairment, evidence=evidence_of(self._signal, self._peer_signal, symptom))

    def _finish(self, impairment: Impairment) -> Impairment | None:
        """Forget an impairment, unless the cluster has been shifted."""
        if impairment.penalty is None:
            return self._forget(impairment)
        return replace(self._enter(impairment, _State.RECOVERED), blocker=None, retry_at=None)

    def _forget(self, impairment: Impairment) -> Impairment | None:
        usual_ms = impairment.usual_latency_ms
        return baseline_record(usual_ms, self._now) if self._keeps_baseline and usual_ms is not None else None

    def _has_lasted(self, since: float) -> bool:
        """Return whether the symptom continues, and has lasted long enough to move traffic."""
        if self._symptom is Symptom.ERRORS and self._signal.errors_subsided:
            return False
        if self._impairment is not None and self._checks(self._impairment).is_draining_queue():
            return False
        is_marginal = self._detector.is_marginal(self._signal, self._peer_signal)
        return self._now - since >= (MARGINAL_CONFIRM_S if is_marginal else CONFIRM_S)

    def _confirm(self, impairment: Impairment, symptom: Symptom) -> Impairment:
        # The retry of an undone shift is no relapse, because the cluster has not been healthy since.
        relapses = impairment.relapses + (impairment.penalty is not None and impairment.retry_at is None)
        waits = self._awaits_retry(impairment) and impairment.state is _State.SUSPECT
        impairment = replace(self._enter(impairment, _State.IMPAIRED), relapses=relapses)
        if waits:
            return self._block(impairment, ShiftBlocker.PEERS_DEGRADED)
        return self._start_shift(impairment, symptom)

    def _start_shift(self, impairment: Impairment, symptom: Symptom) -> Impairment:
        impairment = self._with_evidence(impairment, symptom)
        trickle = initial_trickle(self._context, self._cluster, impairment.evidence)
        impairment = replace(impairment, trickle=trickle, blocker=None, retry_at=None)
        blocker = self._checks(impairment).reason_not_to_start()
        return self._step_down(impairment) if blocker is None else self._block(impairment, blocker)

    def _are_peers_idle(self) -> bool:
        """Return whether the other clusters get too little traffic to be compared without a shift."""
        context = self._context
        if self._settings.action != "shift" or self._cluster != context.busiest:
            return False
        peers, unmeasured = (
            self._peer_signal,
            set(context.clusters_in_rotation) - set(context.signal_by_cluster),
        )
        return (
            self._signal.requests_per_second >= max(MIN_COMPARE_RATE, 100 * peers.requests_per_second)
            and peers.attempts < self._settings.min_requests
            and all(map(context.is_idle_by_plan, unmeasured))
        )

    def _symptom_against_usual(self, z_score: float = 0.0) -> Symptom | None:
        """Return how the cluster is worse than its own past. Long polls are no latency."""
        signal = self._signal
        if signal.wait_cause is WaitCause.LONG_POLLS:
            signal = replace(signal, latency=signal.latency[:UNANSWERED_BUCKET])
        return self._detector.exceeds(signal, 0.0, self._detector.cluster_baseline_p90_ms, z_score)

    def _start_comparison(self, impairment: Impairment) -> Impairment | None:
        """Return a record that sends some traffic to idle clusters, if this one is far worse than usual."""
        has_sample = self._signal.attempts >= self._settings.min_requests and not self._signal.errors_subsided
        symptom = self._symptom_against_usual(STRICT_Z) if has_sample and self._are_peers_idle() else None
        if symptom is None:
            return None
        comparison = self._with_evidence(self._enter(impairment, _State.COMPARING), symptom)
        comparison = replace(comparison, percent=COMPARE_PERCENT)
        return comparison if self._checks(comparison).reason_not_to_start() is None else None

    def _compare(self, impairment: Impairment) -> Impairment:
        """Shift if the standbys are better. Back off if they are not, or if the symptom has ended."""
        symptom, checks = self._symptom, self._checks(impairment)
        if checks.reason_to_stop() is None and checks.reason_to_undo() is None:
            # A slow service still reports errors of requests from before the comparison.
            lag_s = min(UNSURE_S / 4, 2 * ((self._peer_signal.latency_ms(QUANTILE) or 0.0) // 1000))
            if symptom is not None and self._has_lasted(impairment.since + lag_s):
                return self._confirm(impairment, symptom)
            is_shared = self._detector.exceeds(self._peer_signal, 0.0, None, STRICT_Z) is not None
            has_ended = self._signal.attempts >= MIN_SAMPLE and self._symptom_against_usual() is None
            if self._now - impairment.since < UNSURE_S and (symptom or not (is_shared or has_ended)):
                return impairment
        ended = self._with_evidence(self._enter(impairment, _State.BASELINE), impairment.evidence.symptom)
        return self._back_off(replace(ended, percent=100), impairment.undos + 1)

    def _shift(self, impairment: Impairment) -> Impairment:
        """Handle a cluster that is still bad, or bad again."""
        if impairment.state is _State.RECOVERING:
            is_relapse = impairment.percent < 100
            return replace(
                self._enter(impairment, _State.IMPAIRED), relapses=impairment.relapses + is_relapse
            )
        checks = self._checks(impairment)
        if impairment.percent < 100:
            is_due = impairment.percent > impairment.trickle and self._now - impairment.stepped_at >= STEP_S
            may_step = is_due and self._peer_signal.attempts > 0 and not checks.are_too_many_impaired()
            return self._step_down(impairment) if may_step else impairment
        if self._awaits_retry(impairment):
            return impairment
        if (blocker := checks.reason_not_to_start()) is not impairment.blocker:
            return self._block(impairment, blocker)
        if blocker is not None or self._now - impairment.stepped_at < CONFIRM_S:
            return impairment
        if self._symptom is not None and self._has_lasted(impairment.stepped_at):
            return self._start_shift(impairment, self._symptom)
        return self._start_comparison(impairment) or impairment

    def _step_down(self, impairment: Impairment) -> Impairment:
        percent = max(impairment.trickle, next((step for step in STEPS if step < impairment.percent), 0))
        return replace(impairment, percent=percent, stepped_at=self._now)

    def _raise_share_if_unsure(self, impairment: Impairment) -> Impairment | None:
        """Double the share of a cluster whose sample stays unclear, so that no shift lasts without reason."""
        if impairment.unsure_since is None:
            return replace(impairment, unsure_since=self._now)
        if not self._has_waited(impairment, impairment.unsure_since, UNSURE_S):
            return impairment
        if impairment.percent >= 100:
            return self._finish(impairment)
        if not self._context.may_fail_back(impairment):
            return impairment
        percent = min(100, 2 * impairment.percent)
        trickle = max(impairment.trickle, min(MAX_TRICKLE, percent))
        return replace(
            impairment, percent=percent, trickle=trickle, stepped_at=self._now, unsure_since=self._now
        )

    def _healthy_since(self) -> float:
        """Return when the wait for the ramp begins. A trickle can take long to give a clear sample."""
        covered_s = self._signal.window_s - SETTLE_S
        return self._now - max(0.0, min(HEALTHY_S, covered_s))

    def _recover(self, impairment: Impairment) -> Impairment | None:
        if impairment.state is _State.IMPAIRED:
            return replace(self._enter(impairment, _State.RECOVERING), since=self._healthy_since())
        if not self._has_waited(impairment, impairment.since, HEALTHY_S):
            return impairment
        ramp = self._context.ramp_settings
        if impairment.percent < 100:
            if self._now - impairment.stepped_at < ramp.every or not self._context.may_fail_back(impairment):
                return impairment
            step = max(1, round(100 * ramp.step))
            percent = min(100, (impairment.percent // step + 1) * step)
            impairment = replace(impairment, percent=percent, stepped_at=self._now)
        return self._finish(impairment) if impairment.percent >= 100 else impairment
