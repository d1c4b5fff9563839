# SPDX-License-Identifier: Apache-2.0
"""Keeps the holds of a waiting change through an outage. Pure.

The checks spare clients that already fail, so an outage would release a held typo. The file of `gtm up` and
Git therefore store their holds. A stored `outage` or `return` hold that no check repeats ends only if its
edit is taken back, or if the clients that were served when it began are served. The checks for the other
kinds do not depend on health, so those holds end when their check passes.
"""

from collections.abc import Iterator, Sequence
from functools import cached_property

from pydantic import BaseModel

from gtm.control.preview.answers import AnswerGaps
from gtm.control.safety.comparison import Comparison
from gtm.model.hold import Hold, HoldKind, StoredHold
from gtm.model.ids import DocumentName, ServiceKey
from gtm.model.reason import Reason
from gtm.routing.simulation.certificates import ServiceInPlan, answered_without_certificate

_DEPENDS_ON_HEALTH = frozenset({HoldKind.OUTAGE, HoldKind.RETURN})
_NOTHING_WORKS = frozenset(
    {
        Reason.PANIC,
        Reason.FAIL_OPEN,
        Reason.ALL_DOWN_NO_DATA,
        Reason.ALL_DOWN_FALLBACK,
        Reason.UNREACHABLE_LAST_RESORT,
        Reason.NO_ACTIVE_CLUSTER,
        Reason.PLAN_FAILED,
    }
)


def holds_to_store(comparison: Comparison, found: Sequence[Hold]) -> list[StoredHold]:
    """Return the holds that the checks have `found`, and the change's earlier holds that have not ended."""
    evidence = _Evidence(comparison)
    earlier = {(each.hold.kind, each.hold.subject): each for each in comparison.change.earlier_holds or ()}
    stored = [evidence.record(hold, earlier.get((hold.kind, hold.subject))) for hold in found]
    repeated = {(hold.kind, hold.subject) for hold in found}
    return stored + [
        each
        for each in comparison.change.earlier_holds or ()
        if (each.hold.kind, each.hold.subject) not in repeated and evidence.keeps(each)
    ]


class _Evidence:
    def __init__(self, comparison: Comparison) -> None:
        self._comparison = comparison

    def record(self, hold: Hold, earlier: StoredHold | None) -> StoredHold:
        if hold.kind not in _DEPENDS_ON_HEALTH or not hold.subject:
            return StoredHold(hold=hold)
        failing = self._failing_clients(hold.subject, is_proposed=False)
        if earlier:
            failing.intersection_update(earlier.already_failing)
        edits = {name: self._edits[name] for name in self._causes(hold)}
        return StoredHold(hold=hold, edits=edits, already_failing=tuple(sorted(failing)))

    def keeps(self, stored: StoredHold) -> bool:
        if all(set(paths).isdisjoint(self._edits.get(name, ())) for name, paths in stored.edits.items()):
            return False
        # The check for a return reads the current state, and is right again once that state serves.
        failing = self._failing_clients(stored.hold.subject, is_proposed=stored.hold.kind is HoldKind.OUTAGE)
        return not failing.issubset(stored.already_failing)

    def _causes(self, hold: Hold) -> list[DocumentName]:
        """Without better knowledge, any resource but another GlobalService can cause a service's hold."""
        own = f"GlobalService/{hold.subject}"
        likely = [name for name in self._edits if name == own or not name.startswith("GlobalService/")]
        named = [name for name in hold.resources if name in self._edits]
        return named or (likely if own in self._edits else list(self._edits))

    @cached_property
    def _edits(self) -> dict[DocumentName, tuple[str, ...]]:
        stored = self._comparison.world.documents
        written = {
            str(each.key): tuple(_differing_fields(stored.get(each.key), each, ""))
            for each in self._comparison.documents
        }
        return written | {str(key): ("",) for key in self._comparison.deletions}

    @cached_property
    def _answer_gaps(self) -> tuple[AnswerGaps, AnswerGaps]:
        planned = self._comparison.planned
        return AnswerGaps(planned.before), AnswerGaps(planned.after)

    def _failing_clients(self, subject: str, *, is_proposed: bool) -> set[str]:
        """Return a label for each group of clients that a service or host does not serve."""
        planned, gateways = self._comparison.planned, self._comparison.gateways
        state = planned.after if is_proposed else planned.before
        service = state.plan.services.get(subject)
        if service is None:
            return set() if "/" in subject else set(self._answer_gaps[is_proposed].of(subject))
        failing = {gap for host in service.hosts for gap in self._answer_gaps[is_proposed].of(host)}
        failing.update(
            str(route.source)
            for route in service.routes
            if not route.targets or (route.outcome and route.outcome.reason in _NOTHING_WORKS)
        )
        failing.update(
            f"HTTPS clients of {host} at {site}"
            for host, site, _ in answered_without_certificate(ServiceInPlan(state.world, subject, service))
        )
        if gateways:
            failing.update(gateways.failures(ServiceKey.parse(subject), is_proposed=is_proposed))
        return failing


def _differing_fields(old: object, new: object, path: str) -> Iterator[str]:
    """Yield the paths of the fields that differ, as a manifest spells them. A list is one field."""
    if isinstance(old, BaseModel) and type(old) is type(new):
        for name, field in type(old).model_fields.items():
            inner = f"{path}.{field.alias or name}".lstrip(".")
            yield from _differing_fields(getattr(old, name), getattr(new, name), inner)
    elif old != new:
        yield path
