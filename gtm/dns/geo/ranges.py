# SPDX-License-Identifier: Apache-2.0
"""Looks up the locality and the EDNS Client Subnet scope of a client address.

gtm.dns.geo.client_map compiles a ClientMap into maximal intervals per address family, so a lookup is one
binary search. Scopes depend only on the map, so they stay the same when health changes.
"""

import struct
from bisect import bisect_right
from dataclasses import dataclass, field
from ipaddress import IPv4Address, IPv6Address

IPAddress = IPv4Address | IPv6Address

_MAPPED_BITS = 96
_MAPPED = 0xFFFF << 32


@dataclass(frozen=True, slots=True)
class AddressIntervals:
    """Maximal address intervals.

    `starts` ascends from 0, and `locality_indices` holds each interval's locality.
    """

    address_bits: int
    starts: tuple[int, ...] = (0,)
    locality_indices: tuple[int, ...] = (0,)

    def find(self, address: int) -> int:
        """Return the locality index of an address."""
        return self.locality_indices[bisect_right(self.starts, address) - 1]

    def scope(self, address: int) -> int:
        """Return the length of the widest prefix around the address within one interval (RFC 7871 section
        7.2.1).

        The prefixes of two addresses are equal or disjoint, so answers never overlap.
        """
        index = bisect_right(self.starts, address) - 1
        low = self.starts[index]
        high = self.starts[index + 1] if index + 1 < len(self.starts) else 1 << self.address_bits
        for length in range(self.address_bits + 1):
            size = 1 << (self.address_bits - length)
            base = address & ~(size - 1)
            if low <= base and base + size <= high:
                return length
        return self.address_bits


@dataclass(frozen=True, slots=True)
class ClientLocalities:
    """The locality names and their IPv4 and IPv6 intervals. Without a map there is one unnamed locality."""

    names: tuple[str, ...] = ("",)
    v4: AddressIntervals = field(default=AddressIntervals(32))
    v6: AddressIntervals = field(default=AddressIntervals(128))

    def locate(self, client: IPAddress) -> int:
        """Return the index of the client's locality. An IPv4-mapped address counts as IPv4."""
        client = unmapped(client)
        return (self.v4 if client.version == 4 else self.v6).find(int(client))

    def scope(self, client: IPAddress) -> int:
        """Return the length, in the client's own family, of the widest prefix around it within one locality.

        `::ffff:0:0/96` holds IPv4 addresses, so no other IPv6 scope may cover it.
        """
        if client.version == 4:
            return self.v4.scope(int(client))
        if unmapped(client) is not client:
            return _MAPPED_BITS + self.v4.scope(int(unmapped(client)))
        differing_bits = (int(client) ^ _MAPPED).bit_length()
        return max(self.v6.scope(int(client)), 128 - differing_bits + 1)


def unmapped(client: IPAddress) -> IPAddress:
    """Return the IPv4 address in `::ffff:a.b.c.d`, or any other address unchanged."""
    if isinstance(client, IPv6Address) and client.ipv4_mapped is not None:
        return client.ipv4_mapped
    return client


def pack_intervals(intervals: AddressIntervals) -> bytes:
    """Encode intervals as big-endian starts followed by 16-bit owners."""
    if intervals.address_bits == 32:
        body = struct.pack(f"!{len(intervals.starts)}I", *intervals.starts)
    else:
        body = b"".join([start.to_bytes(intervals.address_bits // 8, "big") for start in intervals.starts])
    return body + struct.pack(f"!{len(intervals.locality_indices)}H", *intervals.locality_indices)


def unpack_intervals(address_bits: int, data: bytes) -> AddressIntervals:
    """Decode the output of `pack_intervals`."""
    width = address_bits // 8
    count = len(data) // (width + 2)
    if address_bits == 32:
        starts = struct.unpack_from(f"!{count}I", data)
    else:
        starts = tuple(
            [
                int.from_bytes(data[offset : offset + width], "big")
                for offset in range(0, count * width, width)
            ]
        )
    return AddressIntervals(address_bits, starts, struct.unpack_from(f"!{count}H", data, count * width))
