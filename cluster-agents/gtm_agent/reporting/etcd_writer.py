# SPDX-License-Identifier: Apache-2.0
"""Reconciles the etcd keys under `clusters/<c>/` with the cluster's reports.

The writer watches its keys, so it rewrites reports after etcd is wiped, restored or edited. It writes only
differences and keeps only the latest value of each key while etcd is down. A value that is rejected as too
large does not block other values.
"""

import asyncio
from collections.abc import Mapping

import structlog
from prometheus_client import CollectorRegistry, Counter, Gauge, Histogram

from gtm.model.errors import RecordError, StaleWrite, StoreUnavailable
from gtm.monitor.witness.heartbeat_lease import HeartbeatLease
from gtm.runtime.retry import Backoff
from gtm.store.protocol import Delete, Listing, Put, Store, count_fitting

_log = structlog.get_logger()

COALESCE_S = 0.02
DEFERRED_WRITE_DELAY_S, DEFERRED_WRITE_INTERVAL_S = 0.1, 1.0
"""The delay of non-urgent writes, and the minimum interval between them."""
_MAX_OPERATIONS, _MAX_BYTES = 100, 1_000_000
"""Limits per transaction. etcd's defaults are 128 operations and 1,572,864 bytes."""
_MAX_RETRY_DELAY_S = 5.0


class ReportPublisher:
    """A level-triggered writer: callers set the desired state with `want` and `drop`.

    It writes nothing before `open`, so a restarted agent keeps the stored reports until it has new ones.
    After that, it deletes every unwanted key under the cluster's prefix.
    """

    def __init__(
        self, cluster: str, store: Store, heartbeat: HeartbeatLease, registry: CollectorRegistry
    ) -> None:
        self._prefix = f"clusters/{cluster}/"
        self._store = store
        self._heartbeat = heartbeat
        self._desired_values: dict[str, bytes] = {}
        self._stored: dict[str, tuple[bytes, int]] | None = None
        self._rejected: dict[str, Put | Delete] = {}
        self._is_open = False
        self._is_frozen = False
        self._wake = asyncio.Event()
        self._deferred_timer: asyncio.TimerHandle | None = None
        self._last_deferred_at_s = 0.0
        self._listed = asyncio.Event()
        self.listed_revision = 0
        """The store's revision when the stored keys were last listed."""
        self._writes = Counter("gtm_publish_writes", "Keys put or deleted", registry=registry)
        self._errors = Counter("gtm_publish_errors", "Transactions that failed", registry=registry)
        self._commit_duration = Histogram(
            "gtm_publish_commit_seconds", "Duration of a successful transaction", registry=registry
        )
        Gauge("gtm_publish_pending", "Keys waiting to be written to etcd", registry=registry).set_function(
            lambda: len(self._operations())
        )

    @property
    def listed(self) -> asyncio.Event:
        """Return an event that is set once the stored keys are known."""
        return self._listed

    def stored(self) -> dict[str, bytes]:
        """Return the last known values of this cluster's keys."""
        return {key: value for key, (value, _) in (self._stored or {}).items()}

    def desired(self) -> Mapping[str, bytes]:
        """Return the desired values. A drill that freezes the reports leaves none."""
        return {} if self._is_frozen else self._desired_values

    def open(self) -> None:
        """Start writing. Call this once the desired state is complete."""
        self._is_open = True
        self._wake.set()

    def freeze(self) -> None:
        """Suspend writes until `thaw`, for a drill."""
        self._is_frozen = True

    def thaw(self) -> None:
        """Resume writes, including pending changes."""
        self._is_frozen = False
        self._wake.set()

    def want(self, etcd_key: str, value: bytes, *, is_urgent: bool = True) -> None:
        """Set the desired value of `etcd_key`. Raises ValueError outside the cluster's prefix.

        Without `is_urgent`, the write waits for the next urgent write or a short delay, because every write
        wakes all planners.
        """
        if not etcd_key.startswith(self._prefix):
            raise ValueError(f"{etcd_key} isn't under {self._prefix}")
        if self._desired_values.get(etcd_key) != value:
            self._desired_values[etcd_key] = value
            if is_urgent:
                self._wake.set()
            else:
                self._wake_later()

    def _wake_later(self) -> None:
        if self._deferred_timer is None:
            loop = asyncio.get_running_loop()
            at_s = max(
                loop.time() + DEFERRED_WRITE_DELAY_S, self._last_deferred_at_s + DEFERRED_WRITE_INTERVAL_S
            )
            self._deferred_timer = loop.call_at(at_s, self._wake_deferred, at_s)

    def _wake_deferred(self, now_s: float) -> None:
        self._deferred_timer = None
        self._last_deferred_at_s = now_s
        self._wake.set()

    def drop(self, etcd_key: str) -> None:
        if self._desired_values.pop(etcd_key, None) is not None:
            self._wake.set()

    async def run(self) -> None:
        """Write until cancelled. Raises TakenOver if a newer agent takes over."""
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(self._follow())
                group.create_task(self._write())
        finally:
            if self._deferred_timer:
                self._deferred_timer.cancel()
                self._deferred_timer = None

    async def _follow(self) -> None:
        async for event in self._store.follow(self._prefix):
            if isinstance(event, Listing):
                self._stored = {entry.key: (entry.value, entry.mod_revision) for entry in event.entries}
                self.listed_revision = event.revision
                self._listed.set()
                self._wake.set()
            elif self._stored is not None:
                for change in event.changes:
                    # The watch event for a write can arrive after a later write.
                    if change.mod_revision > self._stored.get(change.key, (b"", 0))[1]:
                        self._record_stored(change.key, change.value, change.mod_revision)
                        # Another writer's change, or an abandoned write that committed late.
                        if change.value != self._desired_values.get(change.key):
                            self._wake.set()

    def _record_stored(self, etcd_key: str, stored_value: bytes | None, revision: int) -> None:
        if self._stored is None:
            return
        if stored_value is None:
            self._stored.pop(etcd_key, None)
        else:
            self._stored[etcd_key] = (stored_value, revision)

    def _operations(self) -> list[Put | Delete]:
        if self._stored is None or not self._is_open or self._is_frozen:
            return []
        stored = self._stored
        puts: list[Put | Delete] = [
            Put(key, value)
            for key, value in self._desired_values.items()
            if key not in stored or stored[key][0] != value
        ]
        return puts + [Delete(key) for key in sorted(stored.keys() - self._desired_values.keys())]

    async def _write(self) -> None:
        backoff = Backoff(0.2, _MAX_RETRY_DELAY_S)
        batch_size = _MAX_OPERATIONS
        while True:
            await self._wake.wait()
            await self._heartbeat.wait_until_writable()
            self._wake.clear()
            waiting = [
                operation
                for operation in self._operations()
                if self._rejected.get(operation.key) != operation
            ]
            operations = waiting[: count_fitting(waiting[:batch_size], _MAX_BYTES)]
            if not operations:
                continue
            try:
                await self._commit(operations)
            except RecordError as error:
                batch_size = max(1, len(operations) // 2)
                if len(operations) == 1:
                    self._skip_rejected(operations[0], error)
                self._wake.set()
                continue
            except (StoreUnavailable, StaleWrite) as error:
                await self._pause(backoff, error)
                continue
            if backoff.failures:
                _log.info("reports_written_again", failures=backoff.failures)
            backoff.reset()
            batch_size = min(_MAX_OPERATIONS, 2 * batch_size)
            if len(operations) < len(waiting):
                self._wake.set()
            # Write the first change immediately and batch those in the next 20 ms.
            await asyncio.sleep(COALESCE_S)

    async def _pause(self, backoff: Backoff, error: Exception) -> None:
        """Wait after a failed write, then wake the writer even if no report has changed."""
        self._errors.inc()
        if not backoff.failures:
            _log.warning("reports_wait", pending=len(self._operations()), reason=str(error))
        await backoff.wait()
        self._wake.set()

    def _skip_rejected(self, operation: Put | Delete, error: RecordError) -> None:
        """Skip a rejected operation until its value changes. The stored value stays in effect."""
        self._errors.inc()
        self._rejected[operation.key] = operation
        _log.error("report_refused", key=operation.key, reason=str(error))

    async def _commit(self, operations: list[Put | Delete]) -> None:
        loop = asyncio.get_running_loop()
        start_s = loop.time()
        committed = await self._heartbeat.write(operations)
        self._commit_duration.observe(loop.time() - start_s)
        self._writes.inc(len(operations))
        for operation in operations:
            self._record_stored(
                operation.key, operation.value if isinstance(operation, Put) else None, committed.revision
            )
