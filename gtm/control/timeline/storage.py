# SPDX-License-Identifier: Apache-2.0
"""Reads the timeline's records from the store. Only the records that changed are transferred again."""

from collections.abc import Mapping
from dataclasses import dataclass

import msgspec

from gtm.control.notify.records import StoredAlertConditionState, decode
from gtm.control.timeline.events import StoredEvent
from gtm.model.ids import Position, Sentence, ServiceName
from gtm.store import keys
from gtm.store.protocol import Entry, Store
from gtm.store.ranges import read_values

HEAD = keys.TIMELINE + "head"
"""How far the ledger, the audit log and the rollouts are recorded in the timeline.

Writer: Managers
"""
EVENTS = keys.TIMELINE + "events/"
"""The events, by ID. Backups omit `timeline/`.

Writer: Managers
Lifetime: [Limited](docs/operations/changes.md#timeline) by count, size and age
"""

ClusterStageKey = str
"""A stage and the cluster that is in it, as `<stage> <cluster>`."""
RunIdAndEventNumber = tuple[str, int]
"""The ID of a rollout run, and the number of its last recorded event."""


class TimelineHead(msgspec.Struct, frozen=True, kw_only=True):
    """`timeline/head`: how far each source is recorded. It changes in one transaction with the events."""

    position: Position
    """The state that was last recorded. A manager with an older state records nothing."""
    audit_sequence: int
    """The number of the last audit record that the timeline has processed."""
    changes: StoredAlertConditionState
    """The packed state of the condition changes that have been recorded so far."""
    stages: dict[ClusterStageKey, Sentence] = {}
    """The last recorded sentence of each stage that a cluster is in, by `<stage> <cluster>`."""
    overrides: tuple[str, ...] = ()
    """The overrides whose end is not recorded yet."""
    rollouts: dict[ServiceName, RunIdAndEventNumber] = {}
    """Each service's run ID and its last recorded step."""


@dataclass(frozen=True, slots=True)
class StoredTimeline:
    """The stored timeline.

    `bytes_by_event_id` has the bytes of each event by ID, including the unreadable ones.
    """

    head: TimelineHead | None
    head_revision: int
    events_by_id: Mapping[str, StoredEvent]
    bytes_by_event_id: Mapping[str, int]


class TimelineReader:
    """Caches the records by their revision."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._entries: dict[str, Entry] = {}
        self._cluster_id = 0

    async def read(self) -> StoredTimeline:
        """Return the current timeline, without the unreadable records. Raises StoreUnavailable."""
        listing = await self._store.list(keys.TIMELINE, keys_only=True)
        cached = (
            self._entries if listing.cluster_id == self._cluster_id and not listing.history_regressed else {}
        )
        revisions = {entry.key: entry.mod_revision for entry in listing.entries}
        entries = {key: entry for key, entry in cached.items() if revisions.get(key) == entry.mod_revision}
        async for _, chunk in read_values(self._store, listing.entries, set(entries)):
            entries |= {entry.key: entry for entry in chunk}
        self._entries, self._cluster_id = entries, listing.cluster_id
        stored = {key.removeprefix(EVENTS): entry for key, entry in entries.items() if key.startswith(EVENTS)}
        events = {
            event_id: event
            for event_id, entry in stored.items()
            if (event := decode(entry, StoredEvent)) and event.id == event_id and event.steps
        }
        sizes = {event_id: len(entry.value) for event_id, entry in stored.items()}
        # A write after the listing makes its revision of the head stale, so a compare with it fails.
        return StoredTimeline(decode(entries.get(HEAD), TimelineHead), revisions.get(HEAD, 0), events, sizes)
