# SPDX-License-Identifier: Apache-2.0
"""How a DestinationRule's load balancer, warm-up and retry budget distribute requests."""

import asyncio
import time
from collections import Counter

import aiohttp
import pytest

from tests.integration.gateways.mesh import Mesh, Site, ask
from tests.integration.gateways.test_destination import rule
from tests.support.envoy import Backend
from tests.support.gateway_world import retrying, route

pytestmark = pytest.mark.integration

HOME = {"shop/web": (route("eu", {"eu": 100}), route("us", {"us": 100}))}


@pytest.fixture
async def eu(mesh: Mesh) -> Site:
    """Cluster eu with two endpoints in each of its two zones: balancers choose within a zone."""
    site = mesh.sites["eu"]
    backends = site.backends["shop/web"]
    for number in (2, 3):
        backends.append(await Backend(f"eu/shop/web/{number}").start(site.address))
    return site


async def balanced(mesh: Mesh, policy: str) -> None:
    """Apply this traffic policy, and route callers to their own cluster."""
    mesh.publish(policies=rule(policy), routes=HOME)
    await mesh.settle()


async def answerers(session: aiohttp.ClientSession, site: Site, count: int) -> list[str]:
    """Send requests one at a time, and return the backend that served each."""
    return [str((await ask(session, site, method="POST"))[2]["backend"]) for _ in range(count)]


async def test_round_robin_spreads_requests_evenly(
    mesh: Mesh, eu: Site, session: aiohttp.ClientSession
) -> None:
    await balanced(mesh, "{loadBalancer: {simple: ROUND_ROBIN}}")
    found = Counter(await answerers(session, eu, 60))
    assert sorted(found.values()) == [15] * 4


async def test_the_random_balancer_does_not_alternate_between_endpoints(
    mesh: Mesh, eu: Site, session: aiohttp.ClientSession
) -> None:
    await balanced(mesh, "{loadBalancer: {simple: RANDOM}}")
    found = await answerers(session, eu, 100)
    # Zones take turns, so the next answer of a zone is the next but one.
    assert 20 < sum(one == other for one, other in zip(found, found[2:], strict=False)) < 80


async def test_least_request_sends_fewer_requests_to_a_slow_endpoint(
    mesh: Mesh, eu: Site, session: aiohttp.ClientSession
) -> None:
    await balanced(mesh, "{loadBalancer: {simple: LEAST_REQUEST}}")
    slow, _, quick, _ = eu.backends["shop/web"]
    slow.delay_s = 0.5

    async def caller() -> None:
        for _ in range(20):
            await ask(session, eu, method="POST")

    await asyncio.gather(*(caller() for _ in range(12)))
    assert quick.requests["POST"] > 1.5 * slow.requests["POST"]


async def test_a_new_endpoint_warms_up(mesh: Mesh, eu: Site, session: aiohttp.ClientSession) -> None:
    old, new = eu.backends["shop/web"][:2], eu.backends["shop/web"][2:]
    eu.backends["shop/web"] = old
    warm = "{loadBalancer: {simple: ROUND_ROBIN, warmup: {duration: 10s, minimumPercent: 5}}}"
    await balanced(mesh, warm)
    warm_at = time.monotonic() + 11  # the old ones' own warm-up must be over
    while time.monotonic() < warm_at:
        assert set(await answerers(session, eu, 6)) == {backend.name for backend in old}
    eu.backends["shop/web"] = [*old, *new]
    await balanced(mesh, warm)
    found = Counter(await answerers(session, eu, 60))
    assert sum(found[backend.name] for backend in new) < 20, found


async def test_a_retry_budget_bounds_retries(mesh: Mesh, eu: Site, session: aiohttp.ClientSession) -> None:
    await balanced(mesh, "{retryBudget: {percent: 0, minRetryConcurrency: 1}}")
    mesh.publish(policies=(*mesh.fleet.policies, retrying()))
    await mesh.settle()
    for backend in eu.backends["shop/web"]:
        backend.status, backend.delay_s = 503, 0.2
    await asyncio.gather(*(ask(session, eu) for _ in range(30)))
    assert eu.envoy is not None
    refused = await eu.envoy.counters("^cluster.shop/web.*upstream_rq_retry_overflow$")
    assert sum(refused.values()) > 5, refused
