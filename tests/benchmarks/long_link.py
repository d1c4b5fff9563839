# SPDX-License-Identifier: Apache-2.0
"""The speed of one transfer through two gateways on a long link, against a minimal Envoy pair.

    python -m tests.benchmarks.long_link [--seconds 3] [--window-mib 8] [--megabits 100] [--kinds 20mb,tcp]

It needs root. The lab's long link delays the packets between the two Envoys of each pair, for a round trip
of 160 ms. The figures therefore include HTTP/2 flow control and the kernel's windows.

gtm runs with default settings, and with `streamWindowMib`. The control uses mutual TLS, HTTP/2 and Envoy's
default windows. Uploads have no Content-Length. The receiver measures the rate after slow start.
`20mb` times whole responses of 20 MB instead, one after another, and takes the median of all but the first.
"""

import argparse
import asyncio
import statistics
import tempfile
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any, NamedTuple

import aiohttp
import grpc
from aiohttp import web

from gtm.identity.ca.authority import Authority
from gtm.identity.ca.operations import IdentityRequest
from gtm.identity.sources.renewal import renew_due
from gtm.identity.spiffe_id import SpiffeId
from gtm.lab.long_link import LongLink
from gtm.xds.snapshot import build_snapshot
from gtm_agent.probes.round_trips import RoundTripMonitor
from tests.benchmarks import mtls
from tests.benchmarks.distance_lab import HTTP2_OPTIONS
from tests.integration.gateways.mesh import running_mesh
from tests.support.envoy import DEADLINE_S, Envoy
from tests.support.gateway_world import route, service_document
from tests.support.long_link import limit_bandwidth, network_with
from tests.support.pki import make_pki
from tests.support.ports import free_port

ROUND_TRIP_S = 0.16
SECONDS, WINDOW_MIB = 3.0, 8
NARROW_MEGABITS = 100
_WHOLE, _WHOLE_BYTES, _WHOLE_RESPONSES = "20mb", 20_000_000, 4
_KINDS = (_WHOLE, "download", "upload", "grpc", "grpc_upload", "tcp")
_WARM_UP_S = 3.0
_CONGESTION_CONTROL = "reno"
"""CUBIC leaves slow start early when a busy machine delays some packets, so its rates vary between runs."""
_CHUNK = bytes(1 << 16)
_MAX_CHUNKS = 1 << 14
"""Ends each transfer after 1 GiB."""
_LOOPBACK = "127.0.0.1"
_CONTROL, _DEFAULT, _WINDOW = "minimal pair", "gtm, default", "gtm, streamWindowMib"


class _Entry(NamedTuple):
    """The address of a pair's first Envoy, and its port for each protocol."""

    address: str
    ports: Mapping[str, int]


class _Meter:
    """Measures the rate at which one transfer arrives."""

    def __init__(self, seconds: float) -> None:
        self._seconds = seconds
        self._first_s = self._start_s = 0.0
        self._bytes = 0
        self.rate: asyncio.Future[float] = asyncio.get_running_loop().create_future()

    def add(self, size: int) -> None:
        now_s = time.monotonic()
        self._first_s = self._first_s or now_s
        if self._start_s:
            self._bytes += size
            if now_s - self._start_s >= self._seconds and not self.rate.done():
                self.rate.set_result(self._bytes / (now_s - self._start_s))
        elif now_s - self._first_s >= _WARM_UP_S:
            self._start_s = now_s


async def _serve(stack: AsyncExitStack, address: str, handle: Callable[..., Awaitable[None]]) -> int:
    """Start a TCP server whose connections end with the stack, and return its port."""
    tasks: list[asyncio.Task] = []

    def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        tasks.append(asyncio.ensure_future(handle(reader, writer)))
        tasks[-1].add_done_callback(lambda _: writer.close())

    async def stop() -> None:
        server.close()
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    server = await asyncio.start_server(accept, address, 0)
    stack.push_async_callback(stop)
    return server.sockets[0].getsockname()[1]


async def _add_link(stack: AsyncExitStack, directory: Path, ports: Iterable[int]) -> None:
    """Send the connections to these ports over a long link, until the stack ends."""
    exits: list[int] = []
    link = LongLink([f"tcp dport {port}" for port in ports], on_failure=exits.append)

    async def stop() -> None:
        await link.stop()
        assert not exits, f"a process of the link exited with {exits[0]}"

    stack.push_async_callback(stop)
    await link.start(ROUND_TRIP_S, directory / "link.log")


async def _chunks(*_: object) -> AsyncIterator[bytes]:
    for _number in range(_MAX_CHUNKS):
        yield _CHUNK


class _Transfers:
    """The backends and clients of each kind of transfer. One transfer runs at a time."""

    def __init__(self, seconds: float) -> None:
        self._seconds, self._meter = seconds, _Meter(seconds)
        self.clients = {
            "download": self._download,
            "upload": self._upload,
            "grpc": self._grpc_download,
            "grpc_upload": self._grpc_upload,
            "tcp": self._tcp_copy,
        }

    async def start_backends(self, stack: AsyncExitStack) -> dict[str, int]:
        """Return the backends' ports by protocol."""
        app = web.Application()
        app.add_routes([web.get("/", self._send_body), web.post("/", self._receive_body)])
        app.add_routes([web.get(f"/{_WHOLE}", self._send_whole_body)])
        runner = web.AppRunner(app, access_log=None, shutdown_timeout=0.01, handler_cancellation=True)
        await runner.setup()
        stack.push_async_callback(runner.cleanup)
        await web.TCPSite(runner, _LOOPBACK, 0).start()
        server = grpc.aio.server()
        methods = {
            "Download": grpc.unary_stream_rpc_method_handler(_chunks),
            "Upload": grpc.stream_unary_rpc_method_handler(self._receive_messages),
        }
        server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler("bench", methods),))
        grpc_port = server.add_insecure_port(f"{_LOOPBACK}:0")
        await server.start()
        stack.push_async_callback(server.stop, None)
        tcp_port = await _serve(stack, _LOOPBACK, self._send_bytes)
        return {"HTTP": runner.addresses[0][1], "GRPC": grpc_port, "TCP": tcp_port}

    async def rate(self, kind: str, entry: _Entry) -> float:
        """Return the bytes per second of one transfer. A transfer that ends early ends the benchmark."""
        if kind == _WHOLE:
            durations_s = [await self._time_whole_body(entry) for _ in range(_WHOLE_RESPONSES)]
            print("seconds for 20 MB:", *(f"{duration_s:.2f}" for duration_s in durations_s))
            return _WHOLE_BYTES / statistics.median(durations_s[1:])
        self._meter = _Meter(self._seconds)
        client = asyncio.create_task(self.clients[kind](entry))
        await asyncio.wait([client, self._meter.rate], timeout=DEADLINE_S, return_when="FIRST_COMPLETED")
        client.cancel()
        with suppress(asyncio.CancelledError):
            await client
        assert self._meter.rate.done(), f"the {kind} transfer ended early or stalled"
        return self._meter.rate.result()

    async def _time_whole_body(self, entry: _Entry) -> float:
        started_s = time.monotonic()
        async with _request(entry, "GET", _WHOLE) as response:
            assert sum([len(part) async for part in response.content.iter_any()]) == _WHOLE_BYTES
        return time.monotonic() - started_s

    async def _send_whole_body(self, _request: web.Request) -> web.Response:
        return web.Response(body=bytes(_WHOLE_BYTES))

    async def _count(self, parts: AsyncIterator[bytes]) -> None:
        meter = self._meter
        async for part in parts:
            meter.add(len(part))

    async def _send_body(self, _request: web.Request) -> web.Response:
        return web.Response(body=_chunks())

    async def _receive_body(self, request: web.Request) -> web.Response:
        with suppress(ConnectionError, aiohttp.ClientPayloadError):
            await self._count(request.content.iter_any())
        return web.Response()

    async def _receive_messages(self, messages: AsyncIterator[bytes], _context: object) -> bytes:
        await self._count(messages)
        return b""

    async def _send_bytes(self, _reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(ConnectionError):
            async for chunk in _chunks():
                writer.write(chunk)
                await writer.drain()

    async def _download(self, entry: _Entry) -> None:
        async with _request(entry, "GET") as response:
            await self._count(response.content.iter_any())

    async def _upload(self, entry: _Entry) -> None:
        async with _request(entry, "POST", data=_chunks()):
            pass

    async def _grpc_download(self, entry: _Entry) -> None:
        async with _channel(entry) as channel:
            await self._count(channel.unary_stream("/bench/Download")(b""))

    async def _grpc_upload(self, entry: _Entry) -> None:
        async with _channel(entry) as channel:
            await channel.stream_unary("/bench/Upload")(_chunks())

    async def _tcp_copy(self, entry: _Entry) -> None:
        reader, writer = await asyncio.open_connection(entry.address, entry.ports["TCP"])
        try:
            while data := await reader.read(len(_CHUNK)):
                self._meter.add(len(data))
        finally:
            writer.transport.abort()


def _request(entry: _Entry, method: str, path: str = "", **options: Any) -> Any:
    url = f"http://{entry.address}:{entry.ports['HTTP']}/{path}"
    return aiohttp.request(
        method, url, headers={"host": "http.shop.global"}, raise_for_status=True, **options
    )


def _channel(entry: _Entry) -> grpc.aio.Channel:
    options = [("grpc.default_authority", "grpc.shop.global")]
    return grpc.aio.insecure_channel(f"{entry.address}:{entry.ports['GRPC']}", options)


@asynccontextmanager
async def _gtm_pair(folder: Path, backends: Mapping[str, int], window_mib: int = 0) -> AsyncIterator[_Entry]:
    """Run two clusters, in which eu sends all traffic over the link to the backends in us."""
    names, tcp_port = ["eu", "us"], free_port("127.0.61.1")
    window = {"streamWindowMib": window_mib} if window_mib else {}
    services = (
        service_document("shop/http", request=None, spec=window),
        service_document("shop/grpc", protocol="GRPC", request=None, spec=window),
        service_document("shop/tcp", protocol="TCP", request=None, port=tcp_port),
    )
    routes = {str(doc.service): tuple(route(name, {"us": 100}) for name in names) for doc in services}
    async with AsyncExitStack() as stack:
        pki = make_pki(folder / "pki", names)
        mesh = await stack.enter_async_context(running_mesh(folder, pki, names, services, routes, 0))
        eu, us = mesh.sites["eu"], mesh.sites["us"]
        stack.callback(us.backends.clear)
        for protocol, port in backends.items():
            backend = SimpleNamespace(name=protocol, address=_LOOPBACK, port=port)
            us.backends[f"shop/{protocol.lower()}"] = [backend]
        await _add_link(stack, folder, [us.ports["ingress"]])
        # The mesh has no agent, so this does the agent's part.
        round_trips = RoundTripMonitor(eu.replica.hops.set_response_windows)
        round_trips.set_assignment(build_snapshot(mesh.fleet.world(), mesh.fleet.plan(), "eu"))
        await round_trips.run_round(time.monotonic())
        mesh.publish()
        await mesh.settle()
        yield _Entry(eu.address, {"HTTP": eu.ports["egress"], "GRPC": eu.ports["egress"], "TCP": tcp_port})


def _minimal_hop(
    protocol: str, port: int, next_port: int, identity: Path, *, is_egress: bool
) -> tuple[dict, dict]:
    """Return the listener and the cluster of one protocol in one Envoy of the control."""
    downstream = None if is_egress else mtls.tls_socket("Downstream", identity)
    upstream = mtls.tls_socket("Upstream", identity) if is_egress else None
    listener: dict = mtls.static_listener(protocol, port, protocol, downstream)
    cluster = mtls.static_cluster(protocol, next_port, upstream)
    filters = listener["filter_chains"][0]["filters"]
    if protocol == "TCP":
        proxy = "type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy"
        config = {"@type": proxy, "stat_prefix": protocol, "cluster": protocol}
        filters[0] = {"name": "envoy.filters.network.tcp_proxy", "typed_config": config}
        return listener, cluster
    filters[0]["typed_config"]["route_config"]["virtual_hosts"][0]["routes"][0]["route"]["timeout"] = "0s"
    if is_egress or protocol == "GRPC":
        cluster["typed_extension_protocol_options"] = HTTP2_OPTIONS
    return listener, cluster


@asynccontextmanager
async def _minimal_pair(folder: Path, backends: Mapping[str, int]) -> AsyncIterator[_Entry]:
    identity, spiffe_id = folder / "identity", SpiffeId.of(mtls.DOMAIN, "gateway", "a")
    Authority.create(folder / "ca", mtls.DOMAIN)
    renew_due(folder / "ca", [IdentityRequest(output_directory=identity, spiffe_id=spiffe_id)])
    egress, ingress = ({protocol: free_port() for protocol in backends} for _ in range(2))
    async with AsyncExitStack() as stack:
        await _add_link(stack, folder, ingress.values())
        for name, ports, next_ports in (("egress", egress, ingress), ("ingress", ingress, backends)):
            hops = [
                _minimal_hop(protocol, port, next_ports[protocol], identity, is_egress=name == "egress")
                for protocol, port in ports.items()
            ]
            admin = free_port()
            bootstrap = mtls.static_bootstrap(admin, *zip(*hops, strict=True))
            envoy = await Envoy.start(folder / name, bootstrap, f"{_LOOPBACK}:{admin}")
            stack.push_async_callback(envoy.kill)
            await envoy.wait_listening(*ports)
        yield _Entry(_LOOPBACK, egress)


async def _measure(
    seconds: float, window_mib: int, megabits: float = 0, kinds: Sequence[str] = _KINDS
) -> dict[str, dict[str, float]]:
    """Return the bytes per second of each pair, by kind of transfer."""
    pairs = {_CONTROL: _minimal_pair, _DEFAULT: _gtm_pair, _WINDOW: partial(_gtm_pair, window_mib=window_mib)}
    rates, transfers = {}, _Transfers(seconds)
    async with AsyncExitStack() as stack:
        backends = await transfers.start_backends(stack)
        for name, start_pair in pairs.items():
            async with start_pair(
                Path(stack.enter_context(tempfile.TemporaryDirectory())), backends
            ) as entry:
                if megabits:
                    limit_bandwidth(megabits)
                rates[name] = {kind: await transfers.rate(kind, entry) for kind in kinds}
    return rates


def _report(rates: Mapping[str, Mapping[str, float]], prefix: str = "long_link") -> dict[str, float]:
    """Print the figures. Return the ratios of the rates with `streamWindowMib`, and of 20 MB without it."""
    control = rates[_CONTROL]
    for name, by_kind in rates.items():
        for kind, rate in by_kind.items():
            print(f"{name}, {kind}: {rate / 1e6:.1f} MB/s ({rate / control[kind]:.2f}x)")
    figures = {f"{prefix}_{kind}": rate / control[kind] for kind, rate in rates[_WINDOW].items()}
    if _WHOLE in control:
        figures[f"{prefix}_{_WHOLE}"] = control[_WHOLE] / rates[_DEFAULT][_WHOLE]
    return figures


def ratios() -> dict[str, float]:
    with network_with(_CONGESTION_CONTROL):
        figures = _report(asyncio.run(_measure(SECONDS, WINDOW_MIB)))
        return figures | _report(asyncio.run(_measure(SECONDS, WINDOW_MIB, NARROW_MEGABITS)), "narrow_link")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0] if __doc__ else "")
    parser.add_argument("--seconds", type=float, default=SECONDS)
    parser.add_argument("--window-mib", type=int, default=WINDOW_MIB)
    parser.add_argument("--megabits", type=float, default=0, help="the link's bandwidth; default: no limit")
    parser.add_argument("--kinds", default=",".join(_KINDS))
    given = parser.parse_args()
    with network_with(_CONGESTION_CONTROL):
        _report(
            asyncio.run(_measure(given.seconds, given.window_mib, given.megabits, given.kinds.split(",")))
        )


if __name__ == "__main__":
    main()
