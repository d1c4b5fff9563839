# SPDX-License-Identifier: Apache-2.0
"""Processes choose the right store after real etcd members were split with `--force-new-cluster`."""

import asyncio
import os
import secrets
from contextlib import asynccontextmanager
from functools import partial

import pytest
from prometheus_client import CollectorRegistry

from gtm.manager import break_glass
from gtm.model.document import Witness
from gtm.model.errors import StoreUnavailable
from gtm.model.ids import Position
from gtm.monitor.witness import peer_lineages
from gtm.monitor.witness.registry import WitnessView
from gtm.runtime.waiting import cancel_and_wait
from gtm.store import codec, keys
from gtm.store.codec import Epoch
from gtm.store.epochs import takeover_write
from gtm.store.etcd.channel import EtcdClientConfig
from gtm.store.etcd.fenced_store import FencedEtcdStore
from gtm.store.follower import Follower
from gtm.store.known_lineages import KnownLineages
from gtm.store.protocol import Put
from gtm.store.state_file import dump_world
from tests.integration.manager.stage import agent, running, stage_in
from tests.support.etcd import EtcdCluster, patient_store
from tests.support.waiting import until


@asynccontextmanager
async def fleet(root, members):
    async with EtcdCluster(members) as etcd, stage_in(root, etcd, keys.DEFAULT_PREFIX) as stage:
        for member in etcd.members:
            await set_epoch(member, 1)
        yield stage


@asynccontextmanager
async def store_at(member):
    store = patient_store((member.endpoint,))
    try:
        yield store
    finally:
        await store.close()


async def set_epoch(member, number):
    """Write the record as earlier releases do."""
    async with store_at(member) as store:
        epoch = Epoch(number=number, cluster_id=(await store.list()).cluster_id)
        await store.commit([], [Put(keys.EPOCH, codec.encode(epoch))])


async def declare(member, name, ready=None):
    spec = {"site": name, "region": name, "ready": ready}
    witness = Witness.model_validate({"metadata": {"name": name}, "spec": spec})
    async with store_at(member) as store:
        await store.commit([], [Put(keys.document(witness.key), codec.encode(witness))])


async def split(etcd):
    """Turn each member into a cluster of one. They keep their common cluster ID."""
    for member in etcd.members:
        await member.kill()
        member.arguments = [*member.arguments, "--force-new-cluster"]
    for member in etcd.members:
        await member.start()
        member.stop()  # or it would tell the next member that it was removed
    for member in etcd.members:
        member.resume()


async def take_over(member, site):
    async with store_at(member) as store:
        write = takeover_write(await store.list(), lineage_id=secrets.token_hex(8), site=site, lost_sites=[])
        await store.commit(write.compares, write.operations)
    return write.epoch.lineage.takeover


def manager(stage, name, *members):
    return stage.node(name, dns=None, etcd={"endpoints": [member.endpoint for member in members]})


async def test_a_manager_leaves_a_superseded_store_and_never_returns(tmp_path):
    async with fleet(tmp_path, 2) as stage:
        old, new = stage.etcd.members
        await split(stage.etcd)
        await set_epoch(old, 7)
        await declare(old, "only-old")
        node = manager(stage, "m1", old, new)
        takeover = await take_over(new, "us")
        new.stop()
        async with running(node) as app:
            await until(lambda: "only-old" in app.world.witnesses())
            new.resume()
            await until(lambda: app.connected and app.world.lineage.takeover == takeover)
            assert "only-old" not in app.world.witnesses()
            assert not app.world.held
            assert app.world.position.epoch > 7  # SOA serials keep rising
            await declare(new, "only-new")
            await until(lambda: "only-new" in app.world.witnesses())
        await new.kill()
        options = EtcdClientConfig(stage.etcd.endpoints, request_timeout_s=1)
        restarted = FencedEtcdStore(options, CollectorRegistry(), KnownLineages(node.state))
        outcomes = await asyncio.gather(
            restarted.list(),
            restarted.list_without_quorum(),
            restarted.commit([], [Put("written", b"1")]),
            return_exceptions=True,
        )
        await restarted.close()
        assert all(isinstance(outcome, StoreUnavailable) for outcome in outcomes), outcomes
        async with store_at(old) as store:
            assert not (await store.list("written")).entries


async def test_managers_agents_and_break_glass_hear_of_a_takeover_from_a_manager(tmp_path):
    connect = partial(break_glass.BreakGlassClient, plaintext=True, peer_timeout_s=60)
    async with fleet(tmp_path, 2) as stage:
        old, new = stage.etcd.members
        await split(stage.etcd)
        await set_epoch(old, 7)
        takeover = await take_over(new, "us")
        stale, live = manager(stage, "m1", old), manager(stage, "m2", new)
        lineages = KnownLineages(tmp_path / "agent")
        async with running(stale) as stale_app, agent(stage, "eu", [stale, live], lineages=lineages) as eu:
            assert (await eu.first()).position.epoch == 7
            async with running(live) as live_app:
                await until(lambda: live_app.connected)
                await peer_lineages.PeerLineages(lineages, stage.pki.agent("eu")).ask([live.api], 60)
                await until(lambda: eu.taken[-1].position.epoch == 2)
                assert stale_app.connected

                await declare(old, "m2", live.api)
                await until(lambda: stale_app.superseded_by() == takeover)
                assert not stale_app.connected

                operator = stage.pki.operator().directory
                with pytest.raises(StoreUnavailable):
                    await connect([old.endpoint], operator, read_timeout_s=2).__aenter__()
        async with connect(stage.etcd.endpoints, operator, read_timeout_s=90) as client:
            assert Position.parse((await client.get("status"))["position"]).epoch == 2


async def test_after_takeovers_on_both_sides_each_holds_until_one_is_kept(tmp_path):
    async with fleet(tmp_path, 2) as stage:
        eu, us = stage.etcd.members
        await split(stage.etcd)
        takeovers = [await take_over(eu, "eu"), await take_over(us, "us")]
        await declare(eu, "only-eu")
        for name, member in (("m1", eu), ("m2", us)):
            async with running(manager(stage, name, member)) as app:
                await until(lambda app=app: app.connected)
        nodes = manager(stage, "m1", us, eu), manager(stage, "m2", eu, us)
        async with running(nodes[0]) as first, running(nodes[1]) as second:
            apps = first, second
            await until(lambda: all(app.connected and app.world.rivals for app in apps))
            assert [app.world.lineage.takeover for app in apps] == takeovers
            for node in nodes:
                incidents = {incident["kind"]: incident for incident in (await stage.ask(node))["incidents"]}
                assert incidents["takeover-conflict"]["severity"] == "critical"
                assert "`gtm takeover eu --keep`" in incidents["takeover-conflict"]["next_step"]
            kept = await take_over(us, "us")
            await until(lambda: all(app.connected and app.world.lineage.takeover == kept for app in apps))
            assert not any(app.world.rivals or "only-eu" in app.world.witnesses() for app in apps)


async def test_a_snapshot_from_before_a_takeover_and_a_wipe_work_in_place(tmp_path):
    async with fleet(tmp_path, 1) as stage:
        (member,) = stage.etcd.members
        snapshot = await stage.etcd.save()
        takeover = await take_over(member, "us")
        await declare(member, "later")
        node = manager(stage, "m1", member)
        async with running(node) as app:
            await until(lambda: app.connected and app.ready)
            before = app.world.lineage
            await stage.etcd.restore(snapshot, token="etcd-cluster")
            await until(lambda: app.connected and app.world.lineage.supersedes(before))
            assert "config/witness/_/later" in app.world.held
            before = app.world.lineage
        await stage.etcd.wipe()
        async with running(node) as app:
            await until(lambda: app.connected and app.world.lineage.supersedes(before))
            assert app.world.lineage.takeover == takeover
            assert "config/cluster/_/eu" in app.world.held


class StoreWithoutWatch(FencedEtcdStore):
    async def follow(self, prefix="", after_revision=None, *, skip_prefixes=()):
        yield await self.list(prefix, skip_prefixes=skip_prefixes)


async def test_a_process_that_stops_right_after_a_restore_accepts_the_next_one(tmp_path):
    async with fleet(tmp_path, 1) as stage:

        async def list_once_and_stop():
            options = EtcdClientConfig(stage.etcd.endpoints)
            store = StoreWithoutWatch(options, CollectorRegistry(), KnownLineages(tmp_path))
            follower = Follower(store, registry=CollectorRegistry())
            try:
                await follower.run(lambda _world, _changed: None)
            finally:
                await store.close()
            return follower.world.lineage

        snapshot = await stage.etcd.save()
        await take_over(stage.etcd.members[0], "us")
        taken_over = await list_once_and_stop()
        await stage.etcd.restore(snapshot, token="etcd-cluster")
        restored = await list_once_and_stop()
        assert restored.supersedes(taken_over)
        await stage.etcd.wipe()
        assert (await list_once_and_stop()).supersedes(restored)


async def test_processes_start_from_a_member_without_a_quorum(tmp_path):
    async with fleet(tmp_path, 2) as stage:
        await stage.etcd.members[0].kill()
        node = stage.node("m1")
        async with running(node) as app, agent(stage, "eu", [node], lineages=KnownLineages()) as eu:
            await stage.until_resolved(node)
            await eu.first()
            assert not app.connected
            listed = app.world
            view = WitnessView("eu", app.store, CollectorRegistry())
            watching = asyncio.create_task(view.run())
            await until(lambda: "eu" in view.world.clusters())
            await cancel_and_wait(watching)
        node = manager(stage, "m1", *stage.etcd.members)
        for saved in (Position(1, 1), Position(1, listed.position.revision + 5)):
            (node.state / "world").write_bytes(dump_world(listed.evolve(position=saved)))
            os.utime(node.state / "world", (0, 0))
            async with running(node) as app:
                await until(lambda app=app: app.ready)
                assert app.world.position == max(saved, listed.position)
                assert not app.connected
