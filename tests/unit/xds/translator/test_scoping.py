# SPDX-License-Identifier: Apache-2.0
"""Cluster imports, Sidecar egress hosts and exportTo decide what a cluster's assignment contains."""

import json
from dataclasses import replace

import pytest
from envoy.config.cluster.v3.cluster_pb2 import Cluster
from envoy.config.route.v3.route_pb2 import RouteConfiguration

from gtm.model.multicluster_service import Export
from gtm.model.plan import Source, SourceKind, SubsetSplit
from gtm.model.report import LocalityHealth, ServiceReport
from gtm.policy.analysis.rules import analyze
from gtm.policy.load import load_documents
from gtm.routing.compute import compute_plan
from gtm.routing.explain import explain_service
from gtm.xds.resource import CLUSTER, ENDPOINT, IMPORT, LISTENER, ROUTE
from gtm.xds.resources.names import service_of
from gtm.xds.snapshot import assemble_assignment, build_snapshot, check_snapshot, prepare_translation
from tests.support.gateway_world import Fleet, cluster_document, service_document
from tests.support.pki import make_pki

GROUPS = {"AuthorizationPolicy": "security", "RequestAuthentication": "security", "Telemetry": "telemetry"}
VERSIONS = {"WasmPlugin": "extensions.istio.io/v1alpha1"} | {
    kind: f"{name}.istio.io/v1" for kind, name in GROUPS.items()
}
SERVICES = ("shop/web", "shop/cart", "pay/api", "hr/staff")
PORT = "ports: [{number: 80, name: http, protocol: HTTP}], resolution: DNS"


def istio(kind, key, spec):
    namespace, name = key.split("/")
    version = VERSIONS.get(kind, "networking.istio.io/v1alpha3")
    head = f"apiVersion: {version}\nkind: {kind}\nmetadata: {{namespace: {namespace}, name: {name}}}\n"
    (document,), findings = load_documents(f"{head}spec: {{{spec}}}")
    assert findings == []
    return document


def sidecar(key, *hosts, app=""):
    selector = f"workloadSelector: {{labels: {{app: {app}}}}}, " if app else ""
    return istio("Sidecar", key, f"{selector}egress: [{{hosts: {json.dumps(hosts)}}}]")


def eu(**imports):
    document = cluster_document("eu", "eu.test").model_dump()
    document["spec"]["imports"] = imports
    return type(cluster_document("eu", "eu.test")).model_validate(document)


@pytest.fixture(scope="module")
def base(tmp_path_factory):
    bundle = next(iter(make_pki(tmp_path_factory.mktemp("pki"), ["eu"]).bundles().values()))
    domains = {"eu": "eu.test", "us": "us.test"}
    return Fleet(domains=domains, bundles=dict.fromkeys(domains.values(), bundle))


def fleet(base, *policies, services=(), exported=()):
    """us exports every service, and eu only `exported`."""
    found = {str(each.service): each for each in (*map(service_document, SERVICES), *services)}
    exports = {key: ("eu", "us") if key in exported else ("us",) for key in found}
    return replace(base, services=tuple(found.values()), exports=exports, policies=policies)


def assignment(fleet, cluster="eu"):
    snapshot = build_snapshot(fleet.world(), fleet.plan(), cluster)
    assert check_snapshot(snapshot) == []
    return snapshot


def hosts(snapshot, listener="egress"):
    routes = RouteConfiguration.FromString(snapshot.of(ROUTE)[listener].body)
    return {host.name: host for host in routes.virtual_hosts}


def clustered(snapshot, type_url=CLUSTER):
    return {str(service_of(name)) for name in snapshot.of(type_url) if "|" in name}


def test_a_cluster_that_imports_50_of_1000_services_gets_only_those_and_its_exports(base):
    keys = [f"team{n // 50:02}/svc{n:04}" for n in range(1000)]
    services = [
        service_document(
            key, [f"svc{n:04}.example.com"], protocol=("HTTP", "TLS", "TCP")[n % 3], port=20000 + n
        )
        for n, key in enumerate(keys)
    ]
    other = [
        istio("AuthorizationPolicy", "team07/a", "rules: [{to: [{operation: {paths: [/team07]}}]}]"),
        istio(
            "RequestAuthentication", "team07/a", "jwtRules: [{issuer: a, jwksUri: 'https://team07.test/k'}]"
        ),
        istio("Telemetry", "team07/a", "accessLogging: [{providers: [{name: envoy}]}]"),
        istio("WasmPlugin", "team07/a", "url: 'file:///team07.wasm'"),
        istio("ServiceEntry", "team07/a", f"hosts: [team07.example.org], {PORT}"),
    ]
    own, wanted = keys[-3:], {*keys[:50], *keys[-3:]}
    report = ServiceReport(localities=(LocalityHealth(total=1, healthy=1),), export=Export())
    first = replace(
        base,
        services=tuple(services),
        exports={key: ("eu", "us") if key in own else ("us",) for key in keys},
        reports={(key, "us"): report for key in keys},
        policies=(eu(namespaces=["team00"]), *other),
    )
    edition = prepare_translation(first.world(), first.plan())
    built = assemble_assignment(edition, "eu")
    snapshot = built.snapshot
    assert check_snapshot(snapshot) == []
    assert clustered(snapshot) == clustered(snapshot, ENDPOINT) == set(snapshot.of(IMPORT)) == wanted
    assert set(hosts(snapshot)) == set(hosts(snapshot, "public")) == wanted
    assert set(hosts(snapshot, "ingress")) == set(own)
    assert len(hosts(assemble_assignment(edition, "us").snapshot)) == 1001
    # Byte for byte, it is the assignment of a fleet that has no other service or policy.
    small = replace(
        first,
        services=tuple(each for each in services if str(each.service) in wanted),
        exports={key: first.exports[key] for key in wanted},
        policies=(),
    )
    for type_url, resources in assignment(small).resources.items():
        assert snapshot.of(type_url) == resources

    # Other services change their settings, policies and exporters, and one is deleted.
    services[500] = service_document(keys[500], request="1s")
    del services[600]
    second = replace(
        first, services=tuple(services), exports={**first.exports, keys[700]: ()}, policies=first.policies[:1]
    )
    edition = prepare_translation(second.world(), second.plan(), edition)
    assert assemble_assignment(edition, "eu", built).snapshot.resources == snapshot.resources


@pytest.mark.parametrize(
    ("imports", "sidecars", "visible"),
    [
        ({}, [("shop/a", "./*")], SERVICES),
        ({}, [("istio-system/a", "./*")], SERVICES),
        ({}, [("istio-system/a", "pay/*")], ["pay/api"]),
        ({}, [("istio-system/a", "pay/*"), ("hr/a", "./*")], ["pay/api", "hr/staff"]),
        ({"callerNamespaces": ["shop"]}, [("istio-system/a", "./*")], ["shop/web", "shop/cart"]),
        ({"callerNamespaces": ["shop", "hr"]}, [("shop/a", "./*")], SERVICES),
        ({"callerNamespaces": ["shop", "hr"]}, [("shop/a", "pay/*"), ("hr/a", "~/*")], ["pay/api"]),
        ({"callerNamespaces": ["hr"]}, [("hr/a", "*/WEB.shop.svc.cluster.local")], ["shop/web"]),
        ({"callerNamespaces": ["hr"]}, [("hr/a", "*/*.pay.global", "hr/web.shop.global")], ["pay/api"]),
        ({"callerNamespaces": ["hr"], "namespaces": ["pay"]}, [("hr/a", "*/*")], ["pay/api"]),
        ({"namespaces": []}, [], []),
    ],
)
def test_a_cluster_sees_what_any_of_its_callers_sees(base, imports, sidecars, visible):
    snapshot = assignment(fleet(base, eu(**imports), *(sidecar(*each) for each in sidecars)))
    assert set(hosts(snapshot)) == clustered(snapshot) == set(visible)


def test_a_sidecar_with_a_selector_takes_nothing_from_other_workloads(base):
    one = (eu(callerNamespaces=["hr"]), sidecar("hr/one", "pay/*", app="one"))
    assert set(hosts(assignment(fleet(base, *one)))) == set(SERVICES)
    assert set(hosts(assignment(fleet(base, *one, sidecar("hr/all", "./*"))))) == {"pay/api", "hr/staff"}


@pytest.mark.parametrize(
    ("export_to", "callers", "is_visible"),
    [
        (["."], None, True),
        (["."], ["shop"], False),
        (["."], ["shop", "pay"], True),
        (["shop"], ["shop"], True),
        (["*"], ["shop"], True),
        ([], ["shop"], True),
        (["~"], None, False),
    ],
)
def test_export_to_hides_a_service_from_callers_but_not_from_clients(base, export_to, callers, is_visible):
    service = service_document("pay/api", ["pay.example.com"], spec={"exportTo": export_to})
    entry = istio("ServiceEntry", "pay/a", f"hosts: [a.test], {PORT}, exportTo: {json.dumps(export_to)}")
    found = fleet(base, eu(callerNamespaces=callers), entry, services=[service], exported=["pay/api"])
    snapshot = assignment(found)
    assert ("pay/api" in hosts(snapshot), "pay/a.test" in hosts(snapshot)) == (is_visible, is_visible)
    assert set(hosts(snapshot, "public")) == set(hosts(snapshot, "ingress")) == {"pay/api"}


def test_export_to_hides_a_private_tcp_port_of_a_public_service(base):
    ports = [{"name": f"tcp-{number}", "port": number, "protocol": "TCP"} for number in (5432, 5433)]
    service = service_document("pay/db", ["db.example.com"], spec={"ports": ports, "exportTo": ["~"]})
    listeners = assignment(fleet(base, eu(), services=[service], exported=["pay/db"])).of(LISTENER)
    assert [name for name in listeners if name.startswith("port:")] == ["port:5432"]


def test_a_host_that_several_namespaces_declare_is_visible_through_any_of_them(base):
    spec = f"hosts: [a.test], {PORT}, exportTo: [.]"
    entries = [istio("ServiceEntry", key, spec) for key in ("hr/a", "pay/a")]
    assert "hr/a.test" in hosts(
        assignment(fleet(base, eu(namespaces=["pay"], callerNamespaces=["pay"]), *entries))
    )


def test_destinations_of_routes_mirrors_and_filters_are_reachable_but_not_callable(base):
    services = [service_document("shop/db", protocol="TCP", port=5432), service_document("auth/check")]
    services.append(service_document("data/db", protocol="TCP", port=5433))
    authorizer = (
        "{name: authz, typed_config: {'@type': type.googleapis.com/envoy.extensions.filters.http.ext_authz"
        ".v3.ExtAuthz, grpc_service: {envoy_grpc: {cluster_name: 'outbound|80||check.auth.global'}}}}"
    )
    found = fleet(
        base,
        eu(namespaces=["shop"]),
        istio(
            "VirtualService",
            "shop/web",
            "hosts: [web], http: [{route: [{destination: {host: api.pay}}], mirror: {host: staff.hr}}]",
        ),
        istio("VirtualService", "shop/db", "hosts: [db], tcp: [{route: [{destination: {host: db.data}}]}]"),
        istio(
            "EnvoyFilter",
            "istio-system/a",
            f"configPatches: [{{applyTo: HTTP_FILTER, patch: {{operation: ADD, value: {authorizer}}}}}]",
        ),
        services=services,
    )
    snapshot = assignment(found)
    assert set(hosts(snapshot)) == {"shop/web", "shop/cart", "shop/db"}
    assert clustered(snapshot, ENDPOINT) == {*SERVICES, "shop/db", "data/db", "auth/check"}
    assert [name for name in snapshot.of(LISTENER) if "543" in name] == [
        name for name in assignment(found, "us").of(LISTENER) if "5432" in name
    ]


def test_public_hosts_stay_wherever_clients_may_arrive(base):
    services = [
        service_document(
            "a/standby", ["a.test.org"], spec={"routing": {"strategy": "failover", "order": ["us", "eu"]}}
        ),
        service_document("b/wide", ["*.example.com"]),
        service_document("c/under", ["c.example.com"]),
        service_document("d/away", ["d.example.org"]),
    ]
    spec = "hosts: [own.example.net], gateways: [a], http: [{route: [{destination: {host: api}}]}]"
    found = fleet(base, eu(namespaces=["b"]), istio("VirtualService", "pay/a", spec), services=services)
    snapshot = assignment(found)
    assert set(hosts(snapshot, "public")) == {"a/standby", "b/wide", "c/under", "own.example.net"}
    assert set(hosts(snapshot)) == {"b/wide"}


def timeout(namespace, seconds):
    route = f"{{timeout: {seconds}s, route: [{{destination: {{host: api.pay}}}}]}}"
    return istio("VirtualService", f"{namespace}/a", f"hosts: [api.pay], exportTo: [.], http: [{route}]")


@pytest.mark.parametrize(("callers", "seconds"), [(None, 1), (["hr"], 1), (["shop"], 2), (["pay"], 10)])
def test_callers_get_the_virtual_service_that_is_exported_to_them(base, callers, seconds):
    found = fleet(base, eu(callerNamespaces=callers), timeout("hr", 1), timeout("shop", 2))
    assert [
        each for each in analyze(list(found.world().documents.values())) if each.severity == "error"
    ] == []
    snapshot = assignment(found)
    assert hosts(snapshot)["pay/api"].routes[-1].route.timeout.seconds == seconds


@pytest.mark.parametrize(
    ("callers", "tls", "applies"),
    [(["pay"], "", True), (["hr"], "", False), (["hr"], "tls: {mode: SIMPLE}", True)],
)
def test_a_hidden_destination_rule_keeps_its_subsets_its_tls_and_its_ingress(base, callers, tls, applies):
    policy = f"trafficPolicy: {{connectionPool: {{tcp: {{connectTimeout: 7s}}}}, {tls}}}"
    rule = istio("DestinationRule", "pay/a", f"host: api, exportTo: [.], subsets: [{{name: v1}}], {policy}")
    clusters = assignment(fleet(base, eu(callerNamespaces=callers), rule, exported=["pay/api"])).of(CLUSTER)
    assert [
        Cluster.FromString(clusters[f"pay/api|{end}"].body).connect_timeout.seconds == 7
        for end in ("egress", "v1|egress", "local")
    ] == [applies, applies, True]


def test_a_rollout_splits_the_traffic_of_a_scoped_cluster(base):
    rule = istio("DestinationRule", "pay/a", "host: api, subsets: [{name: v1}, {name: v2}]")
    for extra in ((), (timeout("hr", 1),)):
        found = fleet(base, eu(namespaces=["pay"], callerNamespaces=["pay"]), rule, *extra)
        world, plan, edition, built = found.world(), found.plan(), None, None
        for weight in (10, 30):
            split = SubsetSplit(old="v1", new="v2", weights={"eu": weight})
            service = type(plan.services["pay/api"])(hosts=(), routes=(), subset_split=split)
            step = type(plan)(position=plan.position, plan_time=0, services={"pay/api": service})
            edition = prepare_translation(world, step, edition)
            built = assemble_assignment(edition, "eu", built)
            route = hosts(built.snapshot)["pay/api"].routes[-1].route
            assert [each.weight.value for each in route.weighted_clusters.clusters] == [100 - weight, weight]


def test_incremental_builds_equal_fresh_ones_as_scopes_and_exports_change(base):
    narrow, callers = eu(namespaces=["shop"]), eu(callerNamespaces=["shop"])
    steps = [
        fleet(base),
        fleet(base, narrow),
        fleet(base, narrow, exported=["pay/api"]),
        fleet(base, callers, timeout("hr", 1), timeout("shop", 2)),
        fleet(base, callers, timeout("hr", 1), timeout("shop", 3), exported=["pay/api"]),
        fleet(base, callers, sidecar("shop/a", "hr/*")),
        fleet(base),
    ]
    edition = built = None
    for step in (*steps, *reversed(steps)):
        edition = prepare_translation(step.world(), step.plan(), edition)
        built = assemble_assignment(edition, "eu", built)
        assert built.snapshot.resources == assignment(step).resources
    assert set(hosts(assignment(steps[2]), "ingress")) == {"pay/api"} <= set(hosts(assignment(steps[2])))


@pytest.mark.parametrize(
    ("policies", "reason"),
    [
        ([eu(namespaces=["shop"])], "imports.namespaces"),
        ([eu(callerNamespaces=["hr"]), sidecar("hr/a", "./*")], "no Sidecar of its possible callers in eu"),
    ],
)
def test_explain_and_analyze_say_why_a_cluster_cannot_call_a_service(base, policies, reason):
    world = fleet(base, *policies).world()
    lines = [
        each for each in explain_service(world, compute_plan(world)[0], "pay/api") if each.step == "scope"
    ]
    assert [(each.source, reason in each.text) for each in lines] == [
        (str(Source(SourceKind.CLUSTER, "eu")), True)
    ]
    (finding,) = [each for each in analyze(list(world.documents.values())) if each.rule == "scoping"]
    assert (finding.document, "pay/api" in finding.message, reason in finding.message) == (
        "Cluster/eu",
        True,
        True,
    )


def test_analyze_reports_scoping_without_effect(base):
    def warnings(*policies):
        found = analyze(list(fleet(base, *policies).world().documents.values()))
        return {
            (each.document, each.path)
            for each in found
            if (each.rule, each.severity) == ("scoping", "warning")
        }

    policies = (sidecar("hr/a", "./*"), timeout("hr", 1))
    assert warnings(*policies) == {("Sidecar/hr/a", "spec.egress"), ("VirtualService/hr/a", "spec.exportTo")}
    assert warnings(eu(callerNamespaces=["hr"]), *policies) == set()
    inbound = istio("Sidecar", "hr/in", "workloadSelector: {labels: {app: a}}")
    assert warnings(eu(callerNamespaces=["hr"]), inbound) == set()
    for default in ("hr/a", "istio-system/a"):
        found = warnings(eu(callerNamespaces=["hr"]), sidecar(default, "./*"), inbound)
        assert found == {("Sidecar/hr/in", "spec.egress")}
    assert warnings(eu(callerNamespaces=["pay"]), sidecar("hr/a", "./*"), inbound) == set()
    assert warnings(eu(namespaces=["shpo"])) == {("Cluster/eu", "spec.imports.namespaces")}


@pytest.mark.parametrize("value", ["'.'", "[Shop]", "[1]", "{a: b}", "['a b']"])
def test_an_invalid_export_to_is_rejected(value):
    text = "apiVersion: networking.istio.io/v1\nkind: DestinationRule\nmetadata: {name: a}\n"
    documents, (finding,) = load_documents(f"{text}spec: {{host: web, exportTo: {value}}}")
    assert (documents, finding.severity, finding.path.removesuffix("[0]")) == ([], "error", "spec.exportTo")


@pytest.mark.parametrize(
    ("spec", "message"),
    [
        ("egress: [{hosts: [web.shop.global]}]", "is not namespace/host"),
        ("egress: [{hosts: ['shop/a*b']}]", "is not namespace/host"),
        (
            "ingress: [{port: {number: 80}, defaultEndpoint: '10.0.0.1:80'}]",
            "is not an address of the workload",
        ),
        ("ingress: [{port: {number: 80}, defaultEndpoint: '127.0.0.1:70000'}]", "is not an address"),
        ("ingress: [{port: {number: 80}}, {port: {number: 80}}]", "80 is listed twice"),
    ],
)
def test_an_invalid_sidecar_is_rejected(spec, message):
    text = f"apiVersion: networking.istio.io/v1\nkind: Sidecar\nmetadata: {{name: a}}\nspec: {{{spec}}}"
    documents, (finding,) = load_documents(text)
    assert (documents, message in finding.message) == ([], True)


@pytest.mark.parametrize(
    ("head", "action", "warns"),
    [
        ("hosts: ['*.a.test']", "", False),
        ("hosts: [web]", "", True),
        ("hosts: ['*.a.test'], gateways: [mesh, public]", "", True),
        ("hosts: ['*.a.test']", "mirror: {host: '*.a.test'}", True),
    ],
)
def test_only_its_own_egress_routes_reach_a_wildcard_host(base, head, action, warns):
    entry = istio("ServiceEntry", "shop/a", f"hosts: ['*.a.test'], {PORT.replace('DNS', 'DYNAMIC_DNS')}")
    route = f"{{route: [{{destination: {{host: '*.a.test'}}}}], {action}}}"
    found = fleet(base, entry, istio("VirtualService", "shop/a", f"{head}, http: [{route}]"))
    findings = analyze(list(found.world().documents.values()))
    assert [each for each in findings if each.severity == "error"] == []
    assert any("wildcard" in each.rule for each in findings) is warns
    snapshot = assignment(found)
    for host in (hosts(snapshot)["shop/web"], *hosts(snapshot, "public").values()):
        assert "*.a.test|" not in str(host)
    assert "mirror" not in str(hosts(snapshot)["shop/*.a.test"])
