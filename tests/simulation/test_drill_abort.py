# SPDX-License-Identifier: Apache-2.0
"""A drill aborts because a survivor failed: the drained cluster returns at once only if it is healthy."""

import pytest

from gtm.model.document import Routing
from gtm.model.override import Action, Override
from gtm.routing.immediate_return import ledgers_after_return, paths_to_return, without_overrides_of
from gtm.store import keys
from tests.simulation.scripted import ScriptedFleet

CLUSTERS = {"eu": "eu", "us": "us", "ap": "ap"}
DRILL = "drill-1"


def new_fleet(**routing):
    routing = Routing(strategy="weighted", weights=dict.fromkeys(CLUSTERS, 1), **routing)
    return ScriptedFleet(CLUSTERS, {"m1": ("us", "us"), "m2": ("ap", "ap")}, routing=routing)


def start_drill(fleet, action=Action.DRAIN, share=1.0):
    fault = Override(
        cluster="eu",
        action=action,
        owner="ann",
        reason="drill",
        created_at=fleet.world.clock,
        step=share,
        every_s=1e6,
    )
    fleet.override(f"{DRILL}-1", fault)
    fleet.run(10)
    return fault


def abort(fleet, fault, planner_seconds=0):
    """Do what a manager does. The planners may get `planner_seconds` between its two writes."""
    paths = paths_to_return(without_overrides_of(fleet.world, DRILL), [fault], fault.created_at)
    fleet.override(f"{DRILL}-1", None)
    fleet.run(planner_seconds)
    for key, ledger in ledgers_after_return(fleet.world, paths).items():
        fleet.store.put(keys.service_ledger(key), ledger)
    fleet.run(1)


@pytest.mark.parametrize("planner_seconds", [0, 2])
@pytest.mark.parametrize(
    ("action", "share"), [(Action.DRAIN, 1.0), (Action.DRAIN, 0.5), (Action.FORCE_DOWN, 1.0)]
)
def test_the_previous_shares_return_at_once_and_stay(action, share, planner_seconds):
    fleet = new_fleet()
    before = fleet.shares(), fleet.east_west("us")
    fault = start_drill(fleet, action, share)
    assert fleet.shares() != before[0]
    abort(fleet, fault, planner_seconds)
    for _ in range(20):
        assert (fleet.shares(), fleet.east_west("us")) == before
        fleet.run(1)


def test_the_ramp_starts_at_a_tenth_of_the_share_until_the_ledger_is_written():
    fleet = new_fleet()
    start_drill(fleet)
    fleet.override(f"{DRILL}-1", None)
    fleet.run(1)
    assert fleet.shares()["eu"] == 3
    fleet.run(5)
    assert fleet.shares()["eu"] == 7


def test_the_drained_cluster_takes_its_part_of_a_survivor_that_fails_its_health_checks():
    fleet = new_fleet()
    fault = start_drill(fleet)
    fleet.set_backends("us", healthy=False)
    fleet.run(30, until=lambda: fleet.shares() == {"ap": 100})
    abort(fleet, fault)
    assert fleet.shares() == {"eu": 50, "ap": 50}


def test_a_drained_cluster_that_has_failed_stays_out_and_later_ramps():
    fleet = new_fleet()
    fault = start_drill(fleet)
    fleet.set_backends("eu", healthy=False)
    fleet.run(10)
    abort(fleet, fault)
    assert "eu" not in fleet.shares()
    fleet.set_backends("eu", healthy=True)
    fleet.run(120, until=lambda: "eu" in fleet.shares())
    assert fleet.shares()["eu"] < 15


def test_a_drained_cluster_whose_agent_is_silent_stays_out():
    fleet = new_fleet()
    fault = start_drill(fleet)
    fleet.stop("eu")
    fleet.run(30)
    abort(fleet, fault)
    assert "eu" not in fleet.shares()


def test_a_cluster_that_awaited_failback_before_the_drill_does_not_get_its_full_share():
    fleet = new_fleet(failback="manual")
    for is_healthy in (False, True):
        fleet.set_backends("eu", healthy=is_healthy)
        fleet.run(10)
    abort(fleet, start_drill(fleet))
    assert fleet.shares().get("eu", 0) < 15


@pytest.mark.parametrize("action", [Action.DRAIN, Action.FORCE_DOWN])
def test_an_operators_override_from_during_the_drill_stays_in_effect(action):
    fleet = new_fleet()
    fault = start_drill(fleet)
    own = Override(cluster="eu", action=action, owner="kim", reason="repair", created_at=fleet.world.clock)
    fleet.override("own", own)
    fleet.run(1)
    abort(fleet, fault)
    assert fleet.shares().get("eu", 0) < 10
    fleet.run(60)
    assert "eu" not in fleet.shares()
