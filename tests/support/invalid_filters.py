# SPDX-License-Identifier: Apache-2.0
"""EnvoyFilters that are well-formed, but invalid in the gateways' whole configuration."""

from tests.unit.xds.patched import ECHO, LISTENS, NEW, OWN, envoy_filter, patch

_TYPES = "type.googleapis.com/envoy.extensions"
_FROM_FILE = {"name": "mine", "sds_config": {"path_config_source": {"path": "/etc/mine.yaml"}}}
FILE_SECRET = {
    "name": "envoy.transport_sockets.tls",
    "typed_config": {
        "@type": f"{_TYPES}.transport_sockets.tls.v3.DownstreamTlsContext",
        "common_tls_context": {"tls_certificate_sds_secret_configs": [_FROM_FILE]},
    },
}
_TLS_CHAIN = {"filters": [{"name": "echo", "typed_config": ECHO}], "transport_socket": FILE_SECRET}
_TO_LEGACY = {"name": "legacy", "match": {"prefix": "/legacy"}, "route": {"cluster": "legacy"}}
_MIRROR = {"route": {"request_mirror_policies": [{"cluster": "shadow"}]}}

LEGACY_CLUSTER = envoy_filter(
    patch("CLUSTER", "ADD", {**NEW, "name": "legacy"}), name="legacy", namespace="old"
)
INVALID_FILTERS = {
    "missing Envoy cluster legacy": envoy_filter(
        patch("HTTP_ROUTE", "INSERT_FIRST", _TO_LEGACY, context="GATEWAY"), name="route", namespace="shop"
    ),
    "missing Envoy cluster shadow": envoy_filter(
        patch("HTTP_ROUTE", "MERGE", _MIRROR), name="mirror", namespace="shop"
    ),
    "repeats the domain own.test": envoy_filter(
        patch("VIRTUAL_HOST", "ADD", {**OWN, "domains": ["own.test", "own.test"]}), name="domain"
    ),
    "SDS secret mine": envoy_filter(
        patch("LISTENER", "ADD", {**LISTENS, "filter_chains": [_TLS_CHAIN]}), name="secret"
    ),
}
"""By a part of their error."""
ROUTE_TO_LEGACY = INVALID_FILTERS["missing Envoy cluster legacy"]

AUTHORIZER = {
    "name": "authz",
    "typed_config": {
        "@type": f"{_TYPES}.filters.http.ext_authz.v3.ExtAuthz",
        "grpc_service": {"envoy_grpc": {"cluster_name": "outbound|80||authz.auth.svc.cluster.local"}},
    },
}
"""An HTTP filter that calls the service auth/authz."""
