# SPDX-License-Identifier: Apache-2.0
"""Plans for services with targets: quorum, strategies, overrides, failback and external gateways."""

import pytest

from gtm.model.document import ClientMap
from gtm.model.ids import ServiceKey
from gtm.model.override import Action, Override
from gtm.model.persistent_map import Map
from gtm.model.plan import SourceKind
from gtm.model.reason import Reason
from gtm.model.report import ClusterProfile, Gateway, GatewayPorts, LocalityHealth, Served, ServiceReport
from gtm.model.vote import UNRESOLVED, AddressVote, TargetVotes, WitnessHeartbeat
from gtm.routing.compute import compute_plan, replan
from gtm.routing.guards.overrides import check_override
from gtm.routing.local_plan import ServiceLocalCheckResults, plan_with_local_results
from gtm.routing.simulation.scenarios import settle_ledgers
from gtm.store import keys
from gtm.store.fold import restore_world
from gtm.store.state_file import dump_world, load_world
from gtm.xds.snapshot import build_snapshot
from tests.support.targets import (
    CDN,
    FRA1,
    FRA2,
    NYC,
    TARGETS,
    WEB,
    answers,
    answers_of,
    checks_of,
    cluster,
    fleet,
    later,
    results,
    service,
    silenced,
    voted,
)

BOTH = {"fra": (100, FRA1, FRA2)}
AT_NYC = {"nyc": (100, NYC)}
PORTS = [{"name": "http", "port": 80}]
UP, DOWN = AddressVote(True), AddressVote(False, "refused")


def overridden(world, action, name="fra", **parts):
    override = Override(cluster=name, action=action, owner="o", reason="r", created_at=world.clock, **parts)
    assert check_override(world, override) == []
    return settle_ledgers(world.evolve(overrides=Map({"one": override})))


def with_agent(world, name, *addresses, healthy=4, **gateway):
    ports = GatewayPorts(ingress=15443, public=443)
    gateways = tuple(
        Gateway(name=f"gw-{each}", addresses=(each,), ports=ports, **gateway) for each in addresses
    )
    names = tuple(each.name for each in gateways)
    report = ServiceReport(
        localities=(LocalityHealth(total=4, healthy=healthy),), served=Served(ingress=names, public=names)
    )
    document = cluster(name, name, state="active")
    records = {
        keys.document(document.key): document,
        keys.profile(name): ClusterProfile(gateways=gateways),
        keys.heartbeat(name): WitnessHeartbeat(instance="one", sequence=1),
        keys.service_report(name, WEB): report,
    }
    return settle_ledgers(restore_world(world, records))


@pytest.mark.parametrize(
    ("failing", "expected"),
    [
        ((), BOTH),
        ((FRA1,), {"fra": (100, FRA2)}),
        ((FRA1, FRA2), AT_NYC),
        ((FRA1, FRA2, NYC), {"cdn": (100, CDN)}),
    ],
)
@pytest.mark.parametrize("sites", ["a", "ab", "abc"])
def test_failover_follows_each_address(failing, expected, sites):
    assert answers(fleet(sites=sites)) == BOTH
    assert answers(voted(fleet(sites=sites), results(*failing), sites)) == expected


def test_one_witness_of_several_removes_nothing():
    for sites in ("ab", "abc"):
        world = voted(fleet(sites=sites), results(FRA1, FRA2), "a")
        assert answers(world) == BOTH
        assert answers(silenced(world, sites[1:])) == BOTH


def test_witnesses_at_one_site_count_once():
    world = fleet(sites="abc")
    twin = world.documents[next(key for key in world.documents if key.name == "w-b")]
    twin = twin.model_copy(update={"spec": twin.spec.model_copy(update={"site": "a"})})
    world = restore_world(world, {keys.document(twin.key): twin})
    assert answers(voted(world, results(FRA1, FRA2), "ab")) == BOTH


def test_a_single_witness_removes_no_target_when_without_quorum_is_hold():
    world = fleet(service({"withoutQuorum": "hold"}), sites="a")
    assert answers(voted(world, results(FRA1, FRA2), "a")) == BOTH


def test_the_vote_of_a_silent_witness_neither_blocks_nor_causes_a_removal():
    healthy = silenced(voted(fleet(sites="abcd"), results(), "abcd"), "cd")
    assert answers(voted(healthy, results(FRA1, FRA2), "ab")) == AT_NYC
    isolated = silenced(voted(fleet(), results(FRA1, FRA2), "a"), "a")
    assert answers(voted(isolated, results(FRA1, FRA2), "b")) == BOTH
    failed = silenced(voted(fleet(sites="ab"), results(FRA1), "ab"), "a")
    assert answers(failed) == {"fra": (100, FRA2)}
    assert answers(voted(failed, results(), "b")) == BOTH


def test_a_restart_forgets_no_failure():
    restarted = load_world(dump_world(silenced(voted(fleet(), results(FRA1, FRA2)), "abc")))
    assert answers(restarted) == AT_NYC
    alone = voted(fleet(sites="a"), results(FRA1, FRA2), "a")
    assert answers(voted(alone, TargetVotes(), "a")) == AT_NYC


def test_votes_on_an_unchecked_target_are_ignored():
    failed = voted(fleet(), results(FRA1))
    unchecked = service(healthCheck=None)
    assert answers(restore_world(failed, {keys.document(unchecked.key): unchecked})) == BOTH


@pytest.mark.parametrize("strategy", ["weighted", "spray", "zone", "istioLocality", "nearest", "failover"])
def test_a_site_keeps_its_share_with_one_healthy_target(strategy):
    weights = {"fra": 3, "nyc": 1} if strategy == "weighted" else {}
    world = fleet(service({"strategy": strategy, "weights": weights}, targets=TARGETS[:3]))
    before, after = answers(world), answers(voted(world, results(FRA1)))
    assert after == before | {"fra": (before["fra"][0], FRA2)}
    assert answers(voted(world, results(FRA1, FRA2))) == AT_NYC


@pytest.mark.parametrize(("threshold", "share"), [(0, 100), ("50%", 100), (0.75, 67), (1, 50)])
def test_the_threshold_applies_to_targets(threshold, share):
    world = voted(fleet(service({"healthyThreshold": threshold})), results(FRA1))
    assert answers(world)["fra"] == (share, FRA2)


@pytest.mark.parametrize(("threshold", "share"), [(None, 35), (0, 100), (0.25, 100), (0.5, 50)])
def test_the_threshold_applies_to_agents(threshold, share):
    world = fleet(service({"healthyThreshold": threshold}, targets=None, ports=PORTS))
    world = with_agent(with_agent(world, "nyc", NYC), "fra", FRA1, healthy=1)
    assert answers(world)["fra"][0] == share


def test_nearest_uses_the_locality_of_a_cluster_without_an_agent():
    localities = [
        {"name": name, "locality": {"region": name}, "cidrs": [cidr]}
        for name, cidr in (("eu", "10.0.0.0/8"), ("us", "172.16.0.0/12"))
    ]
    spec = {"localities": localities, "default": "eu"}
    clients = ClientMap.model_validate({"metadata": {"name": "map"}, "spec": spec})
    nearest = service({"strategy": "nearest", "order": []})
    world = fleet(nearest, clients, cluster("fra", "eu", state="active"), cluster("nyc", "us"))
    assert (answers(world, locality="eu"), answers(world, locality="us")) == (BOTH, AT_NYC)
    assert list(world.witnesses()) == ["w-a", "w-b", "w-c"]
    assert {each.liveness for each in compute_plan(world)[0].clusters.values()} == {"FRESH"}
    assert answers(fleet(service(), cluster("fra", state="leaving"))) == AT_NYC


def test_all_down_selects_fail_open_no_data_or_a_fallback_cname():
    def plan(all_down):
        world = fleet(service({"allDown": all_down}, targets=TARGETS[:3]))
        return compute_plan(voted(world, results(FRA1, FRA2, NYC)))[0].services[str(WEB)]

    assert answers_of(plan("failOpen")) == BOTH
    assert answers_of(plan("noData")) == {}
    sorry = plan({"cname": "Sorry.example."})
    assert (sorry.routes[0].outcome.reason, sorry.fallback_cname) == (
        Reason.ALL_DOWN_FALLBACK,
        "sorry.example",
    )


EXPIRING = AddressVote(False, "certificate expires within 7d", fails_only_min_validity=True)


def failing(fra1, fra2, nyc):
    return TargetVotes(targets={FRA1: {FRA1: fra1}, FRA2: {FRA2: fra2}, NYC: {NYC: nyc}})


@pytest.mark.parametrize(
    ("fra1", "fra2", "nyc", "sites", "expected"),
    [
        (DOWN, DOWN, EXPIRING, "abc", AT_NYC),
        (DOWN, EXPIRING, EXPIRING, "abc", {"fra": (100, FRA2)}),
        (DOWN, DOWN, EXPIRING, "a", BOTH),
        pytest.param(DOWN, DOWN, AddressVote(False, EXPIRING.reason), "abc", BOTH, id="older witnesses"),
    ],
)
def test_the_last_resort_prefers_what_fails_only_min_validity(fra1, fra2, nyc, sites, expected):
    world = voted(fleet(service(targets=TARGETS[:3])), failing(EXPIRING, EXPIRING, EXPIRING))
    assert answers(world) == BOTH
    assert answers(voted(world, failing(fra1, fra2, nyc), sites)) == expected


def test_failback_applies_again_once_the_standbys_certificate_is_renewed():
    world = fleet(service({"failback": "manual"}, targets=TARGETS[:3]))
    world = voted(voted(world, failing(EXPIRING, EXPIRING, EXPIRING)), failing(DOWN, DOWN, EXPIRING))
    assert answers(voted(later(world, 60), failing(EXPIRING, EXPIRING, EXPIRING))) == BOTH
    renewed = later(voted(world, failing(DOWN, DOWN, UP)), 60)
    assert answers(voted(renewed, failing(EXPIRING, EXPIRING, UP))) == AT_NYC
    assert answers(later(voted(renewed, failing(UP, UP, UP)), 3600)) == AT_NYC


def test_drain_force_down_force_up_and_weight_overrides_apply_to_targets():
    draining = overridden(fleet(), Action.DRAIN, step=0.5, every_s=10)
    assert answers(draining) == {"fra": (50, FRA1, FRA2), "nyc": (50, NYC)}
    assert answers(later(draining, 10)) == AT_NYC
    assert answers(overridden(fleet(service(targets=TARGETS[:3])), Action.FORCE_DOWN)) == AT_NYC
    assert answers(later(overridden(voted(fleet(), results(FRA1, FRA2)), Action.FORCE_UP), 45)) == BOTH
    assert answers(overridden(fleet(), Action.WEIGHT, weight=30))["nyc"] == (70, NYC)


def test_the_last_cluster_cannot_be_drained():
    world = voted(fleet(service(targets=TARGETS[:3])), results(NYC))
    drain = Override(cluster="fra", action=Action.DRAIN, owner="o", reason="r", created_at=world.clock)
    assert "removes the last cluster" in check_override(world, drain)[0]


def recovered(world):
    return voted(voted(world, results(FRA1, FRA2)), results())


def test_ramps_failback_policies_and_damping_apply_to_targets():
    ramping = recovered(fleet())
    assert answers(ramping)["fra"][0] == 10
    assert answers(later(ramping, 45)) == BOTH
    assert answers(later(recovered(fleet(service({"failback": "manual"}))), 3600)) == AT_NYC
    delayed = recovered(fleet(service({"failback": {"after": "1m"}, "ramp": {"step": 1}})))
    assert (answers(later(delayed, 59)), answers(later(delayed, 60))) == (AT_NYC, BOTH)
    flapped = recovered(recovered(recovered(ramping)))
    route = compute_plan(flapped)[0].services[str(WEB)].routes[0]
    assert answers(flapped) == AT_NYC
    assert Reason.DAMPED in [each.because.reason for each in route.fallbacks]


def test_a_group_fails_over_together():
    world = voted(fleet(service(group="g"), service(name="api", group="g")), results(FRA1, FRA2))
    assert answers(world, ServiceKey("shop", "api")) == AT_NYC


def test_host_names_use_the_addresses_that_witnesses_resolve():
    world = fleet(service(targets=[{"cluster": "fra", "address": "lb.example"}, TARGETS[2]]))

    def seen(found):
        return TargetVotes(targets={"lb.example": found})

    starting = settle_ledgers(world)
    assert answers(starting) == AT_NYC
    assert answers(voted(starting, seen({FRA2: UP, FRA1: UP}))) == BOTH
    assert answers(voted(world, seen({FRA1: DOWN, FRA2: UP}))) == {"fra": (100, FRA2)}
    assert answers(voted(world, seen({UNRESOLVED: DOWN}))) == AT_NYC
    one_fails = voted(world, seen({FRA1: DOWN}), "a")
    assert answers(voted(one_fails, seen({FRA2: UP}), "b")) == {"fra": (100, FRA2)}
    assert answers(voted(one_fails, seen({FRA2: DOWN}), "b")) == AT_NYC


def test_a_cname_is_healthy_while_any_address_is():
    world = fleet(service(targets=[{"cluster": "fra", "cname": CDN}, TARGETS[2]]))
    assert answers(voted(world, TargetVotes(targets={CDN: {FRA1: DOWN, FRA2: UP}}))) == {"fra": (100, CDN)}
    assert answers(voted(world, TargetVotes(targets={CDN: {FRA1: DOWN, FRA2: DOWN}}))) == AT_NYC


def test_a_service_mixes_agents_and_targets():
    world = fleet(service(targets=TARGETS[2:], ports=PORTS))
    assert answers(with_agent(world, "fra", FRA1)) == {"fra": (100, f"gw-{FRA1}")}
    failed = with_agent(with_agent(world, "fra", FRA1, healthy=0), "ams", FRA2)
    assert answers(failed) == AT_NYC
    routes = compute_plan(failed)[0].services[str(WEB)].routes
    east_west = [route for route in routes if route.source.kind is SourceKind.CLUSTER]
    assert [[each.cluster for each in route.targets] for route in east_west] == [["ams"], ["ams"]]


def test_targets_replace_a_clusters_gateways_and_outlive_its_agent():
    world = with_agent(fleet(service(ports=PORTS)), "fra", "203.0.113.1", healthy=0)
    assert answers(world.evolve(heartbeats=world.heartbeats.delete("fra"))) == BOTH


def test_the_health_check_applies_to_external_gateways():
    world = fleet(service(targets=None, ports=PORTS))
    world = with_agent(with_agent(world, "fra", FRA1, FRA2, connect_only=True), "nyc", NYC)
    checks = checks_of(world)
    assert [(each.address_or_host_name, each.port, each.check.host) for each in checks] == [
        (FRA1, 443, "web.shop.test"),
        (FRA2, 443, "web.shop.test"),
    ]
    assert answers(voted(world, results(FRA1))) == {"fra": (100, FRA2)}
    assert answers(voted(world, results(FRA1, FRA2, NYC))) == {"nyc": (100, f"gw-{NYC}")}


def test_a_witness_gets_each_targets_key_port_and_host_to_check():
    targets = [
        {"cluster": "fra", "address": "2001:DB8::1", "port": 8443},
        {"cluster": "fra", "address": "lb.example", "check": False},
        *TARGETS[2:],
    ]
    checks = checks_of(fleet(service(targets=targets, hosts=["*.shop.test"])))
    assert [(each.target_key, each.port, each.check and each.check.host) for each in checks] == [
        ("[2001:db8::1]:8443", 8443, "www.shop.test"),
        ("lb.example", None, None),
        (NYC, 443, "www.shop.test"),
    ]


def test_a_service_without_ports_changes_nothing_for_gateways():
    world = with_agent(fleet(service(targets=None, ports=PORTS)), "ams", FRA1)
    dns_only = service(name="site")
    both = restore_world(world, {keys.document(dns_only.key): dns_only})
    plain, mixed = (build_snapshot(each, compute_plan(each)[0], "ams") for each in (world, both))
    assert mixed.resources == plain.resources


def test_a_vote_replans_only_its_service():
    world = fleet(service(), *(service(name=f"other-{number}") for number in range(20)))
    planned = replan(None, world)
    changed = restore_world(world, {keys.target_votes(f"w-{site}", WEB): results(FRA1) for site in "ab"})
    again = replan(planned.plan_cache, changed)
    assert again.replanned_or_deleted_services == {WEB}
    assert again.plan == compute_plan(changed)[0]
    quiet = changed.evolve(heartbeats=changed.heartbeats.delete("w-a"))
    assert replan(again.plan_cache, quiet).plan == compute_plan(quiet)[0] != again.plan


def local(world, votes=None, **more):
    found = ServiceLocalCheckResults(
        target_check_results=votes or TargetVotes(), **{"is_store_reachable": False} | more
    )
    plan = plan_with_local_results(replan(None, world).plan_cache.fleet, WEB, found)
    return plan and answers_of(plan)


def test_local_results_narrow_and_fail_over():
    world = voted(fleet(service(targets=TARGETS[:3])), results())
    assert local(world, results()) is None
    assert local(world, results(FRA1)) == {"fra": (100, FRA2)}
    assert local(world, results(FRA1, FRA2)) == AT_NYC
    assert local(world, results(FRA1, FRA2, NYC)) is None
    assert local(world, results(FRA1, FRA2, passing=())) is None
    assert local(world, results(FRA1, FRA2), is_store_reachable=True) is None
    assert local(silenced(world, "bc"), results(FRA1, FRA2), is_store_reachable=True) == AT_NYC
    assert local(overridden(world, Action.DRAIN, "nyc", step=1.0), results(FRA1, FRA2)) is None
    assert local(fleet(), results(FRA1, FRA2, NYC)) == {"cdn": (100, CDN)}
    assert local(fleet(service({"withoutQuorum": "hold"})), results(FRA1)) is None


def test_local_results_return_to_a_cluster_that_the_frozen_plan_excludes():
    two = fleet(service(targets=TARGETS[:3]))
    world = voted(two, results(FRA1, FRA2))
    assert local(world, results()) is None
    assert local(world, results(NYC, FRA2)) == {"fra": (100, FRA1)}


def test_local_results_prefer_a_cluster_in_rotation_to_an_unrecorded_recovery():
    world = voted(fleet(service({"order": ["nyc", "fra"]}, targets=TARGETS[:3])), results(NYC))
    assert local(world, results(FRA1)) == {"fra": (100, FRA2)}


def test_local_results_drop_a_failing_cluster_although_another_one_has_no_result_yet():
    targets = [*TARGETS[:3], {"cluster": "ams", "address": "203.0.113.1"}]
    world = voted(fleet(service({"strategy": "spray", "order": []}, targets=targets)), results())
    assert local(world, results(FRA1, FRA2)).keys() == {"nyc", "ams"}


def test_local_results_keep_the_last_address_of_a_family():
    world = fleet(service(targets=[*TARGETS, {"cluster": "fra", "address": "2001:db8::1"}]))
    assert local(world, results("2001:db8::1", FRA1)) == {"fra": (100, FRA2, "2001:db8::1")}


def test_local_results_apply_to_the_gateways_of_agents():
    def world(routing):
        plain = fleet(service(routing, targets=None, healthCheck=None, ports=PORTS))
        return with_agent(with_agent(plain, "fra", FRA1), "nyc", NYC)

    failed, passed = {"fra": frozenset({f"gw-{FRA1}"})}, {"nyc": frozenset({f"gw-{NYC}"})}
    checking = world({"withoutQuorum": "localChecks"})
    assert local(checking, failed_gateways_by_cluster=failed, passed_gateways_by_cluster=passed) == {
        "nyc": (100, f"gw-{NYC}")
    }
    assert local(checking, failed_gateways_by_cluster=failed) is None
    assert local(world({}), failed_gateways_by_cluster=failed, passed_gateways_by_cluster=passed) is None
