# SPDX-License-Identifier: Apache-2.0
"""Builds the labels of Istio's standard request metrics, and gives the metrics their Istio names.

Every label value comes from the configuration, from a verified certificate or from a fixed set, so a caller
cannot create time series.
"""

from collections.abc import Iterator

from envoy.config.accesslog.v3 import accesslog_pb2
from envoy.config.route.v3 import route_components_pb2
from envoy.extensions.access_loggers.wasm.v3 import wasm_pb2
from envoy.extensions.wasm.v3.wasm_pb2 import FAIL_OPEN

from gtm.model.telemetry import ISTIO_COUNTER_LABELS, ISTIO_LABELS, Reporter
from gtm.xds.resources import names
from gtm.xds.resources.names import ListenerName
from gtm.xds.resources.proto import pack
from gtm.xds.resources.telemetry import _istio_labels

STAT_NAMESPACE = "wasmcustom"
"""Envoy's Prometheus output drops this prefix, and then does not add `envoy_`. See `namespace_logger`."""
_PEER = "xds.upstream_host_metadata.filter_metadata['envoy.transport_socket_match']['gw']"
REACHED_LOCAL_ENDPOINT = f"{_PEER} == '{names.LOCAL_ZONE}'"
"""A CEL condition. Such a request passes no ingress listener, so one gateway reports both ends."""

_UNKNOWN = _istio_labels.UNKNOWN
_DESTINATIONS = "xds.virtual_host_metadata.filter_metadata"
_IS_ROUTED = f"has(xds.cluster_name) && xds.cluster_name in {_DESTINATIONS}"
_STAYED_LOCAL = (
    f"has(xds.cluster_name) && '{_istio_labels.FORWARDING}' in {_DESTINATIONS}"
    f" && (!has(xds.upstream_host_metadata) || {REACHED_LOCAL_ENDPOINT})"
)
"""An ingress route that can forward did not do so. Otherwise the next gateway counts for the destination."""
_IS_GRPC = (
    "'content-type' in request.headers && request.headers['content-type'].startsWith('application/grpc')"
)
_SOURCE, _SAN = f"request.headers['{names.SOURCE_HEADER}']", _istio_labels.PEER_ID
_FROM_GATEWAY = (
    f"connection.mtls && '{names.SOURCE_HEADER}' in request.headers && {_SAN}.contains('/gtm/gateway/')"
)
_RECORDED = f"metadata.filter_metadata['{names.CALLER_METADATA}']"
_CALLER = f"{_RECORDED}['{names.WORKLOAD_KEY}']"
_HAS_CALLER = (
    f"'{names.CALLER_METADATA}' in metadata.filter_metadata && '{names.WORKLOAD_KEY}' in {_RECORDED}"
)
_FROM_FLEET = (
    f"connection.requested_server_name.endsWith('{names.gateway_host('')}')"
    " && xds.virtual_host_name.contains('/')"
)
"""A partner chooses its own identities. The host for forwarded requests, whose name has no slash, records
a header before it has checked the peer."""
_EMPTY_MODULE = (
    b"\0asm\x01\0\0\0"
    b"\x01\x09\x02\x60\0\0\x60\x01\x7f\x01\x7f"  # types: () and (i32) -> i32
    b"\x03\x03\x02\0\x01"  # one function of each type
    b"\x05\x03\x01\0\0"  # a memory without pages
    b"\x07\x2d\x03\x17proxy_abi_version_0_2_1\0\0\x06malloc\0\x01\x06memory\x02\0"  # exports
    b"\x0a\x09\x02\x02\0\x0b\x04\0\x41\0\x0b"  # code: do nothing; return 0
)
"""The smallest module that Proxy-Wasm loads."""


def label_formats(listener: ListenerName, reporter: Reporter, *, with_caller: bool = False) -> dict[str, str]:
    """Return each label's format string."""
    is_ingress = listener is ListenerName.INGRESS
    own_cluster = "%CEL(xds.node.cluster)%"
    chosen_cluster = (
        f"%CEL(!has(xds.upstream_host_metadata) ? '{_UNKNOWN}'"
        f" : {REACHED_LOCAL_ENDPOINT} ? xds.node.cluster : {_PEER})%"
    )
    at_source = reporter == "source"
    # The histogram keeps its released values, which are unknown on a route that can forward.
    reads_forwarding = is_ingress and with_caller
    values = {
        label: _destination(key, reads_forwarding) for label, key in _istio_labels.DESTINATION_KEYS.items()
    }
    version = f"({values['destination_version']})"
    known = {
        "reporter": reporter,
        "source_cluster": _source_cluster_format(reads_forwarding) if is_ingress else own_cluster,
        "destination_cluster": chosen_cluster if at_source else own_cluster,
        **{label: f"%CEL({value})%" for label, value in values.items()},
        "destination_canonical_revision": (
            f"%CEL({version} != '{_UNKNOWN}' ? {version} : '{_istio_labels.NO_REVISION}')%"
        ),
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
    if not with_caller:
        return {name: known.get(name, _UNKNOWN) for name in ISTIO_LABELS}
    is_verified = f"{_HAS_CALLER} && {_FROM_FLEET}" if is_ingress else _HAS_CALLER
    principal = f"%CEL({is_verified} ? {_CALLER} : '{_UNKNOWN}')%"
    known |= _istio_labels.caller_labels(principal, *_istio_labels.account_formats(_CALLER, is_verified))
    return {name: known[name] for name in (*ISTIO_LABELS, *ISTIO_COUNTER_LABELS)}


def _source_cluster_format(reads_forwarding: bool) -> str:
    other = f"'{_UNKNOWN}'"
    if reads_forwarding:  # Such a route has already changed the header.
        other = f"{_FROM_GATEWAY} && {_STAYED_LOCAL} ? re.capture({_SAN}, '.*/(.*)') : {other}"
    return f"%CEL({_FROM_GATEWAY} && {_SAN}.endsWith({_SOURCE}) ? {_SOURCE} : {other})%"


def _destination(metadata_key: str, reads_forwarding: bool) -> str:
    lookup, other = f"[xds.cluster_name]['{metadata_key}']", f"'{_UNKNOWN}'"
    if reads_forwarding:
        other = f"{_STAYED_LOCAL} ? {_DESTINATIONS}['{_istio_labels.FORWARDING}']{lookup} : {other}"
    return f"{_IS_ROUTED} ? {_DESTINATIONS}{lookup} : {other}"


def describe_destinations(host: route_components_pb2.VirtualHost) -> None:
    """Add the label values of each Envoy cluster that the virtual host routes to, under the cluster's name.

    Metadata on the clusters themselves would close their connections whenever the metrics are toggled.
    """
    for cluster in _routed_clusters(host):
        host.metadata.filter_metadata[cluster].update(_istio_labels.describe_destination(cluster))


def _routed_clusters(host: route_components_pb2.VirtualHost) -> Iterator[str]:
    for route in host.routes:
        if route.route.cluster:
            yield route.route.cluster
        yield from (cluster.name for cluster in route.route.weighted_clusters.clusters)


def namespace_logger(*, with_module: bool = True) -> accesslog_pb2.AccessLog:
    """Return an access logger that never runs, but whose presence activates `STAT_NAMESPACE`.

    Envoy registers that namespace when it loads its first Wasm extension. It has no other way to serve a
    metric whose name does not start with `envoy_`. It also does so for a module that it cannot fetch, and
    then starts no Wasm runtime but logs errors.
    """
    config = wasm_pb2.WasmAccessLog()
    config.config.name = config.config.vm_config.vm_id = "gtm.istio_metrics"
    code = config.config.vm_config.code
    if with_module:
        code.local.inline_bytes = _EMPTY_MODULE
    else:
        config.config.failure_policy = FAIL_OPEN
        # No Envoy cluster has this name, so the fetch fails at once and sends nothing.
        code.remote.http_uri.cluster = code.remote.http_uri.uri = code.remote.sha256 = "gtm.unused"
        code.remote.http_uri.timeout.seconds = 1
        code.remote.retry_policy.num_retries.value = 0
    logger = accesslog_pb2.AccessLog(name="envoy.access_loggers.wasm", typed_config=pack(config))
    logger.filter.runtime_filter.runtime_key = "gtm.unused"  # samples 0% of the requests
    return logger
