# SPDX-License-Identifier: Apache-2.0
"""Asks the managers to run a recovery plan's checks now."""

from gtm.control.errors import NotFound, sanitize_input
from gtm.control.manager import Manager
from gtm.model.errors import StaleWrite, StoreUnavailable
from gtm.model.ids import ServiceKey
from gtm.model.readiness import ReadinessRecord, RefreshedChecks
from gtm.recovery.plans.readiness.schedule import awaited_checks, refreshed
from gtm.runtime.retry import Backoff
from gtm.store import codec, keys
from gtm.store.protocol import Compare, Put, Store


async def refresh_checks(manager: Manager, key: ServiceKey) -> RefreshedChecks:
    """Mark the present results as outdated. The periodic task orders the checks, and limits their rate."""
    if (plan := manager.world.recovery_plans().get(key)) is None:
        raise NotFound([f"{sanitize_input(str(key))}: there is no such RecoveryPlan"])
    if not manager.connected:
        raise StoreUnavailable("etcd is unreachable, so no check can be ordered")
    record, revision = await Backoff().call(
        lambda: _mark_outdated(manager.store, keys.readiness(key)), retry_on=StaleWrite, max_attempts=5
    )
    return RefreshedChecks(awaited_checks=awaited_checks(manager.world, plan, record), revision=revision)


async def _mark_outdated(store: Store, key: str) -> tuple[ReadinessRecord, int]:
    """Read the store, because this manager's state may lack a check that has just been ordered."""
    for entry in (await store.list(key, limit=1)).entries:
        if entry.key == key and isinstance(before := codec.decode(key, entry.value), ReadinessRecord):
            if (record := refreshed(before)) == before:
                return record, entry.mod_revision
            committed = await store.commit(
                [Compare(key, entry.mod_revision)], [Put(key, codec.encode(record))]
            )
            return record, committed.revision
    return ReadinessRecord(), 0
