# SPDX-License-Identifier: Apache-2.0
"""Clients get the site in their own city, from the GeoIP file to the DNS response."""

import math
import random
from ipaddress import ip_address

import dns.message
import pytest

from gtm.dns.answer import answer
from gtm.dns.geo.client_map import compile_client_map, places_of
from gtm.dns.geo.location_table import LocationRules, LocationTable, ReadRequest
from gtm.dns.geo.maxmind import read_geography
from gtm.dns.table import compile_table
from gtm.dns.zone import parse_zone
from gtm.model.document import ClientMap, RegionTable
from gtm.model.geography.cloud_regions import REGIONS_BY_PROVIDER
from gtm.model.locality import Coordinates, great_circle_km
from gtm.model.persistent_map import Map
from gtm.model.report import ClusterProfile
from gtm.routing.compute import compute_plan
from tests.support.regions import CLOUD_REGIONS, NEARBY_REGIONS, regional_world, write_city_file
from tests.support.targets import cluster, results, voted

DUBLIN, LONDON, PARIS, LYON = (53.35, -6.26), (51.51, -0.13), (48.86, 2.35), (45.76, 4.84)
IRELAND, BRITAIN, FRANCE, GERMANY = NEARBY_REGIONS
ZONE = parse_zone("@ 60 SOA ns.test. hostmaster.test. 1 60 60 60 60\n@ 60 NS ns.test.\n", "shop.test")
QUERY = dns.message.make_query("web.shop.test", "A").to_wire()


def sites_of_clients(directory, sites, positions, *documents, down=None, routing=None):
    """Return the site that DNS gives to a client at each position."""
    world = regional_world(sites, *documents, routing=routing)
    site_by_address = {f"192.0.2.{number}": site for number, site in enumerate(sites, 1)}
    if down:
        world = voted(world, results(passing=site_by_address))
        world = voted(world, results(f"192.0.2.{sites.index(down) + 1}", passing=site_by_address))
    spec = world.client_map().spec
    geography = read_geography(write_city_file(directory, positions), places_of(spec))
    table = compile_table([ZONE], compute_plan(world)[0], spec, geography=geography)
    clients = [ip_address("20.0.0.1") + 256 * index for index in range(len(positions))]
    answers = [dns.message.from_wire(answer(QUERY, client, table)).answer for client in clients]
    return [site_by_address[rrsets[0][0].address] if rrsets else None for rrsets in answers]


def moved(position, km, bearing):
    north = position[0] + km * math.cos(bearing) / 111.2
    east = position[1] + km * math.sin(bearing) / 111.2 / math.cos(math.radians(north))
    return north, (east + 180) % 360 - 180


def site_at(name, position):
    return cluster(name, name, coordinates={"latitude": position[0], "longitude": position[1]})


def region_table(**pair):
    return RegionTable.model_validate({"metadata": {"name": "default"}, "spec": {"pairs": [pair]}})


@pytest.mark.parametrize(
    ("sites", "position", "site"),
    [
        (NEARBY_REGIONS, DUBLIN, IRELAND),
        (NEARBY_REGIONS, PARIS, FRANCE),
        (NEARBY_REGIONS, LYON, FRANCE),
        (("ca-central-1", "us-east-1", "us-west-2"), (45.5, -73.57), "ca-central-1"),
        (("ap-south-1", "ap-south-2"), (19.08, 72.88), "ap-south-1"),
        (("uksouth", "ukwest"), LONDON, "uksouth"),
        (("sa-east-1", "sa-west-1"), (-33.45, -70.67), "sa-west-1"),
        (("me-south-1", "me-west-1"), (24.71, 46.68), "me-west-1"),
    ],
)
def test_a_client_gets_the_site_in_its_city(tmp_path, sites, position, site):
    assert sites_of_clients(tmp_path, sites, [position]) == [site]


@pytest.mark.parametrize("seed", range(30))
def test_clients_within_100_km_of_any_site_get_it_and_then_its_nearest_neighbor(tmp_path, seed):
    chance = random.Random(seed)
    home = chance.choice([*REGIONS_BY_PROVIDER["Azure"].values(), (-17.0, 179.9), (68.0, 20.0)])
    home = moved(home, chance.uniform(0, 800), chance.uniform(0, math.tau))
    others = {f"s{km}": moved(home, km, chance.uniform(0, math.tau)) for km in (262, 330, 600)}
    clusters = [site_at(name, position) for name, position in {"z": home, **others}.items()]
    clients = [moved(home, km, step * math.tau / 16) for km in (0, 50, 100) for step in range(16)]
    sites = ("z", *others)
    assert set(sites_of_clients(tmp_path, sites, clients, *clusters)) == {"z"}
    neighbor = min(others, key=lambda name: great_circle_km(Coordinates(*home), Coordinates(*others[name])))
    assert set(sites_of_clients(tmp_path, sites, clients, *clusters, down="z")) == {neighbor}


def test_london_fails_over_to_paris_although_its_area_is_nearer_to_dublin(tmp_path):
    assert sites_of_clients(tmp_path, NEARBY_REGIONS, [LONDON], down=BRITAIN) == [FRANCE]


def test_sites_that_rank_as_their_areas_do_add_no_locality():
    assert not regional_world(CLOUD_REGIONS).client_map().spec.sub_areas


def test_a_residency_rule_holds_in_the_sub_areas_of_its_area_and_of_unnamed_areas(tmp_path):
    clusters = [cluster(name, name) for name in NEARBY_REGIONS]
    routing = {"policy": {"residency": {"western-europe": [GERMANY]}}}
    found = sites_of_clients(tmp_path, NEARBY_REGIONS, [PARIS, DUBLIN], *clusters, routing=routing)
    assert found == [GERMANY, GERMANY]


@pytest.mark.parametrize(
    ("source", "destination", "round_trip", "site"),
    [
        ("british-isles", GERMANY, "1ms", GERMANY),
        (GERMANY, "british-isles", "1ms", GERMANY),
        ("british-isles", IRELAND, "90ms", BRITAIN),
        ("british-isles", GERMANY, "90ms", IRELAND),
    ],
)
def test_a_region_table_ranks_the_sites_for_the_whole_area(tmp_path, source, destination, round_trip, site):
    table = region_table(source=source, destination=destination, roundTrip=round_trip)
    assert sites_of_clients(tmp_path, NEARBY_REGIONS, [DUBLIN], table) == [site]


@pytest.mark.parametrize(
    ("locality", "site"),
    [
        ({"name": "ireland", "locality": {"region": GERMANY}, "countries": ["IE"]}, GERMANY),
        ({"name": "british-isles", "locality": {"region": GERMANY}}, GERMANY),
        ({"name": "british-isles", "locality": {"region": "british-isles"}}, IRELAND),
        ({"name": "british-isles-near-eu-west-1", "locality": {"region": GERMANY}}, IRELAND),
    ],
)
def test_a_listed_locality_keeps_its_clients_and_gains_none(tmp_path, locality, site):
    spec = {"maxmind": "/city.mmdb", "localities": [locality]}
    client_map = ClientMap.model_validate({"metadata": {"name": "default"}, "spec": spec})
    assert sites_of_clients(tmp_path, NEARBY_REGIONS, [DUBLIN], client_map) == [site]


def test_sites_with_the_longest_names_get_their_own_clients(tmp_path):
    sites = ("a" * 62 + "1", "a" * 62 + "2")
    assert sites_of_clients(
        tmp_path, sites, [DUBLIN, LONDON], *map(site_at, sites, (DUBLIN, LONDON), strict=False)
    ) == [*sites]


def test_the_clients_of_a_removed_site_stay_in_their_area_until_the_file_is_read_again(tmp_path):
    rules = LocationRules.of(regional_world(NEARBY_REGIONS).client_map().spec)
    geography = read_geography(write_city_file(tmp_path, [DUBLIN]), rules.places, rules.fallback_index)
    saved = LocationTable.of(ReadRequest("", (), rules, ""), geography).geography()
    localities = compile_client_map(regional_world(NEARBY_REGIONS[1:]).client_map().spec, saved)
    assert localities.names[localities.locate(ip_address("20.0.0.1"))] == "british-isles"


@pytest.mark.parametrize(("position", "has_sub_area"), [(DUBLIN, True), ((math.inf, math.nan), False)])
def test_a_position_that_an_agent_reports_counts_if_it_is_valid(position, has_sub_area):
    world = regional_world((BRITAIN, FRANCE), cluster("dub"))
    before = world.client_map()
    assert world.evolve(profiles=Map(dub=ClusterProfile())).client_map() is before
    after = world.evolve(profiles=Map(dub=ClusterProfile(coordinates=Coordinates(*position)))).client_map()
    assert any(part.name == "british-isles-near-dub" for part in after.spec.sub_areas) == has_sub_area
