# SPDX-License-Identifier: Apache-2.0
"""Finds out what is left of etcd after the loss of a site."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass

from gtm.model.outage import MemberHealth
from gtm.model.readiness import Readiness
from gtm.model.world import World


@dataclass(frozen=True, slots=True, kw_only=True)
class EtcdMembers:
    """What a process knows about the members of its fleet's etcd."""

    probed: Sequence[MemberHealth]
    """The members for which the process has an endpoint."""
    listed: Sequence[str] | None
    """The names of all voting members, or None if etcd did not supply them."""


@dataclass(frozen=True, slots=True, kw_only=True)
class EtcdAfterLoss:
    """Whether the fleet's state outlives a site."""

    problem: tuple[Readiness, str] | None = None
    """Why no member is known to survive with the current state."""
    takeover_member: str = ""
    """The member to take over with, if the loss costs etcd its quorum."""

    @property
    def keeps_quorum(self) -> bool | None:
        """Whether etcd keeps its quorum, or None if that is unknown."""
        if self.problem is not None:
            return None if self.problem[0] is Readiness.UNKNOWN else False
        return not self.takeover_member

    @property
    def doubt(self) -> str:
        """Why `keeps_quorum` is unknown, or "" if it is known."""
        return self.problem[1] if self.problem and self.keeps_quorum is None else ""


def etcd_without_sites(
    world: World, members: EtcdMembers, lost_sites: Collection[str], site_by_cluster: Mapping[str, str]
) -> EtcdAfterLoss:
    """Only a member that votes and follows the leader is known to have the current state."""
    current = {member.name for member in members.probed if member.has_leader and not member.is_learner}
    if not current or not members.listed:
        return EtcdAfterLoss(problem=(Readiness.UNKNOWN, "the state of etcd's members is unknown"))
    site_of = sites_by_member_name(world, site_by_cluster)
    elsewhere = [name for name in members.listed if site_of.get(name) not in lost_sites]
    if survivors := [name for name in elsewhere if name in current and name in site_of]:
        if 2 * len(survivors) > len(members.listed):
            return EtcdAfterLoss()
        # A takeover forces the other sites down, so a tie-breaker is the last choice.
        serving_sites = set(site_by_cluster.values())
        return EtcdAfterLoss(
            takeover_member=min(survivors, key=lambda name: (site_of[name] not in serving_sites, name))
        )
    if unlocated := [name for name in elsewhere if name in current]:
        reason = f"the site of etcd member {unlocated[0]} is unknown; name each member after its site"
        return EtcdAfterLoss(problem=(Readiness.UNKNOWN, reason))
    probed = {member.name for member in members.probed}
    if unprobed := [name for name in elsewhere if name not in probed]:
        reason = (
            f"the state of etcd member {unprobed[0] or 'without a name'} is unknown; add it to etcd.endpoints"
        )
        return EtcdAfterLoss(problem=(Readiness.UNKNOWN, reason))
    reason = "no other site has a current etcd member, so none could take over; see `gtm status`"
    return EtcdAfterLoss(problem=(Readiness.NOT_READY, reason))


def sites_by_member_name(world: World, site_by_cluster: Mapping[str, str]) -> dict[str, str]:
    """The chart and the systemd unit name a member after its site, and the installer after its cluster."""
    site_by_witness = {name: witness.site for name, witness in world.witnesses().items()}
    sites = {*site_by_witness.values(), *site_by_cluster.values()}
    return site_by_witness | {site: site for site in sites} | dict(site_by_cluster)
