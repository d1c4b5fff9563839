# SPDX-License-Identifier: Apache-2.0
"""Findings for VirtualService rules that cannot have their intended effect."""

import pytest

from gtm.policy.analysis.rules import analyze
from gtm.policy.load import load_documents

SERVICES = """apiVersion: gtm.internal/v1alpha1
kind: GlobalService
metadata: {namespace: shop, name: web}
spec: {hosts: [web.example.com], ports: [{name: http, port: 80}]}
---
apiVersion: gtm.internal/v1alpha1
kind: GlobalService
metadata: {namespace: shop, name: cart}
spec: {ports: [{name: http, port: 80}]}
---
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {namespace: shop, name: web}
spec: {host: web, subsets: [{name: v1, labels: {version: v1}}]}
---
"""


def rule(spec: str, name: str = "web") -> str:
    kind = "apiVersion: networking.istio.io/v1\nkind: VirtualService\n"
    return f"{kind}metadata: {{namespace: shop, name: {name}}}\nspec: {spec}\n"


def told(text: str) -> list[str]:
    documents, findings = load_documents(SERVICES + text)
    assert not [str(each) for each in findings if each.severity == "error"]
    return [str(each) for each in analyze(documents) if each.document.startswith("VirtualService")]


WEB = "route: [{destination: {host: web}}]"


def test_a_good_one_has_no_findings() -> None:
    subset = "route: [{destination: {host: web, subset: v1}}]"
    assert (
        told(rule(f"{{hosts: [web], http: [{{match: [{{uri: {{prefix: /a}}}}], {subset}}}, {{{WEB}}}]}}"))
        == []
    )


def test_public_rules_for_a_service_without_public_hosts_cause_a_warning() -> None:
    way = "http: [{match: [{uri: {exact: /a}}], route: [{destination: {host: cart}}]}]"
    (found,) = told(rule(f"{{hosts: [cart], gateways: [front], {way}}}"))
    assert "warning: VirtualService/shop/web: spec.gateways: " in found
    assert "only to public clients, and shop/cart has no public host" in found
    for spec in (
        f"{{hosts: [cart], gateways: [front, mesh], {way}}}",
        f"{{hosts: ['*'], gateways: [a], {way}}}",
    ):
        assert "spec.gateways" not in "".join(told(rule(spec)))


@pytest.mark.parametrize(
    ("routes", "finding"),
    [
        ("{route: [{destination: {host: card}}]}", "card names no GlobalService: its requests"),
        ("{route: [{destination: {host: web, subset: v2}}]}", "defines subset v2 of shop/web"),
        ("{route: [{destination: {host: web, port: {number: 81}}}]}", "81 is not a port of"),
        (f"{{mirror: {{host: card}}, {WEB}}}", "card names no GlobalService: no requests are mirrored"),
        (
            "{route: [{destination: {host: web}, weight: 1}, {destination: {host: cart}}]}",
            "warning: VirtualService/shop/web: spec.http[0].route: weights sum to 1,",
        ),
        (f"{{fault: {{delay: {{fixedDelay: 1s}}}}, {WEB}}}", "fault.delay: has no percentage"),
        (f"{{retries: {{perTryTimeout: 2s}}, {WEB}}}", "retries: has no attempts"),
        (f"{{timeout: 1s, retries: {{attempts: 1, perTryTimeout: 2s}}, {WEB}}}", "is longer than timeout"),
        (f"{{{WEB}}}, {{{WEB}}}", "spec.http[1]: never matches: shadowed by spec.http[0]"),
        (
            f"{{{WEB}}}, {{match: [{{uri: {{regex: a}}}}], {WEB}}}",
            "spec.http[1].match[0]: never matches: shadowed by spec.http[0]",
        ),
        (
            (
                f"{{match: [{{uri: {{prefix: /a}}}}], {WEB}}}, "
                f"{{match: [{{uri: {{exact: /ab}}, method: {{exact: GET}}}}], {WEB}}}"
            ),
            "spec.http[1].match[0]: never matches: shadowed by spec.http[0].match[0]",
        ),
        (
            (
                f"{{match: [{{headers: {{a: {{exact: b}}}}}}], {WEB}}}, "
                f"{{match: [{{headers: {{a: {{exact: b}}, c: {{}}}}}}], {WEB}}}"
            ),
            "spec.http[1].match[0]: never matches",
        ),
        (f"{{match: [{{uri: {{prefix: /a}}}}], {WEB}}}", "match no route get a 404"),
    ],
)
def test_each_fault_is_found(routes: str, finding: str) -> None:
    found = told(rule(f"{{hosts: [web], http: [{routes}]}}"))
    assert any(finding in each for each in found), found


@pytest.mark.parametrize(
    ("matches", "is_told"),
    [
        ("[{uri: {prefix: /}}]", False),
        ("[{uri: {regex: '/.*'}}]", False),
        ("[{gateways: [mesh]}, {gateways: [front], uri: {prefix: /}}]", False),
        ("[{gateways: [mesh], uri: {prefix: /}}]", False),
        ("[{gateways: [mesh]}, {gateways: [front], uri: {prefix: /a}}]", True),
        ("[{uri: {prefix: /}, headers: {a: {}}}]", True),
    ],
)
def test_requests_that_match_no_route_are_reported(matches: str, is_told: bool) -> None:
    found = told(rule(f"{{hosts: [web], http: [{{match: {matches}, {WEB}}}]}}"))
    assert any("match no route" in each for each in found) == is_told


def test_an_unknown_host_causes_a_warning() -> None:
    (found,) = told(rule(f"{{hosts: [wbe.shop], http: [{{{WEB}}}]}}"))
    assert found.startswith(
        "warning: VirtualService/shop/web: spec.hosts[0]: wbe.shop names no GlobalService"
    )
    assert "did you mean web.shop?" in found


def test_an_unreachable_route_is_reported_for_a_host_without_a_global_service() -> None:
    unknown, shadowed = told(rule(f"{{hosts: [other], http: [{{{WEB}}}, {{{WEB}}}]}}"))
    assert "other names no GlobalService" in unknown
    assert "spec.http[1]: never matches: shadowed by spec.http[0]" in shadowed


def test_a_wildcard_host_does_not_conflict_with_an_exact_host() -> None:
    text = rule(f"{{hosts: ['*'], http: [{{{WEB}}}]}}", "a") + "---\n"
    assert told(text + rule(f"{{hosts: [web], http: [{{{WEB}}}]}}", "b")) == []


@pytest.mark.parametrize(
    ("first", "second"),
    [
        ("uri: {prefix: /ab}", "uri: {prefix: /a}"),
        ("uri: {exact: /a}", "uri: {prefix: /a}"),
        ("headers: {a: {exact: b}}", "headers: {a: {exact: c}}"),
        ("uri: {prefix: /a}, headers: {a: {}}", "uri: {prefix: /a}"),
        ("uri: {prefix: /a}", "uri: {prefix: /A}, ignoreUriCase: true"),
        ("gateways: [mesh]", "gateways: [front]"),
        ("uri: {regex: /a.+}", "uri: {regex: /a}"),
        ("queryParams: {a: {}}", "headers: {a: {}}"),
    ],
)
def test_reachable_routes_are_not_reported_as_shadowed(first: str, second: str) -> None:
    spec = f"{{hosts: [web], http: [{{match: [{{{first}}}], {WEB}}}, {{match: [{{{second}}}], {WEB}}}]}}"
    assert not any("never matches" in each for each in told(rule(spec)))


def test_one_document_may_be_for_callers_inside_and_another_for_clients() -> None:
    routes = f"http: [{{{WEB}}}]"
    clients = rule(f"{{hosts: [web.example.com], gateways: [front], {routes}}}", "b")
    for inner in ("", "gateways: [mesh], "):
        assert told(rule(f"{{hosts: [web], {inner}{routes}}}", "a") + "---\n" + clients) == []
    both = rule(f"{{hosts: [web], gateways: [front, mesh], {routes}}}", "a") + "---\n"
    (found,) = told(both + clients)
    assert (
        "b: spec.http[0]: never matches for public clients: shadowed by VirtualService/shop/a spec.http[0] "
        in found
    )
    (found,) = told(both + rule(f"{{hosts: [web], {routes}}}", "b"))
    assert "the older VirtualService/shop/a" in found


def test_virtual_services_of_one_gateway_share_a_host_and_report_shadowed_routes() -> None:
    def clients(name: str, uri: str, gateway: str = "front") -> str:
        route = f"{{match: [{{uri: {{{uri}}}}}], {WEB}}}"
        return rule(f"{{hosts: [web.example.com], gateways: [{gateway}], http: [{route}]}}", name) + "---\n"

    assert told(clients("a", "prefix: /a") + clients("b", "prefix: /b")) == []
    # What takes everything comes last, though it is older.
    assert told(clients("a", "prefix: /") + clients("b", "prefix: /b")) == []
    (found,) = told(clients("a", "prefix: /a") + clients("b", "prefix: /a/b"))
    assert (
        "b: spec.http[0].match[0]: never matches for public clients: shadowed by VirtualService/shop/a spec"
        in found
    )
    others = clients("a", "prefix: /a") + clients("b", "prefix: /b", "back")
    assert "the older" in told(others)[0]

    def gateway(name: str, selector: str) -> str:
        servers = "[{port: {number: 80, name: http, protocol: HTTP}, hosts: ['*']}]"
        kind = f"kind: Gateway\nmetadata: {{namespace: shop, name: {name}}}"
        spec = f"spec: {{selector: {{istio: {selector}}}, servers: {servers}}}"
        return f"apiVersion: networking.istio.io/v1\n{kind}\n{spec}\n---\n"

    assert told(others + gateway("front", "ingressgateway") + gateway("back", "ingressgateway")) == []
    assert "the older" in told(others + gateway("front", "ingressgateway") + gateway("back", "inner"))[0]


def test_a_host_conflict_is_reported_on_the_newer_resource() -> None:
    text = rule(f"{{hosts: [web.example.com], http: [{{{WEB}}}]}}", "a") + "---\n"
    found = told(text + rule(f"{{hosts: [web], http: [{{{WEB}}}]}}", "b"))
    assert found == [
        (
            "error: VirtualService/shop/b: spec.hosts[0]: the older VirtualService/shop/a already routes "
            "web.example.com, so this one is ignored there (merge them into one)"
        )
    ]


@pytest.mark.parametrize(
    ("root", "delegate", "finding"),
    [
        ("delegate: {name: nobody}", f"{{{WEB}}}", "there is no VirtualService shop/nobody without hosts"),
        (
            "delegate: {name: part}",
            "{delegate: {name: part}}",
            "part: spec.http[0].delegate: a delegate can't",
        ),
        (
            "match: [{uri: {prefix: /a}}], delegate: {name: part}",
            f"{{match: [{{uri: {{prefix: /b}}}}], {WEB}}}",
            "part: spec.http[0].match: is not a subset of route 0",
        ),
        (
            "match: [{uri: {regex: /a}}], delegate: {name: part}",
            f"{{match: [{{uri: {{exact: /a}}}}], {WEB}}}",
            "part: spec.http[0].match: is not a subset of route 0",
        ),
        (WEB, f"{{{WEB}}}", "part: spec.hosts: has no effect, because it has no hosts"),
        (
            "delegate: {name: part}",
            f"{{{WEB}}}, {{match: [{{uri: {{prefix: /b}}}}], {WEB}}}",
            "part: spec.http[1]: never matches",
        ),
        ("delegate: {name: part}", "{route: [{destination: {host: nobody}}]}", "part: spec.http[0].route[0]"),
    ],
)
def test_delegate_errors_are_reported_at_their_source(root: str, delegate: str, finding: str) -> None:
    text = rule(f"{{hosts: [web], http: [{{{root}}}]}}") + "---\n" + rule(f"{{http: [{delegate}]}}", "part")
    found = told(text)
    assert any(finding in each for each in found), found


def test_among_thousands_of_routes_the_one_that_is_never_met_is_found() -> None:
    """Of every kind of match, each different."""
    kinds = (
        "uri: {{exact: /a/{0}}}",
        "uri: {{prefix: /b/{0}/}}",
        "uri: {{regex: '/c/{0}/[a-z]+'}}",
        "headers: {{x-user: {{exact: u{0}}}}}",
        "uri: {{prefix: /d}}, headers: {{x-{0}: {{}}}}",
        "queryParams: {{q: {{prefix: '{0}-'}}}}",
    )
    routes = ", ".join(f"{{match: [{{{kinds[n % len(kinds)].format(n)}}}], {WEB}}}" for n in range(1_999))
    found = told(rule(f"{{hosts: [web], http: [{routes}, {{match: [{{uri: {{exact: /a/0}}}}], {WEB}}}]}}"))
    (shadowed,) = [each for each in found if "never matches" in each]
    assert "spec.http[1999].match[0]: never matches: shadowed by spec.http[0].match[0]" in shadowed


def test_a_mirror_finding_has_the_field_path() -> None:
    [finding] = told(rule(f"{{hosts: [web], http: [{{mirror: {{host: card}}, {WEB}}}]}}"))
    assert "spec.http[0].mirror.host:" in finding
