# SPDX-License-Identifier: Apache-2.0
"""The gRPC check: one call of grpc.health.v1.Health/Check.

The call uses h2 on the check's own connection. A grpcio channel can neither skip certificate verification nor
show when a certificate expires.
"""

from collections.abc import Sequence
from contextlib import suppress
from enum import IntEnum

import grpc
import h2.config
import h2.connection
import h2.events
import h2.exceptions
from google.protobuf.message import DecodeError
from grpc_health.v1 import health_pb2

from gtm.model.check_failure import FailureKind
from gtm.model.document.health_check import HealthCheck
from gtm.model.errors import WireError
from gtm.monitor.checks.connection import Connection
from gtm.monitor.checks.target import CheckFailedError, closed_without_response, unexpected_status

CHECK = "/grpc.health.v1.Health/Check"
_MAX_RESPONSE_BYTES = 16 * 1024
_FRAME_HEADER_BYTES = 9
_SETTINGS, _GOAWAY = 0x4, 0x7
_STREAM_ID = 1
_NOT_GRPC = "not a gRPC health response"
_CODE_NAMES = {str(code.value[0]).encode(): code.name for code in grpc.StatusCode}


class ServingStatus(IntEnum):
    """HealthCheckResponse.ServingStatus."""

    UNKNOWN = 0
    SERVING = 1
    NOT_SERVING = 2
    SERVICE_UNKNOWN = 3


def encode_request(grpc_service_name: str) -> bytes:
    """Encode a HealthCheckRequest. An empty name checks the whole server."""
    return bytes(health_pb2.HealthCheckRequest(service=grpc_service_name).SerializeToString())


def decode_response(protobuf_message: bytes) -> ServingStatus:
    """Decode a HealthCheckResponse. Raises WireError."""
    try:
        return ServingStatus(health_pb2.HealthCheckResponse.FromString(protobuf_message).status)
    except DecodeError as error:
        raise WireError(_NOT_GRPC) from error
    except ValueError:
        return ServingStatus.UNKNOWN


class HealthCall:
    """One call on a new HTTP/2 connection. Does no IO."""

    def __init__(self, check: HealthCheck, authority: str, headers: Sequence[tuple[str, str]]) -> None:
        self._client = h2.connection.H2Connection(h2.config.H2Configuration(header_encoding=None))
        self._client.initiate_connection()
        fields = {
            ":method": "POST",
            ":scheme": "https" if check.uses_tls else "http",
            ":authority": authority,
            ":path": CHECK,
            "content-type": "application/grpc",
            "te": "trailers",
        }
        self._client.send_headers(_STREAM_ID, [*fields.items(), *headers])
        request = encode_request(check.service)
        self._client.send_data(_STREAM_ID, b"\0" + len(request).to_bytes(4) + request, end_stream=True)
        self._received = b""
        self._parsed_bytes = 0
        self._headers: dict[bytes, bytes] = {}
        self._body = b""

    def data_to_send(self) -> bytes:
        return self._client.data_to_send()

    def receive(self, data: bytes) -> bool:
        """Return True if the check has passed, or False if it needs more data. Raises CheckFailedError."""
        self._received += data
        if len(self._received) > 3 and self._received[3] != _SETTINGS:  # a server's first frame
            raise CheckFailedError(_NOT_GRPC)
        try:
            while frame := self._next_frame():
                if not _is_graceful_goaway(frame) and self._process_frame(frame):
                    self._require_serving()
                    return True
        except h2.exceptions.H2Error, WireError:
            raise CheckFailedError(_NOT_GRPC) from None
        if len(self._received) > _MAX_RESPONSE_BYTES:
            raise CheckFailedError(_NOT_GRPC)
        return False

    def _next_frame(self) -> bytes:
        """Return the next frame, or nothing if it is incomplete."""
        start = self._parsed_bytes
        end = start + _FRAME_HEADER_BYTES + int.from_bytes(self._received[start : start + 3])
        if end > len(self._received):
            return b""
        self._parsed_bytes = end
        return self._received[start:end]

    def _process_frame(self, frame: bytes) -> bool:
        """Return whether the frame ends the response."""
        for event in self._client.receive_data(frame):
            if isinstance(event, h2.events.ResponseReceived | h2.events.TrailersReceived):
                self._headers.update(event.headers)
            elif isinstance(event, h2.events.DataReceived):
                self._body += event.data
            elif isinstance(event, h2.events.StreamEnded):
                return True
            elif isinstance(event, h2.events.StreamReset | h2.events.ConnectionTerminated):
                raise CheckFailedError("gRPC UNAVAILABLE")
        return False

    def _require_serving(self) -> None:
        code = self._headers.get(b"grpc-status")
        http_status = self._headers.get(b":status", b"")
        if code is None and http_status != b"200" and http_status.isdigit() and len(http_status) == 3:
            raise unexpected_status(int(http_status))
        if code not in {None, b"0"}:
            raise CheckFailedError(f"gRPC {_CODE_NAMES.get(code, 'UNKNOWN')}")
        prefix, message = self._body[:5], self._body[5:]
        if code is None or prefix != b"\0" + len(message).to_bytes(4):
            raise CheckFailedError(_NOT_GRPC)
        if (status := decode_response(message)) is not ServingStatus.SERVING:
            raise CheckFailedError(f"gRPC health {status.name}", FailureKind.APPLICATION)


def _is_graceful_goaway(received_frame: bytes) -> bool:
    """Return whether the frame is a GOAWAY that lets the call finish (RFC 9113, section 6.8).

    h2 must not see such a frame, because it rejects every frame after a GOAWAY.
    """
    payload = received_frame[_FRAME_HEADER_BYTES:]
    last_stream_id = int.from_bytes(payload[:4]) & 0x7FFF_FFFF
    error_code = payload[4:8]
    return received_frame[3] == _GOAWAY and last_stream_id >= _STREAM_ID and error_code == bytes(4)


async def check_grpc(
    connection: Connection, check: HealthCheck, authority: str, headers: Sequence[tuple[str, str]]
) -> None:
    """Make the call and evaluate the response. Raises CheckFailedError or OSError."""
    call = HealthCall(check, authority, headers)
    await connection.send(call.data_to_send())
    while data := await connection.receive():
        if call.receive(data):
            return
        # The server may have closed the connection, while the rest of its response is still unread.
        with suppress(ConnectionError):
            await connection.send(call.data_to_send())
    raise closed_without_response()
