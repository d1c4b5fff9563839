# SPDX-License-Identifier: Apache-2.0
"""Services with `singleActive: leader`, from a change of resources to the plan and its incidents."""

import pytest
from msgspec.structs import replace
from pydantic import ValidationError

from gtm.control.writes.plan_change import prepare
from gtm.health.overlay import Overlay
from gtm.incidents.leader import leader_incidents
from gtm.incidents.single_active import single_active_incidents
from gtm.manager.outputs.local_answers import LocalCheckResults, narrow_plan
from gtm.manager.planning.cycle import Cycle, next_cycle
from gtm.model.document import GlobalService
from gtm.model.errors import ConfigError
from gtm.model.incident import IncidentSeverity
from gtm.model.override import Action
from gtm.model.report import FailingEndpoint, GatewayStatus
from gtm.model.single_active import ActiveRecord, GateReport
from gtm.routing.compute import compute_plan
from gtm.routing.explain import explain_service
from gtm.routing.inputs.fleet import fleet_inputs_of
from gtm.routing.local_plan import ServiceLocalCheckResults, plan_with_local_results
from gtm.routing.service_clusters import client_routes
from gtm.routing.single_active.following import leader_changes
from gtm.store import keys
from gtm.store.memory import MemoryStore
from gtm.xds.resources.single_active import update_decisions
from gtm.xds.translator.load_assignments import load_assignments
from gtm.xds.translator.translation_input import prepare_translation
from tests.support.fleet_records import WEB
from tests.support.gateway_world import drain
from tests.support.single_active_fleet import silent, with_reports
from tests.unit.routing.test_single_active import HEARTBEAT, Fleet


def service(mode="leader", routing=None, **spec):
    routing = {"singleActive": mode} | (routing or {})
    spec = {"ports": [{"name": "db", "port": 5432, "protocol": "TCP"}], "routing": routing} | spec
    return GlobalService.model_validate({"metadata": {"namespace": "shop", "name": "web"}, "spec": spec})


def planned(world):
    return compute_plan(world)[0].services[str(WEB)]


def candidates(world):
    return [candidate.cluster for candidate in planned(world).active.candidates]


def answered(plan):
    return {name for route in client_routes(plan.routes) for name in route.weights}


def incidents(world):
    plan = compute_plan(world)[0]
    return [*leader_incidents(world, plan), *single_active_incidents(world, plan, is_etcd_connected=True)]


@pytest.fixture
async def fleet():
    fleet = await Fleet(MemoryStore()).join()
    for name in ("eu", "us"):
        await fleet.put(keys.heartbeat(name), HEARTBEAT)
    await fleet.report(us=0)
    await fleet.apply(service())
    return fleet


@pytest.mark.parametrize(
    "spec",
    [
        {"group": "data"},
        {"headless": True},
        {"ports": [{"name": "web", "port": 80}]},
        {"ports": [{"name": "tls", "port": 443, "protocol": "TLS"}]},
        {"targets": [{"cluster": "eu", "address": "192.0.2.1"}]},
        {"healthCheck": {"protocol": "ICMP"}},
        {"healthCheck": {"protocol": "HTTPS", "tls": {"minValidity": "7d"}}},
        {"healthCheck": {"headers": [{"name": "token", "valueFile": "token"}]}},
    ],
)
def test_unsupported_settings_are_rejected_with_the_alternative(spec):
    with pytest.raises(ValidationError, match="use singleActive: healthCheck"):
        service(**spec)


@pytest.mark.parametrize("cause", ["may not enforce it: us", "bootstrap", "Prometheus"])
async def test_a_change_from_another_mode_needs_support_in_the_whole_fleet(fleet, cause):
    await fleet.apply(service("healthCheck"))
    if cause == "bootstrap":
        await fleet.put(keys.gateway_status("us", "gw"), GatewayStatus(connected=True, old_bootstrap=True))
    elif cause == "Prometheus":
        report = replace(fleet.world.services[WEB]["us"], unsupported_check="a Prometheus probe")
        await fleet.put(keys.service_report("us", WEB), report)
    else:
        await fleet.put(keys.heartbeat("us"), replace(HEARTBEAT, version="0.7.0"))
    with pytest.raises(ConfigError, match=cause):
        await fleet.apply(service())


async def test_a_mode_change_needs_every_agent(fleet):
    assert not prepare(fleet.world, [service("manual")]).failed_checks
    assert "stay in mode leader" in prepare(silent(fleet.world, "us"), [service("manual")]).failed_checks[0]


async def test_two_leaders_keep_the_preference_and_raise_a_critical_incident(fleet):
    await fleet.report(eu=0, us=1)
    await fleet.follow()
    assert incidents(fleet.world) == []
    await fleet.report(eu=1)
    await fleet.follow()
    assert candidates(fleet.world) == ["us", "eu"]
    (incident,) = incidents(fleet.world)
    assert (incident.kind, incident.severity) == ("several-leaders", IncidentSeverity.CRITICAL)
    assert "prefer us" in incident.reaction


@pytest.mark.parametrize(("mode", "moves"), [("leader", ["us"]), ("healthCheck", [])])
async def test_a_silent_agent_blocks_the_record_only_with_health_check(fleet, mode, moves):
    await fleet.apply(service(mode))
    await fleet.report(us=1)
    assert [change.cluster for change in leader_changes(fleet_inputs_of(silent(fleet.world, "eu")))] == moves


async def test_a_record_from_before_a_takeover_needs_no_operator(fleet):
    await fleet.put(keys.active(WEB), ActiveRecord(cluster="eu", change_id="old", lineage_id="another"))
    assert (candidates(fleet.world), incidents(fleet.world)) == (["eu", "us"], [])
    await fleet.follow()
    assert fleet.world.active[WEB].lineage_id == fleet.world.lineage.origin_id


async def test_a_forced_down_leader_is_not_used_and_the_incident_names_the_command(fleet):
    await fleet.put(keys.override("down"), replace(drain("eu", step=1), action=Action.FORCE_DOWN))
    assert (candidates(fleet.world), answered(planned(fleet.world))) == (["us"], {"us"})
    (incident,) = incidents(fleet.world)
    assert "gtm override clear eu force-down" in incident.next_step


async def test_a_leader_behind_a_silent_agent_stays_reachable(fleet):
    await fleet.apply(service(routing={"allDown": "noData"}))
    await fleet.report(eu=0)
    world = silent(fleet.world, "us")
    assert (candidates(world), answered(planned(world))) == (["eu", "us"], {"eu"})
    (incident,) = incidents(world)
    assert "no agent reports from us" in incident.summary


async def test_a_dns_node_without_a_quorum_answers_with_the_gateways_that_it_reaches(fleet):
    gateways = {name: frozenset(report.served.public) for name, report in fleet.world.services[WEB].items()}
    results = ServiceLocalCheckResults(
        failed_gateways_by_cluster={"eu": gateways["eu"]},
        passed_gateways_by_cluster={"us": gateways["us"]},
        is_store_reachable=False,
    )
    assert answered(plan_with_local_results(fleet_inputs_of(fleet.world), WEB, results)) == {"us"}


async def test_a_dns_node_without_etcd_leaves_a_gateway_that_passes_only_at_a_new_address(fleet):
    moved = tuple(replace(each, addresses=("192.0.2.99",)) for each in fleet.world.profiles["eu"].gateways)
    results = LocalCheckResults(connected=False, overlay=Overlay(gateways={"eu": moved}))
    assert answered(planned(fleet.world)) == {"eu"}
    assert answered(narrow_plan(next_cycle(Cycle(), fleet.world), results)[0].services[str(WEB)]) == {"us"}


@pytest.mark.parametrize(
    ("fields", "kind"),
    [
        ({"unsupported_check": "an ICMP check"}, "leader-check-unsupported"),
        ({"gate": GateReport(is_open=True, unconfirmed=("gw",), reason="gw fails")}, "active-closed"),
    ],
)
async def test_gateways_that_cannot_check_the_leader_raise_an_incident(fleet, fields, kind):
    assert [incident.kind for incident in incidents(with_reports(fleet.world, "eu", [WEB], **fields))] == [
        kind
    ]


async def test_a_cluster_keeps_its_own_leader_while_the_store_lacks_its_report(fleet):
    world = fleet.world.evolve(services=fleet.world.services.delete(WEB))
    assignments = load_assignments(prepare_translation(world, compute_plan(world)[0]), "eu", None, {})
    assert [entry.cluster for entry in update_decisions({}, {}, assignments)[WEB].active.candidates] == ["eu"]


@pytest.mark.parametrize("mode", ["manual", "healthCheck"])
async def test_a_health_check_that_an_agent_cannot_run_fails_a_safety_check(fleet, mode):
    checked = service(mode, healthCheck={"port": 8008, "path": "/primary"})
    assert not prepare(fleet.world, [checked]).failed_checks
    report = replace(
        fleet.world.services[WEB]["us"], unsupported_check="endpoints without a valid health check"
    )
    await fleet.put(keys.service_report("us", WEB), report)
    assert "gtm.internal/health-check" in str(prepare(fleet.world, [checked]).failed_checks)
    await fleet.put(keys.document(checked.key), checked)
    assert not prepare(fleet.world, [checked]).failed_checks


async def test_a_dead_leader_is_one_incident_and_explain_shows_the_failed_check(fleet):
    await fleet.report(eu=0)
    failed = FailingEndpoint(address="192.0.2.1", port=5432, reason="connect refused")
    world = with_reports(fleet.world, "eu", [WEB], failing=(failed,), gate=GateReport())
    text = " ".join(line.text for line in explain_service(world, compute_plan(world)[0], WEB))
    assert [incident.kind for incident in incidents(world)] == ["no-leader"]
    assert "192.0.2.1 port 5432 is unhealthy: connect refused" in text
    assert "gateways are closed" not in text
