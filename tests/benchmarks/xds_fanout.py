# SPDX-License-Identifier: Apache-2.0
"""Times one endpoint change from its publication to 500 delta xDS clients, on gtm and on go-control-plane.

    python -m tests.benchmarks.xds_fanout [--streams 500] [--rounds 5] [--pushes 12] [--endpoints 1]

Both servers get the same resources, changes and clients, and take turns in rounds. Each serves one snapshot
to all clients, in plaintext, and may use every core. Each client has its own connection, subscribes to all
clusters and endpoints, and ACKs every response. A change is published once the server has every ACK of the
previous one. The clients are written in Go, because Python clients cost as much CPU as the server and would
hide the difference. `.ci/setup xds-peer` builds the clients and the go-control-plane server.
"""

import argparse
import asyncio
import base64
import json
import os
import statistics
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import AsyncExitStack, contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from subprocess import PIPE, Popen
from typing import Any

import uvloop
from prometheus_client import CollectorRegistry

from gtm.model.ids import Position
from gtm.runtime.telemetry.responsive import tune_interpreter_for_latency
from gtm.xds.resource import ENDPOINT, Resource, make_snapshot
from gtm.xds.server import response_cache
from gtm.xds.server.grpc_server import ClientStatus, SnapshotCache, XdsServer
from tests.benchmarks.dns_servers import cpu_seconds
from tests.integration.xds_engine.config import cluster, endpoints

PROGRAM = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "gtm" / "xds-peer"
PEER = "go-control-plane"
VIEW = "all"
CHANGING = "s0"
BUDGET_P99_S = 0.5
TIMEOUT_S = 60


@dataclass(frozen=True, slots=True)
class Server:
    """`publish` adds or replaces resources, waits for every ACK, and returns when it began, in Unix ns."""

    port: int
    pid: int
    publish: Callable[[Sequence[Resource]], Awaitable[int]]


@dataclass(slots=True)
class Samples:
    """One server's delivery times in each round, and its CPU time in all rounds."""

    rounds_ms: list[list[float]] = field(default_factory=list)
    cpu_s: float = 0.0

    def summary(self) -> dict[str, float]:
        """Each percentile is the median of the rounds' percentiles, so one stall does not decide it."""
        cuts = [statistics.quantiles(times, n=100, method="inclusive") for times in self.rounds_ms]
        return {
            "p50_ms": statistics.median(each[49] for each in cuts),
            "p99_ms": statistics.median(each[98] for each in cuts),
            "max_ms": max(map(max, self.rounds_ms)),
            "cpu_us_per_push": self.cpu_s / sum(map(len, self.rounds_ms)) * 1e6,
        }


class AckCounter:
    """Counts the clients that have ACKed each version of the changing endpoints."""

    def __init__(self, streams: int) -> None:
        self._streams = streams
        self._versions: dict[str, str] = {}
        self._counts: Counter[str] = Counter()
        self.all_acked = asyncio.Event()

    def on_status(self, _view: str, node_id: str, status: ClientStatus) -> None:
        version = status.acked_by_type.get(ENDPOINT, {}).get(CHANGING)
        if version and version != self._versions.get(node_id):
            self._versions[node_id] = version
            self._counts[version] += 1
            if self._counts[version] == self._streams:
                self.all_acked.set()


@contextmanager
def go_program(*arguments: object) -> Iterator[Popen[bytes]]:
    # Not uvloop's subprocesses: they use fork(), and beside a running gRPC server the child can crash.
    with Popen([PROGRAM, *map(str, arguments)], stdin=PIPE, stdout=PIPE) as process:
        try:
            yield process
        finally:
            process.terminate()


async def read_json(process: Popen[bytes]) -> Any:
    line = await asyncio.wait_for(asyncio.to_thread(process.stdout.readline), TIMEOUT_S)
    if not line:
        raise RuntimeError(f"{PROGRAM.name} exited with {process.wait()}")
    return json.loads(line)


async def start_gtm(stack: AsyncExitStack, streams: int) -> Server:
    """Start gtm's server in this process."""
    cache, acks = SnapshotCache(), AckCounter(streams)
    server = XdsServer(
        cache, view_for_peer=lambda _peer, _node: VIEW, on_status=acks.on_status, registry=CollectorRegistry()
    )
    current: dict[tuple[str, str], Resource] = {}
    revision = 0

    async def publish(changed: Sequence[Resource]) -> int:
        nonlocal revision
        revision += 1
        current.update({(one.type_url, one.name): one for one in changed})
        acks.all_acked.clear()
        began = time.time_ns()
        cache.publish(VIEW, make_snapshot(Position(1, revision), current.values()))
        await asyncio.wait_for(acks.all_acked.wait(), TIMEOUT_S)
        return began

    port = await server.start("127.0.0.1:0", None)
    stack.push_async_callback(server.stop)
    return Server(port, os.getpid(), publish)


async def start_peer(stack: AsyncExitStack, streams: int) -> Server:
    """Start the go-control-plane server."""
    process = stack.enter_context(go_program("server", streams))

    async def publish(changed: Sequence[Resource]) -> int:
        packed = [{"type_url": one.type_url, "value": base64.b64encode(one.body).decode()} for one in changed]
        process.stdin.write(json.dumps(packed).encode() + b"\n")
        process.stdin.flush()
        return await read_json(process)

    return Server(await read_json(process), process.pid, publish)


async def push(server: Server, clients: Popen[bytes], changed: Sequence[Resource]) -> list[float]:
    """Publish a change, and return each client's delivery time in milliseconds."""
    began = await server.publish(changed)
    return [(arrived - began) / 1e6 for arrived in await read_json(clients)]


async def measure(options: argparse.Namespace) -> dict[str, Samples]:
    """Connect the clients, then alternate between the servers."""
    names = [f"s{number}" for number in range(options.services)]
    initial = [*map(cluster, names), *(endpoints(name, 1) for name in names)]
    unchanged_ports = range(1000, 999 + options.endpoints)
    async with AsyncExitStack() as stack:
        pairs = {}
        for name, start in (("gtm", start_gtm), (PEER, start_peer)):
            server = await start(stack, options.streams)
            command = go_program("clients", options.streams, f"127.0.0.1:{server.port}", CHANGING)
            pairs[name] = server, stack.enter_context(command)
            await push(*pairs[name], initial)
        results = {name: Samples() for name in pairs}
        for number in range(options.rounds):
            ports = range(2 + number * options.pushes, 2 + (number + 1) * options.pushes)
            changes = [endpoints(CHANGING, port, *unchanged_ports) for port in ports]
            for name, (server, clients) in pairs.items():
                times: list[float] = []
                before = cpu_seconds(server.pid, descendants=False)
                for change in changes:
                    times += await push(server, clients, [change])
                results[name].cpu_s += cpu_seconds(server.pid, descendants=False) - before
                results[name].rounds_ms.append(times)
    return results


def run(arguments: Sequence[str] | None) -> dict[str, float]:
    """Measure, print the results and return the ratios."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--streams", type=int, default=500)
    parser.add_argument("--services", type=int, default=100)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--pushes", type=int, default=12, help="changes per round")
    parser.add_argument("--endpoints", type=int, default=1, help="of the service that changes")
    parser.add_argument("--unshared", action="store_true", help="make gtm serialise for each stream")
    options = parser.parse_args(arguments)
    if not PROGRAM.exists():
        raise RuntimeError("the go-control-plane server is not built; run .ci/setup xds-peer (needs Go)")
    if options.unshared:
        response_cache.MAX_CACHED_BYTES = 0
    tune_interpreter_for_latency()  # as in managers and agents, which also use uvloop
    load = os.getloadavg()[0]
    found = {name: samples.summary() for name, samples in uvloop.run(measure(options)).items()}
    ratio = {key: ours / max(found[PEER][key], 1e-9) for key, ours in found["gtm"].items()}
    print(f"{options.streams} streams, {options.rounds} rounds of {options.pushes} changes, load {load:.1f}")
    print(f"{'':16} {'gtm':>10} {PEER:>17} {'ratio':>7}")
    for key, ours in found["gtm"].items():
        print(f"{key:16} {ours:10.1f} {found[PEER][key]:17.1f} {ratio[key]:7.2f}")
    print(json.dumps({"load": load, **vars(options), **found}))
    return {"fanout_p99": ratio["p99_ms"]}


def ratios() -> dict[str, float]:
    """Return gtm's p99 delivery time divided by go-control-plane's, at the default size."""
    return run([])


if __name__ == "__main__":
    run(None)
