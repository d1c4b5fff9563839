# SPDX-License-Identifier: Apache-2.0
"""Implements gtm.recovery.host for the chart's etcd member. Each object contacts only its own cluster."""

import asyncio
import json
import secrets
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from pathlib import Path
from urllib.parse import urlsplit

from gtm.installer.cluster import (
    MANAGED_BY_LABEL,
    ClusterClient,
    InstallError,
    Manifest,
    Progress,
    start_process,
    stop_process,
)
from gtm.installer.etcd.pods import (
    ISOLATED_POD,
    MEMBER_POD,
    STATEFUL_SET,
    VOLUME_CLAIM,
    VOLUME_CONTAINER,
    VOLUME_POD,
    MemberTemplate,
)
from gtm.installer.etcd_members import peer_url
from gtm.installer.fleet_file import HelmValues
from gtm.installer.polling import wait_until_clear
from gtm.installer.releases import MANAGER, create_for_helm, install_release, read_release
from gtm.installer.tunnel import port_forward
from gtm.installer.values import ETCD_CLIENT_PORT, with_initial_cluster
from gtm.installer.workloads import pod_problems
from gtm.recovery.data_dir import database_path
from gtm.store.etcd.channel import EtcdClientConfig

_JOURNAL = f"{STATEFUL_SET}-recovery"
"""The ConfigMap of the journal. It remains, empty, until all members are in one etcd again."""
_POD_TIMEOUT_S = 300.0
_COPY_TIMEOUT_S = 600.0


@dataclass(frozen=True, slots=True)
class KubernetesMember:
    """Reaches a member through its cluster's API server, and so needs no load balancer."""

    cluster: ClusterClient
    root_config: EtcdClientConfig

    @property
    def site(self) -> str:
        return self.cluster.name

    @asynccontextmanager
    async def connect(self) -> AsyncIterator[EtcdClientConfig]:
        pod = ISOLATED_POD if await self.cluster.get("pod", ISOLATED_POD) else MEMBER_POD
        async with port_forward(self.cluster, f"pod/{pod}", ETCD_CLIENT_PORT) as address:
            # Every member's certificate has the name `localhost`.
            yield replace(self.root_config, endpoints=(address.replace("127.0.0.1", "localhost"),))


@dataclass(frozen=True, slots=True)
class KubernetesHost(KubernetesMember):
    """Restarts a member by scaling its StatefulSet, because an unready pod blocks a rolling update."""

    template: MemberTemplate
    progress: Progress
    join_values: HelmValues | None = None
    """The Helm values that `join` installs. The default is the installed values."""

    @property
    def name(self) -> str:
        return self.template.flags["--name"]

    @property
    def peer_url(self) -> str:
        if self.join_values:
            return peer_url(self.join_values["etcd"]["member"]["address"])
        return self.template.flags["--initial-advertise-peer-urls"]

    async def has_data(self) -> bool:
        return await self.cluster.get("persistentvolumeclaim", VOLUME_CLAIM) is not None

    async def copy_database(self, destination: Path) -> bool:
        if not await self.has_data():
            return False
        source = database_path(Path(self.template.flags["--data-dir"]))
        await asyncio.to_thread(destination.touch, 0o600)
        async with self._volume_pod() as execute:
            return await _save_output(self.cluster.kubectl_command(*execute, "cat", str(source)), destination)

    async def isolate(self, *, empty: bool = False) -> None:
        pod = self.template.isolated_pod(_new_label() if empty else "")
        await self._stop()
        if empty and not await self.has_data():
            await self.cluster.apply(self.template.volume_claim())
        await self._start_pod(pod)

    async def resume(self) -> None:
        await self._delete_pods(ISOLATED_POD)
        await self._scale(1)

    async def join(self, peer_urls: Mapping[str, str]) -> None:
        release = await read_release(self.cluster, MANAGER)
        if release is None or release.values.get("onlyServices"):
            raise InstallError(f"cluster {self.site}: gtm can only rejoin a member that Helm installed")
        values = self.join_values or release.values
        # Helm creates the StatefulSet again, so no pod can start on the empty volume with the old members.
        await self.cluster.kubectl("delete", "statefulset", STATEFUL_SET, "--ignore-not-found")
        await self._delete_pods(MEMBER_POD, ISOLATED_POD)
        if await self.has_data():
            async with self._volume_pod() as execute:
                await self.cluster.kubectl(*execute, *self.template.data_command("set-aside", _new_label()))
        hosts = {name: str(urlsplit(url).hostname) for name, url in peer_urls.items()}
        await install_release(self.cluster, MANAGER, with_initial_cluster(values, hosts, "existing"))

    async def read_journal(self) -> str:
        return await find_journal(self.cluster) or ""

    async def write_journal(self, text: str) -> None:
        metadata = self.template.owned_metadata(_JOURNAL) | {"labels": MANAGED_BY_LABEL}
        await self.cluster.apply(
            {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"journal": text}}
        )

    async def _stop(self) -> None:
        await self._scale(0)
        await self._delete_pods(MEMBER_POD, ISOLATED_POD, VOLUME_POD)

    async def _scale(self, replicas: int) -> None:
        if await self.cluster.get("statefulset", STATEFUL_SET) is None:
            await self._restore_stateful_set(replicas)
        patch = json.dumps({"spec": {"replicas": replicas}})
        await self.cluster.kubectl("patch", "statefulset", STATEFUL_SET, "--type=merge", f"--patch={patch}")

    async def _restore_stateful_set(self, replicas: int) -> None:
        """An interrupted `join` leaves no StatefulSet."""
        etcd = self.template.etcd
        await create_for_helm(self.cluster, MANAGER, etcd | {"spec": etcd["spec"] | {"replicas": replicas}})

    async def _delete_pods(self, *names: str) -> None:
        """Return once the processes have ended. etcd flushes each write, so it needs little time to stop."""
        await self.cluster.kubectl("delete", "pods", *names, "--ignore-not-found", "--grace-period=2")

    @asynccontextmanager
    async def _volume_pod(self) -> AsyncIterator[tuple[str, ...]]:
        """Yield the arguments of kubectl that run a command with the member's volume."""
        await self._delete_pods(VOLUME_POD)
        user = await self.cluster.get("pod", MEMBER_POD) or await self.cluster.get("pod", ISOLATED_POD)
        try:
            await self._start_pod(self.template.volume_pod(user["spec"].get("nodeName") if user else None))
            yield ("exec", VOLUME_POD, f"--container={VOLUME_CONTAINER}", "--")
        finally:
            await self.cluster.kubectl(
                "delete", "pod", VOLUME_POD, "--ignore-not-found", "--now", "--wait=false"
            )

    async def _start_pod(self, manifest: Manifest) -> None:
        name = manifest["metadata"]["name"]

        async def find_obstacle() -> str:
            pod = await self.cluster.get("pod", name)
            if pod is None or pod["status"]["phase"] in ("Failed", "Succeeded"):
                cause = _exit_message(pod["status"]) if pod else "it was deleted"
                raise InstallError(f"cluster {self.site}: pod {name} ended: {cause}")
            if pod["status"]["phase"] == "Running":
                return ""
            return "; ".join([f"cluster {self.site}: pod {name} has not started", *pod_problems([pod])])

        await self.cluster.kubectl("create", "--filename=-", "--validate=false", stdin=json.dumps(manifest))
        fix = (
            f"See `kubectl describe pod -n {self.cluster.namespace} {name}`, and run the command again. "
            f"If etcd's volume is gone for good, first delete the claim {VOLUME_CLAIM} and its pods."
        )
        await wait_until_clear(find_obstacle, _POD_TIMEOUT_S, self.progress, fix, interval_s=0.5)


async def find_journal(cluster: ClusterClient) -> str | None:
    config_map = await cluster.get("configmap", _JOURNAL)
    return str(config_map.get("data", {}).get("journal", "")) if config_map else None


async def delete_journal(cluster: ClusterClient) -> None:
    await cluster.kubectl("delete", "configmap", _JOURNAL, "--ignore-not-found")


def _new_label() -> str:
    return f"{datetime.now(UTC):%Y%m%dT%H%M%SZ}-{secrets.token_hex(4)}"


def _exit_message(pod_status: Manifest) -> str:
    containers = [*pod_status.get("initContainerStatuses", ()), *pod_status.get("containerStatuses", ())]
    causes = [pod_status, *(container["state"].get("terminated", {}) for container in containers)]
    return "; ".join(cause["message"].strip() for cause in causes if "message" in cause) or "no message"


async def _save_output(command: list[str], destination: Path) -> bool:
    """Stream a program's output to a file, and return whether the program succeeded."""
    process = await start_process(
        command, stdin=asyncio.subprocess.DEVNULL, stderr=asyncio.subprocess.DEVNULL
    )
    assert process.stdout is not None
    try:
        async with asyncio.timeout(_COPY_TIMEOUT_S):
            with destination.open("wb") as file:
                while chunk := await process.stdout.read(1 << 20):
                    file.write(chunk)
            return await process.wait() == 0
    except TimeoutError:
        return False
    finally:
        if process.returncode is None:
            await stop_process(process)
