# SPDX-License-Identifier: Apache-2.0
"""Reads an MMDB (MaxMind DB) file into a Geography, and reloads it when it changes.

Networks are merged into locality intervals while reading, so the millions of networks in a city database
shrink to one interval per locality boundary.
"""

from collections.abc import Collection, Iterator
from contextlib import contextmanager
from ipaddress import IPv4Network, IPv6Network
from pathlib import Path
from threading import Lock

import maxminddb

from gtm.dns.geo.client_map import NO_LOCALITY, Geography, PlaceLocalityIndex, merge_intervals, places_of
from gtm.dns.geo.ranges import IPAddress, unmapped
from gtm.dns.geo.record_layouts import GeoIpCodes, place_from_mmdb_record
from gtm.files.changes import file_change_stamp
from gtm.model.document import ClientMapSpec
from gtm.model.errors import ConfigError


class GeographyCache:
    """Caches a client map's MaxMind data until the file or the map's places change.

    It is thread-safe: the first caller reads the file while the others wait.
    """

    def __init__(self) -> None:
        self._lock = Lock()
        self._cache_key: tuple[object, ...] = ()
        self._geography = Geography()

    def read(self, spec: ClientMapSpec | None) -> Geography | None:
        """Return the geography, or None without a file. Read errors raise ConfigError and keep the cache."""
        if spec is None or spec.maxmind is None:
            return None
        path = Path(spec.maxmind)
        with self._lock, _as_config_error(path):
            key = (path, file_change_stamp(path), spec.localities)
            if key != self._cache_key:
                self._geography = read_geography(path, places_of(spec))
                self._cache_key = key
            return self._geography


@contextmanager
def _as_config_error(mmdb_path: Path) -> Iterator[None]:
    try:
        yield
    except (OSError, ValueError, KeyError, maxminddb.InvalidDatabaseError) as error:
        raise ConfigError(
            [f"maxmind: {mmdb_path} can't be read: {error}; put a MaxMind file there"]
        ) from error


def look_up_geoip_place(mmdb_path: Path, client: IPAddress) -> GeoIpCodes:
    """Look up one client, without reading the whole file. Raises ConfigError."""
    client = unmapped(client)
    with _as_config_error(mmdb_path), maxminddb.open_database(str(mmdb_path)) as reader:
        return place_from_mmdb_record(
            reader.get(client) if client.version <= reader.metadata().ip_version else None
        )


def read_geography(mmdb_path: Path, places: PlaceLocalityIndex) -> Geography:
    """Map every network in the file to the locality of its place."""
    v4: list[tuple[int, int]] = [(0, NO_LOCALITY)]
    v6: list[tuple[int, int]] = [(0, NO_LOCALITY)]
    locality_by_place: dict[GeoIpCodes, int] = {}
    with maxminddb.open_database(str(mmdb_path)) as reader:
        for network, record in reader:
            place = place_from_mmdb_record(record)
            if place not in locality_by_place:
                locality_by_place[place] = places.find(*place)
            _append(v4 if network.version == 4 else v6, network, locality_by_place[place])
    return Geography(
        merge_intervals(32, _within_address_space(v4, 32)),
        merge_intervals(128, _within_address_space(v6, 128)),
        tuple(_missing_fields(mmdb_path, locality_by_place, places)),
    )


def _missing_fields(
    mmdb_path: Path, seen_places: Collection[GeoIpCodes], places: PlaceLocalityIndex
) -> Iterator[str]:
    """Yield a warning for each kind of place that the client map needs and that no record has."""
    if not any(place.continent or place.country for place in seen_places):
        yield (
            f"ClientMap: {mmdb_path} has no usable location fields, so clients that match no prefix get the "
            "default locality; use a country or city database"
        )
        return
    for kind, listed, present in (
        ("continent", places.locality_by_continent, any(place.continent for place in seen_places)),
        ("country", places.locality_by_country, any(place.country for place in seen_places)),
        ("subdivision", places.locality_by_subdivision, any(place.subdivisions for place in seen_places)),
    ):
        if listed and not present:
            yield (
                f"ClientMap: {mmdb_path} has no {kind} codes, so no client matches "
                f"{', '.join(sorted(listed))}; use a database that has them"
            )


def _append(
    start_locality_pairs: list[tuple[int, int]], network: IPv4Network | IPv6Network, locality_index: int
) -> None:
    """Append a network. Networks arrive in ascending order, and gaps between them map to NO_LOCALITY."""
    start = int(network.network_address)
    if start_locality_pairs[-1][0] == start:
        start_locality_pairs.pop()
    if not start_locality_pairs or start_locality_pairs[-1][1] != locality_index:
        start_locality_pairs.append((start, locality_index))
    start_locality_pairs.append((start + network.num_addresses, NO_LOCALITY))


def _within_address_space(
    start_locality_pairs: list[tuple[int, int]], address_bits: int
) -> Iterator[tuple[int, int]]:
    return (point for point in start_locality_pairs if point[0] < 1 << address_bits)
