# SPDX-License-Identifier: Apache-2.0
"""Splits a query into the parts that select a cache entry and the parts that its response only echoes.

Flags, buffer sizes, cookies and client subnets make queries differ even when their answers are the same.
"""

import msgspec

from gtm.dns.answer import ResponderSettings
from gtm.dns.answer_table.table import AnswerTable
from gtm.dns.geo.ranges import ClientLocalities, unmapped_packed
from gtm.dns.protocol.cookies import check_cookie
from gtm.dns.protocol.edns import read_edns, read_options, response_options, with_scope
from gtm.dns.protocol.message import MalformedMessageError, RawRecord, RRType

FORM_TAIL_SIZE = 15
"""The bytes between a query's name and its options: type, class, and the OPT record up to its RDATA."""

_CACHED_TYPES = frozenset((*range(1, 66), 99, 255, 256, 257))
"""Other types are rare, and a flood of them must not evict everything else."""
_COUNTS_WITHOUT_OPT, _COUNTS_WITH_OPT = b"\0\1\0\0\0\0\0\0", b"\0\1\0\0\0\0\0\1"
_OPT_PREFIX = b"\0\0\x29"


class QueryForm(msgspec.Struct, frozen=True, gc=False):
    """A standard query without its ID, name and options."""

    key: bytes
    """Forms with equal keys share their entries. It is the tail of a normalized query, then the transport."""
    header: bytes
    """The normalized query's header."""
    echoed_flags: int
    """RD (1), CD (2) and DO (4)."""
    tail_size: int
    """The number of bytes after the name."""
    has_options: bool
    max_response_bytes: int
    qtype: int
    wants_signatures: bool

    def normalized_query(self, lower_name: bytes, *, unsigned: bool = False) -> bytes:
        query = self.header + lower_name + self.key[:-1]
        return query[:-4] + bytes(4) if unsigned else query


def parse_form(
    header: bytes, tail: bytes, transport: str, table: AnswerTable, settings: ResponderSettings
) -> QueryForm | None:
    """Parse a query's header after the ID, and up to `FORM_TAIL_SIZE` bytes after its name.

    Return None for a query whose response is not cached.
    """
    qtype = int.from_bytes(tail[:2])
    if len(header) != 10 or header[0] & 0xF8 or qtype not in _CACHED_TYPES or tail[2:4] != b"\0\1":
        return None
    counts, opt, edns = header[2:], tail[4:], None
    if counts == _COUNTS_WITH_OPT and len(tail) == FORM_TAIL_SIZE and opt.startswith(_OPT_PREFIX):
        record = RawRecord(True, RRType.OPT, int.from_bytes(opt[3:5]), int.from_bytes(opt[5:9]), b"")
        edns = read_edns([record], transport)
    elif counts != _COUNTS_WITHOUT_OPT or opt:
        return None
    if edns is not None and edns.version:
        return None
    max_size = settings.max_size(transport, edns, has_valid_cookie=False)
    dnssec_ok = edns is not None and edns.dnssec_ok
    wants_signatures = dnssec_ok and table.has_signed_zone
    flags = opt[7] & 0xC0 if wants_signatures else 0
    normalized_opt = opt and _OPT_PREFIX + max_size.to_bytes(2) + bytes((0, 0, flags, 0, 0, 0))
    options_size = int.from_bytes(opt[9:])
    return QueryForm(
        key=tail[:4] + normalized_opt + transport[:1].encode(),
        header=bytes(4) + counts,
        echoed_flags=header[0] & 1 | (header[1] & 0x10) >> 3 | dnssec_ok << 2,
        tail_size=len(tail) + options_size,
        has_options=options_size > 0,
        max_response_bytes=max_size,
        qtype=qtype,
        wants_signatures=wants_signatures,
    )


class Asker(msgspec.Struct, gc=False):
    """A source address with the options that it sent. Only a steered name needs its location."""

    client: bytes
    subnet_address: bytes
    options: bytes
    """The response's options, with scope 0."""
    has_valid_cookie: bool
    located_address: bytes = b""
    """The subnet or source address that gives `locality`. It is empty until `locate` is called."""
    locality: int = 0
    scoped_options: bytes = b""

    def locate(self, localities: ClientLocalities) -> None:
        locality, self.scoped_options = None, self.options
        if self.subnet_address:
            locality, scope = localities.locate_subnet(self.subnet_address)
            self.scoped_options = with_scope(self.options, scope)
        if locality is None:
            self.located_address, self.locality = self.client, localities.locate_packed(self.client)
        else:
            self.located_address, self.locality = self.subnet_address, locality


def parse_asker(
    client: bytes, opt_rdata: bytes, transport: str, settings: ResponderSettings, now: float
) -> Asker | None:
    """Return None if the options are malformed, or if the cookie is rejected."""
    if not opt_rdata:
        return Asker(client, b"", b"", False)
    try:
        asked = read_options(opt_rdata, transport)
    except MalformedMessageError:
        return None
    if asked.error:
        return None
    server_cookie, is_valid = b"", False
    if asked.cookie and settings.cookies is not None:
        cookie = check_cookie(asked.cookie, unmapped_packed(client), now, settings.cookies)
        server_cookie, is_valid = cookie.server_cookie, cookie.is_valid
        if settings.require_cookie and not is_valid and transport == "udp":
            return None
    options = response_options(asked, server_cookie, settings.nsid, settings.keepalive_s)
    return Asker(client, asked.subnet_address, options, is_valid)
