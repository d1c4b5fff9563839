# SPDX-License-Identifier: Apache-2.0
"""Truncation, TCP keepalive, cookies and malformed messages.

tests/integration/dns/test_tcp.py covers pipelining, timeouts and limits, which need sockets.
"""

import itertools
import struct
from ipaddress import ip_address

import dns.edns
import dns.flags
import dns.message
import dns.rcode
import pytest

from gtm.dns.answer import ResponderSettings, answer
from gtm.dns.answer_table.table import empty_table
from gtm.dns.protocol.cookies import CookieSecrets, make_cookie
from gtm.dns.table import compile_table
from gtm.dns.zone import parse_zone
from tests.support.dns import CLIENT, addresses, ask, table

TABLE = table()
NAME = b"\x07example\x03com\x00"
NOW = 1_700_000_000
KNOWN = CookieSecrets((bytes.fromhex("e5e973e5a6b2a43f48e7dc849e37bfcf"),))
SECRETS = ResponderSettings(nsid=b"node-1", cookies=KNOWN)
STRICT = ResponderSettings(cookies=KNOWN, require_cookie=True)
CLIENT_COOKIE = bytes(range(8))
GOOD = CLIENT_COOKIE + make_cookie(CLIENT_COOKIE, CLIENT.packed, NOW, KNOWN)


def with_cookie(cookie: bytes, name: str = "www.example.com", rtype: str = "A", **more: object) -> bytes:
    options = [dns.edns.GenericOption("10", cookie)]
    return dns.message.make_query(name, rtype, use_edns=0, options=options, **more).to_wire()  # type: ignore[arg-type]


def response_to(
    query: bytes, secrets: ResponderSettings = SECRETS, *, transport: str = "udp", now: float = NOW
) -> dns.message.Message:
    wire = answer(query, CLIENT, TABLE, transport=transport, now=now, secrets=secrets)
    assert wire is not None
    return dns.message.from_wire(wire)


def cookie_of(reply: dns.message.Message) -> bytes:
    found = [option.to_wire() or b"" for option in reply.options if int(option.otype) == 10]
    assert len(found) <= 1
    return found[0] if found else b""


def bare(counts: tuple[int, int, int, int], body: bytes = b"", flags: int = 0) -> bytes:
    return struct.pack("!HHHHHH", 0x1234, flags, *counts) + body


def opt(options: bytes = b"") -> bytes:
    return struct.pack("!BHHIH", 0, 41, 1232, 0, len(options)) + options


def test_a_truncated_response_has_only_the_question_and_opt_rfc2181_9() -> None:
    """RFC 2181 section 9, RFC 6891 section 7: a truncated response is empty but for the question and OPT."""
    reply = ask(TABLE, "big.example.com", "TXT", use_edns=0)
    assert reply.flags & dns.flags.TC
    assert (reply.answer, reply.authority, reply.additional) == ([], [], [])
    assert reply.edns == 0
    assert not ask(TABLE, "big.example.com", "TXT", transport="tcp").flags & dns.flags.TC


def test_optional_additional_data_is_omitted_without_tc_rfc2181_9() -> None:
    """RFC 2181 section 9: TC isn't set for additional data that was optional."""
    from gtm.dns.table import compile_table
    from gtm.dns.zone import parse_zone

    hosts = [f"m{number:02}" for number in range(14)]
    text = "@ 60 IN SOA n h 1 2 3 4 5\n@ 60 NS n\nn 60 A 192.0.2.1\n"
    text += "".join(
        f"@ 60 MX 1 {host}\n{host} 60 A 192.0.2.2\n{host} 60 AAAA 2001:db8::1\n" for host in hosts
    )
    wide = compile_table([parse_zone(text, "wide.test")])
    full, cut = (ask(wide, "wide.test", "MX", use_edns=edns) for edns in (0, -1))
    assert len(full.additional) == 28
    assert cut.additional == []
    assert len(cut.answer[0]) == 14
    assert not cut.flags & dns.flags.TC


def test_tcp_answers_what_udp_truncates_rfc7766_5() -> None:
    """RFC 7766 section 5: TCP is supported, and carries what doesn't fit."""
    reply = ask(TABLE, "big.example.com", "TXT", transport="tcp")
    assert len(reply.answer) == 1


def test_the_configured_keepalive_is_returned_only_over_tcp_rfc7828() -> None:
    """RFC 7828 sections 3.2.1 and 3.3.2. A query whose option contains data gets FORMERR."""
    asked = bare((1, 0, 0, 1), NAME + b"\0\6\0\1" + opt(b"\0\x0b\0\0"))
    patient = ResponderSettings(keepalive_s=12.5)
    assert b"\0\x0b\0\2\0\x7d" in (answer(asked, CLIENT, TABLE, transport="tcp", secrets=patient) or b"")
    assert b"\0\x0b\0\2" not in (answer(asked, CLIENT, TABLE, secrets=patient) or b"")
    data = bare((1, 0, 0, 1), NAME + b"\0\6\0\1" + opt(b"\0\x0b\0\2\0\1"))
    assert response_to(data, transport="tcp").rcode() == dns.rcode.FORMERR


@pytest.mark.parametrize("cookie", [CLIENT_COOKIE, CLIENT_COOKIE + bytes(16), CLIENT_COOKIE + bytes(32)])
def test_a_client_learns_its_server_cookie_rfc7873_5_2(cookie: bytes) -> None:
    """RFC 7873 sections 5.2.3 and 5.2.4: outside strict mode, the query gets an answer and a valid cookie."""
    reply = response_to(with_cookie(cookie))
    assert reply.rcode() == dns.rcode.NOERROR
    assert reply.answer
    assert cookie_of(reply) == GOOD


def test_a_valid_cookie_is_echoed_rfc9018_4_3() -> None:
    """RFC 9018 section 4.3: not renewed before half an hour."""
    assert cookie_of(response_to(with_cookie(GOOD), now=NOW + 1800)) == GOOD
    renewed = cookie_of(response_to(with_cookie(GOOD), now=NOW + 1801))
    assert renewed[:8] == CLIENT_COOKIE
    assert renewed != GOOD


@pytest.mark.parametrize("length", [0, 1, 7, 9, 15, 41, 100])
@pytest.mark.parametrize("secrets", [SECRETS, STRICT], ids=["lax", "strict"])
def test_illegal_lengths_are_format_errors_rfc7873_5_2_2(length: int, secrets: ResponderSettings) -> None:
    """RFC 7873 section 5.2.2: a cookie has 8 bytes, or 16 to 40."""
    reply = response_to(with_cookie(bytes(length)), secrets)
    assert reply.rcode() == dns.rcode.FORMERR
    assert not reply.answer


@pytest.mark.parametrize("cookie", [CLIENT_COOKIE, CLIENT_COOKIE + bytes(16), CLIENT_COOKIE + bytes(9)])
def test_strict_mode_returns_badcookie_over_udp_rfc7873_5_2_3(cookie: bytes) -> None:
    """RFC 7873 sections 5.2.3 and 5.2.4: BADCOOKIE carries a valid cookie for the client's retry."""
    reply = response_to(with_cookie(cookie), STRICT)
    assert reply.rcode() == dns.rcode.BADCOOKIE
    assert not reply.answer
    assert response_to(with_cookie(cookie_of(reply)), STRICT).answer


def test_never_badcookie_over_tcp_rfc7873_5_2_3() -> None:
    """RFC 7873 section 5.2.3: TCP proves the address by itself."""
    reply = response_to(with_cookie(CLIENT_COOKIE), STRICT, transport="tcp")
    assert reply.rcode() == dns.rcode.NOERROR
    assert cookie_of(reply) == GOOD


def test_strict_servers_answer_clients_without_cookies_rfc7873_5_2_1() -> None:
    """RFC 7873 section 5.2.1: a client without cookie support gets a normal answer."""
    assert response_to(dns.message.make_query("www.example.com", "A").to_wire(), STRICT).answer


@pytest.mark.parametrize(
    ("cookie", "is_limited"),
    [(None, True), (CLIENT_COOKIE, True), (CLIENT_COOKIE + bytes(16), True), (GOOD, False)],
    ids=["no cookie", "client cookie", "invalid server cookie", "valid server cookie"],
)
def test_responses_without_a_valid_cookie_fit_the_nocookie_size(
    cookie: bytes | None, is_limited: bool
) -> None:
    """The limit reduces amplification, like max_nocookie_response in other servers."""
    text = "@ 60 SOA n h 1 2 3 4 5\n@ 60 NS n\nn 60 A 192.0.2.1\n@ 60 TXT" + f' "{"x" * 200}"' * 4 + "\n"
    answers = compile_table([parse_zone(text, "wide.test")])
    options = [dns.edns.GenericOption("10", cookie)] if cookie else []
    query = dns.message.make_query("wide.test", "TXT", use_edns=0, payload=1232, options=options).to_wire()

    def respond(nocookie_size: int, transport: str = "udp") -> bytes:
        settings = ResponderSettings(cookies=KNOWN, nocookie_size=nocookie_size)
        wire = answer(query, CLIENT, answers, transport=transport, now=NOW, secrets=settings)
        assert wire is not None
        return wire

    assert len(respond(0)) > 800
    assert len(respond(512, "tcp")) > 800
    assert (len(respond(512)) <= 512) == is_limited
    assert bool(dns.message.from_wire(respond(512)).flags & dns.flags.TC) == is_limited


@pytest.mark.parametrize(
    ("cookie", "secrets", "rcode"),
    [
        (CLIENT_COOKIE, SECRETS, dns.rcode.NOERROR),
        (GOOD, SECRETS, dns.rcode.NOERROR),
        (CLIENT_COOKIE + bytes(16), SECRETS, dns.rcode.BADCOOKIE),
        (CLIENT_COOKIE, STRICT, dns.rcode.NOERROR),
        (CLIENT_COOKIE[:7], SECRETS, dns.rcode.FORMERR),
        (b"", SECRETS, dns.rcode.FORMERR),
        (CLIENT_COOKIE, ResponderSettings(), dns.rcode.FORMERR),
    ],
)
def test_a_query_without_a_question_fetches_or_checks_a_cookie_rfc7873_5_4(
    cookie: bytes, secrets: ResponderSettings, rcode: int
) -> None:
    """RFC 7873 section 5.4: an empty question section with a COOKIE learns or confirms a cookie."""
    option = struct.pack("!HH", 10, len(cookie)) + cookie if cookie else b""
    reply = response_to(bare((0, 0, 0, 1), opt(option)), secrets)
    assert reply.rcode() == rcode
    assert reply.question == []
    assert cookie_of(reply) == (GOOD if rcode != dns.rcode.FORMERR else b"")


def test_only_the_first_cookie_counts_rfc7873_5_2() -> None:
    """RFC 7873 section 5.2: all but the first COOKIE option are ignored."""
    options = b"".join(struct.pack("!HH", 10, len(found)) + found for found in (GOOD, bytes(8), bytes(3)))
    reply = response_to(bare((1, 0, 0, 1), b"\3www" + NAME + b"\0\1\0\1" + opt(options)), STRICT)
    assert reply.answer
    assert cookie_of(reply) == GOOD


@pytest.mark.parametrize("name", ["nope.example.com", "example.org", "www.example.com"])
@pytest.mark.parametrize("answers", [TABLE, empty_table()], ids=["table", "not ready"])
def test_every_response_carries_the_cookie_rfc7873_5_2(name: str, answers: object) -> None:
    """RFC 7873 section 5.2.5: errors, refusals and negative answers as well."""
    wire = answer(with_cookie(CLIENT_COOKIE, name), CLIENT, answers, now=NOW, secrets=SECRETS)  # type: ignore[arg-type]
    assert cookie_of(dns.message.from_wire(wire or b"")) == GOOD


def test_an_ipv4_mapped_client_gets_the_cookie_of_its_ipv4_address_rfc9018_4_4() -> None:
    """RFC 9018 section 4.4: the hash covers the client's address, which has 4 or 16 bytes."""
    mapped = ip_address(f"::ffff:{CLIENT}")
    wire = answer(with_cookie(CLIENT_COOKIE), mapped, TABLE, now=NOW, secrets=SECRETS)
    assert cookie_of(dns.message.from_wire(wire or b"")) == GOOD


def test_servers_accept_each_others_cookies_during_rollover_rfc9018_5() -> None:
    """RFC 9018 section 5: all servers accept the new secret, then use it, then drop the old secret."""
    old, new = KNOWN.secrets[0], bytes(16)
    for pair in itertools.pairwise([(old,), (old, new), (new, old), (new,)]):
        for maker, checker in (pair, pair[::-1]):
            made = make_cookie(CLIENT_COOKIE, CLIENT.packed, NOW, CookieSecrets(maker))
            strict = ResponderSettings(cookies=CookieSecrets(checker), require_cookie=True)
            assert response_to(with_cookie(CLIENT_COOKIE + made), strict).answer


def test_stateful_operations_are_not_implemented_rfc8490_5_1() -> None:
    """RFC 8490 section 5.1.1: a server without DSO responds NOTIMP."""
    reply = answer(bare((0, 0, 0, 0), flags=6 << 11), CLIENT, TABLE, transport="tcp")
    assert reply is not None
    assert reply[3] & 0xF == 4


def test_nsid_is_in_every_kind_of_response_only_if_requested_rfc5001_2_2() -> None:
    """RFC 5001 section 2.2: this includes negative answers and REFUSED."""
    for name in ("www.example.com", "nope.example.com", "example.org"):
        query = dns.message.make_query(name, "A", use_edns=0, options=[dns.edns.GenericOption("3", b"")])
        assert b"node-1" in (answer(query.to_wire(), CLIENT, TABLE, secrets=SECRETS) or b"")
        assert b"node-1" not in (answer(with_cookie(GOOD, name), CLIENT, TABLE, secrets=SECRETS) or b"")


@pytest.mark.parametrize("name", ["example.org", "x" * 60 + "." + "y" * 60 + "." + "z" * 60 + ".org"])
def test_extra_text_is_dropped_to_avoid_truncation_rfc8914_3(name: str) -> None:
    """RFC 8914 section 3: EXTRA-TEXT is dropped to make room; the code stays, TC is never set for it."""
    nsid = ResponderSettings(nsid=b"n" * 250)
    query = dns.message.make_query(
        name, "A", use_edns=0, payload=512, options=[dns.edns.GenericOption("3", b"")]
    ).to_wire()
    wire = answer(query, CLIENT, TABLE, secrets=nsid)
    assert wire is not None
    assert len(wire) <= 512
    reply = dns.message.from_wire(wire)
    errors = [option for option in reply.options if isinstance(option, dns.edns.EDEOption)]
    assert [int(error.code) for error in errors] == [20]
    assert bool(errors[0].text) is (len(name) < 100)
    assert not reply.flags & dns.flags.TC


FORMERR, NOTIMP = 1, 4
QUESTION = NAME + b"\0\1\0\1"


@pytest.mark.parametrize(
    ("query", "rcode"),
    [
        (b"", None),
        (bytes(11), None),
        (bytes(12), FORMERR),
        (bare((1, 0, 0, 0)), FORMERR),
        (bare((1, 0, 0, 0), b"\x07exam"), FORMERR),
        (bare((1, 0, 0, 0), NAME + b"\0\1\0"), FORMERR),
        (bare((1, 0, 0, 0), b"\xc0\x0c\0\1\0\1"), FORMERR),
        (bare((1, 0, 0, 0), b"\1a\xc0\x0c\0\1\0\1"), FORMERR),
        (bare((1, 0, 0, 0), b"\x40abc\0\0\1\0\1"), FORMERR),
        (bare((1, 0, 0, 0), b"\x80abc\0\0\1\0\1"), FORMERR),
        (bare((1, 0, 0, 0), (b"\x3f" + b"a" * 63) * 4 + b"\0\0\1\0\1"), FORMERR),
        (bare((1, 0, 0, 1), QUESTION), FORMERR),
        (bare((1, 65535, 65535, 65535), QUESTION), FORMERR),
        (bare((65535, 65535, 65535, 65535), QUESTION), FORMERR),
        (bare((1, 0, 0, 1), QUESTION + b"\xc0\x0c\0\1\0\1\0\0\0\0\xff\xff"), FORMERR),
        (bare((1, 0, 0, 1), QUESTION + b"\xc0"), FORMERR),
        (bare((1, 0, 0, 0), QUESTION + bytes(3000)), FORMERR),
        (bare((1, 0, 0, 0), QUESTION, 0x8000), None),
        (bare((1, 0, 0, 0), QUESTION, 0xFFFF), None),
        (bare((1, 0, 0, 0), QUESTION, 0x7800), NOTIMP),
        (bare((1, 0, 0, 0), QUESTION, 0x0070), 0),
        (bare((1, 0, 0, 0), QUESTION, 0x000F), 0),
        (bare((1, 0, 0, 0), QUESTION, 0x0680), 0),
    ],
    ids=[
        "empty", "short", "zeros", "no question", "cut label", "cut class", "pointer", "pointer to itself",
        "label type 01", "label type 10", "name of 257", "missing record", "counts that lie",
        "every count at most", "record data beyond the end", "half a pointer", "trailing octets", "response",
        "response with every flag", "opcode 15", "reserved bits", "rcode in a query", "AA TC RA in a query",
    ],
)  # fmt: skip
@pytest.mark.parametrize("transport", ["udp", "tcp"])
def test_malformed_messages_get_the_expected_rcode_or_no_response(
    query: bytes, rcode: int | None, transport: str
) -> None:
    """RFC 1035 section 4.1 and RFC 8906: only responses and incomplete headers are dropped."""
    wire = answer(query, CLIENT, TABLE, transport=transport, secrets=SECRETS)
    if rcode is None:
        assert wire is None
        return
    assert wire is not None
    assert wire[3] & 0xF == rcode
    assert wire[:2] == query[:2]
    assert wire[2] & 0x80
    assert not wire[3] & 0xE0


def test_encrypted_transports_can_be_advertised_rfc9461_3() -> None:
    """RFC 9461 section 3: an SVCB record at `_dns.<name server>`, with the addresses as additional data."""
    text = "$TTL 60\n@ SOA ns admin 1 2 3 4 5\n@ NS ns\nns A 192.0.2.1\n_dns.ns SVCB 1 ns alpn=dot port=853\n"
    reply = ask(compile_table([parse_zone(text, "e.test")]), "_dns.ns.e.test", "SVCB")
    assert addresses(reply) == ['1 ns.e.test. alpn="dot" port="853"']
    assert [item.to_text() for item in reply.additional] == ["ns.e.test. 60 IN A 192.0.2.1"]
