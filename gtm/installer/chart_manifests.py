# SPDX-License-Identifier: Apache-2.0
"""Renders a cluster's charts offline, to validate the Helm values and to learn what they require."""

import json
from collections.abc import Iterator, Sequence

import yaml

from gtm.installer.addresses import ClusterAddresses
from gtm.installer.cluster import ClusterClient, CommandFailed, Manifest
from gtm.installer.fleet_file import FleetFile
from gtm.installer.values import release_values
from gtm.model.errors import ConfigError

MIN_KUBERNETES_VERSION = "1.24"
_LOADER = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
_HOST = "192.0.2.1"  # RFC 5737
_PLACEHOLDERS = ClusterAddresses(etcd=_HOST, manager=_HOST, dns=_HOST, gateway=_HOST)


async def preview_manifests(fleet: FleetFile, cluster: ClusterClient) -> list[Manifest]:
    """Return the objects of a cluster's releases, with placeholder addresses. Raises ConfigError."""
    addresses = {spec.name: _PLACEHOLDERS for spec in fleet.kubernetes_clusters}
    manifests: list[Manifest] = []
    for release, values in release_values(fleet, cluster.spec, addresses).items():
        prefix = f"cluster {cluster.name}: invalid values for {release.chart}"
        try:
            encoded = json.dumps(values)
        except TypeError as error:
            raise ConfigError([f"{prefix}: {error}. Put the value in quotes."]) from None
        flags = ("--values=-", f"--kube-version={MIN_KUBERNETES_VERSION}.0")
        try:
            output = await cluster.helm(
                "template", release.name, str(release.chart_path), *flags, stdin=encoded
            )
        except CommandFailed as error:
            raise ConfigError(f"{prefix}: {error.stderr}".splitlines()) from None
        manifests += filter(None, yaml.load_all(output, _LOADER))
    return manifests


def pod_specs(manifests: Sequence[Manifest]) -> Iterator[Manifest]:
    """Yield the pod spec of each StatefulSet and Deployment."""
    for manifest in manifests:
        if manifest["kind"] in ("StatefulSet", "Deployment"):
            yield manifest["spec"]["template"]["spec"]
