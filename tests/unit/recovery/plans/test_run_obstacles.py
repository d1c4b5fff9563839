# SPDX-License-Identifier: Apache-2.0
"""A planned run overloads no cluster, and neither an earlier run nor a hung check blocks a recovery."""

import pytest
from msgspec.structs import replace

from gtm.model.document import CapacityPart
from gtm.model.errors import GuardRefused
from gtm.model.ids import ServiceKey
from gtm.model.lineage import Lineage, Takeover
from gtm.recovery.plans.readiness.evaluate import fleet_readiness
from gtm.recovery.plans.run_advice import advise
from gtm.routing.simulation.scenarios import with_demand
from gtm.store import keys
from gtm.store.fold import restore_world
from tests.support.fleet_records import WEB
from tests.support.recovery_simulator import FAILED, KEY, PASSED, RUNNING, STEPS, Simulator, recovery_plan
from tests.support.single_active_fleet import forced_down
from tests.support.standby_fleet import checked, installed
from tests.unit.recovery.plans.test_run import scale_web


@pytest.fixture
def sim():
    return Simulator()


def apply(sim, resource):
    sim.world = restore_world(sim.world, {keys.document(resource.key): resource})


def need_three_endpoints(sim):
    web, capacity = sim.world.global_services()[WEB], CapacityPart(requests_per_second_per_endpoint=100)
    apply(sim, web.model_copy(update={"spec": web.spec.model_copy(update={"capacity": capacity})}))
    sim.world = with_demand(sim.world, {str(WEB): {"cluster:eu": 250}})
    scale_web(sim, "ap", 0)
    scale_web(sim, "us", 1)


@pytest.mark.parametrize("override", [{"force": True}, {"fenced": ("eu",)}])
def test_a_planned_run_needs_capacity_unless_it_is_forced(sim, override):
    need_three_endpoints(sim)
    apply(sim, recovery_plan(steps=STEPS[1:]))
    with pytest.raises(GuardRefused, match="us lacks capacity for 150 requests/s"):
        sim.request(to="us")
    assert "lacks capacity" in " ".join(sim.request(to="us", **override).warnings)
    assert sim.settle().state == "succeeded"


def test_a_move_waits_until_the_scale_up_covers_the_demand(sim):
    need_three_endpoints(sim)
    assert sim.submit(to="us").state == "running"
    assert "eu" in sim.web_clusters
    scale_web(sim, "us", 3)
    assert (sim.settle().state, sim.web_clusters) == ("succeeded", {"us"})


def test_the_database_stays_if_no_step_starts_the_application(sim):
    apply(sim, recovery_plan(steps=STEPS[1:]))
    scale_web(sim, "us", 0)
    with pytest.raises(GuardRefused, match="no healthy endpoint"):
        sim.request(to="us")


def test_a_rejected_run_leaves_nothing_to_abort(sim):
    sim.outcomes["check"] = FAILED
    run = sim.submit(to="us")
    assert "abort" not in advise(sim.world, run)
    renamed = {keys.recovery_run(ServiceKey("shop", "old")): replace(run, plan="shop/old")}
    sim.world, sim.outcomes = restore_world(sim.world, renamed), {}
    assert sim.submit(to="us").state == "succeeded"


def test_a_hung_check_delays_a_recovery_only_until_the_timeout(sim):
    sim.lose("eu")
    sim.outcomes["check"] = RUNNING
    assert sim.submit(to="us", fenced=("eu",), timeout_s=10).state == "running"
    assert "is unknown" in sim.settle(11).message
    assert (sim.submit("resume", accept_data_loss=True).state, sim.open_clusters) == ("succeeded", {"us"})


@pytest.mark.parametrize("takes_over", [False, True])
@pytest.mark.parametrize("result", [FAILED, RUNNING])
@pytest.mark.parametrize("hook", ["scale-up", "promote", "smoke"])
def test_one_command_recovers_from_the_loss_of_an_unfinished_runs_target(sim, hook, result, takes_over):
    sim.outcomes[hook] = result
    sim.submit(to="us")
    sim.lose("us")
    if takes_over:
        sim.take_over()
    sim.outcomes.clear()
    assert "`gtm recovery run shop/shop --to eu --fenced us`" in advise(sim.world, sim.run)
    assert sim.submit(to="eu", fenced=("us",)).state == "succeeded"
    assert sim.writable == sim.open_clusters == {"eu"}


def test_the_way_back_waits_for_a_running_demote(sim):
    sim.outcomes["demote"] = RUNNING
    order_id = sim.submit(to="us").current_step.order_id
    sim.lose("us")
    with pytest.raises(GuardRefused, match="may still be running"):
        sim.request(to="eu", fenced=("us",))
    sim.results[order_id] = PASSED
    assert sim.submit(to="eu", fenced=("us",)).state == "succeeded"
    assert "promote eu" in sim.started


def test_a_resume_measures_the_loss_again_if_the_fenced_cluster_still_serves(sim):
    sim.outcomes["scale-up"] = FAILED
    sim.submit(to="us", fenced=("eu",))
    sim.settle(3600)
    sim.outcomes = {"check": replace(FAILED, data_age_s=3601)}
    assert "up to 3601 s" in sim.submit("resume").message
    assert "promote us" not in sim.started


def test_an_abort_suggests_moving_back_only_if_something_has_moved(sim):
    sim.outcomes["demote"] = FAILED
    sim.submit(to="us")
    assert "move back" not in sim.submit("abort").message


@pytest.mark.parametrize("is_aborted", [False, True])
def test_only_a_passed_check_ends_the_unprotected_state(sim, is_aborted):
    sim.world = restore_world(sim.world, installed("eu", dict(sim.plan.spec.hooks)))
    sim.outcomes["smoke"] = FAILED if is_aborted else PASSED
    sim.submit(to="us")
    if is_aborted:
        sim.submit("abort")
    sim.outcomes["check"] = FAILED
    sim.submit(to="eu")
    assert fleet_readiness(sim.world)[KEY].state == "unprotected"
    sim.world = checked(sim.world)
    sim.submit(to="eu")
    assert fleet_readiness(sim.world)[KEY].state != "unprotected"


def add_rival_takeover(sim):
    rival = Lineage(id="rival", epoch=2, takeover=Takeover(id="rival", site="ap"))
    sim.world = sim.world.evolve(rivals=(rival,))


@pytest.mark.parametrize("override", [{}, {"force": True}, {"fenced": ("eu",)}])
def test_no_run_starts_during_rival_takeovers(sim, override):
    add_rival_takeover(sim)
    with pytest.raises(GuardRefused, match="two sites have taken over"):
        sim.request(to="us", **override)


def test_no_run_resumes_during_rival_takeovers(sim):
    sim.outcomes["scale-up"] = FAILED
    sim.submit(to="us")
    add_rival_takeover(sim)
    with pytest.raises(GuardRefused, match="two sites have taken over"):
        sim.request("resume")


def test_a_run_does_not_fence_its_target(sim):
    with pytest.raises(GuardRefused, match="us cannot be both opened and fenced"):
        sim.request(to="us", fenced=("us",))


@pytest.mark.parametrize("shares_services", [False, True])
def test_two_plans_never_move_the_same_service(sim, shares_services):
    other = Simulator()
    other.outcomes["promote"] = RUNNING
    run = other.submit(to="us")
    steps = [step if shares_services else replace(step, services=()) for step in run.steps]
    record = replace(run, plan="shop/other", steps=tuple(steps))
    sim.world = restore_world(sim.world, {keys.recovery_run(ServiceKey("shop", "other")): record})
    if shares_services:
        with pytest.raises(GuardRefused, match="shop/other also moves shop/db"):
            sim.request(to="us")
    else:
        sim.request(to="us")


@pytest.mark.parametrize("fenced", [(), ("eu",)])
def test_a_run_needs_an_agent_that_can_promote(sim, fenced):
    sim.inventories["us"] = None
    with pytest.raises(GuardRefused, match="us cannot run hooks"):
        sim.request(to="us", fenced=fenced)
    sim.lose("us")
    with pytest.raises(GuardRefused, match="no hook can start there"):
        sim.request(to="us", fenced=fenced)


def test_a_service_that_cannot_move_rejects_only_a_planned_run(sim):
    sim.world = forced_down(sim.world, "us", service=str(WEB))
    with pytest.raises(GuardRefused, match="keeps shop/web out of us"):
        sim.request(to="us")
    assert "keeps shop/web out of us" in " ".join(sim.request(to="us", fenced=("eu",)).warnings)


@pytest.mark.parametrize(
    ("fenced", "is_lost", "warns"), [((), False, False), (("eu",), False, True), (("eu",), True, False)]
)
def test_a_fenced_cluster_that_still_runs_causes_a_warning(sim, fenced, is_lost, warns):
    if is_lost:
        sim.lose("eu")
    assert ("sent a heartbeat" in " ".join(sim.request(to="us", fenced=fenced).warnings)) is warns
