# SPDX-License-Identifier: Apache-2.0
"""How the labels in reports reach an assignment."""

from dataclasses import replace

from gtm.model.endpoint_labels import MAX_GROUPS
from gtm.model.security import ALWAYS, NEVER
from gtm.policy.load import load_documents
from gtm.xds.service_policies import translate_services
from gtm.xds.snapshot import assemble_assignment, build_snapshot, prepare_translation
from tests.support.endpoint_labels import labelled_report, operation, selecting
from tests.support.gateway_world import Fleet, service_document
from tests.support.tcp_identity import manifest

V1, V2 = ({"app": "pay", "version": version} for version in ("v1", "v2"))


def fleet_with(report, *manifests, service=None):
    return Fleet(
        domains={"eu": "eu.test"},
        services=(service or service_document("shop/pay", []),),
        exports={"shop/pay": ("eu",)},
        reports={("shop/pay", "eu"): report},
        policies=tuple(load_documents("\n---\n".join(manifests))[0]),
    )


def admissions(fleet):
    (service,), _ = translate_services(fleet.world())
    return [port.security.requests.admission for port in service.ports]


def test_only_a_change_of_tested_labels_rebuilds_the_catalog():
    fleet = fleet_with(labelled_report(V1 | {"hash": "a"}), selecting("v2", V2, "DENY", {}))
    first = fleet.world()
    translation = prepare_translation(first, fleet.plan())
    assignment = assemble_assignment(translation, "eu")
    for labels, is_same in (([V1 | {"hash": "b"}], True), ([V1, V2], False), ([], False), ([V1], False)):
        services = replace(fleet, reports={("shop/pay", "eu"): labelled_report(*labels)}).world().services
        world, previous = first.evolve(services=services), translation
        translation = prepare_translation(world, fleet.plan(), previous)
        assignment = assemble_assignment(translation, "eu", assignment)
        assert (translation.catalog is previous.catalog) is is_same
        assert assignment.snapshot.resources == build_snapshot(world, fleet.plan(), "eu").resources


def test_a_subset_without_labels_has_the_policies_of_all_endpoints():
    rule = manifest(
        "networking.istio.io/v1", "DestinationRule", {"host": "pay", "subsets": [{"name": "all"}]}
    )
    fleet = fleet_with(labelled_report(V1, V2), selecting("v2", V2, "DENY", {}), rule)
    (service,), _ = translate_services(fleet.world())
    assert (service.failure, service.ports[0].security.requests_to("all").admission) == ("", NEVER)


def test_a_label_with_too_many_values_is_omitted_and_still_selects():
    report = labelled_report(*(V1 | {"pod": f"pay-{number}"} for number in range(MAX_GROUPS + 1)))
    assert (report.labels.omitted_keys, len(report.labels.variants)) == (("pod",), 1)
    assert admissions(fleet_with(report, selecting("one", V1 | {"pod": "pay-7"}, "DENY", {}))) == [NEVER]
    assert admissions(fleet_with(report, selecting("one", V2 | {"pod": "pay-7"}, "DENY", {}))) == [ALWAYS]


def test_a_number_that_names_two_ports_denies_at_both_and_admits_only_at_the_service_port():
    text = "{apiVersion: gtm.internal/v1alpha1, kind: GlobalService, metadata: {namespace: shop, name: pay},"
    (service,), _ = load_documents(text + " spec: {ports: [{name: a, port: 80}, {name: b, port: 8080}]}}")
    report = labelled_report(V1, ports=((80, 8080), (8080, 9090)))
    for action, rule, expected in (
        ("DENY", operation(ports=["8080"]), [NEVER, NEVER]),
        ("ALLOW", operation(ports=["8080"]), [NEVER, ALWAYS]),
        ("DENY", operation(notPorts=["8080"]), [NEVER, ALWAYS]),
        ("ALLOW", operation(ports=["9090"]), [NEVER, ALWAYS]),
    ):
        assert (
            admissions(fleet_with(report, selecting("port", V1, action, rule), service=service)) == expected
        )
