# SPDX-License-Identifier: Apache-2.0
"""Turns a plan into a run's steps, and decides which of them a start or resume still has to do."""

from msgspec.structs import replace

from gtm.model.document import RecoveryPlan
from gtm.model.hook import HookResult, HookState
from gtm.model.ids import ServiceKey
from gtm.model.recovery_run import RecoveryRun, RecoveryStep
from gtm.model.world import World
from gtm.recovery.plans.readiness.roles import can_check_active_site, has_printed_role
from gtm.recovery.plans.run import switchovers
from gtm.recovery.plans.run.transition import Evidence, reset, succeed, with_step
from gtm.recovery.switchover.observation import Group

_MAX_CHECK_AGE_S = 60.0
_NO_ROLE = "the hook has reported no role"


def plan_steps(world: World, plan: RecoveryPlan, target: str) -> tuple[RecoveryStep, ...]:
    """All checks come first, so that a failed one finds the application untouched.

    A run's steps never change their number or order, because hook orders and clients refer to their indexes.
    So it has steps that ask for roles even while its hooks have printed none.
    """
    source, steps = plan.spec.other_cluster(target), list[RecoveryStep]()
    openings = {
        hooks.service: _opening(world, plan, hooks.service, target) for hooks in plan.spec.switchovers
    }
    for part in plan.spec.steps:
        if part.run:
            steps.append(RecoveryStep(action="run", cluster=target, hook=part.run.hook))
        elif part.move:
            services = tuple(str(plan.service_key(name)) for name in part.move.services)
            steps.append(RecoveryStep(action="move", cluster=target, services=services))
        elif part.switchover:
            opening = openings[part.switchover.service]
            if not any(step.action == "open" and opening.services[0] in step.services for step in steps):
                steps += _group_steps(plan, opening, openings, source)
    checks = [
        replace(openings[hooks.service], action="check", hook=hooks.check) for hooks in plan.spec.switchovers
    ]
    primaries = (replace(check, purpose="primary", cluster=source) for check in checks)
    return (*checks, *primaries, *steps, *(replace(check, purpose="verify") for check in checks))


def _opening(world: World, plan: RecoveryPlan, name: str, target: str) -> RecoveryStep:
    """The first service of a step is its database's, and the others are the rest of the group."""
    service = str(plan.service_key(name))
    group = switchovers.find_group(world, service)
    services = tuple(dict.fromkeys([service, *(group.services if group else ())]))
    return RecoveryStep(action="open", cluster=target, services=services)


def _group_steps(
    plan: RecoveryPlan, opening: RecoveryStep, openings: dict[str, RecoveryStep], source: str
) -> list[RecoveryStep]:
    """Every demotion precedes the first promotion, so that an abort after a failed one needs no fencing."""
    demotions, promotions = [], []
    for hooks in plan.spec.switchovers:
        database = openings[hooks.service]
        if database.services[0] in opening.services:
            if hooks.demote:
                demotions.append(replace(database, action="demote", cluster=source, hook=hooks.demote))
            promotions.append(replace(database, action="promote", hook=hooks.promote))
    return [replace(opening, action="close", cluster=source), *demotions, *promotions, opening]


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
        if step.is_standby_check
        and is_old_check(step, evidence)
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
    # Someone may have promoted a database since it reported its role, so its check decides again.
    held = {service for group in switchovers.held_groups(world, run) for service in group.services}
    run = switchovers.with_read_only(run, held.intersection(run.read_only or ()))
    steps = []
    for stored in run.steps:
        step = reset(stored) if stored.state in ("running", "failed") else stored
        if step.action not in ("run", "move") and (group := switchovers.find_group(world, step.services[0])):
            step = _switchover_step(world, run, step, group)
        steps.append(step)
    return replace(run, steps=tuple(steps))


def after_standby_check(world: World, run: RecoveryRun, group: Group) -> RecoveryRun:
    """Return the run with the steps that a database's role adds or makes unnecessary."""
    steps = []
    for stored in run.steps:
        step = stored
        if step.action in ("run", "move"):
            if run.read_only and step.state == "skipped" and not step.may_have_run:
                step = reset(step)
        elif step.services[0] in group.services and not step.is_standby_check:
            step = _switchover_step(world, run, step, group)
        steps.append(step)
    return replace(run, steps=tuple(steps))


def without_changes(run: RecoveryRun) -> RecoveryRun:
    """Leave only the checks, for an application that seems to be at its target."""
    reason = f"{run.plan} is already in {run.target}"
    steps = (_skip(step, reason) if step.action in ("run", "move") else step for step in run.steps)
    return replace(run, steps=tuple(steps))


def _switchover_step(world: World, run: RecoveryRun, step: RecoveryStep, group: Group) -> RecoveryStep:
    if step.purpose == "verify":
        return reset(step) if _asks_for_role(world, run, step) else _skip(step, _NO_ROLE)
    if switchovers.is_at_target(group, run):
        if step.action == "open" and (
            not switchovers.is_serving(group) or (step.state == "pending" and step.attempts)
        ):
            return reset(step)
        if step.is_standby_check and _asks_for_role(world, run, step):
            return reset(step)
        return _skip(step, f"{run.target} is already active")
    read_only = switchovers.read_only_in(group, run)
    if read_only and step.hook and step.services[0] not in read_only:
        return _skip(step, f"{run.target} is already active")
    return _moving_step(world, run, step, is_held=switchovers.is_held_by(group, run))


def _moving_step(world: World, run: RecoveryRun, step: RecoveryStep, *, is_held: bool) -> RecoveryStep:
    if step.purpose == "primary":
        if run.is_fenced or is_held:
            return _skip(step, f"{run.source} is {'fenced' if run.is_fenced else 'already closed'}")
        return reset(step) if _asks_for_role(world, run, step) else _skip(step, _NO_ROLE)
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


def _asks_for_role(world: World, run: RecoveryRun, check: RecoveryStep) -> bool:
    """A hook that has never printed a role was not written to run at a primary."""
    key = ServiceKey.parse(run.plan)
    plan, stored = world.recovery_plans().get(key), world.recovery_runs.get(key, run)
    has_printed = any(step.hook == check.hook and step.role for step in (*run.steps, *stored.steps)) or (
        plan is not None and has_printed_role(world, plan, check.hook)
    )
    has_role_steps = any(step.purpose for step in run.steps)
    return has_printed and has_role_steps and can_check_active_site(world, check.cluster)


def _skip(step: RecoveryStep, reason: str) -> RecoveryStep:
    return replace(step, state="skipped", message=reason) if step.state == "pending" else step
