# SPDX-License-Identifier: Apache-2.0
"""Checks the hosts that agents discover on Ingresses and routes against services and DNS zones. Pure.

gtm.dns.compiler.host_claims decides which service owns a host and whether its zone allows that.
"""

from collections.abc import Iterator, Mapping, Sequence

from gtm.model.document import DnsZone
from gtm.model.hosts.status import HAND_OVER
from gtm.model.ids import ClusterName, ServiceKey
from gtm.model.plan import RoutingPlan
from gtm.model.report import ServiceReport
from gtm.model.world import World
from gtm.policy.analysis.dns import is_within, zone_of


def check_ingress_hosts(world: World) -> Iterator[str]:
    """Yield a message for each host that DNS doesn't serve, or that a cluster with traffic doesn't serve."""
    services = world.global_services()
    zones = world.dns_zones()
    published_zones = [document.spec.zone for document in world.dns_publications()]
    for key, reports in sorted(world.services.items()):
        exposed = {name: report for name, report in reports.items() if report.exposure}
        document = services.get(key) if exposed else None
        if document is not None:
            yield from _check_service(
                key, document.spec.hosts, dict(sorted(exposed.items())), zones, published_zones
            )


def rival_claims(plan: RoutingPlan) -> Iterator[str]:
    """Yield a warning for each claim on another namespace's host. It is no incident, so it blocks nothing."""
    for service, hosts in (plan.foreign_hosts or {}).items():
        for host, namespace in hosts.items():
            yield f"{service}: {host}: belongs to namespace {namespace}, so it is ignored; {HAND_OVER}"


def _check_service(
    key: ServiceKey,
    declared_hosts: tuple[str, ...],
    exposed_reports: Mapping[ClusterName, ServiceReport],
    zones: Sequence[DnsZone],
    publication_zone_origins: Sequence[str],
) -> Iterator[str]:
    reported_hosts = sorted({host for report in exposed_reports.values() for host in report.hosts})
    for host in declared_hosts or reported_hosts:
        missing = [name for name, report in exposed_reports.items() if not _covers(report.hosts, host)]
        if missing:
            yield (
                f"{key}: {host}: clients are also sent to {', '.join(missing)}, whose Ingress or "
                "route lacks this host; add the host there"
            )
    for host in reported_hosts:
        if declared_hosts and not _covers(declared_hosts, host):
            reason = "is not in the GlobalService, so DNS doesn't answer it; add it to spec.hosts"
            yield f"{key}: {host}: {reason}"
        elif zone_of(host, zones) is None and not any(
            is_within(host, zone) for zone in publication_zone_origins
        ):
            origins = ", ".join(sorted(zone.spec.origin for zone in zones)) or "none"
            yield f"{key}: {host}: is in no DnsZone, so DNS doesn't answer it; zones: {origins}"


def _covers(host_patterns: Sequence[str], host: str) -> bool:
    """Return whether `host_patterns` include a host. As in Gateway API, `*` matches one or more labels."""
    return any(
        host == pattern or (pattern.startswith("*.") and host.endswith(pattern.removeprefix("*")))
        for pattern in host_patterns
    )
