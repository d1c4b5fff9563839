# SPDX-License-Identifier: Apache-2.0
"""Documents against what clusters report: what is an error, and that nothing unknown is one."""

import pytest

from gtm.api.handlers.analyze import FindingRow, analysis_of
from gtm.control.diagnostics import reported_state
from gtm.control.writes.plan_change import with_changes_applied
from gtm.model.ids import ServiceKey
from gtm.model.persistent_map import Map
from gtm.model.report import GatewayStatus, LocalityHealth, Nack, ServicePort, ServiceReport
from gtm.model.world import World
from gtm.policy.finding import describe_rules
from gtm.policy.load import load_documents
from gtm.xds.resource import CLUSTER
from tests.support.istio_records import envoy_filter, service_entry
from tests.support.records import heartbeat

SERVICE = """---
apiVersion: gtm.internal/v1alpha1
kind: GlobalService
metadata: {name: web, namespace: shop}
spec:
  ports: [{name: http, port: 80}, {name: admin, port: 81}, {name: db, port: 5432, protocol: TCP}]
"""
SUBSETS = """---
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {name: web, namespace: shop}
spec:
  host: web
  subsets:
  - {name: v1, labels: {version: v1}}
  - {name: v2, labels: {version: v2}}
"""
V1, V2 = (f"destination: {{host: web, subset: {name}}}" for name in ("v1", "v2"))


def routes(spec: str) -> str:
    """A VirtualService for the service."""
    head = (
        "apiVersion: networking.istio.io/v1\nkind: VirtualService\nmetadata: {name: canary, namespace: shop}"
    )
    return f"---\n{head}\nspec: {{hosts: [web], {spec}}}\n"


CANARY = routes(f"http: [{{route: [{{{V2}}}]}}]")


def counted(ports: tuple[int, ...] = (80, 81, 5432), **healthy: int) -> ServiceReport:
    """A report with so many endpoints of each subset."""
    counts = {"": 2, "v1": 2, **healthy}
    return ServiceReport(
        localities=tuple(LocalityHealth(subset=name, total=n, healthy=n) for name, n in counts.items()),
        ports=tuple(ServicePort(name=f"p{port}", port=port) for port in ports),
    )


def _world(text: str = SERVICE + SUBSETS, **reports: ServiceReport) -> World:
    beats = Map({name: heartbeat() for name in reports})
    world = World(services=Map({ServiceKey("shop", "web"): Map(reports)}), heartbeats=beats)
    return with_changes_applied(world, load_documents(text)[0])


def _found(world: World, text: str | None = None, *, connected: bool = True) -> list[FindingRow]:
    findings = analysis_of(world, text, etcd_connected=connected).findings
    return [
        each for each in findings if each.rule in {*describe_rules(reported_state.RULES), "document-refused"}
    ]


def test_one_cluster_with_a_subset_or_a_port_is_enough_and_hosts_outside_need_none() -> None:
    world = _world(eu=counted((80,), v2=0), us=counted(v2=1))
    assert not _found(with_changes_applied(world, [service_entry()]), CANARY)


@pytest.mark.parametrize(
    ("text", "severity"),
    [
        (None, "warning"),
        (CANARY, "error"),
        (routes(f"tcp: [{{route: [{{{V2}}}]}}]"), "error"),
        (routes(f"http: [{{route: [{{{V1}, weight: 100}}, {{{V2}, weight: 0}}]}}]"), "warning"),
        (routes(f"http: [{{route: [{{{V1}}}], mirrors: [{{{V2}}}]}}]"), "warning"),
        (routes(f"http: [{{route: [{{{V1}}}]}}, {{route: [{{{V2}}}]}}]"), "warning"),
    ],
)
def test_an_empty_subset_is_an_error_only_where_traffic_goes(text: str | None, severity: str) -> None:
    (found,) = _found(_world(eu=counted(v2=0), us=counted(v2=0)), text)
    assert (found.severity, found.rule) == (severity, "subsets-without-endpoints")
    assert (found.document, found.path, found.line) == ("DestinationRule/shop/web", "spec.subsets[1]", None)
    assert "version=v2" in found.hint


@pytest.mark.parametrize("healthy", [0, 1])
@pytest.mark.parametrize(("old", "new"), [("v2", "v3"), ("version: v2", "version: two")])
def test_counts_say_nothing_of_a_new_subset_or_of_other_labels(healthy: int, old: str, new: str) -> None:
    (found,) = _found(_world(eu=counted(v2=healthy)), (SUBSETS + CANARY).replace(old, new))
    assert (found.severity, found.line) == ("info", 9)
    assert "are unknown" in found.message


def test_a_cluster_that_has_not_counted_yet_may_have_the_subset() -> None:
    (found,) = _found(_world(eu=counted(v2=0), us=counted()), CANARY)
    assert (found.severity, found.message.endswith("isn't counted in us")) == ("info", True)


def test_further_ports_need_endpoints_and_the_first_is_served_by_any_number() -> None:
    text = routes("http: [{route: [{destination: {host: web, port: {number: 81}}}]}]")
    assert [(each.severity, each.path) for each in _found(_world(SERVICE, eu=counted((8080,))), text)] == [
        ("error", "spec.ports[1].port"),
        ("warning", "spec.ports[2].port"),
        ("info", "spec.ports[0].port"),
    ]
    assert not _found(_world(SERVICE, eu=counted(())), text)


@pytest.mark.parametrize(
    ("text", "severity"),
    [(None, "warning"), (CANARY, "error"), (f"{SERVICE}  mode: observe\n{CANARY}", "warning")],
)
def test_a_service_that_nobody_exports_is_told_once(text: str | None, severity: str) -> None:
    assert [(each.severity, each.rule) for each in _found(_world(), text)] == [
        (severity, "services-unexported")
    ]


def test_a_refusal_is_told_once_of_its_document_and_not_held_against_its_mending() -> None:
    patch = envoy_filter()
    nack = Nack(type_url="x/Listener", message="no", since_s=1.0, documents=(str(patch.key),))
    nodes = Map({name: GatewayStatus(connected=name != "gone", nacks=(nack,)) for name in ("a", "b", "gone")})
    world = with_changes_applied(World(gateways=Map({"eu": nodes})), [patch])
    (found,) = _found(world)
    assert (found.severity, found.document) == ("error", str(patch.key))
    assert found.message == "is rejected by a of eu, b of eu: no"
    mended = patch.model_copy(update={"spec": patch.spec.model_copy(update={"priority": 77})})
    for document, severity in ((patch, "error"), (mended, "info")):
        findings = reported_state.reported_findings(
            world, with_changes_applied(world, [document]), etcd_connected=True
        )
        assert [each.severity for each in findings] == [severity]


def test_it_says_when_what_it_judges_is_old() -> None:
    world = _world(eu=counted(v2=1))
    (silent,), (cut_off,) = _found(world.evolve(heartbeats=Map())), _found(world, connected=False)
    assert "the agent is silent in eu" in silent.message
    assert "can't reach etcd" in cut_off.message


def test_of_a_document_that_cannot_be_read_the_stored_one_is_judged_without_a_line() -> None:
    found = _found(_world(eu=counted(v2=0)), SUBSETS.replace("host: web", "host: [1]"))
    assert [(each.rule, each.line) for each in found] == [
        ("document-refused", 6),
        ("subsets-without-endpoints", None),
    ]


TREATED = """  - {name: v3, labels: {version: v3}, trafficPolicy: {tls: {mode: SIMPLE, caCertificates: /ca}}}
  trafficPolicy: {tls: {mode: MUTUAL, caCertificates: /ca, clientCertificate: /own, privateKey: /key}}
"""


@pytest.mark.parametrize(
    ("names", "path"),
    [
        ("shop/web|egress shop/web|local shop/web|v3|local", "spec.trafficPolicy"),
        ("shop/web@81|v1|egress", "spec.trafficPolicy"),
        ("5432._.web.shop.tcp.gtm.internal|local", "spec.trafficPolicy"),
        ("shop/web|v3|local", "spec.subsets[2].trafficPolicy"),
        ("shop/other|local foreign|local", ""),
    ],
)
def test_a_refused_envoy_cluster_is_told_of_its_destination_rule(names: str, path: str) -> None:
    words = ", ".join(f"{name}: Invalid path: /ca" for name in names.split())
    nack = Nack(type_url=CLUSTER, message=f"Error adding/updating cluster(s) {words}", since_s=1.0)
    gateways = Map({"eu": Map({"a": GatewayStatus(connected=True, nacks=(nack,))})})
    world = _world(SERVICE + SUBSETS + TREATED, eu=counted(v2=1, v3=1)).evolve(gateways=gateways)
    (found,) = _found(world)
    assert (found.severity, found.path) == ("error", path)
    assert found.document == ("DestinationRule/shop/web" if path else "")
    assert ("previous settings stay in effect" in found.hint) == bool(path)
    assert [each.severity for each in _found(world, SUBSETS)] == ["info" if path else "error"]


@pytest.mark.parametrize("protocol", ["http", "tcp"])
@pytest.mark.parametrize(
    ("exporters", "weight", "warns"), [(["eu"], 100, True), (["eu"], 0, False), (["eu", "us"], 100, False)]
)
def test_a_route_to_a_service_in_fewer_clusters_gets_a_warning(protocol, exporters, weight, warns) -> None:
    world = _world(SERVICE + SERVICE.replace("name: web", "name: web-primary"), eu=counted(), us=counted())
    reports = Map({cluster: counted() for cluster in exporters})
    world = world.evolve(services=world.services.set(ServiceKey("shop", "web-primary"), reports))
    primary = f"{{destination: {{host: web-primary}}, weight: {weight}}}"
    own = f"{{destination: {{host: web}}, weight: {100 - weight}}}"
    findings = analysis_of(
        world, routes(f"{protocol}: [{{route: [{primary}, {own}]}}]"), etcd_connected=True
    ).findings
    hints = [finding.hint for finding in findings if finding.rule == "routes-to-fewer-clusters"]
    assert hints == ["export shop/web-primary in us too"] * warns
