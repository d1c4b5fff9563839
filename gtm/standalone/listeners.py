# SPDX-License-Identifier: Apache-2.0
"""The listening sockets of the API, the health endpoints and the peer link of `gtm up`.

They outlive the servers that accept on them, so a connection waits in the backlog during a handover.
"""

import socket
from collections.abc import Iterable
from contextlib import ExitStack

from gtm.runtime.sockets import allow_missing_address, close_sockets, is_bound_to
from gtm.settings.address import ListenAddress


class Listeners:
    """Binds each address once, unless one of the `inherited` sockets has it already."""

    def __init__(self, inherited: Iterable[socket.socket] = ()) -> None:
        self._inherited = list(inherited)
        self._sockets: dict[ListenAddress, socket.socket] = {}

    def inherited_ports(self) -> set[int]:
        return {sock.getsockname()[1] for sock in self._inherited}

    def fds(self) -> list[int]:
        return [sock.fileno() for sock in self._sockets.values()]

    def bind(self, address: ListenAddress, *, may_be_missing: bool = False) -> None:
        """Listen on `address`. `[::]` includes IPv4. Raises OSError."""
        if address not in self._sockets:
            same = next((sock for sock in self._inherited if is_bound_to(sock, *address.pair)), None)
            self._sockets[address] = same or self._new_socket(address, may_be_missing=may_be_missing)
            if same:
                self._inherited.remove(same)

    def copy_of(self, address: ListenAddress) -> socket.socket:
        """Return a copy of a bound socket, which a server may close."""
        return self._sockets[address].dup()

    def close_unused(self) -> None:
        close_sockets(self._inherited)

    def close(self) -> None:
        self.close_unused()
        while self._sockets:
            self._sockets.popitem()[1].close()

    def _new_socket(self, address: ListenAddress, *, may_be_missing: bool) -> socket.socket:
        with ExitStack() as on_error:
            sock = on_error.enter_context(
                socket.socket(socket.AF_INET6 if ":" in address.host else socket.AF_INET)
            )
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            if sock.family == socket.AF_INET6:
                sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, address.host != "::")
            if may_be_missing:
                allow_missing_address(sock)
            # A port can move between a wildcard and one address only if both sockets allow it.
            for previous in self._inherited:
                if previous.getsockname()[1] == address.port:
                    previous.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
                    sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
            sock.bind(address.pair)
            sock.listen(128)
            sock.setblocking(False)
            on_error.pop_all()
        return sock
