# SPDX-License-Identifier: Apache-2.0
"""A run from eu to us promotes only while all clusters are closed, and succeeds only once us serves."""

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from gtm.model.errors import GuardRefused
from gtm.model.report import ClusterProfile
from gtm.recovery.plans.run import machine
from gtm.recovery.plans.run.switchovers import unconfirmed_opening
from gtm.store import keys
from gtm.store.fold import restore_world
from tests.support.fleet_records import profile
from tests.support.recovery_simulator import FAILED, PASSED, RUNNING, SECOND_SWITCHOVER, SWITCHOVER, Simulator
from tests.support.single_active_fleet import DB, QUEUE, failing, forced_down, with_spec
from tests.support.tables import rows

FENCED = {"fenced": ("eu",)}
NOT_MANUAL = "shop/db is not a service with routing.singleActive: manual"


@pytest.fixture
def sim():
    return Simulator(steps=[SWITCHOVER])


def with_record(world, **fields):
    return restore_world(
        world, {keys.active(key): replace(world.active[DB], **fields) for key in (DB, QUEUE)}
    )


def without_database(world):
    return world.evolve(documents=world.documents.delete(world.global_services()[DB].key))


def dead_target(world):
    return failing(world, "us", reason="connect refused")


@rows(
    ("change", "fields", "error"),
    {
        "the database's service is missing": (without_database, {}, NOT_MANUAL),
        "gtm follows the health check": (
            lambda world: with_spec(
                world, DB, {"singleActive": "healthCheck"}, group=None, healthCheck={"protocol": "HTTP"}
            ),
            {},
            NOT_MANUAL,
        ),
        "a third cluster is active": (
            lambda world: with_record(world, cluster="ap"),
            {},
            "shop/db is active in ap",
        ),
        "the standby fails the check for the primary": (lambda world: failing(world, "us"), {}, ""),
        "the standby does not respond": (dead_target, {}, "none responds"),
        "a forced run accepts that": (dead_target, {"force": True}, ""),
        "a recovery accepts that": (dead_target, FENCED, ""),
    },
)
def test_whether_a_run_may_close_the_source(sim, change, fields, error):
    sim.world = change(sim.world)
    if error:
        with pytest.raises(GuardRefused, match=error):
            sim.request(to="us", **fields)
    else:
        assert sim.request(to="us", **fields).run.state == "running"


def test_the_source_stays_open_if_the_target_is_forced_down_after_the_start(sim):
    sim.request(to="us")
    sim.reach("close")
    sim.world = forced_down(sim.world, "us")
    assert ("us cannot open" in sim.settle().current_step.message, sim.open_clusters) == (True, {"eu"})


def test_a_step_that_waits_writes_nothing(sim):
    sim.frozen_gates.add("eu")
    run = sim.submit(to="us")
    transition = machine.advance(run, sim.evidence())
    assert (transition.run, transition.has_effects) == (run, False)


def test_the_promotion_waits_until_cached_dns_answers_have_expired(sim):
    gateway, *others = profile("eu").gateways
    external = ClusterProfile(gateways=(replace(gateway, connect_only=True), *others))
    sim.world = restore_world(sim.world, {keys.profile("eu"): external})
    sim.frozen_gates, sim.published_ttl_s = {"eu"}, None
    assert "clients reach shop/db without a gtm gateway" in sim.request(to="us").warnings[0]
    assert "eu has not confirmed" in sim.settle().current_step.message

    sim.frozen_gates.clear()
    assert "still has the old records" in sim.settle().current_step.message
    assert machine.advance(sim.run, sim.evidence()).needs_publication

    sim.published_ttl_s = 600
    assert "expire within 600 s" in sim.settle().current_step.message
    assert sim.world.active[DB].switchover.reopening is UNSET, "the source could reopen during the wait"
    assert (sim.settle(599).state, sim.started) == ("running", ["check us"])
    assert sim.settle(1).state == "succeeded"


@rows(
    ("hook", "fields"),
    {
        "the group is open again": (
            "promote",
            lambda run, _: {"switchover": None, "change_id": f"{run.id}.1"},
        ),
        "another run owns the switchover": (
            "promote",
            lambda _, old: {"switchover": replace(old, run_id="x")},
        ),
        "the record is outdated": ("promote", lambda *_: {"lineage_id": "old"}),
        "the same before the demotion": ("demote", lambda *_: {"lineage_id": "old"}),
    },
)
def test_no_hook_changes_a_database_unless_the_run_keeps_it_closed(sim, hook, fields):
    sim.request(to="us")
    run = sim.reach(hook)
    sim.world = with_record(sim.world, **fields(run, sim.world.active[DB].switchover))
    assert sim.settle().message.endswith("another change has replaced the switchover of shop/db")
    assert not any(name.startswith(hook) for name in sim.started)


def test_an_abort_after_a_successful_promotion_needs_fencing(sim):
    sim.request(to="us")
    sim.reach("open")
    with pytest.raises(GuardRefused, match="--fenced us"):
        sim.request("abort")


def test_a_run_succeeds_only_after_the_target_has_opened_and_is_healthy(sim):
    sim.request(to="us")
    sim.reach("open")
    sim.frozen_gates.add("us")
    assert sim.settle().current_step.message == "us has not confirmed that it is open"
    sim.frozen_gates.clear()
    healthy, sim.world = sim.world.services, failing(sim.world, "us")
    assert sim.settle().current_step.message == "us has no healthy endpoint for shop/db"
    sim.world = sim.world.evolve(services=healthy)
    assert sim.settle().state == "succeeded"


def test_a_run_stops_if_its_service_is_deleted_before_the_opening(sim):
    sim.request(to="us")
    sim.reach("open")
    sim.world = without_database(sim.world)
    assert sim.settle().message.endswith(NOT_MANUAL)


def test_a_promoted_standby_no_longer_counts_as_read_only():
    sim = Simulator(prints_roles=True, steps=[SWITCHOVER])
    sim.switch_over_without_promoting("us")
    sim.request(to="us")
    assert sim.reach("open").read_only == ("shop/db",)
    assert sim.settle().read_only is UNSET


@rows(
    ("change", "reason"),
    {
        "the source is still closed": (lambda sim: None, "eu has not confirmed that it is open"),
        "the source has opened": (Simulator.report_gates, ""),
        "another change has followed": (lambda sim: sim.switch_over_without_promoting("us"), ""),
        "a takeover has followed": (Simulator.take_over, ""),
    },
)
def test_what_an_abort_still_waits_for(sim, change, reason):
    sim.outcomes["demote"] = FAILED
    sim.submit(to="us")
    run = sim.request("abort").run
    change(sim)
    assert unconfirmed_opening(sim.world, run) == reason


def test_the_outage_of_a_planned_run_starts_at_the_closing(sim):
    sim.outcomes["promote"] = RUNNING
    sim.results[sim.submit(to="us").current_step.order_id] = PASSED
    assert sim.settle(10).outage_s == 10


@rows(
    ("group", "closings", "fields", "is_outage"),
    {
        "the only group reopens": ("data", 0, {}, False),
        "an earlier group was closed": (None, 1, {}, True),
        "a fenced source stays closed": ("data", 0, FENCED, True),
    },
)
def test_whether_a_failed_closing_counts_as_the_start_of_the_outage(group, closings, fields, is_outage):
    sim = Simulator(steps=[SWITCHOVER, SECOND_SWITCHOVER], group=group)
    sim.request(to="us", **fields)
    if closings:
        sim.reach("open")
    sim.reach("close")
    sim.frozen_gates.add("us")
    sim.settle()
    run = sim.settle(200)
    assert (run.state, run.outage_started_at is not None) == ("stopped", is_outage)
