# SPDX-License-Identifier: Apache-2.0
"""The planning loop on an in-memory store: failures are isolated, and no change is lost."""

import asyncio
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
from prometheus_client import CollectorRegistry
from structlog.testing import capture_logs

from gtm.manager.planning.cycle import Cycle, next_cycle
from gtm.manager.planning.loop import HOLD_S, NextCycleFunction, Planner, _is_small_change
from gtm.model.document import Document
from gtm.model.document.global_service import Routing
from gtm.model.reason import Reason
from gtm.model.world import World
from gtm.store import codec, keys
from gtm.store.follower import Follower
from gtm.store.memory import MemoryStore
from gtm.store.protocol import Put
from tests.support.records import cluster, examples, heartbeat, report, service
from tests.support.waiting import all_threads_taken, until


class Sink:
    """An output that remembers."""

    def __init__(self) -> None:
        self.cycles: list[Cycle] = []
        self.at_s: list[float] = []

    def publish(self, cycle: Cycle) -> None:
        self.cycles.append(cycle)
        self.at_s.append(time.monotonic())


class Broken:
    """An output that always fails."""

    def publish(self, _cycle: Cycle) -> None:
        raise RuntimeError("no plane to fly")


@asynccontextmanager
async def _planning(
    store: MemoryStore,
    *outputs: Sink | Broken,
    registry: CollectorRegistry | None = None,
    make: NextCycleFunction = next_cycle,
) -> AsyncIterator[Planner]:
    registry = registry or CollectorRegistry()
    follower = Follower(store, registry=registry)
    planner = Planner(
        store,
        follower,
        outputs,
        node_name="m1",
        witness_heartbeat_timeout_s=15,
        registry=registry,
        compute_next_cycle=make,
    )
    task = asyncio.create_task(planner.run())
    try:
        yield planner
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)


def _documents(*names: str) -> list[Put]:
    documents: list[Document] = [*map(cluster, names), service("web", "web.example.org")]
    return [Put(keys.document(doc.key), codec.encode(doc)) for doc in documents]


async def test_a_change_is_planned_for_handed_out_and_its_facts_recorded() -> None:
    store, sink = MemoryStore(), Sink()
    await store.commit([], _documents("eu", "us"))
    async with _planning(store, sink) as planner:
        await until(lambda: planner.settled and len(planner.cycle.plan.clusters) == 2)
        assert sink.cycles[-1] is planner.cycle
        await store.commit(
            [], [Put(keys.service_report("eu", service("web").service), codec.encode(report(1, 4)))]
        )
        await until(lambda: bool(planner.cycle.world.service_ledgers))
        await until(lambda: planner.settled)


async def test_one_planes_fault_keeps_no_plan_from_the_other_and_ends_nothing() -> None:
    store, sink, registry = MemoryStore(), Sink(), CollectorRegistry()
    async with _planning(store, Broken(), sink, registry=registry) as planner:
        planner.subscribe(lambda cycle: [][len(cycle.plan.clusters)])
        await store.commit([], _documents("eu"))
        await until(lambda: bool(sink.cycles) and "eu" in sink.cycles[-1].plan.clusters)
        assert (registry.get_sample_value("gtm_planner_failures_total") or 0) >= 2


async def test_a_world_that_cant_be_planned_leaves_the_last_plan_and_is_caught_up_with() -> None:
    store, sink = MemoryStore(), Sink()
    await store.commit([], _documents("eu"))
    broken = False

    def make(previous: Cycle, world: World) -> Cycle:
        if broken:
            raise ZeroDivisionError("a world of naught")
        return next_cycle(previous, world)

    with capture_logs() as logs:
        async with _planning(store, sink, make=make) as planner:
            await until(lambda: planner.settled)
            stood = planner.cycle.plan_digest
            broken = True
            await store.commit([], _documents("us"))
            await until(lambda: bool(planner.error))
            assert planner.cycle.plan_digest == stood
            assert not planner.settled
            assert planner.error == "ZeroDivisionError: a world of naught"
            broken = False
            # Nothing but time changes from now on: what failed must not be forgotten.
            await until(lambda: not planner.error)
            assert set(planner.cycle.plan.clusters) == {"eu", "us"}
    assert "plan_failed" in [line["event"] for line in logs]


async def test_plan_time_is_published_without_planning_while_nothing_is_due() -> None:
    store, sink, planned = MemoryStore(), Sink(), []

    def make(previous: Cycle, world: World) -> Cycle:
        planned.append(world)
        return next_cycle(previous, world)

    await store.commit([], _documents())
    async with _planning(store, sink, make=make) as planner:
        await until(lambda: planner.settled)
        plan_time = planner.cycle.plan.plan_time
        planned.clear()
        await until(lambda: sink.cycles[-1].plan.plan_time > plan_time)
    assert not planned


async def test_a_store_that_goes_away_changes_nothing() -> None:
    store, sink = MemoryStore(), Sink()
    await store.commit([], _documents("eu"))
    async with _planning(store, sink) as planner:
        await until(lambda: planner.settled)
        before = planner.cycle
        store.interrupt()
        revision = planner.cycle.world.position
        with pytest.raises(TimeoutError):
            await until(lambda: planner.cycle.world.position != revision, deadline_s=0.7)
        assert planner.cycle.plan_digest == before.plan_digest
        store.resume()
        await store.commit([], _documents("us"))
        await until(lambda: "us" in planner.cycle.plan.clusters)


async def test_planning_does_not_wait_for_the_shared_thread_pool() -> None:
    store = MemoryStore()
    await store.commit([], _documents("eu"))
    async with all_threads_taken(), _planning(store) as planner:
        await until(lambda: "eu" in planner.cycle.plan.clusters)


async def test_a_planner_that_was_ended_goes_on_where_it_was() -> None:
    store, registry = MemoryStore(), CollectorRegistry()
    await store.commit([], _documents("eu", "us"))
    follower = Follower(store, registry=registry)
    planner = Planner(store, follower, (), node_name="m1", witness_heartbeat_timeout_s=15, registry=registry)
    for healthy in (4, 0, 4, 0):
        task = asyncio.create_task(planner.run())
        await until(lambda: planner.settled)
        records = codec.encode(report(healthy, 4))
        await store.commit([], [Put(keys.service_report("eu", service("web").service), records)])
        task.cancel()  # in the middle of it
        await asyncio.gather(task, return_exceptions=True)
    task = asyncio.create_task(planner.run())
    await until(lambda: planner.settled and "eu/local" in _out(planner))
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)


def _out(planner: Planner) -> set[str]:
    return {key for ledger in planner.cycle.world.service_ledgers.values() for key in ledger.out}


async def _return(store: MemoryStore, planner: Planner) -> None:
    """A service goes from eu, which leaves us, and comes back. Its fact may not be recorded then."""
    profile = codec.encode(examples()["clusters/eu-1/profile"])
    there = codec.encode(report(4, 4))
    spec = service("web", "web.example.org").spec
    routing = Routing.model_validate(
        {"strategy": "failover", "order": ["eu", "us"], "ramp": {"step": "100%"}}
    )
    document = service("web").model_copy(update={"spec": spec.model_copy(update={"routing": routing})})
    await store.commit([], [Put(keys.document(document.key), codec.encode(document))])
    for name in ("eu", "us"):
        beat = codec.encode(heartbeat())
        await store.commit([], [Put(keys.profile(name), profile), Put(keys.heartbeat(name), beat)])
    await store.commit([], [Put(keys.service_report("us", service("web").service), there)])
    for healthy in (4, 0, 4):
        await until(lambda: planner.settled)
        record = codec.encode(report(healthy, 4))
        await store.commit([], [Put(keys.service_report("eu", service("web").service), record)])
        await until(lambda: _healthy(planner) == healthy)  # noqa: B023 - awaited at once


def _healthy(planner: Planner) -> int | None:
    """Endpoints in eu that the present plan counts on."""
    parts = planner.cycle.plan.services["shop/web"].clusters
    return parts["eu"].healthy if "eu" in parts else None


async def test_a_return_is_handed_out_when_its_fact_is_recorded_or_after_a_moment() -> None:
    store, sink = MemoryStore(), Sink()
    await store.commit([], _documents("eu", "us"))
    waiting: list[tuple[Cycle, float]] = []

    def make(previous: Cycle, world: World) -> Cycle:
        cycle = next_cycle(previous, world)
        if _waits(cycle):
            waiting.append((cycle, time.monotonic()))
        return cycle

    async with _planning(store, sink, make=make) as planner:
        await _return(store, planner)
        await until(lambda: planner.settled and sink.cycles[-1] is planner.cycle)
        assert "eu/public" not in _out(planner)
    first, made_s = waiting[0]
    handed_out_s = [at_s for cycle, at_s in zip(sink.cycles, sink.at_s, strict=True) if cycle is first]
    assert all(at_s - made_s >= HOLD_S for at_s in handed_out_s)


async def test_a_withheld_plan_is_published_if_the_next_plan_fails() -> None:
    store, sink = MemoryStore(), Sink()
    await store.commit([], _documents("eu", "us"))
    broken = False

    def make(previous: Cycle, world: World) -> Cycle:
        nonlocal broken
        if broken:
            raise ZeroDivisionError("a world of naught")
        cycle = next_cycle(previous, world)
        broken = _waits(cycle)
        return cycle

    async with _planning(store, sink, make=make) as planner:
        await _return(store, planner)
        await until(lambda: bool(planner.error) and sink.cycles[-1] is planner.cycle)
        assert _waits(sink.cycles[-1])
        broken = False
        await until(lambda: planner.settled and sink.cycles[-1] is planner.cycle)


async def test_a_failback_that_cannot_be_recorded_is_published_unchanged() -> None:
    store, sink = MemoryStore(), Sink()
    await store.commit([], _documents("eu", "us"))

    def make(previous: Cycle, world: World) -> Cycle:
        cycle = next_cycle(previous, world)
        if _waits(cycle):
            store.interrupt()
        return cycle

    async with _planning(store, sink, make=make) as planner:
        await _return(store, planner)
        await until(lambda: _waits(sink.cycles[-1]))


def _waits(cycle: Cycle) -> bool:
    """Whether eu is back, and nobody has written it down."""
    routes = cycle.plan.services["shop/web"].routes if "shop/web" in cycle.plan.services else ()
    return any(one.because.reason is Reason.RETURN_UNRECORDED for route in routes for one in route.excluded)


async def test_listeners_may_come_and_go() -> None:
    store = MemoryStore()
    heard: list[str] = []
    async with _planning(store) as planner:
        end = planner.subscribe(lambda cycle: heard.append(cycle.plan_digest))
        await until(lambda: bool(heard))
        end()
        count = len(heard)
        await store.commit([], _documents("eu"))
        await until(lambda: "eu" in planner.cycle.plan.clusters)
        assert len(heard) == count


async def test_every_kind_of_record_can_be_planned_with() -> None:
    store = MemoryStore(cluster_id=17_000_000_000_000_000_001)
    await store.commit([], [Put(key, codec.encode(record)) for key, record in examples().items()])
    async with _planning(store) as planner:
        await until(lambda: planner.settled)
        assert planner.cycle.plan.services


def test_a_vote_on_one_services_targets_is_a_small_change() -> None:
    before = Cycle()
    vote = keys.target_votes("m1", service("web").service)
    assert _is_small_change(before, before.world, frozenset({vote}))
    assert not _is_small_change(before, before.world, frozenset({vote, keys.document(cluster("eu").key)}))
