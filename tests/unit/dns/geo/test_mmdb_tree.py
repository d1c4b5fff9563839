# SPDX-License-Identifier: Apache-2.0
"""gtm's own MMDB reader, compared with the maxminddb library."""

import random
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network, ip_address

import maxminddb
import pytest

from gtm.dns.geo.client_map import (
    NO_LOCALITY,
    compile_client_map,
    describe_client_rule,
    locality_of_client,
    places_of,
)
from gtm.dns.geo.maxmind import look_up_geoip_place, read_geography
from gtm.dns.geo.record_layouts import place_from_mmdb_record
from gtm.model.document import ClientMapSpec
from gtm.model.errors import ConfigError
from tests.support.geoip_reader import FRANKFURT, NEW_YORK
from tests.support.mmdb import write_mmdb, write_striped_mmdb, write_tree

LISTED = [
    {"name": "california", "locality": {"region": "us"}, "subdivisions": ["US-CA"]},
    {"name": "office", "locality": {"region": "eu"}, "countries": ["CH"], "cidrs": ["10.1.0.0/16"]},
]
SPEC = ClientMapSpec.model_validate({"maxmind": "city.mmdb", "localities": LISTED})
PLACES = places_of(SPEC)


def random_record(chance):
    country = chance.choice(["US", "DE", "CH", "JP", "BR", "ZZ"])
    position = {"latitude": chance.uniform(-60, 70), "longitude": chance.uniform(-180, 180)}
    ignored = {"names": {"en": "é" * chance.choice([0, 14, 15, 200])}, "eu": True, "ids": [1, {"a": 70000}]}
    nested = {"city": ignored, "country": {**ignored, "iso_code": country}}
    return chance.choice(
        [
            nested,
            {**nested, "location": position, "subdivisions": [{"iso_code": chance.choice(["CA", "NY"])}]},
            {**ignored, "country_code": country, **position},
            {"country": country, "lat": str(position["latitude"]), "lng": str(position["longitude"])},
            "text",
        ]
    )


def random_networks(chance, ip_version):
    networks = [IPv4Network((chance.getrandbits(32), chance.randint(3, 32)), False) for _ in range(150)]
    networks += [IPv4Network("0.0.0.0/32"), IPv4Network("255.255.255.255/32")]
    if ip_version == 6:
        starts = [0x2A << 120 | chance.getrandbits(120) for _ in range(60)]
        networks += [IPv6Network((start, chance.randint(10, 128)), False) for start in starts]
    networks.sort(key=lambda network: network.prefixlen)
    return {str(network): random_record(chance) for network in networks}


@pytest.mark.parametrize(
    ("ip_version", "record_size", "padding", "has_aliases"),
    [(4, 24, 0, False), (6, 24, 3000, True), (4, 28, 2**24 - 9000, False), (6, 32, 600_000, False)],
)
def test_every_network_has_the_locality_that_the_library_finds(
    tmp_path, ip_version, record_size, padding, has_aliases
):
    """The padding lengthens the pointers, and makes 28-bit records differ in their top bits."""
    path, chance = tmp_path / "city.mmdb", random.Random(record_size + ip_version)
    options = {"ip_version": ip_version, "record_size": record_size, "has_aliases": has_aliases}
    write_mmdb(path, random_networks(chance, ip_version), padding=padding, **options)
    geography = read_geography(path, PLACES)
    assert len(set(geography.v4.locality_indices)) > 10
    with maxminddb.open_database(path) as library:
        networks = [network for network, _ in library]
        for intervals, address_type in ((geography.v4, IPv4Address), (geography.v6, IPv6Address)):
            own = [network for network in networks if network.max_prefixlen == intervals.address_bits]
            edges = {int(network[index]) for network in own for index in (0, -1)} | set(intervals.starts[1:])
            for number in {
                (edge + step) % 2**intervals.address_bits for edge in edges for step in (-1, 0, 1)
            }:
                record = library.get(address_type(number))
                assert intervals.find(number) == PLACES.find(*place_from_mmdb_record(record))
            indices = intervals.locality_indices
            assert all(map(int.__ne__, indices, indices[1:], strict=False))


@pytest.mark.parametrize("client", ["2002:a00:1::", "2001:0:a00:1::", "::ffff:10.0.0.1", "10.0.0.1"])
def test_the_table_and_the_explanation_agree_on_aliases_of_ipv4_addresses(tmp_path, client):
    path, address = tmp_path / "city.mmdb", ip_address(client)
    write_mmdb(path, {"10.0.0.0/8": FRANKFURT}, has_aliases=True)
    geography = read_geography(path, PLACES)
    assert geography.v6.locality_indices == (NO_LOCALITY,)
    localities = compile_client_map(SPEC, geography)
    explained = locality_of_client(SPEC, address, look_up_geoip_place(path, address))
    assert localities.names[localities.locate(address)] == explained


def test_a_large_tree_is_read_in_order_and_takes_prefixes(tmp_path):
    write_striped_mmdb(tmp_path / "city.mmdb", [FRANKFURT, FRANKFURT, NEW_YORK, NEW_YORK], 19)
    geography = read_geography(tmp_path / "city.mmdb", PLACES)
    assert list(geography.v4.starts) == list(range(0, 2**32, 2**14))
    localities = compile_client_map(SPEC, geography)
    for client, name, scope in [
        ("10.0.255.255", "northeastern-us", 18),
        ("10.1.200.1", "office", 16),
        ("10.2.0.0", "western-europe", 18),
        ("255.255.255.255", "northeastern-us", 18),
    ]:
        address = ip_address(client)
        assert (localities.names[localities.locate(address)], localities.scope(address)) == (name, scope)


@pytest.mark.parametrize(
    ("client", "record", "locality", "rule"),
    [
        ("10.1.0.1", NEW_YORK, "office", "its longest prefix in the client map is 10.1.0.0/16, of office"),
        ("10.0.0.1", {**FRANKFURT, "country_code": "CH"}, "office", "locates it in CH, EU"),
        ("10.0.0.1", NEW_YORK, "northeastern-us", "in US, NA, at coordinates in the area northeastern-us"),
        ("10.0.0.1", {"location": {"latitude": 35.7, "longitude": 139.7}}, "japan", "locates it in japan"),
        ("10.0.0.1", {"country": {"iso_code": "JP"}}, "japan", "the area of JP is japan"),
        ("10.0.0.1", {"country": "JP", "latitude": 0.0, "longitude": 0.0}, "japan", "of JP is japan"),
        ("10.0.0.1", {"country": "JP", "lat": "", "lng": ""}, "japan", "the area of JP is japan"),
        ("11.0.0.1", NEW_YORK, "unlocated", "has no location for it, and it is unlocated"),
    ],
)
def test_prefixes_come_before_listed_places_and_areas(tmp_path, client, record, locality, rule):
    path, address = tmp_path / "city.mmdb", ip_address(client)
    write_mmdb(path, {"10.0.0.0/8": record})
    localities = compile_client_map(SPEC, read_geography(path, PLACES))
    place = look_up_geoip_place(path, address)
    assert localities.names[localities.locate(address)] == locality
    assert locality_of_client(SPEC, address, place) == locality
    assert describe_client_rule(SPEC, address, place).endswith(rule)


def test_a_map_with_a_default_has_no_areas(tmp_path):
    spec = SPEC.model_copy(update={"default": "office"})
    write_mmdb(tmp_path / "city.mmdb", {"11.0.0.0/8": NEW_YORK})
    localities = compile_client_map(spec, read_geography(tmp_path / "city.mmdb", places_of(spec)))
    assert localities.names == ("california", "office")
    assert localities.v4.locality_indices == (1,)


def test_a_file_with_an_unwritten_part_is_rejected(tmp_path):
    path = tmp_path / "city.mmdb"
    write_mmdb(path, random_networks(random.Random(1), 4), ip_version=4)
    content = path.read_bytes()
    for start in range(0, len(content) - 2000, 2000):
        for damaged in (content[:start], content[:start] + bytes(2000) + content[start + 2000 :]):
            path.write_bytes(damaged)
            with pytest.raises(ConfigError, match="can't be read"):
                read_geography(path, PLACES)


@pytest.mark.parametrize(
    ("nodes", "data"),
    [
        ([(1, 1), (1, 1)], b""),  # a node is its own child
        ([(17, 99)], b"\xe0"),  # a record is outside the data section
        ([(17, 17)], b"\x20\x00"),  # a pointer points to itself
    ],
)
def test_loops_and_stray_pointers_are_rejected(tmp_path, nodes, data):
    write_tree(tmp_path / "city.mmdb", nodes, data, ip_version=4, record_size=24)
    with pytest.raises(ConfigError, match="can't be read"):
        read_geography(tmp_path / "city.mmdb", PLACES)
