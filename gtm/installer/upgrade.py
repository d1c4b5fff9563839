# SPDX-License-Identifier: Apache-2.0
"""Upgrades one release of a live fleet, and lets the run continue only if no new incident follows."""

from gtm.installer import _gateway_rollout
from gtm.installer.cluster import ClusterClient, CommandFailed
from gtm.installer.etcd.checks import check_members, watching_addresses
from gtm.installer.incident_baseline import PreUpgradeIncidents
from gtm.installer.installation import Installation
from gtm.installer.platforms.merged_ports import restore_ports
from gtm.installer.releases import AGENT, MANAGER, ReleaseDefinition
from gtm.installer.state import UnverifiedUpgrade
from gtm.installer.workloads import is_rolled_out

_LEADER_LABEL = "gtm.internal/speaks"


async def resume_upgrade(installation: Installation) -> None:
    """Finish the upgrade at which an earlier run stopped. Its incident still counts as new."""
    for cluster in installation.clusters:
        if unverified := installation.unverified_upgrade(cluster):
            installation.known_incidents = unverified.known_incidents
            release = MANAGER if unverified.release == MANAGER.name else AGENT
            if installation.is_current(cluster, release):  # The run may have stopped right after Helm.
                await restore_ports(cluster, await cluster.helm("status", release.name, "--output=json"))
            await upgrade_release(installation, cluster, release)


async def upgrade_release(
    installation: Installation, cluster: ClusterClient, release: ReleaseDefinition
) -> None:
    """Raises InstallError if the pods stay unready, etcd loses a member, or a new incident persists."""
    try:
        await _upgrade_release(installation, cluster, release)
    finally:
        if release == AGENT:  # A pause that outlasts the run would block `helm rollback`.
            await _gateway_rollout.end_gateway_pause(cluster, installation.progress)


async def _upgrade_release(
    installation: Installation, cluster: ClusterClient, release: ReleaseDefinition
) -> None:
    if installation.is_current(cluster, release) and not installation.unverified_upgrade(cluster):
        await installation.wait_until_ready(cluster, release)
        return
    installation.progress(f"  {cluster.name}: upgrading {release.chart}")
    await check_members(installation, etcd_peers_to_await(installation, cluster, release))
    is_checked = installation.options.wait_for_ready and not installation.options.force
    if is_checked:
        await _record_unverified_upgrade(installation, cluster, release)
    if release == AGENT:
        try:
            await _label_only_agent(cluster)
        except CommandFailed as error:  # An installer needs no permission to patch pods.
            installation.progress(f"  warning: new gateways must wait for the upgraded agent: {error}")
        await _pause_gateways(installation, cluster)
    await installation.install(cluster, release)
    async with watching_addresses(installation):
        await installation.wait_until_ready(cluster, release)
        if is_checked:
            await installation.api.require_no_new_incident(
                cluster.name,
                installation.known_incidents or PreUpgradeIncidents(),
                installation.options.accepted_causes,
            )
        if release == MANAGER:
            await check_members(installation)
    await installation.save_record(cluster, None)


async def _pause_gateways(installation: Installation, cluster: ClusterClient) -> None:
    """The wait for the release resumes them. The repair of an unhealthy release must not be delayed."""
    installed = installation.state_by_cluster[cluster.name].workload_values(AGENT)
    must_follow = _gateway_rollout.must_follow_agents(installed, installation.values(cluster, AGENT))
    if not must_follow or not installation.options.wait_for_ready:
        return
    agents = await cluster.get("statefulset", f"{AGENT.name}-agent")
    gateways = await cluster.get("deployment", _gateway_rollout.GATEWAY_DEPLOYMENT)
    if not agents or not gateways or gateways["spec"].get("paused"):
        return
    if is_rolled_out(agents) and is_rolled_out(gateways):
        installation.progress(
            f"  {cluster.name}: pausing the gateways' rollout until the agents are ready. "
            f"If this run is killed, repeat it or run `{_gateway_rollout.resume_command(cluster)}`."
        )
        await _gateway_rollout.set_gateways_paused(cluster, paused=True)


async def _label_only_agent(cluster: ClusterClient) -> None:
    """With a second agent, the Service selects the elected pod. The old pod must serve until there is one."""
    service = await cluster.get("service", f"{AGENT.name}-agent")
    labels = service["spec"].get("selector") if service else None
    if labels and _LEADER_LABEL not in labels:
        selector = ",".join(f"{name}={value}" for name, value in labels.items())
        await cluster.kubectl(
            "label", "pods", f"--selector={selector}", "--overwrite", f"{_LEADER_LABEL}=true"
        )


def etcd_peers_to_await(
    installation: Installation, cluster_to_upgrade: ClusterClient, release: ReleaseDefinition
) -> list[ClusterClient]:
    """An upgrade may restart the cluster's etcd member, so the quorum needs the others, even with --force."""
    states = installation.state_by_cluster
    if (
        not installation.options.wait_for_ready
        or installation.must_restore_quorum  # No member is ready without a quorum.
        or release != MANAGER
        or not states[cluster_to_upgrade.name].etcd_member
    ):
        return []
    return [
        peer for peer in installation.etcd_clusters() if peer != cluster_to_upgrade and peer.name in states
    ]


async def _record_unverified_upgrade(
    installation: Installation, cluster_to_upgrade: ClusterClient, release: ReleaseDefinition
) -> None:
    if installation.known_incidents is None:
        installation.known_incidents = await installation.api.known_incidents()
    unverified = UnverifiedUpgrade(release=release.name, known_incidents=installation.known_incidents)
    await installation.save_record(cluster_to_upgrade, unverified)
