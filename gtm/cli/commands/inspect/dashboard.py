# SPDX-License-Identifier: Apache-2.0
"""`gtm dashboard`: serves a fleet's dashboard on a loopback port."""

import asyncio
import signal
from typing import Annotated

import typer

from gtm.cli.output import ApiAccess, api_command, emit
lazy from gtm.api.dashboard.proxy import serve_dashboard


@api_command
async def dashboard(
    access: ApiAccess,
    port: Annotated[
        int, typer.Option("--port", min=0, max=65535, help="The port on 127.0.0.1. 0 selects a free port.")
    ] = 0,
) -> None:
    """Serve the dashboard on this machine until Ctrl-C, and print a link that logs you in.

    The dashboard has your permissions. If a manager or its cluster fails, it uses another one.

    Example: gtm dashboard --port 8083
    """
    async with access.connect() as client, serve_dashboard(client, port) as link:
        stopped = asyncio.Event()
        for stop_signal in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
            asyncio.get_running_loop().add_signal_handler(stop_signal, stopped.set)
        emit(f"Dashboard: {link}\n")
        emit("Press Ctrl-C to stop.\n")
        await stopped.wait()
