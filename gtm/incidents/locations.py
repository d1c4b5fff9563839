# SPDX-License-Identifier: Apache-2.0
"""The incident for services that use `nearest`, but lack the locations to tell which region is nearest."""

from collections.abc import Collection, Iterator
from typing import NamedTuple

from msgspec.structs import replace

from gtm.incidents.wording import abbreviate_names
from gtm.model.geography.cloud_regions import coordinates_of_region
from gtm.model.geography.site_orders import client_orders
from gtm.model.incident import Incident, IncidentSeverity
from gtm.model.plan import Exclusion, Fallback, Route, RoutingPlan, ServicePlan, Source, Target
from gtm.model.world import World
from gtm.routing.explanation.distances import Distances

_COORDINATES = "coordinates: {latitude: LATITUDE, longitude: LONGITUDE}"


class _Tie(NamedTuple):
    """The first of `clusters` wins for lack of a location: now, or once the cluster `lost` has failed."""

    lost: str
    source: Source
    clusters: tuple[str, ...]
    is_by_name: bool
    """Whether its name decides. Otherwise it wins because only it has a location."""


def location_incidents(world: World, plan: RoutingPlan) -> Iterator[Incident]:
    """Yield one incident for all such services. Without a ClientMap, nobody asked to route by region."""
    if (client_map := world.client_map()) is None:
        return
    distances = Distances(world)
    ties_by_candidates: dict[object, list[_Tie]] = {}
    services = []
    for key, resource in world.global_services().items():
        routing, service = resource.spec.routing, plan.services.get(str(key))
        if service is None or not service.hosts or routing.strategy != "nearest" or routing.single_active:
            continue
        if routing.site_orders:
            orders = client_orders(routing, client_map.spec)
            by_distance = (route for route in service.client_routes() if not orders.get(route.source.name))
            service = replace(service, routes=tuple(by_distance))
        # Most services have the same clusters, so their routes are ranked only once.
        is_unique = routing.policy or routing.site_orders
        candidates = str(key) if is_unique else tuple(map(_candidates, service.client_routes()[:1]))
        if candidates not in ties_by_candidates:
            ties_by_candidates[candidates] = list(_ties(distances, service))
        if ties_by_candidates[candidates]:
            services.append(str(key))
    if ties := sorted({tie for ties in ties_by_candidates.values() for tie in ties}, key=_best_example_first):
        yield _incident(world, distances, sorted(services), ties)


def _best_example_first(tie: _Tie) -> tuple[str, bool, _Tie]:
    """Clients that get the site of their own name would not show the problem."""
    return tie.lost, tie.source.name == tie.clusters[0], tie


def _candidates(route: Route) -> tuple[object, ...]:
    entries: tuple[Target | Fallback | Exclusion, ...] = (*route.targets, *route.fallbacks, *route.excluded)
    return tuple((entry.cluster, entry.because.reason) for entry in entries)


def _ties(distances: Distances, service: ServicePlan) -> Iterator[_Tie]:
    """Yield the ties that a missing location causes. Two sites that are equally far need no correction."""
    for route in service.client_routes():
        ranking = distances.ranking(route)
        in_rotation = [name for name in ranking if name in route.in_rotation]
        cases = [("", in_rotation), *((lost, ranking[1:]) for lost in ranking[:1])]
        # A tie for the first place remains a problem while one of the two is out of rotation.
        cases += [("", ranking)]
        for lost, names in cases:
            if not names:
                continue
            if unlocated := distances.not_compared_with(route.source, names[0], names):
                yield _Tie(lost, route.source, (names[0], *unlocated), is_by_name=False)
                break
            if tied := distances.tied_with(route.source, names[0], names):
                clusters = (names[0], *tied)
                positions = [distances.views[name].coordinates for name in clusters]
                if None in (distances.sources[route.source].coordinates, *positions):
                    yield _Tie(lost, route.source, clusters, is_by_name=True)
                    break


def _incident(world: World, distances: Distances, services: list[str], ties: list[_Tie]) -> Incident:
    lost, source, (winner, *others), is_by_name = ties[0]
    clusters = sorted({name for tie in ties for name in tie.clusters})
    choice = f"clients in {source.name} get {winner} rather than {abbreviate_names(others)}"
    condition = f"If {lost} fails" if lost else f"While {winner} is healthy"
    cause = "the alphabet " + ("would choose the region after a failure" if lost else "chooses the region")
    effect = f"{condition}, {choice}, however far away it is."
    if not is_by_name:
        names = abbreviate_names(others)
        cause = f"{names} {'rank' if others[1:] else 'ranks'} last" + (" after a failure" if lost else "")
        effect = f"Clients next to {names} go to sites with a location, however far away those are."
    return Incident(
        id="location-missing/fleet",
        kind="location-missing",
        severity=IncidentSeverity.WARNING,
        summary=f"{abbreviate_names(services)}: locations are missing, so {cause}",
        services=tuple(services),
        clusters=tuple(clusters),
        effect=effect,
        reaction="Health checks and failover work as usual.",
        next_step=f"`gtm explain {next(iter(services))}` shows the choice. "
        + _lines_to_add(world, distances, clusters, {tie.source for tie in ties}),
    )


def _lines_to_add(
    world: World, distances: Distances, clusters: list[str], sources: Collection[Source]
) -> str:
    sites = [name for name in clusters if distances.views[name].coordinates is None]
    origins = [distances.sources[source] for source in sorted(sources)]
    localities = [origin for origin in origins if origin.coordinates is None]
    regions = [distances.views[name].locality.region or name for name in sites]
    if all(map(coordinates_of_region, [*regions, *(origin.locality.region for origin in localities)])):
        return (
            "Add `locateSites: true` to the spec of the ClientMap. gtm knows where these cloud regions are."
        )
    steps = []
    if undeclared := [name for name in sites if name not in world.clusters()]:
        first, *rest = undeclared
        resource = (
            f"{{apiVersion: gtm.internal/v1alpha1, kind: Cluster, metadata: {{name: {first}}}, "
            f"spec: {{locality: {{region: {first}}}, {_COORDINATES}}}}}"
        )
        steps.append(
            f"Add the resource `{resource}`" + (f", and the same for {', '.join(rest)}." if rest else ".")
        )
    if declared := [name for name in sites if name in world.clusters()]:
        steps.append(f"Add `{_COORDINATES}` to the spec of each of these Clusters: {', '.join(declared)}.")
    if localities:
        names = ", ".join(origin.source.name for origin in localities)
        steps.append(f"Add `{_COORDINATES}` to each of these localities of the ClientMap: {names}.")
    return " ".join(steps)
