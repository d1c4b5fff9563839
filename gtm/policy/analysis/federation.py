# SPDX-License-Identifier: Apache-2.0
"""Checks Federation resources, and finds clusters that share a trust domain. Pure."""

from collections.abc import Iterable, Iterator, Mapping, Sequence

from gtm.model.document import Cluster, Federation, GlobalService
from gtm.model.document.federation import SHARED_PORTS, RemoteServicePart, spiffe_trust_domain
from gtm.policy.finding import Finding, Severity, finding_on
from gtm.settings.validation_errors import suggest_name

_NOT_HTTP = {"TCP", "TLS"}


def find_shared_trust_domains(clusters: Iterable[Cluster]) -> Iterator[Finding]:
    """Report each cluster whose trust domain is already in use."""
    owners: dict[str, Cluster] = {}
    for cluster in clusters:
        if cluster.spec.trust_domain is None:
            continue
        owner = owners.setdefault(cluster.spec.trust_domain, cluster)
        if owner is not cluster:
            message = f"{cluster.spec.trust_domain} is already used by Cluster {owner.metadata.name}"
            hint = "give each cluster its own trust domain"
            yield finding_on(Severity.ERROR, cluster, "spec.trustDomain", message, hint)


def check_federations(
    federations: Sequence[Federation], clusters: Mapping[str, Cluster], services: Sequence[GlobalService]
) -> Iterator[Finding]:
    """Check each Federation. `federations` must be oldest first, because the oldest gets a trust domain."""
    cluster_by_domain = {
        cluster.spec.trust_domain: name for name, cluster in clusters.items() if cluster.spec.trust_domain
    }
    domains = {document.spec.trust_domain for document in federations}
    owners: dict[str, str] = {}
    for document in federations:
        domain = document.spec.trust_domain
        name = document.metadata.name
        owner = owners.setdefault(domain, name)
        if domain in cluster_by_domain:
            message = (
                f"{domain} is the trust domain of Cluster {cluster_by_domain[domain]}, "
                "so this Federation is ignored"
            )
            hint = "use the partner's trust domain"
            yield finding_on(Severity.ERROR, document, "spec.trustDomain", message, hint)
        elif owner != name:
            message = f"{domain} is already federated by {owner}, so this Federation is ignored"
            yield finding_on(Severity.ERROR, document, "spec.trustDomain", message, "merge them into one")
        yield from _check_bundle_endpoint(document, {*cluster_by_domain, *domains})
        yield from _check_inbound(document, services)
        yield from _check_outbound(document, clusters, services)
    yield from _check_shared_hosts(federations)


def _check_shared_hosts(federations: Sequence[Federation]) -> Iterator[Finding]:
    """Report Federations that share a host but disagree about its service. A host has one set of routes."""
    first_by_host: dict[str, tuple[str, RemoteServicePart]] = {}
    for document in federations:
        for index, remote in enumerate(document.spec.outbound.services if document.spec.outbound else ()):
            for host in document.local_hosts(remote):
                other_name, other = first_by_host.setdefault(host, (document.metadata.name, remote))
                if other != remote:
                    message = (
                        f"Federation {other_name} has other settings for {host}, "
                        "and only those of the first by priority and name apply"
                    )
                    hint = "give both the same host, furtherPorts and timeouts"
                    yield finding_on(
                        Severity.WARNING, document, f"spec.outbound.services[{index}]", message, hint
                    )


def _check_bundle_endpoint(document: Federation, known_trust_domains: set[str]) -> Iterator[Finding]:
    endpoint = document.spec.bundle_endpoint
    if endpoint is None:
        message = "without a bundle endpoint, calls will fail when the partner rotates its CA"
        hint = "ask the partner for its bundle endpoint"
        yield finding_on(Severity.INFO, document, "spec.bundleEndpoint", message, hint)
    elif (
        endpoint.spiffe_id is not None and spiffe_trust_domain(endpoint.spiffe_id) not in known_trust_domains
    ):
        domain = spiffe_trust_domain(endpoint.spiffe_id)
        message = f"the endpoint authenticates with trust domain {domain}, whose bundle is unknown"
        hint = f"add a Federation for {domain}"
        yield finding_on(Severity.WARNING, document, "spec.bundleEndpoint.spiffeId", message, hint)


def _check_inbound(document: Federation, services: Sequence[GlobalService]) -> Iterator[Finding]:
    services_by_name = {str(service.service): service for service in services}
    namespaces = sorted({service.service.namespace for service in services})
    for index, inbound in enumerate(document.spec.inbound):
        path = f"spec.inbound[{index}]"
        for position, name in enumerate(inbound.services):
            if name not in services_by_name:
                message = f"there is no GlobalService {name}"
                hint = suggest_name(name, list(services_by_name))
                yield finding_on(Severity.WARNING, document, f"{path}.services[{position}]", message, hint)
            elif all(port.protocol in _NOT_HTTP for port in services_by_name[name].spec.ports):
                message = f"{name} isn't HTTP, and federated callers can only reach HTTP services"
                yield finding_on(
                    Severity.WARNING, document, f"{path}.services[{position}]", message, "remove it"
                )
        for position, name in enumerate(inbound.namespaces):
            if name not in namespaces:
                message = f"no GlobalService is in namespace {name}"
                hint = suggest_name(name, namespaces)
                yield finding_on(Severity.WARNING, document, f"{path}.namespaces[{position}]", message, hint)
    yield from _check_shared_ports(document, services)
    if not document.spec.inbound and document.spec.outbound is None:
        message = "allows no calls in either direction; only the partner's trust bundle is stored"
        yield finding_on(Severity.INFO, document, "spec", message, "add inbound or outbound")


def _check_shared_ports(document: Federation, services: Sequence[GlobalService]) -> Iterator[Finding]:
    shareable = [
        f"{service.service}:{port.port}"
        for service in services
        if document.callers_of(service.service)
        for index, port in enumerate(service.spec.ports)
        if port.is_http or index == 0
    ]
    for entry in sorted(document.shared_ports.difference(shareable)):
        message = f"{SHARED_PORTS} lists {entry!r}, which is no HTTP port of a service in spec.inbound"
        hint = "write namespace/name:port"
        yield finding_on(Severity.WARNING, document, "metadata.annotations", message, hint)


def _check_outbound(
    document: Federation, clusters: Mapping[str, Cluster], services: Sequence[GlobalService]
) -> Iterator[Finding]:
    outbound = document.spec.outbound
    if outbound is None:
        return
    for index, name in enumerate(outbound.clusters):
        if name not in clusters:
            path, message = f"spec.outbound.clusters[{index}]", f"there is no Cluster named {name}"
            yield finding_on(Severity.WARNING, document, path, message, suggest_name(name, list(clusters)))
    host_owners = {host: str(service.service) for service in services for host in service.spec.hosts}
    for index, remote in enumerate(outbound.services):
        for host in sorted(host_owners.keys() & document.local_hosts(remote)):
            message = (
                f"{host} belongs to {host_owners[host]}, "
                "so callers reach that service instead of the partner's"
            )
            path = f"spec.outbound.services[{index}]"
            hint = "rename this Federation, or remove the host"
            yield finding_on(Severity.ERROR, document, path, message, hint)
