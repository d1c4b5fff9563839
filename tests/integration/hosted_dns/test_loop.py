# SPDX-License-Identifier: Apache-2.0
"""The publishing loop on an injected clock: an hour of provider faults, and two independent nodes."""

import asyncio
from contextlib import asynccontextmanager
from itertools import pairwise

import pytest
from prometheus_client import CollectorRegistry

from gtm.dns.publish.lease import PublisherIdentity
from gtm.dns.publish.provider import ChangeRejected
from gtm.manager.outputs.external_dns import ROLE, PublicationOutput, open_target
from gtm.manager.planning.cycle import Cycle
from gtm.model.document import GlobalService, Witness
from gtm.model.errors import ConfigError
from gtm.model.ids import ServiceKey
from gtm.model.persistent_map import Map
from gtm.model.vote import AddressVote, TargetVotes
from gtm.model.world import World
from gtm.runtime.waiting import cancel_and_wait
from gtm.store.leader_election import Election, leading_gauge
from gtm.store.memory import MemoryStore
from tests.integration.hosted_dns.publishing import EU, EU_2, US, in_virtual_time, publication, routing
from tests.support.hosted_dns import DISCONNECT

pytestmark = pytest.mark.integration

BOTH, WRITES = ("GET", "POST"), ("POST",)
OUTAGES = {
    "429": (BOTH, [(429, {"Retry-After": "300"}, b"")]),
    "500": (BOTH, [(500, {}, b"Internal Server Error")]),
    "garbage": (BOTH, [(200, {}, body) for body in (b"\xff\0<", b"<html></html>", b"", b"[]", b"{}")]),
    "garbage-for-writes": (WRITES, [(200, {}, body) for body in (b"<html></html>", b'{"success":true}')]),
    "nothing": (BOTH, [DISCONNECT]),
}


class Node:
    """The publishing part of one `gtm up`, with its own store."""

    def __init__(self, output, *documents):
        self.output = output
        self.world = World(documents=Map({document.key: document for document in documents}))

    def route_to(self, cluster):
        self.output.publish(
            Cycle(world=self.world, plan=routing("web", **{cluster: 100}), plan_digest=cluster)
        )

    @property
    def state(self):
        (view,) = self.output.views()
        return view.state


@asynccontextmanager
async def running(document, cluster, name="a", process="1", others=()):
    store, registry = MemoryStore(), CollectorRegistry()
    election = Election(store, ROLE, "local", leading_gauge(registry), lease_s=600)
    node = Node(
        PublicationOutput(election, registry, publisher_identity=PublisherIdentity(name, process)),
        document,
        *others,
    )
    task = asyncio.create_task(node.output.run())
    try:
        node.route_to(cluster)
        await asyncio.sleep(5)
        yield node
    finally:
        await cancel_and_wait(task)
        await store.close()


@pytest.mark.parametrize("outage", OUTAGES)
@in_virtual_time
async def test_an_hour_of_faults_loses_no_record_raises_an_alert_and_ends_with_the_latest_plan(zone, outage):
    zone.clock = asyncio.get_running_loop().time
    zone.faulty_methods, faults = OUTAGES[outage]
    async with running(publication(zone, {"takeoverAfter": "10m"}), "eu") as node:
        before = zone.records()
        assert zone.values("web") == [EU, EU_2]
        zone.requests.clear()
        for number, cluster in enumerate(["cdn", "us"] * 5):
            zone.fault = faults[number % len(faults)]
            node.route_to(cluster)
            await asyncio.sleep(360)
            (alert,) = node.output.faults
            assert "the existing records stay in effect: " + node.output.views()[0].target in alert
        assert zone.records() == before
        gaps = [later[0] - earlier[0] for earlier, later in pairwise(zone.requests)]
        assert min(gaps) >= (300 if outage == "429" else 0.25)
        assert len(gaps) < 500
        zone.fault = None
        await asyncio.sleep(310)
        assert (zone.values("web"), node.output.faults, node.state) == ([US], [], "published")


@pytest.mark.parametrize("second_name", ["b", "a"])
@in_virtual_time
async def test_nodes_that_disagree_do_not_flap_and_the_survivor_takes_over(zone, second_name):
    """Clones can have the same name. The later one then takes the lease, as after a restart."""
    document = publication(zone)
    async with (
        running(document, "eu", "a", "1") as first,
        running(document, "us", second_name, "2") as second,
    ):
        active, standby = (first, second) if second_name == "b" else (second, first)
        answers = {first: [EU, EU_2], second: [US]}
        for _ in range(8):
            await asyncio.sleep(20)
            assert zone.values("web") == answers[active]
            assert (active.state, standby.state, standby.output.faults) == ("published", "elsewhere", [])
        with pytest.raises(ConfigError, match="node a publishes this zone"):
            await standby.output.publish_function("hosted")(dry_run=False, force=True)

        active.output.publish(Cycle(world=World(), plan=routing("web"), plan_digest="stopped"))
        await asyncio.sleep(40)
        assert zone.values("web") == answers[active]
        await asyncio.sleep(55)
        assert (zone.values("web"), standby.state) == (answers[standby], "published")
    async with running(document, "eu", "a" if second_name == "a" else "b", "3") as restarted:
        assert (zone.values("web"), restarted.state) == ([EU, EU_2], "published")


@in_virtual_time
async def test_the_time_in_which_the_provider_is_down_does_not_expire_the_lease(cloudflare):
    document = publication(cloudflare)
    async with running(document, "eu", "a") as active, running(document, "us", "b") as standby:
        for outage_s in (100, 107, 114):
            cloudflare.fault = (500, {}, b"")
            await asyncio.sleep(outage_s)
            cloudflare.fault = None
            await asyncio.sleep(40)
            assert (active.state, standby.state) == ("published", "elsewhere")


@pytest.mark.parametrize("check_ends", [True, False])
@in_virtual_time
async def test_a_start_waits_a_while_for_the_first_health_check(cloudflare, check_ends):
    spec = {"targets": [{"cluster": "eu", "address": EU}], "healthCheck": {"port": 80}}
    service = GlobalService.model_validate({"metadata": {"namespace": "shop", "name": "web"}, "spec": spec})
    witness = Witness.model_validate({"metadata": {"name": "local"}, "spec": {"site": "a", "region": "a"}})
    async with running(publication(cloudflare), "eu", others=(service, witness)) as node:
        assert (cloudflare.values("web"), node.state) == ([], "waiting")
        if check_ends:
            votes = TargetVotes(targets={EU: {EU: AddressVote(healthy=False)}})
            node.world = node.world.evolve(target_votes=Map({ServiceKey("shop", "web"): Map(local=votes)}))
        node.route_to("us")
        await asyncio.sleep(5 if check_ends else 30)
        assert cloudflare.values("web") == [US]


@in_virtual_time
async def test_a_failover_that_other_records_block_raises_an_alert(cloudflare):
    async with running(publication(cloudflare), "eu") as node:
        cloudflare.add(["web"], "TXT", "added by hand")
        node.route_to("cdn")
        await asyncio.sleep(5)
        (alert,) = node.output.faults
        assert "old records of web.example.com. stay in effect" in alert
        node.route_to("us")
        await asyncio.sleep(5)
        assert (cloudflare.values("web"), node.output.faults) == ([US], [])


@in_virtual_time
async def test_nodes_that_each_created_a_lease_agree_on_one(cloudflare):
    for name in "ba":
        text = f"heritage=gtm,node={name},process=1,seconds=60,renewal=1"
        cloudflare.add(["prod._gtm-lease"], "TXT", text)
    document = publication(cloudflare)
    async with running(document, "us", "b") as standby, running(document, "eu", "a") as active:
        await asyncio.sleep(200)
        assert (active.state, standby.state, cloudflare.values("web")) == (
            "published",
            "elsewhere",
            [EU, EU_2],
        )


@in_virtual_time
async def test_a_write_that_is_based_on_a_replaced_lease_is_rejected(cloudflare):
    """moto does not compare the values of a DELETE with the current record, so it cannot show this."""
    document = publication(cloudflare)
    async with running(document, "eu"):
        stalled = open_target(document)._provider
        assert await stalled.read_lease()
        await asyncio.sleep(20)
        with pytest.raises(ChangeRejected):
            await stalled.write((), b"\x05stale")
