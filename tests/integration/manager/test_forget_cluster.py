# SPDX-License-Identifier: Apache-2.0
"""`POST clusters/{name}/forget`, with a real manager and etcd."""

import json

import pytest

from gtm.installer.fleet_api import FleetApi
from gtm.model.errors import ConfigError, GuardRefused
from gtm.model.ids import DocumentKey
from gtm.model.ledger import ClusterLedger, HeartbeatLoss
from gtm.model.override import Action, Override
from gtm.model.sync_record import COPIES, SOURCE
from gtm.store import codec, keys
from gtm.store.protocol import Delete, DeletePrefix, Put
from tests.integration.manager.stage import documents, open_stage, running

pytestmark = pytest.mark.integration
_BODY = {"reason": "eu is gone"}


async def test_only_a_deleted_clusters_own_records_go(tmp_path):
    async with open_stage(tmp_path) as stage, running(node := stage.node("m1", dns=None)):

        async def write(*operations):
            await stage.store.commit([], operations)
            await stage.settled(node)

        async def stored(cluster):
            entries = (await stage.store.list()).entries
            return {entry.key for entry in entries if cluster in entry.key.split("/")[1:2]}

        for cluster, count in (("eu", 100), ("eu", 150), ("us", 400)):
            value = Override(
                cluster=cluster, action=Action.WEIGHT, weight=1, owner="a", reason="r", created_at=0
            )
            await write(*(Put(keys.override(str(count + n)), codec.encode(value)) for n in range(100)))
        silence = ClusterLedger(silent=HeartbeatLoss(at=0))
        await write(Put(keys.cluster_ledger("eu"), codec.encode(silence)), Put("clusters/eu-2/drills", b"{}"))
        others = await stored("us") | await stored("eu-2")
        async with stage.client(node) as client:
            with pytest.raises(GuardRefused, match="Cluster eu still exists"):
                await client.post("clusters/eu/forget", _BODY)
            with pytest.raises(ConfigError, match="is not a cluster's name"):
                await client.post("clusters/_/forget", _BODY)
            await write(
                Delete(keys.document(DocumentKey("Cluster", "", "eu"))), Put(keys.OVERRIDES_LOCK, b"x")
            )
            with pytest.raises(GuardRefused, match="overrides are locked"):
                await client.post("clusters/eu/forget", _BODY)
            await write(Delete(keys.OVERRIDES_LOCK))
            await client.post("clusters/eu/forget", {"dry_run": True})
            assert {"ledger/eu", "clusters/eu/profile", "witnesses/eu/heartbeat"} <= await stored("eu")
            for _ in range(2):
                await client.post("clusters/eu/forget", _BODY)
                await stage.settled(node)
            assert [row["cluster"] for row in await client.get("overrides")] == ["us"] * 100
        assert await stored("eu") == set()
        assert others <= await stored("us") | await stored("eu-2")


async def test_a_cluster_that_a_running_cluster_syncs_is_rejected_before_any_change(tmp_path):
    async with open_stage(tmp_path) as stage, running(node := stage.node("m1", dns=None)):

        async def check(*sources):
            eu = documents()[0]
            copies = json.dumps({name: {"digest": "1"} for name in sources})
            metadata = eu.metadata.model_copy(update={"annotations": {COPIES: copies, SOURCE: "eu"}})
            value = codec.encode(eu.model_copy(update={"metadata": metadata}))
            await stage.store.commit([], [Put(keys.document(eu.key), value)])
            await stage.settled(node)
            async with stage.client(node) as client:
                await client.post("clusters/eu/forget", {"dry_run": True})

        with pytest.raises(GuardRefused, match="Cluster eu is synced from us,"):
            await check("eu", "us")
        await check("eu", "lost-too")


async def test_a_dry_run_finds_the_obstacles_while_git_still_has_the_cluster(tmp_path):
    async with open_stage(tmp_path) as stage, running(node := stage.node("m1", dns=None)):
        api = FleetApi(
            fleet=None, connect=lambda: stage.client(node), track_drain=None, progress=print, timeout_s=60
        )
        eu = documents()[0]
        annotations = {COPIES: json.dumps({"us": {"digest": "1"}}), SOURCE: "us"}
        synced = eu.model_copy(
            update={"metadata": eu.metadata.model_copy(update={"annotations": annotations})}
        )
        await stage.store.commit([], [Put(keys.document(eu.key), codec.encode(synced))])
        await stage.settled(node)
        await api.check_removal("eu", force=False, may_be_in_git=True)
        with pytest.raises(GuardRefused, match="Cluster eu is synced from us,"):
            await api.check_removal("eu", force=False)

        await stage.store.commit([], [DeletePrefix("clusters/us/services/")])
        await stage.settled(node)
        with pytest.raises(GuardRefused, match=r"(?s)removes the last cluster.*in another cluster"):
            await api.check_drain("eu")
