# SPDX-License-Identifier: Apache-2.0
"""A failure overtakes the replanning for new demand, and the builds for agents that are not connected."""

import asyncio

from prometheus_client import CollectorRegistry

from gtm.manager.outputs.build_queue import (
    BACKGROUND_BUILD_DELAY_S,
    BACKGROUND_YIELD_S,
    BuildPriority,
    BuildQueue,
)
from gtm.manager.planning.cycle import REBALANCE_BATCH, Cycle, next_batched_cycle
from gtm.manager.planning.loop import Planner
from gtm.model.world import World
from gtm.routing.compute import compute_plan
from gtm.runtime.waiting import cancel_and_wait
from gtm.store import codec, keys
from gtm.store.follower import Follower
from gtm.store.memory import MemoryStore
from gtm.store.protocol import Put
from gtm.store.state_file import records_of
from tests.benchmarks.routing_worlds import Size, large_world
from tests.support.fleet_records import report
from tests.support.waiting import until


def fleet(load: float) -> World:
    return large_world(Size(services=8 * REBALANCE_BATCH, clusters=2, presence=1, load=load))


async def test_a_failure_is_published_before_the_fleet_is_rebalanced() -> None:
    store = MemoryStore()
    world = fleet(0.2)
    for key, record in records_of(world):
        await store.commit([], [Put(key, codec.encode(record))])
    service = max(world.services)
    failure = Put(keys.service_report("c000", service), codec.encode(report("c000", total=10, healthy=0)))
    unreported = [failure]
    loop = asyncio.get_running_loop()

    def report_while_rebalancing(previous: Cycle, state: World) -> Cycle:
        if previous.is_rebalancing and not previous.has_removal_only_plans and unreported:
            asyncio.run_coroutine_threadsafe(store.commit([], [unreported.pop()]), loop).result()
        return next_batched_cycle(previous, state)

    registry = CollectorRegistry()
    planner = Planner(
        store,
        Follower(store, registry=registry),
        [],
        node_name="m1",
        witness_heartbeat_timeout_s=600,
        registry=registry,
        compute_next_cycle=report_while_rebalancing,
    )
    task = asyncio.create_task(planner.run())
    try:
        await until(lambda: planner.settled)
        published: list[Cycle] = []
        planner.subscribe(published.append)
        loads = records_of(World(loads=fleet(0.9).loads))
        await store.commit([], [Put(key, codec.encode(record)) for key, record in loads])
        await until(lambda: not unreported and planner.settled)
    finally:
        await cancel_and_wait(task)
    removal = next(
        cycle
        for cycle in published
        if not any("c000" in route.weights for route in cycle.plan.services[str(service)].routes)
    )
    assert removal.is_rebalancing
    assert published[-1].plan == compute_plan(published[-1].world)[0]


def test_background_builds_give_way_to_updates_but_do_not_starve() -> None:
    queue = BuildQueue()
    queue.add(["disconnected"], BuildPriority.BACKGROUND, 0)
    assert queue.due(BACKGROUND_BUILD_DELAY_S)[0] is BuildPriority.BACKGROUND
    queue.add(["connected"], BuildPriority.UPDATE, BACKGROUND_BUILD_DELAY_S)
    assert queue.due(BACKGROUND_BUILD_DELAY_S)[0] is BuildPriority.UPDATE
    assert queue.due(BACKGROUND_BUILD_DELAY_S + BACKGROUND_YIELD_S)[0] is BuildPriority.BACKGROUND
