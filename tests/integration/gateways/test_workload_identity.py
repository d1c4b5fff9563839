# SPDX-License-Identifier: Apache-2.0
"""Workload identity with real Envoys: the same decision locally and remotely, and no forged callers."""

import asyncio
import json
import ssl
from collections.abc import AsyncIterator
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any
from uuid import uuid4

import aiohttp
import pytest
import pytest_asyncio

from gtm.identity.ca.authority import Authority
from gtm.identity.ca.operations import init_trust_domain, issue_identity
from gtm.model.document import Document
from gtm.model.document.federation import federated_server_name
from gtm.policy.load import load_documents
from gtm.xds.resources.names import gateway_host
from tests.integration.gateways.mesh import Mesh, running_mesh
from tests.support.envoy import Backend, eventually
from tests.support.gateway_world import route, service_document
from tests.support.pki import LabPki, Leaf, cluster_trust_domain, forge
from tests.support.ports import free_port

pytestmark = [pytest.mark.integration, pytest.mark.asyncio(loop_scope="module")]

EU, US = cluster_trust_domain("eu"), cluster_trust_domain("us")
MESH, SPIRE, PARTNER = "cluster.local", "spire.example", "partner.example"
ORDERS, OTHER = "/ns/default/sa/order-service", "/ns/lab/sa/other"
ONLY_ORDERS = f"principals: [cluster.local{ORDERS}]"
FORGED = {"x-gtm-caller": f"spiffe://{EU}{ORDERS}", "x-forwarded-client-cert": f"URI=spiffe://{EU}{ORDERS}"}
CLOSED = 0
"""The status of a request whose connection the gateway closed."""


@dataclass
class Lab:
    """eu and us. eu serves the callers of both, and us takes over. Both trust MESH; only us trusts SPIRE."""

    mesh: Mesh
    folder: Path
    authorities: dict[str, Path]
    tcp_ports: dict[str, int]

    def settings(self, *, enforce: bool = True) -> str:
        meshes = [
            {"trustDomain": domain, "trustBundle": self.roots(domain), "clusters": clusters}
            for domain, clusters in ((MESH, []), (SPIRE, ["us"]))
        ]
        spec = json.dumps({"enforce": enforce, "meshes": meshes})
        return resource("gtm.internal/v1alpha1", "WorkloadIdentity", spec[1:-1], namespace="null")

    def roots(self, domain: str) -> str:
        return Authority.open(self.authorities[domain]).bundle().pem().decode()

    async def apply(self, *texts: str) -> None:
        self.mesh.publish(policies=documents(*texts))
        await self.settle()

    async def settle(self) -> None:
        """Wait for the acknowledgements, and until Envoy's workers have taken over every new listener."""
        await self.mesh.settle()

        async def active() -> bool:
            async with aiohttp.ClientSession() as session:
                for site in self.mesh.sites.values():
                    url = f"http://{site.admin}/stats?filter=total_listeners_warming|warming_clusters"
                    async with session.get(url) as response:
                        if any(not line.endswith(": 0") for line in (await response.text()).splitlines()):
                            return False
            return True

        await eventually(active, "nothing is warming")

    def certificate(self, ca: str, *ids: str, server: bool = False, **fields: Any) -> ssl.SSLContext:
        """A TLS context with a certificate from this CA. An ID that is only a path is in the CA's domain."""
        uris = tuple(f"spiffe://{ca}{each}" if each.startswith("/") else each for each in ids)
        path = self.folder / f"{uuid4()}.pem"
        path.write_bytes(b"".join(forge(self.authorities[ca], Leaf(uris=uris, **fields))))
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER if server else ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname = False
        context.verify_mode = ssl.CERT_REQUIRED
        context.load_verify_locations(cadata=self.roots(EU) + self.roots(US))
        context.load_cert_chain(path)
        return context

    async def call(
        self,
        cluster: str,
        tls: ssl.SSLContext | None = None,
        headers: dict[str, str] | None = None,
        side: str = "egress",
        sni: str = "",
    ) -> tuple[int, dict[str, Any]]:
        """Call shop/web on a new connection. Return the status and what the backend saw."""
        site = self.mesh.sites[cluster]
        url = f"http{'s' if tls else ''}://{site.address}:{site.ports[side]}/"
        host = {"host": "web.example.com" if side == "public" else "web.shop.global"}
        secure = {"ssl": tls, "server_hostname": sni or gateway_host(cluster)} if tls else {}
        try:
            async with (
                aiohttp.ClientSession() as session,
                session.get(url, headers=host | (headers or {}), **secure) as response,
            ):
                return response.status, await response.json() if response.status == 200 else {}
        except aiohttp.ClientError:
            return CLOSED, {}

    async def statuses(self, path: str | None) -> list[int]:
        """The statuses that the workload with this path gets in eu (local) and in us (remote)."""
        return [
            (await self.call(name, self.certificate(domain, path) if path else None))[0]
            for name, domain in (("eu", EU), ("us", US))
        ]

    async def greets(self, service: str) -> bool:
        """Whether a local caller in eu gets the greeting of a TCP service, which speaks first."""
        reader, writer = await asyncio.open_connection(self.mesh.sites["eu"].address, self.tcp_ports[service])
        try:
            await reader.readuntil(b"\n")
        except OSError, asyncio.IncompleteReadError:
            return False
        finally:
            writer.close()
        return True


def resource(version: str, kind: str, spec: str, name: str = "web", namespace: str = "shop") -> str:
    metadata = f"{{namespace: {namespace}, name: {name}}}"
    return f"apiVersion: {version}\nkind: {kind}\nmetadata: {metadata}\nspec: {{{spec}}}"


def access(source: str, action: str = "ALLOW", app: str = "web") -> str:
    rules = f"[{{from: [{{source: {{{source}}}}}]}}]"
    spec = f"selector: {{matchLabels: {{app: {app}}}}}, action: {action}, rules: {rules}"
    return resource("security.istio.io/v1", "AuthorizationPolicy", spec)


def mtls(mode: str, app: str = "") -> str:
    selector = f"selector: {{matchLabels: {{app: {app}}}}}, " if app else ""
    spec = f"{selector}mtls: {{mode: {mode}}}"
    return resource("security.istio.io/v1", "PeerAuthentication", spec, app or "all")


def networking(kind: str, spec: str) -> str:
    return resource("networking.istio.io/v1", kind, spec)


def documents(*texts: str) -> tuple[Document, ...]:
    found, findings = load_documents("\n---\n".join(texts))
    assert not findings
    return tuple(found)


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def lab(tmp_path_factory: pytest.TempPathFactory, pki: LabPki) -> AsyncIterator[Lab]:
    folder = tmp_path_factory.mktemp("workloads")
    authorities = {domain: pki.root / "authorities" / domain for domain in (EU, US)}
    for domain in (MESH, SPIRE, PARTNER):
        authorities[domain] = folder / domain
        init_trust_domain(folder / domain, domain)
    ports = {name: free_port("127.0.61.1") for name in ("db", "alias")}
    services = (
        service_document("shop/web", ["web.example.com"]),
        *(
            service_document(
                f"shop/{name}",
                spec={"ports": [{"name": "tcp", "port": 80, "protocol": "TCP", "gatewayPort": port}]},
            )
            for name, port in ports.items()
        ),
    )
    ways = (route("eu", {"eu": 100}, ["us"]), route("us", {"eu": 100}))
    routes = {str(each.service): ways for each in services}
    async with running_mesh(folder, pki, ["eu", "us"], services, routes, 1) as mesh:
        mesh.publish(partners={PARTNER: Authority.open(authorities[PARTNER]).bundle()})
        yield Lab(mesh, folder, authorities, ports)
        assert mesh.refusals == []


async def test_only_order_service_is_allowed_locally_remotely_and_during_a_failover(lab: Lab) -> None:
    await lab.apply(lab.settings(), access(ONLY_ORDERS))
    issue_identity(lab.authorities[EU], "workload", "default/order-service", lab.folder / "issued")
    issued = lab.certificate(EU, OTHER)
    issued.load_cert_chain(lab.folder / "issued/svid.pem", lab.folder / "issued/key.pem")
    eu = lab.mesh.sites["eu"]

    async def check(cluster: str, domain: str, served_by: str) -> None:
        for tls in (
            lab.certificate(domain, ORDERS),
            lab.certificate(MESH, ORDERS),
            *[issued] * (domain == EU),
        ):
            status, seen = await lab.call(cluster, tls)
            assert (status, seen["backend"][:2]) == (200, served_by)
            assert seen["headers"]["x-gtm-caller"] == f"spiffe://{domain}{ORDERS}"
            assert served_by == cluster or seen["headers"]["x-gtm-source"] == cluster
        for tls in (lab.certificate(domain, OTHER), lab.certificate(MESH, OTHER), None):
            assert (await lab.call(cluster, tls, FORGED))[0] == 403

    await check("eu", EU, "eu")
    await check("us", US, "eu")
    eu.unhealthy.add("eu/shop/web/0")
    eu.refresh()
    try:
        await lab.settle()
        await check("eu", EU, "us")
    finally:
        eu.unhealthy.clear()


@pytest.mark.parametrize(
    ("action", "source", "orders", "other", "plaintext"),
    [
        ("ALLOW", "namespaces: [default]", [200, 200], [403, 403], [403, 403]),
        ("ALLOW", "serviceAccounts: [lab/other]", [403, 403], [200, 200], [403, 403]),
        ("ALLOW", "principals: ['*']", [200, 200], [200, 200], [403, 403]),
        ("ALLOW", "principals: [cluster.local/ns/lab/*]", [403, 403], [200, 200], [403, 403]),
        ("ALLOW", "trustDomains: [cluster.local]", [200, 200], [200, 200], [403, 403]),
        ("ALLOW", f"trustDomains: [{US}]", [403, 200], [403, 200], [403, 403]),
        ("ALLOW", f"principals: [{SPIRE}{ORDERS}]", [403, 200], [403, 403], [403, 403]),
        ("ALLOW", f"principals: [{US}/gtm/gateway/us]", [403, 200], [403, 200], [403, 200]),
        ("ALLOW", "principals: ['*/gtm/gateway/eu']", [200, 403], [200, 403], [200, 403]),
        ("DENY", "namespaces: [lab]", [200, 200], [403, 403], [200, 200]),
        ("DENY", "notNamespaces: [default]", [200, 200], [403, 403], [403, 403]),
        ("DENY", "notPrincipals: ['*']", [200, 200], [200, 200], [403, 403]),
    ],
)
async def test_each_source_condition_allows_or_denies_the_right_callers(
    lab: Lab, action: str, source: str, orders: list[int], other: list[int], plaintext: list[int]
) -> None:
    await lab.apply(lab.settings(), access(source, action))
    assert [await lab.statuses(path) for path in (ORDERS, OTHER, None)] == [orders, other, plaintext]


async def test_strict_denies_plaintext_callers_but_not_public_clients(lab: Lab) -> None:
    await lab.apply(lab.settings(), mtls("STRICT"))
    assert [await lab.statuses(path) for path in (OTHER, None)] == [[200, 200], [403, 403]]
    assert (await lab.call("us", side="public"))[0] == 200
    annotated = "metadata: {annotations: {gtm.internal/plaintext-ingress: 'true'}, "
    await lab.apply(
        lab.settings(), mtls("STRICT"), mtls("PERMISSIVE", "web").replace("metadata: {", annotated)
    )
    assert [await lab.statuses(path) for path in (OTHER, None)] == [[200, 200], [200, 200]]
    status, seen = await lab.call("eu", headers=FORGED | {"x-gtm-source": f"us;{ORDERS}"}, side="ingress")
    assert (status, seen["headers"].get("x-gtm-caller")) == (200, None)


async def test_without_enforcement_local_callers_pass_and_remote_callers_are_checked(lab: Lab) -> None:
    await lab.apply(lab.settings(enforce=False), access(ONLY_ORDERS), mtls("STRICT"))
    assert [await lab.statuses(path) for path in (ORDERS, OTHER, None)] == [
        [200, 200],
        [200, 403],
        [200, 403],
    ]


async def test_invalid_certificates_are_rejected(lab: Lab) -> None:
    await lab.apply(lab.settings())
    assert (await lab.call("us", lab.certificate(SPIRE, ORDERS)))[0] == 200
    invalid = {
        "another cluster's": lab.certificate(US, ORDERS),
        "another cluster's mesh": lab.certificate(SPIRE, ORDERS),
        "a partner's": lab.certificate(PARTNER, ORDERS),
        "from the wrong CA": lab.certificate(MESH, f"spiffe://{EU}{ORDERS}"),
        "expired": lab.certificate(EU, ORDERS, ends_s=-60),
        "two URI SANs": lab.certificate(EU, OTHER, ORDERS),
        "a gateway's": lab.certificate(MESH, "/gtm/gateway/us"),
        "none": ssl.create_default_context(cadata=lab.roots(EU)),
    }
    invalid["none"].check_hostname = False
    assert {name: (await lab.call("eu", tls))[0] for name, tls in invalid.items()} == dict.fromkeys(
        invalid, CLOSED
    )


async def test_forged_headers_never_reach_an_endpoint(lab: Lab) -> None:
    rewrite = f"headers: {{request: {{set: {{x-forwarded-client-cert: 'URI=spiffe://{US}{ORDERS}'}}}}}}"
    rule = networking(
        "VirtualService", f"hosts: [web], http: [{{{rewrite}, route: [{{destination: {{host: web}}}}]}}]"
    )
    await lab.apply(lab.settings(), rule)
    vouched = {"x-gtm-source": f"us;{ORDERS}"}
    for cluster, domain in (("eu", EU), ("us", US)):
        for side in ("egress", "public"):
            status, seen = await lab.call(cluster, headers=FORGED | vouched, side=side)
            assert (status, seen["headers"].get("x-gtm-caller")) == (200, None)
        _, seen = await lab.call(cluster, lab.certificate(domain, OTHER), FORGED | vouched)
        assert seen["headers"]["x-gtm-caller"] == f"spiffe://{domain}{OTHER}"
    for name in ("x-gtm-caller", "X-Gtm-Source"):
        _, findings = load_documents(rule.replace("x-forwarded-client-cert", name))
        assert [finding.severity for finding in findings] == ["error"]


async def test_a_gateway_without_workload_identity_cannot_relay_a_forged_caller(lab: Lab) -> None:
    """us has the configuration that an older manager builds. It forwards x-gtm-caller untouched."""
    await lab.apply(lab.settings(), access(ONLY_ORDERS))
    lab.mesh.sites["us"].publish(replace(lab.mesh.fleet, policies=()))
    await lab.settle()
    assert (await lab.call("us", headers=FORGED))[0] == 403
    assert (await lab.call("us", headers=FORGED | {"x-gtm-source": f"us;{ORDERS}"}, side="public"))[0] == 403


async def test_a_gateway_can_assert_callers_only_from_its_own_trust_domain(lab: Lab) -> None:
    callers = f"['spiffe://{PARTNER}/gtm/gateway/lab', 'spiffe://{PARTNER}{OTHER}']"
    inbound = f"[{{callers: {callers}, namespaces: [shop]}}]"
    spec = f"trustDomain: {PARTNER}, bundle: '{{\"keys\": []}}', inbound: {inbound}"
    partner = resource("gtm.internal/v1alpha1", "Federation", spec, namespace="null")

    async def claim(ca: str, path: str, source: str) -> int:
        sni = federated_server_name(ca) if ca == PARTNER else ""
        headers = FORGED | {"x-gtm-source": source}
        return (await lab.call("eu", lab.certificate(ca, path), headers, "ingress", sni))[0]

    await lab.apply(lab.settings(), partner, access(f"principals: [{EU}{ORDERS}, {PARTNER}{ORDERS}]"))
    assert await claim(PARTNER, "/gtm/gateway/lab", f"lab;{ORDERS}") == 200
    assert await claim(PARTNER, "/gtm/gateway/lab", f"lab;{OTHER}") == 403
    assert await claim(PARTNER, OTHER, f"lab;{ORDERS}") == 403
    for source in (f"us;{ORDERS}", f"eu;{ORDERS}", f"us;spiffe://{EU}{ORDERS}", f"spiffe://{EU}{ORDERS}"):
        assert await claim(US, "/gtm/gateway/us", source) == 403
    await lab.apply(lab.settings(), partner, access(ONLY_ORDERS))
    assert await claim(US, "/gtm/gateway/us", f"us;{ORDERS}") == 200
    assert await claim(PARTNER, "/gtm/gateway/lab", f"lab;{ORDERS}") == 403


@pytest.mark.parametrize(
    ("ca", "path", "names", "status"),
    [
        (MESH, "/ns/shop/sa/web", "[]", 200),
        (EU, "/ns/lab/sa/web", "[]", 503),
        (US, "/ns/shop/sa/web", "[]", 503),
        (EU, "/ns/lab/sa/web", "['spiffe://cluster.local/ns/lab/sa/web']", 200),
        (EU, "/ns/shop/sa/web", "['spiffe://cluster.local/ns/lab/sa/web']", 503),
    ],
)
async def test_istio_mutual_verifies_the_endpoint(
    lab: Lab, ca: str, path: str, names: str, status: int
) -> None:
    eu = lab.mesh.sites["eu"]
    endpoint = await Backend("mutual").start(eu.address, tls=lab.certificate(ca, path, server=True))
    plain, eu.backends["shop/web"] = eu.backends["shop/web"], [endpoint]
    tls = f"host: web, trafficPolicy: {{tls: {{mode: ISTIO_MUTUAL, subjectAltNames: {names}}}}}"
    try:
        await lab.apply(lab.settings(), networking("DestinationRule", tls))
        assert await lab.statuses(ORDERS) == [status, status]
    finally:
        eu.backends["shop/web"] = plain
        await endpoint.close()


@pytest.mark.parametrize(
    ("policy", "is_open"),
    [
        (access(ONLY_ORDERS, app="db"), False),
        (access("namespaces: [lab]", "DENY", "db"), False),
        (mtls("STRICT", "db"), False),
        (access(f"principals: [{EU}/gtm/gateway/eu]", app="db"), True),
    ],
    ids=["allow", "deny", "strict", "gateway"],
)
async def test_tcp_services_fail_closed_under_enforcement(lab: Lab, policy: str, is_open: bool) -> None:
    alias = networking("VirtualService", "hosts: [alias], tcp: [{route: [{destination: {host: db}}]}]")
    for enforce, expected in ((False, True), (True, is_open)):
        await lab.apply(lab.settings(enforce=enforce), alias, policy)

        async def as_expected(expected: bool = expected) -> bool:
            return [await lab.greets("db"), await lab.greets("alias")] == [expected, expected]

        await eventually(as_expected, f"connections are {'accepted' if expected else 'closed'}")
