# SPDX-License-Identifier: Apache-2.0
"""Decides which addresses may call the egress listener and the private TCP ports outside Kubernetes. Pure."""

from functools import lru_cache
from ipaddress import IPv4Network, IPv6Network, ip_network

Network = IPv4Network | IPv6Network

PRIVATE_RANGES_ANNOTATION = "gtm.internal/private-ranges"
"""On a Cluster, the comma-separated ranges that its gateways admit in addition to `DEFAULT_RANGES`."""
MAX_LISTED_RANGES = 64
DEFAULT_RANGES = tuple(
    map(
        ip_network,
        ("127.0.0.0/8", "10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "100.64.0.0/10", "::1", "fc00::/7"),
    )
)
_EVERYWHERE = (ip_network("0.0.0.0/0"), ip_network("::/0"))


def parse_ranges(text: str) -> tuple[Network, ...]:
    """Parse the annotation. Raises ValueError, also for a range with host bits, which may be a typo."""
    entries = [entry.strip() for entry in text.split(",") if entry.strip()]
    if len(entries) > MAX_LISTED_RANGES:
        raise ValueError(f"there are {len(entries)} ranges, and the limit is {MAX_LISTED_RANGES}")
    ranges = tuple(map(ip_network, entries))
    for entry, network in zip(entries, ranges, strict=True):
        if isinstance(network, IPv6Network) and network.network_address.ipv4_mapped is not None:
            raise ValueError(f"{entry} is IPv4-mapped, and gateways see such callers as IPv4")
    return ranges


@lru_cache(maxsize=1 << 4)
def outside_ranges(further_ranges: tuple[Network, ...]) -> tuple[Network, ...]:
    """Return the prefixes that cover every address outside `DEFAULT_RANGES` and `further_ranges`."""
    outside = list(_EVERYWHERE)
    for admitted in (*DEFAULT_RANGES, *further_ranges):
        outside = [part for network in outside for part in _subtract(network, admitted)]
    return tuple(sorted(outside, key=lambda network: (network.version, int(network.network_address))))


def _subtract(network: Network, removed: Network) -> list[Network]:
    if network.version != removed.version or not network.overlaps(removed):
        return [network]
    if removed.prefixlen <= network.prefixlen:
        return []
    return [part for half in network.subnets() for part in _subtract(half, removed)]
