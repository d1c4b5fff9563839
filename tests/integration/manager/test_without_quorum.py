# SPDX-License-Identifier: Apache-2.0
"""Real DNS nodes on a real etcd, when sites or etcd fail and the witnesses cannot form a quorum."""

import asyncio
from contextlib import AsyncExitStack

import dns.asyncquery
import dns.exception
import pytest
from aiohttp import web

from gtm.manager.outputs.saved_results import RESULTS_FILE
from gtm.model.document import GlobalService, Witness
from gtm.model.ids import DocumentKey
from gtm.model.report import ClusterProfile, Gateway, GatewayPorts
from gtm.store import codec, keys
from gtm.store.protocol import Delete, Put
from tests.integration.manager.stage import ADDRESSES, HOST, WEB, Node, Stage, addresses, started
from tests.support.ports import free_port
from tests.support.query_stream import QueryStream
from tests.support.tcp_proxy import TcpProxy
from tests.support.waiting import until, until_answered

pytestmark = [pytest.mark.integration, pytest.mark.faults]

EU, US = ADDRESSES["eu"], ADDRESSES["us"]
HELD = "db.example.org"


class Site:
    """A server that can hang, be down, or be cut off from the nodes whose checks carry a given name."""

    def __init__(self, address, port):
        self.address, self.port = address, port
        self.down, self.cut_from, self.dropped = False, set(), 0
        self.hangs = False

    async def handle(self, request):
        if self.hangs:
            await asyncio.Event().wait()
        if self.down or request.headers.get("x-node") in self.cut_from:
            self.dropped += 1
            request.transport.abort()
        return web.Response()

    async def drops(self, count):
        wanted = self.dropped + count
        await until(lambda: self.dropped >= wanted)


@pytest.fixture
async def sites():
    port = free_port()
    found = Site(EU, port), Site(US, port)
    async with AsyncExitStack() as stack:
        for site in found:
            runner = web.ServerRunner(web.Server(site.handle, access_log=None, handler_cancellation=True))
            await runner.setup()
            stack.push_async_callback(runner.cleanup)
            await web.TCPSite(runner, site.address, port).start()
        yield found


def put(document):
    return Put(keys.document(document.key), codec.encode(document))


def witness(name, site):
    return put(Witness.model_validate({"metadata": {"name": name}, "spec": {"site": site, "region": site}}))


def service(name, host, without_quorum=None, **spec):
    routing = {"strategy": "failover", "order": ["eu", "us"], "withoutQuorum": without_quorum}
    routing |= {"ramp": {"step": 1}}
    spec |= {"hosts": [host], "routing": routing}
    return put(GlobalService.model_validate({"metadata": {"namespace": "shop", "name": name}, "spec": spec}))


async def use_targets(stage: Stage, port):
    """Replace the agents' clusters by targets, with one witness at each of the two sites."""
    listing = await stage.store.list()
    await stage.store.commit([], [Delete(each.key) for each in listing.entries if "dnszone" not in each.key])
    headers = [{"name": "x-node", "valueFile": "name"}]
    spec = {
        "targets": [{"cluster": name, "address": address} for name, address in ADDRESSES.items()],
        "healthCheck": {"port": port, "interval": "100ms", "timeout": "10s", "fall": 2, "headers": headers},
    }
    services = [service("web", HOST, **spec), service("db", HELD, "hold", **spec)]
    await stage.store.commit([], [*services, witness("m1", "eu"), witness("m2", "us")])


async def use_agents(stage: Stage, port):
    """Give both clusters a public gateway. The only DNS node is in eu, so too few witnesses vote on eu."""
    ports = [{"name": "http", "port": 80, "protocol": "HTTP"}]
    changes = [witness("m1", "eu"), Delete(keys.document(DocumentKey("Witness", "", "m2")))]
    changes += [service("web", HOST, "localChecks", ports=ports), service("db", HELD, ports=ports)]
    for name, address in ADDRESSES.items():
        gateway = Gateway(name="gw-0", addresses=(address,), ports=GatewayPorts(15443, port))
        (report,) = (await stage.store.list(keys.service_report(name, WEB))).entries
        changes += [
            Put(keys.profile(name), codec.encode(ClusterProfile(gateways=(gateway,)))),
            Put(report.key.replace("/web", "/db"), report.value),
        ]
    await stage.store.commit([], changes)


def dns_node(stage: Stage, name, **changes) -> Node:
    secrets = stage.root / f"{name}-secrets"
    secrets.mkdir()
    (secrets / "name").write_text(name)
    timing = {"lease": "6s", "heartbeat": "1s", "probe": {"interval": "500ms", "timeout": "450ms", "rise": 2}}
    return stage.node(name, xds=None, witness=timing, checks={"secrets_dir": str(secrets)}, **changes)


def run(node: Node):
    return started(node, "dns", "node", "--config", str(node.config))


async def answers(stage: Stage, node: Node, expected, host=HOST):
    """Wait for an answer. On the way, none may be empty once the node has answered at all."""
    seen = []

    async def done():
        try:
            found = addresses(await stage.resolve(node, host, timeout_s=2))
        except dns.exception.Timeout, OSError:
            return False
        assert found or not seen
        seen.extend(found)
        return found == [expected]

    await until_answered(done, 90)


async def deviations(stage: Stage, node: Node, count):
    found = []

    async def done():
        found[:] = [each for each in (await stage.ask(node))["alarms"] if "differs from the plan" in each]
        return len(found) == count

    await until_answered(done)
    return found


async def both_vote(stage: Stage):
    async def done():
        return sum("/targets/" in each.key for each in (await stage.store.list("witnesses/")).entries) == 4

    await until_answered(done, 90)


async def test_one_of_two_sites_is_lost(stage: Stage, sites):
    eu, _ = sites
    await use_targets(stage, eu.port)
    first, second = dns_node(stage, "m1"), dns_node(stage, "m2")
    async with run(second):
        async with run(first):
            await both_vote(stage)
            await answers(stage, second, EU)
        eu.down = True
        await answers(stage, second, US)
        assert addresses(await stage.resolve(second, HELD)) == [EU]
        (alert,) = await deviations(stage, second, 1)
        assert (
            f"shop/web: DNS node m2 differs from the plan. Witnesses cannot vote, so it drops {EU}" in alert
        )
        eu.down = False
        await answers(stage, second, EU)
        await deviations(stage, second, 0)


@pytest.mark.own_etcd
async def test_a_partition_between_two_sites(stage: Stage, sites):
    eu, us = sites
    await use_targets(stage, eu.port)
    async with TcpProxy(stage.etcd.endpoints[0]) as link:
        first, second = dns_node(stage, "m1"), dns_node(stage, "m2", etcd={"endpoints": [link.endpoint]})
        async with run(first), run(second):
            await both_vote(stage)
            await answers(stage, second, EU)

            # Only the checks are cut. Both sites vote, and one vote removes nothing.
            eu.cut_from, us.cut_from = {"m2"}, {"m1"}
            await eu.drops(20)
            assert addresses(await stage.resolve(second)) == [EU]

            link.refuse = True
            link.cut()
            await answers(stage, second, US)
            assert addresses(await stage.resolve(first)) == [EU]
            assert addresses(await stage.resolve(second, HELD)) == [EU]

            # A node that reaches nothing keeps the plan.
            us.cut_from.add("m2")
            await answers(stage, second, EU)
            us.cut_from.remove("m2")
            await answers(stage, second, US)

            # The quorum decides again, although the node's own check still fails.
            link.refuse = False
            await answers(stage, second, EU)
            await deviations(stage, second, 0)


@pytest.mark.own_etcd
async def test_a_cluster_dies_while_etcd_is_down_and_the_node_restarts(stage: Stage, sites):
    """The cluster has an agent, and is at the node's own site."""
    eu, _ = sites
    await use_agents(stage, eu.port)
    node = dns_node(stage, "m1")
    async with run(node):
        await answers(stage, node, EU)
        await stage.etcd.members[0].kill()
        eu.down = True
        await answers(stage, node, US)
        assert addresses(await stage.resolve(node, HELD)) == [EU]
        await deviations(stage, node, 1)
        saved = node.state / "local-checks.json"
        await until(lambda: saved.exists() and "false," in saved.read_text())
    async with run(node):
        assert addresses(await stage.until_resolved(node)) == [US]
        dropped = eu.dropped

        async def stays_away():
            assert addresses(await stage.resolve(node)) == [US]
            return eu.dropped > dropped + 8

        await until_answered(stays_away)
        eu.down = False
        await answers(stage, node, EU)


@pytest.mark.own_etcd
async def test_a_dead_cluster_stays_out_when_etcd_fails_too(stage: Stage, sites):
    """The node then starts to probe us as well. That first round lasts until the probe of eu times out."""
    eu, _ = sites
    await use_agents(stage, eu.port)
    node = dns_node(stage, "m1")
    async with run(node):
        await answers(stage, node, EU)
        eu.hangs = True
        await answers(stage, node, US)
        await stage.etcd.members[0].kill()
        saved = node.state / "local-checks.json"

        async def stays_away():
            assert addresses(await stage.resolve(node)) == [US]
            return saved.exists() and '"us":{"gw-0"' in saved.read_text()

        await until_answered(stays_away, 90)


@pytest.mark.own_etcd
@pytest.mark.parametrize("has_etcd", [True, False])
async def test_no_answer_after_a_reboot_names_a_site_that_died_meanwhile(stage: Stage, sites, has_etcd):
    eu, _ = sites
    await use_targets(stage, eu.port)
    await stage.store.commit([], [Delete(keys.document(DocumentKey("Witness", "", "m2")))])
    node = dns_node(stage, "m1")
    async with run(node):
        await answers(stage, node, EU)
    (node.state / RESULTS_FILE).unlink()
    eu.down = True
    if not has_etcd:
        await stage.etcd.members[0].kill()
    stream = QueryStream(node.dns, 1, [dns.asyncquery.tcp], host=HOST)
    async with stream.running(), run(node):
        await until(lambda: stream.outcomes[US] > 50)
    assert set(stream.outcomes) - {"lost", "SERVFAIL"} == {US}
