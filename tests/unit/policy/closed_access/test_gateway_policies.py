# SPDX-License-Identifier: Apache-2.0
"""The ingress gateway policies that deny connections, and the fixes that silence the finder."""

import pytest

from gtm.policy.closed_access.gateway_policies import find_restricted_connections
from gtm.policy.translate.document_set import build_document_set
from tests.support.gateway_world import policy_document, service_document
from tests.support.tcp_identity import manifest

OFFICE = {"from": [{"source": {"ipBlocks": ["203.0.113.0/24"]}}]}


def to(**operation):
    return {"to": [{"operation": operation}]}


def closed(*policies, protocol="TCP", hosts=("db.example.com",)):
    documents = [service_document("shop/db", hosts, protocol=protocol, port=5432, request=None)]
    for index, (action, rule) in enumerate(policies):
        spec = {"selector": {"matchLabels": {"istio": "ingressgateway"}}, "action": action, "rules": [rule]}
        text = manifest("security.istio.io/v1", "AuthorizationPolicy", spec, f"p{index}", "istio-system")
        documents.append(policy_document(text))
    return list(find_restricted_connections(build_document_set(documents)))


@pytest.mark.parametrize("protocol", ["TCP", "TLS"])
@pytest.mark.parametrize(
    ("policy", "fix", "fixed"),
    [
        (("ALLOW", OFFICE), 'ports: ["5432"]', [("ALLOW", OFFICE), ("ALLOW", to(ports=["5432"]))]),
        (("DENY", to(paths=["/a"])), 'notPorts: ["5432"]', [("DENY", to(paths=["/a"], notPorts=["5432"]))]),
    ],
)
def test_a_policy_is_reported_until_it_exempts_the_port(protocol, policy, fix, fixed):
    (found,) = closed(policy, protocol=protocol)
    assert list(map(str, found.services)) == ["shop/db"]
    assert fix in found.fix
    assert closed(*fixed, protocol=protocol) == []


def test_private_ports_http_ports_and_audit_policies_are_not_reported():
    assert closed(("ALLOW", OFFICE), hosts=()) == []
    assert closed(("ALLOW", OFFICE), protocol="HTTP") == []
    assert closed(("AUDIT", OFFICE)) == []
