# SPDX-License-Identifier: Apache-2.0
"""Which versions the checks roll back: statuses, hangs, slow fixes and failing endpoints."""

import pytest
from msgspec.structs import replace

from gtm.model.override import Action, Override
from gtm.model.rollout import RolloutPhase
from gtm.model.signals import Signal, latency_bucket, merge_latency
from gtm.store import codec, keys
from tests.unit.routing.rollout.fleet import (
    CLUSTERS,
    MOVE,
    RESOURCE,
    STEPS,
    SUBSETS,
    WAVES,
    RolloutFleet,
    signal,
)

PERCENTILES = pytest.mark.parametrize("percentile", [50, 90, 95, 99])


def traffic(*, latency_ms=50, statuses=None, waiting=0, waited_ms=5000, timeouts=0):
    """Return a gateway's signal of 1000 attempts. `timeouts` are some of those that are `waiting`."""
    statuses = statuses or {}
    counts = {latency_ms: 1000 - waiting - sum(statuses.values()), waited_ms: waiting}
    return Signal(
        attempts=1000,
        window_s=60.0,
        errors=timeouts + sum(count for status, count in statuses.items() if status >= 500),
        latency=merge_latency((0,) * latency_bucket(ms) + (count,) for ms, count in counts.items() if count),
        by_outcome=True,
        statuses=statuses,
    )


def result(old, new, checks=""):
    steps = "steps: [{weight: 10, bake: 10s}, {weight: 100, bake: 10s}]"
    fleet = RolloutFleet(f"{SUBSETS}, {steps}, checks: {{{checks}}}")
    fleet.signals(**{name: {"v1": old, "v2": new} for name in CLUSTERS})
    return fleet.run(35).phase


@pytest.mark.parametrize(
    ("ignored", "statuses", "phase"),
    [
        ("", {403: 1000}, "rolled-back"),
        ("", {404: 30}, "rolled-back"),
        ("404, '429'", {404: 300, 429: 300}, "succeeded"),
        ("404, 429", {404: 300, 403: 100}, "rolled-back"),
        ("4XX", {403: 1000}, "succeeded"),
        ("4xx", {500: 100}, "rolled-back"),
        ("400-402, 404-499", {403: 100}, "rolled-back"),
        ("400-402, 404-499", {401: 100, 499: 100}, "succeeded"),
        ("501", {501: 300}, "succeeded"),
        ("501", {501: 300, 503: 100}, "rolled-back"),
    ],
)
def test_every_status_from_400_is_a_failure_unless_it_is_ignored(ignored, statuses, phase):
    assert result(traffic(), traffic(statuses=statuses), f"ignoreStatuses: [{ignored}]") == phase


def test_an_ignored_status_of_the_old_version_excuses_no_other_status():
    old, new = traffic(statuses={404: 300}), traffic(statuses={403: 300})
    assert result(old, new, "ignoreStatuses: [404]") == "rolled-back"


def test_a_reset_is_a_failure_whatever_is_ignored():
    assert result(traffic(), replace(traffic(), errors=100), "ignoreStatuses: [4xx, 5xx]") == "rolled-back"


def test_a_rollout_without_ignored_statuses_is_stored_as_older_releases_read_it():
    assert b"ignoreStatuses" not in codec.encode(RolloutFleet().world.documents[RESOURCE])


@PERCENTILES
@pytest.mark.parametrize("waiting", [333, 50])
@pytest.mark.parametrize("has_timeout", [False, True])
def test_a_canary_that_hangs_is_rolled_back(percentile, waiting, has_timeout):
    new = traffic(waiting=waiting, timeouts=waiting if has_timeout else 0)
    assert result(traffic(), new, f"latencyPercentile: {percentile}") == "rolled-back"


def test_a_hang_is_found_beside_responses_that_take_seconds():
    new = traffic(latency_ms=3000, waiting=50, waited_ms=20_000)
    assert result(traffic(latency_ms=3000), new, "latencyPercentile: 50") == "rolled-back"


@pytest.mark.parametrize(
    ("old", "new", "checks"),
    [
        (traffic(waiting=200, waited_ms=30_000), traffic(waiting=210, waited_ms=30_000), ""),
        (traffic(latency_ms=3000), traffic(latency_ms=5000), ""),
        (traffic(), traffic(latency_ms=6000), "latencyTolerance: 10s"),
        (traffic(), traffic(waiting=30), "maxSuccessRateDrop: 5%"),
        (replace(signal(), latency=()), traffic(latency_ms=6000), ""),
    ],
    ids=["long polls", "within the ratio", "within the tolerance", "within the drop", "unknown latency"],
)
def test_a_wait_within_the_limits_is_no_hang(old, new, checks):
    assert result(old, new, checks) == "succeeded"


@PERCENTILES
@pytest.mark.parametrize(
    "old",
    [
        traffic(statuses={500: 1000}),
        traffic(statuses={500: 500}),
        traffic(statuses={404: 500}),
        signal(1000, errors=1000, latency_ms=1),
        signal(1000, errors=500, latency_ms=1),
    ],
    ids=["all fail", "half fail", "half get 404", "all fail, older agent", "half fail, older agent"],
)
def test_a_slow_fix_succeeds(percentile, old):
    assert result(old, traffic(latency_ms=800), f"latencyPercentile: {percentile}") == "succeeded"


@pytest.mark.parametrize(
    ("old", "new"),
    [
        (traffic(statuses={500: 500}), traffic(latency_ms=800, statuses={500: 500})),
        (traffic(statuses={500: 20}), traffic(latency_ms=800)),
        (traffic(statuses={500: 200}), traffic(waiting=500)),
    ],
    ids=["fixes nothing", "fixes little", "hangs more often"],
)
def test_the_old_versions_failures_do_not_excuse_every_delay(old, new):
    assert result(old, new) == "rolled-back"


def crash(fleet, times, *, cluster="eu", v1=2, failing=2, healthy_s=5):
    for _ in range(times):
        fleet.endpoints(cluster, v1=v1, v2=0, failing=failing)
        fleet.run(2)
        fleet.endpoints(cluster, v1=2, v2=2)
        fleet.run(1)
        wait(fleet, healthy_s)
    return fleet.record


def wait(fleet, seconds):
    fleet.world = fleet.world.evolve(clock=fleet.world.clock + seconds)
    return fleet.run(1)


@pytest.mark.parametrize(
    ("spec", "cluster", "v1", "subject"), [(WAVES, "eu", 2, "Subset v2 in eu"), (MOVE, "us", 0, "us")]
)
def test_a_crash_loop_is_rolled_back(spec, cluster, v1, subject):
    fleet = RolloutFleet(spec + STEPS)
    assert crash(fleet, 2, cluster=cluster, v1=v1).active
    assert crash(fleet, 1, cluster=cluster, v1=v1).phase is RolloutPhase.ROLLED_BACK
    assert f"{subject} had no healthy endpoint 3 times" in fleet.record.message


@pytest.mark.parametrize(
    "options",
    [{"v1": 0}, {"cluster": "us"}, {"healthy_s": 600}, {"failing": 0}],
    ids=["both versions", "a later wave", "far apart", "no endpoints"],
)
def test_other_failures_of_endpoints_are_no_crash_loop(options):
    assert crash(RolloutFleet(), 5, **options).active


def test_a_crash_loop_counts_in_a_cluster_that_serves_the_waves_callers():
    fleet = RolloutFleet()
    routing = "routing: {strategy: failover, order: [us, eu, ap]}"
    fleet.apply("GlobalService", "web", f"ports: [{{name: http, port: 80}}], {routing}")
    assert crash(fleet, 3, cluster="us").phase is RolloutPhase.ROLLED_BACK


def test_an_outage_that_reaches_the_new_version_first_is_no_crash_loop():
    fleet = RolloutFleet()
    for v1, v2 in [(2, 0), (0, 0), (2, 0), (2, 2)] * 5:
        fleet.endpoints("eu", v1=v1, v2=v2, failing=2 - v2)
        assert fleet.run(1).active


def test_a_version_that_never_becomes_healthy_is_rolled_back_after_ten_minutes():
    fleet = RolloutFleet()
    fleet.endpoints("eu", v1=2, v2=0, failing=2)
    fleet.run(1)
    assert wait(fleet, 590).phase is RolloutPhase.PAUSED
    assert "no healthy endpoint for 10 minutes, while v1 was healthy" in wait(fleet, 10).message


def test_endpoints_may_fail_in_a_drained_cluster():
    fleet = RolloutFleet()
    drain = Override(cluster="eu", action=Action.DRAIN, owner="ann", reason="", created_at=0)
    fleet.put(keys.override("eu"), drain)
    assert crash(fleet, 5).active


@pytest.mark.parametrize(
    ("old", "new", "phase"),
    [
        (0, 1000, "rolled-back"),
        (2, 50, "rolled-back"),
        (500, 1000, "rolled-back"),
        (100, 170, "succeeded"),
        (950, 1000, "succeeded"),
        (None, 1000, "succeeded"),
    ],
)
def test_a_version_fails_if_callers_abandon_far_more_of_its_responses(old, new, phase):
    assert result(replace(traffic(), abandoned=old), replace(traffic(), abandoned=new)) == phase


def test_streams_that_were_cancelled_together_only_pause_a_rollout():
    burst = replace(traffic(), abandoned=300, abandoned_together=True)
    assert result(replace(traffic(), abandoned=0), burst) == "paused"


def test_a_fix_may_turn_errors_into_streams_that_callers_cancel():
    old = replace(traffic(statuses={500: 300}), abandoned=0)
    assert result(old, replace(traffic(), abandoned=300)) == "succeeded"
