# SPDX-License-Identifier: Apache-2.0
"""A record opens the cluster only if the agent saw it change, or has ruled out a takeover elsewhere."""

import asyncio
from dataclasses import replace

import pytest

from gtm.model.document import Witness
from gtm.model.errors import StoreUnavailable
from gtm.model.ids import ServiceKey
from gtm.model.lineage import Lineage, Takeover
from gtm.model.single_active import ActiveCluster, ActiveRecord
from gtm.model.world import World
from gtm.runtime.waiting import cancel_and_wait
from gtm.store import keys
from gtm.store.codec import encode
from gtm.store.fold import restore_world
from gtm.store.known_lineages import KnownLineages
from gtm.store.memory import MemoryStore
from gtm.store.protocol import Delete, Entry, Listing, Put
from gtm_agent.gateways.active_records import ActiveRecords
from tests.support.fleet_records import cluster_document

DB = ServiceKey("shop", "db")
PORTS = {"eu": 1, "us": 2, "ap": 3, "tie-breaker": 4}


def takeover(site, *lost_sites):
    return Lineage(id=site, epoch=2, takeover=Takeover(id=site, site=site, lost_sites=lost_sites))


def record(change_id, lineage_id=""):
    return encode(ActiveRecord(cluster="eu", change_id=change_id, lineage_id=lineage_id))


async def settle():
    """Nothing here does IO, so the agent is idle or backing off after a few turns of the event loop."""
    for _ in range(20):
        await asyncio.sleep(0)


class Agent:
    """The agent of the cluster eu. Its peers are a function, and use no socket."""

    def __init__(self):
        self.store, self.lineages, self.task, self.changes = MemoryStore(), KnownLineages(), None, []
        self.records = ActiveRecords("eu", lambda: self.changes.append(self.records.obstacle(DB, "1")))

    async def start(self, silent=(), *, clusters=("eu", "us"), sites=PORTS, standbys=("us",), **options):
        documents = [cluster_document(name, name) for name in clusters]
        for site in sites:
            spec = {"site": site, "region": site, "ready": f"127.0.0.1:{PORTS[site]}"}
            documents.append(Witness.model_validate({"metadata": {"name": site}, "spec": spec}))
        puts = [Put(keys.document(document.key), encode(document)) for document in documents]
        puts += [Put(keys.service_report(name, DB), b"{}") for name in standbys]
        await self.store.commit((), [*puts, Put(keys.active(DB), record("1", options.get("lineage_id", "")))])

        async def ask_peers(addresses):
            options.get("meanwhile", lambda: None)()
            return set(addresses) - {f"127.0.0.1:{PORTS[site]}" for site in silent}

        self.task = asyncio.create_task(self.records.run(self.store, self.lineages, ask_peers))
        await settle()
        return self.records.obstacle(DB, "1")


@pytest.fixture
async def agent():
    agent = Agent()
    yield agent
    await cancel_and_wait(agent.task)


@pytest.mark.parametrize(
    ("silent", "fleet", "awaited"),
    [
        ((), {}, ""),
        ((), {"standbys": ()}, ""),
        (("eu",), {}, ""),
        (("us",), {}, "us"),
        (("tie-breaker",), {}, ""),
        (("tie-breaker",), {"standbys": ("eu", "us")}, ""),
        (("tie-breaker",), {"standbys": ("eu",)}, "tie-breaker"),
        (("tie-breaker",), {"sites": ("eu", "tie-breaker")}, "tie-breaker"),
        (("ap",), {"clusters": ("eu", "us", "ap")}, "ap"),
    ],
)
async def test_a_listed_record_waits_for_the_sites_that_may_have_taken_over(agent, silent, fleet, awaited):
    obstacle = await agent.start(silent, **fleet)
    assert f"site {awaited} does not respond" in obstacle if awaited else not obstacle
    assert agent.changes[0]
    assert agent.changes[-1] == obstacle
    assert "quorum" in agent.records.obstacle(DB, "a change in a saved assignment")


async def test_a_peers_takeover_keeps_the_cluster_closed(agent):
    assert "site us took over" in await agent.start(meanwhile=lambda: agent.lineages.learn([takeover("us")]))
    assert all(agent.changes)


async def test_rival_takeovers_keep_the_cluster_closed(agent):
    agent.lineages.follow(takeover("eu"))
    assert "two sites" in await agent.start(meanwhile=lambda: agent.lineages.learn([takeover("us")]))
    assert "two sites" in agent.records.revocation(DB, ActiveCluster(cluster="eu"), 2)


async def test_a_record_is_not_trusted_without_a_second_quorum_read(agent):
    def lose_quorum():
        async def fail(*_args, **_options):
            raise StoreUnavailable("no quorum")

        agent.store.list = fail

    assert "quorum" in await agent.start(meanwhile=lose_quorum)


async def test_a_record_that_is_gone_at_the_second_read_is_not_trusted(agent):
    assert await agent.start(meanwhile=lambda: agent.store.replace(Listing((), 99, 1)))
    assert all(agent.changes)


async def test_a_watched_change_needs_no_peer(agent):
    await agent.start(["us"])
    for change_id, is_trusted in (("1", False), ("2", True)):
        await agent.store.commit((), [Put(keys.active(DB), record(change_id))])
        await settle()
        assert (not agent.records.obstacle(DB, change_id)) is is_trusted
    assert "quorum" in agent.records.obstacle(DB, "1")
    await agent.store.commit((), [Delete(keys.active(DB))])
    await settle()
    assert agent.records.get(DB) is None
    await agent.store.commit((), [Put(keys.active(DB), record("3"))])
    await settle()
    assert not agent.records.obstacle(DB, "3")


@pytest.mark.parametrize(
    ("fields", "is_trusted"),
    [
        ({}, True),
        ({"revision": 9}, False),
        ({"history_regressed": True}, False),
        ({"revision": 9, "history_regressed": True, "follows_takeover": True}, True),
    ],
)
async def test_a_change_in_a_new_listing_is_trusted_unless_the_store_went_back(agent, fields, is_trusted):
    async def follow(_prefix):
        yield Listing((Entry(keys.active(DB), record("1"), 1),), 10, 1)
        yield replace(Listing((Entry(keys.active(DB), record("2"), 2),), 10, 1), **fields)

    agent.store.follow = follow
    await agent.start(["us"])
    assert (not agent.records.obstacle(DB, "2")) is is_trusted


@pytest.mark.parametrize(
    ("lineage", "is_followed", "lineage_id", "is_confirmed", "is_revoked"),
    [
        (Lineage(id="restored", epoch=2), True, "", True, False),
        (takeover("eu", "us"), True, "", False, False),
        (takeover("eu"), True, "", False, False),
        (takeover("us", "ap"), True, "", False, False),
        (takeover("us"), True, "", True, True),
        (takeover("us", "eu"), True, "", True, True),
        (takeover("us", "eu"), True, "us", True, False),
        (takeover("us", "eu"), True, "us", False, True),
        (takeover("us", "eu"), False, "us", True, True),
    ],
)
async def test_a_takeover_closes_a_lost_cluster_until_a_later_record_opens_it(
    agent, lineage, is_followed, lineage_id, is_confirmed, is_revoked
):
    cluster = cluster_document("eu", "eu")
    agent.records.get_world = lambda: restore_world(World(), {keys.document(cluster.key): cluster})
    await agent.start(lineage_id=lineage_id)
    agent.lineages.follow(lineage) if is_followed else agent.lineages.learn([lineage])
    revocation = agent.records.revocation(DB, ActiveCluster(cluster="eu", is_confirmed=is_confirmed), 2)
    assert revocation == ("site us took over" if is_revoked else "")


@pytest.mark.parametrize(
    ("site", "epoch", "is_revoked"), [("us", 1, True), ("us", 2, False), ("eu", 1, False)]
)
async def test_without_a_record_the_assignments_epoch_decides(agent, site, epoch, is_revoked):
    agent.lineages.follow(takeover(site, "ap"))
    await agent.start()
    revocation = agent.records.revocation(ServiceKey("shop", "other"), ActiveCluster(cluster="eu"), epoch)
    assert bool(revocation) is is_revoked
