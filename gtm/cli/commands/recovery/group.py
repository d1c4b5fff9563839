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
}

app = typer.Typer(cls=group_of(VERBS), no_args_is_help=True)
