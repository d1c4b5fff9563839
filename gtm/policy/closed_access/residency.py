# SPDX-License-Identifier: Apache-2.0
"""Finds the failovers that close because a gateway obeys the residency rules of its public clients."""

from collections.abc import Iterator

from gtm.model.geography.residency import allowed_regions_by_locality, allowed_regions_from_gateway
from gtm.policy.closed_access.record import ClosedAccess
from gtm.policy.translate.document_set import DocumentSet


def find_closed_failovers(resources: DocumentSet) -> Iterator[ClosedAccess]:
    """With areas, the restriction of the gateways is part of what the user asks for by naming an area."""
    if resources.client_map is None or resources.client_map.spec.has_areas:
        return
    regions_by_cluster = {name: cluster.spec.locality.region for name, cluster in resources.clusters.items()}
    for service in resources.proxied:
        policy = service.spec.routing.policy
        if policy is None or not service.spec.hosts:
            continue
        by_locality = allowed_regions_by_locality(policy.residency, resources.client_map.spec)
        serving = {region for name, region in regions_by_cluster.items() if not policy.forbids(name, region)}
        for region in sorted(set(regions_by_cluster.values())):
            limit = allowed_regions_from_gateway(region, by_locality)
            own_rule = {name for name in serving if policy.residency_allows(region, name)}
            if limit is None or own_rule <= limit:
                continue
            clients = ", ".join(
                name for name, allowed in by_locality.items() if region in allowed and not own_rule <= allowed
            )
            closed, remaining = ", ".join(sorted(own_rule - limit)), ", ".join(sorted(own_rule & limit))
            fix = f"add {closed} to the rules of those clients, or remove {region} from them"
            yield ClosedAccess(
                cause="residency",
                resource=service,
                field_path="spec.routing.policy.residency",
                message=f"gateways in {region} forward no request to {closed}, not even in a failover or for "
                f"local callers, because DNS can send them the restricted clients of {clients}",
                fix=f"{fix}, or set residency.{region} to [{remaining}]" if remaining else fix,
                services=(service.service,),
                clusters=tuple(name for name, each in regions_by_cluster.items() if each == region),
            )
