# SPDX-License-Identifier: Apache-2.0
"""WasmPlugins on real gateways, with the agent's fetcher."""

import asyncio
import hashlib
import shutil
from collections import Counter
from dataclasses import replace
from pathlib import Path

import aiohttp
import pytest
import pytest_asyncio
from aiohttp import web

from gtm.xds.nack.recovery import blamed_documents
from gtm.xds.resource import EXTENSION_CONFIG
from gtm_agent.wasm.modules import WasmModuleProvider
from gtm_agent.wasm_settings import WasmSettings
from tests.integration.gateways.mesh import apply, ask, running_mesh
from tests.support.envoy import eventually
from tests.support.gateway_world import route, service_document
from tests.support.tls_site import serving
from tests.support.wasm import compile_wat, marker_module, plugin

pytestmark = [
    pytest.mark.integration,
    pytest.mark.asyncio(loop_scope="module"),
    pytest.mark.skipif(
        not shutil.which("wat2wasm"), reason="wat2wasm is not installed (apt-get install wabt)"
    ),
]

EXAMPLE = Path(__file__).parents[3] / "deploy/examples/wasm"
LOCAL = (route("eu", {"eu": 100}, ["us"]), route("us", {"us": 100}))
FAILED_OVER = (route("eu", {"us": 100}), route("us", {"us": 100}))
ROUTES = """---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {namespace: shop, name: cart}
spec:
  hosts: [cart]
  http:
  - match: [{uri: {prefix: /web}}, {headers: {x-wasm: {exact: reroute}}}]
    route: [{destination: {host: web}}]
  - match: [{uri: {prefix: /split}}]
    route: [{destination: {host: web}, weight: 50}, {destination: {host: cart}, weight: 50}]
  - route: [{destination: {host: cart}}]
"""
PERMISSIVE = """---
apiVersion: security.istio.io/v1
kind: PeerAuthentication
metadata: {namespace: shop, name: web, annotations: {gtm.internal/plaintext-ingress: 'true'}}
spec: {selector: {matchLabels: {app: web}}, mtls: {mode: PERMISSIVE}}
"""
DENY_MARKED = """---
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {namespace: shop, name: web}
spec: {action: DENY, rules: [{when: [{key: "request.headers[x-wasm]", values: ["*"]}]}]}
"""


class Gateways:
    def __init__(self, mesh, directory):
        self.mesh, self.directory, self.eu = mesh, directory, mesh.sites["eu"]

    def file(self, module):
        path = self.directory / f"{hashlib.sha256(module).hexdigest()}.wasm"
        path.write_bytes(module)
        return f"file://{path}"

    def marker(self, mark, **options):
        return self.file(marker_module(mark, **options))

    async def get(self, service="web", session=None, **request):
        """Return the status and the marks that the backend saw. By default, use a new connection."""
        host = f"{service}.example.com" if request.get("side") == "public" else f"{service}.shop.global"
        async with aiohttp.ClientSession() as fresh:
            status, _, body = await ask(session or fresh, self.eu, host=host, **request)
        return status, body.get("headers", {}).get("x-wasm", "")

    async def until(self, expected, service="web", **request):
        async def reached():
            self.last = await self.get(service, **request)
            return self.last == expected

        try:
            await eventually(reached, f"{service} responds with {expected}")
        finally:
            assert self.last == expected

    async def clear(self):
        self.mesh.publish(policies=())
        await self.mesh.settle()
        await self.until((200, ""))

    async def rejected(self, *names):
        wanted = [f"WasmPlugin/shop/{name}" for name in names]
        await eventually(lambda: list(blamed_documents(self.eu.memory, EXTENSION_CONFIG)) == wanted, "a NACK")
        await self.mesh.settle()


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def running(tmp_path_factory, pki):
    root = tmp_path_factory.mktemp("wasm")
    services = tuple(service_document(f"shop/{name}", [f"{name}.example.com"]) for name in ("web", "cart"))
    routes = {"shop/web": LOCAL, "shop/cart": LOCAL}
    async with running_mesh(root, pki, ["eu", "us"], services, routes, backends=1) as mesh:
        tasks = []
        for site in mesh.sites.values():
            site.modules = WasmModuleProvider(WasmSettings(modules_dir=root), ["127.0.0.0/8"], site.folder)
            tasks.append(asyncio.create_task(site.modules.run(site.refresh)))
        yield Gateways(mesh, root)
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)


@pytest_asyncio.fixture(loop_scope="module")
async def gateways(running):
    running.mesh.route("shop/web", *LOCAL)
    await running.clear()
    return running


async def test_a_plugin_runs_once_on_every_way_to_its_service(gateways):
    text = plugin("a", gateways.marker("a"), pluginConfig={"k": "é\n"}) + ROUTES + PERMISSIVE
    await apply(gateways.mesh, text)
    once = (200, 'a{"k":"é\\n"}')
    await gateways.until(once, side="ingress")  # a plaintext caller, which passes no other gateway
    for routes, cluster in ((LOCAL, "eu"), (FAILED_OVER, "us")):
        gateways.mesh.route("shop/web", *routes)
        await gateways.mesh.settle()
        for side in ("egress", "public"):
            await gateways.until(once, side=side)
        await gateways.until(once, "cart", path="/web")
        assert await gateways.get("cart") == (200, "")
        seen = set()
        async with aiohttp.ClientSession() as session:
            for _ in range(40):
                _, _, body = await ask(session, gateways.eu, host="cart.shop.global", path="/split")
                seen.add((body["backend"], body["headers"].get("x-wasm")))
        assert seen == {(f"{cluster}/shop/web/0", once[1]), ("eu/shop/cart/0", None)}


async def test_a_filter_cannot_reroute_a_request_past_a_plugin(gateways):
    rerouting = plugin("reroute", gateways.marker("reroute"), "cart")
    await apply(gateways.mesh, rerouting + ROUTES)
    await gateways.until((200, "reroute"), "cart")
    await apply(gateways.mesh, rerouting + ROUTES + plugin("a", gateways.marker("a")))
    await gateways.until((503, ""), "cart")
    await gateways.until((200, "a"), "cart", path="/web")


async def test_phase_and_priority_set_the_order(gateways):
    last = plugin("a", gateways.marker("last"), priority=99)
    low = plugin("b", gateways.marker("low"), phase="STATS", priority=-1)
    high = plugin("c", gateways.marker("high"), phase="STATS", priority=1)
    edge = plugin("d", gateways.marker("edge"), "", selector={"matchLabels": {"istio": "ingressgateway"}})
    await apply(gateways.mesh, last + low + high + edge + DENY_MARKED)
    await gateways.until((200, "high,low,last"))
    await gateways.until((200, "high,low,last,edge"), side="public")
    await gateways.until((200, "edge"), "cart", side="public")
    await apply(gateways.mesh, plugin("a", gateways.marker("early"), phase="AUTHZ") + DENY_MARKED)
    await gateways.until((403, ""))


async def test_a_module_is_added_and_replaced_under_load_without_a_failed_request(gateways):
    modules = {mark: marker_module(mark) for mark in ("v1", "v2")}
    results, asked, released, done = Counter(), asyncio.Event(), asyncio.Event(), asyncio.Event()

    async def download(request):
        asked.set()
        await released.wait()
        return web.Response(body=modules[request.match_info["mark"]])

    async def load():
        async with aiohttp.ClientSession() as session, asyncio.timeout(180):
            session._retry_connection = False  # aiohttp would hide a reset
            while not done.is_set():
                status, _, body = await ask(session, gateways.eu, method="POST")
                results[status, body.get("backend", "")[:2], body.get("headers", {}).get("x-wasm", "")] += 1

    async def served(*result):
        await eventually(lambda: results[200, *result] >= 100, f"100 responses like {result}")

    application = web.Application()
    application.router.add_get("/{mark}", download)
    async with serving(application, None) as port, asyncio.TaskGroup() as group:
        for _ in range(8):
            group.create_task(load())
        await served("eu", "")
        for old, new, routes, cluster in (("", "v1", FAILED_OVER, "us"), ("v1", "v2", LOCAL, "eu")):
            asked.clear()
            released.clear()
            digest = hashlib.sha256(modules[new]).hexdigest()
            await apply(gateways.mesh, plugin("a", f"http://127.0.0.1:{port}/{new}", sha256=digest))
            await asked.wait()
            gateways.mesh.route("shop/web", *routes)  # traffic moves while the download hangs
            await served(cluster, old)
            released.set()
            await served(cluster, new)
        done.set()
    assert {status for status, _, _ in results} == {200}


async def test_a_trap_affects_only_the_selected_service(gateways):
    same = gateways.marker("t")
    await apply(
        gateways.mesh, plugin("closed", same) + plugin("open", same, "cart", failStrategy="FAIL_OPEN")
    )
    await gateways.until((200, "t"))
    assert await gateways.get(headers={"x-trap": "1"}) == (503, "")
    assert await gateways.get() == (503, "")
    await gateways.until((200, "t"), "cart")
    assert await gateways.get("cart", headers={"x-trap": "1"}) == (200, "")


async def test_fail_reload_restarts_a_module_that_trapped(gateways):
    await apply(gateways.mesh, plugin("reload", gateways.marker("r"), failStrategy="FAIL_RELOAD"))
    await gateways.until((200, "r"))
    assert await gateways.get(headers={"x-trap": "1"}) == (503, "")
    await gateways.until((200, "r"))


async def test_a_module_that_envoy_rejects_follows_its_fail_strategy(gateways):
    traps, truncated = gateways.marker("x", starts=False), gateways.file(marker_module("x")[:40])
    text = plugin("a", traps) + plugin("b", truncated, "cart", failStrategy="FAIL_OPEN")
    await apply(gateways.mesh, text + plugin("c", gateways.marker("c"), "cart"))
    await gateways.rejected("a", "b")
    await gateways.until((503, ""))
    await gateways.until((200, "c"), "cart")
    await gateways.eu.envoy.kill()  # a new Envoy asks for all three modules at once
    gateways.eu.memory = replace(gateways.eu.memory, acked_resources={}, blamed_parts={})
    await gateways.eu.start_envoy()
    await gateways.eu.envoy.wait_listening("egress")
    await gateways.rejected("a", "b")
    await gateways.until((200, "c"), "cart")
    assert await gateways.get() == (503, "")


async def test_a_bad_replacement_leaves_the_working_module_in_effect(gateways):
    await apply(gateways.mesh, plugin("a", gateways.marker("v1")))
    await gateways.until((200, "v1"))
    await gateways.mesh.settle()
    await apply(gateways.mesh, plugin("a", gateways.marker("v2"), sha256="0" * 64))
    await eventually(lambda: bool(gateways.eu.modules.errors), "a fetch error")
    assert await gateways.get() == (200, "v1")
    broken = plugin("a", gateways.marker("v3", starts=False))
    await apply(gateways.mesh, broken)
    await gateways.rejected("a")
    assert await gateways.get() == (200, "v1")
    await apply(gateways.mesh, broken + plugin("b", gateways.marker("b"), "cart"))  # changes the listeners
    await gateways.until((200, "b"), "cart")
    assert await gateways.get() == (200, "v1")


async def test_a_missing_module_and_an_old_agent_follow_the_fail_strategy(gateways):
    missing = f"file://{gateways.directory}/missing.wasm"
    text = plugin("a", missing) + plugin("b", missing, "cart", failStrategy="FAIL_OPEN")
    await apply(gateways.mesh, text)
    await gateways.until((503, ""))
    assert await gateways.get("cart") == (200, "")
    await gateways.clear()
    modules, gateways.eu.modules = gateways.eu.modules, None
    try:
        await apply(gateways.mesh, text)
        await gateways.until((503, ""))
        assert await gateways.get("cart") == (200, "")
    finally:
        gateways.eu.modules = modules


async def test_the_example_logs_a_request_header(gateways):
    url = gateways.file(compile_wat((EXAMPLE / "record-header.wat").read_text()))
    text = (EXAMPLE / "plugin.yaml").read_text().replace("file:///opt/wasm/record-header.wasm", url)
    eu = await apply(gateways.mesh, text)
    async with aiohttp.ClientSession() as session, session.post(f"http://{eu.admin}/logging?wasm=info"):
        pass

    async def logged():
        assert await gateways.get(headers={"x-tenant": "acme"}) == (200, "")
        return "x-tenant: acme\n" in eu.envoy.log.read_text()

    await eventually(logged, "the header is in the log")
