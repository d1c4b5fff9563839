# SPDX-License-Identifier: Apache-2.0
"""An in-memory store for simulations, forecasts and tests, and the base of gtm.store.sqlite.

Implements gtm.store.protocol, and can simulate compaction, connection loss and a restore from backup.
"""

import asyncio
from bisect import bisect_left, insort
from collections.abc import AsyncGenerator, Sequence
from dataclasses import replace
from itertools import count

from gtm.model.errors import StaleWrite, StoreUnavailable
from gtm.store.protocol import (
    Committed,
    Compare,
    Delete,
    DeletePrefix,
    Entry,
    Listing,
    Member,
    Put,
    RevisionBatch,
    StoreKeyChange,
    WriteOperation,
    reject_conflicting_operations,
)


class MemoryStore:
    """An in-process Store. Followers wake on every commit, and leases expire by the event loop's clock."""

    def __init__(self, cluster_id: int = 1) -> None:
        self._cluster_id = cluster_id
        self._entries: dict[str, Entry] = {}
        self._keys: list[str] = []  # sorted, so that a listing costs only what it covers
        self._revision = 1
        self._history: list[RevisionBatch] = []
        self._compacted_revision = 0
        self._restore_count = 0
        self._leases: dict[int, tuple[int, asyncio.TimerHandle]] = {}
        self._lease_ids = count(1)
        self._interrupted = False
        self._closed = False
        self._wake = asyncio.Event()

    async def list(
        self,
        prefix: str = "",
        *,
        start: str = "",
        limit: int = 0,
        limit_from_end: bool = False,
        keys_only: bool = False,
        skip_prefixes: Sequence[str] = (),
    ) -> Listing:
        self._require_reachable()
        keys = self._range(prefix, start, skip_prefixes)
        if limit:
            keys = keys[-limit:] if limit_from_end else keys[:limit]
        entries = [self._entries[key] for key in keys]
        if keys_only:
            entries = [
                Entry(entry.key, b"", entry.mod_revision, entry.create_revision, entry.lease)
                for entry in entries
            ]
        return Listing(tuple(entries), self._revision, self._cluster_id)

    async def follow(
        self, prefix: str = "", after_revision: int | None = None, *, skip_prefixes: Sequence[str] = ()
    ) -> AsyncGenerator[Listing | RevisionBatch]:
        last_revision = after_revision
        restore_count = self._restore_count
        while not self._closed:
            wake = self._wake
            if self._interrupted:
                await wake.wait()
                continue
            if (
                last_revision is None
                or last_revision < self._compacted_revision
                or last_revision > self._revision
                or restore_count != self._restore_count
            ):
                listing = replace(
                    self._listing(prefix, skip_prefixes),
                    history_regressed=restore_count != self._restore_count,
                )
                last_revision = listing.revision
                restore_count = self._restore_count
                yield listing
                continue
            batch = self._next_batch(last_revision, prefix)
            if batch is None:
                await wake.wait()
                continue
            last_revision = batch.revision
            yield batch

    async def commit(self, compares: Sequence[Compare], operations: Sequence[WriteOperation]) -> Committed:
        reject_conflicting_operations(operations)
        self._require_reachable()
        for compare in compares:
            entry = self._entries.get(compare.key)
            if (entry.mod_revision if entry else 0) != compare.mod_revision:
                raise StaleWrite(f"{compare.key}: changed by a concurrent write; read again and retry")
        unknown_leases = {
            operation.lease_id
            for operation in operations
            if isinstance(operation, Put) and operation.lease_id
        } - self._leases.keys()
        if unknown_leases:
            raise StaleWrite(f"lease {min(unknown_leases)} has expired; request a new lease and retry")
        self._apply(operations)
        return Committed(self._revision, self._cluster_id)

    async def grant(self, ttl_s: int) -> int:
        self._require_reachable()
        lease = next(self._lease_ids)
        self._leases[lease] = (ttl_s, self._timer(lease, ttl_s))
        return lease

    async def keep_alive(self, lease: int) -> bool:
        self._require_reachable()
        if lease not in self._leases:
            return False
        ttl_s, timer = self._leases[lease]
        timer.cancel()
        self._leases[lease] = (ttl_s, self._timer(lease, ttl_s))
        return True

    async def revoke(self, lease: int) -> None:
        self._require_reachable()
        self._expire(lease)

    async def members(self) -> tuple[Member, ...]:
        self._require_reachable()
        return ()

    def silent_s(self) -> float:
        return 0.0

    def reachable(self) -> bool:
        return not (self._interrupted or self._closed)

    async def close(self) -> None:
        self._closed = True
        for _, timer in self._leases.values():
            timer.cancel()
        self._leases.clear()
        self._notify()

    def interrupt(self) -> None:
        """Simulate an outage: calls raise StoreUnavailable and followers receive nothing."""
        self._interrupted = True

    def resume(self) -> None:
        """End an interruption; followers catch up."""
        self._interrupted = False
        self._notify()

    def compact(self, revision: int | None = None) -> None:
        """Forget history up to a revision (default: all); followers that need it get a Listing."""
        self._compacted_revision = self._revision if revision is None else revision
        self._history = [batch for batch in self._history if batch.revision > self._compacted_revision]
        self._notify()

    def replace(self, listing: Listing) -> None:
        """Simulate a restore: take the entries, revision and cluster ID from `listing`."""
        self._entries = {entry.key: entry for entry in listing.entries}
        self._keys = sorted(self._entries)
        self._revision = self._compacted_revision = listing.revision
        self._cluster_id = listing.cluster_id
        self._history.clear()
        self._restore_count += 1
        self._notify()

    def _require_reachable(self) -> None:
        if not self.reachable():
            raise StoreUnavailable("the in-memory store is interrupted or closed")

    def _listing(self, prefix: str, skip_prefixes: Sequence[str]) -> Listing:
        entries = tuple(self._entries[key] for key in self._range(prefix, skip_prefixes=skip_prefixes))
        return Listing(entries, self._revision, self._cluster_id)

    def _range(self, prefix: str, start_key: str = "", skip_prefixes: Sequence[str] = ()) -> Sequence[str]:
        low = bisect_left(self._keys, max(prefix, start_key))
        high = bisect_left(self._keys, True, low, key=lambda key: not key.startswith(prefix))
        keys = self._keys[low:high]
        skipped = tuple(skip_prefixes)
        return [key for key in keys if not key.startswith(skipped)] if skipped else keys

    def _next_batch(self, after_revision: int, prefix: str) -> RevisionBatch | None:
        for batch in self._history[max(0, len(self._history) - (self._revision - after_revision)) :]:
            changes = tuple(change for change in batch.changes if change.key.startswith(prefix))
            if batch.revision > after_revision and changes:
                return RevisionBatch(changes, batch.revision)
        return None

    def _apply(self, operations: Sequence[WriteOperation]) -> None:
        revision = self._revision + 1
        changes: list[StoreKeyChange] = []
        for operation in operations:
            match operation:
                case Put(key, value, lease):
                    existing = self._entries.get(key)
                    created = existing.create_revision if existing else revision
                    if existing is None:
                        insort(self._keys, key)
                    self._entries[key] = Entry(key, value, revision, created, lease)
                    changes.append(StoreKeyChange(key, value, revision))
                case Delete(key):
                    if key in self._entries:
                        changes.append(self._remove(key, revision))
                case DeletePrefix(prefix):
                    changes += [self._remove(key, revision) for key in self._range(prefix)]
        if changes:
            self._revision = revision
            self._record(RevisionBatch(tuple(changes), revision))
            self._notify()

    def _remove(self, key: str, revision: int) -> StoreKeyChange:
        del self._entries[key], self._keys[bisect_left(self._keys, key)]
        return StoreKeyChange(key, None, revision)

    def _record(self, batch: RevisionBatch) -> None:
        self._history.append(batch)

    def _timer(self, lease_id: int, ttl_s: int) -> asyncio.TimerHandle:
        return asyncio.get_running_loop().call_later(ttl_s, self._expire, lease_id)

    def _expire(self, lease_id: int) -> None:
        _, timer = self._leases.pop(lease_id, (0, None))
        if timer is not None:
            timer.cancel()
        self._apply(
            [Delete(entry.key) for entry in self._entries.values() if lease_id and entry.lease == lease_id]
        )

    def _notify(self) -> None:
        self._wake.set()
        self._wake = asyncio.Event()
