# SPDX-License-Identifier: Apache-2.0
"""One cluster's control plane with nodes, and short words for what happens in it."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import yaml

from gtm.kubernetes.client import MERGE, KubernetesApi
from tests.support.etcd import EtcdCluster
from tests.support.kubernetes import ControlPlane, needs

ROOT = Path(__file__).parents[3]
NEEDS_PLANE = needs("kube-apiserver", "kube-controller-manager", "kubectl")
AGENT = "agent"
Tree = dict[str, object]


class Cluster:
    """A control plane whose pods are what the test says they are."""

    def __init__(self, plane: ControlPlane, etcd: EtcdCluster) -> None:
        self.plane = plane
        self.etcd = etcd
        self.api = KubernetesApi(plane.kubeconfig())

    async def set_up(self) -> None:
        """Definitions, the agent's role, a namespace, and a node in each of two zones."""
        await self.plane.kubectl("apply", "-f", str(ROOT / "deploy" / "crds"))
        roles = list(yaml.safe_load_all((ROOT / "cluster-agents" / "rbac.yaml").read_text()))
        for role in roles:
            if role["kind"] == "Role":
                role["metadata"]["namespace"] = "shop"
        group = "rbac.authorization.k8s.io"
        bindings = [
            {
                "apiVersion": role["apiVersion"],
                "kind": f"{role['kind']}Binding",
                "metadata": role["metadata"],
                "roleRef": {"apiGroup": group, "kind": role["kind"], "name": role["metadata"]["name"]},
                "subjects": [{"kind": "User", "name": AGENT}],
            }
            for role in roles
            if role["metadata"]["name"] != "gtm-hook-runner"
        ]
        nodes = [
            {
                "apiVersion": "v1",
                "kind": "Node",
                "metadata": {"name": f"node-{zone}", "labels": {"topology.kubernetes.io/zone": zone}},
            }
            for zone in ("a", "b")
        ]
        shop = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop"}}
        await self.plane.apply(shop, *roles, *bindings, *nodes)

    async def post(self, path: str, tree: Tree) -> None:
        await self.api.send("POST", path, dict, tree)

    async def delete(self, path: str) -> None:
        await self.api.send("DELETE", path, dict)

    async def patch(self, path: str, tree: Tree) -> None:
        await self.api.send("PATCH", path, dict, tree, content_type=MERGE)

    async def service(self, name: str, port: str = "http", number: int = 80, **labels: str) -> None:
        """A Service over the pods with the label `app: NAME`."""
        metadata = {"name": name, "labels": labels}
        spec = {"selector": {"app": name}, "ports": [{"name": port, "port": number, "targetPort": 8080}]}
        await self.post("/api/v1/namespaces/shop/services", {"metadata": metadata, "spec": spec})

    async def export(self, name: str) -> None:
        path = "/apis/multicluster.x-k8s.io/v1alpha1/namespaces/shop/serviceexports"
        tree = {
            "apiVersion": "multicluster.x-k8s.io/v1alpha1",
            "kind": "ServiceExport",
            "metadata": {"name": name},
        }
        await self.post(path, tree)

    async def pod(self, name: str, address: str, zone: str = "a", *, app: str = "web", **labels: str) -> None:
        """A pod that runs and is ready."""
        spec = {"nodeName": f"node-{zone}", "containers": [{"name": "main", "image": "none"}]}
        metadata = {"name": name, "labels": {"app": app} | labels}
        await self.post("/api/v1/namespaces/shop/pods", {"metadata": metadata, "spec": spec})
        await self.turn(name, ready=True, address=address)

    async def turn(self, name: str, *, ready: bool, address: str | None = None) -> None:
        """What its kubelet would say of a pod."""
        condition = {"type": "Ready", "status": str(ready)}
        status: Tree = {"phase": "Running", "conditions": [condition]}
        if address:
            status |= {"podIP": address, "podIPs": [{"ip": address}]}
        await self.patch(f"/api/v1/namespaces/shop/pods/{name}/status", {"status": status})

    async def end(self, name: str) -> None:
        """The pod is gone at once."""
        await self.delete(f"/api/v1/namespaces/shop/pods/{name}?gracePeriodSeconds=0")


@asynccontextmanager
async def running_cluster(name: str = "eu") -> AsyncIterator[Cluster]:
    """A control plane, set up; gone at the end."""
    async with EtcdCluster() as etcd, ControlPlane(name, etcd.endpoints, [AGENT, "nobody"]) as plane:
        cluster = Cluster(plane, etcd)
        try:
            await cluster.set_up()
            yield cluster
        finally:
            await cluster.api.close()
