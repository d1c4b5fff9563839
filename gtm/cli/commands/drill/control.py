# SPDX-License-Identifier: Apache-2.0
"""`gtm drill abort|approve|panic-stop|allow`: control drills that run elsewhere."""

from typing import Annotated
from urllib.parse import quote

import typer

from gtm.api.decoding import decode
from gtm.api.schemas.responses import Drills, Removed
from gtm.cli.output import ApiAccess, Output, OutputOption, api_command, break_glass_command, show_line
from gtm.model.errors import ConfigError

ReasonOption = Annotated[str, typer.Option("--reason", help="The reason, for the audit log.")]


@api_command
async def abort(access: ApiAccess, reason: ReasonOption = "", output: OutputOption = Output.TABLE) -> None:
    """Abort the running drill. Its runner undoes it within a second or two.

    Example: gtm drill abort --reason "customers complain"
    """
    async with access.connect() as client:
        running = decode(Drills, await client.get("drills")).running
        if not running:
            raise ConfigError(["no drill is running; see `gtm drill history`"])
        response = await client.post(f"drills/{running}/abort", {"reason": reason})
    show_line(response, output, f"{running} is being aborted")


@api_command
async def approve(
    access: ApiAccess,
    drill: Annotated[str, typer.Argument(metavar="DRILL", help="The ID from `gtm drill status`.")],
    output: OutputOption = Output.TABLE,
) -> None:
    """Approve a drill started with --require-approval. You cannot approve your own (exit code 3).

    Example: gtm drill approve drill-20261201-100000-1a2b
    """
    async with access.connect() as client:
        response = await client.post(f"drills/{quote(drill, safe='')}/approve", {})
    show_line(response, output, f"{drill} may begin")


@break_glass_command
async def panic_stop(
    access: ApiAccess, reason: ReasonOption = "", output: OutputOption = Output.TABLE
) -> None:
    """Remove all drill overrides at once, and block new drills until `gtm drill allow`.

    The kill switch is a key in etcd, so it also works without the API: `etcdctl put /gtm/v1/drills/_stop now`
    has the same effect.

    Example: gtm drill panic-stop --reason "real outage"
    """
    async with access.connect() as client:
        response = await client.post("drills/stop", {"reason": reason})
    ended = ", ".join(decode(Removed, response).removed) or "none"
    show_line(response, output, f"drills are stopped; overrides ended: {ended}")


@break_glass_command
async def allow(access: ApiAccess, reason: ReasonOption = "", output: OutputOption = Output.TABLE) -> None:
    """Allow drills again after `gtm drill panic-stop`.

    Example: gtm drill allow
    """
    async with access.connect() as client:
        response = await client.delete("drills/stop", {"reason": reason})
    show_line(response, output, "drills are allowed again")
