# SPDX-License-Identifier: Apache-2.0
"""Proposes updates to a service's ledger: clusters that left rotation, recovered or finished ramping.

A proposal has no effect until it is recorded. Each plan proposes at most one write per service, so a cluster
failure is one transaction.
"""

import math
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field

import msgspec

from gtm.health.rotation_status import Access
from gtm.model.ids import ServiceKey
from gtm.model.impairment import Impairment
from gtm.model.ledger import BudgetedShares, LedgerWrite, OutOfRotation, ServiceLedger
from gtm.model.override import Override
from gtm.model.reason import Reason
from gtm.model.world import World
from gtm.routing.eligibility import (
    DELIBERATE_ABSENCES,
    CandidateCluster,
    CandidateClusters,
    RotationPhase,
    cancelled_drain_percent,
    failback_blocker,
    ramp_percent,
    recovery_ramp,
)
from gtm.routing.inputs.service import ServiceInputs
from gtm.routing.shared_outage import failure_window_s, is_shared
from gtm.routing.shares.panic import is_below_half_healthy, is_damped
from gtm.routing.timing.flap_damping import (
    FORGET_BELOW,
    PENALTY_PER_FAILURE,
    Penalty,
    decayed_penalty,
    penalty_after_failure,
)
from gtm.routing.timing.ramp import StepRamp, resume_ramp
from gtm.store import keys

RAMP_AFTER_REASONS = frozenset(
    {
        Reason.LOST,
        Reason.UNREACHABLE,
        Reason.NO_ENDPOINTS,
        Reason.NO_HEALTHY,
        Reason.FORCED_DOWN,
        Reason.GROUPED,
    }
)
"""Exclusions after which a cluster ramps up. After any other, it starts at its full share, because it had
never been in rotation or was removed on purpose.
"""

MAX_CLUSTERS_PER_WRITE = 40
"""The most clusters changed in one write, to stay within etcd's 128 operations per transaction."""
MAX_VOTES_PER_WRITE = 30
"""The most votes that one write compares, for the same reason."""


@dataclass(slots=True)
class _LedgerDraft:
    service: ServiceInputs
    absences: dict[str, OutOfRotation]
    recovered_at: dict[str, float]
    penalty: dict[str, Penalty]
    paused_ramp_percents: dict[str, int]
    below_half_since: dict[str, float]
    drain_schedules: dict[str, tuple[float, float, float]]
    settled_shares: BudgetedShares | msgspec.UnsetType
    reasons: list[str] = field(default_factory=list)
    changed_clusters: set[str] = field(default_factory=set)

    def note(self, cluster: str, reason: str) -> None:
        self.reasons.append(reason)
        self.changed_clusters.add(cluster)


def service_write(
    world: World,
    service: ServiceInputs,
    candidates: CandidateClusters,
    settled_shares: BudgetedShares | msgspec.UnsetType | None = None,
    impaired: Mapping[str, Impairment] | None = None,
) -> LedgerWrite | None:
    """Return the next ledger write for one service, or None if the ledger is up to date.

    `settled_shares` holds the settled shares to record. UNSET clears them, and None leaves them unchanged.
    `impaired` holds the gray failures to record, and None leaves those unchanged.
    """
    old_ledger = service.ledger
    draft = _LedgerDraft(
        service,
        dict(old_ledger.out),
        dict(old_ledger.returned),
        dict(old_ledger.penalty),
        dict(old_ledger.held),
        dict(old_ledger.declined),
        dict(old_ledger.drains),
        old_ledger.settled if settled_shares is None else settled_shares,
    )
    if settled_shares is not None:
        draft.reasons.append(
            "settled shares cleared" if settled_shares is msgspec.UNSET else "settled shares moved one step"
        )
    _forget_undeclared(draft)
    for candidate in candidates.values():
        if len(draft.changed_clusters) >= MAX_CLUSTERS_PER_WRITE:
            break
        if service.has_ledger_history or candidate.phase is not RotationPhase.IN or candidate.percent < 100:
            _transition(draft, candidate, candidates)
    if draft.absences:
        for access in Access:
            _record_shared_outage(
                draft, [candidate for candidate in candidates.values() if candidate.access is access]
            )
    for name in service.cluster_names:
        if name in draft.below_half_since or is_below_half_healthy(service.counts[name]):
            _record_below_half(draft, name, any(is_damped(candidates[name, access]) for access in Access))
    record = _ledger(draft)
    if impaired is not None:
        record = msgspec.structs.replace(record, impaired=dict(impaired) or msgspec.UNSET)
        draft.reasons += _impairment_changes(old_ledger.impaired or {}, impaired)
    if record.failed != old_ledger.failed:
        draft.reasons.append(f"addresses that fail their health check: {len(record.failed or ())}")
    if record == old_ledger or not draft.reasons:
        return None
    return LedgerWrite(
        key=keys.service_ledger(service.key),
        record=record,
        compares=_compares(world, draft),
        reason="; ".join(draft.reasons),
    )


def orphan_writes(world: World, services: Iterable[ServiceKey]) -> tuple[LedgerWrite, ...]:
    """Return writes that delete the ledgers of deleted GlobalServices."""
    return tuple(
        LedgerWrite(
            key=keys.service_ledger(key),
            record=None,
            compares=((keys.service_ledger(key), world.revisions.get(keys.service_ledger(key), 0)),),
            reason=f"{key} is no longer declared",
        )
        for key in sorted(set(world.service_ledgers).difference(services))
    )


def _transition(draft: _LedgerDraft, candidate: CandidateCluster, candidates: CandidateClusters) -> None:
    key = candidate.key
    if candidate.phase is RotationPhase.DRAINED:
        _record_removal(
            draft,
            candidate,
            key,
            candidate.because.reason if candidate.because is not None else Reason.DRAINED,
        )
    elif candidate.phase is RotationPhase.OUT:
        is_confirmed = not _failed_provisionally(draft.service, candidate)
        if candidate.because is not None and candidate.because.reason in RAMP_AFTER_REASONS and is_confirmed:
            _record_removal(draft, candidate, key, candidate.because.reason)
        elif candidate.because is not None and candidate.because.reason is Reason.FORBIDDEN:
            _forget_shared_outage(draft, candidate)
    elif key in draft.absences:
        _record_recovery(
            draft,
            candidate,
            key,
            is_only_cluster=not _others_in_rotation(draft.service, candidates, candidate),
        )
    else:
        _record_ramp_progress(draft, candidate, key)


def _record_removal(draft: _LedgerDraft, candidate: CandidateCluster, entry_key: str, reason: Reason) -> None:
    now = draft.service.now
    absence = draft.absences.get(entry_key)
    if absence is None:
        draft.absences[entry_key] = OutOfRotation(at=now, reason=reason.value)
        if reason.value not in DELIBERATE_ABSENCES:
            draft.penalty[entry_key] = penalty_after_failure(draft.penalty.get(entry_key), now)
        draft.note(candidate.cluster, f"{entry_key} is out: {reason.value}")
    elif (absence.reason in DELIBERATE_ABSENCES) != (reason.value in DELIBERATE_ABSENCES):
        since = absence.at if reason.value in DELIBERATE_ABSENCES else now
        draft.absences[entry_key] = OutOfRotation(at=since, reason=reason.value)
        draft.note(candidate.cluster, f"{entry_key} stays out: {reason.value}")
    draft.drain_schedules.pop(entry_key, None)
    had_recovered = draft.recovered_at.pop(entry_key, None) is not None
    if absence is not None and had_recovered and reason.value not in DELIBERATE_ABSENCES:
        draft.penalty[entry_key] = penalty_after_failure(
            draft.penalty.get(entry_key), now
        )  # it flapped before failback
    if draft.paused_ramp_percents.pop(entry_key, None) is not None or had_recovered:
        draft.note(candidate.cluster, f"{entry_key} stopped recovering")


def _record_recovery(
    draft: _LedgerDraft, candidate: CandidateCluster, entry_key: str, *, is_only_cluster: bool
) -> None:
    service = draft.service
    view = service.view(candidate.cluster, candidate.access)
    if is_only_cluster or is_shared(draft.absences[entry_key], service.spec, service.now):
        del draft.absences[entry_key]
        draft.recovered_at.pop(entry_key, None)
        reason = "no other cluster is in rotation" if is_only_cluster else "all clusters had failed together"
        draft.note(candidate.cluster, f"{entry_key} recovered and takes traffic at once: {reason}")
    elif failback_blocker(service, view, entry_key, service.active_overrides[candidate.cluster]) is None:
        del draft.absences[entry_key]
        draft.recovered_at[entry_key] = service.now
        draft.note(candidate.cluster, f"{entry_key} recovered and is ramping up")
    elif entry_key not in draft.recovered_at:
        draft.recovered_at[entry_key] = service.now
        draft.note(candidate.cluster, f"{entry_key} recovered and is waiting for failback")


def _record_shared_outage(draft: _LedgerDraft, candidates: Sequence[CandidateCluster]) -> None:
    """Mark the recent failures on one access path as shared if no cluster is left, and record its end."""
    service = draft.service
    has_healthy = any(candidate.phase in (RotationPhase.IN, RotationPhase.HELD) for candidate in candidates)
    for candidate in candidates:
        absence = draft.absences.get(candidate.key)
        if absence is None or absence.reason in DELIBERATE_ABSENCES:
            continue
        if has_healthy:
            if absence.shared and absence.replaced_at is msgspec.UNSET:
                draft.absences[candidate.key] = msgspec.structs.replace(absence, replaced_at=service.now)
                draft.reasons.append(f"{candidate.key} is still out after all clusters failed together")
        elif absence.replaced_at is not msgspec.UNSET and is_shared(absence, service.spec, service.now):
            draft.absences[candidate.key] = msgspec.structs.replace(absence, replaced_at=msgspec.UNSET)
            draft.reasons.append(f"{candidate.key} shares the outage of all clusters again")
        elif not absence.shared and service.now - absence.at <= failure_window_s(service.spec):
            draft.absences[candidate.key] = msgspec.structs.replace(absence, shared=True)
            draft.reasons.append(f"{candidate.key} failed together with all other clusters")
            penalized_at, points = draft.penalty.get(candidate.key, (None, 0.0))
            if penalized_at == absence.at:
                draft.penalty[candidate.key] = (absence.at, max(0.0, points - PENALTY_PER_FAILURE))


def _forget_shared_outage(draft: _LedgerDraft, candidate: CandidateCluster) -> None:
    """A forbidden cluster cannot return with the others, so its absence would turn into a failover."""
    absence = draft.absences.get(candidate.key)
    if absence is not None and is_shared(absence, draft.service.spec, draft.service.now):
        del draft.absences[candidate.key]
        draft.note(candidate.cluster, f"{candidate.key} is now out only because the policy forbids it")


def _record_ramp_progress(draft: _LedgerDraft, candidate: CandidateCluster, entry_key: str) -> None:
    """Record a drain that starts or is undone, or a ramp that pauses, resumes or finishes."""
    service = draft.service
    view = service.view(candidate.cluster, candidate.access)
    ramp = recovery_ramp(service, entry_key)
    if _record_drain(draft, candidate, entry_key):
        return
    if view.ramps_paused_at is not None and ramp is not None and ramp_percent(service, view, entry_key) < 100:
        del draft.recovered_at[entry_key]
        draft.paused_ramp_percents[entry_key] = ramp_percent(service, view, entry_key)
        draft.note(
            candidate.cluster,
            f"{entry_key} paused at {draft.paused_ramp_percents[entry_key]} % "
            f"while {candidate.cluster} is silent",
        )
    elif view.ramps_paused_at is None and entry_key in draft.paused_ramp_percents:
        ramp_settings = service.spec.routing.ramp
        draft.recovered_at[entry_key] = resume_ramp(
            draft.paused_ramp_percents.pop(entry_key), service.now, ramp_settings.step, ramp_settings.every
        ).started_at
        draft.note(candidate.cluster, f"{entry_key} resumed ramping up")
    elif ramp is not None and service.now >= ramp.end + service.spec.dns.ttl.max:
        del draft.recovered_at[entry_key]
        draft.note(candidate.cluster, f"{entry_key} has ramped up")


def _record_drain(draft: _LedgerDraft, candidate: CandidateCluster, entry_key: str) -> bool:
    """Record a drain that starts or ends. Returns True if one ended early and now ramps back up."""
    service = draft.service
    overrides = draft.service.overrides_for(candidate.cluster, candidate.access)
    if overrides.drains:
        furthest = max(overrides.drains, key=lambda drain: _drain_progress(service, drain))
        drain_schedule = (furthest.created_at, furthest.step, furthest.every_s)
        if draft.drain_schedules.get(entry_key) != drain_schedule and all(map(math.isfinite, drain_schedule)):
            draft.drain_schedules[entry_key] = drain_schedule
            draft.note(candidate.cluster, f"{entry_key} is being drained")
        return False
    cancelled_percent = cancelled_drain_percent(service, overrides, entry_key)
    if cancelled_percent is None:
        return False
    del draft.drain_schedules[entry_key]
    draft.recovered_at.pop(entry_key, None)
    if service.view(candidate.cluster, candidate.access).ramps_paused_at is not None:
        draft.paused_ramp_percents[entry_key] = cancelled_percent
    elif cancelled_percent < 100:
        ramp_settings = service.spec.routing.ramp
        draft.recovered_at[entry_key] = resume_ramp(
            cancelled_percent, service.now, ramp_settings.step, ramp_settings.every
        ).started_at
        draft.paused_ramp_percents.pop(entry_key, None)
    draft.note(candidate.cluster, f"{entry_key} is no longer drained and ramps up from {cancelled_percent} %")
    return True


def _drain_progress(service: ServiceInputs, drain: Override) -> int:
    return StepRamp(drain.created_at, drain.step, drain.every_s).percent(service.now)


def _record_below_half(draft: _LedgerDraft, cluster_name: str, is_suppressed: bool) -> None:
    """Record that a cluster is under half healthy. A flapping one recovers only when damping ends."""
    is_low = is_below_half_healthy(draft.service.counts[cluster_name]) or (
        is_suppressed and cluster_name in draft.below_half_since
    )
    if is_low and cluster_name not in draft.below_half_since:
        draft.below_half_since[cluster_name] = draft.service.now
        draft.note(cluster_name, f"{cluster_name} fell below half of its endpoints")
    elif not is_low and cluster_name in draft.below_half_since:
        del draft.below_half_since[cluster_name]
        draft.note(cluster_name, f"{cluster_name} has half of its endpoints again")


def _forget_undeclared(draft: _LedgerDraft) -> None:
    for facts in (
        draft.absences,
        draft.recovered_at,
        draft.penalty,
        draft.paused_ramp_percents,
        draft.below_half_since,
        draft.drain_schedules,
    ):
        for key in [key for key in facts if key.partition("/")[0] not in draft.service.cluster_views]:
            del facts[key]
            draft.reasons.append(f"{key} is no longer declared")


def _ledger(draft: _LedgerDraft) -> ServiceLedger:
    """Return the ledger record without penalties that have decayed."""
    penalties = {
        key: penalty
        for key, penalty in draft.penalty.items()
        if decayed_penalty(penalty, draft.service.now) >= FORGET_BELOW
    }
    return ServiceLedger(
        out=draft.absences,
        returned=draft.recovered_at,
        penalty=penalties,
        held=draft.paused_ramp_percents,
        declined=draft.below_half_since,
        drains=draft.drain_schedules,
        settled=draft.settled_shares,
        failed=_failed_addresses(draft.service) or msgspec.UNSET,
        impaired=draft.service.ledger.impaired,
    )


def _impairment_changes(old: Mapping[str, Impairment], new: Mapping[str, Impairment]) -> list[str]:
    changed = {name: impairment for name, impairment in new.items() if old.get(name) != impairment}
    return [f"{name} has no gray failure" for name in old if name not in new] + [
        f"{name} gray failure is {impairment.state}: {impairment.evidence}; {impairment.effect}"
        for name, impairment in changed.items()
    ]


def _failed_addresses(service: ServiceInputs) -> tuple[str, ...]:
    addresses = (address for destinations in service.destinations.values() for address in destinations.all)
    return tuple(
        sorted(
            {
                address.id
                for address in addresses
                if address.value and not (address.healthy or address.provisional)
            }
        )
    )


def _failed_provisionally(service: ServiceInputs, candidate: CandidateCluster) -> bool:
    """Return whether a cluster is out only by first checks. The ledger waits until `fall` confirms them."""
    destinations = service.destinations.get(candidate.cluster) if candidate.access is Access.PUBLIC else None
    if destinations is None or destinations.healthy or candidate.because is None:
        return False
    is_provisional = any(address.provisional and address.value for address in destinations.all)
    return is_provisional and candidate.because.reason is Reason.NO_HEALTHY


def _others_in_rotation(
    service: ServiceInputs, candidates: CandidateClusters, recovered: CandidateCluster
) -> bool:
    """Return whether another cluster is in rotation for the same callers, or is likely to be back at once."""
    access = Access.PUBLIC if recovered.access is Access.PUBLIC else Access.INGRESS
    return any(
        candidate.phase is RotationPhase.IN
        or (
            candidate.served_last
            and (candidate.phase is RotationPhase.HELD or _failed_provisionally(service, candidate))
        )
        for candidate in candidates.values()
        if candidate.cluster != recovered.cluster and candidate.access is access
    )


def _compares(world: World, draft: _LedgerDraft) -> tuple[tuple[str, int], ...]:
    """Return the revisions to compare: this ledger, the votes, and each changed cluster's records."""
    key = draft.service.key
    compared_keys = [keys.service_ledger(key)]
    voters = sorted(world.target_votes.get(key, ()))[:MAX_VOTES_PER_WRITE]
    compared_keys += [keys.target_votes(witness, key) for witness in voters]
    for name in sorted(draft.changed_clusters):
        compared_keys += [keys.service_report(name, key), keys.cluster_ledger(name)]
    return tuple((store_key, world.revisions.get(store_key, 0)) for store_key in compared_keys)
