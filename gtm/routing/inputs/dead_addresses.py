# SPDX-License-Identifier: Apache-2.0
"""Keeps the addresses that are dead for all other services out of a new service's answers.

A planner sees a new service before witnesses have voted on it, and an unchecked address counts as healthy.
"""

from collections import Counter
from collections.abc import Container, Iterable, Mapping
from dataclasses import dataclass, field

from msgspec.structs import replace

from gtm.health.target_quorum import QUORUM_SITES, ClusterDestinations, FleetTargetVoters
from gtm.model.changes import changed_keys
from gtm.model.ids import ServiceKey
from gtm.model.world import World


@dataclass(frozen=True, slots=True)
class DestinationCounts:
    """For how many services each destination has failed, and for how many others it passes."""

    failed: Counter[str] = field(default_factory=Counter)
    passing: Counter[str] = field(default_factory=Counter)
    dead: frozenset[str] = frozenset()

    def updated(self, before: World, after: World) -> DestinationCounts:
        """Return the counts of `after`, given that these are the counts of `before`."""
        services = changed_keys(after.service_ledgers, before.service_ledgers)
        services |= changed_keys(after.target_votes, before.target_votes)
        if not services:
            return self
        failed, passing = self.failed.copy(), self.passing.copy()
        for key in services:
            for world, step in ((before, -1), (after, 1)):
                own_failed, own_passing = _failed_and_passing(world, key)
                _add(failed, own_failed, step)
                _add(passing, own_passing, step)
        dead = frozenset(failed.keys() - passing.keys() if after.target_votes else ())
        return DestinationCounts(failed, passing, dead)


def dead_addresses(world: World) -> frozenset[str]:
    """Return the destinations that have failed for some service, and pass for no other."""
    if not any(ledger.failed for ledger in world.service_ledgers.values()):
        return frozenset()
    return DestinationCounts().updated(World(), world).dead


def _failed_and_passing(world: World, key: ServiceKey) -> tuple[set[str], set[str]]:
    ledger, votes = world.service_ledgers.get(key), world.target_votes.get(key)
    failed = set(ledger.failed or () if ledger else ())
    passing = {
        target
        for vote in (votes.values() if votes else ())
        for target, results in vote.targets.items()
        if any(each.healthy for each in results.values())
    }
    return failed, passing - failed


def _add(counts: Counter[str], destinations: Iterable[str], step: int) -> None:
    for destination in destinations:
        counts[destination] += step
        if not counts[destination]:
            del counts[destination]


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
