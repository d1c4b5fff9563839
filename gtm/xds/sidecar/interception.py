# SPDX-License-Identifier: Apache-2.0
"""Builds the listeners that receive an injected pod's captured connections. Pure.

Only a connection's original address and port decide where it goes. A connection that belongs to no exported
service is forwarded to that address as a byte stream, without protocol detection.
"""

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import lru_cache
from ipaddress import ip_address

from envoy.config.core.v3 import address_pb2, base_pb2
from envoy.config.listener.v3 import listener_components_pb2, listener_pb2
from envoy.config.route.v3 import route_pb2
from envoy.extensions.filters.listener.original_dst.v3 import original_dst_pb2
from envoy.extensions.filters.network.tcp_proxy.v3 import tcp_proxy_pb2

from gtm.model.ids import ServiceKey
from gtm.model.interception import INBOUND_CAPTURE_PORT, OUTBOUND_CAPTURE_PORT, ExportedKubernetesService
from gtm.model.security import ALWAYS, NEVER
from gtm.model.sidecar import OTHER_PORTS
from gtm.xds.resource import LISTENER, ROUTE, SECRET, SIDECAR, Resource, XdsSnapshot, make_resource
from gtm.xds.resources.listener import http_limits
from gtm.xds.resources.listener._caller_chains import state_filter
from gtm.xds.resources.names import WORKLOAD_TRUST, ListenerName, tcp_host
from gtm.xds.resources.proto import pack, proto_duration
from gtm.xds.resources.route.original_host import ORIGINAL_HEADER
from gtm.xds.resources.route.route_actions import header_value_option
from gtm.xds.sidecar import http, inbound, injected_clusters
from gtm.xds.sidecar.export_gaps import ServicesWithResources, services_of_pod
from gtm.xds.sidecar.identity_ports import IdentityPort, read_identity_ports
from gtm.xds.sidecar.injected_service import (
    ORIGINAL_DESTINATION,
    injected_resource_name,
)
from gtm.xds.sidecar.node import DEFAULT_INBOUND, SidecarNodeMetadata
from gtm.xds.sidecar.pod_policies import CallersByPort, admitting
from gtm.xds.sidecar.service_ports import ServicePortResources, service_ports

_LOOPBACK = {"ipv4": "127.0.0.1", "ipv6": "::1"}
_WILDCARD = {"ipv4": DEFAULT_INBOUND, "ipv6": "::"}
_WITH_IDENTITY = f"{http.GATEWAYS}|identity"


@dataclass(frozen=True, slots=True)
class InterceptedServices:
    """The cluster's exported Services, each with its packed resources, and the workloads' trust bundles."""

    services_with_resources: ServicesWithResources = ()
    trust_secret: Resource | None = None
    egress_addresses: tuple[tuple[str, int], ...] = ()
    are_gateways_blocked: bool = False
    """Whether a NetworkPolicy keeps the calling pod from reaching the gateways."""
    identity_ports: tuple[IdentityPort, ...] = ()
    """The TCP and TLS ports that need the caller's identity, also of services that run only elsewhere."""


def intercepted_services(
    assignment: XdsSnapshot,
    exported_services: Iterable[ExportedKubernetesService],
    imported_ips: Callable[[ServiceKey], tuple[str, ...]] = lambda _: (),
) -> InterceptedServices:
    """Pair the Services with their resources. A Service that the assignment lacks is not intercepted."""
    pairs = []
    for service in sorted(exported_services, key=lambda service: service.key):
        packed = assignment.of(SIDECAR).get(injected_resource_name(service.key))
        if packed is not None:
            pairs.append((service, packed))
    identity_ports = tuple(
        replace(port, imported_ips=imported_ips(port.service))
        for port in read_identity_ports(assignment.of(LISTENER).get(ListenerName.EGRESS))
    )
    return InterceptedServices(
        tuple(pairs), assignment.of(SECRET).get(WORKLOAD_TRUST), identity_ports=identity_ports
    )


def build_interception(
    intercepted: InterceptedServices,
    pod_namespace: str,
    options: SidecarNodeMetadata,
    service_account: str = "",
    unexported: ServicesWithResources = (),
    unlisted_callers: CallersByPort = (),
) -> list[Resource]:
    """Build an injected sidecar's additional resources. The namespace and account must be authenticated.

    The pod keeps enforcing the policies of the `unexported` services. Without `unlisted_callers`, the
    ports that no service lists are open.
    """
    served = (*services_of_pod(intercepted.services_with_resources, pod_namespace, options), *unexported)
    caller = f"/ns/{pod_namespace}/sa/{service_account}"
    permitted = frozenset(port.server_name for port in intercepted.identity_ports if port.admits(caller))
    resources = [
        *injected_clusters.fixed_resources(),
        *_outbound_resources(intercepted, options.ip_families, permitted),
        *_inbound_resources(served, options, unlisted_callers),
    ]
    if intercepted.identity_ports:
        resources.append(
            injected_clusters.tcp_gateways_cluster(_WITH_IDENTITY, intercepted.egress_addresses, caller)
        )
    if intercepted.trust_secret is not None:
        resources.append(intercepted.trust_secret)
    # Several ports can use the same JWKS cluster.
    return list({(resource.type_url, resource.name): resource for resource in resources}.values())


@lru_cache(maxsize=16)
def _outbound_resources(
    intercepted: InterceptedServices, ip_families: tuple[str, ...], permitted_server_names: frozenset[str]
) -> tuple[Resource, ...]:
    """Build the outbound listener and its routes, which sidecars with the same permitted TCP ports share."""
    listener = _capture_listener("outbound-capture")
    _set_addresses(listener, _LOOPBACK, ip_families, OUTBOUND_CAPTURE_PORT)
    listener.listener_filters.add(
        name="envoy.filters.listener.original_dst", typed_config=pack(original_dst_pb2.OriginalDst())
    )
    # Envoy drains all connections when a listener loses its last filter chain, so this empty one stays.
    placeholder = listener.filter_chains.add(name="placeholder").filter_chain_match
    placeholder.destination_port.value = OUTBOUND_CAPTURE_PORT
    placeholder.prefix_ranges.add(address_prefix=_LOOPBACK["ipv4"]).prefix_len.value = 32
    resources = []
    identity_names = {port.server_name for port in intercepted.identity_ports}
    for service, port, others in _intercepted_ports(intercepted, permitted_server_names):
        chain = _chain_for(port.intercepted_ips(service), port.number)
        if port.outbound_routes is not None:
            keeps_host = not (service.rewrites_host or _shares_protected_port(service, port, others))
            resources.append(_with_original_header(port.outbound_routes, keeps_host=keeps_host))
            manager = http.connection_manager(port.outbound_routes.name)
            manager.stat_prefix = "intercepted"  # Separate statistics would cost memory for each service.
            chain.filters.append(http.manager_filter(manager))
        elif (server_name := tcp_host(service.key, port.global_number)) in identity_names:
            chain.filters.extend(_identity_filters(server_name))
        elif port.gateway_port is not None:
            name = f"{http.GATEWAYS}|{port.gateway_port}"
            sockets = [(host, port.gateway_port or egress) for host, egress in intercepted.egress_addresses]
            resources.append(injected_clusters.tcp_gateways_cluster(name, sockets))
            chain.filters.append(_tcp_filter(name))
        # A chain without filters closes its connections.
        listener.filter_chains.append(chain)
    listener.filter_chains.extend(_import_chains(intercepted))
    return (make_resource(LISTENER, listener.name, listener), *resources)


def _import_chains(intercepted: InterceptedServices) -> Iterator[listener_components_pb2.FilterChain]:
    """Intercept the Services `gtm-NAME` at the ports that need an identity."""
    # Envoy rejects two chains for one address, and a user can export such a Service too.
    exported = {
        ip for service, _ in intercepted.services_with_resources for ip in service.intercepted_cluster_ips
    }
    for port in intercepted.identity_ports:
        if port.imported_ips and exported.isdisjoint(port.imported_ips):
            chain = _chain_for(port.imported_ips, port.number)
            chain.filters.extend(_identity_filters(port.server_name))
            yield chain


def _identity_filters(server_name: str) -> list[listener_components_pb2.Filter]:
    set_sni = state_filter("gtm.server_name", "envoy.network.upstream_server_name", server_name)
    return [set_sni, _tcp_filter(_WITH_IDENTITY)]


_ServicePorts = list[tuple[ExportedKubernetesService, ServicePortResources]]


def _intercepted_ports(
    intercepted: InterceptedServices, permitted_server_names: Collection[str]
) -> Iterator[tuple[ExportedKubernetesService, ServicePortResources, _ServicePorts]]:
    """Yield each port whose calls go to the gateways, and its namespace's ports that have policies."""
    by_namespace: dict[str, _ServicePorts] = {}
    for service, packed in intercepted.services_with_resources:
        ports = by_namespace.setdefault(service.key.namespace, [])
        ports.extend((service, port) for port in service_ports(service, packed))
    for ports in by_namespace.values():
        protected = [(service, port) for service, port in ports if port.is_listed and port.has_policies]
        for service, port in ports:
            is_blocked = intercepted.are_gateways_blocked or port.number in service.blocked_ports
            stays_direct = (is_blocked or service.kube_proxy_settings) and not port.requires_gateways
            is_permitted = tcp_host(service.key, port.global_number) in permitted_server_names
            if (port.uses_gateways or is_permitted) and port.intercepted_ips(service) and not stays_direct:
                yield service, port, protected


def _shares_protected_port(
    service: ExportedKubernetesService, port: ServicePortResources, protected_ports: _ServicePorts
) -> bool:
    """Return whether a Host could select another Service on the same server, and avoid its policies."""

    def inbound_routes(resources: ServicePortResources) -> list[object]:
        return [
            route
            for resource in resources.listener_dependencies
            if resource.type_url == ROUTE
            for route in route_pb2.RouteConfiguration.FromString(resource.body).virtual_hosts[0].routes
        ]

    return any(
        other.selector
        and (other.selector <= service.selector or service.selector <= other.selector)
        and other_port.target_port == port.target_port
        and inbound_routes(other_port) != inbound_routes(port)
        for other, other_port in protected_ports
    )


def _with_original_header(routes: Resource, *, keeps_host: bool) -> Resource:
    message = route_pb2.RouteConfiguration.FromString(routes.body)
    host = "%REQ(:AUTHORITY)%" if keeps_host else ""
    message.request_headers_to_add.append(
        header_value_option(ORIGINAL_HEADER, f"%DOWNSTREAM_LOCAL_ADDRESS%/{host}")
    )
    return make_resource(ROUTE, routes.name, message)


def _tcp_filter(envoy_cluster_name: str) -> listener_components_pb2.Filter:
    proxy = tcp_proxy_pb2.TcpProxy(
        stat_prefix="intercepted", cluster=envoy_cluster_name, idle_timeout=proto_duration(0)
    )
    proxy.max_connect_attempts.value = http.GATEWAY_ATTEMPTS
    return listener_components_pb2.Filter(name="envoy.filters.network.tcp_proxy", typed_config=pack(proxy))


def _chain_for(addresses: Iterable[str], port: int) -> listener_components_pb2.FilterChain:
    chain = listener_components_pb2.FilterChain()
    chain.filter_chain_match.destination_port.value = port
    for address in addresses:
        prefix = chain.filter_chain_match.prefix_ranges.add(address_prefix=address)
        prefix.prefix_len.value = ip_address(address).max_prefixlen
    return chain


def _inbound_resources(
    services: ServicesWithResources, options: SidecarNodeMetadata, unlisted_callers: CallersByPort
) -> Iterator[Resource]:
    """Yield the inbound listener, and the listeners of container ports to which it hands connections."""
    capture = _capture_listener("inbound-capture")
    _set_addresses(capture, _WILDCARD, options.ip_families, INBOUND_CAPTURE_PORT)
    capture.use_original_dst.value = True
    capture.traffic_direction = base_pb2.INBOUND
    served = _served_ports(services, options)
    if options.can_close_ports:  # As in the outbound listener, the last chain must stay.
        capture.filter_chains.add(
            name="placeholder"
        ).filter_chain_match.destination_port.value = INBOUND_CAPTURE_PORT
    open_ports = None
    if unlisted_callers:
        _restrict_unlisted_ports(capture, unlisted_callers)
        open_ports = [
            port for port, callers in unlisted_callers if port and callers == ALWAYS and port not in served
        ]
        open_ports += [number for number, port in served.items() if not port.needs_inbound_proxy]
    yield make_resource(LISTENER, capture.name, capture)
    yield injected_clusters.port_announcements(
        [number for number, port in served.items() if port.needs_inbound_proxy],
        [number for number, port in served.items() if port.has_policies],
        open_ports,
    )
    for container_port, port in served.items():
        listener = port.inbound_listener
        listener.ClearField("metadata")  # A change to it would drain the listener.
        listener.name = f"inbound|{container_port}"
        _set_addresses(listener, _WILDCARD, options.ip_families, container_port)
        yield make_resource(LISTENER, listener.name, listener)
        yield from port.listener_dependencies


def _restrict_unlisted_ports(capture: listener_pb2.Listener, unlisted_callers: CallersByPort) -> None:
    """Replace the passthrough. A chain without filters closes its connections."""
    proxy = tcp_proxy_pb2.TcpProxy.FromString(capture.default_filter_chain.filters[0].typed_config.value)
    capture.default_filter_chain.ClearField("filters")
    for port, callers in unlisted_callers:
        if port == INBOUND_CAPTURE_PORT:
            continue
        chain = capture.filter_chains.add(name=f"unlisted|{port}")
        if port != OTHER_PORTS:
            chain.filter_chain_match.destination_port.value = port
        if callers != NEVER:
            chain.filters.extend(inbound.tcp_filters(proxy, admitting(callers)))


def _served_ports(
    services: ServicesWithResources, options: SidecarNodeMetadata
) -> dict[int, ServicePortResources]:
    """Map container ports to Service ports.

    If Services share a port, one whose GlobalService lists it applies, preferably one with policies.
    """
    named_ports = options.container_ports
    ports = [port for service, packed in services for port in service_ports(service, packed)]
    ports = [port for port in ports if port.is_listed or port.has_policies]
    ports.sort(key=lambda port: (not port.is_listed, not port.has_policies))
    served: dict[int, ServicePortResources] = {}
    for port in ports:
        number = port.target_port if isinstance(port.target_port, int) else named_ports.get(port.target_port)
        if number and number != INBOUND_CAPTURE_PORT:
            served.setdefault(number, port)
    return served


def _capture_listener(name: str) -> listener_pb2.Listener:
    """Build a listener that passes connections through by default, however long they are idle."""
    proxy = tcp_proxy_pb2.TcpProxy(
        stat_prefix=name, cluster=ORIGINAL_DESTINATION, idle_timeout=proto_duration(0)
    )
    listener = listener_pb2.Listener(name=name)
    listener.per_connection_buffer_limit_bytes.value = http_limits.CONNECTION_BUFFER_BYTES
    listener.default_filter_chain.filters.add(
        name="envoy.filters.network.tcp_proxy", typed_config=pack(proxy)
    )
    return listener


def _set_addresses(
    listener: listener_pb2.Listener,
    address_by_family: Mapping[str, str],
    ip_families: Sequence[str],
    port: int,
) -> None:
    first, *others = (
        address_pb2.SocketAddress(address=address_by_family[family], port_value=port)
        for family in ip_families
    )
    listener.address.socket_address.CopyFrom(first)
    for address in others:
        listener.additional_addresses.add().address.socket_address.CopyFrom(address)
