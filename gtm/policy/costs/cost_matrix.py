# SPDX-License-Identifier: Apache-2.0
"""The integer matrix of request costs from each source to each cluster.

Sorting a row orders clusters by cost, then by distance, then by name. Each entry depends only on its own
pair, so one measurement changes one entry.
"""

from array import array
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from operator import add

lazy import numpy as np

from gtm.health.fleet import ClusterView
from gtm.model.document import GlobalService
from gtm.policy.costs.distance import MAX_COST_MS, NO_REGIONS, RegionPairLookup, TrafficSource, path_cost_ms
from gtm.runtime.arrays import IntArray

NAME_TIE_BREAKS, DISTANCE_TIE_BREAKS = 200, 40
COST_PER_MS = NAME_TIE_BREAKS * DISTANCE_TIE_BREAKS
"""One millisecond of cost. Smaller amounts break ties, by distance (in 40ths of half the globe) and then by
name, so that a small change does not switch between equal optima.
"""
MAX_PATH_COST = (MAX_COST_MS + 1) * COST_PER_MS


IntMatrix = IntArray


@dataclass(frozen=True, kw_only=True)
class CostMatrix:
    """The costs, indexed by `row_by_source[str(source)]` and `column_by_cluster[cluster]`."""

    row_by_source: Mapping[str, int]
    client_source_row_indexes: tuple[int, ...]
    column_by_cluster: Mapping[str, int]
    cost_rows: Sequence[Sequence[int]]
    region_crossing_rows: Sequence[Sequence[int]]
    """1 where the source and the cluster are in different regions, otherwise 0."""

    @cached_property
    def matrix(self) -> IntMatrix:
        """`cost_rows` as an array."""
        return self._as_array(self.cost_rows)

    @cached_property
    def crosses_region(self) -> IntMatrix:
        """`region_crossing_rows` as an array."""
        return self._as_array(self.region_crossing_rows)

    def _as_array(self, rows: Sequence[Sequence[int]]) -> IntMatrix:
        return np.array(rows, dtype=np.int64).reshape(len(rows), len(self.column_by_cluster))


_NO_COSTS = CostMatrix(
    row_by_source={},
    client_source_row_indexes=(),
    column_by_cluster={},
    cost_rows=(),
    region_crossing_rows=(),
)


def build_cost_matrix(
    traffic_sources: Sequence[TrafficSource],
    cluster_views: Mapping[str, ClusterView],
    regions: RegionPairLookup = NO_REGIONS,
    previous: tuple[Sequence[TrafficSource], CostMatrix] | None = None,
    relocated_clusters: Collection[str] = (),
) -> CostMatrix:
    """Build the matrix, reusing entries from `previous`, which must have the same regions.

    `relocated_clusters` names the clusters whose location has changed since `previous`.
    """
    columns = {name: index for index, name in enumerate(cluster_views)}
    rows = {str(origin.source): index for index, origin in enumerate(traffic_sources)}
    old_sources, old = previous or ((), _NO_COSTS)
    old_row_by_source = {origin.source: row for row, origin in enumerate(old_sources)}
    reusable_columns = {
        name: column for name, column in old.column_by_cluster.items() if name not in relocated_clusters
    }
    has_same_columns = columns == reusable_columns == old.column_by_cluster
    new_clusters = columns.keys() - reusable_columns.keys()
    old_columns = [reusable_columns.get(name, 0) for name in columns]
    tie_break_changes = [
        _name_tie_break(column) - _name_tie_break(old_column) for column, old_column in enumerate(old_columns)
    ]
    cost_rows: list[Sequence[int]] = []
    crossing_rows: list[Sequence[int]] = []
    for traffic_source in traffic_sources:
        old_row = old_row_by_source.get(traffic_source.source)
        if old_row is None or old_sources[old_row] is not traffic_source or not reusable_columns:
            costs, crossings = array("q", [0]) * len(columns), array("b", [0]) * len(columns)
            clusters_to_compute = set(columns)
        elif has_same_columns:
            cost_rows.append(old.cost_rows[old_row])
            crossing_rows.append(old.region_crossing_rows[old_row])
            continue
        else:
            old_costs = map(old.cost_rows[old_row].__getitem__, old_columns)
            costs = array("q", map(add, old_costs, tie_break_changes, strict=False))
            crossings = array("b", map(old.region_crossing_rows[old_row].__getitem__, old_columns))
            clusters_to_compute = new_clusters
        for name in clusters_to_compute:
            column, view = columns[name], cluster_views[name]
            costs[column] = _path_cost(traffic_source, view, regions) + _name_tie_break(column)
            crossings[column] = _crosses_region(traffic_source, view)
        cost_rows.append(costs)
        crossing_rows.append(crossings)
    if has_same_columns and rows == old.row_by_source and cost_rows == old.cost_rows:
        return old
    client_rows = tuple(
        index for index, origin in enumerate(traffic_sources) if origin.caller_cluster is None
    )
    return CostMatrix(
        row_by_source=rows,
        client_source_row_indexes=client_rows,
        column_by_cluster=columns,
        cost_rows=cost_rows,
        region_crossing_rows=crossing_rows,
    )


def changed_costs(before: CostMatrix, after: CostMatrix) -> IntMatrix:
    """Return the (row, column) of each entry that differs. Both matrices must have the same layout."""
    return np.argwhere(before.matrix != after.matrix)


def order_differs(
    before: CostMatrix, after: CostMatrix, source_rows: Collection[int], cluster_columns: Sequence[int]
) -> bool:
    """Return whether the order of these clusters changed for any of these sources."""
    cells = np.ix_(sorted(source_rows), cluster_columns)
    old, new = before.matrix[cells], after.matrix[cells]
    return not np.array_equal(_columns_by_cost(old), _columns_by_cost(new))


def _columns_by_cost(costs: IntMatrix) -> IntMatrix:
    """Return each row's columns, cheapest first. Ties go to the lower column, which is name order."""
    return np.argsort(costs, axis=1, kind="stable")


def _name_tie_break(cluster_column: int) -> int:
    return min(cluster_column, NAME_TIE_BREAKS - 1)


def _path_cost(traffic_source: TrafficSource, view: ClusterView, regions: RegionPairLookup) -> int:
    price, distance = path_cost_ms(traffic_source, view, regions)
    tie_break = min(DISTANCE_TIE_BREAKS - 1, int(distance * DISTANCE_TIE_BREAKS))
    return round(price * COST_PER_MS) + tie_break * NAME_TIE_BREAKS


def _crosses_region(traffic_source: TrafficSource, view: ClusterView) -> bool:
    if traffic_source.caller_cluster == view.name:
        return False
    return bool(traffic_source.locality.region) and traffic_source.locality.region != view.region


class CostChanges:
    """The cost changes between two states with the same sources and clusters."""

    def __init__(self, before: CostMatrix, after: CostMatrix) -> None:
        self._before = before
        self._after = after
        entries = [] if before is after else changed_costs(before, after).tolist()
        self._rows = {row for row, _ in entries}
        self._columns = {column for _, column in entries}

    def affects(self, resource: GlobalService, service_cluster_names: Collection[str]) -> bool:
        """Return whether the changes can affect the plan of a service in these clusters."""
        columns = (
            [self._after.column_by_cluster[name] for name in service_cluster_names] if self._columns else []
        )
        if self._columns.isdisjoint(columns):
            return False
        routing = resource.spec.routing
        if resource.spec.capacity is not None or (
            routing.policy is not None and routing.policy.region_crossing
        ):
            return True
        return order_differs(self._before, self._after, self._rows, columns)
