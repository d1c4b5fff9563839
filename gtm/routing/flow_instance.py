# SPDX-License-Identifier: Apache-2.0
"""Defines the convex min-cost flow problem from sources to clusters, and the cost of a solution.

All values are integers, so an instance gives the same flows everywhere.
It is always feasible: load beyond the clusters' last steps goes unserved. This is a transportation problem
with convex costs (Ahuja, Magnanti, Orlin: Network Flows, section 14.3).
"""

from collections.abc import Sequence
from dataclasses import dataclass

lazy import numpy as np

from gtm.policy.costs.cost_matrix import IntMatrix
from gtm.runtime.arrays import FloatArray

UNLIMITED = 1 << 40


@dataclass(frozen=True, slots=True, kw_only=True)
class FlowSolverInput:
    """A flow problem with integer amounts and unit costs."""

    supply_by_source: IntMatrix
    """The units that each source sends."""
    arc_costs: IntMatrix
    """The unit cost from source i to cluster j. A negative cost forbids the arc."""
    cost_step_capacities: IntMatrix
    """The units that fit into step k of cluster j."""
    step_costs: Sequence[int]
    """The unit cost of each step, in rising order."""
    unserved_cost: int
    """The cost of a unit that no cluster takes."""
    soft_caps: IntMatrix | None = None
    """The units on each arc above which `over_cap_cost` is added. None means no caps."""
    over_cap_cost: int = 0
    settled_flows: IntMatrix | None = None
    """The first units on each arc, which cost `settled_discount` less. None means no discount."""
    settled_discount: int = 0


def total_cost(solver_input: FlowSolverInput, flows: FloatArray | IntMatrix) -> float:
    """Return the cost of these flows, including unserved units, for comparing solutions."""
    cost = float((flows * np.maximum(solver_input.arc_costs, 0)).sum())
    if solver_input.soft_caps is not None:
        cost += float(np.maximum(flows - solver_input.soft_caps, 0).sum()) * solver_input.over_cap_cost
    if solver_input.settled_flows is not None:
        settled = (
            solver_input.settled_flows
            if solver_input.soft_caps is None
            else np.minimum(solver_input.settled_flows, solver_input.soft_caps)
        )
        cost -= float(np.minimum(flows, settled).sum()) * solver_input.settled_discount
    for load, step_widths in zip(flows.sum(axis=0), solver_input.cost_step_capacities.tolist(), strict=True):
        remaining = float(load)
        for width, step_cost in zip(step_widths, solver_input.step_costs, strict=True):
            taken = min(remaining, float(width))
            cost += taken * step_cost
            remaining -= taken
    return cost + float(solver_input.supply_by_source.sum() - flows.sum()) * solver_input.unserved_cost
