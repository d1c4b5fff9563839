# SPDX-License-Identifier: Apache-2.0
"""The rule of `gtm analyze` that finds traffic that `routing.policy.residency` does not restrict."""

from collections.abc import Iterator

from gtm.model.document import GlobalService, PolicyPart, VirtualService
from gtm.model.geography.areas import AREA_NAMES
from gtm.model.geography.residency import allowed_regions_by_locality, allowed_regions_from_gateway
from gtm.model.ids import ServiceKey
from gtm.policy.analysis.virtual_service import build_analysis_host_index
from gtm.policy.finding import Finding, Severity, finding_on
from gtm.policy.translate.document_set import DocumentSet
from gtm.policy.translate.http_route import route_attachments
from gtm.policy.translate.virtual_service import matched_services
from gtm.policy.translate.virtual_service_delegate import merge_all_delegates


def residency_gaps(resources: DocumentSet) -> Iterator[Finding]:
    """Reports public requests, routes and headless endpoints that can bypass `residency`."""
    yield from _routes_that_leave(resources)
    client_regions: set[str] = set()
    if client_map := resources.client_map:
        client_regions = {part.locality.region for part in client_map.spec.all_localities}
        client_regions |= AREA_NAMES if client_map.spec.has_areas else set()
    for service in resources.proxied:
        policy = service.spec.routing.policy
        if policy is None:
            continue
        regions = {
            cluster.spec.locality.region
            for name, cluster in resources.clusters.items()
            if not policy.forbids(name, cluster.spec.locality.region)
        }
        for source, allowed in policy.residency.items():
            path = f"spec.routing.policy.residency.{source}"
            outside = sorted(regions.difference(allowed))
            if service.spec.headless and outside:
                message = f"callers in {source} also get the headless endpoints in {', '.join(outside)}"
                hint = "use allowedRegions, which applies to all callers"
                yield finding_on(Severity.WARNING, service, path, message, hint)
            if service.spec.hosts and outside and source not in client_regions:
                message = (
                    f"no client locality is in {source}, so the rule restricts no public client, "
                    f"and DNS can send such clients to {', '.join(outside)}"
                )
                hint = f"if it should, give a locality of the ClientMap the region {source}"
                yield finding_on(Severity.WARNING, service, path, message, hint)


def _routes_that_leave(resources: DocumentSet) -> Iterator[Finding]:
    """A request that a route sends to another service follows only that service's policy."""
    services = {service.service: service for service in resources.proxied}
    residency_by_service = {
        key: policy.residency
        for key, service in services.items()
        if (policy := service.spec.routing.policy) and policy.residency and service.spec.hosts
    }
    if not residency_by_service:
        return
    for owner, destination in sorted(_routed_services(resources)):
        if owner not in residency_by_service or destination not in services:
            continue
        for source, allowed in residency_by_service[owner].items():
            reached = {
                name for entry in allowed for name in _reachable(resources, services[destination], entry)
            }
            if outside := ", ".join(sorted(reached.difference(allowed))):
                message = (
                    f"a route to {destination} can take the requests of clients in {source} to {outside}"
                )
                hint = f"in GlobalService/{destination}, give {', '.join(allowed)} the same residency rule"
                path = f"spec.routing.policy.residency.{source}"
                yield finding_on(Severity.WARNING, services[owner], path, message, hint)


def _routed_services(resources: DocumentSet) -> set[tuple[ServiceKey, ServiceKey]]:
    """Return each service with the other services to which its routes send requests."""
    merged = [each.document for each in merge_all_delegates(resources.virtual_services)]
    routes = [*merged, *resources.gateway_routes]
    host_index = build_analysis_host_index(
        resources.proxied, resources.destination_rules, resources.gateways, routes, resources.grants
    )
    pairs: set[tuple[ServiceKey, ServiceKey]] = set()
    for route in routes:
        if isinstance(route, VirtualService):
            owners = set(matched_services(route, host_index))
        else:
            owners = {key for key, _, _ in route_attachments(route, host_index)}
        pairs.update(
            (owner, key) for owner in owners for key in host_index.backends_of(route) if key != owner
        )
    return pairs


def _reachable(resources: DocumentSet, service: GlobalService, gateway_region: str) -> set[str]:
    """Return the regions to which the gateways of a region may send a service's requests."""
    regions = {name: cluster.spec.locality.region for name, cluster in resources.clusters.items()}
    policy = service.spec.routing.policy or PolicyPart()
    client_map = resources.client_map.spec if resources.client_map and service.spec.hosts else None
    limit = allowed_regions_from_gateway(
        gateway_region, allowed_regions_by_locality(policy.residency, client_map)
    )
    return {
        region
        for name, region in regions.items()
        if not policy.forbids(name, region)
        and policy.residency_allows(gateway_region, region)
        and (limit is None or region in limit)
    }
