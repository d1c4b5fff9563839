# SPDX-License-Identifier: Apache-2.0
"""Starts, adopts and replaces DNS worker processes, and publishes answer tables to them.

The supervisor answers no queries. If it dies, the workers keep serving and the next supervisor adopts them.
"""

import asyncio
import fcntl
import math
import os
import socket
import time
from collections import defaultdict
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from importlib.util import find_spec
from itertools import accumulate
from pathlib import Path
from typing import IO, Self

import structlog
from prometheus_client import CollectorRegistry, Counter, Gauge

from gtm.dns.answer_table.table import AnswerTable, AnswerTableError
from gtm.dns.config import ServerOptions
from gtm.dns.ipc.messages import WorkerCommand, WorkerStatus
from gtm.dns.ipc.shared_table import SharedTable
from gtm.dns.ipc.state_dir import (
    load_cookie_secrets,
    load_table,
    load_tsig_keys,
    renew_cookie_secret,
    table_age_s,
)
from gtm.dns.protocol.tsig import TsigKeys
from gtm.dns.supervisor.metrics import WorkerCounters
from gtm.dns.supervisor.new_names import NewNames
from gtm.dns.supervisor.other_workers import kill_after_grace, remove_set_aside_files, retire_other_workers
from gtm.dns.supervisor.removed_names import RemovedNames
from gtm.dns.supervisor.table_writer import TableSaver
from gtm.dns.supervisor.worker_process import WorkerSlot, WorkerUnresponsive
from gtm.dns.transfer.notify import Notifier
from gtm.dns.transport.tls import ReloadingCertificate
from gtm.model.errors import ConfigError
from gtm.runtime.files.state import open_lock_file, restrict_saved_files
from gtm.runtime.retry import Backoff
from gtm.runtime.sockets import close_sockets
from gtm.runtime.waiting import cancel_and_wait

MAX_STATE_AGE_S = 86400.0
_PUBLISH_TIMEOUT_S = 10.0
_CONFIRMS_PER_MAX_AGE = 100
"""How often an unchanged table's timestamp is renewed within `max_state_age_s`. Each time is a disk write."""
_RENEW_INTERVAL_S = 3600.0
_MAX_NAME_BYTES = 32 * 1024
"""The encoded names of one command must fit into a control message."""

_log = structlog.get_logger()


class WorkerPool:
    """A pool of workers that serve one table on `listen`.

    If the state on disk is older than `max_state_age_s`, new workers answer SERVFAIL with extended error 14
    until the first `publish` or `serve_expired`. Adopted workers keep serving their current table.
    `initial_table` replaces the state on disk. NOTIFY messages leave from `notify_source_addresses`, or else
    from `listen`.
    """

    def __init__(
        self,
        listen: Sequence[tuple[str, int]],
        worker_count: int,
        state_dir: Path,
        registry: CollectorRegistry,
        *,
        max_state_age_s: float = MAX_STATE_AGE_S,
        options: ServerOptions | None = None,
        initial_table: AnswerTable | None = None,
        notify_source_addresses: Sequence[str] = (),
    ) -> None:
        self._listen = tuple(listen)
        self._state_dir = state_dir
        self._max_state_age_s = max_state_age_s
        self._options = options or ServerOptions()
        self._is_too_old = self._has_workers = self._holds_queries = self._is_early = False
        self.is_withholding = False
        """Whether new workers hold queries or answer SERVFAIL, instead of serving the saved table."""
        self.expired_table: AnswerTable | None = None
        """The table that the workers serve while the saved one is withheld, if any."""
        self.keeps_workers = False
        """Whether `close` leaves the workers running, for another supervisor."""
        self._initial_table = initial_table
        self._published: AnswerTable | None = None
        self._saver = TableSaver(state_dir)
        self._shared_table = SharedTable()
        self._load_attempts: dict[int, tuple[int, str]] = {}
        """The PID of each slot's worker, and the digest of the last table that a status check sent to it."""
        self._confirmed_at = -math.inf
        self._secrets_error = self._signing_error = ""
        self._locks: list[socket.socket | IO[str]] = []
        self._tasks: list[asyncio.Task[None]] = []
        self._publish_lock = asyncio.Lock()
        self._slots = [
            WorkerSlot(
                worker_index,
                state_dir,
                self._listen,
                self._handle_status,
                self._arguments,
                self._options.to_text(),
            )
            for worker_index in range(worker_count)
        ]
        self._counters = WorkerCounters(registry)
        self.removed_names = RemovedNames()
        self.new_names = NewNames()
        self._starts = Gauge(
            "gtm_dns_worker_starts", "Times the worker was started.", ["slot"], registry=registry
        )
        self.notifier = Notifier(registry, notify_source_addresses or [host for host, _ in listen])
        self._publishes = Counter("gtm_dns_publishes", "Tables published.", registry=registry)

    async def __aenter__(self) -> Self:
        await self.start()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    @property
    def table(self) -> AnswerTable | None:
        """The last published table. Before the first `publish`, the one that was saved."""
        return self._published

    @property
    def disk_error(self) -> str:
        """The reason why the current table is not saved, or ""."""
        return self._saver.error

    async def start(self) -> None:
        """Serve the saved table. Raises ConfigError, as `open` and `start_workers` do."""
        try:
            self.check_secrets()
            await self.open()
            await self.start_workers()
        except BaseException:
            await self.close()
            raise
        self.retire_other_workers()

    async def open(self) -> None:
        """Lock the addresses and load the saved table. `publish` works from now on. Call `close` in any case.

        Raises ConfigError if another supervisor holds an address or the state directory.
        """
        self._lock()
        cookies = self._options.cookies
        if cookies.enabled and not cookies.secret_files:
            renew_cookie_secret(self._state_dir)
        if self._initial_table is not None:
            self._saver.save(self._initial_table, time.monotonic())
            await self._saver.finish()
        self._load_saved_table()
        self.is_withholding = self._is_too_old
        self._tasks = [asyncio.create_task(self._renew_secret()), asyncio.create_task(self._saver.run())]

    async def start_workers(self, inherited: Sequence[socket.socket] = ()) -> None:
        """Adopt or start every worker, and supervise them. They share out the `inherited` sockets.

        Raises ConfigError if a worker cannot start.
        """
        fds_by_address: dict[object, list[int]] = defaultdict(list)
        for sock in inherited:
            fds_by_address[sock.type, sock.getsockname()].append(sock.fileno())
        step = len(self._slots)
        try:
            async with self._publish_lock, asyncio.TaskGroup() as group:
                self._has_workers = True
                for slot in self._slots:
                    share = [fd for fds in fds_by_address.values() for fd in fds[slot.index :: step]]
                    group.create_task(slot.start(share))
        except* WorkerUnresponsive as group_error:
            raise ConfigError([str(error) for error in group_error.exceptions]) from group_error
        for slot in self._slots:
            self._starts.labels(str(slot.index)).set(slot.starts)
        self._tasks += [asyncio.create_task(slot.supervise()) for slot in self._slots]

    def retire_other_workers(self) -> None:
        """Retire the workers of earlier supervisors that this pool has not adopted."""
        if retired := retire_other_workers(self._state_dir, [slot.pid for slot in self._slots]):
            self._tasks.append(asyncio.create_task(kill_after_grace(self._state_dir, retired)))
        remove_set_aside_files(self._state_dir)

    async def copy_sockets(self) -> list[socket.socket]:
        """Return copies of all workers' listening sockets. Raises WorkerUnresponsive."""
        sockets: list[socket.socket] = []
        with ExitStack() as on_error:
            on_error.callback(close_sockets, sockets)
            for slot in self._slots:
                sockets += await slot.copy_sockets()
            on_error.pop_all()
        return sockets

    def hold_queries(self, *, is_early: bool = False) -> None:
        """Withhold the saved table, and make queries wait for `publish`. Call this before `start_workers`.

        With `is_early`, workers answer for its static records, and end with this process until a `publish`.
        """
        self.is_withholding, self._is_early = True, is_early
        self._holds_queries = not self._is_too_old

    async def publish_unchecked(self, table: AnswerTable, unchecked_names: Sequence[bytes]) -> None:
        """Let workers that hold queries answer for static records and these steered names."""
        sizes = accumulate(len(name) + 4 for name in unchecked_names)
        count = sum(size <= _MAX_NAME_BYTES for size in sizes)  # the other names wait
        async with self._publish_lock:
            if self.is_withholding and self._holds_queries:
                self._share_table(table)
                await self._tell_workers(
                    WorkerCommand("load_unchecked", names=tuple(unchecked_names[:count]))
                )

    async def serve_saved_table(self) -> None:
        """Stop withholding the saved table. If none is newer than `max_state_age_s`, answer SERVFAIL."""
        async with self._publish_lock:
            if not self.is_withholding or self.expired_table is not None:
                return
            self._holds_queries = False
            if self._is_too_old or self._published is None:
                await self._tell_workers(WorkerCommand("stop_holding"))
            else:
                self._share_table(self._published)
                self.is_withholding = False
                await self._sync_workers(self._published, has_table_changed=True)

    async def serve_expired(self, table: AnswerTable) -> None:
        """Serve a table from expired state until `publish`. It is not saved, and no secondary is notified.

        Raises TimeoutError, as `publish` does.
        """
        async with self._publish_lock:
            if self.expired_table is None or table.digest != self.expired_table.digest:
                self.is_withholding, self._holds_queries, self.expired_table = True, False, table
                self._share_table(table)
                await self._sync_workers(table, has_table_changed=True)

    async def _tell_workers(self, command: WorkerCommand) -> None:
        """Supervision replaces a worker that does not respond."""
        for slot in self._slots if self._has_workers else ():
            with suppress(WorkerUnresponsive):
                await slot.send_command(command, _PUBLISH_TIMEOUT_S)

    async def publish(self, table: AnswerTable, *, source_data_age_s: float = 0.0) -> None:
        """Send `table` to all workers, and wait until they report its digest.

        `source_data_age_s` is the age of the source data, which the next start uses to detect stale state.

        If the digest is unchanged, only the serial is sent. A full or hung disk does not block publishing.
        Raises TimeoutError if a worker is neither updated nor replaced in time; supervision continues.
        """
        async with self._publish_lock:
            changed = self._published is None or self.is_withholding or table.digest != self._published.digest
            up_to_date_at = time.monotonic() - source_data_age_s
            if changed:
                self._share_table(table)
            if changed or self.disk_error:
                self._confirmed_at = up_to_date_at
                self._saver.save(table, up_to_date_at)
            self.is_withholding, self.expired_table = False, None
            self._published = table
            await self._sync_workers(table, has_table_changed=changed)
            self._publishes.inc()
            if up_to_date_at - self._confirmed_at > self._max_state_age_s / _CONFIRMS_PER_MAX_AGE:
                self._confirmed_at = up_to_date_at
                self._saver.confirm(up_to_date_at)
            await self._saver.written()
            await self.notifier.on_table_published(table, self._load_tsig_keys())

    async def sync_watched_names(self) -> None:
        """Make the workers watch `removed_names` and `new_names` now, instead of after their next check."""
        if self._has_workers:
            await self.digests()

    def _share_table(self, table: AnswerTable | None) -> None:
        """Put the table in memory for the workers to load."""
        self._shared_table.share(table)
        for slot in self._slots:
            slot.table_fds = self._shared_table.fds

    def _load_tsig_keys(self) -> TsigKeys:
        """Load the current TSIG keys. Return none if a key file is unreadable."""
        try:
            return load_tsig_keys([Path(file) for file in self._options.key_files])
        except ConfigError as error:
            _log.error("dns_keys_refused", reason=str(error))
            return {}

    async def digests(self) -> list[str]:
        """Return each worker's table digest, or "" if the worker does not respond."""
        return list(await asyncio.gather(*(self._digest(slot) for slot in self._slots)))

    def pids(self) -> list[int]:
        """Return the workers' PIDs, with 0 for a worker that has not responded yet."""
        return [slot.status.pid if slot.status else 0 for slot in self._slots]

    async def close(self) -> None:
        """Stop supervision and the workers, and release the locks."""
        await cancel_and_wait(*self._tasks)
        self._tasks = []
        await self._saver.finish()
        if self._locks and self._has_workers and not self._is_early:
            await self._saver.prepare_rollback()
        await self.notifier.close()
        if self._has_workers and not self.keeps_workers:
            await asyncio.gather(*(slot.quit() for slot in self._slots))
        for slot in self._slots:
            slot.disconnect()
        self._share_table(None)
        self._release()

    def _lock(self) -> None:
        """Lock the state directory and each address (within this network namespace).

        The kernel releases the locks when the process exits.
        """
        self._state_dir.mkdir(parents=True, exist_ok=True, mode=0o700)
        restrict_saved_files(self._state_dir)
        file = open_lock_file(self._state_dir / "lock")
        self._locks.append(file)
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError as error:
            self._release()
            message = "another supervisor uses it; stop it or use another directory"
            raise ConfigError([f"state directory {self._state_dir}: {message}"]) from error
        for host, port in self._listen:
            address_lock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
            self._locks.append(address_lock)
            try:
                address_lock.bind(f"\0gtm-dns/{host}/{port}")
            except OSError as error:
                self._release()
                raise ConfigError(
                    [f"{host}:{port}: another supervisor serves it; stop it or listen elsewhere"]
                ) from error

    def _release(self) -> None:
        for address_lock in self._locks:
            address_lock.close()
        self._locks = []

    def check_secrets(self) -> None:
        """Fail at startup on unreadable secrets or keys, before every worker does. Raises ConfigError."""
        cookies = self._options.cookies
        load_tsig_keys([Path(file) for file in self._options.key_files])
        tls = self._options.tls
        if (tls.quic or tls.https) and not (find_spec("aioquic") and find_spec("h2")):
            raise ConfigError(["dns.tls: aioquic or h2 is missing; install gtm with its dependencies"])
        if tls.listen or tls.quic or tls.https:
            certificate_error = ReloadingCertificate(tls.certificate, tls.key).error
            if certificate_error:
                raise ConfigError([certificate_error])
        if cookies.enabled and cookies.secret_files:
            load_cookie_secrets([Path(file) for file in cookies.secret_files])

    async def _renew_secret(self) -> None:
        """Rotate the generated cookie secret daily, unless secret files are configured."""
        cookies = self._options.cookies
        while cookies.enabled and not cookies.secret_files:
            await asyncio.sleep(_RENEW_INTERVAL_S)
            try:
                renew_cookie_secret(self._state_dir)
            except OSError as error:
                _log.warning("dns_cookie_secret_kept", reason=str(error))

    def _load_saved_table(self) -> None:
        age_s = table_age_s(self._state_dir)
        try:
            self._published = load_table(self._state_dir)
        except AnswerTableError as error:
            _log.warning("dns_state_unreadable", reason=str(error))
        self._share_table(self._published)
        if self._published is not None and age_s is not None and age_s > self._max_state_age_s:
            self._is_too_old = True
            _log.warning("dns_state_too_old", age_s=round(age_s), limit_s=self._max_state_age_s)

    def _arguments(self) -> list[str]:
        arguments = []
        for host, port in self._listen:
            address = f"[{host}]" if ":" in host else host
            arguments.append(f"--listen={address}:{port}")
        arguments.append(f"--options={self._options.to_text()}")
        if self.is_withholding:
            arguments += ["--stale", "--hold"] if self._holds_queries else ["--stale"]
        if self._is_early and self._holds_queries:
            arguments.append(f"--early-for={os.getpid()}")
        return arguments

    def _handle_status(self, worker_index: int, status: WorkerStatus) -> WorkerCommand | None:
        """Update metrics from a worker's status, and return a command if its table is out of date."""
        self._counters.add(worker_index, status)
        self.removed_names.add_queries(status.removed, time.monotonic())
        self.new_names.note_queries(name for name, is_queried in status.new_names if is_queried)
        if status.secrets_fault and status.secrets_fault != self._secrets_error:
            _log.error("dns_secrets_refused", slot=worker_index, reason=status.secrets_fault)
        self._secrets_error = status.secrets_fault
        if status.signing_fault and status.signing_fault != self._signing_error:
            _log.error("dns_signing_fault", slot=worker_index, reason=status.signing_fault)
        self._signing_error = status.signing_fault
        self._starts.labels(str(worker_index)).set(self._slots[worker_index].starts)
        table = self.expired_table if self.is_withholding else self._published
        if table is None:
            return None
        # A worker that could not read the saved table has a fault too, so each worker gets one attempt.
        attempt = status.pid, table.digest
        if status.digest != table.digest and not (
            status.fault and self._load_attempts.get(worker_index) == attempt
        ):
            self._load_attempts[worker_index] = attempt
            return WorkerCommand("load")
        if status.serial != table.serial:
            return WorkerCommand("serial", table.serial)
        removed, new = self.removed_names.watched, self.new_names.watched(time.monotonic())
        if (tuple(dict(status.removed)), tuple(dict(status.new_names))) != (removed, new):
            return WorkerCommand("watch", names=removed, new_names=new)
        return None

    async def _sync_workers(self, table: AnswerTable, *, has_table_changed: bool) -> None:
        """Raises TimeoutError."""
        slots = self._slots if self._has_workers else ()
        async with asyncio.timeout(_PUBLISH_TIMEOUT_S):
            await asyncio.gather(
                *(self._sync_worker(slot, table, has_table_changed=has_table_changed) for slot in slots)
            )

    async def _sync_worker(self, slot: WorkerSlot, table: AnswerTable, *, has_table_changed: bool) -> None:
        """Retry until the slot's worker, or its replacement, reports the table's digest."""
        command = WorkerCommand("load") if has_table_changed else WorkerCommand("serial", table.serial)
        backoff = Backoff(0.01, 0.03)
        while True:
            try:
                status = await slot.send_command(command, _PUBLISH_TIMEOUT_S)
                if status.digest == table.digest:
                    return
                _log.warning("dns_table_refused", slot=slot.index, reason=status.fault)
                command = WorkerCommand("load")
            except WorkerUnresponsive:
                pass
            await backoff.wait()  # supervision replaces the worker; `publish` sets the timeout

    async def _digest(self, slot: WorkerSlot) -> str:
        try:
            return (await slot.send_command(WorkerCommand("status"))).digest
        except WorkerUnresponsive:
            return ""
