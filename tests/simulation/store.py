# SPDX-License-Identifier: Apache-2.0
"""Stands in for etcd. Values pass through gtm's codec and fold, as they do in a real fleet."""

from gtm.model.world import World
from gtm.store import codec, keys
from gtm.store.fold import fold_batch, fold_listing
from gtm.store.protocol import Entry, Listing, StoreKeyChange


class Store:
    def __init__(self):
        self.world = World()
        self._values = {}

    def commit(self, values):
        """Write the values that differ, in one revision. None deletes a key."""
        revision = self.world.position.revision + 1
        changes = [
            StoreKeyChange(key, value, revision)
            for key, value in values.items()
            if self._values.get(key) != value
        ]
        if changes:
            self._values.update(values)
            self.world = fold_batch(self.world, changes, revision)

    def put(self, key, record):
        self.commit({key: None if record is None else codec.encode(record)})

    def snapshot(self):
        return {key: value for key, value in self._values.items() if value is not None}

    def restore(self, snapshot):
        """Replace all data. A follower then writes a newer epoch, and folds the listing."""
        number = self.world.position.epoch + 1
        self._values = snapshot | {keys.EPOCH: codec.encode(codec.Epoch(number=number, cluster_id=number))}
        # The epoch is the latest write.
        order = sorted(self._values, key=lambda key: key == keys.EPOCH)
        entries = tuple(Entry(key, self._values[key], at, at) for at, key in enumerate(order, start=2))
        self.world = fold_listing(self.world, Listing(entries, len(entries) + 1, number))

    def load_reports(self):
        return {key: value for key, value in self._values.items() if "/load/" in key}

    def compare_and_swap(self, write):
        if all(self.world.revisions.get(key, 0) == revision for key, revision in write.compares):
            self.put(write.key, write.record)


class Publisher:
    """Holds one process's writes until it reaches the store."""

    def __init__(self):
        self._pending, self._written = {}, {}

    def want(self, key, value):
        self._pending[key] = value

    def drop(self, key):
        self._pending[key] = None

    def put(self, key, record):
        self.want(key, codec.encode(record))

    def stored(self):
        return {}

    def take_pending(self):
        pending, self._pending = self._pending, {}
        self._written |= pending
        return pending

    def rewrite(self):
        """Write every record again, as after a loss of data. A heartbeat waits for its next turn."""
        records = {key: value for key, value in self._written.items() if not key.endswith("/heartbeat")}
        self._pending = records | self._pending
