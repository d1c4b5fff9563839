# SPDX-License-Identifier: Apache-2.0
"""Edits keep permitted TCP sessions, end forbidden ones, and warn whenever they close any."""

import asyncio
from contextlib import AsyncExitStack
from dataclasses import replace
from pathlib import Path

import pytest
from envoy.config.core.v3.extension_pb2 import TypedExtensionConfig
from envoy.extensions.filters.network.tcp_proxy.v3.tcp_proxy_pb2 import TcpProxy
from google.protobuf.json_format import MessageToDict

from gtm.model.persistent_map import Map
from gtm.model.report import GatewayStatus
from gtm.xds.resource import EXTENSION_CONFIG
from gtm.xds.session_changes import closed_session_warnings
from tests.integration.gateways.mesh import running_mesh
from tests.integration.gateways.test_tcp import DB, access, port_of, tcp_service, treatment
from tests.integration.gateways.test_telemetry import providers, telemetry
from tests.support.envoy import eventually
from tests.support.gateway_world import route
from tests.support.pki import cluster_trust_domain
from tests.support.ports import free_port
from tests.support.tcp_backend import dial

pytestmark = pytest.mark.integration


def sources(action, field, *values):
    return access(action, f"[{{from: [{{source: {{{field}: {list(values)}}}}}]}}]")


class Sessions:
    """The database is in us, so sessions through eu are remote."""

    def __init__(self, mesh, stack):
        self.mesh, self.stack = mesh, stack

    async def open(self, site, source=""):
        line = await dial(self.mesh.sites[site].address, port_of(self.mesh), source=source)
        self.stack.push_async_callback(line.close)
        assert await line.echo("begin")
        return line

    async def edit(self, *policies, hosts=("db.example.com",)):
        """Apply the edit, wait until Envoy has finished draining, and return the warnings."""
        changes = {"policies": policies, "services": (tcp_service(DB, port_of(self.mesh), hosts),)}
        status = Map({"gateway": GatewayStatus(connected=True)})
        before, after = (
            fleet.world().evolve(gateways=Map(eu=status, us=status))
            for fleet in (self.mesh.fleet, replace(self.mesh.fleet, **changes))
        )
        self.mesh.publish(**changes)
        await self.mesh.settle()
        await eventually(self._has_drained, "no listener is warming or draining")
        return " ".join(finding.message for finding in closed_session_warnings(before, after))

    async def _has_drained(self):
        pattern = "listener_manager.total_.*(draining|warming)"
        stats = await asyncio.gather(*(site.envoy.counters(pattern) for site in self.mesh.sites.values()))
        return all(values and not any(values.values()) for values in stats)


@pytest.fixture
async def sessions(tmp_path, pki):
    services = (tcp_service(DB, free_port("127.0.61.1"), ("db.example.com",)),)
    routes = {DB: (route("eu", {"us": 100}), route("us", {"us": 100}))}
    async with (
        running_mesh(
            tmp_path, pki, ["eu", "us"], services, routes, arguments=("--drain-time-s", "0")
        ) as mesh,
        AsyncExitStack() as stack,
    ):
        yield Sessions(mesh, stack)


async def test_permitted_sessions_survive_edits(sessions, tmp_path):
    lines = [await sessions.open("eu"), await sessions.open("us")]

    async def survives(*policies, **changes):
        warnings = await sessions.edit(*policies, **changes)
        assert [await line.echo("select") for line in lines] == [True, True]
        return warnings

    def logging(path):
        file = providers(json={"envoyFileAccessLog": {"path": str(path)}})
        return file, telemetry("{accessLogging: [{providers: [{name: json}]}]}")

    assert await survives(hosts=("a.example.com", "b.example.com")) == ""
    assert await survives(*logging(tmp_path / "log")) == ""
    assert await survives(*treatment("{connectionPool: {tcp: {idleTimeout: 9h, connectTimeout: 3s}}}")) == ""
    assert await survives(sources("AUDIT", "ipBlocks", "127.0.0.1")) == ""
    assert await survives(sources("DENY", "namespaces", "other")) == ""
    assert "(from 10.0.0.0/8)" in await survives(sources("DENY", "ipBlocks", "10.1.0.0/16"))
    await survives(sources("DENY", "ipBlocks", "10.2.0.0/16", "203.0.113.0/24", "2001:db8::/32"))
    await survives(sources("ALLOW", "ipBlocks", "127.0.0.0/8"))
    assert await survives(sources("ALLOW", "ipBlocks", "10.1.2.3", "127.0.0.0/8")) == ""
    await survives()
    assert sessions.mesh.refusals == []
    await survives(*logging("/missing/log"))
    await sessions.open("eu")

    await sessions.edit(*treatment("{connectionPool: {tcp: {idleTimeout: 1s}}}"))
    for site in sessions.mesh.sites.values():
        line = await dial(site.address, port_of(sessions.mesh))
        if line is not None:
            assert await line.ended()
            await line.close()
    await survives()


async def test_forbidden_sessions_end_even_if_they_are_silent(sessions):
    remote, local = await sessions.open("eu"), await sessions.open("us")
    warnings = await sessions.edit(
        sources("DENY", "principals", f"{cluster_trust_domain('eu')}/gtm/gateway/eu")
    )
    assert "sessions of shop/db at gateways and between clusters," in warnings
    assert await remote.ended()
    assert await local.echo("select")

    await sessions.edit(sources("ALLOW", "ipBlocks", "127.0.0.8", "127.0.0.9"))
    assert await local.ended()
    kept, removed = await sessions.open("us", "127.0.0.8"), await sessions.open("us", "127.0.0.9")
    assert "(from 127.0.0.9/32)" in await sessions.edit(sources("ALLOW", "ipBlocks", "127.0.0.8"))
    assert await removed.ended()
    assert await kept.echo("select")

    assert "sessions of shop/db at gateways" in await sessions.edit(hosts=())
    assert await kept.ended()


async def test_every_hop_has_keepalives_and_no_idle_limit(sessions):
    await sessions.open("eu")
    us = sessions.mesh.sites["us"]
    ports = {port_of(sessions.mesh), us.ports["ingress"], *(backend.port for backend in us.backends[DB])}

    def sockets_with_keepalive():
        rows = [line.split() for line in Path("/proc/net/tcp").read_text().splitlines()[1:]]
        return sum(
            row[3] == "01" and row[5].startswith("02:")
            for row in rows
            if any(end[2:8] == "3D007F" and int(end[9:], 16) in ports for end in row[1:3])
        )

    await eventually(lambda: sockets_with_keepalive() == 4, "both sockets of both gateways send keepalives")
    for site in sessions.mesh.sites.values():
        configs = site.state.published.of(EXTENSION_CONFIG)
        bodies = [config.body for name, config in configs.items() if name.endswith("/proxy")]
        proxies = [
            TcpProxy.FromString(TypedExtensionConfig.FromString(body).typed_config.value) for body in bodies
        ]
        assert [MessageToDict(proxy).get("idleTimeout") for proxy in proxies] == ["0s", "0s"]
