# SPDX-License-Identifier: Apache-2.0
"""Normalizes the OPT record of a query, so that different resolvers can share cache entries.

Cookies, client subnets, NSID and unknown options make queries differ even when their answers are the same.
This module splits the OPT record into a core for the cache key and the options for the response.
"""

from collections.abc import Callable
from dataclasses import dataclass

from gtm.dns.answer import ResponderSettings
from gtm.dns.geo.ranges import ClientLocalities, IPAddress, unmapped
from gtm.dns.protocol.cookies import check_cookie
from gtm.dns.protocol.edns import UDP_SIZE, Edns, opt_to_wire, read_edns
from gtm.dns.protocol.message import MalformedMessageError, RawRecord, RRType

_OPT_PREFIX = b"\0\0\x29"
_EMPTY_OPT_SIZE = 11
_RDLENGTH_OFFSET = 9
_SCOPE_OFFSET = 2 + 4 + 3
"""The offset of the ECS scope, counted from RDLENGTH. ECS is always written first."""

_NO_OPTIONS = b"\0\0"
_MAX_SHAPES = 16384
_COOKIE_SHAPE_AGE_S = 60.0


@dataclass(frozen=True, slots=True)
class EdnsShape:
    """A parsed OPT record.

    `normalized_opt` is an equivalent OPT record without options, and `max_response_bytes` the maximum
    response size. `ecs_address` is the ECS address, or None to use the source address.
    `rdlength_and_scoped_options` and `rdlength_and_unscoped_options` are the response's OPT RDLENGTH and
    options, with and without an ECS scope; they replace the last two bytes of a cached response.
    `has_valid_cookie` means that a cookie proves the source address. `has_cookie` means that there is a
    cookie, which expires. A query is not `can_use_response_cache` if its cookie lifts the size limit that
    cached responses obey.
    """

    normalized_opt: bytes
    max_response_bytes: int
    ecs_address: IPAddress | None
    rdlength_and_scoped_options: bytes
    rdlength_and_unscoped_options: bytes
    has_valid_cookie: bool
    has_cookie: bool
    can_use_response_cache: bool = True


class EdnsShapeCache:
    """A bounded cache of parsed OPT records by client. Those with a cookie last a minute."""

    def __init__(
        self,
        secrets: ResponderSettings,
        localities: ClientLocalities,
        locate_client: Callable[[str], tuple[int, IPAddress]],
        now: float,
    ) -> None:
        self._secrets = secrets
        self._localities = localities
        self._locate_client = locate_client
        self._udp_shapes: dict[tuple[str, bytes], EdnsShape] = {}
        self._tcp_shapes: dict[tuple[str, bytes], EdnsShape] = {}
        self._cookies_expired_at = now

    def get(self, client_ip: str, opt_wire: bytes, transport: str, now: float) -> EdnsShape | None:
        """Return the result of `parse_edns_shape` for the bytes after a query's question."""
        if now - self._cookies_expired_at > _COOKIE_SHAPE_AGE_S:
            self._cookies_expired_at = now
            for shapes in (self._udp_shapes, self._tcp_shapes):
                for key in [key for key, shape in shapes.items() if shape.has_cookie]:
                    del shapes[key]
        shapes = self._udp_shapes if transport == "udp" else self._tcp_shapes
        query_shape = shapes.get((client_ip, opt_wire))
        if query_shape is None:
            _, client = self._locate_client(client_ip)
            query_shape = parse_edns_shape(opt_wire, client, transport, self._secrets, self._localities, now)
            if query_shape is not None:
                if len(shapes) >= _MAX_SHAPES:
                    shapes.clear()
                shapes[(client_ip, opt_wire)] = query_shape
        return query_shape


def parse_edns_shape(
    opt_wire: bytes,
    client: IPAddress,
    transport: str,
    secrets: ResponderSettings,
    localities: ClientLocalities,
    now: float,
) -> EdnsShape | None:
    """Parse the bytes after the question of a query from `client`.

    Return None, for the slow path, on extra records, other EDNS versions, errors and rejected cookies.
    """
    if opt_wire[:3] != _OPT_PREFIX or len(opt_wire) < _EMPTY_OPT_SIZE or opt_wire[6]:
        return None
    if int.from_bytes(opt_wire[_RDLENGTH_OFFSET:_EMPTY_OPT_SIZE], "big") != len(opt_wire) - _EMPTY_OPT_SIZE:
        return None
    udp_size, ttl = int.from_bytes(opt_wire[3:5], "big"), int.from_bytes(opt_wire[5:9], "big")
    try:
        edns = read_edns([RawRecord(True, RRType.OPT, udp_size, ttl, opt_wire[_EMPTY_OPT_SIZE:])], transport)
    except MalformedMessageError:
        return None
    if edns is None or edns.error:
        return None
    return _shape_from_edns(edns, client, transport, secrets, localities, now)


def _shape_from_edns(
    edns: Edns,
    client: IPAddress,
    transport: str,
    secrets: ResponderSettings,
    localities: ClientLocalities,
    now: float,
) -> EdnsShape | None:
    server_cookie, has_valid_cookie = b"", False
    if edns.cookie and secrets.cookies is not None:
        cookie = check_cookie(edns.cookie, unmapped(client).packed, now, secrets.cookies)
        server_cookie, has_valid_cookie = cookie.server_cookie, cookie.is_valid
        if transport == "udp" and secrets.require_cookie and not has_valid_cookie:
            return None
    max_size = min(max(edns.udp_size, 512), UDP_SIZE)
    if secrets.nocookie_size:
        max_size = min(max_size, max(secrets.nocookie_size, 512))
    ecs_address = edns.subnet.client() if edns.subnet is not None and edns.subnet.source_prefixlen else None
    scope = localities.scope(ecs_address) if ecs_address is not None else 0
    options_without_scope = opt_to_wire(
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
    return EdnsShape(
        normalized_opt=bare_opt_record(max_size, dnssec_ok=edns.dnssec_ok, compact_ok=edns.compact_ok),
        max_response_bytes=max_size if transport == "udp" else 65535,
        ecs_address=ecs_address,
        rdlength_and_scoped_options=options_with_scope,
        rdlength_and_unscoped_options=options_without_scope,
        has_valid_cookie=has_valid_cookie,
        has_cookie=bool(server_cookie),
        can_use_response_cache=not (transport == "udp" and has_valid_cookie and secrets.nocookie_size),
    )


def bare_opt_record(udp_size: int, *, dnssec_ok: bool, compact_ok: bool) -> bytes:
    """Return an OPT record without options."""
    flags = bytes((0x80 * dnssec_ok | 0x40 * compact_ok, 0))
    return _OPT_PREFIX + udp_size.to_bytes(2, "big") + b"\0\0" + flags + _NO_OPTIONS


def is_valid_qname(query: bytes, qname_end: int) -> bool:
    """Return whether the bytes from offset 12 to `qname_end` are exactly one uncompressed name."""
    offset = 12
    while offset < qname_end:
        length = query[offset]
        offset += 1 + length
        if not length:
            return offset == qname_end and qname_end <= 12 + 255
        if length > 63:
            return False
    return False
