# SPDX-License-Identifier: Apache-2.0
"""No clock shortens a backup's overrides, and an old backup's overrides cause no outage."""

import time

import msgspec
import pytest
from msgspec.structs import replace

from gtm.api.handlers.backup import plan_restore, take_backup
from gtm.control.views.fleet import override_views
from gtm.control.writes.transactions import Actor
from gtm.health.overrides import resolve_overrides
from gtm.model.calendar import Calendar
from gtm.model.override import Action, Override
from gtm.model.persistent_map import Map
from gtm.model.world import World
from gtm.routing.compute import compute_plan
from gtm.routing.simulation.scenarios import with_override_changes
from gtm.takeover.member_state import world_of
from gtm.takeover.record import Decision, override_changes
from gtm.takeover.seed import read_backup
from tests.support.single_active_fleet import fleet

TAKEN_AT, WEEK_S = 1.7e9, 7 * 86400
DRAIN = Override(
    cluster="eu", action=Action.DRAIN, owner="op", reason="kernel", created_at=4000, expires_at=6800
)


def backup_of(overrides, taken_at=TAKEN_AT):
    return take_backup(fleet().evolve(clock=5000.0, overrides=Map(overrides)), taken_at)


def save(backup, directory):
    path = directory / "backup.json"
    path.write_bytes(msgspec.json.encode(backup))
    return path


@pytest.mark.parametrize("age_s", [-3600, 10, WEEK_S])
@pytest.mark.parametrize("plan_time", [100.0, 2e9])
def test_a_restore_keeps_the_remaining_time_and_says_how_to_end_the_override(plan_time, age_s):
    plan = plan_restore(World(clock=plan_time), backup_of({"drain": DRAIN}), TAKEN_AT + age_s)
    [override], [warning] = plan.missing_overrides, plan.warnings
    assert override.expires_at == plan_time + 1800
    assert override.created_at <= plan_time - 1000
    assert "by op: kernel" in warning
    assert "`gtm override clear eu drain --cluster-wide`" in warning


def test_drills_and_expired_overrides_do_not_return():
    backup = backup_of({"drill-1-0": DRAIN, "over": replace(DRAIN, expires_at=4999)})
    assert not plan_restore(World(clock=100.0), backup, TAKEN_AT).missing_records


def test_an_override_that_has_expired_in_this_store_does_not_return():
    world = fleet().evolve(clock=9000.0, overrides=Map({"drain": DRAIN}))
    plan = plan_restore(world, backup_of({"drain": DRAIN}), TAKEN_AT)
    assert not plan.missing_records


def test_a_restored_weight_keeps_its_date_and_yields_to_a_newer_weight():
    old = replace(DRAIN, action=Action.WEIGHT, weight=5)
    new = replace(old, weight=50, created_at=TAKEN_AT + 60, expires_at=None)
    world = World(clock=TAKEN_AT + WEEK_S, calendar=Calendar().with_offset(TAKEN_AT + 100, 3600))
    [restored] = plan_restore(world, backup_of({"old": old}), world.clock + 3600).missing_overrides
    assert world.calendar.unix_time(restored.created_at) == TAKEN_AT - 1000
    assert resolve_overrides([("old", restored), ("new", new)], "", world.clock).weight == new


def test_a_restore_rejects_an_old_force_down_of_the_last_cluster_and_names_the_way_out():
    backup = backup_of({"down": replace(DRAIN, action=Action.FORCE_DOWN)})
    checks = " ".join(plan_restore(fleet(), backup, TAKEN_AT + WEEK_S).failed_checks)
    assert "removes the last cluster" in checks
    assert "--skip-overrides" in checks


@pytest.mark.parametrize("age_s", [-3600, 600, WEEK_S])
async def test_a_takeover_keeps_the_remaining_time_and_the_date(tmp_path, age_s):
    backup, warnings = backup_of({"drain": DRAIN}, time.time() - age_s), []
    [row] = override_views(world_of(await read_backup(save(backup, tmp_path), warnings.append)))
    assert row.remaining_s == 1800
    assert row.created_at == pytest.approx(backup.taken_at - 1000, abs=1)
    assert "gtm override clear eu drain" in str(warnings)


@pytest.mark.parametrize("action", Action)
async def test_the_survivor_of_a_takeover_serves_despite_an_old_override(tmp_path, action):
    old = replace(DRAIN, action=action, weight=0 if action is Action.WEIGHT else None)
    backup = backup_of({"survivor": old, "lost": replace(old, cluster="us")})
    seed = world_of(await read_backup(save(backup, tmp_path), site="eu"))
    assert seed.overrides["lost"].action is action
    assert seed.overrides["survivor"].expires_at == seed.clock + 1800
    world = fleet().evolve(clock=seed.clock, overrides=seed.overrides)
    decision = Decision(lineage_id="new", site="eu", lost_sites=("us", "ap"))
    removed, added = override_changes(world, decision, Actor(name="op", reason="fire"))
    plan = compute_plan(with_override_changes(world, removed, added.values()))[0]
    for name in ("shop/web", "shop/db"):
        routes = plan.services[name].client_routes()
        assert {tuple((t.cluster, t.weight) for t in route.targets) for route in routes} == {(("eu", 100),)}


@pytest.mark.parametrize(
    ("action", "has_reports", "age_s", "is_rejected"),
    [
        (Action.FORCE_UP, True, WEEK_S, True),
        (Action.FORCE_DOWN, False, WEEK_S, True),
        (Action.FORCE_DOWN, True, WEEK_S, False),
        (Action.DRAIN, False, WEEK_S, False),
        (Action.FORCE_UP, True, 60, False),
        (Action.FORCE_DOWN, False, 60, False),
    ],
)
def test_an_outdated_override_needs_force_if_no_safety_check_covers_it(
    action, has_reports, age_s, is_rejected
):
    backup = backup_of({"old": replace(DRAIN, action=action, service="shop/web")})
    plan = plan_restore(fleet() if has_reports else fleet().evolve(services=Map()), backup, TAKEN_AT + age_s)
    assert bool(plan.failed_checks) == is_rejected
    assert plan.missing_overrides
