# SPDX-License-Identifier: Apache-2.0
"""A recovery drill in a manager whose state lags behind the store, as it does when CPU is short."""

import asyncio
import hashlib

import msgspec
import pytest

from gtm.control.drills.local_runner import InProcessDrillControl
from gtm.control.drills.recovery_runs import leftover_drains
from gtm.control.drills.repository import DrillRepository
from gtm.control.writes.transactions import Actor
from gtm.drill.records import LOCK, DrillLock, RecoveryBaseline, State, state_key
from gtm.drill.recovery.round_trip import RoundTrip
from gtm.drill.report.result import Outcome
from gtm.model.document import DrillPlanSpec
from gtm.model.errors import StoreUnavailable
from gtm.model.recovery_run import RecoveryState
from gtm.store import codec, keys
from gtm.store.fold import restore_world
from gtm.store.memory import MemoryStore
from gtm.store.protocol import Put
from tests.support import standby_fleet
from tests.support.virtual_time import pass_virtual_time, run_in_virtual_time

DRILL, DRAIN = "drill-1", "move-shop-web-us"
FAULT = {"fault": "recovery", "plan": "shop/shop", "cluster": "eu", "to": "us"}
SPEC = DrillPlanSpec.model_validate({"title": "t", "method": [{"name": "recover", "provider": FAULT}]})


class SlowStore(MemoryStore):
    """Each read takes the next of `timeouts_s`, and then fails."""

    timeouts_s = ()

    async def list(self, *arguments, **options):
        if self.timeouts_s:
            timeout_s, *self.timeouts_s = self.timeouts_s
            await pass_virtual_time(timeout_s)
            raise StoreUnavailable("etcd did not respond")
        return await super().list(*arguments, **options)


class LaggingManager:
    """Its state follows the store only when `catch_up` is called."""

    name = "m1"
    ready = connected = True

    def __init__(self):
        self.store, self.world = SlowStore(), standby_fleet.checked(standby_fleet.fleet())

    def drill_repository(self):
        return DrillRepository(self)

    async def begin(self):
        state = State(
            id=DRILL,
            title="t",
            owner="m1",
            reason="scheduled",
            began_at=0,
            wall_time_s=0,
            scenario=SPEC.model_dump(mode="json", exclude_none=True),
            recovery=RecoveryBaseline(request_id="", drains_to_end=(DRAIN,), is_scheduled=True),
        )
        lock = DrillLock(drill=DRILL, owner="m1", expires_at=self.world.clock + 30)
        records = {state_key(DRILL): state, LOCK: lock}
        await self.store.commit([], [Put(key, msgspec.json.encode(value)) for key, value in records.items()])
        control = InProcessDrillControl(self, SPEC, Actor(name="m1", reason="scheduled"))
        return RoundTrip(control, DRILL, SPEC.recovery, print)

    async def store_finished_run(self, direction):
        request_id = hashlib.sha256(f"{DRILL}/{direction}".encode()).hexdigest()[:32]
        ((key, run),) = standby_fleet.run(RecoveryState.SUCCEEDED, request_id=request_id).items()
        await self.store.commit([], [Put(key, codec.encode(run))])

    async def catch_up(self, after_s=0):
        if after_s:
            await pass_virtual_time(after_s)
        (entry,) = (await self.store.list(keys.recovery_run(standby_fleet.SHOP))).entries
        world = restore_world(self.world, {entry.key: codec.decode(entry.key, entry.value)})
        world = world.evolve(revisions=world.revisions.set(entry.key, entry.mod_revision))
        self.world = standby_fleet.checked(standby_fleet.after(world, 1))


async def there_and_back():
    """Return a manager that has not yet loaded the return, and the drill's round trip."""
    manager = LaggingManager()
    trip = await manager.begin()
    await manager.store_finished_run("there")
    await manager.catch_up()
    await trip.leave()
    await manager.store_finished_run("back")
    return manager, trip


def test_a_return_counts_although_the_manager_loads_it_minutes_later():
    async def drill():
        manager, trip = await there_and_back()
        async with asyncio.TaskGroup() as group:
            caught_up = group.create_task(manager.catch_up(after_s=150))
            result = await trip.finish(Outcome.PASSED, "", may_return=True)
            # The lagging state shows a ready plan, but from before the return.
            assert caught_up.done() or result[0] is not Outcome.PASSED
        return result

    assert run_in_virtual_time(drill()) == (Outcome.PASSED, "")


async def test_a_lagging_manager_finds_the_drains_that_the_return_left():
    manager, _ = await there_and_back()
    await manager.store.commit([], [Put(keys.override(DRAIN), b"{}")])
    assert [entry.key for entry in await leftover_drains(manager, DRILL)] == [keys.override(DRAIN)]


@pytest.mark.parametrize(
    ("timeouts_s", "outcome", "text"),
    [([200], Outcome.PASSED, ""), ([5] * 100, Outcome.ROLLBACK_FAILED, "could not confirm")],
    ids=["one request spans a stall", "the store stays silent"],
)
def test_a_drill_without_news_does_not_claim_that_the_application_is_away(timeouts_s, outcome, text):
    async def drill():
        manager, trip = await there_and_back()
        await manager.catch_up()
        manager.store.timeouts_s = timeouts_s
        return await trip.finish(Outcome.PASSED, "", may_return=True)

    result, reason = run_in_virtual_time(drill())
    assert result is outcome
    assert text in reason
    assert "has not brought" not in reason
