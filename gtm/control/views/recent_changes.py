# SPDX-License-Identifier: Apache-2.0
"""Follows the end of the audit log, so that a manager knows the recent changes, also after a restart."""

import asyncio
from contextlib import suppress

from gtm.control.manager import Manager, wait_for_state
from gtm.control.writes import audit_log, audit_store
from gtm.control.writes.change_records import MAX_AGE_S, with_record, within_limits
from gtm.model.errors import StoreUnavailable
from gtm.model.recent_changes import ChangeRecord, RecentChange, decode_change_record
from gtm.runtime.waiting import until_tick_s
from gtm.store.ranges import read_range

_RECORDS_PER_READ = 32
_MAX_RECORDS_PER_REFRESH = 2048
_WATCHING_INTERVAL_S = 0.5
_IDLE_INTERVAL_S = 10.0
_MIN_PAUSE_S = 0.2


class RecentChangeLog:
    """One manager's view of the recent changes. It keeps its content while etcd is unreachable."""

    def __init__(self, manager: Manager) -> None:
        self._manager = manager
        self._by_record: dict[int, RecentChange] = {}
        self._head = audit_log.AuditLogHead()
        self._epoch = manager.world.position.epoch
        self._lock = asyncio.Lock()
        self.changes: tuple[RecentChange, ...] = ()
        """The changes, oldest first."""

    @property
    def has_open_requests(self) -> bool:
        """Whether a request to undo has no final verdict yet."""
        return any(each.has_open_request for each in self.changes)

    async def run(self) -> None:
        """Refresh after each change of resources, and often while a verdict is due, until cancelled."""
        while True:
            await self._follow_once()
            await asyncio.sleep(_MIN_PAUSE_S)

    async def _follow_once(self) -> None:
        manager = self._manager
        documents = manager.world.documents
        is_current = False
        if manager.connected and manager.ready:
            with suppress(StoreUnavailable):
                await self.refresh()
                is_current = True
        interval_s = _IDLE_INTERVAL_S if is_current and not self.has_open_requests else _WATCHING_INTERVAL_S
        await wait_for_state(
            manager, lambda world: world.documents is not documents, until_tick_s(interval_s)
        )

    async def refresh(self) -> tuple[RecentChange, ...]:
        """Read the records that were appended since the last call. Raises StoreUnavailable."""
        async with self._lock:
            world = self._manager.world
            head = await audit_store.read_head(self._manager.store)
            # After a restore, the same numbers may belong to other records.
            is_same_log = (
                world.position.epoch == self._epoch and head.last_sequence >= self._head.last_sequence
            )
            changes = self._by_record if is_same_log else {}
            known = self._head.last_sequence if is_same_log else 0
            for record, revision in await self._read_back(head.last_sequence, known, world.clock - MAX_AGE_S):
                changes = with_record(changes, record, revision)
            self._by_record = within_limits(changes, world.clock)
            self._head, self._epoch = head, world.position.epoch
            self.changes = tuple(self._by_record.values())
            return self.changes

    async def _read_back(self, last: int, known: int, since: float) -> list[tuple[ChangeRecord, int]]:
        """Return the records after `known` with their revisions, back to about the plan time `since`."""
        records: list[tuple[ChangeRecord, int]] = []
        first = max(known, last - _MAX_RECORDS_PER_REFRESH) + 1
        for end in range(last + 1, first, -_RECORDS_PER_READ):
            start_key = audit_log.key_of(max(first, end - _RECORDS_PER_READ))
            entries = await read_range(
                self._manager.store, start_key, audit_log.key_of(end), _RECORDS_PER_READ
            )
            page = [
                (record, entry.mod_revision)
                for entry in entries
                if (record := decode_change_record(entry.value))
            ]
            records[:0] = page
            if page and all(record.plan_time < since for record, _ in page):
                break
        return records
