# SPDX-License-Identifier: Apache-2.0
"""dnspython validates each kind of signed answer, and denials have the exact form (RFC 4035, RFC 9824)."""

import gc

import dns.flags
import dns.message
import dns.name
import dns.rdatatype
import pytest
from hypothesis import assume, given
from hypothesis import strategies as st

from gtm.dns.answer import ResponderSettings, answer
from gtm.dns.answer_table.table import AnswerTable
from gtm.dns.cache.response_cache import ResponseCache
from gtm.dns.dnssec.records import Algorithm, nsec_rdata
from gtm.dns.dnssec.signer import Signer, SigningBudget
from gtm.dns.responder.response_rate_limit import ResponseKind, classify_response
from gtm.dns.table import compile_table
from gtm.dns.zone import parse_zone
from tests.support.dns import CLIENT, CLIENT_MAP, ZONE, plan, route, service
from tests.support.dnssec import NOW, active_pair, check_signatures, keys_of, signed, signer

DO, CO = 0x8000, 0x4000
PAIRS = [active_pair("example.com")]
CHILD = "@ 60 IN SOA ns h 1 2 3 4 5\n@ 60 NS ns\nns 60 A 192.0.2.1\nwww 60 A 192.0.2.2\n"
MORE = "unsigned 60 CNAME www.plain.test.\nto-signed 60 CNAME www\n* 60 MX 5 mail\n"


def make_table(zones: str = ZONE + MORE) -> AnswerTable:
    decided = plan(
        web=service(route("east", eu=60, us=40), route("west", us=100)),
        down=service(route("east"), route("west"), hosts=("down.shop.example.com",)),
    )
    plain = parse_zone(CHILD + "back 60 CNAME www.example.com.\n", "plain.test")
    return compile_table([*signed([parse_zone(zones, "example.com")], PAIRS), plain], decided, CLIENT_MAP)


TABLE = make_table()
SECRETS = ResponderSettings(signer=signer(PAIRS))


def ask(
    name: str,
    rtype: str,
    flags: int = DO,
    *,
    table: AnswerTable = TABLE,
    secrets: ResponderSettings = SECRETS,
    transport: str = "tcp",
    draw: int = 0,
    payload: int = 1232,
) -> dns.message.Message:
    query = dns.message.make_query(name, rtype, use_edns=0, ednsflags=flags, payload=payload)
    wire = answer(
        query.to_wire(), CLIENT, table, transport=transport, now=NOW, draw=draw, secrets=secrets
    )  # fmt: skip
    assert wire is not None
    return dns.message.from_wire(wire)


def answer_to(name: str, rtype: str) -> bytes:
    query = dns.message.make_query(name, rtype, want_dnssec=True)
    wire = answer(query.to_wire(), CLIENT, TABLE, now=NOW, secrets=SECRETS)
    assert wire is not None
    return wire


KEYS = keys_of(ask("example.com", "DNSKEY"), "example.com.")


@pytest.mark.parametrize(
    ("name", "rtype", "expected"),
    [
        ("example.com", "DNSKEY", {("example.com.", "DNSKEY"): 1}),
        ("example.com", "CDS", {("example.com.", "CDS"): 1}),
        ("example.com", "CDNSKEY", {("example.com.", "CDNSKEY"): 1}),
        ("example.com", "SOA", {("example.com.", "SOA"): 1}),
        ("example.com", "NS", {("example.com.", "NS"): 1}),
        ("example.com", "MX", {("example.com.", "MX"): 1}),
        ("www.example.com", "A", {("www.example.com.", "A"): 1}),
        ("www.example.com", "ANY", {("www.example.com.", "HINFO"): 1}),
        ("web.shop.example.com", "A", {("web.shop.example.com.", "A"): 1}),
        ("svc.example.com", "HTTPS", {("svc.example.com.", "HTTPS"): 1}),
        ("odd.example.com", "TYPE1000", {("odd.example.com.", "TYPE1000"): 1}),
        (
            "steeredalias.example.com", "A",
            {("steeredalias.example.com.", "CNAME"): 1, ("web.shop.example.com.", "A"): 1},
        ),
        ("x.y.wild.example.com", "TXT", {("x.y.wild.example.com.", "TXT"): 1}),
        ("*.wild.example.com", "TXT", {("*.wild.example.com.", "TXT"): 1}),
        (
            "x.dn.example.com", "A",
            {
                ("dn.example.com.", "DNAME"): 1, ("x.dn.example.com.", "CNAME"): 0,
                ("x.target.example.com.", "A"): 1,
            },
        ),
        (
            "unsigned.example.com", "A",
            {("unsigned.example.com.", "CNAME"): 1, ("www.plain.test.", "A"): 0},
        ),
        ("back.plain.test", "A", {("back.plain.test.", "CNAME"): 0, ("www.example.com.", "A"): 1}),
        (
            "x.child.example.com", "A",
            {("child.example.com.", "NS"): 0, ("child.example.com.", "DS"): 1},
        ),
        ("child.example.com", "DS", {("child.example.com.", "DS"): 1}),
        (
            "x.other.example.com", "A",
            {("other.example.com.", "NS"): 0, ("other.example.com.", "NSEC"): 1},
        ),
        ("www.plain.test", "A", {("www.plain.test.", "A"): 0}),
    ],
)  # fmt: skip
def test_every_kind_of_answer_validates(name: str, rtype: str, expected: dict[tuple[str, str], int]) -> None:
    assert check_signatures(ask(name, rtype), KEYS) == expected


@pytest.mark.parametrize(
    ("name", "rtype", "owner", "next_name", "types"),
    [
        ("Nope.www.example.com", "A", "nope.www", "\\000.nope.www", "RRSIG NSEC NXNAME"),
        ("www.example.com", "AAAA", "www", "\\000.www", "A RRSIG NSEC"),
        ("b.ent.example.com", "A", "b.ent", "\\000.b.ent", "RRSIG NSEC"),
        ("x.wild.example.com", "A", "x.wild", "\\000.x.wild", "TXT RRSIG NSEC"),
        ("web.shop.example.com", "TXT", "web.shop", "\\000.web.shop", "A AAAA RRSIG NSEC"),
        ("down.shop.example.com", "A", "down.shop", "\\000.down.shop", "RRSIG NSEC"),
        ("other.example.com", "DS", "other", "other\\000", "NS RRSIG NSEC"),
        ("x.other.example.com", "A", "other", "other\\000", "NS RRSIG NSEC"),
        (
            "missing.x.target.example.com",
            "A",
            "missing.x.target",
            "\\000.missing.x.target",
            "RRSIG NSEC NXNAME",
        ),
    ],
)
def test_a_denial_has_one_nsec_that_covers_only_its_owner(
    name: str, rtype: str, owner: str, next_name: str, types: str
) -> None:
    reply = ask(name, rtype)
    assert reply.rcode() == 0
    check_signatures(reply, KEYS)
    denials = [rrset for rrset in reply.authority if rrset.rdtype == dns.rdatatype.NSEC]
    assert len(denials) == 1
    assert denials[0].name.to_text().lower() == f"{owner}.example.com."
    assert denials[0][0].to_text() == f"{next_name}.example.com. {types}"


def test_the_apex_nsec_lists_the_key_record_types() -> None:
    denial = next(found for found in ask("example.com", "A").authority if found.rdtype == 47)
    assert denial[0].to_text().split(" ", 1)[1] == "NS SOA MX RRSIG NSEC DNSKEY CDS CDNSKEY"


def test_with_compact_answers_ok_a_missing_name_is_an_nxdomain() -> None:
    """RFC 9824 section 5.1. Without DO, the response is a plain unsigned NXDOMAIN."""
    reply = ask("gone.example.com", "A", DO | CO, table=make_table(ZONE))
    assert (reply.rcode(), reply.ednsflags & 0xFFFF) == (3, DO | CO)
    assert ask("www.example.com", "AAAA", DO | CO).rcode() == 0
    plain = ask("none.www.example.com", "A", CO)
    assert (plain.rcode(), plain.ednsflags & 0xFFFF, len(plain.authority)) == (3, 0, 1)
    assert ask("none.plain.test", "A", DO | CO).ednsflags & 0xFFFF == DO


def test_the_parent_denies_a_missing_ds_even_if_the_child_zone_is_served_too() -> None:
    child = parse_zone(CHILD, "other.example.com")
    pairs = [*PAIRS, active_pair("other.example.com")]
    for zones in ([child], signed([child], pairs)):
        table = compile_table([*signed([parse_zone(ZONE, "example.com")], PAIRS), *zones])
        reply = ask("other.example.com", "DS", table=table, secrets=ResponderSettings(signer=signer(pairs)))
        assert check_signatures(reply, KEYS) == {
            ("example.com.", "SOA"): 1,
            ("other.example.com.", "NSEC"): 1,
        }


def test_rate_limits_count_a_compact_denial_as_nxdomain() -> None:
    """All missing names of a zone share one account, signed or not."""
    for flags in (DO, DO | CO, 0):
        query = dns.message.make_query("a.www.example.com", "A", use_edns=0, ednsflags=flags).to_wire()
        wire = answer(query, CLIENT, TABLE, now=NOW, secrets=SECRETS)
        assert wire is not None
        assert classify_response(wire) == (ResponseKind.NXDOMAIN, b"\7example\3com\0")
    assert classify_response(answer_to("www.example.com", "AAAA"))[0] is ResponseKind.NODATA


def test_nsec_and_rrsig_queries_are_answered() -> None:
    nsec = ask("www.example.com", "NSEC")
    assert check_signatures(nsec, KEYS) == {("www.example.com.", "NSEC"): 1}
    rrsig = ask("www.example.com", "RRSIG")
    assert [rrset.covers for rrset in rrsig.answer] == [dns.rdatatype.NSEC]


def test_nsec_and_rrsig_queries_do_not_follow_a_cname_rfc4035_2_5() -> None:
    nsec = ask("alias.example.com", "NSEC")
    assert check_signatures(nsec, KEYS) == {("alias.example.com.", "NSEC"): 1}
    assert nsec.answer[0][0].to_text().endswith(" CNAME RRSIG NSEC")
    assert [rrset.name.to_text() for rrset in ask("alias.example.com", "RRSIG").answer] == [
        "alias.example.com."
    ]


def test_a_signed_response_copies_cd_and_clears_ad() -> None:
    query = dns.message.make_query("www.example.com", "A", want_dnssec=True)
    query.flags |= dns.flags.AD | dns.flags.CD
    wire = answer(query.to_wire(), CLIENT, TABLE, now=NOW, secrets=SECRETS)
    assert wire is not None
    flags = dns.flags.to_text(dns.message.from_wire(wire).flags)
    assert flags == "QR AA RD CD"


def test_rotations_share_one_signature_and_clusters_have_their_own() -> None:
    hands = signer(PAIRS)
    seen = set()
    for draw in range(20):
        reply = ask("web.shop.example.com", "A", draw=draw, secrets=ResponderSettings(signer=hands))
        check_signatures(reply, KEYS)
        seen.add(reply.answer[1][0].to_text())
    assert len(seen) == hands.cache.created_count <= 4


@pytest.mark.parametrize("algorithm", Algorithm)
def test_all_servers_return_identical_bytes(algorithm: Algorithm) -> None:
    pair = active_pair("a.test", algorithm=algorithm)
    table = compile_table(signed([parse_zone(CHILD, "a.test")], [pair, pair]))
    for name, rtype in (("www.a.test", "A"), ("none.a.test", "A"), ("a.test", "DNSKEY")):
        query = dns.message.make_query(name, rtype, want_dnssec=True).to_wire()
        hands = signer([pair], NOW), signer([pair], NOW + 1000)  # in the same hour
        first, second = (
            answer(query, CLIENT, table, now=NOW, secrets=ResponderSettings(signer=each)) for each in hands
        )
        assert first == second


def test_a_served_ttl_may_be_below_the_signed_one() -> None:
    reply = ask("gone.www.example.com", "A")
    soa, signature = reply.authority[0], reply.authority[1]
    assert (soa.ttl, signature.ttl, signature[0].original_ttl) == (30, 30, 3600)


def test_an_oversized_response_is_truncated_without_partial_answers() -> None:
    reply = ask("big.example.com", "TXT", transport="udp")
    assert reply.flags & dns.flags.TC
    assert not reply.answer
    assert reply.edns == 0


def test_with_separate_keys_the_ksk_signs_dnskey_and_the_zsk_signs_data() -> None:
    for algorithm in Algorithm:
        pairs = [
            active_pair("a.test", algorithm=algorithm),
            active_pair("a.test", is_entry_point=False, algorithm=algorithm),
        ]
        table = compile_table(signed([parse_zone(CHILD, "a.test")], pairs))
        secrets = ResponderSettings(signer=signer(pairs))
        reply = ask("a.test", "DNSKEY", table=table, secrets=secrets)
        keys = keys_of(reply, "a.test.")
        assert len(keys) == 2
        assert check_signatures(reply, keys) == {("a.test.", "DNSKEY"): 1}
        assert reply.answer[1][0].key_tag == pairs[0].key.tag
        www = ask("www.a.test", "A", table=table, secrets=secrets)
        assert check_signatures(www, keys) == {("www.a.test.", "A"): 1}
        assert www.answer[1][0].key_tag == pairs[1].key.tag


def test_a_missing_private_key_gives_servfail_only_to_dnssec_queries() -> None:
    for secrets in (ResponderSettings(), ResponderSettings(signer=signer([active_pair("example.com")]))):
        reply = ask("www.example.com", "A", secrets=secrets)
        assert (reply.rcode(), reply.options[0].code) == (2, 10)
        assert ask("www.example.com", "A", 0, secrets=secrets).rcode() == 0
        assert ask("www.plain.test", "A", secrets=secrets).rcode() == 0


def test_signing_denials_has_separate_budgets_for_udp_and_tcp() -> None:
    hands = Signer(signer(PAIRS).keys, NOW, None, (SigningBudget(12), SigningBudget(8)))
    secrets = ResponderSettings(signer=hands)
    replies = [
        ask(f"n{number}.www.example.com", "A", secrets=secrets, transport="udp") for number in range(5)
    ]
    assert [bool(reply.flags & dns.flags.TC) for reply in replies] == [False] * 3 + [True] * 2
    assert not replies[4].authority
    again = [ask(f"n{number}.www.example.com", "A", secrets=secrets) for number in (0, 4, 5, 6)]
    assert [reply.rcode() for reply in again] == [0, 0, 0, 2], "known ones cost nothing, TCP has its own"
    assert ask("www.example.com", "A", secrets=secrets, transport="udp").answer
    assert [allowance.rejections for allowance in hands.budgets] == [2, 1]


def test_signatures_of_nonexistent_names_are_not_retained() -> None:
    """A flood of random names does not evict the signatures of existing names."""
    hands = signer(PAIRS)
    hot = ResponseCache(TABLE, ResponderSettings(signer=hands), lambda _: 0)
    kept = dns.message.make_query("mail.example.com", "A", want_dnssec=True).to_wire()
    first = hot.answer(kept, "192.0.2.1")
    gc.collect()
    before = len(gc.get_objects())
    for number in range(6000):
        name = f"{number}.www.example.com"
        assert hot.answer(dns.message.make_query(name, "A", want_dnssec=True).to_wire(), "192.0.2.1")
    made = hands.cache.created_count
    gc.collect()
    assert len(gc.get_objects()) - before < 200
    assert hot.answer(kept, "192.0.2.1") == first
    assert made == hands.cache.created_count >= 6000


@given(st.lists(st.binary(min_size=1, max_size=63), min_size=1, max_size=5), st.binary(max_size=3))
def test_an_nsec_record_covers_only_its_owner(labels: list[bytes], below: bytes) -> None:
    """The next name immediately follows the owner. At a zone cut, it follows the owner's whole subtree."""
    wire = b"".join(bytes((len(label),)) + label for label in labels).lower() + b"\0"
    assume(len(wire) <= 255)
    owner = dns.name.from_wire(wire, 0)[0]
    child = dns.name.Name((b"\0" + below, *owner.labels)) if len(wire) < 250 else None
    for cut in (False, True):
        rdata = nsec_rdata(wire, frozenset((46, 47)), is_zone_cut=cut)
        following = dns.name.from_wire(rdata, 0)[0]
        assert following > owner
        if child is not None:
            assert (child < following) if cut else (child >= following)


def test_the_fast_path_also_truncates_denials_over_the_signing_budget() -> None:
    hands = Signer(signer(PAIRS).keys, NOW, None, (SigningBudget(4), SigningBudget(4)))
    hot = ResponseCache(TABLE, ResponderSettings(signer=hands), lambda _: 0)
    hot.now = NOW
    queries = [
        dns.message.make_query(f"n{number}.www.example.com", "A", want_dnssec=True) for number in range(6)
    ]
    replies = [dns.message.from_wire(hot.answer(query.to_wire(), "192.0.2.1") or b"") for query in queries]
    assert [bool(reply.flags & dns.flags.TC) for reply in replies] == [False] * 4 + [True] * 2
    wire = answer(queries[5].to_wire(), CLIENT, TABLE, now=NOW, secrets=ResponderSettings(signer=hands))
    assert wire == hot.answer(queries[5].to_wire(), "192.0.2.1")
    assert hot.answer(queries[5].to_wire(), "192.0.2.1", "tcp") is not None
    hot.now = NOW + 1
    last = dns.message.from_wire(hot.answer(queries[5].to_wire(), "192.0.2.1") or b"")
    assert not last.flags & dns.flags.TC
    assert last.authority


def test_the_root_zone_can_be_signed() -> None:
    pair = active_pair(".")
    text = "@ 60 SOA a. h. 1 2 3 4 5\n@ 60 NS a.\na. 60 A 192.0.2.1\ntest. 60 NS ns.test.\n"
    table = compile_table(signed([parse_zone(text, ".")], [pair]))
    secrets = ResponderSettings(signer=signer([pair]))
    keys = keys_of(ask(".", "DNSKEY", table=table, secrets=secrets), ".")
    hot = ResponseCache(table, secrets, lambda _: 0)
    for name, rtype in (
        (".", "SOA"),
        (".", "TXT"),
        ("a.", "A"),
        ("none.", "A"),
        ("x.test.", "A"),
        ("x.none.", "A"),
    ):
        query = dns.message.make_query(name, rtype, want_dnssec=True).to_wire()
        wire = answer(query, CLIENT, table, secrets=secrets)
        assert wire is not None
        assert any(check_signatures(dns.message.from_wire(wire), keys).values())
        assert hot.answer(query, "192.0.2.1") == wire
