# SPDX-License-Identifier: Apache-2.0
"""Measures the round trip to each peer cluster, which sizes the window for that peer's responses.

The kernel times a TCP handshake, so neither a busy agent nor a busy gateway lengthens the result.
"""

import asyncio
import random
import socket
import struct
import time
from collections import defaultdict
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress

import structlog

from gtm.model.ids import ClusterName
from gtm.runtime.waiting import wait_for_event
from gtm.xds.gateway.unreachable_peers import PeerGateways, all_peers
from gtm.xds.resource import ENDPOINT, Resource, XdsSnapshot
from gtm.xds.resources.cluster.endpoints import GatewayAddress
from gtm.xds.resources.cluster.response_windows import PeerDistance, ResponseWindows
from gtm.xds.resources.listener.http_limits import RESPONSE_WINDOW
from gtm_agent.probes.link_probe import RESET_ON_CLOSE

_log = structlog.get_logger()

INTERVAL_S = 60.0
RETRY_S = 5.0
"""The interval for a peer that has never responded. It doubles up to `INTERVAL_S`."""
_FIRST_HANDSHAKES = 3
_TIMEOUT_S = 2.0
_MAX_CONCURRENT = 32
_PAUSE_S, _MAX_CPU_FRACTION = 1.0, 0.02
_PARSED_AT_ONCE = 20
_TCP_INFO_RTT = struct.Struct("68xI")
"""The round trip in microseconds, in the structure that Linux returns for TCP_INFO."""


async def measure_round_trip_s(gateway: GatewayAddress) -> float:
    """Return the duration of a TCP handshake, or 0 if it is unknown."""
    family = socket.AF_INET6 if ":" in gateway.address else socket.AF_INET
    with suppress(OSError, struct.error), socket.socket(family) as connection:
        connection.setblocking(False)
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, RESET_ON_CLOSE)
        async with asyncio.timeout(_TIMEOUT_S):
            await asyncio.get_running_loop().sock_connect(connection, gateway)
        info = connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO_RTT.size)
        return float(_TCP_INFO_RTT.unpack(info)[0] / 1e6)
    return 0.0


class RoundTripMonitor:
    """Calls `on_change` with all windows when one changes. A peer that does not respond keeps its window."""

    def __init__(
        self,
        on_change: Callable[[ResponseWindows], None],
        measure: Callable[[GatewayAddress], Awaitable[float]] = measure_round_trip_s,
    ) -> None:
        self._on_change, self._measure = on_change, measure
        self._load_assignments: Mapping[str, Resource] = {}
        self._has_new_assignment = asyncio.Event()
        self._peers_by_resource: dict[Resource, PeerGateways] = {}
        self._gateways: dict[ClusterName, list[GatewayAddress]] = {}
        self._distances: dict[ClusterName, PeerDistance] = {}
        self._due_at_s: dict[ClusterName, float] = {}
        self._retry_s: dict[ClusterName, float] = {}
        self._windows: ResponseWindows = {}
        self._slots = asyncio.Semaphore(_MAX_CONCURRENT)

    def set_assignment(self, assignment: XdsSnapshot) -> None:
        self._load_assignments = assignment.of(ENDPOINT)
        self._has_new_assignment.set()

    async def run(self) -> None:
        while True:
            due_at_s = min(self._due_at_s.values(), default=None)
            wait_s = None if due_at_s is None else due_at_s - time.monotonic()
            await wait_for_event(self._has_new_assignment, wait_s)
            started_s = time.thread_time()
            await self.run_round(time.monotonic())
            spent_s = time.thread_time() - started_s
            await asyncio.sleep(min(INTERVAL_S, max(_PAUSE_S, spent_s / _MAX_CPU_FRACTION)))

    async def run_round(self, now_s: float) -> None:
        """Measure the peers that are new or due."""
        if self._has_new_assignment.is_set():
            self._has_new_assignment.clear()
            await self._read_peers()
        due = [peer for peer, due_at_s in self._due_at_s.items() if due_at_s <= now_s]
        await asyncio.gather(*(self._measure_peer(peer, self._gateways[peer], now_s) for peer in due))
        windows = {
            peer: distance.window
            for peer, distance in self._distances.items()
            if distance.window > RESPONSE_WINDOW
        }
        if windows != self._windows:
            self._windows = windows
            _log.info("response_windows_changed", bytes_by_peer=windows)
            self._on_change(windows)

    async def _read_peers(self) -> None:
        known, parsed = self._peers_by_resource, {}
        gateways = defaultdict[ClusterName, set[GatewayAddress]](set)
        for index, resource in enumerate(list(self._load_assignments.values())):
            parsed[resource] = known[resource] if resource in known else all_peers(resource)
            for peer, addresses in parsed[resource].items():
                gateways[peer] |= addresses
            if index % _PARSED_AT_ONCE == 0:
                await asyncio.sleep(0)  # A failover must not wait for this.
        self._peers_by_resource = parsed
        self._gateways = {peer: list(addresses) for peer, addresses in gateways.items()}
        self._distances = {peer: self._distances.get(peer, PeerDistance()) for peer in gateways}
        self._due_at_s = {peer: self._due_at_s.get(peer, 0.0) for peer in gateways}
        self._retry_s = {peer: self._retry_s.get(peer, RETRY_S) for peer in gateways}

    async def _measure_peer(
        self, peer: ClusterName, gateways: Sequence[GatewayAddress], now_s: float
    ) -> None:
        is_new = not self._distances[peer].round_trips_s
        chosen = random.SystemRandom().choices(gateways, k=_FIRST_HANDSHAKES if is_new else 1)
        async with self._slots:
            samples = list(filter(None, await asyncio.gather(*map(self._measure, chosen))))
        self._due_at_s[peer] = now_s + INTERVAL_S
        if samples:
            self._distances[peer] = self._distances[peer].with_sample(min(samples))
        elif is_new:
            self._due_at_s[peer] = now_s + self._retry_s[peer]
            self._retry_s[peer] = min(INTERVAL_S, 2 * self._retry_s[peer])
