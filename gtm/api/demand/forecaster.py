# SPDX-License-Identifier: Apache-2.0
"""A manager's background work for forecasts: it records demand, predicts it, and derives alerts and metrics.

All computation and file access runs on threads, and reads one immutable planning cycle. Scrapes and status
requests read the last result.
"""

import asyncio
import sqlite3
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Protocol, runtime_checkable

import numpy as np
from prometheus_client.metrics_core import GaugeMetricFamily, Metric

from gtm.api.backend import Manager
from gtm.api.demand.history_file import SEEDED, TOTAL, HistoryFile, SeriesName
from gtm.api.demand.seeds import copy_seeds, remove_expired_seeds
from gtm.api.http.responses import NotFound
from gtm.forecast.headroom import Headroom, headrooms
from gtm.forecast.models import Prediction, predict
from gtm.forecast.outlook import fleet_overloads, overload_alert, source_fractions, steps_between
from gtm.forecast.series import Series
from gtm.forecast.steps import HOUR, MAX_HORIZON_S, STEP_S, step_at, utc
from gtm.model.errors import ConfigError, StoreUnavailable
from gtm.model.plan import RoutingPlan
from gtm.model.world import World
from gtm.routing.inputs.demand import demand_of, offered_load
from gtm.waiting import wait_for_event

ALERT_AHEAD_S = 6 * 3600
GROWTH_AHEAD_S = 1800
MAX_SOURCE_SERIES = 2000
"""The most sources that are recorded beside the totals. The busiest services come first."""
MAX_LOSS_GAUGES = 10_000
"""Bounds the time of a scrape. Services with a capacity come first, and among them the busiest."""
_MAX_ALERTS = 10
_SAMPLE_EVERY_S, _PREDICT_EVERY_S = 10.0, 60.0
_REST_PER_WORK = 10
"""In a large fleet, sampling rests this many times as long as it worked."""
_PREDICTIONS_PER_STEP = 400
"""With more services, each prediction is used for several steps, to bound the CPU time."""
_MAX_AGE = HOUR // 2
"""The age in steps beyond which a prediction is ignored."""
_SEED_WAIT_S = 2.0


@dataclass(slots=True)
class _Assessment:
    alerts: list[str] = field(default_factory=list)
    after_loss: dict[tuple[str, str], float] = field(default_factory=dict)
    overload_in_s: dict[tuple[str, str], float] = field(default_factory=dict)
    growth: dict[str, float] = field(default_factory=dict)


class DemandForecaster:
    """Keeps one manager's history and forecasts. It is also the Prometheus collector for them."""

    def __init__(self, manager: Manager, state_dir: Path, clock: Callable[[], float] = time.time) -> None:
        self.clock = clock
        self._manager = manager
        self._file = HistoryFile(state_dir / "demand.db")
        self._recorded: set[SeriesName] = set()
        self._open: tuple[int, dict[str, dict[str, tuple[float, int]]]] = (0, {})
        """The current step, and its mean rates and sample counts so far, by service and source."""
        self._predictions: dict[str, tuple[int, Prediction | None]] = {}
        self._assessment = _Assessment()
        self._disk_errors: dict[str, str] = {}
        self._seeded = asyncio.Event()

    @property
    def alerts(self) -> list[str]:
        """The predicted overloads, and any failure of the history file."""
        found = self._assessment.alerts
        more = [f"{len(found) - _MAX_ALERTS} more services are forecast to be overloaded"]
        disk = [
            f"cannot use the demand history, so forecasts are outdated; routing is not affected: {error}"
            for error in sorted(set(self._disk_errors.values()))
        ]
        return [*found[:_MAX_ALERTS], *(more if len(found) > _MAX_ALERTS else ()), *disk]

    def history(self, service: str) -> dict[str, Series]:
        """Return a service's history by source. It is empty if too old to forecast from. Blocks."""
        (step, means), now = self._open, step_at(self.clock())
        unsaved = {
            source: Series(step, np.array([mean])) for source, (mean, _) in means.get(service, {}).items()
        }
        found = self._file.read(service, now, unsaved)
        return {name: each for name, each in found.items() if (now - each.last) * STEP_S <= MAX_HORIZON_S}

    async def copy_seeds(self, only: str = "") -> None:
        """Fetch new seeds. If the store is slow or unreachable, the earlier copies stay in use."""
        with suppress(StoreUnavailable, TimeoutError):
            async with asyncio.timeout(_SEED_WAIT_S):
                if self._manager.connected and await copy_seeds(self._manager.store, self._file, only):
                    self._seeded.set()

    async def record_forever(self) -> None:
        """Sample the demand and assess it, until cancelled."""
        try:
            while True:
                worked_s = await self.sample()
                await asyncio.sleep(max(_SAMPLE_EVERY_S, _REST_PER_WORK * worked_s))
        finally:
            await asyncio.to_thread(self.save)

    async def predict_forever(self) -> None:
        """Keep the predictions current, until cancelled."""
        while True:
            await wait_for_event(self._seeded, _PREDICT_EVERY_S)
            await self.predict()

    async def sample(self) -> float:
        """Record the current demand, and update the alerts and metrics. Return the CPU seconds used."""
        world, plan, is_current = self._manager.world, self._manager.plan, self._manager.connected

        def work() -> float:
            began = time.thread_time()
            rooms = sorted(headrooms(world, plan, self._wanted(world, plan)), key=lambda room: -room.demand)
            if is_current:  # otherwise the state repeats its last reports, which would flatten the history
                self._record(rooms, is_reported=bool(world.loads))
            self._assessment = self._assess(rooms)
            return time.thread_time() - began

        return await asyncio.to_thread(work)

    async def predict(self) -> None:
        """Predict each service whose prediction is due, or all of them after a new seed."""
        try:
            if self._manager.connected:
                with suppress(StoreUnavailable):
                    if await copy_seeds(self._manager.store, self._file):
                        self._seeded.set()
                    await remove_expired_seeds(self._manager.store, self._file, self.clock())
            is_seeded, stored = self._seeded.is_set(), await asyncio.to_thread(self._file.series)
            self._seeded.clear()
            self._recorded = {name for name in stored if name[1] != SEEDED}
            services = (
                {service for service, _ in stored} | self._open[1].keys()
            ) & self._manager.plan.services.keys()
            found, lasts = {}, min(1 + len(services) // _PREDICTIONS_PER_STEP, _MAX_AGE - 2)
            for service in services:
                made = self._predictions.get(service)
                is_current = (
                    made is not None and 0 <= step_at(self.clock()) - made[0] < lasts and not is_seeded
                )
                found[service] = (
                    made if made and is_current else await asyncio.to_thread(self._predict, service)
                )
            self._predictions = found
            self._disk_errors.pop("read", None)
        except (sqlite3.Error, OSError) as error:
            self._seeded.clear()
            self._disk_errors["read"] = str(error)

    def save(self) -> None:
        """Write the current step to the file. Blocks."""
        step, means = self._open
        rates = {
            (service, source): mean for service, each in means.items() for source, (mean, _) in each.items()
        }
        try:
            if rates:
                self._file.record(step, rates)
            self._disk_errors.pop("write", None)
        except (sqlite3.Error, OSError) as error:
            self._disk_errors["write"] = str(error)

    def collect(self) -> Iterator[Metric]:
        """Yield the gauges of the last assessment."""
        found = self._assessment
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
        for family, values in ((after_loss, found.after_loss), (overload, found.overload_in_s)):
            for labels, value in values.items():
                family.add_metric(labels, value)
        for service, value in found.growth.items():
            growth.add_metric([service], value)
        yield from (after_loss, overload, growth)

    def _wanted(self, world: World, plan: RoutingPlan) -> set[str]:
        demand = demand_of(world)
        reported = {service for service in plan.services if offered_load(demand, service)}
        return reported | self._predictions.keys() | self._open[1].keys()

    def _record(self, rooms: list[Headroom], *, is_reported: bool) -> None:
        """Add one sample to the current step. Agents omit zero rates, so a missing known series is 0."""
        (step, earlier), now = self._open, step_at(self.clock())
        known: dict[str, set[str]] = {service: set(each) for service, each in earlier.items()}
        for service, source in self._recorded:
            known.setdefault(service, set()).add(source)
        if step != now:
            self.save()
            earlier = {}
        means, left = dict(earlier), MAX_SOURCE_SERIES
        for room in rooms:
            if not room.demand and not (is_reported and room.service in known):
                continue
            sources = {source for source, rate in room.rates.items() if rate}
            sources |= known.get(room.service, set()) & room.routes.keys()
            sources = sources if len(sources) <= left else set()
            left -= len(sources)
            rates = {TOTAL: room.demand} | {source: room.rates.get(source, 0.0) for source in sources}
            means[room.service] = each = dict(earlier.get(room.service, {}))
            for source, rate in rates.items():
                mean, count = each.get(source, (0.0, 0))
                each[source] = (mean + (rate - mean) / (count + 1), count + 1)
        self._open = now, means

    def _predict(self, service: str) -> tuple[int, Prediction | None]:
        """Predict the total. Less than an hour of history is too little to alert or to scale on."""
        now_s, history = self.clock(), self.history(service).get(TOTAL)
        if history is None or np.count_nonzero(~np.isnan(history.values)) < HOUR:
            return step_at(now_s), None
        return step_at(now_s), predict(history, steps_between(now_s, now_s + ALERT_AHEAD_S))

    def _assess(self, rooms: list[Headroom]) -> _Assessment:
        found, now_s, predictions = _Assessment(), self.clock(), self._predictions
        for room in sorted(rooms, key=lambda room: room.limits is None):
            step, total = predictions.get(room.service, (0, None))
            if len(found.after_loss) < MAX_LOSS_GAUGES and room.demand:
                found.after_loss |= {(room.service, name): n for name, n in room.after_worst_loss().items()}
                found.growth[room.service] = 1.0
            if total is None or not 0 <= step_at(now_s) - step <= _MAX_AGE:
                continue
            if room.demand:
                peak = total.expected[total.steps <= step_at(now_s + GROWTH_AHEAD_S)].max()
                found.growth[room.service] = round(max(1.0, float(peak) / room.demand), 3)
            overloads = fleet_overloads(room, total, now_s)
            for each in overloads:
                if each.expected_at is not None:
                    found.overload_in_s[room.service, each.scope] = round(each.expected_at - now_s)
            if alert := overload_alert(room, overloads):
                found.alerts.append(alert)
        return found


@runtime_checkable
class KeepsHistory(Protocol):
    """A process that may forecast demand."""

    forecaster: DemandForecaster | None


def forecaster_of(manager: object) -> DemandForecaster | None:
    """Return a manager's forecaster. DNS nodes and `--break-glass` have none."""
    return manager.forecaster if isinstance(manager, KeepsHistory) else None


def require_forecaster(manager: Manager) -> DemandForecaster:
    """Return the process's forecaster. Raises NotFound if it has none."""
    if forecaster := forecaster_of(manager):
        return forecaster
    raise NotFound([f"{manager.name} keeps no demand history; ask a manager with --api"])


async def expected_demand(manager: Manager, at_s: float) -> dict[str, dict[str, float]]:
    """Return requests/s by service and source at a Unix time, for the services that have a history."""
    forecaster, world, plan = require_forecaster(manager), manager.world, manager.plan
    now_s = forecaster.clock()
    if not now_s - STEP_S <= at_s <= now_s + MAX_HORIZON_S + STEP_S:
        raise ConfigError([f"at: must be within the next 7 days; the manager's time is {utc(now_s)}"])
    await forecaster.copy_seeds()

    def work() -> dict[str, dict[str, float]]:
        found, steps = {}, steps_between(at_s, at_s)
        for room in headrooms(world, plan, plan.services):
            sources = forecaster.history(room.service)
            if TOTAL in sources:
                total = predict(sources.pop(TOTAL), steps).expected[0]
                fractions = source_fractions(room, sources, steps)
                found[room.service] = {name: float(total * each[0]) for name, each in fractions.items()}
        if not found:
            raise NotFound(["at: no service has a demand history; import one with `gtm seed-demand`"])
        return found

    return await asyncio.to_thread(work)
