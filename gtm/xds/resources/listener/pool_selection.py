# SPDX-License-Identifier: Apache-2.0
"""Lets a service's cluster choose among the connection pools behind a peer's internal listener.

A pool has one connect timeout, so a service with a longer one needs another pool. Envoy closes the streams of
a listener that is changed or removed, but lets those of a cluster finish. The listener therefore names no
pool. It takes the name from the metadata of the service's cluster, by way of filter state and a header.
"""

from collections.abc import Sequence

from envoy.config.cluster.v3.cluster_pb2 import Cluster
from envoy.config.core.v3.base_pb2 import HeaderValueOption
from envoy.config.listener.v3.listener_components_pb2 import Filter
from envoy.config.listener.v3.listener_pb2 import Listener
from envoy.config.route.v3.route_components_pb2 import Route
from envoy.extensions.filters.network.http_connection_manager.v3.http_connection_manager_pb2 import (
    HttpConnectionManager,
)
from envoy.extensions.filters.network.set_filter_state.v3 import set_filter_state_pb2
from envoy.extensions.http.early_header_mutation.header_mutation.v3.header_mutation_pb2 import HeaderMutation
from envoy.extensions.transport_sockets.internal_upstream.v3.internal_upstream_pb2 import (
    InternalUpstreamTransport,
)

from gtm.xds.resource import LISTENER, Resource, make_resource
from gtm.xds.resources.listener import internal
from gtm.xds.resources.proto import pack

_NAMESPACE, _KEY = "gtm.pool", "variant"


def choose_pool(cluster: Cluster, pool_name_suffix: str) -> None:
    """Make a cluster with redirected endpoints use the pools whose names end in `pool_name_suffix`."""
    if not pool_name_suffix:
        return
    cluster.metadata.filter_metadata[_NAMESPACE].fields[_KEY].string_value = pool_name_suffix
    socket = cluster.transport_socket_matches[0].transport_socket
    config = InternalUpstreamTransport.FromString(socket.typed_config.value)
    config.passthrough_metadata.add(name=_NAMESPACE).kind.cluster.SetInParent()
    socket.typed_config.CopyFrom(pack(config))


def pool_listener(name: str, envoy_cluster_prefix: str, routes: Sequence[Route]) -> Resource:
    """Build a peer's internal listener.

    `routes` name the default clusters, which start with `envoy_cluster_prefix`.
    """
    listener = Listener.FromString(internal.listener(name, routes).body)
    filters = listener.filter_chains[0].filters
    manager = HttpConnectionManager.FromString(filters[-1].typed_config.value)
    host, mutation = manager.route_config.virtual_hosts[0], HeaderMutation()
    clusters = sorted({route.route.cluster for route in routes})
    headers = {cluster: f"x-gtm-pool-{index}" for index, cluster in enumerate(clusters)}
    for cluster, header in headers.items():
        option = mutation.mutations.add().append
        option.header.key = header
        option.header.value = (
            f"%FILTER_STATE({_NAMESPACE}:PLAIN)%{cluster.removeprefix(envoy_cluster_prefix)}"
        )
        option.append_action = HeaderValueOption.OVERWRITE_IF_EXISTS_OR_ADD
        host.request_headers_to_remove.append(header)
    for route in host.routes:
        route.route.cluster_header = headers[route.route.cluster]
    manager.early_header_mutation_extensions.add(
        name="envoy.http.early_header_mutation.header_mutation", typed_config=pack(mutation)
    )
    filters[-1].typed_config.CopyFrom(pack(manager))
    # Requests inherit their connection's filter state, but not its metadata.
    state = set_filter_state_pb2.Config()
    text = state.on_new_connection.add(object_key=_NAMESPACE, factory_key="envoy.string").format_string
    text.text_format_source.inline_string = f"{envoy_cluster_prefix}%DYNAMIC_METADATA({_NAMESPACE}:{_KEY})%"
    text.omit_empty_values = True
    filters.insert(0, Filter(name="envoy.filters.network.set_filter_state", typed_config=pack(state)))
    return make_resource(LISTENER, name, listener)
