# SPDX-License-Identifier: Apache-2.0
"""Several clusters with real control planes, agents and Envoys, a manager, and callers that count.

Pods are small HTTP servers at the addresses that Kubernetes knows. Callers do what kube-proxy does: they go
to where the EndpointSlices of a Service lead.
"""

import asyncio
import os
import sys
from collections import Counter
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import Any

import aiohttp
import yaml

from gtm.model.document import Cluster as ClusterResource
from gtm.model.document import Document, Witness
from gtm.model.document_base import CoordinatesPart
from gtm.model.locality import Locality
from gtm.store import codec, keys
from gtm.xds.gateway.bootstrap import render_bootstrap, render_file_secrets
from tests.integration.kubernetes.world import AGENT, Cluster, running_cluster
from tests.support.command import Command
from tests.support.envoy import Backend, Envoy, write_file
from tests.support.etcd import EtcdCluster
from tests.support.gateway_world import cluster_document
from tests.support.pki import CONTROL, LabPki, cluster_trust_domain, make_pki
from tests.support.ports import free_port
from tests.support.waiting import until, until_answered

POD_PORT = 8080


class Site:
    """One cluster. Its gateway is at 10.N.0.1, its pods are at 10.N.1.x."""

    def __init__(
        self, number: int, name: str, cluster: Cluster, folder: Path, pki: LabPki, allow: Sequence[str]
    ) -> None:
        self.name = name
        self._allow = list(allow)
        self.cluster = cluster
        self.pods: dict[str, Backend] = {}
        self._net = f"10.{number}"
        self._folder = folder / name
        self._pki = pki
        self._xds = f"127.0.0.1:{free_port()}"
        self._admin = f"127.0.0.1:{free_port()}"
        self._agent: asyncio.subprocess.Process | None = None
        self._envoy: Envoy | None = None

    async def start_agent(self, etcd: Sequence[str], manager: str) -> None:
        """Start the agent (again), with the rights of its role alone."""
        self._folder.mkdir(exist_ok=True)
        settings = {
            "cluster": self.name,
            "etcd": {"endpoints": list(etcd)},
            "managers": [manager],
            "xds": {"listen": self._xds},
            "api": {"listen": f"127.0.0.1:{free_port()}"},
            "state_dir": str(self._folder / "state"),
            "identity": {"dir": str(self._pki.agent_folder(self.name))},
            "sources": [{"kubernetes": {"kubeconfig": str(self.cluster.plane.kubeconfig(AGENT))}}],
            "gateways": [
                {"name": self.name, "address": f"{self._net}.0.1", "egress": 9080, "ingress": 15443}
            ],
            "drills": {"allow": self._allow},
        }
        config = write_file(self._folder / "agent.yaml", yaml.safe_dump(settings))
        self._agent = await _start(self._folder / "agent.log", "gtm_agent.app", "--config", str(config))

    async def start_gateway(self) -> None:
        """Start the Envoy."""
        identity, domain = self._pki.gateway(self.name).directory, cluster_trust_domain(self.name)
        secrets = self._folder / "secrets"
        files = render_file_secrets(cluster=self.name, trust_domain=domain, identity_directory=identity)
        for name, text in files.items():
            write_file(secrets / name, text)
        bootstrap = render_bootstrap(
            node_id=self.name,
            cluster=self.name,
            trust_domain=domain,
            locality=Locality(f"{self.name}-region"),
            agent_address=self._xds,
            identity_source=identity,
            admin_address=self._admin,
            sds_files_directory=secrets,
        )
        self._envoy = await Envoy.start(self._folder, bootstrap, self._admin)

    async def kill_agent(self) -> None:
        await _kill(self._agent)

    async def start_pod(self, name: str, number: int, zone: str = "a", app: str = "web") -> None:
        """A pod that is ready and answers."""
        address = f"{self._net}.1.{number}"
        self.pods[name] = await Backend(f"{self.name} {name}").start(address, POD_PORT)
        await self.cluster.pod(name, address, zone, app=app)

    async def end_pod(self, name: str) -> None:
        """As a kubelet does it: no endpoint first, then no process."""
        await self.cluster.end(name)
        await self.pods.pop(name).close()

    async def lose_node(self, *pods: str) -> None:
        """A node is gone with its pods; after a while Kubernetes calls them unready."""
        for name in pods:
            await self.pods.pop(name).close()
        for name in pods:
            await self.cluster.turn(name, ready=False)

    async def cut_off(self) -> None:
        """Everything but the control plane is gone at once."""
        await self.kill_agent()
        if self._envoy:
            await self._envoy.kill()
        for pod in self.pods.values():
            await pod.close()
        self.pods.clear()

    async def places(self, service: str, port: str) -> set[tuple[str, int]]:
        """Where kube-proxy would send callers of a Service of the namespace shop."""
        path = "/apis/discovery.k8s.io/v1/namespaces/shop/endpointslices"
        label = f"labelSelector=kubernetes.io/service-name%3D{service}"
        found: dict[str, Any] = await self.cluster.api.get(f"{path}?{label}", dict)
        return {
            (endpoint["addresses"][0], one["port"])
            for part in found["items"]
            for one in part["ports"]
            for endpoint in part["endpoints"]
            if one["name"] == port
        }

    async def until_reached(self, service: str, port: str = "http") -> set[tuple[str, int]]:
        """The places once there are any."""
        found: set[tuple[str, int]] = set()

        async def so() -> bool:
            found.update(await self.places(service, port))
            return bool(found)

        await until_answered(so, 90)
        return found

    def has_assignment(self) -> bool:
        """Return whether the agent has started and reached the manager."""
        return "assignment taken" in (self._folder / "agent.log").read_text()

    def log(self) -> str:
        """What the agent said last."""
        return f"{self.name}: {(self._folder / 'agent.log').read_text()[-1500:]}"


class Fleet:
    """All clusters, and the manager between them. `gtm` is an operator's."""

    def __init__(self, sites: dict[str, Site], etcd: EtcdCluster, manager: str, gtm: Command) -> None:
        self.sites = sites
        self.gtm = gtm
        self._etcd = etcd
        self._manager = manager

    async def start_agents(self, *names: str) -> None:
        """Start the agents of these clusters (again)."""
        await asyncio.gather(
            *(self.sites[name].start_agent(self._etcd.endpoints, self._manager) for name in names)
        )


@asynccontextmanager
async def running_fleet(
    folder: Path, names: Sequence[str], *more: Document, allow: Sequence[str] = ()
) -> AsyncIterator[Fleet]:
    """Clusters with agents and gateways, and nothing exported yet; `allow` = what agents do for drills."""
    pki = make_pki(folder / "pki", names)
    async with AsyncExitStack() as stack:
        etcd = await stack.enter_async_context(EtcdCluster())
        clusters = await asyncio.gather(*(stack.enter_async_context(running_cluster(name)) for name in names))
        sites = {
            name: Site(number, name, cluster, folder, pki, allow)
            for number, (name, cluster) in enumerate(zip(names, clusters, strict=True), 1)
        }
        for site in sites.values():
            stack.push_async_callback(site.cut_off)
        await _write_documents(etcd, pki, names, more)
        xds, api = (f"127.0.0.1:{free_port()}" for _ in range(2))
        gtm = Command(folder, GTM_API=api, GTM_IDENTITY=str(pki.operator().directory))
        fleet = Fleet(sites, etcd, xds, gtm)
        manager = await _start_manager(folder, etcd, pki, xds, api)
        stack.push_async_callback(_kill, manager)
        await fleet.start_agents(*names)
        await asyncio.gather(*(site.start_gateway() for site in sites.values()))

        try:
            await until(lambda: all(site.has_assignment() for site in sites.values()), deadline_s=180)
            yield fleet
        except (AssertionError, TimeoutError) as error:
            for text in ((folder / "manager.log").read_text()[-1500:], *(s.log() for s in sites.values())):
                error.add_note(text)
            raise


@asynccontextmanager
async def calling(places: set[tuple[str, int]], host: str) -> AsyncIterator[Counter[str]]:
    """Requests, twenty a second at most, until the end of the block: counted by who answered, or why nobody
    did."""
    answers: Counter[str] = Counter()
    ended = asyncio.Event()

    async def call() -> None:
        async with aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(total=15)) as session:
            while not ended.is_set():
                for address, port in sorted(places):
                    answers[await ask(session, address, port, host)] += 1
                try:
                    async with asyncio.timeout(0.05):
                        await ended.wait()
                except TimeoutError:
                    pass

    task = asyncio.create_task(call())
    try:
        yield answers
    finally:
        ended.set()
        await task


async def ask(session: aiohttp.ClientSession, address: str, port: int, host: str) -> str:
    """The pod that answered a request, or what came instead."""
    try:
        async with session.get(f"http://{address}:{port}/", headers={"Host": host}) as response:
            if response.status != 200:
                return f"HTTP {response.status}: {await response.text()}"
            return str((await response.json())["backend"])
    except (aiohttp.ClientError, TimeoutError) as error:
        return f"{type(error).__name__}: {error}"


def _cluster_resource(name: str) -> ClusterResource:
    """Put us on the other side of the globe, so that a slow first probe cannot make it the nearest."""
    resource = cluster_document(name, cluster_trust_domain(name))
    coordinates = CoordinatesPart(latitude=0, longitude=180 if name == "us" else 0)
    return resource.model_copy(update={"spec": resource.spec.model_copy(update={"coordinates": coordinates})})


async def _write_documents(
    etcd: EtcdCluster, pki: LabPki, names: Sequence[str], more: Sequence[Document]
) -> None:
    manager = {"metadata": {"name": "m1"}, "spec": {"site": "m1", "region": "m1-region"}}
    documents = [
        *map(_cluster_resource, names),
        Witness.model_validate(manager),
        *more,
    ]
    values = {keys.document(document.key): codec.encode(document).decode() for document in documents}
    values[keys.trust(CONTROL)] = pki.control.bundle_json()
    # This process's gRPC client cannot be used inside `own_network`.
    for key, value in values.items():
        await etcd.ctl("put", "--dial-timeout=30s", "--command-timeout=30s", f"/gtm/v1/{key}", value)


async def _start_manager(
    folder: Path, etcd: EtcdCluster, pki: LabPki, xds: str, api: str
) -> asyncio.subprocess.Process:
    settings = {
        "name": "m1",
        "etcd": {"endpoints": list(etcd.endpoints)},
        "api": {"listen": api},
        "xds": {"listen": xds},
        "state_dir": str(folder / "manager"),
        "identity": {"dir": str(pki.manager("m1").directory)},
    }
    config = write_file(folder / "manager.yaml", yaml.safe_dump(settings))
    return await _start(folder / "manager.log", "gtm.cli.app", "serve", "--config", str(config))


async def _start(log: Path, module: str, *words: str) -> asyncio.subprocess.Process:
    with log.open("ab") as file:
        return await asyncio.create_subprocess_exec(
            sys.executable, "-m", module, *words, stdout=file, stderr=file, env=dict(os.environ)
        )


async def _kill(process: asyncio.subprocess.Process | None) -> None:
    if process and process.returncode is None:
        process.kill()
        await process.wait()
