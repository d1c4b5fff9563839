# SPDX-License-Identifier: Apache-2.0
"""Hosts of Ingresses and routes, given as the API sends them: where clients are sent, and what is behind."""

import msgspec
import pytest

from gtm.kubernetes.objects import ObjectChange
from gtm.model.ids import ServiceKey
from gtm.model.report import Exposure, Served
from gtm_agent.health.summary import evaluate_endpoints, summarize
from gtm_agent.kubernetes.core_types import EndpointSlice, KubeService
from gtm_agent.kubernetes.ingress_types import Ingress, KubeGateway, KubeRoute
from gtm_agent.kubernetes.service_export import ServiceExport
from gtm_agent.services import DiscoveredService, EndpointProbeStatus, LoadBalancerAddress, ProbeKind
from gtm_agent.sources.kubernetes.services import KubernetesInventory

Tree = dict[str, object]
SHOP = ServiceKey("shop", "shop")
ASKED: Tree = {"gtm.internal/export": "true"}
MADE = "2026-01-01T00:00:00Z"


def meta(name: str, labels: Tree | None = None, namespace: str = "shop", **others: object) -> Tree:
    return {"namespace": namespace, "name": name, "labels": labels, "creationTimestamp": MADE} | others


def change[KubeObjectT](tree: Tree, kind: type[KubeObjectT]) -> ObjectChange[KubeObjectT]:
    found = msgspec.convert(tree, kind)
    return ObjectChange(found.metadata.key, found)


def turn(made: KubernetesInventory, name: str, *ready: bool) -> None:
    """What is known of a Service's pods."""
    endpoints = [
        {"addresses": [f"10.{len(name)}.0.{index}"], "conditions": {"ready": one}}
        for index, one in enumerate(ready)
    ]
    part: Tree = {
        "metadata": meta(f"{name}-1", {"kubernetes.io/service-name": name}),
        "ports": [{"name": "http", "port": 8080}],
        "endpoints": endpoints,
    }
    made.update_slices([change(part, EndpointSlice)])


def cluster(**pods: tuple[bool, ...]) -> KubernetesInventory:
    """Services with pods that are ready or not; none of them is exported."""
    made = KubernetesInventory()
    for name, ready in pods.items():
        spec = {"ports": [{"name": "http", "port": 80}], "clusterIP": "10.96.0.1"}
        made.update_services([change({"metadata": meta(name), "spec": spec}, KubeService)])
        turn(made, name, *ready)
    return made


def path(service: str, port: object = None) -> Tree:
    return {"path": "/", "backend": {"service": {"name": service, "port": port or {"number": 80}}}}


def ingress(
    *services: str,
    name: str = "shop",
    host: str = "shop.example.com",
    labels: Tree | None = ASKED,
    annotations: Tree | None = None,
    places: list[Tree] | None = None,
    **spec: object,
) -> ObjectChange[Ingress]:
    rules = [{"host": host, "http": {"paths": [path(service) for service in services]}}]
    status = {"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}] if places is None else places}}
    tree: Tree = {
        "metadata": meta(name, labels, annotations=annotations),
        "spec": {"rules": rules} | spec,
        "status": status,
    }
    return change(tree, Ingress)


def told(made: KubernetesInventory, key: ServiceKey = SHOP) -> DiscoveredService | None:
    """What is known of a GlobalService now."""
    made.services()
    return made._desired.get(key)


def found(made: KubernetesInventory, key: ServiceKey = SHOP) -> DiscoveredService:
    service = told(made, key)
    assert service is not None, made.errors
    return service


def counts(service: DiscoveredService) -> tuple[int, int]:
    report = summarize(service, evaluate_endpoints(service, lambda _: None) or (), Served())
    return report.healthy, report.total


def test_an_ingress_that_asks_for_it_is_sent_clients() -> None:
    made = cluster(web=(True, False))
    made.route_index.update_ingresses([ingress("web", labels=None)])
    assert told(made) is None, "never by its name alone"
    made.route_index.update_ingresses([ingress("web")])
    service = found(made)
    assert service.exposed_hosts == Exposure(since=MADE, hosts=("shop.example.com",))
    assert service.load_balancers == (LoadBalancerAddress("192.0.2.1", 80),)
    assert counts(service) == (1, 2)
    made.route_index.update_ingresses([ObjectChange(SHOP, None)])
    assert told(made) is None


def test_a_service_export_asks_too_unless_the_label_says_no() -> None:
    made = cluster(web=(True,))
    made.update_exports([change({"metadata": meta("shop")}, ServiceExport)])
    made.route_index.update_ingresses([ingress("web", labels=None)])
    assert found(made).load_balancers
    ((_, conditions),) = made.pending_export_conditions("now").items()
    assert {one.type: one.status for one in conditions} == {"Valid": "True", "Ready": "True"}
    made.route_index.update_ingresses([ingress("web", labels={"gtm.internal/export": "false"})])
    assert told(made) is None


def test_a_host_is_as_well_as_the_service_behind_it_that_is_worst_off() -> None:
    made = cluster(web=(True, True, True), api=(True, True))
    made.route_index.update_ingresses([ingress("web", "api")])
    assert counts(found(made)) == (2, 2)
    turn(made, "api", True, False)
    assert counts(found(made)) == (1, 2)
    turn(made, "api", False, False)
    assert counts(found(made)) == (0, 2)
    turn(made, "api")
    assert counts(found(made)) == (0, 1), "a Service without a pod is one that isn't well"
    made.route_index.update_ingresses([ingress("web", "nobody")])
    assert counts(found(made)) == (0, 1), "nor is one that isn't there"


def test_an_exported_service_of_the_name_goes_by_its_own_endpoints() -> None:
    made = cluster(shop=(True, True), api=(False,))
    spec = {"ports": [{"name": "http", "port": 80}]}
    made.update_services([change({"metadata": meta("shop", ASKED), "spec": spec}, KubeService)])
    made.route_index.update_ingresses([ingress("shop", "api")])
    service = found(made)
    assert service.export
    assert service.load_balancers == (LoadBalancerAddress("192.0.2.1", 80),)
    assert counts(service) == (2, 2)


@pytest.mark.parametrize(
    ("places", "spec", "wanted"),
    [
        ([{"ip": "192.0.2.1"}], {"tls": [{"hosts": ["shop.example.com"]}]}, [("192.0.2.1", 443)]),
        (
            [{"ip": "192.0.2.1"}, {"ip": "2001:db8::1"}, {"hostname": "lb.example.net"}],
            {},
            [("192.0.2.1", 80), ("2001:db8::1", 80), ("lb.example.net", 80)],
        ),
        ([{"ip": "192.0.2.1", "ports": [{"port": 8443, "protocol": "TCP"}]}], {}, [("192.0.2.1", 8443)]),
    ],
)
def test_load_balancers_of_an_ingress(places: list[Tree], spec: Tree, wanted: list[tuple[str, int]]) -> None:
    made = cluster(web=(True,))
    made.route_index.update_ingresses([ingress("web", places=places, **spec)])
    assert list(found(made).load_balancers or ()) == [LoadBalancerAddress(*one) for one in wanted]


def test_a_status_that_is_empty_for_a_while_takes_nothing_away() -> None:
    made = cluster(web=(True,))
    made.route_index.update_ingresses([ingress("web")])
    before = found(made)
    made.route_index.update_ingresses([ingress("web", places=[])])
    assert found(made) == before
    made.route_index.update_ingresses([ingress("web", places=[{"ip": "192.0.2.9"}])])
    assert found(made).load_balancers == (LoadBalancerAddress("192.0.2.9", 80),)


def test_several_ingresses_of_one_name_make_one_service() -> None:
    named: Tree = {"gtm.internal/service": "shop", "gtm.internal/probe": "{http: /healthz}"}
    made = cluster(web=(True,), api=(True, False))
    made.route_index.update_ingresses(
        [
            ingress("web"),
            ingress(
                "api", name="inner", host="api.example.com", annotations=named, places=[{"ip": "192.0.2.2"}]
            ),
        ]
    )
    service = found(made)
    assert service.exposed_hosts == Exposure(since=MADE, hosts=("api.example.com", "shop.example.com"))
    assert service.load_balancers == (
        LoadBalancerAddress("192.0.2.1", 80),
        LoadBalancerAddress("192.0.2.2", 80),
    )
    assert service.backing_services == ("shop/api", "shop/web")
    assert service.probe
    assert service.probe.kind is ProbeKind.HTTP
    made.route_index.update_ingresses([ObjectChange(SHOP, None)])
    assert found(made).backing_services == ("shop/api",)
    turn(made, "api", True, True)
    assert counts(found(made)) == (2, 2)


def test_a_query_of_prometheus_decides_for_all_that_is_behind() -> None:
    query = "{prometheus: {query: 'queue_length', at_most: 100}}"
    made = cluster(web=(True,), api=(True,))
    made.route_index.update_ingresses([ingress("web", "api", annotations={"gtm.internal/probe": query})])
    service = found(made)
    assert service.probe
    assert (service.probe.kind, service.probe.path_service_or_query) == (ProbeKind.PROMETHEUS, "queue_length")
    assert (service.probe.interval_s, service.probe.timeout_s) == (15, 5)
    judged = evaluate_endpoints(service, lambda _: EndpointProbeStatus(False, "query: 200 is above 100"))
    assert judged
    assert summarize(service, judged, Served()).healthy == 0


def test_hosts_that_only_tls_names_are_the_default_backend_s() -> None:
    made = cluster(web=(True,))
    tls = [{"hosts": ["secure.example.com"]}]
    made.route_index.update_ingresses(
        [
            ingress(
                "web",
                tls=tls,
                rules=[],
                defaultBackend={"service": {"name": "web", "port": {"name": "http"}}},
            )
        ]
    )
    service = found(made)
    assert service.exposed_hosts == Exposure(since=MADE, hosts=("secure.example.com",))
    assert counts(service) == (1, 1)


def test_what_can_t_be_exported_is_told() -> None:
    made = cluster(web=(True,))
    made.route_index.update_ingresses([ingress("web", host="")])
    assert told(made) is None
    assert made.errors[SHOP] == ("Ingress shop/shop: has no host, so it isn't exported",)
    made.route_index.update_ingresses(
        [ingress("web", rules=[{"host": "x.example.com"}, {"host": "no_host"}])]
    )
    assert told(made) is None
    assert "has no backend Service" in made.errors[SHOP][-1]
    dotted = ServiceKey("shop", "shop.v2")
    made.route_index.update_ingresses([ingress("web", name="shop.v2")])
    assert told(made, dotted) is None
    assert any("isn't a DNS label" in fault for faults in made.errors.values() for fault in faults)


LISTENERS = [
    {"name": "http", "port": 80, "protocol": "HTTP"},
    {"name": "https", "port": 8443, "protocol": "HTTPS", "hostname": "*.example.com"},
    {"name": "db", "port": 5432, "protocol": "TCP"},
]


def gateway(labels: Tree | None = None, *addresses: Tree) -> ObjectChange[KubeGateway]:
    tree: Tree = {
        "metadata": meta("front", labels, "infra"),
        "spec": {"gatewayClassName": "any", "listeners": LISTENERS},
        "status": {"addresses": list(addresses) or [{"type": "IPAddress", "value": "192.0.2.7"}]},
    }
    return change(tree, KubeGateway)


def route(
    *hosts: str,
    labels: Tree | None = None,
    accepted: str = "True",
    section: str | None = None,
    weight: int = 1,
    controller: str = "example.com/gateway",
) -> ObjectChange[KubeRoute]:
    parent = {"name": "front", "namespace": "infra"} | ({"sectionName": section} if section else {})
    tree: Tree = {
        "metadata": meta("shop", labels),
        "spec": {
            "parentRefs": [parent],
            "hostnames": list(hosts),
            "rules": [
                {"backendRefs": [{"name": "web", "port": 80}, {"name": "api", "port": 80, "weight": weight}]}
            ],
        },
        "status": {
            "parents": [
                {
                    "parentRef": parent,
                    "controllerName": controller,
                    "conditions": [{"type": "Accepted", "status": accepted}],
                }
            ]
        },
    }
    return change(tree, KubeRoute)


def test_a_rejection_by_gtm_sync_does_not_withdraw_the_hosts_of_an_external_gateway() -> None:
    made = cluster(web=(True,), api=(True,))
    made.route_index.update_gateways([gateway(ASKED)])
    rejected = route("shop.example.com", accepted="False", controller="gtm.internal/sync")
    made.route_index.update_routes("HTTPRoute", [rejected])
    assert found(made).exposed_hosts == Exposure(since=MADE, hosts=("shop.example.com",))


def test_a_gateway_that_asks_for_it_stands_for_all_its_routes() -> None:
    made = cluster(web=(True,), api=(True,))
    made.route_index.update_routes("HTTPRoute", [route("shop.example.com")])
    assert told(made) is None
    made.route_index.update_gateways([gateway()])
    assert told(made) is None
    made.route_index.update_gateways([gateway(ASKED)])
    service = found(made)
    assert service.exposed_hosts == Exposure(since=MADE, hosts=("shop.example.com",))
    assert service.load_balancers == (LoadBalancerAddress("192.0.2.7", 8443),)
    assert service.backing_services == ("shop/web", "shop/api")
    made.route_index.update_routes(
        "HTTPRoute", [route("shop.example.com", labels={"gtm.internal/export": "false"})]
    )
    assert told(made) is None


@pytest.mark.parametrize(
    ("hosts", "section", "wanted", "port"),
    [
        (("shop.example.com",), "http", ("shop.example.com",), 80),
        (("shop.example.com", "shop.test"), "https", ("shop.example.com",), 8443),
        ((), "https", ("*.example.com",), 8443),
        (("*.shop.example.com",), None, ("*.shop.example.com",), 8443),
        (("*.com",), "https", ("*.example.com",), 8443),
        (("shop.test",), None, ("shop.test",), 80),
    ],
)
def test_hosts_are_those_that_route_and_listener_share(
    hosts: tuple[str, ...], section: str | None, wanted: tuple[str, ...], port: int
) -> None:
    made = cluster(web=(True,), api=(True,))
    made.route_index.update_gateways([gateway()])
    made.route_index.update_routes("HTTPRoute", [route(*hosts, labels=ASKED, section=section)])
    service = found(made)
    assert service.exposed_hosts == Exposure(since=MADE, hosts=wanted)
    assert service.load_balancers == (LoadBalancerAddress("192.0.2.7", port),)


def test_a_refused_route_and_a_backend_without_weight_count_nothing() -> None:
    made = cluster(web=(True,), api=(False,))
    made.route_index.update_gateways([gateway()])
    made.route_index.update_routes("HTTPRoute", [route("shop.example.com", labels=ASKED, weight=0)])
    assert counts(found(made)) == (1, 1)
    made.route_index.update_routes("HTTPRoute", [route("shop.example.com", labels=ASKED, accepted="False")])
    assert told(made) is None


@pytest.mark.parametrize(("value", "reported"), [(" store\n", ["store"]), ("store/web", []), ("", [])])
def test_an_ingress_reports_its_successor_or_an_error(value: str, reported: list[str]) -> None:
    made = cluster(web=(True,))
    made.route_index.update_ingresses([ingress("web", annotations={"gtm.internal/successor": value})])
    successors = found(made).exposed_hosts.successors
    assert [(each.host, each.namespace) for each in successors] == [("shop.example.com", n) for n in reported]
    assert ("must be the name of a namespace" in str(made.errors)) == ("/" in value)
