# SPDX-License-Identifier: Apache-2.0
"""Decides which IP addresses health checks may connect to. Does no IO."""

from collections.abc import Iterable
from ipaddress import IPv4Address, IPv6Address, ip_address, ip_network

_TRANSLATED = tuple(map(ip_network, ("::/96", "::ffff:0:0:0/96", "64:ff9b::/96", "64:ff9b:1::/48")))
"""IPv4-compatible (RFC 4291), IPv4-translated (RFC 2765) and NAT64 (RFC 6052, RFC 8215) addresses."""
_ISATAP = (b"\x00\x00\x5e\xfe", b"\x02\x00\x5e\xfe")
_METADATA = ip_network("fd00:ec2::/32")
"""The IPv6 counterpart of 169.254.0.0/16 on EC2, which holds the instance metadata service."""


def why_outside_allow_list(address: str, allowed_networks: Iterable[str]) -> str | None:
    """Return why a check must not connect to an IP address, or None if it may."""
    try:
        ip = ip_address(address)
    except ValueError:
        return "not an IP address"
    if isinstance(ip, IPv6Address) and ip.ipv4_mapped:
        ip = ip.ipv4_mapped  # the kernel connects over IPv4
    if ip.is_link_local or ip in _METADATA or any(inner.is_link_local for inner in _embedded_ipv4(ip)):
        return "link-local addresses are never checked"
    if ip.is_unspecified or ip.is_multicast or int(ip) == 0xFFFFFFFF:
        return "not a unicast address"
    if not any(ip in ip_network(network) for network in allowed_networks):
        return "address is outside checks.allowed_networks"
    return None


def _embedded_ipv4(ip: IPv4Address | IPv6Address) -> list[IPv4Address]:
    """Return the IPv4 addresses that a tunnel or translator would deliver an IPv6 packet to."""
    if isinstance(ip, IPv4Address):
        return []
    addresses = list(ip.teredo or ())
    if ip.sixtofour:
        addresses.append(ip.sixtofour)
    if ip.packed[8:12] in _ISATAP or any(ip in network for network in _TRANSLATED):
        addresses.append(IPv4Address(ip.packed[12:]))
    return addresses
