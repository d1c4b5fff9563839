# SPDX-License-Identifier: Apache-2.0
"""A real gateway's plain HTTP port redirects to HTTPS, or serves with the public listener's policies."""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator
from dataclasses import replace
from pathlib import Path

import aiohttp
import pytest

from gtm.monitor.witness.http_probe import PublicProbe
from gtm.xds.resources.listener.public_http import HttpsRedirects
from gtm_agent.gateways.default_certificate import self_signed_key_pair
from tests.integration.gateways.mesh import Mesh, apply, running_mesh
from tests.integration.gateways.test_restrictions import SIMPLE, istio
from tests.support.envoy import REPORTS_LOAD, eventually
from tests.support.gateway_world import route, service_document
from tests.support.pki import make_pki
from tests.support.ports import free_port

pytestmark = pytest.mark.integration

WEB, LIMITED, APPS, LEGACY = "web.example.com", "limited.example.com", "*.apps.test", "legacy.apps.test"
LIMITS = {"rateLimits": {"rules": [{"name": "all", "requests": 4, "per": "24h"}]}}
SERVICES = (
    service_document("shop/web", [WEB, APPS]),
    service_document("shop/limited", [LIMITED], spec=LIMITS),
    service_document("shop/legacy", [LEGACY]),
)
TO_WEB = "{route: [{destination: {host: web}}]}"
DENIAL = """---
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {namespace: shop, name: a}
spec:
  action: DENY
  rules: [{to: [{operation: {paths: [/admin]}}]}, {from: [{source: {remoteIpBlocks: [192.0.2.9]}}]}]
"""
PROXY_PROTOCOL = """---
apiVersion: networking.istio.io/v1alpha3
kind: EnvoyFilter
metadata: {namespace: istio-system, name: a}
spec:
  configPatches:
  - applyTo: LISTENER_FILTER
    match: {context: GATEWAY}
    patch:
      operation: INSERT_FIRST
      value:
        name: envoy.filters.listener.proxy_protocol
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.filters.listener.proxy_protocol.v3.ProxyProtocol
"""


class Client:
    """Calls the gateway on new connections, and changes its settings."""

    def __init__(self, mesh: Mesh) -> None:
        self.mesh, self.site = mesh, mesh.sites["eu"]

    async def configure(self, *redirected: str, port: int = 443, hops: int | None = None) -> None:
        redirects = HttpsRedirects(frozenset(redirected), port)
        self.site.bound = replace(self.site.bound, https_redirects=redirects, public_trusted_hops=hops)
        self.site.refresh()
        await self.mesh.settle()

    async def get(self, host=WEB, path="/", *, tls=False, **headers: str) -> int | tuple[int, str]:
        """Return the status, with the location if there is one."""
        scheme, port = ("https", "public") if tls else ("http", "public_http")
        url = f"{scheme}://{self.site.address}:{self.site.ports[port]}{path}"
        sent = {"host": host} | {name.replace("_", "-"): value for name, value in headers.items()}
        async with (
            aiohttp.ClientSession() as session,
            session.get(url, headers=sent, ssl=False, allow_redirects=False) as response,
        ):
            location = response.headers.get("location")
            return (response.status, location) if location else response.status

    async def backend_headers(self, *sent: tuple[str, str]) -> dict[str, str] | int:
        """Return the headers that the backend gets through the plain HTTP port, or the error's status."""
        url = f"http://{self.site.address}:{self.site.ports['public_http']}/"
        async with (
            aiohttp.ClientSession() as session,
            session.get(url, headers=[("host", WEB), *sent], allow_redirects=False) as response,
        ):
            return (await response.json())["headers"] if response.status == 200 else response.status

    async def until(self, expected: object, *arguments: str, **headers: str) -> None:
        """Envoy acknowledges a change before its workers use it."""

        async def matches() -> bool:
            return await self.get(*arguments, **headers) == expected

        await eventually(matches, f"the response {expected}")


@pytest.fixture
async def client(tmp_path: Path) -> AsyncIterator[Client]:
    routes = {str(service.service): (route("cluster:eu", {"eu": 100}),) for service in SERVICES}
    pki, keys = make_pki(tmp_path / "pki", ["eu"]), {"eu": self_signed_key_pair()}
    async with running_mesh(tmp_path, pki, ["eu"], SERVICES, routes, 1, keys) as mesh:
        client = Client(mesh)
        client.site.ports["public_http"] = free_port(client.site.address)
        await client.configure()
        await client.site.envoy.wait_listening("public-http", "public-http3")
        yield client
        assert mesh.refusals == []


async def test_both_ports_serve_with_the_same_policies_and_share_a_rate_limit(client: Client) -> None:
    assert (await PublicProbe(client.site.address, client.site.ports["public"]).probe(30)).ok
    await apply(client.mesh, DENIAL)
    await client.until(403, WEB, "/admin")
    for tls in (False, True):
        assert [await client.get(path=path, tls=tls) for path in ("/", "/admin", "/a/../admin")] == [
            200,
            403,
            403,
        ]
    statuses = [await client.get(LIMITED, tls=tls) for tls in (False, True) * 3]
    assert statuses == [200] * 4 + [429] * 2


async def test_only_the_listed_hosts_are_redirected_and_a_new_list_drains_nothing(client: Client) -> None:
    modified = "^listener_manager.listener_(modified|in_place_updated)$"
    before = await client.site.envoy.counters(modified)
    await client.configure(WEB, APPS)
    await client.until((308, f"https://{WEB}/a?b=%20c"), WEB, "/a?b=%20c")
    assert await client.get("WEB.example.com.:8080") == (308, f"https://{WEB}/")
    assert await client.get("a.apps.test") == (308, "https://a.apps.test/")
    # The wildcard's certificate is for one label, and not for another service's host.
    assert [await client.get(host) for host in ("b.a.apps.test", LEGACY, "unknown.test")] == [200, 200, 404]
    assert [await client.get(tls=True), await client.get(path="/.gtm/ready")] == [200, 200]
    await client.configure(WEB, port=8443)
    await client.until((308, f"https://{WEB}:8443/"))
    await client.configure()
    await client.until(200)
    assert await client.site.envoy.counters(modified) == before


async def test_a_host_whose_route_redirects_to_http_does_not_loop(client: Client) -> None:
    back = "{match: [{uri: {prefix: /old}}], redirect: {scheme: http}}"
    await apply(client.mesh, istio("VirtualService", f"hosts: [{WEB}], http: [{back}, {TO_WEB}]"))
    await client.configure(WEB, LEGACY)
    await client.until((308, f"https://{LEGACY}/"), LEGACY)
    assert (await client.get(path="/old", tls=True))[1].startswith("http://")
    assert await client.get() == 200


@pytest.mark.skipif(not REPORTS_LOAD, reason="this Envoy sends no load reports")
async def test_redirects_are_no_failures(client: Client) -> None:
    await client.configure(WEB)
    await client.until((308, f"https://{WEB}/"))
    assert await client.get(content_type="application/grpc") == (200, f"https://{WEB}/")
    assert await client.get("unknown.test") == 404

    def failures() -> Counter:
        return sum((Counter(load.failed_responses) for load in client.site.loads), Counter())

    await eventually(failures, "the report of the 404")
    assert [(series.host_service, series.status) for series in failures()] == [("", 404)]


async def test_a_trusted_proxys_address_and_scheme_count(client: Client) -> None:
    await apply(client.mesh, DENIAL)
    assert await client.get(x_forwarded_for="192.0.2.9") == 200
    await client.configure(WEB, hops=1)
    await client.until(403, x_forwarded_for="192.0.2.9", x_forwarded_proto="https")
    assert await client.get(x_forwarded_for="192.0.2.8", x_forwarded_proto="https") == 200
    await client.until((308, f"https://{WEB}/"), x_forwarded_for="192.0.2.8", x_forwarded_proto="http")


PROTO, FOR = "x-forwarded-proto", "x-forwarded-for"
MAY_BE_HTTPS = (
    [(PROTO, "https")],
    [(PROTO, "HTTPS")],
    [(PROTO, "wss")],
    [(PROTO, "https, http")],
    [(PROTO, "http"), (PROTO, "https")],
    [("forwarded", "proto=https")],
    [("forwarded", 'for="[2001:db8::1]";Proto="HTTPS", for=192.0.2.8;proto=http')],
    [("forwarded", "proto=http"), ("forwarded", "proto=https"), (PROTO, "http")],
    [(FOR, "192.0.2.8")],
    [("forwarded", "for=192.0.2.8")],
)
PLAIN_HTTP = (
    [],
    [(PROTO, "http")],
    [(PROTO, "http"), (FOR, "192.0.2.8")],
    [("forwarded", "for=192.0.2.8;host=https.test;proto=http")],
    [("x-gtm-claimed-proto", "https")],
    [("x_forwarded_proto", "https")],
)


async def test_an_untrusted_tls_proxy_is_not_redirected_and_gains_no_trust(client: Client) -> None:
    usual = await client.backend_headers()
    assert "x-gtm-claimed-proto" not in await client.backend_headers((PROTO, "https"))
    await client.configure(WEB)
    await client.until((308, f"https://{WEB}/"))
    for sent in MAY_BE_HTTPS:
        received = await client.backend_headers(*sent)
        assert received != 308, sent
        assert received[PROTO] == "http"
        assert received["x-envoy-external-address"] == usual["x-envoy-external-address"]
        assert received.keys() - {"forwarded"} == usual.keys()
    assert [await client.backend_headers(*sent) for sent in PLAIN_HTTP] == [308] * len(PLAIN_HTTP)


@pytest.mark.parametrize("redirected", [(), (WEB,)])
async def test_a_gateways_restrictions_apply_despite_an_untrusted_claim(client: Client, redirected) -> None:
    routes = istio("VirtualService", f"hosts: [{WEB}], gateways: [a], http: [{TO_WEB}]")
    https = f"{{hosts: [{WEB}], port: {{number: 443, protocol: HTTPS}}, {SIMPLE}}}"
    http = f"{{hosts: [{WEB}], port: {{number: 80, protocol: HTTP}}, tls: {{httpsRedirect: true}}}}"
    await client.configure(*redirected, port=8443)
    for servers, expected in ((https, 403), (f"{http}, {https}", (301, f"https://{WEB}:8443/a"))):
        await apply(client.mesh, istio("Gateway", f"servers: [{servers}]") + routes)
        await client.until(expected, f"{WEB}:8080", "/a", x_forwarded_proto="https")
        assert await client.get(path="/a", forwarded="proto=https") == expected
        assert await client.get(tls=True) == 200


async def test_the_proxy_protocol_gives_the_clients_address(client: Client) -> None:
    async def status(source: str) -> bytes:
        reader, writer = await asyncio.open_connection(client.site.address, client.site.ports["public_http"])
        writer.write(
            f"PROXY TCP4 {source} 192.0.2.1 5000 80\r\nGET / HTTP/1.1\r\nhost: {WEB}\r\n\r\n".encode()
        )
        try:
            return (await reader.readline())[9:12]
        finally:
            writer.transport.abort()

    async def is_denied() -> bool:
        return await status("192.0.2.9") == b"403"

    await apply(client.mesh, DENIAL + PROXY_PROTOCOL)
    await eventually(is_denied, "the denial of the proxied address")
    assert await status("192.0.2.8") == b"200"
