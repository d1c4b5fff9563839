# SPDX-License-Identifier: Apache-2.0
"""ALIAS records follow steered and static names, also at an apex, and are resolved at compile time."""

import dns.edns
import dns.rcode
import pytest

from gtm.dns.answer_table.provenance import Outside
from gtm.dns.answer_table.table import AnswerTable
from gtm.dns.compiler.alias import external_alias_targets
from gtm.dns.protocol.name import name_from_text, name_to_text
from gtm.dns.table import compile_table
from gtm.dns.zone import ZoneError, parse_zone
from gtm.model.plan import RoutingPlan
from tests.support.dns import CLIENT_MAP, ZONE, addresses, ask, plan, route, service

HEAD = "$TTL 60\n@ SOA ns admin 1 2 3 4 5\n@ NS ns\nns A 192.0.2.1\n"


def compiled(lines: str, routing: RoutingPlan | None = None, **options: object) -> AnswerTable:
    zones = [parse_zone(HEAD + lines, "shop.test"), parse_zone(ZONE, "example.com")]
    return compile_table(zones, routing or plan(), CLIENT_MAP, **options)


def drawn(answers: AnswerTable, name: str, rtype: str = "A", **options: object) -> list[list[str]]:
    return [sorted(addresses(ask(answers, name, rtype, draw=draw, **options))) for draw in range(10)]


def test_an_apex_follows_a_steered_host_rfc1034_3_6_2() -> None:
    """RFC 1034 section 3.6.2: an apex cannot have a CNAME. An ALIAS can coexist with SOA, NS and MX."""
    answers = compiled("@ ALIAS web.shop.example.com.\n@ MX 10 ns\n")
    assert not answers.findings
    for client in ("10.1.1.1", "192.0.2.99"):
        assert drawn(answers, "shop.test", client=client) == drawn(
            answers, "web.shop.example.com", client=client
        )
    assert ask(answers, "shop.test").answer[0].ttl == 20
    assert addresses(ask(answers, "shop.test", "MX")) == ["10 ns.shop.test."]
    assert ask(answers, "shop.test", "SOA").answer
    assert not ask(answers, "shop.test", "TYPE65401").answer
    assert not ask(answers, "shop.test", "CNAME").answer


def test_an_alias_has_the_scope_of_its_steered_target_rfc7871_7_2_1() -> None:
    """RFC 7871 section 7.2.1: a steered answer has the scope of its locality."""
    answers = compiled("@ ALIAS web.shop.example.com.\n")
    reply = ask(answers, "shop.test", use_edns=0, options=[dns.edns.ECSOption("10.1.2.0", 24)])
    assert [option.to_text() for option in reply.options] == ["ECS 10.1.2.0/24 scope/10"]


def test_an_alias_follows_a_failover_of_its_target() -> None:
    """RFC 1034 section 3.6.2. Incremental and full compilation give the same table."""
    before = compiled("@ ALIAS web.shop.example.com.\n")
    moved = plan(
        6,
        web=service(route("east", us=100), route("west", us=100)),
        down=service(route("east"), route("west"), hosts=("down.shop.example.com",)),
    )
    zones = before.inputs.layout.zones if before.inputs and before.inputs.layout else ()
    after = compile_table(zones, moved, CLIENT_MAP, previous=before)
    assert {tuple(found) for found in drawn(after, "shop.test", client="10.1.1.1")} == {("203.0.113.11",)}
    assert after.digest == compile_table(zones, moved, CLIENT_MAP).digest


@pytest.mark.parametrize(
    ("lines", "found", "ttl"),
    [
        ("a ALIAS b\nb 30 A 192.0.2.7\nb 30 A 192.0.2.8\n", ["192.0.2.7", "192.0.2.8"], 30),
        ("a 10 ALIAS b\nb 30 A 192.0.2.7\n", ["192.0.2.7"], 10),
        ("a ALIAS b\nb CNAME www.example.com.\n", ["192.0.2.80", "192.0.2.81"], 60),
        ("a ALIAS b\nb 40 ALIAS c\nc A 192.0.2.7\n", ["192.0.2.7"], 40),
        ("a ALIAS x.y\n*.y A 192.0.2.7\n", ["192.0.2.7"], 60),
        ("*.w ALIAS b\nb A 192.0.2.7\n", [], 0),
    ],
    ids=["static", "lower TTL", "through a CNAME", "through another", "to a wildcard", "at a wildcard"],
)
def test_an_alias_to_a_static_name_has_the_lowest_ttl_of_the_chain(
    lines: str, found: list[str], ttl: int
) -> None:
    """RFC 2181 section 5.2: an RRset has one TTL. The lowest TTL ensures that no change is seen late."""
    answers = compiled(lines)
    name = "a.shop.test" if found else "q.w.shop.test"
    reply = ask(answers, name)
    assert sorted(addresses(reply)) == (found or ["192.0.2.7"])
    assert reply.answer[0].ttl == (ttl or 60)
    assert not answers.findings


@pytest.mark.parametrize(
    ("lines", "reason"),
    [
        ("a ALIAS www.elsewhere.test.\n", "is not in any served zone"),
        ("a ALIAS nothing\n", "doesn't exist"),
        ("a ALIAS x.sub\nsub NS ns\n", "is delegated"),
        ("a ALIAS b\nb ALIAS a\n", "forms a loop"),
    ],
    ids=["outside", "missing", "delegated", "loop"],
)
def test_an_unresolvable_alias_gets_servfail_instead_of_nodata_rfc8914_4_23(lines: str, reason: str) -> None:
    """RFC 2308 section 7: SERVFAIL is not cached as NODATA. RFC 8914 section 4.23 gives the reason."""
    answers = compiled(lines)
    assert reason in answers.findings[0]
    reply = ask(answers, "a.shop.test", use_edns=0)
    assert reply.rcode() == dns.rcode.SERVFAIL
    assert [option.to_text().split()[1].rstrip(":") for option in reply.options] == ["22"]
    assert ask(answers, "a.shop.test", "TXT").rcode() == dns.rcode.NOERROR


def test_a_service_host_takes_precedence_over_an_alias() -> None:
    """RFC 2181 section 5: a name has one RRset of each type."""
    both = plan(web=service(route("east", eu=1), route("west", eu=1), hosts=("a.shop.test",)))
    answers = compiled("a ALIAS www.example.com.\n", both)
    assert addresses(ask(answers, "a.shop.test"))[0] == "203.0.113.1"
    assert any("shop/web claims the name" in finding for finding in answers.findings)


@pytest.mark.parametrize(
    ("lines", "reason"),
    [
        ("a ALIAS b\na A 192.0.2.7\n", "conflicts with A or AAAA"),
        ("a ALIAS b\na ALIAS c\n", "there are several"),
        ("a ALIAS b\na CNAME c\n", "conflicts with ALIAS"),
    ],
)
def test_an_alias_beside_another_source_of_addresses_is_rejected(lines: str, reason: str) -> None:
    """RFC 2181 section 5 and 10.1: addresses at a name come from one source."""
    with pytest.raises(ZoneError, match=reason):
        parse_zone(HEAD + lines, "shop.test")


def test_an_external_target_gets_the_resolved_addresses_with_the_lowest_ttl() -> None:
    """This includes chains through local aliases. A missing family is NODATA (RFC 2308 section 2.2)."""
    lines = "a 50 ALIAS b\nb CNAME www.elsewhere.test.\n@ ALIAS www.elsewhere.test.\n"
    outside = {name_from_text("www.elsewhere.test."): Outside(40, (b"\xcb\0\x71\7", b"\xcb\0\x71\x08"), ())}
    answers = compiled(lines, outside=outside)
    for name in ("a.shop.test", "shop.test"):
        reply = ask(answers, name)
        assert sorted(addresses(reply)) == ["203.0.113.7", "203.0.113.8"]
        assert reply.answer[0].ttl == 40
        assert ask(answers, name, "AAAA").rcode() == dns.rcode.NOERROR
    assert not answers.findings


def test_a_new_address_of_an_external_target_updates_a_reused_table() -> None:
    """RFC 1034 section 3.6.2: an alias has the current addresses of its target."""
    target = name_from_text("www.elsewhere.test.")
    zones = [parse_zone(HEAD + "a ALIAS www.elsewhere.test.\n", "shop.test"), parse_zone(ZONE, "example.com")]
    first, second = ({target: Outside(40, (bytes((203, 0, 113, last)),), ())} for last in (1, 2))
    before = compile_table(zones, plan(), CLIENT_MAP, outside=first)
    after = compile_table(zones, plan(6), CLIENT_MAP, outside=second, previous=before)
    assert addresses(ask(after, "a.shop.test")) == ["203.0.113.2"]
    assert after.digest == compile_table(zones, plan(6), CLIENT_MAP, outside=second).digest


def test_only_external_targets_of_alias_records_are_resolved() -> None:
    """RFC 1034 section 3.6.2: local aliases are followed to find the targets. Plain CNAMEs are ignored."""
    lines = (
        "a ALIAS b\nb CNAME one.elsewhere.test.\n@ ALIAS two.elsewhere.test.\nc CNAME three.elsewhere.test.\n"
        "l ALIAS m\nm ALIAS l\nd ALIAS www.example.com.\n"
    )
    zones = [parse_zone(HEAD + lines, "shop.test"), parse_zone(ZONE, "example.com")]
    names = {name_to_text(name) for name in external_alias_targets(zones)}
    assert names == {"one.elsewhere.test.", "two.elsewhere.test."}
