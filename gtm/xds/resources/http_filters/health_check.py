# SPDX-License-Identifier: Apache-2.0
"""The health check filter, which responds on the gateway's readiness path."""

from envoy.extensions.filters.http.health_check.v3 import health_check_pb2
from envoy.extensions.filters.network.http_connection_manager.v3 import http_connection_manager_pb2 as hcm_pb2

from gtm.xds.resources.http_filters.feature import ALL_LISTENERS, HttpFeature, SharedChainContext
from gtm.xds.resources.names import READY_PATH
from gtm.xds.resources.proto import boolean, pack


def _build_filters(_context: SharedChainContext) -> list[hcm_pb2.HttpFilter]:
    config = health_check_pb2.HealthCheck(pass_through_mode=boolean(False))
    config.headers.add(name=":path").string_match.exact = READY_PATH
    return [hcm_pb2.HttpFilter(name="envoy.filters.http.health_check", typed_config=pack(config))]


FEATURE = HttpFeature(listeners=ALL_LISTENERS, build_filters=_build_filters)
