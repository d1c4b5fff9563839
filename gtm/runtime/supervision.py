# SPDX-License-Identifier: Apache-2.0
"""Runs the background tasks of an agent, a manager or `gtm up`, and isolates their failures.

A task that raises is logged, reported and restarted with backoff. Only a `FatalError` ends the process.
"""

import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass

import structlog
from prometheus_client import CollectorRegistry, Counter, Gauge

from gtm.model.errors import FatalError
from gtm.model.ids import MonotonicTime
from gtm.runtime.retry import Backoff
from gtm.runtime.waiting import stop_tasks

_log = structlog.get_logger()
_FIRST_BACKOFF_S, _MAX_BACKOFF_S = 0.5, 30.0
_HEALTHY_AFTER_S = 60.0
"""A failure is forgotten after this long. It exceeds the longest backoff, so an alert does not flap."""
_PERSISTENT_AFTER = 3
"""A task keeps failing once it has failed this many times without becoming healthy."""


@dataclass(frozen=True, slots=True)
class Task:
    """A background task. `run` must be safe to call again after it has raised."""

    name: str
    run: Callable[[], Awaitable[None]]
    is_essential: bool = False
    """Whether the process serves or reports outdated state without this task."""
    on_restart: Callable[[], object] = lambda: None
    """Catches up on the events that the task missed while it was down."""


@dataclass(slots=True)
class ContainedResult:
    """The result of a `log_and_suppress` block. `error` is a one-line error, or empty on success."""

    error: str = ""


@dataclass(frozen=True, slots=True)
class _TaskFailure:
    at_s: MonotonicTime
    consecutive_count: int
    error_type: str
    error_summary: str
    restarted: bool

    def alert(self, task_or_item_name: str, *, with_message: bool) -> str:
        state = "failed and was restarted" if self.restarted else "failed"
        cause = self.error_summary if with_message else self.error_type
        return (
            f"{task_or_item_name} "
            f"{'keeps failing' if self.consecutive_count >= _PERSISTENT_AFTER else state}: {cause}"
        )


@contextmanager
def log_and_suppress(log_event: str, **log_fields: object) -> Iterator[ContainedResult]:
    """Log any exception as `log_event` and suppress it. Cancellation and `FatalError` still propagate."""
    outcome = ContainedResult()

    def report(error: Exception) -> None:
        outcome.error = _summary(error)
        _log.exception(log_event, **log_fields)

    with _catching(report):
        yield outcome


class TaskSupervisor:
    """Supervises the background tasks of a process. `clock` measures the age of failures."""

    def __init__(self, registry: CollectorRegistry, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._group: asyncio.TaskGroup | None = None
        self._essential: set[str] = set()
        self._failures: dict[str, _TaskFailure] = {}
        self._counter = Counter(
            "gtm_part_failures",
            "Failures of background tasks; `part` is the task's name",
            ["part"],
            registry=registry,
        )
        Gauge(
            "gtm_tasks_failing",
            "Background tasks and rollouts that failed in the last minute",
            registry=registry,
        ).set_function(lambda: len(self._recent_failures()))
        Gauge(
            "gtm_essential_tasks_failing", "Essential background tasks that keep failing", registry=registry
        ).set_function(lambda: len(self.failing_essential_tasks))

    @property
    def alerts(self) -> list[str]:
        """One alert for each task that failed recently."""
        return [failure.alert(name, with_message=True) for name, failure in self._recent_failures().items()]

    def heartbeat_alerts(self) -> list[str]:
        """Return `alerts` without the errors' messages, which may be long or quote a secret."""
        return [failure.alert(name, with_message=False) for name, failure in self._recent_failures().items()]

    @property
    def failing_essential_tasks(self) -> list[str]:
        """The names of the essential tasks that keep failing."""
        return [
            name
            for name, failure in self._recent_failures().items()
            if name in self._essential and failure.consecutive_count >= _PERSISTENT_AFTER
        ]

    @asynccontextmanager
    async def running(self, tasks: Iterable[Task]) -> AsyncIterator[None]:
        """Start the tasks, run the block, and then wait until cancelled.

        A task's `FatalError`, or any error of the block, stops all tasks and is raised without a group.
        """
        try:
            async with asyncio.TaskGroup() as self._group:
                for task in tasks:
                    self.start(task)
                yield
                await asyncio.Event().wait()
        except BaseExceptionGroup as errors:
            error = _first_error(errors)
            raise error from error.__cause__
        finally:
            self._group = None

    async def run(self, tasks: Iterable[Task]) -> None:
        """Run the tasks until cancelled. Raises FatalError."""
        async with self.running(tasks):
            pass

    def start(self, task: Task) -> None:
        """Add a task to a running supervisor. A supervisor that is shutting down ignores it."""
        assert self._group is not None
        if task.is_essential:
            self._essential.add(task.name)
        supervised = self.keep_running(task.name, task.run, task.on_restart)
        try:
            self._group.create_task(supervised, name=task.name)
        except RuntimeError:
            # The caller runs for a few more turns of the event loop before the cancellation reaches it.
            supervised.close()

    async def keep_running(
        self,
        task_name: str,
        run: Callable[[], Awaitable[None]],
        on_restart: Callable[[], object] = lambda: None,
    ) -> None:
        """Run a task until it returns, restarting it after each failure. Raises FatalError."""
        backoff = Backoff(_FIRST_BACKOFF_S, _MAX_BACKOFF_S)

        async def attempt(*, is_restart: bool) -> None:
            if is_restart:
                on_restart()
            await run()

        def report(error: Exception) -> None:
            _log.exception("part_failed", part=task_name)
            if self._record_failure(task_name, task_name, error, restarted=True).consecutive_count == 1:
                backoff.reset()

        while True:
            has_returned = False
            with _catching(report):
                await _await_or_cancel(
                    asyncio.create_task(attempt(is_restart=backoff.failures > 0), name=task_name)
                )
                has_returned = True
            if has_returned:
                return
            await backoff.wait()

    @contextmanager
    def isolated(
        self, task_name: str, item_name: str, *, reraise: type[Exception] = FatalError
    ) -> Iterator[None]:
        """Report and suppress the failure of one item in a task's loop, so that the other items continue.

        A repeated error is logged once. `reraise` is an error that concerns the whole loop.
        """

        def report(error: Exception) -> None:
            previous = self._recent_failures().get(item_name)
            failure = self._record_failure(task_name, item_name, error, restarted=False)
            if previous is None or previous.error_summary != failure.error_summary:
                _log.exception("part_failed", part=task_name, item=item_name)

        with _catching(report, reraise):
            yield

    def _record_failure(
        self, task_name: str, task_or_item_name: str, error: Exception, *, restarted: bool
    ) -> _TaskFailure:
        self._counter.labels(task_name).inc()
        failures = self._recent_failures()
        count = failures[task_or_item_name].consecutive_count + 1 if task_or_item_name in failures else 1
        error_type = type(_first_error(error)).__name__
        failures[task_or_item_name] = _TaskFailure(
            self._clock(), count, error_type, _summary(error), restarted
        )
        self._failures = failures
        return failures[task_or_item_name]

    def _recent_failures(self) -> dict[str, _TaskFailure]:
        since_s = self._clock() - _HEALTHY_AFTER_S
        return {name: failure for name, failure in sorted(self._failures.items()) if failure.at_s > since_s}


async def _await_or_cancel(attempt: asyncio.Task[None]) -> None:
    """Await an attempt that has its own asyncio task.

    This tells the supervisor's cancellation from one that leaked out of the attempt. It also stops an error
    in the attempt's cleanup from replacing the cancellation, which would restart the task during shutdown.
    """
    try:
        await asyncio.wait([attempt])
    except asyncio.CancelledError:
        await stop_tasks([attempt])
        if not attempt.cancelled() and (error := attempt.exception()):
            _log.error("part_failed_to_stop", part=attempt.get_name(), exc_info=error)
        raise
    try:
        attempt.result()
    except asyncio.CancelledError as error:
        raise RuntimeError("the task was cancelled unexpectedly") from error


@contextmanager
def _catching(
    report_error: Callable[[Exception], None], reraise: type[Exception] = FatalError
) -> Iterator[None]:
    """Report any exception, except `reraise` and a `FatalError`, which may be inside a group."""
    try:
        yield
    except FatalError, reraise:
        raise
    except Exception as error:
        if isinstance(error, ExceptionGroup) and (fatal := error.subgroup(FatalError)):
            raise _first_error(fatal) from None
        report_error(error)


def _first_error(error: BaseException) -> BaseException:
    return _first_error(error.exceptions[0]) if isinstance(error, BaseExceptionGroup) else error


def _summary(error: BaseException) -> str:
    error = _first_error(error)
    message = " ".join(str(error).split())
    return f"{type(error).__name__}: {message}" if message else type(error).__name__
