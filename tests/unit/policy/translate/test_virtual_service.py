# SPDX-License-Identifier: Apache-2.0
"""VirtualServices: validation errors, warnings and host matching."""

import pytest

from gtm.model.document import GlobalService, VirtualService
from gtm.model.document.istio.http_route_fields import RegexRewritePart
from gtm.model.ids import ServiceKey
from gtm.model.traffic import MILLION, Destination, HostRules, Retry, TextMatch
from gtm.policy.finding import Severity
from gtm.policy.index.hosts import HostIndex, build_host_index
from gtm.policy.load import load_documents
from gtm.policy.translate.virtual_service import host_rules, longest_timeouts
from tests.support.gateway_world import service_document

WEB, CART = ServiceKey("shop", "web"), ServiceKey("shop", "cart")
HEAD = """apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {namespace: shop, name: web, uid: 1, resourceVersion: "7"}
spec:
  hosts: [web]
"""


def document(text: str, head: str = HEAD) -> VirtualService:
    documents, findings = load_documents(head + text)
    assert [str(each) for each in findings if each.severity is Severity.ERROR] == []
    (found,) = documents
    assert isinstance(found, VirtualService)
    return found


@pytest.fixture
def directory() -> HostIndex:
    services: list[GlobalService] = [
        service_document("shop/web", ["web.example.com", "www.example.com"]),
        service_document("shop/cart"),
        service_document("pay/web"),
    ]
    return build_host_index(services, {WEB: ("web.example.com", "www.example.com")})


def rules(directory: HostIndex, *documents: VirtualService) -> tuple[HostRules, ...]:
    return host_rules(documents, directory).get(WEB, ())


ROUTE = "route: [{destination: {host: web}}]"


@pytest.mark.parametrize(
    ("text", "finding"),
    [
        ("http: [{rout: []}]", "spec.http[0].rout: is not a known key (did you mean route?)"),
        ("http: [{timeout: 5s}]", "spec.http[0].route: is missing"),
        (
            f"http: [{{{ROUTE}, redirect: {{uri: /}}}}]",
            "spec.http[0].redirect: cannot be combined with route",
        ),
        (f"http: [{{{ROUTE}, timeout: 5}}]", "5 is not a duration"),
        (
            f"http: [{{{ROUTE}, delegate: {{name: x}}}}]",
            "spec.http[0].delegate: cannot be combined with route",
        ),
        (f"http: [{{{ROUTE}, retries: {{retryOn: sometimes}}}}]", "sometimes is not a known retry"),
        (f"http: [{{{ROUTE}, fault: {{abort: {{}}}}}}]", "fault.abort.httpStatus: set exactly one of"),
        (f"http: [{{{ROUTE}, fault: {{abort: {{grpcStatus: OOPS}}}}}}]", "OOPS is not a gRPC status"),
        (
            f"http: [{{{ROUTE}, fault: {{delay: {{exponentialDelay: 1s}}}}}}]",
            "fault.delay.exponentialDelay: isn't supported",
        ),
        (f"http: [{{match: [{{uri: {{regex: '(?=a)'}}}}], {ROUTE}}}]", "it has no look-around"),
        (f"http: [{{match: [{{uri: {{exact: a, prefix: b}}}}], {ROUTE}}}]", "cannot be combined with exact"),
        (f"http: [{{match: [{{headers: {{x-gtm-source: {{}}}}}}], {ROUTE}}}]", "reserved for the gateways"),
        (f"http: [{{headers: {{request: {{set: {{Host: a}}}}}}, {ROUTE}}}]", "write rewrite.authority"),
        (f"http: [{{headers: {{request: {{set: {{x-a: '5%'}}}}}}, {ROUTE}}}]", "write %% for a literal"),
        (f"http: [{{headers: {{request: {{add: {{'x a': b}}}}}}, {ROUTE}}}]", "is not well formed"),
        (
            f"http: [{{rewrite: {{uriRegexRewrite: {{match: 'a(b)', rewrite: '\\2'}}}}, {ROUTE}}}]",
            "names group 2, the expression has 1",
        ),
        (
            "http: [{route: [{destination: {host: a}}, {destination: {host: b}}]}]",
            "spec.http[0].route: all weights are 0",
        ),
        (f"http: [{{mirrorPercentage: {{value: 101}}, {ROUTE}}}]", "101 is above 100"),
    ],
)
def test_settings_that_envoy_would_reject_or_misread_are_rejected(text: str, finding: str) -> None:
    documents, findings = load_documents(f"{HEAD}  {text}\n")
    assert documents == []
    assert any(finding in str(each) for each in findings), [str(each) for each in findings]


def test_all_errors_are_reported_together_with_their_lines() -> None:
    text = "  exportTo: '.'  \n  http:\n  - timeout: soon\n    rout: []\n"
    text += "  - fault: {abort: {http2Error: x, httpStatus: 500}}\n"
    documents, findings = load_documents(HEAD + text)
    assert documents == []
    assert sorted((each.path, each.line, each.severity.value) for each in findings) == [
        ("spec.exportTo", 6, "error"),
        ("spec.http[0].rout", 9, "error"),
        ("spec.http[0].timeout", 8, "error"),
        ("spec.http[1].fault.abort.http2Error", 10, "error"),
        ("spec.http[1].route", 10, "error"),
    ]


@pytest.mark.parametrize(
    ("text", "path"),
    [
        (f"tcp: [{{match: [{{sourceLabels: {{a: b}}}}], {ROUTE}}}]", "spec.tcp[0].match[0].sourceLabels"),
        (f"http: [{{match: [{{sourceLabels: {{a: b}}}}], {ROUTE}}}]", "spec.http[0].match[0].sourceLabels"),
        (f"http: [{{match: [{{statPrefix: x}}], {ROUTE}}}]", "spec.http[0].match[0].statPrefix"),
        (f"http: [{{retries: {{retryRemoteLocalities: true}}, {ROUTE}}}]", "retries.retryRemoteLocalities"),
    ],
)
def test_recognized_but_unsupported_fields_cause_a_warning(text: str, path: str) -> None:
    documents, findings = load_documents(f"{HEAD}  {text}\n")
    assert len(documents) == 1
    assert [each.severity for each in findings] == [Severity.WARNING]
    assert findings[0].path.endswith(path)


@pytest.mark.parametrize("version", ["v1", "v1beta1", "v1alpha3"])
def test_all_spellings_of_the_version_are_known(version: str) -> None:
    found = document(f"  http: [{{{ROUTE}}}]\n", HEAD.replace("istio.io/v1", f"istio.io/{version}"))
    assert found.api_version == f"networking.istio.io/{version}"


INSIDE = {"web.shop.global", "web.shop.svc.clusterset.local"}


@pytest.mark.parametrize(
    ("hosts", "wanted"),
    [
        ("web", {*INSIDE, "web.example.com", "www.example.com"}),
        ("web.shop", {*INSIDE, "web.example.com", "www.example.com"}),
        ("web.shop.svc.cluster.local", {*INSIDE, "web.example.com", "www.example.com"}),
        ("web.shop.global", INSIDE),
        ("web.shop.svc.clusterset.local", INSIDE),
        ("web.example.com", {"web.example.com"}),
        ('"*.example.com"', {"web.example.com", "www.example.com"}),
        ('"*"', {*INSIDE, "web.example.com", "www.example.com"}),
        ("web.pay", set()),
        ("nobody", set()),
    ],
)
def test_hosts_are_services_or_single_authorities_of_theirs(
    directory: HostIndex, hosts: str, wanted: set[str]
) -> None:
    found = rules(directory, document(f"  http: [{{{ROUTE}}}]\n", HEAD.replace("[web]", f"[{hosts}]")))
    assert set().union(*(group.hosts for group in found)) == wanted


def test_the_oldest_document_has_a_host(directory: HostIndex) -> None:
    first = document(f"  http: [{{name: a, {ROUTE}}}]\n", HEAD.replace("[web]", "[web.example.com]"))
    second = document(f"  http: [{{name: b, {ROUTE}}}]\n")
    found = rules(directory, first, second)
    assert [(group.hosts, group.rules[0].name) for group in found] == [
        (frozenset({"web.example.com"}), "web/a"),
        (frozenset({*INSIDE, "www.example.com"}), "web/b"),
    ]


def test_clients_have_the_rules_of_all_documents_for_a_host_and_gateway(directory: HostIndex) -> None:
    head = HEAD.replace("[web]", "[web.example.com]")
    older = f"""  gateways: [mesh, front]
  http:
  - {{name: a, match: [{{uri: {{prefix: /}}}}, {{uri: {{prefix: /a}}}}], {ROUTE}}}
"""
    names = {"b": "front", "c": "shop/front", "d": "back"}
    younger = [
        document(f"  gateways: [{gateway}]\n  http: [{{name: {name}, {ROUTE}}}]\n", head)
        for name, gateway in names.items()
    ]
    narrow = document(f"  gateways: [front]\n  http: [{{name: e, match: [{{port: 80}}], {ROUTE}}}]\n", head)
    clients, inside = rules(directory, document(older, head), *younger, narrow)
    assert clients.hosts == inside.hosts == {"web.example.com"}
    assert [rule.name for rule in clients.rules] == ["web/a", "web/e", "web/a", "web/b", "web/c"]
    assert not any(match.on_egress_listener for rule in clients.rules for match in rule.matches)
    assert [rule.name for rule in inside.rules] == ["web/a"]
    assert not any(match.on_public_listener for match in inside.rules[0].matches)


def test_a_route_says_where_how_often_and_how_long(directory: HostIndex) -> None:
    text = """  http:
  - route:
    - {destination: {host: cart}, weight: 1}
    - {destination: {host: web.shop.svc.cluster.local}, weight: 3}
    - {destination: {host: nobody}, weight: 1}
    - {destination: {host: web, subset: v1}, weight: 1}
    - {destination: {host: web.pay}}
    timeout: 1m30s
    retries: {attempts: 4, retryOn: "5xx,429", perTryTimeout: 0.5s}
    mirrors: [{destination: {host: cart}, percentage: {value: 0.1}}, {destination: {host: nobody}}]
"""
    (group,) = rules(directory, document(text))
    (rule,) = group.rules
    assert rule.destinations == (
        Destination(service=CART),
        Destination(service=WEB, weight=3),
        Destination(service=None),
        Destination(service=None, subset="v1"),
    )
    assert (rule.timeout_s, rule.retry) == (
        90.0,
        Retry(max_retries=4, per_try_timeout_s=0.5, conditions=("5xx",), status_codes=(429,)),
    )
    assert [(each.service, each.per_million) for each in rule.mirrors] == [(CART, MILLION // 1000)]
    assert longest_timeouts({WEB: (group,)}) == {CART: 90.0, WEB: 90.0}


def test_gateways_choose_the_side_and_unmet_matches_are_left_out(directory: HostIndex) -> None:
    text = f"""  gateways: [mesh]
  http:
  - {{match: [{{sourceLabels: {{a: b}}}}, {{method: {{exact: GET}}}}], {ROUTE}}}
  - {{match: [{{sourceNamespace: x}}], {ROUTE}}}
  - {{match: [{{gateways: [front]}}, {{gateways: [front, mesh]}}], {ROUTE}}}
"""
    (group,) = rules(directory, document(text))
    sides = [
        [(match.on_egress_listener, match.on_public_listener) for match in rule.matches]
        for rule in group.rules
    ]
    assert sides == [[(True, False)], [(False, True), (True, True)]]
    assert group.rules[0].matches[0].headers[0].value_match == TextMatch("exact", "GET")


@pytest.mark.parametrize("rewrite", [r"/a\\b", r"/\\2", r"/\\\1"])
def test_a_rewrite_may_have_an_escaped_backslash(rewrite: str) -> None:
    assert RegexRewritePart(match="(a)", rewrite=rewrite).rewrite == rewrite
