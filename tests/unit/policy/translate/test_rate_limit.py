# SPDX-License-Identifier: Apache-2.0
"""Rate limits per gateway, and the translation of Mixer quota resources."""

import pytest

from gtm.model.document import GlobalService
from gtm.model.rate_limit import RateLimitRule, ServiceRateLimits
from gtm.model.syntax.mixer_expression import (
    AttributeComparison,
    MixerAttribute,
    parse_mixer_condition,
    parse_mixer_value,
)
from gtm.model.traffic import TextMatch
from gtm.policy.analysis.rules import analyze
from gtm.policy.load import load_documents
from gtm.policy.translate.mixer_quota import quota_limits, read_mixer
from gtm.policy.translate.rate_limit import translate_rate_limits
from tests.support.bookinfo import HANDLER, INSTANCE, LEGACY_QUOTAS, QUOTAS, RULE, SERVICE, SPEC
from tests.support.gateway_world import service_document


def service(limits: str) -> GlobalService:
    text = SERVICE.replace("}]}", f"}}], rateLimits: {limits}}}")
    documents, findings = load_documents(text)
    assert not findings, [str(finding) for finding in findings]
    assert isinstance(documents[0], GlobalService)
    return documents[0]


def test_the_fleets_limit_is_divided_between_its_gateways() -> None:
    document = service("{rules: [{name: a, requests: 10, per: 1s, burst: 7, of: fleet}]}")
    alone, shared = (translate_rate_limits(document, count).limits[0] for count in (0, 4))
    assert (alone.requests_per_window, alone.window_s, alone.burst) == (10, 1.0, 7)
    assert (shared.requests_per_window, shared.window_s, shared.burst) == (10, 4.0, 2)


def test_without_limits_there_are_none() -> None:
    assert translate_rate_limits(load_service(), 3) == ServiceRateLimits()


def load_service() -> GlobalService:
    document = load_documents(SERVICE)[0][0]
    assert isinstance(document, GlobalService)
    return document


def limited(text: str) -> tuple[RateLimitRule, ...]:
    return quota_limits(load_service(), read_mixer(load_documents(text)[0]))


def test_the_suggested_replacement_divides_the_amount_by_the_request_cost() -> None:
    (limit,) = limited(LEGACY_QUOTAS)
    assert (limit.requests_per_window, limit.window_s, limit.burst, limit.cost) == (4, 3600.0, 4, 2)
    hints = [each.hint for each in analyze([*load_documents(LEGACY_QUOTAS)[0], load_service()])]
    assert any("requests: 4, per: 2h, burst: 2, eachClient: {header: x-forwarded-for}" in h for h in hints)


@pytest.mark.parametrize("left_out", [HANDLER, INSTANCE, RULE, SPEC])
def test_a_missing_resource_is_reported_and_no_limit_applies(left_out: str) -> None:
    rest = "---\n".join(text for text in (HANDLER, INSTANCE, RULE, SPEC) if text != left_out)
    assert limited(rest) == ()
    documents = [*load_documents(rest)[0], load_service()]
    told = [finding for finding in analyze(documents) if "Mixer is retired" not in finding.message]
    assert left_out == SPEC or any(finding.document.endswith(("quota", "count")) for finding in told)


def test_every_mixer_resource_gets_a_suggested_replacement() -> None:
    documents = [*load_documents(QUOTAS)[0], load_service()]
    findings = [finding for finding in analyze(documents) if "Mixer is retired" in finding.message]
    assert {finding.document for finding in findings} == {str(doc.key) for doc in documents[:-1]}
    assert all("rateLimits" in finding.hint for finding in findings)


@pytest.mark.parametrize(
    ("text", "path"),
    [
        (
            SERVICE.replace("9080}]", "1, protocol: TCP}], rateLimits: {rules: [{name: a, requests: 1}]}"),
            "spec.rateLimits",
        ),
        (HANDLER.replace("memquota", "prometheus"), "spec.compiledAdapter"),
        (HANDLER.replace("maxAmount: 500", "maxAmount: lots"), "spec.params.quotas[0].maxAmount"),
        (RULE.replace("match(", "ip("), "spec.match"),
        (INSTANCE.replace('| "unknown"', '| f("x")'), "spec.params.dimensions.source"),
    ],
)
def test_unsupported_fields_are_rejected_with_their_path(text: str, path: str) -> None:
    documents, findings = load_documents(text)
    assert documents == []
    assert path in [finding.path for finding in findings]


def test_expressions_are_read_and_never_guessed() -> None:
    header, cookie = MixerAttribute("request.headers", "x-a"), MixerAttribute("request.headers", "cookie")
    assert parse_mixer_value('(request.headers["X-A"] | "none")') == (header, "none")
    assert parse_mixer_condition('match(request.headers["cookie"], "a=*") == false && !(true == false)') == (
        AttributeComparison((cookie,), TextMatch("prefix", "a="), should_match=False),
    )
    for wrong in ("1 + 2", "match(a.b)", 'a.b == "x" || c.d == "y"', "false", ")(", '"'):
        with pytest.raises(ValueError, match=r"."):
            parse_mixer_condition(wrong)


@pytest.mark.parametrize(
    ("host", "limits", "is_told"),
    [
        ("web.example.com", "{rules: [{name: a, requests: 10, per: 1s}]}", True),
        ("web.example.com", "{sides: [ingress], rules: [{name: a, requests: 10, per: 1s}]}", False),
        ("productpage", "{rules: [{name: a, requests: 10, per: 1s}]}", False),
        ("'*'", "{rules: [{name: a, requests: 10, per: 1s}]}", False),
    ],
)
def test_routes_that_bypass_a_limit_are_reported(host: str, limits: str, is_told: bool) -> None:
    route = f"""apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {{name: front}}
spec:
  hosts: [{host}]
  gateways: [front, mesh]
  http: [{{route: [{{destination: {{host: productpage}}}}]}}]
"""
    documents = [
        service(limits),
        service_document("shop/web", ["web.example.com"]),
        *load_documents(route)[0],
    ]
    found = [each for each in analyze(documents) if "rateLimits of default/productpage" in each.message]
    assert [each.path for each in found] == (["spec.http"] if is_told else [])
