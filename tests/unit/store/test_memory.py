# SPDX-License-Identifier: Apache-2.0
"""What the store in memory can do beyond the contract: interruptions and other content, on demand."""

import asyncio
from contextlib import aclosing

import pytest

from gtm.model.errors import StoreUnavailable
from gtm.store.memory import MemoryStore
from gtm.store.protocol import Entry, Listing, Put, RevisionBatch, StoreKeyChange


async def test_an_interrupted_store_is_unavailable_and_loses_nothing() -> None:
    store = MemoryStore()
    async with asyncio.timeout(45), aclosing(store.follow()) as items:
        await anext(items)
        store.interrupt()
        assert not store.reachable()
        for call in (store.list(), store.commit([], [Put("k", b"")]), store.grant(5), store.keep_alive(1)):
            with pytest.raises(StoreUnavailable):
                await call
        waiting = asyncio.ensure_future(anext(items))
        store.resume()
        made = await store.commit([], [Put("k", b"1")])
        assert await waiting == RevisionBatch((StoreKeyChange("k", b"1", made.revision),), made.revision)


async def test_replaced_content_is_listed_as_a_regression() -> None:
    store = MemoryStore(cluster_id=1)
    async with asyncio.timeout(45), aclosing(store.follow()) as items:
        await anext(items)
        other = Listing((Entry("k", b"1", 40, 40),), 50, 2)
        store.replace(other)
        listing = await anext(items)
    assert isinstance(listing, Listing)
    assert (listing.entries, listing.revision, listing.cluster_id) == (other.entries, 50, 2)
    assert listing.history_regressed
