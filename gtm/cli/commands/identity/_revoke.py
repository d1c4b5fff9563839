# SPDX-License-Identifier: Apache-2.0
"""`gtm revoke`: closes the open connections of a cluster or partner whose trust has changed."""

import sys
from typing import Annotated

import typer
from rich.console import Console
from rich.text import Text

from gtm.api.decoding import decode
from gtm.cli.output import EXIT_REFUSED, ApiAccess, Output, OutputOption, api_command, show
from gtm.cli.prompt import ask_yes_or_no
from gtm.cli.terminal import TextConsole
from gtm.model.errors import ConfigError
from gtm.model.revocation_plan import RevocationPlan
from gtm.model.syntax.humanize import join_names

_LISTED_SERVICES = 30


@api_command
async def revoke(
    access: ApiAccess,
    subject: Annotated[str, typer.Argument(help="Cluster/NAME, also of a deleted one, or Federation/NAME.")],
    reason: Annotated[str, typer.Option("--reason", help="The reason, for the audit log.")] = "",
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Only show what would close.")] = False,
    yes: Annotated[bool, typer.Option("--yes", "-y", help="Do not ask for confirmation.")] = False,
    output: OutputOption = Output.TABLE,
) -> None:
    """Close the open connections of a cluster or partner.

    Run it after you have deleted the cluster, or replaced a leaked root.

    Revoking a cluster also closes the streams and TCP sessions between all other clusters, so the command
    first names them. Connections take no new request after a few seconds, and close within the drain time.

    Examples:

    gtm revoke Cluster/eu --dry-run

    gtm revoke Federation/partner --reason "leaked root"
    """
    if not (dry_run or reason):
        raise ConfigError(["--reason: is required, for the audit log"])
    body = {"subject": subject, "reason": reason}
    async with access.connect() as client:
        response = await client.post("revocations", {**body, "dry_run": True})
        plan = decode(RevocationPlan, response)
        if dry_run:
            show(response, output, lambda console: _print_plan(plan, console))
            return
        _print_plan(plan, TextConsole(stderr=output is not Output.TABLE))
        if not (yes or sys.stdin.isatty()):
            raise ConfigError(["nothing was closed; pass --yes to confirm without a terminal"])
        if not (yes or ask_yes_or_no("Close these connections?")):
            raise typer.Exit(EXIT_REFUSED)
        response = await client.post("revocations", body)
    done = "revoked: they close within Envoy's drain time (--drain-time-s)"
    show(response, output, lambda console: console.print(done))


def _print_plan(plan: RevocationPlan, console: Console) -> None:
    console.print(Text(f"This closes {plan.closes}."))
    for label, services in (("TCP sessions", plan.tcp_services), ("HTTP streams", plan.http_services)):
        if services:
            console.print(Text(f"  {label} of {join_names(services, _LISTED_SERVICES)}"))
    for warning in plan.warnings:
        console.print(Text(f"warning: {warning}", style="yellow"))
