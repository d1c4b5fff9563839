# SPDX-License-Identifier: Apache-2.0
"""The soak of the peer pool: closed-loop callers in a cluster that forwards every request to its peers."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from gtm.runtime.waiting import stop_tasks, wait_for_event
from tests.bystander import operations
from tests.bystander.bad_clients import abandon_requests, miss_deadlines
from tests.bystander.clients import CLIENT_ERRORS, TrafficPath, describe_error
from tests.bystander.fleet import Fleet
from tests.bystander.manifests import NOISY
from tests.bystander.operations import THIRD_CLUSTER
from tests.bystander.scene import Scene
from tests.bystander.traffic import TIMEOUT_S
from tests.bystander.verdict import Observations

_CALLERS = 16
_UPDATE_COUNTERS = {
    "listener updates": r"^listener_manager\.lds\.update_success$",
    "cluster updates": r"^cluster_manager\.cds\.update_success$",
    "endpoint updates": r"^cluster\..*\.update_success$",
}


def _path(fleet: Fleet) -> TrafficPath:
    return fleet.egress(THIRD_CLUSTER, NOISY)


@asynccontextmanager
async def closed_loop_callers(fleet: Fleet, run: Observations) -> AsyncIterator[None]:
    """Their failures are only counted, because the soak drains and removes the endpoints that serve them."""
    await fleet.wait_until_serving(_path(fleet))
    stop = asyncio.Event()
    tasks = [asyncio.create_task(_call(_path(fleet), run, stop)) for _ in range(_CALLERS)]
    try:
        yield
    finally:
        stop.set()
        await stop_tasks(tasks, recancel_after_s=1.0)


async def _call(path: TrafficPath, run: Observations, stop: asyncio.Event) -> None:
    async with path.http_session() as session:
        while not stop.is_set():
            try:
                async with asyncio.timeout(TIMEOUT_S), session.post("/echo", data=b"soak") as response:
                    await response.read()
                run.counts["closed-loop requests"] += 1
            except CLIENT_ERRORS as error:
                run.counts[f"closed-loop failures ({describe_error(error)})"] += 1
                await wait_for_event(stop, 0.05)


async def check_gateways(fleet: Fleet, run: Observations) -> None:
    """Raise TimeoutError if a gateway has stopped accepting connections. Count the updates so far."""
    for cluster in fleet.topology.clusters:
        for gateway in cluster.gateways:
            await fleet.wait_until_serving(
                TrafficPath(gateway.name, gateway.address, gateway.egress_port, NOISY.host)
            )
            for name, pattern in _UPDATE_COUNTERS.items():
                run.counts[f"{gateway.name} {name}"] = await fleet.sum_stats(gateway.name, pattern)


async def drain_peer(scene: Scene) -> None:
    await operations.drain(scene, scene.rng.choice(["eu", "us"]))


async def aborted_requests(scene: Scene) -> None:
    path, timeout_s = _path(scene.fleet), scene.rng.choice([0.005, 0.02, 0.1])
    scene.announce(f"800 requests are aborted after {timeout_s} s on {path.name}")
    clients = [
        client(path, 40, timeout_s) for client in (abandon_requests, miss_deadlines) for _ in range(10)
    ]
    await asyncio.gather(*clients)
    scene.run.counts["aborted requests"] += 800
