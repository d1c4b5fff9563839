# SPDX-License-Identifier: Apache-2.0
"""Gray failures that the simulator once handled wrongly, because few requests gave small samples."""

import pytest

from tests.simulation.baseline import regressions
from tests.simulation.run import simulate
from tests.simulation.scenario import Incident, Scenario, Site

SCENARIOS = {
    "the only other cluster fails briefly just after a shift, and all callers are public": Scenario(
        sites=(Site("c1", "eu"), Site("c2", "us")),
        incidents=(Incident("5xx", 80, 300, "c1"), Incident("5xx", 96, 6, "c2")),
        public_share=1.0,
        gray_action="shift",
    ),
    "an outage of the receiver leaves a mild failure with too small a trickle": Scenario(
        sites=(Site(name="c1", region="eu", latency_ms=10), Site(name="c2", region="us", latency_ms=10)),
        incidents=(
            Incident(kind="one-url", start_s=99, duration_s=300, cluster="c1", fraction=0.1),
            Incident(kind="fast-4xx", start_s=226, duration_s=6, cluster="c2", fraction=0.33),
            Incident(kind="dead", start_s=230, duration_s=20, cluster="c2"),
        ),
        strategy="istioLocality",
        rate=99.0,
        public_share=0.5,
        background_errors=0.005,
        gray_action="shift",
        ttl_s=(5, 10),
        request_timeout_s=15,
        declares_capacity=True,
        partial_family="answer",
        bake_s=60,
        seed=600006272,
    ),
    "a standby fails briefly just after a shift": Scenario(
        sites=(
            Site(name="c1", region="eu", ipv6=True),
            Site(name="c2", region="eu", ipv6=True),
            Site(name="c3", region="eu", ipv6=True),
        ),
        incidents=(
            Incident(kind="5xx", start_s=96, duration_s=300, cluster="c1"),
            Incident(kind="5xx", start_s=108, duration_s=6, cluster="c2"),
        ),
        strategy="failover",
        order=("c1", "c2", "c3"),
        rate=12.0,
        public_share=1.0,
        gray_action="shift",
        failback="manual",
        ramp=(0.25, 2),
        declares_capacity=True,
        partial_family="answer",
        seed=610011214,
    ),
    "a third of the requests hang in a quiet cluster": Scenario(
        sites=(
            Site(name="c1", region="eu", latency_ms=400, ipv6=True),
            Site(name="c2", region="eu", latency_ms=400),
        ),
        incidents=(
            Incident(kind="hang", start_s=70, duration_s=180, cluster="c1", fraction=0.33),
            Incident(kind="slow", start_s=183, duration_s=180, cluster="c2", slowdown=6),
        ),
        rate=12.0,
        background_errors=0.001,
        gray_action="shift",
        seed=610014098,
    ),
    "a slowdown restarts the small sample of a cluster that answers 4xx": Scenario(
        sites=(
            Site(name="c1", region="eu", capacity=0.533, weight=2),
            Site(name="c2", region="us", capacity=1.067, weight=4),
        ),
        incidents=(
            Incident(kind="fast-4xx", start_s=72, duration_s=180, cluster="c1", fraction=0.5),
            Incident(kind="managers-lost", start_s=129, duration_s=12),
            Incident(kind="slow", start_s=224, duration_s=12, cluster="c1"),
        ),
        strategy="weighted",
        rate=10.0,
        public_share=0.5,
        background_errors=0.005,
        gray_action="shift",
        failback=60,
        ramp=(0.25, 2),
        seed=610025524,
    ),
    "a shared failure ends during a ramp, and the peer reports that first": Scenario(
        sites=(
            Site(name="c1", region="eu", latency_ms=10, ipv6=True),
            Site(name="c2", region="eu", latency_ms=10, ipv6=True),
        ),
        incidents=(
            Incident(kind="fast-5xx", start_s=94, duration_s=60, cluster="c1", fraction=0.33),
            Incident(kind="bad-caller", start_s=155, duration_s=180, cluster="c2", fraction=0.5),
        ),
        strategy="failover",
        order=("c1", "c2"),
        rate=38.0,
        public_share=0.5,
        background_errors=0.005,
        gray_action="shift",
        seed=760000550,
    ),
    "a shift overloads a receiver that was already slow": Scenario(
        sites=(
            Site(name="c1", region="eu", capacity=1.067, weight=2, ipv6=True),
            Site(name="c2", region="us", capacity=0.533),
        ),
        incidents=(
            Incident(kind="5xx", start_s=85, duration_s=300, cluster="c1", fraction=0.5),
            Incident(kind="slow", start_s=108, duration_s=180, cluster="c2", slowdown=6),
            Incident(kind="hang", start_s=297, duration_s=20, cluster="c2"),
        ),
        strategy="weighted",
        rate=12.0,
        public_share=1.0,
        background_errors=0.005,
        gray_action="shift",
        failback="manual",
        bake_s=60,
        seed=790005289,
    ),
    "4xx responses of the receiver hide half of the errors that follow a shift": Scenario(
        sites=(Site(name="c1", region="eu"), Site(name="c2", region="us")),
        incidents=(
            Incident(kind="fast-4xx", start_s=88, duration_s=300, cluster="c1", fraction=0.5),
            Incident(kind="bad-caller", start_s=239, duration_s=60, cluster="c2"),
        ),
        rate=16.0,
        background_errors=0.001,
        gray_action="shift",
        seed=860000612,
    ),
    "a standby's first slow responses look like a hang": Scenario(
        sites=(
            Site(name="c1", region="eu", latency_ms=400, ipv6=True),
            Site(name="c2", region="us", latency_ms=400, ipv6=True),
        ),
        incidents=(
            Incident(kind="cold-cache", start_s=90, duration_s=300, cluster="c2"),
            Incident(kind="5xx", start_s=181, duration_s=180, cluster="c1", fraction=0.33),
        ),
        strategy="failover",
        order=("c1", "c2"),
        rate=33.0,
        public_share=0.5,
        background_errors=0.005,
        gray_action="shift",
        ramp=(0.25, 2),
        ttl_s=(5, 10),
        partial_family="answer",
        seed=950000691,
    ),
}


@pytest.mark.parametrize("name", SCENARIOS)
def test_the_outcome_is_no_worse_than_recorded(name):
    assert regressions(name, simulate(SCENARIOS[name])) == []


def test_a_mild_slowdown_just_after_the_start_does_not_hide_a_severe_one():
    scenario = Scenario(
        sites=(Site("c1", "eu"), Site("c2", "us")),
        incidents=(
            Incident("slow", 35, 265, "c1", slowdown=1.7),
            Incident("slow", 300, 300, "c1", slowdown=5),
        ),
        strategy="weighted",
        rate=2.5,
        gray_action="shift",
        seed=7,
    )
    assert simulate(scenario).ticks[590].gtm.load["c1"] < 0.7


@pytest.mark.parametrize("kind", ["fast-5xx", "slow"])
def test_a_nearly_idle_peer_does_not_delay_a_shift_to_a_busy_one(kind):
    scenario = Scenario(
        sites=(Site("c1", "eu", weight=50), Site("c2", "us", weight=49), Site("c3", "ap", weight=1)),
        incidents=(Incident(kind, 80, 200, "c1"),),
        strategy="weighted",
        gray_action="shift",
    )
    assert simulate(scenario).ticks[130].gtm.load["c1"] < 2
