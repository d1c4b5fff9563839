# SPDX-License-Identifier: Apache-2.0
"""The API gives the right dates after an outage has put plan time an hour behind."""

from msgspec.structs import replace
from prometheus_client import CollectorRegistry

from gtm.control.views.dates import plan_with_dates
from gtm.control.views.fleet import service_view
from gtm.manager.planning.cycle import Cycle
from gtm.manager.planning.loop import _PlannerMetrics
from gtm.model.calendar import Calendar
from gtm.model.impairment import Impairment
from gtm.model.single_active import ActiveRecord, Reopening, Switchover, SwitchoverStage
from gtm.model.world import World
from gtm.store import codec, keys
from gtm.store.protocol import Put
from tests.support.recovery_records import recovery_records
from tests.support.single_active_fleet import DB, fleet
from tests.unit.api import test_rollouts
from tests.unit.api.test_rollouts import DRILL, FORCED, WEB

api = test_rollouts.api
CALENDAR = Calendar().with_offset(50.0, 3600)
OUTAGE = Put(keys.CALENDAR, codec.encode(CALENDAR))


async def test_the_start_of_a_drill(api):
    await api.loaded(OUTAGE)
    state = await api.ask("POST", "drills", DRILL | FORCED, by="root")
    stored = (await api.ask("GET", f"drills/{state['id']}"))["state"]
    assert state["began_at"] == stored["began_at"] == 3700


async def test_a_rollouts_elapsed_time_includes_the_outage(api):
    await api.do("start")
    await api.edit(started_at=40.0)
    await api.loaded(OUTAGE)
    row = await api.ask("GET", "rollouts/shop/web-v2")
    assert row["elapsed_s"] == row["events"][-1]["after_s"] == 3660
    assert [row["elapsed_s"] for row in await api.ask("GET", "rollouts") if row["active"]] == [3660]


async def test_a_recovery_run(api):
    key = "recoveries/shop/shop"
    run = recovery_records()[key]
    run = replace(run, started_at=40, outage_started_at=60, steps=(replace(run.steps[0], started_at=70),))
    await api.loaded(OUTAGE, Put(key, codec.encode(run)))
    [row] = await api.ask("GET", "recovery-runs")
    assert (row["started_at"], row["outage_started_at"], row["ended_at"]) == (40, 3660, None)
    assert row["steps"][0]["started_at"] == 3670
    assert (await api.ask("GET", "recovery-runs/shop/shop"))["run"] == row


async def test_a_switchover(api):
    service = fleet().global_services()[DB]
    reopening = Reopening(lease_ends_at=110, target_passed=True)
    switchover = Switchover(target="us", stage=SwitchoverStage.CLOSING, updated_at=90, reopening=reopening)
    record = ActiveRecord(cluster="eu", change_id="1", switchover=switchover)
    await api.loaded(
        OUTAGE,
        Put(keys.document(service.key), codec.encode(service)),
        Put(keys.active(DB), codec.encode(record)),
    )
    [row] = (await api.ask("GET", "status"))["single_active"]
    assert (row["switchover"]["updated_at"], row["switchover"]["reopening"]["lease_ends_at"]) == (3690, 3710)


async def test_an_impairment(api):
    await api.loaded(OUTAGE)
    plan = api.backend.plan
    impaired = {"eu": Impairment(since=40, stepped_at=60, penalty=(60, 1000))}
    service = replace(plan.services[str(WEB)], impaired=impaired)
    dated = plan_with_dates(replace(plan, services={"web": service}), CALENDAR).services["web"]
    assert dated.impaired == {"eu": Impairment(since=40, stepped_at=3660, penalty=(3660, 1000))}
    assert service_view(api.backend.world, WEB, service).plan.impaired["eu"].stepped_at == 3660


def test_the_plan_time_metric():
    registry = CollectorRegistry()
    _PlannerMetrics(registry).record(Cycle(world=World(clock=100.0, calendar=CALENDAR)), 0.0)
    assert registry.get_sample_value("gtm_planner_plan_time_seconds") == 3700
