# SPDX-License-Identifier: Apache-2.0
"""What drills would do to a fleet, and what speaks against them."""

import pytest

from gtm.drill.forecast import forecast
from gtm.drill.manager_api import DrillFleetStatus, unexplained_alerts
from gtm.drill.safety_checks import check_drill, check_failback_done, check_fresh, unknown_name_errors
from gtm.drill.scenarios.parser import read_drill_scenario
from gtm.model.document import DrillPlanSpec
from gtm.model.incident import Incident, IncidentSeverity
from gtm.model.ledger import OutOfRotation, ServiceLedger
from gtm.model.override import Action, Override
from gtm.model.persistent_map import Map
from gtm.model.world import World
from gtm.routing.simulation.scenarios import with_demand
from tests.simulation.scripted import ScriptedFleet
from tests.unit.routing.simulation.test_impact import fleet as loaded


@pytest.fixture(scope="module")
def fleet() -> ScriptedFleet:
    return ScriptedFleet({"eu": "eu", "us": "us", "ap": "ap"}, {"m1": ("eu", "eu"), "m2": ("us", "us")})


def scenario(fault: str, more: str = "") -> DrillPlanSpec:
    return read_drill_scenario(f"title: t\nmethod: [{{name: f, provider: {{fault: {fault}}}}}]\n{more}").spec


def refusals(world: World, spec: DrillPlanSpec) -> list[str]:
    return check_drill(world, spec, forecast(world, spec))


def test_a_drain_moves_its_cluster_s_share_to_the_others(fleet: ScriptedFleet) -> None:
    found = forecast(fleet.world, scenario("drain, cluster: eu"))
    for shares in found.shares.values():
        assert "eu" not in shares
        assert sum(shares.values()) == 100
    assert 30 < found.moved.percent < 37
    assert found.moved.per_second is None
    assert found.stale[0].percent > found.stale[-1].percent == 0
    assert refusals(fleet.world, scenario("drain, cluster: eu")) == []


@pytest.mark.parametrize(
    "fault", ["backend, serviceTime: 1s", "load, requestsPerSecond: 5, service: SERVICE"]
)
def test_overload_faults_forecast_an_unchanged_split(fleet, fault):
    spec = scenario(fault.replace("SERVICE", str(next(iter(fleet.world.global_services())))))
    found = forecast(fleet.world, spec, is_lab=True)
    assert found.shares
    assert found.moved.percent == 0
    assert unknown_name_errors(fleet.world, spec) == refusals(fleet.world, spec) == []


def test_the_source_of_a_load_must_exist(fleet):
    errors = unknown_name_errors(fleet.world, scenario("load, requestsPerSecond: 5, source: moon"))
    assert "moon: there is no such cluster" in errors[0]


def test_withdrawn_from_dns_it_serves_other_clusters_on(fleet: ScriptedFleet) -> None:
    found = forecast(fleet.world, scenario("withdraw, cluster: eu, side: public"))
    assert {each.source.partition(":")[0] for each in found.changes.shares} == {"clients"}
    found = forecast(fleet.world, scenario("withdraw, cluster: eu, side: ingress"))
    assert {each.source for each in found.changes.shares} == {"cluster:us", "cluster:ap"}


def test_where_demand_is_known_loads_are_told(fleet: ScriptedFleet) -> None:
    key = next(iter(forecast(fleet.world, scenario("drain, cluster: eu")).shares)).partition(" ")[0]
    one = with_demand(fleet.world, {key: {"cluster:eu": 90.0}})
    assert forecast(one, scenario("drain, cluster: eu")).moved.per_second == pytest.approx(30, abs=1)
    rest = dict.fromkeys(("cluster:us", "cluster:ap", "clients:default"), 0.0)
    world = with_demand(fleet.world, {key: {"cluster:eu": 90.0, **rest}})
    moved = forecast(world, scenario("drain, cluster: eu")).moved
    assert moved.per_second is not None
    assert moved.per_second == pytest.approx(30, abs=1)


def test_dead_backends_and_gateways_lose_their_traffic_agents_dont(fleet: ScriptedFleet) -> None:
    for process in ("backend", "gateway"):
        found = forecast(fleet.world, scenario(f"kill, process: {process}, cluster: eu"))
        assert found.moved.percent > 0, process
    for process in ("agent", "etcd", "manager"):
        assert not forecast(fleet.world, scenario(f"kill, process: {process}")).changes.shares, process


def test_guards_refuse_with_the_forecast(fleet: ScriptedFleet) -> None:
    drain = "drain, cluster: eu"
    assert "minimumClusters" in refusals(fleet.world, scenario(drain, "guards: {minimumClusters: 3}"))[0]
    assert "maxMoved" in refusals(fleet.world, scenario(drain, "guards: {maxMoved: 10%}"))[0]
    both = "title: t\nmethod:\n" + "".join(
        f"  - {{name: {name}, provider: {{fault: drain, cluster: {name}}}}}\n" for name in ("eu", "us", "ap")
    )
    told = "\n".join(refusals(fleet.world, read_drill_scenario(both).spec))
    assert "removes the last cluster" in told
    assert "0 clusters stay untouched" in told


def test_guards_know_how_much_the_others_carry() -> None:
    drain = scenario("drain, cluster: eu", "guards: {maxUtilisation: 90%}")
    assert refusals(loaded({"eu": 50, "us": 30, "ap": 20}), drain) == []
    told = refusals(loaded({"eu": 95, "us": 95, "ap": 0}), drain)
    assert [each for each in told if "more than maxUtilisation 90%" in each]
    told = refusals(loaded({"eu": 95, "us": 95, "ap": 95}), drain)
    assert [each for each in told if each.endswith("/s would exceed the remaining capacity")]


def test_no_drill_begins_while_much_traffic_is_coming_back(fleet: ScriptedFleet) -> None:
    drain, world = scenario("drain, cluster: eu"), fleet.world
    key = next(iter(world.global_services()))

    def told(ledger: ServiceLedger) -> list[str]:
        ledgers = world.service_ledgers.set(key, ledger)
        return check_failback_done(forecast(world.evolve(service_ledgers=ledgers), drain))

    back = {f"us/{side}": world.clock for side in ("local", "ingress", "public")}
    assert told(ServiceLedger(returned=back))[0].endswith("wait until the ramp-up ends (`gtm status`)")
    assert told(ServiceLedger(returned=dict.fromkeys(back, world.clock - 1e6))) == []
    out = {side: OutOfRotation(at=world.clock - 9, reason="LOST") for side in back}
    damped = dict.fromkeys(back, (world.clock, 1e6))
    assert told(ServiceLedger(out=out, returned=back, penalty=damped)) == []


def test_the_forecast_shares_are_those_after_a_ramp_that_is_about_to_end(fleet):
    drain, world = scenario("drain, cluster: eu"), fleet.world
    key = next(iter(world.global_services()))
    ramp = ServiceLedger(returned={f"us/{side}": world.clock for side in ("local", "ingress", "public")})
    ramping = world.evolve(service_ledgers=world.service_ledgers.set(key, ramp))
    assert forecast(ramping, drain).shares == forecast(world, drain).shares


def test_a_failback_counts_by_its_share_of_the_calls_that_a_drill_measures(fleet):
    world = fleet.world
    key = next(iter(world.global_services()))
    world = with_demand(world, {str(key): {"cluster:us": 10, "cluster:eu": 10, "clients:default": 10_000}})
    returning = ServiceLedger(returned={f"us/{side}": world.clock for side in ("local", "ingress")})
    world = world.evolve(service_ledgers=world.service_ledgers.set(key, returning))
    assert check_failback_done(forecast(world, scenario("drain, cluster: eu")))


def test_another_operators_override_is_respected(fleet: ScriptedFleet) -> None:
    override = Override(cluster="us", action=Action.DRAIN, owner="ann", reason="r", created_at=0.0)
    world = fleet.world.evolve(overrides=fleet.world.overrides.set("drain-us-1", override))
    assert "by ann is active on us" in refusals(world, scenario("drain, cluster: eu"))[0]


def test_old_data_and_unknown_names_are_refused() -> None:
    fleet = ScriptedFleet({"eu": "eu", "us": "us", "ap": "ap"}, {"m1": ("eu", "eu"), "m2": ("ap", "ap")})
    assert check_fresh(fleet.world, fleet.plan) == []
    fleet.stop("us")
    fleet.run(40)
    assert "us is STALE" in check_fresh(fleet.world, fleet.plan)[0]
    held = fleet.world.evolve(held=Map({"config/a": 1}), rejected=Map({"config/b": "no JSON"}))
    told = check_fresh(held, fleet.plan)
    assert ("bulk deletion is pending" in told[-2], "cannot be decoded" in told[-1]) == (True, True)
    fleet.kill_site("us")
    fleet.run(90)
    assert "us: its ingress and public listener is out of rotation" in "".join(
        check_fresh(fleet.world, fleet.plan)
    )
    told = unknown_name_errors(fleet.world, scenario("drain, cluster: uss, service: shop/wbe"))
    assert "did you mean us?" in told[0]
    assert "there is no such service" in told[1]


def test_a_cluster_cut_off_is_lost_and_a_cut_link_moves_calls_over_it(fleet: ScriptedFleet) -> None:
    alone = forecast(fleet.world, scenario("cut, cluster: eu"), is_lab=True)
    assert alone.changes.shares
    assert not [label for label in alone.shares if label.endswith("cluster:eu")]
    assert not [shares for shares in alone.shares.values() if "eu" in shares]
    by_agents = forecast(fleet.world, scenario("cut, cluster: eu")).changes.shares
    assert {each.source for each in by_agents} == {"cluster:eu", "cluster:us", "cluster:ap"}
    assert all(("eu" in each.source) is (each.cluster == "eu") for each in by_agents if each.after)
    link = forecast(fleet.world, scenario("cut, cluster: eu, peer: us"))
    assert {(each.source, each.cluster) for each in link.changes.shares if each.after < each.before} == {
        ("cluster:eu", "us"),
        ("cluster:us", "eu"),
    }
    assert all(each.after == 0 for each in link.changes.shares if each.after < each.before)
    assert unknown_name_errors(fleet.world, scenario("cut, cluster: eu, peer: uz"))[0].startswith(
        "method: uz: "
    )


def test_a_drill_causes_alarms_of_what_it_touches_only() -> None:
    def left(fault: str, *, lab: bool = True) -> list[str]:
        alarms = ("eu: its agent is silent", "us: its agent is silent", "etcd can't be reached: wait")
        subjects = (("agent-silent", ("eu",)), ("agent-silent", ("us",)), ("etcd-unreachable", ()))
        incidents = tuple(
            Incident(id=kind, kind=kind, severity=IncidentSeverity.WARNING, summary="", clusters=clusters)
            for kind, clusters in subjects
        )
        status = DrillFleetStatus(alarms=alarms, incidents=incidents)
        return [alarm.split()[0] for alarm in unexplained_alerts(status, scenario(fault), is_lab=lab)]

    assert left("drain, cluster: eu") == ["us:", "etcd"]
    assert left("kill, process: etcd") == ["eu:", "us:"]
    assert left("cut, cluster: eu, peer: us") == []
    assert left("cut, cluster: eu, peer: us", lab=False) == ["etcd"]
    assert left("pause, process: agent") == ["etcd"]
