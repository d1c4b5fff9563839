# SPDX-License-Identifier: Apache-2.0
"""Runs a `gtm` command against the lab, as an operator at one site would."""

import asyncio
import os
import sys

from gtm.lab.demo.runner import DemoRunner, StepFailed


async def run_command(runner: DemoRunner, arguments: str, *, site: str = "eu") -> None:
    runner.on_progress(f"$ gtm {arguments}")
    lab = runner.lab
    manager = next(manager for manager in lab.topology.managers if manager.site == site)
    access = {"GTM_API": manager.api_address, "GTM_IDENTITY": str(lab.paths.operator)}
    inherited = {name: value for name, value in os.environ.items() if not name.startswith("GTM_")}
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", "gtm.cli.app", *arguments.split()),
        stdin=asyncio.subprocess.DEVNULL,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
        env=inherited | access,
    )
    try:
        output, _ = await process.communicate()
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()
    if process.returncode:
        raise StepFailed(f"`gtm {arguments}` failed: {output.decode(errors='replace')}")
