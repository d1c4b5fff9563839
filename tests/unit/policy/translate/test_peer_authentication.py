# SPDX-License-Identifier: Apache-2.0
"""PeerAuthentication: precedence per port, plaintext access, and warnings for ineffective resources."""

from collections.abc import Sequence

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from gtm.model.document import Document, GlobalService, PeerAuthentication
from gtm.policy.analysis.rules import analyze
from gtm.policy.load import load_documents
from gtm.policy.translate.peer_authentication import effective_mtls, plaintext_ports
from tests.support.effort import tries

HTTP, ADMIN, SQL = 80, 8081, 5432
SERVICES = """
apiVersion: gtm.internal/v1alpha1
kind: GlobalService
metadata: {namespace: shop, name: web, labels: {tier: front}}
spec: {ports: [{name: http, port: 80}, {name: admin, port: 8081}, {name: sql, port: 5432, protocol: TCP}]}
---
apiVersion: gtm.internal/v1alpha1
kind: GlobalService
metadata: {namespace: bank, name: web}
spec: {ports: [{name: http, port: 80}]}
"""
GUARD = """
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {namespace: shop, name: web}
spec: {rules: [{from: [{source: {ipBlocks: [10.0.0.0/8]}}]}]}
"""
RULE = """
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {namespace: shop, name: web}
spec: {host: web, trafficPolicy: {tls: {mode: DISABLE}}}
"""
WEB = "selector: {matchLabels: {app: web}}"
LAX, STRICT = "mtls: {mode: PERMISSIVE}", "mtls: {mode: STRICT}"


def peer(spec: str, name: str = "a", namespace: str = "shop") -> str:
    return f"""
apiVersion: security.istio.io/v1
kind: PeerAuthentication
metadata: {{namespace: {namespace}, name: {name}, annotations: {{gtm.internal/plaintext-ingress: "true"}}}}
spec: {{{spec}}}
"""


def load(*texts: str) -> list[Document]:
    documents, findings = load_documents("---".join([SERVICES, *texts]))
    assert not findings, [str(finding) for finding in findings]
    return documents


def opened(*texts: str) -> set[int]:
    documents = load(*texts)
    web = next(doc for doc in documents if isinstance(doc, GlobalService))
    return set(plaintext_ports(web, [doc for doc in documents if isinstance(doc, PeerAuthentication)]))


def ports(**modes: str) -> str:
    numbers = {"http": HTTP, "admin": ADMIN, "sql": SQL, "pod": 9000}
    inside = ", ".join(f"{numbers[name]}: {{mode: {mode}}}" for name, mode in modes.items())
    return f"portLevelMtls: {{{inside}}}"


@pytest.mark.parametrize(
    ("texts", "wanted"),
    [
        ([], set()),
        ([peer(f"{WEB}, {LAX}")], {HTTP, ADMIN}),
        ([peer(f"selector: {{matchLabels: {{tier: front}}}}, {LAX}")], {HTTP, ADMIN}),
        ([peer(f"selector: {{matchLabels: {{tier: back}}}}, {LAX}")], set()),
        ([peer(LAX), peer(LAX, namespace="istio-system")], set()),
        ([peer(f"selector: {{matchLabels: {{}}}}, {LAX}")], set()),
        ([peer(f"{WEB}, {LAX}", namespace="istio-system")], set()),
        ([peer(f"{WEB}, {LAX}"), peer(STRICT, "b"), peer(STRICT, namespace="istio-system")], {HTTP, ADMIN}),
        ([peer(WEB), peer(LAX, "b")], set()),
        ([peer(f"{WEB}, {STRICT}"), peer(f"{WEB}, {LAX}", "b")], set()),
        ([peer(f"{WEB}, {LAX}"), peer(f"{WEB}, {STRICT}", "b")], {HTTP, ADMIN}),
        ([peer(f"{WEB}, {STRICT}, {ports(admin='DISABLE', http='UNSET')}")], {ADMIN}),
        ([peer(f"{WEB}, {LAX}, {ports(admin='STRICT')}")], {HTTP}),
        ([peer(f"{WEB}, {LAX}, {ports(pod='STRICT')}")], set()),
        ([peer(f"{WEB}, {LAX}, {ports(pod='STRICT', http='PERMISSIVE')}")], {HTTP}),
        ([peer(f"{WEB}, {STRICT}, {ports(pod='PERMISSIVE')}")], set()),
        ([peer(ports(http="PERMISSIVE"))], set()),
    ],
)
def test_ports_that_take_plaintext(texts: list[str], wanted: set[int]) -> None:
    assert opened(*texts) == wanted


MODES = st.sampled_from(["UNSET", "DISABLE", "PERMISSIVE", "STRICT"])
PEERS = st.builds(
    lambda namespace, names, mode, each: (namespace, names, mode, each),
    st.sampled_from(["shop", "bank", "istio-system"]),
    st.booleans(),
    MODES,
    st.dictionaries(st.sampled_from([HTTP, ADMIN]), MODES, max_size=2),
)
WEB_SERVICE = next(doc for doc in load() if isinstance(doc, GlobalService))


def istio(peers: Sequence[tuple[str, bool, str, dict[int, str]]], port: int) -> str:
    """The mode by Istio's own account: from the whole fleet inwards, each level that says something replaces
    the one before; of a level the oldest speaks."""
    mode = "UNSET"
    for namespace, names in (("istio-system", False), ("shop", False), ("shop", True)):
        level = [each for each in peers if each[:2] == (namespace, names)][:1]
        for *_, own, by_port in level:
            for said in (own, by_port.get(port, "UNSET") if names else "UNSET"):
                mode = said if said != "UNSET" else mode
    return mode


@settings(max_examples=tries(800), deadline=None)
@given(peers=st.lists(PEERS, max_size=6), opens=st.sampled_from(["true", "true", "false", "True", None]))
def test_the_mode_matches_istio_and_only_a_policy_with_a_selector_allows_plaintext(
    peers: list[tuple[str, bool, str, dict[int, str]]], opens: str | None
) -> None:
    annotations = {} if opens is None else {"gtm.internal/plaintext-ingress": opens}
    documents = [
        PeerAuthentication.model_validate(
            {
                "metadata": {"namespace": namespace, "name": f"n{index}", "annotations": annotations},
                "spec": {
                    "mtls": {"mode": mode},
                    "portLevelMtls": {number: {"mode": said} for number, said in by_port.items()},
                    **({"selector": {"matchLabels": {"app": "web"}}} if names else {}),
                },
            }
        )
        for index, (namespace, names, mode, by_port) in enumerate(peers)
    ]
    ours = [each for each in peers if each[:2] == ("shop", True)]
    for port in (HTTP, ADMIN):
        found, wanted = effective_mtls(WEB_SERVICE, port, documents), istio(peers, port)
        assert (found.mode if found is not None else "UNSET") == wanted
        alone = istio(ours, port)
        is_open = opens == "true" and alone in {"PERMISSIVE", "DISABLE"}
        assert (port in plaintext_ports(WEB_SERVICE, documents)) == is_open


def told(*texts: str) -> list[str]:
    kinds = ("PeerAuthentication", "DestinationRule")
    return [f"{f.path}: {f.message}" for f in analyze(load(*texts)) if f.document.startswith(kinds)]


@pytest.mark.parametrize(
    ("texts", "path", "message"),
    [
        ([peer(LAX)], "spec.mtls.mode", "PERMISSIVE for all services in shop applies only within clusters"),
        (
            [peer(LAX, namespace="istio-system")],
            "spec.mtls.mode",
            "PERMISSIVE for all services applies only within",
        ),
        ([peer(ports(http="STRICT"))], "spec.portLevelMtls", "is ignored without a selector"),
        ([peer(STRICT), peer(LAX, "b")], "spec", "is ignored, because PeerAuthentication/shop/a is older"),
        (
            [peer(f"{WEB}, {STRICT}"), peer(f"{WEB}, {LAX}", "b")],
            "spec.selector",
            "is ignored for shop/web, because PeerAuthentication/shop/a is older",
        ),
        ([peer("selector: {matchLabels: {app: x}}")], "spec.selector", "matches no GlobalService"),
        ([peer(f"{WEB}, {STRICT}", namespace="istio-system")], "spec.selector", "matches no GlobalService"),
        (
            [peer(f"{WEB}, {LAX}, {ports(pod='STRICT')}")],
            "spec.portLevelMtls.9000",
            "shop/web has no port 9000, so all unlisted ports are STRICT",
        ),
        (
            [peer(f"{WEB}, {ports(sql='PERMISSIVE')}")],
            "spec.portLevelMtls.5432.mode",
            "shop/web on port 5432 stays STRICT",
        ),
        (
            [peer(f"{WEB}, {ports(http='PERMISSIVE')}")],
            "spec.portLevelMtls.80.mode",
            "anyone who can reach an ingress listener can call shop/web on port 80 without a certificate",
        ),
        (
            [RULE, peer(STRICT)],
            "spec.trafficPolicy.tls.mode",
            "PeerAuthentication/shop/a is STRICT, so endpoints of shop/web may reject DISABLE",
        ),
    ],
)
def test_ineffective_settings_and_plaintext_access_are_reported(
    texts: list[str], path: str, message: str
) -> None:
    found = told(*texts)
    assert len(found) == 1, found
    assert found[0].startswith(f"{path}: {message}"), found


def test_relaxing_mtls_warns_that_gateways_still_use_it_and_gives_a_hint() -> None:
    disabled = peer(f"{WEB}, {ports(http='DISABLE')}")
    for texts, remedy in (([disabled], "AuthorizationPolicy"), ([GUARD, disabled], "remove the annotation")):
        (found,) = [each for each in analyze(load(*texts)) if each.document.startswith("PeerAuth")]
        assert found.message.endswith("gateways still use mutual TLS")
        assert remedy in found.hint


def test_valid_resources_cause_no_findings() -> None:
    assert told(peer(STRICT), peer(STRICT, namespace="istio-system"), peer(STRICT, namespace="bank")) == []
    lax = told(RULE, peer(STRICT), peer(f"{WEB}, {LAX}", "b"))
    assert not [each for each in lax if "may reject" in each], "its own document says that endpoints don't"
