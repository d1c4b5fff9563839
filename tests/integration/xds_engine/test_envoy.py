# SPDX-License-Identifier: Apache-2.0
"""The xDS server against a real Envoy, with state-of-the-world and delta xDS."""

import asyncio
from collections import Counter
from collections.abc import Callable
from pathlib import Path

import aiohttp
import pytest

from gtm.xds.protocol.client_status import ClientStatus
from gtm.xds.resource import CLUSTER, ENDPOINT, LISTENER, ROUTE
from tests.integration.xds_engine.config import cluster, endpoints, listener, route, snapshot
from tests.integration.xds_engine.harness import (
    VIEW,
    Harness,
    backend,
    get,
    running,
    until_answered,
)
from tests.integration.xds_engine.proxy import run_proxy
from tests.integration.xds_engine.swaps import swap
from tests.support.ports import free_port

pytestmark = pytest.mark.integration
both = pytest.mark.parametrize("delta", [True, False], ids=["delta", "sotw"])


def _holds(harness: Harness, *types: str) -> Callable[[ClientStatus], bool]:
    """A status in which these types are wholly held at the board's newest versions."""

    def check(status: ClientStatus) -> bool:
        newest = harness.board.get(VIEW)
        assert newest is not None
        return status.connected and all(
            status.synced_version_by_type.get(t) == newest.version(t) for t in types
        )

    return check


ALL = (CLUSTER, ENDPOINT, LISTENER, ROUTE)


@both
async def test_swap_under_requests(tmp_path: Path, delta: bool) -> None:
    async with (
        running() as harness,
        backend("one") as one,
        backend("two") as two,
        aiohttp.ClientSession() as http,
        run_proxy(tmp_path, harness.port, delta=delta, node_id="gw") as proxy,
    ):
        port = free_port()
        front = (listener("web", port, "web"),)
        old = (cluster("c1"), endpoints("c1", one))
        new = (cluster("c2"), endpoints("c2", two))
        harness.board.publish(VIEW, snapshot(1, *front, *old, route("web", "c1")))
        await until_answered(http, port, "one")
        await harness.statuses.until("gw", _holds(harness, *ALL))

        answers: Counter[tuple[int, str]] = Counter()
        stop = asyncio.Event()

        async def ask() -> None:
            while not stop.is_set():
                answers[await get(http, port)] += 1

        askers = [asyncio.create_task(ask()) for _ in range(2)]
        revision = 1
        for _ in range(3):
            for here, there, name in ((old, new, "c2"), (new, old, "c1")):
                for phase in (
                    (*here, *there, route("web", "c1" if name == "c2" else "c2")),
                    (*here, *there, route("web", name)),
                    (*there, route("web", name)),
                ):
                    revision += 1
                    harness.board.publish(VIEW, snapshot(revision, *front, *phase))
                    await harness.statuses.until("gw", _holds(harness, *ALL))
        stop.set()
        await asyncio.gather(*askers)
        assert set(answers) == {(200, "one"), (200, "two")}
        clusters = await proxy.stats("cluster_manager.")
        assert clusters["cluster_manager.warming_clusters"] == 0
        assert await proxy.text("control_plane.identifier") == "test"
        assert (await harness.statuses.until("gw", lambda _: True)).nacks_by_type == {}


@both
async def test_ten_swaps_through_the_agents_phases_lose_no_request(tmp_path: Path, delta: bool) -> None:
    """tests/benchmarks/xds_swaps.py runs more of them, and the same in one push, which does lose some."""
    async with running() as harness:
        found = await swap(harness, tmp_path, 10, phased=True, delta=delta)
    assert found.failed == 0, found.answers
    assert {body for _, body in found.answers} == {"one", "two"}


@both
async def test_point_31_a_changed_cluster_is_not_stuck_warming(tmp_path: Path, delta: bool) -> None:
    async with (
        running() as harness,
        backend("one") as one,
        aiohttp.ClientSession() as http,
        run_proxy(tmp_path, harness.port, delta=delta, node_id="gw") as proxy,
    ):
        port = free_port()
        rest = (endpoints("c1", one), listener("web", port, "web"), route("web", "c1"))
        harness.board.publish(VIEW, snapshot(1, cluster("c1"), *rest))
        await until_answered(http, port, "one")
        await harness.statuses.until("gw", _holds(harness, *ALL))
        before = harness.metric("gtm_xds_server_responses_total", type="ClusterLoadAssignment")

        harness.board.publish(VIEW, snapshot(2, cluster("c1", connect_timeout="2s"), *rest))
        await harness.statuses.until("gw", _holds(harness, *ALL))
        # Envoy also ends warming when its initial fetch times out. That must not be the reason here.
        assert (await proxy.stats("cluster.c1."))["cluster.c1.init_fetch_timeout"] == 0
        assert (await proxy.stats("cluster_manager."))["cluster_manager.warming_clusters"] == 0
        after = harness.metric("gtm_xds_server_responses_total", type="ClusterLoadAssignment")
        assert 1 <= after - before <= 2


@both
async def test_a_nack_is_reported_until_a_valid_configuration_is_accepted(
    tmp_path: Path, delta: bool
) -> None:
    async with (
        running() as harness,
        backend("one") as one,
        aiohttp.ClientSession() as http,
        run_proxy(tmp_path, harness.port, delta=delta, node_id="gw"),
    ):
        port = free_port()
        good = (cluster("c1"), endpoints("c1", one), listener("web", port, "web"), route("web", "c1"))
        harness.board.publish(VIEW, snapshot(1, *good))
        await until_answered(http, port, "one")

        bad = cluster("bad", type="STATIC", healthChecks=[{}])
        harness.board.publish(VIEW, snapshot(2, *good, bad))
        status = await harness.statuses.until("gw", lambda s: CLUSTER in s.nacks_by_type)
        assert "HealthCheck" in status.nacks_by_type[CLUSTER].message
        assert status.nacks_by_type[CLUSTER].rejected_version_by_name.get("bad") == bad.version
        assert "bad" not in status.acked_by_type[CLUSTER]
        assert CLUSTER not in status.synced_version_by_type
        assert await get(http, port) == (200, "one")

        harness.board.publish(VIEW, snapshot(3, *good))
        status = await harness.statuses.until("gw", _holds(harness, *ALL))
        assert status.nacks_by_type == {}
        assert harness.metric("gtm_xds_server_nacks_total", type="Cluster") == 1


@both
async def test_reconnects_after_a_restart_of_the_server(tmp_path: Path, delta: bool) -> None:
    async with (
        running() as harness,
        backend("one") as one,
        backend("two") as two,
        aiohttp.ClientSession() as http,
        run_proxy(tmp_path, harness.port, delta=delta, node_id="gw"),
    ):
        port = free_port()
        front = listener("web", port, "web")
        harness.board.publish(
            VIEW, snapshot(1, front, route("web", "c1"), cluster("c1"), endpoints("c1", one))
        )
        await until_answered(http, port, "one")
        await harness.statuses.until("gw", _holds(harness, *ALL))
        await harness.server.stop()
        assert harness.statuses.latest["gw"].connected is False
        assert await get(http, port) == (200, "one")

        harness.board.publish(
            VIEW, snapshot(2, front, route("web", "c2"), cluster("c2"), endpoints("c2", two))
        )
        await harness.restart()
        await until_answered(http, port, "two")
        status = await harness.statuses.until("gw", _holds(harness, *ALL))
        assert set(status.acked_by_type[CLUSTER]) == {"c2"}


@both
async def test_an_unchanged_gateway_is_sent_little_when_it_reconnects(tmp_path: Path, delta: bool) -> None:
    async with (
        running() as harness,
        backend("one") as one,
        aiohttp.ClientSession() as http,
        run_proxy(tmp_path, harness.port, delta=delta, node_id="gw"),
    ):
        port = free_port()
        everything = (
            listener("web", port, "web"),
            route("web", "c1"),
            cluster("c1"),
            endpoints("c1", one),
        )
        harness.board.publish(VIEW, snapshot(1, *everything))
        await until_answered(http, port, "one")
        await harness.statuses.until("gw", _holds(harness, *ALL))
        await harness.restart()
        await harness.statuses.until("gw", _holds(harness, *ALL))
        sent = {
            kind: harness.metric("gtm_xds_server_responses_total", type=kind)
            for kind in ("Cluster", "Listener", "ClusterLoadAssignment", "RouteConfiguration")
        }
        named = 0 if delta else 1
        assert sent == {
            "Cluster": 0,
            "Listener": 0,
            "ClusterLoadAssignment": named,
            "RouteConfiguration": named,
        }
