# SPDX-License-Identifier: Apache-2.0
"""Failed checks of a link or an ingress listener never remove a caller's last destination."""

import pytest
from msgspec.structs import replace

from gtm.incidents.compute import compute_incidents
from gtm.incidents.facts import LocalProcessHealth
from gtm.incidents.services import down_incidents
from gtm.model.calendar import Calendar
from gtm.model.document import CapacityPart, Routing
from gtm.model.ledger import ClusterLedger, HeartbeatLoss, OutOfRotation, Withdrawal
from gtm.model.override import Action
from gtm.model.persistent_map import Map
from gtm.model.report import LoadReport, Served, ServiceLoad
from gtm.routing.compute import compute_plan
from gtm.routing.simulation.cluster_load import plan_loads
from gtm.routing.simulation.scenarios import settle_ledgers
from tests.support.fleet_records import CLIENTS, WEB
from tests.unit.routing.worlds import cluster_source, facts, override, plan, reasons, shares, world

FAILED = Withdrawal(at=1.0)
LINK_DOWN = ClusterLedger(links={"eu": FAILED})
LISTENER_OUT = ClusterLedger(
    sides={"ingress": FAILED}, gateways={"us-gw-1/ingress": FAILED, "us-gw-2/ingress": FAILED}
)
EU = cluster_source("eu")


def only_in_us(ledger, routing=None, healthy=10, **changes):
    fleet = world(
        routing or Routing(),
        healthy={"eu": 10, "us": healthy},
        cluster_ledgers=Map({"us": ledger}),
        **changes,
    )
    return fleet.evolve(services=Map({WEB: fleet.services[WEB].delete("eu")}))


@pytest.mark.parametrize("ledger", [LINK_DOWN, LISTENER_OUT])
@pytest.mark.parametrize("all_down", ["failOpen", "noData"])
def test_the_only_cluster_stays_in_use_when_its_checks_fail(ledger, all_down):
    fleet = only_in_us(ledger, Routing(all_down=all_down))
    assert shares(fleet, EU) == {"us": 100}
    assert reasons(fleet, EU)["us"] == "unreachable-last-resort"
    assert plan(fleet).clusters["us"].ingress_gateways


def with_stalled_gateway(fleet, cluster="us", since_s=5000.0):
    """Of a cluster's two gateways, only the first has the routes, and it fails its agent's check."""
    failing = (f"{cluster}-gw-1",)
    served = Served(
        failing_ingress=failing,
        failing_public=failing,
        ingress_failed_at_s=since_s,
        public_failed_at_s=since_s,
    )
    reports = fleet.services[WEB]
    return fleet.evolve(services=Map({WEB: reports.set(cluster, replace(reports[cluster], served=served))}))


@pytest.mark.parametrize(
    "fleet",
    [
        only_in_us(ClusterLedger()),
        world(Routing(), healthy={"eu": 10, "us": 10}, overrides=override(Action.FORCE_DOWN, "eu")),
    ],
    ids=["only cluster", "after a takeover"],
)
def test_the_last_cluster_stays_in_use_when_its_agent_cannot_reach_its_gateway(fleet):
    fleet = with_stalled_gateway(fleet)
    assert shares(fleet) == shares(fleet, EU) == {"us": 100}
    us = plan(fleet).clusters["us"]
    assert us.public_gateways == us.ingress_gateways == ("us-gw-1",)
    assert list(down_incidents(fleet, compute_plan(fleet)[0]))


def test_a_cluster_with_a_stalled_gateway_gets_no_traffic_while_another_can_serve():
    fleet = with_stalled_gateway(world(Routing(strategy="failover", order=("us", "eu", "ap"))))
    assert shares(fleet) == shares(fleet, EU) == {"eu": 100}


@pytest.mark.parametrize("routing", [Routing(), Routing(strategy="failover", order=("eu", "us"))])
def test_the_last_resort_is_the_cluster_whose_gateway_failed_last(routing):
    fleet = world(routing)
    fleet = fleet.evolve(services=Map({WEB: fleet.services[WEB].delete("ap")}))
    fleet = with_stalled_gateway(with_stalled_gateway(fleet, "eu", since_s=1400.0), "us", since_s=5000.0)
    assert shares(fleet) == shares(fleet, cluster_source("ap")) == {"us": 100}


@pytest.mark.parametrize("routing", [Routing(), Routing(strategy="failover", order=("eu", "us"))])
@pytest.mark.parametrize("missed_s", [0.0, 86400.0], ids=["no outage", "plan time is a day behind"])
@pytest.mark.parametrize(("eu_failed_ago_s", "uses_eu"), [(3600, False), (16, False), (14, True), (-5, True)])
def test_a_long_dead_gateway_takes_no_clients_from_a_cluster_that_was_just_voted_out(
    routing, missed_s, eu_failed_ago_s, uses_eu
):
    fleet = world(routing, healthy={"eu": 10, "us": 10})
    fleet = fleet.evolve(
        clock=10_000.0,
        calendar=Calendar(((0.0, missed_s),)),
        cluster_ledgers=Map({"us": ClusterLedger(sides={"public": FAILED})}),
    )
    fleet = settle_ledgers(with_stalled_gateway(fleet, "eu", 10_000 + missed_s - eu_failed_ago_s))
    assert ("eu" in shares(fleet)) is uses_eu


def test_an_incident_opens_when_a_stalled_gateway_leaves_dns_without_addresses():
    fleet = with_stalled_gateway(only_in_us(ClusterLedger(), Routing(all_down="noData")))
    assert shares(fleet) == {}
    assert [incident.summary for incident in down_incidents(fleet, compute_plan(fleet)[0])] == [
        "shop/web is down: no cluster is in rotation, so DNS answers with no addresses"
    ]


def test_a_service_whose_routes_are_not_acknowledged_yet_is_not_down():
    fleet = only_in_us(ClusterLedger(), Routing(all_down="noData"))
    fleet = fleet.evolve(
        services=Map({WEB: Map({"us": replace(fleet.services[WEB]["us"], served=Served())})})
    )
    assert shares(fleet) == {}
    assert not list(down_incidents(fleet, compute_plan(fleet)[0]))


def test_clusters_whose_gateways_fail_together_share_the_clients():
    fleet = world(Routing(), healthy={"eu": 10, "us": 10})
    fleet = with_stalled_gateway(with_stalled_gateway(fleet, "eu", since_s=4999.0), "us", since_s=5000.0)
    assert shares(fleet) == {"eu": 50, "us": 50}


def test_the_last_resort_includes_a_gateway_that_dns_has_addresses_for():
    fleet = with_stalled_gateway(only_in_us(ClusterLedger(gateways={"us-gw-1/public": FAILED})))
    assert compute_plan(fleet)[0].clusters["us"].public_gateways == ("us-gw-2",)
    assert "us-gw-2" in plan(fleet).clusters["us"].public_gateways


def test_a_forecast_counts_the_clients_of_a_stalled_gateway_as_unserved():
    fleet = only_in_us(ClusterLedger())
    service = fleet.global_services()[WEB]
    capacity = CapacityPart(requests_per_second_per_endpoint=100)
    service = service.model_copy(update={"spec": service.spec.model_copy(update={"capacity": capacity})})
    load = ServiceLoad(service=str(WEB), source=str(CLIENTS), requests_per_second=500)
    fleet = fleet.evolve(
        documents=fleet.documents.set(service.key, service),
        loads=Map({"us": Map({"0": LoadReport(loads=(load,))})}),
    )
    loads = [plan_loads(each, compute_plan(each)[0]) for each in (fleet, with_stalled_gateway(fleet))]
    assert [each[str(WEB)].unserved for each in loads] == [0, 500]


def test_a_drained_cluster_behind_a_failed_link_is_still_the_last_resort():
    fleet = only_in_us(LINK_DOWN, overrides=override(Action.DRAIN, "us", step=1.0))
    assert shares(fleet, EU) == {"us": 100}


@pytest.mark.parametrize(("all_down", "expected"), [("failOpen", {"us": 100}), ("noData", {})])
def test_unhealthy_endpoints_behind_a_failed_link_follow_all_down(all_down, expected):
    assert shares(only_in_us(LINK_DOWN, Routing(all_down=all_down), healthy=0), EU) == expected


@pytest.mark.parametrize(
    "fleet",
    [
        only_in_us(LINK_DOWN, overrides=override(Action.FORCE_DOWN, "us")),
        only_in_us(LINK_DOWN, Routing(policy={"forbiddenClusters": ["us"]})),
        only_in_us(LINK_DOWN, Routing(policy={"residency": {"eu": ["eu"]}})),
        only_in_us(ClusterLedger(lost=FAILED, links={"eu": FAILED})),
    ],
    ids=["forced-down", "forbidden", "residency", "lost"],
)
def test_a_cluster_that_is_out_for_another_reason_is_no_last_resort(fleet):
    assert shares(fleet, EU) == {}


def test_a_forced_down_cluster_is_not_reported_as_only_behind_a_failed_link():
    """Gateways use a cluster with the reason `link-down` as the last resort of a subset."""
    fleet = world(cluster_ledgers=Map({"us": LINK_DOWN}), overrides=override(Action.FORCE_DOWN, "us"))
    assert reasons(fleet, EU)["us"] == "forced-down"


@pytest.mark.parametrize(("exporters", "is_down"), [(("eu", "us"), False), (("us",), True)])
def test_a_service_without_hosts_is_down_only_if_its_callers_have_no_cluster(exporters, is_down):
    ledgers = Map({"us": ClusterLedger(lost=FAILED)})
    fleet = world(Routing(), healthy={"eu": 10, "us": 10}, cluster_ledgers=ledgers)
    service = fleet.global_services()[WEB]
    service = service.model_copy(update={"spec": service.spec.model_copy(update={"hosts": ()})})
    reports = {name: fleet.services[WEB][name] for name in exporters}
    reports = {name: replace(each, served=replace(each.served, public=())) for name, each in reports.items()}
    fleet = fleet.evolve(
        documents=fleet.documents.set(service.key, service),
        services=Map({WEB: Map(reports)}),
        service_ledgers=facts(out={"us/ingress": OutOfRotation(at=1.0, reason="lost")}),
    )
    summaries = [incident.summary for incident in down_incidents(fleet, compute_plan(fleet)[0])]
    assert summaries == (["shop/web is down: no cluster is in rotation"] if is_down else [])


def test_a_healthy_cluster_behind_a_failed_link_is_preferred_to_failed_local_endpoints():
    fleet = world(Routing(), healthy={"eu": 0, "us": 10}, cluster_ledgers=Map({"us": LINK_DOWN}))
    assert shares(fleet, EU) == {"us": 100}


@pytest.mark.parametrize(
    "ledger", [LISTENER_OUT, ClusterLedger(links={"eu": FAILED}, silent=HeartbeatLoss(at=1.0))]
)
def test_failing_open_locally_is_preferred_to_a_cluster_that_is_probably_down(ledger):
    fleet = world(Routing(), healthy={"eu": 0, "us": 10}, cluster_ledgers=Map({"us": ledger}))
    assert shares(fleet, EU) == {"eu": 100}


@pytest.mark.parametrize(("has_load_balancers", "expected"), [(True, {"ap"}), (False, {"ap", "eu", "us"})])
def test_only_gtms_own_gateways_get_clients_for_unready_pods_in_panic_mode(has_load_balancers, expected):
    fleet = world(Routing(strategy="spray"), healthy={"ap": 10, "eu": 0, "us": 0})
    profiles = {
        name: replace(
            each, gateways=tuple(replace(g, connect_only=has_load_balancers) for g in each.gateways)
        )
        for name, each in fleet.profiles.items()
    }
    assert set(shares(settle_ledgers(fleet.evolve(profiles=Map(profiles))))) == expected


@pytest.mark.parametrize("healthy_in_us", [0, 1])
def test_a_drain_holds_when_the_drained_cluster_loses_its_pods(healthy_in_us):
    drain = override(Action.DRAIN, "eu", step=1.0)
    fleet = settle_ledgers(world(Routing(), healthy={"eu": 0, "us": healthy_in_us}, total=4, overrides=drain))
    assert shares(fleet) == shares(fleet, EU) == {"us": 100}


def test_a_drain_in_progress_lowers_a_share_in_panic_mode():
    drain = override(Action.DRAIN, "eu", step=0.75)
    fleet = settle_ledgers(world(Routing(), healthy={"eu": 0, "us": 0}, overrides=drain))
    assert shares(fleet) == {"eu": 20, "us": 80}


def link_incident(fleet):
    incidents = compute_incidents(fleet, compute_plan(fleet)[0], LocalProcessHealth())
    return next(incident for incident in incidents if incident.kind == "link-down")


def test_the_incident_claims_a_failover_only_if_there_is_another_cluster():
    alone = link_incident(only_in_us(LINK_DOWN))
    assert alone.reaction == "Requests for shop/web still go to us, because no other cluster is available."
    both = link_incident(world(Routing(), cluster_ledgers=Map({"us": LINK_DOWN})))
    assert both.reaction == "Their requests go to the other clusters."
