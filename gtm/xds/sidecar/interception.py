# SPDX-License-Identifier: Apache-2.0
"""Builds the listeners that receive an injected pod's captured connections. Pure.

Only a connection's original address and port decide where it goes. A connection that belongs to no exported
service is forwarded to that address as a byte stream, without protocol detection.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cache, lru_cache
from ipaddress import ip_address

from envoy.config.cluster.v3 import cluster_pb2
from envoy.config.core.v3 import address_pb2, base_pb2
from envoy.config.listener.v3 import listener_components_pb2, listener_pb2
from envoy.extensions.filters.listener.original_dst.v3 import original_dst_pb2
from envoy.extensions.filters.network.tcp_proxy.v3 import tcp_proxy_pb2
from envoy.extensions.upstreams.http.v3 import http_protocol_options_pb2
from google.protobuf.wrappers_pb2 import StringValue

from gtm.model.interception import INBOUND_CAPTURE_PORT, OUTBOUND_CAPTURE_PORT, ExportedKubernetesService
from gtm.model.sidecar import OTHER_PORTS
from gtm.xds.resource import CLUSTER, LISTENER, ROUTE, SECRET, SIDECAR, Resource, XdsSnapshot, make_resource
from gtm.xds.resources.cluster.circuit_breakers import default_circuit_breakers
from gtm.xds.resources.listener import http_limits
from gtm.xds.resources.names import WORKLOAD_TRUST
from gtm.xds.resources.proto import as_field, pack, pack_into, proto_duration
from gtm.xds.sidecar import http
from gtm.xds.sidecar.inbound import unpack_resources
from gtm.xds.sidecar.injected_service import (
    GATEWAYS_THEN_DIRECT,
    ORIGINAL_DESTINATION,
    POLICY_METADATA,
    UNLISTED_PREFIX,
    injected_resource_name,
    outbound_name,
    unlisted_name,
)
from gtm.xds.sidecar.node import DEFAULT_INBOUND, SidecarNodeMetadata

_LOOPBACK = {"ipv4": "127.0.0.1", "ipv6": "::1"}
_WILDCARD = {"ipv4": DEFAULT_INBOUND, "ipv6": "::"}
_COMPOSITE_TYPE = "type.googleapis.com/envoy.extensions.clusters.composite.v3.ClusterConfig"
_KEEPALIVE_S = 60


@dataclass(frozen=True, slots=True)
class InterceptedServices:
    """The cluster's exported Services, each with its packed resources, and the workloads' trust bundles."""

    services_with_resources: tuple[tuple[ExportedKubernetesService, Resource], ...] = ()
    trust_secret: Resource | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class _ServicePortResources:
    """A Kubernetes Service's port with its resources. Only HTTP ports have routes."""

    number: int
    target_port: int | str
    inbound_listener: listener_pb2.Listener
    listener_dependencies: Sequence[Resource]
    outbound_routes: Resource | None

    @property
    def has_policies(self) -> bool:
        return POLICY_METADATA in self.inbound_listener.metadata.filter_metadata

    @property
    def is_listed(self) -> bool:
        """Whether the GlobalService has this port."""
        return not self.inbound_listener.name.startswith(UNLISTED_PREFIX)


def intercepted_services(
    assignment: XdsSnapshot, exported_services: Iterable[ExportedKubernetesService]
) -> InterceptedServices:
    """Pair the Services with their resources. A Service that the assignment lacks is not intercepted."""
    pairs = []
    for service in sorted(exported_services, key=lambda service: service.key):
        packed = assignment.of(SIDECAR).get(injected_resource_name(service.key))
        if packed is not None:
            pairs.append((service, packed))
    return InterceptedServices(tuple(pairs), assignment.of(SECRET).get(WORKLOAD_TRUST))


def build_interception(
    intercepted: InterceptedServices, pod_namespace: str, options: SidecarNodeMetadata
) -> list[Resource]:
    """Build an injected sidecar's additional resources. `pod_namespace` must be authenticated."""
    resources = [
        _original_destination_cluster(),
        _fallback_cluster(),
        *_outbound_resources(intercepted, options.ip_families),
        *_inbound_resources(intercepted, pod_namespace, options),
    ]
    if intercepted.trust_secret is not None:
        resources.append(intercepted.trust_secret)
    # Several ports can use the same JWKS cluster.
    return list({(resource.type_url, resource.name): resource for resource in resources}.values())


def _service_ports(
    service: ExportedKubernetesService, packed_resources: Resource
) -> Iterator[_ServicePortResources]:
    resources = unpack_resources(packed_resources)
    routes = {resource.name: resource for resource in resources if resource.type_url == ROUTE}
    jwks_clusters = [resource for resource in resources if resource.type_url == CLUSTER]
    listeners = [
        listener_pb2.Listener.FromString(resource.body)
        for resource in resources
        if resource.type_url == LISTENER and not resource.name.startswith(UNLISTED_PREFIX)
    ]
    listener_by_port = {listener.address.socket_address.port_value: listener for listener in listeners}
    if listeners and next(iter(listener_by_port)) not in dict(service.target_ports):
        # As on the gateways, the first ports correspond even if their numbers differ.
        first_number, _ = service.target_ports[0]
        listener_by_port.setdefault(first_number, listeners[0])
    for number, target in service.target_ports:
        listener = listener_by_port.get(number) or _unlisted_listener(service, number, resources)
        if listener is None:
            continue
        global_port = listener.address.socket_address.port_value
        inbound_routes = routes.get(listener.name)
        yield _ServicePortResources(
            number=number,
            target_port=target,
            inbound_listener=listener,
            listener_dependencies=[inbound_routes, *jwks_clusters] if inbound_routes else [],
            outbound_routes=routes.get(outbound_name(service.key, global_port)),
        )


def _unlisted_listener(
    service: ExportedKubernetesService, service_port: int, service_resources: Iterable[Resource]
) -> listener_pb2.Listener | None:
    """Return the listener for a port that the GlobalService omits, if the service has any policy."""
    listeners = {resource.name: resource for resource in service_resources if resource.type_url == LISTENER}
    for number in (service_port, OTHER_PORTS):
        name = unlisted_name(service.key, number, is_http=service_port in service.http_ports)
        if name in listeners:
            return listener_pb2.Listener.FromString(listeners[name].body)
    return None


@lru_cache(maxsize=4)
def _outbound_resources(
    intercepted: InterceptedServices, ip_families: tuple[str, ...]
) -> tuple[Resource, ...]:
    """Build the outbound listener and its routes, which all of the cluster's sidecars share."""
    listener = _capture_listener("outbound-capture")
    _set_addresses(listener, _LOOPBACK, ip_families, OUTBOUND_CAPTURE_PORT)
    listener.listener_filters.add(
        name="envoy.filters.listener.original_dst", typed_config=pack(original_dst_pb2.OriginalDst())
    )
    # Envoy drains all connections when a listener loses its last filter chain, so this empty one stays.
    placeholder = listener.filter_chains.add(name="placeholder").filter_chain_match
    placeholder.destination_port.value = OUTBOUND_CAPTURE_PORT
    placeholder.prefix_ranges.add(address_prefix=_LOOPBACK["ipv4"]).prefix_len.value = 32
    routes = []
    for service, packed in intercepted.services_with_resources:
        for port in _service_ports(service, packed):
            if service.intercepted_cluster_ips and port.outbound_routes is not None:
                routes.append(port.outbound_routes)
                listener.filter_chains.append(_http_chain(service, port.number, port.outbound_routes.name))
    return (make_resource(LISTENER, listener.name, listener), *routes)


def _http_chain(
    service: ExportedKubernetesService, port: int, route_config_name: str
) -> listener_components_pb2.FilterChain:
    manager = http.connection_manager(route_config_name)
    manager.stat_prefix = "intercepted"  # Separate statistics would cost memory for each service.
    chain = listener_components_pb2.FilterChain(filters=[http.manager_filter(manager)])
    chain.filter_chain_match.destination_port.value = port
    for address in service.intercepted_cluster_ips:
        prefix = chain.filter_chain_match.prefix_ranges.add(address_prefix=address)
        prefix.prefix_len.value = ip_address(address).max_prefixlen
    return chain


def _inbound_resources(
    intercepted: InterceptedServices, pod_namespace: str, options: SidecarNodeMetadata
) -> Iterator[Resource]:
    """Yield the inbound listener, and the listeners of container ports to which it hands connections."""
    capture = _capture_listener("inbound-capture")
    _set_addresses(capture, _WILDCARD, options.ip_families, INBOUND_CAPTURE_PORT)
    capture.use_original_dst.value = True
    capture.traffic_direction = base_pb2.INBOUND
    yield make_resource(LISTENER, capture.name, capture)
    for container_port, port in _served_ports(intercepted, pod_namespace, options).items():
        listener = port.inbound_listener
        listener.ClearField("metadata")  # A change to it would drain the listener.
        listener.name = f"inbound|{container_port}"
        _set_addresses(listener, _WILDCARD, options.ip_families, container_port)
        yield make_resource(LISTENER, listener.name, listener)
        yield from port.listener_dependencies


def _served_ports(
    intercepted: InterceptedServices, pod_namespace: str, options: SidecarNodeMetadata
) -> dict[int, _ServicePortResources]:
    """Map container ports to Service ports.

    If Services share a port, one whose GlobalService lists it applies, preferably one with policies.
    """
    labels, named_ports = options.pod_labels, options.container_ports
    ports: list[_ServicePortResources] = []
    for service, packed in intercepted.services_with_resources:
        if service.key.namespace == pod_namespace and service.selector and service.selector <= labels:
            ports.extend(_service_ports(service, packed))
    ports = [port for port in ports if port.is_listed or port.has_policies]
    ports.sort(key=lambda port: (not port.is_listed, not port.has_policies))
    served: dict[int, _ServicePortResources] = {}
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


def _base_envoy_cluster(name: str) -> cluster_pb2.Cluster:
    cluster = cluster_pb2.Cluster(
        name=name,
        lb_policy=cluster_pb2.Cluster.CLUSTER_PROVIDED,
        connect_timeout=proto_duration(10),
        circuit_breakers=default_circuit_breakers(),
    )
    cluster.per_connection_buffer_limit_bytes.value = http_limits.CONNECTION_BUFFER_BYTES
    return cluster


@cache
def _original_destination_cluster() -> Resource:
    cluster = _base_envoy_cluster(ORIGINAL_DESTINATION)
    cluster.type = cluster_pb2.Cluster.ORIGINAL_DST
    # The application's own keepalive probes end at the sidecar.
    cluster.upstream_connection_options.tcp_keepalive.keepalive_time.value = _KEEPALIVE_S
    options = http_protocol_options_pb2.HttpProtocolOptions()
    options.common_http_protocol_options.max_headers_count.value = http_limits.MAX_HEADERS
    protocols = options.use_downstream_protocol_config
    protocols.http_protocol_options.SetInParent()
    protocols.http2_protocol_options.allow_connect = True
    http_limits.set_flow_control_windows(protocols.http2_protocol_options, http_limits.LOCAL_WINDOW)
    pack_into(cluster.typed_extension_protocol_options[options.DESCRIPTOR.full_name], options)
    return make_resource(CLUSTER, cluster.name, cluster)


@cache
def _fallback_cluster() -> Resource:
    """Build a composite cluster, which selects a cluster by attempt, so the fallback needs no agent."""
    attempts = [http.GATEWAYS] * http.GATEWAY_ATTEMPTS + [ORIGINAL_DESTINATION]
    cluster = _base_envoy_cluster(GATEWAYS_THEN_DIRECT)
    cluster.cluster_type.name = "envoy.clusters.composite"
    # xds-protos lacks this message. Its field 1 lists the entries, and an entry's field 1 is its name.
    config = cluster.cluster_type.typed_config
    config.type_url = _COMPOSITE_TYPE
    config.value = b"".join(as_field(1, StringValue(value=name)) for name in attempts)
    return make_resource(CLUSTER, cluster.name, cluster)
