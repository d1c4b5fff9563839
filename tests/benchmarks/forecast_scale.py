# SPDX-License-Identifier: Apache-2.0
"""The CPU time of a manager's forecasts with a full history, and how long they hold up its event loop.

python -m tests.benchmarks.forecast_scale [--services 1000] [--clusters 100]
"""

import argparse
import asyncio
import tempfile
import time
from pathlib import Path
from types import SimpleNamespace

import numpy as np
from prometheus_client import generate_latest

from gtm.control.demand.forecaster import DemandForecaster
from gtm.control.demand.history_file import HistoryFile
from gtm.forecast.series import DemandSeries
from gtm.forecast.steps import HISTORY_STEPS, step_at
from gtm.routing.compute import compute_plan
from gtm.store.memory import MemoryStore
from tests.benchmarks.routing_worlds import Size, large_world


async def measure(name, work):
    task, began, delays = asyncio.ensure_future(work), time.process_time(), []
    while not task.done():
        before = time.monotonic()
        await asyncio.wait([task], timeout=0.01)
        delays.append(max(0.0, time.monotonic() - before - 0.01) * 1000)
    task.result()
    middle, worst = np.percentile(delays, (50, 100))
    used = time.process_time() - began
    print(f"{name:10} CPU {used:6.2f} s, loop delay {middle:.0f} ms, at most {worst:.0f} ms")


def spin(seconds):
    end = time.thread_time() + seconds
    while time.thread_time() < end:
        sum(range(1000))


async def run(size, folder):
    world = large_world(size)
    manager = SimpleNamespace(world=world, plan=compute_plan(world)[0], store=MemoryStore(), connected=False)
    file, random = HistoryFile(folder / "demand.db"), np.random.default_rng(1)
    for service in manager.plan.services:
        rates = random.gamma(20, 50, HISTORY_STEPS)
        file.replace_seed(service, 1, DemandSeries(step_at(time.time()) - HISTORY_STEPS, rates))
    forecaster = DemandForecaster(manager, folder)
    await measure("control", asyncio.to_thread(spin, 2))
    await measure("predict", forecaster.predict())
    manager.connected = True
    await measure("sample", forecaster.sample())
    await measure("save", asyncio.to_thread(forecaster.save))
    began = time.process_time()
    lines = generate_latest(forecaster).count(b"\n")
    print(f"scrape     CPU {time.process_time() - began:6.2f} s, {lines} lines")
    print(f"file       {(folder / 'demand.db').stat().st_size / 1e6:.0f} MB")


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--services", type=int, default=1000)
    parser.add_argument("--clusters", type=int, default=100)
    asked = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        asyncio.run(run(Size(services=asked.services, clusters=asked.clusters, load=0.3), Path(folder)))


if __name__ == "__main__":
    main()
