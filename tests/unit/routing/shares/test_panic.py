# SPDX-License-Identifier: Apache-2.0
"""Panic mode tells a broken cluster from a broken check by the cluster's real requests."""

import pytest
from msgspec.structs import replace

from gtm.incidents.compute import compute_incidents
from gtm.incidents.services import down_incidents
from gtm.model.document import Routing
from gtm.model.impairment import Impairment, ImpairmentState
from gtm.model.ledger import ServiceLedger
from gtm.model.override import Action
from gtm.model.persistent_map import Map
from gtm.model.signals import Signal
from gtm.routing.compute import compute_plan, replan
from gtm.routing.explain import explain_service
from gtm.routing.shares.panic import review_overload
from gtm.routing.simulation.scenarios import settle_ledgers
from gtm.store.codec import decode, encode
from tests.support.fleet_records import WEB, report
from tests.unit.routing.worlds import NOW, cluster_source, facts, override, route, shares, world

SPRAY = Routing(strategy="spray")
EVEN = {"ap": 34, "eu": 33, "us": 33}
GOOD = Signal(attempts=300, window_s=30)
BROKEN = Signal(attempts=300, window_s=30, errors=270)


def panicked(**changes):
    return settle_ledgers(world(SPRAY, healthy={"ap": 0, "eu": 10, "us": 0}, **changes))


def with_signals(fleet, **signals):
    return fleet.evolve(signals=Map({WEB: Map(signals)}))


@pytest.mark.parametrize(
    ("eu", "us", "expected"),
    [
        (GOOD, BROKEN, {"ap": 50, "eu": 50}),
        (GOOD, Signal(attempts=300, window_s=30, errors=269), EVEN),
        (GOOD, Signal(attempts=300, window_s=5, errors=300), EVEN),
        (GOOD, Signal(attempts=5, window_s=30, errors=5), EVEN),
        (BROKEN, BROKEN, EVEN),
        (Signal(attempts=50, window_s=5, after_recovery=True), BROKEN, EVEN),
    ],
    ids=["broken", "overloaded", "a burst", "few requests", "a shared failure", "its end"],
)
def test_only_a_cluster_that_keeps_failing_beside_a_working_one_loses_its_share(eu, us, expected):
    assert shares(settle_ledgers(with_signals(panicked(), eu=eu, us=us))) == expected


def test_a_broken_cluster_stays_out_without_requests_until_its_checks_pass():
    fleet = settle_ledgers(with_signals(panicked(), eu=GOOD, us=BROKEN))
    stored = decode(f"ledger/{WEB}", encode(fleet.service_ledgers[WEB]))
    restarted = settle_ledgers(
        fleet.evolve(signals=Map(), service_ledgers=Map({WEB: stored}), clock=NOW + 3600)
    )
    assert shares(restarted) == {"ap": 50, "eu": 50}
    assert "failed at least 90 % of its requests" in str(route(restarted).excluded[0].because)
    (incident,) = down_incidents(restarted, compute_plan(restarted)[0])
    assert "still sends traffic to ap. Nearly all requests failed in us" in incident.reaction

    assert shares(restarted.evolve(overrides=override(Action.FORCE_UP, "us"))) == EVEN
    reports = restarted.services[WEB].set("us", report("us", 10, 10))
    recovered = settle_ledgers(restarted.evolve(services=Map({WEB: reports})))
    assert "us" in shares(recovered)
    assert not recovered.service_ledgers[WEB].failing_requests


def test_new_signals_alone_make_a_running_manager_record_the_broken_cluster():
    fleet = settle_ledgers(
        world(
            Routing(strategy="spray", gray_failure={"action": "ignore"}), healthy={"ap": 0, "eu": 10, "us": 0}
        )
    )
    (write,) = replan(replan(None, fleet).plan_cache, with_signals(fleet, eu=GOOD, us=BROKEN)).writes
    assert write.record.failing_requests == ("us",)


def test_clients_go_somewhere_if_every_cluster_is_recorded_as_broken():
    ledgers = facts(declined=dict.fromkeys(EVEN, NOW), failing_requests=tuple(EVEN))
    assert shares(world(SPRAY, healthy=dict.fromkeys(EVEN, 0), service_ledgers=ledgers)) == EVEN


def test_a_cluster_that_failed_long_before_does_not_get_its_clients_back():
    ledgers = facts(declined={"a": 10.0, "b": 990.0, "c": 995.0})
    fleet = world(SPRAY, healthy={"a": 0, "b": 0, "c": 0, "d": 10}, service_ledgers=ledgers)
    assert shares(fleet).keys() == {"b", "c", "d"}


def later(fleet, seconds, **healthy):
    reports = fleet.services[WEB]
    for name, count in healthy.items():
        reports = reports.set(name, report(name, 10, count))
    return settle_ledgers(fleet.evolve(clock=fleet.clock + seconds, services=Map({WEB: reports})))


def test_clients_that_moved_to_a_healthy_cluster_stay_when_a_second_cluster_fails():
    fleet = later(world(Routing(), healthy={"a": 10, "b": 10, "c": 10}), 0, b=0)
    assert shares(fleet, cluster_source("b")) == {"a": 100}
    fleet = later(fleet, 60, c=0)
    assert shares(fleet, cluster_source("b")) == {"a": 100}
    assert shares(fleet, cluster_source("c")) == {"c": 100}

    ledger = replace(fleet.service_ledgers[WEB], is_overloaded=True)
    overloaded = later(fleet.evolve(service_ledgers=Map({WEB: ledger})), 60)
    assert shares(overloaded, cluster_source("b")) == {"a": 34, "b": 33, "c": 33}
    assert shares(overloaded, cluster_source("a")) == {"a": 100}
    assert shares(overloaded, cluster_source("c")) == {"c": 100}
    assert not later(overloaded, 60, b=10, c=10).service_ledgers[WEB].is_overloaded


def test_a_failed_primary_gets_nothing_back_when_standbys_break_one_after_the_other():
    fleet = world(Routing(strategy="failover", order=("a", "b", "c", "d")), healthy=dict.fromkeys("abcd", 10))
    reports = fleet.services[WEB].set("a", report("a", 40, 0))
    fleet = settle_ledgers(fleet.evolve(services=Map({WEB: reports})))
    for standby in "cd":
        fleet = later(fleet, 60, **{standby: 0})
        assert shares(fleet) == {"b": 100}


@pytest.mark.parametrize("loss", ["a pod", "a cluster"])
def test_a_later_loss_sends_no_clients_back_to_failed_clusters(loss):
    fleet = later(world(SPRAY, healthy=dict.fromkeys("abcd", 10)), 0, a=0, b=0)
    assert shares(fleet).keys() == {"c", "d"}
    if loss == "a pod":
        fleet = later(fleet, 200, d=9)
    else:
        fleet = later(fleet.evolve(overrides=override(Action.FORCE_DOWN, "d")), 200)
    assert shares(fleet).keys() <= {"c", "d"}


@pytest.mark.parametrize(("impaired", "expected"), [("eu", True), ("us", False)])
def test_only_a_healthy_clusters_impairment_is_an_overload(impaired, expected):
    records = {impaired: Impairment(state=ImpairmentState.IMPAIRED)}
    assert review_overload(ServiceLedger(declined={"ap": NOW, "us": NOW}, impaired=records)) == expected


def test_standbys_that_fail_their_checks_have_incidents_although_no_traffic_moves():
    fleet = later(later(world(), 0, ap=0, us=0), 60)
    assert shares(fleet) == {"eu": 100}
    found = {each.id: each.summary for each in compute_incidents(fleet, compute_plan(fleet)[0])}
    assert all("health" in found[f"cluster-out/{name}"] for name in ("ap", "us"))


def test_explain_shows_that_a_gateway_uses_its_own_unhealthy_endpoints():
    fleet = settle_ledgers(world(Routing(), healthy={"ap": 0, "eu": 10, "us": 0}))
    lines = explain_service(fleet, compute_plan(fleet)[0], WEB, cluster_source("us"))
    assert [line.text for line in lines if line.step == "gateways"] == ["us 100 %; if all targets fail, eu"]
