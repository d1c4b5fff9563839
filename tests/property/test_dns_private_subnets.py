# SPDX-License-Identifier: Apache-2.0
"""A private client subnet that the map does not locate is located by the resolver (RFC 7871 section 11.3)."""

from ipaddress import ip_address, ip_network
from itertools import product

import dns.edns
import dns.message
import pytest

from gtm.dns.answer import ResponderSettings, answer
from gtm.dns.answer_table.table import AnswerTable
from gtm.dns.cache.response_cache import ResponseCache
from gtm.dns.geo.client_map import compile_client_map, places_of
from gtm.dns.geo.maxmind import read_geography
from gtm.dns.table import compile_table
from gtm.dns.tools.client_subnets import subnets_by_locality
from gtm.dns.zone import parse_zone
from gtm.model.document import ClientMapSpec
from tests.support.dns import ZONE, plan, route, service
from tests.support.mmdb import write_mmdb

EAST, WEST = RESOLVERS = ("193.0.6.1", "128.59.0.1")
SPEC = ClientMapSpec.model_validate(
    {
        "default": "west",
        "localities": [
            {"name": "east", "locality": {"region": "eu"}, "cidrs": ["193.0.0.0/8", "10.8.0.0/16"]},
            {"name": "west", "locality": {"region": "us"}, "cidrs": ["10.64.0.0/16", "fd00:1::/32"]},
        ],
    }
)
PLAN = plan(web=service(route("east", eu=100), route("west", us=100)))
TABLE = AnswerTable.from_bytes(compile_table([parse_zone(ZONE, "example.com")], PLAN, SPEC).to_bytes())
UNLISTED = (
    *("10.1.2.0/24", "10.65.0.0/24", "10.255.255.0/24", "100.64.0.0/24", "127.0.0.0/24", "169.254.1.0/24"),
    *("172.31.0.0/24", "192.168.1.0/24", "fd00:2::/56", "fe80::/56", "::ffff:a01:200/120"),
)
LOCATED = {
    "10.8.1.0/24": EAST,
    "193.1.0.0/24": EAST,
    **dict.fromkeys(("10.64.1.0/24", "fd00:1::/56", "11.0.0.0/24", "9.255.255.0/24", "172.32.0.0/24"), WEST),
    **dict.fromkeys(("192.169.0.0/24", "2001:db8::/56", "fb00::/56", "::ffff:b00:0/120"), WEST),
}
SUBNETS = (*UNLISTED, *LOCATED)


def query(subnet=None):
    network = subnet and ip_network(subnet)
    options = [dns.edns.ECSOption(str(network[0]), network.prefixlen)] if network else []
    return dns.message.make_query("web.shop.example.com", "A", options=options, id=1).to_wire()


def ask(resolver, subnet=None):
    """Return the addresses, and the network for which the resolver may cache them."""
    response = dns.message.from_wire(answer(query(subnet), ip_address(resolver), TABLE))
    scope = subnet and ip_network((ip_network(subnet)[0], response.options[0].scopelen), strict=False)
    return {record.address for record in response.answer[0]}, scope


@pytest.mark.parametrize("subnet", SUBNETS)
def test_only_an_unlisted_private_subnet_gets_the_answer_of_its_resolver(subnet):
    assert ask(EAST) != ask(WEST)
    for resolver in RESOLVERS:
        assert ask(resolver, subnet)[0] == ask(LOCATED.get(subnet, resolver))[0]


def test_no_scope_covers_a_subnet_with_another_answer():
    for resolver, cached, other in product(RESOLVERS, SUBNETS, SUBNETS):
        addresses, scope = ask(resolver, cached)
        if ip_network(other)[0] in scope:
            assert ask(resolver, other)[0] == addresses, (resolver, scope, other)


@pytest.mark.parametrize("transport", ["udp", "tcp"])
def test_the_cache_gives_the_same_responses(transport):
    cache = ResponseCache(TABLE, ResponderSettings(), lambda _: 0)
    for subnet, resolver in product(SUBNETS, RESOLVERS):
        wire, address = query(subnet), ip_address(resolver)
        expected = {answer(wire, address, TABLE, transport=transport, draw=draw) for draw in range(4)}
        cache.answer(wire, resolver)
        assert all(cache.answer(wire, resolver, transport) in expected for _ in range(4))


def test_a_private_subnet_that_the_geoip_file_locates_keeps_its_location(tmp_path):
    spec = ClientMapSpec(maxmind=str(tmp_path / "city.mmdb"))
    write_mmdb(tmp_path / "city.mmdb", {"10.1.0.0/16": {"country_code": "DE"}})
    localities = compile_client_map(spec, read_geography(tmp_path / "city.mmdb", places_of(spec)))
    assert not localities.is_located_by_resolver(ip_address("10.1.2.0"))
    assert localities.is_located_by_resolver(ip_address("10.2.2.0"))


def test_a_private_subnet_that_the_geoip_file_puts_in_the_default_locality_stays_there(tmp_path):
    europe = {"name": "east", "locality": {"region": "eu"}, "countries": ["DE"]}
    path, localities = tmp_path / "city.mmdb", [europe, {"name": "west", "locality": {"region": "us"}}]
    spec = ClientMapSpec(maxmind=str(path), default="west", localities=localities)
    write_mmdb(path, {"10.1.0.0/16": {"country_code": "DE"}, "10.2.0.0/16": {"country_code": "US"}})
    localities = compile_client_map(spec, read_geography(path, places_of(spec)))
    assert not localities.is_located_by_resolver(ip_address("10.2.2.0"))
    assert localities.is_located_by_resolver(ip_address("192.168.2.0"))


def test_the_sample_subnets_of_a_locality_do_not_depend_on_the_resolver():
    subnets = subnets_by_locality(TABLE.localities, 200)["west"]
    assert {frozenset(ask(EAST, str(subnet))[0]) for subnet in subnets} == {frozenset(ask(WEST)[0])}
