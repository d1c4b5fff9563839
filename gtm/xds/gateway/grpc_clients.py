# SPDX-License-Identifier: Apache-2.0
"""Builds the snapshot for proxyless gRPC clients (`xds:///HOST`), which routes to the local gateways.

The module is pure, and the snapshot has no service endpoints or keys. A client that connected directly to
endpoints would bypass the gateways' traffic split, policies and failover.
"""

from collections.abc import Collection
from functools import lru_cache

from envoy.config.cluster.v3 import cluster_pb2
from envoy.config.endpoint.v3 import endpoint_components_pb2, endpoint_pb2
from envoy.config.listener.v3 import api_listener_pb2, listener_pb2
from envoy.config.route.v3 import route_pb2
from envoy.extensions.filters.http.router.v3 import router_pb2
from envoy.extensions.filters.network.http_connection_manager.v3 import http_connection_manager_pb2

from gtm.xds.resource import CLUSTER, ENDPOINT, LISTENER, ROUTE, Resource, XdsSnapshot, make_resource
from gtm.xds.resources.cluster.circuit_breakers import default_circuit_breakers
from gtm.xds.resources.cluster.endpoints import socket_address
from gtm.xds.resources.names import ListenerName
from gtm.xds.resources.proto import ads_config_source, pack, uint32

_NAME = "gateways"
"""The name of the route configuration, cluster and load assignment that all hosts share."""

GatewayEgressAddresses = Collection[tuple[str, int]]


def build_grpc_client_snapshot(
    assignment: XdsSnapshot,
    egress_addresses: GatewayEgressAddresses,
    domains_known_to_gateways: Collection[str],
    previous: XdsSnapshot | None,
) -> XdsSnapshot:
    """Build a snapshot that routes the assignment's egress hosts to `egress_addresses` (address, port).

    A new host is added only once it is in `domains_known_to_gateways`, because gateways reject calls to
    unknown hosts. `previous` is the previous snapshot. After a start it is None, and clients may already know
    every host.
    """
    route_config = assignment.of(ROUTE).get(ListenerName.EGRESS)
    previous_listeners = previous.of(LISTENER) if previous is not None else {}
    egress_hosts = _hosts(route_config) if route_config is not None else ()
    hosts = [
        host
        for host in egress_hosts
        if previous is None or host in previous_listeners or host in domains_known_to_gateways
    ]
    stat_prefix = str(assignment.position)
    return XdsSnapshot(
        position=assignment.position,
        resources={
            LISTENER: {host: previous_listeners.get(host) or _listener(host, stat_prefix) for host in hosts},
            ROUTE: {_NAME: _route_configuration()},
            CLUSTER: {_NAME: _cluster()},
            ENDPOINT: {_NAME: _endpoints(tuple(sorted(egress_addresses)))},
        },
    )


@lru_cache(maxsize=1)
def _hosts(route_config: Resource) -> tuple[str, ...]:
    """Return the domains that a client can request, which excludes wildcards."""
    message = route_pb2.RouteConfiguration.FromString(route_config.body)
    return tuple(name for host in message.virtual_hosts for name in host.domains if "*" not in name)


def _listener(service_hostname: str, stat_prefix: str) -> Resource:
    manager = http_connection_manager_pb2.HttpConnectionManager(
        # gRPC for Node.js ignores a listener that is removed and added again, unless its content differs.
        stat_prefix=stat_prefix,
        rds=http_connection_manager_pb2.Rds(route_config_name=_NAME, config_source=ads_config_source()),
    )
    manager.http_filters.add(name="router", typed_config=pack(router_pb2.Router()))
    api_listener = api_listener_pb2.ApiListener(api_listener=pack(manager))
    return make_resource(
        LISTENER, service_hostname, listener_pb2.Listener(name=service_hostname, api_listener=api_listener)
    )


@lru_cache(maxsize=1)
def _route_configuration() -> Resource:
    message = route_pb2.RouteConfiguration(name=_NAME)
    # The gateway routes by the authority that the client sends.
    route = message.virtual_hosts.add(name=_NAME, domains=["*"]).routes.add()
    route.match.prefix, route.route.cluster = "", _NAME
    return make_resource(ROUTE, _NAME, message)


@lru_cache(maxsize=1)
def _cluster() -> Resource:
    message = cluster_pb2.Cluster(
        name=_NAME,
        type=cluster_pb2.Cluster.EDS,
        eds_cluster_config=cluster_pb2.Cluster.EdsClusterConfig(eds_config=ads_config_source()),
        # By default, gRPC rejects more than 1,024 concurrent calls.
        circuit_breakers=default_circuit_breakers(),
    )
    return make_resource(CLUSTER, _NAME, message)


@lru_cache(maxsize=1)
def _endpoints(egress_addresses: tuple[tuple[str, int], ...]) -> Resource:
    message = endpoint_pb2.ClusterLoadAssignment(cluster_name=_NAME)
    if egress_addresses:
        group = message.endpoints.add(load_balancing_weight=uint32(1))
        group.locality.zone = _NAME
        for address, port in egress_addresses:
            endpoint = endpoint_components_pb2.Endpoint(address=socket_address(address, port))
            group.lb_endpoints.add(endpoint=endpoint)
    return make_resource(ENDPOINT, _NAME, message)
