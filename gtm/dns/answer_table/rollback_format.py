# SPDX-License-Identifier: Apache-2.0
"""Converts an encoded table body to a form that 0.9.0 can serve after a rollback, and back. Pure.

That release reads format 2, in which a zone lists all its nodes, and it ignores further fields. So each zone
gets a copy of its static nodes, and its overlay moves to a further field. Both releases then read one file,
and neither can find older answers than the other. No node is decoded.

Invariant: `without_inline_records` returns the bytes that `with_inline_records` got, so a table keeps its
digest.
"""

import struct
from collections.abc import Buffer, Callable

import msgspec

from gtm.dns.answer_table.record_bundle import RecordsByDigest

Fields = list[msgspec.Raw]

_NODES, _STATIC_DIGEST, _OVERLAY = 2, 6, 7
"""The positions of a zone's fields. A zone that an earlier release wrote ends before the digest."""
_MAP_16, _MAP_32 = 0xDE, 0xDF
_MAP_32_HEADER = struct.Struct("!BI")

_encode = msgspec.msgpack.Encoder().encode
_decode_fields = msgspec.msgpack.Decoder(Fields).decode
_decode_zones = msgspec.msgpack.Decoder(dict[bytes, Fields]).decode
_decode_digest = msgspec.msgpack.Decoder(bytes).decode


def with_inline_records(body: bytes, records: RecordsByDigest) -> bytes:
    """Return a body of format 2. `records` must have the static records of all zones."""

    def inline(zone: Fields) -> None:
        if len(zone) > _STATIC_DIGEST:
            static, overlay = records[_decode_digest(zone[_STATIC_DIGEST])], zone[_NODES]
            zone[_NODES] = _merged_maps(*static.encoded_shards(), overlay)
            zone.append(overlay)

    return _edit_zones(body, inline)


def without_inline_records(body: bytes) -> bytes:
    """Undo `with_inline_records`, and leave any other body as it is. Raises ValueError."""

    def restore(zone: Fields) -> None:
        if len(zone) > _OVERLAY:
            zone[_NODES] = zone.pop(_OVERLAY)

    return _edit_zones(body, restore)


def _edit_zones(body: bytes, edit: Callable[[Fields], None]) -> bytes:
    encoded_zones, *other_fields = _decode_fields(body)
    zones = _decode_zones(encoded_zones)
    for zone in zones.values():
        edit(zone)
    return _encode((zones, *other_fields))


def _merged_maps(*maps: Buffer) -> msgspec.Raw:
    """Concatenate MessagePack maps. If a key repeats, msgspec keeps its last value."""
    counts, entries = zip(*map(_split_map, maps), strict=True)
    return msgspec.Raw(b"".join((_MAP_32_HEADER.pack(_MAP_32, sum(counts)), *entries)))


def _split_map(encoded: Buffer) -> tuple[int, memoryview]:
    """Return the number of entries and their bytes. A map of up to 15 has the number in its first byte."""
    view = memoryview(encoded)
    if view[0] not in (_MAP_16, _MAP_32):
        return view[0] & 0x0F, view[1:]
    start = 3 if view[0] == _MAP_16 else 5
    return int.from_bytes(view[1:start]), view[start:]
