# SPDX-License-Identifier: Apache-2.0
"""The handlers for measured traffic, health check history and DNS query rates.

The tables are in this process's memory. A thread updates and reads them. The event loop samples a small
state itself, while that thread has no job.
"""

import asyncio
import time
from collections.abc import AsyncIterator, Callable
from concurrent.futures import ThreadPoolExecutor

from aiohttp import web
from prometheus_client import CollectorRegistry

from gtm.api.http.pagination import paginate
from gtm.api.http.responses import json_response
from gtm.control.errors import NotFound, sanitize_input
from gtm.control.manager_protocol import Manager
from gtm.control.views.address_checks import CheckTable, row_key
from gtm.control.views.alerts import tracker_of
from gtm.control.views.dns_rates import DnsRateTable
from gtm.control.views.recent_changes import recent_changes_of
from gtm.control.views.sampling import is_small_state, sampling
from gtm.control.views.time_series import RETENTION_S
from gtm.control.views.traffic import ServiceSummary, TrafficTable, services_in_outage
from gtm.model.errors import ConfigError

EVERY_S = 2.0
MIN_RANGE_S = 60
COSTLY_S = 0.25
MAX_PAUSE_S = 5.0
"""After a costly update, requests reuse its result for a while, so that many viewers cannot slow planning."""
_QUERIES = "gtm_dns_queries_total"


class TrafficReads:
    """Handlers that every authenticated caller can use, and the sampling behind them."""

    def __init__(self, manager: Manager, registry: CollectorRegistry) -> None:
        self._manager = manager
        self._registry = registry
        self._traffic = TrafficTable()
        self._checks = CheckTable()
        self._dns = DnsRateTable()
        self._thread = ThreadPoolExecutor(1, "traffic")
        self._last_inputs: tuple[object, object, bool, frozenset[str]] = (None, None, False, frozenset())
        self._next_update_at = 0.0
        self._jobs: set[object] = set()

    async def run(self, _application: web.Application) -> AsyncIterator[None]:
        """Take samples while the application runs (an aiohttp cleanup context)."""
        async with sampling(self._manager, self._sample, EVERY_S):
            yield
        self._thread.shutdown(wait=False)

    async def services(self, request: web.Request) -> web.Response:
        """List each service's health, request rate, errors and latency, the worst first."""
        rows = await self._update_and_read(lambda: self._traffic.services(request.query.get("find", "")))
        return json_response(*paginate(request, rows, lambda row: row.service))

    async def summaries(self) -> list[ServiceSummary]:
        """Return every service's summary, the worst first."""
        return await self._update_and_read(self._traffic.services)

    async def service(self, request: web.Request) -> web.Response:
        """Show a service's planned and measured traffic by cluster, now and over time."""
        name = "{namespace}/{name}".format_map(request.match_info)
        range_s = _range_of(request)
        traffic = await self._update_and_read(lambda: self._traffic.service(name, time.time(), range_s))
        if traffic is None:
            raise _unknown_service(name)
        return json_response(traffic)

    async def graph(self, request: web.Request) -> web.Response:
        """Show the sources and clusters of the worst and busiest services."""
        return json_response(
            await self._update_and_read(lambda: self._traffic.graph(request.query.get("find", "")))
        )

    async def checks(self, request: web.Request) -> web.Response:
        """List the checked addresses with their votes and history, the worst first."""
        service, search = request.query.get("service", ""), request.query.get("find", "")
        if service and service not in self._manager.plan.services:
            raise _unknown_service(service)
        rows = await self._update_and_read(lambda: self._checks.rows(service, search))
        return json_response(*paginate(request, rows, row_key))

    async def dns_rates(self, request: web.Request) -> web.Response:
        """Show the rate of DNS queries that this process answered, over time."""
        range_s = _range_of(request)
        return json_response(await self._update_and_read(lambda: self._dns.read(time.time(), range_s)))

    async def _sample(self) -> None:
        await self._update_and_read(self._sample_dns, may_run_inline=is_small_state(self._manager.world))

    async def _update_and_read[Result](
        self, read_tables: Callable[[], Result], *, may_run_inline: bool = False
    ) -> Result:
        """Bring the tables up to date, then call `read_tables`."""
        world = self._manager.world
        plan = self._manager.plan
        connected = self._manager.connected
        in_outage = services_in_outage(tracker_of(self._manager).latest)
        changes = recent_changes_of(self._manager)

        def work() -> Result:
            is_unchanged = (
                world is self._last_inputs[0]
                and plan is self._last_inputs[1]
                and (connected, in_outage) == self._last_inputs[2:]
            )
            if not is_unchanged and time.monotonic() >= self._next_update_at:
                started_s = time.thread_time()
                self._traffic.update(
                    time.time(), world, plan, etcd_connected=connected, in_outage=in_outage, changes=changes
                )
                self._checks.update(time.time(), world, plan)
                self._last_inputs = (world, plan, connected, in_outage)
                if (cost_s := time.thread_time() - started_s) > COSTLY_S:
                    self._next_update_at = time.monotonic() + min(MAX_PAUSE_S, 4 * cost_s)
            return read_tables()

        if may_run_inline and not self._jobs:
            return work()
        job = self._thread.submit(work)
        self._jobs.add(job)
        job.add_done_callback(self._jobs.discard)
        return await asyncio.wrap_future(job)

    def _sample_dns(self) -> None:
        metrics = self._registry.restricted_registry([_QUERIES]).collect()
        counters = [(sample.labels, sample.value) for metric in metrics for sample in metric.samples]
        self._dns.update(time.time(), time.monotonic(), counters)


def _unknown_service(name: str) -> NotFound:
    return NotFound([f"{sanitize_input(name)}: there is no such service; see `gtm services`"])


def _range_of(request: web.Request) -> int:
    text = request.query.get("range_s", "3600")
    if not (text.isascii() and text.isdigit() and len(text) < 7 and MIN_RANGE_S <= int(text) <= RETENTION_S):
        raise ConfigError([f"range_s: {text[:20]!r} is not a number from {MIN_RANGE_S} to {RETENTION_S}"])
    return int(text)
