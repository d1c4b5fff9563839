# SPDX-License-Identifier: Apache-2.0
"""A failover reaches the DNS workers while a changed zone is still being parsed."""

import asyncio
import threading
from contextlib import asynccontextmanager
from types import SimpleNamespace

import dns.rcode
import pytest
from prometheus_client import CollectorRegistry

from gtm.dns.zones.parse_cache import ParseCache, using_cache
from gtm.manager.outputs.dns import AnswerOutput
from gtm.manager.planning.cycle import Cycle
from gtm.model.document import DnsZone, GlobalService
from gtm.model.persistent_map import Map
from gtm.model.world import World
from gtm.runtime.waiting import cancel_and_wait
from tests.support.dns import addresses, ask, plan, route, service
from tests.support.waiting import until

APEX = "$TTL 60\n@ SOA ns admin 1 2 3 4 5\n@ NS ns\nns A 192.0.2.1\n"
EU, US = "203.0.113.1", "203.0.113.11"


class GatedParser(ParseCache):
    """Each parse waits for a permit."""

    def __init__(self):
        super().__init__()
        self.permits = threading.Semaphore(0)
        self.started = 0

    def parse(self, source):
        self.started += 1
        assert self.permits.acquire(timeout=180)
        return super().parse(source)


class Node:
    def __init__(self):
        self.parser = GatedParser()
        self.workers = SimpleNamespace(table=None, publish=self._install)
        self.output = AnswerOutput(self.workers, CollectorRegistry(), state_age_s=float)
        self._revision = 0

    async def _install(self, table, *, source_data_age_s):
        self.workers.table = table

    def publish(self, zones, **cluster_by_service):
        """Each service has the host NAME.example.com, and sends all clients to one cluster."""
        self._revision += 1
        resources = [*zones, *map(global_service, cluster_by_service)]
        plans = {
            name: service(route("west", **{cluster: 100}), hosts=(f"{name}.example.com",), max_answers=1)
            for name, cluster in cluster_by_service.items()
        }
        world = World(documents=Map({each.key: each for each in resources}))
        self.output.publish(Cycle(world=world, plan=plan(self._revision, **plans)))

    def answer(self, label):
        response = ask(self.workers.table, f"{label}.example.com")
        return addresses(response)[0] if response.answer else dns.rcode.to_text(response.rcode())


def zone(records="", origin="example.com"):
    spec = {"origin": origin, "zoneFile": APEX + records}
    return DnsZone.model_validate({"metadata": {"name": origin.replace(".", "-")}, "spec": spec})


def global_service(name):
    spec = {"hosts": [f"{name}.example.com"], "ports": [{"name": "http", "port": 80}]}
    return GlobalService.model_validate({"metadata": {"namespace": "shop", "name": name}, "spec": spec})


@asynccontextmanager
async def serving(first_zone, **cluster_by_service):
    node = Node()
    with using_cache(node.parser):
        task = asyncio.create_task(node.output.run())
        try:
            node.parser.permits.release()
            node.publish([first_zone], **cluster_by_service)
            await until(lambda: node.output.settled)
            yield node
        finally:
            node.parser.permits.release(10)
            await cancel_and_wait(task)


@pytest.mark.parametrize("is_new", [False, True], ids=["edited", "new"])
async def test_a_failover_does_not_wait_for_a_zone(is_new):
    first = zone("www.sub A 192.0.2.2\n")
    zones = (
        [first, zone("www A 192.0.2.3\n", "sub.example.com")] if is_new else [zone("www.sub A 192.0.2.3\n")]
    )
    async with serving(first, web="eu") as node:
        node.publish(zones, web="eu")
        await until(lambda: node.parser.started == 2)
        node.publish(zones, web="us")
        await until(lambda: node.answer("web") == US)
        assert (node.answer("www.sub"), node.output.settled) == ("192.0.2.2", False)
        node.parser.permits.release()
        await until(lambda: node.output.settled)
        assert (node.answer("web"), node.answer("www.sub")) == (US, "192.0.2.3")


async def test_names_move_between_a_zone_and_services_in_one_step():
    async with serving(zone("new A 192.0.2.2\n"), web="eu", old="eu") as node:
        node.publish([zone("old A 192.0.2.3\n")], web="us", new="us")
        await until(lambda: node.answer("web") == US)
        assert (node.answer("old"), node.answer("new")) == (EU, "192.0.2.2")
        node.parser.permits.release()
        await until(lambda: node.output.settled)
        assert (node.answer("old"), node.answer("new")) == ("192.0.2.3", US)


async def test_a_later_edit_neither_holds_back_the_parsed_one_nor_undoes_a_failover():
    second, third = zone("www A 192.0.2.2\n"), zone("www A 192.0.2.3\n")
    async with serving(zone(), web="eu", old="eu") as node:
        node.publish([second], web="eu", old="eu")
        await until(lambda: node.parser.started == 2)
        node.publish([second], web="eu", old="us")
        await until(lambda: node.answer("old") == US)
        node.publish([third], web="eu")
        node.parser.permits.release()
        await until(lambda: node.answer("www") == "192.0.2.2")
        assert (node.answer("old"), node.output.settled) == (US, False)
        node.parser.permits.release()
        await until(lambda: node.output.settled)
        assert (node.answer("www"), node.answer("old")) == ("192.0.2.3", "NXDOMAIN")


async def test_a_zone_that_is_deleted_during_its_parse_is_never_served():
    first = zone()
    async with serving(first, web="eu") as node:
        node.publish([first, zone(origin="sub.example.com")], web="eu")
        await until(lambda: node.parser.started == 2)
        node.publish([first], web="eu")
        await until(lambda: node.output.settled)
        node.publish([zone("www A 192.0.2.2\n")], web="eu")
        node.parser.permits.release()
        await until(lambda: node.parser.started == 3)
        node.publish([zone("www A 192.0.2.2\n")], web="us")
        await until(lambda: node.answer("web") == US)
        assert node.answer("ns.sub") == "NXDOMAIN"
