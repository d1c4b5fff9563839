# SPDX-License-Identifier: Apache-2.0
"""Facts on a store whose commits take as long as the test wants."""

import asyncio
from collections.abc import Sequence

import pytest
from prometheus_client import CollectorRegistry

from gtm.health.liveness import ClockAdvance
from gtm.manager.planning.ledger_writer import LedgerWriter
from gtm.model.errors import RecordError
from gtm.model.ledger import ClusterLedger, LedgerWrite, Withdrawal
from gtm.store import codec, keys
from gtm.store.memory import MemoryStore
from gtm.store.protocol import Committed, Compare, Put, WriteOperation
from tests.support.waiting import until


class SlowStore(MemoryStore):
    """Every commit waits until `gate` is open; `commits` counts those begun."""

    def __init__(self) -> None:
        super().__init__()
        self.gate = asyncio.Event()
        self.commits = 0
        self.too_big = False

    async def commit(self, compares: Sequence[Compare], operations: Sequence[WriteOperation]) -> Committed:
        self.commits += 1
        await self.gate.wait()
        if self.too_big:
            raise RecordError("too big")
        return await super().commit(compares, operations)


def _fact(at: float, *, revision: int = 0) -> LedgerWrite:
    key = keys.cluster_ledger("eu")
    return LedgerWrite(
        key=key, record=ClusterLedger(lost=Withdrawal(at=at)), compares=((key, revision),), reason="r"
    )


async def _idle(recorder: LedgerWriter) -> None:
    await until(lambda: recorder.idle)


async def _stored(store: MemoryStore) -> float | None:
    for entry in (await store.list(keys.cluster_ledger("eu"))).entries:
        record = codec.decode(entry.key, entry.value)
        assert isinstance(record, ClusterLedger)
        assert record.lost is not None
        return record.lost.at
    return None


def _count(registry: CollectorRegistry, result: str) -> float:
    return registry.get_sample_value("gtm_planner_facts_total", {"result": result}) or 0.0


@pytest.fixture
def registry() -> CollectorRegistry:
    return CollectorRegistry()


async def test_the_same_proposal_is_under_way_once(registry: CollectorRegistry) -> None:
    store = SlowStore()
    recorder = LedgerWriter(store, registry)
    for _ in range(3):
        recorder.offer([_fact(1.0)])
        await until(lambda: store.commits == 1)
    assert not recorder.idle
    store.gate.set()
    await _idle(recorder)
    assert (store.commits, await _stored(store)) == (1, 1.0)
    assert _count(registry, "recorded") == 1


async def test_a_proposal_that_came_meanwhile_isnt_lost_with_the_one_that_lost(
    registry: CollectorRegistry,
) -> None:
    store = SlowStore()
    recorder = LedgerWriter(store, registry)
    recorder.offer([_fact(1.0, revision=7)])
    await until(lambda: store.commits == 1)
    recorder.offer([_fact(2.0, revision=8)])
    recorder.offer([_fact(3.0)])
    store.gate.set()
    await _idle(recorder)
    assert (store.commits, await _stored(store)) == (2, 3.0)
    assert (_count(registry, "lost"), _count(registry, "recorded")) == (1, 1)


async def test_a_proposal_that_came_meanwhile_is_void_once_the_first_is_recorded(
    registry: CollectorRegistry,
) -> None:
    store = SlowStore()
    recorder = LedgerWriter(store, registry)
    recorder.offer([_fact(1.0)])
    await until(lambda: store.commits == 1)
    recorder.offer([_fact(2.0)])
    store.gate.set()
    await _idle(recorder)
    assert (store.commits, await _stored(store)) == (1, 1.0)


async def test_a_proposal_made_on_top_of_the_first_is_recorded_too(registry: CollectorRegistry) -> None:
    """The watch shows what was written before the write itself returns."""
    store = SlowStore()
    recorder = LedgerWriter(store, registry)
    recorder.offer([_fact(1.0)])
    await until(lambda: store.commits == 1)
    recorder.offer([_fact(2.0, revision=2)])
    store.gate.set()
    await _idle(recorder)
    assert await _stored(store) == 2.0
    await recorder.close()


async def test_an_unreachable_store_loses_nothing_that_is_proposed_again(registry: CollectorRegistry) -> None:
    store = SlowStore()
    store.gate.set()
    store.interrupt()
    recorder = LedgerWriter(store, registry)
    recorder.offer([_fact(1.0)])
    await _idle(recorder)
    store.resume()
    recorder.offer([_fact(1.0)])
    await _idle(recorder)
    assert (_count(registry, "unavailable"), await _stored(store)) == (1, 1.0)


async def test_a_fact_that_the_store_refuses_ends_nothing(registry: CollectorRegistry) -> None:
    store = SlowStore()
    store.gate.set()
    store.too_big = True
    recorder = LedgerWriter(store, registry)
    recorder.offer([_fact(1.0)])
    await _idle(recorder)
    assert _count(registry, "refused") == 1


async def test_a_record_is_removed_by_a_write_without_one(registry: CollectorRegistry) -> None:
    store = SlowStore()
    store.gate.set()
    key = keys.cluster_ledger("eu")
    committed = await store.commit([], [Put(key, codec.encode(ClusterLedger()))])
    recorder = LedgerWriter(store, registry)
    recorder.offer([LedgerWrite(key=key, record=None, compares=((key, committed.revision),), reason="r")])
    await _idle(recorder)
    assert (await store.list(key)).entries == ()


async def test_time_is_advanced_once_at_a_time_and_the_second_comer_gives_way(
    registry: CollectorRegistry,
) -> None:
    store = SlowStore()
    recorder = LedgerWriter(store, registry)
    recorder.advance_plan_time(ClockAdvance(plan_time=5.0, expected_mod_revision=0))
    recorder.advance_plan_time(ClockAdvance(plan_time=6.0, expected_mod_revision=0))
    await until(lambda: store.commits == 1)
    assert store.commits == 1
    assert recorder.idle  # time is no fact
    store.gate.set()
    await _done(recorder)
    recorder.advance_plan_time(ClockAdvance(plan_time=7.0, expected_mod_revision=0))
    await _done(recorder)
    (entry,) = (await store.list(keys.CLOCK)).entries
    assert codec.decode(keys.CLOCK, entry.value) == 5.0


async def _done(recorder: LedgerWriter) -> None:
    async with asyncio.timeout(45):
        while recorder._tasks:
            await asyncio.gather(*recorder._tasks)


async def test_closing_ends_what_is_under_way(registry: CollectorRegistry) -> None:
    store = SlowStore()
    recorder = LedgerWriter(store, registry)
    recorder.offer([_fact(1.0)])
    await until(lambda: store.commits == 1)
    await recorder.close()
    assert recorder.idle
    assert await _stored(store) is None


def _write(cluster: str, *also_compared: str, revision: int = 0) -> LedgerWrite:
    key = keys.cluster_ledger(cluster)
    compares = ((key, revision), *((keys.cluster_ledger(name), 0) for name in also_compared))
    return LedgerWrite(key=key, record=ClusterLedger(), compares=compares, reason="r")


@pytest.mark.parametrize(
    ("writes", "commits", "recorded"),
    [
        ([_write(f"c{number}") for number in range(300)], 3, 300),
        ([_write(f"c{number}", f"own{number}", "shared") for number in range(126)], 2, 126),
        ([_write("eu"), _write("outdated", revision=7), _write("us")], 1 + 3, 2),
        ([_write("eu"), _write("us", "eu")], 2, 1),
    ],
    ids=["many", "many compares", "one loses", "one depends on another"],
)
async def test_writes_share_transactions_and_each_keeps_its_own_result(registry, writes, commits, recorded):
    store = SlowStore()
    store.gate.set()
    recorder = LedgerWriter(store, registry)
    recorder.offer(writes)
    await _idle(recorder)
    assert (store.commits, len((await store.list("")).entries)) == (commits, recorded)
    assert (_count(registry, "recorded"), _count(registry, "lost")) == (recorded, len(writes) - recorded)


async def test_writes_that_another_planner_has_recorded_are_not_retried(registry: CollectorRegistry) -> None:
    store = SlowStore()
    store.gate.set()
    writes = [
        LedgerWrite(key=key, record=ClusterLedger(), compares=((key, 0),), reason="r")
        for key in (keys.cluster_ledger(f"c{number}") for number in range(100))
    ]
    await store.commit([], [Put(write.key, codec.encode(ClusterLedger())) for write in writes[:60]])
    recorder = LedgerWriter(store, registry, lambda write: write in writes[:60])
    recorder.offer(writes)
    await _idle(recorder)
    assert (store.commits, _count(registry, "lost"), _count(registry, "recorded")) == (3, 60, 40)


async def test_a_late_watch_ends_the_retries_of_lost_writes(registry: CollectorRegistry) -> None:
    store = SlowStore()
    store.gate.set()
    writes = [_write(f"c{number}", revision=7) for number in range(20)]
    has_watch_caught_up = False

    async def catch_up_after_first_retry(*transaction):
        nonlocal has_watch_caught_up
        await asyncio.sleep(0)
        has_watch_caught_up = store.commits > 0
        return await SlowStore.commit(store, *transaction)

    store.commit = catch_up_after_first_retry
    recorder = LedgerWriter(store, registry, lambda _: has_watch_caught_up)
    recorder.offer(writes)
    await _idle(recorder)
    assert (store.commits, _count(registry, "lost")) == (2, 20)
