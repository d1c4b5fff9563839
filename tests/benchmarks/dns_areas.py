# SPDX-License-Identifier: Apache-2.0
"""Steered answers by built-in area beside gdnsd's geoip plugin, for random client subnets.

    python -m tests.benchmarks.dns_areas [--seconds 2] [--rounds 9]

Both servers have one serving thread, the same full-size city file and the same five sites. Each query has one
of 300,000 random /24 subnets. Before the runs, a sample of gtm's answers and scopes is checked.
"""

import argparse
import asyncio
import os
import random
import struct
import sys
import tempfile
from bisect import bisect_right
from contextlib import AsyncExitStack
from ipaddress import IPv4Address, IPv4Network
from pathlib import Path

import dns.message
import dns.query
from prometheus_client import CollectorRegistry

from gtm.dns.answer_table.table import AnswerTable
from gtm.dns.geo.maxmind import GeographyCache
from gtm.dns.supervisor.standalone import WorkerPool
from gtm.dns.table import compile_table
from gtm.dns.zone import parse_zone
from gtm.model.document import ClientMap, GlobalService
from gtm.model.persistent_map import Map
from gtm.model.plan import RoutingPlan, Source, SourceKind
from gtm.model.world import World
from gtm.routing.compute import compute_plan
from tests.benchmarks.dns_peers import Samples, message, report, require_programs
from tests.benchmarks.dns_servers import ZONE_HEAD, Peer, answers, start_process
from tests.benchmarks.geoip_files import city_file, nested_city_file
from tests.support.ports import free_port

SITES = {
    "eu-central-1": ("192.0.2.1", 50.1, 8.7),
    "us-east-1": ("192.0.2.2", 39.0, -77.5),
    "us-west-2": ("192.0.2.3", 45.8, -119.7),
    "ap-southeast-1": ("192.0.2.4", 1.3, 103.8),
    "sa-east-1": ("192.0.2.5", -23.5, -46.6),
}


def plan_and_table() -> tuple[RoutingPlan, AnswerTable]:
    targets = [{"cluster": name, "address": site[0]} for name, site in SITES.items()]
    service = GlobalService.model_validate(
        {
            "metadata": {"namespace": "bench", "name": "www"},
            "spec": {"hosts": ["www.bench.test"], "targets": targets},
        }
    )
    areas = ClientMap.model_validate({"metadata": {"name": "default"}, "spec": {"maxmind": str(city_file())}})
    world = World(documents=Map({service.key: service, areas.key: areas}))
    plan, spec, zones = compute_plan(world)[0], world.client_map().spec, [parse_zone(ZONE_HEAD, "bench.test")]
    return plan, compile_table(zones, plan, spec, geography=GeographyCache().read(spec))


def start_gdnsd(directory: Path, port: int) -> Peer:
    for name in ("etc/zones", "run", "state"):
        (directory / name).mkdir(parents=True)
    positions = ", ".join(f"{name} => [ {north}, {east} ]" for name, (_, north, east) in SITES.items())
    addresses = ", ".join(f"{name} => {site[0]}" for name, site in SITES.items())
    (directory / "etc/config").write_text(
        f"options => {{ listen => 127.0.0.1, dns_port => {port}, udp_threads => 1, tcp_threads => 1,\n"
        f"  run_dir => {directory}/run, state_dir => {directory}/state }}\n"
        f"plugins => {{ geoip => {{ maps => {{ m => {{ geoip2_db => {nested_city_file()},\n"
        f"  datacenters => [ {', '.join(SITES)} ], auto_dc_coords => {{ {positions} }} }} }},\n"
        f"  resources => {{ www => {{ map => m, service_types => [ up ], dcmap => {{ {addresses} }} }} }}\n"
        "} }\n"
    )
    (directory / "etc/zones/bench.test").write_text(ZONE_HEAD + "www 20 DYNA geoip!www\n")
    return Peer(port, start_process(directory, ["gdnsd", "-c", str(directory / "etc"), "start"]))


def subnet_query(address: int) -> bytes:
    return message("www", options=struct.pack("!HHHBB", 8, 7, 1, 24, 0) + address.to_bytes(4)[:3])


def check_answers(port: int, plan: RoutingPlan, table: AnswerTable, addresses: list[int]) -> None:
    """Check that each answer is its area's, and that its scope is the widest prefix within that area."""
    private = table.localities.by_resolver.clip(0xFFFF << 32, 1 << 48)
    starts = sorted({*table.localities.v4.starts, *(start & 0xFFFFFFFF for start, _, _ in private), 1 << 32})
    for address in addresses:
        reply = dns.query.udp(dns.message.from_wire(subnet_query(address)[2:]), "127.0.0.1", 10, port)
        route = plan.services["bench/www"].route(
            Source(SourceKind.CLIENTS, table.locate(IPv4Address(address)))
        )
        assert reply.answer[0][0].address in {SITES[name][0] for name in route.weights}
        index = bisect_right(starts, address)
        scope = IPv4Network((address, reply.options[0].scopelen), strict=False)
        fits = [
            starts[index - 1] <= int(network[0]) and int(network[-1]) < starts[index]
            for network in (scope, scope.supernet())
        ]
        assert fits == [True, False], scope


async def measure(directory: Path, seconds: float, rounds: int) -> dict[str, Samples]:
    os.chmod(directory, 0o755)  # gdnsd may drop its privileges
    addresses = [block << 8 for block in random.Random(1).sample(range(1 << 16, 224 << 16), 300_000)]
    file, port, (plan, table) = directory / "queries.bin", free_port(), plan_and_table()
    file.write_bytes(b"".join(map(subnet_query, addresses)))
    async with AsyncExitStack() as stack:
        pool = WorkerPool([("127.0.0.1", port)], 1, directory / "gtm", CollectorRegistry())
        await stack.enter_async_context(pool)
        await pool.publish(table)
        gdnsd = await asyncio.to_thread(start_gdnsd, directory / "gdnsd", free_port())
        stack.callback(gdnsd.stop)
        if not await asyncio.to_thread(answers, gdnsd.port, 60):
            raise RuntimeError(f"gdnsd did not start: {(directory / 'gdnsd/output').read_text()[-300:]}")
        await asyncio.to_thread(check_answers, port, plan, table, addresses[:2000])
        servers = {"gtm": (port, pool.pids()[0]), "gdnsd": (gdnsd.port, gdnsd.process.pid)}
        results = {name: Samples() for name in servers}
        for _ in range(rounds):
            for name, samples in results.items():
                await samples.add_run(*servers[name], file, seconds)
        return results


def ratios(seconds: float = 2.0, rounds: int = 9) -> dict[str, float]:
    """Return gtm's rate and CPU per query, each divided by gdnsd's."""
    require_programs("dnsperf", "gdnsd")
    with tempfile.TemporaryDirectory() as directory:
        results = asyncio.run(measure(Path(directory), seconds, rounds))
    report({("areas", name): samples for name, samples in results.items()})
    rate, cpu = results["gtm"].ratios_to(results["gdnsd"])
    return {"dns_areas": rate, "dns_areas_cpu": cpu}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0] if __doc__ else "")
    parser.add_argument("--seconds", type=float, default=2.0)
    parser.add_argument("--rounds", type=int, default=9)
    given = parser.parse_args()
    ratios(given.seconds, given.rounds)
    return 0


if __name__ == "__main__":
    sys.exit(main())
