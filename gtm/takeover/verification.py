# SPDX-License-Identifier: Apache-2.0
"""Waits until a site's running managers and DNS nodes serve from the store that took over.

On Kubernetes, each pod is asked which store it uses. Elsewhere, the site's Witnesses are asked at their
`ready` addresses, and a refused connection counts as a stopped process. For a process that cannot be
reached, a new heartbeat is enough.
"""

import asyncio
import shlex
from collections.abc import Callable, Sequence

from gtm.model.lineage import Lineage
from gtm.runtime.retry import Backoff
from gtm.store import keys
from gtm.store.epochs import listed_lineage
from gtm.takeover._processes import ExpiredIdentity, NoResponse, NotRunning, declared_processes, read_state
from gtm.takeover.host import FOLLOW_TIMEOUT_S, RecoveryError, SiteMember, SiteProcess
from gtm.takeover.member_state import MemberClient, open_client, world_of

_RESTART_ADVICE = "`systemctl try-restart gtm-manager gtm-dns gtm-witness` on its machine"


class _NotFollowing(RecoveryError):
    """A process may yet start to use the store."""


class _FollowsRival(_NotFollowing):
    """A restart would not help, because the process has saved another takeover's lineage."""


async def wait_for_processes(
    member: SiteMember,
    processes: Sequence[SiteProcess] | None,
    report: Callable[[str], None],
    timeout_s: float = FOLLOW_TIMEOUT_S,
) -> None:
    """Raise RecoveryError with each process that does not use the store. None means the site's Witnesses."""
    async with open_client(member) as client:
        if processes is None:
            processes = declared_processes(member, world_of(await client.read("config/witness/")))
        if not processes:
            report(f"warning: found no manager or DNS node at {member.site}, so none was checked")
            return
        report(f"waiting until the managers and DNS nodes at {member.site} use the new store")
        epoch = await client.read(keys.EPOCH)

        async def find_problem(process: SiteProcess) -> str:
            try:
                result = await Backoff(0.1, 0.5).call(
                    lambda: _check(client, process, listed_lineage(epoch), epoch.revision),
                    retry_on=_NotFollowing,
                    timeout_s=timeout_s,
                )
            except (_FollowsRival, ExpiredIdentity) as error:
                return f"{process.name} {error}."
            except _NotFollowing as error:
                restart = f"`{process.restart_command}`" if process.restart_command else _RESTART_ADVICE
                return f"{process.name} {error}. To restart it, run {restart}."
            report(result)
            return ""

        problems = list(filter(None, await asyncio.gather(*map(find_problem, processes))))
    if problems:
        summary = (
            f"etcd at {member.site} has taken over, but these processes may still serve the old routing:"
        )
        raise RecoveryError("\n".join([summary, *problems, "To check them again, repeat this command."]))


async def _check(client: MemberClient, process: SiteProcess, lineage: Lineage, revision: int) -> str:
    """Return a progress message. A process writes heartbeats only to a store that it accepts."""
    heartbeat = await client.read(keys.heartbeat(process.name))
    has_written = any(entry.mod_revision > revision for entry in heartbeat.entries)
    try:
        state = await read_state(process)
    except NoResponse as error:
        if has_written:
            return f"{process.name} writes heartbeats to the new store"
        if isinstance(error, ExpiredIdentity):
            raise
        if isinstance(error, NotRunning):
            return f"warning: {process.name} is not running. Start it, and repeat this command to check it"
        raise _NotFollowing(f"writes no heartbeat to the new store, and cannot be asked: {error}") from error
    rivals = [other.takeover for other in state.lineages if other.takeover and other.conflicts_with(lineage)]
    if rivals and lineage.takeover and not has_written:
        raise _FollowsRival(
            f"knows of a conflicting takeover by {rivals[0].site}. To discard that store's changes, run "
            f"`gtm takeover {shlex.quote(lineage.takeover.site)} --keep`"
        )
    if not state.is_connected or state.position.epoch < lineage.epoch:
        raise _NotFollowing("does not use the new store. Check that its etcd.endpoints reach this member")
    if not state.is_settled:
        raise _NotFollowing("has read the new store, but does not serve its plan yet. See `gtm status`")
    return f"{process.name} uses the new store"
