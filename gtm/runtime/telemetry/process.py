# SPDX-License-Identifier: Apache-2.0
"""Metrics that every process exports: memory, CPU, file descriptors, version, log loss and loop lag."""

import asyncio
from collections.abc import Iterator

from prometheus_client import CollectorRegistry, Gauge, Histogram, Info
from prometheus_client.metrics_core import CounterMetricFamily
from prometheus_client.platform_collector import PlatformCollector
from prometheus_client.process_collector import ProcessCollector
from prometheus_client.registry import Collector

from gtm import __version__
from gtm.runtime.telemetry.streams import dropped_lines
from gtm.runtime.waiting import until_tick_s

_LAG_BUCKETS_S = (0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0, 5.0)


def register_process_metrics(registry: CollectorRegistry, role: str, instance_name: str) -> None:
    """Add process_*, python_info and gtm_build_info to `registry`; `role` is manager, dns or agent."""
    ProcessCollector(registry=registry)
    PlatformCollector(registry=registry)
    registry.register(_DroppedLogLines())
    Info("gtm_build", "Version and role of this process.", registry=registry).info(
        {"version": __version__, "role": role, "name": instance_name}
    )


class _DroppedLogLines(Collector):
    def collect(self) -> Iterator[CounterMetricFamily]:
        yield CounterMetricFamily(
            "gtm_log_lines_dropped", "Log lines that could not be written.", value=dropped_lines()
        )


class LoopLag:
    """Measures event loop lag, the scheduling delay that every task experiences."""

    def __init__(self, registry: CollectorRegistry, interval_s: float = 1.0) -> None:
        self._interval_s = interval_s
        self._last = Gauge(
            "gtm_event_loop_lag_seconds",
            "The latest delay of the event loop, sampled once a second",
            registry=registry,
        )
        self._spread = Histogram(
            "gtm_event_loop_lag_spread_seconds",
            "How late the event loop wakes sleeping tasks.",
            buckets=_LAG_BUCKETS_S,
            registry=registry,
        )

    async def run(self) -> None:
        loop = asyncio.get_running_loop()
        while True:
            pause_s = until_tick_s(self._interval_s)
            due = loop.time() + pause_s
            await asyncio.sleep(pause_s)
            lag_s = max(0.0, loop.time() - due)
            self._last.set(lag_s)
            self._spread.observe(lag_s)
