# SPDX-License-Identifier: Apache-2.0
"""Endpoints that do more than answer: WebSockets, bodies, expectations, gRPC streams. Each tells its name.

And an Envoy as a client, for versions of HTTP that no Python client here speaks.
"""

import asyncio
import contextlib
import hashlib
import json
from collections.abc import AsyncIterator
from pathlib import Path
from socket import SO_SNDBUF, SOL_SOCKET
from typing import Any, Self

import grpc
from aiohttp import web

from tests.support.envoy import Envoy
from tests.support.ports import free_port
from tests.support.stream_server import StreamServer

CHUNK = 1 << 16
NAME = "x-served-by"
"""Trailing metadata, or header, with the endpoint's name."""


class StreamBackend:
    """HTTP: /socket echoes, /body takes and tells, /bytes gives `n`, /refuse wants no body at all."""

    def __init__(self, name: str) -> None:
        self.name, self.address, self.port = name, "", 0
        self.sockets: set[web.WebSocketResponse] = set()

    async def start(self, address: str) -> Self:
        """Listen at any port."""
        app = web.Application(client_max_size=1 << 30)
        app.router.add_get("/socket", self._socket)
        app.router.add_route("*", "/body", self._body)
        app.router.add_get("/bytes", self._bytes)
        app.router.add_route("*", "/refuse", self._body, expect_handler=self._refuse)
        self._runner = web.AppRunner(app, access_log=None, shutdown_timeout=0.01)
        await self._runner.setup()
        await web.TCPSite(self._runner, address, 0).start()
        self.address, self.port = self._runner.addresses[0][:2]
        return self

    def limit_send_buffers(self) -> None:
        """Keep hundreds of stalled responses from using up the machine's memory for TCP."""
        for site in self._runner.sites:
            for listener in site._server.sockets:
                listener.setsockopt(SOL_SOCKET, SO_SNDBUF, 128 << 10)

    async def close(self) -> None:
        """Drop everything."""
        await self._runner.cleanup()

    async def _socket(self, request: web.Request) -> web.WebSocketResponse:
        socket = web.WebSocketResponse()
        await socket.prepare(request)
        self.sockets.add(socket)
        try:
            async for message in socket:
                await socket.send_str(f"{self.name}: {message.data}")
        finally:
            self.sockets.discard(socket)
        return socket

    async def _body(self, request: web.Request) -> web.Response:
        digest, length = hashlib.sha256(), 0
        async for part in request.content.iter_any():
            digest.update(part)
            length += len(part)
        told = {"backend": self.name, "length": length, "sha256": digest.hexdigest()}
        return web.json_response(told)

    async def _bytes(self, request: web.Request) -> web.StreamResponse:
        response = web.StreamResponse(headers={NAME: self.name})
        await response.prepare(request)
        with contextlib.suppress(ConnectionError):
            for _ in range(int(request.query["n"]) // CHUNK):
                await response.write(bytes(CHUNK))
        return response

    async def _refuse(self, _request: web.Request) -> web.Response:
        return web.Response(status=413, text="too large\n", headers={"connection": "close"})


class GrpcBackend:
    """gRPC: Say answers, Count streams, Echo answers each message; `unavailable` calls of Say fail first.

    Download streams large messages, and Hang never responds.
    """

    def __init__(self, name: str) -> None:
        self.name, self.address, self.port = name, "", 0
        self.unavailable = 0
        self.tries = 0
        self._server = grpc.aio.server()

    async def start(self, address: str) -> Self:
        """Listen at any port, without TLS."""
        methods = {
            "Say": grpc.unary_unary_rpc_method_handler(self._say),
            "Count": grpc.unary_stream_rpc_method_handler(self._count),
            "Download": grpc.unary_stream_rpc_method_handler(self._download),
            "Hang": grpc.unary_unary_rpc_method_handler(self._hang),
            "Echo": grpc.stream_stream_rpc_method_handler(self._echo),
        }
        self._server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler("echo.Echo", methods),))
        self.address, self.port = address, self._server.add_insecure_port(f"{address}:0")
        await self._server.start()
        return self

    async def close(self) -> None:
        """Drop everything."""
        await self._server.stop(None)

    async def _say(self, _request: bytes, context: Any) -> bytes:
        self.tries += 1
        if self.unavailable:
            self.unavailable -= 1
            await context.abort(grpc.StatusCode.UNAVAILABLE, "not now")
        context.set_trailing_metadata(((NAME, self.name),))
        return self.name.encode()

    async def _count(self, request: bytes, context: Any) -> AsyncIterator[bytes]:
        for number in range(int(request)):
            yield str(number).encode()
        context.set_trailing_metadata(((NAME, self.name),))
        if not int(request):
            await context.abort(grpc.StatusCode.OUT_OF_RANGE, "nothing to count")

    async def _download(self, request: bytes, _context: Any) -> AsyncIterator[bytes]:
        for _ in range(int(request)):
            yield bytes(CHUNK)

    async def _hang(self, _request: bytes, _context: Any) -> None:
        self.tries += 1
        await asyncio.Event().wait()

    async def _echo(self, requests: AsyncIterator[bytes], _context: Any) -> AsyncIterator[bytes]:
        async for request in requests:
            yield self.name.encode() + b": " + request


class ClientEnvoy:
    """An Envoy that takes HTTP/1.1 at `ports[version]` and speaks that version over TLS to one address."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self.address = "127.0.0.1"
        self.ports = {version: free_port() for version in ("h2", "h3")}

    async def start(self, to: str, port: int, sni: str, anchors: str) -> None:
        """Connect to `to`:`port`, which must prove to be `sni`; returns once it listens."""
        admin = f"127.0.0.1:{free_port()}"
        document = {
            "admin": {"address": _address("127.0.0.1", int(admin.rpartition(":")[2]))},
            "static_resources": {
                "listeners": [_listener(version, port) for version, port in self.ports.items()],
                "clusters": [_cluster(version, to, port, sni, anchors) for version in self.ports],
            },
        }
        self._envoy = await Envoy.start(self._folder, json.dumps(document), admin)
        await self._envoy.wait_listening(*self.ports)

    async def close(self) -> None:
        """Kill it."""
        await self._envoy.kill()


_TYPES = "type.googleapis.com/envoy.extensions"


def _address(host: str, port: int, protocol: str = "TCP") -> dict[str, Any]:
    return {"socket_address": {"address": host, "port_value": port, "protocol": protocol}}


def _listener(version: str, port: int) -> dict[str, Any]:
    route = {"match": {"prefix": "/"}, "route": {"cluster": version, "timeout": "0s"}}
    manager = {
        "@type": f"{_TYPES}.filters.network.http_connection_manager.v3.HttpConnectionManager",
        "stat_prefix": version,
        "upgrade_configs": [{"upgrade_type": "websocket"}],
        "route_config": {"virtual_hosts": [{"name": "all", "domains": ["*"], "routes": [route]}]},
        "http_filters": [
            {
                "name": "envoy.filters.http.router",
                "typed_config": {"@type": f"{_TYPES}.filters.http.router.v3.Router"},
            }
        ],
    }
    http = {"name": "envoy.filters.network.http_connection_manager", "typed_config": manager}
    return {"name": version, "address": _address("127.0.0.1", port), "filter_chains": [{"filters": [http]}]}


def _cluster(version: str, to: str, port: int, sni: str, anchors: str) -> dict[str, Any]:
    names = [{"san_type": "DNS", "matcher": {"exact": sni}}]
    trust = {"trusted_ca": {"inline_string": anchors}, "match_typed_subject_alt_names": names}
    tls: dict[str, Any] = {
        "@type": f"{_TYPES}.transport_sockets.tls.v3.UpstreamTlsContext",
        "sni": sni,
        "common_tls_context": {
            "tls_params": {"tls_maximum_protocol_version": "TLSv1_3"},
            "validation_context": trust,
        },
    }
    if version == "h2":
        tls["common_tls_context"]["alpn_protocols"] = ["h2"]
        socket, options = {"name": "envoy.transport_sockets.tls", "typed_config": tls}, "http2"
    else:
        quic = {
            "@type": f"{_TYPES}.transport_sockets.quic.v3.QuicUpstreamTransport",
            "upstream_tls_context": {key: value for key, value in tls.items() if key != "@type"},
        }
        socket, options = {"name": "envoy.transport_sockets.quic", "typed_config": quic}, "http3"
    http = f"{_TYPES}.upstreams.http.v3.HttpProtocolOptions"
    endpoint = {"endpoint": {"address": _address(to, port)}}
    return {
        "name": version,
        "type": "STATIC",
        "load_assignment": {"cluster_name": version, "endpoints": [{"lb_endpoints": [endpoint]}]},
        "transport_socket": socket,
        "typed_extension_protocol_options": {
            http.removeprefix("type.googleapis.com/"): {
                "@type": http,
                "explicit_http_config": {f"{options}_protocol_options": {}},
            }
        },
    }


class LongWay(StreamServer):
    """A proxy that delays the data by `delay_s` in each direction."""

    def __init__(self, address: str, port: int, delay_s: float) -> None:
        super().__init__(self._forward, address)
        self._target_port, self._delay_s = port, delay_s

    async def _forward(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        target_reader, target_writer = await asyncio.open_connection(self.address, self._target_port)
        try:
            await asyncio.gather(self._pass(reader, target_writer), self._pass(target_reader, writer))
        finally:
            target_writer.transport.abort()

    async def _pass(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        loop = asyncio.get_running_loop()
        with contextlib.suppress(ConnectionError):
            while data := await reader.read(CHUNK):
                loop.call_later(self._delay_s, writer.write, data)
        await asyncio.sleep(self._delay_s)
        writer.close()


async def expect_continue(address: str, port: int, path: str, body: bytes) -> tuple[list[int], int]:
    """PUT with `Expect: 100-continue`: the statuses seen, and how much of the body was asked for."""
    reader, writer = await asyncio.open_connection(address, port)
    try:
        head = f"PUT {path} HTTP/1.1\r\nhost: web.shop.global\r\ncontent-length: {len(body)}\r\n"
        writer.write(f"{head}expect: 100-continue\r\n\r\n".encode())
        statuses = [await _status(reader)]
        if statuses[0] != 100:
            return statuses, 0
        writer.write(body)
        return [*statuses, await _status(reader)], len(body)
    finally:
        writer.close()


async def _status(reader: asyncio.StreamReader) -> int:
    head = await asyncio.wait_for(reader.readuntil(b"\r\n\r\n"), 90)
    return int(head.split(None, 2)[1])
