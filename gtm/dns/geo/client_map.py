# SPDX-License-Identifier: Apache-2.0
"""Compiles a ClientMap resource into address intervals, by longest prefix match and then by geography.

Adjacent intervals of one locality are merged, so that EDNS Client Subnet scopes are as wide as possible.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache
from ipaddress import IPv4Network, IPv6Network

from gtm.dns.geo.ranges import AddressIntervals, ClientLocalities, IPAddress, unmapped
from gtm.dns.geo.record_layouts import GeoIpCodes
from gtm.model.document import ClientMapSpec
from gtm.model.syntax.ip_prefix import parse_prefix

Network = IPv4Network | IPv6Network
NO_LOCALITY = -1
"""The locality index of addresses that no prefix or place matches."""


@dataclass(frozen=True, slots=True)
class Geography:
    """GeoIP data as address intervals, each with an index into the sorted locality names. `warnings`
    lists the location fields that the database lacks.
    """

    v4: AddressIntervals = AddressIntervals(32, (0,), (NO_LOCALITY,))
    v6: AddressIntervals = AddressIntervals(128, (0,), (NO_LOCALITY,))
    warnings: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class PlaceLocalityIndex:
    """Maps places to indices into the sorted locality names. The most specific match wins."""

    locality_by_continent: Mapping[str, int]
    locality_by_country: Mapping[str, int]
    locality_by_subdivision: Mapping[str, int]

    def find(self, continent: str, country: str, subdivision_suffixes: Iterable[str]) -> int:
        """Return the index of the locality, or NO_LOCALITY."""
        for subdivision in subdivision_suffixes:
            if (locality := self.locality_by_subdivision.get(f"{country}-{subdivision}")) is not None:
                return locality
        locality = self.locality_by_country.get(country)
        return self.locality_by_continent.get(continent, NO_LOCALITY) if locality is None else locality


def places_of(spec: ClientMapSpec) -> PlaceLocalityIndex:
    """Return the continents, countries and subdivisions that the localities list."""
    index = {name: position for position, name in enumerate(_locality_names(spec))}
    return PlaceLocalityIndex(
        {place: index[locality.name] for locality in spec.localities for place in locality.continents},
        {place: index[locality.name] for locality in spec.localities for place in locality.countries},
        {place: index[locality.name] for locality in spec.localities for place in locality.subdivisions},
    )


def geography_of_place(spec: ClientMapSpec, place: GeoIpCodes) -> Geography:
    """Return a geography that puts every address in one place, to explain the answer for one client."""
    locality_index = places_of(spec).find(*place)
    return Geography(
        AddressIntervals(32, (0,), (locality_index,)), AddressIntervals(128, (0,), (locality_index,))
    )


def describe_client_rule(
    spec: ClientMapSpec | None, client: IPAddress, place: GeoIpCodes | None = None
) -> str:
    """Describe the rule of the client map that assigns a client to its locality. `place` is the client's
    entry in the GeoIP database, or None if that is unknown.
    """
    if spec is None:
        return "there is no client map: all clients are in one locality"
    client = unmapped(client)
    address = int(client)
    matches = []
    for locality in spec.localities:
        for cidr in locality.cidrs:
            bits, start, length = parse_prefix(cidr)
            if bits == client.max_prefixlen and not (address ^ start) >> (bits - length):
                matches.append((length, cidr, locality.name))
    if matches:
        _, cidr, name = max(matches)
        return f"its longest prefix in the client map is {cidr}, of {name}"
    otherwise = f"{spec.default} is the map's default"
    if not spec.maxmind:
        return f"no prefix covers it, and {otherwise}"
    if place is None:
        return f"no prefix covers it: its location in {spec.maxmind} applies, or else {otherwise}"
    codes = (
        *(f"{place.country}-{subdivision}" for subdivision in place.subdivisions),
        place.country,
        place.continent,
    )
    location = ", ".join(filter(None, codes))
    if not location:
        return f"no prefix covers it, {spec.maxmind} has no location for it, and {otherwise}"
    located = f"no prefix covers it, and {spec.maxmind} locates it in {location}"
    is_listed = places_of(spec).find(*place) != NO_LOCALITY
    return located if is_listed else f"{located}, which no locality lists; {otherwise}"


def _locality_names(spec: ClientMapSpec) -> tuple[str, ...]:
    return tuple(sorted(locality.name for locality in spec.localities))


def compile_client_map(
    spec: ClientMapSpec | None, geoip_locality_ranges: Geography | None = None
) -> ClientLocalities:
    """Compile a client map. The longest prefix wins, then the geography, then `default`. Without a map, one
    unnamed locality covers all addresses.
    """
    if spec is None:
        return ClientLocalities()
    return _compile(spec, geoip_locality_ranges)


@lru_cache(maxsize=2)
def _compile(spec: ClientMapSpec, geoip_locality_ranges: Geography | None) -> ClientLocalities:
    """Cached, because every new plan needs the map, and a large one takes seconds to compile."""
    names = _locality_names(spec)
    index = {name: position for position, name in enumerate(names)}
    networks: dict[int, list[tuple[int, int, int]]] = {32: [], 128: []}
    for locality in spec.localities:
        for cidr in locality.cidrs:
            bits, start, length = parse_prefix(cidr)
            networks[bits].append((start, length, index[locality.name]))
    default_locality = index[spec.default]
    base = geoip_locality_ranges or Geography()
    return ClientLocalities(
        names,
        _overlay_intervals(base.v4, _flatten_prefixes(32, networks[32]), default_locality),
        _overlay_intervals(base.v6, _flatten_prefixes(128, networks[128]), default_locality),
    )


def _flatten_prefixes(
    address_bits: int, start_prefixlen_locality: Sequence[tuple[int, int, int]]
) -> list[tuple[int, int]]:
    """Flatten nested prefixes into (start, owner) points. The innermost prefix owns each address."""
    # One integer per prefix sorts several times faster than tuples, and the sort blocks all other threads.
    ordered = sorted(start_prefixlen_locality, key=lambda network: network[0] << 8 | network[1])
    points: list[tuple[int, int]] = [(0, NO_LOCALITY)]
    open_until: list[tuple[int, int]] = []

    def close(up_to_address: int) -> None:
        while open_until and open_until[-1][0] <= up_to_address:
            end, _ = open_until.pop()
            if end < 1 << address_bits:
                points.append((end, open_until[-1][1] if open_until else NO_LOCALITY))

    for start, length, locality_index in ordered:
        close(start)
        points.append((start, locality_index))
        open_until.append((start + (1 << (address_bits - length)), locality_index))
    close(1 << address_bits)
    return points


def _overlay_intervals(
    base: AddressIntervals, start_locality_pairs: Sequence[tuple[int, int]], default_locality_index: int
) -> AddressIntervals:
    """Overlay the prefix intervals on `base`, and assign unmatched addresses to `default_locality_index`."""
    return merge_intervals(
        base.address_bits,
        _overlay_points(
            base, merge_intervals(base.address_bits, start_locality_pairs), default_locality_index
        ),
    )


def _overlay_points(
    base: AddressIntervals, overlay: AddressIntervals, default_locality_index: int
) -> Iterator[tuple[int, int]]:
    position = 0
    for index, (start, locality_index) in enumerate(
        zip(overlay.starts, overlay.locality_indices, strict=True)
    ):
        end = overlay.starts[index + 1] if index + 1 < len(overlay.starts) else 1 << base.address_bits
        if locality_index != NO_LOCALITY:
            yield start, locality_index
            continue
        while position + 1 < len(base.starts) and base.starts[position + 1] <= start:
            position += 1
        base_index = position
        while base_index < len(base.starts) and base.starts[base_index] < end:
            base_locality_index = base.locality_indices[base_index]
            yield (
                max(start, base.starts[base_index]),
                default_locality_index if base_locality_index == NO_LOCALITY else base_locality_index,
            )
            base_index += 1


def merge_intervals(address_bits: int, start_locality_pairs: Iterable[tuple[int, int]]) -> AddressIntervals:
    """Turn sorted points into intervals, merging neighbors with one owner. The later of equal starts wins."""
    starts: list[int] = []
    locality_indices: list[int] = []
    for start, locality_index in start_locality_pairs:
        if starts and starts[-1] == start:
            starts.pop()
            locality_indices.pop()
        if not locality_indices or locality_indices[-1] != locality_index:
            starts.append(start)
            locality_indices.append(locality_index)
    return AddressIntervals(address_bits, tuple(starts), tuple(locality_indices))
