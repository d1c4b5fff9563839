# SPDX-License-Identifier: Apache-2.0
"""`gtm analyze` warns if a public TCP port's address rules would deny the gateways of other clusters."""

import pytest

from gtm.policy.analysis.rules import analyze
from tests.support.fleet_records import cluster_document
from tests.support.gateway_world import policy_document
from tests.support.lockouts import database, identity, policy

CLUSTERS = {name: cluster_document(name, name) for name in ("eu", "us")}
EU, US = (f"{cluster.spec.trust_domain}/gtm/gateway/{name}" for name, cluster in CLUSTERS.items())
CLIENTS = "remoteIpBlocks: [192.0.2.0/24]"
OTHERS = "notRemoteIpBlocks: [192.0.2.0/24]"


def rule(fields):
    return f"{{from: [{{source: {{{fields}}}}}]}}"


def warnings(*manifests, clusters=("eu", "us"), protocol="TCP", spec="hosts: [db.example.com]"):
    documents = map(policy_document, (database(spec, protocol=protocol), *manifests))
    found = analyze([*documents, *(CLUSTERS[name] for name in clusters)])
    return [str(finding) for finding in found if "calling gateway" in finding.message]


@pytest.mark.parametrize("protocol", ["TCP", "TLS"])
@pytest.mark.parametrize("field", [CLIENTS, "ipBlocks: [192.0.2.0/24]"])
@pytest.mark.parametrize("others", [(), (identity(),)])
def test_allow_rule_gets_a_warning_until_every_gateway_is_admitted(protocol, field, others):
    def check(*rules):
        return warnings(policy(rule(field), *rules), *others, protocol=protocol)

    (warning,) = check()
    assert warning.startswith("warning: AuthorizationPolicy/shop/db: spec.rules[0]: ")
    assert f"principals: [{EU}, {US}]" in warning
    (warning,) = check(rule(f"principals: [{EU}]"))
    assert f"principals: [{US}]" in warning
    assert check(rule(f"principals: [{EU}, {US}]")) == []
    assert check(rule("principals: ['*/gtm/gateway/eu', '*/gtm/gateway/us']")) == []


def test_deny_rule_for_all_other_addresses_gets_a_warning_until_it_exempts_the_gateways():
    (warning,) = warnings(policy(rule(OTHERS), action="DENY"))
    assert f"notPrincipals: [{EU}, {US}]" in warning
    assert warnings(policy(rule(f"{OTHERS}, notPrincipals: [{EU}, {US}]"), action="DENY")) == []


def test_files_without_clusters_get_the_form_of_the_principal():
    (warning,) = warnings(policy(rule(CLIENTS)), clusters=())
    assert "TRUST_DOMAIN/gtm/gateway/CLUSTER" in warning
    assert warnings(policy(rule(CLIENTS), rule(f"principals: [{EU}]")), clusters=()) == []


def test_rules_that_cannot_break_a_failover_get_no_warning():
    assert warnings(policy(rule(CLIENTS), action="DENY")) == []
    assert warnings(policy(rule(CLIENTS), action="AUDIT")) == []
    assert warnings(policy(rule("ipBlocks: [0.0.0.0/0]"))) == []
    assert warnings(policy(rule(CLIENTS)), clusters=("eu",)) == []
    assert warnings(policy(rule(CLIENTS)), protocol="HTTP") == []
    assert warnings(policy(rule(CLIENTS)), policy("{}", action="DENY", name="closed")) == []
