# SPDX-License-Identifier: Apache-2.0
"""Tunnels bypass no filter or policy, and users' settings replace the HTTP/1.1 defaults."""

from envoy.extensions.filters.network.http_connection_manager.v3.http_connection_manager_pb2 import (
    HttpConnectionManager,
)
from envoy.extensions.upstreams.http.v3.http_protocol_options_pb2 import HttpProtocolOptions

from gtm.xds.resources.cluster.clusters import HTTP_OPTIONS
from tests.support.gateway_world import policy_document
from tests.unit.xds.patched import LUA, MANAGER, built, cluster, envoy_filter, host, manager, patch

DENY_ALL = """
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {namespace: shop, name: web}
spec: {}
"""
LONG_IDLE = """
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {namespace: shop, name: web}
spec: {host: web, trafficPolicy: {connectionPool: {http: {idleTimeout: 60s}}}}
"""
USER_FILTER = patch("HTTP_FILTER", "ADD", {"name": "check", "typed_config": LUA})
SPDY_CONFIG = {
    "@type": f"type.googleapis.com/{HttpConnectionManager.DESCRIPTOR.full_name}",
    "upgrade_configs": [{"upgrade_type": "SPDY/3.1"}],
}
ALLOW_SPDY = patch(
    "NETWORK_FILTER",
    "MERGE",
    {"typed_config": SPDY_CONFIG},
    listener={"filterChain": {"filter": {"name": MANAGER}}},
)


def upgrades(fleet, *patches, listener="egress"):
    snapshot = built(fleet, envoy_filter(*patches)).snapshot
    return [config.upgrade_type.lower() for config in manager(snapshot, listener).upgrade_configs]


def test_a_users_filter_turns_tunnels_off_unless_a_patch_lists_them(fleet):
    assert upgrades(fleet, USER_FILTER) == ["websocket"]
    for listener in ("egress", "public"):
        assert upgrades(fleet, USER_FILTER, ALLOW_SPDY, listener=listener) == ["websocket", "spdy/3.1"]


def test_a_protocol_that_a_patch_lists_appears_once(fleet):
    assert upgrades(fleet, ALLOW_SPDY).count("spdy/3.1") == 1


def test_an_inserted_route_follows_the_rejections(fleet):
    route = {"name": "own", "match": {"prefix": "/"}, "direct_response": {"status": 200}}
    inserted = envoy_filter(patch("HTTP_ROUTE", "INSERT_FIRST", route))
    routes = host(built(fleet, policy_document(DENY_ALL), inserted).snapshot, "egress").routes
    assert [route.name for route in routes[:3]] == ["loop", "tunnel", "own"]


def test_a_destination_rule_replaces_the_idle_timeout(fleet):
    options, snapshot = HttpProtocolOptions(), built(fleet, policy_document(LONG_IDLE)).snapshot
    cluster(snapshot).typed_extension_protocol_options[HTTP_OPTIONS].Unpack(options)
    assert options.common_http_protocol_options.idle_timeout.ToMilliseconds() == 60_000
