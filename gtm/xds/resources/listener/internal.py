# SPDX-License-Identifier: Apache-2.0
"""An extra HTTP hop inside one Envoy: an internal listener in front of an ORIGINAL_DST cluster.

A service's cluster still picks the endpoint, so weights, priorities, hashing and retries work as without the
hop. The endpoint's address becomes the internal listener, and its real address travels in metadata. The hop
changes no header, sets no timeout, and marks its own failures (gtm.xds.resources.listener.local_replies).
"""

from collections.abc import Sequence

from envoy.config.cluster.v3 import cluster_pb2
from envoy.config.core.v3 import base_pb2, protocol_pb2
from envoy.config.endpoint.v3 import endpoint_components_pb2
from envoy.config.listener.v3 import listener_pb2
from envoy.config.route.v3 import route_components_pb2
from envoy.extensions.filters.http.router.v3 import router_pb2
from envoy.extensions.filters.network.http_connection_manager.v3 import http_connection_manager_pb2 as hcm_pb2
from envoy.extensions.transport_sockets.internal_upstream.v3 import internal_upstream_pb2

from gtm.xds.resource import LISTENER, Resource, make_resource
from gtm.xds.resources.cluster.clusters import PEER_LABEL
from gtm.xds.resources.cluster.endpoints import SOCKET_MATCH
from gtm.xds.resources.listener import http_limits, upgrades
from gtm.xds.resources.listener.local_replies import build_local_reply_config
from gtm.xds.resources.names import ADDRESS_METADATA
from gtm.xds.resources.proto import boolean, pack, proto_duration, uint32
from gtm.xds.resources.tls import transport_socket

_INTERNAL = "@internal"
_VIA = "via"
_CLEANUP_INTERVAL_S = 3600.0
"""An ORIGINAL_DST cluster forgets an address, and closes its idle connections, after this long unused."""


def route_to(envoy_cluster_name: str) -> route_components_pb2.Route:
    """Build the route of an internal listener. The outer route has all the timeouts."""
    action = route_components_pb2.RouteAction(cluster=envoy_cluster_name, timeout=proto_duration(0))
    # A stream that crosses the upstream's GOAWAY was not processed; it is sent again on a new connection.
    action.retry_policy.retry_on = "refused-stream"
    action.retry_policy.num_retries.CopyFrom(uint32(2))
    return route_components_pb2.Route(match=route_components_pb2.RouteMatch(prefix=""), route=action)


def listener(
    name: str, routes: Sequence[route_components_pb2.Route], filters: Sequence[hcm_pb2.HttpFilter] = ()
) -> Resource:
    """Build an internal listener. Upgrades bypass the `filters`."""
    router = hcm_pb2.HttpFilter(
        name="envoy.filters.http.router", typed_config=pack(router_pb2.Router(suppress_envoy_headers=True))
    )
    manager = hcm_pb2.HttpConnectionManager(
        stat_prefix=name,
        http_filters=[*filters, router],
        generate_request_id=boolean(False),
        server_header_transformation=hcm_pb2.HttpConnectionManager.PASS_THROUGH,
        forward_client_cert_details=hcm_pb2.HttpConnectionManager.ALWAYS_FORWARD_ONLY,
        upgrade_configs=[
            hcm_pb2.HttpConnectionManager.UpgradeConfig(upgrade_type=protocol, filters=[router])
            for protocol in (upgrades.WEBSOCKET, *upgrades.TUNNELS)
        ],
        http_protocol_options=protocol_pb2.Http1ProtocolOptions(
            allow_custom_methods=True, enable_trailers=True
        ),
        http2_protocol_options=protocol_pb2.Http2ProtocolOptions(allow_connect=True),
        proxy_100_continue=True,
        stream_idle_timeout=proto_duration(0),
        common_http_protocol_options=protocol_pb2.HttpProtocolOptions(idle_timeout=proto_duration(0)),
        internal_address_config=http_limits.no_internal_addresses(),
        local_reply_config=build_local_reply_config(with_details=True),
    )
    http_limits.accept_forwarded_requests(manager, http_limits.LOCAL_WINDOW)
    manager.route_config.validate_clusters.CopyFrom(boolean(False))
    host = manager.route_config.virtual_hosts.add(name="internal", domains=["*"], routes=routes)
    host.request_body_buffer_limit.value = http_limits.REQUEST_BODY_BUFFER_BYTES
    message = listener_pb2.Listener(name=name, stat_prefix=name, drain_type=listener_pb2.Listener.MODIFY_ONLY)
    message.internal_listener.SetInParent()
    message.per_connection_buffer_limit_bytes.value = http_limits.CONNECTION_BUFFER_BYTES
    message.filter_chains.add().filters.add(
        name="envoy.filters.network.http_connection_manager", typed_config=pack(manager)
    )
    return make_resource(LISTENER, name, message)


def original_destination(envoy_cluster_name: str) -> cluster_pb2.Cluster:
    """Begin the cluster behind an internal listener. It connects to the address that `redirect` saved."""
    cluster = cluster_pb2.Cluster(
        name=envoy_cluster_name,
        type=cluster_pb2.Cluster.ORIGINAL_DST,
        lb_policy=cluster_pb2.Cluster.CLUSTER_PROVIDED,
        cleanup_interval=proto_duration(_CLEANUP_INTERVAL_S),
        per_connection_buffer_limit_bytes=uint32(http_limits.CONNECTION_BUFFER_BYTES),
    )
    cluster.original_dst_lb_config.metadata_key.key = ADDRESS_METADATA
    cluster.original_dst_lb_config.metadata_key.path.add(key="address")
    return cluster


def allow_redirected(cluster: cluster_pb2.Cluster) -> None:
    """Give a service's cluster the transport socket for redirected endpoints, ahead of its other sockets."""
    config = internal_upstream_pb2.InternalUpstreamTransport(
        transport_socket=transport_socket.endpoint_upstream_socket(None, ())
    )
    config.passthrough_metadata.add(name=ADDRESS_METADATA).kind.host.SetInParent()
    match = cluster_pb2.Cluster.TransportSocketMatch(
        name="internal",
        transport_socket=base_pb2.TransportSocket(
            name="envoy.transport_sockets.internal_upstream", typed_config=pack(config)
        ),
    )
    match.match.fields[_VIA].string_value = _INTERNAL
    cluster.transport_socket_matches.insert(0, match)


def peer_label_of(endpoint: endpoint_components_pb2.LbEndpoint) -> str:
    """Return the peer cluster that an endpoint belongs to, or the mark of the local cluster."""
    return str(endpoint.metadata.filter_metadata[SOCKET_MATCH].fields[PEER_LABEL].string_value)


def address_of(endpoint: endpoint_components_pb2.LbEndpoint) -> str:
    """Return the HOST:PORT of an endpoint that has not been redirected."""
    socket = endpoint.endpoint.address.socket_address
    host = f"[{socket.address}]" if ":" in socket.address else socket.address
    return f"{host}:{socket.port_value}"


def redirect(
    endpoint: endpoint_components_pb2.LbEndpoint,
    internal_listener_name: str,
    *,
    uses_consistent_hash: bool = True,
) -> None:
    """Send an endpoint's requests through the internal listener `internal_listener_name`.

    `uses_consistent_hash` says whether the cluster uses consistent hashing. Metadata is most of an endpoint's
    memory in Envoy, so other clusters get no hash key.
    """
    address, metadata = address_of(endpoint), endpoint.metadata.filter_metadata
    internal = endpoint.endpoint.address.envoy_internal_address
    internal.server_listener_name, internal.endpoint_id = internal_listener_name, address
    metadata[ADDRESS_METADATA].fields["address"].string_value = address
    metadata[SOCKET_MATCH].fields[_VIA].string_value = _INTERNAL
    if uses_consistent_hash:
        # Gateways with and without internal listeners must build the same hash ring.
        metadata["envoy.lb"].fields["hash_key"].string_value = address
