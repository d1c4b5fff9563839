# SPDX-License-Identifier: Apache-2.0
"""The rule of `gtm analyze` for sites that `nearest` gives to no client. It uses the planner's own costs."""

from collections.abc import Iterator

from gtm.health.fleet import view_fleet
from gtm.model.document import Document, GlobalService
from gtm.model.geography.residency import allowed_regions_by_locality
from gtm.model.persistent_map import Map
from gtm.model.world import World
from gtm.policy.costs.cost_matrix import build_cost_matrix
from gtm.policy.costs.distance import RegionPairLookup, traffic_sources
from gtm.policy.finding import Finding, Severity, finding_on
from gtm.policy.translate.document_set import DocumentSet


def sites_without_clients(resources: DocumentSet) -> Iterator[Finding]:
    """Reports a target's site that strategy nearest gives to no client while all sites are healthy."""
    services = [service for service in resources.services if _uses_only_the_nearest(service)]
    if not services or resources.client_map is None:
        return
    documents: list[Document] = [resources.client_map, *resources.clusters.values()]
    documents += [*resources.services, *resources.region_tables]
    world = World(documents=Map({document.key: document for document in documents}))
    client_map = (world.client_map() or resources.client_map).spec
    if client_map.has_areas and not client_map.maxmind:
        return  # All public clients are unlocated, and spread over the sites.
    views = view_fleet(world)
    sources = [
        each for each in traffic_sources(world, views) if not (each.caller_cluster or each.is_unlocated)
    ]
    costs = build_cost_matrix(sources, views, RegionPairLookup(world.region_table()))
    for service in services:
        policy = service.spec.routing.policy
        sites = {
            target.cluster: views[target.cluster]
            for target in service.spec.targets or ()
            if views[target.cluster].is_lifecycle_active
            and not (policy and policy.forbids(target.cluster, views[target.cluster].region))
        }
        allowed_by_locality = allowed_regions_by_locality(policy.residency if policy else {}, client_map)
        chosen = set()
        for source, row in zip(sources, costs.cost_rows, strict=True):
            allowed = allowed_by_locality.get(source.source.name)
            ranked = [
                (row[costs.column_by_cluster[name]], name)
                for name, view in sites.items()
                if (allowed is None or view.region in allowed)
                and (policy is None or policy.residency_allows(source.locality.region, view.region))
            ]
            if ranked:
                chosen.add(min(ranked)[1])
        # Another rule reports the sites without a location.
        if unused := [name for name, view in sites.items() if name not in chosen and view.coordinates]:
            message = f"no located client gets {', '.join(unused)} while the other sites are healthy"
            hint = "check the sites' coordinates, the ClientMap and the RegionTable, unless this is a standby"
            yield finding_on(Severity.WARNING, service, "spec.targets", message, hint)


def _uses_only_the_nearest(service: GlobalService) -> bool:
    """Capacity limits, multivalue answers and site orders also send clients to other sites."""
    spec = service.spec
    is_nearest = spec.routing.strategy == "nearest" and len({each.cluster for each in spec.targets or ()}) > 1
    return is_nearest and spec.capacity is None and not (spec.dns.multivalue or spec.routing.site_orders)
