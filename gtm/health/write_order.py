# SPDX-License-Identifier: Apache-2.0
"""Picks the planner that writes a fact first, by rendezvous hashing.

All planners propose the same writes, so without turns all but one transaction would be wasted. This is only
an optimization: compare-and-swap keeps the result correct whoever writes first.
"""

from collections.abc import Iterable
from hashlib import blake2b

from gtm.model.world import World


def live_planners(world: World) -> frozenset[str]:
    """Return the declared managers and DNS nodes that have a heartbeat."""
    return frozenset(name for name in world.planners() if name in world.heartbeats)


def is_first_writer(planner_name: str, store_key: str, planner_names: frozenset[str]) -> bool:
    """Return whether it is this planner's turn to write a key. It always is if no planner is known."""
    return not planner_names or planner_name == rank_by_affinity(planner_names, store_key)[0]


def rank_by_affinity(candidate_names: Iterable[str], hash_key: str) -> tuple[str, ...]:
    """Order the names for a key. Adding or removing one name leaves the order of the others unchanged."""
    return tuple(sorted(candidate_names, key=lambda name: (_rendezvous_hash(name, hash_key), name)))


def _rendezvous_hash(candidate_name: str, hash_key: str) -> bytes:
    return blake2b(f"{candidate_name}\0{hash_key}".encode(), digest_size=8).digest()
