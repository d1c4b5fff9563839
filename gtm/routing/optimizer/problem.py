# SPDX-License-Identifier: Apache-2.0
"""Turns a service with known demand and capacity into a min-cost flow problem, and the flows into routes.

Routing settings become costs and limits (`gtm.routing.optimizer.load_cost`). Traffic stays nearby until a
cluster reaches its limit, and the overflow goes where the total cost is lowest. If capacity is short overall,
all clusters are overloaded equally. Other sources use the availability waterfall
(`gtm.routing.shares.waterfall`).
"""

from collections.abc import Hashable, Mapping, Sequence
from dataclasses import dataclass

import msgspec
import numpy as np
import numpy.typing as npt

from gtm.model.document import CapacityPart
from gtm.model.plan import Route, SourceKind, Target
from gtm.model.reason import Because, Reason
from gtm.routing.eligibility import CandidateCluster, FallbackRank
from gtm.routing.flow_instance import UNLIMITED, FlowInstance
from gtm.routing.inputs.cost_matrix import RING, Matrix
from gtm.routing.inputs.service import ServiceInputs
from gtm.routing.optimizer.bulk_sources import UniformSources
from gtm.routing.optimizer.load_cost import (
    OVER_CAP_COST,
    OVERLOAD_COST,
    PRIORITY_COST,
    LoadLimits,
    cost_steps,
    limit_scale_factor,
    load_limits_of,
)
from gtm.routing.optimizer.min_cost_flow import solve_flow
from gtm.routing.shares.change_budget import FULL_SHARE, settled_shares
from gtm.routing.shares.rounding import TOTAL, shares_of
from gtm.routing.shares.strategies import STRATEGIES, Fill, allows_fast_path, share_reason
from gtm.routing.shares.waterfall import RouteRequest, by_order, by_weight, nearest_route, route_of

UNITS = 1_000_000
"""A service's total demand in solver units, so shares are exact to one part in a million."""
UNSERVED = 50 * OVERLOAD_COST
SETTLED_DISCOUNT = 3 * RING
"""The discount for keeping settled shares. It is less than the smallest gap between two latency rings."""
Mask = npt.NDArray[np.bool_]


class SourceDemand(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """One source's input to the optimizer."""

    question: RouteRequest
    """The request for this source's route."""
    row: int
    """The source's row in the cost matrix."""
    able: tuple[CandidateCluster, ...]
    """The members that may take its traffic, first choice first."""
    demand: float
    """Requests per second, which may be 0."""


@dataclass(frozen=True, slots=True, kw_only=True)
class FlowProblem:
    """One service's flow problem."""

    capacity: CapacityPart
    asked: Sequence[SourceDemand] | UniformSources
    clusters: tuple[str, ...]
    sinks: Mapping[str, LoadLimits]
    scale: float
    """Solver units for one request per second."""
    stretch: float
    """The factor by which all limits are scaled to fit the demand."""
    own: Mask
    """Entry `[i, j]` is true if source i is cluster j."""
    instance: FlowInstance


@dataclass(frozen=True, slots=True, kw_only=True)
class ConstrainedFlows:
    """Flows that respect shared ceilings. `ceilings` describes the binding ceiling of each cluster."""

    flows: Matrix
    ceilings: Mapping[str, str]


def build_flow_problem(
    case: ServiceInputs,
    capacity: CapacityPart,
    rates: Mapping[str, float],
    asks: Sequence[SourceDemand],
    costs: Matrix,
) -> FlowProblem | None:
    """Build the problem for these sources. Returns None if there is no demand or no cluster can serve.

    `rates` holds requests/s per healthy endpoint, by cluster. `costs` has a row per source and a column per
    cluster of the service.
    """
    cluster_limits = _limits_by_cluster(case, capacity, rates, asks)
    total = sum([source.demand for source in asks])
    if total <= 0 or not cluster_limits:
        return None
    units_per_request = UNITS / total
    evenly = STRATEGIES[case.spec.routing.strategy].fill is Fill.EVEN
    limit_factor = limit_scale_factor(total, list(cluster_limits.values()), evenly=evenly)
    columns = [index for index, name in enumerate(case.names) if name in cluster_limits]
    service_costs = costs[np.ix_([source.row for source in asks], columns)]
    return FlowProblem(
        capacity=capacity,
        asked=asks,
        clusters=tuple(cluster_limits),
        sinks=cluster_limits,
        scale=units_per_request,
        stretch=limit_factor,
        own=_local_mask([source.question.caller for source in asks], tuple(cluster_limits)),
        instance=_instance(case, asks, service_costs, cluster_limits, units_per_request, limit_factor),
    )


def build_uniform_flow_problem(
    case: ServiceInputs, capacity: CapacityPart, rates: Mapping[str, float], crowd: UniformSources
) -> FlowProblem | None:
    """Build the same problem as `build_flow_problem`, faster, for sources that all see the same clusters."""
    total = sum(crowd.demand)
    if total <= 0:
        return None
    cluster_limits = {name: load_limits_of(case, capacity, rates[name], name, 100) for name in crowd.clusters}
    units_per_request = UNITS / total
    limit_factor = limit_scale_factor(total, list(cluster_limits.values()), evenly=False)
    widths, units = cost_steps(list(cluster_limits.values()), units_per_request, limit_factor, evenly=False)
    return FlowProblem(
        capacity=capacity,
        asked=crowd,
        clusters=crowd.clusters,
        sinks=cluster_limits,
        scale=units_per_request,
        stretch=limit_factor,
        own=_local_mask([origin.cluster for origin in crowd.origins], crowd.clusters),
        instance=FlowInstance(
            supply=np.maximum(1, np.rint(np.array(crowd.demand) * units_per_request).astype(np.int64)),
            cost=crowd.costs,
            widths=widths,
            units=units,
            unserved=UNSERVED,
            beyond=OVER_CAP_COST,
            sticks=SETTLED_DISCOUNT,
        ),
    )


def _local_mask(callers: Sequence[str | None], clusters: tuple[str, ...]) -> Mask:
    column_of = {name: index for index, name in enumerate(clusters)}
    is_local = np.zeros((len(callers), len(clusters)), dtype=bool)
    pairs = [(index, column_of[caller]) for index, caller in enumerate(callers) if caller in column_of]
    if pairs:
        is_local[tuple(np.array(pairs).T)] = True
    return is_local


def optimize_routes(problem: FlowProblem, pressed: ConstrainedFlows | None = None) -> dict[int, Route]:
    """Return routes by row, omitting sources that no cluster may serve. `pressed` holds solved flows."""
    flows = pressed.flows if pressed is not None else solve_flow(problem.instance)
    binding_limits = _find_binding_limits(problem, flows, pressed.ceilings if pressed is not None else {})
    if isinstance(problem.asked, UniformSources):
        return problem.asked.routes(flows, binding_limits)
    flows = _pool_equal_sources(problem.asked, problem.instance.cost, flows)
    amounts: list[dict[str, int]] = [{} for _ in problem.asked]
    rows, columns = np.nonzero(flows)
    units = flows[rows, columns].tolist()
    for row, column, unit in zip(rows.tolist(), columns.tolist(), units, strict=True):
        amounts[row][problem.clusters[column]] = unit
    return {
        source.row: _route(source, source_amounts, binding_limits)
        for source, source_amounts in zip(problem.asked, amounts, strict=True)
        if source_amounts
    }


def _pool_equal_sources(sources: Sequence[SourceDemand], costs: Matrix, flows: Matrix) -> Matrix:
    """Give sources with the same choices the sum of their flows, if the strategy fills clusters evenly.

    The solver may send each of them to a different cluster. But a gateway also applies its route to public
    requests, so the clusters get their planned loads only if such sources have the same split.
    """
    if not sources or STRATEGIES[sources[0].question.routing.strategy].fill is Fill.CHEAPEST_FIRST:
        return flows
    groups: dict[Hashable, list[int]] = {}
    for row, source in enumerate(sources):
        caps = frozenset((member.cluster, _cap_percent(source, member)) for member in source.able)
        groups.setdefault((costs[row].tobytes(), caps), []).append(row)
    pooled = flows.copy()
    for rows in groups.values():
        pooled[rows] = flows[rows].sum(axis=0)
    return pooled


def _find_binding_limits(
    problem: FlowProblem, flows: Matrix, ceilings: Mapping[str, str]
) -> dict[str, Because]:
    """Return the binding limit of each cluster that has one."""
    binding_limits: dict[str, Because] = {}
    for name, load in zip(problem.clusters, (flows.sum(axis=0) / problem.scale).tolist(), strict=True):
        limits = problem.sinks[name]
        is_over = load > limits.limit * 1.001
        if is_over or load * (1 + 1e-4) >= limits.limit * max(1.0, problem.stretch):
            binding_limits[name] = _limit_reason(limits, name, load, is_over)
        elif name in ceilings:
            binding_limits[name] = Because(Reason.AT_CEILING, {"cluster": name, "limit": ceilings[name]})
    return binding_limits


def _route(ask: SourceDemand, amounts: Mapping[str, int], binding: Mapping[str, Because]) -> Route:
    request = ask.question
    routing, chain = request.routing, request.chain
    if chain is not None and len(amounts) == 1 and allows_fast_path(routing):
        first = request.members[0].cluster
        if first in amounts and first not in binding:
            route = nearest_route(request.source, request.caller, request.members, chain, is_calm=True)
            if route is not None:
                return route
        if first in amounts and first in binding:
            target = Target(cluster=first, weight=TOTAL, because=binding[first])
            return Route(source=request.source, targets=(target,), fallbacks=chain)
    explainer = _ShareExplainer(ask=ask, binding=binding)
    return route_of(request, by_order(request), shares_of(amounts), explainer.because)


def _limit_reason(limits: LoadLimits, name: str, load: float, is_over: bool) -> Because:
    if is_over:
        percent = 10 * round(load / max(limits.limit, 1e-9) * 10)
        return Because(Reason.OVERLOADED, {"cluster": name, "percent": str(min(percent, 10**6))})
    return Because(Reason.AT_LIMIT, {"cluster": name, "limit": f"{limits.limit:.0f}"})


@dataclass(frozen=True, slots=True, kw_only=True)
class _ShareExplainer:
    """Explains one source's shares. A binding limit takes precedence over distance."""

    ask: SourceDemand
    binding: Mapping[str, Because]

    def because(self, m: CandidateCluster) -> Because:
        if m.because is not None:
            return m.because
        return self.binding.get(m.cluster) or share_reason(self.ask.question, m, self.ask.able[0].cluster)


def source_demand_of(question: RouteRequest, row: int, demand: float) -> SourceDemand | None:
    """Return a source's input to the optimizer, or None if it is in panic or has no cluster in rotation."""
    if question.panics:
        return None
    usable: Sequence[CandidateCluster] = question.members
    rules = STRATEGIES[question.routing.strategy]
    if not question.is_calm or rules.uses_order or rules.uses_weights:
        if rules.uses_order:
            usable = by_order(question)
        usable = [candidate for candidate in usable if candidate.rank is FallbackRank.ABLE]
        if rules.uses_weights:
            usable = [candidate for candidate in usable if candidate.weight > 0] or usable
        elif question.overridden:
            usable = [
                candidate
                for candidate in usable
                if candidate.weight > 0 or candidate.cluster not in question.overridden
            ] or usable
    return SourceDemand(question=question, row=row, able=tuple(usable), demand=demand) if usable else None


def _limits_by_cluster(
    service: ServiceInputs,
    capacity: CapacityPart,
    rates_per_endpoint: Mapping[str, float],
    sources: Sequence[SourceDemand],
) -> dict[str, LoadLimits]:
    percents: dict[str, int] = {}
    seen_kinds: set[SourceKind] = set()
    for source in sources:
        if source.question.is_calm:  # these are identical for all sources of one kind
            if source.question.source.kind in seen_kinds:
                continue
            seen_kinds.add(source.question.source.kind)
        for candidate in source.able:
            if candidate.percent > percents.get(candidate.cluster, 0):
                percents[candidate.cluster] = candidate.percent
    return {
        name: load_limits_of(service, capacity, rates_per_endpoint[name], name, percents[name])
        for name in sorted(percents)
    }


def _instance(
    service: ServiceInputs,
    sources: Sequence[SourceDemand],
    cost: Matrix,
    sinks: Mapping[str, LoadLimits],
    scale: float,
    stretch: float,
) -> FlowInstance:
    column_of = {name: index for index, name in enumerate(sinks)}
    supply = np.array([_supply(source, scale) for source in sources], dtype=np.int64)
    soft_caps: Matrix | None = None
    for index, source in enumerate(sources):
        if len(source.able) < len(column_of):
            forbidden = np.ones(len(column_of), dtype=bool)
            forbidden[[column_of[candidate.cluster] for candidate in source.able]] = False
            cost[index, forbidden] = -1
        if _is_distance_only(source):
            continue
        soft_caps = soft_caps if soft_caps is not None else np.full(cost.shape, UNLIMITED, dtype=np.int64)
        _apply_preferences(source, int(supply[index]), column_of, cost[index], soft_caps[index])
    if soft_caps is not None and (soft_caps >= supply[:, None]).all():
        soft_caps = None
    settled_flows = (
        np.array(
            [
                [_settled_share(service, source, name) * int(units) // FULL_SHARE for name in sinks]
                for source, units in zip(sources, supply, strict=True)
            ]
        )
        if service.ledger.settled is not msgspec.UNSET
        else None
    )
    evenly = STRATEGIES[service.spec.routing.strategy].fill is Fill.EVEN_WITHIN_TIER
    widths, units = cost_steps(list(sinks.values()), scale, stretch, evenly=evenly)
    return FlowInstance(
        supply=supply,
        cost=cost,
        widths=widths,
        units=units,
        unserved=UNSERVED,
        easy=soft_caps,
        beyond=OVER_CAP_COST,
        kept=settled_flows,
        sticks=SETTLED_DISCOUNT,
    )


def _supply(ask: SourceDemand, scale: float) -> int:
    """Return a source's demand in solver units.

    A gateway without callers of its own still forwards public requests. It needs one unit per percent, or a
    ramp's or a shift's share of its route would round to nothing.
    """
    is_partial = not ask.question.is_calm and any(member.percent < 100 for member in ask.able)
    return max(TOTAL if is_partial else 1, round(ask.demand * scale))


def _settled_share(service: ServiceInputs, ask: SourceDemand, name: str) -> int:
    return max(0, min(FULL_SHARE, settled_shares(service, str(ask.question.source)).get(name, 0)))


def _is_distance_only(ask: SourceDemand) -> bool:
    """Return whether distance costs alone describe this source's preferences."""
    request = ask.question
    if not STRATEGIES[request.routing.strategy].fast_path or request.overridden:
        return False
    return request.is_calm or all(candidate.percent >= 100 for candidate in ask.able)


def _apply_preferences(
    ask: SourceDemand, supply: int, column_of: Mapping[str, int], cost: Matrix, easy: Matrix
) -> None:
    """Fill in one source's row: the strategy's costs, and the caps from ramps, drains and weights."""
    request = ask.question
    rules = STRATEGIES[request.routing.strategy]
    if rules.uses_weights and any(candidate.weight > 0 for candidate in ask.able):
        for name, share in by_weight(ask.able).items():
            easy[column_of[name]] = -(-supply * share // 100)
        return
    for position, candidate in enumerate(ask.able):
        index = column_of[candidate.cluster]
        if rules.priority is not None:
            cost[index] = rules.priority(request, candidate, position) * PRIORITY_COST
        if (percent := _cap_percent(ask, candidate)) < 100:
            easy[index] = supply * percent // 100


def _cap_percent(source: SourceDemand, member: CandidateCluster) -> int:
    """Return the largest share that a ramp, a drain or a weight override leaves a cluster."""
    if member.cluster in source.question.overridden:
        return member.percent * min(100, member.weight) // 100
    return member.percent
