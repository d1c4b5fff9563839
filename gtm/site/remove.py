# SPDX-License-Identifier: Apache-2.0
"""Removes a VM from the fleet: its traffic, resources, vote, etcd user and servers, and finally its record.

Every check comes before the first change. The record's tombstone comes last, so repeating an interrupted
removal finishes it. A control VM removes only other VMs, so one control VM always remains.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Collection
from contextlib import asynccontextmanager
from dataclasses import dataclass
from functools import partial

from gtm.api.client import ApiClient
from gtm.installer.removal_api import DrainTracker, RemovalApi
from gtm.model.document import Servers
from gtm.model.errors import GuardRefused
from gtm.model.hold import HoldKind
from gtm.model.sync_record import SOURCE
from gtm.model.world import World
from gtm.renewal.signer.roster import Member, MemberState, Role, Roster
from gtm.renewal.signer.roster_files import read_roster, store_fleet_roster, update_roster
from gtm.renewal.signer.server import merge_other_rosters
from gtm.site import SiteError, registration
from gtm.site.access import etcd_member, operator_client, root_etcd_config
from gtm.site.layout import Layout
from gtm.site.name_servers import listings_of, name_servers
from gtm.site.rotation.exposure import record_exposure, record_joining
from gtm.site.settings import read_settings
from gtm.store import keys
from gtm.store.etcd.rbac import remove_agent
from gtm.takeover.local_member import DirectMember
from gtm.takeover.member_state import open_client, probe, world_of
from gtm.takeover.promotion import membership_lock

type Report = Callable[[str], None]

_REASON = "gtm site remove"
_PROBE_TIMEOUT_S = 8.0
"""Long enough for an election."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RemovalRequest:
    name: str
    track_drain: Callable[[ApiClient, str], DrainTracker]
    is_lost: bool = False
    force: bool = False
    timeout_s: float = 900.0


@dataclass(frozen=True, slots=True, kw_only=True)
class _Fleet:
    """The fleet at the start of a removal."""

    layout: Layout
    own: Member
    member: Member
    etcd: dict[str, DirectMember]
    """The voters' etcd members, by name."""
    world: World

    @property
    def running_processes(self) -> list[str]:
        witnesses = (witness["metadata"]["name"] for witness in registration.witness_resources(self.member))
        return [name for name in (self.member.name, *witnesses) if name in self.world.heartbeats]


async def remove_vm(layout: Layout, request: RemovalRequest, report: Report) -> list[str]:
    """Return the steps that remain for the operator. Raises GtmError."""
    name, force = request.name, request.force
    roster, own = await _read_roster(layout, name)
    member = roster.member(name)
    if member is None and roster.next_generation(name):
        store_fleet_roster(layout.fleet, roster)
        return [f"If {name} still runs, run `gtm site leave` there."]
    if member is None:
        raise SiteError(f"the fleet has no VM {name}. See `gtm site list`.")
    # The invitation of a replacement has the Cluster of the VM that it replaces.
    if member.state is MemberState.INVITED and not member.generation:
        _write_tombstone(layout, member)
        return ["Its token no longer works."]

    api = RemovalApi(
        connect=partial(operator_client, layout),
        track_drain=request.track_drain,
        progress=report,
        timeout_s=request.timeout_s,
        reason=_REASON,
    )
    async with _open_fleet(layout, roster, own, member) as fleet:
        has_traffic = member.role.has_cluster and member.state is MemberState.ACTIVE and not request.is_lost
        if not force:
            if request.is_lost:
                _refuse_while_running(
                    fleet, "Omit --lost to drain it first, or add --force to skip the drain."
                )
            await _refuse_while_name_server(fleet, report)
            if has_traffic:
                await api.check_drain(name)
        if member.role.has_cluster:
            await api.check_removal(name, force=force)

        if has_traffic:
            report(f"Draining {name}")
            await api.drain(name, force=force)
        report(f"Deleting the resources of {name}")
        async with operator_client(layout) as client:
            await registration.deregister(client, member, accepts_loss=force or not has_traffic)
        is_exposed = await _revoke(fleet, report)
        server_steps = []
        if member.role.has_cluster:
            await api.forget(name, force=force)  # Until now, the agent could have written its reports again.
            server_steps = await registration.retry_while_unavailable(partial(_remove_servers, layout, name))
        async with open_client(fleet.etcd[own.name]) as etcd:
            current = read_roster(layout.signer) or roster
            await registration.reconcile_etcd_users(etcd.channel, _without(current, member), removed=member)
    roster = _write_tombstone(layout, member)
    return [*server_steps, *remaining_steps(roster, member, fleet.running_processes, is_exposed=is_exposed)]


async def remove_for_replacement(layout: Layout, name: str, report: Report) -> None:
    """Take a lost VM's vote and etcd user, and keep its resources. The caller writes the tombstone.

    etcd accepts no new member while a voter is down. Raises GtmError.
    """
    roster, own = await _read_roster(layout, name)
    if (member := roster.member(name)) is None or member.state is MemberState.INVITED:
        return
    async with _open_fleet(layout, roster, own, member) as fleet:
        if member.state is MemberState.ACTIVE:
            _refuse_while_running(fleet, "Drain it with `gtm drain --wait`, and power it off first.")
        if await _revoke(fleet, report):
            report(f"The old {name} stays trusted until you run `gtm site rotate-ca`, after the join.")


def check_quorum(member: Member, own: Member, voters: Collection[str], in_quorum: Collection[str]) -> None:
    """Raise GuardRefused unless etcd has a quorum now and after the removal. Voters are VM names."""
    if own.name not in in_quorum and in_quorum:
        raise GuardRefused(
            f"the etcd member of {own.name} is not part of the quorum. Run this command on another control "
            f"VM, or first run `gtm rejoin {own.name}`. Nothing was changed."
        )
    if not in_quorum:
        raise GuardRefused(
            f"etcd has no quorum, so the fleet cannot change. Start the other voters. If they are lost, run "
            f"`gtm takeover {own.name}`, and then this command again. Nothing was changed."
        )
    remaining = set(voters) - {member.name}
    down = sorted(remaining.difference(in_quorum))
    if member.name in voters and len(remaining) - len(down) <= len(remaining) // 2:
        raise GuardRefused(
            f"without {member.name}, etcd would lose its quorum, because these voters are down: "
            f"{', '.join(down)}. Start them, or remove them first with --lost. Nothing was changed."
        )


def remaining_steps(
    roster: Roster, member: Member, running: Collection[str], *, is_exposed: bool
) -> list[str]:
    """`running` names the VM's processes that had a heartbeat."""
    name, steps = member.name, []
    if running:
        wait = ", once resolvers no longer cache it as a name server" if member.role is Role.CONTROL else ""
        steps.append(f"Run `gtm site leave` on {name}{wait}.")
    if name in running:
        steps.append(
            f"Then confirm that its agent has stopped: gtm confirm --watches-ended {name} --reason left"
        )
    if is_exposed:
        steps.append(f"The credentials of {name} work until you run `gtm site rotate-ca`.")
    if member.role.is_voter and len(roster.active_voters) == 2:
        steps.append("Two voters remain, so the loss of either needs `gtm takeover`. Invite a third VM.")
    return steps


async def _read_roster(layout: Layout, name: str) -> tuple[Roster, Member]:
    own_name = read_settings(layout).name
    await merge_other_rosters(layout.signer)
    roster = read_roster(layout.signer)
    own = roster.member(own_name) if roster else None
    if roster is None or own is None or own not in roster.active_controls:
        raise SiteError(
            f"{own_name} is not an active control VM. Run this command on one; see `gtm site list`."
        )
    if name == own_name:
        if others := [member.name for member in roster.active_controls if member != own]:
            raise GuardRefused(f"a VM cannot remove itself. Run this command on {' or '.join(others)}.")
        raise GuardRefused(
            f"{name} is the last control VM, and has the only copy of the CA. First invite another one with "
            "`--role control`. To end the fleet, remove the other VMs, and run `gtm site leave`."
        )
    return roster, own


@asynccontextmanager
async def _open_fleet(layout: Layout, roster: Roster, own: Member, member: Member) -> AsyncIterator[_Fleet]:
    """Raises GuardRefused without a quorum."""
    with root_etcd_config(layout) as config:
        voters = [voter for voter in roster.voters if voter.state is not MemberState.INVITED]
        etcd = {voter.name: etcd_member(voter, config.tls) for voter in voters}
        results = await asyncio.gather(*(probe(voter, _PROBE_TIMEOUT_S) for voter in etcd.values()))
        states = {name: state for name, state in zip(etcd, results, strict=True) if state}
        # After a takeover, the lost sites may return with the quorum of the replaced store.
        current = {
            name: state
            for name, state in states.items()
            if state.has_quorum
            and not any(other.lineage.supersedes(state.lineage) for other in states.values())
        }
        urls = current[own.name].voters if own.name in current else frozenset()
        check_quorum(member, own, [voter.name for voter in voters if voter.peer_url in urls], current)
        async with open_client(etcd[own.name]) as client:
            world = world_of(await client.read(skip_prefixes=keys.HISTORY_PREFIXES))
        yield _Fleet(layout=layout, own=own, member=member, etcd=etcd, world=world)


def _refuse_while_running(fleet: _Fleet, advice: str) -> None:
    if running := fleet.running_processes:
        raise GuardRefused(
            f"{fleet.member.name} is not lost: etcd has had heartbeats from {', '.join(running)} in the last "
            f"15 s. {advice} Nothing was changed."
        )


async def _refuse_while_name_server(fleet: _Fleet, report: Report) -> None:
    if fleet.member.role is not Role.CONTROL:
        return
    servers = await asyncio.to_thread(name_servers, fleet.world.dns_zones())
    if listings := await listings_of(fleet.member.address, servers, report):
        advice = (
            "Remove that name server from the zone and from its parent's delegation. Nothing was changed."
        )
        raise GuardRefused("\n".join([*listings, advice]))


async def _revoke(fleet: _Fleet, report: Report) -> bool:
    """Take the VM's vote and its agent's user. Return whether only a rotation locks it out."""
    member, own_etcd = fleet.member, fleet.etcd[fleet.own.name]
    async with open_client(own_etcd) as client:
        is_exposed = await record_exposure(client.channel, fleet.layout, member)
        await record_joining(client.channel, member, is_joining=False)
    if member.role.is_voter and member.state is not MemberState.INVITED:
        report(f"Removing the etcd member of {member.name}")
        # Only this VM's member is asked, so two control VMs cannot remove each other.
        async with membership_lock([own_etcd], report, purpose=f"the removal of {member.name}") as change:
            await change.remove(member.peer_url)
    if member.role.has_cluster:
        report(f"Revoking the access of the agent of {member.name}")

        async def revoke_agent() -> None:
            async with open_client(own_etcd) as client:
                await client.require_quorum(_PROBE_TIMEOUT_S)  # The removed member may have been the leader.
                await remove_agent(client.channel, member.name, member.generation + 1)
            if member.name not in fleet.running_processes:
                async with operator_client(fleet.layout) as api:
                    await api.post(f"clusters/{member.name}/watches-ended", {"reason": _REASON})

        await registration.retry_while_unavailable(revoke_agent)
    return is_exposed


async def _remove_servers(layout: Layout, cluster: str) -> list[str]:
    """Remove a deleted Cluster's servers, which a new VM with its name would inherit.

    Return a step for each resource that only its Kubernetes object can change.
    """
    steps = []
    # The cluster serves nobody any more, so no outage is possible, whatever its last reports said.
    request = {"cluster": cluster, "allow": [HoldKind.OUTAGE], "reason": _REASON, "wait_s": 0}
    async with operator_client(layout) as client:
        for resource in map(Servers.model_validate, await client.get("documents", kind="Servers")):
            own = [server for server in resource.spec.endpoints if server.cluster == cluster]
            if own and SOURCE in resource.metadata.annotations:
                steps.append(
                    f"Remove the servers of {cluster} from the Kubernetes object Servers {resource.service}."
                )
                continue
            for server in own:
                socket = {"address": server.address, "port": server.port}
                await client.post(f"servers/{resource.service}/remove", request | socket)
    return steps


def _without(roster: Roster, member: Member) -> Roster:
    return roster.with_records(member.updated(state=MemberState.REMOVED))


def _write_tombstone(layout: Layout, member: Member) -> Roster:
    def remove(roster: Roster) -> Roster:
        if roster.member(member.name) not in (member, None):
            raise SiteError(f"{member.name} has changed during its removal. Run the command again.")
        return _without(roster, member)

    return store_fleet_roster(layout.fleet, update_roster(layout.signer, remove))
