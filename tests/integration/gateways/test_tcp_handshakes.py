# SPDX-License-Identifier: Apache-2.0
"""A gateway connects to a TCP backend only after the caller has completed its TLS handshake."""

import asyncio
from contextlib import AsyncExitStack
from dataclasses import replace
from types import SimpleNamespace

import pytest

from gtm.xds.resource import ENDPOINT, EXTENSION_CONFIG
from gtm.xds.resources.names import CONNECTS_BEFORE_HANDSHAKE, INLINE_HANDSHAKE_WAIT, local_tcp_name, tcp_host
from tests.integration.gateways.mesh import running_mesh
from tests.support.envoy import eventually
from tests.support.gateway_world import policy_document, route, service_document
from tests.support.ports import free_port
from tests.support.postgres import BIN, running_postgres
from tests.support.skips import not_applicable
from tests.support.tcp_backend import answers, dial
from tests.support.tls_clients import stall_handshake, without_certificate

pytestmark = pytest.mark.integration

DB = "shop/db"
DENY_ALL = """
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {namespace: shop, name: db}
spec: {action: DENY, rules: [{}]}
"""


class Database:
    """The database is in us, so clients in eu reach it through the ingress listener of us."""

    def __init__(self, mesh, port, stack):
        self.mesh, self.port, self.stack = mesh, port, stack
        self.eu, self.us = mesh.sites["eu"], mesh.sites["us"]
        self.ingress = (self.us.address, self.us.ports["ingress"])
        self.server_name = tcp_host(mesh.fleet.services[0].service, port)

    def require_support(self):
        if CONNECTS_BEFORE_HANDSHAKE in self.us.extensions:
            pytest.skip(not_applicable("needs Envoy 1.37"))

    async def open_session(self):
        session = await dial(self.eu.address, self.port)
        self.stack.push_async_callback(session.close)
        assert await session.echo("begin")
        return session

    async def attempts_after_failed_handshakes(self):
        """Return how many connections the gateway has started to the backend for 20 failed handshakes."""

        async def attempts():
            return sum((await self.us.envoy.counters(r"^cluster\..*shop.*\.upstream_cx_total$")).values())

        before = await attempts()
        for _ in range(20):
            assert await answers(*self.ingress, without_certificate(), self.server_name) == ""
        return await attempts() - before

    async def publish(self, **changes):
        async def has_drained():
            values = await self.us.envoy.counters("listener_manager.total_.*(draining|warming)")
            return not any(values.values())

        self.mesh.publish(**changes)
        await self.mesh.settle()
        await eventually(has_drained, "no listener is warming or draining")


@pytest.fixture
async def database(tmp_path, pki):
    port = free_port("127.0.61.1")
    services = (service_document(DB, (), protocol="TCP", port=port),)
    routes = {DB: (route("eu", {"us": 100}), route("us", {"us": 100}))}
    arguments = ("--drain-time-s", "0")
    async with (
        running_mesh(tmp_path, pki, ["eu", "us"], services, routes, backends=1, arguments=arguments) as mesh,
        AsyncExitStack() as stack,
    ):
        yield Database(mesh, port, stack)
        assert mesh.refusals == []


async def test_failed_handshakes_cause_no_connection_to_the_backend(database):
    database.require_support()
    assert await database.attempts_after_failed_handshakes() == 0
    await database.open_session()
    await database.publish(policies=(policy_document(DENY_ALL),))
    assert await database.attempts_after_failed_handshakes() == 0
    assert database.us.backends[DB][0].connections == 1


async def test_a_chain_whose_settings_have_not_arrived_waits_for_the_handshake_too(database):
    database.require_support()
    target = database.us.target
    configs = {name: config for name, config in target.of(EXTENSION_CONFIG).items() if "/proxy" not in name}
    snapshot = replace(target, resources={**target.resources, EXTENSION_CONFIG: configs})
    database.us.board.publish("us", snapshot)
    database.us.target = snapshot

    async def uses_defaults():
        await database.open_session()
        return any((await database.us.envoy.counters("tcp.unconfigured.downstream_cx_total")).values())

    await eventually(uses_defaults, "the chain uses its default config")
    assert await database.attempts_after_failed_handshakes() == 0


@pytest.mark.parametrize("size", [0, 10, 1 << 20])
async def test_data_and_a_half_close_that_precede_the_connection_arrive(database, size):
    for _ in range(10):
        reader, writer = await asyncio.open_connection(database.eu.address, database.port)
        writer.write(b"x" * size)
        writer.write_eof()
        assert await reader.read() == b"us/shop/db/0\n" + b"x" * size
        writer.close()


async def test_a_caller_fails_over_from_a_cluster_without_endpoints(database):
    await database.publish(routes={DB: (route("eu", {"us": 100}, ["eu"]), route("us", {"us": 100}))})
    (backend,) = database.us.backends.pop(DB)
    try:
        await database.publish()
        assert {(await database.open_session()).backend for _ in range(10)} == {"eu/shop/db/0"}
    finally:
        database.us.backends[DB] = [backend]
    await database.publish()
    database.require_support()
    assert await database.attempts_after_failed_handshakes() == 0


async def test_endpoints_that_arrive_before_the_proxy_settings_are_protected(database):
    database.require_support()
    us = database.us
    endpoints, backends = us.target.of(ENDPOINT), us.backends.pop(DB)
    try:
        await database.publish()
    finally:
        us.backends[DB] = backends
    us.target = replace(us.target, resources={**us.target.resources, ENDPOINT: endpoints})
    us.board.publish("us", us.target)

    async def has_endpoint():
        return any((await us.envoy.counters(r"tcp\.gtm\.internal.local\.membership_total")).values())

    await eventually(has_endpoint, "the endpoint has arrived")
    assert await database.attempts_after_failed_handshakes() == 0


async def test_a_gateway_reports_the_connections_that_fail_after_the_handshake(database):
    database.require_support()
    # In panic mode Envoy selects ejected endpoints, so even the control would not fail over.
    spec = {"routing": {"allDown": "noData"}}
    await database.publish(
        services=(service_document(DB, (), protocol="TCP", port=database.port, spec=spec),),
        routes={DB: (route("eu", {"us": 100}, ["eu"]), route("us", {"us": 100}))},
    )
    await database.us.backends[DB][0].close()
    assert await answers(database.eu.address, database.port) == ""
    failing = {local_tcp_name(database.server_name)}
    await eventually(
        lambda: any(load.failing_tcp_clusters == failing for load in database.us.loads), "us reports it"
    )

    # The control: an ingress listener that connects first needs no agent, once it has ejected the endpoint.
    database.us.extensions |= {CONNECTS_BEFORE_HANDSHAKE}
    await database.publish()
    await eventually(lambda: answers(database.eu.address, database.port), "a caller fails over")


async def test_an_agent_upgrade_protects_a_running_envoy_and_keeps_its_sessions(database):
    database.require_support()
    old_bootstrap = database.us.extensions - {INLINE_HANDSHAKE_WAIT}
    # Release 0.5.0 sent to every Envoy what only Envoy 1.36 gets now.
    database.us.extensions = old_bootstrap | {CONNECTS_BEFORE_HANDSHAKE}
    await database.publish()
    session = await database.open_session()
    assert await database.attempts_after_failed_handshakes() == 20

    database.us.extensions = old_bootstrap
    await database.publish()
    assert await database.attempts_after_failed_handshakes() == 0
    assert await session.echo("commit")


@pytest.mark.skipif(BIN is None, reason="needs PostgreSQL")
async def test_stalled_handshakes_use_none_of_postgresqls_slots(database):
    database.require_support()
    async with running_postgres(database.us.address, free_port(database.us.address)) as server:
        backends = database.us.backends[DB]
        database.us.backends[DB] = [SimpleNamespace(name="db", address=server.address, port=server.port)]
        try:
            await database.publish()
            await server.query("alter system set log_connections = on")
            await server.query("select pg_reload_conf()")
            log = server.data_dir.parent / "server.log"
            await eventually(lambda: "log_connections" in log.read_text(), "PostgreSQL logs connections")
            before = log.read_text().count("connection received")
            stalled = [stall_handshake(*database.ingress, database.server_name) for _ in range(200)]
            for writer in await asyncio.gather(*stalled):
                database.stack.callback(writer.close)
            through_gateways = replace(server, address=database.eu.address, port=database.port)
            assert await through_gateways.query("select 1") == "1"
            assert log.read_text().count("connection received") == before + 1
        finally:
            database.us.backends[DB] = backends
