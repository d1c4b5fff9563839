# SPDX-License-Identifier: Apache-2.0
"""Checks routing policies, minimum cluster counts, RegionTables and cluster limits. Pure.

gtm.policy.analysis.rules registers these checks as rules.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence

from gtm.model.document import ClientMap, Cluster, GlobalService, PolicyPart, RegionTable
from gtm.model.geography.areas import AREA_NAMES, UNLOCATED, abbreviate_areas
from gtm.model.geography.residency import allowed_regions_by_locality
from gtm.policy.finding import Finding, Severity, finding_on
from gtm.settings.validation_errors import suggest_name

_UNDECLARED_REGION_HINT = "policies use only declared regions; add a Cluster resource for {}"


def check_routing_policies(
    services: Iterable[GlobalService], clusters: Mapping[str, Cluster], known_region_names: Iterable[str]
) -> Iterator[Finding]:
    """Report policies with unknown names or no eligible cluster."""
    active = {name: cluster for name, cluster in clusters.items() if cluster.spec.state == "active"}
    sorted_regions = sorted(set(known_region_names))
    for service in services:
        policy = service.spec.routing.policy
        if policy is None:
            continue
        for path, kind, name in _policy_names(policy):
            field_path = f"spec.routing.policy.{path}"
            if kind == "Cluster" and name not in clusters:
                yield finding_on(
                    Severity.WARNING,
                    service,
                    field_path,
                    f"there is no Cluster named {name}",
                    suggest_name(name, list(clusters)),
                )
            elif kind == "region" and name not in sorted_regions:
                hint = suggest_name(name, sorted_regions)
                if name in clusters and not clusters[name].spec.locality.region:
                    hint = _UNDECLARED_REGION_HINT.format(name)
                yield finding_on(
                    Severity.WARNING, service, field_path, f"no cluster or client is in region {name}", hint
                )
        eligible = {
            name: cluster
            for name, cluster in active.items()
            if not policy.forbids(name, cluster.spec.locality.region)
        }
        if active and not eligible:
            message = "excludes every active cluster, so the service gets no traffic"
            yield finding_on(
                Severity.WARNING,
                service,
                "spec.routing.policy",
                message,
                f"active clusters: {', '.join(sorted(active))}",
            )
        if not eligible:
            continue
        for source, allowed_regions in policy.residency.items():
            if not any(cluster.spec.locality.region in allowed_regions for cluster in eligible.values()):
                message = f"no active cluster may serve callers in {source}"
                hint = "add a region that has an active cluster"
                if undeclared := [
                    name
                    for name in allowed_regions
                    if name in eligible and not eligible[name].spec.locality.region
                ]:
                    hint = _UNDECLARED_REGION_HINT.format(undeclared[0])
                yield finding_on(
                    Severity.WARNING, service, f"spec.routing.policy.residency.{source}", message, hint
                )


def check_unlisted_clients(
    services: Iterable[GlobalService], clusters: Mapping[str, Cluster], client_map: ClientMap | None
) -> Iterator[Finding]:
    """Report residency rules that leave no cluster for unlocated clients and the areas without a rule."""
    for service in services:
        policy = service.spec.routing.policy
        if policy is None or client_map is None or not client_map.spec.has_areas:
            continue
        regions = {
            cluster.spec.locality.region
            for name, cluster in clusters.items()
            if not policy.forbids(name, cluster.spec.locality.region)
            and (service.spec.ports or any(target.cluster == name for target in service.spec.targets or ()))
        }
        unserved = [
            name
            for name, allowed in allowed_regions_by_locality(policy.residency, client_map.spec).items()
            if name in {UNLOCATED, *AREA_NAMES} - policy.residency.keys() and regions.isdisjoint(allowed)
        ]
        if regions and unserved:
            message = f"no cluster is allowed by every rule, so none serves {abbreviate_areas(unserved)}"
            hint = "give these clients rules of their own, or add one region to every rule"
            yield finding_on(Severity.WARNING, service, "spec.routing.policy.residency", message, hint)


def check_minimum_clusters(
    services: Iterable[GlobalService], clusters: Mapping[str, Cluster]
) -> Iterator[Finding]:
    """Report services whose `minimumClusters` exceeds the number of active clusters."""
    active_count = sum(cluster.spec.state == "active" for cluster in clusters.values())
    for service in services:
        minimum = service.spec.routing.minimum_clusters
        if minimum is not None and active_count < minimum:
            message = (
                f"requires {minimum} clusters, but only {active_count} are active: "
                "most overrides will be rejected"
            )
            yield finding_on(Severity.WARNING, service, "spec.routing.minimumClusters", message)


def check_region_tables(
    tables: Sequence[RegionTable], known_region_names: Iterable[str]
) -> Iterator[Finding]:
    """Report RegionTables after the first, and pairs that name an unknown region."""
    ordered = sorted(tables, key=lambda document: document.metadata.name)
    sorted_regions = sorted(set(known_region_names))
    for extra in ordered[1:]:
        message = f"isn't used: RegionTable {ordered[0].metadata.name} comes first by name"
        yield finding_on(Severity.WARNING, extra, "", message, "merge them into one")
    if not ordered:
        return
    table = ordered[0]
    for index, pair in enumerate(table.spec.pairs):
        for field, name in (("source", pair.source), ("destination", pair.destination)):
            region = name.partition("/")[0]
            if region != "*" and region not in sorted_regions:
                path = f"spec.pairs[{index}].{field}"
                message = f"no cluster or client is in region {region}"
                yield finding_on(Severity.WARNING, table, path, message, suggest_name(region, sorted_regions))


def check_unused_cluster_limits(
    services: Sequence[GlobalService], clusters: Mapping[str, Cluster]
) -> Iterator[Finding]:
    """Report unused cluster limits. They need a service capacity; bandwidth also needs a request size."""
    capacities = [service.spec.capacity for service in services if service.spec.capacity is not None]
    has_request_size = any(capacity.kilobytes_per_request for capacity in capacities)
    if capacities and not has_request_size:
        for cluster in clusters.values():
            if (
                cluster.spec.limits is not None
                and cluster.spec.limits.ingress_megabits_per_second is not None
            ):
                message = "has no effect, because no service declares its request size"
                hint = "add capacity.kilobytesPerRequest to the services"
                yield finding_on(
                    Severity.WARNING, cluster, "spec.limits.ingressMegabitsPerSecond", message, hint
                )
    if not capacities:
        for cluster in clusters.values():
            if cluster.spec.limits is not None:
                message = "has no effect, because no service has a capacity, so demand isn't planned"
                yield finding_on(
                    Severity.WARNING, cluster, "spec.limits", message, "add capacity to the services"
                )


def known_regions(clusters: Iterable[Cluster], client_maps: Iterable[ClientMap]) -> set[str]:
    """Return the regions that contain a cluster or a client locality."""
    regions = {cluster.spec.locality.region for cluster in clusters}
    return regions | {
        client.locality.region for client_map in client_maps for client in client_map.spec.all_localities
    }


def _policy_names(policy: PolicyPart) -> Iterator[tuple[str, str, str]]:
    """Yield (path, kind, name) for each cluster and region that a policy allows or has a rule for."""
    for field, kind, names in (
        ("allowedClusters", "Cluster", policy.allowed_clusters),
        ("allowedRegions", "region", policy.allowed_regions),
    ):
        yield from ((f"{field}[{index}]", kind, name) for index, name in enumerate(names))
    for source, allowed_regions in policy.residency.items():
        yield f"residency.{source}", "region", source
        yield from (
            (f"residency.{source}[{index}]", "region", name) for index, name in enumerate(allowed_regions)
        )
