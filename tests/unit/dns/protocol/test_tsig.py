# SPDX-License-Identifier: Apache-2.0
"""TSIG (RFC 8945), checked against dnspython's implementation."""

import time

import dns.message
import dns.rcode
import dns.tsig
import pytest

from gtm.dns.answer import ResponderSettings, answer
from gtm.dns.protocol.tsig import TsigKey, keys_by_name, parse_tsig_keys
from gtm.model.errors import ConfigError
from tests.support.dns import CLIENT, table

SECRET = b"0123456789abcdef0123456789abcdef"
SECRETS = ResponderSettings(
    tsig_keys=keys_by_name(
        [
            TsigKey(b"\3ns2\4test\0", "hmac-sha256", SECRET),
            TsigKey(b"\4long\4test\0", "hmac-sha512", SECRET),
            TsigKey(b"\3old\4test\0", "hmac-sha1", SECRET),
        ]
    )
)


def signed(
    name: str = "ns2.test", secret: bytes = SECRET, algorithm: str = "hmac-sha256", rtype: str = "A"
) -> dns.message.Message:
    """A query as dnspython signs it."""
    query = dns.message.make_query("www.example.com", rtype)
    query.use_tsig(dns.tsig.Key(name, secret, algorithm), algorithm=algorithm)
    query.to_wire()
    return query


def asked(wire: bytes, late_s: float = 0, transport: str = "udp") -> bytes:
    """The response at a time `late_s` after the query's."""
    reply = answer(wire, CLIENT, table(), now=time.time() + late_s, secrets=SECRETS, transport=transport)
    assert reply is not None
    return reply


def read(query: dns.message.Message, reply: bytes) -> dns.message.Message:
    """Parse the response with dnspython, which verifies the signature and raises any TSIG error."""
    return dns.message.from_wire(reply, keyring=query.keyring, request_mac=query.mac)


@pytest.mark.parametrize(
    ("name", "algorithm"),
    [("ns2.test", "hmac-sha256"), ("LONG.test", "hmac-sha512"), ("old.test", "hmac-sha1")],
)
def test_a_validly_signed_query_gets_a_signed_response_rfc8945_5_3(name: str, algorithm: str) -> None:
    """RFC 8945 section 5.3: the response is signed by the query's key, over the query's MAC."""
    query = signed(name, algorithm=algorithm)
    reply = read(query, asked(query.wire or b""))
    assert reply.had_tsig
    assert [item.to_text() for item in reply.answer[0]] == ["192.0.2.80", "192.0.2.81"]


def test_an_unsigned_query_gets_an_unsigned_response() -> None:
    """RFC 8945 section 5.3: only signed queries are answered by signed responses."""
    query = dns.message.make_query("www.example.com", "A")
    assert not dns.message.from_wire(asked(query.to_wire())).had_tsig


def test_a_response_leaves_room_for_its_signature_rfc8945_5_3() -> None:
    """RFC 8945 section 5.3: a response is truncated if it does not fit together with its signature."""
    query = dns.message.make_query("big.example.com", "TXT", use_edns=0, payload=1232)
    query.use_tsig(dns.tsig.Key("ns2.test", SECRET, "hmac-sha256"))
    reply = asked(query.to_wire())
    assert len(reply) <= 1232
    assert read(query, reply).had_tsig


@pytest.mark.parametrize("key", [("nobody.test", SECRET, "hmac-sha256"), ("ns2.test", SECRET, "hmac-sha512")])
def test_badkey_is_unsigned_rfc8945_5_2_1(key: tuple[str, bytes, str]) -> None:
    """RFC 8945 section 5.2.1: a key or algorithm that isn't known: NOTAUTH, BADKEY, without a MAC."""
    query = signed(*key)
    reply = asked(query.wire or b"")
    assert reply[3] & 0xF == dns.rcode.NOTAUTH
    with pytest.raises(dns.tsig.PeerBadKey):
        read(query, reply)


def test_badsig_is_unsigned_rfc8945_5_2_2() -> None:
    """RFC 8945 section 5.2.2: another secret: NOTAUTH, BADSIG, without a MAC."""
    query = signed(secret=b"another secret")
    reply = asked(query.wire or b"")
    assert reply[3] & 0xF == dns.rcode.NOTAUTH
    with pytest.raises(dns.tsig.PeerBadSignature):
        read(query, reply)


@pytest.mark.parametrize("late_s", [-400, 400])
def test_badtime_is_signed_and_includes_the_server_time_rfc8945_5_2_3(late_s: float) -> None:
    """RFC 8945 section 5.2.3: outside the fudge: NOTAUTH, BADTIME, signed, with the server's time."""
    query = signed()
    reply = asked(query.wire or b"", late_s)
    assert reply[3] & 0xF == dns.rcode.NOTAUTH
    with pytest.raises(dns.tsig.PeerBadTime):
        read(query, reply)
    assert abs(int.from_bytes(reply[-6:], "big") - time.time() - late_s) < 60


def test_a_truncated_mac_is_rejected_rfc8945_5_2_4() -> None:
    """RFC 8945 section 5.2.4: a correct but truncated MAC gets BADTRUNC, or FORMERR below half its size."""
    query = signed()
    wire = query.wire or b""
    mac = query.mac
    for kept, rcode in ((16, dns.rcode.NOTAUTH), (10, dns.rcode.FORMERR)):
        at = wire.index(mac)
        rdata_at = at - 10 - len(b"\x0bhmac-sha256\0") - 2
        size = int.from_bytes(wire[rdata_at : rdata_at + 2], "big") - len(mac) + kept
        cut = wire[:rdata_at] + size.to_bytes(2, "big") + wire[rdata_at + 2 : at - 2]
        cut += kept.to_bytes(2, "big") + mac[:kept] + wire[at + len(mac) :]
        reply = asked(cut)
        assert reply[3] & 0xF == rcode
        assert (b"\0\x16\0\0" in reply[-8:]) == (kept == 16)


def test_a_misplaced_or_duplicate_tsig_record_gets_formerr_rfc8945_5_1() -> None:
    """RFC 8945 section 5.1: there is one TSIG record, and it comes last."""
    wire = signed().wire or b""
    query = dns.message.make_query("www.example.com", "A").to_wire()
    record = wire[len(query) :]
    twice = wire[:11] + b"\2" + wire[12:] + record
    before = wire[:11] + b"\2" + wire[12:] + b"\0\0\x29\4\xd0\0\0\0\0\0\0"
    for message in (twice, before, wire[:-1]):
        assert asked(message)[3] & 0xF == dns.rcode.FORMERR


def test_keys_are_parsed_from_tsig_keygen_and_named_conf_syntax() -> None:
    """An error names the key, and never shows the secret."""
    text = 'key "ns2.test" {\n\talgorithm hmac-sha256;\n\tsecret "c2VjcmV0"; // mine\n};\n'
    text += 'key b { secret "YQ=="; algorithm HMAC-SHA512; };'
    assert [(key.name, key.algorithm, key.secret) for key in parse_tsig_keys(text, "f")] == [
        (b"\3ns2\4test\0", "hmac-sha256", b"secret"),
        (b"\1b\0", "hmac-sha512", b"a"),
    ]
    with pytest.raises(ConfigError) as fault:
        parse_tsig_keys('key k { algorithm hmac-md5; secret "c2VjcmV0"; };', "keys.conf")
    assert "keys.conf: key k: algorithm hmac-md5" in str(fault.value)
    assert "c2VjcmV0" not in str(fault.value)
    with pytest.raises(ConfigError, match="contains no key"):
        parse_tsig_keys("c2VjcmV0", "keys.conf")


def test_slashes_in_a_quoted_secret_do_not_start_a_comment() -> None:
    text = '# a "comment\nkey "k" { /* "x" */ algorithm hmac-sha256; // secret "AAAA";\nsecret "////"; };'
    assert [key.secret for key in parse_tsig_keys(text, "keys.conf")] == [b"\xff\xff\xff"]
