# SPDX-License-Identifier: Apache-2.0
"""Installs the CustomResourceDefinitions. Those that another program installed stay unchanged."""

import yaml

from gtm.installer.cluster import MANAGED_BY_LABEL, ClusterClient, Manifest
from gtm.installer.releases import merge_values
from gtm.runtime import bundled


def crd_manifests(*, with_gtm_kinds: bool = False) -> list[Manifest]:
    """Return the CRDs of ServiceExport and ServiceImport. Only `documents.enabled` needs gtm's own kinds."""
    paths = sorted(bundled.bundled_file_path(bundled.CRDS).glob("**/*.yaml" if with_gtm_kinds else "*.yaml"))
    return [manifest for path in paths for manifest in yaml.safe_load_all(path.read_bytes()) if manifest]


async def ensure_crds(cluster: ClusterClient, *, with_gtm_kinds: bool) -> None:
    selector = ",".join(f"{key}!={value}" for key, value in MANAGED_BY_LABEL.items())
    listing = await cluster.kubectl("get", "crds", f"--selector={selector}", "--no-headers")
    foreign = {line.split()[0] for line in listing.splitlines() if line}
    manifests = [
        merge_values(manifest, {"metadata": {"labels": MANAGED_BY_LABEL}})
        for manifest in crd_manifests(with_gtm_kinds=with_gtm_kinds)
        if manifest["metadata"]["name"] not in foreign
    ]
    await cluster.apply(*manifests)
