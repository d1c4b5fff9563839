# SPDX-License-Identifier: Apache-2.0
"""gtm's verdict on a company's certificates, beside a real Envoy that uses them on both ends of a call."""

import json

import aiohttp
import pytest

from gtm.identity.envoy_support import envoy_problem
from gtm.identity.svid import load_pem_chain
from tests.support.company_pki import CompanyPki
from tests.support.envoy import Envoy, eventually
from tests.support.ports import free_port

pytestmark = pytest.mark.integration

DOMAIN = "eu.example.com"
TYPES = "type.googleapis.com/envoy.extensions"
BOTH = ("intermediate", "root")
CASES = {
    "root": ({}, {}, ""),
    "RSA": ({"root": "RSA-2048", "intermediate": "RSA-2048"}, {"key": "RSA-2048"}, ""),
    "P-384": ({"root": "P-384", "intermediate": "P-384"}, {"key": "P-384"}, ""),
    "P-521 CAs": ({"root": "P-521", "intermediate": "P-521"}, {}, ""),
    "Ed25519 intermediate": ({"intermediate": "Ed25519"}, {}, ""),
    "both CAs in the bundle": ({}, {"bundle": BOTH}, ""),
    "both CAs only in the bundle": ({}, {"chain": (), "bundle": BOTH}, ""),
    "root in both files": ({}, {"chain": BOTH}, ""),
    "intermediate alone": ({}, {"bundle": ("intermediate",)}, "add the certificate of 'CN=Company Root'"),
    "intermediate only in the bundle": ({}, {"chain": (), "bundle": ("intermediate",)}, "lacks the root"),
    "root only in the chain": ({}, {"chain": BOTH, "bundle": ("intermediate",)}, "'CN=Company Root'"),
    "P-521 key": ({}, {"key": "P-521"}, "its P-521 key"),
    "Ed25519 key": ({}, {"key": "Ed25519"}, "its Ed25519 key"),
    "short RSA key": ({}, {"key": "RSA-1024"}, "its 1024-bit RSA key"),
    "Ed448 intermediate": ({"intermediate": "Ed448"}, {}, "Ed448 key of 'CN=Company Issuing CA'"),
    "secp256k1 root": ({"root": "secp256k1"}, {}, "secp256k1 key of 'CN=Company Root'"),
}


def address(port):
    return {"socket_address": {"address": "127.0.0.1", "port_value": port}}


def listener(port, action, **chain):
    manager = {
        "@type": f"{TYPES}.filters.network.http_connection_manager.v3.HttpConnectionManager",
        "stat_prefix": "test",
        "http_filters": [
            {"name": "router", "typed_config": {"@type": f"{TYPES}.filters.http.router.v3.Router"}}
        ],
        "route_config": {
            "virtual_hosts": [
                {"name": "all", "domains": ["*"], "routes": [{"match": {"prefix": "/"}, **action}]}
            ]
        },
    }
    filters = [{"name": "http", "typed_config": manager}]
    return {"name": str(port), "address": address(port), "filter_chains": [{"filters": filters, **chain}]}


def tls(direction, chain, key, bundle, **fields):
    validator = {
        "@type": f"{TYPES}.transport_sockets.tls.v3.SPIFFECertValidatorConfig",
        "trust_domains": [{"name": DOMAIN, "trust_bundle": {"inline_string": bundle.decode()}}],
    }
    common = {
        "tls_params": {"tls_minimum_protocol_version": "TLSv1_3", "tls_maximum_protocol_version": "TLSv1_3"},
        "tls_certificates": [
            {
                "certificate_chain": {"inline_string": chain.decode()},
                "private_key": {"inline_string": key.decode()},
            }
        ],
        "validation_context": {
            "custom_validator_config": {"name": "envoy.tls.cert_validator.spiffe", "typed_config": validator}
        },
    }
    context = {
        "@type": f"{TYPES}.transport_sockets.tls.v3.{direction}TlsContext",
        "common_tls_context": common,
    }
    return {"name": "tls", "typed_config": context | fields}


async def envoy_can_call_itself(directory, files):
    plain, secure, admin = free_port(), free_port(), free_port()
    endpoints = [{"lb_endpoints": [{"endpoint": {"address": address(secure)}}]}]
    server = tls("Downstream", *files, require_client_certificate=True)
    resources = {
        "listeners": [
            listener(plain, {"route": {"cluster": "peer", "timeout": "60s"}}),
            listener(secure, {"direct_response": {"status": 200}}, transport_socket=server),
        ],
        "clusters": [
            {
                "name": "peer",
                "connect_timeout": "60s",
                "load_assignment": {"cluster_name": "peer", "endpoints": endpoints},
                "transport_socket": tls("Upstream", *files),
            }
        ],
    }
    # Envoy exits on a static resource that it rejects, but only logs one from a file.
    sources = {}
    for source, kind, name in (
        ("lds", "listener.v3.Listener", "listeners"),
        ("cds", "cluster.v3.Cluster", "clusters"),
    ):
        typed = [{"@type": f"type.googleapis.com/envoy.config.{kind}", **each} for each in resources[name]]
        (directory / f"{source}.json").write_text(json.dumps({"resources": typed}))
        sources[f"{source}_config"] = {"path_config_source": {"path": str(directory / f"{source}.json")}}
    bootstrap = {
        "node": {"id": "a", "cluster": "a"},
        "admin": {"address": address(admin)},
        "dynamic_resources": sources,
    }
    envoy = await Envoy.start(directory, json.dumps(bootstrap), f"127.0.0.1:{admin}")

    async def is_ready():
        return "LIVE" in await envoy.get("/ready")

    try:
        await eventually(is_ready, "Envoy is ready")
        async with aiohttp.ClientSession() as session, session.get(f"http://127.0.0.1:{plain}/") as response:
            return response.status == 200
    except aiohttp.ClientConnectorError:  # Envoy has rejected the cluster, and so the route to it.
        return False
    finally:
        await envoy.kill()


@pytest.mark.parametrize(("cas", "identity", "expected"), CASES.values(), ids=CASES)
async def test_gtm_rejects_exactly_the_certificates_that_envoy_cannot_use(tmp_path, cas, identity, expected):
    chain, _, bundle = files = CompanyPki(**cas).files(f"spiffe://{DOMAIN}/gtm/gateway/eu", **identity)
    problem = envoy_problem(load_pem_chain(chain), load_pem_chain(bundle), "tls.crt", "ca.crt")
    assert expected in str(problem)
    assert await envoy_can_call_itself(tmp_path, files) == (not expected) == (not problem)
