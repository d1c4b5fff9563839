# SPDX-License-Identifier: Apache-2.0
"""The inventory derives services and endpoints from Kubernetes objects in the API's format."""

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from gtm.kubernetes.objects import KubernetesObject, ObjectChange
from gtm.model.ids import ServiceKey
from gtm.model.locality import Locality
from gtm.model.multicluster_service import ExportConflict
from gtm_agent.kubernetes.core_types import EndpointSlice, KubeService
from gtm_agent.kubernetes.service_export import (
    MAX_METADATA_BYTES,
    ExportStatus,
    KubeStatusCondition,
    ServiceExport,
)
from gtm_agent.services import DiscoveredEndpoint, DiscoveredService, ProbeKind
from gtm_agent.sources.kubernetes.services import KubernetesInventory

WEB = ServiceKey("shop", "web")
Tree = dict[str, object]


def service(labels: Tree | None = None, annotations: Tree | None = None, **spec: object) -> KubeService:
    ports = [{"name": "http", "port": 80, "targetPort": 8080}, {"name": "metrics", "port": 9090}]
    metadata = {"namespace": "shop", "name": "web", "labels": labels, "annotations": annotations}
    tree = {"metadata": metadata, "spec": {"clusterIP": "10.96.0.7", "ports": ports} | spec}
    return msgspec.convert(tree, KubeService)


def endpoint(address: str, **others: object) -> Tree:
    return {"addresses": [address]} | others


def part(
    *endpoints: Tree, name: str = "web-1", labels: Tree | None = None, **others: object
) -> EndpointSlice:
    labels = {"kubernetes.io/service-name": "web"} if labels is None else labels
    tree = {
        "metadata": {"namespace": "shop", "name": name, "labels": labels},
        "addressType": "IPv4",
        "ports": [{"name": "metrics", "port": 9100}, {"name": "http", "port": 8080}],
        "endpoints": list(endpoints),
    }
    return msgspec.convert(tree | others, EndpointSlice)


def thing(name: str, namespace: str = "shop", **labels: str) -> ObjectChange[KubernetesObject]:
    tree = {"metadata": {"namespace": namespace, "name": name, "labels": labels}}
    return ObjectChange(ServiceKey(namespace, name), msgspec.convert(tree, KubernetesObject))


def export(name: str, **spec: Tree) -> ObjectChange[ServiceExport]:
    tree = {"metadata": {"namespace": "shop", "name": name}, "spec": spec}
    return ObjectChange(ServiceKey("shop", name), msgspec.convert(tree, ServiceExport))


def inventory(service: KubeService, *slices: EndpointSlice, exported: bool = True) -> KubernetesInventory:
    made = KubernetesInventory()
    made.update_services([ObjectChange(service.metadata.key, service)])
    made.update_slices([ObjectChange(one.metadata.key, one) for one in slices])
    if exported:
        made.update_exports([export("web")])
    return made


def web(made: KubernetesInventory) -> DiscoveredService:
    services = made.services()
    assert services is not None
    return services[WEB]


def addresses(made: KubernetesInventory) -> list[str]:
    return [one.address for one in web(made).endpoints]


@pytest.mark.parametrize(
    ("fields", "is_exported"),
    [
        ({}, True),
        ({"labels": {"gtm.internal/export": "false"}}, False),
        ({"selector": None}, False),
        ({"ports": [{"port": 53, "protocol": "UDP"}]}, False),
    ],
    ids=["plain", "opted-out", "no-selector", "udp"],
)
def test_a_namespace_label_exports_its_services(fields, is_exported) -> None:
    label = {"gtm.internal/export": "true"}
    cache = inventory(service(**{"selector": {"app": "web"}} | fields), exported=False)
    cache.update_namespaces([thing("other", "", **label)])
    assert not cache.all_services()

    cache.update_namespaces([thing("shop", "", **label)])
    assert (WEB in cache.all_services()) == is_exported
    assert not cache.errors

    cache.update_namespaces([thing("shop", "")])
    assert not cache.all_services()


def test_only_what_was_asked_for_is_exported() -> None:
    made = inventory(service(), part(endpoint("10.1.0.1")), exported=False)
    assert made.services() is None
    made.update_exports([export("web")])
    assert addresses(made) == ["10.1.0.1"]
    made.update_exports([ObjectChange(WEB, None)])
    assert made.services() == {}
    made.update_services([ObjectChange(WEB, service(labels={"gtm.internal/export": "true"}))])
    assert addresses(made) == ["10.1.0.1"]
    made.update_services([ObjectChange(WEB, service(labels={"gtm.internal/export": "false"}))])
    assert made.services() == {}


@pytest.mark.parametrize(
    ("conditions", "told"),
    [
        (None, (True, False)),
        ({}, (True, False)),
        ({"ready": None}, (True, False)),
        ({"ready": True, "serving": True, "terminating": False}, (True, False)),
        ({"ready": False}, (False, False)),
        ({"ready": False, "serving": True, "terminating": True}, (True, True)),
        ({"ready": False, "serving": False, "terminating": True}, None),
        ({"ready": True, "serving": False, "terminating": True}, None),
    ],
)
def test_conditions(conditions: Tree | None, told: tuple[bool, bool] | None) -> None:
    endpoints = web(inventory(service(), part(endpoint("10.1.0.1", conditions=conditions)))).endpoints
    assert [(one.ready, one.draining) for one in endpoints] == ([told] if told else [])


def test_the_port_of_the_slice_is_the_one_of_the_services_port() -> None:
    made = inventory(service(), part(endpoint("10.1.0.1")))
    told = web(made)
    assert [(one.port, one.additional_ports_by_name) for one in told.endpoints] == [(8080, {"metrics": 9100})]
    ports = [(port.name, port.port, port.protocol) for port in told.ports]
    assert ports == [("http", 80, "HTTP"), ("metrics", 9090, "TCP")]
    made.update_services([ObjectChange(WEB, service(annotations={"gtm.internal/port": "metrics"}))])
    told = web(made)
    assert [one.port for one in told.endpoints] == [9100]
    assert [port.name for port in told.ports] == ["metrics", "http"]


def test_an_address_in_two_slices_counts_once_by_its_best_word() -> None:
    first = part(endpoint("10.1.0.1", conditions={"ready": False}), endpoint("10.1.0.2"))
    second = part(endpoint("10.1.0.1", conditions={"ready": True}), name="web-2")
    assert [(one.address, one.ready) for one in web(inventory(service(), first, second)).endpoints] == [
        ("10.1.0.1", True),
        ("10.1.0.2", True),
    ]


def test_a_dual_stack_service_lists_each_pod_once() -> None:
    slices = (
        part(endpoint("10.1.0.1")),
        part(endpoint("fd00::1"), name="web-2", addressType="IPv6"),
    )
    assert addresses(inventory(service(ipFamilies=["IPv6", "IPv4"]), *slices)) == ["fd00::1"]
    assert addresses(inventory(service(ipFamilies=["IPv4", "IPv6"]), *slices)) == ["10.1.0.1"]
    assert addresses(inventory(service(ipFamilies=["IPv6", "IPv4"]), slices[0])) == ["10.1.0.1"]
    headless = service(clusterIP="None", ipFamilies=["IPv4", "IPv6"])
    assert addresses(inventory(headless, *slices)) == ["10.1.0.1", "fd00::1"]


def test_a_headless_service_names_its_pods() -> None:
    told = web(inventory(service(clusterIP="None"), part(endpoint("10.1.0.1", hostname="db-0"))))
    assert told.headless
    assert told.endpoints[0].hostname == "db-0"


def test_places_come_from_the_slice_and_else_from_the_node() -> None:
    zoned, bare = endpoint("10.1.0.1", nodeName="n1", zone="a"), endpoint("10.1.0.2", nodeName="n2")
    made = inventory(service(), part(zoned, bare))
    assert [one.locality for one in web(made).endpoints] == [Locality(zone="a"), Locality()]
    labels = {"topology.kubernetes.io/zone": "b", "topology.istio.io/subzone": "rack-1"}
    made.update_nodes([thing("n2", "", **labels)])
    assert web(made).endpoints[1].locality == Locality(zone="b", sub_zone="rack-1")
    made.update_nodes([ObjectChange(ServiceKey("", "n2"), None)])
    assert made.services() is None, "the node went; its endpoints follow by their own slices"


def test_labels_are_those_of_the_pod() -> None:
    made = inventory(service(), part(endpoint("10.1.0.1", targetRef={"kind": "Pod", "name": "web-0"})))
    assert web(made).endpoints[0].labels == {}
    made.update_pods([thing("web-0", version="v2"), thing("other", version="v1")])
    assert web(made).endpoints[0].labels == {"version": "v2"}


def test_other_clusters_endpoints_are_never_reported_as_own() -> None:
    labels = {"kubernetes.io/service-name": "web", "multicluster.kubernetes.io/source-cluster": "us"}
    assert addresses(inventory(service(), part(endpoint("10.9.0.1"), labels=dict(labels)))) == []


@pytest.mark.parametrize(
    ("bad", "word"),
    [
        (service(type="ExternalName", externalName="db.example.com", ports=[]), "ExternalName"),
        (service(ports=[{"port": 53, "protocol": "UDP"}]), "no TCP port"),
    ],
)
def test_what_cannot_be_exported_is_a_fault(bad: KubeService, word: str) -> None:
    made = inventory(bad)
    assert made.services() is None
    assert word in made.errors[WEB][0]
    made.update_services([ObjectChange(WEB, service())])
    assert WEB in (made.services() or {})
    assert not made.errors


def test_a_name_that_is_no_dns_label_is_a_fault() -> None:
    tree = {"metadata": {"namespace": "shop", "name": "we.b"}, "spec": {"ports": [{"port": 80}]}}
    key = ServiceKey("shop", "we.b")
    made = inventory(msgspec.convert(tree, KubeService))
    made.update_exports([export("we.b")])
    assert made.services() is None
    assert "isn't a DNS label" in made.errors[key][0]


def test_probes_are_read_and_a_slip_changes_nothing() -> None:
    good = service(annotations={"gtm.internal/probe": "{http: /healthz, interval: 2s}"})
    made = inventory(good, part(endpoint("10.1.0.1")))
    probe = web(made).probe
    assert probe
    assert (probe.kind, probe.path_service_or_query, probe.interval_s) == (ProbeKind.HTTP, "/healthz", 2.0)
    for text in ("{http: /healthz", "{htp: /}", "3", "{http: /, grpc: x}", "x" * 5000, "&a [*a, *a]"):
        made.update_services([ObjectChange(WEB, service(annotations={"gtm.internal/probe": text}))])
        assert made.services() is None, text
        assert "gtm.internal/probe" in made.errors[WEB][0]
        assert "the last good version stays" in made.errors[WEB][0]
    made.update_services([ObjectChange(WEB, service(annotations={"gtm.internal/port": "htpp"}))])
    assert web(made).endpoints == (
        DiscoveredEndpoint(address="10.1.0.1", port=8080, additional_ports_by_name={"metrics": 9100}),
    )
    assert "known: http, metrics" in made.errors[WEB][0]


@pytest.mark.parametrize(
    ("name", "value", "as_label", "as_annotation"),
    [
        ("team", "a", True, True),
        ("example.com/Team_1", "", True, True),
        ("team", "two words", False, True),
        ("team", "x" * 64, False, True),
        ("a b", "c", False, False),
        ("example.com/", "c", False, False),
        ("-/team", "c", False, False),
        ("Example.com/team", "c", False, True),
        ("a/b/c", "c", False, False),
        ("x" * 64, "c", False, False),
        ("team\n", "c", False, False),
        ("team", "c" * MAX_METADATA_BYTES, False, False),
    ],
)
def test_an_import_is_given_only_what_kubernetes_takes(
    name: str, value: str, as_label: bool, as_annotation: bool
) -> None:
    for field, good in (("exportedLabels", as_label), ("exportedAnnotations", as_annotation)):
        made = inventory(service(), exported=False)
        made.update_exports([export("web", **{field: {name: value}})])
        told = web(made).export
        assert told
        assert {**told.labels, **told.annotations} == ({name: value} if good else {})
        assert (field in "".join(made.errors.get(WEB, ()))) is not good


def test_an_export_is_told_what_becomes_of_it() -> None:
    made = inventory(service(type="ExternalName"))
    made.update_exports([export("ghost")])
    made.services()

    def told(name: str) -> dict[str, tuple[str, str, str]]:
        found = made.pending_export_conditions("now")[ServiceKey("shop", name)]
        return {one.type: (one.status, one.reason, one.last_transition_time) for one in found}

    assert told("web") == {
        "Valid": ("False", "InvalidServiceType", "now"),
        "Ready": ("False", "Pending", "now"),
    }
    assert told("ghost")["Valid"][1] == "NoService"
    foreign = KubeStatusCondition("Programmed", "True", "Other", "", "then")
    status = ExportStatus((KubeStatusCondition("Valid", "True", "Valid", "", "then"), foreign))
    known = msgspec.structs.replace(export("web").object, status=status)
    made.update_exports([ObjectChange(WEB, known), ObjectChange(ServiceKey("shop", "ghost"), None)])
    made.update_services([ObjectChange(WEB, service())])
    made.services()
    after = made.pending_export_conditions("now")[WEB]
    assert [(one.type, one.status, one.last_transition_time) for one in after] == [
        ("Valid", "True", "then"),
        ("Ready", "True", "now"),
        ("Programmed", "True", "then"),
    ]
    made.update_exports([ObjectChange(WEB, msgspec.structs.replace(known, status=ExportStatus(after)))])
    assert not made.pending_export_conditions("later")

    def conflict() -> KubeStatusCondition | None:
        found = made.pending_export_conditions("later").get(WEB, ())
        return next((one for one in found if one.type == "Conflict"), None)

    made.set_conflicts(
        {WEB: (ExportConflict("PortConflict", "ports: 80"), ExportConflict("TypeConflict", "type: a"))}
    )
    wanted = KubeStatusCondition(
        "Conflict", "True", "PortConflict,TypeConflict", "ports: 80; type: a", "later"
    )
    assert conflict() == wanted
    made.set_conflicts({WEB: ()})
    assert conflict() == KubeStatusCondition("Conflict", "False", "NoConflicts", "", "later")
    made.update_exports(
        [ObjectChange(WEB, msgspec.structs.replace(known, status=ExportStatus((*after, wanted))))]
    )
    made.update_services([ObjectChange(WEB, None)])
    made.services()
    assert [one.type for one in made.pending_export_conditions("later")[WEB]] == [
        "Valid",
        "Ready",
        "Programmed",
    ]


OBJECTS = st.lists(
    st.tuples(
        st.sampled_from(["web-1", "web-2", "web-3"]),
        st.lists(
            st.tuples(st.sampled_from(["10.1.0.1", "10.1.0.2", "10.1.0.3"]), st.booleans()), unique=True
        ),
    )
)


@given(OBJECTS)
def test_incremental_updates_give_the_same_inventory_as_loading_the_final_state(
    steps: list[tuple[str, list[tuple[str, bool]]]],
) -> None:
    """Intermediate EndpointSlices and a reverted port annotation leave no trace."""
    lived = inventory(service())
    last: dict[str, EndpointSlice] = {}
    for name, endpoints in steps:
        one = part(
            *(endpoint(address, conditions={"ready": ready}) for address, ready in endpoints), name=name
        )
        if endpoints:
            last[name] = one
        else:
            last.pop(name, None)
        lived.update_slices([ObjectChange(one.metadata.key, one if endpoints else None)])
        lived.services()
    lived.update_services([ObjectChange(WEB, service(annotations={"gtm.internal/port": "metrics"}))])
    lived.services()
    lived.update_services([ObjectChange(WEB, service())])
    assert web(lived) == web(inventory(service(), *last.values()))


@pytest.mark.parametrize(
    ("name", "is_allowed"),
    [("db.test", True), ("a.eu.db.test.", True), ("otherdb.test", False), ("db.test.example", False)],
)
def test_an_external_name_is_exported_only_in_an_allowed_domain(name, is_allowed):
    made = KubernetesInventory(external_name_domains=["db.test"])
    made.update_services([ObjectChange(WEB, service(type="ExternalName", externalName=name))])
    made.update_exports([export("web")])
    if is_allowed:
        exported = web(made)
        [only] = exported.endpoints
        assert (only.dns_name, exported.target_ports(only)) == (name, {80: 80, 9090: 9090})
    else:
        assert not made.all_services()
        assert "externalNameDomains" in made.errors[WEB][0]


def test_an_invalid_check_differs_from_no_check():
    assert web(inventory(service(annotations={"gtm.internal/health-check": "{pth: /}"}))).has_invalid_probe
    assert not web(inventory(service())).has_invalid_probe
