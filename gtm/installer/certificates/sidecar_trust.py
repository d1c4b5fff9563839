# SPDX-License-Identifier: Apache-2.0
"""Lists the sidecars' CAs in the fleet's WorkloadIdentity, and keeps the operators' own entries."""

import base64
from collections.abc import Collection, Mapping

from gtm.api.client import ApiClient
from gtm.installer.cluster import ClusterClient, Manifest, Progress, cluster_clients, in_parallel
from gtm.installer.fleet_file import FleetFile
from gtm.installer.releases import merge_values
from gtm.installer.values import SIDECAR_CA_SECRET, has_managed_sidecar_ca
from gtm.settings.yaml_writer import dump_yaml


async def read_sidecar_bundles(fleet: FleetFile, *, without: Collection[str] = ()) -> dict[str, str]:
    """Return the roots of the sidecar CAs that the installer has created, by cluster."""

    async def read(cluster: ClusterClient) -> str:
        flags = ("--ignore-not-found", r"--output=jsonpath={.data.ca\.crt}")
        return base64.b64decode(await cluster.kubectl("get", "secret", SIDECAR_CA_SECRET, *flags)).decode()

    clusters = [
        cluster
        for cluster in cluster_clients(fleet, without=without)
        if has_managed_sidecar_ca(fleet, cluster.spec)
    ]
    return {name: bundle for name, bundle in (await in_parallel(clusters, read)).items() if bundle}


def workload_identity(
    fleet: FleetFile, bundle_by_cluster: Mapping[str, str], stored: Manifest | None = None
) -> Manifest:
    """Return the resource with these bundles. An empty bundle removes its cluster's entry."""
    resource = stored or {
        "apiVersion": "gtm.internal/v1alpha1",
        "kind": "WorkloadIdentity",
        "metadata": {"name": "default"},
        "spec": {"enforce": True},
    }
    replaced = {fleet.sidecar_trust_domain(name) for name in bundle_by_cluster}
    meshes = [mesh for mesh in _meshes(resource) if mesh["trustDomain"] not in replaced]
    meshes += [
        {"trustDomain": fleet.sidecar_trust_domain(name), "clusters": [name], "trustBundle": bundle}
        for name, bundle in sorted(bundle_by_cluster.items())
        if bundle
    ]
    return merge_values(resource, {"spec": {"meshes": meshes}})


async def publish_sidecar_bundles(
    fleet: FleetFile, bundle_by_cluster: Mapping[str, str], api: ApiClient, progress: Progress
) -> bool:
    """Update the WorkloadIdentity that is in effect, and return whether it changed. Raises GtmError."""
    resources = await api.get("documents", kind="WorkloadIdentity")
    stored = min(resources, key=lambda resource: resource["metadata"]["name"], default=None)
    desired = workload_identity(fleet, bundle_by_cluster, stored)
    if _meshes(desired) == _meshes(stored or {}):
        return False
    if stored is None and await _has_identity_policies(api):
        desired["spec"]["enforce"] = False
        progress(
            "warning: WorkloadIdentity default does not set `enforce`, because the existing policies could "
            "reject callers without a sidecar. See docs/gateways/access.md."
        )
    await api.post("documents", {"text": dump_yaml(desired), "reason": "update the sidecars' CAs"})
    return True


async def _has_identity_policies(api: ApiClient) -> bool:
    return bool(
        await api.get("documents", kind="AuthorizationPolicy")
        or await api.get("documents", kind="PeerAuthentication")
    )


def _meshes(resource: Manifest) -> list[Manifest]:
    return list(resource.get("spec", {}).get("meshes", ()))
