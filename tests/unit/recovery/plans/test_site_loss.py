# SPDX-License-Identifier: Apache-2.0
"""The answer to "Can we lose eu?" depends on etcd's members, and names what an operator would have to do."""

import pytest

from gtm.api.handlers.fleet import WhatIf
from gtm.model.document import GlobalService, Routing
from gtm.model.outage import MemberHealth
from gtm.recovery.plans.readiness.evidence import ANY_OBSERVER, Observer
from gtm.recovery.plans.readiness.sites import recovery_status
from gtm.routing.simulation.etcd_members import EtcdMembers
from gtm.routing.simulation.scenarios import settle_and_plan, settle_ledgers, with_demand
from gtm.store.fold import restore_world
from tests.support import standby_fleet, targets
from tests.support.single_active_fleet import silent
from tests.support.whatif import whatif_json
from tests.unit.routing import worlds

TARGETS = [{"cluster": "eu", "address": "192.0.2.1"}, {"cluster": "us", "address": "198.51.100.1"}]
FORCE_DOWN = "gtm override set eu force-down --force --reason 'eu is lost'"


def member(name, *, has_leader=True, **fields):
    return MemberHealth(name=name, responds=has_leader, has_leader=has_leader, **fields)


def etcd(*members, unprobed=()):
    probed = [member(each) if isinstance(each, str) else each for each in members]
    return EtcdMembers(
        probed=probed, listed=[*(each.name for each in probed if not each.is_learner), *unprobed]
    )


def answer(world, site, members=None, observer=ANY_OBSERVER):
    world, result = settle_and_plan(None, world)
    report = recovery_status(world, result.plan, observer, members)
    return next(entry for entry in report.sites if entry.site == site)


def web_fleet(routing=None, sites=("eu", "us"), **spec):
    service = targets.service({"order": ["eu", "us"]} | (routing or {}), targets=TARGETS, **spec)
    votes = targets.results(passing=[target["address"] for target in TARGETS])
    return targets.voted(targets.fleet(service, sites=sites), votes, sites)


def ready_fleet():
    return standby_fleet.checked(standby_fleet.fleet())


@pytest.mark.parametrize(
    ("members", "state"),
    [
        (etcd("eu", "us"), "ready"),
        (etcd("eu"), "not-ready"),
        (etcd("eu", member("us", is_learner=True)), "not-ready"),
        (etcd("eu", member("us", has_leader=False)), "not-ready"),
        (etcd("eu", unprobed=["us"]), "unknown"),
        (etcd("eu", "etcd-1", "etcd-2"), "unknown"),
        (etcd(member("eu", has_leader=False)), "unknown"),
        (EtcdMembers(probed=[member("eu")], listed=None), "unknown"),
        (etcd(), "unknown"),
        (None, "ready"),
    ],
)
def test_yes_needs_a_current_etcd_member_at_another_site(members, state):
    eu = answer(ready_fleet(), "eu", members)
    assert eu.state == state
    assert ("etcd" in " ".join(eu.reasons)) == (state != "ready")
    assert bool(eu.commands) == (state != "not-ready")


def test_the_site_without_a_member_can_be_lost():
    assert answer(ready_fleet(), "us", etcd("eu")).state == "ready"


@pytest.mark.parametrize("name", ["ap", "w-ap"])
def test_a_tie_breaker_makes_a_takeover_unnecessary(name):
    world = web_fleet({"withoutQuorum": "hold"}, sites=("eu", "us", "ap"))
    eu = answer(world, "eu", etcd("eu", "us", name))
    assert (eu.state, eu.reasons, eu.commands) == ("ready", (), ())
    assert answer(world, "eu", etcd("eu", "us", member(name, has_leader=False))).commands == (
        "gtm takeover us",
    )


def test_a_service_that_holds_its_answers_needs_a_takeover():
    world = web_fleet({"withoutQuorum": "hold"})
    eu = answer(world, "eu", etcd("eu", "us"))
    assert (eu.state, eu.commands) == ("ready", ("gtm takeover us",))
    assert "shop/web" in eu.reasons[0]
    assert answer(world, "us", etcd("eu", "us")).commands == ()
    assert answer(web_fleet(), "eu", etcd("eu", "us")).commands == ()


def test_a_loss_that_nothing_detects_is_named_as_whatif_names_it():
    world = web_fleet(healthCheck=None)
    (sentence,) = whatif_json(settle_ledgers(world), WhatIf(without=["eu"]), {}, ANY_OBSERVER)["undetected"]
    eu = answer(world, "eu")
    assert (eu.reasons, eu.commands) == ((sentence,), (FORCE_DOWN,))


def test_a_service_without_a_plan_gets_its_switchover():
    eu = answer(standby_fleet.without_plan(), "eu", etcd("eu", "us"))
    assert eu.commands == ("gtm takeover us", "gtm switchover shop/db --to us --fenced eu")


def test_no_command_recovers_to_a_site_that_is_down():
    assert answer(ready_fleet(), "eu").commands == ("gtm recovery run shop/shop --to us --fenced eu",)
    assert answer(silent(ready_fleet(), "us"), "eu").commands == ()
    assert answer(silent(standby_fleet.without_plan(), "us"), "eu").commands == ()
    without_etcd = Observer(is_current=False, failing_clusters=frozenset({"us"}))
    assert answer(ready_fleet(), "eu", etcd(), without_etcd).commands == ()
    without_etcd = Observer(is_current=False, failing_clusters=frozenset({"eu"}))
    assert answer(ready_fleet(), "eu", etcd(), without_etcd).commands


def warm_standby():
    """Without etcd's quorum, only the plan's run moves shop/web."""
    return restore_world(ready_fleet(), standby_fleet.web("us", 10, 10))


def with_load(world, rps):
    """Give shop/web a capacity of 10 requests/s per endpoint, and this demand."""
    web = world.global_services()[targets.WEB].model_dump(mode="json", by_alias=True)
    web["spec"]["capacity"] = {"requestsPerSecondPerEndpoint": 10}
    web = GlobalService.model_validate(web)
    world = world.evolve(documents=world.documents.set(web.key, web))
    return with_demand(world, {"shop/web": {"clients:default": rps}})


def loaded_fleet(rps):
    world = worlds.world(Routing(), healthy={"eu": 10, "us": 10})
    web = world.global_services()[targets.WEB]
    web = web.model_copy(update={"spec": web.spec.model_copy(update={"hosts": ()})})
    world = with_load(world.evolve(documents=world.documents.set(web.key, web)), 0)
    return with_demand(world, {"shop/web": {"cluster:us": rps}})


@pytest.mark.parametrize(
    ("state", "members", "result", "readiness"),
    [
        (web_fleet, None, "capacity-unknown", "ready"),
        (lambda: loaded_fleet(40), None, "ok", "ready"),
        (lambda: loaded_fleet(95), None, "failing", "not-ready"),
        (ready_fleet, etcd("eu", "us"), "caveat", "ready"),
        (warm_standby, etcd("eu", "us"), "caveat", "ready"),
        (lambda: with_load(ready_fleet(), 20), etcd("eu", "us"), "caveat", "ready"),
    ],
)
def test_the_answer_is_yes_only_if_whatif_agrees(state, members, result, readiness):
    world = settle_ledgers(state())
    verdict = whatif_json(world, WhatIf(without=["eu"]), {}, ANY_OBSERVER, members)["verdict"]
    eu = answer(world, "eu", members)
    assert (verdict["result"], eu.state) == (result, readiness), verdict
    assert readiness == "ready" or eu.reasons[0].startswith(verdict["summary"])


def test_whatif_fails_if_no_other_site_has_a_current_etcd_member():
    world, members = settle_ledgers(loaded_fleet(40)), etcd("eu", member("us", has_leader=False))
    verdict = whatif_json(world, WhatIf(without=["eu"]), {}, ANY_OBSERVER, members)["verdict"]
    eu = answer(world, "eu", members)
    assert (verdict["result"], eu.state) == ("failing", "not-ready")
    assert eu.reasons == (verdict["summary"],)


@pytest.mark.parametrize(("rps", "state"), [(5, "ready"), (50, "not-ready")])
def test_the_standby_needs_capacity_for_the_clients_that_a_takeover_would_move(rps, state):
    world = settle_ledgers(with_load(web_fleet({"withoutQuorum": "hold"}), rps))
    eu = answer(world, "eu", etcd("eu", "us"))
    assert (eu.state, eu.commands) == (state, ("gtm takeover us",)), eu.reasons
    assert "DNS would keep returning" in eu.reasons[-1]
