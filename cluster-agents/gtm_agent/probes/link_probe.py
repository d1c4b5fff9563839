# SPDX-License-Identifier: Apache-2.0
"""Probes the link to a peer cluster with overlapping TCP handshakes.

The peer's kernel responds, however busy its gateway is. Each round starts a handshake without waiting for the
earlier ones, so responses arrive at the same rate on a slow link as on a fast one.
"""

import errno
import select
import socket
import struct
from collections import deque
from collections.abc import Collection
from itertools import islice

from gtm.health.link_state import LinkState, next_link_state
from gtm.xds.resources.cluster.endpoints import GatewayAddress

_MAX_PENDING = 16
_ADDRESSES_AFTER_SILENCE = 4
_RESPONSES = (0, errno.ECONNREFUSED, errno.ECONNRESET, errno.EPIPE)
"""A reset also crossed the link. Gateways fail over from a closed port at once, without help."""
_NO_ROUTE = (errno.ENETUNREACH, errno.EHOSTUNREACH)
RESET_ON_CLOSE = struct.pack("ii", 1, 0)
"""The SO_LINGER value that leaves no socket in TIME_WAIT."""


class TcpHandshaker:
    """Starts TCP handshakes and reads their results, without blocking."""

    def start(self, gateway: GatewayAddress) -> socket.socket | None:
        """Return the connecting socket, or None if there is no route. Raises OSError for a local error."""
        connection = socket.socket(socket.AF_INET6 if ":" in gateway.address else socket.AF_INET)
        try:
            connection.setblocking(False)
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, RESET_ON_CLOSE)
            connection.connect(gateway)
        except BlockingIOError:
            pass
        except OSError as error:
            connection.close()
            if error.errno in _NO_ROUTE:
                return None
            raise
        return connection

    def finished(self, connections: Collection[socket.socket]) -> dict[socket.socket, bool]:
        """Return the connections whose handshake has ended, each with whether the peer responded."""
        poller = select.poll()
        for connection in connections:
            poller.register(connection, select.POLLOUT)
        events_by_descriptor = dict(poller.poll(0))
        return {
            connection: connection.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR) in _RESPONSES
            for connection in connections
            if connection.fileno() in events_by_descriptor
        }


class SinglePeerLinkProber:
    """Tries a peer's gateways in turn. A response from any of them shows that the link works."""

    def __init__(self, gateways: Collection[GatewayAddress], handshakes: TcpHandshaker) -> None:
        self.state = LinkState()
        self._handshakes = handshakes
        self._pending: dict[socket.socket, GatewayAddress] = {}
        self._responsive: set[GatewayAddress] = set()
        """The gateways that responded to the last of their handshakes that has ended."""
        self.set_gateways(gateways)

    def set_gateways(self, gateways: Collection[GatewayAddress]) -> None:
        """Replace the gateways. Pending handshakes still count, so that a slow link does not fall silent."""
        self.gateways = frozenset(gateways)
        # The set's arbitrary order mixes the zones, whose addresses are often adjacent.
        self._rotation = deque(self.gateways)

    def run_round(self) -> None:
        """Update `state` with the responses since the last round, and start the next handshakes."""
        has_response = self._collect_responses()
        self.state = next_link_state(self.state, has_response=has_response)
        count = 1 if has_response else min(len(self._rotation), _ADDRESSES_AFTER_SILENCE)
        try:
            for gateway in self._next_gateways(count):
                self._connect(gateway)
        except OSError:
            # A local error, such as a lack of file descriptors, says nothing about the link.
            self.state = self.state._replace(silent_rounds=0)

    def close(self) -> None:
        while self._pending:
            self._pending.popitem()[0].close()

    def _next_gateways(self, count: int) -> list[GatewayAddress]:
        """Add a responsive gateway if the turn has none, so that dead gateways cause no silent rounds."""
        self._rotation.rotate(count)
        gateways = list(islice(self._rotation, count))
        self._responsive &= self.gateways
        if self._responsive.isdisjoint(gateways):
            gateways.extend(islice(self._responsive, 1))
        return gateways

    def _collect_responses(self) -> bool:
        responded_by_connection = self._handshakes.finished(self._pending)
        for connection, has_response in responded_by_connection.items():
            self._end_handshake(connection, has_response=has_response)
        return any(responded_by_connection.values())

    def _end_handshake(self, connection: socket.socket, *, has_response: bool) -> None:
        gateway = self._pending.pop(connection)
        connection.close()
        if has_response:
            self._responsive.add(gateway)
        else:
            self._responsive.discard(gateway)

    def _connect(self, gateway: GatewayAddress) -> None:
        if len(self._pending) == _MAX_PENDING:
            self._end_handshake(next(iter(self._pending)), has_response=False)
        connection = self._handshakes.start(gateway)
        if connection is None:
            self._responsive.discard(gateway)
        else:
            self._pending[connection] = gateway
