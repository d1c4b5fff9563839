# SPDX-License-Identifier: Apache-2.0
"""Tells an operator how to continue or cancel an unfinished run."""

from msgspec.structs import replace

from gtm.health.liveness import liveness
from gtm.model.plan import Liveness
from gtm.model.recovery_run import RecoveryRun
from gtm.model.world import World
from gtm.recovery.plans.run import switchovers
from gtm.recovery.switchover.advice import abort_needs_fencing
from gtm.recovery.switchover.machine import clusters_to_fence, possible_takeovers


def advise(world: World, run: RecoveryRun) -> str:
    """Return complete sentences, or "" for a finished run."""
    if run.is_finished:
        return ""
    if not run.is_outstanding:
        return _advise_rejected(run)
    groups = switchovers.groups_of(world, run)
    to_fence = {name for group in groups for name in clusters_to_fence(group, run.target)}
    needs_source = any(step.action == "demote" and step.state != "succeeded" for step in run.steps)
    if needs_source and liveness(world, run.source) is not Liveness.FRESH:
        to_fence.add(run.source)
    if world.lineage.has_all_writes_of(run.lineage_id):
        to_fence -= set(run.fenced)
    options = [f" --fenced {name}" for name in sorted(to_fence)]
    if run.needs_acceptance:
        options.append(" --accept-data-loss")
    resume = f"run `gtm recovery resume {run.plan}{''.join(options)}`"
    if to_fence:
        resume = f"{_fence(run, to_fence)}, and {resume}"
    closed = [name for group in groups if switchovers.is_held_by(group, run) for name in group.services]
    effect = f"All clusters are closed for {', '.join(closed)}. " if closed else ""
    advice = f"{effect}To continue, {resume}. "
    if (step := run.current_step) and step.state == "failed" and step.action in ("run", "move"):
        advice += "Add --skip-step to continue without this step. "
    if step and step.action in ("check", "demote") and run.source not in (*run.fenced, *to_fence):
        fenced = f"gtm recovery resume {run.plan} --fenced {run.source}"
        advice += f"{_if_source_is_lost(run)}, and run `{fenced}`. "
    if liveness(world, run.target) is not Liveness.FRESH:
        back = f"gtm recovery run {run.plan} --to {run.source} --fenced {run.target}"
        advice += f"If {run.target} is lost, {_fence(run, {run.target})}, and run `{back}`. "
    return f"{advice}To cancel instead, {_advise_abort(world, run)}."


def _has_several_databases(run: RecoveryRun) -> bool:
    return sum(step.action == "promote" for step in run.steps) > 1


def _fence(run: RecoveryRun, clusters: set[str]) -> str:
    # `--fenced` covers all of the plan's databases, also those that are healthy.
    subject = f"each database of {run.plan}" if _has_several_databases(run) else "the database"
    names = " and ".join(sorted(clusters))
    return f"make sure that {subject} in {names} takes no writes, also after a reboot"


def _if_source_is_lost(run: RecoveryRun) -> str:
    if _has_several_databases(run):
        return f"If a database in {run.source} is lost, {_fence(run, {run.source})}"
    return f"If the database in {run.source} is lost, make sure that it takes no writes, also after a reboot"


def _advise_rejected(run: RecoveryRun) -> str:
    command = f"gtm recovery run {run.plan} --to {run.target}"
    return (
        f"Nothing was changed. Fix the cause, and run `{command}` again. "
        f"{_if_source_is_lost(run)}, and run `{command} --fenced {run.source}`."
    )


def _advise_abort(world: World, run: RecoveryRun) -> str:
    to_fence = set[str]()
    for group in switchovers.held_groups(world, run):
        if group.record.switchover is None:
            continue
        # Only the abort itself reads whether the last attempt started.
        may_have_promoted = not group.is_current or any(
            step.action == "promote" and step.services[0] in group.services and step.attempts
            for step in run.steps
        )
        switchover = replace(group.record.switchover, command_started=may_have_promoted)
        to_fence.update(possible_takeovers(group, switchover))
        if abort_needs_fencing(group, switchover):
            to_fence.add(run.target)
    options = "".join(f" --fenced {name}" for name in sorted(to_fence))
    abort = f"run `gtm recovery abort {run.plan}{options}`"
    return f"{_fence(run, to_fence)}, and {abort}" if to_fence else abort
