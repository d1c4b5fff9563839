# SPDX-License-Identifier: Apache-2.0
"""An Envoy with static configuration that meets the requirements of docs/start/your-ingress.md."""

import json
from pathlib import Path
from typing import Any

from gtm.identity.spiffe_id import gateway_server_name

_TYPES = "type.googleapis.com/envoy.extensions"


def _address(host: str, port: int) -> dict[str, Any]:
    return {"socket_address": {"address": host, "port_value": port}}


def external_bootstrap(
    *,
    cluster: str,
    address: str,
    ports: dict[str, int],
    admin: str,
    hosts: list[str],
    endpoints: list[tuple[str, int]],
    identity: Path,
    trust_bundle: bytes,
    alpn: tuple[str, ...] = ("h2", "http/1.1"),
) -> str:
    """Return a bootstrap that serves one service under its hosts.

    The public port serves plaintext. The ingress port uses the certificate in the directory `identity`, and
    requires a client certificate that `trust_bundle` (PEM) verifies.
    """
    tls = {
        "@type": f"{_TYPES}.transport_sockets.tls.v3.DownstreamTlsContext",
        "require_client_certificate": True,
        "common_tls_context": {
            "tls_params": {"tls_maximum_protocol_version": "TLSv1_3"},
            "alpn_protocols": list(alpn),
            "tls_certificates": [
                {
                    "certificate_chain": {"filename": str(identity / "svid.pem")},
                    "private_key": {"filename": str(identity / "key.pem")},
                }
            ],
            "validation_context": {"trusted_ca": {"inline_string": trust_bundle.decode()}},
        },
    }
    ingress = _listener("ingress", address, ports["ingress"], cluster, hosts)
    chain = ingress["filter_chains"][0]
    chain["filter_chain_match"] = {"server_names": [gateway_server_name(cluster)]}
    chain["transport_socket"] = {"name": "envoy.transport_sockets.tls", "typed_config": tls}
    inspector = {"@type": f"{_TYPES}.filters.listener.tls_inspector.v3.TlsInspector"}
    ingress["listener_filters"] = [{"name": "tls", "typed_config": inspector}]
    lb_endpoints = [{"endpoint": {"address": _address(host, port)}} for host, port in endpoints]
    backend = {"cluster_name": "web", "endpoints": [{"lb_endpoints": lb_endpoints}]}
    document = {
        "admin": {"address": _address(*_split(admin))},
        "static_resources": {
            "listeners": [_listener("public", address, ports["public"], cluster, hosts), ingress],
            "clusters": [{"name": "web", "type": "STATIC", "load_assignment": backend}],
        },
    }
    return json.dumps(document)


def _split(address: str) -> tuple[str, int]:
    host, _, port = address.rpartition(":")
    return host, int(port)


def _listener(name: str, address: str, port: int, cluster: str, hosts: list[str]) -> dict[str, Any]:
    ready = {"match": {"path": "/.gtm/ready"}, "direct_response": {"status": 200}}
    cluster_header = {"header": {"key": "x-gtm-cluster", "value": cluster}}
    manager = {
        "@type": f"{_TYPES}.filters.network.http_connection_manager.v3.HttpConnectionManager",
        "stat_prefix": name,
        "route_config": {
            "response_headers_to_add": [cluster_header],
            "virtual_hosts": [
                {
                    "name": "web",
                    "domains": hosts,
                    "routes": [{"match": {"prefix": "/"}, "route": {"cluster": "web"}}],
                },
                {"name": "rest", "domains": ["*"], "routes": [ready]},
            ],
        },
        "http_filters": [
            {"name": "router", "typed_config": {"@type": f"{_TYPES}.filters.http.router.v3.Router"}}
        ],
    }
    filters = [{"name": "http", "typed_config": manager}]
    return {"name": name, "address": _address(address, port), "filter_chains": [{"filters": filters}]}
