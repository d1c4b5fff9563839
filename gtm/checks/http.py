# SPDX-License-Identifier: Apache-2.0
"""The HTTP/1.1 check: one GET request, and a bounded read of the response."""

import asyncio
import re
import string
from collections.abc import Sequence
from contextlib import suppress
from urllib.parse import quote

import h11

from gtm.checks.connection import Connection
from gtm.checks.content_encoding import BodyDecoder
from gtm.checks.simple_response import parse_simple_response
from gtm.checks.target import CheckFailedError
from gtm.model.document.health_check import MAX_BODY_BYTES, HealthCheck, is_expected_status

_MAX_HEAD_BYTES = 64 * 1024
_MAX_INTERIM_RESPONSES = 10
_MAX_BODY_PIECES = 4096
"""Limits the CPU time that a body of one-byte chunks can take."""
_MAX_COMPRESSED_BYTES = 2 * MAX_BODY_BYTES
"""Ends a compressed body that yields no text."""
_DRAIN_S = 0.05
_STATUS_LINE = re.compile(rb"HTTP/1\.[0-9] +([0-9]{3})(?:[ \t\r][^\n]*)?\n")
_END_OF_HEAD = re.compile(rb"\n\r?\n")
_REQUEST = h11.Request(method="GET", target="/", headers=[("Host", "target")])


async def check_http(
    connection: Connection,
    check: HealthCheck,
    authority: str,
    headers: Sequence[tuple[str, str]],
    *,
    keep_alive: bool,
) -> bool:
    """Make the request, and return whether the connection can be kept. Raises CheckFailedError or OSError."""
    lines = [f"GET {quote(check.path, safe=string.punctuation)} HTTP/1.1", f"Host: {authority}"]
    lines += [f"{name}: {value}" for name, value in headers]
    if not any(name.lower() == "accept" for name, _ in headers):
        lines.append("Accept: */*")
    if not keep_alive:
        lines.append("Connection: close")
    await connection.send("\r\n".join((*lines, "", "")).encode())
    response = await _read_head(connection, check)
    if check.expect.body is None and not keep_alive:
        return False
    simple = parse_simple_response(response)
    if simple is not None and (check.expect.body or "").encode() in simple.body[:MAX_BODY_BYTES]:
        return keep_alive and simple.keeps_connection
    parser = h11.Connection(h11.CLIENT)
    parser.send(_REQUEST)
    parser.receive_data(response)
    if check.expect.body is not None:
        try:
            await _find_in_body(connection, parser, check.expect.body.encode())
        except h11.RemoteProtocolError:
            raise CheckFailedError("malformed or truncated HTTP response") from None
    return keep_alive and await _drain_response(connection, parser)


async def _drain_response(connection: Connection, parser: h11.Connection) -> bool:
    """Read the rest of a response if it arrives at once. The check has passed, so nothing can fail it."""
    with suppress(OSError, CheckFailedError, h11.RemoteProtocolError):
        for _ in range(16):
            if parser.next_event() is h11.NEED_DATA:
                async with asyncio.timeout(_DRAIN_S):
                    parser.receive_data(await connection.receive())
            elif parser.their_state not in {h11.SEND_RESPONSE, h11.SEND_BODY}:
                return parser.their_state is h11.DONE and not parser.trailing_data[0]
    return False


async def _read_head(connection: Connection, check: HealthCheck) -> bytes:
    """Check the final status, and return the response so far.

    This is more lenient than h11, because health endpoints are often a few lines of script.
    """
    buffer = bytearray()
    for _ in range(_MAX_INTERIM_RESPONSES):
        status = await _read_status(connection, buffer)
        interim = status < 200 and status != 101
        if not interim and not is_expected_status(status, check.expect.status):
            raise CheckFailedError(f"HTTP {status}")
        search_from = 0
        while not (end := _END_OF_HEAD.search(buffer, search_from)):
            if len(buffer) > _MAX_HEAD_BYTES:
                raise CheckFailedError("response headers too large")
            search_from = max(0, len(buffer) - 2)
            if not (data := await connection.receive()):
                break
            buffer += data
        if not interim:
            return bytes(buffer)
        del buffer[: end.end() if end else None]
    raise CheckFailedError("too many 1xx responses")


async def _read_status(connection: Connection, buffer: bytearray) -> int:
    while b"\n" not in buffer and len(buffer) <= 1024 and b"HTTP/1.".startswith(buffer[:7]):
        if not (data := await connection.receive()):
            raise CheckFailedError("connection closed without a response")
        buffer += data
    if not (match := _STATUS_LINE.match(buffer)):
        raise CheckFailedError("not an HTTP response")
    return int(match[1])


async def _find_in_body(connection: Connection, parser: h11.Connection, expected_text: bytes) -> None:
    body, decoder, received_bytes = bytearray(), BodyDecoder(), 0
    for _ in range(_MAX_BODY_PIECES):
        while (event := parser.next_event()) is h11.NEED_DATA:
            parser.receive_data(await connection.receive())
        if isinstance(event, h11.Response):
            decoder = BodyDecoder(dict(event.headers).get(b"content-encoding", b""))
        elif isinstance(event, h11.Data):
            received_bytes += len(event.data)
            start = max(0, len(body) - len(expected_text))
            body += decoder.decode(event.data, MAX_BODY_BYTES - len(body))
            if body.find(expected_text, start, MAX_BODY_BYTES) >= 0:
                return
        is_at_limit = len(body) >= MAX_BODY_BYTES or received_bytes >= _MAX_COMPRESSED_BYTES
        if is_at_limit or not isinstance(event, h11.Response | h11.Data):
            break
    raise CheckFailedError("body lacks the expected text")
