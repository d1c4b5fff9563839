# SPDX-License-Identifier: Apache-2.0
"""Keeps an in-memory `World` synced with the store, and handles loss of store history.

A different etcd cluster ID, or a revision below one already seen, is a regression. The follower then writes
`epoch` = (highest known number + 1, cluster ID) with compare-and-swap, relists, and folds the difference
before it notifies its caller. If another process wrote the epoch first, that number is used. While the write
fails (etcd is down or full, or this user is read-only), the last good state stays in effect.

On a `FencedStore`, each new epoch also gets a lineage, and a start without a quorum reads one member's copy.
"""

import asyncio
import secrets
from collections.abc import Callable, Sequence
from contextlib import aclosing, suppress
from functools import partial

import structlog
from msgspec.structs import replace
from prometheus_client import CollectorRegistry, Counter, Gauge

from gtm.model.errors import StaleWrite, StoreUnavailable
from gtm.model.lineage import Lineage
from gtm.model.world import World
from gtm.runtime.retry import Backoff
from gtm.runtime.waiting import until_tick_s
from gtm.store import codec, keys
from gtm.store.bulk.stored_format import UNDO
from gtm.store.bulk.view import BulkView
from gtm.store.codec import Epoch
from gtm.store.epochs import epoch_write, listed_lineage, next_epoch, with_new_lineage
from gtm.store.fold import changed_keys, fold_batch, fold_listing, listed_epoch
from gtm.store.known_lineages import FencedStore, KnownLineages
from gtm.store.protocol import Entry, Listing, RevisionBatch, Store, StoreKeyChange

OnWorld = Callable[[World, frozenset[str]], None]

_POLL_INTERVAL_S = 1.0
_QUEUE_SIZE = 1024
_MAX_BURST = 256
"""Maximum revisions folded into one `on_world` call."""

_SKIPPED_PREFIXES = (*keys.HISTORY_PREFIXES, UNDO)
_INLINE_KEYS = 256
_INLINE_BYTES = 256 * 1024
"""More than this is folded in a thread, because validating it would stall the event loop."""

_log = structlog.get_logger()


class Follower:
    """This process's copy of the store's state.

    It starts from the saved state, which is used until the store has been listed.
    """

    def __init__(
        self,
        store: Store,
        *,
        initial_world: World | None = None,
        registry: CollectorRegistry,
    ) -> None:
        self._store = store
        self._world = initial_world or World()
        self._fenced_store = store if isinstance(store, FencedStore) else None
        self._lineages = self._fenced_store.lineages if self._fenced_store else KnownLineages()
        if self._fenced_store:
            self._lineages.follow(self._world.lineage)
        self._has_listing = False
        self.change_callbacks: list[Callable[[], None]] = []
        """Called after each change of `world`, before it is planned."""
        self._bulk = BulkView()
        self._listed = False
        self._await_listing = False
        self._metrics = _Metrics(registry)
        self._metrics.connected.set_function(lambda: float(self.connected))
        self._metrics.follow(lambda: self._world)

    @property
    def world(self) -> World:
        """The current state; the saved state until the first listing arrives."""
        return self._world

    @property
    def connected(self) -> bool:
        """Whether the store has been listed, is not superseded, and responded to the last request."""
        return self._listed and self._store.reachable() and not self.is_superseded

    @property
    def is_superseded(self) -> bool:
        """Whether the state comes from a store that a takeover or restore has replaced."""
        return self._lineages.is_superseded(self._world.lineage)

    @property
    def is_disputed(self) -> bool:
        """Whether the state is superseded, or another site has also taken over."""
        world = self._world
        return self.is_superseded or bool(world.rivals or self._lineages.rivals_of(world.lineage))

    def learn_rivals(self, rivals: Sequence[Lineage]) -> None:
        """Remember takeovers that conflict with this store's."""
        self._lineages.learn(rivals)

    def is_included(self, revision: int, world: World) -> bool:
        """Return whether `world`, which this follower produced, includes all changes up to `revision`.

        Its own revision can be lower, because `on_world` is not called for keys outside the state.
        """
        if world.position.revision >= revision:
            return True
        return self._world.position.revision >= revision and self._world.revisions is world.revisions

    async def run(self, on_world: OnWorld) -> None:
        """Follow the store until cancelled or until the store is closed.

        Calls `on_world(world, changed_keys)` after every listing, and after every batch that changes a known
        key. Batches that are already queued are combined into one call.
        """
        async with asyncio.TaskGroup() as group:
            tasks = []
            if self._fenced_store:
                tasks.append(group.create_task(self._start_without_quorum(self._fenced_store, on_world)))
                tasks.append(group.create_task(self._record_rivals()))
            await self._follow(on_world)
            for task in tasks:
                task.cancel()

    async def _start_without_quorum(self, store: FencedStore, on_world: OnWorld) -> None:
        """Until the store can be listed, try to serve a member's copy, or the saved state if it is newer."""
        while not self._has_listing:
            await asyncio.sleep(_POLL_INTERVAL_S)
            if self._store.reachable():
                continue
            try:
                listing = await store.list_without_quorum(skip_prefixes=_SKIPPED_PREFIXES)
            except StoreUnavailable:
                continue
            before = world = self._world
            if next_epoch(before, listing, history_regressed=False) is None:
                fold = partial(fold_listing, before, BulkView().filter_listing(listing))
                world = await _fold_without_blocking(fold, listing.entries)
            if world.position.epoch and not self._has_listing and not self._store.reachable():
                self._world = world
                _log.warning("serving_without_quorum", position=str(world.position))
                self._notify(on_world, changed_keys(before, world))
                return

    async def _record_rivals(self) -> None:
        """Write conflicting takeovers to the store, where incidents and `gtm takeover --keep` read them."""
        while True:
            await asyncio.sleep(until_tick_s(_POLL_INTERVAL_S))
            world = self._world
            self._lineages.learn(world.rivals)
            rivals = self._lineages.rivals_of(world.lineage)
            if rivals == world.rivals or not self.connected:
                continue
            with suppress(StaleWrite, StoreUnavailable):
                listing = await self._store.list(keys.EPOCH)
                epoch = listed_epoch(listing)
                if epoch and (epoch.lineage, epoch.rivals) == (world.lineage, world.rivals):
                    write = epoch_write(listing, replace(epoch, rivals=rivals))
                    await self._store.commit(write.compares, write.operations)

    def _notify(self, on_world: OnWorld, changed: frozenset[str]) -> None:
        on_world(self._world, changed)
        for callback in self.change_callbacks:
            callback()

    async def _follow(self, on_world: OnWorld) -> None:
        queue: asyncio.Queue[Listing | RevisionBatch | None] = asyncio.Queue(_QUEUE_SIZE)
        async with asyncio.TaskGroup() as group:
            group.create_task(self._enqueue_updates(queue))
            while (item := await queue.get()) is not None:
                changed, should_notify = await self._fold_item(item)
                for _ in range(_MAX_BURST):
                    if queue.empty():
                        break
                    next_item = queue.get_nowait()
                    if next_item is None:
                        return
                    next_changed, next_should_notify = await self._fold_item(next_item)
                    changed |= next_changed
                    should_notify = should_notify or next_should_notify
                if should_notify:
                    self._notify(on_world, changed)

    async def _enqueue_updates(self, queue: asyncio.Queue[Listing | RevisionBatch | None]) -> None:
        async with aclosing(self._store.follow(skip_prefixes=_SKIPPED_PREFIXES)) as items:
            async for item in items:
                await queue.put(item)
        await queue.put(None)

    async def _fold_item(self, item: Listing | RevisionBatch) -> tuple[frozenset[str], bool]:
        """Fold one item. Returns the changed keys and whether to notify the caller."""
        before = self._world
        if isinstance(item, Listing):
            is_regression_handled, self._await_listing = self._await_listing, False
            self._has_listing = True
            self._metrics.relists.inc()
            if (
                self._listed
                and before.lineage.id
                and not item.history_regressed
                and item.revision < before.position.revision
            ):
                item = await self._list()  # the listing after a new epoch may have overtaken this one
            await self._reconcile(
                item, history_regressed=item.history_regressed and not is_regression_handled
            )
            self._listed = True
            self._log_changes(before)
            return changed_keys(before, self._world), True
        if self._await_listing or self.is_superseded:
            return frozenset(), False  # a batch from the lost history
        item = self._bulk.filter_batch(item)
        fold = partial(
            fold_batch,
            before,
            item.changes,
            item.revision,
            are_deletions_confirmed=BulkView.confirms_mass_deletion(item),
        )
        self._world = await _fold_without_blocking(fold, item.changes)
        if self._world is before:
            return frozenset(), False  # already included in the listing
        self._metrics.batches.inc()
        if 0 < before.position.epoch < self._world.position.epoch:
            # Another process detected a regression that this connection did not show.
            self._world = before
            await self._reconcile(await self._list(), history_regressed=False)
            self._log_changes(before)
            return changed_keys(before, self._world), True
        self._log_changes(before)
        changed = frozenset(change.key for change in item.changes if codec.parse_store_key(change.key))
        if before.held is not self._world.held:
            changed |= {*before.held, *self._world.held}
        return changed, bool(changed)

    async def _reconcile(self, listing: Listing, *, history_regressed: bool) -> None:
        """Write a new epoch if needed, retrying until that succeeds, and then fold the listing."""
        backoff = Backoff()
        cluster_id = listing.cluster_id
        revision = listing.revision
        while (epoch := self._next_epoch(listing, history_regressed=history_regressed)) is not None:
            write = epoch_write(listing, epoch)
            try:
                await self._store.commit(write.compares, write.operations)
            except StaleWrite:
                pass
            except StoreUnavailable as error:
                _log.warning("epoch_not_written", number=epoch.number, error=str(error))
                await backoff.wait()
            listing = await self._list()
            if listing.cluster_id != cluster_id or listing.revision < revision:
                self._await_listing = True
        before = self._world
        listing = self._bulk.filter_listing(listing)
        self._world = await _fold_without_blocking(partial(fold_listing, before, listing), listing.entries)
        if self._fenced_store:
            self._lineages.follow(self._world.lineage, self._fenced_store.peer_url)
        if 0 < before.position.epoch < self._world.position.epoch:
            self._metrics.regressions.inc()
            _log.error(
                "store_regressed",
                before=str(before.position),
                after=str(self._world.position),
                held=len(self._world.held),
            )

    def _next_epoch(self, listing: Listing, *, history_regressed: bool) -> Epoch | None:
        """A fenced store accepts the write for a rejected lineage only if that store is a restore."""
        is_rejected = bool(self._lineages.rejection(listed_lineage(listing)))
        epoch = next_epoch(self._world, listing, history_regressed=history_regressed, is_rejected=is_rejected)
        if epoch is None or self._fenced_store is None:
            return epoch
        return with_new_lineage(epoch, self._world, self._lineages.followed, secrets.token_hex(8))

    async def _list(self) -> Listing:
        backoff = Backoff()
        while True:
            try:
                return await self._store.list(skip_prefixes=_SKIPPED_PREFIXES)
            except StoreUnavailable:
                self._metrics.list_failures.inc()
                await backoff.wait()

    def _log_changes(self, before: World) -> None:
        """Log each change in the rejected records and pending deletions."""
        after = self._world
        if after.rejected is not before.rejected:
            for key, reason in after.rejected.items():
                if before.rejected.get(key) != reason:
                    self._metrics.rejections.inc()
                    _log.warning("record_rejected", key=key, reason=reason)
        if after.held is not before.held and len(after.held) != len(before.held):
            if after.held:
                _log.warning(
                    "deletions_held", keys=len(after.held), remedy="gtm confirm, or apply them again"
                )
            else:
                _log.info("no_deletions_held")


async def _fold_without_blocking(
    build_world: Callable[[], World], items: Sequence[StoreKeyChange | Entry]
) -> World:
    if len(items) > _INLINE_KEYS or sum(len(item.value or b"") for item in items) > _INLINE_BYTES:
        return await asyncio.to_thread(build_world)
    return build_world()


class _Metrics:
    def __init__(self, registry: CollectorRegistry) -> None:
        def gauge(name: str, description: str) -> Gauge:
            return Gauge(f"gtm_follower_{name}", description, registry=registry)

        def counter(name: str, description: str) -> Counter:
            return Counter(f"gtm_follower_{name}", description, registry=registry)

        self.connected = gauge("connected", "1 while the state is synced with etcd")
        self.revision = gauge("revision", "etcd revision of the in-memory state")
        self.epoch = gauge("epoch", "Epoch of the in-memory state")
        self.rejected = gauge("rejected_records", "Keys whose current value is unreadable")
        self.held = gauge(
            "held_deletions", "Deleted keys that stay in effect until the deletion is confirmed"
        )
        self.rejections = counter("rejections", "Unreadable values received")
        self.relists = counter("relists", "Full listings applied")
        self.regressions = counter("regressions", "Times etcd was found to have lost history")
        self.batches = counter("batches", "Revisions applied")
        self.list_failures = counter("list_failures", "Listings that failed during an epoch update")

    def follow(self, get_world: Callable[[], World]) -> None:
        self.revision.set_function(lambda: get_world().position.revision)
        self.epoch.set_function(lambda: get_world().position.epoch)
        self.rejected.set_function(lambda: len(get_world().rejected))
        self.held.set_function(lambda: len(get_world().held))
