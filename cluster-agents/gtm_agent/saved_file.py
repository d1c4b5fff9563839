# SPDX-License-Identifier: Apache-2.0
"""Reads and writes the files in which the agent keeps its state across restarts.

A file is replaced atomically, and only its owner can read it. A damaged file is logged and counts as missing.
"""

import asyncio
import hashlib
from collections.abc import Callable
from pathlib import Path

import msgspec
import structlog

from gtm.runtime.files.atomic import replace_file

_log = structlog.get_logger()

_CHECKSUM_BYTES = hashlib.sha256().digest_size


class SavedFile[T]:
    """One value in one file. With `checksum`, the file starts with the SHA-256 digest of the rest.

    `decode` raises ValueError or one of msgspec's errors for bad content. All methods but `follow` block.
    """

    def __init__(
        self,
        path: Path,
        encode: Callable[[T], bytes],
        decode: Callable[[bytes], T],
        *,
        checksum: bool = False,
    ) -> None:
        self.path = path
        self._encode = encode
        self._decode = decode
        self._has_checksum = checksum
        self._is_failing = False

    def load(self) -> T | None:
        """Return the value, or None if the file is missing or unreadable."""
        try:
            data = self.path.read_bytes()
            return self._decode(_verified(data) if self._has_checksum else data)
        except FileNotFoundError:
            return None
        except (OSError, ValueError, msgspec.MsgspecError) as error:
            _log.error("saved_file_unreadable", path=str(self.path), reason=str(error))
            return None

    def write(self, value: T) -> None:
        """Replace and sync the file. Raises OSError."""
        body = self._encode(value)
        self.path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        replace_file(self.path, hashlib.sha256(body).digest() + body if self._has_checksum else body, 0o600)

    def try_write(self, value: T) -> bool:
        """Like `write`, but return whether it worked. Only the first of consecutive failures is logged."""
        try:
            self.write(value)
        except OSError as error:
            if not self._is_failing:
                _log.error("saved_file_not_written", path=str(self.path), reason=str(error))
            self._is_failing = True
        else:
            self._is_failing = False
        return not self._is_failing

    async def follow(self, changed: asyncio.Event, snapshot: Callable[[], T]) -> None:
        """Write `snapshot()` in a thread whenever `changed` is set, until cancelled."""
        while True:
            await changed.wait()
            changed.clear()
            await asyncio.to_thread(self.try_write, snapshot())


def json_file[T](path: Path, value_type: type[T]) -> SavedFile[T]:
    return SavedFile(path, msgspec.json.encode, msgspec.json.Decoder(value_type).decode)


def msgpack_file[T](path: Path, value_type: type[T], *, checksum: bool = False) -> SavedFile[T]:
    return SavedFile(
        path, msgspec.msgpack.encode, msgspec.msgpack.Decoder(value_type).decode, checksum=checksum
    )


def _verified(data: bytes) -> bytes:
    checksum, body = data[:_CHECKSUM_BYTES], data[_CHECKSUM_BYTES:]
    if hashlib.sha256(body).digest() != checksum:
        raise ValueError("checksum mismatch")
    return body
