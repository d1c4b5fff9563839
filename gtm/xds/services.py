# SPDX-License-Identifier: Apache-2.0
"""The gRPC services of discovery: the aggregated one, and one for each type. Owns their names and methods.

Never looks into a message; responses come as octets. REST polling isn't served.
"""

from collections.abc import Awaitable, Callable, Iterator
from functools import partial
from typing import Any

import grpc
from envoy.service.discovery.v3 import discovery_pb2

from gtm.xds.resource import CLUSTER, ENDPOINT, LISTENER, ROUTE, RUNTIME, SECRET
from gtm.xds.subscription import Variant
from gtm.xds.wire import parse_request

Serve = Callable[[Any, Variant, str], Awaitable[None]]
"""Serves one stream: its context, its variant, and the one type it is for ("" = any)."""

_AGGREGATED = "envoy.service.discovery.v3.AggregatedDiscoveryService"
_SERVICES = {
    LISTENER: ("envoy.service.listener.v3.ListenerDiscoveryService", "Listeners"),
    ROUTE: ("envoy.service.route.v3.RouteDiscoveryService", "Routes"),
    CLUSTER: ("envoy.service.cluster.v3.ClusterDiscoveryService", "Clusters"),
    ENDPOINT: ("envoy.service.endpoint.v3.EndpointDiscoveryService", "Endpoints"),
    SECRET: ("envoy.service.secret.v3.SecretDiscoveryService", "Secrets"),
    RUNTIME: ("envoy.service.runtime.v3.RuntimeDiscoveryService", "Runtime"),
}


def services(serve: Serve) -> Iterator[grpc.GenericRpcHandler]:
    """Handlers of all services, for a server that isn't started yet."""
    yield _service(_AGGREGATED, "AggregatedResources", partial(_stream, serve, ""))
    for type_url, (service, noun) in _SERVICES.items():
        yield _service(service, noun, partial(_stream, serve, type_url))


async def _stream(serve: Serve, only: str, variant: Variant, _requests: Any, context: Any) -> None:
    await serve(context, variant, only)


def _service(name: str, noun: str, behave: Callable[..., Awaitable[None]]) -> grpc.GenericRpcHandler:
    whole = grpc.stream_stream_rpc_method_handler(
        partial(behave, Variant.SOTW),
        request_deserializer=partial(parse_request, discovery_pb2.DiscoveryRequest),
    )
    delta = grpc.stream_stream_rpc_method_handler(
        partial(behave, Variant.DELTA),
        request_deserializer=partial(parse_request, discovery_pb2.DeltaDiscoveryRequest),
    )
    return grpc.method_handlers_generic_handler(name, {f"Stream{noun}": whole, f"Delta{noun}": delta})
