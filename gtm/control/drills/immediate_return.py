# SPDX-License-Identifier: Apache-2.0
"""Writes the ledgers that return a drill's traffic without a ramp. See `gtm.routing.immediate_return`."""

import asyncio
import math
from collections.abc import Iterator
from functools import partial
from itertools import groupby

import structlog

from gtm.control.drills.kill_switch import decode_entry, entry_at
from gtm.control.manager import Manager
from gtm.control.writes import transactions
from gtm.control.writes.transactions import Actor
from gtm.drill.forecast import overrides_of
from gtm.drill.records import State, state_key
from gtm.model.document import DrillPlanSpec
from gtm.model.errors import StaleWrite
from gtm.model.ids import ServiceKey
from gtm.model.world import World
from gtm.routing.immediate_return import (
    PathsByService,
    ledgers_after_return,
    paths_to_return,
    without_overrides_of,
)
from gtm.routing.shares.failover_groups import group_of
from gtm.runtime.retry import Backoff
from gtm.store import codec, keys
from gtm.store.protocol import Compare, Put

_log = structlog.get_logger()
_SERVICES_PER_WRITE = 50
"""etcd allows 128 operations in a transaction."""
_ATTEMPTS = 10


async def return_at_once(manager: Manager, before: World, drill_id: str, actor: Actor) -> None:
    """End the ramps that follow the removal of a drill's overrides. `before` is the state before the removal.

    Call this after the removal, or a planner would record the drain again.
    """
    faults = [override for name, override in before.overrides.items() if name.startswith(drill_id)]
    state = decode_entry(await entry_at(manager.store, state_key(drill_id)), State)
    if state and not state.outcome:
        # An earlier attempt may have removed the overrides and then failed.
        spec = DrillPlanSpec.model_validate(state.scenario)
        faults += overrides_of(spec, 1.0, owner=state.owner, plan_time=before.clock, duration_s=0.0)
    since = state.began_at if state else -math.inf
    paths = await asyncio.to_thread(paths_to_return, without_overrides_of(before, drill_id), faults, since)
    for batch in _batches(before, paths):
        write = partial(_write, manager, drill_id, batch, actor)
        try:
            # Planners write the same ledgers.
            await Backoff(0.05, 1.0).call(write, retry_on=StaleWrite, max_attempts=_ATTEMPTS)
        except StaleWrite:
            _log.warning("drill_return_ramps", drill=drill_id, services=len(batch))


def _batches(world: World, paths: PathsByService) -> Iterator[PathsByService]:
    """Keep each failover group in one write, because a member that returned alone would leave again."""
    resources = world.global_services()

    def group(key: ServiceKey) -> tuple[str, str]:
        return group_of(key, resources[key]) or (str(key), "")

    batch: list[ServiceKey] = []
    for _, members in groupby(sorted(paths, key=group), group):
        for index, key in enumerate(members):
            if len(batch) >= (2 * _SERVICES_PER_WRITE if index else _SERVICES_PER_WRITE):
                yield {key: paths[key] for key in batch}
                batch = []
            batch.append(key)
    yield {key: paths[key] for key in batch}


async def _write(manager: Manager, drill_id: str, paths: PathsByService, actor: Actor) -> None:
    world = without_overrides_of(manager.world, drill_id)  # The manager may not have seen the removal yet.
    ledgers = await asyncio.to_thread(ledgers_after_return, world, paths)
    if ledgers:
        puts = [Put(keys.service_ledger(key), codec.encode(ledger)) for key, ledger in ledgers.items()]
        compares = [Compare(put.key, world.revisions.get(put.key, 0)) for put in puts]
        details = {"drill": drill_id, "services": sorted(map(str, ledgers))}
        await transactions.commit(manager.store, world, compares, puts, actor, "drill-end-ramps", details)
