# SPDX-License-Identifier: Apache-2.0
"""Builds the inbound resources of a service's sidecars: a listener and a cluster for each port. Pure.

HTTP policies are in the route configuration, so a change applies to the next request on every connection. The
agent sets the listeners' IP address.
"""

import re
from collections.abc import Iterable, Iterator, Sequence

import msgspec
from envoy.config.cluster.v3 import cluster_pb2
from envoy.config.core.v3 import base_pb2, protocol_pb2
from envoy.config.listener.v3 import listener_components_pb2, listener_pb2
from envoy.config.route.v3 import route_components_pb2
from envoy.extensions.filters.http.header_mutation.v3 import header_mutation_pb2
from envoy.extensions.filters.listener.tls_inspector.v3 import tls_inspector_pb2
from envoy.extensions.filters.network.http_connection_manager.v3 import http_connection_manager_pb2 as hcm_pb2
from envoy.extensions.filters.network.tcp_proxy.v3 import tcp_proxy_pb2
from envoy.service.discovery.v3 import discovery_pb2
from google.protobuf.wrappers_pb2 import BytesValue

from gtm.model.connection_access import connection_access, denies_everyone
from gtm.model.ids import ServiceKey
from gtm.model.security import ServiceSecurity
from gtm.model.sidecar import InboundPort
from gtm.xds.resource import CLUSTER, LISTENER, SIDECAR, Resource, make_resource
from gtm.xds.resources import vouched_headers
from gtm.xds.resources.cluster.circuit_breakers import default_circuit_breakers
from gtm.xds.resources.cluster.endpoints import socket_address
from gtm.xds.resources.http_filters import jwt_authn_rbac, policy_bypass, token_removal
from gtm.xds.resources.listener import http_limits
from gtm.xds.resources.listener.workload_identity import PEER_HEADER, record_sidecar_caller
from gtm.xds.resources.names import (
    AUTHORIZED_ALPN,
    CALLER_METADATA,
    HOPS_HEADER,
    SERVICE_HEADER,
    WORKLOAD_HEADER,
    WORKLOAD_KEY,
)
from gtm.xds.resources.proto import pack, proto_duration
from gtm.xds.resources.route.original_host import HOST_HEADER
from gtm.xds.resources.route.route_actions import header_value_option
from gtm.xds.sidecar import authorization, http, tls
from gtm.xds.sidecar.authorization import SidecarTrustedIdentities
from gtm.xds.sidecar.node import DEFAULT_INBOUND

_OVERWRITE = base_pb2.HeaderValueOption.OVERWRITE_IF_EXISTS_OR_ADD
_DIRECT_CALLERS_FILTER = "gtm.direct_callers"


def build_inbound(
    service: ServiceKey, ports: Sequence[InboundPort], trust: SidecarTrustedIdentities
) -> Resource:
    """Build a service's inbound resources, packed into one resource for the agent."""
    resources = list(jwt_authn_rbac.build_jwks_clusters(port.security for port in ports))
    for port in ports:
        resources.extend(_port_resources(port, trust))
    return pack_resources(str(service), resources)


def pack_resources(resource_name: str, resources: Iterable[Resource]) -> Resource:
    """Pack a sidecar's resources into one resource of an assignment."""
    packed = discovery_pb2.DeltaDiscoveryResponse()
    for resource in resources:
        item = packed.resources.add(name=resource.name, version=resource.version)
        item.resource.type_url, item.resource.value = resource.type_url, resource.body
    return make_resource(SIDECAR, resource_name, packed)


def unpack_resources(packed_resources: Resource) -> list[Resource]:
    items = discovery_pb2.DeltaDiscoveryResponse.FromString(packed_resources.body).resources
    return [Resource(item.resource.type_url, item.name, item.version, item.resource.value) for item in items]


def pack_json(resource_name: str, value: object) -> Resource:
    """Pack a value that only the agent reads."""
    body = BytesValue(value=msgspec.json.encode(value))
    return pack_resources(resource_name, [make_resource(SIDECAR, resource_name, body)])


def unpack_json[Value](packed: Resource, value_type: type[Value]) -> Value:
    return msgspec.json.decode(BytesValue.FromString(unpack_resources(packed)[0].body).value, type=value_type)


def _port_resources(port: InboundPort, trust: SidecarTrustedIdentities) -> Iterator[Resource]:
    name = f"inbound|{port.port}"
    cluster = cluster_pb2.Cluster(
        name=name, connect_timeout=proto_duration(2), circuit_breakers=default_circuit_breakers()
    )
    cluster.per_connection_buffer_limit_bytes.value = http_limits.CONNECTION_BUFFER_BYTES
    cluster.load_assignment.cluster_name = name
    if port.application_address is not None:
        endpoint = cluster.load_assignment.endpoints.add().lb_endpoints.add().endpoint
        endpoint.address.CopyFrom(socket_address(*port.application_address))
    if port.protocol not in {"tcp", "tls"}:
        http.set_upstream_protocol(
            cluster, protocol_pb2.Http2ProtocolOptions() if port.protocol == "http2" else None
        )
        yield build_routes(name, name, port, trust)
    yield make_resource(CLUSTER, name, cluster)
    listener = build_listener(name, name, port, trust)
    if has_workload_rules(port, trust):
        admit_authorized_connections(listener, port, trust)
    yield make_resource(LISTENER, name, listener)


def build_listener(
    name: str,
    envoy_cluster_name: str,
    port: InboundPort,
    trust: SidecarTrustedIdentities,
    tcp_idle_timeout_s: float | None = None,
) -> listener_pb2.Listener:
    """Build a port's listener, with the mutual TLS chain first. HTTP uses the route configuration `name`."""
    protocols: Sequence[str] = ()
    if port.protocol in {"tcp", "tls"}:
        proxy = tcp_proxy_pb2.TcpProxy(stat_prefix=name, cluster=envoy_cluster_name)
        if tcp_idle_timeout_s is not None:
            proxy.idle_timeout.CopyFrom(proto_duration(tcp_idle_timeout_s))
        secure = tcp_filters(proxy, authorization.for_connections(port, trust))
        plain = tcp_filters(proxy, port.security.for_clients())
    else:
        secure = plain = [_http_filter(name, port, trust)]
        protocols = ("h2", "http/1.1")
    listener = listener_pb2.Listener(name=name, address=socket_address(DEFAULT_INBOUND, port.port))
    listener.per_connection_buffer_limit_bytes.value = http_limits.CONNECTION_BUFFER_BYTES
    chain = listener.filter_chains.add(
        filters=secure,
        transport_socket=tls.inbound_socket(protocols),
        transport_socket_connect_timeout=proto_duration(5),
    )
    if port.accepts_plaintext:
        _restrict_chain_to_tls(listener, port, chain)
        listener.filter_chains.add(filters=plain)
    return listener


def has_workload_rules(port: InboundPort, trust: SidecarTrustedIdentities) -> bool:
    """Return whether a TCP or TLS port has named callers, or other rules that admit only workloads."""
    access = connection_access(port.security, trust.fleet_trust) if port.protocol in {"tcp", "tls"} else None
    if access and access.unsupported_policies:
        return denies_everyone(port.security.for_clients())
    return access is not None and bool(access.named_callers)


def admit_authorized_connections(
    listener: listener_pb2.Listener, port: InboundPort, trust: SidecarTrustedIdentities
) -> None:
    """Add a chain for the callers that a gateway has admitted. It has no policy, so no edit drains it."""
    direct = listener.filter_chains[0]
    if not port.accepts_plaintext:
        _inspect_tls(listener, port)
        if port.protocol == "tcp":
            direct.filter_chain_match.transport_protocol = "tls"  # as without STRICT, so it drains nothing
    elif denies_everyone(port.security.for_clients()):
        del listener.filter_chains[1]  # RBAC would deny the caller only after connecting to the server.
    # The agent runs leader checks.
    peers = [trust.gateway_spiffe_id, trust.gateway_spiffe_id.replace("/gtm/gateway/", "/gtm/agent/")]
    chain = listener.filter_chains.add(
        name="authorized",
        filter_chain_match=direct.filter_chain_match,
        filters=tcp_filters(
            tcp_proxy_pb2.TcpProxy.FromString(direct.filters[-1].typed_config.value), ServiceSecurity()
        ),
        transport_socket=tls.inbound_socket((), [re.escape(peer) for peer in peers]),
        transport_socket_connect_timeout=direct.transport_socket_connect_timeout,
    )
    chain.filter_chain_match.application_protocols[:] = [AUTHORIZED_ALPN]


def _inspect_tls(listener: listener_pb2.Listener, port: InboundPort) -> None:
    inspector = pack(tls_inspector_pb2.TlsInspector())
    listener.listener_filters.add(name="envoy.filters.listener.tls_inspector", typed_config=inspector)
    # A client that sends nothing is waiting for the server to speak first, in plaintext.
    listener.continue_on_listener_filters_timeout = True
    listener.listener_filters_timeout.CopyFrom(proto_duration(15 if port.protocol.startswith("http") else 1))


def _restrict_chain_to_tls(
    listener: listener_pb2.Listener, port: InboundPort, mtls_chain: listener_components_pb2.FilterChain
) -> None:
    """Limit the mutual TLS chain to the connections that start a handshake with the sidecar."""
    _inspect_tls(listener, port)
    if port.protocol == "tls":
        # Only the ALPN tells a gateway's handshake from one that is meant for the application.
        mtls_chain.filter_chain_match.application_protocols.append("istio")
    else:
        mtls_chain.filter_chain_match.transport_protocol = "tls"


def tcp_filters(
    proxy: tcp_proxy_pb2.TcpProxy, security: ServiceSecurity
) -> list[listener_components_pb2.Filter]:
    return [
        listener_components_pb2.Filter(
            name="gtm.rbac", typed_config=pack(jwt_authn_rbac.build_network_rbac(security))
        ),
        listener_components_pb2.Filter(name="envoy.filters.network.tcp_proxy", typed_config=pack(proxy)),
    ]


def _http_filter(
    route_config_name: str, port: InboundPort, trust: SidecarTrustedIdentities
) -> listener_components_pb2.Filter:
    no_changes = pack(header_mutation_pb2.HeaderMutation())
    filters = [hcm_pb2.HttpFilter(name=_DIRECT_CALLERS_FILTER, typed_config=no_changes, disabled=True)]
    filters += jwt_authn_rbac.build_auth_filters([port.security], is_last_hop=True)
    filters += token_removal.build_removal_filters(port.security.jwt_issuers)
    manager = http.connection_manager(route_config_name, filters)
    # Path policies must see the path as the application will interpret it.
    manager.normalize_path.value = True
    manager.common_http_protocol_options.max_connection_duration.CopyFrom(
        proto_duration(tls.MAX_CONNECTION_S)
    )
    manager.http1_safe_max_connection_duration = True
    manager.forward_client_cert_details = manager.SANITIZE_SET
    manager.set_current_client_cert_details.uri = True
    record_sidecar_caller(manager, trust.gateway_spiffe_id, trust.trust_domain)
    return http.manager_filter(manager)


def build_routes(
    route_config_name: str, envoy_cluster_name: str, port: InboundPort, trust: SidecarTrustedIdentities
) -> Resource:
    proxied, direct = http.route_to(envoy_cluster_name), http.route_to(envoy_cluster_name)
    peer = proxied.match.headers.add(name=PEER_HEADER)
    peer.string_match.exact = f"peer={trust.gateway_spiffe_id}"
    _remove_vouched_headers(direct, port.security)
    caller = f"%DYNAMIC_METADATA({CALLER_METADATA}:{WORKLOAD_KEY})%"
    for route, security in (
        (proxied, authorization.for_gateway_requests(port, trust)),
        (direct, authorization.for_direct_requests(port, trust)),
    ):
        jwt_authn_rbac.apply_security(route, security)
        route.request_headers_to_remove.extend((PEER_HEADER, SERVICE_HEADER, HOST_HEADER))
        route.request_headers_to_add.append(header_value_option(WORKLOAD_HEADER, caller, _OVERWRITE))
    rejections = [policy_bypass.tunnel_rejection()] if port.security.has_any_policy else []
    return http.route_configuration(route_config_name, [*rejections, proxied, direct])


def _remove_vouched_headers(route: route_components_pb2.Route, security: ServiceSecurity) -> None:
    """Remove the headers that only a gateway or a verified token may set, before the policies read them."""
    from_tokens = [
        name
        for issuer in security.jwt_issuers
        for name in (issuer.payload_header, *(header for header, _ in issuer.header_claim_pairs))
        if name
    ]
    config = header_mutation_pb2.HeaderMutationPerRoute()
    steps = config.mutations.request_mutations
    steps.append(vouched_headers.removal(vouched_headers.untrusted_pattern([HOPS_HEADER, PEER_HEADER])))
    steps.add(remove=vouched_headers.CLIENT_ADDRESS_HEADER)
    if from_tokens:
        steps.append(vouched_headers.removal_of_spellings(from_tokens))
    route.typed_per_filter_config[_DIRECT_CALLERS_FILTER].CopyFrom(pack(config))
