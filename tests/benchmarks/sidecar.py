# SPDX-License-Identifier: Apache-2.0
"""Measures an injected sidecar's latency and memory: `python -m tests.benchmarks.sidecar`, as root."""

import asyncio
import re
import statistics
import tempfile
import time
from dataclasses import replace
from pathlib import Path

import aiohttp

from gtm.xds.snapshot import build_snapshot
from tests.integration.gateways.injected_cluster import CLUSTER_IPV4, EXCLUDED_PORT, WEB, injected_cluster
from tests.support.envoy import Backend, eventually
from tests.support.gateway_world import service_document
from tests.support.pki import cluster_trust_domain, make_pki

_WARM_UP, _REQUESTS = 200, 3000
_PASSTHROUGH_PORT = 7001
_PATHS = {
    "direct": EXCLUDED_PORT,
    "passed through two sidecars": _PASSTHROUGH_PORT,
    "two sidecars and a gateway": 80,
}
_CLUSTERS = ["eu", *(f"cluster-{number}" for number in range(1, 50))]


async def measure_latency(cluster):
    """Alternate between the paths, so that other load on the machine affects all of them alike."""
    server = cluster.pods["web"]
    with server.network():
        backends = [
            await Backend("web").start(server.ipv4, port) for port in (EXCLUDED_PORT, _PASSTHROUGH_PORT)
        ]
    samples_ms = {path: [] for path in _PATHS}
    with cluster.pods["orders"].network():
        async with aiohttp.ClientSession(raise_for_status=True) as session:
            for _ in range(_WARM_UP + _REQUESTS):
                for path, port in _PATHS.items():
                    started = time.perf_counter()
                    async with session.get(f"http://{CLUSTER_IPV4}:{port}") as response:
                        await response.read()
                    samples_ms[path].append((time.perf_counter() - started) * 1000)
    for path, samples in samples_ms.items():
        percentiles = statistics.quantiles(samples[_WARM_UP:], n=100)
        print(f"{path}: p50 {percentiles[49]:.2f} ms, p99 {percentiles[98]:.2f} ms")
    for backend in backends:
        await backend.close()


async def measure_memory(cluster, cluster_count, service_count):
    """Start a new sidecar in a fleet whose clusters all export every service."""
    names, fleet = tuple(_CLUSTERS[:cluster_count]), cluster.mesh.fleet
    others = [service_document(f"other/service-{number}") for number in range(1, service_count)]
    services = (*fleet.services, *others)
    fleet = replace(
        fleet,
        domains={name: cluster_trust_domain(name) for name in names},
        services=services,
        exports={str(service.service): names for service in services},
    )
    await cluster.sidecars["orders"].kill()
    cluster.assignment = build_snapshot(fleet.world(), fleet.plan(), "eu")
    cluster.services = [WEB] + [
        replace(WEB, key=service.service, intercepted_cluster_ips=(f"10.97.{index // 256}.{index % 256}",))
        for index, service in enumerate(others)
    ]

    async def is_published():
        return len(await cluster.sidecars["catalog"].counters("other/service.*config_reload$")) == len(others)

    await eventually(is_published, "the routes of the new services")
    await cluster.start_sidecar("orders")
    await cluster.wait_until_meshed()
    status = await asyncio.to_thread(Path(f"/proc/{cluster.sidecars['orders'].pid}/status").read_text)
    resident, private = (
        int(re.search(rf"{field}:\s+(\d+)", status)[1]) / 1024 for field in ("VmRSS", "RssAnon")
    )
    print(
        f"{cluster_count} clusters, {service_count} services: {resident:.0f} MiB, {private:.0f} MiB private"
    )


async def main(directory):
    async with injected_cluster(directory, make_pki(directory / "pki", _CLUSTERS)) as cluster:
        await measure_latency(cluster)
        for cluster_count, service_count in ((2, 1), (2, 100), (50, 100), (2, 1000)):
            await measure_memory(cluster, cluster_count, service_count)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        asyncio.run(main(Path(temporary)))
