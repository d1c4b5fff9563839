# SPDX-License-Identifier: Apache-2.0
"""Views are pure: the same cycle gives the same JSON, and every alarm names its remedy."""

import msgspec
import pytest
from msgspec.structs import replace

from gtm.cli.commands.resources.documents import nacks_of
from gtm.control.views import fleet
from gtm.incidents.control_plane import UNSERVED_S
from gtm.manager.planning.cycle import Cycle, next_cycle
from gtm.model.document import Cluster, GlobalService
from gtm.model.ids import ServiceKey
from gtm.model.ledger import ClusterLedger, HeartbeatLoss
from gtm.model.override import Action, Override
from gtm.model.persistent_map import Map
from gtm.model.plan import Liveness
from gtm.model.report import GatewayStatus, Nack, Served
from gtm.model.world import World
from gtm.routing.compute import compute_plan
from tests.simulation.processes import EPOCH_S
from tests.simulation.scripted import ScriptedFleet
from tests.support import ingress_world
from tests.support.alert_lines import alarms
from tests.support.fleet_records import WEB

CLUSTERS = {"eu": "eu", "us": "us", "ap": "ap"}
NOW = EPOCH_S + 30.0
PLANNERS = {"m1": ("eu", "eu"), "m2": ("us", "us"), "m3": ("ap", "ap")}


@pytest.fixture(scope="module")
def world() -> World:
    return ScriptedFleet(CLUSTERS, PLANNERS).world


def _alarms(world: World, **more: bool) -> list[str]:
    return alarms(world, compute_plan(world)[0], NOW, **{"etcd_connected": True, **more})


def test_all_views_are_json_and_deterministic(world: World) -> None:
    plan = compute_plan(world)[0]
    shown = [
        fleet.cluster_views(world, plan),
        fleet.witness_views(world, etcd_connected=True),
        fleet.service_views(plan),
        fleet.service_view(world, WEB, plan.services[str(WEB)]),
        fleet.override_views(world),
        fleet.gateway_views(world, {}, etcd_connected=True),
        fleet.document_views(world),
    ]
    text = msgspec.json.encode(shown)
    assert msgspec.json.encode(msgspec.json.decode(text)) == text
    again = ScriptedFleet(CLUSTERS, PLANNERS).world
    assert msgspec.json.encode(fleet.cluster_views(again, compute_plan(again)[0])) in text


def test_a_cluster_row_sums_its_own_reports(world: World) -> None:
    rows = {row.name: row for row in fleet.cluster_views(world, compute_plan(world)[0])}
    assert list(rows) == ["ap", "eu", "us"]
    eu = rows["eu"]
    assert (eu.services, eu.endpoints, eu.healthy, eu.liveness) == (1, 4, 4, "FRESH")
    assert eu.gateways_in == ["eu-gw-1", "eu-gw-2"]


@pytest.mark.parametrize(
    ("ingress", "expected"), [(("eu-gw-2",), ["eu-gw-2"]), (("eu-gw-1", "eu-gw-2"), ["eu-gw-1", "eu-gw-2"])]
)
def test_a_gateway_that_fails_its_agents_check_on_both_listeners_is_not_in_rotation(world, ingress, expected):
    failing_ingress = () if "eu-gw-1" in ingress else ("eu-gw-1",)
    served = Served(
        ingress=ingress, public=("eu-gw-2",), failing_ingress=failing_ingress, failing_public=("eu-gw-1",)
    )
    reports = world.services[WEB].set("eu", replace(world.services[WEB]["eu"], served=served))
    world = world.evolve(services=world.services.set(WEB, reports))
    rows = {row.name: row for row in fleet.cluster_views(world, compute_plan(world)[0])}
    assert rows["eu"].gateways_in == expected


def test_a_service_s_shares_are_those_of_all_sources_together(world: World) -> None:
    (row,) = fleet.share_views(world, compute_plan(world)[0])
    assert row.service == str(WEB)
    endpoints = {name: (one.healthy, one.total) for name, one in row.clusters.items()}
    assert endpoints == dict.fromkeys(CLUSTERS, (4, 4))
    assert sum(one.share for one in row.clusters.values()) == pytest.approx(1, abs=0.001)
    assert sum(one.unweighted_share for one in row.clusters.values()) == pytest.approx(1, abs=0.001)
    reasons = [one.reason for one in row.clusters.values() if one.share]
    assert reasons
    assert all(" " in reason and "{" not in reason for reason in reasons), "sentences for people"


def test_a_cluster_that_reports_nothing_has_a_row_too(world: World) -> None:
    bare = world.evolve(services=Map(), profiles=Map())
    assert all(
        (row.services, row.endpoints) == (0, 0) for row in fleet.cluster_views(bare, compute_plan(bare)[0])
    )


@pytest.mark.parametrize("liveness", [*Liveness, None])
def test_every_liveness_has_a_sentence(liveness: Liveness | None) -> None:
    assert len(fleet.liveness_sentence("eu", liveness)) > 10


def test_witness_rows_tell_who_may_vote(world: World) -> None:
    beats = world.heartbeats
    cut_off = replace(beats["eu"], connected_round=beats["eu"].round - 1)
    world = world.evolve(heartbeats=beats.set("eu", cut_off).delete("us"))
    ledger = ClusterLedger(silent=HeartbeatLoss(at=1.0))
    world = world.evolve(cluster_ledgers=world.cluster_ledgers.set("us", ledger))
    rows = {row.name: row for row in fleet.witness_views(world, etcd_connected=True)}
    assert (rows["ap"].may_vote, rows["eu"].may_vote, rows["us"].may_vote) == (True, False, False)
    assert (rows["us"].heartbeat, rows["us"].silent) == (False, True)
    assert rows["m1"].site == "eu"


def test_a_service_without_targets_says_why(world: World) -> None:
    document = world.global_services()[WEB]
    spec = document.spec.model_copy(
        update={"routing": document.spec.routing.model_copy(update={"all_down": "noData"})}
    )
    world = world.evolve(
        documents=world.documents.set(document.key, GlobalService(metadata=document.metadata, spec=spec)),
        services=world.services.set(WEB, Map()),
    )
    rows = fleet.service_views(compute_plan(world)[0])
    assert all(not row.targets and row.because for row in rows)


def test_overrides_are_shown_with_the_time_they_still_last(world: World) -> None:
    override = Override(
        cluster="eu",
        action=Action.DRAIN,
        owner="ann",
        reason="r",
        created_at=world.clock,
        expires_at=world.clock + 60,
    )
    endless = replace(override, expires_at=None)
    over = replace(override, expires_at=world.clock - 60)
    rows = fleet.override_views(world.evolve(overrides=Map({"c": over, "b": endless, "a": override})))
    assert [(row.id, row.remaining_s) for row in rows] == [("a", 60.0), ("b", None), ("c", 0.0)]


@pytest.mark.parametrize(
    ("status", "state"),
    [
        (GatewayStatus(connected=True, applied_digest="a", wanted_digest="a"), "SYNCED"),
        (GatewayStatus(connected=True, applied_digest="a", wanted_digest="b"), "PENDING"),
        (GatewayStatus(connected=False, applied_digest="a", wanted_digest="a"), "DISCONNECTED"),
        (
            GatewayStatus(
                connected=True,
                applied_digest="a",
                wanted_digest="b",
                nacks=(Nack(type_url="x/Cluster", message="no", since_s=1.0),),
            ),
            "NACK",
        ),
    ],
)
def test_gateway_states(world: World, status: GatewayStatus, state: str) -> None:
    shown = world.evolve(gateways=Map({"eu": Map({"gw": status})}))
    (row,) = fleet.gateway_views(shown, {"eu": "d"}, etcd_connected=True)
    assert (row.state, row.assignment) == (state, "d")
    assert len(_alarms(shown)) == (1 if state == "NACK" else 0)


def test_a_refusal_names_the_document_that_answers_for_it(world: World) -> None:
    name = "EnvoyFilter/shop/web"
    nack = Nack(type_url="x/Listener", message="script load error", since_s=1.0, documents=(name,))
    status = GatewayStatus(connected=True, applied_digest="a", wanted_digest="a", nacks=(nack,))
    shown = world.evolve(gateways=Map({"eu": Map({"gw": status})}))
    assert [line for line in _alarms(shown) if name in line and "script load error" in line]
    rows = fleet.gateway_views(shown, {}, etcd_connected=True)
    assert nacks_of(name, rows) == ["gw of eu: script load error"]
    assert nacks_of("EnvoyFilter/shop/other", rows) == []


def test_documents_are_filtered(world: World) -> None:
    assert len(fleet.document_views(world)) == 7
    assert [d["metadata"]["name"] for d in fleet.document_views(world, kind="Cluster")] == ["ap", "eu", "us"]
    assert len(fleet.document_views(world, namespace="shop")) == 1
    assert fleet.document_views(world, kind="Cluster", name="web") == []


def test_nothing_alarms_while_all_is_well(world: World) -> None:
    assert _alarms(world) == []


def test_alarms_name_what_and_the_remedy(world: World) -> None:
    assert "Restore etcd" in _alarms(world, etcd_connected=False)[0]
    assert "agents are waiting" in _alarms(World(), has_loaded_state=False)[0]
    held = world.evolve(held=Map({"config/cluster/_/xx": 7}))
    assert "gtm confirm" in _alarms(held)[0]
    rejected = world.evolve(rejected=Map({"clock": "clock: is not a time"}))
    (alarm,) = _alarms(rejected)
    assert alarm.startswith(
        "record rejected, the last good value stays in effect: clock: is not a time. Write"
    )
    key = "config/cluster/_/xx"
    document = world.evolve(rejected=Map({key: f"{key}: isn't JSON"}))
    assert _alarms(document)[0].endswith("isn't JSON. Write it again with `gtm apply`.")
    stale = world.evolve(heartbeats=world.heartbeats.delete("eu"))
    (alarm,) = _alarms(stale)
    assert alarm.startswith("eu: the agent of eu is silent")


def test_a_cluster_that_takes_no_traffic_alarms_nobody(world: World) -> None:
    document = world.clusters()["eu"]
    spec = document.spec.model_copy(update={"state": "leaving"})
    leaving = Cluster(metadata=document.metadata, spec=spec)
    world = world.evolve(
        documents=world.documents.set(document.key, leaving), heartbeats=world.heartbeats.delete("eu")
    )
    assert _alarms(world) == []


def test_a_service_shows_every_report(world: World) -> None:
    view = fleet.service_view(world, WEB, compute_plan(world)[0].services[str(WEB)])
    assert (view.service, set(view.reports)) == ("shop/web", {"eu", "us", "ap"})
    unknown = fleet.service_view(world, ServiceKey("a", "b"), compute_plan(world)[0].services[str(WEB)])
    assert unknown.reports == {}


def test_a_wrong_clock_and_an_identity_that_is_kept_are_told(world: World) -> None:
    def beats(**parts: object) -> World:
        beat = replace(next(iter(world.heartbeats.values())), **parts)
        return world.evolve(heartbeats=world.heartbeats.set("m1", beat))

    assert _alarms(beats(wall_time_s=NOW + 20)) == []
    (alarm,) = _alarms(beats(wall_time_s=NOW + 3600))
    assert alarm.startswith("m1: its clock is 3600 s ahead of this process's")
    assert "behind" in _alarms(beats(wall_time_s=NOW - 3600))[0]
    assert _alarms(beats(wall_time_s=NOW - 3600), etcd_connected=False)[1:] == []
    (alarm,) = _alarms(beats(identity_fault="bundle.pem: expired"))
    assert "uses the previous one: bundle.pem: expired" in alarm


def test_gateways_whose_assignment_is_withheld_are_not_synced(world: World) -> None:
    status = GatewayStatus(connected=True, applied_digest="a", wanted_digest="a", assignment="last")
    manager = replace(world.heartbeats["eu"], roles=("manager",), withheld_assignments=("eu",))
    withheld = world.evolve(
        heartbeats=world.heartbeats.set("m2", manager),
        gateways=Map({name: Map({"gw": status}) for name in ("eu", "us")}),
    )
    eu, us = fleet.gateway_views(withheld, {"eu": "last"}, etcd_connected=True)
    assert (eu.state, eu.why) == ("PENDING", "manager m2 withholds its configuration")
    assert "withholds" not in us.why


@pytest.mark.parametrize(
    ("since_s", "state"), [(NOW - 1, "SYNCED"), (NOW - 5, "PENDING"), (NOW - 40, "PENDING")]
)
def test_gateways_of_an_agent_without_manager_are_in_step_with_nothing(
    world: World, since_s: float, state: str
) -> None:
    beat = replace(world.heartbeats["eu"], wall_time_s=NOW, unserved_since_s=since_s)
    status = GatewayStatus(connected=True, applied_digest="a", wanted_digest="a")
    cut_off = world.evolve(
        heartbeats=world.heartbeats.set("eu", beat), gateways=Map({"eu": Map({"gw": status})})
    )
    (row,) = fleet.gateway_views(cut_off, {}, etcd_connected=True)
    assert (row.state, row.since_s) == (state, since_s if state == "PENDING" else 0)
    assert [alarm.startswith("eu: its agent has had no manager for 40 s") for alarm in _alarms(cut_off)] == (
        [True] if NOW - since_s > UNSERVED_S else []
    )


def test_an_agents_last_word_is_not_taken_for_the_present(world: World) -> None:
    status = GatewayStatus(connected=True, applied_digest="a", wanted_digest="a")
    told = world.evolve(gateways=Map({"eu": Map({"gw": status})}))
    frozen = told.evolve(cluster_ledgers=Map({"eu": ClusterLedger(silent=HeartbeatLoss(at=1.0))}))
    rows = [
        *fleet.gateway_views(frozen, {}, etcd_connected=True),
        *fleet.gateway_views(told, {}, etcd_connected=False),
    ]
    assert [(row.state, row.why) for row in rows] == [
        ("UNKNOWN", "its agent is silent"),
        ("UNKNOWN", "this manager can't reach etcd"),
    ]


def test_a_service_for_each_host_counts_its_endpoints_once() -> None:
    cycle = next_cycle(Cycle(), ingress_world.world(ingress_world.zone(servicePerHost=True)))
    rows = fleet.cluster_views(cycle.world, cycle.plan)
    assert [(row.services, row.endpoints) for row in rows] == [(1, 2), (1, 2)]
