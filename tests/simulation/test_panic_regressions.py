# SPDX-License-Identifier: Apache-2.0
"""Most clusters fail their checks at once: because of a release, an overload, or the checks themselves."""

import pytest

from tests.simulation.baseline import regressions
from tests.simulation.run import simulate
from tests.simulation.scenario import Incident, Scenario, Site

FAILOVER = {"strategy": "failover", "order": ("c1", "c2", "c3")}
SURGE = Incident("surge", 20, 120, growth=2)


def failing(kind, *clusters, start_s=30):
    return tuple(Incident(kind, start_s, 140 - start_s, cluster) for cluster in clusters)


def three_sites(*incidents, capacity=3, **settings):
    regions = {"c1": "eu", "c2": "us", "c3": "ap"}
    sites = tuple(Site(name, region, capacity=capacity) for name, region in regions.items())
    return Scenario(sites=sites, incidents=incidents, public_share=0.5, ttl_s=(5, 10), **settings)


SCENARIOS = {
    "a release breaks both idle standbys": three_sites(*failing("bad-release", "c2", "c3"), **FAILOVER),
    "a release breaks the primary and a standby": three_sites(
        *failing("bad-release", "c1", "c2"), **FAILOVER
    ),
    "a release breaks two of three busy clusters": three_sites(*failing("bad-release", "c2", "c3")),
    "a release breaks every cluster": three_sites(*failing("bad-release", "c1", "c2", "c3")),
    "broken checks fail two small clusters": three_sites(*failing("broken-check", "c2", "c3"), capacity=0.4),
    "broken checks fail a small primary and a standby": three_sites(
        *failing("broken-check", "c1", "c2"), capacity=0.4, declares_capacity=True, **FAILOVER
    ),
    "broken checks fail the standbys of a small primary": three_sites(
        *failing("broken-check", "c2", "c3"), capacity=0.4, declares_capacity=True, **FAILOVER
    ),
    "broken checks fail everywhere, and a release breaks one cluster": three_sites(
        *failing("broken-check", "c1", "c2"), *failing("bad-release", "c3"), capacity=0.6
    ),
    "a surge overloads two clusters until their checks fail": three_sites(
        SURGE, *failing("broken-check", "c2", "c3"), capacity=0.5
    ),
    "a surge overloads the survivor of a release": three_sites(
        SURGE, *failing("bad-release", "c2", "c3"), capacity=0.8
    ),
    "a surge overloads the survivors of a crash until one fails its checks": three_sites(
        SURGE, *failing("crash", "c3"), *failing("broken-check", "c2", start_s=50), capacity=0.8
    ),
    "a surge overloads a primary whose standbys have broken checks": three_sites(
        SURGE, *failing("broken-check", "c2", "c3"), capacity=1.2, **FAILOVER
    ),
    "a cluster crashes a minute after a release broke another, at a low rate": three_sites(
        *failing("bad-release", "c2"), *failing("crash", "c3", start_s=90), rate=0.2
    ),
    "broken checks fail two small clusters a minute apart": three_sites(
        *failing("broken-check", "c2"), *failing("broken-check", "c3", start_s=90), capacity=0.5
    ),
    "a dependency fails every request while two clusters have broken checks": three_sites(
        Incident("dependency", 40, 30), *failing("broken-check", "c2", "c3"), capacity=0.4
    ),
}


@pytest.mark.parametrize("name", SCENARIOS)
def test_the_outcome_is_no_worse_than_recorded(name):
    assert regressions(name, simulate(SCENARIOS[name])) == []
