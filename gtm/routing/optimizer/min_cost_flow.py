# SPDX-License-Identifier: Apache-2.0
"""The min-cost flow solver: solves the convex transportation problem exactly by successive shortest paths.

Every source first takes its cheapest arcs. Load that exceeds a cluster's free step then moves along the
cheapest path to a step with room; each cluster on the path passes on some source's flow. Every path is a
shortest path, so the result is optimal (Ahuja, Magnanti, Orlin: Network Flows, section 9.7). This is fast
because few clusters are usually full, and paths visit only clusters, however many sources there are.

All arithmetic is integer, and every tie has a rule, so all replicas get the same flows.
"""

from itertools import pairwise, starmap

lazy import numpy as np

from gtm.policy.costs.cost_matrix import IntMatrix
from gtm.routing.flow_instance import FlowSolverInput

INFINITE = 1 << 60
"""The cost of a forbidden arc, and the capacity of an unlimited one."""
type _Indices = IntMatrix | int


class _Arcs:
    """The arcs from sources to clusters and their flows. The last column represents unserved load.

    `next_unit_cost` is the cost of an arc's next unit, and `last_unit_cost` is the saving from removing its
    last. Both change at the arc's settled flow and at its soft cap. `is_linear` means that the instance has
    neither breakpoint. `i` indexes sources and `j` clusters.
    """

    def __init__(self, solver_input: FlowSolverInput) -> None:
        source_count, cluster_count = solver_input.arc_costs.shape
        self.flow = np.zeros((source_count, cluster_count + 1), dtype=np.int64)
        self._base_costs = np.full(self.flow.shape, solver_input.unserved_cost - solver_input.step_costs[0])
        self._base_costs[:, :-1] = np.where(solver_input.arc_costs < 0, INFINITE, solver_input.arc_costs)
        self.is_linear = solver_input.soft_caps is None and solver_input.settled_flows is None
        self._soft_caps = np.full(self.flow.shape, INFINITE)
        self._settled_flows = np.zeros_like(self.flow)
        if solver_input.soft_caps is not None:
            self._soft_caps[:, :-1] = solver_input.soft_caps
        if solver_input.settled_flows is not None:
            self._settled_flows[:, :-1] = np.minimum(solver_input.settled_flows, self._soft_caps[:, :-1])
        self._settled_discount, self._over_cap_cost = (
            solver_input.settled_discount,
            solver_input.over_cap_cost,
        )
        self.next_unit_cost, self.last_unit_cost = self._base_costs, self._base_costs
        if not self.is_linear:
            self.next_unit_cost, self.last_unit_cost = self._base_costs.copy(), self._base_costs.copy()
            self._refresh(*np.indices(self.flow.shape).reshape(2, -1))

    def residual_capacity(self, source_rows: _Indices, cluster_columns: _Indices) -> IntMatrix:
        """Return how many units these arcs can gain before their unit cost rises."""
        if self.is_linear:
            return np.array([INFINITE])
        flow, settled, soft_cap = (
            self.flow[source_rows, cluster_columns],
            self._settled_flows[source_rows, cluster_columns],
            self._soft_caps[source_rows, cluster_columns],
        )
        until_cap: IntMatrix = np.where(flow < soft_cap, soft_cap - flow, INFINITE)
        room: IntMatrix = np.where(flow < settled, settled - flow, until_cap)
        return room

    def movable(self, source: int, from_column: int, to_column: int) -> int:
        """Return how many units a source can move between two clusters before the move's unit cost rises."""
        flow: int = self.flow.item(source, from_column)
        if self.is_linear:
            return flow
        settled: int = self._settled_flows.item(source, from_column)
        soft_cap: int = self._soft_caps.item(source, from_column)
        removable = flow if flow <= settled else flow - settled if flow <= soft_cap else flow - soft_cap
        return min(removable, int(self.residual_capacity(source, to_column)))

    def add(self, source_rows: _Indices, cluster_columns: _Indices, flow_units: IntMatrix | int) -> None:
        """Add flow to these arcs, which must be distinct."""
        self.flow[source_rows, cluster_columns] += flow_units
        if not self.is_linear:
            self._refresh(source_rows, cluster_columns)

    def _refresh(self, source_rows: _Indices, cluster_columns: _Indices) -> None:
        flow = self.flow[source_rows, cluster_columns]
        settled = self._settled_flows[source_rows, cluster_columns]
        soft_cap = self._soft_caps[source_rows, cluster_columns]
        base = self._base_costs[source_rows, cluster_columns]
        discounted, penalized = base - self._settled_discount, base + self._over_cap_cost
        self.next_unit_cost[source_rows, cluster_columns] = np.where(
            flow < settled, discounted, np.where(flow < soft_cap, base, penalized)
        )
        self.last_unit_cost[source_rows, cluster_columns] = np.where(
            flow <= settled, discounted, np.where(flow <= soft_cap, base, penalized)
        )


def solve_flow(solver_input: FlowSolverInput) -> IntMatrix:
    """Return the cheapest flow from each source to each cluster. Supply missing from a row is unserved."""
    arcs = _Arcs(solver_input)
    _fill_cheapest_arcs(arcs, solver_input.supply_by_source)
    _ResidualGraph(solver_input, arcs).run()
    return arcs.flow[:, :-1].copy()


def _fill_cheapest_arcs(arcs: _Arcs, supply_by_source: IntMatrix) -> None:
    """Put every source's supply on its cheapest arcs, ignoring cluster limits."""
    remaining = supply_by_source.copy()
    rows = np.arange(len(supply_by_source))
    while len(rows):
        nearest = arcs.next_unit_cost[rows].argmin(axis=1)
        units = np.minimum(remaining[rows], arcs.residual_capacity(rows, nearest))
        arcs.add(rows, nearest, units)
        remaining[rows] -= units
        rows = np.flatnonzero(remaining)


class _ResidualGraph:
    """The residual graph over clusters.

    `excess` is load not yet assigned to a step. `room` and `price` describe each cluster's current step.
    `move_cost[a, b]` is the lowest cost of moving a unit from cluster a to b.
    """

    def __init__(self, solver_input: FlowSolverInput, arcs: _Arcs) -> None:
        count = arcs.flow.shape[1]
        self._arcs = arcs
        self._step_costs = [step_cost - solver_input.step_costs[0] for step_cost in solver_input.step_costs]
        self._step_capacities = [
            *solver_input.cost_step_capacities.tolist(),
            [INFINITE] + [0] * (len(self._step_costs) - 1),
        ]
        self._step_by_cluster = [0] * count
        self.room: list[int] = [widths[0] for widths in self._step_capacities]
        self.price = np.zeros(count, dtype=np.int64)
        self.excess: list[int] = arcs.flow.sum(axis=0).tolist()
        self.move_cost = np.full((count, count), INFINITE)
        self._moves: dict[int, tuple[IntMatrix, IntMatrix]] = {}
        """For each cluster, its sources and what each pays for a move to each other cluster."""

    def run(self) -> None:
        """Assign all excess load to steps."""
        for origin in range(len(self.excess)):
            self._place(origin, origin, min(self.excess[origin], self.room[origin]))
            self._refresh(origin)
        for origin in range(len(self.excess)):
            while self.excess[origin]:
                self._augment(origin)

    def _place(self, from_column: int, to_column: int, flow_units: int) -> None:
        """Move excess units of one cluster to the current step of `to_column`, which advances when full."""
        self.excess[from_column] -= flow_units
        self.room[to_column] -= flow_units
        while not self.room[to_column]:
            self._step_by_cluster[to_column] += 1
            if self._step_by_cluster[to_column] == len(self._step_costs):
                self.price[to_column], self.room[to_column] = INFINITE, INFINITE
            else:
                self.price[to_column] = self._step_costs[self._step_by_cluster[to_column]]
                self.room[to_column] = self._step_capacities[to_column][self._step_by_cluster[to_column]]

    def _refresh(self, from_column: int) -> None:
        """Recompute the cheapest moves from `from_column`, over all its sources."""
        (sources,) = self._arcs.flow[:, from_column].nonzero()
        costs = self._arcs.next_unit_cost.take(sources, axis=0)
        costs -= self._arcs.last_unit_cost[:, from_column].take(sources)[:, None]
        self._moves[from_column] = sources, costs
        self.move_cost[from_column] = np.minimum.reduce(costs) if len(sources) else INFINITE

    def _cheapest_source(self, from_column: int, to_column: int) -> int:
        """The first source wins a tie."""
        sources, costs = self._moves[from_column]
        return int(sources[costs[:, to_column].argmin()])

    def _augment(self, from_column: int) -> None:
        """Move as much excess of `from_column` as one shortest path can carry to a step with room."""
        path = self._shortest_path(from_column)
        hops = [(self._cheapest_source(start, end), start, end) for start, end in pairwise(path)]
        units = min(self.excess[from_column], self.room[path[-1]], *starmap(self._arcs.movable, hops))
        changed = set()
        for source, start, end in hops:
            self._arcs.add(source, start, -units)
            self._arcs.add(source, end, units)
        for source, start, end in hops:
            # With linear costs, a cluster's moves change only if it gains or loses a source.
            if not self._arcs.flow.item(source, start):
                changed.add(start)
            if self._arcs.flow.item(source, end) == units:
                changed.add(end)
            if not self._arcs.is_linear:
                changed.update(self._arcs.flow[source].nonzero()[0].tolist())
        for cluster in changed:
            self._refresh(cluster)
        self._place(from_column, path[-1], units)

    def _shortest_path(self, from_column: int) -> list[int]:
        """Return the clusters on the cheapest path to a step with room. Fewer hops win a tie.

        This is Bellman-Ford, where each round uses only the costs of the previous round.
        """
        costs = np.full(len(self.excess), INFINITE)
        costs[from_column] = 0
        improved, rounds = np.array([from_column]), []
        while len(improved):
            path_costs = self.move_cost.take(improved, axis=0)
            path_costs += costs.take(improved)[:, None]
            best_costs = np.minimum.reduce(path_costs)
            rounds.append((improved, path_costs, best_costs))
            (improved,) = (best_costs < costs).nonzero()
            np.minimum(costs, best_costs, out=costs)
        path = [int((costs + self.price).argmin())]
        while (last := path[-1]) != from_column:
            starts, path_costs, _ = next(each for each in rounds if each[2][last] == costs[last])
            path.append(int(starts[path_costs[:, last].argmin()]))
        return path[::-1]
