# SPDX-License-Identifier: Apache-2.0
"""The HTTP/1.1 check: one GET request, and a bounded read of the response."""

import string
from collections.abc import Awaitable, Callable, Sequence
from functools import lru_cache
from urllib.parse import quote

import h11

from gtm.model.check_failure import FailureKind
from gtm.model.document.health_check import MAX_BODY_BYTES, HealthCheck, is_expected_status
from gtm.monitor.checks.connection import Connection
from gtm.monitor.checks.content_encoding import BodyDecoder
from gtm.monitor.checks.http_response import ResponseReader, complete_head
from gtm.monitor.checks.target import CheckFailedError, closed_without_response, unexpected_status

_MAX_BODY_PIECES = 4096
"""Limits the CPU time that a body of one-byte chunks can take."""
_MAX_COMPRESSED_BYTES = 2 * MAX_BODY_BYTES
"""Ends a compressed body that yields no text."""


async def check_http(
    connection: Connection,
    check: HealthCheck,
    authority: str,
    headers: Sequence[tuple[str, str]],
    *,
    keep_alive: bool,
    on_head: Callable[[h11.Response], None] = lambda _: None,
) -> bool:
    """Make the request, and return whether the connection can be kept. Raises CheckFailedError or OSError."""
    request = encode_request(check, authority, headers, keep_alive=keep_alive)
    return await send_request(connection, check, request, keep_alive=keep_alive, on_head=on_head)


async def send_request(
    connection: Connection,
    check: HealthCheck,
    request: bytes,
    *,
    keep_alive: bool,
    on_head: Callable[[h11.Response], None],
) -> bool:
    """Like `check_http`, with a request from `encode_request`."""
    await connection.send(request)
    received = await connection.receive()
    if not keep_alive and check.expect.body is None and (head := complete_head(received)):
        on_head(head)
        _require_expected_status(head.status_code, check.expect.status)
        return False
    response = ResponseReader(connection.receive, received)
    on_head(head := await _read_head(response))
    _require_expected_status(head.status_code, check.expect.status)
    if check.expect.body is not None:
        decoder = BodyDecoder(dict(head.headers).get(b"content-encoding", b""))
        await find_in_body(response.body_piece, decoder, check.expect_bytes)
    return keep_alive and await response.drain()


async def request_head(
    connection: Connection,
    check: HealthCheck,
    authority: str,
    headers: Sequence[tuple[str, str]],
    *,
    keep_alive: bool,
) -> tuple[h11.Response, ResponseReader]:
    """Make the request, and return the status and headers with the reader of the body."""
    await connection.send(encode_request(check, authority, headers, keep_alive=keep_alive))
    response = ResponseReader(connection.receive)
    return await _read_head(response), response


def encode_request(
    check: HealthCheck, authority: str, headers: Sequence[tuple[str, str]], *, keep_alive: bool
) -> bytes:
    lines = [f"GET {quote(check.path, safe=string.punctuation)} HTTP/1.1", f"Host: {authority}"]
    lines += [f"{name}: {value}" for name, value in headers]
    if not any(name.lower() == "accept" for name, _ in headers):
        lines.append("Accept: */*")
    if not keep_alive:
        lines.append("Connection: close")
    return "\r\n".join((*lines, "", "")).encode()


@lru_cache(maxsize=256)
def _require_expected_status(status: int, expected: tuple[int | str, ...]) -> None:
    if not is_expected_status(status, expected):
        raise unexpected_status(status)


async def _read_head(response: ResponseReader) -> h11.Response:
    try:
        return await response.head()
    except EOFError:
        raise closed_without_response() from None


async def find_in_body(
    next_piece: Callable[[], Awaitable[bytes]], decoder: BodyDecoder, expected_text: bytes
) -> None:
    """Read a body until it has the text. Raises CheckFailedError if its first 64 KiB do not."""
    body, received_bytes = bytearray(), 0
    for _ in range(_MAX_BODY_PIECES):
        piece = await next_piece()
        received_bytes += len(piece)
        start = max(0, len(body) - len(expected_text))
        body += decoder.decode(piece, MAX_BODY_BYTES - len(body))
        if body.find(expected_text, start, MAX_BODY_BYTES) >= 0:
            return
        if not piece or len(body) >= MAX_BODY_BYTES or received_bytes >= _MAX_COMPRESSED_BYTES:
            break
    raise CheckFailedError("body lacks the expected text", FailureKind.APPLICATION)
