# SPDX-License-Identifier: Apache-2.0
"""Ingresses whose responses change, on purpose or by a fault, in virtual time."""

from collections import Counter

import pytest
from msgspec.structs import replace
from rich.console import Console

from gtm.api.decoding import decode
from gtm.api.handlers.fleet import WhatIf
from gtm.cli.render.forecasts import show_whole_forecast
from gtm.incidents.compute import compute_incidents
from gtm.model.outlook import Outlook
from gtm.model.report import ClusterProfile
from gtm.recovery.plans.readiness.evidence import ANY_OBSERVER
from gtm.routing.simulation.site_loss import assess_loss
from gtm.store import keys
from tests.simulation.ingress_fleet import CERTIFICATE_REQUIRED, REFUSED, IngressFleet, Response
from tests.support.ingress_records import balancer
from tests.support.whatif import whatif_json

THREE, CLUSTERS = ["shop/a", "shop/b", "shop/c"], ("eu", "us", "ap")
SHOP_A, ADMIN = "a.shop.example.com", "admin.example.com"
EXPIRED = Response(200, is_certificate_expired=True)


def set_addresses(fleet, count):
    addresses = tuple(f"10.0.0.{number + 1}" for number in range(count))
    gateway = replace(balancer(addresses[0]), addresses=addresses)
    fleet.store.put(keys.profile("eu"), ClusterProfile(gateways=(gateway,)))
    return addresses


def incidents(fleet):
    return {each.kind: each for each in compute_incidents(fleet.cycle.world, fleet.cycle.plan)}


def nothing_moves(fleet, seconds):
    return all(fleet.run(1) or fleet.served_by("eu") == fleet.services for _ in range(seconds))


def verdict(fleet):
    return assess_loss(fleet.cycle.plan_cache.fleet, fleet.cycle.plan, ["eu"])


def test_a_cluster_that_was_slow_before_it_died_leaves():
    fleet = IngressFleet(THREE)
    fleet.errors["eu"] = Response(200, delay_s=6)
    assert nothing_moves(fleet, 12)
    fleet.kill("eu")
    fleet.errors["eu"] = Response(504, delay_s=10)
    fleet.run(50)
    assert fleet.served_by("us") == THREE


def test_two_addresses_of_one_cluster_do_not_excuse_a_host():
    fleet = IngressFleet([], ("eu", "us"))
    fleet.export("shop/a", SHOP_A, ADMIN)
    set_addresses(fleet, 2)
    fleet.run(20)
    fleet.errors["eu", ADMIN] = "HTTP 503"
    fleet.run(25)
    assert fleet.served_by("us") == ["shop/a"]


@pytest.mark.parametrize(
    ("response", "reason"),
    [("HTTP 500", "HTTP 500"), ("HTTP 404", "HTTP 404"), (EXPIRED, "the certificate has expired")],
)
def test_a_cluster_with_ready_pods_leaves_and_its_incident_says_why(response, reason):
    fleet = IngressFleet(THREE)
    fleet.processes.clear()  # The best grade and the valid certificate come from the stored votes.
    fleet.errors["eu"] = response
    fleet.run(25)
    assert fleet.served_by("us") == THREE
    assert f"{SHOP_A}: {reason}" in incidents(fleet)["cluster-out"].summary
    fleet.errors.clear()
    fleet.run(90)
    assert fleet.served_by("eu") == THREE


def test_the_incident_of_a_host_that_left_one_of_two_addresses_names_the_status():
    fleet = IngressFleet(THREE[:1])
    broken, _ = set_addresses(fleet, 2)
    fleet.errors[broken] = "HTTP 500"
    assert nothing_moves(fleet, 30)
    assert f"fails at {broken} ({SHOP_A}: HTTP 500)" in incidents(fleet)["address-failing"].summary


def test_a_certificate_that_no_witness_saw_valid_moves_nothing():
    assert nothing_moves(IngressFleet(THREE, errors={"eu": EXPIRED}), 20)


def test_a_dead_cluster_leaves_although_its_load_balancer_redirects_to_a_sorry_page():
    fleet = IngressFleet([f"shop/app{number}" for number in range(20)])
    fleet.run(20)
    fleet.kill("eu")
    fleet.errors["eu"] = "HTTP 302"
    fleet.run(40)
    assert fleet.served_by("eu") == []


@pytest.mark.parametrize("status", [302, 401, 404])
def test_whatif_says_yes_for_hosts_that_never_give_2xx_and_they_leave(status):
    fleet = IngressFleet(THREE, errors=dict.fromkeys(CLUSTERS, Response(status)))
    assert verdict(fleet).is_plain_yes
    console = Console(width=80)
    with console.capture() as output:
        show_whole_forecast(
            decode(Outlook, whatif_json(fleet.cycle.world, WhatIf(without=["eu"]), {}, ANY_OBSERVER)),
            console,
            ["eu"],
        )
    assert "Would DNS leave eu? yes, if the load balancer stops responding or gives errors" in output.get()
    fleet.kill("eu")
    fleet.run(20)
    assert fleet.served_by("us") == THREE


@pytest.mark.parametrize("response", [CERTIFICATE_REQUIRED, "HTTP 403", "HTTP 429"])
@pytest.mark.parametrize("before", [{}, {"eu": "HTTP 302"}])
def test_whatif_and_doctor_name_the_hosts_whose_checks_the_load_balancer_rejects(before, response):
    fleet = IngressFleet(THREE[:1], errors=dict(before))
    fleet.errors["eu"] = response
    fleet.run(20)
    whatif, doctor = fleet.warnings()
    assert whatif == doctor
    assert whatif.startswith("shop/a: the ingress of eu has only a TCP check, because it rejects gtm's")


@pytest.mark.parametrize(("broken", "moved"), [(["eu"], THREE), (["eu", "us"], [])])
def test_with_two_clusters_a_404_moves_traffic_although_each_agent_sees_only_one(broken, moved):
    fleet = IngressFleet(THREE, ("eu", "us"))
    fleet.errors = dict.fromkeys(broken, "HTTP 404")
    fleet.run(25)
    assert (fleet.served_by("us"), bool(incidents(fleet))) == (moved, bool(moved))


def test_whatif_names_an_address_that_no_witness_can_check():
    fleet = IngressFleet(THREE, errors={"eu": "timeout after 10s"})
    assert (len(verdict(fleet).gaps), verdict(fleet).assumption) == (3, "")


@pytest.mark.parametrize("response", [CERTIFICATE_REQUIRED, "HTTP 302", "HTTP 403", "HTTP 429"])
def test_a_deliberate_change_in_one_cluster_at_a_time_moves_nothing(response):
    fleet = IngressFleet(THREE)
    for cluster in CLUSTERS:
        fleet.errors[cluster] = response
        assert nothing_moves(fleet, 20)
    assert not incidents(fleet)
    fleet.change(stopped=frozenset({"eu"}))
    assert nothing_moves(fleet, 30)


@pytest.mark.parametrize("status", [404, 500, 503])
def test_a_host_that_changes_everywhere_at_once_moves_nothing_and_an_error_opens_an_incident(status):
    fleet = IngressFleet(THREE)
    fleet.errors = {(cluster, SHOP_A): Response(status) for cluster in CLUSTERS}
    assert nothing_moves(fleet, 25)
    summary = f"shop/a: the HTTP check fails in every cluster for {SHOP_A} (HTTP {status})"
    assert [each.summary for each in incidents(fleet).values()] == [summary] * (status >= 500)
    fleet.errors.clear()
    assert nothing_moves(fleet, 20)
    assert not incidents(fleet)


def test_an_agent_that_sees_only_the_failing_clusters_opens_no_incident_for_every_cluster():
    fleet = IngressFleet(THREE[:1])
    fleet.errors = {"us": "HTTP 500", "ap": "HTTP 500"}
    assert nothing_moves(fleet, 25)
    assert "host-failing" not in incidents(fleet)


def test_a_new_path_starts_with_its_own_best_grade():
    fleet = IngressFleet(THREE[:1])
    fleet.export("shop/a", path="/v2")
    fleet.errors["eu"] = "HTTP 404"
    assert nothing_moves(fleet, 30)


def test_an_error_at_a_new_path_is_a_fall():
    fleet = IngressFleet(THREE[:1], errors=dict.fromkeys(CLUSTERS, Response(302)))
    fleet.export("shop/a", path="/v2")
    fleet.errors["eu"] = "HTTP 500"
    fleet.run(30)
    assert fleet.served_by("us") == THREE[:1]


def test_whatif_stops_saying_yes_at_the_first_rejected_request():
    fleet = IngressFleet(THREE)
    fleet.errors["eu", SHOP_A] = "HTTP 429"
    fleet.run(6)
    gaps = verdict(fleet).gaps
    assert [gap.service for gap in gaps] == THREE
    assert all("it rejects gtm's requests" in gap.reason for gap in gaps)
    fleet.errors.clear()
    assert nothing_moves(fleet, 6)
    assert verdict(fleet).is_plain_yes


def test_a_cluster_gets_no_more_requests_for_three_addresses_than_for_one_until_a_check_fails():
    def requests_in(seconds):
        fleet.requests.clear()
        fleet.run(seconds)
        return Counter(address for address, _ in fleet.requests if address in addresses)

    fleet = IngressFleet(THREE[:1])
    addresses = set_addresses(fleet, 3)
    fleet.run(15)
    assert requests_in(60) == dict.fromkeys(addresses, 5 * 12 // 3), "five witnesses share 60 a minute"
    fleet.errors[addresses[0]] = "HTTP 503"
    fleet.run(30)
    assert requests_in(15) == dict.fromkeys(addresses, 5 * 3)
    fleet.errors.clear()
    fleet.run(15)
    assert requests_in(15) == dict.fromkeys(addresses, 5)
    fleet.change(stopped=frozenset({"eu"}))
    fleet.run(25)
    assert requests_in(15) == dict.fromkeys(addresses, 5 * 3)


def test_a_cluster_with_three_addresses_leaves_as_fast_as_one_with_one():
    def failover_s(count):
        fleet = IngressFleet(THREE[:1])
        set_addresses(fleet, count)
        fleet.run(20)
        fleet.errors["eu"] = "HTTP 503"
        return next(second for second in range(1, 60) if fleet.run(1) or not fleet.served_by("eu"))

    assert failover_s(3) <= failover_s(1) + 1


@pytest.mark.parametrize("us_dies", [False, True])
def test_the_last_working_cluster_gets_the_clients_although_its_agent_sees_only_failures(us_dies):
    fleet = IngressFleet(THREE[:1])
    fleet.errors["eu"] = "HTTP 504"
    fleet.run(20)
    fleet.errors["us"] = "HTTP 504"
    if us_dies:
        fleet.kill("us")
    fleet.run(25)
    assert all(fleet.run(1) or fleet.served_by("ap") for _ in range(70))


@pytest.mark.parametrize(
    ("earlier_s", "restarts", "stays"), [(50, False, True), (50, True, True), (15, False, False)]
)
def test_without_etcd_only_a_new_redirect_counts_as_a_sorry_page(earlier_s, restarts, stays):
    fleet = IngressFleet(THREE[:1], withoutQuorum="localChecks")
    fleet.errors["eu"] = "HTTP 302"
    fleet.run(earlier_s)
    if restarts:
        fleet.processes.clear()
    fleet.change(etcd_up=False)
    fleet.run(20)
    assert fleet.served_by("eu", node="dns-us") == THREE[:1] * stays


def test_the_incident_follows_a_failure_that_changes():
    fleet = IngressFleet(THREE)
    for response in (REFUSED, "HTTP 404"):
        fleet.errors["eu"] = response
        fleet.run(25)
        assert f"{SHOP_A}: {response}" in incidents(fleet)["cluster-out"].summary


def stays_away(fleet, seconds):
    return all(fleet.run(1) or not fleet.served_by("eu") for _ in range(seconds))


def test_a_host_that_gives_404_does_not_return_when_the_other_cluster_responds_from_its_cache():
    fleet = IngressFleet(THREE[:1], ("eu", "us"))
    fleet.errors["eu"] = "HTTP 404"
    fleet.run(25)
    fleet.errors["us"] = Response(200, {"Age": "3"})
    assert stays_away(fleet, 90)


@pytest.mark.parametrize("response", ["HTTP 404", EXPIRED])
def test_a_host_that_is_down_returns_for_a_better_reply_and_not_for_a_new_path(response):
    fleet = IngressFleet(THREE[:1])
    fleet.errors["eu"] = response
    fleet.run(25)
    fleet.export("shop/a", path="/v2")
    fleet.run(5)
    fleet.processes.clear()
    assert stays_away(fleet, 90)
    fleet.errors["eu"] = "HTTP 302"
    fleet.run(90)
    fleet.errors["eu"] = "HTTP 404"
    assert nothing_moves(fleet, 25), "the new path has never given 2xx"


def test_a_host_that_gets_tls_does_not_leave_for_an_old_error_on_port_443():
    fleet = IngressFleet(THREE[:1], port=80, errors={("eu", 443): "HTTP 503"})
    fleet.errors.clear()
    fleet._port = 443
    fleet.export("shop/a")
    assert nothing_moves(fleet, 20)
