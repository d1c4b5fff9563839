# SPDX-License-Identifier: Apache-2.0
"""The work of a planning cycle depends on the change, and not on the number of unchanged services."""

from functools import partial
from itertools import permutations

import pytest
from msgspec.structs import replace

from gtm.manager.planning.cycle import Cycle, affects_data_planes, is_small_step, next_cycle
from gtm.model.ids import DocumentKey, ServiceKey
from gtm.model.ledger import ServiceLedger
from gtm.model.multicluster_service import Export, ExportedPort
from gtm.model.persistent_map import Map
from gtm.model.report import LoadReport, ServiceLoad, ServicePort
from gtm.model.world import World
from gtm.routing.compute import compute_plan, replan
from gtm.routing.inputs.fleet import fleet_inputs_of
from tests.benchmarks.routing_worlds import Size, large_world
from tests.support.fleet_records import report
from tests.support.operations import lines_run

FIRST = ServiceKey("bench", "s0000")
FEW, MANY = 3, 60


def _fleet(services: int) -> World:
    world = large_world(Size(services=services, clusters=3, presence=1))
    return world.evolve(vantages=Map(), service_ledgers=Map(dict.fromkeys(world.services, ServiceLedger())))


def _with_implicit_service(world: World) -> World:
    key = ServiceKey("bench", "s0001")
    export = Export(ports=(ExportedPort(name="http", port=80),))
    ports = (ServicePort(name="http", port=80),)
    exported = {name: replace(each, export=export, ports=ports) for name, each in world.services[key].items()}
    return world.evolve(
        documents=world.documents.delete(DocumentKey("GlobalService", *key)),
        services=world.services.set(key, Map(exported)),
    )


def _report(world: World, healthy: int) -> World:
    reports = world.services[FIRST].set("c000", report("c000", total=10, healthy=healthy))
    return world.evolve(services=world.services.set(FIRST, reports))


def _load(world: World) -> World:
    load = ServiceLoad(service=str(FIRST), source="cluster:c000", requests_per_second=5)
    return world.evolve(loads=Map(c000=Map({"0": LoadReport(loads=(load,))})))


def _tick(world: World) -> World:
    return world.evolve(clock=world.clock + 1)


def _cycle_lines(world: World, change) -> int:
    first, changed = next_cycle(Cycle(), world), change(world)
    assert first.settled

    def cycle() -> Cycle:
        after = next_cycle(first, changed)
        affects_data_planes(first, after)
        is_small_step(first, after)
        return after

    after = cycle()  # also fills the caches
    assert after.plan_digest == compute_plan(after.world)[0].digest()
    return lines_run(cycle)


@pytest.mark.parametrize("change", [_tick, _load])
def test_time_and_load_cost_the_same_with_any_number_of_services(change) -> None:
    assert _cycle_lines(_fleet(MANY), change) == _cycle_lines(_fleet(FEW), change)


def test_one_report_costs_the_same_with_any_number_of_services() -> None:
    many, few = (_with_implicit_service(_fleet(count)) for count in (MANY, FEW))
    assert _cycle_lines(many, partial(_report, healthy=0)) == _cycle_lines(few, partial(_report, healthy=0))


def test_an_implicit_service_does_not_make_each_cycle_sort_all_resources() -> None:
    many, few = (_with_implicit_service(_fleet(count)) for count in (MANY, FEW))
    assert _cycle_lines(many, _tick) == _cycle_lines(few, _tick)


def test_replanning_one_service_costs_the_same_with_any_number_of_services() -> None:
    def lines(world: World) -> int:
        memory, changed = replan(None, world).plan_cache, _report(world, healthy=0)
        memory.digest()
        assert replan(memory, changed).replanned_or_deleted_services == {FIRST}
        work = partial(replan, memory, changed, removals_only=True)
        return lines_run(work) + lines_run(work().plan_cache.digest)

    assert lines(_fleet(MANY)) == lines(_fleet(FEW))


def test_comparing_two_cycles_costs_the_same_with_any_number_of_services() -> None:
    def lines(world: World) -> int:
        before = next_cycle(Cycle(), _report(world, healthy=9))
        after = next_cycle(before, _report(before.world, healthy=10))
        assert not affects_data_planes(before, after)
        return sum(
            lines_run(partial(compare, before, after)) for compare in (affects_data_planes, is_small_step)
        )

    assert lines(_fleet(MANY)) == lines(_fleet(FEW))


def test_an_unchanged_plan_is_not_hashed_again() -> None:
    first = next_cycle(Cycle(), _fleet(FEW))
    assert next_cycle(first, _tick(first.world)).plan_digest is first.plan_digest


def _without_cluster(world: World, name: str) -> World:
    return world.evolve(documents=world.documents.delete(DocumentKey("Cluster", "", name)))


def test_a_joining_cluster_costs_its_own_row_and_column_of_the_cost_matrix() -> None:
    def lines(clusters: int) -> int:
        world = large_world(Size(services=0, clusters=clusters)).evolve(vantages=Map())
        return lines_run(partial(fleet_inputs_of, world, fleet_inputs_of(_without_cluster(world, "c003"))))

    assert lines(40) < 5 * lines(10)


def test_a_reused_cost_matrix_equals_a_new_one() -> None:
    world = large_world(Size(services=0, clusters=12))
    cluster = world.clusters()["c005"]
    elsewhere = cluster.model_copy(update={"spec": world.clusters()["c001"].spec})
    moved = world.evolve(documents=world.documents.set(cluster.key, elsewhere))
    worlds = [world, moved, _without_cluster(world, "c003"), _without_cluster(world, "c011"), World()]
    for before, after in permutations(worlds, 2):
        reused, new = fleet_inputs_of(after, fleet_inputs_of(before)).costs, fleet_inputs_of(after).costs
        assert (reused.row_by_source, reused.column_by_cluster) == (new.row_by_source, new.column_by_cluster)
        assert (reused.matrix.tolist(), reused.crosses_region.tolist()) == (
            new.matrix.tolist(),
            new.crosses_region.tolist(),
        )
