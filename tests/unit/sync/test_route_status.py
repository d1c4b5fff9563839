# SPDX-License-Identifier: Apache-2.0
"""Route conditions, with the reasons that Gateway API specifies."""

import pytest

from gtm.sync.reconcile import IN_EFFECT, ObjectSyncResult
from gtm.sync.route_status import RouteEvaluator
from tests.unit.sync.test_reconcile import service, stored

WEB = {"group": "", "kind": "Service", "name": "web"}
EDGE = {"name": "edge"}
CONFLICT = ObjectSyncResult(accepted=False, reason_code="Conflict", message="differs")


def manifest(kind, name, namespace="shop", group="gateway.networking.k8s.io", **spec):
    metadata = {"namespace": namespace, "name": name, "generation": 7}
    return {"apiVersion": f"{group}/v1", "kind": kind, "metadata": metadata, "spec": spec}


def route(*parents, kind="HTTPRoute", backend=WEB, **spec):
    return manifest(kind, "web", parentRefs=list(parents), **{"rules": [{"backendRefs": [backend]}], **spec})


def entries(subject, *others, result=IN_EFFECT, now="then", has_gateways=True):
    listener = {"name": "http", "port": 80, "protocol": "HTTP", "hostname": "*.example.com"}
    gateways = [manifest("Gateway", "edge", name, listeners=[listener]) for name in ("shop", "infra")]
    evaluator = RouteEvaluator(stored(service(), *gateways, subject, *others), has_gateways=has_gateways)
    return evaluator.parents(subject, result, now)


def conditions(entry):
    return [(condition["status"], condition["reason"]) for condition in entry["conditions"]]


@pytest.mark.parametrize("kind", ["HTTPRoute", "GRPCRoute"])
def test_each_parent_has_its_own_conditions(kind):
    cases = [
        (WEB, "True", "Accepted"),
        (EDGE, "True", "Accepted"),
        (WEB | {"name": "missing"}, "False", "NoMatchingParent"),
        (EDGE | {"sectionName": "missing"}, "False", "NoMatchingParent"),
        (EDGE | {"port": 81}, "False", "NoMatchingParent"),
        (EDGE | {"namespace": "infra"}, "False", "NotAllowedByListeners"),
    ]
    actual = entries(route(*(case[0] for case in cases), kind=kind, hostnames=["a.example.com"]))
    assert [(entry["parentRef"], *conditions(entry)[0]) for entry in actual] == cases
    assert {conditions(entry)[1] for entry in actual} == {("True", "ResolvedRefs")}
    assert {item["observedGeneration"] for entry in actual for item in entry["conditions"]} == {7}


@pytest.mark.parametrize("parent", [WEB, EDGE])
@pytest.mark.parametrize(
    ("backend", "reason"),
    [
        ({"name": "missing"}, "BackendNotFound"),
        ({"name": "web", "kind": "Bucket", "group": "example.com"}, "InvalidKind"),
        ({"name": "web", "namespace": "infra"}, "RefNotPermitted"),
    ],
)
def test_a_route_with_an_unresolved_backend_is_still_accepted(parent, backend, reason):
    (entry,) = entries(route(parent, backend=backend))
    assert conditions(entry) == [("True", "Accepted"), ("False", reason)]


def test_a_route_that_has_no_effect_says_why():
    rule = {"route": [{"destination": {"host": "web"}}]}
    istio = manifest("VirtualService", "web", group="networking.istio.io", hosts=["web"], http=[rule])
    for (entry,), reason in [
        (entries(route(EDGE, hostnames=["a.example.org"])), "NoMatchingListenerHostname"),
        (entries(route(WEB, rules=[{"filters": [{"type": "ExtensionRef"}]}])), "UnsupportedValue"),
        (entries(route(WEB), result=CONFLICT), "Conflict"),
        (entries(route(WEB), istio), "Conflict"),
    ]:
        assert conditions(entry)[0] == ("False", reason)


def test_a_current_status_stays_as_it_is_and_a_removed_parent_loses_its_entry():
    own, foreign = entries(route(WEB, EDGE)), {"parentRef": WEB, "controllerName": "example.com/mesh"}
    status = {"status": {"parents": [*own, foreign]}}
    assert entries(route(WEB, EDGE) | status, now="later") == [*own, foreign]
    assert entries(route(WEB) | status, now="later") == [foreign, own[0]]


def test_a_route_is_never_rejected_in_the_name_of_another_controllers_gateway():
    status = {"parents": [{"parentRef": EDGE, "controllerName": "example.com/gateway"}]}
    _, entry = entries(route(EDGE) | {"status": status}, result=CONFLICT)
    assert conditions(entry)[0] == ("Unknown", "Conflict")


def test_a_false_condition_is_removed_once_another_controller_reports_on_the_route():
    subject = route(EDGE, backend={"name": "frontend"})
    (before,) = entries(subject)
    assert ("False", "BackendNotFound") in conditions(before)
    foreign = {"parentRef": EDGE, "controllerName": "example.com/gateway"}
    after = entries(subject | {"status": {"parents": [before, foreign]}})
    assert (after[0], conditions(after[1])) == (foreign, [("True", "Accepted")])
    assert entries(subject | {"status": {"parents": after}}, now="later") == after


def test_a_fleet_without_gateways_writes_no_false_condition_before_the_other_controller_reports():
    subject = route(EDGE, backend={"name": "frontend"}, hostnames=["a.example.org"])
    (entry,) = entries(subject, has_gateways=False)
    assert conditions(entry) == [("Unknown", "NoMatchingListenerHostname")]
