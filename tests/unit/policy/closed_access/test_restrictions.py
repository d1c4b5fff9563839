# SPDX-License-Identifier: Apache-2.0
"""A restriction that gateways cannot enforce is reported while it is stored, and rejected when it is new."""

from itertools import permutations

import msgspec
import pytest

from gtm.control.writes.plan_change import prepare
from gtm.model.document import Document, EnvoyFilter
from gtm.model.persistent_map import Map
from gtm.model.report import ClusterProfile, Gateway, GatewayPorts
from gtm.model.world import World
from gtm.policy.closed_access.table import find_closed_access
from gtm.policy.load import load_documents
from gtm.policy.translate.document_set import build_document_set
from tests.support.gateway_world import cluster_document, service_document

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
        ([rule(MESH_TLS, "bank/a", "web.shop.global")], None),
        ([rule(f"{SELECTOR}, {POOL}")], None),
    ],
)
def test_a_rule_whose_tls_would_be_dropped_is_reported(rules: list[Document], field: str | None) -> None:
    assert closed(*rules) == ([("unmet-tls", field)] if field else [])


def test_a_gateway_field_is_reported_only_if_it_restricts_a_host_that_gtm_serves() -> None:
    mutual = "tls: {mode: ISTIO_MUTUAL}"
    assert closed(gateway(mutual), routes()) == [("gateway-restriction", "spec.servers[0].tls.mode")]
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


def test_a_stored_restriction_that_gtm_would_reject_is_reported() -> None:
    assert closed(rule(SIMPLE, "bank/a", "web.shop.global")) == [("skipped-tls", "metadata.namespace")]
    wildcard = istio(
        "ServiceEntry", "hosts: ['*.example.net'], ports: [{number: 80, name: a, protocol: HTTP}]", "shop/b"
    )
    assert closed(wildcard, rule(SIMPLE, host="api.example.net")) == [("wildcard-tls", "spec.host")]
    assert closed(wildcard, rule(POOL, host="api.example.net")) == []
    assert closed(wildcard, rule(SIMPLE, host="*.example.net")) == []

    def access_filter(context: str) -> Document:
        config = {"@type": "type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBAC"}
        patch = {"operation": "INSERT_FIRST", "value": {"name": "a", "typed_config": config}}
        patches = [{"applyTo": "HTTP_FILTER", "match": {"context": context}, "patch": patch}]
        metadata = {"namespace": "shop", "name": "a"}
        return EnvoyFilter.model_validate({"metadata": metadata, "spec": {"configPatches": patches}})

    assert closed(access_filter("SIDECAR_INBOUND")) == [
        ("skipped-filter", "spec.configPatches[0].match.context")
    ]
    assert closed(access_filter("ANY")) == []


@pytest.mark.parametrize(
    ("https", "server", "expected"),
    [
        ("never", "tls: {mode: SIMPLE}", ("https-only", "have no certificate")),
        ("never", "tls: {httpsRedirect: true}", ("https-redirect", "in a loop")),
        ("own-certificate", "tls: {mode: SIMPLE}", ("https-only", "have no certificate")),
        (msgspec.UNSET, "tls: {mode: SIMPLE}", ("https-only", "too old to report")),
        ("always", "tls: {mode: SIMPLE}", None),
        ("always", "tls: {httpsRedirect: true}", None),
        ("never", "", None),
    ],
)
def test_a_host_that_requires_https_is_reported_where_the_listener_may_lack_it(
    https: str, server: str, expected: tuple[str, str] | None
) -> None:
    profile = ClusterProfile(gateways=(msgspec.structs.replace(GATEWAY, public_https=https),))
    world = world_with().evolve(profiles=Map({"eu": profile}))
    preview = prepare(world, [gateway(server), routes()])
    found = [str(each) for each in preview.findings if each.rule == "closed-access"]
    assert (preview.failed_checks, len(found)) == ([], 1 if expected else 0)
    assert all(text in found[0] for text in expected or ())


REDIRECT = "tls: {httpsRedirect: true}"
OTHER = msgspec.structs.replace(GATEWAY, name="eu-2")
PRIVATE = msgspec.structs.replace(OTHER, ports=GatewayPorts(ingress=15443))
TLS_ONLY = ClusterProfile(gateways=(GATEWAY,), tls_only_gateways=(GATEWAY.name,))
MAY_GET_PLAINTEXT = ClusterProfile(gateways=(GATEWAY,))
"""Its gateway has a plaintext port, trusts a proxy, is an external one, or has an agent of 0.9.0."""


def fleet_of(profiles: dict[str, ClusterProfile | None], *stored: Document) -> World:
    clusters = (cluster_document(name, f"{name}.example.org") for name in profiles)
    reported = {name: profile for name, profile in profiles.items() if profile}
    return world_with(*clusters, *stored).evolve(profiles=Map(reported))


def redirect_severities(world: World, *documents: Document, is_restore: bool = False) -> list[str]:
    preview = prepare(world, documents, is_restore=is_restore)
    found = [each.severity for each in preview.findings if "has no effect in eu" in str(each)]
    assert len(preview.failed_checks) == found.count("error")
    related = prepare(world, documents, is_restore=is_restore, only_related_findings=True)
    assert related.failed_checks == preview.failed_checks
    return found


@pytest.mark.parametrize(
    ("profiles", "expected"),
    [
        ({"eu": TLS_ONLY}, ["error"]),
        ({"eu": TLS_ONLY, "us": TLS_ONLY}, ["error"]),
        ({"eu": TLS_ONLY, "us": ClusterProfile(gateways=(PRIVATE,))}, ["error"]),
        ({"eu": TLS_ONLY, "us": MAY_GET_PLAINTEXT}, ["warning"]),
        ({"eu": msgspec.structs.replace(TLS_ONLY, gateways=(GATEWAY, OTHER))}, ["warning"]),
        ({"eu": TLS_ONLY, "us": None}, ["warning"]),
        ({"eu": MAY_GET_PLAINTEXT}, []),
        ({"eu": None}, []),
    ],
)
def test_a_new_https_redirect_is_rejected_if_no_gateway_can_get_plaintext(profiles, expected) -> None:
    assert redirect_severities(fleet_of(profiles), gateway(REDIRECT), routes()) == expected


def test_the_public_ports_do_not_concern_an_egress_gateway() -> None:
    assert redirect_severities(fleet_of({"eu": TLS_ONLY}), gateway(REDIRECT, selector="egressgateway")) == []


def test_a_stored_https_redirect_without_effect_blocks_no_change_and_no_restore() -> None:
    world = fleet_of({"eu": TLS_ONLY}, gateway(REDIRECT), routes())
    for edited in (gateway(REDIRECT), gateway("tls: {mode: SIMPLE}", REDIRECT)):
        assert redirect_severities(world, edited, routes()) == ["warning"]
    assert redirect_severities(fleet_of({"eu": TLS_ONLY}), gateway(REDIRECT), is_restore=True) == ["warning"]
    without_redirect = fleet_of({"eu": TLS_ONLY}, gateway("tls: {mode: SIMPLE}"))
    assert redirect_severities(without_redirect, gateway(REDIRECT)) == ["error"]


@pytest.mark.parametrize(("protocol", "kind", "port"), [("TCP", "TCPRoute", 5432), ("TLS", "TLSRoute", 443)])
def test_a_restricted_listener_of_a_connection_route_is_reported(protocol: str, kind: str, port: int) -> None:
    def causes(tls: str) -> list[tuple[str, str]]:
        head = "---\n{apiVersion: gateway.networking.k8s.io/v1, metadata: {namespace: shop, name: db}"
        listener = f"{{name: a, port: {port}, {tls}}}"
        rules = (
            "hostnames: [db.test], " * (protocol == "TLS")
            + f"rules: [{{backendRefs: [{{name: db, port: {port}}}]}}]"
        )
        documents, _ = load_documents(
            f"{head}, kind: Gateway, spec: {{gatewayClassName: a, listeners: [{listener}]}}}}\n"
            f"{head}, kind: {kind}, spec: {{parentRefs: [{{name: db}}], {rules}}}}}\n"
        )
        assert len(documents) == 2
        return closed(
            service_document("shop/db", ["db.test"], protocol=protocol, port=port, request=None), *documents
        )

    plain, restricted, field = {
        "TCP": ("protocol: TCP", "protocol: TLS, tls: {mode: Terminate}", ""),
        "TLS": (
            "protocol: TLS, tls: {mode: Passthrough}",
            "protocol: TLS, tls: {mode: Passthrough, options: {a: b}}",
            ".tls.options",
        ),
    }[protocol]
    assert causes(plain) == []
    assert causes(restricted) == [("gateway-restriction", f"spec.listeners[0]{field}")]


def test_a_gateway_api_route_hides_no_restriction_of_a_virtual_service() -> None:
    (other,), _ = load_documents(
        "---\n{apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute,"
        " metadata: {namespace: shop, name: b}, spec: {parentRefs: [{name: b}], hostnames: [b.test]}}"
    )
    found = closed(gateway("tls: {mode: ISTIO_MUTUAL}"), routes(), other)
    assert found == [("gateway-restriction", "spec.servers[0].tls.mode")]
