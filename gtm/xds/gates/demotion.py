# SPDX-License-Identifier: Apache-2.0
"""Builds the hop before a local gate that ends the TCP sessions of an endpoint whose leader check fails.

The hop admits every connection, so only the gate and the service's cluster decide where a session starts.
"""

from collections.abc import Iterable, Iterator

from envoy.config.cluster.v3.cluster_pb2 import Cluster
from envoy.config.core.v3.base_pb2 import TransportSocket
from envoy.config.endpoint.v3.endpoint_components_pb2 import LbEndpoint

from gtm.model.ids import ServiceKey
from gtm.xds.gates.gate import Gate, tcp_listener, through_internal_listener
from gtm.xds.leader.orders import CheckedEndpoint
from gtm.xds.leader.roles import endpoint_role_check, role_endpoint
from gtm.xds.resource import CLUSTER, ENDPOINT, Resource, make_resource
from gtm.xds.resources import names
from gtm.xds.resources.cluster.circuit_breakers import default_circuit_breakers
from gtm.xds.resources.cluster.endpoints import empty_assignment
from gtm.xds.resources.listener import http_limits, internal
from gtm.xds.resources.proto import ads_config_source


def demotion_hop(service: ServiceKey) -> str:
    return f"gtm-demotion|{service}"


def demotion_resources(
    service: ServiceKey, endpoints: Iterable[CheckedEndpoint], socket: str
) -> Iterator[Resource]:
    """Yield the hop's listener, cluster and endpoints. Keep the first two the same across releases."""
    name = demotion_hop(service)
    yield tcp_listener(name)
    cluster = hop_cluster(name)
    cluster.transport_socket.CopyFrom(through_internal_listener(TransportSocket()))
    yield make_resource(CLUSTER, name, cluster)
    assignment = empty_assignment(name)
    group = assignment.endpoints.add()
    for endpoint in hop_endpoints(service, endpoints, socket):
        internal.redirect(endpoint, Gate(service, names.LOCAL_ZONE).name)
        group.lb_endpoints.append(endpoint)
    yield make_resource(ENDPOINT, name, assignment)


def hop_cluster(name: str) -> Cluster:
    """Begin a cluster that uses the endpoint that the service's cluster chose, and checks its role."""
    cluster = Cluster(
        name=name,
        type=Cluster.EDS,
        eds_cluster_config=Cluster.EdsClusterConfig(eds_config=ads_config_source()),
        health_checks=[endpoint_role_check()],
        close_connections_on_host_health_failure=True,
        circuit_breakers=default_circuit_breakers(),
    )
    cluster.per_connection_buffer_limit_bytes.value = http_limits.CONNECTION_BUFFER_BYTES
    cluster.common_lb_config.update_merge_window.SetInParent()
    # The key is the endpoint's address. Its subset has one host, which panic mode uses even if unhealthy.
    cluster.lb_subset_config.subset_selectors.add(keys=["hash_key"])
    return cluster


def hop_endpoints(
    service: ServiceKey, endpoints: Iterable[CheckedEndpoint], socket: str
) -> Iterator[LbEndpoint]:
    """Yield a host for each port of each endpoint."""
    for checked in endpoints:
        for port in checked.ports:
            yield role_endpoint(service, checked, port, socket)
