# SPDX-License-Identifier: Apache-2.0
"""A single-active group has one incident for each problem, and none for a standby that responds."""

import pytest
from msgspec.structs import replace

from gtm.control.diagnostics.service_health import unhealthy_target_problems
from gtm.control.notify.conditions import FleetAlertConditions, track_conditions
from gtm.incidents.closed_without_etcd import state_without_etcd
from gtm.incidents.compute import compute_activity, compute_incidents
from gtm.incidents.facts import LocalProcessHealth, OutageChecks
from gtm.model.lineage import Takeover
from gtm.model.outage import ClusterChecks, GateState
from gtm.model.override import Action
from gtm.model.persistent_map import Map
from gtm.model.report import GatewayStatus
from gtm.model.signals import Signal
from gtm.model.single_active import ActiveRecord, GateReport, Switchover, SwitchoverStage
from gtm.recovery.switchover.advice import status_row
from gtm.recovery.switchover.observation import observe_groups
from gtm.routing.simulation.scenarios import settle_and_plan
from gtm.store import keys
from gtm.store.fold import restore_world
from tests.support import targets
from tests.support.single_active_fleet import DB, failing, fleet, silent, with_reports
from tests.unit.routing import worlds


def incidents(world, **facts):
    world, result = settle_and_plan(None, world)
    return {
        incident.kind: incident
        for incident in compute_incidents(world, result.plan, LocalProcessHealth(**facts))
    }


@pytest.mark.parametrize("mode", ["manual", "healthCheck"])
def test_a_replica_that_fails_the_leader_check_raises_nothing(mode):
    assert not incidents(failing(fleet(mode=mode), "us", "ap"))
    world = targets.fleet(
        targets.service({"singleActive": mode, "order": ["fra"]}, targets=targets.TARGETS[:3])
    )
    world = restore_world(world, {keys.active(targets.WEB): ActiveRecord(cluster="fra", change_id="1")})
    world, result = settle_and_plan(None, targets.voted(world, targets.results(targets.NYC)))
    assert not incidents(world)
    assert not unhealthy_target_problems(result.plan)
    assert not track_conditions(FleetAlertConditions(plan_time=0), world, result.plan).active


def test_a_failed_active_cluster_is_one_incident_even_if_it_is_forced_up():
    (override,) = worlds.override(Action.FORCE_UP, "eu").values()
    world = restore_world(failing(fleet(), "eu"), {keys.override("up"): override})
    (incident,) = incidents(world).values()
    assert (incident.kind, incident.severity) == ("active-down", "critical")
    assert "`gtm switchover shop/db --to us`" in incident.next_step


def test_the_advice_to_drain_names_the_services_that_would_stay():
    assert "not apply to shop/db, shop/queue" in incidents(silent(fleet(), "eu"))["agent-silent"].next_step


def test_a_switchover_is_activity_until_it_is_overdue():
    switchover = Switchover(target="us", stage=SwitchoverStage.CLOSED, run_id="1", updated_at=worlds.NOW)
    world = fleet(switchover=switchover)
    assert (incidents(world), [entry.kind for entry in compute_activity(world)]) == ({}, ["switchover"])
    world = world.evolve(clock=world.clock + 60)
    assert (list(incidents(world)), compute_activity(world)) == (["switchover-unfinished"], [])


def test_a_new_gateway_that_may_not_open_is_reported_while_another_is_open():
    gate = GateReport(change_id="first", is_open=True, unconfirmed=("gw",), reason="site us does not respond")
    world = with_reports(fleet(), "eu", gate=gate)
    incident = incidents(world)["active-closed"]
    assert "partly closed: site us does not respond" in incident.summary
    assert "`gtm switchover shop/db --to eu`" in incident.next_step
    assert status_row(*observe_groups(world)).state == "partly closed: site us does not respond"
    stopped = {keys.gateway_status("eu", "gw"): GatewayStatus(connected=False)}
    assert "active-closed" not in incidents(restore_world(world, stopped))


def test_failing_requests_do_not_blame_a_healthy_standby():
    signals = Map({DB: Map(eu=Signal(attempts=100, errors=50, window_s=5))})
    incident = incidents(fleet().evolve(signals=signals))["service-errors"]
    assert incident.reaction == "gtm shifts no traffic, because the service is single-active."
    assert "gtm drain" not in incident.next_step


def test_a_silent_agent_is_named_when_no_leader_is_seen():
    world = failing(fleet(mode="healthCheck"), "eu", "us", "ap")
    assert "election" in incidents(world)["no-leader"].next_step
    incident = incidents(silent(world, "us"))["no-leader"]
    assert "the agent of us is silent" in incident.summary
    assert "election" not in incident.next_step


def test_an_unconfirmed_record_is_critical_unless_its_cluster_is_known_to_serve():
    world = fleet(lineage_id="old")
    assert incidents(world)["active-unconfirmed"].severity == "warning"
    for broken in (with_reports(world, "eu", gate=GateReport()), silent(world, "eu"), failing(world, "eu")):
        assert incidents(broken)["active-unconfirmed"].severity == "critical"


def gate_state(*, passes=True, **report):
    return {str(DB): GateState(report=GateReport(change_id="first", **report), passes_check=passes)}


@pytest.mark.parametrize(
    ("mode", "states", "status", "primary"),
    [
        ("manual", {}, "unknown", ""),
        ("manual", {"eu": gate_state(is_open=True), "us": gate_state()}, "open", ""),
        ("manual", {"eu": gate_state(is_open=True, unconfirmed=("gw",))}, "not confirmed", ""),
        ("manual", {"eu": gate_state(reason="no quorum")}, "closed: no quorum", "eu"),
        ("manual", {"us": gate_state()}, "unknown", ""),
        ("manual", {"eu": gate_state(), "us": gate_state(is_open=True)}, "closed", ""),
        ("healthCheck", {"eu": gate_state(passes=False)}, "closed", ""),
        ("healthCheck", {"eu": gate_state(passes=False), "us": gate_state()}, "closed", "us"),
    ],
)
def test_without_etcd_the_agents_direct_reports_replace_the_stored_ones(mode, states, status, primary):
    world, facts = fleet(mode=mode), {"is_etcd_connected": False, "gate_states": states}
    assert state_without_etcd(*observe_groups(world), LocalProcessHealth(**facts)).startswith(status)
    incident = incidents(world, **facts).get("closed-without-etcd")
    assert bool(incident) == bool(primary)
    if incident:
        assert incident.severity == "critical"
        assert f"`gtm switchover shop/db --to {primary} --fenced ap --fenced " in incident.next_step
        superseded = incidents(world, **facts, superseded_by=Takeover(id="1", site="ap"))
        assert "gtm takeover" not in superseded["closed-without-etcd"].next_step


def test_the_outage_incident_names_a_database_that_has_no_dns_name():
    world, result = settle_and_plan(None, fleet())
    services = {**result.plan.services, str(DB): replace(result.plan.services[str(DB)], routes=())}
    failed = {"eu": ClusterChecks(passed=0, failed=1)}
    checks = OutageChecks(clusters=failed, dns_plan=replace(result.plan, services=services))
    incident = incidents(world, is_etcd_connected=False, outage_checks=checks)["etcd-unreachable"]
    assert incident.effect.startswith("shop/db")
    assert "shop/db, shop/queue will also need a switchover" in incident.reaction
