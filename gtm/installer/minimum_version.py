# SPDX-License-Identifier: Apache-2.0
"""Stops `gtm fleet apply` while a chart, process or Envoy bootstrap is older than the minimum version."""

from collections.abc import Collection

from gtm.api.client import ApiUnreachable
from gtm.installer.cluster import CommandFailed, InstallError
from gtm.installer.installation import FleetApplyStage, Installation
from gtm.model.errors import StoreUnavailable
from gtm.model.release import MINIMUM_VERSION, is_too_old


async def check_minimum_version(installation: Installation) -> None:
    """Raises InstallError. A run that repairs etcd, or only removes clusters, gets a warning instead."""
    found = [
        f"the charts in {name} ({version})"
        for name, state in sorted(installation.state_by_cluster.items())
        for version in sorted(filter(is_too_old, state.workload_versions))
    ]
    if installation.plan.is_fleet_live:
        found += await _ask_managers(installation)
    if not found:
        return
    problem = f"these are older than the minimum version {MINIMUM_VERSION}: {', '.join(found)}"
    if (
        installation.plan.clusters_rejoining_etcd
        or installation.must_restore_quorum
        or installation.is_gitops
    ):
        installation.progress(f"warning: {problem}")
        return
    raise InstallError(
        f"{problem}. Nothing was changed. First upgrade the fleet with gtm {MINIMUM_VERSION}, and restart "
        "each gateway outside the charts with the output of `gtm xds bootstrap`."
    )


async def _ask_managers(installation: Installation) -> list[str]:
    """Silent managers are no error, because the run may repair them."""
    leaving = {member.name for member in installation.pending_removals}
    try:
        async with installation.api.connect() as client:
            processes = await client.get("witnesses")
            clusters = {row["cluster"] for row in await client.get("gateways") if row.get("old_bootstrap")}
    except (ApiUnreachable, StoreUnavailable, CommandFailed, InstallError) as error:
        installation.progress(f"warning: cannot check the versions of the running processes: {error}")
        return []
    running = {row["name"]: row for row in processes if row["heartbeat"] and not row.get("stale")}
    staying = {name: row for name, row in running.items() if leaving.isdisjoint((name, row["site"]))}
    kept = clusters.intersection(staying).difference(_clusters_with_new_bootstraps(installation))
    return [
        *(f"{name} ({row['version']})" for name, row in staying.items() if is_too_old(row["version"])),
        *(f"a gateway's bootstrap in {name}" for name in sorted(kept)),
    ]


def _clusters_with_new_bootstraps(installation: Installation) -> Collection[str]:
    """The agent's chart holds the bootstrap of its gateways."""
    if installation.options.stop_after not in (None, FleetApplyStage.AGENTS, FleetApplyStage.RESOURCES):
        return ()
    return installation.state_by_cluster.keys()
