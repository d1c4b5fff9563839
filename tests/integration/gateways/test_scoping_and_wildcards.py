# SPDX-License-Identifier: Apache-2.0
"""What callers can reach through real gateways: imported services, and names below a wildcard ServiceEntry.

Envoy's resolver answers names below `localhost` with the loopback address, and sends no query for them.
"""

import contextlib
import ssl

import pytest

from gtm.identity.ca.operations import init_trust_domain
from tests.integration.gateways.mesh import apply, ask, running_mesh
from tests.support.envoy import Backend, eventually
from tests.support.gateway_world import route, service_document
from tests.support.pki import Leaf, cluster_trust_domain, forge
from tests.support.tcp_backend import TcpBackend, answers

pytestmark = pytest.mark.integration

SERVICES = ("shop/web", "pay/api", "hr/staff", "own/tool")
IMPORTS = f"""
apiVersion: gtm.internal/v1alpha1
kind: Cluster
metadata: {{name: eu}}
spec:
  locality: {{region: eu-region}}
  trustDomain: {cluster_trust_domain("eu")}
  state: active
  imports: {{namespaces: [shop], callerNamespaces: [shop]}}
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {{namespace: shop, name: web}}
spec:
  hosts: [web]
  http:
  - {{match: [{{uri: {{prefix: /pay}}}}], route: [{{destination: {{host: api.pay.global}}}}]}}
  - route: [{{destination: {{host: web}}}}]
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {{namespace: hr, name: staff}}
spec: {{hosts: [staff], exportTo: [.], http: [{{directResponse: {{status: 418}}}}]}}
"""
SIDECAR = """
---
apiVersion: networking.istio.io/v1
kind: Sidecar
metadata: {namespace: shop, name: default}
spec: {egress: [{hosts: [hr/*]}]}
"""


async def test_a_cluster_calls_only_what_it_imports_and_serves_what_it_exports(tmp_path, pki, session):
    async def until(site, host, path, status, backend=None):
        async def answered():
            found, _, body = await ask(session, mesh.sites[site], host=f"{host}.global", path=path)
            return (found, body.get("backend")) == (status, backend)

        await eventually(answered, f"{host}{path} in {site} answers {status} from {backend}")

    services = tuple(map(service_document, SERVICES))
    routes = {key: (route("eu", {"us": 100}), route("us", {"us": 100})) for key in SERVICES}
    async with running_mesh(tmp_path, pki, ["eu", "us"], services, routes, backends=1) as mesh:
        mesh.publish(exports={**dict.fromkeys(SERVICES, ("us",)), "own/tool": ("eu", "us")})
        await until("eu", "staff.hr", "/", 200, "us/hr/staff/0")
        await apply(mesh, IMPORTS)
        await until("eu", "staff.hr", "/", 404)
        await until("eu", "api.pay", "/", 404)
        await until("eu", "web.shop", "/", 200, "us/shop/web/0")
        await until("eu", "web.shop", "/pay", 200, "us/pay/api/0")
        await until("us", "staff.hr", "/", 418)

        # eu begins to export two services that it does not import.
        exports = {**mesh.fleet.exports, "pay/api": ("eu", "us"), "hr/staff": ("eu", "us")}
        mesh.publish(exports=exports, routes={**routes, "pay/api": (route("us", {"eu": 100}),)})
        await until("us", "api.pay", "/", 200, "eu/pay/api/0")
        await until("eu", "staff.hr", "/", 200, "us/hr/staff/0")

        await apply(mesh, IMPORTS + SIDECAR)
        await until("eu", "web.shop", "/", 404)
        await until("eu", "staff.hr", "/", 200, "us/hr/staff/0")
        await until("us", "api.pay", "/", 200, "eu/pay/api/0")
        assert mesh.refusals == []


WILDCARDS = """
apiVersion: networking.istio.io/v1
kind: ServiceEntry
metadata: {{namespace: shop, name: wide}}
spec:
  hosts: ["*.wide.localhost"]
  resolution: NONE
  ports:
  - {{number: 80, name: http, protocol: HTTP, targetPort: {plain}}}
  - {{number: 8443, name: originated, protocol: HTTP, targetPort: {secure}}}
  - {{number: 443, name: tls, protocol: TLS, targetPort: {line}}}
---
apiVersion: networking.istio.io/v1
kind: ServiceEntry
metadata: {{namespace: shop, name: fixed}}
spec:
  hosts: ["*.fixed.localhost", exact.wide.localhost]
  resolution: STATIC
  ports: [{{number: 80, name: http, protocol: HTTP, targetPort: {fixed}}}]
  endpoints: [{{address: 127.0.0.1}}]
---
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {{namespace: shop, name: wide}}
spec:
  host: "*.wide.localhost"
  trafficPolicy:
    loadBalancer: {{consistentHash: {{httpHeaderName: x-user}}}}
    portLevelSettings: [{{port: {{number: 8443}}, tls: {{mode: SIMPLE, caCertificates: {anchors}}}}}]
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {{namespace: shop, name: wide}}
spec:
  hosts: ["*.wide.localhost"]
  gateways: [mesh, public]
  http:
  - match: [{{uri: {{prefix: /rewritten}}}}]
    rewrite: {{authority: "127.0.0.1:{private}"}}
    route: [{{destination: {{host: "*.wide.localhost"}}}}]
  - route: [{{destination: {{host: "*.wide.localhost"}}}}]
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {{namespace: shop, name: web}}
spec:
  hosts: [web]
  http:
  - rewrite: {{authority: "127.0.0.1:{private}"}}
    route: [{{destination: {{host: "*.wide.localhost"}}}}]
"""


async def test_a_wildcard_entry_reaches_the_names_below_it_and_nothing_else(tmp_path, pki, session):
    async def answer(host, path="/", side="egress"):
        status, _, body = await ask(session, eu, host=host, path=path, side=side)
        return status, body.get("backend")

    anchors = init_trust_domain(tmp_path / "authority", "outside.test").bundle().pem()
    (tmp_path / "anchors.pem").write_bytes(anchors)
    (tmp_path / "pair.pem").write_bytes(
        b"".join(forge(tmp_path / "authority", Leaf(dns_names=("a.wide.localhost",))))
    )
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(tmp_path / "pair.pem")
    async with contextlib.AsyncExitStack() as stack:
        servers = [await Backend(name).start() for name in ("plain", "fixed", "private")]
        servers += [await Backend("secure").start(tls=tls), await TcpBackend("line").start(tls=tls)]
        for each in servers:
            stack.push_async_callback(each.close)
        ports = {each.name: each.port for each in servers}
        routes = {"shop/web": (route("eu", {"eu": 100}),)}
        mesh = await stack.enter_async_context(
            running_mesh(tmp_path, pki, ["eu"], (service_document("shop/web"),), routes, backends=1)
        )
        eu = await apply(mesh, WILDCARDS.format(**ports, anchors=tmp_path / "anchors.pem"))
        assert mesh.refusals == []

        async def is_in_effect():
            return await answer("a.wide.localhost") == (200, "plain")

        await eventually(is_in_effect, "the new listener serves the wildcard")
        for host in ("b.c.wide.localhost", "A.Wide.localhost:80"):
            assert await answer(host) == (200, "plain")
        _, _, body = await ask(session, eu, host="b.wide.localhost")
        assert body["host"] == "b.wide.localhost"
        assert not [name for name in body["headers"] if name.startswith("x-gtm-")]
        assert await answer("a.fixed.localhost") == await answer("exact.wide.localhost") == (200, "fixed")
        assert await answer("a.wide.localhost:8443") == (200, "secure")
        assert await answer("b.wide.localhost:8443") == (503, None), "the certificate is for another name"
        client = ssl.create_default_context(cadata=anchors.decode())
        assert await answers(eu.address, eu.ports["egress"], client, "a.wide.localhost") == "line"

        private = ports["private"]
        for host in (
            "wide.localhost",
            "a.other.localhost",
            f"a.wide.localhost:{private}",
            f"127.0.0.1:{private}",
        ):
            assert await answer(host) == (404, None)
        assert await answer("a.wide.localhost", "/rewritten") == (200, "plain")
        assert await answer("web.shop.global") == (503, None)
        assert await answer("a.wide.localhost", side="public") == (503, None)
        assert await answers(eu.address, eu.ports["egress"], client, "a.other.localhost") == ""
