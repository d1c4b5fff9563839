# SPDX-License-Identifier: Apache-2.0
"""The presentation format of every record type, with dnspython as the reference."""

from contextlib import suppress

import dns.name
import dns.rdata
import dns.rdataclass
import dns.rdatatype
import pytest
from hypothesis import given
from hypothesis import strategies as st

from gtm.dns.protocol.name import name_from_text
from gtm.dns.rdata.parser import TYPE_NAMES, TYPE_NUMBERS, RdataError, encode_rdata
from gtm.dns.rdata.svcb import split_svcb, with_hints
from gtm.dns.zones.zonefile import split_fields

ORIGIN = "example.test."
EXAMPLES = [
    ("A", "192.0.2.1"),
    ("AAAA", "2001:db8::1"),
    ("NS", "ns"),
    ("SOA", "ns admin.x 1 2h 3m 4w 5"),
    ("CNAME", "a.b.c."),
    ("DNAME", "target"),
    ("MX", "10 mail"),
    ("TXT", '"a b" c "\\"q\\" \\065\\000"'),
    ("SRV", "0 5 5060 sip"),
    ("PTR", "host"),
    ("HINFO", "PC Linux"),
    ("NAPTR", '100 10 "S" "SIP+D2U" "!^.*$!sip:info@example.test!" _sip._udp'),
    ("CAA", '128 issue "ca.test; account=1"'),
    ("SSHFP", "4 2 00112233445566778899AABBCCDDEEFF 00112233445566778899AABBCCDDEEFF"),
    ("TLSA", "3 1 1 00112233445566778899aabbccddeeff00112233445566778899aabbccddeeff"),
    ("SMIMEA", "3 1 1 00112233445566778899aabbccddeeff00112233445566778899aabbccddeeff"),
    ("DS", "12345 ECDSAP256SHA256 2 00112233445566778899AABBCCDDEEFF00112233445566778899AABBCCDDEEFF"),
    ("CDS", "0 0 0 00"),
    ("DLV", "12345 13 2 00112233445566778899AABBCCDDEEFF00112233445566778899AABBCCDDEEFF"),
    ("DNSKEY", "257 3 ECDSAP256SHA256 ABEiM0RVZneImaq7zN3u /w=="),
    ("CDNSKEY", "0 3 0 AA=="),
    ("KEY", "256 3 8 ABEiM0RVZneImaq7zN3u/w=="),
    ("RRSIG", "A 13 3 300 20260102030405 20260101000000 12345 example.test. ABEiM0RV Zneq"),
    ("RRSIG", "TYPE1000 ED25519 2 300 4000000000 3000000000 1 @ AAAA"),
    ("NSEC", "next A MX RRSIG NSEC TYPE1234 CAA"),
    ("NSEC3", "1 1 12 aabbccdd 2vptu5timamqttgl4luu9kg21e0aor3s A RRSIG"),
    ("NSEC3", "1 0 0 - 2vptu5timamqttgl4luu9kg21e0aor3s"),
    ("NSEC3PARAM", "1 0 0 -"),
    ("NSEC3PARAM", "1 0 12 aabbccdd"),
    ("CSYNC", "66 3 A NS AAAA"),
    ("ZONEMD", "2018031500 1 1 " + "ab" * 48),
    ("SVCB", "0 alias.elsewhere.test."),
    ("SVCB", "1 . port=53 ipv6hint=2001:db8::1,2001:db8::2 ipv4hint=192.0.2.1"),
    ("SVCB", '16 foo mandatory=ipv4hint,alpn alpn="h2,h3-19" ipv4hint=192.0.2.1'),
    ("SVCB", "1 foo key667=hello"),
    ("SVCB", '1 foo key667="hello\\210qoo"'),
    ("SVCB", '1 foo alpn="f\\\\\\\\oo\\\\,bar,h2"'),
    ("SVCB", "1 foo dohpath=/dns-query{?dns} alpn=h2"),
    ("HTTPS", '3 svc4 alpn="bar" port="8004" no-default-alpn ech=AAQAAQAA'),
    ("URI", '10 1 "https://example.test/path?a=b"'),
    ("LOC", "52 22 23.000 N 4 53 32.000 E -2.00m 0.00m 10000m 10m"),
    ("LOC", "42 21 54 N 71 06 18 W 24m 30m"),
    ("LOC", "1 S 2 W 0"),
    ("RP", "admin.example.test. txt"),
    ("SPF", '"v=spf1 -all"'),
    ("CERT", "PKIX 1 RSASHA256 ABEiM0RVZneImaq7zN3u/w=="),
    ("CERT", "65534 1 13 ABEiMw=="),
    ("OPENPGPKEY", "ABEiM0RVZneImaq7 zN3u/w=="),
    ("AFSDB", "1 afs"),
    ("RT", "10 relay"),
    ("KX", "10 kx"),
    ("PX", "10 a b"),
    ("X25", "311061700956"),
    ("ISDN", '"150862028003217" "004"'),
    ("ISDN", '"150862028003217"'),
    ("GPOS", "-32.6882 116.8652 10.0"),
    ("NSAP", "0x47.0005.80.005a00.0000.0001.e133.ffffff000161.00"),
    ("DHCID", "AAIBY2/AuCccgoJbsaxcQc9TUapptP69lOjxfNuVAA2kjEA="),
    ("APL", "1:192.168.32.0/21 !1:192.168.38.0/28 2:ff00::/8"),
    ("APL", ""),
    ("IPSECKEY", "10 1 2 192.0.2.38 AQNRU3mG7TVTO2BkR47usntb102uFJtu"),
    ("IPSECKEY", "10 3 2 mygateway AQNRU3mG7TVTO2BkR47usntb102uFJtu"),
    ("AMTRELAY", "10 1 3 amtrelays"),
    ("AMTRELAY", "10 0 1 203.0.113.15"),
    ("HIP", "2 200100107B1A74DF365639CC39F1D578 AwEAAbdxyhNuSutc5EMzxTs9LBPCIkOFH8cI rvs.example.test. b"),
    ("EUI48", "00-00-5e-00-53-2a"),
    ("EUI64", "00-00-5e-ef-10-00-00-2a"),
    ("NID", "10 0014:4fff:ff20:ee64"),
    ("L32", "10 10.1.2.0"),
    ("L64", "10 2001:0db8:1140:1000"),
    ("LP", "10 l64-subnet1"),
    ("NINFO", '"x"'),
    ("AVC", '"x"'),
    ("WALLET", '"x" "y"'),
    ("RESINFO", "qnamemin exterr=15,16,17"),
    ("TYPE65280", "\\# 3 010203"),
    ("A", "\\# 4 C0000201"),
]


@pytest.mark.parametrize(("rtype", "text"), EXAMPLES, ids=[f"{a}-{i}" for i, (a, _) in enumerate(EXAMPLES)])
def test_encoded_rdata_matches_dnspython(rtype: str, text: str) -> None:
    number = dns.rdatatype.from_text(rtype)
    theirs = dns.rdata.from_text(dns.rdataclass.IN, number, text, dns.name.from_text(ORIGIN), False)
    ours = encode_rdata(number, split_fields(text), name_from_text(ORIGIN))
    assert ours == theirs.to_wire()


def test_svcb_parameters_are_sorted_rfc9460_2_2() -> None:
    data = encode_rdata(64, split_fields("1 . ipv6hint=2001:db8::1 alpn=h2"), b"\0")
    assert list(split_svcb(data)[2]) == [1, 6]


@pytest.mark.parametrize(
    ("generic", "named"),
    [
        ("key1=\\002h2", "alpn=h2"),
        ("key3=\\001\\187", "port=443"),
        ("key4=\\192\\000\\002\\001", "ipv4hint=192.0.2.1"),
        ("key0=\\000\\001 alpn=h2", "mandatory=alpn alpn=h2"),
    ],
)
def test_svcb_key_numbers_take_values_in_wire_form_rfc9460_2_1(generic: str, named: str) -> None:
    """As BIND and Knot read them."""
    wires = [encode_rdata(65, split_fields(f"1 . {text}"), b"\0") for text in (generic, named)]
    assert wires[0] == wires[1]


def test_a_location_keeps_every_centimeter_and_ignores_case():
    data = encode_rdata(29, split_fields("1 2 3. s 4 w 0.29M"), b"\0")
    assert data.hex() == "001216137fc731087f244600" + f"{10_000_029:08x}"


def test_an_address_prefix_keeps_its_host_bits_rfc3123_4() -> None:
    """As BIND, NSD and Knot encode it."""
    assert encode_rdata(42, split_fields("1:192.168.32.1/21"), b"\0").hex() == "00011504c0a82001"


@pytest.mark.parametrize(
    ("rtype", "text", "reason"),
    [
        ("HTTPS", "1 . alpn=h2 alpn=h3", "twice"),
        ("HTTPS", "1 . no-default-alpn", "requires alpn"),
        ("HTTPS", "1 . mandatory=port", "key3 is missing"),
        ("HTTPS", "1 . mandatory=mandatory", "list itself"),
        ("HTTPS", "1 . what=1", "not an SVCB parameter"),
        ("HTTPS", "1 . port", "no value"),
        ("HTTPS", "1 . key65535=x", "not an SVCB parameter"),
        ("HTTPS", "1 . key1=h2", "not a valid value in wire format"),
        ("HTTPS", "1 . key3=1", "not a valid value in wire format"),
        ("HTTPS", "1 . key4=abcde", "not a valid value in wire format"),
        ("HTTPS", "1 . key0=\\001 alpn=h2", "not a valid value in wire format"),
        ("HTTPS", "1 . key2=x alpn=h2", "not a valid value in wire format"),
        ("HTTPS", "1 . ipv4hint=1.2.3", "ipv4hint"),
        ("HTTPS", "1", "at least 2"),
        ("LOC", "52 22 23.000 4 53 32.000 E 0", "no angle"),
        ("LOC", "91 N 0 E 0", "up to 90"),
        ("LOC", "1 N 0 E 0 1 2 3 4", "up to three"),
        ("RRSIG", "A 13 3 300 20261302030405 1 1 . AAAA", "not a time"),
        ("RRSIG", "A 13 3 300 00000101000000 1 1 . AAAA", "not a time"),
        ("TLSA", "3 1 1 abc", "hexadecimal"),
        ("DNSKEY", "257 3 13 a", "base 64"),
        ("NSEC3", "1 0 0 - !!", "base 32"),
        ("APL", "3:10.0.0.0/8", "family 1 or 2"),
        ("IPSECKEY", "10 9 2 . AAAA", "not a gateway type"),
        ("EUI48", "00-00", "6 bytes"),
        ("NXT", "x", "no supported presentation format"),
        ("A", "192.0.2", "A "),
        ("AAAA", "fe80::1%eth0", "zone index"),
        ("CAA", '0 is_sue "x"', "property tag"),
        ("HTTPS", "\\# 4 00010000", "not a valid HTTPS"),
        ("TXT", f"\\# 65280 {'ff' * 65280}", "would not fit in a DNS message"),
    ],
)
def test_errors_name_the_record_type_and_the_reason(rtype: str, text: str, reason: str) -> None:
    with pytest.raises(RdataError) as caught:
        encode_rdata(TYPE_NUMBERS[rtype], split_fields(text), b"\0")
    assert reason in str(caught.value)
    assert rtype in str(caught.value)


def test_type_numbers_match_the_iana_registry() -> None:
    for name, number in TYPE_NUMBERS.items():
        assert dns.rdatatype.from_text(name) == number
    assert len(TYPE_NAMES) == len(TYPE_NUMBERS)


def test_replacing_hints_updates_the_mandatory_parameter() -> None:
    data = encode_rdata(
        65, split_fields("1 . mandatory=ipv4hint,alpn alpn=h2 ipv4hint=192.0.2.9 ipv6hint=2001:db8::9"), b"\0"
    )
    assert split_svcb(with_hints(data, [b"\1\2\3\4"], []))[2] == {0: b"\0\1\0\4", 1: b"\2h2", 4: b"\1\2\3\4"}
    assert split_svcb(with_hints(data, [], []))[2] == {0: b"\0\1", 1: b"\2h2"}


@given(st.sampled_from(sorted(TYPE_NUMBERS)), st.text(alphabet='0159aAfzN.:/=,!-+" \\#@{?}é', max_size=60))
def test_random_text_encodes_or_raises_rdata_error(rtype: str, text: str) -> None:
    with suppress(RdataError):
        assert len(encode_rdata(TYPE_NUMBERS[rtype], split_fields(text), b"\4test\0")) < 65536
