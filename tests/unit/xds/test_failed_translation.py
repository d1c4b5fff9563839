# SPDX-License-Identifier: Apache-2.0
"""An exception in one service's translation closes that service, and affects no other."""

from dataclasses import replace

import pytest

from gtm.control.writes.gateway_check import check_gateway_config
from gtm.model.persistent_map import Map
from gtm.policy.translate import http_route, virtual_service
from gtm.xds import service_policies
from gtm.xds.resource import CLUSTER
from gtm.xds.resources.cluster import clusters
from gtm.xds.snapshot import build_assignment, prepare_translation
from tests.support.failed_translation import STEPS, WEB, break_web, fleet_with_route_to_web
from tests.support.gateway_world import policy_document, service_document
from tests.unit.xds.patched import host

FLEET = fleet_with_route_to_web({"eu": "eu.test"})


def assignment(fleet, previous=None, world=None):
    earlier = previous.translation if previous else None
    translation = prepare_translation(world or fleet.world(), fleet.plan(), earlier)
    built, errors = build_assignment(translation, "eu", previous)
    assert errors == ()
    return built


@pytest.mark.parametrize("step", STEPS)
def test_only_the_failing_service_closes(monkeypatch, step):
    before = assignment(FLEET)
    break_web(monkeypatch, *step)
    after = assignment(FLEET)
    assert [str(each) for each in after.translation.catalog.failure_messages] == [
        "translating shop/web for the gateways failed, so they deny all its callers: ZeroDivisionError: a bug"
    ]
    assert host(after.snapshot, name="pay/web") == host(before.snapshot, name="pay/web")
    assert after.snapshot.of(CLUSTER).keys() == before.snapshot.of(CLUSTER).keys()
    services = {str(key): parts.service for key, parts in after.translation.catalog.services.items()}
    assert dict(services["shop/front"].destinations.security)[WEB].allow == ()

    added = replace(FLEET, services=(*FLEET.services, service_document("pay/new")))
    assert assignment(added, after).snapshot.resources == assignment(added).snapshot.resources


def test_a_failure_after_a_change_of_exporters_closes_the_service(monkeypatch):
    world = FLEET.world()
    before = assignment(FLEET, world=world.evolve(services=Map()))
    break_web(monkeypatch, clusters, "build_egress_and_local_clusters")
    assert assignment(FLEET, before, world).translation.catalog.failure_messages


def test_a_write_that_makes_a_translation_fail_is_rejected(monkeypatch):
    break_web(monkeypatch, service_policies, "translate_rate_limits")
    web, *others = FLEET.services
    without = replace(FLEET, services=tuple(others), policies=()).world().evolve(gateways=Map({"eu": Map()}))
    (error,) = check_gateway_config(without, [web], ())
    assert "error" in str(error)
    assert "translating shop/web" in error.message


ROUTES = {
    (virtual_service, "translate_virtual_service"): """apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {namespace: shop, name: web}
spec: {hosts: [web], http: [{route: [{destination: {host: web}}]}]}""",
    (http_route, "translate_route"): """apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {namespace: shop, name: web}
spec:
  parentRefs: [{group: "", kind: Service, name: web}]
  rules: [{backendRefs: [{name: web, port: 80}]}]""",
}


@pytest.mark.parametrize(("step", "manifest"), ROUTES.items(), ids=["VirtualService", "HTTPRoute"])
def test_a_failure_in_a_route_closes_the_service_that_it_is_for(monkeypatch, step, manifest):
    original = getattr(*step)

    def broken(document, *arguments):
        return 1 / 0 if document.metadata.name == "web" else original(document, *arguments)

    monkeypatch.setattr(*step, broken)
    built = assignment(replace(FLEET, policies=(*FLEET.policies, policy_document(manifest))))
    (message,) = built.translation.catalog.failure_messages
    assert message.startswith("translating shop/web")
    assert built.translation.catalog.services[WEB].service.ports[0].security.requests.allow == ()
