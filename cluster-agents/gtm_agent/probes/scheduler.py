# SPDX-License-Identifier: Apache-2.0
"""Schedules the agent's probes: endpoint checks, and a Prometheus query per service."""

import asyncio
import random
from collections.abc import Awaitable, Callable, Container
from contextlib import AsyncExitStack
from dataclasses import dataclass, replace
from functools import lru_cache, partial
from types import TracebackType
from typing import Self

import structlog
from prometheus_client import CollectorRegistry, Counter, Gauge

from gtm.health.hysteresis import UNKNOWN, ProbeState, next_probe_state
from gtm.identity.sources.svid_files import IdentityFiles
from gtm.model.document.health_check import CheckProtocol, HealthCheck
from gtm.model.ids import ServiceKey
from gtm.model.interception import is_port_intercepted
from gtm.model.server_certificate import OverdueServerCertificate
from gtm.monitor.checks.checker import AddressChecker, SharedCheckResources
from gtm.monitor.checks.local_errors import unexpected_errors_are_local
from gtm.monitor.checks.runner import CheckOutcomeLabel
from gtm.monitor.checks.scheduler import CheckScheduler
from gtm.monitor.checks.settings import CheckSettings
from gtm.monitor.checks.target import AddressHealth, CheckTarget, LocalCheckError
from gtm_agent.probes._sidecar_tls import SidecarTlsContexts
from gtm_agent.probes.prometheus import AgentPrometheusClient
from gtm_agent.probes.prometheus_result import NoData, ProbeInconclusive, evaluate_query_response
from gtm_agent.services import (
    WHOLE_SERVICE,
    DiscoveredEndpoint,
    DiscoveredServices,
    EndpointProbeStatus,
    ProbeKind,
    ProbeSpec,
    ServiceEndpointKey,
)

_log = structlog.get_logger()

INITIAL_SPREAD_S = 0.25
"""The first probes of new endpoints are spread evenly over this time, to avoid a burst."""
_UNDECIDED = EndpointProbeStatus(None)
USER_AGENT = "gtm-agent"
_PROTOCOLS: dict[ProbeKind, CheckProtocol] = {
    ProbeKind.HTTP: "HTTP",
    ProbeKind.TCP: "TCP",
    ProbeKind.GRPC: "GRPC",
}

RunEndpointCheck = Callable[[], Awaitable[str | None]]
"""Returns None on success, or a reason such as `HTTP 503`, `connect refused` or `timeout after 1.5s`. Raises
ProbeInconclusive or LocalCheckError if the check is inconclusive.
"""


@dataclass(slots=True)
class _PrometheusHealthProbe:
    spec: ProbeSpec
    task: asyncio.Task[None]
    state: ProbeState[bool] = UNKNOWN
    failure_reason: str = ""
    inconclusive_reason: str = ""
    last_query_unanswered: bool = False
    """Whether the last query got no usable response."""

    @property
    def status(self) -> EndpointProbeStatus:
        return EndpointProbeStatus(self.state.up, self.failure_reason, self.inconclusive_reason)


class ProbeScheduler:
    """Runs one probe for each endpoint of each probed service.

    It calls `on_change` on the event loop when an endpoint gets its first result or changes health. Use it as
    an async context manager: exiting cancels all probes, and a crashed probe task raises from the block.
    """

    def __init__(
        self,
        on_change: Callable[[ServiceKey], None],
        registry: CollectorRegistry,
        prometheus: AgentPrometheusClient,
        check_settings: CheckSettings | None = None,
        identity: IdentityFiles | None = None,
    ) -> None:
        self._sidecar_tls = SidecarTlsContexts(identity).current if identity else None
        self._on_change = on_change
        self._prometheus = prometheus
        self._group = asyncio.TaskGroup()
        self._stack = AsyncExitStack()
        self._queries: dict[ServiceEndpointKey, _PrometheusHealthProbe] = {}
        self._endpoints: dict[ServiceEndpointKey, EndpointProbeStatus] = {}
        self._checks = CheckScheduler[ServiceEndpointKey](
            check_settings or CheckSettings(),
            self._on_health_changed,
            on_outcome=self._count,
            first_check_within_s=INITIAL_SPREAD_S,
            user_agent=USER_AGENT,
        )
        self._results = Counter(
            "gtm_probe_results", "Finished probes of local endpoints", ["result"], registry=registry
        )
        Gauge("gtm_probe_endpoints", "Endpoints being probed", registry=registry).set_function(
            lambda: len(self._queries) + len(self._endpoints)
        )
        Gauge(
            "gtm_probe_unanswered",
            "Health checks without a current result: a Prometheus query without data, or a local error",
            registry=registry,
        ).set_function(lambda: sum(bool(status.inconclusive_reason) for status in self._statuses()))

    async def __aenter__(self) -> Self:
        self._stack.push_async_callback(self._prometheus.close)
        self._group = await self._stack.enter_async_context(asyncio.TaskGroup())
        await self._stack.enter_async_context(self._checks)
        return self

    async def __aexit__(
        self,
        error_type: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        for query in self._queries.values():
            query.task.cancel()
        self._queries.clear()
        self._endpoints.clear()
        await self._stack.__aexit__(error_type, error, traceback)

    def update(self, services: DiscoveredServices, through_sidecars: Container[ServiceKey] = ()) -> None:
        """Start and stop probes to match `services`. An endpoint keeps its state if its probe changes.

        The services in `through_sidecars` are also checked behind a sidecar, if the check reads a response.
        """
        query_specs: dict[ServiceEndpointKey, ProbeSpec] = {}
        targets: dict[ServiceEndpointKey, CheckTarget] = {}
        for service in services.values():
            if service.probe and service.probe.kind is ProbeKind.PROMETHEUS:
                query_specs[ServiceEndpointKey(service.key, WHOLE_SERVICE, 0)] = service.probe
            elif service.probe:
                probes_all = service.key in through_sidecars and service.probe.reads_response
                for endpoint in service.endpoints:
                    if probes_all or can_probe(service.probe, endpoint):
                        key = ServiceEndpointKey(service.key, endpoint.address, endpoint.port)
                        targets[key] = self._target(service.probe, key, endpoint)
        self._checks.update(targets)
        self._endpoints = {key: self._endpoints.get(key, _UNDECIDED) for key in targets}
        for key in self._queries.keys() - query_specs.keys():
            self._queries.pop(key).task.cancel()
        for key, spec in query_specs.items():
            query = self._queries.get(key)
            if query is None:
                self._queries[key] = _PrometheusHealthProbe(spec, self._start_prometheus_probe(key, spec))
            elif query.spec != spec:
                query.task.cancel()
                query.spec, query.task = spec, self._start_prometheus_probe(key, spec)

    def _target(self, spec: ProbeSpec, key: ServiceEndpointKey, endpoint: DiscoveredEndpoint) -> CheckTarget:
        target = check_target(spec, key)
        if name := endpoint.dns_name.rstrip("."):
            target = replace(target, default_host_header=f"{name}:{target.port}")
        return target if can_probe(spec, endpoint) else replace(target, sidecar_tls=self._sidecar_tls)

    def status(self, key: ServiceEndpointKey) -> EndpointProbeStatus | None:
        """Return the result for an endpoint or its whole service, or None if it is not probed."""
        query = self._queries.get(ServiceEndpointKey(key.service, WHOLE_SERVICE, 0))
        return query.status if query else self._endpoints.get(key)

    @property
    def undecided_count(self) -> int:
        """Return the number of endpoints without a first result."""
        return sum(status.up is None and not status.inconclusive_reason for status in self._statuses())

    def overdue_certificates(self) -> list[OverdueServerCertificate]:
        return self._checks.resources.certificates.overdue()

    def alerts(self) -> list[str]:
        """Return one alert for all queries that fail. It omits the reasons, which may quote a response."""
        services = sorted(
            str(key.service) for key, query in self._queries.items() if query.last_query_unanswered
        )
        if not services:
            return []
        others = f" and {len(services) - 1} more" if len(services) > 1 else ""
        names = services[0] + others
        return [f"cannot query Prometheus for the health of {names}; the last result stays in effect"]

    def _statuses(self) -> list[EndpointProbeStatus]:
        return [*self._endpoints.values(), *(query.status for query in self._queries.values())]

    def _count(self, outcome: CheckOutcomeLabel) -> None:
        self._results.labels("unanswered" if outcome == "local_error" else outcome).inc()

    def _on_health_changed(self, key: ServiceEndpointKey) -> None:
        before = self._endpoints.get(key)
        if before is None:
            return
        up, reason, inconclusive_reason, *_ = self._checks.results(key).get(key.address, AddressHealth())
        self._endpoints[key] = status = EndpointProbeStatus(up, "" if up else reason, inconclusive_reason)
        _log_transition(key, before.up, status)
        self._on_change(key.service)

    def _start_prometheus_probe(self, key: ServiceEndpointKey, spec: ProbeSpec) -> asyncio.Task[None]:
        return self._group.create_task(
            self._run_prometheus_probe(key, spec), name=f"probe {key.service} {key.address}:{key.port}"
        )

    async def _run_prometheus_probe(self, key: ServiceEndpointKey, spec: ProbeSpec) -> None:
        loop = asyncio.get_running_loop()
        due = loop.time() + random.uniform(0, min(INITIAL_SPREAD_S, spec.interval_s))  # noqa: S311
        while True:
            await asyncio.sleep(due - loop.time())
            try:
                with unexpected_errors_are_local(ProbeInconclusive):
                    failure = await check_query(self._prometheus, spec)
            except (ProbeInconclusive, LocalCheckError) as error:
                self._record_inconclusive(
                    key, spec, str(error), is_query_unanswered=not isinstance(error, NoData)
                )
            else:
                self._record_result(key, spec, failure)
            # Keep the phase so that probes stay spread out. An overrun skips the missed intervals.
            due = max(due + spec.interval_s, loop.time())

    def _record_inconclusive(
        self, key: ServiceEndpointKey, spec: ProbeSpec, reason: str, *, is_query_unanswered: bool
    ) -> None:
        """Record an inconclusive probe and keep the previous result."""
        self._results.labels("unanswered").inc()
        query = self._queries.get(key)
        if query is None or query.spec is not spec or query.inconclusive_reason == reason:
            return
        if not query.inconclusive_reason or (is_query_unanswered and not query.last_query_unanswered):
            _log.warning("probe_unanswered", service=str(key.service), held=query.state.up, reason=reason)
        query.inconclusive_reason, query.last_query_unanswered = reason, is_query_unanswered
        self._on_change(key.service)

    def _record_result(self, key: ServiceEndpointKey, spec: ProbeSpec, failure_reason: str | None) -> None:
        self._results.labels("failed" if failure_reason else "passed").inc()
        query = self._queries.get(key)
        if query is None or query.spec is not spec:
            return
        was_up, inconclusive_reason = query.state.up, query.inconclusive_reason
        if was_up is None:
            # A first network failure may be a lost packet, but a first query result is conclusive.
            query.state = ProbeState(failure_reason is None)
        else:
            query.state = next_probe_state(query.state, failure_reason is None, spec.thresholds)
        if inconclusive_reason:
            query.inconclusive_reason, query.last_query_unanswered = "", False
            _log.info("probe_answered_again", service=str(key.service))
        if query.state.up == was_up:
            if inconclusive_reason:
                self._on_change(key.service)
            return
        query.failure_reason = failure_reason or ""
        _log_transition(key, was_up, query.status)
        self._on_change(key.service)


def _log_transition(key: ServiceEndpointKey, was_up: bool | None, status: EndpointProbeStatus) -> None:
    if status.up != was_up and (was_up is not None or not status.up):
        endpoint = f"{key.address}:{key.port}" if key.address else "all"
        _log.info(
            "endpoint_turned",
            service=str(key.service),
            endpoint=endpoint,
            up=status.up,
            reason=status.failure_reason,
        )


def can_probe(spec: ProbeSpec, endpoint: DiscoveredEndpoint) -> bool:
    """Return whether the check bypasses any injected sidecar. If not, the pod's readiness decides.

    A sidecar accepts every TCP connection, and its policies may reject the agent, which is no workload.
    """
    uses_port = spec.kind not in {ProbeKind.ICMP, ProbeKind.PROMETHEUS}
    return not uses_port or not is_port_intercepted(endpoint.labels, spec.port or endpoint.port)


def check_target(spec: ProbeSpec, endpoint: ServiceEndpointKey) -> CheckTarget:
    """Return the check of one endpoint. The Host header defaults to its address and port."""
    address, port = endpoint.address, spec.port or endpoint.port
    authority = f"[{address}]:{port}" if ":" in address else f"{address}:{port}"
    check = spec.full_health_check or _health_check(spec)
    return CheckTarget(check, address, port, authority, rejection=spec.rejection)


@lru_cache(maxsize=4096)
def _health_check(spec: ProbeSpec) -> HealthCheck:
    """Convert a simple probe, which its own rules have validated."""
    return HealthCheck.model_construct(
        protocol=_PROTOCOLS[spec.kind],
        path=spec.path_service_or_query or "/",
        service=spec.path_service_or_query,
        interval=spec.interval_s,
        timeout=spec.timeout_s,
        rise=spec.thresholds.rise,
        fall=spec.thresholds.fall,
    )


async def check_query(prometheus: AgentPrometheusClient, spec: ProbeSpec) -> str | None:
    """Run a probe's query once and compare the result with its bounds."""
    status, body = await prometheus.query(spec.path_service_or_query, spec.timeout_s)
    return evaluate_query_response(status, body, spec.query_bounds)


def open_check(
    spec: ProbeSpec, endpoint: ServiceEndpointKey, stack: AsyncExitStack, prometheus: AgentPrometheusClient
) -> RunEndpointCheck:
    """Create a single check for an endpoint, with the default `checks` settings. `stack` closes it."""
    if spec.kind is ProbeKind.PROMETHEUS:
        return partial(check_query, prometheus, spec)
    check = AddressChecker(
        SharedCheckResources(CheckSettings(), USER_AGENT), check_target(spec, endpoint), endpoint.address
    )
    stack.callback(check.close)
    return check.run
