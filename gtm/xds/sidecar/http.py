# SPDX-License-Identifier: Apache-2.0
"""Builds the HTTP settings that a sidecar's inbound and outbound sides share.

Timeouts and request limits belong to the gateways, so a sidecar adds none that is stricter.
"""

from collections.abc import Iterable

from envoy.config.cluster.v3 import cluster_pb2
from envoy.config.core.v3 import protocol_pb2
from envoy.config.listener.v3 import listener_components_pb2
from envoy.config.route.v3 import route_components_pb2, route_pb2
from envoy.extensions.filters.http.router.v3 import router_pb2
from envoy.extensions.filters.network.http_connection_manager.v3 import (
    http_connection_manager_pb2 as hcm_pb2,
)
from envoy.extensions.retry.host.previous_hosts.v3 import previous_hosts_pb2
from envoy.extensions.upstreams.http.v3 import http_protocol_options_pb2

from gtm.xds.resource import ROUTE, Resource, make_resource
from gtm.xds.resources.listener import http_limits, local_replies, upgrades
from gtm.xds.resources.proto import ads_config_source, boolean, pack, pack_into, proto_duration
from gtm.xds.sidecar.tls import MAX_CONNECTION_S

GATEWAYS = "gateways"
"""The Envoy cluster of the local gateways."""
GATEWAY_ATTEMPTS = 3


def connection_manager(
    route_config_name: str, filters: Iterable[hcm_pb2.HttpFilter] = ()
) -> hcm_pb2.HttpConnectionManager:
    """Build a connection manager that uses the route configuration `route_config_name`."""
    router = pack(router_pb2.Router(suppress_envoy_headers=True))
    manager = hcm_pb2.HttpConnectionManager(
        stat_prefix=route_config_name,
        rds=hcm_pb2.Rds(config_source=ads_config_source(), route_config_name=route_config_name),
        http_filters=[*filters, hcm_pb2.HttpFilter(name="envoy.filters.http.router", typed_config=router)],
        server_header_transformation=hcm_pb2.HttpConnectionManager.PASS_THROUGH,
        upgrade_configs=upgrades.upgrade_configs(),
        http2_protocol_options=protocol_pb2.Http2ProtocolOptions(allow_connect=True),
        http_protocol_options=http_limits.downstream_http1_options(),
        generate_request_id=boolean(False),
        proxy_100_continue=True,
        stream_idle_timeout=proto_duration(0),
        internal_address_config=http_limits.no_internal_addresses(),
    )
    http_limits.accept_forwarded_requests(manager, http_limits.LOCAL_WINDOW)
    local_replies.explain_rejections(manager.local_reply_config)
    return manager


def manager_filter(connection_manager: hcm_pb2.HttpConnectionManager) -> listener_components_pb2.Filter:
    name = "envoy.filters.network.http_connection_manager"
    return listener_components_pb2.Filter(name=name, typed_config=pack(connection_manager))


def route_to(envoy_cluster_name: str) -> route_components_pb2.Route:
    """Build a route for every request, without a timeout."""
    return route_components_pb2.Route(
        match=route_components_pb2.RouteMatch(prefix="/"),
        route=route_components_pb2.RouteAction(cluster=envoy_cluster_name, timeout=proto_duration(0)),
    )


def route_to_gateways() -> route_components_pb2.Route:
    """Build a route that tries another gateway if one is unreachable."""
    route = route_to(GATEWAYS)
    retries = route.route.retry_policy
    # Only requests that no gateway has received are retried, so every method is safe.
    retries.retry_on = "connect-failure,refused-stream,reset-before-request"
    retries.num_retries.value = GATEWAY_ATTEMPTS - 1
    retries.host_selection_retry_max_attempts = 5
    other_host = pack(previous_hosts_pb2.PreviousHostsPredicate())
    retries.retry_host_predicate.add(
        name="envoy.retry_host_predicates.previous_hosts", typed_config=other_host
    )
    return route


def route_configuration(name: str, routes: Iterable[route_components_pb2.Route]) -> Resource:
    """Build a route configuration with the same routes for every host."""
    host = route_components_pb2.VirtualHost(name=name, domains=["*"], routes=routes)
    host.request_body_buffer_limit.value = http_limits.REQUEST_BODY_BUFFER_BYTES
    return make_resource(ROUTE, name, route_pb2.RouteConfiguration(name=name, virtual_hosts=[host]))


def set_upstream_protocol(
    cluster: cluster_pb2.Cluster, http2_options: protocol_pb2.Http2ProtocolOptions | None
) -> None:
    """Make a cluster use HTTP/2 with these options, or HTTP/1.1 for None."""
    options = http_protocol_options_pb2.HttpProtocolOptions()
    options.common_http_protocol_options.max_headers_count.value = http_limits.MAX_HEADERS
    options.common_http_protocol_options.max_connection_duration.CopyFrom(proto_duration(MAX_CONNECTION_S))
    if http2_options is None:
        http_limits.configure_endpoint_http1(options, options.explicit_http_config.http_protocol_options)
    else:
        options.explicit_http_config.http2_protocol_options.CopyFrom(http2_options)
        options.explicit_http_config.http2_protocol_options.allow_connect = True
        http_limits.set_flow_control_windows(
            options.explicit_http_config.http2_protocol_options, http_limits.LOCAL_WINDOW
        )
        http_limits.cap_connection_requests(options)
    pack_into(cluster.typed_extension_protocol_options[options.DESCRIPTOR.full_name], options)
