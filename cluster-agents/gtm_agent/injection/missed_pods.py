# SPDX-License-Identifier: Apache-2.0
"""Finds the pods that should have a sidecar and lack it, for `gtm doctor`. It changes no pod."""

import asyncio

import msgspec
import structlog

from gtm.kubernetes.client import UNREACHABLE, KubernetesApi, KubernetesApiError, list_pages
from gtm.model.interception import INJECTED_LABEL
from gtm.xds.injection.selection import INJECT_LABEL, skip_reason

_log = structlog.get_logger()

_SCAN_INTERVAL_S = 60.0
_MAX_REPORTED = 20
_ENABLED = f"{INJECT_LABEL}=enabled"


class MissedPodScanner:
    """Keeps the first few such pods in `pod_names`, as `namespace/name`."""

    def __init__(self, kubernetes: KubernetesApi, gtm_namespace: str) -> None:
        self._kubernetes = kubernetes
        self._gtm_namespace = gtm_namespace
        self.pod_names: tuple[str, ...] = ()

    async def run(self) -> None:
        while True:
            try:
                await self.scan()
            except (KubernetesApiError, *UNREACHABLE) as error:
                _log.warning("sidecar_scan_failed", reason=str(error))
            await asyncio.sleep(_SCAN_INTERVAL_S)

    async def scan(self) -> None:
        names = await self._list_missed("/api/v1/pods", f"{_ENABLED},!{INJECTED_LABEL}")
        namespaces, _ = await self._kubernetes.list("/api/v1/namespaces", dict, label_selector=_ENABLED)
        for namespace in namespaces:
            path = f"/api/v1/namespaces/{namespace['metadata']['name']}/pods"
            names |= await self._list_missed(path, f"!{INJECTED_LABEL}")
        self.pod_names = tuple(sorted(names)[:_MAX_REPORTED])

    async def _list_missed(self, api_path: str, label_selector: str) -> set[str]:
        names = set()
        async for page in list_pages(self._kubernetes, api_path, label_selector):
            for item in page.items or ():
                pod = msgspec.json.decode(item)
                metadata = pod["metadata"]
                if "deletionTimestamp" in metadata or pod["status"].get("phase") in ("Succeeded", "Failed"):
                    continue
                if not skip_reason(pod, metadata["namespace"], self._gtm_namespace):
                    names.add(f"{metadata['namespace']}/{metadata['name']}")
        return names
