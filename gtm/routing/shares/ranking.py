# SPDX-License-Identifier: Apache-2.0
"""Ranks a service's candidate clusters by cost for each source.

All sources are ranked at once, because a large fleet has many and most see the same clusters.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache

from msgspec.structs import replace
lazy import numpy as np

from gtm.health.rotation_status import AccessPath, InRotationStatus
from gtm.model.document import PolicyPart
from gtm.model.geography.areas import UNLOCATED
from gtm.model.geography.residency import (
    RegionsByLocality,
    allowed_regions_by_locality,
    allowed_regions_from_gateway,
)
from gtm.model.plan import Fallback, Source, SourceKind
from gtm.model.reason import Because, Reason
from gtm.policy.costs.cost_matrix import COST_PER_MS, IntMatrix, columns_by_cost
from gtm.policy.costs.distance import MAX_CROSSING_COST_MS, TrafficSource
from gtm.routing.eligibility import (
    CandidateClusters,
    ClusterRotationPhase,
    FallbackTier,
    RoutingCandidate,
    build_candidate,
)
from gtm.routing.inputs.fleet import FleetInputs
from gtm.routing.inputs.service import ServiceInputs, reported_hosts
from gtm.routing.shares.waterfall import plain_fallback
from gtm.runtime.arrays import ObjectArray

NumpyObjectArray = ObjectArray
MAX_SHARED_TABLE = 500
"""The shared table has a column for each cluster, and targets can name thousands."""
_MAX_PLAIN_COSTS = 100
"""A fleet with at most this many costs is ranked without NumPy, which only pays off for larger arrays."""
_UNLOCATED_SOURCE = str(Source(SourceKind.CLIENTS, UNLOCATED))
_Ranking = tuple[list[list[RoutingCandidate]], list[list[Fallback]]]
"""Each source's candidates as it would reach them remotely, nearest first, and each source's fallbacks."""

SourceRowNumber = int
"""A source's row in the cost matrix."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CandidateRankingBySource:
    """A service's candidate clusters as each source sees them."""

    candidates_by_source_row: Mapping[int, tuple[RoutingCandidate, ...]]
    """Each source's candidates, nearest first, by row."""
    fallback_chains: Mapping[SourceRowNumber, tuple[Fallback, ...]]
    """Each source's fallbacks for when the nearest takes all traffic and all are in rotation."""


def costs_of(service: ServiceInputs, fleet: FleetInputs) -> IntMatrix:
    """Return the request costs, with a row per source and a column per cluster of the service."""
    columns = [fleet.costs.column_by_cluster[name] for name in service.cluster_names]
    costs = fleet.costs.matrix[:, columns]
    if penalty := _region_crossing_penalty(service):
        costs = costs + penalty * fleet.costs.crosses_region[:, columns]
    return costs


def _region_crossing_penalty(service: ServiceInputs) -> int:
    policy = service.spec.routing.policy
    if policy is None:
        return 0
    return COST_PER_MS * min(MAX_CROSSING_COST_MS, round(policy.region_crossing * 1000))


def rank_candidates(
    service: ServiceInputs,
    candidates: CandidateClusters,
    fleet: FleetInputs,
    costs: IntMatrix | None,
    source_rows: Sequence[int],
) -> CandidateRankingBySource:
    """Rank a service's candidates for the sources in `source_rows`. `costs` defaults to `costs_of`."""
    if not source_rows:
        return CandidateRankingBySource(candidates_by_source_row={}, fallback_chains={})
    policy = service.spec.routing.policy
    if costs is None and len(fleet.traffic_sources) * len(fleet.cluster_views) <= _MAX_PLAIN_COSTS:
        candidates_per_source, fallback_chains = _rank_with_lists(service, candidates, fleet, source_rows)
    else:
        costs = costs_of(service, fleet) if costs is None else costs
        candidates_per_source, fallback_chains = _rank_with_arrays(
            service, candidates, fleet, costs, source_rows
        )
    origins = [fleet.traffic_sources[row] for row in source_rows]
    for index, origin in enumerate(origins):
        caller = origin.caller_cluster
        if caller is None:
            continue
        if caller in fleet.unreachable_by_caller_cluster:
            candidates_per_source[index] = [
                _as_seen_by(service, candidates, caller, candidate)
                for candidate in candidates_per_source[index]
            ]
        elif (caller, AccessPath.LOCAL) in candidates:
            candidates_per_source[index][0] = candidates[
                caller, AccessPath.LOCAL
            ]  # a cluster is always nearest to itself
    if policy is not None and policy.residency:
        allowed_by_locality = allowed_regions_by_locality(policy.residency, fleet.client_map)
        candidates_per_source = [
            _apply_residency(service, policy, allowed_by_locality, origin, row)
            for origin, row in zip(origins, candidates_per_source, strict=True)
        ]
    return CandidateRankingBySource(
        candidates_by_source_row=dict(zip(source_rows, map(tuple, candidates_per_source), strict=True)),
        fallback_chains=dict(zip(source_rows, map(tuple, fallback_chains), strict=True)),
    )


def _rank_with_lists(
    service: ServiceInputs, candidates: CandidateClusters, fleet: FleetInputs, source_rows: Sequence[int]
) -> _Ranking:
    penalty = _region_crossing_penalty(service)
    columns = {name: fleet.costs.column_by_cluster[name] for name in service.cluster_names}
    candidates_per_source, fallback_chains = [], []
    for row in source_rows:
        costs, crossings = fleet.costs.cost_rows[row], fleet.costs.region_crossing_rows[row]
        cost_by_name = {name: costs[column] + penalty * crossings[column] for name, column in columns.items()}
        names = sorted(cost_by_name, key=cost_by_name.__getitem__)
        access = (
            AccessPath.PUBLIC if fleet.traffic_sources[row].caller_cluster is None else AccessPath.INGRESS
        )
        candidates_per_source.append([candidates[name, access] for name in names])
        fallback_chains.append([plain_fallback(name, position) for position, name in enumerate(names[1:], 1)])
    return candidates_per_source, fallback_chains


def _rank_with_arrays(
    service: ServiceInputs,
    candidates: CandidateClusters,
    fleet: FleetInputs,
    costs: IntMatrix,
    source_rows: Sequence[int],
) -> _Ranking:
    order = columns_by_cost(costs if len(source_rows) == len(costs) else costs[source_rows])
    ingress_members = _object_array([candidates[name, AccessPath.INGRESS] for name in service.cluster_names])
    public_members = _object_array([candidates[name, AccessPath.PUBLIC] for name in service.cluster_names])
    candidates_per_source: list[list[RoutingCandidate]] = ingress_members[order].tolist()
    for index, row in enumerate(source_rows):
        if fleet.traffic_sources[row].caller_cluster is None:
            candidates_per_source[index] = public_members[order[index]].tolist()
    positions = np.arange(max(0, len(service.cluster_names) - 1))
    return candidates_per_source, fallback_table_for(service.cluster_names, fleet)[
        positions, order[:, 1:]
    ].tolist()


def _as_seen_by(
    service: ServiceInputs, candidates: CandidateClusters, source_cluster: str, candidate: RoutingCandidate
) -> RoutingCandidate:
    """Return a candidate as a calling cluster sees it: locally, or over the link between the two."""
    if source_cluster == candidate.cluster:
        return candidates[candidate.cluster, AccessPath.LOCAL]
    if source_cluster in service.cluster_views[candidate.cluster].ledger.links:
        return build_candidate(service, candidate.cluster, AccessPath.INGRESS, source_cluster)
    return candidate


def _apply_residency(
    service: ServiceInputs,
    policy: PolicyPart,
    allowed_by_locality: RegionsByLocality,
    traffic_source: TrafficSource,
    candidates: Sequence[RoutingCandidate],
) -> list[RoutingCandidate]:
    """Exclude the candidates that the residency policy forbids for the source."""
    source_region = traffic_source.locality.region
    allowed, rule = None, f"residency of {source_region}"
    if traffic_source.caller_cluster is None:
        locality = traffic_source.source.name
        allowed = allowed_by_locality.get(locality)
        if source_region not in policy.residency and locality not in policy.residency:
            rule = f"residency: {locality} has no rule, so every rule applies"
    elif allowed_by_locality and (service.spec.hosts or reported_hosts(service.report_by_cluster)):
        allowed = allowed_regions_from_gateway(source_region, allowed_by_locality)
        rule = f"residency of the clients that {source_region} serves"

    def restricted(candidate: RoutingCandidate) -> RoutingCandidate:
        region = service.cluster_views[candidate.cluster].region
        if not policy.residency_allows(source_region, region):
            return exclude_by_policy(candidate, f"residency of {source_region}")
        if allowed is not None and region not in allowed:
            return exclude_by_policy(candidate, rule)
        return candidate

    return list(map(restricted, candidates))


def exclude_by_policy(candidate: RoutingCandidate, policy_description: str) -> RoutingCandidate:
    because = Because(Reason.FORBIDDEN, {"cluster": candidate.cluster, "policy": policy_description})
    status = InRotationStatus(is_in_rotation=False, is_usable_when_all_down=False, because=because)
    return replace(
        candidate,
        phase=ClusterRotationPhase.OUT,
        rank=FallbackTier.NONE,
        allowed_share_percent=0,
        rotation_status=status,
        because=because,
    )


def _object_array(values: Sequence[object]) -> NumpyObjectArray:
    array = np.empty(len(values), dtype=object)
    array[:] = values
    return array


def fallback_table_for(cluster_names: Sequence[str], fleet: FleetInputs) -> NumpyObjectArray:
    """Return the fallback table of these clusters. In all but huge fleets, services share a few."""
    if len(fleet.cluster_views) > MAX_SHARED_TABLE:
        return fallback_table(tuple(cluster_names))
    # Round up to a power of two, so that services of similar size share a table.
    shared = fallback_table(
        tuple(fleet.cluster_views), min(len(fleet.cluster_views), 1 << len(cluster_names).bit_length())
    )
    return shared[: len(cluster_names), [fleet.costs.column_by_cluster[name] for name in cluster_names]]


@lru_cache(maxsize=1 << 6)
def fallback_table(cluster_names: tuple[str, ...], max_positions: int | None = None) -> NumpyObjectArray:
    """Return a table of fallbacks with a column per cluster and a row per position, up to `max_positions`."""
    max_positions = len(cluster_names) if max_positions is None else max_positions
    table = np.empty((max_positions, len(cluster_names)), dtype=object)
    for position in range(max_positions):
        table[position] = [plain_fallback(name, position + 1) for name in cluster_names]
    return table


def demand_rows(
    fleet: FleetInputs, rps_by_source: Mapping[str, float], *, has_client_demand: bool
) -> dict[int, float]:
    """Return the known demand in requests/s by row. `has_client_demand` says that client demand is known."""
    rows = fleet.costs.row_by_source
    demand = dict.fromkeys(fleet.costs.client_source_row_indexes, 0.0) if has_client_demand else {}
    demand.update({rows[source]: rate for source, rate in rps_by_source.items() if source in rows})
    # Without demand, the solver would give unlocated clients one cluster instead of spreading them.
    row = rows.get(_UNLOCATED_SOURCE)
    if row is not None and fleet.traffic_sources[row].is_unlocated and not demand.get(row):
        demand.pop(row, None)
    return demand
