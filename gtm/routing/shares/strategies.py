# SPDX-License-Identifier: Apache-2.0
"""The table of routing strategies. The planner looks up all strategy-specific behaviour here.

To add a strategy, add a member to `Strategy` and a row to `_rules_for`. mypy fails until the row exists.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from enum import Enum, auto
from functools import partial
from typing import assert_never

from msgspec.structs import replace

from gtm.health.fleet import ClusterView
from gtm.model.document.global_service import Routing, Strategy
from gtm.model.plan import Route
from gtm.model.reason import Because, Reason
from gtm.routing.eligibility import CandidateCluster, FallbackRank, RotationPhase
from gtm.routing.inputs.distance import TrafficSource, locality_tier
from gtm.routing.shares import istio_locality
from gtm.routing.shares.istio_locality import TieredMembers
from gtm.routing.shares.rounding import apportion
from gtm.routing.shares.waterfall import (
    RouteRequest,
    apply_weight_overrides,
    by_order,
    by_tier,
    by_weight,
    is_fully_in_or_out,
    panic_candidates,
    reason_for,
    route_all_down,
    route_of,
    waterfall,
)

AssignTiers = Callable[
    [Routing, TrafficSource, tuple[CandidateCluster, ...], Mapping[str, ClusterView], Iterable[str]],
    TieredMembers,
]


class Fill(Enum):
    """How the optimizer loads clusters that are below their limits."""

    CHEAPEST_FIRST = auto()
    EVEN_WITHIN_TIER = auto()
    EVEN = auto()


@dataclass(frozen=True, slots=True, kw_only=True)
class StrategyRules:
    """One row of the strategy table."""

    split: Callable[[RouteRequest, Sequence[CandidateCluster], Sequence[CandidateCluster]], Route]
    """Builds a route when capacity is unknown, from all members in fallback order and those in rotation."""
    priority: Callable[[RouteRequest, CandidateCluster, int], int] | None
    """The optimizer's priority for a member at a position, 0 first. None means that cost is by distance."""
    reason: Callable[[RouteRequest, CandidateCluster, str], Because]
    """Explains a member's share, given the name of the first-choice cluster."""
    assign_tiers: AssignTiers | None = None
    """Assigns members to locality tiers for one source. None puts all members in one tier."""
    fill: Fill = Fill.CHEAPEST_FIRST
    uses_order: bool = False
    """Whether the optimizer ranks members by `routing.order`."""
    uses_weights: bool = False
    """Whether the optimizer divides demand by weight."""
    allows_fast_path: bool = False
    """Whether the shortcuts that send all traffic to the nearest healthy cluster give the right result."""


def _rules_for(strategy: Strategy) -> StrategyRules:
    match strategy:
        case Strategy.NEAREST:
            return StrategyRules(
                split=_split_by_cost, priority=None, reason=_nearest_reason, allows_fast_path=True
            )
        case Strategy.FAILOVER:
            return StrategyRules(
                split=_split_in_order, priority=_position, reason=_order_reason, uses_order=True
            )
        case Strategy.WEIGHTED:
            return StrategyRules(
                split=_split_by_weight, priority=None, reason=_weight_reason, uses_weights=True
            )
        case Strategy.SPRAY:
            return StrategyRules(split=_split_by_tier, priority=_tier, reason=_tier_reason, fill=Fill.EVEN)
        case Strategy.ZONE:
            return StrategyRules(
                split=_split_by_tier,
                priority=_tier,
                reason=_tier_reason,
                assign_tiers=_zone_tiers,
                fill=Fill.EVEN_WITHIN_TIER,
            )
        case Strategy.ISTIO_LOCALITY:
            return StrategyRules(
                split=_split_like_istio,
                priority=_tier,
                reason=_tier_reason,
                assign_tiers=istio_locality.apply_istio_locality,
                fill=Fill.EVEN_WITHIN_TIER,
            )
        case _:
            assert_never(strategy)


def route_source(request: RouteRequest) -> Route:
    """Return one source's route. Its weights sum to 100, or it has no targets and `outcome` says why."""
    ordered = by_order(request)
    in_rotation = [candidate for candidate in ordered if candidate.rank is FallbackRank.ABLE]
    rules = STRATEGIES[request.routing.strategy]
    keeps_split = not in_rotation and (rules.uses_order or rules.uses_weights or request.has_targets)
    if request.panics:
        chosen = panic_candidates(request.members)
        if keeps_split:
            shares = _shares_if_healthy(
                request, [candidate for candidate in chosen if candidate.served_last] or chosen
            )
        else:
            shares = apportion({candidate.cluster: candidate.nominal for candidate in chosen})
        return route_of(
            request, ordered, shares, lambda candidate: Because(Reason.PANIC), Because(Reason.PANIC)
        )
    if in_rotation:
        return rules.split(request, ordered, in_rotation)
    drained = [
        candidate
        for candidate in ordered
        if candidate.phase is RotationPhase.DRAINED and candidate.healthy + candidate.degraded > 0
    ]
    if drained:
        return route_of(
            request, ordered, waterfall(drained), lambda candidate: reason_for(Reason.LAST_RESORT, candidate)
        )
    return route_all_down(request, ordered, partial(_shares_if_healthy, request) if keeps_split else None)


def _shares_if_healthy(request: RouteRequest, members: Sequence[CandidateCluster]) -> dict[str, int]:
    """Return the strategy's shares if these members, in cost order, were healthy and had no others."""
    healthy = tuple(
        replace(
            member,
            rank=FallbackRank.ABLE,
            percent=member.drain_percent or 100,
            healthy=100,
            degraded=0,
            fit=member.nominal,
        )
        for member in members
    )
    healthy_request = replace(request, members=healthy)
    ordered = by_order(healthy_request)
    return STRATEGIES[request.routing.strategy].split(healthy_request, ordered, ordered).weights


def share_reason(request: RouteRequest, candidate: CandidateCluster, first_choice: str) -> Because:
    """Return the reason for a cluster's share when no limit binds.

    `first_choice` is the first-choice cluster.
    """
    because = candidate.because or request.overridden.get(candidate.cluster)
    return because or STRATEGIES[request.routing.strategy].reason(request, candidate, first_choice)


def allows_fast_path(routing: Routing) -> bool:
    """Return whether distance alone decides the order of both targets and fallbacks."""
    return STRATEGIES[routing.strategy].allows_fast_path and not routing.order


def can_use_nearest_route(routing: Routing, members: Iterable[CandidateCluster]) -> bool:
    """Return whether the nearest member in rotation takes all traffic and the others follow by distance."""
    return allows_fast_path(routing) and all(map(is_fully_in_or_out, members))


def _split_by_cost(
    request: RouteRequest, ordered: Sequence[CandidateCluster], in_rotation: Sequence[CandidateCluster]
) -> Route:
    if request.routing.order:
        in_rotation = [candidate for candidate in request.members if candidate.rank is FallbackRank.ABLE]
    return _split_in_order(request, ordered, in_rotation)


def _split_in_order(
    request: RouteRequest, ordered: Sequence[CandidateCluster], in_rotation: Sequence[CandidateCluster]
) -> Route:
    shares = waterfall(apply_weight_overrides(request, in_rotation))
    first_choice = in_rotation[0].cluster
    return route_of(
        request, ordered, shares, lambda candidate: share_reason(request, candidate, first_choice)
    )


def _split_by_weight(
    request: RouteRequest, ordered: Sequence[CandidateCluster], in_rotation: Sequence[CandidateCluster]
) -> Route:
    weighted = [candidate for candidate in in_rotation if candidate.weight > 0]
    if weighted:
        return route_of(
            request,
            ordered,
            by_weight(weighted),
            lambda candidate: share_reason(request, candidate, candidate.cluster),
        )
    return route_of(
        request,
        ordered,
        waterfall(in_rotation),
        lambda candidate: candidate.because or reason_for(Reason.ZERO_WEIGHT, candidate),
    )


def _split_by_tier(
    request: RouteRequest,
    ordered: Sequence[CandidateCluster],
    in_rotation: Sequence[CandidateCluster],
    counted_in_tier_size: Sequence[CandidateCluster] = (),
) -> Route:
    shares = by_tier(request, in_rotation, counted_in_tier_size)
    first_choice = (
        min([candidate.cluster for candidate in in_rotation], key=request.tiers.__getitem__)
        if request.tiers
        else ""
    )
    return route_of(
        request, ordered, shares, lambda candidate: share_reason(request, candidate, first_choice)
    )


def _split_like_istio(
    request: RouteRequest, ordered: Sequence[CandidateCluster], in_rotation: Sequence[CandidateCluster]
) -> Route:
    """Split by tier. As in Istio, clusters without healthy endpoints also count towards a tier's size."""
    return _split_by_tier(
        request,
        ordered,
        in_rotation,
        [candidate for candidate in request.members if candidate.standing.addressable],
    )


def _position(request: RouteRequest, candidate: CandidateCluster, position: int) -> int:
    return position


def _tier(request: RouteRequest, candidate: CandidateCluster, position: int) -> int:
    return request.tiers.get(candidate.cluster, 0)


def _nearest_reason(request: RouteRequest, candidate: CandidateCluster, first_choice: str) -> Because:
    if candidate.cluster != first_choice:
        return reason_for(Reason.SPILL, candidate)
    return reason_for(Reason.LOCAL if candidate.cluster == request.caller else Reason.NEAREST, candidate)


def _order_reason(request: RouteRequest, candidate: CandidateCluster, first_choice: str) -> Because:
    return reason_for(Reason.ORDERED if candidate.cluster == first_choice else Reason.SPILL, candidate)


def _weight_reason(request: RouteRequest, candidate: CandidateCluster, first_choice: str) -> Because:
    if candidate.weight > 0:
        return reason_for(Reason.WEIGHTED, candidate, weight=str(candidate.weight))
    return _nearest_reason(request, candidate, first_choice)


def _tier_reason(request: RouteRequest, candidate: CandidateCluster, first_choice: str) -> Because:
    tiers = request.tiers
    in_first_tier = not tiers or tiers.get(candidate.cluster, 0) == tiers.get(first_choice, 0)
    return reason_for(Reason.SPRAYED if in_first_tier else Reason.SPILL, candidate)


def _zone_tiers(
    routing: Routing,
    origin: TrafficSource,
    members: tuple[CandidateCluster, ...],
    cluster_views: Mapping[str, ClusterView],
    weight_overrides: Iterable[str],
) -> TieredMembers:
    return TieredMembers(
        routing,
        members,
        {candidate.cluster: _zone_tier(origin, cluster_views[candidate.cluster]) for candidate in members},
    )


def _zone_tier(origin: TrafficSource, view: ClusterView) -> int:
    """Put the source's zone, itself included, in tier 1. A region's clusters without a zone share one."""
    tier = locality_tier(origin, view)
    return 1 if tier < 2 or (tier == 2 and origin.locality.zone == view.locality.zone) else tier


STRATEGIES: Mapping[Strategy, StrategyRules] = {strategy: _rules_for(strategy) for strategy in Strategy}
TIERED = frozenset(strategy for strategy, rules in STRATEGIES.items() if rules.priority is _tier)
"""Strategies that treat all clusters in a locality tier equally."""
SOURCE_DEPENDENT = frozenset(
    strategy for strategy, rules in STRATEGIES.items() if rules.assign_tiers is not None
)
"""Strategies whose tiers depend on the source, so two sources cannot share a route."""
