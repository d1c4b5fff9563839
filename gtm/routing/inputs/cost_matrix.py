# SPDX-License-Identifier: Apache-2.0
"""The integer matrix of request costs from each source to each cluster.

Sorting a row orders clusters by cost, then by distance, then by name. Each entry depends only on its own
pair, so one measurement changes one entry.
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass

import numpy as np
import numpy.typing as npt

from gtm.health.fleet import ClusterView
from gtm.routing.inputs.distance import MAX_COST_MS, NO_REGIONS, Regions, TrafficSource, price_ms

NAME_TIE_BREAKS, DISTANCE_TIE_BREAKS = 200, 40
COST_PER_MS = NAME_TIE_BREAKS * DISTANCE_TIE_BREAKS
"""One millisecond of cost. Smaller amounts break ties, by distance (in 40ths of half the globe) and then by
name, so that a small change does not switch between equal optima.
"""
MAX_PATH_COST = (MAX_COST_MS + 1) * COST_PER_MS


Matrix = npt.NDArray[np.int64]


@dataclass(frozen=True, slots=True, kw_only=True)
class CostMatrix:
    """The costs, indexed by `row_by_source[str(source)]` and `column_by_cluster[cluster]`."""

    row_by_source: Mapping[str, int]
    client_rows: tuple[int, ...]
    column_by_cluster: Mapping[str, int]
    matrix: Matrix
    crosses_region: Matrix
    """1 where the source and the cluster are in different regions, otherwise 0."""


def build_cost_matrix(
    origins: Sequence[TrafficSource],
    cluster_views: Mapping[str, ClusterView],
    regions: Regions = NO_REGIONS,
    previous: tuple[Sequence[TrafficSource], CostMatrix] | None = None,
    moved_clusters: Collection[str] = (),
) -> CostMatrix:
    """Build the matrix, reusing entries from `previous`, which must have the same regions.

    `moved_clusters` names the clusters whose location has changed since `previous`.
    """
    columns = {name: index for index, name in enumerate(cluster_views)}
    rows = {str(origin.source): index for index, origin in enumerate(origins)}
    matrix = np.empty((len(origins), len(columns)), dtype=np.int64)
    crosses_region = np.zeros(matrix.shape, dtype=np.int64)
    reused_rows: dict[int, int] = {}
    reused_columns: set[str] = set()
    if previous is not None:
        old_origins = {origin.source: origin for origin in previous[0]}
        old = previous[1]
        reused_rows = {
            index: old.row_by_source[str(origin.source)]
            for index, origin in enumerate(origins)
            if old_origins.get(origin.source) is origin
        }
        reused_columns = (columns.keys() & old.column_by_cluster.keys()).difference(moved_clusters)
        new_cells = np.ix_(list(reused_rows), [columns[name] for name in reused_columns])
        old_cells = np.ix_(
            list(reused_rows.values()), [old.column_by_cluster[name] for name in reused_columns]
        )
        # Drop the tie-break by name, which depends on the column's position.
        matrix[new_cells], crosses_region[new_cells] = (
            old.matrix[old_cells] // NAME_TIE_BREAKS * NAME_TIE_BREAKS,
            old.crosses_region[old_cells],
        )
    new_columns = columns.keys() - reused_columns
    for index, origin in enumerate(origins):
        columns_to_compute = new_columns if index in reused_rows else columns
        for name in columns_to_compute:
            price, tie_breaker = price_ms(origin, cluster_views[name], regions)
            matrix[index, columns[name]] = (
                price * COST_PER_MS
                + min(DISTANCE_TIE_BREAKS - 1, int(tie_breaker * DISTANCE_TIE_BREAKS)) * NAME_TIE_BREAKS
            )
            crosses_region[index, columns[name]] = _crosses(origin, cluster_views[name])
    matrix += np.minimum(np.arange(len(columns)), NAME_TIE_BREAKS - 1)
    if previous is not None and not new_columns:
        old = previous[1]
        if rows == old.row_by_source and np.array_equal(matrix, old.matrix):
            return old
    clients = tuple(index for index, origin in enumerate(origins) if origin.cluster is None)
    return CostMatrix(
        row_by_source=rows,
        client_rows=clients,
        column_by_cluster=columns,
        matrix=matrix,
        crosses_region=crosses_region,
    )


def changed_costs(before: CostMatrix, after: CostMatrix) -> Matrix:
    """Return the (row, column) of each entry that differs. Both matrices must have the same layout."""
    return np.argwhere(before.matrix != after.matrix)


def order_differs(
    before: CostMatrix, after: CostMatrix, rows: Collection[int], columns: Sequence[int]
) -> bool:
    """Return whether the order of these clusters changed for any of these sources."""
    cells = np.ix_(sorted(rows), columns)
    old, new = before.matrix[cells], after.matrix[cells]
    return not np.array_equal(columns_by_cost(old), columns_by_cost(new))


def columns_by_cost(costs: Matrix) -> Matrix:
    """Return each row's columns, cheapest first. Ties go to the lower column, which is name order."""
    return np.argsort(costs, axis=1, kind="stable")


def _crosses(origin: TrafficSource, view: ClusterView) -> bool:
    if origin.cluster == view.name:
        return False
    return bool(origin.locality.region) and origin.locality.region != view.locality.region
