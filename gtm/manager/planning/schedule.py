# SPDX-License-Identifier: Apache-2.0
"""The planner's state machine: when to plan, when to publish and when to write the ledger.

`ReplanUrgency` tracks the changes that are not planned yet, and `PlanningCyclePhase` tracks the current
cycle. Both are pure tables. `gtm.manager.planning.loop` sends the events, runs the timers and performs the
actions.
"""

from enum import Enum, auto


class ReplanUrgency(Enum):
    """The most urgent change that is not planned yet."""

    EMPTY = auto()
    DEFERRED = auto()
    """Only changes that move no traffic by themselves. They wait for the next tick or urgent change."""
    DUE = auto()


class PlanningCyclePhase(Enum):
    """The progress of the current cycle.

    A plan that has ledger writes but moves no traffic is withheld briefly, because the next plan may depend
    on those writes, as in a failback. Two in a row are never withheld, so churn cannot starve the outputs.
    """

    IDLE = auto()
    PLANNING = auto()
    HOLDING = auto()
    """The plan is unpublished until another change is due or the hold expires."""
    WITHHELD = auto()
    """Another change is due, and its plan will be published instead."""
    REPLANNING = auto()
    """Planning after a withheld plan. Every outcome publishes."""


class PlannerEvent(Enum):
    """An input of the state machine. The `PLAN_` events describe the result of one cycle."""

    URGENT_CHANGE = auto()
    MINOR_CHANGE = auto()
    TICK = auto()
    START = auto()
    PLAN_WITHOUT_WRITES = auto()
    PLAN_MOVES_TRAFFIC = auto()
    PLAN_ONLY_WRITES = auto()
    PLAN_FAILED = auto()
    SUPERSEDED = auto()
    HOLD_EXPIRED = auto()
    STOP = auto()


class PlannerTransitionEffect(Enum):
    """An effect of a transition."""

    PUBLISH = auto()
    WRITE_NOW = auto()
    WRITE_SOON = auto()
    """Write the ledger after a short delay, so that the data planes get the CPU first."""


_Event, _Action = PlannerEvent, PlannerTransitionEffect

BACKLOG_TRANSITIONS: dict[tuple[ReplanUrgency, PlannerEvent], ReplanUrgency] = {
    (ReplanUrgency.EMPTY, _Event.MINOR_CHANGE): ReplanUrgency.DEFERRED,
    (ReplanUrgency.EMPTY, _Event.URGENT_CHANGE): ReplanUrgency.DUE,
    (ReplanUrgency.DEFERRED, _Event.URGENT_CHANGE): ReplanUrgency.DUE,
    (ReplanUrgency.DEFERRED, _Event.TICK): ReplanUrgency.DUE,
    (ReplanUrgency.DUE, _Event.START): ReplanUrgency.EMPTY,
}
PHASE_TRANSITIONS: dict[
    tuple[PlanningCyclePhase, PlannerEvent], tuple[PlanningCyclePhase, tuple[PlannerTransitionEffect, ...]]
] = {
    (PlanningCyclePhase.IDLE, _Event.START): (PlanningCyclePhase.PLANNING, ()),
    (PlanningCyclePhase.PLANNING, _Event.PLAN_WITHOUT_WRITES): (PlanningCyclePhase.IDLE, (_Action.PUBLISH,)),
    (PlanningCyclePhase.PLANNING, _Event.PLAN_MOVES_TRAFFIC): (
        PlanningCyclePhase.IDLE,
        (_Action.WRITE_SOON, _Action.PUBLISH),
    ),
    (PlanningCyclePhase.PLANNING, _Event.PLAN_ONLY_WRITES): (
        PlanningCyclePhase.HOLDING,
        (_Action.WRITE_NOW,),
    ),
    (PlanningCyclePhase.PLANNING, _Event.PLAN_FAILED): (PlanningCyclePhase.IDLE, ()),
    (PlanningCyclePhase.PLANNING, _Event.STOP): (PlanningCyclePhase.IDLE, ()),
    (PlanningCyclePhase.HOLDING, _Event.SUPERSEDED): (PlanningCyclePhase.WITHHELD, ()),
    (PlanningCyclePhase.HOLDING, _Event.HOLD_EXPIRED): (PlanningCyclePhase.IDLE, (_Action.PUBLISH,)),
    (PlanningCyclePhase.HOLDING, _Event.STOP): (PlanningCyclePhase.IDLE, ()),
    (PlanningCyclePhase.WITHHELD, _Event.START): (PlanningCyclePhase.REPLANNING, ()),
    (PlanningCyclePhase.REPLANNING, _Event.PLAN_WITHOUT_WRITES): (
        PlanningCyclePhase.IDLE,
        (_Action.PUBLISH,),
    ),
    (PlanningCyclePhase.REPLANNING, _Event.PLAN_MOVES_TRAFFIC): (
        PlanningCyclePhase.IDLE,
        (_Action.WRITE_SOON, _Action.PUBLISH),
    ),
    (PlanningCyclePhase.REPLANNING, _Event.PLAN_ONLY_WRITES): (
        PlanningCyclePhase.IDLE,
        (_Action.WRITE_NOW, _Action.PUBLISH),
    ),
    (PlanningCyclePhase.REPLANNING, _Event.PLAN_FAILED): (PlanningCyclePhase.IDLE, (_Action.PUBLISH,)),
    (PlanningCyclePhase.REPLANNING, _Event.STOP): (PlanningCyclePhase.WITHHELD, ()),
}


def transition(
    backlog: ReplanUrgency, phase: PlanningCyclePhase, event: PlannerEvent
) -> tuple[ReplanUrgency, PlanningCyclePhase, tuple[PlannerTransitionEffect, ...]]:
    """Return the next state and the actions to perform in order. An event without a row changes nothing."""
    phase, actions = PHASE_TRANSITIONS.get((phase, event), (phase, ()))
    return BACKLOG_TRANSITIONS.get((backlog, event), backlog), phase, actions


def is_busy(backlog: ReplanUrgency, phase: PlanningCyclePhase) -> bool:
    return backlog is ReplanUrgency.DUE or phase not in (PlanningCyclePhase.IDLE, PlanningCyclePhase.WITHHELD)
