# SPDX-License-Identifier: Apache-2.0
"""When a real etcd is restored from a snapshot or wiped, a new epoch starts and routing is unchanged."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
from prometheus_client import CollectorRegistry

from gtm.model.world import World
from gtm.store import codec, keys
from gtm.store.codec import DeletionApproval
from gtm.store.etcd.store import EtcdClientConfig, EtcdStore
from gtm.store.follower import Follower
from gtm.store.protocol import Put
from gtm.store.state_file import dump_world, load_world
from tests.support.etcd import EtcdCluster
from tests.support.following import Seen
from tests.support.records import cluster, heartbeat, report

pytestmark = pytest.mark.integration

SAME_ID = "etcd-cluster"
"""etcd's default cluster token: with the same members, the cluster id comes out the same."""


def _put(name: str, region: str = "eu") -> Put:
    return Put(f"config/cluster/_/{name}", codec.encode(cluster(name, region=region)))


@asynccontextmanager
async def _following(
    etcd: EtcdCluster, initial: World | None = None
) -> AsyncIterator[tuple[EtcdStore, Follower, Seen]]:
    store, seen = EtcdStore(EtcdClientConfig(etcd.endpoints), CollectorRegistry()), Seen()
    follower = Follower(store, initial_world=initial, registry=CollectorRegistry())
    task = asyncio.create_task(follower.run(seen))
    try:
        yield store, follower, seen
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)
        await store.close()


@pytest.mark.parametrize("token", [SAME_ID, "another"])
async def test_a_snapshot_restore_starts_a_new_epoch_and_keeps_the_known_resources(token: str) -> None:
    async with EtcdCluster() as etcd, _following(etcd) as (store, _, seen):
        await store.commit([], [_put("eu"), Put("clusters/eu/services/shop/web", codec.encode(report(1)))])
        await seen.until(lambda world: "eu" in world.clusters())
        snapshot = await etcd.save()
        await store.commit([], [_put("us")])
        await store.commit([], [Put("clusters/eu/services/shop/web", codec.encode(report(3)))])
        for _ in range(10):
            await store.commit([], [Put("witnesses/eu/heartbeat", codec.encode(heartbeat()))])
        before = await seen.until(lambda world: bool(world.heartbeats) and "us" in world.clusters())
        await etcd.restore(snapshot, token=token)
        after = await seen.until(lambda world: world.position.epoch == 2)
        assert after.documents == before.documents
        assert set(after.held) == {"config/cluster/_/us"}
        assert not after.heartbeats
        assert (after.epoch_cluster_id == before.epoch_cluster_id) is (token == SAME_ID)
        await store.commit([], [_put("us", region="us")])
        world = await seen.until(lambda world: not world.held)
        assert world.clusters()["us"].spec.locality.region == "us"
        assert world.position.epoch == 2


async def test_a_restore_that_has_outgrown_the_old_revision_is_seen_too() -> None:
    """Same cluster id, higher revision: only the raft term tells."""
    async with EtcdCluster() as etcd, _following(etcd) as (store, _, seen):
        await store.commit([], [_put("eu")])
        await seen.until(lambda world: "eu" in world.clusters())
        for _ in range(3):  # terms grow with restarts
            await etcd.members[0].kill()
            await etcd.members[0].start()
        snapshot = await etcd.save()
        await store.commit([], [_put("us")])
        before = await seen.until(lambda world: "us" in world.clusters())
        # The follower is kept away until others have written past its revision.
        await etcd.restore(snapshot, token=SAME_ID, puts=20)
        after = await seen.until(lambda world: world.position.epoch == 2)
        assert after.position.revision > before.position.revision
        assert after.documents == before.documents
        assert set(after.held) == {"config/cluster/_/us"}


async def test_a_wiped_etcd_is_held_until_somebody_confirms() -> None:
    async with EtcdCluster() as etcd, _following(etcd) as (store, follower, seen):
        await store.commit([], [_put("eu"), _put("us"), Put("clock", b"77.5")])
        await store.commit([], [Put("clusters/eu/services/shop/web", codec.encode(report()))])
        await store.commit([], [Put("witnesses/eu/heartbeat", codec.encode(heartbeat()))])
        before = await seen.until(lambda world: bool(world.heartbeats))
        await etcd.wipe()
        after = await seen.until(lambda world: world.position.epoch == 2)
        assert (after.documents, after.services, after.clock) == (before.documents, before.services, 77.5)
        assert not after.heartbeats
        assert len(after.held) == 3
        confirm = DeletionApproval(
            owner="ann", reason="wiped on purpose", at=follower.world.position.revision
        )
        await store.commit([], [Put(keys.CONFIRM, codec.encode(confirm))])
        world = await seen.until(lambda world: not world.held)
        assert not world.documents
        assert not world.services


async def test_a_saved_world_bridges_a_wipe_while_its_reader_was_down() -> None:
    async with EtcdCluster() as etcd:
        async with _following(etcd) as (store, _, seen):
            await store.commit([], [_put("eu"), _put("us")])
            saved = dump_world(await seen.until(lambda world: len(world.documents) == 2))
        await etcd.wipe(token="other")
        async with _following(etcd) as (_, _, fresh):
            await fresh.until(lambda world: world.position.epoch == 1)
            async with _following(etcd, initial=load_world(saved)) as (_, _, seen):
                world = await seen.until(lambda world: world.position.epoch == 2)
                assert set(world.clusters()) == {"eu", "us"}
                assert len(world.held) == 2
            assert (await fresh.until(lambda world: world.position.epoch == 2)).clusters() == {}
