# SPDX-License-Identifier: Apache-2.0
"""Opens HTTP, gRPC and TCP clients on a path to a service. Each has its own connections."""

import asyncio
import ssl
from dataclasses import dataclass
from pathlib import Path

import aiohttp
import grpc

from tests.bystander.manifests import GRPC_PORT

CLIENT_ERRORS = (aiohttp.ClientError, grpc.RpcError, OSError, EOFError)
"""OSError includes timeouts."""


@dataclass(frozen=True)
class TrafficPath:
    """A listener, and the service that clients call through it."""

    name: str
    address: str
    port: int
    host: str
    tcp_port: int = 0
    """The gateway's port for the service's TCP port, or 0 if the path carries no TCP."""
    ca_file: Path | None = None
    """The trust bundle, if the listener uses TLS."""
    grpc_port: int = 0
    """The port for gRPC, if it differs from `port`."""

    async def connect(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        return await asyncio.open_connection(self.address, self.tcp_port)

    def http_session(self) -> aiohttp.ClientSession:
        tls = ssl.create_default_context(cafile=self.ca_file) if self.ca_file else False
        resolver = _FixedResolver(self.address, self.port)
        return aiohttp.ClientSession(
            f"{'https' if tls else 'http'}://{self.host}",
            connector=aiohttp.TCPConnector(ssl=tls, resolver=resolver, limit=0),
            timeout=aiohttp.ClientTimeout(),
            raise_for_status=_raise_with_body,
        )

    def grpc_channel(self) -> grpc.aio.Channel:
        target = f"ipv4:{self.address}:{self.grpc_port or self.port}"
        options = [
            ("grpc.default_authority", f"{self.host}:{GRPC_PORT}"),
            ("grpc.use_local_subchannel_pool", 1),
            ("grpc.enable_http_proxy", 0),
            ("grpc.http2.bdp_probe", 0),  # A growing window would hide that a client has stopped reading.
        ]
        if self.ca_file is None:
            return grpc.aio.insecure_channel(target, options)
        credentials = grpc.ssl_channel_credentials(self.ca_file.read_bytes())
        return grpc.aio.secure_channel(
            target, credentials, [*options, ("grpc.ssl_target_name_override", self.host)]
        )


@dataclass(frozen=True)
class TcpPath:
    """A path that carries only TCP. With `tls`, the client wraps its connections as a sidecar would."""

    name: str
    address: str
    tcp_port: int
    tls: ssl.SSLContext | None = None
    server_name: str | None = None

    async def connect(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        return await asyncio.open_connection(
            self.address, self.tcp_port, ssl=self.tls, server_hostname=self.server_name
        )


class _FixedResolver(aiohttp.abc.AbstractResolver):
    """Resolves every name to one listener."""

    def __init__(self, address: str, port: int) -> None:
        self._result = {"host": address, "port": port, "family": 0, "proto": 0, "flags": 0}

    async def resolve(self, host, port=0, family=0):
        return [{"hostname": host, **self._result}]

    async def close(self) -> None:
        """There is nothing to release."""


async def _raise_with_body(response: aiohttp.ClientResponse) -> None:
    """Envoy explains its errors in the body."""
    if response.status >= 300:
        raise ConnectionError(f"HTTP {response.status} {(await response.text())[:200]}")


def describe_error(error: Exception) -> str:
    if isinstance(error, grpc.aio.AioRpcError):
        return f"{error.code().name} {error.details()}"
    return f"{type(error).__name__} {error}".strip()
