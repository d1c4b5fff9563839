# SPDX-License-Identifier: Apache-2.0
"""The node of a cluster in a test, as far as callers in its pods notice: kubelet, kube-proxy and DNS.

Pods of Deployments and StatefulSets run, each a listener that says its address. Commands that `kubectl exec`
sends run on this machine with the cluster's own CoreDNS. Who calls a Service's address is led to one of the
endpoints that the API server has at that moment.
"""

import asyncio
import random
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager, closing, suppress
from pathlib import Path
from typing import Any

from gtm.kubernetes.client import KubernetesApiError
from tests.integration.kubernetes.world import Cluster
from tests.support.kubernetes import tool
from tests.support.stream_server import StreamServer

PROGRAM = "mcs-node"
"""Of tests/kubernetes/node."""
NAME, POD_PORT = "node-a", 42
_LOOK_EVERY_S = 0.5
_WITH_DNS = 'mount --bind "$0" /etc/resolv.conf && exec "$@"'

Tree = dict[str, Any]
Place = tuple[str, int]


class Node:
    """At 10.N.0.2, its DNS at 10.N.0.53, its pods at 10.N.2.x."""

    def __init__(self, number: int, cluster: Cluster, folder: Path) -> None:
        self._net = f"10.{number}"
        self._cluster = cluster
        self._folder = folder
        self._pods: dict[str, StreamServer] = {}
        self._numbers = iter(range(1, 250))
        self._listening: dict[Place, StreamServer] = {}
        self._leads: dict[Place, list[Place]] = {}
        self._servers = AsyncExitStack()
        self._ended = asyncio.Event()

    async def start(self, stack: AsyncExitStack) -> None:
        """Run until the stack ends."""
        folder, plane = self._folder, self._cluster.plane
        addresses = [{"type": "InternalIP", "address": f"{self._net}.0.2"}]
        status = {"addresses": addresses, "daemonEndpoints": {"kubeletEndpoint": {"Port": 10250}}}
        await self._cluster.patch(f"/api/v1/nodes/{NAME}/status", {"status": status})
        resolver, zones = folder / "resolv.conf", folder / "Corefile"
        resolver.write_text(f"nameserver {self._net}.0.53\n")
        zones.write_text(
            f".:53 {{\n bind {self._net}.0.53\n errors\n kubernetes cluster.local clusterset.local {{\n"
            f"  kubeconfig {plane.kubeconfig()}\n  multicluster clusterset.local\n }}\n}}\n"
        )
        certificates = plane.directory / "certificates"
        pair = (str(certificates / "apiserver.crt"), str(certificates / "apiserver.key"))
        inside = ("unshare", "--mount", "sh", "-c", _WITH_DNS, str(resolver))
        kubelet = ("exec", f"{self._net}.0.2:10250", *pair, *inside)
        await stack.enter_async_context(_running(folder / "kubelet.log", *kubelet))
        await stack.enter_async_context(_running(folder / "dns.log", "-conf", str(zones)))
        await stack.enter_async_context(self._servers)
        for work in (self._keep_pods, self._lead_callers):
            task = asyncio.create_task(self._again(work))
            stack.push_async_callback(asyncio.gather, task, return_exceptions=True)
        stack.callback(self._ended.set)

    async def _again(self, work: Callable[[], Awaitable[None]]) -> None:
        while not self._ended.is_set():
            with suppress(KubernetesApiError):  # gone, or changed meanwhile
                await work()
            with suppress(TimeoutError):
                async with asyncio.timeout(_LOOK_EVERY_S):
                    await self._ended.wait()

    async def _list(self, path: str) -> list[Tree]:
        found: Tree = await self._cluster.api.get(path, dict)
        return list(found["items"])

    async def _keep_pods(self) -> None:
        for pod in await self._list("/api/v1/pods"):
            meta = pod["metadata"]
            path = f"/api/v1/namespaces/{meta['namespace']}/pods/{meta['name']}"
            if "deletionTimestamp" in meta:
                if server := self._pods.pop(meta["uid"], None):
                    await server.close()
                await self._cluster.delete(f"{path}?gracePeriodSeconds=0")
            elif "nodeName" not in pod["spec"]:
                target = {"apiVersion": "v1", "kind": "Node", "name": NAME}
                await self._cluster.post(f"{path}/binding", {"target": target, "metadata": meta})
            elif pod["status"].get("phase") != "Running":
                address = await self._run_pod(meta["uid"])
                status: Tree = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}
                status |= {"podIP": address, "podIPs": [{"ip": address}]}
                await self._cluster.patch(f"{path}/status", {"status": status})

    async def _run_pod(self, uid: str) -> str:
        if uid not in self._pods:
            address = f"{self._net}.2.{next(self._numbers)}"

            async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
                writer.write(f"pod ip {address}\n".encode())
                writer.write_eof()
                await reader.read()

            self._pods[uid] = await self._servers.enter_async_context(StreamServer(answer, address, POD_PORT))
        return self._pods[uid].address

    async def _lead_callers(self) -> None:
        slices = await self._list("/apis/discovery.k8s.io/v1/endpointslices")
        leads: dict[Place, list[Place]] = {}
        for service in await self._list("/api/v1/services"):
            meta, spec = service["metadata"], service["spec"]
            own = [
                part
                for part in slices
                if part["metadata"]["namespace"] == meta["namespace"]
                and part["metadata"].get("labels", {}).get("kubernetes.io/service-name") == meta["name"]
            ]
            for port in spec.get("ports", ()) if own else ():
                if spec.get("clusterIP", "None") != "None" and port["protocol"] == "TCP":
                    leads[spec["clusterIP"], port["port"]] = [
                        (endpoint["addresses"][0], one["port"])
                        for part in own
                        for one in part["ports"] or ()
                        if one.get("name", "") == port.get("name", "")
                        for endpoint in part["endpoints"] or ()
                        if endpoint["conditions"].get("ready", True)
                    ]
        self._leads = leads
        for place in leads.keys() - self._listening.keys():
            server = StreamServer(self._lead(place), *place)
            self._listening[place] = await self._servers.enter_async_context(server)
        for place in self._listening.keys() - leads.keys():
            await self._listening.pop(place).close()

    def _lead(self, place: Place) -> Any:
        async def lead(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            with suppress(OSError, IndexError, KeyError):
                there, back = await asyncio.open_connection(*random.choice(self._leads[place]))
                with closing(back):
                    await asyncio.gather(_copy(reader, back), _copy(there, writer))

        return lead


async def _copy(source: asyncio.StreamReader, target: asyncio.StreamWriter) -> None:
    while data := await source.read(4096):
        target.write(data)
    if target.can_write_eof():
        target.write_eof()


@asynccontextmanager
async def _running(log: Path, *arguments: str) -> AsyncIterator[None]:
    with log.open("wb") as file:
        process = await asyncio.create_subprocess_exec(
            tool(PROGRAM) or PROGRAM, *arguments, stdout=file, stderr=file
        )
    try:
        yield
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()
