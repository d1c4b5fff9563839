# SPDX-License-Identifier: Apache-2.0
"""Incidents from the simulator, repeated in one lab: fast failures, a slow receiver and bad canaries."""

import asyncio
import itertools
import tempfile
from collections import Counter
from contextlib import asynccontextmanager
from pathlib import Path

import aiohttp
import pytest
import pytest_asyncio
import yaml

from gtm.lab.demo.runner import weights_for
from gtm.lab.faults.injector import LabFaults
from gtm.lab.lab import Lab
from gtm.lab.setup.manifests import CHECKOUT, WEB
from gtm.model.document.drill_plan import BackendFault
from gtm.model.rollout import RolloutPhase
from tests.e2e.rollouts import start, wait_for
from tests.e2e.world import World, eventually
from tests.support.command import Command

pytestmark = [pytest.mark.faults, pytest.mark.timeout(900), pytest.mark.asyncio(loop_scope="module")]
RATE = 30
"""Requests per second, all from eu."""
TWO_CLUSTERS = {
    "strategy": "weighted",
    "weights": {"eu": 1, "us": 1},
    "policy": {"forbiddenClusters": ["ap"]},
    "grayFailure": {"action": "shift"},
}
ROLLOUT = """
  subsets: {from: v1, to: v2}
  waves: [{clusters: [eu, us, ap]}]
  steps: [{weight: 50, bake: BAKE}, {weight: 100, bake: 3s}]
"""


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def lab():
    with tempfile.TemporaryDirectory() as directory:
        async with Lab(Path(directory, "lab"), lambda _text: None) as running:
            await running.processes.stop("load")
            managers = ",".join(node.api_address for node in running.topology.managers)
            command = Command(Path(directory), GTM_API=managers, GTM_IDENTITY=str(running.paths.operator))
            world = World(running, command)
            await world.reached()
            yield world


@asynccontextmanager
async def backends(lab, service, **fields):
    """Change how the service's backends respond, for the duration of the block."""
    faults = LabFaults(lab.lab.paths.fault_socket)
    try:
        await faults.inject(BackendFault.model_validate({"fault": "backend", "service": service, **fields}))
        yield
    finally:
        await faults.lift()


@asynccontextmanager
async def traffic(lab, name):
    """Send POSTs at a fixed rate, a third of them to /report, and count the responses by status."""
    gateway, statuses, requests = lab.topology.cluster("eu").gateways[0], Counter(), set()
    stop = asyncio.get_running_loop().create_future()

    async def call(session, path):
        url = f"http://{gateway.address}:{gateway.egress_port}{path}"
        async with session.post(url, headers={"Host": f"{name}.shop.global"}) as response:
            statuses[response.status] += 1

    async def send(session):
        paths = itertools.cycle(("/", "/", "/report"))
        while not stop.done():
            requests.add(request := asyncio.create_task(call(session, next(paths))))
            request.add_done_callback(requests.discard)
            await asyncio.sleep(1 / RATE)

    async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(limit=0)) as session:
        sender = asyncio.create_task(send(session))
        try:
            yield statuses
        finally:
            stop.set_result(None)
            await sender
            for request in requests:
                request.cancel()
            await asyncio.gather(*requests, return_exceptions=True)


async def share_of_us(api):
    routes = (await api.get("plan"))["services"][CHECKOUT]["routes"]
    return weights_for(routes, "cluster:eu").get("us", 0)


async def shares_during(api, statuses, seconds):
    """Return each share that us has while the responses of that many seconds arrive."""
    shares, end = set(), statuses.total() + seconds * RATE

    async def has_ended():
        shares.add(await share_of_us(api))
        return statuses.total() >= end

    await eventually(has_ended, "the responses", timeout_s=300)
    return shares


async def test_fast_failures_attract_no_traffic_and_a_slow_receiver_ends_no_shift(lab):
    resources = yaml.safe_load_all(lab.lab.paths.documents.read_text())
    checkout = next(resource for resource in resources if resource["metadata"]["name"] == "checkout")
    checkout["spec"]["routing"] = TWO_CLUSTERS
    async with lab.api() as api, backends(lab, CHECKOUT, serviceTime="400ms"):
        await api.post("documents", {"text": yaml.safe_dump(checkout), "reason": "test"})
        await lab.settled()

        async def names_us():
            return f"{CHECKOUT} answers 4xx in us" in str((await api.get("status"))["alarms"])

        async def is_trickle():
            return await share_of_us(api) <= 10

        async with traffic(lab, "checkout") as statuses:
            await shares_during(api, statuses, 10)
            async with backends(lab, CHECKOUT, cluster="us", errorRate="100%", status=404):
                await eventually(names_us, "an alert that names us")
                assert max(await shares_during(api, statuses, 25)) <= 50
            async with backends(lab, CHECKOUT, cluster="us", errorRate="100%", status=503):
                await eventually(is_trickle, "the shift away from us", timeout_s=240)
                async with backends(lab, CHECKOUT, cluster="eu", serviceTime="2500ms"):
                    shares = await shares_during(api, statuses, 12)
                assert max(shares | await shares_during(api, statuses, 15)) <= 10


async def roll_out(lab, path, bake, checks=""):
    """Return the record of a rollout from v1 to v2 once it has ended."""
    async with lab.store(lab.lab.paths.operator) as store, traffic(lab, "web"):
        await start(lab, path / "rollout.yaml", ROLLOUT.replace("BAKE", bake) + checks)
        return await wait_for(store, "the end", lambda record: False)


async def test_a_canary_that_answers_only_403_is_rolled_back(lab, tmp_path):
    async with backends(lab, WEB, subset="v2", errorRate="100%", status=403):
        record = await roll_out(lab, tmp_path, "60s", "  checks: {latencyTolerance: 10s}\n")
    assert record.phase is RolloutPhase.ROLLED_BACK, record.events
    assert "4xx" in record.message


async def test_a_canary_that_hangs_on_a_third_of_its_requests_is_rolled_back(lab, tmp_path):
    async with backends(lab, WEB, subset="v2", path="/report", serviceTime="60s"):
        record = await roll_out(lab, tmp_path, "50s", "  checks: {latencyTolerance: 3s}\n")
    assert record.phase is RolloutPhase.ROLLED_BACK, record.events
    assert "4xx" not in record.message


async def test_a_slow_fix_replaces_a_version_that_fails_at_once(lab, tmp_path):
    async with (
        backends(lab, WEB, subset="v1", errorRate="100%", status=500),
        backends(lab, WEB, subset="v2", serviceTime="800ms"),
    ):
        record = await roll_out(lab, tmp_path, "20s")
    assert record.phase is RolloutPhase.SUCCEEDED, record.events
