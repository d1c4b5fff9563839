# SPDX-License-Identifier: Apache-2.0
"""An injected sidecar gives denied callers no connection, also during a gap in its service's export."""

from dataclasses import replace

import pytest
import pytest_asyncio

from gtm.xds.snapshot import build_snapshot
from tests.integration.gateways.injected_cluster import CLUSTER_IPV4, SMTP_PORT, WEB, injected_cluster
from tests.support.envoy import eventually
from tests.support.pods import SKIP_REASON
from tests.support.tcp_backend import TcpBackend, answers
from tests.support.tcp_identity import policy

pytestmark = [
    pytest.mark.integration,
    pytest.mark.asyncio(loop_scope="module"),
    pytest.mark.skipif(bool(SKIP_REASON), reason=SKIP_REASON),
]


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def cluster(tmp_path_factory, pki):
    async with injected_cluster(tmp_path_factory.mktemp("sidecar-admission"), pki) as cluster:
        with cluster.pods["web"].network():
            cluster.server = await TcpBackend("server").start(None, SMTP_PORT)
        yield cluster
        await cluster.server.close()


async def admitted(cluster):
    """Return the callers that get the server's greeting at its pod IP. `catalog` uses IPv6."""
    names, server = set(), cluster.pods["web"]
    for name, address in (("orders", server.ipv4), ("catalog", server.ipv6)):
        with cluster.pods[name].network():
            if await answers(address, SMTP_PORT):
                names.add(name)
    return names


async def wait_until_admitted(cluster, *names):
    async def matches():
        return await admitted(cluster) == set(names)

    await eventually(matches, f"the sidecar admits {names}")


async def active_listeners(cluster):
    return await cluster.sidecars["web"].get("/config_dump?resource=dynamic_listeners&mask=active_state")


async def allow_only(cluster, name):
    """Wait for the rule itself, because one failed connection does not show that it is in effect."""
    pod = cluster.pods[name]
    address = pod.ipv4 if name == "orders" else pod.ipv6

    async def has_rule():
        return f'"{address}"' in await active_listeners(cluster)

    await cluster.configure("---\n" + policy({"ipBlocks": [address]}))
    await eventually(has_rule, f"the sidecar has the rule for {address}")
    await wait_until_admitted(cluster, name)


async def assert_only_admits(cluster, name):
    before = cluster.server.connections
    for _ in range(10):
        assert await admitted(cluster) == {name}
    assert cluster.server.connections == before + 10


async def withdraw_export(cluster, *, from_kubernetes, from_assignment):
    """Wait until the server's sidecar no longer intercepts calls to the Service, which shows the update."""

    async def has_update():
        return CLUSTER_IPV4 not in await active_listeners(cluster)

    if from_kubernetes:
        cluster.services = []
    if from_assignment:
        fleet = replace(cluster.mesh.fleet, exports={}, routes={})
        cluster.assignment = build_snapshot(fleet.world(), fleet.plan(), "eu")
    await eventually(has_update, "the sidecar has the update")


@pytest.mark.parametrize("name", ["orders", "catalog"])
async def test_a_denied_address_causes_no_connection_to_the_server(cluster, name):
    await allow_only(cluster, name)
    await assert_only_admits(cluster, name)


@pytest.mark.parametrize(("from_kubernetes", "from_assignment"), [(True, False), (False, True), (True, True)])
async def test_a_sidecar_keeps_its_last_policy_during_a_gap_in_the_export(
    cluster, from_kubernetes, from_assignment
):
    await allow_only(cluster, "orders")
    await withdraw_export(cluster, from_kubernetes=from_kubernetes, from_assignment=from_assignment)
    await assert_only_admits(cluster, "orders")
    await allow_only(cluster, "catalog")


async def test_a_sidecar_that_reconnects_during_a_gap_gets_the_last_policy(cluster):
    await allow_only(cluster, "orders")
    await withdraw_export(cluster, from_kubernetes=True, from_assignment=True)
    await cluster.sidecars["web"].kill()
    await cluster.start_sidecar("web")
    await cluster.sidecars["web"].wait_listening("inbound-capture")
    await wait_until_admitted(cluster, "orders")
    await assert_only_admits(cluster, "orders")


async def test_a_deleted_policy_is_not_kept(cluster):
    await allow_only(cluster, "orders")
    await cluster.configure(service=WEB)
    await wait_until_admitted(cluster, "orders", "catalog")
    await withdraw_export(cluster, from_kubernetes=True, from_assignment=True)
    assert await admitted(cluster) == {"orders", "catalog"}
