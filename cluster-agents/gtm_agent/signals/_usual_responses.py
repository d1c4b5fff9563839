# SPDX-License-Identifier: Apache-2.0
"""Learns the responses that a service's callers usually get, and finds the failures beyond them. Pure."""

import math
from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import groupby
from statistics import median_low
from typing import NamedTuple

from gtm.model.change_samples import MIN_CALLS, NOISE_DEVIATIONS

_RECENT_INTERVALS = 6
_DEPARTURE_CALLS = 8
"""If this many calls in a row are missing, the callers have left."""


class FailureKind(NamedTuple):
    """A status. Failures at an unknown host can belong to any service that has lost its successes."""

    status: int
    is_host_unknown: bool = False


@dataclass(slots=True)
class Responses:
    """The responses to one service's calls over some time."""

    duration_s: float = 0.0
    successes: int = 0
    failures: Counter[FailureKind] = field(default_factory=Counter)

    def add(self, other: Responses) -> None:
        self.duration_s += other.duration_s
        self.successes += other.successes
        self.failures.update(other.failures)


def add_responses(intervals: Collection[Responses]) -> Responses:
    total = Responses()
    for interval in intervals:
        total.add(interval)
    return total


@dataclass(frozen=True, slots=True, kw_only=True)
class UsualResponses:
    """A service's rates before a failure."""

    successes_per_s: float = 0.0
    failures_per_s: Mapping[FailureKind, float] = field(default_factory=dict)
    learned_over_s: float = math.inf
    longest_pause_s: float = 0.0
    """The longest time between two successes. It is long if the callers send bursts."""
    have_callers_left: bool = False

    def new_failures(
        self, responses: Responses, deviations: float = NOISE_DEVIATIONS
    ) -> Counter[FailureKind]:
        """Return the failures that the usual ones, such as a scanner's, cannot explain by chance."""
        new = Counter[FailureKind]()
        for kind, count in responses.failures.items():
            usual = self.failures_per_s.get(kind, 0.0) * responses.duration_s
            # Both the count and the estimate of the usual rate are random.
            variance = usual * (1 + responses.duration_s / self.learned_over_s)
            if count - usual > deviations * math.sqrt(variance):
                new[kind] = math.ceil(count - usual)
        return new


def least_regular_count(counts: Sequence[int]) -> float:
    """Return the count of an interval below which its calls are stray ones, from before the traffic began."""
    level = median_low(counts[-len(counts) // 4 :] or [0])
    return level / 2 if level >= MIN_CALLS else 1


def learn_usual(history: Sequence[Responses]) -> UsualResponses:
    """Learn from the intervals since the traffic began. The last one may hold the start of an outage."""
    least = least_regular_count([each.successes for each in history])
    first = next((index for index, each in enumerate(history) if each.successes >= least), None)
    if first is None:
        return UsualResponses()
    intervals = history[first:]
    pauses_s = [
        0.0 if has_successes else sum(each.duration_s for each in group)
        for has_successes, group in groupby(intervals, key=lambda each: each.successes > 0)
    ]
    longest_pause_s = max(pauses_s[:-1], default=0.0)
    settled = intervals[:-1] or intervals
    overall = add_responses(settled)
    successes_per_s = _success_rate(settled) if longest_pause_s else _steady_success_rate(settled)
    failures_per_s = {kind: count / overall.duration_s for kind, count in overall.failures.items()}
    latest = add_responses(settled[-2:])
    for kind in UsualResponses(failures_per_s=failures_per_s).new_failures(latest):
        failures_per_s[kind] = latest.failures[kind] / latest.duration_s  # a scanner has just started
    return UsualResponses(
        successes_per_s=successes_per_s,
        failures_per_s=failures_per_s,
        learned_over_s=overall.duration_s,
        longest_pause_s=longest_pause_s,
        have_callers_left=(pauses_s[-1] - longest_pause_s) * successes_per_s >= _DEPARTURE_CALLS,
    )


def _success_rate(intervals: Sequence[Responses]) -> float:
    return sum(each.successes for each in intervals) / sum(each.duration_s for each in intervals)


def _steady_success_rate(intervals: Sequence[Responses]) -> float:
    """Omit a final pause, whose meaning depends on this rate. Use the recent rate if traffic has fallen."""
    active = [each for each in intervals if each.successes]
    overall, recent = _success_rate(active), _success_rate(active[-_RECENT_INTERVALS:])
    return recent if recent < overall / 2 else overall
