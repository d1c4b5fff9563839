# SPDX-License-Identifier: Apache-2.0
"""Gateway API routes on the public listener, with real requests. The mesh suite runs in `tests/kind`."""

import asyncio
import json
import ssl
from collections import Counter
from collections.abc import AsyncIterator, Iterator, Mapping
from pathlib import Path
from typing import Any, Self

import aiohttp
import grpc
import pytest
import pytest_asyncio
import yaml
from yarl import URL

from tests.integration.gateways.mesh import Mesh, Site, apply, ask, running_mesh, within
from tests.integration.gateways.streams import StreamBackend
from tests.support.envoy import Backend, eventually
from tests.support.gateway_world import route, service_document
from tests.support.pki import LabPki, Leaf, cluster_trust_domain, forge
from tests.support.ports import free_port

pytestmark = pytest.mark.integration

TABLE: list[dict[str, Any]] = yaml.safe_load(Path(__file__).with_name("gateway_api.yaml").read_text())
SERVICES = ("shop/one", "shop/two", "shop/three", "shop/slow", "other/open", "other/shut")
SECURE = "secure.test"
SHARES = """
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {namespace: shop, name: shares}
spec:
  parentRefs: [{name: front}]
  hostnames: [shares.test]
  rules:
  - matches: [{path: {value: /partly}}]
    backendRefs:
    - {name: nobody}
    - {namespace: other, name: shut}
    - name: one
      filters: [{type: RequestHeaderModifier, requestHeaderModifier: {set: [{name: x-for, value: one}]}}]
    - name: two
      filters: [{type: RequestHeaderModifier, requestHeaderModifier: {set: [{name: x-for, value: two}]}}]
  - matches: [{path: {value: /copied}}]
    filters:
    - {type: RequestMirror, requestMirror: {backendRef: {name: two}}}
    - type: RequestMirror
      requestMirror: {backendRef: {name: three}, fraction: {numerator: 1, denominator: 2}}
    backendRefs: [{name: one, port: 80}]
"""
in_module_loop = pytest.mark.asyncio(loop_scope="module")


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def front(tmp_path_factory: pytest.TempPathFactory, pki: LabPki) -> AsyncIterator[Mesh]:
    """eu serves services that have no public hosts. The public listener of us has TLS, and forwards to eu."""
    services = tuple(service_document(name, per_try="5s") for name in SERVICES)
    routes = {name: (route("eu", {"eu": 100}), route("us", {"eu": 100})) for name in SERVICES}
    keys = forge(
        pki.root / "authorities" / cluster_trust_domain("us"), Leaf(dns_names=(SECURE,), ends_s=7200)
    )
    folder = tmp_path_factory.mktemp("gateway-api")
    async with running_mesh(
        folder, pki, ["eu", "us"], services, routes, backends=1, public_keys={"us": keys}
    ) as found:
        yield found
        assert found.refusals == []


@pytest_asyncio.fixture(loop_scope="module")
async def session() -> AsyncIterator[aiohttp.ClientSession]:
    async with aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(total=45)) as found:
        yield found


def documents_of(entry: Mapping[str, Any]) -> Iterator[dict[str, Any]]:
    """The documents of one entry of the table."""
    name = {"metadata": {"name": entry["name"]}}
    spec = {"parentRefs": [{"name": entry["name"]}], "hostnames": [f"{entry['name']}.test"]}
    whole: list[dict[str, Any]] = [{**name, "spec": {**spec, "rules": entry.get("rules")}}]
    if "gateway" in entry:
        whole.append({**name, "kind": "Gateway", "spec": {"gatewayClassName": "any", **entry["gateway"]}})
    for each in entry.get("documents", whole):
        kind = {"apiVersion": "gateway.networking.k8s.io/v1", "kind": "HTTPRoute"}
        yield {**kind, **each, "metadata": {"namespace": "shop", **each["metadata"]}}


async def faults(
    session: aiohttp.ClientSession, site: Site, entry: Mapping[str, Any], wanted: Mapping[str, Any]
) -> list[str]:
    """Send a request, and return how the outcome differs from the expected one."""
    url = URL(f"http://{site.address}:{site.ports['public']}{wanted['path']}", encoded=True)
    asked = {"host": wanted.get("host", f"{entry['name']}.test"), **wanted.get("headers", {})}
    method = wanted.get("method", "GET")
    async with session.request(method, url, headers=asked, allow_redirects=False) as response:
        sent = await response.json() if response.content_type == "application/json" else {}
        headers = {name: ", ".join(response.headers.getall(name)) for name in response.headers}
    found = {"status": response.status, "by": sent.get("backend"), **sent}
    should = {key: value for key, value in wanted.get("sent", {}).items() if key != "headers"}
    names = {name.partition("/")[2]: name for name in SERVICES}
    should["by"] = f"eu/{names[wanted['by']]}/0" if "by" in wanted else None
    should["status"] = wanted.get("status", 200)
    pairs = [(key, found.get(key), value) for key, value in should.items()]
    pairs += [
        (f"{name} {whose}", there.get(name), value)
        for whose, there, those in (
            ("sent", sent.get("headers", {}), wanted.get("sent", {}).get("headers", {})),
            ("answered", {name.lower(): value for name, value in headers.items()}, wanted.get("has", {})),
        )
        for name, value in those.items()
    ]
    return [f"{entry['name']}: {wanted}: {what} is {there}" for what, there, right in pairs if there != right]


@in_module_loop
async def test_routes_match_filter_split_and_mirror_requests_as_gateway_api_specifies(
    front: Mesh, session: aiohttp.ClientSession
) -> None:
    text = yaml.safe_dump_all([each for entry in TABLE for each in documents_of(entry)])
    eu = await apply(front, f"{text}---{SHARES}")
    one, two, three, slow = (eu.backends[name][0] for name in SERVICES[:4])
    slow.delay_s = 0.4
    one.headers = {"x-theirs": "theirs", "x-kept": "theirs", "x-secret": "s"}
    asked = (faults(session, eu, entry, wanted) for entry in TABLE for wanted in entry["asks"])
    wrong = [each for found in await asyncio.gather(*asked) for each in found]
    assert not wrong, "\n".join(wrong)

    async def spread(path: str, count: int) -> Counter[object]:
        found: Counter[object] = Counter()
        for _ in range(0, count, 20):
            asked = (ask(session, eu, side="public", host="shares.test", path=path) for _ in range(20))
            found.update(body.get("backend") for _, _, body in await asyncio.gather(*asked))
        return found

    outcomes: Counter[tuple[int, object, object]] = Counter()
    for _ in range(10):
        partly = (ask(session, eu, side="public", host="shares.test", path="/partly") for _ in range(20))
        for status, _, body in await asyncio.gather(*partly):
            outcomes[status, body.get("backend"), body.get("headers", {}).get("x-for")] += 1
    assert outcomes.keys() == {(500, None, None), (200, one.name, "one"), (200, two.name, "two")}
    assert within(outcomes[500, None, None], 200, 0.5), outcomes
    before = [each.requests["GET"] for each in (two, three)]
    assert await spread("/copied", 200) == {one.name: 200}
    await eventually(lambda: two.requests["GET"] == before[0] + 200, "everything is copied")
    assert within(three.requests["GET"] - before[1], 200, 0.5)


CALLS = """
apiVersion: gateway.networking.k8s.io/v1
kind: GRPCRoute
metadata: {namespace: shop, name: calls}
spec:
  parentRefs: [{name: front}]
  hostnames: [calls.test]
  rules:
  - matches: [{method: {service: shop.Cart, method: Tell}}]
    filters:
    - type: RequestHeaderModifier
      requestHeaderModifier:
        set: [{name: x-team, value: ours}]
        add: [{name: x-more, value: b}]
        remove: [x-secret]
    backendRefs: [{name: old}]
  - matches: [{method: {service: shop.Cart, method: Plain}}]
    backendRefs: [{name: new}]
"""


class Cart:
    """A gRPC endpoint that responds with its name and the metadata of each call."""

    def __init__(self, name: str) -> None:
        self.name, self.address, self.port = name, "", 0
        self._server = grpc.aio.server()

    async def start(self, address: str) -> Self:
        """Listen at any port."""
        methods = {name: grpc.unary_unary_rpc_method_handler(self._tell) for name in ("Tell", "Plain")}
        self._server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler("shop.Cart", methods),))
        self.address, self.port = address, self._server.add_insecure_port(f"{address}:0")
        await self._server.start()
        return self

    async def close(self) -> None:
        """Drop everything."""
        await self._server.stop(None)

    async def _tell(self, _request: bytes, context: grpc.aio.ServicerContext[bytes, bytes]) -> bytes:
        sent = [(name, value) for name, value in context.invocation_metadata() or () if name[:2] == "x-"]
        return json.dumps([self.name, sent]).encode()


@in_module_loop
async def test_a_grpc_route_changes_the_metadata_of_matching_calls(front: Mesh) -> None:
    eu, fleet, names = front.sites["eu"], front.fleet, ("shop/old", "shop/new")
    for name in names:
        eu.backends[name] = [await Cart(name).start(eu.address)]
    front.publish(
        services=(
            *fleet.services,
            *(service_document(name, protocol="GRPC", per_try="5s") for name in names),
        ),
        exports={**fleet.exports, **dict.fromkeys(names, ("eu",))},
        routes={**fleet.routes, **{name: (route("eu", {"eu": 100}),) for name in names}},
    )
    await apply(front, CALLS)
    options = [("grpc.default_authority", "calls.test")]
    told = (("x-team", "theirs"), ("x-more", "a"), ("x-secret", "s"))
    async with grpc.aio.insecure_channel(f"{eu.address}:{eu.ports['public']}", options=options) as channel:

        async def call(method: str) -> tuple[str, dict[str, str]]:
            answer = await channel.unary_unary(f"/shop.Cart/{method}")(b"", metadata=told, timeout=10)
            name, sent = json.loads(answer)
            seen: dict[str, str] = {}
            for key, value in sent:
                seen[key] = f"{seen[key]},{value}" if key in seen else value
            return name, {key: seen[key] for key in ("x-team", "x-more", "x-secret") if key in seen}

        assert await call("Tell") == ("shop/old", {"x-team": "ours", "x-more": "a,b"})
        assert await call("Plain") == ("shop/new", dict(told))


BACKENDS = """
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {namespace: shop, name: secure}
spec:
  gatewayClassName: any
  listeners:
  - {name: https, port: 443, protocol: HTTPS, hostname: secure.test}
  - {name: http, port: 80, protocol: HTTP, hostname: secure.test}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {namespace: shop, name: backends}
spec:
  parentRefs: [{name: secure}]
  rules:
  - backendRefs: [{name: one}]
  - {matches: [{path: {value: /socket}}], backendRefs: [{name: socket}]}
  - {matches: [{path: {value: /shop.Cart}}], backendRefs: [{name: h2c}]}
  - {matches: [{path: {value: /twice}}], retry: {codes: [500], attempts: 2}, backendRefs: [{name: flaky}]}
  - {matches: [{path: {value: /never}}], retry: {codes: [500], attempts: 0}, backendRefs: [{name: flaky}]}
  - matches: [{path: {value: /limited}}]
    retry: {codes: [500], attempts: 100, backoff: 100ms}
    timeouts: {request: 300ms}
    backendRefs: [{name: flaky}]
  - {matches: [{path: {value: /connect}}], retry: {attempts: 5}, backendRefs: [{name: half}]}
"""


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def special(front: Mesh) -> Site:
    """Add services with special backends to eu. One of the two endpoints of shop/half refuses connections."""
    eu, fleet = front.sites["eu"], front.fleet
    refusing = Backend("refusing")
    refusing.address, refusing.port = eu.address, free_port(eu.address)
    added = {
        "shop/socket": [await StreamBackend("socket").start(eu.address)],
        "shop/h2c": [await Cart("h2c").start(eu.address)],
        "shop/flaky": [await Backend("flaky").start(eu.address)],
        "shop/half": [await Backend("half").start(eu.address), refusing],
    }
    eu.backends |= added
    services = (service_document(name, protocol="HTTP2" if "h2c" in name else "HTTP") for name in added)
    front.publish(
        services=(*fleet.services, *services),
        exports={**fleet.exports, **dict.fromkeys(added, ("eu",))},
        routes={**fleet.routes, **{name: (route("eu", {"eu": 100}),) for name in added}},
    )
    return eu


@in_module_loop
async def test_an_https_listener_serves_a_route_from_another_cluster(
    front: Mesh, pki: LabPki, session: aiohttp.ClientSession
) -> None:
    await apply(front, BACKENDS)
    us, trust = (
        front.sites["us"],
        ssl.create_default_context(cadata=pki.clusters["us"].bundle().pem().decode()),
    )
    trust.verify_flags &= ~ssl.VERIFY_X509_STRICT
    url = f"https://{us.address}:{us.ports['public']}/"
    async with session.get(url, headers={"host": SECURE}, ssl=trust, server_hostname=SECURE) as response:
        assert (response.status, response.headers["x-gtm-cluster"]) == (200, "eu")
        assert (await response.json())["backend"] == "eu/shop/one/0"


@in_module_loop
async def test_backends_speak_websocket_and_h2c(
    front: Mesh, special: Site, session: aiohttp.ClientSession
) -> None:
    await apply(front, BACKENDS)
    address = f"{special.address}:{special.ports['public']}"
    async with session.ws_connect(f"http://{address}/socket", headers={"host": SECURE}) as socket:
        await socket.send_str("a")
        assert (await socket.receive(timeout=45)).data == "socket: a"
    async with grpc.aio.insecure_channel(address, options=[("grpc.default_authority", SECURE)]) as channel:
        assert json.loads(await channel.unary_unary("/shop.Cart/Plain")(b"", timeout=45))[0] == "h2c"


@in_module_loop
async def test_a_rule_retries_within_its_limits(
    front: Mesh, special: Site, session: aiohttp.ClientSession
) -> None:
    await apply(front, BACKENDS)
    (flaky,) = special.backends["shop/flaky"]

    async def attempt(path: str, status: int) -> tuple[int, int]:
        """Return the client's status, and the number of requests that the flaky backend got."""
        flaky.status, before = status, flaky.requests.total()
        found, _, _ = await ask(session, special, side="public", host=SECURE, path=path)
        return found, flaky.requests.total() - before

    assert await attempt("/twice", 500) == (500, 3)
    assert await attempt("/twice", 503) == (503, 1)
    assert await attempt("/never", 500) == (500, 1)
    assert [(await attempt("/connect", 200))[0] for _ in range(6)] == [200] * 6
    assert (await attempt("/limited", 500))[0] == 504
