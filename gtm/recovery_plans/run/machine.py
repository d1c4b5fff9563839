# SPDX-License-Identifier: Apache-2.0
"""Advances a running run. Any manager can write the result by compare-and-swap.

A hook's order ID is stored before the hook is ordered, and only an operator's resume replaces that ID.
"""

import dataclasses

from msgspec.structs import replace

from gtm.health.liveness import liveness
from gtm.model.calendar import Calendar
from gtm.model.hook import START_WITHIN_S, HookOrder, HookResult, HookRole, HookState
from gtm.model.ids import ServiceKey
from gtm.model.plan import Liveness
from gtm.model.recovery_run import DataLoss, RecoveryRun, RecoveryState, RecoveryStep, Rehearsal
from gtm.recovery_plans.run import moves, switchovers
from gtm.recovery_plans.run.messages import describe_loss, describe_step
from gtm.recovery_plans.run.steps import is_old_check
from gtm.recovery_plans.run.transition import Evidence, StepFailed, Transition, reset, succeed, with_step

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
    return HookOrder(
        id=step.order_id,
        cluster=step.cluster,
        namespace=plan.namespace,
        name=step.hook,
        role=HookRole(step.action),
        plan=plan.name,
        from_cluster=run.source,
        to_cluster=run.target,
        fenced=run.is_fenced,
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
    for index, check in enumerate(run.steps):
        if check.services == step.services and is_old_check(check, evidence):
            return with_step(with_step(run, reset(step)), reset(check), index)
    return run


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
    if step.action == "check" and run.is_fenced:
        return Transition(_record_loss(run, step, result, evidence))
    if result.state is HookState.UNKNOWN:
        raise StepFailed(f"its outcome is unknown: {result.reason}")
    if result.state is not HookState.SUCCEEDED:
        raise StepFailed(result.reason)
    message = _require_current_data(run, result.data_age_s) if step.action == "check" else ""
    return Transition(succeed(with_step(run, replace(step, may_have_run=True)), evidence.now, message))


def _require_current_data(run: RecoveryRun, age_s: float | None) -> str:
    limit_s = run.data_loss_objective_s
    if age_s is None:
        raise StepFailed("it printed no `gtm-data-age: SECONDS` line")
    message = f"the newest data is {age_s:.1f} s old"
    if limit_s is not None and age_s > limit_s:
        raise StepFailed(f"{message}, and the objective is {limit_s:g} s")
    return message


def _record_loss(run: RecoveryRun, step: RecoveryStep, result: HookResult, evidence: Evidence) -> RecoveryRun:
    """The check fails without its primary, but still gives the age."""
    last_contact, age_s = evidence.now - evidence.silence_s, result.data_age_s
    # The hook measured the age after the step had started, so this errs towards a larger loss.
    silence_s = max(0.0, (step.started_at or 0.0) - last_contact)
    loss = DataLoss(
        service=step.services[0],
        until_last_contact_s=None if age_s is None else max(0.0, age_s - silence_s),
        until_now_s=age_s,
    )
    if run.outage_started_at is None:
        run = replace(run, outage_started_at=step.started_at, earlier_outage_s=round(silence_s, 3))
    cause = f": {result.reason}" if age_s is None and result.reason else ""
    return succeed(replace(run, losses=(*run.losses, loss)), evidence.now, describe_loss(run, loss) + cause)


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
    if _has_succeeded(run, "close"):
        message = (
            f"{run.plan} is unprotected until its check passes in {run.source}. "
            "gtm rebuilds no database; see `gtm recovery status`."
        )
        promoted = {step.services[0] for step in run.steps if step.action == "promote" and step.attempts}
        left_demoted = tuple(entry for entry in run.left_demoted if entry[0] not in promoted)
        run = replace(run, message=message, left_demoted=left_demoted)
    if not run.is_fenced and all(step.state == "succeeded" for step in run.steps):
        rehearsal = Rehearsal(date=run.date, target=run.target, outage_s=round(outage_s, 3))
        run = replace(run, last_rehearsal=rehearsal)
    return run
