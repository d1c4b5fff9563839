# SPDX-License-Identifier: Apache-2.0
"""The requests for the echo server: chosen ones, and generated ones."""

import json
import random
from dataclasses import dataclass


@dataclass(frozen=True)
class Request:
    method: str = "GET"
    target: str = "/"
    headers: tuple = ()
    body: bytes | None = None
    trailers: tuple | None = None
    version: str = "1.1"
    half_close: bool = False
    rule: str = ""
    """The row of the documented differences that concerns this request."""


def _respond(**response):
    return ("X-Respond", json.dumps(response))


def _upgrade(protocol, rule="", method="GET"):
    return Request(method, headers=(("Connection", "Upgrade"), ("Upgrade", protocol)), rule=rule)


_TRAILERS = (("X-Checksum", "1"),)
CHOSEN = {
    "plain": Request(),
    "http-1.0": Request(version="1.0"),
    "denied": Request("DELETE"),
    "list": Request("LIST", rule="Custom method"),
    "lowercase-method": Request("delete", rule="Custom method"),
    "raw-utf-8": Request(target="/?q=café", rule="Unescaped non-ASCII URL"),
    "half-close": Request(half_close=True, rule="Half-close"),
    "websocket": _upgrade("websocket"),
    "spdy": _upgrade("SPDY/3.1", "Tunnel", "POST"),
    "docker-attach": _upgrade("tcp", "Tunnel", "POST"),
    "unknown-upgrade": _upgrade("unknown/1", "Unknown upgrade"),
    "dot-segments": Request(target="/a/../b", rule="Dot segments"),
    "many-headers": Request(headers=tuple((f"X-{n}", "1") for n in range(300)), rule="Over 100 headers"),
    "many-response-headers": Request(headers=(_respond(many=300),)),
    "trailers": Request("POST", "/", (_respond(trailers=_TRAILERS),), b"text", _TRAILERS, rule="Trailers"),
    "continue": Request("PUT", "/", (("Expect", "100-continue"), _respond(interim=100)), b"text"),
    "early-hints": Request(headers=(_respond(interim=103),)),
    "large-upload": Request("PUT", body=bytes(3 << 20)),
}

_METHODS = ("GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS", "PROPFIND", "PURGE")
_SEGMENTS = (
    "a",
    "",
    "A.b",
    "a%2Fb",
    "a%20b",
    "%C3%A9",
    "%c3%a9",
    "%25",
    "a;v=1",
    "a:b@c",
    "~u",
    "a+b",
    "[1]",
    "(*)",
)
_QUERIES = ("", "?", "?a=1&a=2", "?q=a+b%20c", "?bad=%zz", "?url=http://a/../b", '?json={"a":[1]}', "?a|b^c")
_HEADERS = (
    ("Accept-Encoding", "gzip, br"),
    ("Authorization", "Bearer abc"),
    ("Cache-Control", "no-cache"),
    ("Content-Type", "text/plain; charset=utf-8"),
    ("Cookie", "a=1; b=2"),
    ("Forwarded", "for=unknown"),
    ("If-None-Match", 'W/"1"'),
    ("Origin", "https://shop.example.com"),
    ("Range", "bytes=0-1"),
    ("Referer", "https://shop.example.com/a?b"),
    ("TE", "trailers"),
    ("Traceparent", "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"),
    ("User-Agent", "test/1"),
    ("Via", "1.1 cache"),
    ("X-Empty", ""),
    ("X-Forwarded-Host", "shop.example.com"),
    ("X-Large", "v" * 7000),
    ("X-Text", "café\t!"),
    ("X-Twice", "1"),
    ("X-Twice", "2"),
    ("X_Underscore", "1"),
)
_RESPONSE_HEADERS = (
    ("Content-Disposition", 'attachment; filename="café"'),
    ("ETag", '"1"'),
    ("Location", "/a/../b"),
    ("Retry-After", "1"),
    ("Server", "echo"),
    ("Set-Cookie", "a=1; Expires=Wed, 21 Oct 2043 07:28:00 GMT"),
    ("Set-Cookie", "b=2"),
    ("Vary", "Accept"),
    ("WWW-Authenticate", 'Basic realm="a"'),
    ("X-Empty", ""),
)
_STATUSES = (200, 200, 201, 204, 206, 299, 302, 304, 400, 401, 403, 404, 429)


def generate(seed):
    rng = random.Random(seed)
    method = rng.choice(_METHODS)
    target = "/" + "/".join(rng.choices(_SEGMENTS, k=rng.randrange(4))) + rng.choice(_QUERIES)
    response = _respond(
        status=rng.choice(_STATUSES),
        headers=rng.sample(_RESPONSE_HEADERS, rng.randrange(5)),
        trailers=rng.choice((None, ())),
    )
    headers = (*rng.sample(_HEADERS, rng.randrange(8)), response)
    if rng.random() < 0.4:
        return Request(method, target, headers)
    body = rng.randbytes(rng.choice((0, 1, 1000, 100_000)))
    return Request(method, target, headers, body, rng.choice((None, ())))
