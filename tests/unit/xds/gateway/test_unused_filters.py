# SPDX-License-Identifier: Apache-2.0
"""A request runs only the filters and loggers that its service needs."""

from dataclasses import replace

import pytest
from envoy.config.accesslog.v3.accesslog_pb2 import ComparisonFilter
from envoy.config.listener.v3.listener_pb2 import Listener
from envoy.data.accesslog.v3.accesslog_pb2 import UpstreamEnd
from envoy.extensions.filters.http.router.v3.router_pb2 import Router

from gtm.xds.gateway.capabilities import adapt_listeners
from gtm.xds.gateway.localize import (
    GatewayTlsKeyPairs,
    LocalGateway,
    add_local_endpoints,
    build_gateway_snapshot,
)
from gtm.xds.resource import LISTENER
from gtm.xds.resources.listener.filter_inspection import connection_managers
from tests.golden.agent import extensions_of
from tests.golden.render import gateway_of
from tests.support.gateway_world import policy_document
from tests.unit.xds.patched import LUA, MANAGER, built, envoy_filter, host, manager, patch

GATEWAY = LocalGateway(name="eu-1", bind_address="127.0.0.1", egress_port=1, ingress_port=2, public_port=3)
KEYS = GatewayTlsKeyPairs(certificate_chain=b"chain", private_key=b"key")
OUTBOUND = ["health_check", "gtm.access.path", "gtm.access.foreseen", "gtm.access", "router"]
PLAIN = {"egress": OUTBOUND, "public": OUTBOUND, "ingress": ["health_check", "rbac", "router"]}
DENY_ALL = """
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {namespace: shop, name: deny}
spec: {action: DENY, rules: [{}]}
"""
PLUGIN = f"""
apiVersion: extensions.istio.io/v1alpha1
kind: WasmPlugin
metadata: {{namespace: shop, name: plugin}}
spec: {{url: "https://plugins.test/a.wasm", sha256: {"a" * 64}, phase: AUTHN}}
"""
SCRIPT = {"name": "script", "typed_config": LUA}


def gateway_snapshot(fleet, *documents, gateway=GATEWAY):
    return build_gateway_snapshot(add_local_endpoints(built(fleet, *documents).snapshot, {}), gateway, KEYS)


def running_filters(snapshot, listener_name):
    virtual_host = host(snapshot, listener_name)
    configured = {
        name for level in (virtual_host, *virtual_host.routes) for name in level.typed_per_filter_config
    }
    return [
        http_filter.name.removeprefix("envoy.filters.http.")
        for http_filter in manager(snapshot, listener_name).http_filters
        if not http_filter.disabled or http_filter.name in configured
    ]


def at_filter(name):
    return {"filterChain": {"filter": {"name": MANAGER, "subFilter": {"name": f"envoy.filters.http.{name}"}}}}


def test_a_plain_service_runs_only_readiness_authorization_and_the_router(fleet):
    snapshot = gateway_snapshot(fleet)
    assert {name: running_filters(snapshot, name) for name in PLAIN} == PLAIN


def test_a_policy_enables_its_filter_without_a_listener_change(fleet):
    snapshot = gateway_snapshot(fleet, policy_document(DENY_ALL))
    assert running_filters(snapshot, "ingress") == ["health_check", "rbac", "gtm.access", "router"]
    assert snapshot.of(LISTENER) == gateway_snapshot(fleet).of(LISTENER)


def test_the_fault_filters_run_where_drills_are_allowed(fleet):
    snapshot = gateway_snapshot(fleet, gateway=replace(GATEWAY, allows_drill_faults=True))
    added = {name: set(running_filters(snapshot, name)) - set(PLAIN[name]) for name in PLAIN}
    assert added == {"egress": {"fault"}, "public": {"fault"}, "ingress": {"gtm.cut"}}


@pytest.mark.parametrize(
    "extension",
    [
        envoy_filter(patch("HTTP_FILTER", "INSERT_FIRST", SCRIPT)),
        envoy_filter(patch("HTTP_FILTER", "INSERT_FIRST", SCRIPT), namespace="shop"),
        policy_document(PLUGIN),
    ],
    ids=["shared filter", "scoped filter", "plugin"],
)
def test_no_filter_is_skipped_after_one_that_may_select_another_route(fleet, extension):
    snapshot = gateway_snapshot(fleet, extension)
    extended = [name for name in PLAIN if running_filters(snapshot, name) != PLAIN[name]]
    assert extended
    for name in extended:
        assert {f"gtm.jwt.{name}", "gtm.access", "local_ratelimit"} <= set(running_filters(snapshot, name))


def test_a_patched_filter_runs_for_every_service(fleet):
    config = {
        "@type": "type.googleapis.com/envoy.extensions.filters.http.fault.v3.HTTPFault",
        "abort": {"http_status": 418, "percentage": {"numerator": 1}},
    }
    value = {"name": "envoy.filters.http.fault", "typed_config": config}
    merge = envoy_filter(patch("HTTP_FILTER", "MERGE", value, listener=at_filter("fault")))
    assert "fault" in running_filters(gateway_snapshot(fleet, merge), "public")


def matches_success(log_filter, expressions):
    """Evaluate a log filter for a plain HTTP 200, and collect the CEL expressions that it reaches."""
    kind = log_filter.WhichOneof("filter_specifier")
    config = getattr(log_filter, kind)
    if kind in {"and_filter", "or_filter"}:
        combine = all if kind == "and_filter" else any
        return combine(matches_success(operand, expressions) for operand in config.filters)
    if kind == "extension_filter":
        expressions.append(config)
        return True
    if kind == "log_type_filter":
        return UpstreamEnd in config.types
    if kind == "status_code_filter":
        assert not config.comparison.value.runtime_key
        status = config.comparison.value.default_value
        return {ComparisonFilter.GE: status <= 200, ComparisonFilter.EQ: status == 200}[config.comparison.op]
    if kind == "duration_filter":
        return config.comparison.op == ComparisonFilter.LE  # the response is fast
    if kind == "header_filter":
        return config.header.invert_match
    assert kind == "response_flag_filter"
    return False


@pytest.mark.parametrize(
    ("listener_name", "expression_count"), [("egress", 1), ("public", 1), ("ingress", 0)]
)
def test_a_success_runs_one_logger_and_uses_cel_only_to_exclude_peers(fleet, listener_name, expression_count):
    extensions = extensions_of(gateway_of("base"))
    listener = adapt_listeners(gateway_snapshot(fleet), extensions).of(LISTENER)[listener_name]
    ((_, config),) = connection_managers(Listener.FromString(listener.body))
    router = Router.FromString(config.http_filters[-1].typed_config.value)
    expressions = []
    loggers = [
        log for log in (*config.access_log, *router.upstream_log) if matches_success(log.filter, expressions)
    ]
    assert (len(loggers), len(expressions)) == (1, expression_count)
