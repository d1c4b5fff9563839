# SPDX-License-Identifier: Apache-2.0
"""Find audit records in the store without reading the whole log. Never writes."""

import asyncio

from gtm.control.writes import audit_log
from gtm.store import keys
from gtm.store.bulk import staging
from gtm.store.protocol import Entry, Store
from gtm.store.ranges import key_after, read_entry, read_range

PREFIX = keys.audit("")


async def read_head(store: Store) -> audit_log.AuditLogHead:
    """Where the next record goes.

    A head that is missing, unreadable or set back must not block a change or cause a record to be
    overwritten. The log then continues after its last record, and the break in the chain stays visible.
    """
    entry = await read_entry(store, audit_log.HEAD)
    revision = entry.mod_revision if entry else 0
    try:
        head = audit_log.read_head(entry.value, revision) if entry else audit_log.AuditLogHead()
    except ValueError:
        head = audit_log.head_after_break("", revision)
    beyond = (
        await store.list(PREFIX, start=audit_log.key_of(head.last_sequence + 1), keys_only=True)
    ).entries
    last = max((entry.key for entry in beyond if audit_log.sequence_of(entry.key)), default="")
    return audit_log.head_after_break(last, revision) if last else head


async def last_change_revision(store: Store) -> int:
    """Return a revision at which every finished change is in effect.

    Every change appends to the audit log, but a bulk change takes effect later. The store's own revision
    would not do: it also counts keys outside gtm's prefix, which a follower never receives.
    """
    head, bulk_end = await asyncio.gather(read_entry(store, audit_log.HEAD), staging.last_end_revision(store))
    return max(head.mod_revision if head else 0, bulk_end)


async def first_sequence(store: Store) -> int:
    """The number of the oldest stored record, or 0 if there is none."""
    start = audit_log.key_of(1)
    while entries := (await store.list(PREFIX, start=start, limit=1, keys_only=True)).entries:
        if sequence := audit_log.sequence_of(entries[0].key):
            return sequence
        start = key_after(entries[0].key)
    return 0


async def keys_before(store: Store, sequence: int, limit: int, oldest_sequence: int) -> list[Entry]:
    """The last `limit` keys before record `sequence`, oldest first and without values.

    `oldest_sequence` is the number of the oldest record. etcd loads a whole range to sort it in descending
    order, so this reads ranges of numbers instead. The ranges widen quickly where records are missing.
    """
    entries: list[Entry] = []
    span = limit
    while sequence > 0 and len(entries) < limit:
        low = sequence - span if sequence - span > oldest_sequence else 0
        start = audit_log.key_of(low) if low else PREFIX
        entries[:0] = await read_range(store, start, audit_log.key_of(sequence), limit + 1, keys_only=True)
        sequence = low
        span = span * 4
    return entries[-limit:]
