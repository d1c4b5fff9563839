# SPDX-License-Identifier: Apache-2.0
"""Failover groups: the services of a group leave a cluster and return to it together.

A service that is out of a cluster because of its health, an override or a pending failback takes the rest of
its group out too. It does not if it has no other cluster, which would only spread the outage, or if it is in
panic and so still uses the cluster. Ramps and drains follow the slowest service. A service that was taken out
by its group returns without waiting.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence

from msgspec.structs import replace

from gtm.health.rotation_status import Access
from gtm.model.document import GlobalService
from gtm.model.ids import ServiceKey
from gtm.model.reason import Because, Reason
from gtm.routing.eligibility import CandidateCluster, CandidateClusters, FallbackRank, RotationPhase
from gtm.routing.inputs.service import ServiceInputs
from gtm.routing.shares.panic import is_below_half_healthy, is_in_panic
from gtm.routing.shares.waterfall import panic_candidates

OWN_REASONS = frozenset({Reason.NO_ENDPOINTS, Reason.NO_HEALTHY, Reason.FORCED_DOWN})
Group = tuple[str, str]
"""Namespace and name of a group."""
Place = tuple[str, Access]


def group_of(key: ServiceKey, document: GlobalService | None) -> Group | None:
    name = document.spec.group if document is not None else None
    return (key.namespace, name) if name is not None else None


def with_group_members(
    dirty: Iterable[ServiceKey],
    before: Mapping[ServiceKey, GlobalService],
    after: Mapping[ServiceKey, GlobalService],
) -> list[ServiceKey]:
    """Return these services and all others in their current or previous groups, in order."""
    wanted = set(dirty)
    moved = wanted if before is after else wanted | (before.keys() - after.keys())
    groups = {group_of(key, documents.get(key)) for key in moved for documents in (before, after)} - {None}
    if not groups:
        return sorted(wanted & after.keys())
    return [key for key, document in after.items() if key in wanted or group_of(key, document) in groups]


def apply_failover_groups(
    found: Sequence[tuple[ServiceInputs, CandidateClusters]], needed: Callable[[ServiceInputs], float | None]
) -> list[tuple[ServiceInputs, CandidateClusters]]:
    """Apply the group rules to the services' members, keeping the order. `found` must hold whole groups.

    `needed` returns how many endpoints a service's demand needs, or None if unknown.
    """
    groups: dict[Group, list[int]] = {}
    for index, (case, _) in enumerate(found):
        if case.spec.group is not None:
            groups.setdefault((case.key.namespace, case.spec.group), []).append(index)
    result = list(found)
    for indices in groups.values():
        if len(indices) > 1:
            for index, parts in zip(indices, _apply_group([found[i] for i in indices], needed), strict=True):
                result[index] = (found[index][0], parts)
    return result


def _apply_group(
    group: Sequence[tuple[ServiceInputs, CandidateClusters]], needed: Callable[[ServiceInputs], float | None]
) -> list[CandidateClusters]:
    missing: dict[Place, dict[ServiceKey, CandidateCluster]] = {}
    pace: dict[Place, CandidateCluster] = {}
    for case, parts in group:
        anywhere = {access for (_, access), part in parts.items() if part.rank is FallbackRank.ABLE}
        doubted = _places_in_panic(case, parts, needed)
        for place, part in parts.items():
            if place in doubted:
                continue
            if place[1] in _sides(anywhere) and _is_own(case, part):
                missing.setdefault(place, {})[case.key] = part
            elif part.phase is RotationPhase.IN and part.percent < pace.get(place, part).percent:
                pace[place] = part
            elif part.phase is RotationPhase.IN:
                pace.setdefault(place, part)
    return [_exclude_unless_last(case, parts, missing, pace) for case, parts in group]


def _places_in_panic(
    case: ServiceInputs, parts: CandidateClusters, needed: Callable[[ServiceInputs], float | None]
) -> set[Place]:
    """Return the places that a service uses in panic, now or once its failures are recorded.

    This is evaluated for callers with no failed links.
    """
    fallen = {
        name: case.now for name in case.names if is_below_half_healthy(case.counts[name])
    } | case.ledger.declined
    if len(fallen) < 2 or case.spec.routing.all_down == "noData":
        return set()
    found: set[Place] = set()
    for side in (Access.PUBLIC, Access.INGRESS):
        members = [part for (_, access), part in parts.items() if access is side]
        if is_in_panic(members, fallen, needed(case)):
            accesses = (side, Access.LOCAL) if side is Access.INGRESS else (side,)
            found |= {(m.cluster, access) for m in panic_candidates(members) for access in accesses}
    return found


def _exclude_unless_last(
    case: ServiceInputs,
    parts: CandidateClusters,
    missing: Mapping[Place, Mapping[ServiceKey, CandidateCluster]],
    pace: Mapping[Place, CandidateCluster],
) -> CandidateClusters:
    """Apply the group's exclusions to a service, unless they would leave it without any cluster."""
    pulled = {
        place: _follow_group(case, part, missing.get(place, {}), pace.get(place))
        for place, part in parts.items()
    }
    left = _sides({access for (_, access), part in pulled.items() if part.rank is FallbackRank.ABLE})
    return {place: part if place[1] in left else parts[place] for place, part in pulled.items()}


def _sides(anywhere: set[Access]) -> set[Access]:
    """Return the access paths that have a cluster in rotation. Local callers can also use other clusters."""
    return anywhere | {Access.LOCAL} if Access.INGRESS in anywhere else anywhere


def _is_own(case: ServiceInputs, part: CandidateCluster) -> bool:
    """Return whether a service is out of a cluster that exports it, for a reason other than its group."""
    if not case.counts[part.cluster].exported or part.because is None:
        return False
    if part.phase is RotationPhase.HELD:
        absence = case.ledger.out.get(part.key)
        return absence is not None and absence.reason != Reason.GROUPED.value
    return part.phase is RotationPhase.DRAINED or (
        part.phase is RotationPhase.OUT and part.because.reason in OWN_REASONS
    )


def _follow_group(
    case: ServiceInputs,
    part: CandidateCluster,
    missing: Mapping[ServiceKey, CandidateCluster],
    pace: CandidateCluster | None,
) -> CandidateCluster:
    others = [key for key in missing if key != case.key]
    if part.phase is not RotationPhase.IN and part.phase is not RotationPhase.HELD:
        return part
    if others and case.key not in missing:
        first = min(others)
        because = Because(Reason.GROUPED, {"cluster": part.cluster, "service": str(first)})
        if missing[first].phase is RotationPhase.DRAINED:
            return replace(
                part, phase=RotationPhase.DRAINED, percent=0, because=because, rank=FallbackRank.DRAINED
            )
        return replace(part, phase=RotationPhase.OUT, percent=0, because=because, rank=FallbackRank.NONE)
    if part.phase is RotationPhase.IN and pace is not None and pace.percent < part.percent:
        return replace(part, percent=pace.percent, because=part.because or pace.because)
    return part
