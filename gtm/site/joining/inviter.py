# SPDX-License-Identifier: Apache-2.0
"""The inviter's changes to the fleet for an admitted joiner. The record becomes active last."""

import asyncio
import time
from collections.abc import Callable
from contextlib import suppress

from gtm.api.client import ApiClient
from gtm.api.decoding import decode
from gtm.api.schemas.fleet import Status
from gtm.model.errors import GtmError
from gtm.renewal.signer.reports import read_reports, report_of
from gtm.renewal.signer.roster import Member, MemberState, Role, Roster
from gtm.renewal.signer.roster_files import update_roster
from gtm.site import SiteError, access, registration
from gtm.site.joining.admission import Admission, read_voting_urls, signer_roster
from gtm.site.joining.channel import Channel
from gtm.site.joining.control_ca import read_control_ca
from gtm.site.joining.invitation import quorum_warning
from gtm.site.joining.protocol import Activated, Confirmation, ControlCa, Finished, Start
from gtm.site.joining.readiness import cluster_obstacles, witness_obstacles
from gtm.site.layout import Layout
from gtm.site.rotation.exposure import record_joining
from gtm.takeover.local_member import DirectMember
from gtm.takeover.promotion import MembershipChange, membership_lock

_ACTOR = "gtm-site-join"
_STEP_TIMEOUT_S = 120.0
_CLEANUP_TIMEOUT_S = 20.0
_ROSTER_TIMEOUT_S = 90.0
"""Each VM fetches the roster once a minute."""


class Inviter:
    def __init__(self, layout: Layout) -> None:
        self._layout = layout
        self._changing_etcd = asyncio.Lock()
        """A join that has waited here reads the roster afterwards, and so knows the new voter."""

    async def complete(self, channel: Channel, admission: Admission) -> None:
        """Raises GtmError."""
        member = admission.member
        await channel.while_connected(self._register(channel, member))
        channel.send(admission.enrolled)
        await channel.receive(Confirmation)
        if member.role.is_voter:
            await self._add_voter(channel, member)
            channel.report(f"{member.name} has a vote in etcd. Keep it running, even if this command fails")
        else:
            channel.send(Start())
            await channel.receive(Confirmation)
        if member.role is Role.CONTROL:
            _current_record(signer_roster(self._layout), member)
            channel.send(ControlCa(read_control_ca(self._layout)))
            await channel.receive(Confirmation)
        channel.send(Activated(await channel.while_connected(self._activate(channel, member))))
        await channel.receive(Confirmation)
        lagging = await channel.while_connected(self._await_roster(channel))
        warnings = [
            f"{name} has not fetched the new roster, so it does not know {member.name} yet. It fetches the "
            "roster each minute while it runs; see `gtm site list`"
            for name in lagging
        ]
        channel.send(Finished([*warnings, *filter(None, [quorum_warning(signer_roster(self._layout))])]))
        await channel.receive(Confirmation)

    async def _register(self, channel: Channel, member: Member) -> None:
        channel.report(f"registering {member.name} with the fleet")
        async with self._changing_etcd, access.root_etcd_channel(self._layout) as etcd:
            await registration.reconcile_etcd_users(etcd, roster := signer_roster(self._layout))
            is_joining = _current_record(roster, member).state is MemberState.JOINING
            await record_joining(etcd, member, is_joining=is_joining)
        async with access.operator_client(self._layout, _ACTOR) as client:
            await registration.register(client, member, roster.trust_domain)

    async def _add_voter(self, channel: Channel, member: Member) -> None:
        if self._changing_etcd.locked():
            channel.report("waiting for another join")
        async with self._changing_etcd:
            with access.root_etcd_config(self._layout) as config:
                roster = signer_roster(self._layout)
                others = [
                    access.etcd_member(voter, config.tls)
                    for voter in sorted(
                        roster.voters, key=lambda voter: voter.state is not MemberState.ACTIVE
                    )
                    if voter.name != member.name and voter.state is not MemberState.INVITED
                ]
                async with membership_lock(
                    others, channel.report, purpose=f"the join of {member.name}"
                ) as change:
                    _current_record(signer_roster(self._layout), member)
                    await self._promote(channel, change, member, access.etcd_member(member, config.tls))

    async def _promote(
        self, channel: Channel, change: MembershipChange, member: Member, etcd: DirectMember
    ) -> None:
        """A learner never outlives its attempt, so each attempt starts with a new ID and no data."""
        if member.peer_url in await read_voting_urls(self._layout):
            channel.send(Start())
            await channel.receive(Confirmation)
            return
        try:
            channel.report(f"adding {member.name} to etcd as a learner")
            channel.send(Start(await change.add_learner(member.name, member.peer_url, replace=True)))
            await channel.receive(Confirmation)
            channel.report("checking the links between all etcd members")
            await channel.while_connected(change.promote_when_connected(member.peer_url, etcd))
        except GtmError, asyncio.CancelledError:
            with suppress(GtmError, TimeoutError):  # The next join also removes an abandoned learner.
                async with asyncio.timeout(_CLEANUP_TIMEOUT_S):
                    if member.peer_url not in await read_voting_urls(self._layout):
                        await change.remove(member.peer_url)
            raise

    async def _activate(self, channel: Channel, member: Member) -> Roster:
        """The Cluster gets traffic only after its gateway works."""
        channel.report(f"waiting until the managers see {member.name} work")
        async with access.operator_client(self._layout, _ACTOR) as client:
            await _await_status(client, member, cluster_obstacles)
            _current_record(roster := signer_roster(self._layout), member)
            await registration.activate(client, member, roster.trust_domain)
            await _await_status(client, member, witness_obstacles)
        async with access.root_etcd_channel(self._layout) as etcd:
            await record_joining(etcd, member, is_joining=False)

        def mark_active(roster: Roster) -> Roster:
            record = _current_record(roster, member)
            is_active = record.state is MemberState.ACTIVE
            return roster if is_active else roster.with_records(record.updated(state=MemberState.ACTIVE))

        return update_roster(self._layout.signer, mark_active)

    async def _await_roster(self, channel: Channel) -> list[str]:
        """Return the VMs that have not reported this roster or a later one."""
        channel.report("waiting until every VM has fetched the new roster, which takes up to a minute")
        deadline = time.monotonic() + _ROSTER_TIMEOUT_S
        lagging, digests = list(signer_roster(self._layout).active), set()
        while lagging and time.monotonic() < deadline:
            digests.add(signer_roster(self._layout).digest)
            await asyncio.sleep(0.5)
            reports = read_reports(self._layout.signer)
            lagging = [
                member
                for member in lagging
                if not (report := report_of(member, reports)) or report.roster_digest not in digests
            ]
        return [member.name for member in lagging]


async def _await_status(
    client: ApiClient, member: Member, find_obstacles: Callable[[Status, Member], list[str]]
) -> None:
    deadline = time.monotonic() + _STEP_TIMEOUT_S
    while True:
        status = decode(Status, await registration.retry_while_unavailable(lambda: client.get("status")))
        if not (obstacles := find_obstacles(status, member)):
            return
        if time.monotonic() > deadline:
            fix = f"Fix this on {member.name}, and repeat the command"
            raise SiteError("\n".join([f"{member.name} does not work yet:", *obstacles, fix]))
        await asyncio.sleep(1)


def _current_record(roster: Roster, member: Member) -> Member:
    record = roster.member(member.name)
    if record is None or record.generation != member.generation:
        raise SiteError(f"{member.name} was removed from the fleet during its join; run `gtm site leave`")
    return record
