# SPDX-License-Identifier: Apache-2.0
"""Plaintext callers at real ingress listeners: admission, identity, and the effect on other callers."""

import asyncio
import contextlib
from collections.abc import AsyncIterator

import aiohttp
import pytest
import pytest_asyncio

from gtm.model.document import Document
from gtm.policy.load import load_documents
from tests.integration.gateways import mesh as gateways
from tests.integration.gateways.mesh import Mesh, Site, running_mesh
from tests.integration.gateways.test_identity import client_context, through_ingress
from tests.integration.gateways.test_partners import status_of
from tests.integration.gateways.test_security import Issuer
from tests.support.envoy import Backend, eventually
from tests.support.gateway_world import route, service_document
from tests.support.pki import LabPki

pytestmark = [pytest.mark.integration, pytest.mark.asyncio(loop_scope="module")]

ADMIN = 8081
PORTS = {"ports": [{"name": "http", "port": 80}, {"name": "admin", "port": ADMIN}]}
WEB = "selector: {matchLabels: {app: web}}"
CLOSED = None
"""What a caller without a certificate gets where no service is open: no answer."""


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def running(tmp_path_factory: pytest.TempPathFactory, pki: LabPki) -> AsyncIterator[Mesh]:
    """eu and us, whose callers are served by eu; shop/web has two ports."""
    services = (
        service_document("shop/web", ["web.example.com"], spec=PORTS),
        service_document("shop/secret"),
    )
    routes = {str(each.service): (route("eu", {"eu": 100}), route("us", {"eu": 100})) for each in services}
    folder, others = tmp_path_factory.mktemp("peers"), []
    async with running_mesh(folder, pki, ["eu", "us"], services, routes, 1) as found:
        for site in found.sites.values():
            (backend,) = site.backends["shop/web"]
            others.append(await Backend("admin").start(site.address))
            site.further[backend.name] = {80: backend.port, ADMIN: others[-1].port}
        yield found
        for one in others:
            await one.close()
        assert found.refusals == []


@pytest_asyncio.fixture(loop_scope="module")
async def eu(running: Mesh) -> Site:
    """eu without any policy."""
    await hold(running)
    return running.sites["eu"]


def peers(spec: str, name: str = "one", namespace: str = "shop", opens: str | None = "true") -> str:
    annotations = "" if opens is None else f"gtm.internal/plaintext-ingress: '{opens}'"
    return f"""
apiVersion: security.istio.io/v1
kind: PeerAuthentication
metadata: {{namespace: {namespace}, name: {name}, annotations: {{{annotations}}}}}
spec: {{{spec}}}
---"""


def access(rules: str, action: str = "ALLOW") -> str:
    return f"""
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {{namespace: shop, name: web}}
spec: {{{WEB}, action: {action}, rules: {rules}}}
---"""


async def hold(mesh: Mesh, *texts: str) -> None:
    documents: list[Document] = []
    if texts:
        documents, findings = load_documents("".join(texts).removesuffix("---"))
        assert not findings
    mesh.publish(policies=tuple(documents))
    await mesh.settle()


async def plain(
    site: Site, host: str = "web.shop.global", headers: dict[str, str] | None = None, method: str = "GET"
) -> int | str | None:
    """Return the backend that serves a plaintext call, else the status, or None without a response."""
    async with aiohttp.ClientSession() as session:
        try:
            status, _, body = await gateways.ask(
                session, site, side="ingress", host=host, headers=headers, method=method
            )
        except aiohttp.ClientError:
            return CLOSED
        return str(body["backend"]) if status == 200 else status


LAX = "mtls: {mode: PERMISSIVE}"
FIRST, SECOND = "eu/shop/web/0", "admin"


@pytest.mark.parametrize(
    ("texts", "wanted"),
    [
        ([], (CLOSED, CLOSED)),
        ([peers("mtls: {mode: STRICT}")], (CLOSED, CLOSED)),
        ([peers(f"{WEB}, {LAX}")], (FIRST, SECOND)),
        ([peers(f"{WEB}, {LAX}", opens=None)], (403, 403)),
        ([peers(f"{WEB}, {LAX}", opens="yes")], (403, 403)),
        ([peers(f"{WEB}, {LAX}", opens="false")], (CLOSED, CLOSED)),
        ([peers(f"{WEB}, {LAX}", opens=None), peers(f"{WEB}, {LAX}", "two")], (403, 403)),
        ([peers(f"{WEB}, mtls: {{mode: DISABLE}}")], (FIRST, SECOND)),
        ([peers(f"{WEB}, portLevelMtls: {{{ADMIN}: {{mode: PERMISSIVE}}}}")], (403, SECOND)),
        ([peers(f"{WEB}, {LAX}, portLevelMtls: {{{ADMIN}: {{mode: STRICT}}}}")], (FIRST, 403)),
        ([peers(LAX), peers(LAX, namespace="istio-system")], (CLOSED, CLOSED)),
        ([peers(f"{WEB}, mtls: {{mode: UNSET}}"), peers(LAX, "two")], (CLOSED, CLOSED)),
        ([peers(f"{WEB}, {LAX}"), peers("mtls: {mode: STRICT}", "two")], (FIRST, SECOND)),
        ([peers(f"{WEB}, mtls: {{mode: STRICT}}"), peers(f"{WEB}, {LAX}", "two")], (CLOSED, CLOSED)),
    ],
)
async def test_plaintext_reaches_only_the_ports_that_an_annotated_policy_opens(
    running: Mesh, eu: Site, pki: LabPki, texts: list[str], wanted: tuple[int | str | None, int | str | None]
) -> None:
    await hold(running, *texts)
    assert (await plain(eu), await plain(eu, f"web.shop.global:{ADMIN}")) == wanted
    none_open = wanted == (CLOSED, CLOSED)
    assert await plain(eu, "secret.shop.global") == (CLOSED if none_open else 403)
    assert await plain(eu, "nobody.shop.global") == (CLOSED if none_open else 403)
    async with aiohttp.ClientSession() as session:
        assert await through_ingress(session, eu, pki.gateway("us")) == 200
        status, _, body = await gateways.ask(session, running.sites["us"])
        assert (status, body["backend"]) == (200, FIRST), "gateways go on using mutual TLS"


async def test_identity_headers_are_ignored_without_a_client_certificate(running: Mesh, eu: Site) -> None:
    await hold(running, peers(f"{WEB}, {LAX}"))
    forged = {
        "x-gtm-service": "secret.shop.global",
        "x-gtm-subset": f"{ADMIN}/",
        "x-gtm-source": "us",
        "x-gtm-clients": "berlin",
        "x-gtm-unserved": "1",
        "x-gtm-more": "1",
        "x-forwarded-client-cert": "URI=spiffe://us.cluster.gtm.internal/gtm/gateway/us",
        "x-forwarded-for": "10.1.2.3",
        "x-envoy-downstream-service-cluster": "spiffe://us.cluster.gtm.internal/gtm/gateway/us",
        "x-envoy-max-retries": "9",
    }
    async with aiohttp.ClientSession() as session:
        status, _, body = await gateways.ask(session, eu, side="ingress", headers=forged)
    assert (status, body["backend"]) == (200, FIRST)
    seen = body["headers"]
    assert isinstance(seen, dict)
    kept = {name: value for name, value in seen.items() if name in forged}
    claimed, comma, _ = kept.pop("x-forwarded-for").rpartition(",")
    assert (claimed, comma) == ("10.1.2.3", ","), "behind his own word stands where he came from"
    assert kept == {"x-gtm-source": "eu"}


async def test_authorization_policies_apply_to_unauthenticated_callers(running: Mesh, eu: Site) -> None:
    opened, us = peers(f"{WEB}, {LAX}"), "us.cluster.gtm.internal/gtm/gateway/us"
    get = "to: [{operation: {methods: [GET]}}]"
    for rules, action, wanted in (
        (f"[{{from: [{{source: {{principals: [{us}]}}}}]}}]", "ALLOW", 403),
        ("[{from: [{source: {principals: ['*']}}]}]", "ALLOW", 403),
        (f"[{{from: [{{source: {{principals: [{us}]}}}}]}}, {{{get}}}]", "ALLOW", FIRST),
        (f"[{{from: [{{source: {{notPrincipals: [{us}]}}}}]}}]", "ALLOW", FIRST),
        (f"[{{from: [{{source: {{notPrincipals: [{us}]}}}}]}}]", "DENY", 403),
        (f"[{{from: [{{source: {{principals: [{us}]}}}}]}}]", "DENY", FIRST),
        (f"[{{{get}}}]", "DENY", 403),
        ("[{from: [{source: {ipBlocks: [127.0.0.0/8]}}]}]", "ALLOW", FIRST),
        ("[{from: [{source: {remoteIpBlocks: [10.0.0.0/8]}}]}]", "ALLOW", 403),
    ):
        await hold(running, opened, access(rules, action))
        assert await plain(eu, headers={"x-forwarded-for": "10.1.2.3"}) == wanted, rules
    await hold(running, opened, access("[]"))
    assert [await plain(eu), await plain(eu, f"web.shop.global:{ADMIN}")] == [403, 403]


async def test_jwt_validation_rate_limits_and_access_logs_apply_to_plaintext_callers(
    running: Mesh, eu: Site
) -> None:
    issuer = Issuer("https://issuer.test")
    tokens = f"""
apiVersion: security.istio.io/v1
kind: RequestAuthentication
metadata: {{namespace: shop, name: web}}
spec: {{{WEB}, jwtRules: [{{issuer: "{issuer.name}", jwks: '{issuer.keys}'}}]}}
---"""
    log = """
apiVersion: telemetry.istio.io/v1
kind: Telemetry
metadata: {namespace: shop, name: web}
spec: {accessLogging: [{providers: [{name: stdout-json}]}]}
---"""
    asks = access("[{from: [{source: {requestPrincipals: ['*']}}]}]")
    await hold(running, peers(f"{WEB}, {LAX}"), tokens, asks, log)
    known = {"authorization": f"Bearer {issuer.token()}"}
    assert [await plain(eu), await plain(eu, headers=known)] == [403, FIRST]
    assert await plain(eu, headers={"authorization": f"Bearer {issuer.token(exp=1)}"}) == 401
    assert eu.envoy is not None
    said = eu.envoy.stdout
    await eventually(lambda: sum('"side":"ingress"' in line for line in said.lines()) >= 3, "three lines")
    limit = {"rateLimits": {"rules": [{"name": "all", "requests": 1, "per": "1h"}], "sides": ["ingress"]}}
    services = running.fleet.services
    running.publish(services=(service_document("shop/web", spec={**PORTS, **limit}), *services[1:]))
    try:
        await running.settle()
        assert [await plain(eu, headers=known), await plain(eu, headers=known)] == [FIRST, 429]
    finally:
        running.publish(services=services)
        await running.settle()


async def test_a_drained_cluster_still_serves_new_plaintext_requests(running: Mesh, eu: Site) -> None:
    await hold(running, peers(f"{WEB}, {LAX}"))
    running.publish(drained=("eu",))
    try:
        await running.settle()
        assert [await plain(eu), await plain(eu, "secret.shop.global")] == [FIRST, 403]
    finally:
        running.publish(drained=())
        await running.settle()


async def test_a_mode_change_applies_to_open_plaintext_connections_and_fails_no_mtls_request(
    running: Mesh, eu: Site, pki: LabPki
) -> None:
    context, answers, done = client_context(pki.gateway("us")), list[int | None](), asyncio.Event()
    mutual = await asyncio.open_connection(
        eu.address, eu.ports["ingress"], ssl=context, server_hostname="eu.gateway.gtm.internal"
    )

    async def load() -> None:
        async with aiohttp.ClientSession() as session:
            while not done.is_set():
                answers.append((await gateways.ask(session, running.sites["us"]))[0])
                answers.append(await status_of(mutual))

    async def more(wanted: int) -> None:
        await eventually(lambda: len(answers) >= wanted, "more answers")

    loading = asyncio.create_task(load())
    try:
        for _ in range(5):
            await hold(running, peers(f"{WEB}, {LAX}"))
            open_one = await asyncio.open_connection(eu.address, eu.ports["ingress"])
            with contextlib.closing(open_one[1]):
                assert await status_of(open_one) == 200
                await hold(running)
                assert await status_of(open_one) in {403, None}, "what is closed counts at once"
            await more(len(answers) + 20)
    finally:
        done.set()
        await loading
        mutual[1].close()
    assert set(answers) == {200}


@pytest.mark.parametrize(("action", "field"), [("ALLOW", "values"), ("DENY", "notValues")])
async def test_a_plaintext_caller_does_not_pass_for_the_gateways_own_cluster(
    running: Mesh, eu: Site, action: str, field: str
) -> None:
    rules = f"[{{when: [{{key: 'request.headers[x-gtm-source]', {field}: [eu, us]}}]}}]"
    await hold(running, peers(f"{WEB}, {LAX}"), access(rules, action))
    assert await plain(eu) == 403
    async with aiohttp.ClientSession() as session:
        assert [(await gateways.ask(session, site))[0] for site in running.sites.values()] == [200, 200]
