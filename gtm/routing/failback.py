# SPDX-License-Identifier: Apache-2.0
"""Ends a service's wait for failback at an operator's request.

Only the wait ends. The planner still evaluates health and overrides, and the cluster ramps up as usual.
"""

from dataclasses import dataclass

from msgspec import UNSET
from msgspec.structs import replace

from gtm.model.impairment import ImpairmentState
from gtm.model.ledger import ServiceLedger
from gtm.routing.eligibility import (
    DELIBERATE_ABSENCES,
    ClusterRotationPhase,
    RoutingCandidate,
    build_candidates,
)
from gtm.routing.inputs.service import ServiceInputs


@dataclass(frozen=True, slots=True)
class Failback:
    """A service's ledger after a failback, the clusters that return, and why others cannot."""

    ledger: ServiceLedger
    clusters: list[str]
    obstacles: list[str]


def plan_failback(service: ServiceInputs, only_cluster: str = "") -> Failback:
    """Return the failback to every healthy cluster that waits, or to `only_cluster`."""
    ledger = service.ledger
    out, returned, impaired = dict(ledger.out), dict(ledger.returned), dict(ledger.impaired or {})
    clusters, obstacles = set[str](), dict[str, str]()
    for candidate in build_candidates(service).values():
        cluster, path = candidate.cluster, candidate.cluster_access
        is_shifted = (
            cluster in impaired and impaired[cluster].is_confirmed and impaired[cluster].percent < 100
        )
        if only_cluster not in ("", cluster) or not (path in out or is_shifted):
            continue
        if obstacle := _obstacle(service, candidate):
            obstacles.setdefault(cluster, obstacle)
            continue
        if path in out and out[path].reason not in DELIBERATE_ABSENCES:
            del out[path]
            returned[path] = service.now
            clusters.add(cluster)
        if is_shifted:
            impaired[cluster] = replace(impaired[cluster], failback_approved=True)
            clusters.add(cluster)
    return Failback(
        replace(ledger, out=out, returned=returned, impaired=impaired or UNSET),
        sorted(clusters),
        [text for cluster, text in obstacles.items() if cluster not in clusters],
    )


def _obstacle(service: ServiceInputs, candidate: RoutingCandidate) -> str:
    """Return what keeps traffic away from a cluster besides the wait, or ''."""
    cluster = candidate.cluster
    if candidate.phase in (ClusterRotationPhase.OUT, ClusterRotationPhase.DRAINED):
        return str(candidate.because or f"{cluster} is out of rotation")
    if service.overrides_for(cluster, candidate.access).drains:
        return f"{cluster} is being drained"
    if service.view(cluster, candidate.access).ramps_paused_at is not None:
        return f"the agent of {cluster} is silent, so its health is unknown"
    shift = (service.ledger.impaired or {}).get(cluster)
    if shift is not None and shift.state is ImpairmentState.IMPAIRED and shift.percent < 100:
        return f"{cluster} is still impaired"
    return ""
