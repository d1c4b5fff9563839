# SPDX-License-Identifier: Apache-2.0
"""Responses to header flags, opcodes and EDNS. dnspython builds the queries and parses the responses."""

import struct
from typing import Any

import dns.edns
import dns.flags
import dns.message
import dns.opcode
import dns.rcode
import dns.rdataclass
import pytest

from gtm.dns.answer import ResponderSettings, answer
from gtm.dns.answer_table.table import empty_table
from tests.support.dns import CLIENT, ask, table

TABLE = table()
NAME = b"\x07example\x03com\x00"


def raw(
    flags: int = 0, counts: tuple[int, int, int, int] = (1, 0, 0, 0), body: bytes = NAME + b"\0\6\0\1"
) -> bytes:
    return struct.pack("!HHHHHH", 0x1234, flags, *counts) + body


def opt(ttl: int = 0, options: bytes = b"", owner: bytes = b"\0", size: int = 1232) -> bytes:
    return owner + struct.pack("!HHIH", 41, size, ttl, len(options)) + options


def reply_to(query: bytes, **options: Any) -> bytes:
    wire = answer(query, CLIENT, TABLE, **options)
    assert wire is not None
    return wire


def rcode_of(wire: bytes) -> int:
    return wire[3] & 0xF


def test_an_soa_query_without_edns_gets_an_authoritative_answer_rfc8906_8_1_1() -> None:
    """RFC 8906 section 8.1.1: one SOA, AA, no RA, no AD, no OPT."""
    reply = ask(TABLE, "example.com", "SOA")
    assert reply.rcode() == dns.rcode.NOERROR
    assert len(reply.answer) == 1
    assert reply.flags & dns.flags.AA
    assert not reply.flags & (dns.flags.RA | dns.flags.AD)
    assert reply.edns == -1


def test_unknown_type_is_nodata_rfc3597() -> None:
    """RFC 3597 section 3 and RFC 8906 section 8.1.2: an unknown type is NODATA where the name exists."""
    reply = ask(TABLE, "example.com", "TYPE1000")
    assert reply.rcode() == dns.rcode.NOERROR
    assert not reply.answer
    assert reply.flags & dns.flags.AA
    assert reply.authority[0].rdtype == dns.rdatatype.SOA


@pytest.mark.parametrize("bit", [0x0010, 0x0020, 0x0040, 0x0100], ids=["CD", "AD", "Z", "RD"])
def test_only_rd_and_cd_are_copied_from_the_query_rfc8906_8_1_3(bit: int) -> None:
    """RFC 8906 section 8.1.3 and RFC 1035 section 4.1.1: RD and CD are copied; Z and AD are always 0."""
    wire = reply_to(raw(bit))
    flags = struct.unpack_from("!H", wire, 2)[0]
    assert flags == 0x8400 | (bit & 0x0110)


@pytest.mark.parametrize("opcode", [4, 5, 6, 15])
@pytest.mark.parametrize("question", [True, False])
def test_an_unknown_opcode_gets_notimp_rfc8906_8_1_4(opcode: int, question: bool) -> None:
    """RFC 8906 section 8.1.4: the response echoes the opcode, and all its sections are empty."""
    query = raw(opcode << 11) if question else raw(opcode << 11, (0, 0, 0, 0), b"")
    wire = reply_to(query)
    assert len(wire) == 12
    assert rcode_of(wire) == 4
    assert (wire[2] >> 3) & 0xF == opcode
    assert not wire[2] & 0x04


def test_an_unknown_opcode_with_malformed_records_gets_an_empty_notimp_rfc8906_8_1_4() -> None:
    """RFC 8906 section 8.1.4: other opcodes give the sections other meanings, so none is echoed."""
    wire = reply_to(raw(5 << 11, (1, 0, 9, 0)))
    assert wire[2:] == struct.pack("!HHHHH", 0xA804, 0, 0, 0, 0)


def test_tcp_and_udp_responses_are_identical_rfc7766() -> None:
    """RFC 7766 section 5."""
    assert reply_to(raw(), transport="tcp") == reply_to(raw())


def test_an_edns_query_gets_an_edns0_response_rfc6891() -> None:
    """RFC 6891 section 6.1.1: a query with an OPT record gets an OPT record of version 0."""
    reply = ask(TABLE, "example.com", "SOA", use_edns=0)
    assert reply.edns == 0
    assert reply.payload == 1232


@pytest.mark.parametrize("extra", [0, 0x4000, 0x8000], ids=["plain", "unknown flag", "DO"])
@pytest.mark.parametrize("options", [b"", struct.pack("!HH", 100, 0)], ids=["none", "option 100"])
def test_an_unknown_edns_version_gets_badvers_rfc6891_6_1_3(extra: int, options: bytes) -> None:
    """RFC 6891 section 6.1.3: BADVERS with version 0; DO copied, nothing else of the query echoed."""
    query = raw(counts=(1, 0, 0, 1), body=NAME + b"\0\6\0\1" + opt(0x10000 | extra, options))
    reply = dns.message.from_wire(reply_to(query))
    assert reply.rcode() == dns.rcode.BADVERS
    assert reply.edns == 0
    assert not reply.options
    assert not reply.answer
    assert not reply.flags & dns.flags.AA
    assert reply.ednsflags & 0xFFFF == extra & 0x8000


def test_unknown_option_is_not_echoed_rfc6891_6_1_2() -> None:
    """RFC 6891 section 6.1.2: unknown options are ignored, and never echoed."""
    reply = ask(TABLE, "example.com", "SOA", use_edns=0, options=[dns.edns.GenericOption("100", b"x")])
    assert reply.rcode() == dns.rcode.NOERROR
    assert not reply.options


def test_unknown_edns_flags_are_zero_rfc6891() -> None:
    """RFC 6891 section 6.1.4: other flags are ignored and 0 in responses."""
    query = raw(counts=(1, 0, 0, 1), body=NAME + b"\0\6\0\1" + opt(0x7FFF))
    assert dns.message.from_wire(reply_to(query)).ednsflags & 0xFFFF == 0


def test_small_buffer_truncates_with_opt_rfc6891() -> None:
    """RFC 6891 section 7 and RFC 2181 section 9: a truncated response keeps its OPT record."""
    reply = ask(TABLE, "big.example.com", "TXT", use_edns=0, payload=512)
    assert reply.flags & dns.flags.TC
    assert reply.edns == 0
    assert not reply.answer


def test_two_opt_records_get_formerr_rfc6891_6_1_1() -> None:
    """RFC 6891 section 6.1.1: more than one OPT is FORMERR."""
    assert rcode_of(reply_to(raw(counts=(1, 0, 0, 2), body=NAME + b"\0\6\0\1" + opt() + opt()))) == 1


@pytest.mark.parametrize(
    "record",
    [opt(owner=b"\1x\0"), opt(options=b"\0\x64\0\5x"), opt()[:-1] + b"\5"],
    ids=["owner", "option", "length"],
)
def test_a_malformed_opt_record_gets_formerr_rfc6891(record: bytes) -> None:
    """RFC 6891 section 6.1.2: the owner is the root and the options fill the data exactly."""
    assert rcode_of(reply_to(raw(counts=(1, 0, 0, 1), body=NAME + b"\0\6\0\1" + record))) == 1


@pytest.mark.parametrize(("size", "limit"), [(0, 512), (100, 512), (4096, 1232), (1232, 1232)])
def test_udp_responses_fit_a_payload_size_clamped_between_512_and_1232(size: int, limit: int) -> None:
    """RFC 6891 section 6.2.5: below 512 counts as 512; DNS flag day 2020: never above 1232."""
    body = b"\3big" + NAME + b"\0\x10\0\1" + opt(size=size)
    wire = reply_to(raw(counts=(1, 0, 0, 1), body=body))
    assert len(wire) <= limit
    assert wire[2] & 0x02


@pytest.mark.parametrize("count", [0, 2, 65535])
def test_a_query_without_exactly_one_question_gets_formerr_rfc9619(count: int) -> None:
    """RFC 9619 section 4: QUERY has one question; else FORMERR."""
    wire = reply_to(raw(counts=(count, 0, 0, 0), body=(NAME + b"\0\6\0\1") * min(count, 2)))
    assert rcode_of(wire) == 1


@pytest.mark.parametrize("query", [b"", b"\0" * 11, raw(0x8000), raw(0x8400)[:12]])
def test_responses_and_incomplete_headers_are_dropped_rfc1035(query: bytes) -> None:
    """RFC 1035 section 4.1.1: the server answers only queries that have a complete header."""
    assert answer(query, CLIENT, TABLE) is None


def test_foreign_zone_is_refused_rfc8914() -> None:
    """RFC 1035 section 4.1.1 and RFC 8914 section 4.21: REFUSED, code 20, no referral upwards."""
    reply = ask(TABLE, "example.org", "A", use_edns=0)
    assert reply.rcode() == dns.rcode.REFUSED
    assert not reply.flags & dns.flags.AA
    assert not reply.authority
    assert [option.code for option in reply.options if isinstance(option, dns.edns.EDEOption)] == [20]


def test_update_is_not_implemented_rfc2136() -> None:
    """RFC 2136 section 3.1: a server that does not accept updates responds NOTIMP."""
    assert rcode_of(reply_to(raw(5 << 11))) == 4


@pytest.mark.parametrize("rclass", [3, 4, 255])
def test_other_classes_are_refused_rfc1035(rclass: int) -> None:
    """RFC 1035 section 3.2.4: only class IN is served."""
    query = raw(body=b"\7version\4bind\0\0\x10" + rclass.to_bytes(2, "big"))
    assert rcode_of(reply_to(query)) == 5


def test_case_is_preserved_rfc4343() -> None:
    """RFC 4343 section 4: names match in any case, and the question is echoed unchanged."""
    body = b"\3WwW\7eXample\3cOm\0\0\1\0\1"
    wire = reply_to(raw(body=body))
    assert wire[12 : 12 + len(body)] == body
    assert dns.message.from_wire(wire).answer[0].rdtype == dns.rdatatype.A


def test_nsid_is_returned_only_for_an_empty_nsid_option_rfc5001() -> None:
    """RFC 5001 section 2.1: an empty option requests the server's ID. An option with data gets FORMERR."""
    asked = raw(counts=(1, 0, 0, 1), body=NAME + b"\0\6\0\1" + opt(options=b"\0\3\0\0"))
    known = ResponderSettings(nsid=b"node-1")
    assert b"node-1" in reply_to(asked, secrets=known)
    assert b"node-1" not in reply_to(raw(), secrets=known)
    data = raw(counts=(1, 0, 0, 1), body=NAME + b"\0\6\0\1" + opt(options=b"\0\3\0\1x"))
    assert rcode_of(reply_to(data, secrets=known)) == 1


def test_a_truncated_response_has_no_partial_rrset_rfc2181() -> None:
    """RFC 2181 section 9."""
    reply = ask(TABLE, "big.example.com", "TXT")
    assert reply.flags & dns.flags.TC
    assert not reply.answer
    assert not reply.authority
    assert len(ask(TABLE, "big.example.com", "TXT", transport="tcp").answer) == 1


def test_keepalive_is_returned_only_over_tcp_rfc7828() -> None:
    """RFC 7828 section 3.2.2: never over UDP."""
    asked = raw(counts=(1, 0, 0, 1), body=NAME + b"\0\6\0\1" + opt(options=b"\0\x0b\0\0"))
    assert b"\0\x0b\0\2\0\x64" in reply_to(asked, transport="tcp")
    assert b"\0\x0b\0\2" not in reply_to(asked)
    data = raw(counts=(1, 0, 0, 1), body=NAME + b"\0\6\0\1" + opt(options=b"\0\x0b\0\2\0\1"))
    assert rcode_of(reply_to(data, transport="tcp")) == 1


def test_transfers_are_refused_rfc5936() -> None:
    """RFC 5936 section 2.2.1: REFUSED; over UDP there is no AXFR (section 4.2)."""
    query = raw(body=NAME + b"\0\xfc\0\1")
    assert rcode_of(reply_to(query, transport="tcp")) == 5
    assert rcode_of(reply_to(query)) == 1


def test_before_the_first_table_servfail_with_ede14_rfc8914() -> None:
    """RFC 8914 section 4.15: extended error 14 is Not Ready."""
    for answers in (empty_table(), TABLE.with_servfail()):
        reply = ask(answers, "www.example.com", "A", use_edns=0)
        assert reply.rcode() == dns.rcode.SERVFAIL
        assert [option.code for option in reply.options if isinstance(option, dns.edns.EDEOption)] == [14]


def test_trailing_bytes_are_a_format_error() -> None:
    assert rcode_of(reply_to(raw() + b"x")) == 1
