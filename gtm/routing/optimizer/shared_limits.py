# SPDX-License-Identifier: Apache-2.0
"""Enforces ceilings, the limits that all services of a cluster share, by pricing and then cutting load.

A ceiling applies to services with known demand and capacity. An exceeded ceiling gets a price, found by
bisection over a few rounds, so the services that are cheapest to move leave first. The remaining excess is
cut by the same fraction for all. The result is deterministic, in name order. If capacity is short everywhere,
ceilings are exceeded before any demand goes unserved.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace

lazy import numpy as np

from gtm.model.ids import ServiceKey
from gtm.policy.costs.cost_matrix import COST_PER_MS, IntMatrix
from gtm.routing.flow_instance import UNLIMITED
from gtm.routing.inputs.cluster_limits import (
    CeilingQuantity,
    ClusterCeilingKey,
    ClusterCeilings,
    ceiling_use_per_request,
    render_cluster_ceiling,
)
from gtm.routing.optimizer.load_cost import OVER_CAP_COST
from gtm.routing.optimizer.min_cost_flow import solve_flow
from gtm.routing.optimizer.problem import BoolMask, FlowProblem, FlowsUnderCeilings

PRICED_ROUNDS = 4
CUT_ROUNDS = 4
STEP_MS = 10


@dataclass(slots=True)
class _ServiceFlows:
    """One service's working state: its flows, the added prices and the caps from cuts."""

    problem: FlowProblem
    flows: IntMatrix
    added_arc_costs: IntMatrix
    arc_soft_caps: IntMatrix

    def load(self, ceiling: ClusterCeilingKey) -> float:
        flows = self.flows[self._rows(ceiling), self._column(ceiling)]
        return float(flows.sum()) / self.problem.solver_units_per_rps * self.usage_per_request(ceiling)

    def usage_per_request(self, ceiling: ClusterCeilingKey) -> float:
        return ceiling_use_per_request(self.problem.capacity, ceiling[1])

    def add_price(self, ceiling: ClusterCeilingKey, price_delta: int) -> None:
        self.added_arc_costs[self._rows(ceiling), self._column(ceiling)] += price_delta

    def cut(self, ceiling: ClusterCeilingKey, fraction_to_keep: float) -> None:
        rows = self._rows(ceiling)
        column = self._column(ceiling)
        allowed = np.floor(self.flows[rows, column] * fraction_to_keep).astype(np.int64)
        self.arc_soft_caps[rows, column] = np.minimum(self.arc_soft_caps[rows, column], allowed)

    def _column(self, ceiling: ClusterCeilingKey) -> int:
        return self.problem.clusters.index(ceiling[0])

    def _rows(self, ceiling: ClusterCeilingKey) -> BoolMask:
        """Return the sources that count towards a ceiling. Gateway ceilings exclude local callers."""
        is_local = self.problem.local_arc_mask[:, self._column(ceiling)]
        return ~is_local if ceiling[1] is not CeilingQuantity.SERVED else np.ones(len(is_local), dtype=bool)

    def solve(self) -> None:
        solver_input = self.problem.solver_input
        cost = np.where(
            solver_input.arc_costs >= 0, solver_input.arc_costs + self.added_arc_costs, solver_input.arc_costs
        )
        soft_caps = (
            self.arc_soft_caps
            if solver_input.soft_caps is None
            else np.minimum(solver_input.soft_caps, self.arc_soft_caps)
        )
        is_cut = bool((soft_caps < solver_input.supply_by_source[:, None]).any())
        self.flows = solve_flow(
            replace(
                solver_input,
                arc_costs=cost,
                soft_caps=soft_caps if is_cut else None,
                over_cap_cost=OVER_CAP_COST,
            )
        )


def solve_under_ceilings(
    problems: Mapping[ServiceKey, FlowProblem], ceilings: ClusterCeilings
) -> dict[ServiceKey, FlowsUnderCeilings]:
    """Return the flows of all services, within the ceilings as far as possible."""
    try:
        return _price_and_cut(problems, ceilings)
    except ArithmeticError:  # not expected; every replica then plans without ceilings
        return {}


def _price_and_cut(
    problems: Mapping[ServiceKey, FlowProblem], ceilings: ClusterCeilings
) -> dict[ServiceKey, FlowsUnderCeilings]:
    flows_by_service = {key: _initial_flows(problem) for key, problem in sorted(problems.items())}
    flows_by_ceiling = {
        ceiling: [
            state
            for state in flows_by_service.values()
            if ceiling[0] in state.problem.clusters and state.usage_per_request(ceiling) > 0
        ]
        for ceiling in sorted(ceilings)
    }
    searches = {ceiling: _CeilingPriceSearch() for ceiling in flows_by_ceiling}
    for _ in range(PRICED_ROUNDS):
        loads = _loads(flows_by_ceiling)
        changed = [search.update(loads[ceiling], ceilings[ceiling]) for ceiling, search in searches.items()]
        if not any(changed):
            break
        _apply_prices(flows_by_ceiling, searches)
    for search in searches.values():
        search.next_price = search.too_low_price
    _apply_prices(flows_by_ceiling, searches)
    for _ in range(CUT_ROUNDS):
        loads = _loads(flows_by_ceiling)
        exceeded = [
            ceiling for ceiling in flows_by_ceiling if loads[ceiling] > ceilings[ceiling] * (1 + 1e-6)
        ]
        for ceiling in exceeded:
            searches[ceiling].was_ever_exceeded = True
            for service_flows in flows_by_ceiling[ceiling]:
                service_flows.cut(ceiling, ceilings[ceiling] / loads[ceiling])
        _solve_each_service([state for ceiling in exceeded for state in flows_by_ceiling[ceiling]])
        if not exceeded:
            break
    descriptions: dict[str, str] = {}
    for (name, meter), search in searches.items():
        if search.was_ever_exceeded:
            descriptions.setdefault(name, render_cluster_ceiling(meter, ceilings[name, meter]))
    return {
        key: FlowsUnderCeilings(flows=state.flows, ceiling_text_by_cluster=descriptions)
        for key, state in flows_by_service.items()
    }


@dataclass(slots=True)
class _CeilingPriceSearch:
    """The bisection of one ceiling's price.

    The final price is `too_low_price`. The ceiling is still exceeded there, so the cuts fill it exactly.
    """

    current_price: int = 0
    next_price: int = 0
    too_low_price: int = 0
    sufficient_price: int | None = None
    was_ever_exceeded: bool = False

    def update(self, ceiling_usage: float, ceiling_limit: float) -> bool:
        """Choose the next price after a round, and return whether it differs from the current one."""
        if ceiling_usage > ceiling_limit * (1 + 1e-6):
            self.was_ever_exceeded = True
            self.too_low_price = max(self.too_low_price, self.current_price)
            rise = int(STEP_MS * COST_PER_MS * min(4.0, ceiling_usage / ceiling_limit)) + self.current_price
            self.next_price = (
                self.current_price + rise
                if self.sufficient_price is None
                else (self.too_low_price + self.sufficient_price) // 2
            )
        elif self.current_price > 0:
            self.sufficient_price = min(
                self.current_price,
                self.sufficient_price if self.sufficient_price is not None else self.current_price,
            )
            self.next_price = (self.too_low_price + self.sufficient_price) // 2
        return self.next_price != self.current_price


ServiceFlowsByCeiling = Mapping[ClusterCeilingKey, list[_ServiceFlows]]


def _loads(flows_by_ceiling: ServiceFlowsByCeiling) -> dict[ClusterCeilingKey, float]:
    return {
        ceiling: sum(state.load(ceiling) for state in states) for ceiling, states in flows_by_ceiling.items()
    }


def _apply_prices(
    flows_by_ceiling: ServiceFlowsByCeiling, searches: Mapping[ClusterCeilingKey, _CeilingPriceSearch]
) -> None:
    """Apply the new prices and solve the affected services again."""
    touched: list[_ServiceFlows] = []
    for ceiling, search in searches.items():
        change = search.next_price - search.current_price
        if change:
            touched += [state for state in flows_by_ceiling[ceiling] if change < 0 or state.load(ceiling) > 0]
            heaviest = max(
                [state.usage_per_request(ceiling) for state in flows_by_ceiling[ceiling]], default=1.0
            )
            for state in flows_by_ceiling[ceiling]:
                relative_weight = state.usage_per_request(ceiling) / heaviest  # larger requests pay more
                state.add_price(
                    ceiling,
                    round(search.next_price * relative_weight)
                    - round(search.current_price * relative_weight),
                )
        search.current_price = search.next_price
    _solve_each_service(touched)


def _solve_each_service(service_flows: Iterable[_ServiceFlows]) -> None:
    """Solve each distinct service once."""
    for state in {id(state): state for state in service_flows}.values():
        state.solve()


def _initial_flows(problem: FlowProblem) -> _ServiceFlows:
    cost = problem.solver_input.arc_costs
    return _ServiceFlows(
        problem=problem,
        flows=solve_flow(problem.solver_input),
        added_arc_costs=np.zeros(cost.shape, dtype=np.int64),
        arc_soft_caps=np.full(cost.shape, UNLIMITED, dtype=np.int64),
    )
