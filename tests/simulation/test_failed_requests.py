# SPDX-License-Identifier: Apache-2.0
"""The `grayFailure` settings decide which failures move traffic, and an overload shortens a return."""

from dataclasses import replace

import pytest

from tests.simulation.run import simulate
from tests.simulation.scenario import Incident, Scenario, Site

FLEET = Scenario(sites=(Site("eu", "eu"), Site("us", "us")), rate=200, gray_action="shift")
TIGHT = Scenario(sites=(Site("eu", "eu", capacity=0.6), Site("us", "us", capacity=0.6)), strategy="spray")


def run_with(incident, fleet=FLEET, **settings):
    return simulate(
        replace(fleet, incidents=(incident,), gray_settings=tuple(settings.items())), gtm_only=True
    )


@pytest.mark.parametrize(
    ("incident", "settings"),
    [
        (Incident("hang", 70, 200, "eu", 0.09), {}),
        (Incident("slow", 70, 100, "eu"), {"minRequests": 2500}),
        (Incident("5xx", 70, 200, "eu", 0.025), {"errorRate": 0.01}),
        (Incident("fast-4xx", 70, 100, "eu", status=401), {"failureStatuses": (401, 404)}),
    ],
    ids=["few hangs", "minRequests", "errorRate", "failureStatuses"],
)
def test_traffic_leaves_and_returns(incident, settings):
    run = run_with(incident, **settings)
    assert max(tick.gtm.load["eu"] for tick in run.ticks[incident.end_s - 30 : incident.end_s]) < 35
    # At the trickle, the end of 2.5 % of errors takes many requests to show.
    assert run.normal_since_s() < incident.end_s + (280 if "errorRate" in settings else 150)


def test_a_listed_status_fails_over_to_an_idle_standby():
    fleet = replace(FLEET, strategy="failover", order=("eu", "us"))
    run = run_with(Incident("fast-4xx", 30, 70, "eu"), fleet, failureStatuses=("4xx",))
    assert run.ticks[95].gtm.load["eu"] < 20


def test_an_unlisted_status_moves_no_traffic():
    assert run_with(Incident("fast-4xx", 30, 60, "eu"), failureStatuses=(401,)).normal_since_s() == 0


@pytest.mark.parametrize("kind", ["crash", "flapping"])
def test_an_overload_ends_the_ramp_and_flap_damping(kind):
    run = run_with(Incident(kind, 30, 100, "eu"), replace(TIGHT, ramp=(0.1, 20)))
    assert sum(tick.gtm.failed for tick in run.ticks[165:]) == 0


@pytest.mark.parametrize("failback", ["manual", 120])
def test_an_overload_makes_a_chosen_wait_critical(failback):
    tick = simulate(replace(TIGHT, failback=failback, incidents=(Incident("crash", 30, 30, "eu"),))).ticks[
        120
    ]
    [incident] = [incident for incident in tick.incidents if incident.clusters == ("eu",)]
    assert not tick.gtm.load["eu"]
    assert incident.severity == "critical"
    assert "overload of us" in incident.summary
    assert "`gtm failback shop/web --cluster eu`" in incident.next_step


def test_an_overload_makes_the_wait_after_a_shift_critical_until_the_shift_is_undone():
    scenario = Scenario(
        sites=(Site("eu", "eu"), Site("us", "us", capacity=0.87)),
        incidents=(Incident("5xx", 30, 120, "eu"),),
        rate=20,
        gray_action="shift",
        failback="manual",
    )
    ticks = simulate(scenario).ticks
    [incident] = [incident for incident in ticks[200].incidents if incident.clusters == ("eu",)]
    assert incident.severity == "critical"
    assert "overload of us" in incident.summary
    assert "`gtm failback shop/web --cluster eu`" in incident.next_step
    assert ticks[-1].gtm.load == pytest.approx({"eu": 10, "us": 10})


@pytest.mark.parametrize(("fraction", "burst_fraction"), [(1.0, 1.0), (0.3, 0.2)])
def test_two_bursts_of_errors_in_the_receiver_do_not_send_traffic_back(fraction, burst_fraction):
    starts_s = (95, 120) if fraction == 1 else (98, 125)
    bursts = [Incident("5xx", start_s, 8, "us", burst_fraction) for start_s in starts_s]
    scenario = replace(FLEET, rate=40, seed=1, incidents=(Incident("5xx", 75, 150, "eu", fraction), *bursts))
    assert simulate(scenario, gtm_only=True).ticks[200].gtm.load["eu"] < 5


def test_a_partial_hang_beside_long_polls_is_shifted_before_its_requests_time_out():
    fleet = replace(FLEET, rate=40, seed=1, long_polls=0.1, request_timeout_s=60)
    assert run_with(Incident("hang", 75, 100, "eu", 0.3), fleet).ticks[120].gtm.load["eu"] < 5


def test_traffic_does_not_return_to_a_quiet_cluster_that_still_hangs():
    fleet = replace(FLEET, strategy="failover", order=("eu", "us"), rate=5, seed=1)
    ticks = run_with(Incident("hang", 75, 400, "eu", 0.15), fleet).ticks
    assert max(tick.gtm.load["eu"] for tick in ticks[250:475]) < 2.5
