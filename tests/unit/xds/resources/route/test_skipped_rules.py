# SPDX-License-Identifier: Apache-2.0
"""The routes that count a skipped rule's requests change no request's action."""

import pytest
from envoy.config.route.v3.route_components_pb2 import Route

from gtm.xds.resources.names import SKIPPED_RULE_STATS
from tests.support.closed_access import resource, text_of
from tests.support.gateway_world import policy_document
from tests.unit.xds.patched import ROUTE_OWN, built, envoy_filter, host, patch


def rule(name, destination, uri, **fields):
    return {"name": name, "match": [{"uri": uri}], "route": [{"destination": {"host": destination}}]} | fields


def routes(fleet, rules, *others, listener="public"):
    route = policy_document(
        text_of(resource("VirtualService", "shop/web", {"hosts": ["web"], "http": rules}))
    )
    return list(host(built(fleet, route, *others).snapshot, listener).routes)


def is_copy(route):
    return route.stat_prefix == SKIPPED_RULE_STATS


CART = rule("cart", "cart", {"prefix": "/api/cart"})
HELP = rule("help", "web", {"prefix": "/api/cart/help"})
LATER = [
    rule("images", "web", {"prefix": "/images"}),
    rule("api", "web", {"prefix": "/api"}, rewrite={"uri": "/v2"}),
]
AFTER_API = envoy_filter(
    patch("HTTP_ROUTE", "INSERT_AFTER", ROUTE_OWN, routeConfiguration={"vhost": {"route": {"name": "api"}}})
)


@pytest.mark.parametrize("patches", [(), (AFTER_API,)])
@pytest.mark.parametrize("uri", [{"prefix": "/api/cart"}, {"exact": "/api/cart"}, {"regex": "/api/c.*"}])
@pytest.mark.parametrize(("earlier", "later"), [([HELP], LATER), ([], [])])
def test_a_copy_is_the_next_route_with_more_conditions(fleet, earlier, later, uri, patches):
    found = routes(fleet, [*earlier, rule("cart", "cart", uri), *later], *patches)
    originals = [each for each in found if not is_copy(each)]
    assert len(originals) < len(found)
    if later:
        assert originals == routes(fleet, [*earlier, *later], *patches)
    for index, route in enumerate(found):
        if is_copy(route):
            original = next(each for each in found[index:] if not is_copy(each))
            copy = Route.FromString(route.SerializeToString())
            copy.ClearField("stat_prefix")
            assert copy.match.headers.pop().name == ":path"
            assert copy == original


def test_only_later_public_routes_that_can_take_the_requests_have_copies(fleet):
    assert {each.name.split("/")[1] for each in routes(fleet, [HELP, CART, *LATER]) if is_copy(each)} == {
        "api"
    }
    assert not any(map(is_copy, routes(fleet, [HELP, CART, *LATER], listener="egress")))
    assert not any(map(is_copy, routes(fleet, [HELP, *LATER])))
