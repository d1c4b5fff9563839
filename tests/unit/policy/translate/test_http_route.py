# SPDX-License-Identifier: Apache-2.0
"""Gateway API routes: translation, precedence, validation errors and warnings."""

import pytest

from gtm.model.document import GRPCRoute, HTTPRoute
from gtm.model.ids import ServiceKey
from gtm.model.traffic import (
    Cors,
    Destination,
    HeaderChange,
    HttpRoutingRule,
    Mirror,
    Redirect,
    Retry,
    Rewrite,
    TextMatch,
)
from gtm.policy.analysis.rules import analyze
from gtm.policy.finding import Severity
from gtm.policy.index.hosts import build_host_index
from gtm.policy.load import load_documents
from gtm.policy.translate.http_route import route_rules
from tests.support.gateway_world import service_document

WEB, CART = ServiceKey("shop", "web"), ServiceKey("shop", "cart")
SERVICES = [service_document("shop/web", ["web.example.com"]), service_document("shop/cart")]
HEAD = """apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {namespace: shop, name: web}
spec:
  parentRefs: [{group: "", kind: Service, name: web}]
"""
BACK = "backendRefs: [{name: web}]"


def rules(*texts: str) -> tuple[HttpRoutingRule, ...]:
    found = []
    for text in texts:
        documents, findings = load_documents(text)
        assert [str(each) for each in findings] == []
        found += [each for each in documents if isinstance(each, HTTPRoute | GRPCRoute)]
    (group,) = route_rules(found, build_host_index(SERVICES, {WEB: ("web.example.com",)}))[WEB]
    return group.rules


def one(text: str) -> HttpRoutingRule:
    (rule,) = rules(f"{HEAD}  rules: [{{{text}}}]\n")
    return rule


def test_the_most_specific_match_comes_first_over_all_documents() -> None:
    a = "{path: {value: /a}}"
    first = f"""{HEAD}  rules:
  - {{name: any, {BACK}}}
  - {{name: prefix, matches: [{a}], {BACK}}}
  - {{name: method, matches: [{{path: {{value: /a}}, method: GET}}], {BACK}}}
  - {{name: header, matches: [{{path: {{value: /a}}, headers: [{{name: x, value: "1"}}]}}], {BACK}}}
"""
    second = f"""{HEAD.replace("name: web}", "name: more}", 1)}  rules:
  - {{name: longer, matches: [{{path: {{value: /a/b}}}}], {BACK}}}
  - {{name: exact, matches: [{{path: {{type: Exact, value: /a}}}}], {BACK}}}
  - {{name: regex, matches: [{{path: {{type: RegularExpression, value: "/[ab]"}}}}], {BACK}}}
  - {{name: same, matches: [{a}], {BACK}}}
"""
    names = [rule.name.partition("/")[2] for rule in rules(first, second)]
    assert names == ["exact", "regex", "longer", "method", "header", "prefix", "same", "any"]


@pytest.mark.parametrize(
    ("text", "field", "wanted"),
    [
        (
            "backendRefs: [{name: web, weight: 3}, {name: cart}, {name: nobody}, {name: web, weight: 0}]",
            "destinations",
            (Destination(service=WEB, weight=3), Destination(service=CART), Destination(service=None)),
        ),
        (f"timeouts: {{request: 1m30s}}, {BACK}", "timeout_s", 90.0),
        (
            f"filters: [{{type: CORS, cors: {{allowOrigins: ['*'], maxAge: 1728000}}}}], {BACK}",
            "cors",
            Cors(origins=(TextMatch("regex", ".*"),), max_age_s=1728000),
        ),
        (
            f"timeouts: {{backendRequest: 200ms}}, {BACK}",
            "retry",
            Retry(max_retries=3, per_try_timeout_s=0.2, only_sets_per_try_timeout=True),
        ),
        (
            f"timeouts: {{backendRequest: 0s}}, {BACK}",
            "retry",
            Retry(max_retries=3, per_try_timeout_s=0.0, only_sets_per_try_timeout=True),
        ),
        (
            f"retry: {{codes: [503], attempts: 5, backoff: 10ms}}, {BACK}",
            "retry",
            Retry(
                max_retries=5,
                conditions=("connect-failure", "refused-stream", "reset-before-request"),
                status_codes=(503,),
                backoff_s=0.01,
            ),
        ),
        (
            (
                "filters: [{type: RequestRedirect, requestRedirect: {scheme: https, hostname: a.example, "
                "path: {type: ReplaceFullPath, replaceFullPath: /x}, port: 8443, statusCode: 301}}]"
            ),
            "redirect",
            Redirect(status_code=301, scheme="https", authority="a.example", port=8443, path="/x"),
        ),
        (
            (
                "matches: [{path: {value: /a}}], filters: [{type: URLRewrite, urlRewrite: {"
                "hostname: b.example, path: {type: ReplacePrefixMatch, replacePrefixMatch: /b}}}], "
                "backendRefs: [{name: web}]"
            ),
            "rewrite",
            Rewrite(prefix="/b", authority="b.example"),
        ),
        (
            (
                "matches: [{path: {value: /a}}], filters: [{type: URLRewrite, urlRewrite: "
                "{path: {type: ReplacePrefixMatch, replacePrefixMatch: /}}}], backendRefs: [{name: web}]"
            ),
            "rewrite",
            Rewrite(regex_and_substitution=("^/a/*", "/")),
        ),
        (
            (
                "filters: [{type: RequestHeaderModifier, requestHeaderModifier: {set: [{name: A, "
                "value: 5%}], add: [{name: b, value: c}], remove: [D]}}], backendRefs: [{name: web}]"
            ),
            "request_headers",
            HeaderChange(set=(("a", "5%%"),), add=(("b", "c"),), remove=("d",)),
        ),
        (
            (
                "filters: [{type: RequestMirror, requestMirror: {backendRef: {name: cart}, "
                "fraction: {numerator: 1, denominator: 1000}}}], backendRefs: [{name: web}]"
            ),
            "mirrors",
            (Mirror(service=CART, per_million=1000),),
        ),
    ],
)
def test_rule_fields_are_translated(text: str, field: str, wanted: object) -> None:
    assert getattr(one(text), field) == wanted


@pytest.mark.parametrize(
    ("ref", "service"),
    [
        ("group: multicluster.x-k8s.io, kind: ServiceImport, name: cart", CART),
        ("group: gtm.internal, kind: GlobalService, name: cart", CART),
        ("group: networking.istio.io, kind: Hostname, name: cart.shop.svc.cluster.local", CART),
        ("group: networking.istio.io, kind: Hostname, name: web.example.com", WEB),
        ("group: networking.istio.io, kind: Hostname, name: nobody.example.com", None),
    ],
)
def test_a_service_may_be_named_in_several_ways(ref: str, service: ServiceKey | None) -> None:
    assert one(f"backendRefs: [{{{ref}}}]").destinations == (Destination(service=service),)


def test_a_rule_without_a_weighted_backend_responds_with_500() -> None:
    answer = one("backendRefs: [{name: web, weight: 0}]").direct_response
    assert answer is not None
    assert answer.status == 500


def test_calls_are_matched_by_service_and_method() -> None:
    calls = "[{method: {service: a.B, method: C}}, {method: {service: a.B}}, {method: {method: C}}, {}]"
    text = HEAD.replace("HTTPRoute", "GRPCRoute") + f"  rules: [{{matches: {calls}, {BACK}}}]\n"
    assert [rule.matches[0].path for rule in rules(text)] == [
        TextMatch("exact", "/a.B/C"),
        TextMatch("segments", "/a.B"),
        TextMatch("regex", "/[^/]+/C"),
        None,
    ]


@pytest.mark.parametrize(
    ("text", "finding"),
    [
        (f"rules: [{{matches: [{{path: {{value: a}}}}], {BACK}}}]", "path.value: must begin with /"),
        (
            "rules: [{matches: [{headers: [{type: RegularExpression, name: a, value: '('}]}]}]",
            "headers[0].value: the expression has a (",
        ),
        (f"rules: [{{matches: [{{path: {{value: /a?b}}}}], {BACK}}}]", "path.value: has a character that"),
        ("rules: [{filters: [{type: ExtensionRef}]}]", "filters[0].type"),
        ("rules: [{filters: [{type: URLRewrite}]}]", "filters[0].urlRewrite: is missing"),
        ("rules: [{backendRefs: [{name: web, kind: a/b}]}]", "backendRefs[0].kind"),
        ("rules: [{sessionPersistence: {cookie: {name: 'a;b'}}}]", "sessionPersistence.cookie.name"),
        ("rules: [{sessionPersistence: {cookie: {path: '/; Domain=a'}}}]", "sessionPersistence.cookie.path"),
        ("rules: [{sessionPersistence: {cookieConfig: {lifetimeType: Permanent}}}]", "absoluteTimeout: is"),
        ("rules: [{sessionPersistence: {header: {name: a}}}]", "type: must be Header"),
        ("rules: [{sessionPersistence: {type: Header, cookie: {}}}]", "type: must be Cookie"),
        ("rules: [{sessionPersistence: {sessionName: a, cookie: {}}}]", "sessionName: use either"),
        ("rules: [{sessionPersistence: {type: Header, header: {name: x-gtm-source}}}]", "header.name"),
        ("rules: [{backendRefs: [{name: web, kind: ServiceImport}]}]", "must be multicluster.x-k8s.io"),
        ("rules: [{backendRefs: [{nam: web}]}]", "did you mean name?"),
        (
            "rules: [{backendRefs: [{name: web, filters: [{type: RequestRedirect, requestRedirect: {}}]}]}]",
            "RequestRedirect is not supported on a single backend",
        ),
    ],
)
def test_unsupported_fields_are_rejected(text: str, finding: str) -> None:
    documents, findings = load_documents(f"{HEAD}  {text}\n")
    assert documents == []
    assert any(finding in str(each) for each in findings), [str(each) for each in findings]


def test_a_mode_that_is_no_text_is_refused() -> None:
    servers = "[{port: {number: 443, protocol: HTTPS}, hosts: ['*'], tls: {mode: []}}]"
    head = "apiVersion: networking.istio.io/v1\nkind: Gateway\nmetadata: {namespace: shop, name: front}\n"
    documents, (finding,) = load_documents(f"{head}spec: {{servers: {servers}}}\n")
    assert (documents, finding.path) == ([], "spec.servers[0].tls.mode")


def test_ignored_fields_cause_a_warning() -> None:
    _, findings = load_documents(f"{HEAD}  rules: [{{sessionPersistence: {{idleTimeout: 1m}}, {BACK}}}]\n")
    assert [(each.severity, each.path) for each in findings] == [
        (Severity.WARNING, "spec.rules[0].sessionPersistence.idleTimeout"),
    ]


def test_limits_of_sessions_and_unknown_backend_kinds_are_reported() -> None:
    rule = "{sessionPersistence: {absoluteTimeout: 1h}, backendRefs: [{name: web, kind: Bucket}]}"
    documents, _ = load_documents(f"{HEAD}  rules: [{rule}]\n")
    found = [each for each in analyze([*SERVICES, *documents]) if each.document.startswith("HTTPRoute")]
    assert {(each.severity, each.path) for each in found} == {
        (Severity.WARNING, "spec.rules[0].backendRefs[0].kind"),
        (Severity.WARNING, "spec.rules[0].sessionPersistence.absoluteTimeout"),
        (Severity.INFO, "spec.rules[0].sessionPersistence"),
    }


@pytest.mark.parametrize(("weight", "warnings"), [(0, 0), (10, 1)])
def test_sessions_across_weighted_backends_get_a_warning(weight, warnings) -> None:
    backends = f"[{{name: web, port: 80}}, {{name: next, port: 80, weight: {weight}}}]"
    documents, _ = load_documents(f"{HEAD}  rules: [{{sessionPersistence: {{}}, backendRefs: {backends}}}]\n")
    findings = [(finding.severity, finding.path) for finding in analyze([*SERVICES, *documents])]
    assert findings.count((Severity.WARNING, "spec.rules[0].sessionPersistence")) == warnings


def test_each_rule_gets_its_own_session_cookie() -> None:
    rule = f"{{sessionPersistence: {{}}, {BACK}}}"
    first, second = rules(f"{HEAD}  rules: [{rule}, {rule}]\n")
    assert first.session.cookie_or_header_name != second.session.cookie_or_header_name


def test_missing_references_are_reported() -> None:
    text = """apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {namespace: shop, name: web}
spec:
  parentRefs: [{name: front}, {kind: Service, name: wbe}]
  hostnames: [web.example.com, other.example.com]
  rules: [{backendRefs: [{name: card}, {name: web, port: 81}]}]
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {namespace: shop, name: web}
spec: {hosts: [web], gateways: [front], http: [{route: [{destination: {host: web}}]}]}
"""
    documents, _ = load_documents(text)
    found = [str(each) for each in analyze([*SERVICES, *documents]) if each.document.startswith("HTTPRoute")]
    unsteered = "gateways serve it, but DNS doesn't answer for it"
    assert [line.partition("web: ")[2].partition(" (")[0] for line in found] == [
        "spec: VirtualService/shop/web already routes web.example.com, so this route is ignored there",
        "spec.parentRefs[1]: shop/wbe names no GlobalService",
        "spec.rules[0].backendRefs[0]: shop/card names no GlobalService: its requests get a 500",
        "spec.rules[0].backendRefs[1].port: 81 is not a port of shop/web, so its first port is used",
        f"spec.hostnames[1]: other.example.com belongs to no GlobalService: {unsteered}",
    ]
