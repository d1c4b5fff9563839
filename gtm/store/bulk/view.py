# SPDX-License-Identifier: Apache-2.0
"""Makes a bulk change look like one transaction, and a chunked resource like one value (ADR 0035).

Does no IO. The follower passes every listing and batch through a BulkView before it folds them.
"""

from dataclasses import replace

from gtm.model.errors import RecordError
from gtm.store.bulk import stored_format
from gtm.store.bulk.stored_format import DATA, PENDING, PendingBulkChange
from gtm.store.protocol import Entry, Listing, RevisionBatch, StoreKeyChange

_CONFIG = "config/"


class BulkView:
    """Withholds the steps of a pending bulk change and releases them all with the last one."""

    def __init__(self) -> None:
        self._revision = 0
        self._chunks: dict[str, bytes] = {}
        self._withheld: dict[str, StoreKeyChange] = {}

    def filter_listing(self, listing: Listing) -> Listing:
        """The listing with previous values in place of the keys that a pending change has already written."""
        entries_by_key = {entry.key: entry for entry in listing.entries}
        self._revision = listing.revision
        self._chunks = {key: entry.value for key, entry in entries_by_key.items() if key.startswith(DATA)}
        self._withheld = {}
        for previous in _overwritten_entries(entries_by_key):
            key = previous.key
            entry = entries_by_key.pop(key, None)
            self._withheld[key] = (
                StoreKeyChange(key, entry.value, entry.mod_revision)
                if entry
                else StoreKeyChange(key, None, listing.revision)
            )
            if previous.value is not None:
                entries_by_key[key] = Entry(
                    key, previous.value, previous.mod_revision, previous.create_revision
                )
        reassembled = (
            replace(entry, value=self._reassemble(entry.value)) if key.startswith(_CONFIG) else entry
            for key, entry in sorted(entries_by_key.items())
        )
        return replace(listing, entries=tuple(reassembled))

    def filter_batch(self, batch: RevisionBatch) -> RevisionBatch:
        """The changes that take effect at this revision."""
        if batch.revision <= self._revision:
            return RevisionBatch((), batch.revision)
        self._revision = batch.revision
        marker = next((change for change in batch.changes if change.key == PENDING), None)
        visible = []
        for change in batch.changes:
            if change.key.startswith(DATA):
                self._keep_chunk(change)
            elif change.key.startswith(_CONFIG) and (marker is not None or change.key in self._withheld):
                self._withheld[change.key] = change
            else:
                visible.append(change)
        if marker is not None and _unfinished_change(marker.value) is None:
            visible += self._withheld.values()
            self._withheld = {}
        reassembled = (
            replace(change, value=self._reassemble(change.value))
            if change.value is not None and change.key.startswith(_CONFIG)
            else change
            for change in visible
        )
        return RevisionBatch(tuple(reassembled), batch.revision)

    @staticmethod
    def confirms_mass_deletion(batch: RevisionBatch) -> bool:
        """Whether this batch is the last step of a change that confirms its own mass deletion."""
        marker = next((change.value for change in batch.changes if change.key == PENDING), None)
        pending = stored_format.read_json(marker, PendingBulkChange) if marker is not None else None
        return pending is not None and pending.copied and pending.confirm_as is not None

    def _keep_chunk(self, change: StoreKeyChange) -> None:
        if change.value is None:
            self._chunks.pop(change.key, None)
        else:
            self._chunks[change.key] = change.value

    def _reassemble(self, stored_value: bytes) -> bytes:
        """A pointer to damaged chunks is passed on, so the fold rejects it and keeps the last good value."""
        pointer = stored_format.read_pointer(stored_value)
        try:
            return stored_value if pointer is None else stored_format.read_chunked(pointer, self._chunks)
        except RecordError:
            return stored_value


def _unfinished_change(pending_marker_json: bytes | None) -> PendingBulkChange | None:
    pending = (
        stored_format.read_json(pending_marker_json, PendingBulkChange)
        if pending_marker_json is not None
        else None
    )
    return pending if pending is not None and not pending.copied else None


def _overwritten_entries(entries_by_key: dict[str, Entry]) -> list[stored_format.UndoEntry]:
    """The previous state of the keys that an unfinished change has written so far."""
    pending = _unfinished_change(entries_by_key[PENDING].value if PENDING in entries_by_key else None)
    if pending is None:
        return []
    prefix = stored_format.pending_previous_prefix(pending.id)
    chunks = {key: entry.value for key, entry in entries_by_key.items() if key.startswith(prefix)}
    try:
        return stored_format.read_previous(prefix, chunks)[: pending.keys_done]
    except RecordError:
        return []
