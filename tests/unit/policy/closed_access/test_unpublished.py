# SPDX-License-Identifier: Apache-2.0
"""What external clients reach in the gateways' configuration, and what is reported about the rest."""

import json

import pytest
from envoy.config.core.v3.base_pb2 import INBOUND
from envoy.config.listener.v3.listener_pb2 import Listener
from envoy.config.route.v3.route_pb2 import RouteConfiguration

from gtm.model.document import GlobalService
from gtm.model.document.global_service import PUBLIC_PORTS
from gtm.policy.analysis.rules import analyze
from gtm.policy.closed_access.unpublished import find_private_ports, find_private_routes
from gtm.policy.incremental.memo import Memo
from gtm.policy.load import load_documents
from gtm.policy.translate.document_set import build_document_set
from gtm.xds.resources.listener.tcp_proxy import build_tcp_listeners
from gtm.xds.resources.listener.tcp_sessions import read_tcp_proxy
from gtm.xds.resources.route.virtual_hosts import build_virtual_hosts, clusters_of
from gtm.xds.service_policies import translate_services
from tests.support.gateway_world import Fleet, policy_document, service_document

WEB_PORTS = [
    {"name": "http", "port": 80},
    {"name": "admin", "port": 9090},
    {"name": "sql", "port": 5432, "protocol": "TCP"},
]
DB_PORTS = [
    {"name": "sql", "port": 3306, "protocol": "TCP"},
    {"name": "tls", "port": 8443, "protocol": "TLS"},
]
OTHERS = (
    service_document("shop/primary"),
    service_document("shop/canary"),
    service_document("billing/books"),
    service_document("blog/blog", ["blog.example.com"], spec={"ports": WEB_PORTS[:2]}),
    service_document("shop/tls", ["tls.example.com"], protocol="TLS", port=443),
    service_document("shop/vault", protocol="TCP", port=8200),
)


def marked(service: GlobalService, ports: str | None) -> GlobalService:
    manifest = service.model_dump(mode="json", by_alias=True, exclude_unset=True)
    manifest["metadata"]["annotations"] = {} if ports is None else {PUBLIC_PORTS: ports}
    return GlobalService.model_validate(manifest)


def istio(
    routes: str, host: str = "web", gateways: str = "[]", namespace: str = "shop", name: str = "r"
) -> str:
    return f"""apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {{namespace: {namespace}, name: {name}}}
spec: {{hosts: [{host}], gateways: {gateways}, {routes}}}
"""


def gateway_api(kind: str, spec: str) -> str:
    version = "v1" if kind == "HTTPRoute" else "v1alpha2"
    return f"""apiVersion: gateway.networking.k8s.io/{version}
kind: {kind}
metadata: {{namespace: shop, name: r}}
spec: {{{spec}}}
"""


def to(*hosts: str) -> str:
    """Return a route to `host` or `host:port`. The first destination gets all the weight."""
    targets = [
        {
            "destination": {"host": host} | ({"port": {"number": int(port)}} if port else {}),
            "weight": 0 if index else 100,
        }
        for index, (host, _, port) in enumerate(each.partition(":") for each in hosts)
    ]
    return f"route: {json.dumps(targets)}"


class Setup:
    def __init__(self, *manifests: str, ports: str | None = None, memo: Memo | None = None) -> None:
        services = (
            marked(service_document("shop/web", ["web.example.com"], spec={"ports": WEB_PORTS}), ports),
            service_document("shop/db", ["db.example.com"], spec={"ports": DB_PORTS}),
            *OTHERS,
        )
        policies = tuple(map(policy_document, manifests))
        world = Fleet(domains={}, services=services, policies=policies).world()
        self.services = {service.key.name: service for service in translate_services(world, memo=memo)[0]}
        resources = build_document_set([*services, *policies])
        self.closed_ports = {each.resource.key.name: each for each in find_private_ports(resources)}
        self.closed_routes = list(find_private_routes(resources))

    def requests(self, listener: str = "public") -> set[str]:
        """Return the services and ports to which a listener sends requests for shop/web."""
        fragment = getattr(build_virtual_hosts(self.services["web"]), f"{listener}_route_config_fragment")
        (host,) = RouteConfiguration.FromString(fragment).virtual_hosts
        return {name.partition("|")[0] for name in clusters_of(host)}

    def connections(self, name: str) -> set[str]:
        """Return the services and ports to which public listeners send a service's connections."""
        chains, service = [], self.services[name]
        for port in service.ports:
            parts = build_tcp_listeners(service, port, ())
            chains += Listener.FromString(parts.public_listener_fragment).filter_chains
            dedicated = Listener.FromString(
                parts.dedicated_listener.body if parts.dedicated_listener else b""
            )
            chains += dedicated.filter_chains if dedicated.traffic_direction == INBOUND else ()
        return {read_tcp_proxy(chain.filters[-1]).cluster.partition("|")[0] for chain in chains}


def test_only_the_first_port_is_public_by_default():
    setup = Setup()
    assert setup.requests() == {"shop/web"}
    assert setup.requests("egress") == {"shop/web", "shop/web@9090", "shop/web@5432"}
    assert setup.connections("web") == set()
    assert setup.connections("db") == {"shop/db"}
    assert set(setup.closed_ports) == {"web", "db", "blog"}
    assert f'{PUBLIC_PORTS}: "9090,5432"' in setup.closed_ports["web"].fix


def test_the_annotation_publishes_the_ports_that_it_lists():
    setup = Setup(ports="9090")
    assert (setup.requests(), setup.connections("web")) == ({"shop/web", "shop/web@9090"}, set())
    assert "web" not in setup.closed_ports
    assert Setup(ports="9090, 5432").connections("web") == {"shop/web@5432"}


@pytest.mark.parametrize("value", ["*", "9090,", "9090,9091", "9090 5432", "admin"])
def test_an_invalid_annotation_is_rejected_and_opens_nothing_if_stored(value):
    service = marked(service_document("shop/web", spec={"ports": WEB_PORTS}), value)
    documents, findings = load_documents(service.model_dump_json(by_alias=True, exclude_none=True))
    assert not documents
    assert any(PUBLIC_PORTS in str(finding) for finding in findings)
    setup = Setup(ports=value)
    assert setup.requests() == {"shop/web"}
    assert "web" in setup.closed_ports


HTTP_ROUTE = "hostnames: [web.example.com], rules: [{backendRefs: [{name: web, port: 9090}]}]"
TCP_RULES = "rules: [{backendRefs: [{name: web, port: 5432}]}]"
AT_GATEWAY, AT_SERVICE = "parentRefs: [{name: front}]", "parentRefs: [{kind: Service, group: '', name: %s}]"


@pytest.mark.parametrize(
    ("manifest", "published"),
    [
        (istio(f"http: [{{{to('web:9090')}}}]", gateways="[front]"), {9090}),
        (istio(f"http: [{{match: [{{port: 9090, gateways: [front]}}], {to('web')}}}]"), {9090}),
        (istio(f"tcp: [{{match: [{{port: 5432}}], {to('web')}}}]", gateways="[front]"), {5432}),
        (gateway_api("HTTPRoute", f"{AT_GATEWAY}, {HTTP_ROUTE}"), {9090}),
        (gateway_api("TCPRoute", f"{AT_GATEWAY}, {TCP_RULES}"), {5432}),
        (istio(f"http: [{{{to('web')}}}], tcp: [{{{to('web')}}}]", gateways="[front]"), set()),
        (istio(f"http: [{{match: [{{port: 9090}}], {to('web:80')}}}]", gateways="[front]"), set()),
        (istio(f"http: [{{{to('web:9090')}}}], tcp: [{{{to('web:5432')}}}]"), set()),
        (istio(f"http: [{{{to('web:9090')}}}]", "web.shop.global", "[front]"), set()),
        (istio(f"http: [{{{to('web.shop:9090')}}}]", "blog", "[missing]", "blog"), set()),
        (gateway_api("HTTPRoute", f"{AT_SERVICE % 'web'}, {HTTP_ROUTE}"), set()),
        (gateway_api("TCPRoute", f"{AT_SERVICE % 'web'}, {TCP_RULES}"), set()),
    ],
)
def test_only_a_gateway_route_publishes_the_port_that_it_names(manifest, published):
    setup = Setup(manifest)
    assert {port.number for port in setup.services["web"].ports if port.is_public} == {80, *published}
    message = setup.closed_ports["web"].message
    assert {number for number in (9090, 5432) if str(number) not in message} == published


def test_a_tls_route_publishes_a_further_tls_port():
    spec = f"{AT_GATEWAY}, hostnames: [db.example.com], rules: [{{backendRefs: [{{name: db, port: 8443}}]}}]"
    setup = Setup(gateway_api("TLSRoute", spec))
    assert setup.connections("db") == {"shop/db", "shop/db@8443"}
    assert "db" not in setup.closed_ports


PATH, HEADER = "match: [{uri: {prefix: /internal}}]", "match: [{headers: {x-canary: {exact: a}}}]"
SPLIT = to("primary", "canary")


@pytest.mark.parametrize(
    ("rules", "reached", "private"),
    [
        ([f"{PATH}, {to('primary')}", to("web")], {"shop/web"}, "shop/primary"),
        ([to("primary")], {"shop/web"}, "shop/primary"),
        ([to("web:9090")], {"shop/web"}, "port 9090 of shop/web"),
        ([to("blog.blog:9090")], {"shop/web"}, "port 9090 of blog/blog"),
        ([f"{to('blog.blog')}, mirror: {{host: canary}}"], {"shop/web"}, "shop/canary"),
        ([to("books.billing", "web")], {"shop/web"}, "billing/books"),
        ([to("books.billing", "books.billing")], {"shop/web"}, "billing/books"),
        ([to("primary", "blog.blog")], {"shop/web"}, "shop/primary"),
        ([to("web:9090", "web")], {"shop/web"}, "port 9090 of shop/web"),
        ([f"{PATH}, {to('canary')}", SPLIT], {"shop/primary"}, "shop/canary"),
        ([f"{HEADER}, {to('canary')}", to("web")], {"shop/web"}, "shop/canary"),
        ([f"{PATH}, {SPLIT}", to("canary")], {"shop/primary"}, "shop/canary"),
        ([to("blog.blog")], {"blog/blog"}, ""),
        # The routes of Flagger and Argo Rollouts: before a release, at its end, mirrored and by header.
        ([SPLIT], {"shop/primary"}, ""),
        ([to("primary", "not-exported")], {"shop/primary"}, ""),
        ([to("canary", "primary")], {"shop/canary"}, ""),
        ([f"{SPLIT}, mirror: {{host: canary}}"], {"shop/primary", "shop/canary"}, ""),
        ([f"{HEADER}, {to('canary', 'primary')}", to("primary")], {"shop/primary", "shop/canary"}, ""),
        ([f"{HEADER}, {to('canary')}", SPLIT], {"shop/primary", "shop/canary"}, ""),
    ],
)
def test_a_route_without_a_gateway_reaches_only_public_ports_and_canaries(rules, reached, private):
    routes = "http: [" + ", ".join(f"{{{rule}}}" for rule in rules) + "]"
    setup, fixed = Setup(istio(routes)), Setup(istio(routes, gateways="[mesh, front]"))
    assert setup.requests() == reached
    assert [each.message.rpartition(": ")[2] for each in setup.closed_routes] == [private] * bool(private)
    assert setup.requests("egress") == fixed.requests("egress")
    assert (fixed.requests() != reached) == bool(private)
    assert not fixed.closed_routes
    assert not Setup(istio(routes, gateways="[mesh]")).closed_routes


def test_a_public_port_is_not_preserved_into_a_private_one():
    setup = Setup(istio(f"http: [{{{to('blog.blog')}}}]"), ports="9090")
    assert setup.requests() == {"blog/blog", "shop/web@9090"}
    assert [each.message.rpartition(": ")[2] for each in setup.closed_routes] == ["port 9090 of blog/blog"]


def test_each_match_of_a_rule_names_its_own_gateways():
    matches = "match: [{uri: {prefix: /a}}, {uri: {prefix: /b}, gateways: [front]}]"
    hosts = build_virtual_hosts(Setup(istio(f"http: [{{{matches}, {to('primary')}}}]")).services["web"])
    (host,) = RouteConfiguration.FromString(hosts.public_route_config_fragment).virtual_hosts
    assert {route.match.prefix for route in host.routes if route.route.cluster} == {"/b"}


def test_a_delegate_has_the_gateways_of_its_root():
    delegate = istio(f"http: [{{{to('primary')}}}]", host="", name="child")
    root = "http: [{delegate: {name: child}}]"
    setup = Setup(istio(root), delegate)
    assert setup.requests() == {"shop/web"}
    assert [each.resource.key.name for each in setup.closed_routes] == ["r"]
    assert Setup(istio(root, gateways="[front]"), delegate).requests() == {"shop/primary"}


def test_a_route_that_external_clients_never_used_is_not_reported():
    hidden = istio(f"http: [{{{to('primary')}}}]")
    assert not Setup(hidden, gateway_api("HTTPRoute", f"{AT_GATEWAY}, {HTTP_ROUTE}")).closed_routes
    assert not Setup(istio(f"http: [{{{to('primary')}}}]", "web.shop.global")).closed_routes
    assert not Setup(istio(f"http: [{{{to('primary')}}}]", "canary")).closed_routes


TO_VAULT = "rules: [{backendRefs: [{name: vault, port: 8200}]}]"
SNI = "match: [{sniHosts: [tls.example.com]}]"


@pytest.mark.parametrize(
    ("name", "manifest", "is_skipped"),
    [
        ("db", istio(f"tcp: [{{{to('vault')}}}]", "db"), True),
        ("db", istio(f"tcp: [{{{to('vault')}}}]", "db", "[mesh]"), True),
        ("db", istio(f"tcp: [{{{to('web:5432')}}}]", "db"), True),
        ("db", gateway_api("TCPRoute", f"{AT_SERVICE % 'db'}, {TO_VAULT}"), True),
        ("tls", istio(f"tls: [{{{SNI}, {to('vault')}}}]", "tls"), True),
        ("db", istio(f"tcp: [{{{to('vault')}}}]", "db", "[mesh, front]"), False),
        ("db", istio(f"tcp: [{{{to('vault', 'db')}}}]", "db"), False),
        ("tls", istio(f"tls: [{{{SNI}, {to('vault')}}}]", "tls", "[front]"), False),
        ("tls", gateway_api("TLSRoute", f"{AT_GATEWAY}, hostnames: [tls.example.com], {TO_VAULT}"), False),
    ],
)
def test_connection_routes_follow_the_same_rule(name, manifest, is_skipped):
    setup = Setup(manifest)
    assert setup.connections(name) == {f"shop/{name}" if is_skipped else "shop/vault"}
    assert len(setup.closed_routes) == is_skipped


def test_a_cached_translation_follows_the_destination():
    memo, route = Memo(), istio(f"http: [{{{to('web.shop:9090')}}}]", "blog", namespace="blog")
    for ports in (None, "9090", None):
        memo = memo.next_generation()
        (rule,) = Setup(route, ports=ports, memo=memo).services["blog"].http_rules
        assert rule.matches[0].on_public_listener == bool(ports)


def test_the_analysis_warns_about_both():
    service = service_document("shop/web", ["web.example.com"], spec={"ports": WEB_PORTS})
    findings = analyze([service, policy_document(istio(f"http: [{{{to('web:9090')}}}]"))])
    warnings = {each.path for each in findings if each.severity == "warning" and "external" in each.message}
    assert warnings == {"spec.ports", "spec.gateways"}
