# SPDX-License-Identifier: Apache-2.0
"""Incidents in which services or clusters share an ingress address, and so share its HTTP checks."""

import pytest
from msgspec.structs import replace
from rich.console import Console

from gtm.api.decoding import decode
from gtm.api.handlers.fleet import WhatIf
from gtm.cli.render.forecasts import show_whole_forecast
from gtm.manager.outputs.local_answers import LocalCheckResults, narrow_plan
from gtm.model.ids import ServiceKey
from gtm.model.outlook import Outlook
from gtm.model.report import ClusterProfile, LocalityHealth
from gtm.model.vote import AddressVote
from gtm.recovery.plans.readiness.evidence import ANY_OBSERVER
from gtm.store import keys
from tests.simulation.ingress_fleet import IngressFleet
from tests.support.ingress_records import balancer, host_of, ingress_report
from tests.support.whatif import whatif_json

CHECKED, BYSTANDER = ["a/a", "b/a", "c/a"], "z/a"
EVERYWHERE, STANDBYS = ("eu", "us", "ap"), ("us", "ap")
SPRAY = {"strategy": "spray", "order": ()}
SHOP_A, OLDER = "a.shop.example.com", "2020-01-01T00:00:00Z"


def fleet_with_broken_neighbours(broken_in, clusters=EVERYWHERE, **routing):
    fleet = IngressFleet([*CHECKED, BYSTANDER], clusters, **routing)
    for name in CHECKED:
        fleet.errors |= {(cluster, host_of(ServiceKey.parse(name))): "HTTP 503" for cluster in broken_in}
    fleet.run(40)
    return fleet


def change_report(fleet, cluster, name, **changes):
    key = ServiceKey.parse(name)
    report = fleet.store.world.services[key][cluster]
    fleet.store.put(keys.service_report(cluster, key), replace(report, **changes))


def weights(fleet, name):
    return fleet.cycle.plan.services[name].client_routes()[0].weights


@pytest.mark.parametrize("broken_in", [EVERYWHERE, STANDBYS], ids=["everywhere", "standbys"])
@pytest.mark.parametrize("loss", ["pods", "cluster"])
@pytest.mark.parametrize(
    ("routing", "survivors"),
    [({}, {"us"}), (SPRAY, {"us", "ap"}), ({"allDown": {"addresses": ["192.0.2.9"]}}, {"us"})],
    ids=["failover", "spray", "fallback-address"],
)
def test_a_service_fails_over_although_its_neighbours_fail_every_other_address(
    broken_in, loss, routing, survivors
):
    fleet = fleet_with_broken_neighbours(broken_in, **routing)
    assert "eu" in weights(fleet, BYSTANDER)
    if loss == "pods":
        change_report(fleet, "eu", BYSTANDER, localities=(LocalityHealth(total=2, healthy=0),))
    else:
        fleet.kill("eu")
    fleet.run(40)
    assert weights(fleet, BYSTANDER).keys() == survivors


def test_a_service_with_few_ready_pods_spills_over_although_its_neighbours_fail_every_address():
    fleet = fleet_with_broken_neighbours(EVERYWHERE)
    change_report(fleet, "eu", BYSTANDER, localities=(LocalityHealth(total=10, healthy=1),))
    fleet.run(5)
    assert weights(fleet, BYSTANDER) == {"eu": 14, "us": 86}


@pytest.mark.parametrize(("closed", "answered"), [("eu", "us"), ("us", "eu")])
def test_without_etcd_a_dns_node_leaves_a_closed_port_although_neighbours_fail_everywhere(closed, answered):
    both = ("eu", "us")
    fleet = fleet_with_broken_neighbours(both, both, withoutQuorum="localChecks")
    results = LocalCheckResults(
        votes={str(service): vote for service, vote in fleet.processes["dns-us"].votes.items()},
        gateways={
            name: {f"10.{index}.0.1:443": AddressVote(name != closed)} for index, name in enumerate(both)
        },
        connected=False,
    )
    plan, _ = narrow_plan(fleet.cycle, results)
    assert plan.services[BYSTANDER].client_routes()[0].weights == {answered: 100}


@pytest.mark.parametrize("rival", ["rival/a", "shop/older"])
def test_a_host_fails_over_although_an_older_service_lists_it(rival):
    fleet = IngressFleet(["shop/a"])
    fleet.export(rival, "old.example.com", SHOP_A, since=OLDER)
    fleet.run(20)
    fleet.errors["eu", SHOP_A] = "HTTP 503"
    fleet.run(30)
    assert "shop/a" in fleet.served_by("us")


def test_a_rival_claim_does_not_make_the_hosts_of_one_namespace_span_namespaces():
    fleet = IngressFleet(["shop/a", "shop/b", "shop/c", "shop/d"])
    fleet.own(SHOP_A, "shop")
    fleet.export("rival/a", SHOP_A, since=OLDER)
    fleet.run(20)
    fleet.errors |= {("eu", f"{name}.shop.example.com"): "HTTP 503" for name in "abc"}
    fleet.run(30)
    assert fleet.served_by("eu") == ["shop/d"]


def test_an_address_that_two_clusters_report_is_checked_for_both():
    fleet = IngressFleet(["shop/a"])
    shared = balancer("10.0.0.1")
    fleet.store.put(keys.profile("us"), ClusterProfile(gateways=(balancer("10.1.0.1"), shared)))
    for name in CHECKED:
        key = ServiceKey.parse(name)
        fleet.store.put(keys.service_report("us", key), ingress_report(shared, host_of(key), since=OLDER))
    fleet.run(20)
    hosts = {host for address, host in fleet.requests if address == "10.0.0.1"}
    assert hosts == {SHOP_A, *(host_of(ServiceKey.parse(name)) for name in CHECKED)}
    fleet.errors["eu", SHOP_A] = "HTTP 503"
    fleet.run(30)
    assert fleet.served_by("us") == ["shop/a"]


def test_whatif_and_doctor_report_a_host_that_cannot_be_requested():
    fleet = IngressFleet([])
    fleet.export("shop/keda")
    for cluster in EVERYWHERE:
        exposure = fleet.store.world.services[ServiceKey("shop", "keda")][cluster].exposure
        change_report(fleet, cluster, "shop/keda", exposure=replace(exposure, ready_http_hosts=()))
    fleet.run(20)
    whatif, doctor = fleet.warnings()
    assert doctor.startswith("no automatic failover if eu goes down")
    assert whatif.startswith("shop/keda: the ingress of eu has only a TCP check, because gtm can request no")
    fleet.export("shop/a")  # Its checks reveal the loss of the whole cluster.
    fleet.run(10)
    assert fleet.warnings() == []
    fleet.kill("eu")
    fleet.run(25)
    assert fleet.served_by("eu") == []


def whatif_output(fleet):
    console, forecast = (
        Console(width=200),
        whatif_json(fleet.cycle.world, WhatIf(without=["eu"]), {}, ANY_OBSERVER),
    )
    with console.capture() as output:
        show_whole_forecast(decode(Outlook, forecast), console, ["eu"])
    return output.get()


@pytest.mark.parametrize("port", [443, 8443])
@pytest.mark.parametrize("has_checked_host", [False, True])
def test_whatif_names_an_exempt_host_and_says_whether_it_would_stay(port, has_checked_host):
    fleet = IngressFleet([], port=port)
    fleet.export("shop/a", SHOP_A, "idle.example.com", backend="shop/a")
    for cluster in EVERYWHERE:
        exposure = fleet.store.world.services[ServiceKey("shop", "a")][cluster].exposure
        checked = exposure.ready_http_hosts[:1] if has_checked_host else ()
        change_report(fleet, cluster, "shop/a", exposure=replace(exposure, ready_http_hosts=checked))
    fleet.run(20)
    output = whatif_output(fleet)
    fleet.kill("eu")
    fleet.run(25)
    assert fleet.served_by("eu") == ([] if has_checked_host else ["shop/a"])
    effect = "leave only with the other hosts" if has_checked_host else "stay"
    assert f"gtm cannot check idle.example.com in eu, so it would {effect} there" in output
    assert (f"cannot check {SHOP_A}" in output) != has_checked_host
    assert ("not detected" in output) != has_checked_host


def test_whatif_names_a_host_that_rejects_the_checks():
    fleet = IngressFleet(["shop/a", "shop/b"], errors={("eu", SHOP_A): "HTTP 403"})
    fleet.run(20)
    output = whatif_output(fleet)
    assert f"gtm cannot check {SHOP_A} in eu" in output
    assert output.count("cannot check") == 1


def test_a_wildcard_alone_on_its_load_balancer_fails_over():
    fleet = IngressFleet([])
    fleet.export("shop/a", "*.shop.example.com")
    fleet.run(20)
    assert {host for _, host in fleet.requests} == {"gtm-health-check.shop.example.com"}
    assert fleet.warnings() == []
    fleet.kill("eu")
    fleet.run(20)
    assert fleet.served_by("us") == ["shop/a"]


def test_doctor_accepts_many_hosts_of_one_service_because_they_move_together():
    fleet = IngressFleet([])
    fleet.export("shop/a", *(f"{name}.example.com" for name in "abcde"))
    fleet.run(20)
    assert fleet.warnings() == []
