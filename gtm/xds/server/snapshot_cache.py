# SPDX-License-Identifier: Apache-2.0
"""The xDS snapshot cache: stores the latest snapshot of each view and wakes its streams on a change.

Use it only from the event loop's thread. Snapshots are not queued, so a slow stream skips to the latest one.
"""

import asyncio
import time
from collections.abc import Callable
from dataclasses import dataclass

from gtm.model.ids import MonotonicTime
from gtm.xds.protocol.snapshot_index import IndexedSnapshot, index_snapshot
from gtm.xds.resource import XdsSnapshot, changed_resources, removed_names


@dataclass(slots=True)
class _ViewSnapshotEntry:
    """The `index` of `index_built_from` is built on first use, because agents' streams need none."""

    snapshot: XdsSnapshot
    changed_at_s: MonotonicTime
    index: IndexedSnapshot | None = None
    index_built_from: XdsSnapshot | None = None


def _differs(old_snapshot: XdsSnapshot, new_snapshot: XdsSnapshot) -> bool:
    for type_url in {**old_snapshot.resources, **new_snapshot.resources}:
        old, new = old_snapshot.resources.get(type_url), new_snapshot.resources.get(type_url)
        if old is not new and (
            changed_resources(old or {}, new or {}) or removed_names(old or {}, new or {})
        ):
            return True
    return False


class SnapshotWatch:
    """One stream's watch on one view. Until `accept` is called, a publication to any view wakes it."""

    __slots__ = ("holding_back", "view_name", "wake")

    def __init__(self, view_name: str) -> None:
        self.view_name = view_name
        self.wake = asyncio.Event()
        self.holding_back = True


class SnapshotCache:
    """The latest snapshot and the watches of each view, by view name."""

    def __init__(self) -> None:
        self._entries: dict[str, _ViewSnapshotEntry] = {}
        self._watches: dict[str, set[SnapshotWatch]] = {}
        self._pending_watches: set[SnapshotWatch] = set()
        self.on_watch: Callable[[str], None] = lambda _view: None
        """Called with the view of each new watch, so that a publisher can build views on demand."""

    def publish(
        self, view_name: str, snapshot: XdsSnapshot, *, wake_pending_of_all_views: bool = True
    ) -> None:
        """Replace a view's snapshot, and wake its streams if any resource changed.

        `wake_pending_of_all_views` also wakes the unserved streams of other views, in case they depend on
        this one.
        """
        entry = self._entries.get(view_name)
        changed = entry is None or _differs(entry.snapshot, snapshot)
        if entry is None:
            entry = self._entries[view_name] = _ViewSnapshotEntry(snapshot, 0.0)
        entry.snapshot = snapshot
        if changed:
            entry.changed_at_s = time.monotonic()
            for watch in self._watches.get(view_name, ()):
                watch.wake.set()
        self.wake_pending(None if wake_pending_of_all_views else view_name)

    def withdraw(self, view_name: str) -> None:
        """Remove a view. Its streams end, and new streams wait until the view is published again."""
        if self._entries.pop(view_name, None) is not None:
            for watch in self._watches.get(view_name, ()):
                watch.wake.set()

    def wake_pending(self, view_name: str | None = None) -> None:
        """Wake one view's unserved streams, or all. They can become servable without a snapshot change."""
        watches = self._pending_watches if view_name is None else self._watches.get(view_name, ())
        for watch in watches:
            if watch in self._pending_watches:
                watch.wake.set()

    def get(self, view_name: str) -> XdsSnapshot | None:
        entry = self._entries.get(view_name)
        return entry.snapshot if entry else None

    def get_indexed(self, view_name: str) -> tuple[IndexedSnapshot | None, float]:
        """Return the latest indexed snapshot and the monotonic time of its last change, in seconds."""
        entry = self._entries.get(view_name)
        if entry is None:
            return None, 0.0
        if entry.index_built_from is not entry.snapshot:
            entry.index = index_snapshot(entry.index, entry.snapshot)
            entry.index_built_from = entry.snapshot
        return entry.index, entry.changed_at_s

    def changed_at_s(self, view_name: str) -> float:
        """Return the monotonic time of a published view's last change."""
        return self._entries[view_name].changed_at_s

    def watch(self, view_name: str) -> SnapshotWatch:
        """Create a watch, which is pending until `accept` is called."""
        watch = SnapshotWatch(view_name)
        self._watches.setdefault(view_name, set()).add(watch)
        self._pending_watches.add(watch)
        self.on_watch(view_name)
        return watch

    def accept(self, watch_to_start_serving: SnapshotWatch) -> None:
        """Mark the stream as served. From then on, only changes to its own view wake it."""
        watch_to_start_serving.holding_back = False
        self._pending_watches.discard(watch_to_start_serving)

    def release(self, watch: SnapshotWatch) -> None:
        """Stop watching."""
        self._pending_watches.discard(watch)
        watches = self._watches.get(watch.view_name, set())
        watches.discard(watch)
        if not watches:
            self._watches.pop(watch.view_name, None)

    def is_watched(self, view_name: str) -> bool:
        """Return whether any stream is served this view or is waiting for it."""
        return view_name in self._watches

    @property
    def watch_count(self) -> int:
        return sum(len(watches) for watches in self._watches.values())
