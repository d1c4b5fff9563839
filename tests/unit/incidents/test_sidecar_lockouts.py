# SPDX-License-Identifier: Apache-2.0
"""A port that its server's sidecar closes is reported, but only in the clusters that have such a sidecar."""

import pytest
from msgspec.structs import replace

from gtm.incidents.compute import compute_incidents
from gtm.incidents.facts import LocalProcessHealth
from gtm.installer.incident_baseline import FleetIncidentStatus, incident_baseline, new_incident_summaries
from gtm.model.readiness import Readiness
from gtm.policy.analysis.lockouts import served_lockouts
from gtm.policy.analysis.rules import analyze
from gtm.recovery.plans.readiness.evaluate import fleet_readiness
from gtm.recovery.switchover.messages import SwitchoverRequest
from gtm.recovery.switchover.observation import observe_groups
from gtm.recovery.switchover.preview import preview
from gtm.routing.simulation.scenarios import settle_and_plan
from tests.support import standby_fleet
from tests.support.lockouts import (
    ORDERS,
    STRICT,
    database,
    identity,
    policy,
    tls_mode,
    with_manifests,
    with_sidecars,
)
from tests.support.pki import make_pki
from tests.support.single_active_fleet import DB

MANUAL = "group: data, routing: {singleActive: manual}"
SIDECAR = """{apiVersion: networking.istio.io/v1, kind: Sidecar, metadata: {namespace: shop, name: db},
spec: {ingress: [{port: {number: 5432, name: main, protocol: TCP}, defaultEndpoint: '127.0.0.1:15432'}]}}"""


@pytest.fixture(scope="module")
def pki(tmp_path_factory):
    return make_pki(tmp_path_factory.mktemp("pki"), ["eu"])


@pytest.fixture
def state(pki):
    def build(*manifests, injected=("eu", "us"), **ports):
        settings = identity(pki, enforce=False)
        world = with_manifests(standby_fleet.fleet(), database(MANUAL), settings, *manifests)
        return with_sidecars(world, DB, injected, **ports)

    return build


def summaries(world):
    world, result = settle_and_plan(None, world)
    found = compute_incidents(world, result.plan, LocalProcessHealth())
    return [incident.summary for incident in found if incident.kind == "port-closed"]


@pytest.mark.parametrize(
    ("manifests", "culprit"),
    [
        ([STRICT], "PeerAuthentication/shop/default"),
        ([policy(name="a"), policy(ORDERS), policy(name="z")], "AuthorizationPolicy/shop/db"),
        ([STRICT, policy(ORDERS), tls_mode("ISTIO_MUTUAL")], "AuthorizationPolicy/shop/db"),
        ([STRICT, tls_mode("ISTIO_MUTUAL"), database(MANUAL, protocol="TLS")], "PeerAuthentication/"),
    ],
)
def test_the_incident_and_analysis_name_the_policy(state, manifests, culprit):
    world = state(*manifests, injected=["us"])
    (summary,) = summaries(world)
    assert summary.startswith(culprit)
    assert "closes shop/db:5432 in us, because" in summary
    assert "enforce: true" in summary
    (finding,) = [each for each in analyze(list(world.documents.values())) if "closes" in each.message]
    assert (finding.severity, finding.document.startswith(culprit)) == ("warning", True)
    assert not summaries(state(*manifests, injected=[]))


def test_an_intended_state_is_no_incident(state, pki):
    for manifest in (policy(), identity(pki), identity(enforce=False), database("mode: observe")):
        assert not summaries(state(STRICT, manifest))


def test_sidecars_without_a_mesh_enforce_nothing(state, pki):
    (lockout,) = served_lockouts(state(STRICT, identity(pki, enforce=False, clusters=["us"])))
    assert lockout.clusters == ("us",)


def test_only_the_intercepted_port_is_closed(state):
    assert not summaries(state(STRICT, ports=(80, 5432), intercepted=(80,)))
    assert summaries(state(STRICT, ports=(80, 5432), intercepted=(5432,)))
    assert summaries(state(STRICT, ports=(6432,), intercepted=(6432,)))
    second = database(MANUAL).replace("ports: [", "ports: [{name: web, port: 80, protocol: HTTP}, ")
    assert not summaries(state(STRICT, second, ports=(80,), intercepted=(80,)))


def test_a_sidecar_resource_with_mutual_tls_declares_a_sidecar_in_every_cluster(state, pki):
    declared = SIDECAR, tls_mode("ISTIO_MUTUAL"), policy(ORDERS)
    (summary,) = summaries(state(*declared, injected=[]))
    assert "closes shop/db:5432, because" in summary
    assert not summaries(state(*declared, identity(pki), injected=[]))
    assert not summaries(state(SIDECAR, policy(ORDERS), injected=[]))


@pytest.mark.parametrize(
    ("injected", "force", "is_rejected"),
    [(["us"], False, True), (["us"], True, False), (["eu"], False, False), (["eu", "us"], False, False)],
)
def test_a_switchover_is_rejected_only_if_it_would_cause_the_lockout(state, injected, force, is_rejected):
    (group,) = observe_groups(state(STRICT, injected=injected), DB)
    request = SwitchoverRequest(run_id="1", to="us", has_command=True, force=force, reason="test")
    assert ["closes shop/db:5432" in text for text in preview(group, request).refused] == [True] * is_rejected


@pytest.mark.parametrize(("injected", "expected"), [("us", Readiness.NOT_READY), ("eu", Readiness.READY)])
def test_a_standby_that_rejects_the_gateways_is_not_ready(state, injected, expected):
    (plan,) = fleet_readiness(standby_fleet.checked(state(STRICT, injected=[injected]))).values()
    assert plan.state is expected


def test_a_standby_that_was_already_closed_stops_no_upgrade(state):
    def status(world):
        ((key, record),) = world.readiness.items()
        long_unready = replace(record, unready_since=world.clock - 600)
        world = world.evolve(readiness=world.readiness.set(key, long_unready))
        found = compute_incidents(world, settle_and_plan(None, world)[1].plan, LocalProcessHealth())
        return FleetIncidentStatus(incidents=tuple(found))

    # Older agents report no sidecars.
    baseline = incident_baseline(status(standby_fleet.checked(state(STRICT, injected=[]))))
    upgraded = standby_fleet.checked(state(STRICT))
    assert not new_incident_summaries(status(upgraded), baseline)
    without_hooks = upgraded.evolve(hook_inventories=upgraded.hook_inventories.delete("us"))
    assert new_incident_summaries(status(without_hooks), baseline)


@pytest.mark.parametrize("is_routed", [False, True])
@pytest.mark.parametrize("modes", [("DISABLE", "ISTIO_MUTUAL"), ("ISTIO_MUTUAL", "DISABLE")])
def test_a_subsets_tls_mode_counts_only_if_a_route_uses_it(state, pki, modes, is_routed):
    subset = f"subsets: [{{name: a, labels: {{a: b}}, trafficPolicy: {{tls: {{mode: {modes[1]}}}}}}}], host:"
    route = """{apiVersion: networking.istio.io/v1, kind: VirtualService,
    metadata: {namespace: shop, name: r},
    spec: {hosts: [db], tcp: [{route: [{destination: {host: db, subset: a}}]}]}}"""
    world = state(identity(pki), STRICT, tls_mode(modes[0]).replace("host:", subset), *[route] * is_routed)
    assert bool(summaries(world)) == (modes[is_routed] == "DISABLE")


def test_the_fix_names_the_rule_and_is_safe_for_servers_without_a_sidecar(state, pki):
    (lockout,) = served_lockouts(state(identity(pki), STRICT, tls_mode("DISABLE"), injected=["us"]))
    assert lockout.cause.fix.startswith("remove the TLS mode from DestinationRule/shop/db if it is DISABLE;")


def test_a_lockout_never_blocks_a_move_from_a_fenced_cluster(state):
    (group,) = observe_groups(state(STRICT, injected=["us"]), DB)
    request = SwitchoverRequest(run_id="1", to="us", has_command=True, fenced=("eu",), reason="test")
    assert not preview(group, request).refused


def test_without_enforcement_analysis_warns_that_remote_callers_are_rejected(state, pki):
    def warns(*manifests):
        return "from other clusters" in "".join(map(str, analyze(list(state(*manifests).documents.values()))))

    assert warns(policy(ORDERS))
    assert not any([warns(STRICT), warns(policy(ORDERS, "{}")), warns(policy(ORDERS), identity(pki))])
