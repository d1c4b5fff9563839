# SPDX-License-Identifier: Apache-2.0
"""Builds a sidecar's TLS sockets. They refer to secrets by name, so a renewal drains no connection."""

from collections.abc import Sequence

from envoy.config.core.v3 import base_pb2
from envoy.extensions.transport_sockets.tls.v3 import common_pb2, secret_pb2, tls_pb2

from gtm.model.ids import ClusterName
from gtm.xds.resources.names import WORKLOAD_TRUST, gateway_host
from gtm.xds.resources.proto import ads_config_source, boolean, pack, uint32
from gtm.xds.resources.tls.transport_socket import require_workload_ids

WORKLOAD_CERTIFICATE = "workload:certificate"
OWN_GATEWAY_TRUST = "trust:own-gateways"
MAX_CONNECTION_S = 3600.0
"""Certificates are verified only in handshakes, so HTTP connections are replaced after this time."""
_TLS = "envoy.transport_sockets.tls"


def outbound_socket(gateway_cluster_name: ClusterName) -> base_pb2.TransportSocket:
    """Build the socket that presents the workload's certificate, and accepts only the cluster's gateways."""
    return gateway_socket("h2", gateway_host(gateway_cluster_name))


def gateway_socket(alpn_protocol: str, sni: str = "") -> base_pb2.TransportSocket:
    context = tls_pb2.UpstreamTlsContext(
        common_tls_context=_context(OWN_GATEWAY_TRUST, (alpn_protocol,)), sni=sni, max_session_keys=uint32(0)
    )
    return base_pb2.TransportSocket(name=_TLS, typed_config=pack(context))


def inbound_socket(
    alpn_protocols: Sequence[str], spiffe_id_regexes: Sequence[str] = ()
) -> base_pb2.TransportSocket:
    """Build the socket that requires a certificate from the cluster's trust domain or one of its meshes."""
    context = tls_pb2.DownstreamTlsContext(
        common_tls_context=_context(WORKLOAD_TRUST, alpn_protocols),
        require_client_certificate=boolean(True),
        disable_stateless_session_resumption=True,
        disable_stateful_session_resumption=True,
    )
    if spiffe_id_regexes:
        require_workload_ids(context.common_tls_context, spiffe_id_regexes)
    return base_pb2.TransportSocket(name=_TLS, typed_config=pack(context))


def _context(trust_secret_name: str, alpn_protocols: Sequence[str]) -> tls_pb2.CommonTlsContext:
    certificate, validator = (
        secret_pb2.SdsSecretConfig(name=name, sds_config=ads_config_source())
        for name in (WORKLOAD_CERTIFICATE, trust_secret_name)
    )
    return tls_pb2.CommonTlsContext(
        tls_params=common_pb2.TlsParameters(tls_maximum_protocol_version=common_pb2.TlsParameters.TLSv1_3),
        tls_certificate_sds_secret_configs=[certificate],
        validation_context_sds_secret_config=validator,
        alpn_protocols=alpn_protocols,
    )
