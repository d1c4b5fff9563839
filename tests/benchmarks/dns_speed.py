# SPDX-License-Identifier: Apache-2.0
"""Queries per second and CPU per query of one DNS worker against gdnsd, by dnsperf, in the same run.

    python -m tests.benchmarks.dns_speed [--seconds 4] [--rounds 2]

Both answer a name with three weighted addresses (with EDNS), and random names that don't exist. Runs
alternate between the servers, each with one process (gdnsd: one UDP thread); CPU time is the server's own,
from /proc. Prints a table and one line of JSON. Without gdnsd it says so and measures the worker alone.
"""

import argparse
import asyncio
import json
import os
import random
import re
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from dataclasses import dataclass, field
from ipaddress import ip_address
from pathlib import Path

from prometheus_client import CollectorRegistry

from gtm.dns.supervisor.standalone import WorkerPool
from gtm.dns.table import compile_table
from gtm.dns.zone import parse_zone
from tests.support.dns import gateways, plan, route
from tests.support.ports import free_port

ZONE = "$TTL 300\n@ IN SOA ns1 hostmaster 1 7200 1800 259200 30\n@ NS ns1\nns1 A 127.0.0.1\n"
WEIGHTS = {"a": 50, "b": 30, "c": 20}
ADDRESSES = {"a": "192.0.2.1", "b": "192.0.2.2", "c": "192.0.2.3"}
GOALS = {"weighted": (0.45, 1.0), "random names": (0.15, 0.8)}


@dataclass(slots=True)
class Samples:
    """What the runs of one server and one load gave."""

    rates: list[float] = field(default_factory=list)
    cpu_us: list[float] = field(default_factory=list)
    lost: int = 0


def cpu_seconds(pid: int) -> float:
    """User and system time of a process and its threads so far."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def run_dnsperf(port: int, queries: Path, seconds: float) -> tuple[int, float, int]:
    """Completed queries, their rate and the lost ones of one run."""
    command = ["dnsperf", "-s", "127.0.0.1", "-p", str(port), "-d", str(queries), "-e", "-l", str(seconds),
               "-q", "200", "-c", "8", "-T", "1"]  # fmt: skip
    out = subprocess.run(command, capture_output=True, text=True, check=True, timeout=seconds + 20).stdout
    completed = re.search(r"Queries completed:\s+(\d+)", out)
    rate = re.search(r"Queries per second:\s+([\d.]+)", out)
    lost = re.search(r"Queries lost:\s+(\d+)", out)
    if not (completed and rate and lost):
        raise ValueError(f"dnsperf printed no figures: {out}")
    return int(completed[1]), float(rate[1]), int(lost[1])


def start_gdnsd(folder: Path, port: int) -> subprocess.Popen[bytes]:
    """gdnsd in the foreground with one UDP thread and the weighted plugin."""
    for sub in ("etc/zones", "run", "state"):
        (folder / sub).mkdir(parents=True)
    entries = "\n".join(f"{name} => [ {ADDRESSES[name]}, {weight} ]" for name, weight in WEIGHTS.items())
    (folder / "etc/config").write_text(
        f"options => {{ listen => 127.0.0.1, dns_port => {port}, udp_threads => 1, tcp_threads => 1,\n"
        f"  run_dir => {folder}/run, state_dir => {folder}/state }}\n"
        f"plugins => {{ weighted => {{ multi => false, web => {{ {entries} }} }} }}\n"
    )
    (folder / "etc/zones/bench.test").write_text(ZONE + "www 20 DYNA weighted!web\n")
    process = subprocess.Popen(
        ["gdnsd", "-c", str(folder / "etc"), "start"], stdout=subprocess.DEVNULL, stderr=subprocess.PIPE
    )
    os.set_blocking(process.stderr.fileno(), False)  # type: ignore[union-attr]
    return process


def wait_for(port: int, process: subprocess.Popen[bytes]) -> None:
    """Until a server answers on the port."""
    import dns.exception
    import dns.message
    import dns.query

    deadline = time.monotonic() + 10
    while time.monotonic() < deadline:
        assert process.poll() is None, process.stderr.read() if process.stderr else "it ended"
        try:
            dns.query.udp(dns.message.make_query("www.bench.test", "A"), "127.0.0.1", 0.2, port)
            return
        except dns.exception.Timeout, OSError:
            continue  # its time-out is the pause
    raise TimeoutError(f"nothing answers on port {port}")


def write_queries(folder: Path) -> dict[str, Path]:
    """One file a load; random names don't repeat within a run of ordinary speed."""
    weighted, unknown = folder / "weighted.txt", folder / "random.txt"
    weighted.write_text("www.bench.test A\n")
    chance = random.Random(1)
    names = (f"{chance.getrandbits(64):x}.bench.test A" for _ in range(400_000))
    unknown.write_text("\n".join(names) + "\n")
    return {"weighted": weighted, "random names": unknown}


def our_table() -> object:
    """The same weights and addresses as gdnsd's."""
    import msgspec

    from gtm.model.plan import ServiceCluster, ServicePlan

    decided = ServicePlan(
        hosts=("www.bench.test",),
        routes=(route("any", **WEIGHTS),),
        clusters={
            name: ServiceCluster(total=1, healthy=1, public_gateways=(f"{name}-1",)) for name in WEIGHTS
        },
        ttl_s=20,
    )
    clusters = {name: gateways((f"{name}-1", (str(ip_address(text)),))) for name, text in ADDRESSES.items()}
    routing = msgspec.structs.replace(plan(web=decided), clusters=clusters)
    return compile_table([parse_zone(ZONE, "bench.test")], routing)


async def measure(folder: Path, seconds: float, rounds: int) -> dict[tuple[str, str], Samples]:
    """Alternate between the servers, loads and rounds."""
    loads = write_queries(folder)
    port = free_port()
    results: dict[tuple[str, str], Samples] = {}
    listen, registry = [("127.0.0.1", port)], CollectorRegistry()
    async with WorkerPool(listen, 1, folder / "gtm", registry) as pool:
        await pool.publish(our_table())  # type: ignore[arg-type]
        servers = {"gtm": (port, pool.pids()[0])}
        peer: subprocess.Popen[bytes] | None = None
        if shutil.which("gdnsd"):
            peer_port = free_port()
            peer = start_gdnsd(folder / "gdnsd", peer_port)
            wait_for(peer_port, peer)
            servers["gdnsd"] = (peer_port, peer.pid)
        try:
            for _ in range(rounds):
                for load, queries in loads.items():
                    for name, (server_port, pid) in servers.items():
                        before = cpu_seconds(pid)
                        completed, rate, lost = await asyncio.to_thread(
                            run_dnsperf, server_port, queries, seconds
                        )
                        found = results.setdefault((load, name), Samples())
                        found.rates.append(rate)
                        found.cpu_us.append((cpu_seconds(pid) - before) / max(1, completed) * 1e6)
                        found.lost += lost
        finally:
            if peer is not None:
                peer.send_signal(signal.SIGTERM)
                peer.wait(timeout=10)
    return results


def report(results: dict[tuple[str, str], Samples]) -> dict[str, object]:
    """Print the table; return what goes into the JSON."""
    out: dict[str, object] = {}
    print(f"{'load':14} {'server':7} {'queries/s':>10} {'us CPU/query':>13} {'lost':>6}")
    for (load, name), found in results.items():
        rate, cpu = statistics.median(found.rates), statistics.median(found.cpu_us)
        print(f"{load:14} {name:7} {rate:10,.0f} {cpu:13.2f} {found.lost:6}")
        out[f"{load}/{name}"] = {"qps": round(rate), "cpu_us": round(cpu, 2), "lost": found.lost}
    for load, (least, aim) in GOALS.items():
        if (load, "gdnsd") not in results:
            print(f"{load}: gdnsd is not installed, no ratio (skipped)")
            continue
        ours, theirs = results[(load, "gtm")], results[(load, "gdnsd")]
        by_rate = statistics.median(ours.rates) / statistics.median(theirs.rates)
        by_cpu = statistics.median(theirs.cpu_us) / statistics.median(ours.cpu_us)
        print(f"{load}: {by_rate:.2f} x gdnsd by queries/s, {by_cpu:.2f} x by CPU (least {least}, aim {aim})")
        out[f"{load}/ratio"] = {"qps": round(by_rate, 3), "cpu": round(by_cpu, 3)}
    return out


def main() -> int:
    """Entry of the script."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0] if __doc__ else "")
    parser.add_argument("--seconds", type=float, default=4.0)
    parser.add_argument("--rounds", type=int, default=2)
    given = parser.parse_args()
    if not shutil.which("dnsperf"):
        print("dnsperf is not installed: skipped (Debian: apt install dnsperf gdnsd)")
        return 0
    with tempfile.TemporaryDirectory() as folder:
        results = asyncio.run(measure(Path(folder), given.seconds, given.rounds))
    print(f"{os.cpu_count()} cores, Python {sys.version.split()[0]}, dnsperf -q 200 -c 8, medians")
    print(json.dumps(report(results)))
    return 0


if __name__ == "__main__":
    sys.exit(main())
