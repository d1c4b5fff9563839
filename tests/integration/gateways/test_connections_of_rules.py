# SPDX-License-Identifier: Apache-2.0
"""How a DestinationRule configures a gateway's connections to endpoints."""

import asyncio
import contextlib
import socket
from pathlib import Path
from typing import Self

import aiohttp
import grpc
import pytest
from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.events import PingReceived, RequestReceived

from tests.integration.gateways.mesh import Mesh, Site, ask
from tests.integration.gateways.streams import GrpcBackend
from tests.integration.gateways.test_destination import rule
from tests.support.envoy import Backend, eventually
from tests.support.gateway_world import route, service_document
from tests.support.waiting import until_answered

pytestmark = pytest.mark.integration

_ESTABLISHED, _KEEPALIVE = "01", "02"


def keepalives(backend: Backend | GrpcBackend) -> list[float]:
    """Return the seconds to the next keepalive of each connection to this endpoint, or 0 if it has none."""
    there = f"{socket.inet_aton(backend.address)[::-1].hex()}:{backend.port:04x}".upper()
    rows = [line.split() for line in Path("/proc/net/tcp").read_text().splitlines()]
    timers = [row[5].split(":") for row in rows if row[2:4] == [there, _ESTABLISHED]]
    return [int(when, 16) / 100 if kind == _KEEPALIVE else 0.0 for kind, when in timers]


async def hold(mesh: Mesh, policy: str) -> Site:
    """Apply this traffic policy, and route eu's callers only to eu."""
    mesh.publish(policies=rule(f"{{{policy}}}"), routes={"shop/web": (route("eu", {"eu": 100}),)})
    await mesh.settle()
    return mesh.sites["eu"]


@pytest.mark.parametrize(("most", "connections"), [(6, 1), (2, 3)])
async def test_max_concurrent_streams_limits_the_streams_of_a_connection(
    mesh: Mesh, most: int, connections: int
) -> None:
    eu = mesh.sites["eu"]
    for plain in eu.backends["shop/web"]:
        await plain.close()
    backend = await GrpcBackend("eu-0").start(eu.address)
    eu.backends["shop/web"] = [backend]
    pool = f"{{h2UpgradePolicy: UPGRADE, maxConcurrentStreams: {most}}}"
    await hold(mesh, f"connectionPool: {{http: {pool}}}")
    options = [("grpc.default_authority", "web.shop.global")]
    async with grpc.aio.insecure_channel(f"{eu.address}:{eu.ports['egress']}", options=options) as channel:
        calls = [channel.stream_stream("/echo.Echo/Echo")(timeout=60) for _ in range(6)]
        for call in calls:
            await call.write(b"hello")
            assert await call.read() == b"eu-0: hello"
        assert len(keepalives(backend)) == connections


async def test_an_endpoint_above_the_failure_percentage_is_ejected(
    mesh: Mesh, session: aiohttp.ClientSession
) -> None:
    eu = mesh.sites["eu"]
    backends = eu.backends["shop/web"]
    backends += [await Backend(f"eu/shop/web/{number}").start(eu.address) for number in range(2, 5)]
    always, half, *_ = backends
    await hold(mesh, "outlierDetection: {failurePercentageThreshold: 75, interval: 3s, baseEjectionTime: 1m}")
    always.status = 500

    async def only_it_is_out() -> bool:
        found = set()
        for half.status in (200, 500) * 2:
            answers = await asyncio.gather(*(ask(session, eu, method="POST") for _ in range(15)))
            found |= {body["backend"] for _, _, body in answers}
        return found == {backend.name for backend in backends} - {always.name}

    await until_answered(only_it_is_out)


@pytest.mark.parametrize("mode", ["DISABLE", "ISTIO_MUTUAL"])
async def test_a_port_level_setting_turns_tls_off_for_its_port(
    mesh: Mesh, session: aiohttp.ClientSession, mode: str
) -> None:
    tls = "tls: {mode: SIMPLE, insecureSkipVerify: true}"
    port = f"portLevelSettings: [{{port: {{number: 80}}, tls: {{mode: {mode}}}}}]"
    for policy, status in ((tls, 503), (f"{tls}, {port}", 200)):
        eu = await hold(mesh, policy)
        assert (await ask(session, eu, method="POST"))[0] == status


async def test_another_endpoint_is_tried_after_the_connect_timeout(
    mesh: Mesh, session: aiohttp.ClientSession
) -> None:
    eu, loop = mesh.sites["eu"], asyncio.get_running_loop()
    full, good = eu.backends["shop/web"]
    await full.close()

    async def another_is_tried_after_it() -> bool:
        began = loop.time()
        status, _, body = await ask(session, eu, method="POST")
        assert (status, body["backend"]) == (200, good.name)
        return loop.time() - began >= 2.5

    # One connection that nobody accepts fills the queue: whoever connects now hears nothing.
    there = (full.address, full.port)
    with socket.create_server(there, backlog=0), socket.create_connection(there):
        await hold(mesh, "connectionPool: {tcp: {connectTimeout: 2500ms}}")
        await until_answered(another_is_tried_after_it)


async def test_tcp_keepalive_applies_to_connections_to_endpoints(
    mesh: Mesh, session: aiohttp.ClientSession
) -> None:
    eu = await hold(mesh, "connectionPool: {tcp: {tcpKeepalive: {time: 500s}}}")
    for _ in range(2):
        assert (await ask(session, eu, method="POST"))[0] == 200
    found = [when for backend in eu.backends["shop/web"] for when in keepalives(backend)]
    assert {400 < when <= 500 for when in found} == {True}, found


class Pinged:
    """An endpoint of HTTP/2 that answers pings, unless it is `mute`, and no request. It always reads, so TCP
    finds nothing wrong with it."""

    def __init__(self) -> None:
        self.name, self.address, self.port = "pinged", "", 0
        self.requests, self.pings, self.mute = 0, 0, False
        self.dropped = asyncio.Event()

    async def start(self, address: str) -> Self:
        """Listen at any port."""
        self._server = await asyncio.start_server(self._serve, address, 0)
        self.address, self.port = self._server.sockets[0].getsockname()
        return self

    async def close(self) -> None:
        """Stop listening."""
        self._server.close()

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        connection = H2Connection(H2Configuration(client_side=False))
        connection.initiate_connection()
        with contextlib.closing(writer), contextlib.suppress(ConnectionError):
            while data := await reader.read(1 << 16):
                for event in connection.receive_data(data):
                    self.requests += isinstance(event, RequestReceived)
                    self.pings += isinstance(event, PingReceived)
                if not self.mute:
                    writer.write(connection.data_to_send())
        self.dropped.set()


@pytest.mark.parametrize("caller", ["eu", "us"])
async def test_http2_keepalive_closes_a_connection_that_stops_answering_pings(
    mesh: Mesh, session: aiohttp.ClientSession, caller: str
) -> None:
    eu, now = mesh.sites["eu"], asyncio.get_running_loop().time
    for plain in eu.backends["shop/web"]:
        await plain.close()
    backend = await Pinged().start(eu.address)
    eu.backends["shop/web"] = [backend]
    mesh.publish(
        services=(service_document("shop/web", protocol="HTTP2", request=None),),
        policies=rule("{connectionPool: {http: {http2KeepAlive: {interval: 100ms, timeout: 3s}}}}"),
        routes={"shop/web": (route("eu", {"eu": 100}), route("us", {"eu": 100}))},
    )
    await mesh.settle()
    began = now()
    asked = asyncio.create_task(ask(session, mesh.sites[caller], method="POST"))
    await eventually(lambda: backend.pings >= 6, "six pings")
    assert now() - began >= 0.5
    assert (backend.requests, asked.done(), backend.dropped.is_set()) == (1, False, False)
    backend.mute, began = True, now()
    assert (await asked)[0] == 503
    assert now() - began >= 1.5, "an answer has the time-out, not the interval"
    await eventually(backend.dropped.is_set, "the connection ends")
