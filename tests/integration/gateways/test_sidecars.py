# SPDX-License-Identifier: Apache-2.0
"""Sidecars as real Envoys, from `gtm xds bootstrap --sidecar`, beside one cluster's gateway and agent."""

import asyncio
import base64
import contextlib
import hashlib
import hmac
import json
import ssl
from functools import partial
from types import SimpleNamespace

import aiohttp
import grpc
import pytest
import pytest_asyncio
from envoy.config.core.v3 import base_pb2
from envoy.service.discovery.v3 import ads_pb2_grpc, discovery_pb2
from prometheus_client import CollectorRegistry
from typer.testing import CliRunner
from yarl import URL

from gtm.cli.app import app
from gtm.identity.ca.authority import Authority, write_identity
from gtm.identity.key_files import replace_files_atomically
from gtm.identity.spiffe_id import SpiffeId
from gtm.xds.resource import LISTENER, SECRET
from gtm.xds.resources.names import CONNECTS_BEFORE_HANDSHAKE
from gtm.xds.sidecar.node import CREDENTIAL_HEADER
from gtm.xds.snapshot import build_snapshot
from gtm_agent.sidecar_settings import SidecarSettings
from gtm_agent.sidecars.server import SidecarXdsServer
from tests.integration.gateways.mesh import apply, running_mesh
from tests.support.envoy import Backend, Envoy, eventually
from tests.support.forged_headers import OUTPUTS, assert_nothing_forged, environ_of, wsgi_server
from tests.support.gateway_world import route, service_document
from tests.support.pki import cluster_trust_domain
from tests.support.ports import free_port
from tests.support.skips import not_applicable
from tests.support.tcp_backend import answers
from tests.support.tls_clients import without_certificate

pytestmark = [pytest.mark.integration, pytest.mark.asyncio(loop_scope="module")]

HERE, MESH, DOMAIN = "127.0.61.9", "workloads.test", cluster_trust_domain("eu")
ORDERS = f"spiffe://{DOMAIN}/ns/shop/sa/orders"
ACCOUNTS = {"web": "shop", "orders": "shop", "catalog": "shop", "outsider": "other"}
MANIFESTS = """
apiVersion: gtm.internal/v1alpha1
kind: WorkloadIdentity
metadata: {name: default}
spec: {enforce: ENFORCE, meshes: [{trustDomain: workloads.test, trustBundle: BUNDLE}]}
---
apiVersion: networking.istio.io/v1
kind: Sidecar
metadata: {namespace: shop, name: web}
spec:
  workloadSelector: {labels: {app: web}}
  ingress:
    - {port: {number: HTTP_PORT, protocol: HTTP}, defaultEndpoint: "127.0.0.1:APPLICATION"}
    - {port: {number: TCP_PORT, protocol: TCP}, defaultEndpoint: "127.0.0.1:APPLICATION"}
---
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {namespace: shop, name: web}
spec: {host: web, trafficPolicy: {tls: {mode: ISTIO_MUTUAL}}}
---
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {namespace: shop, name: web}
spec:
  rules:
    - from: [{source: {principals: [cluster.local/ns/shop/sa/orders]}}]
    - to: [{operation: {paths: [/public]}}]
    - from: [{source: {remoteIpBlocks: [192.0.2.0/24]}}]
      to: [{operation: {paths: [/office]}}]
    - from: [{source: {requestPrincipals: [issuer/alice]}}]
      to: [{operation: {paths: [/account]}}]
---
apiVersion: security.istio.io/v1
kind: RequestAuthentication
metadata: {namespace: shop, name: web}
spec:
  jwtRules:
    - issuer: issuer
      jwks: '{"keys": [{"kty": "oct", "alg": "HS256", "k": "a2V5a2V5a2V5a2V5a2V5a2V5a2V5a2V5a2V5a2V5a2V5"}]}'
"""
ALLOW_ADDRESSES = """---
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {namespace: shop, name: addresses}
spec: {rules: [{from: [{source: {ipBlocks: %s}}]}]}
"""
STRICT = """---
apiVersion: security.istio.io/v1
kind: PeerAuthentication
metadata: {namespace: shop, name: default}
spec: {mtls: {mode: STRICT}}
"""


class Cluster:
    """`enforce` is off, so the gateway admits every local caller and only a sidecar checks identities."""

    def __init__(self, folder, pki, mesh, application):
        self.folder, self.pki, self.mesh, self.application = folder, pki, mesh, application
        self.site = mesh.sites["eu"]
        self.ca = Authority.create(folder / "ca", MESH)
        self.http, self.tcp, self.xds = (free_port(HERE) for _ in range(3))
        self.tokens = {name: f"token-of-{name}" for name in ACCOUNTS}
        self.envoys, self.proxies, self.agent = {}, {}, None
        self.site.backends["shop/web"].append(SimpleNamespace(name="web", address=HERE, port=self.http))

    async def apply(self, more="", *, enforce=False):
        text = MANIFESTS.replace("ENFORCE", json.dumps(enforce)) + more
        for name, value in (
            ("HTTP_PORT", self.http),
            ("TCP_PORT", self.tcp),
            ("APPLICATION", self.application.port),
        ):
            text = text.replace(name, str(value))
        await apply(self.mesh, text.replace("BUNDLE", json.dumps(self.ca.bundle().pem().decode())))
        self.assignment = build_snapshot(self.mesh.fleet.world(), self.mesh.fleet.plan(), "eu")

    async def restart_agent(self, ttl="24h"):
        await self.stop_agent()
        workloads = [
            {
                "namespace": ACCOUNTS[name],
                "service_account": name,
                "token_sha256": hashlib.sha256(token.encode()).hexdigest(),
            }
            for name, token in self.tokens.items()
        ]
        settings = SidecarSettings.model_validate(
            {
                "listen": f"{HERE}:{self.xds}",
                "ca": self.ca.directory,
                "certificate_ttl": ttl,
                "workloads": workloads,
            }
        )
        own = self.pki.cluster_agent("eu")
        # Nothing listens at the second address, as after the loss of a gateway.
        gateways = {(self.site.address, self.site.ports["egress"]), (HERE, free_port(HERE))}
        self.registry, discovered = CollectorRegistry(), asyncio.Event()
        identities = SimpleNamespace(cluster=own, in_use=[own])
        server = SidecarXdsServer(settings, "eu", identities, None, lambda: gateways, self.registry)
        discovered.set()
        self.agent = asyncio.create_task(server.run(lambda: self.assignment, discovered))

    async def stop_agent(self):
        if self.agent:
            self.agent.cancel()
            await asyncio.gather(self.agent, return_exceptions=True)

    def write_token(self, name):
        """Replace the token as a kubelet does."""
        (self.folder / name / "token").mkdir(parents=True, exist_ok=True)
        replace_files_atomically(self.folder / name / "token", {"token": (self.tokens[name].encode(), 0o600)})

    async def start_sidecar(self, name):
        folder, admin = self.folder / name, f"{HERE}:{free_port(HERE)}"
        self.proxies[name] = f"{HERE}:{free_port(HERE)}"
        self.write_token(name)
        options = {
            "cluster": "eu",
            "trust-domain": DOMAIN,
            "agent": f"{HERE}:{self.xds}",
            "admin": admin,
            "bundle": self.pki.gateway("eu").bundle_path,
            "workload-token": folder / "token" / "token",
            "secrets": f"../{name}",  # relative, as in the pod template
            "service": name,
            "inbound": HERE,
            "memory-limit": "256Mi",
            "outbound": self.proxies[name],
        }
        arguments = ["xds", "bootstrap", "--sidecar", *(f"--{key}={value}" for key, value in options.items())]
        with contextlib.chdir(folder):  # Envoy runs there too
            result = CliRunner().invoke(app, arguments)
        assert result.exit_code == 0, result.output
        self.envoys[name] = await Envoy.start(folder, result.stdout, admin, "--drain-time-s", "1")

    async def call(self, caller, path="/", headers=None):
        """Call shop/web through the caller's sidecar and the gateway."""
        return await get(
            f"http://web.shop.global{path}", proxy=f"http://{self.proxies[caller]}", headers=headers
        )

    def certificate(self, account, ca=None):
        folder, ca = self.folder / "direct" / account, ca or self.ca
        write_identity(folder, ca.issue(SpiffeId(ca.trust_domain, f"/ns/shop/sa/{account}")))
        context = ssl.create_default_context(cadata=self.ca.bundle().pem().decode())
        context.check_hostname = False
        context.load_cert_chain(folder / "svid.pem", folder / "key.pem")
        return context

    def issued(self):
        return (
            self.registry.get_sample_value("gtm_agent_sidecar_certificates_total", {"result": "issued"}) or 0
        )

    async def discover(self, token, type_url, names=(), **metadata):
        """Return the names of the resources that the agent sends to the holder of a token."""
        credentials = grpc.ssl_channel_credentials(self.pki.gateway("eu").bundle_path.read_bytes())
        options = [("grpc.ssl_target_name_override", "agent.gtm.internal")]
        async with grpc.aio.secure_channel(f"{HERE}:{self.xds}", credentials, options) as channel:
            node = base_pb2.Node(id="eu-1")
            node.metadata.update(metadata)
            request = discovery_pb2.DeltaDiscoveryRequest(
                node=node, type_url=type_url, resource_names_subscribe=names
            )
            stub = ads_pb2_grpc.AggregatedDiscoveryServiceStub(channel)
            call = stub.DeltaAggregatedResources(metadata=[(CREDENTIAL_HEADER, token)])
            with contextlib.suppress(asyncio.InvalidStateError):
                await call.write(request)
            return {each.name for each in (await call.read()).resources if each.resource.value}


async def get(url, **options):
    """Return the status and the headers that the application saw, or (0, {}) if the connection is closed."""
    try:
        async with aiohttp.ClientSession() as session, session.get(url, **options) as response:
            return response.status, (await response.json())["headers"] if response.status == 200 else {}
    except aiohttp.ClientError:
        return 0, {}


async def until_status(status, request):
    async def matches():
        return (await request())[0] == status

    await eventually(matches, f"status {status}")


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def cluster(tmp_path_factory, pki):
    folder, routes = tmp_path_factory.mktemp("sidecars"), {"shop/web": (route("eu", {"eu": 100}),)}
    async with running_mesh(folder, pki, ["eu"], (service_document("shop/web"),), routes, backends=0) as mesh:
        made = Cluster(folder, pki, mesh, await Backend("web").start())
        try:
            await made.apply()
            await made.restart_agent()
            for name in ("web", "orders", "catalog"):
                await made.start_sidecar(name)
            for name in ("orders", "catalog"):
                await until_status(200, lambda name=name: made.call(name, "/public"))
            yield made
            for envoy in made.envoys.values():
                assert not any((await envoy.counters("update_rejected")).values())
        finally:
            for envoy in made.envoys.values():
                await envoy.kill()
            await made.stop_agent()
            await made.application.close()
            mesh.sites["eu"].backends.clear()


async def test_the_allowed_workload_passes_and_the_application_sees_its_identity(cluster):
    for _ in range(10):
        status, seen = await cluster.call("orders")
        assert (status, seen["x-gtm-caller"], seen["host"]) == (200, ORDERS, "web.shop.global")
        assert "x-gtm-peer" not in seen


HANGING = """---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {namespace: shop, name: web}
spec:
  hosts: [web]
  http:
    - match: [{uri: {exact: /hang}}]
      fault: {delay: {fixedDelay: 600s, percentage: {value: 100}}}
      route: [{destination: {host: web}}]
    - route: [{destination: {host: web}}]
"""


async def test_cancelled_calls_do_not_close_the_connection_to_the_gateway(cluster):
    await cluster.apply(HANGING)
    gateway, (host, port) = cluster.site.envoy, cluster.proxies["catalog"].split(":")

    async def counter(name):
        return sum((await gateway.counters(f"^http.egress.*{name}$")).values())

    async def start_calls(count):
        expected = await counter("delays_injected") + count
        writers = [(await asyncio.open_connection(host, port))[1] for _ in range(count)]
        for writer in writers:
            writer.write(b"GET /hang HTTP/1.1\r\nhost: web.shop.global\r\n\r\n")

        async def arrived():
            # A stalled machine can fail a connection to the gateway, and with it some of the calls.
            failed = await cluster.envoys["catalog"].counters("^http.outbound.downstream_rq_5xx$")
            return await counter("delays_injected") + sum(failed.values()) >= expected

        await eventually(arrived, "the calls reached the gateway")
        return writers

    for _ in range(14):
        for writer in await start_calls(50):
            writer.close()
    assert await counter("too_many_premature_resets") == 0
    await cluster.apply()
    await until_status(200, lambda: cluster.call("catalog", "/public"))


async def test_an_offer_to_upgrade_to_tls_is_ignored(cluster):
    status, seen = await cluster.call("orders", headers={"connection": "Upgrade", "upgrade": "TLS/1.2"})
    assert (status, "upgrade" in seen) == (200, False)


async def test_another_workload_gets_403_even_with_a_forged_header(cluster):
    assert (await cluster.call("catalog"))[0] == 403
    assert (await cluster.call("catalog", headers={"x-gtm-caller": ORDERS}))[0] == 403


@pytest.mark.parametrize(("port", "denied"), [("http", 403), ("tcp", 0)])
async def test_direct_callers_are_judged_by_their_certificates(cluster, port, denied):
    address = f"{HERE}:{getattr(cluster, port)}"
    forged = {"x-gtm-caller": ORDERS, "x-gtm-peer": f"peer=spiffe://{DOMAIN}/gtm/gateway/eu"}
    assert (await get(f"https://{address}/", ssl=cluster.certificate("orders")))[0] == 200
    assert (await get(f"https://{address}/", ssl=cluster.certificate("catalog"), headers=forged))[0] == denied
    assert (await get(f"http://{address}/", headers=forged))[0] == denied
    foreign = cluster.certificate("orders", cluster.pki.clusters["us"])
    assert (await get(f"https://{address}/", ssl=foreign))[0] == 0


async def test_a_failed_handshake_causes_no_connection_to_the_application(cluster):
    if CONNECTS_BEFORE_HANDSHAKE in cluster.site.extensions:
        pytest.skip(not_applicable("needs Envoy 1.37"))

    async def connections():
        counters = await cluster.envoys["web"].counters(rf"inbound.{cluster.tcp}\.upstream_cx_total$")
        return sum(counters.values())

    before = await connections()
    for _ in range(20):
        assert await answers(HERE, cluster.tcp, without_certificate(), "web") == ""
    assert (await get(f"https://{HERE}:{cluster.tcp}/", ssl=cluster.certificate("orders")))[0] == 200
    assert await connections() == before + 1


async def test_a_policy_edit_ends_only_the_forbidden_tcp_session(cluster):
    async def allow(*addresses):
        await cluster.apply(ALLOW_ADDRESSES % json.dumps(addresses))

    async def is_served(reader, writer):
        writer.write(b"HEAD / HTTP/1.1\r\nhost: web\r\n\r\n")
        with contextlib.suppress(ConnectionError, asyncio.IncompleteReadError):
            return b" 200 " in await reader.readuntil(b"\r\n\r\n")
        return False

    async def connect(source):
        sessions[source] = await asyncio.open_connection(HERE, cluster.tcp, local_addr=(source, 0))
        stack.callback(sessions[source][1].close)
        return await is_served(*sessions[source])

    sessions = {}
    with contextlib.ExitStack() as stack:
        await allow("127.0.0.8", "127.0.0.9")
        await eventually(lambda: connect("127.0.0.8"), "the policy admits the address")
        assert await connect("127.0.0.9")
        await allow("127.0.0.8", "10.0.0.0/16")
        assert await asyncio.wait_for(sessions["127.0.0.9"][0].read(), 90) == b""
        assert await is_served(*sessions["127.0.0.8"])
    await cluster.apply()


async def test_a_plaintext_caller_has_no_identity_and_cannot_forge_its_address(cluster):
    base = f"http://{HERE}:{cluster.http}"
    status, seen = await get(f"{base}/public", headers={"x-gtm-caller": ORDERS})
    assert (status, seen.get("x-gtm-caller")) == (200, None)
    assert (await get(f"{base}/public/../secret"))[0] == 403
    assert (await get(f"{base}/office", headers={"x-forwarded-for": "192.0.2.1"}))[0] == 403


def alices_token():
    def encode(data):
        return base64.urlsafe_b64encode(data).rstrip(b"=")

    signed = encode(b'{"alg":"HS256"}') + b"." + encode(b'{"iss":"issuer","sub":"alice"}')
    return (signed + b"." + encode(hmac.digest(b"key" * 11, signed, "sha256"))).decode()


async def test_a_wsgi_application_reads_no_forged_header(cluster, monkeypatch):
    async def direct(headers, **tls):
        connection = await asyncio.open_connection(HERE, cluster.http, **tls)
        return await environ_of(connection, "web.shop.global", headers, "/public")

    async def through_gateway(headers):
        connection = await asyncio.open_connection(*cluster.proxies["orders"].split(":"))
        return await environ_of(connection, "web.shop.global", headers, "/public")

    async def has_claims():
        with contextlib.suppress(
            ValueError, IndexError, ConnectionError
        ):  # the former application or listener
            return all(
                "HTTP_X_SUBJECT" in str(seen) for seen in [await direct(token), await through_gateway(token)]
            )

    token = [("authorization", f"Bearer {alices_token()}")]
    outputs = "".join(f"      {field}: {json.dumps(value)}\n" for field, value in OUTPUTS.items())
    try:
        with wsgi_server() as port, monkeypatch.context() as patch:
            patch.setattr(cluster.application, "port", port)
            await cluster.apply(outputs)
            await eventually(has_claims, "the sidecar has the new application and rule")
            with_certificate = partial(direct, ssl=cluster.certificate("orders"))
            for send, caller in ((direct, None), (with_certificate, ORDERS), (through_gateway, ORDERS)):
                assert (await assert_nothing_forged(send)).get("HTTP_X_GTM_CALLER") == caller
                seen = await assert_nothing_forged(send, token)
                assert seen["HTTP_X_SUBJECT"] == seen["HTTP_USER_NAME"] == "alice"
                assert ("HTTP_X_GTM_SOURCE" in seen) == (send is through_gateway)
                assert ("HTTP_X_ENVOY_EXTERNAL_ADDRESS" in seen) == (send is through_gateway)
    finally:
        await cluster.apply()
    await until_status(200, lambda: cluster.call("orders"))


async def test_the_application_gets_the_token_unless_the_rule_removes_it(cluster):
    headers = {"authorization": f"Bearer {alices_token()}"}

    async def has_token(wanted):
        direct = await get(f"http://{HERE}:{cluster.http}/account", headers=headers)
        responses = (direct, await cluster.call("orders", headers=headers))
        return all(status == 200 and ("authorization" in seen) == wanted for status, seen in responses)

    try:
        await cluster.apply("      forwardOriginalToken: false\n")
        await eventually(lambda: has_token(False), "the token is removed")
    finally:
        await cluster.apply()
    await eventually(lambda: has_token(True), "the token is forwarded")


DENY_ADMIN = """---
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {namespace: shop, name: admin}
spec: {action: DENY, rules: [{to: [{operation: {paths: [/admin*]}}]}]}
"""


async def test_a_path_rule_holds_for_each_spelling_of_a_direct_caller(cluster):
    def call(path):
        url = URL(f"https://{HERE}:{cluster.http}{path}", encoded=True)
        return get(url, ssl=cluster.certificate("orders"))

    try:
        await cluster.apply(DENY_ADMIN)
        await until_status(403, lambda: call("/admin"))
        paths = ("/a%2fb", "//admin", "/%5Cadmin", "/a/..%2fadmin")
        assert [(await call(path))[0] for path in paths] == [200, 403, 403, 403]
    finally:
        await cluster.apply()


async def test_jwt_rules_apply_to_direct_callers_and_to_callers_through_the_gateway(cluster):
    headers, url = {"authorization": f"Bearer {alices_token()}"}, f"http://{HERE}:{cluster.http}/account"
    assert [(await get(url, headers=each))[0] for each in (headers, {})] == [200, 403]
    # Without `enforce`, the gateway admits everyone by the first rule, so the sidecar fails closed.
    assert [(await cluster.call("catalog", "/account", each))[0] for each in (headers, {})] == [403, 403]
    await cluster.apply(enforce=True)
    try:
        await until_status(200, lambda: cluster.call("catalog", "/account", headers))
        assert (await cluster.call("catalog", "/account"))[0] == 403
        assert (await cluster.call("orders"))[0] == 200
    finally:
        await cluster.apply()


async def test_strict_closes_plaintext_connections_and_keeps_mutual_tls(cluster):
    url = f"http://{HERE}:{cluster.http}/public"
    await cluster.apply(STRICT)
    try:
        await until_status(0, lambda: get(url))
        await until_status(200, lambda: cluster.call("orders"))
    finally:
        await cluster.apply()
        await until_status(200, lambda: get(url))


async def test_a_token_yields_nothing_of_a_gateway_or_another_namespace(cluster):
    token = cluster.tokens["outsider"]
    wanted = ["gateway:certificate", "public:certificate", "workload:certificate"]
    assert await cluster.discover(token, SECRET, wanted) == {"workload:certificate"}
    assert await cluster.discover(token, LISTENER, service="web") == {"outbound"}
    assert f"inbound|{cluster.http}" in await cluster.discover(cluster.tokens["web"], LISTENER, service="web")


@pytest.mark.parametrize(
    ("token", "metadata", "code"),
    [
        ("", {}, "PERMISSION_DENIED"),
        ("token-of-nobody", {}, "PERMISSION_DENIED"),
        ("token-of-outsider", {"service": "shop/web"}, "INVALID_ARGUMENT"),
        ("token-of-outsider", {"outbound": "0.0.0.0:15001"}, "INVALID_ARGUMENT"),
    ],
)
async def test_bad_tokens_and_options_are_rejected(cluster, token, metadata, code):
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await cluster.discover(token, LISTENER, **metadata)
    assert caught.value.code().name == code


async def test_no_request_fails_through_an_outage_a_new_token_and_a_renewal(cluster):
    async def serials():
        contexts = json.loads(await cluster.envoys["orders"].get("/certs"))["certificates"]
        return {each["serial_number"] for context in contexts for each in context["cert_chain"]}

    async def renewed():
        assert (await cluster.call("orders"))[0] == 200
        seen.update(await serials())
        return len(seen) > 2

    await until_status(200, lambda: cluster.call("orders"))
    await cluster.stop_agent()
    assert [(await cluster.call(name))[0] for name in ("orders", "catalog")] == [200, 403]
    cluster.tokens["orders"] = "the-next-token"
    cluster.write_token("orders")
    seen = await serials()
    await cluster.restart_agent(ttl="8s")
    await eventually(renewed, "a certificate from the new agent, and its renewal")
    assert cluster.issued() >= 2
