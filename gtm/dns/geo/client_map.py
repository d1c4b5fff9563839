# SPDX-License-Identifier: Apache-2.0
"""Compiles a ClientMap resource into address intervals, by longest prefix match and then by geography.

Adjacent intervals of one locality are merged, so that EDNS Client Subnet scopes are as wide as possible.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import lru_cache
from ipaddress import IPv4Network, IPv6Network
from typing import TYPE_CHECKING

from gtm.dns.geo.packed_integers import PackedIntegers, count_up_to, pack_integers
from gtm.dns.geo.ranges import (
    MAPPED,
    AddressIntervals,
    ClientLocalities,
    IPAddress,
    unmapped,
    unpack_intervals,
)
from gtm.dns.geo.record_layouts import GeoIpCodes
from gtm.model.geography.areas import AREA_NAMES, UNLOCATED, area_of_country, area_of_locality
from gtm.model.geography.sub_areas import SubArea
from gtm.model.syntax.ip_prefix import parse_prefix

if TYPE_CHECKING:  # the reader process starts faster without the resource models
    from gtm.model.document import ClientMapSpec

Network = IPv4Network | IPv6Network
NO_LOCALITY = -1
"""The locality index of addresses that no prefix or place matches."""
_PRIVATE_NETWORKS = (
    *("10.0.0.0/8", "100.64.0.0/10", "127.0.0.0/8", "169.254.0.0/16", "172.16.0.0/12", "192.168.0.0/16"),
    *("::1/128", "fc00::/7", "fe80::/10"),
)
"""RFC 1918, RFC 4193, shared address space (RFC 6598), loopback and link-local addresses."""


@dataclass(frozen=True, slots=True)
class Geography:
    """GeoIP data as address intervals, each with an index into the sorted locality names. `warnings`
    lists the location fields that the database lacks.
    """

    v4: AddressIntervals = AddressIntervals(32, (0,), (NO_LOCALITY,))
    v6: AddressIntervals = AddressIntervals(128, (0,), (NO_LOCALITY,))
    warnings: tuple[str, ...] = ()
    locality_names: tuple[str, ...] = ()
    """If set, the names that the indices refer to, and no index is NO_LOCALITY. Such a geography stays usable
    after the map's localities have changed."""


@dataclass(frozen=True, slots=True)
class PlaceLocalityIndex:
    """Maps places to indices into the sorted locality names. The most specific match wins."""

    locality_by_continent: Mapping[str, int]
    locality_by_country: Mapping[str, int]
    locality_by_subdivision: Mapping[str, int]
    locality_by_area: Mapping[str, int] = field(default_factory=dict)
    """Also has the sub-areas."""
    sub_areas: tuple[SubArea, ...] = ()

    def find(
        self,
        continent: str,
        country: str,
        subdivision_suffixes: Iterable[str],
        area: str = "",
        sub_area: str = "",
    ) -> int:
        """Return the index of the locality, or NO_LOCALITY. Without an `area`, the country's area applies."""
        locality = self.find_listed(continent, country, subdivision_suffixes)
        if locality != NO_LOCALITY:
            return locality
        if sub_area in self.locality_by_area:
            return self.locality_by_area[sub_area]
        return self.locality_by_area.get(area or area_of_country(country) or "", NO_LOCALITY)

    def find_listed(self, continent: str, country: str, subdivision_suffixes: Iterable[str]) -> int:
        """Like `find`, but without the built-in areas."""
        for subdivision in subdivision_suffixes:
            if (locality := self.locality_by_subdivision.get(f"{country}-{subdivision}")) is not None:
                return locality
        locality = self.locality_by_country.get(country)
        return self.locality_by_continent.get(continent, NO_LOCALITY) if locality is None else locality


def places_of(spec: ClientMapSpec) -> PlaceLocalityIndex:
    """Return the continents, countries and subdivisions that the localities list, and the map's areas."""
    index = {name: position for position, name in enumerate(locality_names(spec))}
    areas = sorted({*AREA_NAMES, *(part.name for part in spec.sub_areas)}) if spec.has_areas else []
    return PlaceLocalityIndex(
        {place: index[locality.name] for locality in spec.localities for place in locality.continents},
        {place: index[locality.name] for locality in spec.localities for place in locality.countries},
        {place: index[locality.name] for locality in spec.localities for place in locality.subdivisions},
        {area: index[area] for area in areas},
        spec.sub_areas,
    )


def geography_of_place(spec: ClientMapSpec, place: GeoIpCodes) -> Geography:
    """Return a geography that puts every address in one place, to explain the answer for one client."""
    locality_index = places_of(spec).find(*place)
    return Geography(
        AddressIntervals(32, (0,), (locality_index,)), AddressIntervals(128, (0,), (locality_index,))
    )


def locality_of_client(spec: ClientMapSpec, client: IPAddress, place: GeoIpCodes | None) -> str:
    """Return one client's locality without compiling the map. `place` is its entry in the GeoIP database."""
    if match := _longest_prefix(spec, client):
        return match[1]
    index = places_of(spec).find(*place) if place and spec.maxmind else NO_LOCALITY
    return spec.fallback_locality if index == NO_LOCALITY else locality_names(spec)[index]


def _longest_prefix(spec: ClientMapSpec, client: IPAddress) -> tuple[str, str] | None:
    """Return the longest prefix that covers the client, and its locality."""
    client = unmapped(client)
    address = int(client)
    matches = []
    for locality in spec.localities:
        for cidr in locality.cidrs:
            bits, start, length = parse_prefix(cidr)
            if bits == client.max_prefixlen and not (address ^ start) >> (bits - length):
                matches.append((length, cidr, locality.name))
    return max(matches)[1:] if matches else None


def describe_client_rule(
    spec: ClientMapSpec | None, client: IPAddress, place: GeoIpCodes | None = None
) -> str:
    """Describe the rule of the client map that assigns a client to its locality. `place` is the client's
    entry in the GeoIP database, or None if that is unknown.
    """
    if spec is None:
        return "there is no client map: all clients are in one locality"
    if match := _longest_prefix(spec, client):
        return f"its longest prefix in the client map is {match[0]}, of {match[1]}"
    otherwise = f"it is {UNLOCATED}" if spec.has_areas else f"{spec.default} is the map's default"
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
    located = f"no prefix covers it, and {spec.maxmind} locates it in {location}"
    if places_of(spec).find_listed(place.continent, place.country, place.subdivisions) != NO_LOCALITY:
        return located
    if spec.has_areas and place.area:
        area = place.sub_area or place.area
        return f"{located}, at coordinates in the area {area}" if location else located + area
    if spec.has_areas and (country_area := area_of_country(place.country)):
        return f"{located}, without coordinates; the area of {place.country} is {country_area}"
    if not location:
        return f"no prefix covers it, {spec.maxmind} has no location for it, and {otherwise}"
    return f"{located}, which no locality lists; {otherwise}"


def locality_names(spec: ClientMapSpec) -> tuple[str, ...]:
    """Return the names that locality indices refer to."""
    return tuple(sorted(locality.name for locality in spec.all_localities))


def compile_client_map(
    spec: ClientMapSpec | None, geoip_locality_ranges: Geography | None = None
) -> ClientLocalities:
    """Compile a client map. The longest prefix wins, then the geography, then the map's fallback locality.
    Without a map, one unnamed locality covers all addresses.
    """
    if spec is None:
        return ClientLocalities()
    return _compile(spec, geoip_locality_ranges)


@lru_cache(maxsize=2)
def _compile(spec: ClientMapSpec, geoip_locality_ranges: Geography | None) -> ClientLocalities:
    """Cached, because every new plan needs the map, and a large one takes seconds to compile."""
    names = locality_names(spec)
    index = {name: position for position, name in enumerate(names)}
    networks: dict[int, list[tuple[int, int, int]]] = {32: [], 128: []}
    for locality in spec.localities:
        for cidr in locality.cidrs:
            bits, start, length = parse_prefix(cidr)
            networks[bits].append((start, length, index[locality.name]))
    geography = geoip_locality_ranges or Geography()
    v4, v6 = geography.v4, geography.v6
    fallback = index[spec.fallback_locality]
    if not geography.locality_names:
        v4, v6 = _fill_gaps(v4, fallback), _fill_gaps(v6, fallback)
    elif geography.locality_names != names:
        # The clients of a removed sub-area stay in its area, whose residency rule still holds for them.
        areas = {name: index[name] for name in AREA_NAMES} if spec.has_areas else {}
        new_indices = [
            index.get(name, areas.get(area_of_locality(name) or "", fallback))
            for name in geography.locality_names
        ]
        v4, v6 = _reindex(v4, new_indices), _reindex(v6, new_indices)
    listed_v4, listed_v6 = (
        merge_intervals(bits, _flatten_prefixes(bits, networks[bits])) for bits in (32, 128)
    )
    localities = ClientLocalities(names, _overlay(v4, listed_v4), _overlay(v6, listed_v6))
    if len(names) == 1:
        return localities
    by_resolver = _unlisted_private_ranges(
        {32: listed_v4, 128: listed_v6}, {32: v4, 128: v6}, fallback, has_default=not spec.has_areas
    )
    return replace(localities, by_resolver=by_resolver)


def _unlisted_private_ranges(
    listed_by_bits: Mapping[int, AddressIntervals],
    located_by_bits: Mapping[int, AddressIntervals],
    fallback: int,
    *,
    has_default: bool,
) -> AddressIntervals:
    """Return `ClientLocalities.by_resolver`. A company's own GeoIP file may locate private addresses too."""
    points = [(0, 0)]
    for bits, first, length in map(parse_prefix, _PRIVATE_NETWORKS):
        offset, end = MAPPED if bits == 32 else 0, first + (1 << bits - length)
        located = located_by_bits[bits]
        if has_default and any(locality != fallback for _, _, locality in located.clip(first, end)):
            continue  # The file covers this network, and its gaps look like the default locality's clients.
        for start, stop, owner in listed_by_bits[bits].clip(first, end):
            if owner == NO_LOCALITY:
                parts = located.clip(start, stop)
                points += [(offset + part, int(locality == fallback)) for part, _, locality in parts]
                points.append((offset + stop, 0))
    return merge_intervals(128, sorted(points))


def _fill_gaps(intervals: AddressIntervals, fallback: int) -> AddressIntervals:
    localities = (fallback if index == NO_LOCALITY else index for index in intervals.locality_indices)
    return merge_intervals(intervals.address_bits, zip(intervals.starts, localities, strict=True))


def _reindex(intervals: AddressIntervals, new_indices: Sequence[int]) -> AddressIntervals:
    """Merging neighbors would delay the plan. Until the file is read again, some scopes are narrower."""
    # As UTF-16 text, a million indices are translated without a loop in Python.
    text = pack_integers(intervals.locality_indices, 2).decode("utf-16-be")
    localities = PackedIntegers(text.translate(new_indices).encode("utf-16-be"), 2)
    return AddressIntervals(intervals.address_bits, intervals.starts, localities)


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


def _overlay(base: AddressIntervals, overlay: AddressIntervals) -> AddressIntervals:
    """Overlay the prefixes on `base`. Its intervals are copied as bytes, because there may be millions."""
    bits, width = base.address_bits, base.address_bits // 8
    if overlay.locality_indices == (NO_LOCALITY,):
        return base
    base_starts, base_localities = pack_integers(base.starts, width), pack_integers(base.locality_indices, 2)
    starts, localities = bytearray(), bytearray()
    ends = (*overlay.starts[1:], 1 << bits)
    for start, end, locality in zip(overlay.starts, ends, overlay.locality_indices, strict=True):
        first = last = 0
        if locality == NO_LOCALITY:
            first, last = count_up_to(base.starts, start), count_up_to(base.starts, end - 1)
        owner = (base.locality_indices[first - 1] if first else locality).to_bytes(2)
        if localities[-2:] != owner:
            starts += start.to_bytes(width)
            localities += owner
        starts += base_starts[first * width : last * width]
        localities += base_localities[first * 2 : last * 2]
    return unpack_intervals(bits, b"".join((starts, localities)))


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
