# SPDX-License-Identifier: Apache-2.0
"""Parses the PROXY protocol version 2 header, in which a load balancer passes on the client's address.

Version 1 is not supported, because it works only over TCP.
"""

import struct
from collections.abc import Sequence
from ipaddress import IPv4Address, IPv6Address, ip_address, ip_network

from gtm.dns.protocol.message import MalformedMessageError

_SIGNATURE = b"\r\n\r\n\0\r\nQUIT\n"
_HEADER = struct.Struct("!12sBBH")
_LOCAL, _PROXY = 0x20, 0x21
_ADDRESSES = {0x1: (IPv4Address, 4), 0x2: (IPv6Address, 16)}


class TrustedProxies:
    """The networks of the load balancers that are trusted to send PROXY headers."""

    def __init__(self, networks: Sequence[str]) -> None:
        self._networks = [ip_network(network) for network in networks]

    def trusts(self, peer_ip: str) -> bool:
        """Return whether this address is trusted. PROXY listeners answer no other address."""
        address = ip_address(peer_ip.partition("%")[0])
        return any(address in network for network in self._networks)


def read_proxy_header(data: bytes | bytearray, proxy_ip: str) -> tuple[str, int] | None:
    """Return the client address and header size, or None if the header is incomplete.

    For LOCAL commands and for families without IP addresses, the client is `proxy_ip`. An IPv4-mapped
    address, which dual-stack load balancers send, is returned as IPv4. Raises MalformedMessageError.
    """
    if not _SIGNATURE.startswith(data[:12]):
        raise MalformedMessageError("no PROXY header of version 2")
    if len(data) < _HEADER.size:
        return None
    _, command, family, length = _HEADER.unpack_from(data)
    if command not in (_LOCAL, _PROXY):
        raise MalformedMessageError(f"PROXY header: unknown version or command {command:#x}")
    size = _HEADER.size + length
    if len(data) < size:
        return None
    address_class, address_size = _ADDRESSES.get(family >> 4, (IPv4Address, 0))
    if command == _LOCAL or not address_size:
        return proxy_ip, size
    if length < 2 * address_size + 4:
        raise MalformedMessageError("PROXY header: too short for its addresses")
    client = address_class(bytes(data[_HEADER.size : _HEADER.size + address_size]))
    return str(getattr(client, "ipv4_mapped", None) or client), size
