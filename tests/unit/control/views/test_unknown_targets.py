# SPDX-License-Identifier: Apache-2.0
"""No view counts a target as healthy unless its health check has a current result."""

import pytest
from msgspec.structs import replace

from gtm.cli.watch import describe_endpoints
from gtm.control.views.address_checks import CheckTable
from gtm.control.views.cluster_health import with_health
from gtm.control.views.fleet import cluster_views
from gtm.control.views.service_map import service_map
from gtm.control.views.traffic import TrafficTable
from gtm.health.target_quorum import with_provisional_passes
from gtm.model.vote import CheckVotes
from gtm.routing.compute import compute_plan
from gtm.routing.explain import explain_service
from tests.support.targets import FRA1, FRA2, NYC, WEB, answers, fleet, results, service, silenced, voted

NAMED = [{"name": "app", "protocol": "HTTPS"}, {"name": "port", "protocol": "TCP", "port": 443}]


def running():
    return voted(fleet(), results())


def stopped(*addresses, sites="abc"):
    return voted(running(), replace(results(), errors=addresses), sites)


def named_check_stopped():
    checks = {each: {"app": CheckVotes(errors={each: "no secret"})} for each in (FRA1, FRA2)}
    world = fleet(service(healthCheck=None, healthChecks=NAMED))
    return voted(world, replace(results(passing=[NYC]), checks=checks))


def fra_row(world):
    plan = compute_plan(world)[0]
    rows = with_health(cluster_views(world, plan), world, plan, ())
    return next(row for row in rows if row.name == "fra")


@pytest.mark.parametrize(
    "state",
    [
        pytest.param(lambda: stopped(FRA1, FRA2), id="cannot run"),
        pytest.param(named_check_stopped, id="named check cannot run"),
        pytest.param(lambda: silenced(running(), "abc"), id="silent witnesses"),
        pytest.param(lambda: fleet(sites=()), id="no witness"),
        pytest.param(fleet, id="new service"),
        pytest.param(lambda: voted(fleet(), results(passing=[NYC])), id="new targets"),
        pytest.param(lambda: voted(fleet(), with_provisional_passes(results())), id="saved passes"),
    ],
)
def test_every_view_says_unknown_and_the_answers_stay(state):
    world, checks, traffic = state(), CheckTable(), TrafficTable()
    plan, row = compute_plan(world)[0], fra_row(world)
    assert answers(world) == answers(running())
    assert describe_endpoints(row) == "0/2 healthy, 2 unknown"
    assert (row.health.level, row.health.label) == ("warning", "unknown")
    checks.update(0.0, world, plan)
    assert {each.state for each in checks.rows() if each.cluster == "fra"} == {"unchecked"}
    traffic.update(0.0, world, plan)
    assert traffic.services()[0].health == "degraded"
    fra = next(site for site in service_map(world, plan, WEB).sites if site.cluster == "fra")
    assert (fra.state, fra.healthy) == ("in rotation", 0)


def test_the_summary_follows_the_votes_although_the_plan_stays():
    traffic, plan = TrafficTable(), compute_plan(running())[0]
    for world, expected in ((running(), 4), (stopped(FRA1), 3), (running(), 4)):
        traffic.update(0.0, world, plan)
        assert traffic.services()[0].healthy == expected


def test_one_witness_that_runs_the_check_is_enough():
    row = fra_row(stopped(FRA1, FRA2, sites="ab"))
    assert (describe_endpoints(row), row.health.label) == ("2/2 healthy", "healthy")
    assert describe_endpoints(fra_row(stopped(FRA1))) == "1/2 healthy, 1 unknown"


def test_a_target_that_has_no_check_is_not_unknown():
    targets = [{"cluster": "fra", "address": FRA1, "check": False}, {"cluster": "fra", "address": FRA2}]
    assert describe_endpoints(fra_row(fleet(service(targets=targets)))) == "1/2 healthy, 1 unknown"
    assert describe_endpoints(fra_row(fleet(service(healthCheck=None)))) == "2/2 healthy"


def test_a_target_whose_failure_has_no_quorum_is_not_healthy():
    held = fleet(service({"order": ["fra", "nyc"], "withoutQuorum": "hold"}), sites="a")
    world, traffic = voted(held, results(FRA1, FRA2), "a"), TrafficTable()
    plan, row = compute_plan(world)[0], fra_row(world)
    assert answers(world) == answers(running())
    assert (describe_endpoints(row), row.health.level) == ("0/2 healthy", "critical")
    traffic.update(0.0, world, plan)
    assert (traffic.services()[0].health, traffic.services()[0].affected) == ("degraded", ["fra"])
    assert next(site for site in service_map(world, plan, WEB).sites if site.cluster == "fra").healthy == 0
    assert report_of_fra(world) == "0 of 2 targets healthy, 2 failing without a quorum"


def report_of_fra(world):
    lines = explain_service(world, compute_plan(world)[0], WEB)
    return next(line.text for line in lines if (line.step, line.subject) == ("report", "fra"))


def test_explain_counts_as_the_views_do():
    assert report_of_fra(running()) == "2 of 2 targets healthy"
    assert report_of_fra(stopped(FRA1)) == "1 of 2 targets healthy, 1 unknown"
