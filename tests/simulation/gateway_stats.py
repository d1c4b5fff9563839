# SPDX-License-Identifier: Apache-2.0
"""What Envoy counts and reports to its agent. It must mirror `gtm.xds.gateway.attempt_stats`.

An attempt counts when it ends, or when it has waited 4 s for a response. A failed attempt has no latency.
"""

import math
from collections import Counter, defaultdict
from functools import lru_cache

import numpy as np

from gtm.model.signals import LATENCY_BOUNDS_MS, UNANSWERED_BUCKET
from gtm.xds.server.load_reports import INTERVAL_S, GatewayLoad, LocalAttemptCounts
from tests.simulation.resources import SERVICE

IDLE_TIMEOUT_S = 300
"""Ends a hung attempt if the service has no request timeout."""
_WAITS_S = [bound / 1000 for bound in LATENCY_BOUNDS_MS[UNANSWERED_BUCKET - 1 :]]
_STATUSES = {"401": 401, "404": 404, "5xx": 503}
_COUNTERS = {"ok": [], "poll": [], "401": ["401"], "404": ["404"], "5xx": ["5xx", "errors"]}
_LATE_COUNTERS = {"ok": ["late"], "poll": ["late"], "401": [], "404": [], "5xx": ["late errors"]}
_LATENCY_SPREAD = 0.4
"""The standard deviation of the logarithm of latency."""


@lru_cache(maxsize=4096)
def _latency_shape(median_ms):
    """A log-normal distribution. The recorded runs depend on its exact zeros, which draw no random number."""
    scale = _LATENCY_SPREAD * math.sqrt(2)
    below = (0.5 * (1 + math.erf((math.log(ms) - math.log(median_ms)) / scale)) for ms in LATENCY_BOUNDS_MS)
    return np.diff([0.0, *below, 1.0])


def load_report(rates, attempts=(), interval_s=INTERVAL_S):
    """`rates` holds the offered load by client region, which is empty for the cluster's own callers."""
    return GatewayLoad(
        interval_s=interval_s,
        total_rps_by_service={SERVICE: sum(rates.values())},
        public_rps_by_locality={(SERVICE, region): rate for region, rate in rates.items() if region},
        attempts=attempts,
        attempts_interval_s=interval_s,
    )


class GatewayStats:
    """One gateway's counters. Attempts are a Poisson sample, and the offered load is exact."""

    def __init__(self, scenario, cluster):
        self._cluster = cluster
        self._rng = np.random.default_rng([scenario.seed, *cluster.encode()])
        self._phase_s = int(self._rng.integers(INTERVAL_S))
        self._timeout_s = scenario.request_timeout_s or IDLE_TIMEOUT_S
        self._seconds = []
        self._regions = {}
        """The client regions that have had requests. Envoy keeps reporting their counters."""
        self._events = defaultdict(Counter)
        """What the coming reports will count, by the number of the report, the series and the counter."""
        self._reports = 0

    def add(self, second):
        self._seconds.append(second)

    def is_due(self, now_s):
        return now_s % INTERVAL_S == self._phase_s

    def flush(self, now_s):
        expected, offered = Counter(), Counter()
        for second in self._seconds:
            for attempts, rate in second.attempts[self._cluster].items():
                expected[attempts] += rate
            for region, rate in second.offered.get(self._cluster, {}).items():
                offered[region] += rate
        interval_s, self._seconds = len(self._seconds), []
        self._regions |= dict.fromkeys(offered)
        rates = {region: offered[region] / interval_s for region in self._regions}
        return load_report(rates, self._count_attempts(expected), interval_s)

    def _count_attempts(self, expected):
        latency = defaultdict(lambda: np.zeros(UNANSWERED_BUCKET, dtype=int))
        for attempts, mean in expected.items():
            series, count = (attempts.subset, attempts.caller), int(self._rng.poisson(mean))
            if attempts.outcome in {"stalled", "watch"}:
                self._schedule(series, ["unfinished"], count, 0)
                attempts = attempts._replace(outcome="ok")
            if count and attempts.outcome == "hung":
                self._wait(series, count, self._timeout_s)
                self._events[self._reports + round(self._timeout_s / INTERVAL_S)][series, "abandoned"] += (
                    count
                )
                if self._timeout_s < _WAITS_S[-1]:
                    self._schedule(series, ["errors", "late errors"], count, self._timeout_s)
            elif count:
                buckets = self._rng.multinomial(count, _latency_shape(attempts.median_ms))
                prompt, late = buckets[:UNANSWERED_BUCKET], buckets[UNANSWERED_BUCKET:].tolist()
                counters, ending = _COUNTERS[attempts.outcome], _LATE_COUNTERS[attempts.outcome]
                if counters:
                    self._schedule(series, ["failed", *counters], int(prompt.sum()), 0)
                else:
                    latency[series] += prompt
                for wait_s, late_count in zip(_WAITS_S, late, strict=True):
                    if late_count:
                        self._wait(series, late_count, 1.4 * wait_s)
                        self._schedule(series, counters + ending, late_count, 1.4 * wait_s)
        due = self._events.pop(self._reports, Counter())
        self._reports += 1
        return [
            LocalAttemptCounts(
                SERVICE,
                *series,
                error_count=due[series, "errors"],
                success_latency_buckets=latency[series].tolist(),
                prompt_failed_or_4xx_count=due[series, "failed"],
                slow_error_count=due[series, "late errors"],
                abandoned_count=due[series, "abandoned"],
                unfinished_count=due[series, "unfinished"],
                slow_success_count=due[series, "late"],
                entries_per_waiting_bucket=[due[series, wait_s] for wait_s in _WAITS_S],
                error_counts_by_http_status={
                    code: due[series, name] for name, code in _STATUSES.items() if due[series, name]
                },
            )
            for series in sorted({*latency, *(series for series, _ in due)})
        ]

    def _wait(self, series, count, duration_s):
        for wait_s in _WAITS_S:
            if wait_s < duration_s:
                self._schedule(series, [wait_s], count, wait_s)

    def _schedule(self, series, counters, count, delay_s):
        """Count attempts `delay_s` after their starts, which are spread over the current interval."""
        reports, fraction = divmod(delay_s / INTERVAL_S, 1)
        later = int(self._rng.binomial(count, fraction)) if fraction else 0
        for counter in counters:
            self._events[self._reports + int(reports)][series, counter] += count - later
            self._events[self._reports + int(reports) + 1][series, counter] += later
