# SPDX-License-Identifier: Apache-2.0
"""Builds Envoy's tracing configuration: one tracer for each listener and a sampling rate for each service.

An incoming trace continues regardless of the sampling rate. Context propagates in the W3C `traceparent`
header, and with Zipkin also in B3 headers.
"""

from envoy.config.core.v3 import base_pb2, grpc_service_pb2, http_service_pb2, http_uri_pb2
from envoy.config.route.v3 import route_components_pb2
from envoy.config.trace.v3 import http_tracer_pb2, opentelemetry_pb2, zipkin_pb2
from envoy.extensions.filters.network.http_connection_manager.v3 import http_connection_manager_pb2 as hcm_pb2
from envoy.extensions.request_id.uuid.v3 import uuid_pb2
from envoy.type.tracing.v3 import custom_tag_pb2
from envoy.type.v3 import percent_pb2

from gtm.model.telemetry import Collector, Sampling, SpanTag, Tracer
from gtm.xds.resources.cluster.clusters import PEER_LABEL
from gtm.xds.resources.cluster.endpoints import SOCKET_MATCH
from gtm.xds.resources.names import REASON_METADATA, collector_cluster
from gtm.xds.resources.proto import boolean, pack, proto_duration, uint32

_MILLION = 1_000_000
_URL_TAG = "http.url"
_MAX_PATH_LENGTH = 256
"""Envoy's default."""
_Tag = custom_tag_pb2.CustomTag


def add_tracer(
    connection_manager: hcm_pb2.HttpConnectionManager, tracer: Tracer, gateway_cluster_name: str
) -> None:
    """Add a tracer to a connection manager. It samples nothing unless a route sets a rate."""
    zipkin = tracer.protocol == "zipkin"
    provider = http_tracer_pb2.Tracing.Http(
        name="envoy.tracers.zipkin" if zipkin else "envoy.tracers.opentelemetry",
        typed_config=pack(_zipkin(tracer) if zipkin else _opentelemetry(tracer, gateway_cluster_name)),
    )
    connection_manager.tracing.CopyFrom(
        hcm_pb2.HttpConnectionManager.Tracing(
            provider=provider,
            client_sampling=percent_pb2.Percent(value=100),
            random_sampling=percent_pb2.Percent(value=0),
            overall_sampling=percent_pb2.Percent(value=100),
            # Each upstream attempt gets its own child span.
            spawn_upstream_span=boolean(True),
            max_path_tag_length=uint32(tracer.max_tag_length),
            custom_tags=[
                _endpoint_metadata_tag("gtm.cluster", SOCKET_MATCH, PEER_LABEL),
                _endpoint_metadata_tag("gtm.reason", REASON_METADATA, "reason"),
            ],
        )
    )
    if not tracer.sample_by_request_id:
        ids = uuid_pb2.UuidRequestIdConfig(use_request_id_for_trace_sampling=boolean(False))
        connection_manager.request_id_extension.typed_config.CopyFrom(pack(ids))


def omit_queries(connection_manager: hcm_pb2.HttpConnectionManager, *, can_format_tags: bool) -> None:
    """Keep the query, which may hold a token, out of a tracer's spans.

    Envoy's own URL tag can only be cut to a length, so it loses the whole path. A custom tag with the same
    name then replaces it, if the Envoy can format tags.
    """
    tracing = connection_manager.tracing
    length = (
        tracing.max_path_tag_length.value if tracing.HasField("max_path_tag_length") else _MAX_PATH_LENGTH
    )
    tracing.max_path_tag_length.CopyFrom(uint32(0))
    if can_format_tags and length and not any(tag.tag == _URL_TAG for tag in tracing.custom_tags):
        url = f"%REQ(X-FORWARDED-PROTO)%://%REQ(:AUTHORITY)%%PATH(NQ:ORIG_OR_PATH):{length}%"
        tracing.custom_tags.add(tag=_URL_TAG, value=url)


def set_route_sampling(host: route_components_pb2.VirtualHost, sampling: Sampling) -> None:
    """Set the sampling rate and custom tags on every route of a virtual host."""
    if not sampling.percent and not sampling.tags:
        return
    tags = [_Tag(tag="gtm.service", literal=_Tag.Literal(value=host.name)), *map(_tag, sampling.tags)]
    everything = percent_pb2.FractionalPercent(numerator=100)
    rate = percent_pb2.FractionalPercent(
        numerator=round(sampling.percent * _MILLION / 100), denominator=percent_pb2.FractionalPercent.MILLION
    )
    config = route_components_pb2.Tracing(
        client_sampling=everything, random_sampling=rate, overall_sampling=everything, custom_tags=tags
    )
    for route in host.routes:
        route.tracing.CopyFrom(config)


def collector_grpc_service(collector: Collector) -> grpc_service_pb2.GrpcService:
    """Build the gRPC service for a collector. Exports are dropped after a second and never block requests."""
    target = grpc_service_pb2.GrpcService.EnvoyGrpc(cluster_name=collector_cluster(collector, http2=True))
    return grpc_service_pb2.GrpcService(envoy_grpc=target, timeout=proto_duration(1.0))


def _opentelemetry(tracer: Tracer, gateway_cluster_name: str) -> opentelemetry_pb2.OpenTelemetryConfig:
    config = opentelemetry_pb2.OpenTelemetryConfig(service_name=f"gateway.{gateway_cluster_name}")
    if tracer.protocol == "otlp-grpc":
        config.grpc_service.CopyFrom(collector_grpc_service(tracer.collector))
        return config
    collector = tracer.collector
    host = f"[{collector.host}]" if ":" in collector.host else collector.host
    address = http_uri_pb2.HttpUri(
        uri=f"http://{host}:{collector.port}{tracer.path}",
        cluster=collector_cluster(collector, http2=False),
        timeout=proto_duration(tracer.timeout_s),
    )
    # Envoy parses header values as format strings, and rejects the listener for an unescaped percent sign.
    headers = [
        base_pb2.HeaderValueOption(header=base_pb2.HeaderValue(key=name, value=value.replace("%", "%%")))
        for name, value in tracer.headers
    ]
    config.http_service.CopyFrom(
        http_service_pb2.HttpService(http_uri=address, request_headers_to_add=headers)
    )
    return config


def _zipkin(tracer: Tracer) -> zipkin_pb2.ZipkinConfig:
    return zipkin_pb2.ZipkinConfig(
        collector_cluster=collector_cluster(tracer.collector, http2=False),
        collector_endpoint=tracer.path,
        collector_hostname=tracer.collector.host,
        collector_endpoint_version=zipkin_pb2.ZipkinConfig.HTTP_JSON,
        trace_id_128bit=not tracer.use_64bit_trace_ids,
        # Each gateway writes its own span.
        shared_span_context=boolean(False),
        trace_context_option=zipkin_pb2.ZipkinConfig.USE_B3_WITH_W3C_PROPAGATION,
    )


def _endpoint_metadata_tag(
    tag_name: str, metadata_namespace: str, metadata_key: str
) -> custom_tag_pb2.CustomTag:
    custom_tag = _Tag(tag=tag_name)
    custom_tag.metadata.kind.host.SetInParent()
    custom_tag.metadata.metadata_key.key = metadata_namespace
    custom_tag.metadata.metadata_key.path.add(key=metadata_key)
    return custom_tag


def _tag(tag: SpanTag) -> custom_tag_pb2.CustomTag:
    if tag.value_source == "literal":
        return _Tag(tag=tag.name, literal=_Tag.Literal(value=tag.literal_or_source_name))
    if tag.value_source == "environment":
        return _Tag(
            tag=tag.name,
            environment=_Tag.Environment(name=tag.literal_or_source_name, default_value=tag.default),
        )
    return _Tag(
        tag=tag.name, request_header=_Tag.Header(name=tag.literal_or_source_name, default_value=tag.default)
    )
