# SPDX-License-Identifier: Apache-2.0
"""A ramp that continues from an earlier level is shown with the time at which it really began."""

import pytest

from gtm.control.views.fleet import _failback_rows
from gtm.incidents.compute import compute_activity
from gtm.model.override import Action
from gtm.model.persistent_map import Map
from gtm.routing.compute import replan
from gtm.routing.explanation.history import describe_ledger
from gtm.routing.simulation.scenarios import settle_ledgers
from tests.support.fleet_records import WEB
from tests.support.targets import later
from tests.unit.routing import worlds


def after_cancelled_drain():
    draining = settle_ledgers(worlds.world(overrides=worlds.override(Action.DRAIN, step=0.3, every_s=600)))
    return settle_ledgers(draining.evolve(clock=worlds.NOW + 5, overrides=Map()))


def after_pause():
    return settle_ledgers(worlds.world(service_ledgers=worlds.facts(held={"eu/public": 70})))


def ages_s(world):
    rows = _failback_rows(world.service_ledgers[WEB], world.clock, world.calendar)
    return {row.returned_s for row in rows} - {None}


@pytest.mark.parametrize("state", [after_cancelled_drain, after_pause])
def test_status_explain_and_the_api_date_a_resumed_ramp_from_its_resumption(state):
    resumed = state()
    world = later(resumed, 2)
    (ramp,) = compute_activity(world)
    assert "now at 70 %" in ramp.summary
    assert ramp.started_s == pytest.approx(world.calendar.unix_time(resumed.clock))
    assert "public recovered 2 s ago" in describe_ledger(
        replan(None, world).plan_cache.fleet.service_inputs(WEB), "eu", world
    )
    assert ages_s(world) == {2}


def test_the_next_return_has_its_own_time():
    drained = settle_ledgers(
        after_cancelled_drain().evolve(overrides=worlds.override(Action.DRAIN, step=1.0))
    )
    assert ages_s(later(settle_ledgers(drained.evolve(overrides=Map())), 2)) == {2}
    assert not later(after_pause(), 3600).service_ledgers[WEB].backdated_s
