# SPDX-License-Identifier: Apache-2.0
"""A witness that is short of CPU checks one load balancer for each host and cluster, in virtual time."""

import asyncio
from contextlib import asynccontextmanager
from itertools import pairwise

import pytest
from prometheus_client import CollectorRegistry

from gtm.model.ids import ServiceKey
from gtm.model.world import World
from gtm.monitor.checks import checker, connection
from gtm.monitor.witness import ingress_monitor
from gtm.monitor.witness.loop import WitnessLoop
from gtm.monitor.witness.settings import WitnessTiming
from gtm.runtime.waiting import cancel_and_wait
from gtm.store import keys
from gtm.store.codec import encode
from gtm.store.protocol import Put
from gtm.store.world_builder import WorldBuilder
from tests.support.ingress_records import balancer, ingress_report
from tests.support.simulated_sites import SimulatedSites, now
from tests.support.virtual_time import pass_virtual_time
from tests.unit.monitor.checks.test_many_names import in_virtual_time
from tests.unit.monitor.witness.worlds import cluster, puts


@pytest.fixture
def sites(monkeypatch):
    found = SimulatedSites(monkeypatch)
    monkeypatch.setattr(connection, "Connection", checker.Connection)
    return found


def fleet(host_count):
    gateways = {
        name: [balancer(f"10.{index}.0.{number + 1}") for number in range(host_count)]
        for index, name in enumerate(("us", "ap"))
    }
    records = puts([cluster("eu"), cluster("us"), cluster("ap")], gateways, {})
    for name, balancers in gateways.items():
        for number, gateway in enumerate(balancers):
            report = ingress_report(gateway, f"app{number}.test", tls=False)
            records.append(Put(keys.service_report(name, ServiceKey(f"app{number}", "web")), encode(report)))
    builder = WorldBuilder(World())
    for revision, put in enumerate(records, 1):
        builder.put(put.key, put.value, revision)
    return builder.finish(len(records))


@asynccontextmanager
async def witness(host_count):
    world = fleet(host_count)
    loop = WitnessLoop("eu", "eu", None, None, lambda: world, WitnessTiming(), CollectorRegistry())
    loop.checker._monotonic_s = loop.checker._ingress_requests._monotonic_s = now
    tasks = [asyncio.create_task(loop._probe_rounds()), asyncio.create_task(loop.checker.run())]
    try:
        await pass_virtual_time(6)
        yield loop
        assert not any(task.done() for task in tasks)
    finally:
        await cancel_and_wait(*tasks)


def use_cpu(seconds):
    asyncio.get_running_loop().advance_to(now() + seconds)


async def stall(stall_s, *, pause_s=0.0, for_s):
    end = now() + for_s
    while now() < end:
        use_cpu(stall_s)
        await pass_virtual_time(pause_s)


@in_virtual_time
async def test_the_loss_of_many_load_balancers_leaves_time_for_the_checks(sites, monkeypatch):
    """The rule takes 0.2 s for 900 addresses on a fifth of a core."""
    apply_rule, evaluations = ingress_monitor.apply_rule, []

    def slow_rule(*arguments):
        evaluations.append(now())
        use_cpu(0.2)
        return apply_rule(*arguments)

    monkeypatch.setattr(ingress_monitor, "apply_rule", slow_rule)
    async with witness(50) as loop:
        sites.failing_hosts |= {(f"app{number}.test", f"10.0.0.{number + 1}") for number in range(50)}
        await pass_virtual_time(17)
        assert len(loop.checker._ingress_monitor.departures.hosts) == 50
    assert all(later - earlier > 0.99 for earlier, later in pairwise(evaluations))


@pytest.mark.usefixtures("sites")
@in_virtual_time
async def test_a_busy_loop_finishes_the_probe_rounds_that_a_quorum_waits_for():
    async with witness(50) as loop:
        before = loop.heartbeat_lease.round
        await stall(0.05, for_s=10)
        assert loop.heartbeat_lease.round >= before + 4
        assert loop.heartbeat_lease.connected_round == loop.heartbeat_lease.round


@pytest.mark.parametrize("stall_s", [0.1, 0.5, 8])
@pytest.mark.usefixtures("sites")
@in_virtual_time
async def test_a_starved_witness_reports_late_checks_until_it_has_cpu_again(stall_s):
    async with witness(1) as loop:
        await stall(stall_s, for_s=120)
        assert loop.heartbeat_lease.late_checks()
        await pass_virtual_time(12)
        assert loop.heartbeat_lease.late_checks() is None


@pytest.mark.parametrize(("stall_s", "pause_s"), [(0.6, 1.4), (600, 1)])
@in_virtual_time
async def test_occasional_stalls_are_not_reported(sites, stall_s, pause_s):
    sites.dropped_share["10.0.0.1"] = 1  # A timeout is always running.
    async with witness(1) as loop:
        await stall(stall_s, pause_s=pause_s, for_s=120)
        assert loop.heartbeat_lease.late_checks() is None
