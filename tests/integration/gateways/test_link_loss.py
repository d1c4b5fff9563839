# SPDX-License-Identifier: Apache-2.0
"""Real gateways and the agent's link monitor, on a link that is slow, lossy or cut."""

import asyncio
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from msgspec.structs import replace
from prometheus_client import CollectorRegistry

from gtm.health.link_state import STABLE_ROUNDS
from gtm.model.ids import ServiceKey
from gtm.xds.snapshot import build_snapshot
from gtm_agent.probes.link_monitor import LinkMonitor
from tests.integration.gateways.load import Target
from tests.integration.gateways.mesh import ask, keep_alive_session, running_mesh
from tests.support.envoy import eventually
from tests.support.gateway_world import route, service_document
from tests.support.lossy_link import REMOTE_ADDRESS, TUN_DEVICE, LossyLink
from tests.support.network import SKIP_REASON, own_network
from tests.support.pki import make_pki

pytestmark = [
    pytest.mark.integration,
    pytest.mark.skipif(bool(SKIP_REASON), reason=SKIP_REASON),
    pytest.mark.skipif(not Path(TUN_DEVICE).exists(), reason="the link needs a TUN device"),
]
FALLBACKS = {"shop/web": ["eu"], "shop/quiet": ["eu"], "shop/remote": []}


@asynccontextmanager
async def linked_mesh(directory):
    """Yield a mesh in which eu calls us, and the link between them."""
    services = tuple(service_document(key, request=None) for key in FALLBACKS)
    routes = {key: (route("eu", {"us": 100}, FALLBACKS[key]), route("us", {"us": 100})) for key in FALLBACKS}
    pki = make_pki(directory / "pki", ["eu", "us"])
    with own_network(), LossyLink() as link:
        async with running_mesh(directory, pki, ["eu", "us"], services, routes, 1, bind_address="::") as mesh:
            await mesh.sites["eu"].backends["shop/remote"].pop().close()
            gateway = replace(mesh.sites["us"].gateway, addresses=(REMOTE_ADDRESS,))
            mesh.publish(gateways={**mesh.fleet.gateways, "us": (gateway,)})
            await mesh.settle()
            yield mesh, link


async def avoid(mesh, addresses):
    eu = mesh.sites["eu"]
    eu.unreachable_gateways = addresses
    eu.refresh()
    await mesh.settle()


async def test_a_slow_lossy_link_stays_in_use_and_every_service_avoids_a_cut_link(tmp_path):
    changes = []
    monitor = LinkMonitor(changes.append, CollectorRegistry())
    async with (
        linked_mesh(tmp_path) as (mesh, link),
        keep_alive_session() as session,
        asyncio.TaskGroup() as group,
    ):
        eu = mesh.sites["eu"]
        assignment = build_snapshot(mesh.fleet.world(), mesh.fleet.plan(), "eu")
        load = {ServiceKey("shop", "web"): 50.0}

        async def served_by(service):
            status, headers, _ = await ask(session, eu, host=f"{service}.shop.global")
            assert status == 200
            return headers["x-gtm-cluster"]

        monitor.record_load(assignment, load)
        probing = group.create_task(monitor.run())
        assert await served_by("web") == "us"
        # A lost SYN uses up the connect timeout, and that request fails over. So open the connections first.
        (backend,) = mesh.sites["us"].backends["shop/web"]
        backend.delay_s = 2.0
        await asyncio.gather(*(served_by("web") for _ in range(60)))
        backend.delay_s = 0.0
        link.delay_s, link.loss = 0.1, 0.01
        probe = monitor.probes["us"]
        await eventually(lambda: probe.state.responses_since_outage == STABLE_ROUNDS, "the link is up")
        web = Target(f"http://{eu.address}:{eu.ports['egress']}", "web.shop.global", [])
        results = await web.send([(4, 50)], method="POST")
        assert {(result.status, result.cluster) for result in results} == {(200, "us")}
        assert min(result.latency_s for result in results) >= 0.2
        assert link.dropped
        assert changes == []

        link.loss = 1.0
        await eventually(lambda: changes, "us is avoided")
        await avoid(mesh, changes[0])
        assert [await served_by("web"), await served_by("quiet")] == ["eu", "eu"]
        assert not any((await eu.envoy.counters("quiet.*upstream_rq_retry$")).values())

        link.delay_s = link.loss = 0.0
        monitor.record_load(assignment, load)
        await eventually(lambda: not changes[-1], "us is no longer avoided")
        # The gateway still has the mark, as after a false alarm.
        assert [await served_by("quiet"), await served_by("remote")] == ["eu", "us"]
        await avoid(mesh, changes[-1])
        assert await served_by("quiet") == "us"
        probing.cancel()


async def test_requests_to_a_services_only_cluster_survive_a_blackout_of_five_seconds(tmp_path):
    async with linked_mesh(tmp_path) as (mesh, link):
        mesh.publish(exports={**mesh.fleet.exports, "shop/remote": ("us",)})
        await mesh.settle()
        eu, link.delay_s = mesh.sites["eu"], 0.08
        for backends in mesh.sites["us"].backends.values():
            backends[0].delay_s = 1.0
        url = f"http://{eu.address}:{eu.ports['egress']}"
        only, several = (
            asyncio.create_task(Target(url, f"{name}.shop.global", []).send([(8, 10)], method="POST"))
            for name in ("remote", "web")
        )
        await eventually(lambda: mesh.sites["us"].backends["shop/web"][0].requests["POST"] > 10, "a load")
        link.loss = 1.0
        await asyncio.sleep(5)
        link.loss = 0.0
        assert {(result.status, result.cluster) for result in await only} == {(200, "us")}
        assert (200, "eu") in {(result.status, result.cluster) for result in await several}


async def test_concurrent_requests_get_several_connections(tmp_path):
    """One connection would limit all of them to its congestion window."""
    async with linked_mesh(tmp_path) as (mesh, _), keep_alive_session() as session:
        eu, (backend,) = mesh.sites["eu"], mesh.sites["us"].backends["shop/remote"]
        mesh.publish(exports={**mesh.fleet.exports, "shop/remote": ("us",)})
        await mesh.settle()
        # Until Envoy's main thread has added a new address, each request gets its own host and connection.
        await ask(session, eu, host="remote.shop.global")
        assert sum((await eu.envoy.counters("^cluster.us.*peer.membership_total$")).values()) == 1
        backend.delay_s = 60
        requests = asyncio.gather(*(ask(session, eu, host="remote.shop.global") for _ in range(40)))
        await eventually(lambda: backend.requests["GET"] == 41, "all requests reached the backend")
        connections = await eu.envoy.counters("^cluster.us.*peer.upstream_cx_active$")
        requests.cancel()
        await asyncio.wait([requests])
        assert sum(connections.values()) == 10, "each connection carries four requests"
