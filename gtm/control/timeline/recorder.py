# SPDX-License-Identifier: Apache-2.0
"""Writes the timeline. Every manager does this; compare-and-swap on the head picks one writer."""

import asyncio
import math
import time
from collections.abc import Callable, Sequence

import msgspec
from msgspec.structs import replace

from gtm.control.notify.conditions import FleetAlertConditions
from gtm.control.notify.records import decode, pack_condition_state, unpack_condition_state
from gtm.control.timeline.events import TimelineUpdate, event_ids_to_prune
from gtm.control.timeline.health import record_changes, record_stages
from gtm.control.timeline.operations import (
    AuditRecord,
    add_audit_record_to_timeline,
    record_overrides,
    record_rollouts,
)
from gtm.control.timeline.storage import EVENTS, HEAD, StoredTimeline, TimelineHead, TimelineReader
from gtm.control.writes import audit_log, audit_store
from gtm.drill.records import State, state_key
from gtm.model.plan import RoutingPlan
from gtm.model.world import World
from gtm.store.protocol import Compare, Delete, Put, Store
from gtm.store.ranges import read_entry

_AUDIT_RECORDS_PER_WRITE = 8
_DELETES_PER_WRITE = 64
_AUDIT_BACKFILL = 100
"""A new timeline starts with this many of the audit records that already exist."""
_NumberedAuditRecord = tuple[int, AuditRecord | None, State | None]
"""An audit record's number, the record unless it is unreadable, and its drill."""


class TimelineRecorder:
    """One manager's writer. `clock` returns Unix time."""

    def __init__(self, store: Store, clock: Callable[[], float] = time.time) -> None:
        self._store = store
        self._clock = clock
        self._reader = TimelineReader(store)
        self._caught_up_state: tuple[World, int] | None = None
        """The last state, and the audit log's revision, in which nothing was left to record."""

    def is_behind(self, world: World) -> bool:
        """Return whether `world` may have changes to record. Only `step` finds other audit records."""
        if self._caught_up_state is None:
            return True
        recorded = self._caught_up_state[0]
        return recorded.documents is not world.documents or not _same_timeline_inputs(recorded, world)

    async def step(self, world: World, plan: RoutingPlan) -> bool:
        """Write one transaction. Return False if nothing is new. Raises what the store raises."""
        listing = await self._store.list(audit_log.HEAD, keys_only=True)
        audit_revision = max((entry.mod_revision for entry in listing.entries), default=0)
        if self._caught_up_state and self._caught_up_state[1] == audit_revision and not self.is_behind(world):
            return False
        self._caught_up_state = None
        stored = await self._reader.read()
        if stored.head and world.position < stored.head.position:
            return False
        last_sequence = (await audit_store.read_head(self._store)).last_sequence
        head = stored.head or TimelineHead(
            position=world.position,
            audit_sequence=max(0, last_sequence - _AUDIT_BACKFILL),
            changes=pack_condition_state(FleetAlertConditions(plan_time=world.clock)),
        )
        if head.audit_sequence > last_sequence:  # the audit log was deleted, and its numbers start again
            head = replace(head, audit_sequence=0)
        audit_entries = await self._read_audit(head.audit_sequence, world)
        operations = await asyncio.to_thread(
            _operations, stored, head, audit_entries, world, plan, self._clock()
        )
        if operations:
            await self._store.commit([Compare(HEAD, stored.head_revision)], operations)
        elif audit_revision <= world.position.revision:
            self._caught_up_state = (world, audit_revision)
        return bool(operations)

    async def _read_audit(self, after_sequence: int, world: World) -> list[_NumberedAuditRecord]:
        """Return the next audit records whose changes `world` includes."""
        start = audit_log.key_of(after_sequence + 1)
        listing = await self._store.list(audit_store.PREFIX, start=start, limit=_AUDIT_RECORDS_PER_WRITE)
        audit_entries = []
        for entry in listing.entries:
            if entry.mod_revision > world.position.revision:
                break
            if sequence := audit_log.sequence_of(entry.key):
                record = decode(entry, AuditRecord)
                drill = (
                    await read_entry(self._store, state_key(record.drill))
                    if record and record.drill
                    else None
                )
                audit_entries.append((sequence, record, decode(drill, State)))
        return audit_entries


def _same_timeline_inputs(before: World, after: World) -> bool:
    expiries = (override.expires_at or math.inf for override in after.overrides.values())
    return (
        before.position.epoch == after.position.epoch
        and before.service_ledgers is after.service_ledgers
        and before.cluster_ledgers is after.cluster_ledgers
        and before.overrides is after.overrides
        and before.active is after.active
        and before.rollouts is after.rollouts
        and not any(before.clock < expiry <= after.clock for expiry in expiries)
    )


def _operations(
    stored_timeline: StoredTimeline,
    head: TimelineHead,
    audit_entries: Sequence[_NumberedAuditRecord],
    world: World,
    plan: RoutingPlan,
    now_s: float,
) -> list[Put | Delete]:
    """Return the next transaction, which is empty if nothing is new. Pure."""
    draft = TimelineUpdate(stored_timeline.events_by_id, now_s, world.clock, world.calendar)
    changes = record_changes(
        draft, unpack_condition_state(head.changes), world, plan, is_backfill=stored_timeline.head is None
    )
    stages = record_stages(draft, head.stages, world)
    rollouts = record_rollouts(draft, head.rollouts, world)
    sequence = head.audit_sequence
    overrides = set(head.overrides)
    for number, record, drill in audit_entries:
        if draft.is_full or (
            record and not add_audit_record_to_timeline(draft, record, world, drill, overrides)
        ):
            break
        sequence = number
    if not audit_entries:
        record_overrides(draft, world, overrides)
    head = replace(
        head,
        audit_sequence=sequence,
        changes=pack_condition_state(changes),
        stages=stages,
        overrides=tuple(sorted(overrides)),
        rollouts=rollouts,
    )
    if head == stored_timeline.head and not draft.changed_ids:
        return []
    encoded_events = {
        name: msgspec.json.encode(draft.events[name]) for name in draft.changed_ids & draft.events.keys()
    }
    bytes_by_event_id = {
        name: size
        for name, size in stored_timeline.bytes_by_event_id.items()
        if name not in draft.changed_ids
    }
    bytes_by_event_id |= {name: len(value) for name, value in encoded_events.items()}
    deleted = {
        *(draft.changed_ids - encoded_events.keys()),
        *event_ids_to_prune(draft.events, bytes_by_event_id, now_s)[:_DELETES_PER_WRITE],
    }
    return [
        *(Put(EVENTS + name, value) for name, value in encoded_events.items() if name not in deleted),
        *(Delete(EVENTS + name) for name in sorted(deleted)),
        Put(HEAD, msgspec.json.encode(replace(head, position=world.position))),
    ]
