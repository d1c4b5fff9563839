# SPDX-License-Identifier: Apache-2.0
"""The WorkloadIdentity resource: its validation, findings and alert, and what it changes in an assignment."""

from dataclasses import replace
from pathlib import Path

import pytest

from gtm.identity.ca.operations import identity_request
from gtm.model.errors import ConfigError
from gtm.policy.analysis.rules import analyze
from gtm.policy.analysis.workload_identity import unenforced_policy_alerts
from gtm.policy.load import load_documents
from gtm.xds.resource import CLUSTER, LISTENER
from gtm.xds.snapshot import build_snapshot, check_snapshot
from tests.support.gateway_world import Fleet, policy_document, service_document
from tests.support.pki import cluster_trust_domain, make_pki

ORDERS = "principals: [cluster.local/ns/default/sa/order-service]"
STRICT = """{apiVersion: security.istio.io/v1, kind: PeerAuthentication,
metadata: {namespace: istio-system, name: default}, spec: {mtls: {mode: STRICT}}}"""
MUTUAL = """{apiVersion: networking.istio.io/v1, kind: DestinationRule,
metadata: {namespace: shop, name: web}, spec: {host: web, trafficPolicy: {tls: {mode: ISTIO_MUTUAL}}}}"""


def settings(spec: str = "", name: str = "default") -> str:
    return f"""{{apiVersion: gtm.internal/v1alpha1, kind: WorkloadIdentity,
metadata: {{name: {name}}}, spec: {{{spec}}}}}"""


def access(source: str, action: str = "ALLOW", app: str = "web") -> str:
    return f"""{{apiVersion: security.istio.io/v1, kind: AuthorizationPolicy,
metadata: {{namespace: shop, name: one}}, spec: {{selector: {{matchLabels: {{app: {app}}}}},
action: {action}, rules: [{{from: [{{source: {{{source}}}}}]}}]}}}}"""


def fleet(*texts: str, protocol: str = "HTTP") -> Fleet:
    return Fleet(
        domains={"eu": cluster_trust_domain("eu")},
        services=(service_document("shop/web", protocol=protocol), service_document("shop/copy")),
        exports={"shop/web": ("eu",)},
        policies=tuple(map(policy_document, texts)),
    )


def findings(*texts: str, protocol: str = "HTTP") -> str:
    found = fleet(*texts, protocol=protocol)
    keys = {str(each.key) for each in found.policies}
    return "\n".join(
        str(each) for each in analyze(list(found.world().documents.values())) if each.document in keys
    )


@pytest.mark.parametrize(
    ("policy", "alerts"),
    [
        (access(ORDERS), True),
        (access("notNamespaces: [shop]", "DENY"), True),
        (access("principals: ['*']"), True),
        (access("namespaces: [gtm]"), True),
        (access("principals: ['*/gtm/sa/web']"), True),
        (STRICT, True),
        (STRICT.replace("STRICT", "PERMISSIVE"), False),
        (access("principals: [eu.example/gtm/gateway/eu, '*/gateway/us', eu.example/gtm/*]"), False),
        (access("remoteIpBlocks: [10.0.0.0/8]"), False),
        (access(ORDERS, "AUDIT"), False),
        (access(ORDERS, app="nothing"), False),
    ],
)
@pytest.mark.parametrize("protocol", ["HTTP", "TCP"])
def test_a_policy_that_is_not_enforced_raises_an_alert(policy: str, alerts: bool, protocol: str) -> None:
    # Without a WorkloadIdentity, gateways enforce an AuthorizationPolicy against anonymous callers.
    for off, is_expected in (((), alerts and policy == STRICT), ((settings(),), alerts)):
        found = unenforced_policy_alerts(fleet(policy, *off, protocol=protocol).world())
        assert [str(policy_document(policy).key) in each for each in found] == [True] * is_expected
    assert unenforced_policy_alerts(fleet(policy, settings("enforce: true"), protocol=protocol).world()) == []


def test_findings_follow_the_settings() -> None:
    assert "add a WorkloadIdentity" in findings(access(ORDERS))
    assert "is not enforced" in findings(access(ORDERS), settings())
    assert findings(access(ORDERS), STRICT, MUTUAL, settings("enforce: true")) == ""
    assert findings(access("trustDomains: [cluster.local]"), settings("enforce: true")) == ""
    assert "with enforce: true, closes shop/web:80" in findings(STRICT, settings(), protocol="TCP")
    assert "comes first by name" in findings(settings(), settings(name="second"))


def test_a_mirror_that_enforcement_suppresses_is_reported() -> None:
    mirror = """{apiVersion: networking.istio.io/v1, kind: VirtualService,
    metadata: {namespace: shop, name: web},
    spec: {hosts: [web], http: [{route: [{destination: {host: web}}], mirror: {host: copy}}]}}"""
    assert "aren't mirrored" not in findings(mirror, access(ORDERS, app="copy"), settings())
    assert "aren't mirrored" in findings(mirror, access(ORDERS, app="copy"), settings("enforce: true"))


@pytest.mark.parametrize(
    ("bundle", "message"),
    [
        ("", "not a list of PEM certificates"),
        ("-----BEGIN CERTIFICATE-----\\nAAAA\\n-----END CERTIFICATE-----", "not a list of PEM certificates"),
        ("-----BEGIN PRIVATE KEY-----\\nc2VjcmV0\\n-----END PRIVATE KEY-----", "only certificates"),
        ("x" * 70_000, "65536"),
    ],
    ids=["empty", "damaged", "key", "oversized"],
)
def test_an_invalid_trust_bundle_is_rejected(bundle: str, message: str) -> None:
    documents, (finding,) = load_documents(
        settings(f'meshes: [{{trustDomain: a.test, trustBundle: "{bundle}"}}]')
    )
    assert not documents
    assert message in str(finding)
    assert "c2VjcmV0" not in str(finding)


def test_a_cluster_without_a_trust_bundle_gets_a_valid_assignment_that_trusts_no_workload(
    tmp_path: Path,
) -> None:
    joining = fleet(settings("enforce: true"), MUTUAL)
    joined = replace(joining, bundles=make_pki(tmp_path, ["eu"]).bundles())
    for each, accepts in ((joining, False), (joined, True)):
        snapshot = build_snapshot(each.world(), each.plan(), "eu")
        assert check_snapshot(snapshot) == []
        assert (b"trust:workloads" in snapshot.of(LISTENER)["egress"].body) is accepts
        assert b"trust:workloads" in snapshot.of(CLUSTER)["shop/web|local"].body


@pytest.mark.parametrize("name", ["web", "shop/", "/web", "shop/web/x", "shop/..", "Shop/web", "shop/web\n"])
def test_a_workload_certificate_needs_a_namespace_and_a_service_account(name: str) -> None:
    with pytest.raises(ConfigError, match="NAMESPACE/SERVICE-ACCOUNT"):
        identity_request("eu.example", "workload", name, Path("unused"))
