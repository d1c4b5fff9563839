# SPDX-License-Identifier: Apache-2.0
import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager

import pytest
from prometheus_client import CollectorRegistry

from gtm.model.errors import RecordError, StoreUnavailable
from gtm.monitor.witness.heartbeat_lease import HeartbeatLease, TakenOver
from gtm.store.memory import MemoryStore
from gtm.store.protocol import Committed, Compare, Delete, Listing, Put, WriteOperation
from gtm_agent.reporting.etcd_writer import ReportPublisher
from tests.support import waiting

PREFIX = "clusters/eu/"


@asynccontextmanager
async def publishing(
    *there: Put, store: MemoryStore | None = None
) -> AsyncIterator[tuple[MemoryStore, ReportPublisher, asyncio.Task[None]]]:
    """A publisher at work, and its store, in which `there` stands already."""
    store, registry = store or MemoryStore(), CollectorRegistry()
    await store.commit((), there)
    publisher = ReportPublisher("eu", store, HeartbeatLease("eu", store, 15, registry), registry)
    task = asyncio.create_task(publisher.run())
    try:
        yield store, publisher, task
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)
        await store.close()


async def until(store: MemoryStore, wanted: dict[str, bytes]) -> None:
    """Wait until exactly this stands under the cluster's prefix."""
    async with asyncio.timeout(45):
        async for _ in store.follow():
            if store.reachable() and await held(store) == wanted:
                return


async def held(store: MemoryStore) -> dict[str, bytes]:
    return {entry.key.removeprefix(PREFIX): entry.value for entry in (await store.list(PREFIX)).entries}


async def test_only_changed_keys_are_written_and_unwanted_keys_are_deleted() -> None:
    there = Put(PREFIX + "same", b"1"), Put(PREFIX + "gone", b"1")
    async with publishing(*there) as (store, publisher, _):
        publisher.want(PREFIX + "same", b"1")
        publisher.want(PREFIX + "new", b"1")
        await publisher.listed.wait()
        assert await held(store) == {"same": b"1", "gone": b"1"}
        publisher.open()
        await until(store, {"same": b"1", "new": b"1"})
        assert next(e for e in (await store.list(PREFIX)).entries if e.key.endswith("same")).mod_revision == 2
        publisher.drop(PREFIX + "new")
        await until(store, {"same": b"1"})


async def test_the_latest_value_wins_while_the_store_is_away() -> None:
    async with publishing() as (store, publisher, _):
        publisher.want(PREFIX + "a", b"0")
        publisher.open()
        await until(store, {"a": b"0"})
        revision = (await store.list("")).revision
        store.interrupt()
        for number in range(1, 50):
            publisher.want(PREFIX + "a", str(number).encode())
            await asyncio.sleep(0)
        store.resume()
        await until(store, {"a": b"49"})
        # A heartbeat may be in between where the transaction had to be tried again.
        assert (await store.list("")).revision <= revision + 2


async def test_deferred_writes_go_with_the_next_urgent_write_or_after_a_delay() -> None:
    async with publishing() as (store, publisher, _):
        publisher.want(PREFIX + "report", b"0")
        publisher.open()
        await until(store, {"report": b"0"})
        publisher.want(PREFIX + "status", b"0", is_urgent=False)
        publisher.want(PREFIX + "report", b"1")
        await until(store, {"report": b"1", "status": b"0"})
        assert len({entry.mod_revision for entry in (await store.list(PREFIX)).entries}) == 1
        for number in range(1, 50):
            publisher.want(PREFIX + "status", str(number).encode(), is_urgent=False)
        before = (await store.list("")).revision
        await until(store, {"report": b"1", "status": b"49"})
        assert (await store.list("")).revision == before + 1


class LateStore(MemoryStore):
    """Gives up on one commit, which takes place all the same, `late`."""

    def __init__(self) -> None:
        super().__init__()
        self.gives_up, self.late = False, ()

    async def commit(self, compares: Sequence[Compare], operations: Sequence[WriteOperation]) -> Committed:
        if self.gives_up:
            self.gives_up, self.late = False, tuple(operations)
            raise StoreUnavailable("no answer in time")
        return await super().commit(compares, operations)


async def test_an_abandoned_write_that_commits_late_is_corrected() -> None:
    store = LateStore()
    async with publishing(store=store) as (_, publisher, _task):
        publisher.want(PREFIX + "web", b"healthy")
        publisher.open()
        await until(store, {"web": b"healthy"})
        store.gives_up = True
        publisher.want(PREFIX + "web", b"down")
        await waiting.until(lambda: bool(store.late))
        publisher.want(PREFIX + "web", b"healthy")
        await store.commit((), store.late)
        await until(store, {"web": b"healthy"})


class NarrowStore(MemoryStore):
    """Takes so many bytes in one transaction, as etcd does."""

    at_once = 1_572_864

    async def commit(self, compares: Sequence[Compare], operations: Sequence[WriteOperation]) -> Committed:
        if sum(len(each.value) for each in operations if isinstance(each, Put)) > self.at_once:
            raise RecordError("request is too large")
        return await super().commit(compares, operations)


@pytest.mark.parametrize("at_once", [NarrowStore.at_once, 100_000], ids=["as etcd", "told to take less"])
async def test_an_oversized_record_blocks_no_other_write(at_once: int) -> None:
    store = NarrowStore()
    store.at_once = at_once
    async with publishing(store=store) as (_, publisher, task):
        wanted = {f"endpoints/shop/db/{number}": b"x" * 40_000 for number in range(60)}
        for key, value in wanted.items():
            publisher.want(PREFIX + key, value)
        publisher.want(PREFIX + "services/shop/huge", b"x" * 2_000_000)
        publisher.want(PREFIX + "services/shop/web", b"{}")
        publisher.open()
        wanted["services/shop/web"] = b"{}"
        await until(store, wanted)
        publisher.want(PREFIX + "services/shop/huge", b"{}")
        await until(store, wanted | {"services/shop/huge": b"{}"})
        assert not task.done()


async def test_a_wiped_store_gets_everything_again() -> None:
    async with publishing() as (store, publisher, _):
        wanted = {f"services/shop/s{i}": b"{}" for i in range(250)}
        for key, value in wanted.items():
            publisher.want(PREFIX + key, value)
        publisher.open()
        await until(store, wanted)
        store.replace(Listing((), 1, cluster_id=9))
        await until(store, wanted)
        await store.commit((), [Delete(PREFIX + "services/shop/s7"), Put(PREFIX + "services/shop/s8", b"?")])
        await until(store, wanted)


async def test_a_newer_agent_ends_this_one() -> None:
    async with publishing() as (store, old, task):
        old.want(PREFIX + "a", b"old")
        old.open()
        await until(store, {"a": b"old"})
        await HeartbeatLease("eu", store, 15, CollectorRegistry()).beat()
        old.want(PREFIX + "a", b"older")
        with pytest.raises(ExceptionGroup) as caught:
            async with asyncio.timeout(45):
                await task
        assert caught.group_contains(TakenOver)
        assert await held(store) == {"a": b"old"}


def test_another_clusters_keys_are_refused() -> None:
    store = MemoryStore()
    publisher = ReportPublisher(
        "eu", store, HeartbeatLease("eu", store, 15, CollectorRegistry()), CollectorRegistry()
    )
    with pytest.raises(ValueError, match="clusters/eu/"):
        publisher.want("clusters/us/profile", b"{}")
