# SPDX-License-Identifier: Apache-2.0
"""A watch delivers each event once and in order, across disconnects, kills, freezes and compactions."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import aclosing

import pytest
from prometheus_client import CollectorRegistry

from gtm.store.etcd.store import EtcdClientConfig, EtcdStore
from gtm.store.protocol import Listing, Put, RevisionBatch, Store
from tests.support.etcd import EtcdCluster
from tests.support.tcp_proxy import TcpProxy
from tests.support.waiting import until

pytestmark = pytest.mark.integration


def _store(*endpoints: str) -> EtcdStore:
    return EtcdStore(EtcdClientConfig(endpoints, request_timeout_s=3.0), CollectorRegistry())


async def _write(store: Store, revisions: int, keys: int = 1, size: int = 8) -> list[int]:
    """Several revisions, each with several keys; returns their numbers."""
    return [
        (await store.commit([], [Put(f"k{j}", b"%d" % i + b"x" * size) for j in range(keys)])).revision
        for i in range(revisions)
    ]


async def _batches(items: AsyncIterator[Listing | RevisionBatch], last: int) -> list[RevisionBatch]:
    """All batches up to a revision; a listing in between fails the test."""
    found: list[RevisionBatch] = []
    while not found or found[-1].revision < last:
        item = await anext(items)
        assert isinstance(item, RevisionBatch), "history was listed anew"
        if item.changes:
            found.append(item)
    return found


async def test_a_disconnect_in_the_middle_of_history_loses_and_repeats_nothing() -> None:
    async with EtcdCluster() as etcd, TcpProxy(etcd.endpoints[0]) as proxy:
        direct, cut = _store(etcd.endpoints[0]), _store(proxy.endpoint)
        start = (await direct.list()).revision
        revisions = await _write(direct, 3300, keys=4, size=100)
        proxy.cut_after(900_000)  # etcd sends 1000 revisions at a time, about 650 kB; the second one is cut
        async with asyncio.timeout(40), aclosing(cut.follow(after_revision=start)) as items:
            got = await _batches(items, revisions[-1])
        assert proxy.connections >= 4
        assert [batch.revision for batch in got] == revisions
        assert {len(batch.changes) for batch in got} == {4}
        await direct.close()
        await cut.close()


async def test_disconnects_during_a_watch_lose_and_repeat_no_event() -> None:
    async with EtcdCluster() as etcd, TcpProxy(etcd.endpoints[0]) as proxy:
        direct, cut = _store(etcd.endpoints[0]), _store(proxy.endpoint)
        async with asyncio.timeout(40), aclosing(cut.follow()) as items:
            assert isinstance(await anext(items), Listing)
            revisions: list[int] = []
            got: list[RevisionBatch] = []
            for _ in range(8):
                revisions += await _write(direct, 20, keys=2)
                proxy.cut()
                revisions += await _write(direct, 20, keys=2)
                got += await _batches(items, revisions[-1])
        assert [batch.revision for batch in got] == revisions
        await direct.close()
        await cut.close()


async def test_kill_and_restart_lose_and_repeat_nothing() -> None:
    async with EtcdCluster() as etcd:
        store = _store(*etcd.endpoints)
        async with asyncio.timeout(40), aclosing(store.follow()) as items:
            assert isinstance(await anext(items), Listing)
            revisions: list[int] = []
            got: list[RevisionBatch] = []
            for _ in range(3):
                revisions += await _write(store, 50)
                await etcd.members[0].kill()
                await etcd.members[0].start()
                revisions += await _write(store, 50)
                got += await _batches(items, revisions[-1])
        assert [batch.revision for batch in got] == revisions
        await store.close()


async def test_a_frozen_etcd_is_noticed_and_nothing_is_lost() -> None:
    async with EtcdCluster() as etcd, TcpProxy(etcd.endpoints[0]) as proxy:
        direct, stalled = _store(etcd.endpoints[0]), _store(proxy.endpoint)
        async with asyncio.timeout(40), aclosing(stalled.follow()) as items:
            assert isinstance(await anext(items), Listing)
            first = await _write(direct, 1)
            await _batches(items, first[-1])
            proxy.stall()
            waiting = asyncio.ensure_future(_batches(items, first[-1] + 5))
            await until(lambda: not stalled.reachable())
            revisions = await _write(direct, 5)
            proxy.flow()
            assert [batch.revision for batch in await waiting] == revisions
            assert stalled.reachable()
        await direct.close()
        await stalled.close()


async def test_a_compaction_past_the_watched_revision_triggers_a_relist() -> None:
    async with EtcdCluster() as etcd, TcpProxy(etcd.endpoints[0]) as proxy:
        direct, cut = _store(etcd.endpoints[0]), _store(proxy.endpoint)
        async with asyncio.timeout(40), aclosing(cut.follow()) as items:
            assert isinstance(await anext(items), Listing)
            proxy.refuse = True
            proxy.cut()
            waiting = asyncio.ensure_future(anext(items))
            revisions = await _write(direct, 50, keys=3)
            await etcd.compact(revisions[-2])
            proxy.refuse = False
            listing = await waiting
            assert isinstance(listing, Listing)
            assert not listing.history_regressed
            assert (listing.revision, len(listing.entries)) == (revisions[-1], 3)
            later = await _write(direct, 3)
            assert [batch.revision for batch in await _batches(items, later[-1])] == later
        await direct.close()
        await cut.close()


async def test_a_quiet_watch_stays_open() -> None:
    async with EtcdCluster() as etcd:
        registry = CollectorRegistry()
        store = EtcdStore(EtcdClientConfig(etcd.endpoints), registry)
        async with asyncio.timeout(40), aclosing(store.follow()) as items:
            assert isinstance(await anext(items), Listing)
            waiting = asyncio.ensure_future(anext(items))
            done, _ = await asyncio.wait({waiting}, timeout=7.0)  # two rounds of asking for a sign of life
            assert not done
            (revision,) = await _write(store, 1)
            batch = await waiting
            assert batch.revision == revision
        reopened = [s.value for m in registry.collect() if "rewatches" in m.name for s in m.samples]
        assert not any(reopened)
        await store.close()
