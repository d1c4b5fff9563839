# SPDX-License-Identifier: Apache-2.0
"""No change makes a route write another spelling of a gtm header, and a stored route opens an incident."""

import pytest

from gtm.control.writes.plan_change import prepare
from gtm.incidents.resources import resource_incidents, routing_findings
from gtm.model.persistent_map import Map
from gtm.model.world import World
from tests.support.gateway_world import policy_document, service_document

VIRTUAL_SERVICE = """{apiVersion: networking.istio.io/v1, kind: VirtualService,
metadata: {namespace: shop, name: web}, spec: {hosts: [web], http: [%s]}}"""
HTTP_ROUTE = """{apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute,
metadata: {namespace: shop, name: web},
spec: {parentRefs: [{group: "", kind: Service, name: web}], rules: [%s]}}"""
FILTERS = (
    "filters: [{type: RequestHeaderModifier, requestHeaderModifier: {ACTION: [{name: NAME, value: a}]}}]"
)
HEADERS = "headers: {request: {ACTION: {NAME: a}}}"
ROUTES = [
    VIRTUAL_SERVICE % f"{{{HEADERS}, route: [{{destination: {{host: web}}}}]}}",
    VIRTUAL_SERVICE % f"{{route: [{{{HEADERS}, destination: {{host: web}}}}]}}",
    HTTP_ROUTE % f"{{{FILTERS}, backendRefs: [{{name: web, port: 80}}]}}",
    HTTP_ROUTE % f"{{backendRefs: [{{{FILTERS}, name: web, port: 80}}]}}",
]


def route(template, name, action="set"):
    return policy_document(template.replace("NAME", name).replace("ACTION", action))


def stored(*routes):
    return World(documents=Map({each.key: each for each in (service_document("shop/web"), *routes)}))


@pytest.mark.parametrize("template", ROUTES)
@pytest.mark.parametrize("action", ["set", "add"])
@pytest.mark.parametrize(
    ("name", "errors"), [("x_gtm_caller", 1), ("X.Gtm-Source", 1), ("x_team", 0), ("x_gtmx", 0)]
)
def test_a_new_route_cannot_write_another_spelling(template, action, name, errors):
    failed = prepare(stored(), [route(template, name, action)]).failed_checks
    assert sum("rename the header" in text for text in failed) == errors


def test_a_stored_route_opens_an_incident_and_can_be_edited():
    world = stored(route(ROUTES[0], "x_gtm_caller"))
    (incident,) = resource_incidents(routing_findings(world))
    assert "read as the gateways' x-gtm-caller" in incident.summary
    assert not prepare(world, [route(ROUTES[1], "x_gtm_caller")]).failed_checks
