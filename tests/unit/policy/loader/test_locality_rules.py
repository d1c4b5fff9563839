# SPDX-License-Identifier: Apache-2.0
"""Istio DestinationRules: supported locality settings are kept, and other fields cause a warning."""

import pytest

from gtm.model.document import DestinationRule, Document, GlobalService
from gtm.model.document.istio.destination_rule import rules_for
from gtm.policy.analysis.rules import analyze
from gtm.policy.finding import Severity
from gtm.policy.load import load_documents

RULE = """apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {namespace: shop, name: web}
spec:
  host: web.shop.svc.cluster.local
  trafficPolicy:
    connectionPool: {http: {maxRequestsPerConnection: 1, useClientProtocol: true}}
    tunnel: {targetHost: a, targetPort: 1}
    loadBalancer:
      simple: ROUND_ROBIN
      localityLbSetting:
        enabled: true
        failover: [{from: region1, to: region2}]
        failoverPriority: [topology.istio.io/network, version=v1]
        distribute: [{from: region1/zone1/*, to: {region1/zone1/*: 80, region2/*: 20}}]
    outlierDetection: {consecutive5xxErrors: 1, interval: 1s, baseEjectionTime: 1m}
  subsets: [{name: v1, labels: {version: v1}, trafficPolicy: {proxyProtocol: {version: V1}}}]
"""
SERVICE = """apiVersion: gtm.internal/v1alpha1
kind: GlobalService
metadata: {namespace: shop, name: web}
spec: {ports: [{name: http, port: 80}], routing: {strategy: istioLocality}}
"""


def told(text: str) -> list[str]:
    return [str(finding) for finding in load_documents(text)[1]]


def test_the_locality_setting_is_kept_and_other_fields_are_reported() -> None:
    documents, findings = load_documents(RULE)
    (rule,) = documents
    assert isinstance(rule, DestinationRule)
    assert rule.locality_setting is not None
    assert rule.locality_setting.failover[0].to == "region2"
    assert rule.locality_setting.failover_priority == ("topology.istio.io/network", "version=v1")
    assert rule.locality_setting.distribute[0].to == {"region1/zone1/*": 80, "region2/*": 20}
    assert {finding.severity for finding in findings} == {Severity.WARNING}
    assert [(finding.path, finding.line) for finding in findings] == [
        ("spec.trafficPolicy.connectionPool.http.useClientProtocol", 7),
        ("spec.trafficPolicy.tunnel", 8),
        ("spec.subsets[0].trafficPolicy.proxyProtocol", 17),
    ]
    assert rule.spec.subsets is not None
    assert rule.spec.subsets[0].labels == {"version": "v1"}
    assert all("isn't supported yet and is ignored" in finding.message for finding in findings)


@pytest.mark.parametrize("version", ["v1", "v1beta1", "v1alpha3"])
def test_all_spellings_of_the_version_are_known(version: str) -> None:
    (rule,), _ = load_documents(RULE.replace("istio.io/v1", f"istio.io/{version}"))
    assert isinstance(rule, DestinationRule)
    assert rule.api_version == f"networking.istio.io/{version}"


def test_a_document_without_a_namespace_is_in_default_as_kubectl_reads_it() -> None:
    (rule,), findings = load_documents(RULE.replace("namespace: shop, ", ""))
    assert rule.metadata.namespace == "default"
    assert not [finding for finding in findings if finding.severity is Severity.ERROR]


@pytest.mark.parametrize(
    ("old", "new", "finding"),
    [
        ("istio.io/v1", "istio.io/v2", "'networking.istio.io/v2' is not a known version"),
        ("networking.istio.io/v1", "gtm.internal/v1alpha1", "'DestinationRule' is not a known kind"),
        ("connectionPool:", "conectionPool:", "spec.trafficPolicy.conectionPool: is not a known key"),
        ("enabled: true", "enabled: maybe", "localityLbSetting.enabled"),
        ("to: region2}]", "to: region1}]", "failover[0].to: must differ from the source region"),
        ("to: region2}]", "to: region2}, {from: region1, to: x}]", "failover: region1 is listed twice"),
        ("region2/*: 20", "region2/*: 10", "distribute[0].to: sums to 90, not to 100"),
        ("region2/*: 20", "region2/*/a: 20", "distribute[0].to"),
        ("region2/*: 20", "region2/*: 0", "is below 1"),
        ("  host: web.shop.svc.cluster.local\n", "", "spec.host: is missing"),
        ("version=v1]", '"a b"]', "failoverPriority[1]"),
    ],
)
def test_errors_are_reported(old: str, new: str, finding: str) -> None:
    found = told(RULE.replace(old, new, 1))
    assert any(finding in text for text in found if text.startswith("error")), found


def findings_across(*texts: str) -> list[str]:
    documents: list[Document] = []
    for text in texts:
        documents += load_documents(text)[0]
    return [str(each) for each in analyze(documents) if "DestinationRule" in str(each)]


def test_a_rule_that_is_read_is_fine() -> None:
    assert not findings_across(RULE, SERVICE)


@pytest.mark.parametrize(("namespace", "counts"), [("shop", True), ("istio-system", True), ("other", False)])
def test_a_rule_is_for_services_of_its_namespace_or_for_all(namespace: str, counts: bool) -> None:
    moved = RULE.replace("namespace: shop", f"namespace: {namespace}")
    (service,), (rule,) = load_documents(SERVICE)[0], load_documents(moved)[0]
    assert isinstance(service, GlobalService)
    assert isinstance(rule, DestinationRule)
    assert rules_for(service, [rule]) == ([rule] if counts else [])
    found = findings_across(moved, SERVICE)
    assert any("applies only to callers in other" in each for each in found) is not counts


def test_a_rule_for_only_some_callers_has_no_effect_and_is_reported() -> None:
    narrow = RULE + "  workloadSelector: {matchLabels: {app: cart}}\n"
    (service,), (rule,) = load_documents(SERVICE)[0], load_documents(narrow)[0]
    assert isinstance(service, GlobalService)
    assert isinstance(rule, DestinationRule)
    assert rules_for(service, [rule]) == []
    found = findings_across(narrow, SERVICE)
    assert any(
        "spec.workloadSelector: has no effect: it applies only to callers with app=cart" in each
        for each in found
    )


def test_unused_rules_are_reported() -> None:
    (found,) = findings_across(RULE)
    assert "spec.host: web.shop.svc.cluster.local names no GlobalService (create the GlobalService)" in found
    (found,) = findings_across(RULE, SERVICE.replace("istioLocality", "nearest"))
    assert "shop/web has strategy nearest, so it ignores this setting" in found
    own = SERVICE.replace("istioLocality", "istioLocality, localityFailover: {a: b}")
    (found,) = findings_across(RULE, own)
    assert "has its own locality settings" in found
    wide = RULE.replace("name: web}", "name: wide}").replace("web.shop.svc.cluster.local", '"*.shop.global"')
    locality, treatment = findings_across(RULE, SERVICE, wide)
    assert "DestinationRule/shop/wide: spec.host: DestinationRule/shop/web takes precedence" in locality
    assert (
        "DestinationRule/shop/wide: spec.trafficPolicy: DestinationRule/shop/web takes precedence"
        in treatment
    )
