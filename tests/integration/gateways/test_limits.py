# SPDX-License-Identifier: Apache-2.0
"""Rate limits and quotas on a real gateway, for each kind of caller and listener."""

import asyncio
import json
from collections import Counter
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import aiohttp
import pytest

from gtm.model.document import GlobalService
from gtm.policy.load import load_documents
from tests.integration.gateways.mesh import Mesh, apply, ask, running_mesh
from tests.support.bookinfo import LEGACY_QUOTAS, QUOTAS, SERVICE
from tests.support.envoy import eventually
from tests.support.gateway_world import route, service_document
from tests.support.pki import LabPki

pytestmark = pytest.mark.integration

LIMITED = """apiVersion: gtm.internal/v1alpha1
kind: GlobalService
metadata: {namespace: shop, name: web}
spec:
  hosts: [web.example.com]
  ports: [{name: http, port: 80}]
  rateLimits:
    status: 403
    headers: {retry-after: "60", x-why: 100%}
    rules:
    - {name: all, requests: 5, per: 1h, match: {path: {exact: /all}}}
    - {name: burst, requests: 1, per: 1h, burst: 3, match: {path: {prefix: /burst}, methods: [PUT, POST]}}
    - name: plan
      requests: 2
      per: 1h
      match: {path: {regex: "/plan/[a-z]+"}, headers: {x-plan: {exact: free}}}
    - {name: user, requests: 2, per: 1h, match: {path: {prefix: /user}}, eachClient: {header: x-user}}
    - {name: address, requests: 2, per: 1h, match: {path: {prefix: /address}}, eachClient: {address: true}}
    - {name: refill, requests: 20, per: 1s, burst: 1, match: {path: {exact: /refill}}}
"""


@pytest.fixture
async def mesh(tmp_path: Path, pki: LabPki) -> AsyncIterator[Mesh]:
    """eu alone, with shop/web."""
    routes = {"shop/web": (route("eu", {"eu": 100}),)}
    async with running_mesh(tmp_path, pki, ["eu"], (service_document("shop/web"),), routes) as found:
        yield found
        assert found.refusals == []


async def let_through(
    session: aiohttp.ClientSession, mesh: Mesh, path: str, count: int = 6, **asked: Any
) -> int:
    """Return how many of the requests reach a backend. All others must get the rate limit response."""
    answers = [await ask(session, mesh.sites["eu"], path=path, **asked) for _ in range(count)]
    refused = [headers for status, headers, _ in answers if status == 403]
    assert all((each["retry-after"], each["x-why"]) == ("60", "100%") for each in refused)
    found = Counter(status for status, _, _ in answers)
    assert found.keys() <= {200, 403}
    return found[200]


async def test_only_requests_above_a_rate_limit_are_rejected(
    mesh: Mesh, session: aiohttp.ClientSession
) -> None:
    document = load_documents(LIMITED)[0][0]
    assert isinstance(document, GlobalService)
    mesh.publish(services=(document,))
    await mesh.settle()

    assert await let_through(session, mesh, "/all", 8) == 5
    assert await let_through(session, mesh, "/all?q=1", 1) == 0
    assert await let_through(session, mesh, "/allowed", 8) == 8
    # The public side counts by itself.
    assert await let_through(session, mesh, "/all", 8, side="public", host="web.example.com") == 5

    async with session.get(f"http://{mesh.sites['eu'].admin}/stats?filter=rate_limited") as response:
        assert "limits.http_local_rate_limit.rate_limited: 7" in (await response.text()).splitlines()

    assert await let_through(session, mesh, "/burst/a", method="PUT") == 3
    assert await let_through(session, mesh, "/burst/b", method="POST") == 0
    assert await let_through(session, mesh, "/burst/b") == 6

    assert await let_through(session, mesh, "/plan/a", headers={"x-plan": "free"}) == 2
    assert await let_through(session, mesh, "/plan/a", headers={"x-plan": "paid"}) == 6

    assert [
        await let_through(session, mesh, "/user", headers={"x-user": name}) for name in ("a", "b", "a")
    ] == [2, 2, 0]
    assert await let_through(session, mesh, "/user") == 2  # nobody escapes by leaving the header out
    assert await let_through(session, mesh, "/user") == 0

    grpc = {"content-type": "application/grpc"}
    _, headers, _ = await ask(session, mesh.sites["eu"], path="/user", method="POST", headers=grpc)
    assert headers["grpc-status"] == "8"  # RESOURCE_EXHAUSTED

    assert await let_through(session, mesh, "/address") == 2
    connector = aiohttp.TCPConnector(local_addr=("127.0.61.99", 0))
    async with aiohttp.ClientSession(connector=connector) as other:
        assert await let_through(other, mesh, "/address") == 2


async def test_a_token_bucket_refills_at_its_rate(mesh: Mesh, session: aiohttp.ClientSession) -> None:
    document = load_documents(LIMITED)[0][0]
    assert isinstance(document, GlobalService)
    mesh.publish(services=(document,))
    await mesh.settle()
    loop_time = asyncio.get_running_loop().time
    begun, served = loop_time(), 0
    while served < 10:
        served += await let_through(session, mesh, "/refill", 1)
        assert loop_time() - begun < 30
    # 20 a second, one of them at once: nine more take 0.45 s at least, however fast anybody asks.
    assert loop_time() - begun > 0.4


async def test_mixer_quotas_limit_requests_as_configured(mesh: Mesh, session: aiohttp.ClientSession) -> None:
    """productpage allows 2 requests per client, and 6 for one address. Logged-in users are exempt."""
    known = "127.0.61.98"
    quotas = QUOTAS.replace("10.28.11.20", known)
    *policies, service = load_documents(f"{quotas}---\n{SERVICE}")[0]
    assert isinstance(service, GlobalService)
    key, site = "default/productpage", mesh.sites["eu"]
    site.backends[key] = site.backends["shop/web"]
    mesh.publish(
        services=(*mesh.fleet.services, service),
        exports={**mesh.fleet.exports, key: ("eu",)},
        routes={**mesh.fleet.routes, key: mesh.fleet.routes["shop/web"]},
        policies=tuple(policies),
    )
    await mesh.settle()

    async def served(by: aiohttp.ClientSession = session, **headers: str) -> list[int]:
        host = "productpage.default.global"
        return [(await ask(by, site, host=host, headers=headers))[0] for _ in range(8)]

    assert await served() == [200] * 2 + [429] * 6
    assert await served(cookie="user=ann") == [200] * 8
    assert await served(cookie="theme=dark") == [429] * 8
    connector = aiohttp.TCPConnector(local_addr=(known, 0))
    async with aiohttp.ClientSession(connector=connector) as other:
        assert await served(other) == [200] * 6 + [429] * 2
    assert [(await ask(session, site))[0] for _ in range(8)] == [200] * 8


def quota(amount: int, duration: str, charges: dict[str, int]) -> str:
    """Return Mixer resources for all services, with a charge per path. '' matches every request."""
    rules = [
        {
            "match": [{"clause": {"request.path": {"exact": path}}}] if path else [],
            "quotas": [{"charge": charge, "quota": "requestcount"}],
        }
        for path, charge in charges.items()
    ]
    return (
        LEGACY_QUOTAS.replace("maxAmount: 500", f"maxAmount: {amount}")
        .replace("validDuration: 1s", f"validDuration: {duration}")
        .replace("[{quotas: [{charge: 2, quota: requestcount}]}]", json.dumps(rules))
    )


@pytest.mark.parametrize("each_client", [True, False])
async def test_requests_with_different_charges_share_one_quota(
    mesh: Mesh, session: aiohttp.ClientSession, each_client: bool
) -> None:
    for charges, paths, wanted in (
        ({"": 3}, "aaaa", [200, 200, 200, 429]),
        ({"/a": 4, "/b": 1}, "aaabbbc", [200, 200, 429, 200, 200, 429, 200]),
        ({"/a": 7, "": 1}, "abbb", [200, 200, 200, 429]),
        ({"/a": 11, "/b": 10}, "abb", [429, 200, 429]),
    ):
        text = quota(10, "3600s", charges)
        if not each_client:
            text = text.replace('request.headers["x-forwarded-for"]', "destination.service.name")
        eu = await apply(mesh, text)
        assert [(await ask(session, eu, path=f"/{path}"))[0] for path in paths] == wanted, charges


async def test_a_quota_refills_after_its_duration(mesh: Mesh, session: aiohttp.ClientSession) -> None:
    eu, now = await apply(mesh, quota(60, "1.5s", {"": 60})), asyncio.get_running_loop().time
    first_asked = now()
    assert (await ask(session, eu))[0] == 200
    first_answered = now()

    async def served() -> bool:
        asked = now()
        status = (await ask(session, eu))[0]
        assert status == 200 or (status == 429 and asked - first_answered < 1.6), "it is back no later"
        return status == 200

    await eventually(served, "the amount is back")
    assert now() - first_asked > 1.4, "and no sooner"


ENVOY_FILTER = """apiVersion: networking.istio.io/v1alpha3
kind: EnvoyFilter
metadata: {namespace: istio-system, name: local-ratelimit}
spec:
  configPatches:
  - applyTo: HTTP_FILTER
    match:
      context: SIDECAR_OUTBOUND
      listener: {filterChain: {filter: {name: envoy.filters.network.http_connection_manager}}}
    patch:
      operation: INSERT_BEFORE
      value:
        name: envoy.filters.http.local_ratelimit
        typed_config:
          "@type": type.googleapis.com/udpa.type.v1.TypedStruct
          type_url: type.googleapis.com/envoy.extensions.filters.http.local_ratelimit.v3.LocalRateLimit
          value: {stat_prefix: http_local_rate_limiter}
  - applyTo: HTTP_ROUTE
    match: {context: SIDECAR_OUTBOUND}
    patch:
      operation: MERGE
      value:
        typed_per_filter_config:
          envoy.filters.http.local_ratelimit:
            "@type": type.googleapis.com/udpa.type.v1.TypedStruct
            type_url: type.googleapis.com/envoy.extensions.filters.http.local_ratelimit.v3.LocalRateLimit
            value:
              stat_prefix: http_local_rate_limiter
              token_bucket: {max_tokens: 4, tokens_per_fill: 4, fill_interval: 3600s}
              filter_enabled: {default_value: {numerator: 100, denominator: HUNDRED}}
              filter_enforced: {default_value: {numerator: 100, denominator: HUNDRED}}
"""


async def test_limits_by_istios_own_recipe_count_each_request_once(
    mesh: Mesh, session: aiohttp.ClientSession
) -> None:
    documents, findings = load_documents(ENVOY_FILTER)
    assert not [each for each in findings if each.severity == "error"]
    mesh.publish(policies=tuple(documents))
    await mesh.settle()
    found = [(await ask(session, mesh.sites["eu"]))[0] for _ in range(8)]
    assert found == [200] * 4 + [429] * 4
