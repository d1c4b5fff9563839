# SPDX-License-Identifier: Apache-2.0
"""Sets and removes several overrides in one transaction. The safety checks see the combined change."""

import asyncio
from collections.abc import Mapping, Sequence

from gtm.control.manager import Manager, wait_for_state
from gtm.control.writes import transactions
from gtm.control.writes.transactions import Actor
from gtm.model.override import Override
from gtm.model.world import World
from gtm.routing.guards.overrides import check_switch
from gtm.store import codec, keys
from gtm.store.protocol import Put, Store

_CATCH_UP_S = 3.0


async def switch_overrides(
    store: Store,
    world: World,
    removed_ids: Sequence[str],
    added: Mapping[str, Override],
    actor: Actor,
    audit_action: str,
) -> None:
    """Raises GuardRefused, and StaleWrite if any override changed after `world`."""
    if not (added or removed_ids):
        return
    failed_checks = await asyncio.to_thread(check_switch, world, removed_ids, list(added.values()))
    transactions.raise_unless_forced(failed_checks, actor)
    compares, bump = transactions.overrides_guard(world)
    compares += await transactions.require_unlocked(store, actor)
    operations = transactions.override_removal_operations(world, removed_ids)
    operations += [Put(keys.override(name), codec.encode(override)) for name, override in added.items()]
    details = {"overrides": [*added], "removed": removed_ids, "overruled": failed_checks}
    await transactions.commit(store, world, compares, [*operations, bump], actor, audit_action, details)


async def wait_for_latest_overrides(manager: Manager) -> None:
    """Wait until the manager's state has every stored override, so that a removal misses none."""
    key = keys.OVERRIDES_REVISION
    revision = max((entry.mod_revision for entry in (await manager.store.list(key)).entries), default=0)
    await wait_for_state(manager, lambda world: world.revisions.get(key, 0) >= revision, _CATCH_UP_S)
