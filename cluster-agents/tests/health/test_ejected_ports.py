# SPDX-License-Identifier: Apache-2.0
"""After an ejection, the agent reports a port while its endpoints refuse, and rarely probes a working one."""

import asyncio

import pytest

from gtm.model.ids import ServiceKey
from gtm.xds.gateway.localize import LocalEndpoint
from gtm.xds.resources.names import egress_cluster
from gtm_agent.health._connect_probes import MAX_PORTS, ConnectResult
from gtm_agent.health._ejected_ports import MAX_REPORTED_S, PAUSE_S, EjectedPorts
from tests.support.virtual_time import in_virtual_time, pass_virtual_time, run_in_virtual_time


class Servers:
    def __init__(self, **results):
        self.results, self.probes = {"a": ConnectResult.REFUSED, "b": ConnectResult.REFUSED, **results}, 0
        endpoints = [LocalEndpoint(address=address, port=3306) for address in self.results]
        self.monitor = EjectedPorts(lambda _: endpoints, self.connect)
        self.task = asyncio.create_task(self.monitor.run())

    async def connect(self, address, _port):
        self.probes += 1
        return self.results[address]

    async def eject(self, *names):
        self.monitor.record_ejections(egress_cluster(ServiceKey("shop", name)) for name in names or ["db"])
        return await self.reported_after(5)

    async def reported_after(self, seconds):
        await pass_virtual_time(seconds)
        return self.monitor.services()


@in_virtual_time
async def test_a_port_is_reported_from_an_ejection_until_one_endpoint_listens():
    servers = Servers()
    assert (await servers.reported_after(60), servers.probes) == (set(), 0)
    assert await servers.eject() == {"shop/db"}
    servers.results["b"] = ConnectResult.ACCEPTED
    assert await servers.reported_after(5) == set()


@pytest.mark.parametrize("result", [ConnectResult.ACCEPTED, ConnectResult.UNKNOWN])
def test_an_ejected_peer_gateway_causes_few_probes_and_no_report(result):
    async def scenario():
        servers = Servers(a=result)
        for _ in range(120):
            assert await servers.eject() == set()
        assert await servers.reported_after(3600) == set()
        return servers.probes

    assert run_in_virtual_time(scenario()) <= 600 / PAUSE_S + 1


@in_virtual_time
async def test_a_single_ejection_during_the_pause_is_not_lost():
    servers = Servers(a=ConnectResult.ACCEPTED)
    await servers.eject()
    servers.results["a"] = ConnectResult.REFUSED
    await servers.eject()
    assert await servers.reported_after(PAUSE_S) == {"shop/db"}


@in_virtual_time
async def test_the_report_ends_an_hour_after_the_last_ejection():
    servers = Servers()
    for _ in range(3):
        await servers.eject()
        assert await servers.reported_after(MAX_REPORTED_S - 60) == {"shop/db"}
    assert await servers.reported_after(60) == set()
    assert await servers.reported_after(2 * PAUSE_S) == set()
    assert await servers.eject() == {"shop/db"}


@in_virtual_time
async def test_the_number_of_reported_ports_is_bounded():
    servers = Servers()
    assert len(await servers.eject(*(f"db{index}" for index in range(1000)))) == MAX_PORTS
