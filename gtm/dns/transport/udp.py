# SPDX-License-Identifier: Apache-2.0
"""UDP sockets that reply from the address at which the query arrived (RFC 2181 section 4.1).

Wildcard sockets use IP_PKTINFO, and append the packed destination address to the peer tuple.
"""

import socket
import struct
from ipaddress import ip_address
from typing import Protocol

from gtm.runtime.sockets import allow_missing_address

_IP_PKTINFO = 8
"""The Linux value, which Python's socket module does not define."""

_IN_PKTINFO, _IN6_PKTINFO = struct.Struct("@i4s4s"), struct.Struct("@16sI")
_ANCILLARY_SIZE = socket.CMSG_SPACE(_IN6_PKTINFO.size)

UdpPeerAddress = tuple[str, int, *tuple[int | bytes, ...]]
"""A socket address. On a wildcard socket, the query's destination address is appended."""


class DatagramSocket(Protocol):
    """The UDP socket interface that a worker uses."""

    def fileno(self) -> int:
        """Return the file descriptor."""

    def recvfrom(self, size: int, /) -> tuple[bytes, UdpPeerAddress]:
        """Return the next datagram and its peer. Raises OSError."""

    def sendto(self, data: bytes, peer: UdpPeerAddress, /) -> int:
        """Send a datagram to a peer. Raises OSError."""

    def close(self) -> None:
        """Close the socket."""


class WildcardSocket:
    """A socket bound to 0.0.0.0 or [::]. Routing picks the interface, except for link-local peers."""

    def __init__(self, sock: socket.socket) -> None:
        self._sock = sock
        if sock.family == socket.AF_INET6:
            sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_RECVPKTINFO, 1)
        else:
            sock.setsockopt(socket.IPPROTO_IP, _IP_PKTINFO, 1)

    def fileno(self) -> int:
        return self._sock.fileno()

    def close(self) -> None:
        self._sock.close()

    def recvfrom(self, size: int, /) -> tuple[bytes, UdpPeerAddress]:
        """Return the next datagram and its peer, with the destination address appended."""
        data, ancillary, _, peer = self._sock.recvmsg(size, _ANCILLARY_SIZE)
        pktinfo = ancillary[0][2]
        return data, (*peer, pktinfo[4:8] if len(pktinfo) == _IN_PKTINFO.size else pktinfo[:16])

    def sendto(self, data: bytes, peer: UdpPeerAddress, /) -> int:
        """Send a datagram from the address that the peer queried."""
        address = list(peer)
        local_address = address.pop()
        assert isinstance(local_address, bytes)
        if len(local_address) == 4:
            ancillary = (socket.IPPROTO_IP, _IP_PKTINFO, _IN_PKTINFO.pack(0, local_address, bytes(4)))
        else:
            ancillary = (
                socket.IPPROTO_IPV6,
                socket.IPV6_PKTINFO,
                _IN6_PKTINFO.pack(local_address, address[3]),
            )
        return self._sock.sendmsg([data], [ancillary], 0, tuple(address))


def wrap_if_wildcard(sock: socket.socket, bound_host: str) -> DatagramSocket:
    """Return the socket, wrapped if it is bound to a wildcard address."""
    return WildcardSocket(sock) if ip_address(bound_host.partition("%")[0]).is_unspecified else sock


# Listening sockets that several workers share through SO_REUSEPORT.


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
