# SPDX-License-Identifier: Apache-2.0
"""A service's map, and the answer that one client gets."""

from ipaddress import ip_address

from gtm.control.views.client_answer import client_answer
from gtm.control.views.service_map import service_map
from gtm.dns.answer_table.service_inputs import service_dns
from gtm.dns.geo.client_map import geography_of_place
from gtm.dns.geo.record_layouts import GeoIpCodes
from gtm.dns.table import compile_table
from gtm.dns.zone import parse_zone
from gtm.model.document import ClientMap
from gtm.model.override import Action, Override
from gtm.routing.compute import compute_plan
from gtm.store import keys
from gtm.store.fold import restore_world
from tests.support import targets
from tests.support.targets import FRA1, NYC, WEB

CLIENT_MAP = ClientMap.model_validate({"metadata": {"name": "default"}, "spec": {"maxmind": "/geo.mmdb"}})
GERMANY = GeoIpCodes("EU", "DE")
ZONE = "@ 60 SOA ns.test. hostmaster.test. 1 60 60 60 60\n@ 60 NS ns.test.\n"
SITES = [{"cluster": "eu-central-1", "address": FRA1}, {"cluster": "us-east-1", "address": NYC}]


def regions(sites=SITES, **spec):
    world = targets.fleet(
        targets.service({"strategy": "nearest", "order": []}, targets=sites, **spec), CLIENT_MAP
    )
    return targets.voted(world, targets.results())


def served_table(world, place=None, origin="shop.test"):
    """Return the table of a DNS node whose GeoIP table puts everyone in `place`, or is not loaded."""
    return compile_table(
        [parse_zone(ZONE, origin)],
        compute_plan(world)[0],
        CLIENT_MAP.spec,
        services=service_dns(world.global_services().values()),
        geography=geography_of_place(CLIENT_MAP.spec, place) if place else None,
    )


def answer(world, place, table):
    return client_answer(world, compute_plan(world)[0], WEB, ip_address("203.0.113.9"), place, table)


def sites_of(world):
    plan = compute_plan(world)[0]
    return {site.cluster: site for site in service_map(world, plan, WEB).sites}


def test_a_client_is_unlocated_until_dns_has_loaded_the_geoip_file():
    world = regions()
    loading = answer(world, GERMANY, served_table(world))
    assert (loading.source, loading.answers[0].records) == ("clients:unlocated", [FRA1, NYC])
    assert loading.answers[0].varies
    assert "which would put it in western-europe" in loading.rule
    loaded = answer(world, GERMANY, served_table(world, GERMANY))
    assert (loaded.source, loaded.answers[0].records) == ("clients:western-europe", [FRA1])
    assert (loaded.is_served, loaded.notes) == (True, [])


def test_the_last_table_locates_a_client_while_the_file_is_unreadable():
    world = regions()
    found = answer(world, None, served_table(world, GERMANY))
    assert (found.source, found.answers[0].records) == ("clients:western-europe", [FRA1])
    assert "the last table" in found.rule


def test_the_answer_follows_a_table_that_lags_behind_the_plan():
    world = regions()
    failed = targets.voted(world, targets.results(FRA1))
    assert answer(failed, GERMANY, served_table(world, GERMANY)).answers[0].records == [FRA1]
    assert answer(failed, GERMANY, served_table(failed, GERMANY)).answers[0].records == [NYC]


def test_a_process_that_does_not_serve_the_host_gives_the_planned_answer():
    world = regions()
    for table in (None, served_table(world, GERMANY, origin="other.test")):
        found = answer(world, GERMANY, table)
        assert (found.is_served, found.host, found.answers[0].records) == (False, "web.shop.test", [FRA1])
        assert "planned answer" in found.notes[0]


def test_a_host_that_another_name_server_publishes_is_located_by_the_file():
    world = regions()
    found = answer(world, GERMANY, served_table(world, origin="other.test"))
    assert (found.source, found.answers[0].records) == ("clients:western-europe", [FRA1])


def test_a_cname_target_is_shown_by_name():
    world = regions([{"cluster": "eu-central-1", "cname": targets.CDN, "check": False}])
    assert answer(world, GERMANY, served_table(world, GERMANY)).answers[0].records == [targets.CDN + "."]


def test_a_client_with_affinity_gets_one_address():
    world = regions(dns={"affinity": {}})
    [records, _] = answer(world, None, served_table(world)).answers
    assert (len(records.records), records.varies) == (1, False)


def test_a_site_outside_the_clouds_has_no_coordinates():
    sites = sites_of(regions([SITES[0], {"cluster": "basement", "address": NYC}]))
    assert sites["basement"].coordinates is None
    assert round(sites["eu-central-1"].coordinates.latitude) == 50


def test_a_drained_site_is_out_of_rotation_and_not_down():
    drain = Override(cluster="us-east-1", action=Action.DRAIN, owner="ann", reason="test", created_at=0.0)
    sites = sites_of(targets.later(restore_world(regions(), {keys.override("drain"): drain}), 600))
    assert [site.state for site in sites.values()] == ["in rotation", "out of rotation"]


def test_sites_are_down_while_the_service_fails_open():
    sites = sites_of(targets.voted(regions(), targets.results(FRA1, NYC)))
    assert [site.state for site in sites.values()] == ["down", "down"]
