# SPDX-License-Identifier: Apache-2.0
"""Connects the agent's components and starts them in order.

The agent serves its gateways immediately, from disk if necessary. It reports and votes once etcd responds.
Stopping it moves no traffic: its lease expires and its reports stay in effect.
"""

import asyncio
from collections.abc import Callable, Iterable, Iterator
from functools import partial

import structlog
from prometheus_client import CollectorRegistry

from gtm.federation.identity.file_watcher import IdentityMetrics, watch_identity
from gtm.federation.identity.svid_files import Identity, IdentityFiles
from gtm.federation.mtls.grpc_credentials import grpc_server_credentials
from gtm.federation.spiffe_id import OPERATOR, SpiffeId, allow_kinds, gateway_id
from gtm.model.ids import ServiceKey
from gtm.store.protocol import Store
from gtm.supervision import Task, TaskSupervisor
from gtm.telemetry.process import LoopLag, register_process_metrics
from gtm.witness.heartbeat_lease import HeartbeatLease, TakenOver
from gtm.witness.loop import WitnessLoop
from gtm.witness.registry import WitnessView
from gtm.witness.settings import witness_timing
from gtm.xds.gateway.localize import LocalEndpoint, read_subsets
from gtm.xds.protocol.client_status import ClientStatus
from gtm.xds.protocol.messages import NodeInfo, PeerIdentity
from gtm.xds.resource import CLUSTER, XdsSnapshot
from gtm.xds.server.config_dump import ResourceStatus, mark_rejected_rows
from gtm.xds.server.csds import ClientStatusService
from gtm.xds.server.grpc_server import XdsServer
from gtm.xds.server.load_reports import GatewayLoad, LoadReportService
from gtm.xds.server.snapshot_cache import SnapshotCache
from gtm_agent.addresses.gateway import GatewayAddressTracker, egress_addresses, egress_endpoints
from gtm_agent.addresses.load_balancers import LoadBalancerTracker
from gtm_agent.admin_server import AdminServer
from gtm_agent.components import open_kubernetes, open_leader_election, open_source, open_store
from gtm_agent.drills.faults import FaultInjector
from gtm_agent.drills.orders import DrillOrderExecutor
from gtm_agent.gateways.assignment_cache import AssignmentCache
from gtm_agent.gateways.config_merger import ConfigMerger, ManagerConnection
from gtm_agent.gateways.grpc_xds import GrpcClientXdsServer
from gtm_agent.gateways.last_accepted import LastAcceptedStore
from gtm_agent.gateways.log_levels import LogLevelService
from gtm_agent.gateways.replica_set import GatewayReplicas, gateway_of
from gtm_agent.gateways.self_probe import SelfProbe
from gtm_agent.health.observer import HealthObserver
from gtm_agent.identities import Identities, identity_sources
from gtm_agent.kubernetes.import_controller import Importer
from gtm_agent.local_endpoints import local_endpoints
from gtm_agent.probes.prometheus import Prometheus
from gtm_agent.reporting.etcd_writer import ReportPublisher
from gtm_agent.reporting.load import LoadTracker
from gtm_agent.reporting.reporter import Reporter
from gtm_agent.settings import AgentSettings
from gtm_agent.sidecars.server import SidecarXdsServer
from gtm_agent.signals.tracker import SignalTracker
from gtm_agent.sources.kubernetes.source import KubernetesSource
from gtm_agent.sources.static import StaticSource
from gtm_agent.wasm.modules import WasmModules

_log = structlog.get_logger()

_REGION_POLL_INTERVAL_S = 1.0


class Agent:
    """The agent of one cluster. Raises ConfigError if settings, services or identities are invalid."""

    def __init__(self, settings: AgentSettings, registry: CollectorRegistry) -> None:
        self._settings = settings
        self._registry = registry
        self.supervisor = TaskSupervisor(registry)
        self._identities = Identities(settings)
        cluster = settings.cluster
        gateways = settings.gateways
        managed_gateways = [gateway for gateway in gateways if not gateway.external]
        self._kubernetes = open_kubernetes(settings)
        self._source = open_source(settings, self._kubernetes, registry)
        self._snapshots = SnapshotCache()
        self._observer = HealthObserver(
            self._source, self._on_health_changed, registry, Prometheus(settings.prometheus), settings.checks
        )
        self._replicas = {
            gateway.name: GatewayReplicas(gateway.name, self._snapshots, self._gateways_changed)
            for gateway in managed_gateways
        }
        self._last_accepted = LastAcceptedStore(settings.state_dir, self._replicas)
        cache = AssignmentCache(settings.state_dir)
        modules = WasmModules(settings.wasm, settings.checks.allowed_networks, settings.state_dir)
        self._merger = ConfigMerger(
            managed_gateways, self._replicas, self._identities.gateway, cache, registry, modules
        )
        source = self._source
        find_service = source.service if isinstance(source, KubernetesSource) else lambda _: None
        self._gateway_addresses = GatewayAddressTracker(
            gateways, find_service, self._gateway_addresses_changed
        )
        self._balancers = LoadBalancerTracker(self._balancers_changed)
        self._election = open_leader_election(settings, self._kubernetes, registry)
        self._importer = self._open_importer()
        ready_addresses = source.addresses if isinstance(source, KubernetesSource) else lambda _: ()
        egress = partial(egress_addresses, gateways, ready_addresses)
        self._grpc_clients = GrpcClientXdsServer(egress, self._egress_hosts, registry)
        if self._merger.assignment is not None:
            self._grpc_clients.set_assignment(self._merger.assignment)
        self._sidecars = settings.sidecars and SidecarXdsServer(
            settings.sidecars, cluster, self._identities, self._kubernetes, egress, registry
        )
        self._self_probe = SelfProbe(
            cluster,
            self._gateway_addresses.gateways,
            self._identities.control,
            self._identities.cluster,
            self._gateways_changed,
            registry,
        )
        self._managers = ManagerConnection(settings.managers, cluster, self._identities.control, registry)
        self._load = LoadTracker(cluster, [gateway.name for gateway in managed_gateways])
        self._signals = SignalTracker(
            self._replicas,
            lambda: self._observer.observed_services,
            Prometheus(settings.prometheus),
            registry,
        )
        self._log_levels = LogLevelService(cluster, self._replicas, self._identify)
        self._server = self._open_xds_server()
        self._xds_port: int | None = None
        self._reporter: Reporter | None = None
        self._is_report_scheduled = False
        self._subset_clusters: object = None

    def _open_xds_server(self) -> XdsServer:
        load_reports = LoadReportService(
            identify_gateway=self._identify, on_load=self._on_load, registry=self._registry
        )
        client_status = ClientStatusService(list_clients=self._clients, is_authorized=self._may_inspect)
        return XdsServer(
            self._snapshots,
            view_for_peer=self._identify,
            on_status=self._on_status,
            registry=self._registry,
            extra_services=(load_reports.register, client_status.register, self._log_levels.register),
            control_plane_id=f"agent/{self._settings.cluster}",
        )

    def _egress_hosts(self) -> frozenset[str]:
        return frozenset().union(*(replicas.egress_hosts for replicas in self._replicas.values()))

    def _open_importer(self) -> Importer | None:
        """Return the ServiceImport controller, or None without a Kubernetes source and managers."""
        source = self._source
        settings = self._settings.sources[0]
        if not (isinstance(source, KubernetesSource) and self._kubernetes and settings.kubernetes):
            return None
        if not self._settings.managers:
            return None  # only managers know the exports
        importer = Importer(
            self._kubernetes,
            lambda: egress_endpoints(self._settings.gateways, source.addresses),
            source.set_conflicts,
            source.metrics,
            self._registry,
        )
        if self._merger.assignment is not None:
            importer.set_assignment(self._merger.assignment)
        return importer

    async def run(self) -> None:
        """Run until cancelled. Raises TakenOver if a newer agent takes over, and OSError if an address cannot
        be bound.
        """
        settings = self._settings
        register_process_metrics(self._registry, "agent", settings.cluster)
        store = open_store(settings.etcd, self._registry)
        admin = AdminServer(settings.api.listen, self._registry, self.ready_conditions, self._is_alive)
        try:
            await admin.start()
            if settings.xds:
                credentials = grpc_server_credentials(self._identities.cluster)
                self._xds_port = await self._server.start(str(settings.xds.listen), credentials)
            await self.supervisor.run(self._tasks(store))
        except TakenOver as error:
            raise TakenOver(f"cluster {settings.cluster}: a newer agent has taken over") from error
        finally:
            for replicas in self._replicas.values():
                replicas.close()
            await self._server.stop()
            await admin.stop()
            if self._kubernetes:
                await self._kubernetes.close()
            await store.close()

    def _tasks(self, store: Store) -> Iterator[Task]:
        """Yield the background tasks that the leader and a standby both run."""
        settings = self._settings
        merger = self._merger
        view = WitnessView(settings.cluster, store, self._registry)
        yield Task("lag", LoopLag(self._registry).run)
        yield Task("service discovery", self._observer.run_source, essential=True)
        yield Task("health checks", self._observer.run_probes, essential=True)
        yield Task("assignment cache", merger.run_cache)
        yield Task("Wasm modules", merger.run_modules)
        yield Task("accepted configuration", self._last_accepted.run)
        keys_changed = merger.keys_changed
        yield Task(
            "public certificates", partial(merger.public_keys.run, keys_changed), on_restart=keys_changed
        )
        yield Task(
            "gateway addresses", self._gateway_addresses.run, on_restart=self._gateway_addresses_changed
        )
        yield Task("load balancer addresses", self._balancers.run, on_restart=self._balancers_changed)
        yield Task("gateway checks", self._self_probe.run, on_restart=self._gateways_changed)
        yield Task("etcd watch", view.run, essential=True)
        yield Task("leadership", partial(self._become_leader, store, view), essential=True)
        for source in identity_sources(settings):
            yield Task("identity source", source.run)
        yield from self._identity_watchers()
        if settings.managers:
            yield Task(
                "assignments",
                lambda: self._managers.run(merger.assignment, self._on_assignment, merger.position),
                essential=True,
            )
        if settings.callers:
            yield Task("gRPC clients", partial(self._grpc_clients.run, str(settings.callers.listen)))
        if self._sidecars:
            yield Task(
                "sidecars", partial(self._sidecars.run, lambda: merger.assignment, self._observer.settled)
            )

    async def _become_leader(self, store: Store, view: WitnessView) -> None:
        """Start the tasks that report and vote, once this agent is the leader."""
        if self._election:
            await self._election.wait()
        settings, registry = self._settings, self._registry
        witness = WitnessLoop(
            settings.cluster,
            settings.cluster,
            store,
            self._identities.control,
            lambda: view.world,
            witness_timing(settings.witness),
            registry,
            other_identities=(self._identities.cluster, self._identities.gateway),
            check_settings=settings.checks,
        )
        witness.heartbeat_lease.unserved_since_s = self._managers.unserved_since_s
        witness.heartbeat_lease.task_alerts = self._alerts
        witness.heartbeat_lease.empty_signals = self._signals.empty_signals
        publisher = ReportPublisher(settings.cluster, store, witness.heartbeat_lease, registry)
        reporter = Reporter(
            settings.cluster,
            self._gateway_addresses.gateways,
            self._replicas,
            self._self_probe.is_up,
            lambda: self._observer.observed_services,
            self._balancers,
            publisher,
        )
        orders = self._open_orders(store, witness.heartbeat_lease, publisher)
        start = self.supervisor.start
        start(Task("witness", witness.run, essential=True))
        start(Task("reports", publisher.run, essential=True))
        start(Task("log levels", partial(self._log_levels.run, store, publisher.want)))
        start(
            Task(
                "first report",
                partial(self._start_reporting, reporter, publisher, view, orders),
                essential=True,
            )
        )
        if self._election:
            start(Task("lease", self._election.keep_renewing, essential=True))
        kubernetes_source = settings.sources[0].kubernetes
        if self._importer and kubernetes_source and kubernetes_source.imports:
            start(Task("service imports", self._importer.run))

    def _alerts(self) -> list[str]:
        file_alerts = self._source.alerts() if isinstance(self._source, StaticSource) else []
        return [*file_alerts, *self._observer.alerts(), *self.supervisor.heartbeat_alerts()]

    def _open_orders(
        self, store: Store, tenure: HeartbeatLease, publisher: ReportPublisher
    ) -> DrillOrderExecutor | None:
        """Return the executor of drill orders, or None if no fault is allowed."""
        settings = self._settings
        if not settings.drills.allow:
            return None
        gateway_services = dict.fromkeys(
            filter(None, (gateway.egress_service or gateway.service for gateway in settings.gateways))
        )
        injector = FaultInjector(
            tenure,
            publisher,
            self._replicas,
            self._kubernetes,
            [ServiceKey(*name.split("/")) for name in gateway_services],
            lambda: {
                key: tuple(map(ServiceKey.parse, observed.service.backing_services or ())) or (key,)
                for key, observed in self._observer.observed_services.items()
            },
        )
        control = self._identities.control
        return DrillOrderExecutor(
            settings.cluster,
            settings.drills.allow,
            store,
            control,
            tenure,
            publisher,
            injector,
            self._registry,
        )

    def _identity_watchers(self) -> Iterator[Task]:
        metrics = IdentityMetrics(self._registry)
        identities = self._identities

        def watcher(name: str, files: IdentityFiles, on_change: Callable[[Identity], None]) -> Iterator[Task]:
            if files in identities.in_use:
                watch = partial(watch_identity, files, on_change, metrics=metrics)
                yield Task(f"{name} identity", watch, on_restart=lambda: on_change(files.current()))

        yield from watcher("control", identities.control, self._managers.renew)
        yield from watcher("cluster", identities.cluster, self._cluster_identity_changed)
        yield from watcher("gateway", identities.gateway, lambda _: self._merger.keys_changed())

    async def _start_reporting(
        self,
        reporter: Reporter,
        publisher: ReportPublisher,
        view: WitnessView,
        orders: DrillOrderExecutor | None,
    ) -> None:
        """Start reporting once the stored reports, the endpoints and the region are known."""
        await publisher.listed.wait()
        if isinstance(self._source, StaticSource):
            self._source.set_has_reports(has_reports=reporter.has_stored_services())
        await view.listed.wait()
        await self._observer.settled.wait()
        await self._gateway_addresses.refresh()
        await self._balancers.refresh()
        reporter.restore()
        reporter.publish_profile()  # must precede reports that name its gateways
        if orders:
            orders.restore()
        self._update_region(reporter, view)
        self._update_subsets(reporter)
        if self._identities.cluster in self._identities.in_use:
            reporter.publish_bundle(self._identities.cluster.current().bundle)
        reporter.publish_services(self._observer.observed_services)
        self._reporter = reporter
        reporter.publish_gateways(self._merger.version())
        self._load.open(publisher, asyncio.get_running_loop().time())
        publisher.open()
        _log.info("reporting", services=len(self._observer.observed_services), region=self._merger.region)
        self.supervisor.start(Task("region", partial(self._follow_region, reporter, view)))
        self.supervisor.start(Task("signals", partial(self._signals.run, self._settings.cluster, publisher)))
        if orders:
            self.supervisor.start(Task("drill orders", orders.run))

    async def _follow_region(self, reporter: Reporter, view: WitnessView) -> None:
        while True:
            await asyncio.sleep(_REGION_POLL_INTERVAL_S)
            self._update_region(reporter, view)

    def _on_assignment(self, assignment: XdsSnapshot) -> None:
        self._merger.set_assignment(assignment)
        self._gateways_changed()  # even if their configuration is unchanged
        self._grpc_clients.set_assignment(assignment)
        if self._importer:
            self._importer.set_assignment(assignment)
        if self._reporter:
            self._update_subsets(self._reporter)

    def _update_subsets(self, reporter: Reporter) -> None:
        assignment = self._merger.assignment
        if assignment is not None and assignment.of(CLUSTER) is not self._subset_clusters:
            self._subset_clusters = assignment.of(CLUSTER)
            subsets = read_subsets(assignment)
            if subsets:
                self._source.want_labels()
            reporter.set_subsets(subsets)

    def _update_region(self, reporter: Reporter, view: WitnessView) -> None:
        cluster = view.world.clusters().get(self._settings.cluster)
        region = cluster.spec.locality.region if cluster else self._merger.region
        if region != self._merger.region:
            self._merger.region = region
            self._merger.set_services(self._endpoints(self._observer.observed_services))
        reporter.set_region(region)

    def _on_health_changed(self, changed: frozenset[ServiceKey]) -> None:
        # Update local gateways first: they need neither etcd nor a manager.
        self._merger.set_services(self._endpoints(changed))
        observed = self._observer.observed_services
        self._balancers.update(
            {key: observed[key].service.balancers if key in observed else None for key in changed}
        )
        if self._reporter:
            self._reporter.publish_services(changed)

    def _endpoints(self, keys: Iterable[ServiceKey]) -> dict[ServiceKey, tuple[LocalEndpoint, ...] | None]:
        region = self._merger.region
        cluster = self._settings.cluster
        observed = self._observer.observed_services
        return {
            key: local_endpoints(observed[key], region, cluster) if key in observed else None for key in keys
        }

    def _gateway_addresses_changed(self) -> None:
        if self._reporter:
            self._reporter.publish_profile()

    def _balancers_changed(self) -> None:
        self._gateway_addresses_changed()
        if self._reporter:  # after the profile, which lists the gateways in these reports
            with_balancers = [
                key
                for key, observed in self._observer.observed_services.items()
                if observed.service.balancers is not None
            ]
            self._reporter.publish_services(with_balancers)

    def _gateways_changed(self) -> None:
        # ACKs arrive in bursts, so report once per event loop iteration.
        if self._reporter and not self._is_report_scheduled:
            self._is_report_scheduled = True
            asyncio.get_running_loop().call_soon(self._report_gateways)

    def _report_gateways(self) -> None:
        self._is_report_scheduled = False
        if self._reporter:
            self._reporter.publish_gateways(self._merger.version())

    def _cluster_identity_changed(self, identity: Identity) -> None:
        if self._reporter:
            self._reporter.publish_bundle(identity.bundle)

    def _identify(self, peer: PeerIdentity, node: NodeInfo) -> str:
        domain = self._identities.cluster.current().spiffe_id.trust_domain
        expected = str(gateway_id(domain, self._settings.cluster))
        if peer.spiffe_ids != (expected,):
            raise PermissionError(f"{', '.join(peer.spiffe_ids) or 'nobody'} is not {expected}")
        gateway = self._replicas.get(gateway_of(node.id))
        if gateway is None:
            raise PermissionError(f"no gateway is named {node.id!r} here; known: {', '.join(self._replicas)}")
        if node.extensions:
            gateway.set_extensions(node.id, node.extensions)
        return node.id

    def _clients(self) -> Iterable[tuple[str, Iterable[ResourceStatus]]]:
        for node_id, statuses in self._server.clients():
            yield (
                node_id,
                mark_rejected_rows(statuses, self._replicas[gateway_of(node_id)].rejected_resources(node_id)),
            )

    def _may_inspect(self, peer: PeerIdentity) -> bool:
        """Return whether the peer is a local gateway, the agent, or an operator in its trust domain."""
        agent_id = self._identities.cluster.current().spiffe_id
        is_operator = allow_kinds(agent_id.trust_domain, OPERATOR)
        local_ids = {str(agent_id), str(gateway_id(agent_id.trust_domain, self._settings.cluster))}
        return any(
            peer_id in local_ids or is_operator(SpiffeId.parse(peer_id)) for peer_id in peer.spiffe_ids
        )

    def _on_status(self, view: str, _node_id: str, status: ClientStatus) -> None:
        gateway = self._replicas[gateway_of(view)]
        gateway.record_status(view, status)
        if not gateway.has_replica(view):
            self._load.forget(view)

    def _on_load(self, node_id: str, load: GatewayLoad) -> None:
        self._load.record(node_id, load, asyncio.get_running_loop().time())
        self._signals.record(node_id, load)
        self._replicas[gateway_of(node_id)].record_traffic(node_id, load.listener_traffic)
        self._replicas[gateway_of(node_id)].record_ejected(node_id, load.ejected_by_service)

    def ready_conditions(self) -> dict[str, bool]:
        """Return the readiness conditions. They do not depend on etcd or the managers."""
        return {
            "xds_listening": self._xds_port is not None or self._settings.xds is None,
            "endpoints_known": self._observer.settled.is_set(),
            "tasks_running": self._is_alive(),
        }

    def _is_alive(self) -> bool:
        return not self.supervisor.failing_essential_tasks
