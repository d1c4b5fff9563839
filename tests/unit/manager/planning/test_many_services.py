# SPDX-License-Identifier: Apache-2.0
"""The work that a lost and a returning cluster cause with many services."""

import copy
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from gtm.dns.answer_table.service_inputs import ServiceDns
from gtm.dns.compiler import steered_sets
from gtm.dns.geo.ranges import ClientLocalities
from gtm.manager.planning.cycle import REBALANCE_BATCH, Cycle, next_batched_cycle
from gtm.model.persistent_map import Map
from gtm.model.signals import Signal
from gtm.routing import compute
from gtm.routing.simulation.scenarios import apply_ledger_writes, mark_cluster_lost
from tests.benchmarks.routing_worlds import Size, large_world
from tests.support.fleet_records import report

SERVICES = 24 * REBALANCE_BATCH


def fleet(*, are_distinct=False, count=SERVICES, load=None):
    world = large_world(Size(services=count, clusters=3, presence=1, load=load))
    if not are_distinct:
        return world
    services = {
        key: reports.set("c002", report("c002", total=number, healthy=number))
        for number, (key, reports) in enumerate(sorted(world.services.items()), 1)
    }
    return world.evolve(services=Map(services))


def settled(cycle, world):
    for _ in range(100):
        cycle = next_batched_cycle(cycle, world)
        if cycle.settled:
            assert (cycle.plan, ()) == compute.compute_plan(world)
            return cycle
        world = apply_ledger_writes(world, cycle.writes)
    raise AssertionError("the plan did not settle")


def returning(world):
    """Return the last cycle without c000, and the state in which it is back."""
    cycle = settled(Cycle(), mark_cluster_lost(world, "c000"))
    return cycle, cycle.world.evolve(heartbeats=world.heartbeats, cluster_ledgers=Map())


def at_next_step(cycle):
    return cycle.world.evolve(clock=cycle.plan.next_change_at)


def uses(plan, cluster):
    """A lost cluster's own callers stay there."""
    return any(cluster in route.in_rotation for route in plan.routes if route.source.name != cluster)


def count_plans(monkeypatch):
    monkeypatch.setattr(compute, "plan_service", planned := Mock(wraps=compute.plan_service))
    return planned


def test_equal_services_with_traffic_lose_a_cluster_in_one_computation(monkeypatch):
    world = fleet()
    signals = {
        key: Map({name: Signal(attempts=300 + number, window_s=30, errors=1) for name in reports})
        for number, (key, reports) in enumerate(world.services.items())
    }
    cycle = settled(*returning(world.evolve(signals=Map(signals))))
    planned = count_plans(monkeypatch)
    cycle = next_batched_cycle(cycle, at_next_step(cycle))
    assert cycle.settled
    cycle = next_batched_cycle(cycle, mark_cluster_lost(cycle.world, "c001"))
    assert not any(uses(plan, "c001") for plan in cycle.plan.services.values())
    assert planned.call_count == 2


@pytest.mark.parametrize("work", ["return", "ramp step"])
def test_removals_overtake_the_planning_for_a_returning_cluster(monkeypatch, work):
    cycle, world = returning(fleet(are_distinct=True))
    if work == "ramp step":
        cycle = settled(cycle, world)
        world = at_next_step(cycle)
    last = max(world.services)
    failed = world.services[last].set("c001", report("c001", total=10, healthy=0))
    planned = count_plans(monkeypatch)
    cycle = next_batched_cycle(cycle, world.evolve(services=world.services.set(last, failed)))
    assert planned.call_count < SERVICES / 2
    assert cycle.is_rebalancing
    assert not uses(cycle.plan.services[str(last)], "c001")
    cycle = next_batched_cycle(cycle, mark_cluster_lost(cycle.world, "c001"))
    assert not any(uses(plan, "c001") for plan in cycle.plan.services.values())
    settled(cycle, cycle.world)


def test_the_plans_after_a_removal_are_optimized_in_batches():
    cycle = settled(Cycle(), fleet(count=3 * REBALANCE_BATCH, load=0.5))
    world = mark_cluster_lost(cycle.world, "c000")
    cycle = next_batched_cycle(cycle, world)
    assert not any(uses(plan, "c000") for plan in cycle.plan.services.values())
    cycle = next_batched_cycle(cycle, world)
    assert len(cycle.writes) == REBALANCE_BATCH
    settled(cycle, world)


def test_services_with_one_plan_share_the_compilation_of_their_answers(monkeypatch):
    plan = compute.compute_plan(fleet(count=6))[0]
    first, second, *_ = plan.services
    plan.services[first] = replace(plan.services[first], ttl_s=7)
    settings, localities = {second: ServiceDns(multivalue=True)}, ClientLocalities()
    copies = replace(plan, services={name: copy.deepcopy(each) for name, each in plan.services.items()})
    separate = steered_sets.compile_steered_sets(copies, localities, settings, None)
    monkeypatch.setattr(steered_sets, "service_sets", compiled := Mock(wraps=steered_sets.service_sets))
    assert steered_sets.compile_steered_sets(plan, localities, settings, None) == separate
    assert compiled.call_count == 3
