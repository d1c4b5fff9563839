# SPDX-License-Identifier: Apache-2.0
"""Every VirtualService field on real gateways, checked by responses, counts and timing.

eu serves shop/web. Only us serves shop/canary, so requests for it cross an ingress.
"""

import asyncio
import time
from collections import Counter
from collections.abc import AsyncIterator
from functools import partial

import aiohttp
import pytest
import pytest_asyncio

from gtm.lab.envoy_admin import count_requests
from gtm.xds.gateway.drill_faults import abort_settings, delay_settings
from tests.integration.gateways.mesh import (
    Answer,
    Mesh,
    Site,
    apply,
    ask,
    borrowed,
    keep_alive_session,
    running_mesh,
    within,
)
from tests.support.envoy import eventually
from tests.support.gateway_world import route, service_document
from tests.support.pki import LabPki
from tests.support.waiting import until_answered

pytestmark = [pytest.mark.integration, pytest.mark.asyncio(loop_scope="module")]

HEAD = """apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {namespace: shop, name: web}
spec:
  hosts: [web]
  http:
"""

MATCHES = """  - {match: [{uri: {exact: /exact}}], directResponse: {status: 200, body: {string: exact}}}
  - {match: [{uri: {prefix: /Any}, ignoreUriCase: true}], directResponse: {status: 200, body: {string: case}}}
  - {match: [{uri: {regex: "/r/[a-z]+"}}], directResponse: {status: 200, body: {string: regex}}}
  - {match: [{headers: {x-a: {exact: one}}}], directResponse: {status: 200, body: {string: header}}}
  - {match: [{headers: {x-a: {prefix: tw}}}], directResponse: {status: 200, body: {string: begins}}}
  - {match: [{headers: {x-a: {regex: "th.*e"}}}], directResponse: {status: 200, body: {string: fits}}}
  - {match: [{headers: {x-any: {regex: "*"}}}], directResponse: {status: 200, body: {string: any}}}
  - {match: [{headers: {x-there: {}}}], directResponse: {status: 200, body: {string: there}}}
  - match: [{uri: {prefix: /without}, withoutHeaders: {x-b: {exact: "no"}}}]
    directResponse: {status: 200, body: {string: without}}
  - match: [{uri: {prefix: /absent}, withoutHeaders: {x-b: {}}}]
    directResponse: {status: 200, body: {string: absent}}
  - {match: [{method: {exact: DELETE}}], directResponse: {status: 200, body: {string: method}}}
  - {match: [{queryParams: {v: {exact: "2"}}}], directResponse: {status: 200, body: {string: query}}}
  - {match: [{queryParams: {w: {regex: "[0-9]+"}}}], directResponse: {status: 200, body: {string: number}}}
  - {match: [{queryParams: {u: {}}}], directResponse: {status: 200, body: {string: parameter}}}
  - {match: [{authority: {exact: web.example.com}}], directResponse: {status: 200, body: {string: authority}}}
  - {match: [{uri: {prefix: /port}, port: 8443}], directResponse: {status: 200, body: {string: other port}}}
  - {match: [{uri: {prefix: /port}, port: 80}], directResponse: {status: 200, body: {string: port}}}
  - match: [{uri: {prefix: /public}, gateways: [istio-system/front]}]
    directResponse: {status: 200, body: {string: public}}
  - {match: [{uri: {prefix: /labels}, sourceLabels: {a: b}}], directResponse: {status: 200}}
  - {match: [{scheme: {exact: https}}], directResponse: {status: 200, body: {string: scheme}}}
  - match: [{uri: {prefix: /both}, headers: {x-c: {exact: c}}}, {uri: {exact: /either}}]
    directResponse: {status: 418, body: {string: either}}
"""
MATCHES += f"""  - match: [{{uri: {{regex: "/long/{"[a-z]x?" * 120}"}}}}]
    directResponse: {{status: 200, body: {{string: long}}}}
"""
CASES: tuple[tuple[str, dict[str, str], str, str], ...] = (
    ("/exact", {}, "GET", "exact"),
    ("/exactly", {}, "GET", ""),
    ("/aNY/thing", {}, "GET", "case"),
    ("/r/abc", {}, "GET", "regex"),
    ("/r/abc/", {}, "GET", ""),
    ("/long/" + "a" * 120, {}, "GET", "long"),
    ("/", {"x-a": "one"}, "GET", "header"),
    ("/", {"x-a": "two"}, "GET", "begins"),
    ("/", {"x-a": "three"}, "GET", "fits"),
    ("/", {"x-a": "threes"}, "GET", ""),
    ("/", {"x-there": "whatever"}, "GET", "there"),
    ("/", {"x-any": "whatever"}, "GET", "any"),
    ("/without", {}, "GET", "without"),
    ("/without", {"x-b": "yes"}, "GET", "without"),
    ("/without", {"x-b": "no"}, "GET", ""),
    ("/absent", {}, "GET", "absent"),
    ("/absent", {"x-b": "yes"}, "GET", ""),
    ("/", {}, "DELETE", "method"),
    ("/?v=2", {}, "GET", "query"),
    ("/?v=22", {}, "GET", ""),
    ("/?w=345", {}, "GET", "number"),
    ("/?w=x", {}, "GET", ""),
    ("/?u=", {}, "GET", "parameter"),
    ("/", {"host": "web.example.com"}, "GET", "authority"),
    ("/port", {"host": "web.shop.global:8443"}, "GET", "other port"),
    ("/port", {"host": "web.shop.global:80"}, "GET", "port"),
    ("/port", {}, "GET", "port"),
    ("/port", {"host": "web.shop.global:81"}, "GET", ""),
    ("/public", {}, "GET", ""),
    ("/labels", {}, "GET", ""),
    ("/both", {}, "GET", ""),
    ("/both", {"x-c": "c"}, "GET", "either"),
    ("/either", {}, "GET", "either"),
)

ACTIONS = """  - match: [{uri: {prefix: /split}}]
    route:
    - {destination: {host: web}, weight: 75, headers: {response: {set: {x-way: stable}}}}
    - destination: {host: canary.shop.svc.cluster.local}
      weight: 25
      headers: {request: {set: {x-way: canary}}, response: {add: {x-way: canary}}}
  - match: [{uri: {prefix: /gone}}]
    route: [{destination: {host: canary}, weight: 50}, {destination: {host: nobody}, weight: 50}]
  - match: [{uri: {prefix: /subset}}]
    route: [{destination: {host: web, subset: v9}}]
  - match: [{uri: {prefix: /old}}]
    rewrite: {uri: /new, authority: inside.example.org}
    route: [{destination: {host: web}}]
  - match: [{uri: {prefix: /remote}}]
    rewrite: {uri: /, authority: inside.example.org}
    route: [{destination: {host: canary}}]
  - match: [{uri: {prefix: /shop/}}]
    rewrite: {uriRegexRewrite: {match: '/shop/([^/]+)/(.*)', rewrite: '/\\2/of/\\1'}}
    route: [{destination: {host: web}}]
  - match: [{uri: {prefix: /away}}]
    redirect: {uri: /there, authority: other.example.org, scheme: https, port: 8443, redirectCode: 307}
  - match: [{uri: {prefix: /moved}}]
    redirect: {uri: "%PREFIX()%/stays", redirectCode: 302}
  - match: [{uri: {prefix: /short}}]
    redirect: {prefixRewrite: /long, authority: web.shop.global}
  - match: [{uri: {prefix: /headers}}]
    headers:
      request: {set: {x-set: "1"}, add: {x-add: "2"}, remove: [x-secret]}
      response: {set: {x-from: "%REQ(x-set)%"}, add: {x-more: b}, remove: [x-inner]}
    route: [{destination: {host: web}}]
  - match: [{uri: {prefix: /slow}}]
    timeout: 0.2s
    retries: {attempts: 0}
    route: [{destination: {host: web}}]
  - match: [{uri: {prefix: /again}}]
    retries: {attempts: 4, perTryTimeout: 2s, retryOn: "gateway-error,418", backoff: 1ms}
    route: [{destination: {host: web}}]
  - match: [{uri: {prefix: /never}}]
    retries: {attempts: 0}
    route: [{destination: {host: web}}]
  - match: [{uri: {prefix: /delay}}]
    fault: {delay: {fixedDelay: 0.5s, percentage: {value: 100}}}
    route: [{destination: {host: web}}]
  - match: [{uri: {prefix: /abort}}]
    fault: {abort: {httpStatus: 418, percentage: {value: 30}}}
    route: [{destination: {host: web}}]
  - match: [{uri: {prefix: /grpc}}]
    fault: {abort: {grpcStatus: UNAVAILABLE, percentage: {value: 100}}}
    route: [{destination: {host: web}}]
  - match: [{uri: {prefix: /spared}}]
    fault: {delay: {fixedDelay: 10s}, abort: {httpStatus: 418}}
    route: [{destination: {host: web}}]
  - match: [{uri: {prefix: /copied}}]
    mirror: {host: canary}
    mirrorPercentage: {value: 50}
    route: [{destination: {host: web}}]
  - match: [{uri: {prefix: /cors}}]
    corsPolicy:
      allowOrigins: [{exact: "https://a.example"}, {regex: "https://[a-z]+[.]b[.]example"}]
      allowMethods: [GET, PUT]
      allowHeaders: [x-token]
      exposeHeaders: [x-total]
      maxAge: 1h
      allowCredentials: true
    route: [{destination: {host: web}}]
  - route: [{destination: {host: web}}]
"""

DELEGATED = (
    HEAD
    + """  - name: root
    match: [{uri: {prefix: /team}, headers: {x-beta: {}}}]
    headers: {response: {set: {x-root: "1"}}}
    delegate: {name: team, namespace: pay}
  - match: [{uri: {prefix: /gone}}]
    delegate: {name: nobody}
  - directResponse: {status: 200, body: {bytes: AP8=}}
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {namespace: pay, name: team}
spec:
  http:
  - {match: [{uri: {exact: /team/canary}}], route: [{destination: {host: canary.shop}}]}
  - {match: [{uri: {prefix: /elsewhere}}], directResponse: {status: 418}}
  - directResponse: {status: 202}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {namespace: shop, name: canary}
spec:
  parentRefs: [{kind: Service, group: "", name: canary}]
  rules:
  - filters: [{type: CORS, cors: {allowOrigins: ["https://*.a.example"], allowMethods: [PUT], maxAge: 60}}]
    backendRefs: [{name: canary}]
"""
)


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def running(tmp_path_factory: pytest.TempPathFactory, pki: LabPki) -> AsyncIterator[Mesh]:
    """eu and us; eu's callers find shop/web at home and shop/canary in us only."""
    services = (
        service_document("shop/web", ["web.example.com"], per_try="5s"),
        service_document("shop/canary", per_try="5s"),
    )
    routes = {
        "shop/web": (route("eu", {"eu": 100}, ["us"]), route("us", {"us": 100}, ["eu"])),
        "shop/canary": (route("eu", {"us": 100}), route("us", {"us": 100})),
    }
    directory = tmp_path_factory.mktemp("mesh")
    async with running_mesh(
        directory, pki, ["eu", "us"], services, routes, backends=1, allows_drill_faults=True
    ) as started:
        yield started


@pytest_asyncio.fixture(loop_scope="module")
async def mesh(running: Mesh) -> AsyncIterator[Mesh]:
    async with borrowed(running):
        yield running


@pytest_asyncio.fixture(loop_scope="module")
async def session():
    async with keep_alive_session() as client:
        yield client


async def many(
    session: aiohttp.ClientSession, site: Site, path: str, count: int, method: str = "GET"
) -> list[Answer]:
    """Send requests twenty at a time."""
    found: list[Answer] = []
    for _ in range(0, count, 20):
        found += await asyncio.gather(*(ask(session, site, path=path, method=method) for _ in range(20)))
    return found


async def test_each_match_type_selects_only_matching_requests(
    mesh: Mesh, session: aiohttp.ClientSession
) -> None:
    eu = await apply(mesh, HEAD + MATCHES)
    wrong = []
    for path, headers, method, wanted in CASES:
        url = f"http://{eu.address}:{eu.ports['egress']}{path}"
        async with session.request(method, url, headers={"host": "web.shop.global", **headers}) as answer:
            body = await answer.text()
            found = (answer.status, body)
        status = 404 if not wanted else 418 if wanted == "either" else 200
        if found != (status, wanted):
            wrong.append((path, headers, method, found))
    assert wrong == []
    public = await ask(session, eu, side="public", host="web.example.com", path="/public")
    assert public[0] == 200
    assert (await ask(session, eu, host="canary.shop.global"))[2]["backend"] == "us/shop/canary/0"


async def test_each_route_action_is_applied_to_requests(mesh: Mesh, session: aiohttp.ClientSession) -> None:
    await apply(mesh, HEAD + ACTIONS)
    await requests_are_split_rewritten_redirected_and_their_headers_changed(mesh, session)
    await copies_are_sent_and_other_origins_are_let_in(mesh, session)
    # The last, since it has endpoints ejected.
    await tries_time_outs_and_faults_are_as_written(mesh, session)


async def requests_are_split_rewritten_redirected_and_their_headers_changed(
    mesh: Mesh, session: aiohttp.ClientSession
) -> None:
    eu = mesh.sites["eu"]
    eu.backends["shop/web"][0].headers = {"x-inner": "1", "x-more": "a"}
    answers = await many(session, eu, "/split", 400)
    ways = Counter((str(body["backend"]), headers["x-way"]) for _, headers, body in answers)
    assert ways.keys() == {("eu/shop/web/0", "stable"), ("us/shop/canary/0", "canary")}
    assert within(ways["us/shop/canary/0", "canary"], 400, 0.25), ways
    statuses = Counter(status for status, _, _ in await many(session, eu, "/gone", 200))
    assert statuses.keys() == {200, 503}
    assert within(statuses[503], 200, 0.5), statuses
    assert (await ask(session, eu, path="/subset"))[0] == 503

    async def seen(path: str, **headers: str) -> tuple[object, object, dict[str, str], dict[str, str]]:
        status, answered, body = await ask(session, eu, path=path, headers=headers)
        assert status == 200, (path, status)
        sent = body["headers"]
        assert isinstance(sent, dict)
        return body["path"], body["host"], sent, answered

    assert (await seen("/old/x?q=1"))[:2] == ("/new/x?q=1", "inside.example.org")
    path, host, sent, _ = await seen("/remote")
    assert (path, host, sent["x-gtm-source"]) == ("/", "inside.example.org", "eu")
    assert not {"x-gtm-service", "x-gtm-subset"} & sent.keys()
    assert (await seen("/shop/7/items"))[0] == "/items/of/7"
    _, _, sent, answered = await seen("/headers", **{"x-secret": "s", "x-add": "1", "x-gtm-service": "evil"})
    assert (sent["x-set"], "x-secret" in sent, "x-gtm-service" in sent) == ("1", False, False)
    assert (answered["x-from"], "x-inner" in answered) == ("1", False)
    for path, location, status in (
        ("/away", "https://other.example.org:8443/there", 307),
        ("/moved/x?q=1", "http://web.shop.global/stays/x?q=1", 302),
        ("/short/x?q=1", "http://web.shop.global/long/x?q=1", 301),
    ):
        url = f"http://{eu.address}:{eu.ports['egress']}{path}"
        asked = session.get(url, headers={"host": "web.shop.global"}, allow_redirects=False)
        async with asked as redirected:
            assert (redirected.status, redirected.headers["location"]) == (status, location)


async def tries_time_outs_and_faults_are_as_written(mesh: Mesh, session: aiohttp.ClientSession) -> None:
    eu = mesh.sites["eu"]
    webs = [backend for site in mesh.sites.values() for backend in site.backends["shop/web"]]
    web = webs[0]
    web.delay_s = 1.0
    assert (await ask(session, eu, path="/slow"))[0] == 504
    web.delay_s = 0.0
    for path, status, method, tries in (
        ("/again", 418, "POST", 5),
        ("/again", 503, "POST", 5),
        ("/again", 500, "GET", 1),
        ("/never", 503, "GET", 1),
        ("/never", 418, "POST", 1),
        ("/other", 418, "GET", 1),
        ("/other", 503, "POST", 1),
    ):
        for each in webs:
            each.status = status
            each.requests.clear()
        assert (await ask(session, eu, path=path, method=method))[0] == status
        assert sum(each.requests[method] for each in webs) == tries, (path, status, method)
    for each in webs:
        each.status = 200
    loop = asyncio.get_running_loop()
    begun = loop.time()
    assert (await ask(session, eu, path="/delay"))[0] == 200
    assert loop.time() - begun >= 0.4  # Envoy's timers may begin a little early
    statuses = Counter(status for status, _, _ in await many(session, eu, "/abort", 300))
    assert statuses.keys() == {200, 418}
    assert within(statuses[418], 300, 0.3), statuses
    status, headers, _ = await ask(session, eu, path="/grpc", headers={"content-type": "application/grpc"})
    assert (status, headers["grpc-status"]) == (200, "14")
    # A fault without a percentage is for nobody.
    assert (await ask(session, eu, path="/spared"))[0] == 200


async def test_faults_of_a_drill_begin_and_end_without_a_change_of_routes(
    mesh: Mesh, session: aiohttp.ClientSession
) -> None:
    eu = await apply(mesh, HEAD + "  - route: [{destination: {host: web}}]\n")
    before = await count_requests(eu.admin)

    async def answers(status: int, *, slow: bool) -> bool:
        began = time.monotonic()
        found = (await ask(session, eu))[0]
        # Envoy's timers may begin a little early.
        return found == status and (time.monotonic() - began >= 0.8) is slow

    for settings, status, slow in (
        (abort_settings(418, 1), 418, False),
        (delay_settings(1, 1), 200, True),
        ({}, 200, False),
    ):
        eu.faults = settings
        eu.refresh()
        await until_answered(partial(answers, status, slow=slow))
        assert (await ask(session, eu, path="/.gtm/ready"))[0] == 200  # witnesses see it as it is
    after = await count_requests(eu.admin)
    assert after.total >= before.total + 3


async def copies_are_sent_and_other_origins_are_let_in(mesh: Mesh, session: aiohttp.ClientSession) -> None:
    eu = mesh.sites["eu"]
    (canary,) = mesh.sites["us"].backends["shop/canary"]
    before = canary.requests["GET"]
    answers = await many(session, eu, "/copied", 200)
    assert {(status, body["backend"]) for status, _, body in answers} == {(200, "eu/shop/web/0")}
    await eventually(lambda: within(canary.requests["GET"] - before, 200, 0.5), "half of them are copied")

    async def preflight(origin: str) -> Answer:
        asked = {"origin": origin, "access-control-request-method": "PUT"}
        return await ask(session, eu, path="/cors", method="OPTIONS", headers=asked)

    for origin in ("https://a.example", "https://x.b.example"):
        status, headers, _ = await preflight(origin)
        assert (status, headers["access-control-allow-origin"]) == (200, origin)
        assert headers["access-control-allow-methods"] == "GET,PUT"
        assert headers["access-control-allow-headers"] == "x-token"
        assert headers["access-control-max-age"] == "3600"
        assert headers["access-control-allow-credentials"] == "true"
    _, headers, body = await ask(session, eu, path="/cors", headers={"origin": "https://a.example"})
    assert headers["access-control-expose-headers"] == "x-total"
    assert body["backend"] == "eu/shop/web/0"
    assert "access-control-allow-origin" not in (await preflight("https://evil.example"))[1]


async def test_delegates_get_matching_requests(mesh: Mesh, session: aiohttp.ClientSession) -> None:
    eu = await apply(mesh, DELEGATED)

    async def found(path: str, **headers: str) -> tuple[int, str, bytes]:
        url = f"http://{eu.address}:{eu.ports['egress']}{path}"
        async with session.get(url, headers={"host": "web.shop.global", **headers}) as answer:
            return answer.status, answer.headers.get("x-root", ""), await answer.read()

    status, root, body = await found("/team/canary", **{"x-beta": "1"})
    assert (status, root, b"us/shop/canary/0" in body) == (200, "1", True)
    assert await found("/team/else", **{"x-beta": "1"}) == (202, "1", b"")
    # Without the root's header, wider than the root, left to nobody: the last route has it.
    for path in ("/team/canary", "/elsewhere", "/gone"):
        assert await found(path) == (200, "", b"\x00\xff")

    asked = {"origin": "https://x.a.example", "access-control-request-method": "PUT"}
    _, headers, _ = await ask(session, eu, host="canary.shop.global", method="OPTIONS", headers=asked)
    assert headers["access-control-allow-origin"] == "https://x.a.example"
    assert (headers["access-control-allow-methods"], headers["access-control-max-age"]) == ("PUT", "60")


async def test_a_delay_affects_its_share_of_requests(mesh: Mesh, session: aiohttp.ClientSession) -> None:
    fault = "fault: {delay: {fixedDelay: 1s, percentage: {value: 30}}}"
    eu = await apply(mesh, HEAD + f"  - {{{fault}, route: [{{destination: {{host: web}}}}]}}\n")

    async def is_delayed() -> bool:
        begun = time.monotonic()
        assert (await ask(session, eu))[0] == 200
        return time.monotonic() - begun >= 0.9  # Envoy's timers may begin a little early

    late = 0
    for _ in range(6):
        late += sum(await asyncio.gather(*(is_delayed() for _ in range(50))))
    assert within(late, 300, 0.3), late


async def test_a_hanging_attempt_is_retried_after_the_per_try_timeout(
    mesh: Mesh, session: aiohttp.ClientSession
) -> None:
    retries = "retries: {attempts: 2, perTryTimeout: 1s, retryOn: gateway-error}"
    eu = await apply(mesh, HEAD + f"  - {{{retries}, route: [{{destination: {{host: web}}}}]}}\n")
    webs = [backend for site in mesh.sites.values() for backend in site.backends["shop/web"]]

    def tries() -> int:
        return sum(backend.requests["GET"] for backend in webs)

    for backend in webs:
        backend.delay_s = 3.0  # shorter than the service's own limit for a try
    begun = time.monotonic()
    asked = asyncio.create_task(ask(session, eu))
    await eventually(lambda: tries() == 1, "the first try hangs")
    for backend in webs:
        backend.delay_s = 0.0
    assert (await asked)[0] == 200
    assert time.monotonic() - begun >= 0.9  # Envoy's timers may begin a little early
    assert tries() == 2
    for backend in webs:
        backend.delay_s = 3.0
    assert (await ask(session, eu))[0] == 504
    assert tries() == 2 + 3


async def test_the_first_matching_rule_gets_the_request(mesh: Mesh, session: aiohttp.ClientSession) -> None:
    broad = "  - {match: [{uri: {prefix: /}}], route: [{destination: {host: web}}]}\n"
    narrow = "  - {match: [{uri: {exact: /narrow}}], route: [{destination: {host: canary}}]}\n"
    for rules, wanted in ((broad + narrow, "eu/shop/web/0"), (narrow + broad, "us/shop/canary/0")):
        eu = await apply(mesh, HEAD + rules)
        assert (await ask(session, eu, path="/narrow"))[2]["backend"] == wanted
        assert (await ask(session, eu, path="/other"))[2]["backend"] == "eu/shop/web/0"


async def test_backends_get_the_headers_that_rules_and_destinations_add_and_set(
    mesh: Mesh, session: aiohttp.ClientSession
) -> None:
    rule = "headers: {request: {add: {x-add: rule}, set: {x-set: rule}}}"
    way = "{destination: {host: web}, headers: {request: {add: {x-more: way}, set: {x-own: way}}}}"
    eu = await apply(mesh, HEAD + f"  - {{{rule}, route: [{way}]}}\n")
    names = ("x-add", "x-set", "x-more", "x-own")
    for sent, wanted in (
        ({}, ["rule", "rule", "way", "way"]),
        (dict.fromkeys(names, "caller"), ["caller,rule", "rule", "caller,way", "way"]),
    ):
        received = (await ask(session, eu, headers=sent))[2]["headers"]
        assert isinstance(received, dict)
        assert [received.get(name) for name in names] == wanted


async def test_v1alpha3_and_v1beta1_virtual_services_route_requests(
    mesh: Mesh, session: aiohttp.ClientSession
) -> None:
    for version in ("v1alpha3", "v1beta1"):
        head = HEAD.replace("istio.io/v1\n", f"istio.io/{version}\n")
        assert version in head
        rule = f"{{match: [{{uri: {{exact: /{version}}}}}], route: [{{destination: {{host: canary}}}}]}}"
        eu = await apply(mesh, f"{head}  - {rule}\n")
        assert (await ask(session, eu, path=f"/{version}"))[2]["backend"] == "us/shop/canary/0"
        assert (await ask(session, eu, path="/v1"))[0] == 404
