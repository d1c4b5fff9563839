# SPDX-License-Identifier: Apache-2.0
"""Builds the Envoy clusters (CDS) of a service.

The egress cluster balances across all workload clusters, and the local cluster holds only local endpoints.
Endpoints are delivered separately, through EDS.
"""

from collections.abc import Mapping, Sequence
from functools import cache, lru_cache
from typing import NamedTuple

from envoy.config.cluster.v3 import cluster_pb2
from envoy.config.core.v3 import address_pb2, base_pb2
from envoy.extensions.upstreams.http.v3 import http_protocol_options_pb2
from envoy.type.v3 import percent_pb2
from google.protobuf import struct_pb2

from gtm.model.document.istio.traffic_policy import ClientTlsPart, EndpointPolicyPart
from gtm.model.ids import ClusterName
from gtm.xds.ir.port import ServicePortConfig
from gtm.xds.ir.service import Service
from gtm.xds.resource import CLUSTER, Resource, make_resource, resource_from_bytes
from gtm.xds.resources import names, service_entries, wildcard_hosts
from gtm.xds.resources.cluster import destination_rule
from gtm.xds.resources.cluster.checked_connections import CHECKS_CALLERS, checks_callers
from gtm.xds.resources.cluster.circuit_breakers import add_retry_budget, default_circuit_breakers
from gtm.xds.resources.cluster.outlier_detection import (
    configure_error_responses,
    outlier_detection,
    tolerate_timeouts,
)
from gtm.xds.resources.http_filters.token_removal import remove_tokens_for_endpoints
from gtm.xds.resources.listener import http_limits
from gtm.xds.resources.proto import ads_config_source, pack_into, proto_duration, uint32
from gtm.xds.resources.tls import transport_socket, workloads

PEER_LABEL = "gw"
"""The endpoint metadata key that selects the transport socket."""
_PEER_LABEL_PATH = f"envoy.transport_socket_match:{PEER_LABEL}"

CONNECT_TIMEOUT_S = 1.0
"""Includes the TLS handshake, so two intercontinental round trips must fit. On a new connection, this timeout
detects a frozen peer."""
STALL_TIMEOUT_S = 12.0
"""For a peer without an alternative. It outlasts a link stall of 5 s, after which TCP may wait as long again
before it retransmits."""

HTTP_OPTIONS = "envoy.extensions.upstreams.http.v3.HttpProtocolOptions"
_PANIC_FAIL_OPEN = 1.0
"""Panic threshold in percent. With 0, traffic would return seconds late after a total outage."""

_TCP, _TCP_USER_TIMEOUT = 6, 18
"""Linux socket option constants."""
_UNACKNOWLEDGED_MS = 4000
"""Covers three keepalive probes, so an idle connection survives some packet loss."""


def build_egress_and_local_clusters(
    service: Service, port: ServicePortConfig, peers: Sequence[ClusterName], subset: str = ""
) -> tuple[Resource, Resource]:
    base, base_copy = _build_base_cluster(service, port, subset), cluster_pb2.Cluster()
    base_copy.CopyFrom(base)
    return _build_egress_cluster(base, service, port, peers, subset), _build_local_cluster(
        base_copy, service, port, subset
    )


def local_cluster_name(service: Service, port: ServicePortConfig, subset: str = "") -> str:
    """Return the name of the Envoy cluster that holds only the local endpoints of a port."""
    if port.protocol == "http":
        return names.local_cluster(service.key, subset, port.id)
    return names.local_tcp_cluster(service.key, port.number, subset)


def _build_egress_cluster(
    cluster: cluster_pb2.Cluster,
    service: Service,
    port: ServicePortConfig,
    peers: Sequence[ClusterName],
    subset: str,
) -> Resource:
    """Build the cluster that holds the local endpoints and the gateways of all peers.

    Each peer has its own transport socket, selected by endpoint metadata. A shared validation context would
    let one federated peer impersonate another. Local endpoints are labelled too, and connections to an
    endpoint with a missing or unknown label fail.
    """
    name = names.egress_cluster(service.key, subset, port.id)
    cluster.name = name
    if port.protocol == "http":
        has_hedging = port.timeouts.hedge_after_s is not None
        add_retry_budget(
            cluster, port.backend.retry_budget, port.backend.endpoint_policy(subset), uses_hedging=has_hedging
        )
    external_endpoints = port.backend.external_endpoints
    if external_endpoints is not None:
        subsets = port.backend.traffic_policy.subsets
        labels = next((dict(candidate.labels) for candidate in subsets if candidate.name == subset), {})
        service_entries.set_external_endpoints(
            cluster,
            external_endpoints,
            labels,
            service.key.name,
            _upstream_tls_settings(port, subset),
            _alpn_protocols(port, subset),
        )
        return make_resource(CLUSTER, name, cluster)
    # An HTTP request names its service. Other protocols name it in the SNI.
    protocols = ("h2",) if _uses_http2(port, subset) else ()
    sni_override = "" if port.protocol == "http" else names.tcp_host(service.key, port.number, subset)
    _add_sidecar_socket(cluster, service, port, subset)
    cluster.MergeFromString(_local_socket_match(*_endpoint_settings(service, port, subset)))
    # Concatenating serialised messages merges them, which avoids parsing.
    socket_matches = [_peer_socket_match(peer, protocols, sni_override) for peer in peers]
    if checks_callers(port.security.connections, service.callers.workload_trust) and port.protocol != "http":
        cluster.metadata.filter_metadata.get_or_create(CHECKS_CALLERS)
    return resource_from_bytes(
        CLUSTER, name, [*socket_matches, cluster.SerializeToString(deterministic=True)]
    )


@lru_cache(maxsize=1 << 8)
def _local_socket_match(
    tls: ClientTlsPart | None, alpn_protocols: tuple[str, ...], spiffe_id_regexes: tuple[str, ...]
) -> bytes:
    """Serialise a partial cluster with the local endpoints' socket and a default socket that always fails."""
    cluster = cluster_pb2.Cluster(transport_socket=transport_socket.rejecting_upstream_socket())
    match_name = "tls" if tls is not None and tls.mode != "DISABLE" else "plaintext"
    _add_socket_match(
        cluster, match_name, names.LOCAL_ZONE, _endpoint_socket(tls, alpn_protocols, spiffe_id_regexes)
    )
    return bytes(cluster.SerializeToString())


def _add_sidecar_socket(
    cluster: cluster_pb2.Cluster, service: Service, port: ServicePortConfig, subset: str
) -> None:
    """Use mutual TLS to injected pods where calls carry an identity, unless a DestinationRule sets a mode."""
    if service.callers.workload_trust is None or service.is_external:
        return
    # Passthrough traffic is not authenticated here, so it must not arrive with the gateway's certificate.
    has_identity = port.protocol == "http" or (service.identity_access(port) and not port.tls_passthrough)
    if not has_identity or _upstream_tls_settings(port, subset) is not None:
        return
    ids = workloads.endpoint_id_patterns(ClientTlsPart(), service.key.namespace)
    socket = transport_socket.workload_upstream_socket(ids, "", _alpn_protocols(port, subset))
    _add_socket_match(cluster, names.SIDECAR_LABEL, names.LOCAL_ZONE, socket)
    cluster.transport_socket_matches[-1].match.fields[names.SIDECAR_LABEL].bool_value = True


def _endpoint_settings(
    service: Service, port: ServicePortConfig, subset: str
) -> tuple[ClientTlsPart | None, tuple[str, ...], tuple[str, ...]]:
    """Return the TLS settings, the ALPN protocols and, under ISTIO_MUTUAL, the endpoints' SPIFFE IDs."""
    tls, ids = _upstream_tls_settings(port, subset), tuple[str, ...]()
    if tls is not None and tls.mode == "ISTIO_MUTUAL" and service.callers.workload_trust is not None:
        ids = workloads.endpoint_id_patterns(tls, service.key.namespace)
    return tls, tuple(_alpn_protocols(port, subset)), ids


def _endpoint_socket(
    tls: ClientTlsPart | None, alpn_protocols: tuple[str, ...], spiffe_id_regexes: tuple[str, ...]
) -> base_pb2.TransportSocket:
    if tls is not None and spiffe_id_regexes:
        return transport_socket.workload_upstream_socket(spiffe_id_regexes, tls.sni or "", alpn_protocols)
    return transport_socket.endpoint_upstream_socket(tls, alpn_protocols)


@lru_cache(maxsize=1 << 12)
def _peer_socket_match(peer: ClusterName, alpn_protocols: tuple[str, ...], sni_override: str) -> bytes:
    """Serialise a partial cluster with the transport socket for one peer. Most services share the result."""
    cluster = cluster_pb2.Cluster()
    _add_socket_match(
        cluster,
        f"{PEER_LABEL}-{peer}",
        peer,
        transport_socket.peer_upstream_socket(peer, alpn_protocols, sni_override),
    )
    return bytes(cluster.SerializeToString())


def _build_local_cluster(
    cluster: cluster_pb2.Cluster, service: Service, port: ServicePortConfig, subset: str
) -> Resource:
    """Build the cluster of local endpoints, which the ingress listener routes to."""
    name = local_cluster_name(service, port, subset)
    cluster.name = name
    _add_sidecar_socket(cluster, service, port, subset)
    if _upstream_tls_settings(port, subset) is not None:
        cluster.transport_socket.CopyFrom(_endpoint_socket(*_endpoint_settings(service, port, subset)))
    return make_resource(CLUSTER, name, cluster)


def _upstream_tls_settings(port: ServicePortConfig, subset: str) -> ClientTlsPart | None:
    """Return the upstream TLS settings. TLS passthrough traffic is not encrypted a second time."""
    return port.backend.endpoint_policy(subset).tls if port.protocol != "tls" else None


def _uses_http2(port: ServicePortConfig, subset: str) -> bool:
    return port.protocol == "http" and destination_rule.endpoints_use_http2(
        port.backend.endpoint_policy(subset), port.backend.use_http2
    )


def _alpn_protocols(port: ServicePortConfig, subset: str) -> transport_socket.AlpnProtocols:
    if port.protocol != "http":
        return ()
    return ("h2",) if _uses_http2(port, subset) else ("http/1.1",)


class EndpointSelector(NamedTuple):
    """The labels and service port that select the endpoints of an Envoy cluster.

    `service_port` is 0 if there is only one. Every endpoint serves the first port, but may lack an additional
    one.
    """

    labels: Mapping[str, str]
    service_port: int
    is_additional_port: bool


@lru_cache(maxsize=1 << 12)
def endpoint_selector_of(serialised_cluster: bytes) -> EndpointSelector:
    metadata = cluster_pb2.Cluster.FromString(serialised_cluster).metadata.filter_metadata
    labels = metadata[names.SUBSET_METADATA].fields["labels"].struct_value.fields
    port = metadata[names.PORT_METADATA].fields
    return EndpointSelector(
        labels={key: value.string_value for key, value in labels.items()},
        service_port=int(port["number"].number_value),
        is_additional_port=port["further"].bool_value,
    )


def speaks_http(serialised_cluster: bytes) -> bool:
    return HTTP_OPTIONS in cluster_pb2.Cluster.FromString(serialised_cluster).typed_extension_protocol_options


@cache
def _default_cluster(*, enable_panic_mode: bool) -> bytes:
    """Serialise the default settings that every service's cluster starts from."""
    cluster = cluster_pb2.Cluster(
        type=cluster_pb2.Cluster.EDS,
        eds_cluster_config=cluster_pb2.Cluster.EdsClusterConfig(eds_config=ads_config_source()),
        connect_timeout=proto_duration(CONNECT_TIMEOUT_S),
        common_lb_config=cluster_pb2.Cluster.CommonLbConfig(
            healthy_panic_threshold=percent_pb2.Percent(value=_PANIC_FAIL_OPEN if enable_panic_mode else 0.0),
            locality_weighted_lb_config=cluster_pb2.Cluster.CommonLbConfig.LocalityWeightedLbConfig(),
            # Apply health and weight changes at once. By default Envoy batches them for a second.
            update_merge_window=proto_duration(0),
        ),
        circuit_breakers=default_circuit_breakers(),
        outlier_detection=outlier_detection(),
        ignore_health_on_host_removal=True,
        per_connection_buffer_limit_bytes=uint32(http_limits.CONNECTION_BUFFER_BYTES),
    )
    return bytes(cluster.SerializeToString())


def _build_base_cluster(service: Service, port: ServicePortConfig, subset: str) -> cluster_pb2.Cluster:
    cluster = cluster_pb2.Cluster.FromString(_default_cluster(enable_panic_mode=port.backend.fail_open))
    traffic_policy, http2 = port.backend.endpoint_policy(subset), _uses_http2(port, subset)
    is_external = port.backend.external_endpoints is not None
    if is_external:
        service_entries.set_external_connect_timeout(cluster)
    if (
        port.protocol == "http"
        and (port.timeouts.request_s or service.longest_route_timeout_s)
        and not port.timeouts.hedge_after_s
    ):
        # With hedging, failover retries use the retry budget, so a dead endpoint must be ejected soon.
        tolerate_timeouts(cluster.outlier_detection)
    destination_rule.apply_traffic_policy(cluster, traffic_policy)
    _mark_own_timeout(cluster, service, traffic_policy)
    if http2 and not cluster.HasField("upstream_connection_options"):
        _enable_tcp_keepalive(cluster)
    if port.proxies_connections:
        set_default_keepalive(cluster)
    if port.protocol == "http":
        options = _default_http_options(http2=http2, is_external=is_external)
        destination_rule.apply_http_options(options, traffic_policy)
        if http2:
            _isolate_streams(options, traffic_policy, is_external_service=is_external)
        configure_error_responses(cluster.outlier_detection, options, traffic_policy.outlier_detection)
        _describe_internal_hops(cluster, port)
        if is_external:
            service_entries.strip_internal_headers(
                options, strip_caller_id=service.callers.workload_trust is not None
            )
            wildcard_hosts.use_authority_as_sni(options, service, port, subset)
        remove_tokens_for_endpoints(options, port.security.requests.jwt_issuers, _PEER_LABEL_PATH)
        pack_into(cluster.typed_extension_protocol_options[HTTP_OPTIONS], options)
    if service.has_multi_port_endpoints:
        # Tell the agent which of the endpoints' ports this cluster uses.
        port_fields = cluster.metadata.filter_metadata[names.PORT_METADATA].fields
        port_fields["number"].number_value = port.number
        port_fields["further"].bool_value = port.is_additional
    for subset_policy in port.backend.traffic_policy.subsets:
        if subset_policy.name == subset:
            # The agent selects the subset's endpoints by these labels.
            metadata = cluster.metadata.filter_metadata[names.SUBSET_METADATA]
            labels = metadata.fields["labels"].struct_value
            labels.SetInParent()
            for key, value in subset_policy.labels:
                labels.fields[key].string_value = value
    return cluster


def _mark_own_timeout(cluster: cluster_pb2.Cluster, service: Service, policy: EndpointPolicyPart) -> None:
    """The agent raises a single-active service's default timeout, and sees no DestinationRule."""
    pool = policy.connection_pool
    if service.single_active and pool and pool.tcp and pool.tcp.connect_timeout == CONNECT_TIMEOUT_S:
        cluster.metadata.filter_metadata[names.OWN_TIMEOUT_METADATA].SetInParent()


def _describe_internal_hops(cluster: cluster_pb2.Cluster, port: ServicePortConfig) -> None:
    """Add the settings that the agent applies in gtm.xds.internal_hops."""
    metadata = cluster.metadata.filter_metadata
    if port.backend.adaptive_concurrency is not None:
        settings = metadata[names.CONCURRENCY_METADATA].fields["settings"]
        settings.string_value = port.backend.adaptive_concurrency.model_dump_json(exclude_none=True)
    if port.backend.stream_window_mib is not None:
        metadata[names.STREAM_WINDOW_METADATA].fields["mib"].number_value = port.backend.stream_window_mib


def _default_http_options(*, http2: bool, is_external: bool) -> http_protocol_options_pb2.HttpProtocolOptions:
    options = explicit_http_options(http2=http2)
    options.common_http_protocol_options.max_headers_count.value = http_limits.MAX_HEADERS
    if not http2:
        http1_options = options.explicit_http_config.http_protocol_options
        http_limits.configure_endpoint_http1(options, http1_options, is_external=is_external)
    return options


def _isolate_streams(
    options: http_protocol_options_pb2.HttpProtocolOptions,
    traffic_policy: EndpointPolicyPart,
    *,
    is_external_service: bool,
) -> None:
    """Keep a caller that stalls or cancels from harming the others on a service's HTTP/2 connections."""
    window = http_limits.RESPONSE_WINDOW if is_external_service else http_limits.LOCAL_WINDOW
    http_limits.set_flow_control_windows(options.explicit_http_config.http2_protocol_options, window)
    tcp = traffic_policy.connection_pool.tcp if traffic_policy.connection_pool is not None else None
    # A replaced connection stays open for its last stream, so long streams would use up maxConnections.
    # An external server is no gateway or sidecar, and each new connection to it costs several round trips.
    if not is_external_service and not (tcp is not None and tcp.max_connections):
        http_limits.cap_connection_requests(options)


def set_default_keepalive(cluster: cluster_pb2.Cluster) -> None:
    """Keep idle connections alive in NAT gateways and load balancers, and close them if the peer is gone."""
    if not cluster.HasField("upstream_connection_options"):
        keepalive = cluster.upstream_connection_options.tcp_keepalive
        keepalive.keepalive_time.value = 30
        keepalive.keepalive_interval.value = 10
        keepalive.keepalive_probes.value = 6


def has_default_timeout(cluster: cluster_pb2.Cluster) -> bool:
    """Return whether the user has left the connect timeout to gtm."""
    return (
        cluster.connect_timeout == proto_duration(CONNECT_TIMEOUT_S)
        and names.OWN_TIMEOUT_METADATA not in cluster.metadata.filter_metadata
    )


def outlast_stalls(cluster: cluster_pb2.Cluster) -> None:
    """Raise the default connect timeout to `STALL_TIMEOUT_S`."""
    if has_default_timeout(cluster):
        cluster.connect_timeout.CopyFrom(proto_duration(STALL_TIMEOUT_S))


def keep_stalled_connections(cluster: cluster_pb2.Cluster) -> None:
    """Raise the default limit on unacknowledged data to `STALL_TIMEOUT_S`."""
    for option in cluster.upstream_bind_config.socket_options:
        if (option.level, option.name, option.int_value) == (_TCP, _TCP_USER_TIMEOUT, _UNACKNOWLEDGED_MS):
            option.int_value = round(STALL_TIMEOUT_S * 1000)


def _enable_tcp_keepalive(cluster: cluster_pb2.Cluster) -> None:
    """Close connections to an endpoint that vanished, where calls without a timeout would hang."""
    # Use TCP keepalive, because gRPC servers close idle connections that send HTTP/2 PINGs.
    cluster.upstream_connection_options.tcp_keepalive.CopyFrom(
        address_pb2.TcpKeepalive(keepalive_time=uint32(1), keepalive_interval=uint32(1))
    )
    cluster.upstream_bind_config.socket_options.add(
        description="TCP_USER_TIMEOUT", level=_TCP, name=_TCP_USER_TIMEOUT, int_value=_UNACKNOWLEDGED_MS
    )


def _add_socket_match(
    cluster: cluster_pb2.Cluster, match_name: str, peer_label_value: str, socket: base_pb2.TransportSocket
) -> None:
    match = struct_pb2.Struct()
    match.fields[PEER_LABEL].string_value = peer_label_value
    cluster.transport_socket_matches.add(name=match_name, match=match, transport_socket=socket)


def explicit_http_options(*, http2: bool) -> http_protocol_options_pb2.HttpProtocolOptions:
    # Envoy rejects `auto_config` in a cluster that also has a plaintext transport socket match.
    options = http_protocol_options_pb2.HttpProtocolOptions()
    explicit = options.explicit_http_config
    if http2:
        explicit.http2_protocol_options.SetInParent()
    else:
        explicit.http_protocol_options.SetInParent()
    return options
