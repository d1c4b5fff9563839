# SPDX-License-Identifier: Apache-2.0
"""Real Envoys follow a database's leader, and end the sessions of a demoted endpoint."""

import asyncio
import re
from contextlib import AsyncExitStack, closing, suppress

import aiohttp
import pytest
import pytest_asyncio
import yaml

from gtm.xds.gates.demotion import demotion_hop
from gtm.xds.gates.direct import direct_hop
from tests.integration.agent.two_clusters import DB, two_clusters
from tests.support.envoy import eventually, write_file
from tests.support.gateway_world import policy_document
from tests.support.ports import free_port
from tests.support.tcp_backend import TcpBackend, answers, dial

pytestmark = [pytest.mark.integration, pytest.mark.asyncio(loop_scope="module")]

SERVERS = {"eu-1": "127.0.2.1", "eu-2": "127.0.2.2", "us-1": "127.0.2.3"}
RULE = "apiVersion: networking.istio.io/v1\nkind: DestinationRule\nmetadata: {namespace: shop, name: db}\n"


class Database:
    """Three servers behind two clusters' gateways. Each says on another port whether it leads."""

    def __init__(self, fleet):
        self.fleet, self.sites = fleet, (fleet.eu, fleet.us)
        self.port, self.check_port = free_port(), free_port()
        self.leaders = set()
        self.requests = set()
        self.open_sessions = AsyncExitStack()

    async def start(self):
        for name, address in SERVERS.items():
            self.fleet.stack.push_async_callback((await TcpBackend(name).start(address, self.port)).close)
            server = await asyncio.start_server(self._respond, address, self.check_port)
            await self.fleet.stack.enter_async_context(server)

    async def _respond(self, reader, writer):
        with suppress(ConnectionError), closing(writer):
            self.requests.add(await reader.read(4096))
            leads = writer.get_extra_info("sockname")[0] in map(SERVERS.get, self.leaders)
            status, role = (200, "master") if leads else (503, "backup")
            writer.write(f"HTTP/1.0 {status} X\r\nContent-Length: 11\r\n\r\nrole:{role}".encode())

    def export(self, *, without="", **check):
        timing = {"port": self.check_port, "interval": "200ms", "timeout": "10s", "rise": 1, "fall": 2}
        for site in self.sites:
            names = [name for name in SERVERS if name.startswith(site.name) and name != without]
            service = {
                "namespace": "shop",
                "name": "db",
                "protocol": "TCP",
                "port": self.fleet.db_port,
                "endpoints": [{"address": SERVERS[name], "port": self.port} for name in names],
                "health_check": timing | check,
            }
            written = write_file(site.directory / "services.new", yaml.safe_dump({"services": [service]}))
            written.rename(site.directory / "services.yaml")

    async def set_mode(self, mode):
        await self.fleet.set_mode(mode, ports=self.fleet.ports[:1])
        await self.confirm()
        if mode != "leader" and self.leaders:
            await self.uses_hop(direct_hop(DB))

    async def set_connection_pool(self, pool):
        """Apply a DestinationRule for the rest of the test."""
        plain = policy_document(f"{RULE}spec: {{host: db}}")
        self.open_sessions.push_async_callback(self.fleet.apply, plain)
        await self.fleet.apply(
            policy_document(f"{RULE}spec: {{host: db, trafficPolicy: {{connectionPool: {pool}}}}}")
        )
        await self.confirm()

    async def confirm(self):
        """Wait until the gateways have applied all earlier changes of resources."""
        await self.fleet.record("eu")
        await self.fleet.eu.reports(is_open=True)
        await self.fleet.us.reports(is_open=False)

    async def is_served_by(self, name):
        async def is_served():
            return {await answers(site.address, self.fleet.db_port) for site in self.sites * 3} == {name}

        await eventually(is_served, f"both gateways reach only {name!r}")

    async def uses_hop(self, hop):
        """Wait until eu's gateway sends all new sessions to this internal listener."""

        async def is_used():
            hosts = await self.fleet.eu.envoy.get("/clusters")
            return set(re.findall(r"^(?!gtm-).*::envoy://(.*)/127\.0\.2\.", hosts, re.MULTILINE)) == {hop}

        await eventually(is_used, f"sessions pass {hop}")

    async def sessions(self, name):
        """Open a session to this server from each cluster."""
        await self.is_served_by(name)
        sessions = [await dial(site.address, self.fleet.db_port) for site in self.sites]
        for session in sessions:
            self.open_sessions.push_async_callback(session.close)
        assert {session.backend for session in sessions} == {name}
        return sessions


async def are_open(sessions):
    return all([await session.echo("write") for session in sessions])


async def all_end(sessions):
    return all([await session.ended(90) for session in sessions])


async def next_role_checks(site):
    """Wait until every cluster has asked for its endpoints' roles again."""

    async def count():
        return sum((await site.envoy.counters("http.gtm-roles.downstream_rq_total")).values())

    before = await count()

    async def has_advanced():
        return await count() > before + 12

    await eventually(has_advanced, "the gateway checks the roles again")


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def running_database(tmp_path_factory):
    async with two_clusters(tmp_path_factory.mktemp("fleet")) as fleet:
        database = Database(fleet)
        await database.start()
        yield database


@pytest_asyncio.fixture(loop_scope="module")
async def db(running_database):
    db = running_database
    db.leaders = {"eu-1"}
    db.export()
    await db.set_mode("leader")
    await db.is_served_by("eu-1")
    async with db.open_sessions:
        yield db
    assert not [
        nack for gateways in db.fleet.manager.world.gateways.values() for nack in gateways["gw"].nacks
    ]


@pytest.mark.parametrize("mode", ["manual", "healthCheck", "leader"])
async def test_a_demotion_within_a_cluster_ends_only_that_endpoints_sessions(db, mode):
    await db.set_mode(mode)
    old = await db.sessions("eu-1")
    db.leaders = {"eu-1", "eu-2"}  # The cluster always has a leader, so its gate stays open.
    new = []

    async def reaches_new_leader():
        new[:] = [await dial(db.fleet.eu.address, db.fleet.db_port)]
        db.open_sessions.push_async_callback(new[0].close)
        return new[0].backend == "eu-2"

    await eventually(reaches_new_leader, "eu-2 passes")
    db.leaders = {"eu-2"}
    assert await all_end(old)
    assert await are_open(new)
    await db.is_served_by("eu-2")


async def test_gateways_follow_without_agents(db):
    sessions = await db.sessions("eu-1")
    for site in db.sites:
        await site.kill_agent()
    for leader in ("us-1", "eu-2"):
        db.leaders = {leader}
        assert await all_end(sessions)
        sessions = await db.sessions(leader)
    db.leaders = set()
    assert await all_end(sessions)
    await db.is_served_by("")
    for site in db.sites:
        await site.start_agent()


async def test_of_two_leaders_new_connections_prefer_the_recorded_one(db):
    sessions = await db.sessions("eu-1")
    db.leaders = {"eu-1", "us-1"}
    await db.fleet.us.reports(is_open=True)
    await db.is_served_by("eu-1")
    await db.fleet.record("us")
    await db.is_served_by("us-1")
    assert await are_open(sessions)


@pytest.mark.faults
@pytest.mark.parametrize("mode", ["manual", "leader"])
async def test_sessions_survive_edits_and_an_agent_restart_and_still_end_on_demotion(db, mode):
    await db.set_mode(mode)
    sessions = await db.sessions("eu-1")
    db.export(protocol="TCP", send=f"ROLE {mode}\r\n", expect={"body": "role:master"})
    await eventually(lambda: f"ROLE {mode}\r\n".encode() in db.requests, "the new check runs")
    await db.set_connection_pool(f"{{tcp: {{connectTimeout: 7s, maxConnections: {500 + ord(mode[0])}}}}}")
    if mode == "manual":
        await db.uses_hop(demotion_hop(DB))  # Only this path applies the timeout.
    sessions += await db.sessions("eu-1")
    await db.fleet.eu.kill_agent()
    await db.fleet.eu.start_agent()
    await db.confirm()
    await next_role_checks(db.fleet.eu)
    assert await are_open(sessions)
    db.leaders = {"eu-2"}
    assert await all_end(sessions)
    await db.is_served_by("eu-2")


@pytest.mark.faults
@pytest.mark.parametrize(
    ("before", "after"), [("leader", "manual"), ("manual", "leader"), ("leader", "leader")]
)
async def test_sessions_survive_a_mode_change_and_a_switchover_ends_them(db, before, after):
    await db.set_mode(before)
    sessions = await db.sessions("eu-1")
    await db.set_mode(after)
    await next_role_checks(db.fleet.eu)
    assert await are_open(sessions)
    await db.fleet.close_eu()
    await db.fleet.eu.reports(is_open=False)
    assert not any([await session.echo("write") for session in sessions])
    await db.is_served_by("")


@pytest.mark.faults
@pytest.mark.parametrize("mode", ["manual", "leader"])
async def test_a_removed_endpoint_loses_its_sessions(db, mode):
    await db.set_mode(mode)
    sessions = await db.sessions("eu-1")
    db.export(without="eu-1")
    assert await all_end(sessions)


@pytest.mark.faults
async def test_direct_sessions_outlast_their_check_and_end_after_the_grace_period(db):
    await db.set_mode("manual")
    sessions = await db.sessions("eu-1")
    db.fleet.eu.write_services()  # Its probe only connects, so it is no leader check.
    await db.is_served_by("eu")
    await db.fleet.close_eu(grace_s=600)
    await db.is_served_by("")
    await next_role_checks(db.fleet.eu)
    await db.fleet.eu.reports(is_open=False, unconfirmed=("gw",))
    assert await are_open(sessions)
    await db.confirm()
    await db.fleet.close_eu()
    await db.fleet.eu.reports(is_open=False)
    assert not any([await session.echo("write") for session in sessions])


@pytest.mark.faults
async def test_callers_leave_a_frozen_peer(db):
    _, remote = await db.sessions("eu-1")
    db.fleet.eu.envoy.stop()
    db.open_sessions.callback(db.fleet.eu.envoy.cont)
    db.leaders = {"us-1"}
    assert await all_end([remote])
    await db.fleet.us.reports(is_open=True)
    assert await answers(db.fleet.us.address, db.fleet.db_port) == "us-1"


@pytest.mark.faults
async def test_an_excluded_leader_loses_its_sessions(db):
    sessions = await db.sessions("eu-1")
    routing = {"singleActive": "leader", "policy": {"allowedClusters": ["us"]}}
    await db.fleet.set_mode("leader", ports=db.fleet.ports[:1], routing=routing)
    assert await all_end(sessions)
    await db.is_served_by("")


@pytest.mark.faults
async def test_the_agent_runs_a_check_that_gateways_cannot_run(db):
    sessions = await db.sessions("eu-1")
    db.export(timeout="11s")
    await eventually(lambda: db.fleet.manager.world.services[DB]["eu"].unsupported_check, "eu reports it")
    await next_role_checks(db.fleet.eu)
    assert await are_open(sessions)
    db.leaders = {"us-1"}
    assert await all_end(sessions)
    await db.is_served_by("us-1")


@pytest.mark.faults
async def test_a_restarted_agent_serves_a_new_gateway_without_a_manager_or_etcd(tmp_path):
    async with two_clusters(tmp_path) as fleet:
        db = Database(fleet)
        await db.start()
        db.leaders = {"eu-1"}
        db.export()
        await db.set_mode("leader")
        await db.is_served_by("eu-1")
        await fleet.manager.serve_nobody()
        await fleet.etcd.members[0].kill()
        await fleet.us.kill_agent()
        await fleet.us.envoy.kill()
        await fleet.us.start_agent()
        await fleet.us.start_envoy()
        await db.is_served_by("eu-1")
        db.leaders = {"us-1"}
        await db.is_served_by("us-1")


@pytest.mark.faults
async def test_each_port_follows_and_other_services_keep_their_sessions(tmp_path):
    async with two_clusters(tmp_path) as fleet:
        db, second_port = Database(fleet), free_port()
        await db.confirm()
        await eventually(lambda: answers(fleet.eu.address, fleet.other_port), "the other service is served")
        bystander = await dial(fleet.eu.address, fleet.other_port)
        fleet.stack.push_async_callback(bystander.close)
        second = {"name": "http", "port": 80, "protocol": "TCP", "gatewayPort": second_port}
        await fleet.set_mode("leader", ports=[fleet.ports[0], second])
        await fleet.record("us")
        for site in db.sites:
            await site.reports(is_open=True)
        await db.is_served_by("us")

        async def reaches_second_port():
            with suppress(aiohttp.ClientError):
                async with aiohttp.request(
                    "POST", f"http://{fleet.eu.address}:{second_port}/body"
                ) as response:
                    return (await response.json())["backend"] == "us"

        await eventually(reaches_second_port, "the second port reaches us")
        await fleet.set_mode(None, ports=fleet.ports[:1])
        await eventually(lambda: not fleet.eu.gate.change_id, "eu drops the setting")
        await eventually(lambda: answers(fleet.eu.address, fleet.db_port), "the service is load-balanced")
        assert await are_open([bystander])


@pytest.mark.faults
async def test_a_check_that_cannot_run_does_not_close_a_manual_primary(tmp_path):
    async with two_clusters(tmp_path) as fleet:
        db = Database(fleet)
        await db.start()
        db.export(
            without="eu-2", protocol="HTTP", headers=[{"name": "Authorization", "valueFile": "missing"}]
        )
        await db.set_mode("manual")
        await eventually(lambda: fleet.manager.world.services[DB]["eu"].doubt, "eu cannot run the check")
        async with db.open_sessions:
            sessions = await db.sessions("eu-1")
            await next_role_checks(fleet.eu)
            assert await are_open(sessions)
            db.export(without="eu-2")
            assert await all_end(sessions)
