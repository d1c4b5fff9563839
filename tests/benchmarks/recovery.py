# SPDX-License-Identifier: Apache-2.0
"""Measures gtm's share of a planned `gtm recovery run`: its duration minus that of its five hooks.

    python -m tests.benchmarks.recovery

The target covers the time from the command's list of steps, where an operator confirms, to its result.
"""

import time
from collections import defaultdict

from gtm.runtime.telemetry.log import configure_logging
from tests.benchmarks.switchover import measure, report
from tests.database.application import running_application
from tests.support.command import finish

_TARGETS = ["us", "eu"] * 5
_SHARE = "gtm's share"


async def time_move(application, target):
    """Return durations in seconds, by title."""
    started_s = time.monotonic()
    command = await application.start_move(target)
    printed_s = [time.monotonic() async for _ in command.stdout]
    ran = await finish(command)
    total_s = time.monotonic() - started_s
    assert ran.code == 0, ran.err
    run = await application.wait_for_run(lambda run: run.target == target and run.is_finished)
    starts, ends = (
        {(name, site): at for name, site, at in application.hook_events(kind)} for kind in ("start", "end")
    )
    hooks_s = {
        step.hook: ends[step.hook, step.cluster] - starts[step.hook, step.cluster]
        for step in run.steps
        if step.hook
    }
    return {
        "The hooks": sum(hooks_s.values()),
        "gtm's share with the command's start-up and exit": total_s - sum(hooks_s.values()),
        _SHARE: printed_s[-1] - printed_s[0] - sum(hooks_s.values()),
        **{
            f"  {step.hook or step.action}": step.duration_s - hooks_s.get(step.hook, 0) for step in run.steps
        },
    }


async def share_beyond_hooks(directory):
    samples = defaultdict(list)
    async with running_application(directory) as application:
        for target in _TARGETS:
            for title, seconds in (await time_move(application, target)).items():
                samples[title].append(seconds)
            await application.wait_until_ready(target)
    return {title: report(title, seconds) for title, seconds in samples.items()}[_SHARE]


def ratios():
    configure_logging("error")
    return {"recovery_share_s": measure(share_beyond_hooks)}


if __name__ == "__main__":
    print(ratios())
