# SPDX-License-Identifier: Apache-2.0
"""The managers' task stores each decision once, and never over somebody else's write."""

from types import SimpleNamespace

import pytest
from prometheus_client import CollectorRegistry

from gtm.manager.tasks.rollouts import advance_rollouts
from gtm.model.document import Witness
from gtm.model.ids import ServiceKey
from gtm.model.rollout import PauseCause, RolloutPhase
from gtm.model.vote import WitnessHeartbeat
from gtm.routing.rollout import commands
from gtm.runtime.supervision import TaskSupervisor
from gtm.store import codec, keys
from gtm.store.memory import MemoryStore
from gtm.store.protocol import Put
from tests.unit.routing.rollout.fleet import WEB, RolloutFleet, signal

KEY = keys.rollout(WEB)


@pytest.fixture
def fleet():
    found = RolloutFleet()
    found.healthy_traffic()
    return found


async def manager_of(fleet):
    """Return a manager whose store holds the fleet's record."""
    store = MemoryStore()
    written = await store.commit([], [Put(KEY, codec.encode(fleet.record))])
    world = fleet.world.evolve(revisions=fleet.world.revisions.set(KEY, written.revision))
    return SimpleNamespace(store=store, world=world, plan=fleet.plan)


async def stored(manager):
    return next((codec.decode(KEY, each.value) for each in (await manager.store.list(KEY)).entries), None)


async def test_a_manager_that_is_behind_does_not_undo_an_abort(fleet):
    fleet.world = fleet.world.evolve(clock=fleet.world.clock + 10)
    manager = await manager_of(fleet)
    aborted = commands.abort(fleet.record, fleet.world.clock, "ann")
    await manager.store.commit([], [Put(KEY, codec.encode(aborted))])
    await advance_rollouts(manager)
    assert await stored(manager) == aborted


async def test_the_overrides_lock_pauses_but_does_not_block_a_rollback(fleet):
    for canary, expected in [
        (signal(), (RolloutPhase.PAUSED, PauseCause.LOCKED)),
        (signal(errors=600), (RolloutPhase.ROLLED_BACK, None)),
    ]:
        fleet.signals(eu={"v1": signal(), "v2": canary})
        manager = await manager_of(fleet)
        await manager.store.commit([], [Put(keys.OVERRIDES_LOCK, b"locked")])
        await advance_rollouts(manager)
        record = await stored(manager)
        assert (record.phase, record.pause_cause) == expected


async def test_a_released_record_is_deleted(fleet):
    fleet.command(commands.abort)
    fleet.delete()
    for name in ("ap", "eu", "us"):
        fleet.endpoints(name, v1=2, v2=0)
    manager = await manager_of(fleet)
    await advance_rollouts(manager)
    assert await stored(manager) is None


async def test_a_rollout_that_raises_does_not_block_the_rollback_of_another(fleet):
    fleet.signals(eu={"v1": signal(), "v2": signal(errors=600)})
    manager, broken = await manager_of(fleet), ServiceKey("shop", "broken")
    manager.world = manager.world.evolve(
        rollouts={broken: SimpleNamespace(active=True), WEB: fleet.record},
        revisions=manager.world.revisions.set(keys.rollout(broken), 1),
    )
    supervisor = TaskSupervisor(CollectorRegistry())
    await advance_rollouts(manager, supervisor)
    assert (await stored(manager)).phase is RolloutPhase.ROLLED_BACK
    (alert,) = supervisor.alerts
    assert alert.startswith("the rollout of shop/broken failed: AttributeError")


async def test_a_rollback_does_not_wait_for_plan_time_to_match_wall_time(fleet):
    fleet.signals(eu={"v1": signal(), "v2": signal(errors=600)})
    manager, wall_time_s = await manager_of(fleet), fleet.world.clock + 86_400
    witness = Witness.model_validate({"metadata": {"name": "m1"}, "spec": {"site": "m1", "region": "m1"}})
    heartbeat = WitnessHeartbeat(instance="one", sequence=1, wall_time_s=wall_time_s)
    manager.world = manager.world.evolve(
        documents=manager.world.documents.set(witness.key, witness),
        heartbeats=manager.world.heartbeats.set("m1", heartbeat),
    )
    await advance_rollouts(manager)
    record = await stored(manager)
    assert (record.phase, record.finished_at) == (RolloutPhase.ROLLED_BACK, fleet.world.clock)
