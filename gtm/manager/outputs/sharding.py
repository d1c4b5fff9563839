# SPDX-License-Identifier: Apache-2.0
"""Divides the clusters among the live managers by rendezvous hashing. Pure.

The result only spreads work. Any manager serves any agent, so managers need not agree on it.
"""

from collections.abc import Collection
from dataclasses import dataclass
from functools import lru_cache

from gtm.health.write_order import rank_by_affinity
from gtm.model.problem import Problem
from gtm.model.process_alert import AlertKind
from gtm.model.world import World


@dataclass(frozen=True, slots=True, kw_only=True)
class ManagerShard:
    """One manager's part of the fleet: the clusters that rank it first, and some others as a standby."""

    manager_name: str
    max_standby_clusters: int

    def clusters(self, world: World, declared_clusters: Collection[str]) -> frozenset[str]:
        """Return the clusters whose assignments this manager keeps built, even without their agents."""
        return _shard_clusters(self, live_managers(world) | {self.manager_name}, tuple(declared_clusters))


def live_managers(world: World) -> frozenset[str]:
    """Return the processes that serve agents and have a heartbeat."""
    return frozenset(
        name for name, heartbeat in world.heartbeats.items() if "manager" in (heartbeat.roles or ())
    )


def withheld_alert(cluster: str, reason: str) -> Problem:
    text = (
        f"assignment of {cluster} is withheld, so its gateways follow no failover, drain or policy: {reason}"
    )
    return Problem(text, kind=AlertKind.OUTAGE)


def withheld_assignment_alerts(world: World, clusters_built_here: Collection[str]) -> list[Problem]:
    """Return a problem for each assignment that another manager withholds and this one does not build."""
    alerts: list[Problem] = []
    for name, heartbeat in world.heartbeats.items():
        if not heartbeat.withheld_assignments or "manager" not in (heartbeat.roles or ()):
            continue
        alerts += [
            withheld_alert(cluster, f"run `gtm status` against manager {name} for the reason")
            for cluster in heartbeat.withheld_assignments
            if cluster not in clusters_built_here
        ]
    return sorted(alerts)


@lru_cache(maxsize=2)
def _shard_clusters(
    shard: ManagerShard, managers: frozenset[str], declared_clusters: tuple[str, ...]
) -> frozenset[str]:
    ranked = sorted(
        (rank_by_affinity(managers, name).index(shard.manager_name), name) for name in declared_clusters
    )
    own_count = sum(rank == 0 for rank, _ in ranked)
    return frozenset(name for _, name in ranked[: own_count + shard.max_standby_clusters])
