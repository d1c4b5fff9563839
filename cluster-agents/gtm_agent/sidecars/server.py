# SPDX-License-Identifier: Apache-2.0
"""Serves xDS to sidecars: their listeners, the gateways' addresses and their own certificates.

It shares no listener or snapshot with the gateways' xDS server, so a sidecar cannot request a gateway's
configuration or key. Workload keys exist only in memory, while a sidecar is connected.
"""

import asyncio
import json
import time
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from dataclasses import asdict, dataclass, replace
from pathlib import Path

import structlog
from prometheus_client import CollectorRegistry, Counter, Gauge

from gtm.identity.mtls.grpc_credentials import grpc_server_credentials
from gtm.identity.spiffe_id import SpiffeId
from gtm.kubernetes.client import KubernetesApi
from gtm.model.errors import ConfigError
from gtm.model.ids import ServiceKey, UnixTime
from gtm.model.interception import ExportedKubernetesService, LeaderCheckPort
from gtm.xds.gateway.grpc_clients import GatewayEgressAddresses
from gtm.xds.protocol.client_status import ClientStatus
from gtm.xds.protocol.messages import NodeInfo, PeerIdentity
from gtm.xds.resource import Resource, XdsSnapshot
from gtm.xds.resources.listener.tcp_sessions import SESSION_CAPABILITIES, TCP_SESSIONS, keep_tcp_sessions
from gtm.xds.resources.tls.secrets import key_pair
from gtm.xds.server.grpc_server import XdsServer
from gtm.xds.server.snapshot_cache import SnapshotCache
from gtm.xds.sidecar.export_gaps import (
    ServicesWithResources,
    kept_inbound,
    services_of_pod,
    unexported_services,
)
from gtm.xds.sidecar.interception import InterceptedServices, build_interception, intercepted_services
from gtm.xds.sidecar.node import CREDENTIAL_HEADER, SidecarNodeMetadata
from gtm.xds.sidecar.pod_policies import read_pod_policies
from gtm.xds.sidecar.sidecar_snapshot import SidecarClusterSettings, build_sidecar_snapshot, inbound_resources
from gtm.xds.sidecar.tls import WORKLOAD_CERTIFICATE
from gtm.xds.sidecar.unlisted_ports import UnlistedPorts
from gtm_agent.identities import AgentIdentityFiles
from gtm_agent.sidecar_settings import SidecarSettings
from gtm_agent.sidecars.kept_services import KeptServices
from gtm_agent.sidecars.network_policy.network import ClusterNetwork
from gtm_agent.sidecars.tokens import TokenVerifier, WorkloadServiceAccount
from gtm_agent.sidecars.workload_ca import issue_workload_svid, workload_trust_domain

_log = structlog.get_logger()

_POLL_S = 1.0
_RETRY_S = 10.0
_REAUTHENTICATE_S = 1800.0
"""The maximum age of a connection. Each new one presents the token again, so renewals end with the token."""
_RECONNECT_S = 300.0
"""How long the agent remembers a disconnected group's inbound resources, which a gap in an export needs."""


@dataclass(slots=True)
class _SidecarCertificateState:
    sds_secret: Resource | None = None
    renew_at_s: UnixTime = 0.0


@dataclass(slots=True)
class _SidecarGroup:
    """The sidecars with one identity and the same options.

    `last_snapshot_inputs` are those of their last snapshot.
    """

    workload: WorkloadServiceAccount
    options: SidecarNodeMetadata
    capabilities: frozenset[str]
    last_snapshot_inputs: object = None
    last_inbound: Resource | None = None
    """The last inbound resources of sidecars that are not injected."""
    disconnected_at_s: float = 0.0


class SidecarXdsServer:
    """The xDS server for sidecars. It polls the gateways' egress addresses and the exported Services.

    Raises ConfigError if the CA is unusable.
    """

    def __init__(
        self,
        settings: SidecarSettings,
        cluster: str,
        identities: AgentIdentityFiles,
        kubernetes: KubernetesApi | None,
        egress_addresses: Callable[[], GatewayEgressAddresses],
        registry: CollectorRegistry,
        *,
        get_exported_services: Callable[[], Iterable[ExportedKubernetesService]] = tuple,
        get_network: Callable[[], ClusterNetwork | None] = ClusterNetwork,
        get_imported_ips: Callable[[ServiceKey], tuple[str, ...]] = lambda _: (),
        find_service: Callable[[ServiceKey], ExportedKubernetesService | None] = lambda _: None,
        get_injected_pods: Callable[[], Mapping[str, Iterable[frozenset[tuple[str, str]]]]] = dict,
        get_leader_checks: Callable[[], Iterable[LeaderCheckPort]] = tuple,
        state_directory: Path | None = None,
    ) -> None:
        self._injected_pods = get_injected_pods
        self._leader_checks = get_leader_checks
        self._kept = KeptServices(state_directory) if state_directory else None
        self._find_service = find_service
        self._imported_ips = get_imported_ips
        self._network = get_network
        self._cluster_services = get_exported_services
        self._intercepted = InterceptedServices()
        self._unexported = self._kept.load() if self._kept else ()
        self._settings = settings
        self._cluster = cluster
        self._identities = identities
        self._egress_addresses = egress_addresses
        self._tokens = TokenVerifier(settings.workloads, kubernetes)
        agent_identities = [files.current() for files in identities.in_use]
        self._trust_domain = workload_trust_domain(settings.ca, settings.certificate_ttl, agent_identities)
        self._snapshots = SnapshotCache()
        self._groups_by_view: dict[str, _SidecarGroup] = {}
        self._disconnected_groups: dict[str, _SidecarGroup] = {}
        self._certificates: dict[WorkloadServiceAccount, _SidecarCertificateState] = {}
        self._signer_pem = b""
        self._changed = asyncio.Event()
        self._server = XdsServer(
            self._snapshots,
            authenticate_headers=self._authenticate,
            view_for_peer=self._identify,
            on_status=self._on_status,
            max_connection_age_s=_REAUTHENTICATE_S,
            registry=CollectorRegistry(),  # its metric names clash with the gateway server's
            control_plane_id=f"agent/{cluster}",
        )
        self._issued = Counter(
            "gtm_agent_sidecar_certificates",
            "Attempts to issue a sidecar certificate, by result: issued or failed",
            ["result"],
            registry=registry,
        )
        Gauge("gtm_agent_sidecars", "Sidecars connected to this agent", registry=registry).set_function(
            lambda: self._snapshots.watch_count
        )

    async def run(
        self, current_assignment: Callable[[], XdsSnapshot | None], endpoints_discovered: asyncio.Event
    ) -> None:
        """Serve the current assignment until cancelled. Raises ListenError if the address is in use.

        It first waits until endpoints are discovered, so that a restart takes no gateway from a sidecar.
        """
        await endpoints_discovered.wait()
        credentials = grpc_server_credentials(self._identities.cluster, require_client_certificate=False)
        await self._server.start(str(self._settings.listen), credentials)
        try:
            while True:
                self._changed.clear()
                self._forget_disconnected()
                assignment, network = current_assignment(), self._network()
                if assignment is not None and network is not None:
                    await self._publish(assignment, network)
                with suppress(TimeoutError):
                    async with asyncio.timeout(_POLL_S):
                        await self._changed.wait()
        finally:
            await self._server.stop()

    async def _authenticate(self, headers: Mapping[str, str]) -> PeerIdentity:
        namespace, account = await self._tokens.verify(headers.get(CREDENTIAL_HEADER, ""))
        return PeerIdentity(spiffe_ids=(str(SpiffeId(self._trust_domain, f"/ns/{namespace}/sa/{account}")),))

    def _identify(self, token_identity: PeerIdentity, node: NodeInfo) -> str:
        (spiffe_id,) = token_identity.spiffe_ids
        options = SidecarNodeMetadata.from_metadata(node.metadata)
        *_, namespace, _, account = spiffe_id.split("/")
        return json.dumps(
            [namespace, account, asdict(options), sorted(SESSION_CAPABILITIES & node.extensions)]
        )

    def _on_status(self, group_key_json: str, _node_id: str, status: ClientStatus) -> None:
        if status.connected and group_key_json not in self._groups_by_view:
            namespace, account, options, capabilities = json.loads(group_key_json)
            previous = self._disconnected_groups.pop(group_key_json, None)
            self._groups_by_view[group_key_json] = _SidecarGroup(
                WorkloadServiceAccount(namespace, account),
                SidecarNodeMetadata(**options),
                frozenset(capabilities),
                last_inbound=previous.last_inbound if previous else None,
            )
            self._changed.set()

    def _forget_disconnected(self) -> None:
        now_s = time.monotonic()
        for name in [name for name in self._groups_by_view if not self._snapshots.is_watched(name)]:
            group = self._groups_by_view.pop(name)
            self._disconnected_groups[name] = replace(
                group, last_snapshot_inputs=None, disconnected_at_s=now_s
            )
            self._snapshots.withdraw(name)
        self._disconnected_groups = {
            name: group
            for name, group in self._disconnected_groups.items()
            if now_s - group.disconnected_at_s < _RECONNECT_S
        }
        workloads = {view.workload for view in self._groups_by_view.values()}
        self._certificates = {
            workload: self._certificates.get(workload) or _SidecarCertificateState() for workload in workloads
        }

    def _exported_services(self, network: ClusterNetwork) -> list[ExportedKubernetesService]:
        default = self._settings.rewrite_host
        return [
            replace(
                service,
                rewrites_host=default if service.rewrites_host is None else service.rewrites_host,
                blocked_ports=network.blocked_ports(service),
            )
            for service in self._cluster_services()
        ]

    def _update_services(
        self, assignment: XdsSnapshot, network: ClusterNetwork, local: SidecarClusterSettings
    ) -> None:
        """Remember an unexported service while it has pods, so that new pods get its policies too.

        The pods of the Kubernetes API count too, because a restarted or standby agent has no sidecars yet.
        """
        pods = {namespace: set(labels) for namespace, labels in self._injected_pods().items()}
        for group in (*self._groups_by_view.values(), *self._disconnected_groups.values()):
            if group.options.intercept:
                pods.setdefault(group.workload.namespace, set()).add(group.options.pod_labels)
        if not pods:
            self._intercepted, self._unexported = InterceptedServices(), ()
            return
        services = {service.key: service for service in self._exported_services(network)}
        current = intercepted_services(assignment, services.values(), self._imported_ips)
        current = replace(current, egress_addresses=local.egress_addresses)
        unexported = unexported_services(
            assignment,
            (*self._intercepted.services_with_resources, *self._unexported),
            {service.key for service, _ in current.services_with_resources},
            lambda key: services.get(key) or self._find_service(key),
        )
        observed = set(read_pod_policies(assignment).observed_services)
        self._unexported = tuple(
            (service, packed)
            for service, packed in unexported
            if service.selector and service.key not in observed
            if any(service.selector <= labels for labels in pods.get(service.key.namespace, ()))
        )
        if current != self._intercepted:  # An unchanged object makes each view's comparison cheap.
            self._intercepted = current

    def _unlisted_ports(self, assignment: XdsSnapshot, services: ServicesWithResources) -> UnlistedPorts:
        policies = read_pod_policies(assignment)
        if not policies.policies:
            return UnlistedPorts()
        known = {service.key: service for service in self._cluster_services()}
        known |= {service.key: service for service, _ in services}
        for key in policies.observed_services:
            if key not in known and (service := self._find_service(key)):
                known[key] = service
        return UnlistedPorts(policies, known.values(), self._leader_checks())

    async def _publish(self, assignment: XdsSnapshot, network: ClusterNetwork) -> None:
        has_new_signer = self._reload_signer()
        for workload, certificate in self._certificates.items():
            if has_new_signer or certificate.renew_at_s <= time.time():
                await self._renew(workload, certificate)
        identity = self._identities.cluster.current()
        local = SidecarClusterSettings(
            name=self._cluster,
            trust_domain=identity.spiffe_id.trust_domain,
            bundle_pem=identity.bundle_pem.decode(),
            egress_addresses=tuple(sorted(self._egress_addresses())),
        )
        self._update_services(assignment, network, local)
        services = (*self._intercepted.services_with_resources, *self._unexported)
        if self._kept:
            await self._kept.save(services)
        unlisted = self._unlisted_ports(assignment, services)
        for name, group in self._groups_by_view.items():
            secret = self._certificates.get(group.workload, _SidecarCertificateState()).sds_secret
            (namespace, account), service = group.workload, group.options.service
            inbound = inbound_resources(assignment, namespace, service) or kept_inbound(
                assignment, ServiceKey(namespace, service), group.last_inbound
            )
            unexported = services_of_pod(self._unexported, namespace, group.options)
            intercepted = self._intercepted if group.options.intercept else None
            if intercepted and network.blocks_caller(namespace, group.options.pod_labels):
                intercepted = replace(intercepted, are_gateways_blocked=True)
            callers = unlisted.callers(namespace, group.options)
            inputs = (local, secret, inbound, intercepted, unexported, callers)
            if secret is None or group.last_snapshot_inputs == inputs:
                continue
            interception = []
            if intercepted is not None:
                interception = build_interception(
                    intercepted, namespace, group.options, account, unexported, callers
                )
            group.last_inbound = inbound[0] if inbound else None
            snapshot = build_sidecar_snapshot(local, group.options, secret, inbound, interception)
            # A running pod keeps its bootstrap, however old, and no incident reports it.
            if TCP_SESSIONS in group.capabilities:
                snapshot = keep_tcp_sessions(snapshot, group.capabilities)
            self._snapshots.publish(name, snapshot, wake_pending_of_all_views=False)
            group.last_snapshot_inputs = inputs

    def _reload_signer(self) -> bool:
        """Return whether the CA's Secret has another signer. A rotation removes the old root soon after."""
        previous = self._signer_pem
        with suppress(OSError):
            self._signer_pem = (self._settings.ca / "tls.crt").read_bytes()
        return self._signer_pem != previous

    async def _renew(self, workload: WorkloadServiceAccount, certificate: _SidecarCertificateState) -> None:
        """Issue a new certificate. After a failure, the current one stays in effect."""
        settings = self._settings
        agent_identities = [files.current() for files in self._identities.in_use]
        try:
            issued = await asyncio.to_thread(
                issue_workload_svid, settings.ca, workload, settings.certificate_ttl, agent_identities
            )
        except ConfigError as error:
            self._issued.labels("failed").inc()
            _log.error("sidecar_certificate_failed", workload="/".join(workload), faults=error.faults)
            certificate.renew_at_s = time.time() + _RETRY_S
            return
        self._issued.labels("issued").inc()
        _log.info(
            "sidecar_certificate_issued", spiffe_id=str(issued.spiffe_id), expires=str(issued.not_after)
        )
        certificate.sds_secret = key_pair(WORKLOAD_CERTIFICATE, issued.chain_pem, issued.key_pem)
        certificate.renew_at_s = (time.time() + issued.not_after.timestamp()) / 2
