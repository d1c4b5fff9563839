# SPDX-License-Identifier: Apache-2.0
"""Parses the usual response of a health endpoint much faster than h11, which handles all others."""

import re
from typing import NamedTuple

_HEAD = re.compile(rb"HTTP/1\.([01]) 200 [ -~]*+\r\n(?:[\w-]++:[ -~]*+\r\n)*+\r\n")
_FRAMING_HEADER = re.compile(rb"\n(content-length|content-encoding|transfer-encoding|connection):([^\r]*)")


class SimpleResponse(NamedTuple):
    body: bytes
    keeps_connection: bool


def parse_simple_response(received: bytes) -> SimpleResponse | None:
    """Return None unless this is exactly one well-formed, uncompressed 200 response with a Content-Length."""
    head = _HEAD.match(received)
    if head is None:
        return None
    body = received[head.end() :]
    has_length, keeps_connection = False, head[1] == b"1"
    for name, value in _FRAMING_HEADER.findall(head[0].lower()):
        header = (name, value.strip())
        if header == (b"content-length", b"%d" % len(body)):
            has_length = True
        elif header == (b"connection", b"close"):
            keeps_connection = False
        elif header != (b"connection", b"keep-alive"):
            return None
    return SimpleResponse(body, keeps_connection) if has_length else None
