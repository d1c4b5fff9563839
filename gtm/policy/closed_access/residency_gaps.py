# SPDX-License-Identifier: Apache-2.0
"""Finds the residency rules that would not hold for public clients. A write may add none. Pure."""

from collections.abc import Iterator

from gtm.model.document import GlobalService, PolicyPart, VirtualService
from gtm.model.geography.areas import AREA_NAMES
from gtm.model.geography.residency import allowed_regions_by_locality, allowed_regions_from_gateway
from gtm.model.ids import ServiceKey
from gtm.policy.analysis.residency import serving_regions
from gtm.policy.analysis.virtual_service import build_analysis_host_index
from gtm.policy.closed_access.record import ClosedAccess
from gtm.policy.translate.document_set import DocumentSet
from gtm.policy.translate.http_route import route_attachments
from gtm.policy.translate.virtual_service import matched_services
from gtm.policy.translate.virtual_service_delegate import merge_all_delegates


def find_residency_gaps(resources: DocumentSet) -> Iterator[ClosedAccess]:
    policies = {
        service.service: policy
        for service in resources.proxied
        if (policy := service.spec.routing.policy) and policy.residency and service.spec.hosts
    }
    if not policies:
        return
    services = {service.service: service for service in resources.proxied}
    for key, policy in policies.items():
        yield from _rules_without_clients(resources, services[key], policy)
    for owner, destination in sorted(_routed_services(resources)):
        if owner in policies and destination in services:
            yield from _routes_that_leave(resources, services[owner], policies[owner], services[destination])


def _rules_without_clients(
    resources: DocumentSet, service: GlobalService, policy: PolicyPart
) -> Iterator[ClosedAccess]:
    """A rule for a region to which DNS sends restricted clients is meant for its gateways, and is exempt."""
    client_map = resources.client_map.spec if resources.client_map else None
    covered = {part.locality.region for part in client_map.all_localities} if client_map else set()
    covered |= AREA_NAMES if client_map and client_map.has_areas else set()
    covered |= {region for source in covered for region in policy.residency.get(source, ())}
    for source, allowed in policy.residency.items():
        outside = sorted(serving_regions(resources, policy).difference(allowed))
        if outside and source not in covered:
            message = (
                f"no client locality is in {source}, so the rule restricts no public client, "
                f"and DNS can send such clients to {', '.join(outside)}"
            )
            yield _gap(service, source, message, f"give a locality of the ClientMap the region {source}")


def _routes_that_leave(
    resources: DocumentSet, service: GlobalService, policy: PolicyPart, destination: GlobalService
) -> Iterator[ClosedAccess]:
    """A request that a route sends to another service follows only that service's policy."""
    for source, allowed in policy.residency.items():
        reached = {region for entry in allowed for region in _reachable(resources, destination, entry)}
        if outside := ", ".join(sorted(reached.difference(allowed))):
            message = (
                f"a route to {destination.service} can take the requests of clients in {source} to {outside}"
            )
            fix = f"in {destination.key}, limit the residency of {', '.join(allowed)} to the same regions"
            yield _gap(service, source, message, fix)


def _gap(service: GlobalService, source: str, message: str, fix: str) -> ClosedAccess:
    path = f"spec.routing.policy.residency.{source}"
    return ClosedAccess(
        cause="residency-gap", resource=service, field_path=path, message=message, fix=fix, services=()
    )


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
    policy = service.spec.routing.policy or PolicyPart()
    client_map = resources.client_map.spec if resources.client_map and service.spec.hosts else None
    limit = allowed_regions_from_gateway(
        gateway_region, allowed_regions_by_locality(policy.residency, client_map)
    )
    return {
        region
        for region in serving_regions(resources, policy)
        if policy.residency_allows(gateway_region, region) and (limit is None or region in limit)
    }
