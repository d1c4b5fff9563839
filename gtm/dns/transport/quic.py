# SPDX-License-Identifier: Apache-2.0
"""DNS over QUIC (RFC 9250), built on aioquic. Zone transfers are not supported."""

import asyncio
import socket
from collections.abc import Callable

from aioquic.asyncio.protocol import QuicConnectionProtocol, QuicStreamHandler
from aioquic.asyncio.server import QuicServer
from aioquic.quic.configuration import QuicConfiguration
from aioquic.quic.connection import QuicConnection
from aioquic.quic.events import (
    ConnectionTerminated,
    HandshakeCompleted,
    QuicEvent,
    StreamDataReceived,
    StreamReset,
)

from gtm.dns.protocol.edns import KEEPALIVE, has_option
from gtm.dns.transport.tcp import ConnectionLimiter

_PROTOCOL_ERROR, _EXCESSIVE_LOAD = 0x2, 0x4
MAX_STREAM_BYTES = 2 + 65535
_MAX_STREAMS = 256

QueryHandler = Callable[[bytes, str], bytes | None]
"""Returns the response to a query from a client address."""
IDLE_S = 30.0


async def quic_server(
    answer_query: QueryHandler,
    configuration: QuicConfiguration,
    sock: socket.socket,
    limiter: ConnectionLimiter,
) -> QuicServer:
    """Serve on `sock` until the result is closed. Client addresses are validated with a Retry packet before
    the handshake (RFC 9000 section 8.1.2).
    """

    def connection(quic: QuicConnection, stream_handler: QuicStreamHandler | None = None) -> _DoqConnection:
        return _DoqConnection(answer_query, limiter, quic, stream_handler)

    _, server = await asyncio.get_running_loop().create_datagram_endpoint(
        lambda: QuicServer(configuration=configuration, create_protocol=connection, retry=True), sock=sock
    )
    return server


class _DoqConnection(QuicConnectionProtocol):
    """Reads one query per stream, and responds after the client's FIN (RFC 9250 section 4.2)."""

    def __init__(
        self,
        answer_query: QueryHandler,
        limiter: ConnectionLimiter,
        quic: QuicConnection,
        stream_handler: QuicStreamHandler | None,
    ) -> None:
        super().__init__(quic, stream_handler)
        self._answer_query = answer_query
        self._limiter = limiter
        self._counted_client_ip = ""
        self._stream_buffers: dict[int, bytearray] = {}
        self._client_ip = ""

    def datagram_received(self, data: bytes | str, addr: tuple[str, int]) -> None:
        """Record the client's address, which can change through connection migration."""
        self._client_ip = addr[0]
        super().datagram_received(data, addr)

    def quic_event_received(self, event: QuicEvent) -> None:
        """Buffer stream data, and respond when the stream ends."""
        if isinstance(event, StreamDataReceived):
            self._buffer_stream_data(event)
        elif isinstance(event, StreamReset):
            self._stream_buffers.pop(event.stream_id, None)
        elif isinstance(event, HandshakeCompleted):
            if self._limiter.acquire(self._client_ip):
                self._counted_client_ip = self._client_ip
            else:
                self._close_with_error(_EXCESSIVE_LOAD)
        elif isinstance(event, ConnectionTerminated) and self._counted_client_ip:
            self._limiter.release(self._counted_client_ip)
            self._counted_client_ip = ""

    def _buffer_stream_data(self, event: StreamDataReceived) -> None:
        received = self._stream_buffers.setdefault(event.stream_id, bytearray())
        received += event.data
        if len(self._stream_buffers) > _MAX_STREAMS:
            self._close_with_error(_EXCESSIVE_LOAD)
        elif len(received) > MAX_STREAM_BYTES:
            self._close_with_error(_PROTOCOL_ERROR)
        elif event.end_stream:
            del self._stream_buffers[event.stream_id]
            self._answer(event.stream_id, bytes(received))

    def _answer(self, stream_id: int, framed_query: bytes) -> None:
        size, query = int.from_bytes(framed_query[:2], "big"), framed_query[2:]
        is_complete = len(framed_query) >= 14 and len(query) == size and query[:2] == b"\0\0"
        # edns-tcp-keepalive is a protocol error (section 5.5.2).
        is_invalid = (
            stream_id & 3 or not is_complete or (query[4:6] == b"\0\1" and has_option(query, KEEPALIVE))
        )
        reply = None if is_invalid else self._answer_query(query, self._client_ip)
        if reply is None:
            self._close_with_error(_PROTOCOL_ERROR)
            return
        self.quic_connection.send_stream_data(
            stream_id, len(reply).to_bytes(2, "big") + reply, end_stream=True
        )
        self.transmit()

    def _close_with_error(self, error_code: int) -> None:
        self._stream_buffers.clear()
        self.close(error_code=error_code)
