# SPDX-License-Identifier: Apache-2.0
"""Applies, tests and undoes the change to one cluster's DNS."""

import asyncio
import json
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace

from gtm.installer.cluster import (
    MANAGED_BY_LABEL,
    ClusterClient,
    CommandFailed,
    InstallError,
    Manifest,
    Progress,
)
from gtm.installer.cluster_dns import extension_points
from gtm.installer.cluster_dns.extension_points import (
    DnsObjects,
    UnsupportedDns,
    forwarding_patches,
    removal_patches,
)
from gtm.installer.polling import wait_until_clear
from gtm.installer.releases import AGENT, merge_values
from gtm.model.errors import ConfigError

RESOLVER_SERVICE = f"{AGENT.name}-resolver"
_PLACEHOLDER = "192.0.2.1"  # RFC 5737
_MAX_RELOAD_S = 300.0
"""The kubelet's sync, CoreDNS's reload and its negative cache together take up to three minutes."""
# The lookups are repeated, because each replica of the cluster's DNS reloads at its own time.
_LOOKUP_SCRIPT = """
import json, socket, sys
for name, expected in list(json.loads(sys.argv[1]).items()) * 10:
    try:
        found = {entry[4][0] for entry in socket.getaddrinfo(name, None)}
    except OSError as error:
        sys.exit(f"{name} does not resolve: {error}")
    if expected not in found:
        sys.exit(f"{name} resolves to {min(found)} instead of {expected}")
"""


async def check_forwarding(cluster: ClusterClient) -> list[str]:
    """Return the objects that `add_forwarding` would change. Raises ConfigError, and changes nothing."""
    service = await cluster.get("service", RESOLVER_SERVICE)
    address = service["spec"]["clusterIP"] if service else _PLACEHOLDER
    with _as_config_error(cluster, CommandFailed):
        objects = await _read_objects(cluster)
        patches = forwarding_patches(objects, cluster.namespace, address)
        await _write(cluster, objects, patches, "--dry-run=server")
    return list(patches)


async def add_forwarding(cluster: ClusterClient, progress: Progress, timeout_s: float) -> None:
    """Forward the zones to the ready resolver. A new change is undone unless a pod can resolve the names."""
    services = await cluster.list_objects("services", RESOLVER_SERVICE, f"{AGENT.name}-egress")
    resolver, egress = (service["spec"]["clusterIP"] for service in services)
    objects = await _read_objects(cluster)
    with _as_config_error(cluster):
        patches = forwarding_patches(objects, cluster.namespace, resolver)
    is_new = not removal_patches(objects, cluster.namespace)
    try:
        await _write(cluster, objects, patches)
        await _wait_for_names(cluster, egress, progress, min(timeout_s, _MAX_RELOAD_S))
    except InstallError, asyncio.CancelledError:  # An interruption must not leave an untested change.
        if is_new:
            await remove_forwarding(cluster)
            progress(f"  {cluster.name}: the change to cluster DNS was undone")
        raise
    progress(f"  {cluster.name}: .global and clusterset.local names resolve")


async def remove_forwarding(cluster: ClusterClient) -> None:
    """Undo `add_forwarding`. An installation without a resolver needs no access to kube-system."""
    try:
        objects = await _read_objects(cluster)
    except CommandFailed as error:
        if "forbidden" in error.stderr and not await cluster.get("service", RESOLVER_SERVICE):
            return
        raise
    try:
        await _write(cluster, objects, removal_patches(objects, cluster.namespace))
    except UnsupportedDns as error:
        raise InstallError(
            f"cluster {cluster.name}: {error}. Correct it, and run the command again."
        ) from None


async def _wait_for_names(cluster: ClusterClient, egress: str, progress: Progress, timeout_s: float) -> None:
    dashed = egress.replace(".", "-").replace(":", "-")
    names = (
        f"{AGENT.name}-egress.{cluster.namespace}.svc",
        f"check.{cluster.namespace}.global.",
        f"{dashed}.{cluster.namespace}.pod.clusterset.local.",
    )

    async def look_up() -> str:
        command = ("python", "-c", _LOOKUP_SCRIPT, json.dumps(dict.fromkeys(names, egress)))
        await cluster.kubectl("exec", f"{AGENT.name}-agent-0", "--container=agent", "--", *command)
        return ""

    fix = (
        f"The cluster's DNS servers must reach Service {RESOLVER_SERVICE}, which Cloud DNS for GKE cannot. "
        "Check their logs, or set `cluster_dns: false` for this cluster."
    )
    await wait_until_clear(look_up, timeout_s, progress, fix)


async def _read_objects(cluster: ClusterClient) -> DnsObjects:
    names = (
        extension_points.COREDNS,
        extension_points.COREDNS_CUSTOM,
        extension_points.STUB_DOMAINS,
        extension_points.KUBE_DNS,
        extension_points.NODE_CACHE,
    )
    output = await _kube_system(cluster).kubectl("get", *names, "--ignore-not-found", "--output=json")
    items = json.loads(output)["items"] if output.strip() else []
    objects = {f"{item['kind'].lower()}/{item['metadata']['name']}": item for item in items}
    try:
        if operator := await cluster.get(*extension_points.OPENSHIFT.split("/")):
            objects[extension_points.OPENSHIFT] = operator
    except CommandFailed as error:
        if "doesn't have a resource type" not in error.stderr:
            raise
    return objects


async def _write(
    cluster: ClusterClient, objects: DnsObjects, patches: Mapping[str, Manifest], *flags: str
) -> None:
    """A patch fails if someone else has changed the object since it was read."""
    kubectl = _kube_system(cluster).kubectl
    for name, patch in patches.items():
        if name not in objects:
            metadata = {"name": name.partition("/")[2], "labels": MANAGED_BY_LABEL}
            manifest = merge_values({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata}, patch)
            await kubectl("create", "--filename=-", "--validate=false", *flags, stdin=json.dumps(manifest))
        elif _is_own_and_empty(merge_values(objects[name], patch)):
            await kubectl("delete", name, *flags)
        else:
            version = {"metadata": {"resourceVersion": objects[name]["metadata"]["resourceVersion"]}}
            await kubectl(
                "patch", name, "--type=merge", f"--patch={json.dumps(merge_values(patch, version))}", *flags
            )


def _is_own_and_empty(manifest: Manifest) -> bool:
    is_own = MANAGED_BY_LABEL.items() <= manifest["metadata"].get("labels", {}).items()
    return is_own and not any(manifest["data"].values())


def _kube_system(cluster: ClusterClient) -> ClusterClient:
    return replace(cluster, namespace="kube-system")


@contextmanager
def _as_config_error(cluster: ClusterClient, *other_errors: type[Exception]) -> Iterator[None]:
    error_types: tuple[type[Exception], ...] = (UnsupportedDns, *other_errors)
    try:
        yield
    except error_types as error:
        fix = "Correct that, or set `cluster_dns: false` for this cluster."
        raise ConfigError([f"cluster {cluster.name}: cannot change cluster DNS: {error}. {fix}"]) from None
