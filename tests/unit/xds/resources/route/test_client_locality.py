# SPDX-License-Identifier: Apache-2.0
"""Client localities at the public side: whose address is whose, by prefixes that never overlap."""

from ipaddress import IPv4Address, IPv4Network, IPv6Address, ip_address, ip_network
from pathlib import Path
from typing import Any

from envoy.config.listener.v3 import listener_pb2
from envoy.config.route.v3 import route_pb2
from envoy.extensions.filters.http.ip_tagging.v3 import ip_tagging_pb2
from envoy.extensions.filters.network.http_connection_manager.v3 import http_connection_manager_pb2
from hypothesis import given
from hypothesis import strategies as st

from gtm.dns.geo.client_map import compile_client_map
from gtm.dns.geo.maxmind import GeographyCache
from gtm.manager.outputs.xds import ClientMapCache
from gtm.model.document import ClientMap
from gtm.xds.resource import LISTENER, ROUTE, XdsSnapshot
from gtm.xds.resources.route.client_locality import (
    MAX_TAGGED_PREFIXES,
    TaggedClientLocalities,
    read_client_localities,
)
from gtm.xds.snapshot import build_snapshot, prepare_translation
from gtm.xds.validation import check_snapshot
from tests.support.gateway_world import Fleet
from tests.support.mmdb import write_mmdb


def client_map(cidrs: dict[str, list[str]], **spec: Any) -> ClientMap:
    localities = [
        {"name": name, "locality": {"region": name}, "cidrs": found} for name, found in cidrs.items()
    ]
    return ClientMap.model_validate(
        {"metadata": {"name": "m"}, "spec": {"localities": localities, "default": "rest", **spec}}
    )


def owner(clients: TaggedClientLocalities, address: IPv4Address | IPv6Address) -> str:
    """As Envoy finds it: the one tag of an address, else the last locality."""
    found = [name for name, networks in clients.ip_tags if any(address in each for each in networks)]
    assert len(found) <= 1, "Envoy would write both tags"
    return found[0] if found else clients.locality_names[-1]


SPACE = 1 << 8
networks = st.tuples(st.integers(0, 8), st.integers(0, SPACE - 1)).map(
    lambda each: IPv4Network((0x0A000000 | (each[1] >> each[0] << each[0]), 32 - each[0]))
)


@given(st.dictionaries(networks, st.sampled_from(["a", "b", "rest"]), max_size=12))
def test_gateways_and_dns_agree_on_every_address(owned: dict[IPv4Network, str]) -> None:
    cidrs: dict[str, list[str]] = {"a": [], "b": [], "rest": []}
    for network, name in owned.items():
        cidrs[name].append(str(network))
    document = client_map(cidrs)
    clients, dns = read_client_localities(document), compile_client_map(document.spec)
    for low in range(SPACE):
        address = IPv4Address(0x0A000000 | low)
        assert owner(clients, address) == dns.names[dns.locate(address)]


def test_ipv6_prefixes_and_the_whole_space() -> None:
    clients = read_client_localities(
        client_map({"a": ["::/0", "10.0.0.0/8"], "b": ["2001:db8::/32"], "rest": []})
    )
    assert owner(clients, IPv6Address("2001:db8::1")) == "b"
    assert owner(clients, IPv6Address("2001:db7::1")) == "a"
    assert owner(clients, IPv4Address("10.255.255.255")) == "a"
    assert owner(clients, IPv4Address("11.0.0.0")) == "rest"


def test_without_a_map_there_is_one_locality_and_an_unread_file_tells_none() -> None:
    assert read_client_localities(None) == TaggedClientLocalities(locality_names=("default",))
    by_file = read_client_localities(client_map({"a": ["10.0.0.0/8"], "rest": []}, maxmind="/x.mmdb"))
    assert (by_file.locality_names, by_file.ip_tags) == ((), ())
    assert "count as demand of the cluster that receives them" in by_file.disabled_reason


def test_where_prefixes_are_too_many_borders_are_rounded_and_most_clients_stay_where_they_are() -> None:
    """Every other address of a /15, and two blocks whose borders are coarse enough to stand as they are."""
    many = [str(ip_network((0x0A000000 + 2 * number, 32))) for number in range(MAX_TAGGED_PREFIXES + 1)]
    clients = read_client_localities(
        client_map({"a": [*many, "11.0.0.0/12"], "b": ["11.16.0.0/12"], "rest": []})
    )
    assert clients.locality_names == ("a", "b", "rest")
    assert 0 < sum(len(found) for _, found in clients.ip_tags) <= MAX_TAGGED_PREFIXES
    scattered = [each for each in dict(clients.ip_tags)["a"] if str(each).startswith("10.")]
    assert abs(sum(each.num_addresses for each in scattered) - len(many)) < 512, "its part stays what it was"
    assert owner(clients, IPv4Address("11.0.0.0")) == "a"
    assert owner(clients, IPv4Address("11.15.255.255")) == "a"
    assert owner(clients, IPv4Address("11.16.0.0")) == "b"
    assert owner(clients, IPv4Address("11.32.0.0")) == "rest"


def test_gateways_know_places_of_a_maxmind_file_as_dns_does(tmp_path: Path) -> None:
    places = ClientMapCache(GeographyCache())
    path = tmp_path / "places.mmdb"
    write_mmdb(
        path,
        {"10.0.0.0/9": {"country": {"iso_code": "DE"}}, "2001:db8::/33": {"country": {"iso_code": "FR"}}},
    )
    cidrs: dict[str, list[str]] = {"a": [], "b": ["10.1.0.0/16"], "rest": []}
    document = client_map(cidrs, maxmind=str(path))
    found = document.spec.localities[0].model_copy(update={"countries": ("DE", "FR")})
    spec = document.spec.model_copy(update={"localities": (found, *document.spec.localities[1:])})
    document = document.model_copy(update={"spec": spec})
    territory = places.read(document.spec)
    clients = read_client_localities(document, territory)
    dns = compile_client_map(document.spec, GeographyCache().read(document.spec))
    for text in ("10.0.0.1", "10.1.0.1", "10.127.255.255", "10.128.0.0", "2001:db8::1", "2001:db8:8000::"):
        address = ip_address(text)
        assert owner(clients, address) == dns.names[dns.locate(address)]
    assert read_client_localities(document, places.read(document.spec), clients) is clients
    path.write_bytes(b"broken")
    assert places.read(document.spec) is territory, "what was read before stands"
    assert places.read(None) is None


def _filter(snapshot: XdsSnapshot) -> ip_tagging_pb2.IPTagging | None:
    listener = listener_pb2.Listener.FromString(snapshot.of(LISTENER)["public"].body)
    manager = http_connection_manager_pb2.HttpConnectionManager()
    assert listener.filter_chains[0].filters[0].typed_config.Unpack(manager)
    for each in manager.http_filters:
        tagging = ip_tagging_pb2.IPTagging()
        if each.typed_config.Unpack(tagging):
            return tagging
    return None


def _counted(snapshot: XdsSnapshot, side: str) -> list[str]:
    routes = route_pb2.RouteConfiguration.FromString(snapshot.of(ROUTE)[side].body)
    (host,) = (each for each in routes.virtual_hosts if each.name == "shop/web")
    return [each.name for each in host.virtual_clusters]


def test_only_the_public_side_counts_clients_apart(fleet: Fleet) -> None:
    world = fleet.world()
    plain = build_snapshot(world, fleet.plan(), "eu")
    assert _counted(plain, "public") == ["default|clients"]
    assert _counted(plain, "egress") == _counted(plain, "ingress") == []
    assert _filter(plain) is None
    document = client_map({"rest": [], "b": ["10.0.0.0/8"], "a": ["10.1.0.0/16"]})
    mapped = world.evolve(documents=world.documents.set(document.key, document))
    edition = prepare_translation(mapped, fleet.plan(), prepare_translation(world, fleet.plan()))
    snapshot = build_snapshot(mapped, fleet.plan(), "eu")
    assert check_snapshot(snapshot) == []
    assert _counted(snapshot, "public") == ["a|clients", "b|clients", "rest|clients"]
    tagging = _filter(snapshot)
    assert tagging is not None
    assert [tag.ip_tag_name for tag in tagging.ip_tags] == ["a", "b"]
    assert edition.catalog.client_localities.locality_names == ("a", "b", "rest")
    again = prepare_translation(mapped.evolve(bundles=mapped.bundles.set("x", "y")), fleet.plan(), edition)
    assert again.catalog.client_localities is edition.catalog.client_localities
