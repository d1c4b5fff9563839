# SPDX-License-Identifier: Apache-2.0
"""Measures the gateways' CPU time for PostgreSQL traffic, beside HAProxy and a bare Envoy TCP proxy.

    python -m tests.benchmarks.database [traffic] [idle]

All proxies have one thread and take turns at the same pgbench run. A ratio is the median over the rounds.
A remote caller passes two gateways with mutual TLS, whose times are added. Its controls are still one hop.
"""

import asyncio
import json
import sys
import tempfile
import time
from pathlib import Path
from statistics import median
from typing import NamedTuple

import yaml

from gtm.model.ids import ServiceKey
from gtm.model.single_active import ActiveRecord
from gtm.runtime.telemetry.log import configure_logging
from gtm.store import keys
from gtm.store.codec import encode
from gtm.store.protocol import Put
from tests.integration.agent.two_clusters import DB, two_clusters
from tests.support.envoy import Envoy, eventually, write_file
from tests.support.gateway_world import service_document
from tests.support.ports import free_port
from tests.support.postgres import running_postgres

_ROUNDS, _CLIENTS, _STATS_INTERVAL_S = 5, 8, 5
MODES = ("leader", "healthCheck")
ADDRESSES = {"eu": "127.0.2.1", "us": "127.0.2.2"}
_WORKLOADS = {
    "query": ("select 1", 500, ()),
    "first_query": ("select 1", 1, ()),
    "bulk": ("select repeat('x', 1000) from generate_series(1, 1000)", 10, ()),
    "connect": ("select 1", 10, ("--connect",)),
}
"""The statement, the transactions of each client, and further options of pgbench."""
_HAPROXY = """
global
    maxconn 100
    nbthread 1
listen database
    bind 127.0.0.1:{port}
    timeout connect 4s
    timeout client 30m
    timeout server 30m
    server eu {server.address}:{server.port}
"""


class Proxy(NamedTuple):
    address: str
    port: int
    pids: tuple[int, ...]

    def cpu_s(self):
        """The scheduler counts nanoseconds, where /proc/PID/stat has only ticks."""
        files = (file for pid in self.pids for file in Path(f"/proc/{pid}/task").glob("*/schedstat"))
        return sum(int(file.read_text().split()[0]) for file in files) / 1e9


async def start_haproxy(fleet, server):
    port = free_port()
    config = write_file(fleet.directory / "haproxy.cfg", _HAPROXY.format(port=port, server=server))
    process = await asyncio.create_subprocess_exec("haproxy", "-q", "-db", "-f", config)
    fleet.stack.push_async_callback(process.wait)
    fleet.stack.callback(process.kill)
    return Proxy("127.0.0.1", port, (process.pid,))


async def start_bare_envoy(fleet, server):
    def address(host, port):
        return {"address": {"socket_address": {"address": host, "port_value": port}}}

    port, admin_port = free_port(), free_port()
    proxy_type = "type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy"
    proxy = {"name": "tcp", "typed_config": {"@type": proxy_type, "stat_prefix": "db", "cluster": "db"}}
    listener = {"name": "db", **address("127.0.0.1", port), "filter_chains": [{"filters": [proxy]}]}
    endpoints = [{"lb_endpoints": [{"endpoint": address(server.address, server.port)}]}]
    cluster = {"name": "db", "load_assignment": {"cluster_name": "db", "endpoints": endpoints}}
    bootstrap = {
        "admin": address("127.0.0.1", admin_port),
        "static_resources": {"listeners": [listener], "clusters": [cluster]},
    }
    envoy = await Envoy.start(fleet.directory / "bare", json.dumps(bootstrap), f"127.0.0.1:{admin_port}")
    fleet.stack.push_async_callback(envoy.kill)
    await envoy.wait_listening("db")
    return Proxy("127.0.0.1", port, (envoy.pid,))


async def serve_databases(fleet, server, mode, ports):
    """Make eu the active cluster of these services. The check fails at us, where no server listens."""
    check = {"protocol": "TCP", "interval": "3s", "timeout": "3s", "rise": 1}
    for site in (fleet.eu, fleet.us):
        endpoints = [{"address": ADDRESSES[site.name], "port": server.port}]
        export = {"namespace": "shop", "protocol": "TCP", "endpoints": endpoints, "health_check": check}
        services = [export | {"name": key.name, "port": port} for key, port in ports.items()]
        written = write_file(site.directory / "services.new", json.dumps({"services": services}))
        written.rename(site.directory / "services.yaml")
    record = ActiveRecord(cluster="eu", change_id=f"{mode}-{len(ports)}")
    puts = []
    for key, port in ports.items():
        spec = {
            "ports": [{"name": "tcp", "port": port, "protocol": "TCP"}],
            "routing": {"singleActive": mode},
        }
        document = service_document(str(key), request=None, spec=spec)
        puts += [Put(keys.document(document.key), encode(document)), Put(keys.active(key), encode(record))]
    for start in range(0, len(puts), 100):
        await fleet.manager.store.commit((), puts[start : start + 100])

    def has_confirmed(key, site):
        report = fleet.manager.world.services.get(key, {}).get(site)
        gate = report and report.gate
        return gate and (gate.change_id, gate.is_open, gate.unconfirmed) == (
            record.change_id,
            site == "eu",
            (),
        )

    await eventually(lambda: all(has_confirmed(key, site) for key in ports for site in ADDRESSES), "eu opens")


async def is_serving(server, proxy):
    command = f"psql -XAtc 'select 1' -h {proxy.address} -p {proxy.port} || true"
    return await server.run("sh", "-c", command) == "1"


async def wait_until_serving(server, proxy):
    await eventually(lambda: is_serving(server, proxy), f"{proxy} reaches the database")


async def run_pgbench(server, proxy, workload):
    """Return the number of transactions."""
    statement, count, options = _WORKLOADS[workload]
    script = server.data_dir.parent / "script.sql"
    script.write_text(statement)
    load = (f"--file={script}", f"--client={_CLIENTS}", f"--transactions={count}", *options)
    await server.run("pgbench", "--no-vacuum", f"--host={proxy.address}", f"--port={proxy.port}", *load)
    return _CLIENTS * count


async def microseconds_per_transaction(server, proxy, workload):
    before_s = proxy.cpu_s()
    transactions = await run_pgbench(server, proxy, workload)
    return (proxy.cpu_s() - before_s) / transactions * 1e6


async def compare(server, proxies, mode, workload):
    rounds = []
    for number in range(_ROUNDS):
        order = sorted(proxies, reverse=number % 2 == 1)
        rounds.append(
            {name: await microseconds_per_transaction(server, proxies[name], workload) for name in order}
        )
    costs = ", ".join(f"{name} {median(times[name] for times in rounds):.0f}" for name in proxies)
    print(f"{mode}, {workload}: microseconds for each transaction: {costs}", flush=True)
    pairs = {"": ("local", "HAProxy"), "_envoy": ("local", "Envoy"), "_remote": ("remote", "HAProxy")}
    return {
        f"{mode}_{workload}{suffix}": median(times[own] / times[control] for times in rounds)
        for suffix, (own, control) in pairs.items()
    }


async def traffic(fleet, server):
    proxies = {
        "HAProxy": await start_haproxy(fleet, server),
        "Envoy": await start_bare_envoy(fleet, server),
        "local": Proxy(fleet.eu.address, fleet.db_port, (fleet.eu.envoy.pid,)),
        "remote": Proxy(fleet.us.address, fleet.db_port, (fleet.us.envoy.pid, fleet.eu.envoy.pid)),
    }
    results = {}
    for mode in MODES:
        await serve_databases(fleet, server, mode, {DB: fleet.db_port})
        for proxy in proxies.values():
            await wait_until_serving(server, proxy)
        for workload in ("query", "bulk", "connect"):
            results |= await compare(server, proxies, mode, workload)
    return results


async def cores_in_use(proxy):
    started_at, before_s = time.monotonic(), proxy.cpu_s()
    await asyncio.sleep(started_at + _STATS_INTERVAL_S - time.monotonic())
    return (proxy.cpu_s() - before_s) / (time.monotonic() - started_at)


async def idle(fleet, server):
    results, ports = {}, {DB: fleet.db_port}
    gateway = Proxy(fleet.eu.address, fleet.db_port, (fleet.eu.envoy.pid,))
    for count in (10, 100):
        ports |= {ServiceKey("shop", f"db-{number}"): free_port() for number in range(len(ports), count)}
        for mode in MODES:
            await serve_databases(fleet, server, mode, ports)
            await wait_until_serving(server, gateway._replace(port=list(ports.values())[-1]))
            cores = median([await cores_in_use(gateway) for _ in range(3)])
            results[f"{mode}_idle_{count}"] = cores
            print(f"{mode}, {count} idle services: {cores:.3f} cores", flush=True)
    return results


async def measure(directory, parts):
    results = {}
    async with running_postgres(ADDRESSES["eu"], free_port()) as server, two_clusters(directory) as fleet:
        for part in (traffic, idle):
            if not parts or part.__name__ in parts:
                results |= await part(fleet, server)
    return results


def ratios(parts=()):
    configure_logging("error")
    with tempfile.TemporaryDirectory(prefix="gtm-database-") as directory:
        return asyncio.run(measure(Path(directory), parts))


if __name__ == "__main__":
    print(yaml.safe_dump({name: round(ratio, 2) for name, ratio in ratios(sys.argv[1:]).items()}))
