# SPDX-License-Identifier: Apache-2.0
"""The replies that a gateway sends itself: headers for the previous hop, and explanations for callers."""

from http import HTTPStatus

from envoy.config.accesslog.v3 import accesslog_pb2
from envoy.config.core.v3 import base_pb2
from envoy.extensions.filters.network.http_connection_manager.v3 import http_connection_manager_pb2 as hcm_pb2

from gtm.xds.resources.names import FAILURE_HEADER, RESET_HEADER, UNSERVED_HEADER

_FLAGS = {
    # No application saw the request: no endpoint, no connection, no cluster, a circuit breaker or a drill.
    UNSERVED_HEADER: ("UH", "UF", "NC", "UO", "FI"),
    # The connection or stream ended before the response, so an application may have seen the request.
    RESET_HEADER: ("UC", "UR", "LR"),
}
MARKERS = tuple(_FLAGS)

_UPGRADE_REJECTED = (
    "gtm rejects this upgrade, because policies could not check the requests that follow it; "
    "use WebSocket or a TCP port\n"
)
_MALFORMED = "gtm cannot parse this request; check its method and headers, and percent-encode its URL\n"


def build_local_reply_config(*, with_details: bool = False) -> hcm_pb2.LocalReplyConfig:
    """Return the configuration that adds one of the two headers to local replies, by response flag.

    An internal listener has no access log, so it passes the details on to the outer listener.
    """
    details = {FAILURE_HEADER: "%RESPONSE_FLAGS% %RESPONSE_CODE_DETAILS%"} if with_details else {}
    config = hcm_pb2.LocalReplyConfig()
    for marker, flags in _FLAGS.items():
        mapper = config.mappers.add()
        mapper.filter.response_flag_filter.flags.extend(flags)
        for name, value in {marker: "1", **details}.items():
            mapper.headers_to_add.add(
                header=base_pb2.HeaderValue(key=name, value=value),
                append_action=base_pb2.HeaderValueOption.OVERWRITE_IF_EXISTS_OR_ADD,
            )
    return config


def explain_rejections(config: hcm_pb2.LocalReplyConfig) -> None:
    """Add a body to the rejections for which Envoy gives no reason."""
    upgrade = accesslog_pb2.AccessLogFilter()
    header = upgrade.header_filter.header
    header.name, header.invert_match = "upgrade", True  # A missing header still does not match.
    header.string_match.exact, header.string_match.ignore_case = "websocket", True
    protocol_error = accesslog_pb2.AccessLogFilter()
    # Envoy sets the response flag only after the reply. A request that it could not parse has no headers.
    protocol_error.header_filter.header.name = ":path"
    protocol_error.header_filter.header.present_match = False
    for status, condition, body in (
        (HTTPStatus.FORBIDDEN, upgrade, _UPGRADE_REJECTED),
        (HTTPStatus.BAD_REQUEST, protocol_error, _MALFORMED),
    ):
        mapper = config.mappers.add()
        mapper.body.inline_string = body
        code = mapper.filter.and_filter.filters.add().status_code_filter.comparison.value
        code.default_value, code.runtime_key = status, f"gtm.status_{status}"
        mapper.filter.and_filter.filters.append(condition)
