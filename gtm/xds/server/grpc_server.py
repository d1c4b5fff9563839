# SPDX-License-Identifier: Apache-2.0
"""The xDS gRPC server: ADS and the per-type discovery services, in both protocol variants. IO.

It serves snapshots from a `SnapshotCache`, admits each client to a view, and tracks client status and
metrics.
"""

import asyncio
import itertools
import secrets
import time
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Any, cast

import grpc
import structlog
from envoy.service.discovery.v3 import discovery_pb2
from prometheus_client import CollectorRegistry, Counter, Gauge, Histogram

from gtm.identity.mtls.grpc_credentials import peer_spiffe_ids_from_grpc
from gtm.model.errors import ListenError, WireError
from gtm.model.ids import Position
from gtm.xds.protocol.client_status import ClientStatus, merge_statuses
from gtm.xds.protocol.messages import PUSH_FEATURE, NodeInfo, PeerIdentity, parse_request, read_node
from gtm.xds.protocol.subscription import Variant, XdsNack, XdsResponse
from gtm.xds.rate_limiter import AdmissionRate
from gtm.xds.resource import ASSIGNMENT, CLUSTER, ENDPOINT, LISTENER, PUSH_ORDER, ROUTE, RUNTIME, SECRET
from gtm.xds.server.assignment_stream import AssignmentStream
from gtm.xds.server.config_dump import XdsResourceSyncStatus, resource_statuses
from gtm.xds.server.response_cache import XdsResponseCache
from gtm.xds.server.snapshot_cache import SnapshotCache
from gtm.xds.server.stream import XdsStream

__all__ = ["ClientStatus", "NodeInfo", "PeerIdentity", "SnapshotCache", "XdsServer"]

_log = structlog.get_logger()

_Untyped = Any
"""Objects from grpc.aio, which has no type annotations."""

_MESSAGE_LIMIT_BYTES = 64 * 1024 * 1024
_OPTIONS = (
    ("grpc.so_reuseport", 0),
    ("grpc.max_receive_message_length", _MESSAGE_LIMIT_BYTES),
    ("grpc.max_send_message_length", -1),
    ("grpc.keepalive_time_ms", 15_000),
    ("grpc.keepalive_timeout_ms", 10_000),
    # The default is one minute. An Envoy that loads a large configuration ignores pings for ten seconds.
    ("grpc.http2.ping_timeout_ms", 30_000),
    ("grpc.keepalive_permit_without_calls", 1),
    ("grpc.http2.min_ping_interval_without_data_ms", 1_000),
    ("grpc.http2.max_ping_strikes", 0),
)


_BUCKETS_S = (0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1, 5, 15)
ACK_TIMEOUT_S = 15.0
"""The ACK timeout. It equals Envoy's resource fetch timeout, which can delay the ACK of a warming cluster."""
_STOP_TIMEOUT_S = 5.0
"""How long `stop` waits for cancelled streams to unwind."""


# The handlers for ADS and the per-type services send pre-serialised responses. REST polling is not supported.


XdsStreamHandler = Callable[[Any, Variant, str], Awaitable[None]]
"""Serves one stream, given its context, protocol variant and type URL ("" for ADS)."""

_AGGREGATED = "envoy.service.discovery.v3.AggregatedDiscoveryService"
_SERVICES = {
    LISTENER: ("envoy.service.listener.v3.ListenerDiscoveryService", "Listeners"),
    ROUTE: ("envoy.service.route.v3.RouteDiscoveryService", "Routes"),
    CLUSTER: ("envoy.service.cluster.v3.ClusterDiscoveryService", "Clusters"),
    ENDPOINT: ("envoy.service.endpoint.v3.EndpointDiscoveryService", "Endpoints"),
    SECRET: ("envoy.service.secret.v3.SecretDiscoveryService", "Secrets"),
    RUNTIME: ("envoy.service.runtime.v3.RuntimeDiscoveryService", "Runtime"),
}


def discovery_handlers(serve: XdsStreamHandler) -> Iterator[grpc.GenericRpcHandler]:
    """Yield the handlers of all discovery services. Register them before the server starts."""
    yield _service(_AGGREGATED, "AggregatedResources", partial(_stream, serve, ""))
    for type_url, (service, method_suffix) in _SERVICES.items():
        yield _service(service, method_suffix, partial(_stream, serve, type_url))


async def _stream(
    serve: XdsStreamHandler, stream_type_url: str, variant: Variant, _requests: Any, grpc_context: Any
) -> None:
    await serve(grpc_context, variant, stream_type_url)


def _service(
    grpc_service_name: str, method_suffix: str, stream_handler: Callable[..., Awaitable[None]]
) -> grpc.GenericRpcHandler:
    sotw = grpc.stream_stream_rpc_method_handler(
        partial(stream_handler, Variant.SOTW),
        request_deserializer=partial(parse_request, discovery_pb2.DiscoveryRequest),
    )
    delta = grpc.stream_stream_rpc_method_handler(
        partial(stream_handler, Variant.DELTA),
        request_deserializer=partial(parse_request, discovery_pb2.DeltaDiscoveryRequest),
    )
    return grpc.method_handlers_generic_handler(
        grpc_service_name, {f"Stream{method_suffix}": sotw, f"Delta{method_suffix}": delta}
    )


class XdsServer:
    """Serves the views in `snapshots` over xDS.

    - `view_for_peer` returns a peer's view name, or raises PermissionError with the reason.
    - `on_status(view, node_id, status)` is called when a client connects, disconnects, ACKs or NACKs.
    - `position_to_serve(view, client_position)` returns None to make the stream wait. It is called again
    after each publication.
    - `max_connection_age_s` rebalances clients across replicas. gRPC adds up to 10% of jitter either way.
    - With `streams_outlive_connection_age`, that age moves only new calls to a new connection.
    - `admission_rate` limits the rate of new streams.
    - After `ack_timeout_s` without an ACK, a response is resent once.
    - Each function in `extra_services` registers another gRPC service on the same listener.
    - `control_plane_id` is sent to clients. Envoy shows it as `control_plane.identifier`.
    - `authenticate_headers` returns a peer's identity from its request headers, instead of its certificate.
      It raises
      PermissionError to reject the peer, or ConnectionAbortedError if it cannot decide now.
    - `use_assignment_streams` gives agents an `AssignmentStream`, which is cheaper and reports no status.
    """

    def __init__(
        self,
        snapshots: SnapshotCache,
        *,
        view_for_peer: Callable[[PeerIdentity, NodeInfo], str],
        on_status: Callable[[str, str, ClientStatus], None] | None = None,
        registry: CollectorRegistry,
        position_if_ready: Callable[
            [str, Position | None], Position | None
        ] = lambda _view, _client_position: Position(0, 0),
        max_connection_age_s: float | None = None,
        admission_rate: AdmissionRate | None = None,
        ack_timeout_s: float = ACK_TIMEOUT_S,
        extra_services: Sequence[Callable[[grpc.aio.Server], None]] = (),
        control_plane_id: str = "",
        authenticate_headers: Callable[[Mapping[str, str]], Awaitable[PeerIdentity]] | None = None,
        use_assignment_streams: bool = False,
        streams_outlive_connection_age: bool = False,
    ) -> None:
        self._push_assignments = use_assignment_streams
        self._agent_streams: set[AssignmentStream] = set()
        self._authenticate = authenticate_headers
        self._snapshots = snapshots
        self._extra_services = tuple(extra_services)
        self._view_for_peer = view_for_peer
        self._on_status = on_status
        self._position_to_serve = position_if_ready
        self._admission = admission_rate or AdmissionRate()
        self._ack_timeout_s = ack_timeout_s
        self._reserved_until_s = 0.0
        self._options = list(_OPTIONS)
        if max_connection_age_s is not None:
            self._options.append(("grpc.max_connection_age_ms", int(max_connection_age_s * 1000)))
            if not streams_outlive_connection_age:
                self._options.append(("grpc.max_connection_age_grace_ms", 5_000))
        self._server: _Untyped = None
        self._streams: dict[tuple[str, str], dict[XdsStream, str]] = {}
        self._stream_tasks: set[asyncio.Task[None]] = set()
        self._stream_numbers = itertools.count(1)
        self._metrics = _XdsServerMetrics(registry)
        self._response_cache = XdsResponseCache(self._metrics.serialised.inc, control_plane_id)

    async def start(self, listen_address: str, credentials: grpc.ServerCredentials | None) -> int:
        """Listen on `host:port` (0 = any port) or `unix:/path`. Return the port, or 1 for a Unix socket.

        Raises ListenError if the address cannot be bound.
        """
        server = grpc.aio.server(options=self._options)
        server.add_generic_rpc_handlers(tuple(discovery_handlers(self._serve)))
        for register in self._extra_services:
            register(server)
        try:
            if credentials is None:
                port = server.add_insecure_port(listen_address)
            else:
                port = server.add_secure_port(listen_address, credentials)
        except RuntimeError as error:
            raise ListenError(f"can't listen on {listen_address}: {error}", listen_address) from error
        await server.start()
        self._server = server
        _log.info("xds server listening", listen=listen_address, port=port, tls=credentials is not None)
        return int(port)

    async def stop(self) -> None:
        """Close all streams immediately. Clients keep their configuration and try another server."""
        if self._server is not None:
            await self._server.stop(None)
            self._server = None
        if self._stream_tasks:
            await asyncio.wait(self._stream_tasks, timeout=_STOP_TIMEOUT_S)

    def disconnect_clients(self, reason: str) -> None:
        """End all streams with UNAVAILABLE, so that clients try another server. New streams are accepted."""
        for agent in self._agent_streams:
            agent.end(reason)
        for streams in self._streams.values():
            for stream in streams:
                stream.end(reason)

    def status(self) -> Mapping[tuple[str, str], ClientStatus]:
        return {
            key: merge_statuses(stream.status for stream in _newest_streams(streams))
            for key, streams in self._streams.items()
        }

    def clients(self) -> Iterator[tuple[str, list[XdsResourceSyncStatus]]]:
        """Yield the node ID and resource status of each connected client, from its newest streams."""
        for (view_name, node_id), streams in self._streams.items():
            snapshot, _ = self._snapshots.get_indexed(view_name)
            yield (
                node_id,
                [
                    row
                    for stream in _newest_streams(streams)
                    for row in resource_statuses(stream.state, snapshot)
                ],
            )

    async def _serve(self, grpc_context: _Untyped, variant: Variant, stream_type_url: str) -> None:
        first_request = await grpc_context.read()
        if first_request is grpc.aio.EOF:
            return
        try:
            node = read_node(first_request.node)
            view = self._view_for_peer(await self._peer(grpc_context), node)
            await self._admit(grpc_context)
            if self._push_assignments and PUSH_FEATURE in node.client_features and variant is Variant.DELTA:
                await self._push(grpc_context, view, node, first_request)
            else:
                await self._stream(grpc_context, variant, stream_type_url, view, node, first_request)
        except PermissionError as error:
            _log.warning("xds client refused", node=first_request.node.id, reason=str(error))
            await grpc_context.abort(grpc.StatusCode.PERMISSION_DENIED, str(error))
        except WireError as error:
            await grpc_context.abort(grpc.StatusCode.INVALID_ARGUMENT, str(error))
        except ConnectionAbortedError as error:
            await grpc_context.abort(grpc.StatusCode.UNAVAILABLE, str(error))

    async def _peer(self, grpc_context: _Untyped) -> PeerIdentity:
        if self._authenticate is not None:
            return await self._authenticate(dict(grpc_context.invocation_metadata()))
        return PeerIdentity(spiffe_ids=peer_spiffe_ids_from_grpc(grpc_context))

    async def _admit(self, grpc_context: _Untyped) -> None:
        """Wait for the rate limiter to admit the stream. Abort the stream if the wait would be too long."""
        now_s = time.monotonic()
        self._reserved_until_s, wait_s = self._admission.admit(self._reserved_until_s, now_s)
        if wait_s is None:
            self._metrics.admissions.labels("refused").inc()
            await grpc_context.abort(grpc.StatusCode.RESOURCE_EXHAUSTED, "too many new streams at once")
        elif wait_s:
            self._metrics.admissions.labels("delayed").inc()
            await asyncio.sleep(wait_s)
        else:
            self._metrics.admissions.labels("at_once").inc()

    def _record_nack(self, view_name: str, node: NodeInfo, nack: XdsNack, type_url: str) -> None:
        self._metrics.nacks.labels(_type_metric_label(type_url)).inc()
        _log.warning("xds response refused", view=view_name, node=node.id, type=type_url, reason=nack.message)

    async def _push(
        self, grpc_context: _Untyped, view_name: str, node: NodeInfo, first_request: _Untyped
    ) -> None:
        task = cast("asyncio.Task[None]", asyncio.current_task())
        watch = self._snapshots.watch(view_name)
        stream = AssignmentStream(
            grpc_context,
            self._snapshots,
            watch,
            position_if_ready=lambda: self._position_to_serve(view_name, node.snapshot_position),
            on_nack=partial(self._record_nack, view_name, node),
            on_sent=self._metrics.record_sent,
            on_ack_or_nack=self._metrics.record_ack_or_nack,
            response_cache=self._response_cache,
        )
        self._stream_tasks.add(task)
        self._agent_streams.add(stream)
        try:
            with self._metrics.streams.labels(Variant.DELTA.value).track_inprogress():
                await stream.run(first_request)
        finally:
            self._snapshots.release(watch)
            self._agent_streams.discard(stream)
            self._stream_tasks.discard(task)

    async def _stream(
        self,
        grpc_context: _Untyped,
        variant: Variant,
        stream_type_url: str,
        view_name: str,
        node: NodeInfo,
        first_request: _Untyped,
    ) -> None:
        task = cast("asyncio.Task[None]", asyncio.current_task())
        watch = self._snapshots.watch(view_name)
        streams = self._streams.setdefault((view_name, node.id), {})

        def report() -> None:
            if self._on_status is not None and stream in (newest := _newest_streams(streams)):
                self._on_status(
                    view_name, node.id, merge_statuses(newest_stream.status for newest_stream in newest)
                )

        stream = XdsStream(
            grpc_context,
            variant,
            self._snapshots,
            watch,
            stream_id=f"{secrets.token_hex(3)}-{next(self._stream_numbers)}",
            node=node,
            stream_type_url=stream_type_url,
            position_if_ready=lambda: self._position_to_serve(view_name, node.snapshot_position),
            on_status=report,
            on_nack=partial(self._record_nack, view_name, node),
            on_sent=self._metrics.record_sent,
            on_ack_or_nack=self._metrics.record_ack_or_nack,
            on_heartbeat=lambda type_url: self._metrics.heartbeats.labels(_type_metric_label(type_url)).inc(),
            on_ack_timeout=lambda type_url: self._metrics.ack_timeouts.labels(
                _type_metric_label(type_url)
            ).inc(),
            response_cache=self._response_cache,
            ack_timeout_s=self._ack_timeout_s,
        )
        self._stream_tasks.add(task)
        streams[stream] = stream_type_url
        self._metrics.streams.labels(variant.value).inc()
        report()
        try:
            await stream.run(first_request)
        finally:
            self._snapshots.release(watch)
            self._metrics.streams.labels(variant.value).dec()
            was_newest = stream in _newest_streams(streams)
            del streams[stream]
            if was_newest and self._on_status is not None:
                remaining = [newest_stream.status for newest_stream in _newest_streams(streams)]
                self._on_status(
                    view_name, node.id, merge_statuses(remaining or [replace(stream.status, connected=False)])
                )
            if not streams and self._streams.get((view_name, node.id)) is streams:
                del self._streams[view_name, node.id]
            self._stream_tasks.discard(task)


def _newest_streams(type_url_by_stream: Mapping[XdsStream, str]) -> list[XdsStream]:
    """Return a client's newest open stream for each type (or for ADS), oldest first.

    A client briefly has two streams during a reconnect or hot restart. If the newer stream ends first, the
    older one determines the client's status again.
    """
    newest = {type_url: stream for stream, type_url in type_url_by_stream.items()}
    return [stream for stream, type_url in type_url_by_stream.items() if newest[type_url] is stream]


class _XdsServerMetrics:
    def __init__(self, registry: CollectorRegistry) -> None:
        self.streams = Gauge(
            "gtm_xds_server_streams", "Open discovery streams.", ["variant"], registry=registry
        )
        for variant in Variant:
            self.streams.labels(variant.value)
        self.responses = Counter("gtm_xds_server_responses", "Responses sent.", ["type"], registry=registry)
        self.nacks = Counter(
            "gtm_xds_server_nacks", "Responses that a client rejected (NACKs).", ["type"], registry=registry
        )
        # Prometheus sees no increase in a series that starts at 1.
        for type_url in (*PUSH_ORDER, ASSIGNMENT):
            self.nacks.labels(_type_metric_label(type_url))
        self.latency = Histogram(
            "gtm_xds_server_push_seconds",
            "Time from a snapshot update or client request until the response is written.",
            ["type"],
            buckets=_BUCKETS_S,
            registry=registry,
        )
        self.ack_latency = Histogram(
            "gtm_xds_server_ack_seconds",
            "Time from a response to its ACK or NACK; agents ACK every eighth assignment",
            ["type"],
            buckets=_BUCKETS_S,
            registry=registry,
        )
        self.serialised = Counter(
            "gtm_xds_server_serialised",
            "Responses that were serialised. All other responses came from the cache.",
            registry=registry,
        )
        self.heartbeats = Counter(
            "gtm_xds_server_heartbeats",
            "Heartbeat responses sent to renew resource TTLs.",
            ["type"],
            registry=registry,
        )
        self.ack_timeouts = Counter(
            "gtm_xds_server_unanswered",
            "Responses that got no ACK or NACK before the timeout.",
            ["type"],
            registry=registry,
        )
        self.admissions = Counter(
            "gtm_xds_server_admissions",
            "New streams, by result: at_once, delayed or refused",
            ["result"],
            registry=registry,
        )

        self._metrics_by_type: dict[str, tuple[Counter, Histogram, Histogram]] = {}

    def record_sent(self, response: XdsResponse, push_latency_s: float) -> None:
        responses, latency, _ = self._for_type(response.type_url)
        responses.inc()
        latency.observe(push_latency_s)

    def record_ack_or_nack(self, type_url: str, ack_latency_s: float) -> None:
        self._for_type(type_url)[2].observe(ack_latency_s)

    def _for_type(self, type_url: str) -> tuple[Counter, Histogram, Histogram]:
        """Return a type's labelled metrics. They are cached because a lookup costs as much as an update."""
        metrics = self._metrics_by_type.get(type_url)
        if metrics is None:
            label = _type_metric_label(type_url)
            metrics = self.responses.labels(label), self.latency.labels(label), self.ack_latency.labels(label)
            if type_url in PUSH_ORDER:
                self._metrics_by_type[type_url] = metrics
        return metrics


def _type_metric_label(type_url: str) -> str:
    """Return the metric label for a type URL. Clients can send any URL, so unknown types share one label."""
    return type_url.rpartition(".")[2] if type_url in PUSH_ORDER else "other"
