# SPDX-License-Identifier: Apache-2.0
"""The table of `gtm drill` subcommands, in the order that the help lists them."""

import typer

from gtm.cli.lazy_commands import CommandTable, group_of

VERBS: CommandTable = {
    "validate": (
        "commands.drill.plan",
        "validate",
        "Validate scenario files offline. Each error is reported with its line.",
    ),
    "plan": (
        "commands.drill.plan",
        "plan",
        "Forecast a drill's effect and run its safety checks. Changes nothing.",
    ),
    "run": (
        "commands.drill.run",
        "run",
        "Run a drill: forecast it, check safety and steady state, run its phases, undo it and report.",
    ),
    "status": ("commands.drill.history", "status", "Show the running drill, if there is one."),
    "abort": (
        "commands.drill.control",
        "abort",
        "Abort the running drill. Its runner undoes it within a second or two.",
    ),
    "approve": (
        "commands.drill.control",
        "approve",
        "Approve a drill started with --require-approval. You cannot approve your own (exit code 3).",
    ),
    "panic-stop": (
        "commands.drill.control",
        "panic_stop",
        "Remove all drill overrides at once, and block new drills until `gtm drill allow`.",
    ),
    "allow": ("commands.drill.control", "allow", "Allow drills again after `gtm drill panic-stop`."),
    "history": (
        "commands.drill.history",
        "history",
        "List drills, newest first, with the time that traffic took to fail over and to return.",
    ),
    "report": ("commands.drill.history", "report", "Show a drill's report. The default format is Markdown."),
    "compare": (
        "commands.drill.history",
        "compare",
        "Compare two drills. Exits with 1 if the second has a regression.",
    ),
    "schedule": (
        "commands.drill.history",
        "schedule",
        "List the scheduled DrillPlans with their next run and last outcome.",
    ),
    "import": (
        "commands.drill.plan",
        "import_file",
        "Convert a Chaos Toolkit experiment to a scenario. Unsupported parts are listed on standard error.",
    ),
    "export": (
        "commands.drill.plan",
        "export_file",
        "Convert a scenario to a Chaos Toolkit experiment that runs it with gtm.",
    ),
}

app = typer.Typer(cls=group_of(VERBS), no_args_is_help=True)
