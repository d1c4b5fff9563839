# SPDX-License-Identifier: Apache-2.0
"""Name lookup: negative answers, wildcards, CNAME, DNAME, delegations and record types."""

import dns.flags
import dns.message
import dns.rcode
import dns.rdatatype
import pytest

from tests.support.dns import addresses, ask, plan, route, service, table

TABLE = table()


def soa_ttl(reply: dns.message.Message) -> int:
    assert [item.rdtype for item in reply.authority] == [dns.rdatatype.SOA]
    return int(reply.authority[0].ttl)


def test_nxdomain_has_soa_with_its_minimum_rfc2308() -> None:
    """RFC 2308 sections 2.1 and 5: the SOA with min(its TTL, MINIMUM), AA, no NS set."""
    reply = ask(TABLE, "missing.example.com")
    assert reply.rcode() == dns.rcode.NXDOMAIN
    assert reply.flags & dns.flags.AA
    assert soa_ttl(reply) == 30


def test_nodata_has_soa_rfc2308() -> None:
    """RFC 2308 section 2.2: NOERROR, no answer, the SOA."""
    reply = ask(TABLE, "www.example.com", "AAAA")
    assert reply.rcode() == dns.rcode.NOERROR
    assert soa_ttl(reply) == 30


@pytest.mark.parametrize("name", ["b.ent", "ent", "_tcp", "shop", "w2", "*.w2", "wild", "target"])
def test_empty_non_terminals_are_nodata_rfc8020(name: str) -> None:
    """RFC 8020 section 2 and RFC 4592 section 2.2.2: a name exists if it has descendants."""
    reply = ask(TABLE, f"{name}.example.com")
    assert reply.rcode() == dns.rcode.NOERROR
    assert not reply.answer
    assert soa_ttl(reply) == 30


def test_a_service_without_a_healthy_cluster_is_nodata() -> None:
    """RFC 2308 section 2.2: the name still exists."""
    reply = ask(TABLE, "down.shop.example.com")
    assert reply.rcode() == dns.rcode.NOERROR
    assert not reply.answer
    assert soa_ttl(reply) == 20


@pytest.mark.parametrize("rtype", ["HTTPS", "TXT", "MX"])
def test_steered_names_are_nodata_for_other_types(rtype: str) -> None:
    """RFC 2308 section 2.2: the negative TTL equals the TTL of the addresses."""
    reply = ask(TABLE, "web.shop.example.com", rtype)
    assert reply.rcode() == dns.rcode.NOERROR
    assert soa_ttl(reply) == 20


def test_family_without_addresses_is_nodata() -> None:
    """RFC 2308 section 2.2: a family without addresses is NODATA, the other answers."""
    assert not ask(TABLE, "web.shop.example.com", "AAAA").answer  # west goes to us, which has none
    assert addresses(ask(TABLE, "web.shop.example.com", "AAAA", client="10.0.0.1")) == ["2001:db8:1::1"]


@pytest.mark.parametrize("name", ["x.wild", "a.b.wild", "x.y.z.wild", "*.wild"])
def test_wildcards_match_one_or_more_labels_rfc4592(name: str) -> None:
    """RFC 4592 section 2.2.1: one or more labels, the asterisk itself too."""
    reply = ask(TABLE, f"{name}.example.com", "TXT")
    assert addresses(reply) == ['"wild"']
    assert reply.answer[0].name.to_text() == f"{name}.example.com."


def test_existing_names_block_wildcards_rfc4592() -> None:
    """RFC 4592 section 2.2.1: a name that exists blocks the wildcard, for itself and below."""
    assert ask(TABLE, "host.wild.example.com", "TXT").rcode() == dns.rcode.NOERROR
    assert not ask(TABLE, "host.wild.example.com", "TXT").answer
    assert ask(TABLE, "x.host.wild.example.com", "TXT").rcode() == dns.rcode.NXDOMAIN


def test_a_wildcard_that_is_an_empty_non_terminal_is_nodata_rfc4592() -> None:
    """RFC 4592 section 4.8: a wildcard without data of its own is NODATA; `*` inside is a plain label."""
    reply = ask(TABLE, "x.w2.example.com", "TXT")
    assert reply.rcode() == dns.rcode.NOERROR
    assert not reply.answer
    assert addresses(ask(TABLE, "f.*.w2.example.com", "TXT")) == ['"below a wildcard"']


def test_wildcard_nodata_has_soa_rfc4592() -> None:
    """RFC 4592 section 2.2.1 and RFC 2308 section 2.2: the wildcard exists, the type does not."""
    assert soa_ttl(ask(TABLE, "x.wild.example.com", "A")) == 30


def test_a_cname_query_does_not_follow_the_cname_rfc1034() -> None:
    """RFC 1034 section 4.3.2 step 3a."""
    reply = ask(TABLE, "alias.example.com", "CNAME")
    assert addresses(reply) == ["www.example.com."]
    assert len(reply.answer) == 1


def test_aliases_are_followed_in_own_zones_rfc1034() -> None:
    """RFC 1034 section 4.3.2 step 3a: the chain, then the data."""
    reply = ask(TABLE, "chain.example.com")
    assert [item.name.to_text() for item in reply.answer] == [
        "chain.example.com.",
        "alias.example.com.",
        "www.example.com.",
    ]
    assert addresses(ask(TABLE, "steeredalias.example.com")) == ["203.0.113.11"]


def test_a_cname_loop_returns_each_record_once_rfc1034() -> None:
    """RFC 1034 section 5.2.2."""
    reply = ask(TABLE, "loop1.example.com")
    assert reply.rcode() == dns.rcode.NOERROR
    assert len(reply.answer) == 2


def test_an_out_of_zone_cname_target_is_not_followed() -> None:
    """RFC 1034 section 4.3.2 step 3a: the resolver looks up the target."""
    reply = ask(TABLE, "away.example.com")
    assert reply.rcode() == dns.rcode.NOERROR
    assert addresses(reply) == ["www.elsewhere.test."]


def test_a_cname_to_a_missing_name_is_nxdomain_rfc6604() -> None:
    """RFC 6604 section 2 and RFC 2308 section 2.1: the last name of the chain decides the code."""
    reply = ask(TABLE, "gone.example.com")
    assert reply.rcode() == dns.rcode.NXDOMAIN
    assert addresses(reply) == ["missing.example.com."]
    assert soa_ttl(reply) == 30


def test_a_name_below_a_dname_gets_a_synthesized_cname_rfc6672() -> None:
    """RFC 6672 section 3.1: the DNAME, and a CNAME with its TTL."""
    reply = ask(TABLE, "x.dn.example.com")
    assert [item.rdtype for item in reply.answer] == [
        dns.rdatatype.DNAME,
        dns.rdatatype.CNAME,
        dns.rdatatype.A,
    ]
    assert addresses(reply) == ["192.0.2.70"]
    assert ask(TABLE, "dn.example.com", "DNAME").answer[0].rdtype == dns.rdatatype.DNAME
    assert not ask(TABLE, "dn.example.com", "A").answer


def test_dname_overflow_is_yxdomain_rfc6672() -> None:
    """RFC 6672 section 2.2: a name that grows too long is YXDOMAIN."""
    labels = ".".join(("a" * 59,) * 3 + ("b" * 55,))
    assert ask(TABLE, f"{labels}.dn.example.com").rcode() == dns.rcode.YXDOMAIN


def test_a_name_at_or_below_a_delegation_gets_a_referral_with_glue_rfc9471() -> None:
    """RFC 1034 section 4.3.2 step 3b and RFC 9471 section 2: no AA, NS in authority, glue."""
    for name in ("child", "x.child", "ns.child"):
        reply = ask(TABLE, f"{name}.example.com")
        assert not reply.flags & dns.flags.AA
        assert not reply.answer
        assert dns.rdatatype.NS in [item.rdtype for item in reply.authority]
        assert [item.name.to_text() for item in reply.additional] == ["ns.child.example.com."]


def test_the_parent_zone_answers_a_ds_query_rfc4035() -> None:
    """RFC 4035 section 3.1.4.1: the DS RRset belongs to the parent side of the zone cut."""
    reply = ask(TABLE, "child.example.com", "DS")
    assert reply.flags & dns.flags.AA
    assert reply.answer[0].rdtype == dns.rdatatype.DS
    assert not ask(TABLE, "other.example.com", "DS").answer


def test_the_records_of_an_rrset_rotate_rfc2181() -> None:
    """RFC 2181 section 5: the order of an RRset has no meaning."""
    assert addresses(ask(TABLE, "www.example.com", draw=0)) == ["192.0.2.80", "192.0.2.81"]
    assert addresses(ask(TABLE, "www.example.com", draw=1)) == ["192.0.2.81", "192.0.2.80"]


def test_an_any_query_gets_a_synthesized_hinfo_rfc8482() -> None:
    """RFC 8482 section 4.2. NODATA, NXDOMAIN and CNAME responses are unchanged."""
    reply = ask(TABLE, "www.example.com", "ANY")
    assert [item.rdtype for item in reply.answer] == [dns.rdatatype.HINFO]
    assert not ask(TABLE, "ent.example.com", "ANY").answer
    assert ask(TABLE, "missing.example.com", "ANY").rcode() == dns.rcode.NXDOMAIN
    assert addresses(ask(TABLE, "alias.example.com", "ANY")) == ["www.example.com."]


def test_an_srv_answer_includes_the_addresses_of_its_target_rfc2782() -> None:
    """RFC 2782: the addresses are in the additional section."""
    reply = ask(TABLE, "_sip._tcp.example.com", "SRV")
    assert addresses(reply) == ["0 5 5060 mail.example.com."]
    assert {item.rdtype for item in reply.additional} == {dns.rdatatype.A, dns.rdatatype.AAAA}


def test_an_https_record_is_served_with_its_parameters_rfc9460() -> None:
    """RFC 9460 section 2.2: parameters as written, in order of their keys."""
    reply = ask(TABLE, "svc.example.com", "HTTPS")
    assert addresses(reply) == ['1 . alpn="h2,h3"']


def test_unknown_types_are_opaque_rfc3597() -> None:
    """RFC 3597 section 4: data of unknown types is opaque, never compressed."""
    assert addresses(ask(TABLE, "odd.example.com", "TYPE1000")) == ["\\# 3 010203"]


def test_a_steered_name_keeps_its_static_records() -> None:
    """RFC 8659 section 3: CAA at a steered name keeps working, and its addresses are steered."""
    both = table(plan(web=service(route("east", eu=1), route("west", us=1), hosts=("caa.example.com",))))
    assert addresses(ask(both, "caa.example.com", "CAA")) == ['0 issue "ca.test"']
    assert addresses(ask(both, "caa.example.com", "A")) == ["203.0.113.11"]
