# SPDX-License-Identifier: Apache-2.0
"""Combines declared services with probe results, for the gateways and the reports.

The observer waits until every initial endpoint has been probed once, so that a restarted agent does not
report partial state.
"""

import asyncio
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol

import structlog
from msgspec import UNSET
from prometheus_client import CollectorRegistry

from gtm.identity.sources.svid_files import IdentityFiles
from gtm.model.ids import ServiceKey
from gtm.model.interception import LeaderCheckPort
from gtm.model.server_certificate import OverdueServerCertificate
from gtm.monitor.checks.resolver import Resolver
from gtm.monitor.checks.settings import CheckSettings
from gtm.xds.resource import ENDPOINT, Resource, XdsSnapshot
from gtm.xds.resources.single_active import Decisions, update_decisions
from gtm_agent.health._host_names import EndpointResolver
from gtm_agent.health._leader_check import (
    admit_unchecked,
    can_identify_leader,
    evaluate_leaders,
    leader_sockets,
)
from gtm_agent.health._new_servers import NewServers, new_server_alerts
from gtm_agent.health._saved_addresses import SavedAddresses
from gtm_agent.health.summary import EvaluatedEndpoint, evaluate_endpoints
from gtm_agent.probes.prometheus import AgentPrometheusClient
from gtm_agent.probes.scheduler import INITIAL_SPREAD_S, ProbeScheduler
from gtm_agent.services import DiscoveredService, DiscoveredServices

_log = structlog.get_logger()

SETTLE_TIMEOUT_S = 10.0


class ServiceDiscoverySource(Protocol):
    async def run(self, on_services: Callable[[DiscoveredServices], None]) -> None:
        """Call `on_services` with the initial services and after every change. Never returns."""
        ...

    def want_labels(self) -> None:
        """Start including endpoint labels, because subsets select by them."""
        ...


@dataclass(frozen=True, slots=True)
class ObservedService:
    """A service and the health of its endpoints."""

    service: DiscoveredService
    evaluated_endpoints: tuple[EvaluatedEndpoint, ...]


class HealthObserver:
    """Calls `on_change` with the services whose health changed, once per event loop iteration. A changed
    service that is missing from `observed_services` has been withdrawn.
    """

    def __init__(
        self,
        source: ServiceDiscoverySource,
        on_change: Callable[[frozenset[ServiceKey]], None],
        registry: CollectorRegistry,
        prometheus: AgentPrometheusClient,
        check_settings: CheckSettings | None = None,
        state_dir: Path | None = None,
        resolver: Resolver | None = None,
        identity: IdentityFiles | None = None,
    ) -> None:
        self._resolver = EndpointResolver(
            self._on_services,
            SavedAddresses(state_dir and state_dir / "endpoint-addresses.json"),
            (check_settings or CheckSettings()).allowed_networks,
            resolver or Resolver(),
        )
        self._leaders = SavedAddresses(state_dir and state_dir / "leaders.json")
        self._new_servers = NewServers(state_dir and state_dir / "passed-servers.json")
        self._single_active: frozenset[ServiceKey] | None = None
        self._decisions: Decisions = {}
        self._load_assignments: Mapping[str, Resource] = {}
        self._source = source
        self._on_change = on_change
        self._scheduler = ProbeScheduler(self._mark_dirty, registry, prometheus, check_settings, identity)
        self._services: DiscoveredServices = {}
        self._observed: dict[ServiceKey, ObservedService] = {}
        self._dirty_services: set[ServiceKey] = set()
        self._unreported: set[ServiceKey] = set()
        """The changed services for which `on_change` has not returned yet."""
        self._is_probing = self._has_results = False
        self._services_received = asyncio.Event()
        self._probed = asyncio.Event()
        self.settled = asyncio.Event()

    @property
    def observed_services(self) -> Mapping[ServiceKey, ObservedService]:
        """Return all known services. The result is empty until `settled` is set."""
        return self._observed

    def overdue_certificates(self) -> list[OverdueServerCertificate]:
        return self._scheduler.overdue_certificates()

    def alerts(self) -> list[str]:
        """Return alerts for failing Prometheus probes, unresolved host names and failing new servers."""
        alerts = [*self._scheduler.alerts(), *self._resolver.alerts()]
        for key, observed in self._observed.items():
            if observed.service.servers_report:
                alerts += new_server_alerts(key, observed.evaluated_endpoints)
        return alerts

    def set_assignment(self, assignment: XdsSnapshot) -> None:
        """Take the single-active services from an assignment. Call this before any gate can open."""
        before = self._decisions
        self._decisions = update_decisions(before, self._load_assignments, assignment.of(ENDPOINT))
        self._dirty_services.update(key for key, new in self._decisions.items() if new != before.get(key))
        self._load_assignments = assignment.of(ENDPOINT)
        self.set_single_active(self._decisions)

    def may_be_single_active(self, service: ServiceKey) -> bool:
        return self._single_active is None or service in self._single_active

    def leader_check_ports(self) -> Iterator[LeaderCheckPort]:
        """Yield the ports that only leader checks use. No other check passes through a sidecar."""
        for key, service in self._services.items():
            port = service.probe.port if service.probe and service.probe.reads_response else 0
            if port and self.may_be_single_active(key):
                endpoints = service.endpoints
                if not any(port in service.target_ports(endpoint).values() for endpoint in endpoints):
                    labels = frozenset(frozenset(endpoint.labels.items()) for endpoint in endpoints)
                    yield LeaderCheckPort(service=key, port=port, endpoint_labels=labels)

    def set_single_active(self, services: Iterable[ServiceKey]) -> None:
        """Name the services whose check selects a leader, and evaluate them before returning."""
        before, self._single_active = self._single_active, frozenset(services)
        if before != self._single_active:
            self._dirty_services |= self._single_active.symmetric_difference(before or ())
            self._update_probes(self._services)
        if self._has_results:
            self._flush()

    async def run(self) -> None:
        """Run `run_source` and `run_probes` until cancelled, or until one of them raises."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self.run_source())
            await self.run_probes()

    async def run_source(self) -> None:
        """Follow the declared services until cancelled. While this is down, the last ones stay in effect."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._resolver.run())
            group.create_task(self._leaders.run())
            group.create_task(self._new_servers.run())
            await self._source.run(self._resolver.update)

    async def run_probes(self) -> None:
        """Probe until cancelled. After a restart, the last results apply until there are new ones."""
        self._scheduler.update({})
        async with self._scheduler:
            try:
                self._is_probing = True
                self._update_probes(self._services)
                await self._settle()
                while True:
                    await self._probed.wait()
                    self._probed.clear()
                    self._flush()
            finally:
                self._is_probing = self._has_results = False

    async def _settle(self) -> None:
        await self._services_received.wait()  # no timeout: previous reports stay in effect
        timeouts = [service.probe.timeout_s for service in self._services.values() if service.probe]
        timeout_s = min(SETTLE_TIMEOUT_S, INITIAL_SPREAD_S + max(timeouts, default=0.0) + 1.0)
        try:
            async with asyncio.timeout(timeout_s):
                while self._scheduler.undecided_count:
                    self._probed.clear()
                    await self._probed.wait()
        except TimeoutError:
            _log.warning("started_half_known", undecided=self._scheduler.undecided_count)
        self.settled.set()
        self._has_results = True
        # Notify even if there are no services, because that is also a result.
        self._dirty_services.update(self._services)
        self._flush(notify_if_unchanged=True)

    def _on_services(self, services: DiscoveredServices) -> None:
        before = self._services
        # Sources reuse unchanged objects, so an identity check skips most comparisons.
        changed = {
            key
            for key, service in services.items()
            if (known := before.get(key)) is not service and known != service
        }
        changed |= before.keys() - services.keys()
        self._update_probes(services)
        self._services = services
        self._new_servers.keep_only(key for key, service in services.items() if service.servers_report)
        self._services_received.set()
        self._dirty_services |= changed
        if self._has_results:
            self._flush()

    def _update_probes(self, services: DiscoveredServices) -> None:
        if self._is_probing:
            # The first assignment can make any service single-active, and must find its results ready.
            self._scheduler.update(services, services if self._single_active is None else self._single_active)

    def _mark_dirty(self, service: ServiceKey) -> None:
        self._dirty_services.add(service)
        self._probed.set()

    def _flush(self, *, notify_if_unchanged: bool = False) -> None:
        """Report the touched services that changed. After an error, the next call reports them."""
        self._unreported.update(key for key in self._dirty_services if self._reevaluate(key))
        self._dirty_services.clear()
        if self._unreported or notify_if_unchanged:
            self._on_change(frozenset(self._unreported))
            self._unreported.clear()

    def _reevaluate(self, key: ServiceKey) -> bool:
        before = self._observed.get(key)
        service = self._services.get(key)
        if service is None:
            self._observed.pop(key, None)
            self._forget_leaders(key)
            return before is not None
        evaluated = self._evaluate(service)
        if evaluated is None:
            return False
        after = ObservedService(service, evaluated)
        self._observed[key] = after
        return after != before

    def _evaluate(self, service: DiscoveredService) -> tuple[EvaluatedEndpoint, ...] | None:
        key, status = service.key, self._scheduler.status
        decision = self._decisions.get(key)
        is_manual = decision and not decision.follows_health_check and decision.active.candidates is UNSET
        has_check = service.has_invalid_probe or (
            can_identify_leader(service) if is_manual else service.probe
        )
        if not (has_check and key in (self._single_active or ())):
            if self._single_active is not None:
                self._forget_leaders(key)
            results = evaluate_endpoints(service, status)
            return None if results is None else self._new_servers.mark(service, results)
        evaluated = evaluate_leaders(service, status, self._leaders.get(str(key)))
        leaders = leader_sockets(evaluated)
        self._leaders.set(str(key), leaders)
        if leaders:
            self._leaders.set(_last_passed(key), leaders)
        if decision and is_manual and decision.is_local and not self._leaders.get(_last_passed(key)):
            # An operator chose this cluster, so a check that has never worked here must not close it.
            return tuple(admit_unchecked(service, result) for result in evaluated)
        return evaluated

    def _forget_leaders(self, key: ServiceKey) -> None:
        for name in (str(key), _last_passed(key)):
            self._leaders.set(name, ())


def _last_passed(key: ServiceKey) -> str:
    """Name the saved entry that keeps a service's last leaders after they have failed."""
    return f"{key} last passed"
