# SPDX-License-Identifier: Apache-2.0
"""The connection pool to one peer cluster's gateways, shared by all HTTP services (ADR 0034).

HTTP/2 PINGs detect a dead or frozen gateway, however long the application takes to respond. Each pool has its
own TLS context, so a peer is still verified against its own trust bundle only. Each connection carries only a
few streams, because one TCP connection cannot fill a long link while it is new or after a lost packet.

The pools must not preconnect. Envoy repeats a failed preconnect at once, for as long as a stream is open.
"""

from functools import lru_cache
from typing import NamedTuple

from envoy.config.core.v3.socket_option_pb2 import SocketOption
from envoy.extensions.upstreams.http.v3 import http_protocol_options_pb2

from gtm.model.ids import ClusterName
from gtm.xds.resource import CLUSTER, Resource, make_resource
from gtm.xds.resources.cluster.circuit_breakers import default_circuit_breakers
from gtm.xds.resources.cluster.clusters import CONNECT_TIMEOUT_S, HTTP_OPTIONS, set_default_keepalive
from gtm.xds.resources.listener import _stream_windows, http_limits, internal
from gtm.xds.resources.listener.pool_selection import pool_listener
from gtm.xds.resources.proto import pack_into, proto_duration
from gtm.xds.resources.tls import transport_socket

PING_INTERVAL_S = 1.0
PING_TIMEOUT_S = 2.0
"""Allows for an intercontinental round trip with two retransmissions. Any frame from the peer extends it."""

UNSENT_LIMIT = SocketOption(description="TCP_NOTSENT_LOWAT", level=6, name=25, int_value=128 << 10)
"""Without it, the kernel queues megabytes for a reader that has stalled. Data in flight does not count."""

_LARGE_BODY = 1 << 20
_IDLE_S = 600.0
"""Idle connections send PINGs too, so those of a past burst must not stay for Envoy's default of an hour."""


class PeerPoolKey(NamedTuple):
    """Services share a pool unless a DestinationRule gives them a longer connect timeout.

    A service with its own stream window has pools of its own, because its uploads can delay their PINGs.
    """

    peer: ClusterName
    connect_timeout_s: float = CONNECT_TIMEOUT_S
    window_mib: int = 0
    """The stream window in both directions, or 0 for the defaults."""
    owner: str = ""
    """The service that chose the window."""

    @property
    def name(self) -> str:
        """The name of the HTTP/2 cluster. The peer's internal listener has that of the default pool."""
        return f"{self.peer}{self.suffix}|peer"

    @property
    def suffix(self) -> str:
        """The part of the name that distinguishes the pools of one peer."""
        # Without its slash, the service's name does not make the pool look like one of its Envoy clusters.
        window = f"|{self.owner.replace('/', '_')}|{self.window_mib}MiB" if self.window_mib else ""
        return pool_suffix_for_timeout(self.connect_timeout_s) + window


def pool_suffix_for_timeout(connect_timeout_s: float) -> str:
    return f"|{connect_timeout_s * 1000:.0f}ms" if connect_timeout_s > CONNECT_TIMEOUT_S else ""


def is_pool_cluster(envoy_cluster_name: str) -> bool:
    return envoy_cluster_name.endswith(("|peer", "|peer-http1"))


@lru_cache(maxsize=1 << 12)
def pool_resources(pool: PeerPoolKey, response_window: int) -> tuple[Resource, ...]:
    """Build the peer's internal listener, which is the same for all of its pools, and the two clusters.

    `response_window` changes only the HTTP/2 cluster, whose open streams Envoy lets finish.
    """
    default_name = PeerPoolKey(pool.peer).name
    http1_name = f"{default_name}-http1"
    # An external gateway may not support WebSockets over HTTP/2 (RFC 8441).
    upgrade = internal.route_to(http1_name)
    upgrade.match.headers.add(name="upgrade", present_match=True)
    # On a slow link, a large upload would delay the PINGs and the other requests of a shared connection.
    upload = internal.route_to(http1_name)
    size = upload.match.headers.add(name="content-length").range_match
    size.start, size.end = _LARGE_BODY, 1 << 62
    upload.match.headers.add(name="te", present_match=False)  # trailers need HTTP/2
    return (
        pool_listener(default_name, pool.peer, [upgrade, upload, internal.route_to(default_name)]),
        _cluster(pool, pool.name, response_window, http2=True),
        _cluster(pool, f"{pool.name}-http1", response_window, http2=False),
    )


def _cluster(pool: PeerPoolKey, envoy_cluster_name: str, response_window: int, *, http2: bool) -> Resource:
    cluster = internal.original_destination(envoy_cluster_name)
    cluster.connect_timeout.CopyFrom(proto_duration(pool.connect_timeout_s))
    cluster.circuit_breakers.CopyFrom(default_circuit_breakers())
    cluster.upstream_bind_config.socket_options.append(UNSENT_LIMIT)
    protocols = ["h2", "http/1.1"] if http2 else []
    if http2 and pool.window_mib:
        protocols.append(_stream_windows.alpn_protocol(pool.window_mib))
    cluster.transport_socket.CopyFrom(transport_socket.peer_upstream_socket(pool.peer, protocols))
    options = http_protocol_options_pb2.HttpProtocolOptions()
    options.common_http_protocol_options.max_headers_count.value = http_limits.MAX_HEADERS
    options.common_http_protocol_options.max_response_headers_kb.value = http_limits.MAX_HEADERS_KB
    if http2:
        # ALPN decides, so an external gateway that speaks only HTTP/1.1 works too.
        settings = options.auto_config.http2_protocol_options
        window = pool.window_mib << 20 or response_window
        settings.max_concurrent_streams.value = http_limits.MAX_STREAMS
        settings.override_stream_error_on_invalid_http_message.value = True
        http_limits.set_flow_control_windows(settings, window)
        settings.connection_keepalive.interval.CopyFrom(proto_duration(PING_INTERVAL_S))
        settings.connection_keepalive.timeout.CopyFrom(
            proto_duration(max(PING_TIMEOUT_S, pool.connect_timeout_s))
        )
        # Replacing connections also spreads the load over the peer's workers and replicas.
        http_limits.cap_connection_requests(options)
        options.common_http_protocol_options.idle_timeout.CopyFrom(proto_duration(_IDLE_S))
    else:
        set_default_keepalive(cluster)
        options.explicit_http_config.http_protocol_options.enable_trailers = True
    pack_into(cluster.typed_extension_protocol_options[HTTP_OPTIONS], options)
    return make_resource(CLUSTER, envoy_cluster_name, cluster)
