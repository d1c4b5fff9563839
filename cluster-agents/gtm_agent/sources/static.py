# SPDX-License-Identifier: Apache-2.0
"""The static source, which reads services from a file and reloads it when it changes.

An unreadable, invalid or emptied file raises an alert, and the last valid version stays in effect.
"""

from collections.abc import Callable
from pathlib import Path

import structlog
from prometheus_client import CollectorRegistry, Counter, Gauge

from gtm.model.errors import ConfigError
from gtm.model.problem import Problem
from gtm.runtime.files.watcher import POLL_S, FileWatcher
from gtm.settings.load import load_settings
from gtm_agent.services import DiscoveredServices
from gtm_agent.settings import StaticServices
from gtm_agent.sources.static_document import assign_generations, desired_services

_log = structlog.get_logger()


def read_services(path: Path) -> DiscoveredServices:
    """Return the file's services. Raises ConfigError with all errors if it is unreadable or invalid."""
    return desired_services(load_settings(StaticServices, path, {}), path.name)


class StaticSource:
    """Watches a services file, and never reports a version that is still being written.

    The constructor reads the file and raises ConfigError if it is invalid, so the agent does not start.
    With `defer_initially_empty_file`, a file that is empty at the start has no effect before
    `set_has_reports`.
    """

    def __init__(
        self, path: Path, registry: CollectorRegistry, *, defer_initially_empty_file: bool = False
    ) -> None:
        self._path = path
        self._watcher = FileWatcher(path)
        content = _content(path)
        document = load_settings(StaticServices, path, {})
        self._content = None if _is_empty(document) else content
        """The content of the version in effect, or None before the first version."""
        self._services = desired_services(document, path.name)
        self._has_reports = None if defer_initially_empty_file else False
        self._is_rejected = False
        self._errors = Counter(
            "gtm_source_errors",
            "Failed source reloads; the last valid version stays in effect",
            registry=registry,
        )
        Gauge("gtm_source_services", "Services that the source declares", registry=registry).set_function(
            lambda: len(self._services)
        )
        Gauge(
            "gtm_source_file_rejected", "1 while the services file is rejected", registry=registry
        ).set_function(lambda: self._is_rejected)

    @property
    def services(self) -> DiscoveredServices:
        return self._services

    def want_labels(self) -> None:
        """Do nothing, because the file already includes labels."""

    def set_has_reports(self, *, has_stored_service_reports: bool) -> None:
        """Say whether etcd holds service reports of this cluster, which an empty file would withdraw."""
        self._has_reports = has_stored_service_reports

    def alerts(self) -> list[Problem]:
        """Return an alert while the file is rejected. It omits the errors, which may quote a secret."""
        if not self._is_rejected:
            return []
        effect = "its last services stay in effect"
        return [Problem(f"{self._path} is rejected as empty, unreadable or invalid; {effect}")]

    async def run(self, on_services: Callable[[DiscoveredServices], None]) -> None:
        """Report the services as soon as they are known, and after every change; never returns."""
        if await self._watcher.is_being_written() or not await self._watcher.stays_for(0):
            await self._watcher.settled()
        await self._load_first_version()
        on_services(self._services)
        while True:
            await self._watcher.changed()
            if await self._reload():
                on_services(self._services)

    async def _load_first_version(self) -> None:
        """Wait until the file has content, or until an empty file is known to withdraw nothing."""
        while True:
            has_reports = self._has_reports
            await self._reload()
            if self._content is not None:
                return
            while has_reports == self._has_reports and await self._watcher.stays_for(POLL_S):
                pass
            await self._watcher.settled()

    async def _reload(self) -> bool:
        """Load the file once it is complete, and return whether the services have changed."""
        while (content := _content(self._path)) != self._content:
            try:
                services = self._read()
            except ConfigError as error:
                self._is_rejected = True
                self._errors.inc()
                _log.error("services_file_rejected", path=str(self._path), faults=error.faults)
                return False
            if services is None:
                return False
            changed = services != self._services
            removes_service = bool(self._services.keys() - services.keys())
            may_be_partial = removes_service or self._watcher.may_be_partial(self._content or b"", content)
            if await self._watcher.confirm(may_be_partial=may_be_partial):
                self._services = services
                self._content = content
                self._is_rejected = False
                if changed:
                    _log.info("services_file_loaded", path=str(self._path), services=len(services))
                return changed
        self._is_rejected = False
        return False

    def _read(self) -> DiscoveredServices | None:
        """Return the file's services, or None if it is empty and the stored reports are still unknown."""
        document = load_settings(StaticServices, self._path, {})
        if _is_empty(document):
            withdraws_services = self._has_reports if self._content is None else bool(self._services)
            if withdraws_services is None:
                return None
            if withdraws_services:
                raise ConfigError([f"{self._path}: is empty; to withdraw all services, write `services: []`"])
        return assign_generations(self._services, desired_services(document, self._path.name))


def _is_empty(services_file: StaticServices) -> bool:
    return "services" not in services_file.model_fields_set


def _content(path: Path) -> bytes:
    try:
        return path.read_bytes()
    except OSError:
        return b""  # parsing the file reports the error
