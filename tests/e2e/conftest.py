# SPDX-License-Identifier: Apache-2.0
"""The one lab that all end-to-end cases share, and the program as its operator has it."""

import asyncio
import os
import tempfile
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
import pytest_asyncio

from gtm.lab.lab import Lab
from gtm.lab.process import lab_process_pids
from tests.e2e.world import World
from tests.support import exits
from tests.support.command import Command

HERE = Path(__file__).parent
LAST = ("test_rollouts", "test_faults", "test_documents")


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Cases that need no lab of ours go first: two at once would be slow. Faults come late: what has failed
    often is held back longer. Those that withdraw services go last: gateways keep them for a minute, and are
    PENDING for so long.
    """
    ours = [item for item in items if HERE in item.path.parents]
    ordered = iter(sorted(ours, key=_turn))
    items[:] = [next(ordered) if HERE in item.path.parents else item for item in items]


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item):
    """Add the logs of the lab's dead processes to a failure, because the lab deletes them when it stops."""
    report = yield
    world = (getattr(item, "funcargs", None) or {}).get("lab")
    if report.failed and isinstance(world, World):
        processes = world.lab.processes
        report.sections += [(f"{name} has exited", processes.tail(name)) for name in processes.dead()]
        report.sections += [
            (f"{ended.name} ended unexpectedly", str(ended)) for ended in processes.unexpected_exits
        ]
    return report


def _turn(item: pytest.Item) -> tuple[bool, int]:
    stem = item.path.stem
    return "lab" in getattr(item, "fixturenames", ()), LAST.index(stem) + 1 if stem in LAST else 0


@pytest_asyncio.fixture(scope="package", loop_scope="session")
async def lab() -> AsyncIterator[World]:
    """A lab without load. It stops after this package, so that it takes no CPU time from later tests."""
    folder = Path(tempfile.gettempdir()) / f"gtm-e2e-{os.getpid()}"
    said: list[str] = []
    before = shared_memory()
    async with Lab(folder, said.append) as running:
        await running.processes.stop("load")  # the cases send their own requests
        managers = ",".join(node.api_address for node in running.topology.managers)
        gtm = Command(folder, GTM_API=managers, GTM_IDENTITY=str(running.paths.operator))
        yield World(running, gtm)
        for ended in running.processes.unexpected_exits:
            exits.record(ended)
        token = running.processes._lab_id
    assert not await asyncio.to_thread(lab_process_pids, token)
    assert not folder.exists()
    assert not running.paths.data_dir.exists()
    assert shared_memory() <= before


def shared_memory() -> set[Path]:
    """What Envoys leave behind when they are started without care."""
    return set(Path("/dev/shm").glob("envoy_shared_memory_*"))
