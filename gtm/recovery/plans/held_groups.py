# SPDX-License-Identifier: Apache-2.0
"""Tells an operator what to do about a group of single-active services that a plan's run is moving."""

from gtm.model.ids import ServiceKey
from gtm.model.recovery_run import RecoveryRun, RecoveryState
from gtm.model.world import World
from gtm.recovery.plans.run.messages import describe_step
from gtm.recovery.plans.run_advice import advise
from gtm.recovery.switchover.observation import Group


def run_of(world: World, group: Group) -> RecoveryRun | None:
    return world.recovery_runs.get(ServiceKey.parse(group.recovery_plan)) if group.recovery_plan else None


def describe_run(run: RecoveryRun) -> str:
    """For example `is still at the step 'close shop/db in eu'`."""
    step = run.current_step
    verb = "is still" if run.state is RecoveryState.RUNNING else "has stopped"
    return f"{verb} at the step '{describe_step(step)}'" if step else f"{verb} at its last step"


def advise_held(world: World, group: Group, run: RecoveryRun) -> str:
    """Return complete sentences. While a hook runs, gtm rejects a resume or abort that fences no cluster."""
    if run.state is not RecoveryState.RUNNING:
        return advise(world, run)
    advice, step = "Wait for the run: `gtm recovery status` shows its progress.", run.current_step
    if step and step.hook:
        advice += f" If the hook {step.hook} hangs, stop it in {step.cluster}, or wait for its deadline."
    for lost, survivor in ((run.source, run.target), (run.target, run.source)):
        if lost not in run.fenced and group.cluster(lost).cannot_confirm:
            advice += (
                f" If {lost} is lost, make sure that its database takes no writes, also after a reboot, "
                f"and run `gtm recovery run {run.plan} --to {survivor} --fenced {lost}`."
            )
    return advice
