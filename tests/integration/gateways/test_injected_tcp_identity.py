# SPDX-License-Identifier: Apache-2.0
"""Injected sidecars at both ends of a TCP port that needs an identity, with the real packet rules."""

import asyncio
import os
from contextlib import closing

import pytest
import pytest_asyncio

from tests.integration.gateways.injected_cluster import (
    CLUSTER_IP_OF,
    IMPORTED_IP_OF,
    SMTP_PORT,
    injected_cluster,
)
from tests.support.envoy import eventually
from tests.support.gateway_world import route
from tests.support.pods import SKIP_REASON
from tests.support.tcp_backend import TcpBackend, answers
from tests.support.tcp_identity import accounts, mtls, policy

pytestmark = [
    pytest.mark.integration,
    pytest.mark.asyncio(loop_scope="module"),
    pytest.mark.skipif(bool(SKIP_REASON), reason=SKIP_REASON),
]


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def cluster(tmp_path_factory, pki):
    async with injected_cluster(tmp_path_factory.mktemp("tcp-identity"), pki) as cluster:
        with cluster.pods["web"].network():
            cluster.server = await TcpBackend("server").start(None, SMTP_PORT)
        yield cluster
        await cluster.server.close()
        for sidecar in cluster.sidecars.values():
            assert not any((await sidecar.counters("update_rejected")).values())


async def call(cluster, caller, addresses):
    with cluster.pods[caller].network():
        return await answers(addresses[caller], SMTP_PORT)


async def permit(cluster, caller, mode):
    await cluster.configure(f"---\n{mtls(mode)}\n---\n{policy(accounts(caller))}", enforce=True)
    for addresses in (IMPORTED_IP_OF, CLUSTER_IP_OF):

        async def connects(addresses=addresses):
            return await call(cluster, caller, addresses) == "server"

        await eventually(connects, f"{caller} connects to {addresses[caller]}")


@pytest.mark.parametrize(
    ("permitted", "denied", "mode"), [("orders", "catalog", "STRICT"), ("catalog", "orders", "PERMISSIVE")]
)
async def test_only_the_permitted_pod_reaches_the_server_by_either_name(cluster, permitted, denied, mode):
    await permit(cluster, permitted, mode)

    async def is_intercepted():
        return await answers(cluster.pods["web"].ipv4, SMTP_PORT) == ""

    await eventually(is_intercepted, "the server's sidecar has announced its port")
    before = cluster.server.connections
    assert await is_intercepted()
    for addresses in (IMPORTED_IP_OF, CLUSTER_IP_OF):
        assert await call(cluster, denied, addresses) == ""
        assert await call(cluster, permitted, addresses) == "server"
    assert cluster.server.connections == before + 2


async def test_a_port_that_a_policy_closes_takes_no_plaintext_connection(cluster):
    await permit(cluster, "orders", "PERMISSIVE")
    sidecar, updates = cluster.sidecars["web"], "listener_manager.listener_modified"
    counted = await sidecar.counters(updates)
    await cluster.configure(f"---\n{policy({'namespaces': ['shop']})}", enforce=True)

    async def is_closed():
        return await sidecar.counters(updates) != counted and not await call(
            cluster, "orders", IMPORTED_IP_OF
        )

    await eventually(is_closed, "the gateway and the server's sidecar have the policy")
    before = cluster.server.connections
    assert await answers(cluster.pods["web"].ipv4, SMTP_PORT) == ""
    assert await call(cluster, "catalog", CLUSTER_IP_OF) == ""
    assert cluster.server.connections == before


@pytest.mark.parametrize("size", [0, 10, 1 << 20])
async def test_data_followed_by_a_half_close_arrives_whole(cluster, size):
    await permit(cluster, "orders", "STRICT")
    with cluster.pods["orders"].network():
        reader, writer = await asyncio.open_connection(IMPORTED_IP_OF["orders"], SMTP_PORT)
    with closing(writer):
        data = os.urandom(size)
        writer.write(data)
        writer.write_eof()
        async with asyncio.timeout(90):
            assert await reader.read() == b"server\n" + data


async def test_a_pod_connects_from_a_cluster_without_the_service(cluster):
    await permit(cluster, "orders", "STRICT")
    remote = await TcpBackend("us").start()
    cluster.mesh.sites["us"].further["us"] = {SMTP_PORT: remote.port}
    cluster.mesh.publish(routes={"shop/web": (route("eu", {"us": 100}),)})
    cluster.services = []

    async def is_served_remotely():
        has_local_service = CLUSTER_IP_OF["orders"] in await cluster.sidecars["orders"].get("/config_dump")
        return not has_local_service and await call(cluster, "orders", IMPORTED_IP_OF) == "us"

    try:
        await eventually(is_served_remotely, "orders reaches us")
        before = remote.connections
        assert await call(cluster, "catalog", IMPORTED_IP_OF) == ""
        assert remote.connections == before
    finally:
        await remote.close()
