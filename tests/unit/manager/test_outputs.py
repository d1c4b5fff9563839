# SPDX-License-Identifier: Apache-2.0
"""What a cycle becomes: an assignment a cluster, and zones; one bad document never costs the others."""

import asyncio
import threading
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
from prometheus_client import CollectorRegistry
from structlog.testing import capture_logs

from gtm.manager.outputs.dns import compile_zones
from gtm.manager.outputs.xds import (
    AssignmentBuildFunction,
    AssignmentOutput,
    assignment_view_name,
    build_assignment,
)
from gtm.manager.planning.cycle import Cycle, next_cycle
from gtm.model.document import DnsZone, Document, Routing
from gtm.model.ids import DocumentKey, Position
from gtm.model.persistent_map import Map
from gtm.model.world import World
from gtm.xds.server.snapshot_cache import SnapshotCache
from gtm.xds.snapshot import AssembledAssignment, TranslationInput, build_snapshot
from tests.simulation.scripted import ScriptedFleet
from tests.support.fleet_records import WEB, cluster_document, report
from tests.support.waiting import all_threads_taken, until

CLUSTERS = {"eu": "eu", "us": "us", "ap": "ap"}
PLANNERS = {"m1": ("eu", "eu"), "m2": ("us", "us"), "m3": ("ap", "ap")}
EU = assignment_view_name("eu")


@pytest.fixture(scope="module")
def world() -> World:
    return ScriptedFleet(CLUSTERS, PLANNERS).world


def _cycle(world: World, before: Cycle | None = None) -> Cycle:
    return next_cycle(before or Cycle(), world)


@asynccontextmanager
async def _output(
    build: AssignmentBuildFunction | None = None, clock=time.monotonic
) -> AsyncIterator[tuple[AssignmentOutput, SnapshotCache]]:
    board = SnapshotCache()
    output = AssignmentOutput(board, CollectorRegistry(), build=build, clock=clock)
    task = asyncio.create_task(output.run())
    try:
        yield output, board
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)


async def _settled(output: AssignmentOutput) -> None:
    await until(lambda: output.settled)


def _zone(name: str, origin: str, **spec: object) -> DnsZone:
    body = {
        "origin": origin,
        "soa": {"mname": f"ns1.{origin}", "rname": f"hostmaster.{origin}"},
        "ns": [f"ns1.{origin}"],
        "records": [{"name": "ns1", "type": "A", "values": ["192.0.2.1"]}],
    }
    return DnsZone.model_validate({"metadata": {"name": name}, "spec": {**body, **spec}})


async def test_every_declared_cluster_gets_what_is_built_for_it(world: World) -> None:
    leaving = cluster_document("us", "us", state="leaving")
    world = world.evolve(documents=world.documents.set(leaving.key, leaving))
    cycle = _cycle(world)
    async with _output() as (output, board):
        assert output.position(EU) is None
        output.publish(cycle)
        assert not output.settled
        await _settled(output)
        assert sorted(output.digests) == ["ap", "eu", "us"]
        for cluster in CLUSTERS:
            built = build_snapshot(world, cycle.plan, cluster)
            assert board.get(assignment_view_name(cluster)) == built
            assert output.digests[cluster] == built.digest()
        assert output.position(EU) == world.position


async def test_assignments_stand_in_line_behind_nobodys_work(world: World) -> None:
    async with all_threads_taken(), _output() as (output, _):
        output.publish(_cycle(world))
        await _settled(output)


async def test_what_was_being_built_when_building_ended_is_built_afterwards(world: World) -> None:
    started = []

    def noted(edition, cluster, before):
        started.append(cluster)
        return build_assignment(edition, cluster, before)

    output = AssignmentOutput(SnapshotCache(), CollectorRegistry(), build=noted)
    output.publish(_cycle(world))
    for _ in range(2):
        task = asyncio.create_task(output.run())
        await until(lambda: bool(started) or output.settled)
        started.clear()
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)
    task = asyncio.create_task(output.run())
    await until(lambda: sorted(output.digests) == ["ap", "eu", "us"])
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)


async def test_a_slow_build_does_not_postpone_the_other_clusters(world):
    skipped = []

    def first_takes_an_hour(edition, cluster, before):
        skipped.append(0 if skipped else 3600)
        return build_assignment(edition, cluster, before)

    async with _output(first_takes_an_hour, lambda: time.monotonic() + sum(skipped)) as (output, _):
        output.publish(_cycle(world))
        await _settled(output)
        assert sorted(output.digests) == ["ap", "eu", "us"]


async def test_nothing_is_built_again_for_time_alone(world: World) -> None:
    async with _output() as (output, board):
        first = _cycle(world)
        output.publish(first)
        await _settled(output)
        built = board.get(assignment_view_name("eu"))
        later = world.evolve(clock=world.clock + 1, position=Position(1, 10**6))
        output.publish(_cycle(later, first))
        assert output.settled
        assert board.get(assignment_view_name("eu")) is built
        assert output.position(EU) == later.position, (
            "what stands is as new as the cycle that left it standing"
        )


async def test_while_something_waits_to_be_built_the_board_is_as_old_as_that(world: World) -> None:
    async with _output() as (output, _):
        first = _cycle(world)
        output.publish(first)
        await _settled(output)
        documents = world.documents.set(*_item(cluster_document("sa", "sa")))
        output.publish(_cycle(world.evolve(documents=documents, position=Position(1, 10**6)), first))
        assert output.position(EU) == world.position
        await _settled(output)
        assert output.position(EU) == Position(1, 10**6)


async def test_an_agent_that_comes_waits_for_no_other_clusters_assignment(world: World) -> None:
    later, others_may = Position(1, 10**6), threading.Event()

    def slow(
        edition: TranslationInput, cluster: str, before: AssembledAssignment | None
    ) -> tuple[AssembledAssignment, tuple[str, ...]]:
        if before is not None and cluster != "eu":
            others_may.wait()
        return build_assignment(edition, cluster, before)

    async with _output(slow) as (output, board):
        first = _cycle(world)
        output.publish(first)
        await _settled(output)
        board.watch(EU)
        output.publish(_cycle(world.evolve(documents=Map(world.documents.items()), position=later), first))
        try:
            await until(lambda: output.position(EU) == later)
            assert output.position(assignment_view_name("us")) == world.position
        finally:
            others_may.set()


async def test_whose_requests_must_go_elsewhere_is_served_first(world: World) -> None:
    built: list[str] = []

    def noted(
        edition: TranslationInput, cluster: str, before: AssembledAssignment | None
    ) -> tuple[AssembledAssignment, tuple[str, ...]]:
        built.append(cluster)
        return build_assignment(edition, cluster, before)

    document = world.global_services()[WEB]
    spec = document.spec.model_copy(update={"routing": Routing(strategy="nearest")})
    near = document.model_copy(update={"spec": spec})
    world = world.evolve(documents=world.documents.set(near.key, near))
    async with _output(noted) as (output, _):
        first = _cycle(world)
        output.publish(first)
        await _settled(output)
        built.clear()
        reports = world.services[WEB].set("us", report("us", total=3, healthy=0))
        sick = world.evolve(services=world.services.set(WEB, reports), position=Position(1, 10**6))
        output.publish(_cycle(sick, first))
        await _settled(output)
        assert sorted(built) == ["ap", "eu", "us"]
        assert built.index("us") < built.index("eu"), "only us had a share at us"


async def test_clusters_with_agents_elsewhere_get_their_turn_among_changes_without_end(world: World) -> None:
    built: set[str] = set()

    def noted(
        edition: TranslationInput, cluster: str, before: AssembledAssignment | None
    ) -> tuple[AssembledAssignment, tuple[str, ...]]:
        built.add(cluster)
        return build_assignment(edition, cluster, before)

    async with _output(noted) as (output, board):
        board.watch(assignment_view_name("eu"))
        cycle = _cycle(world)

        def goes_on() -> bool:
            nonlocal cycle
            documents = Map(cycle.world.documents.items())
            cycle = _cycle(cycle.world.evolve(documents=documents), cycle)
            output.publish(cycle)
            return built == set(CLUSTERS)

        await until(goes_on)


async def test_a_cluster_that_is_gone_is_forgotten(world: World) -> None:
    """Or two managers would never agree, one having been started later."""
    async with _output() as (output, _):
        first = _cycle(world)
        output.publish(first)
        await _settled(output)
        gone = world.evolve(documents=Map({k: d for k, d in world.documents.items() if k.name != "us"}))
        output.publish(_cycle(gone, first))
        await _settled(output)
        assert sorted(output.digests) == ["ap", "eu"]


async def test_a_fault_in_one_cluster_doesnt_stop_the_others(world: World) -> None:
    def broken(
        edition: TranslationInput, cluster: str, before: AssembledAssignment | None
    ) -> tuple[AssembledAssignment, tuple[str, ...]]:
        if cluster == "eu":
            raise RuntimeError("a gateway of lead")
        return build_assignment(edition, cluster, before)

    with capture_logs() as logs:
        async with _output(broken) as (output, board):
            output.publish(_cycle(world))
            await _settled(output)
    assert "assignment_not_built" in [line["event"] for line in logs]
    assert sorted(output.digests) == ["ap", "us"]
    assert board.get(assignment_view_name("eu")) is None
    assert "a gateway of lead" in output.faults["eu"][0].message
    assert not output.faults["us"]


def test_a_bad_zone_and_a_second_one_of_an_origin_are_left_out_alone() -> None:
    documents = [
        _zone("a", "example.org"),
        _zone("b", "example.org"),
        _zone("c", "example.com", records=[{"name": "ns1", "type": "A", "values": ["not an address"]}]),
        _zone("d", "example.net"),
    ]
    zones, findings = compile_zones(World(documents=Map({doc.key: doc for doc in documents})))
    assert [zone.origin for zone in zones] == [b"\x07example\x03org\0", b"\x07example\x03net\0"]
    assert len(findings) == 2
    assert findings[0].startswith("DnsZone b: ignored, because an older zone has the origin example.org")
    assert findings[1].startswith("DnsZone c: ")


def test_of_a_zone_that_turned_bad_the_last_good_one_stands() -> None:
    good = _zone("c", "example.com")
    zones, _ = compile_zones(World(documents=Map({good.key: good})))
    bad = _zone("c", "example.com", records=[{"name": "ns1", "type": "A", "values": ["not an address"]}])
    kept, findings = compile_zones(World(documents=Map({bad.key: bad})), zones)
    assert kept == zones
    assert findings[0].startswith("DnsZone c: ")


def _item(document: Document) -> tuple[DocumentKey, Document]:
    return document.key, document
