# SPDX-License-Identifier: Apache-2.0
"""Which NetworkPolicies conflict with the gateways, and whether the suggested policies end the conflict."""

from dataclasses import replace

import pytest
import yaml

from gtm.model.ids import ServiceKey
from gtm.model.interception import ExportedKubernetesService
from gtm.xds.sidecar.interception import intercepted_services
from gtm_agent.sidecars.reporter import find_limits
from tests.support.network_policies import (
    ONLY_FROM_ORDERS,
    ONLY_TO_WEB,
    network_policy,
    network_with,
    sidecar_assignment,
)
from tests.support.pki import make_pki

WEB = ExportedKubernetesService(
    key=ServiceKey("shop", "web"),
    intercepted_cluster_ips=("10.96.0.1",),
    selector=frozenset({("app", "web")}),
    target_ports=((80, "http"),),
)


@pytest.fixture(scope="module")
def conflicts(tmp_path_factory):
    pki = make_pki(tmp_path_factory.mktemp("pki"), ["eu"])

    def find(network, *gtm_policies):
        assignment = sidecar_assignment(pki, "shop/web", *gtm_policies)
        return find_limits(intercepted_services(assignment, [WEB]), network)[1]

    return find


@pytest.mark.parametrize(
    ("rules", "is_blocked"),
    [
        ("[]", True),
        ("[{}]", False),
        ("[from: [podSelector: {}]]", True),
        ("[from: [namespaceSelector: {}]]", False),
        ("[from: [{namespaceSelector: {}, podSelector: {matchLabels: {app: orders}}}]]", True),
        ("[from: [namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: gtm}}]]", False),
        ("[from: [namespaceSelector: {matchExpressions: [{key: a, operator: NotIn, values: [b]}]}]]", False),
        ("[from: [namespaceSelector: {matchExpressions: [{key: a, operator: Exists}]}]]", True),
        ("[from: [ipBlock: {cidr: 10.0.0.0/8}]]", False),
        ("[from: [ipBlock: {cidr: 10.0.0.0/8, except: [10.1.0.0/16]}]]", True),
        ("[from: [ipBlock: {cidr: '::/0'}]]", True),
        ("[ports: [port: 80]]", True),
        ("[ports: [port: http]]", False),
        ("[ports: [{port: 8000, endPort: 8080}]]", False),
        ("[ports: [{port: 8080, protocol: UDP}]]", True),
    ],
)
def test_ingress_rules_decide_whether_the_gateways_are_blocked(rules, is_blocked):
    assert bool(network_with(network_policy("web", "Ingress", rules)).blocked_ports(WEB)) == is_blocked


def test_the_loss_of_all_pods_does_not_change_the_decision():
    for policy in (ONLY_FROM_ORDERS, network_policy("web", "Ingress", "[ports: [port: 8080]]")):
        network = network_with(policy)
        assert network.blocked_ports(WEB) == replace(network, workloads={}).blocked_ports(WEB)


def test_only_both_suggested_policies_give_protection_and_failover(conflicts):
    (blocked,) = conflicts(network_with(ONLY_FROM_ORDERS))
    assert "stay direct" in blocked.problem
    authorization, opening = yaml.safe_load_all(blocked.manifests)
    (callers,) = authorization["spec"]["rules"][0]["from"]
    assert callers == {"source": {"principals": ["cluster.local/ns/shop/sa/orders"]}}

    assert "forbids direct calls" in conflicts(network_with(ONLY_FROM_ORDERS), authorization)[0].problem
    assert "can bypass" in conflicts(network_with(ONLY_FROM_ORDERS, opening))[0].problem
    assert conflicts(network_with(ONLY_FROM_ORDERS, opening), authorization) == []


@pytest.mark.parametrize(
    "policy",
    [
        ONLY_TO_WEB,
        *(network_policy("gateway", direction, "[]", "gtm") for direction in ("Ingress", "Egress")),
    ],
)
def test_the_suggested_policy_opens_the_other_hops(conflicts, policy):
    (blocked,) = conflicts(network_with(policy))
    assert conflicts(network_with(policy, *yaml.safe_load_all(blocked.manifests))) == []


def test_a_bypassed_egress_policy_is_reported(conflicts):
    (conflict,) = conflicts(network_with(network_policy("catalog", "Egress", "[ports: [port: 15001]]")))
    assert "bypass NetworkPolicy shop/catalog through the gateways and reach shop/web" in conflict.problem


def test_a_service_account_that_denied_pods_share_is_reported(conflicts):
    (conflict,) = conflicts(network_with(ONLY_FROM_ORDERS, service_account="default"))
    assert "denied pods also run as cluster.local/ns/shop/sa/default" in conflict.fix
