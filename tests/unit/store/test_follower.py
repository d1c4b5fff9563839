# SPDX-License-Identifier: Apache-2.0
"""The follower on a store in memory: reports, epochs, losses of history, restarts."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

import pytest
from prometheus_client import CollectorRegistry
from structlog.testing import capture_logs

from gtm.model.ids import Position
from gtm.model.world import World
from gtm.store import codec, keys
from gtm.store.bulk import staging
from gtm.store.bulk.stored_format import UndoEntry
from gtm.store.codec import Epoch
from gtm.store.follower import Follower
from gtm.store.memory import MemoryStore
from gtm.store.protocol import Compare, DeletePrefix, Entry, Listing, Put
from tests.support.following import Seen
from tests.support.records import cluster


def _put(name: str) -> Put:
    return Put(f"config/cluster/_/{name}", codec.encode(cluster(name)))


@asynccontextmanager
async def _following(
    store: MemoryStore, initial: World | None = None
) -> AsyncIterator[tuple[Follower, Seen, CollectorRegistry]]:
    registry, seen = CollectorRegistry(), Seen()
    follower = Follower(store, initial_world=initial, registry=registry)
    task = asyncio.create_task(follower.run(seen))
    try:
        yield follower, seen, registry
    finally:
        task.cancel()
        with suppress(asyncio.CancelledError):
            await task


async def test_the_first_reader_starts_epoch_one_and_reports_the_stored_state() -> None:
    store = MemoryStore(cluster_id=7)
    await store.commit([], [_put("eu")])
    async with _following(store) as (follower, seen, registry):
        assert not follower.connected
        world = await seen.until(lambda world: "eu" in world.clusters())
        assert world is follower.world
        assert (world.position, world.epoch_cluster_id) == (Position(1, 3), 7)
        assert follower.connected
        assert seen.changed == {"config/cluster/_/eu", keys.EPOCH}
        assert registry.get_sample_value("gtm_follower_connected") == 1
        assert registry.get_sample_value("gtm_follower_epoch") == 1
        assert registry.get_sample_value("gtm_follower_revision") == 3


async def test_a_later_reader_takes_the_epoch_that_is_there() -> None:
    store = MemoryStore(cluster_id=7)
    await store.commit([], [Put(keys.EPOCH, codec.encode(Epoch(number=5, cluster_id=7)))])
    async with _following(store) as (_, seen, _):
        world = await seen.until(lambda world: world.position.epoch > 0)
        assert world.position == Position(5, 2)


async def test_changes_are_reported_with_their_keys_and_unknown_keys_are_not() -> None:
    store = MemoryStore()
    async with _following(store) as (follower, seen, _):
        await seen.until(lambda world: world.position.epoch == 1)
        calls = seen.calls
        await store.commit([], [Put("audit/1", b"{}")])
        await store.commit([], [_put("eu"), Put("audit/2", b"{}")])
        await seen.until(lambda world: "eu" in world.clusters())
        assert seen.calls == calls + 1
        assert seen.last_changed == {"config/cluster/_/eu"}
        assert follower.world.position.revision == (await store.list()).revision


async def test_a_burst_makes_few_reports() -> None:
    store = MemoryStore()
    async with _following(store) as (_, seen, registry):
        await seen.until(lambda world: world.position.epoch == 1)
        calls = seen.calls
        for i in range(100):
            await store.commit([], [_put(f"c{i}")])
        world = await seen.until(lambda world: len(world.documents) == 100)
        assert seen.calls - calls < 100
        assert len(seen.changed) == 101
        assert registry.get_sample_value("gtm_follower_batches_total") == 100
        assert world.position.revision == (await store.list()).revision


async def test_an_interruption_shows_and_passes() -> None:
    store = MemoryStore()
    async with _following(store) as (follower, seen, _):
        await seen.until(lambda world: world.position.epoch == 1)
        store.interrupt()
        assert not follower.connected
        store.resume()
        await store.commit([], [_put("eu")])
        await seen.until(lambda world: "eu" in world.clusters())
        assert follower.connected


async def test_a_compaction_loses_nothing() -> None:
    store = MemoryStore()
    async with _following(store) as (_, seen, _):
        await seen.until(lambda world: world.position.epoch == 1)
        store.interrupt()
    await_these = [f"c{i}" for i in range(5)]
    store.resume()
    for name in await_these:
        await store.commit([], [_put(name)])
    store.compact()
    async with _following(store, initial=seen.world) as (_, later, _):
        world = await later.until(lambda world: len(world.documents) == 5)
        assert world.position.epoch == 1


async def test_a_store_that_went_back_begins_a_new_epoch() -> None:
    store = MemoryStore(cluster_id=7)
    async with _following(store) as (_, seen, registry):
        await store.commit([], [_put("old")])
        await seen.until(lambda world: "old" in world.clusters())
        snapshot = await store.list()
        await store.commit([], [_put("eu")])
        before = await seen.until(lambda world: "eu" in world.clusters())
        store.replace(snapshot)
        after = await seen.until(lambda world: world.position.epoch == 2)
        assert after.position == Position(2, snapshot.revision + 1)
        assert after.documents == before.documents
        assert set(after.held) == {"config/cluster/_/eu"}
        assert registry.get_sample_value("gtm_follower_regressions_total") == 1
        assert registry.get_sample_value("gtm_follower_held_deletions") == 1
        await store.commit([], [_put("new")])
        assert (await seen.until(lambda world: "new" in world.clusters())).position.epoch == 2


async def test_serials_rise_however_far_the_lost_epoch_had_come() -> None:
    store = MemoryStore(cluster_id=7)
    async with _following(store) as (_, seen, _):
        await seen.until(lambda world: world.position.epoch == 1)
        store.replace(Listing((), 3 << 28, 8))
        before = (await seen.until(lambda world: world.position.revision >= 3 << 28)).position
        store.replace(Listing((), 1, 9))
        after = (await seen.until(lambda world: world.position > before)).position
        assert 0 < (after.serial - before.serial) & 0xFFFFFFFF < 1 << 31  # RFC 1982: higher


async def test_only_one_of_two_readers_starts_the_epoch() -> None:
    store = MemoryStore(cluster_id=7)
    async with _following(store) as (_, one, _), _following(store) as (_, two, _):
        await asyncio.gather(*(seen.until(lambda world: world.position.epoch == 1) for seen in (one, two)))
        store.replace(Listing((), 1, 8))
        worlds = await asyncio.gather(
            *(seen.until(lambda world: world.position.epoch == 2) for seen in (one, two))
        )
        assert worlds[0] == worlds[1]
        assert worlds[0].epoch_cluster_id == 8


async def test_a_saved_world_meets_a_wiped_store() -> None:
    store = MemoryStore(cluster_id=7)
    async with _following(store) as (_, seen, _):
        await store.commit([], [_put("eu"), _put("us")])
        saved = await seen.until(lambda world: len(world.documents) == 2)
    async with _following(MemoryStore(cluster_id=9), initial=saved) as (follower, seen, _):
        assert follower.world is saved
        world = await seen.until(lambda world: world.position.epoch == 2)
        assert world.documents == saved.documents
        assert len(world.held) == 2


async def test_a_regression_that_only_others_saw_is_taken_over_from_the_epoch() -> None:
    store = MemoryStore(cluster_id=7)
    async with _following(store) as (_, seen, _):
        await store.commit([], [_put("eu")])
        world = await seen.until(lambda world: "eu" in world.clusters())
        epoch = Put(keys.EPOCH, codec.encode(Epoch(number=2, cluster_id=7)))
        await store.commit([Compare(keys.EPOCH, world.revisions[keys.EPOCH])], [epoch])
        after = await seen.until(lambda world: world.position.epoch == 2)
        assert after.documents == world.documents


async def test_an_unreadable_epoch_is_rewritten() -> None:
    store = MemoryStore(cluster_id=7)
    await store.commit([], [Put(keys.EPOCH, b"one")])
    async with _following(store) as (_, seen, _):
        world = await seen.until(lambda world: world.position.epoch == 1)
        assert not world.rejected


async def test_the_last_state_is_kept_while_the_epoch_cannot_be_written() -> None:
    store = MemoryStore(cluster_id=7)
    async with _following(store) as (follower, seen, _):
        await store.commit([], [_put("eu")])
        before = await seen.until(lambda world: "eu" in world.clusters())
        store.interrupt()
        store.replace(Listing((Entry("clock", b"1", 1),), 1, 8))
        calls = seen.calls
        await asyncio.sleep(0)
        assert (follower.world, seen.calls) == (before, calls)
        store.resume()
        after = await seen.until(lambda world: world.position.epoch == 2)
        assert after.documents == before.documents


async def test_mass_deletion_is_held_and_reported() -> None:
    store = MemoryStore()
    async with _following(store) as (_, seen, _):
        for i in range(5):
            await store.commit([], [_put(f"c{i}")])
        await seen.until(lambda world: len(world.documents) == 5)
        await store.commit([], [DeletePrefix("config/")])
        world = await seen.until(lambda world: bool(world.held))
        assert len(world.documents) == 5
        confirm = codec.DeletionApproval(owner="ann", reason="meant", at=world.position.revision)
        await store.commit([], [Put(keys.CONFIRM, codec.encode(confirm))])
        await seen.until(lambda world: not world.documents)
        assert {"config/cluster/_/c0", keys.CONFIRM} <= seen.last_changed


async def test_closing_the_store_ends_the_run() -> None:
    store = MemoryStore()
    seen = Seen()
    follower = Follower(store, registry=CollectorRegistry())
    task = asyncio.create_task(follower.run(seen))
    await seen.until(lambda world: world.position.epoch == 1)
    await store.close()
    async with asyncio.timeout(45):
        await task
    assert not follower.connected


@pytest.mark.parametrize(("confirm_as", "held"), [(("ann", "meant"), 0), (None, 300)])
async def test_a_confirmed_bulk_deletion_is_never_pending(confirm_as, held) -> None:
    store, puts = MemoryStore(), [_put(f"c{i}") for i in range(300)]
    for put in puts:
        await store.commit([], [put])
    writes, previous = [(put.key, None) for put in puts], [UndoEntry(put.key, put.value) for put in puts]
    with capture_logs() as logs:
        async with _following(store) as (_, seen, _):
            await seen.until(lambda world: len(world.documents) == 300)
            async with staging.stage(
                store, writes, previous, deletion_approver_and_reason=confirm_as
            ) as staged:
                await store.commit(staged.commit_compares, staged.commit_operations)
                revision = await staging.finish(store)
            world = await seen.until(lambda world: world.position.revision >= revision)
    assert len(world.documents) == held
    assert [log["keys"] for log in logs if log["event"] == "deletions_held"] == ([held] if held else [])
