# SPDX-License-Identifier: Apache-2.0
"""Keeps a node's secondaries synced: it assigns serials, polls each secondary and reports alerts.

gtm.dns.transfer.serials and gtm.dns.transfer.secondary_state make the decisions.
"""

import asyncio
import time
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial

import structlog
from prometheus_client import CollectorRegistry, Gauge

from gtm.dns.answer_table.table import AnswerTable
from gtm.dns.protocol.name import name_to_text
from gtm.dns.supervisor.last_known import LastKnownRecords
from gtm.dns.supervisor.pool import WorkerPool
from gtm.dns.supervisor.secondary_poll import poll_secondary, read_records
from gtm.dns.tools.client import QueryFailed
from gtm.dns.transfer.secondary_state import SecondaryPollResult, SecondaryState
from gtm.dns.transfer.serials import ZoneSerialAssigner, ZoneSerialState, later_serial, signature_hour_start
from gtm.dns.zone import Zone
from gtm.model.ids import MonotonicTime

_TICK_S = 0.5
_AFTER_CHANGE_S, _UNSYNCED_S, _SYNCED_S = 2.0, 5.0, 30.0
"""The time until the next poll. A zone's SOA retry timer shortens the last two."""
_OUTDATED_AFTER_S = 5.0
_MAX_ALERTS = 20

_log = structlog.get_logger()

SecondaryHostAndPort = tuple[str, int]


@dataclass(slots=True)
class _SecondaryZoneWatch:
    """One zone on one secondary."""

    next_poll_at: MonotonicTime
    is_polling_enabled: bool = True
    name_sample_index: int = 0
    state: SecondaryState = field(default_factory=SecondaryState)


class SecondaryMonitor:
    """The secondaries of one node. `on_alerts` gets an alert for each server whenever the alerts change."""

    def __init__(
        self,
        pool: WorkerPool,
        registry: CollectorRegistry,
        *,
        get_state_age_s: Callable[[], float],
        on_alerts: Callable[[Mapping[str, str]], None],
    ) -> None:
        self._pool = pool
        self._get_state_age_s = get_state_age_s
        self._on_alerts = on_alerts
        self._serials: ZoneSerialAssigner | None = None
        self._min_serials: dict[bytes, int] = {}
        self._table: AnswerTable | None = None
        self._versions: Mapping[bytes, ZoneSerialState] = {}
        self._watches: dict[SecondaryHostAndPort, dict[bytes, _SecondaryZoneWatch]] = {}
        self._has_new_table = asyncio.Event()
        self.last_known = LastKnownRecords()
        self._has_learned_records = False
        self.alerts: Mapping[str, str] = {}
        self._failing_gauge = Gauge(
            "gtm_dns_secondary_failing_zones",
            "Zones for which a secondary rejects NOTIFY, does not respond, lags or is ahead",
            ["server"],
            registry=registry,
        )

    async def assign_serials(self, table: AnswerTable) -> AnswerTable:
        """Return the table to serve. Call `on_table_published` once the workers have it."""
        if not self._versions and all(zone.transfer is None for zone in table.zones.values()):
            return table
        if self._serials is None:
            self._serials = ZoneSerialAssigner(self._pool.table)
        min_serials, self._min_serials = self._min_serials, {}
        assign = partial(
            self._serials.assign, table, time.time(), min_serials, is_routing_data_stale=self._is_outdated()
        )
        return await asyncio.to_thread(assign)

    def on_table_published(self, table: AnswerTable, zones: Sequence[Zone]) -> None:
        """Watch the secondaries of `zones`, and soon poll those whose serial has changed."""
        versions = self._serials.versions if self._serials else {}
        first_poll_at = time.monotonic() + _AFTER_CHANGE_S
        watches = defaultdict[SecondaryHostAndPort, dict[bytes, _SecondaryZoneWatch]](dict)
        for zone in zones:
            if zone.transfer is None:
                continue
            for target in zone.transfer.notify:
                watch = self._watches.get(target.host_and_port, {}).get(zone.key) or _SecondaryZoneWatch(
                    first_poll_at
                )
                watch.is_polling_enabled = target.poll is not False
                if versions[zone.key] != self._versions.get(zone.key):
                    watch.next_poll_at = min(watch.next_poll_at, first_poll_at)
                watches[target.host_and_port][zone.key] = watch
        if watches.keys() != self._watches.keys():
            self._failing_gauge.clear()
        self._table, self._versions, self._watches = table, versions, dict(watches)
        self._has_new_table.set()

    async def run(self, republish_table: Callable[[], None]) -> None:
        """Poll until cancelled. Calls `republish_table` when a serial must rise."""
        polls: dict[SecondaryHostAndPort, asyncio.Task[None]] = {}
        hour = signature_hour_start(time.time())
        async with asyncio.TaskGroup() as group:
            while True:
                if not (self._versions or self._watches or self.alerts):
                    self._has_new_table.clear()
                    await self._has_new_table.wait()
                await asyncio.sleep(_TICK_S)
                previous_hour, hour = hour, signature_hour_start(time.time())
                if self._versions and (
                    self._min_serials or self._has_learned_records or hour != previous_hour
                ):
                    self._has_learned_records = False
                    republish_table()
                polls = {server: task for server, task in polls.items() if not task.done()}
                for server in self._watches.keys() - polls.keys():
                    polls[server] = group.create_task(self._poll_due_zones(server))
                self._report()

    def _is_outdated(self) -> bool:
        return self._get_state_age_s() > _OUTDATED_AFTER_S

    async def _poll_due_zones(self, server: SecondaryHostAndPort) -> None:
        """Poll one zone at a time. After a timeout, the remaining zones fail without a query."""
        failure: SecondaryPollResult | None = None
        for key, watch in self._watches.get(server, {}).items():
            table, version = self._table, self._versions.get(key)
            if table is None or version is None or watch.next_poll_at > time.monotonic():
                continue
            if watch.is_polling_enabled:
                try:
                    source = self._pool.notifier.source_for(server)
                    poll = failure or await poll_secondary(
                        server, source, table, key, watch.name_sample_index
                    )
                    if not failure:
                        await self._learn_missing_names(server, source, key)
                except QueryFailed as error:
                    poll = failure = SecondaryPollResult(error=f"does not respond ({error})")
                self._evaluate(server, key, watch, poll, version)
            is_synced = watch.state.is_synced or not watch.is_polling_enabled
            if not is_synced or self._pool.notifier.rejection(key, server):
                self._pool.notifier.repeat(key, server)
            retry_s = max(1, int.from_bytes(table.soas[key].rdatas[0][-12:-8], "big"))
            if version == self._versions.get(key):
                watch.next_poll_at = time.monotonic() + min(retry_s, _SYNCED_S if is_synced else _UNSYNCED_S)

    async def _learn_missing_names(
        self, server: SecondaryHostAndPort, source: str | None, zone_origin: bytes
    ) -> None:
        """Read the records of the names that this node cannot resolve. Raises QueryFailed."""
        for name in self.last_known.missing_names.get(zone_origin, ()):
            self.last_known.learn(name, await read_records(server, source, name))
            self._has_learned_records = True

    def _evaluate(
        self,
        server: SecondaryHostAndPort,
        zone_origin: bytes,
        watch: _SecondaryZoneWatch,
        poll: SecondaryPollResult,
        local_version: ZoneSerialState,
    ) -> None:
        min_serial = watch.state.observe(
            poll, local_version, time.monotonic(), is_routing_data_stale=self._is_outdated()
        )
        if not poll.differing_name:
            watch.name_sample_index += 1
        if min_serial is not None:
            self._min_serials[zone_origin] = later_serial(
                min_serial, self._min_serials.get(zone_origin, min_serial)
            )
            _log.info(
                "dns_serial_raised",
                zone=name_to_text(zone_origin),
                server=_address(server),
                serial=min_serial,
            )

    def _report(self) -> None:
        alerts: dict[str, str] = {}
        for server, watches in sorted(self._watches.items()):
            problems = {
                key: problem
                for key, watch in watches.items()
                if (problem := self._pool.notifier.rejection(key, server) or _polled_problem(watch))
            }
            self._failing_gauge.labels(_address(server)).set(len(problems))
            if problems and len(alerts) < _MAX_ALERTS:
                alerts[_address(server)] = _alert(server, problems)
        for address in alerts.keys() - self.alerts.keys():
            _log.warning("dns_secondary_failing", server=address, reason=alerts[address])
        if alerts != self.alerts:
            self.alerts = alerts
            self._on_alerts(alerts)


def _polled_problem(watch: _SecondaryZoneWatch) -> str:
    return watch.state.alert_text if watch.is_polling_enabled else ""


def _address(server: SecondaryHostAndPort) -> str:
    host, port = server
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def _alert(server: SecondaryHostAndPort, problem_by_zone: Mapping[bytes, str]) -> str:
    first_zone = min(problem_by_zone)
    other_zones = f" (and {len(problem_by_zone) - 1} more zones)" if len(problem_by_zone) > 1 else ""
    zone_name = name_to_text(first_zone).rstrip(".")
    return (
        f"secondary {_address(server)} of {zone_name}{other_zones} {problem_by_zone[first_zone]}. "
        "Its clients may miss failovers. Check its log, its primaries and its access rules"
    )
