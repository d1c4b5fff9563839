# SPDX-License-Identifier: Apache-2.0
"""Sites that fail only `tls.minValidity` still serve, so they are one warning and no outage."""

import pytest

from gtm.control.diagnostics.service_health import fail_open_problems
from gtm.incidents.compute import compute_incidents
from gtm.installer.incident_baseline import FleetIncidentStatus, PreUpgradeIncidents, new_incident_summaries
from gtm.model.ids import ServiceKey
from gtm.model.vote import TargetVotes
from gtm.routing.compute import compute_plan
from tests.support.targets import FRA1, NYC, TARGETS, fleet, service, voted
from tests.unit.routing.test_targets import DOWN, EXPIRING, UP, failing

NAMES = [f"app{number:02}" for number in range(12)]


def with_votes(votes, world=None, names=NAMES, routing=None):
    world = world or fleet(*(service(routing, name, targets=TARGETS[:3]) for name in names))
    for name in names:
        world = voted(world, votes, key=ServiceKey("shop", name))
    return world


def incidents(world):
    return compute_incidents(world, compute_plan(world)[0])


def severities(world):
    return {incident.id: incident.severity for incident in incidents(world)}


def test_one_certificate_of_many_names_is_one_warning():
    world = with_votes(failing(EXPIRING, EXPIRING, EXPIRING))
    (incident,) = incidents(world)
    assert (incident.kind, incident.severity) == ("min-validity-failing", "warning")
    assert (len(incident.services), incident.clusters) == (len(NAMES), ("fra", "nyc"))
    assert "goes to fra anyway" in incident.reaction
    assert [problem.message for problem in fail_open_problems(compute_plan(world)[0])] == [incident.summary]
    status = FleetIncidentStatus(incidents=(incident,))
    assert new_incident_summaries(status, PreUpgradeIncidents()) == []


@pytest.mark.parametrize(
    ("votes", "expected"),
    [
        (failing(DOWN, DOWN, EXPIRING), {"min-validity-failing/fleet", "cluster-out/fra"}),
        (failing(EXPIRING, EXPIRING, DOWN), {"min-validity-failing/fleet", "cluster-out/nyc"}),
        (failing(EXPIRING, EXPIRING, UP), {"cluster-out/fra"}),
        (failing(UP, UP, UP), set()),
    ],
)
def test_a_site_that_gets_no_traffic_because_of_its_failure_has_its_own_incident(votes, expected):
    world = with_votes(votes, with_votes(failing(EXPIRING, EXPIRING, EXPIRING)))
    assert severities(world) == dict.fromkeys(expected, "warning")


def test_a_name_that_is_really_down_stays_critical():
    world = with_votes(failing(EXPIRING, EXPIRING, EXPIRING))
    assert severities(with_votes(failing(DOWN, DOWN, DOWN), world, NAMES[:1])) == {
        "service-down/shop/app00": "critical",
        "min-validity-failing/fleet": "warning",
    }


def test_a_name_without_an_answer_stays_critical():
    world = with_votes(failing(EXPIRING, EXPIRING, EXPIRING), names=["web"], routing={"allDown": "noData"})
    assert severities(world) == {"service-down/shop/web": "critical"}


def test_a_dead_address_in_the_answers_stays_critical():
    ipv6 = "2001:db8::1"
    world = fleet(service(targets=[TARGETS[0], {"cluster": "fra", "address": ipv6}, TARGETS[2]]))
    votes = TargetVotes(targets={FRA1: {FRA1: EXPIRING}, ipv6: {ipv6: DOWN}, NYC: {NYC: DOWN}})
    assert severities(voted(world, votes)) == {"service-down/shop/web": "critical"}
