# SPDX-License-Identifier: Apache-2.0
"""Finds Gateway listeners whose namespaces are unknown, and routes that lose another namespace's host."""

from collections.abc import Iterator
from dataclasses import replace

from gtm.model.document import Gateway, TCPRoute, TLSRoute, VirtualService
from gtm.model.document.gateway import AcceptedHost
from gtm.model.document.gateway_api.namespace_selector import (
    ALL_NAMESPACES,
    NAME_LABEL,
    NO_NAMESPACES,
    ROUTE_NAMESPACES,
)
from gtm.model.ids import ServiceKey
from gtm.policy.analysis.virtual_service import build_analysis_host_index
from gtm.policy.closed_access.record import ClosedAccess
from gtm.policy.index.hosts import ANY_HOST, HostIndex, IstioOrGatewayApiRoute, gateway_names_of, hosts_of
from gtm.policy.translate.document_set import DocumentSet
from gtm.policy.translate.tcp_route import public_ports
from gtm.policy.translate.virtual_service_delegate import merge_all_delegates
from gtm.policy.translate.virtual_service_tcp import Services, services_withheld_by_gateways


def find_unknown_selectors(resources: DocumentSet) -> Iterator[ClosedAccess]:
    """Find `Selector` listeners without a selector, or with a selector that admits no known namespace."""
    listeners = [
        (gateway, number, listener.name, namespaces)
        for gateway in resources.gateways
        for number, listener in enumerate(gateway.spec.listeners)
        if listener.allowed_routes.namespaces.source == "Selector"
        and (namespaces := gateway.selected_namespaces.get(listener.name)) in (None, NO_NAMESPACES)
    ]
    if not listeners:
        return
    routes, services, index = _index(resources)
    for gateway, number, listener_name, namespaces in listeners:
        name = _name(gateway)
        opened = tuple(
            host._replace(selected_namespaces=ALL_NAMESPACES) if host.listener_name == listener_name else host
            for host in index.listeners_by_gateway[name]
        )
        fixed = replace(index, listeners_by_gateway={**index.listeners_by_gateway, name: opened})
        lost = {
            key
            for route in routes
            if name in gateway_names_of(route)
            for key in _served(route, fixed, services) - _served(route, index, services)
        }
        yield ClosedAccess(
            cause="gateway-selector",
            resource=gateway,
            field_path=f"spec.listeners[{number}].allowedRoutes.namespaces",
            message=(
                f"listener {listener_name} has `from: Selector` without its selector, "
                "so its routes get no host of another namespace's service"
                if namespaces is None
                else f"listener {listener_name} admits no routes: its selector matches no namespace, "
                f"and gtm can evaluate only the label {NAME_LABEL}"
            ),
            fix=f'list its namespaces in the annotation {ROUTE_NAMESPACES}: "{listener_name}=NS1,NS2"',
            services=tuple(sorted({key for key, _ in lost})),
        )


def find_routes_without_gateway(resources: DocumentSet) -> Iterator[ClosedAccess]:
    """Find routes that get no public clients of another namespace's service, for lack of a Gateway."""
    if not resources.has_routes:
        return
    routes, services, index = _index(resources)
    for route in routes:
        named = gateway_names_of(route)
        missing = [name for name in named if name not in index.listeners_by_gateway]
        lost = set[ServiceKey]()
        if missing:
            created = dict.fromkeys(missing, (AcceptedHost(ANY_HOST),))
            fixed = replace(index, listeners_by_gateway={**index.listeners_by_gateway, **created})
            lost = {key for key, _ in _served(route, fixed, services) - _served(route, index, services)}
        if isinstance(route, VirtualService):
            lost.update(services_withheld_by_gateways(route, index, services))
        if not lost:
            continue
        gateways, namespace = ", ".join(missing or named), route.key.namespace
        problem = "does not exist" if missing else f"is not known to admit namespace {namespace}"
        yield ClosedAccess(
            cause="missing-gateway",
            resource=route,
            field_path="spec.gateways" if isinstance(route, VirtualService) else "spec.parentRefs",
            message=f"Gateway {gateways} {problem}, so this route does not apply to the public clients of "
            f"{', '.join(map(str, sorted(lost)))}, in another namespace",
            fix=f"apply Gateway {gateways} with a listener that admits the routes of namespace {namespace}",
            services=tuple(sorted(lost)),
        )


def _name(gateway: Gateway) -> str:
    return f"{gateway.key.namespace}/{gateway.key.name}"


def _index(resources: DocumentSet) -> tuple[list[IstioOrGatewayApiRoute], Services, HostIndex]:
    routes: list[IstioOrGatewayApiRoute] = [
        *(merged.document for merged in merge_all_delegates(resources.virtual_services)),
        *resources.gateway_routes,
    ]
    index = build_analysis_host_index(resources.proxied, (), resources.gateways, routes, resources.grants)
    services = {service.service: service for service in resources.proxied}
    return [*routes, *resources.connection_routes], services, index


def _served(
    route: IstioOrGatewayApiRoute, index: HostIndex, services: Services
) -> set[tuple[ServiceKey, str | int]]:
    """Return the services' public hosts or ports that a route gets at its Gateways."""
    if isinstance(route, TCPRoute | TLSRoute):
        return set(public_ports(route, index, services))
    if not (route.spec.http if isinstance(route, VirtualService) else route.spec.rules):
        return set()
    listeners = index.attached_listeners(route)
    hosts = {*hosts_of(route)}
    for name in hosts_of(route):
        hosts.update(*index.match_hosts(route, name).values())
    return {
        (owner, host)
        for host in hosts
        if (owner := index.public_owner(host))
        and services[owner].spec.hosts
        and host not in index.internal_hosts[owner]
        and (host in index.authorities_by_service[owner] or host not in index.service_by_host)
        and index.admits(listeners, host)
    }
