# SPDX-License-Identifier: Apache-2.0
"""Changes that must bypass a service's change budget, and must not be taken back by it afterwards."""

import pytest

from tests.simulation.run import simulate
from tests.simulation.scenario import Incident, Scenario, Site


def with_a_budget(*incidents, capacities=(3, 3), strategy="failover", **settings):
    sites = tuple(Site(f"c{i + 1}", "eu", capacity=capacity) for i, capacity in enumerate(capacities))
    return simulate(
        Scenario(
            sites=sites,
            incidents=incidents,
            strategy=strategy,
            order=tuple(site.name for site in sites) if strategy == "failover" else (),
            rate=100,
            gray_action="shift",
            change_budget=0.05,
            **settings,
        )
    )


def test_no_callers_stay_on_a_full_cluster():
    run = with_a_budget(
        Incident("agent-lost", 100, 1, "c3"), capacities=(0.4, 0.6, 2), declares_capacity=True
    )
    assert max(tick.gtm.load["c1"] for tick in run.ticks) <= 40


@pytest.mark.parametrize("kind", ["crash", "drain"])
@pytest.mark.parametrize("strategy", ["failover", "weighted"])
def test_a_ramp_gives_a_cluster_its_whole_share_back(kind, strategy):
    keeps_the_run_going = Incident("agent-lost", 260, 1, "c2")
    run = with_a_budget(Incident(kind, 80, 70, "c1"), keeps_the_run_going, strategy=strategy)
    loads = [tick.gtm.load["c1"] for tick in run.ticks[150:]]
    assert loads == sorted(loads)
    assert loads[80] == pytest.approx(run.ticks[0].gtm.load["c1"])


def test_a_failing_standby_keeps_no_traffic_after_a_comparison():
    run = with_a_budget(Incident("5xx", 70, 200, "c2"), Incident("5xx", 80, 100, "c1", fraction=0.3))
    assert run.failed_requests()["gtm"] < 1.1 * run.failed_requests()["frozen"]


@pytest.mark.parametrize(
    "incidents",
    [
        (Incident("crash", 80, 60, "c1"), Incident("crash", 85, 45, "c2")),
        (Incident("crash", 99, 6, "c1"), Incident("restart", 101, 2, state="no")),
    ],
    ids=["all sites fail together", "a first check fails"],
)
def test_a_return_without_a_ramp_is_not_slowed(incidents):
    run = with_a_budget(*incidents, mode="standalone", public_share=1.0, check_interval_s=10, ttl_s=(5, 10))
    assert dict(run.ticks[-1].routes.answers["eu", 4].shares) == {"c1": 1.0}
