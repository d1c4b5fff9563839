# SPDX-License-Identifier: Apache-2.0
"""Turns a plan into a run's steps, and decides which of them a start or resume still has to do."""

from msgspec.structs import replace

from gtm.model.document import RecoveryPlan
from gtm.model.hook import HookResult, HookState
from gtm.model.recovery_run import RecoveryRun, RecoveryStep
from gtm.model.world import World
from gtm.recovery_plans.run import switchovers
from gtm.recovery_plans.run.transition import Evidence, reset, succeed, with_step
from gtm.switchover.observation import Group

_MAX_CHECK_AGE_S = 60.0


def plan_steps(world: World, plan: RecoveryPlan, target: str) -> tuple[RecoveryStep, ...]:
    """All checks come first, so that a failed one finds the application untouched."""
    source = plan.spec.other_cluster(target)
    checks, steps = [], []
    for part in plan.spec.steps:
        if part.run:
            steps.append(RecoveryStep(action="run", cluster=target, hook=part.run.hook))
        elif part.move:
            services = tuple(str(plan.service_key(name)) for name in part.move.services)
            steps.append(RecoveryStep(action="move", cluster=target, services=services))
        elif hooks := part.switchover:
            service = str(plan.service_key(hooks.service))
            group = switchovers.find_group(world, service)
            services = tuple(dict.fromkeys([service, *(group.services if group else ())]))
            opening = RecoveryStep(action="open", cluster=target, services=services)
            checks.append(replace(opening, action="check", hook=hooks.check))
            steps.append(replace(opening, action="close", cluster=source))
            if hooks.demote:
                steps.append(replace(opening, action="demote", cluster=source, hook=hooks.demote))
            steps += [replace(opening, action="promote", hook=hooks.promote), opening]
    return (*checks, *steps)


def with_final_result(run: RecoveryRun, result: HookResult | None, now: float) -> RecoveryRun:
    """Record the current hook's last attempt, which may have ended after the run had stopped."""
    step = run.current_step
    if step is None or result is None or result.state in (HookState.PENDING, HookState.NOT_STARTED):
        return run
    run = with_step(run, replace(step, may_have_run=True))
    return succeed(run, now) if result.state is HookState.SUCCEEDED and step.action != "check" else run


def is_old_check(step: RecoveryStep, evidence: Evidence) -> bool:
    age_s = evidence.world.calendar.age_s(step.ended_at or 0.0, evidence.now)
    return step.action == "check" and age_s > _MAX_CHECK_AGE_S


def without_outdated_losses(run: RecoveryRun, evidence: Evidence) -> RecoveryRun:
    """Discard the loss of each database that has stayed open in a live source since an old check."""
    outdated = {
        step.services[0]
        for step in run.steps
        if is_old_check(step, evidence)
        and (group := switchovers.find_group(evidence.world, step.services[0]))
        and (group.record.cluster, group.record.switchover) == (run.source, None)
        and not group.cluster(run.source).cannot_confirm
    }
    losses = tuple(loss for loss in run.losses if loss.service not in outdated)
    return run if losses == run.losses else replace(run, losses=losses, accepts_data_loss=False)


def remaining_work(world: World, run: RecoveryRun) -> RecoveryRun:
    """Return the run with every step pending that the services' present state calls for."""
    if not run.is_fenced or run.needs_acceptance:
        run = replace(run, losses=())
    steps = []
    for stored in run.steps:
        step = reset(stored) if stored.state in ("running", "failed") else stored
        if step.action not in ("run", "move") and (group := switchovers.find_group(world, step.services[0])):
            step = _switchover_step(run, step, group)
        steps.append(step)
    return replace(run, steps=tuple(steps))


def _switchover_step(run: RecoveryRun, step: RecoveryStep, group: Group) -> RecoveryStep:
    if switchovers.is_at_target(group, run):
        if step.action == "open" and (
            not switchovers.is_serving(group) or (step.state == "pending" and step.attempts)
        ):
            return reset(step)
        return _skip(step, f"{run.target} is already active")
    is_held = switchovers.is_held_by(group, run)
    if step.action == "check" and run.is_fenced:
        is_promoted = is_held and any(
            other.action == "promote" and other.services == step.services and other.state == "succeeded"
            for other in run.steps
        )
        is_measured = any(loss.service == step.services[0] for loss in run.losses)
        return step if is_promoted or is_measured else reset(step)
    was_fenced = step.state == "skipped" and not step.may_have_run
    if not is_held or was_fenced or step.action in ("close", "open"):
        step = reset(step)
    return _skip(step, f"{run.source} is fenced") if step.action == "demote" and run.is_fenced else step


def _skip(step: RecoveryStep, reason: str) -> RecoveryStep:
    return replace(step, state="skipped", message=reason) if step.state == "pending" else step
