# SPDX-License-Identifier: Apache-2.0
"""Listener selectors, and routes that name a missing Gateway: what they get, and what is reported."""

import json

import pytest

from gtm.model.document import Gateway
from gtm.model.document.gateway_api.namespace_selector import ROUTE_NAMESPACES
from gtm.model.ids import ServiceKey
from gtm.policy.analysis.rules import analyze
from gtm.policy.analysis.virtual_service import build_analysis_host_index
from gtm.policy.closed_access.table import find_closed_access
from gtm.policy.load import load_documents
from gtm.policy.translate.document_set import build_document_set
from gtm.policy.translate.http_route import route_rules
from gtm.policy.translate.tcp_route import translate_connection_routes
from gtm.policy.translate.virtual_service import host_rules
from gtm.policy.translate.virtual_service_tcp import connection_rules
from tests.support.gateway_world import service_document

NAME = "kubernetes.io/metadata.name"
SERVICES = [
    service_document("shop/web", ["web.example.com", "*.shop.example.com"]),
    service_document("shop/tls", ["tls.example.com"], protocol="TLS", port=443),
    service_document("shop/db", ["db.example.com"], protocol="TCP", port=5432),
    service_document("blog/web", ["blog.example.com"]),
]
GRANT = """---
apiVersion: gateway.networking.k8s.io/v1beta1
kind: ReferenceGrant
metadata: {namespace: shop, name: blog}
spec:
  from: [{group: gateway.networking.k8s.io, kind: TCPRoute, namespace: blog}]
  to: [{group: "", kind: Service}]
"""


def gateway(namespaces: str, annotation: str | None = None) -> str:
    annotations = json.dumps({} if annotation is None else {ROUTE_NAMESPACES: annotation})
    return f"""---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {{namespace: shop, name: front, annotations: {annotations}}}
spec:
  listeners: [{{name: main, port: 5432, protocol: HTTP, allowedRoutes: {{namespaces: {{{namespaces}}}}}}}]
"""


def route(kind: str, host: str, namespace: str = "blog") -> str:
    head = f"---\nmetadata: {{namespace: {namespace}, name: taker}}\n"
    if kind in ("http", "tcp", "tls"):
        match = f"match: [{{sniHosts: ['{host}']}}], " if kind == "tls" else ""
        return f"""{head}apiVersion: networking.istio.io/v1
kind: VirtualService
spec: {{hosts: ['{host}'], gateways: [shop/front], {kind}: [{{{match}route: [destination: {{host: web}}]}}]}}
"""
    hosts = "" if kind == "TCPRoute" else f"hostnames: ['{host}'], "
    backend = "{namespace: shop, name: db, port: 5432}" if kind == "TCPRoute" else "{name: web, port: 80}"
    return f"""{head}apiVersion: gateway.networking.k8s.io/{"v1alpha2" if kind[0] == "T" else "v1"}
kind: {kind}
spec: {{parentRefs: [{{namespace: shop, name: front}}], {hosts}rules: [backendRefs: [{backend}]]}}
{GRANT}"""


def load(text: str):
    documents, findings = load_documents(text)
    assert findings == []
    return [*SERVICES, *documents]


def is_routed(text: str) -> bool:
    """Return whether any rule applies to public clients."""
    resources = build_document_set(load(text))
    virtual, routes = resources.virtual_services, resources.gateway_routes
    index = build_analysis_host_index(SERVICES, (), resources.gateways, [*virtual, *routes], resources.grants)
    services = {service.service: service for service in SERVICES}
    groups = [*host_rules(virtual, index).values(), *route_rules(routes, index).values()]
    rules = [rule for group in groups for hosts in group for rule in hosts.rules]
    return bool(
        any(match.on_public_listener for rule in rules for match in rule.matches)
        or connection_rules(virtual, index, services)
        or translate_connection_routes(resources.connection_routes, index, services)
    )


def closed(text: str) -> list[tuple[str, str, tuple[ServiceKey, ...]]]:
    return [
        (found.cause, found.resource.kind, found.services)
        for found in find_closed_access(build_document_set(load(text)))
        if found.cause in ("gateway-selector", "missing-gateway")
    ]


ROUTES = pytest.mark.parametrize(
    ("kind", "host", "service"),
    [
        *((kind, "web.example.com", "web") for kind in ("HTTPRoute", "GRPCRoute", "http")),
        *((kind, "login.shop.example.com", "web") for kind in ("HTTPRoute", "http")),
        ("HTTPRoute", "*.shop.example.com", "web"),
        *((kind, "tls.example.com", "tls") for kind in ("TLSRoute", "tls")),
        *((kind, "db.example.com", "db") for kind in ("TCPRoute", "tcp")),
    ],
)


@ROUTES
def test_a_missing_gateway_gives_a_route_no_host_of_another_namespace(kind, host, service) -> None:
    taker, own = route(kind, host), route(kind, host, "shop")
    assert not is_routed(taker)
    assert [(cause, keys) for cause, _, keys in closed(taker)] == [
        ("missing-gateway", (ServiceKey("shop", service),))
    ]
    analyze(load(taker))
    for allowed in (own, taker + gateway("from: All")):
        assert is_routed(allowed)
        assert closed(allowed) == []


@pytest.mark.parametrize("kind", ["HTTPRoute", "http"])
@pytest.mark.parametrize("host", ["blog.example.com", "unowned.example.com"])
@pytest.mark.parametrize("front", ["", gateway("from: Selector")])
def test_a_route_that_nobody_admitted_keeps_its_own_and_unowned_hosts(kind, host, front) -> None:
    assert is_routed(route(kind, host) + front)


def test_a_route_without_gateways_does_not_carry_the_routes_of_a_missing_gateway() -> None:
    to = "route: [destination: {host: web}]"
    text = route("http", "web.example.com").replace(" gateways: [shop/front],", "")
    assert not is_routed(text.replace("http: [", f"http: [{{match: [gateways: [gone]], {to}}}, "))


@ROUTES
def test_a_selector_is_enforced_for_every_kind_of_route(kind, host, service) -> None:
    front = gateway(f"from: Selector, selector: {{matchLabels: {{{NAME}: NAMESPACE}}}}")
    assert not is_routed(route(kind, host) + front.replace("NAMESPACE", "shop"))
    assert is_routed(route(kind, host) + front.replace("NAMESPACE", "blog"))


def expression(key: str, operator: str, values: str = "") -> str:
    return f"matchExpressions: [{{key: {key}, operator: {operator}, values: [{values}]}}]"


@pytest.mark.parametrize(
    ("selector", "annotation", "admitted"),
    [
        ("", None, ["blog", "shop"]),
        (expression(NAME, "In", "blog, other"), None, ["blog"]),
        (expression(NAME, "NotIn", "blog"), None, ["shop"]),
        (expression(NAME, "Exists"), None, ["blog", "shop"]),
        (expression(NAME, "DoesNotExist"), None, []),
        (expression(NAME, "In", "'*', 'x,blog'"), None, []),
        (expression("team", "NotIn", "a"), None, []),
        (f"matchLabels: {{{NAME}: shop}}", "main=blog", ["shop"]),
        (f"matchLabels: {{{NAME}: shop, team: a}}", None, []),
        ("matchLabels: {team: a}", "other=shop; main = blog", ["blog"]),
        (f"matchLabels: {{team: a}}, {expression(NAME, 'NotIn', 'blog')}", "main=*,!other", ["shop"]),
    ],
)
def test_a_selector_admits_no_more_than_written_and_survives_storage(selector, annotation, admitted) -> None:
    front = gateway(f"from: Selector, selector: {{{selector}}}", annotation)
    loaded = load(front)[-1]
    stored = loaded.model_dump_json()
    assert json.loads(stored)["spec"]["listeners"][0]["allowedRoutes"]["namespaces"] == {"from": "Selector"}
    assert Gateway.model_validate_json(stored) == loaded == load(stored)[-1]
    routed = [name for name in ("blog", "shop") if is_routed(route("HTTPRoute", "a.test", name) + front)]
    assert routed == admitted
    assert [cause for cause, _, _ in closed(front)] == ([] if admitted else ["gateway-selector"])


def test_a_listener_without_its_selector_is_reported_until_it_has_the_annotation() -> None:
    taker = route("HTTPRoute", "web.example.com")
    unknown, fixed = gateway("from: Selector"), gateway("from: Selector", "main=blog")
    assert not is_routed(taker + unknown)
    assert closed(taker + unknown) == [("gateway-selector", "Gateway", (ServiceKey("shop", "web"),))]
    assert is_routed(taker + fixed)
    assert closed(taker + fixed) == []


@pytest.mark.parametrize("annotation", ["blog", "main=Blog", "main=!blog", "main=*,blog", "main=a;main=blog"])
def test_an_invalid_annotation_is_rejected_but_loads_from_the_store_and_opens_nothing(annotation) -> None:
    documents, (finding,) = load_documents(gateway("from: Selector", annotation))
    assert documents == []
    assert ROUTE_NAMESPACES in str(finding)
    stored = load(gateway("from: Selector"))[-1].model_dump()
    stored["metadata"]["annotations"] = {ROUTE_NAMESPACES: annotation}
    assert [host.selected_namespaces for host in Gateway.model_validate(stored).accepted_hosts] == [None]
