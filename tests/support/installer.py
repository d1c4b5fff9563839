# SPDX-License-Identifier: Apache-2.0
"""Fleet files for real API servers, and the status updates that load balancers and kubelets would make."""

import asyncio
import json
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path

import aiohttp
import yaml

from tests.support.kubernetes import ADMIN, ControlPlane

ADDRESSES = {"eu": "127.0.78.1", "us": "127.0.78.2", "ap": "127.0.78.3"}
_API_GROUPS = {"statefulsets": "apps", "deployments": "apps", "jobs": "batch", "cronjobs": "batch"}


@dataclass(frozen=True)
class FleetUnderTest:
    """One test's namespace in the shared control planes."""

    planes: Mapping[str, ControlPlane]
    namespace: str
    directory: Path
    session: aiohttp.ClientSession

    def write(self, names: Iterable[str], *, agent_only: Iterable[str] = (), **fields) -> Path:
        """Write a fleet file with these clusters. `fields` replace its top-level fields."""
        clusters = [
            {
                "name": name,
                "region": name,
                "kubeconfig": str(self.planes[name].kubeconfig()),
                "control_plane": name not in agent_only,
            }
            for name in names
        ]
        content = {"domain": "gtm.test", "namespace": self.namespace, "clusters": clusters, **fields}
        path = self.directory / "fleet.yaml"
        path.write_text(yaml.safe_dump(content))
        return path

    async def objects(self, name: str, plural: str) -> dict[str, dict]:
        """Return one cluster's objects of a kind, by name."""
        listing = await self.request(name, "GET", plural)
        return {manifest["metadata"]["name"]: manifest for manifest in listing["items"]}

    async def assign_addresses(
        self, names: Iterable[str], *, host_names: bool = False, except_service: str = ""
    ) -> None:
        for name in names:
            for service, manifest in (await self.objects(name, "services")).items():
                if service == except_service:
                    continue
                if manifest["spec"]["type"] == "LoadBalancer" and not manifest["status"]["loadBalancer"]:
                    entry = (
                        {"hostname": f"{service}.{name}.lb.test"} if host_names else {"ip": ADDRESSES[name]}
                    )
                    await self._set_status(name, "services", service, {"loadBalancer": {"ingress": [entry]}})

    async def report_readiness(self, names: Iterable[str], before_ready, except_service: str = "") -> None:
        """Keep marking workloads as ready and Jobs as done, each after `before_ready(cluster, manifest)`."""
        while True:
            await self.assign_addresses(names, except_service=except_service)
            for name in names:
                for plural in ("statefulsets", "deployments", "jobs"):
                    for object_name, manifest in (await self.objects(name, plural)).items():
                        status = {"succeeded": 1} if plural == "jobs" else _ready_status(manifest)
                        if not status.items() <= manifest["status"].items():
                            await before_ready(name, manifest)
                            await self._set_status(name, plural, object_name, status)
            await asyncio.sleep(0.3)

    async def request(self, name: str, method: str, path: str, patch: dict | None = None) -> dict:
        """Send a request for `path` in the namespace. This costs far less than a run of kubectl."""
        plane = self.planes[name]
        group = _API_GROUPS.get(path.partition("/")[0])
        url = f"{plane.url}/{f'apis/{group}' if group else 'api'}/v1/namespaces/{self.namespace}/{path}"
        headers = {
            "authorization": f"Bearer {plane.tokens[ADMIN]}",
            "content-type": "application/merge-patch+json" if method == "PATCH" else "application/json",
        }
        body = patch and json.dumps(patch)
        async with self.session.request(method, url, data=body, headers=headers, ssl=False) as response:
            assert response.status in (200, 201, 404), await response.text()
            return await response.json()

    async def _set_status(self, name: str, plural: str, object_name: str, status: dict) -> None:
        await self.request(name, "PATCH", f"{plural}/{object_name}/status", {"status": status})


def _ready_status(workload: dict) -> dict:
    fields = ("replicas", "updatedReplicas", "readyReplicas", "availableReplicas")
    generation = workload["metadata"]["generation"]
    return {"observedGeneration": generation, **dict.fromkeys(fields, workload["spec"]["replicas"])}
