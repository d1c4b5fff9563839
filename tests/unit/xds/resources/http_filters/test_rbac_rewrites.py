# SPDX-License-Identifier: Apache-2.0
"""Policies speak of requests as endpoints get them: turned back before a route changes these, they mean the
same."""

import re

import pytest
from envoy.config.route.v3 import route_components_pb2

from gtm.model.document import AuthorizationPolicy
from gtm.model.security import (
    ALWAYS,
    NEVER,
    AccessCondition,
    AttributeMatch,
    RequestAttribute,
    ServiceSecurity,
)
from gtm.model.traffic import HeaderChange
from gtm.policy.translate.authorization import security_of
from gtm.xds.resources.http_filters.rbac_rewrites import request_rewrite_of
from gtm.xds.resources.route.route_actions import change_headers
from tests.support.gateway_world import policy_document, service_document

Route, Match = route_components_pb2.Route, route_components_pb2.RouteMatch


def allowed(rules: str, action: str = "ALLOW") -> ServiceSecurity:
    text = f"""apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {{namespace: shop, name: web}}
spec: {{action: {action}, rules: {rules}}}
"""
    policy = policy_document(text)
    assert isinstance(policy, AuthorizationPolicy)
    return security_of(service_document("shop/web"), [policy], ())


def condition(security: ServiceSecurity) -> AccessCondition:
    assert security.allow is not None
    return security.allow[0].condition


@pytest.mark.parametrize("instead", ["/new", "/new/", "/", "/a\\\\1"])
@pytest.mark.parametrize("fold", [False, True])
def test_a_path_is_judged_as_it_will_be(instead: str, fold: bool) -> None:
    security = allowed("[{to: [{operation: {paths: [/new/a]}}]}]")
    route = Route(match=Match(prefix="/o.d"))
    route.match.case_sensitive.value = not fold
    route.route.prefix_rewrite = instead
    change = request_rewrite_of(route, route)
    path_check, no_dot_segment = condition(change.for_original_request(security)).conditions
    assert path_check == AttributeMatch(RequestAttribute.NEW_PATH, "regex", "/new/a")
    assert no_dot_segment.condition.attribute is RequestAttribute.NEW_PATH
    assert change.path_regex_rewrite is not None
    pattern, substitution = change.path_regex_rewrite
    flags = re.IGNORECASE if pattern.startswith("^(?i)") else re.NOFLAG
    for path, fits in (("/o.d/b/o.d", True), ("/O.d/b/o.d", fold), ("/old/b", False)):
        found = re.sub(pattern.replace("(?i)", ""), substitution, path, flags=flags)
        assert found == (instead + path[4:] if fits else path)


@pytest.mark.parametrize(("instead", "inside"), [("/new/a", True), ("/new", False)])
def test_a_path_that_is_always_the_same_is_judged_at_once(instead: str, inside: bool) -> None:
    security = allowed("[{to: [{operation: {paths: ['/new/{*}']}}]}]")
    whole = Route(match=Match(path="/old"))
    whole.route.prefix_rewrite = instead
    full = Route(match=Match(prefix="/old"))
    full.route.regex_rewrite.pattern.regex, full.route.regex_rewrite.substitution = "^[^?]*", instead
    for route in (whole, full):
        assert condition(request_rewrite_of(route, route).for_original_request(security)) == (
            ALWAYS if inside else NEVER
        )


@pytest.mark.parametrize("action", ["ALLOW", "DENY", "AUDIT"])
def test_a_path_that_could_be_read_as_another_one_is_denied_where_policies_decide(action: str) -> None:
    security = allowed("[{to: [{operation: {paths: [/new]}}]}]", action)
    route = Route(match=Match(prefix="/old"))
    route.route.regex_rewrite.pattern.regex, route.route.regex_rewrite.substitution = "/(a|b)/", "/c/"
    denied = [each.name for each in request_rewrite_of(route, route).for_original_request(security).deny]
    assert denied == {"ALLOW": ["no-sound-path"], "DENY": ["no-sound-path", "shop/web"], "AUDIT": []}[action]


@pytest.mark.parametrize(
    ("rule", "inside"),
    [
        ("when: [{key: 'request.headers[role]', values: [new]}]", True),
        ("when: [{key: 'request.headers[role]', values: [old]}]", False),
        ("when: [{key: 'request.headers[gone]', values: ['*']}]", False),
        ("when: [{key: 'request.headers[gone]', notValues: [a]}]", True),
        ("to: [{operation: {hosts: [new.example]}}]", True),
        ("to: [{operation: {notHosts: ['*.example']}}]", False),
    ],
)
def test_headers_and_authorities_are_judged_as_they_will_be(rule: str, inside: bool) -> None:
    route = Route()
    route.route.host_rewrite_literal = "new.example"
    change_headers(route, HeaderChange(set=(("role", "new"),), remove=("gone",)), HeaderChange())
    security = request_rewrite_of(route, route).for_original_request(allowed(f"[{{{rule}}}]"))
    assert security.allow is not None
    assert security.allow[0].condition == (ALWAYS if inside else NEVER)


@pytest.mark.parametrize(
    "change",
    [
        HeaderChange(set=(("role", "%REQ(x-other)%"),)),
        HeaderChange(add=(("role", "new"),)),
        HeaderChange(remove=("role",), add=(("role", "new"),)),
    ],
)
def test_a_header_that_only_the_request_tells_is_made_ahead(change: HeaderChange) -> None:
    route = Route(match=Match(prefix="/old"))
    change_headers(route, change, HeaderChange())
    security = allowed("[{when: [{key: 'request.headers[role]', values: [new]}]}]")
    wanted = AttributeMatch(RequestAttribute.HEADER, "exact", "new", ("x-gtm-new-role",))
    assert condition(request_rewrite_of(route, route).for_original_request(security)) == wanted
