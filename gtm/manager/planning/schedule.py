# SPDX-License-Identifier: Apache-2.0
"""The planner's state machine: when to plan, when to publish and when to write the ledger.

`Backlog` tracks the changes that are not planned yet, and `PlannerPhase` tracks the current cycle. Both are
pure tables. `gtm.manager.planning.loop` sends the events, runs the timers and performs the actions.
"""

from enum import Enum, auto


class Backlog(Enum):
    """The most urgent change that is not planned yet."""

    EMPTY = auto()
    DEFERRED = auto()
    """Only changes that move no traffic by themselves. They wait for the next tick or urgent change."""
    DUE = auto()


class PlannerPhase(Enum):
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


class PlannerAction(Enum):
    """An effect of a transition."""

    PUBLISH = auto()
    WRITE_NOW = auto()
    WRITE_SOON = auto()
    """Write the ledger after a short delay, so that the data planes get the CPU first."""


_Event, _Action = PlannerEvent, PlannerAction

BACKLOG_TRANSITIONS: dict[tuple[Backlog, PlannerEvent], Backlog] = {
    (Backlog.EMPTY, _Event.MINOR_CHANGE): Backlog.DEFERRED,
    (Backlog.EMPTY, _Event.URGENT_CHANGE): Backlog.DUE,
    (Backlog.DEFERRED, _Event.URGENT_CHANGE): Backlog.DUE,
    (Backlog.DEFERRED, _Event.TICK): Backlog.DUE,
    (Backlog.DUE, _Event.START): Backlog.EMPTY,
}
PHASE_TRANSITIONS: dict[tuple[PlannerPhase, PlannerEvent], tuple[PlannerPhase, tuple[PlannerAction, ...]]] = {
    (PlannerPhase.IDLE, _Event.START): (PlannerPhase.PLANNING, ()),
    (PlannerPhase.PLANNING, _Event.PLAN_WITHOUT_WRITES): (PlannerPhase.IDLE, (_Action.PUBLISH,)),
    (PlannerPhase.PLANNING, _Event.PLAN_MOVES_TRAFFIC): (
        PlannerPhase.IDLE,
        (_Action.WRITE_SOON, _Action.PUBLISH),
    ),
    (PlannerPhase.PLANNING, _Event.PLAN_ONLY_WRITES): (PlannerPhase.HOLDING, (_Action.WRITE_NOW,)),
    (PlannerPhase.PLANNING, _Event.PLAN_FAILED): (PlannerPhase.IDLE, ()),
    (PlannerPhase.PLANNING, _Event.STOP): (PlannerPhase.IDLE, ()),
    (PlannerPhase.HOLDING, _Event.SUPERSEDED): (PlannerPhase.WITHHELD, ()),
    (PlannerPhase.HOLDING, _Event.HOLD_EXPIRED): (PlannerPhase.IDLE, (_Action.PUBLISH,)),
    (PlannerPhase.HOLDING, _Event.STOP): (PlannerPhase.IDLE, ()),
    (PlannerPhase.WITHHELD, _Event.START): (PlannerPhase.REPLANNING, ()),
    (PlannerPhase.REPLANNING, _Event.PLAN_WITHOUT_WRITES): (PlannerPhase.IDLE, (_Action.PUBLISH,)),
    (PlannerPhase.REPLANNING, _Event.PLAN_MOVES_TRAFFIC): (
        PlannerPhase.IDLE,
        (_Action.WRITE_SOON, _Action.PUBLISH),
    ),
    (PlannerPhase.REPLANNING, _Event.PLAN_ONLY_WRITES): (
        PlannerPhase.IDLE,
        (_Action.WRITE_NOW, _Action.PUBLISH),
    ),
    (PlannerPhase.REPLANNING, _Event.PLAN_FAILED): (PlannerPhase.IDLE, (_Action.PUBLISH,)),
    (PlannerPhase.REPLANNING, _Event.STOP): (PlannerPhase.WITHHELD, ()),
}


def transition(
    backlog: Backlog, phase: PlannerPhase, event: PlannerEvent
) -> tuple[Backlog, PlannerPhase, tuple[PlannerAction, ...]]:
    """Return the next state and the actions to perform in order. An event without a row changes nothing."""
    phase, actions = PHASE_TRANSITIONS.get((phase, event), (phase, ()))
    return BACKLOG_TRANSITIONS.get((backlog, event), backlog), phase, actions


def is_busy(backlog: Backlog, phase: PlannerPhase) -> bool:
    return backlog is Backlog.DUE or phase not in (PlannerPhase.IDLE, PlannerPhase.WITHHELD)
