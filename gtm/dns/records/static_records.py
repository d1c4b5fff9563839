# SPDX-License-Identifier: Apache-2.0
"""A zone's static records in a binary form that is read in place, without building an index. Pure.

Names are hashed into small shards, and a shard is decoded at its first use. Opening the largest zone
therefore costs as little as opening the smallest.

The bytes are a header, the offsets of the parts, and the parts: each shard as a sorted MessagePack map from
name to Node, and then the Summary.

Invariant: equal records give equal bytes, and so an equal digest.
"""

import hashlib
import struct
from collections.abc import Buffer, Callable, Container, Iterator, Mapping, Sequence
from itertools import accumulate
from typing import Self, overload
from zlib import crc32

import msgspec

from gtm.dns.records.node import Node, Records, decode_node
from gtm.model.ids import RecordTypeCode

DIGEST_SIZE = 16
_MAX_MEAN_SHARD_SIZE = 64
_MAX_CACHED_NODES = 1024
_HEADER = struct.Struct("!II")
"""The number of shards, which is a power of two, and the number of names."""
_BOUNDS = struct.Struct("!II")
_OFFSET_SIZE = 4

Shard = dict[bytes, msgspec.Raw]


class Summary(msgspec.Struct, frozen=True, array_like=True):
    """The facts about a zone that would otherwise need a scan of all its names."""

    aliases: dict[bytes, Records] = {}
    """The ALIAS records by owner. They are never served, so the nodes do not have them."""
    types: tuple[RecordTypeCode, ...] = ()
    """The record types of the nodes."""
    owner_count: int = 0
    """The number of names that have records."""
    record_count: int = 0


_encode = msgspec.msgpack.Encoder().encode
_decode_shard = msgspec.msgpack.Decoder(Shard).decode
_decode_summary = msgspec.msgpack.Decoder(Summary).decode


def digest_of(data: Buffer) -> bytes:
    return hashlib.sha256(data).digest()[:DIGEST_SIZE]


class StaticRecords(Mapping[bytes, Node]):
    """An immutable mapping from lowercase name to Node, including the empty non-terminals.

    `data` must be the `data` of another instance: check stored bytes with `digest_of` first. Passing the
    `digest` avoids hashing them.
    """

    __slots__ = ("_mask", "_name_count", "_name_index", "_nodes", "_shards", "_summary", "data", "digest")

    def __init__(self, data: bytes | memoryview, digest: bytes = b"") -> None:
        self.data = data
        self.digest = digest or digest_of(data)
        shard_count, name_count = _HEADER.unpack_from(data)
        self._mask: int = shard_count - 1
        self._name_count: int = name_count
        self._shards: dict[int, Shard] = {}
        self._nodes: dict[bytes, Node] = {}
        self._name_index: tuple[set[bytes], set[int]] | None = None
        """The names that `name_test` has read, and the shards that it has not."""
        self._summary: Summary | None = None

    @classmethod
    def from_nodes(cls, nodes: Mapping[bytes, Node], aliases: Mapping[bytes, Records]) -> Self:
        """Encode the nodes. They must include the owner of each alias."""
        shard_count = 1 << (max(0, len(nodes) - 1) // _MAX_MEAN_SHARD_SIZE).bit_length()
        shards: list[dict[bytes, Node]] = [{} for _ in range(shard_count)]
        for name in sorted(nodes):
            shards[crc32(name) % shard_count][name] = nodes[name]
        summary = Summary(
            dict(sorted(aliases.items())),
            tuple(sorted({rtype for node in nodes.values() for rtype in node.sets})),
            sum(1 for name, node in nodes.items() if node.sets or name in aliases),
            sum(map(_record_count, nodes.values())) + len(aliases),
        )
        return cls(_join([_encode(shard) for shard in shards], summary, len(nodes)))

    def with_node(self, name: bytes, node: Node) -> StaticRecords:
        """Return a copy with another node for a name. The node must keep all of the name's record types."""
        index = crc32(name) & self._mask
        shards = self.encoded_shards()
        shards[index] = _encode({**self._shard(index), name: node})
        summary = msgspec.structs.replace(
            self.summary,
            types=tuple(sorted({*self.summary.types, *node.sets})),
            record_count=self.summary.record_count + _record_count(node) - _record_count(self[name]),
        )
        return StaticRecords(_join(shards, summary, len(self)))

    def encoded_shards(self) -> list[Buffer]:
        """Return each shard as a MessagePack map from name to Node."""
        return [self._part(index) for index in range(self._mask + 1)]

    @property
    def summary(self) -> Summary:
        if self._summary is None:
            self._summary = _decode_summary(self._part(self._mask + 1))
        return self._summary

    def name_test(self, more_names: Container[bytes]) -> Callable[[bytes], bool]:
        """Return a function that tells whether a name is here or in `more_names`.

        It collects the shards' names in one set as it goes. Random names would otherwise miss the CPU's cache
        several times each, in a large zone's thousands of shards.
        """
        if self._name_index is None:
            self._name_index = set(), set(range(self._mask + 1))
        (names, unread_shards), mask = self._name_index, self._mask

        def exists(name: bytes) -> bool:
            if unread_shards and (index := crc32(name) & mask) in unread_shards:
                names.update(_decode_shard(self._part(index)))
                unread_shards.discard(index)  # last, because another thread may be testing a name
            return name in names or name in more_names

        return exists

    @overload
    def get(self, key: bytes, default: None = None, /) -> Node | None: ...
    @overload
    def get[Other](self, key: bytes, default: Node | Other, /) -> Node | Other: ...
    def get[Other](self, key: bytes, default: Node | Other | None = None, /) -> Node | Other | None:
        node = self._nodes.get(key)
        if node is None:
            encoded = self._shard(crc32(key) & self._mask).get(key)
            if encoded is None:
                return default
            if len(self._nodes) >= _MAX_CACHED_NODES:
                self._nodes.clear()
            node = self._nodes[key] = decode_node(encoded)
        return node

    def scan(self) -> Iterator[tuple[bytes, Node]]:
        """Yield every name and its node. Unlike `items`, this keeps nothing in memory."""
        for index in range(self._mask + 1):
            for name, encoded in _decode_shard(self._part(index)).items():
                yield name, decode_node(encoded)

    def differing_names(self, other: StaticRecords) -> set[bytes]:
        """Return the names whose nodes or aliases differ, or that only one version has.

        Only the shards that differ are decoded.
        """
        if self.digest == other.digest:
            return set()
        names = differing_keys(self.summary.aliases, other.summary.aliases)
        step = min(self._mask, other._mask) + 1
        for index in range(step):
            own, others = self._shards_from(index, step), other._shards_from(index, step)
            if own != others:
                names |= differing_keys(_merged(own), _merged(others))
        return names

    def _shards_from(self, first: int, step: int) -> list[bytes]:
        return [bytes(self._part(index)) for index in range(first, self._mask + 1, step)]

    def _part(self, index: int) -> Buffer:
        start, end = _BOUNDS.unpack_from(self.data, _HEADER.size + index * _OFFSET_SIZE)
        return memoryview(self.data)[start:end]

    def _shard(self, index: int) -> Shard:
        shard = self._shards.get(index)
        if shard is None:
            shard = self._shards[index] = _decode_shard(self._part(index))
        return shard

    def __getitem__(self, name: bytes) -> Node:
        node = self.get(name)
        if node is None:
            raise KeyError(name)
        return node

    def __contains__(self, name: object) -> bool:
        return isinstance(name, bytes) and name in self._shard(crc32(name) & self._mask)

    def __iter__(self) -> Iterator[bytes]:
        for index in range(self._mask + 1):
            yield from _decode_shard(self._part(index))

    def __len__(self) -> int:
        return self._name_count

    def __eq__(self, other: object) -> bool:
        return isinstance(other, StaticRecords) and self.digest == other.digest

    def __hash__(self) -> int:
        return hash(self.digest)

    def __reduce__(self) -> tuple[object, tuple[bytes, bytes]]:
        return StaticRecords, (bytes(self.data), self.digest)


def _record_count(node: Node) -> int:
    return sum([len(records.rdatas) for records in node.sets.values()])


def _join(shards: Sequence[Buffer], summary: Summary, name_count: int) -> bytes:
    parts = [*shards, _encode(summary)]
    start = _HEADER.size + (len(parts) + 1) * _OFFSET_SIZE
    offsets = accumulate((memoryview(part).nbytes for part in parts), initial=start)
    index = struct.pack(f"!{len(parts) + 1}I", *offsets)
    return b"".join((_HEADER.pack(len(shards), name_count), index, *parts))


def _merged(shards: Sequence[bytes]) -> Shard:
    return {name: encoded for shard in shards for name, encoded in _decode_shard(shard).items()}


def differing_keys(first: Mapping[bytes, object], second: Mapping[bytes, object]) -> set[bytes]:
    """Return the keys whose values differ, or that only one mapping has."""
    return {key for key in first.keys() | second.keys() if first.get(key) != second.get(key)}


NO_RECORDS = StaticRecords.from_nodes({}, {})
