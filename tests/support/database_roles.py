# SPDX-License-Identifier: Apache-2.0
"""Fleet states in which a recovery plan's check reports a role at each site."""

from msgspec.structs import replace

from gtm.model.hook import DatabaseRole, HookResult, HookState
from gtm.recovery.plans.readiness.evaluate import fleet_readiness
from gtm.recovery.plans.readiness.evidence import ANY_OBSERVER
from gtm.recovery.plans.readiness.schedule import hook_orders, next_record
from gtm.store import codec, keys
from gtm.store.fold import restore_world
from tests.support.standby_fleet import FAILED, PASSED, SHOP, fleet, installed

PRIMARY = HookResult(state=HookState.SUCCEEDED, database_role=DatabaseRole.PRIMARY)
STANDBY = replace(PASSED, database_role=DatabaseRole.STANDBY)
FAILING_PRIMARY = replace(FAILED, database_role=DatabaseRole.PRIMARY, printed_reasons=("secret",))
FAILING_STANDBY = replace(FAILED, database_role=DatabaseRole.STANDBY, printed_reasons=("secret",))


def with_current_agents(world=None):
    inventories = installed("eu") | installed("us")
    records = {key: replace(inventory, sets_site=True) for key, inventory in inventories.items()}
    return restore_world(world or fleet(), records)


def one_step(world, *, by_service=None, **results):
    """Take one step of the managers' task, in which the pending checks of these clusters end."""
    before = world.readiness.get(SHOP)
    pending = before.pending_orders if before else ()
    ended = {order.id: results[order.cluster] for order in pending if order.cluster in results}
    state, plan = fleet_readiness(world)[SHOP].state, world.recovery_plans()[SHOP]
    if by_service and before:
        ended = {order.id: by_service[order.service][order.cluster] for order in hook_orders(plan, before)}
    record = next_record(world, plan, state, ended, observer=ANY_OBSERVER, unique_id=str(world.clock))
    key = keys.readiness(SHOP)
    world = restore_world(world, {key: codec.decode(key, codec.encode(record))})
    return world.evolve(clock=world.clock + 0.25)


def reported(world, **results):
    """Run the task until every check that is due has ended with its cluster's result."""
    for _ in range(5):
        world = one_step(world, **results)
    return world


def healthy_fleet():
    return reported(with_current_agents(), eu=PRIMARY, us=STANDBY)
