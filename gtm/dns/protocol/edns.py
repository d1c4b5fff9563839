# SPDX-License-Identifier: Apache-2.0
"""Parses and writes EDNS(0) OPT records (RFC 6891).

The supported options are Client Subnet (RFC 7871), NSID, cookies, TCP keepalive and Extended DNS Errors.
"""

import struct
from collections.abc import Sequence
from dataclasses import dataclass
from enum import IntEnum
from ipaddress import IPv4Address, IPv6Address

from gtm.dns.protocol.cookies import CLIENT_SIZE, is_valid_cookie_length
from gtm.dns.protocol.message import (
    HEADER,
    MalformedMessageError,
    RawRecord,
    RRType,
    question_from_wire,
    records_from_wire,
)

UDP_SIZE = 1232
"""The UDP payload size that the server advertises and never exceeds (DNS Flag Day 2020)."""

_DO, _CO = 0x8000, 0x4000
NSID, ECS, COOKIE, KEEPALIVE, PADDING, EDE = 3, 8, 10, 11, 12, 15
"""Option codes that the server knows."""

_OPTION = struct.Struct("!HH")


class DegradedAnswerReason(IntEnum):
    """A condition of a steered answer that is reported as an Extended DNS Error (RFC 8914)."""

    NONE = 0
    STALE = 1
    FAIL_OPEN = 2
    ALL_DOWN = 3
    FALLBACK = 4
    UNRESOLVED = 5


class EdeCode(IntEnum):
    """The Extended DNS Error codes (RFC 8914) that the server sends."""

    OTHER = 0
    STALE_ANSWER = 3
    NO_SIGNATURES = 10
    NOT_READY = 14
    PROHIBITED = 18
    NOT_AUTHORITATIVE = 20
    NOT_SUPPORTED = 21
    NO_REACHABLE_AUTHORITY = 22
    INVALID_DATA = 24
    INVALID_QUERY_TYPE = 30


EDE_TEXTS = {
    EdeCode.STALE_ANSWER: "health data is stale; this answer uses the last known state",
    EdeCode.NO_SIGNATURES: "this server cannot sign the response at the moment; try another name server",
    EdeCode.PROHIBITED: "zone transfer is not allowed here",
    EdeCode.NOT_SUPPORTED: "this kind of query is not supported",
    EdeCode.NOT_READY: "this server has no current data yet; try another name server",
    EdeCode.NOT_AUTHORITATIVE: "this server is not authoritative for the name",
    EdeCode.INVALID_DATA: "this server could not load the zone; try another name server",
    EdeCode.NO_REACHABLE_AUTHORITY: "this server could not resolve the name's target",
    EdeCode.INVALID_QUERY_TYPE: "this type is not valid in a query",
}
"""The EXTRA-TEXT of each error. It is omitted if it does not fit (RFC 8914 section 3)."""

CAVEATS = {
    DegradedAnswerReason.STALE: (EdeCode.STALE_ANSWER, EDE_TEXTS[EdeCode.STALE_ANSWER]),
    DegradedAnswerReason.FAIL_OPEN: (EdeCode.OTHER, "no cluster of this service is up; all are offered"),
    DegradedAnswerReason.ALL_DOWN: (EdeCode.OTHER, "no cluster of this service is up"),
    DegradedAnswerReason.FALLBACK: (
        EdeCode.OTHER,
        "no cluster of this service is up; these are its fallback addresses",
    ),
    DegradedAnswerReason.UNRESOLVED: (
        EdeCode.NO_REACHABLE_AUTHORITY,
        EDE_TEXTS[EdeCode.NO_REACHABLE_AUTHORITY],
    ),
}
"""The extended error code and text for each caveat."""


@dataclass(frozen=True, slots=True)
class ClientSubnet:
    """A query's EDNS Client Subnet.

    `source_prefixlen` is the prefix length, and `address` the bytes as received.
    """

    family: int
    source_prefixlen: int
    address: bytes

    def client(self) -> IPv4Address | IPv6Address:
        """Return the first address of the prefix."""
        if self.family == 1:
            return IPv4Address(self.address.ljust(4, b"\0"))
        return IPv6Address(self.address.ljust(16, b"\0"))

    def to_wire(self, scope_prefixlen: int) -> bytes:
        """Encode the response option: the query's fields plus the scope (RFC 7871 section 7.2.1)."""
        return option_to_wire(
            ECS, struct.pack("!HBB", self.family, self.source_prefixlen, scope_prefixlen) + self.address
        )


@dataclass(frozen=True, slots=True)
class Edns:
    """A query's OPT record.

    `error` describes a malformed option. `cookie` is the first COOKIE option (RFC 7873 section 5.2).
    `compact_ok` allows NXDOMAIN in a compact denial (RFC 9824 section 5.1). `has_no_options_except_ecs` means
    that there is no option except Client Subnet, so an identical query is likely to follow.
    """

    udp_size: int
    version: int
    dnssec_ok: bool
    subnet: ClientSubnet | None = None
    wants_nsid: bool = False
    wants_keepalive: bool = False
    cookie: bytes = b""
    error: str | None = None
    has_no_options_except_ecs: bool = True
    compact_ok: bool = False


def read_edns(records: Sequence[RawRecord], transport: str) -> Edns | None:
    """Parse the query's OPT record, if any.

    Raises MalformedMessageError for two OPT records, a non-root owner or truncated options.
    """
    opt_records = [record for record in records if record.rtype == RRType.OPT]
    if not opt_records:
        return None
    if len(opt_records) > 1:
        raise MalformedMessageError("more than one OPT record (RFC 6891 section 6.1.1)")
    record = opt_records[0]
    if not record.has_root_owner:
        raise MalformedMessageError("the OPT record's owner isn't the root (RFC 6891 section 6.1.2)")
    base = Edns(
        udp_size=max(512, record.rclass),
        version=(record.ttl >> 16) & 0xFF,
        dnssec_ok=bool(record.ttl & _DO),
        compact_ok=record.ttl & (_DO | _CO) == _DO | _CO,
    )
    options = split_options(record.rdata)
    if base.version:
        return base
    return _with_options(base, options, transport)


def split_options(rdata: bytes) -> list[tuple[int, bytes]]:
    """Split OPT RDATA into (code, data) pairs. Raises MalformedMessageError if an option is truncated."""
    options = []
    offset = 0
    while offset < len(rdata):
        if offset + 4 > len(rdata):
            raise MalformedMessageError("an EDNS option is truncated")
        code, length = _OPTION.unpack_from(rdata, offset)
        offset += 4
        if offset + length > len(rdata):
            raise MalformedMessageError("an EDNS option's data is truncated")
        options.append((code, rdata[offset : offset + length]))
        offset += length
    return options


def has_option(query: bytes, option_code: int) -> bool:
    """Return whether the query has an option with this code. A malformed query has none."""
    try:
        records, _ = records_from_wire(
            query, question_from_wire(query).end_offset, sum(HEADER.unpack_from(query)[3:])
        )
        opt_rdatas = [record.rdata for record in records if record.rtype == RRType.OPT]
        return any(code == option_code for rdata in opt_rdatas for code, _ in split_options(rdata))
    except MalformedMessageError:
        return False


def _with_options(base: Edns, options: Sequence[tuple[int, bytes]], transport: str) -> Edns:
    subnet: ClientSubnet | None = None
    nsid = keepalive = False
    cookie = b""
    error: str | None = None
    for code, data in options:
        if code == ECS:
            parsed = subnet_from_wire(data)
            if isinstance(parsed, str):
                error = parsed
            elif subnet is None:
                subnet = parsed
        elif code == NSID:
            nsid = True
            if data:
                error = "NSID carries data in a query (RFC 5001 section 2.1)"
        elif code == KEEPALIVE and transport != "udp":
            keepalive = True
            if data:
                error = "keep-alive carries data in a query (RFC 7828 section 3.2.1)"
        elif code == COOKIE and not cookie:
            cookie = data
            if not is_valid_cookie_length(data):
                error = "invalid cookie length (RFC 7873 section 5.2.2)"
    return Edns(
        udp_size=base.udp_size,
        version=base.version,
        dnssec_ok=base.dnssec_ok,
        subnet=None if error else subnet,
        wants_nsid=nsid and not error,
        wants_keepalive=keepalive and not error,
        cookie=b"" if error else cookie,
        error=error,
        has_no_options_except_ecs=all(code == ECS for code, _ in options),
        compact_ok=base.compact_ok,
    )


def subnet_from_wire(data: bytes) -> ClientSubnet | str:
    """Parse a Client Subnet option, or return the reason for FORMERR (RFC 7871 section 7.1.2)."""
    if len(data) < 4:
        return "client subnet: shorter than 4 bytes"
    family, source, scope = struct.unpack_from("!HBB", data)
    address = data[4:]
    bits = {1: 32, 2: 128}.get(family)
    if bits is None:
        return f"client subnet: unknown family {family}"
    if scope:
        return "client subnet: the scope in a query isn't 0"
    if source > bits:
        return f"client subnet: invalid source prefix length {source}"
    if len(address) != (source + 7) // 8:
        return "client subnet: the address length doesn't match the source prefix length"
    if source % 8 and address[-1] & (0xFF >> (source % 8)):
        return "client subnet: bits are set beyond the source prefix length"
    return ClientSubnet(family, source, address)


def opt_to_wire(
    query_edns: Edns,
    *,
    extended_rcode: int = 0,
    scope_prefixlen: int = 0,
    ede: int | None = None,
    ede_text: str = "",
    nsid: bytes = b"",
    keepalive_s: float | None = None,
    server_cookie: bytes = b"",
    echo_compact_ok: bool = False,
) -> bytes:
    """Build the response's OPT record, with version 0. It copies DO, and also CO for a signed zone. Other
    flags are 0, and unknown options are not echoed.
    """
    options = b"" if query_edns.subnet is None else query_edns.subnet.to_wire(scope_prefixlen)
    if query_edns.cookie and server_cookie:
        options += option_to_wire(COOKIE, query_edns.cookie[:CLIENT_SIZE] + server_cookie)
    if query_edns.wants_nsid and nsid:
        options += option_to_wire(NSID, nsid)
    if query_edns.wants_keepalive and keepalive_s is not None:
        options += option_to_wire(KEEPALIVE, min(65535, int(keepalive_s * 10)).to_bytes(2, "big"))
    if ede is not None:
        options += option_to_wire(EDE, ede.to_bytes(2, "big") + ede_text.encode())
    flags = (_DO if query_edns.dnssec_ok else 0) | (_CO if echo_compact_ok and query_edns.compact_ok else 0)
    ttl = (extended_rcode << 24) | flags
    return b"\0" + struct.pack("!HHIH", RRType.OPT, UDP_SIZE, ttl, len(options)) + options


def caveat_options(caveat: DegradedAnswerReason) -> tuple[bytes, ...]:
    """Return a caveat's extended error option with and without text, or nothing for no caveat."""
    if caveat == DegradedAnswerReason.NONE:
        return ()
    code, text = CAVEATS[caveat]
    return tuple(
        option_to_wire(EDE, code.to_bytes(2, "big") + extra_text) for extra_text in (text.encode(), b"")
    )


def option_to_wire(code: int, data: bytes) -> bytes:
    return _OPTION.pack(code, len(data)) + data
