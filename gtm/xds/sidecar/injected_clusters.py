# SPDX-License-Identifier: Apache-2.0
"""Builds the Envoy clusters of an injected sidecar, and its fallback to direct calls. Pure."""

from collections.abc import Iterable
from functools import cache
from ipaddress import IPv4Network

from envoy.config.cluster.v3 import cluster_pb2
from envoy.config.listener.v3 import listener_pb2
from envoy.extensions.upstreams.http.v3 import http_protocol_options_pb2
from google.protobuf.wrappers_pb2 import StringValue

from gtm.model.interception import (
    ANNOUNCE_INTERVAL_S,
    DENY_ALL_ADDRESS,
    OPEN_PORTS_NETWORK,
    OUTBOUND_CAPTURE_PORT,
    PROTECTED_PORTS_NETWORK,
    PROXIED_PORTS_NETWORK,
    SIDECAR_ALIVE_ADDRESS,
)
from gtm.xds.resource import CLUSTER, LISTENER, Resource, make_resource
from gtm.xds.resources.cluster.circuit_breakers import default_circuit_breakers
from gtm.xds.resources.cluster.clusters import set_default_keepalive
from gtm.xds.resources.listener import http_limits
from gtm.xds.resources.listener._caller_chains import caller_alpn
from gtm.xds.resources.listener.workload_identity import ADDRESS_KEY, record_original_call
from gtm.xds.resources.names import CALLER_METADATA
from gtm.xds.resources.proto import as_field, pack_into, proto_duration, set_endpoints
from gtm.xds.resources.route.original_host import HOST_KEY, HOST_PATTERN, ORIGINAL_HEADER
from gtm.xds.sidecar import http, tls
from gtm.xds.sidecar.injected_service import GATEWAYS_THEN_DIRECT, ORIGINAL_DESTINATION

_COMPOSITE_TYPE = "type.googleapis.com/envoy.extensions.clusters.composite.v3.ClusterConfig"
_RESTORE_HOST, _DIRECT = "restore-host", "direct"
_RESTORE_HOST_SOCKET = "@gtm-restore-host"


@cache
def fixed_resources() -> tuple[Resource, ...]:
    """Build the resources that all injected sidecars have."""
    passthrough = _original_destination_cluster(ORIGINAL_DESTINATION)
    return (make_resource(CLUSTER, passthrough.name, passthrough), _fallback_cluster(), *_direct_hop())


def tcp_gateways_cluster(name: str, sockets: Iterable[tuple[str, int]], caller: str = "") -> Resource:
    """With a `caller`, connections present that workload's certificate."""
    cluster = _base_cluster(name)
    if caller:
        cluster.transport_socket.CopyFrom(tls.gateway_socket(caller_alpn(caller)))
    cluster.connect_timeout.CopyFrom(proto_duration(2))
    set_default_keepalive(cluster)
    set_endpoints(cluster, sockets)
    return make_resource(CLUSTER, name, cluster)


def port_announcements(
    proxied_ports: Iterable[int], protected_ports: Iterable[int], only_open_ports: Iterable[int] | None = None
) -> Resource:
    """Build the cluster whose health checks tell the packet rules which inbound ports to capture.

    With `only_open_ports`, they capture every other port. The packet rules of every release reject these
    connections, so none reaches an application.
    """
    addresses = [
        *(IPv4Network(OPEN_PORTS_NETWORK)[port] for port in only_open_ports or ()),
        *([] if only_open_ports is None else [DENY_ALL_ADDRESS]),
        *(IPv4Network(PROXIED_PORTS_NETWORK)[port] for port in proxied_ports),
        *(IPv4Network(PROTECTED_PORTS_NETWORK)[port] for port in protected_ports),
        SIDECAR_ALIVE_ADDRESS,  # last, because it releases all other ports
    ]
    cluster = cluster_pb2.Cluster(name="port-announcements")
    set_endpoints(cluster, [(str(address), OUTBOUND_CAPTURE_PORT) for address in addresses])
    interval = proto_duration(ANNOUNCE_INTERVAL_S)
    check = cluster.health_checks.add(timeout=interval, interval=interval, no_traffic_interval=interval)
    check.healthy_threshold.value = check.unhealthy_threshold.value = 1
    check.tcp_health_check.SetInParent()
    return make_resource(CLUSTER, cluster.name, cluster)


def _base_cluster(name: str) -> cluster_pb2.Cluster:
    cluster = cluster_pb2.Cluster(
        name=name, connect_timeout=proto_duration(10), circuit_breakers=default_circuit_breakers()
    )
    cluster.per_connection_buffer_limit_bytes.value = http_limits.CONNECTION_BUFFER_BYTES
    return cluster


def _http_cluster(name: str) -> cluster_pb2.Cluster:
    """Begin a cluster that uses the caller's HTTP version."""
    cluster = _base_cluster(name)
    options = http_protocol_options_pb2.HttpProtocolOptions()
    options.common_http_protocol_options.max_headers_count.value = http_limits.MAX_HEADERS
    protocols = options.use_downstream_protocol_config
    http_limits.configure_endpoint_http1(options, protocols.http_protocol_options)
    protocols.http2_protocol_options.allow_connect = True
    http_limits.set_flow_control_windows(protocols.http2_protocol_options, http_limits.LOCAL_WINDOW)
    pack_into(cluster.typed_extension_protocol_options[options.DESCRIPTOR.full_name], options)
    return cluster


def _original_destination_cluster(name: str) -> cluster_pb2.Cluster:
    cluster = _http_cluster(name)
    cluster.type = cluster_pb2.Cluster.ORIGINAL_DST
    cluster.lb_policy = cluster_pb2.Cluster.CLUSTER_PROVIDED
    # The application's own keepalive probes end at the sidecar.
    set_default_keepalive(cluster)
    return cluster


def _direct_hop() -> tuple[Resource, ...]:
    """Build the listener that restores a direct call's Host, because all attempts send the same headers."""
    entry = _http_cluster(_RESTORE_HOST)
    entry.load_assignment.cluster_name = entry.name
    entry.load_assignment.endpoints.add().lb_endpoints.add().endpoint.address.pipe.path = _RESTORE_HOST_SOCKET

    manager = http.connection_manager(_RESTORE_HOST)
    record_original_call(manager)
    listener = listener_pb2.Listener(name=_RESTORE_HOST)
    listener.address.pipe.path = _RESTORE_HOST_SOCKET
    listener.per_connection_buffer_limit_bytes.value = http_limits.CONNECTION_BUFFER_BYTES
    listener.filter_chains.add(filters=[http.manager_filter(manager)])

    route = http.route_to(_DIRECT)
    route.match.headers.add(name=ORIGINAL_HEADER).string_match.safe_regex.regex = f"[^/]+/{HOST_PATTERN}"
    route.route.host_rewrite = f"%DYNAMIC_METADATA({CALLER_METADATA}:{HOST_KEY})%"
    direct = _original_destination_cluster(_DIRECT)
    direct.original_dst_lb_config.metadata_key.key = CALLER_METADATA
    direct.original_dst_lb_config.metadata_key.path.add(key=ADDRESS_KEY)
    return (
        make_resource(CLUSTER, entry.name, entry),
        make_resource(LISTENER, listener.name, listener),
        http.route_configuration(_RESTORE_HOST, [route, http.route_to(_DIRECT)]),
        make_resource(CLUSTER, direct.name, direct),
    )


def _fallback_cluster() -> Resource:
    """Build a composite cluster, which selects a cluster by attempt, so the fallback needs no agent."""
    attempts = [http.GATEWAYS] * http.GATEWAY_ATTEMPTS + [_RESTORE_HOST]
    cluster = _base_cluster(GATEWAYS_THEN_DIRECT)
    cluster.lb_policy = cluster_pb2.Cluster.CLUSTER_PROVIDED
    cluster.cluster_type.name = "envoy.clusters.composite"
    # xds-protos lacks this message. Its field 1 lists the entries, and an entry's field 1 is its name.
    config = cluster.cluster_type.typed_config
    config.type_url = _COMPOSITE_TYPE
    config.value = b"".join(as_field(1, StringValue(value=name)) for name in attempts)
    return make_resource(CLUSTER, cluster.name, cluster)
