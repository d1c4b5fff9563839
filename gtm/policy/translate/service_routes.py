# SPDX-License-Identifier: Apache-2.0
"""Combines VirtualServices and Gateway API routes into the rules of each service. Pure."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from gtm.model.document import (
    Gateway,
    GlobalService,
    TCPRoute,
    TLSRoute,
    VirtualService,
)
from gtm.model.document.index import Rank, TrackedTables, sort_by_rank
from gtm.model.ids import PortNumber, ServiceKey
from gtm.model.traffic import ConnectionRule, HostRules
from gtm.policy.incremental.memo import Memo
from gtm.policy.index.hosts import HostIndex, IstioOrGatewayApiRoute, add_unowned_hosts
from gtm.policy.translate.http_route import HttpOrGrpcRoute, route_rules
from gtm.policy.translate.public_ports import PublicPorts, find_public_ports
from gtm.policy.translate.restricted_hosts import (
    HostRestriction,
    listeners_if_restricted,
    restricted_hosts,
)
from gtm.policy.translate.restricted_ports import ClosedPorts, closing_rule, find_closed_ports
from gtm.policy.translate.tcp_route import translate_connection_routes
from gtm.policy.translate.virtual_service import host_rules, longest_timeouts
from gtm.policy.translate.virtual_service_delegate import index_delegates, merge_delegates
from gtm.policy.translate.virtual_service_owners import assign_host_owners
from gtm.policy.translate.virtual_service_tcp import connection_rules


@dataclass(frozen=True, eq=False)
class TranslatedRoutes(TrackedTables):
    """The translated routes by service; `tcp_routes` also by port.

    `lacks_backend_by_attached_host` maps each host to whether it has no backend.
    """

    http_routes: Mapping[ServiceKey, tuple[HostRules, ...]]
    lacks_backend_by_attached_host: Mapping[ServiceKey, Mapping[str, bool]]
    tcp_routes: Mapping[tuple[ServiceKey, PortNumber], tuple[ConnectionRule, ...]]
    longest_route_timeout_s: Mapping[ServiceKey, float]
    public_ports: PublicPorts
    restricted_hosts: Mapping[ServiceKey, Mapping[str, HostRestriction]]
    closed_ports: ClosedPorts


def translate_routes(
    declared: Mapping[Rank, VirtualService],
    route_documents: Mapping[Rank, HttpOrGrpcRoute],
    connection_routes: Sequence[TCPRoute | TLSRoute],
    services: Mapping[ServiceKey, GlobalService],
    host_index: HostIndex,
    memo: Memo,
    gateways: Sequence[Gateway] = (),
) -> TranslatedRoutes:
    """Translate all routes, which are ordered by age. `declared` must have no hop to an egress gateway."""
    virtual_services = memo.map_items(
        _merged_root_virtual_service,
        declared,
        index_delegates(memo.map_items(_if_delegate, declared).values()),
    )
    host_index = add_unowned_hosts(host_index, [virtual_services, route_documents], memo)
    http_routes = _translate_http_routes(virtual_services, route_documents, host_index, memo)
    tcp_routes = translate_connection_routes(connection_routes, host_index, services)
    istio_connection_routes = sort_by_rank(memo.map_items(_if_tcp_or_tls, declared))
    tcp_routes |= connection_rules(istio_connection_routes, host_index, services)
    attached_hosts: dict[ServiceKey, dict[str, bool]] = {}
    for host, service_key in sorted(host_index.backend_by_unowned_host.items()):
        attached_hosts.setdefault(service_key, {})[host] = host in host_index.hosts_without_backend
    routes: list[IstioOrGatewayApiRoute] = [
        *virtual_services.values(),
        *route_documents.values(),
        *connection_routes,
    ]
    public_ports = find_public_ports(services, routes, host_index, memo)
    timeouts = longest_timeouts(http_routes, memo)
    http_documents = {route.key: route for route in routes if not isinstance(route, TCPRoute | TLSRoute)}
    listeners = listeners_if_restricted(gateways)
    restricted = restricted_hosts(listeners, http_documents, host_index, memo)
    closed = find_closed_ports(
        listeners, [*istio_connection_routes, *connection_routes], host_index, services, public_ports
    )
    for port, names in closed.items():
        tcp_routes[port] = (closing_rule(names), *tcp_routes.get(port, ()))
    return TranslatedRoutes(
        http_routes, attached_hosts, tcp_routes, timeouts, public_ports, restricted, closed
    )


def _merged_root_virtual_service(
    document: VirtualService, delegates_by_name: Mapping[tuple[str, str], VirtualService]
) -> VirtualService | None:
    return merge_delegates(document, delegates_by_name).document if document.spec.hosts else None


def _if_delegate(document: VirtualService) -> VirtualService | None:
    return None if document.spec.hosts else document


def _if_tcp_or_tls(document: VirtualService) -> VirtualService | None:
    return document if document.spec.tcp or document.spec.tls else None


def _translate_http_routes(
    virtual_services: Mapping[Rank, VirtualService],
    route_documents: Mapping[Rank, HttpOrGrpcRoute],
    host_index: HostIndex,
    memo: Memo,
) -> Mapping[ServiceKey, tuple[HostRules, ...]]:
    owners = assign_host_owners(virtual_services, host_index, memo)
    istio_rules, gateway_api_rules = (
        host_rules(virtual_services, host_index, owners, memo),
        route_rules(route_documents, host_index, owners, memo),
    )
    if not (istio_rules and gateway_api_rules):
        return istio_rules or gateway_api_rules
    # Clients arrive through Gateways, so routes attached to one precede a VirtualService that names none.
    combined_rules = {**istio_rules, **gateway_api_rules}
    for key in gateway_api_rules.keys() & istio_rules.keys():
        combined_rules[key] = gateway_api_rules[key] + istio_rules[key]
    return combined_rules
