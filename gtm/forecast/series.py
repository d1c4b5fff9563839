# SPDX-License-Identifier: Apache-2.0
"""Demand as a time series with one value for every five minutes, and resampling to that step."""

from collections.abc import Sequence
from dataclasses import dataclass

lazy import numpy as np

from gtm.forecast.steps import HISTORY_STEPS, STEP_S
from gtm.runtime.arrays import FloatArray, IntArray

Values = FloatArray
ForecastStepNumbers = IntArray


@dataclass(frozen=True, slots=True)
class DemandSeries:
    """Mean requests per second in each step, from step number `first_step` on. NaN means no data."""

    first_step: int
    values: Values

    @property
    def last_step(self) -> int:
        """The number of the last step."""
        return self.first_step + len(self.values) - 1

    def window(self, start_step: int, inclusive_end_step: int) -> Values:
        """Return the values of these steps, both included, with NaN outside the series."""
        values = np.full(inclusive_end_step - start_step + 1, np.nan)
        start, end = max(start_step, self.first_step), min(inclusive_end_step, self.last_step) + 1
        if start < end:
            values[start - start_step : end - start_step] = self.values[
                start - self.first_step : end - self.first_step
            ]
        return values


def merge(histories: Sequence[DemandSeries], now_step: int) -> DemandSeries | None:
    """Combine series into the history up to step `now_step`, from its first value to its last.

    Later series win.
    """
    first_step = now_step - HISTORY_STEPS + 1
    values = np.full(HISTORY_STEPS, np.nan)
    for series in histories:
        window = series.window(first_step, now_step)
        np.copyto(values, window, where=~np.isnan(window))
    known_indexes = np.flatnonzero(~np.isnan(values))
    return (
        DemandSeries(first_step + int(known_indexes[0]), values[known_indexes[0] : known_indexes[-1] + 1])
        if len(known_indexes)
        else None
    )


def resample(time_rate_pairs: Sequence[tuple[float, float]], now_step: int) -> DemandSeries | None:
    """Return the history up to step `now_step` from (Unix time, rate) samples in any order.

    The samples of one step are averaged. If samples are further apart than a step, each one lasts for their
    usual spacing. Longer gaps stay empty.
    """
    times, rates = np.array(time_rate_pairs, dtype=np.float64).reshape(-1, 2).T
    first_step = now_step - HISTORY_STEPS + 1
    steps = times // STEP_S - first_step
    is_in_history = (steps >= 0) & (steps < HISTORY_STEPS)
    index = steps[is_in_history].astype(np.int64)
    counts = np.bincount(index, minlength=HISTORY_STEPS)
    means = np.bincount(index, rates[is_in_history], HISTORY_STEPS) / np.where(counts, counts, np.nan)
    spacings = np.diff(np.unique(times[is_in_history]))
    steps_per_sample = max(1, np.ceil(np.median(spacings) / STEP_S)) if len(spacings) else 1
    all_steps = np.arange(HISTORY_STEPS)
    latest = np.maximum.accumulate(np.where(counts, all_steps, 0))
    return merge(
        [DemandSeries(first_step, np.where(all_steps - latest < steps_per_sample, means[latest], np.nan))],
        now_step,
    )
