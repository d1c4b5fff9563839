# SPDX-License-Identifier: Apache-2.0
"""Typical ingress gateway manifests: which requests they match, by any host and by address."""

from collections.abc import AsyncIterator

import aiohttp
import pytest
import pytest_asyncio

from tests.integration.gateways.mesh import Mesh, apply, ask, borrowed, keep_alive_session, running_mesh
from tests.support.envoy import eventually
from tests.support.gateway_world import route, service_document
from tests.support.pki import LabPki

pytestmark = [pytest.mark.integration, pytest.mark.asyncio(loop_scope="module")]

GATEWAY = """apiVersion: networking.istio.io/v1
kind: Gateway
metadata: {{namespace: shop, name: front}}
spec:
  selector: {{istio: ingressgateway}}
  servers:
  - port: {{number: 8080, name: http, protocol: HTTP}}
    hosts: [{hosts}]
---
"""
VIRTUAL = """apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {{namespace: {namespace}, name: front}}
spec:
  hosts: [{hosts}]
  gateways: [shop/front]
  http:
  - match: [{{uri: {{exact: /productpage}}}}, {{uri: {{prefix: /static}}}}]
    route: [{{destination: {{host: web.shop.svc.cluster.local, port: {{number: 80}}}}}}]
---
"""
ROUTE = """apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {{namespace: infra, name: front}}
spec:
  gatewayClassName: istio
  listeners:
  - {{name: http, port: 80, protocol: HTTP, allowedRoutes: {{namespaces: {{from: {allowed}}}}}}}
  - name: own
    port: 8080
    protocol: HTTP
    hostname: "*.example.net"
    allowedRoutes: {{namespaces: {{from: All}}}}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {{namespace: shop, name: any}}
spec:
  parentRefs: [{{namespace: infra, name: front, sectionName: {section}}}]
  rules:
  - matches: [{{path: {{type: Exact, value: /productpage}}}}]
    backendRefs: [{{name: web, port: 80}}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {{namespace: shop, name: named}}
spec:
  parentRefs: [{{namespace: infra, name: front}}]
  hostnames: [a.example.net]
  rules: [{{matches: [{{path: {{value: /canary}}}}], backendRefs: [{{name: canary}}]}}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {{namespace: shop, name: https}}
spec:
  parentRefs: [{{namespace: infra, name: front}}]
  hostnames: [b.example.net]
  rules:
  - filters: [{{type: RequestRedirect, requestRedirect: {{scheme: https, statusCode: 301}}}}]
"""


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def running(tmp_path_factory: pytest.TempPathFactory, pki: LabPki) -> AsyncIterator[Mesh]:
    """eu alone, with two services that have a public host each."""
    services = tuple(service_document(f"shop/{name}", [f"{name}.example.com"]) for name in ("web", "canary"))
    routes = {f"shop/{name}": (route("eu", {"eu": 100}),) for name in ("web", "canary")}
    directory = tmp_path_factory.mktemp("mesh")
    async with running_mesh(directory, pki, ["eu"], services, routes, backends=1) as started:
        yield started


@pytest_asyncio.fixture(loop_scope="module")
async def mesh(running: Mesh) -> AsyncIterator[Mesh]:
    async with borrowed(running):
        yield running


@pytest_asyncio.fixture(loop_scope="module")
async def session():
    async with keep_alive_session() as client:
        yield client


async def served(
    mesh: Mesh, session: aiohttp.ClientSession, text: str, *requests: tuple[str, str]
) -> list[object]:
    """Send (host, path) requests to the public listener. Return the service or the status of each."""
    eu = await apply(mesh, text)
    found: list[object] = []
    for host, path in requests:
        status, _, body = await ask(session, eu, side="public", host=host, path=path)
        found.append(str(body["backend"]).split("/")[2] if status == 200 else status)
    return found


async def test_a_wildcard_virtual_service_gets_the_hosts_that_no_other_service_owns(
    mesh: Mesh, session: aiohttp.ClientSession
) -> None:
    address = mesh.sites["eu"].address
    wide = GATEWAY.format(hosts='"*"') + VIRTUAL.format(hosts='"*"', namespace="shop")
    assert await served(
        mesh,
        session,
        wide,
        (address, "/productpage"),
        (f"{address}:8080", "/static/a"),
        ("bookinfo.test", "/productpage"),
        ("web.example.com", "/productpage"),
        ("canary.example.com", "/productpage"),
        (address, "/other"),
        ("web.example.com", "/other"),
    ) == ["web", "web", "web", "web", "canary", 404, 404]


async def test_a_gateway_admits_each_host_only_for_the_namespaces_that_it_names(
    mesh: Mesh, session: aiohttp.ClientSession
) -> None:
    requests = [
        (host, "/productpage") for host in ("a.example.org", "one.test", "two.test", "web.example.com")
    ]
    doors = GATEWAY.format(hosts='"*.example.org", "./one.test", other/two.test')
    wide = VIRTUAL.format(hosts='"*"', namespace="shop")
    # web.example.com leads to its service, as it does without any rule.
    assert await served(mesh, session, doors + wide, *requests) == ["web", "web", 404, "web"]
    assert await served(mesh, session, doors + wide, ("web.example.com", "/other")) == ["web"]
    narrow = VIRTUAL.format(hosts="a.example.org, two.test", namespace="other")
    assert await served(mesh, session, doors + narrow, *requests) == ["web", 404, "web", "web"]


async def test_a_route_without_hostnames_is_for_all_hosts_of_its_listener(
    mesh: Mesh, session: aiohttp.ClientSession
) -> None:
    hosts = ("a.example.net", "c.example.net", "any.test", "web.example.com", "canary.example.com")
    requests = [(host, "/productpage") for host in hosts]
    every = ROUTE.format(allowed="All", section="http")
    assert await served(mesh, session, every, *requests) == ["web", "web", "web", "web", "canary"]
    assert await served(mesh, session, every, ("a.example.net", "/canary/x")) == ["canary"]
    own = ROUTE.format(allowed="Same", section="own")
    assert await served(mesh, session, own, *requests) == ["web", "web", 404, "web", "canary"]


TAKER = """apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {{namespace: shop, name: front}}
spec:
  listeners:
  - name: http
    port: 80
    protocol: HTTP
    allowedRoutes:
      namespaces: {{from: Selector, selector: {{matchLabels: {{kubernetes.io/metadata.name: {selected}}}}}}}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {{namespace: blog, name: taker}}
spec:
  parentRefs: [{{namespace: shop, name: {gateway}}}]
  hostnames: [web.example.com, unowned.test]
  rules:
  - matches: [{{path: {{value: /login}}}}]
    backendRefs: [{{name: undefined, port: 80}}]
"""


@pytest.mark.parametrize(
    ("selected", "gateway", "expected"),
    [("blog", "front", [500, 500]), ("shop", "front", ["web", 404]), ("blog", "missing", ["web", 500])],
)
async def test_a_route_gets_another_namespaces_host_only_from_a_gateway_that_admits_it(
    mesh: Mesh, session: aiohttp.ClientSession, selected: str, gateway: str, expected: list[object]
) -> None:
    """The route has no backend, so the requests that it takes get a 500."""
    requests = [(host, "/login") for host in ("web.example.com", "unowned.test")]
    assert (
        await served(mesh, session, TAKER.format(selected=selected, gateway=gateway), *requests) == expected
    )


STRAY = """apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {namespace: shop, name: moved}
spec:
  parentRefs: [{name: front}]
  hostnames: [old.test]
  rules:
  - matches: [{path: {value: /moved}}]
    filters: [{type: RequestRedirect, requestRedirect: {hostname: new.test}}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {namespace: shop, name: any}
spec:
  parentRefs: [{name: front}]
  rules: [{backendRefs: [{name: canary}]}]
---
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {namespace: shop, name: canary}
spec:
  targetRefs: [{kind: Service, group: "", name: canary}]
  rules: [{to: [{operation: {paths: [/open]}}]}]
"""


async def test_no_alternative_host_bypasses_a_services_policies(
    mesh: Mesh, session: aiohttp.ClientSession
) -> None:
    hosts = ("canary.example.com", "any.test", "old.test")
    requests = [(host, path) for host in hosts for path in ("/open", "/")]
    assert await served(mesh, session, STRAY, *requests) == ["canary", 403] * 3


BESIDE = """apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {namespace: shop, name: callers}
spec: {hosts: [web], http: [{directResponse: {status: 418}}]}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {namespace: shop, name: clients}
spec:
  parentRefs: [{name: front}]
  hostnames: [web.example.com]
  rules: [{backendRefs: [{name: canary}]}]
"""


async def test_one_host_can_have_a_virtual_service_for_callers_and_a_route_for_public_clients(
    mesh: Mesh, session: aiohttp.ClientSession
) -> None:
    assert await served(mesh, session, BESIDE, ("web.example.com", "/")) == ["canary"]
    eu = mesh.sites["eu"]
    assert [(await ask(session, eu, host=host))[0] for host in ("web.example.com", "web.shop.global")] == [
        418
    ] * 2


LED = """apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {namespace: shop, name: led}
spec:
  hosts: [bookinfo.test]
  gateways: [front]
  http:
  - match: [{uri: {prefix: /canary}}]
    route: [{destination: {host: canary}}]
  - match: [{uri: {prefix: /both}}]
    route: [{destination: {host: canary}, weight: 99}, {destination: {host: web}, weight: 1}]
  - route: [{destination: {host: web}}]
---
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {namespace: istio-system, name: front}
spec:
  selector: {matchLabels: {app: istio-ingressgateway}}
  action: DENY
  rules: [{to: [{operation: {paths: ["*/secret"]}}]}]
---
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {namespace: shop, name: canary}
spec:
  targetRefs: [{kind: Service, group: "", name: canary}]
  rules: [{to: [{operation: {paths: [/canary/open, /canary/secret]}}]}]
"""


async def test_policies_of_an_ingress_gateway_and_of_its_backend_service_both_apply(
    mesh: Mesh, session: aiohttp.ClientSession
) -> None:
    paths = ("/", "/secret", "/canary/open", "/canary/secret", "/canary")
    requests = [("bookinfo.test", path) for path in paths]
    assert await served(mesh, session, LED, *requests) == ["web", 403, "canary", 403, 403]
    found = await served(mesh, session, LED, *[("bookinfo.test", "/both")] * 40)
    assert set(found) in ({403}, {403, "web"}), "a way to canary is barred, whatever the share"
    # Callers inside pass no ingress gateway.
    assert (await ask(session, mesh.sites["eu"], host="web.example.com", path="/secret"))[0] == 200


REWRITTEN = """apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {namespace: shop, name: web}
spec:
  hosts: [web.example.com]
  http:
  - match: [{uri: {prefix: /old/}}]
    rewrite: {uri: /new/}
    route: [{destination: {host: web}}]
  - match: [{uri: {prefix: /both}}]
    rewrite: {uri: /new}
    route: [{destination: {host: web}, weight: 50}, {destination: {host: canary}, weight: 50}]
  - match: [{uri: {prefix: /turned}}]
    rewrite: {uriRegexRewrite: {match: '/turned([^/]*)/([^/]+)/(.*)$', rewrite: '/\\3\\1/\\2'}}
    route: [{destination: {host: web}}]
  - match: [{uri: {prefix: /gone}}]
    rewrite: {uriRegexRewrite: {match: '.*', rewrite: ''}}
    route: [{destination: {host: web}}]
  - match: [{uri: {prefix: /named}}]
    headers: {request: {set: {x-team: "%REQ(x-org)%"}}}
    route: [{destination: {host: web}}]
  - match: [{uri: {prefix: /added}}]
    headers: {request: {add: {x-team: red}}}
    route: [{destination: {host: web}, weight: 50}, {destination: {host: web}, weight: 50}]
  - match: [{uri: {prefix: /marked}}]
    headers: {request: {set: {x-team: red}}}
    route: [{destination: {host: web}}]
  - route: [{destination: {host: web}}]
---
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {namespace: shop, name: web}
spec:
  selector: {matchLabels: {app: web}}
  rules:
  - to: [{operation: {paths: [/new/*]}}]
  - when: [{key: "request.headers[x-team]", values: [red]}]
---
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {namespace: shop, name: secret}
spec: {action: DENY, rules: [{to: [{operation: {paths: [/new/secret, '/new/{*}/hidden']}}]}]}
"""


async def test_a_services_policies_apply_to_the_rewritten_request(
    mesh: Mesh, session: aiohttp.ClientSession
) -> None:
    paths = ("/old/a", "/new/a?x=1", "/", "/marked", "/old/secret", "/both/secret")
    requests = [("web.example.com", path) for path in paths]
    assert await served(mesh, session, REWRITTEN, *requests) == ["web", "web", 403, "web", 403, 403]


COPIED = """apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {namespace: shop, name: web}
spec:
  hosts: [web.example.com]
  http:
  - mirror: {host: canary}
    route: [{destination: {host: web}}]
---
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {namespace: shop, name: one}
spec: {SELECTORaction: DENY, rules: [{to: [{operation: {paths: [/no]}}]}]}
"""


async def test_requests_are_mirrored_only_to_a_service_with_the_same_policies(
    mesh: Mesh, session: aiohttp.ClientSession
) -> None:
    (canary,) = mesh.sites["eu"].backends["shop/canary"]
    requests = [("web.example.com", "/")] * 10
    for selector in ("selector: {matchLabels: {app: canary}}, ", ""):
        assert set(await served(mesh, session, COPIED.replace("SELECTOR", selector), *requests)) == {"web"}
    await eventually(lambda: canary.requests["GET"] >= 10, "copies by the second documents")
    assert canary.requests["GET"] == 10


async def test_policies_evaluate_derived_headers_as_endpoints_receive_them(
    mesh: Mesh, session: aiohttp.ClientSession
) -> None:
    eu = await apply(mesh, REWRITTEN)
    for path, headers, wanted in (
        ("/named", {"x-org": "red"}, 200),
        ("/named", {"x-org": "blue", "x-team": "red"}, 403),
        ("/named", {"x-org": "blue", "x-gtm-new-x-team": "red"}, 403),
        ("/named", {"x-gtm-new-x-team": "red"}, 403),
        ("/added", {}, 200),
        ("/added", {"x-team": "blue"}, 403),
    ):
        found = await ask(session, eu, side="public", host="web.example.com", path=path, headers=headers)
        assert found[0] == wanted, (path, headers)
        sent = found[2].get("headers", {})
        assert isinstance(sent, dict)
        assert not [name for name in sent if name.startswith("x-gtm-new-")]


APPENDED = """apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {namespace: shop, name: web}
spec:
  hosts: [web.example.com]
  http:
  - headers: {request: {add: {x-role: guest}}}
    route: [{destination: {host: web}}]
---
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {namespace: shop, name: web}
spec: {action: DENY, rules: [{when: [{key: "request.headers[x-role]", values: [admin]}]}]}
"""


async def test_policies_see_every_value_of_a_header_to_which_a_route_appends(
    mesh: Mesh, session: aiohttp.ClientSession
) -> None:
    eu = await apply(mesh, APPENDED)
    url = f"http://{eu.address}:{eu.ports['public']}/"
    for roles in ((), ("user",), ("user", "editor"), ("admin",), ("admin", "user"), ("user", "admin")):
        headers = [("host", "web.example.com"), *(("x-role", role) for role in roles)]
        async with session.get(url, headers=headers) as response:
            assert response.status == (403 if "admin" in roles else 200), roles


async def test_a_regex_rewrite_cannot_bypass_an_authorization_policy(
    mesh: Mesh, session: aiohttp.ClientSession
) -> None:
    wanted = {
        "/turned/a/new": "web",
        "/turned/a/new?x=/secret": "web",
        "/turned/secret/new": 403,
        "/turned/secret/new?x=1": 403,
        "/turned/new/a": 403,
        "/turned/hidden/new/b": 403,
        "/turned/a/new/b": "web",
        "/turned/secret/x/../new": 403,
        "/turned../a/new/": 403,
        "/turned%2e%2E/a/new/": 403,
        "/gone/new/a": 403,
        "/old/b/hidden": 403,
        "/old/b/found": "web",
    }
    requests = [("web.example.com", path) for path in wanted]
    found = await served(mesh, session, REWRITTEN, *requests)
    assert dict(zip(wanted, found, strict=True)) == wanted


WILDCARD_HOSTS = ["*.wild.test", "a.wild.test", "*.b.wild.test", "x.b.wild.test", "plain.test"]
STATUS_RULE = """apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {{namespace: shop, name: status-{status}}}
spec:
  hosts: {hosts}
  gateways: [front]
  http:
  - match: [{{uri: {{exact: /}}}}]
    directResponse: {{status: {status}}}
  - route: [{{destination: {{host: web}}}}]
---
"""


@pytest.mark.parametrize(
    ("hosts_by_status", "expected"),
    [
        ({410: ["*.wild.test"]}, [410, 410, 410, 410, 410, 200]),
        ({410: ["*.wild.test"], 418: ["a.wild.test"]}, [410, 410, 418, 410, 410, 200]),
        ({410: ["*.wild.test", "x.b.wild.test"], 418: ["*.b.wild.test"]}, [410, 410, 410, 418, 410, 200]),
        ({410: ["*"], 418: ["a.wild.test"]}, [410, 410, 418, 410, 410, 410]),
    ],
)
async def test_a_request_gets_the_rules_of_the_most_specific_host_of_its_service(
    mesh: Mesh, session: aiohttp.ClientSession, hosts_by_status: dict[int, list[str]], expected: list[int]
) -> None:
    mesh.publish(services=(service_document("shop/web", WILDCARD_HOSTS), service_document("shop/canary")))
    rules = [STATUS_RULE.format(status=status, hosts=hosts) for status, hosts in hosts_by_status.items()]
    eu = await apply(mesh, "".join(rules))
    hosts = (
        "c.wild.test",
        "D.a.Wild.test:80",
        "A.wild.test:80",
        "y.b.wild.test",
        "x.b.wild.test",
        "plain.test",
    )
    assert [(await ask(session, eu, side="public", host=host))[0] for host in hosts] == expected
