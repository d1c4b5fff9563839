# SPDX-License-Identifier: Apache-2.0
"""Reports where Kubernetes settings limit interception: in Service events, and to `gtm doctor`."""

import asyncio
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from datetime import UTC, datetime

import structlog

from gtm.kubernetes.client import CONFLICT, UNREACHABLE, KubernetesApi, KubernetesApiError
from gtm.kubernetes.objects import KubernetesObject
from gtm.model.ids import ServiceKey
from gtm.model.interception import INTERCEPT, ExportedKubernetesService
from gtm.model.vote import NetworkPolicyConflict
from gtm.xds.resource import SIDECAR, XdsSnapshot
from gtm.xds.sidecar.injected_service import injected_resource_name
from gtm.xds.sidecar.interception import InterceptedServices, intercepted_services
from gtm.xds.sidecar.service_ports import ServicePortResources, service_ports
from gtm_agent.kubernetes.events import KubeEventSubject, warning_event
from gtm_agent.sidecars.network_policy._direct_access import direct_access, unknown_access
from gtm_agent.sidecars.network_policy.findings import caller_conflicts, service_conflict
from gtm_agent.sidecars.network_policy.network import ClusterNetwork
from gtm_agent.sidecars.network_policy.watch import NetworkWatch
from gtm_agent.sources.kubernetes.source import KubernetesSource

_log = structlog.get_logger()

_INTERVAL_S = 5.0
_IDLE_FACTOR = 20
"""The reporter pauses this many times as long as it worked, because a large cluster always has changes."""
_EVENT_INTERVAL_S = 600.0
"""Kubernetes deletes events after an hour, so the reporter creates them again."""
_MAX_REPORTED = 5
"""Every heartbeat carries the conflicts."""
_UNREADABLE = NetworkPolicyConflict(
    problem="the agent cannot read NetworkPolicies, so one may break intercepted calls or be bypassed",
    fix="upgrade the agent's chart, or let the agent list and watch networkpolicies, namespaces and pods",
)

_Event = tuple[ServiceKey, str]


class InterceptionReporter:
    """Keeps the first few NetworkPolicy conflicts in `conflicts`."""

    def __init__(self, api: KubernetesApi, source: KubernetesSource, network: NetworkWatch) -> None:
        self._api = api
        self._source = source
        self._network = network
        self._inputs: object = None
        self._event_due_s: dict[_Event, float] = {}
        self.conflicts: tuple[NetworkPolicyConflict, ...] = ()

    async def run(self, current_assignment: Callable[[], XdsSnapshot | None]) -> None:
        while True:
            started_s = time.monotonic()
            if (assignment := current_assignment()) is not None:
                await self.update(assignment)
            pause_s = _INTERVAL_S + _IDLE_FACTOR * (time.monotonic() - started_s)
            await self.write_events()
            await asyncio.sleep(pause_s)

    async def update(self, assignment: XdsSnapshot) -> None:
        network, is_rejected = self._network.current(), self._network.is_rejected
        intercepted = intercepted_services(assignment, self._source.cluster_services())
        service_types = {
            port.service: service.spec.type
            for port in intercepted.identity_ports
            if injected_resource_name(port.service) in assignment.of(SIDECAR)
            and (service := self._source.service(port.service))
        }
        if service_types:
            self._network.want_pods()
        if network is None or self._inputs == (intercepted, network, is_rejected, service_types):
            return
        events, conflicts = await asyncio.to_thread(find_limits, intercepted, network, service_types)
        self._inputs = (intercepted, network, is_rejected, service_types)
        self._event_due_s = {event: self._event_due_s.get(event, 0.0) for event in events}
        if omitted := conflicts[_MAX_REPORTED:]:
            problem = f"NetworkPolicies have further conflicts with the gateways ({len(omitted)})"
            conflicts[_MAX_REPORTED:] = [NetworkPolicyConflict(problem=problem, fix="fix those above first")]
        self.conflicts = (_UNREADABLE,) if is_rejected else tuple(conflicts)

    async def write_events(self) -> None:
        now = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
        for (key, message), due_s in self._event_due_s.items():
            service = self._source.service(key)
            if service is None or due_s > time.monotonic():
                continue
            subject = KubeEventSubject("Service", key, service.metadata.uid)
            event = warning_event(subject, (message,), now, "InterceptionLimited")
            try:
                await self._api.create(f"/api/v1/namespaces/{key.namespace}/events", KubernetesObject, event)
            except KubernetesApiError as error:
                if error.code != CONFLICT:
                    _log.warning("event_not_written", service=str(key), message=message, reason=str(error))
            except UNREACHABLE:
                return
            self._event_due_s[key, message] = time.monotonic() + _EVENT_INTERVAL_S


def find_limits(
    intercepted: InterceptedServices, network: ClusterNetwork, service_types: Mapping[ServiceKey, str] = {}
) -> tuple[list[_Event], list[NetworkPolicyConflict]]:
    """Return the Services' events, and the NetworkPolicy conflicts."""
    events, conflicts, all_ports = [], [], []
    needs_identity = {(port.service, port.number) for port in intercepted.identity_ports}
    for service, packed in intercepted.services_with_resources:
        ports = list(service_ports(service, packed))
        identity_ports = [port for port in ports if (service.key, port.global_number) in needs_identity]
        ports = [port for port in ports if port.uses_gateways]
        events += [(service.key, message) for message in _service_messages(service, ports)]
        # Sidecars also reach a port with an identity as `gtm-NAME`, whatever its own Service says.
        ports = [port for port in ports if port.intercepted_ips(service) and port not in identity_ports]
        ports += identity_ports
        all_ports += [(service, port) for port in ports]
        found = [service_conflict(network, service, ports, identity_ports)] if network.gateways else []
        if identity_ports:
            found += direct_access(network, service, identity_ports, service_types.get(service.key, ""))
        for conflict in filter(None, found):
            conflicts.append(conflict)
            events.append((service.key, f"{conflict.problem}; run `gtm doctor` for the fix"))
    if network.gateways:
        conflicts.extend(caller_conflicts(network, all_ports, intercepted.identity_ports))
    external = sorted(key for key, kind in service_types.items() if kind == "ExternalName")
    conflicts += [unknown_access(key, "it is an ExternalName Service") for key in external]
    return events, conflicts


def _service_messages(
    service: ExportedKubernetesService, ports: Sequence[ServicePortResources]
) -> Iterator[str]:
    if any(port.is_single_active for port in ports) and not service.intercepted_cluster_ips:
        if service.opted_out_ips:
            yield f"annotation {INTERCEPT} is ignored, because the service has routing.singleActive"
        else:
            yield "calls to a headless Service bypass routing.singleActive; give clients a cluster IP"
    settings = " and ".join(service.kube_proxy_settings)
    for port in ports:
        if not (settings and port.intercepted_ips(service)):
            continue
        calls = f"calls from injected pods to port {port.number}"
        if port.requires_gateways:
            yield f"{calls} ignore {settings}, because a gtm policy requires the gateways"
        else:
            yield f"{calls} stay direct, without failover or mutual TLS, to honour {settings}"
