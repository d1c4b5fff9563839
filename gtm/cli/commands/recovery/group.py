# SPDX-License-Identifier: Apache-2.0
"""The table of `gtm recovery` subcommands, in the order that the help lists them."""

import typer

from gtm.cli.lazy_commands import CommandTable, group_of

VERBS: CommandTable = {
    "status": (
        "commands.recovery.status",
        "status",
        "Show whether each site can be lost now, and whether each recovery plan is ready.",
    ),
    "run": (
        "commands.recovery.run",
        "run",
        "Move applications to another cluster. The managers run the plans, so they outlive this command.",
    ),
    "resume": (
        "commands.recovery.run",
        "resume",
        "Continue a stopped run by repeating its failed step, or follow a running one.",
    ),
    "abort": (
        "commands.recovery.run",
        "abort",
        "End an unfinished run, and reopen the cluster that it has closed. No hook is undone.",
    ),
}

app = typer.Typer(cls=group_of(VERBS), no_args_is_help=True)
