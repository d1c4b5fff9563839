# SPDX-License-Identifier: Apache-2.0
"""Tells a hang from long polls. Pure.

A request that waits has not failed, and no wait is too long for a poll. A service hangs only if responses go
missing: waiting requests have replaced its prompt responses, or they keep ending without a response.
"""

from collections.abc import Sequence
from itertools import accumulate, pairwise
from typing import NamedTuple

from gtm.model.signals import WaitCause
from gtm.xds.server.load_reports import LocalAttemptCounts
from gtm_agent.signals.significance import rate_change_score

_RECENT_INTERVALS, _MAX_INTERVALS = 12, 60
_LASTING_INTERVALS = 3
"""Traffic in fewer intervals is a burst, such as clients that log in or disconnect together."""
_SIGNIFICANT_SCORE, _MIN_FALL_FACTOR = 9.0, 1.2
_MIN_PROMPT_SHARE = 0.05


class _Interval(NamedTuple):
    prompt: int
    began_waiting: int
    answered_late: int
    abandoned: int


class HangDetector:
    """Keeps one service's intervals from a minute before its requests began to wait."""

    __slots__ = ("_intervals", "cause")

    def __init__(self) -> None:
        self._intervals: list[_Interval] = []
        self.cause = WaitCause.UNKNOWN

    @property
    def is_idle(self) -> bool:
        return not any(map(any, self._intervals))

    def add(self, reports: Sequence[LocalAttemptCounts]) -> None:
        """Append the reports of one interval, and update `cause`."""
        latest = _total([_interval_of(report) for report in reports])
        self._intervals = [*self._intervals[1 - _MAX_INTERVALS :], latest]
        recent = _total(self._intervals[-_RECENT_INTERVALS:])
        if recent.began_waiting or recent.abandoned:
            self.cause = self._find_cause(recent)
        elif latest.prompt or latest.answered_late:
            del self._intervals[:-_RECENT_INTERVALS]
            if self.cause is WaitCause.HANG:
                self.cause = WaitCause.UNKNOWN

    def _find_cause(self, recent: _Interval) -> WaitCause:
        keeps_abandoning = sum(interval.abandoned > 0 for interval in self._intervals) >= _LASTING_INTERVALS
        if keeps_abandoning and recent.abandoned > max(recent.answered_late, recent.began_waiting / 2):
            return WaitCause.HANG
        cause = self.cause if self.cause is WaitCause.HANG else _cause_at_onset(self._intervals)
        if cause is WaitCause.HANG and 2 * recent.answered_late >= recent.began_waiting:
            return WaitCause.UNKNOWN
        if cause is WaitCause.LONG_POLLS and recent.prompt < _MIN_PROMPT_SHARE * recent.began_waiting:
            return WaitCause.UNKNOWN
        return cause


def _interval_of(report: LocalAttemptCounts) -> _Interval:
    return _Interval(
        prompt=sum(report.success_latency_buckets) + report.prompt_failed_or_4xx_count,
        began_waiting=sum(report.entries_per_waiting_bucket[:1]),
        answered_late=report.slow_success_count,
        abandoned=report.abandoned_count,
    )


def _total(intervals: Sequence[_Interval]) -> _Interval:
    return _Interval(*map(sum, zip((0, 0, 0, 0), *intervals, strict=True)))


def _cause_at_onset(intervals: Sequence[_Interval]) -> WaitCause:
    """Compare the prompt responses before and after the waiting requests began to pile up."""
    # A client that polls again after a response adds no waiting request.
    added = [intervals[0].began_waiting] + [
        max(0, current.began_waiting - current.answered_late - previous.answered_late)
        for previous, current in pairwise(intervals)
    ]
    onset = _start_of_rise(added)
    prompt = [interval.prompt for interval in intervals]
    # The first requests arrived one interval before they counted as waiting.
    before, after = prompt[:onset][-_RECENT_INTERVALS:-1], prompt[onset:][:_RECENT_INTERVALS]
    if sum(map(bool, before)) < _LASTING_INTERVALS:
        return WaitCause.LONG_POLLS

    def has_replaced_responses(interval_count: int) -> bool:
        responses = after[:interval_count]
        missing = sum(before) / len(before) * len(responses) - sum(responses)
        return 2 * missing > sum(added[onset:][:interval_count])

    if not has_replaced_responses(len(after)):
        return WaitCause.LONG_POLLS
    score = rate_change_score(sum(before), len(before), sum(after), len(after), _MIN_FALL_FACTOR)
    is_clear = score > _SIGNIFICANT_SCORE and has_replaced_responses(_LASTING_INTERVALS)
    return WaitCause.HANG if is_clear else WaitCause.UNKNOWN


def _start_of_rise(counts: Sequence[int]) -> int:
    """Return the index at which the running total is furthest below a steady rate, or 0 without a rise."""
    mean = sum(counts) / len(counts)
    totals = [0, *accumulate(counts)]
    return max(range(len(counts)), key=lambda index: mean * index - totals[index])
