# SPDX-License-Identifier: Apache-2.0
"""Scenarios in which the simulator found a rollout with the wrong result."""

import pytest

from tests.simulation.properties import violations
from tests.simulation.run import simulate
from tests.simulation.scenario import Incident, Scenario, Site

VERSIONS = {
    "the canary answers only 4xx": {"new": "fast-4xx"},
    "the canary hangs on a third of its requests": {"new": "hang", "fraction": 0.33},
    "a fix replaces a version that answers 500 at once": {"old": "fast-5xx"},
    "a fix replaces a version that answers 4xx at once": {"old": "fast-4xx"},
    "the canary crash-loops": {"new": "flapping"},
    "the canary crashes after 30 s": {"new": "flapping", "period_s": 30},
}


@pytest.mark.parametrize("name", VERSIONS)
def test_the_result_matches_the_truth(name):
    rollout = Incident(kind="rollout", start_s=80, duration_s=1, **VERSIONS[name])
    scenario = Scenario(sites=(Site(name="c1", region="eu"),), incidents=(rollout,))
    assert violations(simulate(scenario)) == []


@pytest.mark.parametrize(
    ("new", "fraction", "watches", "result"),
    [
        ("stall", 1.0, 0.0, "rolled-back"),
        ("stall", 0.1, 0.0, "rolled-back"),
        ("stall", 1.0, 0.5, "rolled-back"),
        ("ok", 1.0, 0.5, "succeeded"),
        ("ok", 1.0, 1.0, "succeeded"),
    ],
)
def test_stalled_responses_fail_a_version_and_cancelled_watches_do_not(new, fraction, watches, result):
    rollout = Incident("rollout", 80, 1, fraction=fraction, new=new)
    scenario = Scenario(sites=(Site("c1", "eu"),), incidents=(rollout,), watches=watches)
    assert simulate(scenario).ticks[-1].rollout_phase == result


@pytest.mark.parametrize("rate", [10, 200])
@pytest.mark.parametrize(("new", "result"), [("ok", "succeeded"), ("fast-5xx", "rolled-back")])
def test_a_shared_outage_does_not_decide_a_rollout(rate, new, result):
    scenario = Scenario(
        sites=(Site("c1", "eu"), Site("c2", "us")),
        incidents=(Incident("rollout", 85, 1, fraction=0.3, new=new), Incident("dependency", 80, 120)),
        rate=rate,
        bake_s=60,
    )
    ticks = simulate(scenario).ticks
    assert (ticks[195].rollout_phase, ticks[-1].rollout_phase) == ("paused", result)


@pytest.mark.parametrize(("new", "result"), [("ok", "succeeded"), ("fast-5xx", "rolled-back")])
def test_a_quiet_canary_is_judged_without_a_shared_failure_that_has_ended(new, result):
    scenario = Scenario(
        sites=(Site("c1", "eu"), Site("c2", "us")),
        incidents=(
            Incident("rollout", 90, 1, fraction=0.2, new=new),
            Incident("dependency", 100, 25, fraction=0.6),
        ),
        rate=8,
        bake_s=60,
        seed=1,
    )
    assert simulate(scenario).ticks[-1].rollout_phase == result


@pytest.mark.parametrize(
    ("outage", "new"), [("fast-4xx", "hang"), ("fast-5xx", "fast-4xx"), ("hang", "slow")]
)
def test_an_outage_without_errors_does_not_hide_a_bad_version(outage, new):
    scenario = Scenario(
        sites=(Site("c1", "eu"),),
        incidents=(Incident(outage, 80, 200, "c1"), Incident("rollout", 110, 1, new=new)),
    )
    ticks = simulate(scenario).ticks
    assert (ticks[275].rollout_phase, ticks[-1].rollout_phase) == ("paused", "rolled-back")


@pytest.mark.parametrize("seed", range(4))
@pytest.mark.parametrize(("start_s", "rate"), [(80, 40), (80, 200), (117, 200)])
def test_a_good_version_survives_a_shared_outage_of_4xx_responses(start_s, rate, seed):
    scenario = Scenario(
        sites=(Site("c1", "eu"),),
        incidents=(Incident("fast-4xx", start_s, 100, "c1"), Incident("rollout", 110, 1)),
        rate=rate,
        seed=seed,
    )
    assert simulate(scenario).ticks[-1].rollout_phase == "succeeded"


def test_recurring_bursts_of_4xx_responses_do_not_delay_a_rollback():
    bursts = [Incident("fast-4xx", start_s, 15, "c1", fraction=0.3) for start_s in range(80, 300, 30)]
    scenario = Scenario(
        sites=(Site("c1", "eu"),),
        incidents=(*bursts, Incident("rollout", 110, 1, fraction=0.5, new="hang")),
        rate=10,
    )
    assert simulate(scenario).ticks[170].rollout_phase == "rolled-back"
