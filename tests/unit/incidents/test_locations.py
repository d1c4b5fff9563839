# SPDX-License-Identifier: Apache-2.0
"""Regions that are chosen by the alphabet, and where the clients of a failed site go."""

import re

import pytest
import yaml
from msgspec import UNSET

from gtm.control.views.decision_log import decisions_between
from gtm.control.views.fleet import service_views
from gtm.incidents.compute import compute_incidents
from gtm.incidents.control_plane import LocalProcessHealth
from gtm.installer.incident_baseline import FleetIncidentStatus, PreUpgradeIncidents, new_incident_summaries
from gtm.model.document import Cluster, RegionTable
from gtm.model.persistent_map import Map
from gtm.model.problem import Problem
from gtm.model.process_alert import AlertKind
from gtm.model.vote import WitnessHeartbeat
from gtm.routing.compute import compute_plan
from gtm.routing.explain import explain_service
from gtm.routing.explanation.distances import explained_plan
from tests.support.fleet_records import profile
from tests.support.regions import (
    CLOUD_REGIONS,
    PLACES,
    area_map,
    client_map,
    coordinates,
    regional_service,
    with_first_site_down,
)
from tests.support.targets import WEB, cluster, fleet

CLUSTERS = [cluster(name, name) for name in PLACES]
LOCATED = [cluster(name, name, coordinates=coordinates(name)) for name in PLACES]


def incidents(world, kind="location-missing"):
    return [found for found in compute_incidents(world, compute_plan(world)[0]) if found.kind == kind]


def test_sites_without_a_location_are_a_warning_that_stops_no_upgrade():
    (incident,) = incidents(fleet(regional_service(), client_map()))
    assert incident.severity == "warning"
    assert incident.summary == "shop/web: locations are missing, so the alphabet chooses the region"
    assert "clients in eu get ap rather than eu, us" in incident.effect
    status = FleetIncidentStatus(incidents=(incident,))
    assert new_incident_summaries(status, PreUpgradeIncidents()) == []


def test_the_lines_that_the_incident_shows_end_it():
    (incident,) = incidents(fleet(regional_service(), area_map()))
    _, resource = re.findall("`(.*?)`", incident.next_step)
    assert incident.next_step.endswith("and the same for eu, us.")
    added = [
        Cluster.model_validate(
            yaml.safe_load(
                resource.replace(": ap}", f": {name}}}")
                .replace("LATITUDE", str(latitude))
                .replace("LONGITUDE", str(longitude))
            )
        )
        for name, (latitude, longitude) in PLACES.items()
    ]
    assert incidents(fleet(regional_service(), area_map(), *added)) == []


def test_cloud_regions_need_only_one_setting():
    regions = client_map(CLOUD_REGIONS)
    (incident,) = incidents(fleet(regional_service(CLOUD_REGIONS), regions))
    assert "`locateSites: true`" in incident.next_step
    located = regions.model_copy(update={"spec": regions.spec.model_copy(update={"locate_sites": True})})
    assert incidents(fleet(regional_service(CLOUD_REGIONS), located)) == []


def test_a_choice_by_name_after_a_failure_is_reported_before_it():
    world = fleet(regional_service(), client_map(), *CLUSTERS)
    (incident,) = incidents(world)
    assert incident.effect.startswith("If ap fails, clients in ap get eu rather than us")
    assert "these Clusters: ap, eu, us" in incident.next_step
    assert "localities of the ClientMap: ap, eu, us" in incident.next_step
    assert [found.id for found in incidents(with_first_site_down(world))] == [incident.id]


@pytest.mark.parametrize(
    "documents",
    [
        [regional_service(("eu", "us")), client_map(("eu", "us")), *CLUSTERS[:2]],
        [regional_service(), client_map(has_coordinates=True), *LOCATED],
        [regional_service(CLOUD_REGIONS), area_map()],
        [regional_service(), client_map(("eu",)), *(cluster(name, "eu") for name in PLACES)],
        [regional_service(routing={"strategy": "spray"}), client_map()],
        [regional_service(routing={"singleActive": "manual"}), client_map()],
        [
            regional_service(routing={"policy": {"forbiddenClusters": ["ap"]}}),
            client_map(("eu", "us")),
            *CLUSTERS,
        ],
        [regional_service(hosts=[]), client_map()],
        [regional_service()],
    ],
    ids=[
        "two-sites",
        "located",
        "cloud",
        "one-region",
        "spray",
        "single-active",
        "policy",
        "no-hosts",
        "no-map",
    ],
)
def test_no_incident_where_the_alphabet_chooses_no_region(documents):
    assert incidents(fleet(*documents)) == []
    assert incidents(with_first_site_down(fleet(*documents))) == []


def test_two_sites_without_a_location_are_an_incident():
    assert incidents(fleet(regional_service(("eu", "us")), client_map(("eu", "us"))))


@pytest.mark.parametrize("sites", [("prod-eu", "us-east-1"), ("prod-eu", "us-east-1", "ap-southeast-1")])
@pytest.mark.parametrize("declared", [[], [cluster("prod-eu", "europe")]], ids=["undeclared", "declared"])
def test_one_site_without_a_location_is_reported_and_no_other_is_called_nearest(sites, declared):
    world = fleet(regional_service(sites), area_map(), *declared)
    (incident,) = incidents(world)
    assert incident.summary == "shop/web: locations are missing, so prod-eu ranks last"
    assert "prod-eu" in incident.next_step
    assert "us-east-1" not in incident.next_step
    lines = explain_service(world, compute_plan(world)[0], WEB)
    (share,) = [line for line in lines if (line.step, line.source) == ("share", "clients:western-europe")]
    assert share.text == "100 %: us-east-1 ranks first, but prod-eu has no known location and may be closer"
    assert [found.id for found in incidents(with_first_site_down(world))] == [incident.id]


def test_a_region_or_a_round_trip_time_locates_a_site():
    documents = regional_service(("prod-eu", "us-east-1")), area_map()
    pairs = [{"source": "*", "destination": "prod-eu", "roundTrip": "1s"}]
    table = RegionTable.model_validate({"metadata": {"name": "default"}, "spec": {"pairs": pairs}})
    assert incidents(fleet(*documents, table)) == []
    assert incidents(fleet(*documents, cluster("prod-eu", "europe-west3"))) == []


def test_an_unreadable_geoip_file_names_its_fix():
    alert = Problem("reworded", kind=AlertKind.GEOIP_FILE)
    world = fleet(regional_service(CLOUD_REGIONS), area_map())
    facts = LocalProcessHealth(process_name="local", errors=[alert])
    (incident,) = compute_incidents(world, compute_plan(world)[0], facts)
    assert incident.next_step.startswith("Put a city or country file in MMDB format at that path on local")


@pytest.mark.parametrize(
    ("alert", "kinds", "is_bad_file"),
    [
        ("reworded", ("geoip-file",), True),
        ("ClientMap: maxmind: a", ("other",), False),
        ("ClientMap: maxmind: a", ("of-a-later-release",), False),
        ("a task failed", UNSET, False),
    ],
)
def test_the_kind_in_a_heartbeat_chooses_the_geoip_fix(alert, kinds, is_bad_file):
    beat = WitnessHeartbeat(
        instance="a", sequence=1, roles=("dns",), task_alerts=(alert,), task_alert_kinds=kinds
    )
    world = fleet(regional_service(CLOUD_REGIONS), area_map()).evolve(heartbeats=Map({"ns1": beat}))
    (incident,) = incidents(world, "process-fault")
    assert ("MMDB" in incident.next_step) == is_bad_file


def test_an_agent_in_a_cluster_without_a_trust_domain_is_reported():
    site = cluster("eu-central-1", "eu-central-1", trustDomain=None)
    world = fleet(regional_service(CLOUD_REGIONS), area_map(), site)
    assert incidents(world, "resource-warning") == []
    joined = world.evolve(profiles=Map({"eu-central-1": profile("eu-central-1")}))
    (incident,) = incidents(joined, "resource-warning")
    assert "spec.trustDomain" in incident.next_step
    assert incident.clusters == ("eu-central-1",)


def test_a_dead_site_that_still_gets_traffic_is_not_said_to_get_none():
    routing = {"policy": {"residency": {"western-europe": ["eu-central-1"]}}}
    documents = regional_service(CLOUD_REGIONS, routing), area_map(), cluster("eu-central-1", "eu-central-1")
    (incident,) = incidents(with_first_site_down(fleet(*documents)), "cluster-out")
    assert incident.effect == "eu-central-1 still gets the traffic that no other cluster can take."


@pytest.mark.parametrize("is_located", [False, True])
def test_only_a_choice_by_distance_is_called_nearest(is_located):
    clusters = LOCATED if is_located else CLUSTERS
    before = fleet(regional_service(), client_map(has_coordinates=is_located), *clusters)
    world = with_first_site_down(before)
    plan = compute_plan(world)[0]
    rows = {row.source: row.because for row in service_views(explained_plan(world, plan))}
    lines = [line.text for line in explain_service(world, plan, WEB) if line.source == "clients:eu"]
    decisions = decisions_between((before, compute_plan(before)[0]), (world, plan))
    for text in (rows["clients:eu"], str(lines), str([decision.reason for decision in decisions])):
        assert ("us is the nearest" in text) == ("nearest" in text) == is_located
        assert ("ap comes first in the alphabet" in text) != is_located
    assert rows["clients:us"] == "us is the nearest cluster in rotation"


def test_the_incident_of_a_dead_site_names_only_its_own_clients():
    world = with_first_site_down(fleet(regional_service(), client_map(has_coordinates=True), *LOCATED))
    (incident,) = incidents(world, "cluster-out")
    assert incident.reaction == "For shop/web, the clients of eu go to us."


def test_the_incident_of_a_dead_site_groups_its_areas_by_destination():
    (incident,) = incidents(
        with_first_site_down(fleet(regional_service(CLOUD_REGIONS), area_map())), "cluster-out"
    )
    destinations = re.findall(r"to (\S+) \(from", incident.reaction)
    assert destinations == ["us-east-1", "ap-southeast-1"]
    assert "%" not in incident.reaction
    assert len(incident.reaction) < 300
