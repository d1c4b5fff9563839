# SPDX-License-Identifier: Apache-2.0
"""Policies for callers inside the fleet, on real egress listeners and across clusters."""

import json
from collections.abc import AsyncIterator
from pathlib import Path

import aiohttp
import pytest
from yarl import URL

from tests.integration.gateways.mesh import Mesh, Site, ask, running_mesh
from tests.integration.gateways.test_security import Issuer, access, document, hold
from tests.support.envoy import eventually
from tests.support.gateway_world import policy_document, route, service_document
from tests.support.pki import LabPki

pytestmark = pytest.mark.integration

ADMIN = "to: [{operation: {paths: ['/admin*']}}]"
LED = """apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {namespace: open, name: front}
spec:
  hosts: [front]
  http:
  - match: [{uri: {prefix: /web/}}]
    rewrite: {uri: /}
    route: [{destination: {host: web.shop.global}}]
  - route: [{destination: {host: front}}]
    mirror: {host: web.shop.global}
"""


@pytest.fixture
async def mesh(tmp_path: Path, pki: LabPki) -> AsyncIterator[Mesh]:
    """eu serves all: its own callers' requests stay, those of us pass its ingress."""
    keys = ("shop/web", "open/front")
    routes = {key: (route("eu", {"eu": 100}), route("us", {"eu": 100})) for key in keys}
    services = tuple(service_document(key, []) for key in keys)
    async with running_mesh(tmp_path, pki, ["eu", "us"], services, routes) as found:
        yield found
        assert found.refusals == []


async def as_written(site: Site, path: str, side: str = "egress", host: str = "web.shop.global") -> int:
    """The status for a path that the client leaves as it is, on a new connection."""
    url = URL(f"http://{site.address}:{site.ports[side]}{path}", encoded=True)
    async with (
        aiohttp.ClientSession() as fresh,
        fresh.get(url, headers={"host": host}, allow_redirects=False) as response,
    ):
        return response.status


async def test_a_rule_that_denies_every_caller_also_applies_within_a_cluster(mesh: Mesh) -> None:
    paths = ("/", "/admin", "/a/../admin", "/a/%2e%2e/admin")
    for action, rules, wanted in (
        ("ALLOW", "[]", [403] * 4),
        ("DENY", f"[{{{ADMIN}}}]", [200, 403, 403, 403]),
        (
            "ALLOW",
            f"[{{from: [{{source: {{principals: ['*/gateway/eu', '*/gateway/us']}}}}], {ADMIN}}}]",
            [403, 200, 200, 200],
        ),
        ("DENY", "[{from: [{source: {remoteIpBlocks: [127.0.0.0/8]}}]}]", [403] * 4),
    ):
        await hold(mesh, access(rules, action))
        for site in mesh.sites.values():
            assert [await as_written(site, path) for path in paths] == wanted, rules


async def test_jwts_are_validated_for_local_and_remote_callers(
    mesh: Mesh, session: aiohttp.ClientSession
) -> None:
    issuer = Issuer("https://issuer.test")
    spec = json.dumps({"jwtRules": [{"issuer": issuer.name, "jwks": issuer.keys}]})
    await hold(
        mesh,
        document("RequestAuthentication", spec),
        access("[{from: [{source: {requestPrincipals: ['*']}}]}]"),
    )
    good, bad = ({"authorization": f"Bearer {each}"} for each in (issuer.token(), issuer.token(exp=1)))
    for site in mesh.sites.values():
        assert [(await ask(session, site, headers=each))[0] for each in (good, bad, None)] == [200, 401, 403]
        assert (await ask(session, site, host="front.open.global", headers=bad))[0] == 200


async def test_another_services_route_or_mirror_cannot_bypass_policies(mesh: Mesh) -> None:
    eu = mesh.sites["eu"]

    async def arrived() -> int:
        assert eu.envoy is not None
        return sum((await eu.envoy.counters("^cluster.*web.*upstream_rq_total$")).values())

    async def copied() -> bool:
        return await arrived() == 2

    await hold(mesh, policy_document(LED), access(f"[{{{ADMIN}}}]", "DENY"))
    paths = ("/admin", "/web/admin", "/web/a")
    assert [await as_written(eu, path, host="front.open.global") for path in paths] == [200, 403, 200]
    assert await arrived() == 1, "no copy of the first"
    await hold(mesh, policy_document(LED), access("[{from: [{source: {namespaces: [billing]}}]}]", "DENY"))
    assert await as_written(eu, "/", host="front.open.global") == 200
    await eventually(copied, "a copy where the policies deny no local caller")
