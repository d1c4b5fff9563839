# SPDX-License-Identifier: Apache-2.0
"""The verdict on a lost site, and that whatif, doctor and recovery status all show it."""

from unittest.mock import patch

import pytest
from msgspec.structs import replace

from gtm.control.diagnostics.doctor import DoctorInput, find_risks
from gtm.model.ids import ServiceKey
from gtm.model.outage import MemberHealth
from gtm.recovery.plans.readiness.sites import forecast_loss, recovery_status
from gtm.routing.compute import replan
from gtm.routing.local_plan import plan_with_local_results
from gtm.routing.simulation import site_loss
from gtm.routing.simulation.etcd_members import EtcdMembers
from gtm.routing.simulation.impact import forecast_baseline
from gtm.routing.simulation.loss_verdict import Cause
from gtm.routing.simulation.losses import after_loss
from gtm.routing.simulation.site_loss import assess_loss
from gtm.routing.target_status import target_statuses
from tests.benchmarks.routing_worlds import Size, large_world
from tests.support.targets import FRA1, FRA2, NYC, TARGETS, fleet, results, service, voted

HOLD = {"withoutQuorum": "hold"}
FORCE_DOWN = "gtm override set fra force-down --force --reason 'fra is lost'"


def members(*names):
    probed = [MemberHealth(name=name, responds=True, has_leader=True) for name in names]
    return EtcdMembers(probed=probed, listed=names)


def checked(document, sites=("fra", "nyc", "ams")):
    return voted(fleet(document, sites=sites), results(), sites)


def verdict(world, lost="fra", etcd=None):
    planned = replan(None, world)
    return assess_loss(planned.plan_cache.fleet, planned.plan, [lost], etcd)


def gaps(world, lost="fra", etcd=None):
    return [(gap.service, gap.cause, gap.command) for gap in verdict(world, lost, etcd).gaps]


@pytest.mark.parametrize(
    ("etcd", "cause", "command"),
    [
        (members("fra", "nyc"), Cause.ETCD_QUORUM, "gtm takeover nyc"),
        (members("fra"), Cause.ETCD_QUORUM, ""),
        (members("etcd-0", "etcd-1", "etcd-2"), Cause.ETCD_UNKNOWN, FORCE_DOWN),
        (EtcdMembers(probed=[], listed=None), Cause.ETCD_UNKNOWN, FORCE_DOWN),
    ],
)
def test_a_service_that_holds_its_answers_needs_etcd_to_survive(etcd, cause, command):
    world = checked(service(HOLD))
    assert verdict(world, etcd=members("fra", "nyc", "ams")).is_plain_yes
    assert verdict(checked(service()), etcd=etcd).is_plain_yes
    assert gaps(world, etcd=etcd) == [("shop/web", cause, command)]


def test_all_three_commands_show_the_same_gap():
    world, etcd = checked(service(HOLD)), members("fra", "nyc")
    planned, reason = replan(None, world), "etcd would lose its quorum, and withoutQuorum is hold"
    (whatif,) = after_loss(world, planned, ["fra"], etcd=etcd).undetected_loss_warnings
    (site,) = (each for each in recovery_status(world, planned.plan, etcd=etcd).sites if each.site == "fra")
    risks = find_risks(DoctorInput(world=world, now_s=0, heartbeat_s=5, etcd_members=(), etcd=etcd))
    assert whatif.endswith(reason)
    assert (site.reasons, site.commands) == ((whatif,), ("gtm takeover nyc",))
    assert [risk.kind for risk in risks if risk.message.endswith(f"shop/web: {reason}")] == ["targets"]


@pytest.mark.parametrize(
    ("etcd", "result", "summary"),
    [
        (members("fra", "nyc", "ams"), "capacity-unknown", "all services stay available"),
        (members("fra", "nyc"), "caveat", "etcd would lose its quorum"),
        (members("fra"), "failing", "no other site has a current etcd member"),
        (members("etcd-0", "etcd-1", "etcd-2"), "caveat", "the site of etcd member etcd-0 is unknown"),
        (EtcdMembers(probed=members("fra").probed, listed=["fra", "nyc"]), "caveat", "member nyc is unknown"),
        (EtcdMembers(probed=[], listed=None), "caveat", "the state of etcd's members is unknown"),
    ],
)
def test_whatif_is_plainly_ok_only_if_etcd_is_known_to_keep_its_quorum(etcd, result, summary):
    world = checked(service())
    planned = replan(None, world)
    loss, baseline = after_loss(world, planned, ["fra"], etcd=etcd), forecast_baseline(world, planned.plan)
    outlook, _ = forecast_loss(baseline, world, loss, (), ["fra"], is_current=True, has_etcd=True)
    assert outlook.verdict.result == result
    assert summary in outlook.verdict.summary


@pytest.mark.parametrize(("bound_to", "cause"), [(None, Cause.NO_OTHER_CLUSTER), ("fra", Cause.BOUND)])
def test_a_service_with_nowhere_else_to_run_is_named(bound_to, cause):
    alone = service({"order": ["fra"]}, targets=TARGETS[:2], boundTo=bound_to)
    assert gaps(checked(alone)) == [("shop/web", cause, "")]


def test_a_check_that_has_stopped_running_detects_no_loss():
    world = voted(fleet(service(), sites=("ams",)), replace(results(), errors=(FRA1, FRA2)), ["ams"])
    assert [gap.cause for gap in verdict(world).gaps] == [Cause.WITNESS_CANNOT_CHECK]
    inputs = replan(None, world).plan_cache.fleet.service_inputs(ServiceKey.parse("shop/web"))
    texts = {status.target: str(status) for status in target_statuses(world, inputs)}
    assert "no current result" in texts[FRA1]
    assert "w-ams: cannot run the check, which last passed" in texts[FRA1]
    assert "is healthy; w-ams: passes" in texts[NYC]


def test_a_standby_that_is_down_is_nowhere_to_run():
    world = fleet(service({"order": ["fra", "nyc"]}, targets=TARGETS[:3]))
    assert gaps(voted(world, results(NYC))) == [("shop/web", Cause.NO_OTHER_CLUSTER, "")]


def test_a_standby_that_dns_does_not_return_can_be_lost():
    answer = verdict(checked(service(healthCheck=None)), "nyc")
    assert answer.is_plain_yes
    assert [gap.cause for gap in answer.standby_gaps] == [Cause.NO_HEALTH_CHECK]


def test_without_a_quorum_every_node_must_reach_another_cluster():
    sites, etcd = ("fra", "nyc", "ams"), members("fra", "nyc")
    world = voted(checked(service(targets=TARGETS[:3])), results(NYC, passing=[FRA1, FRA2]), ["ams"])
    assert verdict(world, etcd=members(*sites)).is_plain_yes
    assert gaps(world, etcd=etcd) == [("shop/web", Cause.NO_PASSING_ALTERNATIVE, "gtm takeover nyc")]


def test_with_an_unknown_quorum_a_service_must_also_move_if_etcd_survives():
    """Two witnesses fail the standby. Without fra they outvote the DNS node, unless etcd is down too."""
    witnesses = ("ams", "lon")
    world = checked(service(targets=TARGETS[:3]), ("fra", "nyc", *witnesses))
    for name in (f"w-{site}" for site in witnesses):
        heartbeat = replace(world.heartbeats[name], roles=("witness",))
        world = world.evolve(heartbeats=world.heartbeats.set(name, heartbeat))
    world = voted(world, results(NYC, passing=[FRA1, FRA2]), witnesses)
    gap = ("shop/web", Cause.NO_OTHER_CLUSTER, "")
    assert gaps(world, etcd=members("fra", "nyc")) == []
    assert gaps(world, etcd=members("fra", "nyc", "ams")) == [gap]
    assert gaps(world, etcd=members("etcd-0", "etcd-1", "etcd-2")) == [gap]


def test_services_with_a_capacity_and_callers_in_other_clusters_get_a_verdict():
    """Their callers compete with DNS clients for the capacity."""
    world = large_world(Size(services=3, clusters=5, presence=1.0, load=0.7))
    lost = min(world.clusters())
    assert verdict(world, lost).is_plain_yes
    assert [cause for _, cause, _ in gaps(world, lost, members("unknown"))] == [Cause.NO_DNS_NODE] * 3


def test_a_service_that_runs_in_only_some_clusters_gets_a_verdict_for_each():
    """A lost cluster's links fail, also to the clusters of a service that it only calls."""
    world = large_world(Size(services=6, clusters=5, presence=0.5, load=0.3))
    for lost in world.clusters():
        assert {gap.cluster for gap in verdict(world, lost).gaps} <= {lost}


def test_equivalent_services_share_a_local_plan_but_no_other_service_does():
    sites, etcd = ("fra", "nyc", "ams"), members("fra", "nyc")
    world = checked(service(targets=TARGETS[:3]))
    ((key, original),) = world.global_services().items()
    cut_off = voted(world, results(NYC, passing=[FRA1, FRA2]), ["ams"])
    states = {"web1": world, "web2": cut_off, "web3": world, "web4": cut_off}
    for name, state in states.items():
        metadata = original.metadata.model_copy(update={"name": name})
        spec = original.spec.model_copy(update={"hosts": (f"{name}.shop.test",)})
        copy = original.model_copy(update={"metadata": metadata, "spec": spec})
        world = world.evolve(
            documents=world.documents.set(copy.key, copy),
            target_votes=world.target_votes.set(copy.service, state.target_votes[key]),
        )
    assert verdict(world, etcd=members(*sites)).is_plain_yes
    with patch.object(site_loss, "plan_with_local_results", wraps=plan_with_local_results) as plan:
        assert [name for name, _, _ in gaps(world, etcd=etcd)] == ["shop/web2", "shop/web4"]
    assert {call.args[1].name for call in plan.call_args_list} == {"web", "web2", "web4"}
