# SPDX-License-Identifier: Apache-2.0
"""Reads the HTTP/1 response of a health check or a gateway probe with h11."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import lru_cache

import h11

from gtm.monitor.checks.target import CheckFailedError

_MAX_HEAD_BYTES = 64 * 1024
_MAX_INTERIM_RESPONSES = 10
_DRAIN_S = 0.05
_REQUEST = h11.Request(method="GET", target="/", headers=[("Host", "target")])


def response_parser() -> h11.Connection:
    parser = h11.Connection(h11.CLIENT, _MAX_HEAD_BYTES)
    parser.send(_REQUEST)
    return parser


def complete_head(received: bytes) -> h11.Response | None:
    """Return the final status and headers, if the data starts with all of them and they are well-formed."""
    head, end, _ = received.partition(b"\r\n\r\n")
    return _parse_head(head + end) if end else None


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

    def __init__(self, receive: Callable[[], Awaitable[bytes]], first_bytes: bytes | None = None) -> None:
        self._receive = receive
        self._parser = response_parser()
        if first_bytes is not None:
            self._parser.receive_data(first_bytes)

    async def head(self) -> h11.Response:
        """Return the final status and headers. Raises CheckFailedError, or EOFError if nothing arrives."""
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
        raise EOFError
    if len(received) > _MAX_HEAD_BYTES:
        raise CheckFailedError("response headers too large")
    status_line, line_break, _ = received.partition(b"\n")
    parser = response_parser()
    parser.receive_data(b" ".join(status_line.split()[:2]) + line_break * 2)
    with suppress(h11.RemoteProtocolError):
        if isinstance(event := parser.next_event(), h11.Response):
            return event
    raise CheckFailedError("not an HTTP response")
