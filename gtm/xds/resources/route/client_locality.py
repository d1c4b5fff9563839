# SPDX-License-Identifier: Apache-2.0
"""Tags and counts requests on the public listener by client locality. The tags do not affect routing.

A ClientMap becomes an ip_tagging filter, which looks up the connection's address in a trie for each request,
and virtual clusters that count each service's requests by tag.

Envoy accepts only a limited number of prefixes. The contents of a `maxmind` file arrive as a
`ClientAddressRanges`. If there are too many prefixes, their boundaries are rounded to larger blocks. A few
clients are then counted in a neighbouring locality, which affects only the demand estimate. DNS uses the
exact map.
"""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network, summarize_address_range
from itertools import accumulate, chain

from envoy.config.core.v3 import address_pb2
from envoy.config.route.v3 import route_components_pb2
from envoy.extensions.filters.http.header_to_metadata.v3 import header_to_metadata_pb2
from envoy.extensions.filters.http.ip_tagging.v3 import ip_tagging_pb2

from gtm.model.document import ClientMap, ClientMapSpec
from gtm.model.syntax.ip_prefix import parse_prefix
from gtm.xds.resources import names
from gtm.xds.resources.proto import uint32

DEFAULT = "default"
"""The only client locality when there is no ClientMap."""
MAX_TAGGED_PREFIXES = 50_000
"""The maximum number of disjoint prefixes in a listener."""
_COARSEST = 25

Network = IPv4Network | IPv6Network
NetworksByLocality = tuple[tuple[str, tuple[Network, ...]], ...]


LocalityRange = tuple[int, int, str]
"""The first and last address of a range, and its locality."""
LocalityRangesByIpVersion = Mapping[int, Sequence[LocalityRange]]
"""Sorted, disjoint ranges for each IP version (4 or 6)."""


@dataclass(frozen=True, slots=True, kw_only=True, eq=False)
class ClientAddressRanges:
    """The address ranges of all localities in a ClientMap, including those from its MaxMind file."""

    by_ip_version: LocalityRangesByIpVersion


@dataclass(frozen=True, slots=True, kw_only=True)
class TaggedClientLocalities:
    """The client localities that gateways count separately. The last of `locality_names` is the default.

    `ip_tags` holds disjoint prefixes for all but the default. If `locality_names` is empty, `disabled_reason`
    says why. `client_map` and `client_ranges` are the inputs.
    """

    locality_names: tuple[str, ...] = (DEFAULT,)
    ip_tags: NetworksByLocality = ()
    disabled_reason: str = ""
    client_map: ClientMap | None = None
    client_ranges: ClientAddressRanges | None = None


def read_client_localities(
    client_map: ClientMap | None,
    client_ranges: ClientAddressRanges | None = None,
    previous_localities: TaggedClientLocalities | None = None,
) -> TaggedClientLocalities:
    """Compute the client localities for gateways. Return `previous_localities` if the inputs are unchanged.

    The longest prefix wins, as in DNS. A map with a MaxMind file needs `client_ranges`.
    """
    if (
        previous_localities is not None
        and previous_localities.client_map is client_map
        and previous_localities.client_ranges is client_ranges
    ):
        return previous_localities
    if client_map is None:
        return TaggedClientLocalities()
    spec = client_map.spec
    if spec.maxmind and client_ranges is None:
        finding = (
            f"{client_map.key}: {spec.maxmind} is not loaded, so client requests count as demand "
            "of the cluster that receives them"
        )
        return TaggedClientLocalities(locality_names=(), disabled_reason=finding, client_map=client_map)
    spans = client_ranges.by_ip_version if client_ranges is not None else _ranges_by_longest_prefix(spec)
    tags = _fit_prefix_limit(
        {family: [span for span in spans[family] if span[2] != spec.default] for family in spans}
    )
    localities = (*(name for name, _ in tags), spec.default)
    return TaggedClientLocalities(
        locality_names=localities, ip_tags=tags, client_map=client_map, client_ranges=client_ranges
    )


def _fit_prefix_limit(address_ranges: LocalityRangesByIpVersion) -> NetworksByLocality:
    """Convert ranges to prefixes by locality, rounding their boundaries until they fit the limit."""
    for coarseness in range(_COARSEST):
        # Try exact boundaries, then IPv4 /24 and IPv6 /56, and then double the block size each time.
        bits = {4: 7 + coarseness, 6: 71 + coarseness} if coarseness else {4: 0, 6: 0}
        rounded = chain.from_iterable(
            _round_ranges(address_ranges[family], bits[family]) for family in address_ranges
        )
        # Stops reading at the limit, so an attempt that is too fine does not cost a whole pass.
        if all(
            count <= MAX_TAGGED_PREFIXES
            for count in accumulate(_count_prefixes(*span[:2]) for span in rounded)
        ):
            break
    locality_networks: dict[str, list[Network]] = {}
    for family in address_ranges:
        for low, high, locality in _round_ranges(address_ranges[family], bits[family]):
            locality_networks.setdefault(locality, []).extend(_networks(family, low, high))
    return tuple((name, tuple(networks)) for name, networks in sorted(locality_networks.items()))


def _round_ranges(address_ranges: Sequence[LocalityRange], block_size_bits: int) -> Iterator[LocalityRange]:
    """Round range boundaries to multiples of 2^bits, roughly preserving each locality's share of addresses.

    A range under half a block is dropped. A locality that has lost more than that gets the next whole block.
    """
    last: LocalityRange | None = None
    deficit: Counter[str] = Counter()
    size = 1 << block_size_bits
    half = size // 2
    next_free = 0
    for low, high, locality in address_ranges:
        first, end = (
            max(next_free, (low + half) >> block_size_bits << block_size_bits),
            (high + 1 + half) >> block_size_bits << block_size_bits,
        )
        deficit[locality] += high + 1 - low
        if first >= end:
            first = low >> block_size_bits << block_size_bits
            if deficit[locality] <= half or first < next_free:
                continue
            end = first + size
        deficit[locality] -= end - first
        next_free = end
        if last and last[2] == locality and last[1] + 1 == first:
            first = last[0]
        elif last:
            yield last
        last = (first, end - 1, locality)
    if last:
        yield last


def _count_prefixes(first_address: int, last_address: int) -> int:
    """Return the number of prefixes needed to cover an address range."""
    count = 0
    while first_address <= last_address:
        aligned = first_address & -first_address or 1 << 128
        first_address += min(aligned, 1 << ((last_address - first_address + 1).bit_length() - 1))
        count += 1
    return count


def _networks(ip_version: int, first_address: int, last_address: int) -> Iterator[Network]:
    if ip_version == 4:
        return summarize_address_range(IPv4Address(first_address), IPv4Address(last_address))
    return summarize_address_range(IPv6Address(first_address), IPv6Address(last_address))


def build_ip_tagging(networks_by_locality: NetworksByLocality) -> ip_tagging_pb2.IPTagging:
    """Build the ip_tagging config that sets the locality header, replacing any value from the client."""
    config = ip_tagging_pb2.IPTagging()
    config.ip_tag_header.header = names.CLIENTS_HEADER
    config.ip_tag_header.action = ip_tagging_pb2.IPTagging.IpTagHeader.SANITIZE
    for name, networks in networks_by_locality:
        config.ip_tags.add(ip_tag_name=name, ip_list=map(_cidr_range, networks))
    return config


def build_locality_metadata(localities_with_default_last: Sequence[str]) -> header_to_metadata_pb2.Config:
    """Build the config that copies the locality header to metadata, where access logs can still read it."""
    config = header_to_metadata_pb2.Config()
    rule = config.request_rules.add(header=names.CLIENTS_HEADER)
    for pair in (rule.on_header_present, rule.on_header_missing):
        pair.metadata_namespace, pair.key = names.CLIENTS_HEADER, names.CLIENTS_KEY
    rule.on_header_missing.value = localities_with_default_last[-1]
    return config


def virtual_clusters(locality_names: Sequence[str]) -> list[route_components_pb2.VirtualCluster]:
    """Build a virtual cluster for each client locality. The last one counts all remaining requests."""
    counters = [
        route_components_pb2.VirtualCluster(name=names.locality_virtual_cluster(name))
        for name in locality_names
    ]
    for counter, name in zip(counters[:-1], locality_names, strict=False):
        counter.headers.add(name=names.CLIENTS_HEADER).string_match.exact = name
    if counters:
        counters[-1].headers.add(name=":method", present_match=True)
    return counters


def _cidr_range(network: Network) -> address_pb2.CidrRange:
    return address_pb2.CidrRange(
        address_prefix=str(network.network_address), prefix_len=uint32(network.prefixlen)
    )


def _ranges_by_longest_prefix(spec: ClientMapSpec) -> LocalityRangesByIpVersion:
    """Return disjoint ranges by longest prefix. Envoy would tag an address with every matching prefix."""
    ranges: dict[int, list[LocalityRange]] = {4: [], 6: []}
    for locality in spec.localities:
        for bits, start, length in map(parse_prefix, locality.cidrs):
            ranges[4 if bits == 32 else 6].append((start, start + (1 << bits - length) - 1, locality.name))
    # By start, the wider first. One integer sorts faster than a tuple, and the sort blocks all other threads.
    return {
        family: list(_flatten_ranges(sorted(spans, key=lambda span: (span[0] << 129) - span[1])))
        for family, spans in ranges.items()
    }


def _flatten_ranges(address_ranges: Sequence[LocalityRange]) -> Iterator[LocalityRange]:
    """Flatten nested ranges, sorted by start and widest first. The innermost range wins."""
    open_spans: list[tuple[int, str]] = []
    cursor = 0
    for low, high, locality in address_ranges:
        while open_spans and open_spans[-1][0] < low:
            end, inner = open_spans.pop()
            if cursor <= end:
                yield cursor, end, inner
            cursor = end + 1
        if open_spans and cursor < low:
            yield cursor, low - 1, open_spans[-1][1]
        cursor = low
        open_spans.append((high, locality))
    while open_spans:
        end, inner = open_spans.pop()
        if cursor <= end:
            yield cursor, end, inner
        cursor = end + 1
