# SPDX-License-Identifier: Apache-2.0
"""Rollouts in the lab, judged by the signals of real Envoys."""

import asyncio
import json
from collections import Counter
from contextlib import asynccontextmanager

import aiohttp
import pytest

from gtm.lab.faults.injector import LabFaults
from gtm.model.document.drill_plan import BackendFault
from gtm.model.rollout import RolloutPhase
from tests.e2e.rollouts import run, start, wait_for
from tests.e2e.world import MARKS, eventually

pytestmark = [*MARKS, pytest.mark.faults, pytest.mark.timeout(600)]
RATE = 20
"""Requests per second from each cluster."""
GOOD = """
  subsets: {from: v1, to: v2}
  waves: [{clusters: [eu]}]
  steps: [{weight: 50, bake: 3s}, {weight: 100, bake: 3s}]
  checks: {minRequests: 20, latencyTolerance: 10s}
"""
"""Latency on a busy test machine is noise."""
BAD = """
  subsets: {from: v2, to: v1}
  steps: [{weight: 20, bake: 10m}, {weight: 100, bake: 10m}]
  checks: {latencyTolerance: 10s}
"""


@asynccontextmanager
async def traffic(lab):
    """Call shop/web from every cluster, and count the responses by version or failure."""
    versions = {
        address: version
        for cluster in lab.topology.clusters
        for backend in (*cluster.backends, *cluster.replacement_backends)
        for version, address in backend.address_by_version.items()
    }
    counts, done = Counter(), asyncio.Event()

    async def call(session, gateway):
        while not done.is_set():
            pace = asyncio.create_task(asyncio.sleep(1 / RATE))
            url = f"http://{gateway.address}:{gateway.egress_port}/"
            async with session.post(url, headers={"Host": "web.shop.global"}) as response:
                body = await response.read()
            counts[versions[json.loads(body)["endpoint"]] if response.ok else f"HTTP {response.status}"] += 1
            await pace

    async with aiohttp.ClientSession() as session, asyncio.TaskGroup() as group:
        for cluster in lab.topology.clusters:
            group.create_task(call(session, cluster.gateways[0]))
        yield counts
        done.set()


async def only_serves(counts, version):
    """Wait for 100 responses in a row from one version."""
    mark = Counter(counts)

    async def is_pure():
        nonlocal mark
        since = counts - mark
        if since.keys() - {version}:
            mark = Counter(counts)
        return since.keys() == {version} and since[version] >= 100

    await eventually(is_pure, f"only {version} serves", timeout_s=120)


async def test_a_good_version_survives_a_managers_loss_and_a_bad_one_is_rolled_back(lab, tmp_path):
    path, faults = tmp_path / "rollout.yaml", LabFaults(lab.lab.paths.fault_socket)
    await lab.reached()
    try:
        async with lab.store(lab.lab.paths.operator) as store, traffic(lab) as counts:
            await start(lab, path, GOOD)
            await wait_for(store, "the second wave", lambda record: record.wave == 1)
            await lab.lab.processes.kill("manager-1", with_descendants=True)
            try:
                record = await wait_for(store, "the end", lambda record: False)
                assert record.phase is RolloutPhase.SUCCEEDED, record.events
                assert not any(event.by for event in record.events[1:])
                await only_serves(counts, "v2")
            finally:
                await lab.lab.start_manager("manager-1")
            assert counts.keys() == {"v1", "v2"}, f"requests failed: {counts}"

            # The way back is a rollout too. Its new version, v1, fails 35 % of its requests.
            fault = {"fault": "backend", "service": "shop/web", "subset": "v1", "errorRate": "35%"}
            await faults.inject(BackendFault.model_validate(fault | {"status": 500}))
            before = Counter(counts)
            await start(lab, path, BAD)
            record = await wait_for(store, "the rollback", lambda record: False)
            assert record.phase is RolloutPhase.ROLLED_BACK, record.events
            assert "success rate" in record.message
            await only_serves(counts, "v2")
            served = (counts - before)["v1"] + (counts - before)["HTTP 500"]
            planned = record.planned_duration_s * RATE * len(lab.topology.clusters)
            assert 0 < served < 0.02 * planned
    finally:
        await faults.lift()
        await run(lab, "delete", "Rollout", "shop/web-v2", "--reason", "test")
        await run(lab, "delete", "DestinationRule", "shop/versions", "--reason", "test")
