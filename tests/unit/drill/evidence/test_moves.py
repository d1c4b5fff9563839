# SPDX-License-Identifier: Apache-2.0
"""The moves that a drill expects, from the shares before and during its fault."""

import msgspec
import pytest
from msgspec.structs import replace

from gtm.drill.evidence.moves import (
    describe_move,
    faulted_sites,
    list_names,
    misses_moved_services,
    moves_by_plan,
    named_services,
    switches_over,
)
from gtm.drill.evidence.stored_moves import expected_moves
from gtm.drill.records import State
from gtm.model.impact import StaleAnswers
from tests.support.drill_samples import scenario, with_fault

STATE = State(id="drill-1", title="t", owner="ann", reason="r", began_at=1.0, wall_time_s=1.0)
SWITCHOVER = "switchover, service: shop/web, cluster: us, to: eu"


@pytest.mark.parametrize(
    ("before", "after", "expected"),
    [
        ({"us": 100}, {"eu": 100}, [({"us": 100}, {"us": 0}, ())]),
        ({"us": 100}, {}, []),
        ({"us": 50, "eu": 50}, {"us": 50, "ap": 50}, []),
        ({"us": 50, "eu": 30, "ap": 20}, {"eu": 80, "ap": 20}, [({"us": 50}, {"us": 0}, ("ap",))]),
        ({"us": 50, "eu": 30, "ap": 20}, {"eu": 90, "ap": 10}, [({"us": 50}, {"us": 0}, ("ap",))]),
    ],
)
def test_traffic_moves_if_a_faulted_site_loses_it_and_another_site_takes_it(before, after, expected):
    move = describe_move({"cluster:eu": before, "cluster:gone": before}, {"cluster:eu": after}, ["us"], [])
    assert [(shift.before, shift.after, shift.bystanders) for shift in move.requests] == expected


@pytest.mark.parametrize(("forwarding", "percent"), [([], 100), (["us"], 40)])
def test_a_clients_request_follows_the_gateway_only_at_a_site_that_forwards(forwarding, percent):
    before = {"clients:us": {"us": 100}, "cluster:us": {"us": 40, "eu": 60}}
    (shift,) = describe_move(before, {"clients:us": {"eu": 100}}, ["us"], forwarding).requests
    assert shift.before == {"us": percent}


def test_a_clients_request_follows_the_public_route_of_a_gateway_that_has_one():
    before = {"clients:us": {"us": 100}, "cluster:us": {"eu": 100}, "public:us": {"us": 100}}
    after = before | {"clients:us": {"eu": 100}, "public:us": {"eu": 100}}
    (shift,) = describe_move(before, after, ["us"], ["us"]).requests
    assert (shift.sources, shift.before) == (("clients:us",), {"us": 100})


@pytest.mark.parametrize(
    ("fault", "sites"), [("cut, cluster: us", {"us"}), ("cut, cluster: us, peer: eu", {"us", "eu"})]
)
def test_both_ends_of_a_cut_link_are_faulted(fault, sites):
    assert faulted_sites(scenario("", "web", fault=fault)) == sites


@pytest.mark.parametrize(
    ("fault", "expected"),
    [("drain, cluster: us", False), (SWITCHOVER, True), ("recovery, plan: shop/db", True)],
)
def test_a_switchover_or_recovery_fault_promotes_a_standby(fault, expected):
    assert switches_over(scenario("", "web", fault=fault)) is expected


def test_a_switchover_beside_another_fault_promotes_a_standby():
    assert switches_over(with_fault(scenario("", "web"), SWITCHOVER))


@pytest.mark.parametrize(("fault", "misses"), [("drain, cluster: us", True), (SWITCHOVER, False)])
def test_only_a_switchover_may_probe_none_of_the_services_that_it_moves(fault, misses):
    assert misses_moved_services(scenario("", "other", fault=fault), {}, ["shop/web"]) is misses


@pytest.mark.parametrize(
    ("second_fault", "expected"), [("withdraw, cluster: eu", True), ("kill, process: backend", False)]
)
def test_the_plan_alone_moves_the_traffic_only_if_every_fault_is_an_override(second_fault, expected):
    assert moves_by_plan(with_fault(scenario("", "web"), second_fault)) is expected


def test_a_scenario_names_the_services_of_its_faults_and_gtm_probes():
    spec = scenario("", "gtm:cart", fault="drain, cluster: us, service: shop/web")
    assert named_services(spec) == {"shop/web", "shop/cart"}


def test_the_service_of_a_load_fault_is_not_a_named_service():
    assert named_services(scenario("", fault="load, requestsPerSecond: 1, service: shop/web")) == set()


@pytest.mark.parametrize(("names", "end"), [("abcdefghij", "i, j"), ("abcdefghijk", "i, j and others")])
def test_a_message_lists_at_most_ten_names(names, end):
    assert list_names(names).endswith(end)


def inferred_moves(spec, shares, sampled=(), *, is_lab=False):
    """Return the moves for a forecast without details, as a 0.5.0 manager stores it."""
    return expected_moves(spec, replace(STATE, lab=is_lab), shares, sampled).moves


@pytest.mark.parametrize(
    ("fault", "sources"),
    [
        ("drain, cluster: us", {"clients:us", "cluster:eu", "cluster:us"}),
        ("drain, cluster: us, service: shop/web", {"clients:us", "cluster:eu", "cluster:us"}),
        ("drain, cluster: us, service: shop/other", set()),
        ("withdraw, cluster: us, side: public", {"clients:us"}),
        ("withdraw, cluster: us, side: ingress", {"cluster:eu"}),
        ("kill, process: gateway, cluster: us", set()),
    ],
)
def test_without_forecast_shares_only_the_sources_that_an_override_affects_move(fault, sources):
    shares = {f"shop/web from {source}": {"us": 100} for source in ("clients:us", "cluster:eu", "cluster:us")}
    moves = inferred_moves(scenario("", "web", fault=fault), shares)
    assert {source for move in moves.values() for source in move.sources} == sources
    assert all(move.ttl_s == 0 for move in moves.values())


@pytest.mark.parametrize(
    ("service", "probe", "sampled", "is_lab", "needs_evidence"),
    [
        ("shop/web", "web", ["shop/web"], False, True),
        ("shop/web", "web", ["shop/web"], True, False),
        ("shop/mine", "mine", ["shop/mine"], True, True),
        ("shop/web", "gtm:web", [], False, True),
        ("shop/web", "other", [], False, False),
    ],
)
def test_an_inferred_move_needs_evidence_if_the_scenario_names_or_probes_its_service(
    service, probe, sampled, is_lab, needs_evidence
):
    shares = {f"{service} from clients:us": {"us": 50, "eu": 50}}
    move = inferred_moves(scenario("", probe), shares, sampled, is_lab=is_lab)[service]
    assert move.needs_evidence is needs_evidence
    assert move.requests[0].bystanders == ()


def test_the_service_of_a_switchover_needs_no_moved_requests():
    state = replace(STATE, forecast={"shares": {"shop/web from clients:us": {"eu": 100}}})
    spec = scenario("", "other", fault=SWITCHOVER)
    moves = expected_moves(spec, state, {"shop/web from clients:us": {"us": 100}}, ()).moves
    assert not moves["shop/web"].needs_evidence


def test_without_forecast_shares_a_site_that_takes_no_moved_traffic_is_a_bystander():
    shares = {
        "shop/web from clients:eu": {"eu": 50, "ap": 50},
        "shop/web from cluster:eu": {"eu": 50, "us": 50},
    }
    move = inferred_moves(scenario("", "web"), shares)["shop/web"]
    assert [shift.bystanders for shift in move.requests if "clients:eu" in shift.sources] == [("ap",)]


def test_a_change_of_dns_answers_alone_is_an_inferred_move():
    shares = {"shop/web from clients:us": {"us": 100}, "shop/web from cluster:us": {"eu": 100}}
    move = inferred_moves(scenario("", "web"), shares)["shop/web"]
    assert (move.requests, [shift.emptied for shift in move.answers]) == ((), [{"us"}])


def test_an_inferred_move_has_the_longest_ttl_of_the_forecast():
    stale = [StaleAnswers(after_s, percent=0.0) for after_s in (10.0, 60.0, 30.0)]
    state = replace(STATE, forecast={"stale": msgspec.to_builtins(stale)})
    moves = expected_moves(scenario("", "web"), state, {"shop/web from clients:us": {"us": 100}}, ()).moves
    assert moves["shop/web"].ttl_s == 60
