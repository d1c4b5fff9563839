# SPDX-License-Identifier: Apache-2.0
"""A size-bounded cache for pure functions of serialised protobuf messages."""

from collections.abc import Callable

_MAX_TOTAL_BYTES = 32 << 20
_MAX_MESSAGE_BYTES = 1 << 18
"""Larger messages are not cached, because a few of them would evict everything else."""
_ENTRY_BYTES = 512
"""The approximate overhead of one entry, excluding its message."""


class SizeBoundedMemo[Result](dict[bytes, Result]):
    """Maps a message to the function's result, which is computed on the first lookup.

    The bound is in bytes, not entries, because user-defined rules produce messages of any size. A full cache
    is cleared, which also evicts old versions.
    """

    def __init__(self, function: Callable[[bytes], Result]) -> None:
        self._function = function
        self._total_bytes = 0

    def __missing__(self, serialised_message: bytes) -> Result:
        if len(serialised_message) > _MAX_MESSAGE_BYTES:
            return self._function(serialised_message)
        if self._total_bytes > _MAX_TOTAL_BYTES:
            self.clear()
            self._total_bytes = 0
        self._total_bytes += len(serialised_message) + _ENTRY_BYTES
        result = self[serialised_message] = self._function(serialised_message)
        return result
