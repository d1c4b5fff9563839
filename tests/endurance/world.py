# SPDX-License-Identifier: Apache-2.0
"""Two clusters of real processes, one of which can be cut off from etcd and from the manager.

eu has two gateways and exports shop/web and shop/cart, us has one and exports shop/web. eu's agent reaches
the control plane through proxies alone. Everything ends with this process, however it ends.
"""

import asyncio
import secrets
import sys
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, field
from functools import partial
from itertools import product
from pathlib import Path
from typing import Any

import aiohttp
import yaml

from gtm.api.client import ApiClient, ApiUnreachable
from gtm.lab.process import ProcessSpec, ProcessTable
from gtm.lab.reaper import start_reaper
from gtm.model.errors import GtmError
from gtm.model.locality import Locality
from gtm.xds.gateway.bootstrap import render_bootstrap, render_file_secrets
from tests.support.envoy import REPORTS_LOAD, get_envoy_path
from tests.support.etcd import EtcdCluster, scratch_dir
from tests.support.gateway_world import cluster_document, service_document
from tests.support.pki import LabPki, cluster_trust_domain, make_pki
from tests.support.ports import free_port
from tests.support.tcp_proxy import TcpProxy
from tests.support.waiting import until_answered

HOME, AWAY = "eu", "us"
GATEWAYS = {HOME: ("eu-gw-1", "eu-gw-2"), AWAY: ("us-gw-1",)}
EXPORTS = {HOME: ("web", "cart"), AWAY: ("web",)}
NETS = {HOME: "127.0.71", AWAY: "127.0.72"}
IDENTITIES_S = 8 * 3600.0


@dataclass(frozen=True, slots=True)
class Place:
    """Where one gateway listens."""

    address: str
    egress: int
    ingress: int
    public: int
    admin: int


@dataclass
class World:
    """All processes and what is needed to change them."""

    root: Path
    etcd: EtcdCluster
    pki: LabPki
    line_to_etcd: TcpProxy
    line_to_manager: TcpProxy
    api: str
    xds: str
    processes: ProcessTable
    places: dict[str, Place] = field(default_factory=dict)
    backends: dict[str, dict[str, str]] = field(default_factory=dict)
    agents: dict[str, str] = field(default_factory=dict)
    health: dict[str, str] = field(default_factory=dict)
    etcd_tls: bool = False
    _started: int = 0

    def cut(self) -> None:
        """Let packets between eu and the control plane vanish, in both directions."""
        for line in (self.line_to_etcd, self.line_to_manager):
            line.stall()

    def refuse(self) -> None:
        """The same, but eu is told: connections are reset and refused."""
        for line in (self.line_to_etcd, self.line_to_manager):
            line.refuse = True
            line.cut()

    def join(self) -> None:
        """Give eu its lines back."""
        for line in (self.line_to_etcd, self.line_to_manager):
            line.cut()
            line.refuse = False
            line.flow()

    async def ask(self, path: str) -> Any:
        """The manager's answer, as an operator gets it."""
        async with ApiClient([self.api], self.pki.operator().directory) as client:
            return await client.get(path)

    async def apply(self, *documents: Any) -> None:
        """Apply documents as an operator does."""
        texts = [document.model_dump(mode="json", by_alias=True, exclude_none=True) for document in documents]
        async with ApiClient([self.api], self.pki.operator().directory) as client:
            body = {"text": yaml.safe_dump_all(texts), "reason": "the run's documents"}
            await client.post("documents", body)

    async def replace_backend(self, cluster: str, zone: str) -> None:
        """A new pod at a new address takes the old one's place, as in a rolling update.

        The old one is killed as soon as it isn't listed any more, requests under way included. Returns once
        every gateway of the cluster has been answered by the new one.
        """
        old = self.backends[cluster].get(zone)
        self._started += 1
        name = f"{cluster}-{zone}-{self._started}"
        address = f"{NETS[cluster]}.{20 + self._started % 200}"
        endpoint = f"{address}:{free_port(address)}"
        command = [sys.executable, "-m", "gtm.lab.backend", "--cluster", cluster, "--zone", zone, endpoint]
        await self._launch(name, cluster, "backend", command)
        await until_answered(lambda: _listens(endpoint))
        self.backends[cluster][zone] = f"{name} {endpoint}"
        self._write_services(cluster)
        if old is not None:
            await self.processes.kill(old.split()[0])
            # Each service probes the new backend on its own schedule. Killing the other zone's backend
            # before all of them have done so would leave a service without endpoints.
            for gateway, service in product(GATEWAYS[cluster], EXPORTS[cluster]):
                await until_answered(partial(_answers, self.places[gateway], service, address), 60)

    async def start_agent(self, cluster: str) -> None:
        """Start a cluster's agent (again)."""
        command = [sys.executable, "-m", "gtm_agent.app", "--config", str(self.root / f"{cluster}.yaml")]
        await self._launch(f"agent-{cluster}", cluster, "agent", command)
        await until_answered(lambda: _is_ready(self.health[cluster]), 60)

    async def restart_gateway(self, cluster: str, name: str) -> None:
        """End an Envoy as a kubelet does, start it anew, and wait until it serves on both sides."""
        await self.processes.stop(name)
        await self.start_gateway(cluster, name)
        place = self.places[name]
        for port in (place.egress, place.ingress):
            await until_answered(partial(_listens, f"{place.address}:{port}"), 60)

    async def start_gateway(self, cluster: str, name: str) -> None:
        """Start an Envoy; all it knows comes from its cluster's agent."""
        place, folder = self.places[name], self.root / name
        identity = self.pki.gateway(cluster).directory
        folder.mkdir(exist_ok=True)
        domain = cluster_trust_domain(cluster)
        for file, text in render_file_secrets(
            cluster=cluster, trust_domain=domain, identity_directory=identity
        ).items():
            (folder / file).write_text(text)
        bootstrap = folder / "bootstrap.json"
        bootstrap.write_text(
            render_bootstrap(
                node_id=name,
                cluster=cluster,
                trust_domain=domain,
                locality=Locality(cluster),
                agent_address=self.agents[cluster],
                identity_source=identity,
                admin_address=f"{place.address}:{place.admin}",
                sds_files_directory=folder,
                send_load_reports=REPORTS_LOAD,
            )
        )
        command = [get_envoy_path(), "-c", str(bootstrap), "--disable-hot-restart", "--concurrency", "1"]
        await self._launch(name, cluster, "gateway", [*command, "-l", "warning"])

    async def start_manager(self) -> None:
        """Write the manager's settings and start it."""
        content = {
            "name": "m1",
            "etcd": self._etcd_settings(self.etcd.endpoints, self.pki.manager().directory),
            "api": {"listen": self.api},
            "xds": {"listen": self.xds},
            "state_dir": str(self.root / "state-m1"),
            "identity": {"dir": str(self.pki.manager().directory)},
        }
        config = self.root / "m1.yaml"
        config.write_text(yaml.safe_dump(content))
        command = [sys.executable, "-m", "gtm.cli.app", "serve", "--config", str(config)]
        await self._launch("m1", "m1", "manager", command)

    def write_agent(self, cluster: str) -> None:
        """Choose a cluster's addresses and write its agent's settings."""
        address = f"{NETS[cluster]}.8"
        self.agents[cluster] = f"{address}:{free_port(address)}"
        self.health[cluster] = f"{address}:{free_port(address)}"
        for number, name in enumerate(GATEWAYS[cluster], start=1):
            at = f"{NETS[cluster]}.{number}"
            self.places[name] = Place(at, *(free_port(at) for _ in range(4)))
        cut_off = cluster == HOME
        settings = {
            "cluster": cluster,
            "etcd": self._etcd_settings(
                [self.line_to_etcd.endpoint] if cut_off else self.etcd.endpoints,
                self.pki.agent(cluster).directory,
            ),
            "managers": [self.line_to_manager.endpoint if cut_off else self.xds],
            "xds": {"listen": self.agents[cluster]},
            "api": {"listen": self.health[cluster]},
            "state_dir": str(self.root / f"state-{cluster}"),
            "identity": {"dir": str(self.pki.agent_folder(cluster))},
            "sources": [{"static": {"path": str(self.root / f"services-{cluster}.yaml")}}],
            "gateways": [
                {
                    "name": name,
                    "address": self.places[name].address,
                    "egress": self.places[name].egress,
                    "ingress": self.places[name].ingress,
                    "public": self.places[name].public,
                }
                for name in GATEWAYS[cluster]
            ],
        }
        (self.root / f"{cluster}.yaml").write_text(yaml.safe_dump(settings))

    def _etcd_settings(self, endpoints: Sequence[str], identity: Path) -> dict[str, Any]:
        settings: dict[str, Any] = {"endpoints": list(endpoints), "request_timeout": "2s"}
        if self.etcd_tls:
            files = {"ca": "bundle.pem", "certificate": "svid.pem", "key": "key.pem"}
            settings["tls"] = {key: str(identity / name) for key, name in files.items()}
        return settings

    def _write_services(self, cluster: str) -> None:
        endpoints = []
        for zone, found in sorted(self.backends[cluster].items()):
            host, _, port = found.split()[1].rpartition(":")
            endpoints.append({"address": host, "port": int(port), "zone": zone})
        probe = {"http": "/healthz", "interval": "500ms", "timeout": "500ms", "rise": 2, "fall": 6}
        services = [
            {"namespace": "shop", "name": name, "port": 80, "probe": probe, "endpoints": endpoints}
            for name in EXPORTS[cluster]
        ]
        path = self.root / f"services-{cluster}.yaml"
        fresh = path.with_suffix(".new")
        fresh.write_text(yaml.safe_dump({"services": services}))
        fresh.replace(path)

    async def _launch(self, name: str, site: str, role: str, command: Sequence[str]) -> None:
        log = self.root / "logs" / f"{name}.log"
        await self.processes.start(ProcessSpec(name=name, site=site, role=role, command=command, log=log))


async def _listens(endpoint: str) -> bool:
    host, _, port = endpoint.rpartition(":")
    try:
        _, writer = await asyncio.open_connection(host, int(port))
    except OSError:
        return False
    writer.close()
    return True


async def _is_ready(address: str) -> bool:
    try:
        async with aiohttp.ClientSession() as session, session.get(f"http://{address}/readyz") as answer:
            return answer.status == 200
    except aiohttp.ClientError:
        return False


async def _answers(place: Place, service: str, endpoint: str) -> bool:
    """Whether this endpoint is who answers a caller at the gateway now."""
    url, headers = f"http://{place.address}:{place.egress}/", {"host": f"{service}.shop.global"}
    async with aiohttp.ClientSession() as session, session.get(url, headers=headers) as answer:
        return answer.status == 200 and (await answer.json())["endpoint"] == endpoint


@asynccontextmanager
async def running_world() -> AsyncIterator[World]:
    """Everything, once both clusters serve their services."""
    root, token = scratch_dir("endurance"), secrets.token_hex(8)
    reaper = start_reaper(token, root)
    try:
        async with AsyncExitStack() as stack:
            etcd = await stack.enter_async_context(EtcdCluster())
            pki = make_pki(root / "pki", [HOME, AWAY], ttl_s=IDENTITIES_S)
            xds = f"127.0.0.1:{free_port()}"
            world = World(
                root=root,
                etcd=etcd,
                pki=pki,
                line_to_etcd=await stack.enter_async_context(TcpProxy(etcd.endpoints[0])),
                line_to_manager=await stack.enter_async_context(TcpProxy(xds)),
                api=f"127.0.0.1:{free_port()}",
                xds=xds,
                processes=ProcessTable(token),
            )
            await start_world(world)
            yield world
    finally:
        await asyncio.to_thread(reaper.end)


async def start_world(world: World) -> None:
    await world.start_manager()
    documents = [cluster_document(name, cluster_trust_domain(name)) for name in GATEWAYS]
    services = [service_document("shop/web", ["web.example.com"]), service_document("shop/cart")]

    async def applied() -> bool:
        try:
            await world.apply(*documents, *services)
        except ApiUnreachable:
            return False
        return True

    await until_answered(applied, 60)
    for cluster, names in GATEWAYS.items():
        world.backends[cluster] = {}
        for zone in "ab"[: len(names)]:
            await world.replace_backend(cluster, zone)
        world.write_agent(cluster)
        await world.start_agent(cluster)
        for name in names:
            await world.start_gateway(cluster, name)
    await until_answered(lambda: is_whole(world), 60)


async def is_whole(world: World) -> bool:
    """Whether the manager sees every cluster fresh, every gateway synced, every backend served."""
    try:
        status, plan = await world.ask("status"), await world.ask("plan")
        gateways = await world.ask("gateways")
    except GtmError:
        return False
    parts = {key: plan["services"].get(f"shop/{key}", {}).get("clusters", {}) for key in ("web", "cart")}
    served = all(
        parts[name].get(cluster, {}).get("healthy") == len(GATEWAYS[cluster])
        and len(parts[name][cluster].get("ingress_gateways", ())) == len(GATEWAYS[cluster])
        for cluster, names in EXPORTS.items()
        for name in names
    )
    return bool(
        served
        and status["settled"]
        and not status["held"]
        and {row["liveness"] for row in status["clusters"]} == {"FRESH"}
        and [row["state"] for row in gateways] == ["SYNCED"] * len(world.places)
    )
