# SPDX-License-Identifier: Apache-2.0
"""Responses to the EDNS Client Subnet option (RFC 7871)."""

import struct
from dataclasses import replace
from ipaddress import ip_address, ip_network
from itertools import pairwise
from typing import Any

import dns.edns
import dns.flags
import dns.message
import dns.rcode
import pytest

from gtm.dns.protocol.edns import subnet_from_wire
from gtm.dns.table import compile_table
from gtm.dns.zone import parse_zone, zone_from_document
from gtm.model.document import DnsZone
from tests.support.dns import CLIENT_MAP, ZONE, addresses, ask, plan, route, service, table

TABLE = table()
STEERED = "web.shop.example.com"


def asked(
    name: str, address: str, length: int, rtype: str = "A", **options: Any
) -> tuple[dns.message.Message, dns.edns.ECSOption]:
    reply = ask(TABLE, name, rtype, use_edns=0, options=[dns.edns.ECSOption(address, length)], **options)
    found = [option for option in reply.options if isinstance(option, dns.edns.ECSOption)]
    assert len(found) == 1
    return reply, found[0]


def test_the_subnet_is_echoed_unchanged_and_only_if_the_query_has_one() -> None:
    """RFC 7871 section 7.2.1: FAMILY, SOURCE PREFIX-LENGTH and ADDRESS match the query."""
    _, subnet = asked(STEERED, "10.1.2.0", 23)
    assert (subnet.family, subnet.srclen, subnet.address) == (1, 23, "10.1.2.0")
    assert not ask(TABLE, STEERED, use_edns=0).options


def test_a_nonzero_scope_in_a_query_is_rejected() -> None:
    """RFC 7871 section 6: SCOPE PREFIX-LENGTH is 0 in queries."""
    assert subnet_from_wire(struct.pack("!HBB", 1, 24, 24) + b"\1\2\3") == (
        "client subnet: the scope in a query isn't 0"
    )


@pytest.mark.parametrize(
    "data",
    [
        b"\0\1\0",
        struct.pack("!HBB", 1, 33, 0) + bytes(5),
        struct.pack("!HBB", 2, 129, 0) + bytes(17),
        struct.pack("!HBB", 1, 24, 0) + bytes(4),
        struct.pack("!HBB", 1, 24, 0) + bytes(2),
        struct.pack("!HBB", 1, 23, 0) + b"\1\2\3",
        struct.pack("!HBB", 3, 8, 0) + b"\1",
    ],
)
def test_a_malformed_subnet_gets_formerr(data: bytes) -> None:
    """RFC 7871 section 7.1.2: a malformed option is FORMERR."""
    reply = ask(TABLE, STEERED, use_edns=0, options=[dns.edns.GenericOption(dns.edns.OptionType.ECS, data)])
    assert reply.rcode() == dns.rcode.FORMERR
    assert not reply.answer


@pytest.mark.parametrize("name", ["www.example.com", "alias.example.com", "example.com"])
def test_static_answers_have_scope_0(name: str) -> None:
    """RFC 7871 section 7.2.1: an answer that is the same for all clients has scope 0."""
    _, subnet = asked(name, "10.1.2.0", 24)
    assert subnet.scopelen == 0


@pytest.mark.parametrize(
    ("address", "length", "scope"),
    [
        ("10.1.2.0", 24, 10),  # 10.0.0.0/10 ends where west's 10.64.0.0/16 begins
        ("10.64.9.0", 24, 16),
        ("10.65.0.0", 16, 16),
        ("198.51.100.0", 24, 6),  # up to 192.168.0.0/16, which the resolver locates
        ("11.0.0.0", 8, 8),
        ("2001:db8:e::", 56, 48),
    ],
)
def test_scope_is_the_widest_prefix_of_one_locality(address: str, length: int, scope: int) -> None:
    """RFC 7871 section 7.2.1: the widest prefix that gets this answer, longer or shorter than the source."""
    _, subnet = asked(STEERED, address, length)
    assert subnet.scopelen == scope


def test_the_subnet_picks_the_locality() -> None:
    """RFC 7871 section 7.2.1: the subnet takes precedence over the resolver's address."""
    reply, _ = asked(STEERED, "10.1.2.0", 24)
    assert addresses(reply)[0].startswith("203.0.113.")
    assert {addresses(asked(STEERED, "192.0.2.0", 24, draw=draw)[0])[0] for draw in range(5)} == {
        "203.0.113.11"
    }


def test_scopes_never_overlap() -> None:
    """RFC 7871 section 7.2.1: prefixes of two answers are equal or disjoint."""
    localities = TABLE.localities
    samples = [ip_address(f"10.{second}.{third}.0") for second in range(0, 256, 3) for third in (0, 128)]
    blocks = {ip_network((int(item), localities.scope(item)), strict=False) for item in samples}
    ordered = sorted(blocks, key=lambda block: int(block.network_address))
    assert all(not left.overlaps(right) for left, right in pairwise(ordered))


def test_source_prefix_0_gets_scope_0_and_the_resolvers_locality() -> None:
    """RFC 7871 section 7.1.2: a source length of 0 opts out."""
    reply, subnet = asked(STEERED, "0.0.0.0", 0, client="10.1.1.1")
    assert subnet.scopelen == 0
    drawn = {addresses(asked(STEERED, "0.0.0.0", 0, client="10.1.1.1", draw=d)[0])[0] for d in range(5)}
    assert "203.0.113.1" in drawn  # by the resolver's own address: east
    assert reply is not None


@pytest.mark.parametrize(
    ("name", "rtype"),
    [
        ("missing.example.com", "A"),
        (STEERED, "TXT"),
        ("x.child.example.com", "A"),
        ("example.com", "NS"),
        ("down.shop.example.com", "A"),
    ],
)
def test_negatives_and_referrals_have_scope_0(name: str, rtype: str) -> None:
    """RFC 7871 section 7.4: negative answers and referrals apply to all clients."""
    _, subnet = asked(name, "10.1.2.0", 24, rtype)
    assert subnet.scopelen == 0


def test_without_a_subnet_the_resolvers_address_picks_the_locality() -> None:
    """RFC 7871 section 7.2.1."""
    seen = {addresses(ask(TABLE, STEERED, client="10.1.1.1", draw=draw))[0] for draw in range(5)}
    assert "203.0.113.1" in seen
    assert addresses(ask(TABLE, STEERED, client="198.51.100.1"))[0] == "203.0.113.11"


def test_separately_compiled_tables_give_the_same_answer() -> None:
    """RFC 7871 section 7.2.1: all servers of a zone behave the same; they compile equal tables."""
    other = compile_table([parse_zone(ZONE, "EXAMPLE.com.")], plan(), CLIENT_MAP)
    assert addresses(ask(other, STEERED, draw=3)) == addresses(ask(TABLE, STEERED, draw=3))


def test_truncated_replies_carry_the_subnet() -> None:
    """RFC 7871 section 7.2.1: a truncated response carries the option as well."""
    reply, subnet = asked("big.example.com", "10.1.2.0", 24, "TXT", payload=512)
    assert reply.flags & dns.flags.TC
    assert subnet.scopelen == 0


def test_tcp_and_udp_answers_have_the_same_scope() -> None:
    """RFC 7871 section 7.2.1: after truncation, a resolver caches the TCP answer with its scope."""
    _, over_tcp = asked(STEERED, "10.1.2.0", 24, transport="tcp")
    _, over_udp = asked(STEERED, "10.1.2.0", 24)
    assert over_tcp.scopelen == over_udp.scopelen == 10


def test_a_failover_does_not_change_the_scope() -> None:
    """RFC 7871 section 7.3.1: caches key on the scope, so health must not move it."""
    routing = plan(web=service(route("east", us=100), route("west", us=100)))
    failed_over = compile_table([parse_zone(ZONE, "example.com")], routing, CLIENT_MAP)
    option = dns.edns.ECSOption("10.1.2.0", 24)
    reply = ask(failed_over, STEERED, use_edns=0, options=[option])
    found = reply.options[0]
    assert isinstance(found, dns.edns.ECSOption)
    assert found.scopelen == 10


def test_a_zone_that_ignores_subnets_echoes_them_with_scope_0_rfc7871_7_2_1() -> None:
    """RFC 7871 section 7.2.1: scope 0 means that the option was not used."""
    zone = replace(parse_zone(ZONE, "example.com"), client_subnet=False)
    deaf = compile_table([zone], plan(), CLIENT_MAP)
    option = dns.edns.ECSOption("10.1.2.0", 24)
    replies = [ask(deaf, STEERED, use_edns=0, options=[option], draw=draw) for draw in range(10)]
    assert {addresses(reply)[0] for reply in replies} == {"203.0.113.11"}  # by who asks: all in us
    assert [item.to_text() for item in replies[0].options] == ["ECS 10.1.2.0/24 scope/0"]
    near = {addresses(ask(deaf, STEERED, client="10.1.1.1", draw=draw))[0] for draw in range(10)}
    assert near == {"203.0.113.1", "203.0.113.2", "203.0.113.11"}


def test_a_dnszone_resource_can_turn_off_client_subnets() -> None:
    """RFC 7871 section 7.2.1: whether the option is used is the operator's choice."""
    spec = {"origin": "e.test", "zoneFile": "@ 60 SOA ns admin 1 2 3 4 5\n@ NS ns\n", "clientSubnet": False}
    document = DnsZone.model_validate(
        {
            "apiVersion": "gtm.internal/v1alpha1",
            "kind": "DnsZone",
            "metadata": {"name": "e"},
            "spec": spec,
        }
    )
    assert not zone_from_document(document).client_subnet
