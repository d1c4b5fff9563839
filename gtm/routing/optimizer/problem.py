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

from gtm.model.document import CapacityPart
from gtm.model.plan import Route, SourceKind, Target
from gtm.model.reason import Because, Reason
from gtm.routing.arrays import BoolArray, np
from gtm.routing.eligibility import CandidateCluster, FallbackRank
from gtm.routing.flow_instance import UNLIMITED, FlowInstance
from gtm.routing.inputs.cost_matrix import COST_PER_MS, Matrix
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
SETTLED_DISCOUNT = 3 * COST_PER_MS
"""The discount for keeping settled shares. It is less than the smallest gap between two latency rings."""
Mask = BoolArray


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
    sources: Sequence[SourceDemand] | UniformSources
    clusters: tuple[str, ...]
    cluster_limits: Mapping[str, LoadLimits]
    units_per_request: float
    """Solver units for one request per second."""
    limit_factor: float
    """The factor by which all limits are scaled to fit the demand."""
    is_local: Mask
    """Entry `[i, j]` is true if source i is cluster j."""
    instance: FlowInstance


@dataclass(frozen=True, slots=True, kw_only=True)
class ConstrainedFlows:
    """Flows that respect shared ceilings.

    `binding_ceiling_by_cluster` describes the binding ceiling of each cluster.
    """

    flows: Matrix
    binding_ceiling_by_cluster: Mapping[str, str]


def build_flow_problem(
    service: ServiceInputs,
    capacity: CapacityPart,
    rates_per_endpoint: Mapping[str, float],
    sources: Sequence[SourceDemand],
    costs: Matrix,
) -> FlowProblem | None:
    """Build the problem for these sources. Returns None if there is no demand or no cluster can serve.

    `rates_per_endpoint` holds requests/s per healthy endpoint, by cluster. `costs` has a row per source and a
    column per cluster of the service.
    """
    cluster_limits = _limits_by_cluster(service, capacity, rates_per_endpoint, sources)
    total = sum([source.demand for source in sources])
    if total <= 0 or not cluster_limits:
        return None
    units_per_request = UNITS / total
    evenly = STRATEGIES[service.spec.routing.strategy].fill is Fill.EVEN
    limit_factor = limit_scale_factor(total, list(cluster_limits.values()), equalize_utilization=evenly)
    columns = [index for index, name in enumerate(service.cluster_names) if name in cluster_limits]
    service_costs = costs[np.ix_([source.row for source in sources], columns)]
    return FlowProblem(
        capacity=capacity,
        sources=sources,
        clusters=tuple(cluster_limits),
        cluster_limits=cluster_limits,
        units_per_request=units_per_request,
        limit_factor=limit_factor,
        is_local=_local_mask([source.question.caller for source in sources], tuple(cluster_limits)),
        instance=_instance(service, sources, service_costs, cluster_limits, units_per_request, limit_factor),
    )


def build_uniform_flow_problem(
    service: ServiceInputs,
    capacity: CapacityPart,
    rates_per_endpoint: Mapping[str, float],
    sources: UniformSources,
) -> FlowProblem | None:
    """Build the same problem as `build_flow_problem`, faster, for sources that all see the same clusters."""
    total = sum(sources.demand_rps)
    if total <= 0:
        return None
    cluster_limits = {
        name: load_limits_of(service, capacity, rates_per_endpoint[name], name, 100)
        for name in sources.clusters
    }
    units_per_request = UNITS / total
    limit_factor = limit_scale_factor(total, list(cluster_limits.values()), equalize_utilization=False)
    widths, units = cost_steps(
        list(cluster_limits.values()), units_per_request, limit_factor, equalize_utilization=False
    )
    return FlowProblem(
        capacity=capacity,
        sources=sources,
        clusters=sources.clusters,
        cluster_limits=cluster_limits,
        units_per_request=units_per_request,
        limit_factor=limit_factor,
        is_local=_local_mask([origin.cluster for origin in sources.origins], sources.clusters),
        instance=FlowInstance(
            supply=np.maximum(1, np.rint(np.array(sources.demand_rps) * units_per_request).astype(np.int64)),
            cost=sources.costs,
            step_widths=widths,
            step_costs=units,
            unserved_cost=UNSERVED,
            over_cap_cost=OVER_CAP_COST,
            settled_discount=SETTLED_DISCOUNT,
        ),
    )


def _local_mask(source_clusters: Sequence[str | None], clusters: tuple[str, ...]) -> Mask:
    column_of = {name: index for index, name in enumerate(clusters)}
    is_local = np.zeros((len(source_clusters), len(clusters)), dtype=bool)
    pairs = [
        (index, column_of[caller]) for index, caller in enumerate(source_clusters) if caller in column_of
    ]
    if pairs:
        is_local[tuple(np.array(pairs).T)] = True
    return is_local


def optimize_routes(
    problem: FlowProblem, constrained_flows: ConstrainedFlows | None = None
) -> dict[int, Route]:
    """Return routes by row, omitting sources that no cluster may serve.

    `constrained_flows` holds solved flows.
    """
    flows = constrained_flows.flows if constrained_flows is not None else solve_flow(problem.instance)
    binding_limits = _find_binding_limits(
        problem, flows, constrained_flows.binding_ceiling_by_cluster if constrained_flows is not None else {}
    )
    if isinstance(problem.sources, UniformSources):
        return problem.sources.routes(flows, binding_limits)
    flows = _pool_equal_sources(problem.sources, problem.instance.cost, flows)
    amounts: list[dict[str, int]] = [{} for _ in problem.sources]
    rows, columns = np.nonzero(flows)
    units = flows[rows, columns].tolist()
    for row, column, unit in zip(rows.tolist(), columns.tolist(), units, strict=True):
        amounts[row][problem.clusters[column]] = unit
    return {
        source.row: _route(source, source_amounts, binding_limits)
        for source, source_amounts in zip(problem.sources, amounts, strict=True)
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
    problem: FlowProblem, flows: Matrix, binding_ceiling_by_cluster: Mapping[str, str]
) -> dict[str, Because]:
    """Return the binding limit of each cluster that has one."""
    binding_limits: dict[str, Because] = {}
    for name, load in zip(
        problem.clusters, (flows.sum(axis=0) / problem.units_per_request).tolist(), strict=True
    ):
        limits = problem.cluster_limits[name]
        is_over = load > limits.soft_limit_rps * 1.001
        if is_over or load * (1 + 1e-4) >= limits.soft_limit_rps * max(1.0, problem.limit_factor):
            binding_limits[name] = _limit_reason(limits, name, load, is_over)
        elif name in binding_ceiling_by_cluster:
            binding_limits[name] = Because(
                Reason.AT_CEILING, {"cluster": name, "limit": binding_ceiling_by_cluster[name]}
            )
    return binding_limits


def _route(
    source: SourceDemand, units_by_cluster: Mapping[str, int], binding_limits: Mapping[str, Because]
) -> Route:
    request = source.question
    routing, chain = request.routing, request.chain
    if chain is not None and len(units_by_cluster) == 1 and allows_fast_path(routing):
        first = request.members[0].cluster
        if first in units_by_cluster and first not in binding_limits:
            route = nearest_route(request.source, request.caller, request.members, chain, all_eligible=True)
            if route is not None:
                return route
        if first in units_by_cluster and first in binding_limits:
            target = Target(cluster=first, weight=TOTAL, because=binding_limits[first])
            return Route(source=request.source, targets=(target,), fallbacks=chain)
    explainer = _ShareExplainer(source=source, binding_limits=binding_limits)
    return route_of(request, by_order(request), shares_of(units_by_cluster), explainer.because)


def _limit_reason(limits: LoadLimits, cluster_name: str, load_rps: float, is_overloaded: bool) -> Because:
    if is_overloaded:
        percent = 10 * round(load_rps / max(limits.soft_limit_rps, 1e-9) * 10)
        return Because(Reason.OVERLOADED, {"cluster": cluster_name, "percent": str(min(percent, 10**6))})
    return Because(Reason.AT_LIMIT, {"cluster": cluster_name, "limit": f"{limits.soft_limit_rps:.0f}"})


@dataclass(frozen=True, slots=True, kw_only=True)
class _ShareExplainer:
    """Explains one source's shares. A binding limit takes precedence over distance."""

    source: SourceDemand
    binding_limits: Mapping[str, Because]

    def because(self, candidate: CandidateCluster) -> Because:
        if candidate.because is not None:
            return candidate.because
        return self.binding_limits.get(candidate.cluster) or share_reason(
            self.source.question, candidate, self.source.able[0].cluster
        )


def source_demand_of(request: RouteRequest, cost_matrix_row: int, demand_rps: float) -> SourceDemand | None:
    """Return a source's input to the optimizer, or None if it is in panic or has no cluster in rotation."""
    if request.panics:
        return None
    usable: Sequence[CandidateCluster] = request.members
    rules = STRATEGIES[request.routing.strategy]
    if not request.is_calm or rules.uses_order or rules.uses_weights:
        if rules.uses_order:
            usable = by_order(request)
        usable = [candidate for candidate in usable if candidate.rank is FallbackRank.ABLE]
        if rules.uses_weights:
            usable = [candidate for candidate in usable if candidate.weight > 0] or usable
        elif request.overridden:
            usable = [
                candidate
                for candidate in usable
                if candidate.weight > 0 or candidate.cluster not in request.overridden
            ] or usable
    return (
        SourceDemand(question=request, row=cost_matrix_row, able=tuple(usable), demand=demand_rps)
        if usable
        else None
    )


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
    cluster_limits: Mapping[str, LoadLimits],
    units_per_request: float,
    limit_factor: float,
) -> FlowInstance:
    column_of = {name: index for index, name in enumerate(cluster_limits)}
    supply = np.array([_supply(source, units_per_request) for source in sources], dtype=np.int64)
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
                [_settled_share(service, source, name) * int(units) // FULL_SHARE for name in cluster_limits]
                for source, units in zip(sources, supply, strict=True)
            ]
        )
        if service.ledger.settled is not msgspec.UNSET
        else None
    )
    evenly = STRATEGIES[service.spec.routing.strategy].fill is Fill.EVEN_WITHIN_TIER
    widths, units = cost_steps(
        list(cluster_limits.values()), units_per_request, limit_factor, equalize_utilization=evenly
    )
    return FlowInstance(
        supply=supply,
        cost=cost,
        step_widths=widths,
        step_costs=units,
        unserved_cost=UNSERVED,
        soft_caps=soft_caps,
        over_cap_cost=OVER_CAP_COST,
        settled_flows=settled_flows,
        settled_discount=SETTLED_DISCOUNT,
    )


def _supply(source: SourceDemand, units_per_request: float) -> int:
    """Return a source's demand in solver units.

    A gateway without callers of its own still forwards public requests. It needs one unit per percent, or a
    ramp's or a shift's share of its route would round to nothing.
    """
    is_partial = not source.question.is_calm and any(member.percent < 100 for member in source.able)
    return max(TOTAL if is_partial else 1, round(source.demand * units_per_request))


def _settled_share(service: ServiceInputs, source: SourceDemand, cluster_name: str) -> int:
    return max(0, min(FULL_SHARE, settled_shares(service, str(source.question.source)).get(cluster_name, 0)))


def _is_distance_only(source: SourceDemand) -> bool:
    """Return whether distance costs alone describe this source's preferences."""
    request = source.question
    if not STRATEGIES[request.routing.strategy].allows_fast_path or request.overridden:
        return False
    return request.is_calm or all(candidate.percent >= 100 for candidate in source.able)


def _apply_preferences(
    source: SourceDemand, supply: int, column_of: Mapping[str, int], cost: Matrix, soft_caps: Matrix
) -> None:
    """Fill in one source's row: the strategy's costs, and the caps from ramps, drains and weights."""
    request = source.question
    rules = STRATEGIES[request.routing.strategy]
    if rules.uses_weights and any(candidate.weight > 0 for candidate in source.able):
        for name, share in by_weight(source.able).items():
            soft_caps[column_of[name]] = -(-supply * share // 100)
        return
    for position, candidate in enumerate(source.able):
        index = column_of[candidate.cluster]
        if rules.priority is not None:
            cost[index] = rules.priority(request, candidate, position) * PRIORITY_COST
        if (percent := _cap_percent(source, candidate)) < 100:
            soft_caps[index] = supply * percent // 100


def _cap_percent(source: SourceDemand, member: CandidateCluster) -> int:
    """Return the largest share that a ramp, a drain or a weight override leaves a cluster."""
    if member.cluster in source.question.overridden:
        return member.percent * min(100, member.weight) // 100
    return member.percent
