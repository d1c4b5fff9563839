# SPDX-License-Identifier: Apache-2.0
"""Merges all ports of a service into one virtual host, so that gateways update and count it as one.

Settings that differ between ports move from the virtual host to that port's routes.
"""

from envoy.config.route.v3 import route_components_pb2
from envoy.extensions.filters.http.rbac.v3 import rbac_pb2

from gtm.model.traffic import HeaderOrQueryMatch, TextMatch
from gtm.xds.resources import names
from gtm.xds.resources.http_filters.jwt_authn_rbac import ACCESS_FILTER
from gtm.xds.resources.proto import pack
from gtm.xds.resources.route import route_actions

LOOP_GUARD_ROUTE = "loop"
"""The name of the loop guard route, which must come first."""


def port_header_matcher(port: int, *, accepts_plaintext: bool) -> route_components_pb2.HeaderMatcher:
    """Match an additional port at the ingress listener by subset header or, in plaintext, by authority."""
    subset_prefix = names.subset_header_value("", port)
    subset_or_authority = TextMatch("regex", f"{subset_prefix}.*|{names.PLAINTEXT_MARK}[^:]*:{port}")
    return route_actions.header_matcher(
        HeaderOrQueryMatch(
            names.SUBSET_HEADER,
            subset_or_authority if accepts_plaintext else TextMatch("prefix", subset_prefix),
        )
    )


def prepend_port_routes(
    host: route_components_pb2.VirtualHost,
    additional_port_host: route_components_pb2.VirtualHost,
    port_matcher: route_components_pb2.HeaderMatcher,
    *,
    is_first_port_non_http: bool,
) -> None:
    """Prepend the routes of `additional_port_host` to `host`, for requests that match `port_matcher`.

    `is_first_port_non_http` means that `host` belongs to a non-HTTP port and has no settings to preserve.
    """
    if is_first_port_non_http:
        for name, config in additional_port_host.typed_per_filter_config.items():
            if name not in host.typed_per_filter_config:
                host.typed_per_filter_config[name].CopyFrom(config)
    has_loop_guard = bool(host.routes) and host.routes[0].name == LOOP_GUARD_ROUTE
    port_routes = [
        route
        for route in additional_port_host.routes
        if not (has_loop_guard and route.name == LOOP_GUARD_ROUTE)
    ]
    for route in port_routes:
        route.match.headers.append(port_matcher)
        _copy_filter_configs_to_route(route, host, additional_port_host)
    routes = list(host.routes)
    position = 1 if has_loop_guard else 0
    del host.routes[:]
    host.routes.extend([*routes[:position], *port_routes, *routes[position:]])
    _merge_host_settings(host, additional_port_host)


def _copy_filter_configs_to_route(
    route: route_components_pb2.Route,
    host: route_components_pb2.VirtualHost,
    additional_port_host: route_components_pb2.VirtualHost,
) -> None:
    """Copy the other port's per-filter config to its route where it differs from that of `host`.

    Identical config stays on the virtual host, so that all ports share one rate limit bucket.
    """
    for name, config in additional_port_host.typed_per_filter_config.items():
        is_shared = name in host.typed_per_filter_config and host.typed_per_filter_config[name] == config
        if not is_shared and name not in route.typed_per_filter_config:
            route.typed_per_filter_config[name].CopyFrom(config)
    if (
        ACCESS_FILTER in host.typed_per_filter_config
        and ACCESS_FILTER not in additional_port_host.typed_per_filter_config
        and ACCESS_FILTER not in route.typed_per_filter_config
    ):
        route.typed_per_filter_config[ACCESS_FILTER].CopyFrom(pack(rbac_pb2.RBACPerRoute()))


def _merge_host_settings(
    host: route_components_pb2.VirtualHost, additional_port_host: route_components_pb2.VirtualHost
) -> None:
    if additional_port_host.HasField("metadata"):
        host.metadata.MergeFrom(additional_port_host.metadata)
    if not host.virtual_clusters:
        host.virtual_clusters.extend(additional_port_host.virtual_clusters)
    for name in ("request_headers_to_remove", "response_headers_to_remove"):
        headers = getattr(host, name)
        headers.extend(header for header in getattr(additional_port_host, name) if header not in headers)
