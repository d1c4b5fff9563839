# SPDX-License-Identifier: Apache-2.0
"""Counts each affected service's calls since a change, against a frozen baseline. Callers pass in the time.

It decides nothing. gtm.incidents.change_verdict judges the samples.
"""

import math
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import dropwhile
from typing import NamedTuple

from msgspec.structs import replace

from gtm.model.change_samples import (
    MIN_CALLS,
    NOISE_DEVIATIONS,
    SETTLE_S,
    SHARED_HOSTS,
    ChangeSample,
    Outcome,
    OutcomeCount,
)
from gtm.model.recent_changes import STALE_AFTER_S, WATCH_WINDOW_S
from gtm.xds.resources.telemetry.response_stats import SLOW_MS
from gtm.xds.server.load_reports import INTERVAL_S, GatewayLoad
from gtm_agent.signals._usual_responses import least_regular_count

HISTORY_INTERVALS = round(WATCH_WINDOW_S / INTERVAL_S)
QUOTA_PERIOD_S = 60.0
"""An ordinary quota rejects every call until its period ends, and none at the start of the next."""
MAX_SAMPLES = 500

_Kind = tuple[str, int]
"""The outcome and status of an `OutcomeCount`."""
_SUCCESS: _Kind = ("", 0)
_COUNTED_TWICE: _Kind = ("", 1)
"""A failed connection that another gateway, or another report, counts as a success."""
_NO_FAILURES = frozenset({_SUCCESS, _COUNTED_TWICE, (Outcome.SLOW, SLOW_MS)})


class SeenChange(NamedTuple):
    """An audit record that changed resources, with the time at which this agent saw it."""

    record: int
    seen_at_s: float
    affects: Callable[[str], bool]
    is_intended: bool = False
    undoes: int = 0


class _Series(NamedTuple):
    service: str
    is_tcp: bool = False


class _Interval(NamedTuple):
    duration_s: float
    counts: Counter[_Kind]


@dataclass(slots=True)
class _Watch:
    """`baselines` is None if the agent has not counted without a gap since before the change."""

    change: SeenChange
    baselines: Mapping[_Series, Sequence[_Interval]] | None = None
    samples: dict[_Series, ChangeSample] = field(default_factory=dict)

    def includes(self, series: _Series) -> bool:
        return series.service == SHARED_HOSTS or self.change.affects(series.service)


class ChangeWatches:
    """Turns the gateways' reports and the audit records into the current samples."""

    def __init__(self) -> None:
        self.samples: Sequence[ChangeSample] = ()
        self.watched: Sequence[int] = ()
        """The changes for which `samples` omits no service that has calls."""
        self._history: dict[_Series, deque[_Interval]] = {}
        self._watches: dict[int, _Watch] = {}
        self._counted_s = 0.0

    def note_change(self, change: SeenChange) -> None:
        """Freeze the baselines. An undo gets those of the change that it undoes."""
        # A restored store uses its record numbers again.
        self._watches = {record: each for record, each in self._watches.items() if record < change.record}
        undone = self._watches.get(change.undoes)
        if undone and undone.baselines is not None:
            for series in filter(undone.includes, self._history):
                self._history[series] = deque(undone.baselines.get(series, ()), HISTORY_INTERVALS)
        if self._counted_s >= SETTLE_S:
            watch = self._watches[change.record] = _Watch(change)
            watch.baselines = {key: tuple(each) for key, each in self._history.items() if watch.includes(key)}

    def resume(self, samples: Iterable[ChangeSample]) -> None:
        """Continue the failing samples that an earlier run has stored."""
        for sample in samples:
            change = SeenChange(sample.record, -math.inf, lambda _: False)
            watch = self._watches.setdefault(sample.record, _Watch(change))
            watch.samples[_Series(sample.service, sample.is_tcp)] = sample

    def add(self, loads: Collection[GatewayLoad], interval_s: float, now_s: float) -> None:
        """Append one interval, with one report from each Envoy."""
        counts = self._count(loads)
        watched, recovering = [], set[_Series]()
        for record, watch in list(self._watches.items()):
            age_s = now_s - watch.change.seen_at_s
            if watch.change.undoes and age_s < SETTLE_S:
                # These reports still have the failures that the undo ends, so no count or baseline gets them.
                recovering.update(filter(watch.includes, {*counts, *self._history}))
                continue
            if is_open := watch.baselines is not None and age_s <= STALE_AFTER_S:
                watched.append(record)
                self._add_samples(watch, counts)
            for series, sample in list(watch.samples.items()):
                interval = _Interval(interval_s, counts.get(series, Counter()))
                watch.samples[series] = _advance(sample, interval, self._newest(series), is_open=is_open)
                if not (is_open or watch.samples[series].is_failing):
                    del watch.samples[series]
            if not (is_open or watch.samples):
                del self._watches[record]
        for series in (counts.keys() | self._history.keys()) - recovering:
            history = self._history.setdefault(series, deque(maxlen=HISTORY_INTERVALS))
            history.append(_Interval(interval_s, counts.get(series, Counter())))
            if not any(each.counts for each in history):
                del self._history[series]
        self._counted_s += interval_s
        samples = [sample for watch in self._watches.values() for sample in watch.samples.values()]
        samples.sort(key=lambda sample: (not sample.is_failing, -sample.record, sample.service))
        omitted = {sample.record for sample in samples[MAX_SAMPLES:]}
        self.samples, self.watched = samples[:MAX_SAMPLES], [each for each in watched if each not in omitted]

    def _add_samples(self, watch: _Watch, counts: Collection[_Series]) -> None:
        baselines = watch.baselines or {}
        elapsed_s = max((sample.window_s for sample in watch.samples.values()), default=0.0)
        for series in filter(watch.includes, {*baselines, *counts} - watch.samples.keys()):
            sample = _start(watch.change, series, baselines.get(series, ()))
            watch.samples[series] = replace(sample, window_s=elapsed_s)

    def _newest(self, series: _Series) -> int:
        return next((record for record, each in reversed(self._watches.items()) if each.includes(series)), 0)

    def _count(self, loads: Collection[GatewayLoad]) -> dict[_Series, Counter[_Kind]]:
        counts = defaultdict[_Series, Counter[_Kind]](Counter)
        for load in loads:
            for key, rate in load.total_rps_by_service.items():
                counts[_Series(str(key))][_SUCCESS] += round(rate * load.interval_s)
            for (service, outcome), count in load.connections.items():
                counts[_Series(service, is_tcp=True)][outcome, 0] += count
            for (service, exceeded_ms), count in load.slow_calls.items():
                counts[_Series(service)][Outcome.SLOW, exceeded_ms] += count
        failed = [pair for load in loads for pair in load.failed_responses.items()]
        for failure, count in failed:
            if failure.is_offered:
                counts[_Series(failure.destination_service)][_SUCCESS] -= count
        for failure, count in failed:
            services = {failure.host_service, failure.destination_service} - {""}
            for service in services or ([SHARED_HOSTS] if failure.is_at_shared_host else []):
                outcome = failure.outcome
                destination = _Series(failure.destination_service)
                is_routed_away = outcome is Outcome.UNDELIVERED and service != destination.service
                if is_routed_away and counts[destination][_SUCCESS] <= 0 and self._has_successes(destination):
                    outcome = Outcome.BACKEND  # The destination is down, for its own callers too.
                counts[_Series(service)][outcome, failure.status] += count
        for series, each in counts.items():
            if series.is_tcp:
                each[_COUNTED_TWICE] = -each[_SUCCESS]
        return {series: positive for series, each in counts.items() if (positive := +each)}

    def _has_successes(self, series: _Series) -> bool:
        return any(each.counts[_SUCCESS] for each in self._history.get(series, ()))


def _start(change: SeenChange, series: _Series, history: Sequence[_Interval]) -> ChangeSample:
    baseline = _since_traffic_began(history)
    baseline_s = sum(each.duration_s for each in baseline)
    total = sum((each.counts for each in baseline), Counter[_Kind]())
    outcomes = (
        OutcomeCount(
            outcome=outcome,
            status=2 * status if outcome == Outcome.SLOW else status,
            usual_per_s=round(count / baseline_s, 3),
            peak_per_s=round(_peak_per_s(baseline, (outcome, status)), 3),
        )
        for (outcome, status), count in total.items()
        if outcome
    )
    return ChangeSample(
        record=change.record,
        service=series.service,
        is_tcp=series.is_tcp,
        is_intended=change.is_intended,
        baseline_s=round(baseline_s, 2),
        usual_per_s=round(total[_SUCCESS] / baseline_s, 3) if baseline else 0.0,
        dispersion=round(_dispersion(baseline), 2),
        outcomes=tuple(outcomes),
    )


def _since_traffic_began(history: Sequence[_Interval]) -> Sequence[_Interval]:
    """Omit the stray calls before the traffic began, and the interval in which it did."""
    least = least_regular_count([each.counts.total() for each in history])
    baseline = list(dropwhile(lambda each: each.counts.total() < least, history))
    return baseline[1:] if least > 1 and 2 < len(baseline) < HISTORY_INTERVALS else baseline


def _dispersion(baseline: Sequence[_Interval]) -> float:
    """A short baseline can be steady by chance, so one interval of independent calls is added."""
    successes = sum(each.counts[_SUCCESS] for each in baseline)
    if not successes:
        return 1.0
    per_s = successes / sum(each.duration_s for each in baseline)
    pairs = ((each.counts[_SUCCESS], per_s * each.duration_s) for each in baseline)
    return (1 + sum((count - mean) ** 2 / mean for count, mean in pairs)) / len(baseline)


def _peak_per_s(baseline: Sequence[_Interval], kind: _Kind) -> float:
    """Failures that began just before the change have had few reports in which to show their peak."""
    latest = sum(each.counts[kind] for each in baseline[-2:]) / len(baseline[-2:])
    highest = max(each.counts[kind] / each.duration_s for each in baseline)
    return max(highest, _with_noise(latest) / baseline[-1].duration_s)


def _with_noise(count: float) -> float:
    return count + NOISE_DEVIATIONS * math.sqrt(count)


def _advance(sample: ChangeSample, interval: _Interval, newest: int, *, is_open: bool) -> ChangeSample:
    """Add an interval. After the watch, only the failures that are ongoing can continue."""
    outcomes = {(each.outcome, each.status): each for each in sample.outcomes}
    for kind in sorted(interval.counts.keys() - outcomes.keys() - _NO_FAILURES):
        outcomes[kind] = OutcomeCount(outcome=kind[0], status=kind[1])
    successes, usual = interval.counts[_SUCCESS], sample.usual_per_s * interval.duration_s
    # A scanner's failures grow with time, and a service's own with its traffic.
    has_grown = usual and successes > max(MIN_CALLS, _with_noise(usual))
    scaled_s = interval.duration_s * (successes / max(usual, MIN_CALLS) if has_grown else 1.0)
    window_s = sample.window_s + interval.duration_s
    for kind, each in outcomes.items():
        count, expected = interval.counts[kind], each.usual_per_s * scaled_s
        limit = max(each.peak_per_s * scaled_s, _with_noise(expected))
        counted = replace(each, count=each.count + count, expected=round(each.expected + expected, 2))
        if count > round(limit) and (is_open or each.is_ongoing):
            if not each.reports:
                counted = replace(counted, began_s=sample.window_s, began_after=newest)
            new = round(each.new + count - max(expected, each.peak_per_s * scaled_s), 2)
            counted = replace(counted, new=new, reports=each.reports + 1, quiet_s=0.0, is_ongoing=True)
        elif each.is_ongoing:
            quiet_s = round(each.quiet_s + interval.duration_s, 2)
            missing = quiet_s * each.new / max(window_s - each.began_s - quiet_s, interval.duration_s)
            is_repaired = newest > each.began_after and missing >= MIN_CALLS
            has_ended = quiet_s >= QUOTA_PERIOD_S or (missing >= MIN_CALLS and kind[0] != Outcome.LIMITED)
            counted = replace(counted, quiet_s=quiet_s, is_ongoing=not (is_repaired or has_ended))
        outcomes[kind] = counted
    return replace(
        sample,
        window_s=round(window_s, 2),
        successes=sample.successes + successes,
        counted_twice=sample.counted_twice + interval.counts[_COUNTED_TWICE],
        without_success_s=0.0 if successes else round(sample.without_success_s + interval.duration_s, 2),
        outcomes=tuple(outcomes.values()),
    )
