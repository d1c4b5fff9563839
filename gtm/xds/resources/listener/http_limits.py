# SPDX-License-Identifier: Apache-2.0
"""Limits on the headers, buffers, HTTP/2 windows and cancellations of every hop (ADR 0034).

A later hop must accept every request and response that the first accepts. A stream whose reader stalls fills
each window and buffer on its path, so their sum is its memory cost. Envoy also uses a stream's receive window
as the limit of its send buffer.
"""

from envoy.config.core.v3 import protocol_pb2
from envoy.extensions.filters.network.http_connection_manager.v3 import http_connection_manager_pb2 as hcm_pb2
from envoy.extensions.upstreams.http.v3 import http_protocol_options_pb2

from gtm.xds.resources.proto import proto_duration, uint32

MAX_HEADERS = 1000
MAX_HEADERS_KB = 256
"""Far above the first hop's limits (up to 500 headers and 60 KiB), because gateways add headers."""
MAX_CALLER_HEADERS = 500
"""For callers inside a cluster. The public listener keeps Envoy's limit of 100."""

_ENDPOINT_IDLE_S = 1.5
"""Gunicorn closes an idle connection after 2 s, and Node.js, Apache and Uvicorn after 5 s."""
_EXTERNAL_IDLE_S = 4.0
"""A new connection to an external server costs several long round trips."""

CONNECTION_BUFFER_BYTES = 64 << 10
"""The limit of a connection's read buffer, and of its write buffer. The kernel's buffers keep a link busy."""
REQUEST_BODY_BUFFER_BYTES = 1 << 20
"""The largest request body that is kept for a retry. By default Envoy keeps only one buffer or window."""

MAX_STREAMS = 4
"""Streams on one connection between gateways. They share its congestion window, which is small while the
connection is new and after a lost packet. Fewer streams would cost more connections and CPU time."""
LOCAL_WINDOW = 128 << 10
"""The stream window inside a cluster. It allows about 100 MB/s at a round-trip time of 1 ms."""
PUBLIC_WINDOW = 256 << 10
"""For uploads from clients. It is also the send buffer of each download, so it cannot be much larger."""
RESPONSE_WINDOW = 768 << 10
"""For responses from another site. A distant peer gets a larger window."""
_REQUEST_WINDOW = 512 << 10
"""A PING waits behind request data. The receiver acknowledges each half of this window, which extends the
PING timeout, so a streamed upload is not mistaken for a frozen peer on a link of 2 Mbit/s or more."""
_CONNECTION_WINDOW = 1 << 30
"""A stalled stream holds its part of this window, so it exceeds the windows of Envoy's 1,024 streams."""

REQUESTS_PER_CONNECTION = 240
"""Envoy closes a connection on which 250 requests were cancelled early, as a defence against rapid reset
attacks, and it has no setting to exempt one listener. Some callers' cancellations would then fail other
callers' requests, so a shared connection is replaced first."""


def no_internal_addresses() -> hcm_pb2.HttpConnectionManager.InternalAddressConfig:
    """Return the setting that keeps callers from steering retries and timeouts with x-envoy- headers.

    With an empty list Envoy treats every private address as internal, so the list holds an impossible one.
    """
    config = hcm_pb2.HttpConnectionManager.InternalAddressConfig()
    config.cidr_ranges.add(address_prefix="255.255.255.255").prefix_len.value = 32
    return config


def downstream_http1_options(*, is_public: bool = False) -> protocol_pb2.Http1ProtocolOptions:
    """Return the HTTP/1 options of a listener that applications connect to."""
    # Some proxies send HTTP/1.0 upstream; nginx does by default.
    options = protocol_pb2.Http1ProtocolOptions(
        accept_http_10=True, allow_custom_methods=not is_public, enable_trailers=not is_public
    )
    # Apache HttpClient offers an upgrade to TLS (RFC 2817), which Envoy would reject with 403.
    # Envoy matches each protocol of the header separately, and the RFC's form is `TLS/1.0, HTTP/1.1`.
    for protocol in ("TLS/", "HTTP/"):
        options.ignore_http_11_upgrade.add(prefix=protocol, ignore_case=True)
    return options


def configure_endpoint_http1(
    options: http_protocol_options_pb2.HttpProtocolOptions,
    http1_options: protocol_pb2.Http1ProtocolOptions,
    *,
    is_external: bool = False,
) -> None:
    """Forward trailers, and close an idle connection before the server does.

    HTTP/1.1 has no graceful close, so a POST that crosses the server's FIN fails and cannot be retried.
    """
    http1_options.enable_trailers = True
    idle_s = _EXTERNAL_IDLE_S if is_external else _ENDPOINT_IDLE_S
    options.common_http_protocol_options.idle_timeout.CopyFrom(proto_duration(idle_s))


def set_flow_control_windows(options: protocol_pb2.Http2ProtocolOptions, stream_window_bytes: int) -> None:
    """Set the flow-control windows of an HTTP/2 connection, so that a stalled stream blocks no other."""
    options.initial_stream_window_size.value = stream_window_bytes
    options.initial_connection_window_size.value = _CONNECTION_WINDOW


def cap_connection_requests(options: http_protocol_options_pb2.HttpProtocolOptions) -> None:
    """Replace a cluster's HTTP/2 connections before cancelled requests make the server close them."""
    common = options.common_http_protocol_options
    configured = common.max_requests_per_connection.value or REQUESTS_PER_CONNECTION
    common.max_requests_per_connection.CopyFrom(uint32(min(configured, REQUESTS_PER_CONNECTION)))


def accept_forwarded_requests(
    connection_manager: hcm_pb2.HttpConnectionManager, stream_window_bytes: int = _REQUEST_WINDOW
) -> None:
    """Configure a listener that receives requests from a gateway."""
    connection_manager.common_http_protocol_options.max_headers_count.value = MAX_HEADERS
    connection_manager.max_request_headers_kb.value = MAX_HEADERS_KB
    set_flow_control_windows(connection_manager.http2_protocol_options, stream_window_bytes)
    # One malformed request must not close a connection that carries other callers' requests.
    connection_manager.http2_protocol_options.override_stream_error_on_invalid_http_message.value = True
