# SPDX-License-Identifier: Apache-2.0
"""Remaining times, dates and leases after an outage or a change of the store's history."""

import pytest
from msgspec.structs import replace

from gtm.control.writes.transactions import Actor
from gtm.health.offline_expiry import OfflineExpiry
from gtm.model.calendar import Calendar
from gtm.model.ids import ServiceKey
from gtm.model.ledger import ServiceLedger
from gtm.model.override import Action, Override
from gtm.model.persistent_map import Map
from gtm.model.world import World
from gtm.store import codec, keys
from gtm.store.fold import fold_batch, fold_listing
from gtm.store.memory import MemoryStore
from gtm.store.plan_time import mark_plan_time
from gtm.store.protocol import Entry, Listing, Put, StoreKeyChange
from gtm.takeover.record import Decision, override_changes
from tests.support.records import examples
from tests.support.single_active_fleet import fleet, silent
from tests.unit.recovery.switchover.test_machine import Operator

WEB = ServiceKey("shop", "new")
DRAIN = Override(cluster="eu", action=Action.DRAIN, owner="", reason="", created_at=5000, expires_at=5030)


def listing(epoch, records):
    records = {**records, keys.EPOCH: codec.Epoch(number=epoch, cluster_id=epoch)}
    return Listing(tuple(Entry(key, codec.encode(record), 1) for key, record in records.items()), 1, epoch)


@pytest.mark.parametrize("is_wiped", [False, True])
@pytest.mark.parametrize("plan_time", [100.0, 90_000.0])
def test_records_that_a_new_store_lacks_keep_their_remaining_time(plan_time, is_wiped):
    ledger = ServiceLedger(returned={"eu/public": 4990.0})
    records = {keys.CLOCK: 5000.0, keys.override("new"): DRAIN, keys.service_ledger(WEB): ledger}
    world = fold_listing(World(), listing(1, examples() | records))
    world = fold_listing(world, listing(2, {} if is_wiped else {keys.CLOCK: plan_time}))
    if is_wiped:
        world = fold_batch(world, [StoreKeyChange(keys.CLOCK, codec.encode(plan_time), 2)], 2)
    assert world.clock == plan_time
    assert world.overrides["new"].expires_at == plan_time + 30
    assert world.service_ledgers[WEB].returned == {"eu/public": plan_time - 10}


def test_a_takeovers_force_down_is_dated_after_the_outage():
    decision = Decision(lineage_id="new", site="us", lost_sites=("eu",))
    _, added = override_changes(fleet().evolve(clock=5000.0), decision, Actor(name="op", reason="fire"))
    [override] = added.values()
    assert Calendar().with_offset(5000.0, 3600).unix_time(override.created_at) == pytest.approx(8600)


async def test_a_duration_can_start_although_a_planner_wins_every_race():
    class TickingStore(MemoryStore):
        plan_time = 100.0

        async def commit(self, compares, operations):
            self.plan_time += 1
            await super().commit([], [Put(keys.CLOCK, codec.encode(self.plan_time))])
            return await super().commit(compares, operations)

    store = TickingStore()
    assert await mark_plan_time(store, 100.0) == store.plan_time


def test_a_drill_that_expired_without_etcd_returns_only_if_it_is_renewed():
    expiry, world = OfflineExpiry(), World(clock=5000.0, overrides=Map({"drill-1": DRAIN, "drain": DRAIN}))
    expiry.observe(world, 0, is_etcd_connected=False)
    assert set(expiry.observe(world, 31, is_etcd_connected=False).overrides) == {"drain"}
    expiry.observe(world, 32, is_etcd_connected=True)
    for clock in (5001.0, 5029.0):
        assert set(expiry.without_expired(world.evolve(clock=clock)).overrides) == {"drain"}
    renewed = world.evolve(overrides=Map({"drill-1": replace(DRAIN, expires_at=5060)}))
    assert expiry.without_expired(renewed) is renewed


def test_planners_with_different_clocks_do_not_push_an_outage_out_of_the_calendar():
    calendar = Calendar().with_offset(100.0, 3600.0)
    for tick in range(9000, 9500):
        calendar = calendar.with_offset(tick, 7200.0 + tick % 2 * 60)
    assert len(calendar.offsets) < 100
    assert [calendar.unix_time(at) for at in (50, 200)] == [50, 3800]


@pytest.mark.parametrize(("outage_s", "active"), [(0, "eu"), (3600, ""), (-3600, "")])
def test_a_stopped_switchover_stays_closed_if_a_site_may_have_taken_over_during_an_outage(outage_s, active):
    operator = Operator(fleet())
    operator.begin(to="us")
    world = silent(operator.world, "us")
    operator.world = world.evolve(
        clock=world.clock + 1, calendar=Calendar().with_offset(world.clock, outage_s)
    )
    operator.advance("stopped")
    assert operator.active.cluster == active
