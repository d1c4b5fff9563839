# SPDX-License-Identifier: Apache-2.0
"""Lab backends: service time, queueing, errors and counters."""

import asyncio
import tempfile
from pathlib import Path

import aiohttp
import pytest

from gtm.lab.backend import BackendBehavior, BackendRequestQueue, LabBackendServer
from tests.support.waiting import until


@pytest.fixture
async def backend():
    backend = LabBackendServer("eu", "a")
    yield backend
    await backend.stop()


async def status(port, path, method="GET"):
    async with aiohttp.request(method, f"http://127.0.0.1:{port}{path}") as response:
        assert await response.json() == {"cluster": "eu", "zone": "a", "endpoint": "127.0.0.1"}
        return response.status


def test_requests_beyond_the_concurrency_queue_in_order():
    queue = BackendRequestQueue(BackendBehavior(service_time_s=1, concurrency=2))
    assert [queue.enqueue(now) for now in (0, 0, 0, 0, 0.5, 10)] == [1, 1, 2, 2, 3, 11]
    unlimited = BackendRequestQueue(BackendBehavior(service_time_s=1))
    assert [unlimited.enqueue(0) for _ in range(3)] == [1, 1, 1]


async def test_one_path_fails_and_health_checks_are_exempt(backend):
    port = await backend.start()
    backend.configure(BackendBehavior(error_rate=1, path="/broken"))
    assert [await status(port, "/broken", "PUT"), await status(port, "/")] == [503, 200]
    backend.configure(BackendBehavior(error_rate=1, error_status=500))
    assert [await status(port, "/"), await status(port, "/healthz")] == [500, 200]
    counters = backend.counters
    assert (counters.seen, counters.completed, counters.failed) == (3, 3, 2)
    assert (counters.by_method, counters.by_path) == ({"PUT": 1, "GET": 2}, {"/broken": 1, "/": 2})


async def test_queued_work_is_done_after_the_caller_has_left(backend):
    port = await backend.start()
    backend.configure(BackendBehavior(service_time_s=0.1, concurrency=1))
    calls = [asyncio.create_task(status(port, "/")) for _ in range(4)]
    await until(lambda: backend.counters.seen == 4)
    for call in calls:
        call.cancel()
    await asyncio.gather(*calls, return_exceptions=True)
    await until(lambda: backend.counters.completed == 4)


async def test_the_control_socket_sets_behaviors_and_rejects_invalid_ones(backend):
    port = await backend.start()
    with tempfile.TemporaryDirectory() as directory:
        await backend.start_control(Path(directory, "control"))
        async with aiohttp.ClientSession(connector=aiohttp.UnixConnector(f"{directory}/control")) as session:
            async with session.put("http://backend/behaviors", json=[{"error_rate": 1}]) as response:
                assert response.status == 204
            async with session.put("http://backend/behaviors", json=[{"error_rate": 2}]) as response:
                assert (response.status, "between 0 and 1" in await response.text()) == (400, True)
            assert await status(port, "/") == 503
            async with session.get("http://backend/counters") as response:
                assert (await response.json())["failed"] == 1
