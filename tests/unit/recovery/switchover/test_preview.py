# SPDX-License-Identifier: Apache-2.0
"""The rejections, steps and warnings that an operator reads before a switchover from eu to us."""

import dataclasses

import pytest

from gtm.model.errors import GuardRefused
from gtm.model.single_active import GateReport
from gtm.recovery.switchover.messages import SwitchoverRequest
from gtm.recovery.switchover.preview import preview
from tests.support.recovery_simulator import recovery_plan
from tests.support.tables import assert_each_contains, rows
from tests.unit.recovery.switchover.test_machine_rules import (
    CLOSED,
    DIRECT,
    FAILED,
    SILENT,
    STARTED,
    UNHEALTHY,
    group,
    moving,
)

START, PROMOTE = {"to": "us"}, {"to": "us", "has_command": True}
RESUME, ABORT = {"action": "resume"}, {"action": "abort"}
DEAD = UNHEALTHY | {"is_reachable": False}
LOCKED_OUT = {"sidecar_lockout": "locked out"}
DISCONNECTED = {"gates": (GateReport(disconnected_replicas=("gw",)),)}
RUNNING_COMMAND = moving(STARTED, owner="kim", needs_command=True, command_started=True)
FAILED_COMMAND = moving(FAILED, needs_command=True, command_started=True)


def plan(state, fields):
    return preview(state, SwitchoverRequest(run_id="next", **fields))


def changed(state, **fields):
    return dataclasses.replace(state, **fields)


@rows(
    ("state", "fields", "error"),
    {
        "a second start": (group(moving()), START, "the switchover to us by  is unfinished"),
        "a resume without a switchover": (group(), RESUME, "no unfinished switchover to resume"),
        "an abort without a switchover": (group(), ABORT, "no unfinished switchover to abort"),
        "a change since the dry run": (group(), START | {"revision": 0}, "has changed since the plan"),
    },
)
def test_the_record_rules_out_a_request(state, fields, error):
    with pytest.raises(GuardRefused, match=f"^shop/db.*{error}"):
        plan(state, fields)


@rows(
    ("state", "fields", "refused"),
    {
        "the record is as the dry run showed it": (group(), START | {"revision": 1}, []),
        "the target is fenced": (group(), START | {"fenced": ("us",)}, ["both opened and fenced"]),
        "the target is forced down": (group(us={"cannot_open": "down"}), START, ["us cannot open: down"]),
        "the target is a replica": (group(us=UNHEALTHY), START, ["Promote it with --run"]),
        "a command promotes the replica": (group(us=UNHEALTHY), PROMOTE, []),
        "the source is unhealthy too": (group(eu=UNHEALTHY, us=UNHEALTHY), START, []),
        "the source is forced down": (group(eu={"cannot_open": "down"}, us=UNHEALTHY), START, []),
        "the target does not respond": (group(us=DEAD), PROMOTE, ["none responds"]),
        "force accepts a dead target": (group(us=DEAD), PROMOTE | {"force": True}, []),
        "a resume waits for a dead target": (group(moving(), us=DEAD), RESUME, []),
        "an unhealthy active cluster can be confirmed": (group(eu=DEAD), {"to": "eu"}, []),
        "the target rejects the gateways": (group(us=LOCKED_OUT), START, ["locked out"]),
        "force accepts a lockout": (group(us=LOCKED_OUT), START | {"force": True}, []),
        "a lockout blocks no resume": (group(moving(), us=LOCKED_OUT), RESUME, []),
        "a lockout blocks no recovery": (group(us=LOCKED_OUT), START | {"fenced": ("eu",)}, []),
        "the source is locked out too": (group(eu=LOCKED_OUT, us=LOCKED_OUT), START, []),
        "the source serves nothing to lose": (group(eu=UNHEALTHY, us=LOCKED_OUT), START, []),
        "the source is silent": (group(eu=SILENT), START, ["because silent. Make sure"]),
        "a gateway is disconnected": (
            group(eu=DISCONNECTED),
            START,
            ["gateway gw is not connected to its agent (retry after it has reconnected"],
        ),
        "a resume lacks the command": (group(moving(needs_command=True)), RESUME, ["has not run yet"]),
        "a resume brings the command": (
            group(moving(needs_command=True)),
            RESUME | {"has_command": True},
            [],
        ),
        "a resume need not repeat the command": (group(FAILED_COMMAND), RESUME, []),
        "an abort follows the command": (group(FAILED_COMMAND), ABORT, ["may have promoted us"]),
        "an abort ignores the target's state": (group(moving(), us={"cannot_open": "down"}), ABORT, []),
    },
)
def test_the_failed_checks(state, fields, refused):
    assert_each_contains(plan(state, fields).refused, refused)


CLOSE = "Close eu, give requests in flight 5 s, and wait until its gateways have no request"
OPEN = "Wait until us passes its health check, and open it."
CONFIRM = "Confirm eu as the active cluster, without closing it."


@rows(
    ("state", "fields", "steps"),
    {
        "a plain switchover": (group(), START, [CLOSE, OPEN]),
        "a command": (group(), PROMOTE, [CLOSE, "Run the command", OPEN]),
        "no grace period for TCP": (changed(group(), is_http_only=False), START, ["Close eu and wait", OPEN]),
        "a fenced source": (group(), START | {"fenced": ("eu",)}, ["Close eu without waiting", OPEN]),
        "no record": (group(active=""), START, ["Close ap,", "Close eu,", OPEN]),
        "a source without gateways": (group(eu=DIRECT | {"gates": ()}), START, ["Wait 30 s until", OPEN]),
        "a resume after the closing": (group(moving(CLOSED)), RESUME, [OPEN]),
        "a plan's check": (
            changed(group(), plan=recovery_plan()),
            START,
            ["Run the hook check in us, and stop if shop/db is a standby", CLOSE, OPEN],
        ),
        "a confirmation": (group(ap={"gates": (GateReport(is_open=True),)}), {"to": "eu"}, [CONFIRM]),
        "the confirmation of an old record": (
            group(is_current=False),
            {"to": "eu", "fenced": ("us",)},
            ["confirm that they are closed: ap.", CONFIRM],
        ),
        "the same with all others fenced": (
            group(is_current=False),
            {"to": "eu", "fenced": ("us", "ap")},
            [CONFIRM],
        ),
        "an abort": (group(moving()), ABORT, ["Open eu again."]),
        "an abort with an old record": (
            group(moving(), is_current=False),
            ABORT,
            ["Leave all clusters closed."],
        ),
    },
)
def test_the_steps(state, fields, steps):
    assert_each_contains(plan(state, fields).steps, steps)


UNVERIFIED = "us already passes the service's health check"
REPEAT = RESUME | {"has_command": True}


@rows(
    ("state", "fields", "warnings"),
    {
        "both clusters pass": (group(), START, [UNVERIFIED]),
        "only the target passes": (group(eu=UNHEALTHY), START, [UNVERIFIED]),
        "both pass at a resume": (group(moving()), RESUME, [UNVERIFIED]),
        "the promotion has changed the health": (group(moving(), eu=UNHEALTHY), RESUME, []),
        "a hook verifies the role": (changed(group(), plan=recovery_plan()), START, []),
        "the first cluster opens": (group(active=""), START, []),
        "the active cluster is confirmed": (group(), {"to": "eu"}, []),
        "the target is unhealthy": (group(us=UNHEALTHY), PROMOTE, ["At present, unhealthy."]),
        "clients bypass the gateways": (
            group(eu=DIRECT),
            START,
            ["One writer is not guaranteed, because clients reach eu without", UNVERIFIED],
        ),
        "the database elects its leader": (changed(group(), mode="leader"), START, [UNVERIFIED, "fences no"]),
        "the target is drained": (group(us={"is_drained": True}), START, [UNVERIFIED, "us is drained"]),
        "the command may be running": (
            group(RUNNING_COMMAND, eu=UNHEALTHY),
            REPEAT,
            ["The command of kim may still be running."],
        ),
        "a failed command is repeated": (group(FAILED_COMMAND, eu=UNHEALTHY), REPEAT, []),
        "a failed command is left out": (group(FAILED_COMMAND, eu=UNHEALTHY), RESUME, ["is not repeated"]),
        "the command has succeeded": (group(moving(CLOSED, command_started=True), eu=UNHEALTHY), RESUME, []),
        "an abort follows the command": (group(FAILED_COMMAND), ABORT, ["does not undo"]),
        "an abort precedes the command": (group(moving(needs_command=True)), ABORT, []),
        "an abort cannot ask a silent cluster": (
            group(moving(), eu=SILENT, us=SILENT, ap=SILENT),
            ABORT | {"fenced": ("us",)},
            ["cannot tell whether ap has taken over"],
        ),
        "an abort that opens nothing risks nothing": (
            group(moving(), is_current=False, ap=SILENT),
            ABORT,
            [],
        ),
        "a start ignores a silent bystander": (group(ap=SILENT), START, [UNVERIFIED]),
    },
)
def test_the_warnings(state, fields, warnings):
    assert_each_contains(plan(state, fields).warnings, warnings)
