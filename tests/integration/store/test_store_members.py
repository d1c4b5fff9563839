# SPDX-License-Identifier: Apache-2.0
"""Three etcd members lose or repeat no commit when leaders die, members freeze or the quorum is lost."""

import asyncio
from contextlib import aclosing
from functools import partial
from itertools import count

import pytest
from etcd3 import etcdrpc
from prometheus_client import CollectorRegistry

from gtm.model.errors import StaleWrite, StoreUnavailable
from gtm.runtime.retry import Backoff
from gtm.store.etcd.channel import EtcdChannelPool, EtcdClientConfig
from gtm.store.etcd.store import EtcdStore
from gtm.store.follower import Follower
from gtm.store.protocol import Compare, Listing, Put, RevisionBatch
from tests.support.etcd import EtcdCluster, EtcdMember
from tests.support.following import Seen
from tests.support.waiting import until

pytestmark = pytest.mark.integration


def _store(*endpoints: str) -> EtcdStore:
    return EtcdStore(EtcdClientConfig(endpoints), CollectorRegistry())


class _Writer:
    """Writes n = 0, 1, 2… under one key, each guarded by the one before; remembers what was acknowledged."""

    def __init__(self, store: EtcdStore) -> None:
        self._store = store
        self.acknowledged: dict[int, bytes] = {}
        self.unknown = 0

    async def run(self, until: asyncio.Event) -> None:
        guard = 0
        for number in count():
            if until.is_set():
                return
            value = b"%d" % number
            try:
                guard = (await self._store.commit([Compare("n", guard)], [Put("n", value)])).revision
                self.acknowledged[guard] = value
            except StoreUnavailable, StaleWrite:
                self.unknown += 1
                entries = (await self._read()).entries
                guard = entries[0].mod_revision if entries else 0

    async def _read(self) -> Listing:
        return await Backoff(0.05, 0.1).call(partial(self._store.list, "n"), retry_on=StoreUnavailable)


async def test_killing_the_etcd_leader_during_writes_loses_and_repeats_no_event() -> None:
    async with EtcdCluster(3) as etcd:
        writer_store, reader = _store(*etcd.endpoints), _store(*reversed(etcd.endpoints))
        writer, done = _Writer(writer_store), asyncio.Event()
        seen: list[tuple[int, bytes | None]] = []
        async with asyncio.timeout(120), aclosing(reader.follow()) as items, asyncio.TaskGroup() as group:
            assert isinstance(await anext(items), Listing)
            writing = group.create_task(writer.run(done))
            for _ in range(2):
                target = len(writer.acknowledged) + 100
                leader = await etcd.leader()
                await leader.kill()
                while len(writer.acknowledged) < target:
                    item = await anext(items)
                    assert isinstance(item, RevisionBatch)
                    seen += ((change.mod_revision, change.value) for change in item.changes)
                await leader.start()
            done.set()
            await writing
            last = max(writer.acknowledged)
            while not seen or seen[-1][0] < last:
                item = await anext(items)
                assert isinstance(item, RevisionBatch)
                seen += ((change.mod_revision, change.value) for change in item.changes)
        revisions = [revision for revision, _ in seen]
        assert revisions == sorted(set(revisions))
        assert writer.acknowledged.items() <= dict(seen).items()
        assert len(seen) - len(writer.acknowledged) <= writer.unknown
        await writer_store.close()
        await reader.close()


async def _follower_first(etcd: EtcdCluster) -> tuple[EtcdMember, tuple[str, ...]]:
    """A follower, and all endpoints with its own first. Freezing the leader would also stall the others."""
    leader = await etcd.leader()
    follower = next(member for member in etcd.members if member is not leader)
    return follower, (follower.endpoint, *(m.endpoint for m in etcd.members if m is not follower))


async def test_writes_and_watches_continue_without_loss_when_a_member_freezes() -> None:
    async with EtcdCluster(3) as etcd:
        frozen, endpoints = await _follower_first(etcd)
        store = EtcdStore(EtcdClientConfig(endpoints, request_timeout_s=20), CollectorRegistry())
        async with asyncio.timeout(120), aclosing(store.follow()) as items:
            assert isinstance(await anext(items), Listing)
            first = await store.commit([], [Put("k", b"0")])
            assert (await anext(items)).revision == first.revision
            frozen.stop()
            made = [first]
            for i in range(1, 12):
                made.append(await store.commit([Compare("k", made[-1].revision)], [Put("k", b"%d" % i)]))
            del made[0]
            got = [await anext(items) for _ in made]
            frozen.resume()
        assert [item.revision for item in got] == [commit.revision for commit in made]
        await store.close()


async def test_those_that_wait_for_a_frozen_member_turn_from_it_once() -> None:
    async with EtcdCluster(3) as etcd:
        registry = CollectorRegistry()
        frozen, endpoints = await _follower_first(etcd)
        links = EtcdChannelPool(EtcdClientConfig(endpoints, request_timeout_s=20), registry)
        read = partial(links.request, "Range", etcdrpc.RangeRequest(key=b"k"), is_idempotent=True)
        await read()
        assert links.preferred_index("requests") == 0
        frozen.stop()
        # As many at once as there are members: did each turn to the next, the frozen one would be next again.
        await asyncio.gather(*(read() for _ in etcd.members))
        frozen.resume()
        sent = {"method": "Range", "outcome": "uncertain"}
        assert registry.get_sample_value("gtm_store_requests_total", sent) == len(etcd.members)
        await links.close()


async def test_without_a_majority_nothing_is_known_and_afterwards_all_of_it() -> None:
    async with EtcdCluster(3) as etcd:
        store, seen = (
            EtcdStore(EtcdClientConfig(etcd.endpoints, request_timeout_s=2.0), CollectorRegistry()),
            Seen(),
        )
        follower = Follower(store, registry=CollectorRegistry())
        following = asyncio.create_task(follower.run(seen))
        before = await seen.until(lambda world: world.position.epoch == 1)
        for member in etcd.members[1:]:
            await member.kill()
        with pytest.raises(StoreUnavailable):
            await store.commit([], [Put("overrides/_revision", b"1")])
        await until(lambda: not follower.connected)
        assert follower.world.position == before.position
        for member in etcd.members[1:]:
            await member.launch()
        await asyncio.gather(*(member.ready() for member in etcd.members[1:]))
        async with asyncio.timeout(90):
            write = partial(store.commit, [], [Put("overrides/_revision", b"2")])
            await Backoff(0.1, 0.2).call(write, retry_on=StoreUnavailable)
        await seen.until(lambda world: "overrides/_revision" in world.revisions)
        assert follower.connected
        assert follower.world.position.epoch == 1
        following.cancel()
        await asyncio.gather(following, return_exceptions=True)
        await store.close()
