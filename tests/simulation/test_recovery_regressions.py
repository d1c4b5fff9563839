# SPDX-License-Identifier: Apache-2.0
"""Scenarios in which the end of a gray failure was seen too late, or before it had happened."""

import pytest

from tests.simulation.baseline import regressions
from tests.simulation.properties import violations
from tests.simulation.run import simulate
from tests.simulation.scenario import Incident, Scenario, Site

SCENARIOS = {
    "a lucky stretch of the trickle looks like a recovery": Scenario(
        (Site("c1", "eu", weight=4), Site("c2", "us", weight=2), Site("c3", "ap", weight=2)),
        (Incident("fast-5xx", 78, 180, "c3", fraction=0.5), Incident("rollout", 200, 1)),
        strategy="weighted",
        rate=19.0,
        public_share=0.5,
        background_errors=0.005,
        gray_action="shift",
        seed=1339,
    ),
    "a small sample does not restart the failback delay": Scenario(
        sites=(
            Site(name="c1", region="eu", latency_ms=10, ipv6=True),
            Site(name="c2", region="us", latency_ms=10, ipv6=True),
        ),
        incidents=(
            Incident(kind="fast-5xx", start_s=94, duration_s=180, cluster="c1", fraction=0.33),
            Incident(kind="slow", start_s=180, duration_s=20, cluster="c2", slowdown=6),
            Incident(kind="dead", start_s=186, duration_s=20, cluster="c2"),
        ),
        rate=33.0,
        background_errors=0.001,
        gray_action="shift",
        failback=600,
        ramp=(0.25, 2),
        request_timeout_s=15,
        partial_family="answer",
        bake_s=60,
        seed=5101856,
    ),
    "a small sample with many 4xx responses is no recovery": Scenario(
        sites=(Site(name="c1", region="eu", latency_ms=10), Site(name="c2", region="us", latency_ms=10)),
        incidents=(
            Incident(kind="fast-4xx", start_s=91, duration_s=300, cluster="c1", fraction=0.33),
            Incident(kind="slow", start_s=290, duration_s=20, cluster="c1"),
        ),
        strategy="failover",
        order=("c1", "c2"),
        rate=21.0,
        public_share=0.5,
        gray_action="shift",
        ramp=(0.25, 2),
        ttl_s=(5, 10),
        request_timeout_s=15,
        bake_s=60,
        seed=11100187,
    ),
    "the slow responses of a slow service do not hide the end of its errors": Scenario(
        sites=(
            Site(name="c1", region="eu", latency_ms=2000, ipv6=True),
            Site(name="c2", region="us", latency_ms=400, ipv6=True),
        ),
        incidents=(
            Incident(kind="fast-5xx", start_s=97, duration_s=300, cluster="c1", fraction=0.33),
            Incident(kind="slow", start_s=159, duration_s=60, cluster="c2"),
        ),
        strategy="failover",
        order=("c1", "c2"),
        rate=17.0,
        public_share=1.0,
        background_errors=0.005,
        gray_action="shift",
        ramp=(0.25, 2),
        bake_s=60,
        seed=200000217,
    ),
    "the late timeouts of an ended hang do not count against moved requests": Scenario(
        sites=(
            Site(name="c1", region="eu", ipv6=True),
            Site(name="c2", region="us", ipv6=True),
            Site(name="c3", region="ap", ipv6=True),
        ),
        incidents=(
            Incident(kind="one-url", start_s=74, duration_s=180, cluster="c1", fraction=0.2),
            Incident(kind="hang", start_s=150, duration_s=12, cluster="c2"),
        ),
        rate=110.0,
        background_errors=0.005,
        gray_action="shift",
        ttl_s=(5, 10),
        request_timeout_s=15,
        declares_capacity=True,
        partial_family="answer",
        bake_s=60,
        seed=210000799,
    ),
    "a trickle that routes have shrunk is raised before its cluster counts as idle": Scenario(
        sites=(
            Site(name="c1", region="eu", latency_ms=10, ipv6=True),
            Site(name="c2", region="us", latency_ms=10, ipv6=True),
            Site(name="c3", region="ap", latency_ms=10, ipv6=True),
        ),
        incidents=(
            Incident(kind="slow", start_s=89, duration_s=300, cluster="c1"),
            Incident(kind="drain", start_s=294, duration_s=60, cluster="c3"),
        ),
        rate=52.0,
        public_share=1.0,
        background_errors=0.005,
        gray_action="shift",
        ramp=(0.25, 2),
        request_timeout_s=15,
        partial_family="answer",
        forbidden=("c2",),
        seed=300001139,
    ),
    "clients that residency binds to a shifted cluster exceed its reduced capacity": Scenario(
        sites=(
            Site(name="c1", region="eu"),
            Site(name="c2", region="us", ipv6=True),
            Site(name="c3", region="ap", ipv6=True),
        ),
        incidents=(
            Incident(kind="slow", start_s=92, duration_s=300, cluster="c1"),
            Incident(kind="crash", start_s=396, duration_s=20, cluster="c2"),
        ),
        strategy="failover",
        order=("c1", "c2", "c3"),
        rate=92.0,
        public_share=1.0,
        background_errors=0.005,
        gray_action="shift",
        ramp=(0.25, 2),
        declares_capacity=True,
        residency=(("ap", ("eu",)),),
        bake_s=60,
        seed=230001534,
    ),
    "a blocked shift starts long after its failure has become milder": Scenario(
        sites=(
            Site(name="c1", region="eu", latency_ms=2000, ipv6=True),
            Site(name="c2", region="us", latency_ms=400, ipv6=True),
        ),
        incidents=(
            Incident(kind="fast-4xx", start_s=84, duration_s=300, cluster="c1"),
            Incident(kind="fast-5xx", start_s=110, duration_s=180, cluster="c2", fraction=0.33),
            Incident(kind="one-url", start_s=316, duration_s=180, cluster="c2", fraction=0.1),
        ),
        rate=460.0,
        public_share=1.0,
        background_errors=0.005,
        gray_action="shift",
        ramp=(0.25, 2),
        ttl_s=(5, 10),
        partial_family="answer",
        seed=400000254,
    ),
    "a shifted cluster gets all traffic while its only receiver is out": Scenario(
        sites=(Site(name="c1", region="eu", latency_ms=150), Site(name="c2", region="us", latency_ms=150)),
        incidents=(
            Incident(kind="5xx", start_s=77, duration_s=180, cluster="c1"),
            Incident(kind="dead", start_s=172, duration_s=12, cluster="c2"),
            Incident(kind="slow", start_s=239, duration_s=20, cluster="c1", slowdown=6),
        ),
        rate=98.0,
        public_share=1.0,
        background_errors=0.005,
        gray_action="shift",
        failback=60,
        bake_s=60,
        seed=420001117,
    ),
    "a slow standby loses power, and its agent restarts without requests": Scenario(
        sites=(Site(name="c1", region="eu"), Site(name="c2", region="eu")),
        incidents=(
            Incident(kind="5xx", start_s=84, duration_s=6, cluster="c1"),
            Incident(kind="slow", start_s=91, duration_s=12, cluster="c2"),
            Incident(kind="dead", start_s=97, duration_s=60, cluster="c2"),
        ),
        rate=33.0,
        public_share=1.0,
        background_errors=0.005,
        gray_action="shift",
        request_timeout_s=15,
        seed=430001665,
    ),
    "the only receiver hangs and times out within a minute of a shift": Scenario(
        sites=(
            Site(name="c1", region="eu", latency_ms=10, ipv6=True),
            Site(name="c2", region="us", latency_ms=10, ipv6=True),
        ),
        incidents=(
            Incident(kind="one-url", start_s=96, duration_s=300, cluster="c2", fraction=0.2),
            Incident(kind="hang", start_s=162, duration_s=12, cluster="c1"),
            Incident(kind="slow", start_s=313, duration_s=20, cluster="c2", slowdown=6),
        ),
        rate=50.0,
        background_errors=0.005,
        gray_action="shift",
        failback=60,
        ramp=(0.25, 2),
        request_timeout_s=15,
        partial_family="answer",
        bake_s=60,
        seed=460001750,
    ),
    "old timeouts are matched with the slow successes of a naturally slow cluster": Scenario(
        sites=(
            Site(name="c1", region="eu", latency_ms=2000, ipv6=True),
            Site(name="c2", region="us", latency_ms=400, ipv6=True),
        ),
        incidents=(
            Incident(kind="hang", start_s=74, duration_s=300, cluster="c1", fraction=0.5),
            Incident(kind="slow", start_s=214, duration_s=12, cluster="c1"),
        ),
        rate=71.0,
        public_share=0.5,
        gray_action="shift",
        ttl_s=(5, 10),
        request_timeout_s=15,
        bake_s=60,
        seed=490001586,
    ),
    "a background error follows the end of a mild failure in a quiet cluster": Scenario(
        sites=(
            Site(name="c1", region="eu", latency_ms=10),
            Site(name="c2", region="us", latency_ms=10),
            Site(name="c3", region="ap", latency_ms=10),
        ),
        incidents=(
            Incident(kind="one-url", start_s=70, duration_s=300, cluster="c3", fraction=0.1),
            Incident(kind="drain", start_s=269, duration_s=6, cluster="c2"),
        ),
        strategy="spray",
        rate=18.0,
        public_share=1.0,
        background_errors=0.005,
        gray_action="shift",
        ramp=(0.25, 2),
        request_timeout_s=15,
        partial_family="answer",
        bake_s=60,
        seed=500000849,
    ),
    "another cluster's outage overloads the receiver just after a shift": Scenario(
        sites=(
            Site(name="c1", region="eu", capacity=1.067, weight=4, ipv6=True),
            Site(name="c2", region="us", capacity=0.267, ipv6=True),
            Site(name="c3", region="ap", capacity=0.267, ipv6=True),
        ),
        incidents=(
            Incident(kind="5xx", start_s=94, duration_s=300, cluster="c3"),
            Incident(kind="dead", start_s=117, duration_s=20, cluster="c1"),
        ),
        strategy="weighted",
        rate=150.0,
        background_errors=0.005,
        gray_action="shift",
        bake_s=60,
        seed=510000180,
    ),
    "a receiver that carried a shift for minutes becomes slow by itself": Scenario(
        sites=(
            Site(name="c1", region="eu"),
            Site(name="c2", region="us", ipv6=True),
            Site(name="c3", region="ap"),
            Site(name="c4", region="sa", ipv6=True),
            Site(name="c5", region="eu", ipv6=True),
        ),
        incidents=(
            Incident(kind="slow", start_s=84, duration_s=300, cluster="c5"),
            Incident(kind="slow", start_s=265, duration_s=180, cluster="c1"),
        ),
        rate=420.0,
        background_errors=0.005,
        gray_action="shift",
        ramp=(0.25, 2),
        bake_s=60,
        seed=520000078,
    ),
    "a lucky stretch just before the end of a failure": Scenario(
        sites=(
            Site(name="c1", region="eu", ipv6=True),
            Site(name="c2", region="us", ipv6=True),
            Site(name="c3", region="ap", ipv6=True),
        ),
        incidents=(
            Incident(kind="5xx", start_s=87, duration_s=180, cluster="c1", fraction=0.33),
            Incident(kind="slow", start_s=190, duration_s=60, cluster="c2", slowdown=6),
            Incident(kind="slow", start_s=212, duration_s=20, cluster="c2"),
        ),
        strategy="failover",
        order=("c1", "c2", "c3"),
        rate=22.0,
        public_share=0.5,
        background_errors=0.005,
        gray_action="shift",
        ramp=(0.25, 2),
        ttl_s=(5, 10),
        request_timeout_s=15,
        partial_family="answer",
        seed=530001872,
    ),
    "a hang is confirmed before most of its timeouts arrive": Scenario(
        sites=(
            Site(name="c1", region="eu", latency_ms=10),
            Site(name="c2", region="us", latency_ms=10),
            Site(name="c3", region="ap", latency_ms=10),
        ),
        incidents=(
            Incident(kind="hang", start_s=96, duration_s=300, cluster="c1", fraction=0.33),
            Incident(kind="crash", start_s=136, duration_s=60, cluster="c2"),
            Incident(kind="drain", start_s=268, duration_s=6, cluster="c3"),
        ),
        rate=38.0,
        public_share=0.5,
        gray_action="shift",
        request_timeout_s=15,
        partial_family="answer",
        residency=(("ap", ("eu", "us")),),
        bake_s=60,
        seed=540000885,
    ),
    "a standby starts to fail during a comparison of latency": Scenario(
        sites=(Site(name="c1", region="eu", ipv6=True), Site(name="c2", region="us")),
        incidents=(
            Incident(kind="slow-dependency", start_s=81, duration_s=180),
            Incident(kind="fast-5xx", start_s=102, duration_s=20, cluster="c2", fraction=0.33),
        ),
        strategy="failover",
        order=("c1", "c2"),
        rate=28.0,
        public_share=1.0,
        background_errors=0.001,
        gray_action="shift",
        request_timeout_s=15,
        bake_s=60,
        seed=551001788,
    ),
    "the first sample of the usual latency reads too high": Scenario(
        sites=(Site(name="c1", region="eu"), Site(name="c2", region="us", ipv6=True)),
        incidents=(Incident(kind="slow", start_s=92, duration_s=180, cluster="c2", slowdown=6),),
        strategy="weighted",
        rate=110.0,
        public_share=0.5,
        background_errors=0.001,
        gray_action="shift",
        failback="manual",
        ramp=(0.25, 2),
        ttl_s=(5, 10),
        declares_capacity=True,
        residency=(("eu", ("eu",)),),
        bake_s=60,
        seed=540002162,
    ),
    "the first sample of a peer's usual latency reads too low": Scenario(
        sites=(Site(name="c1", region="eu", latency_ms=400), Site(name="c2", region="us", latency_ms=400)),
        incidents=(
            Incident(kind="slow", start_s=74, duration_s=180, cluster="c1", slowdown=6),
            Incident(kind="slow", start_s=200, duration_s=20, cluster="c1"),
            Incident(kind="slow", start_s=213, duration_s=180, cluster="c2", slowdown=6),
        ),
        order=("c1", "c2"),
        rate=68.0,
        public_share=0.5,
        background_errors=0.005,
        gray_action="shift",
        ttl_s=(5, 10),
        partial_family="answer",
        seed=560005775,
    ),
}


@pytest.mark.parametrize("name", SCENARIOS)
def test_the_outcome_is_no_worse_than_recorded(name):
    assert regressions(name, simulate(SCENARIOS[name])) == []


def test_a_shift_starts_again_ten_minutes_after_its_receiver_seemed_overloaded():
    scenario = Scenario(
        sites=(Site("c1", "eu"), Site("c2", "us")),
        incidents=(
            Incident("5xx", 40, 800, "c1", fraction=0.6),
            Incident("slow", 70, 40, "c2"),
            Incident("5xx", 70, 40, "c2", fraction=0.9),
        ),
        strategy="weighted",
        rate=100,
        gray_action="shift",
        seed=1,
    )
    run = simulate(scenario)
    assert run.ticks[600].gtm.load["c1"] == pytest.approx(50)
    assert run.ticks[740].gtm.load["c1"] < 5
    assert violations(run) == []


def test_a_failure_that_the_receivers_own_failure_masked_for_minutes_is_no_relapse():
    scenario = Scenario(
        sites=(Site("c1", "eu"), Site("c2", "us")),
        incidents=(Incident("5xx", 85, 300, "c1", 0.5), Incident("5xx", 144, 180, "c2", 0.33)),
        rate=60,
        gray_action="shift",
        ramp=(0.25, 2),
    )
    assert simulate(scenario).normal_since_s() < 385 + 65


def test_shifts_that_the_standby_interrupted_do_not_delay_the_return():
    interruptions = [Incident("5xx", start_s, 30, "c2") for start_s in (150, 300)]
    scenario = Scenario(
        sites=(Site("c1", "eu"), Site("c2", "us")),
        incidents=(Incident("5xx", 75, 400, "c1", 0.3), *interruptions),
        strategy="failover",
        order=("c1", "c2"),
        gray_action="shift",
        seed=1,
    )
    assert simulate(scenario, gtm_only=True).normal_since_s() < 475 + 120
