# SPDX-License-Identifier: Apache-2.0
"""Builds the upstream and downstream TLS transport sockets.

Gateways use only TLS 1.3 with each other. Clients and workloads may use TLS 1.2 with forward secrecy. Session
resumption is off, so removing a CA affects every new connection. Keys are never inline, because NACKs and
logs quote configuration.
"""

from collections.abc import Sequence

from envoy.config.core.v3 import base_pb2
from envoy.extensions.transport_sockets.raw_buffer.v3 import raw_buffer_pb2
from envoy.extensions.transport_sockets.tls.v3 import common_pb2, secret_pb2, tls_pb2
from envoy.type.matcher.v3 import string_pb2

from gtm.model.document.gateway_restrictions import CLIENT_CIPHERS
from gtm.model.document.istio.traffic_policy import ClientTlsPart
from gtm.model.document.istio.unmet_tls import UnmetTls
from gtm.model.ids import ClusterName
from gtm.xds.resources.names import (
    GATEWAY_CERTIFICATE,
    GATEWAY_TRUST,
    INGRESS_TRUST,
    PUBLIC_CERTIFICATE,
    WORKLOAD_TRUST,
    gateway_host,
    peer_trust_secret,
)
from gtm.xds.resources.proto import ads_config_source, boolean, pack, uint32

AlpnProtocols = Sequence[str]
"""The ALPN protocols to offer. An empty sequence turns ALPN off."""


def peer_upstream_socket(
    cluster: ClusterName, alpn_protocols: AlpnProtocols, sni_override: str = ""
) -> base_pb2.TransportSocket:
    """Build the upstream mutual TLS socket that accepts only one cluster's gateways.

    `sni_override` overrides the SNI.
    """
    return mutual_upstream(peer_trust_secret(cluster), sni_override or gateway_host(cluster), alpn_protocols)


def partner_upstream_socket(trust_secret_name: str, sni: str) -> base_pb2.TransportSocket:
    """Build the upstream mutual TLS socket for a partner's gateways. It prefers HTTP/2."""
    return mutual_upstream(trust_secret_name, sni, ("h2", "http/1.1"))


SYSTEM_CA_BUNDLE = "/etc/ssl/certs/ca-certificates.crt"
"""The system CA bundle on the gateway's host."""


def endpoint_upstream_socket(
    tls: ClientTlsPart | None, alpn_protocols: AlpnProtocols
) -> base_pb2.TransportSocket:
    """Build the socket for a service's endpoints: plaintext, or TLS if a DestinationRule requires it."""
    if isinstance(tls, UnmetTls):
        return rejecting_upstream_socket()
    if tls is None or tls.mode not in {"SIMPLE", "MUTUAL"}:
        return base_pb2.TransportSocket(
            name="envoy.transport_sockets.raw_buffer", typed_config=pack(raw_buffer_pb2.RawBuffer())
        )
    common = tls_pb2.CommonTlsContext(
        tls_params=common_pb2.TlsParameters(
            tls_minimum_protocol_version=common_pb2.TlsParameters.TLSv1_2,
            tls_maximum_protocol_version=common_pb2.TlsParameters.TLSv1_3,
        ),
        alpn_protocols=alpn_protocols,
    )
    if tls.mode == "MUTUAL":
        # These are files on the gateway, so gtm never handles the key.
        common.tls_certificates.add(
            certificate_chain=base_pb2.DataSource(filename=tls.client_certificate or ""),
            private_key=base_pb2.DataSource(filename=tls.private_key or ""),
        )
    if not tls.insecure_skip_verify:
        _set_server_validation(common.validation_context, tls)
    return _socket(tls_pb2.UpstreamTlsContext(common_tls_context=common, sni=tls.sni or ""))


_ISTIO_PROTOCOLS = {"h2": "istio-h2", "http/1.1": "istio-http/1.1"}


def workload_upstream_socket(
    spiffe_id_regexes: Sequence[str], sni: str, alpn_protocols: AlpnProtocols
) -> base_pb2.TransportSocket:
    """Build the ISTIO_MUTUAL socket. The endpoint's SPIFFE ID must match one of `spiffe_id_regexes`."""
    # An Istio sidecar in PERMISSIVE mode terminates TLS only if the client offers one of Istio's protocols.
    offered = [*(_ISTIO_PROTOCOLS[protocol] for protocol in alpn_protocols), *alpn_protocols] or ["istio"]
    common = _allow_tls_1_2(
        _common_tls_context(
            certificate_secret_name=GATEWAY_CERTIFICATE, trust_secret_name=None, alpn_protocols=offered
        )
    )
    require_workload_ids(common, spiffe_id_regexes)
    context = tls_pb2.UpstreamTlsContext(common_tls_context=common, sni=sni, max_session_keys=uint32(0))
    return _socket(context)


def require_workload_ids(common: tls_pb2.CommonTlsContext, spiffe_id_regexes: Sequence[str]) -> None:
    """Accept only a peer with one of these IDs, and a certificate from the cluster's CA or its meshes."""
    combined = common.combined_validation_context
    combined.validation_context_sds_secret_config.CopyFrom(_sds_secret_config(WORKLOAD_TRUST))
    for pattern in spiffe_id_regexes:
        san = combined.default_validation_context.match_typed_subject_alt_names.add()
        san.san_type, san.matcher.safe_regex.regex = common_pb2.SubjectAltNameMatcher.URI, pattern


def _set_server_validation(context: common_pb2.CertificateValidationContext, tls: ClientTlsPart) -> None:
    context.trusted_ca.filename = tls.ca_certificates or SYSTEM_CA_BUNDLE
    san_types = common_pb2.SubjectAltNameMatcher
    default_names = [tls.sni] if tls.sni else []
    for name in tls.subject_alt_names or default_names:
        san_type = san_types.URI if "://" in name else san_types.DNS
        context.match_typed_subject_alt_names.add(
            san_type=san_type, matcher=string_pb2.StringMatcher(exact=name)
        )


def rejecting_upstream_socket() -> base_pb2.TransportSocket:
    """Build a TLS socket that no certificate satisfies, for endpoints that must not get plaintext."""
    common = tls_pb2.CommonTlsContext(
        validation_context=common_pb2.CertificateValidationContext(verify_certificate_hash=["00" * 32])
    )
    return _socket(tls_pb2.UpstreamTlsContext(common_tls_context=common))


def ingress_downstream_socket(trust_secret_name: str = INGRESS_TRUST) -> base_pb2.TransportSocket:
    """Build the ingress listener's mutual TLS socket. `trust_secret_name` names the validation context."""
    return _downstream(
        _common_tls_context(
            certificate_secret_name=GATEWAY_CERTIFICATE,
            trust_secret_name=trust_secret_name,
            alpn_protocols=("h2", "http/1.1"),
        ),
        require_client_certificate=True,
    )


def tcp_ingress_downstream_socket() -> base_pb2.TransportSocket:
    """Build the ingress listener's mutual TLS socket for TCP traffic. It accepts only gateways."""
    return _downstream(
        _common_tls_context(
            certificate_secret_name=GATEWAY_CERTIFICATE, trust_secret_name=GATEWAY_TRUST, alpn_protocols=()
        ),
        require_client_certificate=True,
    )


def public_downstream_socket() -> base_pb2.TransportSocket:
    """Build the public listener's TLS socket, which requires no client certificate."""
    common = _common_tls_context(
        certificate_secret_name=PUBLIC_CERTIFICATE, trust_secret_name=None, alpn_protocols=("h2", "http/1.1")
    )
    return _downstream(_allow_tls_1_2(common), require_client_certificate=False)


def workload_downstream_socket() -> base_pb2.TransportSocket:
    """Build the egress listener's mutual TLS socket, which accepts the cluster's own workloads."""
    common = _common_tls_context(
        certificate_secret_name=GATEWAY_CERTIFICATE,
        trust_secret_name=WORKLOAD_TRUST,
        alpn_protocols=("h2", "http/1.1"),
    )
    return _downstream(_allow_tls_1_2(common), require_client_certificate=True)


def tcp_workload_downstream_socket(spiffe_id_regex: str) -> base_pb2.TransportSocket:
    """Build the egress listener's mutual TLS socket for the TCP connections of these workloads."""
    common = _common_tls_context(
        certificate_secret_name=GATEWAY_CERTIFICATE, trust_secret_name=None, alpn_protocols=()
    )
    require_workload_ids(common, [spiffe_id_regex])
    return _downstream(common, require_client_certificate=True)


def _allow_tls_1_2(common: tls_pb2.CommonTlsContext) -> tls_pb2.CommonTlsContext:
    common.tls_params.tls_minimum_protocol_version = common_pb2.TlsParameters.TLSv1_2
    common.tls_params.cipher_suites.extend(CLIENT_CIPHERS)
    return common


def _socket(context: tls_pb2.UpstreamTlsContext | tls_pb2.DownstreamTlsContext) -> base_pb2.TransportSocket:
    return base_pb2.TransportSocket(name="envoy.transport_sockets.tls", typed_config=pack(context))


def mutual_upstream(
    trust_secret_name: str, sni: str, alpn_protocols: AlpnProtocols
) -> base_pb2.TransportSocket:
    common = _common_tls_context(
        certificate_secret_name=GATEWAY_CERTIFICATE,
        trust_secret_name=trust_secret_name,
        alpn_protocols=alpn_protocols,
    )
    return _socket(tls_pb2.UpstreamTlsContext(common_tls_context=common, sni=sni, max_session_keys=uint32(0)))


def _downstream(
    common: tls_pb2.CommonTlsContext, *, require_client_certificate: bool
) -> base_pb2.TransportSocket:
    context = tls_pb2.DownstreamTlsContext(
        common_tls_context=common,
        require_client_certificate=boolean(require_client_certificate),
        disable_stateless_session_resumption=True,
        disable_stateful_session_resumption=True,
    )
    return _socket(context)


def _common_tls_context(
    *, certificate_secret_name: str, trust_secret_name: str | None, alpn_protocols: Sequence[str]
) -> tls_pb2.CommonTlsContext:
    tls_1_3 = common_pb2.TlsParameters.TLSv1_3
    context = tls_pb2.CommonTlsContext(
        tls_params=common_pb2.TlsParameters(
            tls_minimum_protocol_version=tls_1_3, tls_maximum_protocol_version=tls_1_3
        ),
        tls_certificate_sds_secret_configs=[_sds_secret_config(certificate_secret_name)],
        alpn_protocols=alpn_protocols,
    )
    if trust_secret_name is not None:
        context.validation_context_sds_secret_config.CopyFrom(_sds_secret_config(trust_secret_name))
    return context


def _sds_secret_config(name: str) -> secret_pb2.SdsSecretConfig:
    return secret_pb2.SdsSecretConfig(name=name, sds_config=ads_config_source())
