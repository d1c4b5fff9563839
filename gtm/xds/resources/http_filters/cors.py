# SPDX-License-Identifier: Apache-2.0
"""The CORS filter, which does nothing unless a route has a CORS policy."""

from envoy.config.route.v3 import route_components_pb2
from envoy.extensions.filters.http.cors.v3 import cors_pb2
from envoy.extensions.filters.network.http_connection_manager.v3 import http_connection_manager_pb2 as hcm_pb2

from gtm.model.traffic import HttpRoutingRule
from gtm.xds.resources.http_filters.feature import OUTBOUND_LISTENERS, HttpFeature
from gtm.xds.resources.proto import boolean, pack
from gtm.xds.resources.route.route_actions import string_match

CORS_FILTER = "envoy.filters.http.cors"


def build_cors_filter() -> hcm_pb2.HttpFilter:
    return hcm_pb2.HttpFilter(name=CORS_FILTER, typed_config=pack(cors_pb2.Cors()))


def configure_route(route: route_components_pb2.Route, rule: HttpRoutingRule) -> None:
    cors = rule.cors
    if cors is None:
        return
    config = cors_pb2.CorsPolicy(
        allow_origin_string_match=[string_match(origin) for origin in cors.origins],
        allow_methods=",".join(cors.methods),
        allow_headers=",".join(cors.allowed_headers),
        expose_headers=",".join(cors.exposed_headers),
    )
    if cors.max_age_s is not None:
        config.max_age = str(int(cors.max_age_s))
    if cors.allow_credentials is not None:
        config.allow_credentials.CopyFrom(boolean(cors.allow_credentials))
    if cors.forward_unmatched_preflights is not None:
        config.forward_not_matching_preflights.CopyFrom(boolean(cors.forward_unmatched_preflights))
    route.typed_per_filter_config[CORS_FILTER].CopyFrom(pack(config))


FEATURE = HttpFeature(
    listeners=OUTBOUND_LISTENERS,
    build_filters=lambda _context: [build_cors_filter()],
    configure_route=configure_route,
)
