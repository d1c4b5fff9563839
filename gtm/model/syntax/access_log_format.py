# SPDX-License-Identifier: Apache-2.0
"""Validates access log formats against the Envoy command operators that gateways support.

Envoy rejects a whole listener for one unknown operator, so only those in all supported versions are allowed
(https://www.envoyproxy.io/docs/envoy/latest/configuration/observability/access_log). A format may never log a
header that carries secrets.
"""

import re

from gtm.model.syntax import cel

SECRET_HEADERS = frozenset(
    {"authorization", "proxy-authorization", "cookie", "set-cookie", "x-api-key", "x-forwarded-client-cert"}
)
"""Headers that must never appear in a log or a span."""
PLAIN = frozenset(
    (
        *("START_TIME", "PROTOCOL", "RESPONSE_CODE", "RESPONSE_CODE_DETAILS", "RESPONSE_FLAGS"),
        *("RESPONSE_FLAGS_LONG", "DURATION", "REQUEST_DURATION", "RESPONSE_DURATION", "REQUEST_TX_DURATION"),
        *("RESPONSE_TX_DURATION", "BYTES_RECEIVED", "BYTES_SENT", "HOSTNAME", "ROUTE_NAME", "TRACE_ID"),
        *("UPSTREAM_HOST", "UPSTREAM_CLUSTER", "UPSTREAM_CLUSTER_RAW", "UPSTREAM_LOCAL_ADDRESS"),
        *("UPSTREAM_TRANSPORT_FAILURE_REASON", "UPSTREAM_REQUEST_ATTEMPT_COUNT", "VIRTUAL_CLUSTER_NAME"),
        *("CONNECTION_TERMINATION_DETAILS", "REQUESTED_SERVER_NAME", "GRPC_STATUS", "STREAM_ID"),
        *("DOWNSTREAM_LOCAL_ADDRESS", "DOWNSTREAM_REMOTE_ADDRESS", "DOWNSTREAM_DIRECT_REMOTE_ADDRESS"),
        "DOWNSTREAM_PEER_URI_SAN",
    )
)
"""Operators without arguments."""
_HEADER = re.compile(r"(?:REQ|RESP|TRAILER)\(([A-Za-z0-9:_-]+)(?:\?([A-Za-z0-9:_-]+))?\)(?::[0-9]{1,4})?")
_OTHERS = re.compile(
    r"START_TIME\([%A-Za-z0-9:./ +-]+\)|PATH\((?:WQ|NQ)(?::(?:ORIG|PATH|ORIG_OR_PATH))?\)"
    r"|(?:UPSTREAM|DYNAMIC)_METADATA\([A-Za-z0-9._:-]+\)"
)
_TIME_IN_LINES = re.compile(r"START_TIME\(.*%[-0]*[1-9]*[EO]?n")
_ALL_HEADERS = re.compile(r"\bheaders\b(?!\s*[.\[])|\b(?:request|response)\b(?!\s*[.\[])")
"""Matches CEL expressions that would log all headers at once."""
_PART = re.compile(r"%%|%(CEL\(.*?\))%|%(START_TIME\(.*?\))%|%([^%]*)%?")


def log_format_error(log_format: str, *, check_cel_complexity: bool = False) -> str | None:
    """Return why a gateway cannot use this format, or None."""
    for match in _PART.finditer(log_format):
        operator = match[1] or match[2] or match[3]
        if match[0] == "%%":
            continue
        if operator is None or not match[0].endswith("%") or len(match[0]) < 2:
            return "has a single %; write %% for a literal percent sign"
        error = _operator_error(operator, check_cel_complexity=check_cel_complexity)
        if error is not None:
            return error
    return None


def _operator_error(command_operator: str, *, check_cel_complexity: bool) -> str | None:
    if "\n" in command_operator or _TIME_IN_LINES.match(command_operator):
        return "has a line break within an operator; write it in one line"
    if command_operator.startswith("CEL(") and command_operator.endswith(")"):
        inner = command_operator[4:-1]
        secret = next((name for name in sorted(SECRET_HEADERS) if name in inner.lower()), None)
        if secret is not None:
            return f"would log {secret}, which carries secrets"
        if "%" in inner:
            return "has a % within an expression"
        if _ALL_HEADERS.search(inner):
            return "would log all headers, some of which carry secrets"
        error = cel.cel_error(inner, check_complexity=check_cel_complexity)
        return f"has an expression that {error}" if error is not None else None
    if header := _HEADER.fullmatch(command_operator):
        secret = next((name for name in header.groups() if name and name.lower() in SECRET_HEADERS), None)
        return f"would log {secret}, which carries secrets" if secret is not None else None
    if command_operator in PLAIN or _OTHERS.fullmatch(command_operator):
        return None
    return f"has %{command_operator}%, which not all gateways support"
