# SPDX-License-Identifier: Apache-2.0
"""Predicts a series with the simple models that had the smallest recent error at each horizon.

No model wins everywhere: seasonal models suit daily traffic, and recent averages suit flash crowds. Each
model is backtested on the last week. Models that come close to the best one are averaged with it, because
switching between near equals only adds noise.
"""

from dataclasses import dataclass
from functools import cache

lazy import numpy as np

from gtm.forecast.series import DemandSeries, ForecastStepNumbers, Values
from gtm.forecast.steps import DAY, HOUR, WEEK

INTERVAL_PERCENT = 80
"""How often the actual value should lie within the interval."""
_HORIZONS = (1, HOUR // 2, HOUR, 3 * HOUR, 6 * HOUR, 12 * HOUR, DAY, 3 * DAY, WEEK)
"""The horizons at which models are compared. A step between two of them uses the longer one."""
_RECENT_HALF_LIFE, _USUAL_HALF_LIFE = 3 * HOUR, 2 * DAY
"""The half-lives of a model's recent error and of its usual error."""
_RECENT_POWER, _USUAL_POWER, _SURPRISE_POWER = 2.5, 8.0, 2.0
"""How strongly each of the factors in `_model_weights` lowers a model's weight."""
_MIN_SCORED = HOUR // 2
_MAX_LEVEL_RATIO = 10.0
_AVERAGES = {
    "latest value": 1,
    "30-minute average": HOUR // 2,
    "3-hour average": 3 * HOUR,
    "daily average": DAY,
}
_SEASONS = {"yesterday": (DAY, 1), "typical day": (DAY, 7), "typical week": (WEEK, 3)}
"""The period, and how many periods the median covers."""
_LEVELS = {"current": HOUR // 4, "hourly": HOUR, "daily": DAY}
MODELS = (
    *_AVERAGES,
    "trend",
    *(name + suffix for name in _SEASONS for suffix in ("", *(f" at {level} level" for level in _LEVELS))),
)
_EPSILON = 1e-9


@dataclass(frozen=True, slots=True)
class DemandPrediction:
    """The values of some steps, and the model with the most weight in each.

    `lower_bound` and `upper_bound` are NaN where the history is too short to know the error at that horizon.
    """

    steps: ForecastStepNumbers
    predicted_values: Values
    lower_bound: Values
    upper_bound: Values
    top_model_per_step: list[str]


def predict(series: DemandSeries, absolute_steps: ForecastStepNumbers) -> DemandPrediction:
    """Predict these steps. The series must end with a value. Steps up to its end get that value."""
    models = _ForecastModels(series.values)
    end = len(series.values) - 1
    steps_ahead = np.maximum(absolute_steps - series.last_step, 1)
    horizons = np.array(_HORIZONS)[np.minimum(np.searchsorted(_HORIZONS, steps_ahead), len(_HORIZONS) - 1)]
    candidates = models.run(np.full(len(absolute_steps), end), steps_ahead)
    expected, low, high = np.empty((3, len(absolute_steps)))
    best = np.zeros(len(absolute_steps), dtype=np.int64)
    longest = end // 2 + 1  # a short history ranks the models at a shorter horizon
    backtest = cache(models.backtest)
    for horizon in np.unique(horizons).tolist():
        at_horizon = horizons == horizon
        tested = backtest(horizon)
        weights = _model_weights(backtest(min(horizon, longest)), backtest(min(HOUR, longest)))
        expected[at_horizon] = _blend(candidates[:, at_horizon], weights)
        best[at_horizon] = np.argmax(weights[:, None] * ~np.isnan(candidates[:, at_horizon]), axis=0)
        low[at_horizon], high[at_horizon] = _prediction_interval(
            expected[at_horizon], _blend(tested.model_predictions, weights), tested.actual
        )
    known = absolute_steps <= series.last_step
    expected[known] = low[known] = high[known] = series.values[-1]
    best[known] = 0
    return DemandPrediction(absolute_steps, expected, low, high, [MODELS[number] for number in best])


@dataclass(frozen=True, slots=True)
class _Backtest:
    """The models' predictions for the last week, the actual values, and each model's mean errors."""

    model_predictions: Values
    actual: Values
    recent_error_by_model: Values
    usual_error_by_model: Values


class _ForecastModels:
    """Runs all models on one series. A prediction uses no value after its origin."""

    def __init__(self, values: Values) -> None:
        self._values = values
        self._means = {
            window: _moving_mean(values, window) for window in {*_AVERAGES.values(), *_LEVELS.values()}
        }

    def run(self, last_known_indexes: ForecastStepNumbers, steps_ahead: ForecastStepNumbers) -> Values:
        """Return one row for each of `MODELS`, with NaN where a model lacks data."""
        rows = [self._means[window][last_known_indexes] for window in _AVERAGES.values()]
        recent = self._means[HOUR // 2]
        slope = (recent[last_known_indexes] - recent[np.maximum(last_known_indexes - HOUR // 2, 0)]) / (
            HOUR // 2
        )
        rows.append(
            np.maximum(
                0.0, recent[last_known_indexes] + slope * (np.minimum(steps_ahead, 6 * HOUR) + HOUR // 4)
            )
        )
        for period, count in _SEASONS.values():
            earlier = last_known_indexes - period * (
                np.arange(1, count + 1)[:, None] + (steps_ahead - 1) // period
            )
            seasonal_values = np.where(
                earlier + steps_ahead >= 0, self._values[np.maximum(earlier + steps_ahead, 0)], np.nan
            )
            rows.append(_column_medians(seasonal_values))
            for window in _LEVELS.values():
                # Scale each period by itself, so that a level shift between two of them does no harm.
                level = self._means[window]
                earlier_level = np.where(earlier >= 0, level[np.maximum(earlier, 0)], np.nan)
                ratio = (level[last_known_indexes] + _EPSILON) / (earlier_level + _EPSILON)
                rows.append(
                    _column_medians(seasonal_values * np.clip(ratio, 1 / _MAX_LEVEL_RATIO, _MAX_LEVEL_RATIO))
                )
        return np.array(rows)

    def backtest(self, horizon_steps: int) -> _Backtest:
        """Run the models on the last week. The errors are NaN for a model with too few predictions."""
        count = len(self._values)
        targets = np.arange(max(0, count - WEEK), count)
        # Vary long horizons. Exactly one day ahead, the latest value would pass for a seasonal model.
        steps_ahead = horizon_steps - targets * 7 % (horizon_steps // 2 if horizon_steps > 12 * HOUR else 1)
        origins = np.maximum(targets - steps_ahead, 0)
        known = (targets >= steps_ahead) & ~np.isnan(self._values[targets] + self._values[origins])
        predicted = self.run(origins[known], steps_ahead[known])
        actual = self._values[targets[known]]
        errors = np.abs(predicted - actual)
        usable = np.where(np.sum(~np.isnan(errors), axis=1) >= _MIN_SCORED, 1.0, np.nan)
        # A model that lacks data in a step gets the median error, so that all are compared on the same steps.
        errors = np.where(np.isnan(errors), _column_medians(errors), errors)
        ages = targets[known].max(initial=0) - targets[known]
        decays = (0.5 ** (ages / half_life) for half_life in (_RECENT_HALF_LIFE, _USUAL_HALF_LIFE))
        recent, usual = ((errors * decay).sum(axis=1) / max(1.0, decay.sum()) + _EPSILON for decay in decays)
        return _Backtest(predicted, actual, recent * usable, usual * usable)


def _moving_mean(values: Values, window_steps: int) -> Values:
    known = ~np.isnan(values)
    sums = np.cumsum(np.where(known, values, 0.0))
    counts = np.cumsum(known)
    sums[window_steps:], counts[window_steps:] = (
        sums[window_steps:] - sums[:-window_steps],
        counts[window_steps:] - counts[:-window_steps],
    )
    means: Values = np.maximum(sums, 0.0) / np.where(counts, counts, np.nan)
    return means


def _column_medians(rows: Values) -> Values:
    """Return the median of each column's known values. It is much faster than `numpy.nanmedian`."""
    if len(rows) == 1:
        return rows.ravel()
    ranked = np.sort(rows, axis=0)  # NaN sorts last
    known = np.sum(~np.isnan(rows), axis=0)
    columns = np.arange(rows.shape[1])
    median: Values = (ranked[(known - 1) // 2, columns] + ranked[known // 2, columns]) / 2
    return median


def _model_weights(backtest: _Backtest, short_horizon_backtest: _Backtest) -> Values:
    """Weigh the models by their errors at a horizon. Without evidence, use the latest value.

    The usual error ranks the models, and the recent error follows a change in the traffic. Errors at a long
    horizon show a change late, so a model also loses weight if its `short_horizon_backtest` errors are
    unusually high.
    """
    penalty = np.nan_to_num(
        _USUAL_POWER * np.log(backtest.usual_error_by_model)
        + _RECENT_POWER * np.log(backtest.recent_error_by_model)
        + _SURPRISE_POWER
        * np.nan_to_num(
            np.log(short_horizon_backtest.recent_error_by_model / short_horizon_backtest.usual_error_by_model)
        ),
        nan=np.inf,
    )
    weights: Values = np.exp(min(penalty.min(), 1 / _EPSILON) - penalty)
    weights[0] += _EPSILON
    return weights


def _blend(model_predictions: Values, model_weights: Values) -> Values:
    usable_weights = model_weights[:, None] * ~np.isnan(model_predictions)
    blended: Values = np.nansum(usable_weights * model_predictions, axis=0) / usable_weights.sum(axis=0)
    return blended


def _prediction_interval(
    predicted_values: Values, backtest_predicted: Values, backtest_actual: Values
) -> tuple[Values, Values]:
    """Return the bounds around a forecast that held in the backtest, with errors relative to the level."""
    if len(backtest_actual) < _MIN_SCORED:
        return np.full_like(predicted_values, np.nan), np.full_like(predicted_values, np.nan)
    floor = backtest_actual.mean() / 4 + _EPSILON
    tail = (100 - INTERVAL_PERCENT) / 2
    below, above = np.percentile(
        (backtest_actual - backtest_predicted) / (backtest_predicted + floor), (tail, 100 - tail)
    )
    scale = predicted_values + floor
    return np.maximum(0.0, predicted_values + min(below, 0.0) * scale), predicted_values + max(
        above, 0.0
    ) * scale
