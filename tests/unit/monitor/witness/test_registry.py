# SPDX-License-Identifier: Apache-2.0
"""The witness's cache survives a restore of etcd."""

import asyncio
from dataclasses import replace

import pytest
from prometheus_client import CollectorRegistry

from gtm.monitor.witness.registry import WitnessView
from gtm.runtime.waiting import cancel_and_wait
from gtm.store.memory import MemoryStore
from tests.unit.monitor.witness.worlds import cluster, puts


@pytest.mark.parametrize("is_restored", [True, False])
async def test_an_empty_listing_keeps_clusters_only_after_a_restore(is_restored: bool) -> None:
    class EmptiedStore(MemoryStore):
        async def follow(self, prefix):
            listing = await self.list(prefix)
            yield listing
            yield replace(listing, entries=(), revision=listing.revision + 1, history_regressed=is_restored)

    store = EmptiedStore()
    await store.commit([], puts([cluster("us")], {}, {}))
    view = WitnessView("eu", store, CollectorRegistry())
    task = asyncio.create_task(view.run())
    await view.listed.wait()
    await cancel_and_wait(task)
    assert ("us" in view.world.clusters()) is is_restored
