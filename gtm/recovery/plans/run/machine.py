# SPDX-License-Identifier: Apache-2.0
"""Advances a running run. Any manager can write the result by compare-and-swap.

A hook's order ID is stored before the hook is ordered, and only an operator's resume replaces that ID.
"""

import dataclasses

from msgspec.structs import replace

from gtm.health.liveness import liveness
from gtm.model.calendar import Calendar
from gtm.model.hook import START_WITHIN_S, DatabaseRole, HookOrder, HookResult, HookRole, HookState
from gtm.model.ids import ServiceKey
from gtm.model.plan import Liveness
from gtm.model.recovery_run import RecoveryRun, RecoveryState, RecoveryStep, Rehearsal
from gtm.recovery.plans.run import checks, moves, switchovers
from gtm.recovery.plans.run.messages import describe_loss, describe_no_change, describe_step
from gtm.recovery.plans.run.steps import is_old_check, remaining_work
from gtm.recovery.plans.run.transition import (
    Evidence,
    StepFailed,
    Transition,
    require_success,
    reset,
    succeed,
    with_step,
)

_REPORT_WITHIN_S = 30.0
"""How long after a hook's deadline its agent may take to report the result."""
_ACTIONS = {"close": switchovers.close_source, "open": switchovers.open_target, "move": moves.move}


def advance(run: RecoveryRun, evidence: Evidence) -> Transition:
    """Return the next state, which may be unchanged. It ends at most one step, and starts the next."""
    if not evidence.world.lineage.has_all_writes_of(run.lineage_id):
        return _stop(run, evidence, "a takeover or restore interrupted the run, so later steps may have run")
    step = run.current_step
    if step is None or step.state == "pending":
        return _start_next(Transition(run), evidence)
    if step.action == "open" and _has_closed_meanwhile(run, step, evidence):
        return _start_next(Transition(remaining_work(evidence.world, run)), evidence)
    if step.action == "check" and evidence.hook and evidence.hook.database_role:
        step = replace(step, role=evidence.hook.database_role)
        run = with_step(run, step)
    try:
        transition = _ACTIONS.get(step.action, _follow_hook)(run, step, evidence)
    except StepFailed as error:
        failed = replace(step, state="failed", ended_at=evidence.now, message=str(error))
        return _stop(with_step(run, failed), evidence, f"could not {describe_step(step)}: {error}")
    if step.applied_at is None and transition.active and (earlier := _repeat_old_check(run, evidence)) != run:
        return _start_next(Transition(earlier), evidence)
    return transition if transition.run.position == run.position else _start_next(transition, evidence)


def order_id(run: RecoveryRun, index: int, attempt: int) -> str:
    """A store that has lost its last writes derives the same ID again, which a site runs only once."""
    return f"run-{run.id}-{index}-{attempt}"


def hook_order(run: RecoveryRun, step: RecoveryStep, demote_output: str) -> HookOrder:
    plan = ServiceKey.parse(run.plan)
    # For a check, `GTM_FROM` is the active cluster, which is the target at the end.
    has_moved = step.purpose == "verify"
    return HookOrder(
        id=step.order_id,
        cluster=step.cluster,
        namespace=plan.namespace,
        name=step.hook,
        role=HookRole(step.action),
        plan=plan.name,
        from_cluster=run.target if has_moved else run.source,
        to_cluster=run.source if has_moved else run.target,
        fenced=run.is_fenced and not has_moved,
        service=step.services[0] if step.services else "",
        demote_output=demote_output,
    )


def _stop(run: RecoveryRun, evidence: Evidence, message: str) -> Transition:
    active = switchovers.release(run, evidence)
    has_reopened = any(record.switchover is None for record in active.values())
    if has_reopened and not _has_succeeded(run, "close"):
        run = replace(run, outage_started_at=None)
    return Transition(replace(run, state=RecoveryState.STOPPED, message=message), active)


def _start_next(transition: Transition, evidence: Evidence) -> Transition:
    run = transition.run
    step = run.current_step
    if step is None:
        return dataclasses.replace(transition, run=_finish(run, evidence.now, evidence.world.calendar))
    if step.action != "check" and run.needs_acceptance:
        return _stop(run, evidence, "; ".join(describe_loss(run, loss) for loss in run.losses))
    step = replace(step, state="running", started_at=evidence.now, attempts=step.attempts + 1)
    if step.hook:
        step = replace(step, order_id=order_id(run, run.position, step.attempts))
    return dataclasses.replace(transition, run=with_step(run, step))


def _repeat_old_check(run: RecoveryRun, evidence: Evidence) -> RecoveryRun:
    """Replication can break while earlier steps run."""
    step = run.current_step
    if step is None or step.action != "close" or run.is_fenced:
        return run
    group = switchovers.find_group(evidence.world, step.services[0])
    if group and switchovers.is_held_by(group, run):
        return run
    passed = {
        index: check
        for index, check in enumerate(run.steps[: run.position])
        if check.action == "check" and check.state == "succeeded" and check.services[0] in step.services
    }
    # Only the last check's age counts, or slow checks would outdate each other for ever.
    if not passed or not all(is_old_check(check, evidence) for check in passed.values()):
        return run
    run = with_step(run, reset(step))
    for index, check in passed.items():
        run = with_step(run, reset(check), index)
    return run


def _has_closed_meanwhile(run: RecoveryRun, step: RecoveryStep, evidence: Evidence) -> bool:
    """Return whether the run is about to confirm an outdated record for a target that has not stayed open."""
    group = switchovers.find_group(evidence.world, step.services[0])
    if group is None or group.is_current:
        return False
    return switchovers.names_target(group, run) and not switchovers.is_at_target(group, run)


def _follow_hook(run: RecoveryRun, step: RecoveryStep, evidence: Evidence) -> Transition:
    if step.action in ("demote", "promote"):
        switchovers.require_closed(run, step, evidence.world)
    result, agent = evidence.hook, liveness(evidence.world, step.cluster)
    if result is not None and result.state is HookState.RUNNING:
        deadline = (step.started_at or 0.0) + START_WITHIN_S + result.timeout_s + _REPORT_WITHIN_S
        if step.action == "check" and run.is_fenced:
            # The check may hang on its lost primary, and the outage lasts meanwhile.
            deadline = min(deadline, (step.started_at or 0.0) + run.timeout_s)
        if agent is Liveness.LOST or evidence.now > deadline:
            result = HookResult(state=HookState.UNKNOWN, reason=f"{step.cluster} has reported no result")
    if result is None or not result.has_ended:
        message = "" if agent is Liveness.FRESH else f"the agent of {step.cluster} is silent"
        return Transition(with_step(run, replace(step, message=message)))
    if step.action == "check":
        return Transition(checks.conclude(run, step, result, evidence))
    require_success(result)
    return Transition(succeed(with_step(run, replace(step, may_have_run=True)), evidence.now))


def _has_succeeded(run: RecoveryRun, *actions: str) -> bool:
    return any(step.action in actions and step.state == "succeeded" for step in run.steps)


def _finish(run: RecoveryRun, now: float, calendar: Calendar) -> RecoveryRun:
    # In a planned run, the source serves ordinary services until they move.
    restoring = ("open", "move") if run.is_fenced else ("open",)
    served_at = max((step.ended_at or 0.0 for step in run.steps if step.action in restoring), default=now)
    outage_s = run.earlier_outage_s
    if run.outage_started_at is not None:
        outage_s += calendar.age_s(run.outage_started_at, served_at)
    run = replace(run, state=RecoveryState.SUCCEEDED, ended_at=now, outage_s=round(outage_s, 3))
    notes = [checks.describe_unverified(run), checks.describe_failing_primaries(run)]
    writable = {
        step.services[0]
        for step in run.steps
        if step.purpose == "verify" and step.role is DatabaseRole.PRIMARY
    }
    if run.has_only_verified:
        notes.insert(0, describe_no_change(run))
    elif _has_succeeded(run, "close"):
        notes.append(
            f"{run.plan} is unprotected until its check passes in {run.source}. "
            "gtm rebuilds no database; see `gtm recovery status`."
        )
        writable |= {step.services[0] for step in run.steps if step.action == "promote" and step.attempts}
    left_demoted = tuple(entry for entry in run.left_demoted if entry[0] not in writable)
    run = replace(run, message=" ".join(filter(None, notes)), left_demoted=left_demoted)
    if not run.is_fenced and all(step.state == "succeeded" for step in run.steps if not step.purpose):
        rehearsal = Rehearsal(date=run.date, target=run.target, outage_s=round(outage_s, 3))
        run = replace(run, last_rehearsal=rehearsal)
    return run
