# SPDX-License-Identifier: Apache-2.0
"""Long polls raise no incident and move no traffic, while a hang with the same waits is reported."""

from collections import Counter

import pytest

from gtm.xds.server.load_reports import LocalAttemptCounts
from tests.simulation.fleet import Fleet
from tests.simulation.gateway_stats import load_report
from tests.simulation.resources import SERVICE
from tests.simulation.run import simulate
from tests.simulation.scenario import Incident, Scenario, Site
from tests.simulation.truth import conditions_at

END_S = 240


def calls(start_s=0, end_s=END_S, *, count=10, every_s=1, wait_s=0, ending="late"):
    """Return the events of `count` requests every `every_s`, by second."""
    events = Counter()
    for at_s in range(start_s, end_s, every_s):
        events[at_s + wait_s, ending if wait_s else "prompt"] += count
        events.update({(at_s + age_s, age_s): count for age_s in (4, 8, 17, 34) if age_s < wait_s})
    return events


def report(events, now_s):
    def count(event):
        return sum(events[at_s, event] for at_s in range(now_s - 5, now_s))

    counts = LocalAttemptCounts(
        SERVICE,
        "",
        "local",
        0,
        [0, 0, 0, 0, count("prompt")],
        entries_per_waiting_bucket=[count(age_s) for age_s in (4, 8, 17, 34)],
        slow_success_count=count("late"),
        abandoned_count=count("abandoned"),
    )
    return load_report({"": (count("prompt") + count(4)) / 5}, [counts])


def incidents_of(eu, us=None, action="alert"):
    scenario = Scenario(sites=(Site("eu", "eu"), Site("us", "us")), incidents=(), gray_action=action)
    fleet, healthy = Fleet(scenario), conditions_at(scenario, 0)
    for now_s in range(1, END_S):
        if now_s % 5:
            fleet.step(healthy)
        else:
            fleet.step(healthy, {"eu": report(eu, now_s), "us": report(us or Counter(), now_s)})
            yield from fleet.read_incidents()


HEALTHY = {
    "alone": [calls(wait_s=60)],
    "longer than a window": [calls(wait_s=200)],
    "short": [calls(wait_s=10)],
    "in waves": [calls(count=200, every_s=60, wait_s=60)],
    "after a login": [calls(10, 15) + calls(15, wait_s=60)],
    "after a pause": [calls(0, 30) + calls(80, wait_s=60)],
    "beside quick requests": [calls() + calls(60, wait_s=120)],
    "after the quick requests end": [calls(0, 80) + calls(60, wait_s=120)],
    "in one of two busy clusters": [calls() + calls(60, wait_s=60), calls()],
    "later in the other cluster": [calls(wait_s=120), calls(50, wait_s=120)],
    "a whole poll later in the other cluster": [calls(wait_s=60), calls(90, wait_s=60)],
    "open before the agent started": [calls() + calls(-30, wait_s=90), calls()],
    "whose clients leave together": [calls(0, 1, count=200, wait_s=30, ending="abandoned")],
}


@pytest.mark.parametrize(
    ("name", "action"),
    [*((name, "alert") for name in HEALTHY), ("alone", "shift"), ("in one of two busy clusters", "shift")],
)
def test_long_polls_raise_no_incident(name, action):
    assert [incident.summary for incident in incidents_of(*HEALTHY[name], action=action)] == []


def test_long_polls_start_no_comparison_with_an_idle_standby():
    scenario = Scenario(
        sites=(Site("eu", "eu"), Site("us", "us")),
        incidents=(Incident("agent-lost", 150, 1, "us"),),
        strategy="failover",
        order=("eu", "us"),
        gray_action="shift",
        long_polls=0.3,
    )
    assert not any(tick.gtm.load["us"] for tick in simulate(scenario, gtm_only=True).ticks)


HANGS = {
    "all requests": calls(0, 60) + calls(60, wait_s=300),
    "half of the requests": calls(count=5) + calls(0, 60, count=5) + calls(60, count=5, wait_s=300),
    "beside long polls": calls(0, 120) + calls(0, 120, count=2, wait_s=30) + calls(120, count=12, wait_s=300),
    "from the start, until callers give up": calls(wait_s=10, ending="abandoned"),
    "of long polls": calls(0, 60, wait_s=30) + calls(60, wait_s=45, ending="abandoned"),
}


@pytest.mark.parametrize("name", HANGS)
def test_a_hang_is_critical_without_another_cluster_to_compare(name):
    assert any(incident.severity == "critical" for incident in incidents_of(HANGS[name]))


def test_a_standby_that_hangs_from_its_first_request_is_reported_by_its_timeouts():
    scenario = Scenario(
        sites=(Site("eu", "eu"), Site("us", "us")),
        incidents=(Incident("hang", 10, 80, "us"), Incident("drain", 20, 70, "eu")),
        strategy="failover",
        order=("eu", "us"),
        request_timeout_s=15,
    )
    [incident] = simulate(scenario).ticks[80].incidents
    assert (incident.severity, incident.clusters) == ("critical", ("us",))


@pytest.mark.parametrize(("strategy", "rate"), [("failover", 35), ("nearest", 15)])
@pytest.mark.parametrize("fraction", [0.5, 1.0])
def test_long_polls_do_not_prevent_the_return_after_errors(strategy, rate, fraction):
    scenario = Scenario(
        sites=(Site("eu", "eu"), Site("us", "us")),
        incidents=(Incident("5xx", 75, 120, "eu", fraction),),
        strategy=strategy,
        order=("eu", "us") if strategy == "failover" else (),
        rate=rate,
        gray_action="shift",
        long_polls=0.3,
    )
    assert simulate(scenario, gtm_only=True).normal_since_s() in range(195, 400)
