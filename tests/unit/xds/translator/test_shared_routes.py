# SPDX-License-Identifier: Apache-2.0
"""Clusters with the same route share its load assignments, and unchanged routes are not built again."""

from dataclasses import replace

from gtm.manager.planning.cycle import Cycle, next_cycle
from gtm.xds.translator.load_assignments import load_assignments
from gtm.xds.translator.translation_input import prepare_translation
from tests.benchmarks.assignments import reachable_world
from tests.benchmarks.routing_worlds import Size
from tests.support.fleet_records import report

SIZE = Size(services=1, clusters=50, presence=0.04)


def test_each_distinct_route_is_built_once_with_the_same_result() -> None:
    cycle = next_cycle(Cycle(), reachable_world(SIZE))
    shared = prepare_translation(cycle.world, cycle.plan)
    distinct = set()
    for cluster in cycle.plan.clusters:
        built = load_assignments(shared, cluster, None, {})
        with_empty_cache = replace(shared)
        assert built == load_assignments(with_empty_cache, cluster, None, {})
        distinct.update(built.values())
    assert 0 < len(shared.assignments_by_route) <= len(distinct) < SIZE.clusters / 2


def test_a_report_that_changes_no_route_rebuilds_nothing() -> None:
    world = reachable_world(SIZE)
    first = next_cycle(Cycle(), world)
    before = prepare_translation(first.world, first.plan)
    ((service, reports),) = world.services.items()
    cluster = min(reports)
    for healthy, expected in ((11, []), (0, [service])):
        changed = reports.set(cluster, report(cluster, total=11, healthy=healthy))
        cycle = next_cycle(first, world.evolve(services=world.services.set(service, changed)))
        assert prepare_translation(cycle.world, cycle.plan, before).replanned_since(before) == expected
