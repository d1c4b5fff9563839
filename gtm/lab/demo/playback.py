# SPDX-License-Identifier: Apache-2.0
"""Plays one demo step, and turns a timeout, an error or a dead process into a failed result."""

import asyncio

from gtm.lab.demo.results import StepResult
from gtm.lab.demo.runner import POLL_S, STALL_S, DemoRunner, StepFailed
from gtm.lab.demo.steps import DemoStep
from gtm.model.errors import GtmError
from gtm.runtime.waiting import cancel_and_wait


async def run_step(runner: DemoRunner, step: DemoStep) -> StepResult:
    """Run a step. If it fails while the machine stalls and it is repeatable, undo it and repeat it once.

    A stall is a delay of over a second in the event loop, or in a commit to a healthy etcd.
    """
    result = await step.run(runner)
    result.name = step.name
    stall = _describe_machine_stall(runner, step)
    if result.ok or not stall or not step.is_repeatable:
        return result
    runner.on_progress(f"The step failed while {stall}, so it is repeated.")
    await step.undo(runner)
    second_result = await step.run(runner)
    second_result.name = step.name
    second_result.notes.append(
        f"repeated because {stall}; the first attempt failed: {'; '.join(result.faults)}"
    )
    return second_result


async def run_step_to_result(
    runner: DemoRunner, step: DemoStep, observer_task: asyncio.Task[None]
) -> StepResult:
    """Like `run_step`, but a step that cannot go on returns a failed result with its real request counts.

    After a failure, `runner.lab.explanation` describes the moment of the failure, if a manager responded.
    """
    lab = runner.lab
    runner.current_step = None
    step_task = asyncio.create_task(run_step(runner, step))
    try:
        while not (step_task.done() or observer_task.done() or lab.processes.unexpected_exits):
            await asyncio.wait({step_task}, timeout=POLL_S)
        if observer_task.done():
            observer_task.result()
        if lab.processes.unexpected_exits:
            result = runner.abort("\n".join(map(str, lab.processes.unexpected_exits)))
        else:
            result = step_task.result()
        await lab.explain()
    except StepFailed as error:
        result = runner.abort(str(error))
    except (GtmError, OSError) as error:
        result = runner.abort(str(error) or type(error).__name__)
        await lab.explain()
    finally:
        # After Ctrl-C, the step must clean up while the lab still runs.
        await cancel_and_wait(step_task)
    result.name = step.name
    if not result.ok and (stall := _describe_machine_stall(runner, step)):
        result.notes.append(stall)
    return result


def _describe_machine_stall(runner: DemoRunner, step: DemoStep) -> str:
    """Describe the machine's stall during the step, or return an empty string."""
    lag_s = runner.observations.worst_event_loop_lag_s
    commit_s = runner.observations.worst_etcd_write_s
    if lag_s > STALL_S or (step.is_etcd_healthy and commit_s > STALL_S):
        return f"this machine stalled (event loop {lag_s:.1f} s, etcd commit {commit_s:.1f} s)"
    return ""
