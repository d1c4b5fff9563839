# SPDX-License-Identifier: Apache-2.0
"""The Kubernetes source with 5,000 Services and 50,000 endpoints, against a real API server.

Prints how long a fresh source takes to know them all, its memory and idle processor time, and how long a
turned endpoint takes from the write to the API server to what the source tells.
"""

import asyncio
import resource
import statistics
import time
from collections.abc import Callable

import msgspec
from prometheus_client import CollectorRegistry

from gtm.kubernetes.client import MERGE, KubernetesApi
from gtm.model.ids import ServiceKey
from gtm.store.etcd.channel import EtcdClientConfig
from gtm.store.etcd.store import EtcdStore
from gtm.store.protocol import Put
from gtm_agent.services import DiscoveredServices
from gtm_agent.sources.kubernetes.source import KubernetesSource
from tests.support.etcd import EtcdCluster
from tests.support.kubernetes import ControlPlane

SERVICES, ENDPOINTS, FLIPS, IDLE_S, AT_ONCE = 5000, 10, 200, 10.0, 50
SLICES = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices"


def endpoints(number: int, *, ready: bool = True) -> list[dict[str, object]]:
    return [
        {
            "addresses": [f"10.{number // 250}.{number % 250}.{host + 1}"],
            "conditions": {"ready": ready or host > 0},
            "zone": "abc"[host % 3],
        }
        for host in range(ENDPOINTS)
    ]


def stored(kind: str, version: str, name: str, labels: dict[str, str], **more: object) -> bytes:
    metadata = {"namespace": "default", "name": name, "uid": name, "labels": labels}
    metadata["creationTimestamp"] = "2026-01-01T00:00:00Z"
    return msgspec.json.encode({"apiVersion": version, "kind": kind, "metadata": metadata} | more)


async def idle_cores(cpu_s: Callable[[], float]) -> float:
    """Return the cores that a process uses while nothing changes. `cpu_s` reads its CPU time."""
    before = cpu_s()
    await asyncio.sleep(IDLE_S)
    return (cpu_s() - before) / IDLE_S


async def fill(etcd: EtcdCluster, cluster: str) -> None:
    """All objects as an API server would have stored them; to make them through one takes minutes."""
    options = EtcdClientConfig(etcd.endpoints, prefix=f"/kubernetes/{cluster}/")
    store = EtcdStore(options, CollectorRegistry())
    for first in range(0, SERVICES, AT_ONCE):
        puts = []
        for number in range(first, first + AT_ONCE):
            name = f"s{number}"
            ports = [{"port": 80, "protocol": "TCP", "targetPort": 8080}]
            service = stored("Service", "v1", name, {"gtm.internal/export": "true"}, spec={"ports": ports})
            part = stored(
                "EndpointSlice",
                "discovery.k8s.io/v1",
                name,
                {"kubernetes.io/service-name": name},
                addressType="IPv4",
                ports=[{"name": "", "port": 8080, "protocol": "TCP"}],
                endpoints=endpoints(number),
            )
            puts += [Put(f"services/specs/default/{name}", service)]
            puts += [Put(f"endpointslices/default/{name}", part)]
        await store.commit((), puts)
    await store.close()


async def measure(api: KubernetesApi) -> None:
    before = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024
    told: asyncio.Queue[DiscoveredServices] = asyncio.Queue()
    began = time.monotonic()
    running = asyncio.create_task(KubernetesSource(api, CollectorRegistry()).run(told.put_nowait))
    services = await told.get()
    took = time.monotonic() - began
    count = sum(len(service.endpoints) for service in services.values())
    peak = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024
    print(f"{len(services)} services, {count} endpoints known after {took:.1f} s")
    print(f"memory: {peak:.0f} MiB at most, {before:.0f} MiB before")
    print(f"idle: {await idle_cores(time.process_time):.3f} of a core")
    times = []
    for flip in range(FLIPS):
        key, ready = ServiceKey("default", f"s{flip // 2}"), bool(flip % 2)
        began = time.monotonic()
        await api.send(
            "PATCH",
            f"{SLICES}/{key.name}",
            dict,
            {"endpoints": endpoints(flip // 2, ready=ready)},
            content_type=MERGE,
        )
        while (await told.get())[key].endpoints[0].ready is not ready:
            pass
        times.append((time.monotonic() - began) * 1000)
    print(
        f"flip: {statistics.median(times):.0f} ms median, {statistics.quantiles(times, n=100)[98]:.0f} ms p99"
    )
    running.cancel()
    await asyncio.gather(running, return_exceptions=True)


async def main() -> None:
    async with EtcdCluster() as etcd:
        await fill(etcd, "bench")
        async with ControlPlane("bench", etcd.endpoints) as plane:
            api = KubernetesApi(plane.kubeconfig())
            try:
                await measure(api)
            finally:
                await api.close()


if __name__ == "__main__":
    asyncio.run(main())
