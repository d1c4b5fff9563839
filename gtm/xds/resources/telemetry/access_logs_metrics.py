# SPDX-License-Identifier: Apache-2.0
"""Builds Envoy's access log and request metrics configuration, with gtm's default fields and labels.

Listeners hold every configured logger, and virtual host metadata selects those of each service. Turning one
on or off for a service therefore drains no connection. gtm.policy.translate.telemetry decides which loggers a
service gets.
"""

import hashlib
from collections.abc import Iterator, Mapping
from functools import lru_cache

from envoy.config.accesslog.v3 import accesslog_pb2
from envoy.config.cluster.v3 import cluster_pb2
from envoy.config.core.v3 import config_source_pb2, substitution_format_string_pb2
from envoy.config.route.v3 import route_components_pb2
from envoy.extensions.access_loggers.file.v3 import file_pb2
from envoy.extensions.access_loggers.filters.cel.v3 import cel_pb2
from envoy.extensions.access_loggers.open_telemetry.v3 import logs_service_pb2
from envoy.extensions.access_loggers.stats.v3 import stats_pb2
from envoy.extensions.access_loggers.stream.v3 import stream_pb2
from envoy.extensions.filters.network.http_connection_manager.v3 import http_connection_manager_pb2 as hcm_pb2
from opentelemetry.proto.common.v1 import common_pb2

from gtm.model.syntax.ip_prefix import is_address
from gtm.model.telemetry import (
    LABELS,
    Collector,
    FleetTelemetry,
    Format,
    IstioMetrics,
    Log,
    LogOrMetrics,
    Metrics,
    ServiceListenerTelemetry,
    WorkloadMode,
)
from gtm.xds.resource import CLUSTER, Resource, make_resource
from gtm.xds.resources.cluster.clusters import HTTP_OPTIONS, explicit_http_options
from gtm.xds.resources.names import (
    ADDRESS_METADATA,
    CLIENTS_HEADER,
    CLIENTS_KEY,
    FAILURE_HEADER,
    REASON_METADATA,
    SOURCE_HEADER,
    ListenerName,
    collector_cluster,
)
from gtm.xds.resources.proto import boolean, pack, proto_duration, set_endpoints, uint32
from gtm.xds.resources.telemetry import _istio_labels, istio_metrics, tracing

TELEMETRY_METADATA = "gtm.telemetry"
"""Virtual host metadata that lists the enabled access logs and metrics."""
LISTENER_DIRECTIONS = {
    ListenerName.EGRESS: WorkloadMode.CLIENT,
    ListenerName.PUBLIC: WorkloadMode.CLIENT,
    ListenerName.INGRESS: WorkloadMode.SERVER,
}
_PEER = "xds.upstream_host_metadata.filter_metadata['envoy.transport_socket_match']['gw']"
_UPSTREAM_CLUSTER = f"%CEL({_PEER} == '@local' ? xds.node.cluster : {_PEER})%"
_METADATA = "xds.upstream_host_metadata.filter_metadata"
_LABELS = f"{_METADATA}['{ADDRESS_METADATA}']"
_ADDRESS = (
    f"%CEL('{ADDRESS_METADATA}' in {_METADATA} && 'address' in {_LABELS} ? {_LABELS}['address']"
    " : upstream.address)%"
)
_OWN_CLUSTER = "%CEL(xds.node.cluster)%"
_REASON = f"%UPSTREAM_METADATA({REASON_METADATA}:reason)%"
_SERVICE = "%CEL(xds.virtual_host_name)%"
_STATUS_CLASS = (
    "%CEL(response.code >= 500 ? '5xx' : response.code >= 400 ? '4xx' : response.code >= 300 ? '3xx'"
    " : response.code >= 200 ? '2xx' : response.code >= 100 ? '1xx' : 'none')%"
)
_STREAMS = {
    "/dev/stdout": ("envoy.access_loggers.stdout", stream_pb2.StdoutAccessLog),
    "/dev/stderr": ("envoy.access_loggers.stderr", stream_pb2.StderrAccessLog),
}
"""These use the inherited descriptors. Under systemd they are sockets, which cannot be opened by path."""
STATISTICS: Mapping[str, tuple[str, str, str]] = {
    "REQUEST_COUNT": ("requests_total", "", ""),
    "REQUEST_DURATION": ("request_duration_milliseconds", "%DURATION%", "Milliseconds"),
    "REQUEST_SIZE": ("request_bytes", "%BYTES_RECEIVED%", "Bytes"),
    "RESPONSE_SIZE": ("response_bytes", "%BYTES_SENT%", "Bytes"),
}
"""Maps Istio's metric names to (name after `envoy_gtm_`, value, unit). The first is a counter."""


def default_log_fields(listener: ListenerName) -> dict[str, str]:
    """Return the default access log fields in order. The query string is omitted, as it may hold a token."""
    return {
        "start_time": "%START_TIME%",
        "gateway": "%CEL(xds.node.id)%",
        "side": listener.value,
        "service": _SERVICE,
        "source_cluster": _source_cluster_format(listener),
        "cluster": _UPSTREAM_CLUSTER,
        "region": "%CEL(upstream.locality.region)%",
        "zone": "%CEL(upstream.locality.zone)%",
        "reason": _REASON,
        "fallback": f"%UPSTREAM_METADATA({REASON_METADATA}:fallback)%",
        "upstream_host": _ADDRESS,
        "attempts": "%UPSTREAM_REQUEST_ATTEMPT_COUNT%",
        "status": "%RESPONSE_CODE%",
        "flags": "%RESPONSE_FLAGS%",
        "details": "%RESPONSE_CODE_DETAILS%",
        "failure": "%UPSTREAM_TRANSPORT_FAILURE_REASON%",
        "pool_failure": f"%RESP({FAILURE_HEADER})%",
        "duration_ms": "%DURATION%",
        "first_byte_ms": "%RESPONSE_DURATION%",
        "method": "%REQ(:METHOD)%",
        "authority": "%REQ(:AUTHORITY)%",
        "path": "%PATH(NQ:ORIG_OR_PATH)%",
        "protocol": "%PROTOCOL%",
        "bytes_received": "%BYTES_RECEIVED%",
        "bytes_sent": "%BYTES_SENT%",
        "client": "%DOWNSTREAM_REMOTE_ADDRESS%",
        **(
            {"client_locality": f"%DYNAMIC_METADATA({CLIENTS_HEADER}:{CLIENTS_KEY})%"}
            if listener is ListenerName.PUBLIC
            else {}
        ),
        "request_id": "%REQ(X-REQUEST-ID)%",
        "trace_id": "%TRACE_ID%",
    }


_CONNECTION_FIELDS = (
    "start_time",
    "gateway",
    "side",
    "source_cluster",
    "cluster",
    "region",
    "zone",
    "reason",
    "fallback",
    "upstream_host",
    "attempts",
    "flags",
    "failure",
    "duration_ms",
    "bytes_received",
    "bytes_sent",
    "client",
)


def connection_fields(service_port_label: str, listener: ListenerName) -> dict[str, str]:
    """Return the default fields for a TCP connection, which is logged when it closes."""
    common = default_log_fields(listener)
    return {
        "service": service_port_label,
        **{name: common[name] for name in _CONNECTION_FIELDS},
        "upstream_host": "%UPSTREAM_HOST%",
        "details": "%CONNECTION_TERMINATION_DETAILS%",
        "server_name": "%REQUESTED_SERVER_NAME%",
    }


def _source_cluster_format(listener: ListenerName) -> str:
    return f"%REQ({SOURCE_HEADER})%" if listener is ListenerName.INGRESS else _OWN_CLUSTER


def default_metric_labels(listener: ListenerName) -> dict[str, str]:
    """Return the default metric labels and their format strings."""
    return dict(
        zip(
            LABELS,
            (
                _SERVICE,
                listener.value,
                _source_cluster_format(listener),
                _UPSTREAM_CLUSTER,
                _REASON,
                _STATUS_CLASS,
            ),
            strict=True,
        )
    )


def add_listener_telemetry(
    connection_manager: hcm_pb2.HttpConnectionManager,
    listener: ListenerName,
    gateway_cluster_name: str,
    fleet_telemetry: FleetTelemetry,
) -> None:
    direction = LISTENER_DIRECTIONS[listener]
    unrouted = fleet_telemetry.unrouted_requests.of(direction).enabled_logs_and_metrics
    records = sorted(fleet_telemetry.logs_and_metrics(direction), key=_logger_id)
    for record in records:
        entry = connection_manager.access_log.add(
            filter=_access_log_filter(record, direction, include_unrouted=record in unrouted)
        )
        if isinstance(record, Log):
            _set_log_sink(entry, record, default_log_fields(listener))
        else:
            entry.name = "envoy.access_loggers.stats"
            entry.typed_config.CopyFrom(pack(_stats_logger_config(record, listener)))
    counts_connections = any(service.of(direction).connection_metrics for service in fleet_telemetry.services)
    if counts_connections or any(isinstance(record, IstioMetrics) for record in records):
        connection_manager.access_log.append(istio_metrics.namespace_logger())
    if fleet_telemetry.tracer is not None:
        tracing.add_tracer(connection_manager, fleet_telemetry.tracer, gateway_cluster_name)


def connection_logs(
    service_port_label: str, telemetry: ServiceListenerTelemetry, listener: ListenerName
) -> Iterator[accesslog_pb2.AccessLog]:
    """Yield the access logs of a TCP or TLS service. Envoy does not trace connections."""
    for record in sorted(
        (record for record in telemetry.enabled_logs_and_metrics if isinstance(record, Log)), key=_logger_id
    ):
        entry = accesslog_pb2.AccessLog()
        if record.when:
            entry.filter.CopyFrom(cel_filter(record.when))
        _set_log_sink(entry, record, connection_fields(service_port_label, listener))
        yield entry


def _set_log_sink(
    envoy_access_log: accesslog_pb2.AccessLog, log_settings: Log, default_fields: Mapping[str, str]
) -> None:
    """Configure an access log's sink. `default_fields` holds the fields to use if the log sets no format."""
    if log_settings.target in _STREAMS:
        envoy_access_log.name, stream = _STREAMS[log_settings.target]
        envoy_access_log.typed_config.CopyFrom(
            pack(stream(log_format=_log_format(log_settings.form, default_fields)))
        )
    elif log_settings.collector is None:
        envoy_access_log.name = "envoy.access_loggers.file"
        config = file_pb2.FileAccessLog(
            path=log_settings.target, log_format=_log_format(log_settings.form, default_fields)
        )
        envoy_access_log.typed_config.CopyFrom(pack(config))
    else:
        envoy_access_log.name = "envoy.access_loggers.open_telemetry"
        envoy_access_log.typed_config.CopyFrom(
            pack(_otlp_log_config(log_settings, log_settings.collector, default_fields))
        )


def enable_host_telemetry(
    host: route_components_pb2.VirtualHost, telemetry: ServiceListenerTelemetry
) -> None:
    """Enable a service's access logs and metrics on its virtual host, and set its trace sampling."""
    if telemetry.enabled_logs_and_metrics:
        selected = host.metadata.filter_metadata[TELEMETRY_METADATA].fields
        for record in sorted(telemetry.enabled_logs_and_metrics, key=_logger_id):
            selected[_logger_id(record)].bool_value = True
        if any(isinstance(record, IstioMetrics) for record in telemetry.enabled_logs_and_metrics):
            istio_metrics.describe_destinations(host)
    tracing.set_route_sampling(host, telemetry.sampling)


def collector_clusters(fleet_telemetry: FleetTelemetry) -> Iterator[Resource]:
    """Yield an Envoy cluster for each distinct log or trace collector."""
    wanted = {(collector, True) for collector in fleet_telemetry.collectors()}
    if fleet_telemetry.tracer is not None:
        wanted.add((fleet_telemetry.tracer.collector, fleet_telemetry.tracer.protocol == "otlp-grpc"))
    for collector, http2 in sorted(wanted):
        yield _build_collector_cluster(collector, http2=http2)


@lru_cache(maxsize=1 << 10)
def _logger_id(log_or_metrics: LogOrMetrics) -> str:
    """Return an ID for a logger that is the same on all manager replicas."""
    kind = log_or_metrics.provider if isinstance(log_or_metrics, Log) else "metrics"
    return f"{kind}-{hashlib.sha256(repr(log_or_metrics).encode()).hexdigest()[:8]}"


def _access_log_filter(
    log_or_metrics: LogOrMetrics, direction: WorkloadMode, *, include_unrouted: bool
) -> accesslog_pb2.AccessLogFilter:
    cel_condition = log_or_metrics.when if isinstance(log_or_metrics, Log) else ""
    if isinstance(log_or_metrics, IstioMetrics):
        include_unrouted = False
        if log_or_metrics.reporter == "destination" and direction is WorkloadMode.CLIENT:
            cel_condition = istio_metrics.REACHED_LOCAL_ENDPOINT
    selected = (
        f"'{_logger_id(log_or_metrics)}' in xds.virtual_host_metadata.filter_metadata['{TELEMETRY_METADATA}']"
    )
    enabled = cel_filter(f"{selected} && ({cel_condition})" if cel_condition else selected)
    if not include_unrouted:
        return enabled
    no_route = accesslog_pb2.AccessLogFilter(
        response_flag_filter=accesslog_pb2.ResponseFlagFilter(flags=["NR"])
    )
    if cel_condition:
        both = accesslog_pb2.AndFilter(filters=[no_route, cel_filter(cel_condition)])
        no_route = accesslog_pb2.AccessLogFilter(and_filter=both)
    return accesslog_pb2.AccessLogFilter(or_filter=accesslog_pb2.OrFilter(filters=[enabled, no_route]))


def cel_filter(expression: str) -> accesslog_pb2.AccessLogFilter:
    extension = accesslog_pb2.ExtensionFilter(
        name="envoy.access_loggers.extension_filters.cel",
        typed_config=pack(cel_pb2.ExpressionFilter(expression=expression)),
    )
    return accesslog_pb2.AccessLogFilter(extension_filter=extension)


def _log_format(
    log_format: Format, default_fields: Mapping[str, str]
) -> substitution_format_string_pb2.SubstitutionFormatString:
    message = substitution_format_string_pb2.SubstitutionFormatString(omit_empty_values=log_format.omit_empty)
    if log_format.text or log_format.plain:
        text = log_format.text or " ".join(f'{name}="{value}"' for name, value in default_fields.items())
        message.text_format_source.inline_string = text.rstrip("\n") + "\n"
    else:
        message.json_format.update(dict(log_format.labels) or default_fields)
    return message


def _otlp_log_config(
    log: Log, collector: Collector, default_fields: Mapping[str, str]
) -> logs_service_pb2.OpenTelemetryAccessLogConfig:
    config = logs_service_pb2.OpenTelemetryAccessLogConfig()
    config.common_config.log_name = log.target
    config.common_config.grpc_service.CopyFrom(tracing.collector_grpc_service(collector))
    config.common_config.transport_api_version = config_source_pb2.V3
    if log.form.text:
        config.body.string_value = log.form.text
    for name, value in (dict(log.form.labels) or ({} if log.form.text else default_fields)).items():
        text = common_pb2.AnyValue(string_value=value)
        config.attributes.values.append(common_pb2.KeyValue(key=name, value=text))
    return config


def _stats_logger_config(metrics_config: Metrics | IstioMetrics, listener: ListenerName) -> stats_pb2.Config:
    if isinstance(metrics_config, IstioMetrics):
        scope, prefix = istio_metrics.STAT_NAMESPACE, "istio_"
        labels = istio_metrics.label_formats(listener, metrics_config.reporter)
        counter_labels = istio_metrics.label_formats(listener, metrics_config.reporter, with_caller=True)
    else:
        scope, prefix, labels = "gtm", "", default_metric_labels(listener)
        counter_labels = labels
    # This is the only form that both Envoy 1.37 and 1.40 accept.
    config = stats_pb2.Config(stat_prefix=scope)
    for metric in metrics_config.metrics:
        name, value, unit = STATISTICS[metric.name]
        tags = _istio_labels.tags(metric, labels if value else counter_labels)
        stat = stats_pb2.Config.Stat(name=prefix + name, tags=tags)
        if value:
            config.histograms.add(stat=stat, value_format=value, unit=unit)
        else:
            config.counters.add(stat=stat).value_fixed.value = 1
    return config


def _build_collector_cluster(collector: Collector, *, http2: bool) -> Resource:
    name = collector_cluster(collector, http2=http2)
    cluster = cluster_pb2.Cluster(
        name=name,
        type=cluster_pb2.Cluster.STATIC if is_address(collector.host) else cluster_pb2.Cluster.STRICT_DNS,
        dns_lookup_family=cluster_pb2.Cluster.ALL,
        connect_timeout=proto_duration(1.0),
        # The gateway must start even if the collector's name does not resolve.
        wait_for_warm_on_init=boolean(False),
    )
    # Limit the backlog that a stalled collector can cause.
    cluster.circuit_breakers.thresholds.add(
        max_connections=uint32(16), max_pending_requests=uint32(64), max_requests=uint32(64)
    )
    cluster.typed_extension_protocol_options[HTTP_OPTIONS].CopyFrom(pack(explicit_http_options(http2=http2)))
    set_endpoints(cluster, [(collector.host, collector.port)])
    return make_resource(CLUSTER, name, cluster)
