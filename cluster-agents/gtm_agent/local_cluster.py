# SPDX-License-Identifier: Apache-2.0
"""The agent's components that work without etcd: service discovery, health checks and the xDS servers.

The leader and a standby both run them.
"""

import asyncio
from collections.abc import Callable, Iterable, Iterator
from functools import partial

from msgspec import UNSET
from prometheus_client import CollectorRegistry

from gtm.model.ids import ServiceKey
from gtm.model.problem import Problem
from gtm.model.report import ClusterProfile
from gtm.model.server_certificate import OverdueServerCertificate
from gtm.model.vote import NetworkPolicyConflict
from gtm.runtime.supervision import Task
from gtm.xds.assigned_servers import assigned_servers
from gtm.xds.gateway.grpc_clients import GatewayEgressAddresses
from gtm.xds.gateway.localize import EndpointHealth, LocalEndpoint, read_subsets, select_endpoint
from gtm.xds.resource import CLUSTER, XdsSnapshot
from gtm.xds.resources.cluster.clusters import endpoint_selector_of, speaks_http
from gtm.xds.resources.cluster.response_windows import ResponseWindows
from gtm.xds.resources.names import is_local_cluster, service_of
from gtm.xds.server.load_reports import GatewayLoad
from gtm_agent.acme.certificates import AcmeCertificates
from gtm_agent.addresses.gateway import GatewayAddressTracker, egress_addresses
from gtm_agent.addresses.load_balancers import ExternalLoadBalancerTracker
from gtm_agent.certificates.https_redirects import HttpsRedirectTracker
from gtm_agent.certificates.status import CertificateStatusTracker
from gtm_agent.certificates.watcher import HostCertificateWatcher
from gtm_agent.components import open_importer, open_kubernetes, open_source
from gtm_agent.gateway_server import GatewayServer
from gtm_agent.gateways.assignment_cache import AssignmentCache
from gtm_agent.gateways.config_merger import ConfigMerger
from gtm_agent.gateways.gate_controller import GateController
from gtm_agent.gateways.grpc_xds import GrpcClientXdsServer
from gtm_agent.gateways.last_accepted import LastAcceptedStore
from gtm_agent.gateways.leader_orders import LeaderOrders
from gtm_agent.gateways.private_ranges import PrivateRangesWatcher
from gtm_agent.gateways.self_probe import SelfProbe
from gtm_agent.health._connect_probes import try_connect
from gtm_agent.health._ejected_ports import EjectedPorts
from gtm_agent.health._refused_ports import RefusedPorts
from gtm_agent.health.gateway_checks import GatewayChecks
from gtm_agent.health.observer import HealthObserver
from gtm_agent.health.secret_owners import SecretOwners
from gtm_agent.health.summary import EndpointHealthState
from gtm_agent.identities import AgentIdentityFiles
from gtm_agent.injection.missed_pods import MissedPodScanner
from gtm_agent.injection.webhook import InjectionWebhook
from gtm_agent.kubernetes.cluster_uid import read_cluster_uid
from gtm_agent.local_endpoints import local_endpoints
from gtm_agent.probes.link_monitor import LinkMonitor
from gtm_agent.probes.prometheus import AgentPrometheusClient
from gtm_agent.probes.round_trips import RoundTripMonitor
from gtm_agent.reporting.reporter import ClusterReporter
from gtm_agent.reporting.updates import ReportUpdates
from gtm_agent.settings import AgentSettings
from gtm_agent.sidecars.network_policy.network import ClusterNetwork
from gtm_agent.sidecars.network_policy.watch import NetworkWatch
from gtm_agent.sidecars.reporter import InterceptionReporter
from gtm_agent.sidecars.server import SidecarXdsServer
from gtm_agent.sources.kubernetes.source import KubernetesSource
from gtm_agent.sources.registered import RegisteredSource
from gtm_agent.sources.static import StaticSource
from gtm_agent.wasm.modules import WasmModuleProvider


class AgentLocalComponents:
    """Observes the cluster's endpoints and serves its gateways, sidecars and gRPC clients.

    Raises ConfigError if the settings or services are invalid.
    """

    def __init__(
        self, settings: AgentSettings, identities: AgentIdentityFiles, registry: CollectorRegistry
    ) -> None:
        self._settings = settings
        self.report_updates = updates = ReportUpdates()
        self.kubernetes = open_kubernetes(settings)
        self.source = source = open_source(settings, self.kubernetes, registry)
        self.secret_owners = self._open_secret_owners()
        self.is_identified = asyncio.Event()
        self.observer = self._open_observer(identities, registry)
        self.gateway_server = GatewayServer(
            settings,
            identities.cluster,
            lambda: self.observer.observed_services,
            self._on_gateways_changed,
            registry,
        )
        self.gates = self._open_gate_controller()
        self._last_accepted = LastAcceptedStore(settings.state_dir, self.gateway_server.replicas)
        self.merger = ConfigMerger(
            [gateway for gateway in settings.gateways if not gateway.external],
            self.gateway_server.replicas,
            identities.gateway,
            AssignmentCache(settings.state_dir),
            registry,
            WasmModuleProvider(settings.wasm, settings.checks.allowed_networks, settings.state_dir),
            allows_drill_faults=settings.drills.allows_gateway_faults,
        )
        self._certificates = self._open_certificate_watcher()
        self.certificate_status = self._open_certificate_status()
        self.https_redirects = self._open_https_redirects()
        self.acme = self._open_acme_certificates()
        self.private_ranges = self._open_private_ranges()
        self.link_probes = LinkMonitor(self.merger.set_unreachable_gateways, registry)
        self._round_trips = RoundTripMonitor(self._set_response_windows)
        self._refused_ports, self._ejected_ports = self._open_port_monitors()
        self.gateway_server.load_callbacks.append(self._on_load)
        find_service = source.service if isinstance(source, KubernetesSource) else lambda _: None
        self.gateway_addresses = GatewayAddressTracker(
            settings.gateways,
            find_service,
            self._on_addresses_changed,
            has_acme=bool(self.acme),
            has_host_certificates=bool(self._certificates),
        )
        self.balancers = ExternalLoadBalancerTracker(self._balancers_changed)
        self.self_probe = SelfProbe(
            settings.cluster,
            self.gateway_addresses.gateways,
            identities.control,
            identities.cluster,
            updates.gateways_changed,
            registry,
            gateways_with_sds_secret={gateway.name for gateway in settings.gateways if gateway.public_secret},
        )
        self.importer = open_importer(settings, self.kubernetes, source, registry)
        ready_addresses = source.addresses if isinstance(source, KubernetesSource) else lambda _: ()
        egress = partial(egress_addresses, settings.gateways, ready_addresses)
        self._grpc_clients = GrpcClientXdsServer(egress, self.gateway_server.egress_hosts, registry)
        self._sidecars = self._open_sidecar_server(identities, egress, registry)
        self._set_up_injection(identities)
        self._subset_clusters: object = None
        self._servers: dict[ServiceKey, str] | None = None
        if self.merger.assignment is not None:  # loaded from disk
            self._set_servers(self.merger.assignment)
            self.observer.set_assignment(self.merger.assignment)
            self.gates.set_assignment(self.merger.assignment)
            self._round_trips.set_assignment(self.merger.assignment)
            self._update_grpc_and_imports(self.merger.assignment)

    def _open_secret_owners(self) -> SecretOwners:
        """The operator writes a static service list, so its checks may name any secret.

        The validation of a Servers resource limits its check to the namespace's secrets.
        """
        settings, has_one_owner = self._settings, not isinstance(self.source, KubernetesSource)
        return SecretOwners(self.source, settings.checks, settings.state_dir, has_one_owner=has_one_owner)

    def _open_sidecar_server(
        self,
        identities: AgentIdentityFiles,
        egress: Callable[[], GatewayEgressAddresses],
        registry: CollectorRegistry,
    ) -> SidecarXdsServer | None:
        settings, source = self._settings, self.source
        if settings.sidecars is None:
            return None
        return SidecarXdsServer(
            settings.sidecars,
            settings.cluster,
            identities,
            self.kubernetes,
            egress,
            registry,
            get_exported_services=source.cluster_services if isinstance(source, KubernetesSource) else tuple,
            get_network=lambda: self._network.current() if self._network else ClusterNetwork(),
            get_imported_ips=source.imported_ips if isinstance(source, KubernetesSource) else lambda _: (),
            find_service=source.sidecar_service if isinstance(source, KubernetesSource) else lambda _: None,
            get_injected_pods=source.injected_pods if isinstance(source, KubernetesSource) else dict,
            get_leader_checks=self.observer.leader_check_ports,
            state_directory=settings.state_dir,
        )

    def _open_observer(self, identities: AgentIdentityFiles, registry: CollectorRegistry) -> HealthObserver:
        settings = self._settings
        prometheus = AgentPrometheusClient(settings.prometheus)
        observer = HealthObserver(
            self.secret_owners,
            self._on_health_changed,
            registry,
            prometheus,
            settings.checks,
            settings.state_dir,
            identity=identities.cluster if identities.cluster in identities.in_use else None,
        )
        if not settings.managers:
            observer.set_single_active(())
        return observer

    def _open_gate_controller(self) -> GateController:
        return GateController(
            self._settings,
            self.gateway_server.replicas,
            self._passes_health_check,
            self.source.count_endpoints if isinstance(self.source, KubernetesSource) else lambda _: 0,
            self.report_updates.services_changed,
            leader_orders=LeaderOrders(
                self._settings,
                GatewayChecks(self._settings, self.observer.observed_services, lambda: self.merger.region),
            ),
            list_pods=self.source.pod_names if isinstance(self.source, KubernetesSource) else lambda _: (),
        )

    def _open_certificate_watcher(self) -> HostCertificateWatcher | None:
        source, merger = self._settings.sources[0].kubernetes, self.merger
        if not (self.kubernetes and source and source.certificates):
            return None
        merger.require_host_certificates()
        return HostCertificateWatcher(
            self.kubernetes, source.certificates, lambda: merger.assignment, merger.set_host_certificates
        )

    def _open_certificate_status(self) -> CertificateStatusTracker:
        merger, watcher = self.merger, self._certificates
        return CertificateStatusTracker(
            self._settings.gateways,
            lambda: merger.assignment,
            merger.host_certificates,
            merger.public_keys.key_pair,
            (lambda: watcher.expected) if watcher else None,
        )

    def _open_https_redirects(self) -> HttpsRedirectTracker:
        settings, merger = self._settings, self.merger
        merger.require_redirected_hosts()
        return HttpsRedirectTracker(
            settings.cluster,
            settings.gateways,
            settings.state_dir,
            self.certificate_status,
            lambda: merger.assignment,
            merger.set_redirected_hosts,
        )

    def _on_addresses_changed(self) -> None:
        gateways = self.gateway_addresses.gateways()
        self.merger.set_public_ports({gateway.name: gateway.ports.public for gateway in gateways})
        self.report_updates.addresses_changed()

    def _open_acme_certificates(self) -> AcmeCertificates | None:
        settings, on_orders = self._settings, self.certificate_status.set_acme_orders
        if settings.acme is None:
            return None
        self.certificate_status.uses_lets_encrypt = settings.acme.is_lets_encrypt
        return AcmeCertificates(settings.acme, settings.gateways, settings.state_dir, self.merger, on_orders)

    def _open_private_ranges(self) -> PrivateRangesWatcher | None:
        """In Kubernetes, the gateway's Services decide which ports are reachable from outside."""
        settings = self._settings
        if self.kubernetes or all(gateway.external for gateway in settings.gateways):
            return None
        self.merger.require_private_ranges()
        return PrivateRangesWatcher(settings.cluster, settings.state_dir, self.merger.set_private_ranges)

    def _open_port_monitors(self) -> tuple[RefusedPorts, EjectedPorts]:
        connect = partial(try_connect, self._settings.checks.allowed_networks)
        refused_ports = RefusedPorts(
            lambda name: self._tcp_endpoints(name) if is_local_cluster(name) else [],
            connect,
            lambda key: self.merger.set_services(self._endpoints([key])),
            self.gateway_server.mtls_checks.is_refused,
        )
        return refused_ports, EjectedPorts(self._healthy_tcp_endpoints, connect)

    def _healthy_tcp_endpoints(self, envoy_cluster: str) -> list[LocalEndpoint]:
        """The cluster's report already shows the other endpoints as unhealthy."""
        endpoints = self._tcp_endpoints(envoy_cluster)
        return [endpoint for endpoint in endpoints if endpoint.health is EndpointHealth.HEALTHY]

    def _tcp_endpoints(self, envoy_cluster: str) -> list[LocalEndpoint]:
        """Return the local endpoints of a TCP port's Envoy cluster, unless its service is single-active."""
        cluster = self.merger.assignment.of(CLUSTER).get(envoy_cluster) if self.merger.assignment else None
        if cluster is None or speaks_http(cluster.body):
            return []
        observed = self.observer.observed_services.get(service_of(envoy_cluster))
        if observed is None or self.observer.may_be_single_active(observed.service.key):
            return []
        selector = endpoint_selector_of(cluster.body)
        endpoints = local_endpoints(observed, self.merger.region, self._settings.cluster)
        return [selected for endpoint in endpoints if (selected := select_endpoint(endpoint, selector))]

    def _passes_health_check(self, key: ServiceKey) -> bool:
        observed = self.observer.observed_services.get(key)
        endpoints = observed.evaluated_endpoints if observed else ()
        return any(endpoint.condition is not EndpointHealthState.UNHEALTHY for endpoint in endpoints)

    def _on_gateways_changed(self) -> None:
        self.gates.gateways_changed()
        self.merger.gateways_changed()
        self.certificate_status.refresh()  # before the report that puts a new gateway in rotation
        self.report_updates.gateways_changed()

    def _set_up_injection(self, identities: AgentIdentityFiles) -> None:
        self._webhook: InjectionWebhook | None = None
        self._missed_pods: MissedPodScanner | None = None
        self._network: NetworkWatch | None = None
        self._interception: InterceptionReporter | None = None
        sidecars = self._settings.sidecars
        if isinstance(self.source, KubernetesSource) and (self._settings.gateways or sidecars):
            self.source.require_labels()
        if sidecars and sidecars.injection and self.kubernetes and isinstance(self.source, KubernetesSource):
            self._webhook = InjectionWebhook(
                sidecars.injection,
                self._settings.cluster,
                sidecars.ca,
                identities.cluster.current,
                self.kubernetes,
            )
            self._missed_pods = MissedPodScanner(self.kubernetes, sidecars.injection.namespace)
            egress = partial(egress_addresses, self._settings.gateways, self.source.addresses)
            self._network = NetworkWatch(self.kubernetes, egress)
            self._interception = InterceptionReporter(self.kubernetes, self.source, self._network)

    def base_profile(self) -> ClusterProfile:
        """Return the cluster's profile without its gateways."""
        return ClusterProfile(
            kubernetes_uid=self.gates.records.kubernetes_uid or UNSET,
            kept_secrets=self.secret_owners.kept,
            plaintext_secrets=self.secret_owners.kept_plaintext,
            accepts_servers=isinstance(self.source, RegisteredSource) or UNSET,
            tls_only_gateways=tuple(each.name for each in self._settings.gateways if each.is_tls_only)
            or UNSET,
        )

    async def _identify_cluster(self) -> None:
        if self.kubernetes:
            await self.observer.settled.wait()
            self.gates.records.kubernetes_uid = await read_cluster_uid(self.kubernetes)
            self.gates.update_orders()
        self.is_identified.set()

    def tasks(self) -> Iterator[Task]:
        merger, updates = self.merger, self.report_updates
        yield Task("service discovery", self.observer.run_source, is_essential=True)
        yield Task("health checks", self.observer.run_probes, is_essential=True)
        yield Task("Kubernetes UID", self._identify_cluster)
        yield Task("gates", self.gates.run)
        yield Task("open replicas", self.gates.open_replicas.run)
        yield Task("assignment cache", merger.run_cache)
        yield Task("Wasm modules", merger.run_modules)
        yield Task("accepted configuration", self._last_accepted.run)
        watch_public_keys = partial(merger.public_keys.run, merger.keys_changed)
        yield Task("public certificates", watch_public_keys, on_restart=merger.keys_changed)
        yield Task("certificate status", self.certificate_status.run)
        yield Task("gateway addresses", self.gateway_addresses.run, on_restart=self._on_addresses_changed)
        yield Task("load balancer addresses", self.balancers.run, on_restart=self._balancers_changed)
        yield Task("gateway checks", self.self_probe.run, on_restart=updates.gateways_changed)
        yield Task("link probes", self.link_probes.run)
        if not all(gateway.external for gateway in self._settings.gateways):
            yield Task("round trips", self._round_trips.run)
        yield Task("refused ports", self._refused_ports.run)
        yield Task("ejected ports", self._ejected_ports.run)
        if self._certificates:
            yield Task("host certificates", self._certificates.run)
        if self._settings.callers:
            yield Task("gRPC clients", partial(self._grpc_clients.run, str(self._settings.callers.listen)))
        if self._sidecars:
            yield Task(
                "sidecars", partial(self._sidecars.run, lambda: merger.assignment, self.observer.settled)
            )
        if self._webhook:
            yield Task("sidecar injection", self._webhook.run)
        if self._missed_pods:
            yield Task("pods without sidecars", self._missed_pods.run)
        if self._network and self._interception:
            yield Task("network policies", self._network.run)
            yield Task("interception events", partial(self._interception.run, lambda: merger.assignment))

    def network_policy_conflicts(self) -> tuple[NetworkPolicyConflict, ...]:
        return self._interception.conflicts if self._interception else ()

    def pods_without_sidecar(self) -> tuple[str, ...]:
        return self._missed_pods.pod_names if self._missed_pods else ()

    def alerts(self) -> list[Problem]:
        source = self.source
        source_alerts = (
            source.alerts() if isinstance(source, StaticSource | KubernetesSource | RegisteredSource) else []
        )
        if self._servers and not isinstance(source, RegisteredSource):
            problem = f"the registered servers of {min(self._servers)} are ignored"
            fix = "remove them, or outside Kubernetes set sources[0].static.registered_servers"
            source_alerts = [*source_alerts, Problem(problem, fix)]
        certificate_alerts = self._certificates.alerts() if self._certificates else []
        other_alerts = map(Problem, (*certificate_alerts, *self.observer.alerts()))
        return [*source_alerts, *other_alerts, *self.secret_owners.alerts()]

    def services_with_refused_ports(self) -> tuple[str, ...]:
        return tuple(sorted({*self._refused_ports.services(), *self._ejected_ports.services()}))

    def overdue_certificates(self) -> Iterator[OverdueServerCertificate]:
        """Yield the overdue certificates of the gateways' Secrets and of checked endpoints."""
        yield from self.observer.overdue_certificates()
        yield from self.self_probe.certificates.overdue()
        if self._certificates:
            yield from self._certificates.overdue_certificates(self._settings.cluster)

    def set_assignment(self, assignment: XdsSnapshot) -> None:
        """Apply a complete assignment from a manager."""
        self.observer.set_assignment(assignment)
        self.merger.set_assignment(assignment)
        if self.acme:
            self.acme.refresh()
        self.certificate_status.refresh()
        self._round_trips.set_assignment(assignment)
        has_new_gates = self.gates.set_assignment(assignment)
        if self._set_servers(assignment) or has_new_gates:
            # After a crash, an older assignment could lack the gates that keep a passive cluster closed, or
            # bring back a drained server.
            self.merger.save_now()
        self.report_updates.gateways_changed()  # even if their configuration is unchanged
        self._update_grpc_and_imports(assignment)
        if self.report_updates.reporter:
            self.update_subsets(self.report_updates.reporter)

    def _set_servers(self, assignment: XdsSnapshot) -> bool:
        """Pass on the registered servers, and return whether they have changed."""
        before, self._servers = self._servers, assigned_servers(assignment)
        if before == self._servers or not isinstance(self.source, RegisteredSource):
            return False
        self.source.set_servers(self._servers)
        return True

    def set_region(self, region: str) -> None:
        if region != self.merger.region:
            self.merger.region = region
            self.merger.set_services(self._endpoints(self.observer.observed_services))

    def update_subsets(self, reporter: ClusterReporter) -> None:
        """Pass the assignment's subsets to the reporter if its Envoy clusters have changed."""
        assignment = self.merger.assignment
        if assignment is not None and assignment.of(CLUSTER) is not self._subset_clusters:
            self._subset_clusters = assignment.of(CLUSTER)
            subsets = read_subsets(assignment)
            if subsets:
                self.source.want_labels()
            reporter.set_subsets(subsets)

    def _update_grpc_and_imports(self, assignment: XdsSnapshot) -> None:
        self._grpc_clients.set_assignment(assignment)
        if self.importer:
            self.importer.set_assignment(assignment)

    def _set_response_windows(self, windows: ResponseWindows) -> None:
        for replicas in self.gateway_server.replicas.values():
            replicas.set_response_windows(windows)

    def _on_load(self, load: GatewayLoad) -> None:
        if self.merger.assignment is not None:
            self.link_probes.record_load(self.merger.assignment, load.total_rps_by_service)
        self._refused_ports.record_failures(load.failing_tcp_clusters)
        self._ejected_ports.record_ejections(load.ejecting_egress_clusters)

    def _on_health_changed(self, changed_services: frozenset[ServiceKey]) -> None:
        # Update local gateways first: they need neither etcd nor a manager.
        self.merger.set_services(self._endpoints(changed_services))
        self.gates.update_orders()
        observed = self.observer.observed_services
        self.balancers.update(
            {
                key: observed[key].service.load_balancers if key in observed else None
                for key in changed_services
            }
        )
        self.report_updates.services_changed(changed_services)

    def _endpoints(self, keys: Iterable[ServiceKey]) -> dict[ServiceKey, tuple[LocalEndpoint, ...] | None]:
        region = self.merger.region
        cluster = self._settings.cluster
        observed = self.observer.observed_services
        return {
            key: self._refused_ports.apply(key, local_endpoints(observed[key], region, cluster))
            if key in observed
            else None
            for key in keys
        }

    def _balancers_changed(self) -> None:
        self.report_updates.addresses_changed()  # first: the profile lists the gateways in the reports
        observed_services = self.observer.observed_services
        self.report_updates.services_changed(
            [
                key
                for key, observed in observed_services.items()
                if observed.service.load_balancers is not None
            ]
        )
