# SPDX-License-Identifier: Apache-2.0
"""The published addresses of LoadBalancer Services, and the annotation that replaces a status."""

import msgspec
import pytest

from gtm.kubernetes.objects import ObjectChange
from gtm.model.ids import ServiceKey
from gtm_agent.kubernetes.core_types import KubeService
from gtm_agent.kubernetes.ingress_types import Ingress, KubeGateway, KubeRoute
from gtm_agent.kubernetes.service_export import ServiceExport
from gtm_agent.sources.kubernetes.services import KubernetesInventory

WEB = ServiceKey("shop", "web")
STATUS = {"loadBalancer": {"ingress": [{"ip": "10.0.0.1"}]}}


def change(kind, name="web", address=None, *, labelled=True, annotations=None, **fields):
    metadata = {
        "namespace": "shop",
        "name": name,
        "labels": {"gtm.internal/export": "true"} if labelled else {},
        "annotations": (annotations or {}) | ({} if address is None else {"gtm.internal/address": address}),
    }
    found = msgspec.convert({"metadata": metadata, **fields}, kind)
    return [ObjectChange(found.metadata.key, found)]


def put_service(inventory, address=None, *, kind="LoadBalancer", status=STATUS, **options):
    spec = {"type": kind, "ports": [{"name": "sql", "port": 80}, {"name": "admin", "port": 9000}]}
    inventory.update_services(change(KubeService, address=address, spec=spec, status=status, **options))


def put_ingress(inventory, address=None, *, status=STATUS, **options):
    path = {"backend": {"service": {"name": "web", "port": {"number": 80}}}}
    spec = {"rules": [{"host": "web.example.com", "http": {"paths": [path]}}]}
    inventory.route_index.update_ingresses(
        change(Ingress, address=address, spec=spec, status=status, **options)
    )


def put_gateway(inventory, address=None, *, name="edge", on_route=None):
    spec = {"listeners": [{"name": "web", "port": 80, "protocol": "HTTP"}]}
    status = {"addresses": [{"value": "10.0.0.1"}]}
    inventory.route_index.update_gateways(change(KubeGateway, name, address, spec=spec, status=status))
    route = {
        "parentRefs": [{"name": "edge"}, {"name": "second"}],
        "hostnames": ["web.example.com"],
        "rules": [{"backendRefs": [{"name": "web", "port": 80}]}],
    }
    inventory.route_index.update_routes(
        "HTTPRoute", change(KubeRoute, address=on_route, labelled=False, spec=route)
    )


def published(inventory):
    inventory.services()
    balancers = inventory._desired[WEB].load_balancers
    return None if balancers is None else [one.name for one in balancers]


def kinds_with_errors(inventory):
    return [subject.kind for subject in inventory.errors_by_object()]


@pytest.fixture
def inventory():
    return KubernetesInventory(publish_load_balancers=True)


KINDS = {"Service": put_service, "Ingress": put_ingress, "Gateway": put_gateway}


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize(
    ("address", "wanted"),
    [
        (None, ["10.0.0.1:80"]),
        (" ", ["10.0.0.1:80"]),
        ("203.0.113.7,2001:DB8:0::7", ["[2001:db8::7]:80", "203.0.113.7:80"]),
        ("\t203.0.113.7 ,\r\n203.0.113.7,\n", ["203.0.113.7:80"]),
        ("LB.example.net.", ["lb.example.net:80"]),
    ],
)
def test_annotation_replaces_the_status(inventory, kind, address, wanted):
    KINDS[kind](inventory, address)
    assert published(inventory) == wanted
    assert not inventory.errors


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize(
    "address",
    [
        *("203.0.113.300", "203.0.113.7:443", "203.0.113.0/24", "https://lb.example.net", "203.0.113.7,oops"),
        *("0.0.0.0", "224.0.0.1", "fe80::1", "2001:db8::1%eth0", "*.example.net", "a..example.net"),
        pytest.param("203.0.113.7," * 100, id="too-long"),
    ],
)
def test_invalid_annotation_is_reported_and_does_not_publish_the_status(inventory, kind, address):
    KINDS[kind](inventory, address)
    assert published(inventory) == []
    assert kinds_with_errors(inventory) == [kind]
    KINDS[kind](inventory, "203.0.113.7")
    assert published(inventory) == ["203.0.113.7:80"]
    assert kinds_with_errors(inventory) == []


def test_typo_on_one_of_two_gateways_keeps_its_address(inventory):
    put_gateway(inventory, "203.0.113.7")
    put_gateway(inventory, "203.0.113.8", name="second")
    for typo in ("oops", "again"):
        put_gateway(inventory, typo)
        assert published(inventory) == ["203.0.113.7:80", "203.0.113.8:80"]
        assert typo in inventory.errors[WEB][0]


def test_annotation_on_a_route_is_reported(inventory):
    put_gateway(inventory, on_route="203.0.113.7")
    assert published(inventory) == ["10.0.0.1:80"]
    assert kinds_with_errors(inventory) == ["HTTPRoute"]


def test_address_error_is_reported_once_a_service_export_exports_the_ingress(inventory):
    put_ingress(inventory, "oops", labelled=False)
    inventory.services()
    assert not inventory.errors
    inventory.update_exports(change(ServiceExport))
    inventory.services()
    assert kinds_with_errors(inventory) == ["Ingress"]


@pytest.mark.parametrize("put", [put_service, put_ingress])
def test_annotation_applies_while_the_status_is_empty(inventory, put):
    put(inventory, status={})
    assert published(inventory) == []
    put(inventory, "203.0.113.7", status={})
    assert published(inventory) == ["203.0.113.7:80"]


def test_port_annotation_selects_the_checked_port(inventory):
    put_service(inventory, annotations={"gtm.internal/port": "admin"})
    assert published(inventory) == ["10.0.0.1:9000"]


def test_other_service_types_need_the_annotation(inventory):
    put_service(inventory, kind="NodePort")
    assert published(inventory) is None
    put_service(inventory, "203.0.113.7", kind="NodePort")
    assert published(inventory) == ["203.0.113.7:80"]


def test_exported_ingress_takes_precedence_over_the_service(inventory):
    put_service(inventory)
    put_ingress(inventory, "203.0.113.7")
    assert published(inventory) == ["203.0.113.7:80"]


def test_services_are_not_published_by_default():
    inventory = KubernetesInventory()
    put_service(inventory)
    assert published(inventory) is None
    assert not inventory.errors


def test_a_restarted_source_reports_the_unchanged_services(inventory):
    put_service(inventory)
    before = inventory.services()
    assert WEB in before
    assert inventory.services() is None
    assert inventory.all_services() == before
