# SPDX-License-Identifier: Apache-2.0
"""The handlers that forecast demand and import its history."""

import asyncio
import math
import time

import msgspec

from gtm.api.adapter import Routes
from gtm.control.api_backend import ApiBackend
from gtm.control.demand.forecaster import DemandForecaster
from gtm.control.demand.history_file import TOTAL
from gtm.control.demand.seeds import Seed
from gtm.control.errors import NotFound, sanitize_input
from gtm.control.writes import transactions
from gtm.control.writes.transactions import Actor
from gtm.forecast.headroom import ServiceLoadAndLimits, service_loads_and_limits
from gtm.forecast.models import predict
from gtm.forecast.outlook import drain_warning, forecast_demand, steps_between
from gtm.forecast.results import DemandForecast, DrainAdvice
from gtm.forecast.steps import HISTORY_DAYS, HISTORY_STEPS, MAX_HORIZON_S, step_at
from gtm.model.errors import ConfigError
from gtm.model.ids import ServiceKey, ServiceName
from gtm.store import keys
from gtm.store.protocol import Delete, Put

_DRAIN_ADVICE_S = 5.0
"""Advice must not hold up an operator. The busiest services are forecast first."""


class SeedResult(msgspec.Struct):
    """The history that was imported."""

    service: ServiceName
    """The service, as `namespace/name`."""
    values: int
    """The number of five-minute values."""


routes = Routes()


@routes.get("services/{namespace}/{name}/forecast")
async def forecast(manager: ApiBackend, key: ServiceKey, *, for_s: str = "86400") -> DemandForecast:
    """Forecast a service's demand and overloads for `for_s` seconds: a day by default, 7 days at most."""
    service = _service(manager, key)
    forecaster = manager.require_forecaster()
    world = manager.world
    plan = manager.plan
    duration_s = _parse_duration_s(for_s)
    if duration_s > MAX_HORIZON_S:
        raise ConfigError(["for_s: forecasts reach at most 7 days ahead"])
    await forecaster.copy_seeds(service)

    def work() -> DemandForecast:
        history_by_source = forecaster.history(service)
        if TOTAL not in history_by_source:
            fix = "Wait for load reports from the agents, or import history with `gtm seed-demand`"
            raise NotFound([f"{service}: no demand is known for the last 7 days. {fix}"])
        (headroom,) = service_loads_and_limits(world, plan, {service})
        return forecast_demand(
            headroom, history_by_source.pop(TOTAL), history_by_source, forecaster.clock(), duration_s
        )

    return await asyncio.to_thread(work)


@routes.get("forecast/drain")
async def drain(manager: ApiBackend, *, cluster: str = "", for_s: str = "", service: str = "") -> DrainAdvice:
    """Forecast whether the other clusters can carry the demand while `cluster` is drained for `for_s`."""
    forecaster = manager.require_forecaster()
    world = manager.world
    plan = manager.plan
    duration_s = min(_parse_duration_s(for_s), MAX_HORIZON_S)
    if cluster not in world.cluster_names():
        raise NotFound([f"cluster: {sanitize_input(cluster)}: there is no such cluster"])
    if service and service not in plan.services:
        raise NotFound([f"service: {sanitize_input(service)}: there is no such service"])
    await forecaster.copy_seeds(service)

    def work() -> DrainAdvice:
        names = {name for name, service_plan in plan.services.items() if cluster in service_plan.clusters}
        names.difference_update(plan.services_bound_to([] if service else [cluster]))
        service_headrooms = service_loads_and_limits(world, plan, names & {service} if service else names)
        return _drain_advice(
            forecaster, sorted(service_headrooms, key=lambda headroom: -headroom.demand), cluster, duration_s
        )

    return await asyncio.to_thread(work)


@routes.post("services/{namespace}/{name}/forecast/seed")
async def import_demand_history(manager: ApiBackend, key: ServiceKey, body: Seed, actor: Actor) -> SeedResult:
    """Import the history of a service's demand for all managers. It replaces an earlier import."""
    service = _service(manager, key)
    forecaster = manager.require_forecaster()
    current_step = step_at(forecaster.clock())
    series = body.series()
    store_key = keys.demand_seed(service)
    if body.rates and not current_step - HISTORY_STEPS < series.last_step <= current_step + 1:
        raise ConfigError([f"start: the rates must end within the last {HISTORY_DAYS} days"])
    change = Put(store_key, msgspec.json.encode(body)) if body.rates else Delete(store_key)
    result = SeedResult(service, sum(rate is not None for rate in body.rates))
    details = msgspec.structs.asdict(result)
    await transactions.commit(manager.store, manager.world, [], [change], actor, "seed", details)
    await forecaster.copy_seeds(service)
    return result


def _service(manager: ApiBackend, key: ServiceKey) -> str:
    service = str(key)
    if service not in manager.plan.services:
        raise NotFound([f"{sanitize_input(service)}: there is no such service; see `gtm services`"])
    return service


def _parse_duration_s(text: str) -> float:
    try:
        if 0 < (seconds := float(text)) < math.inf:
            return seconds
    except ValueError:
        pass
    raise ConfigError([f"for_s: {sanitize_input(text)!r} is not a positive number of seconds"])


def _drain_advice(
    forecaster: DemandForecaster,
    service_headrooms: list[ServiceLoadAndLimits],
    cluster: str,
    drain_duration_s: float,
) -> DrainAdvice:
    now_s = forecaster.clock()
    deadline = time.thread_time() + _DRAIN_ADVICE_S
    steps = steps_between(now_s, now_s + drain_duration_s)
    warnings = []
    for headroom in service_headrooms:
        if headroom.soft_limit_rps_by_cluster is None or time.thread_time() > deadline:
            continue
        if history := forecaster.history(headroom.service).get(TOTAL):
            warnings.append(drain_warning(headroom, predict(history, steps), cluster, now_s))
    return DrainAdvice(
        now_s + drain_duration_s,
        len(warnings),
        len(service_headrooms) - len(warnings),
        [*filter(None, warnings)],
    )
