# SPDX-License-Identifier: Apache-2.0
"""Managers that reach only the zone, on an injected clock: lost quorums, takeovers and propagation."""

import asyncio
from contextlib import asynccontextmanager

import pytest
from prometheus_client import CollectorRegistry

from gtm.manager.outputs.external_dns import ROLE, PublicationOutput
from gtm.manager.outputs.local_answers import NO_FAILURES
from gtm.manager.outputs.publication_source import FleetPublisher
from gtm.manager.planning.cycle import Cycle, next_cycle
from gtm.model.ids import Position
from gtm.model.lineage import Lineage
from gtm.model.persistent_map import Map
from gtm.model.world import World
from gtm.runtime.waiting import cancel_and_wait
from gtm.store import keys
from gtm.store.leader_election import Election, leading_gauge
from gtm.store.memory import MemoryStore
from tests.integration.dns_publish.test_lease import takeover
from tests.integration.hosted_dns.publishing import EU, EU_2, US, in_virtual_time, publication, routing
from tests.integration.hosted_dns.test_loop import running
from tests.unit.manager.outputs import test_overlay as overlays

pytestmark = pytest.mark.integration

ORIGINAL = Lineage()


class Manager:
    """The publishing part of a manager. It is elected whenever it has a quorum."""

    def __init__(self, zone, name, store, has_quorum):
        self.has_quorum, self.rivals, self.local_results = has_quorum, [], NO_FAILURES
        document, registry = publication(zone), CollectorRegistry()
        self._documents = Map({document.key: document})
        fleet_manager = FleetPublisher(
            name=name,
            local_results=lambda: self.local_results,
            is_disputed=lambda: bool(self.rivals),
            learn_rivals=self.rivals.extend,
        )
        election = Election(store, ROLE, name, leading_gauge(registry), lease_s=600)
        self.output = PublicationOutput(election, registry, lambda: self.has_quorum, manager=fleet_manager)

    async def route_to(self, cluster, revision=10, override_revision=1, lineage=ORIGINAL):
        world = World(
            documents=self._documents,
            position=Position(max(1, lineage.epoch), revision),
            revisions=Map({keys.OVERRIDES_REVISION: override_revision}),
            lineage=lineage,
        )
        self.output.publish(Cycle(world=world, plan=routing("web", **{cluster: 100}), plan_digest=cluster))
        await asyncio.sleep(5)


@asynccontextmanager
async def manager(zone, cluster, has_quorum=True, **state):
    store = MemoryStore()
    process = Manager(zone, f"manager-{cluster}", store, has_quorum)
    task = asyncio.create_task(process.output.run())
    try:
        await process.route_to(cluster, **state)
        yield process
    finally:
        await cancel_and_wait(task)
        await store.close()


async def assert_stays(zone, *addresses):
    owner_record = zone.records("_gtm.web")
    assert zone.values("web") == list(addresses)
    await asyncio.sleep(130)
    assert zone.records("_gtm.web") == owner_record


@in_virtual_time
async def test_without_a_quorum_one_manager_writes_until_a_quorum_returns(zone):
    async with manager(zone, "eu") as eu, manager(zone, "us", has_quorum=False) as us:
        await assert_stays(zone, EU, EU_2)
        eu.has_quorum = False
        await asyncio.sleep(100)
        by_state = {process.output.views()[0].state: process for process in (eu, us)}
        addresses = {eu: [EU, EU_2], us: [US]}
        await assert_stays(zone, *addresses[by_state["published"]])
        by_state["elsewhere"].has_quorum = True
        await asyncio.sleep(5)
        await assert_stays(zone, *addresses[by_state["elsewhere"]])


@pytest.mark.parametrize("missed", ["heartbeat", "override", "failover"])
@in_virtual_time
async def test_a_survivor_publishes_only_if_it_missed_no_decision(cloudflare, missed):
    async with manager(cloudflare, "us" if missed == "failover" else "eu") as leader:
        await leader.route_to("eu", revision=11, override_revision=11 if missed == "override" else 1)
        if missed == "heartbeat":
            await asyncio.sleep(30)
    async with manager(cloudflare, "us", has_quorum=False, revision=10) as survivor:
        await asyncio.sleep(100)
        assert cloudflare.values("web") == ([US] if missed == "heartbeat" else [EU, EU_2])
        assert ("newer state" in str(survivor.output.faults)) == (missed != "heartbeat")


@pytest.mark.parametrize("has_missed_a_decision", [False, True])
@in_virtual_time
async def test_a_direct_report_is_published_but_outranks_no_newer_state(cloudflare, has_missed_a_decision):
    state = overlays.fleet(overlays.SPRAY, hosts=["web.example.com"])

    async def publish(process, revision):
        documents, position = state.documents.update(process._documents), Position(1, revision)
        revisions = Map({keys.OVERRIDES_REVISION: revision})
        world = state.evolve(documents=documents, position=position, revisions=revisions)
        process.output.publish(next_cycle(Cycle(), world))
        await asyncio.sleep(100)

    async with manager(cloudflare, "eu") as leader:
        await publish(leader, 12 if has_missed_a_decision else 11)
    async with manager(cloudflare, "us", has_quorum=False) as survivor:
        reports = overlays.agent("us", overlays.NEW)
        survivor.local_results = overlays.results_of(state, {overlays.NEW}, reports=reports)
        await publish(survivor, 11)
        assert (cloudflare.values("web") == [overlays.NEW]) != has_missed_a_decision
        assert ("newer state" in str(survivor.output.faults)) == has_missed_a_decision
        assert ("follows cluster us directly" in str(survivor.output.findings)) != has_missed_a_decision
        position = Position(1, 12 if has_missed_a_decision else 11)
        assert f"position={position}," in str(cloudflare.api.records)


@pytest.mark.parametrize("has_quorum", [True, False])
@in_virtual_time
async def test_a_superseded_store_never_publishes_again(cloudflare, has_quorum):
    restored = Lineage(id="restored", epoch=9)
    async with manager(cloudflare, "eu", lineage=restored) as lost:
        lost.has_quorum = has_quorum
        async with manager(cloudflare, "us", lineage=takeover("us")):
            assert cloudflare.values("web") == [US]
        await assert_stays(cloudflare, US)
        assert "Rejoin this site" in lost.output.faults[0]


@in_virtual_time
async def test_takeovers_on_both_sides_freeze_the_zone_until_one_is_chosen(zone):
    first, second = takeover("eu"), takeover("us")
    async with manager(zone, "eu", lineage=first) as eu, manager(zone, "us", lineage=second) as us:
        await eu.route_to("cdn", lineage=first)
        await assert_stays(zone, EU, EU_2)
        assert (set(eu.rivals), set(us.rivals)) == ({second}, {first})
        us.rivals.clear()
        await us.route_to("us", lineage=takeover("us", first, second))
        await assert_stays(zone, US)


@in_virtual_time
async def test_a_reinstalled_fleet_publishes_once_the_lease_has_expired(cloudflare):
    async with manager(cloudflare, "eu", revision=5000):
        pass
    async with manager(cloudflare, "us", revision=10):
        assert cloudflare.values("web") == [EU, EU_2]
        await asyncio.sleep(80)
        assert cloudflare.values("web") == [US]


@in_virtual_time
async def test_the_lease_of_release_0_3_is_read_and_written(cloudflare):
    released = "heritage=gtm,node=fleet,process=elected,seconds=60,renewal="
    cloudflare.add(["prod._gtm-lease"], "TXT", f"{released}7")
    async with manager(cloudflare, "us", has_quorum=False) as upgraded:
        await assert_stays(cloudflare)
        upgraded.has_quorum = True
        await asyncio.sleep(5)
        assert cloudflare.values("web") == [US]
        assert f'"{released}8"' in [record["content"] for record in cloudflare.api.records.values()]


@pytest.mark.parametrize("may_get_change", [True, False])
@in_virtual_time
async def test_every_node_reports_a_change_until_route_53_has_propagated_it(route53, may_get_change):
    forward, pending = route53.respond, True

    def respond(method, path, headers, body):
        if "/change/" in path and not may_get_change:
            return 403, {}, b"<ErrorResponse><Error><Code>AccessDenied</Code></Error></ErrorResponse>"
        status, headers, content = forward(method, path, headers, body)
        is_pending = pending or method == "POST"
        return status, headers, content.replace(b"INSYNC", b"PENDING") if is_pending else content

    async def reports(*nodes):
        dry_runs = [node.output.publish_function("hosted") for node in nodes]
        return [(await dry_run(dry_run=True, force=False)).propagating for dry_run in dry_runs]

    route53.respond = respond
    document = publication(route53)
    async with running(document, "eu", "a") as writer, running(document, "us", "b") as standby:
        writer.route_to("us")
        await asyncio.sleep(90 if may_get_change else 50)
        assert (route53.values("web"), writer.state, writer.output.faults) == ([US], "published", [])
        assert await reports(writer, standby) == [True, True]
        pending = False
        await asyncio.sleep(15)
        assert await reports(writer, standby) == [False, False]
