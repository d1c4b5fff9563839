# SPDX-License-Identifier: Apache-2.0
"""After a manager's start, every agent waits for its assignment. One build must not wake them all."""

from gtm.model.ids import Position
from gtm.xds.resource import make_snapshot
from gtm.xds.server.snapshot_cache import SnapshotCache


def test_a_publication_can_wake_only_the_waiting_streams_of_its_view():
    cache = SnapshotCache()
    watches = {name: cache.watch(name) for name in ("eu", "us")}
    # The second snapshot changes no resource, but its position may let the stream be served.
    for revision in (1, 2):
        for watch in watches.values():
            watch.wake.clear()
        cache.publish("eu", make_snapshot(Position(1, revision), []), wake_pending_of_all_views=False)
        assert [name for name, watch in watches.items() if watch.wake.is_set()] == ["eu"]
