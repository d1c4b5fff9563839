# SPDX-License-Identifier: Apache-2.0
"""Processes tell of themselves."""

import asyncio

import pytest
from prometheus_client import CollectorRegistry

from gtm.dns.ipc.messages import PROTOCOL, WorkerStatus
from gtm.dns.supervisor.metrics import WorkerCounters
from gtm.runtime.telemetry import streams
from gtm.runtime.telemetry.process import LoopLag, register_process_metrics
from tests.support.waiting import until


def test_process_metrics_are_in_the_given_registry() -> None:
    registry = CollectorRegistry()
    register_process_metrics(registry, "manager", "m1")
    assert registry.get_sample_value("process_resident_memory_bytes")
    names = {sample.name for family in registry.collect() for sample in family.samples}
    assert "gtm_build_info" in names


def test_dropped_log_lines_include_those_of_dns_workers(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(streams._children, "dropped_lines", 0)
    registry = CollectorRegistry()
    register_process_metrics(registry, "dns", "d1")
    counters = WorkerCounters(registry)
    for slot, pid, count in [(0, 100, 2), (0, 100, 5), (1, 101, 10), (0, 102, 1)]:
        counters.add(slot, WorkerStatus(PROTOCOL, pid, (), "", 0, dropped_log_lines=count))
    assert registry.get_sample_value("gtm_log_lines_dropped_total") == 16


async def test_lag_is_measured() -> None:
    registry = CollectorRegistry()
    measuring = asyncio.create_task(LoopLag(registry, interval_s=0.001).run())
    await until(lambda: bool(registry.get_sample_value("gtm_event_loop_lag_spread_seconds_count")))
    measuring.cancel()
    await asyncio.gather(measuring, return_exceptions=True)
    assert registry.get_sample_value("gtm_event_loop_lag_seconds") is not None
