# SPDX-License-Identifier: Apache-2.0
"""The rollout's phases: steps, checks, pauses, commands, and changes of the resource."""

import pytest

from gtm.model.errors import GuardRefused
from gtm.model.ids import DocumentKey
from gtm.model.rollout import MAX_EVENTS, PauseCause, RolloutPhase
from gtm.routing.rollout import commands
from tests.unit.routing.rollout.fleet import MOVE, STEPS, SUBSETS, WAVES, RolloutFleet, signal


@pytest.fixture
def fleet():
    found = RolloutFleet()
    found.healthy_traffic()
    return found


def test_a_good_version_goes_through_every_step_of_every_wave(fleet):
    seen = []
    while fleet.record.active:
        if fleet.weights not in seen:
            seen.append(fleet.weights)
        fleet.run(1)
    assert [(each["eu"], each["us"], each["ap"]) for each in seen] == [
        (10, 0, 0),
        (100, 0, 0),
        (100, 10, 10),
        (100, 100, 100),
    ]
    assert fleet.record.phase is RolloutPhase.SUCCEEDED
    took_s = fleet.record.finished_at - fleet.record.started_at
    assert fleet.record.planned_duration_s == 240 <= took_s <= 260
    assert fleet.writes <= took_s / 5
    writes = fleet.writes
    fleet.run(60)
    assert (fleet.writes, set(fleet.weights.values())) == (writes, {100})


def test_a_step_waits_for_its_minimum_of_requests(fleet):
    fleet.signals(eu={"v1": signal(), "v2": signal(30)})
    assert fleet.run(195).step == 0
    assert fleet.run(15).step == 1


def test_an_earlier_waves_requests_do_not_count_for_a_later_wave(fleet):
    fleet.command(commands.promote)
    fleet.command(commands.promote)
    fleet.signals(eu={"v2": signal()}, us={"v1": signal()})
    assert (fleet.run(200).wave, fleet.record.step) == (1, 0)
    assert fleet.record.pause_cause is PauseCause.MISSING_DATA


@pytest.mark.parametrize(
    ("canary", "words"),
    [(signal(40, errors=14), "success rate 65.0 % of 40"), (signal(40, latency_ms=100), "p95 latency")],
)
@pytest.mark.parametrize("state", ["progressing", "paused", "locked"])
def test_a_failed_check_rolls_back_at_once(fleet, canary, words, state):
    if state == "paused":
        fleet.command(commands.pause)
    fleet.signals(eu={"v1": signal(), "v2": canary})
    record = fleet.run(1, locked=state == "locked")
    assert record.phase is RolloutPhase.ROLLED_BACK
    assert f"Subset v2 in eu has {words}" in record.message
    assert set(fleet.weights.values()) == {0}


@pytest.mark.parametrize(
    ("old", "new"),
    [
        (signal(errors=400), signal(errors=410)),
        (signal(latency_ms=900), signal(latency_ms=900)),
        (signal(latency_ms=1), signal(latency_ms=8)),
        (signal(latency_ms=63), signal(latency_ms=65)),
        (signal(100_000), signal(100_000, errors=900)),
    ],
    ids=["both fail", "both slow", "within the tolerance", "next bucket", "within the drop"],
)
def test_a_version_that_is_not_clearly_worse_passes(fleet, old, new):
    fleet.signals(eu={"v1": old, "v2": new})
    assert fleet.run(70).step == 1
    assert fleet.record.active


def test_a_step_does_not_bake_while_both_versions_fail_nearly_everything(fleet):
    fleet.signals(eu={"v1": signal(1000, errors=1000), "v2": signal(100, errors=98)})
    record = fleet.run(300)
    assert (record.step, record.pause_cause) == (0, PauseCause.MISSING_DATA)
    assert "nearly all" in record.message
    fleet.healthy_traffic()
    assert (fleet.run(30).phase, fleet.record.step) == (RolloutPhase.PROGRESSING, 0)
    assert fleet.run(40).step == 1


def test_one_bad_cluster_is_not_hidden_by_the_others():
    fleet = RolloutFleet(SUBSETS + STEPS)
    fleet.signals(eu={"v1": signal(10**6), "v2": signal(10**5)}, us={"v1": signal(), "v2": signal(50, 25)})
    assert "v2 in us" in fleet.run(1).message


def test_a_small_sample_that_looks_bad_neither_passes_nor_fails(fleet):
    fleet.signals(eu={"v1": signal(errors=6), "v2": signal(120, errors=6)})
    assert (fleet.run(200).pause_cause, fleet.record.step) == (PauseCause.INCONCLUSIVE, 0)
    fleet.healthy_traffic()
    assert fleet.run(1).step == 1


def test_at_100_percent_the_old_versions_last_window_is_the_baseline(fleet):
    assert fleet.run(70).weight == 100
    fleet.signals(eu={"v2": signal(errors=400)})
    assert fleet.run(1).phase is RolloutPhase.ROLLED_BACK


def test_at_100_percent_errors_that_the_old_version_has_elsewhere_are_no_regression(fleet):
    fleet.run(70)
    fleet.signals(eu={"v2": signal(errors=400)}, us={"v1": signal(errors=400)})
    assert fleet.run(10).active


@pytest.mark.parametrize("loss", ["signals", "heartbeat"])
def test_missing_data_stops_the_clock_and_moves_nothing(fleet, loss):
    fleet.run(20)
    beats = fleet.world.heartbeats
    if loss == "signals":
        fleet.signals()
    else:
        fleet.world = fleet.world.evolve(heartbeats=beats.delete("eu"))
    assert fleet.run(40).pause_cause is PauseCause.MISSING_DATA
    writes = fleet.writes
    assert (fleet.run(300).step, fleet.weights["eu"], fleet.writes) == (0, 10, writes)
    fleet.world = fleet.world.evolve(heartbeats=beats)
    fleet.healthy_traffic()
    assert (fleet.run(30).phase, fleet.record.step) == (RolloutPhase.PROGRESSING, 0)
    assert fleet.run(20).step == 1


def test_time_in_which_no_manager_watched_is_not_bake_time(fleet):
    fleet.run(10)
    fleet.world = fleet.world.evolve(clock=fleet.world.clock + 3600)
    assert fleet.run(1).step == 0


def test_a_lock_stops_the_steps(fleet):
    assert (fleet.run(100, locked=True).pause_cause, fleet.record.step) == (PauseCause.LOCKED, 0)
    assert fleet.run(70).step == 1


def test_a_rollout_waits_for_endpoints_and_for_a_failed_cluster(fleet):
    fleet.endpoints("eu", v1=2, v2=0)
    assert fleet.run(100).message == "subset v2 has no healthy endpoint for the callers in eu"
    fleet.endpoints("eu", v1=0, v2=0, failing=4)
    assert (fleet.run(100).message, fleet.record.step) == ("eu is out of rotation", 0)
    fleet.endpoints("eu", v1=2, v2=2)
    assert fleet.run(70).step == 1


@pytest.mark.parametrize(
    ("spec", "position"),
    [
        (WAVES + ", steps: [{weight: 10, bake: 1m, approval: true}, {weight: 100}]", (0, 0)),
        (SUBSETS + ", waves: [{clusters: [eu], approval: true}]" + STEPS, (0, 1)),
    ],
)
def test_only_promote_gives_an_approval(spec, position):
    fleet = RolloutFleet(spec)
    fleet.healthy_traffic()
    assert fleet.run(300).phase is RolloutPhase.AWAITING_APPROVAL
    with pytest.raises(GuardRefused, match="promote"):
        fleet.command(commands.resume)
    fleet.command(commands.pause)
    fleet.command(commands.resume)
    assert fleet.run(10).phase is RolloutPhase.AWAITING_APPROVAL
    assert (fleet.record.wave, fleet.record.step) == position
    fleet.command(commands.promote)
    assert (fleet.record.wave, fleet.record.step) > position


def test_an_operators_pause_lasts_until_resume(fleet):
    fleet.command(commands.pause)
    assert (fleet.run(200).pause_cause, fleet.record.baked_s) == (PauseCause.OPERATOR, 0)
    fleet.command(commands.resume)
    assert fleet.run(65).step == 1


def test_abort_undoes_a_success_and_other_commands_need_an_active_rollout(fleet):
    with pytest.raises(GuardRefused, match="is progressing"):
        fleet.start()
    fleet.command(commands.promote, skip_all_steps=True)
    assert set(fleet.weights.values()) == {100}
    for command in (commands.pause, commands.resume, commands.promote):
        with pytest.raises(GuardRefused, match="has ended"):
            fleet.command(command)
    fleet.command(commands.abort)
    assert set(fleet.weights.values()) == {0}


def test_events_are_bounded(fleet):
    for _ in range(MAX_EVENTS):
        fleet.command(commands.pause)
        fleet.command(commands.resume)
    assert (len(fleet.record.events), fleet.record.events[-1].number) == (MAX_EVENTS, 2 * MAX_EVENTS + 1)


def test_a_second_run_is_not_judged_by_the_first_runs_errors(fleet):
    fleet.signals(eu={"v1": signal(), "v2": signal(40, errors=14, window_s=20)})
    fleet.run(1)
    fleet.start()
    assert fleet.run(30).active
    assert fleet.run(10).phase is RolloutPhase.ROLLED_BACK, "errors that persist are the new run's"


def test_an_edit_does_not_change_a_running_rollout(fleet):
    fleet.apply("Rollout", "next", f"service: web, {MOVE}")
    assert (fleet.run(5).active, fleet.weights["eu"]) == (True, 10)


def test_a_deleted_rollout_aborts_and_shields_callers_until_the_canary_is_gone(fleet):
    fleet.delete()
    assert (fleet.run(10).phase, set(fleet.weights.values())) == (RolloutPhase.ABORTED, {0})
    for name in ("ap", "eu", "us"):
        fleet.endpoints(name, v1=2, v2=0)
    assert fleet.run(1) is None


def test_a_success_stays_while_a_virtual_service_names_the_old_subset(fleet):
    fleet.apply(
        "VirtualService", "web", "hosts: [web], http: [{route: [{destination: {host: web, subset: v1}}]}]"
    )
    fleet.command(commands.promote, skip_all_steps=True)
    fleet.delete()
    for name in ("ap", "eu", "us"):
        fleet.endpoints(name, v1=0, v2=2)
    assert fleet.run(5).phase is RolloutPhase.SUCCEEDED
    fleet.delete(DocumentKey("VirtualService", "shop", "web"))
    assert fleet.run(1) is None


def test_deleting_the_service_aborts(fleet):
    fleet.delete(DocumentKey("GlobalService", "shop", "web"))
    assert fleet.run(1).message == "aborted because service shop/web was deleted"


def test_a_move_between_clusters_compares_the_two_sets():
    fleet = RolloutFleet(MOVE + STEPS)
    fleet.signals(eu=signal(), us=signal(), ap=signal(errors=600))
    assert fleet.run(70).weight == 100
    fleet.signals(us=signal(errors=300))
    assert "us has success rate 75.0 %" in fleet.run(1).message
    assert fleet.shares("us") == {"eu": 100}
    fleet.delete()
    assert (fleet.run(1), fleet.shares("us")) == (None, {"us": 100})


@pytest.mark.parametrize(
    "routing",
    [
        "policy: {forbiddenClusters: [eu]}",
        "policy: {residency: {eu: [us]}}",
        "policy: {residency: {eu: [us]}, forbiddenClusters: [us]}",
        "strategy: weighted, weights: {eu: 0, us: 1, ap: 1}",
    ],
)
def test_a_cluster_that_the_service_leaves_idle_does_not_pause_a_rollout(routing):
    fleet = RolloutFleet(SUBSETS + STEPS)
    fleet.healthy_traffic()
    fleet.run(10)
    fleet.apply("GlobalService", "web", f"ports: [{{name: http, port: 80}}], routing: {{{routing}}}")
    assert fleet.run(130).phase is RolloutPhase.SUCCEEDED, fleet.record.message


def test_one_clusters_outage_is_no_regression_if_that_cluster_has_more_of_the_new_versions_sample():
    fleet = RolloutFleet(SUBSETS + STEPS)
    fleet.signals(
        eu={"v1": signal(430, errors=340, window_s=5), "v2": signal(46, errors=37, window_s=5)},
        us={"v1": signal(5800), "v2": signal(200, window_s=20)},
    )
    assert fleet.run(5).active


def test_a_regression_that_only_the_whole_wave_shows_rolls_back():
    fleet = RolloutFleet(SUBSETS + STEPS)
    row = {"v1": signal(2000, errors=20), "v2": signal(200, errors=9)}
    fleet.signals(eu=row, us=row, ap=row)
    assert "Subset v2 has success rate" in fleet.run(1).message
