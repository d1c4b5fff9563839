# SPDX-License-Identifier: Apache-2.0
"""Tells an operator how to continue or cancel an unfinished run."""

from gtm.health.liveness import liveness
from gtm.model.plan import Liveness
from gtm.model.recovery_run import RecoveryRun
from gtm.model.world import World
from gtm.recovery_plans.run import switchovers
from gtm.switchover.machine import clusters_to_fence


def advise(world: World, run: RecoveryRun) -> str:
    """Return complete sentences, or "" for a finished run."""
    if run.is_finished:
        return ""
    if not run.is_outstanding:
        command = f"gtm recovery run {run.plan} --to {run.target}"
        return f"Nothing was changed. Fix the cause, and run `{command}` again."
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
        names = " and ".join(sorted(to_fence))
        resume = f"make sure that the database in {names} takes no writes, also after a reboot, and {resume}"
    closed = [name for group in groups if switchovers.is_held_by(group, run) for name in group.services]
    effect = f"All clusters are closed for {', '.join(closed)}. " if closed else ""
    advice = f"{effect}To continue, {resume}. "
    if (step := run.current_step) and step.state == "failed" and step.action in ("run", "move"):
        advice += "Add --skip-step to continue without this step. "
    if liveness(world, run.target) is not Liveness.FRESH:
        back = f"gtm recovery run {run.plan} --to {run.source} --fenced {run.target}"
        advice += f"If {run.target} is lost, fence its database and run `{back}`. "
    return f"{advice}To cancel instead, run `gtm recovery abort {run.plan}`."
