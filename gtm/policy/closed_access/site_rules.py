# SPDX-License-Identifier: Apache-2.0
"""Finds the rules of `routing.policy` that gtm cannot enforce as written. A write may add none. Pure.

A gap's message names one rule and one subject, and nothing else about the fleet. It therefore identifies the
gap across changes.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass

from gtm.model.document import DnsPublication, DnsZone, Document, GlobalService, PolicyPart, Routing
from gtm.model.geography.residency import allowed_regions_by_locality
from gtm.model.geography.site_orders import client_orders
from gtm.policy.analysis.zone_copies import ZoneCopy, routing_of, routing_owners_in, zone_copies
from gtm.policy.closed_access.record import ClosedAccess
from gtm.policy.multicluster.implicit_services import is_implied
from gtm.policy.translate.document_set import DocumentSet
from gtm.settings.validation_errors import suggest_name

FUTURE_SITES_ANNOTATION = "gtm.internal/future-sites"
"""Lists the clusters and regions that a resource forbids before they exist, separated by commas."""


@dataclass(frozen=True, slots=True)
class _Rules:
    """The routing policy of a service, or the default one of a zone."""

    owner: GlobalService | DnsZone | DnsPublication
    routing: Routing
    policy: PolicyPart

    @property
    def path(self) -> str:
        field = "routing" if isinstance(self.owner, GlobalService) else "defaultRouting"
        return f"spec.{field}.policy"


def find_site_rule_gaps(
    resources: DocumentSet, removed_sites: Collection[str] = ()
) -> Iterator[ClosedAccess]:
    """Yield each gap. The `removed_sites` count as gone already."""
    regions = {
        name: cluster.spec.locality.region
        for name, cluster in resources.all_clusters.items()
        if name not in removed_sites
    }
    for rules in _rules_of([*resources.services, *resources.zones, *resources.publications]):
        yield from _unknown_names(rules, regions)
        yield from _sites_without_region(resources, rules, regions)
    for copy in zone_copies(resources):
        for rules in _rules_of(routing_owners_in(resources, copy.zone)):
            yield from _copied_answers(resources, copy, rules, regions)


def _rules_of(owners: Iterable[GlobalService | DnsZone | DnsPublication]) -> Iterator[_Rules]:
    """An implicit service has only its zone's default, which is checked on the zone."""
    for owner in owners:
        routing = routing_of(owner)
        if routing is not None and routing.policy is not None and not is_implied(owner):
            yield _Rules(owner, routing, routing.policy)


def _unknown_names(rules: _Rules, regions: Mapping[str, str]) -> Iterator[ClosedAccess]:
    annotation = rules.owner.metadata.annotations.get(FUTURE_SITES_ANNOTATION, "")
    future = {name.strip() for name in annotation.split(",")}
    for field, names, known, problem in (
        ("forbiddenClusters", rules.policy.forbidden_clusters, regions.keys(), "no site is named"),
        ("forbiddenRegions", rules.policy.forbidden_regions, regions.values(), "no site is in region"),
    ):
        for index, name in enumerate(names):
            if name in known or name in future:
                continue
            fix = (
                f"{suggest_name(name, sorted(set(known) - {''}))}; "
                f"for a future site, add the annotation {FUTURE_SITES_ANNOTATION}: {name}"
            )
            message = f"{problem} {name}, so this entry forbids nothing"
            yield _gap("unknown-site", rules.owner, f"{rules.path}.{field}[{index}]", message, fix)


def _sites_without_region(
    resources: DocumentSet, rules: _Rules, regions: Mapping[str, str]
) -> Iterator[ClosedAccess]:
    policy = rules.policy
    sites = [site for site, region in _sites_of(resources, rules, regions).items() if not region]
    for field, is_set, effect in (
        ("forbiddenRegions", policy.forbidden_regions, "forbiddenRegions cannot keep traffic away from it"),
        ("allowedRegions", policy.allowed_regions, "allowedRegions never lets it serve"),
        ("residency", policy.residency, "it serves no client that has a residency rule"),
    ):
        for site in sites if is_set else ():
            message = f"site {site} has no region, so {effect}"
            fix = f"add a Cluster resource named {site} with spec.locality.region"
            yield _gap("missing-region", rules.owner, f"{rules.path}.{field}", message, fix)


def _copied_answers(
    resources: DocumentSet, copy: ZoneCopy, rules: _Rules, regions: Mapping[str, str]
) -> Iterator[ClosedAccess]:
    """Other DNS servers give the answers of one locality to all clients, so every rule must allow those."""
    residency = rules.policy.residency
    if not residency or resources.client_map is None:
        return
    client_map = resources.client_map.spec
    allowed_by_locality = allowed_regions_by_locality(residency, client_map)
    orders = client_orders(rules.routing, client_map)
    sites = _sites_of(resources, rules, regions)
    if isinstance(copy.resource, DnsPublication) and copy.resource.spec.clusters:
        sites = {site: region for site, region in sites.items() if site in copy.resource.spec.clusters}

    def answered_regions(locality: str) -> set[str]:
        order, allowed = orders.get(locality), allowed_by_locality.get(locality)
        return {
            region
            for site, region in sites.items()
            if not rules.policy.forbids_region(region)
            and (allowed is None or region in allowed)
            and (order is None or site in order.sites)
        }

    copied = answered_regions(copy.locality if copy.locality in orders else client_map.fallback_locality)
    of_clients = {name for part in client_map.all_localities for name in (part.name, part.locality.region)}
    limits = {source: allowed for source, allowed in residency.items() if source in of_clients}
    broken = [source for source, allowed in limits.items() if not copied.issubset(allowed)]
    if not broken:
        return
    fix = "delegate those names to gtm"
    for locality in sorted(orders, key=lambda name: (name not in allowed_by_locality, name)):
        if (answered := answered_regions(locality)) and all(map(answered.issubset, limits.values())):
            fix = f"set clientLocality to {locality}, or {fix}"
            break
    for source in broken:
        message = (
            f"{copy.servers} all clients the same answer, which can send the clients in {source} to a region "
            f"that the residency of {rules.owner.key} forbids"
        )
        yield _gap("residency-copy", copy.resource, copy.locality_path, message, fix)


def _sites_of(resources: DocumentSet, rules: _Rules, regions: Mapping[str, str]) -> dict[str, str]:
    """Return the region of each site that may run the service, unless the policy excludes it by name."""
    spec = rules.owner.spec if isinstance(rules.owner, GlobalService) else None
    names = {target.cluster for target in spec.targets or ()} if spec else set()
    if spec is None or spec.ports or not names:
        names.update(resources.clusters)
    return {
        name: regions[name]
        for name in sorted(names)
        if name in regions and not rules.policy.forbids_cluster(name)
    }


def _gap(cause: str, resource: Document, path: str, message: str, fix: str) -> ClosedAccess:
    return ClosedAccess(
        cause=cause, resource=resource, field_path=path, message=message, fix=fix, services=()
    )
