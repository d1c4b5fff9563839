# SPDX-License-Identifier: Apache-2.0
"""The service list, the graph and the history of health checks."""

import pytest
from aiohttp.test_utils import TestClient, TestServer
from msgspec.structs import replace
from prometheus_client import CollectorRegistry

from gtm.api.app import api_application
from gtm.api.auth.middleware import OwnerAuthenticator
from gtm.control.views.address_checks import MAX_CHANGES, CheckTable
from gtm.control.views.traffic import GRAPHED_SERVICES, TrafficTable, services_in_outage
from gtm.model.impairment import Impairment, ImpairmentState
from gtm.model.incident import Incident, IncidentSeverity
from gtm.model.persistent_map import Map
from gtm.model.signals import Signal
from gtm.model.vote import WitnessHeartbeat
from gtm.routing.compute import compute_plan
from tests.support import targets
from tests.support.static_manager import StaticManager
from tests.support.targets import FRA1, WEB

FAST = Signal(attempts=600, window_s=60, latency=(0, 0, 0, 600))
BAD = Signal(attempts=50, window_s=5, errors=20, latency=(0,) * 9 + (50,))


def checked_fleet(*services):
    world = targets.fleet(*services)
    for key in world.global_services():
        world = targets.voted(world, targets.results(), key=key)
    return world


def measured(world, **signals):
    beats = {name: WitnessHeartbeat(instance="one", sequence=1) for name in signals}
    return world.evolve(signals=Map({WEB: Map(signals)}), heartbeats=world.heartbeats.update(beats))


def table_of(world):
    table = TrafficTable()
    table.update(0, world, compute_plan(world)[0])
    return table


def test_clusters_with_different_windows_are_weighted_by_rate():
    found = table_of(measured(checked_fleet(), fra=FAST, nyc=BAD)).service("shop/web", 0, 60)
    summary = found.summary
    assert (summary.health, summary.affected) == ("failing", ["nyc"])
    assert (summary.requests_per_s, summary.error_ratio, summary.p50_ms) == (20, 0.2, 8)
    shares = [(row.cluster, row.planned_share, row.measured_share) for row in found.clusters]
    assert shares == [("nyc", 0, 0.5), ("fra", 1, 0.5), ("cdn", 0, None)]


def test_response_classes_are_unknown_unless_every_signal_counts_statuses():
    counted = replace(FAST, errors=60, by_outcome=True, statuses={404: 90, 429: 30, 503: 50})

    def classes(**signals):
        traffic = table_of(measured(checked_fleet(), **signals)).service("shop/web", 0, 60)
        rates = {series.name: series.values["requests_per_s"][-1] for series in traffic.responses.series}
        return traffic.summary.success_ratio, traffic.summary.client_error_ratio, rates

    assert classes(fra=counted) == (0.7, 0.2, {"success": 7, "client_error": 2, "error": 1})
    assert classes(fra=counted, nyc=BAD) == (None, None, {"error": 5})
    assert classes() == (None, None, {})


def test_subsets_are_added_up_over_clusters():
    signal = Signal(attempts=1200, window_s=60, errors=240, subsets={"v1": FAST, "v2": BAD})
    world = measured(checked_fleet(), fra=signal, nyc=replace(FAST, subsets={"v1": FAST}))
    subsets = table_of(world).service("shop/web", 0, 60).subsets
    assert [(row.subset, row.requests_per_s, row.measured_share, row.error_ratio) for row in subsets] == [
        ("v1", 20, 0.667, 0),
        ("v2", 10, 0.333, 0.4),
    ]


@pytest.mark.parametrize("lost", ["etcd", "agent"])
def test_signals_that_are_not_current_are_no_data(lost):
    world = measured(checked_fleet(), nyc=BAD)
    table, plan = TrafficTable(), compute_plan(world)[0]
    table.update(0, world, plan)
    after = world.evolve(heartbeats=world.heartbeats.delete("nyc")) if lost == "agent" else world
    table.update(10, after, plan, etcd_connected=lost != "etcd")
    found = table.service("shop/web", 20, 180)
    assert (found.summary.health, found.summary.error_ratio) == ("healthy", None)
    errors = found.history.series[-1].values["error_ratio"]
    assert (errors[-15], errors[-1]) == (0.4, None)


@pytest.mark.parametrize(
    ("state", "health"), [("impaired", "impaired"), ("recovering", "recovering"), ("suspect", "healthy")]
)
def test_only_a_confirmed_impairment_is_shown(state, health):
    world, table = checked_fleet(), TrafficTable()
    plan = compute_plan(world)[0]
    web = replace(plan.services["shop/web"], impaired={"fra": Impairment(state=ImpairmentState(state))})
    table.update(0, world, replace(plan, services={"shop/web": web}))
    assert table.services()[0].health == health


def test_the_graph_keeps_the_worst_services_and_an_update_leaves_the_others_alone():
    world = checked_fleet(targets.service(), *(targets.service(name=f"a{number}") for number in range(30)))
    table, plan = TrafficTable(), compute_plan(world)[0]
    table.update(0, measured(world, fra=FAST), plan)
    (other,) = table.services("a17")
    table.update(1, measured(world, fra=BAD), plan)
    graph = table.graph()
    assert (len(graph.services), graph.matching, graph.services[0].service) == (
        GRAPHED_SERVICES,
        31,
        "shop/web",
    )
    assert table.services("a17")[0] is other
    table.update(2, world, replace(plan, services={}))
    assert (table.services(), table.service("shop/web", 2, 60)) == ([], None)


def test_an_address_keeps_its_last_changes():
    table, world = CheckTable(), targets.fleet()
    steps = [(targets.results(), "abc"), (targets.results(FRA1), "a"), (targets.results(FRA1), "abc")]
    for at_s, (votes, sites) in enumerate(steps):
        world = targets.voted(world, votes, sites)
        table.update(at_s, world, compute_plan(world)[0])
    worst, *others = table.rows("shop/web")
    assert [(each.at_s, each.state) for each in worst.history] == [
        (0, "healthy"),
        (1, "disputed"),
        (2, "unhealthy"),
    ]
    assert (worst.address, worst.history[-1].reason) == (FRA1, "status 503 (w-a)")
    assert [(row.state, len(row.history)) for row in others] == [("healthy", 1)] * 2 + [("unchecked", 1)]
    for at_s in range(3, 40):
        world = targets.voted(world, targets.results(*[FRA1][: at_s % 2]))
        table.update(at_s, world, compute_plan(world)[0])
    assert len(table.rows(search=FRA1)[0].history) == MAX_CHANGES


@pytest.mark.parametrize(
    ("path", "status"),
    [
        ("services/shop/web/traffic?range_s=86400", 200),
        *((f"dns/rates?range_s={text}", 400) for text in ("0", "86401", "nan", "", "-60", "9" * 5000)),
        ("services/shop/none/traffic", 404),
        ("checks?service=shop/none", 404),
    ],
    ids=lambda value: str(value)[:40],
)
async def test_requests_are_validated(path, status):
    gate = OwnerAuthenticator("token", "ann")
    application = api_application(StaticManager(targets.fleet()), CollectorRegistry(), authenticator=gate)
    async with TestClient(TestServer(application), headers={"Authorization": "Bearer token"}) as client:
        assert (await client.get(f"/api/v1/{path}")).status == status


@pytest.mark.parametrize(
    ("kind", "severity", "health"),
    [
        ("name-removed", IncidentSeverity.CRITICAL, "failing"),
        ("active-closed", IncidentSeverity.CRITICAL, "failing"),
        ("name-removed", IncidentSeverity.WARNING, "healthy"),
        ("two-primaries", IncidentSeverity.CRITICAL, "healthy"),
    ],
)
def test_a_service_fails_while_an_incident_says_that_clients_cannot_reach_it(kind, severity, health):
    world = measured(checked_fleet(), fra=FAST)
    table, plan = TrafficTable(), compute_plan(world)[0]
    incident = Incident(id=kind, kind=kind, severity=severity, summary="", services=(str(WEB),))
    for at_s, (incidents, expected) in enumerate([([], "healthy"), ([incident], health), ([], "healthy")]):
        table.update(at_s, world, plan, in_outage=services_in_outage(incidents))
        assert table.service(str(WEB), at_s, 60).summary.health == expected


def test_checks_are_found_by_their_state_failure_and_host():
    world, table = targets.voted(targets.fleet(), targets.results(FRA1), "abc"), CheckTable()
    plan = compute_plan(world)[0]
    table.update(0, world, plan)
    for text in ("503", "Unhealthy"):
        assert [row.address for row in table.rows(search=text)] == [FRA1]
    assert table.rows(search=plan.services["shop/web"].hosts[0]) == table.rows("shop/web")
