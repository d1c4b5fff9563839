# SPDX-License-Identifier: Apache-2.0
"""A change affects the services whose settings it changes, and no bystander."""

import pytest

from gtm.control.writes import affected_services as module
from gtm.control.writes.affected_services import affected_services
from gtm.control.writes.plan_change import with_changes_applied
from gtm.model.affected_services import AffectedServices
from gtm.model.ids import DocumentKey
from gtm.policy.load import load_documents
from tests.golden.render import world_of

GTM, NETWORKING, SECURITY = "gtm.internal/v1alpha1", "networking.istio.io/v1", "security.istio.io/v1"
EXTENSIONS = "extensions.istio.io/v1alpha1"
PORTS = "ports: [{name: http, port: 80}]"
ROUTE = "hosts: [front], http: [{route: [{destination: {host: api}}]}]"


def resource(version, kind, spec, name="api", namespace="shop"):
    metadata = f"{{namespace: {namespace}, name: {name}}}"
    (document,), _ = load_documents(
        f"apiVersion: {version}\nkind: {kind}\nmetadata: {metadata}\nspec: {{{spec}}}"
    )
    return document


def fleet():
    services = [resource(GTM, "GlobalService", PORTS, name) for name in ("api", "front")]
    return with_changes_applied(world_of("base"), [*services, resource(NETWORKING, "VirtualService", ROUTE)])


def named(*names):
    return AffectedServices(services=tuple(f"shop/{name}" for name in names))


@pytest.mark.parametrize(
    ("version", "kind", "spec", "expected"),
    [
        (NETWORKING, "VirtualService", ROUTE, named()),
        (NETWORKING, "VirtualService", f"{ROUTE}, exportTo: [.]", named("front")),
        (NETWORKING, "DestinationRule", "host: web, subsets: [{name: v1, labels: {v: a}}]", named("web")),
        (SECURITY, "AuthorizationPolicy", "", named("api", "front", "web")),
        (GTM, "GlobalService", f"{PORTS}, routing: {{strategy: spray}}", named("api", "front")),
        (EXTENSIONS, "WasmPlugin", "url: file:///a.wasm", AffectedServices(namespaces=("shop",))),
        (NETWORKING, "Sidecar", "egress: [{hosts: [./*]}]", AffectedServices(fleet=True)),
    ],
)
def test_a_written_resource(version, kind, spec, expected):
    assert affected_services(fleet(), [resource(version, kind, spec)], ()) == expected


@pytest.mark.parametrize(
    ("key", "expected"),
    [
        (("GlobalService", "shop", "api"), named("api", "front")),
        (("DnsZone", "", "example"), named("web")),
        (("Cluster", "", "us"), AffectedServices(fleet=True)),
    ],
)
def test_a_deleted_resource(key, expected):
    assert affected_services(fleet(), [], [DocumentKey(*key)]) == expected


@pytest.mark.parametrize("action", ["redirect: {authority: example.com}", "directResponse: {status: 410}"])
def test_a_host_without_a_backend_affects_no_service(action):
    spec = f"hosts: [old.example.org], gateways: [public], http: [{{{action}}}]"
    assert affected_services(fleet(), [resource(NETWORKING, "VirtualService", spec, "old")], ()) == named()


def test_too_many_services_become_their_namespaces(monkeypatch):
    monkeypatch.setattr(module, "MAX_NAMES", 2)
    affected = affected_services(fleet(), [resource(SECURITY, "AuthorizationPolicy", "")], ())
    assert affected == AffectedServices(namespaces=("shop",))
    assert affected.includes("shop/web")
    assert not affected.includes("pay/web")
