# SPDX-License-Identifier: Apache-2.0
"""Replays incidents against a TCP port without a health check, whose agent withholds refusing endpoints."""

import asyncio
from typing import NamedTuple

import pytest

from gtm.runtime.waiting import cancel_and_wait
from gtm.xds.gateway.localize import LocalEndpoint
from gtm.xds.resources.names import local_tcp_cluster
from gtm_agent.health._connect_probes import ConnectResult
from gtm_agent.health._refused_ports import RefusedPorts
from tests.simulation.generator import generate
from tests.simulation.resources import ENDPOINTS, SERVICE
from tests.simulation.scenario import Incident, Scenario, Site
from tests.simulation.truth import Timeline
from tests.support.virtual_time import pass_virtual_time, run_in_virtual_time

_REPORT_INTERVAL_S = 5
_SERVERS = tuple(LocalEndpoint(address=str(index), port=5432) for index in range(ENDPOINTS))


class Second(NamedTuple):
    is_down: bool
    is_withheld: bool


async def replay(scenario, cluster):
    """The agent keeps running. A hung server accepts no connection, and a gateway retries a lost endpoint."""
    timeline, history, has_failures = Timeline(scenario), [], False

    def backends():
        conditions = timeline[len(history)]
        return conditions.backends[cluster, conditions.subsets[0]]

    async def connect(address, _port):
        state = backends()
        if state.is_down or int(address) < min(ENDPOINTS - 1, ENDPOINTS * state.lost_endpoints):
            return ConnectResult.REFUSED
        return ConnectResult.UNKNOWN if state.hung else ConnectResult.ACCEPTED

    async def refuses_gateway(address, port):
        return await connect(address, port) is ConnectResult.REFUSED

    ports = RefusedPorts(lambda _: _SERVERS, connect, lambda _: None, refuses_gateway)
    task = asyncio.create_task(ports.run())
    for now_s in range(max(incident.end_s for incident in scenario.incidents) + 10):
        if now_s % _REPORT_INTERVAL_S == 0 and has_failures:
            ports.record_failures([local_tcp_cluster(SERVICE, 5432)])
            has_failures = False
        await pass_virtual_time(1)
        state, is_withheld = backends(), ports.apply(SERVICE, _SERVERS) != _SERVERS
        has_failures |= not is_withheld and bool(state.is_down or state.hung)
        history.append(Second(state.is_down, is_withheld))
    await cancel_and_wait(task)
    return history


def failed_seconds(*incidents):
    """Count the seconds in which remote callers fail instead of trying another cluster."""
    scenario = Scenario(sites=(Site("c1", "eu"),), incidents=incidents)
    return run_in_virtual_time(replay(scenario, "c1")).count(Second(is_down=True, is_withheld=False))


def test_a_port_with_a_listening_server_is_never_withheld():
    withheld_s = 0
    for scenario in map(generate, range(60)):
        for cluster in {incident.cluster for incident in scenario.incidents} & set(scenario.names):
            history = run_in_virtual_time(replay(scenario, cluster))
            assert Second(is_down=False, is_withheld=True) not in history, scenario
            withheld_s += sum(second.is_withheld for second in history)
    assert withheld_s > 0


@pytest.mark.parametrize(
    ("incident", "detections"),
    [
        (Incident("crash", 10, 300, "c1"), 1),
        (Incident("crash", 10, 3600, "c1"), 1),
        (Incident("crash", 10, 3 * 3600, "c1"), 1),
        (Incident("flapping", 10, 300, "c1", period_s=30), 5),
    ],
)
def test_callers_fail_only_until_the_next_report(incident, detections):
    assert failed_seconds(incident) <= detections * (_REPORT_INTERVAL_S + 1)


@pytest.mark.parametrize("kind", ["hang", "partial"])
def test_a_crash_after_a_long_gray_failure_is_detected(kind):
    incidents = Incident(kind, 10, 1200, "c1", fraction=0.5), Incident("crash", 1210, 590, "c1")
    assert failed_seconds(*incidents) <= 30
