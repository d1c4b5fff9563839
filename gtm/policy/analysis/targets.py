# SPDX-License-Identifier: Apache-2.0
"""The rules of `gtm analyze` for services with targets."""

import re
from collections.abc import Collection, Iterator

from gtm.health.target_checks import undetected_loss_reason
from gtm.model.document import Routing
from gtm.model.geography.cloud_regions import coordinates_of_region
from gtm.model.geography.site_orders import client_orders
from gtm.policy.analysis.placement import known_regions
from gtm.policy.finding import Finding, Severity, finding_on
from gtm.policy.translate.document_set import DocumentSet

_NEARLY_IPV4 = re.compile(r"\d{1,3}([.-]\d{1,3}){2}([.-]\w{1,4}|[a-z_-]\w{0,4})")
"""A host name that is probably a mistyped address, such as 192.0.2.1o or 192.0.2-1."""


def targets_unwatched(resources: DocumentSet) -> Iterator[Finding]:
    """Reports targets whose loss would not be detected, that lack a host or location, or look mistyped."""
    sites = {cluster.site for cluster in resources.clusters_with_agents if cluster.spec.state == "active"}
    sites |= {witness.spec.site for witness in resources.witnesses.values()}
    ranked_names = resources.ranked_cluster_names
    for service in resources.services:
        spec = service.spec
        if not spec.targets:
            continue
        if not spec.hosts:
            message = "targets are used only in DNS answers, but the service has no hosts"
            yield finding_on(Severity.WARNING, service, "spec.hosts", message, "add a host")
        for index, target in enumerate(spec.targets):
            if target.address and not target.is_ip and _NEARLY_IPV4.fullmatch(target.address):
                message = f"{target.address} is not an IP address, so it is resolved as a host name"
                path = f"spec.targets[{index}].address"
                yield finding_on(Severity.WARNING, service, path, message, "check it for a typing error")
        clusters = list(dict.fromkeys(target.cluster for target in spec.targets))
        if not spec.has_checks:
            message = "is missing, so the loss of a target would not be detected"
            yield finding_on(Severity.WARNING, service, "spec.healthCheck", message, "add a health check")
        checked_clusters = clusters if spec.has_checks else []
        for name in checked_clusters:
            site = resources.clusters[name].site if name in resources.clusters else name
            # Without any Witness, the resources are for `gtm up`, which is its own witness.
            reason = undetected_loss_reason(spec, name, len(sites - {site}), len(sites) or 1)
            if reason is not None:
                is_intentional = any(not target.check for target in spec.targets if target.cluster == name)
                message = f"the loss of {name} would not be detected: {reason}"
                hint = (
                    ""
                    if is_intentional
                    else "add a Witness at another site, or use withoutQuorum: localChecks"
                )
                severity = Severity.INFO if is_intentional else Severity.WARNING
                yield finding_on(severity, service, "spec.targets", message, hint)
        unlocated = [name for name in clusters if not _is_located(name, resources, ranked_names)]
        if unlocated and len(clusters) > 1 and _has_clients_by_distance(spec.routing, resources):
            message = f"`nearest` cannot locate {', '.join(unlocated)}"
            yield finding_on(
                Severity.WARNING, service, "spec.targets", message, "add a Cluster resource with a locality"
            )


def _has_clients_by_distance(routing: Routing, resources: DocumentSet) -> bool:
    if routing.strategy != "nearest" or resources.client_map is None:
        return False
    return not routing.site_orders or None in client_orders(routing, resources.client_map.spec).values()


def trust_domains_missing(resources: DocumentSet) -> Iterator[Finding]:
    """Reports Clusters that have neither a `trustDomain` nor targets."""
    for cluster in resources.clusters_with_agents:
        if cluster.spec.trust_domain is None:
            message = "is missing, and no service has targets in this cluster"
            hint = "add the trust domain of its agent, or apply it together with a service that has targets"
            yield finding_on(Severity.ERROR, cluster, "spec.trustDomain", message, hint)


def _is_located(cluster: str, resources: DocumentSet, ranked_names: Collection[str]) -> bool:
    if cluster not in ranked_names:
        return cluster in resources.clusters
    return (
        coordinates_of_region(cluster) is not None
        or cluster in known_regions(resources.clusters.values(), resources.client_maps)
        or any(
            cluster in (pair.source, pair.destination)
            for table in resources.region_tables
            for pair in table.spec.pairs
        )
    )
