# SPDX-License-Identifier: Apache-2.0
"""A new Kubernetes cluster with the active cluster's name needs a switchover. eu is active."""

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from gtm.model.report import ClusterProfile
from gtm.model.single_active import ActiveRecord, GateReport
from gtm.recovery.switchover import machine
from gtm.recovery.switchover.observation import observe_groups
from gtm.routing.simulation.scenarios import settle_and_plan
from gtm.store import keys
from gtm.store.fold import restore_world
from gtm.store.memory import MemoryStore
from tests.support import targets
from tests.support.fleet_records import WEB, profile
from tests.support.single_active_fleet import CLUSTERS, DB, fleet, with_reports
from tests.unit.incidents.test_single_active import incidents
from tests.unit.recovery.switchover.test_machine import Operator
from tests.unit.routing.test_single_active import Fleet, service


def with_uid(world, uid, cluster="eu", *, is_external=False):
    gateways = tuple(replace(each, connect_only=is_external) for each in profile(cluster).gateways)
    stored = ClusterProfile(gateways=gateways, kubernetes_uid=uid)
    return restore_world(world, {keys.profile(cluster): stored})


def rebuilt(mode="manual", **options):
    world = with_uid(fleet(mode=mode, kubernetes_uid="old"), "new", **options)
    return with_reports(world, "eu", gate=GateReport(change_id="first", reason="the cluster was rebuilt"))


@pytest.mark.parametrize("mode", ["manual", "healthCheck"])
async def test_a_manager_ties_a_stored_record_to_its_cluster_once(mode):
    stored = await Fleet(MemoryStore()).join()
    await stored.apply(service(mode))
    await stored.report(us=0)
    before = stored.world.active[WEB]
    await stored.follow()
    assert stored.world.active[WEB] == before
    for uid in ("old", "new"):
        await stored.put(keys.profile("eu"), replace(profile("eu"), kubernetes_uid=uid))
        await stored.follow()
        assert stored.world.active[WEB] == replace(before, kubernetes_uid="old")


@pytest.mark.parametrize(("uid", "is_open"), [("old", True), (UNSET, True), ("new", False)])
def test_dns_leaves_a_rebuilt_cluster_that_has_no_gateway_to_close(uid, is_open):
    world, result = settle_and_plan(None, with_uid(fleet(kubernetes_uid="old"), "old", is_external=True))
    _, result = settle_and_plan(result.plan_cache, with_uid(world, uid, is_external=True))
    routes = result.plan.services[str(DB)].routes
    assert {name for route in routes for name in route.weights} == ({"eu"} if is_open else set())


def test_targets_outlive_a_rebuild():
    addresses = [{"cluster": "eu", "address": targets.FRA1}]
    world = targets.fleet(targets.service({"order": ["eu"], "singleActive": "manual"}, targets=addresses))
    record = ActiveRecord(cluster="eu", change_id="1", kubernetes_uid="old")
    cluster = fleet().clusters()["eu"]
    world = restore_world(world, {keys.active(targets.WEB): record, keys.document(cluster.key): cluster})
    _, result = settle_and_plan(None, with_uid(world, "new"))
    assert result.plan.services[str(targets.WEB)].active.cluster == "eu"


@pytest.mark.parametrize("is_external", [False, True])
def test_the_incident_names_both_ways_out(is_external):
    incident = incidents(rebuilt(is_external=is_external))["active-closed"]
    assert "eu was rebuilt" in incident.summary
    assert all(f"gtm switchover shop/db --to {name}" in incident.next_step for name in ("us", "eu"))


@pytest.mark.parametrize("is_external", [False, True])
@pytest.mark.parametrize("target", ["eu", "us"])
def test_a_switchover_opens_its_target(target, is_external):
    operator = Operator(rebuilt(is_external=is_external))
    operator.begin(to=target)
    operator.confirm(*CLUSTERS)
    operator.advance("dns-expired")
    assert (operator.active.cluster, operator.active.is_confirmed) == (target, True)
    assert operator.world.active[DB].kubernetes_uid is UNSET


def test_a_cancelled_switchover_does_not_open_the_rebuilt_cluster():
    operator = Operator(with_uid(fleet(kubernetes_uid="old"), "old"))
    operator.begin(to="us")
    operator.world = with_uid(operator.world, "new")
    assert machine.reopen(*observe_groups(operator.world), "nonce").is_for_another_cluster("new")
    operator.begin("abort")
    assert operator.world.active[DB].is_for_another_cluster("new")
