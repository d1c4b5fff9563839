# SPDX-License-Identifier: Apache-2.0
"""Builds responses with one static record, the most common kind, without a full lookup.

Every table change clears the cache, so the first response for a name must be cheap. This module handles only
an exact name match with one record whose RDATA holds no names and needs no additional data. Its output
matches gtm.dns.answer byte for byte.
"""

import struct

from gtm.dns.answer_table.table import AnswerTable
from gtm.dns.protocol.edns import UDP_SIZE
from gtm.dns.protocol.message import CLASS_IN, RRType

_RR_HEADER = struct.Struct("!HHHIH")
_QNAME_POINTER = 0xC00C
_PLAIN_TYPES = frozenset((RRType.A, RRType.AAAA, 16, 44, 52, 257))
"""A, AAAA, TXT, SSHFP, TLSA, CAA."""

_QUERY_COUNTS = (b"\0\1\0\0\0\0\0\0", b"\0\1\0\0\0\0\0\1")
_REPLY_COUNTS = (b"\0\1\0\1\0\0\0\0", b"\0\1\0\1\0\0\0\1")
_OPT_PREFIX, _OPT_SIZE = b"\0\0\x29", 11


class StaticResponder:
    """Builds single-record responses from one table.

    UDP responses are limited to `max_udp_response_bytes` bytes.
    """

    __slots__ = ("_max_size", "_table")

    def __init__(self, table: AnswerTable, max_udp_response_bytes: int = UDP_SIZE) -> None:
        self._table = table
        self._max_size = max_udp_response_bytes

    def answer(self, normalized_query: bytes, qname_end: int, transport: str) -> tuple[bytes, int] | None:
        """Return the response and type for a lowercase query whose name ends at `qname_end`, or None if
        unsupported.
        """
        if normalized_query[2] & 0xFE or self._table.not_ready or self._table.missing_origins:
            return None
        qtype = (normalized_query[qname_end] << 8) | normalized_query[qname_end + 1]
        if qtype not in _PLAIN_TYPES or normalized_query[qname_end + 2 : qname_end + 4] != b"\0\1":
            return None
        query_opt = normalized_query[qname_end + 4 :]
        if normalized_query[4:12] != _QUERY_COUNTS[len(query_opt) > 0]:
            return None
        opt, max_size = b"", 512
        if query_opt:
            if (
                len(query_opt) != _OPT_SIZE
                or query_opt[:3] != _OPT_PREFIX
                or query_opt[5:7] != b"\0\0"
                or query_opt[9:] != b"\0\0"
            ):
                return None
            opt = _OPT_PREFIX + UDP_SIZE.to_bytes(2, "big") + bytes((0, 0, query_opt[7] & 0x80, 0, 0, 0))
            max_size = min(max(512, (query_opt[3] << 8) | query_opt[4]), self._max_size)
        ttl_and_rdata = self._record(
            normalized_query[12:qname_end], qtype, dnssec_ok=len(query_opt) > 0 and query_opt[7] & 0x80 != 0
        )
        if ttl_and_rdata is None:
            return None
        ttl, rdata = ttl_and_rdata
        header = (
            bytes((0x84 | (normalized_query[2] & 1), normalized_query[3] & 0x10))
            + _REPLY_COUNTS[len(query_opt) > 0]
        )
        record = _RR_HEADER.pack(_QNAME_POINTER, qtype, CLASS_IN, ttl, len(rdata)) + rdata
        wire = normalized_query[:2] + header + normalized_query[12 : qname_end + 4] + record + opt
        return (wire, qtype) if len(wire) <= max_size or transport != "udp" else None

    def _record(self, lower_name: bytes, qtype: int, *, dnssec_ok: bool) -> tuple[int, bytes] | None:
        """Return the TTL and RDATA of a name's only record, unless a delegation, DNAME or CNAME applies.
        `dnssec_ok` means that the query has the DO bit.
        """
        zones = self._table.zones
        label_offsets, offset = [], 0
        while True:
            length = lower_name[offset]
            if not length or length > 63:
                return None
            label_offsets.append(offset)
            zone = zones.get(lower_name[offset:])
            if zone is not None:
                break
            offset += 1 + length
        if dnssec_ok and zone.signing is not None:
            return None
        nodes = zone.nodes
        for start in label_offsets:
            node = nodes.get(lower_name[start:])
            if node is None or node.cut or RRType.DNAME in node.sets:
                return None
        node = nodes[lower_name]
        records = node.sets.get(qtype)
        if records is None or node.steered or RRType.CNAME in node.sets or len(records.rdatas) != 1:
            return None
        return records.ttl, records.rdatas[0]
