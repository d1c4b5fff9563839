# SPDX-License-Identifier: Apache-2.0
"""Builds each cluster's assignment from a planning cycle and publishes it to the agents' xDS streams.

A build failure in one cluster does not delay other clusters.
"""

import asyncio
import time
from array import array
from collections.abc import Callable, Collection, Sequence
from functools import partial
from itertools import islice

import structlog
from prometheus_client import CollectorRegistry, Counter, Histogram

from gtm.dns.geo.client_map import Geography, compile_client_map, locality_names
from gtm.dns.geo.maxmind import GeographyCache
from gtm.manager.outputs.build_queue import BuildPriority, BuildQueue
from gtm.manager.outputs.sharding import ManagerShard, withheld_alert
from gtm.manager.planning.cycle import Cycle, is_small_step
from gtm.manager.runtime.offload import Offloader
from gtm.model.document import ClientMapSpec
from gtm.model.errors import ConfigError
from gtm.model.ids import Position
from gtm.model.problem import Problem
from gtm.model.process_alert import AlertKind
from gtm.runtime.supervision import log_and_suppress
from gtm.runtime.waiting import wait_for_event
from gtm.xds.resource import ASSIGNMENT
from gtm.xds.resources.names import MARKER
from gtm.xds.resources.route.client_locality import ClientAddressRanges, prepare_client_ranges
from gtm.xds.resources.route.prefix_limit import LocalityIntervals
from gtm.xds.server.snapshot_cache import SnapshotCache
from gtm.xds.snapshot import (
    AssembledAssignment,
    TranslationInput,
    build_assignment,
    clusters_that_lost_a_target,
    prepare_translation,
)
from gtm.xds.translator.drained_clusters import fully_drained_clusters

_log = structlog.get_logger()
SLICE_S = 0.002
"""Time budget for one batch of builds, before the finished ones are published."""
_MAX_BATCH = 64
KEEP_AFTER_DISCONNECT_S = 30.0
"""How long an assignment outside this manager's shard is kept for an agent that may reconnect."""


class ClientMapCache:
    """Caches the compiled client map. Only maps with a GeoIP file need it.

    The manager compiles it for gateways with the DNS compiler, because the data planes do not import each
    other.
    """

    def __init__(self, geography_cache: GeographyCache) -> None:
        self._file = geography_cache
        self._compiled_from: tuple[ClientMapSpec | None, Geography | None] = (None, None)
        self._client_ranges: ClientAddressRanges | None = None

    def read(self, spec: ClientMapSpec | None) -> ClientAddressRanges | None:
        """Return the compiled map: the same object until the map or file changes, or None without a file.

        The last good copy stays in effect while the file is unreadable.
        """
        if spec is None or spec.maxmind is None:
            return None
        previous_spec, previous_geography = self._compiled_from
        try:
            geography = self._file.read(spec)
        except ConfigError as error:
            _log.warning("client_map_file_unreadable", reason=str(error))
            geography = (
                previous_geography
                if previous_spec is not None and previous_spec.localities == spec.localities
                else None
            )
        if geography is None:
            return None
        if previous_geography is not geography or _needs_compiling(previous_spec, spec, geography):
            compiled = compile_client_map(spec, geography)
            # Rounding searches the starts many times, which is slow in their packed form.
            self._client_ranges = prepare_client_ranges(
                spec,
                LocalityIntervals(32, array("I", compiled.v4.starts), compiled.v4.locality_indices),
                LocalityIntervals(128, tuple(compiled.v6.starts), compiled.v6.locality_indices),
                compiled.names,
            )
            self._compiled_from = (spec, geography)
        return self._client_ranges


def _needs_compiling(previous: ClientMapSpec | None, spec: ClientMapSpec, geography: Geography) -> bool:
    """Compiling takes seconds, so new sub-areas wait for the GeoIP table that has their clients."""
    if previous is None or previous == spec:
        return previous is None
    has_only_other_sites = previous.with_sub_areas(()) == spec.with_sub_areas(())
    return not has_only_other_sites or geography.locality_names in ((), locality_names(spec))


def assignment_view_name(cluster: str) -> str:
    return f"assignment/{cluster}"


AssignmentBuildFunction = Callable[
    [TranslationInput, str, AssembledAssignment | None], tuple[AssembledAssignment, tuple[str, ...]]
]
_BuildResult = tuple[AssembledAssignment | None, tuple[str, ...]]


class AssignmentOutput:
    """Builds and publishes assignments in batches: for connected agents first, and then for the `shard`.

    Without a shard, it builds for every declared cluster. `build` builds one assignment from its previous
    version and the latest cycle. `digests`, `faults` and `findings` are keyed by cluster.
    """

    def __init__(
        self,
        snapshots: SnapshotCache,
        registry: CollectorRegistry,
        *,
        build: AssignmentBuildFunction | None = None,
        geography_cache: GeographyCache | None = None,
        clock: Callable[[], float] = time.monotonic,
        shard: ManagerShard | None = None,
    ) -> None:
        self._clock = clock
        self._client_map_cache = ClientMapCache(geography_cache or GeographyCache())
        self._client_ranges: ClientAddressRanges | None = None
        self._client_ranges_due = asyncio.Event()
        self._build_assignment = build or build_assignment
        self._snapshots = snapshots
        self._cycle: Cycle | None = None
        self._shard = shard
        self._declared_clusters: dict[str, None] = {}
        self._maintained_clusters: dict[str, None] = {}
        self._connected_at_s: dict[str, float] = {}
        self._queue = BuildQueue()
        self._change_count = self._input_change_count = 0
        """How many cycles have changed the agents' input, and how many `_translation_input` includes."""
        snapshots.on_watch = self._on_watch
        self._built_positions: dict[str, Position] = {}
        self._translation_input: TranslationInput | None = None
        self._input_cycle: Cycle | None = None
        self._urgent_clusters: set[str] = set()
        self._assignments: dict[str, AssembledAssignment] = {}
        self._wake = asyncio.Event()
        self._offloader = Offloader[dict[str, _BuildResult]]("assignments")
        self.digests: dict[str, str] = {}
        self.faults: dict[str, tuple[Problem, ...]] = {}
        self.findings: dict[str, tuple[str, ...]] = {}
        self._build_seconds = Histogram(
            "gtm_assignment_build_seconds", "Time to build one assignment", registry=registry
        )
        self._withheld_counter = Counter(
            "gtm_assignment_faults",
            "Assignments withheld because they failed to build or validate",
            registry=registry,
        )

    @property
    def settled(self) -> bool:
        """Whether every assignment that this manager keeps is built from the latest cycle."""
        return not self._queue

    def closures(self) -> list[Problem]:
        """Return a problem for each invalid patch or exception that makes gateways fail requests."""
        problems = {problem for each in self._assignments.values() for problem in each.patch_problems}
        failures = self._translation_input.catalog.failure_messages if self._translation_input else ()
        return [
            *(Problem(message, kind=AlertKind.OUTAGE) for message in failures),
            *(
                Problem(str(problem), kind=AlertKind.OUTAGE, subject=str(problem.envoy_filter_key))
                for problem in sorted(problems)
                if problem.fails_requests
            ),
        ]

    def position(self, snapshot_view: str) -> Position | None:
        """Return the store position up to which a view's snapshot is current, or None without a snapshot.

        Positions are per cluster, so an agent that moves here does not wait for other clusters' builds.
        """
        cluster = snapshot_view.removeprefix(assignment_view_name(""))
        if self._cycle is None or cluster in self._queue or cluster not in self._built_positions:
            return self._built_positions.get(cluster)
        return self._cycle.world.position

    @property
    def served(self) -> bool:
        """Whether the assignments of all connected agents are up to date."""
        return not self._queue.has_connected

    def publish(self, cycle: Cycle) -> None:
        """Queue the assignments for a rebuild if any of their inputs have changed."""
        before = self._cycle
        self._cycle = cycle
        if before is None or before.world.documents is not cycle.world.documents:
            self._declared_clusters = dict.fromkeys(cycle.world.clusters())  # other clusters have no agent
        connected = {name: None for name in self._declared_clusters if self._is_watched(name)}
        maintained_before = self._maintained_clusters
        self._maintained_clusters = self._clusters_to_keep(cycle, connected)
        for cluster in maintained_before.keys() - self._maintained_clusters.keys():
            self._forget(cluster)
        if before is not None and _same_for_agents(before, cycle):
            for cluster in self._built_positions:
                if cluster not in self._queue and not self.faults.get(cluster):
                    self._built_positions[cluster] = cycle.world.position
            self._snapshots.wake_pending()
            outdated = [name for name in self._maintained_clusters if name not in maintained_before]
        else:
            self._change_count += 1
            outdated = list(self._maintained_clusters)
            if _geoip_client_map(cycle) or self._client_ranges:
                self.refresh()
        self._rebuild(outdated)

    def refresh(self) -> None:
        """Check in the background whether the client map's GeoIP data has changed."""
        self._client_ranges_due.set()

    def _rebuild(self, clusters: Sequence[str]) -> None:
        if clusters:
            self._enqueue([name for name in clusters if self._is_watched(name)])
            disconnected = (name for name in clusters if not self._is_watched(name))
            self._queue.add(disconnected, BuildPriority.BACKGROUND, self._clock())

    def _clusters_to_keep(self, cycle: Cycle, connected_clusters: Collection[str]) -> dict[str, None]:
        now_s = self._clock()
        self._connected_at_s = {
            name: at_s
            for name, at_s in self._connected_at_s.items()
            if now_s < at_s + KEEP_AFTER_DISCONNECT_S
        } | dict.fromkeys(connected_clusters, now_s)
        shard = (
            self._shard.clusters(cycle.world, self._declared_clusters)
            if self._shard
            else self._declared_clusters
        )
        return {
            name: None for name in self._declared_clusters if name in shard or name in self._connected_at_s
        }

    def _forget(self, cluster: str) -> None:
        self._snapshots.withdraw(assignment_view_name(cluster))
        self._queue.remove([cluster])
        for by_cluster in (
            self.digests,
            self.faults,
            self.findings,
            self._built_positions,
            self._assignments,
        ):
            by_cluster.pop(cluster, None)

    def _on_watch(self, snapshot_view: str) -> None:
        """Build for an agent that has just connected, unless its assignment is up to date."""
        cluster = snapshot_view.removeprefix(assignment_view_name(""))
        if cluster in self._declared_clusters:
            self._connected_at_s[cluster] = self._clock()
            if cluster in self._queue or cluster not in self._maintained_clusters:
                self._maintained_clusters[cluster] = None
                self._enqueue([cluster])

    def _enqueue(self, connected_clusters: Sequence[str]) -> None:
        now_s = self._clock()
        self._queue.add(
            (name for name in connected_clusters if name in self._assignments), BuildPriority.UPDATE, now_s
        )
        self._queue.add(
            (name for name in connected_clusters if name not in self._assignments), BuildPriority.FIRST, now_s
        )
        self._wake.set()

    async def run(self) -> None:
        """Keep the assignments up to date until cancelled."""
        client_ranges = asyncio.create_task(self._follow_client_ranges())
        try:
            await self._build_queued()
        finally:
            client_ranges.cancel()

    async def _follow_client_ranges(self) -> None:
        """Prepare GeoIP data on another thread. Builds use the previous ranges meanwhile."""
        while True:
            await self._client_ranges_due.wait()
            self._client_ranges_due.clear()
            spec = _geoip_client_map(self._cycle) if self._cycle else None
            with log_and_suppress("client_ranges_not_prepared"):
                ranges = await asyncio.to_thread(self._client_map_cache.read, spec)
                if ranges is not self._client_ranges and (ranges is not None or spec is None):
                    self._client_ranges = ranges
                    self._change_count += 1
                    self._rebuild(list(self._maintained_clusters))

    async def _build_queued(self) -> None:
        """Build queued assignments. A cluster stays queued until its build is published."""
        while True:
            kind, due = self._queue.due(self._clock())
            if not due or self._cycle is None:
                await wait_for_event(self._wake, self._queue.idle_s(self._clock()))
                self._wake.clear()
                continue
            cycle = self._cycle
            change_count = self._change_count
            began_s = self._clock()
            # A new cycle may make any of the clusters urgent.
            is_new = self._input_change_count != change_count
            batch = list(due if is_new else islice(due, _MAX_BATCH))
            were_rebuilds = all(name in self._assignments for name in batch)
            built = await self._offloader.run(
                partial(self._build_batch, cycle, change_count, batch),
                may_run_inline=were_rebuilds and (not is_new or is_small_step(self._input_cycle, cycle)),
            )
            self._queue.record_build_time(
                kind, self._clock() - began_s, self._clock(), were_rebuilds=were_rebuilds
            )
            if is_new:
                self._queue.move_to_front(self._urgent_clusters)
            if change_count == self._change_count:
                self._queue.remove(built)
            else:
                self._queue.requeue(built)
            for cluster, result in built.items():
                self._publish_result(cluster, *result)

    def _is_watched(self, cluster: str) -> bool:
        return self._snapshots.is_watched(assignment_view_name(cluster))

    def _build_batch(
        self, cycle: Cycle, input_generation: int, clusters: Sequence[str]
    ) -> dict[str, _BuildResult]:
        """Build as many clusters as fit in `SLICE_S`, and at least one. May run on a thread.

        Clusters that must redirect traffic go first.
        """
        deadline_s = self._clock() + SLICE_S
        with log_and_suppress("assignment_not_built", cluster=clusters[0]) as outcome:
            translation_input = self._prepare_input(cycle, input_generation)
        if outcome.error:
            return {clusters[0]: (None, (outcome.error,))}
        built: dict[str, _BuildResult] = {}
        for cluster in sorted(clusters, key=lambda name: name not in self._urgent_clusters):
            built[cluster] = self._build(translation_input, cluster)
            if self._clock() > deadline_s:
                break
        self._urgent_clusters.difference_update(built)
        return built

    def _prepare_input(self, cycle: Cycle, input_generation: int) -> TranslationInput:
        before = self._translation_input
        if before is None or self._input_change_count != input_generation:
            client_ranges = self._client_ranges if _geoip_client_map(cycle) else None
            translation_input = prepare_translation(cycle.world, cycle.plan, before, client_ranges)
            if before is not None:
                self._urgent_clusters |= clusters_that_lost_a_target(before, translation_input)
            self._translation_input = translation_input
            self._input_cycle = cycle
            self._input_change_count = input_generation
            return translation_input
        return before

    def _build(self, translation_input: TranslationInput, cluster: str) -> _BuildResult:
        result: _BuildResult = (None, ())
        began_s = time.perf_counter()
        with log_and_suppress("assignment_not_built", cluster=cluster) as outcome:
            result = self._build_assignment(translation_input, cluster, self._assignments.get(cluster))
        self._build_seconds.observe(time.perf_counter() - began_s)
        return (None, (outcome.error,)) if outcome.error else result

    def _publish_result(
        self, cluster: str, assignment: AssembledAssignment | None, validation_errors: tuple[str, ...]
    ) -> None:
        if cluster not in self._maintained_clusters:
            return  # withdrawn meanwhile
        self.faults[cluster] = tuple(withheld_alert(cluster, error) for error in validation_errors)
        self.findings[cluster] = assignment.problem_messages if assignment else ()
        if validation_errors or assignment is None:
            # Never send an invalid assignment.
            self._withheld_counter.inc()
            _log.error("assignment_held", cluster=cluster, faults=validation_errors[:5])
            self._snapshots.wake_pending(assignment_view_name(cluster))
            return
        self._assignments[cluster] = assignment
        self.digests[cluster] = assignment.snapshot.of(ASSIGNMENT)[MARKER].version
        self._built_positions[cluster] = assignment.snapshot.position
        self._snapshots.publish(
            assignment_view_name(cluster), assignment.snapshot, wake_pending_of_all_views=False
        )


def _geoip_client_map(cycle: Cycle) -> ClientMapSpec | None:
    client_map = cycle.world.client_map()
    return client_map.spec if client_map is not None and client_map.spec.maxmind else None


def _same_for_agents(before: Cycle, after: Cycle) -> bool:
    old, new = before.world, after.world
    return (
        before.plan_digest == after.plan_digest
        and fully_drained_clusters(old, before.plan.plan_time)
        == fully_drained_clusters(new, after.plan.plan_time)
        and all(
            getattr(old, field_name) is getattr(new, field_name)
            for field_name in (
                "documents",
                "created",
                "services",
                "endpoints",
                "bundles",
                "trust",
                "revocations",
                "profiles",
            )
        )
    )
