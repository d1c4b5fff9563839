# SPDX-License-Identifier: Apache-2.0
"""Ping checks: one ICMP echo request (RFC 792, RFC 4443) and its reply. They need no root."""

import asyncio
import errno
import os
import socket
import struct
from ipaddress import IPv6Address, ip_address
from typing import NamedTuple

from gtm.monitor.checks.target import LocalCheckError

_HEADER = struct.Struct("!BBHI")
"""Type, code, checksum, and the identifier with the sequence number."""
_PAYLOAD_BYTES = 56
"""The size that `ping` sends, which firewalls are most likely to allow."""
_READ_BYTES = 256
_UNAVAILABLE = frozenset({errno.EACCES, errno.EPERM, errno.EPROTONOSUPPORT, errno.ESOCKTNOSUPPORT})


class _IcmpVersion(NamedTuple):
    family: socket.AddressFamily
    protocol: int
    request_type: int
    reply_type: int


_ICMP = _IcmpVersion(socket.AF_INET, socket.IPPROTO_ICMP, request_type=8, reply_type=0)
_ICMPV6 = _IcmpVersion(socket.AF_INET6, socket.IPPROTO_ICMPV6, request_type=128, reply_type=129)


async def check_ping(target_ip: str) -> None:
    """Return when an IP address has replied. The caller sets the timeout. Raises OSError, LocalCheckError."""
    ip = ip_address(target_ip)
    if isinstance(ip, IPv6Address) and ip.ipv4_mapped:
        ip = ip.ipv4_mapped
    icmp = _ICMP if ip.version == 4 else _ICMPV6
    # A raw socket also receives the replies to other checks. The random payload identifies this one.
    payload = os.urandom(_PAYLOAD_BYTES)
    with _open_socket(icmp) as sock:
        sock.setblocking(False)
        try:
            sock.connect((str(ip), 0))
        except OSError as error:
            if error.errno == errno.ENETUNREACH and icmp is _ICMPV6:
                raise LocalCheckError("no IPv6 route") from None
            raise
        sock.send(_echo_request(icmp, payload))
        while True:
            packet = await asyncio.get_running_loop().sock_recv(sock, _READ_BYTES)
            # A raw IPv4 socket puts the IP header first, so the ICMP message is counted from the end.
            message = packet[-_HEADER.size - _PAYLOAD_BYTES :]
            if message[_HEADER.size :] == payload and message[0] == icmp.reply_type:
                return
            await asyncio.sleep(0)  # sock_recv does not yield while packets are queued


def _open_socket(icmp: _IcmpVersion) -> socket.socket:
    """Open a datagram socket if the process's group may, or else a raw socket, which needs CAP_NET_RAW."""
    for socket_type in (socket.SOCK_DGRAM, socket.SOCK_RAW):
        try:
            return socket.socket(icmp.family, socket_type, icmp.protocol)
        except OSError as error:
            if error.errno not in _UNAVAILABLE:
                raise
    raise LocalCheckError(
        f"ping is not permitted; add group {os.getegid()} to the sysctl net.ipv4.ping_group_range"
    )


def _echo_request(icmp: _IcmpVersion, payload: bytes) -> bytes:
    """The kernel replaces the checksum (RFC 1071), except on a raw IPv4 socket."""
    # NAT devices tell concurrent pings apart by their identifiers.
    identifier = int.from_bytes(payload[:4])
    checksum = -int.from_bytes(_HEADER.pack(icmp.request_type, 0, 0, identifier) + payload) % 0xFFFF
    return _HEADER.pack(icmp.request_type, 0, checksum, identifier) + payload
