# SPDX-License-Identifier: Apache-2.0
"""Computes a service's DNS TTL and the plan time of its next scheduled change.

The TTL is `max` in steady state. It is `min` while any of the service's clusters is STALE, damped, ramping
or about to be shifted, and from one `max` TTL before a scheduled change until one after it. It is
also `min` until witnesses have confirmed the health of each checked address, and while all clusters are down.
"""

import math
from collections.abc import Iterator

from gtm.model.impairment import ImpairmentState
from gtm.model.plan import Liveness
from gtm.model.reason import Reason
from gtm.routing.eligibility import (
    CandidateClusters,
    ClusterRotationPhase,
    drain_percent,
    drain_ramp,
    dwell_until,
    failback_at,
    failback_blocker,
    recovery_ramp,
)
from gtm.routing.inputs.service import ServiceInputs
from gtm.routing.timing.flap_damping import reuse_at


def ttl_s(service: ServiceInputs, candidates: CandidateClusters) -> int:
    """Return the current TTL of this service's DNS answers, in seconds."""
    ttl = service.spec.dns.ttl
    is_changing = _is_unstable(service, candidates) or any(
        at - ttl.max <= service.now < at + ttl.max for at in _scheduled_change_times(service, candidates)
    )
    return round(ttl.min if is_changing else ttl.max)


def next_change_at(service: ServiceInputs, candidates: CandidateClusters) -> float | None:
    """Return the next plan time at which this service's plan or ledger changes without new input."""
    window_s = service.spec.dns.ttl.max
    times = [*_step_times(service, candidates)]
    for at in _scheduled_change_times(service, candidates):
        times += [at, at - window_s, at + window_s]
    later = [at for at in times if math.isfinite(at) and at > service.now]
    return min(later, default=None)


def _is_unstable(service: ServiceInputs, candidates: CandidateClusters) -> bool:
    if any(destinations.is_provisional for destinations in service.destinations_by_cluster.values()):
        return True
    if {candidate.phase for candidate in candidates.values()} == {ClusterRotationPhase.OUT}:
        return True
    gray_failure = service.spec.routing.gray_failure
    states = [impairment.state for impairment in (service.ledger.impaired or {}).values()]
    if ImpairmentState.SUSPECT in states and gray_failure is not None and gray_failure.action == "shift":
        return True
    stale = {
        name
        for name in service.cluster_names
        if service.cluster_views[name].verdict.liveness is Liveness.STALE
    }
    for candidate in candidates.values():
        is_stale = (
            candidate.cluster in stale and service.targets_of(candidate.cluster, candidate.access) is None
        )
        if is_stale and candidate.rotation_status.is_usable_when_all_down:
            return True
        if candidate.allowed_share_percent < 100 and candidate.phase is ClusterRotationPhase.IN:
            return True
        if candidate.because is not None and candidate.because.reason in (
            Reason.DAMPED,
            Reason.RETURN_UNRECORDED,
        ):
            return True
    return False


def _scheduled_change_times(service: ServiceInputs, candidates: CandidateClusters) -> Iterator[float]:
    """Yield the times of scheduled changes, including past ones, which matter for one more `max` TTL."""
    for override in service.overrides_by_id.values():
        if override.expires_at is not None:
            yield override.expires_at
    if service.overrides_by_id:
        for name in service.cluster_names:
            overrides = service.active_overrides[name]
            yield from (drain_ramp(overrides, index).ends_at for index in range(len(overrides.drains)))
    if service.ledger.returned:
        for candidate in candidates.values():
            ramp = recovery_ramp(service, candidate.cluster_access)
            due_at = failback_at(service, candidate.cluster_access)
            if ramp is not None:
                yield ramp.ends_at
            if due_at is not None:
                yield due_at


def _step_times(service: ServiceInputs, candidates: CandidateClusters) -> Iterator[float]:
    """Yield the times at which a ramp or drain takes a step, or damping or a dwell time ends."""
    if service.overrides_by_id:
        for name in service.cluster_names:
            overrides = service.active_overrides[name]
            if drain_percent(overrides, service.now) > 0:
                for index in range(len(overrides.drains)):
                    step = drain_ramp(overrides, index).next_step_at(service.now)
                    if step is not None:
                        yield step
    if not service.has_recorded_disruption:
        return
    for candidate in candidates.values():
        name, key = candidate.cluster, candidate.cluster_access
        ramp = recovery_ramp(service, key)
        step = ramp.next_step_at(service.now) if ramp is not None else None
        if step is not None:
            yield step
        if candidate.phase is ClusterRotationPhase.HELD and failback_blocker(
            service, service.view(name, candidate.access), key, service.active_overrides[name]
        ):
            reusable_at = reuse_at(service.ledger.penalty.get(key))
            dwell_ends_at = dwell_until(service, key)
            yield from (at for at in (reusable_at, dwell_ends_at) if at is not None)
