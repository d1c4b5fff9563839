# SPDX-License-Identifier: Apache-2.0
"""Reads and writes HTTP/1 messages without a library, which would hide differences."""


def encode(start_line, headers=(), body=None, trailers=None):
    """The body is chunked unless `trailers` is None."""
    if trailers is not None:
        headers = [*headers, ("Transfer-Encoding", "chunked")]
        chunk = b"%x\r\n%s\r\n" % (len(body), body) if body else b""
        body = chunk + encode("0", trailers)
    elif body is not None:
        headers = [*headers, ("Content-Length", len(body))]
    lines = [start_line, *(f"{name}: {value}" for name, value in headers), "", ""]
    return "\r\n".join(lines).encode() + (body or b"")


def read_headers(stream):
    headers = []
    while line := stream.readline().strip():
        name, _, value = line.decode().partition(":")
        headers.append((name.lower(), value.strip()))
    return headers


def read_body(stream, headers, *, ends_at_close=False):
    """Return the body and the trailers."""
    if ("transfer-encoding", "chunked") not in headers:
        return stream.read(int(dict(headers).get("content-length", -1 if ends_at_close else 0))), []
    chunks = []
    while size := int(stream.readline(), 16):
        chunks.append(stream.read(size + 2)[:-2])
    return b"".join(chunks), read_headers(stream)
