# SPDX-License-Identifier: Apache-2.0
"""Lifetimes with a real Envoy (point 36): renewed while the server beats, dropped when it is gone."""

from pathlib import Path

import aiohttp
import pytest

from gtm.xds.protocol.messages import TTL_FEATURE
from gtm.xds.resource import CLUSTER, ROUTE
from tests.integration.xds_engine.config import cluster, endpoints, listener, route, snapshot
from tests.integration.xds_engine.harness import VIEW, backend, get, running, until_answered
from tests.integration.xds_engine.proxy import run_proxy
from tests.support.envoy import eventually
from tests.support.ports import free_port
from tests.support.xds_client import open_stream

pytestmark = pytest.mark.integration
both = pytest.mark.parametrize("delta", [True, False], ids=["delta", "sotw"])


FEATURES = (TTL_FEATURE, "xds.config.supports-resource-in-sotw")
BEATS = "gtm_xds_server_heartbeats_total"


async def test_point_36_envoy_keeps_a_resource_with_a_ttl_until_the_server_stops(tmp_path: Path) -> None:
    async with (
        running() as harness,
        backend("one") as one,
        aiohttp.ClientSession() as http,
        run_proxy(tmp_path, harness.port, delta=True, node_id="gw", features=FEATURES),
    ):
        port = free_port()
        standing = (endpoints("c1", one), listener("web", port, "web"), route("web", "c1"))
        mortal = cluster("c1").with_ttl(6.0)  # A busy machine can stall Envoy for over a second.
        harness.board.publish(VIEW, snapshot(1, *standing, mortal))
        await until_answered(http, port, "one")
        await eventually(lambda: harness.metric(BEATS, type="Cluster") >= 4, "more than a lifetime passes")
        assert await get(http, port) == (200, "one")
        status = await harness.statuses.until("gw", lambda status: CLUSTER in status.synced_version_by_type)
        assert status.acked_by_type[CLUSTER] == {"c1": mortal.version}
        sent = harness.metric("gtm_xds_server_responses_total", type="Cluster")
        assert sent == 1, "a heartbeat is no change"

        await harness.server.stop()

        async def dropped() -> bool:
            return (await get(http, port))[0] == 503

        await eventually(dropped, "the cluster is dropped once nobody renews it")


async def test_point_36_a_resource_with_a_ttl_starts_heartbeats_on_an_idle_stream() -> None:
    # Nothing else wakes the stream: an answer is waited for as good as for ever.
    async with (
        running(patience_s=3600.0) as harness,
        open_stream(harness.target, delta=True, features=FEATURES) as stream,
    ):
        harness.board.publish(VIEW, snapshot(1, cluster("c1").with_ttl(0.3)))
        await stream.send(CLUSTER, ["c1"])
        await stream.ack(await stream.receive())
        (renewed,) = (await stream.receive()).resources
        assert (renewed.name, renewed.HasField("ttl"), renewed.HasField("resource")) == ("c1", True, False)


@both
async def test_point_36_clients_without_ttl_support_get_no_ttl(tmp_path: Path, delta: bool) -> None:
    features = () if delta else FEATURES
    async with (
        running() as harness,
        backend("one") as one,
        aiohttp.ClientSession() as http,
        run_proxy(tmp_path, harness.port, delta=delta, node_id="gw", features=features),
    ):
        port = free_port()
        standing = (cluster("c1"), endpoints("c1", one), listener("web", port, "web"))
        harness.board.publish(VIEW, snapshot(1, *standing, route("web", "c1").with_ttl(0.2)))
        await until_answered(http, port, "one")
        plain = route("web", "c1")
        harness.board.publish(VIEW, snapshot(2, *standing, plain))
        # Without its lifetime it is another version.
        await harness.statuses.until(
            "gw", lambda status: status.acked_by_type.get(ROUTE) == {"web": plain.version}
        )
        assert harness.total(BEATS) == 0
        assert await get(http, port) == (200, "one")
