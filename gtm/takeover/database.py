# SPDX-License-Identifier: Apache-2.0
"""Reads the keys and members in an etcd snapshot or `member/snap/db`. Both are bbolt files. Never writes.

Reading the file needs neither a running member nor the `etcdutl` of the same version.
"""

import hashlib
import json
import mmap
import struct
from collections.abc import Iterator
from pathlib import Path

from etcd3.etcdrpc.kv_pb2 import KeyValue
from google.protobuf.message import DecodeError

from gtm.model.errors import ConfigError
from gtm.store.protocol import Entry, Listing

_MAGIC = 0xED0CDAED
_PAGE = struct.Struct("<8xHH4x")  # flags, element count
_META = struct.Struct("<16xI4xI4xQ16xQQ")  # magic, page size, root page, page count, transaction
_BRANCH_ELEMENT = struct.Struct("<8xQ")  # child page
_LEAF_ELEMENT = struct.Struct("<4xIII")  # offset, key size, value size
_BUCKET = struct.Struct("<Q8x")  # root page, or 0 if the page follows inline
_BRANCH, _LEAF = 1, 2
_REVISION_BYTES = 17
"""The size of a key in etcd's bucket `key`. A deletion's key has one more byte."""
_DIGEST_BYTES = 32


def read_database(path: Path, prefix: str) -> tuple[Listing, dict[str, bool]]:
    """Return the current keys under `prefix`, and whether each peer URL votes. Raises ConfigError."""
    try:
        with path.open("rb") as file, mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as content:
            database = _BoltFile(content)
            members = [json.loads(value) for _, value in database.bucket(b"members")]
            voters = {member["peerURLs"][0]: not member.get("isLearner") for member in members}
            return _current_keys(database, prefix), voters
    except OSError as error:
        raise ConfigError([f"{path}: {error.strerror}"]) from error
    except (ValueError, LookupError, struct.error, DecodeError, RecursionError, OverflowError) as error:
        raise ConfigError([f"{path}: is not a complete etcd snapshot: {error}"]) from error


def entry_of(record: KeyValue, prefix: str) -> Entry:
    key = record.key.decode(errors="replace").removeprefix(prefix)
    return Entry(key, record.value, record.mod_revision, record.create_revision, record.lease)


class _BoltFile:
    def __init__(self, content: mmap.mmap) -> None:
        self._content = content
        if len(content) < _META.size or _META.unpack_from(content)[0] != _MAGIC:
            raise ValueError("it has another format")
        self._page_size = _META.unpack_from(content)[1]
        metas = [_META.unpack_from(content, offset) for offset in (0, self._page_size)]
        _, _, root_page, page_count, _ = max(metas, key=lambda meta: meta[-1])
        if len(content) < page_count * self._page_size:
            raise ValueError("it is truncated")
        if len(content) % 512 == _DIGEST_BYTES:  # A snapshot ends with its digest.
            with memoryview(content) as view:
                if hashlib.sha256(view[:-_DIGEST_BYTES]).digest() != content[-_DIGEST_BYTES:]:
                    raise ValueError("its checksum does not match")
        self._buckets = dict(self._items(content, root_page * self._page_size))

    def bucket(self, name: bytes) -> Iterator[tuple[bytes, bytes]]:
        (root_page,) = _BUCKET.unpack_from(self._buckets[name])
        if root_page:
            return self._items(self._content, root_page * self._page_size)
        return self._items(self._buckets[name], _BUCKET.size)

    def _items(self, content: mmap.mmap | bytes, page_offset: int) -> Iterator[tuple[bytes, bytes]]:
        flags, count = _PAGE.unpack_from(content, page_offset)
        if flags not in (_BRANCH, _LEAF):
            raise ValueError(f"the page at byte {page_offset} is damaged")
        for index in range(count):
            element = page_offset + _PAGE.size + index * _LEAF_ELEMENT.size
            if flags == _BRANCH:
                (child,) = _BRANCH_ELEMENT.unpack_from(content, element)
                yield from self._items(content, child * self._page_size)
            else:
                offset, key_size, value_size = _LEAF_ELEMENT.unpack_from(content, element)
                key_end = element + offset + key_size
                yield content[element + offset : key_end], content[key_end : key_end + value_size]


def _current_keys(database: _BoltFile, prefix: str) -> Listing:
    records: dict[bytes, KeyValue] = {}
    revision = 0
    for revision_key, value in database.bucket(b"key"):
        revision = int.from_bytes(revision_key[:8])
        record = KeyValue.FromString(value)
        if len(revision_key) > _REVISION_BYTES:
            records.pop(record.key, None)
        elif record.key.startswith(prefix.encode()):
            records[record.key] = record
    return Listing(tuple(entry_of(records[key], prefix) for key in sorted(records)), revision, 0)
