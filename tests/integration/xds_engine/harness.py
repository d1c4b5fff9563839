# SPDX-License-Identifier: Apache-2.0
"""A discovery server with a board, its clients' statuses to wait on, and backends that say their names."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

import aiohttp
from aiohttp import web
from prometheus_client import CollectorRegistry

from gtm.model.ids import Position
from gtm.xds.rate_limiter import AdmissionRate
from gtm.xds.server.grpc_server import (
    ACK_TIMEOUT_S,
    ClientStatus,
    NodeInfo,
    PeerIdentity,
    SnapshotCache,
    XdsServer,
)
from tests.support.waiting import until

DEADLINE_S = 90.0
VIEW = "eu"


class StatusLog:
    """Every status the server reported, and a way to wait for one."""

    def __init__(self) -> None:
        self.latest: dict[str, ClientStatus] = {}
        self.all: list[tuple[str, ClientStatus]] = []
        self.listener: Callable[[ClientStatus], None] = lambda _status: None
        self._changed = asyncio.Event()

    def __call__(self, view: str, node_id: str, status: ClientStatus) -> None:
        assert view == VIEW
        self.latest[node_id] = status
        self.all.append((node_id, status))
        self._changed.set()
        self.listener(status)

    async def until(self, node_id: str, holds: Callable[[ClientStatus], bool]) -> ClientStatus:
        """The first latest status of a node for which `holds`."""
        async with asyncio.timeout(DEADLINE_S):
            while node_id not in self.latest or not holds(self.latest[node_id]):
                self._changed.clear()
                await self._changed.wait()
            return self.latest[node_id]


class Harness:
    """One server at a time over one board."""

    def __init__(
        self, admission: AdmissionRate | None = None, patience_s: float = ACK_TIMEOUT_S, **options
    ) -> None:
        self._options = options
        self.patience_s = patience_s
        self.board = SnapshotCache()
        self.statuses = StatusLog()
        self.registry = CollectorRegistry()
        self.seen: list[tuple[PeerIdentity, NodeInfo]] = []
        self.refuse: str = ""
        self.ready: Callable[[Position | None], bool] = lambda _held: True
        self.position = Position(0, 0)
        self.port = 0
        self.admission = admission
        self.server = self._new_server()

    @property
    def target(self) -> str:
        return f"127.0.0.1:{self.port}"

    def identify(self, peer: PeerIdentity, node: NodeInfo) -> str:
        self.seen.append((peer, node))
        if self.refuse:
            raise PermissionError(self.refuse)
        return VIEW

    def serving(self, _view: str, held: Position | None) -> Position | None:
        """What is served, if `ready` agrees at the time of the question."""
        return self.position if self.ready(held) else None

    async def start(self) -> None:
        """Listen where it listened before, if it did."""
        self.port = await self.server.start(f"127.0.0.1:{self.port}", None)

    async def restart(self) -> None:
        """Another server process' stand-in: same address, same board, nothing remembered of its streams."""
        await self.server.stop()
        self.registry = CollectorRegistry()
        self.server = self._new_server()
        await self.start()

    def metric(self, name: str, **labels: str) -> float:
        return self.registry.get_sample_value(name, labels) or 0.0

    async def responses_sent(self, type_name, *, at_least):
        """The server counts a response when its write completes, which can be after the client's ACK."""
        await until(lambda: self.metric("gtm_xds_server_responses_total", type=type_name) >= at_least)
        return self.metric("gtm_xds_server_responses_total", type=type_name)

    def total(self, name: str) -> float:
        """A metric's sum over all labels."""
        samples = (sample for metric in self.registry.collect() for sample in metric.samples)
        return sum(sample.value for sample in samples if sample.name == name)

    def _new_server(self) -> XdsServer:
        return XdsServer(
            self.board,
            view_for_peer=self.identify,
            on_status=self.statuses,
            registry=self.registry,
            position_if_ready=self.serving,
            admission_rate=self.admission,
            ack_timeout_s=self.patience_s,
            control_plane_id="test",
            **self._options,
        )


@asynccontextmanager
async def running(
    admission: AdmissionRate | None = None, patience_s: float = ACK_TIMEOUT_S
) -> AsyncIterator[Harness]:
    """A harness whose server listens."""
    harness = Harness(admission, patience_s)
    await harness.start()
    try:
        yield harness
    finally:
        await harness.server.stop()


@asynccontextmanager
async def backend(name: str) -> AsyncIterator[int]:
    """An HTTP server that answers its name; yields its port."""

    async def answer(_request: web.Request) -> web.Response:
        return web.Response(text=name)

    app = web.Application()
    app.router.add_get("/{tail:.*}", answer)
    runner = web.AppRunner(app)
    await runner.setup()
    site = web.TCPSite(runner, "127.0.0.1", 0)
    await site.start()
    try:
        yield runner.addresses[0][1]
    finally:
        await runner.cleanup()


async def get(http: aiohttp.ClientSession, port: int) -> tuple[int, str]:
    """One request through a listener: status and body; (0, reason) where it isn't listening."""
    try:
        async with http.get(f"http://127.0.0.1:{port}/") as answer:
            return answer.status, await answer.text()
    except aiohttp.ClientConnectionError as error:
        return 0, str(error)


async def until_answered(http: aiohttp.ClientSession, port: int, body: str) -> None:
    """Ask until the answer is `body`."""
    last: tuple[int, str] = (0, "")
    try:
        async with asyncio.timeout(DEADLINE_S):
            while last != (200, body):
                last = await get(http, port)
                await asyncio.sleep(0.01)
    except TimeoutError:
        raise AssertionError(f"wanted {body!r}, last answer {last}") from None
