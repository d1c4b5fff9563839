# SPDX-License-Identifier: Apache-2.0
"""Runs the chart's etcd pods as local processes, for API servers that have no kubelet.

It replaces the StatefulSet controller, the scheduler, the kubelet, etcd's load balancer, and kubectl's
`port-forward` and `exec`. etcd, Helm, the chart, the certificates and all other kubectl commands are real.
"""

import asyncio
import base64
import json
import os
import secrets
import shutil
import signal
import subprocess
import sys
import time
from collections import defaultdict
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager, suppress
from functools import cache, partial
from pathlib import Path

from gtm.runtime.files.atomic import replace_file
from tests.support.kubernetes import tool
from tests.support.ports import free_port
from tests.support.waiting import until_answered

_KUBECTL = """#!/bin/bash
site=ROOT/$(basename -- "$(dirname -- "${2#--kubeconfig=}")")
if [ -e "$site/lost" ]; then exec sleep 600; fi
if [[ -e $site/failing && $* = *"$(<"$site/failing")"* ]]; then echo connection lost >&2; exit 1; fi
case $3 in
port-forward)
    cat "$site/${6#pod/}.forward" && exec sleep 600 ;;
exec)
    while [ "$1" != -- ]; do shift; done
    shift
    exec "${@/#\\/var\\/lib\\/etcd/$site/volume}" ;;
*)
    exec KUBECTL "$@" ;;
esac
"""
_MEMBER = "gtm-etcd-0"
_RESTART_BACKOFF_S = 2
_TOOL_ANNOTATIONS = ("helm.sh/", "meta.helm.sh/", "argocd.argoproj.io/", "kustomize.toolkit.fluxcd.io/")
"""Load balancer controllers do not read these."""
_READY = [{"type": "Ready", "status": "True"}]


@asynccontextmanager
async def etcd_pods(test_fleet, names):
    """Yield a node for each cluster. The fixture `test_fleet` restores the PATH."""
    root = test_fleet.directory / "nodes"
    root.mkdir()
    (root / "kubectl").write_text(_KUBECTL.replace("ROOT", str(root)).replace("KUBECTL", tool("kubectl")))
    (root / "kubectl").chmod(0o700)
    os.environ["PATH"] = os.pathsep.join([str(root), str(Path(sys.executable).parent), os.environ["PATH"]])
    nodes = {name: Node(test_fleet, name, root / test_fleet.planes[name].directory.name) for name in names}
    async with AsyncExitStack() as stack, asyncio.TaskGroup() as group:
        for node in nodes.values():
            stack.push_async_callback(node.close)
        await asyncio.gather(*(node.add_machine() for node in nodes.values()))
        finished = asyncio.Event()
        for node in nodes.values():
            group.create_task(node.run_until(finished))
        yield nodes
        finished.set()


class Node:
    """One cluster's etcd pods and load balancer. New Service annotations replace the load balancer."""

    def __init__(self, test_fleet, name, directory):
        self._request = partial(test_fleet.request, name)
        self._objects = partial(test_fleet.objects, name)
        self._directory = directory
        self.volume = directory / "volume"
        self.volume.mkdir(parents=True)
        self.address = ""
        self._plane = test_fleet.planes[name]
        self._ports = defaultdict(lambda: {port: free_port() for port in (2379, 2380, 2381)})
        self._node_names, self._service_pods, self._connection_count = [], [], 0
        self.images, self.has_registry, self.is_full = set(), True, False
        self._processes, self._pod_ids = {}, {}
        self._restart_at = {}
        self._listeners, self._connections = [], set()
        self._annotations = self._template = None
        self._lock = asyncio.Lock()

    @property
    def endpoint(self):
        return f"{self.address}:2379"

    async def run_until(self, finished):
        async def sync_unless_finished():
            if not finished.is_set():
                await self.sync()
            return finished.is_set()

        await until_answered(sync_unless_finished, deadline_s=3600, pause_s=0.5)

    async def sync(self):
        async with self._lock:
            if not (self._directory / "lost").exists():
                await self._sync_service()
                await self._sync_stateful_set()
                await self._sync_pods()

    async def lose(self):
        """Kill the pods, and make kubectl hang."""
        async with self._lock:
            (self._directory / "lost").touch()
            await self._stop_pods(list(self._pod_ids))

    async def add_machine(self):
        """Run new pods on a new Kubernetes node, which can attach the same volume."""
        self._node_names.append(f"node-{secrets.token_hex(4)}")
        node = {"apiVersion": "v1", "kind": "Node", "metadata": {"name": self._node_names[-1]}}
        await self._plane.kubectl("create", "--validate=false", "-f", "-", stdin=json.dumps(node))

    async def lose_machine(self):
        """Kill the pods, and leave their objects without a kubelet."""
        async with self._lock:
            await self._stop_pods(list(self._pod_ids))
            patch = json.dumps({"status": {"conditions": [{"type": "Ready", "status": "Unknown"}]}})
            await self._plane.kubectl(
                "patch", "node", self._node_names[-1], "--subresource=status", "-p", patch
            )
            await self.add_machine()

    @contextmanager
    def failing_kubectl(self, arguments):
        """Fail each kubectl command that contains these arguments."""
        (self._directory / "failing").write_text(arguments)
        yield
        (self._directory / "failing").unlink()

    def log(self, pod):
        return (self._directory / f"{pod}.log").read_text()

    def come_back(self, *, with_disk=True):
        if not with_disk:
            shutil.rmtree(self.volume / "data")
        (self._directory / "lost").unlink()

    async def close(self):
        await self._stop_pods(list(self._pod_ids))
        await self.block_load_balancer()
        (self._directory / "lost").unlink(missing_ok=True)  # Otherwise kubectl hangs.
        await self._plane.kubectl("delete", "nodes", *self._node_names)

    async def block_load_balancer(self):
        # asyncio takes three loop iterations to hand over a connection, and leaks it if the listener closes.
        for listener in self._listeners:
            asyncio.get_running_loop().remove_reader(listener.sockets[0])
        for _ in range(3):
            await asyncio.sleep(0)
        while self._listeners:
            self._listeners.pop().close()
        for connection in self._connections:
            connection.cancel()
        await asyncio.gather(*self._connections, return_exceptions=True)

    async def replace_load_balancer(self):
        await self.block_load_balancer()
        unique = free_port()
        self.address = f"127.79.{unique >> 8}.{unique & 255}"
        for port in (2379, 2380):
            self._listeners.append(
                await asyncio.start_server(partial(self._accept, port), self.address, port)
            )
        status = {"loadBalancer": {"ingress": [{"ip": self.address}]}}
        await self._request("PATCH", "services/gtm-etcd/status", {"status": status})

    def _accept(self, port, reader, writer):
        connection = asyncio.create_task(self._forward(port, reader, writer))
        self._connections.add(connection)
        connection.add_done_callback(self._connections.discard)
        connection.add_done_callback(lambda _: writer.close())

    async def _forward(self, port, reader, writer):
        self._connection_count += 1
        if self._service_pods:  # The Service also publishes pods that are not ready.
            ports = self._ports[self._service_pods[self._connection_count % len(self._service_pods)]]
            with suppress(OSError):
                pod_reader, pod_writer = await asyncio.open_connection("127.0.0.1", ports[port])
                try:
                    await asyncio.gather(_copy(reader, pod_writer), _copy(pod_reader, writer))
                finally:
                    pod_writer.close()

    async def _sync_service(self):
        service = (await self._objects("services")).get("gtm-etcd")
        if service is None:
            return
        annotations = {
            name: value
            for name, value in service["metadata"]["annotations"].items()
            if not name.startswith(_TOOL_ANNOTATIONS)
        }
        if annotations != self._annotations:
            self._annotations = annotations
            await self.replace_load_balancer()

    async def _sync_stateful_set(self):
        stateful_sets, pods = await self._objects("statefulsets"), await self._objects("pods")
        if "gtm-manager" in stateful_sets and "gtm-manager-0" not in pods:
            await self._create_pod("gtm-manager-0", stateful_sets["gtm-manager"]["spec"])
        spec = stateful_sets.get("gtm-etcd", {}).get("spec", {})
        template = spec["template"] if spec.get("replicas") else None
        if _MEMBER in pods and template != self._template:
            await self._request("DELETE", f"pods/{_MEMBER}")
        elif template and _MEMBER not in pods:
            if not await self._objects("persistentvolumeclaims"):
                claim = {
                    "metadata": {"name": f"data-{_MEMBER}"},
                    "spec": spec["volumeClaimTemplates"][0]["spec"],
                }
                await self._request("POST", "persistentvolumeclaims", claim)
            await self._create_pod(_MEMBER, spec)
        self._template = template

    async def _create_pod(self, name, stateful_set_spec):
        template = stateful_set_spec["template"]
        claims = stateful_set_spec.get("volumeClaimTemplates", [])
        volumes = [{"name": claim["metadata"]["name"], "emptyDir": {}} for claim in claims]
        metadata = template["metadata"] | {"name": name}
        spec = template["spec"] | {"volumes": template["spec"]["volumes"] + volumes}
        spec["nodeName"] = self._node_names[-1]
        await self._request("POST", "pods", {"metadata": metadata, "spec": spec})

    async def _sync_pods(self):
        pods = {}
        for name, pod in (await self._objects("pods")).items():
            if "nodeName" not in pod["spec"]:
                binding = {"metadata": {"name": name}, "target": {"name": self._node_names[-1]}}
                await self._request("POST", f"pods/{name}/binding", binding)
            elif pod["spec"]["nodeName"] == self._node_names[-1]:
                pods[name] = pod
        self._service_pods = [
            name
            for name, pod in pods.items()
            if pod["metadata"]["labels"].get("app.kubernetes.io/component") == "etcd"
        ]
        current = {
            pod["metadata"]["uid"] for pod in pods.values() if "deletionTimestamp" not in pod["metadata"]
        }
        await self._stop_pods([name for name, uid in self._pod_ids.items() if uid not in current])
        for name, pod in pods.items():
            uid = pod["metadata"]["uid"]
            if uid not in current:
                await self._request("DELETE", f"pods/{name}?gracePeriodSeconds=0")
            elif time.monotonic() < self._restart_at.get(uid, 0) or pod["status"]["phase"] == "Failed":
                continue
            elif name not in self._pod_ids:
                self._pod_ids[name] = uid
                status = await self._start_pod(name, pod["spec"])
                await self._request("PATCH", f"pods/{name}/status", {"status": status})
            elif name in self._processes and self._processes[name].returncode is not None:
                await self._stop_pods([name])
                self._restart_at[uid] = time.monotonic() + _RESTART_BACKOFF_S
                if pod["spec"]["restartPolicy"] == "Never":
                    await self._request("PATCH", f"pods/{name}/status", {"status": self._failure(name)})

    async def _start_pod(self, name, spec):
        """Return the pod's status."""
        main, steps = spec["containers"][0], spec.get("initContainers", ())
        status = {"name": main["name"], "image": main["image"], "ready": False, "restartCount": 0}
        if self.is_full and spec["restartPolicy"] == "Never" and main["resources"]["requests"]["cpu"] != "0":
            return {"phase": "Failed", "reason": "OutOfcpu"}
        images = {container["image"] for container in (main, *steps)}
        if not (self.has_registry or images <= self.images):
            return {"containerStatuses": [status | {"state": {"waiting": {"reason": "ImagePullBackOff"}}}]}
        self.images |= images
        if main["name"] == "check":  # The installer's test of an image.
            status |= {"imageID": main["image"], "state": {"terminated": {"exitCode": 0}}}
            return {"phase": "Succeeded", "containerStatuses": [status]}
        for container in steps:
            if await (await self._start_container(name, container)).wait():
                return self._failure(name)
        if main["name"] == "etcd":
            for file, content in (await self._request("GET", "secrets/gtm-etcd-identity"))["data"].items():
                replace_file(self._directory / file, base64.b64decode(content), 0o600)
            (self._directory / f"{name}.forward").write_text(
                f"Forwarding from 127.0.0.1:{self._ports[name][2379]}\n"
            )
        if main["name"] in ("etcd", "volume"):
            self._processes[name] = await self._start_container(name, main)
        status |= {"imageID": main["image"], "state": {"running": {}} if name in self._processes else {}}
        return {"phase": "Running", "conditions": _READY, "containerStatuses": [status]}

    def _failure(self, name):
        return {"phase": "Failed", "message": self.log(name)[-2000:]}

    async def _start_container(self, name, container):
        command = [self._localize(name, part) for part in container["command"] + container.get("args", [])]
        with (self._directory / f"{name}.log").open("ab") as log:
            return await asyncio.create_subprocess_exec(
                "setpriv", "--pdeathsig", "KILL", *command, stdout=log, stderr=log
            )

    def _localize(self, pod, argument):
        if argument.startswith("--listen-"):
            return f"{argument.partition('//')[0]}//127.0.0.1:{self._ports[pod][int(argument[-4:])]}"
        if argument == "--peer-skip-client-san-verification" and _is_older_etcd():
            return f"--experimental{argument[1:]}"
        faster = {
            "--heartbeat-interval=250": "--heartbeat-interval=100",
            "--election-timeout=2500": "--election-timeout=1000",
        }
        argument = faster.get(argument, argument)
        return argument.replace("/var/lib/etcd", str(self.volume)).replace(
            "=/identity", f"={self._directory}"
        )

    async def _stop_pods(self, names):
        for name in names:
            del self._pod_ids[name]
            (self._directory / f"{name}.forward").unlink(missing_ok=True)
            if process := self._processes.pop(name, None):
                with suppress(ProcessLookupError):
                    process.send_signal(signal.SIGTERM if name == "gtm-etcd-volume" else signal.SIGKILL)
                await process.wait()


@cache
def _is_older_etcd():
    return subprocess.check_output(["etcd", "--version"], text=True).split()[2].startswith(("3.4.", "3.5."))


async def _copy(reader, writer):
    with suppress(OSError):
        while data := await reader.read(65536):
            writer.write(data)
            await writer.drain()
    writer.close()
