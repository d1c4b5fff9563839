# SPDX-License-Identifier: Apache-2.0
"""Runs drills inside a manager, on a schedule or on request from the dashboard.

Faults that need a lab are rejected.
"""

import asyncio
from collections.abc import AsyncIterator, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any

import msgspec
import structlog

from gtm.control.api_backend import ApiBackend
from gtm.control.drills.clients import plan_drill_clients
from gtm.control.drills.recovery_runs import advance_recovery
from gtm.control.views import fleet
from gtm.control.writes.transactions import Actor
from gtm.drill.clients.plan import DrillClientPlan
from gtm.drill.manager_api import DrillFleetStatus, SharesBySource, unserved_sources
from gtm.drill.probes import NoLabFaultInjector
from gtm.drill.records import Direction, DrillRecoveryProgress, Event, State
from gtm.drill.report.result import Report
from gtm.drill.report.traffic import RequestRate
from gtm.drill.runner import Runner
from gtm.incidents import figures
from gtm.incidents.wording import alert_text
from gtm.model.document import DrillPlanSpec
from gtm.model.persistent_map import Map
from gtm.model.plan import Route
from gtm.model.route_key import RouteKey
from gtm.model.world import World
from gtm.runtime.waiting import cancel_and_wait

_log = structlog.get_logger()


class InProcessDrills:
    """The drills that this process runs for API callers. `run` cancels and undoes them at shutdown."""

    def __init__(self, manager: ApiBackend) -> None:
        self._manager = manager
        self._running: set[asyncio.Task[Report]] = set()

    async def run(self, _application: object) -> AsyncIterator[None]:
        """Cancel the running drills at shutdown (an aiohttp cleanup context)."""
        yield
        await cancel_and_wait(*self._running)

    async def start(self, spec: DrillPlanSpec, actor: Actor, plan_name: str) -> State:
        """Start a drill and return once it holds the lock. Raises GuardRefused if it cannot start."""
        control = InProcessDrillControl(self._manager, spec, actor, plan_name)
        runner = build_runner(control)
        task = asyncio.create_task(runner.run(spec))
        self._running.add(task)
        task.add_done_callback(self._running.discard)
        awaited: set[asyncio.Future[Any]] = {task, control.begun}
        await asyncio.wait(awaited, return_when=asyncio.FIRST_COMPLETED)
        if not control.begun.done():
            await task
        return await control.begun


def remaining_request_rates(world: World, clusters: Iterable[str]) -> dict[str, float]:
    """Return the request rate at each cluster's gateways, over both listeners. Gateways report it only while
    their cluster is drained, and a cluster with no such report is omitted.
    """
    rates_by_cluster = {}
    for cluster in clusters:
        gateway_reports = [
            status.remaining for status in world.gateways.get(cluster, Map()).values() if status.remaining
        ]
        if gateway_reports:
            rates = [
                traffic.requests_per_second
                for by_listener in gateway_reports
                for traffic in by_listener.values()
            ]
            rates_by_cluster[cluster] = round(sum(rates), 1)
    return rates_by_cluster


class InProcessDrillControl:
    """Implements `gtm.drill.manager_api.DrillControl` inside a manager. The drill may come from a DrillPlan.

    `begun` resolves to the drill's state once the lock is acquired.
    """

    def __init__(
        self,
        manager: ApiBackend,
        spec: DrillPlanSpec,
        actor: Actor,
        plan_name: str = "",
        *,
        is_scheduled: bool = False,
    ) -> None:
        self._is_scheduled = is_scheduled
        self._manager = manager
        self._spec = spec
        self._actor = actor
        self._plan_name = plan_name
        self._repository = manager.drill_repository()
        self.begun: asyncio.Future[State] = asyncio.get_running_loop().create_future()

    async def begin(self) -> State:
        state = await self._repository.begin(
            self._spec, self._actor, plan_name=self._plan_name, is_scheduled=self._is_scheduled
        )
        self.begun.set_result(state)
        return state

    async def approved(self, drill_id: str) -> str:
        """Return the actor. Applying the schedule or starting the drill here counts as approval."""
        return self._actor.name if drill_id else ""

    async def enter(self, drill_id: str, phase_number: int) -> Sequence[str]:
        """Repeat the safety checks, set a phase's overrides and inject its faults. Return what agents did."""
        await self._repository.enter(drill_id, phase_number, self._actor)
        return await self._repository.wait_for_agents(drill_id) if phase_number == 1 else ()

    async def beat(
        self, drill_id: str, phase: str, all_events: Sequence[Event], progress: Mapping[str, object]
    ) -> str:
        """Send a heartbeat. Return why the drill must end, or "" if it can continue.

        This runner generates no load, so the remaining traffic comes from the gateways' reports.
        """
        remaining_rates = remaining_request_rates(self._manager.world, self._spec.clusters)
        return await self._repository.beat(
            drill_id, phase, all_events, {**progress, "still_coming": remaining_rates}
        )

    async def recover(self, drill_id: str, direction: Direction) -> DrillRecoveryProgress:
        return await advance_recovery(self._manager, drill_id, direction, self._actor)

    async def restore(self, drill_id: str, *, at_once: bool = False) -> None:
        await self._repository.restore(drill_id, self._actor, at_once=at_once)

    async def finish(self, drill_id: str, outcome: str, report: Mapping[str, object]) -> None:
        await self._repository.finish(drill_id, outcome, report, self._actor)

    async def status(self) -> DrillFleetStatus:
        manager = self._manager
        incidents = manager.incident_tracker.update()
        value = {
            "alarms": [alert_text(incident) for incident in incidents],
            "incidents": incidents,
            "settled": manager.settled(),
            "digests": manager.digests(),
            "overrides": fleet.override_views(manager.world),
            "gateways": fleet.gateway_views(
                manager.world, manager.assignment_digests(), etcd_connected=manager.connected
            ),
        }
        return msgspec.convert(msgspec.to_builtins(value), type=DrillFleetStatus)

    async def targets(self) -> SharesBySource:
        return planned_shares(self._manager)

    async def client_plan(self, spec: DrillPlanSpec) -> DrillClientPlan:
        return await plan_drill_clients(self._manager, await self._repository.assess(spec))

    def allowed_networks(self) -> Sequence[str]:
        return self._manager.check_settings().allowed_networks

    def secrets_dir(self) -> Path | None:
        return self._manager.check_settings().secrets_dir

    async def request_rates(self) -> Mapping[str, RequestRate]:
        """Return the current traffic of each service that has a signal. Without etcd, none is current."""
        world = self._manager.world
        silent_clusters = figures.SilentClusters.of(self._manager.plan)
        return {
            str(service): RequestRate(
                sum(signal.requests_per_second for signal in signals),
                sum(signal.errors / signal.window_s for signal in signals),
            )
            for service in (world.signals if self._manager.connected else ())
            if (signals := figures.current_signals(world, service, silent_clusters).values())
        }

    async def routes(self, service: str) -> Sequence[Route]:
        service_plan = self._manager.plan.services.get(service)
        return service_plan.routes if service_plan else ()

    async def unserved(self, service: str) -> Sequence[str]:
        service_plan = self._manager.plan.services.get(service)
        return (
            unserved_sources(fleet.to_json_value(service_plan)["routes"], has_hosts=bool(service_plan.hosts))
            if service_plan is not None
            else ["all sources"]
        )


def planned_shares(manager: ApiBackend) -> SharesBySource:
    rows = fleet.service_views(manager.plan)
    return {str(RouteKey(row.service, row.source)): row.targets for row in rows}


def build_runner(control: InProcessDrillControl) -> Runner:
    return Runner(
        control, NoLabFaultInjector(), None, lambda text: _log.info("drill", what=text), is_in_manager=True
    )
