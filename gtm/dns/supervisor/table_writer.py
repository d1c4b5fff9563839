# SPDX-License-Identifier: Apache-2.0
"""Saves the current answer table in a background thread, for the next start.

Queries never wait for the disk. The publisher waits briefly, so that a successor starts with the same table.
It waits only once for a hung disk.
"""

import asyncio
import time
from collections import deque
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import structlog

from gtm.dns.answer_table.table import AnswerTable, AnswerTableError
from gtm.dns.ipc.state_dir import TABLE_FILE, confirm_table, flush_table, save_table, stage_rollback_table
from gtm.runtime.files.atomic import rename
from gtm.runtime.waiting import wait_for_event

WRITE_TIMEOUT_S = 1.0
_ROLLBACK_TIMEOUT_S = 5.0

_log = structlog.get_logger()


class TableSaver:
    """Writes the table file. `up_to_date_at` is the monotonic time when the source data was last current."""

    def __init__(self, state_dir: Path) -> None:
        self._state_dir = state_dir
        self._unsaved_table: AnswerTable | None = None
        self._up_to_date_at = 0.0
        self._has_verified_records = False
        self._unflushed_files: deque[Path] = deque()
        self._is_hung = False
        self._due, self._written, self._unflushed = asyncio.Event(), asyncio.Event(), asyncio.Event()
        self._written.set()
        self._thread = ThreadPoolExecutor(1, "dns-table")
        self.error = ""
        """The reason why the latest table is not saved, or ""."""

    def save(self, table: AnswerTable, up_to_date_monotonic_s: float) -> None:
        self._unsaved_table = table
        self.confirm(up_to_date_monotonic_s)

    def confirm(self, up_to_date_monotonic_s: float) -> None:
        """Queue an update of the file's timestamp."""
        self._up_to_date_at = up_to_date_monotonic_s
        self._written.clear()
        self._due.set()

    async def written(self) -> None:
        """Wait until the queued write completes, fails or times out."""
        if not self._is_hung and not await wait_for_event(self._written, WRITE_TIMEOUT_S):
            self._is_hung = True
            self._set_error(
                f"{self._state_dir}: a write took more than {WRITE_TIMEOUT_S:g} s; check the disk"
            )

    async def run(self) -> None:
        """Process queued writes until cancelled."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._write_all())
            group.create_task(self._flush())

    async def finish(self) -> None:
        """Write the queued table while `run` is not running, unless the disk is hung."""
        if self._unsaved_table is not None and not self._is_hung:
            with suppress(TimeoutError):
                async with asyncio.timeout(WRITE_TIMEOUT_S):
                    await self._write_one()

    async def prepare_rollback(self) -> None:
        """Make the saved table readable for the previous release. Call this after `finish`.

        The thread does not rename the file, because after a timeout it could replace a successor's table.
        """
        if self._is_hung:
            return
        try:
            async with asyncio.timeout(_ROLLBACK_TIMEOUT_S):
                staged = await asyncio.wrap_future(self._thread.submit(stage_rollback_table, self._state_dir))
            if staged:
                rename(staged, self._state_dir / TABLE_FILE)
        except (OSError, AnswerTableError) as error:
            reason = str(error) or "the write timed out"
            effect = "after a rollback, this node answers only once it has compiled its zones"
            _log.warning("dns_table_not_saved_for_rollback", reason=reason, effect=effect)

    async def _write_all(self) -> None:
        while True:
            await self._due.wait()
            self._due.clear()
            await self._write_one()
            if not self._due.is_set():
                self._written.set()
            self._unflushed.set()

    async def _write_one(self) -> None:
        table, loop = self._unsaved_table, asyncio.get_running_loop()
        error = await loop.run_in_executor(self._thread, self._write, table, self._up_to_date_at)
        if self._unsaved_table is table:
            self._unsaved_table = None
        self._is_hung = False
        self._set_error(error)

    def _write(self, table: AnswerTable | None, up_to_date_monotonic_s: float) -> str:
        age_s = time.monotonic() - up_to_date_monotonic_s
        if table is None:
            confirm_table(self._state_dir, age_s)
            return ""
        try:
            verify = not self._has_verified_records
            self._unflushed_files.extend(save_table(self._state_dir, table, age_s, verify=verify))
            self._has_verified_records = True
        except OSError as error:
            return f"{self._state_dir}: {error.strerror}; free space or fix the directory"
        return ""

    def _set_error(self, error: str) -> None:
        if error and error != self.error:
            _log.error("dns_table_not_saved", reason=error)
        self.error = error

    async def _flush(self) -> None:
        """Fsync the file after writes. Later writes do not wait for this slow step."""
        while True:
            await self._unflushed.wait()
            self._unflushed.clear()
            files = [self._unflushed_files.popleft() for _ in range(len(self._unflushed_files))]
            await asyncio.to_thread(flush_table, self._state_dir, files)
