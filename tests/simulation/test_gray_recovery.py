# SPDX-License-Identifier: Apache-2.0
"""The return after a gray failure, through the agent's real sampling and write rules."""

from statistics import median

import pytest

from tests.support.gray_recovery import RecoveryLoop

SEEDS = range(5)


def shifted(seed, fault, lasts_s=15, **traffic):
    loop = RecoveryLoop(seed, **traffic)
    assert loop.shift(**fault)
    loop.run(lasts_s + seed, **fault)
    return loop


@pytest.mark.parametrize(
    ("fault", "settings"),
    [
        pytest.param({"errors": 0.35}, {}, id="errors"),
        pytest.param({"errors": 0.35}, {"lasts_s": 0}, id="short"),
        pytest.param({"errors": 0.35}, {"lasts_s": 300}, id="long"),
        pytest.param({"errors": 1.0}, {}, id="total"),
        pytest.param({"latency_ms": 200}, {}, id="latency"),
    ],
)
def test_a_cluster_returns_within_90_seconds(fault, settings):
    seconds = [shifted(seed, fault, **settings).seconds_to_return() for seed in SEEDS]
    assert max(seconds) <= 90, seconds


@pytest.mark.parametrize(("errors", "background", "typical_s"), [(0.35, 0.01, 75), (0.1, 0.0, 120)])
def test_the_typical_return_when_failure_and_health_look_alike(errors, background, typical_s):
    """A few background errors look like a mild failure, whose end takes about 100 requests to show."""
    seconds = [shifted(seed, {"errors": errors}, background=background).seconds_to_return() for seed in SEEDS]
    assert median(seconds) <= typical_s, seconds


@pytest.mark.parametrize("errors", [0.2, 0.35])
def test_a_lucky_run_at_the_trickle_brings_no_traffic_back(errors):
    for seed in SEEDS:
        *steps, trickle = shifted(seed, {"errors": errors}, lasts_s=600).percents
        assert steps == [100, 20]
        assert 5 <= trickle < 10


def test_bursts_of_errors_bring_no_traffic_back():
    for seed in SEEDS:
        loop = shifted(seed, {"errors": 1.0})
        for _ in range(10):
            loop.run(25)
            loop.run(15, errors=1.0)
        assert loop.percents == [100, 20, 5]


def test_explain_names_each_wait():
    loop = shifted(0, {"errors": 0.35}, lasts_s=120)
    assert "waiting for enough good requests to show that the failure has ended" in loop.explanation()
    loop.run(90, until=lambda: loop.record.state == "recovering")
    assert "since the traffic improved" in loop.explanation()
    promised_s = int(loop.explanation().split("to stay healthy for another ")[1].split()[0])
    assert loop.run(90, until=lambda: loop.percent > 5) == promised_s
    assert "waiting for the next step of the ramp" in loop.explanation()


def test_a_quiet_cluster_typically_returns_within_90_seconds():
    seconds = [shifted(seed, {"errors": 0.35}, rate=2).seconds_to_return() for seed in SEEDS]
    assert median(seconds) <= 90, seconds
    assert max(seconds) <= 240, seconds
