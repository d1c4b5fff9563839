# SPDX-License-Identifier: Apache-2.0
"""The conditions for moving a single-active record without an operator."""

import dataclasses

import pytest

from gtm.health.target_quorum import UNRESOLVED, ClusterDestinations, DnsDestination
from gtm.model.ids import ServiceKey, Side
from gtm.model.ledger import ClusterLedger, HeartbeatLoss, Withdrawal
from gtm.model.lineage import Lineage, Takeover
from gtm.model.report import LocalityHealth
from gtm.routing.inputs.fleet import fleet_inputs_of
from gtm.routing.single_active.following import (
    _check_result,
    group_members,
    leader_changes,
    single_active_groups,
)
from gtm.store import keys
from gtm.store.fold import restore_world
from tests.support.fleet_records import WEB, cluster_document
from tests.support.single_active_fleet import (
    DB,
    QUEUE,
    failing,
    fleet,
    forced_down,
    silent,
    tcp_fleet,
    with_reports,
)

EU_TO_US = [("eu", "us")]


def moves(world):
    return [(change.previous, change.cluster) for change in leader_changes(fleet_inputs_of(world))]


def only_us_passes(mode="healthCheck", active="eu"):
    return failing(tcp_fleet(mode, active), "eu", "ap")


@pytest.mark.parametrize("mode", ["healthCheck", "leader"])
def test_the_record_stays_while_a_rival_takeover_is_known(mode):
    world = only_us_passes(mode)
    assert moves(world) == EU_TO_US
    rival = Lineage(id="rival", epoch=2, takeover=Takeover(id="rival", site="ap"))
    assert moves(world.evolve(rivals=(rival,))) == []


@pytest.mark.parametrize("mode", ["healthCheck", "leader"])
@pytest.mark.parametrize(
    ("failed", "expected"),
    [
        (["eu"], []),
        (["eu", "ap"], EU_TO_US),
        (["eu", "us"], [("eu", "ap")]),
        (["eu", "us", "ap"], []),
        (["us", "ap"], []),
    ],
)
def test_the_record_moves_only_to_the_single_cluster_that_passes(mode, failed, expected):
    assert moves(failing(tcp_fleet(mode), *failed)) == expected


@pytest.mark.parametrize(("mode", "expected"), [("healthCheck", [("", "us")]), ("manual", [])])
def test_a_service_without_a_record_opens_by_itself_unless_it_is_manual(mode, expected):
    assert moves(only_us_passes(mode, active="")) == expected


@pytest.mark.parametrize("key", [keys.active(DB), "config/globalservice/shop/db"])
@pytest.mark.parametrize(("field", "value"), [("rejected", "invalid"), ("held", 7)])
def test_the_record_stays_while_it_or_its_service_is_unreadable_or_pending_deletion(key, field, value):
    world = only_us_passes()
    assert moves(world.evolve(**{field: getattr(world, field).set(key, value)})) == []


def test_a_manual_service_does_not_stop_other_services_from_following():
    world = failing(fleet(mode="healthCheck", group=None), "eu", "ap")
    for manual in (DB, QUEUE):
        document = fleet(group=None).global_services()[manual]
        assert moves(restore_world(world, {keys.document(document.key): document})) == EU_TO_US


@pytest.mark.parametrize("mode", ["healthCheck", "leader"])
def test_the_record_never_moves_to_a_cluster_that_is_forced_down(mode):
    assert moves(forced_down(only_us_passes(mode), "us")) == []


def test_the_record_never_moves_to_a_cluster_whose_result_is_unknown():
    assert moves(silent(only_us_passes(), "us")) == []
    assert moves(with_reports(only_us_passes(), "us", doubt="the check timed out")) == []


def test_a_silent_cluster_that_last_passed_blocks_the_move_until_it_is_lost_or_forced_down():
    world = silent(failing(tcp_fleet("healthCheck"), "ap"), "eu")
    lost = ClusterLedger(silent=HeartbeatLoss(at=1.0), lost=Withdrawal(at=2.0))
    assert moves(world) == []
    assert moves(forced_down(world, "eu")) == EU_TO_US
    assert moves(restore_world(world, {keys.cluster_ledger("eu"): lost})) == EU_TO_US


@pytest.mark.parametrize(("healthy", "degraded"), [(0, 1), (1, 1)])
def test_a_degraded_endpoint_in_the_active_cluster_blocks_the_move(healthy, degraded):
    counts = LocalityHealth(total=2, healthy=healthy, degraded=degraded)
    assert moves(with_reports(only_us_passes(), "eu", localities=(counts,))) == []


def test_only_services_of_one_group_share_an_active_cluster():
    assert set(group_members(fleet(), DB)) == {DB, QUEUE}
    assert group_members(fleet(group=None), DB) == [DB]
    assert group_members(fleet(), WEB) == [WEB]


UNCONFIRMED_FAILURE = {"healthy": False, "is_health_provisional": True}


@pytest.mark.parametrize(
    ("active", "fields", "expected"),
    [
        ("eu", {"has_passing_majority": True}, "PASSES"),
        ("eu", {"has_health_check": False}, "PASSES"),
        ("eu", {}, "UNKNOWN"),
        ("eu", {"healthy": False}, "FAILS"),
        ("eu", UNCONFIRMED_FAILURE, "UNKNOWN"),
        ("us", UNCONFIRMED_FAILURE, "FAILS"),
        ("", UNCONFIRMED_FAILURE, "FAILS"),
        ("us", UNCONFIRMED_FAILURE | {"address_or_cname": UNRESOLVED}, "UNKNOWN"),
    ],
)
def test_a_target_passes_by_majority_and_the_active_one_fails_only_once_confirmed(active, fields, expected):
    target = DnsDestination(
        target_key="db", **{"address_or_cname": "192.0.2.1", "has_health_check": True} | fields
    )
    service = dataclasses.replace(
        fleet_inputs_of(tcp_fleet("healthCheck", active)).service_inputs(DB),
        destinations_by_cluster={"eu": ClusterDestinations((target,))},
    )
    assert _check_result(service, "eu").name == expected


def with_unreadable_report(world, cluster, *, has_last_good_copy):
    reports = world.services[DB] if has_last_good_copy else world.services[DB].delete(cluster)
    rejected = world.rejected.set(keys.service_report(cluster, DB), "invalid")
    return world.evolve(services=world.services.set(DB, reports), rejected=rejected)


@pytest.mark.parametrize("has_last_good_copy", [True, False])
@pytest.mark.parametrize("routing", [None, {"strategy": "nearest", "order": []}])
def test_an_unreadable_report_blocks_the_move_until_its_cluster_is_lost_or_forced_down(
    routing, has_last_good_copy
):
    world = failing(tcp_fleet("healthCheck", routing=routing), "eu", "ap")
    world = with_unreadable_report(world, "eu", has_last_good_copy=has_last_good_copy)
    lost = ClusterLedger(silent=HeartbeatLoss(at=1.0), lost=Withdrawal(at=2.0))
    assert moves(world) == []
    assert moves(forced_down(world, "eu", side=Side.PUBLIC)) == []
    assert moves(forced_down(world, "eu", service="shop/web")) == []
    assert moves(forced_down(world, "eu")) == EU_TO_US
    assert moves(restore_world(silent(world, "eu"), {keys.cluster_ledger("eu"): lost})) == EU_TO_US


@pytest.mark.parametrize(("unreadable", "other"), [(DB, QUEUE), (QUEUE, DB)])
def test_an_unreadable_report_does_not_stop_other_services_from_following(unreadable, other):
    world = failing(fleet(mode="healthCheck", group=None), "eu", "ap")
    world = world.evolve(rejected=world.rejected.set(keys.service_report("eu", unreadable), "invalid"))
    assert [change.services for change in leader_changes(fleet_inputs_of(world))] == [(other,)]


def test_the_record_never_moves_to_a_cluster_whose_report_is_unreadable():
    assert moves(with_unreadable_report(only_us_passes(), "us", has_last_good_copy=True)) == []


def test_an_unreadable_report_does_not_block_the_preference_of_gateways_that_follow_the_leader():
    assert moves(with_unreadable_report(only_us_passes("leader"), "eu", has_last_good_copy=False)) == EU_TO_US


@pytest.mark.parametrize("side", list(Side))
def test_forcing_one_listener_down_does_not_overrule_a_silent_cluster_that_last_passed(side):
    world = silent(failing(tcp_fleet("healthCheck"), "ap"), "eu")
    assert moves(forced_down(world, "eu", side=side)) == []


def test_the_record_never_moves_to_a_forbidden_region():
    region = fleet().clusters()["us"].spec.locality.region
    world = tcp_fleet("healthCheck", routing={"policy": {"forbiddenRegions": [region]}})
    assert moves(failing(world, "eu", "ap")) == []


@pytest.mark.parametrize("member", [DB, QUEUE])
def test_a_group_stays_if_any_one_of_its_services_cannot_move(member):
    world = failing(fleet(mode="healthCheck"), "eu", "ap")
    assert moves(world) == EU_TO_US
    assert moves(forced_down(world, "us", service=str(member))) == []
    for key in (keys.active(member), keys.service_report("eu", member)):
        assert moves(world.evolve(rejected=world.rejected.set(key, "invalid"))) == []


def test_groups_of_the_same_name_in_two_namespaces_are_separate():
    document, other = fleet().global_services()[DB], ServiceKey("other", "db")
    assert single_active_groups({DB: document, other: document}) == [[DB], [other]]


def test_a_policy_that_forbids_only_another_cluster_does_not_block_the_move():
    world = tcp_fleet("healthCheck", routing={"policy": {"forbiddenClusters": ["ap"]}})
    assert moves(failing(world, "eu", "ap")) == EU_TO_US


@pytest.mark.parametrize("mode", ["healthCheck", "leader"])
@pytest.mark.parametrize("state", ["joining", "leaving"])
def test_the_record_never_moves_to_a_cluster_that_is_not_active(mode, state):
    document = cluster_document("us", "us", state)
    assert moves(restore_world(only_us_passes(mode), {keys.document(document.key): document})) == []


def test_a_cluster_passes_while_any_one_of_its_targets_passes():
    passing, failed = (
        DnsDestination(target_key=key, address_or_cname="192.0.2.1", has_health_check=True, **fields)
        for key, fields in (("a", {"has_passing_majority": True}), ("b", {"healthy": False}))
    )
    service = dataclasses.replace(
        fleet_inputs_of(tcp_fleet("healthCheck")).service_inputs(DB),
        destinations_by_cluster={"eu": ClusterDestinations((passing, failed))},
    )
    assert _check_result(service, "eu").name == "PASSES"


def test_a_new_member_of_a_group_does_not_hide_the_previous_cluster():
    world = failing(fleet(mode="healthCheck"), "eu", "ap")
    assert moves(world.evolve(active=world.active.delete(QUEUE))) == EU_TO_US
