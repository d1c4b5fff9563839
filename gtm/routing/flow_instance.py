# SPDX-License-Identifier: Apache-2.0
"""Defines the convex min-cost flow problem from sources to clusters, and the cost of a solution.

All values are integers, so an instance gives the same flows everywhere, with or without the native library.
It is always feasible: load beyond the clusters' last steps goes unserved. This is a transportation problem
with convex costs (Ahuja, Magnanti, Orlin: Network Flows, section 14.3).
"""

from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np
import numpy.typing as npt

from gtm.routing.inputs.cost_matrix import Matrix

UNLIMITED = 1 << 40


@dataclass(frozen=True, slots=True, kw_only=True)
class FlowInstance:
    """A flow problem with integer amounts and unit costs."""

    supply: Matrix
    """The units that each source sends."""
    cost: Matrix
    """The unit cost from source i to cluster j. A negative cost forbids the arc."""
    widths: Matrix
    """The units that fit into step k of cluster j."""
    units: Sequence[int]
    """The unit cost of each step, in rising order."""
    unserved: int
    """The cost of a unit that no cluster takes."""
    easy: Matrix | None = None
    """The units on each arc above which `over_cap_cost` is added. None means no caps."""
    beyond: int = 0
    kept: Matrix | None = None
    """The first units on each arc, which cost `settled_discount` less. None means no discount."""
    sticks: int = 0


def total_cost(instance: FlowInstance, flows: npt.NDArray[np.float64] | Matrix) -> float:
    """Return the cost of these flows, including unserved units, for comparing solutions."""
    cost = float((flows * np.maximum(instance.cost, 0)).sum())
    if instance.easy is not None:
        cost += float(np.maximum(flows - instance.easy, 0).sum()) * instance.beyond
    if instance.kept is not None:
        settled = instance.kept if instance.easy is None else np.minimum(instance.kept, instance.easy)
        cost -= float(np.minimum(flows, settled).sum()) * instance.sticks
    for load, step_widths in zip(flows.sum(axis=0), instance.widths.tolist(), strict=True):
        remaining = float(load)
        for width, step_cost in zip(step_widths, instance.units, strict=True):
            taken = min(remaining, float(width))
            cost += taken * step_cost
            remaining -= taken
    return cost + float(instance.supply.sum() - flows.sum()) * instance.unserved
