# SPDX-License-Identifier: Apache-2.0
"""Which assignments a manager builds, in which order, and at what cost."""

import asyncio
import sys
import time
from collections import Counter
from contextlib import asynccontextmanager

import pytest
from msgspec.structs import replace
from prometheus_client import CollectorRegistry
from rich.console import Console

from gtm.cli.commands.inspect.status import gateways_table
from gtm.incidents.control_plane import process_incidents
from gtm.incidents.facts import LocalProcessHealth
from gtm.manager.outputs.sharding import ManagerShard, withheld_assignment_alerts
from gtm.manager.outputs.xds import (
    KEEP_AFTER_DISCONNECT_S,
    AssignmentOutput,
    assignment_view_name,
    build_assignment,
)
from gtm.manager.planning.cycle import Cycle, next_cycle
from gtm.model.document import Cluster
from gtm.model.incident import IncidentSeverity
from gtm.model.persistent_map import Map
from gtm.model.view_rows import GatewayRow
from gtm.model.vote import WitnessHeartbeat
from gtm.model.world import World
from gtm.runtime.waiting import cancel_and_wait
from gtm.xds.resource import ENDPOINT
from gtm.xds.server.snapshot_cache import SnapshotCache
from gtm.xds.snapshot import build_snapshot, prepare_translation
from tests.benchmarks.assignments import reachable_world
from tests.benchmarks.routing_worlds import Size
from tests.property.test_assembly import health
from tests.support.waiting import until

NAMES = [f"c{number:03}" for number in range(600)]
BEAT = WitnessHeartbeat(instance="i", sequence=1, roles=("manager",))


def with_managers(world, *names):
    return world.evolve(heartbeats=world.heartbeats.update(dict.fromkeys(names, BEAT)))


def shards(*managers, standby=0):
    world = with_managers(World(), *managers)
    return {
        name: ManagerShard(manager_name=name, max_standby_clusters=standby).clusters(world, NAMES)
        for name in managers
    }


@pytest.fixture(scope="module")
def world():
    return reachable_world(Size(services=3, clusters=12, presence=0.3))


@asynccontextmanager
async def building(**options):
    board = SnapshotCache()
    output = AssignmentOutput(board, CollectorRegistry(), **options)
    task = asyncio.create_task(output.run())

    async def publish(cycle):
        output.publish(cycle)
        await until(lambda: output.settled)

    try:
        yield output, board, publish
    finally:
        await cancel_and_wait(task)


def test_each_cluster_has_one_manager_and_a_new_manager_only_takes_clusters():
    two, three = shards("m1", "m2"), shards("m1", "m2", "m3")
    assert Counter(name for each in three.values() for name in each) == Counter(NAMES)
    assert all(170 < len(each) < 230 for each in three.values())
    assert three["m1"] < two["m1"]
    assert three["m2"] < two["m2"]


def test_the_standby_set_is_bounded_and_holds_clusters_that_the_manager_would_take_over():
    own, kept = shards("m1", "m2", "m3")["m1"], shards("m1", "m2", "m3", standby=20)["m1"]
    assert len(kept - own) == 20
    assert kept <= shards("m1", "m2")["m1"] | shards("m1", "m3")["m1"]


def test_dns_nodes_and_agents_get_no_shard():
    others = Map({"dns-1": replace(BEAT, roles=("dns",)), "eu": WitnessHeartbeat(instance="i", sequence=1)})
    assert ManagerShard(manager_name="m1", max_standby_clusters=0).clusters(
        World(heartbeats=others), NAMES
    ) == set(NAMES)


def test_every_manager_reports_an_assignment_that_one_withholds():
    world = World(heartbeats=Map({"m2": replace(BEAT, withheld_assignments=("eu", "us"))}))
    (alert,) = withheld_assignment_alerts(world, clusters_built_here={"us"})
    assert "assignment of eu is withheld" in alert.message
    assert "m2" in alert.message
    (incident,) = process_incidents(World(), LocalProcessHealth(process_name="m1", errors=[alert]))
    assert incident.severity is IncidentSeverity.CRITICAL


async def test_a_manager_builds_its_shard_and_follows_the_other_managers_coming_and_going(world):
    shard, both = ManagerShard(manager_name="m1", max_standby_clusters=1), with_managers(world, "m1", "m2")
    cycle = next_cycle(Cycle(), both)
    async with building(shard=shard) as (output, _, publish):
        for state in (both, with_managers(world, "m1"), both):
            await publish(cycle := next_cycle(cycle, state))
            assert output.digests.keys() == shard.clusters(state, world.clusters())
        assert 1 < len(output.digests) < 12


async def test_a_guest_is_built_on_demand_kept_current_and_forgotten_a_while_after_it_leaves(world):
    world, skipped = with_managers(world, "m1", "m2"), []
    options = {
        "shard": ManagerShard(manager_name="m1", max_standby_clusters=0),
        "clock": lambda: time.monotonic() + sum(skipped),
    }
    async with building(**options) as (output, board, publish):
        await publish(cycle := next_cycle(Cycle(), world))
        guest = min(world.clusters().keys() - output.digests.keys())
        view = assignment_view_name(guest)
        assert output.position(view) is None
        watch = board.watch(view)
        await until(lambda: output.position(view) is not None)
        skipped.append(2 * KEEP_AFTER_DISCONNECT_S)
        await publish(cycle := next_cycle(cycle, health(0, 0, 0, world)))
        assert board.get(view) == build_snapshot(cycle.world, cycle.plan, guest)
        board.release(watch)
        await publish(cycle)
        assert board.get(view) is not None
        skipped.append(KEEP_AFTER_DISCONNECT_S)
        await publish(cycle)
        assert board.get(view) is None
        assert guest not in output.digests


async def test_a_takeover_of_many_agents_does_not_hold_up_a_failover_for_the_others(world):
    world, built, skipped, is_takeover = with_managers(world, "m1", "m2"), [], [], False

    def first_builds_are_slow(edition, cluster, before):
        built.append(cluster)
        skipped.append(0.9 if before is None and is_takeover else 0)
        return build_assignment(edition, cluster, before)

    options = {"build": first_builds_are_slow, "clock": lambda: time.monotonic() + sum(skipped)}
    async with building(shard=ManagerShard(manager_name="m1", max_standby_clusters=0), **options) as (
        output,
        board,
        publish,
    ):
        await publish(cycle := next_cycle(Cycle(), world))
        served, guests = min(output.digests), world.clusters().keys() - output.digests.keys()
        assert len(guests) > 3
        built.clear()
        is_takeover = True
        for name in (*guests, served):
            board.watch(assignment_view_name(name))
        await publish(next_cycle(cycle, health(0, 0, 0, world)))
        assert len(guests.intersection(built[: built.index(served)])) <= 1
        assert guests <= set(built)


def rebuild_after_a_failure(world):
    """Return c000's assignments before and after, and the function calls and lines that the second took."""
    first = next_cycle(Cycle(), world)
    edition = prepare_translation(first.world, first.plan)
    before = {name: build_assignment(edition, name, None)[0] for name in ("c000", "c001")}
    second = next_cycle(first, health(0, 0, 0, world))
    edition = prepare_translation(second.world, second.plan, edition)
    build_assignment(edition, "c001", before["c001"])  # pays for the work that all clusters share
    steps, tracer = [], sys.gettrace()

    def count(*_):
        steps.append(1)
        return count

    sys.settrace(count)
    try:
        after, errors = build_assignment(edition, "c000", before["c000"])
    finally:
        sys.settrace(tracer)
    assert not errors
    assert after.snapshot.digest() == build_snapshot(second.world, second.plan, "c000").digest()
    return before["c000"].snapshot, after.snapshot, len(steps)


def test_the_cost_of_a_failover_for_one_cluster_does_not_grow_with_the_services():
    costs = []
    for services in (2, 200):
        world = reachable_world(Size(services=services, clusters=4, presence=0.75))
        before, after, steps = rebuild_after_a_failure(world)
        assert after.of(ENDPOINT) != before.of(ENDPOINT)
        costs.append(steps)
    assert costs[1] < costs[0] + 100


@pytest.mark.parametrize(("namespace", "is_affected"), [("bench", True), ("other", False)])
def test_a_failover_changes_a_scoped_cluster_only_if_it_imports_the_service(namespace, is_affected):
    world = reachable_world(Size(services=2, clusters=4, presence=1))
    reports = Map({key: found.delete("c000") for key, found in world.services.items()})
    written = world.clusters()["c000"].model_dump()
    written["spec"]["imports"] = {"namespaces": [namespace]}
    scoped = Cluster.model_validate(written)
    before, after, _ = rebuild_after_a_failure(
        world.evolve(services=reports, documents=world.documents.set(scoped.key, scoped))
    )
    assert (after.resources is not before.resources) is is_affected


@pytest.mark.parametrize("assignment", ["", "abc"])
def test_the_status_table_marks_a_gateway_whose_assignment_was_not_compared(assignment):
    row = GatewayRow("eu", "gw", "SYNCED", "", "d", "d", assignment, since_s=0, remaining={}, nacks=[])
    console = Console(record=True, width=200)
    console.print(gateways_table([row]))
    assert ("as its agent reports" in console.export_text()) is not bool(assignment)
