# SPDX-License-Identifier: Apache-2.0
"""Stages a bulk change, copies it to `config/`, and collects its garbage (ADR 0035).

The caller commits the change, together with its audit record. From then on any process that may write
`config/` can finish it, and several may do so at once.
"""

import asyncio
import uuid
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass

import msgspec
import structlog
from msgspec.structs import replace

from gtm.model.errors import RecordError, StaleWrite, StoreUnavailable
from gtm.runtime.waiting import cancel_and_wait
from gtm.store import codec, keys
from gtm.store.bulk import stored_format
from gtm.store.bulk.stored_format import (
    DATA,
    LEASES,
    MANIFESTS,
    META,
    PENDING,
    UNDO,
    WORK,
    BulkChangeLayout,
    BulkChangeManifest,
    PendingBulkChange,
    StoreKeyWrite,
    UndoEntry,
)
from gtm.store.codec import DeletionApproval
from gtm.store.protocol import Compare, Delete, DeletePrefix, Entry, Put, Store, WriteOperation
from gtm.store.ranges import read_entry

LEASE_S = 15
"""After a writer has been gone this long, another manager finishes or removes its change."""
UNDO_CHANGES = 50
UNDO_BYTES = 32 * 1024 * 1024
"""Rollback data is kept for the latest bulk changes within both limits, and always for the very latest."""

FractionDoneCallback = Callable[[float], None]
"""Receives the fraction of the work that is done, from 0 to 1."""

_log = structlog.get_logger()


def no_progress(_fraction: float) -> None:
    """Discard progress."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StagedChange:
    """A staged change. One transaction with `commit_compares` and `commit_operations` commits it."""

    change_id: str
    commit_compares: Sequence[Compare]
    commit_operations: Sequence[Put]


@asynccontextmanager
async def stage(
    store: Store,
    writes: Sequence[StoreKeyWrite],
    previous_entries: Sequence[UndoEntry],
    *,
    deletion_approver_and_reason: tuple[str, str] | None = None,
    on_progress: FractionDoneCallback = no_progress,
) -> AsyncIterator[StagedChange]:
    """Stage a change, and protect it from garbage collection until the block ends.

    Raises RecordError if etcd's limits are too low for its steps, StaleWrite if the lease is lost, and
    StoreUnavailable.
    """
    change_id = uuid.uuid4().hex[:16]
    layout = await asyncio.to_thread(stored_format.lay_out, change_id, writes, previous_entries)
    pending = Put(
        PENDING,
        msgspec.json.encode(
            PendingBulkChange(
                id=change_id, steps=len(layout.writes_per_step), confirm_as=deletion_approver_and_reason
            )
        ),
    )
    await _check_limits(store, layout, pending)
    lease_id = await store.grant(LEASE_S)
    renewal = asyncio.create_task(_keep_lease_alive(store, lease_id))
    try:
        claim = [Put(LEASES + change_id, b"", lease_id), _put_manifest(change_id, layout.manifest)]
        claimed = await store.commit([Compare(LEASES + change_id, 0)], claim)
        lease_exists = Compare(LEASES + change_id, claimed.revision)
        batches = list(stored_format.batches((put.key, put.value) for put in layout.staging_puts))
        for number, batch in enumerate(batches, start=1):
            # The second compare lets the store repeat the write safely after a timeout.
            await store.commit([lease_exists, Compare(batch[0][0], 0)], _operations(batch))
            on_progress(number / len(batches))
        committed = _put_manifest(change_id, replace(layout.manifest, committed=True))
        yield StagedChange(
            change_id=change_id,
            commit_compares=[lease_exists, Compare(PENDING, 0)],
            commit_operations=[pending, committed],
        )
    finally:
        await cancel_and_wait(renewal)
        with suppress(StoreUnavailable):
            await store.revoke(lease_id)


async def _check_limits(store: Store, layout: BulkChangeLayout, pending_marker: Put) -> None:
    """Have etcd check the largest steps, so that it cannot reject one after the change is committed.

    etcd checks the size of a transaction before its compares, and no key has revision 1.
    """
    for step in (
        max(layout.writes_per_step, key=len),
        max(layout.writes_per_step, key=stored_format.size_of),
    ):
        with suppress(StaleWrite):
            await store.commit([Compare(PENDING, 1)], [*_operations(step), pending_marker])


async def _keep_lease_alive(store: Store, lease_id: int) -> None:
    while True:
        await asyncio.sleep(LEASE_S / 5)
        with suppress(StoreUnavailable):
            await store.keep_alive(lease_id)


async def finish(store: Store, on_progress: FractionDoneCallback = no_progress) -> int:
    """Finish the pending change, if there is one. Returns a revision at which it is in effect.

    Raises StoreUnavailable.
    """
    while True:
        listing = await store.list(PENDING)
        if not listing.entries:
            return listing.revision
        with suppress(StaleWrite):  # another process did this step
            return await _copy_pending_steps(store, listing.entries[0], on_progress)


async def _copy_pending_steps(store: Store, pending_marker: Entry, on_progress: FractionDoneCallback) -> int:
    pending = stored_format.read_json(pending_marker.value, PendingBulkChange)
    revision = pending_marker.mod_revision
    if pending is None:
        return await _abandon(store, revision, f"{PENDING} is damaged")
    while not pending.copied:
        key = stored_format.step_key(pending.id, pending.steps_done)
        entries = (await store.list(key)).entries
        try:
            writes = stored_format.read_step(entries[0].value if entries else b"")
        except RecordError as error:
            return await _abandon(store, revision, f"{key}: {error}")
        pending = replace(
            pending, steps_done=pending.steps_done + 1, keys_done=pending.keys_done + len(writes)
        )
        step = [*_operations(writes), Put(PENDING, msgspec.json.encode(pending))]
        revision = (await store.commit([Compare(PENDING, revision)], step)).revision
        on_progress(pending.steps_done / pending.steps)
    final_operations: list[WriteOperation] = [
        Delete(PENDING),
        DeletePrefix(f"{WORK}{pending.id}/"),
        Put(stored_format.end_key(pending.id), str(revision).encode()),
    ]
    if pending.confirm_as is not None:  # for followers that list the keys instead of seeing the last step
        owner, reason = pending.confirm_as
        final_operations.append(
            Put(keys.CONFIRM, codec.encode(DeletionApproval(owner=owner, reason=reason, at=revision)))
        )
    await store.commit([Compare(PENDING, revision)], final_operations)
    return revision


async def _abandon(store: Store, pending_marker_revision: int, reason: str) -> int:
    """Give up a change whose staged data was damaged from outside; it would block all later changes."""
    removed = await store.commit([Compare(PENDING, pending_marker_revision)], [Delete(PENDING)])
    _log.error("bulk_change_abandoned", reason=reason, remedy="it is partly applied; apply it again")
    return removed.revision


async def read_undo(store: Store, change_id: str) -> tuple[list[UndoEntry], int]:
    """The state before a finished change, and the revision of its last step.

    Raises RecordError if the rollback data has expired or is damaged.
    """
    entries = {entry.key: entry for entry in (await store.list(f"{UNDO}{change_id}/")).entries}
    end_entry = entries.get(stored_format.end_key(change_id))
    if end_entry is None or not end_entry.value.isdigit():
        raise RecordError("this bulk change has not finished, or its rollback data has expired")
    chunks = {key: entry.value for key, entry in entries.items()}
    prefix = stored_format.undo_prefix(change_id)
    revision = min(
        int(end_entry.value), end_entry.mod_revision
    )  # after a copy, the value is another etcd's revision
    return await asyncio.to_thread(stored_format.read_previous, prefix, chunks), revision


async def last_end_revision(store: Store) -> int:
    """Return a revision at which every finished bulk change is in effect, or 0 if there is none."""
    manifests = _manifests_by_change((await store.list(MANIFESTS)).entries).items()
    committed = [(revision, change_id) for change_id, (manifest, revision) in manifests if manifest.committed]
    if not committed:
        return 0
    # A manifest is committed or collected only after all other committed changes have ended.
    revision, change_id = max(committed)
    end_entry = await read_entry(store, stored_format.end_key(change_id))
    return max(revision, end_entry.mod_revision if end_entry else 0)


async def undoable_ids(store: Store) -> set[str]:
    """The bulk changes that still have rollback data."""
    manifests = _manifests_by_change((await store.list(MANIFESTS)).entries)
    return {
        change_id
        for change_id, (manifest, _) in manifests.items()
        if manifest.committed and manifest.undo_bytes
    }


async def recover(store: Store, max_undoable_changes: int = UNDO_CHANGES) -> None:
    """Finish a change whose writer is gone, and delete the data that nothing needs.

    Raises StoreUnavailable.
    """
    entries = {entry.key: entry for entry in (await store.list(META)).entries}
    if PENDING in entries:
        pending = stored_format.read_json(entries[PENDING].value, PendingBulkChange)
        if pending is not None and LEASES + pending.id in entries:
            return
        await finish(store)
        _log.warning("bulk_change_recovered", change=pending.id if pending else "")
    committed_count = undo_bytes = 0
    for change_id, (manifest, revision) in _manifests_by_change(list(entries.values())).items():
        if manifest.committed:
            committed_count += 1
            undo_bytes += manifest.undo_bytes
        if LEASES + change_id not in entries:
            keep_undo = committed_count == 1 or (
                committed_count <= max_undoable_changes and undo_bytes <= UNDO_BYTES
            )
            with suppress(StaleWrite):  # the next run looks again
                await _collect_garbage(store, change_id, manifest, revision, keep_undo=keep_undo)


async def _collect_garbage(
    store: Store, change_id: str, manifest: BulkChangeManifest, manifest_revision: int, *, keep_undo: bool
) -> None:
    """Delete what one change no longer needs. A pointer that was overwritten never comes back."""
    chunked = manifest.chunked.items() if manifest.committed else ()
    unused = [key for key, prefix in chunked if not await _points_to(store, key, prefix)]
    unused = unused[: stored_format.BATCH_OPERATIONS]
    remaining = replace(
        manifest,
        undo_bytes=manifest.undo_bytes if keep_undo and manifest.committed else 0,
        chunked={key: prefix for key, prefix in chunked if key not in unused},
    )
    operations: list[WriteOperation]
    if not remaining.undo_bytes and not remaining.chunked:
        operations = [DeletePrefix(f"{area}{change_id}/") for area in (WORK, UNDO, DATA)]
        operations.append(Delete(MANIFESTS + change_id))
    elif remaining != manifest:
        operations = [DeletePrefix(manifest.chunked[key]) for key in unused]
        if not remaining.undo_bytes:
            operations.append(DeletePrefix(f"{UNDO}{change_id}/"))
        operations.append(_put_manifest(change_id, remaining))
    else:
        return
    await store.commit([Compare(MANIFESTS + change_id, manifest_revision), Compare(PENDING, 0)], operations)


async def _points_to(store: Store, resource_key: str, chunk_prefix: str) -> bool:
    entries = (await store.list(resource_key, limit=1)).entries
    pointer = (
        stored_format.read_pointer(entries[0].value) if entries and entries[0].key == resource_key else None
    )
    return pointer is not None and pointer.prefix == chunk_prefix


def _manifests_by_change(bulk_meta_entries: Sequence[Entry]) -> dict[str, tuple[BulkChangeManifest, int]]:
    """The manifests with their revisions, by change, the latest change first."""
    return {
        entry.key.removeprefix(MANIFESTS): (manifest, entry.mod_revision)
        for entry in sorted(bulk_meta_entries, key=lambda entry: -entry.create_revision)
        if entry.key.startswith(MANIFESTS)
        and (manifest := stored_format.read_json(entry.value, BulkChangeManifest))
    }


def _put_manifest(change_id: str, manifest: BulkChangeManifest) -> Put:
    return Put(MANIFESTS + change_id, msgspec.json.encode(manifest))


def _operations(writes: Sequence[StoreKeyWrite]) -> list[Put | Delete]:
    return [Delete(key) if value is None else Put(key, value) for key, value in writes]
