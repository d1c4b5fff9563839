# SPDX-License-Identifier: Apache-2.0
"""Runs the periodic checks of recovery plans.

Every manager runs this task. A check's ID is stored by compare-and-swap before the hook is ordered, so the
fleet runs each check once, and any manager can collect its result.
"""

import asyncio
import uuid
from contextlib import suppress

from gtm.control.hook_orders import HookOrders
from gtm.control.manager import Manager, wait_for_state
from gtm.control.views.readiness import observer_of
from gtm.model.errors import StaleWrite, StoreUnavailable
from gtm.model.ids import DocumentKey, ServiceKey
from gtm.model.readiness import Readiness, ReadinessRecord
from gtm.model.world import World
from gtm.recovery.plans.readiness.evaluate import fleet_readiness
from gtm.recovery.plans.readiness.schedule import hook_orders, next_record
from gtm.store import codec, keys
from gtm.store.protocol import Compare, Delete, Put

_STEP_EVERY_S = 1.0


class ReadinessChecks:
    def __init__(self, manager: Manager) -> None:
        self._manager = manager
        self._orders = HookOrders(manager.store, manager.signer)

    async def run(self) -> None:
        """Run until cancelled."""
        while True:
            await wait_for_state(self._manager, lambda world: world.readiness or world.recovery_plans())
            # In a new store, plan time is 0 until it is first written, and then jumps.
            if self._manager.ready and self._manager.connected and self._manager.world.clock:
                with suppress(StoreUnavailable):
                    await self._step(self._manager.world)
            await asyncio.sleep(_STEP_EVERY_S)

    async def _step(self, world: World) -> None:
        plans = await asyncio.to_thread(fleet_readiness, world, observer_of(self._manager))
        for key in {*plans, *world.readiness}:
            with suppress(StaleWrite):
                if key in plans:
                    await self._advance(world, key, plans[key].state)
                elif _plan_store_key(key) not in world.rejected:
                    await self._write(world, key, None)

    async def _advance(self, world: World, key: ServiceKey, state: Readiness) -> None:
        plan, before = world.recovery_plans()[key], world.readiness.get(key, ReadinessRecord())
        results = {
            order.id: result
            for order in before.pending_orders
            if (result := await self._orders.result(order.cluster, order.id))
        }
        record = next_record(
            world, plan, state, results, observer=observer_of(self._manager), unique_id=uuid.uuid4().hex[:16]
        )
        revision = world.revisions.get(keys.readiness(key), 0)
        if record != before or not revision:
            revision = await self._write(world, key, record)
        for order in hook_orders(plan, record):
            if order.id not in results:
                await self._orders.order(order, Compare(keys.readiness(key), revision))

    async def _write(self, world: World, key: ServiceKey, record: ReadinessRecord | None) -> int:
        """Store or delete the record, delete the orders that it no longer needs, and return the revision."""
        store_key = keys.readiness(key)
        compared = (store_key, _plan_store_key(key), keys.recovery_run(key), keys.EPOCH)
        committed = await self._manager.store.commit(
            [Compare(name, world.revisions.get(name, 0)) for name in compared],
            [Put(store_key, codec.encode(record)) if record else Delete(store_key)],
        )
        for order in world.readiness.get(key, ReadinessRecord()).stored_orders:
            if record is None or order not in record.stored_orders:
                await self._orders.delete(order.cluster, order.id)
        return committed.revision


def _plan_store_key(key: ServiceKey) -> str:
    return keys.document(DocumentKey("RecoveryPlan", *key))
