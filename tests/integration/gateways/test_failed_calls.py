# SPDX-License-Identifier: Apache-2.0
"""What callers get from real gateways, followed through the agent's counts to incidents and explanations."""

import asyncio
import shutil
from collections import Counter
from contextlib import AsyncExitStack, suppress
from dataclasses import replace

import aiohttp
import grpc
import pytest

from gtm.model.ids import ServiceKey
from gtm.model.rollout import RolloutLimits
from gtm.routing.rollout.checks import find_regression
from gtm.routing.rollout.observation import _sample
from gtm.xds.resources.names import WASM_CAN_CRASH
from gtm_agent.wasm.modules import WasmModuleProvider
from gtm_agent.wasm_settings import WasmSettings
from tests.integration.gateways.mesh import apply, ask, running_mesh
from tests.support.envoy import eventually
from tests.support.failed_calls import (
    Observer,
    SignalFeed,
    report_frequently,
    skip_without_signals,
    stall_grpc,
    stall_http,
)
from tests.support.gateway_world import route, service_document
from tests.support.partner_fleets import partner_fleets
from tests.support.pki import cluster_trust_domain, make_pki
from tests.support.skips import not_applicable
from tests.support.wasm import marker_module, plugin

pytestmark = pytest.mark.integration

US = cluster_trust_domain("us")
INTENDED = """---
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {namespace: shop, name: denied}
spec: {selector: {matchLabels: {app: denied}}, action: DENY, rules: [{}]}
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {namespace: shop, name: intended}
spec:
  hosts: [intended]
  http:
  - match: [{uri: {prefix: /direct}}]
    directResponse: {status: 503}
  - route: [{destination: {host: intended}}]
    fault: {abort: {httpStatus: 503, percentage: {value: 100}}}
"""


@pytest.fixture(autouse=True)
def frequent_reports(monkeypatch):
    report_frequently(monkeypatch)


def open_channel(site, host):
    options = [("grpc.default_authority", host), ("grpc.enable_retries", 0)]
    return grpc.aio.insecure_channel(f"{site.address}:{site.ports['egress']}", options)


async def call_grpc(site, host):
    async with open_channel(site, host) as channel:
        with suppress(grpc.aio.AioRpcError):
            await channel.unary_unary("/Status/Call")(b"")


async def test_a_gateways_own_errors_open_an_incident_until_the_repair(tmp_path, pki, session):
    names = ("empty", "remote", "denied", "intended", "broken")
    services = (
        *(service_document(f"shop/{n}") for n in names),
        service_document("shop/rpc", protocol="GRPC"),
    )
    routes = {str(each.service): (route("eu", {"eu": 100}),) for each in services}
    routes["shop/remote"] = (route("eu", {"us": 100}),)
    async with running_mesh(tmp_path, pki, ["eu", "us"], services, routes, backends=1) as mesh:
        eu = await apply(mesh, INTENDED)
        skip_without_signals(eu)
        statuses = {}

        async def send():
            for name in names:
                statuses[name] = (await ask(session, eu, host=f"{name}.shop.global"))[0]
            await ask(session, eu, host="intended.shop.global", path="/direct")
            if not eu.backends["shop/rpc"]:
                await call_grpc(eu, "rpc.shop.global")

        observer, healthy, trusting = Observer(mesh, send), dict(eu.backends), mesh.fleet
        eu.backends["shop/broken"][0].status = 500
        eu.backends |= {"shop/empty": [], "shop/rpc": [], "shop/remote": []}
        other_root = make_pki(tmp_path / "other", ["us"]).bundles()[US]
        eu.publish(replace(trusting, bundles={**trusting.bundles, US: other_root}))
        await mesh.settle()
        try:
            await observer.until(
                {
                    "service-errors/shop/empty": "no healthy upstream",
                    "service-errors/shop/rpc": "no healthy upstream",
                    "service-errors/shop/remote": "TLS",
                    "service-errors/shop/broken": "Health checks pass",
                }
            )
        finally:
            eu.backends = healthy
        assert (statuses["denied"], statuses["intended"]) == (403, 503)
        assert "no healthy upstream" in observer.explanation("shop/empty")
        samples = {sample.service for _, sample in observer.world.current_calls()}
        assert not samples & {"shop/denied", "shop/intended", "shop/broken"}, "these are no gateway errors"
        assert "get status 503" in observer.explanation("shop/intended")
        assert ServiceKey("shop", "empty") not in observer.world.signals, "these counts move no traffic"
        eu.backends["shop/broken"][0].status = 200
        mesh.publish()
        await observer.until({})
        assert mesh.refusals == []


@pytest.mark.parametrize("status", [429, 503])
async def test_denials_by_a_rate_limit_open_no_incident(tmp_path, session, status):
    rules = [{"name": "all", "requests": 1, "per": "1h"}]
    limits = {"status": status, "sides": ["egress", "ingress"], "rules": rules}
    async with partner_fleets(tmp_path) as (acme, lab):
        eu, statuses = acme.sites["eu"], Counter()
        skip_without_signals(eu)
        acme.publish(services=(service_document("shop/web", spec={"rateLimits": limits}),))
        await acme.settle()
        await lab.settle()

        async def send():
            statuses["local", (await ask(session, eu))[0]] += 1
            statuses["partner", (await ask(session, lab.sites["lab"], host="web.shop.acme.global"))[0]] += 1

        observer = Observer(acme, send)
        await observer.stays_quiet()
        assert min(statuses["local", status], statuses["partner", status]) > statuses.total() / 4
        assert observer.partner_state() == "good"
        assert "calls from partner lab: 0.0 % of" in observer.explanation("shop/web")


@pytest.mark.skipif(not shutil.which("wat2wasm"), reason="wat2wasm is not installed (apt-get install wabt)")
async def test_a_crashed_wasm_module_opens_an_incident_that_names_fail_reload(tmp_path, pki, session):
    routes = {"shop/web": (route("eu", {"eu": 100}),)}
    async with running_mesh(tmp_path, pki, ["eu"], (service_document("shop/web"),), routes, 1) as mesh:
        eu, module = mesh.sites["eu"], tmp_path / "module.wasm"
        skip_without_signals(eu)
        if WASM_CAN_CRASH in eu.extensions:
            pytest.skip(not_applicable("this Envoy can crash when it gets its first Wasm module"))
        module.write_bytes(marker_module("m"))
        eu.modules = WasmModuleProvider(WasmSettings(modules_dir=tmp_path), [], eu.folder)
        fetching = asyncio.create_task(eu.modules.run(eu.refresh))

        async def runs_module():
            return "x-wasm" in (await ask(session, eu))[2].get("headers", {})

        try:
            await apply(mesh, plugin("m", f"file://{module}"))
            await eventually(runs_module, "the module runs")
            assert (await ask(session, eu, headers={"x-trap": "1"}))[0] == 503
            observer = Observer(mesh, runs_module)
            await observer.until({"service-errors/shop/web": "FAIL_RELOAD"})
            assert "Wasm" in observer.explanation("shop/web")
            await apply(mesh, plugin("m", f"file://{module}", failStrategy="FAIL_RELOAD"))
            await observer.until({})
        finally:
            fetching.cancel()
            await asyncio.wait([fetching])


@pytest.mark.parametrize(
    ("lacks_root", "advice"), [("caller", "the other's current root"), ("partner", "does not trust")]
)
async def test_a_missing_root_fails_the_federation_until_the_repair(tmp_path, session, lacks_root, advice):
    async with partner_fleets(tmp_path) as (acme, lab):
        skip_without_signals(lab.sites["lab"])
        observer = Observer(lab, lambda: ask(session, lab.sites["lab"], host="web.shop.acme.global"))
        mesh = lab if lacks_root == "caller" else acme
        right, wrong = mesh.fleet.partners, make_pki(tmp_path / "other", ["eu", "lab"]).bundles()
        mesh.publish(partners={domain: wrong[domain] for domain in right})
        await acme.settle()
        await lab.settle()
        await observer.until({"service-errors/partner/acme": advice})
        assert observer.partner_state() == "failing"
        assert "TLS" in observer.explanation("shop/web")
        mesh.publish(partners=right)
        await observer.until({})
        assert observer.partner_state() == "good"


async def test_errors_for_half_of_a_partners_calls_show_at_both_ends(tmp_path, session):
    async with partner_fleets(tmp_path) as (acme, lab):
        skip_without_signals(lab.sites["lab"])
        await acme.settle()
        await lab.settle()

        async def send():
            await ask(session, lab.sites["lab"], host="web.shop.acme.global")

        ours, theirs, backend = (
            Observer(acme, send),
            Observer(lab, send),
            acme.sites["eu"].backends["shop/web"][0],
        )
        backend.status = 500
        await ours.until({"service-errors/shop/web": "from partner lab"})
        await theirs.until({"service-errors/partner/acme": "server error"})
        assert "from partner lab" in ours.explanation("shop/web")
        assert not ours.world.signals, "a partner's calls move no traffic"
        backend.status = 200
        await ours.until({})
        await theirs.until({})
        assert "from partner lab" in ours.explanation("shop/web")


async def test_a_partners_forwarded_calls_are_counted_once_and_in_no_signal(tmp_path, session):
    async with partner_fleets(tmp_path, ("eu", "us")) as (acme, lab):
        eu, us = acme.sites["eu"], acme.sites["us"]
        skip_without_signals(eu)
        acme.publish(routes={"shop/web": (route("eu", {"us": 100}), route("us", {"us": 100}))})
        await acme.settle()
        await lab.settle()
        us.backends["shop/web"][0].status = 500

        async def send():
            await ask(session, lab.sites["lab"], host="web.shop.acme.global")

        observer = Observer(acme, send)
        await observer.until({"service-errors/shop/web": "calls from partner lab in eu"})
        await eventually(
            lambda: any(
                each.requests_per_second for load in us.loads for each in load.backend_traffic.values()
            ),
            "a drain of us would see the calls",
        )
        assert not observer.world.signals
        assert [cluster for cluster, _ in observer.world.current_calls()] == ["eu"]
        assert not any(
            each.requests_per_second for load in eu.loads for each in load.backend_traffic.values()
        )
        await ask(session, eu)
        await eventually(lambda: observer.feed.signals("us"), "the fleet's own call is in a signal")


async def abandon_http(session, site, name):
    url = f"http://{site.address}:{site.ports['egress']}/"
    async with session.get(url, headers={"host": f"{name}.s.global"}) as response:
        assert response.status == 200
        if name == "stalled":
            response.close()
        else:
            await response.read()


async def cancel_grpc(channel, name):
    stream = channel.unary_stream("/Status/Watch")(b"")
    assert await stream.read() == b"first"
    if name == "rpc-stalled":
        stream.cancel()
    else:
        assert await stream.code() is grpc.StatusCode.OK


@pytest.mark.parametrize("caller", ["eu", "us"])
async def test_responses_that_stall_after_their_headers_fail_a_rollouts_check(tmp_path, pki, caller):
    services = (
        *(service_document(f"s/{name}", request=None) for name in ("whole", "stalled")),
        *(service_document(f"s/rpc-{name}", protocol="GRPC", request=None) for name in ("whole", "stalled")),
    )
    routes = {str(each.service): (route("eu", {"eu": 100}), route("us", {"eu": 100})) for each in services}
    async with (
        running_mesh(tmp_path, pki, sorted({"eu", caller}), services, routes, backends=1) as mesh,
        aiohttp.ClientSession() as session,
        AsyncExitStack() as stack,
    ):
        eu, site = mesh.sites["eu"], mesh.sites[caller]
        skip_without_signals(eu)
        await stall_http(eu.backends["s/stalled"][0], stack)
        for name in ("rpc-whole", "rpc-stalled"):
            await stall_grpc(eu.backends[f"s/{name}"][0], stack, stalls=name == "rpc-stalled")
        mesh.publish()
        await mesh.settle()
        feed, sent, samples = SignalFeed(mesh.sites), Counter(), {}
        channels = {
            name: await stack.enter_async_context(open_channel(site, f"rpc-{name}.s.global"))
            for name in ("whole", "stalled")
        }

        async def has_samples():
            for name, channel in channels.items():
                await abandon_http(session, site, name)
                await cancel_grpc(channel, f"rpc-{name}")
            sent.update(["stalled", "rpc-stalled"])
            samples.update({key.name: _sample(signal, ()) for key, signal in feed.signals("eu").items()})
            return sum(each.requests >= 20 for each in samples.values()) == len(services)

        def counted():
            totals = Counter()
            for counts in (counts for load in eu.loads for counts in load.attempts):
                totals[counts.service.name] += counts.unfinished_count
            return totals

        await eventually(has_samples, "every service has a sample")
        await eventually(lambda: counted() == sent, "each abandoned response is counted once")
    limits = RolloutLimits(latency_tolerance_s=60)
    for prefix in ("", "rpc-"):
        stalled, whole = samples[f"{prefix}stalled"], samples[f"{prefix}whole"]
        assert "abandoned" in find_regression(stalled, whole, limits).message
        assert find_regression(stalled, stalled, limits) is None, "callers cancel both versions' watches"
