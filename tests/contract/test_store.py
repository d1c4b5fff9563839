# SPDX-License-Identifier: Apache-2.0
"""The promises of gtm.store.protocol, held by every store."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import aclosing, asynccontextmanager

import pytest
from prometheus_client import CollectorRegistry

from gtm.model.errors import StaleWrite, StoreUnavailable
from gtm.store.etcd.store import EtcdClientConfig, EtcdStore
from gtm.store.memory import MemoryStore
from gtm.store.protocol import (
    Compare,
    Delete,
    DeletePrefix,
    Listing,
    Put,
    RevisionBatch,
    Store,
    StoreKeyChange,
)
from gtm.store.sqlite import SqliteStore
from tests.support.etcd import EtcdCluster


@pytest.fixture(params=["memory", "sqlite", pytest.param("etcd", marks=pytest.mark.integration)])
async def opened(request, tmp_path, etcd_prefix) -> AsyncIterator[tuple[Store, EtcdCluster | None]]:
    if request.param == "etcd":
        etcd = request.getfixturevalue("shared_etcd")
        options = EtcdClientConfig(etcd.endpoints, prefix=etcd_prefix)
        async with aclosing_store(EtcdStore(options, CollectorRegistry())) as store:
            yield store, etcd
        return
    local = MemoryStore() if request.param == "memory" else SqliteStore(tmp_path / "state.db")
    async with aclosing_store(local) as store:
        yield store, None


@asynccontextmanager
async def aclosing_store(store: Store) -> AsyncIterator[Store]:
    yield store
    await store.close()


@pytest.fixture
def store(opened: tuple[Store, EtcdCluster | None]) -> Store:
    return opened[0]


async def _compact(opened: tuple[Store, EtcdCluster | None], revision: int) -> None:
    store, etcd = opened
    if isinstance(store, MemoryStore):
        store.compact(revision)
    elif etcd:
        await etcd.compact(revision)


async def test_a_listing_holds_what_was_committed_sorted_and_with_its_revisions(store: Store) -> None:
    first = await store.commit([], [Put("b", b"1"), Put("a", b"2")])
    second = await store.commit([], [Put("b", b"3")])
    listing = await store.list()
    assert [(e.key, e.value, e.mod_revision, e.create_revision) for e in listing.entries] == [
        ("a", b"2", first.revision, first.revision),
        ("b", b"3", second.revision, first.revision),
    ]
    assert listing.revision == second.revision
    assert listing.cluster_id == first.cluster_id != 0
    assert not listing.history_regressed


async def test_a_prefix_limits_listing_following_and_deleting(store: Store) -> None:
    await store.commit([], [Put("x/1", b""), Put("x/2", b""), Put("xy", b""), Put("y", b"")])
    assert [entry.key for entry in (await store.list("x/")).entries] == ["x/1", "x/2"]
    assert [entry.key for entry in (await store.list("x/1")).entries] == ["x/1"]
    await store.commit([], [DeletePrefix("x/")])
    assert [entry.key for entry in (await store.list()).entries] == ["xy", "y"]


async def test_a_listing_can_be_narrowed(store: Store) -> None:
    names = [f"{part}/{i:03}" for part in "abc" for i in range(40)]
    made = await store.commit([], [Put(name, b"v") for name in names])

    async def listed(prefix="", **options):
        listing = await store.list(prefix, **options)
        assert listing.revision == made.revision
        return [entry.key for entry in listing.entries]

    assert await listed(limit=50) == names[:50]
    assert await listed(limit=50, limit_from_end=True) == names[-50:]
    assert await listed(limit_from_end=True) == names
    assert await listed("b/", start="b/038") == ["b/038", "b/039"]
    assert await listed("b/", start="a") == names[40:80]
    assert await listed("b/", start="c") == await listed("b/", skip_prefixes=["b"]) == []
    assert await listed(skip_prefixes=["b/", "b/01", "z"]) == names[:40] + names[80:]
    assert await listed(skip_prefixes=["b/"], limit=41, limit_from_end=True) == [names[39], *names[80:]]
    (entry,) = (await store.list("a/000", keys_only=True)).entries
    assert (entry.value, entry.mod_revision) == (b"", made.revision)


async def test_a_follower_skips_keys_in_listings_but_not_in_batches(store: Store) -> None:
    await store.commit([], [Put("a/1", b""), Put("b/1", b"")])
    async with asyncio.timeout(90), aclosing(store.follow(skip_prefixes=["a/"])) as items:
        assert [entry.key for entry in (await anext(items)).entries] == ["b/1"]
        await store.commit([], [Put("a/2", b"")])
        assert [change.key for change in (await anext(items)).changes] == ["a/2"]


async def test_a_compare_on_absence_and_on_a_revision_decides(store: Store) -> None:
    made = await store.commit([Compare("k", 0)], [Put("k", b"1")])
    with pytest.raises(StaleWrite, match="k"):
        await store.commit([Compare("k", 0)], [Put("k", b"2")])
    await store.commit([Compare("k", made.revision)], [Delete("k")])
    with pytest.raises(StaleWrite):
        await store.commit([Compare("k", made.revision)], [Put("k", b"3")])
    assert (await store.list()).entries == ()


async def test_a_lost_compare_writes_nothing_at_all(store: Store) -> None:
    await store.commit([], [Put("a", b"1")])
    before = await store.list()
    with pytest.raises(StaleWrite):
        await store.commit([Compare("a", 0)], [Put("b", b"1"), Put("c", b"1")])
    assert await store.list() == before


async def test_of_many_writers_one_wins(store: Store) -> None:
    async def write(value: bytes) -> bool:
        try:
            await store.commit([Compare("one", 0)], [Put("one", value)])
        except StaleWrite:
            return False
        return True

    won = await asyncio.gather(*(write(b"%d" % i) for i in range(10)))
    assert sum(won) == 1
    assert (await store.list()).entries[0].value == b"%d" % won.index(True)


@pytest.mark.parametrize(
    "operations",
    [[Put("k", b"1"), Delete("k")], [Put("p/k", b"1"), DeletePrefix("p/")], [DeletePrefix("")]],
)
async def test_a_key_touched_twice_and_the_deletion_of_everything_are_refused(
    store: Store, operations: list[Put | Delete | DeletePrefix]
) -> None:
    with pytest.raises(ValueError, match=r"twice|every key"):
        await store.commit([], operations)


async def test_following_starts_with_a_listing_and_then_gives_every_revision_whole(store: Store) -> None:
    await store.commit([], [Put("a", b"0")])
    async with asyncio.timeout(90), aclosing(store.follow()) as items:
        listing = await anext(items)
        assert isinstance(listing, Listing)
        assert [entry.key for entry in listing.entries] == ["a"]
        first = await store.commit([], [Put("b", b"1"), Put("c", b"2"), Delete("a"), Delete("absent")])
        second = await store.commit([], [DeletePrefix("b")])
        got = [await anext(items), await anext(items)]
    changes = {StoreKeyChange("a", None, first.revision), StoreKeyChange("b", b"1", first.revision)}
    assert isinstance(got[0], RevisionBatch)
    assert set(got[0].changes) == changes | {StoreKeyChange("c", b"2", first.revision)}
    assert got[1] == RevisionBatch((StoreKeyChange("b", None, second.revision),), second.revision)


async def test_following_from_a_revision_gives_the_history_after_it(store: Store) -> None:
    made = [await store.commit([], [Put(f"k{i}", b"")]) for i in range(5)]
    async with asyncio.timeout(90), aclosing(store.follow(after_revision=made[1].revision)) as items:
        got = [await anext(items) for _ in range(3)]
    assert [item.revision for item in got] == [commit.revision for commit in made[2:]]
    assert all(isinstance(item, RevisionBatch) for item in got)


async def test_following_a_prefix_skips_the_rest(store: Store) -> None:
    async with asyncio.timeout(90), aclosing(store.follow("x/")) as items:
        assert isinstance(await anext(items), Listing)
        await store.commit([], [Put("y", b"")])
        made = await store.commit([], [Put("x/1", b"1"), Put("z", b"")])
        assert await anext(items) == RevisionBatch(
            (StoreKeyChange("x/1", b"1", made.revision),), made.revision
        )


async def test_history_that_was_compacted_means_a_new_listing(
    opened: tuple[Store, EtcdCluster | None],
) -> None:
    store = opened[0]
    made = [await store.commit([], [Put("k", b"%d" % i)]) for i in range(5)]
    await _compact(opened, made[3].revision)
    async with asyncio.timeout(90), aclosing(store.follow(after_revision=made[0].revision)) as items:
        listing = await anext(items)
        assert isinstance(listing, Listing)
        assert not listing.history_regressed
        assert [entry.value for entry in listing.entries] == [b"4"]
        last = await store.commit([], [Put("k", b"5")])
        assert await anext(items) == RevisionBatch((StoreKeyChange("k", b"5", last.revision),), last.revision)


async def test_a_revision_that_is_not_there_yet_counts_as_a_regression(store: Store) -> None:
    made = await store.commit([], [Put("k", b"1")])
    async with asyncio.timeout(90), aclosing(store.follow(after_revision=made.revision + 100)) as items:
        listing = await anext(items)
    assert isinstance(listing, Listing)
    assert listing.revision == made.revision


async def test_two_followers_see_the_same(store: Store) -> None:
    async def take(
        items: AsyncIterator[Listing | RevisionBatch], count: int
    ) -> list[Listing | RevisionBatch]:
        return [await anext(items) for _ in range(count)]

    async with asyncio.timeout(90), aclosing(store.follow()) as one, aclosing(store.follow()) as two:
        assert await anext(one) == await anext(two)
        for i in range(20):
            await store.commit([], [Put(f"k{i % 3}", b"%d" % i)])
        assert await take(one, 20) == await take(two, 20)


async def test_a_lease_takes_its_keys_along_when_it_is_revoked(store: Store) -> None:
    lease = await store.grant(60)
    await store.commit([], [Put("leased", b"1", lease), Put("free", b"1")])
    assert {entry.key: entry.lease for entry in (await store.list()).entries} == {"leased": lease, "free": 0}
    assert await store.keep_alive(lease)
    await store.revoke(lease)
    assert [entry.key for entry in (await store.list()).entries] == ["free"]
    assert not await store.keep_alive(lease)
    await store.revoke(lease)


async def test_a_lease_that_nobody_keeps_alive_ends(store: Store) -> None:
    async with asyncio.timeout(90), aclosing(store.follow()) as items:
        assert isinstance(await anext(items), Listing)
        lease = await store.grant(1)
        await store.commit([], [Put("leased", b"1", lease)])
        assert isinstance(await anext(items), RevisionBatch)
        gone = await anext(items)
    assert isinstance(gone, RevisionBatch)
    assert [(change.key, change.value) for change in gone.changes] == [("leased", None)]


async def test_a_write_on_a_lease_that_is_gone_is_stale(store: Store) -> None:
    lease = await store.grant(60)
    await store.revoke(lease)
    with pytest.raises(StaleWrite, match="lease"):
        await store.commit([], [Put("leased", b"1", lease)])


async def test_reachable_follows_the_last_exchange(store: Store) -> None:
    await store.list()
    assert store.reachable()
    await store.close()
    assert not store.reachable()


async def test_members_are_the_processes_of_the_store(opened: tuple[Store, EtcdCluster | None]) -> None:
    store, etcd = opened
    assert [member.peer_host for member in await store.members()] == (["127.0.0.1"] if etcd else [])


async def test_closing_ends_the_followers_waiting(store: Store) -> None:
    async with asyncio.timeout(90), aclosing(store.follow()) as items:
        assert isinstance(await anext(items), Listing)
        waiting = asyncio.ensure_future(anext(items, None))
        await store.close()
        assert await waiting is None


async def test_a_closed_store_is_unavailable(store: Store) -> None:
    await store.close()
    with pytest.raises(StoreUnavailable):
        await store.list()
