# SPDX-License-Identifier: Apache-2.0
"""A fleet without gateways: three Kubernetes control planes, their agents, and a manager with DNS.

`gtm sync` runs in eu. The fleet has a private network, because load balancers listen on ports 80 and 443.
"""

import asyncio
import itertools
import sys
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from ipaddress import IPv4Address
from pathlib import Path

import dns.asyncquery
import dns.exception
import dns.message
import dns.rcode
import yaml

from gtm.model.document import Witness
from gtm.model.document_base import API_VERSION
from gtm.store import codec, keys
from tests.integration.kubernetes.gateway_api import definition
from tests.integration.kubernetes.world import AGENT, ROOT, Cluster, running_cluster
from tests.support.checked_servers import Ca, server_context
from tests.support.command import Command, Ran, finish
from tests.support.envoy import write_file
from tests.support.etcd import EtcdCluster
from tests.support.gateway_world import cluster_document
from tests.support.network import own_network
from tests.support.own_ingress_load_balancer import HTTP, LoadBalancer
from tests.support.pki import CONTROL, cluster_trust_domain, make_pki
from tests.support.ports import free_port
from tests.support.waiting import until_answered

CLUSTERS = ("eu", "us", "ap")
ZONE = "example.test"
DEADLINE_S = 90.0
_QUERIES_AT_ONCE = 10
"""One query after another takes minutes while many cases keep the event loop busy."""
FAST_WITNESS = {
    "probe": {"interval": "1s", "timeout": "900ms", "fall": 4, "rise": 1},
    "lease": "10s",
    "heartbeat": "2s",
}
_API_SERVER_SLICE = {
    "apiVersion": "discovery.k8s.io/v1",
    "kind": "EndpointSlice",
    "metadata": {
        "namespace": "default",
        "name": "kubernetes",
        "labels": {"kubernetes.io/service-name": "kubernetes"},
    },
    "addressType": "IPv4",
    "endpoints": [],
}
"""An API server on loopback publishes no slice, and an agent reports a cluster without one as broken."""


def resource(kind: str, name: str, **spec: object) -> dict:
    return {"apiVersion": API_VERSION, "kind": kind, "metadata": {"name": name}, "spec": spec}


def zone(origin: str, **spec: object) -> dict:
    """Return a DnsZone in which clusters may claim hosts."""
    soa = {"mname": "ns.example.net", "rname": "hostmaster.example.net"}
    name = origin.replace(".", "-")
    return resource("DnsZone", name, origin=origin, soa=soa, ns=[soa["mname"]], clusterHosts=True, **spec)


async def eventually(observe: Callable[[], Awaitable[object]], is_right: Callable, expected: str):
    """Return the first observation that is right. After the deadline, fail with the last one."""
    observed = None

    async def observe_once() -> bool:
        nonlocal observed
        observed = await observe()
        return bool(is_right(observed))

    with suppress(TimeoutError):
        await until_answered(observe_once, DEADLINE_S, pause_s=0.2)
        return observed
    raise AssertionError(f"expected {expected}, but saw {observed}")


class Fleet:
    """The processes, and what an operator and a DNS client can do with them."""

    def __init__(self, directory: Path, etcd: EtcdCluster, clusters: Mapping[str, Cluster], witness: dict):
        self.directory = directory
        self.clusters = clusters
        self._etcd = etcd
        self._witness = witness
        self._pki = make_pki(directory / "pki", CLUSTERS)
        self._tls = server_context(Ca(directory).issue(f"*.{ZONE}"))
        self._api, self._dns_port = f"127.0.0.1:{free_port()}", free_port()
        self._command = Command(
            directory, GTM_API=self._api, GTM_IDENTITY=str(self._pki.operator().directory)
        )
        self._processes: dict[str, asyncio.subprocess.Process] = {}
        self._load_balancers: dict[str, LoadBalancer] = {}
        self._numbers = itertools.count(1)

    def next_number(self) -> int:
        """Return a number for a unique name or address."""
        return next(self._numbers)

    async def load_balancer(self, cluster: str, ports: Sequence[int] = (HTTP,)) -> LoadBalancer:
        """Start a load balancer at a new address. Its certificate comes from a private CA."""
        address = str(IPv4Address(f"127.{1 + CLUSTERS.index(cluster)}.0.0") + self.next_number())
        self._load_balancers[address] = LoadBalancer(cluster, address, ports, self._tls)
        await self._load_balancers[address].start()
        return self._load_balancers[address]

    async def gtm(self, *arguments: str, stdin: str = "") -> Ran:
        # A forked command would inherit the network of the fork server, so this starts a new interpreter.
        return await finish(await self._command.start(*arguments), stdin=stdin, timeout_s=300)

    async def apply(self, *resources: dict) -> None:
        """Apply resources as an administrator does, outside `gtm sync`."""
        ran = await self.gtm("apply", "-f", "-", "--reason", "test", stdin=yaml.safe_dump_all(resources))
        assert ran.code == 0, ran.out + ran.err

    async def answers(self, host: str, queries: int = 1) -> Counter[LoadBalancer | str]:
        """Count the load balancers in the DNS answers. An empty answer counts as its response code."""
        counts: Counter[LoadBalancer | str] = Counter()
        responses = []
        for sent in range(0, queries, _QUERIES_AT_ONCE):
            batch = range(min(_QUERIES_AT_ONCE, queries - sent))
            responses += await asyncio.gather(*(self._query(host) for _ in batch))
        for response in responses:
            addresses = [record.to_text() for records in response.answer for record in records]
            counts.update(self._load_balancers.get(address, address) for address in addresses)
            if not addresses:
                counts[dns.rcode.to_text(response.rcode())] += 1
        return counts

    async def until_answered(self, host: str, *expected: LoadBalancer | str) -> None:
        """Wait until 100 answers have all of these load balancers and no others."""

        async def sample() -> Counter:
            first = await self.answers(host)
            return await self.answers(host, 100) if first.keys() <= set(expected) else first

        await eventually(sample, lambda counts: counts.keys() == set(expected), f"{host} at {expected}")

    async def start_agents(self) -> None:
        for name, cluster in self.clusters.items():
            kubeconfig = str(cluster.plane.kubeconfig(AGENT))
            source = {"kubeconfig": kubeconfig, "hosts": ["ingress", "gateway"]}
            settings = {
                "cluster": name,
                "api": {"listen": f"127.0.0.1:{free_port()}"},
                "identity": {"dir": str(self._pki.agent_folder(name))},
                "sources": [{"kubernetes": source}],
            }
            await self._start(name, "gtm_agent.app", "--config", self._settings_file(name, settings))

    async def stop(self, name: str, *, kill: bool = False) -> None:
        """Stop a cluster's agent, `sync` or `m1`."""
        process = self._processes.pop(name, None)
        if process and process.returncode is None:
            (process.kill if kill else process.terminate)()
            try:
                await asyncio.wait_for(process.wait(), 60)
            except TimeoutError:
                process.kill()
                await process.wait()
                raise

    async def start(self) -> None:
        # gtm finds an etcd member's site by its name. The only member runs beside the manager.
        site = self._etcd.members[0].name
        witness = {"metadata": {"name": "m1"}, "spec": {"site": site, "region": "m1-region"}}
        documents = [cluster_document(name, cluster_trust_domain(name)) for name in CLUSTERS]
        documents.append(Witness.model_validate(witness))
        values = {keys.document(document.key): codec.encode(document).decode() for document in documents}
        for key, value in (values | {keys.trust(CONTROL): self._pki.control.bundle_json()}).items():
            await self._etcd.ctl(
                "put", "--dial-timeout=30s", "--command-timeout=30s", f"/gtm/v1/{key}", value
            )
        settings = {
            "name": "m1",
            "api": {"listen": self._api},
            "xds": {"listen": f"127.0.0.1:{free_port()}"},
            "dns": {"listen": [f"127.0.0.1:{self._dns_port}"], "workers": 1},
            "identity": {"dir": str(self._pki.manager("m1").directory)},
        }
        await self._start("m1", "gtm.cli.app", "serve", "--config", self._settings_file("m1", settings))
        await self.until_answered(ZONE, "REFUSED")
        await self.apply(zone(ZONE))
        kubeconfig = str(self.clusters["eu"].plane.kubeconfig())
        access = ("--api", self._api, "--identity", str(self._pki.operator().directory))
        await self._start("sync", "gtm.cli.app", "sync", "--source=eu", "--kubeconfig", kubeconfig, *access)

    async def close(self) -> None:
        # A killed manager would leave its DNS worker running.
        await asyncio.gather(*(self.stop(name, kill=name != "m1") for name in list(self._processes)))
        await asyncio.gather(*(balancer.stop() for balancer in self._load_balancers.values()))

    async def _query(self, host: str) -> dns.message.Message:
        query = dns.message.make_query(host, "A")
        for _ in range(int(DEADLINE_S / 2)):
            with suppress(dns.exception.Timeout):
                return await dns.asyncquery.udp(query, "127.0.0.1", timeout=2, port=self._dns_port)
        raise AssertionError(f"the DNS server does not respond; see the logs in {self.directory}")

    def _settings_file(self, name: str, settings: dict) -> str:
        common = {
            "etcd": {"endpoints": list(self._etcd.endpoints)},
            "state_dir": str(self.directory / "state" / name),
            "witness": self._witness,
        }
        return str(write_file(self.directory / f"{name}.yaml", yaml.safe_dump(common | settings)))

    async def _start(self, name: str, module: str, *arguments: str) -> None:
        with (self.directory / f"{name}.log").open("ab") as log:
            self._processes[name] = await asyncio.create_subprocess_exec(
                sys.executable, "-m", module, *arguments, stdout=log, stderr=log
            )


async def _start_cluster(stack: AsyncExitStack, name: str) -> Cluster:
    cluster = await stack.enter_async_context(running_cluster(name))
    await cluster.plane.apply(definition("Gateway"), definition("HTTPRoute"), _API_SERVER_SLICE)
    if name == "eu":
        await cluster.plane.kubectl("apply", "--server-side", "-f", str(ROOT / "deploy" / "crds" / "gtm"))
    await cluster.plane.kubectl("wait", "--for=condition=Established", "--timeout=90s", "crd", "--all")
    return cluster


@asynccontextmanager
async def running_fleet(directory: Path, witness: dict, *, with_agents: bool = True) -> AsyncIterator[Fleet]:
    """Run a fleet that exports nothing yet. `witness` holds the witness settings of all processes."""
    async with AsyncExitStack() as stack:
        stack.enter_context(own_network())
        etcd = await stack.enter_async_context(EtcdCluster())
        async with asyncio.TaskGroup() as group:
            starting = {name: group.create_task(_start_cluster(stack, name)) for name in CLUSTERS}
        fleet = Fleet(directory, etcd, {name: task.result() for name, task in starting.items()}, witness)
        stack.push_async_callback(fleet.close)
        await (asyncio.gather(fleet.start(), fleet.start_agents()) if with_agents else fleet.start())
        yield fleet
