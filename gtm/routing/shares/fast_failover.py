# SPDX-License-Identifier: Apache-2.0
"""Fast failover: removes failed clusters from existing routes without running the optimizer.

A removed cluster's share goes to the route's other targets in proportion. If none remain, the waterfall
builds the route. Recovered clusters are not added. The full plan replaces this result shortly afterwards.
"""

from collections.abc import Callable, Mapping, Sequence
from operator import attrgetter

from gtm.health.rotation_status import AccessPath
from gtm.model.plan import Fallback, Route, Target
from gtm.model.reason import Because, Reason
from gtm.policy.costs.distance import TrafficSource
from gtm.routing.eligibility import CandidateClusters, FallbackTier, RoutingCandidate, build_candidate
from gtm.routing.inputs.service import ServiceInputs
from gtm.routing.shares.rounding import apportion
from gtm.routing.shares.waterfall import exclusion_of

OutOfRotationByCluster = Mapping[str, RoutingCandidate]
"""Clusters that are out of rotation, by name."""


def remove_failed_clusters(
    service: ServiceInputs,
    candidates: CandidateClusters,
    traffic_sources: Sequence[TrafficSource],
    unreachable_by_caller_cluster: Mapping[str, tuple[str, ...]],
    routes: Sequence[Route],
    waterfall_routes: Callable[[Sequence[int]], Mapping[int, Route]],
) -> tuple[Route, ...] | None:
    """Return the routes without failed clusters, or None if a full plan is needed.

    `waterfall_routes` builds the waterfall routes for the given rows.
    """
    if service.ledger.declined or [route.source for route in routes] != [
        origin.source for origin in traffic_sources
    ]:
        return None
    out_by_access = {
        access: {
            name: candidate
            for name in service.cluster_names
            if (candidate := candidates[name, access]).rank is not FallbackTier.ABLE
        }
        for access in AccessPath
    }
    new_routes: list[Route] = []
    rows_without_targets: list[int] = []
    for row, (origin, route) in enumerate(zip(traffic_sources, routes, strict=True)):
        caller = origin.caller_cluster
        removed: OutOfRotationByCluster = out_by_access[
            AccessPath.PUBLIC if caller is None else AccessPath.INGRESS
        ]
        if caller is not None and (caller in removed or caller in out_by_access[AccessPath.LOCAL]):
            removed = {name: candidate for name, candidate in removed.items() if name != caller}
            if caller in out_by_access[AccessPath.LOCAL]:
                removed = {**removed, caller: out_by_access[AccessPath.LOCAL][caller]}
        for name in unreachable_by_caller_cluster.get(caller or "", ()):
            if (name, AccessPath.INGRESS) in candidates:
                removed = {**removed, name: build_candidate(service, name, AccessPath.INGRESS, caller)}
        if not removed:
            new_routes.append(route)
            continue
        remaining_targets = [target for target in route.targets if target.cluster not in removed]
        new_routes.append(
            _without_clusters(route, removed, remaining_targets) if remaining_targets else route
        )
        if not remaining_targets:
            rows_without_targets.append(row)
    if rows_without_targets:
        for row, route in waterfall_routes(rows_without_targets).items():
            new_routes[row] = route
    return tuple(new_routes)


def _without_clusters(
    route: Route, removed_clusters: OutOfRotationByCluster, remaining_targets: Sequence[Target]
) -> Route:
    """Remove clusters from a route. Those that are drained or awaiting failback become its last fallbacks."""
    targets = route.targets
    if len(remaining_targets) < len(targets):
        shares = apportion({target.cluster: target.weight for target in remaining_targets})
        targets = tuple(
            [
                Target(cluster=target.cluster, weight=shares[target.cluster], because=target.because)
                for target in remaining_targets
            ]
        )
    fallbacks = _remaining_fallbacks(route.fallbacks, removed_clusters)
    if targets is route.targets and fallbacks is route.fallbacks:
        return route
    already_excluded = {exclusion.cluster for exclusion in route.excluded} if route.excluded else ()
    newly_removed = [
        candidate for candidate in removed_clusters.values() if candidate.cluster not in already_excluded
    ]
    exclusions = [
        exclusion_of(candidate) for candidate in newly_removed if candidate.rank is FallbackTier.NONE
    ]
    standby = [candidate for candidate in newly_removed if candidate.rank is not FallbackTier.NONE]
    if standby:
        standby.sort(key=lambda candidate: (candidate.rank, candidate.cluster))
        fallbacks += tuple(
            [
                Fallback(cluster=candidate.cluster, because=_fallback_reason(candidate))
                for candidate in standby
            ]
        )
    excluded = (*route.excluded, *exclusions)
    return Route(
        source=route.source,
        targets=targets,
        fallbacks=fallbacks,
        excluded=excluded if len(excluded) < 2 else tuple(sorted(excluded, key=_by_name)),
        outcome=route.outcome,
    )


_by_name = attrgetter("cluster")


def _remaining_fallbacks(
    fallbacks: tuple[Fallback, ...], removed_clusters: OutOfRotationByCluster
) -> tuple[Fallback, ...]:
    """Remove clusters from the fallbacks. The others keep their rank numbers until the full plan."""
    remaining = [fallback for fallback in fallbacks if fallback.cluster not in removed_clusters]
    return tuple(remaining) if len(remaining) < len(fallbacks) else fallbacks


def _fallback_reason(candidate: RoutingCandidate) -> Because:
    return candidate.because or Because(Reason.FALLBACK, {"cluster": candidate.cluster, "rank": "0"})
