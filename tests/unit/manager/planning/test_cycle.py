# SPDX-License-Identifier: Apache-2.0
"""A plan that is kept is the plan that would be computed, and it is kept when nothing can change it."""

from collections.abc import Callable

import pytest
from msgspec.structs import replace

from gtm.manager.planning.cycle import Cycle, affects_data_planes, is_small_step, next_cycle
from gtm.model.override import Action, Override
from gtm.model.report import Served, ServiceReport
from gtm.model.world import World
from gtm.routing.compute import compute_plan
from gtm.routing.simulation.scenarios import settle_ledgers
from tests.benchmarks.routing_worlds import Size, large_world
from tests.simulation.scripted import ScriptedFleet
from tests.support.fleet_records import WEB

CLUSTERS = {"eu": "eu", "us": "us", "ap": "ap"}
PLANNERS = {"m1": ("eu", "eu"), "m2": ("us", "us"), "m3": ("ap", "ap")}


def _first(world: World) -> Cycle:
    return next_cycle(Cycle(), world)


def _kept(before: Cycle, after: Cycle) -> bool:
    """Whether no service was planned anew."""
    return all(after.plan.services[key] is plan for key, plan in before.plan.services.items())


def _report(fleet: ScriptedFleet, healthy: int) -> ServiceReport:
    """Return eu's report with this many healthy endpoints out of 4."""
    report = fleet.world.services[WEB]["eu"]
    return replace(report, localities=(replace(report.localities[0], healthy=healthy),))


@pytest.fixture(scope="module")
def settled() -> ScriptedFleet:
    return ScriptedFleet(CLUSTERS, PLANNERS)


def test_a_plan_stands_while_only_time_moves_and_nothing_is_due(settled: ScriptedFleet) -> None:
    first = _first(settled.world)
    assert first.settled
    later = settled.world.evolve(
        clock=settled.world.clock + 1, position=settled.world.position._replace(revision=10**6)
    )
    cycle = next_cycle(first, later)
    assert _kept(first, cycle)
    assert cycle.plan_digest == first.plan_digest
    assert (cycle.plan.position, cycle.plan.plan_time) == (later.position, later.clock)
    assert cycle.plan == compute_plan(later)[0]


def test_a_heartbeat_changes_no_plan(settled: ScriptedFleet) -> None:
    first = _first(settled.world)
    beat = replace(settled.world.heartbeats["eu"], sequence=99, round=10**6, connected_round=10**6)
    world = settled.world.evolve(heartbeats=settled.world.heartbeats.set("eu", beat))
    assert _kept(first, next_cycle(first, world))


def test_a_lost_heartbeat_changes_the_plan(settled: ScriptedFleet) -> None:
    first = _first(settled.world)
    world = settled.world.evolve(heartbeats=settled.world.heartbeats.delete("eu"))
    cycle = next_cycle(first, world)
    assert not _kept(first, cycle)
    assert cycle.plan_digest == compute_plan(world)[0].digest() != first.plan_digest


def test_a_round_trip_matters_only_where_it_changes_an_order(settled: ScriptedFleet) -> None:
    first = _first(settled.world)

    def with_round_trips(us: float, ap: float) -> Cycle:
        seen = settled.world.vantages["eu"]
        for name, value in (("us", us), ("ap", ap)):
            seen = seen.set(name, replace(seen[name], round_trip_ms=value))
        world = settled.world.evolve(vantages=settled.world.vantages.set("eu", seen))
        return next_cycle(first, world)

    assert _kept(first, with_round_trips(90.0, 30.0))
    assert not _kept(first, with_round_trips(30.0, 90.0))


def test_votes_are_counted_although_the_plan_stands(settled: ScriptedFleet) -> None:
    world = settled.world
    first = _first(world)
    vantages = world.vantages
    for witness in ("eu", "ap", "m1", "m3"):
        seen = vantages[witness]["us"]
        gone = {name: replace(sight, public=False) for name, sight in seen.gateways.items()}
        vantages = vantages.set(witness, vantages[witness].set("us", replace(seen, gateways=gone)))
    world = world.evolve(vantages=vantages)
    cycle = next_cycle(first, world)
    assert _kept(first, cycle)
    assert cycle.writes == compute_plan(world)[1] != ()
    assert not cycle.settled


def test_a_report_makes_a_new_plan(settled: ScriptedFleet) -> None:
    first = _first(settled.world)
    reports = settled.world.services[WEB]
    changed = reports.set("eu", _report(settled, healthy=1))
    world = settled.world.evolve(services=settled.world.services.set(WEB, changed))
    assert not _kept(first, next_cycle(first, world))


def test_a_plan_is_made_anew_when_its_next_change_is_due(settled: ScriptedFleet) -> None:
    world = settled.world
    drain = Override(cluster="us", action=Action.DRAIN, owner="op", reason="r", created_at=world.clock)
    first = _first(settle_ledgers(world.evolve(overrides=world.overrides.set("d", drain))))
    due = first.plan.next_change_at
    assert due is not None
    before = next_cycle(first, first.world.evolve(clock=due - 0.001))
    assert _kept(first, before)
    at = next_cycle(before, first.world.evolve(clock=due))
    assert not _kept(before, at)
    assert at.plan_digest != before.plan_digest


def test_the_first_cycle_is_always_planned() -> None:
    assert _first(World()).plan_digest == compute_plan(World())[0].digest()


def _kill_agent(fleet: ScriptedFleet) -> None:
    fleet.stop("us")


def _kill_site(fleet: ScriptedFleet) -> None:
    fleet.kill_site("us")


def _cut_gateways(fleet: ScriptedFleet) -> None:
    fleet.change(dead_gateways={"ap-gw-1", "ap-gw-2"})


def _drain(fleet: ScriptedFleet) -> None:
    override = Override(
        cluster="eu",
        action=Action.DRAIN,
        owner="op",
        reason="r",
        created_at=fleet.world.clock,
        expires_at=fleet.world.clock + 30,
        step=0.5,
    )
    fleet.override("d", override)


def _flap(fleet: ScriptedFleet) -> None:
    for _ in range(3):
        fleet.set_backends("us", healthy=False)
        fleet.run(2)
        fleet.set_backends("us", healthy=True)
        fleet.run(3)


@pytest.mark.parametrize("happens", [_kill_agent, _kill_site, _cut_gateways, _drain, _flap])
def test_a_planner_that_keeps_plans_agrees_every_second_with_one_that_never_does(
    happens: Callable[[ScriptedFleet], None],
) -> None:
    """Digests must not depend on when a replica last computed, or replicas would disagree for ever."""
    fleet = ScriptedFleet(CLUSTERS, PLANNERS)
    cycle = _first(fleet.world)
    happens(fleet)
    kept = 0
    for second in range(120):
        if second == 60:
            fleet.revive_site("us")
            fleet.change(dead_gateways=set())
        fleet.run(1)
        before, cycle = cycle, next_cycle(cycle, fleet.world)
        plan, writes = compute_plan(fleet.world)
        assert cycle.plan_digest == plan.digest(), second
        assert cycle.plan == plan, second
        assert [write.key for write in cycle.writes] == [write.key for write in writes], second
        kept += _kept(before, cycle)
    assert kept > 40


def test_what_leaves_is_out_before_the_optimum_is_found_and_both_agree_in_the_end() -> None:
    world = large_world(Size(services=3, clusters=5, presence=1.0, load=0.7))
    first = _first(world)
    assert not first.has_removal_only_plans
    key = sorted(world.services)[0]
    name = sorted(world.services[key])[0]
    report = world.services[key][name]
    unwell = replace(report, localities=tuple(replace(part, healthy=0) for part in report.localities))
    after = world.evolve(services=world.services.set(key, world.services[key].set(name, unwell)))
    quick = next_cycle(first, after)
    assert quick.has_removal_only_plans
    assert not quick.settled
    routes = quick.plan.services[str(key)].routes
    assert all(name not in {target.cluster for target in route.targets} for route in routes)
    whole = next_cycle(quick, after)
    assert not whole.has_removal_only_plans
    assert whole.plan == compute_plan(after)[0]


def test_only_what_sends_requests_elsewhere_moves_anything(settled: ScriptedFleet) -> None:
    first = _first(settled.world)

    def moved(reported: ServiceReport) -> bool:
        by_cluster = settled.world.services[WEB].set("eu", reported)
        world = settled.world.evolve(services=settled.world.services.set(WEB, by_cluster))
        return affects_data_planes(first, next_cycle(first, world))

    now = settled.world.services[WEB]["eu"]
    assert not moved(replace(now, generation=now.generation + 1))
    assert moved(replace(now, served=Served()))  # no gateway of eu can be addressed for it
    assert moved(_report(settled, healthy=0))
    assert moved(_report(settled, healthy=3))  # shares stay, but part of the endpoints is gone
    drain = Override(
        cluster="eu", action=Action.DRAIN, owner="op", reason="r", created_at=settled.world.clock
    )
    drained = settled.world.evolve(overrides=settled.world.overrides.set("d", drain))
    assert affects_data_planes(first, next_cycle(first, drained))


def test_a_step_is_small_while_few_services_plans_differ(settled: ScriptedFleet) -> None:
    first = _first(settled.world)
    assert not is_small_step(None, first)
    by_cluster = settled.world.services[WEB].set("eu", _report(settled, healthy=0))
    world = settled.world.evolve(services=settled.world.services.set(WEB, by_cluster))
    assert is_small_step(first, next_cycle(first, world))
    lost = settled.world.evolve(heartbeats=settled.world.heartbeats.delete("eu"))
    assert not is_small_step(first, next_cycle(first, lost))


def test_a_step_that_concerns_many_services_is_not_small() -> None:
    first = _first(large_world(Size(services=20, clusters=3)))
    while first.has_removal_only_plans:
        first = next_cycle(first, first.stored_world or first.world)
    many = first.world.services
    for key, by_cluster in first.world.services.items():
        name, one = next(iter(sorted(by_cluster.items())))
        many = many.set(key, by_cluster.set(name, replace(one, localities=())))
    assert not is_small_step(first, next_cycle(first, first.world.evolve(services=many)))
