# SPDX-License-Identifier: Apache-2.0
"""Connections that Gateway API leads: whose they are, and which of two names counts."""

from gtm.model.document import Gateway, ReferenceGrant, TCPRoute, TLSRoute, VirtualService
from gtm.model.ids import ServiceKey
from gtm.model.traffic import ConnectionRule
from gtm.policy.index.hosts import build_host_index
from gtm.policy.load import load_documents
from gtm.policy.translate.tcp_route import translate_connection_routes
from gtm.policy.translate.virtual_service_tcp import ServicePortKey, connection_rules
from tests.support.gateway_world import service_document

DB, PG, VAULT = ServiceKey("shop", "db"), ServiceKey("crm", "pg"), ServiceKey("shop", "vault")
NAMES = ("a.example.com", "b.example.com")
SERVICES = {
    DB: service_document("shop/db", protocol="TCP", port=5432),
    PG: service_document("crm/pg", protocol="TCP", port=5432),
    VAULT: service_document("shop/vault", NAMES, protocol="TLS", port=443),
}
API = "apiVersion: gateway.networking.k8s.io/v1\n"
FRONT = f"""{API}kind: Gateway
metadata: {{namespace: crm, name: front}}
spec: {{gatewayClassName: any, listeners: [{{name: pg, port: 5432, protocol: TCP}}]}}
---
"""


def led(text: str) -> dict[ServicePortKey, tuple[ConnectionRule, ...]]:
    """Rules by service and port; of the documents the first is the oldest."""
    documents, findings = load_documents(text)
    assert [str(each) for each in findings] == []
    directory = build_host_index(
        SERVICES.values(),
        {VAULT: NAMES},
        gateways=[each for each in documents if isinstance(each, Gateway)],
        grants=[each for each in documents if isinstance(each, ReferenceGrant)],
    )
    routed = [each for each in documents if isinstance(each, TCPRoute | TLSRoute)]
    virtual = [each for each in documents if isinstance(each, VirtualService)]
    return {
        **translate_connection_routes(routed, directory, SERVICES),
        **connection_rules(virtual, directory, SERVICES),
    }


def tcp_route(backend: str) -> str:
    return f"""{API.replace("v1", "v1alpha2")}kind: TCPRoute
metadata: {{namespace: crm, name: pg}}
spec: {{parentRefs: [{{name: front}}], rules: [{{backendRefs: [{{{backend}}}]}}]}}
"""


def test_a_route_has_connections_of_its_own_namespace_s_services_and_of_those_that_it_may_lead_to() -> None:
    assert set(led(FRONT + tcp_route("name: pg"))) == {(PG, 5432)}
    across = FRONT + tcp_route("namespace: shop, name: db")
    assert set(led(across)) == {(PG, 5432)}
    grant = f"""---
{API.replace("v1", "v1beta1")}kind: ReferenceGrant
metadata: {{namespace: shop, name: crm}}
spec:
  from: [{{group: gateway.networking.k8s.io, kind: TCPRoute, namespace: crm}}]
  to: [{{group: "", kind: Service, name: db}}]
"""
    assert set(led(across + grant)) == {(PG, 5432), (DB, 5432)}


def tls_route(name: str, hosts: str) -> str:
    return f"""---
{API}kind: TLSRoute
metadata: {{namespace: shop, name: {name}}}
spec: {{parentRefs: [{{name: front}}], hostnames: [{hosts}], rules: [{{backendRefs: [{{name: vault}}]}}]}}
"""


def test_the_more_specific_server_name_comes_first_regardless_of_age() -> None:
    wide, exact = tls_route("wide", '"*.example.com"'), tls_route("exact", "a.example.com")
    assert [rule.server_names for rule in led(wide + exact)[VAULT, 443]] == [
        ("a.example.com",),
        ("*.example.com",),
    ]
    both = tls_route("both", '"*.example.com", b.example.com')
    assert [rule.server_names for rule in led(both + exact)[VAULT, 443]] == [
        ("b.example.com",),
        ("a.example.com",),
        ("*.example.com",),
    ]
    matches = '[{sniHosts: ["*.example.com"]}, {sniHosts: [a.example.com]}]'
    virtual = f"""apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {{namespace: shop, name: vault}}
spec: {{hosts: [vault], tls: [{{match: {matches}, route: [{{destination: {{host: vault}}}}]}}]}}
"""
    assert [rule.server_names for rule in led(virtual)[VAULT, 443]] == [
        ("a.example.com",),
        ("*.example.com",),
    ]
