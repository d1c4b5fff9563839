# SPDX-License-Identifier: Apache-2.0
"""External hosts, reached through the egress listener with typical routing and TLS rules."""

import asyncio
import contextlib
import socket
import ssl
from collections.abc import AsyncIterator
from pathlib import Path

import aiohttp
import dns.message
import dns.rdatatype
import dns.rrset
import pytest

from gtm.identity.ca.operations import init_trust_domain
from tests.integration.gateways.mesh import Mesh, apply, ask, running_mesh
from tests.support.envoy import Backend, eventually
from tests.support.gateway_world import route, service_document
from tests.support.pki import LabPki, Leaf, forge
from tests.support.ports import free_port
from tests.support.tcp_backend import TcpBackend, answers

pytestmark = pytest.mark.integration

ENTRIES = """
apiVersion: networking.istio.io/v1
kind: ServiceEntry
metadata: {{namespace: shop, name: plain}}
spec:
  hosts: [plain.example.org]
  ports: [{{number: 80, name: http, protocol: HTTP}}, {{number: 443, name: https, protocol: HTTPS}}]
  resolution: DNS
  endpoints:
  - {{address: localhost, ports: {{http: {plain}, https: {line}}}, labels: {{track: stable}}}}
  - {{address: localhost, ports: {{http: {canary}, https: {line}}}, labels: {{track: canary}}}}
---
apiVersion: networking.istio.io/v1
kind: ServiceEntry
metadata: {{namespace: shop, name: secure}}
spec:
  hosts: [secure.example.org, other.example.org]
  location: MESH_EXTERNAL
  ports:
  - {{number: 80, name: http, protocol: HTTP, targetPort: {secure}}}
  - {{number: 443, name: https, protocol: HTTPS, targetPort: {secure}}}
  resolution: STATIC
  endpoints: [{{address: 127.0.0.1}}]
---
apiVersion: networking.istio.io/v1
kind: ServiceEntry
metadata: {{namespace: shop, name: db}}
spec:
  hosts: [db.example.org]
  ports: [{{number: {port}, name: mongo, protocol: MONGO, targetPort: {db}}}]
  resolution: STATIC
  endpoints: [{{address: 127.0.0.1}}]
---
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {{namespace: shop, name: secure}}
spec:
  host: "*.example.org"
  trafficPolicy:
    portLevelSettings:
    - {{port: {{number: 80}}, tls: {{mode: SIMPLE, caCertificates: {anchors}}}}}
    - {{port: {{number: 443}}, tls: {{mode: SIMPLE, caCertificates: {anchors}}}}}
---
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {{namespace: shop, name: plain}}
spec:
  host: plain.example.org
  subsets: [{{name: stable, labels: {{track: stable}}}}, {{name: canary, labels: {{track: canary}}}}]
  trafficPolicy: {{connectionPool: {{tcp: {{connectTimeout: 1s}}}}}}
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {{namespace: shop, name: plain}}
spec:
  hosts: [plain.example.org]
  http:
  - match: [{{uri: {{prefix: /slow}}}}]
    timeout: 100ms
    route: [{{destination: {{host: plain.example.org, subset: stable}}}}]
  - match: [{{uri: {{prefix: /canary}}}}]
    route: [{{destination: {{host: plain.example.org, subset: canary}}}}]
  - match: [{{uri: {{prefix: /broken}}}}]
    fault: {{abort: {{httpStatus: 418, percentage: {{value: 100}}}}}}
    route: [{{destination: {{host: plain.example.org}}}}]
  - route: [{{destination: {{host: plain.example.org, subset: stable}}}}]
---
apiVersion: networking.istio.io/v1alpha3
kind: EnvoyFilter
metadata: {{namespace: istio-system, name: names}}
spec:
  configPatches:
  - applyTo: CLUSTER
    match: {{context: SIDECAR_OUTBOUND, cluster: {{service: plain.example.org}}}}
    patch: {{operation: MERGE, value: {{dns_refresh_rate: 0.05s}}}}
---
apiVersion: networking.istio.io/v1
kind: Gateway
metadata: {{namespace: shop, name: way-out}}
spec:
  selector: {{istio: egressgateway}}
  servers: [{{port: {{number: 80, name: http, protocol: HTTP}}, hosts: [secure.example.org]}}]
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {{namespace: shop, name: by-way-of}}
spec:
  hosts: [secure.example.org]
  gateways: [way-out, mesh]
  http:
  - match: [{{gateways: [mesh], port: 80}}]
    route: [{{destination: {{host: istio-egressgateway.istio-system.svc.cluster.local, subset: out}}}}]
  - match: [{{gateways: [way-out], port: 8080}}]
    headers: {{response: {{set: {{x-by: way-out}}}}}}
    route: [{{destination: {{host: secure.example.org, port: {{number: 443}}}}}}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {{namespace: shop, name: web}}
spec:
  parentRefs: [{{group: multicluster.x-k8s.io, kind: ServiceImport, name: web}}]
  rules:
  - matches: [{{path: {{value: /away}}}}]
    filters: [{{type: URLRewrite, urlRewrite: {{hostname: secure.example.org}}}}]
    backendRefs: [{{group: networking.istio.io, kind: Hostname, name: secure.example.org, port: 80}}]
  - backendRefs: [{{group: multicluster.x-k8s.io, kind: ServiceImport, name: web}}]
"""


@pytest.fixture
async def inside(tmp_path: Path, pki: LabPki) -> AsyncIterator[Mesh]:
    """One cluster with shop/web."""
    services = (service_document("shop/web"),)
    routes = {"shop/web": (route("eu", {"eu": 100}),)}
    async with running_mesh(tmp_path, pki, ["eu"], services, routes, backends=1) as found:
        yield found
        assert found.refusals == []


async def test_callers_reach_external_hosts_by_name_and_port_with_their_rules_applied(
    inside: Mesh, session: aiohttp.ClientSession, tmp_path: Path
) -> None:
    authority = init_trust_domain(tmp_path / "authority", "outside.test")
    chain, key = forge(tmp_path / "authority", Leaf(dns_names=("secure.example.org", "plain.example.org")))
    (tmp_path / "pair.pem").write_bytes(chain + key)
    (tmp_path / "anchors.pem").write_bytes(authority.bundle().pem())
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(tmp_path / "pair.pem")
    plain, canary = [await Backend(name).start() for name in ("plain", "canary")]
    secure, line = await Backend("secure").start(tls=tls), await TcpBackend("line").start(tls=tls)
    db, port = await TcpBackend("db").start(), free_port("127.0.61.1")
    numbers = {each.name: each.port for each in (plain, canary, secure, line, db)}
    eu = await apply(inside, ENTRIES.format(**numbers, port=port, anchors=tmp_path / "anchors.pem"))

    async def answer(host: str, path: str = "/") -> tuple[int, object]:
        status, _, body = await ask(session, eu, host=host, path=path)
        return status, body.get("backend")

    assert await answer("plain.example.org") == (200, "plain")
    assert await answer("plain.example.org", "/canary") == (200, "canary")
    assert await answer("plain.example.org", "/broken") == (418, None)
    plain.delay_s = 1.0
    assert await answer("plain.example.org", "/slow") == (504, None)
    plain.delay_s = 0.0
    _, _, body = await ask(session, eu, path="/away", headers={"x-theirs": "a"})
    assert (body["backend"], body["host"]) == ("secure", "secure.example.org")
    sent = body["headers"]
    assert isinstance(sent, dict)
    assert sent["x-theirs"] == "a"
    assert not [name for name in sent if name.startswith("x-gtm-")], "nobody outside learns who we are"
    assert await answer("web.shop.global") == (200, "eu/shop/web/0")
    # TLS begins at the gateway, which knows whom it wants.
    status, headers, body = await ask(session, eu, host="secure.example.org")
    assert (status, body["backend"], headers["x-by"]) == (200, "secure", "way-out")
    assert (await ask(session, eu, side="public", host="secure.example.org"))[0] == 404
    assert (await answer("other.example.org"))[0] == 503
    client = ssl.create_default_context(cadata=authority.bundle().pem().decode())
    assert await answers(eu.address, eu.ports["egress"], client, "plain.example.org") == "line"
    assert await answers(eu.address, port) == "db"
    assert (await answer("unknown.example.org"))[0] == 404
    assert (await ask(session, eu, side="public", host="plain.example.org"))[0] == 404
    assert eu.envoy is not None
    lookups = await eu.envoy.counters("^cluster.shop/plain.example.org.*update_attempt$")
    assert max(lookups.values()) >= 3, "a name is looked up as often as a patch says"
    for each in (plain, canary, secure, line, db):
        await each.close()


MOVING = """
apiVersion: networking.istio.io/v1
kind: ServiceEntry
metadata: {{namespace: shop, name: moving}}
spec:
  hosts: [brief.example.org, lasting.example.org, eager.example.org]
  ports: [{{number: 80, name: http, protocol: HTTP, targetPort: {port}}}]
  resolution: DNS
---
apiVersion: networking.istio.io/v1alpha3
kind: EnvoyFilter
metadata: {{namespace: istio-system, name: names}}
spec:
  configPatches:
  - applyTo: CLUSTER
    patch:
      operation: MERGE
      value:
        dns_refresh_rate: 3600s
        typed_dns_resolver_config:
          name: envoy.network.dns_resolver.cares
          typed_config:
            "@type": type.googleapis.com/envoy.extensions.network.dns_resolver.cares.v3.CaresDnsResolverConfig
            resolvers: [{{socket_address: {{address: 127.0.0.1, port_value: {resolver}}}}}]
            dns_resolver_options: {{no_default_search_domain: true}}
  - applyTo: CLUSTER
    match: {{cluster: {{service: eager.example.org}}}}
    patch: {{operation: MERGE, value: {{dns_refresh_rate: 0.1s, respect_dns_ttl: false}}}}
"""


async def test_an_external_host_is_resolved_again_after_its_ttl_or_the_patched_refresh_rate(
    inside: Mesh, session: aiohttp.ClientSession
) -> None:
    async def reached() -> list[object]:
        hosts = (f"{name}.example.org" for name in ("brief", "eager", "lasting"))
        return [(await ask(session, inside.sites["eu"], host=host))[2].get("backend") for host in hosts]

    async def until_reached(*wanted: str) -> None:
        async def so() -> bool:
            return await reached() == list(wanted)

        await eventually(so, f"{wanted} answer")

    def resolve() -> None:
        data, sender = resolver.recvfrom(4096)
        answer = dns.message.make_response(dns.message.from_wire(data))
        (asked,) = answer.question
        if asked.rdtype == dns.rdatatype.A:
            ttl_s = 1 if asked.name[0].lower() == b"brief" else 3600
            answer.answer.append(dns.rrset.from_text(asked.name, ttl_s, "IN", "A", there.address))
        resolver.sendto(answer.to_wire(), sender)

    async with contextlib.AsyncExitStack() as stack:
        there = old = await Backend("old").start("127.0.61.71")
        stack.push_async_callback(old.close)
        new = await Backend("new").start("127.0.61.72", old.port)
        stack.push_async_callback(new.close)
        resolver = stack.enter_context(socket.socket(type=socket.SOCK_DGRAM))
        resolver.bind(("127.0.0.1", 0))
        asyncio.get_running_loop().add_reader(resolver, resolve)
        stack.callback(asyncio.get_running_loop().remove_reader, resolver)
        await apply(inside, MOVING.format(port=old.port, resolver=resolver.getsockname()[1]))
        await until_reached("old", "old", "old")
        there = new
        await until_reached("new", "new", "old")
