# SPDX-License-Identifier: Apache-2.0
"""The forecast's error and interval on generated traces, and its behaviour on short and broken series."""

import numpy as np
import pytest

from gtm.forecast.models import predict
from gtm.forecast.series import DemandSeries, resample
from gtm.forecast.steps import DAY, HISTORY_STEPS, HOUR, STEP_S, WEEK
from tests.benchmarks.forecast_error import evaluate, synthetic

WAVE = 100 + 60 * np.sin(2 * np.pi * np.arange(HISTORY_STEPS + WEEK) / DAY)


@pytest.mark.parametrize("name", ["weekly", "flash crowds", "noise", "random walk", "hourly"])
def test_the_error_is_near_the_best_baseline_and_the_interval_holds(name):
    error, _, baseline, coverage = evaluate(*synthetic()[name], 3600, origins=100)
    assert error <= 1.1 * baseline
    assert 0.68 <= coverage <= 0.92


def test_the_model_depends_on_the_horizon():
    drift = np.cumsum(np.random.default_rng(1).normal(0, 0.2, 6 * DAY))
    values = WAVE[: 6 * DAY] + drift - np.convolve(drift, np.ones(HOUR) / HOUR)[: 6 * DAY]
    near, far = predict(DemandSeries(0, values), 6 * DAY - 1 + np.array([1, 6 * HOUR])).top_model_per_step
    assert near != far
    assert "day" in far


def test_a_gap_before_now_keeps_the_time_of_day():
    steps = np.arange(5 * DAY + 100, 12 * DAY)
    assert predict(DemandSeries(0, WAVE[: 4 * DAY]), steps).predicted_values == pytest.approx(
        WAVE[steps], rel=0.02
    )


def test_one_value_gives_a_forecast_without_an_interval():
    found = predict(DemandSeries(7, np.array([40.0])), np.array([8, 7 + WEEK]))
    assert found.predicted_values.tolist() == [40, 40]
    assert np.isnan(found.upper_bound).all()


@pytest.mark.parametrize("seed", range(24))
def test_any_series_gives_finite_ordered_values(seed):
    random = np.random.default_rng(seed)
    length = (2, 13, DAY + 3, HISTORY_STEPS)[seed % 4]
    values = random.choice([[0.0], [0.0, 1e9], [0.001, 5.0]][seed % 3], length)
    values[:-1][random.random(length - 1) < (0.3, 0.98)[seed // 12]] = np.nan
    found = predict(DemandSeries(0, values), np.arange(length - 1, length + WEEK, 7))
    assert np.isfinite(found.predicted_values).all()
    assert (found.predicted_values >= 0).all()
    assert not (found.lower_bound > found.predicted_values).any()
    assert not (found.upper_bound < found.predicted_values).any()


def test_resampling_averages_duplicates_fills_long_steps_and_keeps_gaps():
    hours = [(0, 10), (0, 30), (2, 5), (1, 7), (3, 1), (9, 2)]
    found = resample([(hour * 3600, rate) for hour, rate in hours], now_step=9 * HOUR + 1)
    expected = [20] * HOUR + [7] * HOUR + [5] * HOUR + [1] * HOUR + [np.nan] * 5 * HOUR + [2, 2]
    np.testing.assert_array_equal(found.values, expected)
    assert resample([(0, 1), (STEP_S, 1)], now_step=HISTORY_STEPS + 1) is None
