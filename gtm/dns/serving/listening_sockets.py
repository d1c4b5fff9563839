# SPDX-License-Identifier: Apache-2.0
"""The sockets on which a worker listens. It inherits them from the worker that it replaces, or binds them."""

import contextlib
import socket
from collections.abc import Iterable

from gtm.dns.transport.udp import bind_shared_socket
from gtm.runtime.sockets import adopt_socket, close_sockets, is_bound_to, send_sockets


class ListeningSockets:
    """An inherited socket keeps the queries and connections that wait in it."""

    def __init__(self, inherited_fds: Iterable[int]) -> None:
        self._inherited = [adopt_socket(fd) for fd in inherited_fds]
        self._in_use: list[socket.socket] = []

    def at(self, addresses: Iterable[tuple[str, int]], kind: socket.SocketKind) -> list[socket.socket]:
        """Return the sockets of these addresses. Raises OSError.

        An address has several if fewer workers replace more. Closing one would lose its queries.
        """
        found: list[socket.socket] = []
        for host, port in addresses:
            same = [sock for sock in self._inherited if sock.type == kind and is_bound_to(sock, host, port)]
            self._inherited = [sock for sock in self._inherited if sock not in same]
            found += same or [bind_shared_socket(host, port, kind)]
        self._in_use += found
        return found

    def close_unused(self) -> None:
        close_sockets(self._inherited)

    def share(self, supervisor_socket_fd: int) -> None:
        """Send copies of the sockets to a supervisor."""
        with contextlib.suppress(OSError), adopt_socket(supervisor_socket_fd) as supervisor:
            send_sockets(supervisor, [sock.fileno() for sock in self._in_use])
