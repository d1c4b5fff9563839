# SPDX-License-Identifier: Apache-2.0
"""Reads an MMDB (MaxMind DB) file into a Geography, or looks up one client in it.

Networks are merged into locality intervals while reading, so the millions of networks in a city database
shrink to one interval per locality boundary.
"""

import struct
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from ipaddress import IPv6Address
from pathlib import Path
from threading import Lock
from typing import TYPE_CHECKING

import maxminddb

from gtm.dns.geo.client_map import NO_LOCALITY, Geography, PlaceLocalityIndex, places_of
from gtm.dns.geo.ranges import IPAddress, unmapped
from gtm.dns.geo.record_layouts import PLACE_KEYS, GeoIpCodes, place_from_mmdb_record
from gtm.model.errors import ConfigError
from gtm.model.geography.sub_areas import SubArea, SubAreaFinder
from gtm.runtime.files.changes import file_change_stamp
lazy from gtm.dns.geo.mmdb_tree import read_intervals

if TYPE_CHECKING:
    from gtm.model.document import ClientMapSpec


class GeographyCache:
    """Caches a client map's MaxMind data until the file or the map's places change.

    It is thread-safe: the first caller reads the file while the others wait. Servers use
    gtm.dns.geo.background, which never waits.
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
        with self._lock:
            key = (path, file_change_stamp(path), spec.all_localities, spec.sub_areas)
            if key != self._cache_key:
                self._geography = read_geography(path, places_of(spec))
                self._cache_key = key
            return self._geography


@contextmanager
def _as_config_error(mmdb_path: Path) -> Iterator[None]:
    try:
        yield
    except (OSError, ValueError, LookupError, struct.error, RuntimeError) as error:
        # RuntimeError covers the library's InvalidDatabaseError, and the RecursionError of a pointer loop.
        cause = error.strerror if isinstance(error, OSError) and error.strerror else error
        raise ConfigError(
            [f"maxmind: {mmdb_path.absolute()} can't be read: {cause}; put a MaxMind file there"]
        ) from error


def look_up_geoip_place(
    mmdb_path: Path, client: IPAddress, sub_areas: Collection[SubArea] = ()
) -> GeoIpCodes:
    """Look up one client, without reading the whole file. Raises ConfigError."""
    client = unmapped(client)
    # Plain reads are slower than a mapping, but cannot end this process if the file is truncated meanwhile.
    with _as_config_error(mmdb_path), maxminddb.open_database(str(mmdb_path), maxminddb.MODE_FILE) as reader:
        if client.version > reader.metadata().ip_version:
            return GeoIpCodes()
        record = reader.get(client)
        if isinstance(client, IPv6Address):
            # `read_geography` skips the 6to4 and Teredo aliases of the IPv4 tree.
            embedded = client.teredo[0] if client.teredo else client.sixtofour
            if embedded and record == reader.get(embedded):
                return GeoIpCodes()
        return place_from_mmdb_record(record, SubAreaFinder(sub_areas))


def read_geography(
    mmdb_path: Path, places: PlaceLocalityIndex, fallback_index: int = NO_LOCALITY
) -> Geography:
    """Map every network in the file to the locality of its place, or else to `fallback_index`.

    Raises ConfigError.
    """
    locality_by_place: dict[GeoIpCodes, int] = {}
    sub_areas = SubAreaFinder(places.sub_areas)

    def locality_of(record: object) -> int:
        place = place_from_mmdb_record(record, sub_areas)
        if place not in locality_by_place:
            locality_by_place[place] = places.find(*place)
        return locality_by_place[place]

    with _as_config_error(mmdb_path):
        v4, v6 = read_intervals(mmdb_path, PLACE_KEYS, locality_of, fallback_index)
    return Geography(v4, v6, tuple(_missing_fields(mmdb_path, locality_by_place, places)))


def _missing_fields(
    mmdb_path: Path, seen_places: Collection[GeoIpCodes], places: PlaceLocalityIndex
) -> Iterator[str]:
    """Yield a warning for each kind of place that the client map needs and that no record has."""
    has_areas = bool(places.locality_by_area)
    if not any(place.country or (place.area if has_areas else place.continent) for place in seen_places):
        effect = "are unlocated" if has_areas else "get the default locality"
        yield (
            f"ClientMap: {mmdb_path} has no usable location fields, so clients that match no prefix "
            f"{effect}; use a country or city database"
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
