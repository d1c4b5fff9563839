# SPDX-License-Identifier: Apache-2.0
"""What whatif, explain, analyze, drills and validation say about targets."""

import pydantic
import pytest

from gtm.cli.watch import cluster_lines
from gtm.control.diagnostics import doctor
from gtm.control.views import fleet as views
from gtm.drill import safety_checks
from gtm.drill.forecast import forecast
from gtm.model.document import DrillPlanSpec, Witness
from gtm.model.vote import WitnessHeartbeat
from gtm.policy.analysis.rules import analyze
from gtm.routing.compute import compute_plan, replan
from gtm.routing.explain import explain_service
from gtm.routing.simulation.losses import after_loss
from gtm.store import codec, keys
from gtm.store.fold import restore_world
from tests.support.alert_lines import alarms
from tests.support.targets import (
    CDN,
    FRA1,
    NYC,
    TARGETS,
    WEB,
    answers_of,
    fleet,
    results,
    service,
    voted,
)
from tests.unit.routing.test_targets import AT_NYC, BOTH, PORTS, with_agent


def without(world, *lost):
    found = after_loss(world, replan(None, world), lost)
    return answers_of(found.plan.services[str(WEB)]), " ".join(found.undetected_loss_warnings)


@pytest.mark.parametrize("sites", [["up"], ["fra", "nyc"], ["fra", "nyc", "ams"]])
def test_whatif_forecasts_a_detected_loss(sites):
    world = voted(fleet(sites=sites), results(), sites)
    assert without(world, "fra") == (AT_NYC, "")
    both = without(world, "fra", "nyc")
    if sites == ["fra", "nyc"]:
        assert "no surviving DNS node" in both[1]
    else:
        assert both == ({"cdn": (100, CDN)}, "")


@pytest.mark.parametrize(
    ("document", "why"),
    [
        (service({"withoutQuorum": "hold"}), "withoutQuorum is hold"),
        (service(healthCheck=None), "no healthCheck"),
        (
            service(targets=[target | {"check": target["cluster"] == "nyc"} for target in TARGETS]),
            "check: false",
        ),
    ],
)
def test_whatif_and_analyze_report_an_undetected_loss(document, why):
    world = fleet(document, sites=["fra", "nyc"])
    found, said = without(world, "fra")
    assert found == BOTH
    assert "would not be detected" in said
    assert why in said
    assert any("would not be detected" in each.message for each in analyze(list(world.documents.values())))


@pytest.mark.parametrize(
    ("mode", "unable", "detected"),
    [("localChecks", "a", True), ("localChecks", "ab", False), ("hold", "ab", False), ("hold", "a", True)],
)
def test_a_witness_that_cannot_check_a_target_detects_no_loss(mode, unable, detected):
    world = voted(fleet(service({"withoutQuorum": mode})), results())
    world = voted(world, results(passing=[NYC]), unable)
    beat = WitnessHeartbeat(
        instance="one", sequence=1, check_error="address is outside checks.allowed_networks"
    )
    world = world.evolve(heartbeats=world.heartbeats.update({f"w-{site}": beat for site in unable}))
    found, said = without(world, "fra")
    risks = [each.message for each in doctor.targets(doctor.DoctorInput(world=world, now_s=0, heartbeat_s=1))]
    assert found == (AT_NYC if detected else BOTH)
    assert ("cannot check its targets" in said) != detected
    assert [what.split()[3] for what in risks] == ([] if detected else ["fra"])


@pytest.mark.parametrize(("mode", "answer"), [("hold", BOTH), ("localChecks", AT_NYC)])
def test_whatif_and_doctor_warn_that_hold_prevents_failover_while_etcd_is_unreachable(mode, answer):
    world = voted(fleet(service({"withoutQuorum": mode})), results())
    old = WitnessHeartbeat(instance="one", sequence=1, wall_time_s=1000)
    world = world.evolve(heartbeats=world.heartbeats.set("w-a", old))
    found = after_loss(world, replan(None, world), ["fra"], is_store_reachable=False)
    assert answers_of(found.plan.services[str(WEB)]) == answer
    assert ("etcd is unreachable" in " ".join(found.undetected_loss_warnings)) == (mode == "hold")
    risks = doctor.find_risks(
        doctor.DoctorInput(world=world, now_s=2000, heartbeat_s=1, etcd_connected=False)
    )
    assert any("would not fail over for shop/web" in each.message for each in risks) == (mode == "hold")
    assert "clocks" not in {each.kind for each in risks}


@pytest.mark.parametrize(("mode", "answer"), [("hold", "fra"), ("localChecks", "nyc")])
def test_whatif_forecasts_failover_between_two_agent_sites_unless_the_mode_is_hold(mode, answer):
    document = service({"withoutQuorum": mode}, targets=None, healthCheck=None, ports=PORTS)
    world = with_agent(with_agent(fleet(document, sites=["nyc"]), "fra", FRA1), "nyc", NYC)
    found, said = without(world, "fra")
    assert (list(found), bool(said)) == ([answer], mode == "hold")


@pytest.mark.parametrize("ready", ["192.0.2.9:8080", None])
def test_a_survivor_that_would_reach_no_other_site_gives_no_quorum(ready):
    document = service(targets=None, healthCheck=None, ports=PORTS)
    world = with_agent(with_agent(fleet(document, sites=[]), "fra", FRA1), "nyc", NYC)
    spec = {"site": "ams", "region": "ams", "ready": ready}
    third = Witness.model_validate({"metadata": {"name": "ams"}, "spec": spec})
    beat = WitnessHeartbeat(instance="one", sequence=2, round=1, connected_round=1)
    beats = {keys.heartbeat(name): beat for name in ("fra", "nyc", "ams")}
    world = restore_world(world, {keys.document(third.key): third} | beats)
    found, said = without(world, "fra")
    fixes = [each.fix for each in doctor.witnesses(doctor.DoctorInput(world=world, now_s=0, heartbeat_s=1))]
    assert (list(found), bool(said)) == ((["nyc"], False) if ready else (["fra"], True))
    assert fixes == ([] if ready else ["set spec.ready in each Witness"] * 2)


def test_analyze_knows_clusters_that_only_targets_name():
    weighted = service(
        {"strategy": "weighted", "weights": {"fra": 1, "nyc": 1, "cdn": 0}, "minimumClusters": 2}
    )
    findings = analyze([weighted])
    assert [each.message for each in findings if each.path != "spec.hosts[0]"] == [
        f"the loss of cdn would not be detected: {CDN} has check: false"
    ]


def test_explain_and_the_api_show_each_vote_as_plain_text():
    world = voted(voted(fleet(), results(FRA1, reason="body \x1b[2J\n"), "ab"), results(), "c")
    plan = compute_plan(world)[0]
    lines = [line.text for line in explain_service(world, plan, WEB) if line.step == "target"]
    assert (
        lines[1]
        == f"{FRA1} is unhealthy; w-a: fails (body \\x1b[2J\\n); w-b: fails (body \\x1b[2J\\n); w-c: passes"
    )
    row = views.service_view(world, WEB, plan.services[str(WEB)]).targets[1]
    assert (row.address, [vote.healthy for vote in row.votes]) == (FRA1, [False, False, True])
    rows = views.cluster_views(world, plan)
    assert [(each.name, each.healthy) for each in rows] == [("cdn", 1), ("fra", 1), ("nyc", 1)]
    assert cluster_lines(rows)["fra"] == "active, agent none, gateways none, endpoints 1/2 healthy"
    (alert,) = alarms(world, plan, 0, etcd_connected=True)
    assert alert.startswith(rf"shop/web: failing health checks in fra: {FRA1} (body \u001b[2J\n).")


@pytest.mark.parametrize("fault", ["drain", "withdraw", "freeze"])
def test_a_cluster_without_an_agent_allows_only_drain_and_withdraw_drills(fault):
    method = [{"type": "action", "name": "it", "provider": {"type": "gtm", "fault": fault, "cluster": "fra"}}]
    probe = {
        "type": "probe",
        "name": "up",
        "tolerance": 200,
        "provider": {"type": "http", "url": "http://127.0.0.1/"},
    }
    written = {"title": "t", "steady-state-hypothesis": {"title": "t", "probes": [probe]}, "method": method}
    spec, world = DrillPlanSpec.model_validate(written | {"guards": {"maxMoved": 1}}), fleet()
    expected = forecast(world, spec)
    refusals = safety_checks.unknown_name_errors(world, spec) + safety_checks.check_drill(
        world, spec, expected
    )
    if fault == "freeze":
        assert refusals == ["fra has no agent, so only the faults drain and withdraw apply to it"]
    else:
        assert (refusals, list(expected.shares.values())) == ([], [{"nyc": 100}])


@pytest.mark.parametrize(
    ("spec", "error"),
    [
        ({"targets": None}, "at least one port, or targets"),
        ({"targets": [{"cluster": "a"}]}, "either address or cname"),
        ({"targets": [{"cluster": "a", "address": "10.0.0.300"}]}, "not an IP address or a host name"),
        ({"targets": [{"cluster": "a", "address": "10.0.0.1:80"}]}, "without a scheme, port"),
        ({"targets": [{"cluster": "a", "cname": FRA1}]}, "must point to a host name"),
        ({"targets": [{"cluster": "a", "cname": "web.shop.test."}]}, "loop"),
        ({"targets": [{"cluster": "a", "address": FRA1}] * 2}, "listed twice"),
        (
            {"targets": [{"cluster": "a", "address": FRA1}, {"cluster": "a", "cname": CDN}]},
            "both a cname and",
        ),
        ({"healthCheck": {"protocol": "TCP"}}, "healthCheck.port: is missing"),
        (
            {"healthCheck": {"protocol": "ICMP"}, "targets": [{"cluster": "a", "address": FRA1, "port": 80}]},
            "ICMP health check uses no port",
        ),
    ],
)
def test_invalid_targets_are_rejected(spec, error):
    with pytest.raises(pydantic.ValidationError, match=error):
        service(**spec)


def test_a_service_without_the_new_fields_stores_none_of_them():
    stored = codec.encode(service(targets=None, healthCheck=None, ports=PORTS)).decode()
    assert not [name for name in ("targets", "health", "withoutQuorum", "partialFamily") if name in stored]
