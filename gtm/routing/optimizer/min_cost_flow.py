# SPDX-License-Identifier: Apache-2.0
"""The min-cost flow solver: solves the convex transportation problem exactly by successive shortest paths.

Every source first takes its cheapest arcs. Load that exceeds a cluster's free step then moves along the
cheapest path to a step with room; each cluster on the path passes on some source's flow. Every path is a
shortest path, so the result is optimal (Ahuja, Magnanti, Orlin: Network Flows, section 9.7). This is fast
because few clusters are usually full, and paths visit only clusters, however many sources there are.

All arithmetic is integer. `gtm/routing/native/flow.c` takes the same steps and gives the same flows, so
change both together.
"""

from gtm.routing import native
from gtm.routing.arrays import np
from gtm.routing.flow_instance import FlowInstance
from gtm.routing.inputs.cost_matrix import Matrix

INFINITE = 1 << 60
"""The cost of a forbidden arc, and the capacity of an unlimited one."""


class _Arcs:
    """The arcs from sources to clusters and their flows. The last column represents unserved load.

    `next_unit_cost` is the cost of an arc's next unit, and `last_unit_cost` is the saving from removing its
    last. Both change at the arc's settled flow and at its soft cap. `is_linear` means that the instance has
    neither breakpoint. `i` indexes sources and `j` clusters.
    """

    def __init__(self, instance: FlowInstance) -> None:
        sources, clusters = instance.arc_costs.shape
        self.flow = np.zeros((sources, clusters + 1), dtype=np.int64)
        self._base = np.full(self.flow.shape, instance.unserved_cost - instance.step_costs[0])
        self._base[:, :-1] = np.where(instance.arc_costs < 0, INFINITE, instance.arc_costs)
        self.is_linear = instance.soft_caps is None and instance.settled_flows is None
        self._soft_caps = np.full(self.flow.shape, INFINITE)
        self._settled = np.zeros_like(self.flow)
        if instance.soft_caps is not None:
            self._soft_caps[:, :-1] = instance.soft_caps
        if instance.settled_flows is not None:
            self._settled[:, :-1] = np.minimum(instance.settled_flows, self._soft_caps[:, :-1])
        self._settled_discount, self._over_cap_cost = instance.settled_discount, instance.over_cap_cost
        self.next_unit_cost, self.last_unit_cost = self._base, self._base
        if not self.is_linear:
            self.next_unit_cost, self.last_unit_cost = self._base.copy(), self._base.copy()
            self._refresh(*np.indices(self.flow.shape).reshape(2, -1))

    def room(self, source_rows: Matrix, cluster_columns: Matrix) -> Matrix:
        """Return how many units these arcs can gain before their unit cost rises."""
        if self.is_linear:
            return np.array([INFINITE])
        flow, settled, soft_cap = (
            self.flow[source_rows, cluster_columns],
            self._settled[source_rows, cluster_columns],
            self._soft_caps[source_rows, cluster_columns],
        )
        return np.where(flow < settled, settled - flow, np.where(flow < soft_cap, soft_cap - flow, INFINITE))

    def removable(self, source_rows: Matrix, cluster_columns: Matrix) -> Matrix:
        """Return how many units these arcs can lose before their unit saving falls."""
        if self.is_linear:
            return self.flow[source_rows, cluster_columns]
        flow, settled, soft_cap = (
            self.flow[source_rows, cluster_columns],
            self._settled[source_rows, cluster_columns],
            self._soft_caps[source_rows, cluster_columns],
        )
        return np.where(flow <= settled, flow, np.where(flow <= soft_cap, flow - settled, flow - soft_cap))

    def add(self, source_rows: Matrix, cluster_columns: Matrix, flow_units: Matrix | int) -> None:
        """Add flow to these arcs, which must be distinct."""
        self.flow[source_rows, cluster_columns] += flow_units
        if not self.is_linear:
            self._refresh(source_rows, cluster_columns)

    def _refresh(self, source_rows: Matrix, cluster_columns: Matrix) -> None:
        flow = self.flow[source_rows, cluster_columns]
        settled = self._settled[source_rows, cluster_columns]
        soft_cap = self._soft_caps[source_rows, cluster_columns]
        base = self._base[source_rows, cluster_columns]
        discounted, penalized = base - self._settled_discount, base + self._over_cap_cost
        self.next_unit_cost[source_rows, cluster_columns] = np.where(
            flow < settled, discounted, np.where(flow < soft_cap, base, penalized)
        )
        self.last_unit_cost[source_rows, cluster_columns] = np.where(
            flow <= settled, discounted, np.where(flow <= soft_cap, base, penalized)
        )


def solve_flow(instance: FlowInstance) -> Matrix:
    """Return the cheapest flow from each source to each cluster. Supply missing from a row is unserved."""
    library = native.library()
    return (
        native.solve_flow_natively(library, instance)
        if library is not None
        else solve_flow_in_python(instance)
    )


def solve_flow_in_python(instance: FlowInstance) -> Matrix:
    arcs = _Arcs(instance)
    _fill_cheapest_arcs(arcs, instance.supply_by_source)
    _ResidualGraph(instance, arcs).run()
    return arcs.flow[:, :-1].copy()


def _fill_cheapest_arcs(arcs: _Arcs, supply: Matrix) -> None:
    """Put every source's supply on its cheapest arcs, ignoring cluster limits."""
    remaining = supply.copy()
    rows = np.arange(len(supply))
    while len(rows):
        nearest = arcs.next_unit_cost[rows].argmin(axis=1)
        units = np.minimum(remaining[rows], arcs.room(rows, nearest))
        arcs.add(rows, nearest, units)
        remaining[rows] -= units
        rows = np.flatnonzero(remaining)


class _ResidualGraph:
    """The residual graph over clusters.

    `excess` is load not yet assigned to a step. `room` and `price` describe each cluster's current step.
    `detour[a, b]` is the lowest cost of moving a unit from cluster a to b, and `detour_source[a, b]` is the
    source that moves it.
    """

    def __init__(self, instance: FlowInstance, arcs: _Arcs) -> None:
        count = arcs.flow.shape[1]
        self._arcs = arcs
        self._step_costs = [step_cost - instance.step_costs[0] for step_cost in instance.step_costs]
        self._widths = [
            *instance.cost_step_capacities.tolist(),
            [INFINITE] + [0] * (len(self._step_costs) - 1),
        ]
        self._step = [0] * count
        self.room: list[int] = [widths[0] for widths in self._widths]
        self.price = np.zeros(count, dtype=np.int64)
        self.excess: list[int] = arcs.flow.sum(axis=0).tolist()
        self.detour = np.full((count, count), INFINITE)
        self.detour_source = np.zeros_like(self.detour)

    def run(self) -> None:
        """Assign all excess load to steps."""
        for origin in range(len(self.excess)):
            self._place(origin, origin, min(self.excess[origin], self.room[origin]))
            self._refresh(origin)
        for origin in range(len(self.excess)):
            while self.excess[origin]:
                self._augment(origin)

    def _place(self, from_cluster: int, to_cluster: int, flow_units: int) -> None:
        """Move excess units of one cluster to the current step of `to_cluster`, which advances when full."""
        self.excess[from_cluster] -= flow_units
        self.room[to_cluster] -= flow_units
        while not self.room[to_cluster]:
            self._step[to_cluster] += 1
            if self._step[to_cluster] == len(self._step_costs):
                self.price[to_cluster], self.room[to_cluster] = INFINITE, INFINITE
            else:
                self.price[to_cluster] = self._step_costs[self._step[to_cluster]]
                self.room[to_cluster] = self._widths[to_cluster][self._step[to_cluster]]

    def _refresh(self, from_cluster: int) -> None:
        """Recompute the cheapest moves from `from_cluster`, over all its sources. The first wins a tie."""
        sources = np.flatnonzero(self._arcs.flow[:, from_cluster])
        if len(sources):
            costs = (
                self._arcs.next_unit_cost[sources] - self._arcs.last_unit_cost[sources, from_cluster][:, None]
            )
            first = costs.argmin(axis=0)
            self.detour[from_cluster], self.detour_source[from_cluster] = (
                costs[first, np.arange(len(self.excess))],
                sources[first],
            )
        else:
            self.detour[from_cluster] = INFINITE

    def _augment(self, from_cluster: int) -> None:
        """Move as much excess of `from_cluster` as one shortest path can carry to a step with room."""
        costs, predecessor = self._shortest_paths(from_cluster)
        last = cluster = int((costs + self.price).argmin())
        hops = []
        while cluster != from_cluster:
            hops.append((int(predecessor[cluster]), cluster))
            cluster = int(predecessor[cluster])
        units = min(self.excess[from_cluster], self.room[last])
        if hops:
            from_clusters, to_clusters = np.array(hops).T
            i = self.detour_source[from_clusters, to_clusters]
            units = min(
                units,
                int(self._arcs.removable(i, from_clusters).min()),
                int(self._arcs.room(i, to_clusters).min()),
            )
            self._arcs.add(i, from_clusters, -units)
            self._arcs.add(i, to_clusters, units)
            touched = {last, *from_clusters.tolist()}
            if not self._arcs.is_linear:
                touched |= set(np.nonzero(self._arcs.flow[i])[1].tolist())
            for cluster in touched:
                self._refresh(cluster)
        self._place(from_cluster, last, units)

    def _shortest_paths(self, from_cluster: int) -> tuple[Matrix, Matrix]:
        """Return the cost and predecessor of the cheapest path to each cluster. Fewer hops win a tie.

        This is Bellman-Ford, where each round uses only the costs of the previous round.
        """
        costs = np.full(len(self.excess), INFINITE)
        predecessor = np.full(len(self.excess), from_cluster)
        costs[from_cluster] = 0
        improved = np.array([from_cluster])
        while len(improved):
            path_costs = self.detour[improved] + costs[improved][:, None]
            first = path_costs.argmin(axis=0)
            best_costs = path_costs[first, np.arange(len(costs))]
            better = np.flatnonzero(best_costs < costs)
            costs[better], predecessor[better] = best_costs[better], improved[first[better]]
            improved = better
        return costs, predecessor
