# SPDX-License-Identifier: Apache-2.0
"""Measures managers with 500 agents: CPU per change, and the time until each agent has its new assignment.

    python -m tests.benchmarks.xds_agents [--agents 500] [--services 40] [--changes 30] [--managers 1]
    python -m tests.benchmarks.xds_agents --compare

etcd and `gtm serve` are real. Each agent is a real assignment client with its own cluster's identity; all run
in this process. Each service runs in ten clusters. A change removes one service's endpoints in one cluster,
and the next change follows once every agent that routed there has its new assignment. Finally the first
manager is killed and a service changes. A single manager is started again; otherwise the others take over.

`--compare` runs one manager and two managers in turn.
"""

import argparse
import asyncio
import json
import os
import resource
import tempfile
import time
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import msgspec
from prometheus_client import CollectorRegistry, ProcessCollector

from gtm.health.write_order import rank_by_affinity
from gtm.identity.mtls.grpc_credentials import grpc_channel_credentials
from gtm.model.document import Witness
from gtm.model.errors import GtmError
from gtm.model.ids import Position, ServiceKey
from gtm.runtime.telemetry.log import configure_logging
from gtm.runtime.telemetry.responsive import tune_interpreter_for_latency
from gtm.runtime.waiting import cancel_and_wait
from gtm.store import keys
from gtm.store.codec import encode
from gtm.store.protocol import Put
from gtm.xds.assignment.client import AssignmentClient
from gtm.xds.resource import ASSIGNMENT, ENDPOINT, XdsSnapshot
from gtm.xds.resources.names import MARKER, egress_cluster
from gtm_agent.gateways.config_merger import MANAGER_NAME
from tests.benchmarks.crowd import Crowd
from tests.benchmarks.latency import quantile
from tests.benchmarks.routing_worlds import Size
from tests.integration.manager.stage import Node, Stage, open_stage, started
from tests.support.waiting import until, until_answered

EXPORTERS = 10
PATIENCE_S = 150.0


class Agents:
    """The assignment clients of all agents, and the assignment that each holds."""

    def __init__(self, stage: Stage, managers: list[Node], clusters: list[str]) -> None:
        self._addresses = {each.name: each.xds for each in managers}
        self.held: dict[str, XdsSnapshot] = {}
        self._taken_at_s: dict[str, float] = {}
        self._news: asyncio.Queue[str] = asyncio.Queue()
        self._clients = {}
        for name in clusters:
            stage.pki.add_cluster(name)
            credentials = grpc_channel_credentials(stage.pki.agent(name))
            self._clients[name] = AssignmentClient(
                [each.xds for each in managers], credentials, MANAGER_NAME, name, CollectorRegistry()
            )

    async def follow(self) -> None:
        """Until cancelled."""
        async with asyncio.TaskGroup() as group:
            for name, client in self._clients.items():
                group.create_task(client.run(partial(self._take, name), partial(self._position, name)))

    def are_balanced(self) -> bool:
        """Whether each agent is connected to its first-ranked manager."""
        return all(
            client.status.manager_address == self._addresses[rank_by_affinity(self._addresses, name)[0]]
            for name, client in self._clients.items()
        )

    def _take(self, name: str, assignment: XdsSnapshot) -> None:
        self.held[name], self._taken_at_s[name] = assignment, time.monotonic()
        self._news.put_nowait(name)

    def _position(self, name: str) -> Position | None:
        return self.held[name].position if name in self.held else None

    async def arrivals(self, fits: Callable[[XdsSnapshot], bool]) -> list[float]:
        """Wait until every assignment fits. Return the monotonic arrival times of those that changed."""
        waiting = {name for name in self._clients if name not in self.held or not fits(self.held[name])}
        found = []
        async with asyncio.timeout(PATIENCE_S):
            while waiting:
                name = await self._news.get()
                if name in waiting and fits(self.held[name]):
                    waiting.remove(name)
                    found.append(self._taken_at_s[name])
        return found


@dataclass(frozen=True, slots=True)
class Fleet:
    """A crowd in etcd, its agents, and their managers, which are not started yet."""

    stage: Stage
    managers: list[Node]
    crowd: Crowd
    agents: Agents

    def exports(self) -> Iterator[tuple[ServiceKey, str]]:
        """What can fail, one service after the other; each keeps most of its clusters."""
        for turn in range(EXPORTERS // 3):
            for service, reports in sorted(self.crowd.world.services.items()):
                yield service, sorted(reports)[turn]

    async def fail(self, service: ServiceKey, cluster: str) -> asyncio.Task[list[float]]:
        """Report that no endpoint is healthy. The task returns when the affected agents have heard of it."""
        name, peer = egress_cluster(service), f"@{cluster}".encode()
        heard = asyncio.create_task(
            self.agents.arrivals(lambda held: peer not in held.of(ENDPOINT)[name].body)
        )
        report = self.crowd.world.services[service][cluster]
        parts = tuple(msgspec.structs.replace(part, healthy=0) for part in report.localities)
        value = encode(msgspec.structs.replace(report, localities=parts))
        await self.stage.store.commit((), [Put(keys.service_report(cluster, service), value)])
        return heard

    async def has_dropped_guests(self) -> bool:
        """Whether the managers build only their own and their standby assignments."""
        statuses = [await self.stage.ask(each) for each in self.managers]
        standby = sum(each.settings.xds.standby_assignments for each in self.managers)
        return (
            sum(len(each["digests"]["assignments"]) for each in statuses)
            <= len(statuses[0]["clusters"]) + standby
        )

    async def astray(self, managers: list[Node]) -> list[str]:
        """Return the agents whose assignments differ from the managers'."""
        statuses = await self.stage.settled(*managers)
        meant = {name: one for each in statuses for name, one in each["digests"]["assignments"].items()}
        held = self.agents.held.items()
        return [name for name, one in held if one.of(ASSIGNMENT)[MARKER].version != meant[name]]


@asynccontextmanager
async def open_fleet(folder: Path, agents: int, services: int, count: int) -> AsyncIterator[Fleet]:
    """Write the clusters and services to a new etcd, and keep their heartbeats alive."""
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    crowd = Crowd(Size(services=services, clusters=agents, presence=EXPORTERS / agents))
    async with crowd.gateways(folder / "crowd"), open_stage(folder) as stage, asyncio.TaskGroup() as group:
        managers = [stage.node(f"m{number + 1}", dns=None) for number in range(count)]
        lines = Agents(stage, managers, sorted(crowd.world.profiles))
        for each in managers:
            # In a region with clusters, whose agents share the probing.
            spec = {"site": each.name, "region": "r0"}
            witness = Witness.model_validate({"metadata": {"name": each.name}, "spec": spec})
            await stage.store.commit((), [Put(keys.document(witness.key), encode(witness))])
        await crowd.settle(stage.store)
        beating = group.create_task(crowd.beat(stage.store))
        yield Fleet(stage, managers, crowd, lines)
        beating.cancel()


def _used(pid: int) -> dict[str, float]:
    """What a process has used so far, by Prometheus' names."""
    metrics = ProcessCollector(pid=lambda: pid, registry=None).collect()
    return {metric.name: metric.samples[0].value for metric in metrics}


async def _has_planned(stage: Stage, manager: Node) -> bool:
    try:
        return bool((await stage.ask(manager))["digests"]["assignments"])
    except GtmError:
        return False


async def measure(fleet: Fleet, changes: int, *, kill: bool) -> dict[str, float]:
    """Return the figures by name. CPU and memory are the busiest manager's."""
    exports, took_s, figures = fleet.exports(), [], {}
    async with AsyncExitStack() as stack:
        processes = [await stack.enter_async_context(started(each)) for each in fleet.managers]
        for each in fleet.managers:
            await until_answered(partial(_has_planned, fleet.stage, each), PATIENCE_S, 0.5)
        stack.push_async_callback(cancel_and_wait, asyncio.create_task(fleet.agents.follow()))
        began_s = time.monotonic()
        figures["all_served_after_a_first_start_s"] = (
            max(await fleet.agents.arrivals(lambda _held: True)) - began_s
        )
        await until(fleet.agents.are_balanced, PATIENCE_S)
        if len(processes) > 1:
            figures["balanced_after_s"] = time.monotonic() - began_s
            await until_answered(fleet.has_dropped_guests, PATIENCE_S, 2)
        astray = await fleet.astray(fleet.managers)
        before, own_s = [_used(each.pid) for each in processes], time.process_time()
        for _ in range(changes):
            heard = await fleet.fail(*next(exports))
            began_s = time.monotonic()
            took_s += [at_s - began_s for at_s in await heard]
        after, own_s = [_used(each.pid) for each in processes], time.process_time() - own_s
        astray += await fleet.astray(fleet.managers)
        if kill:
            processes[0].kill()
            await processes[0].wait()
            heard = await fleet.fail(*next(exports))
            if len(processes) == 1:
                await stack.enter_async_context(started(fleet.managers[0]))
            began_s = time.monotonic()
            figures["all_served_after_a_kill_s"] = max(await heard, default=began_s) - began_s
            astray += await fleet.astray(fleet.managers[1:] or fleet.managers)
    cpu = "process_cpu_seconds"
    return figures | {
        "arrivals": len(took_s),
        "astray": len(astray),
        "p50_ms": quantile(took_s, 0.5) * 1e3,
        "p99_ms": quantile(took_s, 0.99) * 1e3,
        "manager_cpu_ms_a_change": max(b[cpu] - a[cpu] for a, b in zip(before, after, strict=True))
        / changes
        * 1e3,
        "agents_cpu_ms_a_change": own_s / changes * 1e3,
        "manager_mib": max(each["process_resident_memory_bytes"] for each in after) / 2**20,
    }


async def run(agents=500, services=40, changes=30, managers=1, kill=True) -> dict[str, float]:
    with tempfile.TemporaryDirectory(prefix="gtm-agents-") as folder:
        async with open_fleet(Path(folder), agents, services, managers) as fleet:
            return await measure(fleet, changes, kill=kill)


def _run_and_print(**options) -> dict[str, float]:
    configure_logging("error", use_json=False)
    tune_interpreter_for_latency()
    print(f"managers: {options.get('managers', 1)}, load {os.getloadavg()[0]:.1f}")
    # uvloop would fork to start a manager, and gRPC can abort that child among 500 channels.
    found = asyncio.run(run(**options))
    for name, value in found.items():
        print(f"{name:>34} {value:10.2f}", flush=True)
    return found


def ratios(**size) -> dict[str, float]:
    variants = ({"kill": False}, {"managers": 2})
    one, two = (_run_and_print(**size, **each)["manager_cpu_ms_a_change"] for each in variants)
    return {"manager_cpu_two_managers": two / one}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--agents", type=int, default=500)
    parser.add_argument("--services", type=int, default=40)
    parser.add_argument("--changes", type=int, default=30)
    parser.add_argument("--managers", type=int, default=1)
    parser.add_argument("--compare", action="store_true")
    chosen = parser.parse_args()
    if chosen.changes >= (most := chosen.services * (EXPORTERS // 3)):
        parser.error(f"--changes: fewer than {most} with {chosen.services} services")
    size = {"agents": chosen.agents, "services": chosen.services, "changes": chosen.changes}
    print(json.dumps(ratios(**size) if chosen.compare else _run_and_print(**size, managers=chosen.managers)))


if __name__ == "__main__":
    main()
