# SPDX-License-Identifier: Apache-2.0
"""The change budget: limits how much of a service's traffic one plan change may move.

The ledger holds the service's settled shares, in hundredths of a percent. Failures, overload, ramps, drains
and overrides move traffic immediately. Any other change waits until the budget's period has passed since the
last step. It is then applied in full if it fits the budget, and otherwise as a partial step, which is
recorded before it takes effect.

A cluster keeps its settled share in the ledger while an outage, a drain, a ramp or a gray failure shift
limits it. It therefore returns to that share without the budget's delay, and to no more than that share.
"""

import math
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass

import msgspec

from gtm.model.ids import PlanTime
from gtm.model.ledger import BudgetedShares
from gtm.model.plan import Exclusion, Fallback, Route, Target
from gtm.model.reason import Because, Reason
from gtm.routing.eligibility import RAMP_AFTER_REASONS
from gtm.routing.inputs.service import ServiceInputs
from gtm.routing.shares.rounding import apportion, largest_remainder
from gtm.routing.shares.waterfall import plain_fallback

FULL_SHARE = 10_000
BasisPointsByCluster = dict[str, int]
_PACED_REASONS = frozenset({Reason.RAMPING, Reason.DRAINING, Reason.IMPAIRED, Reason.COMPARING})
_FULL_REASONS = frozenset({Reason.AT_LIMIT, Reason.AT_CEILING, Reason.OVERLOADED})
BUDGET_EXEMPT_REASONS = (
    _PACED_REASONS | _FULL_REASONS | {Reason.WEIGHT_OVERRIDE, Reason.FORCED_UP, Reason.ZERO_WEIGHT}
)
"""Shares with these reasons bypass the budget: other rules pace them, or they are urgent."""


@dataclass(frozen=True, slots=True, kw_only=True)
class BudgetedRoutes:
    """Routes within the budget. `shares_to_record` holds the shares to record, if any."""

    routes: tuple[Route, ...]
    shares_to_record: BudgetedShares | msgspec.UnsetType | None = None
    next_step_at: PlanTime | None = None


@dataclass(slots=True, kw_only=True)
class _RouteShares:
    """One route's shares: the settled ones that may stay, the desired ones, and the amount to move."""

    current: BasisPointsByCluster
    desired: BasisPointsByCluster
    basis_points_to_move: int
    reserved: BasisPointsByCluster
    """The settled shares of the clusters that an outage, a drain, a ramp or a shift limits."""


def apply_change_budget(
    service: ServiceInputs, routes: tuple[Route, ...], rps_by_source_row: Mapping[int, float]
) -> BudgetedRoutes:
    """Return the routes that may be published now.

    `rps_by_source_row` (requests/s by row) weights each route.
    """
    budget = service.spec.routing.change_budget
    settled = service.ledger.settled
    if budget is None:
        return BudgetedRoutes(
            routes=routes, shares_to_record=None if settled is msgspec.UNSET else msgspec.UNSET
        )
    desired_shares = {
        str(route.source): _desired_shares(route) for route in routes if _has_healthy_target(route)
    }
    if isinstance(settled, msgspec.UnsetType):
        # A site that fails its first check returns without a ramp, and would have no share to return to.
        destinations = service.destinations_by_cluster.values()
        awaits_checks = any(cluster.is_provisional and not cluster.healthy for cluster in destinations)
        return BudgetedRoutes(
            routes=routes,
            shares_to_record=BudgetedShares(at=service.now, shares=desired_shares)
            if desired_shares and not awaits_checks
            else None,
        )
    settled_by_source = {
        str(route.source): settled.shares[str(route.source)]
        for route in routes
        if str(route.source) in settled.shares
    }
    # Such a cluster may have left some routes altogether, and those do not give the reason.
    full = _clusters_with_reason(routes, _FULL_REASONS)
    paced = _clusters_with_reason(routes, _PACED_REASONS)
    paced.update(name for name, record in (service.ledger.impaired or {}).items() if record.percent < 100)
    shares_per_route = [
        _route_shares(service, route, settled_by_source.get(str(route.source)), full, paced)
        for route in routes
    ]
    moved_fraction = _moved_fraction(shares_per_route, rps_by_source_row)
    max_fraction = budget.most
    fraction = 1.0 if moved_fraction <= max_fraction else max_fraction / moved_fraction
    next_shares = {
        str(route.source): _with_reserved(_step_towards(row, fraction), row.reserved)
        for route, row in zip(routes, shares_per_route, strict=True)
        if row is not None
    }
    due_at = settled.at + budget.every
    must_wait = settled.at <= service.now < due_at
    published = (
        routes
        if fraction >= 1 and not must_wait
        else tuple(map(_route_at_current_shares, routes, shares_per_route, strict=False))
    )
    if settled_by_source | next_shares == settled.shares:
        return BudgetedRoutes(routes=published)
    if must_wait or not math.isfinite(service.now):
        return BudgetedRoutes(routes=published, next_step_at=due_at)
    return BudgetedRoutes(
        routes=published,
        shares_to_record=BudgetedShares(at=service.now, shares=settled_by_source | next_shares),
    )


def recorded_budget_shares(service: ServiceInputs, source_key: str) -> Mapping[str, int]:
    """Return a source's settled shares, which may be empty."""
    settled = service.ledger.settled
    return {} if isinstance(settled, msgspec.UnsetType) else settled.shares.get(source_key, {})


def _clusters_with_reason(routes: Sequence[Route], reasons: Collection[Reason]) -> set[str]:
    return {
        target.cluster for route in routes for target in route.targets if target.because.reason in reasons
    }


def _absent_clusters(service: ServiceInputs, route: Route) -> set[str]:
    """Return the clusters that a failure or a drain has taken out, whether or not that is recorded yet."""
    reasons = RAMP_AFTER_REASONS | {Reason.DRAINED}
    entries: list[Exclusion | Fallback] = [*route.excluded, *route.fallbacks]
    absent = {entry.cluster for entry in entries if entry.because.reason in reasons}
    return absent.union(path.partition("/")[0] for path in service.ledger.out)


def _with_reserved(shares: BasisPointsByCluster, reserved: BasisPointsByCluster) -> BasisPointsByCluster:
    return shares | {name: max(share, shares.get(name, 0)) for name, share in reserved.items()}


def _has_healthy_target(route: Route) -> bool:
    return bool(route.targets) and route.outcome is None


def _desired_shares(route: Route) -> BasisPointsByCluster:
    return {target.cluster: target.weight * (FULL_SHARE // 100) for target in route.targets}


def _route_shares(
    service: ServiceInputs,
    route: Route,
    recorded_basis_points: Mapping[str, int] | None,
    full_clusters: set[str],
    paced_clusters: set[str],
) -> _RouteShares | None:
    """Return a route's current and desired shares, or None if it has no healthy target."""
    if not _has_healthy_target(route):
        return None
    desired = _desired_shares(route)
    if recorded_basis_points is None:
        return _RouteShares(current=desired, desired=desired, basis_points_to_move=0, reserved={})
    exempt = _clusters_with_reason([route], BUDGET_EXEMPT_REASONS - _PACED_REASONS)
    usable = desired.keys() | {
        fallback.cluster for fallback in route.fallbacks if fallback.because.reason is Reason.FALLBACK
    }
    current: BasisPointsByCluster = {}
    for name in sorted(usable & (recorded_basis_points.keys() | exempt)):
        share = max(0, min(FULL_SHARE, recorded_basis_points.get(name, 0)))
        goal = desired.get(name, 0)
        counts = service.counts_by_cluster.get(name)
        has_unhealthy = counts is not None and counts.healthy < counts.total
        if name in exempt:
            current[name] = goal
        elif has_unhealthy or name in full_clusters or name in paced_clusters:
            current[name] = min(share, goal)
        else:
            current[name] = share
    current = _normalize_shares({name: share for name, share in current.items() if share > 0}, desired)
    amount_to_move = sum(max(0, share - current.get(name, 0)) for name, share in desired.items())
    limited = paced_clusters | (_absent_clusters(service, route) - usable)
    reserved = {
        name: min(FULL_SHARE, share)
        for name, share in recorded_basis_points.items()
        if name in limited and share > 0
    }
    return _RouteShares(
        current=current, desired=desired, basis_points_to_move=amount_to_move, reserved=reserved
    )


def _normalize_shares(current: BasisPointsByCluster, desired: BasisPointsByCluster) -> BasisPointsByCluster:
    """Make shares sum to `FULL_SHARE`: move each cluster towards its desired share as far as needed."""
    shortfall = FULL_SHARE - sum(current.values())
    if shortfall > 0:
        deficits = {name: max(0, share - current.get(name, 0)) for name, share in desired.items()}
        gains = _divide_by_remainder(deficits if any(deficits.values()) else desired, shortfall)
        return {name: current.get(name, 0) + gains.get(name, 0) for name in current.keys() | gains.keys()}
    surpluses = {name: max(0, share - desired.get(name, 0)) for name, share in current.items()}
    losses = _divide_by_remainder(surpluses, -shortfall)
    return {name: rest for name, share in current.items() if (rest := share - losses.get(name, 0)) > 0}


def _step_towards(route_shares: _RouteShares, change_fraction: float) -> BasisPointsByCluster:
    """Return the shares after this fraction of the change."""
    if change_fraction >= 1:
        return route_shares.desired
    next_shares = dict(route_shares.current)
    moved = 0
    for name, share in sorted(route_shares.current.items()):
        released = math.ceil(max(0, share - route_shares.desired.get(name, 0)) * change_fraction)
        next_shares[name] = share - released
        moved += released
    deficits = {
        name: max(0, share - route_shares.current.get(name, 0))
        for name, share in route_shares.desired.items()
    }
    for name, gain in _divide_by_remainder(deficits, moved).items():
        next_shares[name] = next_shares.get(name, 0) + gain
    return {name: share for name, share in sorted(next_shares.items()) if share > 0}


def _divide_by_remainder(proportions: Mapping[str, int], total_weight: int) -> BasisPointsByCluster:
    return {name: share for name, share in largest_remainder(proportions, total_weight).items() if share > 0}


def _moved_fraction(
    shares_per_route: Sequence[_RouteShares | None], rps_by_source_row: Mapping[int, float]
) -> float:
    """Return the fraction of traffic that the full change would move, weighted by demand if known."""
    weights = [
        rps_by_source_row.get(index, 0.0) if rps_by_source_row else 1.0
        for index in range(len(shares_per_route))
    ]
    if not any(weights):
        weights = [1.0] * len(shares_per_route)
    total_moved = sum(
        weight * row.basis_points_to_move
        for weight, row in zip(weights, shares_per_route, strict=True)
        if row is not None
    )
    return total_moved / FULL_SHARE / sum(weights)


def _route_at_current_shares(route: Route, route_shares: _RouteShares | None) -> Route:
    """Return the route at its current shares. Shares that are still moving get the reason `stepped`."""
    if route_shares is None or not route_shares.basis_points_to_move:
        return route
    shares = apportion(route_shares.current)
    reasons = {target.cluster: target.because for target in route.targets}
    goals = route.weights
    targets = []
    for name, weight in sorted(shares.items(), key=lambda item: (-item[1], item[0])):
        values = {"cluster": name, "now": str(weight), "goal": str(goals.get(name, 0))}
        is_moving = weight != goals.get(name, 0)
        because = Because(Reason.STEPPED, values) if is_moving else reasons[name]
        targets.append(Target(cluster=name, weight=weight, because=because))
    waiting = [target.cluster for target in route.targets if target.cluster not in shares]
    others = [plain_fallback(name, position) for position, name in enumerate(waiting, start=1)]
    for fallback in route.fallbacks:
        if fallback.cluster not in shares:
            position = len(others) + 1
            is_plain = fallback.because.reason is Reason.FALLBACK
            others.append(plain_fallback(fallback.cluster, position) if is_plain else fallback)
    return Route(
        source=route.source, targets=tuple(targets), fallbacks=tuple(others), excluded=route.excluded
    )
