# SPDX-License-Identifier: Apache-2.0
"""Decides which failed calls a deliberate shutdown (`--intended`) explains, for incidents and alert rules."""

from collections.abc import Sequence

from gtm.incidents.change_verdict import broken_changes
from gtm.model.ids import ServiceName
from gtm.model.plan import RoutingPlan
from gtm.model.recent_changes import RECOVERY_WINDOW_S, RecentChange
from gtm.model.world import World


def services_shut_down(world: World, plan: RoutingPlan, changes: Sequence[RecentChange]) -> list[ServiceName]:
    """Return the services whose failures only deliberate shutdowns have caused."""
    excused, others = set[ServiceName](), set[ServiceName]()
    for change, judgement in broken_changes(world, plan, changes):
        if is_excused(world, change, changes):
            excused.update(judgement.services)
        elif not change.undoes:
            others.update(judgement.services)
    return sorted(excused - others)


def is_excused(world: World, change: RecentChange, changes: Sequence[RecentChange]) -> bool:
    """A shutdown excuses its own failures, until clients have had time to recover from its rollback."""
    undo = next((each for each in changes if each.record == change.undone_by), None)
    return change.intended and (undo is None or world.clock - undo.plan_time <= RECOVERY_WINDOW_S)
