# SPDX-License-Identifier: Apache-2.0
"""Load balancers that answer by themselves, hang or change their addresses, in virtual time."""

import pytest
from msgspec.structs import replace

from gtm.control.views.fleet import cluster_views
from gtm.incidents.compute import compute_incidents
from gtm.installer.incident_baseline import FleetIncidentStatus, PreUpgradeIncidents, new_incident_summaries
from gtm.model.ids import ServiceKey
from gtm.model.reason import Reason
from gtm.model.report import ClusterProfile
from gtm.routing.compute import compute_plan
from gtm.store import keys
from tests.simulation.ingress_fleet import NO_RESPONSE, REFUSED, IngressFleet, Response
from tests.support.ingress_records import balancer, host_of

TWENTY = [f"shop/app{number}" for number in range(20)]
LOGIN_HOST = host_of(ServiceKey("shop", "app0"))
OLD, NEW = "10.0.0.1", "10.0.0.2"
REDIRECT, LATE_504 = Response(302), Response(504, delay_s=10)


def set_addresses(fleet, *addresses):
    """The name of eu's load balancer resolves to other addresses."""
    gateway = replace(balancer(OLD), addresses=addresses)
    fleet.store.put(keys.profile("eu"), ClusterProfile(gateways=(gateway,)))


def stays_away(fleet, seconds):
    return all(fleet.run(1) or not fleet.served_by("eu") for _ in range(seconds))


def incident(fleet, kind):
    (found,) = (each for each in compute_incidents(fleet.cycle.world, fleet.cycle.plan) if each.kind == kind)
    return found


@pytest.mark.parametrize("services", [TWENTY[:1], TWENTY], ids=["one", "twenty"])
def test_a_redirect_on_port_80_does_not_hide_a_late_504_on_port_443(services):
    fleet = IngressFleet(services, port=80, errors={("eu", 80): Response(301)})
    fleet.kill("eu")
    fleet.errors["eu"] = LATE_504
    fleet.run(55)
    assert fleet.served_by("us") == services


@pytest.mark.parametrize("failure", ["HTTP 503", LATE_504], ids=["503", "late-504"])
@pytest.mark.parametrize("own", [REDIRECT, Response(200, {"Age": "7"})], ids=["login", "cache"])
def test_a_host_that_the_load_balancer_answers_leaves_with_its_cluster_and_stays_away(own, failure):
    fleet = IngressFleet(TWENTY, errors={("eu", LOGIN_HOST): own})
    fleet.kill("eu")
    fleet.errors["eu"] = failure
    fleet.run(55)
    assert stays_away(fleet, 35)
    fleet.processes.clear()
    assert stays_away(fleet, 20)
    assert all(vote.targets[f"{OLD} (ingress)"][OLD].causes for vote in fleet.processes["us"].votes.values())


def test_a_dead_controller_moves_all_hosts_of_one_application_and_they_return_together():
    fleet = IngressFleet([])
    for name in TWENTY + [f"shop/more{number}" for number in range(20)]:
        fleet.export(name, backend="shop/web")
    fleet.run(75)
    fleet.errors["eu"] = "HTTP 502"
    fleet.run(18)
    assert fleet.served_by("us") == fleet.services
    fleet.errors.clear()
    fleet.run(12)
    assert all(vote.targets[f"{OLD} (ingress)"][OLD].healthy for vote in fleet.processes["us"].votes.values())


def test_a_failure_is_noticed_before_every_host_has_had_its_first_turn():
    fleet = IngressFleet([f"team{number}/app" for number in range(60)])
    fleet.errors["eu"] = REFUSED
    fleet.run(20)
    assert fleet.served_by("eu") == []


@pytest.mark.parametrize("addresses", [(OLD, NEW), (NEW,)], ids=["gained", "replaced"])
@pytest.mark.parametrize("services", [TWENTY[:1], TWENTY[:5]], ids=["one", "five"])
def test_a_broken_ingress_stays_away_when_it_gets_an_equally_broken_address(services, addresses):
    fleet = IngressFleet(services)
    fleet.errors["eu"] = "HTTP 503"
    fleet.run(30)
    set_addresses(fleet, *addresses)
    plan, _ = compute_plan(fleet.store.world)  # No witness has seen the new address yet.
    assert plan.services[services[0]].client_routes()[0].excluded[0].because.reason is Reason.NO_HEALTHY
    assert stays_away(fleet, 40)
    fleet.errors.clear()
    fleet.run(90)
    assert fleet.served_by("eu") == services


@pytest.mark.parametrize("restarts", [False, True], ids=["running", "restarted"])
def test_a_replacement_address_that_drops_packets_fails_over_and_its_incident_says_why(restarts):
    fleet = IngressFleet(TWENTY[:2], errors={NEW: NO_RESPONSE})
    set_addresses(fleet, NEW)
    if restarts:
        fleet.processes.clear()
    fleet.run(40)
    assert fleet.served_by("us") == TWENTY[:2]
    found = incident(fleet, "cluster-out")
    assert f"{NEW} has never responded to gtm's checks" in found.summary
    assert "a firewall drops only gtm's checks" in found.next_step


def test_an_added_address_that_drops_packets_leaves_alone_with_an_incident():
    fleet = IngressFleet(TWENTY[:1], errors={NEW: NO_RESPONSE})
    set_addresses(fleet, OLD, NEW)
    fleet.run(40)
    assert fleet.served_by("eu") == TWENTY[:1]
    assert f"{NEW} has never responded" in incident(fleet, "address-failing").summary


def test_the_incident_of_an_address_that_used_to_respond_blames_no_firewall():
    fleet = IngressFleet(TWENTY[:1])
    fleet.errors["eu"] = NO_RESPONSE
    fleet.run(40)
    assert "firewall" not in incident(fleet, "cluster-out").next_step


def test_two_failures_in_a_row_move_nothing():
    fleet = IngressFleet(TWENTY[:5])
    for _ in range(4):
        fleet.errors["eu"] = "HTTP 503"
        fleet.run(9)
        fleet.errors.clear()
        fleet.run(7)
        assert fleet.served_by("us") == []


def test_a_host_that_breaks_everywhere_never_moves_a_service_with_many_hosts():
    fleet = IngressFleet([])
    hosts = [f"h{number}.example.com" for number in range(12)]
    fleet.export("shop/a", *hosts)
    fleet.run(25)
    fleet.errors["eu"] = "HTTP 503"  # This puts the clusters' turns out of step.
    fleet.run(5)
    fleet.errors.clear()
    fleet.run(12)
    fleet.errors = {(cluster, hosts[5]): "HTTP 503" for cluster in ("eu", "us", "ap")}
    assert all(fleet.run(1) or fleet.served_by("eu") for _ in range(60))


def test_a_page_that_is_cached_only_sometimes_stops_causing_writes():
    fleet = IngressFleet(TWENTY[:1])
    for turn in range(16):
        if turn == 6:
            votes = fleet.store.world.target_votes
        fleet.errors["eu"] = Response(200, {"Age": "1"} if turn % 2 else {})
        fleet.run(5)
    assert fleet.store.world.target_votes is votes


@pytest.mark.parametrize(("heard", "leaves"), [((), True), (("eu",), False)])
def test_without_etcd_only_an_agent_that_is_not_heard_counts_as_silent(heard, leaves):
    fleet = IngressFleet(TWENTY[:3], errors={("eu", LOGIN_HOST): Response(200)})
    witness = fleet.processes["dns-us"]
    witness._targets.set_heard_agents(heard)
    fleet.errors["eu"] = "HTTP 503"
    fleet.change(etcd_up=False)
    fleet.run(20)
    assert witness.votes[ServiceKey("shop", "app0")].targets[f"{OLD} (ingress)"][OLD].healthy != leaves


def stops_upgrade(*incidents):
    status = FleetIncidentStatus(incidents=incidents)
    return bool(new_incident_summaries(status, PreUpgradeIncidents()))


@pytest.mark.parametrize("port_80", [REFUSED, Response(301)], ids=["closed", "redirect"])
def test_a_host_that_has_never_responded_stops_no_upgrade_but_one_that_has_does(port_80):
    errors = {("eu", LOGIN_HOST, 443): "HTTP 503", ("eu", 80): port_80}
    fleet = IngressFleet(TWENTY[:3], port=80, errors=errors)
    fleet.run(30)
    assert fleet.served_by("us") == TWENTY[:1]
    assert not stops_upgrade(incident(fleet, "cluster-out"))
    fleet.errors["eu", host_of(ServiceKey("shop", "app1")), 443] = "HTTP 503"
    fleet.run(30)
    assert stops_upgrade(incident(fleet, "cluster-out"))


@pytest.mark.parametrize(
    ("addresses", "kind", "stops"), [((OLD, NEW), "address-failing", False), ((NEW,), "cluster-out", True)]
)
def test_an_address_that_has_never_responded_stops_an_upgrade_only_if_it_is_the_last(addresses, kind, stops):
    fleet = IngressFleet(TWENTY[:1], errors={NEW: NO_RESPONSE})
    set_addresses(fleet, *addresses)
    fleet.run(40)
    assert stops_upgrade(incident(fleet, kind)) is stops


@pytest.mark.parametrize("has_own_check", [False, True], ids=["default", "healthCheck"])
def test_a_load_balancer_is_in_rotation_until_all_its_hosts_have_left(has_own_check):
    def counts():
        rows = cluster_views(fleet.cycle.world, fleet.cycle.plan)
        return {row.name: len(row.gateways_in) for row in rows}

    fleet = IngressFleet(TWENTY[:2], errors={("eu", LOGIN_HOST): "HTTP 503"})
    if has_own_check:
        fleet.export(TWENTY[1], spec={"healthCheck": {"protocol": "HTTPS"}})
    fleet.run(20)
    assert fleet.served_by("eu") == TWENTY[1:2]
    assert counts() == {"eu": 1, "us": 1, "ap": 1}
    fleet.kill("eu")
    fleet.run(55)
    assert fleet.served_by("eu") == []
    assert counts() == {"eu": 0, "us": 1, "ap": 1}
