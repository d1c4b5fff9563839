# SPDX-License-Identifier: Apache-2.0
"""Forecast error beside the best simple baseline, and the coverage of the interval.

    python -m tests.benchmarks.forecast_error [DIRECTORY]

Reads every CSV file of the directory, or else generates traces. The error is the sum of absolute errors
divided by the sum of the trace's own samples. The baseline is chosen with hindsight, by trace and horizon.
"""

import argparse
from pathlib import Path

import numpy as np

from gtm.forecast.csv_samples import read_samples
from gtm.forecast.models import predict
from gtm.forecast.series import resample
from gtm.forecast.steps import HISTORY_STEPS, STEP_S, step_at

DAY_S = 86400


def synthetic(seed=1):
    """Return (step in seconds, values) by name."""
    random = np.random.default_rng(seed)
    t = np.arange(20 * 288)
    day = 1 + 0.6 * np.sin(2 * np.pi * t / 288)
    week = day * np.where(t // 288 % 7 >= 5, 0.5, 1)
    crowds = sum(
        np.where(t >= at, random.uniform(2, 8) * np.exp(-abs(t - at) / 24), 0)
        for at in random.integers(0, len(t), 15)
    )

    def noisy(values, spread=0.05):
        return 100 * values * random.normal(1, spread, len(values))

    return {
        "daily": (300, noisy(day)),
        "weekly": (300, noisy(week)),
        "shift up": (300, noisy(day * np.where(t > 11.3 * 288, 3, 1), 0.03)),
        "shift down": (300, noisy(week * np.where(t > 13.6 * 288, 0.4, 1), 0.03)),
        "flash crowds": (300, noisy(day + crowds)),
        "trend": (300, noisy(day * (1 + t / 2000))),
        "noise": (300, random.gamma(2, 50, len(t))),
        "random walk": (300, 100 * np.exp(np.cumsum(random.normal(0, 0.02, len(t))))),
        "spikes": (300, noisy(np.where(random.random(len(t)) < 0.05, 50, 1.0))),
        "office hours": (300, noisy(np.where((t % 288 > 100) & (t % 288 < 210), week, 0.0), 0.1)),
        "hourly": (3600, noisy(week[::12])),
        "minutely": (60, noisy(np.repeat(week[: 12 * 288], 5), 0.15)),
        "three days": (300, noisy(day[: 3 * 288])),
    }


def read_trace(path):
    times, rates = np.array(sorted(read_samples(path.read_bytes()))).T
    step_s = int(np.median(np.diff(np.unique(times))))
    values = np.full(int(times[-1] - times[0]) // step_s + 1, np.nan)
    values[((times - times[0]) // step_s).astype(int)] = rates
    return step_s, values


def shifted(values, by):
    return np.concatenate((np.full(by, np.nan), values))[: len(values)]


def mean(values, window):
    sums, counts = np.nancumsum(values), np.cumsum(~np.isnan(values)).astype(float)
    counts -= np.nan_to_num(shifted(counts, window))
    return (sums - np.nan_to_num(shifted(sums, window))) / np.where(counts, counts, np.nan)


def baselines(values, step_s, ahead):
    """Return each baseline's prediction of every sample, made `ahead` samples earlier."""
    day = DAY_S // step_s
    windows = {"latest": 1, "5 min": 300, "15 min": 900, "1 h": 3600, "3 h": 10800, "1 d": DAY_S}
    means = {name: mean(values, max(1, seconds // step_s)) for name, seconds in windows.items()}
    found = {f"mean of {name}": shifted(level, ahead) for name, level in means.items()}
    for season, period in (("yesterday", day), ("last week", 7 * day)):
        found[season] = shifted(values, period)
        for name, level in means.items():
            ratio = (level + 1e-9) / (shifted(level, period) + 1e-9)
            found[f"{season} x {name}"] = found[season] * shifted(ratio, ahead)
    return found


def evaluate(step_s, values, horizon_s, origins=400):
    """Return gtm's error, the best baseline with its error, and the interval's coverage."""
    ahead, times = max(1, horizon_s // step_s), np.arange(len(values)) * float(step_s)
    warm_up = min(8 * DAY_S // step_s, len(values) * 3 // 4)
    targets = np.arange(warm_up, len(values))
    targets = targets[~np.isnan(values[targets] + values[targets - ahead])]
    targets = np.random.default_rng(0).permutation(targets)[:origins]
    samples, found = np.column_stack((times, values)), []
    for target in targets:
        known = samples[max(0, target - ahead - HISTORY_STEPS * STEP_S // step_s) : target - ahead + 1]
        history = resample(known[~np.isnan(known[:, 1])], step_at(known[-1, 0] + step_s - 1))
        made = predict(history, np.array([step_at(times[target] + step_s - 1)]))
        found.append((made.predicted_values[0], made.lower_bound[0], made.upper_bound[0]))
    (expected, low, high), actual = np.array(found).T, values[targets]
    errors = {
        name: np.abs(np.where(np.isnan(each[targets]), values[targets - ahead], each[targets]) - actual).sum()
        for name, each in baselines(values, step_s, ahead).items()
    }
    best = min(errors, key=errors.get)
    # The interval is for the mean of five minutes, which varies less than a shorter sample.
    width = max(1, STEP_S // step_s)
    means = mean(values, width)[np.minimum(targets // width * width + width, len(values)) - 1]
    coverage = np.mean((low <= means) & (means <= high))
    return np.abs(expected - actual).sum() / actual.sum(), best, errors[best] / actual.sum(), coverage


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("directory", nargs="?", type=Path)
    parser.add_argument("--origins", type=int, default=1000, help="forecasts per trace and horizon")
    parser.add_argument("--seed", type=int, default=1)
    asked = parser.parse_args()
    files = sorted(asked.directory.glob("*.csv")) if asked.directory else ()
    traces = {path.stem: read_trace(path) for path in files} if asked.directory else synthetic(asked.seed)
    print(f"{'trace':14} ahead   error  baseline  ratio  coverage  best baseline")
    for name, (step_s, values) in traces.items():
        for hours in (1, 6):
            error, best, baseline, coverage = evaluate(step_s, values, hours * 3600, asked.origins)
            figures = f"{error:7.1%} {baseline:9.1%} {error / baseline:6.2f} {coverage:9.0%}"
            print(f"{name:14} {hours:3} h {figures}  {best}", flush=True)


if __name__ == "__main__":
    main()
