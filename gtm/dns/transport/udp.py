# SPDX-License-Identifier: Apache-2.0
"""Listening sockets that several workers share through SO_REUSEPORT."""

import socket

from gtm.runtime.sockets import allow_missing_address

_RECEIVE_BUFFER = 4 * 1024 * 1024
_SO_RCVBUFFORCE = 33


def bind_shared_socket(host: str, port: int, socket_type: socket.SocketKind) -> socket.socket:
    """Bind a non-blocking socket that shares its address with the other workers."""
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    sock = socket.socket(family, socket_type)
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
    if socket_type == socket.SOCK_STREAM:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    else:
        try:  # buffer bursts during a table swap instead of dropping them
            sock.setsockopt(socket.SOL_SOCKET, _SO_RCVBUFFORCE, _RECEIVE_BUFFER)
        except PermissionError:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, _RECEIVE_BUFFER)
    if family == socket.AF_INET6:
        sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
    allow_missing_address(sock)
    sock.setblocking(False)
    try:
        sock.bind((host, port))
    except OSError:
        sock.close()
        raise
    return sock
