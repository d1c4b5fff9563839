# SPDX-License-Identifier: Apache-2.0
"""Incidents of changes that the managers undid, or could not undo."""

from collections.abc import Iterator, Sequence

from gtm.incidents._change_references import references_in_remedy, references_to, with_references
from gtm.incidents.change_verdict import Verdict, judge
from gtm.incidents.wording import abbreviate_names, as_sentence
from gtm.model.ids import ServiceName
from gtm.model.incident import Incident, IncidentSeverity
from gtm.model.plan import RoutingPlan
from gtm.model.recent_changes import ChangeSource, RecentChange, UndoState
from gtm.model.world import World

SHOWN_S = 900.0
"""How long after a change its undo is reported, unless calls still fail."""
_OUTCOMES = {
    UndoState.UNDONE: "The managers are checking that clients recover.",
    UndoState.RECOVERED: "Clients have recovered.",
    UndoState.NOT_RECOVERED: "Clients did not recover after the undo.",
    UndoState.RECOVERY_UNKNOWN: "It is unknown whether clients have recovered.",
}


def undo_incidents(world: World, plan: RoutingPlan, changes: Sequence[RecentChange]) -> Iterator[Incident]:
    """Yield an incident for each recent undo. It is critical while a failed undo leaves calls failing."""
    for change in changes:
        is_rejected = change.undo_state is UndoState.NOT_UNDONE
        if not (change.undo_state in _OUTCOMES or (is_rejected and not change.undone_by)):
            continue
        has_failed = is_rejected or change.undo_state is UndoState.NOT_RECOVERED
        watched = [each for each in changes if each.record in (change.record, change.undone_by)]
        judgements = [judge(world, plan, each) for each in watched if has_failed]
        broken = [each for each in judgements if each.verdict is Verdict.BROKEN]
        if broken or world.clock - change.plan_time < SHOWN_S:
            services = sorted({*change.broken_services, *(name for each in broken for name in each.services)})
            yield _incident(change, services, has_failed=has_failed, is_failing=bool(broken))


def _incident(
    change: RecentChange, services: Sequence[ServiceName], *, has_failed: bool, is_failing: bool
) -> Incident:
    kind = "undo-failed" if has_failed else "change-undone"
    names, record = abbreviate_names(change.broken_services), f"record {change.record} by {change.author}"
    subject = f"{names}: {record} broke its calls" if names else f"{record} failed clients"
    effect = _OUTCOMES.get(change.undo_state or UndoState.UNDONE, "The change was not undone.")
    reaction = f"Record {change.undone_by} undid the change of {abbreviate_names(change.resources)}."
    references = references_to([change])
    if change.undo_state is UndoState.NOT_UNDONE:
        summary, reaction = f"{subject}, and could not be undone", as_sentence(change.undo_detail)
        next_step = f"{change.remedy}."
        references |= references_in_remedy(change)
    elif has_failed:
        summary = f"{subject}, and undoing it did not help"
        reaction += f" {as_sentence(change.undo_detail)}" if change.undo_detail else ""
        next_step = "Run `gtm audit` to look for another change."
    else:
        summary = f"{subject}, and was undone"
        place = "in Git" if change.source is ChangeSource.SYNC else "before you make it again"
        next_step = f"Correct the change {place}."
    if not change.undone_by and change.undo_state is not UndoState.NOT_UNDONE:
        reaction = "The undo was later rolled back, so the change is in effect again."
    incident = Incident(
        id=f"{kind}/{change.record}",
        kind=kind,
        severity=IncidentSeverity.CRITICAL if is_failing else IncidentSeverity.WARNING,
        started_s=change.plan_time,
        summary=summary,
        services=tuple(services),
        effect=effect,
        reaction=reaction,
        next_step=next_step,
    )
    return with_references(incident, references)
