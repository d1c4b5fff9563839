# SPDX-License-Identifier: Apache-2.0
"""Reads the HTTP/1 response of a health check or a gateway probe with h11."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import cached_property, lru_cache

import h11

from gtm.monitor.checks.target import CheckFailedError, closed_without_response

_MAX_HEAD_BYTES = 64 * 1024
_MAX_INTERIM_RESPONSES = 10
_DRAIN_S = 0.05
_REQUEST = h11.Request(method="GET", target="/", headers=[("Host", "target")])


def response_parser() -> h11.Connection:
    parser = h11.Connection(h11.CLIENT, _MAX_HEAD_BYTES)
    parser.send(_REQUEST)
    return parser


@lru_cache(maxsize=256)
def _parse_head(head: bytes) -> h11.Response | None:
    """Parsing is a third of a check's CPU time, and within one second a server mostly repeats its head."""
    parser = response_parser()
    parser.receive_data(head)
    with suppress(h11.RemoteProtocolError):
        if isinstance(event := parser.next_event(), h11.Response):
            return event
    return None


class ResponseReader:
    """Reads one response. `receive` returns the next bytes, or none at the end."""

    head: h11.Response
    """The final status and headers, after `read_head`."""

    def __init__(self, receive: Callable[[], Awaitable[bytes]]) -> None:
        self._receive = receive
        self._first_bytes = b""
        self._has_cached_head = False

    async def read_head(self) -> None:
        """Raises CheckFailedError."""
        self._first_bytes = await self._receive()
        text, end, _ = self._first_bytes.partition(b"\r\n\r\n")
        cached_head = _parse_head(text + end) if end else None
        self.head = cached_head or await self._parse_in_pieces()
        self._has_cached_head = cached_head is not None

    @cached_property
    def _parser(self) -> h11.Connection:
        """Most checks read no body, and then need no parser."""
        parser = response_parser()
        parser.receive_data(self._first_bytes)
        if self._has_cached_head:
            parser.next_event()
        return parser

    async def _parse_in_pieces(self) -> h11.Response:
        for _ in range(_MAX_INTERIM_RESPONSES):
            received = bytearray(self._parser.trailing_data[0])
            try:
                while (event := self._parser.next_event()) is h11.NEED_DATA:
                    if not b"HTTP/".startswith(received[:5]):
                        raise CheckFailedError("not an HTTP response")
                    received += (data := await self._receive())
                    self._parser.receive_data(data)
            except h11.RemoteProtocolError:
                return _status_only(received)
            if isinstance(event, h11.Response):
                return event
        raise CheckFailedError("too many 1xx responses")

    async def body_piece(self) -> bytes:
        """Return the next part of the body, or no bytes at its end. Raises CheckFailedError."""
        try:
            while (event := self._parser.next_event()) is h11.NEED_DATA:
                self._parser.receive_data(await self._receive())
        except h11.RemoteProtocolError:
            raise CheckFailedError("malformed or truncated HTTP response") from None
        return event.data if isinstance(event, h11.Data) else b""

    async def drain(self) -> bool:
        """Read the rest if it arrives at once, and return whether the connection can be reused."""
        with suppress(OSError, CheckFailedError):
            async with asyncio.timeout(_DRAIN_S):
                for _ in range(16):
                    if not await self.body_piece():
                        return self._parser.their_state is h11.DONE and not self._parser.trailing_data[0]
        return False


def _status_only(received: bytearray) -> h11.Response:
    """Ignore malformed or missing headers, because health endpoints are often a few lines of script."""
    if not received:
        raise closed_without_response()
    if len(received) > _MAX_HEAD_BYTES:
        raise CheckFailedError("response headers too large")
    status_line, line_break, _ = received.partition(b"\n")
    parser = response_parser()
    parser.receive_data(b" ".join(status_line.split()[:2]) + line_break * 2)
    with suppress(h11.RemoteProtocolError):
        if isinstance(event := parser.next_event(), h11.Response):
            return event
    raise CheckFailedError("not an HTTP response")
