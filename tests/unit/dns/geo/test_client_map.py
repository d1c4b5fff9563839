# SPDX-License-Identifier: Apache-2.0
"""Locating clients by prefix and by GeoIP place, and the scope of each result."""

from ipaddress import IPv4Address, ip_address, ip_network
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st
from pydantic import ValidationError

from gtm.dns.geo.client_map import NO_LOCALITY, Geography, compile_client_map, places_of
from gtm.dns.geo.maxmind import GeographyCache, read_geography
from gtm.dns.geo.ranges import AddressIntervals
from gtm.model.document import ClientMapSpec
from gtm.model.errors import ConfigError
from tests.support.mmdb import Value, write_mmdb


def place(continent: str, country: str, *parts: str) -> Value:
    record: dict[str, Value] = {"continent": {"code": continent}, "country": {"iso_code": country}}
    if parts:
        record["subdivisions"] = [{"iso_code": part} for part in parts]
    return record


NETWORKS: dict[str, Value] = {
    "10.0.0.0/9": place("EU", "DE"),
    "10.128.0.0/9": place("EU", "FR"),
    "11.0.0.0/8": place("NA", "US", "CA"),
    "11.64.0.0/10": place("NA", "US", "NY"),
    "12.0.0.0/8": place("AS", "JP"),
    "13.0.0.0/8": {"registered_country": {"iso_code": "FR"}},
    "2001:db8::/33": place("EU", "DE"),
    "2001:db8:8000::/33": place("NA", "US"),
}
SPEC: dict[str, object] = {
    "default": "rest",
    "localities": [
        {"name": "europe", "locality": {"region": "eu"}, "continents": ["EU"], "countries": ["FR"]},
        {"name": "america", "locality": {"region": "us"}, "countries": ["US"]},
        {"name": "west", "locality": {"region": "us"}, "subdivisions": ["US-CA"], "cidrs": ["10.1.0.0/16"]},
        {"name": "rest", "locality": {"region": "x"}, "cidrs": ["10.1.2.0/24"]},
    ],
}


def spec(path: Path) -> ClientMapSpec:
    return ClientMapSpec.model_validate({**SPEC, "maxmind": str(path)})


@pytest.mark.parametrize(
    ("client", "locality", "scope"),
    [
        ("10.200.0.1", "europe", 9),  # Germany and France are one locality, but 10.1/16 is cut out of it
        ("10.0.0.1", "europe", 16),
        ("10.1.0.1", "west", 23),  # a prefix beats the file
        ("10.1.2.3", "rest", 24),  # the longest prefix beats the other
        ("11.0.0.1", "west", 10),
        ("11.65.0.1", "america", 10),
        ("12.0.0.1", "rest", 8),
        ("13.0.0.1", "europe", 8),
        ("9.9.9.9", "rest", 7),
        ("200.0.0.1", "rest", 5),  # up to 192.168.0.0/16, which the resolver locates
        ("2001:db8:1::1", "europe", 33),
        ("2001:db8:8001::1", "america", 33),
        ("::ffff:11.65.0.1", "america", 106),
        ("::1:0:0", "rest", 96),
        ("3000::1", "rest", 4),
    ],
)
def test_a_client_gets_its_locality_and_the_widest_scope_rfc7871_7_2_1(
    client: str, locality: str, scope: int, tmp_path: Path
) -> None:
    """RFC 7871 section 7.2.1: the scope is the widest prefix for which the answer is the same."""
    write_mmdb(tmp_path / "c.mmdb", NETWORKS)
    document = spec(tmp_path / "c.mmdb")
    found = compile_client_map(document, GeographyCache().read(document))
    address = ip_address(client)
    assert found.names[found.locate(address)] == locality
    assert found.scope(address) == scope


def test_the_file_is_read_again_only_when_it_changed(tmp_path: Path) -> None:
    path = tmp_path / "c.mmdb"
    write_mmdb(path, NETWORKS)
    file = GeographyCache()
    first = file.read(spec(path))
    assert file.read(spec(path)) is first
    new = tmp_path / "n.mmdb"
    write_mmdb(new, {"10.0.0.0/8": place("NA", "US")})
    new.replace(path)
    assert file.read(spec(path)) != first
    assert file.read(None) is None
    assert file.read(ClientMapSpec.model_validate({"default": "a", "localities": [{"name": "a", "locality": {"region": "r"}}]})) is None  # fmt: skip  # noqa: E501


@pytest.mark.parametrize("content", [b"", b"nothing", b"\xab\xcd\xefMaxMind.com\xff\xff"])
def test_an_invalid_or_missing_geoip_file_raises_config_error(content: bytes, tmp_path: Path) -> None:
    path = tmp_path / "c.mmdb"
    path.write_bytes(content)
    with pytest.raises(ConfigError, match="put a MaxMind file there"):
        GeographyCache().read(spec(path))
    with pytest.raises(ConfigError, match="can't be read"):
        GeographyCache().read(spec(tmp_path / "none"))


def test_places_without_a_geoip_file_or_in_two_localities_are_rejected() -> None:
    with pytest.raises(ValidationError, match="set maxmind"):
        ClientMapSpec.model_validate(SPEC)
    twice = [{"name": name, "locality": {"region": "r"}, "countries": ["DE"]} for name in ("a", "b")]
    with pytest.raises(ValidationError, match="DE already belongs to a"):
        ClientMapSpec.model_validate({"default": "a", "maxmind": "x", "localities": twice})


def test_adjacent_networks_of_one_locality_merge_into_one_interval(tmp_path: Path) -> None:
    """1,024 adjacent networks in one country become a single interval."""
    networks = {f"20.{a}.{b}.0/24": place("EU", "DE") for a in range(4) for b in range(256)}
    write_mmdb(tmp_path / "c.mmdb", networks)
    found = read_geography(tmp_path / "c.mmdb", places_of(spec(tmp_path / "c.mmdb")))
    assert found.v4 == AddressIntervals(
        32, (0, int(IPv4Address("20.0.0.0")), int(IPv4Address("20.4.0.0"))), (NO_LOCALITY, 1, NO_LOCALITY)
    )


@given(
    st.lists(st.tuples(st.integers(0, 255), st.integers(0, 8), st.integers(0, 2)), max_size=8),
    st.lists(st.tuples(st.integers(0, 255), st.integers(0, 2)), max_size=6),
    st.integers(0, 2**32 - 1),
)
def test_overlay_is_longest_prefix_then_geography_then_default(
    prefixes: list[tuple[int, int, int]], bases: list[tuple[int, int]], client: int
) -> None:
    names = ("a", "b", "c")
    cidrs: dict[str, str] = {}
    for first, length, owner in prefixes:
        cidrs[str(ip_network((first << 24, length), strict=False))] = names[owner]
    base = {0: NO_LOCALITY} | {first << 24: owner for first, owner in sorted(bases)}
    starts = sorted(base)
    geography = Geography(AddressIntervals(32, tuple(starts), tuple(base[start] for start in starts)))
    document = ClientMapSpec.model_validate(
        {
            "default": "c",
            "localities": [
                {"name": n, "locality": {"region": "r"}, "cidrs": [c for c, o in cidrs.items() if o == n]}
                for n in names
            ],
        }
    )
    found = compile_client_map(document, geography)
    address = IPv4Address(client)
    covering = [ip_network(cidr) for cidr in cidrs if address in ip_network(cidr)]
    if covering:
        expected = cidrs[str(max(covering, key=lambda network: network.prefixlen))]
    else:
        owner = base[max(start for start in starts if start <= client)]
        expected = "c" if owner == NO_LOCALITY else names[owner]
    assert found.names[found.locate(address)] == expected
    size = 1 << (32 - found.scope(address))
    low = client & ~(size - 1)
    for edge in (low, low + size - 1):
        assert found.names[found.locate(IPv4Address(edge))] == expected
