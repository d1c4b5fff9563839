# SPDX-License-Identifier: Apache-2.0
"""Headers with which a gateway tells the previous hop that a failure is its own, and of which kind."""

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
