# SPDX-License-Identifier: Apache-2.0
"""An attempt counts once, whenever Envoy's timer fires."""

import pytest
from envoy.data.accesslog.v3.accesslog_pb2 import UpstreamPeriodic

from gtm.model.signals import LATENCY_BOUNDS_MS, UNANSWERED_BUCKET, CallerClass, merge_latency
from gtm.xds.gateway.attempt_stats import _attempt_loggers
from gtm.xds.server.waiting_attempts import WaitingAttempts

NONE, FIRST, SECOND = (0, 0, 0, 0), (1, 0, 0, 0), (0, 1, 0, 0)


def test_an_early_timer_counts_no_attempt_that_can_still_end_in_a_lower_bucket():
    filters = [logger.filter.and_filter.filters for logger in _attempt_loggers(CallerClass.LOCAL)]
    sampled = [parts for parts in filters if UpstreamPeriodic in parts[0].log_type_filter.types]
    for parts, bound_ms in zip(sampled, LATENCY_BOUNDS_MS[UNANSWERED_BUCKET - 1 :], strict=True):
        assert parts[2].duration_filter.comparison.value.default_value > bound_ms


@pytest.mark.parametrize(
    ("reports", "entries"),
    [
        ([(FIRST, NONE), (NONE, FIRST)], FIRST),
        ([(NONE, FIRST)], FIRST),
        ([(SECOND, NONE), (NONE, SECOND)], (1, 1, 0, 0)),
    ],
    ids=["on time", "after the response", "too early"],
)
def test_a_slow_attempt_enters_each_bucket_once(reports, entries):
    waiting = WaitingAttempts()
    assert merge_latency(waiting.count_entries("web", *report) for report in reports) == entries
