# SPDX-License-Identifier: Apache-2.0
"""A long sequence of integers in the answer table's wire format. Pure.

A city database gives a million address intervals. As Python integers they would take 50 MB, and every plan
would spend a tenth of a second on hashing, packing and unpacking them.
"""

import struct
import sys
from array import array
from bisect import bisect_right
from collections.abc import Iterator, Sequence
from operator import itemgetter
from typing import overload

_STRUCT_CODES = {2: "h", 4: "I"}
"""By width. Locality indices are signed, because of `NO_LOCALITY`."""


class PackedIntegers(Sequence[int]):
    """Big-endian integers of `width` bytes, which are decoded on access."""

    __slots__ = ("_count", "_is_signed", "_native", "data", "width")

    def __init__(self, data: bytes, width: int) -> None:
        self.data = data
        self.width = width
        self._count = len(data) // width
        self._is_signed = width == 2
        self._native: Sequence[int] | None = None

    def for_search(self) -> Sequence[int]:
        """Return the values in a form that is fast to index. IPv4 addresses are copied into an array once."""
        if self.width != 4:
            return self
        if self._native is None:
            values = self._native = array("I", self.data)
            if sys.byteorder == "little":
                values.byteswap()
        return self._native

    def __len__(self) -> int:
        return self._count

    @overload
    def __getitem__(self, index: int) -> int: ...

    @overload
    def __getitem__(self, index: slice) -> tuple[int, ...]: ...

    def __getitem__(self, index: int | slice) -> int | tuple[int, ...]:
        if isinstance(index, slice):
            return tuple([self[position] for position in range(self._count)[index]])
        if not -self._count <= index < self._count:
            raise IndexError(index)
        offset = index % self._count * self.width
        return int.from_bytes(self.data[offset : offset + self.width], signed=self._is_signed)

    def __iter__(self) -> Iterator[int]:
        if code := _STRUCT_CODES.get(self.width):
            return map(itemgetter(0), struct.iter_unpack(f"!{code}", self.data))
        return map(int.from_bytes, map(itemgetter(0), struct.iter_unpack(f"{self.width}s", self.data)))

    def __eq__(self, other: object) -> bool:
        return isinstance(other, PackedIntegers) and (self.width, self.data) == (other.width, other.data)

    def __hash__(self) -> int:
        return hash(self.data)


def count_up_to(ascending: Sequence[int], limit: int) -> int:
    """Return how many of these unsigned values are at most `limit`. Packed values are compared as bytes."""
    if type(ascending) is not PackedIntegers:  # isinstance is slow for a subclass of Sequence
        return bisect_right(ascending, limit)
    data, width = ascending.data, ascending.width
    offsets = range(0, len(data), width)
    return bisect_right(offsets, limit.to_bytes(width), key=lambda offset: data[offset : offset + width])


def pack_integers(values: Sequence[int], width: int) -> bytes:
    """Return the `data` of a PackedIntegers with these values."""
    if isinstance(values, PackedIntegers):
        return values.data
    if code := _STRUCT_CODES.get(width):
        return struct.pack(f"!{len(values)}{code}", *values)
    return b"".join([value.to_bytes(width) for value in values])
