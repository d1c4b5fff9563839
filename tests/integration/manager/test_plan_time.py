# SPDX-License-Identifier: Apache-2.0
"""A drain lasts as long as requested, and has the right date, in a new store and after an outage."""

import time

import pytest

from gtm.store import codec, keys
from gtm.store.protocol import Put
from tests.integration.manager.stage import running
from tests.support.waiting import until

pytestmark = pytest.mark.integration
DRAIN = {"cluster": "eu", "action": "drain", "for_s": 600, "force": True, "reason": "maintenance"}


async def drain(stage, node, app):
    async with stage.client(node) as client:
        await client.post("overrides", DRAIN)
    await until(lambda: bool(app.world.overrides))
    [override] = app.world.overrides.values()
    return override


async def test_a_drain_in_a_new_store_starts_at_the_wall_time(stage):
    node, started_s = stage.node("m1", dns=None), time.time()
    async with running(node) as app:
        override = await drain(stage, node, app)
    assert override.created_at >= started_s - 1
    assert override.expires_at == override.created_at + 600


@pytest.mark.own_etcd
async def test_a_drain_just_after_an_outage_is_dated_after_the_outage(stage):
    await stage.store.commit([], [Put(keys.CLOCK, codec.encode(5000.0))])
    node, outage_s = stage.node("m1", dns=None), 15
    async with running(node) as app:
        await until(lambda: app.world.clock > 5000)
        stage.etcd.members[0].stop()
        await until(lambda: app.state_age_s() >= outage_s)
        before, resumed_s = app.world.clock, time.time()
        stage.etcd.members[0].resume()
        override = await drain(stage, node, app)
        calendar = app.world.calendar
    assert override.created_at - before < time.time() - resumed_s + 10
    assert calendar.unix_time(override.created_at) > resumed_s - 10
    assert calendar.missed_s(before) > 10


async def test_the_api_gives_unix_times_although_plan_time_is_behind(stage):
    await stage.store.commit([], [Put(keys.CLOCK, codec.encode(5000.0))])
    node, started_s = stage.node("m1", dns=None), time.time()
    async with running(node) as app:
        assert (await drain(stage, node, app)).created_at < 6000
        status, plan, service = [
            await stage.ask(node, path) for path in ("status", "plan", "services/shop/web")
        ]
    [row] = status["overrides"]
    for date in (status["plan_time"], plan["plan_time"], row["created_at"], row["expires_at"] - 600):
        assert started_s - 11 < date < time.time() + 11
    for view in (status, plan, plan["services"]["shop/web"], service["plan"]):
        assert started_s - 11 < view["next_change_at"] < time.time() + 611
    assert row["expires_at"] - status["plan_time"] == pytest.approx(row["remaining_s"])
