# SPDX-License-Identifier: Apache-2.0
"""Starts the checks that are due, from one timer. Identical checks of an address share one request.

A process that is short of CPU starts its checks late, so that they do not pile up and stall its loop. Due
checks wait in one queue for each address, port, interval and timeout, and the queues take turns. Every
address therefore keeps getting attempts to connect, however late its single checks are.
"""

import asyncio
import heapq
import math
from collections import deque
from collections.abc import Callable, Hashable
from dataclasses import dataclass, field
from random import SystemRandom
from typing import Generic, NamedTuple, TypeVar

from gtm.model.vote import LateChecks
from gtm.monitor.checks.checker import AddressChecker, HttpResult, SharedCheckResources, request_identity
from gtm.monitor.checks.handshake_window import HUNG_S, HandshakeWindow
from gtm.monitor.checks.lateness import LatenessMeter
from gtm.monitor.checks.shared_failure import ConnectFailure
from gtm.monitor.checks.target import CheckTarget, LocalCheckError

_STARTS_PER_ITERATION = 16
_TLS_COST = 4
"""A TLS check counts as this many starts."""
_BATCHES_PER_INTERVAL = 100
"""Checks start in batches, because a process that wakes for each check runs with cold CPU caches."""
_CHECKS_PER_PHASE = 8
_TIMER_RESOLUTION_S = 0.001

Subscriber = TypeVar("Subscriber", bound=Hashable)


class CheckRun(NamedTuple):
    """The outcome of one check. It passed unless it has a `failure_reason` or a `local_error`."""

    failure_reason: str | None = None
    local_error: str = ""
    response: HttpResult | None = None
    connect_failure: ConnectFailure | None = None
    exceeded_timeout: bool = False
    """Stalls of the process extend the timeout, so a check can pass although it took longer."""
    fails_only_min_validity: bool = False


@dataclass(slots=True, eq=False)
class _Server(Generic[Subscriber]):
    """An address and port."""

    handshakes: HandshakeWindow = field(default_factory=HandshakeWindow)
    queues: "dict[tuple[float, float], _Queue[Subscriber]]" = field(default_factory=dict)


@dataclass(slots=True, eq=False)
class _Queue(Generic[Subscriber]):
    server: _Server[Subscriber]
    due: "deque[SharedCheck[Subscriber]]" = field(default_factory=deque)
    check_count: int = 0


@dataclass(slots=True, eq=False)
class SharedCheck(Generic[Subscriber]):
    """One request to an address, and the subscribers to its results."""

    identity: Hashable
    target: CheckTarget
    address: str
    checker: AddressChecker
    queue: _Queue[Subscriber]
    due_at: float
    ended_at: float = -math.inf
    task: "asyncio.Task[None] | None" = None
    subscribers: dict[Subscriber, None] = field(default_factory=dict)
    last_run: CheckRun | None = None


class CheckRunner(Generic[Subscriber]):
    """Runs checks as tasks of `group` while they have subscribers, and passes each outcome to `on_run`."""

    def __init__(
        self,
        resources: SharedCheckResources,
        group: asyncio.TaskGroup,
        on_run: Callable[[SharedCheck[Subscriber], CheckRun], None],
        on_late: Callable[[], None],
    ) -> None:
        self._lateness = LatenessMeter()
        self._resources = resources
        self._group = group
        self._on_run = on_run
        self._on_late = on_late
        self._loop = asyncio.get_running_loop()
        self._checks: dict[Hashable, SharedCheck[Subscriber]] = {}
        self._servers: dict[tuple[str, int], _Server[Subscriber]] = {}
        self._batches: dict[float, dict[SharedCheck[Subscriber], None]] = {}
        self._batch_times: list[float] = []
        """A heap of the keys of `_batches`."""
        self._turns = deque[_Queue[Subscriber]]()
        self._held_back: list[_Queue[Subscriber]] = []
        """The queues whose server has no room for another handshake."""
        self._first_phase = SystemRandom().random()
        self._wake = asyncio.Event()
        self._task = group.create_task(self._start_forever(), name="start checks")

    def close(self) -> None:
        """Stop the timer. The caller must also unsubscribe."""
        self._task.cancel()

    def late_checks(self) -> LateChecks | None:
        return self._lateness.report(self._loop.time())

    def subscribe(
        self,
        subscriber: Subscriber,
        target: CheckTarget,
        address: str,
        first_delay_s: float,
        on_connection: Callable[[float], None],
    ) -> SharedCheck[Subscriber]:
        """`on_connection` gets the time of each TCP connection, and must depend only on address and port."""
        identity = request_identity(target, address)
        if (check := self._checks.get(identity)) is None:
            server = self._servers.setdefault((address, target.port), _Server())
            queue = server.queues.setdefault((target.check.interval, target.check.timeout), _Queue(server))
            queue.check_count += 1
            checker = AddressChecker(self._resources, target, address, on_connection, server.handshakes)
            due_at = self._loop.time() + first_delay_s
            check = self._checks[identity] = SharedCheck(identity, target, address, checker, queue, due_at)
            self._schedule(check)
        check.subscribers[subscriber] = None
        return check

    def unsubscribe(self, subscriber: Subscriber, check: SharedCheck[Subscriber]) -> None:
        del check.subscribers[subscriber]
        if check.subscribers:
            return
        del self._checks[check.identity]
        self._batches.get(_batch_time(check), {}).pop(check, None)
        check.queue.server.handshakes.leave(check.checker)
        if check.task:
            check.task.add_done_callback(lambda _: check.checker.close())
            check.task.cancel()
        else:
            check.checker.close()
        check.queue.check_count -= 1
        if not check.queue.check_count:
            del check.queue.server.queues[check.target.check.interval, check.target.check.timeout]
            if not check.queue.server.queues:
                del self._servers[check.address, check.target.port]

    def _schedule(self, check: SharedCheck[Subscriber]) -> None:
        batch_at = _batch_time(check)
        if batch_at not in self._batches:
            self._batches[batch_at] = {}
            heapq.heappush(self._batch_times, batch_at)
            if self._batch_times[0] == batch_at:
                self._wake.set()
        self._batches[batch_at][check] = None

    async def _start_forever(self) -> None:
        while True:
            now = self._loop.time()
            self._queue_due_checks(now)
            self._start_some(now)
            if self._turns:
                # A start is cheap and its work comes a round trip later, so an idle loop proves no capacity.
                await asyncio.sleep(_TIMER_RESOLUTION_S)
                continue
            wake_at = self._batch_times[0] if self._batch_times else now + 3600
            if self._held_back:
                wake_at = min(wake_at, now + HUNG_S / 10)
            self._wake.clear()
            timer = self._loop.call_at(wake_at, self._wake.set)
            try:
                await self._wake.wait()
            finally:
                timer.cancel()

    def _queue_due_checks(self, now: float) -> None:
        self._turns += self._held_back
        self._held_back.clear()
        while self._batch_times and self._batch_times[0] <= now + _TIMER_RESOLUTION_S:
            for check in self._batches.pop(heapq.heappop(self._batch_times)):
                if not check.queue.due:
                    self._turns.append(check.queue)
                check.queue.due.append(check)

    def _start_some(self, now: float) -> None:
        budget = _STARTS_PER_ITERATION
        while self._turns and budget > 0:
            queue = self._turns.popleft()
            if queue.due[0].checker.uses_tls and not queue.server.handshakes.has_room(now):
                self._held_back.append(queue)
                continue
            check = queue.due.popleft()
            if queue.due:
                self._turns.append(queue)
            if check.subscribers:
                budget -= _TLS_COST if check.checker.uses_tls else 1
                if check.checker.uses_tls:
                    queue.server.handshakes.enter(check.checker, now)
                check.task = self._group.create_task(self._run(check))

    async def _run(self, check: SharedCheck[Subscriber]) -> None:
        settings, checker, started_at = check.target.check, check.checker, self._loop.time()
        waited_s = started_at - max(check.due_at, check.ended_at)
        if self._lateness.record(waited_s, settings.interval, started_at):
            self._on_late()
        try:
            reason = await checker.run()
        except LocalCheckError as error:
            run = CheckRun(local_error=str(error))
        else:
            exceeded_timeout = self._loop.time() - started_at > settings.timeout
            run = CheckRun(
                reason,
                "",
                checker.last_response,
                checker.connect_failure,
                exceeded_timeout,
                checker.fails_only_min_validity,
            )
        check.queue.server.handshakes.leave(checker)
        if self._held_back:
            self._wake.set()
        check.task, check.ended_at = None, self._loop.time()
        interval_s = settings.interval
        check.due_at += interval_s if check.last_run else self._second_check_delay_s(check.due_at, interval_s)
        # Skip the intervals that were missed entirely. The phase stays, so checks stay spread out.
        check.due_at += max(0.0, (check.ended_at - check.due_at) // interval_s) * interval_s
        check.last_run = run
        if check.subscribers:
            self._schedule(check)
            self._on_run(check, run)

    def _second_check_delay_s(self, first_check_at: float, interval_s: float) -> float:
        """Move to a random phase, 0.1 to 1.1 intervals later, which spreads all later checks.

        Few checks get few phases, so that they too share their wake-ups.
        """
        phases = max(1, math.ceil(len(self._checks) / _CHECKS_PER_PHASE))
        phase = self._first_phase + SystemRandom().randrange(phases) / phases
        return interval_s * (0.1 + (phase - first_check_at / interval_s) % 1)


def _batch_time(check: SharedCheck[Subscriber]) -> float:
    batch_s = min(check.target.check.interval, 10.0) / _BATCHES_PER_INTERVAL
    return check.due_at // batch_s * batch_s
