# SPDX-License-Identifier: Apache-2.0
"""The DNS servers that ours is measured beside, each with one serving thread and the same zone.

Owns their configuration files and processes. A server that isn't installed, or lacks a module, is left out.
"""

import os
import shutil
import signal
import subprocess
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path

import dns.exception
import dns.message
import dns.query
import dns.rcode

NAMES = 10_000
WEIGHTS = {"a": 50, "b": 30, "c": 20}
ADDRESSES = {"a": "192.0.2.1", "b": "192.0.2.2", "c": "192.0.2.3"}
BLOCKS = {f"l{number}": f"10.{number * 16}.0.0/12" for number in range(16)}
"""Client localities of the name `geo`, by network; each has its own address."""

ZONE_HEAD = "$TTL 300\n@ IN SOA ns1 hostmaster 1 7200 1800 259200 30\n@ NS ns1\nns1 A 127.0.0.1\n"


def static_records() -> str:
    """10,000 names of mixed types."""
    lines = []
    for number in range(NAMES):
        name = f"host{number:05}"
        lines.append(f"{name} A 198.51.{number >> 8 & 255}.{number & 255}\n")
        lines.append(f"{name} AAAA 2001:db8::{number:x}\n")
        lines.append(f'{name} TXT "number {number}"\n')
        lines.append(f"{name} MX 10 ns1\n")
    return ZONE_HEAD + "".join(lines)


def geo_address(name: str) -> str:
    """The address that a locality of BLOCKS gets."""
    return f"192.0.2.{100 + int(name[1:])}"


@dataclass(frozen=True, slots=True)
class Peer:
    """A running server. `lacks`: loads that it can't do."""

    port: int
    process: subprocess.Popen[bytes]
    lacks: frozenset[str] = frozenset()

    def stop(self) -> None:
        """End it."""
        self.process.send_signal(signal.SIGTERM)
        try:
            self.process.wait(timeout=10)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait()


def cpu_seconds(pid: int, *, descendants: bool = True) -> float:
    """Return the user and system time of a process and, by default, of its descendants."""
    ticks: dict[int, int] = {}
    children: dict[int, list[int]] = {}
    for stat in Path("/proc").glob("[0-9]*/stat"):
        try:
            fields = stat.read_text().rpartition(")")[2].split()
        except OSError:
            continue
        found = int(stat.parent.name)
        ticks[found] = int(fields[11]) + int(fields[12])
        children.setdefault(int(fields[1]), []).append(found)
    family = [pid]
    for member in family if descendants else ():
        family += children.get(member, [])
    return sum(ticks.get(member, 0) for member in family) / os.sysconf("SC_CLK_TCK")


def start_gdnsd(folder: Path, port: int, records: str = "") -> Peer:
    """gdnsd with the weighted plugin for `www` and geoip networks for `geo`. `records` replaces the static
    records.
    """
    for sub in ("etc/zones", "run", "state"):
        (folder / sub).mkdir(parents=True)
    weighted = ", ".join(f"{name} => [ {ADDRESSES[name]}, {weight} ]" for name, weight in WEIGHTS.items())
    centers = ", ".join(BLOCKS)
    nets = ", ".join(f"{net} => [ {name} ]" for name, net in BLOCKS.items())
    centers_map = ", ".join(f"{name} => {geo_address(name)}" for name in BLOCKS)
    (folder / "etc/config").write_text(
        f"options => {{ listen => 127.0.0.1, dns_port => {port}, udp_threads => 1, tcp_threads => 1,\n"
        f"  run_dir => {folder}/run, state_dir => {folder}/state }}\n"
        f"plugins => {{ weighted => {{ multi => false, web => {{ {weighted} }} }},\n"
        f" geoip => {{ maps => {{ m => {{ datacenters => [ {centers} ], nets => {{ {nets} }} }} }},\n"
        f"  resources => {{ geo => {{ map => m, service_types => [ up ],\n"
        f"   dcmap => {{ {centers_map} }} }} }} }} }}\n"
    )
    zone = (records or static_records()) + "www 20 DYNA weighted!web\ngeo 20 DYNA geoip!geo\n"
    (folder / "etc/zones/bench.test").write_text(zone)
    return Peer(port, start_process(folder, ["gdnsd", "-c", str(folder / "etc"), "start"]))


def start_knot(folder: Path, port: int, rate_limit: int = 0) -> Peer:
    """Knot with the geoip module, weighted for `www` and by network for `geo`. With `rate_limit`, it
    truncates every response above that rate.
    """
    folder.mkdir(parents=True)
    rrl = f"mod-rrl:\n  - id: all\n    rate-limit: {rate_limit}\n    slip: 1\n" if rate_limit else ""
    modules = "[mod-cookies, mod-rrl/all]" if rate_limit else "mod-cookies"
    (folder / "weighted.conf").write_text(
        "www.bench.test:\n"
        + "".join(f"  - weight: {weight}\n    A: {ADDRESSES[name]}\n" for name, weight in WEIGHTS.items())
    )
    (folder / "geo.conf").write_text(
        "geo.bench.test:\n"
        + "".join(f"  - net: {net}\n    A: {geo_address(name)}\n" for name, net in BLOCKS.items())
    )
    (folder / "bench.test.zone").write_text(static_records() + "www 20 A 192.0.2.1\ngeo 20 A 192.0.2.100\n")
    (folder / "knot.conf").write_text(
        f"server:\n    listen: 127.0.0.1@{port}\n    udp-workers: 1\n    tcp-workers: 1\n"
        f"    background-workers: 1\n    rundir: {folder}\n    edns-client-subnet: on\n"
        f"database:\n    storage: {folder}\n"
        f"mod-geoip:\n  - id: weighted\n    config-file: {folder}/weighted.conf\n    mode: weighted\n"
        "    ttl: 20\n"
        f"  - id: geo\n    config-file: {folder}/geo.conf\n    mode: subnet\n    ttl: 20\n"
        f"{rrl}template:\n  - id: default\n    global-module: {modules}\n"
        f"zone:\n  - domain: bench.test\n    file: {folder}/bench.test.zone\n    zonefile-sync: -1\n"
        "    journal-content: none\n    module: [mod-geoip/weighted, mod-geoip/geo]\n"
    )
    return Peer(port, start_process(folder, ["knotd", "-c", str(folder / "knot.conf")]))


def start_nsd(folder: Path, port: int) -> Peer:
    """NSD, static: it has no weights and no client localities."""
    folder.mkdir(parents=True)
    zone = static_records() + "".join(f"www 20 A {address}\n" for address in ADDRESSES.values())
    (folder / "bench.test.zone").write_text(zone + "geo 20 A 192.0.2.100\n")
    (folder / "nsd.conf").write_text(
        f'server:\n ip-address: 127.0.0.1\n port: {port}\n server-count: 1\n username: ""\n'
        f' zonesdir: "{folder}"\n database: ""\n zonelistfile: "{folder}/zone.list"\n'
        f' xfrdfile: "{folder}/xfrd.state"\n pidfile: "{folder}/nsd.pid"\n logfile: "{folder}/log"\n'
        " rrl-ratelimit: 0\n answer-cookie: yes\n tcp-count: 200\n"
        "remote-control:\n control-enable: no\n"
        'zone:\n name: bench.test\n zonefile: bench.test.zone\n'
    )  # fmt: skip
    lacks = frozenset(("client subnets",))
    return Peer(port, start_process(folder, ["nsd", "-d", "-c", str(folder / "nsd.conf")]), lacks)


STARTS: Mapping[str, Callable[[Path, int], Peer]] = {
    "gdnsd": start_gdnsd,
    "knotd": start_knot,
    "nsd": start_nsd,
}


def start_process(folder: Path, command: list[str]) -> subprocess.Popen[bytes]:
    """Start a peer in its own session, like gtm's workers. Linux's autogroup scheduling divides the CPU by
    session, so a peer in dnsperf's session would get less of a busy machine than gtm.
    """
    with (folder / "output").open("wb") as output:
        return subprocess.Popen(command, stdout=output, stderr=subprocess.STDOUT, start_new_session=True)


def answers(port: int, within_s: float = 10.0) -> bool:
    """Whether the zone is served on the port, waiting for it."""
    deadline = time.monotonic() + within_s
    while time.monotonic() < deadline:
        try:
            reply = dns.query.udp(dns.message.make_query("www.bench.test", "A"), "127.0.0.1", 0.2, port)
            if reply.answer:
                return True
        except dns.exception.Timeout, OSError:
            continue  # its time-out is the pause
    return False


def start_peers(
    folder: Path, ports: list[int], starts: Mapping[str, Callable[[Path, int], Peer]] = STARTS
) -> dict[str, Peer]:
    """Every peer that is installed and answers; says which are left out and why."""
    found = {}
    for (name, start), port in zip(starts.items(), ports, strict=True):
        if shutil.which(name) is None:
            print(f"{name}: not installed, left out (Debian: apt install {name.removesuffix('d')})")
            continue
        peer = start(folder / name, port)
        if answers(port):
            found[name] = peer
            continue
        peer.stop()
        print(f"{name}: left out, it didn't answer: {(folder / name / 'output').read_text()[-300:]}")
    return found
