# SPDX-License-Identifier: Apache-2.0
"""A planner measures heartbeat loss and plan time on its own clock, and only while it watches etcd."""

import pytest

from gtm.health.liveness import (
    ClockAdvance,
    HeartbeatLossWatch,
    PlanTimeAdvancer,
    liveness,
)
from gtm.model.document import Witness, WitnessSpec
from gtm.model.document_base import Metadata
from gtm.model.ledger import ClusterLedger, HeartbeatLoss, Withdrawal
from gtm.model.persistent_map import Map
from gtm.model.plan import Liveness
from gtm.model.vote import WitnessHeartbeat
from gtm.model.world import World
from gtm.store import keys
from tests.support.fleet_records import cluster_document

BEAT, LEDGER = keys.heartbeat("a"), keys.cluster_ledger("a")


def world(
    sequence: int | None = 1, record: ClusterLedger | None = None, *, beat: int = 0, ledger: int = 0
) -> World:
    doc = cluster_document("a", "r1")
    beats = (
        {"a": WitnessHeartbeat(instance="i", sequence=sequence, round=sequence)}
        if sequence is not None
        else {}
    )
    found = {BEAT: beat, LEDGER: ledger}
    return World(
        clock=100.0,
        documents=Map({doc.key: doc}),
        heartbeats=Map(beats),
        cluster_ledgers=Map({"a": record} if record else {}),
        revisions=Map({key: revision for key, revision in found.items() if revision}),
    )


def quiet(
    watch: HeartbeatLossWatch, now: World, start: int, seconds: int, connected: bool = True
) -> list[int]:
    """Return the seconds at which the watch proposed a write."""
    return [s for s in range(start, start + seconds) if watch.observe(now, float(s), connected)]


def test_a_heartbeat_that_is_unchanged_for_15_s_is_recorded_as_lost() -> None:
    watch = HeartbeatLossWatch()
    assert quiet(watch, world(7, beat=3), 0, 16) == [15]
    (write,) = watch.observe(world(7, beat=3), 16.0)
    assert write.record == ClusterLedger(silent=HeartbeatLoss(at=100.0, rounds={"a": 7}))
    assert write.compares == ((LEDGER, 0), (BEAT, 3))


def test_a_missing_heartbeat_is_recorded_as_lost_only_if_it_is_still_missing() -> None:
    watch = HeartbeatLossWatch()
    assert quiet(watch, world(None), 0, 16) == [15]
    (write,) = watch.observe(world(None), 16.0)
    assert write.compares == ((LEDGER, 0), (BEAT, 0))


def test_a_new_heartbeat_restarts_the_timeout() -> None:
    watch = HeartbeatLossWatch()
    assert not quiet(watch, world(1), 0, 15)
    assert not quiet(watch, world(2), 15, 15)
    assert quiet(watch, world(2), 30, 1) == [30]


def test_time_without_an_etcd_connection_does_not_count_towards_the_timeout() -> None:
    watch = HeartbeatLossWatch()
    assert not quiet(watch, world(1), 0, 10)
    assert not quiet(watch, world(1), 10, 600, connected=False)
    assert not quiet(watch, world(1), 610, 6)
    assert quiet(watch, world(1), 616, 1) == [616]


def test_a_paused_planner_records_no_heartbeat_loss() -> None:
    watch = HeartbeatLossWatch()
    assert not watch.observe(world(1), 0.0)
    assert not watch.observe(world(1), 3600.0)


def test_a_heartbeat_newer_than_the_ledger_clears_silent_and_lost() -> None:
    silent = ClusterLedger(
        silent=HeartbeatLoss(at=9.0), lost=Withdrawal(at=9.0), sides={"public": Withdrawal(at=9.0)}
    )
    watch = HeartbeatLossWatch()
    assert not watch.observe(world(1, silent, beat=3, ledger=5), 0.0)
    (write,) = watch.observe(world(2, silent, beat=6, ledger=5), 1.0)
    assert write.record == ClusterLedger(sides={"public": Withdrawal(at=9.0)})
    assert write.compares == ((LEDGER, 5), (BEAT, 6))


def test_undeclared_witnesses_are_not_watched() -> None:
    now = World(heartbeats=Map({"ghost": WitnessHeartbeat(instance="i", sequence=1)}))
    assert not quiet(HeartbeatLossWatch(), now, 0, 40)


@pytest.mark.parametrize(
    ("beats", "ledger", "expected"),
    [
        (1, None, Liveness.FRESH),
        (None, None, Liveness.STALE),
        (1, ClusterLedger(silent=HeartbeatLoss(at=1.0)), Liveness.STALE),
        (1, ClusterLedger(lost=Withdrawal(at=1.0)), Liveness.LOST),
    ],
)
def test_liveness_follows_the_heartbeat_and_the_ledger(
    beats: int | None, ledger: ClusterLedger | None, expected: Liveness
) -> None:
    assert liveness(world(beats, ledger), "a") is expected


def clock(value: float, revision: int) -> World:
    return World(clock=value, revisions=Map({keys.CLOCK: revision}))


def test_unchanged_plan_time_is_advanced_by_the_elapsed_time() -> None:
    watch = PlanTimeAdvancer()
    assert watch.observe(clock(50.0, 3), 0.0) is None
    assert watch.observe(clock(50.0, 3), 0.5) is None
    assert watch.observe(clock(50.0, 3), 1.25) == ClockAdvance(plan_time=51.25, expected_mod_revision=3)
    assert watch.observe(clock(50.0, 3), 1.5) is None


def test_plan_time_keeps_pace_with_the_planners_clock() -> None:
    watch, value, revision = PlanTimeAdvancer(), 0.0, 1
    for tick in range(201):
        advance = watch.observe(clock(value, revision), tick * 0.5)
        if advance is not None:
            value, revision = advance.plan_time, revision + 1
    assert value >= 98.0


def test_another_planners_advance_restarts_the_interval() -> None:
    watch = PlanTimeAdvancer()
    watch.observe(clock(50.0, 3), 0.0)
    assert watch.observe(clock(51.0, 4), 0.9) is None
    assert watch.observe(clock(51.0, 4), 1.5) is None
    assert watch.observe(clock(51.0, 4), 2.0) == ClockAdvance(plan_time=52.1, expected_mod_revision=4)


def test_plan_time_advances_at_most_5_s_at_once_and_skips_an_etcd_outage() -> None:
    watch = PlanTimeAdvancer()
    watch.observe(clock(50.0, 3), 0.0)
    assert watch.observe(clock(50.0, 3), 60.0) == ClockAdvance(plan_time=55.0, expected_mod_revision=3)
    watch = PlanTimeAdvancer()
    watch.observe(clock(50.0, 3), 0.0)
    assert watch.observe(clock(50.0, 3), 600.0, is_etcd_connected=False) is None
    assert watch.observe(clock(50.0, 3), 601.0) is None
    assert watch.observe(clock(50.0, 3), 602.0) == ClockAdvance(plan_time=51.0, expected_mod_revision=3)


def planners(*wall_times: float) -> World:
    docs = [
        Witness(metadata=Metadata(name=f"m{i}"), spec=WitnessSpec(site=f"s{i}", region="r"))
        for i in range(len(wall_times))
    ]
    beats = {
        f"m{i}": WitnessHeartbeat(instance="i", sequence=1, wall_time_s=at)
        for i, at in enumerate(wall_times)
        if at
    }
    return World(
        clock=50.0,
        documents=Map({doc.key: doc for doc in docs}),
        heartbeats=Map(beats),
        revisions=Map({keys.CLOCK: 3}),
    )


@pytest.mark.parametrize("wall_times", [(1000.0, 1004.0, 4600.0), (1000.0, 4600.0), (1000.0,), ()])
def test_plan_time_ignores_wall_time_even_if_most_planners_agree(wall_times):
    now = planners(*wall_times)
    watch = PlanTimeAdvancer()
    watch.observe(now, 0.0)
    advance = watch.observe(now, 1.0)
    assert advance is not None
    assert advance.plan_time == 51.0


def test_a_slow_commit_loses_no_time():
    watch = PlanTimeAdvancer()
    for now in (0.0, 1.0, 2.0, 3.0):
        watch.observe(clock(50.0, 3), now)
    assert watch.observe(clock(51.0, 4), 4.0).plan_time == 54.0


def test_the_first_tick_after_an_outage_corrects_only_later_dates():
    watch = PlanTimeAdvancer()
    watch.observe(clock(50.0, 3), 0.0)
    assert watch.observe(clock(50.0, 3), 1.0, unix_now=51.0).calendar is None
    calendar = watch.observe(clock(50.0, 3), 2.0, unix_now=3652.0).calendar
    assert [calendar.unix_time(at) for at in (50.0, 52.0)] == [50.0, 3652.0]
    assert calendar.age_s(40.0, 52.0) == 3612.0
