# SPDX-License-Identifier: Apache-2.0
"""The policies that deny callers at their first gateway, and the fixes that silence the finder."""

import pytest

from gtm.policy.closed_access.caller_rules import find_caller_rules
from gtm.policy.load import load_documents
from gtm.policy.translate.document_set import build_document_set
from tests.support.gateway_world import service_document
from tests.support.tcp_identity import manifest, policy, service_policy, tcp_route

EU, US = (f"{name}.test/gtm/gateway/{name}" for name in ("eu", "us"))
CLUSTERS = [
    manifest(
        "gtm.internal/v1alpha1",
        "Cluster",
        {"trustDomain": f"{name}.test", "locality": {"region": name}},
        name,
        namespace="",
    )
    for name in ("eu", "us")
]
BILLING, RANGE, GATEWAYS = (
    {"namespaces": ["billing"]},
    {"ipBlocks": ["10.9.0.0/16"]},
    {"principals": [EU, US]},
)


def identity(*, enforce):
    return manifest(
        "gtm.internal/v1alpha1", "WorkloadIdentity", {"enforce": enforce}, "default", namespace=""
    )


def causes(*manifests, protocol="HTTP", hosts=()):
    documents, _ = load_documents("\n---\n".join([*CLUSTERS, *manifests]))
    assert len(documents) == len(CLUSTERS) + len(manifests)
    service = service_document("shop/db", list(hosts), protocol=protocol, port=5432, request=None)
    found = list(find_caller_rules(build_document_set([service, *documents])))
    assert all(closed.services == (service.service,) for closed in found)
    return [closed.cause for closed in found]


@pytest.mark.parametrize("protocol", ["HTTP", "TCP"])
@pytest.mark.parametrize(
    ("manifests", "expected"),
    [
        ([policy(BILLING)], ["caller-identity"]),
        ([policy({"notNamespaces": ["billing"]}, action="DENY")], ["caller-identity"]),
        ([policy({"principals": ["*"]})], ["caller-identity"]),
        ([policy(BILLING, action="DENY")], []),
        ([policy(BILLING), identity(enforce=False)], []),
        ([policy({"serviceAccounts": ["shop/orders"]}), identity(enforce=True)], []),
        ([policy(BILLING, GATEWAYS)], []),
        ([policy(RANGE)], ["caller-address"]),
        ([policy(RANGE, action="DENY")], ["caller-address"]),
        ([policy(RANGE), identity(enforce=False)], ["caller-address"]),
        ([policy(RANGE, action="AUDIT")], []),
        ([policy(RANGE), policy(GATEWAYS, name="gateways")], []),
        ([policy(RANGE | {"notPrincipals": [EU, US]}, action="DENY")], []),
        ([policy({"principals": [US]})], ["caller-gateway"]),
    ],
)
def test_a_policy_is_reported_until_it_admits_the_local_callers(protocol, manifests, expected):
    assert causes(*manifests, protocol=protocol) == expected


def test_only_a_private_tcp_port_begins_to_check_the_client_address():
    remote = policy({"remoteIpBlocks": ["10.9.0.0/16"]})
    assert causes(remote) == causes(remote, protocol="TCP", hosts=["db.example.com"]) == []
    assert causes(remote, protocol="TCP") == ["caller-address"]


def test_a_rule_against_a_gateway_is_reported_for_its_external_clients():
    manifests = policy({"principals": [US]}, action="DENY"), identity(enforce=True)
    assert causes(*manifests) == []
    assert causes(*manifests, hosts=["db.example.com"]) == ["client-gateway"]


@pytest.mark.parametrize("hosts", [["db.example.com"], ["*.example.com"], ["db.*"]])
def test_a_rule_against_a_public_host_is_not_reported(hosts):
    spec = {"action": "DENY", "rules": [{"to": [{"operation": {"hosts": hosts}}]}]}
    deny = manifest("security.istio.io/v1", "AuthorizationPolicy", spec, "deny")
    assert causes(deny, hosts=["db.example.com"]) == []


def test_a_route_from_a_private_port_brings_local_callers_to_a_public_one():
    documents, _ = load_documents("\n---\n".join([service_policy("db", RANGE), tcp_route("old", "db")]))
    db = service_document("shop/db", ["db.example.com"], protocol="TCP", port=5432, request=None)
    old = service_document("shop/old", [], protocol="TCP", port=5433, request=None)
    (closed,) = find_caller_rules(build_document_set([db, old, *documents]))
    assert (closed.cause, closed.services) == ("caller-address", (db.service, old.service))
