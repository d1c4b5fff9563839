# SPDX-License-Identifier: Apache-2.0
"""Faults of the lab on real processes: they last as long as who asked for them."""

import asyncio
import os
from collections.abc import AsyncIterator
from dataclasses import dataclass, replace
from pathlib import Path

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from gtm.lab.faults.clock_skew import clock_skew_unsupported_reason, remove_faketime_leftovers
from gtm.lab.faults.injector import FaultServer, LabFaults
from gtm.lab.faults.network_partition import NetworkPartitioner
from gtm.lab.process import LabError, ProcessSpec, ProcessTable
from gtm.lab.setup.config_files import LabPaths
from gtm.lab.topology import Topology, make_topology
from gtm.model.document.drill_plan import ClockFault, DrainFault, DrillFault, ProcessFault
from gtm.model.errors import GuardRefused
from tests.support.waiting import until


@dataclass(slots=True)
class Sleepers:
    """Three processes that sleep, two of them backends of ap."""

    paths: LabPaths
    topology: Topology
    processes: ProcessTable
    links: NetworkPartitioner

    def names(self, *, site: str = "", role: str = "") -> list[str]:
        found = self.processes.specs.values()
        return [spec.name for spec in found if site in ("", spec.site) and spec.role == role]

    async def etcd_leader(self) -> str:
        return ""

    def state(self, name: str) -> str:
        """As /proc has it: S sleeps, T is stopped; empty = gone."""
        pid = self.processes.pid(name)
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] if pid else ""


@pytest.fixture
async def sleepers(tmp_path: Path) -> AsyncIterator[Sleepers]:
    table = ProcessTable("test")
    for name, site, role in (("a", "ap", "backend"), ("b", "ap", "backend"), ("c", "eu", "agent")):
        program = tmp_path / f"sleep-{name}"
        program.symlink_to("/bin/sleep")
        spec = ProcessSpec(name=name, site=site, role=role, command=[str(program), "60"], log=tmp_path / name)
        await table.start(spec)
    topology = make_topology(lambda _address: 1)
    found = Sleepers(
        LabPaths(root=tmp_path, data_dir=tmp_path), topology, table, NetworkPartitioner(topology, "7e57")
    )
    server = FaultServer(found)
    await server.start(tmp_path / "faults.sock")
    yield found
    await server.close()
    await table.kill("a", "b", "c")


def fault(kind: str, **parts: object) -> DrillFault:
    return ProcessFault.model_validate({"fault": kind, **parts})


async def test_killed_processes_restart_when_the_fault_is_lifted(sleepers: Sleepers, tmp_path: Path) -> None:
    faults = LabFaults(tmp_path / "faults.sock")
    assert await faults.inject(fault("kill", process="backend", cluster="ap")) == "killed a, b"
    assert [sleepers.processes.pid(name) for name in "ab"] == [None, None]
    await faults.lift()
    assert all(sleepers.processes.pid(name) for name in "abc")
    await faults.lift()


async def test_frozen_processes_resume_when_the_injecting_client_dies(
    sleepers: Sleepers, tmp_path: Path
) -> None:
    faults = LabFaults(tmp_path / "faults.sock")
    assert await faults.inject(fault("pause", process="backend", cluster="ap", count="one")) == "froze a"
    await until(lambda: sleepers.state("a") == "T")
    assert sleepers.state("b") == "S"
    assert faults._connection is not None
    faults._connection[1].transport.abort()  # as the kernel does for a killed process
    await until(lambda: sleepers.state("a") == "S")


async def test_lifting_a_fault_names_a_process_that_cannot_restart(
    sleepers: Sleepers, tmp_path: Path
) -> None:
    faults = LabFaults(tmp_path / "faults.sock")
    await faults.inject(fault("kill", process="backend", cluster="ap", count="one"))
    (tmp_path / "sleep-a").unlink()
    with pytest.raises(LabError, match="not everything was undone: a: "):
        await faults.lift()


async def test_the_reply_to_a_cancelled_request_is_not_used_for_the_next_one(
    sleepers: Sleepers, tmp_path: Path
) -> None:
    faults = LabFaults(tmp_path / "faults.sock")
    await faults.gateway_counts()
    given_up = asyncio.ensure_future(faults.inject(fault("kill", process="backend", cluster="ap")))
    await asyncio.sleep(0)  # lets it send the request
    given_up.cancel()
    await asyncio.wait({given_up})
    assert given_up.cancelled()
    assert await faults.inject(fault("kill", process="agent", cluster="eu")) == "killed c"
    await faults.lift()
    assert all(sleepers.processes.pid(name) for name in "abc")


async def test_a_fault_without_a_matching_process_is_rejected_before_any_injection(
    sleepers: Sleepers, tmp_path: Path
) -> None:
    faults = LabFaults(tmp_path / "faults.sock")
    wanted = [
        DrainFault(fault="drain", cluster="ap"),
        fault("kill", process="agent", cluster="eu"),
        fault("kill", process="gateway", cluster="us"),
        fault("kill", process="backend", cluster="ap", service="shop/web"),
    ]
    await faults.check(wanted[:2])
    with pytest.raises(GuardRefused) as caught:
        await faults.check(wanted)
    assert str(caught.value).splitlines() == [
        "kill: no gateway runs in us",
        "kill: a lab's backends serve all services: leave `service` out",
    ]
    assert all(sleepers.processes.pid(name) for name in "abc")
    await faults.lift()


def test_only_the_faketime_files_of_ended_processes_are_removed(tmp_path: Path) -> None:
    ended, running = 2**22 + 1, os.getpid()
    for process in (ended, running):
        (tmp_path / f"faketime_shm_{process}").touch()
        (tmp_path / f"sem.faketime_sem_{process}").touch()
    remove_faketime_leftovers(tmp_path)
    assert {each.name for each in tmp_path.iterdir()} == {
        f"faketime_shm_{running}",
        f"sem.faketime_sem_{running}",
    }


@pytest.mark.skipif(bool(clock_skew_unsupported_reason()), reason="needs libfaketime")
async def test_a_clock_fault_keeps_the_environment(sleepers: Sleepers, tmp_path: Path) -> None:
    async def ready(_request: web.BaseRequest) -> web.Response:
        return web.Response()

    processes = sleepers.processes
    spec = replace(processes.specs["c"], name="agent-us", site="us", environment={"PYTHONPATH": "bundled"})
    faults = LabFaults(tmp_path / "faults.sock")
    async with RawTestServer(ready) as server:
        site = replace(sleepers.topology.clusters[0], name="us", agent_api_address=f"127.0.0.1:{server.port}")
        sleepers.topology = replace(sleepers.topology, clusters=(site,))
        await processes.start(spec)
        try:
            await faults.inject(ClockFault(fault="clock", process="agent", cluster="us"))
            environment = processes.specs[spec.name].environment
            await faults.lift()
        finally:
            await processes.kill(spec.name)
    assert (environment.get("PYTHONPATH"), environment["FAKETIME"]) == ("bundled", "+3600")
