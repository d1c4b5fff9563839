# SPDX-License-Identifier: Apache-2.0
"""Makes the installed members one etcd again, before `gtm fleet apply` writes to it or upgrades anything."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial

from gtm.installer.cluster import ClusterClient, in_parallel
from gtm.installer.etcd.host import KubernetesHost, delete_journal, find_journal
from gtm.installer.etcd.new_address import move_members, update_endpoints, values_with_new_addresses
from gtm.installer.etcd.sites import read_template, recovery_site, root_config
from gtm.installer.etcd.survey import EtcdSurvey, read_view, survey_members
from gtm.installer.etcd_members import peer_url
from gtm.installer.installation import Installation
from gtm.installer.polling import wait_until_clear
from gtm.installer.releases import MANAGER, read_release
from gtm.model.errors import GuardRefused
from gtm.takeover.journal import read_journal
from gtm.takeover.rejoin import plan_rejoin, rejoin

_ELECTION_S = 6.0
"""The chart's members start an election within twice their election timeout."""


async def repair_etcd(installation: Installation) -> None:
    members = [
        cluster
        for cluster in installation.etcd_clusters()
        if cluster.name in installation.state_by_cluster
        and cluster.name not in installation.plan.clusters_joining_etcd
    ]
    journals = await in_parallel(members, find_journal)
    survey = await survey_members(installation.etcd_clusters())
    recovered = [member for member in members if journals[member.name] is not None]
    if silent := [
        site for site in recovered if not (site.name in survey.views or survey.is_excluded(site.name))
    ]:
        await in_parallel(silent, partial(_resume_survivor, installation))
        survey = await survey_members(installation.etcd_clusters())
    if await _has_lost_all_addresses(installation, survey):
        await _restart_from(installation, max(members, key=lambda site: survey.views[site.name].commit_index))
        survey = await survey_members(installation.etcd_clusters())
    excluded = [member for member in members if survey.is_excluded(member.name)]
    await move_members(installation, [member for member in members if member not in excluded])
    unfinished = [member for member in members if journals[member.name]]
    for member in unfinished + [member for member in excluded if member not in unfinished]:
        await _rejoin(installation, member)
    await move_members(installation, members)
    if (recovered or excluded) and not installation.down_clusters:
        await in_parallel(members, delete_journal)
    await update_endpoints(installation)


async def _resume_survivor(installation: Installation, cluster: ClusterClient) -> None:
    """Wait for a member that may have taken over. Without it, a superseded quorum would look current."""
    async with _open_host(installation, cluster) as host:
        journal = await read_journal(host)
        if journal is None:
            await host.resume()
            await _wait_for_leader(installation, host)
        elif journal.procedure == "takeover":
            raise GuardRefused(f"a takeover was interrupted. Finish it with `gtm takeover {cluster.name}`")


async def _has_lost_all_addresses(installation: Installation, survey: EtcdSurvey) -> bool:
    """Return whether all members run, but none can dial another. They can then never elect a leader."""
    urls = {name: peer_url(addresses.etcd) for name, addresses in installation.addresses.items()}
    is_stuck = len(survey.views) > 1 and all(
        not view.has_leader
        and view.voter_urls.keys() == survey.views.keys() <= urls.keys()
        and view.voter_urls.items().isdisjoint(urls.items())
        for view in survey.views.values()
    )
    if not is_stuck:
        return False
    await asyncio.sleep(_ELECTION_S)
    return await survey_members(installation.etcd_clusters()) == survey


async def _restart_from(installation: Installation, cluster: ClusterClient) -> None:
    """The member with the highest commit index has every acknowledged write, so this is no takeover."""
    installation.progress(f"  all etcd members lost their addresses: restarting etcd from {cluster.name}")
    async with _open_host(installation, cluster) as host:
        await host.write_journal("")  # After an interruption, the next run resumes this member.
        await host.isolate()
        await _wait_for_leader(installation, host)
        await host.resume()
        await _wait_for_leader(installation, host)


async def _wait_for_leader(installation: Installation, host: KubernetesHost) -> None:
    async def find_obstacle() -> str:
        view = await read_view(host)
        return "" if view and view.has_leader else f"cluster {host.site}: etcd has no leader"

    fix = (
        f"This member may have the newest data. See `kubectl get pods -n {host.cluster.namespace}`, "
        f"and run the command again. If it has no quorum, run `gtm takeover {host.site}` first."
    )
    await wait_until_clear(find_obstacle, installation.options.timeout_s, installation.progress, fix)


async def _rejoin(installation: Installation, cluster: ClusterClient) -> None:

    def report(line: str) -> None:
        installation.progress(f"  {cluster.name}: {line}")

    async with _open_host(installation, cluster) as host:
        others = [other for other in installation.etcd_clusters() if other != cluster]
        site = recovery_site(host, others, installation.machine)
        plan = await plan_rejoin(site)
        if not plan.members:  # Only this member has the current data.
            return
        lost_changes = await rejoin(site, plan, report)
    for change in lost_changes:
        report(f"lost change: {change}")
    if not plan.is_member:
        report("rejoined etcd")
        takeover = plan.lineage.takeover
        if takeover and cluster.name in takeover.lost_sites and not cluster.spec.is_tie_breaker:
            report(f"to return its traffic, run `gtm override clear {cluster.name} --cluster-wide`")
    if release := await read_release(cluster, MANAGER):
        installation.state_by_cluster[cluster.name].releases[MANAGER] = release


@asynccontextmanager
async def _open_host(installation: Installation, cluster: ClusterClient) -> AsyncIterator[KubernetesHost]:
    template, values = await read_template(cluster), values_with_new_addresses(installation, cluster)
    async with root_config(cluster) as config:
        yield KubernetesHost(cluster, config, template, installation.progress, values)
