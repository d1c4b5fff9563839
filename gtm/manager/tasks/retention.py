# SPDX-License-Identifier: Apache-2.0
"""Remove old drills and long-expired overrides. Every manager does this; compare-and-swap settles races."""

import math
import time
from collections.abc import Callable, Mapping, Sequence
from itertools import accumulate

import msgspec
import structlog

from gtm.api.settings import RetentionSettings
from gtm.control.drills.history import DrillStateOrReportSummary, DrillSummaryCache
from gtm.control.drills.kill_switch import decode_entry, entry_at
from gtm.control.writes import transactions
from gtm.drill.records import LOCK, DrillLock, ReportChainHead, ReportChainLink, report_key, state_key
from gtm.model.override import DRILL_PREFIX
from gtm.model.world import World
from gtm.store import keys
from gtm.store.protocol import Compare, Delete, Put, Store
from gtm.store.ranges import key_after

DELETES_PER_TRANSACTION = 100
"""etcd allows 128 operations in a transaction by default."""
_DRILL_BYTES_PER_CHECK = 512 * 1024
_DAY_S = 86_400
_log = structlog.get_logger()


def count_kept(sizes_newest_first: Sequence[int], max_count: int | None, max_bytes: int | None) -> int:
    """How many records of these sizes fit within the limits. The newest is always kept."""
    fitting = sum(total <= (max_bytes or math.inf) for total in accumulate(sizes_newest_first[:max_count]))
    return max(fitting, min(1, len(sizes_newest_first)))


class DrillRetention:
    """Prunes the oldest drills. It stays idle until another drill begins."""

    def __init__(
        self, store: Store, retention: RetentionSettings, clock: Callable[[], float] = time.time
    ) -> None:
        self._store = store
        self._retention = retention
        self._clock = clock
        self._index = DrillSummaryCache(store)
        self._newest_key = ""
        """The last drill key when the limits were last met; empty while there is a backlog."""

    async def prune(self) -> bool:
        """Delete one batch of drills beyond the limits. Return False if the next call has more to do."""
        store = self._store
        if self._newest_key:
            later = await store.list(
                keys.drill(DRILL_PREFIX), start=key_after(self._newest_key), limit=1, keys_only=True
            )
            if not later.entries:
                return True
        self._newest_key = ""
        stored_checkpoint = await entry_at(store, keys.DRILLS_CHECKPOINT)
        if not await self._index.refresh(_DRILL_BYTES_PER_CHECK):
            return False
        summaries = self._index.summaries
        lock = decode_entry(await entry_at(store, LOCK), DrillLock)
        drills = self._prunable(summaries, lock.drill if lock else "")[: DELETES_PER_TRANSACTION // 2]
        if not drills:
            self._newest_key = max(summaries, default=keys.drill(DRILL_PREFIX))
            return True
        deleted_keys = [
            key for drill in drills for key in (state_key(drill), report_key(drill)) if key in summaries
        ]
        operations: list[Put | Delete] = [*map(Delete, deleted_keys)]
        if reports := [(link, drill) for drill in drills if (link := _report_chain_link(summaries, drill))]:
            link, drill = reports[-1]
            checkpoint = ReportChainHead(link.sequence, drill, link.digest)
            operations.append(Put(keys.DRILLS_CHECKPOINT, msgspec.json.encode(checkpoint)))
        compares = [Compare(key, summaries[key].mod_revision) for key in deleted_keys]
        compares.append(
            Compare(keys.DRILLS_CHECKPOINT, stored_checkpoint.mod_revision if stored_checkpoint else 0)
        )
        await store.commit(compares, operations)
        _log.info("drills_pruned", count=len(drills))
        return False

    def _prunable(
        self, summary_by_store_key: Mapping[str, DrillStateOrReportSummary], locked_drill_id: str
    ) -> list[str]:
        """The drills beyond the limits, in the order of their reports."""
        sizes: dict[str, int] = {}
        for key in sorted(summary_by_store_key, reverse=True):
            drill = key.removeprefix(keys.drill("")).rpartition("/")[0]
            sizes[drill] = sizes.get(drill, 0) + summary_by_store_key[key].size_bytes
        keep_count = count_kept(
            list(sizes.values()), self._retention.drill_records, self._retention.drill_bytes
        )
        old = {
            drill
            for drill in list(sizes)[keep_count:]
            if drill != locked_drill_id
            and not self._is_needed_by_scheduler(summary_by_store_key.get(state_key(drill)))
        }
        # Reports leave only from the start of their chain, and a drill can end after one that began later.
        order = {
            drill: link.sequence
            for drill in sizes
            if (link := _report_chain_link(summary_by_store_key, drill))
        }
        first_kept = min((order[drill] for drill in order.keys() - old), default=math.inf)
        prunable = (drill for drill in old if order.get(drill, 0) < first_kept)
        return sorted(prunable, key=lambda drill: (order.get(drill, 0), drill))

    def _is_needed_by_scheduler(self, state_summary: DrillStateOrReportSummary | None) -> bool:
        """Whether the scheduler needs this drill to know that its plan has already run today."""
        columns = state_summary.list_columns if state_summary else {}
        return bool(columns.get("plan")) and self._clock() - columns["wall_time_s"] < _DAY_S


def _report_chain_link(
    summary_by_store_key: Mapping[str, DrillStateOrReportSummary], drill_id: str
) -> ReportChainLink | None:
    report = summary_by_store_key.get(report_key(drill_id))
    return (
        report.chain_link_or_error
        if report and isinstance(report.chain_link_or_error, ReportChainLink)
        else None
    )


async def remove_expired_overrides(store: Store, world: World, retention: RetentionSettings) -> None:
    """Remove one batch of overrides that expired long ago, as an audited change. Routing does not change."""
    if retention.expired_overrides is None:
        return
    cutoff = world.clock - retention.expired_overrides
    expired = sorted(
        name
        for name, override in world.overrides.items()
        if override.expires_at is not None
        and override.expires_at < cutoff
        and keys.override(name) in world.revisions
    )[: DELETES_PER_TRANSACTION // 2]
    if not expired or await transactions.overrides_lock_text(store):
        return
    compares, bump = transactions.overrides_guard(world)
    compares.append(Compare(keys.OVERRIDES_LOCK, 0))
    actor = transactions.Actor(
        name="retention", reason="expired longer ago than api.retention.expired_overrides"
    )
    operations = [*transactions.override_removal_operations(world, expired), bump]
    await transactions.commit(
        store, world, compares, operations, actor, "remove-override", {"overrides": expired}
    )
