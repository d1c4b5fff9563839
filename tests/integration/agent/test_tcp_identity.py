# SPDX-License-Identifier: Apache-2.0
"""Real agents and Envoys admit a database's callers by identity. The server in eu has a sidecar."""

import asyncio
import hashlib
import json
from contextlib import AsyncExitStack, closing, suppress
from functools import partial

import pytest
import pytest_asyncio

from gtm.identity.ca.authority import Authority
from gtm.model.interception import INJECTED_LABEL
from gtm.xds.resources import names
from gtm.xds.sidecar.node import SidecarNodeMetadata
from tests.integration.agent.two_clusters import DB, two_clusters
from tests.support import tcp_identity
from tests.support.envoy import eventually, write_file
from tests.support.gateway_world import policy_document
from tests.support.pki import cluster_trust_domain
from tests.support.pods import SKIP_REASON, start_injected_sidecar
from tests.support.ports import free_port
from tests.support.tcp_backend import answers, dial
from tests.support.tcp_identity import accounts, client_context, manifest, mtls, policy, workload_context

pytestmark = [
    pytest.mark.integration,
    pytest.mark.asyncio(loop_scope="module"),
    pytest.mark.skipif(bool(SKIP_REASON), reason=SKIP_REASON),
]


class Database:
    """One server at each site. It speaks first, and answers role checks on the same port."""

    def __init__(self):
        self.ports = {"eu": free_port(), "us": free_port()}
        self.sidecar_port, self.sidecar_xds = free_port(), f"127.0.0.1:{free_port()}"
        self.leader = "eu"
        self.silent_connections = 0
        """The connections that ended without sending anything, as those of a denied caller would."""
        self.open_sessions = AsyncExitStack()

    def prepare(self, fleet):
        self.fleet, self.sites = fleet, (fleet.eu, fleet.us)
        self.ca = Authority.create(fleet.directory / "workloads", tcp_identity.MESH)
        self.sni = names.tcp_host(DB, fleet.db_port)
        fleet.envoy_arguments = ("--drain-time-s", "1")
        account = {
            "namespace": "shop",
            "service_account": "db",
            "token_sha256": hashlib.sha256(b"db").hexdigest(),
        }
        fleet.eu.agent_settings["sidecars"] = {
            "listen": self.sidecar_xds,
            "ca": str(self.ca.directory),
            "workloads": [account],
        }

    async def start(self):
        for port in self.ports.values():
            await self.fleet.stack.enter_async_context(
                await asyncio.start_server(self._serve, "127.0.0.1", port)
            )
        ingress = {
            "port": {"number": self.sidecar_port, "protocol": "TCP"},
            "defaultEndpoint": f"127.0.0.1:{self.ports['eu']}",
        }
        await self.apply(
            tcp_identity.enforced_identity(self.ca),
            manifest("networking.istio.io/v1", "Sidecar", {"ingress": [ingress]}),
        )
        self.sidecar = await start_injected_sidecar(
            self.fleet.directory / "sidecar",
            SidecarNodeMetadata(service="db", inbound="127.0.0.1", outbound=f"127.0.0.1:{free_port()}"),
            token="db",
            trust_domain=cluster_trust_domain("eu"),
            bundle=self.fleet.pki.gateway("eu").bundle_path,
            agent=self.sidecar_xds,
            admin=f"127.0.0.1:{free_port()}",
            arguments=self.fleet.envoy_arguments,
        )
        self.fleet.stack.push_async_callback(self.sidecar.kill)
        self._export(self.fleet.eu, port=self.sidecar_port, labels={INJECTED_LABEL: "true"})
        self._export(self.fleet.us, port=self.ports["us"])

    def _export(self, site, **endpoint):
        check = {"protocol": "TCP", "send": "ROLE\r\n", "expect": {"body": "primary"}}
        service = {
            "namespace": "shop",
            "name": "db",
            "protocol": "TCP",
            "port": self.fleet.db_port,
            "endpoints": [{"address": "127.0.0.1", **endpoint}],
            "health_check": check | {"interval": "300ms", "timeout": "10s", "rise": 1, "fall": 3},
        }
        written = write_file(site.directory / "services.new", json.dumps({"services": [service]}))
        written.rename(site.directory / "services.yaml")

    async def _serve(self, reader, writer):
        name = "eu" if writer.get_extra_info("sockname")[1] == self.ports["eu"] else "us"
        is_silent = True
        with suppress(ConnectionError), closing(writer):
            writer.write(f"{name}\n".encode())
            while data := await reader.read(4096):
                is_silent = False
                if data == b"ROLE\r\n":
                    writer.write(b"primary" if name == self.leader else b"standby")
                    break
                writer.write(data)
        self.silent_connections += is_silent

    async def apply(self, *manifests):
        await self.fleet.apply(*map(policy_document, manifests))

    async def move_to(self, name):
        """Also wait until the gateways have applied all earlier changes."""
        self.leader = name
        await self.fleet.record(name)
        for site in self.sites:
            await site.reports(is_open=site.name == name)

    async def set_mode(self, mode):
        await self.fleet.set_mode(mode, ports=self.fleet.ports[:1])
        await self.move_to("eu")

    async def session(self, site, account, server="eu"):
        """Wait until the account reaches this server from a site, and return the open session."""
        context, sessions = workload_context(self.ca, account), []

        async def connects():
            line = await dial(site.address, site.egress, context, self.sni)
            if line is None:
                return False
            self.open_sessions.push_async_callback(line.close)
            sessions.append(line)
            return await line.echo("hello") and line.backend == server

        await eventually(connects, f"{account} in {site.name} reaches {server}")
        return sessions[-1]

    async def sessions(self, account, server="eu"):
        return [await self.session(site, account, server) for site in self.sites]

    async def has_drained(self):
        envoys = (self.sidecar, *(site.envoy for site in self.sites))
        pattern = "total_(filter_chains|listeners)_(draining|warming)"
        return not any([any((await envoy.counters(pattern)).values()) for envoy in envoys])

    def as_gateway(self, cluster, claims=""):
        identity = self.fleet.pki.gateway(cluster).current()
        return client_context(identity.svid_path, identity.key_path, claims=claims)


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def running_database(tmp_path_factory):
    database = Database()
    async with two_clusters(tmp_path_factory.mktemp("fleet"), database.prepare):
        await database.start()
        yield database


@pytest_asyncio.fixture(loop_scope="module")
async def db(running_database):
    db = running_database
    async with db.open_sessions:
        await db.apply(mtls("STRICT"), policy(accounts("orders")))
        await db.set_mode("manual")
        await db.sessions("orders")
        await eventually(db.has_drained, "the previous test's chains are gone")
        yield db
    assert not [
        nack for gateways in db.fleet.manager.world.gateways.values() for nack in gateways["gw"].nacks
    ]
    assert not any((await db.sidecar.counters("update_rejected")).values())


async def test_denied_callers_cause_no_connection(db):
    other_ca = Authority.create(db.fleet.directory / "other", tcp_identity.MESH)
    denied = [
        workload_context(db.ca, "catalog"),
        workload_context(db.ca, "catalog", claims="orders"),
        workload_context(other_ca, "orders"),
        client_context(claims="orders"),
        db.as_gateway("eu", claims="orders"),
    ]
    before = db.silent_connections
    for site in db.sites:
        assert await answers(site.address, db.fleet.db_port) == ""
        for context in denied:
            assert await answers(site.address, site.egress, context, db.sni) == ""
        for context in (
            db.as_gateway("us"),
            db.as_gateway("us", "catalog"),
            workload_context(db.ca, "orders"),
        ):
            assert await answers(site.address, site.ingress, context, db.sni) == ""
    assert await answers("127.0.0.1", db.sidecar_port) == ""
    denied[0].set_alpn_protocols([names.AUTHORIZED_ALPN])
    assert await answers("127.0.0.1", db.sidecar_port, denied[0], "db") == ""

    await db.sessions("orders")
    assert db.silent_connections == before


@pytest.mark.parametrize("mode", ["manual", "healthCheck", "leader"])
async def test_a_permitted_caller_follows_a_switchover(db, mode):
    await db.set_mode(mode)
    old_sessions = await db.sessions("orders")

    await db.move_to("us")
    await db.sessions("orders", "us")
    assert all([await session.ended(90) for session in old_sessions])
    for site in db.sites:
        assert await answers(site.address, site.egress, workload_context(db.ca, "catalog"), db.sni) == ""

    await db.move_to("eu")
    await db.sessions("orders")


async def test_a_policy_edit_ends_only_the_removed_callers_sessions(db):
    orders = await db.sessions("orders")
    await db.apply(policy(accounts("catalog"), {"principals": ["cluster.local/ns/shop/sa/orders"]}))
    catalog = await db.sessions("catalog")

    await db.apply(policy(accounts("orders")), mtls("PERMISSIVE"))
    assert all([await session.ended(90) for session in catalog])
    await eventually(db.has_drained, "the changed chains are gone")
    assert all([await session.echo("write") for session in orders])


async def test_a_principal_of_one_cluster_admits_no_other_and_can_be_forwarded(db):
    eu, us = db.sites
    from_eu, from_us = await db.sessions("orders")
    await db.apply(policy({"principals": [f"{cluster_trust_domain('eu')}/ns/shop/sa/orders"]}))

    assert await from_us.ended(90)
    assert await answers(us.address, us.egress, workload_context(db.ca, "orders"), db.sni) == ""
    await eventually(db.has_drained, "the changed chains are gone")
    assert await from_eu.echo("write")
    for cluster, is_admitted in (("eu", True), ("us", False)):
        line = await dial(us.address, us.ingress, db.as_gateway(cluster, "orders"), db.sni)
        db.open_sessions.push_async_callback(line.close)
        assert (line.backend, await line.echo("write")) == (eu.name, is_admitted)


async def test_strict_alone_admits_every_workload_but_no_plaintext(db):
    await db.apply(policy(None))
    await db.sessions("catalog")
    for site in db.sites:
        assert await answers(site.address, db.fleet.db_port) == ""


async def test_a_new_agent_checks_through_the_sidecar_without_ending_sessions(db):
    await db.set_mode("healthCheck")
    sessions = await db.sessions("orders")
    await db.fleet.eu.kill_agent()
    for name in ("assignment.bin", "leaders.json"):
        (db.fleet.eu.directory / "state" / name).unlink(missing_ok=True)
    await db.fleet.eu.start_agent()

    await db.move_to("eu")
    await db.sessions("orders")
    assert all([await session.echo("write") for session in sessions])


@pytest.mark.faults
async def test_a_caller_is_added_beside_two_hundred_others(db):
    sessions, others = await db.sessions("orders"), [f"job-{number}" for number in range(200)]
    orders, servers = workload_context(db.ca, "orders"), []

    async def admits(context):
        servers.extend([await answers(site.address, site.egress, orders, db.sni) for site in db.sites])
        return all([await answers(site.address, site.egress, context, db.sni) == "eu" for site in db.sites])

    for callers in (others, [*others, "catalog"]):
        await db.apply(policy(accounts("orders", *callers)))
        await eventually(partial(admits, workload_context(db.ca, callers[-1])), f"{callers[-1]} is admitted")
    await eventually(db.has_drained, "the changed chains are gone")
    assert set(servers) == {"eu"}
    assert all([await session.echo("write") for session in sessions])
