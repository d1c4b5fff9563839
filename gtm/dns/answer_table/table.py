# SPDX-License-Identifier: Apache-2.0
"""The answer table that workers serve: zones, steered names and client localities in wire format.

A table is immutable. Its digest hashes its content, so servers with the same zones and plan have the same
digest. This module defines the versioned, checksummed binary format; gtm.dns.table compiles the content. It
has few imports, so that workers start quickly.

The encoded body refers to each zone's static records by their digest, so its size does not depend on them.
"""

import hashlib
import struct
from collections.abc import Callable, Collection, Mapping
from functools import partial
from typing import Self

import msgspec

from gtm.dns.answer_table.lazy_dict import LazyDict
from gtm.dns.answer_table.record_bundle import RecordsByDigest, bundle_parts, open_bundle
from gtm.dns.answer_table.rollback_format import with_inline_records, without_inline_records
from gtm.dns.answer_table.steering import Shares, SteeredSet, interleave
from gtm.dns.answer_table.zone_nodes import ZoneNodes
from gtm.dns.geo.ranges import ClientLocalities, IPAddress, pack_intervals, unpack_intervals
from gtm.dns.protocol.key_set import Signing
from gtm.dns.protocol.message import Rrset, RRType, name_end
from gtm.dns.records.node import Node, decode_node
from gtm.dns.records.static_records import NO_RECORDS, StaticRecords, digest_of
from gtm.dns.zones.transfer_acl import ZoneTransferRules
from gtm.model.errors import GtmError
lazy from gtm.dns.answer_table.provenance import TableInputs

_MAGIC = b"GTMANSWR"
_FORMAT = 3
_ROLLBACK_FORMAT = 2
_MAX_DECODED_SETS = 4096
_READABLE_FORMATS = (1, 2, 3)
"""Format 1 stored each address family of a steered name in full. Earlier releases had no static records apart
from the body, so all the nodes that they wrote are read as the overlay."""
_DAMAGED = "the answer table is damaged (wrong checksum); publish it again"

_SAME_AS_A_MARKER = b"\xc1"
"""Marks a steered set that differs from the A set only in its addresses, which follow the marker."""

_HEADER = struct.Struct("!8sHIB16s")
_BODY_SIZE = struct.Struct("!Q")
"""From format 3, this precedes the body. A bundle of static records may follow the body."""

ChallengesByZone = dict[bytes, dict[bytes, tuple[bytes, ...]]]
"""The TXT data of ACME challenges, by lowercase origin and name."""

RecordSource = Callable[[bytes], StaticRecords]
"""Returns the static records with a digest. Raises KeyError or AnswerTableError."""


class AnswerTableError(GtmError):
    """The answer table is corrupt or has an unsupported format. Publish it again to fix this."""


class ZoneTable(msgspec.Struct, frozen=True, array_like=True):
    """One zone's nodes and settings. Without `client_subnet`, EDNS Client Subnet is ignored and the scope is
    always 0. `signing` is None for an unsigned zone, and `transfer` is None if transfers are not allowed.
    """

    origin: bytes
    serial_derived: bool
    """Whether the table's `serial` replaces the serial in the zone's SOA record."""
    nodes: ZoneNodes
    client_subnet: bool = True
    signing: Signing | None = None
    transfer: ZoneTransferRules | None = None

    def with_nodes(self, nodes: Mapping[bytes, Node]) -> ZoneTable:
        """Return a copy in which these names have these nodes."""
        return msgspec.structs.replace(self, nodes=self.nodes.with_nodes(nodes))


class TableBody(msgspec.Struct, frozen=True, array_like=True):
    """The content of a table. Dictionaries are sorted, so equal content encodes to equal bytes.

    `missing` holds the lowercase origins of zones that failed to load. `stale` means that the source state
    cannot be refreshed, which steered answers report (RFC 8914 code 3).
    """

    zones: dict[bytes, ZoneTable]
    localities: tuple[str, ...]
    """The sorted names of the client localities. A locality index refers to this tuple."""
    v4: bytes
    """The IPv4 intervals of the client localities, from `pack_intervals`."""
    v6: bytes
    """The IPv6 intervals of the client localities, from `pack_intervals`."""
    missing: tuple[bytes, ...] = ()
    stale: bool = False
    by_resolver: bytes = b""
    """`ClientLocalities.by_resolver`, from `pack_intervals`. It is omitted if empty, which keeps the digests
    of stored tables."""
    incomplete: tuple[bytes, ...] = ()
    """The origins of zones that failed to load, and that have names in their parent. It is omitted too."""
    challenges: ChallengesByZone = {}
    """They are apart from the zones, so a challenge encodes no zone again. It is omitted too."""


_ENCODER = msgspec.msgpack.Encoder()
_STEERED_SET_DECODER = msgspec.msgpack.Decoder(SteeredSet)
_ADDRESSES_DECODER = msgspec.msgpack.Decoder(tuple[tuple[bytes, ...], ...])


class _RawZone(ZoneTable, frozen=True, array_like=True):
    """A zone as it is encoded: `nodes` is the overlay."""

    nodes: dict[bytes, msgspec.Raw]  # type: ignore[assignment]
    static_digest: bytes = NO_RECORDS.digest


class _RawTableBody(TableBody, frozen=True, array_like=True):
    """A table body whose zones are still encoded."""

    zones: dict[bytes, msgspec.Raw]  # type: ignore[assignment]


_DECODER = msgspec.msgpack.Decoder(_RawTableBody)
_ZONE_DECODER = msgspec.msgpack.Decoder(_RawZone)


class AnswerTable:
    """The data that DNS workers answer from.

    `not_ready` makes every response SERVFAIL with extended error 14. `serial` is the SOA serial of zones with
    a derived serial; it changes with every plan position, so the digest excludes it. `findings` explains
    which hosts could not be steered.
    """

    __slots__ = (
        "_body",
        "_encoded",
        "_steered",
        "_variants",
        "challenges",
        "digest",
        "encoded_zones",
        "findings",
        "has_signed_zone",
        "inputs",
        "localities",
        "missing_origins",
        "not_ready",
        "serial",
        "soas",
        "stale",
        "zones",
        "zones_ignoring_ecs",
    )  # fmt: skip

    def __init__(
        self,
        body: TableBody,
        encoded_body: bytes,
        serial: int,
        *,
        not_ready: bool,
        findings: tuple[str, ...] = (),
        inputs: TableInputs | None = None,
        digest: str = "",
        localities: ClientLocalities | None = None,
        encoded_zones: Mapping[bytes, msgspec.Raw] | None = None,
    ) -> None:
        self._body = body
        self._encoded = encoded_body
        self.serial = serial
        self.not_ready = not_ready
        self.findings = findings
        self.zones: Mapping[bytes, ZoneTable] = body.zones
        self.missing_origins = frozenset(body.missing)
        self.stale = body.stale
        self.challenges = body.challenges
        self.has_signed_zone = any(zone.signing is not None for zone in body.zones.values())
        self.zones_ignoring_ecs = frozenset(key for key, zone in body.zones.items() if not zone.client_subnet)
        self.encoded_zones = encoded_zones or {}
        self.localities = localities or ClientLocalities(
            body.localities,
            unpack_intervals(32, body.v4),
            unpack_intervals(128, body.v6),
            unpack_intervals(128, body.by_resolver) if body.by_resolver else None,
        )
        self.soas: Mapping[bytes, Rrset] = LazyDict(body.zones, partial(_soa, serial=serial))
        self.digest = digest or hashlib.sha256(bytes((not_ready,)) + encoded_body).hexdigest()[:16]
        self.inputs = inputs
        self._variants: dict[Shares, tuple[int, ...]] = {}
        self._steered: dict[bytes, SteeredSet] = {}

    def find_zone(self, lower_name: bytes) -> ZoneTable | None:
        """Return the zone with the longest origin that contains `lower_name`."""
        zones = self.zones
        while True:
            zone = zones.get(lower_name)
            if zone is not None:
                return zone
            if not lower_name[0]:
                return None
            lower_name = lower_name[1 + lower_name[0] :]

    def is_missing(self, lower_name: bytes, enclosing_zone: ZoneTable | None) -> bool:
        """Return whether the name belongs to a zone below `enclosing_zone` that failed to load. The parent
        zone must then neither answer for the name nor deny it.
        """
        return bool(self.missing_origins) and _is_in_child(lower_name, self.missing_origins, enclosing_zone)

    def is_incomplete(self, lower_name: bytes, enclosing_zone: ZoneTable) -> bool:
        """Return whether a zone that failed to load may have more names below this name of its parent."""
        origins = self._body.incomplete
        return bool(origins) and _is_in_child(lower_name, origins, enclosing_zone)

    def uses_ecs(self, lower_name: bytes) -> bool:
        """Return whether EDNS Client Subnet applies to the name. Only its zone can turn that off."""
        if not self.zones_ignoring_ecs:
            return True
        zone = self.find_zone(lower_name)
        return zone is None or zone.client_subnet

    def locate(self, client: IPAddress) -> str:
        """Return the client's locality by longest prefix match, or "" without a client map."""
        return self.localities.names[self.localities.locate(client)]

    def steered(self, node: Node, rtype: int) -> SteeredSet | None:
        """Return a node's steered set for a record type, decoding it on first use."""
        encoded = node.steered.get(rtype)
        if encoded is None:
            return None
        if encoded[:1] == _SAME_AS_A_MARKER:
            a_set = self.steered(node, RRType.A)
            assert a_set is not None
            return msgspec.structs.replace(a_set, addresses=_ADDRESSES_DECODER.decode(encoded[1:]))
        steered_set = self._steered.get(encoded)
        if steered_set is None:
            if len(self._steered) >= _MAX_DECODED_SETS:
                self._steered.clear()
            steered_set = self._steered[encoded] = _STEERED_SET_DECODER.decode(encoded)
        return steered_set

    def variants(self, shares: Shares) -> tuple[int, ...]:
        """Return the cached weighted round robin cycle for these shares."""
        cycle = self._variants.get(shares)
        if cycle is None:
            cycle = self._variants[shares] = interleave(shares)
        return cycle

    def with_servfail(self) -> AnswerTable:
        """Return a copy that answers every query with SERVFAIL and extended error 14 (RFC 8914)."""
        return self._copy(self.serial, not_ready=True)

    def with_serial(self, serial: int) -> AnswerTable:
        """Return a copy with another serial for the zones that derive theirs."""
        return self._copy(serial, not_ready=self.not_ready)

    def with_zones(
        self, replacement_zones: Mapping[bytes, ZoneTable], previous: AnswerTable | None
    ) -> AnswerTable:
        """Return a copy with the replacement zones. Zones shared with `previous` are not encoded again."""
        body = msgspec.structs.replace(self._body, zones={**self.zones, **replacement_zones})
        return build_table(
            body, self.serial, self.findings, self.inputs, localities=self.localities, previous=previous
        )

    def with_challenges(self, challenges: ChallengesByZone) -> AnswerTable:
        """Return a table that serves these challenges (gtm.dns.answer_table.challenge_nodes)."""
        if challenges == self.challenges:
            return self
        body = msgspec.structs.replace(self._body, challenges=challenges)
        return build_table(
            body, self.serial, self.findings, self.inputs, localities=self.localities, previous=self
        )

    def without_zones(self, origins: Collection[bytes]) -> AnswerTable:
        """Return a copy that answers SERVFAIL for the zones with these lowercase origins."""
        zones = {origin: zone for origin, zone in self.zones.items() if origin not in origins}
        missing = tuple(sorted(self.missing_origins | (self.zones.keys() - zones.keys())))
        body = msgspec.structs.replace(self._body, zones=zones, missing=missing)
        return build_table(body, self.serial, self.findings, localities=self.localities, previous=self)

    def _copy(self, serial: int, *, not_ready: bool) -> AnswerTable:
        return AnswerTable(
            self._body,
            self._encoded,
            serial,
            not_ready=not_ready,
            findings=self.findings,
            inputs=self.inputs,
            digest=self.digest if not_ready == self.not_ready else "",
            localities=self.localities,
            encoded_zones=self.encoded_zones,
        )

    @property
    def warnings(self) -> tuple[str, ...]:
        """A message for each address family that only some of a served name's clusters have."""
        if self.inputs is None or self.inputs.layout is None:
            return ()
        steered = self.inputs.steered_sets
        return tuple(
            sorted(
                warning
                for name in self.inputs.layout.names_by_service
                if name
                for warning in steered[name].warnings
            )
        )

    @property
    def external_targets(self) -> frozenset[bytes]:
        """The external names whose addresses are needed to flatten CNAME targets."""
        return self.inputs.layout.external_names if self.inputs and self.inputs.layout else frozenset()

    @property
    def unresolved_targets(self) -> Mapping[bytes, tuple[bytes, ...]]:
        """The CNAME targets that could not be flattened, by the name that needs their addresses."""
        return self.inputs.layout.unresolved_targets if self.inputs and self.inputs.layout else {}

    @property
    def packed_localities(self) -> tuple[bytes, bytes]:
        """The binary form of the IPv4 and IPv6 intervals."""
        return self._body.v4, self._body.v6

    @property
    def encoded_body(self) -> bytes:
        """The encoded table body, followed by its static records."""
        return b"".join((*self.body_parts(), *bundle_parts(self.static_records())))

    def body_parts(self) -> tuple[bytes, bytes]:
        """Return `encoded_body` without the static records, which the caller must pass on too."""
        return _BODY_SIZE.pack(len(self._encoded)), self._encoded

    def static_records(self) -> RecordsByDigest:
        """Return the static records that the encoded body refers to."""
        return {zone.nodes.static.digest: zone.nodes.static for zone in self.zones.values()}

    def to_bytes(self, *, with_records: bool = True) -> bytes:
        """Serialize the table. Without `with_records`, the caller must store `static_records` too."""
        header = _HEADER.pack(_MAGIC, _FORMAT, self.serial, self.not_ready, digest_of(self._encoded))
        bundle = bundle_parts(self.static_records()) if with_records else ()
        return b"".join((header, *self.body_parts(), *bundle))

    def to_rollback_bytes(self) -> bytes:
        """Serialize the table so that 0.9.0 can read it too. The caller must also store `static_records`."""
        body = with_inline_records(self._encoded, self.static_records())
        return _HEADER.pack(_MAGIC, _ROLLBACK_FORMAT, self.serial, self.not_ready, digest_of(body)) + body

    @classmethod
    def from_bytes(cls, data: bytes, find_records: RecordSource | None = None) -> Self:
        """Parse the output of `to_bytes` or `to_rollback_bytes`.

        `find_records` supplies the static records if `data` has no bundle of them. Raises AnswerTableError if
        the data is corrupt or unsupported.
        """
        if len(data) < _HEADER.size + _BODY_SIZE.size:
            raise AnswerTableError("the answer table is truncated; publish it again")
        magic, version, serial, not_ready, checksum = _HEADER.unpack_from(data)
        if magic != _MAGIC or version not in _READABLE_FORMATS:
            raise AnswerTableError(f"not an answer table of format {_FORMAT}; publish it again")
        encoded = data[_HEADER.size :]
        if digest_of(encoded if version < _FORMAT else _split_body(encoded)[0]) != checksum:
            raise AnswerTableError(_DAMAGED)
        if version < _FORMAT:
            encoded = _from_earlier_format(encoded)
        return cls.from_encoded_body(encoded, serial, not_ready=bool(not_ready), find_records=find_records)

    @classmethod
    def from_encoded_body(
        cls,
        encoded: bytes,
        serial: int,
        *,
        not_ready: bool,
        digest: str = "",
        find_records: RecordSource | None = None,
        previous: AnswerTable | None = None,
    ) -> Self:
        """Parse an `encoded_body`. With its `digest`, nothing is hashed. Raises AnswerTableError.

        `find_records` supplies the static records if `encoded` has none. The zones that are unchanged since
        `previous` are not decoded again.
        """
        try:
            encoded, bundle = _split_body(encoded)
            if bundle or find_records is None:
                find_records = (_checked_records(bundle) if bundle else {}).__getitem__
            raw = _DECODER.decode(encoded)
            zones, encoded_zones = _decode_zones(raw.zones, find_records, previous)
            body = TableBody(zones, *msgspec.structs.astuple(raw)[1:])
            return cls(body, encoded, serial, not_ready=not_ready, digest=digest, encoded_zones=encoded_zones)
        except (msgspec.DecodeError, KeyError, IndexError, struct.error) as error:
            raise AnswerTableError(f"the answer table can't be read: {error}; publish it again") from error

    def __reduce__(self) -> tuple[object, tuple[bytes]]:
        return AnswerTable.from_bytes, (self.to_bytes(),)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, AnswerTable) and (self.digest, self.serial) == (other.digest, other.serial)

    def __hash__(self) -> int:
        return hash((self.digest, self.serial))


def _is_in_child(lower_name: bytes, children: Collection[bytes], parent: ZoneTable | None) -> bool:
    apex_size = len(parent.origin) if parent is not None else 0
    while len(lower_name) > apex_size:
        if lower_name in children:
            return True
        lower_name = lower_name[1 + lower_name[0] :] if lower_name[0] else b""
    return False


def _split_body(encoded: bytes) -> tuple[bytes, bytes]:
    """Return the table body, and the bundle of static records that follows it."""
    end = _BODY_SIZE.size + _BODY_SIZE.unpack_from(encoded)[0]
    return encoded[_BODY_SIZE.size : end], encoded[end:]


def _from_earlier_format(encoded: bytes) -> bytes:
    try:
        body = without_inline_records(encoded)
    except ValueError as error:
        raise AnswerTableError(f"the answer table can't be read: {error}; publish it again") from error
    return _BODY_SIZE.pack(len(body)) + body


def _checked_records(bundle: bytes) -> RecordsByDigest:
    try:
        records = open_bundle(bundle)
    except struct.error as error:
        raise AnswerTableError(_DAMAGED) from error
    if any(digest_of(static.data) != digest for digest, static in records.items()):
        raise AnswerTableError(_DAMAGED)
    return records


def _decode_zones(
    raw_zones: Mapping[bytes, msgspec.Raw], find_records: RecordSource, previous: AnswerTable | None
) -> tuple[dict[bytes, ZoneTable], dict[bytes, msgspec.Raw]]:
    """Return the zones and their encodings. Neither refers to the body, which a reused zone would keep."""
    zones, encoded_zones = {}, {}
    for key, encoded in raw_zones.items():
        if previous is not None and previous.encoded_zones.get(key) == encoded:
            zone = previous.zones[key]
            static = zone.nodes.static
            if static is NO_RECORDS or find_records(static.digest) is static:  # or it keeps an old bundle
                zones[key], encoded_zones[key] = zone, previous.encoded_zones[key]
                continue
        encoded_zones[key] = encoded.copy()
        zones[key] = _decode_zone(encoded_zones[key], find_records)
    return zones, encoded_zones


def _decode_zone(encoded: msgspec.Raw, find_records: RecordSource) -> ZoneTable:
    raw = _ZONE_DECODER.decode(encoded)
    static = NO_RECORDS if raw.static_digest == NO_RECORDS.digest else find_records(raw.static_digest)
    nodes = ZoneNodes(static, LazyDict(raw.nodes, decode_node))
    return ZoneTable(raw.origin, raw.serial_derived, nodes, raw.client_subnet, raw.signing, raw.transfer)


def _encode_zone(zone: ZoneTable) -> msgspec.Raw:
    """The overlay is sorted, so that the encoding does not depend on the order of the services."""
    overlay = dict(sorted(zone.nodes.overlay.items()))
    fields = msgspec.structs.astuple(msgspec.structs.replace(zone, nodes=overlay))
    return msgspec.Raw(_ENCODER.encode((*fields, zone.nodes.static.digest)))


def _soa(zone: ZoneTable, serial: int) -> Rrset:
    records = zone.nodes[zone.origin.lower()].sets[RRType.SOA]
    rdata = records.rdatas[0]
    if zone.serial_derived:
        serial_offset = name_end(rdata, name_end(rdata, 0))
        rdata = rdata[:serial_offset] + serial.to_bytes(4, "big") + rdata[serial_offset + 4 :]
    return Rrset(zone.origin, RRType.SOA, records.ttl, (rdata,))


def build_table(
    body: TableBody,
    soa_serial: int,
    findings: tuple[str, ...] = (),
    inputs: TableInputs | None = None,
    *,
    localities: ClientLocalities | None = None,
    previous: AnswerTable | None = None,
) -> AnswerTable:
    """Build a table from its content. `localities` is the unpacked form of the body's client localities.

    A zone that is the same object as in `previous` is not encoded again.
    """
    previous_encoded = previous.encoded_zones if previous else {}
    zones: dict[bytes, msgspec.Raw] = {}
    for key, zone in body.zones.items():
        if previous and key in previous_encoded and previous.zones[key] is zone:
            zones[key] = previous_encoded[key]
        else:
            zones[key] = _encode_zone(zone)
    fields = msgspec.structs.astuple(msgspec.structs.replace(body, zones=zones))
    for optional in (body.challenges, body.incomplete, body.by_resolver):
        if optional:
            break
        fields = fields[:-1]
    return AnswerTable(
        body,
        _ENCODER.encode(fields),
        soa_serial,
        not_ready=False,
        findings=findings,
        inputs=inputs,
        localities=localities,
        encoded_zones=zones,
    )


def packed_localities(localities: ClientLocalities, previous: AnswerTable | None) -> tuple[bytes, bytes]:
    """Return the packed IPv4 and IPv6 intervals, reusing those of `previous` if they are unchanged."""
    if previous is not None and previous.localities is localities:
        return previous.packed_localities
    return pack_intervals(localities.v4), pack_intervals(localities.v6)


def encode_steered(steered: SteeredSet) -> bytes:
    """Encode a steered set for storage in a Node."""
    return _ENCODER.encode(steered)


def encode_families(sets_by_rtype: Mapping[int, SteeredSet]) -> dict[int, bytes]:
    """Encode a name's steered sets. Data that the address families share is stored once, under type A."""
    a_set = sets_by_rtype.get(RRType.A)
    encoded_sets = {}
    for rtype, steered in sets_by_rtype.items():
        if (
            a_set is not None
            and rtype == RRType.AAAA
            and msgspec.structs.replace(steered, addresses=a_set.addresses) == a_set
        ):
            encoded_sets[rtype] = _SAME_AS_A_MARKER + _ENCODER.encode(steered.addresses)
        else:
            encoded_sets[rtype] = encode_steered(steered)
    return encoded_sets


def empty_table() -> AnswerTable:
    """Return the initial table, which has no zones and answers SERVFAIL with extended error 14."""
    localities = ClientLocalities()
    body = TableBody({}, localities.names, pack_intervals(localities.v4), pack_intervals(localities.v6))
    return build_table(body, 1).with_servfail()
