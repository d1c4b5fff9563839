# SPDX-License-Identifier: Apache-2.0
"""Builds signed denials of existence without a full lookup, to keep random-subdomain floods cheap.

It handles only the simplest case, which gtm.dns.cache.entry_factory detects. Its output matches
gtm.dns.answer byte for byte.
"""

import struct

from gtm.dns.answer_table.table import AnswerTable, ZoneTable
from gtm.dns.dnssec.records import NSEC, NXNAME, RRSIG, nsec_rdata
from gtm.dns.dnssec.signer import MissingPrivateKey, Signer, SigningBudgetExceeded
from gtm.dns.protocol.edns import UDP_SIZE
from gtm.dns.protocol.message import CLASS_IN, Rcode, Rrset, section_to_wire
from gtm.dns.responder.lookup import negative_soa

_RR_HEADER = struct.Struct("!HHHIH")
_QNAME_POINTER = 0xC00C
_NXNAME_TYPES = frozenset((RRSIG, NSEC, NXNAME))
_OPT_PREFIX = b"\0\0\x29" + UDP_SIZE.to_bytes(2, "big") + b"\0\0"


class SignedDenials:
    """Builds denials for one table and signer, and caches each zone's rendered SOA and signatures."""

    __slots__ = ("_sections", "_signer", "_table")

    def __init__(self, table: AnswerTable, signer: Signer) -> None:
        self._table = table
        self._signer = signer
        self._sections: dict[tuple[bytes, int], bytes] = {}

    def answer(
        self,
        query: bytes,
        question_end: int,
        zone: ZoneTable,
        now: float,
        *,
        over_tcp: bool,
    ) -> tuple[bytes, Rcode] | None:
        """Return the response and RCODE for a query with the DO bit, or None to use the slow path.

        The question ends at `question_end`. While the signing budget is exhausted, UDP clients get a
        truncated response and retry over TCP.
        """
        signer, signing = self._signer, zone.signing
        assert signing is not None
        edns_flags = query[question_end + 7] & 0xC0
        if not over_tcp and signer.budgets[0].is_spent(now):
            return self._truncated_response(query, question_end)  # check first, to keep floods cheap
        name = query[12 : question_end - 4].lower()
        origin_offset_in_qname = len(name) - len(zone.origin)
        rcode = Rcode.NXDOMAIN if edns_flags == 0xC0 else Rcode.NOERROR
        ttl = negative_soa(self._table, zone).ttl
        nsec = Rrset(name, NSEC, ttl, (nsec_rdata(name, _NXNAME_TYPES),))
        try:
            signatures = signer.sign(
                nsec, zone.origin, signing, charge_denial_budget=lambda: signer.spend(now, over_tcp=over_tcp)
            )
            section = self._sections.get((zone.origin, origin_offset_in_qname)) or self._signed_soa_section(
                zone, origin_offset_in_qname
            )
        except MissingPrivateKey, SigningBudgetExceeded:
            return None
        authority_count = 2 + 2 * len(signatures.rdatas)
        header = bytes((0x84 | query[2] & 1, query[3] & 0x10 | rcode, 0, 1, 0, 0, 0, authority_count, 0, 1))
        proof = b"".join(
            _RR_HEADER.pack(_QNAME_POINTER, rrset.rtype, CLASS_IN, ttl, len(rdata)) + rdata
            for rrset in (nsec, signatures)
            for rdata in rrset.rdatas
        )
        opt = _OPT_PREFIX + bytes((edns_flags, 0, 0, 0))
        return query[:2] + header + query[12:question_end] + section + proof + opt, rcode

    @staticmethod
    def _truncated_response(query: bytes, question_end: int) -> tuple[bytes, Rcode]:
        """Return a truncated response whose only record is OPT."""
        header = bytes((0x86 | query[2] & 1, query[3] & 0x10, 0, 1, 0, 0, 0, 0, 0, 1))
        return query[:2] + header + query[12:question_end] + _OPT_PREFIX + b"\x80\0\0\0", Rcode.NOERROR

    def _signed_soa_section(self, zone: ZoneTable, origin_offset_in_qname: int) -> bytes:
        """Render and cache the SOA and its signatures."""
        assert zone.signing is not None
        soa = negative_soa(self._table, zone)
        original_ttl = self._table.soas[zone.origin.lower()].ttl
        signatures = self._signer.sign(soa, zone.origin, zone.signing, original_ttl=original_ttl)
        section = self._sections[zone.origin, origin_offset_in_qname] = section_to_wire(
            zone.origin, origin_offset_in_qname, (soa, signatures)
        )
        return section
