# SPDX-License-Identifier: Apache-2.0
"""The table of `gtm dns keys` subcommands, in the order that the help lists them."""

import typer

from gtm.cli.lazy_commands import CommandTable, group_of

VERBS: CommandTable = {
    "generate": (
        "commands.dns.keys",
        "generate",
        "Generate a zone's first keys. Nodes sign the zone once they see them; then give the parent its DS.",
    ),
    "list": (
        "commands.dns.keys",
        "list_keys",
        "List the keys, their current state, and what each rollover is waiting for.",
    ),
    "roll": ("commands.dns.keys", "roll", "Start a key rollover."),
    "advance": (
        "commands.dns.keys",
        "advance",
        "Advance a key rollover if a step is due. Exits with 1 while it waits for the parent's DS record.",
    ),
}
app = typer.Typer(cls=group_of(VERBS), no_args_is_help=True)
