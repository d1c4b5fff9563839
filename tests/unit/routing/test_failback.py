# SPDX-License-Identifier: Apache-2.0
"""A manual failback ends the wait, but never returns an unhealthy cluster to rotation."""

import pytest

from gtm.routing.failback import plan_failback
from gtm.store import keys
from tests.simulation.gray_loop import shifted
from tests.support.fleet_records import WEB
from tests.unit.incidents.test_compute import ids, scripted
from tests.unit.routing import worlds


def fail_and_recover(fleet):
    for healthy in (False, True):
        fleet.set_backends("eu", healthy=healthy)
        fleet.run(10)
        assert fleet.shares() == {"us": 100}


@pytest.mark.parametrize("routing", [{"failback": "manual"}, {"failback": {"after": "1h"}}, {"dwell": "1h"}])
def test_the_cluster_ramps_up_and_waits_again_after_the_next_failure(routing):
    fleet = scripted(**routing)
    fail_and_recover(fleet)
    assert plan_failback(worlds.case(fleet.world), "us").clusters == []
    fleet.store.put(keys.service_ledger(WEB), plan_failback(worlds.case(fleet.world)).ledger)
    fleet.run(10)
    assert 0 < fleet.shares()["eu"] < 100
    fail_and_recover(fleet)


@pytest.mark.parametrize(
    ("disturb", "obstacle"),
    [
        (lambda fleet: fleet.set_backends("eu", healthy=False), "healthy"),
        (lambda fleet: fleet.stop("eu"), "silent"),
    ],
)
def test_a_cluster_that_is_not_known_to_be_healthy_stays_out(disturb, obstacle):
    fleet = scripted(failback="manual")
    fail_and_recover(fleet)
    disturb(fleet)
    fleet.run(30)
    failback = plan_failback(worlds.case(fleet.world))
    assert failback.ledger == fleet.world.service_ledgers[WEB]
    assert obstacle in failback.obstacles[0]


def test_a_relapse_of_a_gray_failure_needs_a_new_failback():
    loop = shifted(failback="manual")

    def recover_and_fail_back():
        assert plan_failback(worlds.case(loop.world)).obstacles == ["eu is still impaired"]
        loop.errors.clear()
        loop.run(200)
        assert ids(loop) == ["awaiting-failback/eu"]
        ledger = plan_failback(worlds.case(loop.world)).ledger
        loop.world = loop.world.evolve(service_ledgers=loop.world.service_ledgers.set(WEB, ledger))
        loop.run(10)
        assert 5 < loop.shares()["eu"] < 100

    recover_and_fail_back()
    loop.errors["eu"] = 0.35
    loop.run(60)
    recover_and_fail_back()
    loop.run(60)
    assert loop.shares() == {"eu": 100}
