# SPDX-License-Identifier: Apache-2.0
"""Kubernetes clusters whose pods run, in the test's own network.

The API server and the controller manager are real. The kubelet, kube-proxy, the load balancers, the ingress
controller, external-dns and cert-manager are imitations.
"""

import asyncio
import json
import subprocess
from contextlib import AsyncExitStack

import yaml

from gtm.runtime.files.atomic import replace_file
from tests.integration.installer.lifecycle import cert_manager
from tests.integration.installer.lifecycle.kubelet import NODE, Kubelet
from tests.support.kubernetes import ADMIN, ControlPlane
from tests.support.own_ingress_load_balancer import HTTP, LoadBalancer
from tests.support.waiting import until_answered

_HOST_NAME = "external-dns.alpha.kubernetes.io/hostname"
_FOUNDATION = (
    {"apiVersion": "v1", "kind": "Node", "metadata": {"name": NODE}},
    {
        "apiVersion": "storage.k8s.io/v1",
        "kind": "StorageClass",
        "metadata": {
            "name": "standard",
            "annotations": {"storageclass.kubernetes.io/is-default-class": "true"},
        },
        "provisioner": "gtm.test/none",
    },
    *map(cert_manager.definition, ("Certificate", "Issuer")),
)
_NAT = """
table ip {table}
delete table ip {table}
table ip {table} {{
  chain services {{
    {rules}
  }}
  chain from_pods {{ type nat hook prerouting priority -100; jump services; }}
  chain from_node {{ type nat hook output priority -100; jump services; }}
  chain replies {{ type nat hook postrouting priority 100; ct status dnat masquerade; }}
}}
"""


class _ControlPlane(ControlPlane):
    def _controller_arguments(self):
        return [*super()._controller_arguments(), "--controllers=job,pvc-protection"]


class Cluster:
    """Its Services have the addresses 10.NUMBER.0.x. `public_names` is the DNS that all clusters share."""

    def __init__(self, name, number, directory, etcd, session, public_names):
        self.name, self.session, self.directory = name, session, directory / f"{name}-{number}"
        self.plane = _ControlPlane(self.directory.name, etcd.endpoints, flags=["--bind-address=0.0.0.0"])
        self.ingress = LoadBalancer(name, f"10.{number}.1.1", [HTTP], None)
        self.kubelet = Kubelet(self)
        self._number, self._public_names = number, public_names
        self._addresses, self._written = {}, {}
        self._stack, self._is_off = AsyncExitStack(), False

    async def start(self, tasks):
        self.directory.mkdir()
        await self._stack.enter_async_context(self.plane)
        await self.plane.apply(*_FOUNDATION)
        ready = {"conditions": [{"type": "Ready", "status": "True"}]}
        await self.request("PATCH", f"api/v1/nodes/{NODE}/status", {"status": ready})
        await self.ingress.start()
        self._stack.push_async_callback(self.ingress.stop)
        self._stack.callback(self.kubelet.stop)
        syncing = tasks.create_task(until_answered(self._sync, deadline_s=3600, pause_s=0.5))
        self._stack.push_async_callback(asyncio.wait, [syncing])

    async def switch_off(self):
        self._is_off = True
        await self._stack.aclose()
        self._publish([], [], {})

    def add_context(self, kubeconfig):
        """Add this cluster to a kubeconfig file, in place of an earlier one with its name."""
        own = yaml.safe_load(self.plane.kubeconfig().read_text())
        own["contexts"] = [{"name": self.name, "context": {"cluster": self.name, "user": self.name}}]
        config = yaml.safe_load(kubeconfig.read_text()) if kubeconfig.exists() else {}
        for section in ("clusters", "users", "contexts"):
            others = [entry for entry in config.get(section, ()) if entry["name"] != self.name]
            config[section] = [*others, own[section][0] | {"name": self.name}]
        kubeconfig.write_text(yaml.safe_dump(config | {"apiVersion": "v1", "kind": "Config"}))

    async def request(self, method, path, body=None):
        """Return the response, or None if the object is gone or has changed meanwhile."""
        headers = {
            "authorization": f"Bearer {self.plane.tokens[ADMIN]}",
            "content-type": "application/merge-patch+json" if method == "PATCH" else "application/json",
        }
        url, data = f"{self.plane.url}/{path}", body and json.dumps(body)
        async with self.session.request(method, url, data=data, headers=headers, ssl=False) as response:
            assert response.ok or response.status in (404, 409), await response.text()
            return await response.json() if response.ok else None

    async def list(self, path):
        return (await self.request("GET", path) or {}).get("items", [])

    async def _sync(self):
        if not self._is_off:
            await cert_manager.issue_certificates(self)
            await self.kubelet.sync()
            services = await self.list("api/v1/services")
            await self._sync_services(services)
            await self._sync_ingresses(services)
        return self._is_off

    def _backends(self, service):
        selector, namespace = service["spec"].get("selector"), service["metadata"]["namespace"]
        return [
            pod
            for pod in self.kubelet.pods.values()
            if selector
            and pod.manifest["metadata"]["namespace"] == namespace
            and selector.items() <= pod.manifest["metadata"].get("labels", {}).items()
            and pod.sandbox.is_running
            and (pod.is_ready or service["spec"].get("publishNotReadyAddresses"))
        ]

    async def _sync_services(self, services):
        rules, hosts = [], []
        targets = {
            f"pod/{pod.manifest['metadata']['name']}": {"pid": pod.sandbox.process.pid, "ports": {}}
            for pod in self.kubelet.pods.values()
            if pod.sandbox.is_running
        }
        for service in services:
            metadata, spec, pods = service["metadata"], service["spec"], self._backends(service)
            name = f"{metadata['name']}.{metadata['namespace']}.svc"
            if spec["clusterIP"] == "None":
                hosts += [f"{pod.address} {name}" for pod in pods]
                continue
            address = self._addresses.setdefault(
                metadata["uid"], f"10.{self._number}.0.{len(self._addresses) + 1}"
            )
            hosts.append(f"{address} {name}")
            if public_name := metadata.get("annotations", {}).get(_HOST_NAME):
                self._public_names[public_name] = address
            if spec["type"] == "LoadBalancer" and not service["status"]["loadBalancer"]:
                await self._assign("api/v1", "services", metadata, address)
            for index, pod in enumerate(pods):
                ports = {str(port["port"]): pod.port(port["targetPort"]) for port in spec["ports"]}
                targets[f"service/{metadata['name']}"] = {"pid": pod.sandbox.process.pid, "ports": ports}
                share = f"numgen inc mod {len(pods) - index} 0"
                rules += [
                    f"ip daddr {address} {port['protocol'].lower()} dport {port['port']} "
                    f"{share} dnat to {pod.address}:{pod.port(port['targetPort'])}"
                    for port in spec["ports"]
                ]
        self._publish(rules, hosts, targets)

    def _publish(self, rules, hosts, targets):
        hosts = ["127.0.0.1 localhost", *hosts, *(f"{ip} {name}" for name, ip in self._public_names.items())]
        nat = self.directory / "services.nft"
        for path, text in {
            nat: _NAT.format(table=f"cluster{self._number}", rules="\n".join(rules)),
            self.directory / "hosts": "\n".join(hosts) + "\n",
            self.directory.parent / f"{self.name}.targets": json.dumps(targets),
        }.items():
            if self._written.get(path) != text:
                self._written[path] = text
                replace_file(path, text.encode(), 0o644)
                if path == nat:
                    subprocess.run(["/usr/sbin/nft", "-f", nat], check=True)

    async def _sync_ingresses(self, services):
        ready = {
            (service["metadata"]["namespace"], service["metadata"]["name"])
            for service in services
            if self._backends(service)
        }
        statuses = {}
        for ingress in await self.list("apis/networking.k8s.io/v1/ingresses"):
            metadata = ingress["metadata"]
            if not ingress["status"]["loadBalancer"]:
                await self._assign("apis/networking.k8s.io/v1", "ingresses", metadata, self.ingress.address)
            for rule in ingress["spec"]["rules"]:
                backend = metadata["namespace"], rule["http"]["paths"][0]["backend"]["service"]["name"]
                statuses[rule["host"]] = min(
                    statuses.get(rule["host"], 503), 200 if backend in ready else 503
                )
        self.ingress.routes = {host: lambda status=status: status for host, status in statuses.items()}

    async def _assign(self, group, plural, metadata, address):
        path = f"{group}/namespaces/{metadata['namespace']}/{plural}/{metadata['name']}/status"
        await self.request("PATCH", path, {"status": {"loadBalancer": {"ingress": [{"ip": address}]}}})
