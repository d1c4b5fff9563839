# SPDX-License-Identifier: Apache-2.0
"""A cloud load balancer with an ingress controller behind it, as a small HTTP(S) server."""

import asyncio
import ssl
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import NamedTuple

HTTP, HTTPS = 80, 443


class Request(NamedTuple):
    port: int
    host: str
    path: str


class LoadBalancer:
    """Routes by the Host header, responds 404 for unknown hosts, and records each request.

    `routes` maps a host to a function that returns its status. `status` replaces every response, as a
    firewall or a load balancer without targets does.
    """

    def __init__(self, cluster: str, address: str, ports: Sequence[int], tls: ssl.SSLContext) -> None:
        self.cluster = cluster
        self.address = address
        self.ports = tuple(ports)
        self.routes: dict[str, Callable[[], int]] = {}
        self.status: int | None = None
        self.requests: list[Request] = []
        self.connections = 0
        self._tls = tls
        self._servers: list[asyncio.Server] = []
        self._connections: dict[asyncio.Task, asyncio.StreamWriter] = {}

    def __repr__(self) -> str:
        return f"{self.cluster}:{self.address}"

    async def start(self) -> None:
        for port in self.ports:
            self._servers.append(await asyncio.start_server(partial(self._serve, port), self.address, port))

    async def stop(self) -> None:
        """Close the ports and all connections."""
        # asyncio leaks a connection if its server closes between the accept and the next turn of the loop.
        for server in self._servers:
            asyncio.get_running_loop().remove_reader(server.sockets[0])
        await asyncio.sleep(0)
        while self._servers:
            self._servers.pop().close()
        for writer in self._connections.values():
            writer.transport.abort()
        for task in self._connections:
            task.cancel()
        await asyncio.gather(*self._connections, return_exceptions=True)

    async def _serve(self, port: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.connections += 1
        self._connections[asyncio.current_task()] = writer
        try:
            with suppress(OSError, EOFError, asyncio.LimitOverrunError, asyncio.CancelledError):
                if port == HTTPS and self._servers:
                    await writer.start_tls(self._tls)
                while self._servers:
                    writer.write(self._respond(port, await reader.readuntil(b"\r\n\r\n")))
        finally:
            del self._connections[asyncio.current_task()]
            writer.transport.abort()

    def _respond(self, port: int, head: bytes) -> bytes:
        request_line, *lines = head.decode("latin-1").lower().split("\r\n")
        headers = dict(line.split(":", 1) for line in lines if ":" in line)
        host = headers.get("host", "").strip().partition(":")[0]
        self.requests.append(Request(port, host, request_line.partition(" ")[2].partition(" ")[0]))
        status = self.status or (self.routes[host]() if host in self.routes else 404)
        location = f"location: http://{self.address}/login\r\n" if 300 <= status < 400 else ""
        return f"HTTP/1.1 {status} Status\r\n{location}content-length: 0\r\n\r\n".encode()
