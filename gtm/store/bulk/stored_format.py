# SPDX-License-Identifier: Apache-2.0
"""The stored format of bulk changes, which are too large for one etcd transaction (ADR 0035).

Pure. gtm.store.bulk.staging writes this format and gtm.store.bulk.view reads it.
"""

import hashlib
import zlib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

import msgspec

from gtm.model.errors import RecordError
from gtm.model.ids import StoreKey
from gtm.store.protocol import Put

META = "bulk/meta/"
"""The small keys that describe all bulk changes. One listing of this prefix is a consistent inventory."""
PENDING = META + "pending"
"""The [bulk change](docs/adr/0035-bulk-changes.md) that is being copied to `config/`, and its progress.

Writer: API, managers
Lifetime: Until the change ends
"""
LEASES = META + "lease/"
"""An empty key for each bulk change that is being staged.

Writer: API
Lifetime: A lease
"""
MANIFESTS = META + "manifest/"
"""The data that each bulk change owns.

Writer: API, managers
Lifetime: That of the change's other data
"""
WORK = "bulk/work/"
"""The staged steps of a bulk change, and the previous values.

Writer: API
Lifetime: Until the change ends
"""
UNDO = "bulk/undo/"
"""The values before a bulk change, for `gtm rollback`.

Writer: API, managers
Lifetime: The last 50 bulk changes, up to 32 MiB
"""
DATA = "bulk/data/"
"""The chunks of a resource above 1.5 MB.

Writer: API
Lifetime: Until the resource changes
"""

MAX_INLINE_BYTES = 1_500_000
"""Larger resources are stored in chunks. By default etcd accepts 1,572,864 bytes per request."""
CHUNK_BYTES = 512 * 1024
BATCH_OPERATIONS = 120
"""By default etcd accepts 128 operations per transaction."""

_POINTER_START = b'{"storedInChunksNeedsNewerGtm":'

StoreKeyWrite = tuple[str, bytes | None]
"""A key and its new value. None deletes the key."""

DeletionApproverAndReason = tuple[str, str]
"""The user who confirms a mass deletion, and the reason."""
ChunkKeyPrefix = str
"""The common prefix of the store keys that hold one resource's chunks."""


class PendingBulkChange(msgspec.Struct, frozen=True, kw_only=True):
    """The bulk change that is committed and is being copied to `config/`, one step per transaction."""

    id: str
    """The ID of the bulk change."""
    steps: int
    """The total number of steps in the change."""
    steps_done: int = 0
    keys_done: int = 0
    confirm_as: DeletionApproverAndReason | None = None
    """The owner and reason that confirm a mass deletion, if the change is one."""

    @property
    def copied(self) -> bool:
        """Whether every step is done, which makes the change take effect."""
        return self.steps_done >= self.steps


class BulkChangeManifest(msgspec.Struct, frozen=True, kw_only=True):
    """The data that one bulk change owns, for garbage collection."""

    committed: bool = False
    """Whether the change was committed. False while it is only staged."""
    undo_bytes: int = 0
    """The size of the change's rollback data, or 0 once that data has been deleted."""
    chunked: dict[StoreKey, ChunkKeyPrefix] = {}
    """The prefix of the chunks of each chunked resource, by the resource's key."""


class UndoEntry(msgspec.Struct, frozen=True, array_like=True):
    """One key before a bulk change. `value` is None if it was absent; `deleted` says what the change did."""

    key: str
    value: bytes | None
    mod_revision: int = 0
    create_revision: int = 0
    deleted: bool = False


class ChunkedValuePointer(msgspec.Struct, frozen=True, kw_only=True):
    """The value under `config/` of a chunked resource."""

    prefix: str = msgspec.field(name="storedInChunksNeedsNewerGtm")
    """The store key prefix of the resource's chunks."""
    sha256: str
    """The hex digest of the reassembled, uncompressed resource."""


@dataclass(frozen=True, slots=True, kw_only=True)
class BulkChangeLayout:
    """The keys that a bulk change stages, and the steps that it then copies to `config/`."""

    staging_puts: Sequence[Put]
    writes_per_step: Sequence[Sequence[StoreKeyWrite]]
    manifest: BulkChangeManifest


def step_key(change_id: str, step_number: int) -> str:
    return f"{WORK}{change_id}/step/{step_number:06d}"


def pending_previous_prefix(change_id: str) -> str:
    """The previous values that a follower reads if it starts while the change is pending."""
    return f"{WORK}{change_id}/previous/"


def undo_prefix(change_id: str) -> str:
    """The previous values that are kept for `gtm rollback`."""
    return f"{UNDO}{change_id}/previous/"


def end_key(change_id: str) -> str:
    """The key that holds the revision of the change's last step."""
    return f"{UNDO}{change_id}/end"


def lay_out(
    change_id: str, writes: Sequence[StoreKeyWrite], previous_entries: Sequence[UndoEntry]
) -> BulkChangeLayout:
    """Split a change into steps and chunks.

    `previous_entries` has the same keys as `writes`, in the same order.
    """
    staged: list[Put] = []
    chunked: dict[str, str] = {}
    stored: list[StoreKeyWrite] = []
    for key, value in writes:
        if value is None or len(value) <= MAX_INLINE_BYTES:
            stored.append((key, value))
            continue
        prefix = chunked[key] = f"{DATA}{change_id}/{len(chunked)}/"
        staged += _chunks(prefix, zlib.compress(value, 3))
        pointer = ChunkedValuePointer(prefix=prefix, sha256=hashlib.sha256(value).hexdigest())
        stored.append((key, msgspec.json.encode(pointer)))
    steps = list(batches(stored))
    staged += (
        Put(step_key(change_id, number), _pack_and_compress(step)) for number, step in enumerate(steps)
    )
    undo = _pack_and_compress(previous_entries)
    staged += [*_chunks(pending_previous_prefix(change_id), undo), *_chunks(undo_prefix(change_id), undo)]
    return BulkChangeLayout(
        staging_puts=staged,
        writes_per_step=steps,
        manifest=BulkChangeManifest(undo_bytes=len(undo), chunked=chunked),
    )


def batches(writes: Iterable[StoreKeyWrite]) -> Iterator[list[StoreKeyWrite]]:
    """Group writes, in order, into transactions that are short enough not to delay other writers."""
    batch: list[StoreKeyWrite] = []
    size_bytes = 0
    for write in writes:
        if batch and (len(batch) == BATCH_OPERATIONS or size_bytes + size_of([write]) > CHUNK_BYTES):
            yield batch
            batch = []
            size_bytes = 0
        batch.append(write)
        size_bytes += size_of([write])
    if batch:
        yield batch


def size_of(writes: Iterable[StoreKeyWrite]) -> int:
    return sum(len(key) + len(value or b"") for key, value in writes)


def read_json[Record](stored_value: bytes, record_type: type[Record]) -> Record | None:
    """Decode a small record. Returns None if it is damaged."""
    try:
        return msgspec.json.decode(stored_value, type=record_type)
    except msgspec.DecodeError, UnicodeDecodeError:
        return None


def read_pointer(stored_value: bytes) -> ChunkedValuePointer | None:
    """The pointer in a value under `config/`, or None if the value is the resource itself."""
    return read_json(stored_value, ChunkedValuePointer) if stored_value.startswith(_POINTER_START) else None


def read_chunked(pointer: ChunkedValuePointer, chunk_by_key: Mapping[str, bytes]) -> bytes:
    """Reassemble a chunked resource. Raises RecordError if chunks are missing or damaged."""
    value = _decompress(_join(pointer.prefix, chunk_by_key))
    if hashlib.sha256(value).hexdigest() != pointer.sha256:
        raise RecordError("the checksum of the chunks is wrong")
    return value


def read_step(stored_value: bytes) -> list[StoreKeyWrite]:
    """The writes of one step. Raises RecordError."""
    return _decompress_and_unpack(stored_value, list[StoreKeyWrite])


def read_previous(prefix: str, chunk_by_key: Mapping[str, bytes]) -> list[UndoEntry]:
    """The previous values that are stored under a prefix. Raises RecordError."""
    return _decompress_and_unpack(_join(prefix, chunk_by_key), list[UndoEntry])


def _chunks(prefix: str, data: bytes) -> list[Put]:
    starts = range(0, len(data), CHUNK_BYTES)
    return [
        Put(f"{prefix}{number:06d}", data[start : start + CHUNK_BYTES]) for number, start in enumerate(starts)
    ]


def _join(prefix: str, chunk_by_key: Mapping[str, bytes]) -> bytes:
    return b"".join(
        chunk_by_key[key] for key in sorted(key for key in chunk_by_key if key.startswith(prefix))
    )


def _pack_and_compress(value: object) -> bytes:
    return zlib.compress(msgspec.msgpack.encode(value), 3)


def _decompress_and_unpack[Record](data: bytes, record_type: type[Record]) -> Record:
    try:
        return msgspec.msgpack.decode(_decompress(data), type=record_type)
    except msgspec.DecodeError as error:
        raise RecordError(f"the stored data is damaged: {error}") from error


def _decompress(data: bytes) -> bytes:
    try:
        return zlib.decompress(data)
    except zlib.error as error:
        raise RecordError(f"the stored data is missing or damaged: {error}") from error
