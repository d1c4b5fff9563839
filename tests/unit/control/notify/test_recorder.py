# SPDX-License-Identifier: Apache-2.0
"""Which changes of the state become which messages, whichever manager sees them."""

from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace

from gtm.control.notify.conditions import ClusterAlertCondition, ConditionKind, FleetAlertConditions
from gtm.control.notify.message import Notification
from gtm.control.notify.recorder import Recorder
from gtm.control.notify.records import (
    CURSORS,
    HEAD,
    LOG,
    DeliveryCursor,
    NotificationCheckpoint,
    decode,
    pack_condition_state,
    unpack_condition_state,
)
from gtm.control.notify.rollouts import replaces_a_run
from gtm.control.notify.settings import NotificationSettings
from gtm.drill.records import LOCK, DrillLock, State, report_key, state_key
from gtm.model.ids import Position, ServiceKey
from gtm.model.impairment import Impairment, ImpairmentEvidence, ImpairmentState
from gtm.model.ledger import OutOfRotation, ServiceLedger
from gtm.model.persistent_map import Map
from gtm.model.rollout import RolloutPhase
from gtm.routing.compute import compute_plan
from gtm.routing.rollout.transitions import enter_phase
from gtm.store import keys
from gtm.store.memory import MemoryStore
from gtm.store.protocol import Put
from tests.support import single_active_fleet
from tests.support.records import rollouts
from tests.support.targets import FRA1, FRA2, NYC, WEB, fleet, later, results, service, voted

HEALTHY = voted(fleet(), results())
FAILED = voted(later(HEALTHY, 10), results(FRA1, FRA2))
RECOVERED = voted(later(FAILED, 10), results())
OUT = ServiceLedger(out={"fra/public": OutOfRotation(at=0, reason="lost")})


class Managers:
    def __init__(self, **settings):
        ops = {"name": "ops", "url": "http://127.0.0.1/", "secret_file": "unused"}
        self.settings = NotificationSettings(destinations=[ops], **settings)
        self.store, self.now, self.revision = MemoryStore(), 0.0, 1
        self.restart()

    def restart(self):
        self.recorder = Recorder(self.store, self.settings, lambda: self.now)

    async def see(self, world, plan=None, after_s=0.5, **more):
        self.now, self.revision = self.now + after_s, self.revision + 1
        world = world.evolve(position=Position(1, self.revision))
        self.state = (world, plan or compute_plan(world)[0])
        return await self.recorder.step(*self.state, **more)

    async def log(self):
        return [decode(each, Notification).message for each in (await self.store.list(LOG)).entries]

    async def flush(self):
        for _ in range(2):
            self.now += 5
            while await self.recorder.step(*self.state):
                pass
        return await self.log()

    async def types(self):
        return [each.type for each in await self.flush()]


@pytest.fixture
async def managers():
    found = Managers()
    await found.see(HEALTHY)
    return found


async def test_a_failover_says_why_and_where_and_is_followed_by_its_recovery(managers):
    await managers.see(FAILED)
    (message,) = await managers.flush()
    assert message.summary == "Failover: fra is out of rotation for shop/web"
    assert message.details == (
        f"{FRA1} fails its health check: status 503",
        "fra reports 0 of 2 endpoints healthy",
        "shop/web is served by nyc",
    )
    await managers.see(RECOVERED)
    assert await managers.types() == ["cluster.failover", "cluster.recovered"]


async def test_a_steady_state_writes_nothing(managers):
    await managers.see(FAILED)
    await managers.flush()
    assert not any([await managers.see(later(FAILED, seconds)) for seconds in (1, 60, 600)])


async def test_the_loss_of_every_cluster_is_said(managers):
    world = voted(
        fleet(service({"order": ["nyc"]}, targets=[{"cluster": "nyc", "address": NYC}])), results(NYC)
    )
    await managers.see(world)
    assert "fails open" in (await managers.flush())[0].details[-1]


async def test_one_failing_address_is_reported(managers):
    await managers.see(voted(HEALTHY, results(FRA1)))
    assert (await managers.flush())[0].details == (f"{FRA1} fails its health check: status 503",)
    await managers.see(HEALTHY)
    assert await managers.types() == ["address.failed", "address.recovered"]


async def test_a_cluster_with_1000_services_is_one_message_although_its_ledgers_change_slowly(managers):
    plan = compute_plan(FAILED)[0]
    names = [ServiceKey("shop", f"service-{number}") for number in range(1000)]
    plan = replace(plan, services={str(name): plan.services[str(WEB)] for name in names})
    for count in range(100, 1001, 100):
        world = HEALTHY.evolve(service_ledgers=Map(dict.fromkeys(names[:count], OUT)))
        await managers.see(world, plan, after_s=3)
        if count == 300:
            await managers.see(world, plan, after_s=20, is_plan_settled=False)
        if count == 500:
            managers.restart()
    (message,) = await managers.flush()
    assert (message.service_count, len(message.services)) == (1000, 1000)
    assert message.details[-1].endswith("and 990 more")


async def test_a_change_outlives_the_manager_that_was_waiting_to_group_it(managers):
    await managers.see(HEALTHY.evolve(service_ledgers=Map({WEB: OUT})))
    assert await managers.log() == []
    managers.restart()
    await managers.see(HEALTHY)
    assert await managers.types() == ["cluster.failover", "cluster.recovered"]


async def test_a_failover_that_ended_while_no_manager_ran_is_reported_once(managers):
    for _ in range(2):
        managers.restart()
        await managers.see(RECOVERED)
        assert await managers.types() == ["cluster.failover", "cluster.recovered"]


async def test_a_manager_with_an_older_state_reports_no_recovery(managers):
    older = managers.state
    await managers.see(FAILED)
    await managers.flush()
    assert not await Recorder(managers.store, managers.settings).step(*older)


async def test_a_flapping_cluster_is_reported_once_a_minute_and_ends_with_its_state(managers):
    out = HEALTHY.evolve(service_ledgers=Map({WEB: OUT}))
    plan = compute_plan(FAILED)[0]
    for second in range(61):
        await managers.see(HEALTHY if second % 2 else out, plan, after_s=1)
    assert [each.type for each in await managers.log()] == ["cluster.failover"]


async def test_deleting_a_failed_service_is_no_recovery(managers):
    await managers.see(FAILED)
    await managers.flush()
    await managers.see(fleet(service(name="other")))
    assert await managers.types() == ["cluster.failover"]


async def test_only_a_confirmed_impairment_is_reported_with_its_numbers(managers):
    plan = compute_plan(HEALTHY)[0]
    evidence = ImpairmentEvidence(attempts=200, error_ratio=0.35, peer_attempts=400)
    counts = []
    for state in ("suspect", "impaired", "recovering", "impaired", "recovered"):
        impaired = {"fra": Impairment(state=ImpairmentState(state), evidence=evidence)}
        services = {str(WEB): replace(plan.services[str(WEB)], impaired=impaired)}
        world = HEALTHY.evolve(service_ledgers=Map({WEB: ServiceLedger(impaired=impaired)}))
        await managers.see(world, replace(plan, services=services))
        counts.append(len(await managers.flush()))
    assert counts == [0, 1, 1, 1, 2]
    began, ended = await managers.log()
    assert (began.type, ended.type) == ("cluster.impaired", "cluster.unimpaired")
    assert "35.0 % of 200 requests failed" in began.details[0]


async def test_each_rollout_result_is_reported_once(managers):
    running = rollouts()[keys.rollout(WEB)]
    waiting = enter_phase(running, RolloutPhase.AWAITING_APPROVAL, 5, "waits")
    failed = enter_phase(waiting, RolloutPhase.ROLLED_BACK, 6, "too many errors")
    again = enter_phase(replace(running, run_id="next"), RolloutPhase.SUCCEEDED, 7, "done")
    worlds = [HEALTHY.evolve(rollouts=Map({WEB: each})) for each in (running, failed, failed, again, again)]
    for world in worlds:
        managers.restart()
        await managers.see(world)
    log = await managers.flush()
    assert [each.outcome for each in log] == ["awaiting-approval", "rolled-back", "succeeded"]
    assert log[1].details[0] == "too many errors"
    assert (replaces_a_run(*worlds[:2]), replaces_a_run(*worlds[2:4])) == (False, True)
    new = Managers()
    await new.see(worlds[-1])
    assert await new.flush() == []


async def put_drill(store, number, outcome, **more):
    state = State(id=f"drill-{number}", title="lose\neu", owner="ann", reason="", began_at=0, wall_time_s=0)
    records = {state_key(state.id): replace(state, outcome=outcome), keys.audit("_head"): number}
    records |= {report_key(state.id): {"why": "too slow"}} if outcome else {}
    await store.commit([], [Put(key, msgspec.json.encode(each)) for key, each in (records | more).items()])


async def test_each_drill_result_is_reported_once_and_the_log_is_bounded():
    managers = Managers(max_messages=20)
    await put_drill(managers.store, 0, "passed")
    await managers.see(HEALTHY)
    assert await managers.flush() == []
    for number in range(1, 31):
        await put_drill(managers.store, number, "failed")
    await managers.flush()
    managers.restart()
    log = await managers.flush()
    assert [each.name for each in log] == [f"drill-{number}" for number in range(11, 31)]
    assert (log[0].summary, log[0].details[0]) == ("Drill failed: lose eu", "too slow")


async def test_a_drill_whose_runner_died_is_reported(managers):
    lock = DrillLock(drill="drill-1", owner="ann", expires_at=HEALTHY.clock + 30)
    await put_drill(managers.store, 1, "", **{LOCK: lock})
    assert await managers.flush() == []
    await managers.see(later(HEALTHY, 31))
    assert [each.outcome for each in await managers.flush()] == ["lost"]


async def test_a_corrupt_head_overwrites_no_message(managers):
    await managers.see(FAILED)
    await managers.flush()
    await managers.store.commit([], [Put(HEAD, b"\xff")])
    assert await managers.types() == ["cluster.failover", "cluster.failover"]


async def test_a_new_destination_starts_at_the_end_of_the_log(managers):
    await managers.see(FAILED)
    await managers.flush()
    ops = managers.settings.destinations[0]
    managers.settings = NotificationSettings(destinations=[ops, ops.model_copy(update={"name": "late"})])
    managers.restart()
    await managers.flush()
    assert [
        decode(each, DeliveryCursor).sequence for each in (await managers.store.list(CURSORS)).entries
    ] == [1, 0]


def test_100_lost_clusters_with_1000_services_fit_in_one_small_record():
    names = [f"namespace/service-{number}" for number in range(1000)]
    out = {
        ClusterAlertCondition(ConditionKind.OUT, f"cluster-{number}"): frozenset(names[number:])
        for number in range(100)
    }
    changes = FleetAlertConditions(plan_time=1.0, active=out, unreported_began=out)
    assert len(msgspec.json.encode(pack_condition_state(changes))) < 100_000
    assert unpack_condition_state(pack_condition_state(changes)) == changes


@pytest.mark.parametrize(
    ("name", "kind"), [("head", NotificationCheckpoint), ("entry", Notification), ("cursor", DeliveryCursor)]
)
def test_stored_records_keep_their_format(name, kind):
    stored = (Path(__file__).parents[3] / "contract/golden/notifications" / f"{name}.json").read_bytes()
    assert msgspec.json.encode(msgspec.json.decode(stored, type=kind)) == stored.strip()


async def test_a_move_of_the_active_cluster_is_one_message_for_the_group_even_after_a_restart(managers):
    await managers.see(single_active_fleet.fleet("eu", "healthCheck"))
    assert not await managers.flush()
    for _ in range(2):
        managers.restart()
        await managers.see(single_active_fleet.fleet("us", "healthCheck"))
    (message,) = await managers.flush()
    assert (message.type, message.cluster) == ("cluster.activated", "us")
    assert message.summary == "The active cluster of shop/db, shop/queue moved from eu to us"
