# SPDX-License-Identifier: Apache-2.0
"""The standalone zone file server behind `gtm dns serve`.

If one zone is invalid on reload, all zones keep their previous contents.
"""

import asyncio
import os
import shutil
import signal
import tempfile
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path

import structlog
from prometheus_client import CollectorRegistry

from gtm.dns.answer_table.table import AnswerTable
from gtm.dns.compiler.alias import external_alias_targets
from gtm.dns.config import ServerOptions
from gtm.dns.dnssec.key_store import ZoneKeyStore
from gtm.dns.supervisor.alias_resolver import AliasResolver
from gtm.dns.supervisor.pool import WorkerPool
from gtm.dns.table import compile_table
from gtm.dns.zone import Zone, ZoneError, parse_zone
from gtm.dns.zone_files import make_include_reader, zone_file_text
from gtm.model.document import TransferPart
from gtm.model.errors import ConfigError
from gtm.runtime.waiting import cancel_and_wait, wait_for_event

__all__ = ["WorkerPool", "load_zones", "serve_zones"]

_KEY_CHECK_INTERVAL_S = 10.0
_log = structlog.get_logger()


def read_zones(
    file_by_origin: Mapping[str, Path], signature_validity_s: int = 0, transfer: TransferPart | None = None
) -> list[Zone]:
    """Parse zone files, given by origin. A nonzero `signature_validity_s` enables signing.

    Raises ZoneError with all errors of all files.
    """
    zones: list[Zone] = []
    errors: list[str] = []
    for origin, path in file_by_origin.items():
        try:
            zone = parse_zone(zone_file_text(path), origin, include=make_include_reader(path.parent))
            zones.append(replace(zone, validity_s=signature_validity_s, transfer=transfer))
        except ZoneError as error:
            errors += [f"{path}: {message}" for message in error.faults]
        except OSError as error:
            errors.append(f"{path}: {error.strerror}; check the path and its permissions")
    if errors:
        raise ZoneError(errors)
    return zones


def load_zones(file_by_origin: Mapping[str, Path]) -> AnswerTable:
    """Compile zone files, given by origin, into a table. Raises ZoneError with all errors."""
    return compile_table(read_zones(file_by_origin))


async def serve_zones(
    file_by_origin: Mapping[str, Path],
    listen: Sequence[tuple[str, int]],
    worker_count: int = 1,
    *,
    state_dir: Path | None = None,
    on_ready: Callable[[AnswerTable], None] | None = None,
    options: ServerOptions | None = None,
    alias_resolvers: Sequence[tuple[str, int]] = (),
    transfer: TransferPart | None = None,
) -> None:
    """Run until SIGTERM or SIGINT; reload on SIGHUP. `alias_resolvers` resolve ALIAS targets, and `transfer`
    controls zone transfers. Zones are signed if `options` has a key directory.

    Raises ZoneError if a zone is invalid at startup, and ConfigError if an address is in use.
    """
    options = options or ServerOptions()
    registry = CollectorRegistry()
    key_store = ZoneKeyStore(Path(options.dnssec.keys) if options.dnssec.keys else None, registry)

    def read() -> list[Zone]:
        return read_zones(file_by_origin, key_store.validity_s, transfer)

    loaded_zones = read()
    host, port = listen[0]
    directory = state_dir or Path(tempfile.gettempdir()) / f"gtm-dns-{os.getuid()}-{host}-{port}"
    # An existing directory may belong to another server or to orphaned workers.
    should_remove = state_dir is None and not directory.exists()
    table = compile_table(key_store.sign(loaded_zones))
    pool = WorkerPool(
        listen, worker_count, _private_directory(directory), registry, options=options, initial_table=table
    )
    node = _ZoneFileServer(read, loaded_zones, pool, AliasResolver(alias_resolvers), key_store)
    loop = asyncio.get_running_loop()
    loop.add_signal_handler(signal.SIGHUP, node.request_reload)
    for signal_number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(signal_number, node.stop)
    try:
        async with pool:
            await node.publish(table)
            if on_ready is not None:
                on_ready(table)
            await node.run()
        should_remove = state_dir is None
    finally:
        if should_remove:
            shutil.rmtree(directory, ignore_errors=True)
        for signal_number in (signal.SIGHUP, signal.SIGTERM, signal.SIGINT):
            loop.remove_signal_handler(signal_number)


class _ZoneFileServer:
    """Holds the loaded zones, and rebuilds the table on a signal or when an ALIAS target changes."""

    def __init__(
        self,
        read_zone_files: Callable[[], list[Zone]],
        zones: list[Zone],
        pool: WorkerPool,
        alias_resolver: AliasResolver,
        key_store: ZoneKeyStore,
    ) -> None:
        self._read_zones = read_zone_files
        self._zones = zones
        self._pool = pool
        self._alias_resolver = alias_resolver
        self._key_store = key_store
        self._wakeup = asyncio.Event()
        self._reload_requested = self._is_stopped = False

    def request_reload(self) -> None:
        """Request a reload of the zone files."""
        self._reload_requested = True
        self._wakeup.set()

    def stop(self) -> None:
        self._is_stopped = True
        self._wakeup.set()

    async def publish(self, table: AnswerTable | None = None) -> AnswerTable:
        """Publish `table`, or a table compiled from the loaded zones. Raises TimeoutError."""
        self._alias_resolver.set_targets(external_alias_targets(self._zones))
        if table is None:
            zones = self._key_store.sign(self._zones)
            table = await asyncio.to_thread(compile_table, zones, outside=self._alias_resolver.addresses)
        await self._pool.publish(table)
        return table

    async def run(self) -> None:
        """Handle reloads and key changes until shutdown."""
        resolver_task = asyncio.create_task(self._alias_resolver.run(self._wakeup.set))
        try:
            while not self._is_stopped:
                await wait_for_event(self._wakeup, _KEY_CHECK_INTERVAL_S)
                if not self._is_stopped and (self._wakeup.is_set() or self._key_store.is_due()):
                    self._wakeup.clear()
                    await self._renew()
        finally:
            await cancel_and_wait(resolver_task)

    async def _renew(self) -> None:
        should_reload, self._reload_requested = self._reload_requested, False
        try:
            if should_reload:
                self._zones = await asyncio.to_thread(self._read_zones)
            table = await self.publish()
        except ZoneError as error:
            _log.error("dns_reload_refused", faults=list(error.faults), kept="the previous zones")
        except TimeoutError:
            _log.error("dns_reload_incomplete", remedy="see the log of the workers")
        else:
            _log.info("dns_reloaded" if should_reload else "dns_table_renewed", digest=table.digest)


def _private_directory(path: Path) -> Path:
    """Create the directory with mode 0700. Reject a directory that another user owns."""
    path.mkdir(parents=True, exist_ok=True, mode=0o700)
    if path.stat().st_uid != os.getuid():
        raise ConfigError([f"state directory {path}: belongs to another user; use another directory"])
    return path
