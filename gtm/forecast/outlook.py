# SPDX-License-Identifier: Apache-2.0
"""Compares predicted demand with the clusters' limits, and describes the result."""

import math
from collections.abc import Mapping

lazy import numpy as np

from gtm.forecast.headroom import ServiceLoadAndLimits
from gtm.forecast.models import INTERVAL_PERCENT, DemandPrediction, predict
from gtm.forecast.results import DemandForecast, ForecastPoint, PredictedOverload
from gtm.forecast.series import DemandSeries, ForecastStepNumbers, Values
from gtm.forecast.steps import STEP_S, format_utc_minute, step_at


def steps_between(start_unix_s: float, end_unix_s: float) -> ForecastStepNumbers:
    """Return the steps that contain these two times and those between them."""
    return np.arange(step_at(start_unix_s), step_at(end_unix_s) + 1)


def source_fractions(
    load_and_limits: ServiceLoadAndLimits,
    source_histories: Mapping[str, DemandSeries],
    steps: ForecastStepNumbers,
) -> dict[str, Values]:
    """Return each source's fraction of the demand in these steps, because regions peak at different times.

    Today's fractions apply unless every source with demand has a history.
    """
    current_fractions = {
        source: np.full(len(steps), fraction)
        for source, fraction in load_and_limits.demand_fractions().items()
    }
    if not current_fractions.keys() <= source_histories.keys():
        return current_fractions
    rates = {
        name: predict(history, steps).predicted_values
        for name, history in source_histories.items()
        if name in load_and_limits.route_by_source
    }
    total = np.sum(list(rates.values()), axis=0)
    return {
        source: np.where(
            total > 0, rate / np.where(total > 0, total, 1.0), current_fractions.get(source, 0.0)
        )
        for source, rate in rates.items()
    }


def fleet_overloads(
    load_and_limits: ServiceLoadAndLimits, prediction: DemandPrediction, now_s: float
) -> list[PredictedOverload]:
    """Return when all clusters in rotation are overloaded, and when all but the largest are."""
    if not load_and_limits.soft_limit_rps_by_cluster:
        return []
    total_limit = sum(load_and_limits.soft_limit_rps_by_cluster.values())
    largest = max(
        load_and_limits.soft_limit_rps_by_cluster, key=load_and_limits.soft_limit_rps_by_cluster.__getitem__
    )
    overloads = [
        PredictedOverload(
            "fleet", "", total_limit, *_limit_crossing_times(prediction, 1.0, total_limit, now_s)
        )
    ]
    if len(load_and_limits.soft_limit_rps_by_cluster) > 1:
        remaining_limit = total_limit - load_and_limits.soft_limit_rps_by_cluster[largest]
        overloads.append(
            PredictedOverload(
                "without-largest",
                largest,
                remaining_limit,
                *_limit_crossing_times(prediction, 1.0, remaining_limit, now_s),
            )
        )
    return overloads


def forecast_demand(
    load_and_limits: ServiceLoadAndLimits,
    total_demand_history: DemandSeries,
    source_histories: Mapping[str, DemandSeries],
    now_s: float,
    horizon_s: float,
) -> DemandForecast:
    """Forecast one service from the history of its total demand and those of its sources."""
    total_demand = predict(total_demand_history, steps_between(now_s, now_s + horizon_s))
    shares = load_and_limits.loads(source_fractions(load_and_limits, source_histories, total_demand.steps))
    cluster_overloads = [
        PredictedOverload(
            "cluster", name, limit, *_limit_crossing_times(total_demand, shares.get(name, 0.0), limit, now_s)
        )
        for name, limit in (load_and_limits.soft_limit_rps_by_cluster or {}).items()
    ]
    rows = np.round(
        [
            total_demand.steps * STEP_S,
            total_demand.predicted_values,
            total_demand.lower_bound,
            total_demand.upper_bound,
        ],
        3,
    ).T.tolist()
    return DemandForecast(
        service=load_and_limits.service,
        history_from=total_demand_history.first_step * STEP_S,
        history_until=total_demand_history.last_step * STEP_S,
        interval_percent=INTERVAL_PERCENT,
        points=[
            ForecastPoint(at, expected, _none_if_nan(low), _none_if_nan(high), model)
            for (at, expected, low, high), model in zip(rows, total_demand.top_model_per_step, strict=True)
        ],
        overloads=[*fleet_overloads(load_and_limits, total_demand, now_s), *cluster_overloads],
    )


def drain_warning(
    load_and_limits: ServiceLoadAndLimits, prediction: DemandPrediction, drained_cluster: str, now_s: float
) -> str | None:
    """Return a warning if the predicted demand may exceed the limit of the clusters other than this one."""
    remaining_limit = sum(
        limit
        for name, limit in (load_and_limits.soft_limit_rps_by_cluster or {}).items()
        if name != drained_cluster
    )
    expected_at, earliest_at = _limit_crossing_times(prediction, 1.0, remaining_limit, now_s)
    limit = f"the limit of {remaining_limit:.0f}/s without {drained_cluster}"
    if expected_at is not None:
        peak = f"peak at {prediction.predicted_values.max():.0f}/s"
        return (
            f"{load_and_limits.service}: demand is expected to exceed {limit} from "
            f"{format_utc_minute(expected_at)}, and {peak}"
        )
    if earliest_at is not None:
        peak = f"reach {np.nanmax(prediction.upper_bound):.0f}/s"
        service = load_and_limits.service
        return f"{service}: demand may exceed {limit} from {format_utc_minute(earliest_at)}, and {peak}"
    return None


def overload_alert(
    load_and_limits: ServiceLoadAndLimits, fleet_wide_overloads: list[PredictedOverload]
) -> str | None:
    """Return the alert for a service's most severe predicted overload.

    A fleet may run without a spare cluster on purpose, so that limit alerts only until demand reaches it.
    """
    for overload in fleet_wide_overloads:
        if overload.expected_at is None or (
            overload.scope != "fleet" and load_and_limits.demand > overload.limit
        ):
            continue
        clusters = (
            "all its clusters" if overload.scope == "fleet" else f"its clusters if {overload.cluster} is lost"
        )
        return (
            f"{load_and_limits.service}: demand is forecast to overload {clusters} from "
            f"{format_utc_minute(overload.expected_at)} "
            f"(limit {overload.limit:.0f}/s). Add capacity; see `gtm forecast {load_and_limits.service}`"
        )
    return None


def _limit_crossing_times(
    total_demand: DemandPrediction, demand_fraction: Values | float, limit_rps: float, now_s: float
) -> tuple[float | None, float | None]:
    """Return when this share of the expected demand, and of the interval's upper end, exceeds a limit."""

    def first_crossing(values: Values) -> float | None:
        over = total_demand.steps[values * demand_fraction > limit_rps]
        return max(now_s, float(over[0] * STEP_S)) if len(over) else None

    return first_crossing(total_demand.predicted_values), first_crossing(
        np.fmax(total_demand.predicted_values, total_demand.upper_bound)
    )


def _none_if_nan(value: float) -> float | None:
    return None if math.isnan(value) else value
