# SPDX-License-Identifier: Apache-2.0
"""The failover benchmark's definition of time, and its table."""

import math

import pytest

from tests.benchmarks.failover_distribution import Trial, failover_time, shift_time, silent_loss_ratios, table


@pytest.mark.parametrize(
    ("events", "expected"),
    [
        pytest.param([(8, 9, False), (9, 11, True), (11, 12, True)], 2, id="only-requests-after-the-fault"),
        pytest.param([(11, 12, True), (13, 14, False), (15, 16, True)], 6, id="a-relapse-counts"),
        pytest.param([(9, 17, False), (11, 12, True)], 7, id="a-stuck-request-counts-until-it-ends"),
        pytest.param([(11, 12, True), (13, 14, False)], math.inf, id="no-recovery"),
    ],
)
def test_failover_lasts_until_traffic_stays_good(events, expected):
    assert failover_time(10, events) == expected


def test_the_table_labels_a_maximum_and_reports_incomplete_trials():
    many = Trial("backends", east_west_s=[number / 100 for number in range(1, 101)], failed_posts=2)
    lost = Trial("link", east_west_s=[math.inf], error="timed out")
    lines = table([many, Trial("link", east_west_s=[3.0]), lost])
    assert "| 100 | 0.50 s | 0.99 s | - | - | 0 | 0 | 2 | 0 |" in lines[2]
    assert "| 2 | 3.00 s | not recovered (max) |" in lines[3]
    assert lines[-1] == "Trial 3 (link): timed out"


def test_the_table_counts_samples_that_share_a_fault_as_one_injection():
    lines = table([Trial(fault, east_west_s=[1.0, 2.0, 3.0]) for fault in ("link", "backends")])
    assert "cut | 1 | 3 |" in lines[2]
    assert "killed | 3 | 3 |" in lines[3]


def test_a_shift_ends_with_the_first_window_that_holds_only_a_trickle():
    assert shift_time(10, [(at, at, at >= 100) for at in range(200)]) == 123
    assert shift_time(10, [(at, at, at % 4 > 0) for at in range(200)]) == math.inf


def test_silent_loss_compares_the_slowest_services():
    trials = [Trial("link", [1.0, 6.0], failed_posts=30), Trial("frozen", [1.0, 2.0], failed_posts=20)]
    assert silent_loss_ratios(trials) == {"silent_loss_time": 3.0, "silent_loss_posts": 1.5}
