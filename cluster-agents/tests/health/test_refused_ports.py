# SPDX-License-Identifier: Apache-2.0
"""The agent withholds a port only while its endpoints refuse, and rarely connects to a working server."""

import asyncio
import shutil
import socket
import subprocess
from dataclasses import replace

import pytest

from gtm.model.ids import ServiceKey
from gtm.xds.gateway.localize import EndpointHealth, LocalEndpoint
from gtm.xds.resources.names import local_tcp_cluster
from gtm_agent.health._connect_probes import MAX_PORTS, ConnectResult, try_connect
from gtm_agent.health._refused_ports import REVIEW_INTERVAL_S, RefusedPorts
from tests.support.network import SKIP_REASON, own_network
from tests.support.virtual_time import in_virtual_time, pass_virtual_time

DB = ServiceKey("shop", "db")
LOOPBACK = ("127.0.0.0/8", "::1/128")


class Servers:
    def __init__(self, *listening):
        self.listening, self.accepted, self.changes = set(listening), 0, []
        self.endpoints = [
            LocalEndpoint(address=address, port=3306, target_by_service_port={3306: 3306, 80: 8080})
            for address in ("a", "b")
        ]
        self.firewalled = set()
        """The addresses that listen, but refuse the agent."""
        self.monitor = RefusedPorts(
            lambda _: self.endpoints, self.connect, self.changes.append, self.refuses_gateway
        )
        self.task = asyncio.create_task(self.monitor.run())

    async def connect(self, address, _port):
        self.accepted += address in self.listening
        return ConnectResult.ACCEPTED if address in self.listening else ConnectResult.REFUSED

    async def report(self):
        self.monitor.record_failures([local_tcp_cluster(DB, 3306)])
        await pass_virtual_time(5)

    async def refuses_gateway(self, address, _port):
        await asyncio.sleep(5)
        return address not in self.listening | self.firewalled

    def ports(self, service=DB):
        return [endpoint.port for endpoint in self.monitor.apply(service, tuple(self.endpoints))]


@in_virtual_time
async def test_only_the_refused_port_is_withheld_until_one_connection_succeeds():
    servers = Servers()
    await servers.report()
    assert servers.ports() == [0, 0]
    assert servers.monitor.apply(DB, tuple(servers.endpoints))[0].target_by_service_port == {
        3306: 0,
        80: 8080,
    }
    assert servers.ports(ServiceKey("shop", "other")) == [3306, 3306]
    servers.listening.add("b")
    await pass_virtual_time(60)
    assert (servers.ports(), servers.accepted, servers.changes) == ([3306, 3306], 1, [DB, DB])


@in_virtual_time
async def test_a_crash_is_detected_soon_after_hours_of_reports_about_a_working_server():
    servers = Servers("b")
    for _ in range(2 * 720):
        await servers.report()
    assert servers.changes == []
    servers.listening.clear()
    for _ in range(8):
        await servers.report()
    assert servers.ports() == [0, 0]


@in_virtual_time
async def test_a_service_is_reported_without_a_gap_until_its_server_returns():
    servers = Servers()
    assert servers.monitor.services() == ()
    await servers.report()
    await pass_virtual_time(REVIEW_INTERVAL_S)
    assert (servers.ports(), servers.monitor.services()) == ([0, 0], ("shop/db",))
    servers.listening.add("b")
    await pass_virtual_time(2)
    assert servers.monitor.services() == ()


@in_virtual_time
async def test_an_unhealthy_endpoint_counts_only_if_none_is_healthy():
    servers = Servers("b")
    servers.endpoints[1] = replace(servers.endpoints[1], health=EndpointHealth.UNHEALTHY)
    await servers.report()
    assert servers.ports() == [0, 0]
    servers.endpoints[0] = replace(servers.endpoints[0], health=EndpointHealth.UNHEALTHY)
    await pass_virtual_time(1)
    assert servers.ports() == [3306, 3306]


@in_virtual_time
async def test_endpoints_return_if_only_the_agent_is_refused_and_when_the_task_ends():
    servers = Servers()
    await servers.report()
    await pass_virtual_time(2 * REVIEW_INTERVAL_S + 20)
    assert servers.changes == [DB]
    servers.firewalled.add("b")
    await pass_virtual_time(REVIEW_INTERVAL_S)
    assert servers.ports() == [3306, 3306]
    await servers.report()
    assert servers.ports() == [0, 0]
    servers.task.cancel()
    await pass_virtual_time(1)
    assert servers.ports() == [3306, 3306]


@in_virtual_time
async def test_the_number_of_probed_ports_is_bounded():
    servers = Servers()
    servers.monitor.record_failures(local_tcp_cluster(DB, port) for port in range(1, 1000))
    await pass_virtual_time(5)
    assert len(servers.changes) == MAX_PORTS


async def test_a_closed_port_is_refused_but_an_overloaded_server_is_not():
    with socket.socket() as server:
        server.bind(("127.0.0.1", 0))
        assert await try_connect(LOOPBACK, *server.getsockname()) is ConnectResult.REFUSED
        assert await try_connect(("10.0.0.0/8",), *server.getsockname()) is ConnectResult.UNKNOWN
        server.listen(0)
        with socket.create_connection(server.getsockname()):  # It fills the accept queue.
            assert await try_connect(LOOPBACK, *server.getsockname()) is ConnectResult.UNKNOWN


async def test_the_server_does_not_see_the_agents_connections():
    """A stall of 200 ms completes a handshake, so a few may get through on a busy machine."""
    with socket.create_server(("127.0.0.1", 0), backlog=64) as server:
        server.settimeout(0)
        for _ in range(20):
            assert await try_connect(LOOPBACK, *server.getsockname()) is ConnectResult.ACCEPTED
        with pytest.raises(BlockingIOError):  # noqa: PT012
            for _ in range(10):
                server.accept()[0].close()


@pytest.mark.integration
@pytest.mark.skipif(bool(SKIP_REASON) or not shutil.which("nft"), reason="needs root and nft")
def test_a_firewall_that_rejects_the_agent_is_not_taken_for_a_closed_port():
    with own_network():
        assert asyncio.run(try_connect(LOOPBACK, "127.0.0.1", 3306)) is ConnectResult.REFUSED
        rules = "table ip test { chain input { type filter hook input priority 0; tcp dport 3306 reject; }; }"
        subprocess.run(["nft", rules], check=True)
        with socket.socket() as client, pytest.raises(ConnectionRefusedError):
            client.connect(("127.0.0.1", 3306))
        assert asyncio.run(try_connect(LOOPBACK, "127.0.0.1", 3306)) is ConnectResult.UNKNOWN
