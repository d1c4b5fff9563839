# SPDX-License-Identifier: Apache-2.0
"""A sliding window over the attempts of one service or subset. Pure.

The window is long while traffic is steady, so its figures are stable. It restarts where the traffic clearly
changed, so that old attempts neither dilute a new failure nor hide a recovery.

Errors and latency are compared with the attempts since they last changed, which can be more than the window
holds. A shift restarts the window, and the few attempts of a trickle cannot show that a failure has ended.

The window covers 60 s. With little traffic, it grows until it has 200 attempts and
`grayFailure.minRequests`, up to 300 s.
"""

from array import array
from collections.abc import Collection, Sequence
from itertools import accumulate, pairwise
from operator import add, sub

from gtm.model.document.gray_failure import DEFAULT_GRAY_FAILURE
from gtm.model.signals import LATENCY_BOUNDS_MS, UNANSWERED_BUCKET, CallerClass, Signal, latency_quantile_ms
from gtm.xds.server.load_reports import LocalAttemptCounts
from gtm_agent.signals.significance import latency_change_score, rate_change_score, ratio_change_score
from gtm_agent.signals.usual_latency import UsualLatency

WINDOW_S, MAX_WINDOW_S = 60, 300
ENOUGH_ATTEMPTS = 200
"""The window grows beyond `WINDOW_S` until it has this many attempts, and `minRequests`."""
_CERTAIN_SCORE = 20.0
"""The score that restarts a window. Chance reaches it in about one test of 100,000."""
_ERROR_STEP, _LATENCY_STEP, _RATE_FACTOR = 0.02, 0.1, 3.0
_CLIENT_ERROR_STEP = 0.1
"""Larger than the step for errors, because a single caller can cause a burst of 4xx responses."""
_OUTAGE_4XX_RATIO = 0.75
_FAILING_ERRORS = 5
_BURST_SHARE = 0.75
_RECOVERY_SPEED_UP = 4.0
"""A smaller fall of latency is no recovery, so that noisy latency causes no extra writes."""
_RECENT_MS, _RECENT_ERRORS = 20_000, 2
"""A failure continues while this last part of the window has this many errors, and half its error ratio."""

# Counts are flat arrays, because an agent keeps up to 60 of them for each of thousands of windows.
# A window appends one more column for each status that it has seen.
_MS, _ATTEMPTS, _ERRORS, _CLIENT_ERRORS, _ANSWERED_LATE, _LATE_ERRORS, _ABANDONED = range(7)
_CALLERS = {caller.value: 7 + 2 * number for number, caller in enumerate(CallerClass)}
_LATENCY = 7 + 2 * len(_CALLERS)
_SIZE = _LATENCY + len(LATENCY_BOUNDS_MS) + 1


def is_failing(
    error_count: int, attempt_count: int, error_rate: float = DEFAULT_GRAY_FAILURE.error_rate
) -> bool:
    """Return whether a sample has more errors than the usual background."""
    return error_count >= max(_FAILING_ERRORS, error_rate * attempt_count)


class AttemptSample:
    """The attempts within one reporting interval."""

    __slots__ = ("counts", "statuses")

    def __init__(self) -> None:
        self.counts = [0] * _SIZE
        self.statuses: dict[int, int] = {}

    def add(
        self,
        caller_class: str,
        error_count: int,
        latency_bucket_counts: Sequence[int],
        prompt_failed_or_4xx_count: int = 0,
    ) -> None:
        """Add errors, attempts by latency bucket, and failed attempts that have no latency."""
        counts = self.counts
        attempts = sum(latency_bucket_counts) + prompt_failed_or_4xx_count
        end = _LATENCY + len(latency_bucket_counts)
        columns = (_ATTEMPTS, _CALLERS[caller_class]) if caller_class in _CALLERS else (_ATTEMPTS,)
        for column in columns:
            counts[column] += attempts
            counts[column + 1] += error_count
        counts[_LATENCY:end] = map(add, counts[_LATENCY:end], latency_bucket_counts, strict=False)

    def add_counts(self, report: LocalAttemptCounts, failing_4xx: Collection[int] = ()) -> None:
        """Add a gateway's counts. A waiting attempt leaves a bucket when it enters the next one."""
        self.add(
            report.caller_class,
            report.error_count
            + sum(report.error_counts_by_http_status.get(status, 0) for status in failing_4xx),
            report.success_latency_buckets,
            report.prompt_failed_or_4xx_count,
        )
        self.counts[_ANSWERED_LATE] += report.slow_success_count
        self.counts[_LATE_ERRORS] += report.slow_error_count
        self.counts[_ABANDONED] += report.unfinished_count
        if any(report.entries_per_waiting_bucket):
            moves = [entered - left for entered, left in pairwise((*report.entries_per_waiting_bucket, 0))]
            self.add(report.caller_class, 0, [0] * UNANSWERED_BUCKET + moves)
        for status, count in report.error_counts_by_http_status.items():
            self.statuses[status] = self.statuses.get(status, 0) + count
            if status < 500:
                self.counts[_CLIENT_ERRORS] += count


class SignalWindow:
    """Keeps running totals, so that the counts of any span are one subtraction."""

    __slots__ = (
        "_after_recovery",
        "_baseline_totals",
        "_is_subset",
        "_running_totals",
        "_starts_in_failure",
        "_statuses",
        "_usual_latency",
        "intervals_since_recovery",
        "settings",
    )

    def __init__(self, *, is_subset: bool = False) -> None:
        self.settings = DEFAULT_GRAY_FAILURE
        self._is_subset = is_subset
        self._running_totals = [array("q", [0] * _SIZE)]
        self._baseline_totals = self._running_totals[0]
        """The totals at the start of the attempts with which new errors and latency are compared."""
        self._statuses: list[int] = []
        self._after_recovery = False
        self._starts_in_failure = False
        """Whether the first interval has the end of a failure. It is dropped when the next one arrives."""
        self._usual_latency = UsualLatency()
        self.intervals_since_recovery: int | None = None
        """Set only for the one interval in which the window moves past a recovery and stops reporting it."""

    def add(self, sample: AttemptSample, interval_s: float) -> None:
        """Append one interval, and drop those that are too old or that precede a change."""
        totals = self._running_totals
        for status in sorted(sample.statuses.keys() - self._statuses):
            self._statuses.append(status)
            for total in totals:
                total.append(0)
        statuses = [sample.statuses.get(status, 0) for status in self._statuses]
        latest = array("q", map(add, totals[-1], sample.counts + statuses, strict=False))
        latest[_MS] += max(1, round(1000 * interval_s))
        totals.append(latest)
        self.intervals_since_recovery = None
        while len(totals) > 2:
            span_s = round((latest[_MS] - totals[1][_MS]) / 1000)
            has_enough = latest[_ATTEMPTS] - totals[1][_ATTEMPTS] >= max(
                ENOUGH_ATTEMPTS, self.settings.min_requests
            )
            if span_s < (WINDOW_S if has_enough else MAX_WINDOW_S):
                break
            if self._after_recovery:
                self.intervals_since_recovery = len(totals) - 1
            del totals[0]
            self._after_recovery = False
            if not self._is_failing(*self._failures_between(self._baseline_totals, latest)):
                self._baseline_totals = totals[0]
        if self._starts_in_failure:
            del totals[0]
            self._baseline_totals = totals[0]
            self._starts_in_failure = False
        self._restart_at_change()
        self._usual_latency.update(_latency_between(totals[0], totals[-1]), interval_s)

    def keep_last(self, interval_count: int) -> None:
        """Restart the window so that it has at most this many intervals."""
        totals = self._running_totals
        if len(totals) > interval_count + 1:
            del totals[: -interval_count - 1]
            self._baseline_totals = totals[0]

    def _is_failing(self, errors: int, attempts: int) -> bool:
        return is_failing(errors, attempts, self.settings.error_rate)

    def _failures_between(self, start_totals: Sequence[int], end_totals: Sequence[int]) -> tuple[int, int]:
        """Return the attempts that failed at once or got no prompt response, and all attempts.

        A timeout is reported long after its attempt, so the error ratio of a short span can change by chance.
        These two counts come from the same reports.
        """
        attempts = end_totals[_ATTEMPTS] - start_totals[_ATTEMPTS]
        failures = _prompt_errors_between(start_totals, end_totals)
        failures += _unanswered_between(start_totals, end_totals)
        return min(attempts, failures), attempts

    def _restart_at_change(self) -> None:
        totals = self._running_totals
        splits = range(1, len(totals) - 1)
        # Trying a few recent splits finds nearly every change, at a fraction of the cost.
        candidates = [splits[-(1 << power)] for power in range(len(splits).bit_length())]
        if splits and self._is_failing(*self._failures_between(self._baseline_totals, totals[-1])):
            candidates.append(max(splits, key=self._error_score))  # a shifted cluster waits for this change
        if not any(self._score(split) > _CERTAIN_SCORE for split in candidates):
            return
        split = max(splits, key=self._score)
        if self._health_score(split) <= _CERTAIN_SCORE:
            # A rollout compares 4xx responses too, so for a subset the end of such an outage is a recovery.
            self._after_recovery |= self._is_subset and self._has_4xx_outage_eased(split)
            del totals[:split]
            return
        failures, _ = self._failures_between(totals[split], totals[split + 1])
        self._after_recovery = self._has_improved(split)
        self._starts_in_failure = self._after_recovery and failures > 0
        self._baseline_totals = totals[split]
        del totals[:split]

    def signal(self) -> Signal | None:
        """Return the window's counts, or None if it has no attempt."""
        counts = list(map(sub, self._running_totals[-1], self._running_totals[0], strict=False))
        attempts = counts[_ATTEMPTS]
        latency = _latency_between(self._running_totals[0], self._running_totals[-1])
        if not attempts:
            return None
        while latency and not latency[-1]:
            latency.pop()
        errors, _ = _errors_between(self._running_totals[0], self._running_totals[-1])
        # Timeouts of attempts from before the window count for no class of callers either.
        own_error_fraction = errors / counts[_ERRORS] if counts[_ERRORS] else 0.0
        statuses = {
            status: min(attempts, count)
            for status, count in sorted(zip(self._statuses, counts[_SIZE:], strict=True))
            if count
        }
        return Signal(
            attempts=attempts,
            window_s=max(0.1, round(counts[_MS] / 1000, 1)),
            errors=max(0, errors - sum(statuses.get(status, 0) for status in self.settings.failing_4xx)),
            latency=tuple(latency),
            callers={
                caller: (counts[column], min(counts[column], round(own_error_fraction * counts[column + 1])))
                for caller, column in _CALLERS.items()
                if counts[column]
            },
            errors_subsided=self._is_failing(errors, attempts) and not self._still_fails(errors / attempts),
            after_recovery=self._after_recovery,
            by_outcome=True,
            answered_late=counts[_ANSWERED_LATE],
            usual_latency_ms=self._usual_latency.latency_ms,
            statuses=statuses,
            abandoned=min(attempts, counts[_ABANDONED]),
            abandoned_together=bool(counts[_ABANDONED]) and self._were_abandoned_together(),
        )

    def _were_abandoned_together(self) -> bool:
        """Callers that restart cancel all their streams at once, which can span two intervals."""
        counts = sorted(end[_ABANDONED] - start[_ABANDONED] for start, end in pairwise(self._running_totals))
        return sum(counts[-2:]) > _BURST_SHARE * sum(counts)

    def _still_fails(self, whole_window_error_ratio: float) -> bool:
        """Test only the latest attempts. At a low rate, a recovery takes minutes to restart the window."""
        totals, latest = self._running_totals, self._running_totals[-1]
        # The span ends at the report nearest to its limit, and has at least one interval.
        start = min(totals[:-1], key=lambda total: abs(latest[_MS] - total[_MS] - _RECENT_MS))
        errors, attempts = _errors_between(start, latest)
        return errors >= max(_RECENT_ERRORS, whole_window_error_ratio * attempts / 2)

    def _score(self, split_index: int) -> float:
        """Score the difference between the intervals before and after `split_index`."""
        return max(
            self._health_score(split_index),
            self._rate_score(split_index),
            self._client_error_score(split_index),
        )

    def _health_score(self, split_index: int) -> float:
        return max(
            self._error_score(split_index), latency_change_score(*self._latencies(split_index), _LATENCY_STEP)
        )

    def _error_score(self, split_index: int) -> float:
        old = self._failures_between(self._baseline_totals, self._running_totals[split_index])
        new = self._failures_between(self._running_totals[split_index], self._running_totals[-1])
        return ratio_change_score(*new, *old, min(_ERROR_STEP, self.settings.error_rate / 2))

    def _client_error_score(self, split_index: int) -> float:
        old = _errors_between(self._running_totals[0], self._running_totals[split_index], _CLIENT_ERRORS)
        new = _errors_between(self._running_totals[split_index], self._running_totals[-1], _CLIENT_ERRORS)
        return ratio_change_score(*new, *old, _CLIENT_ERROR_STEP)

    def _has_4xx_outage_eased(self, split_index: int) -> bool:
        """Only a large majority of 4xx responses counts, because callers often cause smaller bursts."""
        totals = self._running_totals
        old_count, old_attempts = _errors_between(totals[0], totals[split_index], _CLIENT_ERRORS)
        new_count, new_attempts = _errors_between(totals[split_index], totals[-1], _CLIENT_ERRORS)
        has_fallen = new_count * old_attempts < old_count * new_attempts
        was_outage = old_count > _OUTAGE_4XX_RATIO * old_attempts
        return was_outage and has_fallen and self._client_error_score(split_index) > _CERTAIN_SCORE

    def _rate_score(self, split_index: int) -> float:
        if split_index >= len(self._running_totals) - 2:
            return 0.0  # A single interval of a bursty service says little about its rate.
        first, middle, last = (
            self._running_totals[0],
            self._running_totals[split_index],
            self._running_totals[-1],
        )
        old = middle[_ATTEMPTS] - first[_ATTEMPTS], middle[_MS] - first[_MS]
        new = last[_ATTEMPTS] - middle[_ATTEMPTS], last[_MS] - middle[_MS]
        return rate_change_score(*new, *old, _RATE_FACTOR)

    def _latencies(self, split_index: int) -> tuple[list[int], list[int]]:
        """Return the histograms before and after `split_index`."""
        middle = self._running_totals[split_index]
        before, after = (
            _latency_between(self._baseline_totals, middle),
            _latency_between(middle, self._running_totals[-1]),
        )
        if self._running_totals[-1][_ANSWERED_LATE] > self._baseline_totals[_ANSWERED_LATE]:
            return before, after  # Slow attempts do get responses, so their buckets show a latency.
        return _merge_unanswered(before), _merge_unanswered(after)

    def _has_improved(self, split_index: int) -> bool:
        """Return whether a failure or a slowdown clearly eased at `split_index`."""
        old_errors, old_attempts = self._failures_between(
            self._baseline_totals, self._running_totals[split_index]
        )
        new_errors, new_attempts = self._failures_between(
            self._running_totals[split_index], self._running_totals[-1]
        )
        if self._error_score(split_index) > _CERTAIN_SCORE:
            has_fallen = new_errors * old_attempts < old_errors * new_attempts
            return has_fallen and self._is_failing(old_errors, old_attempts)
        old, new = self._latencies(split_index)
        # The 90th percentile alone is not enough: the first new interval can hold the last slow attempts.
        for quantile in (0.1, 0.5, 0.9):
            old_ms, new_ms = latency_quantile_ms(old, quantile), latency_quantile_ms(new, quantile)
            if old_ms and new_ms and old_ms > _RECOVERY_SPEED_UP * new_ms:
                return True
        return False


def _merge_unanswered(latency_bucket_counts: Sequence[int]) -> list[int]:
    """Put all unanswered attempts into one bucket.

    Their buckets show how long they have waited so far. In a steady hang, that varies with the arrivals and
    would look like a change of latency.
    """
    return [*latency_bucket_counts[:UNANSWERED_BUCKET], sum(latency_bucket_counts[UNANSWERED_BUCKET:])]


def _prompt_errors_between(start_totals: Sequence[int], end_totals: Sequence[int]) -> int:
    late_errors = end_totals[_LATE_ERRORS] - start_totals[_LATE_ERRORS]
    return max(0, end_totals[_ERRORS] - start_totals[_ERRORS] - late_errors)


def _unanswered_between(start_totals: Sequence[int], end_totals: Sequence[int]) -> int:
    first = _LATENCY + UNANSWERED_BUCKET
    return sum(end_totals[first:_SIZE]) - sum(start_totals[first:_SIZE])


def _errors_between(
    start_totals: Sequence[int], end_totals: Sequence[int], error_column: int = _ERRORS
) -> tuple[int, int]:
    """Return the errors and the attempts between two running totals.

    An error can arrive in a later report than its attempt, so errors are capped. A timeout comes long after
    its attempt, and counts only if the span has an unanswered attempt that did not succeed in the end.
    """
    attempts, errors = (
        end_totals[_ATTEMPTS] - start_totals[_ATTEMPTS],
        end_totals[error_column] - start_totals[error_column],
    )
    if error_column == _ERRORS and (late := end_totals[_LATE_ERRORS] - start_totals[_LATE_ERRORS]):
        late_successes = end_totals[_ANSWERED_LATE] - start_totals[_ANSWERED_LATE]
        may_time_out = max(0, _unanswered_between(start_totals, end_totals) - late_successes)
        errors -= max(0, late - may_time_out)
    return min(attempts, errors), attempts


def _latency_between(start_totals: Sequence[int], end_totals: Sequence[int]) -> list[int]:
    """Return the histogram between two running totals.

    Attempts from before `start_totals` may still be waiting, and leave buckets that they never entered in
    this span. No more attempts can be beyond a bound than beyond the previous one, so an old hang adds
    nothing.
    """
    latency = list(map(sub, end_totals[_LATENCY:_SIZE], start_totals[_LATENCY:_SIZE], strict=False))
    if min(latency) < 0:
        beyond = accumulate((sum(latency[bucket:]) for bucket in range(len(latency) + 1)), min)
        return [entered - left for entered, left in pairwise(beyond)]
    return latency
