# SPDX-License-Identifier: Apache-2.0
"""A stage for one agent: etcd, a small manager in the test's process, agent and Envoy as processes."""

import asyncio
import sys
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

import aiohttp
import grpc
import yaml
from prometheus_client import CollectorRegistry

from gtm.identity.mtls.grpc_credentials import grpc_server_credentials
from gtm.model.errors import StaleWrite
from gtm.model.ids import ServiceKey
from gtm.model.locality import Locality
from gtm.model.report import ServiceReport
from gtm.model.world import World
from gtm.routing.compute import compute_plan
from gtm.store import keys
from gtm.store.codec import encode
from gtm.store.etcd.channel import EtcdClientConfig
from gtm.store.etcd.store import EtcdStore
from gtm.store.follower import Follower
from gtm.store.protocol import Compare, Put
from gtm.xds.gateway.bootstrap import SpireAgentSocket, render_bootstrap, render_file_secrets
from gtm.xds.server.grpc_server import XdsServer
from gtm.xds.server.snapshot_cache import SnapshotCache
from gtm.xds.snapshot import AssembledAssignment, TranslationInput, assemble_assignment, prepare_translation
from tests.support.envoy import REPORTS_LOAD, Backend, Envoy, eventually, write_file
from tests.support.etcd import EtcdCluster, patient_store
from tests.support.external_gateway import external_bootstrap
from tests.support.gateway_world import cluster_document, service_document
from tests.support.pki import CONTROL, LabPki, cluster_trust_domain, make_pki
from tests.support.ports import free_port

WEB = ServiceKey("shop", "web")
GATEWAY = "eu-gw-1"
METRICS = 9100
PORTS = [{"name": "http", "port": 80}, {"name": "metrics", "port": METRICS}]


class SmallManager:
    """Follows etcd, plans, records facts and serves the assignments of `clusters`."""

    def __init__(self, etcd: EtcdCluster, pki: LabPki, clusters: tuple[str, ...] = ("eu",)) -> None:
        self._translation: TranslationInput | None = None
        self._assignments: dict[str, AssembledAssignment | None] = dict.fromkeys(clusters)
        registry = CollectorRegistry()
        self.store = EtcdStore(EtcdClientConfig(etcd.endpoints), registry)
        self._follower = Follower(self.store, registry=registry)
        self._board = SnapshotCache()
        self._server = XdsServer(
            self._board,
            view_for_peer=lambda peer, _node: peer.spiffe_ids[0].rpartition("/")[2],
            registry=registry,
        )
        self._pki = pki
        self._tasks: set[asyncio.Task[None]] = set()
        self._following: asyncio.Task[None] | None = None

    @property
    def world(self) -> World:
        return self._follower.world

    def report(self) -> ServiceReport:
        return self.world.services.get(WEB, {}).get("eu", ServiceReport())

    async def start(self, port: int) -> None:
        credentials: grpc.ServerCredentials = grpc_server_credentials(self._pki.manager())
        await self._server.start(f"127.0.0.1:{port}", credentials)
        self._following = asyncio.create_task(self._follower.run(self._on_world))

    async def serve_nobody(self) -> None:
        """Follow on, but answer no agent any more."""
        await self._server.stop()

    async def stop(self) -> None:
        await self.serve_nobody()
        for task in (self._following, *self._tasks):
            if task:
                task.cancel()
                await asyncio.gather(task, return_exceptions=True)
        await self.store.close()

    def _on_world(self, world: World, _changed: frozenset[str]) -> None:
        plan, writes = compute_plan(world)
        self._translation = prepare_translation(world, plan, self._translation)
        for cluster, previous in self._assignments.items():
            assembled = self._assignments[cluster] = assemble_assignment(self._translation, cluster, previous)
            self._board.publish(cluster, assembled.snapshot)
        for write in writes:
            if write.record is not None:
                compares = [Compare(key, revision) for key, revision in write.compares]
                task = asyncio.create_task(self._record(compares, Put(write.key, encode(write.record))))
                self._tasks.add(task)
                task.add_done_callback(self._tasks.discard)

    async def _record(self, compares: list[Compare], put: Put) -> None:
        try:
            await self.store.commit(compares, [put])
        except StaleWrite:
            pass


class Stage:
    """Addresses and files of one cluster `eu`."""

    def __init__(self, folder: Path, etcd: EtcdCluster) -> None:
        self.folder = folder
        self.etcd = etcd
        self.pki = make_pki(folder / "pki", ["eu"])
        self.manager_port = free_port()
        self.xds = f"127.0.0.1:{free_port()}"
        self.api = f"127.0.0.1:{free_port()}"
        self.admin = f"127.0.0.1:{free_port()}"
        self.egress, self.ingress, self.public = free_port(), free_port(), free_port()
        self.external = False
        self.public_sds: Path | None = None
        self.allow: list[str] = []
        self.callers = ""
        """Where gRPC clients ask; '' = nowhere."""
        self.further: list[dict[str, object]] = []
        """Services beside `shop/web`, as the source's document has them."""
        self.backends: list[Backend] = []
        self.metrics = Backend("metrics")
        self.config = folder / "agent.yaml"
        self.services = folder / "services.yaml"

    def write_config(self) -> None:
        settings = {
            "cluster": "eu",
            "etcd": {"endpoints": list(self.etcd.endpoints), "request_timeout": "1s"},
            "managers": [f"127.0.0.1:{self.manager_port}"],
            "xds": {"listen": self.xds},
            "api": {"listen": self.api},
            "state_dir": str(self.folder / "state"),
            "identity": {"dir": str(self.pki.agent_folder("eu"))},
            "sources": [{"static": {"path": "services.yaml"}}],
            "gateways": [
                {
                    "name": GATEWAY,
                    "address": "127.0.0.1",
                    "egress": self.egress,
                    "ingress": self.ingress,
                    "public": self.public,
                }
                if not self.external
                else {
                    "name": GATEWAY,
                    "address": "127.0.0.1",
                    "ingress": self.ingress,
                    "public": self.public,
                    "external": True,
                }
            ],
            "witness": {"probe": {"interval": "500ms", "timeout": "400ms"}},
            "drills": {"allow": self.allow},
            **({"callers": {"listen": self.callers}} if self.callers else {}),
        }
        self.config.write_text(yaml.safe_dump(settings))
        self.write_services(self.backends)

    def write_gateways(self, count: int) -> dict[str, str]:
        """So many gateways in the place of the one, with its ports; returns their addresses by name."""
        settings = yaml.safe_load(self.config.read_text())
        (first,) = settings["gateways"]
        sites = {f"gw-{number}": f"127.0.1.{number}" for number in range(1, count + 1)}
        settings["gateways"] = [{**first, "name": name, "address": at} for name, at in sites.items()]
        self.config.write_text(yaml.safe_dump(settings))
        return sites

    def write_services(self, backends: list[Backend]) -> None:
        service = {
            "namespace": "shop",
            "name": "web",
            "port": 80,
            "further": [{"name": "metrics", "port": METRICS}],
            # The backends run in the test's event loop. A pause of that loop must not make them unhealthy.
            "probe": {"http": "/healthz", "interval": "500ms", "timeout": "500ms", "rise": 1, "fall": 6},
            "endpoints": [
                {
                    "address": b.address,
                    "port": b.port,
                    "further": {"metrics": self.metrics.port},
                    "zone": "a",
                    "labels": {"pod": b.name},
                }
                for b in backends
            ],
        }
        fresh = self.services.with_suffix(".new")
        fresh.write_text(yaml.safe_dump({"services": [service, *self.further]}))
        fresh.rename(self.services)

    @asynccontextmanager
    async def agent(self, *arguments: str) -> AsyncIterator[asyncio.subprocess.Process]:
        """The agent as a process; killed at the end if it still runs."""
        log = (self.folder / "agent.log").open("ab")
        process = await asyncio.create_subprocess_exec(
            sys.executable, "-m", "gtm_agent.app", "--config", str(self.config), *arguments, stderr=log
        )
        log.close()
        try:
            yield process
        finally:
            if process.returncode is None:
                process.kill()
            await process.wait()

    @asynccontextmanager
    async def envoy(
        self,
        replica: str = "",
        spire: SpireAgentSocket | None = None,
        gateway: str = GATEWAY,
        arguments: tuple[str, ...] = (),
    ) -> AsyncIterator[Envoy]:
        """The gateway's Envoy, or a further one that shares its ports; its identity comes from files unless
        `spire` gives it."""
        admin = f"127.0.0.1:{free_port()}" if replica else self.admin
        identity, domain = self.pki.agent_folder("eu") / "gateway", cluster_trust_domain("eu")
        secrets = self.folder / f"secrets{replica}"
        for name, text in render_file_secrets(
            cluster="eu", trust_domain=domain, identity_directory=identity
        ).items():
            write_file(secrets / name, text)
        bootstrap = render_bootstrap(
            node_id=f"{gateway}.{replica}" if replica else gateway,
            cluster="eu",
            trust_domain=domain,
            locality=Locality("eu"),
            agent_address=self.xds,
            identity_source=spire or identity,
            admin_address=admin,
            sds_files_directory=secrets,
            send_load_reports=REPORTS_LOAD,
            public_sds_socket=self.public_sds,
        )
        envoy = await Envoy.start(self.folder / f"envoy{replica}", bootstrap, admin, *arguments)
        try:
            yield envoy
        finally:
            await envoy.kill()

    @asynccontextmanager
    async def external_gateway(self) -> AsyncIterator[Envoy]:
        """An Envoy in the gateway's place that somebody else configures."""
        bootstrap = external_bootstrap(
            cluster="eu",
            address="127.0.0.1",
            ports={"ingress": self.ingress, "public": self.public},
            admin=self.admin,
            hosts=["web.shop.global"],
            endpoints=[(backend.address, backend.port) for backend in self.backends],
            identity=self.pki.agent_folder("eu") / "gateway",
            trust_bundle=self.pki.control.bundle().pem(),
        )
        envoy = await Envoy.start(self.folder / "external", bootstrap, self.admin)
        try:
            yield envoy
        finally:
            await envoy.kill()

    @asynccontextmanager
    async def manager(self) -> AsyncIterator[SmallManager]:
        manager = SmallManager(self.etcd, self.pki)
        await manager.start(self.manager_port)
        try:
            yield manager
        finally:
            await manager.stop()

    async def ask(
        self, port: int | None = None, host: str = "web.shop.global", address: str = "127.0.0.1"
    ) -> str | int:
        """Who answered a caller inside the cluster: a backend's name, or the status that isn't 200."""
        url = f"http://{address}:{port or self.egress}/"
        try:
            async with (
                aiohttp.ClientSession() as session,
                session.get(url, headers={"host": host}) as response,
            ):
                return (await response.json())["backend"] if response.status == 200 else response.status
        except aiohttp.ClientError:
            return 0

    async def answered_by(self, *names: str) -> None:
        """Wait until each of these answers and nobody else does."""

        async def so() -> bool:
            return {await self.ask() for _ in range(8)} == set(names)

        await self._eventually(so, f"{names} answer")

    async def until(self, condition: Callable[[], bool], what: str) -> None:
        await self._eventually(condition, what)

    async def _eventually(
        self, condition: Callable[[], Awaitable[bool]] | Callable[[], bool], what: str
    ) -> None:
        try:
            await eventually(condition, what)
        except AssertionError as error:
            for log in (self.folder / "agent.log", *self.folder.glob("envoy*/envoy.log")):
                error.add_note(log.read_text(errors="replace")[-5000:])
            raise

    async def metric(self, name: str) -> float:
        async with aiohttp.ClientSession() as session, session.get(f"http://{self.api}/metrics") as response:
            for line in (await response.text()).splitlines():
                if line.startswith(name + " "):
                    return float(line.split()[-1])
        return 0.0


@asynccontextmanager
async def stage(folder: Path) -> AsyncIterator[Stage]:
    """etcd with documents, two backends and the files of an agent that isn't started yet."""
    async with AsyncExitStack() as stack:
        etcd = await stack.enter_async_context(EtcdCluster())
        made = Stage(folder, etcd)
        for number in range(2):
            backend = await Backend(f"b{number}").start()
            stack.push_async_callback(backend.close)
            made.backends.append(backend)
        await made.metrics.start()
        stack.push_async_callback(made.metrics.close)
        made.write_config()
        store = patient_store(etcd.endpoints)
        documents = [
            cluster_document("eu", cluster_trust_domain("eu")),
            service_document(str(WEB), ["web.shop.example.com"], spec={"ports": PORTS}),
        ]
        puts = [Put(keys.document(document.key), encode(document)) for document in documents]
        trust = Put(keys.trust(CONTROL), made.pki.control.bundle_json().encode())
        await store.commit((), [*puts, trust])
        await store.close()
        yield made
