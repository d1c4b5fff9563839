# SPDX-License-Identifier: Apache-2.0
"""The rule of `gtm analyze` for settings that work until a site fails. Pure."""

from collections.abc import Iterator

from gtm.model.document import AllDownFallback, DnsPublication, GlobalService
from gtm.policy.analysis.dns import is_within
from gtm.policy.finding import Finding, Severity, finding_on
from gtm.policy.translate.document_set import DocumentSet


def unreliable_failover(resources: DocumentSet) -> Iterator[Finding]:
    """Reports health checks, publications and zone transfers that can miss, block or delay a DNS failover."""
    for service in resources.services:
        yield from _check_health_check(service)
    for publication in resources.publications:
        yield from _check_publication(publication, resources)
    for zone in resources.zones:
        transfer = zone.spec.transfer
        if transfer is not None and not transfer.notify:
            message = (
                "is empty, so secondaries see a failover only at soa.refresh, and gtm does not watch them"
            )
            yield finding_on(Severity.WARNING, zone, "spec.transfer.notify", message, "list every secondary")


def _only_pings(service: GlobalService) -> bool:
    return all(check.protocol == "ICMP" for check in service.spec.checks.values())


def _check_health_check(service: GlobalService) -> Iterator[Finding]:
    for name, check in service.spec.checks.items():
        path = f"spec.{service.spec.check_path(name)}"
        if check.protocol == "ICMP" and (service.spec.tolerated_check_failures or _only_pings(service)):
            message = "a machine still replies to pings after its server has crashed"
            hint = "use ICMP only if no other protocol fits"
            yield finding_on(Severity.WARNING, service, f"{path}.protocol", message, hint)
        if check.tls is not None and check.tls.min_validity:
            message = "sites that share a certificate all fail at once, while clients still accept it"
            hint = "renew certificates earlier than this, or use 0s"
            yield finding_on(Severity.WARNING, service, f"{path}.tls.minValidity", message, hint)


def _check_publication(publication: DnsPublication, resources: DocumentSet) -> Iterator[Finding]:
    spec = publication.spec
    kubernetes = spec.dns_endpoint.kubernetes if spec.dns_endpoint is not None else None
    if kubernetes is not None and kubernetes.kubeconfig is None:
        message = "the elected manager writes to its own cluster, so objects in other clusters go stale"
        hint = "if managers run in several clusters, give them all a kubeconfig for the same one"
        yield finding_on(Severity.INFO, publication, "spec.dnsEndpoint.kubernetes", message, hint)
    for service in resources.services:
        if spec.zone not in service.spec.hosts:
            continue
        cnames = [
            target.cname
            for target in service.spec.targets or ()
            if not spec.clusters or target.cluster in spec.clusters
        ]
        if isinstance(service.spec.routing.all_down, AllDownFallback):
            cnames.append(service.spec.routing.all_down.cname)
        # A publication can flatten only the names of its own zone.
        if cname := next((name for name in cnames if name and not is_within(name, spec.zone)), None):
            message = f"{publication.key} cannot publish a CNAME to {cname} at the apex {spec.zone}"
            hint = "use a target with an address, which can be a host name"
            yield finding_on(Severity.WARNING, service, "spec.hosts", message, hint)
