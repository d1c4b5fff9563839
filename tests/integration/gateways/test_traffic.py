# SPDX-License-Identifier: Apache-2.0
"""Traffic through real gateways: local preference, failover, exact splits, retries and loops."""

import asyncio
from collections import Counter

import aiohttp
import pytest
from msgspec.structs import replace

from tests.integration.gateways.mesh import Mesh, Site, ask
from tests.integration.gateways.streams import LongWay
from tests.support.gateway_world import route

pytestmark = pytest.mark.integration


async def clusters_answering(session: aiohttp.ClientSession, site: Site, count: int) -> Counter[str]:
    """Send requests that must all succeed, and count them by cluster."""
    found: Counter[str] = Counter()
    for _ in range(count):
        status, headers, body = await ask(session, site)
        assert status == 200, (status, headers)
        assert headers["x-gtm-cluster"] == str(body["backend"]).split("/")[0]
        found[headers["x-gtm-cluster"]] += 1
    return found


async def test_own_cluster_first_then_failover_when_its_endpoints_are_reported_down(
    mesh: Mesh, session: aiohttp.ClientSession
) -> None:
    eu = mesh.sites["eu"]
    assert await clusters_answering(session, eu, 20) == {"eu": 20}
    eu.unhealthy = {backend.name for backend in eu.backends["shop/web"]}
    eu.refresh()
    await mesh.settle()
    assert await clusters_answering(session, eu, 20) == {"us": 20}
    eu.unhealthy = set()
    eu.refresh()
    await mesh.settle()
    assert await clusters_answering(session, eu, 20) == {"eu": 20}


async def test_a_cluster_behind_a_high_latency_link_is_reached(
    mesh: Mesh, session: aiohttp.ClientSession
) -> None:
    us = mesh.sites["us"]
    async with LongWay(us.address, us.ports["ingress"], delay_s=0.15) as way:
        there = replace(us.gateway, ports=replace(us.gateway.ports, ingress=way.port))
        mesh.publish(
            gateways={**mesh.fleet.gateways, "us": (there,)},
            routes={"shop/web": (route("eu", {"us": 100}), route("us", {"us": 100}))},
        )
        await mesh.settle()
        for method in ("POST", "GET"):
            status, headers, _ = await ask(session, mesh.sites["eu"], method=method)
            assert (status, headers.get("x-gtm-cluster")) == (200, "us")


async def test_a_weighted_split_is_exact(mesh: Mesh, session: aiohttp.ClientSession) -> None:
    mesh.route("shop/web", route("eu", {"eu": 60, "us": 40}), route("us", {"us": 100}))
    await mesh.settle()
    found = await clusters_answering(session, mesh.sites["eu"], 500)
    assert 290 <= found["eu"] <= 310, found
    backends = [backend.requests["GET"] for backend in mesh.sites["eu"].backends["shop/web"]]
    assert max(backends) - min(backends) <= 10, backends


async def test_the_authority_is_preserved_and_caller_headers_name_the_real_source(
    mesh: Mesh, session: aiohttp.ClientSession
) -> None:
    mesh.route("shop/web", route("eu", {"us": 100}), route("us", {"us": 100}))
    await mesh.settle()
    for host in ("web.shop.global", "web.shop.global:80", "web.example.com"):
        forged = {"x-forwarded-client-cert": "URI=spiffe://evil/x", "x-gtm-unserved": "1"}
        status, headers, body = await ask(session, mesh.sites["eu"], host=host, headers=forged)
        assert (status, headers["x-gtm-cluster"], body["host"]) == (200, "us", host)
        sent = body["headers"]
        assert isinstance(sent, dict)
        assert sent["x-gtm-source"] == "eu"
        assert sent["x-forwarded-client-cert"].endswith("/gtm/gateway/eu")
        assert "evil" not in sent["x-forwarded-client-cert"]


async def test_the_public_listener_serves_public_hosts_and_forwards_without_local_endpoints(
    mesh: Mesh, session: aiohttp.ClientSession
) -> None:
    eu = mesh.sites["eu"]
    status, headers, _ = await ask(session, eu, side="public", host="web.example.com:8443")
    assert (status, headers["x-gtm-cluster"]) == (200, "eu")
    assert (await ask(session, eu, side="public", host="web.shop.global"))[0] == 404
    eu.backends["shop/web"], kept = [], eu.backends["shop/web"]
    eu.refresh()
    await mesh.settle()
    spoofed = {"x-gtm-source": "nobody"}
    status, headers, body = await ask(session, eu, side="public", host="web.example.com", headers=spoofed)
    assert (status, headers["x-gtm-cluster"]) == (200, "us")
    assert isinstance(body["headers"], dict)
    assert body["headers"]["x-gtm-source"] == "eu"
    eu.backends["shop/web"] = kept


async def test_a_loop_gets_508_an_unknown_host_404_and_the_readiness_path_200(
    mesh: Mesh, session: aiohttp.ClientSession
) -> None:
    eu = mesh.sites["eu"]
    assert (await ask(session, eu, headers={"x-gtm-source": "us", "x-gtm-hops": "x" * 15}))[0] == 200
    assert (await ask(session, eu, headers={"x-gtm-hops": "x" * 16}))[0] == 508
    assert (await ask(session, eu, host="nobody.shop.global"))[0] == 404
    for side in ("egress", "public"):
        assert (await ask(session, eu, side=side, host="x", path="/.gtm/ready"))[0] == 200


async def test_no_idempotent_request_fails_when_a_remote_gateway_is_killed(
    mesh: Mesh, session: aiohttp.ClientSession
) -> None:
    mesh.route("shop/web", route("eu", {"us": 100}, ["eu"]), route("us", {"us": 100}))
    await mesh.settle()
    eu, us = mesh.sites["eu"], mesh.sites["us"]
    for backend in us.backends["shop/web"]:
        backend.delay_s = 0.02
    await under_load(session, eu, us, us.envoy.kill)  # type: ignore[union-attr]


async def test_no_idempotent_request_fails_when_a_remote_gateway_freezes(
    mesh: Mesh, session: aiohttp.ClientSession
) -> None:
    mesh.route("shop/web", route("eu", {"us": 100}, ["eu"]), route("us", {"us": 100}))
    await mesh.settle()
    us = mesh.sites["us"]
    assert us.envoy is not None
    envoy = us.envoy

    async def freeze() -> None:
        envoy.stop()

    try:
        await under_load(session, mesh.sites["eu"], us, freeze)
    finally:
        envoy.cont()


async def test_no_idempotent_request_fails_when_all_own_backends_die_unreported(
    mesh: Mesh, session: aiohttp.ClientSession
) -> None:
    eu, us = mesh.sites["eu"], mesh.sites["us"]

    async def kill() -> None:
        for backend in eu.backends["shop/web"]:
            await backend.close()

    await under_load(session, eu, eu, kill, other=us)


async def under_load(session, site, victim, kill, other=None) -> None:  # type: ignore[no-untyped-def]
    """Send 200 requests from four callers, and stop the victim after 40. No request may fail."""
    answers: list[tuple[int, str]] = []
    passed = asyncio.Event()

    async def caller() -> None:
        while len(answers) < 200:
            status, headers, _ = await ask(session, site)
            answers.append((status, headers.get("x-gtm-cluster", "")))
            if len(answers) >= 40:
                passed.set()

    async with asyncio.TaskGroup() as group:
        for _ in range(4):
            group.create_task(caller())
        await passed.wait()
        await kill()
    assert {status for status, _ in answers} == {200}, Counter(answers)
    survivor = (other or site).name
    assert answers[0] == (200, victim.name)
    assert answers[-1] == (200, survivor)


async def test_an_unserved_post_fails_over_and_the_unserved_header_never_reaches_the_caller(
    mesh: Mesh, session: aiohttp.ClientSession
) -> None:
    """eu does not know that us has no backends. us's ingress marks the POST as unserved, so eu retries it."""
    mesh.route("shop/web", route("eu", {"us": 100}, ["eu"]), route("us", {"us": 100}))
    await mesh.settle()
    us = mesh.sites["us"]
    us.backends["shop/web"], kept = [], us.backends["shop/web"]
    us.refresh()
    await mesh.settle()
    for _ in range(5):
        status, headers, _ = await ask(session, mesh.sites["eu"], method="POST")
        assert (status, headers["x-gtm-cluster"]) == (200, "eu")
        assert "x-gtm-unserved" not in headers
    us.backends["shop/web"] = kept


async def test_a_backend_cannot_trigger_a_retry_with_the_unserved_header(
    mesh: Mesh, session: aiohttp.ClientSession
) -> None:
    mesh.route("shop/web", route("eu", {"us": 100}, ["eu"]), route("us", {"us": 100}))
    await mesh.settle()
    backends = mesh.sites["us"].backends["shop/web"]
    for backend in backends:
        backend.status, backend.headers = 503, {"x-gtm-unserved": "1"}
    status, headers, _ = await ask(session, mesh.sites["eu"], method="POST")
    assert (status, headers["x-gtm-cluster"]) == (503, "us")
    assert "x-gtm-unserved" not in headers
    assert sum(backend.requests["POST"] for backend in backends) == 1
