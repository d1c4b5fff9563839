# SPDX-License-Identifier: Apache-2.0
"""One case for each common mistake in traffic resources, and valid resources that cause no finding."""

import pytest

from gtm.policy.analysis.rules import analyze
from gtm.policy.load import load_documents

FLEET = """apiVersion: gtm.internal/v1alpha1
kind: GlobalService
metadata: {namespace: shop, name: web, labels: {app: web}}
spec: {ports: [{name: http, port: 80}]}
---
apiVersion: gtm.internal/v1alpha1
kind: GlobalService
metadata: {namespace: shop, name: canary, labels: {app: canary}}
spec: {ports: [{name: http, port: 80}]}
"""
KINDS = {
    "VirtualService": "networking.istio.io/v1",
    "DestinationRule": "networking.istio.io/v1",
    "AuthorizationPolicy": "security.istio.io/v1",
    "PeerAuthentication": "security.istio.io/v1",
    "RequestAuthentication": "security.istio.io/v1",
    "HTTPRoute": "gateway.networking.k8s.io/v1",
}
WEB = "route: [{destination: {host: web}}]"
PARENT = 'parentRefs: [{kind: Service, group: "", name: web}]'


def written(kind: str, spec: str, name: str = "a") -> str:
    head = f"---\napiVersion: {KINDS[kind]}\nkind: {kind}\nmetadata: {{namespace: shop, name: {name}}}\n"
    return f"{head}spec: {spec}\n"


def http(*routes: str, name: str = "a") -> str:
    return written(
        "VirtualService", f"{{hosts: [web], http: [{', '.join(f'{{{each}}}' for each in routes)}]}}", name
    )


def told(text: str) -> list[str]:
    """Findings about these documents beside a small fleet, less those about the fleet itself."""
    documents, findings = load_documents(FLEET + text)
    found = [*findings, *analyze(documents)]
    return [str(each) for each in found if each.document and not each.document.startswith("GlobalService")]


SOUND = (
    http("match: [{uri: {prefix: /a/b}}], " + WEB, "match: [{uri: {prefix: /a}}], " + WEB, WEB)
    + written("DestinationRule", "{host: web, subsets: [{name: v1, labels: {version: v1}}]}")
    + written("DestinationRule", "{host: canary, trafficPolicy: {loadBalancer: {simple: RANDOM}}}", "b")
    + written(
        "AuthorizationPolicy",
        "{selector: {matchLabels: {app: web}}, rules: [{to: [{operation: {methods: [GET]}}]}]}",
    )
    + written("PeerAuthentication", "{mtls: {mode: STRICT}}")
    + written(
        "HTTPRoute",
        f"{{{PARENT.replace('web', 'canary')}, rules: [{{backendRefs: [{{name: canary, port: 80}}]}}]}}",
    )
)


def test_nothing_is_said_about_sound_documents() -> None:
    assert told(SOUND) == []


@pytest.mark.parametrize(
    ("text", "finding"),
    [
        pytest.param(http(WEB, WEB), "spec.http[1]: never matches", id="several routes without a match"),
        pytest.param(
            http("match: [{uri: {prefix: /a}}], " + WEB, "match: [{uri: {prefix: /a/b}}], " + WEB, WEB),
            "spec.http[1].match[0]: never matches: shadowed by spec.http[0].match[0]",
            id="shadowed by a prefix",
        ),
        pytest.param(
            http("match: [{uri: {regex: '/a/.*'}}], " + WEB, "match: [{uri: {exact: /a/b}}], " + WEB, WEB),
            "spec.http[1].match[0]: never matches",
            id="shadowed by an expression",
        ),
        pytest.param(
            http("match: [{uri: {prefix: /a}}], " + WEB, "match: [{uri: {regex: '/a/[0-9]+'}}], " + WEB, WEB),
            "spec.http[1].match[0]: never matches",
            id="an expression shadowed by a prefix",
        ),
        pytest.param(
            http(
                "match: [{headers: {x: {prefix: a}}}], " + WEB,
                "match: [{headers: {x: {exact: ab}, y: {}}}], " + WEB,
                WEB,
            ),
            "spec.http[1].match[0]: never matches",
            id="shadowed by a header",
        ),
        pytest.param(
            http(
                "route: [{destination: {host: web}, weight: 50}, {destination: {host: canary}, weight: 40}]"
            ),
            "warning: VirtualService/shop/a: spec.http[0].route: weights sum to 90",
            id="weights that don't sum",
        ),
        pytest.param(
            http("route: [{destination: {host: wbe}}]"),
            "spec.http[0].route[0].destination.host: wbe names no GlobalService",
            id="unknown destination",
        ),
        pytest.param(
            written("DestinationRule", "{host: wbe}"),
            "spec.host: wbe names no GlobalService",
            id="rule for nobody",
        ),
        pytest.param(
            http("route: [{destination: {host: web, subset: v1}}]"),
            "subset: no DestinationRule defines subset v1",
            id="unknown subset",
        ),
        pytest.param(
            http(WEB) + http(WEB, name="b"),
            "the older VirtualService/shop/a",
            id="two documents for one host",
        ),
        pytest.param(
            written("DestinationRule", "{host: web, trafficPolicy: {loadBalancer: {simple: RANDOM}}}")
            + written(
                "DestinationRule",
                "{host: web.shop, trafficPolicy: {loadBalancer: {simple: ROUND_ROBIN}}}",
                "b",
            ),
            "warning: DestinationRule/shop/b: spec.trafficPolicy: ",
            id="two rules for one host",
        ),
        pytest.param(
            written("HTTPRoute", f"{{{PARENT}, rules: [{{backendRefs: [{{name: web}}]}}]}}")
            + written("HTTPRoute", f"{{{PARENT}, rules: [{{backendRefs: [{{name: canary}}]}}]}}", "b"),
            "HTTPRoute/shop/b: spec.rules[0]: never matches",
            id="two routes for one match",
        ),
        pytest.param(
            http("route: [{destination: {host: web, port: {number: 81}}}]"),
            "port.number: 81 is not a port of shop/web",
            id="port nobody serves",
        ),
        pytest.param(
            written("AuthorizationPolicy", '{rules: [{to: [{operation: {ports: ["81"]}}]}]}'),
            "spec.rules[0]: never matches for shop/web",
            id="policy for a port nobody serves",
        ),
        pytest.param(
            written("DestinationRule", "{host: web, trafficPolicy: {tls: {mode: SIMPLE}}}")
            + written("PeerAuthentication", "{mtls: {mode: STRICT}}"),
            "PeerAuthentication/shop/a is STRICT",
            id="mTLS that can't meet",
        ),
        pytest.param(written("AuthorizationPolicy", "{}"), "it denies every request", id="nobody is allowed"),
        pytest.param(
            written("AuthorizationPolicy", "{action: DENY, rules: [{}]}"),
            "denies every request",
            id="everybody is denied",
        ),
        pytest.param(
            written("AuthorizationPolicy", '{rules: [{to: [{operation: {ports: ["81"]}}]}]}'),
            "denies every request",
            id="nobody fits",
        ),
    ],
)
def test_each_mistake_is_found(text: str, finding: str) -> None:
    found = told(text)
    assert any(finding in each for each in found), found
