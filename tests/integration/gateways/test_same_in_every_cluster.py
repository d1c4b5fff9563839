# SPDX-License-Identifier: Apache-2.0
"""A request behaves the same whether its own cluster or another one serves it."""

import asyncio
import hashlib
from collections import Counter
from dataclasses import replace

import aiohttp
import h11
import pytest

from tests.integration.gateways.mesh import apply, ask, running_mesh
from tests.support.gateway_world import route, service_document

pytestmark = pytest.mark.integration

HOST = "web.shop.global"
OWN_HEADERS = {b"x-request-id", b"x-forwarded-client-cert", b"x-gtm-cluster", b"date"}
"""Headers that are unique to a request, or that name the cluster on purpose."""


def request(line="GET /", *headers, body=b"", host=HOST, version="1.1"):
    length = [f"content-length: {len(body)}"] if body and "transfer-encoding: chunked" not in headers else []
    return "\r\n".join([f"{line} HTTP/{version}", f"host: {host}", *headers, *length, "", ""]).encode() + body


def many(count):
    return [f"x-h{number}: {number}" for number in range(count)]


def response(status="200 OK", *headers, body=b"hello"):
    framed = any(each.startswith(("content-length", "transfer-encoding")) for each in headers)
    length = [] if framed else [f"content-length: {len(body)}"]
    return "\r\n".join([f"HTTP/1.1 {status}", *headers, *length, "", ""]).encode() + body


CHUNKS = b"3\r\nabc\r\n2\r\nde\r\n0\r\n"
RESPONSES = {
    **{
        f"/{code}": response(f"{code} X", "retry-after: 1")
        for code in (201, 302, 404, 429, 500, 502, 503, 504)
    },
    "/204": b"HTTP/1.1 204 No Content\r\n\r\n",
    "/304": b'HTTP/1.1 304 Not Modified\r\netag: "a"\r\n\r\n',
    "/103": b"HTTP/1.1 103 Early Hints\r\nlink: </a>\r\n\r\n" + response(),
    "/cookies": response("200 OK", "set-cookie: a=1", "set-cookie: b=2; Path=/"),
    "/server": response("200 OK", "server: mine", "x-empty:", "X-Mixed_Case: é"),
    "/chunked": response("200 OK", "transfer-encoding: chunked", body=CHUNKS + b"x-sum: 5\r\n\r\n"),
    "/large": response(body=bytes(6 << 20)),
    "/large-header": response("200 OK", "x-large: " + "v" * 62_000),
    "/large-headers": response("200 OK", *(f"x-{n}: " + "v" * 7_500 for n in range(10))),
    **{f"/headers-{count}": response("200 OK", *many(count)) for count in (97, 98, 99, 150)},
    "/close": response("200 OK", "connection: close"),
}
REQUESTS = [
    *(request(f"{method} /") for method in ("GET", "HEAD", "OPTIONS", "DELETE", "POST", "TRACE", "PURGE")),
    *(request(f"{method} /", body=b"text") for method in ("GET", "POST", "PUT", "PATCH", "DELETE")),
    request("POST /", body=bytes(5 << 20)),
    request("POST /", "content-length: 0"),
    request("POST /", "transfer-encoding: chunked", body=CHUNKS + b"\r\n"),
    request("POST /", "transfer-encoding: chunked", "trailer: x-sum", body=CHUNKS + b"x-sum: 5\r\n\r\n"),
    request("PUT /", "expect: 100-continue", body=b"text"),
    request("OPTIONS *"),
    request(f"GET http://{HOST}/absolute"),
    request(version="1.0"),
    *(request(host=host) for host in (f"{HOST}:80", f"{HOST}.", HOST.upper(), "web.example.com")),
    *(
        request(f"GET {path}")
        for path in (
            "/a/../b",
            "//a//b",
            "/a%2Fb%20%25%252e",
            "/?a=1&a=2&b=%zz",
            "/?",
            "/a;b",
            '/"{x}|^',
            "/é?é",
        )
    ),
    request("GET /" + "a" * 30_000),
    *(request("GET /", *many(count)) for count in (*range(90, 102), 499, 500)),
    *(request("GET /", "x-large: " + "v" * size) for size in (30_000, 61_000, 61_300, 70_000)),
    *(
        request("GET /", *headers)
        for headers in (
            ["x-forwarded-proto: https"],
            ["x-forwarded-for: 203.0.113.7, 198.51.100.1", "x-forwarded-host: shop.example.com"],
            ["forwarded: for=203.0.113.7;proto=https", "via: 1.1 proxy"],
            ["cookie: a=1;b=2; c=3"],
            ["x-twice: 1", "x-twice: 2", "X-Under_Score: 1", "x-empty:", "x-text: é\t!"],
            ["te: trailers"],
            ["te: gzip", "connection: keep-alive, x-hop", "x-hop: 1", "keep-alive: 5"],
            ["connection: upgrade, http2-settings", "upgrade: h2c", "http2-settings: AAMAAABk"],
            ["authorization: Basic YTpi", "proxy-authorization: Basic YTpi", "range: bytes=0-1"],
            ["traceparent: 00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01", "grpc-timeout: 1m"],
            ["x-envoy-retry-on: 5xx", "x-envoy-external-address: 203.0.113.9", "x-envoy-internal: true"],
        )
    ),
    *(request(f"GET {path}") for path in RESPONSES),
    request("POST /503", body=b"text"),
    request("POST /reset", body=b"text"),
]


def comparable(headers):
    return sorted(pair for pair in headers if pair[0] not in OWN_HEADERS)


class RawBackend:
    """Records each request as it arrives on the wire, and sends the response that its path names."""

    def __init__(self, name):
        self.name, self.seen, self._tasks = name, [], set()

    async def start(self, address):
        self._server = await asyncio.start_server(self._serve, address, 0)
        self.address, self.port = self._server.sockets[0].getsockname()
        return self

    async def close(self):
        self._server.close()
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    async def _serve(self, reader, writer):
        self._tasks.add(asyncio.current_task())
        reader._limit = 1 << 20
        try:
            while await self._exchange(reader, writer):
                pass
        except asyncio.IncompleteReadError, ConnectionError, asyncio.CancelledError:
            pass
        finally:
            writer.close()

    async def _exchange(self, reader, writer):
        line, *lines = (await reader.readuntil(b"\r\n\r\n")).strip().split(b"\r\n")
        headers = [(name, value.strip()) for name, _, value in (each.partition(b":") for each in lines)]
        if (b"expect", b"100-continue") in headers:
            writer.write(b"HTTP/1.1 100 Continue\r\n\r\n")
        body = await reader.readexactly(int(dict(headers).get(b"content-length", 0)))
        while (b"transfer-encoding", b"chunked") in headers:
            size = int(await reader.readline(), 16)
            if not size:
                while trailer := (await reader.readline()).strip():
                    body += trailer
                break
            body += (await reader.readexactly(size + 2))[:-2]
        self.seen.append((line, comparable(headers), hashlib.sha256(body).hexdigest()))
        method, path, _ = line.decode().split()
        if path == "/reset":
            return False
        writer.write(RESPONSES.get(path, response()).removesuffix(b"hello" if method == "HEAD" else b""))
        await writer.drain()
        return path != "/close"


async def exchange(site, side, data):
    """Send raw bytes. Return the interim and final responses, the body's hash, and the serving cluster."""
    reader, writer = await asyncio.open_connection(site.address, site.ports[side])
    parser, heads, body, cluster = h11.Connection(h11.CLIENT, 1 << 20), [], b"", b""
    parser.send(h11.Request(method=data.split(b" ")[0], target="/", headers=[("host", HOST)]))
    writer.write(data)
    try:
        while not isinstance(event := parser.next_event(), h11.EndOfMessage):
            if event is h11.NEED_DATA:
                parser.receive_data(await reader.read(1 << 20))
            elif isinstance(event, h11.Data):
                body += event.data
            else:
                heads.append((event.status_code, comparable(event.headers)))
                cluster = dict(event.headers).get(b"x-gtm-cluster", b"")
    finally:
        writer.close()
    return heads, hashlib.sha256(body).hexdigest(), cluster.decode()


def routes_to(cluster):
    return (route("eu", {cluster: 100}), route("us", {"us": 100}))


async def observe(mesh, cluster, side):
    """Send every request from eu to one cluster, and return what the caller and the backend saw of each."""
    mesh.route("shop/web", *routes_to(cluster))
    await mesh.settle()
    (backend,), found = mesh.sites[cluster].backends["shop/web"], []
    for data in REQUESTS:
        data = data.replace(HOST.encode(), b"web.example.com") if side == "public" else data
        backend.seen.clear()
        heads, body, served_by = await exchange(mesh.sites["eu"], side, data)
        assert served_by == cluster or heads[-1][0] >= 400, data[:200]
        found.append({"caller": (heads, body), "backend": list(backend.seen)})
    return found


@pytest.mark.parametrize(("side", "spec"), [("egress", {}), ("public", {"adaptiveConcurrency": {}})])
async def test_caller_and_backend_see_the_same_locally_and_across_clusters(tmp_path, pki, side, spec):
    services = (service_document("shop/web", ["web.example.com"], request=None, spec=spec),)
    async with running_mesh(tmp_path, pki, ["eu", "us"], services, {"shop/web": routes_to("eu")}, 0) as mesh:
        for name, site in mesh.sites.items():
            site.backends["shop/web"] = [await RawBackend(name).start(site.address)]
        local, remote = await observe(mesh, "eu", side), await observe(mesh, "us", side)
    assert sum(len(each["backend"]) for each in local) > 0.85 * len(REQUESTS)
    for data, here, there in zip(REQUESTS, local, remote, strict=True):
        assert here == there, data[:200]


HASHED = """
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {namespace: shop, name: web}
spec: {host: web, trafficPolicy: {loadBalancer: {consistentHash: %s}}}
"""


@pytest.fixture
async def four_endpoints(tmp_path, pki):
    services = (service_document("shop/web"),)
    async with running_mesh(tmp_path, pki, ["eu", "us"], services, {"shop/web": routes_to("eu")}, 4) as mesh:
        yield mesh
        assert mesh.refusals == []


@pytest.mark.parametrize("shares", [{"us": 100}, {"eu": 50, "us": 50}])
async def test_a_generated_cookie_keeps_its_endpoint(four_endpoints, shares):
    four_endpoints.route("shop/web", route("eu", shares), route("us", {"us": 100}))
    eu = await apply(four_endpoints, HASHED % "{httpCookie: {name: seat, ttl: 600s, path: /}}")
    url, first = f"http://{eu.address}:{eu.ports['egress']}/", Counter()
    async with aiohttp.ClientSession(cookie_jar=aiohttp.DummyCookieJar()) as session:
        for _ in range(60):
            async with session.get(url, headers={"host": HOST, "cookie": "backseat=1"}) as answer:
                (cookie,), backend = answer.headers.getall("set-cookie"), (await answer.json())["backend"]
            assert cookie.endswith('"; Max-Age=600; Path=/; HttpOnly')
            _, headers, body = await ask(session, eu, headers={"cookie": f"a=1; {cookie.split(';')[0]}"})
            assert (body["backend"], headers.get("set-cookie")) == (backend, None)
            first[backend] += 1
    assert len(first) >= 4, first


async def test_hashing_by_source_address_uses_the_callers_address(four_endpoints):
    four_endpoints.route("shop/web", *routes_to("us"))
    eu, chosen = await apply(four_endpoints, HASHED % "{useSourceIp: true}"), set()
    for number in range(1, 41):
        connector = aiohttp.TCPConnector(local_addr=(f"127.0.62.{number}", 0))
        async with aiohttp.ClientSession(connector=connector) as session:
            forged = [{"x-gtm-affinity": str(each)} for each in range(3)]
            (backend,) = {(await ask(session, eu, headers=headers))[2]["backend"] for headers in forged}
            chosen.add(backend)
    assert len(chosen) >= 3


ONLY_ONE_CLIENT = """
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {namespace: shop, name: web}
spec: {action: ALLOW, rules: [{from: [{source: {remoteIpBlocks: [203.0.113.7]}}]}]}
"""


@pytest.mark.parametrize("cluster", ["eu", "us"])
async def test_trusted_hops_decide_the_scheme_and_the_client_address(mesh, session, cluster):
    eu, proxied = mesh.sites["eu"], {"x-forwarded-proto": "https", "x-forwarded-for": "203.0.113.7"}
    mesh.route("shop/web", *routes_to(cluster))

    async def seen(side, **hops):
        eu.bound = replace(eu.bound, **hops)
        eu.refresh()
        await mesh.settle()
        async with aiohttp.ClientSession() as fresh:
            status, _, body = await ask(fresh, eu, side=side, host="web.example.com", headers=proxied)
        headers = body.get("headers", {})
        return status, headers.get("x-forwarded-proto"), headers.get("x-envoy-external-address")

    assert await seen("egress") == (200, "https", "127.0.0.1")
    assert await seen("public") == (200, "http", "127.0.0.1")
    assert await seen("egress", egress_trusted_hops=0) == (200, "http", "127.0.0.1")
    await apply(mesh, ONLY_ONE_CLIENT)
    assert await seen("public") == (403, None, None)
    assert await seen("public", public_trusted_hops=1) == (200, "https", "203.0.113.7")
