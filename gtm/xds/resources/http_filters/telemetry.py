# SPDX-License-Identifier: Apache-2.0
"""Adds access logs, metrics and tracing to listeners and virtual hosts. Envoy needs no filter for them."""

from envoy.config.route.v3 import route_components_pb2
from envoy.extensions.filters.network.http_connection_manager.v3 import http_connection_manager_pb2 as hcm_pb2

from gtm.xds.resources.http_filters.feature import ALL_LISTENERS, HostContext, HttpFeature, SharedChainContext
from gtm.xds.resources.telemetry import access_logs_metrics


def _configure_manager(
    connection_manager: hcm_pb2.HttpConnectionManager, context: SharedChainContext
) -> None:
    access_logs_metrics.add_listener_telemetry(
        connection_manager, context.listener, context.cluster, context.telemetry
    )


def _configure_virtual_host(host: route_components_pb2.VirtualHost, context: HostContext) -> None:
    direction = access_logs_metrics.LISTENER_DIRECTIONS[context.listener]
    access_logs_metrics.enable_host_telemetry(host, context.service.telemetry.of(direction))


FEATURE = HttpFeature(
    listeners=ALL_LISTENERS,
    configure_manager=_configure_manager,
    configure_virtual_host=_configure_virtual_host,
)
