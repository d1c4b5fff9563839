# SPDX-License-Identifier: Apache-2.0
"""A manager's background work for forecasts: it records demand, predicts it, and derives alerts and metrics.

All computation and file access runs on threads, and reads one immutable planning cycle. Scrapes and status
requests read the last result.

The history has the mean demand of every five minutes, for each service's total and for the sources of the
busiest services. Other services are assumed to keep their current mix of sources. A drain's preview spends
up to 5 s on forecasts, and starts with the busiest services.
"""

import asyncio
import sqlite3
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from prometheus_client.metrics_core import GaugeMetricFamily, Metric
lazy import numpy as np

from gtm.control.demand.history_file import SEEDED, TOTAL, HistoryFile, ServiceAndSource
from gtm.control.demand.seeds import copy_seeds, remove_expired_seeds
from gtm.control.errors import NotFound
from gtm.control.manager import Manager
from gtm.forecast.headroom import ServiceLoadAndLimits, service_loads_and_limits
from gtm.forecast.models import DemandPrediction, predict
from gtm.forecast.outlook import fleet_overloads, overload_alert, source_fractions, steps_between
from gtm.forecast.series import DemandSeries
from gtm.forecast.steps import HOUR, MAX_HORIZON_S, STEP_S, format_utc_minute, step_at
from gtm.model.errors import ConfigError, StoreUnavailable
from gtm.model.ids import ClusterName, ServiceName
from gtm.model.plan import RoutingPlan
from gtm.model.world import World
from gtm.routing.inputs.demand import demand_of, offered_load
from gtm.runtime.waiting import until_tick_s, wait_for_event

ALERT_AHEAD_S = 6 * 3600
GROWTH_AHEAD_S = 1800
MAX_SOURCE_SERIES = 2000
"""The most sources that are recorded beside the totals. The busiest services come first."""
MAX_LOSS_GAUGES = 10_000
"""Bounds the time of a scrape. Services with a capacity come first, and among them the busiest."""
_MAX_ALERTS = 10
_SAMPLE_EVERY_S = 10.0
_PREDICT_EVERY_S = 60.0
_REST_PER_WORK = 10
"""In a large fleet, sampling rests this many times as long as it worked."""
_PREDICTIONS_PER_STEP = 400
"""With more services, each prediction is used for several steps, to bound the CPU time."""
_MAX_AGE = HOUR // 2
"""The age in steps beyond which a prediction is ignored."""
_SEED_WAIT_S = 2.0


@dataclass(slots=True)
class _DemandAssessment:
    overload_alerts: list[str] = field(default_factory=list)
    cluster_rps_after_worst_loss: dict[tuple[ServiceName, ClusterName], float] = field(default_factory=dict)
    """The load after the worst loss of another cluster, by service and cluster."""
    overload_in_s_by_service_scope: dict[tuple[ServiceName, str], float] = field(default_factory=dict)
    """Seconds until the expected overload, by service and scope."""
    growth_ratio_by_service: dict[str, float] = field(default_factory=dict)


class DemandForecaster:
    """Keeps one manager's history and forecasts. It is also the Prometheus collector for them."""

    def __init__(self, manager: Manager, state_dir: Path, clock: Callable[[], float] = time.time) -> None:
        self.clock = clock
        self._manager = manager
        self._file = HistoryFile(state_dir / "demand.db")
        self._recorded_series: set[ServiceAndSource] = set()
        self._current_step: tuple[int, dict[str, dict[str, tuple[float, int]]]] = (0, {})
        """The current step, and its mean rates and sample counts so far, by service and source."""
        self._predictions: dict[str, tuple[int, DemandPrediction | None]] = {}
        self._assessment = _DemandAssessment()
        self._disk_errors: dict[str, str] = {}
        self._seed_changed = asyncio.Event()

    @property
    def alerts(self) -> list[str]:
        """The predicted overloads, and any failure of the history file."""
        alerts = self._assessment.overload_alerts
        overflow = [f"{len(alerts) - _MAX_ALERTS} more services are forecast to be overloaded"]
        disk_alerts = [
            f"cannot use the demand history, so forecasts are outdated; routing is not affected: {error}"
            for error in sorted(set(self._disk_errors.values()))
        ]
        return [*alerts[:_MAX_ALERTS], *(overflow if len(alerts) > _MAX_ALERTS else ()), *disk_alerts]

    def history(self, service: str) -> dict[str, DemandSeries]:
        """Return a service's history by source. It is empty if too old to forecast from. Blocks."""
        step, means = self._current_step
        current_step = step_at(self.clock())
        unsaved = {
            source: DemandSeries(step, np.array([mean]))
            for source, (mean, _) in means.get(service, {}).items()
        }
        history = self._file.read(service, current_step, unsaved)
        return {
            name: series
            for name, series in history.items()
            if (current_step - series.last_step) * STEP_S <= MAX_HORIZON_S
        }

    async def copy_seeds(self, service_filter: str = "") -> None:
        """Fetch new seeds. If the store is slow or unreachable, the earlier copies stay in use."""
        with suppress(StoreUnavailable, TimeoutError):
            async with asyncio.timeout(_SEED_WAIT_S):
                if self._manager.connected and await copy_seeds(
                    self._manager.store, self._file, service_filter
                ):
                    self._seed_changed.set()

    async def record_forever(self) -> None:
        """Sample the demand and assess it, until cancelled."""
        try:
            while True:
                worked_s = await self.sample()
                await asyncio.sleep(max(until_tick_s(_SAMPLE_EVERY_S), _REST_PER_WORK * worked_s))
        finally:
            await asyncio.to_thread(self.save)

    async def predict_forever(self) -> None:
        """Keep the predictions current, until cancelled."""
        while True:
            await wait_for_event(self._seed_changed, _PREDICT_EVERY_S)
            await self.predict()

    async def sample(self) -> float:
        """Record the current demand, and update the alerts and metrics. Return the CPU seconds used."""
        world = self._manager.world
        plan = self._manager.plan
        is_current = self._manager.connected

        def work() -> float:
            started_s = time.thread_time()
            service_headrooms = sorted(
                service_loads_and_limits(world, plan, self._services_to_sample(world, plan)),
                key=lambda headroom: -headroom.demand,
            )
            if is_current:  # otherwise the state repeats its last reports, which would flatten the history
                self._record(service_headrooms, is_demand_reported=bool(world.loads))
            self._assessment = self._assess(service_headrooms)
            return time.thread_time() - started_s

        return await asyncio.to_thread(work)

    async def predict(self) -> None:
        """Predict each service whose prediction is due, or all of them after a new seed."""
        try:
            if self._manager.connected:
                with suppress(StoreUnavailable):
                    if await copy_seeds(self._manager.store, self._file):
                        self._seed_changed.set()
                    await remove_expired_seeds(self._manager.store, self._file, self.clock())
            has_new_seed = self._seed_changed.is_set()
            stored = await asyncio.to_thread(self._file.series)
            self._seed_changed.clear()
            self._recorded_series = {name for name in stored if name[1] != SEEDED}
            services = (
                {service for service, _ in stored} | self._current_step[1].keys()
            ) & self._manager.plan.services.keys()
            predictions = {}
            reuse_steps = min(1 + len(services) // _PREDICTIONS_PER_STEP, _MAX_AGE - 2)
            for service in services:
                cached = self._predictions.get(service)
                is_current = (
                    cached is not None
                    and 0 <= step_at(self.clock()) - cached[0] < reuse_steps
                    and not has_new_seed
                )
                predictions[service] = (
                    cached if cached and is_current else await asyncio.to_thread(self._predict, service)
                )
            self._predictions = predictions
            self._disk_errors.pop("read", None)
        except (sqlite3.Error, OSError) as error:
            self._seed_changed.clear()
            self._disk_errors["read"] = str(error)

    def save(self) -> None:
        """Write the current step to the file. Blocks."""
        step, means = self._current_step
        rates = {
            (service, source): mean
            for service, by_source in means.items()
            for source, (mean, _) in by_source.items()
        }
        try:
            if rates:
                self._file.record(step, rates)
            self._disk_errors.pop("write", None)
        except (sqlite3.Error, OSError) as error:
            self._disk_errors["write"] = str(error)

    def collect(self) -> Iterator[Metric]:
        """Yield the gauges of the last assessment."""
        assessment = self._assessment
        after_loss = GaugeMetricFamily(
            "gtm_demand_after_loss_requests_per_second",
            "A cluster's load after the worst loss of one other cluster",
            labels=["service", "cluster"],
        )
        overload = GaugeMetricFamily(
            "gtm_forecast_overload_seconds",
            "Time until demand is expected to exceed the limit; absent if not within 6 hours",
            labels=["service", "scope"],
        )
        growth = GaugeMetricFamily(
            "gtm_forecast_growth_ratio",
            "The highest expected demand of the next 30 minutes, divided by the current demand; at least 1",
            labels=["service"],
        )
        for family, values in (
            (after_loss, assessment.cluster_rps_after_worst_loss),
            (overload, assessment.overload_in_s_by_service_scope),
        ):
            for labels, value in values.items():
                family.add_metric(labels, value)
        for service, value in assessment.growth_ratio_by_service.items():
            growth.add_metric([service], value)
        yield from (after_loss, overload, growth)

    def _services_to_sample(self, world: World, plan: RoutingPlan) -> set[str]:
        demand = demand_of(world)
        reported = {service for service in plan.services if offered_load(demand, service)}
        return reported | self._predictions.keys() | self._current_step[1].keys()

    def _record(self, service_headrooms: list[ServiceLoadAndLimits], *, is_demand_reported: bool) -> None:
        """Add one sample to the current step. Agents omit zero rates, so a missing known series is 0."""
        step, earlier_means = self._current_step
        current_step = step_at(self.clock())
        sources_by_service: dict[str, set[str]] = {
            service: set(by_source) for service, by_source in earlier_means.items()
        }
        for service, source in self._recorded_series:
            sources_by_service.setdefault(service, set()).add(source)
        if step != current_step:
            self.save()
            earlier_means = {}
        means = dict(earlier_means)
        remaining_series = MAX_SOURCE_SERIES
        for headroom in service_headrooms:
            if not headroom.demand and not (is_demand_reported and headroom.service in sources_by_service):
                continue
            sources = {source for source, rate in headroom.rps_by_source.items() if rate}
            sources |= sources_by_service.get(headroom.service, set()) & headroom.route_by_source.keys()
            sources = sources if len(sources) <= remaining_series else set()
            remaining_series -= len(sources)
            rates = {TOTAL: headroom.demand} | {
                source: headroom.rps_by_source.get(source, 0.0) for source in sources
            }
            means[headroom.service] = source_means = dict(earlier_means.get(headroom.service, {}))
            for source, rate in rates.items():
                mean, count = source_means.get(source, (0.0, 0))
                source_means[source] = (mean + (rate - mean) / (count + 1), count + 1)
        self._current_step = current_step, means

    def _predict(self, service: str) -> tuple[int, DemandPrediction | None]:
        """Predict the total. Less than an hour of history is too little to alert or to scale on."""
        now_s = self.clock()
        history = self.history(service).get(TOTAL)
        if history is None or np.count_nonzero(~np.isnan(history.values)) < HOUR:
            return step_at(now_s), None
        return step_at(now_s), predict(history, steps_between(now_s, now_s + ALERT_AHEAD_S))

    def _assess(self, service_headrooms: list[ServiceLoadAndLimits]) -> _DemandAssessment:
        assessment = _DemandAssessment()
        now_s = self.clock()
        predictions = self._predictions
        for headroom in sorted(
            service_headrooms, key=lambda headroom: headroom.soft_limit_rps_by_cluster is None
        ):
            step, prediction = predictions.get(headroom.service, (0, None))
            if len(assessment.cluster_rps_after_worst_loss) < MAX_LOSS_GAUGES and headroom.demand:
                assessment.cluster_rps_after_worst_loss |= {
                    (headroom.service, name): load for name, load in headroom.after_worst_loss().items()
                }
                assessment.growth_ratio_by_service[headroom.service] = 1.0
            if prediction is None or not 0 <= step_at(now_s) - step <= _MAX_AGE:
                continue
            if headroom.demand:
                peak = prediction.predicted_values[prediction.steps <= step_at(now_s + GROWTH_AHEAD_S)].max()
                assessment.growth_ratio_by_service[headroom.service] = round(
                    max(1.0, float(peak) / headroom.demand), 3
                )
            overloads = fleet_overloads(headroom, prediction, now_s)
            for overload in overloads:
                if overload.expected_at is not None:
                    assessment.overload_in_s_by_service_scope[headroom.service, overload.scope] = round(
                        overload.expected_at - now_s
                    )
            if alert := overload_alert(headroom, overloads):
                assessment.overload_alerts.append(alert)
        return assessment


async def expected_demand(
    forecaster: DemandForecaster, world: World, plan: RoutingPlan, at_s: float
) -> dict[str, dict[str, float]]:
    """Return requests/s by service and source at a Unix time, for the services that have a history."""
    now_s = forecaster.clock()
    if not now_s - STEP_S <= at_s <= now_s + MAX_HORIZON_S + STEP_S:
        raise ConfigError(
            [f"at: must be within the next 7 days; the manager's time is {format_utc_minute(now_s)}"]
        )
    await forecaster.copy_seeds()

    def work() -> dict[str, dict[str, float]]:
        demand = {}
        steps = steps_between(at_s, at_s)
        for headroom in service_loads_and_limits(world, plan, plan.services):
            history_by_source = forecaster.history(headroom.service)
            if TOTAL in history_by_source:
                total = predict(history_by_source.pop(TOTAL), steps).predicted_values[0]
                fractions = source_fractions(headroom, history_by_source, steps)
                demand[headroom.service] = {
                    name: float(total * fraction[0]) for name, fraction in fractions.items()
                }
        if not demand:
            raise NotFound(["at: no service has a demand history; import one with `gtm seed-demand`"])
        return demand

    return await asyncio.to_thread(work)
