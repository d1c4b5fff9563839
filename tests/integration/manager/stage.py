# SPDX-License-Identifier: Apache-2.0
"""A real etcd, a control plane's identities, and managers and DNS nodes in this process or in their own."""

import asyncio
import os
import sys
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

import dns.asyncquery
import dns.edns
import dns.exception
import dns.message
import yaml
from msgspec.structs import replace
from prometheus_client import CollectorRegistry

from gtm.api.client import ApiClient
from gtm.identity.mtls.grpc_credentials import grpc_channel_credentials
from gtm.identity.trust_bundle import render_bundle
from gtm.manager.app import ManagerApp
from gtm.manager.settings import ManagerSettings
from gtm.model.document import DnsZone, Document, GlobalService, Witness
from gtm.model.errors import GtmError
from gtm.model.ids import Position, ServiceKey
from gtm.model.report import ClusterProfile, Gateway, GatewayPorts
from gtm.settings.load import load_settings
from gtm.store import codec, keys
from gtm.store.etcd.channel import DEFAULT_PREFIX
from gtm.store.etcd.store import EtcdStore
from gtm.store.protocol import Put
from gtm.xds.assignment.client import AssignmentClient
from gtm.xds.resource import XdsSnapshot
from tests.support.etcd import EtcdCluster, patient_store
from tests.support.gateway_world import cluster_document
from tests.support.pki import LabPki, cluster_trust_domain, make_pki
from tests.support.ports import free_port
from tests.support.records import heartbeat, report
from tests.support.waiting import until, until_answered

HOST = "web.example.org"
WEB = ServiceKey("shop", "web")
ADDRESSES = {"eu": "127.0.77.10", "us": "127.0.77.20"}
"""Gateways that do not exist. Managers probe them, so they are on loopback."""
NOT_READY = 14
"""Extended DNS error "Not Ready" (RFC 8914 section 4.15)."""


@dataclass(frozen=True, slots=True)
class Node:
    """One process's settings and addresses."""

    name: str
    config: Path
    settings: ManagerSettings
    api: str
    xds: str
    dns: int

    @property
    def log(self) -> Path:
        """Where its process writes what it has to say."""
        return self.config.with_suffix(".log")

    @property
    def state(self) -> Path:
        """Its state folder."""
        return self.settings.state_dir


@dataclass(slots=True)
class Stage:
    """Everything around the managers."""

    etcd: EtcdCluster
    pki: LabPki
    root: Path
    store: EtcdStore
    nodes: dict[str, Node] = field(default_factory=dict)
    prefix: str = DEFAULT_PREFIX

    def node(self, name: str, *, max_state_age: str = "24h", **changes: Any) -> Node:
        """A process with every role; `changes` replace parts of its settings file (None removes one)."""
        api, xds, port = (free_port() for _ in range(3))
        content: dict[str, Any] = {
            "name": name,
            "etcd": {"endpoints": list(self.etcd.endpoints), "prefix": self.prefix},
            "api": {"listen": f"127.0.0.1:{api}"},
            "xds": {"listen": f"127.0.0.1:{xds}"},
            "dns": {"listen": [f"127.0.0.1:{port}"], "workers": 2},
            "state_dir": str(self.root / "state" / name),
            "identity": {"dir": str(self.pki.manager(name).directory)},
            "witness": {"lease": "300s"},
            "max_state_age": max_state_age,
        } | changes
        config = self.root / f"{name}.yaml"
        config.write_text(yaml.safe_dump({key: part for key, part in content.items() if part is not None}))
        settings = load_settings(ManagerSettings, config, {})
        node = Node(name, config, settings, str(settings.api.listen), f"127.0.0.1:{xds}", port)
        self.nodes[name] = node
        return node

    def client(self, *nodes: Node, identity: Path | None = None) -> ApiClient:
        """The API's client, as an operator."""
        return ApiClient([node.api for node in nodes], identity or self.pki.operator().directory)

    async def ask(self, node: Node, path: str = "status") -> Any:
        """One answer of the API."""
        async with self.client(node) as client:
            return await client.get(path)

    async def settled(self, *nodes: Node) -> list[dict[str, Any]]:
        """Statuses of these processes, once all are settled at what etcd holds now or later."""
        found: list[dict[str, Any]] = []
        revision = (await self.store.list()).revision

        async def done() -> bool:
            try:
                found[:] = [await self.ask(node) for node in nodes]
            except GtmError:
                return False
            return all(
                status["settled"]
                and status["etcd_connected"]
                and Position.parse(status["position"]).revision >= revision
                for status in found
            )

        await until_answered(done)
        return found

    async def resolve(self, node: Node, name: str = HOST, timeout_s: float = 90.0) -> dns.message.Message:
        """One answer over UDP. The query is repeated, because it is lost if the node does not listen yet."""
        query = dns.message.make_query(name, "A", use_edns=0)
        ask = partial(dns.asyncquery.udp, query, "127.0.0.1", timeout=min(5.0, timeout_s), port=node.dns)
        for _ in range(int(timeout_s / 5) - 1):
            with suppress(dns.exception.Timeout):
                return await ask()
        return await ask()

    async def until_resolved(self, node: Node) -> dns.message.Message:
        """The first answer with addresses."""
        replies: list[dns.message.Message] = []

        async def answered() -> bool:
            try:
                replies[:] = [await self.resolve(node, timeout_s=2.0)]
            except dns.exception.Timeout, OSError:
                return False  # it doesn't listen yet
            return bool(replies[0].answer)

        await until_answered(answered)
        return replies[0]


def addresses(reply: dns.message.Message) -> list[str]:
    """Addresses in an answer, sorted."""
    return sorted(item.to_text() for section in reply.answer for item in section)


def extended_errors(reply: dns.message.Message) -> list[int]:
    """Codes of RFC 8914."""
    return [int(option.code) for option in reply.options if isinstance(option, dns.edns.EDEOption)]


def documents() -> list[Document]:
    """Two clusters, one service, its zone, two witnesses."""
    service = {
        "metadata": {"namespace": "shop", "name": "web"},
        "spec": {"hosts": [HOST], "ports": [{"name": "http", "port": 80, "protocol": "HTTP"}]},
    }
    zone = {
        "metadata": {"name": "example"},
        "spec": {
            "origin": "example.org",
            "soa": {"mname": "ns1.example.org", "rname": "hostmaster.example.org"},
            "ns": ["ns1.example.org"],
            "records": [{"name": "ns1", "type": "A", "values": ["192.0.2.1"]}],
        },
    }
    witnesses = [
        Witness.model_validate(
            {"metadata": {"name": name}, "spec": {"site": name, "region": f"{name}-region"}}
        )
        for name in ("m1", "m2")
    ]
    return [
        *(cluster_document(name, cluster_trust_domain(name)) for name in ADDRESSES),
        GlobalService.model_validate(service),
        DnsZone.model_validate(zone),
        *witnesses,
    ]


def reports(pki: LabPki) -> list[Put]:
    """What agents of both clusters would have written."""
    puts = []
    for name, address in ADDRESSES.items():
        ports = GatewayPorts(ingress=15443, public=8443)
        profile = ClusterProfile(gateways=(Gateway(name="gw-0", addresses=(address,), ports=ports),))
        bundle = render_bundle(pki.clusters[name].bundle())
        puts += [
            Put(keys.heartbeat(name), codec.encode(replace(heartbeat(), wall_time_s=0.0))),
            Put(keys.profile(name), codec.encode(profile)),
            Put(keys.service_report(name, WEB), codec.encode(report(4, 4))),
            Put(keys.bundle(name), bundle.encode()),
        ]
    return puts


@asynccontextmanager
async def open_stage(root: Path, etcd_arguments: tuple[str, ...] = ()) -> AsyncIterator[Stage]:
    """A new etcd with the resources and reports in it."""
    async with EtcdCluster(arguments=etcd_arguments) as etcd, stage_in(root, etcd, DEFAULT_PREFIX) as stage:
        yield stage


@asynccontextmanager
async def stage_in(root: Path, etcd: EtcdCluster, prefix: str) -> AsyncIterator[Stage]:
    """The resources and reports under `prefix` in a running etcd."""
    pki = make_pki(root / "pki", list(ADDRESSES))
    store = patient_store(etcd.endpoints, prefix=prefix)
    try:
        puts = [Put(keys.document(document.key), codec.encode(document)) for document in documents()]
        await store.commit([], puts + reports(pki))
        yield Stage(etcd, pki, root, store, prefix=prefix)
    finally:
        await store.close()


@asynccontextmanager
async def running(node: Node) -> AsyncIterator[ManagerApp]:
    """The process's App in this process, until the end of the block; its API answers from the start."""
    app = ManagerApp(node.settings)
    task = asyncio.create_task(app.serve(), name=f"serve {node.name}")
    host, _, port = node.api.rpartition(":")

    async def listens() -> bool:
        if task.done():
            task.result()
        try:
            _, writer = await asyncio.open_connection(host, int(port))
        except OSError:
            return False
        writer.close()
        return True

    try:
        await until_answered(listens)
        yield app
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)


@asynccontextmanager
async def started(
    node: Node, *words: str, env: Mapping[str, str] | None = None
) -> AsyncIterator[asyncio.subprocess.Process]:
    """The same as a process of its own; standard error goes to `node.log`."""
    command = words or ("serve", "--config", str(node.config))
    with node.log.open("ab") as log:
        process = await asyncio.create_subprocess_exec(
            sys.executable,
            "-m",
            "gtm.cli.app",
            *command,
            stdout=asyncio.subprocess.DEVNULL,
            stderr=log,
            env={"PATH": os.environ["PATH"], **(env or {})},
        )
    try:
        yield process
    finally:
        if process.returncode is None:
            process.terminate()  # a kill would leave its DNS workers to the next process
        try:
            await asyncio.wait_for(process.wait(), 90)
        except TimeoutError:
            process.kill()
            await process.wait()
            raise


@dataclass(slots=True)
class Follower:
    """An agent's line to managers, and every assignment that came over it."""

    client: AssignmentClient
    taken: list[XdsSnapshot]

    async def first(self, count: int = 1) -> XdsSnapshot:
        """The assignment number `count`."""
        await until(lambda: len(self.taken) >= count)
        return self.taken[count - 1]


@asynccontextmanager
async def agent(
    stage: Stage, cluster: str, nodes: Sequence[Node], held: Position | None = None, **options: Any
) -> AsyncIterator[Follower]:
    """Follows a cluster's assignment as its agent does."""
    identity = stage.pki.agent(cluster)
    client = AssignmentClient(
        [node.xds for node in nodes],
        lambda: grpc_channel_credentials(identity),
        "manager.gtm.internal",
        f"agent-{cluster}",
        CollectorRegistry(),
        **options,
    )
    taken: list[XdsSnapshot] = []
    task = asyncio.create_task(client.run(taken.append, lambda: taken[-1].position if taken else held))
    try:
        yield Follower(client, taken)
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)
