# SPDX-License-Identifier: Apache-2.0
"""Each rule for gray failures, on exact traffic."""

from itertools import pairwise

import pytest
from envoy.config.endpoint.v3.endpoint_pb2 import ClusterLoadAssignment

from gtm.control.diagnostics.service_health import impairment_problems
from gtm.health.shift_timing import may_be_due
from gtm.model.document.gray_failure import GrayFailurePart
from gtm.model.override import Action
from gtm.model.persistent_map import Map
from gtm.model.signals import Signal, merge_latency
from gtm.routing.compute import replan
from gtm.routing.explain import explain_service
from gtm.routing.guards.overrides import check_override
from gtm.xds.resources.cluster.endpoints import GatewayAddress, load_assignment
from gtm.xds.translator.priorities import (
    make_peer_lookup,
    resolve_service_peers,
    serialised_localities,
)
from tests.simulation.gray_loop import SHIFT, SIX, THREE, TWO, Loop, shifted, signal
from tests.support.fleet_records import CLIENTS, WEB, report
from tests.support.static_manager import StaticManager, active_alerts
from tests.unit.routing import worlds

STRATEGIES = {
    "nearest": {},
    "zone": {"strategy": "zone"},
    "spray": {"strategy": "spray"},
    "istio": {"strategy": "istioLocality"},
    "weighted": {"strategy": "weighted", "weights": {"eu": 1, "us": 1, "ap": 1}},
    "failover": {"strategy": "failover", "order": ("eu", "us")},
    "budget": {"change_budget": {"most": "5%", "every": "60s"}},
}


@pytest.mark.parametrize(
    ("names", "fault", "capacity"), [(TWO, "errors", None), (THREE, "latency", None), (SIX, "errors", 200)]
)
@pytest.mark.parametrize("strategy", STRATEGIES)
def test_an_impaired_cluster_keeps_a_trickle_and_returns(strategy, names, fault, capacity):
    loop = Loop(names, capacity=capacity and dict.fromkeys(names, capacity), **STRATEGIES[strategy])
    usual = loop.signals()["eu"].attempts
    getattr(loop, fault)["eu"] = 0.35 if fault == "errors" else 200
    loop.run(35)
    assert loop.record().percent == 5
    assert 0 < loop.signals()["eu"].attempts <= 0.07 * usual
    assert worlds.shares(loop.world, CLIENTS).get("eu", 0) <= 7
    loop.run(10)
    assert loop.record().percent == 5
    getattr(loop, fault).clear()
    loop.run(95)
    assert (loop.record(), loop.signals()["eu"].attempts) == (None, usual)


def test_the_return_follows_the_ramp():
    loop = shifted(ramp={"step": "25%", "every": "10s"})
    loop.errors.clear()
    loop.run(38)
    assert loop.history == [100, 20, 5]
    loop.run(20)
    assert loop.history[3:] == [25, 50]


def test_the_default_alerts_and_moves_nothing():
    loop = Loop(gray=None)
    before = loop.plan.services[str(WEB)].digest()
    loop.errors["eu"] = 0.35
    loop.run(30)
    manager = StaticManager()
    manager.world, manager.plan = loop.world, loop.plan
    (problem,) = (alert for alert in active_alerts(manager) if "shop/web" in alert)
    assert problem.startswith(
        "shop/web is impaired in eu: 35.0 % of 400 requests failed, against 0.0 % of 800"
    )
    assert loop.plan.services[str(WEB)].digest() == before, "0.1.0 planners must agree on the plan"
    loop.errors.clear()
    loop.run(12)
    assert not list(impairment_problems(loop.plan))
    loop.run(35)
    assert not loop.world.service_ledgers[WEB].impaired


def test_ignore_records_nothing():
    loop = Loop(gray=GrayFailurePart(action="ignore"))
    loop.errors["eu"] = 0.9
    loop.run(30)
    assert WEB not in loop.world.service_ledgers


def test_explain_gives_the_numbers():
    loop = shifted()
    texts = [each.text for each in explain_service(loop.world, loop.plan, WEB) if each.subject == "eu"]
    assert "5 %: eu is impaired by errors and keeps 5 % of its share" in texts
    assert (
        "when detected: 35.0 % of 400 requests failed, against 0.0 % of 800 in the other clusters "
        "(limits: 5.0 % errors, p90 90 ms)"
    ) in texts
    assert "1.0 requests/s; 35.0 % of 20 failed in 20 s; p90 30 ms" in texts


@pytest.mark.parametrize("names", [TWO, SIX])
def test_nothing_moves_when_all_clusters_fail_even_if_one_reports_first(names):
    loop = Loop(names)
    loop.errors["eu"] = 0.35
    loop.run(8)
    loop.errors = dict.fromkeys(names, 0.35)
    loop.run(60)
    assert (loop.history, loop.record()) == ([100], None)


def test_nothing_moves_when_too_many_clusters_are_impaired():
    loop = Loop()
    loop.errors = {"eu": 0.35, "us": 0.35}
    loop.run(100)
    assert loop.history == [100]
    assert [loop.record(name).blocker for name in TWO] == ["too-many"] * 2


def test_two_of_six_clusters_shift_together():
    loop = Loop(SIX, strategy="spray")
    loop.errors = {"eu": 0.35, "us": 0.35}
    loop.run(60)
    assert [loop.record(name).percent for name in TWO] == [5, 5]


@pytest.mark.parametrize("declared", [True, False])
def test_nothing_moves_when_the_others_lack_capacity(declared):
    loop = Loop(TWO, capacity={"eu": 40, "us": 30} if declared else None)
    if not declared:
        loop.world = loop.world.evolve(
            services=Map({WEB: loop.world.services[WEB].set("us", report("us", 2, 2))})
        )
    loop.errors["eu"] = 0.35
    loop.run(100)
    assert (loop.history, loop.record().blocker) == ([100], "no-capacity")


@pytest.mark.parametrize("callers", [{"eu": 20, "us": 20}, {"eu": 20, "us": 200, "ap": 200}])
def test_a_shift_is_undone_when_the_errors_follow(callers):
    loop = Loop(tuple(callers), callers=callers)
    loop.caller_errors["eu"] = 0.35
    loop.run(400)
    assert loop.history == [100, *[20, 5, 100] * 2], "a second shift rules out a coincidence"
    assert loop.record().blocker == "followed"
    assert loop.shares("us") == {"us": 100}


def test_a_shift_stays_while_the_other_cluster_is_only_slow():
    loop = shifted(TWO)
    loop.latency["us"] = 900
    loop.run(60)
    assert loop.history == [100, 20, 5]


def test_a_shift_that_overloads_the_other_cluster_is_not_repeated_soon():
    loop = shifted(TWO)
    loop.latency["us"], loop.errors["us"] = 900, 0.3
    loop.run(12)
    assert (loop.shares(), loop.record().blocker) == ({"eu": 100}, "no-capacity")
    del loop.latency["us"], loop.errors["us"]
    loop.run(500)
    assert loop.shares() == {"eu": 100}
    loop.run(160)
    assert loop.shares()["eu"] == 5


def test_a_shift_resumes_once_the_other_cluster_is_better_again():
    loop = shifted(TWO)
    loop.run(120)
    loop.errors["us"] = 1.0
    loop.run(12)
    assert (loop.shares(), loop.record().blocker) == ({"eu": 100}, "peers-degraded")
    del loop.errors["us"]
    loop.run(40)
    assert loop.shares()["eu"] == 5


def test_a_cluster_that_has_always_been_slower_keeps_its_traffic_until_it_slows_down():
    loop = Loop(TWO, latency={"eu": 200})
    loop.run(200)
    assert loop.history == [100]
    loop.latency["eu"] = 2000
    loop.run(35)
    assert loop.history == [100, 20, 5]


@pytest.mark.parametrize("gray", [SHIFT, None])
def test_a_cluster_that_answers_404_at_once_is_named_and_gets_no_more_traffic(gray):
    loop = Loop(TWO, gray=gray, latency=dict.fromkeys(TWO, 400))
    rejecting = Signal(attempts=400, window_s=20, by_outcome=True, statuses={404: 400})
    loop.edit = lambda signals: {"eu": signal(400, ms=400, by_outcome=True), "us": rejecting}
    loop.run(100)
    assert loop.history == [100]
    manager = StaticManager()
    manager.world, manager.plan = loop.world, loop.plan
    (alert,) = (alert for alert in active_alerts(manager) if "shop/web" in alert)
    assert alert.startswith("shop/web answers 4xx in us: 100.0 % of 400 requests, against 0.0 %")


def test_an_older_agents_fast_responses_do_not_make_the_other_cluster_slow():
    loop = Loop(TWO, latency=dict.fromkeys(TWO, 400))
    loop.latency["us"] = 1
    loop.run(100)
    assert loop.history == [100]


def test_the_only_cluster_with_callers_shifts_after_a_comparison():
    loop = Loop(TWO, callers={"eu": 20})
    loop.errors["eu"] = 0.35
    loop.run(35)
    assert loop.history == [100, 80, 20, 5]


def test_a_severe_failure_is_shifted_after_a_long_shared_one():
    loop = Loop(TWO, strategy="failover", order=TWO)
    loop.errors = {"eu": 0.35, "us": 0.35}
    loop.run(2000)
    assert set(loop.history) == {80, 100}
    loop.errors = {"eu": 0.35}
    loop.run(680)
    assert loop.history[-2:] == [20, 5]


def test_a_standby_with_the_same_mild_failure_is_compared_ever_more_rarely():
    loop = Loop(TWO, strategy="failover", order=TWO)
    loop.errors = {"eu": 0.12, "us": 0.12}
    loop.run(2000)
    assert loop.history == [100, *[80, 100] * 7]


def test_a_standby_that_fails_only_at_first_gets_the_traffic():
    loop = Loop(TWO, strategy="failover", order=TWO)
    loop.errors = {"eu": 0.35, "us": 0.35}
    loop.run(30)
    assert loop.history == [100, 80, 100]
    del loop.errors["us"]
    loop.run(70)
    assert loop.history[-1] == 5


@pytest.mark.parametrize(
    ("parts", "blocker"),
    [
        ({"callers": {"local": (200, 140), "public": (200, 0)}}, "one-caller"),
        ({"subsets": {"v1": signal(260), "v2": signal(140, 1.0)}}, "one-subset"),
        ({"subsets": {"v2": signal(140, 1.0)}}, "one-subset"),
        ({"subsets": {"v2": signal(400, 0.35)}}, "one-subset"),
    ],
)
def test_a_bad_caller_or_a_bad_canary_moves_nothing(parts, blocker):
    loop = Loop()
    loop.edit = lambda signals: signals | {"eu": signal(400, 0.35, **parts)}
    loop.run(100)
    assert (loop.history, loop.record().blocker) == ([100], blocker)


def test_a_subset_that_works_elsewhere_points_at_the_cluster():
    loop = Loop()
    loop.edit = lambda signals: {
        "eu": signal(400, 0.35, subsets={"v1": signal(260), "v2": signal(140, 1.0)}),
        "us": signal(400, subsets={"v1": signal(260), "v2": signal(140)}),
    }
    loop.run(35)
    assert loop.shares()["eu"] == 5


@pytest.mark.parametrize("callers", [{"eu": 20, "us": 20}, {"eu": 20}], ids=["peers", "standby"])
def test_a_shift_waits_while_the_errors_have_subsided(callers):
    loop = Loop(TWO, callers=callers)
    loop.edit = lambda signals: signals | {"eu": signal(400, 0.35, errors_subsided=True)}
    loop.run(60)
    assert loop.history == [100]
    assert any("errors have subsided" in each.text for each in explain_service(loop.world, loop.plan, WEB))
    loop.edit = lambda signals: signals | {"eu": signal(400, 0.35)}
    loop.run(45)
    assert loop.history[-1] == 5


def test_a_shift_that_is_no_longer_blocked_waits_while_the_errors_have_subsided():
    loop = Loop()
    loop.errors = {"eu": 0.35, "us": 0.35}
    loop.run(25)
    del loop.errors["us"]
    loop.edit = lambda signals: signals | {"eu": signal(400, 0.35, errors_subsided=True)}
    loop.run(100)
    assert (loop.history, loop.record().blocker) == ([100], None)


@pytest.mark.parametrize(
    "marginal",
    [signal(400, 0.1), Signal(attempts=400, window_s=20, latency=(0, 0, 0, 0, 0, 320, 0, 0, 0, 80))],
    ids=["errors", "latency"],
)
def test_a_sample_just_above_a_limit_must_last_90_seconds(marginal):
    loop = Loop()
    loop.edit = lambda signals: signals | {"eu": marginal}
    loop.run(98)
    assert loop.history == [100]
    loop.run(4)
    assert loop.history == [100, 20]


@pytest.mark.parametrize(("slow_percent", "is_shifted"), [(15, False), (40, True)])
def test_a_slow_url_in_all_clusters_shifts_only_a_cluster_with_far_more_slow_requests(
    slow_percent, is_shifted
):
    def with_slow_requests(percent):
        latency = merge_latency([signal(20 * (100 - percent)).latency, signal(20 * percent, ms=900).latency])
        return Signal(attempts=2000, window_s=20, latency=latency)

    loop = Loop(TWO)
    loop.edit = lambda _: {"eu": with_slow_requests(slow_percent), "us": with_slow_requests(8)}
    loop.run(120)
    assert (loop.history != [100]) is is_shifted


def test_a_shifted_cluster_that_has_no_callers_left_returns_without_a_sample():
    loop = shifted(TWO)
    loop.set_callers({"us": 20.0})
    loop.run(100)
    assert loop.record() is None


def test_missing_data_moves_nothing():
    loop = Loop(TWO)
    loop.errors["eu"] = 0.35
    loop.edit = lambda signals: {"eu": signals["eu"]}
    loop.run(60)
    assert loop.history == [100]
    for lost in ("signals", "heartbeat"):
        loop = shifted()
        loop.errors.clear()
        if lost == "signals":
            loop.edit = lambda signals: {}
        else:
            loop.world = loop.world.evolve(heartbeats=loop.world.heartbeats.delete("eu"))
        loop.run(300)
        assert loop.history == [100, 20, 5]


@pytest.mark.parametrize("how", ["failure", "drain"])
def test_an_impaired_cluster_takes_the_traffic_when_the_other_one_leaves(how):
    loop = shifted(TWO)
    if how == "failure":
        loop.set_healthy("us", 0)
    else:
        drain = worlds.override(Action.DRAIN, "us", step=1.0)
        loop.world = loop.world.evolve(overrides=drain)
    assert worlds.shares(loop.world, worlds.cluster_source("us")) == {"eu": 100}, "before any ledger write"
    loop.run(20)
    assert (loop.shares(), loop.record().blocker) == ({"eu": 100}, "no-capacity")


def test_a_drained_cluster_is_no_longer_reported_and_force_up_ends_a_shift():
    loop = shifted()
    forced = loop.world.evolve(overrides=worlds.override(Action.FORCE_UP))
    assert worlds.shares(forced, worlds.cluster_source("eu")) == {"eu": 100}
    loop.world = loop.world.evolve(overrides=worlds.override(Action.DRAIN, step=1.0))
    loop.run(1)
    assert (loop.record(), "eu" in loop.shares()) == (None, False)


def test_retries_reach_an_impaired_cluster_last():
    def fallbacks(loop):
        return [each.cluster for each in worlds.route(loop.world, worlds.cluster_source("us")).fallbacks]

    for name in ("ap", "eu"):
        loop = Loop()
        loop.errors[name] = 0.35
        loop.run(25)
        assert fallbacks(loop)[-1] == name


def test_a_cluster_that_fails_only_under_load_returns_ever_more_rarely():
    loop, returns = shifted(TWO), []
    for second in range(1200):
        loop.errors["eu"] = 0.35 if loop.shares()["eu"] > 30 else 0.0
        before = loop.shares()["eu"]
        loop.late.append(loop.signals())
        loop.world = loop.world.evolve(clock=loop.world.clock + 1, signals=Map({WEB: Map(loop.late[0])}))
        loop._plan()
        returns += [second] if before == 5 < loop.shares()["eu"] else []
    gaps = [later - earlier for earlier, later in pairwise(returns)]
    assert 2 <= len(gaps) <= 4
    assert gaps == sorted(gaps)


def test_the_trickle_of_a_long_failure_follows_the_demand():
    loop = Loop(TWO, callers=dict.fromkeys(TWO, 4.0))
    loop.errors["eu"] = 0.9
    shares = []
    for rate in (4.0, 200.0, 2.0, 200.0):
        loop.set_callers(dict.fromkeys(TWO, rate))
        loop.run(120)
        shares.append(loop.shares()["eu"])
    assert shares == [13, 5, 25, 5]


def test_manual_failback_holds_the_trickle():
    loop = shifted(failback="manual")
    loop.errors.clear()
    loop.run(200)
    assert (loop.shares()["eu"], loop.record().state) == (5, "recovering")
    texts = [line.text for line in explain_service(loop.world, loop.plan, WEB)]
    assert "waiting for `gtm failback`, because routing.failback is manual" in texts


def test_an_unclear_sample_names_the_time_until_the_share_doubles():
    loop = shifted()
    loop.edit = lambda signals: signals | {"eu": signal(40, 0.05)}
    loop.run(100)
    assert any(
        "the share doubles in 30 s" in line.text for line in explain_service(loop.world, loop.plan, WEB)
    )


def test_signals_that_change_no_decision_replan_nothing():
    loop = shifted()
    loop.run(15)
    noisy = loop.world.signals[WEB].set("us", signal(500, 0.01)).set("eu", signal(30, 0.4))
    later = loop.world.evolve(signals=Map({WEB: noisy}), clock=loop.world.clock + 1)
    assert not replan(loop.memory, later).replanned_or_deleted_services
    assert not may_be_due(loop.record(), loop.world.clock, loop.world.clock + 1), (
        "a steady shift costs nothing"
    )


def test_a_drain_that_leaves_only_an_impaired_cluster_is_rejected():
    loop = shifted(TWO)
    (refusal,) = check_override(loop.world, worlds.override(Action.DRAIN, "us")["x"])
    assert "drain of us leaves only impaired clusters (eu: 35.0 % of 400 requests failed" in refusal
    assert not check_override(loop.world, worlds.override(Action.DRAIN, "eu")["x"])


def test_a_subset_that_the_receiving_cluster_lacks_shifts_to_the_next_one():
    loop = shifted()
    (receiver,) = loop.shares().keys() - {"eu"}
    (third,) = set(THREE) - loop.shares().keys()
    gateways = {name: (("gw", (GatewayAddress(f"10.0.0.{n}", 15443),)),) for n, name in enumerate(THREE, 1)}
    lookup = make_peer_lookup({}, gateways)
    peers = resolve_service_peers(loop.plan.services[str(WEB)], THREE, lambda name, _: lookup(name, ("gw",)))

    def first_priority(unfit):
        body = load_assignment("v2", serialised_localities(peers, "eu", {}, unfit)).body
        groups = ClusterLoadAssignment.FromString(body).endpoints
        return sorted(each.load_balancing_weight.value for each in groups if each.priority == 0)

    assert first_priority({receiver}) == first_priority(()) == [5, 95]
    assert first_priority({receiver, third}) == [5], "only the impaired cluster has the subset"
