# SPDX-License-Identifier: Apache-2.0
"""Subsets that VirtualServices choose, and Gateway API's routes, at real gateways."""

import asyncio
from collections import Counter

import aiohttp
import pytest

from tests.integration.gateways.mesh import Mesh, Site, apply, ask, within
from tests.support.envoy import eventually
from tests.support.gateway_world import route

pytestmark = pytest.mark.integration

SUBSETS = """apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {namespace: shop, name: web}
spec: {host: web, subsets: [{name: v1, labels: {version: v1}}, {name: v2, labels: {version: v2}}]}
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {namespace: shop, name: web}
spec:
  hosts: [web]
  http:
  - match: [{headers: {x-version: {exact: v2}}}]
    route: [{destination: {host: web, subset: v2}}]
  - match: [{uri: {prefix: /whole}}]
    route: [{destination: {host: web}}]
  - route:
    - {destination: {host: web, subset: v1}, weight: 80}
    - {destination: {host: web, subset: v2}, weight: 20}
"""

INSIDE = """apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {namespace: shop, name: inside}
spec:
  parentRefs: [{group: "", kind: Service, name: web}]
  rules:
  - matches: [{path: {value: /half}}]
    backendRefs: [{name: web}, {name: nobody}]
  - matches: [{path: {value: /nowhere}}]
  - matches: [{path: {value: /cut}}]
    filters:
    - type: URLRewrite
      urlRewrite: {hostname: b.example, path: {type: ReplacePrefixMatch, replacePrefixMatch: /}}
    - type: RequestHeaderModifier
      requestHeaderModifier: {set: [{name: x-share, value: 5%}], remove: [x-secret]}
    - type: ResponseHeaderModifier
      responseHeaderModifier: {add: [{name: x-by, value: route}]}
    backendRefs: [{name: web}]
  - matches: [{path: {type: Exact, value: /full}}]
    filters: [{type: URLRewrite, urlRewrite: {path: {type: ReplaceFullPath, replaceFullPath: /new}}}]
    backendRefs: [{name: web}]
  - matches: [{path: {value: /away}}]
    filters:
    - type: RequestRedirect
      requestRedirect: {scheme: https, path: {type: ReplacePrefixMatch, replacePrefixMatch: /there}}
  - matches: [{path: {value: /slow}}]
    timeouts: {request: 200ms}
    retry: {attempts: 0}
    backendRefs: [{name: web}]
  - matches: [{path: {value: /again}}]
    retry: {codes: [500], attempts: 2, backoff: 1ms}
    backendRefs: [{name: web}]
  - matches: [{path: {value: /}, method: GET, headers: [{name: x-a, value: b}]}]
    filters: [{type: RequestMirror, requestMirror: {backendRef: {name: web}, percent: 100}}]
    backendRefs: [{name: web}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {namespace: shop, name: outside}
spec:
  parentRefs: [{name: front}]
  hostnames: ["*.example.com"]
  rules:
  - matches: [{path: {value: /page}, queryParams: [{name: q, value: "1"}]}]
    backendRefs: [{name: web}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: GRPCRoute
metadata: {namespace: shop, name: calls}
spec:
  parentRefs: [{group: "", kind: Service, name: web}]
  rules: [{matches: [{method: {service: a.B, method: C}}], backendRefs: [{name: web}]}]
"""


async def backends(
    session: aiohttp.ClientSession,
    site: Site,
    count: int,
    path: str = "/",
    headers: dict[str, str] | None = None,
) -> Counter[str]:
    """Send requests ten at a time, and count them by backend."""
    found: Counter[str] = Counter()
    for _ in range(0, count, 10):
        # A POST: a GET that a stalled machine answers late would be tried again elsewhere.
        asked = [ask(session, site, method="POST", path=path, headers=headers) for _ in range(10)]
        answers = await asyncio.gather(*asked)
        for status, _, body in answers:
            assert status == 200
            found[str(body["backend"])] += 1
    return found


async def test_subsets_are_selected_locally_and_through_another_clusters_ingress(
    mesh: Mesh, session: aiohttp.ClientSession
) -> None:
    for site in mesh.sites.values():
        first, second = site.backends["shop/web"]
        site.labels = {first.name: {"version": "v1"}, second.name: {"version": "v2"}}
    eu = await apply(mesh, SUBSETS)
    for cluster in ("eu", "us"):
        mesh.route("shop/web", route("eu", {cluster: 100}), route("us", {"us": 100}))
        await mesh.settle()
        v1, v2 = (f"{cluster}/shop/web/{index}" for index in (0, 1))
        assert await backends(session, eu, 20, headers={"x-version": "v2"}) == {v2: 20}
        found = await backends(session, eu, 200)
        assert found.keys() == {v1, v2}
        assert within(found[v2], 200, 0.2), found
        # Nobody outside chooses a subset by our header, and no backend sees it from another cluster.
        whole = await backends(session, eu, 40, path="/whole", headers={"x-gtm-subset": "v2"})
        assert whole.keys() == {v1, v2}
    _, _, body = await ask(session, eu, headers={"x-version": "v2"})
    assert "x-gtm-subset" not in str(body["headers"])


async def test_gateway_api_routes_apply_on_the_egress_and_public_listeners(
    mesh: Mesh, session: aiohttp.ClientSession
) -> None:
    eu = await apply(mesh, INSIDE)
    statuses: Counter[int] = Counter()
    for _ in range(10):
        statuses.update([(await ask(session, eu, path="/half"))[0] for _ in range(20)])
    assert statuses.keys() == {200, 500}
    assert within(statuses[500], 200, 0.5), statuses
    assert (await ask(session, eu, path="/nowhere"))[0] == 500
    status, headers, body = await ask(session, eu, path="/cut/x?q=1", headers={"x-secret": "s"})
    sent = body["headers"]
    assert isinstance(sent, dict)
    assert (status, body["path"], body["host"], headers["x-by"]) == (200, "/x?q=1", "b.example", "route")
    assert (sent["x-share"], "x-secret" in sent) == ("5%", False)
    assert (await ask(session, eu, path="/full?q=1"))[2]["path"] == "/new?q=1"
    assert [(await ask(session, eu, path=path))[0] for path in ("/full/x", "/cute", "/")] == [404] * 3
    url = f"http://{eu.address}:{eu.ports['egress']}/away/x"
    for host, place in (
        ("web.shop.global", "web.shop.global"),
        ("web.shop.global:8080", "web.shop.global:443"),
    ):
        asked = session.get(url, headers={"host": host}, allow_redirects=False)
        async with asked as redirected:
            assert (redirected.status, redirected.headers["location"]) == (302, f"https://{place}/there/x")
    call = {"content-type": "application/grpc"}
    assert (await ask(session, eu, method="POST", path="/a.B/C", headers=call))[0] == 200
    assert (await ask(session, eu, method="POST", path="/a.B/D", headers=call))[1]["grpc-status"] == "12"
    for path, status in (("/page?q=1", 200), ("/page?q=2", 404), ("/cut", 404)):
        assert (await ask(session, eu, side="public", host="web.example.com", path=path))[0] == status
    await time_outs_retries_and_mirrors_are_as_written(mesh, session)


async def time_outs_retries_and_mirrors_are_as_written(mesh: Mesh, session: aiohttp.ClientSession) -> None:
    eu = mesh.sites["eu"]
    webs = [backend for site in mesh.sites.values() for backend in site.backends["shop/web"]]
    for each in webs:
        each.delay_s = 1.0
    assert (await ask(session, eu, path="/slow"))[0] == 504
    for each in webs:
        each.delay_s, each.status = 0.0, 500
        each.requests.clear()
    assert (await ask(session, eu, method="POST", path="/again"))[0] == 500
    assert sum(each.requests["POST"] for each in webs) == 3
    for each in webs:
        each.status = 200
        each.requests.clear()
    assert (await ask(session, eu, headers={"x-a": "b"}))[0] == 200
    await eventually(lambda: sum(each.requests["GET"] for each in webs) == 2, "a copy is sent")
