# SPDX-License-Identifier: Apache-2.0
"""The time from a killed cluster to the last changed DNS answer, with 30 and with 3,000 services.

    python -m tests.benchmarks.many_services [--services 30 3000]

Each size gets a whole lab without its load. Every service runs in all three clusters, with two endpoints, and
fails over from eu to us to ap. The first fault kills eu's agent and gateways. These then restart, and ten
seconds into eu's ramp the second fault kills those of us.
Each time ends when neither DNS node names the killed cluster.
"""

import argparse
import asyncio
import json
import os
import socket
import sys
import tempfile
import time
from contextlib import suppress
from pathlib import Path

import dns.message
import yaml

from gtm.lab.lab import Lab
from gtm.lab.readiness import is_cluster_serving
from gtm.lab.setup.manifests import render_services
from gtm.lab.topology import DNS_ORIGIN
from gtm.model.document_base import API_VERSION
from tests.benchmarks.dns_servers import cpu_seconds
from tests.benchmarks.latency import name_of, settled
from tests.support.waiting import until_answered

CLUSTERS = ("eu", "us", "ap")
SIZES = (30, 3000)
DEADLINE_S = 400
RAMP_BEFORE_FAULT_S = 10
QUIET_S = 5


class UnloadedLab(Lab):
    async def start_load(self):
        """The lab's usual load would compete for the CPU."""


async def add_services(lab, count):
    routing = {"strategy": "failover", "order": CLUSTERS, "ramp": {"step": "5%", "every": "10s"}}
    resources = (
        {
            "apiVersion": API_VERSION,
            "kind": "GlobalService",
            "metadata": {"namespace": "shop", "name": name},
            "spec": {
                "hosts": [f"{name}.{DNS_ORIGIN}"],
                "ports": [{"name": "http", "port": 80}],
                "routing": routing,
            },
        }
        for name in map(name_of, range(count))
    )
    async with lab.client() as api:
        await api.post(
            "documents", {"text": "\n---\n".join(map(json.dumps, resources)), "reason": "benchmark"}
        )
    for cluster in lab.topology.clusters:
        backend = cluster.backends[0]
        endpoints = [
            {"address": each, "port": backend.port, "zone": backend.zone} for each in backend.addresses
        ]
        services = yaml.safe_load(render_services(cluster))["services"]
        services += [
            {"namespace": "shop", "name": name, "port": 80, "endpoints": endpoints[:2]}
            for name in map(name_of, range(count))
        ]
        path = lab.paths.services(cluster.name)
        path.with_suffix(".new").write_text(json.dumps({"services": services}))
        path.with_suffix(".new").replace(path)


async def until_served(lab, count):
    """Wait until every cluster serves every service, and the fleet has settled."""

    async def is_served():
        if not await settled(api):
            return False
        plan = await api.get("plan")
        if plan["next_change_at"] is not None:
            return False
        plans = plan["services"]
        clusters = (plans.get(f"shop/{name_of(number)}", {}).get("clusters", {}) for number in range(count))
        return all(is_cluster_serving(each.get(name)) for each in clusters for name in CLUSTERS)

    async with lab.client() as api:
        await until_answered(is_served, DEADLINE_S, 3)


def last_change(lab, server, queries, is_expected):
    """Ask for one name after the other until `is_expected` holds for the clusters in its answer.

    Return the time at which the last wait ended. The queries after it only confirm the change.
    """
    records = {
        b"\0\4" + socket.inet_aton(gateway.address): cluster.name
        for cluster in lab.topology.clusters
        for gateway in cluster.gateways
    }
    host, port = server.rsplit(":", 1)
    changed_at = time.monotonic()
    deadline = changed_at + DEADLINE_S
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as client:
        client.settimeout(0.5)
        client.connect((host, int(port)))

        def has_changed(query):
            with suppress(TimeoutError):
                client.send(query)
                while (response := client.recv(1232))[12 : len(query)] != query[12:]:
                    pass  # a late response to an earlier query
                clusters = {name for record, name in records.items() if record in response}
                return bool(clusters) and is_expected(clusters)
            return False

        for query in queries:
            while not has_changed(query):
                if time.monotonic() > deadline:
                    raise TimeoutError(f"{server} did not give the expected answer within {DEADLINE_S} s")
                time.sleep(0.02)
                changed_at = time.monotonic()
    return changed_at


async def until_all_answer(lab, queries, is_expected):
    servers = (node.dns_address for node in lab.topology.dns_nodes)
    waits = (asyncio.to_thread(last_change, lab, server, queries, is_expected) for server in servers)
    return max(await asyncio.gather(*waits))


def processes_of(lab, cluster):
    return [f"agent-{cluster}", *(gateway.name for gateway in lab.topology.cluster(cluster).gateways)]


async def lose(lab, cluster, queries):
    """Kill a cluster. Return the seconds until it has left DNS, and a DNS node's CPU time in those."""
    node = lab.processes.pid(lab.topology.dns_nodes[0].name)
    cpu_s, started = cpu_seconds(node), time.monotonic()
    await lab.processes.kill(*processes_of(lab, cluster))
    # A ramp alternates between two clusters, so a single answer without this one proves little.
    ended = await until_all_answer(lab, queries * 3, lambda clusters: cluster not in clusters)
    return round(ended - started, 2), round(cpu_seconds(node) - cpu_s, 2)


async def measure(count):
    began, result = time.monotonic(), {"services": count}

    def progress(text):
        print(f"  {time.monotonic() - began:3.0f} s: {text}", file=sys.stderr, flush=True)

    hosts = (f"{name_of(number)}.{DNS_ORIGIN}" for number in range(count))
    queries = [dns.message.make_query(host, "A").to_wire() for host in hosts]
    with tempfile.TemporaryDirectory() as directory:
        async with UnloadedLab(Path(directory) / "lab", progress) as lab:
            progress(f"adding {count} services")
            await add_services(lab, count)
            await until_served(lab, count)
            await until_all_answer(lab, queries, {"eu"}.__eq__)
            await asyncio.sleep(QUIET_S)
            progress("killing eu")
            result["lost_s"], result["lost_cpu_s"] = await lose(lab, "eu", queries)
            progress(f"eu left DNS after {result['lost_s']} s, and {result['lost_cpu_s']} s of CPU time")
            await asyncio.sleep(QUIET_S)
            for name in processes_of(lab, "eu"):
                await lab.processes.restart(name)
            await until_all_answer(lab, queries[-1:], lambda clusters: "eu" in clusters)
            progress("eu has begun to return")
            await asyncio.sleep(RAMP_BEFORE_FAULT_S)
            await until_all_answer(
                lab, queries[-1:], lambda clusters: "us" in clusters
            )  # eu is still ramping
            progress("killing us while eu returns")
            result["returning_s"], result["returning_cpu_s"] = await lose(lab, "us", queries)
    print(json.dumps(result | {"load": round(os.getloadavg()[0], 1)}), flush=True)
    return result


def ratios():
    few, many = (asyncio.run(measure(count)) for count in SIZES)
    return {f"services_{row}": many[f"{row}_s"] / few[f"{row}_s"] for row in ("lost", "returning")}


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--services", type=int, nargs="+", default=SIZES)
    for size in parser.parse_args().services:
        asyncio.run(measure(size))
