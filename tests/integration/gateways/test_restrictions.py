# SPDX-License-Identifier: Apache-2.0
"""Real gateways never send plaintext against a TLS rule, and obey a Gateway's and a route's restrictions."""

import asyncio
import ssl
from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from pathlib import Path

import aiohttp
import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.serialization import Encoding, load_pem_private_key

from gtm.identity.ca.operations import init_trust_domain
from gtm.policy.load import load_documents
from gtm.xds.nack.recovery import reverted_resources
from tests.integration.gateways.mesh import Mesh, apply, ask, running_mesh
from tests.support.envoy import Backend, eventually
from tests.support.gateway_world import route, service_document
from tests.support.pki import LabPki, Leaf, forge
from tests.support.ports import free_port
from tests.support.tcp_backend import answers

pytestmark = pytest.mark.integration

HOST = "api.example.org"
SECRET = "Bearer do-not-leak"
SIMPLE = "tls: {mode: SIMPLE}"
MESH_TLS = "tls: {mode: ISTIO_MUTUAL}"
MISSING_FILE = "tls: {mode: SIMPLE, caCertificates: /no/such/ca.pem}"
SELECTOR = "workloadSelector: {matchLabels: {app: a}}"


def istio(kind: str, spec: str, name: str = "a", namespace: str = "shop") -> str:
    metadata = f"metadata: {{namespace: {namespace}, name: {name}}}"
    return f"---\napiVersion: networking.istio.io/v1\nkind: {kind}\n{metadata}\nspec: {{{spec}}}\n"


def entry(port: int) -> str:
    ports = f"[{{number: 80, name: http, protocol: HTTP, targetPort: {port}}}]"
    endpoints = "resolution: STATIC, endpoints: [{address: 127.0.0.1}]"
    return istio("ServiceEntry", f"hosts: [{HOST}], ports: {ports}, {endpoints}")


def rule(spec: str, host: str = HOST, **metadata: str) -> str:
    return istio("DestinationRule", f"host: '{host}', {spec}", **metadata)


TO_SUBSET = istio(
    "VirtualService", f"hosts: [{HOST}], http: [{{route: [{{destination: {{host: {HOST}, subset: v1}}}}]}}]"
)


@dataclass
class Recorder:
    """A plaintext server that keeps the first bytes of each connection."""

    port: int = 0
    received: list[bytes] = field(default_factory=list)

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.received.append(await reader.read(65536))
        writer.write(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\nconnection: close\r\n\r\n")
        writer.close()


@pytest.fixture
async def recorder() -> AsyncIterator[Recorder]:
    found = Recorder()
    async with await asyncio.start_server(found.serve, "127.0.0.1", 0) as server:
        found.port = server.sockets[0].getsockname()[1]
        yield found


@pytest.fixture
async def gateways(tmp_path: Path, pki: LabPki) -> AsyncIterator[Mesh]:
    """Two clusters with shop/web. Only us has TLS on its public listener."""
    init_trust_domain(tmp_path / "ca", "outside.test")
    keys = forge(tmp_path / "ca", Leaf(dns_names=("web.example.com", HOST)))
    (tmp_path / "pair.pem").write_bytes(b"".join(keys))
    services = (service_document("shop/web", hosts=["web.example.com", "open.example.com"]),)
    routes = {"shop/web": (route("eu", {"eu": 100}), route("us", {"us": 100}))}
    async with running_mesh(tmp_path, pki, ["eu", "us"], services, routes, 1, {"us": keys}) as found:
        yield found


async def status(mesh: Mesh, session: aiohttp.ClientSession, host: str = HOST) -> int:
    return (await ask(session, mesh.sites["eu"], host=host, headers={"authorization": SECRET}))[0]


async def until_status(mesh: Mesh, session: aiohttp.ClientSession, wanted: int, host: str = HOST) -> None:
    async def has_status() -> bool:
        return await status(mesh, session, host) == wanted

    await eventually(has_status, f"{host} responds with {wanted}")


async def test_an_external_host_gets_no_plaintext_against_a_tls_rule(
    gateways: Mesh, session: aiohttp.ClientSession, recorder: Recorder
) -> None:
    for rules in (
        rule(f"trafficPolicy: {{{MESH_TLS}}}"),
        rule(f"trafficPolicy: {{{MESH_TLS}}}", "*", namespace="istio-system"),
        rule(f"trafficPolicy: {{portLevelSettings: [{{port: {{number: 80}}, {MESH_TLS}}}]}}"),
        rule(f"subsets: [{{name: v1, trafficPolicy: {{{MESH_TLS}}}}}]") + TO_SUBSET,
        rule(f"{SELECTOR}, trafficPolicy: {{{SIMPLE}}}"),
        rule(f"{SELECTOR}, trafficPolicy: {{{SIMPLE}}}")
        + rule("subsets: [{name: v1}]", name="b")
        + TO_SUBSET,
        rule(f"trafficPolicy: {{{SIMPLE}}}", namespace="bank"),
        rule(f"trafficPolicy: {{{MISSING_FILE}}}"),
        rule(f"subsets: [{{name: v1, trafficPolicy: {{{MISSING_FILE}}}}}]") + TO_SUBSET,
    ):
        await apply(gateways, entry(recorder.port))
        await until_status(gateways, session, 200)
        assert SECRET.encode() in recorder.received[-1]
        await apply(gateways, entry(recorder.port) + rules)
        await until_status(gateways, session, 503)
        recorder.received.clear()
        assert await status(gateways, session) == 503
        assert {data[:1] for data in recorder.received} <= {b"\x16", b""}, rules
        assert await status(gateways, session, "web.shop.global") == 200


async def test_a_tls_rule_applies_to_a_host_below_a_wildcard_entry(
    gateways: Mesh, session: aiohttp.ClientSession, recorder: Recorder
) -> None:
    wildcard = entry(recorder.port).replace(HOST, "'*.example.org'")
    await apply(gateways, wildcard)
    await until_status(gateways, session, 200)
    for rules in (
        rule(f"trafficPolicy: {{{SIMPLE}}}"),
        rule(f"trafficPolicy: {{{MESH_TLS}}}", namespace="bank"),
    ):
        await apply(gateways, wildcard + rules)
        await until_status(gateways, session, 503)
        recorder.received.clear()
        assert await status(gateways, session) == 503
        assert {data[:1] for data in recorder.received} <= {b"\x16", b""}, rules
        assert await status(gateways, session, "other.example.org") == 200


async def test_a_missing_file_closes_plaintext_but_keeps_working_tls(
    gateways: Mesh, session: aiohttp.ClientSession, tmp_path: Path
) -> None:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "pair.pem")
    server = await Backend("secure").start(tls=context)
    working = "tls: {mode: SIMPLE, insecureSkipVerify: true}"
    eu = await apply(gateways, entry(server.port) + rule(f"trafficPolicy: {{{working}}}"))
    await until_status(gateways, session, 200)
    broken = f"trafficPolicy: {{{MISSING_FILE}}}"
    documents, _ = load_documents(entry(server.port) + rule(broken) + rule(broken, "web", name="web"))
    gateways.publish(policies=tuple(documents))
    await until_status(gateways, session, 503, "web.shop.global")
    assert await status(gateways, session) == 200
    assert any("/no/such/ca.pem" in message for message in reverted_resources(eu.memory).values())
    await apply(gateways, entry(server.port))
    await until_status(gateways, session, 200, "web.shop.global")
    await server.close()


def certificate_and_crl(authority: Path, *revoked_serials: int) -> bytes:
    certificate, now = authority.with_suffix(".pem").read_bytes(), datetime.now(UTC)
    entries = [x509.RevokedCertificateBuilder(serial, now).build() for serial in revoked_serials]
    issuer = x509.load_pem_x509_certificate(certificate).subject
    builder = x509.CertificateRevocationListBuilder(
        issuer, now - timedelta(hours=1), now + timedelta(days=1), [], entries
    )
    key = load_pem_private_key(authority.with_suffix(".key").read_bytes(), None)
    return certificate + builder.sign(key, hashes.SHA256()).public_bytes(Encoding.PEM)


async def test_crls_in_the_ca_file_replace_the_rejected_field(
    gateways: Mesh, session: aiohttp.ClientSession, tmp_path: Path
) -> None:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "pair.pem")
    server = await Backend("secure").start(tls=context)
    serial = x509.load_pem_x509_certificate((tmp_path / "pair.pem").read_bytes()).serial_number
    for revoked, expected in (((), 200), ((serial,), 503)):
        file, authority = tmp_path / f"{expected}.pem", tmp_path / "ca"
        file.write_bytes(
            certificate_and_crl(authority / "root")
            + certificate_and_crl(authority / "intermediate", *revoked)
        )
        await apply(
            gateways,
            entry(server.port) + rule(f"trafficPolicy: {{tls: {{mode: SIMPLE, caCertificates: {file}}}}}"),
        )
        await until_status(gateways, session, expected)
    await server.close()


async def test_the_public_listener_obeys_the_restrictions_of_a_gateway(
    gateways: Mesh, session: aiohttp.ClientSession
) -> None:
    async def public_status(cluster: str, host: str) -> int:
        site, scheme = gateways.sites[cluster], "https" if cluster == "us" else "http"
        url = f"{scheme}://{site.address}:{site.ports['public']}/"
        headers = {"host": host, "x-forwarded-proto": "https"}
        async with session.get(url, headers=headers, ssl=False, allow_redirects=False) as response:
            return response.status

    hosts = "hosts: [web.example.com, '*.apps.example.com']"
    routes = istio(
        "VirtualService", f"{hosts}, gateways: [a], http: [{{route: [{{destination: {{host: web}}}}]}}]"
    )
    http, https = (
        f"{hosts}, port: {{number: {port}}}" for port in ("80, protocol: HTTP", "443, protocol: HTTPS")
    )
    for servers, plaintext, tls in (
        (f"{{{http}}}, {{{https}, {SIMPLE}}}", 200, 200),
        (f"{{{http}, tls: {{httpsRedirect: true}}}}, {{{https}, {SIMPLE}}}", 301, 200),
        (f"{{{https}, tls: {{mode: SIMPLE, credentialName: a}}}}", 403, 200),
        (f"{{{https}, {MESH_TLS}}}", 403, 403),
        (f"{{{https}, {SIMPLE}}}, {{hosts: ['*'], port: {{number: 22, protocol: TCP}}}}", 403, 200),
    ):
        await apply(gateways, istio("Gateway", f"servers: [{servers}]") + routes)
        for host in ("web.example.com", "WEB.example.com:80", "a.apps.example.com"):
            assert [await public_status(cluster, host) for cluster in ("eu", "us")] == [plaintext, tls], (
                servers
            )
        assert await public_status("eu", "open.example.com") == 200
        assert await status(gateways, session, "web.shop.global") == 200


async def test_a_route_that_denies_callers_by_label_denies_all_internal_callers_of_its_paths(
    gateways: Mesh, session: aiohttp.ClientSession
) -> None:
    denial = "{match: [{uri: {prefix: /admin}, sourceLabels: {app: a}}], directResponse: {status: 403}}"
    spec = f"hosts: [web.example.com], http: [{denial}, {{route: [{{destination: {{host: web}}}}]}}]"
    eu = await apply(gateways, istio("VirtualService", spec))
    calls = (("egress", "/admin"), ("egress", "/"), ("public", "/admin"))
    statuses = [
        (await ask(session, eu, side=side, host="web.example.com", path=path))[0] for side, path in calls
    ]
    assert statuses == [403, 200, 200]


async def test_a_gateway_restriction_closes_its_tcp_and_tls_routes(tmp_path: Path, pki: LabPki) -> None:
    init_trust_domain(tmp_path / "ca", "outside.test")
    (tmp_path / "pair.pem").write_bytes(b"".join(forge(tmp_path / "ca", Leaf(dns_names=(HOST,)))))
    server, client = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    server.load_cert_chain(tmp_path / "pair.pem")
    client.check_hostname, client.verify_mode = False, ssl.CERT_NONE
    port = free_port("127.0.61.1")
    services = (
        service_document("shop/db", ["db.test"], protocol="TCP", port=port, request=None),
        service_document("shop/vault", ["vault.test", "open.test"], protocol="TLS", port=443, request=None),
    )
    to_vault = "match: [{sniHosts: [vault.test]}], route: [{destination: {host: vault}}]"
    routes = istio("VirtualService", f"hosts: [vault.test], gateways: [a], tls: [{{{to_vault}}}]") + istio(
        "VirtualService", "hosts: [db.test], gateways: [a], tcp: [{route: [{destination: {host: db}}]}]", "b"
    )
    plan = {str(service.service): (route("eu", {"eu": 100}),) for service in services}
    async with running_mesh(tmp_path, pki, ["eu"], services, plan, 1, tls=server) as mesh:
        eu = mesh.sites["eu"]
        names = (("public", "vault.test"), ("public", "open.test"), ("egress", "vault.shop.global"))
        for tcp, tls, expected in (
            ("TCP}", "", [True, True, True, True]),
            ("TCP}, bind: 10.0.0.1", "", [False, True, True, True]),
            ("TCP}", "bind: 10.0.0.1", [True, False, True, True]),
            (f"TLS}}, {SIMPLE}", "", [False, True, True, True]),
        ):
            servers = (
                f"{{hosts: ['*'], port: {{number: {port}, protocol: {tcp}}}, "
                f"{{hosts: ['*'], port: {{number: 443, protocol: TLS}}, tls: {{mode: PASSTHROUGH}}, {tls}}}, "
                "{hosts: ['*'], port: {number: 80, protocol: HTTP}}"
            )
            await apply(mesh, istio("Gateway", f"servers: [{servers}]") + routes)
            backends = [await answers(eu.address, port)]
            backends += [await answers(eu.address, eu.ports[side], client, name) for side, name in names]
            assert list(map(bool, backends)) == expected, servers
