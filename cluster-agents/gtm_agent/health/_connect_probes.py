# SPDX-License-Identifier: Apache-2.0
"""Finds out whether a TCP port refuses connections, without a connection that its server sees."""

import asyncio
import socket
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import closing, suppress
from enum import Enum, auto

from gtm.monitor.checks.allow_list import why_outside_allow_list
from gtm.monitor.checks.connection import Connection
from gtm.monitor.checks.target import LocalCheckError
from gtm.xds.gateway.localize import EndpointHealth, LocalEndpoint

MAX_PORTS = 64
"""How many ports a monitor probes at a time."""
_SPACING_S, _CONNECT_TIMEOUT_S = 0.05, 1.0
_RECVERR = {socket.AF_INET: (socket.IPPROTO_IP, 11), socket.AF_INET6: (socket.IPPROTO_IPV6, 25)}
"""Linux's IP_RECVERR and IPV6_RECVERR, which queue the ICMP error that failed a connection."""


class ConnectResult(Enum):
    ACCEPTED = auto()
    REFUSED = auto()
    """The server's host sent a TCP reset."""
    UNKNOWN = auto()
    """A timeout or an ICMP error may come from overload, or from a firewall that admits only the gateways."""


Connect = Callable[[str, int], Awaitable[ConnectResult]]


def preferred(endpoints: Sequence[LocalEndpoint]) -> Sequence[LocalEndpoint]:
    """Return the endpoints that Envoy selects."""
    return [endpoint for endpoint in endpoints if endpoint.health is EndpointHealth.HEALTHY] or endpoints


async def connect_to_any(connect: Connect, endpoints: Sequence[LocalEndpoint]) -> ConnectResult:
    """Try the endpoints that Envoy prefers, and stop at the first that does not refuse."""
    for endpoint in preferred(endpoints):
        await asyncio.sleep(_SPACING_S)
        if (result := await connect(endpoint.address, endpoint.port)) is not ConnectResult.REFUSED:
            return result
    return ConnectResult.REFUSED if endpoints else ConnectResult.UNKNOWN


async def try_connect(allowed_networks: Iterable[str], address: str, port: int) -> ConnectResult:
    if why_outside_allow_list(address, allowed_networks):
        return ConnectResult.UNKNOWN
    with (
        suppress(OSError, LocalCheckError),
        closing(Connection(address, port, closes_with_reset=True)) as connection,
    ):
        connection.socket.setsockopt(*_RECVERR[connection.socket.family], 1)
        # As in HAProxy's checks, a reset replaces the delayed last ACK, so the server accepts nothing.
        connection.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 0)
        try:
            async with asyncio.timeout(_CONNECT_TIMEOUT_S):
                await connection.connect()
        except ConnectionRefusedError:
            return ConnectResult.UNKNOWN if _has_icmp_error(connection.socket) else ConnectResult.REFUSED
        return ConnectResult.ACCEPTED
    return ConnectResult.UNKNOWN


def _has_icmp_error(connection: socket.socket) -> bool:
    try:
        connection.recv(1, socket.MSG_ERRQUEUE)
    except BlockingIOError:
        return False
    return True
