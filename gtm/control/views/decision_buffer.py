# SPDX-License-Identifier: Apache-2.0
"""The in-memory decision log of this process: a bounded buffer of numbered entries, and its readers.

Nothing here is written to etcd. Changes that operators make are in the audit log.
"""

import asyncio
import secrets
import time
from collections import deque
from collections.abc import AsyncIterator, Callable

import msgspec
import structlog

from gtm.control.manager import Manager
from gtm.control.views.decision_log import RoutingDecision, decisions_between, may_have_decisions
from gtm.model.ids import PlanTime, PositionText, UnixTime
from gtm.model.plan import RoutingPlan

_log = structlog.get_logger()
MAX_ENTRIES = 2000


class Entry(RoutingDecision, frozen=True, kw_only=True):
    """One entry of the decision log."""

    id: str
    """`<process>.<number>`. Use it in `Last-Event-ID`."""
    at_s: UnixTime
    """Unix time."""
    plan_time: PlanTime
    """The plan time, as Unix time."""
    position: PositionText
    """The etcd position of the decision, as `epoch.revision`."""


class DecisionBuffer:
    """Records the differences between a manager's plans while the application runs."""

    def __init__(self, manager: Manager, max_entries: int = MAX_ENTRIES) -> None:
        self._manager = manager
        self._process_id = secrets.token_hex(4)
        self._entries: deque[Entry] = deque(maxlen=max_entries)
        self._count = 0
        self._readers: set[asyncio.Event] = set()
        self.started_s = time.time()

    @property
    def last_number(self) -> int:
        """The number of the latest entry, or 0 if there is none."""
        return self._count

    def number_of(self, entry_id: str) -> int | None:
        """Return the number in an entry id, or None if it is another process's or has left the buffer."""
        process, _, digits = entry_id.partition(".")
        if process != self._process_id or not digits.isascii() or not digits.isdigit():
            return None
        number = int(digits[:18])
        return number if self._first_number - 1 <= number <= self._count else None

    def after(self, entry_number: int) -> list[Entry] | None:
        """Return the entries after `entry_number`, oldest first, or None if some have left the buffer."""
        if entry_number < self._first_number - 1:
            return None
        return list(self._entries)[entry_number - self._first_number + 1 :]

    def latest(self) -> list[Entry]:
        """Return all entries, newest first."""
        return list(reversed(self._entries))

    def subscribe(self, change_event: asyncio.Event) -> Callable[[], None]:
        """Set `change_event` whenever entries are added. Return a function that unsubscribes."""
        self._readers.add(change_event)
        return lambda: self._readers.discard(change_event)

    async def run(self, _application: object) -> AsyncIterator[None]:
        """Record decisions while the application runs (an aiohttp cleanup context)."""
        task = asyncio.create_task(self._follow(), name="decision log")
        task.add_done_callback(_log_failure)
        yield
        task.cancel()
        await asyncio.wait({task})

    @property
    def _first_number(self) -> int:
        return self._count - len(self._entries) + 1

    async def _follow(self) -> None:
        changed = asyncio.Event()
        before = (self._manager.world, self._manager.plan)

        def on_cycle(_cycle: object) -> None:
            if may_have_decisions(before, (self._manager.world, self._manager.plan)):
                changed.set()

        unsubscribe = self._manager.subscribe(on_cycle)
        try:
            while True:
                await changed.wait()
                changed.clear()
                after = (self._manager.world, self._manager.plan)
                if before[1].services:  # the first plan has no predecessor
                    self._add(await asyncio.to_thread(decisions_between, before, after), after[1])
                before = after
        finally:
            unsubscribe()

    def _add(self, decisions: list[RoutingDecision], plan: RoutingPlan) -> None:
        now = time.time()
        for decision in decisions:
            self._count += 1
            self._entries.append(
                Entry(
                    id=f"{self._process_id}.{self._count}",
                    at_s=now,
                    plan_time=self._manager.world.calendar.unix_time(plan.plan_time),
                    position=str(plan.position),
                    **msgspec.structs.asdict(decision),
                )
            )
        for reader in self._readers:
            reader.set()


def _log_failure(task: asyncio.Task[None]) -> None:
    """Log a failure of the decision log. It must be visible, but must not stop the manager."""
    error = None if task.cancelled() else task.exception()
    if error is not None:
        _log.error("decision_log_ended", exc_info=error)
