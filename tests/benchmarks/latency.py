# SPDX-License-Identifier: Apache-2.0
"""From a report's commit in etcd to the changed DNS answer, and to the first request on the new backend.

    python -m tests.benchmarks.latency [--all | --crowd 1000x97] [--services 10] [--rounds 10] [--json FILE]

A whole lab (3 etcd, 2 managers, 2 DNS nodes, 3 agents, 4 Envoys, all TLS) without its load process, and some
services more: each runs in eu and us, eu first. Then eu's agent is ended and this script speaks for it: it
beats its heart and writes its reports, so that the moment of the commit is known. In each round every service
in turn is reported unhealthy in eu, one after the other, then healthy again. A change begins when etcd
acknowledges the report. It ends, for each DNS node, with the first answer that names the other cluster's
gateway; for requests, with the first one through ap's egress gateway that the other cluster answered. Both
are asked in closed loops, with a pause of 2 ms after each answer.

One manager and one DNS node are ended first, too: they would make the same plan at the same moment, on the
same processors, where a fleet gives each a machine of its own. With --all they stay.

With --crowd there are so many services and clusters more, see tests.benchmarks.crowd. Changes begin
once gateways have taken up the whole fleet: what changes before that waits behind it.

"out" rests on the report alone. "back" rests on a fact too, which a planner first records in etcd; ramps are
set to one step, so that nothing waits. eu's endpoints and gateways answer all the while, so no retry can be
faster than the plan. Before each round the ledger is struck of the services: what fell often is damped.

The CPU time along the path is what the managers, ap's agent and ap's gateway use, in all threads, from just
before a removal is reported until the first rerouted request. It includes their other work in that interval.
"""

import argparse
import asyncio
import json
import os
import platform
import signal
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

import msgspec
import yaml
from prometheus_client import CollectorRegistry

from gtm.api.client import ApiClient, ApiUnreachable
from gtm.lab.lab import Lab
from gtm.lab.setup.manifests import render_services
from gtm.lab.topology import DNS_ORIGIN
from gtm.model.ids import Position, ServiceKey
from gtm.model.report import ServiceReport
from gtm.model.vote import WitnessHeartbeat
from gtm.runtime.telemetry.log import configure_logging
from gtm.store import keys
from gtm.store.codec import decode, encode
from gtm.store.etcd.channel import EtcdClientConfig, TlsFiles
from gtm.store.etcd.store import EtcdStore
from gtm.store.protocol import Compare, Delete, Put
from tests.benchmarks.crowd import Crowd
from tests.benchmarks.latency_clients import Caller, Resolver
from tests.support.waiting import until_answered

BUDGET_MS, AIM_MS = 200.0, 20.0
HEARTBEAT_S = 1.0
LEDGERS_AT_ONCE = 100
DNS_PAUSE_S = REQUEST_PAUSE_S = 0.002
PATIENCE_S = 10.0
READY_S = 300.0


def name_of(number: int) -> str:
    """A benchmark service's name."""
    return f"bench-{number}"


# The lab and its services.


def documents(services: int) -> str:
    """One GlobalService each: eu first, us as the fallback, ramps of one step."""
    return yaml.safe_dump_all(
        {
            "apiVersion": "gtm.internal/v1alpha1",
            "kind": "GlobalService",
            "metadata": {"namespace": "shop", "name": name_of(number)},
            "spec": {
                "hosts": [f"{name_of(number)}.{DNS_ORIGIN}"],
                "ports": [{"name": "http", "port": 80, "protocol": "HTTP"}],
                "routing": {
                    "strategy": "failover",
                    "order": ["eu", "us"],
                    "ramp": {"step": "100%", "every": "1s"},
                },
                "dns": {"ttl": {"min": "1s", "max": "3s"}},
            },
        }
        for number in range(services)
    )


def write_services(lab: Lab, services: int) -> None:
    """Add the services to eu and us, on the lab's endpoints, unprobed."""
    for name in ("eu", "us"):
        cluster = lab.topology.cluster(name)
        tree = yaml.safe_load(render_services(cluster))
        backend = cluster.backends[0]
        endpoints = [{"address": backend.addresses[0], "port": backend.port, "zone": backend.zone}]
        for number in range(services):
            service = {"namespace": "shop", "name": name_of(number), "port": 80, "endpoints": endpoints}
            tree["services"].append(service)
        path = lab.paths.services(name)
        fresh = path.with_suffix(".new")
        fresh.write_text(yaml.safe_dump(tree))
        fresh.replace(path)


async def until(lab: Lab, holds: Callable[[ApiClient], Awaitable[bool]]) -> None:
    """Ask the managers until it holds."""
    async with lab.client() as api:
        await until_answered(lambda: holds(api), READY_S, 0.2)


async def served(api: ApiClient, services: int) -> bool:
    """Whether both clusters serve every service on both sides, and are healthy there."""
    plan = (await api.get("plan"))["services"]
    parts = [plan.get(f"shop/{name_of(number)}", {}).get("clusters", {}) for number in range(services)]
    return all(
        part.get(cluster, {}).get(sign)
        for part in parts
        for cluster in ("eu", "us")
        for sign in ("ingress_gateways", "public_gateways", "healthy")
    )


async def settled(api: ApiClient) -> bool:
    """Whether every agent is heard, every gateway is seen, and every fact is recorded."""
    status = await api.get("status")
    fresh = all(row["liveness"] == "FRESH" and not row["sides_out"] for row in status["clusters"])
    return fresh and bool(status["settled"]) and not any(row["unreachable"] for row in status["witnesses"])


async def planned(lab: Lab, revision: int) -> bool:
    """Whether every planner has taken up all of what was written. A large first plan takes long."""
    for planner in (*lab.topology.managers, *lab.topology.dns_nodes):
        if lab.processes.pid(planner.name) is None:
            continue
        with suppress(ApiUnreachable):
            async with ApiClient([planner.api_address], lab.paths.operator) as api:
                status = await api.get("status")
            if Position.parse(status["position"]).revision >= revision:
                continue
        return False
    return True


async def arrived(lab: Lab, speaker: Speaker) -> None:
    """Return once a change of now has reached ap's gateway, and with it all that was written before."""
    caller = Caller(lab)
    try:
        for cluster in ("us", "eu"):
            await speaker.report(name_of(0), healthy=cluster == "eu")
            await until_moved(caller.ask, name_of(0), cluster, REQUEST_PAUSE_S, READY_S)
    finally:
        caller.close()


async def taken_up(api: ApiClient) -> bool:
    """Whether every cluster has an assignment, and gateways hold theirs; eu has no agent any more."""
    status = await api.get("status")
    built = len(status["digests"]["assignments"]) == len(status["clusters"])
    return built and all(each["state"] == "SYNCED" for each in status["gateways"] if each["cluster"] != "eu")


@asynccontextmanager
async def stopped(lab: Lab, *names: str) -> AsyncIterator[None]:
    """Afterwards these probe and beat as by default: a lab is in a hurry, which a large fleet would feel."""
    await lab.processes.stop(*names)
    yield
    for name in names:
        file = lab.paths.config(name)
        settings = yaml.safe_load(file.read_text())
        del settings["witness"]
        file.write_text(yaml.safe_dump(settings))
        await lab.processes.restart(name)


async def end(lab: Lab, speaker: Speaker, *planners: str) -> None:
    """End planners, and wait until no fact is left to them any more."""
    await lab.processes.stop(*planners)

    async def forgotten() -> bool:
        found = [await speaker.store.list(keys.heartbeat(name)) for name in planners]
        return not any(listing.entries for listing in found)

    await until_answered(forgotten, READY_S, 0.2)


@asynccontextmanager
async def world(
    folder: Path, services: int, crowd: Crowd | None, twins: bool
) -> AsyncIterator[tuple[Lab, Speaker]]:
    """A lab with the services in it; yields it and who speaks for eu in the place of its agent. `twins`: with
    all managers and DNS nodes."""
    async with Lab(folder, lambda text: print(f"  {text}", file=sys.stderr)) as lab:
        await lab.processes.stop("load")
        async with lab.client() as api:
            await api.post("documents", {"text": documents(services), "reason": "benchmark"})
        write_services(lab, services)
        await until(lab, lambda api: served(api, services))
        await until(lab, settled)  # what eu's agent saw last, it goes on saying
        await lab.processes.stop("agent-eu")
        speaker = Speaker(lab)
        living = [asyncio.create_task(speaker.run())]
        try:
            if not twins:
                await end(lab, speaker, "manager-2", "dns-2")
            if crowd is None:
                await arrived(lab, speaker)
                yield lab, speaker
                return
            async with crowd.gateways(folder.with_name("crowd")):
                living.append(asyncio.create_task(crowd.beat(speaker.store)))
                began_s = time.monotonic()
                async with stopped(lab, "manager-1", "dns-1", "agent-us", "agent-ap"):
                    revision = await crowd.settle(speaker.store)
                await until_answered(partial(planned, lab, revision), READY_S, 1.0)
                await arrived(lab, speaker)
                await until(lab, taken_up)
                took_s = time.monotonic() - began_s
                print(f"  the crowd is planned, and gateways hold it, after {took_s:.0f} s", file=sys.stderr)
                living.append(asyncio.create_task(crowd.change(speaker.store)))
                yield lab, speaker
        finally:
            for task in living:
                task.cancel()
            await asyncio.gather(*living, return_exceptions=True)
            await speaker.store.close()


class Speaker:
    """Writes what eu's agent would write, and says when etcd had it."""

    def __init__(self, lab: Lab) -> None:
        files = lab.paths.identity("root")
        tls = TlsFiles(ca=files / "bundle.pem", certificate=files / "svid.pem", key=files / "key.pem")
        endpoints = tuple(lab.topology.etcd_endpoints)
        self.store = EtcdStore(EtcdClientConfig(endpoints=endpoints, tls=tls), CollectorRegistry())

    async def run(self) -> None:
        """Beat until cancelled."""
        key = keys.heartbeat("eu")
        beat = WitnessHeartbeat(instance="benchmark", sequence=0)
        while True:
            beat = msgspec.structs.replace(beat, sequence=beat.sequence + 1, wall_time_s=time.time())
            await self.store.commit((), [Put(key, encode(beat))])
            await asyncio.sleep(HEARTBEAT_S)

    async def report(self, name: str, *, healthy: bool) -> float:
        """Report all of a service's endpoints in eu; returns when etcd acknowledged it."""
        key = keys.service_report("eu", ServiceKey("shop", name))
        entry = next(entry for entry in (await self.store.list(key)).entries if entry.key == key)
        before = decode(key, entry.value)
        assert isinstance(before, ServiceReport)
        parts = tuple(
            msgspec.structs.replace(part, healthy=part.total if healthy else 0) for part in before.localities
        )
        value = encode(msgspec.structs.replace(before, localities=parts))
        await self.store.commit([Compare(key, entry.mod_revision)], [Put(key, value)])
        return time.monotonic()

    async def forget(self, services: int) -> None:
        """Strike what the ledger knows of the services: a cluster that fell often is damped otherwise."""
        ledgers = [keys.service_ledger(ServiceKey("shop", name_of(number))) for number in range(services)]
        for start in range(0, services, LEDGERS_AT_ONCE):
            await self.store.commit((), [Delete(key) for key in ledgers[start : start + LEDGERS_AT_ONCE]])


@dataclass(slots=True)
class Samples:
    """Milliseconds, by direction and what was reached."""

    ms: dict[tuple[str, str], list[float]] = field(default_factory=dict)
    path_cpu_ms: list[float] = field(default_factory=list)
    """The CPU time along the path, for each removal."""
    cpu_ms_by_process: dict[str, list[float]] = field(default_factory=dict)
    requests_failed: int = 0
    queries_lost: int = 0

    def add(self, direction: str, reached: str, value: float) -> None:
        self.ms.setdefault((direction, reached), []).append(value)

    def add_path_cpu(self, before_s: dict[str, float], after_s: dict[str, float]) -> None:
        used_ms = {name: 1000 * (after_s[name] - before_s[name]) for name in before_s}
        self.path_cpu_ms.append(sum(used_ms.values()))
        for name, value in used_ms.items():
            self.cpu_ms_by_process.setdefault(name, []).append(value)


Ask = Callable[[str, str], Awaitable[bool]]


async def until_moved(
    ask: Ask, name: str, cluster: str, pause_s: float, patience_s: float = PATIENCE_S
) -> float:
    """When the cluster was first named."""
    try:
        await until_answered(lambda: ask(name, cluster), patience_s, pause_s)
    except TimeoutError as error:
        raise TimeoutError(f"{ask} of {name} never led to {cluster}") from error
    return time.monotonic()


def path_cpu_s(lab: Lab) -> dict[str, float]:
    """Return the CPU time that each process between etcd and ap's callers has used so far."""
    gateway = lab.topology.cluster("ap").gateways[0]
    names = [*(manager.name for manager in lab.topology.managers), "agent-ap", gateway.name]
    pids = {name: lab.processes.pid(name) for name in names}
    # This is the ID that clock_getcpuclockid(3) returns on Linux. The times in /proc have steps of 10 ms.
    return {name: time.clock_gettime(~pid << 3 | 2) for name, pid in pids.items() if pid}


async def measure(lab: Lab, speaker: Speaker, services: int, rounds: int) -> Samples:
    """All changes, one after the other."""
    samples, caller = Samples(), Caller(lab)
    nodes = [node for node in lab.topology.dns_nodes if lab.processes.pid(node.name) is not None]
    resolvers = {node.name: Resolver(lab, node.dns_address) for node in nodes}
    try:
        for _ in range(rounds):
            await speaker.forget(services)
            for number in range(services):
                for ask in (caller.ask, *(resolver.ask for resolver in resolvers.values())):
                    await until_moved(ask, name_of(number), "eu", REQUEST_PAUSE_S)
            for direction, cluster in (("out", "us"), ("back", "eu")):
                for number in range(services):
                    name = name_of(number)
                    # Also opens the connection, so that every direction starts with one in use.
                    await caller.ask(name, cluster)
                    cpu_before_s = path_cpu_s(lab)
                    began = await speaker.report(name, healthy=direction == "back")
                    async with asyncio.TaskGroup() as group:
                        answers = {
                            node: group.create_task(until_moved(resolver.ask, name, cluster, DNS_PAUSE_S))
                            for node, resolver in resolvers.items()
                        }
                        rerouted = await until_moved(caller.ask, name, cluster, REQUEST_PAUSE_S)
                        if direction == "out":
                            samples.add_path_cpu(cpu_before_s, path_cpu_s(lab))
                    for node, answered in answers.items():
                        samples.add(direction, node, (answered.result() - began) * 1000)
                    samples.add(direction, "request", (rerouted - began) * 1000)
    finally:
        caller.close()
        for resolver in resolvers.values():
            resolver.close()
    samples.requests_failed = caller.failed
    samples.queries_lost = sum(resolver.lost for resolver in resolvers.values())
    return samples


def quantile(values: Sequence[float], share: float) -> float:
    """Nearest rank."""
    ranked = sorted(values)
    return ranked[max(0, -(-int(share * 1000) * len(ranked) // 1000) - 1)]


def report(samples: Samples, on: dict[str, object], services: int, rounds: int) -> dict[str, object]:
    """Print the table; return what goes into the JSON."""
    print(", ".join(f"{what} {value}" for what, value in on.items()))
    print(
        f"{'change':6} {'reached':10} {'n':>5} {'p50 ms':>8} {'p90 ms':>8} {'p99 ms':>8} {'max ms':>8}",
        end="",
    )
    print(f" {'p99/budget':>11} {'p99/aim':>8}")
    rows = []
    for (direction, reached), values in samples.ms.items():
        p50, p90, p99 = (quantile(values, share) for share in (0.5, 0.9, 0.99))
        print(
            f"{direction:6} {reached:10} {len(values):5} {p50:8.1f} {p90:8.1f} {p99:8.1f} {max(values):8.1f}",
            end="",
        )
        print(f" {p99 / BUDGET_MS:10.2f}x {p99 / AIM_MS:7.2f}x")
        ratios = {"p99_to_budget": round(p99 / BUDGET_MS, 3), "p99_to_aim": round(p99 / AIM_MS, 3)}
        quantiles = {"p50_ms": round(p50, 2), "p90_ms": round(p90, 2), "p99_ms": round(p99, 2)}
        rows.append({"change": direction, "reached": reached, "changes": len(values), **quantiles, **ratios})
    print(
        f"while traffic moved: {samples.requests_failed} requests failed, {samples.queries_lost} queries lost"
    )
    path_cpu_ms = quantile(samples.path_cpu_ms, 0.5)
    print(f"CPU time along the path of a removal, p50: {path_cpu_ms:.1f} ms")
    for name, values in samples.cpu_ms_by_process.items():
        print(f"  {name}: {quantile(values, 0.5):.1f} ms")
    return {
        "benchmark": "latency",
        "machine": on,
        "method": __doc__,
        "services": services,
        "rounds": rounds,
        "budget_ms": BUDGET_MS,
        "aim_ms": AIM_MS,
        "requests_failed": samples.requests_failed,
        "queries_lost": samples.queries_lost,
        "path_cpu_p50_ms": round(path_cpu_ms, 2),
        "rows": rows,
    }


def machine() -> dict[str, object]:
    """What it runs on, and what else ran there before."""
    models = [
        line.partition(":")[2].strip()
        for line in Path("/proc/cpuinfo").read_text().splitlines()
        if line.startswith("model name")
    ]
    return {
        "cpu": models[0] if models else platform.machine(),
        "cores": os.cpu_count(),
        "load_1min": round(os.getloadavg()[0], 2),
        "python": platform.python_version(),
    }


async def run(services: int, rounds: int, crowd: Crowd | None, twins: bool) -> Samples:
    """Everything, in a folder of its own."""
    task = asyncio.current_task()
    assert task is not None
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, task.cancel)
    with tempfile.TemporaryDirectory(prefix="gtm-latency-") as folder:
        async with world(Path(folder) / "lab", services, crowd, twins) as (lab, speaker):
            try:
                return await measure(lab, speaker, services, rounds)
            except Exception as error:
                gateway = lab.topology.cluster("ap").gateways[0].name
                error.add_note(f"not running: {lab.processes.dead()}\n{lab.processes.tail(gateway, 40)}")
                raise


def ratios() -> dict[str, float]:
    """Compare the time to the first rerouted request beside 1,000 services in 100 clusters and without."""
    configure_logging("warning", use_json=False)
    found = []
    for crowd in (None, Crowd.parse("1000x97")):
        samples = asyncio.run(run(10, 10, crowd, twins=False))
        report(samples, machine(), 10, 10)
        times_ms = samples.ms["out", "request"]
        found.append(
            {
                "reroute_p50": quantile(times_ms, 0.5),
                "reroute_p99": quantile(times_ms, 0.99),
                "reroute_path_cpu": quantile(samples.path_cpu_ms, 0.5),
            }
        )
    small, large = found
    return {name: large[name] / small[name] for name in small}


def main() -> int:
    """Entry of the script."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0] if __doc__ else "")
    parser.add_argument("--services", type=int, default=10)
    parser.add_argument("--rounds", type=int, default=10)
    beside = parser.add_mutually_exclusive_group()
    beside.add_argument("--all", action="store_true", help="leave every manager and DNS node running")
    beside.add_argument("--crowd", type=Crowd.parse, help="services x clusters beside the lab")
    parser.add_argument("--json", type=Path, help="write the figures there, too")
    given = parser.parse_args()
    configure_logging("warning", use_json=False)
    on = machine()
    samples = asyncio.run(run(given.services, given.rounds, given.crowd, given.all))
    figures = report(samples, on, given.services, given.rounds)
    text = msgspec.json.encode(figures).decode()
    print(text)
    if given.json:
        given.json.write_text(json.dumps(figures, indent=2) + "\n")
    return 0


if __name__ == "__main__":
    sys.exit(main())
