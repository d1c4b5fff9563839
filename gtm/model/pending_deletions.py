# SPDX-License-Identifier: Apache-2.0
"""Combines the pending deletions of all processes. After a restore, each can hold different records."""

from collections.abc import Mapping
from dataclasses import dataclass

from gtm.model.world import World


@dataclass(frozen=True, slots=True)
class PendingDeletions:
    revision_by_key: Mapping[str, int]
    """This process's keys, and those that heartbeats list."""
    count: int
    """A lower bound, because a heartbeat lists only its first keys."""
    processes: tuple[str, ...]
    """The processes whose heartbeats report pending deletions."""


def fleet_pending_deletions(world: World) -> PendingDeletions:
    """Return the deleted records that stay in effect in any running process."""
    revision_by_key = dict(world.held)
    count_by_process = {}
    for name, heartbeat in sorted(world.heartbeats.items()):
        listed = heartbeat.pending_deletions or {}
        # A heartbeat can be older than the write that restored a key.
        missing = {key: revision for key, revision in listed.items() if key not in world.revisions}
        if missing:
            revision_by_key = missing | revision_by_key
            count_by_process[name] = (heartbeat.pending_deletion_count or 0) - len(listed) + len(missing)
    count = max([len(revision_by_key), *count_by_process.values()])
    return PendingDeletions(dict(sorted(revision_by_key.items())), count, tuple(count_by_process))
