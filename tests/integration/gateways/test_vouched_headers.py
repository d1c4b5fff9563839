# SPDX-License-Identifier: Apache-2.0
"""A WSGI application never reads a caller's value in a header that gtm vouches for."""

import asyncio
import json
from itertools import product
from types import SimpleNamespace

import pytest

from gtm.identity.ca.authority import Authority
from gtm.model.document.federation import federated_server_name
from tests.integration.gateways.test_identity import client_context
from tests.integration.gateways.test_partners import US, US_GATEWAY, federation, owner
from tests.integration.gateways.test_security import access, hold
from tests.integration.gateways.test_token_forwarding import OWN, rule, tokens
from tests.support.forged_headers import ORDINARY, OUTPUTS, assert_nothing_forged, environ_of, wsgi_server
from tests.support.gateway_world import policy_document, route

pytestmark = pytest.mark.integration

PLAINTEXT = policy_document("""
apiVersion: security.istio.io/v1
kind: PeerAuthentication
metadata: {namespace: shop, name: web, annotations: {gtm.internal/plaintext-ingress: "true"}}
spec: {selector: {matchLabels: {app: web}}, mtls: {mode: PERMISSIVE}}
""")


def serve_with_wsgi(mesh, monkeypatch, port):
    backend = SimpleNamespace(name="wsgi", address="127.0.0.1", port=port)
    for site in mesh.sites.values():
        monkeypatch.setitem(site.backends, "shop/web", [backend])


def workload_identity(directory):
    bundle = json.dumps(Authority.create(directory / "mesh-ca", "workloads.test").bundle().pem().decode())
    return policy_document(
        "apiVersion: gtm.internal/v1alpha1\nkind: WorkloadIdentity\nmetadata: {name: default}\n"
        f"spec: {{meshes: [{{trustDomain: workloads.test, trustBundle: {bundle}}}]}}"
    )


async def call(site, listener, headers=(), **tls):
    connection = await asyncio.open_connection(site.address, site.ports[listener], **tls)
    return await environ_of(
        connection, "web.example.com" if listener == "public" else "web.shop.global", headers
    )


@pytest.mark.parametrize("has_identity", [False, True])
async def test_no_listener_passes_on_a_forged_header(mesh, monkeypatch, tmp_path, has_identity):
    identity = [workload_identity(tmp_path)] if has_identity else []
    with wsgi_server() as port, monkeypatch.context() as patch:
        serve_with_wsgi(mesh, patch, port)
        await hold(mesh, PLAINTEXT, tokens(rule(OWN, **OUTPUTS)), *identity)
        for cluster, listener in product(("eu", "us"), ("public", "egress", "ingress")):
            mesh.route("shop/web", route("eu", {cluster: 100}), route("us", {"us": 100}))
            await mesh.settle()

            async def send(headers, listener=listener):
                return await call(mesh.sites["eu"], listener, headers)

            seen = await assert_nothing_forged(send)
            assert (seen["HTTP_X_GTM_SOURCE"], seen["HTTP_X_ENVOY_EXTERNAL_ADDRESS"]) == ("eu", "127.0.0.1")
            seen = await assert_nothing_forged(send, [("authorization", f"Bearer {OWN.token()}")])
            assert seen["HTTP_X_SUBJECT"] == seen["HTTP_USER_NAME"] == "ann"


async def test_a_policy_never_reads_a_forged_header(mesh):
    await hold(mesh, access("[{when: [{key: 'request.headers[x-gtm-partner-call]', values: ['1']}]}]"))
    for listener in ("public", "egress"):
        assert await call(mesh.sites["eu"], listener, [("x-gtm-partner-call", "1")]) == 403


async def test_a_partner_names_only_its_own_cluster_and_client(tmp_path, pki, monkeypatch):
    grant = federation("partner", US, inbound=[{"callers": [US_GATEWAY], "services": ["shop/web"]}])
    tls = {"ssl": client_context(pki.gateway("us")), "server_hostname": federated_server_name(US)}
    async with owner(tmp_path, pki, "eu") as mesh:
        with wsgi_server() as port, monkeypatch.context() as patch:
            serve_with_wsgi(mesh, patch, port)
            mesh.publish(policies=(grant, tokens(rule(OWN, **OUTPUTS))), partners={US: pki.bundles()[US]})
            await mesh.settle()

            async def send(headers):
                return await call(mesh.sites["eu"], "ingress", headers, **tls)

            seen = await assert_nothing_forged(send, may_set={"x-gtm-source", "x-envoy-external-address"})
    assert seen["HTTP_X_GTM_PARTNER_CALL"] == "1"
    assert seen["HTTP_X_FORWARDED_CLIENT_CERT"].endswith(f"URI={US_GATEWAY}")


async def test_the_server_confuses_the_spellings():
    with wsgi_server() as port:
        headers = [("x_gtm_caller", "a"), ("X-Gtm_Caller", "b"), *ORDINARY]
        seen = await environ_of(await asyncio.open_connection("127.0.0.1", port), "web", headers)
    assert seen["HTTP_X_GTM_CALLER"] == "a,b"
