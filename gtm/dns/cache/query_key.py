# SPDX-License-Identifier: Apache-2.0
"""Normalizes the OPT record of a query, so that different resolvers can share cache entries.

Cookies, client subnets, NSID and unknown options make queries differ even when their answers are the same.
This module splits the OPT record into a core for the cache key and the options for the response.
"""

from dataclasses import dataclass

from gtm.dns.answer import Secrets
from gtm.dns.geo.ranges import ClientLocalities, IPAddress, unmapped
from gtm.dns.protocol.cookies import check_cookie
from gtm.dns.protocol.edns import UDP_SIZE, Edns, read_edns, write_opt
from gtm.dns.protocol.message import MalformedMessageError, RawRecord, Type

_OPT_PREFIX = b"\0\0\x29"
_EMPTY_OPT_SIZE = 11
_RDLENGTH_OFFSET = 9
_SCOPE_OFFSET = 2 + 4 + 3
"""The offset of the ECS scope, counted from RDLENGTH. ECS is always written first."""

_NO_OPTIONS = b"\0\0"


@dataclass(frozen=True, slots=True)
class QueryShape:
    """A parsed OPT record.

    `core` is an equivalent OPT record without options, and `limit` the maximum response size. `location` is
    the ECS address, or None to use the source address. `steered` and `plain` are the response's OPT RDLENGTH
    and options, with and without an ECS scope; they replace the last two bytes of a cached response.
    `trusted` means that a cookie proves the source address. `ages` means that there is a cookie, which
    expires. A query is not `cacheable` if its cookie lifts the size limit that cached responses obey.
    """

    core: bytes
    limit: int
    location: IPAddress | None
    steered: bytes
    plain: bytes
    trusted: bool
    ages: bool
    cacheable: bool = True


def parse_query_shape(
    tail: bytes, host: IPAddress, transport: str, secrets: Secrets, localities: ClientLocalities, now: float
) -> QueryShape | None:
    """Parse the bytes after the question of a query from `host`.

    Return None, for the slow path, on extra records, other EDNS versions, errors and rejected cookies.
    """
    if tail[:3] != _OPT_PREFIX or len(tail) < _EMPTY_OPT_SIZE or tail[6]:
        return None
    if int.from_bytes(tail[_RDLENGTH_OFFSET:_EMPTY_OPT_SIZE], "big") != len(tail) - _EMPTY_OPT_SIZE:
        return None
    udp_size, ttl = int.from_bytes(tail[3:5], "big"), int.from_bytes(tail[5:9], "big")
    try:
        edns = read_edns([RawRecord(True, Type.OPT, udp_size, ttl, tail[_EMPTY_OPT_SIZE:])], transport)
    except MalformedMessageError:
        return None
    if edns is None or edns.fault:
        return None
    return _shape_from_edns(edns, host, transport, secrets, localities, now)


def _shape_from_edns(
    edns: Edns, client: IPAddress, transport: str, secrets: Secrets, localities: ClientLocalities, now: float
) -> QueryShape | None:
    server_cookie, has_valid_cookie = b"", False
    if edns.cookie and secrets.cookies is not None:
        cookie = check_cookie(edns.cookie, unmapped(client).packed, now, secrets.cookies)
        server_cookie, has_valid_cookie = cookie.server, cookie.valid
        if transport == "udp" and secrets.strict and not has_valid_cookie:
            return None
    max_size = min(max(edns.udp_size, 512), UDP_SIZE)
    if secrets.nocookie_size:
        max_size = min(max_size, max(secrets.nocookie_size, 512))
    ecs_address = edns.subnet.client() if edns.subnet is not None and edns.subnet.source else None
    scope = localities.scope(ecs_address) if ecs_address is not None else 0
    options_without_scope = write_opt(
        edns,
        nsid=secrets.nsid,
        keepalive_s=secrets.keepalive_s if transport == "tcp" else None,
        server_cookie=server_cookie,
    )[_RDLENGTH_OFFSET:]
    options_with_scope = (
        options_without_scope[:_SCOPE_OFFSET] + bytes((scope,)) + options_without_scope[_SCOPE_OFFSET + 1 :]
        if scope
        else options_without_scope
    )
    return QueryShape(
        core=bare_opt_record(max_size, dnssec_ok=edns.dnssec_ok, compact_ok=edns.compact_ok),
        limit=max_size if transport == "udp" else 65535,
        location=ecs_address,
        steered=options_with_scope,
        plain=options_without_scope,
        trusted=has_valid_cookie,
        ages=bool(server_cookie),
        cacheable=not (transport == "udp" and has_valid_cookie and secrets.nocookie_size),
    )


def bare_opt_record(limit: int, *, dnssec_ok: bool, compact_ok: bool) -> bytes:
    """Return an OPT record without options."""
    flags = bytes((0x80 * dnssec_ok | 0x40 * compact_ok, 0))
    return _OPT_PREFIX + limit.to_bytes(2, "big") + b"\0\0" + flags + _NO_OPTIONS


def is_valid_qname(query: bytes, end: int) -> bool:
    """Return whether the bytes from offset 12 to `end` are exactly one uncompressed name."""
    offset = 12
    while offset < end:
        length = query[offset]
        offset += 1 + length
        if not length:
            return offset == end and end <= 12 + 255
        if length > 63:
            return False
    return False
