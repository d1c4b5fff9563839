# SPDX-License-Identifier: Apache-2.0
"""The life of a `gtm up` process: it may take over from another, serves, and stops or hands over.

gtm.standalone.handover has the protocol. A process that resumes after a failed handover opens its state
again, as at a restart, and adopts its own workers. If the old process dies instead, the new one starts as
after a crash.

The server's modules take seconds to import, so this module imports them lazily, after the early workers have
started.
"""

import asyncio
import os
import signal
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager, AsyncExitStack, ExitStack, closing, suppress
from dataclasses import dataclass
from importlib import import_module
from pathlib import Path

import structlog

from gtm.dns.supervisor.other_workers import set_workers_aside, take_workers_back
from gtm.dns.supervisor.worker_process import WorkerUnresponsive
from gtm.manager.settings import StandaloneSettings
from gtm.model.errors import ConfigError, GuardRefused
from gtm.runtime.retry import Backoff
from gtm.runtime.sockets import close_sockets
from gtm.runtime.telemetry import watchdog
from gtm.runtime.telemetry.responsive import tune_interpreter_for_latency
from gtm.runtime.waiting import cancel_and_wait, stop_tasks
from gtm.standalone import ports
from gtm.standalone.discovery import (
    StandaloneInstance,
    announce_process,
    instance_at,
    running_instances,
    serve_instance_discovery,
    single_instance,
)
from gtm.standalone.early_workers import EarlyWorkers, is_stopped_node
from gtm.standalone.handover import (
    SOCKET_FILE,
    STEP_TIMEOUT_S,
    VERSION,
    Connection,
    HandoverListener,
    Message,
    Predecessor,
)
from gtm.standalone.listeners import Listeners
from gtm.standalone.settings_change import SettingsChange
from gtm.standalone.start_progress import STALL_S, until_stalled
from gtm.standalone.state_dir import default_state_dir
from gtm.standalone.succession import findable, follow_successors
lazy from gtm.dns.zone_cache import saved_zones_in
lazy from gtm.model.world import World
lazy from gtm.standalone.app import StandaloneApp, make_peer_link, open_store
lazy from gtm.standalone.file_sync import check_file
lazy from gtm.store.sqlite import SqliteStore

_LOCK_TIMEOUT_S = 30.0
_RIVAL_START_S = 5.0

_log = structlog.get_logger()

type OnReady = Callable[[StandaloneInstance, World, Sequence[str]], None]
"""Gets the instance, its state and the settings that it has inherited."""


@dataclass(frozen=True, slots=True)
class Launch:
    """What the command line asks for. `on_ready` is called once DNS answers.

    Before that, `on_stalled` is called if the start stops making progress, and the process keeps trying.
    """

    settings: StandaloneSettings
    resource_file: Path
    state_dir: Path
    on_ready: OnReady
    on_stalled: Callable[[], None]
    replace: bool
    is_detached: bool
    accept_reason: str


async def run_standalone(launch: Launch) -> bool:
    """Serve until SIGTERM, SIGINT or a handover. Return False if it waited for a successor that ended first.

    Raises ConfigError if the state directory, an address or the first version of the file is unusable.
    Raises GuardRefused if a replacement would end something that the node serves, without `accept_reason`.
    """
    starts_early = is_stopped_node(launch.state_dir)
    with findable(launch.state_dir), announce_process(launch.state_dir), ExitStack() as stack:
        if not starts_early:
            stack.enter_context(_load_server(launch.state_dir))
        may_replace = launch.replace and (launch.state_dir / SOCKET_FILE).exists()
        file_error = await _find_file_error(launch) if may_replace else None
        predecessor = await _find_predecessor(launch.state_dir, replace=launch.replace)
        process = await _replace(launch, predecessor, file_error) if predecessor else None
        process = process or await _serve(launch, None, starts_early=starts_early)
    if not process.successor_pid or launch.is_detached or process.has_told_systemd:
        return True
    successor_pid, stop_requested = process.successor_pid, process.stop_requested
    del process  # frees the node's state
    await follow_successors(launch.state_dir, successor_pid, stop_requested)
    if not stop_requested.is_set():
        _log.error("successor_ended", effect="no process checks health")
    return stop_requested.is_set()


def _load_server(state_dir: Path) -> AbstractContextManager[None]:
    """Import the server, and return the context in which it runs."""
    import_module("gtm.standalone.app")
    tune_interpreter_for_latency()
    return saved_zones_in(state_dir)


async def _find_file_error(launch: Launch) -> ConfigError | None:
    """Parse the file before connecting to the predecessor, whose timeouts start then."""
    logging = asyncio.create_task(until_stalled(lambda: "reading the file"))
    try:
        has_zones_dir = _may_have_zones_dir(launch.settings)
        await asyncio.to_thread(check_file, launch.resource_file, has_zones_dir=has_zones_dir)
    except ConfigError as error:
        return error
    finally:
        await cancel_and_wait(logging)
    return None


async def _find_predecessor(state_dir: Path, *, replace: bool) -> Predecessor | None:
    """Raises ConfigError if a process uses the state directory, and this one cannot replace it."""
    if predecessor := Predecessor.find(state_dir):
        if not replace:
            predecessor.close()
            fix = "add --replace to take over from it, or use another state directory"
            raise ConfigError([f"{state_dir}: is in use by another process ({predecessor.pid}); {fix}"])
    elif await asyncio.to_thread(instance_at, state_dir):
        cause = "is still starting, or its release has no handover" if replace else "is running"
        fix = "restart it instead" if replace else "stop it, or use another state directory"
        raise ConfigError([f"{state_dir}: is in use by another process, which {cause}; {fix}"])
    return predecessor


async def _replace(
    launch: Launch, predecessor: Predecessor, file_error: ConfigError | None
) -> _Process | None:
    """Take over and serve. Return None if the handover failed and the predecessor has ended."""
    with closing(predecessor):
        try:
            if file_error:
                raise file_error
            await predecessor.ask_for_sockets()
            return await _serve(launch, predecessor)
        except (GuardRefused, ConfigError) as error:
            if predecessor.is_replaced:
                raise
            if not isinstance(error, _Stopped) and await predecessor.has_ended():
                _log.warning("predecessor_ended", pid=predecessor.pid, effect="this process starts by itself")
                return None
            outcome = f"process {predecessor.pid} was not replaced"
            if isinstance(error, ConfigError):
                raise ConfigError([*error.faults, outcome]) from error
            raise GuardRefused(f"{error}\n{outcome}") from error


def _may_have_zones_dir(given: StandaloneSettings) -> bool:
    """A replacement that omits the setting inherits it, and checks the file again."""
    return given.zones_dir is not None or "zones_dir" not in given.model_fields_set


async def _serve(launch: Launch, predecessor: Predecessor | None, *, starts_early: bool = False) -> _Process:
    """Run a process to its end, and return it."""
    async with AsyncExitStack() as stack:
        listeners = stack.enter_context(closing(Listeners(predecessor.listeners if predecessor else ())))
        dns_ports = {sock.getsockname()[1] for sock in predecessor.dns_sockets} if predecessor else set()
        change = SettingsChange(
            launch.settings,
            launch.state_dir,
            predecessor_pid=predecessor.pid if predecessor else None,
            inherited_ports=dns_ports | listeners.inherited_ports(),
            accept_reason=launch.accept_reason,
        )
        if predecessor:
            change.check_settings()
        settings = ports.with_addresses(change.settings, launch.state_dir, dns_ports, listeners)
        early_workers = EarlyWorkers()
        stack.push_async_callback(early_workers.stop)
        if starts_early:
            await early_workers.start(settings)
            stack.enter_context(_load_server(launch.state_dir))
        process = _Process(launch, settings, change, listeners, predecessor, early_workers)
        await process.run()
        return process


class _Stopped(ConfigError):
    """A signal stopped the new process during a handover."""


def choose_state_dir(settings: StandaloneSettings, resource_file: Path, *, replace: bool) -> Path:
    """By default, a replacement takes over from the process that serves its file, wherever that started."""
    if "state_dir" in settings.model_fields_set:
        return settings.state_dir
    default = default_state_dir(resource_file, settings.state_dir)
    instances = running_instances() if replace else []
    serving = [instance for instance in instances if instance.file == os.path.abspath(resource_file)]
    if any(instance.state_dir == os.path.realpath(default) for instance in serving):
        return default
    if instance := single_instance(serving):
        return Path(instance.state_dir)
    if instances and not settings.dns.listen and not os.path.lexists(default):
        # A second node would start on a loopback port, and the file would seem to be in effect.
        choices = (
            f"to replace the process of {each.file}, add --state-dir {each.state_dir}" for each in instances
        )
        problem = f"no process serves {os.path.abspath(resource_file)}, so nothing was replaced"
        raise ConfigError([problem, *choices, "to start another node, omit --replace"])
    return default


def _set_all(*events: asyncio.Event) -> None:
    for event in events:
        event.set()


class _Process:
    """Runs one `StandaloneApp` at a time. `settings` has the final state directory and addresses."""

    def __init__(
        self,
        launch: Launch,
        settings: StandaloneSettings,
        change: SettingsChange,
        listeners: Listeners,
        predecessor: Predecessor | None,
        early_workers: EarlyWorkers,
    ) -> None:
        self._settings = settings
        self._change = change
        self._file = launch.resource_file
        self._listeners = listeners
        self._launch = launch
        self._early_workers = early_workers
        self._predecessor = predecessor
        self._systemd: Mapping[str, str] = (
            predecessor.environment if predecessor else watchdog.main_process_variables(os.environ)
        )
        self._link = make_peer_link(settings)
        if self._link:
            self._link.bind(listeners)
        listeners.close_unused()
        self._app: StandaloneApp | None = None
        self._serving: asyncio.Task[None] | None = None
        self._is_ready, self._is_main, self._should_stop = asyncio.Event(), asyncio.Event(), asyncio.Event()
        self._is_findable, self._is_serving = asyncio.Event(), asyncio.Event()
        self._has_state = False
        self._error: BaseException | None = None
        self._instance: StandaloneInstance | None = None
        self.has_served = False
        self.stop_requested = asyncio.Event()
        """Set by SIGTERM and SIGINT, also after `run` has returned."""
        self.successor_pid = 0

    @property
    def has_told_systemd(self) -> bool:
        """Whether systemd follows the successor. A container ends with its first process in any case."""
        return bool(self._systemd) and os.getpid() != 1

    async def run(self) -> None:
        loop = asyncio.get_running_loop()
        for signal_number in (signal.SIGTERM, signal.SIGINT):
            loop.add_signal_handler(signal_number, _set_all, self.stop_requested, self._should_stop)
        if self._predecessor:
            await self._predecessor.ask_for_state()
        else:
            self._is_main.set()
        self._start_app()
        essential = [self._serve_successors(), self._follow_start(), self._limit_handover()]
        tasks = [asyncio.create_task(each) for each in (self._feed_watchdog(), *essential)]
        for task in tasks[1:]:
            task.add_done_callback(self._stop_on_error)
        try:
            await self._should_stop.wait()
            _log.info("stopping", name=self._settings.name)
        finally:
            await cancel_and_wait(*tasks)
            await self._stop_app()
        if self._error:
            raise self._error
        if self._predecessor and not self.has_served:
            raise _Stopped(["stopped by a signal during the handover"])

    def _stop_on_error(self, task: asyncio.Task[None]) -> None:
        if not task.cancelled() and (error := task.exception()):
            self._error = self._error or error
            self._should_stop.set()

    def _start_app(self) -> None:
        self._serving = asyncio.create_task(self._serve())
        self._serving.add_done_callback(self._stop_on_error)

    async def _stop_app(self) -> None:
        self._has_state = False
        if self._serving:
            await stop_tasks([self._serving])

    async def _serve(self) -> None:
        store = await self._open_store()
        try:
            if self.has_served:
                self._settings = self._change.for_resuming(self._settings)
            elif self._predecessor:  # before this process can publish anything
                await self._change.check_resources(store)
            self._app = StandaloneApp(
                self._settings, self._change, store, self._file, self._listeners, self._link
            )
            self._app.on_started = self._announce
            self._app.is_serving = self._is_serving
            self._app.early_workers = self._early_workers
            self._app.is_resuming = self.has_served
            self._app.predecessor = None if self.has_served else self._predecessor
            await self._app.serve()
        finally:
            await store.close()

    async def _open_store(self) -> SqliteStore:
        """A successor that was killed may hold the database's lock a moment longer than its connection.

        So may a simultaneous start, which then fails on the locks of this process's early workers.
        """
        loop, backoff = asyncio.get_running_loop(), Backoff(0.01, 0.5)
        deadline = loop.time() + (_LOCK_TIMEOUT_S if self.has_served else _RIVAL_START_S)
        while True:
            try:
                return open_store(self._settings)
            except ConfigError:
                if not (self.has_served or self._early_workers.are_running) or loop.time() > deadline:
                    raise
            await backoff.wait()

    def _announce(self, instance: StandaloneInstance) -> None:
        self._instance, self._has_state, self.has_served = instance, True, True
        self._is_main.set()
        self._is_ready.set()

    async def _follow_start(self) -> None:
        """Report the start's progress, and then that DNS answers."""
        async with asyncio.TaskGroup() as group:
            watching = group.create_task(self._watch_progress())
            await self._is_findable.wait()
            await self._is_serving.wait()
            watching.cancel()
        assert self._app is not None
        assert self._instance is not None
        watchdog.report_status("serving", self._systemd, is_ready=True)
        self._launch.on_ready(self._instance, self._app.world, self._change.inherited)

    async def _watch_progress(self) -> None:
        step = await until_stalled(self._start_step, self._report_progress)
        cause = f"the start has stopped making progress while {step}"
        if not self._give_up_handover(cause):
            _log.error("not_serving", reason="; ".join([cause, *self._faults()]), remedy="see `gtm status`")
            watchdog.report_status(f"not serving: {cause}", self._systemd)
            self._launch.on_stalled()

    async def _limit_handover(self) -> None:
        """Give up before a predecessor that ignores progress would kill this process."""
        if self._predecessor and not self._predecessor.accepts_progress:
            await asyncio.sleep(STALL_S)
            self._give_up_handover(
                f"this process was still {self._start_step()} after {STALL_S:g} s, and the running release "
                "waits no longer; try again, or restart it instead"
            )

    def _give_up_handover(self, cause: str) -> bool:
        """Stop this process, and return True, if the predecessor can still resume."""
        if self._predecessor is None or self._predecessor.has_sent_commit:
            return False
        self._error = self._error or ConfigError([cause, *self._faults()])
        assert self._serving is not None
        self._serving.cancel()  # at once, because a commit would now leave no process
        self._should_stop.set()
        return True

    def _start_step(self) -> str:
        return self._app.start_step if self._app else "opening the state"

    def _faults(self) -> list[str]:
        return [str(fault) for fault in self._app.faults()] if self._app else []

    def _report_progress(self, step: str) -> None:
        """Only the main process can tell systemd, so a predecessor passes the progress on."""
        if self._predecessor and not self._predecessor.is_replaced:
            self._predecessor.report_progress(step)
        else:
            watchdog.report_progress(f"starting: {step}", STEP_TIMEOUT_S, self._systemd)

    async def _feed_watchdog(self) -> None:
        await self._is_main.wait()
        await watchdog.feed_watchdog(self._is_ready, self._systemd)

    async def _serve_successors(self) -> None:
        """Commands keep finding this process while it hands over, and wait for whichever process serves."""
        await self._is_ready.wait()
        assert self._instance is not None
        with ExitStack() as stack:
            stack.enter_context(closing(await serve_instance_discovery(self._instance)))
            try:
                listener = HandoverListener(self._settings.state_dir)
            except OSError as error:  # a full disk
                _log.error("replace_unavailable", reason=str(error), remedy="fix the cause, and restart")
                self._is_findable.set()
                await self._should_stop.wait()
                return
            stack.callback(lambda: listener.close(is_replaced=bool(self.successor_pid)))
            self._is_findable.set()
            await listener.run(self._hand_over)

    async def _hand_over(self, successor: Connection) -> None:
        """Raises OSError or ConfigError if the successor gives up while this process still has the state."""
        assert self._app is not None
        if reason := self._why_not_now(successor):
            successor.reject(reason)
            return
        try:
            dns_sockets = await self._app.pool.copy_sockets()
        except WorkerUnresponsive as error:
            successor.reject(f"a DNS worker of the running process does not respond ({error}); try again")
            return
        try:
            variables = dict(self._systemd)
            successor.send(Message("offer", (VERSION,), environment=variables, accepts_progress=True))
            successor.send_sockets([sock.fileno() for sock in dns_sockets])
            successor.send_sockets(self._listeners.fds())
        finally:
            close_sockets(dns_sockets)
        await successor.receive("release")
        await self._release(self._app, successor)

    def _why_not_now(self, successor: Connection) -> str:
        if not self._has_state:
            return "the running process is resuming after a failed handover; try again"
        if self._systemd and not watchdog.is_in_same_service(successor.pid):
            return "the running process belongs to a systemd service; run `systemctl reload` for it instead"
        return self._unsaved_state()

    def _unsaved_state(self) -> str:
        error = self._app.save_error if self._app else ""
        return error and f"the running process cannot save its state, so changes would be lost: {error}"

    def _report_successor_progress(self, step: str) -> None:
        watchdog.report_progress(f"the new process is {step}", STEP_TIMEOUT_S, self._systemd)

    async def _release(self, app: StandaloneApp, successor: Connection) -> None:
        """Give up the state, and then exit or resume. The workers answer meanwhile."""
        _log.info("handing_over", to_pid=successor.pid)
        workers_dir = self._settings.state_dir / "dns"
        app.pool.keeps_workers = True
        await self._stop_app()
        try:
            if reason := self._unsaved_state():
                raise ConfigError([reason])
            set_workers_aside(workers_dir)
            successor.send(Message("released"))
            await successor.receive("commit", self._report_successor_progress)
            successor.require_open()
            watchdog.name_main_process(successor.pid, self._systemd)
        except (OSError, ConfigError) as error:
            reason = str(error) or "the new process did not respond"
            _log.error("handover_failed", to_pid=successor.pid, reason=reason, kept="this process")
            successor.reject(reason)
            if isinstance(error, TimeoutError):
                successor.kill_peer()
            await successor.until_closed()
            with suppress(OSError):
                take_workers_back(workers_dir, app.pool.pids())
            watchdog.report_status("serving" if self._is_serving.is_set() else "not serving", self._systemd)
            app.save_check_results()  # the successor has taken the saved ones
            self._start_app()
        else:
            self.successor_pid = successor.pid
            self._should_stop.set()
            _log.info("handed_over", to_pid=successor.pid)
            successor.send(Message("committed"))
