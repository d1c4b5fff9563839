# SPDX-License-Identifier: Apache-2.0
"""Decides which assignments a manager builds next. Pure: the caller passes the time.

An update takes a fraction of a millisecond, and a first build can take a thousand times as long. Each kind of
build has its own queue, so that a takeover of many agents does not delay a failover for the others.
"""

from collections.abc import Collection, Iterable
from enum import Enum, auto

BACKGROUND_BUILD_DELAY_S = 0.2
"""Delay before building for agents that are not connected to this manager."""
BACKGROUND_YIELD_S = 0.05
"""How long those builds, once due, give way to the updates of connected agents."""
BACKGROUND_REBUILD_SHARE, BACKGROUND_FIRST_BUILD_SHARE = 0.1, 0.5
"""Maximum share of time spent on those builds: for rebuilds (every change affects all) and first builds."""
BACKGROUND_MAX_PAUSE_S = 1.0
"""Limit of the pause that keeps that share. A bulk change takes seconds to build, and would earn minutes."""


class BuildPriority(Enum):
    UPDATE = auto()
    """For a connected agent that has an assignment here."""
    FIRST = auto()
    """For a connected agent that waits for its first assignment. These get half of the time under load."""
    BACKGROUND = auto()


class BuildQueue:
    """The clusters whose assignments are out of date, in the order in which to build them."""

    def __init__(self) -> None:
        self._updates: dict[str, None] = {}
        self._first_builds: dict[str, None] = {}
        self._background: dict[str, None] = {}
        self._first_builds_at_s = self._background_at_s = 0.0

    def __contains__(self, cluster: str) -> bool:
        return cluster in self._updates or cluster in self._first_builds or cluster in self._background

    def __len__(self) -> int:
        return len(self._updates) + len(self._first_builds) + len(self._background)

    @property
    def has_connected(self) -> bool:
        """Whether a connected agent waits for a build."""
        return bool(self._updates or self._first_builds)

    def add(self, clusters: Iterable[str], priority: BuildPriority, now_s: float) -> None:
        """Queue the clusters. Those that are already queued as this kind keep their place."""
        if priority is BuildPriority.BACKGROUND and not self._background:
            self._background_at_s = max(self._background_at_s, now_s + BACKGROUND_BUILD_DELAY_S)
        added = dict.fromkeys(clusters)
        target_queue = self._queue_of(priority)
        for queue in (self._updates, self._first_builds, self._background):
            if queue is not target_queue:
                for cluster in queue.keys() & added.keys():
                    del queue[cluster]
        target_queue.update(added)

    def remove(self, clusters: Iterable[str]) -> None:
        for cluster in clusters:
            for queue in (self._updates, self._first_builds, self._background):
                queue.pop(cluster, None)

    def requeue(self, clusters: Iterable[str]) -> None:
        """Move clusters to the end of their queues."""
        for cluster in clusters:
            for queue in (self._updates, self._first_builds, self._background):
                if cluster in queue:
                    queue[cluster] = queue.pop(cluster)

    def move_to_front(self, clusters: Collection[str]) -> None:
        """Move clusters to the front of their queues."""
        for queue in (self._updates, self._background):
            ordered = {name: None for name in queue if name in clusters} | queue
            queue.clear()
            queue.update(ordered)

    def due(self, now_s: float) -> tuple[BuildPriority, Collection[str]]:
        """Return the queue to build from now. It is empty if no build is due."""
        extra_wait_s = BACKGROUND_YIELD_S if self._updates else 0.0
        if self._background and now_s >= self._background_at_s + extra_wait_s:
            return BuildPriority.BACKGROUND, self._background
        if self._first_builds and (now_s >= self._first_builds_at_s or not self._updates):
            return BuildPriority.FIRST, self._first_builds
        return BuildPriority.UPDATE, self._updates

    def idle_s(self, now_s: float) -> float | None:
        """Return the time until the background builds are due, or None if there are none."""
        return self._background_at_s - now_s if self._background else None

    def record_build_time(
        self, priority: BuildPriority, duration_s: float, now_s: float, *, were_rebuilds: bool
    ) -> None:
        """Account for finished builds, so that their kind stays within its share of the time."""
        if priority is BuildPriority.FIRST:
            self._first_builds_at_s = now_s + min(duration_s, BACKGROUND_MAX_PAUSE_S)
        elif priority is BuildPriority.BACKGROUND:
            share = BACKGROUND_REBUILD_SHARE if were_rebuilds else BACKGROUND_FIRST_BUILD_SHARE
            self._background_at_s = now_s + min(duration_s * (1 / share - 1), BACKGROUND_MAX_PAUSE_S)

    def _queue_of(self, priority: BuildPriority) -> dict[str, None]:
        if priority is BuildPriority.UPDATE:
            return self._updates
        return self._first_builds if priority is BuildPriority.FIRST else self._background
