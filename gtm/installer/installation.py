# SPDX-License-Identifier: Apache-2.0
"""The state that the stages of one `gtm fleet apply` share, and the checks before its first change."""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from enum import StrEnum
from pathlib import Path

from gtm.installer.addresses import FleetAddresses, host_port
from gtm.installer.agent_users import recorded_generations, with_generations
from gtm.installer.cluster import ClusterClient, CommandFailed, Progress, cluster_clients, in_parallel
from gtm.installer.etcd.survey import current_members, survey_members
from gtm.installer.fleet_api import FleetApi
from gtm.installer.fleet_file import FleetFile, HelmValues
from gtm.installer.gitops import (
    check_forgotten,
    check_remaining_quorum,
    has_foreign_release,
    has_pods_without_release,
)
from gtm.installer.identities import check_identities
from gtm.installer.incident_baseline import (
    PreUpgradeIncidents,
)
from gtm.installer.outage.detection import DownClusters
from gtm.installer.outage.safety import check_partial_apply, quorum_warnings
from gtm.installer.plan import (
    FleetMembershipPlan,
    FleetState,
    changed_etcd_services,
    check_helm_ownership,
    cluster_addresses,
    desired_values,
    moved_etcd_members,
    plan_changes,
)
from gtm.installer.preflight import check_clusters
from gtm.installer.releases import MANAGER, InstalledRelease, ReleaseDefinition, install_release
from gtm.installer.state import (
    ClusterInstallState,
    FleetRecord,
    RecordedFleetMember,
    RecordedMachine,
    UnverifiedUpgrade,
    discard_outdated_members,
    latest_generation,
    read_state,
    recorded_members,
    write_record,
)
from gtm.installer.tie_breaker.record import (
    machine_addresses,
    recorded_machine,
)
from gtm.installer.uninstall_checks import injected_pod_warnings
from gtm.installer.values import ETCD_CLIENT_PORT
from gtm.installer.volumes.manager import manager_volume_values
from gtm.installer.workloads import component_selector, wait_for_workloads
from gtm.model.errors import ConfigError, GuardRefused


class FleetApplyStage(StrEnum):
    """The stages of `gtm fleet apply`, in order."""

    SERVICES = "services"
    IDENTITIES = "identities"
    CONTROL_PLANE = "control-plane"
    AGENTS = "agents"
    RESOURCES = "resources"


@dataclass(frozen=True, slots=True, kw_only=True)
class FleetApplyOptions:
    """The flags of `gtm fleet apply`."""

    timeout_s: float
    ca_import_dir: Path | None = None
    stop_after: FleetApplyStage | None = None
    wait_for_ready: bool = True
    force: bool = False
    dry_run: bool = False
    forgotten_clusters: frozenset[str] = frozenset()
    accepted_causes: frozenset[str] = frozenset()

    @property
    def changes_workloads(self) -> bool:
        return self.stop_after not in (FleetApplyStage.SERVICES, FleetApplyStage.IDENTITIES)


@dataclass(slots=True, kw_only=True)
class Installation:
    """A fleet during a change. The stages keep `state_by_cluster` and `pending_removals` up to date."""

    fleet: FleetFile
    options: FleetApplyOptions
    api: FleetApi
    progress: Progress
    plan: FleetMembershipPlan
    state_by_cluster: FleetState
    pending_removals: list[RecordedFleetMember]
    """The clusters that are still to be removed."""
    state_by_removed_cluster: Mapping[str, ClusterInstallState] = field(default_factory=dict)
    known_incidents: PreUpgradeIncidents | None = None
    """The incidents from before the first upgrade, or None until then."""
    machine: RecordedMachine | None = None
    """The tie-breaker's VM."""
    machine_has_vote: bool = False
    """Whether this run has seen the VM's member among etcd's voters."""
    must_await_control_plane: bool = False
    """Whether the control plane is upgraded one site at a time despite `--no-wait`."""
    down_clusters: DownClusters = field(default_factory=dict)
    """The clusters that this run skips. `clusters` and `state_by_cluster` omit them."""
    must_restore_quorum: bool = False
    """Whether an unfinished upgrade has left etcd without a quorum, because another member is down."""
    record_generation: int = 0
    agent_generations: dict[str, int] = field(default_factory=dict)
    is_gitops: bool = False
    """Whether this run removes clusters from a fleet whose pods a GitOps controller deploys."""
    synced_members: list[ClusterClient] = field(default_factory=list)
    """In such a run, the clusters that stay and whose members are part of the current quorum."""

    @property
    def clusters(self) -> list[ClusterClient]:
        return cluster_clients(self.fleet, without=self.down_clusters)

    @property
    def addresses(self) -> FleetAddresses:
        addresses = cluster_addresses(self.fleet, self.state_by_cluster)
        return addresses | machine_addresses(self.fleet, self.machine)

    def etcd_clusters(self) -> list[ClusterClient]:
        """Return the clusters with an installed etcd member, including those still to be removed."""
        leaving = [
            member.client(self.fleet.namespace)
            for member in self.pending_removals
            if member.name in self.state_by_removed_cluster
            and self.state_by_removed_cluster[member.name].etcd_member
        ]
        return [
            cluster for cluster in self.clusters if self.state_by_cluster[cluster.name].etcd_member
        ] + leaving

    def bootstrap_cluster(self) -> ClusterClient:
        """Return the cluster that manages etcd's users: one that is installed already, if there is one."""
        sites = [cluster for cluster in self.clusters if cluster.spec.control_plane]
        return min(
            sites,
            key=lambda site: (
                site not in self.synced_members,
                self.is_gitops and not _has_managers(self.state_by_cluster[site.name]),
                site.name in self.plan.clusters_joining_etcd,
                site.name in self.plan.clusters_not_yet_installed,
            ),
        )

    def values(self, cluster: ClusterClient, release: ReleaseDefinition) -> HelmValues:
        return desired_values(self.fleet, cluster.spec, self.state_by_cluster, self.addresses)[release]

    def job_values(self, cluster: ClusterClient) -> HelmValues:
        """Return the values of a bootstrap Job, which dials only the first of etcd's endpoints."""
        values = self.values(cluster, MANAGER)
        down = {host_port(self.addresses[name].etcd, ETCD_CLIENT_PORT) for name in self.down_clusters}
        values["etcd"]["endpoints"] = sorted(values["etcd"]["endpoints"], key=lambda address: address in down)
        return values

    def is_current(self, cluster: ClusterClient, release: ReleaseDefinition) -> bool:
        installed = self.state_by_cluster[cluster.name].releases.get(release)
        return installed is not None and installed.matches(release, self.values(cluster, release))

    async def install(
        self, cluster: ClusterClient, release: ReleaseDefinition, values: HelmValues | None = None
    ) -> None:
        """Install a release with the given or desired values, unless it has them already."""
        values = values or self.values(cluster, release)
        releases = self.state_by_cluster[cluster.name].releases
        if release not in releases or not releases[release].matches(release, values):
            await install_release(cluster, release, values)
            releases[release] = InstalledRelease(values=values, description=release.description(values))

    async def wait_until_ready(self, cluster: ClusterClient, release: ReleaseDefinition) -> None:
        if self.options.wait_for_ready:
            selector = f"app.kubernetes.io/instance={release.name}"
            await wait_for_workloads(cluster, selector, self.options.timeout_s, self.progress)
            self.progress(f"  {cluster.name}: {release.chart} is ready")

    def unverified_upgrade(self, cluster: ClusterClient) -> UnverifiedUpgrade | None:
        record = self.state_by_cluster[cluster.name].fleet_record
        return record.unverified_upgrade if record else None

    async def save_records(self) -> None:
        await in_parallel(
            self.clusters, lambda cluster: self.save_record(cluster, self.unverified_upgrade(cluster))
        )

    async def save_record(self, cluster: ClusterClient, unverified_upgrade: UnverifiedUpgrade | None) -> None:
        record = FleetRecord(
            domain=self.fleet.domain,
            cluster=cluster.name,
            members=(*self._members(), *self.pending_removals) if cluster.spec.control_plane else (),
            unverified_upgrade=unverified_upgrade,
            machine=self.machine if cluster.spec.control_plane else None,
            generation=self.record_generation,
            agent_generations=dict(self.agent_generations),
        )
        if record != self.state_by_cluster[cluster.name].fleet_record:
            await write_record(cluster, record)
            self.state_by_cluster[cluster.name].fleet_record = record

    def _members(self) -> list[RecordedFleetMember]:
        return [
            self.down_clusters[spec.name].member
            if spec.name in self.down_clusters
            else RecordedFleetMember(
                name=spec.name,
                region=spec.region,
                uid=self.state_by_cluster[spec.name].kube_system_uid,
                context=spec.context,
                kubeconfig=str(spec.kubeconfig) if spec.kubeconfig else None,
                control_plane=spec.control_plane,
                addresses=self.state_by_cluster[spec.name].addresses,
            )
            for spec in self.fleet.kubernetes_clusters
        ]


async def inspect_fleet(
    fleet: FleetFile,
    options: FleetApplyOptions,
    api: FleetApi,
    progress: Progress,
    down_clusters: DownClusters | None = None,
) -> Installation:
    """Run every check that is possible before a change. This function changes no cluster."""
    for warning in await check_clusters(fleet, cluster_clients(fleet, without=down_clusters or ())):
        progress(f"warning: {warning}")
    installation = await plan_installation(fleet, options, api, progress, down_clusters)
    for member in installation.pending_removals:
        force = options.force and member.name not in options.forgotten_clusters
        await api.check_removal(
            member.name, force=force, wait=installation.is_gitops, may_be_in_git=options.dry_run
        )
    return installation


async def plan_installation(
    fleet: FleetFile,
    options: FleetApplyOptions,
    api: FleetApi,
    progress: Progress,
    down_clusters: DownClusters | None = None,
) -> Installation:
    """Compare the file with clusters that meet the requirements, and reject unsafe changes."""
    down_clusters = down_clusters or {}
    clusters = cluster_clients(fleet, without=down_clusters)
    state_by_cluster = await in_parallel(clusters, read_state)
    discard_outdated_members(state_by_cluster)
    generations = recorded_generations(state.fleet_record for state in state_by_cluster.values())
    fleet = with_generations(fleet, generations)
    clusters = cluster_clients(fleet, without=down_clusters)
    if is_gitops := _is_gitops_removal(fleet, options, state_by_cluster):
        check_forgotten(
            options.forgotten_clusters, {*recorded_members(fleet, state_by_cluster), *generations}
        )
        options = replace(options, stop_after=FleetApplyStage.IDENTITIES)
    survey = await survey_members([site for site in clusters if state_by_cluster[site.name].etcd_member])
    plan = plan_changes(
        fleet, state_by_cluster, options.forgotten_clusters, survey.is_excluded, is_gitops=is_gitops
    )
    synced_members = await _remaining_members(fleet, clusters, state_by_cluster, plan) if is_gitops else []
    removed_states = {
        member.name: await _read_removed_cluster(fleet, member, state_by_cluster)
        for member in plan.removed_clusters
        if member.name not in options.forgotten_clusters
    }
    has_quorum = any(view.has_leader for view in survey.views.values())
    if options.changes_workloads:
        check_helm_ownership({**state_by_cluster, **removed_states})
        if down_clusters:
            check_partial_apply(fleet, state_by_cluster, plan, down_clusters, has_quorum=has_quorum)
    if not options.wait_for_ready and _needs_waiting(plan):
        raise ConfigError(["--no-wait: removing a cluster or adding an etcd member requires waiting"])
    must_await_control_plane = (
        options.changes_workloads
        and not options.wait_for_ready
        and await _may_lose_etcd_addresses(fleet, state_by_cluster)
    )
    volumes = await in_parallel(clusters, lambda cluster: manager_volume_values(fleet, cluster, progress))
    for name, volume in volumes.items():
        state_by_cluster[name].manager_volume = volume
    await check_identities(fleet, clusters, ca_import_dir=options.ca_import_dir)
    # An added cluster may take over the traffic, so the drain is then checked only when it starts.
    if (is_gitops or (plan.is_fleet_live and not plan.clusters_not_yet_installed)) and not options.force:
        for name in removed_states:
            await api.check_drain(name)
    return Installation(
        fleet=fleet,
        options=options,
        api=api,
        progress=progress,
        plan=plan,
        state_by_cluster=state_by_cluster,
        pending_removals=list(plan.removed_clusters),
        state_by_removed_cluster=removed_states,
        machine=recorded_machine(state_by_cluster),
        must_await_control_plane=must_await_control_plane,
        down_clusters=down_clusters,
        must_restore_quorum=not has_quorum and any(down.has_vote for down in down_clusters.values()),
        record_generation=latest_generation(state_by_cluster) + bool(down_clusters),
        agent_generations=generations,
        is_gitops=is_gitops,
        synced_members=synced_members,
    )


def _needs_waiting(plan: FleetMembershipPlan) -> bool:
    return any(
        (
            plan.removed_clusters,
            plan.removed_machine,
            plan.clusters_joining_etcd,
            plan.clusters_rejoining_etcd,
        )
    )


def _is_gitops_removal(fleet: FleetFile, options: FleetApplyOptions, state_by_cluster: FleetState) -> bool:
    """The installer may upgrade a release that another tool wrote, unless `--stop-after` prevents that."""
    listed = {spec.name for spec in fleet.kubernetes_clusters}
    if not (options.forgotten_clusters or recorded_members(fleet, state_by_cluster).keys() - listed):
        return False
    if any(map(has_pods_without_release, state_by_cluster.values())):
        return options.stop_after is not FleetApplyStage.SERVICES
    is_foreign = any(map(has_foreign_release, state_by_cluster.values()))
    return is_foreign and options.stop_after is FleetApplyStage.IDENTITIES


def _has_managers(state: ClusterInstallState) -> bool:
    return MANAGER.name in state.workload_release_names


async def _remaining_members(
    fleet: FleetFile, clusters: list[ClusterClient], state_by_cluster: FleetState, plan: FleetMembershipPlan
) -> list[ClusterClient]:
    """Ask etcd itself, and raise GuardRefused unless a control plane with a quorum stays."""
    sites = [site for site in clusters if _has_managers(state_by_cluster[site.name])]
    if all(site.spec.is_tie_breaker for site in sites):
        raise GuardRefused(
            "the file keeps no running control plane cluster. Nothing was changed. "
            "Add the new clusters first, then remove the old ones."
        )
    if fleet.etcd:
        return []
    members, voters = await current_members([site for site in sites if site.spec in fleet.etcd_clusters])
    leaving = [member.name for member in plan.removed_clusters]
    check_remaining_quorum(voters, [member.name for member in members], leaving)
    return members


async def _may_lose_etcd_addresses(fleet: FleetFile, state_by_cluster: FleetState) -> bool:
    """Return whether the run could leave several members of a running etcd without their addresses."""
    changed = changed_etcd_services(fleet, state_by_cluster)
    if not changed or len({*changed, *moved_etcd_members(fleet, state_by_cluster)}) < 2:
        return False
    selector = f"--selector={component_selector('etcd')}"
    pods = await in_parallel(cluster_clients(fleet), lambda cluster: cluster.list_objects("pods", selector))
    return any(pods.values())


async def plan_warnings(installation: Installation) -> list[str]:
    """Return the risks to traffic that the operator must see before the first change."""
    warnings = [cluster.cause for cluster in installation.down_clusters.values()]
    if installation.options.changes_workloads:
        warnings += quorum_warnings(
            installation.fleet, installation.state_by_cluster, installation.down_clusters
        )
    if installation.must_await_control_plane:
        warnings.append(
            "etcd's Service changes, so the control plane is upgraded one cluster at a time despite "
            "--no-wait. Agents and gateways restart in all clusters at once, and requests can fail."
        )
    elif (
        installation.plan.is_fleet_live
        and installation.options.changes_workloads
        and not installation.options.wait_for_ready
    ):
        warnings.append(
            "with --no-wait, an upgrade restarts pods in all clusters at once. etcd can lose its quorum, "
            "and requests can fail. Omit the flag to upgrade one cluster at a time."
        )
    for member in installation.pending_removals:
        if member.name in installation.state_by_removed_cluster:
            warnings += await injected_pod_warnings(member.client(installation.fleet.namespace))
    return warnings


async def _read_removed_cluster(
    fleet: FleetFile, removed_member: RecordedFleetMember, state_by_cluster: FleetState
) -> ClusterInstallState:
    try:
        state = await read_state(removed_member.client(fleet.namespace))
    except CommandFailed as error:
        problem = f"is unreachable: {error.stderr}"
    else:
        is_reused = any(other.kube_system_uid == state.kube_system_uid for other in state_by_cluster.values())
        if state.fleet_record and (state.fleet_record.cluster, state.fleet_record.domain) != (
            removed_member.name,
            fleet.domain,
        ):
            is_reused = True
        if state.kube_system_uid == removed_member.uid and not is_reused:
            return state
        problem = "now points to another cluster or installation"
    raise ConfigError(
        [
            f"cluster {removed_member.name} was removed from the fleet file, and its context {problem}",
            (
                f"Restore access to remove it cleanly. "
                f"If it is gone for good, pass `--forget {removed_member.name}`."
            ),
        ]
    )
