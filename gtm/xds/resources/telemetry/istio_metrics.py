# SPDX-License-Identifier: Apache-2.0
"""Builds the labels of Istio's standard request metrics, and gives the metrics their Istio names.

Every label value comes from the configuration, from a verified certificate or from a fixed set, so a caller
cannot create time series.
"""

from collections.abc import Iterator

from envoy.config.accesslog.v3 import accesslog_pb2
from envoy.config.route.v3 import route_components_pb2
from envoy.extensions.access_loggers.wasm.v3 import wasm_pb2

from gtm.model.telemetry import ISTIO_LABELS, Reporter
from gtm.xds.resources import names
from gtm.xds.resources.names import ListenerName
from gtm.xds.resources.proto import pack

STAT_NAMESPACE = "wasmcustom"
"""Envoy's Prometheus output drops this prefix, and then does not add `envoy_`. See `namespace_logger`."""
_PEER = "xds.upstream_host_metadata.filter_metadata['envoy.transport_socket_match']['gw']"
REACHED_LOCAL_ENDPOINT = f"{_PEER} == '{names.LOCAL_ZONE}'"
"""A CEL condition. Such a request passes no ingress listener, so one gateway reports both ends."""

_UNKNOWN = "unknown"
_DESTINATIONS = "xds.virtual_host_metadata.filter_metadata"
_IS_GRPC = (
    "'content-type' in request.headers && request.headers['content-type'].startsWith('application/grpc')"
)
_SOURCE, _SAN = f"request.headers['{names.SOURCE_HEADER}']", "connection.uri_san_peer_certificate"
_VERIFIED_SOURCE = (
    f"%CEL(connection.mtls && '{names.SOURCE_HEADER}' in request.headers && {_SAN}.contains('/gtm/gateway/')"
    f" && {_SAN}.endsWith({_SOURCE}) ? {_SOURCE} : '{_UNKNOWN}')%"
)
_EMPTY_MODULE = (
    b"\0asm\x01\0\0\0"
    b"\x01\x09\x02\x60\0\0\x60\x01\x7f\x01\x7f"  # types: () and (i32) -> i32
    b"\x03\x03\x02\0\x01"  # one function of each type
    b"\x05\x03\x01\0\0"  # a memory without pages
    b"\x07\x2d\x03\x17proxy_abi_version_0_2_1\0\0\x06malloc\0\x01\x06memory\x02\0"  # exports
    b"\x0a\x09\x02\x02\0\x0b\x04\0\x41\0\x0b"  # code: do nothing; return 0
)
"""The smallest module that Proxy-Wasm loads."""


def label_formats(listener: ListenerName, reporter: Reporter) -> dict[str, str]:
    """Return each label's format string."""
    is_ingress = listener is ListenerName.INGRESS
    own_cluster = "%CEL(xds.node.cluster)%"
    chosen_cluster = (
        f"%CEL(!has(xds.upstream_host_metadata) ? '{_UNKNOWN}'"
        f" : {REACHED_LOCAL_ENDPOINT} ? xds.node.cluster : {_PEER})%"
    )
    at_source = reporter == "source"
    known = {
        "reporter": reporter,
        "source_cluster": _VERIFIED_SOURCE if is_ingress else own_cluster,
        "destination_cluster": chosen_cluster if at_source else own_cluster,
        "destination_workload": _destination_label_format("workload"),
        "destination_workload_namespace": _destination_label_format("namespace"),
        "destination_service": _destination_label_format("host"),
        "destination_service_name": _destination_label_format("name"),
        "destination_service_namespace": _destination_label_format("namespace"),
        "destination_version": _destination_label_format("version"),
        "request_protocol": f"%CEL({_IS_GRPC} ? 'grpc' : 'http')%",
        "response_code": "%RESPONSE_CODE%",
        "response_flags": "%RESPONSE_FLAGS%",
        "grpc_response_status": (
            f"%CEL({_IS_GRPC} && response.grpc_status in {list(range(17))} ? response.grpc_status : '')%"
        ),
        "connection_security_policy": (
            _UNKNOWN if at_source else "%CEL(connection.mtls ? 'mutual_tls' : 'none')%"
        ),
    }
    return {name: known.get(name, _UNKNOWN) for name in ISTIO_LABELS}


def _destination_label_format(virtual_host_metadata_key: str) -> str:
    return (
        f"%CEL(has(xds.cluster_name) && xds.cluster_name in {_DESTINATIONS}"
        f" ? {_DESTINATIONS}[xds.cluster_name]['{virtual_host_metadata_key}'] : '{_UNKNOWN}')%"
    )


def describe_destinations(host: route_components_pb2.VirtualHost) -> None:
    """Add the label values of each Envoy cluster that the virtual host routes to, under the cluster's name.

    Metadata on the clusters themselves would close their connections whenever the metrics are toggled.
    """
    for cluster in _routed_clusters(host):
        service = names.service_of(cluster)
        is_external = names.is_service_entry_host(service)
        host.metadata.filter_metadata[cluster].update(
            {
                "name": service.name,
                "namespace": service.namespace,
                "host": service.name
                if is_external
                else f"{service.name}.{service.namespace}.svc.cluster.local",
                # Flagger's Service NAME-canary selects the Deployment NAME, which its checks query.
                "workload": _UNKNOWN if is_external else service.name.removesuffix("-canary"),
                "version": names.subset_of(cluster) or _UNKNOWN,
            }
        )


def _routed_clusters(host: route_components_pb2.VirtualHost) -> Iterator[str]:
    for route in host.routes:
        if route.route.cluster:
            yield route.route.cluster
        yield from (cluster.name for cluster in route.route.weighted_clusters.clusters)


def namespace_logger() -> accesslog_pb2.AccessLog:
    """Return an access logger that never runs, but whose presence activates `STAT_NAMESPACE`.

    Envoy registers that namespace when it loads its first Wasm extension. It has no other way to serve a
    metric whose name does not start with `envoy_`.
    """
    config = wasm_pb2.WasmAccessLog()
    config.config.name = config.config.vm_config.vm_id = "gtm.istio_metrics"
    config.config.vm_config.code.local.inline_bytes = _EMPTY_MODULE
    logger = accesslog_pb2.AccessLog(name="envoy.access_loggers.wasm", typed_config=pack(config))
    logger.filter.runtime_filter.runtime_key = "gtm.unused"  # samples 0% of the requests
    return logger
