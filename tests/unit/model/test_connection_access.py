# SPDX-License-Identifier: Apache-2.0
"""Which workloads may connect to a TCP port, for policies as users write them."""

from dataclasses import replace

import pytest

from gtm.model.connection_access import OTHER_WORKLOADS, ConnectionAccess, connection_access
from gtm.model.workload_identity import WorkloadTrust
from gtm.policy.translate.authorization_tcp import connection_security
from tests.support.gateway_world import policy_document, service_document
from tests.support.tcp_identity import accounts, policy

TRUST = WorkloadTrust(
    enforce=True,
    trust_domains_by_alias=(("cluster.local", ("eu.test", "us.test")), ("mesh.test", ("us.test",))),
)
ORDERS = "/ns/shop/sa/orders"
ONLY_ORDERS = policy(accounts("orders"))
US_GATEWAY = {"principals": ["us.test/gtm/gateway/us"]}
PRIVATE = {"ipBlocks": ["10.0.0.0/8"]}


def access(*policies, strict=False, trust=TRUST):
    security = connection_security(
        service_document("shop/db", protocol="TCP"), list(map(policy_document, policies))
    )
    return connection_access(replace(security, strict_mtls=strict), trust)


@pytest.mark.parametrize(
    ("policies", "in_eu", "in_us"),
    [
        ([], {OTHER_WORKLOADS}, {OTHER_WORKLOADS}),
        ([ONLY_ORDERS], {ORDERS}, {ORDERS}),
        ([policy({"serviceAccounts": ["a-b.c"]})], {"/ns/shop/sa/a-b.c"}, {"/ns/shop/sa/a-b.c"}),
        ([policy({"principals": [f"cluster.local{ORDERS}"]})], {ORDERS}, {ORDERS}),
        ([policy({"principals": [f"eu.test{ORDERS}"]})], {ORDERS}, set()),
        ([policy({"principals": [f"mesh.test{ORDERS}"]})], set(), {ORDERS}),
        ([policy({"principals": [f"eu{ORDERS}", f"euxtest{ORDERS}"]})], set(), set()),
        ([ONLY_ORDERS, policy(name="nothing")], {ORDERS}, {ORDERS}),
        ([ONLY_ORDERS, policy(US_GATEWAY, action="DENY")], {ORDERS}, set()),
        ([policy(accounts("orders"), US_GATEWAY)], {ORDERS}, {ORDERS, OTHER_WORKLOADS}),
        ([policy(accounts("orders"), PRIVATE)], {ORDERS}, {ORDERS}),
        ([policy(accounts("orders") | PRIVATE)], {ORDERS}, {ORDERS}),
        ([policy({"principals": [f"eu.test{ORDERS}"]}, PRIVATE)], {ORDERS}, set()),
        ([policy(PRIVATE)], {OTHER_WORKLOADS}, {OTHER_WORKLOADS}),
    ],
)
def test_each_gateway_admits_its_permitted_callers(policies, in_eu, in_us):
    result = access(*policies, strict=True)
    assert [result.admitted_at(f"spiffe://{name}.test/gtm/gateway/{name}") for name in ("eu", "us")] == [
        in_eu,
        in_us,
    ]


@pytest.mark.parametrize(
    ("source", "action"),
    [
        ({"namespaces": ["shop"]}, "ALLOW"),
        ({"principals": ["*"]}, "ALLOW"),
        ({"principals": [f"*{ORDERS}"]}, "ALLOW"),
        ({"principals": ["cluster.local/ns/shop/*"]}, "ALLOW"),
        ({"trustDomains": ["eu.test"]}, "ALLOW"),
        ({"notServiceAccounts": ["shop/catalog"]}, "ALLOW"),
        (accounts("catalog"), "DENY"),
        ({"notServiceAccounts": ["shop/orders"]}, "DENY"),
    ],
)
def test_another_condition_closes_the_port_and_names_its_policy(source, action):
    result = access(ONLY_ORDERS, policy(source, action=action, name="other"))
    assert result == ConnectionAccess(unsupported_policies=("shop/other",))


def test_a_deliberate_deny_all_blames_no_policy():
    assert access(policy(), strict=True) == ConnectionAccess()
    assert access(policy({"namespaces": ["shop"]}), policy(None, action="DENY")) == ConnectionAccess()


def test_a_port_needs_no_identity_unless_the_decision_depends_on_one():
    assert access(ONLY_ORDERS, trust=replace(TRUST, enforce=False)) is None
    assert access(policy(US_GATEWAY, PRIVATE)) is None
    assert access(policy(accounts("orders"), action="AUDIT")) is None
    assert access(ONLY_ORDERS, policy(None, name="everyone")) is None
