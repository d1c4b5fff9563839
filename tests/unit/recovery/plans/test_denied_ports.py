# SPDX-License-Identifier: Apache-2.0
"""A plan is not ready while policies close a port to every caller, even on purpose."""

import pytest
from msgspec.structs import replace
from rich.console import Console

from gtm.cli.commands.recovery.status import _print_plan
from gtm.control.writes.switchover import _plan
from gtm.incidents.compute import compute_incidents
from gtm.installer.incident_baseline import FleetIncidentStatus, PreUpgradeIncidents, new_incident_summaries
from gtm.model.recovery_run import RecoveryState, RecoveryStep
from gtm.policy.analysis.denied_ports import denied_ports
from gtm.recovery.plans.readiness.evaluate import fleet_readiness
from gtm.recovery.plans.readiness.sites import recovery_status
from gtm.recovery.plans.run.safety_checks import check_run
from gtm.recovery.plans.run.transition import Evidence
from gtm.recovery.switchover.messages import SwitchoverRequest
from gtm.recovery.switchover.observation import observe_groups
from gtm.routing.simulation.scenarios import settle_and_plan
from gtm.store import keys
from gtm.store.fold import restore_world
from tests.support import standby_fleet
from tests.support.lockouts import GET, ORDERS, database, identity, policy, with_manifests, with_sidecars
from tests.support.pki import make_pki
from tests.support.single_active_fleet import DB, failing

SINGLE_ACTIVE = "group: data, routing: {singleActive: manual}"
MIGRATION = "{apiVersion: gtm.internal/v1alpha1, kind: WorkloadIdentity, metadata: {name: a}, spec: {}}"
DENY_ALL = policy("{}", action="DENY")


def port(number):
    return f"{{to: [{{operation: {{ports: ['{number}']}}}}]}}"


def principal(name):
    return f"{{from: [{{source: {{principals: ['{name}']}}}}]}}"


def state(*manifests):
    return standby_fleet.checked(with_manifests(standby_fleet.fleet(), database(SINGLE_ACTIVE), *manifests))


def status(world):
    world, result = settle_and_plan(None, world)
    report = recovery_status(world, result.plan)
    return report.plans[0], next(site for site in report.sites if site.site == "eu")


@pytest.mark.parametrize("protocol", ["TCP", "TLS", "HTTP"])
@pytest.mark.parametrize(("name", "spec"), [("db", SINGLE_ACTIVE), ("web", "")], ids=["database", "moved"])
@pytest.mark.parametrize(
    "closing",
    [
        DENY_ALL,
        policy(port(5432), action="DENY"),
        policy(),
        policy(port(80)),
        policy(principal("typo.test/ns/shop/sa/orders")),
        policy(principal("cluster.local/ns/shop/orders")),
        policy("{to: [{operation: {paths: ['/*']}}]}", action="DENY"),
    ],
    ids=["deny all", "deny port", "no rules", "other port", "unknown domain", "malformed path", "wildcard"],
)
def test_a_closed_port_makes_the_plan_and_the_site_not_ready(protocol, name, spec, closing):
    service = database(spec, name=name, protocol=protocol)
    plan, site = status(state(service, closing.replace("app: db", f"app: {name}")))
    assert (plan.state, site.state) == ("not-ready", "not-ready")
    (reason,) = plan.reasons
    assert reason.startswith("AuthorizationPolicy/shop/db")
    assert f"closes shop/{name}:5432" in reason


@pytest.mark.parametrize(
    "manifests",
    [
        [policy(port(5432))],
        [policy(port(80), action="DENY")],
        [policy(action="DENY")],
        [policy(ORDERS), MIGRATION],
        [
            policy(principal("cluster.local/ns/shop/sa/orders"), principal("typo.test/ns/shop/sa/orders")),
            MIGRATION,
        ],
        [policy(principal("typo.test/ns/shop/sa/orders"), action="DENY")],
        [policy(), policy(port(5432), name="other")],
        [policy("{}", action="AUDIT")],
        [DENY_ALL.replace("name: db}", "name: db, annotations: {istio.io/dry-run: 'true'}}")],
        [DENY_ALL.replace("app: db", "app: other")],
        [DENY_ALL, database(f"{SINGLE_ACTIVE}, mode: observe")],
        [policy(GET), database(SINGLE_ACTIVE, protocol="HTTP")],
        [policy(GET, action="DENY"), database(SINGLE_ACTIVE, protocol="HTTP")],
    ],
)
def test_a_port_that_some_caller_can_use_stays_ready(manifests):
    plan, site = status(state(*manifests))
    assert (plan.reasons, plan.warnings, site.state) == ((), (), "ready")


def test_a_port_for_workloads_is_closed_without_a_workload_identity():
    assert denied_ports(state(policy(ORDERS)), ["shop/db"], "us")


def test_a_gateway_principal_counts_only_if_the_gateway_exists():
    domain = state().clusters()["eu"].spec.trust_domain
    assert not denied_ports(state(policy(principal(f"{domain}/gtm/gateway/eu"))), ["shop/db"], "us")
    assert denied_ports(state(policy(principal(f"{domain}/gtm/gateway/gone"))), ["shop/db"], "us")


def test_under_enforcement_a_port_is_closed_if_it_denies_every_gateway(tmp_path):
    base = identity(make_pki(tmp_path, ["eu"])), policy(ORDERS)
    assert not status(state(*base))[0].reasons
    gateways = principal("*/gtm/gateway/eu"), principal("*/gtm/gateway/us")
    (reason,) = status(state(*base, policy(*gateways, action="DENY", name="no")))[0].reasons
    assert "AuthorizationPolicy/shop/no" in reason


def test_a_port_is_open_where_clients_bypass_the_gateways_and_sidecars():
    targets = "hosts: [db.example.com], targets: [{cluster: us, address: 192.0.2.1}]"
    world = with_manifests(standby_fleet.fleet(), database(targets), DENY_ALL)
    assert (len(denied_ports(world, ["shop/db"], "eu")), denied_ports(world, ["shop/db"], "us")) == (1, [])

    world = state(DENY_ALL)
    gateways = tuple(replace(gateway, connect_only=True) for gateway in world.profiles["us"].gateways)
    world = restore_world(world, {keys.profile("us"): replace(world.profiles["us"], gateways=gateways)})
    assert not denied_ports(world, ["shop/db"], "us")
    assert denied_ports(with_sidecars(world, DB, ["us"]), ["shop/db"], "us")


def test_one_closed_port_of_several_names_only_the_policy_that_closes_it():
    service = database(SINGLE_ACTIVE).replace("ports: [", "ports: [{name: metrics, port: 9187}, ")
    plan, _ = status(state(service, policy("{}"), policy(port(9187), action="DENY", name="metrics")))
    assert plan.reasons == ("AuthorizationPolicy/shop/metrics closes shop/db:9187 to every caller",)


def test_a_health_change_reuses_the_result():
    world = state(DENY_ALL)
    (first,), (second,) = (denied_ports(each, ["shop/db"], "us") for each in (world, failing(world, "eu")))
    assert first is second


def test_a_run_warns_but_is_not_rejected():
    def check(*manifests):
        world, result = settle_and_plan(None, state(*manifests))
        steps = (RecoveryStep(action="open", cluster="us", services=("shop/db",)),)
        (run,) = standby_fleet.run(RecoveryState.RUNNING, steps=steps).values()
        evidence = Evidence(world=world, routing=result.plan, now=world.clock, nonce="1")
        return check_run(run, evidence, {}, is_new=True)

    assert check(DENY_ALL) == (
        check()[0],
        ["AuthorizationPolicy/shop/db closes shop/db:5432 to every caller"],
    )


@pytest.mark.parametrize(("result", "stops"), [(standby_fleet.PASSED, False), (standby_fleet.FAILED, True)])
def test_the_plan_is_reported_but_only_another_reason_stops_an_upgrade(result, stops):
    world = standby_fleet.checked(standby_fleet.after(state(DENY_ALL), 600), result)
    found = compute_incidents(world, settle_and_plan(None, world)[1].plan)
    (incident,) = (each for each in found if each.kind in ("port-closed", "recovery-not-ready"))
    assert incident.kind == "recovery-not-ready"
    after = FleetIncidentStatus(incidents=(incident,))
    assert bool(new_incident_summaries(after, PreUpgradeIncidents())) is stops


@pytest.mark.parametrize("closing", [DENY_ALL, policy(GET)])
def test_the_status_prints_a_closed_port_once(closing):
    world = state(closing)
    plan, console = fleet_readiness(world)[standby_fleet.SHOP], Console(width=500, record=True)
    _print_plan(plan, console)
    assert console.export_text().count("closes shop/db:5432") == 1
    assert "".join(status(world)[1].reasons).count("closes shop/db:5432") == 1
    assert "closes shop/db:5432" in plan.warnings[0]


async def test_a_switchover_warns_but_is_not_rejected():
    world = state(DENY_ALL)
    (group,) = observe_groups(world)
    plan = await _plan(None, world, group, SwitchoverRequest(run_id="1", to="us", force=True, reason="test"))
    assert "AuthorizationPolicy/shop/db closes shop/db:5432 to every caller" in plan.warnings
    assert not plan.refused
