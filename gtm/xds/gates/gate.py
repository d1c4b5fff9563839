# SPDX-License-Identifier: Apache-2.0
"""Builds a gate, through which all connections of one service to one cluster pass.

Envoy's `close_connections_on_host_health_failure` closes only the connections of a TCP proxy, and only those
to a current host of the current version of a cluster. A gate is therefore an internal TCP proxy whose cluster
never changes and has one host. That host's health check asks gtm.xds.gates.control for the gate's position.

    service's cluster -> gate listener -> gate cluster -> exit listener -> endpoint or peer gateway
"""

from enum import IntEnum
from functools import lru_cache
from typing import NamedTuple

from envoy.config.cluster.v3.cluster_pb2 import Cluster
from envoy.config.core.v3.base_pb2 import TransportSocket
from envoy.config.listener.v3.listener_components_pb2 import Filter
from envoy.config.listener.v3.listener_pb2 import Listener
from envoy.config.route.v3.route_components_pb2 import Route
from envoy.extensions.filters.network.set_filter_state.v3 import set_filter_state_pb2
from envoy.extensions.filters.network.tcp_proxy.v3.tcp_proxy_pb2 import TcpProxy
from envoy.extensions.transport_sockets.internal_upstream.v3.internal_upstream_pb2 import (
    InternalUpstreamTransport,
)

from gtm.model.ids import ServiceKey
from gtm.xds.resource import CLUSTER, LISTENER, Resource, make_resource
from gtm.xds.resources import names
from gtm.xds.resources.cluster.circuit_breakers import default_circuit_breakers
from gtm.xds.resources.cluster.clusters import (
    STALL_TIMEOUT_S,
    has_default_timeout,
    keep_stalled_connections,
    set_default_keepalive,
)
from gtm.xds.resources.listener import http_limits, internal
from gtm.xds.resources.proto import pack, proto_duration
from gtm.xds.resources.route.route_actions import header_value_option
from gtm.xds.resources.tls.transport_socket import endpoint_upstream_socket

GATE_PREFIX = "gtm-gate|"
UNAVAILABLE_LISTENER = "gtm-unavailable"
CHECK_INTERVAL_S = 0.1
_NEVER = 2**32 - 1


class GatePosition(IntEnum):
    """The HTTP status that a gate's health check gets. Any other result acts like `UNCHANGED`."""

    OPEN = 200
    CLOSED = 410
    UNCHANGED = 409
    """An open gate stays open, and a closed gate stays closed. The gates of a new Envoy are closed."""


class Gate(NamedTuple):
    """`destination` is a peer cluster or `LOCAL_ZONE`. A concurrency `limiter` replaces the exit listener."""

    service: ServiceKey
    destination: str
    limiter: str = ""

    @property
    def name(self) -> str:
        return f"{GATE_PREFIX}{self.service}|{self.destination}|{self.limiter}"

    @property
    def check_path(self) -> str:
        return f"/{self.service}/{self.destination}"


def through_internal_listener(socket: TransportSocket, *more_metadata: str) -> TransportSocket:
    """Wrap a transport socket, so that it passes the endpoint's real address to an internal listener."""
    config = InternalUpstreamTransport(
        transport_socket=socket if socket.name else endpoint_upstream_socket(None, ())
    )
    for name in (names.ADDRESS_METADATA, *more_metadata):
        config.passthrough_metadata.add(name=name).kind.host.SetInParent()
    return TransportSocket(name="envoy.transport_sockets.internal_upstream", typed_config=pack(config))


@lru_cache(maxsize=1 << 12)
def gate_resources(gate: Gate, control_socket: str) -> tuple[Resource, Resource]:
    """Build a gate's listener and cluster.

    Keep both the same across releases, because a new version cannot cut the connections of the old one.
    """
    state = set_filter_state_pb2.Config()
    address = state.on_new_connection.add(
        object_key="envoy.network.transport_socket.original_dst_address", shared_with_upstream="ONCE"
    )
    address.format_string.text_format_source.inline_string = (
        f"%DYNAMIC_METADATA({names.ADDRESS_METADATA}:address)%"
    )
    pass_address = Filter(name="envoy.filters.network.set_filter_state", typed_config=pack(state))
    return tcp_listener(gate.name, pass_address), _gate_cluster(gate, control_socket)


def exit_resources(
    service: ServiceKey, service_clusters: list[Cluster], *, is_remote: bool
) -> tuple[Resource, Resource]:
    """Build the listener and the cluster that open a service's real connections.

    While a peer is active, the connections outlast a stall of the link, because no other cluster may take
    them. A closing gate still cuts them at once. A new version of the cluster closes no connection.
    """
    cluster = internal.original_destination(_exit_name(service))
    cluster.circuit_breakers.CopyFrom(default_circuit_breakers())
    timeouts_ms = [source.connect_timeout.ToMilliseconds() for source in service_clusters]
    if is_remote and any(map(has_default_timeout, service_clusters)):
        timeouts_ms.append(round(STALL_TIMEOUT_S * 1000))
    cluster.connect_timeout.FromMilliseconds(max(timeouts_ms))
    # The short TCP timeouts of an HTTP/2 port would be too strict for the service's other ports.
    source = min(service_clusters, key=lambda candidate: candidate.HasField("upstream_bind_config"))
    if source.HasField("upstream_connection_options"):
        cluster.upstream_connection_options.CopyFrom(source.upstream_connection_options)
    if source.HasField("upstream_bind_config"):
        cluster.upstream_bind_config.CopyFrom(source.upstream_bind_config)
    set_default_keepalive(cluster)
    if is_remote:
        keep_stalled_connections(cluster)
    return tcp_listener(cluster.name), make_resource(CLUSTER, cluster.name, cluster)


def unavailable_listener() -> Resource:
    """Build the internal listener that replaces the endpoints of a closed HTTP service."""
    route = Route(response_headers_to_add=[header_value_option("retry-after", "1")])
    route.match.prefix = ""
    route.direct_response.status = 503
    route.direct_response.body.inline_string = "no cluster of this single-active service is open\n"
    return internal.listener(UNAVAILABLE_LISTENER, [route])


def _exit_name(service: ServiceKey) -> str:
    return f"gtm-exit|{service}"


def tcp_listener(name: str, *filters: Filter) -> Resource:
    """Build an internal listener that proxies to the cluster of the same name."""
    listener = Listener(name=name, stat_prefix=name, drain_type=Listener.MODIFY_ONLY)
    listener.internal_listener.SetInParent()
    listener.per_connection_buffer_limit_bytes.value = http_limits.CONNECTION_BUFFER_BYTES
    proxy = TcpProxy(stat_prefix=name, cluster=name, idle_timeout=proto_duration(0))
    chain = listener.filter_chains.add(filters=filters)
    chain.filters.add(name="envoy.filters.network.tcp_proxy", typed_config=pack(proxy))
    return make_resource(LISTENER, name, listener)


def _gate_cluster(gate: Gate, control_socket: str) -> Resource:
    cluster = Cluster(
        name=gate.name,
        close_connections_on_host_health_failure=True,
        circuit_breakers=default_circuit_breakers(),
        transport_socket=through_internal_listener(TransportSocket()),
    )
    cluster.per_connection_buffer_limit_bytes.value = http_limits.CONNECTION_BUFFER_BYTES
    cluster.common_lb_config.healthy_panic_threshold.SetInParent()
    cluster.common_lb_config.update_merge_window.SetInParent()
    cluster.load_assignment.cluster_name = gate.name
    endpoint = cluster.load_assignment.endpoints.add().lb_endpoints.add().endpoint
    endpoint.address.envoy_internal_address.server_listener_name = gate.limiter or _exit_name(gate.service)
    endpoint.health_check_config.address.pipe.path = control_socket
    interval = proto_duration(CHECK_INTERVAL_S)
    check = cluster.health_checks.add(
        interval=interval, no_traffic_interval=interval, timeout=proto_duration(1)
    )
    # Only a status that is neither expected nor retriable skips the threshold, so a timeout cuts nothing.
    check.healthy_threshold.value, check.unhealthy_threshold.value = 1, _NEVER
    request = check.http_health_check
    request.host, request.path = "gtm", gate.check_path
    request.retriable_statuses.add(start=100, end=GatePosition.CLOSED)
    request.retriable_statuses.add(start=GatePosition.CLOSED + 1, end=600)
    return make_resource(CLUSTER, gate.name, cluster)
