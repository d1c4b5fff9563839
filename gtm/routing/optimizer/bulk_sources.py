# SPDX-License-Identifier: Apache-2.0
"""A vectorized fast path for sources that all see the same clusters, each fully in or out of rotation.

Each route equals the one that `gtm.routing.optimizer.problem` would build for that source alone. Most
services qualify most of the time, and a large fleet has many sources.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

import msgspec
lazy import numpy as np

from gtm.health.rotation_status import AccessPath
from gtm.model.ids import ClusterName
from gtm.model.plan import Exclusion, Fallback, Route, Target
from gtm.model.reason import Because, Reason
from gtm.policy.costs.cost_matrix import IntMatrix, columns_by_cost
from gtm.policy.costs.distance import TrafficSource
from gtm.routing.eligibility import ACCESSES, CandidateClusters, FallbackTier, RoutingCandidate
from gtm.routing.flow_instance import UNLIMITED
from gtm.routing.inputs.fleet import FleetInputs
from gtm.routing.inputs.service import ServiceInputs
from gtm.routing.shares.ranking import NumpyObjectArray, fallback_table_for
from gtm.routing.shares.rounding import TOTAL, shares_of
from gtm.routing.shares.strategies import allows_fast_path
from gtm.routing.shares.waterfall import all_fully_eligible, exclusion_of, plain_fallback, single_target


@dataclass(frozen=True, slots=True, kw_only=True)
class SourcesWithSameClusters:
    """Sources that all see the same clusters."""

    cost_matrix_rows: tuple[int, ...]
    """Each source's row in the cost matrix."""
    demand_rps: tuple[float, ...]
    """Each source's demand in requests/s, which may be 0."""
    traffic_sources: Sequence[TrafficSource]
    clusters_in_rotation: tuple[str, ...]
    """The clusters in rotation, sorted."""
    costs: IntMatrix
    cluster_indexes_by_cost: IntMatrix
    """One row per source with indexes into `clusters_in_rotation`, nearest first."""
    usable_count_per_source: Sequence[int]
    """How many entries of its `cluster_indexes_by_cost` row can serve a source.

    The rest serve only their own callers.
    """
    fallback_table: NumpyObjectArray
    """Entry `[k, j]` is cluster j as fallback k + 1."""
    excluded_by_access: Mapping[AccessPath, Mapping[str, RoutingCandidate]]
    """The excluded candidates, by access path and cluster."""
    local_only_reasons: Mapping[ClusterName, Because]
    """The reasons, if any, of the clusters that serve only their own callers."""

    def routes(self, flows: IntMatrix, limit_reason_by_cluster: Mapping[str, Because]) -> dict[int, Route]:
        """Return routes by row, omitting sources that no cluster may serve."""
        limit_reason_by_cluster = {**limit_reason_by_cluster, **self.local_only_reasons}
        limited_targets = {
            name: (_target(name, TOTAL, because),) for name, because in limit_reason_by_cluster.items()
        }
        chosen = flows.argmax(axis=1)
        target_counts = (flows > 0).sum(axis=1).tolist()
        columns = chosen.tolist()
        fallbacks_by_source = self._single_target_fallbacks(chosen)
        nearest_columns = self.cluster_indexes_by_cost[:, 0].tolist()
        routes = {}
        for index, traffic_source in enumerate(self.traffic_sources):
            name = self.clusters_in_rotation[columns[index]]
            fallbacks = fallbacks_by_source[index]
            if target_counts[index] == 1:
                targets = limited_targets.get(name) or single_target(
                    name, _reason(name, self.clusters_in_rotation[nearest_columns[index]], traffic_source)
                )
            elif target_counts[index]:
                targets, fallbacks = self._split_route(index, flows[index], limit_reason_by_cluster)
            else:
                continue
            excluded = self._excluded(traffic_source) if self.excluded_by_access[AccessPath.INGRESS] else ()
            routes[self.cost_matrix_rows[index]] = Route(
                source=traffic_source.source, targets=targets, fallbacks=fallbacks, excluded=excluded
            )
        return routes

    def _single_target_fallbacks(self, chosen_columns: IntMatrix) -> list[tuple[Fallback, ...]]:
        """Return each source's fallbacks when one cluster takes all traffic: the others, nearest first."""
        count = len(self.clusters_in_rotation) - 1
        others = self.cluster_indexes_by_cost[
            self.cluster_indexes_by_cost != chosen_columns[:, None]
        ].reshape(len(chosen_columns), count)
        chains = self.fallback_table.take(others + np.arange(count) * (count + 1)).tolist()
        if min(self.usable_count_per_source) > count:
            return list(map(tuple, chains))
        return [
            tuple(chain[: usable_count - 1])
            for chain, usable_count in zip(chains, self.usable_count_per_source, strict=True)
        ]

    def _split_route(
        self, source_index: int, source_flow_row: IntMatrix, limit_reason_by_cluster: Mapping[str, Because]
    ) -> tuple[tuple[Target, ...], tuple[Fallback, ...]]:
        """Return the targets and fallbacks of a source that several clusters serve."""
        traffic_source = self.traffic_sources[source_index]
        usable_columns = self.cluster_indexes_by_cost[
            source_index, : self.usable_count_per_source[source_index]
        ]
        order = [self.clusters_in_rotation[column] for column in usable_columns.tolist()]
        first = order[0]
        shares = shares_of(
            {
                name: units
                for name, units in zip(self.clusters_in_rotation, source_flow_row.tolist(), strict=True)
                if units
            }
        )
        targets = [
            _target(
                name,
                share,
                limit_reason_by_cluster.get(name)
                or single_target(name, _reason(name, first, traffic_source))[0].because,
            )
            for name, share in shares.items()
        ]
        targets.sort(key=lambda target: (-target.weight, target.cluster))
        others = [name for name in order if name not in shares]
        return tuple(targets), tuple(map(plain_fallback, others, range(1, len(others) + 1), strict=False))

    def _excluded(self, traffic_source: TrafficSource) -> tuple[Exclusion, ...]:
        remote_excluded = self.excluded_by_access[
            AccessPath.PUBLIC if traffic_source.caller_cluster is None else AccessPath.INGRESS
        ]
        local_excluded = self.excluded_by_access[AccessPath.LOCAL]
        return tuple(
            [
                exclusion_of(local_excluded[name] if name == traffic_source.caller_cluster else candidate)
                for name, candidate in remote_excluded.items()
                if name != traffic_source.caller_cluster or name in local_excluded
            ]
        )


def group_uniform_sources(
    service: ServiceInputs,
    candidates: CandidateClusters,
    fleet: FleetInputs,
    rps_by_source_row: Mapping[int, float],
    costs: IntMatrix,
    *,
    all_fully_in_rotation: bool,
) -> SourcesWithSameClusters | None:
    """Group these sources for the fast path. Returns None if a cluster or source needs the general path.

    `rps_by_source_row` is by row. `costs` has a row per source and a column per cluster of the service.
    `all_fully_in_rotation` means that all clusters are fully in rotation. The caller must rule out overrides,
    residency and panic.
    """
    routing = service.spec.routing
    if not rps_by_source_row or not allows_fast_path(routing) or fleet.unreachable_by_caller_cluster:
        return None
    if service.ledger.settled is not msgspec.UNSET:
        return None
    client_rows = fleet.costs.client_source_row_indexes
    if any(fleet.traffic_sources[row].is_unlocated and row in rps_by_source_row for row in client_rows):
        return None
    in_rotation, local_only = (
        (service.cluster_names, dict[str, RoutingCandidate]())
        if all_fully_in_rotation
        else _clusters_in_rotation(service, candidates)
    )
    if len(in_rotation) == len(local_only):
        return None
    rows = tuple(sorted(rps_by_source_row))
    origins = [fleet.traffic_sources[row] for row in rows]
    columns = [
        index
        for index, name in enumerate(service.cluster_names)
        if all_fully_in_rotation or name in in_rotation
    ]
    group_costs = costs[np.ix_(rows, columns)]
    forbidden = np.zeros(group_costs.shape, dtype=bool)
    if local_only:
        for column, name in enumerate(in_rotation):
            forbidden[:, column] = [
                name in local_only and origin.caller_cluster != name for origin in origins
            ]
    all_are_usable = len(in_rotation) - len(local_only) >= len(service.cluster_names)
    possibly_excluded = () if all_are_usable else service.cluster_names
    return SourcesWithSameClusters(
        cost_matrix_rows=rows,
        demand_rps=tuple([rps_by_source_row[row] for row in rows]),
        traffic_sources=origins,
        clusters_in_rotation=tuple(in_rotation),
        costs=np.where(forbidden, -1, group_costs) if local_only else group_costs,
        cluster_indexes_by_cost=columns_by_cost(
            np.where(forbidden, UNLIMITED, group_costs) if local_only else group_costs
        ),
        usable_count_per_source=(len(in_rotation) - np.count_nonzero(forbidden, axis=1)).tolist(),
        fallback_table=fallback_table_for(list(in_rotation), fleet),
        excluded_by_access={
            access: {
                name: candidates[name, access]
                for name in possibly_excluded
                if name not in in_rotation or (name in local_only and access is not AccessPath.LOCAL)
            }
            for access in ACCESSES
        },
        local_only_reasons={
            name: candidate.because for name, candidate in local_only.items() if candidate.because is not None
        },
    )


def _clusters_in_rotation(
    service: ServiceInputs, candidates: CandidateClusters
) -> tuple[Sequence[str], Mapping[str, RoutingCandidate]]:
    """Return the clusters in rotation, and the local candidates of those that serve only their own callers.

    Returns no clusters if any is in a more complex state.
    """
    in_rotation = []
    local_only = {}
    for name in service.cluster_names:
        local, *remote = [
            candidates[name, access] for access in (AccessPath.LOCAL, AccessPath.INGRESS, AccessPath.PUBLIC)
        ]
        if all_fully_eligible((local, *remote)):
            in_rotation.append(name)
            continue
        if any(candidate.rank is not FallbackTier.NONE for candidate in remote):
            return (), {}
        if local.rank is FallbackTier.NONE:
            continue
        if local.allowed_share_percent < 100 or (
            local.because is not None and local.because.reason is not Reason.STALE
        ):
            return (), {}
        in_rotation.append(name)
        local_only[name] = local
    return in_rotation, local_only


def _target(cluster: str, weight_percent: int, because: Because) -> Target:
    return Target(cluster=cluster, weight=weight_percent, because=because)


def _reason(cluster_name: str, nearest_cluster: str, traffic_source: TrafficSource) -> Reason:
    if cluster_name != nearest_cluster:
        return Reason.SPILL
    return Reason.LOCAL if cluster_name == traffic_source.caller_cluster else Reason.NEAREST
