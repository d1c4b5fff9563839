# SPDX-License-Identifier: Apache-2.0
"""A failed link moves no traffic, but incidents, forecasts, readiness and drains take it into account."""

import msgspec
import pytest
from msgspec import structs

from gtm.api.handlers.fleet import WhatIf
from gtm.control.diagnostics.doctor import DoctorInput, find_risks
from gtm.incidents.compute import compute_incidents
from gtm.incidents.failed_links import failed_link_incidents
from gtm.model.document import Routing
from gtm.model.ledger import ClusterLedger, HeartbeatLoss, Withdrawal
from gtm.model.outlook import Comparison
from gtm.model.override import Action, Override
from gtm.model.persistent_map import Map
from gtm.model.recovery_run import RecoveryState, RecoveryStep
from gtm.model.route_outcome import RouteOutcome
from gtm.model.vote import WitnessHeartbeat
from gtm.recovery.plans.readiness.evaluate import fleet_readiness
from gtm.recovery.plans.readiness.evidence import ANY_OBSERVER
from gtm.recovery.plans.readiness.sites import recovery_status
from gtm.recovery.plans.run.safety_checks import check_run
from gtm.recovery.plans.run.transition import Evidence
from gtm.routing.compute import compute_plan
from gtm.routing.explain import explain_service
from gtm.routing.guards.overrides import check_override
from gtm.store import codec, keys
from tests.support import standby_fleet
from tests.support.failed_links import with_failed_links
from tests.support.fleet_records import WEB, cluster_document
from tests.support.whatif import whatif_json
from tests.unit.control.views.test_incident_metrics import subjects
from tests.unit.routing import worlds

PROBLEM = "eu cannot call us (trust failure, us rejects the certificate of eu)"
STAYS = "so 100 % of the calls fall back to eu, although it is out of rotation"
DOWN = Withdrawal(at=worlds.NOW)


def fleet(*clusters):
    return worlds.world(Routing(strategy="nearest"), healthy=dict.fromkeys(clusters or ("eu", "us"), 10))


def broken():
    return with_failed_links(fleet(), "eu", "us")


def with_caller_in_ap(world):
    """ap has gateways, but no endpoints, and cannot call us."""
    ap = cluster_document("ap", "ap")
    world = world.evolve(
        documents=world.documents.set(ap.key, ap),
        profiles=world.profiles.set("ap", world.profiles["eu"]),
        heartbeats=world.heartbeats.set("ap", world.heartbeats["eu"]),
    )
    return with_failed_links(world, "ap", "us", cause="timeout")


def incidents(world):
    found = compute_incidents(world, compute_plan(world)[0])
    return [incident for incident in found if incident.kind == "link-failed"]


def rejections(world, cluster, action=Action.DRAIN):
    override = Override(cluster=cluster, action=action, owner="ann", reason="test", created_at=worlds.NOW)
    return check_override(world, override)


def outcomes(world, **scenario):
    return list(whatif_json(world, WhatIf(**scenario), {}, ANY_OBSERVER)["outcomes"])


def test_failed_link_changes_no_route():
    assert compute_plan(broken()) == compute_plan(fleet())


def test_incident_is_a_warning_until_the_plan_uses_the_link():
    (idle,) = incidents(broken())
    assert (idle.severity, idle.clusters, idle.services) == ("warning", ("eu", "us"), (str(WEB),))
    assert "gateway certificate of eu" in idle.next_step
    (used,) = incidents(with_failed_links(worlds.world(), "us", "eu"))
    assert used.severity == "critical"


def test_one_bad_certificate_opens_one_incident_for_each_direction():
    others = [f"c{n}" for n in range(20)]
    world = with_failed_links(fleet("eu", *others), "eu", *others)
    for name in others:
        world = with_failed_links(world, name, "eu", cause="caller-rejects")
    assert sorted(incident.summary for incident in incidents(world)) == [
        "c0, c1, c10 and 17 more cannot call eu: trust failure, each caller rejects the certificate of eu",
        "eu cannot call c0, c1, c10 and 17 more: trust failure, each peer rejects the certificate of eu",
    ]


@pytest.mark.parametrize(
    "ledger",
    [ClusterLedger(lost=DOWN), ClusterLedger(sides={"ingress": DOWN}), ClusterLedger(links={"eu": DOWN})],
)
def test_peer_that_is_known_to_be_down_opens_no_second_incident(ledger):
    world = with_failed_links(fleet(), "eu", "us", cause="refused")
    assert len(incidents(world)) == 1
    assert incidents(world.evolve(cluster_ledgers=Map(us=ledger))) == []


def test_link_to_a_cluster_without_services_opens_no_incident():
    world = broken()
    assert incidents(world.evolve(services=Map({WEB: world.services[WEB].delete("us")}))) == []


def test_only_a_drain_that_needs_the_link_is_rejected():
    assert rejections(broken(), "eu") == [f"shop/web: drain of eu needs a failed link: {PROBLEM}, {STAYS}"]
    assert rejections(broken(), "us") == []
    assert rejections(with_failed_links(fleet("eu", "us", "ap"), "eu", "us"), "eu") == []
    assert rejections(broken(), "eu", Action.FORCE_DOWN) == []


def test_drain_of_a_cluster_that_already_has_no_endpoints_is_accepted():
    world = worlds.world(Routing(strategy="nearest"), healthy={"eu": 0, "us": 10})
    assert rejections(with_failed_links(world, "eu", "us"), "eu") == []


def test_failed_links_reported_by_a_silent_agent_are_ignored():
    world = broken().evolve(cluster_ledgers=Map(eu=ClusterLedger(silent=HeartbeatLoss(at=worlds.NOW))))
    assert (incidents(world), rejections(world, "eu"), outcomes(world, drain=("eu",))) == ([], [], [])


def test_whatif_reports_the_calls_that_would_use_the_link():
    assert outcomes(broken(), drain=("eu",)) == [f"shop/web from cluster:eu: {PROBLEM}, {STAYS}"]
    assert outcomes(broken(), without=("eu",)) == outcomes(broken(), without=("us",)) == []
    (outcome,) = outcomes(with_caller_in_ap(fleet()), without=("eu",))
    assert outcome.endswith("ap cannot call us (the check times out), so 100 % of the calls fail")


def test_whatif_does_not_count_on_a_drained_cluster_behind_a_failed_link():
    world = with_failed_links(with_caller_in_ap(fleet()), "ap", "eu", "us")
    (outcome,) = outcomes(world, drain=("eu",))
    assert outcome.endswith("so 100 % of the calls fail")


def test_doctor_reports_a_failed_link_with_its_fix():
    def risks(world):
        found = find_risks(DoctorInput(world=world, now_s=worlds.NOW, heartbeat_s=5))
        return [risk for risk in found if risk.kind == "links"]

    (risk,) = risks(broken())
    assert risk.message == "eu cannot call us: trust failure, us rejects the certificate of eu"
    assert "gateway certificate of eu" in risk.fix
    assert risks(fleet()) == []


@pytest.mark.parametrize(
    ("healthy_in_eu", "effect"), [(10, "a failover to us would fail"), (0, "100 % of the calls fail")]
)
def test_explain_mentions_a_failed_link_for_its_caller_only(healthy_in_eu, effect):
    world = worlds.world(Routing(strategy="nearest"), healthy={"eu": healthy_in_eu, "us": 10})
    world = with_failed_links(world, "eu", "us")
    lines = explain_service(world, compute_plan(world)[0], WEB)
    assert [(line.source, line.text) for line in lines if "cannot call" in line.text] == [
        ("cluster:eu", f"{PROBLEM}, so {effect}")
    ]


def test_site_is_not_ready_if_a_surviving_caller_would_need_the_link():
    def states(world):
        return {site.site: site.state for site in recovery_status(world, compute_plan(world)[0]).sites}

    assert states(broken()) == {"eu": "ready", "us": "ready"}
    assert states(with_caller_in_ap(fleet())) == {"ap": "ready", "eu": "not-ready", "us": "ready"}


def test_link_from_the_active_site_affects_only_a_planned_move():
    world = standby_fleet.checked(standby_fleet.fleet())
    plan = fleet_readiness(with_failed_links(world, "eu", "us"))[standby_fleet.SHOP]
    assert (plan.state, plan.planned_move_problems) == ("ready", (PROBLEM,))
    plan = fleet_readiness(with_caller_in_ap(world))[standby_fleet.SHOP]
    assert (plan.state, plan.reasons) == ("not-ready", ("ap cannot call us (the check times out)",))


def test_fenced_move_ignores_failed_links():
    def check(world):
        steps = (
            RecoveryStep(action="open", cluster="us", services=("shop/db",)),
            RecoveryStep(action="move", cluster="us", services=("shop/web",)),
        )
        (run,) = standby_fleet.run(RecoveryState.RUNNING, steps=steps, fenced=("eu",)).values()
        evidence = Evidence(world=world, routing=compute_plan(world)[0], now=world.clock, nonce="1")
        return check_run(run, evidence, {}, is_new=True)[0]

    assert check(with_caller_in_ap(with_failed_links(standby_fleet.fleet(), "eu", "us"))) == []


def test_heartbeat_with_unknown_fields_and_causes_is_readable():
    """Older managers read `failed_links` as this one reads `future`."""
    fields = {"instance": "a", "sequence": 1, "failed_links": {"us": "new-cause"}, "future": 1}
    heartbeat = codec.decode(keys.heartbeat("eu"), msgspec.json.encode(fields))
    assert isinstance(heartbeat, WitnessHeartbeat)
    world = fleet()
    (incident,) = incidents(world.evolve(heartbeats=world.heartbeats.set("eu", heartbeat)))
    assert incident.summary == "eu cannot call us: new-cause"


def test_an_outcome_names_its_route_and_kind_also_in_a_stored_old_forecast():
    forecast = whatif_json(broken(), WhatIf(drain=("eu",)), {}, ANY_OBSERVER)
    (outcome,) = msgspec.convert(forecast.pop("route_outcomes"), type=list[RouteOutcome])
    assert (outcome.service, outcome.source, outcome.kind) == ("shop/web", "cluster:eu", "failed-link")
    assert msgspec.convert(forecast, type=Comparison).failing_routes == [outcome]


def test_the_page_names_only_the_services_that_use_the_link():
    world = with_failed_links(worlds.world(), "us", "eu")
    plan = compute_plan(world)[0]
    web = plan.services[str(WEB)]
    idle = structs.replace(web, routes=tuple(structs.replace(each, targets=()) for each in web.routes))
    plan = structs.replace(plan, services={"a/idle": idle, **plan.services})
    (incident,) = failed_link_incidents(world, plan)
    assert incident.services == ("a/idle", str(WEB))
    assert subjects(incident) == [("eu", str(WEB))]
