# SPDX-License-Identifier: Apache-2.0
"""Gives running sidecars the roots of a rotation stage, and checks that they have them.

A sidecar verifies its agent with a pod annotation, which the kubelet copies to a file. Its other
certificates come from the agent.
"""

import asyncio
import base64
import json
from collections.abc import Iterator
from dataclasses import dataclass, replace

from gtm.identity.svid import load_pem_chain
from gtm.installer.cluster import ClusterClient, CommandFailed, Manifest
from gtm.model.interception import INJECTED_LABEL
from gtm.renewal.ca_secret import CaSecret
from gtm.xds.injection.config import (
    ADMIN_PORT,
    BUNDLE_ANNOTATION,
    BUNDLE_FILE,
    POD_INFO_DIRECTORY,
    SIDECAR_CONTAINER,
)
from gtm.xds.resources.names import WORKLOAD_TRUST
from gtm.xds.sidecar.tls import OWN_GATEWAY_TRUST, WORKLOAD_CERTIFICATE

_UNFINISHED = "--field-selector=status.phase!=Succeeded,status.phase!=Failed"
_MAX_PARALLEL_PODS = 8
# Envoy omits private keys from the dump.
_DUMP_SCRIPT = (
    'cat "$0" && exec 3<>"/dev/tcp/127.0.0.1/$1" && '
    r"printf 'GET /config_dump?resource=dynamic_active_secrets HTTP/1.1\r\n"
    r"Host: localhost\r\nConnection: close\r\n\r\n' >&3 && cat <&3"
)


@dataclass(frozen=True, slots=True)
class SidecarRoots:
    """The CAs of one cluster. A CA that the installer does not manage is None."""

    cluster_ca: CaSecret | None
    sidecar_ca: CaSecret | None

    @property
    def bundles(self) -> bytes:
        return b"".join(ca.bundle_pem for ca in (self.cluster_ca, self.sidecar_ca) if ca)


async def update_injected_pods(cluster: ClusterClient, roots: SidecarRoots, verified_uids: set[str]) -> str:
    """Describe a pod that lacks the roots, or return ''. Adds the other pods to `verified_uids`."""
    slots = asyncio.Semaphore(_MAX_PARALLEL_PODS)

    async def update(pod: Manifest) -> str:
        async with slots:
            try:
                problem = await _update_pod(
                    replace(cluster, namespace=pod["metadata"]["namespace"]), pod, roots
                )
            except CommandFailed as error:
                problem = f"cannot be checked: {error.stderr}"
        if not problem:
            verified_uids.add(pod["metadata"]["uid"])
        return problem and f"cluster {cluster.name}: {_describe(pod)} {problem}"

    pods = await cluster.list_objects("pods", "--all-namespaces", f"--selector={INJECTED_LABEL}", _UNFINISHED)
    pending = [
        pod for pod in pods if _follows_annotation(pod) and pod["metadata"]["uid"] not in verified_uids
    ]
    return next(filter(None, await asyncio.gather(*map(update, pending))), "")


async def list_fixed_bundles(cluster: ClusterClient) -> list[str]:
    """Return the pods and the output of `gtm inject` whose copy of the bundle a rotation cannot update."""
    pods = await cluster.list_objects("pods", "--all-namespaces", _UNFINISHED)
    fixed = [pod for pod in pods if _has_sidecar(pod) and not _follows_annotation(pod)]
    for workload in await cluster.list_objects(
        "deployments,statefulsets,daemonsets,cronjobs", "--all-namespaces"
    ):
        template = workload["spec"].get("jobTemplate", workload)["spec"]["template"]
        if _has_sidecar(template):
            fixed.append(workload)
    return [_describe(manifest) for manifest in fixed]


async def _update_pod(cluster: ClusterClient, pod: Manifest, roots: SidecarRoots) -> str:
    metadata = pod["metadata"]
    bundle = roots.cluster_ca.bundle_pem.decode() if roots.cluster_ca else ""
    if bundle and metadata.get("annotations", {}).get(BUNDLE_ANNOTATION) != bundle:
        patch = json.dumps({"metadata": {"annotations": {BUNDLE_ANNOTATION: bundle}}})
        await cluster.kubectl("patch", "pod", metadata["name"], "--type=merge", f"--patch={patch}")
    statuses = pod["status"].get("initContainerStatuses", ())
    is_running = any(
        status["name"] == SIDECAR_CONTAINER and "running" in status["state"] for status in statuses
    )
    if not is_running or "deletionTimestamp" in metadata:
        return ""
    command = ("bash", "-c", _DUMP_SCRIPT, f"{POD_INFO_DIRECTORY}/{BUNDLE_FILE}", str(ADMIN_PORT))
    output = await cluster.kubectl(
        "exec", metadata["name"], f"--container={SIDECAR_CONTAINER}", "--", *command
    )
    mounted, _, response = output.partition("HTTP/1.")
    if bundle and mounted != bundle:
        return "does not have the new trust bundle yet"
    headers, _, body = response.partition("\r\n\r\n")
    if "chunked" in headers:  # Sizes and chunks alternate, because the JSON has no carriage return.
        body = "".join(body.split("\r\n")[1::2])
    try:
        return _find_outdated_secret(json.loads(body), roots)
    except ValueError:
        return "returned an incomplete configuration dump"


def _find_outdated_secret(config_dump: Manifest, roots: SidecarRoots) -> str:
    cluster_roots = roots.cluster_ca.roots if roots.cluster_ca else ()
    sidecar_roots = roots.sidecar_ca.roots if roots.sidecar_ca else ()
    required = {
        OWN_GATEWAY_TRUST: cluster_roots,
        WORKLOAD_TRUST: cluster_roots + sidecar_roots,
        WORKLOAD_CERTIFICATE: sidecar_roots[:1],  # The chain ends with its signer.
    }
    for secret in config_dump.get("configs", ()):
        texts = [text for text in _inline_data(secret) if b"BEGIN CERTIFICATE" in text]
        loaded = {certificate for text in texts for certificate in load_pem_chain(text)}
        if not loaded.issuperset(required.get(secret["name"], ())):
            return f"does not have the new {secret['name']} from its agent yet"
    return ""


def _inline_data(node: object) -> Iterator[bytes]:
    """Yield the content of every Envoy DataSource in a JSON value."""
    if isinstance(node, dict):
        yield node.get("inline_string", "").encode() or base64.b64decode(node.get("inline_bytes", ""))
        node = list(node.values())
    if isinstance(node, list):
        for child in node:
            yield from _inline_data(child)


def _has_sidecar(pod: Manifest) -> bool:
    return any(token.get("audience") == "gtm-sidecar" for token in _projections(pod, "serviceAccountToken"))


def _follows_annotation(pod: Manifest) -> bool:
    items = (item for source in _projections(pod, "downwardAPI") for item in source.get("items", ()))
    return any(BUNDLE_ANNOTATION in item.get("fieldRef", {}).get("fieldPath", "") for item in items)


def _projections(pod: Manifest, source_type: str) -> Iterator[Manifest]:
    for volume in pod["spec"].get("volumes", ()):
        for source in volume.get("projected", {}).get("sources") or ():
            if source_type in source:
                yield source[source_type]


def _describe(manifest: Manifest) -> str:
    return f"{manifest['kind']} {manifest['metadata']['namespace']}/{manifest['metadata']['name']}"
