# SPDX-License-Identifier: Apache-2.0
"""Each condition of the switchover's state machine, in tables. The switchover goes from eu to us."""

import dataclasses

import pytest
from msgspec import UNSET

from gtm.model.calendar import Calendar
from gtm.model.errors import GuardRefused
from gtm.model.single_active import ActiveRecord, GateReport, Reopening, Switchover, SwitchoverStage
from gtm.recovery.switchover import machine
from gtm.recovery.switchover.messages import SwitchoverRequest, SwitchoverStep
from gtm.recovery.switchover.observation import ClusterState, Group
from tests.support.tables import rows

CLOSING, CLOSED, STARTED, FAILED, AWAITING = SwitchoverStage
SHUT, OPEN, LATE = GateReport(change_id="run.1"), GateReport(is_open=True), GateReport(change_id="old")
SILENT, UNHEALTHY = {"cannot_confirm": "silent"}, {"unhealthy": "unhealthy"}
DIRECT = {"has_direct_clients": True}
LEASE = Reopening(lease_ends_at=100, target_passed=True)


def moving(stage=CLOSING, target="us", **fields):
    return Switchover(target=target, stage=stage, run_id="run", **fields)


def group(switchover=None, *, active="eu", now=50, is_current=True, offsets=(), **clusters):
    """Every cluster has confirmed that it is closed, unless `clusters` says otherwise."""
    return Group(
        services=("shop/db",),
        mode="manual",
        record=ActiveRecord(cluster=active, change_id="run.1", switchover=switchover),
        revision=1,
        is_current=is_current,
        clusters={
            name: ClusterState(**{"gates": (SHUT,)} | clusters.get(name, {})) for name in ("eu", "us", "ap")
        },
        lineage_id="",
        now=now,
        ttl_s=30,
        is_http_only=True,
        is_only_observed=False,
        calendar=Calendar(offsets),
    )


def advance(state, event=""):
    return machine.advance(state, SwitchoverStep(run_id="run", event=event), "2")


def begin(state, **fields):
    return machine.begin(state, SwitchoverRequest(run_id="next", **fields), "kim", "2")


@pytest.mark.parametrize(
    ("switchover", "clusters", "event", "stage", "next_action"),
    [
        (moving(), {}, "", None, "advance"),
        (moving(), {"ap": {"gates": (SHUT, OPEN)}}, "", CLOSING, "advance"),
        (moving(), {"ap": {"gates": (OPEN,)} | SILENT}, "", None, "advance"),
        (moving(), {"eu": DIRECT}, "", CLOSING, "wait-for-dns"),
        (moving(), {"eu": DIRECT}, "dns-expired", None, "advance"),
        (moving(fenced=("eu",)), {"eu": DIRECT}, "", None, "advance"),
        (moving(), {"us": {"gates": (SHUT, LATE)}}, "", AWAITING, "advance"),
        (moving(needs_command=True), {}, "", STARTED, "run-command"),
        (moving(needs_command=True), {"us": SILENT}, "", CLOSED, "advance"),
        (moving(needs_command=True), {"us": {"cannot_open": "forced down"}}, "", CLOSED, "advance"),
        (moving(target="eu", needs_command=True), {}, "", STARTED, "run-command"),
        (
            moving(target="eu", needs_command=True),
            {"eu": {"gates": (GateReport(change_id="run.1", unconfirmed=("gw",)),)}},
            "",
            CLOSED,
            "advance",
        ),
        (moving(STARTED), {}, "", STARTED, "run-command"),
        (moving(STARTED), {}, "stopped", STARTED, "stop"),
        (moving(STARTED), {}, "command-failed", FAILED, "stop"),
        (moving(FAILED), {}, "command-succeeded", FAILED, "stop"),
        (moving(STARTED), {}, "command-succeeded", None, "advance"),
        (moving(STARTED), {"us": SILENT}, "command-succeeded", AWAITING, "advance"),
    ],
)
def test_a_step_passes_only_the_stages_that_the_evidence_allows(
    switchover, clusters, event, stage, next_action
):
    record, progress = advance(group(switchover, **clusters), event)
    assert (record.switchover and record.switchover.stage, progress.next) == (stage, next_action)


def test_a_successful_command_is_not_needed_again():
    record, _ = advance(group(moving(STARTED, needs_command=True), us=UNHEALTHY), "command-succeeded")
    assert (record.switchover.needs_command, record.switchover.updated_at) == (False, 50)


@pytest.mark.parametrize(
    ("active", "event", "next_action"), [("us", "", "advance"), ("us", "stopped", "stop"), ("", "", "stop")]
)
def test_the_client_waits_until_the_cluster_has_opened(active, event, next_action):
    assert advance(group(active=active), event)[1].next == next_action


@pytest.mark.parametrize(
    ("gate", "detail"),
    [
        (GateReport(reason="no quorum"), "(no quorum)"),
        (GateReport(unconfirmed=("gw",)), "(gateways: gw)"),
        pytest.param(LATE, "eu has not confirmed that it is closed", id="no known obstacle"),
    ],
)
def test_the_progress_names_the_obstacle(gate, detail):
    assert advance(group(moving(), eu={"gates": (gate,)}))[1].message.endswith(detail)


@pytest.mark.parametrize(
    ("now", "clusters", "lease_ends_at"),
    [
        (69, {"eu": {"gates": (LATE,)}}, 100),
        (70, {"eu": {"gates": (LATE,)}}, 130),
        (50, {"eu": DIRECT}, None),
        (50, {"us": UNHEALTHY}, None),
    ],
)
def test_the_lease_lasts_only_while_the_client_polls_for_confirmations(now, clusters, lease_ends_at):
    switchover = advance(group(moving(reopening=LEASE), now=now, **clusters))[0].switchover
    assert switchover.reopening == (
        Reopening(lease_ends_at=lease_ends_at, target_passed=True) if lease_ends_at else UNSET
    )


@pytest.mark.parametrize(
    ("state", "is_abandoned"),
    [
        (group(now=101), False),
        (group(moving(reopening=LEASE), now=100), False),
        (group(moving(reopening=LEASE), now=101), True),
        (group(moving(reopening=LEASE, command_started=True), now=101), False),
        (group(moving(reopening=Reopening(lease_ends_at=0, target_passed=False)), us=UNHEALTHY), True),
    ],
)
def test_a_switchover_is_abandoned_after_its_lease(state, is_abandoned):
    assert machine.is_abandoned(state) is is_abandoned


def test_each_reopening_is_a_new_change():
    assert machine.reopen(group(moving()), "1").change_id != machine.reopen(group(moving()), "2").change_id


@pytest.mark.parametrize(
    ("switchover", "fields", "suspects"),
    [
        (moving(updated_at=40), {"now": 100}, []),
        (moving(updated_at=40), {"now": 101}, ["ap", "us"]),
        (moving(updated_at=40, fenced=("ap",)), {"now": 101}, ["us"]),
        (moving(updated_at=40), {"now": 101, "is_current": False}, []),
        (moving(updated_at=40), {"offsets": ((45, 3600),)}, ["ap", "us"]),
        (moving(updated_at=40), {"offsets": ((35, 3600),)}, []),
        pytest.param(moving(reopening=LEASE), {"now": 100}, [], id="the client has renewed its lease"),
    ],
)
def test_a_silent_site_may_have_taken_over_after_the_lease(switchover, fields, suspects):
    state = group(switchover, eu=SILENT, us=SILENT, ap=SILENT, **fields)
    assert machine.possible_takeovers(state, switchover) == suspects


@pytest.mark.parametrize(
    ("switchover", "gate", "names"),
    [(moving(), LATE, ["eu"]), (moving(), SHUT, []), (moving(CLOSED), LATE, [])],
)
def test_a_cluster_that_has_confirmed_needs_no_fencing(switchover, gate, names):
    assert machine.clusters_to_fence(group(switchover, eu={"gates": (gate,)} | SILENT), "us") == names


@pytest.mark.parametrize("needs_command", [False, True])
def test_an_old_record_cannot_show_that_the_command_has_not_run(needs_command):
    switchover = moving(needs_command=needs_command)
    assert machine.may_have_run_command(group(switchover, is_current=False), switchover) is needs_command


@pytest.mark.parametrize(("stage", "resumed"), [(CLOSING, CLOSING), (FAILED, CLOSED), (AWAITING, CLOSED)])
def test_a_resume_skips_no_confirmation_and_keeps_the_settings(stage, resumed):
    state = group(moving(stage, reason="first", grace_s=7, closes_all=True), active="")
    kept = begin(state, action="resume").switchover
    assert (kept.stage, kept.run_id, kept.reason, kept.grace_s) == (resumed, "next", "first", 7)
    changed = begin(state, action="resume", reason="second", grace_s=0).switchover
    assert (changed.reason, changed.grace_s) == ("second", 0)


def test_the_active_cluster_closes_only_for_a_command():
    record = begin(group(), to="eu")
    assert (record.switchover, record.lineage_id) == (None, "")
    assert begin(group(), to="eu", has_command=True).switchover.stage is CLOSING


@pytest.mark.parametrize(("is_http_only", "grace_s"), [(True, 5), (False, 0)])
def test_only_http_requests_get_a_grace_period_by_default(is_http_only, grace_s):
    state = dataclasses.replace(group(), is_http_only=is_http_only)
    assert begin(state, to="us").switchover.grace_s == grace_s


@rows(
    ("is_current", "fenced", "change_id"),
    {
        "a resume keeps both": (True, ("ap", "eu"), "run.1"),
        "a takeover discards both": (False, ("ap",), "next.2"),
    },
)
def test_earlier_fencing_and_confirmations(is_current, fenced, change_id):
    record = begin(group(moving(fenced=("eu",)), is_current=is_current), action="resume", fenced=("ap",))
    assert (record.switchover.fenced, record.change_id) == (fenced, change_id)


@rows(
    ("record", "is_current", "error"),
    {
        "gtm has reopened the source": (machine.reopen(group(moving()), "2"), True, "gtm cancelled"),
        "another operator has resumed": (begin(group(moving()), action="resume"), True, "another change"),
        "a site has taken over": (group(moving()).record, False, "a takeover or restore"),
    },
)
def test_a_client_that_has_lost_its_switchover_learns_why(record, is_current, error):
    with pytest.raises(GuardRefused, match=f"^shop/db: {error}"):
        advance(dataclasses.replace(group(is_current=is_current), record=record))
