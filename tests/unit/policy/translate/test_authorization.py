# SPDX-License-Identifier: Apache-2.0
"""Istio's security kinds: service selection, translation and findings."""

import pytest

from gtm.model.document import AuthorizationPolicy, Document, GlobalService, RequestAuthentication
from gtm.model.security import (
    ALWAYS,
    NEVER,
    All,
    AnyOf,
    AttributeMatch,
    Not,
    RequestAttribute,
    ServiceSecurity,
    all_of_conditions,
    any_of_conditions,
    negate_condition,
)
from gtm.policy.analysis.rules import analyze
from gtm.policy.load import load_documents
from gtm.policy.translate.authorization import security_of, selects_service
from tests.support.gateway_world import policy_document, service_document
from tests.support.policy_documents import sample_document

SERVICE = """
apiVersion: gtm.internal/v1alpha1
kind: GlobalService
metadata: {namespace: shop, name: web, labels: {app: web}}
spec: {ports: [{name: http, port: 80}]}
"""


def text(kind: str, spec: str, name: str = "one", namespace: str = "shop") -> str:
    return f"""
apiVersion: security.istio.io/v1beta1
kind: {kind}
metadata: {{namespace: {namespace}, name: {name}}}
spec: {spec}
"""


def load(*texts: str) -> list[Document]:
    documents: list[Document] = []
    for each in (SERVICE, *texts):
        found, findings = load_documents(each)
        assert not findings, [str(finding) for finding in findings]
        documents += found
    return documents


def security(*texts: str) -> ServiceSecurity:
    documents = load(*texts)
    return security_of(
        next(doc for doc in documents if isinstance(doc, GlobalService)),
        [doc for doc in documents if isinstance(doc, AuthorizationPolicy)],
        [doc for doc in documents if isinstance(doc, RequestAuthentication)],
    )


@pytest.mark.parametrize(
    ("spec", "namespace", "is_for"),
    [
        ("{}", "shop", True),
        ("{}", "istio-system", True),
        ("{}", "other", False),
        ("{selector: {matchLabels: {app: web}}}", "shop", True),
        ("{selector: {matchLabels: {app: web, tier: x}}}", "shop", False),
        ("{targetRefs: [{kind: Service, name: web}]}", "shop", True),
        ("{targetRef: {kind: GlobalService, name: other}}", "shop", False),
    ],
)
def test_documents_are_for_services_by_namespace_labels_and_name(
    spec: str, namespace: str, is_for: bool
) -> None:
    found = security(text("AuthorizationPolicy", spec, namespace=namespace))
    assert found.allow == ((found.allow[0],) if is_for and found.allow else None)
    assert (found.allow is not None) == is_for


@pytest.mark.parametrize("action", ["DENY", "ALLOW"])
@pytest.mark.parametrize(
    ("value", "is_tried"), [("true", True), ("1", True), ("false", False), ("yes", False)]
)
def test_a_policy_on_trial_only_counts(action: str, value: str, is_tried: bool) -> None:
    trial = f"{{istio.io/dry-run: '{value}'}}"
    policy = text("AuthorizationPolicy", f"{{action: {action}, rules: [{{}}]}}").replace(
        "name: one", f"name: one, annotations: {trial}"
    )
    found = security(policy)
    assert bool(found.audit) == is_tried
    assert (not found.deny and found.allow is None) == is_tried
    assert not is_tried or told(policy) == []


def condition(rules: str) -> object:
    found = security(text("AuthorizationPolicy", f"{{rules: {rules}}}")).allow
    assert found is not None
    return found[0].condition


def test_identities_are_whole_and_never_one_of_two_names() -> None:
    exact = condition("[{from: [{source: {principals: [td/ns/a/sa/b]}}]}]")
    assert exact == AttributeMatch(RequestAttribute.IDENTITY, "exact", "spiffe://td/ns/a/sa/b")
    wide = condition("[{from: [{source: {principals: ['td/*']}}]}]")
    assert wide == AttributeMatch(RequestAttribute.IDENTITY, "regex", "spiffe://td/[^,]*")
    place = condition("[{from: [{source: {namespaces: [a]}}]}]")
    assert place == AttributeMatch(RequestAttribute.IDENTITY, "regex", "spiffe://[^/,]+/ns/a/sa/[^/,]+")
    account = condition("[{from: [{source: {serviceAccounts: [b]}}]}]")
    assert account == AttributeMatch(RequestAttribute.IDENTITY, "regex", "spiffe://[^/,]+/ns/shop/sa/b")


def test_all_fields_of_one_part_and_any_of_several_parts_must_fit() -> None:
    get, post = (
        AttributeMatch(RequestAttribute.HEADER, "regex", f"(?i:{method})", (":method",))
        for method in ("GET", "POST")
    )
    assert condition("[{to: [{operation: {methods: [GET]}}, {operation: {methods: [POST]}}]}]") == AnyOf(
        (get, post)
    )
    red = AttributeMatch(RequestAttribute.HEADER, "exact", "red", ("x",))
    both = "to: [{operation: {methods: [GET]}}], when: [{key: 'request.headers[X]', values: [red]}]"
    assert condition(f"[{{{both}}}]") == All((get, red))
    assert condition("[{to: [{operation: {notMethods: [GET, POST]}}]}]") == Not(AnyOf((get, post)))
    assert condition("[]") == NEVER
    assert condition("[{}]") == ALWAYS
    assert condition("[{to: [{operation: {ports: ['80']}}]}]") == ALWAYS
    assert condition("[{to: [{operation: {notPorts: ['80']}}]}]") == NEVER


def test_conditions_take_their_simplest_form() -> None:
    one = AttributeMatch(RequestAttribute.HEADER, "present", "", ("a",))
    assert all_of_conditions([]) == negate_condition(NEVER) == any_of_conditions([one, ALWAYS]) == ALWAYS
    assert any_of_conditions([]) == negate_condition(ALWAYS) == all_of_conditions([one, NEVER]) == NEVER
    assert (
        all_of_conditions([ALWAYS, one])
        == any_of_conditions([NEVER, one])
        == negate_condition(negate_condition(one))
        == one
    )


KEYS = '{"keys": [{"kty": "EC"}]}'


@pytest.mark.parametrize(
    ("kind", "spec", "message"),
    [
        ("AuthorizationPolicy", "{action: CUSTOM, provider: {name: x}}", "spec.action"),
        ("AuthorizationPolicy", "{rules: [{when: [{key: connection.sni, values: [a]}]}]}", "isn't supported"),
        ("AuthorizationPolicy", "{rules: [{when: [{key: source.ip, values: [a]}]}]}", "'a' is not an IP"),
        ("AuthorizationPolicy", "{rules: [{from: [{source: {ipBlocks: [x]}}]}]}", "'x' is not an IP"),
        ("AuthorizationPolicy", "{targetRefs: [{kind: ServiceEntry, name: a}]}", "kind"),
        ("RequestAuthentication", "{jwtRules: [{issuer: a, jwksUri: 'https://a:99999/k'}]}", "1 to 65535"),
        ("RequestAuthentication", "{jwtRules: [{issuer: a}]}", "jwks: set exactly one of"),
        (
            "RequestAuthentication",
            "{jwtRules: [{issuer: a, jwksUri: 'http://a/b'}]}",
            "'http://a/b' is not an https URL",
        ),
        ("RequestAuthentication", "{jwtRules: [{issuer: a, jwks: '{}'}]}", "jwks: has no keys"),
        ("PeerAuthentication", "{mtls: {mode: LAX}}", "spec.mtls.mode"),
    ],
)
def test_unsupported_fields_are_rejected_because_ignoring_them_would_expose_a_service(
    kind: str, spec: str, message: str
) -> None:
    documents, findings = load_documents(text(kind, spec))
    assert not documents
    assert any(message in str(finding) for finding in findings), [str(finding) for finding in findings]


def told(*texts: str) -> list[str]:
    kinds = ("AuthorizationPolicy", "RequestAuthentication")
    return [f"{f.path}: {f.message}" for f in analyze(load(*texts)) if f.document.startswith(kinds)]


@pytest.mark.parametrize(
    ("kind", "spec", "message"),
    [
        ("AuthorizationPolicy", "{}", "spec.rules: has no rules, so it denies every request that no other"),
        (
            "AuthorizationPolicy",
            "{rules: [{to: [{operation: {ports: ['81']}}]}]}",
            "spec.rules[0]: never matches for shop/web",
        ),
        (
            "AuthorizationPolicy",
            "{rules: [{from: [{source: {requestPrincipals: ['*']}}]}]}",
            "spec.rules[0]: no RequestAuthentication applies to shop/web",
        ),
        (
            "AuthorizationPolicy",
            "{targetRef: {kind: Service, name: x}, rules: [{}]}",
            "spec: matches no",
        ),
    ],
)
def test_policies_that_deny_everything_or_have_no_effect_are_reported(
    kind: str, spec: str, message: str
) -> None:
    assert any(found.startswith(message) for found in told(text(kind, spec)))


@pytest.mark.parametrize(
    ("rule", "path"),
    [
        ("from: [{source: {namespaces: [a]}}]", "from[0].source.namespaces"),
        ("from: [{source: {notNamespaces: [a]}}]", "from[0].source.notNamespaces"),
        ("from: [{source: {principals: [cluster.local/ns/a/sa/b]}}]", "from[0].source.principals"),
        ("from: [{source: {principals: [a/gtm/gateway/a, '*/sa/b']}}]", "from[0].source.principals"),
        ("from: [{source: {notPrincipals: ['cluster.local/ns/a/*']}}]", "from[0].source.notPrincipals"),
        ("from: [{source: {serviceAccounts: [a/b]}}]", "from[0].source.serviceAccounts"),
        ("from: [{source: {notServiceAccounts: [a/b]}}]", "from[0].source.notServiceAccounts"),
        ("from: [{source: {ipBlocks: ['::/0']}}, {source: {namespaces: [a]}}]", "from[1].source.namespaces"),
        ("when: [{key: source.namespace, values: [a]}]", "when[0].values"),
        ("when: [{key: source.principal, notValues: [cluster.local/ns/a/sa/b]}]", "when[0].notValues"),
    ],
)
def test_workload_identities_are_reported_with_their_effect(rule: str, path: str) -> None:
    effects = (
        ("blocks no callers", "exempts no callers")
        if ".not" in path
        else ("allows no callers", "blocks no callers")
    )
    for action, effect in zip(("ALLOW", "DENY"), effects, strict=True):
        findings = told(text("AuthorizationPolicy", f"{{action: {action}, rules: [{{{rule}}}]}}"))
        (found,) = (each for each in findings if each.startswith("spec.rules["))
        assert found.startswith(f"spec.rules[0].{path}: east-west callers have their gateway's identity")
        assert effect in found


@pytest.mark.parametrize(("namespace", "is_told"), [("shop", True), ("istio-system", False), ("edge", False)])
def test_a_namespaced_gateway_policy_warns_that_it_affects_other_namespaces(
    namespace: str, is_told: bool
) -> None:
    other = SERVICE.replace("namespace: shop", "namespace: pay")
    spec = "{targetRef: {kind: Gateway, name: front}, rules: [{}]}"
    policy = text("AuthorizationPolicy", spec, namespace=namespace)
    found = [each for each in told(other, policy) if "also applies to clients of pay" in each]
    assert bool(found) == is_told
    assert told(policy) == []


def test_valid_policies_cause_no_findings() -> None:
    tokens = text("RequestAuthentication", f"{{jwtRules: [{{issuer: a, jwks: '{KEYS}'}}]}}")
    asks = text("AuthorizationPolicy", "{rules: [{from: [{source: {requestPrincipals: ['*']}}]}]}")
    assert told(tokens, asks) == []
    gateways = "{rules: [{from: [{source: {principals: ['*', a.example/gtm/gateway/a]}}]}]}"
    assert told(text("AuthorizationPolicy", gateways)) == []


BARE = "headers: {request: {remove: [authorization]}}"
SET = "headers: {request: {set: {Authorization: Basic eA==}}}"
HTTP_ROUTE = """
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {namespace: shop, name: web}
spec:
  parentRefs: [{kind: Service, group: "", name: web}]
  rules:
  - filters: [{type: RequestHeaderModifier, requestHeaderModifier: {remove: [Authorization]}}]
    backendRefs: [{name: web, port: 80}]
"""


def virtual(route: str) -> str:
    return f"""
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {{namespace: shop, name: web}}
spec: {{hosts: [web], http: [{{{route}}}]}}
"""


@pytest.mark.parametrize(
    ("route", "path"),
    [
        (virtual(f"{BARE}, route: [{{destination: {{host: web}}}}]"), "spec.http[0].headers.request"),
        (virtual(f"route: [{{destination: {{host: web}}, {SET}}}]"), "spec.http[0].route[0].headers.request"),
        (HTTP_ROUTE, "spec.rules[0].filters"),
        (virtual("headers: {request: {remove: [x-a]}}, route: [{destination: {host: web}}]"), ""),
    ],
)
def test_a_route_that_strips_a_required_token_is_reported(route: str, path: str) -> None:
    tokens = text("RequestAuthentication", f"{{jwtRules: [{{issuer: a, jwks: '{KEYS}'}}]}}")
    asks = text("AuthorizationPolicy", "{rules: [{from: [{source: {requestPrincipals: ['*']}}]}]}")

    def lost(*texts: str) -> list[str]:
        return [each.path for each in analyze(load(*texts)) if "removes authorization" in each.message]

    assert lost(route, tokens, asks) == ([path] if path else [])
    assert lost(route, tokens) == lost(route, asks) == []


@pytest.mark.parametrize(
    ("mirror", "field"),
    [("mirror: {host: copy}", "mirror"), ("mirrors: [{destination: {host: copy}}]", "mirrors[0]")],
)
def test_mirrors_to_a_service_with_its_own_policies_are_reported(mirror: str, field: str) -> None:
    copies = virtual(mirror + ", route: [{destination: {host: web}}]")
    other = SERVICE.replace("name: web, labels: {app: web}", "name: copy")
    own = text("AuthorizationPolicy", "{selector: {matchLabels: {app: copy}}, rules: [{}, {to: []}]}")
    some = "rules: [{to: [{operation: {methods: [GET]}}]}]"
    shut = text("AuthorizationPolicy", f"{{selector: {{matchLabels: {{app: copy}}}}, {some}}}")

    def found(*texts: str) -> list[str]:
        documents = load(other, copies, *texts)
        hosts = {"spec": documents[0].spec.model_copy(update={"hosts": ("web.example.com",)})}
        served = [documents[0].model_copy(update=hosts), *documents[1:]]
        return [each.path for each in analyze(served) if "aren't mirrored to shop/copy" in each.message]

    assert found(shut) == [f"spec.http[0].{field}"]
    inside = analyze(load(other, copies, shut))
    assert any(each.message.startswith("requests aren't mirrored") for each in inside)
    assert found(own) == found(text("AuthorizationPolicy", f"{{{some}}}")) == found() == []


def test_a_token_counts_only_where_its_header_is_left() -> None:
    rules = (
        f"[{{issuer: a, jwks: '{KEYS}'}}, {{issuer: b, jwks: '{KEYS}', fromHeaders: [{{name: X-Token}}]}}]"
    )
    asks = text("AuthorizationPolicy", "{rules: [{when: [{key: 'request.auth.claims[x]', values: [y]}]}]}")
    held = security(text("RequestAuthentication", f"{{jwtRules: {rules}}}"), asks)
    claim = AttributeMatch(RequestAttribute.CLAIM, "exact", "y", ("x",))

    def left(*headers: str) -> object:
        allow = held.without_token_headers(headers).allow
        assert allow is not None
        return allow[0].condition

    assert left("x-other") == claim
    assert left("x-token") == All((claim, AttributeMatch(RequestAttribute.CLAIM, "exact", "a", ("iss",))))
    assert left("authorization", "x-token") == NEVER
    required = rules.replace("issuer: a,", "issuer: a, presence: REQUIRED,")
    needed = security(text("RequestAuthentication", f"{{jwtRules: {required}}}"))
    assert needed.without_token_headers({"authorization"}).allow == ()
    assert needed.without_token_headers({"x-token"}).allow is None


def test_a_selector_finds_services_by_app_which_is_their_name_unless_they_say_otherwise() -> None:
    policy = policy_document(
        "apiVersion: security.istio.io/v1\nkind: AuthorizationPolicy\nmetadata: {namespace: shop, name: a}\n"
        "spec: {selector: {matchLabels: {app: web}}, rules: [{}]}"
    )
    assert isinstance(policy, AuthorizationPolicy)
    web = service_document("shop/web")
    labelled = web.model_copy(update={"metadata": web.metadata.model_copy(update={"labels": {"app": "x"}})})
    found = [selects_service(each, policy) for each in (web, service_document("shop/cart"), labelled)]
    assert found == [True, False, False]


CLUSTER = """
apiVersion: gtm.internal/v1alpha1
kind: Cluster
metadata: {name: eu}
spec: {trustDomain: eu.test, locality: {region: eu}}
"""


@pytest.mark.parametrize(
    ("source", "message"),
    [
        ("principals: [cluster.local/*]", "has trust domain cluster.local"),
        ("trustDomains: [eu.test, cluster.local]", "has trust domain cluster.local"),
        ("notTrustDomains: [cluster.local]", "has trust domain cluster.local"),
        ("trustDomains: [eu.test, other.test, '*.test']", ""),
        ("principals: [eu.test/*, '*', '*/gtm/gateway/eu', other.test/ns/a/sa/b]", ""),
        ("principals: [other.test/ns/a/sa/b, eu.test/ns/a/sa/b]", "eu.test/ns/a/sa/b allows no callers"),
        ("principals: [cluster.local/ns/a/sa/b]", "allows no callers"),
    ],
)
def test_callers_are_judged_by_the_trust_domains_that_there_are(source: str, message: str) -> None:
    policy = text("AuthorizationPolicy", f"{{rules: [{{from: [{{source: {{{source}}}}}]}}]}}")
    findings = analyze([*load(policy, CLUSTER), sample_document("Federation", "partner")])
    found = [each.message for each in findings if each.path.startswith("spec.rules[")]
    assert [message in each for each in found] == ([True] if message else [])
    assert not any("has trust domain" in each.message for each in analyze(load(policy)))
