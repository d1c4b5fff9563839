# SPDX-License-Identifier: Apache-2.0
"""The lab, the faults and the load of `failover_distribution`."""

import asyncio
import random
import signal
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Mapping
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import aiohttp
import yaml

from gtm.lab.lab import Lab, StartupMessageCallback
from gtm.lab.setup.config_files import FreePorts
from gtm.lab.setup.manifests import render_services
from gtm.lab.stub_resolver import LabClientResolver
from gtm.lab.topology import DNS_ORIGIN, BackendLayout, ClusterLayout
from gtm.model.document_base import API_VERSION
from gtm.xds.resources.names import CLUSTER_HEADER
from gtm.xds.server.load_reports import INTERVAL_S

PER_SECOND = 20.0
"""Requests, and DNS queries, for each service."""
TIMEOUT_S = 10.0
SLOW_S = 0.5


class DefaultTimersLab(Lab):
    """A lab that detects failures with gtm's default timers, with more services in eu and us.

    Each of these services has a backend process of its own in eu, so that it can fail independently.
    """

    def __init__(self, folder: Path, progress: StartupMessageCallback, services: int) -> None:
        super().__init__(folder, progress)
        self.eu, self.ap = self.topology.cluster("eu"), self.topology.cluster("ap")
        self.backends: dict[str, BackendLayout] = {}
        pick = FreePorts()
        for number in range(services):
            name = f"bench-{number}"
            addresses = tuple(f"127.0.{self.eu.subnet_octet}.{first + number}" for first in (110, 180))
            self.backends[name] = BackendLayout(
                name=name, zone="a", addresses=addresses, port=pick(addresses[0])
            )

    async def start_manager(self, name: str) -> None:
        self._use_default_timers(name)
        await super().start_manager(name)

    async def start_agent(self, cluster: ClusterLayout) -> None:
        self._use_default_timers(f"agent-{cluster.name}")
        services = yaml.safe_load(render_services(cluster))["services"]
        for name, own in self.backends.items() if cluster != self.ap else ():
            backend = own if cluster == self.eu else cluster.backends[0]
            endpoints = [{"address": each, "port": backend.port, "zone": "a"} for each in backend.addresses]
            services.append({"namespace": "shop", "name": name, "port": 80, "endpoints": endpoints})
        for service in services:
            service["probe"] = {"http": "/healthz", "rise": 1}
        self.paths.services(cluster.name).write_text(yaml.safe_dump({"services": services}))
        await super().start_agent(cluster)

    async def start_load(self) -> None:
        """Start the added services instead of the lab's usual load."""
        for backend in self.backends.values():
            await self.start_backend(self.eu, backend)
        await self.apply_services({})

    async def apply_services(self, extra_spec: Mapping[str, object]) -> None:
        resources = (
            {
                "apiVersion": API_VERSION,
                "kind": "GlobalService",
                "metadata": {"namespace": "shop", "name": name},
                "spec": {
                    "hosts": [f"{name}.{DNS_ORIGIN}"],
                    "ports": [{"name": "http", "port": 80}],
                    **extra_spec,
                },
            }
            for name in self.backends
        )
        async with self.client() as api:
            await api.post("documents", {"text": yaml.safe_dump_all(resources), "reason": "benchmark"})

    def _use_default_timers(self, process: str) -> None:
        file = self.paths.config(process)
        settings = yaml.safe_load(file.read_text())
        settings["witness"] = {"probe": {"rise": 1}}
        settings["etcd"].pop("request_timeout", None)
        file.write_text(yaml.safe_dump(settings))


# Faults. Each takes the lab, the service that it hits, and a stack for the actions that undo it.


async def _kill(lab: Lab, undo: AsyncExitStack, *names: str) -> None:
    for name in names:
        undo.push_async_callback(lab.processes.restart, name)
    await lab.processes.kill(*names)


async def _kill_backends(lab: DefaultTimersLab, service: str, undo: AsyncExitStack) -> None:
    await _kill(lab, undo, service)


async def _kill_gateway(lab: DefaultTimersLab, _service: str, undo: AsyncExitStack) -> None:
    await _kill(lab, undo, lab.eu.gateways[0].name)


async def _freeze_gateway(lab: DefaultTimersLab, _service: str, undo: AsyncExitStack) -> None:
    undo.callback(lab.processes.signal, lab.eu.gateways[0].name, signal.SIGCONT)
    lab.processes.signal(lab.eu.gateways[0].name, signal.SIGSTOP)


async def _cut_link(lab: DefaultTimersLab, _service: str, undo: AsyncExitStack) -> None:
    undo.push_async_callback(await lab.links.cut("eu", ["ap"]))


async def _kill_cluster(lab: DefaultTimersLab, _service: str, undo: AsyncExitStack) -> None:
    names = lab.names(site="eu")
    await _kill(lab, undo, *names)
    await lab.processes.kill("dns-1", with_descendants=True)  # Its worker outlives it.


async def _fail_requests(lab: DefaultTimersLab, service: str, undo: AsyncExitStack) -> None:
    async def set_error_rate(rate: float) -> None:
        connector = aiohttp.UnixConnector(str(lab.paths.backend_control(service)))
        async with aiohttp.ClientSession(connector=connector, raise_for_status=True) as session:
            await session.put("http://backend/behaviors", json=[{"error_rate": rate, "error_status": 500}])

    undo.push_async_callback(set_error_rate, 0.0)
    await set_error_rate(0.35)


class Fault(NamedTuple):
    """A kind of failure in eu."""

    title: str
    inject: Callable[[DefaultTimersLab, str, AsyncExitStack], Awaitable[None]]
    trials: int
    """The default number of trials."""
    phase_s: float
    """The fault starts at a random time within this period, a multiple of the timers that detect it."""
    per_service: bool = False
    """Whether each service fails by itself, at its own time."""
    one_gateway: bool = False
    """Whether eu keeps serving through its second gateway."""
    changes_dns: bool = True
    warm_up_s: float = 0.0
    """How long traffic flows before the fault, if its detection depends on the gateways' load reports."""
    is_gray: bool = False
    """Whether eu passes its health checks, and therefore keeps a trickle of traffic."""


FAULTS = {
    "gray": Fault(
        "35 % of a service's requests fail",
        _fail_requests,
        3,
        INTERVAL_S,
        per_service=True,
        warm_up_s=3 * INTERVAL_S,
        is_gray=True,
    ),
    "backends": Fault("All backends of a service killed", _kill_backends, 4, 1.0, per_service=True),
    "gateway": Fault("One of two gateways killed", _kill_gateway, 4, 1.0, one_gateway=True),
    "frozen": Fault("One of two gateways frozen", _freeze_gateway, 4, 1.0, one_gateway=True),
    "link": Fault(
        "Link between two clusters cut", _cut_link, 4, 2.0, changes_dns=False, warm_up_s=INTERVAL_S + 2
    ),
    "cluster": Fault("Whole cluster killed", _kill_cluster, 3, 10.0),
}


# The load.


class Call(NamedTuple):
    """A finished request. `sent` is its scheduled time, and `cluster` is empty if it failed."""

    sent: float
    ended: float
    method: str
    cluster: str
    round_trip_s: float = 0.0

    @property
    def prompt(self) -> bool:
        """Whether it succeeded within SLOW_S, beyond the three round trips of a new connection."""
        return bool(self.cluster) and self.ended - self.sent <= SLOW_S + 3 * self.round_trip_s


class Answer(NamedTuple):
    """A finished DNS query. `addresses` is empty if it failed."""

    sent: float
    ended: float
    addresses: frozenset[str]


@dataclass(slots=True)
class Traffic:
    """One service's requests and DNS queries, in the order in which they ended."""

    calls: list[Call] = field(default_factory=list)
    answers: list[Answer] = field(default_factory=list)


async def wait_until(due: float) -> None:
    """Return at this time of the monotonic clock."""
    await asyncio.sleep(due - time.monotonic())


@asynccontextmanager
async def load(lab: DefaultTimersLab) -> AsyncIterator[dict[str, Traffic]]:
    """Send open-loop requests and DNS queries from ap. On exit, wait for those in flight."""
    traffic = {name: Traffic() for name in lab.backends}
    gateway = lab.ap.gateways[0]
    resolver = LabClientResolver(lab.ap.client_address, [lab.topology.dns_nodes[1].dns_address])

    async def call(name: str, sent: float) -> None:
        method, cluster = random.choice(("GET", "POST")), ""
        url, headers = f"http://{gateway.address}:{gateway.egress_port}/", {"Host": f"{name}.shop.global"}
        with suppress(aiohttp.ClientError, TimeoutError):
            async with http.request(method, url, headers=headers) as response:
                await response.read()
                cluster = response.headers[CLUSTER_HEADER] if response.status == 200 else ""
        traffic[name].calls.append(Call(sent, time.monotonic(), method, cluster, lab.round_trip_s))

    async def look_up(name: str, sent: float) -> None:
        reply = await resolver.query(f"{name}.{DNS_ORIGIN}")
        traffic[name].answers.append(Answer(sent, time.monotonic(), frozenset(reply.addresses)))

    async def pace(send: Callable[[float], Coroutine[Any, Any, None]]) -> None:
        due = time.monotonic() + random.random() / PER_SECOND
        while True:
            await wait_until(due)
            group.create_task(send(due))
            due += 1 / PER_SECOND

    connector, timeout = aiohttp.TCPConnector(limit=0), aiohttp.ClientTimeout(total=TIMEOUT_S)
    async with (
        aiohttp.ClientSession(connector=connector, timeout=timeout) as http,
        asyncio.TaskGroup() as group,
    ):
        pacers = [
            group.create_task(pace(partial(send, name))) for name in traffic for send in (call, look_up)
        ]
        try:
            yield traffic
        finally:
            for pacer in pacers:
                pacer.cancel()
