# SPDX-License-Identifier: Apache-2.0
"""Polls Prometheus for the signals of the services that have queries. IO."""

import asyncio
from collections.abc import Mapping

import structlog

from gtm.model.ids import ServiceKey
from gtm.model.signals import Signal
from gtm.monitor.checks.local_errors import unexpected_errors_are_local
from gtm.monitor.checks.target import LocalCheckError
from gtm_agent.probes.prometheus import AgentPrometheusClient
from gtm_agent.probes.prometheus_result import ProbeInconclusive, read_series
from gtm_agent.signal_settings import SignalQueries
from gtm_agent.signals.query_result import InstantVector, signal_from_results

_log = structlog.get_logger()

EMPTY_AFTER_S = 300.0
_MAX_LISTED = 50
_MAX_REASON = 200
_CONCURRENT_SERVICES = 8
_TIMEOUT_S = 5.0
_ROUND_TIMEOUT_S = 20.0
"""Includes the wait for a free slot, so that an overloaded server leaves no old signal in effect."""


class PrometheusSignals:
    """`signals` has the last result of each service. A query that gives no data removes it."""

    def __init__(self, prometheus: AgentPrometheusClient) -> None:
        self.signals: dict[ServiceKey, Signal] = {}
        self.problems: dict[ServiceKey, str] = {}
        """Why a service's last round of queries gave no data, or no latency."""
        self._empty_since: dict[ServiceKey, float] = {}
        self._prometheus = prometheus
        self._polls: dict[ServiceKey, tuple[SignalQueries, asyncio.Task[None]]] = {}
        self._slots = asyncio.Semaphore(_CONCURRENT_SERVICES)

    def set_queries(
        self, queries_by_service: Mapping[ServiceKey, SignalQueries], task_group: asyncio.TaskGroup
    ) -> None:
        """Poll exactly these services, with tasks in `task_group`."""
        for service, (queries, task) in list(self._polls.items()):
            if queries_by_service.get(service) != queries:
                task.cancel()
                del self._polls[service]
                self.signals.pop(service, None)
                self.problems.pop(service, None)
                self._empty_since.pop(service, None)
        for service in queries_by_service.keys() - self._polls.keys():
            self._polls[service] = (
                queries_by_service[service],
                task_group.create_task(self._poll(service, queries_by_service[service])),
            )

    def empty_signals(self, now: float) -> dict[str, str]:
        """Return the reason for each service whose queries have given no data for `EMPTY_AFTER_S`."""
        empty = [service for service, since in self._empty_since.items() if now - since >= EMPTY_AFTER_S]
        return {str(service): self.problems[service][:_MAX_REASON] for service in sorted(empty)[:_MAX_LISTED]}

    async def aclose(self) -> None:
        """Forget the polls, which have ended with their group, and their results."""
        for state in (self._polls, self.signals, self.problems, self._empty_since):
            state.clear()
        await self._prometheus.close()

    async def _poll(self, service: ServiceKey, queries: SignalQueries) -> None:
        while True:
            try:
                async with asyncio.timeout(_ROUND_TIMEOUT_S), self._slots:
                    with unexpected_errors_are_local():
                        signal, problem = await self._measure(queries)
            except LocalCheckError as error:
                signal, problem = None, str(error)
            except TimeoutError:
                signal, problem = None, f"Prometheus is too slow: no result within {_ROUND_TIMEOUT_S:g}s"
            if problem and problem != self.problems.get(service):
                _log.warning("signals_query_failed", service=str(service), reason=problem)
            self.signals.pop(service, None)
            self.problems.pop(service, None)
            if signal:
                self.signals[service] = signal
            if problem:
                self.problems[service] = problem
            if problem and not signal:
                self._empty_since.setdefault(service, asyncio.get_running_loop().time())
            else:
                self._empty_since.pop(service, None)
            await asyncio.sleep(queries.interval)

    async def _measure(self, queries: SignalQueries) -> tuple[Signal | None, str]:
        results: dict[str, InstantVector] = {"requests": (), "errors": (), "latency": ()}
        problem = ""
        for name, query in zip(results, (queries.requests, queries.errors, queries.latency), strict=True):
            try:
                results[name] = read_series(*await self._prometheus.query(query, _TIMEOUT_S)) if query else ()
            except ProbeInconclusive as error:
                problem = f"{name}: {error}"
                break
        signal = signal_from_results(queries, results["requests"], results["errors"], results["latency"])
        if signal and queries.latency and not (signal.latency or problem):
            problem = "latency: the result is not a histogram; keep the label le, as in `sum by (le)`"
        return signal, problem
