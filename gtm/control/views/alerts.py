# SPDX-License-Identifier: Apache-2.0
"""Collects a process's facts for `gtm.incidents`, and offers the result as a list, as text and as metrics.

Incidents never affect routing.
"""

import asyncio
import threading
import time
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import Executor
from dataclasses import replace

from prometheus_client.metrics_core import GaugeMetricFamily, Metric

from gtm.control.diagnostics.etcd_space import etcd_shortage
from gtm.control.diagnostics.service_health import services_failing_open
from gtm.control.manager import Manager
from gtm.control.views.incident_metrics import incident_metrics
from gtm.control.views.outage import outage_checks_of
from gtm.control.views.readiness import readiness_metrics
from gtm.control.views.sampling import MAX_PAUSE_S, PAUSE_FACTOR, is_small_state
from gtm.control.writes.agent_access import endpoints_with_users
from gtm.incidents.compute import compute_activity, compute_incidents, incidents_of_service
from gtm.incidents.dns import remember_removed_hosts, remember_unexported_hosts
from gtm.incidents.facts import LocalProcessHealth
from gtm.incidents.folding import fold_excess
from gtm.incidents.resources import routing_findings
from gtm.incidents.shutdowns import services_shut_down
from gtm.model.ids import DnsName, ServiceKey, ServiceName, Side
from gtm.model.incident import Activity, Incident
from gtm.model.plan import Liveness, RoutingPlan
from gtm.model.world import World
from gtm.policy.finding import Finding
from gtm.runtime.waiting import until_tick_s
from gtm.store.etcd.space import Database

UPDATE_EVERY_S = 2.0
LARGE_FLEET = 20_000
"""Above this many services times clusters, a scrape does not compute the list on the event loop."""
MAX_REUSE_S = 10.0


class IncidentTracker:
    """Keeps a process's last list of incidents, which holds the times at which it first saw them."""

    def __init__(self, manager: Manager) -> None:
        self._manager = manager
        self._incidents: list[Incident] = []
        self._unfolded: list[Incident] = []
        self._inputs: tuple[World, RoutingPlan, LocalProcessHealth] | None = None
        self._findings: list[Finding] = []
        self._analyzed_documents: object = None
        self._analysis_lock = asyncio.Lock()
        self._removed_hosts: Mapping[DnsName, ServiceName] = {}
        self._unexported_hosts = frozenset[DnsName]()
        self._reuse_until = 0.0
        self._lock = threading.Lock()

    async def run(self) -> None:
        """Follow the state until cancelled, so that start times do not depend on when somebody asks."""
        while True:
            started_s = time.monotonic()
            world = self._manager.world
            await self.analyze_resources()
            if self._manager.ready and is_small_state(world):
                self.update()
            elif self._manager.ready or outage_checks_of(self._manager):
                await self.update_in_thread()
            pause_s = min(MAX_PAUSE_S, PAUSE_FACTOR * (time.monotonic() - started_s))
            await asyncio.sleep(max(until_tick_s(UPDATE_EVERY_S), pause_s))

    async def analyze_resources(self) -> None:
        """Update the findings, if the state is loaded and its resources have changed."""
        async with self._analysis_lock:
            world = self._manager.world
            if self._manager.ready and world.documents is not self._analyzed_documents:
                self._findings = await asyncio.to_thread(routing_findings, world)
                self._analyzed_documents = world.documents

    @property
    def latest(self) -> list[Incident]:
        """The list that was last computed."""
        return list(self._incidents)

    def update(self, database: Database | None = None) -> list[Incident]:
        """Return the current list. In a very large fleet, that may be the last one that `run` computed."""
        if time.monotonic() < self._reuse_until:
            return list(self._incidents)
        return self._compute(self._manager.world, self._manager.plan, self._facts(database))

    async def update_in_thread(
        self, database: Database | None = None, executor: Executor | None = None
    ) -> list[Incident]:
        """Return the list of the current planning cycle, without blocking the event loop."""
        # A large state waits only for its first analysis. `run` paces the later ones.
        if self._analyzed_documents is None or is_small_state(self._manager.world):
            await self.analyze_resources()
        inputs = self._manager.world, self._manager.plan, self._facts(database)
        return await asyncio.get_running_loop().run_in_executor(executor, self._compute, *inputs)

    async def of_service(self, key: ServiceKey, executor: Executor) -> list[Incident]:
        """Return one service's current incidents, also those that the list has folded."""
        await self.update_in_thread(executor=executor)
        return await asyncio.get_running_loop().run_in_executor(executor, self._select, key)

    def _select(self, key: ServiceKey) -> list[Incident]:
        with self._lock:
            assert self._inputs is not None
            incidents, inputs = self._unfolded, self._inputs
        return incidents_of_service(incidents, key, *inputs)

    def _compute(self, world: World, plan: RoutingPlan, facts: LocalProcessHealth) -> list[Incident]:
        with self._lock:
            last_inputs = self._inputs
            if (
                last_inputs is None
                or last_inputs[0] is not world
                or last_inputs[1] is not plan
                or last_inputs[2] != facts
            ):
                if last_inputs and last_inputs[1] is not plan:
                    self._removed_hosts = remember_removed_hosts(self._removed_hosts, last_inputs[1], plan)
                    self._unexported_hosts = remember_unexported_hosts(
                        self._unexported_hosts, self._removed_hosts, last_inputs[0], world
                    )
                with_history = replace(
                    facts,
                    previous_incidents=self._unfolded,
                    service_by_removed_host=self._removed_hosts,
                    unexported_hosts=self._unexported_hosts,
                )
                self._unfolded = compute_incidents(world, plan, with_history)
                self._incidents = fold_excess(self._unfolded)
                self._inputs = world, plan, facts
                is_large = len(plan.services) * len(plan.clusters) > LARGE_FLEET
                self._reuse_until = time.monotonic() + MAX_REUSE_S if is_large else 0.0
            return list(self._incidents)

    def _facts(self, database: Database | None) -> LocalProcessHealth:
        manager = self._manager
        database = database or manager.database()
        return replace(
            manager.quorum_facts(),
            process_name=manager.name,
            unix_time_s=float(round(time.time())),
            state_age_s=round(manager.state_age_s()),
            is_etcd_connected=manager.connected,
            has_loaded_state=manager.ready,
            etcd_shortage=etcd_shortage(database),
            is_etcd_auth_disabled=bool(database and database.auth_disabled),
            etcd_endpoint=next(iter(endpoints_with_users(manager.store)), ""),
            outage_checks=outage_checks_of(manager),
            errors=manager.faults(),
            forecast_alerts=manager.forecast_alerts(),
            answers_differing_from_plan=manager.local_answers(),
            resource_findings=self._findings,
            recent_changes=manager.recent_changes(),
        )


def current_activity(manager: Manager, incidents: Sequence[Incident]) -> list[Activity]:
    """Return the rollouts, drains and drills that run as planned."""
    facts = LocalProcessHealth(
        unix_time_s=time.time(), state_age_s=manager.state_age_s(), previous_incidents=incidents
    )
    return compute_activity(manager.world, facts)


class FleetMetrics:
    """A Prometheus collector for cluster state, read from this process's plan at scrape time."""

    def __init__(self, manager: Manager, tracker: IncidentTracker) -> None:
        self._manager = manager
        self._tracker = tracker

    def collect(self) -> Iterator[Metric]:
        """Yield the gauges for active clusters, their listeners, and failing or shut-down services."""
        silent = GaugeMetricFamily(
            "gtm_cluster_silent", "1 while an active cluster's heartbeat is missing", labels=["cluster"]
        )
        out = GaugeMetricFamily(
            "gtm_cluster_out",
            "1 while an active cluster's listener is unreachable and out of rotation",
            labels=["cluster", "side"],
        )
        for name, verdict in self._manager.plan.clusters.items():
            if not verdict.active:
                continue
            silent.add_metric([name], verdict.liveness is not Liveness.FRESH)
            for side in Side:
                is_out = verdict.liveness is Liveness.LOST or side in verdict.sides_out
                out.add_metric([name, side.value], is_out)
        fails_open = GaugeMetricFamily(
            "gtm_service_fails_open",
            "1 while a service has no cluster in rotation and fails open; otherwise absent",
            labels=["service"],
        )
        for service in services_failing_open(self._manager.plan):
            fails_open.add_metric([service], 1)
        shut_down = GaugeMetricFamily(
            "gtm_service_shut_down",
            "1 while a service's calls fail after a change with --intended; otherwise absent. "
            "Only a manager sees a rollback of that change",
            labels=["gtm_service"],
        )
        for service in services_shut_down(
            self._manager.world, self._manager.plan, self._manager.recent_changes()
        ):
            shut_down.add_metric([service], 1)
        yield from (silent, out, fails_open, shut_down)
        yield from readiness_metrics(self._manager)
        yield from incident_metrics(self._tracker.update())
