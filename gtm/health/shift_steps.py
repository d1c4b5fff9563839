# SPDX-License-Identifier: Apache-2.0
"""The state machine of a gray failure: confirms it, shifts traffic in steps, undoes a shift and returns.

    suspect -> impaired (50 %, 20 %, trickle) -> recovering (wait, then ramp) -> recovered -> baseline
    baseline -> comparing -> impaired, or baseline again       (when the other clusters have no traffic)

Every step is a ledger record, and needs current signals: without them the record stays as it is.
"""

import dataclasses
from collections.abc import Mapping
from functools import cached_property
from statistics import median_low

from msgspec.structs import replace

from gtm.health.gray_failure import NO_TRAFFIC, QUANTILE, STRICT_Z, TrafficHealth, evidence_of
from gtm.health.latency_baseline import ADOPT_S, baseline_record, next_baseline, shared_slowdown
from gtm.health.shift_context import ShiftContext
from gtm.health.shift_harm import fails_more, with_all_failures
from gtm.health.shift_review import FOLLOW_S, ShiftReview
from gtm.model.impairment import Impairment, ImpairmentEvidence, ImpairmentState, ShiftBlocker, Symptom
from gtm.model.signals import Signal

CONFIRM_S, CONFIRM_REQUESTS, MAX_CONFIRM_S = 10.0, 150, 600.0
"""A suspect must stay one until its peers have had the time and the requests to report the same problem."""
REPORT_ROUND_S = 6.0
"""Every busy cluster reports a change within this time. Until then, a difference may be an old report."""
MARGINAL_CONFIRM_S = 90.0
"""One bad minute can put a sample just above a limit, so such a suspect waits for a later sample."""
STEPS, STEP_S = (50, 20), 5.0
"""The percentages above the trickle, and the time between two steps."""
MIN_TRICKLE_RATE, MAX_TRICKLE = 0.5, 50
"""The trickle is raised to this many requests/s, but not above this percentage."""
USEFUL_TRICKLE_RATE = 1.0
"""Up to this many requests/s, gtm makes up for a trickle that both DNS and the cluster's gateway reduce."""
TRICKLE_ERROR_RATE, MAX_MILD_TRICKLE = 0.27, 0.2
"""The end of a failure shows once about 10 errors are missing. The trickle of a mild failure is therefore
raised to this many errors/s, but not above this fraction."""
UNBLOCK_S = 10.0
"""A shift starts this long after it was last blocked."""
RETRY_S = (0.0, 40.0, 160.0, 640.0, 1800.0)
"""The further wait after the first undo, the second, and so on."""
HARMFUL_RETRY_S = 600.0
"""The shortest wait after a shift has overloaded the receiving clusters or has taken its errors along."""
COMPARE_RETRY_S = (40.0, 160.0, 640.0)
"""The waits after comparisons without a result. After the last, the cluster's numbers count as usual."""
SEVERE_ERROR_RATIO = 0.2
"""Such errors never count as usual. The wait does not grow either, unless a comparison has done harm."""
HEALTHY_S = 30.0
"""A cluster must be healthy this long before it ramps up."""
SETTLE_S = 30.0
"""If a recovery takes longer than this to show, the extra time counts towards `HEALTHY_S`."""
UNSURE_S = 120.0
"""After this long without a clear sample, a cluster gets more traffic."""
REMEMBER_S = 1800.0
"""How long a healthy cluster's relapses are remembered."""
MAX_DOUBLINGS = 5
"""Each relapse doubles `HEALTHY_S` and `UNSURE_S`, up to this many times."""
COMPARE_PERCENT, COMPARE_S, MIN_COMPARE_RATE = 80, 60.0, 2.0
"""The share that a cluster keeps during a comparison, its longest duration, and the requests/s it needs."""

_State = ImpairmentState


def next_impairments(
    context: ShiftContext, impairment_by_cluster: Mapping[str, Impairment]
) -> dict[str, Impairment]:
    """Return a service's records after at most one step for each cluster."""
    names = {*impairment_by_cluster, *context.outliers}
    keeps_baselines = context.detector.settings.action == "shift"
    if keeps_baselines:
        names.update(context.signal_by_cluster)
    result = {
        name: record for name, record in impairment_by_cluster.items() if name in context.clusters_in_rotation
    }
    for name, record in impairment_by_cluster.items():
        # A cluster that leaves the rotation keeps only its usual latency.
        has_baseline = keeps_baselines and record.usual_latency_ms is not None
        if name not in result and name in context.all_clusters and has_baseline:
            is_healthy = record.state is _State.BASELINE
            result[name] = record if is_healthy else baseline_record(record.usual_latency_ms, context.now)
    for name in sorted(names.intersection(context.clusters_in_rotation)):
        # Each cluster sees the steps of those before it, so two shifts never count on the same capacity.
        advanced = _ClusterSteps(context, name, result).advance()
        if advanced is None:
            result.pop(name, None)
        else:
            result[name] = advanced
    return dict(sorted(result.items()))


def damped_wait_s(record: Impairment, base_wait_s: float) -> float:
    """Return a wait, doubled for each of the cluster's relapses."""
    return base_wait_s * (1 << max(0, min(record.relapses, MAX_DOUBLINGS)))


def _retry_wait_s(undone_shift_count: int) -> float:
    return RETRY_S[max(0, min(undone_shift_count, len(RETRY_S) - 1))]


def may_be_due(record: Impairment, last_checked_at: float, now: float) -> bool:
    """Return False if the time from `last_checked_at` to `now` cannot by itself lead to a step."""
    if record.blocker is ShiftBlocker.FOLLOWED and last_checked_at < record.stepped_at + FOLLOW_S:
        return True  # it holds back the other clusters' shifts
    if record.retry_at is not None and last_checked_at < record.retry_at <= now:
        return True
    match record.state:
        case _State.BASELINE:
            return (
                record.unsure_since is not None
                and last_checked_at - record.unsure_since < ADOPT_S <= now - record.unsure_since
            )
        case _State.RECOVERED:
            return last_checked_at - record.since < REMEMBER_S <= now - record.since
        case _State.SUSPECT:
            return now - record.since >= CONFIRM_S
        case _State.COMPARING:
            return True
        case _ if record.unsure_since is not None:
            return now - record.unsure_since >= UNSURE_S
        case _State.RECOVERING:
            return now - record.since >= HEALTHY_S
        case _:
            return record.percent > record.trickle and (record.percent < 100 or record.blocker is None)


class _ClusterSteps:
    """The transitions of one cluster's record."""

    def __init__(
        self, context: ShiftContext, cluster_name: str, impairment_by_cluster: Mapping[str, Impairment]
    ) -> None:
        self._context, self._cluster, self._now = context, cluster_name, context.now
        self._record = impairment_by_cluster.get(cluster_name)
        self._settings = context.detector.settings
        self._signal = context.signal_by_cluster.get(cluster_name)
        self._keeps_baseline = self._settings.action == "shift"
        is_healthy = self._record is None or self._record.state in (_State.BASELINE, _State.RECOVERED)
        if self._keeps_baseline and is_healthy and self._signal is not None:
            self._record = next_baseline(context.detector, self._record, self._signal, self._now)
        past_ms = self._record.usual_latency_ms if self._record else None
        if past_ms is None and self._signal is not None:
            past_ms = self._signal.usual_latency_ms
        self._detector = dataclasses.replace(context.detector, baseline_p90_ms=past_ms)
        self._peer_records = {
            cluster: record for cluster, record in impairment_by_cluster.items() if cluster != cluster_name
        }

    @cached_property
    def _peers(self) -> Signal:
        return self._context.detector.peers_of(self._cluster, self._context.signal_by_cluster)

    def _symptom(self, signal: Signal) -> Symptom | None:
        """Return how the cluster is worse than its peers. A slowdown that they share does not count."""
        detector = self._detector
        if detector.baseline_p90_ms is not None:
            slowdown = shared_slowdown(self._context.signal_by_cluster, self._peer_records)
            detector = dataclasses.replace(detector, baseline_p90_ms=detector.baseline_p90_ms * slowdown)
        return detector.compare(signal, self._peers)

    def advance(self) -> Impairment | None:
        record = self._record
        if record is None or record.state in (_State.BASELINE, _State.SUSPECT, _State.RECOVERED):
            return self._watch(record)
        if record.state is _State.COMPARING:
            return self._compare(record)
        if record.percent < 100 and (undone := self._undo(record)) is not None:
            return undone
        if self._signal is None and record.percent < 100 and not self._context.is_idle(self._cluster):
            return record if record.unsure_since is not None else replace(record, unsure_since=self._now)
        signal = self._signal or NO_TRAFFIC
        if record.percent < 100:
            signal = with_all_failures(self._detector, signal, self._peers)
        health = self._detector.recheck(signal, self._peers, record.evidence)
        if health is TrafficHealth.UNSURE and self._context.is_idle(self._cluster):
            health = TrafficHealth.HEALTHY  # no sample will come, and the shift protects no request
        if health is TrafficHealth.UNSURE:
            return self._widen(record)
        if record.unsure_since is not None:
            if record.state is _State.RECOVERING and record.percent <= record.trickle:
                record = replace(record, since=self._resumed_since(record, record.unsure_since))
            record = replace(record, unsure_since=None)
        return self._shift(record) if health is TrafficHealth.BAD else self._recover(record)

    def _review(self, record: Impairment) -> ShiftReview:
        return ShiftReview(self._context, self._cluster, record, self._peer_records)

    def _undo(self, record: Impairment) -> Impairment | None:
        """Return the record with the cluster's whole share, or None if the shift stays."""
        review = self._review(record)
        if (blocker := review.reason_to_stop()) is not None:
            return replace(record, percent=100, stepped_at=self._now, blocker=blocker, retry_at=self._now)
        if (blocker := review.reason_to_undo()) is None:
            return None
        wait_s = _retry_wait_s(record.undos)
        if blocker is not ShiftBlocker.PEERS_DEGRADED:
            wait_s = max(wait_s, HARMFUL_RETRY_S)
        undone = replace(record, percent=100, stepped_at=self._now, blocker=blocker)
        return replace(undone, undos=record.undos + 1, retry_at=self._now + wait_s)

    def _enter(self, record: Impairment, state: ImpairmentState) -> Impairment:
        return replace(record, state=state, since=self._now, unsure_since=None)

    def _has_waited(self, record: Impairment, wait_started_at: float, base_wait_s: float) -> bool:
        return self._now - wait_started_at >= damped_wait_s(record, base_wait_s)

    def _watch(self, record: Impairment | None) -> Impairment | None:
        """Handle a cluster that has its whole share and is not confirmed to be impaired."""
        signal = self._signal
        is_outlier = signal is not None and self._cluster in self._context.outliers
        symptom = self._symptom(signal) if signal is not None and is_outlier else None
        if signal is not None and symptom is not None:
            usual_ms = self._detector.baseline_p90_ms
            record = record or Impairment(state=_State.BASELINE, usual_latency_ms=usual_ms)
            evidence = evidence_of(signal, self._peers, symptom)
            if record.state is not _State.SUSPECT:
                return replace(self._enter(record, _State.SUSPECT), evidence=evidence)
            waited_s = self._now - record.since
            is_confirmed = waited_s >= self._confirm_s(signal) and self._is_convincing(
                signal, symptom, waited_s
            )
            return self._confirm(replace(record, evidence=evidence)) if is_confirmed else record
        if record is not None and record.state is _State.SUSPECT:
            awaits_comparison = record.retry_at is not None and self._now < record.retry_at
            return self._enter(record, _State.BASELINE) if awaits_comparison else self._finish(record)
        if (
            signal is not None
            and self._is_alone(signal)
            and (comparison := self._start_comparison(record, signal))
        ):
            return comparison
        if record is None or record.state is _State.BASELINE:
            return record if self._keeps_baseline else None
        return record if self._now - record.since < REMEMBER_S else self._forget(record)

    def _finish(self, record: Impairment) -> Impairment | None:
        """Forget an impairment, unless the cluster has been shifted."""
        if record.penalty is None:
            return self._forget(record)
        return replace(self._enter(record, _State.RECOVERED), blocker=None, retry_at=None)

    def _forget(self, record: Impairment) -> Impairment | None:
        usual_ms = record.usual_latency_ms
        return baseline_record(usual_ms, self._now) if self._keeps_baseline and usual_ms is not None else None

    def _confirm_s(self, cluster_signal: Signal) -> float:
        peers = {
            name: signal for name, signal in self._context.signal_by_cluster.items() if name != self._cluster
        }
        shifted = {name for name, record in self._peer_records.items() if record.percent < 100}
        unshifted = peers.keys() - shifted
        if unshifted:
            peers = {name: peers[name] for name in unshifted}
        rates = [signal.requests_per_second for signal in peers.values()]
        slowest = max(1e-9, min(cluster_signal.requests_per_second, median_low(rates)))
        return max(CONFIRM_S, min(MAX_CONFIRM_S, CONFIRM_REQUESTS / slowest))

    def _is_convincing(self, signal: Signal, symptom: Symptom, waited_s: float) -> bool:
        """Return whether a bad sample may move traffic: its failure continues, and is no outlier."""
        if symptom is Symptom.ERRORS and signal.errors_subsided:
            return False
        return waited_s >= (
            MARGINAL_CONFIRM_S if self._detector.is_marginal(signal, self._peers) else CONFIRM_S
        )

    def _confirm(self, record: Impairment) -> Impairment:
        # The retry of an undone shift is no relapse, because the cluster has not been healthy since.
        is_relapse = record.penalty is not None and record.retry_at is None
        record = replace(
            self._enter(record, _State.IMPAIRED),
            trickle=self._trickle(record.evidence),
            relapses=record.relapses + is_relapse,
            blocker=None,
            retry_at=None,
        )
        blocker = self._review(record).reason_not_to_start()
        if blocker is not None:
            return replace(record, percent=100, stepped_at=self._now, blocker=blocker)
        return self._step_down(record)

    def _trickle(self, evidence: ImpairmentEvidence) -> int:
        """Return the percentage that leaves the cluster enough requests to show its recovery."""
        rate = max(1e-3, evidence.requests_per_second)
        needed = max(MIN_TRICKLE_RATE / rate, min(self._settings.trickle, USEFUL_TRICKLE_RATE / rate))
        if evidence.symptom is Symptom.ERRORS and evidence.error_ratio:
            needed = max(needed, min(MAX_MILD_TRICKLE, TRICKLE_ERROR_RATE / (evidence.error_ratio * rate)))
        percent = self._context.min_percent_for_share(self._cluster, needed)
        return max(round(100 * self._settings.trickle), min(MAX_TRICKLE, percent))

    def _is_alone(self, signal: Signal) -> bool:
        """Return whether the other clusters get too little traffic for a comparison, as standbys do."""
        context = self._context
        if self._settings.action != "shift" or self._cluster != context.busiest:
            return False
        others = [name for name in context.clusters_in_rotation if name != self._cluster]
        return (
            bool(others)
            and signal.requests_per_second >= max(MIN_COMPARE_RATE, 100 * self._peers.requests_per_second)
            and self._peers.attempts < self._settings.min_requests
            and all(name in context.signal_by_cluster or context.is_idle(name) for name in others)
        )

    def _start_comparison(self, record: Impairment | None, signal: Signal) -> Impairment | None:
        """Return a record that sends some traffic to idle clusters, if this one is far worse than usual."""
        record = record or Impairment(state=_State.BASELINE)
        usual_error_ratio, usual_ms = record.evidence.peer_error_ratio, record.usual_latency_ms
        if record.state is _State.BASELINE and (record.retry_at is None or self._now < record.retry_at):
            # After a comparison without a result, the evidence holds the numbers that led to it.
            usual_error_ratio, usual_ms = record.evidence.error_ratio, record.evidence.latency_ms or usual_ms
        symptom = self._detector.exceeds(signal, usual_error_ratio, usual_ms, STRICT_Z)
        if symptom is None or signal.attempts < self._settings.min_requests:
            return None
        if symptom is Symptom.ERRORS and signal.errors_subsided:
            return None
        evidence = evidence_of(signal, NO_TRAFFIC, symptom)
        comparison = replace(
            self._enter(record, _State.COMPARING), evidence=evidence, percent=COMPARE_PERCENT
        )
        return comparison if self._review(comparison).reason_not_to_start() is None else None

    def _compare(self, record: Impairment) -> Impairment:
        signal = self._signal or NO_TRAFFIC
        waited_s = self._now - record.since
        symptom = self._symptom(signal)
        symptom_since = self._now if record.unsure_since is None else record.unsure_since
        record = replace(record, unsure_since=None if symptom is None else symptom_since)
        awaits_report = self._has_recovered_peer() and self._now - symptom_since < REPORT_ROUND_S
        compared_s = waited_s - self._response_lag_s() if symptom is Symptom.ERRORS else waited_s
        if symptom is not None and not awaits_report and self._is_convincing(signal, symptom, compared_s):
            confirmed = self._confirm(replace(record, evidence=evidence_of(signal, self._peers, symptom)))
            if confirmed.blocker is not ShiftBlocker.PEERS_DEGRADED:
                return confirmed
            # An idle standby soon has no signal, so only a wait prevents the next comparison.
            undos = record.undos + 1
            return replace(confirmed, undos=undos, retry_at=self._now + _retry_wait_s(undos))
        peers = with_all_failures(self._detector, self._peers, signal)
        peers_fail = self._detector.exceeds(peers, 0.0, None, STRICT_Z) is not None
        is_useless = peers_fail and (symptom is None or fails_more(self._detector, self._peers, signal))
        is_needed = not is_useless and not self._has_ended(signal, record.evidence)
        if waited_s < COMPARE_S and is_needed and self._review(record).reason_to_stop() is None:
            return record
        ended = replace(self._enter(record, _State.BASELINE), percent=100)
        is_severe = record.evidence.error_ratio >= SEVERE_ERROR_RATIO
        if is_severe and not fails_more(self._detector, self._peers, signal):
            return replace(ended, retry_at=self._now + COMPARE_RETRY_S[0])
        has_retry = 0 <= record.undos < len(COMPARE_RETRY_S)
        retry_at = self._now + COMPARE_RETRY_S[record.undos] if has_retry else None
        return replace(ended, undos=record.undos + 1, retry_at=retry_at)

    def _response_lag_s(self) -> float:
        """Return how long a slow service still responds to requests from before a comparison."""
        latency_ms = self._peers.latency_ms(QUANTILE) or 0.0
        return min(COMPARE_S / 2, 2 * (latency_ms // 1000))

    def _has_recovered_peer(self) -> bool:
        """Return whether a peer has reported a recovery, which this cluster may be about to report too."""
        return any(
            peer.after_recovery
            for name, peer in self._context.signal_by_cluster.items()
            if name != self._cluster
        )

    def _has_ended(self, signal: Signal, evidence: ImpairmentEvidence) -> bool:
        """Return whether more errors have gone than the comparison's own relief of an overload explains."""
        is_clean = (
            signal.attempts >= self._settings.min_requests and signal.error_ratio < self._settings.error_rate
        )
        return is_clean and evidence.error_ratio > 1 - COMPARE_PERCENT / 100

    def _shift(self, record: Impairment) -> Impairment:
        """Handle a cluster that is still bad, or bad again."""
        if record.state is _State.RECOVERING:
            relapses = record.relapses + self._is_relapse(record)
            return replace(self._enter(record, _State.IMPAIRED), relapses=relapses)
        if record.percent < 100:
            is_due = record.percent > record.trickle and self._now - record.stepped_at >= STEP_S
            may_step = is_due and self._peers.attempts > 0 and not self._review(record).are_too_many()
            return self._step_down(record) if may_step else record
        if self._review(record).is_follow_verdict_outdated():
            retry_at = record.stepped_at + _retry_wait_s(record.undos - 1)
            return replace(record, blocker=ShiftBlocker.PEERS_DEGRADED, retry_at=retry_at)
        if record.retry_at is not None and self._now < record.retry_at:
            return record
        blocker = self._review(record).reason_not_to_start()
        if blocker is not None:
            is_new = blocker is not record.blocker
            return replace(record, blocker=blocker, stepped_at=self._now) if is_new else record
        if record.blocker is not None:
            return replace(record, blocker=None, stepped_at=self._now)
        signal = self._signal or NO_TRAFFIC
        symptom = self._symptom(signal)
        if self._now - record.stepped_at < UNBLOCK_S:
            return record
        if symptom is not None and self._is_convincing(signal, symptom, self._now - record.stepped_at):
            return self._step_down(replace(record, evidence=evidence_of(signal, self._peers, symptom)))
        if self._is_alone(signal) and not signal.errors_subsided:
            return replace(self._enter(record, _State.COMPARING), percent=COMPARE_PERCENT)
        return record

    def _is_relapse(self, record: Impairment) -> bool:
        """Return False if the sample that looked healthy has only grown, and no traffic has returned yet."""
        signal = self._signal or NO_TRAFFIC
        is_same_sample = signal.after_recovery and signal.window_s > self._now - record.since
        return record.percent < 100 and not (is_same_sample and record.percent <= record.trickle)

    def _step_down(self, record: Impairment) -> Impairment:
        if record.percent == STEPS[0]:
            # Only the routes of a shifted cluster show whether other gateways send requests back to it.
            record = replace(record, trickle=min(record.trickle, self._trickle(record.evidence)))
        percent = max(record.trickle, next((step for step in STEPS if step < record.percent), 0))
        return replace(record, percent=percent, stepped_at=self._now)

    def _widen(self, record: Impairment) -> Impairment | None:
        """Double the share of a cluster whose sample stays unclear, so that no shift lasts without reason."""
        if record.unsure_since is None:
            return replace(record, unsure_since=self._now)
        if not self._has_waited(record, record.unsure_since, UNSURE_S):
            return record
        if record.percent >= 100:
            return record if self._may_be_masked(record) else self._finish(record)
        if not self._context.may_fail_back(record):
            return record
        percent = min(100, 2 * record.percent)
        trickle = max(record.trickle, min(MAX_TRICKLE, percent))
        return replace(record, percent=percent, trickle=trickle, stepped_at=self._now, unsure_since=self._now)

    def _may_be_masked(self, record: Impairment) -> bool:
        """Return whether a cluster that waits for a retry looks normal only because its peers got worse."""
        if record.retry_at is None or self._now >= record.retry_at:
            return False
        signal = self._signal or NO_TRAFFIC
        evidence = record.evidence
        return (
            self._detector.exceeds(signal, evidence.peer_error_ratio, evidence.peer_latency_ms, STRICT_Z)
            is not None
        )

    def _healthy_since(self) -> float:
        """Return when the wait for the ramp begins. A trickle can take long to give a clear sample."""
        covered_s = (self._signal or NO_TRAFFIC).window_s - SETTLE_S
        return self._now - max(0.0, min(HEALTHY_S, covered_s))

    def _resumed_since(self, record: Impairment, unsure_since: float) -> float:
        """Return the start of the healthy time, which omits the time without a clear sample.

        An unclear sample restarts the wait for a recovery, but only pauses the failback delay that follows.
        """
        healthy_s = unsure_since - record.since
        has_recovered = healthy_s >= damped_wait_s(record, HEALTHY_S)
        return self._now - healthy_s if has_recovered else self._healthy_since()

    def _recover(self, record: Impairment) -> Impairment | None:
        if record.state is _State.IMPAIRED:
            return replace(self._enter(record, _State.RECOVERING), since=self._healthy_since())
        if not self._has_waited(record, record.since, HEALTHY_S):
            return record
        ramp = self._context.ramp
        if record.percent < 100:
            if self._now - record.stepped_at < ramp.every or not self._context.may_fail_back(record):
                return record
            step = max(1, round(100 * ramp.step))
            percent = min(100, (record.percent // step + 1) * step)
            record = replace(record, percent=percent, stepped_at=self._now)
        return self._finish(record) if record.percent >= 100 else record
