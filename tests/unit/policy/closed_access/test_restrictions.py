# SPDX-License-Identifier: Apache-2.0
"""A restriction that gateways cannot enforce is reported while it is stored, and rejected when it is new."""

from itertools import permutations

import pytest

from gtm.control.writes.plan_change import prepare
from gtm.model.document import Document
from gtm.model.persistent_map import Map
from gtm.model.report import ClusterProfile, Gateway, GatewayPorts
from gtm.model.world import World
from gtm.policy.closed_access.table import find_closed_access
from gtm.policy.load import load_documents
from gtm.policy.translate.document_set import build_document_set
from tests.support.gateway_world import service_document

WEB = service_document("shop/web", hosts=["web.example.com"])
GATEWAY = Gateway(name="eu-1", addresses=("192.0.2.1",), ports=GatewayPorts(ingress=15443, public=443))
SIMPLE = "trafficPolicy: {tls: {mode: SIMPLE}}"
MESH_TLS = "trafficPolicy: {tls: {mode: ISTIO_MUTUAL}}"
POOL = "trafficPolicy: {connectionPool: {tcp: {maxConnections: 9}}}"
SELECTOR = "workloadSelector: {matchLabels: {app: a}}"


def istio(kind: str, spec: str, name: str = "shop/a") -> Document:
    namespace, name = name.split("/")
    metadata = f"{{namespace: {namespace}, name: {name}}}"
    text = f"{{apiVersion: networking.istio.io/v1, kind: {kind}, metadata: {metadata}, spec: {{{spec}}}}}"
    (document,), _ = load_documents(f"---\n{text}")
    return document


def rule(spec: str, name: str = "shop/a", host: str = "api.example.org") -> Document:
    return istio("DestinationRule", f"host: '{host}', {spec}", name)


def gateway(*servers: str, name: str = "shop/a", selector: str = "ingressgateway") -> Document:
    entries = (
        f"{{port: {{number: {80 + index}, protocol: HTTP}}, hosts: ['*'], {server}}}"
        for index, server in enumerate(servers)
    )
    return istio("Gateway", f"selector: {{istio: {selector}}}, servers: [{', '.join(entries)}]", name)


def routes(http: str = "", name: str = "shop/a", gateways: str = "a") -> Document:
    default = "{route: [{destination: {host: web.shop.global}}]}"
    return istio(
        "VirtualService", f"hosts: [web.example.com], gateways: [{gateways}], http: [{http}{default}]", name
    )


ENTRY = istio("ServiceEntry", "hosts: [api.example.org], ports: [{number: 80, name: http, protocol: HTTP}]")
TO_WEB = "route: [{destination: {host: web}}]"
BY_LABEL = "match: [{sourceLabels: {app: a}}]"


def closed(*documents: Document) -> list[tuple[str, str]]:
    found = find_closed_access(build_document_set([WEB, ENTRY, *documents]))
    return [(each.cause, each.field_path) for each in found]


@pytest.mark.parametrize(
    ("rules", "field"),
    [
        ([rule(MESH_TLS)], "spec.trafficPolicy.tls.mode"),
        ([rule(MESH_TLS, "istio-system/a", "*")], "spec.trafficPolicy.tls.mode"),
        ([rule(f"subsets: [{{name: v1, {MESH_TLS}}}]")], "spec.subsets[0].trafficPolicy.tls.mode"),
        ([rule(f"{SELECTOR}, {SIMPLE}")], "spec.workloadSelector"),
        ([rule(f"{SELECTOR}, {SIMPLE}", host="web")], "spec.workloadSelector"),
        ([rule(SIMPLE, "bank/a")], "metadata.namespace"),
        ([rule(POOL), rule(SIMPLE, "shop/b")], "spec.host"),
        ([rule(SIMPLE)], None),
        ([rule(SIMPLE), rule(f"{SELECTOR}, {SIMPLE}", "shop/b")], None),
        (
            [rule(SIMPLE), rule("subsets: [{name: v1, trafficPolicy: {tls: {mode: DISABLE}}}]", "shop/b")],
            None,
        ),
        ([rule(MESH_TLS, "istio-system/a", "*"), rule("trafficPolicy: {tls: {mode: DISABLE}}")], None),
        ([rule(MESH_TLS, "istio-system/a", "*.local")], None),
        ([rule(MESH_TLS, host="web"), rule(f"{SELECTOR}, {MESH_TLS}", "shop/b", "web")], None),
        ([rule(SIMPLE, "bank/a", "web.shop.global")], None),
        ([rule(f"{SELECTOR}, {POOL}")], None),
    ],
)
def test_a_rule_whose_tls_would_be_dropped_is_reported(rules: list[Document], field: str | None) -> None:
    assert closed(*rules) == ([("unmet-tls", field)] if field else [])


def test_a_gateway_field_is_reported_only_if_it_restricts_a_host_that_gtm_serves() -> None:
    mutual = "tls: {mode: ISTIO_MUTUAL}"
    assert closed(gateway(mutual), routes()) == [("gateway-restriction", "spec.servers[0].tls.mode")]
    redirect = gateway("tls: {httpsRedirect: true}", "tls: {mode: SIMPLE}")
    assert closed(redirect, routes()) == [("https-redirect", "spec.servers[0].tls.httpsRedirect")]
    assert closed(gateway(mutual)) == []
    assert closed(gateway("tls: {mode: SIMPLE}"), routes()) == []
    assert closed(gateway(mutual, selector="egressgateway"), routes()) == []
    stranger = gateway(mutual, name="bank/a"), routes(name="bank/a")
    assert closed(gateway(""), routes(), *stranger) == []


@pytest.mark.parametrize(
    ("action", "denies"),
    [
        ("directResponse: {status: 403}", True),
        (
            "fault: {abort: {httpStatus: 403, percentage: {value: 100}}}, " + TO_WEB,
            True,
        ),
        (
            "fault: {abort: {httpStatus: 503, percentage: {value: 5}}}, " + TO_WEB,
            False,
        ),
        (TO_WEB, False),
    ],
)
def test_a_route_that_denies_callers_by_label_is_reported(action: str, denies: bool) -> None:
    found = closed(routes(f"{{{BY_LABEL}, {action}}}, ", gateways="mesh"))
    assert found == ([("source-match", "spec.http[0].match")] if denies else [])


def world_with(*documents: Document, has_gateways: bool = True) -> World:
    profile = ClusterProfile(gateways=(GATEWAY,) if has_gateways else ())
    return World(documents=Map({each.key: each for each in (WEB, *documents)}), profiles=Map({"eu": profile}))


UNENFORCEABLE = [
    (ENTRY, rule(MESH_TLS)),
    (ENTRY, rule(SIMPLE, "bank/a")),
    (gateway("tls: {mode: SIMPLE, minProtocolVersion: TLSV1_3}"), routes()),
]


@pytest.mark.parametrize("pair", UNENFORCEABLE)
def test_the_write_that_completes_the_pair_is_rejected_in_either_order(
    pair: tuple[Document, Document],
) -> None:
    for first, second in permutations(pair):
        assert prepare(world_with(), [first]).failed_checks == []
        assert len(prepare(world_with(first), [second]).failed_checks) == 1


@pytest.mark.parametrize("pair", UNENFORCEABLE)
def test_a_stored_pair_blocks_no_other_write_and_no_restore(pair: tuple[Document, Document]) -> None:
    assert prepare(world_with(*pair), [rule(POOL, "shop/other", "web")]).failed_checks == []
    assert prepare(world_with(), pair, is_restore=True).failed_checks == []


def test_a_fleet_without_gateways_accepts_what_its_other_controllers_enforce() -> None:
    assert prepare(world_with(has_gateways=False), UNENFORCEABLE[-1]).failed_checks == []


def test_a_tls_rule_that_gateways_would_skip_is_rejected() -> None:
    wildcard = istio(
        "ServiceEntry", "hosts: ['*.example.org'], ports: [{number: 80, name: a, protocol: HTTP}]", "shop/b"
    )
    (error,) = prepare(world_with(wildcard), [rule(SIMPLE)]).failed_checks
    assert "list api.example.org in a ServiceEntry" in error
    assert prepare(world_with(wildcard, ENTRY), [rule(SIMPLE)]).failed_checks == []
    (error,) = prepare(world_with(), [rule(SIMPLE, "bank/a", "web.shop.global")]).failed_checks
    assert "move it to shop" in error
    assert prepare(world_with(), [rule(MESH_TLS, "bank/a", "web.shop.global")]).failed_checks == []
