# SPDX-License-Identifier: Apache-2.0
"""Overload faults on real backends."""

import asyncio
import sys
import tempfile
from pathlib import Path
from types import SimpleNamespace

import aiohttp
import msgspec
import pytest

from gtm.drill.probes import NoLabFaultInjector
from gtm.drill.scenarios.parser import read_drill_scenario
from gtm.identity.ca.authority import Authority
from gtm.lab.backend import BackendBehavior, LabBackendServer
from gtm.lab.faults.drill_traffic import LabTraffic
from gtm.lab.faults.injector import FaultServer, LabFaults
from gtm.lab.load import MAX_PENDING, EgressCaller, LoadConfig
from gtm.lab.process import ProcessSpec, ProcessTable
from gtm.lab.setup.config_files import FreePorts, LabPaths
from gtm.lab.topology import make_topology
from gtm.model.errors import ConfigError, GuardRefused
from tests.support.waiting import until, until_answered


def fault(fields):
    return (
        read_drill_scenario(f"title: t\nmethod: [{{name: f, provider: {{{fields}}}}}]")
        .spec.method[0]
        .provider
    )


@pytest.fixture
async def lab():
    """A fault server with one backend process in eu, which is started on demand."""
    with tempfile.TemporaryDirectory() as directory:
        folder, table = LabPaths(root=Path(directory), data_dir=Path(directory)), ProcessTable(directory)
        host = SimpleNamespace(
            paths=folder,
            processes=table,
            topology=make_topology(lambda _address: 1),
            names=lambda site, role: ["eu-a"] if site in {"", "eu"} and role == "backend" else [],
        )
        server = FaultServer(host)
        await server.start(folder.fault_socket)
        yield host
        await server.close()
        await table.kill("eu-a")


async def start_backend(lab, address="127.0.0.1"):
    """Returns a function that requests a path and returns the status, or 0 without a response."""
    endpoint = f"{address}:{FreePorts()(address)}"
    command = [sys.executable, "-m", "gtm.lab.backend", "--cluster", "eu", "--zone", "a", endpoint]
    command += ["--control", str(lab.paths.backend_control("eu-a"))]
    log = lab.paths.log("eu-a")
    await lab.processes.start(ProcessSpec(name="eu-a", site="eu", role="backend", command=command, log=log))

    async def status(path="/", host="web.shop.global"):
        try:
            async with aiohttp.request("GET", f"http://{endpoint}{path}", headers={"Host": host}) as response:
                return response.status
        except aiohttp.ClientError:
            return 0

    await until_answered(status)
    return status


@pytest.fixture
async def caller(lab):
    """A drill's traffic, whose caller in eu has the same backend as both of its gateways."""
    backend = LabBackendServer("eu", "a")
    gateways = (f"127.0.0.1:{await backend.start()}",) * 2
    root = lab.paths.root
    (root / "ca.pem").write_bytes(Authority.create(root / "ca", "lab.test").bundle().pem())
    idle = EgressCaller(
        source="eu", gateways=gateways, authorities=("a",), per_second=1e-6, paused=f"{root}/no"
    )
    config = LoadConfig(
        callers=(idle,),
        clients=(),
        nameservers=(),
        dns_hosts=(),
        dns_per_second=0,
        ca_file=f"{root}/ca.pem",
        records="",
    )
    (root / "load.json").write_bytes(msgspec.json.encode(config))
    traffic = LabTraffic(root / "load.json", {"web.shop.global": "shop/web"}, {})
    faults = LabFaults(lab.paths.fault_socket, traffic)
    running = asyncio.create_task(traffic.run())

    async def finish():
        await faults.lift()
        running.cancel()
        await asyncio.wait({running})
        return traffic.samples

    yield SimpleNamespace(backend=backend, faults=faults, finish=finish)
    await finish()
    await backend.stop()


async def test_backend_faults_combine_and_end_with_the_drill(lab):
    status, faults = await start_backend(lab), LabFaults(lab.paths.fault_socket)
    await faults.inject(fault("fault: backend, path: /a, errorRate: 100%"))
    await faults.inject(fault("fault: backend, cluster: eu, path: /b, errorRate: 100%, status: 500"))
    assert [await status(path) for path in ("/a", "/b", "/")] == [503, 500, 200]
    await faults.lift()
    assert [await status(path) for path in ("/a", "/b", "/")] == [200, 200, 200]


async def test_a_fault_can_select_one_version_or_one_service(lab):
    status = await start_backend(lab, lab.topology.backend("eu-a").address_by_version["v2"])
    faults = LabFaults(lab.paths.fault_socket)
    await faults.inject(fault("fault: backend, subset: v1, errorRate: 100%, status: 501"))
    await faults.inject(fault("fault: backend, service: shop/checkout, errorRate: 100%, status: 502"))
    hosts = ("web.shop.global", "checkout.shop.global", "checkout.shop.example.com")
    assert [await status(host=host) for host in hosts] == [200, 502, 502]
    await faults.inject(fault("fault: backend, subset: v2, errorRate: 100%, status: 500"))
    assert [await status(), await status("/healthz")] == [500, 200]
    await faults.lift()


async def test_a_backend_that_was_killed_during_its_fault_comes_back_healthy(lab):
    status, faults = await start_backend(lab), LabFaults(lab.paths.fault_socket)
    await faults.inject(fault("fault: backend, errorRate: 100%"))
    await faults.inject(fault("fault: kill, process: backend"))
    await faults.lift()
    await until_answered(status)
    assert await status() == 200


async def test_load_is_open_loop_and_requests_in_flight_are_counted(caller):
    caller.backend.configure(BackendBehavior(service_time_s=3))
    await caller.faults.inject(fault("fault: load, requestsPerSecond: 200, timeout: 20s"))
    counters = caller.backend.counters
    await until(lambda: counters.seen - counters.completed > MAX_PENDING)
    samples = await caller.finish()
    assert len(samples) == counters.seen
    assert {(each.label, each.ok) for each in samples} == {("shop/web from cluster:eu", True)}


@pytest.mark.parametrize("expected", [200, 503])
async def test_load_never_retries_and_checks_the_expected_status(caller, expected):
    caller.backend.configure(BackendBehavior(error_rate=1, path="/broken"))
    load = f"fault: load, requestsPerSecond: 50, path: /broken, expectedStatus: {expected}"
    await caller.faults.inject(fault(load))
    await until(lambda: caller.backend.counters.seen >= 5)
    samples = await caller.finish()
    assert [each.ok for each in samples] == [expected == 503] * caller.backend.counters.seen


async def test_unknown_clusters_are_rejected_before_anything_changes(lab):
    faults = LabFaults(lab.paths.fault_socket)
    wanted = ["fault: backend, cluster: us, errorRate: 1%", "fault: load, source: moon, requestsPerSecond: 1"]
    with pytest.raises(GuardRefused, match=r"backend: no backend runs in us\nload: .* named moon"):
        await faults.check([fault(each) for each in wanted])
    await faults.lift()


@pytest.mark.parametrize("fields", ["fault: backend, serviceTime: 1s", "fault: load, requestsPerSecond: 1"])
async def test_overload_faults_need_a_lab(fields):
    with pytest.raises(GuardRefused, match="needs a lab"):
        await NoLabFaultInjector().check([fault(fields)])


@pytest.mark.parametrize(
    ("fields", "error"),
    [
        ("fault: backend", "set serviceTime or errorRate"),
        ("fault: backend, concurrency: 2, errorRate: 1%", "no effect without serviceTime"),
        ("fault: backend, path: /healthz, errorRate: 1%", "health checks are exempt"),
        ("fault: load, requestsPerSecond: 201", "requestsPerSecond"),
        ("fault: load, requestsPerSecond: 1, path: '@other.example/'", "path"),
    ],
)
def test_invalid_overload_faults_are_rejected(fields, error):
    with pytest.raises(ConfigError, match=error):
        fault(fields)
