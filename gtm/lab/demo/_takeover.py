# SPDX-License-Identifier: Apache-2.0
"""The demo step in which one site survives alone, takes over, and brings the other sites back."""

import time
from functools import partial

from gtm.lab.demo._commands import run_command
from gtm.lab.demo._conditions import RECENT_REQUESTS, etcd_connected, gateway_addresses
from gtm.lab.demo.results import StepResult
from gtm.lab.demo.runner import DemoRunner, weights_for
from gtm.lab.setup.manifests import CHECKOUT

_LOST_SITES = ("us", "ap")


async def takeover(runner: DemoRunner) -> StepResult:
    """Kill us and ap, and recover with the commands that an operator would run."""
    step = await runner.begin("us and ap are killed with etcd's quorum. eu takes over, and they rejoin.")
    lab = runner.lab
    lost_processes = []
    for site in _LOST_SITES:
        lab.pause_callers(site, paused=True)
        runner.mark_fault(step, *gateway_addresses(runner, site))
        lost_processes += await lab.kill_site(site)
    await runner.until("the manager notices", lambda: etcd_connected(runner, expect_connected=False))

    command_at = time.monotonic()
    await run_command(runner, "takeover eu --yes")
    await runner.until("the plan uses only eu", partial(_plan_uses_only_eu, runner))
    recovered_at = time.monotonic()

    for name in lost_processes:
        if lab.processes.specs[name].role != "etcd":  # The rejoin starts the member.
            await lab.processes.restart(name)
    for site in _LOST_SITES:
        await run_command(runner, f"rejoin {site} --yes")
    await runner.until_recorded("requests after the rejoin", lambda records: len(records) >= RECENT_REQUESTS)
    step.result.expect(await _plan_uses_only_eu(runner), "us returned before the operator allowed it")
    for site in _LOST_SITES:
        await run_command(runner, f"override clear {site} --cluster-wide")
    await runner.until("steady state", runner.steady)
    for site in _LOST_SITES:
        lab.pause_callers(site, paused=False)

    # The pinned client calls a gateway in us whatever DNS answers.
    result = runner.finish(
        step, may_fail=lambda request: request.at < recovered_at or request.kind == "pinned"
    )
    result.notes.append(f"eu was in control {recovered_at - command_at:.1f} s after the command")
    return result


async def _plan_uses_only_eu(runner: DemoRunner) -> bool:
    routes = (await runner.api_get("plan"))["services"][CHECKOUT]["routes"]
    return weights_for(routes, "cluster:eu") == {"eu": 100}
