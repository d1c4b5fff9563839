# SPDX-License-Identifier: Apache-2.0
"""Reads a cluster's installation, and stores the installer's record in it. The record contains no secret."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

import msgspec

from gtm.installer.addresses import ClusterAddresses, read_addresses
from gtm.installer.cluster import MANAGED_BY_LABEL, ClusterClient, InstallError, Manifest
from gtm.installer.fleet_file import FleetCluster, FleetFile, HelmValues
from gtm.installer.incident_baseline import (
    PreUpgradeIncidents,
)
from gtm.installer.releases import AGENT, MANAGER, InstalledRelease, ReleaseDefinition, read_release

RECORD_NAME = "gtm-fleet"
_RECORD_KEY = "record.json"


class RecordedFleetMember(msgspec.Struct, frozen=True, kw_only=True):
    """The facts that are needed while a cluster is down, or after it has left the fleet file."""

    name: str
    region: str
    uid: str
    """The UID of the namespace kube-system, which identifies a Kubernetes cluster."""
    context: str | None = None
    """The name of the kubeconfig context."""
    kubeconfig: str | None = None
    control_plane: bool = True
    addresses: ClusterAddresses = ClusterAddresses()
    dns_nodes: tuple[str, ...] = ()
    """While the cluster is down, the DNS nodes that will need their etcd users when it returns."""

    def client(self, namespace: str) -> ClusterClient:
        spec = FleetCluster(
            name=self.name,
            region=self.region,
            context=self.context,
            kubeconfig=Path(self.kubeconfig) if self.kubeconfig else None,
            control_plane=self.control_plane,
        )
        return ClusterClient(spec, namespace)


class RecordedMachine(msgspec.Struct, frozen=True, kw_only=True):
    """A tie-breaker on a VM. It is recorded before etcd learns of it."""

    name: str
    address: str
    has_joined: bool = False
    """Whether its member was ever promoted. Until then, no client dials it, and its witness has no vote."""


class UnverifiedUpgrade(msgspec.Struct, frozen=True, kw_only=True):
    """An upgrade that has not passed the incident check. The next run starts with it."""

    release: str
    """The name of the upgraded Helm release."""
    known_incidents: PreUpgradeIncidents
    """The incidents that were active before the upgrade."""


class FleetRecord(msgspec.Struct, frozen=True, kw_only=True):
    """The content of the ConfigMap `gtm-fleet`."""

    domain: str
    cluster: str
    """The name of the cluster that stores this record."""
    members: tuple[RecordedFleetMember, ...] = ()
    """All clusters of the fleet. Only control plane clusters have this list."""
    unverified_upgrade: UnverifiedUpgrade | None = None
    machine: RecordedMachine | None = None
    generation: int = 0
    """Increases with each run that skips or removes a cluster, which makes that cluster's record outdated."""
    agent_generations: dict[str, int] = {}
    """How often each name's agent was revoked for good. See gtm.installer.agent_users."""

    @property
    def trust_domain(self) -> str:
        return f"{self.cluster}.{self.domain}"


@dataclass(slots=True, kw_only=True)
class ClusterInstallState:
    """The installation in one cluster."""

    kube_system_uid: str
    has_namespace: bool = True
    fleet_record: FleetRecord | None = None
    releases: dict[ReleaseDefinition, InstalledRelease] = field(default_factory=dict)
    workload_release_names: frozenset[str] = frozenset()
    """The release names on gtm's StatefulSets, including those that Helm did not install."""
    workload_versions: frozenset[str] = frozenset()
    """The gtm versions on those StatefulSets."""
    addresses: ClusterAddresses = ClusterAddresses()
    manager_volume: HelmValues = field(default_factory=dict)
    """The Helm values of the volume that the managers have, or will get."""

    def workload_values(self, release: ReleaseDefinition) -> HelmValues:
        """Return a release's installed values, or nothing if it is missing or has only Services."""
        installed = self.releases.get(release)
        return installed.values if installed and not installed.values.get("onlyServices") else {}

    @property
    def etcd_member(self) -> HelmValues:
        """The values of the installed etcd member, or nothing."""
        member: HelmValues = MANAGER.with_defaults(self.workload_values(MANAGER))["etcd"]["member"]
        return member if member["enabled"] else {}


def latest_generation(state_by_cluster: Mapping[str, ClusterInstallState]) -> int:
    records = (state.fleet_record for state in state_by_cluster.values())
    return max((record.generation for record in records if record and record.members), default=0)


def discard_outdated_members(state_by_cluster: Mapping[str, ClusterInstallState]) -> None:
    """Give a returned cluster the current members. Its own list may include sites that have since left."""
    records = (state.fleet_record for state in state_by_cluster.values())
    latest = max(
        (record for record in records if record and record.members),
        key=lambda record: record.generation,
        default=None,
    )
    for state in state_by_cluster.values():
        if latest and (own := state.fleet_record) and own.members and own.generation < latest.generation:
            state.fleet_record = msgspec.structs.replace(own, members=latest.members, machine=latest.machine)


def recorded_members(
    fleet: FleetFile, state_by_cluster: Mapping[str, ClusterInstallState]
) -> dict[str, RecordedFleetMember]:
    return {
        member.name: member
        for spec in fleet.control_plane_clusters
        if (state := state_by_cluster.get(spec.name)) and state.fleet_record
        for member in state.fleet_record.members
    }


async def read_state(cluster: ClusterClient) -> ClusterInstallState:
    namespaces = await cluster.list_objects(
        "namespaces", "kube-system", cluster.namespace, "--ignore-not-found"
    )
    uids = {namespace["metadata"]["name"]: namespace["metadata"]["uid"] for namespace in namespaces}
    state = ClusterInstallState(kube_system_uid=uids["kube-system"], has_namespace=cluster.namespace in uids)
    if state.has_namespace:
        state.fleet_record = await read_record(cluster)
        state.addresses = await read_addresses(cluster)
        workloads = await list_stateful_sets(cluster)
        labels = (workload["metadata"]["labels"] for workload in workloads)
        state.workload_versions = frozenset(each.get("app.kubernetes.io/version", "") for each in labels)
        # Argo CD can replace this label in an object's metadata, but never in its selector.
        state.workload_release_names = frozenset(
            workload["spec"]["selector"].get("matchLabels", {}).get("app.kubernetes.io/instance", "")
            for workload in workloads
        )
        for release in (MANAGER, AGENT):
            if installed := await read_release(cluster, release):
                state.releases[release] = installed
    return state


async def list_stateful_sets(cluster: ClusterClient) -> list[Manifest]:
    return await cluster.list_objects("statefulsets", "--selector=app.kubernetes.io/part-of=gtm")


async def write_record(cluster: ClusterClient, record: FleetRecord) -> None:
    await cluster.apply(
        {
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": {"name": RECORD_NAME, "labels": MANAGED_BY_LABEL},
            "data": {_RECORD_KEY: msgspec.json.encode(record).decode()},
        }
    )


async def read_record(cluster: ClusterClient) -> FleetRecord | None:
    config_map = await cluster.get("configmap", RECORD_NAME)
    if config_map is None:
        return None
    try:
        return msgspec.json.decode(config_map.get("data", {}).get(_RECORD_KEY, ""), type=FleetRecord)
    except msgspec.DecodeError as error:
        raise InstallError(
            f"cluster {cluster.name}: ConfigMap {RECORD_NAME} is invalid: {error}. "
            "Delete it, and run the command again."
        ) from None
