# SPDX-License-Identifier: Apache-2.0
"""What a switchover knows about a group and its clusters, for each kind of fleet state. eu is active."""

import pytest
from msgspec.structs import replace

from gtm.model.ids import ServiceKey
from gtm.model.ledger import ClusterLedger, Withdrawal
from gtm.model.lineage import Lineage, Takeover
from gtm.model.override import Action
from gtm.model.recovery_run import RecoveryRun, RecoveryState, RecoveryStep
from gtm.model.report import ClusterProfile, GatewayStatus
from gtm.model.single_active import ActiveRecord, GateReport, Switchover, SwitchoverStage
from gtm.recovery.switchover.observation import ClusterState, observe_groups
from gtm.store import keys
from gtm.store.fold import restore_world
from tests.support import targets
from tests.support.fleet_records import WEB, cluster_document, profile, report
from tests.support.recovery_simulator import KEY, recovery_plan
from tests.support.single_active_fleet import (
    DB,
    QUEUE,
    failing,
    fleet,
    forced_down,
    silent,
    with_reports,
    with_resource,
    with_spec,
    without_reports,
)
from tests.support.tables import rows
from tests.unit.routing import worlds

FLEET = fleet()
CLOSED = GateReport(change_id="first")


def without_profile(world, cluster):
    return world.evolve(profiles=world.profiles.delete(cluster))


def lost(world, cluster):
    return restore_world(world, {keys.cluster_ledger(cluster): ClusterLedger(lost=Withdrawal(at=0))})


def with_revisions(world, revisions):
    return world.evolve(revisions=world.revisions.update(revisions))


def external_gateways(count):
    """Neither gateway of us has confirmed, and the first `count` are external load balancers."""
    gateways = [replace(each, connect_only=i < count) for i, each in enumerate(profile("us").gateways)]
    world = restore_world(FLEET, {keys.profile("us"): ClusterProfile(gateways=tuple(gateways))})
    return with_reports(world, "us", gate=replace(CLOSED, unconfirmed=("us-gw-1", "us-gw-2")))


def disconnected(*unconfirmed):
    world = restore_world(FLEET, {keys.gateway_status("us", "us-gw-2"): GatewayStatus(connected=False)})
    return with_reports(world, "us", gate=replace(CLOSED, unconfirmed=unconfirmed))


def taken_over(lost_site, revisions):
    lineage = Lineage(id="new", epoch=2, takeover=Takeover(id="new", site="ap", lost_sites=(lost_site,)))
    return with_revisions(FLEET.evolve(lineage=lineage), revisions)


def only_targets(*failing_addresses, reason="status 503"):
    """A service without agents or gateways, whose clusters eu and us are addresses in DNS."""
    addresses = [{"cluster": "eu", "address": targets.FRA1}, {"cluster": "us", "address": targets.NYC}]
    service = targets.service({"order": ["eu", "us"], "singleActive": "manual"}, targets=addresses)
    return targets.voted(targets.fleet(service), targets.results(*failing_addresses, reason=reason))


def fields_of(value, names):
    return {name: getattr(value, name) for name in names}


HEARTBEAT = keys.heartbeat("us")
CONFIRMS, SILENT = {"cannot_confirm": ""}, {"cannot_confirm": "the agent of us is silent"}
UNKNOWN = {"cannot_confirm": "us does not report shop/db", "is_reachable": False, "gates": (GateReport(),)}


@rows(
    ("world", "expected"),
    {
        "a healthy standby": (
            FLEET,
            {"gates": (CLOSED, CLOSED), "is_usable": True, "unhealthy": "", "has_direct_clients": False},
        ),
        "an agent that reports no gate has confirmed nothing": (
            with_reports(FLEET, "us", gate=None),
            {"gates": (GateReport(), GateReport())},
        ),
        "a silent agent": (silent(FLEET, "us"), SILENT | {"is_reachable": True, "is_usable": False}),
        "a lost cluster": (lost(FLEET, "us"), SILENT | {"is_reachable": False}),
        "a lost site's heartbeat from before the takeover": (
            taken_over("us", {HEARTBEAT: 1, keys.EPOCH: 1}),
            SILENT,
        ),
        "a lost site's heartbeat without revisions": (taken_over("us", {}), SILENT),
        "a lost site's heartbeat after the takeover": (taken_over("us", {HEARTBEAT: 1}), CONFIRMS),
        "a surviving site's heartbeat from before the takeover": (taken_over("eu", {}), CONFIRMS),
        "a replica responds": (
            failing(FLEET, "us"),
            {"unhealthy": "us has no healthy endpoint for shop/db", "is_usable": True},
        ),
        "no endpoint responds": (failing(FLEET, "us", reason="connect refused"), {"is_usable": False}),
        "a Service selects only the leader's pod": (
            with_reports(FLEET, "us", [QUEUE], localities=report("us", 0, 0).localities),
            {"unhealthy": "us has no healthy endpoint for shop/queue", "is_reachable": True},
        ),
        "one service of the group is missing": (
            without_reports(FLEET, "us", [QUEUE]),
            {"cannot_open": "us does not report shop/queue", "gates": (CLOSED,)},
        ),
        "all services are missing": (without_reports(FLEET, "us"), UNKNOWN),
        "the cluster is leaving": (
            with_resource(FLEET, cluster_document("us", "us", "leaving")),
            {"cannot_open": "the Cluster resource of us has the state leaving"},
        ),
        "a policy forbids the cluster": (
            with_spec(FLEET, DB, {"order": ["eu"], "policy": {"forbiddenRegions": ["us"]}}),
            {"cannot_open": "the routing policy of shop/db forbids us"},
        ),
        "a policy forbids another cluster": (
            with_spec(FLEET, DB, {"order": ["eu"], "policy": {"forbiddenRegions": ["ap"]}}),
            {"cannot_open": ""},
        ),
        "one service is forced down": (
            forced_down(FLEET, "us", service=str(QUEUE)),
            {"cannot_open": "us is forced down for shop/queue", "is_forced_down": True, "is_drained": False},
        ),
        "a drain is no obstacle": (
            FLEET.evolve(overrides=worlds.override(Action.DRAIN, "us")),
            {"cannot_open": "", "is_drained": True},
        ),
        "an unconfirmed gateway is disconnected": (
            disconnected("us-gw-1", "us-gw-2"),
            {"cannot_close": "gateway us-gw-2 is not connected to its agent"},
        ),
        "a disconnected gateway has confirmed": (disconnected("us-gw-1"), {"cannot_close": ""}),
        "an external gateway need not confirm": (
            external_gateways(1),
            {"gates": (replace(CLOSED, unconfirmed=("us-gw-2",)),) * 2, "has_direct_clients": True},
        ),
        "only external gateways, so no agent must confirm": (
            silent(external_gateways(2), "us"),
            CONFIRMS | {"gates": (), "has_direct_clients": True},
        ),
        "unknown gateways must still confirm": (without_profile(FLEET, "us"), {"gates": (CLOSED, CLOSED)}),
        "an agent still reports a service that has only targets now": (
            with_spec(FLEET, DB, ports=[], targets=[{"cluster": "us", "address": targets.NYC}]),
            {"gates": (CLOSED,), "has_direct_clients": True},
        ),
        "a healthy target": (
            only_targets(),
            {"gates": (), "has_direct_clients": True, "unhealthy": "", "is_usable": True},
        ),
        "a target that is a replica": (
            only_targets(targets.NYC),
            {"unhealthy": "us has no healthy endpoint for shop/web", "is_reachable": True},
        ),
        "a dead target": (only_targets(targets.NYC, reason="connect refused"), {"is_reachable": False}),
    },
)
def test_the_state_of_a_cluster(world, expected):
    (group,) = observe_groups(world)
    assert fields_of(group.cluster("us"), expected) == expected


def test_a_cluster_is_known_to_pass_only_if_every_service_passes():
    world = with_reports(FLEET, "us", [QUEUE], localities=())
    for key in (DB, QUEUE):
        world = with_spec(world, key, healthCheck={"protocol": "HTTP", "path": "/primary"})
    (group,) = observe_groups(world)
    assert [name for name, state in group.clusters.items() if state.is_known_to_pass] == ["eu", "ap"]


NO_AP = without_reports(FLEET, "ap")
UNKNOWN_AP = without_profile(NO_AP, "ap")


@rows(
    ("world", "names"),
    {
        "they follow routing.order": (FLEET, ["eu", "us", "ap"]),
        "the order may name an unknown cluster": (
            with_spec(FLEET, DB, {"order": ["x", "us"]}),
            ["us", "ap", "eu"],
        ),
        "a cluster reports that it lacks the services": (NO_AP, ["eu", "us"]),
        "a cluster without reports may run the services": (UNKNOWN_AP, ["eu", "us", "ap"]),
        "unless it is leaving": (
            with_resource(UNKNOWN_AP, cluster_document("ap", "ap", "leaving")),
            ["eu", "us"],
        ),
        "no agent runs a service without ports": (
            with_resource(only_targets(), targets.cluster("ap")),
            ["eu", "us"],
        ),
    },
)
def test_the_clusters_that_may_run_a_group(world, names):
    (group,) = observe_groups(world)
    assert list(group.clusters) == names


def with_run(state, *, plan="shop/shop", moves=DB, closed_by=None):
    step = RecoveryStep(action="open", cluster="us", services=(str(moves),), attempts=1)
    run = RecoveryRun(id="1", plan=plan, source="eu", target="us", state=RecoveryState(state), steps=(step,))
    records = {keys.recovery_run(ServiceKey.parse(plan)): run}
    if closed_by is not None:
        switchover = Switchover(target="us", stage=SwitchoverStage.CLOSED, recovery_plan=closed_by)
        records[keys.active(DB)] = replace(FLEET.active[DB], switchover=switchover)
    return restore_world(with_resource(FLEET, recovery_plan()), records)


IN_US = ActiveRecord(cluster="us", change_id="second")
DISAGREEING = restore_world(FLEET, {keys.active(QUEUE): IN_US})
TCP_PORT = {"name": "db", "port": 5432, "protocol": "TCP"}
PLAIN = {"mode": "manual", "is_http_only": True, "is_only_observed": False, "plan": None, "revision": 0}


@rows(
    ("world", "expected"),
    {
        "a plain group": (FLEET, PLAIN | {"recovery_plan": "", "has_unfinished_run": False}),
        "a group without a record": (fleet(active=""), {"is_current": True, "revision": 0}),
        "the latest record of the group counts": (
            with_revisions(DISAGREEING, {keys.active(QUEUE): 1}),
            {"record": IN_US, "revision": 1},
        ),
        "a service without a record has joined": (
            DISAGREEING.evolve(active=DISAGREEING.active.delete(DB)),
            {"record": IN_US},
        ),
        "one service has a TCP port": (with_spec(FLEET, DB, ports=[TCP_PORT]), {"is_http_only": False}),
        "one service is only observed": (with_spec(FLEET, DB, mode="observe"), {"is_only_observed": False}),
        "the longest TTL counts": (with_spec(FLEET, QUEUE, dns={"ttl": {"max": "1h"}}), {"ttl_s": 3600}),
        "a run moves the group": (
            with_run("running"),
            {"recovery_plan": str(KEY), "plan": recovery_plan(), "has_unfinished_run": True},
        ),
        "a run moves another service": (with_run("running", moves=WEB), {"recovery_plan": ""}),
        "a run has stopped with the group open": (
            with_run("stopped"),
            {"recovery_plan": "", "has_unfinished_run": True},
        ),
        "a run has stopped with the group closed": (
            with_run("stopped", closed_by=str(KEY)),
            {"recovery_plan": str(KEY)},
        ),
        "another plan has closed the group": (with_run("stopped", closed_by="a/b"), {"recovery_plan": ""}),
        "the run that closed the group has ended": (
            with_run("aborted", closed_by=str(KEY)),
            {"recovery_plan": "", "has_unfinished_run": False},
        ),
    },
)
def test_the_state_of_a_group(world, expected):
    (group,) = observe_groups(world)
    assert fields_of(group, expected) == expected


@pytest.mark.parametrize(("member", "groups"), [(QUEUE, [("shop/queue",)]), (WEB, [])])
def test_a_service_selects_only_its_own_group(member, groups):
    assert [group.services for group in observe_groups(fleet(group=None), member)] == groups


@rows(
    ("gate", "partly_closed", "is_kept_closed"),
    {
        "the agent keeps all gateways closed": (GateReport(reason="why"), "", True),
        "a connected gateway may not open": (
            GateReport(is_open=True, reason="why", unconfirmed=("a", "b")),
            "why",
            False,
        ),
        "only a disconnected gateway is missing": (
            GateReport(is_open=True, reason="why", unconfirmed=("a",)),
            "",
            False,
        ),
    },
)
def test_why_an_active_cluster_is_not_open(gate, partly_closed, is_kept_closed):
    state = ClusterState(gates=(gate,), disconnected_gateways=frozenset("a"))
    assert (state.partly_closed, state.is_kept_closed) == (partly_closed, is_kept_closed)
