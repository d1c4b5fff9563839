# SPDX-License-Identifier: Apache-2.0
"""Records requests, etcd changes, each manager's plans and event loop lag during the demo.

All times are CLOCK_MONOTONIC, which all processes share. The observer writes one key, to measure etcd commit
latency.
"""

import asyncio
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import msgspec
from prometheus_client import CollectorRegistry

from gtm.api.client import ApiClient
from gtm.identity.sources.svid_files import IdentityFiles
from gtm.lab.load import LoggedRequest
from gtm.lab.setup.config_files import LabPaths
from gtm.lab.topology import Topology
from gtm.model.errors import GtmError
from gtm.model.ids import MonotonicTime
from gtm.store.etcd.channel import EtcdClientConfig, TlsFiles
from gtm.store.etcd.store import EtcdStore
from gtm.store.protocol import Put, RevisionBatch

METER_KEY = "elections/lab-meter"
_LINES_EVERY_S = 0.05
_METER_EVERY_S = 0.5
_LAG_EVERY_S = 0.05


@dataclass(frozen=True, slots=True)
class ObservedEvent:
    """An etcd change or a manager's event, observed at `observed_at`.

    The key is the etcd key or manager name.
    """

    observed_at: MonotonicTime
    etcd_key_or_manager: str
    payload: Any = None


@dataclass(slots=True)
class DemoObservations:
    """Everything seen so far, in order of arrival."""

    requests: list[LoggedRequest] = field(default_factory=list)
    etcd_changes: list[ObservedEvent] = field(default_factory=list)
    manager_events: list[ObservedEvent] = field(default_factory=list)
    worst_event_loop_lag_s: float = 0.0
    worst_etcd_write_s: float = 0.0

    def between(self, start_monotonic_s: float, end_monotonic_s: float) -> list[LoggedRequest]:
        """Requests that began in [start, end)."""
        return [request for request in self.requests if start_monotonic_s <= request.at < end_monotonic_s]

    def reset_meters(self) -> None:
        """Reset the worst lag and commit latency for a new step."""
        self.worst_event_loop_lag_s = self.worst_etcd_write_s = 0.0


def first_after(
    events: Iterable[ObservedEvent], since: float, matches: Callable[[ObservedEvent], bool]
) -> float | None:
    """When the first match after `since` was seen."""
    return next(
        (event.observed_at for event in events if event.observed_at >= since and matches(event)), None
    )


class Observer:
    """Feeds `DemoObservations` until cancelled."""

    def __init__(self, paths: LabPaths, topology: Topology) -> None:
        self.observations = DemoObservations()
        self._paths = paths
        self._topology = topology
        root = paths.operator
        files = TlsFiles(ca=root / "bundle.pem", certificate=root / "svid.pem", key=root / "key.pem")
        self._options = EtcdClientConfig(
            endpoints=tuple(topology.etcd_endpoints), tls=files, request_timeout_s=2.0
        )
        IdentityFiles(root).load()

    async def run(self) -> None:
        """Observe until cancelled."""
        store = EtcdStore(self._options, CollectorRegistry())
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(self._follow_request_log(self._paths.request_log))
                group.create_task(self._follow_store(store))
                group.create_task(self._measure_commit_latency(store))
                group.create_task(self._measure_event_loop_lag())
                for manager in self._topology.managers:
                    group.create_task(self._follow_plans(manager.name, manager.api_address))
        finally:
            await store.close()

    async def _follow_request_log(self, path: Path) -> None:
        with path.open("rb") as file:
            partial_line = b""
            while True:
                data = partial_line + file.read()
                *lines, partial_line = data.split(b"\n")
                self.observations.requests += [
                    msgspec.json.decode(line, type=LoggedRequest) for line in lines
                ]
                await asyncio.sleep(_LINES_EVERY_S)

    async def _follow_store(self, store: EtcdStore) -> None:
        async for event in store.follow():
            if isinstance(event, RevisionBatch):
                now = time.monotonic()
                self.observations.etcd_changes += [
                    ObservedEvent(now, change.key, change.value) for change in event.changes
                ]

    async def _follow_plans(self, manager_name: str, address: str) -> None:
        while True:
            try:
                async with ApiClient([address], self._paths.operator) as api:
                    async for event in api.events():
                        self.observations.manager_events.append(
                            ObservedEvent(time.monotonic(), manager_name, event)
                        )
            except GtmError:
                pass  # the manager is down, which may be the point of the step
            await asyncio.sleep(_METER_EVERY_S)

    async def _measure_commit_latency(self, store: EtcdStore) -> None:
        while True:
            started = time.monotonic()
            with suppress(GtmError):
                await store.commit([], [Put(METER_KEY, b"1")])
            self.observations.worst_etcd_write_s = max(
                self.observations.worst_etcd_write_s, time.monotonic() - started
            )
            await asyncio.sleep(_METER_EVERY_S)

    async def _measure_event_loop_lag(self) -> None:
        while True:
            started = time.monotonic()
            await asyncio.sleep(_LAG_EVERY_S)
            lag_s = time.monotonic() - started - _LAG_EVERY_S
            self.observations.worst_event_loop_lag_s = max(self.observations.worst_event_loop_lag_s, lag_s)
