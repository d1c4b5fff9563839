# SPDX-License-Identifier: Apache-2.0
"""A planner measures an outage on its monotonic clock, and uses its wall clock only for a new store."""

from gtm.health._plan_time_estimate import _PlanTimeEstimate
from gtm.model.world import World

WALL_TIME_S = 1.8e9


def test_only_a_new_store_starts_at_the_wall_time():
    estimate = _PlanTimeEstimate()
    assert estimate.observe(World(), 0.0, WALL_TIME_S) == WALL_TIME_S
    assert estimate.is_behind(World())
    assert estimate.observe(World(clock=50.0), 1.0, WALL_TIME_S) == 50.0
    assert not estimate.is_behind(World(clock=50.0))


def test_the_state_is_behind_until_it_includes_the_jump():
    estimate, frozen = _PlanTimeEstimate(), World(clock=50.0)
    assert estimate.observe(frozen, 0.0, WALL_TIME_S) == 50.0
    assert estimate.observe(frozen, 9.0, WALL_TIME_S) == 50.0
    assert not estimate.is_behind(frozen)
    assert estimate.observe(frozen, 600.0, WALL_TIME_S) == 650.0
    assert estimate.observe(World(clock=650.0), 601.0, WALL_TIME_S) == 650.0
    assert estimate.is_behind(frozen)
    assert not estimate.is_behind(World(clock=650.0))


def test_a_step_by_a_restarted_planner_does_not_cancel_the_jump():
    estimate = _PlanTimeEstimate()
    estimate.observe(World(clock=50.0), 0.0, WALL_TIME_S)
    assert estimate.observe(World(clock=51.0), 600.0, WALL_TIME_S) == 650.0


def test_a_planner_that_was_cut_off_adds_no_time():
    estimate = _PlanTimeEstimate()
    estimate.observe(World(clock=50.0), 0.0, WALL_TIME_S)
    estimate.observe(World(clock=50.0), 599.0, WALL_TIME_S)
    assert estimate.observe(World(clock=648.0), 600.0, WALL_TIME_S) == 648.0
    assert not estimate.is_behind(World(clock=648.0))
