# SPDX-License-Identifier: Apache-2.0
"""Removes the missing Envoy clusters and the repeated domains from patched route configurations. Pure.

A patch can become invalid after it is stored, when another resource changes. Only the invalid part goes: a
mirror, a weighted destination or a domain. A route without a destination responds with 503 and keeps its
match, because the next route might admit callers that the missing destination would have denied.
"""

from collections.abc import Iterable, Iterator, Mapping
from collections.abc import Set as AbstractSet
from dataclasses import dataclass, field
from http import HTTPStatus

from envoy.config.route.v3.route_components_pb2 import Route, VirtualHost
from envoy.config.route.v3.route_pb2 import RouteConfiguration

from gtm.xds.patches.parse import PatchProblem
from gtm.xds.patches.patch import Patch
from gtm.xds.phased_updates.route_tables import summarize_part
from gtm.xds.resource import ROUTE, Resource, resource_from_bytes
from gtm.xds.resources.route.virtual_hosts import clusters_of


@dataclass(slots=True)
class _Removed:
    destinations: set[str] = field(default_factory=set)
    mirrors: set[str] = field(default_factory=set)
    domains: set[str] = field(default_factory=set)


def repair_routes(
    route_configs: Mapping[str, Resource], cluster_names: AbstractSet[str], patches: Iterable[Patch]
) -> tuple[Mapping[str, Resource], tuple[PatchProblem, ...]]:
    """Return the valid route configurations, and a problem for each patch that lost a part."""
    removed = _Removed()
    repaired = {name: _repair_config(each, cluster_names, removed) for name, each in route_configs.items()}
    if removed == _Removed():
        return route_configs, ()
    return repaired, tuple(problem for patch in patches for problem in _problems(patch, removed))


def _repair_config(config: Resource, cluster_names: AbstractSet[str], removed: _Removed) -> Resource:
    """The first virtual host keeps a domain. Added virtual hosts come after those of services."""
    taken_domains: set[str] = set()
    parts = []
    for part in config.parts:
        hosts = summarize_part(part)
        domains = [domain.lower() for host in hosts for domain in host.listed_domains]
        are_unique = len(set(domains)) == len(domains) and taken_domains.isdisjoint(domains)
        if are_unique and all(cluster_names >= host.clusters for host in hosts):
            taken_domains.update(domains)
            parts.append(part)
            continue
        message = RouteConfiguration.FromString(part)
        for host in message.virtual_hosts:
            _remove_taken_domains(host, taken_domains, removed)
            for route in host.routes:
                _remove_missing_clusters(route, cluster_names, removed)
        for index in reversed(range(len(message.virtual_hosts))):
            if not message.virtual_hosts[index].domains:
                del message.virtual_hosts[index]
        parts.append(message.SerializeToString(deterministic=True))
    return config if tuple(parts) == config.parts else resource_from_bytes(ROUTE, config.name, parts)


def _remove_taken_domains(host: VirtualHost, taken_domains: set[str], removed: _Removed) -> None:
    """Envoy compares domains in lower case."""
    kept = []
    for domain in host.domains:
        if domain.lower() in taken_domains:
            removed.domains.add(domain)
        else:
            taken_domains.add(domain.lower())
            kept.append(domain)
    host.domains[:] = kept


def _remove_missing_clusters(route: Route, cluster_names: AbstractSet[str], removed: _Removed) -> None:
    action = route.route
    mirrors, weighted = action.request_mirror_policies, action.weighted_clusters.clusters
    for index in reversed(range(len(mirrors))):
        if (name := mirrors[index].cluster) and name not in cluster_names:
            removed.mirrors.add(name)
            del mirrors[index]
    missing = {action.cluster, *(each.name for each in weighted)} - {""} - cluster_names
    removed.destinations |= missing
    for index in reversed(range(len(weighted))):
        if weighted[index].name in missing:
            del weighted[index]
    if missing and not any(each.weight.value for each in weighted):
        route.direct_response.status = HTTPStatus.SERVICE_UNAVAILABLE


def _problems(patch: Patch, removed: _Removed) -> Iterator[PatchProblem]:
    host = VirtualHost(routes=[patch.value]) if isinstance(patch.value, Route) else patch.value
    if not isinstance(host, VirtualHost):
        return

    def problem(message: str, *, fails_requests: bool = False) -> PatchProblem:
        return PatchProblem(
            patch.envoy_filter_key, patch.index_in_document, message, True, fails_requests=fails_requests
        )

    for name in clusters_of(host):
        if name in removed.destinations:
            message = (
                f"routes to the missing Envoy cluster {name}, so a route with no other responds with 503"
            )
            yield problem(message, fails_requests=True)
        elif name in removed.mirrors:
            yield problem(f"mirrors to the missing Envoy cluster {name}, so that mirror is skipped")
    if patch.is_addition:
        for domain in sorted(removed.domains.intersection(host.domains)):
            yield problem(f"repeats the domain {domain}, so only its first use is in effect")
