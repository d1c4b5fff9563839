# SPDX-License-Identifier: Apache-2.0
"""Scenarios in which a gray failure shift did harm, came too late or lasted too long."""

from dataclasses import replace

import pytest

from tests.simulation.baseline import regressions
from tests.simulation.run import is_normal, simulate
from tests.simulation.scenario import Incident, Scenario, Site

EU_US = (Site("c1", "eu", latency_ms=400), Site("c2", "us", latency_ms=400))
SHIFTING = Scenario(EU_US, gray_action="shift", ramp=(0.25, 2))


def with_incidents(*incidents, **settings):
    return replace(SHIFTING, incidents=incidents, **settings)


SCENARIOS = {
    "a mild failure at a low rate needs a large trickle to show its end": with_incidents(
        Incident("one-url", 75, 300, "c1", fraction=0.1),
        sites=tuple(
            Site(name, region, latency_ms=150, ipv6=True)
            for name, region in (("c1", "eu"), ("c2", "us"), ("c3", "ap"))
        ),
        strategy="zone",
        rate=6.4,
        public_share=0.5,
        background_errors=0.005,
        declares_capacity=True,
        partial_family="answer",
        seed=65131870,
    ),
    "a slow cluster keeps its traffic while another waits for its failback": with_incidents(
        Incident("slow", 77, 300, "c2", slowdown=6),
        Incident("slow", 287, 180, "c1", slowdown=6),
        sites=(Site("c1", "eu"), Site("c2", "eu"), Site("c3", "eu")),
        strategy="istioLocality",
        rate=450.0,
        failback=60,
    ),
    "rounded weights make the trickle too small": with_incidents(
        Incident("5xx", 74, 20, "c2"),
        sites=(Site("c1", "eu", latency_ms=10, ipv6=True), Site("c2", "eu", latency_ms=10)),
        strategy="istioLocality",
        rate=34.0,
        public_share=0.5,
        background_errors=0.005,
        seed=65131622,
    ),
    "a shift resumes during the receiver's ramp, whose end shrinks the trickle": with_incidents(
        Incident("fast-5xx", 91, 300, "c1", fraction=0.33),
        Incident("crash", 159, 20, "c2"),
        sites=(Site("c1", "eu", latency_ms=250), Site("c2", "us")),
        rate=79.0,
        public_share=1.0,
        background_errors=0.001,
        ramp=(0.1, 5),
        ttl_s=(5, 10),
        declares_capacity=True,
        seed=65131714,
    ),
    "one cluster answers 404 at once": with_incidents(Incident("fast-4xx", 40, 120, "c2")),
    "one cluster answers 503 at once": with_incidents(Incident("fast-5xx", 40, 120, "c2")),
    "the receiver is briefly slow": with_incidents(
        Incident("5xx", 40, 240, "c2"), Incident("slow", 120, 12, "c1", slowdown=6)
    ),
    "gateways keep their requests until a weighted cluster is shifted": with_incidents(
        Incident("slow", 77, 300, "c1"),
        sites=(Site("c1", "eu", weight=4), Site("c2", "us")),
        strategy="weighted",
        rate=26,
        public_share=1.0,
        declares_capacity=True,
    ),
    "a cluster fails while a slow one is shifted": with_incidents(
        Incident("slow", 40, 200, "c1", slowdown=6),
        Incident("5xx", 110, 90, "c3"),
        sites=(Site("c1", "eu"), Site("c2", "us"), Site("c3", "ap")),
    ),
    "a slow cluster's trickle has a few errors by chance": with_incidents(
        Incident("slow", 94, 300, "c2", slowdown=6),
        Incident("slow", 326, 20, "c1", slowdown=6),
        sites=(Site("c1", "eu"), Site("c2", "us"), Site("c3", "ap")),
        rate=33,
        public_share=0.5,
        background_errors=0.005,
        ttl_s=(5, 10),
        request_timeout_s=15,
        seed=710388,
    ),
    "the only allowed cluster hangs": with_incidents(Incident("hang", 40, 90, "c2"), forbidden=("c1",)),
    "a third of the requests hang": with_incidents(Incident("hang", 40, 180, "c1", fraction=0.33)),
    "the requests hang until a timeout": with_incidents(
        Incident("hang", 40, 180, "c1"), request_timeout_s=15
    ),
    "all requests of a quiet service time out": with_incidents(
        Incident("hang", 79, 300, "c1"), rate=5.9, public_share=0.5, request_timeout_s=15, seed=100416
    ),
    "a slow dependency recovers before the failure ends": with_incidents(
        Incident("5xx", 86, 300, "c1", fraction=0.5),
        Incident("slow-dependency", 155, 180),
        sites=(Site("c1", "eu"), Site("c2", "us")),
        strategy="spray",
        rate=19,
        public_share=1.0,
        ramp=(0.1, 5),
        seed=500,
    ),
    "the agent is cut off until just before the recovery": with_incidents(
        Incident("slow", 93, 60, "c1", slowdown=6),
        Incident("checker-network", 132, 20),
        sites=(Site("c1", "eu"), Site("c2", "us")),
        rate=170,
        public_share=0.5,
        background_errors=0.005,
        seed=80358,
    ),
    "a shifted cluster gets no requests": with_incidents(
        Incident("5xx", 71, 180, "c1"),
        Incident("5xx", 167, 180, "c2"),
        sites=(Site("c1", "eu"), Site("c2", "eu")),
        public_share=1.0,
        declares_capacity=True,
    ),
    "the primary fails while the service has one subset": with_incidents(
        Incident("fast-5xx", 87, 300, "c1"),
        Incident("rollout", 289, 1),
        strategy="failover",
        order=("c1", "c2"),
    ),
    "a shift for latency overloads the receiver only slightly": with_incidents(
        Incident("slow", 91, 180, "c1", slowdown=20),
        sites=(Site("c1", "eu", 150, capacity=0.8), Site("c2", "us", 150, capacity=0.8)),
        strategy="spray",
        rate=290,
        request_timeout_s=15,
        seed=200096,
    ),
    "a forbidden cluster's gateway has a route to the shifted cluster": with_incidents(
        Incident("fast-5xx", 84, 180, "c2", fraction=0.33),
        sites=(Site("c1", "eu"), Site("c2", "us"), Site("c3", "ap")),
        forbidden=("c1",),
        rate=64,
        public_share=1.0,
    ),
    "a second cluster fails while the first has only a trickle": with_incidents(
        Incident("5xx", 40, 60, "c1"),
        Incident("5xx", 140, 200, "c3"),
        sites=(Site("c1", "eu"), Site("c2", "us"), Site("c3", "ap")),
        failback="manual",
        declares_capacity=True,
    ),
    "a comparison starts just after an outage has ended": with_incidents(
        Incident("crash", 77, 20, "c2"),
        Incident("crash", 91, 6, "c1"),
        strategy="failover",
        order=("c1", "c2"),
        sites=(Site("c1", "eu"), Site("c2", "us")),
        rate=480,
        public_share=1.0,
        seed=500007,
    ),
    "the standby fails during the first comparison": with_incidents(
        Incident("5xx", 40, 300, "c1"), Incident("5xx", 40, 40, "c2"), strategy="failover", order=("c1", "c2")
    ),
    "a shift is undone and repeated while the standby's cache is cold": Scenario(
        sites=(
            Site(name="c1", region="eu", latency_ms=150, ipv6=True),
            Site(name="c2", region="us", latency_ms=150, ipv6=True),
            Site(name="c3", region="ap", latency_ms=150, ipv6=True),
        ),
        incidents=(
            Incident(kind="slow", start_s=78, duration_s=300, cluster="c1"),
            Incident(kind="cold-cache", start_s=244, duration_s=60, cluster="c2"),
        ),
        strategy="failover",
        order=("c1", "c2", "c3"),
        rate=62.0,
        public_share=0.5,
        background_errors=0.001,
        gray_action="shift",
        request_timeout_s=15,
        partial_family="answer",
        seed=10190,
    ),
    "a slow primary's standby answers some requests with 404": with_incidents(
        Incident("slow", 40, 300, "c1", slowdown=8),
        Incident("fast-4xx", 10, 330, "c2", fraction=0.15),
        strategy="failover",
        order=("c1", "c2"),
    ),
    **{
        f"the receiver of a slow cluster's traffic gets a mild {kind}": with_incidents(
            Incident("slow", 60, 300, "c1", slowdown=10),
            Incident(kind, 130, 230, "c2", fraction=0.08),
            sites=(Site("c1", "eu"), Site("c2", "us")),
            ramp=(0.1, 5),
        )
        for kind in ("5xx", "hang")
    },
    "the capacity is declared": with_incidents(
        Incident("5xx", 40, 120, "c1"), declares_capacity=True, public_share=1.0
    ),
    "a shared slowdown hides a cluster whose shift overloaded the other": Scenario(
        (Site("c1", "eu", latency_ms=400, capacity=0.8), Site("c2", "us", latency_ms=400, capacity=0.8)),
        (Incident("slow", 85, 300, "c1", slowdown=6), Incident("slow-dependency", 122, 180)),
        strategy="weighted",
        rate=19.0,
        public_share=0.5,
        background_errors=0.005,
        gray_action="shift",
        request_timeout_s=15,
        seed=730010,
    ),
    "the peer of a cluster that answers 404 becomes slow": with_incidents(
        Incident("fast-4xx", 97, 180, "c1"), Incident("slow", 258, 20, "c2"), rate=15.0, seed=740425
    ),
    "a cluster that is slower by nature raises no alert": with_incidents(
        Incident("drain", 86, 60, "c1"),
        sites=(Site("c1", "eu", latency_ms=10), Site("c2", "us", latency_ms=200)),
        gray_action="alert",
    ),
    "the standby reports the end of a shared slowdown first": Scenario(
        sites=(Site(name="c1", region="eu", ipv6=True), Site(name="c2", region="us")),
        incidents=(
            Incident(kind="dependency", start_s=76, duration_s=20, fraction=0.3),
            Incident(kind="slow-dependency", start_s=97, duration_s=12),
        ),
        strategy="failover",
        order=("c1", "c2"),
        rate=74.0,
        public_share=1.0,
        background_errors=0.005,
        gray_action="shift",
        failback=600,
        ramp=(0.25, 2),
        bake_s=60,
        seed=900203,
    ),
    "a shared slowdown hits a cluster that is slower by nature": Scenario(
        sites=(
            Site(name="c1", region="eu", ipv6=True),
            Site(name="c2", region="us", ipv6=True),
            Site(name="c3", region="ap", ipv6=True),
            Site(name="c4", region="sa", latency_ms=250, ipv6=True),
            Site(name="c5", region="eu", ipv6=True),
        ),
        incidents=(Incident(kind="slow-dependency", start_s=72, duration_s=300),),
        rate=14.0,
        public_share=1.0,
        background_errors=0.005,
        gray_action="shift",
        failback=600,
        request_timeout_s=15,
        bake_s=60,
        seed=902188,
    ),
    "only callers without an alternative are left on a shifted cluster": Scenario(
        sites=(Site(name="c1", region="eu", latency_ms=400), Site(name="c2", region="us", latency_ms=400)),
        incidents=(
            Incident(kind="fast-5xx", start_s=71, duration_s=300, cluster="c1"),
            Incident(kind="agent-lost", start_s=96, duration_s=12, cluster="c2"),
        ),
        strategy="weighted",
        rate=42.0,
        public_share=1.0,
        background_errors=0.005,
        gray_action="shift",
        declares_capacity=True,
        partial_family="answer",
        residency=(("eu", ("eu",)),),
        seed=901893,
    ),
    "a drain overloads two clusters, and one reports its errors first": Scenario(
        sites=(
            Site(name="c1", region="eu", capacity=1.067, weight=4),
            Site(name="c2", region="us", capacity=0.267),
            Site(name="c3", region="ap", capacity=0.267),
        ),
        incidents=(Incident(kind="drain", start_s=89, duration_s=60, cluster="c1"),),
        strategy="weighted",
        rate=230.0,
        public_share=0.5,
        gray_action="shift",
        ramp=(0.25, 2),
        bake_s=60,
        seed=903494,
    ),
    "a shift resumes after the other cluster was forbidden": Scenario(
        sites=(Site(name="c1", region="eu", ipv6=True), Site(name="c2", region="us", ipv6=True)),
        incidents=(
            Incident(kind="5xx", start_s=78, duration_s=300, cluster="c2"),
            Incident(kind="forbid", start_s=161, duration_s=12, cluster="c1"),
            Incident(kind="etcd-lost", start_s=176, duration_s=12),
        ),
        rate=80.0,
        public_share=1.0,
        background_errors=0.001,
        gray_action="shift",
        failback=600,
        ramp=(0.25, 2),
        bake_s=60,
        seed=920108,
    ),
    "a standby whose gateway forwards its DNS clients is idle": Scenario(
        sites=(
            Site(name="c1", region="eu", latency_ms=150, ipv6=True),
            Site(name="c2", region="us", latency_ms=150, ipv6=True),
            Site(name="c3", region="ap", latency_ms=150, ipv6=True),
        ),
        incidents=(Incident(kind="5xx", start_s=71, duration_s=300, cluster="c1", fraction=0.5),),
        strategy="failover",
        order=("c1", "c2", "c3"),
        rate=160.0,
        public_share=1.0,
        background_errors=0.001,
        gray_action="shift",
        failback=60,
        ramp=(0.25, 2),
        request_timeout_s=15,
        partial_family="answer",
        residency=(("ap", ("us",)),),
        bake_s=60,
        seed=9100863,
    ),
    "late errors of an ended shared failure do not decide a comparison": Scenario(
        sites=(
            Site(name="c1", region="eu", latency_ms=400, ipv6=True),
            Site(name="c2", region="us", latency_ms=400, ipv6=True),
            Site(name="c3", region="ap", latency_ms=400, ipv6=True),
        ),
        incidents=(
            Incident(kind="slow-dependency", start_s=83, duration_s=180),
            Incident(kind="dependency", start_s=167, duration_s=20),
        ),
        strategy="failover",
        order=("c1", "c2", "c3"),
        rate=28.0,
        public_share=0.5,
        background_errors=0.001,
        gray_action="shift",
        failback="manual",
        request_timeout_s=15,
        bake_s=60,
        seed=12101605,
    ),
    "two errors among a few moved requests do not undo a shift": Scenario(
        sites=(Site(name="c1", region="eu", latency_ms=150), Site(name="c2", region="us", latency_ms=150)),
        incidents=(
            Incident(kind="5xx", start_s=77, duration_s=180, cluster="c1"),
            Incident(kind="slow", start_s=103, duration_s=20, cluster="c2", slowdown=6),
            Incident(kind="slow", start_s=228, duration_s=180, cluster="c2", slowdown=6),
        ),
        strategy="zone",
        rate=67.0,
        background_errors=0.005,
        gray_action="shift",
        ramp=(0.25, 2),
        ttl_s=(5, 10),
        bake_s=60,
        seed=230001688,
    ),
    "a cluster hangs while the only other one is shifted for its latency": Scenario(
        sites=(
            Site(name="c1", region="eu", latency_ms=750, ipv6=True),
            Site(name="c2", region="us", latency_ms=150, ipv6=True),
        ),
        incidents=(
            Incident(kind="slow", start_s=86, duration_s=300, cluster="c2"),
            Incident(kind="hang", start_s=296, duration_s=60, cluster="c1"),
            Incident(kind="crash", start_s=386, duration_s=180, cluster="c2"),
        ),
        rate=150.0,
        gray_action="shift",
        declares_capacity=True,
        seed=240001381,
    ),
}

NO_REASON_TO_SHIFT = {
    "a cluster is slower by nature": with_incidents(
        Incident("agent-lost", 150, 1, "c2"), sites=(Site("c1", "eu", latency_ms=500), Site("c2", "us"))
    ),
    "a failure lasts 5 s": with_incidents(Incident("5xx", 60, 5, "c1", fraction=0.9), rate=10),
    "a shared dependency fails": with_incidents(Incident("dependency", 60, 120, fraction=0.3)),
    "a shared dependency is slow": with_incidents(Incident("slow-dependency", 60, 120, slowdown=6)),
    "one class of callers fails": with_incidents(
        Incident("bad-caller", 60, 120, "c1", fraction=0.5), public_share=0.5
    ),
}


@pytest.mark.parametrize("name", SCENARIOS)
def test_the_outcome_is_no_worse_than_recorded(name):
    assert regressions(name, simulate(SCENARIOS[name])) == []


def test_a_shift_stays_while_one_of_two_receivers_has_a_fault_of_its_own():
    scenario = with_incidents(
        Incident("5xx", 40, 200, "c1", fraction=0.6),
        Incident("slow", 70, 100, "c2"),
        Incident("5xx", 70, 100, "c2", fraction=0.9),
        sites=(Site("c1", "eu"), Site("c2", "us"), Site("c3", "ap")),
        strategy="weighted",
        rate=100,
    )
    assert max(tick.gtm.load["c1"] for tick in simulate(scenario).ticks[70:240]) < 5


@pytest.mark.parametrize("name", NO_REASON_TO_SHIFT)
def test_no_traffic_moves(name):
    run = simulate(replace(NO_REASON_TO_SHIFT[name], background_errors=0.02))
    assert all(map(is_normal, run.ticks))
