# SPDX-License-Identifier: Apache-2.0
"""What the result of a `check` hook means for a run from eu to us."""

from msgspec import UNSET
from msgspec.structs import replace

from gtm.model.hook import DatabaseRole, HookResult, HookState
from gtm.model.recovery_run import RecoveryRun, RecoveryStep
from gtm.recovery.plans.run import checks, machine
from gtm.recovery.plans.run.transition import Evidence
from gtm.routing.compute import compute_plan
from tests.support.recovery_simulator import FAILED, PASSED
from tests.support.single_active_fleet import fleet
from tests.support.tables import rows

PRIMARY, STANDBY = DatabaseRole
IN_EU, IN_US = fleet(), fleet("us")
ROUTING, NOW = compute_plan(IN_EU)[0], IN_EU.clock
SILENT_FAILURE = HookResult(state=HookState.FAILED)


def step(action="check", cluster="us", **fields):
    defaults = {"services": ("shop/db",), "hook": action, "state": "succeeded", "attempts": 1}
    return RecoveryStep(action=action, cluster=cluster, **defaults | fields)


def run_of(*steps, **fields):
    return RecoveryRun(id="1", plan="shop/shop", source="eu", target="us", steps=steps, **fields)


def conclude(result, earlier=(), *, purpose=UNSET, world=IN_EU, silence_s=0.0, **fields):
    """Return the run after its last step, a check, has ended with this result."""
    run = run_of(*earlier, step(state="running", purpose=purpose, started_at=NOW), **fields)
    evidence = Evidence(world=world, routing=ROUTING, now=NOW, nonce="1", hook=result, silence_s=silence_s)
    return machine.advance(run, evidence).run


@rows(
    ("result", "world", "state", "message"),
    {
        "the data is as old as the objective allows": (
            replace(PASSED, data_age_s=30),
            IN_EU,
            "succeeded",
            "the newest data is 30.0 s old",
        ),
        "the active target is the primary": (
            replace(PASSED, database_role=PRIMARY),
            IN_US,
            "succeeded",
            "it is the primary",
        ),
        "the active target prints no role": (PASSED, IN_US, "succeeded", "it printed no role"),
    },
)
def test_the_first_check_of_a_planned_run(result, world, state, message):
    (check,) = conclude(result, world=world, data_loss_objective_s=30).steps
    assert (check.state, check.message) == (state, message)


UNVERIFIED = ("succeeded", "not verified, because the hook printed no role")


@rows(
    ("earlier", "result", "outcome"),
    {
        "the hook has never printed a role": (step(), PASSED, UNVERIFIED),
        "only the other site's hook prints roles": (step(cluster="eu", role=PRIMARY), PASSED, UNVERIFIED),
        "only another hook prints roles": (step(hook="other", role=STANDBY), PASSED, UNVERIFIED),
        "the hook has printed a role here": (
            step(role=STANDBY),
            FAILED,
            ("failed", "the database no longer reports a role: exit code 1"),
        ),
        "the same without a reason": (
            step(role=STANDBY),
            PASSED,
            ("failed", "the database no longer reports a role"),
        ),
    },
)
def test_a_final_check_without_a_role(earlier, result, outcome):
    check = conclude(result, [earlier], purpose="verify").steps[-1]
    assert (check.state, check.message) == outcome


@rows(
    ("steps", "is_unverified"),
    {
        "a promotion whose hook prints no roles": ([step("promote")], False),
        "a skipped promotion": ([step("promote", state="skipped")], True),
        "a final check without a role": ([step("promote"), step(purpose="verify")], True),
        "a verified primary": ([step("promote"), step(purpose="verify", role=PRIMARY)], False),
    },
)
def test_the_summary_names_an_unverified_database(steps, is_unverified):
    assert ("could not verify that shop/db" in checks.describe_unverified(run_of(*steps))) is is_unverified


def loss(until_contact_s, until_now_s, objective="objective: 30 s"):
    return (
        f"shop/db loses up to {until_contact_s} s of writes if eu stopped at the last contact, "
        f"and up to {until_now_s} s if it kept writing ({objective})"
    )


UNKNOWN_LOSS = "the data loss of shop/db is unknown, because its check gave no age (objective: 30 s)"


@rows(
    ("result", "silence_s", "objective_s", "message"),
    {
        "the source has only just gone silent": (replace(FAILED, data_age_s=9), 0, 30, loss(9, 9)),
        "the standby has data from after the last contact": (
            replace(FAILED, data_age_s=9),
            20,
            30,
            loss(0, 9),
        ),
        "the plan has no objective": (PASSED, 0, None, loss(1, 1, "no objective is set")),
        "the check says why it has no age": (FAILED, 0, 30, f"{UNKNOWN_LOSS}: exit code 1"),
        "the check gives neither age nor reason": (SILENT_FAILURE, 0, 30, UNKNOWN_LOSS),
    },
)
def test_the_loss_that_a_fenced_run_reports(result, silence_s, objective_s, message):
    run = conclude(result, fenced=("eu",), silence_s=silence_s, data_loss_objective_s=objective_s)
    assert run.steps[0].message == message
