# SPDX-License-Identifier: Apache-2.0
"""Builds NXDOMAIN and NODATA responses from a bounded walk over the name and a pre-rendered SOA.

This keeps the CPU and memory cost of random-subdomain floods low. It handles only queries with one question,
no EDNS options and a definitely negative answer. Its responses match gtm.dns.answer in every section.
"""

from gtm.dns.answer_table.table import AnswerTable, Node, ZoneTable
from gtm.dns.cache.entry import DnsAnswerKind
from gtm.dns.cache.fast_denial import SignedDenials
from gtm.dns.dnssec.signer import Signer
from gtm.dns.protocol.edns import UDP_SIZE
from gtm.dns.protocol.message import Rcode, RRType, section_to_wire
from gtm.dns.responder.lookup import negative_soa

_QUERY_COUNTS = (b"\0\1\0\0\0\0\0\0", b"\0\1\0\0\0\0\0\1")
_OPT_BY_DO_BIT = (
    b"\0\0\x29" + UDP_SIZE.to_bytes(2, "big") + bytes(6),
    b"\0\0\x29" + UDP_SIZE.to_bytes(2, "big") + b"\0\0\x80\0\0\0",
)
_MIN_TYPE, _MAX_TYPE = 1, 248
_SLOW_PATH_TYPES = frozenset((RRType.OPT, RRType.DS, RRType.NXNAME))
_PROOF_TYPES = frozenset((46, 47))
"""RRSIG and NSEC. A query for these types gets the proof itself as its answer."""


NegativeResponse = tuple[bytes, Rcode, int, DnsAnswerKind]
"""The response, RCODE, query type and decision. The decision may differ from the RCODE (RFC 9824)."""


class NegativeResponder:
    """Builds negative responses of at most `max_response_bytes` from one table. It caches up to a few hundred
    rendered SOAs per zone, by offset and TTL. Without `signer`, signed denials use the slow path.
    """

    __slots__ = (
        "_has_no_nested_zones",
        "_max_size",
        "_recent_zone",
        "_redirects_by_origin",
        "_signed_denials",
        "_soa_sections",
        "_table",
    )

    def __init__(
        self, table: AnswerTable, max_response_bytes: int = UDP_SIZE, signer: Signer | None = None
    ) -> None:
        self._signed_denials = SignedDenials(table, signer) if signer is not None else None
        self._table = table
        self._max_size = max_response_bytes
        self._soa_sections: dict[tuple[bytes, int, int | None], bytes] = {}
        self._redirects_by_origin: dict[bytes, bool] = {}
        self._has_no_nested_zones = not any(_is_nested_zone(key, table) for key in table.zones)
        self._recent_zone: tuple[bytes, ZoneTable] | None = None

    def answer(self, query: bytes, now: float = 0, *, over_tcp: bool = False) -> NegativeResponse | None:
        """Return the negative response, or None if the query needs a full lookup."""
        counts = query[4:12]
        size = len(query)
        if counts not in _QUERY_COUNTS or query[2] & 0xFE or self._table.not_ready:
            return None
        question_end = (
            query.find(b"\0", 12) + 5
        )  # end of the question; a label with a zero byte never matches
        expected_size = question_end + 11 if counts[7] else question_end
        if (
            size != expected_size
            or not 17 <= question_end <= 271
            or query[question_end - 2 : question_end] != b"\0\1"
        ):
            return None
        qtype = (query[question_end - 4] << 8) | query[question_end - 3]
        if not _MIN_TYPE <= qtype <= _MAX_TYPE or qtype in _SLOW_PATH_TYPES:
            return None
        return self._find(query, question_end, qtype, now, over_tcp)

    def _find(
        self, query: bytes, question_end: int, qtype: int, now: float, over_tcp: bool
    ) -> NegativeResponse | None:
        """Strip labels until the closest encloser is found. A match also proves that suffix well-formed."""
        name = query[12 : question_end - 4].lower()
        zone = self._find_zone(name)
        if zone is None or (self._table.missing_origins and self._table.is_missing(name, zone)):
            return None
        needs_signing = (
            zone.signing is not None and len(query) > question_end and query[question_end + 7] & 0x80
        )
        nodes = zone.nodes
        origin_offset = len(name) - len(zone.origin)
        start = 0
        while (node := nodes.get(name[start:])) is None:
            length = name[start]
            start += 1 + length
            if length > 63 or start > origin_offset:
                return None
        if self._has_delegation_or_dname(name[origin_offset:], zone) and _is_under_delegation_or_dname(
            nodes, name, start, origin_offset
        ):
            return None
        if start == 0:
            return (
                None
                if needs_signing
                else self._no_data(query, question_end, qtype, zone, node, origin_offset)
            )
        if b"\1*" + name[start:] in nodes:
            return None
        if needs_signing:
            return self._sign(query, question_end, qtype, zone, origin_offset, now, over_tcp)
        return self._render(query, question_end, qtype, zone, Rcode.NXDOMAIN, origin_offset, None)

    def _sign(
        self,
        query: bytes,
        question_end: int,
        qtype: int,
        zone: ZoneTable,
        origin_offset_in_qname: int,
        now: float,
        over_tcp: bool,
    ) -> NegativeResponse | None:
        """Return a signed denial, if the OPT record has no options and the response fits."""
        query_opt = query[question_end:]
        if (
            self._signed_denials is None
            or query_opt[:3] != b"\0\0\x29"
            or query_opt[5:7] != b"\0\0"
            or query_opt[9:] != b"\0\0"
        ):
            return None
        if qtype in _PROOF_TYPES:
            return None
        denial = self._signed_denials.answer(
            query, question_end, zone, origin_offset_in_qname, now, over_tcp=over_tcp
        )
        if denial is None or len(denial[0]) > min(
            max(512, (query_opt[3] << 8) | query_opt[4]), self._max_size
        ):
            return None
        is_truncated = denial[0][2] & 0x02
        return *denial, qtype, DnsAnswerKind.ERROR if is_truncated else DnsAnswerKind.NXDOMAIN

    def _has_delegation_or_dname(self, origin: bytes, zone: ZoneTable) -> bool:
        """Return whether the zone has any delegation or DNAME. The result is cached."""
        has_redirects = self._redirects_by_origin.get(origin)
        if has_redirects is None:
            has_redirects = self._redirects_by_origin[origin] = any(
                map(_is_delegation_or_dname, zone.nodes.values())
            )
        return has_redirects

    def _find_zone(self, name: bytes) -> ZoneTable | None:
        """Find the zone by longest match. If no zones are nested, try the most recent match first."""
        recent = self._recent_zone
        if recent is not None and name.endswith(recent[0]):
            return recent[1]
        zones, offset = self._table.zones, 0
        while (zone := zones.get(name[offset:])) is None:
            length = name[offset] if offset < len(name) else 0
            if not length or length > 63:
                return zones.get(b"\0")
            offset += 1 + length
        if self._has_no_nested_zones:
            self._recent_zone = (name[offset:], zone)
        return zone

    def _no_data(
        self,
        query: bytes,
        question_end: int,
        qtype: int,
        zone: ZoneTable,
        node: Node,
        origin_offset_in_qname: int,
    ) -> NegativeResponse | None:
        if (
            qtype in node.sets
            or qtype in node.steered
            or RRType.CNAME in node.sets
            or RRType.CNAME in node.steered
        ):
            return None
        return self._render(
            query, question_end, qtype, zone, Rcode.NOERROR, origin_offset_in_qname, node.steered_ttl
        )

    def _render(
        self,
        query: bytes,
        question_end: int,
        qtype: int,
        zone: ZoneTable,
        rcode: Rcode,
        origin_offset_in_qname: int,
        ttl_limit: int | None,
    ) -> NegativeResponse | None:
        """Build the response: QR and AA set, RD, CD and the question copied, then the SOA and OPT."""
        opt, max_size = b"", 512
        if len(query) > question_end:
            query_opt = query[question_end:]
            if query_opt[:3] != b"\0\0\x29" or query_opt[5:7] != b"\0\0" or query_opt[9:] != b"\0\0":
                return None
            opt = _OPT_BY_DO_BIT[query_opt[7] >> 7]
            max_size = min(max(512, (query_opt[3] << 8) | query_opt[4]), self._max_size)
        key = (zone.origin, origin_offset_in_qname, ttl_limit)
        section = self._soa_sections.get(key)
        if section is None:
            section = self._soa_sections[key] = soa_section(
                self._table, zone, origin_offset_in_qname, ttl_limit
            )
        if question_end + len(section) + len(opt) > max_size:
            return None
        flags = bytes((0x84 | (query[2] & 1), (query[3] & 0x10) | rcode))
        counts = b"\0\1\0\0\0\1\0\1" if opt else b"\0\1\0\0\0\1\0\0"
        decision = DnsAnswerKind.NODATA if rcode == Rcode.NOERROR else DnsAnswerKind.NXDOMAIN
        return query[:2] + flags + counts + query[12:question_end] + section + opt, rcode, qtype, decision


def _is_delegation_or_dname(node: Node) -> bool:
    return node.cut or RRType.DNAME in node.sets


def _is_under_delegation_or_dname(
    nodes: dict[bytes, Node], lower_qname: bytes, encloser_offset: int, origin_offset_in_qname: int
) -> bool:
    """Return whether there is a delegation or DNAME at or above the closest encloser."""
    while encloser_offset <= origin_offset_in_qname:
        if _is_delegation_or_dname(nodes[lower_qname[encloser_offset:]]):
            return True
        encloser_offset += 1 + lower_qname[encloser_offset]
    return False


def _is_nested_zone(origin: bytes, table: AnswerTable) -> bool:
    """Return whether a zone is below another zone in the table."""
    while origin[0]:
        origin = origin[1 + origin[0] :]
        if origin in table.zones:
            return True
    return False


def soa_section(
    table: AnswerTable, zone: ZoneTable, origin_offset_in_qname: int, ttl_limit: int | None
) -> bytes:
    """Render the authority section for a QNAME that has the zone's origin at the given offset."""
    return section_to_wire(zone.origin, origin_offset_in_qname, (negative_soa(table, zone, ttl_limit),))
