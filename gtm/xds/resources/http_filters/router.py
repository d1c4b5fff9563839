# SPDX-License-Identifier: Apache-2.0
"""The router filter, which forwards a request to the Envoy cluster of its route."""

from envoy.extensions.filters.http.router.v3 import router_pb2
from envoy.extensions.filters.network.http_connection_manager.v3 import http_connection_manager_pb2 as hcm_pb2

from gtm.xds.resources.http_filters.feature import ALL_LISTENERS, HttpFeature, SharedChainContext
from gtm.xds.resources.proto import pack


def _build_filters(_context: SharedChainContext) -> list[hcm_pb2.HttpFilter]:
    config = router_pb2.Router(suppress_envoy_headers=True)
    return [hcm_pb2.HttpFilter(name="envoy.filters.http.router", typed_config=pack(config))]


FEATURE = HttpFeature(listeners=ALL_LISTENERS, build_filters=_build_filters)
