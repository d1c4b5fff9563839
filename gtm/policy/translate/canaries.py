# SPDX-License-Identifier: Apache-2.0
"""Recognises the routes of a canary release: a split by weight within one namespace. Pure."""

from collections.abc import Collection, Iterable, Sequence

from gtm.model.document.istio.http_route import HttpMatchPart, HttpRoutePart
from gtm.model.ids import ServiceKey
from gtm.model.traffic import HostRules
from gtm.policy.index.hosts import HostIndex


def split_services(destinations: Sequence[ServiceKey | None]) -> frozenset[ServiceKey]:
    """Return the services of a split, or none if there is one destination or several namespaces.

    A destination counts at weight 0 and before its service exists, because every release starts that way.
    """
    keys = frozenset(key for key in destinations if key is not None)
    return keys if len(destinations) > 1 and len({key.namespace for key in keys}) == 1 else frozenset()


def canary_origins(
    groups: Iterable[HostRules], called: ServiceKey, own_hosts: Collection[str], called_port_id: int
) -> dict[ServiceKey, list[tuple[ServiceKey, int]]]:
    """Return the canaries in a service's rules, each with the services and port IDs that it is split from.

    A split on one of the service's own hosts is from that service. A split that omits the called service, or
    that is on another host, is from its first destination.
    """
    origins: dict[ServiceKey, dict[tuple[ServiceKey, int], None]] = {}
    for group in groups:
        is_own_host = not group.hosts.isdisjoint(own_hosts)
        for rule in group.rules:
            split = split_services([destination.service for destination in rule.destinations])
            if not split:
                continue
            sources = (
                [(called, called_port_id)] if is_own_host and min(split).namespace == called.namespace else []
            )
            first = rule.destinations[0]
            if first.service is not None and not (is_own_host and called in split):
                sources.append((first.service, first.port.for_caller_port(called_port_id).number))
            for key in sorted(split):
                origins.setdefault(key, {}).update((source, None) for source in sources if source[0] != key)
    return {key: list(sources) for key, sources in origins.items() if sources}


def http_canaries(
    routes: Sequence[HttpRoutePart], namespace: str, host_index: HostIndex
) -> list[frozenset[ServiceKey]]:
    """Return for each route of a VirtualService the services of its own split, or of one that it adds to."""
    splits = [
        split_services([host_index.find(target.destination.host, namespace) for target in route.route])
        for route in routes
    ]
    releases = [(route, keys) for route, keys in zip(routes, splits, strict=True) if keys]
    return [
        frozenset().union(*(keys for split, keys in releases if _adds_to(route, split)))
        if len(route.route) == 1
        else own
        for route, own in zip(routes, splits, strict=True)
    ]


def _adds_to(route: HttpRoutePart, split: HttpRoutePart) -> bool:
    """Return whether a route picks a side of a split by header, and has no path of its own.

    Flagger's A/B test puts the headers on the split, and sends all other requests to the primary.
    Argo Rollouts' `setHeaderRoute` adds a route to the canary that matches only headers.
    """
    paths = [match.uri for match in split.match or (HttpMatchPart(),)]
    is_split_by_header = any(match.headers for match in split.match)
    return all(
        match.uri in (None, *paths) if match.headers else is_split_by_header and match.uri in paths
        for match in route.match or (HttpMatchPart(),)
    )
