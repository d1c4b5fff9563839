# SPDX-License-Identifier: Apache-2.0
"""Incidents of targets on which gtm cannot act."""

import pytest

from gtm.incidents.compute import compute_incidents
from gtm.model.vote import TargetVotes
from gtm.routing.compute import compute_plan
from tests.support.targets import FRA1, FRA2, NYC, TARGETS, fleet, results, service, silenced, voted


def severities(world, kind):
    incidents = compute_incidents(world, compute_plan(world)[0])
    return [incident.severity for incident in incidents if incident.kind == kind]


@pytest.mark.parametrize("sites", ["a", "abc"])
@pytest.mark.parametrize(
    ("failing", "expected"), [((FRA1, FRA2), ["critical"]), ((NYC,), ["warning"]), ((), [])]
)
def test_a_failure_that_hold_ignores_is_an_incident(sites, failing, expected):
    world = silenced(fleet(service({"withoutQuorum": "hold"}), sites=sites), sites[1:])
    assert severities(voted(world, results(*failing), "a"), "failover-held") == expected


def test_an_outvoted_witness_is_no_incident():
    world = voted(fleet(service({"withoutQuorum": "hold"})), results())
    assert severities(voted(world, results(FRA1), "a"), "failover-held") == []


@pytest.mark.parametrize(("errors", "expected"), [((), []), (("lb.test",), ["critical"])])
def test_a_host_name_is_an_incident_once_its_lookup_fails(errors, expected):
    world = fleet(service(targets=[{"cluster": "fra", "address": "lb.test"}]))
    assert severities(voted(world, TargetVotes(errors=errors)), "target-unresolved") == expected


def test_a_service_that_is_down_names_the_failure_of_its_checks():
    checked = service({"order": ["fra", "nyc"]}, targets=TARGETS[:3])
    world = voted(fleet(checked), results(FRA1, FRA2, NYC, reason="connect refused"))
    (incident,) = (
        each for each in compute_incidents(world, compute_plan(world)[0]) if each.kind == "service-down"
    )
    assert incident.summary.endswith("no cluster is in rotation; its health checks fail (connect refused)")
