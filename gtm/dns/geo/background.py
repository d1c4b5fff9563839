# SPDX-License-Identifier: Apache-2.0
"""Keeps a client map's GeoIP data up to date without delaying its users.

A child process reads the file, because even a thread would compete with the planner for the interpreter. The
last table stays in effect until a read succeeds, and is saved for the next start.
"""

import asyncio
import os
import signal
import subprocess
import sys
import time
import zlib
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import msgspec
import structlog

from gtm import __version__
from gtm.dns.geo.client_map import Geography, compile_client_map
from gtm.dns.geo.location_table import EXIT_BAD_FILE, LocationRules, ReadRequest, decode_location_table
from gtm.dns.geo.maxmind import GeographyCache
from gtm.model.document import ClientMapSpec
from gtm.model.errors import ConfigError
from gtm.model.geography.areas import AREAS
from gtm.model.geography.countries import COUNTRIES_BY_AREA
from gtm.model.problem import Problem
from gtm.model.process_alert import AlertKind
from gtm.runtime.files.atomic import replacing, write_file
from gtm.runtime.files.changes import file_stamp, has_active_writer
from gtm.runtime.retry import Backoff
from gtm.runtime.waiting import cancel_and_wait, until_tick_s, wait_for_event

SAVED_TABLE = "geoip.bin"
_POLL_INTERVAL_S = 1.0
_READ_TIMEOUT_S = 900.0
_RETRY_FIRST_S, _RETRY_LAST_S = 10.0, 3600.0
_READER_VERSION = f"{__version__}/{zlib.crc32(repr((AREAS, COUNTRIES_BY_AREA)).encode()):x}"

_log = structlog.get_logger()


class BackgroundGeography(GeographyCache):
    """A GeographyCache that never blocks. `run` reads the file of the map that was given to `follow`."""

    def __init__(self, state_dir: Path) -> None:
        super().__init__()
        self._saved_path = state_dir / SAVED_TABLE
        self._spec: ClientMapSpec | None = None
        self._latest: tuple[ReadRequest, Geography] | None = None
        self._read_error = self._save_error = ""
        self._read_error_kind = AlertKind.OTHER
        self._spec_changed = asyncio.Event()
        try:
            self._latest = _decode(self._saved_path.read_bytes())
        except FileNotFoundError:
            pass
        except (OSError, ValueError) as error:
            _log.warning("saved_geoip_table_ignored", path=str(self._saved_path), reason=str(error))

    def read(self, spec: ClientMapSpec | None) -> Geography | None:
        """Return the last table, which may be from an earlier file or map. None means that there is none."""
        latest = self._latest
        return latest[1] if latest and spec and spec.maxmind else None

    def is_provisional(self, spec: ClientMapSpec | None) -> bool:
        """Return whether the map has a file, but no table has been read with its current localities."""
        if spec is None or spec.maxmind is None:
            return False
        latest = self._latest
        return latest is None or latest[0].rules != LocationRules.of(spec)

    @property
    def is_first_read_pending(self) -> bool:
        """Whether the map has a file, there is no table, and no read has failed."""
        return self._spec is not None and self._latest is None and not self._read_error

    @property
    def has_read_failed(self) -> bool:
        """Whether the last read failed, which `alerts` reports."""
        return bool(self._read_error)

    def alerts(self) -> list[Problem]:
        """Return a problem if the file cannot be read, and one if its table cannot be saved."""
        if self._spec is None:
            return []
        effect = "The last table that was read stays in effect"
        if self._latest is None:
            effect = f"Clients that match no prefix count as {self._spec.fallback_locality}"
        if self.is_provisional(self._spec):
            effect += ", with the short TTL"
        alert = Problem(f"ClientMap: {self._read_error}. {effect}", kind=self._read_error_kind)
        alerts = [alert] if self._read_error else []
        return [*alerts, Problem(self._save_error)] if self._save_error else alerts

    def follow(self, spec: ClientMapSpec | None) -> None:
        """Set the client map in effect."""
        spec = spec if spec and spec.maxmind else None
        if spec is not self._spec:
            self._spec = spec
            self._spec_changed.set()

    async def run(self, on_change: Callable[[], None]) -> None:
        """Read the file whenever it or the map changes, and call `on_change` after each attempt."""
        request: ReadRequest | None = None
        reading: list[asyncio.Task[None]] = []
        async with asyncio.TaskGroup() as group:
            while True:
                self._spec_changed.clear()
                # A network file system can block even a `stat`.
                wanted, is_being_written = await asyncio.to_thread(_inspect_file, self._spec, request)
                if wanted != request:
                    await cancel_and_wait(*reading)
                    request, reading = None if is_being_written else wanted, []
                    if request is not None:
                        reading.append(group.create_task(self._update(request, on_change)))
                    elif wanted is None:
                        self._read_error = ""
                await wait_for_event(self._spec_changed, until_tick_s(_POLL_INTERVAL_S) if wanted else None)

    async def _update(self, request: ReadRequest, on_change: Callable[[], None]) -> None:
        """Read one version of the file. Only a failure that is not the file's fault is retried."""
        if self._latest is not None and self._latest[0] == request:
            self._read_error = ""
            return
        backoff = Backoff(_RETRY_FIRST_S, _RETRY_LAST_S)
        while True:
            began_s = time.monotonic()
            result = await _run_reader(request)
            if await asyncio.to_thread(_stamp, request.path) != request.file_stamp:
                await backoff.wait()  # The result may mix two versions. `run` soon cancels this task.
            elif isinstance(result, bytes):
                break
            else:
                self._fail(result, on_change)
                if isinstance(result, ConfigError):
                    return
                await backoff.wait()
        latest = await asyncio.to_thread(_decode, result)
        if self._latest and _is_useless(latest[1]) and not _is_useless(self._latest[1]):
            error = ConfigError([f"maxmind: {request.path} lacks the location fields that the map needs"])
            self._fail(error, on_change)
            return
        # This fills the compiler's cache, so that no plan waits for the prefixes to be merged in.
        await asyncio.to_thread(compile_client_map, self._spec, latest[1])
        self._latest, self._read_error = latest, ""
        _log.info("client_map_file_read", path=request.path, seconds=round(time.monotonic() - began_s, 1))
        on_change()
        await self._save(result)

    def _fail(self, error: ConfigError | ChildProcessError, on_change: Callable[[], None]) -> None:
        self._read_error = str(error)
        self._read_error_kind = AlertKind.GEOIP_FILE if isinstance(error, ConfigError) else AlertKind.OTHER
        _log.error("client_map_file_unreadable", reason=self._read_error)
        on_change()

    async def _save(self, data: bytes) -> None:
        backoff = Backoff(_RETRY_FIRST_S, _RETRY_LAST_S)
        while True:
            self._save_error = await asyncio.to_thread(_write_table, self._saved_path, data)
            if not self._save_error:
                return
            await backoff.wait()


def _decode(data: bytes) -> tuple[ReadRequest, Geography]:
    table = decode_location_table(data)
    return table.request, table.geography()


def _is_useless(geography: Geography) -> bool:
    """Return whether missing fields put all clients in one locality, as a database of AS numbers would."""
    return bool(geography.warnings) and len(geography.v4.starts) == len(geography.v6.starts) == 1


def _stamp(path: str) -> tuple[int, ...]:
    """Leave out the device, whose number can change with each mount."""
    return file_stamp(Path(path))[-4:]


def _inspect_file(spec: ClientMapSpec | None, last: ReadRequest | None) -> tuple[ReadRequest | None, bool]:
    """Return the request for the file as it is now, and whether a program is still writing a new version."""
    if spec is None or spec.maxmind is None:
        return None, False
    request = ReadRequest(spec.maxmind, _stamp(spec.maxmind), LocationRules.of(spec), _READER_VERSION)
    return request, request != last and has_active_writer(Path(spec.maxmind))


def _write_table(path: Path, data: bytes) -> str:
    """Save the table. Return an alert if that fails."""
    try:
        path.parent.mkdir(0o700, parents=True, exist_ok=True)
        with replacing(path) as temporary:
            for leftover in path.parent.glob(f".{path.name}.*"):
                leftover.unlink()
            write_file(temporary, data)
    except OSError as error:
        return f"cannot save {path}, so a restart would read the GeoIP file again: {error.strerror}"
    return ""


async def _run_reader(request: ReadRequest) -> bytes | ConfigError | ChildProcessError:
    """Return the encoded table, the file's error, or the reason why the reader did not finish."""
    try:
        child = _start_reader()
        try:
            async with asyncio.timeout(_READ_TIMEOUT_S):
                code, output = await asyncio.to_thread(_exchange, child, msgspec.json.encode(request) + b"\n")
        finally:
            child.kill()
    except TimeoutError:
        cause = f"took more than {_READ_TIMEOUT_S:g} s"
    except OSError as error:
        cause = f"could not run: {error.strerror or error}"
    else:
        if code == 0:
            return output
        if code == EXIT_BAD_FILE:
            return ConfigError([output.decode()])
        cause = f"ended with {signal.Signals(-code).name}" if code < 0 else f"exited with {code}"
    return ChildProcessError(f"the reader of {request.path} {cause}; check the free memory and the log")


def _start_reader() -> subprocess.Popen[bytes]:
    """Start the reader with this process's modules. uvloop's subprocesses would fork the whole manager."""
    # Its own process group spares it the terminal's Ctrl-C. Its own session would cancel its niceness,
    # because Linux shares the CPU equally between sessions.
    return subprocess.Popen(
        [sys.executable, "-P", "-m", "gtm.dns.geo.reader_process"],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        env={**os.environ, "PYTHONPATH": os.pathsep.join(sys.path)},
        process_group=0,
    )


def _exchange(child: subprocess.Popen[bytes], request_line: bytes) -> tuple[int, bytes]:
    """Unlike `communicate`, keep standard input open until the child has ended."""
    assert child.stdin is not None
    assert child.stdout is not None
    output = b""
    # If the child ends before it has read the request, its exit status gives the cause.
    with suppress(BrokenPipeError), child:
        child.stdin.write(request_line)
        child.stdin.flush()
        output = child.stdout.read()
        child.wait()
    return child.wait(), output
