# SPDX-License-Identifier: Apache-2.0
"""Parses IP prefixes into integers, several times faster than `ipaddress` for the usual spellings. Pure."""

import re
from ipaddress import ip_address, ip_network

ParsedIpPrefix = tuple[int, int, int]
"""The bits of the address family (32 or 128), the first address, and the prefix length."""

_BYTES = {str(number): number for number in range(256)}
_SHORT_V6 = re.compile(r"((?:[0-9a-fA-F]{1,4}:){1,7}):/([0-9]{1,3})")


def is_address(text: str) -> bool:
    """Return whether `text` is an IPv4 or IPv6 address."""
    try:
        ip_address(text)
    except ValueError:
        return False
    return True


def parse_prefix(text: str) -> ParsedIpPrefix:
    """Parse a prefix. Accepts the same texts as `ipaddress.ip_network` and raises the same ValueError."""
    prefix = _parse_short_v6(text) if ":" in text else _parse_dotted_v4_prefix(text)
    if prefix is not None:
        bits, start, length = prefix
        if length <= bits and not start & ((1 << (bits - length)) - 1):
            return prefix
    network = ip_network(text)
    return network.max_prefixlen, int(network.network_address), network.prefixlen


def _parse_dotted_v4_prefix(text: str) -> ParsedIpPrefix | None:
    address, _, length = text.partition("/")
    try:
        a, b, c, d = address.split(".")
        return 32, _BYTES[a] << 24 | _BYTES[b] << 16 | _BYTES[c] << 8 | _BYTES[d], _BYTES[length]
    except KeyError, ValueError:
        return None


def _parse_short_v6(text: str) -> ParsedIpPrefix | None:
    match = _SHORT_V6.fullmatch(text)
    if match is None:
        return None
    groups = match[1].split(":")[:-1]
    start = 0
    for group in groups:
        start = start << 16 | int(group, 16)
    return 128, start << 16 * (8 - len(groups)), int(match[2])


def is_loopback(host: str) -> bool:
    return ip_address(host).is_loopback if is_address(host) else host == "localhost"
