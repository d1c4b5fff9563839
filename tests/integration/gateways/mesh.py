# SPDX-License-Identifier: Apache-2.0
"""Clusters on loopback: real gateways over mutual TLS, each fed by a discovery server of its own.

Each `Site` is one cluster: its server (in the agent's place, with the agent's identity), its gateway and its
backends. Everything published goes through `phases`, as an agent does it.
"""

import asyncio
import contextlib
import json
import math
import ssl
from collections.abc import AsyncIterator, Iterable, Mapping
from dataclasses import dataclass, field, replace
from itertools import chain
from pathlib import Path
from typing import Any

import aiohttp
from prometheus_client import CollectorRegistry

from gtm.identity.mtls.grpc_credentials import grpc_server_credentials
from gtm.identity.sources.svid_files import IdentityFiles
from gtm.model.document import GlobalService
from gtm.model.ids import ServiceKey
from gtm.model.locality import Locality
from gtm.model.plan import Route
from gtm.model.report import Gateway, GatewayPorts
from gtm.policy.load import load_documents
from gtm.xds.gates.envoy_gates import EnvoyGates
from gtm.xds.gateway.bootstrap import render_bootstrap, render_file_secrets
from gtm.xds.gateway.drill_faults import FaultRuntimeValues
from gtm.xds.gateway.localize import (
    EndpointHealth,
    GatewayTlsKeyPairs,
    LocalEndpoint,
    LocalGateway,
)
from gtm.xds.nack.recovery import (
    NackRecoveryState,
    record_acks_and_nacks,
    rejected_virtual_hosts,
    revert_rejected,
)
from gtm.xds.phased_updates.phases import AckedServices, XdsUpdateState, advance_xds_update, services_served
from gtm.xds.pipeline import GatewayPipeline, ReplicaPipeline, add_runtime_layer, add_wasm_modules
from gtm.xds.protocol.messages import NodeInfo
from gtm.xds.resources.route.client_locality import ClientAddressRanges
from gtm.xds.server.grpc_server import ClientStatus, XdsServer
from gtm.xds.server.load_reports import GatewayLoad, LoadReportService
from gtm.xds.server.snapshot_cache import SnapshotCache
from gtm.xds.snapshot import assemble_assignment, check_snapshot, prepare_translation
from gtm_agent.wasm.modules import WasmModuleProvider
from tests.support.envoy import REPORTS_LOAD, Backend, Envoy, eventually, write_file
from tests.support.gateway_world import Fleet
from tests.support.pki import LabPki, cluster_trust_domain
from tests.support.ports import free_port
from tests.support.tcp_backend import TcpBackend

Answer = tuple[int, dict[str, str], dict[str, object]]


def port_fields(ports: dict[str, int]) -> dict[str, int]:
    """Return the ports of the listeners as keyword arguments of `LocalGateway`."""
    return {f"{listener}_port": port for listener, port in ports.items()}


@dataclass
class Site:
    """One cluster."""

    name: str
    address: str
    pki: LabPki
    folder: Path
    ports: dict[str, int] = field(default_factory=dict)
    backends: dict[str, list[Any]] = field(default_factory=dict)
    unhealthy: set[str] = field(default_factory=set)
    labels: dict[str, dict[str, str]] = field(default_factory=dict)
    further: dict[str, dict[int, int]] = field(default_factory=dict)
    state: XdsUpdateState = field(default_factory=XdsUpdateState)
    memory: NackRecoveryState = field(default_factory=NackRecoveryState)
    status: ClientStatus = field(default_factory=lambda: ClientStatus(connected=False))
    refusals: list[str] = field(default_factory=list)
    extensions: frozenset[str] = frozenset()
    unreachable_gateways: frozenset = frozenset()
    old_bootstrap: bool = False
    memory_limit_bytes: int = 0
    bbr: bool = False
    late: tuple[tuple[str, str], ...] = ()
    fleet: Fleet | None = None
    public_keys: tuple[bytes, bytes] | None = None
    arguments: tuple[str, ...] = ()
    anchors: Path | None = None
    identity: IdentityFiles | None = None
    allows_drill_faults: bool = False
    faults: FaultRuntimeValues = field(default_factory=dict)
    loads: list[GatewayLoad] = field(default_factory=list)
    modules: WasmModuleProvider | None = None
    bind_address: str = ""
    host_certificates: tuple | None = None
    client_ranges: ClientAddressRanges | None = None
    extra_services: tuple = ()

    def __post_init__(self) -> None:
        self.board = SnapshotCache()
        self.replica = ReplicaPipeline(EnvoyGates(f"{self.name}-1", "mesh"))
        self.envoy: Envoy | None = None
        self.admin = f"{self.address}:{free_port(self.address)}"
        self.metrics = f"{self.address}:{free_port(self.address)}"
        for side in ("egress", "ingress", "public"):
            self.ports[side] = free_port(self.address)
        self.bound = LocalGateway(name=f"{self.name}-1", bind_address=self.address, **port_fields(self.ports))
        self.server = self._new_server()

    @property
    def gateway(self) -> Gateway:
        """What this cluster's profile says of its gateway."""
        ports = GatewayPorts(ingress=self.ports["ingress"], public=self.ports["public"])
        return Gateway(name=f"{self.name}-1", addresses=(self.address,), ports=ports)

    def _new_server(self) -> XdsServer:
        reports = LoadReportService(
            gateway_name_for_peer=lambda *_: self.name,
            on_gateway_load=lambda _, load: self.loads.append(load),
            registry=CollectorRegistry(),
        )
        return XdsServer(
            self.board,
            view_for_peer=self._identify,
            on_status=self._on_status,
            registry=CollectorRegistry(),
            extra_services=(reports.register, *self.extra_services),
        )

    async def start_server(self, port: int = 0) -> None:
        """Serve discovery with the agent's identity; port 0 = any."""
        credentials = grpc_server_credentials(self.pki.cluster_agent(self.name))
        self.xds_port = await self.server.start(f"{self.address}:{port}", credentials)

    async def restart_server(self) -> None:
        """A new server at the same address, as after an agent's restart."""
        self.server = self._new_server()
        await self.start_server(self.xds_port)

    async def start_envoy(self) -> None:
        """Start the gateway (again); returns at once."""
        secrets = render_file_secrets(
            cluster=self.name,
            trust_domain=cluster_trust_domain(self.name),
            identity_directory=self.pki.gateway(self.name).directory,
        )
        for name, text in secrets.items():
            write_file(self.folder / "secrets" / name, text)
        bootstrap = render_bootstrap(
            node_id=f"{self.name}-1",
            cluster=self.name,
            trust_domain=cluster_trust_domain(self.name),
            locality=Locality(f"{self.name}-region"),
            agent_address=f"{self.address}:{self.xds_port}",
            identity_source=self.pki.gateway(self.name).directory,
            admin_address=self.admin,
            sds_files_directory=self.folder / "secrets",
            metrics_address=self.metrics,
            send_load_reports=REPORTS_LOAD,
            memory_limit_bytes=self.memory_limit_bytes,
            bbr=self.bbr,
        )
        if self.old_bootstrap:  # as release 0.1.0 wrote it
            document = json.loads(bootstrap)
            del document["bootstrap_extensions"], document["node"]["extensions"]
            bootstrap = json.dumps(document)
        self.envoy = await Envoy.start(
            self.folder, bootstrap, self.admin, *self.arguments, ca_bundle=self.anchors
        )

    def publish(self, fleet: Fleet) -> None:
        """Plan, fill in and publish what the phases allow now."""
        self.fleet = fleet
        translation = prepare_translation(fleet.world(), fleet.plan(), None, self.client_ranges)
        assignment = assemble_assignment(translation, self.name).snapshot
        assert check_snapshot(assignment) == []
        (filled,) = (
            GatewayPipeline()
            .build(
                assignment,
                {self._bind(): self._keys()},
                self._endpoints(),
                unreachable=self.unreachable_gateways,
            )
            .values()
        )
        if self.modules:
            self.modules.set_assignment(assignment)
        self.target = self.replica.adapt(add_wasm_modules(filled, self.modules), self.extensions)
        assert check_snapshot(self.target) == []
        self._step()

    def refresh(self) -> None:
        """Publish again after the own endpoints changed."""
        assert self.fleet is not None
        self.publish(self.fleet)

    def served(self) -> AckedServices:
        """What the gateway has acknowledged to serve."""
        return services_served(self.state, self.status.acked_by_type)

    def _step(self) -> None:
        target, self.memory = revert_rejected(self.target, self.memory)
        done = advance_xds_update(
            self.state,
            target,
            self.status.acked_by_type,
            asyncio.get_running_loop().time(),
            rejected_virtual_hosts(self.memory),
        )
        self.state, self.late = done.next_state, done.overdue_switches
        now_s = asyncio.get_running_loop().time()
        snapshot = self.replica.add_removed_hosts(done.snapshot_to_publish, self.extensions, now_s)
        self.board.publish(self.name, add_runtime_layer(snapshot, self.faults, self.replica.gates))

    def _identify(self, peer: object, node: NodeInfo) -> str:
        assert getattr(peer, "spiffe_ids", ()) == (
            f"spiffe://{cluster_trust_domain(self.name)}/gtm/gateway/{self.name}",
        )
        changed, self.extensions = node.extensions != self.extensions, node.extensions
        if changed and self.fleet is not None:
            self.refresh()
        return self.name

    def _on_status(self, _view: str, _node: str, status: ClientStatus) -> None:
        self.status = status
        if self.state.published is not None:
            self.memory = record_acks_and_nacks(self.memory, self.state.published, status)
        self.refusals += [refusal.message for refusal in status.nacks_by_type.values()]
        if status.connected:
            self._step()

    def _bind(self) -> LocalGateway:
        return replace(
            self.bound,
            bind_address=self.bind_address or self.address,
            http3=self.public_keys is not None,
            allows_drill_faults=self.allows_drill_faults,
            **port_fields(self.ports),
        )

    def _endpoints(self) -> dict[ServiceKey, tuple[LocalEndpoint, ...]]:
        return {
            ServiceKey.parse(service): tuple(
                LocalEndpoint(
                    address=backend.address,
                    port=backend.port,
                    target_by_service_port=self.further.get(backend.name, {}),
                    locality=Locality(f"{self.name}-region", "ab"[index % 2]),
                    labels=self.labels.get(backend.name, {}),
                    health=EndpointHealth.UNHEALTHY
                    if backend.name in self.unhealthy
                    else EndpointHealth.HEALTHY,
                )
                for index, backend in enumerate(found)
            )
            for service, found in self.backends.items()
        }

    def _keys(self) -> GatewayTlsKeyPairs:
        files = self.identity or self.pki.gateway(self.name)
        public = self.public_keys or (None, None)
        return GatewayTlsKeyPairs(
            certificate_chain=files.svid_path.read_bytes(),
            private_key=files.key_path.read_bytes(),
            public_certificate_chain=public[0],
            public_private_key=public[1],
            host_certificates=self.host_certificates,
        )


@dataclass
class Mesh:
    """All sites and the fleet they are published from."""

    sites: dict[str, Site]
    fleet: Fleet

    def publish(self, **changes: object) -> None:
        """Change the fleet and publish to every site."""
        self.fleet = replace(self.fleet, **changes)  # type: ignore[arg-type]
        for site in self.sites.values():
            site.publish(self.fleet)

    def route(self, service: str, *routes: Route) -> None:
        """Give a service other routes."""
        self.publish(routes={**self.fleet.routes, service: routes})

    async def settle(self) -> None:
        """Wait until every gateway has acknowledged everything published, and nothing waits for a phase."""

        def settled() -> bool:
            return all(
                all(
                    site.status.acked_by_type.get(url, {}).get(name) == resource.version
                    for url, found in site.state.published.resources.items()
                    for name, resource in found.items()
                )
                and not site.state.waiting_since_s
                for site in self.sites.values()
                if site.state.published is not None
            )

        await eventually(settled, "all gateways acknowledged everything")

    @property
    def refusals(self) -> list[str]:
        """Everything any gateway refused."""
        return [text for site in self.sites.values() for text in site.refusals]


@contextlib.asynccontextmanager
async def running_mesh(
    root: Path,
    pki: LabPki,
    names: Iterable[str],
    services: tuple[GlobalService, ...],
    routes: Mapping[str, tuple[Route, ...]],
    backends: int = 2,
    public_keys: Mapping[str, tuple[bytes, bytes]] | None = None,
    tls: ssl.SSLContext | None = None,
    arguments: tuple[str, ...] = (),
    bind_address: str = "",
    *,
    wait_for_acks: bool = True,
    allows_drill_faults: bool = False,
) -> AsyncIterator[Mesh]:
    """Start everything; every cluster exports every service with so many backends.

    The public sides of clusters in `public_keys` (chain and key) have TLS, and HTTP/3. `tls` is what backends
    of services with that protocol speak, `arguments` are more of them for each Envoy.
    """
    names = list(names)
    sites = {
        n: Site(n, f"127.0.61.{i + 1}", pki, root / n, arguments=arguments, bind_address=bind_address)
        for i, n in enumerate(names)
    }
    for name, pair in (public_keys or {}).items():
        sites[name].public_keys = pair
    protocols = {str(doc.service): doc.spec.ports[0].protocol for doc in services}
    keys = list(protocols)
    fleet = Fleet(
        domains={name: cluster_trust_domain(name) for name in names},
        bundles=pki.bundles(),
        gateways={name: (site.gateway,) for name, site in sites.items()},
        services=services,
        exports=dict.fromkeys(keys, tuple(names)),
        routes=routes,
    )
    mesh = Mesh(sites, fleet)
    try:
        for site in sites.values():
            site.allows_drill_faults = allows_drill_faults
            for key in keys:
                kind = TcpBackend if protocols[key] in {"TCP", "TLS"} else Backend
                inside = tls if protocols[key] == "TLS" else None
                site.backends[key] = [
                    await kind(f"{site.name}/{key}/{i}").start(site.address, tls=inside)
                    for i in range(backends)
                ]
            await site.start_server()
            site.publish(fleet)
            await site.start_envoy()
        for site in sites.values():
            assert site.envoy is not None
            await site.envoy.wait_listening("egress", "ingress", "public")
        if wait_for_acks:
            await mesh.settle()
        yield mesh
    finally:
        for site in sites.values():
            if site.envoy is not None:
                await site.envoy.kill()
            await site.server.stop()
            for found in site.backends.values():
                for backend in found:
                    await backend.close()


@contextlib.asynccontextmanager
async def borrowed(mesh: Mesh) -> AsyncIterator[None]:
    """Lend a module's gateways to one test. Afterwards, restore the fleet and reset the HTTP backends."""
    fleet = mesh.fleet
    yield
    refusals = mesh.refusals
    for site in mesh.sites.values():
        site.refusals.clear()
        site.faults = {}
        for backend in chain.from_iterable(site.backends.values()):
            backend.reset()
    mesh.fleet = fleet
    mesh.publish()
    await mesh.settle()
    assert refusals == []


def keep_alive_session() -> aiohttp.ClientSession:
    """A client that keeps its connections."""
    return aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(total=15), auto_decompress=False)


async def ask(
    session: aiohttp.ClientSession,
    site: Site,
    *,
    side: str = "egress",
    host: str = "web.shop.global",
    method: str = "GET",
    path: str = "/",
    headers: dict[str, str] | None = None,
) -> Answer:
    """One request to a site's plaintext side: status, headers in lower case, JSON body if there is one."""
    url = f"http://{site.address}:{site.ports[side]}{path}"
    async with session.request(method, url, headers={"host": host, **(headers or {})}) as response:
        body = await response.json() if response.content_type == "application/json" else {}
        found = {name.lower(): value for name, value in response.headers.items()}
        return response.status, found, body


async def apply(mesh: Mesh, text: str) -> Site:
    """Publish these documents, which have no error, to everybody, and give eu back."""
    documents, findings = load_documents(text)
    assert [str(finding) for finding in findings if finding.severity == "error"] == []
    mesh.publish(policies=tuple(documents))
    await mesh.settle()
    return mesh.sites["eu"]


def within(count: int, total: int, share: float) -> bool:
    """Whether a count is as near to its share as it is with all but one chance in 500 million."""
    return abs(count - total * share) <= 6 * math.sqrt(total * share * (1 - share))
