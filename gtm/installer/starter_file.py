# SPDX-License-Identifier: Apache-2.0
"""Builds a first fleet file from the kubeconfig and the nodes' region labels."""

import json
import re
import textwrap
from collections.abc import Mapping, Sequence

from gtm.installer.access import server_version
from gtm.installer.cluster import (
    ClusterClient,
    CommandFailed,
    InstallError,
    Progress,
    in_parallel,
    run_program,
)
from gtm.installer.fleet_file import ChartValues, FleetCluster, Images
from gtm.installer.platforms.detection import detect_platform
from gtm.installer.releases import merge_values
from gtm.model.errors import ConfigError
from gtm.model.report import SUGGESTED_WORKERS
from gtm.settings.yaml_writer import dump_yaml

_CONTROL_PLANE_SIZE = 3
_MAX_NAME_LENGTH = 40
"""Leaves room for suffixes such as `-gtm-manager-0` in a DNS label."""
_REGION_TEMPLATE = r"--output=jsonpath={.items[*].metadata.labels.topology\.kubernetes\.io/region}"


class _DiscoveredCluster(FleetCluster):
    """A cluster with its platform's values, and the comment that explains them."""

    comment: str


async def discover_clusters(kube_contexts: Sequence[str], warn: Progress) -> list[FleetCluster]:
    """Return a cluster for each context. The default is all contexts. Raises ConfigError."""
    try:
        config = json.loads(
            await run_program(["kubectl", "config", "view", "--output=json"], "kubectl config")
        )
    except CommandFailed as error:
        raise ConfigError(f"cannot read the kubeconfig: {error.stderr}".splitlines()) from None
    known = [entry["name"] for entry in config.get("contexts") or ()]
    if not known:
        raise ConfigError(
            ["the kubeconfig has no contexts. Set KUBECONFIG to your clusters' kubeconfig files."]
        )
    if unknown := ", ".join(context for context in kube_contexts if context not in known):
        raise ConfigError([f"the kubeconfig has no context {unknown}. Its contexts are: {', '.join(known)}"])

    async def read_region(cluster: ClusterClient) -> str:
        try:
            regions = (await cluster.kubectl("get", "nodes", _REGION_TEMPLATE, timeout_s=60)).split()
            cause = "its nodes have no region label"
        except CommandFailed as error:
            regions, cause = [], error.stderr.splitlines()[-1]
        if not regions:
            warn(f"warning: cluster {cluster.name}: set its region in the file ({cause})")
        return regions[0] if regions else cluster.name

    names = cluster_names(kube_contexts or known)
    specs = [FleetCluster(name=name, region=name, context=context) for context, name in names.items()]
    regions = await in_parallel((ClusterClient(spec, "default") for spec in specs), read_region)
    sites = choose_control_plane(regions)
    specs = [
        FleetCluster(name=name, region=regions[name], context=context, control_plane=name in sites)
        for context, name in names.items()
    ]
    clients = (ClusterClient(spec, "default") for spec in specs)
    return list((await in_parallel(clients, lambda cluster: _fit_to_platform(cluster, warn))).values())


async def _fit_to_platform(cluster: ClusterClient, warn: Progress) -> FleetCluster:
    try:
        version = await server_version(cluster)
        platform = await detect_platform(cluster, version, (await cluster.kubectl("api-versions")).split())
    except ConfigError, InstallError:
        warn(f"warning: cluster {cluster.name}: cannot read its platform, so it gets the default Helm values")
        return cluster.spec
    if platform is None:
        return cluster.spec
    return _DiscoveredCluster(
        **cluster.spec.model_dump(exclude_unset=True),
        namespace_labels=platform.namespace_labels,
        values=ChartValues(**merge_values(platform.values)),
        comment=f"{platform.name}: {platform.notes}",
    )


def cluster_names(kube_contexts: Sequence[str]) -> dict[str, str]:
    """Return a unique name for each context, without the prefixes of EKS, GKE, kubeadm and kind."""
    names: dict[str, str] = {}
    for context in dict.fromkeys(kube_contexts):
        short = re.sub(r"^(arn:.*/|gke_.*_|.*@|kind-)|\.eksctl\.io$", "", context).lower()
        name = base = re.sub("[^a-z0-9]+", "-", short)[:_MAX_NAME_LENGTH].strip("-") or "cluster"
        number = 1
        while name == "control" or name in names.values():
            number += 1
            name = f"{base}-{number}"
        names[context] = name
    return names


def choose_control_plane(region_by_cluster: Mapping[str, str]) -> list[str]:
    """Return up to three clusters, in as many regions as possible."""
    first_by_region: dict[str, str] = {}
    for name, region in region_by_cluster.items():
        first_by_region.setdefault(region, name)
    return list(dict.fromkeys([*first_by_region.values(), *region_by_cluster]))[:_CONTROL_PLANE_SIZE]


def format_fleet_file(domain: str, image_registry: str, clusters: Sequence[FleetCluster]) -> str:
    images = Images()
    if registry := image_registry.rstrip("/"):
        images = Images(manager=f"{registry}/gtm-manager", agent=f"{registry}/gtm-cluster-agent")
    sections = {
        "The DNS zone that you delegate to gtm. Certificates contain it, so it cannot change later.": {
            "domain": domain
        },
        "Every cluster must be able to pull these images. Change the tag to upgrade.": {
            "images": images.model_dump()
        },
        "Add sidecars to the pods of labelled namespaces.": {"sidecars": False},
        "Change each cluster's DNS to resolve .global and clusterset.local names.": {"cluster_dns": False},
        "Helm values for the charts gtm-manager and gtm-cluster-agent. A cluster can have its own.": {
            "values": {"manager": {}, "agent": {"gateway": {"concurrency": SUGGESTED_WORKERS}}}
        },
    }
    parts = [f"# {comment}\n{_to_yaml(fields)}" for comment, fields in sections.items()]
    heading = (
        "# Control plane clusters run etcd, managers and DNS nodes. Three of them survive the loss of one."
    )
    return "\n".join([*parts, heading, "clusters:", "".join(map(_format_cluster, clusters))])


def _format_cluster(spec: FleetCluster) -> str:
    fields = spec.model_dump(include={"name", "region", "context", "control_plane"})
    fields |= spec.model_dump(include={"namespace_labels", "values"}, exclude_defaults=True)
    comment = spec.comment if isinstance(spec, _DiscoveredCluster) else ""
    return "".join(f"# {line}\n" for line in textwrap.wrap(comment, 100)) + _to_yaml([fields])


def _to_yaml(content: object) -> str:
    return dump_yaml(content)
