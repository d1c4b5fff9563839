# SPDX-License-Identifier: Apache-2.0
"""Which skipped EnvoyFilter patches close access, and which changes may not drop a restriction."""

import pytest

from gtm.control.writes.gateway_check import check_gateway_config, deletion_errors
from gtm.model.persistent_map import Map
from gtm.policy.finding import Severity
from tests.support.gateway_world import Fleet, service_document
from tests.unit.xds.patched import CODE, LUA, A, N, built, envoy_filter, host, patch, sub

FLEET = Fleet(
    domains={"eu": "eu.test"},
    services=(service_document("shop/web", ["web.example.com"]), service_document("shop/cart")),
)
TYPES = "type.googleapis.com/envoy.extensions"
RBAC = {"@type": f"{TYPES}.filters.http.rbac.v3.RBAC"}
DENY = {"name": "deny", "typed_config": RBAC | {"rules": {}}}
BLOCK = {"match": {"prefix": "/admin"}, "direct_response": {"status": 403}}
RESERVED = {"request_headers_to_remove": ["x-gtm-source"]}


def state(*documents):
    world = Fleet(domains=FLEET.domains, services=FLEET.services, policies=documents).world()
    return world.evolve(gateways=Map({"eu": Map()}))


def closures(*documents):
    return [str(each) for each in built(FLEET, *documents).patch_problems if each.fails_requests]


@pytest.mark.parametrize("namespace", ["shop", "istio-system"])
@pytest.mark.parametrize("operation", ["INSERT_BEFORE", "INSERT_AFTER"])
@pytest.mark.parametrize("neighbour", ["a", "b"])
def test_a_restriction_is_not_dropped_with_the_filter_next_to_it(namespace, operation, neighbour):
    first = envoy_filter(patch("HTTP_FILTER", "ADD", A), name="first", namespace=namespace)
    second = envoy_filter(
        patch("HTTP_FILTER", "INSERT_AFTER", A | {"name": "b"}, **sub("a")),
        patch("HTTP_FILTER", operation, DENY, **sub(neighbour)),
        name="second",
        namespace=namespace,
    )
    assert closures(first, second) == []
    (error,) = deletion_errors(state(first, second), [first.key])
    assert f"second: spec.configPatches[1]: not applied to all gateways: it matches {neighbour}" in error
    assert len(closures(second)) == 1
    assert deletion_errors(state(first, second), [first.key, second.key]) == []


@pytest.mark.parametrize("name", ["router", "cors", "jwt_authn", "rbac", "ip_tagging"])
@pytest.mark.parametrize("operation", ["INSERT_BEFORE", "REPLACE"])
def test_a_restriction_next_to_a_filter_of_the_gateways_is_not_missing_it(name, operation):
    beside = envoy_filter(patch("HTTP_FILTER", operation, DENY, **sub(f"envoy.filters.http.{name}")))
    assert not [each for each in closures(beside) if "it matches" in each]


def test_a_restriction_of_tcp_ports_closes_nothing_in_a_fleet_without_any():
    match = {"filterChain": {"filter": {"name": "envoy.filters.network.tcp_proxy"}}}
    assert closures(envoy_filter(patch("NETWORK_FILTER", "INSERT_BEFORE", N, listener=match))) == []


def test_a_blocked_path_is_not_dropped_with_the_route_next_to_it():
    beta = {"name": "beta", "match": {"prefix": "/beta"}, "direct_response": {"status": 200}}
    only_web = {"vhost": {"name": "web.example.com:80"}}
    first, renamed = (
        envoy_filter(
            patch("HTTP_ROUTE", "INSERT_FIRST", beta | {"name": name}, routeConfiguration=only_web),
            name="first",
            namespace="shop",
        )
        for name in ("beta", "gamma")
    )
    match = {"vhost": {"route": {"name": "beta"}}}
    second = envoy_filter(
        patch("HTTP_ROUTE", "INSERT_BEFORE", BLOCK, routeConfiguration=match), name="second", namespace="shop"
    )
    world = state(first, second)
    (error,) = deletion_errors(world, [first.key])
    assert "EnvoyFilter/shop/second" in error
    assert [each.severity for each in check_gateway_config(world, [renamed], ())] == [Severity.ERROR]
    assert deletion_errors(world, [FLEET.services[0].key]) == []
    assert check_gateway_config(world, [service_document("shop/cart", ["cart.example.com"])], ()) == []


def test_a_skipped_block_of_one_path_closes_only_that_path():
    invalid = envoy_filter(patch("HTTP_ROUTE", "INSERT_FIRST", BLOCK | RESERVED), namespace="shop")
    (closed,) = (each for each in host(built(FLEET, invalid).snapshot).routes if each.name == "closed")
    assert (closed.match.prefix, closed.direct_response.status) == ("/admin", 503)


def wasm(code):
    config = {"vm_config": {"runtime": "envoy.wasm.runtime.null", "code": {"local": code}}}
    return {"@type": f"{TYPES}.filters.http.wasm.v3.Wasm", "config": config}


def lua(script):
    return LUA | {"default_source_code": {"inline_string": script}}


AUTHZ_PER_ROUTE = {"@type": f"{TYPES}.filters.http.ext_authz.v3.ExtAuthzPerRoute"}
RBAC_PER_ROUTE = {"@type": f"{TYPES}.filters.http.rbac.v3.RBACPerRoute"}


@pytest.mark.parametrize(
    ("config", "closes"),
    [
        (AUTHZ_PER_ROUTE | {"disabled": True}, False),
        (AUTHZ_PER_ROUTE | {"check_settings": {}}, True),
        (RBAC_PER_ROUTE, False),
        (RBAC_PER_ROUTE | {"rbac": {"rules": {}}}, True),
        (RBAC | {"shadow_rules": {}}, False),
        (RBAC | {"shadow_rules": {}, "rules": {}}, True),
        (wasm({"inline_string": "envoy.wasm.stats"}), False),
        (wasm({"filename": "/auth.wasm"}), True),
        (CODE, False),
        (lua("-- copy the corresponding header"), False),
        (lua("function envoy_on_request(h) h:respond({[':status'] = '403'}, '') end"), True),
    ],
)
def test_a_skipped_patch_closes_its_service_only_if_it_can_deny(config, closes):
    value = RESERVED | {"typed_per_filter_config": {"mine": config}}
    skipped = envoy_filter(patch("HTTP_ROUTE", "MERGE", value), namespace="shop")
    (problem,) = built(FLEET, skipped).patch_problems
    assert (problem.is_rejected, problem.fails_requests) == (True, closes)
