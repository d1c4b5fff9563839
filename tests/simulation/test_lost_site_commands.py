# SPDX-License-Identifier: Apache-2.0
"""What the verdict, `gtm status` and a takeover's preview say about a cluster behind a load balancer."""

import pytest
from msgspec.structs import replace
from rich.console import Console

from gtm.cli.commands.recovery.takeover import _show_plan
from gtm.control.diagnostics.doctor import DoctorInput, balancers
from gtm.control.writes.transactions import Actor
from gtm.manager.outage import _evaluate
from gtm.manager.outputs.local_answers import LocalCheckResults
from gtm.model.outage import MemberHealth
from gtm.model.vote import AddressVote
from gtm.recovery.plans.readiness.evidence import Observer
from gtm.recovery.plans.readiness.sites import recovery_status
from gtm.routing.simulation.etcd_members import EtcdMembers
from gtm.routing.simulation.loss_verdict import Cause
from gtm.routing.simulation.site_loss import assess_loss
from gtm.store import keys
from gtm.takeover.record import Decision
from gtm.takeover.takeover import Stage, TakeoverPlan
from tests.simulation.ingress_fleet import NO_RESPONSE, IngressFleet, Response
from tests.simulation.test_two_cluster_tutorial import SERVICE, WITHOUT_THE_SETTING, ZONE, tutorial_fleet


@pytest.mark.parametrize("has_login", [True, False])
@pytest.mark.parametrize("is_dead", [True, False])
def test_http_checks_outrank_a_load_balancer_that_accepts_connections(is_dead, has_login):
    fleet = IngressFleet(["shop/a", "shop/b"], ("eu", "us"), errors=at_eu(c=LOGIN))
    if has_login:
        fleet.export(C, spec={"healthCheck": {"protocol": "HTTPS"}})
    if is_dead:
        fleet.kill("eu")
    fleet.change(etcd_up=False)
    fleet.run(60)
    results = LocalCheckResults(
        votes={str(service): vote for service, vote in fleet.processes["dns-us"].votes.items()},
        gateways={
            name: {gateway.name: AddressVote(True) for gateway in profile.gateways}
            for name, profile in fleet.cycle.world.profiles.items()
        },
        connected=False,
    )
    checks = _evaluate(fleet.cycle, results, {}).clusters
    assert {name: bool(each.passed) for name, each in checks.items()} == {"eu": not is_dead, "us": True}


def test_a_takeover_previews_the_services_of_single_hosts():
    world = tutorial_fleet(WITHOUT_THE_SETTING, None).store.world
    decision = Decision(lineage_id="new", site="us", lost_sites=("eu",))
    plan = TakeoverPlan(stage=Stage.NEW, decision=decision, own=None, others={}, world=world)
    console = Console(width=200)
    with console.capture() as output:
        _show_plan(plan, Actor(name="alice", reason="eu is lost"), console)
    assert SERVICE in output.get()
    assert "does not change" not in output.get()


def test_doctor_does_not_warn_about_an_object_whose_hosts_have_their_own_services():
    world = tutorial_fleet(ZONE, None).cycle.world
    assert list(balancers(DoctorInput(world=world, now_s=0, heartbeat_s=5))) == []


def only_tcp(fleet):
    eu = fleet.store.world.clusters()["eu"]
    changed = eu.model_copy(update={"spec": eu.spec.model_copy(update={"ingress_check": "TCP"})})
    fleet.store.put(keys.document(eu.key), changed)


def own_check(protocol, **expect):
    check = {"protocol": protocol, "expect": expect}
    return lambda fleet: fleet.export("shop/a", spec={"healthCheck": check})


A, B, C = "shop/a", "shop/b", "shop/c"
LOGIN, SLOW, CACHED = Response(302), Response(200, delay_s=6), Response(200, {"Age": "1"})
WEAK = {A: Cause.WEAK_HEALTH_CHECK}


def at_eu(**responses):
    return {("eu", f"{name}.shop.example.com"): response for name, response in responses.items()}


@pytest.mark.parametrize(
    ("errors", "prepare", "causes"),
    [
        ({}, None, {}),
        (at_eu(c=LOGIN), None, {}),
        (at_eu(c=SLOW), None, {}),
        (at_eu(b=LOGIN, c=LOGIN), None, {}),
        ({"eu": SLOW}, None, {}),
        ({"eu": NO_RESPONSE}, None, dict.fromkeys([A, B, C], Cause.TCP_ONLY)),
        ({}, only_tcp, dict.fromkeys([A, B, C], Cause.TCP_ONLY)),
        (at_eu(a=LOGIN), own_check("HTTP"), WEAK),
        (at_eu(a=LOGIN), own_check("HTTPS"), WEAK),
        (at_eu(a=CACHED), own_check("HTTPS", status=[200]), WEAK),
        ({}, own_check("HTTPS", status=["200-599"]), WEAK),
        ({}, own_check("TCP"), WEAK),
        ({}, own_check("HTTP"), {}),
        ({}, own_check("HTTPS"), {}),
    ],
    ids=[
        *("up", "one login", "one slow", "two logins", "all slow", "firewall", "TCP only"),
        *("HTTP redirect", "HTTPS redirect", "cached", "any status", "own TCP", "own HTTP", "own HTTPS"),
    ],
)
def test_exactly_the_named_services_stay_behind_a_load_balancer_that_hangs(errors, prepare, causes):
    fleet = IngressFleet([A, B, C], errors=errors)
    if prepare:
        prepare(fleet)
    fleet.run(20)
    cycle = fleet.cycle
    verdict = assess_loss(cycle.plan_cache.fleet, cycle.plan, ["eu"])
    assert {gap.service: gap.cause for gap in verdict.gaps} == causes
    (eu,) = (site for site in recovery_status(cycle.world, cycle.plan).sites if site.site == "eu")
    assert (eu.state, bool(eu.reasons), bool(eu.commands)) == ("ready", bool(causes), bool(causes))

    fleet.kill("eu")
    own_responses = {place: response for place, response in errors.items() if response in (LOGIN, CACHED)}
    # A check that accepts any status passes only if the error comes in time.
    fleet.errors = {"eu": Response(504, delay_s=0 if causes == WEAK else 10)} | own_responses
    fleet.run(60)
    assert fleet.served_by("eu", "dns-us") == list(causes)


def test_a_page_that_is_cached_only_sometimes_proves_nothing_and_causes_no_writes():
    fleet = IngressFleet([A], errors=at_eu(a=CACHED))
    own_check("HTTPS")(fleet)
    fleet.run(10)
    votes = fleet.store.world.target_votes
    for errors in ({}, at_eu(a=CACHED), {}):
        fleet.errors = errors
        fleet.run(10)
        assert fleet.store.world.target_votes == votes
        assert any("has not proved" in warning for warning in fleet.warnings())


@pytest.mark.parametrize("interval_s", [15, 30])
def test_a_check_that_needs_over_a_minute_gets_no_plain_yes(interval_s):
    fleet = IngressFleet([A])
    fleet.export(A, spec={"healthCheck": {"protocol": "HTTPS", "interval": f"{interval_s}s"}})
    fleet.run(35)
    (eu,) = (each for each in recovery_status(fleet.cycle.world, fleet.cycle.plan).sites if each.site == "eu")
    fleet.kill("eu")
    fleet.run(60)
    caveat = "shop/a: DNS would drop eu late: its healthCheck takes up to 92 s to fail"
    assert list(eu.reasons) == [caveat for _ in fleet.served_by("eu", "dns-us")]
    assert (eu.state, eu.commands, bool(eu.reasons)) == ("ready", (), interval_s == 30)


@pytest.mark.parametrize(("nodes", "state"), [(["dns-ap"], "not-ready"), (["dns-ap", "dns-us"], "ready")])
def test_the_site_of_the_last_dns_node_cannot_be_lost(nodes, state):
    cycle = IngressFleet([A]).cycle
    heartbeats = {name: replace(cycle.world.heartbeats[name], roles=("dns",)) for name in nodes}
    world = cycle.world.evolve(heartbeats=cycle.world.heartbeats.update(heartbeats))
    etcd = EtcdMembers(
        probed=[MemberHealth(name=name, responds=True, has_leader=True) for name in ("ap", "eu", "us")],
        listed=["ap", "eu", "us"],
    )
    ap = recovery_status(world, cycle.plan, etcd=etcd).sites[0]
    assert (ap.site, ap.state) == ("ap", state)
    assert ("no DNS node is running at another site" in ap.reasons) == (state != "ready")


@pytest.mark.parametrize("has_etcd", [True, False])
def test_a_force_down_is_advised_only_while_etcd_can_record_it(has_etcd):
    fleet = IngressFleet([A])
    only_tcp(fleet)
    fleet.run(5)
    status = recovery_status(fleet.cycle.world, fleet.cycle.plan, Observer("dns-us", fleet.now_s, has_etcd))
    assert any("force-down" in command for site in status.sites for command in site.commands) == has_etcd
