# SPDX-License-Identifier: Apache-2.0
"""When a run may move shop/web from eu to us, and when that move is complete."""

import dataclasses

import pytest
from msgspec.structs import replace

from gtm.model.errors import GuardRefused
from gtm.model.override import Action, ClearedOverrides
from gtm.model.plan import Because, Reason, Route, Source, SourceKind, Target
from gtm.model.report import Served
from gtm.recovery.plans.run import moves
from gtm.routing.simulation.scenarios import with_demand
from tests.support.fleet_records import CLIENTS, WEB, gateways, report
from tests.support.recovery_simulator import SWITCHOVER, Simulator
from tests.support.single_active_fleet import with_reports, with_spec
from tests.support.tables import rows
from tests.unit.recovery.plans.test_run import scale_web
from tests.unit.recovery.plans.test_run_checks import run_of
from tests.unit.recovery.plans.test_run_obstacles import need_three_endpoints
from tests.unit.routing import worlds

MOVE = {"move": {"services": ["web"]}}
FENCED, FORCED = {"fenced": ("eu",)}, {"force": True}


@pytest.fixture
def sim():
    return Simulator(steps=[MOVE])


def is_accepted(sim, reason, **fields):
    try:
        sim.request(to="us", **fields)
    except GuardRefused as error:
        if reason not in str(error):
            raise
        return False
    return True


@rows(
    ("action", "fenced", "is_obstacle"),
    {
        "a drain stops a planned run": (Action.DRAIN, (), True),
        "a drained target still replaces a lost source": (Action.DRAIN, ("eu",), False),
        "a force-up stops nothing": (Action.FORCE_UP, (), False),
    },
)
def test_an_override_of_the_target(sim, action, fenced, is_obstacle):
    world = sim.world.evolve(overrides=worlds.override(action, "us"))
    assert bool(moves.obstacle(world, run_of(fenced=fenced), str(WEB))) is is_obstacle


@rows(
    ("steps", "endpoints", "fields", "accepted"),
    {
        "the promotion may make the endpoints healthy": ([SWITCHOVER, MOVE], 2, {}, True),
        "the promotion comes too late": ([MOVE, SWITCHOVER], 2, {}, False),
        "a promotion starts no endpoints": ([SWITCHOVER, MOVE], 0, {}, False),
        "the operator will start them": ([SWITCHOVER, MOVE], 0, FORCED, True),
    },
)
def test_a_planned_run_towards_unhealthy_endpoints(steps, endpoints, fields, accepted):
    sim = Simulator(steps=steps)
    sim.world = with_reports(sim.world, "us", [WEB], localities=report("us", endpoints, 0).localities)
    assert is_accepted(sim, "no healthy endpoint", **fields) is accepted


@rows(
    ("fields", "accepted"),
    {"a planned run waits": ({}, False), "a forced run": (FORCED, True), "a recovery": (FENCED, True)},
)
def test_the_wait_period_after_an_override_of_another_cluster(sim, fields, accepted):
    world = with_spec(sim.world, WEB, {"waitPeriod": "10m"})
    sim.world = world.evolve(cleared=world.cleared.set("ap", ClearedOverrides(at={"": world.clock})))
    assert is_accepted(sim, "its waitPeriod is", **fields) is accepted


@rows(
    ("endpoints", "demand_rps", "missing_rps"),
    {
        "the capacity equals the demand": (1, 100, 0),
        "one request is too many": (1, 101, 1),
        "a target without endpoints has no capacity": (0, 100, 100),
    },
)
def test_the_capacity_that_the_target_lacks(sim, endpoints, demand_rps, missing_rps):
    need_three_endpoints(sim)
    scale_web(sim, "us", endpoints)
    world = with_demand(sim.world, {str(WEB): {"cluster:eu": demand_rps}})
    reason = f"us lacks capacity for {missing_rps} requests/s of shop/web" if missing_rps else ""
    assert moves.shortfall(world, run_of(), [str(WEB)]) == reason


BECAUSE = Because(reason=Reason.FALLBACK)
EU, US, AP = (Source(SourceKind.CLUSTER, name) for name in ("eu", "us", "ap"))
NO_INGRESS = Served(public=gateways("us"), failing_ingress=gateways("us"))
NO_PUBLIC = Served(ingress=gateways("us"), failing_public=gateways("us"))
HEALTHY = report("us").served


def route(source, cluster, *, is_last_resort=False):
    target = Target(cluster=cluster, weight=100, because=BECAUSE)
    return Route(source=source, targets=(target,), outcome=BECAUSE if is_last_resort else None)


def with_route(evidence, only_route):
    services = {str(WEB): replace(evidence.routing.services[str(WEB)], routes=(only_route,))}
    return dataclasses.replace(evidence, routing=replace(evidence.routing, services=services))


@rows(
    ("only_route", "served", "fenced", "is_usable"),
    {
        "clients can use only the source": (route(CLIENTS, "eu"), HEALTHY, (), False),
        "the same after a fencing": (route(CLIENTS, "eu"), HEALTHY, ("eu",), False),
        "a third cluster can use only the source": (route(AP, "eu"), HEALTHY, ("eu",), False),
        "the callers in a fenced cluster do not count": (route(EU, "eu"), HEALTHY, ("eu",), True),
        "clients need the public listener": (route(CLIENTS, "us", is_last_resort=True), NO_PUBLIC, (), False),
        "other clusters need the ingress listener": (
            route(AP, "us", is_last_resort=True),
            NO_INGRESS,
            (),
            False,
        ),
        "local callers need no listener": (route(US, "us", is_last_resort=True), NO_INGRESS, (), True),
        "the last resort has another cause": (route(AP, "us", is_last_resort=True), NO_PUBLIC, (), True),
        "a third cluster serves the callers": (route(AP, "ap"), NO_INGRESS, (), True),
    },
)
def test_whether_callers_can_use_the_target(sim, only_route, served, fenced, is_usable):
    sim.world = with_reports(sim.world, "us", [WEB], served=served)
    reason = moves.unavailable(with_route(sim.evidence(), only_route), run_of(fenced=fenced), str(WEB))
    assert ("cannot use us" not in reason) is is_usable


def test_a_service_without_a_routing_plan_is_unavailable(sim):
    assert "no healthy endpoint" in moves.unavailable(sim.evidence(), run_of(), "shop/deleted")


def test_the_source_is_drained_at_once(sim):
    sim.submit(to="us")
    assert [(drain.cluster, drain.step) for drain in sim.world.overrides.values()] == [("eu", 1)]


@rows(
    ("pending", "stuck", "seconds", "message"),
    {
        "a gateway is about to apply the change": (["gw"], [], 4, "gateway gw has not applied the change"),
        "unrelated changes keep it pending": (["gw"], [], 5, None),
        "a gateway has rejected the change": ([], ["gw"], 5, "gateway gw has not applied the change"),
    },
)
def test_the_wait_for_gateways(sim, pending, stuck, seconds, message):
    sim.pending_gateways, sim.stuck_gateways = pending, stuck
    sim.submit(to="us")
    step = sim.settle(seconds).current_step
    assert (step and step.message) == message


@rows(
    ("target", "fields", "waits"),
    {
        "clients have cached an address": ({"address": "192.0.2.1"}, {}, True),
        "clients have cached a CNAME": ({"cname": "eu.example.net"}, {}, True),
        "a lost source serves none of them anyway": ({"address": "192.0.2.1"}, FENCED, False),
    },
)
def test_the_wait_for_clients_that_pass_no_gateway(sim, target, fields, waits):
    targets = [{"cluster": "eu"} | target, {"cluster": "us", "address": "198.51.100.1"}]
    world = with_spec(sim.world, WEB, targets=targets, ports=[], dns={"ttl": {"max": "60s"}})
    sim.world = world.evolve(services=world.services.delete(WEB))
    sim.submit(to="us", **fields)
    assert (sim.settle(59).state == "running") is waits
    assert sim.settle(1).state == "succeeded"


def test_a_move_is_in_place_only_with_its_drain_and_its_effect(sim):
    run = sim.submit(to="us")
    (step,), evidence = run.steps, sim.evidence()
    assert moves.is_in_place(evidence, run, step)
    undrained = evidence.world.evolve(overrides=type(evidence.world.overrides)())
    assert not moves.is_in_place(dataclasses.replace(evidence, world=undrained), run, step)
    scale_web(sim, "us", 0)
    assert not moves.is_in_place(sim.evidence(), run, step)
