# SPDX-License-Identifier: Apache-2.0
"""The rules of `gtm analyze` for `routing.orderByLocality`."""

from collections.abc import Iterator

from gtm.model.document import ClientMapSpec, GlobalService, Routing
from gtm.model.geography.site_orders import (
    caller_order,
    client_orders,
    public_order,
    regions_by_client_locality,
)
from gtm.policy.analysis.all_routes import translate_all_routes
from gtm.policy.analysis.zone_copies import routing_of, routing_owners_in, zone_copies
from gtm.policy.finding import Finding, Severity, finding_on
from gtm.policy.multicluster.implicit_services import is_implied
from gtm.policy.translate.document_set import DocumentSet
from gtm.settings.validation_errors import suggest_name

_PATH = "spec.routing.orderByLocality"


def invalid_site_orders(resources: DocumentSet) -> Iterator[Finding]:
    """Reports an orderByLocality with an unknown locality or site, or that a TCP port cannot follow."""
    services = [service for service in resources.services if service.spec.routing.order_by_locality]
    if not services:
        return
    clients = regions_by_client_locality(resources.client_map.spec if resources.client_map else None)
    regions = {cluster.spec.locality.region for cluster in resources.clusters.values()}
    localities = sorted({*clients, *clients.values(), *regions} - {""})
    clusters = sorted(resources.all_clusters)
    for service in services:
        if service.spec.routing.single_active:
            message = "has no effect, because singleActive sends all traffic to the active cluster"
            yield finding_on(Severity.WARNING, service, _PATH, message, "remove one of them")
        elif service.spec.headless:
            message = "cannot hold, because a headless service has the same endpoints for all callers"
            yield finding_on(_severity(service), service, _PATH, message, "remove one of them")
        for locality in service.spec.routing.site_orders:
            if locality not in localities:
                message = (
                    f"there is no client locality or region named {locality}, so no client gets this order"
                )
                hint = suggest_name(locality, localities)
                yield finding_on(_severity(service), service, f"{_PATH}.{locality}", message, hint)
        yield from _unknown_sites(resources, service, clusters)
        yield from _shared_tcp_ports(resources, service)


def site_orders_not_served(resources: DocumentSet) -> Iterator[Finding]:
    """Reports a DnsPublication or zone transfer with a name that has orderByLocality. It has one answer."""
    client_map = resources.client_map.spec if resources.client_map else None
    for document, path, servers, zone, locality in zone_copies(resources):
        affected = [
            str(owner.service if isinstance(owner, GlobalService) else owner.key)
            for owner in routing_owners_in(resources, zone)
            if (routing := routing_of(owner))
            and routing.site_orders
            and _depends_on_client(routing, client_map)
        ]
        if not affected:
            continue
        orders = f"orderByLocality of {affected[0]}" + (
            f" and {len(affected) - 1} more" if affected[1:] else ""
        )
        hint = "delegate those names to gtm"
        if locality in regions_by_client_locality(client_map):
            message = f"{servers} all clients the answers of {locality}, whatever {orders} says"
            yield finding_on(Severity.WARNING, document, path, message, hint)
        else:
            message = f"{servers} all clients the same answer, and cannot follow {orders}"
            hint += ", or set clientLocality to the locality whose answers all may get"
            yield finding_on(Severity.ERROR, document, path, message, hint)


def _depends_on_client(routing: Routing, client_map: ClientMapSpec | None) -> bool:
    return len({order.sites if order else None for order in client_orders(routing, client_map).values()}) > 1


def _severity(service: GlobalService) -> Severity:
    """An error rejects every change, and any team's export can create an implicit service."""
    return Severity.WARNING if is_implied(service) else Severity.ERROR


def _unknown_sites(resources: DocumentSet, service: GlobalService, clusters: list[str]) -> Iterator[Finding]:
    with_targets = sorted({target.cluster for target in service.spec.targets or ()})
    exporters = resources.gateway_use.reports.get(service.service)
    for locality, sites in service.spec.routing.site_orders.items():
        for index, site in enumerate(sites):
            path = f"{_PATH}.{locality}[{index}]"
            if site in with_targets:
                continue
            if not service.spec.ports:
                message = f"the service has no target in {site}"
                yield finding_on(Severity.ERROR, service, path, message, suggest_name(site, with_targets))
            elif site not in clusters:
                message = f"there is no Cluster named {site}"
                yield finding_on(_severity(service), service, path, message, suggest_name(site, clusters))
            elif exporters and site not in exporters:
                message = f"{site} does not export the service, so it gets no traffic"
                yield finding_on(Severity.WARNING, service, path, message, "deploy the service there")


def _shared_tcp_ports(resources: DocumentSet, service: GlobalService) -> Iterator[Finding]:
    """Report the callers that would lose their sites on a port that they share with public clients."""
    spec, use = service.spec, resources.gateway_use
    tcp_ports = {port.port for port in spec.ports if port.dedicated_gateway_port}
    if not (tcp_ports and spec.hosts and use.has_gateways) or service.service in use.bypassing_services:
        return
    shared = tcp_ports.intersection(translate_all_routes(resources).public_ports.get(service.service, ()))
    if not shared:
        return
    client_map = resources.client_map.spec if resources.client_map else None
    of_clients = set(client_orders(spec.routing, client_map).values())
    with_targets = {target.cluster for target in spec.targets or ()}
    for name, cluster in resources.clusters.items():
        public = public_order(spec.routing, name, of_clients)
        if own := caller_order(spec.routing, cluster.spec.locality.region):
            is_harmless = public is not None and set(public.sites) == set(own.sites)
        else:
            is_harmless = public is None or len(public.sites) > 1
        if is_harmless or name in with_targets:
            continue
        effect = f"could use only {', '.join(public.sites)}" if public else "would not follow their order"
        message = f"the callers in {name} share TCP port {min(shared)} with public clients, so they {effect}"
        hint = "list the same sites in all orders, or give callers a service without hosts"
        yield finding_on(_severity(service), service, _PATH, message, hint)
