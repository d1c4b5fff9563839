# SPDX-License-Identifier: Apache-2.0
"""What end-to-end cases ask of the running lab: requests through gateways, DNS questions, changes in etcd."""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import aiohttp
import dns.asyncquery
import dns.edns
import dns.message
import msgspec
import pytest
import yaml
from prometheus_client import CollectorRegistry

from gtm.api.client import ApiClient, ApiUnreachable
from gtm.drill.manager_api import DrillFleetStatus
from gtm.lab.lab import Lab
from gtm.lab.setup.manifests import render_services
from gtm.lab.topology import Topology
from gtm.store.etcd.channel import EtcdClientConfig, TlsFiles
from gtm.store.etcd.store import EtcdStore
from tests.support.command import Command

MARKS = [pytest.mark.e2e, pytest.mark.asyncio(loop_scope="session")]
"""Of every module here: one event loop for all, and time for the start of a lab."""
CLIENTS = {"eu": "192.0.2.9", "us": "198.51.100.9", "ap": "203.0.113.9"}
"""An address of each client locality."""


@dataclass(frozen=True)
class World:
    """The lab and its operator's command line."""

    lab: Lab
    gtm: Command

    @property
    def topology(self) -> Topology:
        """Who is where."""
        return self.lab.topology

    @asynccontextmanager
    async def api(self, address: str = "") -> AsyncIterator[ApiClient]:
        """One manager's or DNS node's API, by default the first manager's, as the operator."""
        async with ApiClient(
            [address or self.topology.managers[0].api_address], self.lab.paths.operator
        ) as client:
            yield client

    @asynccontextmanager
    async def store(self, identity: Path) -> AsyncIterator[EtcdStore]:
        """etcd as whoever the identity belongs to."""
        files = TlsFiles(
            ca=identity / "bundle.pem", certificate=identity / "svid.pem", key=identity / "key.pem"
        )
        options = EtcdClientConfig(
            endpoints=tuple(self.topology.etcd_endpoints), tls=files, request_timeout_s=5.0
        )
        store = EtcdStore(options, CollectorRegistry())
        try:
            yield store
        finally:
            await store.close()

    async def addresses(self, host: str, client: str, *, node: int = 0) -> list[str]:
        """What a DNS node answers a client of this locality, in order; [] for a name that isn't there."""
        where, _, port = self.topology.dns_nodes[node].dns_address.rpartition(":")
        query = dns.message.make_query(
            host, "A", use_edns=0, options=[dns.edns.ECSOption(CLIENTS[client], 24)]
        )
        reply = await dns.asyncquery.udp(query, where, timeout=5, port=int(port))
        return [record.address for records in reply.answer for record in records]

    def export(self, *names: str) -> None:
        """Make every cluster export these services, besides the demo's, on the endpoints that it has."""
        for cluster in self.topology.clusters:
            content = yaml.safe_load(render_services(cluster))
            content["services"] += [{**content["services"][0], "name": name} for name in names]
            path = self.lab.paths.services(cluster.name)
            fresh = path.with_suffix(".new")
            fresh.write_text(yaml.safe_dump(content))
            fresh.replace(path)

    def cluster_of(self, addresses: list[str]) -> str:
        """The cluster that all of these gateway addresses belong to."""
        owners = {
            gateway.address: cluster.name
            for cluster in self.topology.clusters
            for gateway in cluster.gateways
        }
        found = {owners[address] for address in addresses}
        assert len(found) <= 1, addresses
        return found.pop() if found else ""

    async def call(self, source: str, authority: str, requests: int = 1) -> Counter[str]:
        """Requests through the first gateway of `source`; counts by `cluster zone`, or `HTTP n`."""
        gateway = self.topology.cluster(source).gateways[0]
        url = f"http://{gateway.address}:{gateway.egress_port}/"
        answers: Counter[str] = Counter()
        timeout = aiohttp.ClientTimeout(total=10)
        async with aiohttp.ClientSession(timeout=timeout) as session:
            for _ in range(requests):
                async with session.get(url, headers={"Host": authority}) as response:
                    if response.status == 200:
                        body = await response.json()
                        answers[f"{body['cluster']} {body['zone']}"] += 1
                    else:
                        await response.read()
                        answers[f"HTTP {response.status}"] += 1
        return answers

    async def clusters_called(self, source: str, authority: str, requests: int = 1) -> Counter[str]:
        """The same by cluster."""
        answers: Counter[str] = Counter()
        for name, count in (await self.call(source, authority, requests)).items():
            answers[name.split()[0]] += count
        return answers

    async def settled(self) -> dict[str, Any]:
        """The status once every process has one plan, and nothing is under way."""

        async def same() -> dict[str, Any] | None:
            found = [await self._status(node.api_address) for node in self._planners()]
            plans = {status["digests"]["plan"] for status in found}
            done = len(plans) == 1 and all(status["settled"] for status in found)
            return found[0] if done else None

        return await eventually(same, "one settled plan")

    async def reached(self) -> None:
        """Return once witnesses reach every gateway: in a lab that has just begun they may not, and no drill
        begins then."""

        async def all_in() -> bool:
            clusters = (await self.gtm("clusters", "-o", "json")).json()
            return not any(row["sides_out"] for row in clusters)

        await eventually(all_in, "every gateway is reached", timeout_s=150)

    def _planners(self) -> list[Any]:
        return [*self.topology.managers, *self.topology.dns_nodes]

    async def steady(self) -> None:
        """Wait until no incident blocks a drill. Earlier errors stay in the signals for a minute."""

        async def has_no_incident() -> bool:
            statuses = [msgspec.convert(status, DrillFleetStatus) for status in await self.statuses()]
            return not any(status.blocking_alerts(status.incidents) for status in statuses)

        await self.reached()
        await self.settled()
        await eventually(has_no_incident, "the incidents end", timeout_s=300)

    async def statuses(self) -> list[dict[str, Any]]:
        """Every manager's and DNS node's status."""
        return [await self._status(node.api_address) for node in self._planners()]

    async def _status(self, address: str) -> dict[str, Any]:
        async with self.api(address) as client:
            status: dict[str, Any] = await client.get("status")
            return status


async def eventually[T](ask: Callable[[], Awaitable[T | None]], what: str, timeout_s: float = 90.0) -> T:
    """The first answer that isn't None or false; asked ten times a second."""
    last: object = None
    try:
        async with asyncio.timeout(timeout_s):
            while True:
                try:
                    last = found = await ask()
                    if found:
                        return found
                except (ApiUnreachable, aiohttp.ClientError, OSError) as error:
                    last = error
                await asyncio.sleep(0.1)
    except TimeoutError:
        raise AssertionError(f"not within {timeout_s} s: {what}; last: {last!r}") from None
