# SPDX-License-Identifier: Apache-2.0
"""The load generator with a real worker, an unresponsive port and invalid options."""

import asyncio
import socket
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from prometheus_client import CollectorRegistry

from gtm.dns.supervisor.standalone import WorkerPool
from gtm.dns.tools.bench import DnsBenchOptions, run_bench
from gtm.dns.tools.client import QueryFailed
from gtm.model.errors import ConfigError
from tests.support.dns import table
from tests.support.ports import free_port

pytestmark = pytest.mark.integration

QUESTIONS = (("www.example.com", "A"), ("nope.example.com", "A"), ("web.shop.example.com", "A"))


@pytest.fixture
async def server(tmp_path: Path) -> AsyncIterator[tuple[str, int]]:
    port = free_port()
    async with WorkerPool([("127.0.0.1", port)], 1, tmp_path, CollectorRegistry()) as pool:
        await pool.publish(table())
        yield "127.0.0.1", port


@pytest.mark.parametrize("transport", ["udp", "tcp"])
@pytest.mark.parametrize("subnets", [0, 100])
async def test_a_run_reports_consistent_counts_and_percentiles(
    server: tuple[str, int], transport: str, subnets: int
) -> None:
    plan = DnsBenchOptions(
        server=server, questions=QUESTIONS, transport=transport, duration_s=0.5, subnet_count=subnets
    )
    found = await asyncio.to_thread(run_bench, plan)
    assert found.sent == found.answered + found.lost
    assert found.lost == 0
    assert found.answered > 100
    assert found.queries_per_s > 0
    assert set(found.rcodes) == {"NOERROR", "NXDOMAIN"}
    assert found.p50_s is not None
    assert found.p90_s is not None
    assert found.p99_s is not None
    assert found.max_s is not None
    assert 0 < found.p50_s <= found.p90_s <= found.p99_s
    assert found.p50_s < found.max_s


async def test_queries_are_sent_at_the_configured_rate(server: tuple[str, int]) -> None:
    plan = DnsBenchOptions(
        server=server, questions=QUESTIONS, duration_s=1.0, max_rate_per_s=200, max_outstanding=256
    )
    found = await asyncio.to_thread(run_bench, plan)
    assert found.sent == int(found.elapsed_s * 200) + 1 <= 201


async def test_unanswered_queries_are_counted_as_lost() -> None:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as silent:
        silent.bind(("127.0.0.1", 0))
        plan = DnsBenchOptions(
            server=silent.getsockname(),
            questions=QUESTIONS,
            duration_s=0.3,
            timeout_s=0.1,
            max_outstanding=16,
        )
        found = await asyncio.to_thread(run_bench, plan)
    assert found.answered == 0
    assert found.sent == found.lost > 0
    assert found.p50_s is None


def test_a_refused_tcp_connection_is_an_error() -> None:
    with pytest.raises(QueryFailed, match="refused"):
        run_bench(DnsBenchOptions(server=("127.0.0.1", free_port()), questions=QUESTIONS, transport="tcp"))


def test_invalid_options_are_rejected_with_every_error() -> None:
    plan = DnsBenchOptions(
        server=("127.0.0.1", 1), questions=(), duration_s=1e6, client_count=0, transport="sctp"
    )
    with pytest.raises(ConfigError) as caught:
        run_bench(plan)
    for word in ("duration_s", "clients", "questions", "transport"):
        assert word in str(caught.value)
