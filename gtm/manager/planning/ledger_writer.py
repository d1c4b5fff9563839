# SPDX-License-Identifier: Apache-2.0
"""Writes ledger records and plan time to the store with compare-and-swap.

A write that loses is not retried: the watch delivers the winning write, and the next plan proposes again.
Writes that are offered together share transactions, and none of them loses because another one does.
"""

import asyncio
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from typing import NamedTuple

import structlog
from prometheus_client import CollectorRegistry, Counter

from gtm.health.liveness import ClockAdvance
from gtm.model.errors import RecordError, StaleWrite, StoreUnavailable
from gtm.model.ledger import LedgerWrite
from gtm.runtime.retry import Backoff
from gtm.runtime.supervision import log_and_suppress
from gtm.runtime.waiting import cancel_and_wait
from gtm.store import codec, keys
from gtm.store.protocol import Compare, Delete, Put, Store

_log = structlog.get_logger()

_MAX_COMPARES = 128
"""etcd's default limit for the compares of a transaction, and for its operations."""
_MAX_BYTES = 512 * 1024
_WATCH_WAIT_PER_WRITE_S = 0.01
"""How long a lost transaction waits for the watch to show which of its writes have lost."""


class _EncodedWrite(NamedTuple):
    write: LedgerWrite
    operation: Put | Delete


class LedgerWriter:
    """Keeps at most one write in flight per key, and queues only the latest proposal behind it.

    `is_outdated` returns whether the watch has already shown that a write would lose.
    """

    def __init__(
        self,
        store: Store,
        registry: CollectorRegistry,
        is_outdated: Callable[[LedgerWrite], bool] = lambda _: False,
    ) -> None:
        self._is_outdated = is_outdated
        self._store = store
        self._tasks: set[asyncio.Task[None]] = set()
        self._in_flight: dict[str, LedgerWrite | ClockAdvance] = {}
        self._queued: dict[str, LedgerWrite] = {}
        self._write_results = Counter(
            "gtm_planner_facts", "Ledger writes by result", ["result"], registry=registry
        )

    @property
    def idle(self) -> bool:
        return not self._in_flight.keys() - {keys.CLOCK}

    def offer(self, writes: Sequence[LedgerWrite]) -> None:
        """Start these writes, skipping any that is identical to one in flight."""
        started = []
        for write in writes:
            in_flight = self._in_flight.get(write.key)
            if in_flight is None:
                with log_and_suppress("fact_not_recorded", key=write.key) as outcome:
                    started.append(_encode(write))
                    self._in_flight[write.key] = write
                if outcome.error:
                    self._write_results.labels("failed").inc()
            elif in_flight != write:
                self._queued[write.key] = write
        for transaction in _transactions(started):
            self._start(transaction)

    def advance_plan_time(self, advance: ClockAdvance) -> None:
        """Advance plan time, unless an advance is in flight."""
        if keys.CLOCK not in self._in_flight:
            self._in_flight[keys.CLOCK] = advance
            self._track(asyncio.create_task(self._write_plan_time(advance)))

    async def close(self) -> None:
        """Cancel the writes in flight. A write that was already sent may still be committed."""
        await cancel_and_wait(*self._tasks)
        # A task that was cancelled before it started leaves its key behind.
        self._in_flight.clear()
        self._queued.clear()

    def _track(self, task: asyncio.Task[None]) -> None:
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    def _start(self, transaction: Sequence[_EncodedWrite]) -> None:
        self._track(asyncio.create_task(self._commit_then_start_next(transaction)))

    async def _commit_then_start_next(self, transaction: Sequence[_EncodedWrite]) -> None:
        result = await self._try_commit(transaction)
        if len(transaction) == 1 or result not in ("lost", "refused"):
            self._finish(transaction, result)
        elif result == "refused" or not await self._retry_without_losers(transaction):
            # The watch may be late because this process or etcd is overloaded, so the retries take turns.
            for each in transaction:
                is_lost = self._is_outdated(each.write)
                self._finish([each], "lost" if is_lost else await self._try_commit([each]))

    async def _retry_without_losers(self, transaction: Sequence[_EncodedWrite]) -> bool:
        """Return False if the watch shows no loser in time.

        After a cluster's loss, another planner has often recorded thousands of these writes. Retrying each
        by itself would keep this process and etcd busy for seconds.
        """
        writes = [write for write, _ in transaction]
        await poll(lambda: any(map(self._is_outdated, writes)), _WATCH_WAIT_PER_WRITE_S * len(writes))
        losers = {write.key for write in writes if self._is_outdated(write)}
        if not losers:
            return False
        if others := [each for each in transaction if each.write.key not in losers]:
            self._start(others)
        self._finish([each for each in transaction if each.write.key in losers], "lost")
        return True

    def _finish(self, transaction: Sequence[_EncodedWrite], result: str) -> None:
        self._write_results.labels(result).inc(len(transaction))
        next_writes = []
        for write, _ in transaction:
            self._in_flight.pop(write.key, None)
            queued_write = self._queued.pop(write.key, None)
            # The watch can deliver a write before its commit returns. A proposal based on it is valid.
            if queued_write is not None and (
                result != "recorded" or _base_revision(queued_write) != _base_revision(write)
            ):
                next_writes.append(queued_write)
        self.offer(next_writes)

    async def _try_commit(self, transaction: Sequence[_EncodedWrite]) -> str:
        with log_and_suppress("fact_not_recorded", key=transaction[0].write.key) as outcome:
            result = await self._commit(transaction)
        return "failed" if outcome.error else result

    async def _commit(self, transaction: Sequence[_EncodedWrite]) -> str:
        compares = dict.fromkeys(compare for write, _ in transaction for compare in write.compares)
        try:
            await self._store.commit(
                [Compare(key, revision) for key, revision in compares],
                [operation for _, operation in transaction],
            )
        except StaleWrite:
            return "lost"
        except StoreUnavailable:
            return "unavailable"
        except RecordError as error:
            if len(transaction) == 1:
                _log.error("fact_refused", key=transaction[0].write.key, reason=str(error))
            return "refused"
        for write, _ in transaction:
            _log.info("fact_recorded", key=write.key, reason=write.reason)
        return "recorded"

    async def _write_plan_time(self, advance: ClockAdvance) -> None:
        compare = Compare(advance.store_key, advance.expected_mod_revision)
        puts = [Put(advance.store_key, codec.encode(advance.plan_time))]
        if advance.calendar is not None:
            puts.append(Put(keys.CALENDAR, codec.encode(advance.calendar)))
        try:
            with log_and_suppress("clock_not_advanced"), suppress(StaleWrite, StoreUnavailable):
                # Either another planner advanced it, or plan time stops while the store is down.
                await self._store.commit([compare], puts)
        finally:
            self._in_flight.pop(keys.CLOCK, None)


async def poll(is_done: Callable[[], bool], max_wait_s: float) -> None:
    """Return when `is_done`, or after `max_wait_s`."""
    deadline_s, backoff = time.monotonic() + max_wait_s, Backoff(0.002, 0.02)
    while not is_done() and time.monotonic() < deadline_s:
        await backoff.wait()


def _base_revision(write: LedgerWrite) -> int | None:
    """Return the revision of the ledger key that a proposal is based on."""
    return dict(write.compares).get(write.key)


def _encode(write: LedgerWrite) -> _EncodedWrite:
    operation = Delete(write.key) if write.record is None else Put(write.key, codec.encode(write.record))
    return _EncodedWrite(write, operation)


def _transactions(writes: Iterable[_EncodedWrite]) -> Iterator[list[_EncodedWrite]]:
    """Group consecutive writes. A write that depends on an earlier one's key starts a new transaction."""
    group: list[_EncodedWrite] = []
    compares, written, size = set[tuple[str, int]](), set[str](), 0
    for each in writes:
        own_size = len(each.operation.value) if isinstance(each.operation, Put) else 0
        if group and (
            max(len(group) + 1, len(compares.union(each.write.compares))) > _MAX_COMPARES
            or size + own_size > _MAX_BYTES
            or any(key in written for key, _ in each.write.compares)
        ):
            yield group
            group, compares, written, size = [], set(), set(), 0
        group.append(each)
        compares.update(each.write.compares)
        written.add(each.write.key)
        size += own_size
    if group:
        yield group
