# SPDX-License-Identifier: Apache-2.0
"""Turns the search tree of an MMDB file into address intervals (https://maxmind.github.io/MaxMind-DB/).

NumPy expands the tree one level at a time, in batches, so memory does not grow with the number of networks.
Each distinct record is decoded once. Import this module only to read a file, because it loads NumPy.
"""

import mmap
import stat
from collections.abc import Callable, Collection, Iterator
from pathlib import Path
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from gtm.dns.geo.client_map import NO_LOCALITY
from gtm.dns.geo.mmdb_records import RecordDecoder
from gtm.dns.geo.ranges import AddressIntervals, unpack_intervals

_METADATA_MARKER = b"\xab\xcd\xefMaxMind.com"
_MAX_METADATA_BYTES = 128 * 1024
_METADATA_KEYS = ("binary_format_major_version", "ip_version", "node_count", "record_size")
_SEPARATOR = bytes(16)
_BATCH = 1 << 16
_CACHE_SLOTS = 1 << 21
_MAX_VISITS_PER_NODE, _MIN_VISIT_LIMIT = 16, 1 << 20
"""Subtrees may be shared, but a damaged tree could expand without end."""


class _Ranges(NamedTuple):
    """Consecutive address ranges. A start is left-aligned in the 128 bits of `high` and `low`.

    A range's value is a node that still has to be expanded or, if negative, `_leaf` of its locality.
    """

    values: NDArray[np.int64]
    high: NDArray[np.uint64]
    low: NDArray[np.uint64]

    def select(self, selection: slice | NDArray[np.bool_]) -> _Ranges:
        return _Ranges(self.values[selection], self.high[selection], self.low[selection])


def _leaf(locality_index: int) -> int:
    return -2 - locality_index


def read_intervals(
    mmdb_path: Path, wanted_keys: Collection[str], locality_of: Callable[[object], int], gap_locality: int
) -> tuple[AddressIntervals, AddressIntervals]:
    """Return the IPv4 and IPv6 intervals of a file.

    `locality_of` gets each distinct record, with only the `wanted_keys`. Addresses without a record, or whose
    record gives NO_LOCALITY, get `gap_locality`. Raises OSError, or one of the errors of RecordDecoder.
    """
    if not stat.S_ISREG(mmdb_path.stat().st_mode):
        raise ValueError("it is not a regular file")
    with mmdb_path.open("rb") as stream:
        # Unlike a copy, mapped pages can be dropped when a container nears its memory limit.
        file = mmap.mmap(stream.fileno(), 0, access=mmap.ACCESS_READ)
    return _Tree(file, wanted_keys, locality_of, gap_locality).intervals()


def _read_metadata(file: mmap.mmap) -> tuple[int, int, int, int]:
    """Return the IP version, the number of nodes, the record size in bits and the metadata's position."""
    position = file.rfind(_METADATA_MARKER, max(0, len(file) - _MAX_METADATA_BYTES))
    if position < 0:
        raise ValueError("it is incomplete, compressed or not an MMDB file")
    match RecordDecoder(file, position + len(_METADATA_MARKER), _METADATA_KEYS).decode(0):
        case {
            "binary_format_major_version": 2,
            "ip_version": int(4 | 6 as ip_version),
            "node_count": int(node_count),
            "record_size": int(24 | 28 | 32 as record_bits),
        } if node_count:
            return ip_version, node_count, record_bits, position
    raise ValueError("its metadata is damaged or has an unsupported format")


class _Tree:
    def __init__(
        self,
        file: mmap.mmap,
        wanted_keys: Collection[str],
        locality_of: Callable[[object], int],
        gap_locality: int,
    ) -> None:
        self._ip_version, self._node_count, self._record_bits, data_end = _read_metadata(file)
        tree_size = self._node_count * self._record_bits // 4
        data_start = tree_size + len(_SEPARATOR)
        if data_start > data_end or file[tree_size:data_start] != _SEPARATOR:
            raise ValueError("its search tree does not match its metadata")
        self._nodes = np.frombuffer(file, np.uint8, tree_size).reshape(self._node_count, -1)
        self._data_size = data_end - data_start
        self._decoder = RecordDecoder(file, data_start, wanted_keys)
        self._locality_of = locality_of
        self._gap = _leaf(gap_locality)
        self._leaf_by_pointer = {self._node_count: self._gap}
        self._cached_pointers = np.zeros(_CACHE_SLOTS, np.uint32)
        self._cached_leaves = np.zeros(_CACHE_SLOTS, np.int16)
        self._visits_left = max(_MIN_VISIT_LIMIT, _MAX_VISITS_PER_NODE * self._node_count)

    def intervals(self) -> tuple[AddressIntervals, AddressIntervals]:
        if self._ip_version == 4:
            return self._family(32, 0), self._family(128, self._gap)
        ipv4_root = 0
        for _ in range(96):
            if ipv4_root >= 0:
                ipv4_root = int(self._children(np.array([ipv4_root]))[0, 0])
        return self._family(32, ipv4_root), self._family(128, 0, skipped_node=ipv4_root)

    def _family(self, address_bits: int, root: int, skipped_node: int = -1) -> AddressIntervals:
        """`skipped_node` is the IPv4 subtree, which IPv6 trees have under ::/96 and under several aliases."""
        starts, localities = [], []
        last_value = 0
        for batch in self._walk(address_bits, root, skipped_node):
            ranges = batch.select(slice(1, None)) if batch.values[0] == last_value else batch
            last_value = batch.values[-1]
            if address_bits == 32:
                starts.append((ranges.high >> np.uint64(32)).astype(">u4").tobytes())
            else:
                starts.append(np.column_stack((ranges.high, ranges.low)).astype(">u8").tobytes())
            localities.append((_leaf(0) - ranges.values).astype(">i2").tobytes())
        return unpack_intervals(address_bits, b"".join((*starts, *localities)))

    def _walk(self, address_bits: int, root: int, skipped_node: int) -> Iterator[_Ranges]:
        """Yield batches of leaves in address order."""
        stack = [(0, _Ranges(np.array([root]), np.zeros(1, np.uint64), np.zeros(1, np.uint64)))]
        while stack:
            depth, ranges = stack.pop()
            count = len(ranges.values)
            if ranges.values.max() < 0:
                yield ranges
            elif depth == address_bits:
                raise ValueError("its search tree is deeper than an address is long")
            elif count > _BATCH:
                halves = slice(count // 2, None), slice(count // 2)
                stack += [(depth, ranges.select(half)) for half in halves]
            else:
                stack.append((depth + 1, self._expand(ranges, depth, skipped_node)))

    def _expand(self, ranges: _Ranges, depth: int, skipped_node: int) -> _Ranges:
        """Replace each node by its two children, and merge neighboring leaves of one locality."""
        is_node = ranges.values >= 0
        children = self._children(ranges.values[is_node])
        if skipped_node >= 0:
            children[children == skipped_node] = self._gap
        copies = is_node + 1
        values, high, low = (
            ranges.values.repeat(copies),
            ranges.high.repeat(copies),
            ranges.low.repeat(copies),
        )
        right = np.cumsum(copies)[is_node] - 1
        values[right - 1], values[right] = children[:, 0], children[:, 1]
        (high if depth < 64 else low)[right] |= np.uint64(1 << (63 - depth % 64))
        is_kept = values >= 0
        is_kept[0] = True
        is_kept[1:] |= values[1:] != values[:-1]
        return _Ranges(values, high, low).select(is_kept)

    def _children(self, nodes: NDArray[np.int64]) -> NDArray[np.int64]:
        """Return the left and the right value of each node."""
        self._visits_left -= len(nodes)
        children = _split_nodes(self._nodes.take(nodes, axis=0), self._record_bits)
        # No node points to the root. Zeros are the unwritten part of a preallocated download.
        if self._visits_left < 0 or not children.all():
            raise ValueError("its search tree has a loop")
        is_leaf = children >= self._node_count
        children[is_leaf] = self._leaves(children[is_leaf])
        return children

    def _leaves(self, pointers: NDArray[np.int64]) -> NDArray[np.int64]:
        """Look up records in a direct-mapped cache, which spares most of them the dictionary."""
        slots = pointers & (_CACHE_SLOTS - 1)
        leaves: NDArray[np.int64] = self._cached_leaves[slots].astype(np.int64)
        is_missing = self._cached_pointers[slots] != pointers
        missing, positions = np.unique(pointers[is_missing], return_inverse=True)
        known = self._leaf_by_pointer
        found = np.array([known.get(pointer) or self._decode(pointer) for pointer in missing.tolist()])
        leaves[is_missing] = found[positions]
        # If two pointers share a slot, both arrays must describe the same one.
        new_slots, first = np.unique(missing & (_CACHE_SLOTS - 1), return_index=True)
        self._cached_pointers[new_slots], self._cached_leaves[new_slots] = missing[first], found[first]
        return leaves

    def _decode(self, pointer: int) -> int:
        offset = pointer - self._node_count - len(_SEPARATOR)
        if not 0 <= offset < self._data_size:
            raise ValueError("its search tree points outside its records")
        locality = self._locality_of(self._decoder.decode(offset))
        leaf = self._leaf_by_pointer[pointer] = self._gap if locality == NO_LOCALITY else _leaf(locality)
        return leaf


def _split_nodes(nodes: NDArray[np.uint8], record_bits: int) -> NDArray[np.int64]:
    """Return the two records of each node. With 28 bits, the middle byte holds the top bits of both."""
    width = record_bits // 8
    records = np.zeros((len(nodes), 2, 4), np.uint8)
    records[:, 0, -width:], records[:, 1, -width:] = nodes[:, :width], nodes[:, -width:]
    if record_bits == 28:
        records[:, 0, 0], records[:, 1, 0] = nodes[:, 3] >> 4, nodes[:, 3] & 15
    return records.view(">u4").reshape(-1, 2).astype(np.int64)
