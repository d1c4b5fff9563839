# SPDX-License-Identifier: Apache-2.0
"""Binds addresses that the machine may not have yet, and passes bound sockets between processes."""

import errno
import os
import socket
from collections.abc import Sequence

_IP_FREEBIND = 15
"""The Linux value, which Python's socket module does not define. It applies to IPv6 sockets too."""
_SOCKETS_PER_MESSAGE = 200
"""Linux passes at most 253 descriptors in one message."""
_MORE, _END = b"+", b"."


def allow_missing_address(sock: socket.socket) -> None:
    """Let `sock` bind an address that appears later, such as a virtual or anycast address."""
    sock.setsockopt(socket.IPPROTO_IP, _IP_FREEBIND, 1)


def is_missing_address(host: str) -> bool:
    """Return whether the kernel says that this machine does not have the IP address `host`."""
    try:
        with socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET, socket.SOCK_DGRAM) as probe:
            probe.bind((host, 0))
    except OSError as error:
        return error.errno == errno.EADDRNOTAVAIL
    return False


def is_bound_to(sock: socket.socket, host: str, port: int) -> bool:
    """Compare the socket's address with any spelling of an IP address."""
    return bool(sock.getsockname() == socket.getaddrinfo(host, port, flags=socket.AI_NUMERICHOST)[0][4])


def send_sockets(connection: socket.socket, fds: Sequence[int]) -> None:
    """Send copies of these sockets over a SOCK_SEQPACKET connection. Raises OSError."""
    for start in range(0, len(fds), _SOCKETS_PER_MESSAGE):
        socket.send_fds(connection, [_MORE], fds[start : start + _SOCKETS_PER_MESSAGE])
    connection.send(_END)


def receive_sockets(connection: socket.socket) -> list[socket.socket]:
    """Receive the sockets from `send_sockets`, in non-blocking mode. Raises OSError."""
    sockets: list[socket.socket] = []
    try:
        while True:
            marker, fds, flags, _ = socket.recv_fds(connection, 1, _SOCKETS_PER_MESSAGE)
            sockets += map(adopt_socket, fds)
            if flags & socket.MSG_CTRUNC:
                raise OSError(errno.EMFILE, os.strerror(errno.EMFILE))
            if marker == _END:
                return sockets
            if marker != _MORE:
                raise OSError(errno.ECONNRESET, os.strerror(errno.ECONNRESET))
    except OSError:
        close_sockets(sockets)
        raise


def adopt_socket(fd: int) -> socket.socket:
    """Wrap a descriptor from another process, and keep it from this process's children."""
    sock = socket.socket(fileno=fd)
    sock.set_inheritable(False)
    sock.setblocking(False)
    return sock


def close_sockets(sockets: list[socket.socket]) -> None:
    """Close this process's copies, and empty the list."""
    while sockets:
        sockets.pop().close()
