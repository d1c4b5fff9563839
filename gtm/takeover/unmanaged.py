# SPDX-License-Identifier: Apache-2.0
"""Plans a takeover in an etcd that gtm does not run, after the operator has made it a cluster of one."""

import secrets
from collections.abc import Sequence

from gtm.model.errors import ConfigError, GuardRefused
from gtm.store import keys
from gtm.takeover._processes import declared_processes, read_states
from gtm.takeover.host import SiteMember
from gtm.takeover.lost_sites import signs_of_life
from gtm.takeover.member_state import MemberState, open_client, world_of
from gtm.takeover.record import Decision
from gtm.takeover.takeover import Stage, TakeoverPlan, with_lost_changes

_PROBE_TIMEOUT_S = 5.0


async def plan_unmanaged(member: SiteMember, lost_sites: Sequence[str], *, keep: bool) -> TakeoverPlan:
    """Raises StoreUnavailable without a quorum, ConfigError for wrong sites, and GuardRefused."""
    async with open_client(member) as client:
        voters = await client.voters()
        if len(voters) > 1 and not keep:
            raise GuardRefused(
                f"etcd has {len(voters)} members. Run the command without options for the steps"
            )
        listing = await client.store.list(skip_prefixes=keys.HISTORY_PREFIXES)
    world = world_of(listing)
    if world.rivals and not keep:
        raise GuardRefused("another site has taken over too. Pass --keep to choose this site's store")
    sites = {
        *(cluster.site for cluster in world.clusters().values()),
        *(world.target_clusters() - world.clusters().keys()),
    }
    sites |= {witness.site for witness in world.witnesses().values()}
    if unknown := sorted({member.site, *lost_sites} - sites):
        raise ConfigError(
            [f"{name}: there is no such site (known: {', '.join(sorted(sites))})" for name in unknown]
        )
    if not lost_sites or member.site in lost_sites:
        raise ConfigError(["--lost: name each lost site, and not the surviving site"])
    processes = await read_states(declared_processes(member, world))
    known = [lineage for process in processes for lineage in process.lineages]
    if not keep:
        known = [lineage for lineage in known if not lineage.conflicts_with(world.lineage)]
    decision = Decision(
        lineage_id=secrets.token_hex(8),
        site=member.site,
        lost_sites=tuple(sorted(set(lost_sites))),
        known_lineages=known,
    )
    plan = TakeoverPlan(
        stage=Stage.NEW,
        decision=decision,
        own=MemberState(listing=listing, voters=voters, responds=True, has_quorum=True),
        others={},
        world=world,
        failed_checks=() if keep else await signs_of_life(world, lost_sites, _PROBE_TIMEOUT_S),
    )
    return await with_lost_changes(plan, processes)
