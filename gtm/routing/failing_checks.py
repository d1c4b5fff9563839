# SPDX-License-Identifier: Apache-2.0
"""Finds the clusters and addresses that stay in rotation although their health checks fail.

A force-up keeps them there, and so does a failure that too few sites can confirm. The plan treats them as
healthy, so incidents, forecasts and safety checks must look for them.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence

from gtm.health.overrides import resolve_overrides
from gtm.health.target_quorum import (
    ClusterDestinations,
    ServiceVotes,
    service_votes,
    target_voters,
)
from gtm.model.ids import ClusterName, ServiceKey
from gtm.model.override import Action
from gtm.model.plan import Route, RoutingPlan, SourceKind
from gtm.model.route_outcome import RouteOutcome, RouteOutcomeKind
from gtm.model.world import World
from gtm.routing.inputs.service import overrides_by_cluster


def fails_health_checks(world: World, plan: RoutingPlan, service_name: str, cluster: str) -> bool:
    """Return whether all endpoints, all targets or all external gateways of a service fail in a cluster.

    A standby counts too, because a failover would send the traffic to it.
    """
    counts = plan.services[service_name].clusters.get(cluster)
    if counts is None:
        return False
    if counts.total and not (counts.healthy or counts.degraded):
        return True
    votes = service_votes(world, ServiceKey.parse(service_name), target_voters(world))
    if votes is None or not votes.failed_destination_ids:
        return False
    destinations = _destinations(plan, service_name, votes, cluster)
    return bool(destinations.all) and not destinations.healthy


def unconfirmed_failures(plan: RoutingPlan, name: str, votes: ServiceVotes) -> dict[ClusterName, list[str]]:
    """Return, by cluster in rotation, the addresses that DNS returns although they fail without a quorum."""
    if not votes.has_failures:
        return {}
    service, failing = plan.services[name], dict[ClusterName, list[str]]()
    for cluster in sorted({cluster for route in service.client_routes() for cluster in route.in_rotation}):
        answered = service.clusters[cluster].addresses or service.clusters[cluster].cnames
        for destination in _destinations(plan, name, votes, cluster).all:
            address = destination.address_or_cname
            if (not answered or address in answered) and votes.fails_without_quorum(destination):
                failing.setdefault(cluster, []).append(address)
    return failing


def _destinations(plan: RoutingPlan, name: str, votes: ServiceVotes, cluster: str) -> ClusterDestinations:
    public = plan.services[name].clusters[cluster].public_gateways
    return votes.target_destinations().get(cluster) or votes.gateway_destinations(
        gateway for gateway in plan.clusters[cluster].gateways if gateway.name in public
    )


def failing_check_outcomes(world: World, plan: RoutingPlan) -> Iterator[RouteOutcome]:
    """Yield an outcome for each route that sends traffic to a failing cluster as if it were healthy."""
    voters = target_voters(world)
    force_ups = {
        cluster: pairs
        for cluster, pairs in overrides_by_cluster(world).items()
        if any(override.action is Action.FORCE_UP for _, override in pairs)
    }
    for name in sorted(plan.services if force_ups else plan.services.keys() & map(str, world.target_votes)):
        forced = {
            cluster
            for cluster, pairs in force_ups.items()
            if resolve_overrides(pairs, name, world.clock).force_up
            and fails_health_checks(world, plan, name, cluster)
        }
        votes = service_votes(world, ServiceKey.parse(name), voters)
        unconfirmed = unconfirmed_failures(plan, name, votes) if votes else {}
        for route in plan.services[name].routes if forced or unconfirmed else ():
            if not route.outcome and (description := _describe(route, forced, unconfirmed)):
                kind = RouteOutcomeKind.NO_HEALTHY_CLUSTER
                yield RouteOutcome(service=name, source=str(route.source), kind=kind, description=description)


def _describe(
    route: Route, forced: Collection[ClusterName], unconfirmed: Mapping[ClusterName, Sequence[str]]
) -> str:
    for cluster, percent in route.weights.items():
        if cluster in forced:
            return f"{cluster} gets {percent} % because it is forced up, but fails its health checks"
        if cluster in unconfirmed and route.source.kind is SourceKind.CLIENTS:
            return (
                f"DNS returns {unconfirmed[cluster][0]}, because no quorum confirms its failed health check"
            )
    return ""
