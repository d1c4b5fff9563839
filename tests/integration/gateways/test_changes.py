# SPDX-License-Identifier: Apache-2.0
"""Changes of configuration under load, and restarts of gateways and of their discovery server."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager

import aiohttp
import pytest

from gtm.model.ids import ServiceKey
from tests.integration.gateways.mesh import Mesh, Site, ask
from tests.support.envoy import Backend, eventually
from tests.support.gateway_world import route, service_document

pytestmark = pytest.mark.integration

WEB, CART = ServiceKey("shop", "web"), ServiceKey("shop", "cart")


@asynccontextmanager
async def load(session: aiohttp.ClientSession, site: Site) -> AsyncIterator[Callable[[int], Awaitable[None]]]:
    """Run two callers of shop/web that must not fail. Yield a function that waits for N more responses."""
    answers: list[int] = []
    done = asyncio.Event()

    async def caller() -> None:
        while not done.is_set():
            answers.append((await ask(session, site))[0])

    async def more(count: int) -> None:
        wanted = len(answers) + count
        await eventually(lambda: len(answers) >= wanted, f"{count} more answers")

    async with asyncio.TaskGroup() as group:
        for _ in range(2):
            group.create_task(caller())
        try:
            await more(10)
            yield more
            await more(10)
        finally:
            done.set()
    assert set(answers) == {200}


async def test_adding_and_removing_a_service_under_load_fails_no_request(
    mesh: Mesh, session: aiohttp.ClientSession
) -> None:
    eu, us = mesh.sites["eu"], mesh.sites["us"]
    web = mesh.fleet
    cart = service_document("shop/cart", ["cart.example.com"])
    eu.backends["shop/cart"] = [await Backend("eu/shop/cart/0").start(eu.address)]
    async with load(session, eu) as more:
        for _ in range(3):
            mesh.publish(
                services=(*web.services, cart),
                exports={**web.exports, "shop/cart": ("eu",)},
                routes={**web.routes, "shop/cart": (route("us", {"eu": 100}),)},
            )
            await mesh.settle()
            assert eu.served().ingress == eu.served().public == {WEB, CART}
            assert us.served().ingress == {WEB}
            status, headers, _ = await ask(session, us, host="cart.shop.global")
            assert (status, headers["x-gtm-cluster"]) == (200, "eu")
            mesh.publish(services=web.services, exports=web.exports, routes=web.routes)
            await eventually(lambda: eu.served().public == {WEB}, "shop/cart withdrawn from the public side")
            assert (await ask(session, eu, host="cart.shop.global"))[0] == 404
            assert eu.served().ingress == {WEB, CART}, "sources learn late: the ingress keeps it for a minute"
            await more(5)


async def test_weights_move_under_load_without_a_lost_request(
    mesh: Mesh, session: aiohttp.ClientSession
) -> None:
    async with load(session, mesh.sites["eu"]) as more:
        for share in (80, 50, 10, 1):
            mesh.route("shop/web", route("eu", {"eu": share, "us": 100 - share}), route("us", {"us": 100}))
            await mesh.settle()
            await more(5)
        mesh.route("shop/web", route("eu", {"us": 100}, ["eu"]), route("us", {"us": 100}))
        await mesh.settle()


async def test_gateways_keep_serving_without_their_xds_server_and_resync_when_it_returns(
    mesh: Mesh, session: aiohttp.ClientSession
) -> None:
    eu = mesh.sites["eu"]
    async with load(session, eu) as more:
        await eu.server.stop()
        await eventually(lambda: not eu.status.connected, "the stream is gone")
        await more(20)
        mesh.route("shop/web", route("eu", {"us": 100}, ["eu"]), route("us", {"us": 100}))
        await eu.restart_server()
        await eventually(lambda: eu.status.connected, "a new stream")
        await mesh.settle()
    _, headers, _ = await ask(session, eu)
    assert headers["x-gtm-cluster"] == "us"


async def test_a_restarted_gateway_serves_again(mesh: Mesh, session: aiohttp.ClientSession) -> None:
    eu = mesh.sites["eu"]
    assert eu.envoy is not None
    await eu.envoy.kill()
    await eventually(lambda: not eu.status.connected, "the stream is gone")
    await eu.start_envoy()
    await eu.envoy.wait_listening("egress", "ingress", "public")
    await mesh.settle()
    assert (await ask(session, eu))[0] == 200
    assert eu.served().ingress == {WEB}
