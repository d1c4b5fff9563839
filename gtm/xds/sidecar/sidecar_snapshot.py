# SPDX-License-Identifier: Apache-2.0
"""Builds a sidecar's snapshot: the outbound listener, its service's inbound listeners and its secrets. Pure.

All outbound requests go to the local gateways, which route them by host. From the assignment, a sidecar gets
only its own service's inbound resources and the public trust bundles.
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from functools import lru_cache

from envoy.config.cluster.v3 import cluster_pb2
from envoy.config.core.v3 import protocol_pb2
from envoy.config.endpoint.v3 import endpoint_pb2
from envoy.config.listener.v3 import listener_pb2

from gtm.model.ids import ClusterName, HostOrIp, PortNumber, Position, ServiceKey
from gtm.xds.resource import (
    CLUSTER,
    ENDPOINT,
    LISTENER,
    SECRET,
    SIDECAR,
    Resource,
    XdsSnapshot,
    make_resource,
    make_snapshot,
)
from gtm.xds.resources.cluster.circuit_breakers import default_circuit_breakers
from gtm.xds.resources.cluster.endpoints import socket_address
from gtm.xds.resources.listener import http_limits
from gtm.xds.resources.names import WORKLOAD_TRUST, gateway_id
from gtm.xds.resources.proto import ads_config_source, proto_duration
from gtm.xds.resources.route.original_host import ORIGINAL_HEADER
from gtm.xds.resources.tls.secrets import validator
from gtm.xds.sidecar import http, tls
from gtm.xds.sidecar.inbound import unpack_resources
from gtm.xds.sidecar.node import SidecarNodeMetadata

_OUTBOUND = "outbound"


@dataclass(frozen=True, slots=True, kw_only=True)
class SidecarClusterSettings:
    """The sidecar's cluster: its trust bundle, and the address and port of each egress listener."""

    name: ClusterName
    trust_domain: str
    bundle_pem: str
    egress_addresses: tuple[tuple[HostOrIp, PortNumber], ...]


def inbound_resources(
    assignment: XdsSnapshot, namespace: str, service_name: str
) -> tuple[Resource, Resource] | None:
    """Return a service's packed inbound resources and their trust bundles, if it has inbound ports.

    `namespace` must be that of the authenticated workload.
    """
    packed = assignment.of(SIDECAR).get(str(ServiceKey(namespace, service_name)))
    trust = assignment.of(SECRET).get(WORKLOAD_TRUST)
    return (packed, trust) if packed is not None and trust is not None else None


def build_sidecar_snapshot(
    local_cluster: SidecarClusterSettings,
    options: SidecarNodeMetadata,
    key_pair: Resource,
    packed_inbound_and_trust: tuple[Resource, Resource] | None,
    interception_resources: Iterable[Resource] = (),
) -> XdsSnapshot:
    """Build a sidecar's snapshot. `packed_inbound_and_trust` is the result of `inbound_resources`."""
    resources = [key_pair, *_gateway_resources(local_cluster), _outbound_listener(*options.outbound_socket)]
    if packed_inbound_and_trust is not None:
        packed, trust = packed_inbound_and_trust
        resources += [trust, *_unpack_inbound(packed, options.inbound)]
    return make_snapshot(Position(0, 0), [*resources, *interception_resources])


def _unpack_inbound(packed_resources: Resource, bind_address: str) -> Iterator[Resource]:
    """Yield a service's inbound resources, with the listeners bound to `bind_address`."""
    for resource in unpack_resources(packed_resources):
        if resource.type_url == LISTENER:
            listener = listener_pb2.Listener.FromString(resource.body)
            listener.address.CopyFrom(
                socket_address(bind_address, listener.address.socket_address.port_value)
            )
            yield make_resource(LISTENER, resource.name, listener)
        else:
            yield resource


def _outbound_listener(address: str, port: int) -> Resource:
    listener = listener_pb2.Listener(name=_OUTBOUND, address=socket_address(address, port))
    listener.per_connection_buffer_limit_bytes.value = http_limits.CONNECTION_BUFFER_BYTES
    listener.filter_chains.add(filters=[http.manager_filter(http.connection_manager(_OUTBOUND))])
    return make_resource(LISTENER, _OUTBOUND, listener)


@lru_cache(maxsize=1)
def _gateway_resources(local_cluster: SidecarClusterSettings) -> tuple[Resource, ...]:
    """Build the route, cluster, endpoints and validator that lead to the gateways."""
    route = http.route_to_gateways()
    route.request_headers_to_remove.append(ORIGINAL_HEADER)
    endpoints = endpoint_pb2.ClusterLoadAssignment(cluster_name=http.GATEWAYS)
    group = endpoints.endpoints.add()
    for address, port in local_cluster.egress_addresses:
        group.lb_endpoints.add().endpoint.address.CopyFrom(socket_address(address, port))
    identities = [gateway_id(local_cluster.trust_domain, local_cluster.name)]
    return (
        http.route_configuration(_OUTBOUND, [route]),
        make_resource(CLUSTER, http.GATEWAYS, _gateway_cluster(local_cluster.name)),
        make_resource(ENDPOINT, http.GATEWAYS, endpoints),
        validator(tls.OWN_GATEWAY_TRUST, {local_cluster.trust_domain: local_cluster.bundle_pem}, identities),
    )


def _gateway_cluster(local_cluster_name: ClusterName) -> cluster_pb2.Cluster:
    cluster = cluster_pb2.Cluster(
        name=http.GATEWAYS,
        type=cluster_pb2.Cluster.EDS,
        eds_cluster_config=cluster_pb2.Cluster.EdsClusterConfig(eds_config=ads_config_source()),
        connect_timeout=proto_duration(2),
        circuit_breakers=default_circuit_breakers(),
        transport_socket=tls.outbound_socket(local_cluster_name),
    )
    cluster.per_connection_buffer_limit_bytes.value = http_limits.CONNECTION_BUFFER_BYTES
    # Eject only unreachable gateways. A 5xx response is about a service, not about the gateway.
    outliers = cluster.outlier_detection
    outliers.split_external_local_origin_errors = True
    outliers.enforcing_consecutive_5xx.value = outliers.enforcing_success_rate.value = 0
    outliers.max_ejection_percent.value = 50
    options = protocol_pb2.Http2ProtocolOptions()
    options.connection_keepalive.interval.CopyFrom(proto_duration(30))
    options.connection_keepalive.timeout.CopyFrom(proto_duration(20))
    http.set_upstream_protocol(cluster, options)
    return cluster
