# SPDX-License-Identifier: Apache-2.0
"""Describes which losses a fleet's layout survives. It contacts no cluster."""

from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence

from gtm.installer.fleet_file import FleetFile
from gtm.installer.values import process_names
from gtm.policy.analysis.two_sites import FAILOVER_CHOICES


def describe_layout(fleet: FleetFile) -> list[str]:
    """Return the consequences of losing each cluster, and each region that has several clusters."""
    if len(fleet.clusters) == 1:
        lines = ["warning: this layout does not survive the loss of its only cluster."]
    else:
        lines = [*_describe_cluster_losses(fleet), *_describe_region_losses(fleet)]
    if fleet.etcd:
        lines.append("Failover also needs a quorum in your etcd, which this summary assumes.")
    elif len(_etcd_sites(fleet)) == 1:
        lines.append(
            "warning: etcd has one member, so losing its volume loses all resources. Run `gtm backup`."
        )
    if fleet.tie_breaker and len(_etcd_sites(fleet)) % 2 == 0:
        lines.append("warning: the tie-breaker makes the number of etcd members even, so it breaks no tie.")
    if len(fleet.clusters) == 2 and not fleet.etcd:
        lines += [
            f"warning: {cluster.name} has no etcd member, so it cannot take over. "
            "Set `control_plane: true` and `etcd_member: true` for it."
            for cluster in fleet.clusters
            if cluster not in fleet.etcd_clusters
        ]
    return lines


def has_two_sites(fleet: FleetFile) -> bool:
    """Return whether the fleet has only two sites that vote, in etcd or as witnesses."""
    return fleet.tie_breaker is None and 2 in (len(fleet.clusters), len(fleet.etcd_clusters))


def describe_manual_failover(service_names: Sequence[str]) -> str:
    """Return the warning for a fleet with two sites. Without known services, it describes them."""
    subject = ", ".join(service_names) or "services with `withoutQuorum: hold` (the default for `failover`)"
    return f"warning: with two sites, gtm will not fail over {subject} by itself. You can {FAILOVER_CHOICES}."


def _region_by_site(fleet: FleetFile) -> dict[str, str]:
    regions = {cluster.name: cluster.region for cluster in fleet.clusters}
    if fleet.tie_breaker:
        regions[fleet.tie_breaker.name] = fleet.tie_breaker.region
    return regions


def _etcd_sites(fleet: FleetFile) -> set[str]:
    names = {cluster.name for cluster in fleet.etcd_clusters}
    return names | {fleet.tie_breaker.name} if fleet.tie_breaker else names


def _describe_cluster_losses(fleet: FleetFile) -> Iterator[str]:
    names_by_consequences = defaultdict[str, list[str]](list)
    for cluster in fleet.clusters:
        names_by_consequences[_consequences(fleet, {cluster.name})].append(cluster.name)
    for consequences, names in names_by_consequences.items():
        subject = "any one cluster" if len(names) == len(fleet.clusters) else f"cluster {' or '.join(names)}"
        yield _describe_loss(subject, consequences)


def _describe_region_losses(fleet: FleetFile) -> Iterator[str]:
    for region in sorted({cluster.region for cluster in fleet.clusters}):
        names = {name for name, site_region in _region_by_site(fleet).items() if site_region == region}
        if all(cluster.name in names for cluster in fleet.clusters):
            yield f"warning: this layout does not survive the loss of its only region, {region}."
        elif len(names) > 1:
            yield _describe_loss(f"region {region}", _consequences(fleet, names))


def _describe_loss(lost_cluster_or_region: str, consequences: str) -> str:
    if consequences:
        return f"warning: if {lost_cluster_or_region} is lost, {consequences}"
    return f"This layout survives the loss of {lost_cluster_or_region}, with automatic failover."


def _consequences(fleet: FleetFile, lost_clusters: Collection[str]) -> str:
    """Return the effects of losing these clusters, or '' if the fleet keeps working."""
    dns_sites = {site.name for site in fleet.control_plane_clusters if process_names(fleet, site, "dns")}
    obstacle = _failover_obstacle(fleet, lost_clusters)
    if dns_sites and dns_sites.issubset(lost_clusters):
        return f"{obstacle} No name server remains." if obstacle else "no name server remains."
    if obstacle and dns_sites:
        return f"{obstacle} DNS answers still move, except for services with `withoutQuorum: hold`."
    return obstacle


def _failover_obstacle(fleet: FleetFile, lost_clusters: Collection[str]) -> str:
    regions, members = _region_by_site(fleet), _etcd_sites(fleet)
    survivors = regions.keys() - lost_clusters
    if members and 2 * len(members & survivors) <= len(members):
        return "etcd loses its quorum. The other gateways keep serving with their last routing plan."
    if not any(cluster.name in survivors for cluster in fleet.control_plane_clusters):
        return "no manager remains. The other gateways keep serving with their last routing plan."
    if len(survivors) < 2:
        return "it stays in the routing plan until you drain it: failover needs witnesses at 2 other sites."
    has_several_regions = len(set(regions.values())) > 1
    if has_several_regions and len({regions[name] for name in survivors}) < 2:
        return "it stays in the routing plan until you drain it: failover needs witnesses in 2 other regions."
    return ""
