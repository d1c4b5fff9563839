# SPDX-License-Identifier: Apache-2.0
"""Outlier detection: when a gateway ejects an endpoint or another cluster's gateway.

By default only transport failures count. A response from the application ejects nothing, whatever its status,
unless a DestinationRule sets a threshold for such responses.

Envoy counts a timeout as a transport failure, so a service with a request timeout has a higher threshold
for its local endpoints. For gRPC and HTTP/2, Envoy cannot tell a gateway's UNAVAILABLE from the
application's, so no peer gateway is ejected by default.
"""

from envoy.config.cluster.v3 import outlier_detection_pb2
from envoy.extensions.upstreams.http.v3 import http_protocol_options_pb2

from gtm.model.document.istio.traffic_policy import OutlierDetectionPart
from gtm.xds.resources.names import UNSERVED_HEADER
from gtm.xds.resources.proto import boolean, proto_duration, uint32

_FAILURES = 3
"""Fewer than a request has attempts. In a rolling restart one gateway is still ejected when the other stops,
and the last attempt reaches the first gateway again only once both are ejected."""
_FAILURES_WITH_TIMEOUT = 30
"""Envoy counts a request timeout as a connection failure, but every new request resets the count. This many
in a row means a dead endpoint rather than a slow one."""


def outlier_detection() -> outlier_detection_pb2.OutlierDetection:
    """Return the default settings, which count connection failures only."""
    # Two of two gateways must be ejectable. Ejections are short, because EDS cannot end one early.
    return outlier_detection_pb2.OutlierDetection(
        split_external_local_origin_errors=True,
        consecutive_local_origin_failure=uint32(_FAILURES),
        enforcing_consecutive_local_origin_failure=uint32(100),
        enforcing_consecutive_gateway_failure=uint32(0),
        enforcing_consecutive_5xx=uint32(0),
        enforcing_success_rate=uint32(0),
        enforcing_local_origin_success_rate=uint32(0),
        enforcing_failure_percentage=uint32(0),
        interval=proto_duration(0.5),
        base_ejection_time=proto_duration(1.0),
        max_ejection_time=proto_duration(30.0),
        max_ejection_percent=uint32(100),
        successful_active_health_check_uneject_host=boolean(True),
    )


def tolerate_timeouts(detection: outlier_detection_pb2.OutlierDetection) -> None:
    """Keep the timeouts of an overloaded endpoint from ejecting it, which would overload the others."""
    detection.consecutive_local_origin_failure.value = _FAILURES_WITH_TIMEOUT


def configure_error_responses(
    detection: outlier_detection_pb2.OutlierDetection,
    options: http_protocol_options_pb2.HttpProtocolOptions,
    outlier_settings: OutlierDetectionPart | None,
) -> None:
    """Choose the HTTP responses that count as errors.

    A gateway's own 503 with the unserved header is a transport failure one hop away, so it counts too.
    Envoy treats a response that fits `error_matcher` as a 500, and every other response as a 200.
    """
    codes = outlier_settings.outlier_detection_http_error_codes if outlier_settings is not None else ()
    counts_statuses = outlier_settings is not None and outlier_settings.counts_responses
    if counts_statuses and not codes:
        return
    if not counts_statuses and options.explicit_http_config.HasField("http2_protocol_options"):
        # Envoy skips the matcher for gRPC responses, and would count the application's errors.
        return
    errors = options.outlier_detection.error_matcher
    if counts_statuses:
        status = errors.or_match.rules.add().http_response_headers_match.headers.add(name=":status")
        status.string_match.safe_regex.regex = "|".join(map(str, codes))
        errors = errors.or_match.rules.add()
    else:
        detection.consecutive_5xx.value = (
            outlier_settings and outlier_settings.consecutive_local_origin_failures
        ) or _FAILURES
        detection.enforcing_consecutive_5xx.value = 100
    errors.http_response_headers_match.headers.add(name=UNSERVED_HEADER, present_match=True)
