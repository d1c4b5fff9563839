# SPDX-License-Identifier: Apache-2.0
"""Which servers of a port that needs an identity can be reached around the gateways, and the fixes."""

from dataclasses import replace

import pytest
import yaml

from gtm.model.ids import ServiceKey
from gtm.model.interception import INJECTED_LABEL, ExportedKubernetesService
from gtm.xds.sidecar.interception import intercepted_services
from gtm_agent.sidecars.network_policy.network import Workload
from gtm_agent.sidecars.reporter import find_limits
from tests.support.network_policies import (
    AGENT_LABELS,
    ALLOW_ORDERS,
    STRICT,
    database_assignment,
    network_policy,
    network_with,
)
from tests.support.pki import make_pki

DB = ExportedKubernetesService(
    key=ServiceKey("shop", "db"),
    intercepted_cluster_ips=("10.96.0.1",),
    selector=frozenset({("app", "db"), ("role", "primary")}),
    target_ports=((5432, "sql"),),
)
PRIMARY = Workload("shop", DB.selector, "db", (("sql", 6432),), owners=frozenset({"db"}))
REPLICA = replace(PRIMARY, labels=frozenset({("app", "db"), ("role", "replica")}))
INJECTED = replace(PRIMARY, labels=PRIMARY.labels | {(INJECTED_LABEL, "true")})
AGENT = Workload("gtm", frozenset(AGENT_LABELS.items()), "agent")
GATEWAYS = (
    "{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: gtm}}, "
    "podSelector: {matchLabels: {app: gateway}}}"
)
ONLY_FROM_GATEWAYS = network_policy("db", "Ingress", f"[from: [{GATEWAYS}]]")


def cluster(*policies, servers=(PRIMARY, REPLICA)):
    network = network_with(*policies)
    pods = network.workloads
    return replace(network, workloads={"shop": pods["shop"] | set(servers), "gtm": pods["gtm"] | {AGENT}})


@pytest.fixture(scope="module")
def findings(tmp_path_factory):
    pki = make_pki(tmp_path_factory.mktemp("pki"), ["eu"])

    def find(network, services=(DB,), policies=(STRICT, ALLOW_ORDERS), service_type="ClusterIP", **routing):
        intercepted = intercepted_services(database_assignment(pki, *policies, **routing), services)
        return find_limits(intercepted, network, {DB.key: service_type})[1]

    return find


@pytest.mark.parametrize("policies", [[STRICT], [ALLOW_ORDERS]])
@pytest.mark.parametrize("service", [DB, replace(DB, intercepted_cluster_ips=())])
def test_the_suggested_policy_closes_only_that_port_to_other_pods(findings, policies, service):
    (finding,) = findings(cluster(), [service], policies)
    assert "shop/db:5432 can be reached around the gateways" in finding.problem
    fixed = cluster(*yaml.safe_load_all(finding.manifests))
    assert findings(fixed, [service], policies) == []
    for peer in (REPLICA, AGENT, fixed.gateways[0].workload):
        assert not any(fixed.denials(peer, PRIMARY, 6432))
    ports = (1, 6431, 6432, 6433, 65535)
    assert [port for port in ports if any(fixed.denials(Workload("shop"), PRIMARY, port))] == [6432]


def test_a_port_without_an_identity_rule_or_without_pods_is_not_reported(findings):
    assert findings(cluster(), policies=()) == findings(cluster(servers=())) == []


def test_every_server_needs_a_sidecar_that_intercepts_the_port(findings):
    assert findings(cluster(servers=[replace(INJECTED, excluded_ports="5432")])) == []
    assert findings(cluster(servers=[replace(INJECTED, excluded_ports="80, 6432")]))
    assert findings(cluster(servers=[INJECTED, PRIMARY]))


@pytest.mark.parametrize(
    "rule",
    [
        "ports: [port: sql]",
        "from: [podSelector: {}]",
        "from: [podSelector: {matchLabels: {app: nightly-job}}]",
        "from: [podSelector: {matchExpressions: [{key: app, operator: In, values: [db, nightly-job]}]}]",
        "from: [{namespaceSelector: {}, podSelector: {matchLabels: {app: gateway}}}]",
        "from: [ipBlock: {cidr: 10.1.0.0/24}]",
        "from: [ipBlock: {cidr: 192.0.2.1/32}]",
    ],
)
def test_a_policy_that_admits_others_is_named_and_its_fix_opens_no_other_port(findings, rule):
    (finding,) = findings(cluster(network_policy("db", "Ingress", f"[from: [{GATEWAYS}], {rule}]")))
    assert "NetworkPolicy shop/db admits other clients" in finding.problem
    fixed = cluster(*yaml.safe_load_all(finding.manifests))
    assert any(fixed.denials(Workload("shop"), PRIMARY, 9187))


@pytest.mark.parametrize("service_type", ["NodePort", "LoadBalancer"])
def test_only_a_sidecar_protects_a_node_port(findings, service_type):
    (finding,) = findings(cluster(ONLY_FROM_GATEWAYS), service_type=service_type)
    assert service_type in finding.problem
    assert findings(cluster(servers=[INJECTED]), service_type=service_type) == []


def test_servers_outside_the_pod_network_are_reported_as_unknown(findings):
    network = cluster(ONLY_FROM_GATEWAYS, servers=())
    for (finding,) in (
        findings(network, [replace(DB, selector=frozenset())]),
        findings(network, [], service_type="ExternalName"),
        findings(replace(network, host_pods=frozenset({PRIMARY}))),
    ):
        assert "cannot tell" in finding.problem
        assert not finding.manifests


def test_no_policy_is_suggested_while_the_gateways_are_unknown(findings):
    (finding,) = findings(replace(cluster(), gateways=()))
    assert not finding.manifests


def test_blocked_gateways_fail_the_calls(findings):
    closed = network_policy("db", "Ingress", "[]")
    (finding,) = findings(cluster(closed))
    assert "calls that this cluster serves fail" in finding.problem
    assert findings(cluster(closed, *yaml.safe_load_all(finding.manifests))) == []


@pytest.mark.parametrize("services", [[DB], []])
@pytest.mark.parametrize("policies", [[STRICT], [ALLOW_ORDERS]])
def test_a_permitted_caller_needs_the_egress_port(findings, services, policies):
    def find(*network_policies):
        network = cluster(*network_policies, servers=[INJECTED])
        return findings(network, services, policies, singleActive="manual")

    only_sql = network_policy("orders", "Egress", "[ports: [port: 5432, port: 6432]]")
    (finding,) = find(only_sql)
    assert "port: 15001" in finding.manifests
    assert find(only_sql, *yaml.safe_load_all(finding.manifests)) == []
    assert find(network_policy("catalog", "Egress", "[]")) == []


@pytest.mark.parametrize(
    "policy",
    [
        network_policy("db", "Ingress", f"[from: [{GATEWAYS}, podSelector: {{}}]]"),
        network_policy("gateway", "Ingress", "[ports: [port: 15001]]", "gtm"),
    ],
)
def test_strict_alone_lets_any_workload_bypass_a_network_policy(findings, policy):
    network = cluster(policy, servers=[INJECTED])
    (finding,) = findings(network, policies=[STRICT], singleActive="manual")
    assert "exact principals" in finding.fix
    assert findings(network, singleActive="manual") == []
