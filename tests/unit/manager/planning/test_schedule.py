# SPDX-License-Identifier: Apache-2.0
"""The planner's state machine, without an event loop."""

import pytest

from gtm.manager.planning.schedule import (
    PHASE_TRANSITIONS,
    PlanningCyclePhase,
    ReplanUrgency,
    is_busy,
    transition,
)
from gtm.manager.planning.schedule import PlannerEvent as Event
from gtm.manager.planning.schedule import PlannerTransitionEffect as Action

RESULTS = [event for event in Event if event.name.startswith("PLAN_")]
PLANNING = (Event.URGENT_CHANGE, Event.START)
HOLDING = (*PLANNING, Event.PLAN_ONLY_WRITES)
REPLANNING = (*HOLDING, Event.URGENT_CHANGE, Event.SUPERSEDED, Event.START)


def run(*events):
    """Return the final backlog and phase, and all actions in order."""
    backlog, phase, performed = ReplanUrgency.EMPTY, PlanningCyclePhase.IDLE, []
    for event in events:
        backlog, phase, actions = transition(backlog, phase, event)
        performed += actions
    return backlog, phase, performed


@pytest.mark.parametrize(
    ("events", "backlog"),
    [
        ([Event.TICK], ReplanUrgency.EMPTY),
        ([Event.MINOR_CHANGE, Event.MINOR_CHANGE], ReplanUrgency.DEFERRED),
        ([Event.MINOR_CHANGE, Event.TICK], ReplanUrgency.DUE),
        ([Event.MINOR_CHANGE, Event.URGENT_CHANGE], ReplanUrgency.DUE),
        ([Event.URGENT_CHANGE, Event.MINOR_CHANGE], ReplanUrgency.DUE),
        ([Event.URGENT_CHANGE, Event.MINOR_CHANGE, Event.START, Event.TICK], ReplanUrgency.EMPTY),
    ],
)
def test_minor_changes_wait_for_a_tick_or_an_urgent_change(events, backlog):
    assert run(*events)[0] is backlog


@pytest.mark.parametrize("result", [*RESULTS, Event.STOP])
def test_a_change_that_arrives_during_planning_stays_due(result):
    assert run(*PLANNING, Event.URGENT_CHANGE, result)[0] is ReplanUrgency.DUE


@pytest.mark.parametrize(
    ("result", "actions"),
    [
        (Event.PLAN_WITHOUT_WRITES, [Action.PUBLISH]),
        (Event.PLAN_MOVES_TRAFFIC, [Action.WRITE_SOON, Action.PUBLISH]),
        (Event.PLAN_FAILED, []),
    ],
)
def test_other_results_than_ledger_writes_end_the_cycle_at_once(result, actions):
    assert run(*PLANNING, result) == (ReplanUrgency.EMPTY, PlanningCyclePhase.IDLE, actions)


def test_a_plan_with_only_ledger_writes_is_published_when_the_hold_expires():
    assert run(*HOLDING) == (ReplanUrgency.EMPTY, PlanningCyclePhase.HOLDING, [Action.WRITE_NOW])
    assert run(*HOLDING, Event.HOLD_EXPIRED)[1:] == (
        PlanningCyclePhase.IDLE,
        [Action.WRITE_NOW, Action.PUBLISH],
    )


@pytest.mark.parametrize("result", RESULTS)
@pytest.mark.parametrize("restart", [(), (Event.STOP, Event.URGENT_CHANGE, Event.START)])
def test_the_cycle_after_a_withheld_plan_always_publishes(result, restart):
    assert Action.PUBLISH not in run(*REPLANNING, *restart)[2]
    _, phase, actions = run(*REPLANNING, *restart, result)
    assert (phase, actions[-1]) == (PlanningCyclePhase.IDLE, Action.PUBLISH)


@pytest.mark.parametrize("phase", [PlanningCyclePhase.PLANNING, PlanningCyclePhase.REPLANNING])
@pytest.mark.parametrize("result", [Event.PLAN_MOVES_TRAFFIC, Event.PLAN_ONLY_WRITES])
def test_ledger_writes_are_never_dropped(phase, result):
    assert {Action.WRITE_NOW, Action.WRITE_SOON} & set(PHASE_TRANSITIONS[phase, result][1])


@pytest.mark.parametrize("phase", PlanningCyclePhase)
def test_a_stopped_planner_can_start_again(phase):
    backlog, stopped, actions = transition(ReplanUrgency.EMPTY, phase, Event.STOP)
    assert not actions
    assert not is_busy(backlog, stopped)
    assert transition(ReplanUrgency.DUE, stopped, Event.START)[1] in (
        PlanningCyclePhase.PLANNING,
        PlanningCyclePhase.REPLANNING,
    )


def test_the_planner_is_busy_from_an_urgent_change_until_it_publishes():
    assert not is_busy(*run(Event.MINOR_CHANGE)[:2])
    for length in range(1, len(REPLANNING) + 1):
        assert is_busy(*run(*REPLANNING[:length])[:2])
    assert not is_busy(*run(*REPLANNING, Event.PLAN_WITHOUT_WRITES)[:2])
