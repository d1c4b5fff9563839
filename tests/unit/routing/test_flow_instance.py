# SPDX-License-Identifier: Apache-2.0
"""Min-cost flow against an independent solver (scipy's HiGHS), and on small instances."""

import hashlib
import random
from dataclasses import replace

import numpy as np
import pytest
from scipy.optimize import linprog

from gtm.routing.flow_instance import UNLIMITED, FlowSolverInput, total_cost
from gtm.routing.optimizer.min_cost_flow import solve_flow

OVER = 10_000


def instance(rng: random.Random, load: float) -> FlowSolverInput:
    """Return random costs, gaps, limits and ramps, with lognormal demand of `load` times all limits."""
    sources, clusters = rng.randint(1, 12), rng.randint(1, 8)
    dear = rng.choice((OVER, 100 * OVER))
    limits = [rng.randint(0, 2000) for _ in range(clusters)]
    drawn = [rng.lognormvariate(0, 1) for _ in range(sources)]
    supply = [max(1, round(load * sum(limits) * each / sum(drawn))) for each in drawn]
    cost = np.array(
        [
            [-1 if rng.random() < 0.2 else rng.randint(0, 2000) for _ in range(clusters)]
            for _ in range(sources)
        ]
    )
    easy = np.array(
        [[UNLIMITED if rng.random() < 0.8 else each // 3 for _ in range(clusters)] for each in supply]
    )
    widths = [[limit, limit // 4, limit // 2, UNLIMITED if rng.random() < 0.7 else 0] for limit in limits]
    kept = np.array([[rng.randint(0, each) for _ in range(clusters)] for each in supply])
    return FlowSolverInput(
        supply_by_source=np.array(supply),
        arc_costs=cost,
        soft_caps=easy if rng.random() < 0.5 else None,
        over_cap_cost=OVER // 4,
        settled_flows=kept if rng.random() < 0.3 else None,
        settled_discount=10,
        cost_step_capacities=np.array(widths),
        step_costs=(0, dear, 2 * dear, 3 * dear),
        unserved_cost=10 * dear,
    )


def optimum(found: FlowSolverInput) -> float:
    """Return the minimum cost, found by linear programming."""
    sources, clusters = found.arc_costs.shape
    total = int(found.supply_by_source.sum())
    easy = found.soft_caps if found.soft_caps is not None else np.full(found.arc_costs.shape, total)
    kept = found.settled_flows if found.settled_flows is not None else np.zeros(found.arc_costs.shape)
    extra = (-found.settled_discount, 0, found.over_cap_cost)
    pairs = [
        (i, j, b)
        for i in range(sources)
        for j in range(clusters)
        if found.arc_costs[i, j] >= 0
        for b in (0, 1, 2)
    ]
    outs = [
        (j, width, unit)
        for j, widths in enumerate(found.cost_step_capacities.tolist())
        for width, unit in zip(widths, found.step_costs, strict=True)
    ]
    unit_costs = [found.arc_costs[i, j] + extra[b] for i, j, b in pairs]
    unit_costs += [unit for _, _, unit in outs] + [found.unserved_cost] * sources
    bounds = (
        [(0, _width(min(total, easy[i, j]), kept[i, j], total)[b]) for i, j, b in pairs]
        + [(0, min(total, width)) for _, width, _ in outs]
        + [(0, total)] * sources
    )
    rows = np.zeros((sources + clusters, len(unit_costs)))
    for column, (i, j, _) in enumerate(pairs):
        rows[i, column] = 1
        rows[sources + j, column] = 1
    for column, (j, _, _) in enumerate(outs, start=len(pairs)):
        rows[sources + j, column] = -1
    for i in range(sources):
        rows[i, len(pairs) + len(outs) + i] = 1
    wanted = [*found.supply_by_source.tolist(), *[0] * clusters]
    result = linprog(unit_costs, A_eq=rows, b_eq=wanted, bounds=bounds, method="highs")
    assert result.success
    return float(result.fun)


def _width(easy: float, kept: float, total: int) -> tuple[float, float, float]:
    kept = min(easy, kept)
    return kept, easy - kept, total


def of(
    supply: list[int], cost: list[list[int]], limits: list[int], *, more: int = UNLIMITED
) -> FlowSolverInput:
    """Return an instance whose clusters can exceed their limit by `more`, at a penalty."""
    return FlowSolverInput(
        supply_by_source=np.array(supply),
        arc_costs=np.array(cost),
        cost_step_capacities=np.array([[limit, more] for limit in limits]),
        step_costs=(0, OVER),
        unserved_cost=10 * OVER,
    )


@pytest.mark.parametrize("load", [0.1, 0.5, 0.8, 0.95, 1.0, 1.5, 4.0])
def test_flows_are_optimal(load: float) -> None:
    rng = random.Random(load)
    for _ in range(25):
        found = instance(rng, load)
        flows = solve_flow(found)
        assert (flows >= 0).all()
        assert (flows.sum(axis=1) <= found.supply_by_source).all()
        assert (flows[found.arc_costs < 0] == 0).all()
        assert total_cost(found, flows) == pytest.approx(optimum(found), rel=1e-9)


def test_ties_are_broken_as_in_the_previous_release():
    """Managers of both releases plan side by side during an upgrade. The digest is that release's."""
    rng, digest = random.Random(7), hashlib.sha256()
    for _ in range(100):
        found = instance(rng, rng.uniform(0.1, 2.0))
        found.arc_costs[found.arc_costs > 0] //= 500
        digest.update(str(solve_flow(found).tolist()).encode())
    assert digest.hexdigest()[:16] == "f209cb7116b6c501"


def test_no_load_spills_below_the_limits() -> None:
    assert solve_flow(of([100, 50], [[0, 9], [9, 0]], [100, 60])).tolist() == [[100, 0], [0, 50]]


def test_excess_load_minimizes_the_total_cost_instead_of_spilling_greedily() -> None:
    """Greedy spill of the first source would push the second out of its own cluster."""
    found = of([150, 100, 0], [[0, 10, 30], [10, 0, 30], [30, 30, 0]], [100] * 3)
    flows = solve_flow(found)
    assert flows.sum(axis=0).tolist() == [100, 100, 50]
    assert total_cost(found, flows) == 50 * 30


def test_supply_above_all_capacity_is_unserved() -> None:
    assert solve_flow(of([10], [[0]], [4], more=0)).tolist() == [[4]]


def test_equal_costs_keep_the_previous_flows() -> None:
    found = of([100], [[5, 5, 5]], [200] * 3)
    kept = np.array([[30, 60, 10]])
    assert solve_flow(replace(found, settled_flows=kept, settled_discount=1)).tolist() == kept.tolist()
    assert solve_flow(
        replace(found, arc_costs=np.array([[5, 5, 2]]), settled_flows=kept, settled_discount=1)
    ).tolist() == [[0, 0, 100]]
