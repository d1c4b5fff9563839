# SPDX-License-Identifier: Apache-2.0
"""The calls that one cluster's gateways have counted since a change, beside the baseline from before it.

An agent freezes the baseline when it sees the change, and measures on its own clock. Changes are audit record
numbers, so they order events on different machines. gtm.incidents.change_verdict adds up the clusters.
"""

import math
from enum import StrEnum

import msgspec

from gtm.model.ids import AuditSequenceNumber, RequestCount, ServiceName

MIN_CALLS = 10
"""Fewer calls prove neither a failure nor a success."""
ONSET_S = 30.0
"""Failures that a backend can cause count against a change only if they begin within this time."""
SETTLE_S = 9.0
"""Two reports of the gateways. By then, a change has reached them."""
OUTAGE_RATIO = 0.1
"""In an outage, at most this fraction of the usual successes is left."""
NOISE_DEVIATIONS = 4
"""A count that is this many standard deviations from the usual one is no accident."""
SHARED_HOSTS = ""
"""Replaces the service for calls that match no route of a host that only routes define."""


class Outcome(StrEnum):
    """What happened to a call, other than a prompt success."""

    DENIED = "denied"
    LIMITED = "limited"
    REDIRECTED = "redirected"
    UNROUTED = "unrouted"
    """The call matches no route."""
    REJECTED = "rejected"
    """Any other error with which the gateway responds by its configuration, such as a fault's abort."""
    UNDELIVERED = "undelivered"
    """The gateway has no healthy upstream, its connection fails, or a circuit breaker is full."""
    TIMEOUT = "timeout"
    CUT = "cut"
    """The response ends early, after its headers."""
    BACKEND = "backend"
    ABANDONED = "abandoned"
    """The caller leaves before any response."""
    SLOW = "slow"


class OutcomeCount(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The calls with one outcome and status. A report is unusual if it has clearly more than the baseline."""

    outcome: str
    """An `Outcome`. A newer agent may know more."""
    status: int = 0
    """The HTTP status, or 0 without one. For slow calls, the milliseconds that they exceed."""
    usual_per_s: float = 0.0
    """The baseline's mean. For slow calls, it counts those that exceed half of the time."""
    peak_per_s: float = 0.0
    """The highest rate that the baseline explains in one report."""
    count: RequestCount = 0
    expected: float = 0.0
    """The part of `count` that the baseline predicts."""
    new: float = 0.0
    """The calls beyond the baseline's peak, in the unusual reports."""
    reports: int = 0
    """The number of unusual reports."""
    began_s: float = 0.0
    """The time from the change to the start of the first unusual report."""
    began_after: AuditSequenceNumber = 0
    """The service's newest change at the end of that report."""
    quiet_s: float = 0.0
    """The time since the last unusual report."""
    is_ongoing: bool = False


class ChangeSample(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One service's requests, or its TCP connections, in the `window_s` since the change `record`.

    It exists during the watch, and then for as long as new failures last.
    """

    record: AuditSequenceNumber
    service: ServiceName
    is_tcp: bool = False
    is_intended: bool = False
    baseline_s: float = 0.0
    usual_per_s: float = 0.0
    """The baseline's successes per second."""
    dispersion: float = 1.0
    """Their variance over their mean: 1 for independent callers, less for steady ones, more for bursts."""
    window_s: float = 0.0
    successes: RequestCount = 0
    counted_twice: RequestCount = 0
    """The failed connections that also count as successes, usually in their callers' clusters."""
    without_success_s: float = 0.0
    """The time since the last report with a success. An agent of 0.9.0 omits it."""
    outcomes: tuple[OutcomeCount, ...] = ()

    @property
    def failures(self) -> list[OutcomeCount]:
        return [each for each in self.outcomes if each.outcome != Outcome.SLOW]

    @property
    def calls(self) -> int:
        return self.successes + sum(each.count for each in self.failures)

    @property
    def is_failing(self) -> bool:
        return any(each.is_ongoing for each in self.failures)

    def variance(self, count: float, expected: float) -> float:
        """Return the variance of their difference, if both the count and the baseline come from one rate."""
        return expected + count * self.window_s / (self.baseline_s or math.inf)
