# SPDX-License-Identifier: Apache-2.0
"""Verify the audit log's hash chain in small steps, and prune the log to its limits.

Each check reads the records that were appended since the last one, and one slice of older keys. The slices
move from the newest record to the oldest and then start again. A value is read again only if its revision
changed, so a check costs the same for a short log and a long one. The log is never repaired.
"""

import asyncio
import random
from dataclasses import dataclass

import msgspec
import structlog

from gtm.api.settings import RetentionSettings
from gtm.control.writes import audit_log, audit_store
from gtm.manager.tasks.retention import (
    DELETES_PER_TRANSACTION,
    DrillRetention,
    count_kept,
    remove_expired_overrides,
)
from gtm.model.errors import StaleWrite, StoreUnavailable
from gtm.runtime.retry import Backoff
from gtm.store import keys
from gtm.store.follower import Follower
from gtm.store.protocol import Compare, Delete, Entry, Put, Store
from gtm.store.ranges import read_entry, read_values

KEYS_PER_CHECK = 1000
BYTES_PER_CHECK = 1024 * 1024
_PRUNE_TRANSACTIONS_PER_CHECK = 20
_log = structlog.get_logger()


@dataclass(frozen=True, slots=True)
class _AuditRecordSizeAndLink:
    mod_revision: int
    size_bytes: int
    chain_link: audit_log.AuditRecordLink


class AuditWatch:
    """Checks and prunes the audit log in one manager. `chain_errors` describes each break in the chain."""

    def __init__(
        self,
        store: Store,
        follower: Follower,
        *,
        check_interval_s: float = 10.0,
        retention: RetentionSettings | None = None,
    ) -> None:
        self._store = store
        self._follower = follower
        self._check_interval_s = check_interval_s
        self._retention = retention or RetentionSettings()
        self.chain_errors: tuple[str, ...] = ()
        self._reset()

    def _reset(self) -> None:
        self._epoch = self._follower.world.position.epoch
        self._drill_retention = DrillRetention(self._store, self._retention)
        self._records: dict[str, _AuditRecordSizeAndLink] = {}
        self._newest_sequence: int | None = None
        self._cursor = 0
        """The next slice ends before this record; 0 starts a new pass."""
        self._has_full_pass = False
        """Whether a pass has reached the oldest record."""

    async def run(self) -> None:
        """Check and prune until cancelled. `chain_errors` keeps its value while etcd is unreachable."""
        backoff = Backoff(self._check_interval_s, 6 * self._check_interval_s)
        while True:
            if self._follower.connected:
                try:
                    await self.step()
                    backoff.reset()
                except StoreUnavailable as error:
                    _log.warning("audit_check_failed", error=str(error))
                    await backoff.wait()
                    continue
            await asyncio.sleep(random.uniform(0.5, 1.0) * self._check_interval_s)  # noqa: S311 - spreads managers

    async def step(self) -> bool:
        """Check once, then apply every retention limit. Return True if no backlog is left."""
        await self.check()
        try:
            pruned = await self._prune()
            drills_pruned = await self._drill_retention.prune()
            await remove_expired_overrides(self._store, self._follower.world, self._retention)
        except StaleWrite:
            return False  # another manager pruned first
        return self._has_full_pass and pruned and drills_pruned

    async def check(self) -> None:
        """Check once and update `chain_errors`. Never writes."""
        if self._epoch != self._follower.world.position.epoch:
            self._reset()  # etcd was restored, so revisions no longer identify values
        checkpoint = await read_entry(self._store, keys.AUDIT_CHECKPOINT)
        head = await self._read_new_records()
        first_sequence = await audit_store.first_sequence(self._store)
        await self._read_slice(first_sequence)
        if checkpoint != await read_entry(self._store, keys.AUDIT_CHECKPOINT):
            return  # another manager pruned meanwhile, which would look like missing records
        self._records = {
            key: record
            for key, record in self._records.items()
            if not 0 < audit_log.sequence_of(key) < first_sequence
        }
        links = {key: record.chain_link for key, record in self._records.items()}
        checkpoint_value = checkpoint.value if checkpoint else None
        errors = audit_log.check_start(
            checkpoint_value, first_sequence, links.get(audit_log.key_of(first_sequence))
        )
        errors += await asyncio.to_thread(audit_log.check_links, links, head)
        if new_errors := sorted(set(errors) - set(self.chain_errors)):
            _log.error("audit_chain_broken", count=len(new_errors), faults=new_errors[:20])
        self.chain_errors = tuple(errors)

    async def _read_new_records(self) -> bytes | None:
        """Read everything after the newest known record at one revision, and return the head's value."""
        if self._newest_sequence is None:
            self._newest_sequence = (await audit_store.read_head(self._store)).last_sequence
        start = audit_log.key_of(self._newest_sequence + 1)
        entries = {
            entry.key: entry for entry in (await self._store.list(audit_store.PREFIX, start=start)).entries
        }
        head = entries.pop(audit_log.HEAD, None)
        self._records = {key: record for key, record in self._records.items() if key < start}
        self._records |= {key: _summarize(entry) for key, entry in entries.items()}
        self._newest_sequence = max([self._newest_sequence, *map(audit_log.sequence_of, entries)])
        if audit_log.key_of(self._newest_sequence) not in self._records:
            # At the start, or after the end of the log was cut off, continue from where the log ends.
            self._newest_sequence = min(
                self._newest_sequence, (await audit_store.read_head(self._store)).last_sequence
            )
            if self._cursor > self._newest_sequence + 1:
                self._cursor = 0
        return head.value if head else None

    async def _read_slice(self, oldest_stored_sequence: int) -> None:
        cursor = self._cursor or (self._newest_sequence or 0) + 1
        listed = await audit_store.keys_before(self._store, cursor, KEYS_PER_CHECK, oldest_stored_sequence)
        unchanged = {
            entry.key: record
            for entry in listed
            if (record := self._records.get(entry.key)) and record.mod_revision == entry.mod_revision
        }
        records = dict(unchanged)
        bytes_read = 0
        start = listed[0].key if len(listed) == KEYS_PER_CHECK else ""
        async for reached_key, chunk in read_values(self._store, listed, keys_to_skip=unchanged):
            records |= {entry.key: _summarize(entry) for entry in chunk}
            bytes_read += sum(len(entry.value) for entry in chunk)
            if bytes_read >= BYTES_PER_CHECK and reached_key != listed[0].key:
                start = reached_key
                break
        end = audit_log.key_of(cursor)
        self._records = {key: record for key, record in self._records.items() if not start <= key < end}
        records = {key: record for key, record in records.items() if key >= start}
        self._records |= records
        self._cursor = min(filter(None, map(audit_log.sequence_of, records)), default=0) if start else 0
        self._has_full_pass |= not start

    async def _prune(self) -> bool:
        """Delete the oldest records beyond the limits. Return False if more are left for the next check.

        The limits apply to records that were read, never to their numbers, so a forged head prunes nothing.
        """
        newest_first = sorted((key for key in self._records if audit_log.sequence_of(key)), reverse=True)
        sizes = [self._records[key].size_bytes for key in newest_first]
        keep_count = count_kept(sizes, self._retention.audit_records, self._retention.audit_bytes)
        if keep_count == len(newest_first):
            return True
        for key in newest_first[keep_count + 1 :]:  # one record beyond the limits is enough to go on pruning
            del self._records[key]
        if self._cursor <= audit_log.sequence_of(newest_first[keep_count]):
            self._cursor = 0
        # Fails if etcd was restored after these records were read.
        unchanged = Compare(newest_first[0], self._records[newest_first[0]].mod_revision)
        for _ in range(_PRUNE_TRANSACTIONS_PER_CHECK):
            if not await self._delete_oldest(newest_first[keep_count - 1], unchanged):
                return True
        return False

    async def _delete_oldest(self, first_kept_key: str, precondition: Compare) -> bool:
        """Delete one batch and move the checkpoint in the same transaction. Return False if none was left."""
        store = self._store
        stored_checkpoint = await read_entry(store, keys.AUDIT_CHECKPOINT)
        oldest = await store.list(audit_store.PREFIX, limit=DELETES_PER_TRANSACTION, keys_only=True)
        batch = [entry for entry in oldest.entries if entry.key < first_kept_key]
        if not batch:
            return False
        operations: list[Put | Delete] = [Delete(entry.key) for entry in batch]
        if numbered := [entry.key for entry in batch if audit_log.sequence_of(entry.key)]:
            last = await read_entry(store, numbered[-1])
            if not last:
                raise StaleWrite(f"{numbered[-1]}: was pruned by another manager")
            checkpoint = audit_log.AuditPruneCheckpoint(
                audit_log.sequence_of(last.key), audit_log.link_of(last.value).digest
            )
            operations.append(Put(keys.AUDIT_CHECKPOINT, msgspec.json.encode(checkpoint)))
        await store.commit(
            [
                Compare(keys.AUDIT_CHECKPOINT, stored_checkpoint.mod_revision if stored_checkpoint else 0),
                precondition,
            ],
            operations,
        )
        for entry in batch:
            self._records.pop(entry.key, None)
        _log.info("audit_records_pruned", first=batch[0].key, last=batch[-1].key)
        return True


def _summarize(entry: Entry) -> _AuditRecordSizeAndLink:
    return _AuditRecordSizeAndLink(entry.mod_revision, len(entry.value), audit_log.link_of(entry.value))
