# SPDX-License-Identifier: Apache-2.0
"""Writes ServiceExport conditions, and Events for objects with validation errors or warnings.

It writes only changes, at most once a second. A rejected write does not affect the export.
"""

import asyncio
from collections.abc import Callable, Iterator
from datetime import UTC, datetime
from itertools import chain

import msgspec
import structlog

from gtm.kubernetes.client import (
    CONFLICT,
    MERGE,
    NOT_FOUND,
    UNREACHABLE,
    KubernetesApi,
    KubernetesApiError,
    retry_after,
)
from gtm.kubernetes.objects import KubernetesObject
from gtm.model.ids import ServiceKey
from gtm.runtime.retry import Backoff
from gtm.runtime.waiting import wait_for_event
from gtm_agent.kubernetes.events import KubeEventSubject, warning_event
from gtm_agent.sources.kubernetes.services import KubernetesInventory

_log = structlog.get_logger()

WRITE_INTERVAL_S, RETRY_DELAY_S = 1.0, 20.0
"""The minimum interval between writes, and the delay before rejected writes are retried."""
MAX_REJECTED_WRITES = 10
"""A round stops after this many rejections, because the remaining writes would probably fail too."""
ErrorMessages = tuple[str, ...]
KubeWriteRequest = tuple[str, str, object, str]
"""Method, path, body and content type."""


class ExportStatusWriter:
    """`collect_errors` collects validation errors, and `run` writes them and the export conditions.
    `get_exports_api_path` returns the API path of ServiceExports.
    """

    def __init__(
        self, api: KubernetesApi, inventory: KubernetesInventory, get_exports_api_path: Callable[[], str]
    ) -> None:
        self._api = api
        self._inventory = inventory
        self._exports_path = get_exports_api_path
        self._changed = asyncio.Event()
        self._errors: dict[ServiceKey, ErrorMessages] = {}
        self._by_object: dict[KubeEventSubject, ErrorMessages] = {}
        self._pending_events: dict[KubeEventSubject, ErrorMessages] = {}
        self._last_error = ""

    def collect_errors(self) -> None:
        """Check for changes and log each new error once."""
        errors = dict(self._inventory.errors)
        for key, messages in errors.items():
            if messages != self._errors.get(key):
                _log.warning("service_not_exported_as_asked", service=str(key), faults=messages)
        self._errors = errors
        before = self._by_object
        self._by_object = self._inventory.errors_by_object()
        for subject, warnings in self._inventory.warnings_by_object().items():
            self._by_object[subject] = (*self._by_object.get(subject, ()), *warnings)
        self._pending_events = {
            subject: messages
            for subject, messages in self._pending_events.items()
            if subject in self._by_object
        }
        self._pending_events |= {
            subject: messages
            for subject, messages in self._by_object.items()
            if messages != before.get(subject)
        }
        self._changed.set()

    async def run(self) -> None:
        retry_s: float | None = None
        backoff = Backoff(2 * WRITE_INTERVAL_S, 5.0)
        while True:
            await wait_for_event(self._changed, retry_s)
            self._changed.clear()
            try:
                retry_s = RETRY_DELAY_S if await self._write() else None
            except (KubernetesApiError, *UNREACHABLE) as error:
                self._log_error(str(error) or type(error).__name__)
                self._changed.set()
                await backoff.wait(retry_after(error))
                continue
            backoff.reset()
            await asyncio.sleep(WRITE_INTERVAL_S)

    async def _write(self) -> int:
        """Write the pending conditions and Events, and return the number of rejected writes."""
        rejected = 0
        now = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
        for subject, messages, (method, path, body, content_type) in chain(
            self._conditions(now), self._events(now)
        ):
            try:
                await self._api.send(method, path, KubernetesObject, body, content_type=content_type)
            except KubernetesApiError as error:
                if error.retry_after_s:
                    raise
                if error.code not in {CONFLICT, NOT_FOUND}:  # already written, or deleted
                    rejected += 1
                    self._log_error(f"{path}: {error}")
                    if subject and subject in self._pending_events:  # retry it after the others
                        self._pending_events[subject] = self._pending_events.pop(subject)
                    if rejected == MAX_REJECTED_WRITES:
                        break
                    continue
            if subject and self._pending_events.get(subject) == messages:
                del self._pending_events[subject]
        return rejected

    def _conditions(
        self, now_timestamp: str
    ) -> Iterator[tuple[KubeEventSubject | None, ErrorMessages, KubeWriteRequest]]:
        base = self._exports_path().removesuffix("serviceexports")
        for key, conditions in self._inventory.pending_export_conditions(now_timestamp).items():
            status = {"status": {"conditions": msgspec.to_builtins(conditions)}}
            path = f"{base}namespaces/{key.namespace}/serviceexports/{key.name}/status"
            yield None, (), ("PATCH", path, status, MERGE)

    def _events(
        self, now_timestamp: str
    ) -> Iterator[tuple[KubeEventSubject | None, ErrorMessages, KubeWriteRequest]]:
        for subject, messages in list(self._pending_events.items()):
            path = f"/api/v1/namespaces/{subject.object_key.namespace}/events"
            yield (
                subject,
                messages,
                ("POST", path, warning_event(subject, messages, now_timestamp), "application/json"),
            )

    def _log_error(self, reason: str) -> None:
        """Log an error unless it repeats the previous one."""
        if reason != self._last_error:
            _log.warning("objects_not_told", reason=reason)
        self._last_error = reason
