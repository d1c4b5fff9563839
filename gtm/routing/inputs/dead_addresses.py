# SPDX-License-Identifier: Apache-2.0
"""Keeps the addresses that are dead for all other services out of a new service's answers.

A planner sees a new service before witnesses have voted on it, and an unchecked address counts as healthy.
"""

from collections.abc import Container, Mapping

from msgspec.structs import replace

from gtm.health.target_quorum import QUORUM_SITES, ClusterDestinations, FleetTargetVoters
from gtm.model.ids import ServiceKey
from gtm.model.world import World


def dead_addresses(world: World) -> frozenset[str]:
    """Return the destinations that have failed for some service, and pass for no other."""
    ledgers = world.service_ledgers if world.target_votes else {}
    failed_by_service = {key: ledger.failed for key, ledger in ledgers.items() if ledger.failed}
    dead = {address for failed in failed_by_service.values() for address in failed}
    for key, votes in world.target_votes.items() if dead else ():
        dead.difference_update(
            target
            for vote in votes.values()
            for target, results in vote.targets.items()
            if target not in failed_by_service.get(key, ()) and any(each.healthy for each in results.values())
        )
    return frozenset(dead)


def awaits_votes(world: World, key: ServiceKey, voters: FleetTargetVoters) -> bool:
    return len(world.target_votes.get(key, ())) < min(QUORUM_SITES, len(voters.voting_witnesses))


def without_dead(
    destinations: Mapping[str, ClusterDestinations], dead: Container[str]
) -> dict[str, ClusterDestinations]:
    """Mark the dead addresses as failing provisionally, unless no healthy one would remain."""
    marked = {
        cluster: replace(
            own,
            all=tuple(
                replace(each, healthy=False, is_health_provisional=True)
                if each.has_health_check and each.healthy and each.id in dead
                else each
                for each in own.all
            ),
        )
        for cluster, own in destinations.items()
    }
    return marked if any(each.healthy for each in marked.values()) else dict(destinations)
