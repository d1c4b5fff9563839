# SPDX-License-Identifier: Apache-2.0
"""Incidents behind cloud load balancers, which only the default HTTP check of an ingress can see."""

from collections import Counter

import pytest

from gtm.incidents.clusters import cluster_incidents
from gtm.model.ids import ServiceKey
from gtm.routing.target_status import target_statuses
from gtm.store import keys
from tests.simulation.ingress_fleet import REFUSED, IngressFleet
from tests.support.fleet_records import cluster_document
from tests.support.ingress_records import host_of

ONE_NAMESPACE = ["shop/a", "shop/b", "shop/c", "shop/d"]
TWO_NAMESPACES = ["shop/a", "shop/b", "shop/c", "wiki/a"]
SHOP_A, WIKI_A = "a.shop.example.com", "a.wiki.example.com"
LATER = "2026-06-01T00:00:00Z"


@pytest.mark.parametrize("services", [ONE_NAMESPACE, TWO_NAMESPACES])
def test_a_dead_cluster_whose_load_balancer_responds_503_loses_every_host(services):
    fleet = IngressFleet(services)
    assert fleet.served_by("eu") == services
    assert not any("only a TCP check" in warning for warning in fleet.warnings())
    fleet.kill("eu")
    fleet.run(20)
    assert fleet.served_by("us") == services
    world = fleet.cycle.world
    (exclusion,) = fleet.cycle.plan.services[services[-1]].client_routes()[0].excluded
    assert str(exclusion.because) == "the ingress of eu fails its HTTP check at 10.0.0.1"
    inputs = fleet.cycle.plan_cache.fleet.service_inputs(ServiceKey.parse(services[-1]))
    assert any("example.com: HTTP 503" in str(status) for status in target_statuses(world, inputs))
    fleet.errors.clear()
    fleet.change(stopped=frozenset())
    fleet.run(90)
    assert fleet.served_by("eu") == services


@pytest.mark.parametrize(("namespaces", "shared"), [(1, True), (10, True), (10, False)])
def test_many_hosts_fail_over_nearly_as_fast_as_one(namespaces, shared):
    def failover_s(hosts):
        fleet = IngressFleet([f"team{each % namespaces}/app{each}" for each in range(hosts)], shared=shared)
        fleet.kill("eu")
        return next(second for second in range(1, 60) if fleet.run(1) or not fleet.served_by("eu"))

    assert failover_s(30) <= 1.5 * failover_s(1)


def test_the_incident_of_a_silent_agent_names_the_services_that_checks_have_moved():
    fleet = IngressFleet(["shop/a"])
    fleet.kill("eu")
    fleet.run(30)
    incidents = cluster_incidents(fleet.cycle.world, fleet.cycle.plan)
    (silent,) = (incident for incident in incidents if incident.id == "agent-silent/eu")
    assert silent.reaction.endswith("Failed health checks keep it out of rotation for shop/a.")
    assert "If eu is lost, `gtm override set eu force-down" in silent.next_step


def test_a_silent_agent_alone_moves_nothing():
    fleet = IngressFleet(ONE_NAMESPACE)
    fleet.change(stopped=frozenset({"eu"}))
    fleet.run(40)
    assert fleet.served_by("us") == []


@pytest.mark.parametrize(("backends", "moves"), [("ab", True), ("aa", False)])
def test_with_a_live_agent_an_address_leaves_only_if_two_applications_are_down(backends, moves):
    fleet = IngressFleet([])
    for name, backend in zip("ab", backends, strict=True):
        fleet.export(f"shop/{name}", backend=f"shop/{backend}")
    fleet.errors |= {(cluster, "new.shop.example.com"): REFUSED for cluster in ("eu", "us", "ap")}
    fleet.export("shop/new")
    fleet.run(20)
    fleet.errors["eu"] = "HTTP 502"
    fleet.run(30)
    assert fleet.served_by("us") == ["shop/a", "shop/b", *["shop/new"] * moves]


def test_a_namespace_that_breaks_its_many_hosts_moves_no_neighbour():
    fleet = IngressFleet(["shop/a"])
    for name in "abcde":
        fleet.export(f"bad/{name}", since="2020-01-01T00:00:00Z")
    fleet.run(20)
    fleet.errors |= {("eu", f"{name}.bad.example.com"): "HTTP 503" for name in "abcde"}
    fleet.run(30)
    assert fleet.served_by("us") == [f"bad/{name}" for name in "abcde"]


def test_a_healthy_host_keeps_its_address_however_many_neighbours_are_down():
    broken = [f"team{number}/a" for number in range(24)]
    fleet = IngressFleet([*broken, "z/a"])
    fleet.run(30)
    fleet.errors |= {("eu", host_of(ServiceKey.parse(name))): "HTTP 503" for name in broken}
    for _ in range(80):
        fleet.run(1)
        assert "z/a" in fleet.served_by("eu")
    assert fleet.served_by("us") == broken


@pytest.mark.parametrize(("replaced", "dies_after_s"), [("a", 0), ("ab", 0), ("abc", 15)])
def test_a_dead_cluster_is_removed_after_its_checked_hosts_were_replaced(replaced, dies_after_s):
    fleet = IngressFleet([f"{name}/a" for name in "abcdef"])
    for name in replaced:
        fleet.export(f"{name}/a", ready=False)
    fleet.run(dies_after_s)
    fleet.kill("eu")
    fleet.run(20)
    assert {"d/a", "e/a", "f/a"} <= set(fleet.served_by("us")) - set(fleet.served_by("eu"))


@pytest.mark.parametrize(("failure", "moved"), [(REFUSED, []), ("HTTP 503", ["aa/a", "bb/a", "cc/a"])])
def test_a_host_that_never_responded_leaves_only_by_a_gateway_error_and_prevents_no_failover(failure, moved):
    fleet = IngressFleet(["shop/a", "wiki/a"])
    for name in ("aa", "bb", "cc"):
        fleet.errors["eu", f"a.{name}.example.com"] = failure
        fleet.export(f"{name}/a", since=LATER)
    fleet.run(40)
    assert fleet.served_by("us") == moved
    fleet.errors["eu"] = "HTTP 503"
    fleet.run(20)
    assert fleet.served_by("eu") == []


def test_a_host_is_still_known_to_have_passed_after_all_its_pods_were_replaced():
    fleet = IngressFleet(["shop/a"])
    fleet.export("shop/a", ready=False)
    fleet.run(20)
    fleet.errors["eu"] = "HTTP 503"
    fleet.export("shop/a")
    fleet.run(20)
    assert fleet.served_by("eu") == []


def test_a_dead_address_stays_out_when_the_checked_hosts_lose_their_pods():
    fleet = IngressFleet(["a/a", "b/a", "c/a", "d/a"])
    fleet.errors["eu"] = "HTTP 503"
    fleet.run(20)
    for name in ("a/a", "b/a", "c/a"):
        fleet.export(name, ready=False)
    fleet.run(60)
    assert "d/a" not in fleet.served_by("eu")
    fleet.errors.clear()
    fleet.run(60)
    assert "d/a" in fleet.served_by("eu")


@pytest.mark.parametrize("down_for_s", [0, 30], ids=["before-detection", "after-detection"])
def test_witnesses_that_restart_during_the_outage_still_remove_the_cluster(down_for_s):
    fleet = IngressFleet(ONE_NAMESPACE)
    fleet.kill("eu")
    fleet.run(down_for_s)
    fleet.processes.clear()
    for second in range(30):
        fleet.run(1)
        assert fleet.served_by("eu") == [] or (not down_for_s and second < 25)


@pytest.mark.parametrize("all_down", ["failOpen", "noData"])
def test_a_host_that_fails_in_every_cluster_keeps_an_answer(all_down):
    fleet = IngressFleet(["shop/a"], allDown=all_down)
    fleet.errors = dict.fromkeys(["eu", "us", "ap"], "HTTP 503")
    for _ in range(40):
        fleet.run(1)
        assert fleet.cycle.plan.services["shop/a"].client_routes()[0].weights


def test_a_host_that_fails_in_every_cluster_does_not_affect_the_other_host_of_its_ingress():
    fleet = IngressFleet([])
    fleet.export("shop/a", SHOP_A, "admin.example.com")
    fleet.run(20)
    fleet.errors = {(cluster, "admin.example.com"): "HTTP 503" for cluster in ("eu", "us", "ap")}
    fleet.run(90)
    assert (fleet.served_by("eu"), fleet.served_by("us")) == (["shop/a"], [])
    fleet.errors["eu"] = "HTTP 503"
    fleet.run(20)
    assert (fleet.served_by("eu"), fleet.served_by("us")) == ([], ["shop/a"])


@pytest.mark.parametrize(
    ("before", "after", "moves"),
    [
        ({80: "connect refused"}, {443: "connect refused"}, True),
        ({80: "HTTP 301"}, {443: "HTTP 503"}, True),
        ({443: "connect refused"}, {80: "HTTP 503"}, True),
        ({}, {443: "connect refused"}, False),
    ],
    ids=["only-443-listens", "80-redirects", "only-80-listens", "unused-443-closes"],
)
def test_an_ingress_without_tls_is_checked_on_both_ports(before, after, moves):
    fleet = IngressFleet(["shop/a"], port=80, errors={("eu", port): error for port, error in before.items()})
    assert (fleet.served_by("eu"), fleet.warnings()) == (["shop/a"], [])
    fleet.errors |= {("eu", port): error for port, error in after.items()}
    fleet.run(20)
    assert fleet.served_by("us") == ["shop/a"] * moves


@pytest.mark.parametrize("etcd_up", [True, False])
def test_with_two_clusters_the_surviving_dns_node_fails_over_by_its_own_checks(etcd_up):
    fleet = IngressFleet(ONE_NAMESPACE, ("eu", "us"), withoutQuorum="localChecks")
    fleet.kill("eu")
    fleet.change(etcd_up=etcd_up)
    fleet.run(25)
    assert fleet.served_by("eu") == ONE_NAMESPACE
    assert fleet.served_by("us", node="dns-us") == ONE_NAMESPACE


def test_until_http_has_passed_whatif_and_doctor_say_that_a_503_goes_unnoticed():
    fleet = IngressFleet(ONE_NAMESPACE, errors={"eu": "timeout after 10s"})
    fleet.run(20)
    assert fleet.served_by("eu") == ONE_NAMESPACE
    assert "shop/a and 3 more: the ingress of eu has only a TCP check" in fleet.warnings()[0]
    assert len(fleet.warnings()) == 2


def test_ingress_check_tcp_stops_the_requests_and_ends_their_failures():
    fleet = IngressFleet(["shop/a"])
    fleet.errors["eu"] = "HTTP 503"
    fleet.run(20)
    document = cluster_document("eu", "eu")
    spec = document.spec.model_copy(update={"ingress_check": "TCP"})
    fleet.store.put(keys.document(document.key), document.model_copy(update={"spec": spec}))
    fleet.requests.clear()
    fleet.run(90)
    assert fleet.served_by("eu") == ["shop/a"]
    assert {address for address, _ in fleet.requests} == {"10.1.0.1", "10.2.0.1"}
    assert "its ingressCheck is TCP" in fleet.warnings()[0]


def test_an_address_gets_three_requests_every_five_seconds_and_each_host_has_its_turn():
    fleet = IngressFleet([f"team{number % 5}/app{number}" for number in range(30)])
    fleet.run(40)
    fleet.requests.clear()
    votes = fleet.store.world.target_votes
    fleet.run(50)
    assert len(set(fleet.requests)) == 3 * 30
    assert set(Counter(fleet.requests).values()) == {5}, "all witnesses but the cluster's own agent"
    assert fleet.store.world.target_votes is votes


@pytest.mark.parametrize("spec", [{}, {"healthCheck": {"protocol": "HTTPS"}}], ids=["default", "own-check"])
def test_ten_services_with_their_own_load_balancers_get_no_stray_request(spec):
    fleet = IngressFleet([], shared=False)
    for number in range(10):
        fleet.export(f"shop/app{number}", spec=spec)
    fleet.run(10)
    assert set(fleet.requests) == {
        (f"10.{cluster}.0.{number + 1}", f"app{number}.shop.example.com")
        for cluster in range(3)
        for number in range(10)
    }
