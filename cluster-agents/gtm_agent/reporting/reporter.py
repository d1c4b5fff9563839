# SPDX-License-Identifier: Apache-2.0
"""Builds the cluster's records: profile, trust bundle, service reports and gateway statuses.

gtm_agent.reporting.etcd_writer decides when they are written.
"""

import math
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass

from msgspec import UNSET
from msgspec.structs import replace

from gtm.identity.trust_bundle import Bundle, render_bundle
from gtm.model.endpoint_labels import EndpointLabels
from gtm.model.errors import RecordError, WireError
from gtm.model.ids import ServiceKey, Side
from gtm.model.report import ClusterProfile, Gateway, GatewayStatus, Served, ServiceReport
from gtm.model.single_active import GateReport
from gtm.store import keys
from gtm.store.codec import decode, encode
from gtm.xds.resources.names import ROUTES_BY_HOST
from gtm_agent.addresses.load_balancers import ExternalLoadBalancerTracker
from gtm_agent.gateways.replica_set import GatewayReplicas
from gtm_agent.gateways.session import ServicesByListener
from gtm_agent.health.gateway_checks import unsupported_check
from gtm_agent.health.observer import ObservedService
from gtm_agent.health.summary import ready_endpoints, summarize
from gtm_agent.reporting._labels import LabelReporter
from gtm_agent.reporting.etcd_writer import ReportPublisher

_URGENT_AFTER_SWITCHOVER_S = 5.0
"""A switchover uses up the deferred writes, but a recovery's next `move` waits for synced gateways."""

_ServicesByGateway = dict[str, frozenset[ServiceKey] | None]
"""The services that each gateway has routes for. None means all services."""


@dataclass(frozen=True, slots=True, kw_only=True)
class _GatewayHealth:
    """The gateways that pass and that fail the agent's own check, by listener."""

    healthy: dict[Side, _ServicesByGateway]
    failing: dict[Side, _ServicesByGateway]


class ClusterReporter:
    """Passes the desired records to the publisher. `own_gateways_for_region` returns the gateways with their
    addresses, and `balancers` tracks external load balancers.
    """

    def __init__(
        self,
        cluster: str,
        own_gateways_for_region: Callable[[str], tuple[Gateway, ...]],
        replicas_by_gateway: Mapping[str, GatewayReplicas],
        is_listener_up: Callable[[str, Side], bool],
        observed_services: Callable[[], Mapping[ServiceKey, ObservedService]],
        balancers: ExternalLoadBalancerTracker,
        publisher: ReportPublisher,
        gate_reports: Callable[[], Mapping[ServiceKey, GateReport]] = dict,
        monotonic_s: Callable[[], float] = lambda: math.inf,
        unix_time_s: Callable[[], float] = lambda: 0.0,
        *,
        base_profile: Callable[[], ClusterProfile] = ClusterProfile,
    ) -> None:
        self._base_profile = base_profile
        self._monotonic_s = monotonic_s
        self._unix_time_s = unix_time_s
        self._gate_reports = gate_reports
        self._cluster = cluster
        self._services_prefix = keys.service_report(cluster, ServiceKey("", "")).rstrip("/") + "/"
        self._gateways_in_region = own_gateways_for_region
        self._previous_gateways: tuple[Gateway, ...] = ()
        self._routes_by_host: dict[str, bool] = {}
        self._replicas = replicas_by_gateway
        self._is_listener_up = is_listener_up
        self._observed_services = observed_services
        self._balancers = balancers
        self._publisher = publisher
        self._region = ""
        self._subsets: Mapping[ServiceKey, Mapping[str, Mapping[str, str]]] = {}
        self._served: dict[ServiceKey, Served] = {}
        self._last_gateway_health = _GatewayHealth(healthy={}, failing={})
        self._failing_at_start: dict[Side, _ServicesByGateway] = {listener: {} for listener in Side}
        self._statuses: dict[str, GatewayStatus] = {}
        self._gate_changes: dict[ServiceKey, str] = {}
        self._urgent_until_s = 0.0
        self._shard_counts: dict[ServiceKey, int] = {}
        self._labels = LabelReporter(cluster)

    def set_region(self, region: str) -> None:
        """Set the cluster's region and republish the records that contain it."""
        if region != self._region:
            self._region = region
            self.publish_profile()
            self.publish_services(self._observed_services())

    def set_subsets(
        self, subset_labels_by_service: Mapping[ServiceKey, Mapping[str, Mapping[str, str]]]
    ) -> None:
        """Set the subset labels of each service and republish the services whose subsets changed."""
        before, self._subsets = self._subsets, subset_labels_by_service
        changed = {
            key
            for key in {*before, *subset_labels_by_service}
            if before.get(key) != subset_labels_by_service.get(key)
        }
        self.publish_services(sorted(changed & self._observed_services().keys()))

    def publish_profile(self) -> None:
        """Publish the cluster's gateways. A gateway without a known address keeps its previous one."""
        discovered = self._gateways_in_region(self._region)
        names = {gateway.name for gateway in discovered}
        last_known = tuple(
            gateway
            for gateway in self._previous_gateways
            if gateway.name in self._replicas and gateway.name not in names
        )
        own = tuple(map(self._with_capabilities, discovered + last_known))
        gateways = own + self._balancers.gateways(self._region)
        self._publisher.want(
            keys.profile(self._cluster), encode(replace(self._base_profile(), gateways=gateways))
        )

    def _with_capabilities(self, gateway: Gateway) -> Gateway:
        if gateway.name not in self._replicas:
            return gateway
        # A change updates listeners in the whole fleet, so a disconnected gateway keeps its value.
        if connected := self._replicas[gateway.name].extensions.values():
            self._routes_by_host[gateway.name] = any(ROUTES_BY_HOST in extensions for extensions in connected)
        return replace(gateway, routes_by_host=self._routes_by_host.get(gateway.name) or UNSET)

    def publish_bundle(self, bundle: Bundle) -> None:
        with suppress(WireError):  # The heartbeat reports a root whose key no bundle can hold.
            self._publisher.want(keys.bundle(self._cluster), render_bundle(bundle).encode())

    def publish_services(self, changed_services: Iterable[ServiceKey]) -> None:
        observed_services = self._observed_services()
        gateway_health = self._gateway_health()
        has_gateways = any(gateway_health.healthy.values()) or any(gateway_health.failing.values())
        for key in changed_services:
            observed = observed_services.get(key)
            report_key = keys.service_report(self._cluster, key)
            self._publish_endpoints(key, observed)
            if observed is None:
                self._served.pop(key, None)
                self._gate_changes.pop(key, None)
                self._labels.forget(key)
                self._publisher.drop(report_key)
                continue
            served = self._served[key] = self._served_by(key, observed, gateway_health)
            subsets = self._subsets.get(key, {})
            report = summarize(
                observed.service, observed.evaluated_endpoints, served, self._region, subsets, self._cluster
            )
            is_proxied = has_gateways and not observed.service.has_only_hosts
            labels = self._labels.describe(observed.service, self._region) if is_proxied else EndpointLabels()
            report = replace(report, labels=labels)
            if any(port.protocol == "TCP" for port in report.ports) or key in self._gate_reports():
                report = replace(report, unsupported_check=unsupported_check(observed.service) or UNSET)
            if gate := self._gate_reports().get(key):
                report = replace(report, gate=gate)
                if self._gate_changes.get(key, gate.change_id) != gate.change_id:
                    self._urgent_until_s = self._monotonic_s() + _URGENT_AFTER_SWITCHOVER_S
                self._gate_changes[key] = gate.change_id
            self._publisher.want(report_key, encode(report))

    def _publish_endpoints(self, key: ServiceKey, observed_service: ObservedService | None) -> None:
        """Publish a headless service's ready endpoints and delete surplus shards."""
        headless = observed_service is not None and observed_service.service.headless
        shards = (
            ready_endpoints(observed_service.evaluated_endpoints)
            if observed_service is not None and headless
            else ()
        )
        for number, shard in enumerate(shards):
            self._publisher.want(keys.endpoints(self._cluster, key, str(number)), encode(shard))
        for number in range(len(shards), self._shard_counts.get(key, 0)):
            self._publisher.drop(keys.endpoints(self._cluster, key, str(number)))
        self._shard_counts[key] = len(shards)

    def publish_gateways(self, received_assignment_version: str = "") -> None:
        """Publish the gateway statuses, and the reports of services whose gateways changed."""
        self.publish_profile()
        for name, replicas in self._replicas.items():
            status = replace(replicas.status, assignment=received_assignment_version)
            previous = self._statuses.get(name)
            # Digest changes are usually informational, so they are not urgent.
            is_urgent = previous is None or (status.connected, status.nacks) != (
                previous.connected,
                previous.nacks,
            )
            if status.applied_digest == status.wanted_digest and self._monotonic_s() < self._urgent_until_s:
                is_urgent = True
            self._statuses[name] = status
            self._publisher.want(
                keys.gateway_status(self._cluster, name), encode(status), is_urgent=is_urgent
            )
        gateway_health = self._gateway_health()
        if gateway_health != self._last_gateway_health:
            self._last_gateway_health = gateway_health
            self.publish_services(
                [
                    key
                    for key, observed in self._observed_services().items()
                    if self._served_by(key, observed, gateway_health) != self._served.get(key)
                ]
            )

    def has_stored_services(self) -> bool:
        """Return whether etcd holds a service report of this cluster."""
        return any(key.startswith(self._services_prefix) for key in self._publisher.stored())

    def restore(self) -> None:
        """Restore the previous run's gateway addresses and served services from etcd."""
        served: dict[ServiceKey, Served] = {}
        prefix = self._services_prefix
        for etcd_key, value in self._publisher.stored().items():
            if etcd_key != keys.profile(self._cluster) and not etcd_key.startswith(prefix):
                continue
            try:
                report = decode(etcd_key, value)
            except RecordError:
                continue
            if isinstance(report, ClusterProfile):
                self._previous_gateways = report.gateways
                self._routes_by_host = {entry.name: entry.routes_by_host is True for entry in report.gateways}
            if isinstance(report, ServiceReport):
                service = ServiceKey.parse(etcd_key.removeprefix(prefix))
                served[service] = report.served
                self._labels.restore(service, report, self._publisher.listed_revision)
        self._served = {
            key: each for key, each in served.items() if each.ingress_failed_at_s or each.public_failed_at_s
        }
        self._balancers.restore({key: served[key].public for key in served}, self._previous_gateways)
        for name, replicas in self._replicas.items():
            self._failing_at_start[Side.INGRESS][name] = frozenset(
                key for key in served if name in (served[key].failing_ingress or ())
            )
            self._failing_at_start[Side.PUBLIC][name] = frozenset(
                key for key in served if name in (served[key].failing_public or ())
            )
            ingress = frozenset(key for key in served if name in served[key].ingress)
            public = frozenset(key for key in served if name in served[key].public)
            replicas.restore_serving(ServicesByListener(ingress=ingress, public=public))

    def _served_by(
        self, key: ServiceKey, observed_service: ObservedService, gateways: _GatewayHealth
    ) -> Served:
        service = observed_service.service
        served = Served(
            ingress=_serving(gateways.healthy[Side.INGRESS], key),
            public=_serving(gateways.healthy[Side.PUBLIC], key),
            failing_ingress=_serving(gateways.failing[Side.INGRESS], key) or UNSET,
            failing_public=_serving(gateways.failing[Side.PUBLIC], key) or UNSET,
        )
        # An Ingress without an address does not displace the local gateways.
        if service.load_balancers is not None and (self._balancers.names(key) or service.has_only_hosts):
            served = replace(served, public=self._balancers.names(key), failing_public=UNSET)
        if service.has_only_hosts:
            served = replace(served, ingress=(), failing_ingress=UNSET)
        return _with_failure_times(served, self._served.get(key, served), self._unix_time_s())

    def _gateway_health(self) -> _GatewayHealth:
        # External gateways report nothing. By contract they serve every exported service.
        external = [gateway for gateway in self._gateways_in_region("") if gateway.name not in self._replicas]
        health = _GatewayHealth(healthy={}, failing={})
        for listener in Side:
            serving: _ServicesByGateway = {
                name: replicas.serving.of(listener) for name, replicas in self._replicas.items()
            }
            serving |= {gateway.name: None for gateway in external if getattr(gateway.ports, listener.value)}
            healthy = {name: serving[name] for name in serving if self._is_listener_up(name, listener)}
            failing = {name: serving[name] for name in serving if name not in healthy}
            # A gateway that has stalled since before this agent started cannot confirm its services.
            self._failing_at_start[listener] = {
                name: services
                for name, services in self._failing_at_start[listener].items()
                if not serving[name] and not self._replicas[name].is_synced
            }
            health.healthy[listener] = healthy
            health.failing[listener] = failing | self._failing_at_start[listener]
        return health


def _with_failure_times(served: Served, previous: Served, now_s: float) -> Served:
    if served.failing_ingress and not served.ingress:
        served = replace(served, ingress_failed_at_s=previous.ingress_failed_at_s or round(now_s, 3))
    if served.failing_public and not served.public:
        served = replace(served, public_failed_at_s=previous.public_failed_at_s or round(now_s, 3))
    return served


def _serving(services_by_gateway: _ServicesByGateway, key: ServiceKey) -> tuple[str, ...]:
    return tuple(
        sorted(name for name, services in services_by_gateway.items() if services is None or key in services)
    )
