# SPDX-License-Identifier: Apache-2.0
"""Decides an operator's request to start, resume or abort a run."""

import dataclasses
from collections.abc import Iterator

from msgspec.structs import replace

from gtm.model.document import RecoveryPlan
from gtm.model.errors import ConfigError, GuardRefused
from gtm.model.hook import HookState
from gtm.model.ids import ServiceKey
from gtm.model.recovery_run import RecoveryRun, RecoveryState
from gtm.model.single_active import ActiveRecord
from gtm.recovery.plans.run import moves, switchovers
from gtm.recovery.plans.run.checks import describe_unverified
from gtm.recovery.plans.run.messages import (
    RecoveryPreview,
    RecoveryRequest,
    describe_no_change,
    describe_step,
)
from gtm.recovery.plans.run.safety_checks import Inventories, check_run
from gtm.recovery.plans.run.steps import (
    plan_steps,
    remaining_work,
    with_final_result,
    without_changes,
    without_outdated_losses,
)
from gtm.recovery.plans.run.transition import Evidence, Transition, with_step
from gtm.recovery.plans.run_advice import advise
from gtm.recovery.switchover import machine
from gtm.recovery.switchover.messages import SwitchoverRequest
from gtm.recovery.switchover.preview import preview

Decision = tuple[RecoveryPreview, Transition | None]
"""The transition is None if the request changes nothing. Do not write it if the preview has `refused`."""


def decide(
    key: ServiceKey, request: RecoveryRequest, owner: str, evidence: Evidence, inventories: Inventories
) -> Decision:
    """The plan must exist unless it has an unfinished run. Raises ConfigError and GuardRefused."""
    world = evidence.world
    run = world.recovery_runs.get(key)
    may_replace = request.action == "start" and key in world.recovery_plans()
    if run is None or run.is_finished or (run.is_rejected and may_replace):
        if request.action != "start":
            state = f"; its last run, to {run.target}, has the state {run.state}" if run else ""
            raise GuardRefused(f"{key} has no unfinished run to {request.action}{state}")
        return _start(world.recovery_plans()[key], request, owner, evidence, inventories)
    if request.action == "abort":
        return _abort(run, request, owner, evidence)
    if may_replace and turns_back(run, request) and run.target in world.recovery_plans()[key].spec.clusters:
        return _turn_back(run, request, owner, evidence, inventories)
    is_running = run.state is RecoveryState.RUNNING and world.lineage.has_all_writes_of(run.lineage_id)
    # After the loss of a site, the usual command continues a run that was already leaving that site.
    continues = request.to == run.target and (is_running or run.source in request.fenced)
    if request.action == "start" and (request.is_rehearsal or not continues):
        reason = f"its run to {run.target} by {run.owner} is unfinished. {advise(world, run)}"
        return RecoveryPreview(run=run, refused=(reason,)), None
    adds_acceptance = request.accept_data_loss and run.is_fenced and not run.accepts_data_loss
    if is_running and set(request.fenced) <= set(run.fenced) and not (request.skip_step or adds_acceptance):
        warning = f"{run.owner} has already started this run, and this command only follows it"
        return RecoveryPreview(run=run, steps=_describe_steps(run), warnings=(warning,)), None
    return _resume(run, request, owner, evidence, inventories)


def turns_back(run: RecoveryRun, request: RecoveryRequest) -> bool:
    """Return whether the request recovers from the loss of an unfinished run's target."""
    return request.to == run.source and run.target in request.fenced


def _turn_back(
    run: RecoveryRun, request: RecoveryRequest, owner: str, evidence: Evidence, inventories: Inventories
) -> Decision:
    """Abort the run and start the opposite one, in one transition."""
    key, world = ServiceKey.parse(run.plan), evidence.world
    ended, abort = _abort(run, request, owner, evidence)
    active = abort.active
    if any(service in active for service, _ in ended.run.left_demoted):
        # Without an active cluster, the new run promotes the database before it opens it.
        active = {service: replace(record, cluster="") for service, record in active.items()}
    world = world.evolve(
        recovery_runs=world.recovery_runs.set(key, ended.run),
        active=world.active.update({ServiceKey.parse(service): record for service, record in active.items()}),
    )
    evidence = dataclasses.replace(evidence, world=world)
    started, _ = _start(world.recovery_plans()[key], request, owner, evidence, inventories)
    steps = (f"abort the unfinished run to {run.target} by {run.owner}", *started.steps)
    return replace(started, steps=steps, refused=(*ended.refused, *started.refused)), Transition(
        started.run, active
    )


def _with_request(run: RecoveryRun, request: RecoveryRequest, owner: str, evidence: Evidence) -> RecoveryRun:
    lineage = evidence.world.lineage
    if not lineage.has_all_writes_of(run.lineage_id):
        run = replace(run, fenced=(), accepts_data_loss=False, losses=())
    fenced = tuple(sorted({*run.fenced, *request.fenced}))
    return replace(
        run,
        state=RecoveryState.RUNNING,
        message="",
        owner=owner,
        reason=request.reason or run.reason,
        request_id=request.request_id,
        lineage_id=lineage.origin_id,
        request_number=run.request_number + 1,
        fenced=fenced,
        is_forced=request.force,
        accepts_data_loss=run.accepts_data_loss or (request.accept_data_loss and run.source in fenced),
        timeout_s=request.timeout_s or run.timeout_s,
    )


def _describe_steps(run: RecoveryRun) -> tuple[str, ...]:
    return tuple(describe_step(step) for step in run.steps if step.state in ("pending", "running"))


def _start(
    plan: RecoveryPlan, request: RecoveryRequest, owner: str, evidence: Evidence, inventories: Inventories
) -> Decision:
    world, spec = evidence.world, plan.spec
    if request.to not in spec.clusters:
        raise ConfigError(
            [f"{plan.plan_key} moves between {' and '.join(spec.clusters)}, not to {request.to}"]
        )
    previous = world.recovery_runs.get(plan.plan_key)
    run = RecoveryRun(
        id=evidence.nonce,
        plan=str(plan.plan_key),
        source=spec.other_cluster(request.to),
        target=request.to,
        steps=plan_steps(world, plan, request.to),
        is_rehearsal=request.is_rehearsal,
        started_at=evidence.now,
        outage_objective_s=spec.objectives.outage,
        data_loss_objective_s=spec.objectives.data_loss,
        request_number=previous.request_number if previous else 0,
        last_rehearsal=previous.last_rehearsal if previous else None,
    )
    readiness = world.readiness.get(plan.plan_key)
    if previous and not (readiness and readiness.protected_after_run == previous.id):
        run = replace(run, was_unprotected=previous.leaves_unprotected, left_demoted=previous.left_demoted)
    run = remaining_work(world, _with_request(run, request, owner, evidence))
    if _is_complete(run, previous, evidence):
        run = without_changes(run)
        if run.current_step is None or run.is_rehearsal:
            unverified = "" if run.current_step else describe_unverified(run)
            message = f"{describe_no_change(run)} {unverified}".strip()
            done = replace(run, state=RecoveryState.SUCCEEDED, steps=(), message=message)
            return RecoveryPreview(run=done), None
    refused, warnings = check_run(run, evidence, inventories, is_new=True)
    warnings += [
        f"the aborted run may have left {service} read-only in {cluster}, and this run does not promote it"
        for service, cluster in run.left_demoted
        if cluster == run.target and _is_skipped(run, service)
    ]
    return _decision(run, refused, warnings)


def _is_skipped(run: RecoveryRun, service: str) -> bool:
    return any(
        step.is_standby_check and service == step.services[0] and step.state == "skipped"
        for step in run.steps
    )


def _possible_promotions(run: RecoveryRun) -> Iterator[str]:
    """Describe the steps that a role can add, because the operator confirms them too."""
    checked = {step.services[0] for step in run.steps if step.is_standby_check and step.state == "pending"}
    demotion = "" if run.is_fenced else f", demotes it in {run.source},"
    for step in run.steps:
        if step.action == "promote" and step.state == "skipped" and step.services[0] in checked:
            yield (
                f"{run.target} is already active for {step.services[0]}. If that database is a standby, "
                f"gtm closes the service{demotion} and promotes it in {run.target}"
            )


def _is_complete(run: RecoveryRun, previous: RecoveryRun | None, evidence: Evidence) -> bool:
    """`run` hooks leave no state that gtm can see, so the previous run must not contradict the services."""
    if previous is None and not run.services:
        return False
    if previous and (previous.state, previous.target) != (RecoveryState.SUCCEEDED, run.target):
        return False
    return run.target not in run.fenced and all(
        moves.is_in_place(evidence, run, step) if step.action == "move" else step.state == "skipped"
        for step in run.steps
        if step.action not in ("run", "check")
    )


def _decision(run: RecoveryRun, refused: list[str], warnings: list[str]) -> Decision:
    steps = _describe_steps(run)
    shown = RecoveryPreview(
        run=run, steps=steps, warnings=(*warnings, *_possible_promotions(run)), refused=tuple(refused)
    )
    return shown, Transition(run)


def _running_hook(run: RecoveryRun, request: RecoveryRequest, evidence: Evidence) -> Iterator[str]:
    """A check changes nothing, so it may continue."""
    step, result = run.current_step, evidence.hook
    is_running = result is not None and result.state is HookState.RUNNING
    if step and is_running and step.action != "check" and step.cluster not in request.fenced:
        yield (
            f"the hook {step.hook} may still be running in {step.cluster}. Wait until it has ended, or stop "
            f"it there. If {step.cluster} is lost, fence it and add --fenced {step.cluster}"
        )


def _resume(
    run: RecoveryRun, request: RecoveryRequest, owner: str, evidence: Evidence, inventories: Inventories
) -> Decision:
    refused, notes = list(_running_hook(run, request, evidence)), []
    step, index, is_new = run.current_step, run.position, not run.is_outstanding
    run = with_final_result(run, evidence.hook, evidence.now)
    if request.skip_step and run.position == index:
        if step and step.state == "failed" and step.action not in ("check", "close", "open"):
            run = with_step(
                run, replace(step, state="skipped", may_have_run=True, message=f"skipped by {owner}")
            )
            notes.append(f"gtm will not {describe_step(step)}, so you must have done that work")
        else:
            refused.append("--skip-step skips only a failed move, or a failed run, demote or promote hook")
    run = without_outdated_losses(run, evidence)
    run = remaining_work(evidence.world, _with_request(run, request, owner, evidence))
    notes += [
        f"the hook {pending.hook} may have done some or all of its work, and runs again"
        for pending in run.steps
        if pending.state == "pending" and pending.may_have_run and pending.action != "check"
    ]
    failed_checks, warnings = check_run(run, evidence, inventories, is_new=is_new)
    return _decision(run, refused + failed_checks, notes + warnings)


def _abort(
    run: RecoveryRun, request: RecoveryRequest, owner: str, evidence: Evidence
) -> tuple[RecoveryPreview, Transition]:
    refused = list(_running_hook(run, request, evidence))
    run = with_final_result(run, evidence.hook, evidence.now)
    if (step := run.current_step) and step.state == "running":
        run = with_step(run, replace(step, state="failed", ended_at=evidence.now, message="aborted"))
    steps, notes, active = ["end the run"], [], dict[str, ActiveRecord]()
    left_demoted = list[tuple[str, str]]()
    for group in switchovers.held_groups(evidence.world, run):
        if group.record.switchover is None:
            continue
        own = [step for step in run.steps if step.services and step.services[0] in group.services]
        started = [
            step
            for step in own
            if step.action in ("demote", "promote") and (step.may_have_run or not group.is_current)
        ]
        # Only `promote` can have made the target writable.
        may_have_promoted = any(step.action == "promote" for step in started)
        switchover = replace(group.record.switchover, command_started=may_have_promoted)
        group = dataclasses.replace(group, record=replace(group.record, switchover=switchover))
        # The run may have closed the target itself, to promote a standby there.
        previous = run.target if group.record.cluster == run.target else run.source
        if previous == run.target and run.target in request.fenced:
            group = dataclasses.replace(group, record=replace(group.record, cluster=""))
        abort = SwitchoverRequest(run_id=run.id, action="abort", fenced=request.fenced)
        refused += preview(group, abort).refused
        record = machine.begin(group, abort, owner, evidence.nonce)
        active |= switchovers.records(group, record)
        service = own[0].services[0]
        if record.cluster:
            steps.append(f"open {', '.join(group.services)} in {record.cluster} again")
        else:
            notes.append(f"{service} stays closed in all clusters, until a run or `gtm switchover` opens one")
        if databases := dict.fromkeys(step.services[0] for step in started):
            left_demoted += [(name, previous) for name in databases]
            state = "have been demoted" if previous == run.source else "still be a standby"
            notes += [
                f"{name} may {state} in {previous}, so that database needs promoting" for name in databases
            ]
    if any(step.action in ("open", "move") and step.attempts for step in run.steps):
        notes.append(f"gtm undoes no step. To move back, run `gtm recovery run {run.plan} --to {run.source}`")
    run = replace(
        run,
        state=RecoveryState.ABORTED,
        left_demoted=tuple(left_demoted) or run.left_demoted,
        ended_at=evidence.now,
        owner=owner,
        request_id=request.request_id,
        request_number=run.request_number + 1,
        message=" ".join(f"{note}." for note in notes),
    )
    shown = RecoveryPreview(run=run, steps=tuple(steps), warnings=tuple(notes), refused=tuple(refused))
    return shown, Transition(run, active)
