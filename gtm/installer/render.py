# SPDX-License-Identifier: Apache-2.0
"""Writes a fleet's charts, values and manifests for Argo CD or Flux. They contain no keys."""

import shutil
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from urllib.parse import urlsplit

from gtm.installer.access import check_each, server_version
from gtm.installer.addresses import ClusterAddresses, FleetAddresses, read_addresses
from gtm.installer.agent_users import recorded_generations, with_generations
from gtm.installer.certificates.sidecar_trust import read_sidecar_bundles, workload_identity
from gtm.installer.chart_manifests import preview_manifests
from gtm.installer.cluster import ClusterClient, InstallError, Manifest, Progress, cluster_clients
from gtm.installer.cluster_dns.forwarding import RESOLVER_SERVICE
from gtm.installer.delegation import describe_delegation
from gtm.installer.fleet_file import FleetCluster, FleetFile, HelmValues
from gtm.installer.outage.detection import DownClusters, find_down_clusters
from gtm.installer.plan import wrong_installation_error
from gtm.installer.releases import AGENT, MANAGER, ReleaseDefinition, merge_values
from gtm.installer.requirements import quoting_errors
from gtm.installer.resources import fleet_resources
from gtm.installer.state import FleetRecord, list_stateful_sets, read_record
from gtm.installer.values import manager_values, override_errors, release_values, with_initial_cluster
from gtm.installer.volumes.manager import manager_volume_values
from gtm.model.errors import ConfigError
from gtm.settings.yaml_writer import dump_yaml_documents

_PREPARE = "`gtm fleet apply --stop-after identities` creates the Services, and the Secrets with the keys"
_NEVER_PRUNE: Manifest = {
    "metadata": {
        "annotations": {
            "argocd.argoproj.io/sync-options": "Prune=false,Delete=false",
            "kustomize.toolkit.fluxcd.io/prune": "disabled",
        }
    }
}
"""Deleting the namespace would delete the CA keys. The charts' CRDs have the same annotations."""


@dataclass(frozen=True, slots=True, kw_only=True)
class _LiveCluster:
    addresses: ClusterAddresses
    has_all_addresses: bool
    has_workloads: bool
    manager_volume: HelmValues
    etcd_flags: Mapping[str, str]
    """The flags of the installed etcd member, if there is one."""
    record: FleetRecord | None


async def render_fleet(fleet: FleetFile, output_dir: Path, progress: Progress) -> DownClusters:
    """Write the files, and return skipped clusters. Without addresses, the values create only Services."""
    if fleet.tie_breaker and fleet.tie_breaker.address:
        raise ConfigError(["--render: cannot add a VM to etcd; run the tie-breaker in a Kubernetes cluster"])
    down = await find_down_clusters(fleet)
    _keep_files(down, output_dir, progress)
    live = await check_each(cluster_clients(fleet, without=down), partial(_read_cluster, fleet, progress))
    records = [cluster.record for cluster in live.values() if cluster.record]
    fleet = with_generations(fleet, recorded_generations(records))
    if errors := list(override_errors(fleet)):
        raise ConfigError(errors)
    pending = ", ".join(name for name, cluster in live.items() if not cluster.has_all_addresses)
    if pending:
        _require_new_fleet(pending, live, output_dir)
    addresses = {} if pending else {name: cluster.addresses for name, cluster in live.items()}
    addresses |= {name: cluster.member.addresses for name, cluster in down.items()}
    documents = {"resources.yaml": fleet_resources(fleet, addresses) if addresses else []}
    for spec in fleet.kubernetes_clusters:
        if spec.name in live:
            documents |= _cluster_files(fleet, spec, addresses, live, progress)
    _keep_managing_users(fleet, down, documents)
    bundles = await read_sidecar_bundles(fleet, without=down)
    if bundles and down:  # A new file would end the trust in the missing clusters' sidecars.
        progress("warning: workload-identity.yaml is not updated while a cluster is down.")
    elif bundles:
        documents["workload-identity.yaml"] = [workload_identity(fleet, bundles)]
    _write_files(output_dir, {name: dump_yaml_documents(content) for name, content in documents.items()})

    progress(
        f"Wrote {output_dir}. In each cluster, sync clusters/NAME/manifests.yaml and these Helm releases:"
    )
    for release in (MANAGER, AGENT):
        progress(f"  {release.name}: charts/{release.chart}, clusters/NAME/{release.name}-values.yaml")
    progress(
        "The charts hold the CRDs. With Flux, set install.crds and upgrade.crds to CreateReplace. "
        "With `helm template`, pass --include-crds."
    )
    progress("With Flux, also set chart.spec.reconcileStrategy to Revision, or it ignores changed values.")
    progress("Sync an upgrade to one cluster at a time, because new charts restart its etcd member.")
    progress(f"The files contain no keys. Before the first sync, {_PREPARE}.")
    _warn_of_removed_clusters(fleet, records, output_dir, progress)
    if pending:
        progress(
            f"warning: the values create only Services. Render again when {pending} have their addresses."
        )
        return down
    progress(_how_to_apply(fleet, addresses, output_dir / "resources.yaml"))
    if bundles:
        progress(
            "Also apply workload-identity.yaml. On a live fleet, copy only its `meshes` to your resource."
        )
    for line in describe_delegation(fleet, addresses):
        progress(line)
    return down


def _require_new_fleet(pending: str, live_clusters: Mapping[str, _LiveCluster], output_dir: Path) -> None:
    """Values with only the Services would make the GitOps controller delete the running pods."""
    problem = f"{pending}: a load balancer has no address, so nothing was written"
    if any(cluster.has_workloads for cluster in live_clusters.values()):
        raise InstallError(f"{problem}. {_PREPARE}.")
    resources = output_dir / "resources.yaml"  # It stays empty while the values create only Services.
    if resources.is_file() and resources.stat().st_size:
        raise InstallError(
            f"{problem}. {output_dir} describes a complete fleet, whose pods the new files would delete. "
            f"Check the contexts and the namespace. In new clusters, {_PREPARE}."
        )


def _how_to_apply(fleet: FleetFile, addresses: FleetAddresses, path: Path) -> str:
    values = (release_values(fleet, spec, addresses)[MANAGER] for spec in fleet.control_plane_clusters)
    if any(MANAGER.with_defaults(each)["documents"]["enabled"] for each in values):
        return (
            f"Also sync {path} to the clusters that read resources from Kubernetes. "
            "Do not use `gtm apply` on it then, which would discard your patches."
        )
    return f"When the managers are ready, run: gtm apply -f {path}"


def _warn_of_removed_clusters(
    fleet: FleetFile, records: Sequence[FleetRecord], output_dir: Path, progress: Progress
) -> None:
    names = {spec.name for spec in fleet.kubernetes_clusters}
    latest = max(records, key=lambda record: (bool(record.members), record.generation), default=None)
    for member in latest.members if latest else ():
        if member.name not in names:
            names.add(member.name)
            progress(
                f"warning: {member.name} left the fleet file, but is still part of the fleet. Before you "
                "commit, check its removal with `gtm fleet apply --stop-after identities --dry-run`. "
                "After the sync, run that command without --dry-run, and only then uninstall the cluster. "
                f"If it is lost, add `--forget {member.name}`."
            )
    for path in sorted((output_dir / "clusters").iterdir()):
        if path.is_dir() and path.name not in names:
            progress(f"warning: {path} belongs to no cluster of the fleet. Delete it.")


def _keep_files(down_clusters: DownClusters, output_dir: Path, progress: Progress) -> None:
    """Without its files, a GitOps controller could uninstall a cluster when it returns."""
    for name, cluster in down_clusters.items():
        directory = output_dir / "clusters" / name
        if not (directory / "manifests.yaml").exists():
            raise InstallError(
                f"{cluster.cause}\nTo render the other clusters, first copy the current files of {name} "
                f"to {directory}. Nothing was written."
            )
        progress(f"warning: {cluster.cause}")
        progress(f"warning: {directory} stays as it is. Render again when {name} is back.")


def _keep_managing_users(
    fleet: FleetFile, down_clusters: DownClusters, documents: Mapping[str, list[Manifest]]
) -> None:
    """Run the bootstrap Job at a site that is up. Without it, a new DNS node or cluster gets no etcd user."""
    sites = fleet.control_plane_clusters
    usual = manager_values(fleet, sites[0], {})["etcd"]["bootstrap"]
    site = next((spec for spec in sites if spec.name not in down_clusters), None)
    if down_clusters and site and usual["enabled"]:
        (values,) = documents[f"clusters/{site.name}/{MANAGER.name}-values.yaml"]
        skipped = (node for cluster in down_clusters.values() for node in cluster.member.dns_nodes)
        values["etcd"]["bootstrap"].update(enabled=True, dnsNodes=sorted({*usual["dnsNodes"], *skipped}))


async def _read_cluster(fleet: FleetFile, progress: Progress, cluster: ClusterClient) -> _LiveCluster:
    await server_version(cluster)
    record = await read_record(cluster)
    if record and (problem := wrong_installation_error(fleet, cluster.spec, record.trust_domain)):
        raise ConfigError([f"cluster {cluster.name}: {problem}"])
    manifests = await preview_manifests(fleet, cluster)
    if errors := [f"cluster {cluster.name}: {error}" for error in quoting_errors(manifests)]:
        raise ConfigError(errors)
    services = [manifest["metadata"]["name"] for manifest in manifests if manifest["kind"] == "Service"]
    addresses = await read_addresses(cluster)
    hosts = {
        f"{MANAGER.name}-etcd": addresses.etcd,
        f"{MANAGER.name}-manager": addresses.manager,
        f"{MANAGER.name}-dns": addresses.dns,
        f"{AGENT.name}-gateway": addresses.gateway,
    }
    workloads = await list_stateful_sets(cluster)
    etcd_arguments: list[str] = []
    for workload in workloads:
        if workload["metadata"]["name"] == f"{MANAGER.name}-etcd":
            etcd_arguments = workload["spec"]["template"]["spec"]["containers"][0]["args"]
    return _LiveCluster(
        addresses=addresses,
        has_all_addresses=all(hosts[name] for name in services if name in hosts),
        has_workloads=bool(workloads),
        record=record,
        manager_volume=await manager_volume_values(fleet, cluster, progress),
        etcd_flags=dict(argument.split("=", 1) for argument in etcd_arguments if "=" in argument),
    )


def _cluster_files(
    fleet: FleetFile,
    spec: FleetCluster,
    addresses: FleetAddresses,
    live_clusters: Mapping[str, _LiveCluster],
    progress: Progress,
) -> dict[str, list[Manifest]]:
    releases = release_values(fleet, spec, addresses)
    if MANAGER in releases:
        releases[MANAGER] = merge_values(live_clusters[spec.name].manager_volume, releases[MANAGER])
    if fleet.changes_cluster_dns(spec):
        progress(
            f"warning: {spec.name}: --render does not change cluster DNS. "
            f"Forward the zones global and clusterset.local to Service {RESOLVER_SERVICE}."
        )
    if spec in fleet.etcd_clusters:
        releases[MANAGER] = _with_live_membership(releases[MANAGER], spec.name, live_clusters, progress)
    namespace: Manifest = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": fleet.namespace}}
    if spec.namespace_labels:
        namespace["metadata"]["labels"] = spec.namespace_labels
    documents = {
        f"{release.name}-values.yaml": [merge_values(_keep_load_balancers(release), values)]
        for release, values in releases.items()
    }
    # The CRDs stay in the charts. A CRD that a chart of 0.7 stored has no protection, so Argo CD
    # would prune it if the chart dropped it.
    documents["manifests.yaml"] = [merge_values(namespace, _NEVER_PRUNE)]
    return {f"clusters/{spec.name}/{name}": content for name, content in documents.items()}


def _keep_load_balancers(release: ReleaseDefinition) -> HelmValues:
    """Flux uninstalls a release before it retries, and new load balancers would get new addresses."""
    keep = {"service": {"annotations": {"helm.sh/resource-policy": "keep"}}}
    if release is AGENT:
        return {"gateway": keep}
    return {"manager": keep, "dns": keep, "etcd": {"member": keep}}


def _with_live_membership(
    values: HelmValues, cluster_name: str, live_clusters: Mapping[str, _LiveCluster], progress: Progress
) -> HelmValues:
    """Keep an installed member's flags, so that a new member does not restart all others at once."""
    if flags := live_clusters[cluster_name].etcd_flags:
        return with_initial_cluster(values, _initial_members(flags), flags["--initial-cluster-state"])
    member = values["etcd"]["member"]
    installed = [
        _initial_members(cluster.etcd_flags) for cluster in live_clusters.values() if cluster.etcd_flags
    ]
    if member["state"] == "new" and all(members == member["members"] for members in installed):
        return values
    progress(
        f"warning: {cluster_name} joins a running etcd. After the sync, run `gtm rejoin {cluster_name}`."
    )
    return with_initial_cluster(values, member["members"], "existing")


def _initial_members(etcd_flags: Mapping[str, str]) -> dict[str, str]:
    peers = (peer.split("=", 1) for peer in etcd_flags["--initial-cluster"].split(","))
    return {name: urlsplit(url).hostname or "" for name, url in peers}


def _write_files(directory: Path, text_by_file_name: Mapping[str, str]) -> None:
    for name, text in text_by_file_name.items():
        if "PRIVATE KEY-----" in " ".join(text.split()):
            raise ConfigError(
                [f"{name} would contain a private key. Move it from the Helm values to a Secret."]
            )
    try:
        for name, text in text_by_file_name.items():
            (directory / name).parent.mkdir(parents=True, exist_ok=True)
            (directory / name).write_text(text, encoding="utf-8")
        for release in (MANAGER, AGENT):
            chart = directory / "charts" / release.chart
            if chart.exists():  # A template from an older version must not remain.
                shutil.rmtree(chart)
            shutil.copytree(release.chart_path, chart)
    except OSError as error:
        raise ConfigError([f"--render: cannot write {directory}: {error}"]) from None
