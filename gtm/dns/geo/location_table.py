# SPDX-License-Identifier: Apache-2.0
"""The result of reading a GeoIP file, as the reader process returns it and the state directory keeps it."""

import zlib
from typing import TYPE_CHECKING, Self

import msgspec

from gtm.dns.geo.client_map import Geography, PlaceLocalityIndex, locality_names, places_of
from gtm.dns.geo.ranges import pack_intervals, unpack_intervals

if TYPE_CHECKING:
    from gtm.model.document import ClientMapSpec

EXIT_BAD_FILE = 3
_MAGIC = b"GTMGEO01"
_HEADER_SIZE = len(_MAGIC) + 4


class LocationRules(msgspec.Struct, frozen=True):
    """The part of a client map that turns a GeoIP record into a locality."""

    locality_names: tuple[str, ...]
    """A sub-area has its area's name here, and its own in `places`. After a rollback, a release without
    sub-areas then keeps their clients in the area."""
    places: PlaceLocalityIndex
    fallback_index: int

    @classmethod
    def of(cls, spec: ClientMapSpec) -> Self:
        names = locality_names(spec)
        areas = {part.name: part.area for part in spec.sub_areas}
        stored_names = tuple(areas.get(name, name) for name in names)
        return cls(stored_names, places_of(spec), names.index(spec.fallback_locality))


class ReadRequest(msgspec.Struct, frozen=True):
    """Everything that a read depends on. An equal request would give the same table."""

    path: str
    file_stamp: tuple[int, ...]
    rules: LocationRules
    reader_version: str


class LocationTable(msgspec.Struct, frozen=True):
    """A Geography in its packed form, and the request that produced it."""

    request: ReadRequest
    v4: bytes
    v6: bytes
    warnings: tuple[str, ...]

    @classmethod
    def of(cls, request: ReadRequest, geography: Geography) -> Self:
        return cls(request, pack_intervals(geography.v4), pack_intervals(geography.v6), geography.warnings)

    def geography(self) -> Geography:
        v4, v6 = unpack_intervals(32, self.v4), unpack_intervals(128, self.v6)
        names = list(self.request.rules.locality_names)
        for area, index in self.request.rules.places.locality_by_area.items():
            names[index] = area
        return Geography(v4, v6, self.warnings, tuple(names))


def encode_location_table(table: LocationTable) -> bytes:
    body = msgspec.msgpack.encode(table)
    return _header(body) + body


def decode_location_table(data: bytes) -> LocationTable:
    """Raises ValueError if the data is damaged or has another format."""
    body = memoryview(data)[_HEADER_SIZE:]
    if data[:_HEADER_SIZE] != _header(body):
        raise ValueError("the location table is damaged or has another format")
    try:
        return msgspec.msgpack.decode(body, type=LocationTable)
    except msgspec.DecodeError as error:
        raise ValueError(f"the location table has another format: {error}") from error


def _header(body: bytes | memoryview) -> bytes:
    return _MAGIC + zlib.crc32(body).to_bytes(4)
