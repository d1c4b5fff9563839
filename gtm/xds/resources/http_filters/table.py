# SPDX-License-Identifier: Apache-2.0
"""The table of HTTP features, which decides the order of the filters on the shared listeners.

To add a filter, write a module with a `FEATURE` and add one row. gtm.xds.snapshot inserts the filters for
workload identity, EnvoyFilters and WasmPlugins into the finished listeners, next to the filters listed here.
gtm.xds.gateway.unused_filters makes requests skip the filters that their route does not configure.

Every request passes the readiness check, authorization and the router. At the ingress listener,
authorization checks only the calling gateway, unless the service has a policy. A filter from an
EnvoyFilter, a WasmPlugin or the ClientMap may select another route, so the filters after it run for all
services.
"""

from envoy.config.route.v3 import route_components_pb2
from envoy.extensions.filters.network.http_connection_manager.v3 import http_connection_manager_pb2 as hcm_pb2

from gtm.xds.resources import wildcard_hosts
from gtm.xds.resources.http_filters import (
    cors,
    drill_partition,
    fault,
    health_check,
    ip_tagging,
    local_ratelimit,
    peer_rbac,
    policy_bypass,
    router,
    security,
    telemetry,
)
from gtm.xds.resources.http_filters.feature import HostContext, RouteHook, SharedChainContext
from gtm.xds.resources.names import ListenerName
from gtm.xds.resources.route import original_host, session_affinity

HTTP_FEATURES = (
    drill_partition.FEATURE,  # first, so that a partition also fails the readiness check
    health_check.FEATURE,  # before authorization, so that any trusted caller can check readiness
    peer_rbac.FEATURE,
    ip_tagging.FEATURE,
    cors.FEATURE,  # before authorization, because preflight requests carry no token
    policy_bypass.FEATURE,  # adds routes, which the following features configure too
    security.FEATURE,
    fault.FEATURE,  # after the JWT filters, because faults are set per route and routes can match claims
    local_ratelimit.FEATURE,
    wildcard_hosts.FEATURE,
    telemetry.FEATURE,
    original_host.FEATURE,
    session_affinity.FEATURE,  # copies routes, so it follows every feature that changes them
    router.FEATURE,  # Envoy requires the router to be last
)
"""Requests pass through the filters in this order, and the builders call all hooks in this order."""

_FEATURES_BY_LISTENER = {
    listener: [feature for feature in HTTP_FEATURES if listener in feature.listeners]
    for listener in ListenerName
}
ROUTE_HOOKS: dict[ListenerName, list[RouteHook]] = {
    listener: [feature.configure_route for feature in features if feature.configure_route is not None]
    for listener, features in _FEATURES_BY_LISTENER.items()
}
"""For each listener, the functions that add the settings of its features to a route."""


def configure_manager(connection_manager: hcm_pb2.HttpConnectionManager, context: SharedChainContext) -> None:
    """Add the filters and settings of the listener's features to a connection manager."""
    for feature in _FEATURES_BY_LISTENER[context.listener]:
        if feature.build_filters is not None:
            connection_manager.http_filters.extend(feature.build_filters(context))
        if feature.configure_manager is not None:
            feature.configure_manager(connection_manager, context)


def configure_virtual_host(host: route_components_pb2.VirtualHost, context: HostContext) -> None:
    """Add the settings of the listener's features to a virtual host."""
    for feature in _FEATURES_BY_LISTENER[context.listener]:
        if feature.configure_virtual_host is not None:
            feature.configure_virtual_host(host, context)
