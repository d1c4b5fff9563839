# SPDX-License-Identifier: Apache-2.0
"""Runs the operator's command of a switchover on this machine."""

import asyncio
import os
from contextlib import suppress

from gtm.model.errors import GtmError
from gtm.recovery.switchover.messages import SwitchoverPlan

_STDERR = 2


async def run_operator_command(command: str, service: str, plan: SwitchoverPlan) -> None:
    """Run a shell command, and raise GtmError if it fails. Its output goes to stderr, to keep JSON valid.

    The command shares the terminal, so that it can ask for a password and receives Ctrl-C.
    """
    variables = {"GTM_SERVICE": service, "GTM_FROM": plan.previous, "GTM_TO": plan.target}
    process = await asyncio.create_subprocess_shell(command, env=os.environ | variables, stdout=_STDERR)
    try:
        status = await process.wait()
    except asyncio.CancelledError:
        with suppress(ProcessLookupError):
            process.terminate()
        await process.wait()
        raise
    if status:
        cause = f"exit code {status}" if status > 0 else f"signal {-status}"
        raise GtmError(f"the command failed with {cause}")
