# SPDX-License-Identifier: Apache-2.0
"""Signed answers beside unsigned ones and Knot's online signing, by dnsperf: queries a second, CPU, ratios.

    python -m tests.benchmarks.dns_signed [--seconds 2] [--rounds 2]

One worker and one Knot with one thread. Weighted answers with three clusters, which Knot has as one set; then
random names that don't exist: signed without limit, and with an allowance of 500 a second.
"""

import argparse
import asyncio
import json
import shutil
import statistics
import subprocess
import sys
import tempfile
from collections.abc import Mapping
from contextlib import AsyncExitStack
from dataclasses import dataclass
from pathlib import Path

from prometheus_client import CollectorRegistry

from gtm.dns.config import OnlineSigningOptions, ServerOptions
from gtm.dns.dnssec.key_dir import write_keys
from gtm.dns.supervisor.standalone import WorkerPool
from tests.benchmarks.dns_peers import Samples, message, our_table, queries, require_programs
from tests.benchmarks.dns_servers import ADDRESSES, Peer, answers, static_records
from tests.support.dnssec import active_pair
from tests.support.ports import free_port

DO_AT = -4
"""Where the flags stand in a query that ends with an OPT record without options."""


@dataclass(frozen=True, slots=True)
class Server:
    """Who is asked: port and process."""

    port: int
    pid: int


def with_do(query: bytes) -> bytes:
    """The same query, for signed answers."""
    return query[:DO_AT] + b"\x80" + query[DO_AT + 1 :]


def start_signing_knot(folder: Path, port: int) -> Peer | None:
    """Knot that signs online; None where it isn't installed."""
    program = shutil.which("knotd", path="/usr/sbin:/usr/bin")
    if program is None:
        return None
    (folder / "db").mkdir(parents=True)
    www = "".join(f"www 20 A {address}\n" for address in ADDRESSES.values())
    (folder / "bench.test.zone").write_text(static_records() + www)
    (folder / "knot.conf").write_text(
        f"server:\n    listen: 127.0.0.1@{port}\n    udp-workers: 1\n    tcp-workers: 1\n"
        f"    background-workers: 1\n    rundir: {folder}\ndatabase:\n    storage: {folder}/db\n"
        "policy:\n  - id: one\n    single-type-signing: on\nmod-onlinesign:\n  - id: all\n    policy: one\n"
        f"zone:\n  - domain: bench.test\n    file: {folder}/bench.test.zone\n    zonefile-sync: -1\n"
        "    journal-content: none\n    module: mod-onlinesign/all\n"
    )
    with (folder / "output").open("wb") as output:
        process = subprocess.Popen([program, "-c", folder / "knot.conf"], stdout=output, stderr=output)
    peer = Peer(port, process)
    if answers(port):
        return peer
    peer.stop()
    print(f"knot left out, it didn't answer: {(folder / 'output').read_text()[-300:]}")
    return None


async def start(stack: AsyncExitStack, folder: Path, denials_per_s: int) -> Server:
    """A worker with the signed zone."""
    pair = active_pair("bench.test")
    write_keys(folder / "keys", [pair], 3600)
    options = ServerOptions(
        dnssec=OnlineSigningOptions(keys=str(folder / "keys"), denials_per_s=denials_per_s)
    )
    port = free_port()
    listen = [("127.0.0.1", port)]
    pool = await stack.enter_async_context(
        WorkerPool(listen, 1, folder / "state", CollectorRegistry(), options=options)
    )
    await pool.publish(our_table([pair]))
    return Server(port, pool.pids()[0])


async def measure(folder: Path, seconds: float, rounds: int, *, everything: bool) -> Mapping[str, Samples]:
    """Alternate between the runs. Knot and the nonexistent names are included only with `everything`."""
    files = {"unsigned": [message("www")], "signed": [with_do(message("www"))]}
    if everything:
        files["missing"] = [with_do(query) for query in queries("random names")]
    for name, found in files.items():
        (folder / name).write_bytes(b"".join(found))
    results: dict[str, Samples] = {}
    async with AsyncExitStack() as stack:
        free = await start(stack, folder / "free", 0)
        runs = [("gtm", free, file) for file in files]
        if everything:
            runs.append(("gtm, bounded", await start(stack, folder / "bounded", 500), "missing"))
            if peer := await asyncio.to_thread(start_signing_knot, folder / "knot", free_port()):
                stack.callback(peer.stop)
                knot = Server(peer.port, peer.process.pid)
                runs += [("knot", knot, file) for file in ("signed", "missing")]
        for _ in range(rounds):
            for name, server, file in runs:
                samples = results.setdefault(f"{file}/{name}", Samples())
                await samples.add_run(server.port, server.pid, folder / file, seconds)
    return results


def run(seconds: float, rounds: int, *, everything: bool) -> dict[str, float]:
    """Measure, print the results and return the ratios."""
    with tempfile.TemporaryDirectory() as folder:
        results = asyncio.run(measure(Path(folder), seconds, rounds, everything=everything))
    out = {}
    print(f"{'load/server':22} {'queries/s':>12} {'us CPU/query':>13}")
    for name, found in results.items():
        rate, cpu = statistics.median(found.rates), statistics.median(found.cpu_us)
        print(f"{name:22} {rate:12,.0f} {cpu:13.2f}")
        out[name] = {"qps": round(rate), "cpu_us": round(cpu, 2), "lost": found.lost}
    by_rate, by_cpu = results["signed/gtm"].ratios_to(results["unsigned/gtm"])
    print(f"Signed against unsigned: {by_rate:.2f} x the rate, {by_cpu:.2f} x the CPU per query")
    print(json.dumps(out))
    return {"dns_signed": by_rate, "dns_signed_cpu": by_cpu}


def ratios(seconds: float = 1.5, rounds: int = 7) -> dict[str, float]:
    """Return the rate and the CPU per query of signed steered answers, divided by those of unsigned ones."""
    require_programs("dnsperf")
    return run(seconds, rounds, everything=False)


def main() -> int:
    """Entry of the script."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0] if __doc__ else "")
    parser.add_argument("--seconds", type=float, default=2.0)
    parser.add_argument("--rounds", type=int, default=2)
    given = parser.parse_args()
    if not shutil.which("dnsperf"):
        print("dnsperf is not installed: skipped (Debian: apt install dnsperf knot)")
        return 0
    run(given.seconds, given.rounds, everything=True)
    return 0


if __name__ == "__main__":
    sys.exit(main())
