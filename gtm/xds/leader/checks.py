# SPDX-License-Identifier: Apache-2.0
"""Translates a leader check into an Envoy cluster that carries no session, so edits to it are harmless."""

from functools import lru_cache
from typing import assert_never

from envoy.config.cluster.v3.cluster_pb2 import Cluster
from envoy.config.core.v3 import health_check_pb2
from envoy.config.core.v3.base_pb2 import HeaderValueOption, TransportSocket
from envoy.extensions.transport_sockets.tls.v3.common_pb2 import SubjectAltNameMatcher, TlsParameters
from envoy.extensions.transport_sockets.tls.v3.tls_pb2 import UpstreamTlsContext

from gtm.model.document.health_check import MAX_BODY_BYTES, HealthCheck, HealthCheckTls, status_range
from gtm.model.syntax.ip_prefix import is_address
from gtm.xds.resource import CLUSTER, Resource, make_resource
from gtm.xds.resources.cluster.circuit_breakers import default_circuit_breakers
from gtm.xds.resources.cluster.clusters import HTTP_OPTIONS, explicit_http_options
from gtm.xds.resources.cluster.endpoints import socket_address
from gtm.xds.resources.names import AUTHORIZED_ALPN
from gtm.xds.resources.proto import boolean, pack, pack_into, proto_duration, uint32
from gtm.xds.resources.tls.transport_socket import SYSTEM_CA_BUNDLE, workload_upstream_socket


def timed_check(*, interval_s: float, timeout_s: float, rise: int, fall: int) -> health_check_pb2.HealthCheck:
    """Begin a health check whose interval is the same with and without traffic."""
    return health_check_pb2.HealthCheck(
        interval=proto_duration(interval_s),
        no_traffic_interval=proto_duration(interval_s),
        timeout=proto_duration(timeout_s),
        healthy_threshold=uint32(rise),
        unhealthy_threshold=uint32(fall),
    )


def socket_cluster(name: str, socket: str) -> Cluster:
    """Begin a cluster whose only host is a Unix socket."""
    cluster = Cluster(name=name, circuit_breakers=default_circuit_breakers())
    cluster.common_lb_config.healthy_panic_threshold.SetInParent()
    cluster.common_lb_config.update_merge_window.SetInParent()
    cluster.load_assignment.cluster_name = name
    cluster.load_assignment.endpoints.add().lb_endpoints.add().endpoint.address.pipe.path = socket
    return cluster


@lru_cache(maxsize=1 << 12)
def check_cluster(
    name: str, check: HealthCheck, address: str, port: int, socket: str, *, through_sidecar: bool = False
) -> Resource:
    """Build a cluster that reaches `socket` only while the endpoint passes `check`."""
    cluster = socket_cluster(name, socket)
    cluster.connect_timeout.CopyFrom(proto_duration(check.timeout))
    endpoint = cluster.load_assignment.endpoints[0].lb_endpoints[0].endpoint
    endpoint.health_check_config.address.CopyFrom(socket_address(address, port))
    authority = check.host or (f"[{address}]:{port}" if ":" in address else f"{address}:{port}")
    config = _health_check(check, authority)
    if check.uses_tls:
        add_check_socket(cluster, config, "check", _tls(check, authority))
    elif through_sidecar:
        add_check_socket(cluster, config, "check", workload_upstream_socket(["spiffe://.+"], "", ()))
        config.tls_options.alpn_protocols.extend((AUTHORIZED_ALPN, "istio"))
    if check.protocol == "GRPC":
        pack_into(cluster.typed_extension_protocol_options[HTTP_OPTIONS], explicit_http_options(http2=True))
    cluster.health_checks.append(config)
    return make_resource(CLUSTER, name, cluster)


def add_check_socket(
    cluster: Cluster, check: health_check_pb2.HealthCheck, name: str, socket: TransportSocket
) -> None:
    """Give a check another transport socket than the cluster's traffic has."""
    match = cluster.transport_socket_matches.add(name=name, transport_socket=socket)
    match.match["check"] = check.transport_socket_match_criteria["check"] = True


def _health_check(check: HealthCheck, authority: str) -> health_check_pb2.HealthCheck:
    config = timed_check(interval_s=check.interval, timeout_s=check.timeout, rise=check.rise, fall=check.fall)
    config.reuse_connection.CopyFrom(boolean(False))
    expected = [health_check_pb2.HealthCheck.Payload(binary=check.expect_bytes)] if check.expect_bytes else []
    match check.protocol:
        case "TCP":
            config.tcp_health_check.SetInParent()
            config.tcp_health_check.receive.extend(expected)
            # Without a response to wait for, connecting is the whole check.
            if check.send_bytes and expected:
                config.tcp_health_check.send.text = check.send_bytes.hex()  # Envoy ignores `binary` here.
        case "GRPC":
            config.grpc_health_check.service_name, config.grpc_health_check.authority = (
                check.service,
                authority,
            )
            config.grpc_health_check.initial_metadata.extend(_headers(check))
        case "HTTP" | "HTTPS":
            request = config.http_health_check
            request.host, request.path = authority, _encode_path(check.path)
            request.request_headers_to_add.extend(_headers(check))
            request.receive.extend(expected)
            request.response_buffer_size.value = MAX_BODY_BYTES
            for statuses in map(status_range, check.expect.status):
                request.expected_statuses.add(start=statuses.start, end=statuses.stop)
            # Otherwise, one unexpected status would skip `fall`.
            request.retriable_statuses.add(start=100, end=600)
        case "ICMP":
            raise ValueError("Envoy cannot run an ICMP check")
        case unknown:
            assert_never(unknown)
    return config


def _encode_path(path: str) -> str:
    return "".join(char if char.isascii() else "%" + char.encode().hex("%").upper() for char in path)


def _headers(check: HealthCheck) -> list[HeaderValueOption]:
    options = []
    for header in check.headers:
        option = HeaderValueOption(keep_empty_value=True)
        if header.name.lower() == "user-agent":
            option.append_action = HeaderValueOption.OVERWRITE_IF_EXISTS_OR_ADD
        option.header.key, option.header.value = header.name, (header.value or "").replace("%", "%%")
        options.append(option)
    return options


def _tls(check: HealthCheck, authority: str) -> TransportSocket:
    tls = check.tls or HealthCheckTls()
    host = authority[1:].partition("]")[0] if authority.startswith("[") else authority.partition(":")[0]
    name = (tls.server_name or host).rstrip(".")
    context = UpstreamTlsContext(sni="" if is_address(name) else name, max_session_keys=uint32(0))
    common = context.common_tls_context
    common.tls_params.tls_maximum_protocol_version = TlsParameters.TLSv1_3
    if check.protocol == "GRPC":
        common.alpn_protocols.append("h2")
    if not tls.insecure_skip_verify:
        if tls.ca:
            common.validation_context.trusted_ca.inline_string = tls.ca
        else:
            common.validation_context.trusted_ca.filename = SYSTEM_CA_BUNDLE
        san = common.validation_context.match_typed_subject_alt_names.add()
        san.san_type = SubjectAltNameMatcher.IP_ADDRESS if is_address(name) else SubjectAltNameMatcher.DNS
        san.matcher.exact = name
    return TransportSocket(name="envoy.transport_sockets.tls", typed_config=pack(context))
