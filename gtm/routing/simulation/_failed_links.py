# SPDX-License-Identifier: Apache-2.0
"""Finds the routes that depend on a failed link. The plan itself ignores the gateways' link checks."""

from collections.abc import Iterator, Mapping

from gtm.health._link_checks import describe_failure, failed_links
from gtm.model.plan import Route, RoutingPlan, SourceKind
from gtm.model.world import World

FailedLinks = Mapping[str, Mapping[str, str]]


def failed_peers(links: FailedLinks, route: Route) -> Mapping[str, str]:
    """Return the clusters that a route's source cannot call, with the causes. DNS clients use no link."""
    return links.get(route.source.name, {}) if route.source.kind is SourceKind.CLUSTER else {}


def is_cut_off(links: FailedLinks, route: Route) -> bool:
    """Return whether every cluster in a route's rotation is behind a failed link."""
    return bool(route.targets) and route.in_rotation <= failed_peers(links, route).keys()


def describe_link(links: FailedLinks, caller: str, peer: str) -> str:
    return f"{caller} cannot call {peer} ({describe_failure(caller, peer, links[caller][peer])})"


def failed_link_outcomes(world: World, plan: RoutingPlan) -> Iterator[str]:
    """Yield a sentence for each route that sends traffic over a failed link."""
    if not (links := failed_links(world)):
        return
    for name, service in sorted(plan.services.items()):
        for route in service.routes:
            if peers := sorted(failed_peers(links, route).keys() & route.weights.keys()):
                share = sum(route.weights[peer] for peer in peers)
                effect = "fail" if is_cut_off(links, route) else "depend on a retry in another cluster"
                problem = describe_link(links, route.source.name, peers[0])
                yield f"{name} from {route.source}: {problem}, so {share} % of the calls {effect}"
