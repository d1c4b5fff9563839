# SPDX-License-Identifier: Apache-2.0
"""Gateway resources: validation errors, warnings, and the ownership of hosts that no service has."""

import pytest

from gtm.model.document import Gateway, HTTPRoute, ServiceEntry, VirtualService
from gtm.model.ids import ServiceKey
from gtm.model.traffic import HeaderOrQueryMatch, Redirect, TextMatch
from gtm.policy.analysis.rules import analyze
from gtm.policy.finding import Severity
from gtm.policy.index.hosts import HostIndex, build_host_index
from gtm.policy.load import load_documents
from gtm.policy.translate.http_route import route_rules
from gtm.policy.translate.service_entry import translate_service_entries
from gtm.policy.translate.virtual_service import host_rules
from gtm.policy.translate.virtual_service_owners import assign_host_owners
from gtm.policy.translate.virtual_service_tcp import connection_rules
from tests.support.gateway_world import service_document

WEB, CART, DB = (ServiceKey("shop", name) for name in ("web", "cart", "db"))
SERVICES = [
    service_document("shop/web", ["web.example.com"]),
    service_document("shop/cart", ["cart.example.com"]),
    service_document("shop/db", ["db.example.com"], protocol="TCP", port=5432),
]
HOSTS = {key: (f"{key.name}.example.com",) for key in (WEB, CART, DB)}
ISTIO = "apiVersion: networking.istio.io/v1\nkind: Gateway\nmetadata: {namespace: shop, name: front}\nspec: "
SERVER = "port: {number: 443, name: https, protocol: HTTPS}, hosts: ['*']"


def virtual(name: str, hosts: str, to: str, more: str = "", gateway: str = "front") -> str:
    return f"""---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {{namespace: shop, name: {name}}}
spec: {{hosts: [{hosts}], gateways: [{gateway}], http: [{{{more} route: [{{destination: {{host: {to}}}}}]}}]}}
"""


def directory(text: str) -> tuple[HostIndex, list[VirtualService]]:
    documents, findings = load_documents(text)
    assert [str(each) for each in findings if each.severity is Severity.ERROR] == []
    doors = [each for each in documents if isinstance(each, Gateway)]
    routes = [each for each in documents if isinstance(each, VirtualService | HTTPRoute)]
    entries = [each for each in documents if isinstance(each, ServiceEntry)]
    services = [*SERVICES, *translate_service_entries(entries, SERVICES).values()]
    found = build_host_index(services, HOSTS, gateways=doors, routes=routes)
    return found, [each for each in routes if isinstance(each, VirtualService)]


@pytest.mark.parametrize(
    ("spec", "severity", "finding"),
    [
        (f"{{servers: [{{{SERVER}, tls: {{mode: MUTUAL}}}}]}}", "error", "MUTUAL is not supported"),
        (f"{{servers: [{{{SERVER}, tls: {{caCertificates: a}}}}]}}", "error", "doesn't request client cert"),
        (
            f"{{servers: [{{{SERVER}, tls: {{credentialName: a}}}}]}}",
            "warning",
            "credentialName: isn't supported and is ignored",
        ),
        (f"{{servers: [{{{SERVER}, bind: 10.0.0.1}}]}}", "warning", "bind: can't be enforced"),
        ("{selector: {istio: ingressgateway}}", "error", "spec.servers: is missing"),
        (
            "{listeners: [{name: a, port: 80, protocol: HTTP}]}",
            "error",
            "spec.listeners: is a field of another",
        ),
    ],
)
def test_gateway_settings_that_the_public_listener_lacks_are_reported(
    spec: str, severity: str, finding: str
) -> None:
    documents, findings = load_documents(ISTIO + spec)
    assert [each.severity for each in findings] == [severity]
    assert finding in str(findings[0])
    assert bool(documents) == (severity == "warning")


def test_accompanying_kinds_are_skipped_with_a_warning() -> None:
    text = "apiVersion: gateway.networking.k8s.io/v1\nkind: GatewayClass\nmetadata: {name: a}\nspec: {x: y}\n"
    documents, (finding,) = load_documents(text)
    assert (documents, finding.severity) == ([], Severity.WARNING)


def test_the_closest_pattern_has_a_host_that_no_service_has() -> None:
    text = (
        virtual("any", "'*'", "web") + virtual("wide", "'*.test'", "cart") + virtual("one", "a.test", "web")
    )
    found, documents = directory(text)
    assert found.backend_by_unowned_host == {"*": WEB, "*.test": CART, "a.test": WEB}
    rules = host_rules(documents, found)
    by_host = {
        host: group.rules[0].name for groups in rules.values() for group in groups for host in group.hosts
    }
    assert {host: by_host[host] for host in found.backend_by_unowned_host} == {
        "*": "any/0",
        "*.test": "wide/0",
        "a.test": "one/0",
    }
    assert by_host["web.example.com"] == "any/0"
    assert "cart.example.com" not in by_host, "a document for every host takes none away from others"


def test_hosts_without_an_http_service_have_no_owner() -> None:
    assert directory(virtual("db", "a.test", "db"))[0].backend_by_unowned_host == {}
    assert directory(virtual("mesh", "a.test", "web", gateway="mesh"))[0].backend_by_unowned_host == {}


def test_a_host_outside_all_clusters_is_there_for_callers_inside_and_leaves_clients_theirs() -> None:
    entry = ISTIO.replace("Gateway", "ServiceEntry").replace("name: front", "name: app")
    entry += "{hosts: [app.example.org], ports: [{number: 80, name: a, protocol: HTTP}], resolution: DNS}\n"
    found, documents = directory(entry + virtual("app", "app.example.org", "web"))
    assert found.backend_by_unowned_host == {"app.example.org": WEB}
    assert [group.hosts for group in host_rules(documents, found)[WEB]] == [{"app.example.org"}]


def test_a_virtual_service_for_every_host_leaves_a_route_the_hosts_that_it_names() -> None:
    away = virtual("away", "'*'", "web").replace(
        "route: [{destination: {host: web}}]", "redirect: {scheme: https}"
    )
    text = f"""{away}---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {{namespace: shop, name: new}}
spec: {{parentRefs: [{{name: front}}], hostnames: [HOST], rules: [{{backendRefs: [{{name: web}}]}}]}}
"""
    for host, kept in (("new.test", True), ("*.test", True), ("*", False)):
        written = text.replace("HOST", f"'{host}'" if host != "*" else "")
        found, others = directory(written)
        routes = [each for each in load_documents(written)[0] if isinstance(each, HTTPRoute)]
        rules = route_rules(routes, found, assign_host_owners(others, found))
        assert any(host in group.hosts for group in rules[WEB]) == kept, host


def test_a_redirect_to_another_scheme_never_sends_requests_back_to_themselves() -> None:
    found, documents = directory(
        virtual("web", "web", "web").replace("http: [{", "http: [{redirect: {scheme: https}}, {")
    )
    away = host_rules(documents, found)[WEB][0].rules[0]
    assert away.redirect == Redirect(status_code=301, scheme="https")
    assert away.matches[0].headers == (
        HeaderOrQueryMatch(":scheme", TextMatch("exact", "https"), invert=True),
    )


def test_tcp_routes_may_name_the_port_that_gateways_open() -> None:
    service = service_document("shop/db", protocol="TCP", spec={"ports": [PORT]})
    ways = "route: [{destination: {host: db}}]"
    text = virtual("db", "db", "db").replace("http: [{ route: [{destination: {host: db}}]}]", "TCP")
    for port, count in ((31400, 1), (9000, 1), (80, 0)):
        documents, _ = load_documents(text.replace("TCP", f"tcp: [{{match: [{{port: {port}}}], {ways}}}]"))
        found = build_host_index([service], {})
        rules = connection_rules(
            [each for each in documents if isinstance(each, VirtualService)], found, {DB: service}
        )
        assert len(rules[DB, 9000]) == count, port


PORT = {"name": "tcp", "port": 9000, "protocol": "TCP", "gatewayPort": 31400}


def test_matches_on_unverified_jwt_claims_are_reported() -> None:
    match = "match: [{headers: {'@request.auth.claims.group': {exact: a}}}],"
    documents, _ = load_documents(virtual("web", "web.example.com", "web", match))
    found = [str(each) for each in analyze([*SERVICES, *documents])]
    assert any("no RequestAuthentication applies to shop/web" in each for each in found), found
