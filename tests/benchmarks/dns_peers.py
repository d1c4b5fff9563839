# SPDX-License-Identifier: Apache-2.0
"""Nine loads on one DNS worker, gdnsd, Knot and NSD in turn: queries a second, CPU, ratios.

    python -m tests.benchmarks.dns_peers [--seconds 2] [--rounds 2] [--load NAME] [--peer NAME]

The same zone everywhere: 10,000 static names of four types, one weighted name, one steered by client
network. Each server has one serving thread; runs alternate between the servers. CPU is the server's own, from
/proc. Prints a table, the ratios to each peer and one line of JSON.

dnsperf sends all loads except "resolvers", which tests.benchmarks.dns_resolvers describes and sends.

Two loads run with response rate limiting in gtm and Knot; gdnsd has none. "rate limits" is "mixed types",
which stays below the limit. "limited flood" is "weighted", which exceeds it and gets truncated responses.

On two cores dnsperf can be the bottleneck, which pulls ratios of rates toward 1. So every rate comes with the
server's CPU per query.
"""

import argparse
import asyncio
import json
import os
import random
import re
import shutil
import statistics
import struct
import subprocess
import sys
import tempfile
from collections.abc import Callable, Collection, Iterable, Sequence
from contextlib import AsyncExitStack
from dataclasses import dataclass, field
from functools import partial
from itertools import product
from operator import truediv
from pathlib import Path

import msgspec
from prometheus_client import CollectorRegistry

from gtm.dns.answer_table.table import AnswerTable
from gtm.dns.config import ServerOptions
from gtm.dns.dnssec.keyfile import ZoneKeyPair
from gtm.dns.protocol.name import name_from_text
from gtm.dns.responder.response_rate_limit import ResponseRateLimits
from gtm.dns.supervisor.standalone import WorkerPool
from gtm.dns.table import compile_table
from gtm.dns.zone import parse_zone
from gtm.model.document import ClientMapSpec
from gtm.model.plan import Route, ServiceCluster, ServicePlan
from tests.benchmarks.dns_resolvers import ResolverLoad
from tests.benchmarks.dns_servers import (
    ADDRESSES,
    BLOCKS,
    NAMES,
    STARTS,
    WEIGHTS,
    cpu_seconds,
    geo_address,
    start_gdnsd,
    start_knot,
    start_peers,
    static_records,
)
from tests.support.dns import gateways, plan, route
from tests.support.dnssec import signed
from tests.support.ports import free_port

QTYPES = {"A": 1, "MX": 15, "TXT": 16, "AAAA": 28}
LIMITED_LOADS = ("rate limits", "limited flood")
LOADS = (
    *("resolvers", "weighted", "mixed types", "random names", "client subnets", "cookies", "tcp"),
    *LIMITED_LOADS,
)
RATE_LIMITS = ResponseRateLimits(answers_per_s=1000, slip=1)
"""With `slip` 1 no response is dropped, so dnsperf never waits for a timeout."""

WARM_UP_S = 4.0
"""The length of gtm's first, unrecorded run of each load, which fills its response cache."""

TARGET_RUNS = {
    "dns_resolvers": ("resolvers", "gdnsd"),
    "dns_udp": ("weighted", "gdnsd"),
    "dns_mixed": ("mixed types", "gdnsd"),
    "dns_random": ("random names", "gdnsd"),
    "dns_subnets": ("client subnets", "gdnsd"),
    "dns_cookies": ("cookies", "gdnsd"),
    "dns_tcp": ("tcp", "gdnsd"),
    "dns_rate_limited": ("rate limits", "gdnsd"),
    "dns_rate_limited_knot": ("rate limits", "knotd"),
}
"""The load and peer behind each key of `ratios`."""

Servers = dict[str, tuple[int, int, frozenset[str]]]
"""The port, process ID and unsupported loads of each server."""


@dataclass(slots=True)
class Samples:
    """What the runs of one server and one load gave."""

    rates: list[float] = field(default_factory=list)
    cpu_us: list[float] = field(default_factory=list)
    lost: int = 0

    async def add_run(self, port: int, pid: int, file: Path, seconds: float, *, tcp: bool = False) -> None:
        """Run dnsperf against a server and record the result."""
        await self.add(pid, partial(run_dnsperf, port, file, seconds, tcp=tcp))

    async def add(self, pid: int, send_load: Callable[[], tuple[int, float, int]]) -> None:
        """Record a run. `send_load` returns the completed queries, their rate and the lost ones."""
        before = cpu_seconds(pid)
        completed, rate, lost = await asyncio.to_thread(send_load)
        if not completed:
            raise RuntimeError(f"the server with process ID {pid} answered no query")
        self.rates.append(rate)
        self.cpu_us.append((cpu_seconds(pid) - before) / completed * 1e6)
        self.lost += lost

    def ratios_to(self, other: Samples) -> tuple[float, float]:
        """Return the ratios of rate and of CPU per query. Each is the median of the rounds' ratios, because
        the machine's speed drifts less within a round than between rounds.
        """
        return (
            statistics.median(map(truediv, self.rates, other.rates, strict=False)),
            statistics.median(map(truediv, self.cpu_us, other.cpu_us, strict=False)),
        )


def message(name: str, qtype: str = "A", options: bytes = b"") -> bytes:
    """A query with EDNS, as dnsperf -B reads it."""
    opt = struct.pack("!BHHIH", 0, 41, 1232, 0, len(options)) + options
    head = struct.pack("!HHHHHH", 0, 0x0100, 1, 0, 0, 1)
    wire = head + name_from_text(name + ".bench.test.") + struct.pack("!HH", QTYPES[qtype], 1) + opt
    return len(wire).to_bytes(2, "big") + wire


def queries(load: str) -> Iterable[bytes]:
    """The messages of a load."""
    chance = random.Random(1)
    if load in ("mixed types", "rate limits"):
        return (
            message(f"host{chance.randrange(NAMES):05}", chance.choice(tuple(QTYPES))) for _ in range(100_000)
        )
    if load == "random names":
        return (message(f"{chance.getrandbits(64):x}") for _ in range(300_000))
    if load == "client subnets":
        return (
            message("geo", options=struct.pack("!HHHBBBH", 8, 7, 1, 24, 0, 10, at))
            for at in chance.sample(range(65536), 10_000)
        )
    if load == "cookies":
        return (message("www", options=struct.pack("!HH", 10, 8) + chance.randbytes(8)) for _ in range(1000))
    return [message("www")]


def our_table(pairs: Sequence[ZoneKeyPair] = (), records: str = "") -> AnswerTable:
    """The weighted name and the one steered by network, in the zone that all servers have; signed by
    `pairs`. `records` replaces the static records."""
    clusters = {name: gateways((f"{name}-1", (text,))) for name, text in ADDRESSES.items()}
    clusters |= {name: gateways((f"{name}-1", (geo_address(name),))) for name in BLOCKS}

    def decided(host: str, routes: tuple[Route, ...], names: Iterable[str]) -> ServicePlan:
        return ServicePlan(
            hosts=(f"{host}.bench.test",),
            routes=routes,
            clusters={
                name: ServiceCluster(total=1, healthy=1, public_gateways=(f"{name}-1",)) for name in names
            },
            ttl_s=20,
        )

    services = {
        "web": decided("www", tuple(route(name, **WEIGHTS) for name in BLOCKS), WEIGHTS),
        "geo": decided("geo", tuple(route(name, **{name: 1}) for name in BLOCKS), BLOCKS),
    }
    routing = msgspec.structs.replace(plan(5, **services), clusters=clusters)
    places = [{"name": name, "locality": {"region": name}, "cidrs": [net]} for name, net in BLOCKS.items()]
    spec = ClientMapSpec.model_validate({"default": "l0", "localities": places})
    zones = signed([parse_zone(records or static_records(), "bench.test")], pairs)
    return compile_table(zones, routing, spec)


def run_dnsperf(port: int, file: Path, seconds: float, *, tcp: bool) -> tuple[int, float, int]:
    """Completed queries, their rate and the lost ones of one run. dnsperf adds EDNS to a `.txt` file's
    queries, and sends those of any other file as they are."""
    encoding = "-e" if file.suffix == ".txt" else "-B"
    command = ["dnsperf", "-s", "127.0.0.1", "-p", str(port), "-d", str(file), encoding, "-l", str(seconds),
               "-q", "200", "-c", "8", "-T", "1", "-m", "tcp" if tcp else "udp"]  # fmt: skip
    out = subprocess.run(command, capture_output=True, text=True, check=True, timeout=seconds + 20).stdout
    found = [
        re.search(pattern, out)
        for pattern in (r"completed:\s+(\d+)", r"per second:\s+([\d.]+)", r"lost:\s+(\d+)")
    ]
    completed, rate, lost = (float(match[1]) if match else 0.0 for match in found)
    return int(completed), rate, int(lost)


async def start_servers(
    stack: AsyncExitStack, folder: Path, options: ServerOptions, names: Collection[str]
) -> Servers:
    """Start gtm and the named peers. Knot gets the rate limit in `options`; gdnsd has no such feature."""
    port = free_port()
    pool = WorkerPool([("127.0.0.1", port)], 1, folder / "gtm", CollectorRegistry(), options=options)
    await stack.enter_async_context(pool)
    await pool.publish(our_table())
    rate = options.rates.answers_per_s
    starts = {"gdnsd": start_gdnsd, "knotd": partial(start_knot, rate_limit=rate)} if rate else STARTS
    starts = {name: start for name, start in starts.items() if name in names}
    peers = await asyncio.to_thread(start_peers, folder, [free_port() for _ in starts], starts)
    for peer in peers.values():
        stack.callback(peer.stop)
    servers = {"gtm": (port, pool.pids()[0], frozenset[str]())}
    return servers | {name: (peer.port, peer.process.pid, peer.lacks) for name, peer in peers.items()}


async def measure(
    folder: Path, seconds: float, rounds: int, runs: Sequence[tuple[str, str]]
) -> dict[tuple[str, str], Samples]:
    """Alternate between gtm and its peers. `runs` lists pairs of a load and a peer."""
    os.chmod(folder, 0o755)  # servers that drop their privileges read their files in it
    loads = dict.fromkeys(load for load, _ in runs)
    files = {load: folder / f"{load.replace(' ', '-')}.bin" for load in loads}
    for load, file in files.items():
        file.write_bytes(b"".join(queries(load)))
    resolvers = ResolverLoad() if "resolvers" in loads else None
    results: dict[tuple[str, str], Samples] = {}
    async with AsyncExitStack() as stack:
        groups: dict[bool, Servers] = {}
        for limited in {load in LIMITED_LOADS for load in loads}:
            chosen = ServerOptions(rates=RATE_LIMITS) if limited else ServerOptions()
            names = {name for load, name in runs if (load in LIMITED_LOADS) == limited}
            directory = folder / ("limited" if limited else "plain")
            groups[limited] = await start_servers(stack, directory, chosen, names)
        for round_index, (load, file) in product(range(-1, rounds), files.items()):
            for name, (at, pid, lacks) in groups[load in LIMITED_LOADS].items():
                if name == "gtm" or ((load, name) in runs and load not in lacks):
                    is_warm_up = round_index < 0
                    found = Samples() if is_warm_up else results.setdefault((load, name), Samples())
                    duration = WARM_UP_S if is_warm_up and name == "gtm" else seconds
                    if load == "resolvers":
                        await found.add(pid, partial(resolvers.run, at, duration))
                    else:
                        await found.add_run(at, pid, file, duration, tcp=load == "tcp")
    return results


def report(results: dict[tuple[str, str], Samples]) -> dict[str, dict[str, float]]:
    """Print the table; return what goes into the JSON."""
    out: dict[str, dict[str, float]] = {}
    titles = ("queries/s", "us CPU/query", "lost", "gtm/it", "by CPU")
    print(f"{'load':15} {'server':6} " + " ".join(f"{title:>12}" for title in titles))
    for (load, name), found in results.items():
        ours = results[(load, "gtm")]
        rate, cpu = statistics.median(found.rates), statistics.median(found.cpu_us)
        ratio, cpu_ratio = ours.ratios_to(found)
        by_cpu = 1 / cpu_ratio
        print(f"{load:15} {name:6} {rate:12,.0f} {cpu:12.2f} {found.lost:12} {ratio:12.2f} {by_cpu:12.2f}")
        out[f"{load}/{name}"] = {
            "qps": round(rate),
            "cpu_us": round(cpu, 2),
            "lost": found.lost,
            "ratio": round(ratio, 3),
            "ratio_cpu": round(by_cpu, 3),
        }
    return out


def require_programs(*programs: str) -> None:
    """Raise RuntimeError unless all programs are installed."""
    if missing := [program for program in programs if not shutil.which(program)]:
        raise RuntimeError(f"{', '.join(missing)} not found on the PATH; run .ci/setup peers")


def ratios(seconds: float = 1.5, rounds: int = 7) -> dict[str, float]:
    """Return gtm's rates divided by its peers'. Keys that end in `_cpu` are ratios of CPU per query."""
    require_programs("dnsperf", "gdnsd", "knotd")
    runs = list(TARGET_RUNS.values())
    with tempfile.TemporaryDirectory() as folder:
        results = asyncio.run(measure(Path(folder), seconds, rounds, runs))
    report(results)
    if missing := {name for load, name in runs if (load, name) not in results}:
        raise RuntimeError(f"{', '.join(missing)} did not start; run .ci/setup peers")
    found = {}
    for key, (load, name) in TARGET_RUNS.items():
        found[key], found[f"{key}_cpu"] = results[load, "gtm"].ratios_to(results[load, name])
    return found


def main() -> int:
    """Entry of the script."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0] if __doc__ else "")
    parser.add_argument("--seconds", type=float, default=2.0)
    parser.add_argument("--rounds", type=int, default=2)
    parser.add_argument("--load", action="append", choices=LOADS)
    parser.add_argument("--peer", action="append", choices=list(STARTS))
    given = parser.parse_args()
    if not shutil.which("dnsperf"):
        print("dnsperf is not installed: skipped (Debian: apt install dnsperf gdnsd knot nsd)")
        return 0
    with tempfile.TemporaryDirectory() as folder:
        runs = list(product(given.load or LOADS, given.peer or STARTS))
        results = asyncio.run(measure(Path(folder), given.seconds, given.rounds, runs))
    print(f"{os.cpu_count()} cores, Python {sys.version.split()[0]}, dnsperf -q 200 -c 8 -T 1, medians")
    print(json.dumps(report(results)))
    return 0


if __name__ == "__main__":
    sys.exit(main())
